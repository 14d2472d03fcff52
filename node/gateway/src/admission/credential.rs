//! Waits for a credential that cannot be checked synchronously. `state/resolve.rs` runs and bounds the checks.

use super::{facts::AdmissionFacts, record::AccessRecord};
use crate::{
    admission::trace_notes::TracedStage,
    state::{
        resolve::{WAIT_MAX, begin, overloaded},
        worker::Worker,
    },
};
use access::{
    PendingCredential,
    problem::{ProblemType, Rejection},
};
use reasons::Reason;
use tokio::time::timeout;

/// Maximum credential checks that one decision waits for. A route can accept tokens from several issuers.
const CHECKS_MAX: u8 = 4;

/// Waits until the pending check of a request's credential has completed. `checks` counts these waits.
///
/// # Errors
/// If the check cannot be done now. That says nothing about the validity of the credential.
pub(crate) async fn resolve(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &mut AccessRecord,
    pending: PendingCredential,
    checks: &mut u8,
) -> Result<(), Rejection> {
    if *checks >= CHECKS_MAX {
        return Err(Rejection::new(ProblemType::Overloaded, Reason::CredentialRounds));
    }
    *checks += 1;
    let mut settled = begin(&worker.shared, &record.snapshot.view, facts.counted_client(), pending)?;
    record.enter(worker, TracedStage::Authenticate);
    let resolved = match timeout(WAIT_MAX, settled.wait_for(Option::is_some)).await {
        Ok(Ok(outcome)) => outcome.clone().unwrap_or(Ok(())),
        // The worker that ran the check has stopped, or the queue is too long.
        Ok(Err(_)) | Err(_) => Err(overloaded(Reason::CredentialCheckLate)),
    };
    record.leave(worker);
    resolved
}
