//! The signals that the collector does not accept, for health. Like the metrics of the export, they belong to the
//! process.

use crate::config::value::TelemetrySignal;
use parking_lot::Mutex;
use std::collections::BTreeMap;

static ERRORS: Mutex<BTreeMap<TelemetrySignal, String>> = Mutex::new(BTreeMap::new());

/// Records the latest error of a signal. It must contain no credential.
pub(super) fn record(signal: TelemetrySignal, error: &str) {
    ERRORS.lock().insert(signal, error.to_owned());
}

pub(super) fn clear(signal: TelemetrySignal) {
    ERRORS.lock().remove(&signal);
}

/// Describes each signal that is not delivered.
pub(crate) fn failures() -> Vec<String> {
    let errors = ERRORS.lock();
    errors.iter().map(|(signal, error)| format!("the collector gets no {}: {error}", signal.as_str())).collect()
}
