//! The node's own log, written to standard error. The access log has a separate writer.
//!
//! Events contain text from clients, tokens and other servers. The writer makes each event safe, so that no call site
//! has to.

use crate::{
    config::{LogOutputSettings, value::LogFormat},
    ops::telemetry::LogLayer,
};
use std::io::{self, Write};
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
    let layer = fmt::layer().with_writer(|| EventWriter(io::stderr())).with_ansi(false);
    let layer = match log.format {
        LogFormat::Text => layer.with_target(false).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    let quiet = EXPORTERS.iter().map(|target| (*target, LevelFilter::OFF));
    let exported = exported.map(|layer| layer.with_filter(filter.clone().with_targets(quiet)));
    let _ = tracing_subscriber::registry().with(layer.with_filter(filter)).with(exported).try_init();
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

/// Writes an event as one line, without secrets and control characters. The formatter passes each event in one piece.
struct EventWriter<W>(W);

impl<W: Write> Write for EventWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = without_secrets(&String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event)));
        let line = units::text::escaped(&text).replace('\n', "\\n") + "\n";
        self.0.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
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

    #[test]
    fn an_event_is_one_line_without_secrets_in_both_formats() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = || {
            let file = file.as_file().try_clone().unwrap();
            fmt::layer().with_writer(move || EventWriter(file.try_clone().unwrap())).with_ansi(false)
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
