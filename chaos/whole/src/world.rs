//! The harness: creates the cluster, executes the plan, heals all faults, and waits for recovery.

mod contact;
mod customer;
mod liveness;
mod slowness;

use super::{
    Mutation,
    address::Port,
    charged, check,
    clock::{NodeClock, now_us},
    disk::Disk,
    life,
    measure::WorkTotals,
    plan::{Action, Plan},
    record::{Figures, Known},
    run,
    seat::{Cluster, Order, Phase, Seat, lock},
    shape::Shape,
};
use chaos::history::{Event, Fault, FullRate, Phase as FaultPhase, Run, Text, What};
use sim::random::Random;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::fs::Loss;
use tokio::sync::{Notify, watch};
use turmoil::Sim;

/// A step of the simulation, at whose end messages arrive.
const TICK_MS: u64 = 1;

/// The step in clusters of more than [`FINE_NODES_MAX`] nodes, because turmoil visits every link once for each node in
/// each step.
const COARSE_TICK_MS: u64 = 5;
const FINE_NODES_MAX: u64 = 16;

/// How long the messages of the idle cluster are counted.
const IDLE_MS: u64 = 2_000;

/// Timeout for creating the cluster, and for recovery after the last fault.
const PATIENCE_MS: u64 = 60_000;

/// How long full demand is measured.
const DEMAND_MS: u64 = 2_000;

/// How long nodes may take to report their use of a quota: the promised 10 s, after a stalled worker has finished.
const REPORTED_MS: u64 = 12_500;

/// The interval at which the harness checks the nodes.
const LOOK_MS: u64 = 20;

/// A run in progress.
pub(super) struct World<'a> {
    plan: Plan,
    sim: Sim<'a>,
    cluster: Arc<Cluster>,
    seats: Vec<Arc<Seat>>,
    /// The nodes that are down, with their restart times.
    down: BTreeMap<usize, Option<u64>>,
    /// The nodes in a crash loop, with the time of the next crash.
    crashing: BTreeMap<usize, u64>,
    /// Whether a node has left its first address.
    has_moved: bool,
    random: Random,
    /// Draws the lasting delays.
    slow_random: Random,
    now_ms: u64,
    tick_ms: u64,
}

impl World<'_> {
    /// Creates the initial world.
    pub(super) fn new(seed: u64, mutation: Option<Mutation>, shape: Shape) -> Self {
        let plan = Plan::of(seed, mutation.filter(|mutation| !mutation.is_of_liveness()), shape);
        let tick_ms = if plan.founders > FINE_NODES_MAX { COARSE_TICK_MS } else { TICK_MS };
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .epoch(std::time::UNIX_EPOCH)
            .tick_duration(Duration::from_millis(tick_ms))
            .simulation_duration(Duration::from_secs(3_600))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(plan.latency_ms))
            .tcp_capacity(16 * 1024);
        if plan.random_order {
            builder.enable_random_order();
        }
        let sim = builder.build();
        let cluster = Arc::new(Cluster {
            seed,
            mutation,
            shape,
            lease: plan.timing.lease,
            record: Default::default(),
            phase: watch::Sender::new(Phase::Making),
            keys: Mutex::default(),
            unknown: Mutex::default(),
            requests: AtomicU64::new(1),
            founders: Mutex::default(),
            seats: Mutex::default(),
            demotions: Mutex::default(),
            has_revoked: AtomicBool::new(false),
            last_call: Mutex::default(),
            names_peers: plan.names_peers,
            voters: plan.voters,
            eligible: plan.eligible,
            crowd: plan.crowd,
            first_level: plan.first_level,
            publish_us: plan.publish_us,
            idle_us: plan.idle_us,
        });
        let mut random = Random::new(seed ^ 0x5eed);
        let seats = (1..).zip(&plan.clocks).zip(&plan.profiles).map(|((id, (ppm, utc_error_ms)), profile)| {
            let clock = NodeClock::new(random.between(1_000_000, 1 << 40), *ppm, *utc_error_ms);
            Arc::new(Seat {
                id,
                cluster: Arc::clone(&cluster),
                clock: Arc::new(clock),
                disk: Disk::new(random.next(), plan.disk_us, mutation),
                profile: Mutex::new(*profile),
                pause: Mutex::default(),
                admitted: watch::Sender::new(id == 1),
                gone: AtomicBool::new(id != 1),
                may_end: AtomicBool::new(false),
                incarnation: AtomicU64::new(0),
                served: AtomicBool::new(false),
                applied: AtomicU64::new(0),
                leads: AtomicBool::new(false),
                has_lease: AtomicBool::new(false),
                lacked_a_token: AtomicBool::new(false),
                voter_sets: Mutex::default(),
                port: Mutex::new(Port::of(id)),
                sent: Arc::default(),
                orders: Mutex::default(),
                ordered: Notify::new(),
                random: Mutex::new(Random::new(random.next())),
                certificate: watch::Sender::default(),
                remembered: Mutex::default(),
            })
        });
        let seats: Vec<_> = seats.collect();
        let founders = usize::try_from(plan.founders).unwrap_or(3);
        *lock(&cluster.founders) = seats.iter().take(founders).skip(1).map(Arc::clone).collect();
        *lock(&cluster.seats) = seats.clone();
        Self {
            plan,
            sim,
            cluster,
            seats,
            down: BTreeMap::new(),
            crashing: BTreeMap::new(),
            has_moved: false,
            random,
            slow_random: Random::new(seed ^ 0x510e),
            now_ms: 0,
            tick_ms,
        }
    }

    /// Runs the simulation to its end.
    pub(super) fn run(mut self) -> Known {
        let (record, timing) = (&self.cluster.record, &self.plan.timing);
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        record.event(What::Run(Run {
            seed: self.cluster.seed,
            nodes: (1..=self.plan.founders).collect(),
            lease_us: micros(timing.lease),
            election_us: micros(timing.election_max),
        }));
        for seat in &self.seats {
            let (seat, name) = (Arc::clone(seat), seat.name());
            self.sim.host(name, move || life::live(Arc::clone(&seat)));
        }
        self.carry_out(Action::Latency(self.all_links(), self.plan.latency_ms));
        if let Err(what) = self.play()
            && !self.cluster.record.note(|known| known.is_broken())
        {
            self.cluster.record.violated(what);
        }
        // Dropping the simulation records operations still in flight as unknown.
        drop(self.sim);
        let record = &self.cluster.record;
        record.event(What::End);
        let mut known = record.take();
        known.violations.extend(check::all(&known));
        known
    }

    fn play(&mut self) -> Result<(), String> {
        let made = self.until("the cluster to be made", |world| world.cluster.phase() == Phase::Idle)?;
        if self.plan.shape.is_set() {
            self.measure_idle()?;
        }
        self.phase(Phase::Work);
        tracing::debug!(made_ms = made, "the work begins");
        let began_ms = self.now_ms;
        let before = (self.cluster.record.note(|known| known.figures.entries), self.sent().iter().sum());
        let mut actions = std::mem::take(&mut self.plan.actions).into_iter().peekable();
        while self.now_ms < began_ms + self.plan.work_ms {
            while let Some((_, action)) = actions.next_if(|(at_ms, _)| began_ms + at_ms <= self.now_ms) {
                self.act(action);
            }
            self.step()?;
        }
        if self.plan.shape.is_set() {
            self.measure_work(before);
        }
        if self.plan.checks_liveness {
            self.check_liveness()?;
        }
        if self.draws_delays() {
            self.check_slowness()?;
        }
        self.heal(&(0..self.seats.len()).collect::<Vec<_>>());
        self.phase(Phase::Recover);
        self.cluster.record.event(What::Healed);
        self.until("every node to serve again", |world| {
            world.members().all(|seat| seat.served.load(Ordering::Relaxed))
        })?;
        self.phase(Phase::Quiet);
        self.until("every node to have the same state", |world| {
            let mut applied = world.members().map(|seat| seat.applied.load(Ordering::Relaxed));
            let first = applied.next();
            applied.all(|applied| Some(applied) == first)
        })?;
        let nodes = self.members().map(|seat| seat.id).collect();
        self.cluster.record.event(What::Settled { nodes });
        let settled_ms = self.now_ms;
        self.full_rate()?;
        let reported_ms = settled_ms.max(self.now_ms.saturating_sub(1_000 + DEMAND_MS)) + REPORTED_MS;
        self.phase(Phase::Quiet);
        loop {
            match self.cluster.record.note(|known| charged::use_is_reported(known)) {
                Err(_) if self.now_ms < reported_ms => self.wait(LOOK_MS)?,
                verdict => break verdict?,
            }
        }
        if self.plan.checks_liveness { self.check_customer() } else { Ok(()) }
    }

    /// The number of messages that each node has sent.
    fn sent(&self) -> Vec<u64> {
        self.seats.iter().map(|seat| seat.sent.load(Ordering::Relaxed)).collect()
    }

    fn measure_idle(&mut self) -> Result<(), String> {
        // A learner that has just joined still gets heartbeats.
        self.wait(self.plan.timing.lease.as_secs() * 1_000 / 2)?;
        let before = self.sent();
        self.wait(IDLE_MS)?;
        let rates =
            self.sent().into_iter().zip(before).map(|(sent, before)| ((sent - before) * 1_000).div_ceil(IDLE_MS));
        let rates: Vec<_> = self.seats.iter().zip(rates).collect();
        let most = |counts: &dyn Fn(&Seat) -> bool| {
            rates.iter().filter(|(seat, _)| counts(seat)).map(|(_, rate)| *rate).max().unwrap_or(0)
        };
        let idle = (most(&|seat| seat.leads.load(Ordering::Relaxed)), most(&|seat| seat.id > self.plan.eligible));
        self.cluster.record.note(|known| known.measurements.idle = Some(idle));
        Ok(())
    }

    /// Records the totals of the work phase, given the numbers of log entries and messages before it.
    fn measure_work(&self, (entries, messages): (u64, u64)) {
        let messages = self.sent().iter().sum::<u64>() - messages;
        self.cluster.record.note(|known| {
            let Figures { admitted, refused, isolated, unavailable, .. } = known.figures;
            known.measurements.work = Some(WorkTotals {
                ms: self.plan.work_ms,
                entries: known.figures.entries - entries,
                messages,
                requests: admitted + refused + isolated + unavailable,
                waited: known.measurements.waits_us.len(),
                isolated,
                unavailable,
            });
        });
    }

    /// Checks that a limit's rate is admitted again under saturating demand.
    fn full_rate(&mut self) -> Result<(), String> {
        let limit = machine::Name::new("rate").map_err(|error| error.to_string())?;
        let view = self.cluster.record.note(|known| Arc::clone(&known.latest));
        let rule = view.registry.limits.get(&limit).map(|limit| limit.rule);
        let Some(machine::limit::Rule::Rate(rate)) = rule else { return Err("no limit to measure".to_owned()) };
        let keys = lock(&self.cluster.keys).clone();
        check::acknowledged_survives(&view, &keys)?;
        if !keys.iter().any(|key| key.made && !key.ending) {
            return Ok(());
        }
        self.phase(Phase::Demand);
        // An allowance that was stranded just before the faults ended keeps its tokens for a lease.
        let stranded_ms = self.now_ms + self.plan.timing.lease.as_secs() * 1_000;
        // The burst is spent first.
        self.wait(1_000)?;
        let least = rate.tokens * DEMAND_MS / 1_000 * 4 / 10;
        let admitted = loop {
            let before = self.cluster.record.note(|known| known.admits.len());
            self.wait(DEMAND_MS)?;
            let admitted = (self.cluster.record.note(|known| known.admits.len()) - before) as u64;
            if admitted >= least || self.now_ms >= stranded_ms + 1_000 {
                break admitted;
            }
        };
        let limit = Text::from("rate");
        self.cluster.record.event(What::FullRate(FullRate { limit, measured_us: DEMAND_MS * 1_000, admitted, least }));
        if admitted < least {
            return Err(format!("the full rate does not come back: {admitted} admitted where {least} are the least"));
        }
        Ok(())
    }

    fn phase(&self, phase: Phase) {
        self.cluster.phase.send_replace(phase);
    }

    fn members(&self) -> impl Iterator<Item = &Arc<Seat>> {
        self.seats.iter().filter(|seat| seat.is_admitted() && !seat.is_gone())
    }

    /// Advances one tick, and periodically checks the nodes.
    fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| format!("the simulation has ended: {error}"))?;
        self.now_ms += self.tick_ms;
        if self.now_ms.is_multiple_of(LOOK_MS) {
            self.look_after();
            self.crash_again();
            if self.cluster.record.note(|known| known.is_broken()) {
                return Err("a promise is broken: there is nothing to wait for".to_owned());
            }
        }
        if run::panicked() {
            return Err("something panicked: see above".to_owned());
        }
        Ok(())
    }

    fn wait(&mut self, for_ms: u64) -> Result<(), String> {
        let until_ms = self.now_ms + for_ms;
        while self.now_ms < until_ms {
            self.step()?;
        }
        Ok(())
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<u64, String> {
        let began_ms = self.now_ms;
        while !holds(self) {
            if self.now_ms > began_ms + PATIENCE_MS * u64::from(self.plan.crowd.min(3)) {
                return Err(format!("timed out waiting for {what}: {}", self.state()));
            }
            self.step()?;
        }
        Ok(self.now_ms - began_ms)
    }

    /// A readable summary of every node's state.
    fn state(&self) -> String {
        let state = self.seats.iter().map(|seat| {
            format!(
                "n{}: admitted {} gone {} served {} applied {} leads {} lease {}",
                seat.id,
                seat.is_admitted(),
                seat.is_gone(),
                seat.served.load(Ordering::Relaxed),
                seat.applied.load(Ordering::Relaxed),
                seat.leads.load(Ordering::Relaxed),
                seat.has_lease.load(Ordering::Relaxed)
            )
        });
        state.collect::<Vec<_>>().join("; ")
    }

    /// Restarts processes that have exited, as a supervisor would.
    fn look_after(&mut self) {
        for at in 0..self.seats.len() {
            let Some(seat) = self.seats.get(at).map(Arc::clone) else { continue };
            if self.down.get(&at).is_some_and(|at_ms| at_ms.is_some_and(|at_ms| at_ms <= self.now_ms)) {
                self.start(at);
            } else if !self.down.contains_key(&at) && !self.sim.is_host_running(seat.name()) {
                self.cluster.record.note(|known| known.figures.ended += 1);
                seat.disk.killed();
                seat.leads.store(false, Ordering::Relaxed);
                seat.has_lease.store(false, Ordering::Relaxed);
                let again_ms = self.now_ms + self.random.between(50, 1_000);
                self.down.insert(at, Some(again_ms));
            }
        }
    }

    fn start(&mut self, at: usize) {
        if self.down.remove(&at).is_none() {
            return;
        }
        let Some(seat) = self.seats.get(at) else { return };
        lock(&seat.orders).clear();
        seat.may_end.store(false, Ordering::Relaxed);
        self.sim.bounce(seat.name());
    }

    /// Ends a process. It stays down until explicitly started.
    fn end(&mut self, at: usize, fate: impl FnOnce(&Disk)) -> bool {
        let Some(seat) = self.seats.get(at).filter(|seat| seat.is_admitted()) else { return false };
        if self.down.contains_key(&at) {
            return false;
        }
        seat.may_end.store(true, Ordering::Relaxed);
        fate(&seat.disk);
        self.sim.crash(seat.name());
        seat.leads.store(false, Ordering::Relaxed);
        seat.has_lease.store(false, Ordering::Relaxed);
        self.down.insert(at, None);
        true
    }

    fn act(&mut self, action: Action) {
        tracing::debug!(now_ms = self.now_ms, ?action);
        self.cluster.record.note(|known| known.traced(&action));
        let counted = action.counted();
        if self.carry_out(action)
            && let Some(counted) = counted
        {
            self.cluster.record.note(|known| {
                known.figures.faults += 1;
                *counted(&mut known.figures) += 1;
            });
        }
    }

    /// Applies an action and returns whether it took effect. Actions on a process that is not running do not.
    fn carry_out(&mut self, action: Action) -> bool {
        match action {
            Action::Cut(pairs) => self.links(&pairs, |sim, a, b, holds| match holds {
                true => sim.hold(a, b),
                false => sim.partition(a, b),
            }),
            Action::CutOneWay(pairs) => self.links(&pairs, |sim, a, b, _| sim.partition_oneway(a, b)),
            Action::Join(pairs) => self.links(&pairs, |sim, a, b, holds| match holds {
                true => sim.release(a, b),
                false => sim.repair(a, b),
            }),
            Action::Latency(pairs, most_ms) => {
                for (a, b) in &pairs {
                    let least_ms = self.plan.shape.distance_ms(*a, *b);
                    self.links(&[(*a, *b)], |sim, a, b, _| {
                        sim.set_link_latency(a.as_str(), b.as_str(), Duration::from_millis(least_ms));
                        sim.set_link_max_message_latency(a, b, Duration::from_millis(least_ms + most_ms));
                    });
                }
                !pairs.is_empty()
            }
            Action::SlowLink(a, b, round_trip_ms) => self.links(&[(a, b)], |sim, a, b, _| {
                // A message also waits for the end of a step.
                let most = (Duration::from_millis(round_trip_ms) / 2).saturating_sub(Duration::from_millis(TICK_MS));
                sim.set_link_latency(a.as_str(), b.as_str(), most * 9 / 10);
                sim.set_link_max_message_latency(a, b, most);
            }),
            Action::SlowDisk(at, sync_ms) => self.to(at, |seat| seat.disk.take(sync_ms * 900..=sync_ms * 1_000)),
            Action::Firewall(at, rule) => self.to(at, |seat| lock(&seat.port).firewall = rule),
            Action::Move(at, kind, down_ms) => self.relocate(at, kind, down_ms),
            Action::Readdress(at) => self.readdress(at),
            Action::CrashLoop(at, true) => self.crashing.insert(at, self.now_ms).is_none(),
            Action::CrashLoop(at, false) => self.crashing.remove(&at).is_some(),
            Action::Kill(at) | Action::Restore(at) => self.end(at, Disk::killed),
            Action::KillLeader => {
                let leader = self.seats.iter().position(|seat| seat.leads.load(Ordering::Relaxed));
                leader.is_some_and(|at| self.end(at, Disk::killed))
            }
            Action::Power(at, loss) => self.cut_power(at, loss),
            Action::DiskDies(at, steps) => self.to_running(at, |seat| seat.disk.dies_after(steps)),
            Action::SyncFails(at, steps) => self.to_running(at, |seat| seat.disk.sync_fails(steps)),
            Action::Stop(at) => self.to_running(at, |seat| seat.order(Order::Stop)),
            Action::Start(at) => {
                self.start(at);
                true
            }
            Action::Disk(at, slowest_us) => self.to(at, |seat| seat.disk.take(slowest_us / 10..=slowest_us)),
            Action::Rate(at, ppm) => self.to(at, |seat| seat.clock.run_at(ppm)),
            Action::Date(at, error_ms) => self.to(at, |seat| seat.clock.date_wrong_by(error_ms)),
            Action::Retime(at, profile) => self.to(at, |seat| *lock(&seat.profile) = profile),
            Action::Pause(at, for_ms) => self.to(at, |seat| pause(seat, for_ms)),
            Action::Image(at) => self.to(at, |seat| seat.disk.keep_image()),
            Action::LowDisk(at, is_low) => self.to(at, |seat| seat.disk.run_low(is_low)),
            Action::ExpectLeader(at) => self.to(at, |seat| {
                if !seat.leads.load(Ordering::Relaxed) {
                    seat.cluster.record.violated(format!("node {} should lead: {}", seat.id, self.state()));
                }
            }),
            Action::ExpectFollower(at) => self.to(at, |seat| {
                if !self.members().any(|other| other.id != seat.id && other.leads.load(Ordering::Relaxed)) {
                    seat.cluster.record.violated(format!("node {} should follow: {}", seat.id, self.state()));
                }
            }),
            Action::Transfer(at) => self.tell(Order::Transfer(at as u64 + 1)),
            Action::Stand(at, standing) => {
                self.seats.get(at).is_some_and(|seat| seat.is_admitted())
                    && self.tell(Order::Stand(at as u64 + 1, standing))
            }
            Action::ShortenVoterTimeout => self.to(0, |seat| seat.order(Order::ShortenVoterTimeout)),
            Action::ExpectWriteWithin(ms) => {
                let (record, since_us) = (&self.cluster.record, (self.now_ms - ms) * 1_000);
                if record.note(|known| known.acknowledged.iter().all(|write| write.at_us < since_us)) {
                    record.violated(format!("G5: no write was acknowledged for {ms} ms: {}", self.state()));
                }
                true
            }
            Action::FinalizeUpgrade => self.tell(Order::FinalizeUpgrade),
            Action::Admit(at, learner) => {
                let newcomer = self.seats.get(at).map(Arc::clone);
                newcomer.is_some_and(|newcomer| self.tell(Order::Admit(newcomer, learner)))
            }
        }
    }

    fn cut_power(&mut self, at: usize, loss: Loss) -> bool {
        let Some(seat) = self.seats.get(at).map(Arc::clone).filter(|seat| seat.is_admitted()) else { return false };
        if let Entry::Occupied(mut down) = self.down.entry(at) {
            // The process has already exited, perhaps because its disk died. The power cut still applies.
            down.insert(None);
            seat.disk.power_cut(loss);
        } else {
            self.end(at, |disk| disk.power_cut(loss));
        }
        seat.clock.reboot(self.random.between(1_000_000, 1 << 40));
        true
    }

    fn to(&self, at: usize, change: impl FnOnce(&Arc<Seat>)) -> bool {
        self.seats.get(at).map(change).is_some()
    }

    /// Applies a change that may make a running node's process exit.
    fn to_running(&self, at: usize, change: impl FnOnce(&Arc<Seat>)) -> bool {
        let runs = |seat: &&Arc<Seat>| seat.is_admitted() && !self.down.contains_key(&at);
        let Some(seat) = self.seats.get(at).filter(runs) else { return false };
        seat.may_end.store(true, Ordering::Relaxed);
        change(seat);
        true
    }

    /// Sends an order to a random running node.
    fn tell(&mut self, order: Order) -> bool {
        let running: Vec<_> = (0..self.seats.len()).filter(|at| !self.down.contains_key(at)).collect();
        let chosen = self.random.pick(&running).and_then(|at| self.seats.get(*at));
        let Some(seat) = chosen.filter(|seat| seat.is_admitted()) else { return false };
        seat.order(order);
        true
    }

    fn links(&self, pairs: &[(usize, usize)], change: impl Fn(&Sim<'_>, String, String, bool)) -> bool {
        for (a, b) in pairs {
            if let (Some(a), Some(b)) = (self.seats.get(*a), self.seats.get(*b)) {
                change(&self.sim, a.name(), b.name(), self.plan.holds);
            }
        }
        !pairs.is_empty()
    }

    fn all_links(&self) -> Vec<(usize, usize)> {
        (0..self.seats.len()).flat_map(|b| (0..b).map(move |a| (a, b))).collect()
    }

    /// Heals every fault of these nodes, and of the links between them.
    fn heal(&mut self, nodes: &[usize]) {
        let mut all = self.all_links();
        all.retain(|(a, b)| nodes.contains(a) && nodes.contains(b));
        let most_ms = self.plan.latency_ms;
        self.act(Action::Latency(all.clone(), most_ms));
        self.act(Action::Join(all));
        for at in nodes.iter().copied() {
            for repair in [Action::Firewall(at, None), Action::CrashLoop(at, false), Action::Readdress(at)] {
                self.carry_out(repair);
            }
            self.start(at);
            self.act(Action::Disk(at, self.plan.disk_us));
            self.act(Action::Date(at, 0));
            self.carry_out(Action::LowDisk(at, false));
        }
    }
}

/// Pauses a node's workers, and records the whole pause as a fault.
fn pause(seat: &Arc<Seat>, for_ms: u64) {
    let (from_us, until_us) = (now_us(), now_us() + for_ms * 1_000);
    *lock(&seat.pause) = (from_us, until_us);
    let number = seat.cluster.number();
    let step = |at_us, phase| {
        let (kind, about, nodes) = ("pause".to_owned(), "the workers stand still".to_owned(), vec![seat.id]);
        Event { at_us, what: What::Fault(Fault { number, kind, about, nodes, spares_others: false, phase }) }
    };
    let steps = [step(from_us, FaultPhase::Installed), step(until_us, FaultPhase::Healed)];
    seat.cluster.record.note(|known| known.events.extend(steps));
}
