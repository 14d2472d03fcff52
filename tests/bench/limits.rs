//! The cost of global limits and of the fence, on three real nodes. This is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench limits               # everything, some minutes
//!     cargo bench -p tests --bench limits -- warm fence # these parts
//!
//! Everything runs on one machine, the client included: compare figures of one run with each other.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod rounds;

use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use proto::admin::{CreateKeyRequest, WriteOptions, keys_client::KeysClient};
use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tests::{
    Cluster, Upstream, admin, client::get, json::text, process::cpu_seconds, runtime::runtime, upstream::Reply,
};
use tokio::net::TcpStream;

const PARTS: [(&str, fn()); 11] = [
    ("warm", warm),
    ("settle", settle),
    ("fence", fence),
    ("entries", entries),
    ("hot", hot),
    ("cold", cold),
    ("tail", tail),
    ("quota", quota),
    ("burst", burst),
    ("spent", spent),
    ("flood", flood),
];

/// The status under which a request is counted if its connection closes first, as it can on a busy machine.
const CLOSED: u16 = 0;

/// All load comes from one address.
const ONE_ADDRESS: [(&str, &str); 2] =
    [("QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX", "10000"), ("QUORATE_GATEWAY_REQUESTS_PER_ADDRESS_MAX", "10000")];

fn main() {
    let asked: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    for (name, part) in PARTS {
        if asked.is_empty() || asked.iter().any(|asked| asked == name) {
            println!("\n## {name}");
            part();
        }
    }
}

/// Three nodes, an upstream that sends empty responses, and a key.
struct Bench {
    cluster: Cluster,
    _upstream: Upstream,
    key: String,
}

impl Bench {
    fn start(limits: &str, routes: &str) -> Self {
        let upstream = Upstream::with(|_| Reply::default());
        let cluster = Cluster::start_with(3, &ONE_ADDRESS);
        cluster.ctl().apply(&format!(
            "upstreams: {{ u: {{ targets: ['{}'], connections_max: 512 }} }}\nconsumers: {{ acme: {{ roles: [caller] }} }}\n\
             policies:\n  callers: |\n    permit(principal in Role::\"caller\", action, resource);\n\
             limits:\n{limits}routes:\n  free: {{ paths: ['/free'], upstream: u }}\n{routes}",
            upstream.url()
        ));
        let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
        Self { key: text(&made, "key").to_owned(), cluster, _upstream: upstream }
    }

    /// CPU time of all nodes, in seconds.
    fn cpu(&self) -> f64 {
        self.cluster.nodes.iter().map(|node| cpu_seconds(node.process.as_ref().expect("it runs").pid())).sum()
    }

    fn addresses(&self) -> Vec<String> {
        self.cluster.nodes.iter().map(|node| node.gateway.clone()).collect()
    }

    /// The leader's last log index, and the size of its log folder in bytes.
    fn log(&self) -> (u64, u64) {
        let leader = self.cluster.leader();
        let metrics = self.cluster.node(leader).ops().send(get("/metrics")).text();
        let line = metrics.lines().find(|line| line.starts_with("quorate_raft_last_index ")).expect("the metric");
        let entries = line.rsplit(' ').next().and_then(|number| number.parse::<f64>().ok()).expect("a number");
        let folder = self.cluster.node(leader).data_dir().join("log");
        let bytes = std::fs::read_dir(folder).expect("a log").map(|file| file.unwrap().metadata().unwrap().len()).sum();
        (entries as u64, bytes)
    }
}

/// The results of a run of requests.
#[derive(Debug, Default)]
struct Run {
    statuses: BTreeMap<u16, u64>,
    latencies: Vec<Duration>,
    elapsed: Duration,
}

impl Run {
    fn add(&mut self, other: Self) {
        self.latencies.extend(other.latencies);
        for (status, count) in other.statuses {
            *self.statuses.entry(status).or_default() += count;
        }
    }

    fn count(&self) -> u64 {
        self.statuses.values().sum()
    }

    fn percentile(&mut self, percent: usize) -> f64 {
        self.latencies.sort_unstable();
        let place = (self.latencies.len() * percent / 100).min(self.latencies.len().saturating_sub(1));
        self.latencies.get(place).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
    }
}

/// The rate and duration of a run.
#[derive(Clone, Copy)]
enum Pace {
    /// Closed loop, for this long.
    Closed(Duration),
    /// Closed loop, for this many requests.
    Count(u64),
    /// Open loop, at `rate` requests per second.
    Open { rate: u64, during: Duration },
}

/// The users that send the requests.
#[derive(Clone, Copy)]
enum Users {
    /// This many users, round-robin.
    Many(u64),
    /// Only this user.
    One(u64),
}

impl From<u64> for Users {
    fn from(count: u64) -> Self {
        Self::Many(count)
    }
}

impl Users {
    const fn of(self, number: u64) -> u64 {
        match self {
            Self::Many(count) => number % count,
            Self::One(user) => user,
        }
    }
}

/// Sends requests to a path over keep-alive connections spread across these nodes. Each carries its user's number.
fn ask(addresses: &[String], connections: usize, path: &str, key: &str, users: impl Into<Users>, pace: Pace) -> Run {
    let users = users.into();
    let next = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    runtime().block_on(async {
        let tasks: Vec<_> = (0..connections)
            .map(|place| {
                let (address, path, key) =
                    (addresses[place % addresses.len()].clone(), path.to_owned(), key.to_owned());
                let next = Arc::clone(&next);
                tokio::spawn(async move {
                    let mut run = Run::default();
                    let mut sender = open(&address).await;
                    loop {
                        let number = next.fetch_add(1, Ordering::Relaxed);
                        match pace {
                            Pace::Closed(during) if began.elapsed() >= during => break,
                            Pace::Count(count) if number >= count => break,
                            Pace::Open { rate, during } => {
                                let due = Duration::from_nanos(number * 1_000_000_000 / rate);
                                if due >= during {
                                    break;
                                }
                                tokio::time::sleep_until((began + due).into()).await;
                            }
                            _ => {}
                        }
                        let request = http::Request::get(&path)
                            .header("host", "localhost")
                            .header("x-api-key", &key)
                            .header("x-user", users.of(number))
                            .body(Empty::<bytes::Bytes>::new())
                            .unwrap();
                        let sent = Instant::now();
                        let exchange = async {
                            sender.ready().await?;
                            sender.send_request(request).await
                        };
                        let Ok(answer) = exchange.await else {
                            *run.statuses.entry(CLOSED).or_default() += 1;
                            break;
                        };
                        *run.statuses.entry(answer.status().as_u16()).or_default() += 1;
                        answer.into_body().collect().await.unwrap();
                        run.latencies.push(sent.elapsed());
                    }
                    run
                })
            })
            .collect();
        let mut all = Run::default();
        for task in tasks {
            all.add(task.await.unwrap());
        }
        all.elapsed = began.elapsed();
        all
    })
}

async fn open(address: &str) -> SendRequest<Empty<bytes::Bytes>> {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// CPU time per request with and without a warm limit, measured in interleaved pairs of blocks.
fn warm() {
    let bench = Bench::start(
        "  wide: { rate: 1000000/s, burst: 4000000, per: key }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [wide] }\n",
    );
    let addresses = bench.addresses();
    let block = |path: &str| {
        let before = bench.cpu();
        let run = ask(&addresses[..1], 32, path, &bench.key, 1, Pace::Closed(Duration::from_secs(2)));
        assert_eq!(run.statuses.get(&200), Some(&run.count()), "{:?}", run.statuses);
        (bench.cpu() - before) * 1e6 / run.count() as f64
    };
    block("/limited");
    block("/free");
    let mut pairs: Vec<(f64, f64)> = Vec::new();
    for round in 0..16 {
        // Alternate the order, so that drift affects both equally.
        if round % 2 == 0 {
            let free = block("/free");
            pairs.push((free, block("/limited")));
        } else {
            let limited = block("/limited");
            pairs.push((block("/free"), limited));
        }
    }
    let least = |pick: fn(&(f64, f64)) -> f64| pairs.iter().map(pick).fold(f64::INFINITY, f64::min);
    let median = |mut of: Vec<f64>| {
        of.sort_by(f64::total_cmp);
        of[of.len() / 2]
    };
    println!("| CPU of three nodes, µs a request | least | median |\n| --- | ---: | ---: |");
    println!(
        "| without a limit | {:.2} | {:.2} |",
        least(|pair| pair.0),
        median(pairs.iter().map(|pair| pair.0).collect())
    );
    println!(
        "| with a warm limit | {:.2} | {:.2} |",
        least(|pair| pair.1),
        median(pairs.iter().map(|pair| pair.1).collect())
    );
    println!("| difference within a pair | | {:.2} |", median(pairs.iter().map(|pair| pair.1 - pair.0).collect()));
}

/// The latency of a fence compared with a plain commit, and with one node paused.
fn fence() {
    let mut bench = Bench::start("  x: { rate: 1/s, burst: 1, per: key }\n", "");
    let context = bench.cluster.ctl().context().to_path_buf();
    let leader = bench.cluster.leader();
    let channel = runtime().block_on(admin::connect(&context, &bench.cluster.node(leader).cluster));
    let create = |no_wait: bool| {
        let write = WriteOptions { no_wait, ..admin::write_options() };
        let request =
            CreateKeyRequest { write: Some(write), consumer: "acme".to_owned(), ..CreateKeyRequest::default() };
        let began = Instant::now();
        // A busy machine can cause an election.
        tests::eventually("a key is created", || {
            runtime()
                .block_on(KeysClient::new(channel.clone()).create(request.clone()))
                .map_err(|status| status.to_string())
        });
        began.elapsed()
    };
    let (mut committed, mut fenced) = (Run::default(), Run::default());
    for _ in 0..500 {
        committed.latencies.push(create(true));
        fenced.latencies.push(create(false));
    }
    println!("| key creation, one after the other | p50 ms | p99 ms |\n| --- | ---: | ---: |");
    println!("| committed (`--no-wait`) | {:.2} | {:.2} |", committed.percentile(50), committed.percentile(99));
    println!("| enforced on three nodes | {:.2} | {:.2} |", fenced.percentile(50), fenced.percentile(99));
    println!("ratio of the medians: {:.2}", fenced.percentile(50) / committed.percentile(50));
    let cut = leader % 3 + 1;
    let mut waits = Run::default();
    for _ in 0..8 {
        bench.cluster.node_mut(cut).process.as_mut().unwrap().signal(Signal::STOP);
        waits.latencies.push(create(false));
        bench.cluster.node_mut(cut).process.as_mut().unwrap().signal(Signal::CONT);
        bench.cluster.node_mut(cut).wait_ready();
        create(false);
    }
    println!(
        "with a node stopped just before: p50 {:.0} ms, longest {:.0} ms",
        waits.percentile(50),
        waits.percentile(100)
    );
}

/// Log entries per second as the request rate on the same buckets grows.
fn entries() {
    let bench = Bench::start(
        "  wide: { rate: 100000/s, burst: 100000, per: 'header:x-user', max_subjects: 1000 }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [wide] }\n",
    );
    std::thread::sleep(Duration::from_secs(12));
    let (before, _) = bench.log();
    std::thread::sleep(Duration::from_secs(5));
    println!("idle: {} entries in 5 s", bench.log().0 - before);
    println!("| requests/s over 20 buckets | admitted | entries/s | log bytes/s |\n| ---: | ---: | ---: | ---: |");
    for rate in [30, 300, 3_000] {
        let pace = |seconds| Pace::Open { rate, during: Duration::from_secs(seconds) };
        ask(&bench.addresses(), 24, "/limited", &bench.key, 20, pace(3));
        let (before, bytes) = bench.log();
        let run = ask(&bench.addresses(), 24, "/limited", &bench.key, 20, pace(10));
        let (after, bytes_after) = bench.log();
        let seconds = run.elapsed.as_secs_f64();
        println!(
            "| {rate} | {:?} | {:.1} | {:.0} |",
            run.statuses,
            (after - before) as f64 / seconds,
            bytes_after.saturating_sub(bytes) as f64 / seconds
        );
    }
}

/// Ten thousand hot buckets on three nodes.
fn hot() {
    const BUCKETS: u64 = 10_000;
    let bench = Bench::start(
        "  wide: { rate: 100/s, burst: 1000, per: 'header:x-user', max_subjects: 20000 }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [wide] }\n",
    );
    // Every bucket is used repeatedly on every node, because 10,000 is not a multiple of the connection count.
    let pace = |seconds| Pace::Open { rate: 6_000, during: Duration::from_secs(seconds) };
    ask(&bench.addresses(), 48, "/limited", &bench.key, BUCKETS, pace(10));
    let (before, bytes) = bench.log();
    let cpu = bench.cpu();
    let mut run = ask(&bench.addresses(), 48, "/limited", &bench.key, BUCKETS, pace(30));
    let (after, bytes_after) = bench.log();
    let seconds = run.elapsed.as_secs_f64();
    println!("{BUCKETS} buckets, {} requests in {seconds:.1} s: {:?}", run.count(), run.statuses);
    println!(
        "p50 {:.2} ms, p99 {:.2} ms, longest {:.1} ms",
        run.percentile(50),
        run.percentile(99),
        run.percentile(100)
    );
    println!(
        "{:.1} entries/s, {:.0} KiB of log/s, {:.2} cores on all three nodes",
        (after - before) as f64 / seconds,
        bytes_after.saturating_sub(bytes) as f64 / 1024.0 / seconds,
        (bench.cpu() - cpu) / seconds
    );
}

/// The cost per request of thousands of callers that each send far less than one request per second, compared with busy
/// callers. Measured after every node has seen every caller.
fn tail() {
    let callers: u64 = std::env::var("KEYS").ok().and_then(|text| text.parse().ok()).unwrap_or(10_000);
    let bench = Bench::start(
        "  wide: { rate: 1000/s, burst: 3000, per: 'header:x-user', max_subjects: 1000000 }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [wide] }\n",
    );
    let addresses = bench.addresses();
    println!("| | requests/s | p50 ms | p99 ms | CPU µs | entries a request | answers |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | --- |");
    let row = |what: &str, addresses: &[String], users: u64, count: u64| {
        let ((before, _), cpu) = (bench.log(), bench.cpu());
        let mut run = ask(addresses, 24, "/limited", &bench.key, users, Pace::Count(count));
        let cpu = (bench.cpu() - cpu) * 1e6 / run.count() as f64;
        // The metric is updated twice per second.
        std::thread::sleep(Duration::from_secs(1));
        let entries = (bench.log().0 - before) as f64 / run.count() as f64;
        let (rate, p50, p99) = (run.count() as f64 / run.elapsed.as_secs_f64(), run.percentile(50), run.percentile(99));
        println!("| {what} | {rate:.0} | {p50:.2} | {p99:.2} | {cpu:.0} | {entries:.4} | {:?} |", run.statuses);
    };
    for (place, address) in addresses.iter().enumerate() {
        row(
            &format!("callers in turn, first seen by node {}", place + 1),
            std::slice::from_ref(address),
            callers,
            callers,
        );
    }
    // Alternate, so that drift affects both equally. Use several busy callers, so that each stays within its limit.
    for _ in 0..4 {
        row("30 busy callers", &addresses, 30, callers * 2);
        row("callers in turn", &addresses, callers, callers * 2);
    }
}

/// Log entries for 10,000 light callers under a monthly quota, each with 0.3 requests a second. Three minutes include
/// the first top-up of most shares.
fn quota() {
    let callers: u64 = std::env::var("KEYS").ok().and_then(|text| text.parse().ok()).unwrap_or(10_000);
    let bench = Bench::start(
        "  plan: { quota: 1000000/month, per: 'header:x-user', max_subjects: 1000000 }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [plan] }\n",
    );
    let addresses = bench.addresses();
    println!("| | requests/s | p99 ms | entries a request | responses |\n| --- | ---: | ---: | ---: | --- |");
    let row = |what: &str, addresses: &[String], pace: Pace| {
        let (before, _) = bench.log();
        let mut run = ask(addresses, 48, "/limited", &bench.key, callers, pace);
        // The last reports follow within 5 s.
        std::thread::sleep(Duration::from_secs(6));
        let entries = (bench.log().0 - before) as f64 / run.count() as f64;
        let (rate, p99) = (run.count() as f64 / run.elapsed.as_secs_f64(), run.percentile(99));
        println!("| {what} | {rate:.0} | {p99:.2} | {entries:.4} | {:?} |", run.statuses);
        entries
    };
    for address in &addresses {
        row("first seen by a node", std::slice::from_ref(address), Pace::Count(callers));
    }
    let pace = Pace::Open { rate: (callers * 3).div_ceil(10), during: Duration::from_secs(180) };
    let entries = row(&format!("{callers} light callers"), &addresses, pace);
    assert!(entries < 0.05, "{entries} log entries a request");
}

/// How much of its limit a caller gets when every node holds a share and the caller then bursts on all nodes at once.
fn burst() {
    const CALLERS: u64 = 10;
    let (burst, rate, during) = (600, 100, Duration::from_secs(3));
    let bench = Bench::start(
        &format!("  plan: {{ rate: {rate}/s, burst: {burst}, per: 'header:x-user', max_subjects: 1000 }}\n"),
        "  limited: { paths: ['/limited'], upstream: u, limits: [plan] }\n",
    );
    let addresses = bench.addresses();
    println!("| caller | admitted | of at most | |\n| ---: | ---: | ---: | ---: |");
    for caller in 0..CALLERS {
        for address in &addresses {
            ask_as(caller, std::slice::from_ref(address), 1, Pace::Count(2), &bench);
        }
        // Wait until those tokens have refilled and the shares are full.
        std::thread::sleep(Duration::from_millis(500));
        let run = ask_as(caller, &addresses, 12, Pace::Closed(during), &bench);
        let admitted = run.statuses.get(&200).copied().unwrap_or_default();
        let allowed = burst as f64 + rate as f64 * run.elapsed.as_secs_f64();
        println!("| {caller} | {admitted} | {allowed:.0} | {:.1} % |", admitted as f64 * 100.0 / allowed);
    }
}

/// Log entries while a flood spends a quota, and while it goes on.
fn spent() {
    let bench = Bench::start(
        "  plan: { quota: 1000/month, per: key }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [plan] }\n",
    );
    println!("| 5 s of a flood | entries | responses |\n| --- | ---: | --- |");
    for what in ["that spends the quota", "on the spent quota"] {
        let (before, _) = bench.log();
        let run = ask(&bench.addresses(), 48, "/limited", &bench.key, 1, Pace::Closed(Duration::from_secs(5)));
        println!("| {what} | {} | {:?} |", bench.log().0 - before, run.statuses);
    }
}

/// The first requests of 100 callers of a quota, beside 9,000 connections that flood another limit. It needs
/// `ulimit -n 20000`.
fn flood() {
    println!("| subjects of the flood | its responses | first requests | p50 ms | longest ms |");
    println!("| ---: | --- | --- | ---: | ---: |");
    for subjects in [1_000_000, 20_000] {
        let bench = &Bench::start(
            "  flooded: { rate: 1/s, per: 'header:x-user', max_subjects: 1000000 }
  plan: { quota: 1000/month, per: 'header:x-user', max_subjects: 1000 }\n",
            "  flooded: { paths: ['/flooded'], respond: {}, limits: [flooded] }
  limited: { paths: ['/limited'], respond: {}, limits: [plan] }\n",
        );
        let (addresses, mut first) = (&bench.addresses(), Run::default());
        let flood = std::thread::scope(|scope| {
            let flood = scope.spawn(|| {
                ask(addresses, 9_000, "/flooded", &bench.key, subjects, Pace::Closed(Duration::from_secs(20)))
            });
            std::thread::sleep(Duration::from_secs(6));
            let callers = (0..100).zip(addresses.chunks(1).cycle()).map(|(user, address)| {
                std::thread::sleep(Duration::from_millis(100));
                scope.spawn(move || ask_as(user, address, 1, Pace::Count(1), bench))
            });
            Vec::from_iter(callers).into_iter().for_each(|caller| first.add(caller.join().unwrap()));
            flood.join().unwrap()
        });
        let (p50, longest) = (first.percentile(50), first.percentile(100));
        println!("| {subjects} | {:?} | {:?} | {p50:.0} | {longest:.0} |", flood.statuses, first.statuses);
    }
}

/// Sends requests as one user.
fn ask_as(user: u64, addresses: &[String], connections: usize, pace: Pace, bench: &Bench) -> Run {
    ask(addresses, connections, "/limited", &bench.key, Users::One(user), pace)
}

/// Many keys with one request each: the cost of a key's first request compared with a warm one.
fn cold() {
    let count: u64 = std::env::var("KEYS").ok().and_then(|text| text.parse().ok()).unwrap_or(1_000_000);
    let bench = Bench::start(
        "  wide: { rate: 100/s, burst: 100, per: 'header:x-user', max_subjects: 1000000 }\n",
        "  limited: { paths: ['/limited'], upstream: u, limits: [wide] }\n",
    );
    let addresses = bench.addresses();
    let mut warm = Run::default();
    // Use enough users that each stays within its limit.
    for _ in 0..2 {
        warm = ask(&addresses, 48, "/limited", &bench.key, 480, Pace::Count(40_000));
    }
    println!("| | requests/s | p50 ms | p99 ms | answers |\n| --- | ---: | ---: | ---: | --- |");
    let row = |what: &str, run: &mut Run| {
        let rate = run.count() as f64 / run.elapsed.as_secs_f64();
        println!("| {what} | {rate:.0} | {:.2} | {:.2} | {:?} |", run.percentile(50), run.percentile(99), run.statuses);
    };
    row("warm", &mut warm);
    let (before, bytes) = bench.log();
    let mut first = ask(&addresses, 48, "/limited", &bench.key, u64::MAX, Pace::Count(count));
    let (after, bytes_after) = bench.log();
    row("the first of a key", &mut first);
    let mut light = ask(&addresses[..1], 1, "/limited", &bench.key, u64::MAX, Pace::Count(2_000));
    row("the first, one after the other", &mut light);
    println!(
        "{count} keys: {} entries, {:.0} bytes of log for each key (as far as the log was not purged meanwhile)",
        after - before,
        bytes_after.saturating_sub(bytes) as f64 / count as f64
    );
}

/// A call that reserves and settles by a header, compared with the same call under a plain limit, on a busy node.
fn settle() {
    const PAIRS: usize = 20_000;
    const CALLS: usize = 64;
    let tells_cost = |_: &_| Reply { headers: vec![("x-cost", "2".to_owned())], ..Reply::default() };
    let upstream = Upstream::at([127, 0, 0, 1].into(), 0, tells_cost);
    let cluster = Cluster::start_with(1, &[("QUORATE_ACCESS_LOG", "off"), ("QUORATE_GATEWAY_WORKERS", "1")]);
    let route = "upstream: u, authenticate: [none], policies: off, limits: [one]";
    cluster.ctl().apply(&format!(
        "defaults: {{ allowance_wait: 5s }}
upstreams: {{ u: {{ targets: ['{}'] }} }}
limits: {{ one: {{ rate: 1000000/s, per: route }} }}\nroutes:
  a: {{ paths: [/a], {route} }}
  b: {{ paths: [/b], {route}, cost: {{ reserve: 3, settle: 'header:x-cost' }} }}\n",
        upstream.url()
    ));
    let process = cluster.node(1).process.as_ref().expect("it runs").pid();
    let client = tests::Client::new(&cluster.node(1).gateway);
    let mut connections: Vec<_> = (0..CALLS).map(|_| client.connect().unwrap()).collect();
    let mut took = |path| rounds::worker_us(process, &mut connections, (0..CALLS).map(|_| get(path)).collect());
    let pair = |number: usize| {
        // Alternate which of the two goes first.
        let first = number.is_multiple_of(2).then(|| took("/a"));
        let settled = took("/b");
        (first.unwrap_or_else(|| took("/a")), settled)
    };
    let pairs: Vec<(f64, f64)> = (0..rounds::count(PAIRS)).map(pair).collect();
    println!("under a plain limit: {} µs a request", rounds::median(pairs.iter().map(|(plain, _)| *plain), 2));
    let more_ns = pairs.iter().map(|(plain, settled)| (settled - plain) * 1e3);
    println!("reserving and settling: {} ns more", rounds::median(more_ns, 0));
}
