//! The size and geography of a simulated cluster, as the command line sets them. Whatever it leaves open, the seed
//! decides.

use super::{Mutation, plan::script::Script};
use clap::{Args, ValueEnum, builder::TypedValueParser as _, value_parser};
use machine::cap::MEMBERS_MAX;
use raft::Profile;

/// The one-way latency between two regions.
pub(super) const BETWEEN_REGIONS_MS: u64 = 40;

/// The options that shape a cluster. A run with any of them also prints measurements.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// Number of nodes. Beyond the voters and two that may become voters, they join as learners.
    #[arg(long, value_parser = value_parser!(u64).range(3..=MEMBERS_MAX as u64))]
    pub(super) nodes: Option<u64>,
    /// Number of voters.
    #[arg(long, requires = "nodes", value_parser = clap::builder::PossibleValuesParser::new(["3", "5", "7"])
        .try_map(|voters| voters.parse::<u8>()))]
    pub(super) voters: Option<u8>,
    /// Spread the nodes over this many regions, with a round trip of 80 ms between any two.
    #[arg(long, value_parser = value_parser!(u64).range(2..=7))]
    pub(super) regions: Option<u64>,
    /// The nodes' timing profile [default: wan with regions, otherwise lan, and mixed for every third seed].
    #[arg(long)]
    timing: Option<TimingName>,
    /// Duration of the work and faults, in simulated seconds.
    #[arg(long, value_parser = value_parser!(u64).range(1..=600))]
    pub(super) seconds: Option<u64>,
    /// Inject no faults, and use fast disks and links.
    #[arg(long)]
    pub(super) calm: bool,
    /// Inject no faults but these: all clocks jump ahead for some seconds, and all nodes restart meanwhile.
    #[arg(long, conflicts_with_all = ["calm", "failover"])]
    pub(super) date_step: bool,
    /// Inject no faults but one: kill the leader after a third of the work.
    #[arg(long, conflicts_with = "calm")]
    pub(super) failover: bool,
    /// Inject no faults but one: start a node from an older copy of its disk, perhaps while another voter lags.
    #[arg(long, conflicts_with_all = ["calm", "failover"])]
    pub(super) old_disk: bool,
    /// Inject no faults but one: the voters' disks run low, starting with the leader's.
    #[arg(long, conflicts_with_all = ["calm", "failover", "old_disk"])]
    pub(super) low_disk: bool,
    /// Inject no faults but these: voters die one voter timeout apart. Needs more nodes than voters.
    #[arg(long, requires = "nodes", conflicts_with_all = ["calm", "failover", "old_disk", "low_disk", "date_step", "regions", "timing"])]
    pub(super) takeover: bool,
    /// Inject no faults but these: a majority of the voters is removed at once, and the leader may restart meanwhile.
    #[arg(long, conflicts_with_all = ["calm", "failover", "old_disk", "low_disk", "date_step", "takeover"])]
    pub(super) removals: bool,
    /// Inject no faults but those of this script.
    #[arg(long, conflicts_with_all = ["nodes", "regions", "timing", "seconds", "calm", "failover", "old_disk", "low_disk", "date_step", "removals"])]
    pub(super) script: Option<Script>,
    /// Add a crowd of callers under one rate [default: for odd seeds above 10,000].
    #[arg(long)]
    with_crowd: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TimingName {
    Lan,
    Wan,
    /// The seed chooses for each node, and again at restarts.
    Mixed,
}

impl Shape {
    /// Whether any option is set that shapes the cluster or its faults.
    pub(super) fn is_set(&self) -> bool {
        Self { with_crowd: false, ..*self } != Self::default()
    }

    /// Whether the run has a crowd. Tests rely on what lower seeds do without one.
    pub(super) const fn has_crowd(&self, seed: u64) -> bool {
        self.with_crowd || (seed > 10_000 && seed % 2 == 1)
    }

    /// Whether the seed chooses faults, and slow disks, links and workers.
    pub(super) const fn is_hostile(&self) -> bool {
        !(self.calm
            || self.date_step
            || self.failover
            || self.old_disk
            || self.low_disk
            || self.takeover
            || self.removals
            || self.script.is_some())
    }

    /// The timing of all nodes; `None` if they differ.
    pub(super) fn profile(&self, seed: u64, mutation: Option<Mutation>) -> Option<Profile> {
        let is_mixed = match mutation {
            Some(mutation) => matches!(mutation, Mutation::LeaseLengthHidden | Mutation::LeaseLengthForgotten),
            None => seed.is_multiple_of(3) && self.is_hostile(),
        };
        match (self.timing, self.regions) {
            (Some(TimingName::Wan), _) | (None, Some(_)) => Some(Profile::Wan),
            (Some(TimingName::Mixed), _) => None,
            (None, None) if is_mixed => None,
            (Some(TimingName::Lan), _) | (None, None) => Some(Profile::Lan),
        }
    }

    /// The region of a node, which is indexed from 0.
    pub(super) fn region(&self, node: usize) -> u64 {
        node as u64 % self.regions.unwrap_or(1)
    }

    /// The minimum latency between two nodes, in milliseconds.
    pub(super) fn distance_ms(&self, a: usize, b: usize) -> u64 {
        if self.region(a) == self.region(b) { 0 } else { BETWEEN_REGIONS_MS }
    }

    /// The options as they are typed.
    pub(super) fn arguments(&self) -> Vec<String> {
        let timing = self.timing.and_then(|timing| timing.to_possible_value());
        let script = self.script.and_then(|script| script.to_possible_value());
        let numbers = [
            ("nodes", self.nodes),
            ("voters", self.voters.map(u64::from)),
            ("regions", self.regions),
            ("seconds", self.seconds),
        ];
        let numbers = numbers.into_iter().filter_map(|(name, number)| Some(format!("--{name}={}", number?)));
        numbers
            .chain(timing.map(|timing| format!("--timing={}", timing.get_name())))
            .chain(script.map(|script| format!("--script={}", script.get_name())))
            .chain(self.date_step.then(|| "--date-step".to_owned()))
            .chain(self.calm.then(|| "--calm".to_owned()))
            .chain(self.failover.then(|| "--failover".to_owned()))
            .chain(self.old_disk.then(|| "--old-disk".to_owned()))
            .chain(self.low_disk.then(|| "--low-disk".to_owned()))
            .chain(self.takeover.then(|| "--takeover".to_owned()))
            .chain(self.removals.then(|| "--removals".to_owned()))
            .chain(self.with_crowd.then(|| "--with-crowd".to_owned()))
            .collect()
    }
}
