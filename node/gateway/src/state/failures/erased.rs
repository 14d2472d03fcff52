//! Finds the erasures of consumers in the audit log. A node that was cut off finds them when it has caught up, whether by
//! log entries or by a snapshot.

use super::RequestFailure;
use machine::{Name, State, Wall, audit::AuditEntry, team::PastTeams};
use std::collections::HashMap;

/// How long an erasure is remembered, for the consumer's requests that were in flight. Those end within seconds.
const REMEMBERED_MS: u64 = 10 * 60 * 1000;

/// The consumer that an audit entry erases, if it is an erasure, and the team to whose consumers it was confined.
#[must_use]
pub fn erased_consumer<'s>(teams: &PastTeams<'s>, entry: &'s AuditEntry) -> Option<(Name, Option<&'s Name>)> {
    let name = units::audit::erased_consumer(&entry.action, &entry.subject)?;
    Some((Name::new(name).ok()?, teams.of_actor(entry)))
}

/// The recent erasures that one record has seen.
#[derive(Default)]
pub(super) struct SeenErasures {
    /// The number of the first audit entry that has not been read.
    pub(super) unread: u64,
    recent: HashMap<Name, Vec<SeenErasure>>,
}

/// One erasure of a consumer.
pub(super) struct SeenErasure {
    revision: u64,
    /// The team of the operator. A team erases only what was its own.
    team: Option<Name>,
    seen_at: Wall,
}

/// The erasures in the audit log, from the entry with this number.
pub(super) fn read(state: &State, from: u64) -> Vec<(Name, SeenErasure)> {
    let teams = PastTeams::of(state);
    let erasures = state.audit.range(from..).filter_map(|(_, entry)| {
        let (name, team) = erased_consumer(&teams, entry)?;
        Some((name, SeenErasure { revision: entry.to_revision, team: team.cloned(), seen_at: state.at.wall }))
    });
    erasures.collect()
}

/// Whether the request's consumer may have been erased in entries that the audit log has dropped.
pub(super) fn is_possible(state: &State, failure: &RequestFailure) -> bool {
    let is_replaced = |name| state.registry.consumers.get(name).is_none_or(|it| it.revision > failure.revision);
    failure.consumer.as_ref().is_some_and(is_replaced)
}

impl SeenErasures {
    /// Adds what [`read`] has found in this state.
    pub(super) fn extend(&mut self, state: &State, found: Vec<(Name, SeenErasure)>) {
        self.unread = self.unread.max(state.next_audit);
        self.recent.retain(|_, all| {
            all.retain(|one| state.at.wall < one.seen_at.plus_ms(REMEMBERED_MS));
            !all.is_empty()
        });
        found.into_iter().for_each(|(name, erasure)| self.recent.entry(name).or_default().push(erasure));
    }

    /// Whether the request's consumer was erased after the request was decided.
    pub(super) fn covers(&self, failure: &RequestFailure) -> bool {
        let mut erasures = failure.consumer.iter().filter_map(|name| self.recent.get(name)).flatten();
        erasures.any(|one| failure.revision < one.revision && (one.team.is_none() || one.team == failure.consumer_team))
    }
}
