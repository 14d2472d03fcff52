//! Fixed sequences of faults, each of which once exposed a defect. Unlike the faults that a seed draws, they stay the
//! same when the plan changes. Node 0 leads when a script begins.

use super::{Action, Plan};
use clap::ValueEnum;

/// The time for a few elections, and for the leases of the last leader to expire.
const CHANGE_MS: u64 = 8_000;

/// A fixed sequence of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[expect(clippy::enum_variant_names, reason = "they are the values of `--script`")]
pub(crate) enum Script {
    /// A leader loses its majority before its first commit. The voter that still hears it must take over.
    LeaderWithoutCommit,
    /// A leader with a wrong date has contact with only one voter. It must hand over to that voter.
    LeaderWithWrongDate,
    /// A leader crashes and restarts at once. Another voter must win the election.
    LeaderRestarts,
}

impl Script {
    /// The number of nodes, all of which vote.
    pub(super) const fn nodes(self) -> u64 {
        match self {
            Self::LeaderWithoutCommit => 5,
            Self::LeaderWithWrongDate | Self::LeaderRestarts => 3,
        }
    }
}

impl Plan {
    pub(super) fn follow(&mut self, script: Script) {
        self.at(0, Action::ExpectLeader(0));
        match script {
            Script::LeaderWithoutCommit => self.cut_a_leader_before_its_first_commit(),
            Script::LeaderWithWrongDate => self.cut_a_leader_with_a_wrong_date(),
            Script::LeaderRestarts => self.restart_the_leader(),
        }
        self.work_ms = self.actions.iter().map(|(at_ms, _)| *at_ms).max().unwrap_or(0) + 100;
    }

    /// Node 1 needs one slow round trip to win, and a second one to commit. Between the two, it loses all voters but
    /// node 0. Its heartbeats keep node 0 from voting, and nodes 2 and 3 are no majority without that vote.
    fn cut_a_leader_before_its_first_commit(&mut self) {
        const ROUND_TRIP_MS: u64 = 240;
        self.at(0, Action::Kill(4));
        self.at(0, Action::SlowLink(1, 2, ROUND_TRIP_MS));
        self.at(0, Action::SlowLink(1, 3, ROUND_TRIP_MS));
        self.at(500, Action::Transfer(1));
        let cut_ms = 500 + ROUND_TRIP_MS * 3 / 2;
        self.at(cut_ms, Action::Cut(vec![(1, 2), (1, 3)]));
        self.at(cut_ms + 500, Action::ExpectLeader(1));
        self.at(cut_ms + CHANGE_MS, Action::ExpectLeader(0));
    }

    /// The leader has forgotten the clock of node 2 when its own goes wrong. It then knows two clocks that disagree,
    /// and must not take that of node 1 for the wrong one.
    fn cut_a_leader_with_a_wrong_date(&mut self) {
        self.at(0, Action::Kill(2));
        self.at(0, Action::Cut(vec![(0, 2)]));
        self.at(2_500, Action::Date(0, -3_600_000));
        self.at(3_000, Action::Start(2));
        self.at(3_000 + CHANGE_MS, Action::ExpectLeader(1));
    }

    /// The followers wait for the leader's lease to end, and the restarted leader does not. If it campaigned at once, it
    /// would win most elections of a crash loop. It could lose one by chance, so the script has several rounds.
    fn restart_the_leader(&mut self) {
        for at_ms in (0..4).map(|round| round * 3_000) {
            self.at(at_ms, Action::Transfer(0));
            self.at(at_ms + 500, Action::ExpectLeader(0));
            self.at(at_ms + 500, Action::Kill(0));
            self.at(at_ms + 520, Action::Start(0));
            self.at(at_ms + 2_900, Action::ExpectFollower(0));
        }
    }
}
