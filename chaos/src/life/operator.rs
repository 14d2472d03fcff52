//! The operator: what they know of the cluster, and how they run a command, wait for a condition and restart a node.

use super::{
    Options,
    billing::Billing,
    calendar::Calendar,
    catalog::Catalog,
    journal::Journal,
    probe::{Promise, Sizes},
    site::{COMMAND_LIMIT, Fault, Site},
    step::{Colleague, Key, PlaceLimit, Team},
    traffic::{Backend, Bill},
};
use anyhow::Context as _;
use rustix::process::Signal;
use serde_json::Value;
use sim::random::Random;
use std::{
    collections::BTreeSet,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};
use tests::{Ran, occupancy::Occupancy, process::Process};

/// The first pause between two tries, and the longest. A try may start a program, which takes a core for 0.1 s.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Errors that end by themselves while a majority of the voters is healthy.
const TRANSIENT: [&str; 2] = ["disk_full", "overloaded"];

/// The state of one run.
#[derive(Debug)]
pub struct Life {
    pub site: Site,
    pub backend: Backend,
    /// The upstream behind the limit on requests in flight.
    pub occupancy: Occupancy,
    /// That limit, while it exists.
    pub place_limit: Option<PlaceLimit>,
    pub calendar: Calendar,
    pub journal: Journal,
    pub random: Random,
    pub catalog: Catalog,
    pub bill: Bill,
    pub billing: Billing,
    pub sizes: Sizes,
    /// The operator's context file, relative to the run's folder.
    pub context: String,
    pub customers: Vec<String>,
    /// The customers' keys that are not revoked. Some have expired.
    pub keys: Vec<Key>,
    /// The key that the next probe revokes.
    pub doomed: Key,
    /// The secrets that were revoked last.
    pub revoked: Vec<String>,
    pub colleagues: Vec<Colleague>,
    pub team: Team,
    /// The changes of settings that every node is meant to have.
    pub changes: BTreeSet<usize>,
    /// If set, the next write is killed after this time, and repeated.
    pub interruption: Option<Duration>,
    /// Whether the last write had a try with an unknown outcome. It may then have been applied twice.
    pub is_unsure: bool,
    /// The notices of the last write.
    pub warnings: String,
    /// The promise that a failed command or wait breaks.
    pub at_stake: Promise,
    pub patience: Duration,
    names: u64,
}

impl Life {
    pub fn new(options: &Options, folder: &Path) -> anyhow::Result<Self> {
        let mut site = Site::new(options, folder)?;
        let backend = Backend::start(site.network.own());
        site.receiver = backend.url();
        Ok(Self {
            catalog: Catalog::new(&folder.join("files"))?,
            occupancy: Occupancy::start(site.network.own()),
            place_limit: None,
            site,
            backend,
            calendar: Calendar::default(),
            journal: Journal::new(options.verbose),
            random: Random::new(options.seed),
            bill: Bill::default(),
            billing: Billing::default(),
            sizes: Sizes::default(),
            context: String::new(),
            customers: Vec::new(),
            keys: Vec::new(),
            doomed: Key::default(),
            revoked: Vec::new(),
            colleagues: Vec::new(),
            team: Team::default(),
            changes: BTreeSet::new(),
            interruption: None,
            is_unsure: false,
            warnings: String::new(),
            at_stake: Promise::NoDeadEnd,
            patience: options.patience,
            names: 0,
        })
    }

    /// A name that this run has not used.
    pub fn fresh(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    pub fn name(&self, place: usize) -> String {
        self.site.machines[place].name.clone()
    }

    pub fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        self.random.pick(from).cloned()
    }

    /// A running member without a fault.
    pub fn any_healthy(&mut self) -> anyhow::Result<usize> {
        self.pick(&self.site.healthy()).context("no member is healthy")
    }

    /// Runs `action` with another promise at stake.
    pub fn under<T>(&mut self, promise: Promise, action: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.at_stake, promise);
        let outcome = action(self);
        self.at_stake = before;
        outcome
    }

    /// Runs `action` without notes in the journal, and without an interruption.
    pub fn quietly<T>(&mut self, action: impl FnOnce(&mut Self) -> T) -> T {
        let before = (std::mem::replace(&mut self.journal.is_muted, true), self.interruption.take());
        let outcome = action(self);
        (self.journal.is_muted, self.interruption) = before;
        outcome
    }

    /// Waits until `condition` holds. Its error says what it found instead.
    pub fn until<T>(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> anyhow::Result<T> {
        let (began, mut pause) = (Instant::now(), PAUSES.0);
        loop {
            let is_last = began.elapsed() > self.patience;
            let outcome = condition(self);
            self.watch()?;
            match outcome {
                Ok(value) => return Ok(value),
                Err(found) if is_last => {
                    return Err(self.at_stake.broken(format!("not within {:?}: {what}: {found}", self.patience)));
                }
                Err(_) => sleep(pause),
            }
            pause = (pause * 5 / 4).min(PAUSES.1);
        }
    }

    /// Fails if a node has exited without a reason, or the upstream has received a revoked credential's request.
    pub fn watch(&mut self) -> anyhow::Result<()> {
        for machine in &mut self.site.machines {
            let Some(status) = machine.process.as_mut().and_then(Process::ended) else { continue };
            let log = machine.process.take().map(|process| process.stderr()).unwrap_or_default();
            // A node may stop if its disk has no room left at all.
            if !machine.may_end && machine.fault != Some(Fault::FullDisk) {
                let last = last_lines(&log, 8);
                return Err(self.at_stake.broken(format!("{} ended by itself with {status}:\n{last}", machine.name)));
            }
        }
        self.backend.check_fence()
    }

    /// Runs `quoratectl` once. During a fault, the operator names the healthy nodes.
    pub fn once(&self, line: &str, input: &str, limit: Duration) -> Result<Ran, String> {
        let endpoints = if self.site.faulty().is_empty() { Vec::new() } else { self.site.healthy() };
        self.site.quoratectl(&self.context, &endpoints, line, input, limit).map_err(|error| format!("{error:#}"))
    }

    /// Runs a command once, and returns its output if it succeeds.
    pub fn ask(&self, line: &str) -> Result<Value, String> {
        output(&self.once(line, "", COMMAND_LIMIT)?)
    }

    /// Repeats a command until it succeeds, without a note.
    pub fn read(&mut self, line: &str) -> anyhow::Result<Value> {
        self.until(&format!("`quoratectl {line}` succeeds"), |life| life.ask(line))
    }

    /// Repeats a write until the cluster accepts or refuses it. A refusal is returned as the inner error.
    pub fn attempt(&mut self, line: &str, input: &str) -> anyhow::Result<Result<Value, String>> {
        self.journal.note(line);
        self.is_unsure = false;
        let ran = self.until(&format!("`quoratectl {line}` gets a decision"), |life| {
            let interruption = life.interruption.take();
            let ran = life.once(line, input, interruption.unwrap_or(COMMAND_LIMIT))?;
            if !matches!(ran.code, 0..=2 | 4 | 5) {
                life.is_unsure = true;
                if interruption.is_some() {
                    life.journal.note("interrupted, and repeated");
                }
                return Err(complaint(&ran));
            }
            let is_transient =
                ran.code != 0 && TRANSIENT.iter().any(|kind| ran.stderr.contains(&format!("\"{kind}\"")));
            if is_transient { Err(complaint(&ran)) } else { Ok(ran) }
        })?;
        let outcome = output(&ran);
        self.warnings = outcome.as_ref().map(|output| output["notices"].to_string()).unwrap_or_default();
        if let Err(refusal) = &outcome {
            self.journal.note(format!("refused: {}", refusal.chars().take(160).collect::<String>()));
        }
        Ok(outcome)
    }

    /// A write that the cluster must accept. Returns null if it is refused after a try that may have applied it.
    pub fn write(&mut self, line: &str) -> anyhow::Result<Value> {
        self.write_with(line, "")
    }

    /// Like [`Self::write`], with text on standard input.
    pub fn write_with(&mut self, line: &str, input: &str) -> anyhow::Result<Value> {
        match self.attempt(line, input)? {
            Ok(reply) => Ok(reply),
            Err(_) if self.is_unsure => Ok(Value::Null),
            Err(refusal) => Err(self.at_stake.broken(format!("`quoratectl {line}` is refused: {refusal}"))),
        }
    }

    /// Runs a command of `quorate` that must succeed. If it is interrupted, it must be safe to repeat.
    pub fn offline(&mut self, place: usize, line: &str) -> anyhow::Result<Ran> {
        let shown = line.split(" --token").next().unwrap_or(line);
        self.journal.note(format!("{}: quorate {shown}", self.name(place)));
        if let Some(limit) = self.interruption.take() {
            let ran = self.site.quorate(place, line, limit)?;
            if ran.code == 0 {
                return Ok(ran);
            }
            self.journal.note("interrupted, and repeated");
        }
        let ran = self.site.quorate(place, line, COMMAND_LIMIT)?;
        if ran.code != 0 {
            return Err(self.at_stake.broken(format!("`quorate {shown}` fails: {}", complaint(&ran))));
        }
        Ok(ran)
    }

    /// Stops a node with SIGTERM. It must exit with 0.
    pub fn stop(&mut self, place: usize) -> anyhow::Result<()> {
        let Some(mut process) = self.site.machines[place].process.take() else { return Ok(()) };
        process.signal(Signal::TERM);
        let name = self.name(place);
        let status = self.until(&format!("{name} stops"), |_| process.ended().ok_or_else(|| "it runs".to_owned()))?;
        if !status.success() {
            let last = last_lines(&process.stderr(), 8);
            return Err(self.at_stake.broken(format!("{name} was told to stop, and ended with {status}:\n{last}")));
        }
        // During a fault, its last report may find no majority.
        if self.site.faulty().is_empty() && self.site.machines[place].is_member {
            self.billing.note_stop(process.pid());
        }
        Ok(())
    }

    /// Stops a node, starts it with its current program and settings, and waits until it serves.
    pub fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        self.journal.note(format!("restart {}", self.name(place)));
        self.stop(place)?;
        self.site.start(place, "");
        self.wait_serving(place)
    }

    /// Waits until a node is ready and admits a valid key.
    pub fn wait_serving(&mut self, place: usize) -> anyhow::Result<()> {
        self.until(&format!("{} serves", self.name(place)), |life| life.serves(place))
    }

    /// The last lines that a node has logged.
    pub fn log(&self, place: usize, lines: usize) -> String {
        let file = self.site.folder.join("logs").join(self.name(place)).with_extension("err");
        last_lines(&std::fs::read_to_string(file).unwrap_or_default(), lines)
    }
}

/// The output of a successful command as JSON. Several documents become a list.
pub fn output(ran: &Ran) -> Result<Value, String> {
    if ran.code != 0 {
        return Err(complaint(ran));
    }
    let mut documents: Vec<Value> = serde_json::Deserializer::from_str(&ran.stdout).into_iter().flatten().collect();
    Ok(if documents.len() == 1 { documents.remove(0) } else { documents.into() })
}

/// The elements of a JSON list.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A JSON string; empty for any other value.
pub fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn complaint(ran: &Ran) -> String {
    format!("exit {}: {}", ran.code, ran.stderr.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
