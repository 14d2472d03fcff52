//! The client certificate that made a handshake fail. rustls does not return it, and its verifier does not know the
//! connection, so the verifier leaves it with the task that runs the handshake.

use rustls_pki_types::CertificateDer;
use std::cell::Cell;

tokio::task_local! {
    static REJECTED: Cell<Option<CertificateDer<'static>>>;
}

/// Runs a handshake of the cluster port. Also returns the client's certificate if it was rejected. The client has not
/// proved that it holds the certificate's key.
pub async fn with_rejected_certificate<T>(handshake: impl Future<Output = T>) -> (T, Option<CertificateDer<'static>>) {
    REJECTED.scope(Cell::new(None), async { (handshake.await, REJECTED.with(Cell::take)) }).await
}

pub(super) fn note(leaf: &CertificateDer<'_>) {
    let _ = REJECTED.try_with(|rejected| rejected.set(Some(leaf.clone().into_owned())));
}
