//! Simulation of whole nodes: openraft, gRPC and the sessions of 3 to 100 nodes, on simulated networks, clocks and
//! disks. Each seed runs in its own process. Everything in `raft`, `storage` and below is real, with the product's
//! timing profile. TCP, time, disks, threads (everything runs on one), TLS and the gateway are not real. The `gateway`
//! module imitates the gateway's workers, with the same order of steps as the product.
//!
//!     cargo run --profile test -p whole -- --seeds 200
//!     cargo run --release -p whole -- --seeds 5 --nodes 100 --voters 5 --regions 3
//!
//! This is a program and not a library, because it irreversibly replaces the operating system's randomness and time
//! with seeded ones for the whole process. After a run, the exact checks in `check` and the invariants of `chaos` are
//! applied to the history.
#![allow(clippy::print_stdout, reason = "a command line tool")]

mod address;
mod admin;
mod charged;
mod check;
mod clock;
mod crowd;
mod customer;
mod disk;
mod gateway;
mod life;
mod log;
mod measure;
mod mutation;
mod network;
mod old_disk;
mod plan;
mod record;
mod run;
mod seat;
mod shape;
mod streams;
mod world;

use anyhow::{Context as _, bail};
use clap::Parser;
use mutation::Mutation;
use rand::SeedableRng as _;
use record::Figures;
use shape::Shape;
use std::{
    process::{Command, ExitCode, Stdio},
    sync::atomic::{AtomicU64, Ordering},
};

/// Simulate whole nodes, with one run per seed and one process per run.
#[derive(Parser)]
struct CommandLine {
    /// Run only this seed, in the current process.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Number of seeds to run, each in its own process.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Number of processes to run in parallel.
    #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
    jobs: usize,
    /// Inject this known bug, which must make some seeds fail. `list` prints all names.
    #[arg(long)]
    mutation: Option<String>,
    /// Stop after the first seed that fails.
    #[arg(long)]
    until_found: bool,
    #[command(flatten)]
    shape: Shape,
}

fn main() -> anyhow::Result<ExitCode> {
    let mut line = CommandLine::parse();
    if line.mutation.as_deref() == Some("list") {
        for mutation in Mutation::ALL {
            println!("{}", mutation.as_str());
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mutation = match &line.mutation {
        Some(name) => {
            let known = Mutation::ALL.iter().find(|mutation| mutation.as_str() == name);
            Some(*known.with_context(|| format!("no mutation {name:?}: `--mutation list` names them"))?)
        }
        None => None,
    };
    line.shape.old_disk |= mutation == Some(Mutation::SurveyUnanswered);
    if let (Some(voters), Some(nodes)) = (line.shape.voters, line.shape.nodes)
        && u64::from(voters) > nodes
    {
        bail!("{voters} voters need at least as many nodes: raise --nodes");
    }
    match line.seed {
        Some(seed) => Ok(one(seed, mutation, line.shape)),
        None => many(&line, mutation),
    }
}

/// Runs one seed, and prints its violations followed by a line of statistics.
fn one(seed: u64, mutation: Option<Mutation>, shape: Shape) -> ExitCode {
    // Must come before anything uses randomness: hash map keys, election timeouts, the order of tasks.
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    if let Some(targets) = std::env::var("RUST_LOG").ok().filter(|targets| !targets.is_empty()) {
        log::begin(&targets);
    }
    let outcome = run::run(seed, mutation, shape);
    for line in &outcome.measurements {
        println!("{line}");
    }
    for violation in &outcome.violations {
        println!("seed {seed}: {violation}");
    }
    println!("{}", said(&outcome.figures, outcome.trace));
    if outcome.violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        println!("  {}", run::repeat_line(seed, mutation, shape));
        ExitCode::FAILURE
    }
}

fn said(figures: &Figures, trace: u64) -> String {
    format!(
        "figures {} trace {trace:016x}",
        figures.numbers().map(|(name, number)| format!("{name}={number}")).join(" ")
    )
}

/// Runs many seeds, each in its own process, `--jobs` at a time.
fn many(line: &CommandLine, mutation: Option<Mutation>) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe().context("this program's own file")?;
    let next = AtomicU64::new(line.first);
    let end = line.first.saturating_add(line.seeds);
    let runs: Vec<anyhow::Result<Vec<(u64, bool, String)>>> = std::thread::scope(|scope| {
        let worker = || -> anyhow::Result<Vec<(u64, bool, String)>> {
            let mut runs = Vec::new();
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= end {
                    return Ok(runs);
                }
                let mut command = Command::new(&program);
                command.args(["--seed", &seed.to_string()]).args(line.shape.arguments()).stdin(Stdio::null());
                if let Some(mutation) = mutation {
                    command.args(["--mutation", mutation.as_str()]);
                }
                let ran = command.output().context("a run could not be started")?;
                let said = String::from_utf8_lossy(&ran.stdout).into_owned();
                if !ran.status.success() {
                    print!("{said}{}", String::from_utf8_lossy(&ran.stderr));
                    if !said.contains("--seed") {
                        println!("seed {seed}: {}\n  {}", ran.status, run::repeat_line(seed, mutation, line.shape));
                    }
                    if line.until_found {
                        next.store(end, Ordering::Relaxed);
                    }
                }
                runs.push((seed, ran.status.success(), said));
            }
        };
        let workers: Vec<_> = (0..line.jobs.max(1)).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or_else(|_| bail!("a thread panicked"))).collect()
    });
    let runs: Vec<Vec<(u64, bool, String)>> = runs.into_iter().collect::<anyhow::Result<_>>()?;
    let runs: Vec<_> = runs.into_iter().flatten().collect();
    let failed = runs.iter().filter(|(_, held, _)| !held).count();
    let mut total = Figures::default();
    for (_, _, said) in &runs {
        for (name, number) in said.split_whitespace().filter_map(|word| word.split_once('=')) {
            total.add(name, number.parse().unwrap_or(0));
        }
    }
    let numbers = total.numbers().map(|(name, number)| format!("{number} {name}"));
    println!("{} runs, {failed} broke a promise: {}", runs.len(), numbers.join(", "));
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
