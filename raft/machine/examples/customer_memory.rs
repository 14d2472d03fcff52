//! Measures the replicated state of customers that each have a role, an attribute, a key and a used monthly quota:
//! `cargo run --release -p machine --example customer_memory -- [CUSTOMERS]`.
//!
//! Consumers and keys are created one by one, as by a sign-up service, and all on one day. The state therefore also
//! holds two request ids for each customer, a full audit log and a full history. Each quota has one standing share.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "an example that measures"
)]

#[path = "shared/cluster.rs"]
mod shared;

use machine::{
    State,
    allowance::{Acquire, BucketId, Part, Want},
    bucket::Spent,
    limit::{Quota, Rule, Window},
    resource::Change,
};
use shared::{Cluster, customer, name, resident_bytes};

/// Buckets that one entry asks for.
const AT_ONCE: usize = 1_000;

fn main() {
    let customers: u64 = std::env::args().nth(1).map_or(1_000_000, |count| count.parse().unwrap());
    let mut cluster = Cluster::new();
    let rule = Rule::Quota(Quota { amount: 100_000, window: Window::Month });
    cluster.change(Change::PutLimit { name: name("monthly"), bytes: b"{}".as_slice().into(), rule });
    let mut before = resident_bytes();
    let mut row = |what: &str| {
        let now = resident_bytes();
        println!("{what}: {} bytes each, {} MiB in all", now.saturating_sub(before) / customers, now >> 20);
        before = now;
    };

    cluster.add_consumers(customers);
    row("consumers");
    cluster.add_keys(customers);
    row("keys");
    let mut shares = 0;
    for first in (0..customers).step_by(AT_ONCE) {
        let bucket = |number| BucketId { limit: name("monthly"), subject: customer(number).as_str().as_bytes().into() };
        let buckets: Vec<BucketId> = (first..customers).take(AT_ONCE).map(bucket).collect();
        let want =
            |bucket: &BucketId| Want { parts: vec![Part { bucket: bucket.clone(), cost: 1 }], waiting: 1, ahead: 0 };
        // A node that reports holding no share is granted one.
        let reports = buckets.iter().map(|bucket| (bucket.clone(), Spent::NO_SHARE)).collect();
        let wants = buckets.iter().map(want).collect();
        let acquire = Acquire { node: 1, incarnation: 1, request: first + 1, reports, wants };
        shares += cluster.enter(Vec::new(), vec![acquire]).answers[0].shares.len();
    }
    row("quotas");
    let State { registry, buckets, requests, .. } = &cluster.state;
    let counts = [registry.consumers.len(), registry.keys.len(), buckets.buckets.len()];
    assert_eq!(counts.map(|count| count as u64), [customers; 3]);
    println!("with {shares} shares and {} request ids", requests.len());
}
