//! The life test: years of a cluster's life in minutes. An operator who has only the shipped programs takes random
//! steps, and the calendar moves by days between them. Every few steps the faults heal and the probes run.
//!
//! This file has the sequence and the report. [`step`] lists what the operator does, [`probe`] what must hold, and
//! [`coverage`] which step uses each write, command and setting of the product.
#![expect(
    clippy::indexing_slicing,
    reason = "into JSON, where a missing field is null, and into the machines, by a place that the site has listed"
)]

mod billing;
mod calendar;
mod catalog;
pub mod coverage;
mod journal;
mod operator;
pub mod probe;
mod programs;
mod site;
pub mod step;
mod traffic;

use crate::run::{Conclusion, report::say};
use anyhow::{Context as _, ensure};
use operator::Life;
use probe::Violation;
use sim::random::Random;
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};
use step::Step;

/// Steps after which the operator's habits are drawn again.
const SEASON: u64 = 50;
/// The fewest and the most steps between two runs of the probes.
const PROBES_EVERY: (u64, u64) = (8, 24);

/// Options for a life.
#[derive(Clone, Debug)]
pub struct Options {
    /// Determines the steps. Their timing, and so the leader that they meet, may differ between runs.
    pub seed: u64,
    /// How many steps to take.
    pub steps: u64,
    /// The `quorate` binary, with `quoratectl` beside it. If `None`, cargo builds both next to this program.
    pub quorate: Option<PathBuf>,
    /// The binary of an older release, with its `quoratectl` beside it. The cluster starts with it.
    pub from: Option<PathBuf>,
    /// Whether the nodes encrypt their data and backups. If `None`, the seed decides.
    pub encrypted: Option<bool>,
    /// Take only these steps; all if empty.
    pub only: Vec<String>,
    /// Never take these steps.
    pub without: Vec<String>,
    /// How long a condition may take before it counts as violated.
    pub patience: Duration,
    /// Print each step, and keep the run's folder even if the run passes.
    pub verbose: bool,
}

impl Options {
    /// The command line that repeats the run.
    #[must_use]
    pub fn repeat_line(&self) -> String {
        let mut line = format!("cargo run --release -p chaos -- life --seed {} --steps {}", self.seed, self.steps);
        for (option, program) in [("--quorate", &self.quorate), ("--from", &self.from)] {
            line.extend(program.iter().map(|program| format!(" {option} {}", program.display())));
        }
        line.extend(self.encrypted.map(|encrypted| format!(" --encrypted {encrypted}")));
        for (option, names) in [("--only", &self.only), ("--without", &self.without)] {
            line.extend((!names.is_empty()).then(|| format!(" {option} {}", names.join(","))));
        }
        line
    }

    fn steps(&self) -> anyhow::Result<Vec<&'static Step>> {
        let names: Vec<&str> = step::ALL.iter().map(|step| step.name).collect();
        for name in self.only.iter().chain(&self.without) {
            ensure!(names.contains(&name.as_str()), "no step {name:?}: there are {}", names.join(", "));
        }
        let lists = |names: &[String], step: &Step| names.iter().any(|name| name == step.name);
        let is_wanted = |step: &&Step| (self.only.is_empty() || lists(&self.only, step)) && !lists(&self.without, step);
        Ok(step::ALL.iter().filter(is_wanted).collect())
    }
}

/// Lives once, and prints the report.
///
/// # Errors
/// If an option is invalid or this machine failed before the cluster started. The run then has no result.
pub fn run(options: &Options) -> anyhow::Result<Conclusion> {
    let mut steps = options.steps()?;
    let began = Instant::now();
    let folder = std::env::temp_dir().join(format!("quorate-chaos-life-{}-{}", options.seed, std::process::id()));
    fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let mut life = Life::new(options, &folder)?;
    let form = if life.site.keys.is_empty() { "" } else { ", encrypted" };
    say(&format!("seed {}: {} steps{form}; {}", options.seed, options.steps, folder.display()));
    for (what, need) in steps.iter().map(|step| (step.name, step.need)).chain(probe::NEEDS) {
        if let Some(why) = life.site.lacks(need) {
            say(&format!("skipped: {what}: {why}"));
        }
    }
    steps.retain(|step| life.site.lacks(step.need).is_none());
    ensure!(!steps.is_empty(), "none of the steps can be taken");

    let lived = live(&mut life, options, &steps);
    let never: Vec<&str> = step::ALL.iter().map(|step| step.name).filter(|name| !life.journal.has(name)).collect();
    say(&format!("never taken: {}", if never.is_empty() { "none".to_owned() } else { never.join(", ") }));
    say(&life.sizes.to_string());
    let (taken, days) = (life.journal.number, life.calendar.days);
    say(&format!("{taken} steps, {days} simulated days, {} s", began.elapsed().as_secs()));
    let Err(error) = lived else {
        drop(life);
        if !options.verbose {
            let _ = fs::remove_dir_all(&folder);
        }
        say("Green");
        return Ok(Conclusion::Green);
    };
    say(&life.journal.shortened());
    let conclusion = if error.is::<Violation>() { Conclusion::Violated } else { Conclusion::Void };
    say(&format!("{conclusion:?} at step {taken} of seed {}: {error:#}", options.seed));
    if let Some(untruth) = error.downcast_ref().and_then(|violation| probe::untruth_after(&mut life, violation)) {
        say(&untruth.to_string());
    }
    fs::write(folder.join("steps.txt"), life.journal.whole())?;
    say(&format!("All steps and the nodes' logs are in {}. Repeat it with", folder.display()));
    say(&format!("  {}", options.repeat_line()));
    Ok(conclusion)
}

fn live(life: &mut Life, options: &Options, steps: &[&'static Step]) -> anyhow::Result<()> {
    life.journal.begin("install", false, 0);
    step::install(life)?;
    let mut plan = Random::new(options.seed);
    let mut habits = Vec::new();
    let mut probes_at = plan.between(PROBES_EVERY.0, PROBES_EVERY.1);
    for number in 1..=options.steps {
        if number % SEASON == 1 {
            habits = draw_habits(&mut plan, steps);
        }
        let step = *plan.pick(&habits).context("a season has steps")?;
        // A stream of its own, so that a retry in one step does not change the later steps.
        life.random = Random::new(plan.next());
        life.journal.number = number;
        step.take(life)?;
        life.journal.begin("calendar", true, life.calendar.days);
        traffic::spend(life, 2);
        billing::note_crashes(life);
        calendar::advance(life)?;
        if number == probes_at || number == options.steps {
            probe::all(life, number == options.steps)?;
            probes_at = number + plan.between(PROBES_EVERY.0, PROBES_EVERY.1);
        }
    }
    Ok(())
}

/// Draws a subset of the steps, and lists each as often as its weight. A fault that needs the same three steps in a
/// row is rare among all steps, and likely in a season that has little else (Groce and others, "Swarm Testing").
fn draw_habits(random: &mut Random, steps: &[&'static Step]) -> Vec<&'static Step> {
    let per_mille = random.between(200, 700);
    let mut habits = Vec::new();
    while habits.is_empty() {
        for step in steps {
            if random.chance(per_mille) {
                habits.extend(std::iter::repeat_n(*step, step.weight << random.between(0, 3)));
            }
        }
    }
    habits
}
