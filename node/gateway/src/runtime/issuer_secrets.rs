//! Loads the shared secrets of issuers. They are part of the published resources, so a changed secret takes effect like
//! a changed issuer: cached tokens are verified again, and requests in flight with the old secret are cancelled.

use crate::io::secret::{SecretSource, one_line};
use machine::Registry;
use resources::{
    compile::{ClaimSource, Compiled},
    document::SecretReference,
};
use zeroize::Zeroizing;

/// Compiles the resources and loads their shared secrets. May read files.
pub(super) fn compile(registry: &Registry, before: &Compiled, source: &dyn SecretSource) -> Compiled {
    let mut compiled = Compiled::new(registry, before);
    for problem in compiled.load_shared_secrets(&|reference| value(source, registry, reference)) {
        tracing::error!(%problem, "the shared secret of an issuer cannot be used: tokens signed with it are rejected");
    }
    compiled
}

/// Whether a shared secret has changed since it was loaded. May read files.
pub(super) fn are_stale(compiled: &Compiled, registry: &Registry, source: &dyn SecretSource) -> bool {
    compiled.are_shared_secrets_stale(&|reference| value(source, registry, reference))
}

/// Asks for the client secrets of introspection, so that the source has them ready, and can report a missing one before
/// a token arrives.
pub(super) fn prepare_client_secrets(compiled: &Compiled, registry: &Registry, source: &dyn SecretSource) {
    for introspection in &compiled.introspections {
        if let ClaimSource::Server(server) = &introspection.source {
            drop(source.value(registry, &server.client_secret));
        }
    }
}

fn value(
    source: &dyn SecretSource,
    registry: &Registry,
    reference: &SecretReference,
) -> Result<Zeroizing<Vec<u8>>, String> {
    Ok(Zeroizing::new(one_line(&source.value(registry, reference)?)?.to_vec()))
}
