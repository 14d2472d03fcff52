//! Rejects a subject that was pasted from a report or a record. Those show the value of a header, a parameter or a claim
//! as its hash. Read as a value, the digits would be hashed again, and a grant would reach no caller.
//!
//! The hash is not taken in place of the value, because a caller can choose a value that is the hash of another's.

use crate::limits::report_on;
use machine::{Name, State, allowance::BucketId, usage::ReportedWindow};
use pki::problem::Problem;
use resources::{document::LimitDocument, subject};
use units::subject::WrittenSubject;

/// Fails if `parts` are the stored form of a subject that the cluster knows. The error has the options for both readings.
pub(crate) fn check_no_bare_hash(
    state: &State,
    name: &Name,
    limit: &LimitDocument,
    parts: &[String],
) -> Result<(), Problem> {
    let as_hashes = limit.per.iter().zip(parts).map(|(per, part)| WrittenSubject::part(per, part.clone()));
    let as_hashes = WrittenSubject { parts: as_hashes.collect() };
    let read = |parts: &[String]| subject::read_any(limit, parts, &state.registry).ok();
    // The caller reports a malformed subject.
    let (Some(stored), Some(as_values)) = (read(&as_hashes.parts), read(parts)) else { return Ok(()) };
    if stored == as_values || !is_known(state, &BucketId { limit: name.clone(), subject: stored.bytes.into() }) {
        return Ok(());
    }
    let mut hint = format!("write `{}`", as_hashes.options());
    if let Some(other) = subject::written(&limit.per, &as_values.bytes) {
        hint = format!("{hint}; if the digits are the value itself, write `{}`", other.options());
    }
    Err(Problem::invalid(format!("limit {name:?}: the subject has the hash of a value, without `hash:`")).hint(hint))
}

fn is_known(state: &State, id: &BucketId) -> bool {
    state.buckets.buckets.contains_key(id)
        || state.buckets.places.buckets.contains_key(id)
        || state.registry.adjustments.get(&id.limit, &id.subject).is_some()
        || state.usage_records_of(id).next().is_some()
        || !report_on(state, &id.limit, &id.subject, ReportedWindow::All, state.at).rows.is_empty()
}
