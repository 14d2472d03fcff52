//! A shared limit under many different callers, on three gateways. Each request names its caller in a header, and stays
//! far below the limit. Gateways, clients and upstream share both cores.

use crate::{
    cpu::{self, Used},
    load::{Callers, Load, Pace, Protocol, Shape, Target},
    options::Options,
    peer::{Rule, crowd_cluster},
    site::Site,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    net::SocketAddr,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};
use tests::{Cluster, client::get, cluster::Node, partition::Links, process::resident_bytes, programs};

/// The name in `--rows`, the text for `--help`, and the function.
pub type Experiment = (&'static str, &'static str, fn(&Options));

/// All experiments. They run only if named.
pub const EXPERIMENTS: [Experiment; 10] = [
    ("crowd-busy", "1,000 busy callers under a rate", |it| cost(it, &GENEROUS, among(1_000))),
    ("crowd-rate", "100,000 callers under a rate", |it| cost(it, &RATE, among(100_000))),
    ("crowd-new", "Each request from a new caller, under a rate", |it| cost(it, &RATE, NEW)),
    ("crowd-quota", "100,000 callers under a quota", |it| cost(it, &QUOTA, among(100_000))),
    ("crowd-known", "50,000 callers under a quota that have called before", |it| cost(it, &QUOTA, KNOWN)),
    ("first-request", "A caller's first request, across a round trip of 70 ms", first_request),
    ("ceiling-rate", "More and more new callers under a rate, until requests fail", |it| ceiling(it, &RATE)),
    ("ceiling-quota", "The same under a quota", |it| ceiling(it, &QUOTA)),
    ("soak-rate", "Memory and disk while callers come and go under a rate", |it| soak(it, &RATE)),
    ("soak-quota", "The same under a quota", |it| soak(it, &QUOTA)),
];

const RATE: Rule = Rule { gateways: 3, rate: 1, burst: 30, for_each_caller: Some("rate: 60/min, burst: 30") };
const GENEROUS: Rule = Rule { gateways: 3, rate: 1_000, burst: 1_000, for_each_caller: Some("rate: 1000/s") };
/// Redis runs the same script as for a rate, and keeps nothing on disk.
const QUOTA: Rule = Rule { for_each_caller: Some("quota: 100000/month"), ..GENEROUS };

const NEW: Callers = among(1 << 50);
/// They call before the rounds, until all but 1 % have called each gateway.
const KNOWN: Callers = among(50_000);
/// Nodes report the use of a quota within this time after a round.
const REPORTS: Duration = Duration::from_secs(6);
/// The peers that count each caller exactly. The last is the one that ratios refer to.
const PEERS: [&str; 3] = ["quorate", "baseline", "nginx-redis-bucket"];
/// The route's action where no peer is compared.
const RESPOND: &str = "respond: { status: 200 }";

const fn among(present: u64) -> Callers {
    Callers { present, requests_each: u64::MAX, connections: 300 }
}

/// Runs the experiments that the options name.
pub fn run(options: &Options) {
    for (_, title, experiment) in &options.crowds {
        cpu::move_to(&cores(options));
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).expect("the open file limit");
        println!("\n## {title}\n");
        experiment(options);
    }
}

/// Loads the peers in turn, and prints the medians of the rounds. Only [`KNOWN`] callers get a warm-up.
fn cost(options: &Options, rule: &Rule, callers: Callers) {
    let site = Site::start(Shape::Small);
    let chosen = PEERS.iter().filter_map(|name| options.peers.iter().find(|peer| peer.name() == *name));
    let mut all = Vec::new();
    for peer in chosen.filter(|peer| peer.version().is_some()) {
        let gateways = peer.together(rule, &site, &cores(options)).expect("a shared limit").expect("it starts");
        if callers == KNOWN {
            let load = start(&site, gateways.gateways(), callers, Pace::Closed);
            while load.count().done < 5 * callers.present * gateways.gateways().len() as u64 {
                assert_eq!(load.count().failed, 0, "{} fails requests", peer.name());
                sleep(Duration::from_millis(100));
            }
            load.stop();
            sleep(REPORTS);
        }
        all.push((peer.name(), gateways, Vec::new(), 0, 0));
    }
    for _ in 0..options.rounds {
        for (_, gateways, rounds, failed, resident) in &mut all {
            let processes = gateways.processes().into_iter().flat_map(cpu::tree).collect::<Vec<_>>();
            let (before, began) = (Used::by_all(&processes), Instant::now());
            let load = start(&site, gateways.gateways(), callers, Pace::Closed);
            sleep(options.window);
            let (count, seconds) = (load.count(), began.elapsed().as_secs_f64());
            load.stop();
            if rule.for_each_caller == QUOTA.for_each_caller {
                sleep(REPORTS);
            }
            let cpu_us = Used::by_all(&processes).since(&before) * 1e6 / count.done.max(1) as f64;
            rounds.push((cpu_us, count.done as f64 / seconds));
            *failed += count.limited + count.refused + count.failed;
            *resident = processes.into_iter().map(resident_bytes).sum::<u64>();
        }
    }
    println!("| | CPU µs/request | × {} | requests/s | not 200 | MiB |", PEERS[2]);
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    let bar = all.iter().find(|peer| peer.0 == PEERS[2]).map(|peer| &peer.2);
    for (name, _, rounds, failed, resident) in &all {
        let ratio = bar.map(|bar| median(rounds.iter().zip(bar).map(|(own, bar)| own.0 / bar.0)));
        let ratio = ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
        let (cpu_us, rate) = (median(rounds.iter().map(|it| it.0)), median(rounds.iter().map(|it| it.1)));
        println!("| {name} | {cpu_us:.0} | {ratio} | {rate:.0} | {failed} | {} |", resident >> 20);
    }
}

/// The latency on a distant follower, without a crowd and after the near nodes have had one for `--seconds`.
fn first_request(options: &Options) {
    let site = Site::start(Shape::Small);
    println!("| limit | new callers/s elsewhere | first request, ms | second request, ms |");
    println!("| --- | ---: | ---: | ---: |");
    for rule in [&RATE, &QUOTA] {
        let links = Links::default();
        let cluster = quorate(&site, rule, |node| {
            node.environment.push(("QUORATE_TIMING", "wan".to_owned()));
            links.attach(node);
        });
        let far = cluster.leader() % 3 + 1;
        links.delay(cluster.node(far), Duration::from_millis(35));
        for rate in [0, options.rate] {
            let mut near = addresses(&cluster);
            near.remove(far - 1);
            let load = (rate > 0).then(|| start(&site, near, NEW, Pace::Open(rate)));
            sleep(options.window);
            let mut connection = cluster.node(far).client().connect().expect("a connection");
            let mut ms = |caller: u32| {
                let began = Instant::now();
                connection.send(get("/").key(&format!("far-{rate}-{caller}"))).ok();
                began.elapsed().as_secs_f64() * 1e3
            };
            let pairs: Vec<(f64, f64)> = (0..21).map(|caller| (ms(caller), ms(caller))).collect();
            let (first, second) = (median(pairs.iter().map(|it| it.0)), median(pairs.iter().map(|it| it.1)));
            println!("| {} | {rate} | {first:.1} | {second:.1} |", rule.for_each_caller.unwrap_or_default());
            drop(load.map(Load::stop));
        }
    }
}

/// Offers `--rate` new callers a second for `--seconds`, and then a quarter more, until the cluster does not keep up.
/// Each step has a new cluster.
fn ceiling(options: &Options, rule: &Rule) {
    let site = Site::start(Shape::Small);
    println!("| offered/s | admitted/s | 503 | no response | p99 ms | in use: leader | node | buckets | warning |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | --- |");
    for rate in std::iter::successors(Some(options.rate), |rate| Some(rate + rate.div_ceil(4))) {
        let cluster = quorate(&site, rule, |_| {});
        // Enough for every request to wait until it gets 503.
        let callers = Callers { connections: (rate as usize * 3).min(9_000), ..NEW };
        let load = start(&site, addresses(&cluster), callers, Pace::Open(rate));
        load.record();
        sleep(options.window);
        let metrics: String = cluster.nodes.iter().map(|node| node.ops().send(get("/metrics")).text()).collect();
        let count = load.count();
        let latencies = load.stop();
        let highest = |series: &str| {
            let lines = metrics.lines().filter(|line| line.starts_with(series));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).fold(0.0, f64::max)
        };
        let [leader, node, buckets] = ["leader", "node", "buckets"]
            .map(|part| highest(&format!("{}{{part=\"{part}\"}}", metric_names::LIMIT_CAPACITY_USED_RATIO)));
        let admitted = count.done as f64 / count.offered.max(1) as f64;
        println!(
            "| {rate} | {:.0} | {} | {} | {} | {leader:.2} | {node:.2} | {buckets:.2} | {} |",
            admitted * f64::from(rate),
            count.refused,
            count.failed,
            latencies.get(latencies.len() * 99 / 100).map_or(0, |nanoseconds| nanoseconds / 1_000_000),
            if highest(metric_names::LIMIT_NEAR_CAPACITY) > 0.0 { "yes" } else { "no" },
        );
        if count.refused > 0 || admitted < 0.8 {
            break;
        }
    }
}

/// Sends `--rate` requests a second for `--seconds`. 10,000 callers are present, and each leaves after about 10 requests.
fn soak(options: &Options, rule: &Rule) {
    const LINES: u32 = 30;
    let site = Site::start(Shape::Small);
    let cluster = quorate(&site, rule, |_| {});
    let callers = Callers { requests_each: 10, ..among(10_000) };
    let (load, began) = (start(&site, addresses(&cluster), callers, Pace::Open(options.rate)), Instant::now());
    println!("| s | admitted | not 200 | memory of all nodes, MiB | their disks, MiB |");
    println!("| ---: | ---: | ---: | ---: | ---: |");
    for line in 0..=LINES {
        sleep((options.window * line / LINES).saturating_sub(began.elapsed()));
        let pids = cluster.nodes.iter().map(|node| node.process.as_ref().expect("it runs").pid());
        let disks = Command::new("du").arg("-smc").args(cluster.nodes.iter().map(Node::data_dir)).output().expect("du");
        let (count, disks) = (load.count(), String::from_utf8_lossy(&disks.stdout));
        println!(
            "| {:.0} | {} | {} | {} | {} |",
            began.elapsed().as_secs_f64(),
            count.done,
            count.limited + count.refused + count.failed,
            pids.map(resident_bytes).sum::<u64>() >> 20,
            disks.split_whitespace().nth_back(1).unwrap_or_default(),
        );
    }
    load.stop();
}

fn quorate(site: &Site, rule: &Rule, change: impl Fn(&mut Node)) -> Cluster {
    crowd_cluster(programs::quorate(), rule, site, RESPOND, change)
}

fn start(site: &Site, addresses: Vec<SocketAddr>, callers: Callers, pace: Pace) -> Load {
    let (shape, keys, authority) = (Shape::Crowd(callers), vec![Callers::KEY.to_owned()], site.certificate.clone());
    Load::start(&Target { addresses, protocol: Protocol::Plain, shape, keys, authority }, pace).expect("connections")
}

fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.nodes.iter().map(|node| node.gateway.parse().expect("an address")).collect()
}

fn cores(options: &Options) -> String {
    format!("{},{}", options.gateway_core, options.load_core)
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut all: Vec<f64> = values.collect();
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}
