//! The history of a run on real processes. Events are written as JSON lines to the run's folder during the run, and
//! checked afterwards by [`crate::invariant`]. This module only records.
//!
//! A run's folder contains `history.jsonl` (the events), `secrets.jsonl` (every secret that the workload held, see
//! [`Secret`]) and `written/`. The last holds all node output: logs, access logs, metrics, data folders, and admin API
//! responses except those that create a secret.

pub mod event;

pub use event::{
    Admin, AdminOutcome, Arrival, Audited, Credential, Event, Fault, Fenced, FullRate, Limit, Logged, Observed,
    Operation, Per, Phase, QuotaRead, REVOKED, Refused, Request, RequestOutcome, Route, Rule, Run, Stream, Text,
    Version, What,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::{
    collections::HashSet,
    fs::File,
    io::{BufRead as _, BufReader, BufWriter, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{self, Receiver, SyncSender},
    },
    thread::{self, JoinHandle},
    time::Instant,
};

/// File name of the events.
pub const HISTORY_FILE: &str = "history.jsonl";
/// File name of the secrets.
pub const SECRETS_FILE: &str = "secrets.jsonl";
/// Folder name for the nodes' output.
pub const WRITTEN_FOLDER: &str = "written";
/// Maximum events queued for the disk. When the queue is full, recording blocks so that no event is lost.
const BUFFER_EVENTS_MAX: usize = 16 * 1024;
/// Maximum line length. Events are small.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

/// A secret that the workload held. Secrets are stored in their own file, never in the history.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// A readable label: `key k7#2`, `join token 3`, `authority key`.
    pub name: String,
    /// The secret itself.
    pub text: String,
    /// Path fragments under `written/` where it may appear in plain text, such as `/pki/` for certificate keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub may_be_in: Vec<String>,
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Everything recorded about a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The events, in the order written.
    pub events: Vec<Event>,
    /// Whether the run finished. If not, events may be missing.
    pub complete: bool,
    /// Every secret used in the run.
    pub secrets: Vec<Secret>,
    /// The path of `written/`, if it exists.
    pub written: Option<PathBuf>,
}

impl History {
    /// Reads a run's folder.
    ///
    /// # Errors
    /// If a file cannot be read or a line cannot be parsed. A truncated last line is accepted: the run was killed.
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let mut names = HashSet::new();
        let mut events: Vec<Event> = lines(&folder.join(HISTORY_FILE))?;
        events.iter_mut().for_each(|event| event.share_names(&mut names));
        let secrets = match folder.join(SECRETS_FILE) {
            file if file.exists() => lines(&file)?,
            _ => Vec::new(),
        };
        let written = Some(folder.join(WRITTEN_FOLDER)).filter(|folder| folder.is_dir());
        let complete = events.last().is_some_and(|event| event.what == What::End);
        Ok(Self { events, complete, secrets, written })
    }

    /// A history of these events.
    #[must_use]
    pub fn of(events: Vec<Event>) -> Self {
        let complete = events.last().is_some_and(|event| event.what == What::End);
        Self { events, complete, ..Self::default() }
    }

    /// The run's parameters.
    #[must_use]
    pub fn run(&self) -> Option<&Run> {
        self.events.iter().find_map(|event| match &event.what {
            What::Run(run) => Some(run),
            _ => None,
        })
    }
}

/// Reads one value per line.
fn lines<T: for<'a> Deserialize<'a>>(path: &Path) -> anyhow::Result<Vec<T>> {
    let file = File::open(path).with_context(|| format!("{} cannot be opened", path.display()))?;
    let mut reader = BufReader::new(file);
    let (mut values, mut line) = (Vec::new(), String::new());
    loop {
        line.clear();
        let bytes = reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
        if bytes == 0 {
            return Ok(values);
        }
        let place = || format!("{}:{}", path.display(), values.len() + 1);
        match serde_json::from_str(&line) {
            Ok(value) => values.push(value),
            Err(_) if !line.ends_with('\n') && (bytes as u64) < LINE_BYTES_MAX => return Ok(values),
            Err(error) => return Err(error).with_context(place),
        }
    }
}

/// Records a history from many threads. Clones write to the same history.
#[derive(Clone, Debug)]
pub struct Recorder {
    began: Instant,
    events: SyncSender<Line>,
}

/// The thread that writes a history to its folder.
#[derive(Debug)]
pub struct Writer {
    thread: JoinHandle<anyhow::Result<u64>>,
    events: SyncSender<Line>,
}

#[derive(Debug)]
enum Line {
    Event(Event),
    Secret(Secret),
    Last(u64),
}

impl Recorder {
    /// Starts a run's history in an existing folder.
    ///
    /// # Errors
    /// If the files cannot be created.
    pub fn begin(folder: &Path) -> anyhow::Result<(Self, Writer)> {
        let open = |name: &str| {
            let path = folder.join(name);
            File::create(&path).map(BufWriter::new).with_context(|| format!("{} cannot be made", path.display()))
        };
        let (history, secrets) = (open(HISTORY_FILE)?, open(SECRETS_FILE)?);
        let (events, received) = mpsc::sync_channel(BUFFER_EVENTS_MAX);
        let thread = thread::Builder::new()
            .name("history".to_owned())
            .spawn(move || write_out(&received, history, secrets))
            .context("the history's thread cannot be started")?;
        Ok((Self { began: Instant::now(), events: events.clone() }, Writer { thread, events }))
    }

    /// The history's time: microseconds since it began.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records an event that ended now.
    pub fn record(&self, what: What) {
        self.record_at(self.now_us(), what);
    }

    /// Records an event that ended at `at_us`.
    pub fn record_at(&self, at_us: u64, what: What) {
        // The writer exits early only after a disk error, which `end` reports.
        let _ = self.events.send(Line::Event(Event { at_us, what }));
    }

    /// Records a secret that the workload now holds. Call this before sending a request that presents it.
    pub fn secret(&self, secret: Secret) {
        let _ = self.events.send(Line::Secret(secret));
    }

    /// Ends the history with [`What::End`] and returns the number of events. Anything that clones record later is lost.
    ///
    /// # Errors
    /// If writing to the disk failed.
    pub fn end(self, writer: Writer) -> anyhow::Result<u64> {
        let _ = writer.events.send(Line::Last(self.now_us()));
        writer.thread.join().map_err(|_| anyhow::anyhow!("the history's thread panicked"))?
    }
}

fn write_out(
    lines: &Receiver<Line>,
    mut history: BufWriter<File>,
    mut secrets: BufWriter<File>,
) -> anyhow::Result<u64> {
    let mut count = 0;
    for line in lines {
        match line {
            Line::Event(event) => {
                write_line(&mut history, &event)?;
                count += 1;
            }
            Line::Secret(secret) => write_line(&mut secrets, &secret)?,
            Line::Last(at_us) => {
                write_line(&mut history, &Event { at_us, what: What::End })?;
                count += 1;
                break;
            }
        }
    }
    history.flush()?;
    secrets.flush()?;
    Ok(count)
}

fn write_line(to: &mut BufWriter<File>, value: &impl Serialize) -> anyhow::Result<()> {
    serde_json::to_writer(&mut *to, value)?;
    to.write_all(b"\n")?;
    Ok(())
}

impl Event {
    /// Interns repeated names, so that the events of a long history share them.
    fn share_names(&mut self, names: &mut HashSet<Text>) {
        let mut share = |text: &mut Text| match names.get(&**text) {
            Some(known) => *text = Arc::clone(known),
            None => drop(names.insert(Arc::clone(text))),
        };
        match &mut self.what {
            What::Request(request) => {
                share(&mut request.credential);
                share(&mut request.route);
                match &mut request.outcome {
                    RequestOutcome::Answered { problem, .. } => problem.iter_mut().for_each(share),
                    RequestOutcome::Lost { why, .. } => share(why),
                }
            }
            What::Arrival(arrival) => arrival.consumer.iter_mut().for_each(share),
            What::Logged(logged) => logged.key_id.iter_mut().chain(logged.limit.iter_mut()).for_each(share),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
