//! One run on real processes: start a cluster, put it under load, inject seeded faults, heal them, wait for recovery,
//! and check the recorded history. This file has the overall sequence. The parts are in `run/`, and the checks in
//! [`crate::invariant`].
#![expect(clippy::indexing_slicing, reason = "by the name of a field, into JSON: what is not there is null")]

pub mod cluster;
pub mod fault;
pub mod finale;
pub mod network;
pub mod observer;
pub mod operator;
pub mod relay;
pub mod report;
pub mod schedule;
pub mod witness;
pub mod workload;

use crate::{
    history::{History, Recorder, Run, WRITTEN_FOLDER, What},
    invariant,
};
use anyhow::{Context as _, ensure};
use cluster::{Cluster, Wanted};
use fault::Kind;
use observer::Observers;
use report::{Report, say};
use schedule::Schedule;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use workload::Workload;

/// Options for a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Determines the fault schedule and the clients' behaviour.
    pub seed: u64,
    /// The duration of the fault phase. Recovery and checking take extra time.
    pub length: Duration,
    /// How many nodes.
    pub nodes: usize,
    /// The `quorate` binary. If `None`, cargo builds it next to this program.
    pub quorate: Option<PathBuf>,
    /// The binary of an older release. All nodes start with it, and some are upgraded and downgraded during the run.
    pub from: Option<PathBuf>,
    /// Keep the run's folder even if the run passes.
    pub keep: bool,
    /// Fault kinds, by name or name prefix; all if empty.
    pub faults: Vec<String>,
    /// No network namespaces, even if they are permitted.
    pub loopback: bool,
    /// Add a crowd of callers under one rate.
    pub crowd: bool,
    /// The parent directory of the run's folder.
    pub folder: Option<PathBuf>,
}

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// Every check passed, under all scheduled faults that this machine permits.
    Green,
    /// A check failed.
    Violated,
    /// No result: a scheduled fault never took effect, or the history is incomplete.
    Void,
}

impl Conclusion {
    /// The exit code.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Green => 0,
            Self::Violated => 1,
            Self::Void => 2,
        }
    }
}

impl Options {
    /// The command line that reproduces the run.
    #[must_use]
    pub fn repeat_line(&self) -> String {
        let mut line = format!("cargo run -p chaos -- run --seed {} --seconds {}", self.seed, self.length.as_secs());
        line += &format!(" --nodes {}", self.nodes);
        if let Some(quorate) = &self.quorate {
            line += &format!(" --quorate {}", quorate.display());
        }
        if let Some(from) = &self.from {
            line += &format!(" --from {}", from.display());
        }
        if !self.faults.is_empty() {
            line += &format!(" --faults {}", self.faults.join(","));
        }
        if self.crowd {
            line += " --crowd";
        }
        if self.loopback {
            line += " --loopback";
        }
        line
    }

    fn kinds(&self) -> anyhow::Result<Vec<Kind>> {
        // Without an older release there is nothing to upgrade from. With one, all nodes need the same timing.
        let possible = |kind: &&Kind| !kind.name.starts_with(if self.from.is_some() { "timing" } else { "upgrade" });
        let possible: Vec<Kind> = fault::ALL.iter().filter(possible).copied().collect();
        for name in self.faults.iter().filter(|name| *name != "none") {
            ensure!(
                possible.iter().any(|kind| kind.name.starts_with(name.as_str())),
                "no fault {name:?}: there are {}",
                possible.iter().map(|kind| kind.name).collect::<Vec<_>>().join(", ")
            );
        }
        let wanted =
            |kind: &Kind| self.faults.is_empty() || self.faults.iter().any(|name| kind.name.starts_with(name.as_str()));
        Ok(possible.into_iter().filter(wanted).collect())
    }
}

/// Runs once.
///
/// # Errors
/// If the cluster did not start or this machine failed. The run then has no result.
pub fn run(options: &Options) -> anyhow::Result<Conclusion> {
    let kinds = options.kinds()?;
    let folder = folder(options)?;
    let quorate = match &options.quorate {
        Some(quorate) => quorate.clone(),
        None => build(&["quorate"])?,
    };
    let (recorder, writer) = Recorder::begin(&folder)?;
    let wanted = Wanted {
        nodes: options.nodes,
        quorate: &quorate,
        older: options.from.as_deref(),
        folder: &folder,
        loopback: options.loopback,
    };
    let mut cluster = Cluster::start(&wanted, recorder.clone())?;
    let nodes = cluster.ids(&cluster.members());
    recorder.record(What::Run(Run { seed: options.seed, nodes, lease_us: LEASE_US, election_us: ELECTION_US }));
    if let Err(why) = cluster.network.bridge() {
        say(&format!("fewer faults than there could be: {why}"));
    }

    let upstream = witness::start(cluster.network.own(), recorder.clone());
    let observers = Observers::start(&cluster.seats, &recorder);
    // An older release does not end the streams of a partitioned node.
    let mut workload = Workload::start(&cluster, &upstream.url(), options.seed, options.from.is_none())?;
    if options.crowd {
        workload.start_crowd(&cluster, options.seed)?;
    }

    let mut report = Report::default();
    let mut schedule = Schedule::plan(options.seed, options.length, &kinds);
    say(&format!(
        "seed {}: {} nodes, {} faults in {} s; {}",
        options.seed,
        options.nodes,
        schedule.len(),
        options.length.as_secs(),
        folder.display()
    ));
    report.faults = schedule.carry_out(&mut cluster, |cluster| watch(cluster, &mut report.broken));
    workload.stop();
    if options.from.is_some() {
        finale::upgrade(&mut cluster, &mut report.broken);
    }
    recorder.record(What::Healed);

    // The final checks are pointless unless the cluster converged.
    if finale::converge(&mut cluster, &mut report.broken) {
        finale::ask_everything(&cluster, &workload.shared, options.seed);
        // An older release counts what a node held as used.
        if options.from.is_none() {
            report.void.extend(finale::read_quotas(&cluster).err());
        }
        finale::read_audit(&cluster, &mut report.void);
    }
    watch(&mut cluster, &mut report.broken);
    drop(observers);
    finale::keep_metrics(&cluster);
    finale::stop(&mut cluster, &mut report.broken);
    finale::read_access_logs(&folder.join(WRITTEN_FOLDER), &workload.shared)?;
    drop((cluster, upstream));
    report.counts = workload.shared.counts();
    if options.crowd && options.from.is_none() && !report.counts.contains_key(workload::crowd::DIVIDED) {
        report.void.push("the crowd was too slow to divide its rate".to_owned());
    }
    drop(workload);
    let events = recorder.end(writer)?;
    report.counts.insert("events in all".to_owned(), events);
    judge(&folder, &mut report)?;
    report.print(options, &folder);
    let conclusion = report.conclusion();
    if conclusion == Conclusion::Green && !options.keep {
        let _ = fs::remove_dir_all(&folder);
    }
    Ok(conclusion)
}

/// The values of the `lan` timing profile.
const LEASE_US: u64 = 2_000_000;
const ELECTION_US: u64 = 600_000;

/// Reports as a finding any node that exits without a fault to explain it.
fn watch(cluster: &mut Cluster, broken: &mut Vec<String>) {
    broken.append(&mut cluster.broken);
    for (node, expected, how) in cluster.ended() {
        if !expected {
            say(&format!("node {node} has ended by itself"));
            broken.push(how);
        }
    }
}

fn judge(folder: &Path, report: &mut Report) -> anyhow::Result<()> {
    let history = History::read(folder)?;
    report.verdicts = invariant::all().iter().map(|invariant| (invariant.name(), invariant.check(&history))).collect();
    Ok(())
}

fn folder(options: &Options) -> anyhow::Result<PathBuf> {
    let parent = options.folder.clone().unwrap_or_else(std::env::temp_dir);
    let folder = parent.join(format!("quorate-chaos-{}-{}", options.seed, std::process::id()));
    fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    Ok(folder)
}

/// Builds these packages with the same cargo profile as this program, and returns the path of `quorate`.
pub(crate) fn build(packages: &[&str]) -> anyhow::Result<PathBuf> {
    if let Some(folder) = std::env::var_os("QUORATE_BIN_DIR") {
        return Ok(PathBuf::from(folder).join("quorate"));
    }
    let this = std::env::current_exe()?;
    // Next to the `chaos` binary, or one folder above its test binaries.
    let folder = this.ancestors().skip(1).find(|folder| !folder.ends_with("deps")).context("target/<profile>")?;
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        // Unoptimised, idle nodes would take most of a small machine.
        Some("debug") | None => "test",
        Some(profile) => profile,
    };
    let status = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--quiet", "--profile", profile])
        .args(packages.iter().flat_map(|package| ["--package", package]))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .env("CARGO_TARGET_DIR", folder.parent().context("target")?)
        .status()
        .context("cargo runs")?;
    ensure!(status.success(), "cargo could not build quorate");
    Ok(folder.join("quorate"))
}
