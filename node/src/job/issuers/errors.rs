//! Why this node's last fetch of an issuer's keys failed, for the console and for health. Like the gauge of the last
//! fetch, the errors belong to the process, and only the leader has any.

use machine::Name;
use parking_lot::Mutex;
use resources::compile::Compiled;
use std::collections::BTreeMap;

/// Maximum issuers with an error. With `ERROR_CHARS_MAX`, this bounds their part of a traffic report.
const ISSUERS_MAX: usize = 500;
/// An error may quote a provider's response.
const ERROR_CHARS_MAX: usize = 300;

static ERRORS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Records a failed fetch.
pub(super) fn record(issuer: &Name, error: &str) {
    let mut errors = ERRORS.lock();
    if errors.len() < ISSUERS_MAX || errors.contains_key(issuer.as_str()) {
        errors.insert(issuer.to_string(), error.chars().take(ERROR_CHARS_MAX).collect());
    }
}

/// Forgets an issuer's error.
pub(super) fn clear(issuer: &Name) {
    ERRORS.lock().remove(issuer.as_str());
}

/// Describes the issuers whose fetch has failed, and that have no earlier keys.
pub(crate) fn without_keys(compiled: &Compiled) -> Vec<String> {
    let errors = ERRORS.lock();
    let names = compiled.issuers.iter().filter(|issuer| issuer.keys.is_empty()).map(|issuer| &issuer.settings.name);
    let describe = |name: &Name| Some(format!("issuer {name} has no keys: {}", errors.get(name.as_str())?));
    names.filter_map(describe).collect()
}

/// The errors by issuer.
pub(crate) fn all() -> BTreeMap<String, String> {
    ERRORS.lock().clone()
}
