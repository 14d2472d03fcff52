//! Who gets how many tokens. The leader gathers the requests of all nodes into one log entry; here they are served
//! together.
//!
//! A node asks for combinations, because a request under several limits needs tokens of all of them. (When tokens were
//! scarce and each limit was served on its own, utilisation fell to 3 % in the model.)
//!
//! This file has the requests and their answers. [`Buckets`] serves them step by step, `allocator` holds the buckets that
//! one log entry touches, and `allocation_batch` divides the tokens.

mod allocation_batch;
mod allocator;
mod buckets;
mod tenancy;

pub use buckets::{AcquireSession, Buckets, Served};
pub use tenancy::{Tenancies, Tenancy};

use crate::{
    bucket::{AllowanceId, Incarnation, Spent},
    cap::{PARTS_PER_WANT_MAX, SUBJECT_BYTES_MAX},
    member::NodeId,
    name::Name,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A limit for one subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketId {
    /// Which limit.
    pub limit: Name,
    /// Whom it counts: what the data plane made of `per:`.
    #[serde(with = "crate::octets")]
    pub subject: Arc<[u8]>,
}

/// What one node reports and wants, once a cycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// Who asks.
    pub node: NodeId,
    /// Which process of it.
    pub incarnation: Incarnation,
    /// Counts the requests of the process from 1. A repeated one is answered again and grants nothing new.
    pub request: u64,
    /// What it has spent, by bucket.
    pub reports: Vec<(BucketId, Spent)>,
    /// What it wants.
    pub wants: Vec<Want>,
}

/// A combination of limits under which a node has requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The limits, with what one request costs in each.
    pub parts: Vec<Part>,
    /// Requests that wait for tokens now.
    pub waiting: u64,
    /// Requests that are expected until the next answer could arrive, an election included.
    pub ahead: u64,
}

/// One limit of a combination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The bucket.
    pub bucket: BucketId,
    /// Tokens that one request costs; at least 1.
    pub cost: u64,
}

/// The answer to one [`Acquire`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquireReply {
    /// New allowances.
    pub grants: Vec<Grant>,
    /// Buckets that could not give all that was waited for.
    pub denied: Vec<DeniedBucket>,
    /// New standing shares. They travel as a record of their own, so that an answer without any is what it always was.
    #[serde(skip)]
    pub shares: Vec<ShareGrant>,
}

/// A new allowance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Of which bucket.
    pub bucket: BucketId,
    /// Its number.
    pub allowance: AllowanceId,
    /// Tokens.
    pub amount: u64,
    /// How long it may be spent, in microseconds from when the request was sent.
    pub ttl_us: u64,
    /// What was left of the bucket after this entry, what clients are told.
    pub left: u64,
}

/// A new standing share: a token bucket of the node's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareGrant {
    /// Of which bucket.
    pub bucket: BucketId,
    /// Its number.
    pub share: AllowanceId,
    /// The tenancy of the node in which it was granted. It ends with that.
    pub tenancy: u32,
    /// The definition of the limit by which it was granted. It is closed when the node enforces a later one.
    pub generation: u64,
    /// The most that it holds.
    pub burst: u64,
    /// What it holds when it arrives.
    pub level: u64,
    /// How it fills up.
    pub refill: Refill,
    /// What was left of the bucket after this entry: what clients are told.
    pub left: u64,
}

/// How a standing share fills up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refill {
    /// Of a rate: so many tokens in a period, counted from when it arrived.
    Rate {
        /// Tokens.
        tokens: u64,
        /// In microseconds.
        period_us: u64,
    },
    /// Of a quota: it does not, and may be spent for so long, in microseconds from when the request was sent.
    Never {
        /// How long.
        ttl_us: u64,
    },
}

/// Asks a node to close a share, because requests wait for what is in it. A hint: it is not recorded, and repeated for as
/// long as a request finds too little.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// Who holds it.
    pub node: NodeId,
    /// Of which bucket.
    pub bucket: BucketId,
    /// Its number.
    pub share: AllowanceId,
}

/// A bucket that could not give all that was waited for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeniedBucket {
    /// Which bucket.
    pub bucket: BucketId,
    /// When the next request could be served, in microseconds from now: until then the node refuses from memory.
    pub due_us: u64,
}

impl BucketId {
    /// Whether it can name a bucket.
    fn is_sound(&self) -> bool {
        self.subject.len() <= SUBJECT_BYTES_MAX
    }
}

impl Want {
    /// Whether it can be served at all.
    fn is_sound(&self) -> bool {
        (1..=PARTS_PER_WANT_MAX).contains(&self.parts.len()) && self.parts.iter().all(|part| part.bucket.is_sound())
    }
}
