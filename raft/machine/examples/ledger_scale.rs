//! Measures the usage ledger of many customers with closed months, and the midnight at which their windows end:
//! `cargo run --release -p machine --example ledger_scale -- [CUSTOMERS] [MONTHS]`.
//!
//! Each customer has a plan, a key, a record for each month, and use in the open one. A node keeps the state before each
//! entry for its readers, so this does too.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::print_stdout, reason = "an example that measures")]

#[path = "shared/cluster.rs"]
mod shared;

use machine::{
    Actor, Command,
    allowance::{Acquire, BucketId, Part, Want},
    bucket::Spent,
    limit::{Quota, Rule, Window},
    resource::Change,
};
use shared::{Cluster, customer, name, resident_bytes};
use std::time::{Duration, Instant};

/// Buckets that one entry asks for.
const AT_ONCE: usize = 1_000;

fn main() {
    let number = |place: usize, default: u64| std::env::args().nth(place).map_or(default, |it| it.parse().unwrap());
    let (customers, months) = (number(1, 1_000_000), number(2, 13));
    let mut cluster = Cluster::new();
    let rule = Rule::Quota(Quota { amount: 100_000, window: Window::Month });
    cluster.change(Change::PutLimit { name: name("monthly"), bytes: br#"{"per":"consumer"}"#.as_slice().into(), rule });
    cluster.add_consumers(customers);
    cluster.add_keys(customers);
    println!("consumers and keys: {} MiB", resident_bytes() >> 20);
    for _ in 0..months {
        use_quotas(&mut cluster, customers);
        cluster.start = Window::Month.end(cluster.state.at.wall).0;
        let (began, mut entries) = (Instant::now(), Vec::new());
        while entries.is_empty() || cluster.state.buckets.ledger.is_due(cluster.state.at.wall) {
            let (before, began) = (cluster.state.clone(), Instant::now());
            cluster.ask(Actor::Node(1), Command::ClosePeriods);
            drop(before);
            entries.push(began.elapsed());
        }
        entries.sort_unstable();
        let [median, longest]: [Duration; 2] = [entries[entries.len() / 2], entries[entries.len() - 1]];
        println!(
            "{} records, {} MiB; midnight: {:.1?} in {} entries, median {median:.1?}, longest {longest:.1?}",
            cluster.state.buckets.ledger.records_kept(),
            resident_bytes() >> 20,
            began.elapsed(),
            entries.len(),
        );
    }
    use_quotas(&mut cluster, customers);
    println!("with an open month: {} MiB", resident_bytes() >> 20);
}

/// Every customer makes one request.
fn use_quotas(cluster: &mut Cluster, customers: u64) {
    for first in (0..customers).step_by(AT_ONCE) {
        let bucket = |number| BucketId { limit: name("monthly"), subject: customer(number).as_str().as_bytes().into() };
        let want = |number| Want { parts: vec![Part { bucket: bucket(number), cost: 1 }], waiting: 1, ahead: 0 };
        let wants = (first..customers).take(AT_ONCE).map(want).collect();
        let acquire = Acquire { node: 1, incarnation: 1, request: cluster.index, reports: Vec::new(), wants };
        let grants = cluster.enter(Vec::new(), vec![acquire]).answers.remove(0).grants;
        let close =
            |it: machine::allowance::Grant| (it.bucket, Spent { allowance: it.allowance, spent: 1, close: true });
        let reports = grants.into_iter().map(close).collect();
        let acquire = Acquire { node: 1, incarnation: 1, request: cluster.index, reports, wants: Vec::new() };
        cluster.enter(Vec::new(), vec![acquire]);
    }
}
