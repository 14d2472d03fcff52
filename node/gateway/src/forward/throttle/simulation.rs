//! A seeded simulation of several nodes in front of one backend with fixed concurrency.

use super::{
    adaptive::AdaptiveLimit,
    waiting::{EnqueueResult, ThrottleQueue},
};
use resources::document::Priority;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap, VecDeque},
};

/// The client timeout. The backend does not notice it, and responds anyway.
const PATIENCE_US: u64 = 1_000_000;

/// The capacity of the backend.
#[derive(Clone, Copy)]
struct Backend {
    /// Requests handled concurrently.
    servers: u64,
    /// The average time per request.
    service_us: u64,
}

impl Backend {
    fn best(self) -> u64 {
        self.servers * 1_000_000 / self.service_us
    }
}

/// One caller's request rate.
#[derive(Clone, Copy)]
struct SimulatedLoad {
    caller: u64,
    priority: Priority,
    per_second: u64,
}

#[derive(Clone, Copy)]
struct SimulatedRequest {
    node: usize,
    caller: u64,
    came_us: u64,
    sent_us: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SimulatedEvent {
    Comes(usize),
    Answered(usize),
}

#[derive(Default)]
struct SimulatedNode {
    limit: AdaptiveLimit,
    room: ThrottleQueue,
    waiting: HashMap<u64, SimulatedRequest>,
}

struct Simulation {
    backend: Backend,
    loads: Vec<SimulatedLoad>,
    nodes: Vec<SimulatedNode>,
    /// Whether the nodes limit anything.
    is_limited: bool,
    now_us: u64,
    random: u64,
    busy: u64,
    queue: VecDeque<usize>,
    sent: Vec<SimulatedRequest>,
    events: BinaryHeap<Reverse<(u64, usize, SimulatedEvent)>>,
    number: usize,
    /// Responses that arrived in time, by caller.
    good: HashMap<u64, u64>,
}

impl Simulation {
    fn new(seed: u64, nodes: usize, backend: Backend, loads: &[SimulatedLoad]) -> Self {
        let mut simulation = Self {
            backend,
            loads: loads.to_vec(),
            nodes: std::iter::repeat_with(SimulatedNode::default).take(nodes).collect(),
            is_limited: true,
            now_us: 0,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            busy: 0,
            queue: VecDeque::new(),
            sent: Vec::new(),
            events: BinaryHeap::new(),
            number: 0,
            good: HashMap::new(),
        };
        (0..loads.len()).for_each(|load| simulation.next_of(load));
        simulation
    }

    /// Runs for `seconds`. Returns how many responses arrived in time, by caller.
    fn run(&mut self, seconds: u64) -> HashMap<u64, u64> {
        let end_us = self.now_us + seconds * 1_000_000;
        self.good.clear();
        while let Some(Reverse((time_us, _, event))) = self.events.pop() {
            if time_us > end_us {
                self.at(time_us, event);
                break;
            }
            self.now_us = time_us;
            match event {
                SimulatedEvent::Comes(load) => {
                    self.come(load);
                    self.next_of(load);
                }
                SimulatedEvent::Answered(request) => self.answer(request),
            }
        }
        self.now_us = end_us;
        self.good.clone()
    }

    /// Like `run`, but returns the total as a percentage of the backend's capacity.
    fn goodput(&mut self, seconds: u64) -> u64 {
        self.run(seconds).values().sum::<u64>() * 100 / (self.backend.best() * seconds)
    }

    fn at(&mut self, time_us: u64, event: SimulatedEvent) {
        self.number += 1;
        self.events.push(Reverse((time_us, self.number, event)));
    }

    fn next_random(&mut self) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11
    }

    /// An exponentially distributed duration, like the time between independent events.
    fn around(&mut self, mean_us: u64) -> u64 {
        let part = (self.next_random() + 1) as f64 / (1_u64 << 53) as f64;
        (-part.ln() * mean_us as f64) as u64
    }

    fn next_of(&mut self, load: usize) {
        let after_us = self.around(1_000_000 / self.loads[load].per_second);
        self.at(self.now_us + after_us, SimulatedEvent::Comes(load));
    }

    fn come(&mut self, load: usize) {
        let SimulatedLoad { caller, priority, .. } = self.loads[load];
        let node = self.next_random() as usize % self.nodes.len();
        let request = SimulatedRequest { node, caller, came_us: self.now_us, sent_us: 0 };
        if !self.is_limited {
            return self.send(request);
        }
        let of = &mut self.nodes[node];
        match of.room.enter(of.limit.limit() as usize, priority, caller) {
            EnqueueResult::Now => self.send(request),
            EnqueueResult::Waits { ticket, instead_of } => {
                of.limit.note_full();
                instead_of.map(|ticket| of.waiting.remove(&ticket));
                of.waiting.insert(ticket, request);
            }
            EnqueueResult::Refused => of.limit.note_full(),
        }
    }

    fn send(&mut self, request: SimulatedRequest) {
        self.sent.push(SimulatedRequest { sent_us: self.now_us, ..request });
        self.queue.push_back(self.sent.len() - 1);
        self.work();
    }

    fn work(&mut self) {
        while self.busy < self.backend.servers
            && let Some(request) = self.queue.pop_front()
        {
            self.busy += 1;
            let half_us = self.backend.service_us / 2;
            let ends_us = self.now_us + half_us + self.around(half_us);
            self.at(ends_us, SimulatedEvent::Answered(request));
        }
    }

    fn answer(&mut self, request: usize) {
        self.busy -= 1;
        let SimulatedRequest { node, caller, came_us, sent_us } = self.sent[request];
        if self.now_us - came_us <= PATIENCE_US {
            *self.good.entry(caller).or_default() += 1;
        }
        if self.is_limited {
            let of = &mut self.nodes[node];
            of.room.leave(caller);
            if of.limit.note_answer(sent_us, self.now_us) {
                of.limit.adapt(self.now_us, self.now_us / 1_000);
            }
            let limit = of.limit.limit() as usize;
            while let Some(ticket) = self.nodes[node].room.next(limit) {
                let next = self.nodes[node].waiting.remove(&ticket).unwrap();
                self.send(next);
            }
        }
        self.work();
    }
}

const BACKEND: Backend = Backend { servers: 16, service_us: 10_000 };

fn load(caller: u64, priority: Priority, per_second: u64) -> SimulatedLoad {
    SimulatedLoad { caller, priority, per_second }
}

/// Also shows the harm of an unbounded queue: without a limit, no response arrives in time.
#[test]
fn a_backend_that_saturates_does_its_best() {
    let (one, many) = (Backend { servers: 1, service_us: 2_000 }, Backend { servers: 40, service_us: 50_000 });
    for (seed, nodes, backend) in [(1, 1, BACKEND), (2, 3, BACKEND), (3, 1, one), (4, 3, many)] {
        let calm = [load(1, Priority::Normal, backend.best() / 2)];
        let mut simulation = Simulation::new(seed, nodes, backend, &calm);
        assert!(simulation.goodput(5) >= 45, "seed {seed}: nothing is refused while it is calm");
        simulation.loads[0].per_second = backend.best() * 5;
        let (first, later) = (simulation.goodput(5), simulation.goodput(15));
        assert!(first >= 80 && later >= 95, "seed {seed}: {first} %, then {later} %");
        simulation.is_limited = false;
        simulation.run(5);
        assert_eq!(simulation.goodput(2), 0, "without a limit");
    }
}

#[test]
fn important_requests_go_first_and_callers_have_equal_parts() {
    for nodes in [1, 3] {
        let loads = [
            load(1, Priority::High, 400),
            load(2, Priority::Normal, 1_000),
            load(3, Priority::Normal, 8_000),
            load(4, Priority::Low, 4_000),
        ];
        let mut simulation = Simulation::new(5, nodes, BACKEND, &loads);
        simulation.run(5);
        let good = simulation.run(10);
        let per_second = |caller| good.get(&caller).copied().unwrap_or(0) / 10;
        assert!(per_second(1) >= 380, "{nodes} nodes: {good:?}");
        assert!(per_second(2).abs_diff(per_second(3)) < 100 && per_second(2) > 500, "{nodes} nodes: {good:?}");
        assert!(per_second(4) < 20, "{nodes} nodes: {good:?}");
    }
}

#[test]
fn a_backend_that_becomes_slower_or_quicker_is_followed() {
    let mut simulation = Simulation::new(3, 3, BACKEND, &[load(1, Priority::Normal, 300)]);
    simulation.run(10);
    simulation.backend.service_us = 40_000;
    let good = simulation.run(30).values().sum::<u64>();
    assert!(good >= 30 * 280, "nothing is refused where there is room: {good}");
    simulation.loads[0].per_second = 8_000;
    simulation.run(10);
    assert!(simulation.goodput(10) >= 90);
    simulation.backend.service_us = 10_000;
    simulation.run(10);
    assert!(simulation.goodput(15) >= 90);
}
