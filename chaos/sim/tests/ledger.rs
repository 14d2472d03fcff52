//! The usage ledger: the real state machine and three real nodes, with edits, rollbacks, deletions, credit, window
//! ends, elections, crashes and lost messages. `world` makes the moves, and `checks` compares the bills with the calls.
//!
//! `QUORATE_LEDGER_SEEDS=1000 cargo test --release -p sim ledger -- --ignored` runs more seeds.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

mod checks;
mod world;

use world::{BillingBug, BillingRun};

const SEEDS: u64 = 48;

#[test]
#[ignore = "simulations"]
fn bills_match_the_calls_whatever_operators_and_faults_do() {
    let seeds = std::env::var("QUORATE_LEDGER_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let failure = |seed| BillingRun::new(seed, None).run().err().map(|why| format!("seed {seed}: {why}"));
    let failures: Vec<String> = (0..seeds).filter_map(failure).take(8).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "planted-bugs"]
fn each_bug_is_found() {
    for (bug, failure) in [
        (BillingBug::OwnFailuresAreUse, "overbilled"),
        (BillingBug::NotItemized, "overbilled"),
        (BillingBug::ShadowStopsCounting, "not billed"),
        (BillingBug::StopIsNotReported, "deducted from the next window"),
        (BillingBug::TokensOutliveEdits, "spent after an edit"),
    ] {
        let failures = || (0..SEEDS).filter_map(|seed| BillingRun::new(seed, Some(bug)).run().err());
        assert!(failures().any(|it| it.starts_with(failure)), "{bug:?}: {:?}", failures().take(3).collect::<Vec<_>>());
    }
}
