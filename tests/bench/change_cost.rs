//! What one more consumer or route costs a node, beside few and beside many, and the memory of customers. This is a
//! manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench change_cost -- [consumers] [routes] [sign-ups] [memory] [sign-up-memory] [CUSTOMERS]
//!
//! The cost is the CPU time of the whole process of a single node, less what it uses when idle for as long. A request
//! follows each `apply`, so that a worker takes the new view. `diff` also computes who gains access.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

use aws_lc_rs::digest::{SHA256, digest};
use proto::admin::{
    ApplyRequest, CreateConsumerRequest, CreateKeyRequest, ResourceFile, consumers_client::ConsumersClient,
    keys_client::KeysClient, resources_client::ResourcesClient,
};
use std::{
    ffi::OsString,
    ops::Range,
    time::{Duration, Instant},
};
use tests::{
    Cluster, admin,
    client::get,
    process::{cpu_seconds, peak_resident_bytes, resident_bytes},
    runtime::runtime,
};
use tonic::transport::Channel;

const BASE: &str = "upstreams: {u: {targets: ['http://127.0.0.1:1']}}
limits: {monthly: {quota: 1000/month, per: consumer}}
routes:
  open: {paths: [/open], authenticate: [none], respond: {body: ok}}
  counted: {paths: [/counted], limits: [monthly], respond: {body: ok}}
consumers: {first: {roles: [customer]}}
policies: {customers: 'permit(principal in Role::\"customer\", action, resource);'}";
/// Changes in one measurement. The process's CPU time has a resolution of 10 ms.
const CHANGES: usize = 200;
/// Resources or keys in one request that fills the cluster.
const BATCH: usize = 5_000;
/// Clients that sign up customers at once.
const WRITERS: usize = 16;
/// Clients that sign up customers at once while memory is measured.
const SIGNING_UP: usize = 64;
/// Connections that use the quotas. With more, fewer log entries serve them all.
const CLIENTS: usize = 250;
/// The most consumers that a cluster holds, less the one in [`BASE`].
const CUSTOMERS_MAX: usize = 999_999;
/// Long enough for the checkpoint that follows a large change.
const SETTLING: Duration = Duration::from_secs(5);
/// How long a node may take to load its customers.
const RESTART_MAX: Duration = Duration::from_secs(600);

/// How customers get into the cluster.
#[derive(Clone, Copy, Debug)]
enum Arrival {
    /// By `apply` and `keys import`, in batches.
    Import,
    /// One by one, with a call for the consumer and one for its key.
    SignUp,
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    let is_asked = |part: &str| arguments.is_empty() || arguments.iter().any(|asked| asked == part);
    println!("| one more of | beside | `apply`, ms | `diff`, ms |\n| --- | ---: | ---: | ---: |");
    if is_asked("consumers") {
        compare("consumers", 100_000, consumer);
    }
    if is_asked("routes") {
        compare("routes", 10_000, route);
    }
    if is_asked("sign-ups") {
        sign_ups();
    }
    let customers = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(200_000).min(CUSTOMERS_MAX);
    if is_asked("memory") {
        memory(customers, Arrival::Import);
    }
    if is_asked("sign-up-memory") {
        memory(customers, Arrival::SignUp);
    }
}

fn consumer(number: usize) -> String {
    format!("  {}: {{roles: [customer], plan: free}}\n", customer(number))
}

/// Names are scattered, so that a new one falls among the others.
fn customer(number: usize) -> String {
    format!("customer-{:08x}", u32::try_from(number).unwrap().wrapping_mul(0x9e37_79b9))
}

/// All routes share a host and a prefix, an upstream and a limit.
fn route(number: usize) -> String {
    let name = customer(number);
    format!("  {name}: {{paths: ['/api/v1/{name}/{{id}}'], upstream: u, limits: [monthly]}}\n")
}

/// Prints the cost of a change beside 1,000 resources and beside `many`, and the ratios.
fn compare(section: &str, many: usize, line: fn(usize) -> String) {
    let node = MeasuredNode::start();
    let mut count = 0;
    let [(apply_few, diff_few), (apply_many, diff_many)] = [1_000, many].map(|size| {
        node.fill(section, count..size, line);
        let file = |number: usize| format!("{section}:\n{}", line(size + number));
        let mut connection = node.cluster.node(1).client().connect().expect("a connection");
        let mut apply = |number: usize| {
            node.apply(file(number), false);
            connection.send(get("/open")).ok();
        };
        // The first calls catch up with the resources that were just added.
        apply(CHANGES);
        node.apply(file(0), true);
        std::thread::sleep(SETTLING);
        let diff = node.cost_ms(|number| node.apply(file(number), true));
        let apply = node.cost_ms(apply);
        count = size + CHANGES + 1;
        println!("| {section} | {size} | {apply:.2} | {diff:.2} |");
        (apply, diff)
    });
    println!("| {section} | ratio | {:.2} | {:.2} |", apply_many / apply_few, diff_many / diff_few);
}

/// Prints the rates of sign-ups and of new keys beside 20,000 consumers, in turns. Any failed call ends the run.
fn sign_ups() {
    let node = MeasuredNode::start();
    node.fill("consumers", 0..20_000, consumer);
    std::thread::sleep(SETTLING);
    println!("\n| sign-ups a second | keys a second | ratio |\n| ---: | ---: | ---: |");
    for round in 0..3 {
        let name = |number: usize| customer(100_000 + round * WRITERS * CHANGES + number);
        let consumers = rate(|number| node.create_consumer(name(number)));
        let keys = rate(|number| drop(node.create_key(name(number))));
        println!("| {consumers:.0} | {keys:.0} | {:.2} |", consumers / keys);
    }
}

/// Calls a second, with [`WRITERS`] at a time.
fn rate(call: impl Fn(usize) + Sync) -> f64 {
    let (began, call) = (Instant::now(), &call);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || (writer * CHANGES..(writer + 1) * CHANGES).for_each(call));
        }
    });
    (WRITERS * CHANGES) as f64 / began.elapsed().as_secs_f64()
}

/// Prints the resident memory for customers that each have a role, an attribute, a key and a used quota.
fn memory(customers: usize, arrival: Arrival) {
    let mut node = MeasuredNode::start();
    let (began, empty) = (Instant::now(), resident_bytes(node.pid()));
    let row = |what: &str, node: &MeasuredNode| {
        std::thread::sleep(SETTLING);
        let (now, peak) = (resident_bytes(node.pid()), peak_resident_bytes(node.pid()));
        let (each, seconds) = (now.saturating_sub(empty) / customers as u64, began.elapsed().as_secs());
        println!("| {what} | {} | {each} | {} | {seconds} |", now >> 20, peak >> 20);
    };
    println!("\n| {customers} customers ({arrival:?}) | MiB | bytes each | peak, MiB | after, s |");
    println!("| --- | ---: | ---: | ---: | ---: |\n| none | {} | | | |", empty >> 20);
    let keys: Vec<String> = match arrival {
        Arrival::Import => {
            node.fill("consumers", 0..customers, consumer);
            row("consumers", &node);
            node.import_keys(customers);
            (0..customers).map(key).collect()
        }
        Arrival::SignUp => node.sign_up(customers),
    };
    row("consumers and keys", &node);
    std::thread::scope(|scope| {
        for first in 0..CLIENTS {
            let (client, keys) = (node.cluster.node(1).client(), &keys);
            scope.spawn(move || {
                let mut connection = client.connect().expect("a connection");
                for key in keys.iter().skip(first).step_by(CLIENTS) {
                    // A busy machine may fail to confirm a limit in time.
                    let mut statuses = (0..20).map(|_| connection.send(get("/counted").key(key)).status);
                    assert_eq!(statuses.find(|status| *status != 503), Some(200));
                }
            });
        }
    });
    row("and used quotas", &node);
    let process = node.cluster.node_mut(1);
    process.stop();
    process.run();
    let (ops, began) = (process.ops(), Instant::now());
    while !ops.try_send(get("/readyz")).is_ok_and(|response| response.status == 200) {
        assert!(began.elapsed() < RESTART_MAX, "the node is not ready");
        std::thread::sleep(Duration::from_millis(500));
    }
    row("after a restart", &node);
}

fn key(number: usize) -> String {
    format!("key-of-the-benchmark-{number:020}")
}

fn sha256(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

struct MeasuredNode {
    cluster: Cluster,
    channel: Channel,
}

impl MeasuredNode {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        cluster.ctl().apply(BASE);
        let channel = runtime().block_on(admin::connect(cluster.ctl().context(), &cluster.node(1).cluster));
        Self { cluster, channel }
    }

    fn pid(&self) -> u32 {
        self.cluster.node(1).process.as_ref().expect("it runs").pid()
    }

    fn apply(&self, text: String, dry_run: bool) {
        let files = vec![ResourceFile { name: "bench.yaml".to_owned(), text, ..ResourceFile::default() }];
        let write = Some(admin::write_options());
        let request = ApplyRequest { write, files, dry_run, compare_access: dry_run, ..ApplyRequest::default() };
        let reply = runtime().block_on(ResourcesClient::new(self.channel.clone()).apply(request)).expect("a plan");
        assert!(!reply.into_inner().changes.is_empty());
    }

    fn fill(&self, section: &str, numbers: Range<usize>, line: fn(usize) -> String) {
        for first in numbers.clone().step_by(BATCH) {
            let lines: String = (first..numbers.end.min(first + BATCH)).map(line).collect();
            self.apply(format!("{section}:\n{lines}"), false);
        }
    }

    fn create_consumer(&self, name: String) {
        let (roles, attributes) = (vec!["customer".to_owned()], [("plan".to_owned(), "free".to_owned())].into());
        let request = CreateConsumerRequest { write: Some(admin::write_options()), name, roles, attributes };
        runtime().block_on(ConsumersClient::new(self.channel.clone()).create(request)).expect("a consumer");
    }

    fn create_key(&self, consumer: String) -> String {
        let request = CreateKeyRequest { write: Some(admin::write_options()), consumer, ..CreateKeyRequest::default() };
        runtime().block_on(KeysClient::new(self.channel.clone()).create(request)).expect("a key").into_inner().key
    }

    /// Signs customers up one by one, and returns their keys.
    fn sign_up(&self, customers: usize) -> Vec<String> {
        let one = |number: usize| {
            self.create_consumer(customer(number));
            self.create_key(customer(number))
        };
        std::thread::scope(|scope| {
            let start =
                |first: usize| scope.spawn(move || Vec::from_iter((first..customers).step_by(SIGNING_UP).map(one)));
            let clients: Vec<_> = (0..SIGNING_UP).map(start).collect();
            clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
        })
    }

    fn import_keys(&self, customers: usize) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("keys.csv");
        for first in (0..customers).step_by(BATCH) {
            let row = |number| format!("{},{},,,\n", sha256(&key(number)), customer(number));
            let rows: String = (first..customers.min(first + BATCH)).map(row).collect();
            std::fs::write(&path, format!("sha256,consumer,name,scopes,expires\n{rows}")).expect("a file");
            let arguments: [OsString; 5] =
                ["--timeout".into(), "60s".into(), "keys".into(), "import".into(), path.clone().into_os_string()];
            self.cluster.ctl().json(arguments);
        }
    }

    /// The node's CPU time for one call of `change`, in milliseconds.
    fn cost_ms(&self, change: impl FnMut(usize)) -> f64 {
        let (began, before) = (Instant::now(), cpu_seconds(self.pid()));
        (0..CHANGES).for_each(change);
        let (elapsed, after) = (began.elapsed(), cpu_seconds(self.pid()));
        std::thread::sleep(elapsed);
        let idle = cpu_seconds(self.pid()) - after;
        (after - before - idle) * 1e3 / CHANGES as f64
    }
}
