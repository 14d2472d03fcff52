//! The node's own log, written to standard error. The access log has a separate writer.

use crate::{
    config::{LogOutputSettings, value::LogFormat},
    telemetry::LogLayer,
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

/// Starts logging, and exporting to a collector if there is one. A second call has no effect.
pub fn start(log: &LogOutputSettings, exported: Option<LogLayer>) {
    // The level was validated with the other settings.
    let mut filter: Targets = log.level.parse().unwrap_or_else(|_| Targets::new().with_default(tracing::Level::INFO));
    if let Ok(level) = log.level.parse::<LevelFilter>() {
        // openraft warns several times a second about each unreachable peer, which buries the node's own messages. To
        // see its output, name it in the level: `info,openraft=info`.
        filter = filter.with_target("openraft", level.min(LevelFilter::ERROR));
    }
    let layer = fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let layer = match log.format {
        LogFormat::Text => layer.with_target(false).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    let quiet = EXPORTERS.iter().map(|target| (*target, LevelFilter::OFF));
    let exported = exported.map(|layer| layer.with_filter(filter.clone().with_targets(quiet)));
    let _ = tracing_subscriber::registry().with(layer.with_filter(filter)).with(exported).try_init();
}
