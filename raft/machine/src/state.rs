//! The whole replicated state: the registry, and what only `apply` needs.

use crate::{
    allowance::{AcquireReply, BucketId, Buckets, Recall, Served},
    audit::AuditEntry,
    command::{Entry, Proposal},
    history::ResourceHistory,
    outcome::Applied,
    registry::Registry,
    request::{Remembered, RequestId},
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
    /// What readers see.
    pub registry: Registry,
    /// The audit log by number, from the oldest that is kept.
    pub audit: OrdMap<u64, Arc<AuditEntry>>,
    /// The number that the next audit entry gets.
    pub next_audit: u64,
    /// Requests of the last day, oldest first.
    pub requests: OrdMap<RequestId, Remembered>,
    /// Edits that wait for being applied together.
    pub staged: StagedParts,
    /// What is left of each limit, and who holds how much of it.
    pub buckets: Buckets,
    /// The bucket that was swept last; the next sweep goes on after it.
    pub swept: Option<BucketId>,
    /// What resources were.
    pub history: ResourceHistory,
}

/// What became of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// Of each proposal, in their order.
    pub applied: Vec<Applied>,
    /// To each acquire, in their order.
    pub answers: Vec<AcquireReply>,
    /// Standing shares that are wanted back: for the leader to pass on.
    pub recalls: Vec<Recall>,
}

impl State {
    /// Applies one log entry: each proposal in order, then all acquires together, then suspends those who have
    /// exceeded a rule by them, then a bounded sweep of what has ended.
    pub fn apply_entry(&mut self, index: u64, entry: &Entry) -> Effects {
        let (before, buckets_before) = (self.at, self.buckets.buckets.len());
        let applied = entry.proposals.iter().map(|proposal| self.apply(index, entry.at, proposal)).collect();
        self.at = self.at.max(entry.at);
        let Served { answers, recalls } = self.acquire(entry.terms, &entry.acquires);
        self.suspend(&entry.acquires, &answers);
        self.sweep(before, buckets_before);
        Effects { applied, answers, recalls }
    }

    /// Applies one proposal. Total and deterministic: it depends on nothing but the state and the arguments. Time never
    /// goes back: what counts is the later of `at` and the last one.
    pub fn apply(&mut self, index: u64, at: At, proposal: &Proposal) -> Applied {
        crate::apply::apply(self, index, at, proposal)
    }
}
