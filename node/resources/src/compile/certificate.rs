//! The certificate documents for the HTTPS listener. Their private keys are secrets, which the node resolves.

use crate::{
    document::{CertificateDocument, Resource},
    resource_set,
};
use machine::{Name, Registry, resource::Kind};

/// All readable certificate documents, sorted by name.
pub(super) fn certificates(registry: &Registry, unreadable: &mut Vec<String>) -> Vec<(Name, CertificateDocument)> {
    let read = |(name, document): (&Name, _)| match resource_set::stored(Kind::Certificate, name, document) {
        Ok(Resource::Certificate(certificate)) => Some((name.clone(), certificate)),
        Ok(_) => None,
        Err(reason) => {
            unreadable.push(format!("certificate {name}: {reason}"));
            None
        }
    };
    registry.documents_of(Kind::Certificate).filter_map(read).collect()
}
