//! The node's own log, written to standard error. The access log has a separate writer.
//!
//! Events contain text from clients, tokens and other servers. The writer makes each event safe, so that no call site
//! has to. In a running node, no caller waits for the reader: see [`detach`].

mod process;
mod queue;
mod repeats;
mod reserve;

pub use process::process_id;
pub(crate) use queue::{LineKind, LineQueue, LineReceipt};
pub(crate) use reserve::LogReserve;

use crate::{
    config::{LogOutputSettings, value::LogFormat},
    ops::telemetry::LogLayer,
};
use gateway::LogFlush;
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    cell::Cell,
    io::{self, Write},
    panic::PanicHookInfo,
    sync::{Arc, OnceLock},
};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    fmt,
    layer::SubscriberExt,
    util::SubscriberInitExt,
};

/// The crates that the log exporter itself uses. If their events were exported, each batch would cause another.
const EXPORTERS: [&str; 6] = ["h2", "hyper", "hyper_util", "rustls", "tonic", "tower"];

/// The folders that group a crate's modules. Released directives name the modules without them.
const FOLDERS: [(&str, &[&str]); 2] = [
    ("quorate", &["command", "job", "ops", "service"]),
    ("gateway", &["action", "admission", "client", "io", "pipeline", "request", "runtime", "state"]),
];

/// The target of the first and the last event of a running node. No `log_level` hides it.
const PROCESS_TARGET: &str = "quorate::process";

thread_local! {
    /// The kind of the event that this thread is logging: see [`as_kind`].
    static KIND: Cell<LineKind> = const { Cell::new(LineKind::Event) };
}

/// Set by [`detach`].
static QUEUE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// Leaves standard error to a thread of its own. The process must then call [`finish`] before it exits.
///
/// # Errors
/// If the thread cannot be started.
pub fn detach() -> io::Result<()> {
    let _ = QUEUE.set(LineQueue::start(None, None, |_| report(false))?);
    Ok(())
}

/// Starts logging, and exporting to a collector if there is one. A second call has no effect.
pub fn start(log: &LogOutputSettings, exported: Option<LogLayer>) {
    // The level was validated with the other settings.
    let mut filter: Targets = log.level.parse().unwrap_or_else(|_| Targets::new().with_default(tracing::Level::INFO));
    filter = with_folders(&filter);
    if let Ok(level) = log.level.parse::<LevelFilter>() {
        // openraft warns several times a second about each unreachable peer, which buries the node's own messages. To
        // see its output, name it in the level: `info,openraft=info`.
        filter = filter.with_target("openraft", level.min(LevelFilter::ERROR));
        filter = filter.with_targets(raft::STOPPED_LOG_TARGETS.map(|target| (target, LevelFilter::OFF)));
    }
    let layer = fmt::layer().with_writer(|| EventWriter(print_event)).with_ansi(false);
    let layer = match log.format {
        LogFormat::Text => layer.with_target(false).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    // Panics, summaries and dropped lines are reported whichever directives there are.
    let filter = filter.with_target(module_path!(), LevelFilter::WARN);
    let filter = filter.with_targets([PROCESS_TARGET, crate::admin_log::TARGET].map(|it| (it, LevelFilter::INFO)));
    let _ =
        tracing_subscriber::registry().with(layer).with(exported).with(repeats::RepeatFilter).with(filter).try_init();
    if QUEUE.get().is_some() {
        std::panic::set_hook(Box::new(log_panic));
        tracing::info!(target: PROCESS_TARGET, event = "start", "the log begins");
    }
}

/// Writes text that ends with a line break to standard error, without the form of an event.
pub fn print(line: String) {
    write(line, LineKind::Unnumbered);
}

/// Tells the queue how to treat the event that `log` logs. The formatter calls its writer on the same thread, and has no
/// other way to pass a receipt on. If the event is not written, its receipt is dropped.
pub(crate) fn as_kind(kind: LineKind, log: impl FnOnce()) {
    KIND.set(kind);
    log();
    KIND.take();
}

fn print_event(line: String) {
    write(line, KIND.try_with(Cell::take).unwrap_or_default());
}

fn write(line: String, kind: LineKind) {
    match QUEUE.get() {
        Some(queue) => queue.push(line, kind),
        // If standard error is closed, there is nowhere to report the failure.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Writes what is left, then the last line of the process. Waits a bounded time. If the reader is too slow for all
/// lines, the last one goes before the others.
pub fn finish(last: Option<String>) {
    let Some(queue) = QUEUE.get() else {
        repeats::summarize(true);
        return last.into_iter().for_each(print);
    };
    if queue.flush() == LogFlush::Stalled && last.is_none() {
        return;
    }
    report(true);
    as_kind(LineKind::Stop, || tracing::info!(target: PROCESS_TARGET, event = "stop", "the log ends"));
    queue.close(last);
    queue.flush();
}

/// Why the log is not being written, in words that follow its name.
pub(crate) fn fault() -> Option<String> {
    QUEUE.get()?.progress.fault()
}

/// Whether the events of a module may go to a collector.
pub(crate) fn is_exported(target: &str) -> bool {
    !EXPORTERS.iter().any(|name| target.starts_with(name))
}

/// Logs what was left out. While standard error fails, this message is dropped too, so it repeats until a write succeeds.
fn report(is_last: bool) {
    repeats::summarize(is_last);
    if let Some((total, cause)) = QUEUE.get().and_then(|queue| queue.progress.report_dropped(is_last)) {
        tracing::error!(total, %cause, "lines of this log were dropped");
    }
}

/// The default hook writes to standard error itself, so a thread that has panicked would wait for the reader.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| tracing::field::display(&backtrace));
    tracing::error!(backtrace, "thread '{}' {panic}", thread.name().unwrap_or("unnamed"));
}

/// Makes a directive such as `quorate::backup=debug` apply to `quorate::job::backup` too.
fn with_folders(filter: &Targets) -> Targets {
    let mut wider = filter.clone();
    for (target, level) in filter {
        let Some((name, module)) = target.split_once("::") else { continue };
        let folders = FOLDERS.iter().filter(|(known, _)| *known == name).flat_map(|(_, folders)| *folders);
        wider.extend(folders.map(|folder| (format!("{name}::{folder}::{module}"), level)));
        if let ("gateway", Some(rest)) = (name, module.strip_prefix("listen::tls")) {
            wider.extend([(format!("gateway::tls{rest}"), level)]);
        }
    }
    wider
}

/// Removes the secrets that can be recognized by their form: keys, tokens, generated passwords, and credentials in URLs.
pub(crate) fn without_secrets(text: &str) -> String {
    units::text::without_url_secrets(&units::credentials::redacted(text))
}

/// Makes text one line without secrets and control characters, and adds the line break. JSON stays valid.
pub(crate) fn safe_line(text: &str) -> String {
    units::text::escaped_line(&without_secrets(text)) + "\n"
}

/// Writes an event as one line, without secrets and control characters. The formatter passes each event in one piece.
struct EventWriter<F>(F);

impl<F: Fn(String)> Write for EventWriter<F> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0(safe_line(&String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event))));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directive_finds_its_module_without_the_folder() {
        let filter = with_folders(&"info,quorate::backup=debug,gateway::listen::tls=debug".parse().unwrap());
        let shows = |target| filter.would_enable(target, &tracing::Level::DEBUG);
        assert!(shows("quorate::job::backup::bucket") && shows("gateway::tls::failure"));
        assert!(!shows("quorate::job::canary") && !shows("gateway::listen::http1"));
    }

    /// The hook belongs to the process, so the test runs its program again.
    #[test]
    fn a_panic_does_not_wait_for_the_reader() {
        use std::process::{Command, Stdio};
        if std::env::var_os("PANICKING_CHILD").is_some() {
            detach().unwrap();
            start(&LogOutputSettings { level: "off".to_owned(), format: LogFormat::Text }, None);
            print("x".repeat(512 * 1024) + "\n");
            assert!(std::thread::spawn(|| panic!("on purpose")).join().is_err());
            println!("joined");
            io::read_to_string(io::stdin()).unwrap();
            return finish(None);
        }
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--nocapture", "a_panic_does_not_wait_for_the_reader"]).env("PANICKING_CHILD", "1");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = io::BufRead::lines(io::BufReader::new(child.stdout.as_mut().unwrap()));
        assert!(lines.any(|line| line.unwrap().ends_with("joined")));
        let log = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
        let last = log.lines().nth_back(1).unwrap();
        assert!(last.contains("ERROR thread 'unnamed' panicked at") && last.contains("on purpose"), "{last:.300}");
    }

    #[test]
    fn an_event_is_one_line_without_secrets_in_both_formats() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = || {
            let file = file.as_file().try_clone().unwrap();
            let writer = move || {
                let file = file.try_clone().unwrap();
                EventWriter(move |line: String| (&file).write_all(line.as_bytes()).unwrap())
            };
            fmt::layer().with_writer(writer).with_ansi(false)
        };
        let subject = "ann\nINFO forged \u{1b}[8m\u{9b}\u{202e}";
        for layer in [layer().boxed(), layer().json().flatten_event(true).boxed()] {
            let key = format!("qk_{}_tulip", "a".repeat(30));
            let log = || tracing::warn!(%subject, %key, "https://ann:tulip@a.test/?token=tulip failed");
            tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), log);
        }
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(!text.contains("tulip") && !text.contains(units::text::is_deceptive), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(lines[1]).unwrap()["subject"], subject);
    }
}
