//! Measures the cost of global limits with three nodes in one process, over loopback without TLS, on real files. It
//! reports the latency of a bucket's first request and of a warm request, and how many requests are admitted as a
//! flood of new callers grows.
//!
//! `cargo run --release -p raft --example limit_cost -- [keys] [callers a second] [seconds]`; the files are in `TMPDIR`.

#![allow(
    clippy::cast_precision_loss,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement, run by hand"
)]

#[allow(dead_code, clippy::panic, reason = "the harness of the tests")]
#[path = "../tests/cluster"]
mod cluster {
    pub(crate) mod harness;
}

use allowances::{Allowances, Clock, Slot, TokenResult, admit};
use cluster::harness::{Cluster, Real, request};
use machine::{
    Actor, Command, Name,
    allowance::BucketId,
    limit::{Rate, Rule},
    resource::Change,
};
use raft::{Fence, Handle};
use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

const RULE: Rule = Rule::Rate(Rate { tokens: 100_000, period_us: 1_000_000, burst: 100_000 });

/// How long the gateway waits for tokens by default, less the usual age of its lease.
const WAIT: Duration = Duration::from_millis(3_300);

fn id(kind: &str, number: u64) -> BucketId {
    let subject = format!("{kind}-{number:012}").into_bytes().into();
    BucketId { limit: Name::new("per-key").unwrap(), subject }
}

fn slot(allowances: &Allowances, id: &BucketId) -> Vec<(Arc<Slot>, u64)> {
    vec![(allowances.slot(id, RULE.burst()).unwrap(), 1)]
}

async fn spend(allowances: &Allowances, parts: &[(Arc<Slot>, u64)]) -> TokenResult {
    match admit(parts, Real.boot_us()) {
        TokenResult::Dry => allowances.wait(parts, WAIT).await,
        verdict => verdict,
    }
}

fn last_index(nodes: &[Handle]) -> u64 {
    nodes.iter().map(|node| node.local().last_index).max().unwrap()
}

fn log_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir.join("log")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

/// Measures the log writes of one node from a starting point.
struct Written<'a> {
    nodes: &'a [Handle],
    dir: &'a Path,
    index: u64,
    bytes: u64,
    began: Instant,
}

impl<'a> Written<'a> {
    fn since_now(nodes: &'a [Handle], dir: &'a Path) -> Self {
        Self { nodes, dir, index: last_index(nodes), bytes: log_bytes(dir), began: Instant::now() }
    }

    fn print(&self) {
        let seconds = self.began.elapsed().as_secs_f64();
        let entries = last_index(self.nodes) - self.index;
        let bytes = log_bytes(self.dir).saturating_sub(self.bytes);
        println!("{:>12.0} entries/s {:>12.0} bytes/s", entries as f64 / seconds, bytes as f64 / seconds);
    }
}

/// Sends one request per key, `at_once` at a time. Returns the sorted latencies.
async fn cold(node: &Handle, kind: &'static str, keys: u64, at_once: u64) -> Vec<Duration> {
    let next = Arc::new(AtomicU64::new(0));
    let tasks: Vec<_> = (0..at_once)
        .map(|_| {
            let (allowances, next) = (node.allowances(), Arc::clone(&next));
            tokio::spawn(async move {
                let mut took = Vec::new();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= keys {
                        return took;
                    }
                    let began = Instant::now();
                    let parts = slot(&allowances, &id(kind, number));
                    // A request that waits too long is rejected. Its latency shows this, so the result is ignored.
                    spend(&allowances, &parts).await;
                    took.push(began.elapsed());
                }
            })
        })
        .collect();
    let mut took = Vec::new();
    for task in tasks {
        took.extend(task.await.unwrap());
    }
    took.sort_unstable();
    took
}

/// Sends `per_second` requests over all nodes, each from a new caller, without waiting for responses. Returns how many
/// were admitted.
async fn flood(nodes: &[Handle], per_second: u64, time: Duration) -> u64 {
    let (admitted, kind) = (Arc::new(AtomicU64::new(0)), format!("flood-{per_second}"));
    let (mut made, began) = (0, Instant::now());
    while began.elapsed() < time {
        while made < (began.elapsed().as_secs_f64() * per_second as f64) as u64 && began.elapsed() < time {
            let (allowances, admitted) = (nodes[made as usize % nodes.len()].allowances(), Arc::clone(&admitted));
            if let Some(slot) = allowances.slot(&id(&kind, made), RULE.burst()) {
                tokio::spawn(async move {
                    let is_admitted = matches!(spend(&allowances, &[(slot, 1)]).await, TokenResult::Admitted { .. });
                    admitted.fetch_add(is_admitted.into(), Ordering::Relaxed);
                });
            }
            made += 1;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    admitted.load(Ordering::Relaxed)
}

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut number = |or: u64| arguments.next().and_then(|text| text.parse().ok()).unwrap_or(or);
    let (keys, flood_rate, seconds) = (number(20_000), number(10_000), number(5));
    let cluster = Cluster::of(3).await;
    let nodes: Vec<_> = (1..=3).map(|id| cluster.node(id)).collect();
    let name = Name::new("per-key").unwrap();
    let changes = vec![Change::PutLimit { name, bytes: b"{}".as_slice().into(), rule: RULE }];
    let command = Command::ApplyResources { validated_against: 0, changes };
    let root = Actor::Operator(Name::new("root").unwrap());
    nodes[0].propose(request(), root, command, Fence::None).await.unwrap();

    let follower = nodes.last().unwrap();
    let allowances = follower.allowances();
    let parts = slot(&allowances, &id("warm", 0));
    // Measures bursts of 256 requests that fit into the node's allowance. No limit refills as fast as a tight loop
    // spends, and a request that finds no tokens is not a warm request.
    let (mut warm, mut took, began) = (0_u64, Duration::ZERO, Instant::now());
    while began.elapsed() < Duration::from_secs(3) {
        let run = Instant::now();
        let admitted = (0..256).all(|_| matches!(admit(&parts, Real.boot_us()), TokenResult::Admitted { .. }));
        if admitted {
            (warm, took) = (warm + 256, took + run.elapsed());
        } else {
            let _ = spend(&allowances, &parts).await;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("warm: {:.0} ns each, a reading of the clock included", took.as_nanos() as f64 / warm as f64);

    for (kind, through, at_once) in
        [("a", &nodes[0], 1), ("b", follower, 1), ("c", &nodes[0], 256), ("d", follower, 256)]
    {
        let written = Written::since_now(&nodes, &cluster.seats[&1].dir);
        let keys = if at_once == 1 { keys.min(500) } else { keys };
        let took = cold(through, kind, keys, at_once).await;
        let at = |part: usize| took[(took.len() * part / 100).min(took.len() - 1)];
        let at_leader = through.local().leader == Some(through.local().node);
        print!("first requests of {keys} keys, {at_once} at once, at the leader {at_leader}: ");
        print!("{:.2?} p50, {:.2?} p99, {:.2?} max", at(50), at(99), at(100));
        written.print();
    }

    for per_second in [1, 2, 4, 8].map(|times| times * flood_rate) {
        let written = Written::since_now(&nodes, &cluster.seats[&1].dir);
        let admitted = flood(&nodes, per_second, Duration::from_secs(seconds)).await;
        print!("{per_second} new callers/s: {} admitted/s", admitted / seconds);
        written.print();
        tokio::time::sleep(WAIT).await;
    }
    println!("terms: {}", nodes[0].local().term);
    for node in nodes {
        node.stop().await;
    }
}
