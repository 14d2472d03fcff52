//! The history oracle: generated histories of admin commands run on a real node, beside a model that is written from
//! the manual. `docs/internals/history-oracle.md` has the laws and the commands.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod accounts;
mod exceptions;
mod files;
mod generate;
mod mistakes;
mod model;
mod neighbours;
mod predictions;
mod reach;
mod run;
mod shrink;
mod site;
mod step;
mod wire;

use run::Failure;
use std::{collections::BTreeMap, env, fs, ops::Range, sync::Mutex, thread};
use step::Step;

/// The seeds of every build.
const FIXED_SEEDS: Range<u64> = 0..8;
/// From this many seeds on, a run must reach everything.
const LONG_RUN: u64 = 1_000;

#[test]
#[ignore = "generated"]
fn generated_histories_keep_the_laws() {
    let seeds = seeds_or(FIXED_SEEDS);
    let (mut reach, mut groups) = (reach::Reach::default(), BTreeMap::<_, Vec<_>>::new());
    let results = in_parallel(seeds.clone(), |seed| {
        let (reach, failure) = run::run(&generate::history(seed));
        (seed, reach, failure.inspect(|failure| eprintln!("seed {seed}: {}", failure.group())))
    });
    for (seed, reached, failure) in results {
        reach.add(reached);
        failure.into_iter().for_each(|failure| groups.entry(failure.group()).or_default().push((seed, failure)));
    }
    let gaps = reach.gaps();
    eprintln!("{}\nNever reached: {gaps:?}", reach.summary());
    let failed = in_parallel(groups.into_iter(), |(group, failures)| {
        let count = failures.len();
        let (seed, failure) = failures.into_iter().min_by_key(|(_, failure)| failure.steps.len()).unwrap();
        let failure = shrink::shrink(failure, setting("QUORATE_REPLAYS", if seeds == FIXED_SEEDS { 0 } else { 200 }));
        let case = format!("{}/history-{seed}.jsonl", env!("CARGO_TARGET_TMPDIR"));
        let lines = failure.steps.iter().map(|step| serde_json::to_string(step).unwrap() + "\n");
        fs::write(&case, lines.collect::<String>()).unwrap();
        eprintln!("\n{count} failed like QUORATE_SEEDS={seed}..{}, saved as {case}\n{}", seed + 1, report(&failure));
        group
    });
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(seeds.end - seeds.start < LONG_RUN || gaps.is_empty(), "never reached: {gaps:#?}");
}

#[test]
#[ignore = "generated"]
fn stored_histories_keep_the_laws() {
    let cases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/histories/cases")).unwrap();
    let failures = in_parallel(cases.map(|entry| entry.unwrap().path()), |path| {
        let text = fs::read_to_string(&path).unwrap();
        let steps: Vec<Step> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        run::run(&steps).1.map(|failure| format!("{}\n{}\n", path.display(), report(&failure)))
    });
    let failures: String = failures.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{failures}");
}

fn report(failure: &Failure) -> String {
    format!("{}\n{}\n{}", failure.transcript.join("\n"), failure.group(), failure.breach.2)
}

fn seeds_or(fixed: Range<u64>) -> Range<u64> {
    env::var("QUORATE_SEEDS").map_or(fixed, |text| {
        let (first, end) = text.split_once("..").expect("QUORATE_SEEDS=FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    })
}

fn setting(name: &str, default: usize) -> usize {
    env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Histories mostly wait, so more run at once than a machine has cores.
fn in_parallel<T, R: Send>(items: impl Iterator<Item = T> + Send, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let items = Mutex::new(items);
    let worker = || Vec::from_iter(std::iter::from_fn(|| items.lock().unwrap().next()).map(&work));
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..setting("QUORATE_JOBS", 3)).map(|_| scope.spawn(worker)));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}
