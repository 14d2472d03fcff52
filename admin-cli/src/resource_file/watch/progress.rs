//! Tells people on standard error that a watch is running, and how far it is. A program that parses errors from there gets
//! nothing.

use crate::duration;
use crate::render::Printer;
use proto::judge::WatchedCounts;
use std::time::Duration;
use tokio::time::Instant;

/// A pipeline's log gets a line after this time, or after a twentieth of a longer watch.
const LOGGED_PAUSE_MIN: Duration = Duration::from_secs(10);

/// The progress of one watch.
pub struct WatchProgress {
    printer: Printer,
    time: Duration,
    /// When the last whole line was printed. `None` until the watch is announced.
    printed: Option<Instant>,
}

impl WatchProgress {
    /// For a watch that lasts `time`.
    pub fn new(printer: Printer, time: Duration) -> Self {
        Self { printer, time, printed: None }
    }

    /// Shows the requests so far.
    pub fn show(&mut self, counts: &WatchedCounts, end: Instant) {
        if !self.printer.has_human_reader() {
            return;
        }
        let printed = *self.printed.get_or_insert_with(|| {
            let time = duration::text(duration::millis(self.time));
            self.printer.notice(&format!("Watching the traffic for {time}. If you interrupt this, the change stays."));
            Instant::now()
        });
        let left = end.saturating_duration_since(Instant::now()).min(self.time).as_secs();
        let line = format!("Watching: {} requests, {} failed, {left}s left", counts.requests(), counts.failed());
        if self.printer.has_progress_line() {
            self.printer.progress(&line);
        } else if printed.elapsed() >= LOGGED_PAUSE_MIN.max(self.time / 20) {
            self.printer.notice(&line);
            self.printed = Some(Instant::now());
        }
    }
}

/// Says what a watch does next: on the progress line, or else as a line of its own.
pub fn step(printer: Printer, text: &str) {
    if printer.has_progress_line() {
        printer.progress(text);
    } else if printer.has_human_reader() {
        printer.notice(&format!("{text}."));
    }
}
