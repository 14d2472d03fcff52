//! The plan derived from a seed: the number of nodes, network and disk behaviour, and the fault schedule.

mod contact;
pub(super) mod date_step;
mod low_disk;
mod mixed;
mod old_disk;
mod removals;
pub(super) mod script;
mod takeover;

use super::{
    Mutation,
    address::{Firewall, Move},
    record::Figures,
    shape::Shape,
};
use machine::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, cap::MEMBERS_MAX, member::MemberStanding};
use raft::{Profile, Timing};
use script::Script;
use sim::random::Random;
use storage::fs::Loss;

/// The minimum duration of the work and fault phase.
const WORK_MS_MIN: u64 = 4_000;
/// The maximum duration of that phase.
const WORK_MS_MAX: u64 = 14_000;

/// A clock's maximum rate error in parts per million. Two clocks then differ by no more than the product tolerates.
const PPM_MAX: u64 = 4_500;

/// The minimum latency of a slow link or disk.
const SLOW_MS: u64 = 61;
const SLOW_DISK_US: u64 = 50_000;

/// The rate error for [`Mutation::SlowClock`]: half speed.
const FAR_TOO_SLOW_PPM: i64 = -500_000;

/// The most nodes that a seed chooses by itself. A larger cluster gets the same total load.
const NODES_USUAL: u64 = 6;

/// The plan of a run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) founders: u64,
    /// The nodes with higher ids join as learners.
    pub(super) eligible: u64,
    /// Each node's clients are this many times slower than in a cluster of the usual size.
    pub(super) crowd: u32,
    /// The number of nodes that may join later.
    pub(super) spares: u64,
    pub(super) voters: u8,
    /// The level of the release on which the cluster starts. The previous release gets a rolling upgrade under load.
    pub(super) first_level: u32,
    pub(super) latency_ms: u64,
    pub(super) disk_us: u64,
    pub(super) publish_us: u64,
    pub(super) idle_us: u64,
    /// Whether a partition holds messages back, like TCP retransmission, instead of losing them.
    pub(super) holds: bool,
    pub(super) random_order: bool,
    /// Whether a majority must serve before the other faults heal.
    pub(super) checks_liveness: bool,
    /// Whether every node has all others in `cluster.peers`. Otherwise only one move takes place, because nodes that
    /// have all moved cannot find each other.
    pub(super) names_peers: bool,
    /// Per node: the rate error in parts per million, and the wall clock error in milliseconds.
    pub(super) clocks: Vec<(i64, i64)>,
    /// Per node: the timing of its first process.
    pub(super) profiles: Vec<Profile>,
    /// Whether the nodes' timings differ.
    pub(super) is_mixed: bool,
    /// The longest timing that any node can have.
    pub(super) timing: Timing,
    pub(super) work_ms: u64,
    /// The actions, sorted by milliseconds since the work began.
    pub(super) actions: Vec<(u64, Action)>,
}

/// An action on the cluster. Nodes are indexed from 0.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Cuts the links between these pairs.
    Cut(Vec<(usize, usize)>),
    /// Cuts these links in one direction only.
    CutOneWay(Vec<(usize, usize)>),
    /// Restores these links.
    Join(Vec<(usize, usize)>),
    /// Sets the maximum latency of these links in milliseconds, on top of the distance between regions.
    Latency(Vec<(usize, usize)>, u64),
    /// Gives the link between two nodes a steady round trip, in milliseconds.
    SlowLink(usize, usize, u64),
    /// Makes every sync of the node take about this many milliseconds.
    SlowDisk(usize, u64),
    /// Sets or removes the rule against the node's incoming connections.
    Firewall(usize, Option<Firewall>),
    /// Kills the process, changes its address, and starts it after this many milliseconds.
    Move(usize, Move, u64),
    /// Restarts the node with the right address, if it advertises a wrong one.
    Readdress(usize),
    /// Makes every process of the node crash soon after its start, or ends that.
    CrashLoop(usize, bool),
    /// Kills the process.
    Kill(usize),
    /// Kills the leader's process.
    KillLeader,
    /// Makes the disk die after this many more operations.
    DiskDies(usize, u64),
    /// Cuts the power.
    Power(usize, Loss),
    /// Restarts the node, if it is down.
    Start(usize),
    /// Stops the node cleanly.
    Stop(usize),
    /// Sets the disk's maximum latency, in microseconds.
    Disk(usize, u64),
    /// Makes a sync fail after this many more operations.
    SyncFails(usize, u64),
    /// Sets the clock's rate error, in parts per million.
    Rate(usize, i64),
    /// Sets the wall clock error, in milliseconds.
    Date(usize, i64),
    /// Transfers leadership to this node.
    Transfer(usize),
    /// Sets a member's standing.
    Stand(usize, MemberStanding),
    /// Finalizes the upgrade, which enables the newest release's features.
    FinalizeUpgrade,
    /// A new node joins.
    Admit(usize, bool),
    /// Sets the timing of the node's next process.
    Retime(usize, Profile),
    /// Stops the node's workers for this many milliseconds.
    Pause(usize, u64),
    /// Saves a disk image, which replaces the disk when the process ends.
    Image(usize),
    /// Kills a process whose disk has an image.
    Restore(usize),
    /// Makes the disk run low on space, or frees it.
    LowDisk(usize, bool),
    /// Checks that this node leads.
    ExpectLeader(usize),
    /// Checks that another node than this one leads.
    ExpectFollower(usize),
    /// Sets the shortest voter timeout.
    ShortenVoterTimeout,
    /// Checks that a write was acknowledged in this many milliseconds before now.
    ExpectWriteWithin(u64),
}

impl Action {
    /// The counter for this action, if it starts a fault.
    pub(super) fn counted(&self) -> Option<fn(&mut Figures) -> &mut u64> {
        Some(match self {
            Self::Cut(_) => |figures| &mut figures.cuts,
            Self::CutOneWay(_) => |figures| &mut figures.one_way_cuts,
            Self::Latency(_, most_ms) if *most_ms >= SLOW_MS => |figures| &mut figures.slow_links,
            Self::SlowLink(.., round_trip_ms) if *round_trip_ms >= 2 * SLOW_MS => |figures| &mut figures.slow_links,
            Self::SlowDisk(_, sync_ms) if *sync_ms * 1_000 >= SLOW_DISK_US => |figures| &mut figures.slow_disks,
            Self::Kill(_) | Self::KillLeader => |figures| &mut figures.kills,
            Self::Firewall(_, Some(_)) => |figures| &mut figures.firewalls,
            Self::Move(..) => |figures| &mut figures.moves,
            Self::CrashLoop(_, true) => |figures| &mut figures.crash_loops,
            Self::Restore(_) => |figures| &mut figures.old_disks,
            Self::LowDisk(_, true) => |figures| &mut figures.low_disks,
            Self::Power(..) => |figures| &mut figures.power_cuts,
            Self::DiskDies(..) => |figures| &mut figures.dying_disks,
            Self::SyncFails(..) => |figures| &mut figures.failing_syncs,
            Self::Disk(_, slowest_us) if *slowest_us >= SLOW_DISK_US => |figures| &mut figures.slow_disks,
            Self::Rate(..) => |figures| &mut figures.wrong_rates,
            Self::Date(_, error_ms) if *error_ms != 0 => |figures| &mut figures.wrong_dates,
            Self::Transfer(_) => |figures| &mut figures.transfers,
            Self::Stand(..) => |figures| &mut figures.standings,
            Self::Admit(..) => |figures| &mut figures.joins,
            Self::Stop(_) => |figures| &mut figures.stops,
            Self::Retime(..) => |figures| &mut figures.retimings,
            Self::Pause(..) => |figures| &mut figures.pauses,
            Self::Join(_)
            | Self::Start(_)
            | Self::Firewall(..)
            | Self::Readdress(_)
            | Self::CrashLoop(..)
            | Self::Image(_)
            | Self::LowDisk(..)
            | Self::ExpectLeader(_)
            | Self::ExpectFollower(_)
            | Self::ShortenVoterTimeout
            | Self::ExpectWriteWithin(_)
            | Self::Latency(..)
            | Self::SlowLink(..)
            | Self::SlowDisk(..)
            | Self::Disk(..)
            | Self::Date(..)
            | Self::FinalizeUpgrade => return None,
        })
    }
}

impl Plan {
    /// Derives the plan from a seed.
    pub(super) fn of(seed: u64, mutation: Option<Mutation>, shape: Shape) -> Self {
        let mut random = Random::new(seed);
        let founders = *random.pick(&[3, 3, 4, 5]).unwrap_or(&3);
        let founders = shape.script.map(Script::nodes).or(shape.nodes).unwrap_or(founders);
        let spares_max = if shape.script.is_some() { 0 } else { MEMBERS_MAX as u64 - founders };
        let spares = random.between(0, 1).min(spares_max);
        let voters = shape.voters.unwrap_or(if founders == 5 { 5 } else { 3 });
        let ppm_max = random.between(0, PPM_MAX);
        let clocks = (0..founders + spares).map(|_| (signed(&mut random, ppm_max), signed(&mut random, 200))).collect();
        let latency_ms = *random.pick(&[2, 5, 20, 60]).unwrap_or(&5);
        let profile = shape.profile(seed, mutation);
        let mut plan = Self {
            shape,
            founders,
            eligible: if shape.nodes.is_some() { u64::from(voters) + 2 } else { NODES_USUAL },
            crowd: u32::try_from(founders.div_ceil(NODES_USUAL)).unwrap_or(1),
            spares,
            voters,
            first_level: if seed % 4 == 2 && shape.is_hostile() { FEATURE_LEVEL_MIN } else { FEATURE_LEVEL_MAX },
            latency_ms,
            disk_us: *random.pick(&[500, 2_000, 2_000, 20_000]).unwrap_or(&2_000),
            publish_us: *random.pick(&[100, 5_000, 30_000]).unwrap_or(&5_000),
            idle_us: *random.pick(&[40_000, 80_000]).unwrap_or(&60_000),
            holds: random.chance(500),
            random_order: random.chance(500),
            checks_liveness: shape.is_hostile() && mutation.is_none(),
            names_peers: seed % 11 < 4,
            clocks,
            profiles: (0..founders + spares).map(|_| profile.unwrap_or_default()).collect(),
            is_mixed: profile.is_none(),
            timing: Timing::of(profile.unwrap_or(Profile::Wan)),
            work_ms: random.between(WORK_MS_MIN, WORK_MS_MAX),
            actions: Vec::new(),
        };
        // The schedule is made for the default lease, and then stretched so that faults also outlast a longer one.
        let stretch = Timing::of(profile.unwrap_or_default()).lease.as_secs() / Timing::default().lease.as_secs();
        plan.work_ms = shape.seconds.map_or(plan.work_ms, |seconds| seconds * 1_000 / stretch);
        if shape.is_hostile() {
            plan.schedule(&mut random, ppm_max, mutation);
        } else {
            (plan.latency_ms, plan.disk_us, plan.publish_us, plan.idle_us) = (1, 1_000, 100, 40_000);
        }
        if shape.failover {
            plan.at(plan.work_ms / 3, Action::KillLeader);
        }
        if shape.old_disk {
            plan.restore_an_old_disk(&mut random, mutation);
        }
        if shape.takeover {
            plan.lose_voters_one_timeout_apart(&mut random);
        }
        if shape.removals {
            plan.remove_a_majority(&mut random);
        }
        if shape.low_disk {
            plan.fill_the_voters_disks(&mut random);
        }
        if let Some(script) = shape.script {
            plan.follow(script);
        }
        plan.adversary(&mut random, mutation);
        if shape.date_step {
            plan.step_the_date(&mut random);
        }
        if plan.first_level < FEATURE_LEVEL_MAX {
            plan.upgrade();
        }
        if seed % 3 == 1 && shape.is_hostile() && mutation.is_none() {
            plan.pause(&mut random);
        }
        if profile.is_none() {
            plan.mix_timings(&mut random, mutation);
        }
        if seed % 5 == 3 && shape.is_hostile() && mutation.is_none() {
            plan.fill_some_disks(&mut random);
        }
        if plan.checks_liveness {
            plan.disturb_contact(&mut random);
        }
        plan.work_ms *= stretch;
        for (_, action) in &mut plan.actions {
            if let Action::Pause(_, for_ms) = action {
                *for_ms *= stretch;
            }
        }
        plan.actions.iter_mut().for_each(|(at_ms, _)| *at_ms *= stretch);
        plan.actions.sort_by_key(|(at_ms, _)| *at_ms);
        plan
    }

    /// Partitions one node for longer than its lease, for the bugs that show only then.
    fn adversary(&mut self, random: &mut Random, mutation: Option<Mutation>) {
        let for_ms = match mutation {
            Some(Mutation::SlowClock | Mutation::ViewBeforeLease | Mutation::StreamEndsWithTheLease) => 5_000,
            Some(Mutation::StreamOutlivesTheLease) => 9_000,
            _ => return,
        };
        let nodes = usize::try_from(self.founders + self.spares).unwrap_or(3);
        let node = usize::try_from(random.between(0, self.founders - 1)).unwrap_or(0);
        let pairs: Vec<_> = (0..nodes).filter(|other| *other != node).map(|other| (node, other)).collect();
        let at_ms = random.between(500, 2_000);
        if mutation == Some(Mutation::SlowClock) {
            self.at(at_ms, Action::Rate(node, FAR_TOO_SLOW_PPM));
        }
        self.at(at_ms, Action::Cut(pairs.clone()));
        self.at(at_ms + for_ms, Action::Join(pairs));
        self.work_ms = self.work_ms.max(at_ms + for_ms + 3_000);
    }

    /// Pauses one node's workers, and often cuts its links too, as if its whole process stood still.
    fn pause(&mut self, random: &mut Random) {
        let node = usize::try_from(random.between(0, self.founders - 1)).unwrap_or(0);
        let (at_ms, for_ms) = (random.between(0, self.work_ms / 2), random.between(500, 8_000));
        self.at(at_ms, Action::Pause(node, for_ms));
        let mut until_ms = at_ms + for_ms;
        if random.chance(700) {
            let pairs: Vec<_> =
                (0..self.profiles.len()).filter(|other| *other != node).map(|other| (node, other)).collect();
            until_ms += random.between(0, 3_000);
            self.at(at_ms, Action::Cut(pairs.clone()));
            self.at(until_ms, Action::Join(pairs));
        }
        self.work_ms = self.work_ms.max(until_ms);
    }

    /// Restarts every node in the first half of the work, which upgrades it to the newest release.
    fn upgrade(&mut self) {
        for node in 0..self.founders {
            let (at_ms, node) =
                ((node + 1) * self.work_ms / (2 * self.founders + 2), usize::try_from(node).unwrap_or(0));
            self.at(at_ms, Action::Stop(node));
            self.at(at_ms + 100, Action::Start(node));
        }
        // Finalizing is rejected while a node still runs the older release, so retry as an operator would.
        for eighth in 4..8 {
            self.at(eighth * self.work_ms / 8, Action::FinalizeUpgrade);
        }
    }

    fn schedule(&mut self, random: &mut Random, ppm_max: u64, mutation: Option<Mutation>) {
        let nodes = usize::try_from(self.founders).unwrap_or(3);
        // The fault frequency varies between runs.
        let pause_ms = *random.pick(&[300, 800, 2_000]).unwrap_or(&800);
        let mut at_ms = random.between(0, pause_ms);
        let mut spare = nodes;
        while at_ms < self.work_ms {
            // Most faults hit the nodes that may vote, however many learners there are.
            let all = self.founders + self.spares;
            let among = if all > self.eligible && random.chance(700) { self.eligible } else { all };
            let node = usize::try_from(random.between(0, among - 1)).unwrap_or(0);
            let for_ms = *random.pick(&[200, 700, 2_500, 5_000]).unwrap_or(&700);
            let until_ms = at_ms + random.between(for_ms / 2, for_ms);
            match random.between(0, 99) {
                0..20 => self.kill_or_cut_power(random, node, at_ms, until_ms, mutation),
                20..25 => {
                    for node in 0..nodes {
                        let later_ms = random.between(0, 30);
                        self.kill_or_cut_power(random, node, at_ms + later_ms, until_ms, mutation);
                    }
                }
                25..50 => self.cut(random, node, at_ms, until_ms),
                50..58 => {
                    let pairs = self.links(random, node);
                    let slow_ms = random.between(SLOW_MS, 400);
                    self.at(at_ms, Action::Latency(pairs.clone(), slow_ms));
                    self.at(until_ms, Action::Latency(pairs, self.latency_ms));
                }
                58..65 => {
                    self.at(at_ms, Action::Disk(node, random.between(SLOW_DISK_US, 800_000)));
                    self.at(until_ms, Action::Disk(node, self.disk_us));
                }
                65..68 => {
                    self.at(at_ms, Action::SyncFails(node, random.between(0, 20)));
                    self.at(until_ms, Action::Start(node));
                }
                68..74 => self.at(at_ms, Action::Rate(node, signed(random, ppm_max))),
                74..78 => {
                    self.at(at_ms, Action::Date(node, signed(random, 3_600_000)));
                    self.at(until_ms, Action::Date(node, 0));
                }
                78..88 => self.at(at_ms, Action::Transfer(node)),
                88..92 => {
                    self.at(at_ms, Action::Stop(node));
                    self.at(until_ms, Action::Start(node));
                }
                92..96 => {
                    self.at(at_ms, Action::Stand(node, MemberStanding::Learner));
                    self.at(until_ms, Action::Stand(node, MemberStanding::Eligible));
                }
                _ => {
                    if spare < nodes + usize::try_from(self.spares).unwrap_or(0) {
                        self.at(at_ms, Action::Admit(spare, random.chance(300)));
                        spare += 1;
                    } else if self.founders > 3 && node >= 3 && node < nodes {
                        self.at(at_ms, Action::Stand(node, MemberStanding::Leaving));
                    }
                }
            }
            at_ms += random.between(pause_ms / 4, pause_ms * 2);
        }
    }

    fn at(&mut self, at_ms: u64, action: Action) {
        self.actions.push((at_ms, action));
    }

    fn kill_or_cut_power(
        &mut self,
        random: &mut Random,
        node: usize,
        at_ms: u64,
        until_ms: u64,
        mutation: Option<Mutation>,
    ) {
        if mutation == Some(Mutation::OldDisk) {
            self.at(at_ms.saturating_sub(2_000), Action::Image(node));
        }
        match random.between(0, 2) {
            0 => self.at(at_ms, Action::Kill(node)),
            _ => {
                let dies_ms = at_ms.saturating_sub(random.between(0, 30));
                if random.chance(700) {
                    self.at(dies_ms, Action::DiskDies(node, random.between(0, 12)));
                }
                let loss = *random.pick(&[Loss::All, Loss::Some(at_ms), Loss::Nothing]).unwrap_or(&Loss::All);
                self.at(at_ms, Action::Power(node, loss));
            }
        }
        self.at(until_ms, Action::Start(node));
    }

    fn cut(&mut self, random: &mut Random, node: usize, at_ms: u64, until_ms: u64) {
        let pairs = self.links(random, node);
        let cut = if !self.holds && random.chance(300) { Action::CutOneWay } else { Action::Cut };
        self.at(at_ms, cut(pairs.clone()));
        self.at(until_ms, Action::Join(pairs));
    }

    /// Picks links at random: all links of a node, those between two halves (its region and the others, if there are
    /// regions), or a single one.
    fn links(&self, random: &mut Random, node: usize) -> Vec<(usize, usize)> {
        let nodes = usize::try_from(self.founders + self.spares).unwrap_or(3);
        let others = (0..nodes).filter(|other| *other != node);
        match random.between(0, 9) {
            0..6 => others.map(|other| (node, other)).collect(),
            6..8 => {
                let is_with_node = |other| match self.shape.regions {
                    Some(_) => self.shape.region(other) == self.shape.region(node),
                    None => random.chance(500),
                };
                let half: Vec<bool> = (0..nodes).map(is_with_node).collect();
                let side = |node: usize| half.get(node).copied().unwrap_or(false);
                let pairs = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
                pairs.filter(|(a, b)| a != b && side(*a) && !side(*b)).collect()
            }
            _ => {
                let others: Vec<_> = others.collect();
                random.pick(&others).map(|other| (node, *other)).into_iter().collect()
            }
        }
    }
}

fn signed(random: &mut Random, most: u64) -> i64 {
    let size = i64::try_from(random.between(0, most)).unwrap_or(0);
    if random.chance(500) { size } else { -size }
}
