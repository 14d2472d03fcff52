//! The fault schedule: which faults, when, and for how long. It is derived from the seed before the run starts, so a
//! seed reproduces it. A fault's target is chosen at installation, from the same seed and the current leader.
//!
//! Faults come in bouts of several at a time. Between bouts the cluster gets a few seconds to recover; otherwise it
//! would admit no requests to check.

use super::{
    cluster::Cluster,
    fault::{Fault, Healing, Kind, Took, shuffled},
};
use crate::history::{Fault as Step, Phase, Recorder, What};
use sim::random::Random;
use std::time::{Duration, Instant};

/// The delay before the first fault, to warm up keys and leases.
const HEAD: Duration = Duration::from_secs(5);
/// Maximum faults per bout.
const BOUT_FAULTS_MAX: u64 = 4;
/// The retry interval for installing or healing a fault.
const AGAIN: Duration = Duration::from_millis(500);
/// Extra time after the last bout, for faults that are still waiting or that need a healthy cluster to be healed.
const TAIL_PATIENCE: Duration = Duration::from_secs(180);

/// A scheduled fault.
pub struct Planned {
    number: u64,
    kind: &'static str,
    fault: Box<dyn Fault>,
    at: Duration,
    lasts: Duration,
    life: Life,
    proof: String,
    doubt: Option<String>,
    members: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Life {
    /// Not installed yet. Holds the reason why the last attempt failed, if there was one.
    Waits(Option<String>),
    /// Installed. Holds the time to heal it, the affected nodes, and whether it spares the others.
    Active(Duration, Vec<u64>, bool),
    Over(Ended),
}

/// How a scheduled fault ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The fault took effect, with this proof, and was healed.
    Healed(String),
    /// This machine does not permit the fault.
    Skipped(String),
    /// The fault is not known to have taken effect, or was never healed. The run is void.
    Unknown(String),
}

/// All faults of a run.
pub struct Schedule {
    planned: Vec<Planned>,
    length: Duration,
}

/// The result of one fault.
#[derive(Clone, Debug)]
pub struct Went {
    /// Its kind.
    pub kind: &'static str,
    /// Its description.
    pub about: String,
    /// How it ended.
    pub ended: Ended,
}

impl Schedule {
    /// Derives the schedule from a seed.
    #[must_use]
    pub fn plan(seed: u64, length: Duration, kinds: &[Kind]) -> Self {
        let mut random = Random::new(seed ^ 0x5ced);
        let mut planned = Vec::new();
        let mut deck: Vec<usize> = Vec::new();
        let mut bout = HEAD;
        // Leave time at the end for the last bout to finish.
        while !kinds.is_empty() && bout + Duration::from_secs(8) < length {
            let span = Duration::from_millis(random.between(8_000, 18_000)).min(length.saturating_sub(bout));
            let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
            for _ in 0..random.between(1, BOUT_FAULTS_MAX) {
                if deck.is_empty() {
                    // Use every kind once before repeating any.
                    deck = shuffled((0..kinds.len()).collect(), &mut random);
                }
                let Some(kind) = deck.pop().and_then(|place| kinds.get(place)) else { break };
                let begins = random.between(0, millis / 2);
                let lasts = random.between(1_500, (millis - begins).max(1_501));
                planned.push(Planned {
                    number: planned.len() as u64 + 1,
                    kind: kind.name,
                    fault: (kind.make)(&mut Random::new(random.next())),
                    at: bout + Duration::from_millis(begins),
                    lasts: Duration::from_millis(lasts),
                    life: Life::Waits(None),
                    proof: String::new(),
                    doubt: None,
                    members: Vec::new(),
                });
            }
            bout += span + Duration::from_millis(random.between(4_000, 8_000));
        }
        planned.sort_by_key(|fault| fault.at);
        Self { planned, length }
    }

    /// How many faults are planned.
    #[must_use]
    pub fn len(&self) -> usize {
        self.planned.len()
    }

    /// Whether no fault is planned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.planned.is_empty()
    }

    /// Executes the schedule and heals all faults. `look` is called between steps.
    pub fn carry_out(&mut self, cluster: &mut Cluster, mut look: impl FnMut(&mut Cluster)) -> Vec<Went> {
        let began = Instant::now();
        let recorder = cluster.recorder.clone();
        let members = cluster.ids(&cluster.members());
        self.planned.iter_mut().for_each(|fault| fault.members.clone_from(&members));
        while began.elapsed() < self.length {
            self.step(began.elapsed(), cluster, &recorder);
            look(cluster);
            std::thread::sleep(Duration::from_millis(50));
        }
        self.end(cluster, &recorder, &mut look);
        let planned = std::mem::take(&mut self.planned);
        let went = |fault: Planned| Went {
            kind: fault.kind,
            about: fault.fault.about(),
            ended: match fault.life {
                Life::Over(ended) => ended,
                Life::Waits(why) => Ended::Unknown(format!("never installed: {}", why.unwrap_or_default())),
                Life::Active(..) => Ended::Unknown("never healed".to_owned()),
            },
        };
        planned.into_iter().map(went).collect()
    }

    fn step(&mut self, now: Duration, cluster: &mut Cluster, recorder: &Recorder) {
        for fault in &mut self.planned {
            match &fault.life {
                Life::Waits(_) if now >= fault.at => fault.install(now, cluster, recorder),
                Life::Active(until, ..) if now >= *until => fault.heal(now, cluster, recorder),
                _ => {}
            }
        }
    }

    /// Heals all active faults, then retries those that could not start or end earlier, until a timeout.
    fn end(&mut self, cluster: &mut Cluster, recorder: &Recorder, look: &mut impl FnMut(&mut Cluster)) {
        let began = Instant::now();
        while began.elapsed() < TAIL_PATIENCE {
            let now = self.length + began.elapsed();
            // Heal active faults first. Faults that are waiting for a healthy cluster come last.
            for fault in &mut self.planned {
                if let Life::Active(..) = fault.life {
                    fault.heal(now, cluster, recorder);
                }
            }
            let busy = |fault: &Planned| matches!(fault.life, Life::Active(..));
            if !self.planned.iter().any(busy) {
                // A failed attempt postpones a fault, so the waiting ones take turns.
                let waiting = self.planned.iter_mut().filter(|fault| matches!(fault.life, Life::Waits(_)));
                let Some(fault) = waiting.min_by_key(|fault| fault.at) else { return };
                fault.install(now, cluster, recorder);
                // Let the fault run on its own.
                std::thread::sleep(fault.lasts.min(Duration::from_secs(3)));
            }
            look(cluster);
            std::thread::sleep(AGAIN);
        }
    }
}

impl Planned {
    fn record(&self, recorder: &Recorder, nodes: &[u64], spares: bool, phase: Phase) {
        recorder.record(What::Fault(Step {
            number: self.number,
            kind: self.kind.to_owned(),
            about: self.fault.about(),
            nodes: nodes.to_vec(),
            spares_others: spares,
            phase,
        }));
    }

    fn install(&mut self, now: Duration, cluster: &mut Cluster, recorder: &Recorder) {
        if self.life == Life::Waits(None) {
            self.record(recorder, &[], self.fault.spares_others(), Phase::Planned);
        }
        match self.fault.install(cluster) {
            Took::Installed { nodes, proof } => {
                // The availability check knows only the initial members, so a fault on a later one does not count as
                // sparing others.
                let known = nodes.iter().all(|node| self.members.contains(node));
                let spares = known && self.fault.spares_others();
                self.record(recorder, &nodes, spares, Phase::Installed);
                super::report::say(&format!(
                    "{:>6.1} s  + {:<16} nodes {nodes:?}: {proof}",
                    now.as_secs_f64(),
                    self.kind
                ));
                self.life = Life::Active(now + self.lasts, nodes, spares);
                self.proof = proof;
            }
            Took::NotNow(why) => {
                self.at = now + AGAIN;
                self.life = Life::Waits(Some(why));
            }
            Took::Skipped(why) => {
                self.record(recorder, &[], false, Phase::Skipped { why: why.clone() });
                self.life = Life::Over(Ended::Skipped(why));
            }
            Took::Unknown(why) => {
                super::report::say(&format!("{:>6.1} s  ? {:<16} {why}", now.as_secs_f64(), self.kind));
                self.record(recorder, &[], false, Phase::Unknown { why: why.clone() });
                self.doubt = Some(why);
                self.life = Life::Active(now, Vec::new(), false);
            }
        }
    }

    fn heal(&mut self, now: Duration, cluster: &mut Cluster, recorder: &Recorder) {
        let Life::Active(_, nodes, spares) = self.life.clone() else { return };
        match self.fault.heal(cluster) {
            Healing::Healed => {
                self.record(recorder, &nodes, spares, Phase::Healed);
                super::report::say(&format!("{:>6.1} s  - {}", now.as_secs_f64(), self.kind));
                self.life = Life::Over(match self.doubt.take() {
                    Some(why) => Ended::Unknown(why),
                    None => Ended::Healed(std::mem::take(&mut self.proof)),
                });
            }
            Healing::NotYet(_) => self.life = Life::Active(now + AGAIN, nodes, spares),
        }
    }
}
