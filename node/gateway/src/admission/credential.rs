//! Waits for a credential that cannot be checked synchronously. `state/resolve.rs` runs and bounds the checks.

use super::{facts::AdmissionFacts, record::AccessRecord};
use crate::{
    admission::trace_notes::TracedStage,
    state::{
        resolve::{WAIT_MAX, begin, overloaded},
        worker::Worker,
    },
};
use access::{PendingCredential, problem::Rejection};
use tokio::time::timeout;

/// Waits until the pending check of a request's credential has completed.
///
/// # Errors
/// If the check cannot be done now. That says nothing about the validity of the credential.
pub(crate) async fn resolve(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &mut AccessRecord,
    pending: PendingCredential,
) -> Result<(), Rejection> {
    let mut settled = begin(&worker.shared, &record.snapshot.view, facts.counted_client(), pending)?;
    record.enter(worker, TracedStage::Authenticate);
    let resolved = match timeout(WAIT_MAX, settled.wait_for(Option::is_some)).await {
        Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
        // The worker that ran the check has stopped, or the queue is too long.
        Ok(Err(_)) | Err(_) => Err(overloaded("credential-check-late")),
    };
    record.leave(worker);
    resolved
}
