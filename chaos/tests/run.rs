//! A short seeded run on real processes. Use `cargo run -p chaos -- run` for longer ones.
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

#[path = "run/life.rs"]
mod life;
#[path = "run/undo.rs"]
mod undo;

use chaos::run::{Conclusion, Options, run};
use std::time::Duration;

fn options(seed: u64, seconds: u64, faults: &[&str]) -> Options {
    Options {
        seed,
        length: Duration::from_secs(seconds),
        nodes: 3,
        quorate: Some(tests::programs::quorate().to_owned()),
        from: None,
        keep: false,
        faults: faults.iter().map(|name| (*name).to_owned()).collect(),
        loopback: false,
        crowd: false,
        folder: None,
    }
}

/// No disk faults: moving a node to its own disk and back takes too long for such a short run.
const KINDS: [&str; 10] = ["kill", "pause", "cut", "loss", "slow", "calendar", "clock", "leader", "member", "snapshot"];

/// Retries a void run once, because a fault may fail to take effect on a busy machine.
fn green(options: &Options) -> Conclusion {
    match run(options).expect("the cluster starts") {
        Conclusion::Void => run(options).expect("the cluster starts"),
        other => other,
    }
}

#[test]
#[ignore = "chaos"]
fn a_cluster_keeps_its_promises_while_it_is_broken() {
    tests::calendar::avoid_midnight();
    assert_eq!(green(&options(4, 45, &KINDS)), Conclusion::Green);
}

#[test]
fn a_fault_that_there_is_not_is_refused() {
    let error = run(&options(1, 1, &["earthquake"])).expect_err("there is no such fault").to_string();
    assert!(error.contains("no fault \"earthquake\": there are kill,"), "{error}");
}
