//! The faults to inject: one file per family, one line in [`ALL`] per kind. Each fault must prove that it took effect,
//! or the run is void. A fault that this machine does not permit is reported as skipped, never as passed.

mod clock;
mod cut;
pub(crate) mod disk;
mod firewall;
mod kill;
mod loss;
pub(super) mod member;
mod pause;
mod renewal;
mod restore;
mod slow;
mod snapshot;
mod storm;
mod timing;
mod upgrade;

use super::cluster::Cluster;
use sim::random::Random;

/// A fault generated from a seed. It is installed once and healed once.
pub trait Fault: Send {
    /// A readable description with the fault's parameters, available before installation.
    fn about(&self) -> String;

    /// Installs the fault and proves that it took effect. Must finish within seconds, because it blocks the schedule.
    fn install(&mut self, cluster: &mut Cluster) -> Took;

    /// Undoes the fault. Also called after [`Took::Unknown`], to clean up a partial installation.
    fn heal(&mut self, cluster: &mut Cluster) -> Healing;

    /// Whether unaffected nodes must keep serving warm keys. True if the fault leaves a majority and slows nothing that
    /// they depend on.
    fn spares_others(&self) -> bool {
        false
    }
}

/// The result of installing a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Took {
    /// The fault took effect.
    Installed {
        /// The ids of the affected nodes.
        nodes: Vec<u64>,
        /// The evidence that it took effect.
        proof: String,
    },
    /// A prerequisite is missing for now (no leader, no free node). Installation is retried.
    NotNow(String),
    /// This machine does not permit the fault.
    Skipped(String),
    /// It is unknown whether the fault took effect.
    Unknown(String),
}

/// The result of an attempt to heal a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Healing {
    /// The fault is over.
    Healed,
    /// Healing needs a working cluster. It is retried, the last time after all other faults are over.
    NotYet(String),
}

/// A kind of fault.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The name in `--faults` and in reports.
    pub name: &'static str,
    /// Creates a fault of this kind.
    pub make: fn(&mut Random) -> Box<dyn Fault>,
}

/// Every kind.
pub const ALL: &[Kind] = &[
    Kind { name: "kill", make: kill::one },
    Kind { name: "kill-leader", make: kill::leader },
    Kind { name: "kill-all", make: kill::all },
    Kind { name: "pause-short", make: pause::short },
    Kind { name: "pause-long", make: pause::long },
    Kind { name: "pause-leader", make: pause::leader },
    Kind { name: "cut-pair", make: cut::pair },
    Kind { name: "cut-one-way", make: cut::one_way },
    Kind { name: "cut-halves", make: cut::halves },
    Kind { name: "cut-ring", make: cut::ring },
    Kind { name: "cut-leader", make: cut::leader },
    Kind { name: "cut-clients", make: cut::clients },
    Kind { name: "firewall-leader", make: firewall::leader },
    Kind { name: "loss", make: loss::packets },
    Kind { name: "slow", make: slow::links },
    Kind { name: "slow-leader", make: slow::leader },
    Kind { name: "calendar-seconds", make: clock::seconds },
    Kind { name: "calendar-years", make: clock::years },
    Kind { name: "calendar-leader", make: clock::leader },
    Kind { name: "calendar-jumping", make: clock::jumping },
    Kind { name: "clock-rate", make: clock::rate },
    Kind { name: "leader-storm", make: storm::transfers },
    Kind { name: "timing-leader", make: timing::leader },
    Kind { name: "timing-partition", make: timing::in_a_partition },
    Kind { name: "member-add", make: member::add },
    Kind { name: "member-remove", make: member::remove },
    Kind { name: "member-replace", make: member::replace },
    Kind { name: "snapshot", make: snapshot::backup },
    Kind { name: "restore", make: restore::beside },
    Kind { name: "renewal", make: renewal::leader_dies },
    Kind { name: "disk-full", make: disk::full::any },
    Kind { name: "disk-read-only", make: disk::read_only::any },
    Kind { name: "disk-slow-sync", make: disk::sync::slow },
    Kind { name: "disk-slow-all", make: disk::throttled::all },
    Kind { name: "disk-failing-sync", make: disk::sync::fails },
    Kind { name: "disk-flipped", make: disk::damage::flipped },
    Kind { name: "disk-torn", make: disk::damage::torn },
    Kind { name: "power-loss", make: disk::power::any },
    Kind { name: "upgrade", make: upgrade::one },
    Kind { name: "upgrade-partition", make: upgrade::in_a_partition },
];

impl Took {
    /// The result for a failed step that may have had a partial effect.
    #[must_use]
    pub fn unknown(error: &anyhow::Error) -> Self {
        Self::Unknown(format!("{error:#}"))
    }
}

/// The result for a single-node fault that is proved by a counter. A count of 0 may be a coincidence or caused by
/// another fault, so the fault is undone and retried later.
fn counted(
    fault: &mut impl Fault,
    cluster: &mut Cluster,
    place: usize,
    count: anyhow::Result<u64>,
    unit: &str,
) -> Took {
    match count {
        Ok(0) => match fault.heal(cluster) {
            Healing::Healed => Took::NotNow(format!("no {unit}")),
            Healing::NotYet(why) => Took::Unknown(why),
        },
        Ok(count) => Took::Installed { nodes: cluster.ids(&[place]), proof: format!("{count} {unit} so far") },
        Err(error) => Took::unknown(&error),
    }
}

/// Shuffles slots.
#[must_use]
pub fn shuffled(mut places: Vec<usize>, random: &mut Random) -> Vec<usize> {
    for last in (1..places.len()).rev() {
        let other = usize::try_from(random.between(0, last as u64)).unwrap_or(0);
        places.swap(last, other);
    }
    places
}

/// The node that a fault targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// Any node.
    Any,
    /// The leader.
    Leader,
}

impl Whom {
    /// Finds a slot whose process no other fault holds.
    ///
    /// # Errors
    /// There is none at the moment.
    pub fn find(self, cluster: &Cluster, random: &mut Random) -> Result<usize, String> {
        let free = cluster.free();
        match self {
            Self::Any => random.pick(&free).copied().ok_or_else(|| "every node is taken".to_owned()),
            Self::Leader => match cluster.leader() {
                None => Err("there is no leader".to_owned()),
                Some(place) if free.contains(&place) => Ok(place),
                Some(_) => Err("another fault has the leader".to_owned()),
            },
        }
    }
}
