//! Token allocation among nodes. The leader batches the requests of all nodes into one log entry, and this module
//! serves them together.
//!
//! A node requests combinations of limits, because a client request under several limits needs tokens from all of them.
//! (Serving each limit separately cut utilisation to 3 % in the model when tokens were scarce.)
//!
//! This file defines the requests and replies. [`Buckets`] serves them step by step, `allocator` holds the buckets that
//! one log entry touches, and `allocation_batch` divides the tokens. `places` serves limits on requests in flight.
//! `division` and `seats` let nodes serve a crowd without buckets.

mod allocation_batch;
mod allocator;
mod buckets;
mod division;
mod places;
mod quotas;
mod seats;
mod tenancy;
mod unconfirmed;

pub use crate::usage_ledger::QuotaOutlook;
pub(crate) use buckets::insert_shared;
pub use buckets::{AcquireSession, Buckets, Served, Sharing};
pub use division::{Division, DivisionSeat};
pub use places::{PlaceBucket, PlaceGrant, PlaceHolder, PlaceUpkeep, Places};
pub(crate) use quotas::forgive_unconfirmed;
pub use tenancy::{Tenancies, Tenancy};
pub(crate) use unconfirmed::forgive_subjects;

use crate::{
    bucket::{AllowanceId, BucketReport, Incarnation},
    cap::{PARTS_PER_WANT_MAX, SUBJECT_BYTES_MAX},
    member::NodeId,
    name::Name,
};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, sync::Arc};

/// Identifies a bucket: one limit for one subject.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BucketId {
    /// The limit's name.
    pub limit: Name,
    /// The subject being counted, as the data plane derives it from `per:`.
    #[serde(with = "crate::octets")]
    pub subject: Arc<[u8]>,
}

/// One node's spend reports and token requests for one cycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The requesting node.
    pub node: NodeId,
    /// The node's process.
    pub incarnation: Incarnation,
    /// The process's request number, starting at 1. A duplicate is answered again and grants nothing new.
    pub request: u64,
    /// The tokens spent, by bucket.
    pub reports: Vec<(BucketId, BucketReport)>,
    /// The tokens wanted.
    pub wants: Vec<Want>,
}

/// A node's demand for one combination of limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The limits, with the cost of one client request in each.
    pub parts: Vec<Part>,
    /// Client requests waiting for tokens now.
    pub waiting: u64,
    /// Client requests expected before the next reply could arrive, allowing for an election.
    pub ahead: u64,
}

/// One limit of a combination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The bucket.
    pub bucket: BucketId,
    /// Tokens that one client request costs; at least 1.
    pub cost: u64,
}

/// The reply to one [`Acquire`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquireReply {
    /// New allowances.
    pub grants: Vec<Grant>,
    /// Buckets that could not serve all waiting requests.
    pub denied: Vec<DeniedBucket>,
    /// New standing shares. Serialized separately, so that a reply without shares keeps its original encoding.
    #[serde(skip)]
    pub shares: Vec<ShareGrant>,
    /// One for each bucket of places that the request reported on. Serialized separately too.
    #[serde(skip)]
    pub places: Vec<PlaceGrant>,
}

/// A new allowance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The bucket it is taken from.
    pub bucket: BucketId,
    /// The allowance's id.
    pub allowance: AllowanceId,
    /// Tokens granted. 0 in the reply to a report on a standing share of a quota, which only updates `left` and
    /// names no allowance.
    pub amount: u64,
    /// How long it may be spent, in microseconds from when the request was sent.
    pub ttl_us: u64,
    /// Tokens left in the bucket after this entry, for reporting to clients.
    pub left: u64,
}

/// A new standing share: a token bucket local to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareGrant {
    /// The bucket it is taken from.
    pub bucket: BucketId,
    /// The share's id.
    pub share: AllowanceId,
    /// The number of the node's tenancy at the grant. The share ends with that tenancy.
    pub tenancy: u32,
    /// The limit's generation at the grant. The node closes the share when it enforces a later generation.
    pub generation: u64,
    /// The share's capacity in tokens.
    pub burst: u64,
    /// Tokens in the share when it arrives.
    pub level: u64,
    /// How the share refills.
    pub refill: Refill,
    /// Tokens left in the bucket after this entry, for reporting to clients.
    pub left: u64,
}

/// How a standing share refills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refill {
    /// For a rate: `tokens` per period, counted from the share's arrival.
    Rate {
        /// Tokens per period.
        tokens: u64,
        /// The period, in microseconds.
        period_us: u64,
    },
    /// For a quota: the share does not refill, and it expires.
    Never {
        /// How long it may be spent, in microseconds from when the request was sent.
        ttl_us: u64,
    },
    /// For a quota with a tally: the share does not refill, and its holder reports on it as on an allowance.
    Reported {
        /// How long it may be spent, in microseconds from when the request was sent.
        ttl_us: u64,
    },
}

/// Asks a node to close a share because requests are waiting for its tokens. Only a hint: it is not stored, and is
/// repeated whenever a request finds too few tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// The node that holds the share.
    pub node: NodeId,
    /// The share's bucket.
    pub bucket: BucketId,
    /// The share's id, or a [round](Recall::round) of recalls of places.
    pub share: AllowanceId,
}

/// A bucket that could not serve all waiting requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeniedBucket {
    /// The bucket.
    pub bucket: BucketId,
    /// Microseconds until the next request could be served. Until then the node rejects requests locally.
    pub due_us: u64,
}

impl BucketId {
    /// Whether the subject is within the size limit.
    fn is_sound(&self) -> bool {
        self.subject.len() <= SUBJECT_BYTES_MAX
    }
}

/// By limit, then by subject, both as bytes. A request for tokens takes hundreds of comparisons, nearly all within one
/// limit, whose stored ids share its name. The first eight bytes decide most of them without a call.
impl Ord for BucketId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (limit, other_limit) = (self.limit.as_str(), other.limit.as_str());
        if !std::ptr::eq(limit, other_limit) && limit != other_limit {
            return limit.cmp(other_limit);
        }
        match (self.subject.first_chunk(), other.subject.first_chunk()) {
            (Some(one), Some(other)) if one != other => u64::from_be_bytes(*one).cmp(&u64::from_be_bytes(*other)),
            _ => self.subject.cmp(&other.subject),
        }
    }
}

impl PartialOrd for BucketId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Want {
    /// Whether the number of parts and every bucket id are within bounds.
    pub(crate) fn is_sound(&self) -> bool {
        (1..=PARTS_PER_WANT_MAX).contains(&self.parts.len()) && self.parts.iter().all(|part| part.bucket.is_sound())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The sweep, and with it the replicated state, depends on this order.
        #[test]
        fn ids_are_ordered_by_the_bytes_of_limit_and_subject(
            parts in prop::array::uniform2(("a{1,2}b?", "(12345)?[aé\\x00]{0,7}")),
        ) {
            let [one, other] = parts.each_ref().map(|(limit, subject)| {
                BucketId { limit: Name::new(limit).unwrap(), subject: subject.as_bytes().into() }
            });
            prop_assert_eq!(one.cmp(&other), parts[0].cmp(&parts[1]));
            let beside = BucketId { limit: one.limit.clone(), ..other };
            prop_assert_eq!(one.cmp(&beside), parts[0].1.cmp(&parts[1].1));
        }
    }
}
