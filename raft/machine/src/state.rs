//! The whole replicated state: the registry, plus the data that only `apply` needs.

use crate::{
    allowance::{Acquire, AcquireReply, BucketId, Buckets, Recall, Served},
    audit::AuditEntry,
    bucket::Terms,
    command::{Entry, Proposal},
    history::ResourceHistory,
    outcome::Applied,
    registry::Registry,
    request::RememberedRequests,
    stage::StagedParts,
    time::At,
};
use imbl::OrdMap;
use std::sync::Arc;

/// The whole replicated state. A clone costs a few pointers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The latest time that was applied.
    pub at: At,
    /// The part of the state that readers see.
    pub registry: Registry,
    /// The retained audit entries, by number.
    pub audit: OrdMap<u64, Arc<AuditEntry>>,
    /// The number of the next audit entry.
    pub next_audit: u64,
    /// Requests of the last day, oldest first.
    pub requests: RememberedRequests,
    /// Edits waiting to be applied together.
    pub staged: StagedParts,
    /// Each limit's remaining tokens, and the tokens that nodes hold.
    pub buckets: Buckets,
    /// The last bucket swept. The next sweep resumes after it.
    pub swept: Option<BucketId>,
    /// Past versions of resources.
    pub history: ResourceHistory,
    /// The notes of the revisions in the audit log that have one.
    pub audit_notes: OrdMap<u64, crate::audit::AuditNote>,
    /// The day on which each key was last used.
    pub key_uses: crate::key::last_use::KeyUseDays,
    /// The notices of suspensions that are not delivered yet.
    pub suspension_notices: crate::suspension::notice::SuspensionNotices,
}

/// The results of applying one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// One result per proposal, in order.
    pub applied: Vec<Applied>,
    /// One reply per acquire, in order.
    pub answers: Vec<AcquireReply>,
    /// Recalls of standing shares, for the leader to forward.
    pub recalls: Vec<Recall>,
}

impl State {
    /// Applies one log entry: each proposal in order, then all acquires together. It then suspends callers that those
    /// acquires show to have exceeded a rule, and sweeps a bounded number of expired items.
    pub fn apply_entry(&mut self, index: u64, entry: &Entry) -> Effects {
        self.apply_entry_with(index, entry, Self::acquire)
    }

    /// Like [`State::apply_entry`], without the short way for plain reports. For tests that compare the two.
    pub fn apply_entry_in_full(&mut self, index: u64, entry: &Entry) -> Effects {
        self.apply_entry_with(index, entry, Self::acquire_in_full)
    }

    fn apply_entry_with(
        &mut self,
        index: u64,
        entry: &Entry,
        acquire: fn(&mut Self, Terms, &[Acquire]) -> Served,
    ) -> Effects {
        let (before, buckets_before) = (self.at, self.buckets.buckets.len());
        let applied = entry.proposals.iter().map(|proposal| self.apply(index, entry.at, proposal)).collect();
        self.advance(entry.at);
        let Served { answers, recalls } = acquire(self, entry.terms, &entry.acquires);
        self.suspend(&entry.acquires, &answers);
        self.sweep(before, buckets_before);
        Effects { applied, answers, recalls }
    }

    /// Applies one proposal. Total and deterministic: it depends only on the state and the arguments. Time never goes
    /// back: the later of `at` and the last applied time is used.
    pub fn apply(&mut self, index: u64, at: At, proposal: &Proposal) -> Applied {
        crate::apply::apply(self, index, at, proposal)
    }
}
