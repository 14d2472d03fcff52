//! Prints the nodes' logs to standard error, for watching a run. The usual subscriber is avoided because its hash maps
//! draw their keys from the same random source as the run. Even so, some seeds run differently with logging on.

#![allow(clippy::print_stderr, reason = "a log goes there")]

use std::fmt::{self, Write as _};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

/// The log filter, as (target prefix, maximum level). The first matching prefix applies.
struct Log(Vec<(String, Level)>);

/// Starts logging with a `RUST_LOG` filter: `raft=debug,openraft=info`, or a bare level for all targets.
pub(super) fn begin(targets: &str) {
    let wanted = targets.split(',').filter_map(|part| match part.split_once('=') {
        Some((target, level)) => Some((target.to_owned(), level.parse().ok()?)),
        None => Some((String::new(), part.parse().ok()?)),
    });
    // No other subscriber is ever installed.
    let _ = tracing::subscriber::set_global_default(Log(wanted.collect()));
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let wanted = self.0.iter().find(|(target, _)| metadata.target().starts_with(target.as_str()));
        wanted.is_some_and(|(_, level)| metadata.is_event() && metadata.level() <= level)
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut said = Said(String::new());
        event.record(&mut said);
        let metadata = event.metadata();
        eprintln!("{} {} {}:{}", super::clock::now_us(), metadata.level(), metadata.target(), said.0);
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

struct Said(String);

impl Visit for Said {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
