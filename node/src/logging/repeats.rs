//! Summarizes repeated warnings and errors. A client can cause some with every request, which would bury all others.

use parking_lot::Mutex;
use std::{
    collections::{HashMap, hash_map::Entry},
    fmt::{self, Write},
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
    time::{Duration, Instant},
};
use tracing::{Event, Level, Subscriber, callsite::Identifier, field::Field};
use tracing_subscriber::layer::{Context, Layer};

/// The time for which events are counted, and after which those that were left out are summarized.
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum events with the same text in one window.
const EQUAL_MAX: usize = 3;
/// Maximum events of one statement in one window. It allows for every suspension that a node can report.
const STATEMENT_MAX: usize = 1_000;

/// One entry for each statement that has logged a warning or an error.
static STATEMENTS: LazyLock<Mutex<HashMap<Identifier, RepeatedEvents>>> = LazyLock::new(Mutex::default);

/// Hides repeats from all other layers.
pub(super) struct RepeatFilter;

/// The recent events of one statement.
struct RepeatedEvents {
    is_error: bool,
    window_began: Instant,
    /// The events of this window that were logged, by the hash of their text.
    logged: HashMap<u64, usize>,
    logged_total: usize,
    hasher: RandomState,
    left_out: Option<RepeatSummary>,
}

struct RepeatSummary {
    since: Instant,
    count: u64,
    last: String,
}

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let about = event.metadata();
        if *about.level() > Level::WARN || about.target() == module_path!() {
            return true;
        }
        let (mut text, now) = (String::new(), Instant::now());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        let new = || RepeatedEvents::new(*about.level() == Level::ERROR, now);
        STATEMENTS.lock().entry(about.callsite()).or_insert_with(new).admits(text, now)
    }
}

/// Logs the summaries that are due. `is_last` makes all of them due.
pub(super) fn summarize(is_last: bool) {
    let now = Instant::now();
    let due = |events: &mut RepeatedEvents| Some((events.is_error, events.summary(now, is_last)?));
    let summaries: Vec<_> = STATEMENTS.lock().values_mut().filter_map(due).collect();
    for (is_error, RepeatSummary { count, last, .. }) in summaries {
        if is_error {
            tracing::error!(count, %last, "repeated errors were left out");
        } else {
            tracing::warn!(count, %last, "repeated warnings were left out");
        }
    }
}

impl RepeatedEvents {
    fn new(is_error: bool, now: Instant) -> Self {
        let (logged, hasher) = (HashMap::new(), RandomState::new());
        Self { is_error, window_began: now, logged, logged_total: 0, hasher, left_out: None }
    }

    /// Whether an event is logged. Otherwise it is counted for the next summary.
    fn admits(&mut self, text: String, now: Instant) -> bool {
        if now.duration_since(self.window_began) >= WINDOW {
            (self.window_began, self.logged, self.logged_total) = (now, HashMap::new(), 0);
        }
        match self.logged.entry(self.hasher.hash_one(&text)) {
            _ if self.logged_total >= STATEMENT_MAX => {}
            Entry::Occupied(equal) if *equal.get() >= EQUAL_MAX => {}
            equal => {
                *equal.or_default() += 1;
                self.logged_total += 1;
                return true;
            }
        }
        let (since, count) = self.left_out.as_ref().map_or((now, 0), |it| (it.since, it.count));
        self.left_out = Some(RepeatSummary { since, count: count + 1, last: text });
        false
    }

    fn summary(&mut self, now: Instant, is_last: bool) -> Option<RepeatSummary> {
        self.left_out.take_if(|summary| is_last || now.duration_since(summary.since) >= WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_events_are_summarized_and_do_not_hide_different_ones() {
        let now = Instant::now();
        let mut events = RepeatedEvents::new(false, now);
        assert_eq!((0..50).filter(|_| events.admits("same".into(), now)).count(), 3);
        assert_eq!((0..2_000).filter(|number| events.admits(number.to_string(), now)).count(), 997);
        assert!(events.summary(now + WINDOW / 2, false).is_none());
        assert!(events.admits("same".into(), now + WINDOW));
        let summary = events.summary(now + WINDOW, false).unwrap();
        assert_eq!((summary.count, summary.last.as_str()), (1_050, "1999"));
        assert!(events.summary(now + WINDOW, true).is_none());
    }
}
