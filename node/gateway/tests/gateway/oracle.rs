//! The request oracle: generated routes and requests, judged by an independent model and by markers.
//! `docs/internals/request-oracle.md` describes it.
//!
//!     QUORATE_SEEDS=0..8000 cargo test -p gateway --test gateway oracle::seeds -- --include-ignored --nocapture

#![allow(clippy::print_stdout, reason = "a long run reports as it goes")]

mod case;
mod client;
mod content;
mod draw;
mod files;
mod inherited;
mod laws;
mod model;
mod reach;
mod rig;
mod spelling;

use case::{Habit, Permits, RequestCase};
use laws::Breach;
use parking_lot::Mutex;
use reach::Reach;
use std::{collections::BTreeMap, panic::AssertUnwindSafe};

const FIXED_SEEDS: &str = "0..150";
/// From this many seeds on, a run must meet everything in `reach.rs`.
const LONG_RUN: u64 = 6_000;
const REPLAYS_MAX: usize = 200;
const RAREST_SHOWN: usize = 60;
/// Cases mostly wait.
const THREADS: usize = 3;

#[test]
#[ignore = "generated"]
fn seeds_keep_every_law() {
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| FIXED_SEEDS.to_owned());
    let [first, end] = <[&str; 2]>::from(range.split_once("..").unwrap()).map(|bound| bound.parse::<u64>().unwrap());
    let (seeds, reach, failed) = (Mutex::new(first..end), Mutex::default(), Mutex::new(BTreeMap::<_, Vec<u64>>::new()));
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| seeds.lock().next()) {
                    if let Err((law, how)) = check(&draw::case(seed), &reach) {
                        println!("seed {seed} breaks `{law}`: {}", how.lines().next().unwrap());
                        failed.lock().entry(law).or_default().push(seed);
                    }
                }
            });
        }
    });
    let (reach, failed): (Reach, _) = (reach.into_inner(), failed.into_inner());
    println!(
        "{} of {} requests were admitted. Reasons not seen: {}",
        reach.admitted,
        reach.requests,
        reach.unseen_reasons().join(" ")
    );
    let rarest = reach.rarest();
    println!("Met least often: {:?}", &rarest[..RAREST_SHOWN]);
    for (law, seeds) in &failed {
        let (case, how) = shrunk(draw::case(seeds[0]), law);
        let file = files::file(&model::ModelState::new(&case), &Default::default());
        println!(
            "\nQUORATE_SEEDS={}..{} `{law}`, {how}\nresources: {file}\ncase: {}",
            seeds[0],
            seeds[0] + 1,
            serde_json::json!(case)
        );
    }
    assert!(failed.is_empty(), "{failed:?}");
    assert!(end - first < 100 || reach.admitted * 10 >= reach.requests * 4, "too few requests are admitted");
    assert!(end - first < LONG_RUN || rarest[0].0 > 0, "never met: {}", rarest[0].1);
}

/// Each line is a case as a failed run has printed it.
#[test]
fn cases_that_found_faults_keep_every_law() {
    for line in include_str!("oracle/found.jsonl").lines() {
        if let Err((law, how)) = check(&serde_json::from_str(line).unwrap(), &Mutex::default()) {
            panic!("`{law}`, {how}\ncase: {line}");
        }
    }
}

fn check(case: &RequestCase, reach: &Mutex<Reach>) -> Result<(), Breach> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let ran = std::panic::catch_unwind(AssertUnwindSafe(|| runtime.block_on(rig::run(case))));
    let ran = ran.map_err(|panic| ("the case ends", format!("{:?}", panic.downcast_ref::<String>())))?;
    let (seen, records) = ran.map_err(|error| ("apply accepts the routes", error))?;
    laws::judge(case, &seen, &records, &mut reach.lock())
}

/// The smallest case found that breaks the same law, and how it does.
fn shrunk(mut case: RequestCase, law: &str) -> (RequestCase, String) {
    let breach = |case: &RequestCase| check(case, &Mutex::default()).err().filter(|(other, _)| *other == law);
    let Some((_, mut how)) = breach(&case) else { return (case, "which did not repeat".to_owned()) };
    let mut kept = 0;
    for _ in 0..REPLAYS_MAX {
        let Some(smaller) = simpler(&case).into_iter().nth(kept) else { break };
        match breach(&smaller) {
            Some((_, other)) => (case, how) = (smaller, other),
            None => kept += 1,
        }
    }
    (case, how)
}

/// The case without one of its parts, for each part.
fn simpler(case: &RequestCase) -> Vec<RequestCase> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut RequestCase)| {
        let mut changed = case.clone();
        change(&mut changed);
        all.extend((serde_json::json!(changed) != serde_json::json!(case)).then_some(changed));
    };
    (0..case.steps.len()).rev().for_each(|at| add(&|case| drop(case.steps.remove(at))));
    (0..case.routes.len()).rev().for_each(|at| add(&|case| drop(case.routes.remove(at))));
    add(&|case| case.inherits = false);
    for (at, route) in case.routes.iter().enumerate() {
        route.options.iter().for_each(|option| add(&|case| case.routes[at].options.retain(|other| other != option)));
        add(&|case| case.routes[at].permits = Permits::Off);
    }
    for (at, step) in case.steps.iter().enumerate() {
        step.twists.iter().for_each(|twist| add(&|case| case.steps[at].twists.retain(|other| other != twist)));
        step.intent
            .proofs
            .keys()
            .for_each(|spot| add(&|case| case.steps[at].intent.proofs.retain(|other, _| other != spot)));
        add(&|case| (case.steps[at].pause, case.steps[at].edit) = (None, None));
        add(&|case| (case.steps[at].habit, case.steps[at].leaves) = (Habit::Length, false));
    }
    all
}
