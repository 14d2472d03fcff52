//! The end of a month for many customers, on three nodes under load. Each customer has a plan, a key, a record for each
//! closed month, and use in the open one. This is a manual benchmark; its arguments are the customers and the months:
//!
//!     cargo bench -p tests --bench midnight -- 1000000 13
//!
//! The history is made by applying log entries to the first node's state while it is stopped. The other nodes join later.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../dated.rs"]
mod dated;

use aws_lc_rs::digest::{SHA256, digest};
use dated::{DatedCluster, obey_faults};
use machine::{
    Actor, At, Command, Effects, Entry, Name, Outcome, Proposal, RequestId, State, Wall,
    allowance::{Acquire, BucketId, Grant, Part, Want},
    bucket::{BucketReport, Terms},
    consumer::ConsumerEdit,
    key::{KeyId, SecretHash},
    limit::Window,
};
use raft::{Folders, Recovered};
use std::{
    sync::{Arc, Mutex},
    thread::sleep,
    time::{Duration, Instant},
};
use tests::{
    Cluster,
    admin::now_ms,
    client::get,
    cluster::Node,
    load::Load,
    process::{peak_resident_bytes, resident_bytes},
    wait::eventually_within,
};

const RESOURCES: &str =
    "limits: { monthly: { quota: 100/month, per: consumer, plans: { free: { quota: 100000/month } } } }
routes: { api: { paths: [/], respond: {}, policies: off, limits: [monthly] } }";
/// The customers that call during the measurement. Most of their requests find no tokens on the node.
const CALLERS: u64 = 10_000;
const CLIENTS: usize = 6;
const REQUEST_PAUSE: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(900);
/// The load runs this long before midnight, and twice as long after the last record, which covers the next checkpoint.
const MARGIN: Duration = Duration::from_secs(30);

/// How long requests or writes took.
type Latencies = Arc<Mutex<Vec<Duration>>>;

fn main() {
    let mut numbers = std::env::args().filter_map(|argument| argument.parse::<u64>().ok());
    let (customers, months) = (numbers.next().unwrap_or(100_000), numbers.next().unwrap_or(13));
    let mut cluster = Cluster::start_changed(1, obey_faults);
    cluster.ctl().apply(RESOURCES);
    let last_cursor = add_history(cluster.node_mut(1), customers, months);
    println!("ready after {:.0?}", start(cluster.node_mut(1)));
    for name in ["n2", "n3"] {
        let mut node = cluster.prepare(name);
        obey_faults(&mut node);
        let join = node.quorate("join", &["--peer", &cluster.peer(), "--token", &cluster.token()]);
        assert_eq!(join.code, 0, "{join}");
        println!("{name} has caught up after {:.0?}", start(&mut node));
        cluster.nodes.push(node);
    }
    cluster.wait_until_voting(3);
    cluster.nodes.iter().for_each(Node::wait_for_authority_key);
    let callers = CALLERS.min(customers);
    import_keys(&cluster, callers);
    print_memory("before midnight", &cluster);

    let midnight = Window::Month.end(Wall(now_ms())).0;
    let mut dated = DatedCluster { cluster, offset_ms: 0, moves_clients: true };
    dated.go_to(midnight - 1000 * MARGIN.as_secs());
    let (requests, writes) = (Latencies::default(), Latencies::default());
    let loads = [("requests", call(&dated, callers, &requests), requests), ("writes", write(&dated, &writes), writes)];
    sleep(Duration::from_millis(midnight.saturating_sub(dated.now_ms())));
    for (what, _, latencies) in &loads {
        print_latencies(&format!("{what} before midnight"), latencies);
    }
    eventually_within(PATIENCE, "all records are written", || {
        sleep(Duration::from_secs(1));
        let ran = dated.ctl().run(["usage", "records", "--after", &last_cursor]);
        if ran.code == 0 { Ok(()) } else { Err(ran) }
    });
    println!("{customers} records written after {} s", (dated.now_ms() - midnight) / 1000);
    sleep(2 * MARGIN);
    let mut failures = Vec::new();
    for (what, load, latencies) in loads {
        failures.extend(load.stop().failures);
        print_latencies(&format!("{what} after midnight"), &latencies);
    }
    print_memory("after midnight", &dated.cluster);
    assert!(failures.is_empty(), "{} failed, such as {:#?}", failures.len(), &failures[..failures.len().min(5)]);
}

/// Runs a node, and returns how long it took to become ready.
fn start(node: &mut Node) -> Duration {
    let began = Instant::now();
    node.run();
    eventually_within(PATIENCE, "the node is ready", || {
        let process = node.process.as_mut().expect("it runs");
        assert!(process.ended().is_none(), "the node has ended\n{}", process.tail());
        let answer = node.ops().try_send(get("/readyz"))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    began.elapsed()
}

fn import_keys(cluster: &Cluster, callers: u64) {
    let row = |number| {
        let hash: String =
            digest(&SHA256, key(number).as_bytes()).as_ref().iter().map(|it| format!("{it:02x}")).collect();
        format!("{hash},{},,,\n", customer(number))
    };
    let rows: String = (0..callers).map(row).collect();
    let file = cluster.node(1).directory.join("keys.csv");
    std::fs::write(&file, format!("sha256,consumer,name,scopes,expires\n{rows}")).unwrap();
    cluster.ctl().json(["--timeout", "60s", "keys", "import", file.to_str().unwrap()]);
}

/// Sends requests of all callers to all nodes.
fn call(dated: &DatedCluster, callers: u64, latencies: &Latencies) -> Load {
    Load::start(CLIENTS, |client| {
        let mut connection = dated.cluster.node(client % 3 + 1).client().connect().unwrap();
        let (latencies, mut turn) = (Arc::clone(latencies), (client as u64) << 32);
        move || {
            sleep(REQUEST_PAUSE);
            turn += 1;
            let request = get("/").key(&key((scattered(turn) >> 32) % callers));
            let answer = timed(&latencies, || connection.try_send(request))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    })
}

/// Makes a fenced write every second.
fn write(dated: &DatedCluster, latencies: &Latencies) -> Load {
    Load::start(1, |_| {
        let (ctl, latencies) = (dated.ctl(), Arc::clone(latencies));
        move || {
            sleep(Duration::from_secs(1));
            let ran = timed(&latencies, || ctl.run(["keys", "create", "--consumer", customer(0).as_str()]));
            if ran.code == 0 { Ok(()) } else { Err(ran.stderr) }
        }
    })
}

fn timed<T>(latencies: &Latencies, work: impl FnOnce() -> T) -> T {
    let (began, result) = (Instant::now(), work());
    latencies.lock().unwrap().push(began.elapsed());
    result
}

/// Prints the latencies so far, and forgets them.
fn print_latencies(what: &str, latencies: &Latencies) {
    let mut all = std::mem::take(&mut *latencies.lock().unwrap());
    all.sort_unstable();
    let [median, p99, longest] = [50, 99, 100].map(|percent| all.get(all.len().saturating_sub(1) * percent / 100));
    println!("{what}: {}, median {median:.0?}, p99 {p99:.0?}, longest {longest:.0?}", all.len());
}

fn print_memory(when: &str, cluster: &Cluster) {
    let mib = |of: fn(u32) -> u64| -> Vec<u64> {
        cluster.nodes.iter().map(|node| of(node.process.as_ref().expect("it runs").pid()) >> 20).collect()
    };
    println!("{when}: resident {:?} MiB, peak {:?} MiB", mib(resident_bytes), mib(peak_resident_bytes));
}

/// Stops a node and gives it the customers. Returns the cursor that is valid once the open month has all its records.
fn add_history(node: &mut Node, customers: u64, months: u64) -> String {
    node.stop();
    let [log, checkpoint, snapshots] = ["log", "checkpoint", "snapshots"].map(|name| node.data_dir().join(name));
    let folders = Folders { log, checkpoint, snapshots, cipher: raft::DirectoryCipher::PLAIN };
    let mut stored = Recovered::read(&folders).unwrap();
    let index = stored.index();
    let mut past = PastMonths { state: &mut stored.state, index, requests: 0 };
    (0..customers).for_each(|number| past.add_customer(number));
    // Only the ledger sees the earlier dates: the history of changes must stay in order.
    let today = past.state.at.wall;
    past.state.at.wall = (0..months).fold(today, |at, _| Window::Month.start(Wall(Window::Month.start(at).0 - 1)));
    for _ in 0..months {
        past.use_quotas(customers);
        past.state.at.wall = Window::Month.end(past.state.at.wall);
        while past.state.buckets.ledger.is_due(past.state.at.wall) {
            past.enter(Vec::new(), Vec::new());
        }
    }
    past.state.at.wall = today;
    past.use_quotas(customers);
    assert_eq!(stored.state.buckets.ledger.records_kept() as u64, customers * months);
    let first_id = stored.state.record_id(0);
    stored.become_only_member(&folders, 1, &node.cluster).unwrap();
    format!("{}.{:x}.0.0", first_id.split_once('-').unwrap().0, customers * (months + 1))
}

/// Applies entries to a state, at the date that the state has.
struct PastMonths<'a> {
    state: &'a mut State,
    index: u64,
    requests: u64,
}

impl PastMonths<'_> {
    fn add_customer(&mut self, number: u64) {
        let (roles, attributes) = ([name("customer")].into(), [(name("plan"), "free".to_owned())].into());
        let edit = ConsumerEdit::Create { roles, attributes };
        let operator = Actor::Operator(self.state.registry.operators.keys().next().unwrap().clone());
        self.ask(operator.clone(), Command::EditConsumer { name: customer(number), edit });
        let (mut id, mut hash) = (KeyId([0; 10]), SecretHash([0; 32]));
        id.0[..8].copy_from_slice(&scattered(number).to_be_bytes());
        hash.0[..10].copy_from_slice(&id.0);
        let (consumer, scopes) = (customer(number), Default::default());
        self.ask(operator, Command::CreateKey { id, consumer, label: None, scopes, hash, not_after: None });
    }

    /// Every customer makes one request.
    fn use_quotas(&mut self, customers: u64) {
        let bucket = |number| BucketId { limit: name("monthly"), subject: customer(number).as_str().as_bytes().into() };
        let want = |number| Want { parts: vec![Part { bucket: bucket(number), cost: 1 }], waiting: 1, ahead: 0 };
        let close = |it: Grant| (it.bucket, BucketReport::Closed { allowance: it.allowance, spent: 1 });
        for first in (0..customers).step_by(1_000) {
            let grants = self.acquire(Vec::new(), (first..customers).take(1_000).map(want).collect());
            self.acquire(grants.into_iter().map(close).collect(), Vec::new());
        }
    }

    fn acquire(&mut self, reports: Vec<(BucketId, BucketReport)>, wants: Vec<Want>) -> Vec<Grant> {
        let acquire = Acquire { node: 1, incarnation: 1, request: self.requests, reports, wants };
        self.enter(Vec::new(), vec![acquire]).answers.remove(0).grants
    }

    fn ask(&mut self, actor: Actor, command: Command) {
        let request = RequestId { issued: self.state.at.wall, random: self.requests.into() };
        let effects = self.enter(vec![Proposal { request, actor, command }], Vec::new());
        assert!(!matches!(effects.applied[0].outcome, Outcome::Refused(_)), "{effects:?}");
    }

    fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Effects {
        self.requests += 1;
        // Request ids are forgotten as time passes.
        let at =
            At { wall: self.state.at.wall.plus_ms(u64::from(self.requests.is_multiple_of(1_000))), ..self.state.at };
        let terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
        self.state.apply_entry(self.index, &Entry { at, terms, proposals, acquires })
    }
}

fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn customer(number: u64) -> Name {
    name(&format!("customer-{:016x}", scattered(number)))
}

fn key(number: u64) -> String {
    format!("midnight-benchmark-key-{number:020}")
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}
