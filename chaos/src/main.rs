//! `cargo run -p chaos -- run --seed S` injects faults into a cluster of real processes. `… -- sim --seeds N` does the
//! same to the pure core alone, in simulation. `… -- soak --minutes M` runs a long load test without faults.
//! `… -- life --seed S` lets an operator work on a cluster for simulated years.
#![allow(clippy::print_stdout, reason = "a command line tool")]

use anyhow::{Context as _, bail};
use chaos::{
    history::History,
    invariant::{self, Verdict},
    life, mutations,
    run::{self, Options},
    soak,
};
use clap::{Args, Parser, Subcommand};
use machine::limit::Rate;
use sim::{Mutation, Outcome, Scenario, Steady};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Inject faults into Quorate and check its guarantees.
#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Simulate the pure core (buckets, allowances, leases and fences), one run per seed.
    Sim {
        /// Number of runs.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// Seed of the first run.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// Inject this known bug, which must make runs fail. `list` prints all names.
        #[arg(long)]
        mutation: Option<String>,
        /// Scenario to run.
        #[arg(long, default_value = "chance", value_parser = Scenario::ALL.map(Scenario::as_str))]
        scenario: String,
    },
    /// Inject faults into a cluster of real processes and check its guarantees. Exit codes: 0 all checks passed, 1 a
    /// check failed, 2 inconclusive (a fault never took effect, or the machine failed).
    Run(Box<RunOptions>),
    /// Let an operator take random steps on a cluster of real processes, while the calendar moves by days. Exit codes
    /// are the same as for `run`.
    Life(LifeOptions),
    /// Inject known bugs one at a time, and check that the expected invariant detects each. Exits with 1 if a bug goes
    /// undetected.
    Mutations(MutationOptions),
    /// Print the overhead and unused capacity of limits in a simulation of three nodes under steady load.
    Figures,
    /// Run a soak test on three nodes with many clients, keys and buckets, including misbehaving clients. Measurements
    /// that must stay flat are compared between the first and last third of the run. Exit codes are the same as for
    /// `run`.
    Soak(SoakOptions),
    /// Check the recorded history of a run on real processes against all invariants.
    Check {
        /// Folder of the run.
        folder: PathBuf,
        /// Check only this invariant.
        #[arg(long)]
        only: Option<String>,
    },
}

#[derive(Args)]
struct LifeOptions {
    /// Seed for the steps.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of steps. A step takes ten simulated days on average.
    #[arg(long, default_value_t = 400)]
    steps: u64,
    /// Path to the `quorate` binary under test, with `quoratectl` beside it.
    /// [default: built by cargo with this program's profile, or `quorate` in $QUORATE_BIN_DIR]
    #[arg(long, value_name = "PROGRAM")]
    quorate: Option<PathBuf>,
    /// Binary of an older release, with its `quoratectl` beside it. The cluster starts with it, and is upgraded.
    #[arg(long, value_name = "PROGRAM")]
    from: Option<PathBuf>,
    /// Whether the nodes encrypt their data and backups. [default: for seeds 2, 3, 6, 7 and so on, if the programs can]
    #[arg(long, value_name = "true|false")]
    encrypted: Option<bool>,
    /// Take only these steps, separated by commas. [default: all]
    #[arg(long, value_delimiter = ',', value_name = "STEPS")]
    only: Vec<String>,
    /// Never take these steps, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "STEPS")]
    without: Vec<String>,
    /// Seconds that a condition may take before it counts as violated.
    #[arg(long, default_value_t = 90, value_name = "SECONDS")]
    patience: u64,
    /// Print each step, and keep the logs even if the run passes.
    #[arg(long)]
    verbose: bool,
}

#[derive(Args)]
struct MutationOptions {
    /// Path to a `quorate` binary built with `--features mutations`.
    #[arg(long)]
    quorate: PathBuf,
    /// Inject only these bugs, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Maximum number of seeds to try per bug, because OS scheduling is not reproducible.
    #[arg(long, default_value_t = 3)]
    seeds: u64,
}

#[derive(Args)]
struct SoakOptions {
    /// Seed for the actions of misbehaving clients and the timing of requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Sampling duration in minutes, after warm-up.
    #[arg(long, default_value_t = 60, conflicts_with = "seconds")]
    minutes: u64,
    /// Sampling duration in seconds, instead of --minutes.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of clients, each with one persistent connection.
    #[arg(long, default_value_t = 10_000)]
    connections: usize,
    /// Number of keys in the cluster.
    #[arg(long, default_value_t = 100_000)]
    keys: usize,
    /// Number of keys in use. Each has its own bucket of a global limit.
    #[arg(long, default_value_t = 10_000)]
    buckets: usize,
    /// Total requests per second, over all clients.
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Number of concurrent misbehaving clients. There are eight kinds.
    #[arg(long, default_value_t = 64)]
    bad: usize,
    /// Log entries between snapshots, so that a short run also compacts its log. 0 keeps the node's default.
    #[arg(long, default_value_t = 0)]
    snapshot_entries: u64,
    /// File to write the samples to, as JSON lines.
    #[arg(long)]
    samples: Option<PathBuf>,
}

impl SoakOptions {
    fn options(self) -> soak::Options {
        soak::Options {
            seed: self.seed,
            length: Duration::from_secs(self.seconds.unwrap_or(self.minutes.saturating_mul(60))),
            connections: self.connections,
            keys: self.keys,
            buckets: self.buckets,
            rate: self.rate,
            bad: self.bad,
            snapshot_entries: self.snapshot_entries,
            samples: self.samples,
        }
    }
}

#[derive(Args)]
struct RunOptions {
    /// Seed for the fault schedule and the clients' behaviour.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Duration of the fault phase in minutes.
    #[arg(long, default_value_t = 10, conflicts_with = "seconds")]
    minutes: u64,
    /// Duration of the fault phase in seconds, instead of --minutes.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of nodes, from 3 to 5.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=5))]
    nodes: u8,
    /// Path to the `quorate` binary under test.
    /// [default: built by cargo with this program's profile, or `quorate` in $QUORATE_BIN_DIR]
    #[arg(long)]
    quorate: Option<PathBuf>,
    /// Binary of an older release. All nodes start with it, and are upgraded and downgraded during the run. `last`
    /// builds the last release.
    #[arg(long, value_name = "PROGRAM")]
    from: Option<PathBuf>,
    /// Keep the history and logs even if the run passes.
    #[arg(long)]
    keep: bool,
    /// Fault kinds to inject, by name or name prefix, separated by commas. `none` disables faults. [default: all]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Run all nodes on loopback, without network namespaces. Fewer fault kinds are available.
    #[arg(long)]
    loopback: bool,
    /// Add a crowd under one rate: about 350 new callers a second on each node.
    #[arg(long)]
    crowd: bool,
    /// Parent folder for the run's folder. [default: the system's temporary folder]
    #[arg(long)]
    folder: Option<PathBuf>,
}

/// Load profiles that each vary one parameter.
const LOADS: [(&str, Steady); 9] = [
    ("burst 20 ms, twice the rate", load(1_000, 20, 2_000)),
    ("burst 40 ms, twice the rate", load(1_000, 40, 2_000)),
    ("burst 1 s, twice the rate", load(1_000, 1_000, 2_000)),
    ("burst 1 s, twenty times the rate", load(1_000, 1_000, 20_000)),
    ("burst 2 s, half the rate", load(1_000, 2_000, 500)),
    ("the same, ten times both", load(10_000, 20_000, 5_000)),
    ("burst 100 ms, half the rate", load(1_000, 100, 500)),
    ("a node crashes, twice the rate", Steady { crashes: true, ..load(1_000, 1_000, 2_000) }),
    ("a node crashes, half the rate", Steady { crashes: true, ..load(1_000, 2_000, 500) }),
];

const fn load(tokens: u64, burst: u64, per_second: u64) -> Steady {
    Steady { rate: Rate { tokens, period_us: 1_000_000, burst }, per_second, crashes: false }
}

/// Prints what limits cost under a steady load.
fn measure() -> anyhow::Result<()> {
    println!(
        "{:32} {:>8} {:>8} {:>9} {:>11} {:>6} {:>9}",
        "", "of rate", "unserved", "entries/s", "asks/node/s", "held", "stranded"
    );
    for (name, load) in LOADS {
        let figures = sim::figures::steady(1, load).map_err(anyhow::Error::msg)?;
        let most = load.rate.tokens.min(load.per_second) * figures.seconds;
        println!(
            "{name:32} {:>7.1}% {:>8} {:>9.1} {:>11.2} {:>6} {:>9}",
            figures.admitted as f64 * 100.0 / most as f64,
            figures.unavailable,
            figures.entries as f64 / figures.seconds as f64,
            figures.asked as f64 / figures.seconds as f64 / 3.0,
            figures.held_max,
            figures.stranded,
        );
    }
    Ok(())
}

/// Checks a recorded run against the invariants.
fn check(folder: &Path, only: Option<&str>) -> anyhow::Result<()> {
    let history = History::read(folder)?;
    println!(
        "{} events{}",
        history.events.len(),
        if history.complete { "" } else { "; the run did not come to its end" }
    );
    let mut broken = Vec::new();
    for invariant in invariant::all().iter().filter(|invariant| only.is_none_or(|only| only == invariant.name())) {
        let verdict = invariant.check(&history);
        println!("{:32} {verdict}", invariant.name());
        if matches!(verdict, Verdict::Violated { .. }) {
            broken.push(invariant.name());
        }
    }
    if !broken.is_empty() {
        bail!("broken: {}", broken.join(", "));
    }
    Ok(())
}

fn main() -> anyhow::Result<ExitCode> {
    match CommandLine::parse().what {
        What::Figures => measure()?,
        What::Check { folder, only } => check(&folder, only.as_deref())?,
        What::Run(options) => return Ok(on_processes(*options)),
        What::Life(options) => return Ok(live(options)),
        What::Mutations(MutationOptions { quorate, only, seed, seeds }) => {
            return Ok(ExitCode::from(u8::from(!mutations::prove(&quorate, &only, seed, seeds)?)));
        }
        What::Soak(options) => {
            return Ok(ExitCode::from(soak::verdict::print(&soak::run(&options.options())?).code()));
        }
        What::Sim { seeds, first, mutation, scenario } => {
            let found = Scenario::ALL.into_iter().find(|known| known.as_str() == scenario);
            simulate(found.with_context(|| format!("no scenario {scenario:?}"))?, first, seeds, mutation.as_deref())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn on_processes(options: RunOptions) -> ExitCode {
    let options = Options {
        seed: options.seed,
        length: Duration::from_secs(options.seconds.unwrap_or(options.minutes * 60)),
        nodes: usize::from(options.nodes),
        quorate: options.quorate,
        from: options
            .from
            .map(|from| if from == Path::new("last") { tests::releases::Release::last().quorate() } else { from }),
        keep: options.keep,
        faults: options.faults,
        loopback: options.loopback,
        crowd: options.crowd,
        folder: options.folder,
    };
    match run::run(&options) {
        Ok(conclusion) => ExitCode::from(conclusion.code()),
        Err(error) => {
            println!("Void: {error:#}; repeat it with\n  {}", options.repeat_line());
            ExitCode::from(run::Conclusion::Void.code())
        }
    }
}

fn live(options: LifeOptions) -> ExitCode {
    let LifeOptions { seed, steps, quorate, from, encrypted, only, without, patience, verbose } = options;
    let patience = Duration::from_secs(patience);
    let conclusion =
        life::run(&life::Options { seed, steps, quorate, from, encrypted, only, without, patience, verbose });
    let conclusion = conclusion.unwrap_or_else(|error| {
        println!("Void: {error:#}");
        run::Conclusion::Void
    });
    ExitCode::from(conclusion.code())
}

fn simulate(scenario: Scenario, first: u64, seeds: u64, mutation: Option<&str>) -> anyhow::Result<()> {
    if mutation == Some("list") {
        for mutation in Mutation::ALL {
            println!("{}", mutation.as_str());
        }
        return Ok(());
    }
    let mutation = match mutation {
        Some(name) => {
            let known = Mutation::ALL.iter().find(|mutation| mutation.as_str() == name);
            Some(*known.with_context(|| format!("no mutation {name:?}: `--mutation list` names them"))?)
        }
        None => None,
    };
    let started = Instant::now();
    let next = AtomicU64::new(first);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let outcomes: Vec<(u64, Outcome)> = std::thread::scope(|scope| {
        let worker = || {
            let mut outcomes = Vec::new();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= first.saturating_add(seeds) {
                    return outcomes;
                }
                outcomes.push((seed, sim::run(scenario, seed, mutation)));
            }
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap_or_default()).collect()
    });
    if outcomes.len() as u64 != seeds {
        bail!("{} of {seeds} runs ended in a panic", seeds - outcomes.len() as u64);
    }
    let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(|(_, outcome)| of(outcome)).sum::<u64>();
    let mut failed: Vec<_> =
        outcomes.iter().filter_map(|(seed, outcome)| Some((*seed, outcome.verdict.as_ref().err()?))).collect();
    failed.sort_unstable();
    for (seed, what) in failed.iter().take(10) {
        println!("seed {seed}: {what}\n  {}", sim::repeat_line(scenario, *seed, mutation));
    }
    println!(
        "{seeds} runs in {:.1} s: {} admitted, {} of them by one of {} shares, {} refused, {} isolated, {} without allowance, \
         {} writes fenced, {} log entries",
        started.elapsed().as_secs_f64(),
        sum(|outcome| outcome.admits),
        sum(|outcome| outcome.by_share),
        sum(|outcome| outcome.shares),
        sum(|outcome| outcome.refused),
        sum(|outcome| outcome.isolated),
        sum(|outcome| outcome.unavailable),
        sum(|outcome| outcome.writes),
        sum(|outcome| outcome.entries),
    );
    if !failed.is_empty() {
        bail!("{} of {seeds} runs broke a promise", failed.len());
    }
    Ok(())
}
