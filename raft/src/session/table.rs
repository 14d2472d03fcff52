//! The leader's member table: the time and content of each member's last report. A plain value: time is passed in, and
//! nothing here sends or waits.
//!
//! A table lasts for one leadership, so an earlier leader's knowledge does not count. Silence is measured from the last
//! report, or from when this leader first knew of the member if that is later. Otherwise a new leader would declare all
//! members silent before they could find it, and an established leader would do the same to a new member.

use crate::timing::Delays;
use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The status that a member sends in every report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberReport {
    /// The index of the last entry whose View all its workers enforce.
    pub(crate) enforced: u64,
    /// Its UTC at the time of the report, in milliseconds since the Unix epoch.
    pub(crate) utc_ms: u64,
    /// Its estimate of the cluster's wall clock, if that is continuous; otherwise 0.
    pub(crate) wall_ms: u64,
    /// SHA-256 of the CA that signed its certificate.
    pub(crate) authority_sha256: Vec<u8>,
    /// When its certificate expires.
    pub(crate) not_after_ms: u64,
    /// The revision of the newest endorsement that it presents; 0 for none.
    pub(crate) endorsed_at: u64,
    /// Whether its free disk space is below its low watermark.
    pub(crate) disk_low: bool,
    /// Whether its disk is completely full.
    pub(crate) disk_full: bool,
    /// Whether it has restarted so recently that it may be in a crash loop.
    pub(crate) has_just_restarted: bool,
    /// Whether it is stopping and has given up its lease, so that fences need not wait for it.
    pub(crate) leaving: bool,
    pub(crate) delays: Delays,
}

/// A member's last report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastReport {
    /// Arrival time, by this machine's boot clock.
    pub(crate) at_us: u64,
    /// The report's content.
    pub(crate) said: MemberReport,
}

/// The leader's table of members.
#[derive(Clone, Debug)]
pub(crate) struct MemberTable {
    opened_us: u64,
    silence_us: u64,
    members: BTreeMap<NodeId, LastReport>,
    /// When this leader first knew of each member.
    known_us: BTreeMap<NodeId, u64>,
}

impl MemberTable {
    /// Creates an empty table. A member that is silent for longer than `silence` is unreachable.
    pub(crate) fn open(now_us: u64, silence: Duration) -> Self {
        let silence_us = u64::try_from(silence.as_micros()).unwrap_or(u64::MAX);
        Self { opened_us: now_us, silence_us, members: BTreeMap::new(), known_us: BTreeMap::new() }
    }

    /// Records a report.
    pub(crate) fn report(&mut self, node: NodeId, now_us: u64, said: MemberReport) {
        self.members.insert(node, LastReport { at_us: now_us, said });
    }

    /// A member's last report.
    pub(crate) fn heard(&self, node: NodeId) -> Option<&LastReport> {
        self.members.get(&node)
    }

    /// Sets the current members, and drops the reports of all other nodes.
    pub(crate) fn set_members(&mut self, members: &BTreeSet<NodeId>, now_us: u64) {
        self.members.retain(|node, _| members.contains(node));
        self.known_us.retain(|node, _| members.contains(node));
        for node in members {
            self.known_us.entry(*node).or_insert(now_us);
        }
    }

    /// How long a member has been silent, counted at most from when this leader first knew of it.
    pub(crate) fn silent_us(&self, node: NodeId, now_us: u64) -> u64 {
        let heard_us = self.members.get(&node).map(|heard| heard.at_us);
        let since = heard_us.max(self.known_us.get(&node).copied()).unwrap_or(now_us);
        now_us.saturating_sub(since)
    }

    /// How long this node has been the leader.
    pub(crate) fn open_us(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.opened_us)
    }

    /// Whether a member has reported recently and is not stopping.
    pub(crate) fn reachable(&self, node: NodeId, now_us: u64) -> bool {
        self.members
            .get(&node)
            .is_some_and(|heard| !heard.said.leaving && now_us.saturating_sub(heard.at_us) <= self.silence_us)
    }

    /// The current UTC of each reachable one of these members: its last reported value plus the time elapsed since.
    pub(crate) fn utc_ms(&self, members: impl Iterator<Item = NodeId>, now_us: u64) -> Vec<u64> {
        members
            .filter(|node| self.reachable(*node, now_us))
            .filter_map(|node| {
                let heard = self.members.get(&node)?;
                Some(heard.said.utc_ms.saturating_add(now_us.saturating_sub(heard.at_us) / 1000))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn said(enforced: u64) -> MemberReport {
        MemberReport { enforced, utc_ms: 1_000_000, ..MemberReport::default() }
    }

    fn open() -> MemberTable {
        MemberTable::open(100 * SECOND, Duration::from_secs(2))
    }

    #[test]
    fn a_silent_or_leaving_node_is_unreachable() {
        let mut table = open();
        assert!(!table.reachable(2, 100 * SECOND), "not heard of yet");
        table.report(2, 101 * SECOND, said(3));
        assert!(table.reachable(2, 103 * SECOND));
        assert!(!table.reachable(2, 104 * SECOND));
        table.report(2, 104 * SECOND, MemberReport { leaving: true, ..said(3) });
        assert!(!table.reachable(2, 104 * SECOND));
    }

    #[test]
    fn silence_begins_with_the_last_report_or_when_a_node_becomes_a_member() {
        let mut table = open();
        table.set_members(&[2, 3].into(), 100 * SECOND);
        table.report(2, 103 * SECOND, said(3));
        assert_eq!(table.silent_us(2, 104 * SECOND), SECOND);
        assert_eq!(table.silent_us(3, 104 * SECOND), 4 * SECOND, "since this leader leads");
        table.set_members(&[3, 4].into(), 200 * SECOND);
        assert_eq!(table.silent_us(4, 201 * SECOND), SECOND, "a newcomer has time to start");
        assert_eq!(table.silent_us(3, 201 * SECOND), 101 * SECOND);
        table.set_members(&[2].into(), 300 * SECOND);
        assert_eq!(table.silent_us(2, 300 * SECOND), 0, "what it said before it was removed does not count");
    }

    #[test]
    fn clocks_advance_with_the_time_since_the_report() {
        let mut table = open();
        table.report(1, 100 * SECOND, said(0));
        assert_eq!(table.utc_ms(1..=3, 101 * SECOND), [1_001_000]);
        assert!(table.utc_ms(1..=3, 110 * SECOND).is_empty());
    }
}
