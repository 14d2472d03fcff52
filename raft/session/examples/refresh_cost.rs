//! Measures the cost of tokens on a node: one admission under 1 to 8 limits, and the refresher's work per cycle when few
//! of many slots are in use.
//!
//! `cargo run --release -p session --example refresh_cost -- [SLOTS] [ACTIVE]`

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::indexing_slicing, reason = "an example that measures")]

use machine::{
    Name,
    allowance::{Acquire, AcquireReply, BucketId, Grant},
};
use session::local_tokens::{LocalTokens, RefreshSettings, Slot, TokenResult, admit};
use std::{hint::black_box, sync::Arc, time::Instant};

const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: 1_000_000,
    election_us: 500_000,
    idle_us: 500_000,
    patience_us: 2_000_000,
    return_us: 200_000,
    share_idle_us: 300_000_000,
};

fn main() {
    let number = |place: usize, otherwise: usize| std::env::args().nth(place).map_or(otherwise, |n| n.parse().unwrap());
    for limits in [1, 2, 3, 8] {
        cost_of_admit(limits);
    }
    cost_of_cycles(number(1, 100_000), number(2, 100));
}

fn cost_of_admit(limits: usize) {
    const TIMES: u32 = 1_000_000;
    let mut tokens = LocalTokens::new(1, 1, PACE);
    let parts: Vec<_> = (0..limits).map(|number| (tokens.slot(&id(number), u64::MAX, 0), 1)).collect();
    tokens.wait(&parts);
    let asked = tokens.collect(0).unwrap();
    tokens.accept(asked.request, &grant(&asked, 0, 1 << 40, u64::MAX / 2), 0);
    let start = Instant::now();
    for now_us in 0..TIMES {
        assert!(matches!(admit(black_box(&parts), u64::from(now_us)), TokenResult::Admitted { .. }));
    }
    println!("an admit under {limits} limits: {:?}", start.elapsed() / TIMES);
}

/// Measures refresher cycles while a worker holds all `slots`, of which `active` are in use.
fn cost_of_cycles(slots: usize, active: usize) {
    const CYCLES: u64 = 2_000;
    let mut tokens = LocalTokens::new(1, 1, PACE);
    let parts: Vec<[(Arc<Slot>, u64); 1]> =
        (0..slots).map(|number| [(tokens.slot(&id(number), 1_000_000, 0), 1)]).collect();
    let (mut now_us, mut allowance) = (0, 0);
    let mut cycles = |tokens: &mut LocalTokens, count: u64, what: &str| {
        let (mut spent_ns, mut asked, mut slowest_ns, mut dry) = (0, 0, 0, 0);
        for _ in 0..count {
            now_us += PACE.cycle_us;
            for part in parts.iter().take(active) {
                if admit(part, now_us) == TokenResult::Dry {
                    dry += 1;
                    tokens.wait(part);
                    tokens.done_waiting(part);
                    tokens.wait(part);
                }
            }
            let start = Instant::now();
            let acquire = tokens.collect(now_us);
            let took_ns = start.elapsed().as_nanos();
            spent_ns += took_ns;
            slowest_ns = slowest_ns.max(took_ns);
            if let Some(acquire) = acquire {
                asked += 1;
                let answer = grant(&acquire, allowance, 0, 2_000_000);
                allowance += answer.grants.len() as u64;
                tokens.accept(acquire.request, &answer, now_us);
                parts.iter().take(active).for_each(|part| tokens.done_waiting(part));
            }
        }
        println!(
            "{what}: collect {} ns in a cycle, {slowest_ns} at the most; {asked} requests, {dry} found dry in {count} cycles",
            spent_ns / u128::from(count)
        );
    };
    cycles(&mut tokens, CYCLES, &format!("{slots} slots held, {active} in use, first 10 s"));
    cycles(&mut tokens, CYCLES, &format!("{slots} slots held, {active} in use, next 10 s"));
}

/// Grants `amount` tokens for each wanted bucket, or everything wanted if `amount` is 0.
fn grant(asked: &Acquire, first: u64, amount: u64, ttl_us: u64) -> AcquireReply {
    let parts = asked.wants.iter().flat_map(|want| want.parts.iter().map(move |part| (part, want)));
    let grants = parts.zip(first..).map(|((part, want), allowance)| Grant {
        bucket: part.bucket.clone(),
        allowance,
        amount: if amount > 0 { amount } else { part.cost * (want.waiting + want.ahead) },
        ttl_us,
        left: 0,
    });
    AcquireReply { grants: grants.collect(), ..AcquireReply::default() }
}

fn id(number: usize) -> BucketId {
    BucketId { limit: Name::new("l").unwrap(), subject: number.to_be_bytes().as_slice().into() }
}
