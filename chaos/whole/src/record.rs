//! The record of a run: a history, plus the true times that only a simulation knows, for the exact checks.

use super::{clock::now_us, measure::Measurements, seat::lock};
use chaos::history::{Event, What};
use machine::{View, limit::Rule};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    sync::{Arc, Mutex},
};

/// A request that was admitted.
#[derive(Clone, Debug)]
pub struct Admit {
    /// The true time of the admit decision.
    pub real_us: u64,
    /// When it started.
    pub started_us: u64,
    /// The node that admitted it.
    pub node: u64,
    /// The index of the View that decided.
    pub view: u64,
    /// The key that it presented.
    pub key: usize,
    /// The limits that it took a token from.
    pub limits: &'static [&'static str],
}

/// An acknowledged write.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    /// Its log index.
    pub index: u64,
    /// When the client received the acknowledgement.
    pub at_us: u64,
    /// Whether the fence waited for every member.
    pub fenced: bool,
}

/// A linearizable read.
#[derive(Clone, Debug)]
pub struct Read {
    /// When it started.
    pub began_us: u64,
    /// The last log index that it saw.
    pub index: u64,
}

macro_rules! figures {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The counters of a run.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Figures {
            $($(#[doc = $doc])+ pub $name: u64,)+
        }

        impl Figures {
            /// All counters, with their names.
            #[must_use]
            pub fn numbers(&self) -> [(&'static str, u64); [$(stringify!($name)),+].len()] {
                [$((stringify!($name), self.$name)),+]
            }

            /// Adds to the named counter, if it exists.
            pub fn add(&mut self, name: &str, number: u64) {
                match name {
                    $(stringify!($name) => self.$name += number,)+
                    _ => {}
                }
            }
        }
    };
}

figures! {
    /// Requests admitted.
    admitted,
    /// Requests of a crowd that an implicit share admitted.
    implicit,
    /// Requests rejected by a limit or because of an invalid key.
    refused,
    /// Requests that found no lease.
    isolated,
    /// Requests that waited for an allowance and got none.
    unavailable,
    /// Streams that ran.
    streams,
    /// Streams that ended because their node was cut off.
    streams_cut_off,
    /// Admin operations that succeeded.
    writes,
    /// Admin operations that were rejected or failed.
    not_done,
    /// Admin operations with an unknown outcome.
    unknown,
    /// Reads answered.
    reads,
    /// Faults of all kinds that took effect.
    faults,
    /// Partitions, of one node or between two sides.
    cuts,
    /// One-way partitions.
    one_way_cuts,
    /// Rules against a node's incoming connections.
    firewalls,
    /// Addresses that were changed, mistyped or exchanged.
    moves,
    /// Processes that began to crash again and again.
    crash_loops,
    /// Voters that kept their faults while a majority had to serve.
    left_faulty,
    /// Majorities that had to serve under lasting delays.
    slow_majorities,
    /// Rejections of the customer that were found to be right.
    judged_rejections,
    /// Links made slow.
    slow_links,
    /// Processes killed.
    kills,
    /// Power cuts.
    power_cuts,
    /// Disks set to die in the middle of a write.
    dying_disks,
    /// Disks set to fail a sync.
    failing_syncs,
    /// Disks replaced by an older copy.
    old_disks,
    /// Nodes that stopped for good, because their disk had lost acknowledged entries.
    stopped_disks,
    /// Disks that ran low on space.
    low_disks,
    /// Disks made slow.
    slow_disks,
    /// Clocks made to run too fast or slow.
    wrong_rates,
    /// Wall clocks set wrong.
    wrong_dates,
    /// Timings set for a node's next process.
    retimings,
    /// Pauses of a node's workers.
    pauses,
    /// Leadership transfers.
    transfers,
    /// Standing changes: demotions, promotions and removals.
    standings,
    /// Upgrades finalized after all nodes were upgraded.
    upgrades,
    /// Nodes told to join.
    joins,
    /// Processes told to stop.
    stops,
    /// Processes that exited, after a failed write or sync or because they were told to.
    ended,
    /// States of a node compared with those of others at the same index.
    states,
    /// The last log index.
    entries,
    /// Distinct leaders, by term and node.
    leaders,
    /// Starts of nodes.
    starts,
    /// Snapshots, over all nodes.
    snapshots,
}

/// Everything recorded about a run.
#[derive(Debug, Default)]
pub struct Known {
    /// The history.
    pub events: Vec<Event>,
    /// Admitted requests, in decision order.
    pub admits: Vec<Admit>,
    /// The true time and the node of each admission of the crowd, by subject.
    pub crowd: BTreeMap<u64, Vec<(u64, u64)>>,
    /// Acknowledged writes.
    pub acknowledged: Vec<Acknowledged>,
    /// Completed reads.
    pub reads: Vec<Read>,
    /// The accounts of quotas, as nodes read them.
    pub accounts: Vec<super::charged::AccountsRead>,
    /// All rules that each limit has had, oldest first.
    pub rules: BTreeMap<&'static str, Vec<Rule>>,
    /// The newest state that any node had.
    pub latest: Arc<View>,
    /// The outcome of each request id.
    pub outcomes: BTreeMap<u128, String>,
    /// Per index: the first node that reached it, and its state digest.
    digests: BTreeMap<u64, (u64, u64)>,
    /// Each node's last View and its digest, cached because many polls see the same state.
    shown: BTreeMap<u64, (Arc<View>, u64)>,
    /// The (term, node) pairs of all leaders.
    leaders: BTreeSet<(u64, u64)>,
    /// The nodes that have stopped because they lost acknowledged entries.
    pub stopped: BTreeSet<u64>,
    /// The counters.
    pub figures: Figures,
    /// What is measured for sizing.
    pub measurements: Measurements,
    /// Violations detected during the run.
    pub violations: Vec<String>,
    hash: u64,
}

/// The shared, growing record of a run.
#[derive(Debug, Default)]
pub struct Record(Mutex<Known>);

impl Record {
    /// Records an event at the current time.
    pub fn event(&self, what: What) {
        let event = Event { at_us: now_us(), what };
        let mut known = lock(&self.0);
        known.trace(format_args!("{event:?}"));
        known.events.push(event);
    }

    /// Gives a closure access to the record.
    pub fn note<T>(&self, note: impl FnOnce(&mut Known) -> T) -> T {
        note(&mut lock(&self.0))
    }

    /// Records a violation.
    pub fn violated(&self, what: String) {
        let mut known = lock(&self.0);
        known.trace(format_args!("{what}"));
        known.violations.push(format!("at {}.{:06} s: {what}", now_us() / 1_000_000, now_us() % 1_000_000));
    }

    /// Records a node's state and returns its digest.
    pub fn state(&self, node: u64, view: &Arc<View>) -> u64 {
        let shown = self.note(|known| {
            known.shown.get(&node).filter(|(shown, _)| Arc::ptr_eq(shown, view)).map(|(_, digest)| *digest)
        });
        if let Some(digest) = shown {
            return digest;
        }
        let mut hash = Fnv::default();
        // Writing to the hasher cannot fail.
        let _: Result<(), _> = write!(hash, "{:?} {:?}", view.at, view.registry);
        let mut known = lock(&self.0);
        known.figures.entries = known.figures.entries.max(view.index);
        known.shown.insert(node, (Arc::clone(view), hash.0));
        if known.latest.index < view.index {
            known.latest = Arc::clone(view);
        }
        known.figures.states += 1;
        let (first, digest) = *known.digests.entry(view.index).or_insert((node, hash.0));
        drop(known);
        if digest != hash.0 {
            self.violated(format!("nodes {first} and {node} have different states at index {}", view.index));
        }
        hash.0
    }

    /// Records a leader. A term can have several leaders in sequence, because votes are ordered by term and node, and a
    /// leader is identified by both. A returning leader claims to lead until it hears of its successor.
    pub fn leads(&self, node: u64, term: u64) {
        let mut known = lock(&self.0);
        known.leaders.insert((term, node));
        known.figures.leaders = known.leaders.len() as u64;
    }

    /// Takes the whole record at the end of the run.
    pub fn take(&self) -> Known {
        std::mem::take(&mut lock(&self.0))
    }
}

impl Known {
    /// Whether a violation has been detected.
    pub fn is_broken(&self) -> bool {
        !self.violations.is_empty()
    }

    /// Adds a non-event value to the trace hash, so that runs that differ in it have different hashes.
    pub fn traced(&mut self, what: &impl std::fmt::Debug) {
        self.trace(format_args!("{what:?}"));
    }

    fn trace(&mut self, what: std::fmt::Arguments<'_>) {
        tracing::trace!("{what}");
        let mut hash = Fnv(self.hash ^ now_us());
        let _: Result<(), _> = hash.write_fmt(what);
        self.hash = hash.0;
    }

    /// The trace hash. Two runs share it only if they were identical.
    pub fn hash(&self) -> u64 {
        self.hash
    }
}

/// FNV-1a, which is stable across platforms and releases.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl std::fmt::Write for Fnv {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Ok(())
    }
}
