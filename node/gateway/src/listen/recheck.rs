//! Verifies the client certificate of an open connection again whenever the CAs or the revocation lists change.

use super::admission::AdmittedConnection;
use crate::tls::VerifiedClient;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Serves a connection, and ends it if its certificate no longer passes, or would identify another caller.
pub(super) fn while_trusted(
    place: &AdmittedConnection,
    mut client: VerifiedClient,
    mut served: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let (worker, state) = (Arc::clone(place.worker()), Arc::clone(&place.state));
    let distrusted = async move {
        while let Ok(current) = client.verified_again().await {
            let published = worker.shared.published.load();
            let listed = |it| access::ClientCertificate::listed_names(it, &published.compiled);
            if !listed(&current).eq(listed(&client.identity)) {
                return;
            }
        }
    };
    Box::pin(async move {
        tokio::select! {
            biased;
            () = distrusted => state.end(),
            () = &mut served => return,
        }
        served.await;
    })
}
