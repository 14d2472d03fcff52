//! Measures the time that a limit adds to a warm request. Sends pairs of the same request to the same gateway over the
//! same connection, one with a cluster-wide limit and one without, in alternating order. System calls dominate a whole
//! request, so the result is the median of the differences over many pairs. The mean is printed beside it.
//!
//! The first result is for the ledger alone. The last compares calls that reserve and settle with a plain limit.
//!
//! `cargo bench -p gateway --bench limit [pairs]`. Without `--bench`, as in a test run, it sends only a few pairs.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    dead_code,
    reason = "a measurement fails by panicking, prints, and shares what tests use"
)]

#[path = "../tests/gateway/bank.rs"]
mod bank;
#[path = "../tests/gateway/harness.rs"]
mod harness;

use bank::Bank;
use harness::*;
use std::{sync::Arc, time::Instant};

const WARM_UP: usize = 2_000;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_measured = arguments.iter().any(|argument| argument == "--bench");
    let asked = arguments.iter().find_map(|argument| argument.parse().ok());
    let pairs = asked.unwrap_or(if is_measured { 100_000 } else { 200 });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(ledger(if is_measured { 300 } else { 1 }));
    for (what, limits) in [
        ("one limit of the cluster, per consumer", "[one]"),
        ("one limit of the cluster, per key", "[key]"),
        ("three limits of the cluster", "[one, key, route]"),
        ("one limit of this node, per consumer", "[here]"),
    ] {
        let route = format!("limits: {limits}");
        let mut differences = runtime.block_on(measure("", &route, pairs));
        differences.sort_unstable();
        let median = differences[differences.len() / 2];
        let middle = &differences[differences.len() / 10..differences.len() * 9 / 10];
        let mean = middle.iter().sum::<i64>() / i64::try_from(middle.len()).unwrap();
        println!("{what}: {median} ns more (median of {pairs} pairs), {mean} ns (mean of the middle four fifths)");
    }
    let told = "limits: [one], cost: { reserve: 3, settle: 'header:x-cost or 2' }";
    let mut differences = runtime.block_on(measure("limits: [one]", told, pairs));
    differences.sort_unstable();
    let median = differences[differences.len() / 2];
    println!("reserving and settling without a body: {median} ns more than a plain limit (median of {pairs} pairs)");
}

/// Compares the time to reserve and settle with the time to spend, in the ledger alone.
async fn ledger(batches: u32) {
    use allowances::{AllowanceCaps, TokenResult, admit, reserve};
    use machine::{Name, allowance::BucketId, limit::Rate, limit::Rule};
    let allowances = harness::allowances(7, AllowanceCaps::default());
    let name = Name::new("one").unwrap();
    let bank = Bank::default();
    let rule = Rule::Rate(Rate { tokens: 1_000_000_000, period_us: 1_000_000, burst: 1_000_000_000 });
    bank.add(name.clone(), rule);
    let _refresher = bank.serve(Arc::clone(&allowances));
    let slot = allowances.slot(&BucketId { limit: name, subject: b"acme".as_slice().into() }, 1_000_000_000).unwrap();
    let all = [(Arc::clone(&slot), 500_000_000)];
    let mut held = allowances.wait_reserving(&all, std::time::Duration::from_secs(10)).await.unwrap();
    held.pop().unwrap().settle(0, now_us());
    let parts = [(slot, 3)];
    let spending = quickest(batches, || assert!(matches!(admit(&parts, now_us()), TokenResult::Admitted { .. })));
    let reserving = quickest(batches, || {
        for reservation in reserve(&parts, now_us()).unwrap() {
            reservation.settle(2, now_us());
        }
    });
    println!("the ledger alone: {spending} ns to spend, {reserving} ns to reserve and settle");
}

/// Nanoseconds per call of `act` in the fastest batch. Other load on the machine slows down only some batches.
fn quickest(batches: u32, mut act: impl FnMut()) -> u128 {
    const BATCH: u32 = 10_000;
    let batch = |_| {
        let began = Instant::now();
        (0..BATCH).for_each(|_| act());
        began.elapsed().as_nanos() / u128::from(BATCH)
    };
    (0..batches).map(batch).min().unwrap()
}

fn now_us() -> u64 {
    clock::SystemClock.boot_us()
}

/// For each pair, how many nanoseconds longer a request takes on a route with the settings `other` than with `one`.
async fn measure(one: &str, other: &str, pairs: usize) -> Vec<i64> {
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.workers = 1;
    let allowances = Arc::clone(&with.allowances);
    let text = format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
limits:
  one: {{ rate: 10000000/s, per: consumer }}
  key: {{ rate: 10000000/s, per: key }}
  route: {{ rate: 10000000/s, per: [consumer, route] }}
  here: {{ rate: 10000000/s, per: consumer, scope: node }}
routes:
  free: {{ paths: [/free], upstream: u, policies: off, {one} }}
  held: {{ paths: [/held], upstream: u, policies: off, {other} }}
",
        upstream.url()
    );
    let mut cluster = Cluster::start_with(with, &text).await;
    let bank = Bank::default();
    bank.follow(&cluster.state);
    let _refresher = bank.serve(allowances);
    let key = cluster.create_key("acme", None, &[]).await.text();
    let mut client = Client::connect(cluster.address()).await;
    let mut took = async |path: &str| {
        let began = Instant::now();
        assert_eq!(client.get(path, &key).await.status, 200);
        i64::try_from(began.elapsed().as_nanos()).unwrap()
    };
    for _ in 0..WARM_UP.min(pairs) {
        took("/free").await;
        took("/held").await;
    }
    let mut differences = Vec::with_capacity(pairs);
    for pair in 0..pairs {
        // Alternate the order, so that neither route is always second.
        let (free, held) = if pair % 2 == 0 {
            let free = took("/free").await;
            (free, took("/held").await)
        } else {
            let held = took("/held").await;
            (took("/free").await, held)
        };
        differences.push(held - free);
    }
    differences
}
