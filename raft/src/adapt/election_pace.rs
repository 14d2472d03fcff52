//! When this node may campaign.
//!
//! openraft's election timer has a fixed range. An election takes about five syncs in a row, so on slow disks the timer
//! would start the next election before the last one can end. Every campaign begins with a pre-vote, which this node
//! holds back for a pause after each change of its vote. The pause follows the time that the vote took to sync, and
//! grows with each election that brings no lease. On fast disks it is shorter than the timer, and has no effect.
//!
//! The pre-vote also measures the candidate's links: a late response does not count. So a voter that is near to a
//! majority wins before one that is not, and where all links are too slow, no voter deposes the leader.

use crate::{timing::Timing, types::lock};
use std::{sync::Mutex, time::Duration};
use tokio::time::Instant;

/// After this many leases without a leader, no near majority is left, and a distant one may elect.
const LEADERLESS_LEASES: u32 = 2;

/// The pace of this node's campaigns.
#[derive(Debug)]
pub(crate) struct ElectionPace {
    timing: Timing,
    state: Mutex<PaceState>,
}

#[derive(Debug)]
struct PaceState {
    term: u64,
    /// The terms that have begun since this node last got a lease.
    elections: u32,
    /// The end of the pause after the last vote.
    pauses_until: Instant,
    abstains_until: Instant,
    /// When this node last heard a leader, or took part in an election.
    heard_at: Instant,
}

impl ElectionPace {
    pub(crate) fn new(timing: Timing) -> Self {
        let now = Instant::now();
        let state = PaceState { term: 0, elections: 0, pauses_until: now, abstains_until: now, heard_at: now };
        Self { timing, state: Mutex::new(state) }
    }

    /// Records a vote that took this long to sync. `has_won` says that its candidate leads.
    pub(super) fn voted(&self, term: u64, has_won: bool, took: Duration) {
        let (mut state, now) = (lock(&self.state), Instant::now());
        state.elections = state.elections.saturating_add(u32::from(term > state.term));
        (state.term, state.heard_at) = (term, now);
        state.pauses_until = now + self.pause(state.elections, took);
        if has_won {
            state.abstains_until = now;
        }
    }

    /// The next step of an election is a sync elsewhere, which may wait for another sync. One long sync may be a stall
    /// that is over, so only repeated elections pause for longer than a lease.
    fn pause(&self, elections: u32, sync: Duration) -> Duration {
        let Timing { election_min, lease, .. } = self.timing;
        let growth = election_min.saturating_mul(2_u32.saturating_pow(elections.saturating_sub(1)) - 1);
        let syncs = sync.saturating_mul(2);
        syncs.min(lease).saturating_add(growth).min(syncs.max(lease))
    }

    /// Records an append from a leader.
    pub(super) fn heard_leader(&self) {
        lock(&self.state).heard_at = Instant::now();
    }

    /// Records a lease, which shows that the last election has worked.
    pub(crate) fn leased(&self) {
        let (mut state, now) = (lock(&self.state), Instant::now());
        (state.elections, state.heard_at, state.pauses_until) = (0, now, state.pauses_until.min(now));
    }

    /// Leaves the next election to the other voters, for at most this long.
    pub(crate) fn abstain(&self, within: Duration) {
        lock(&self.state).abstains_until = Instant::now() + within;
    }

    /// Whether the last election has had the time that it needs.
    pub(super) fn may_campaign(&self) -> bool {
        let state = lock(&self.state);
        Instant::now() >= state.pauses_until.max(state.abstains_until)
    }

    /// Whether the winner of the last election has had the time to grant a lease.
    pub(crate) fn is_lease_due(&self) -> bool {
        let state = lock(&self.state);
        Instant::now() >= (state.pauses_until + self.timing.lease).max(state.abstains_until)
    }

    /// How long the response to a pre-vote may take. It needs no sync.
    pub(super) fn pre_vote_patience(&self) -> Duration {
        let is_leaderless = lock(&self.state).heard_at.elapsed() > self.timing.lease * LEADERLESS_LEASES;
        if is_leaderless { self.timing.election_max } else { self.timing.election_min }
    }

    /// How long the response to a vote or a handover may take. It waits for the receiver's disk.
    pub(super) const fn vote_patience(&self) -> Duration {
        self.timing.propose
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_negligible_on_fast_disks_and_grows_until_it_fits_slow_ones() {
        let pace = ElectionPace::new(Timing::default());
        let pauses = |ms| [1, 2, 3, 4, 5, 99].map(|nth| pace.pause(nth, Duration::from_millis(ms)).as_millis());
        assert_eq!(pauses(1), [2, 302, 902, 2_000, 2_000, 2_000]);
        assert_eq!(pauses(350), [700, 1_000, 1_600, 2_000, 2_000, 2_000]);
        assert_eq!(pauses(3_000), [2_000, 2_300, 2_900, 4_100, 6_000, 6_000]);
    }

    #[test]
    fn a_lease_ends_the_pause_and_a_new_leader_ends_an_abstention() {
        let pace = ElectionPace::new(Timing::default());
        pace.voted(1, false, Duration::from_secs(60));
        assert!(!pace.may_campaign());
        pace.leased();
        assert!(pace.may_campaign());
        pace.abstain(Duration::from_secs(3_600));
        pace.voted(2, false, Duration::ZERO);
        assert!(!pace.may_campaign());
        pace.voted(2, true, Duration::ZERO);
        assert!(pace.may_campaign());
    }
}
