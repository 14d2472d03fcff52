//! The compact in-memory form of the remembered requests. A day of sign-ups leaves two for each customer. Each takes 48
//! bytes in a [`Tree`], against 200 in a map whose nodes stay half empty because the ids arrive in order.

use super::{Remembered, RequestId};
use crate::{
    outcome::Outcome,
    time::Wall,
    tree::{self, Difference, Keyed, Tree},
};

/// The results of applied requests by their ids, oldest first. A clone shares all data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RememberedRequests(Tree<StoredRequest>);

/// A [`RequestId`] in the same order, without the padding that its `u128` needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PackedRequestId(Wall, [u8; 16]);

#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredRequest {
    id: PackedRequestId,
    index: u64,
    outcome: StoredOutcome,
}

/// An [`Outcome`] whose large variants, which are rare, are boxed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum StoredOutcome {
    Done { revision: u64 },
    Other(Box<Outcome>),
}

impl RememberedRequests {
    /// The number of requests.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this request is remembered.
    #[must_use]
    pub fn contains_key(&self, id: &RequestId) -> bool {
        self.0.contains_key(&(*id).into())
    }

    /// The result of a request.
    #[must_use]
    pub fn get(&self, id: &RequestId) -> Option<Remembered> {
        self.0.get(&(*id).into()).map(StoredRequest::result)
    }

    /// Remembers a result. Returns whether its request was new.
    pub fn insert(&mut self, id: RequestId, Remembered { outcome, index }: Remembered) -> bool {
        let outcome = match outcome {
            Outcome::Done { revision } => StoredOutcome::Done { revision },
            other => StoredOutcome::Other(Box::new(other)),
        };
        self.0.insert(StoredRequest { id: id.into(), index, outcome }).is_none()
    }

    /// All requests with their results, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (RequestId, Remembered)> {
        self.0.iter().map(|stored| (stored.id.into(), stored.result()))
    }

    pub(super) fn oldest(&self) -> Option<RequestId> {
        self.0.iter().next().map(|stored| stored.id.into())
    }

    pub(super) fn remove(&mut self, id: RequestId) {
        self.0.remove(&id.into());
    }

    /// Whether a request was issued after `latest`.
    pub(crate) fn has_any_after(&self, latest: Wall) -> bool {
        self.0.from(&PackedRequestId(latest, [u8::MAX; 16])).any(|stored| stored.id.0 > latest)
    }

    /// Calls `each` for every difference from `earlier`, oldest first, with `None` for a forgotten request.
    pub(crate) fn changes_since(&self, earlier: &Self, mut each: impl FnMut(RequestId, Option<Remembered>)) {
        tree::differences(&earlier.0, &self.0, |difference| match difference {
            Difference::Put(stored) => each(stored.id.into(), Some(stored.result())),
            Difference::Gone(stored) => each(stored.id.into(), None),
        });
    }
}

impl StoredRequest {
    fn result(&self) -> Remembered {
        let outcome = match &self.outcome {
            StoredOutcome::Done { revision } => Outcome::Done { revision: *revision },
            StoredOutcome::Other(other) => Outcome::clone(other),
        };
        Remembered { outcome, index: self.index }
    }
}

impl Keyed for StoredRequest {
    type Key = PackedRequestId;
    fn key(&self) -> PackedRequestId {
        self.id
    }
}

impl From<RequestId> for PackedRequestId {
    fn from(id: RequestId) -> Self {
        Self(id.issued, id.random.to_be_bytes())
    }
}

impl From<PackedRequestId> for RequestId {
    fn from(PackedRequestId(issued, random): PackedRequestId) -> Self {
        Self { issued, random: u128::from_be_bytes(random) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::ProposalRejection;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// A node holds millions, so adding a field must be a deliberate decision.
    #[test]
    fn a_remembered_request_takes_48_bytes() {
        assert_eq!(size_of::<StoredRequest>(), 48);
    }

    proptest! {
        /// Snapshots and digests list the requests in the order of their ids.
        #[test]
        fn the_table_behaves_like_an_ordered_map(requests in prop::collection::vec((0..4_u64, any::<u128>()), 1..100)) {
            let (mut table, mut map) = (RememberedRequests::default(), BTreeMap::new());
            for (index, (issued, random)) in (0..).zip(requests) {
                let outcome = match index % 3 {
                    0 => Outcome::Done { revision: index },
                    1 => Outcome::Admitted { revision: index, id: 2 },
                    _ => Outcome::Refused(ProposalRejection::KeyRevoked),
                };
                let (id, result) = (RequestId { issued: Wall(issued), random }, Remembered { outcome, index });
                prop_assert_eq!(table.insert(id, result.clone()), map.insert(id, result).is_none());
            }
            prop_assert!(table.iter().eq(map.clone()));
            for latest in (0..4).map(Wall) {
                prop_assert_eq!(table.has_any_after(latest), map.keys().any(|id| id.issued > latest));
            }
            for (id, result) in map {
                prop_assert_eq!((table.oldest(), table.get(&id)), (Some(id), Some(result)));
                table.remove(id);
            }
            prop_assert!(table.is_empty() && table.oldest().is_none());
        }
    }
}
