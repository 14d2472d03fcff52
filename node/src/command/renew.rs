//! `quorate certificate`: renews an externally signed node certificate, for the node's existing key. It is safe while
//! the node runs: nothing here locks the data directory, and files that the node reads are replaced atomically.

use crate::{
    command::join::config_flag,
    config::NodeConfig,
    directory::{DirectoryError, shared_store},
};
use clock::SystemClock;
use pki::{
    PkiError,
    identity::NodeIdentity,
    outside::{Holder, time},
    pending::write_request,
    store::Store,
};
use std::path::{Path, PathBuf};
use storage::layout;

/// Why a certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    /// An error with a key, a certificate or their files.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The directory does not belong to a node.
    #[error("{}: is not the data directory of a node", .0.display())]
    NoNode(PathBuf),
    /// The cluster signs and renews its certificates itself.
    #[error(
        "{}: this cluster signs the certificates of its nodes itself, and they renew themselves while they run: no \
         certificate request is needed",
        .0.display()
    )]
    SignedInside(PathBuf),
}

/// Writes a new certificate request for the node's key. Returns the command's output.
///
/// # Errors
/// [`RenewError`].
pub fn request(settings: &NodeConfig, config: Option<&Path>, file: &Path) -> Result<String, RenewError> {
    let (identity, store) = node(settings)?;
    write_request(file, &holder(&identity).request(&store.node_key_pem()?)?)?;
    Ok(format!(
        "Have this signed by the cluster's CA, with the requested subject, names and usages:\n\n  {}\n\nThen:\n\n  \
         quorate certificate install{} --certificate node.pem\n",
        file.display(),
        config_flag(config)
    ))
}

/// Validates a certificate and installs it in the data directory. Returns the command's output.
///
/// # Errors
/// [`RenewError`]; nothing has changed.
pub fn install(settings: &NodeConfig, certificate: &Path, clock: SystemClock) -> Result<String, RenewError> {
    let (identity, store) = node(settings)?;
    let (authorities_pem, now_ms) = (store.authorities()?, clock.utc_ms());
    let key = store.node_key_pem()?;
    let signed = holder(&identity).take_file(certificate, Some(&key), &authorities_pem, now_ms)?;
    store.save_node(&key, &signed.pem)?;
    Ok(format!(
        "Node {} has a certificate until {}. A running node loads it within 5 seconds.\n",
        identity.node,
        time(signed.not_after_ms)
    ))
}

fn holder(identity: &NodeIdentity) -> Holder<'_> {
    Holder::Node { cluster: &identity.cluster, id: identity.node }
}

/// The identity and key store of the data directory's node.
fn node(settings: &NodeConfig) -> Result<(NodeIdentity, Store), RenewError> {
    let folder = &settings.data_dir;
    let identity = NodeIdentity::load(&layout::identity(folder))?.ok_or_else(|| RenewError::NoNode(folder.clone()))?;
    if !identity.signed_outside {
        return Err(RenewError::SignedInside(folder.clone()));
    }
    Ok((identity, shared_store(settings)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{parse, settle};
    use machine::Name;
    use pki::{
        authority::{self, SigningAuthority},
        certificate::validity,
        identity::Origin,
        trust::Trust,
    };
    use std::fs;

    const CLUSTER: [u8; 16] = [5; 16];

    #[test]
    fn a_certificate_is_replaced_only_by_a_valid_one() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let text = format!("name = 'n1'\ndata_dir = '{}'\n[cluster]\nbind = '127.0.0.1:7400'", data.display());
        let settings = settle(parse(Path::new("node.toml"), &text).unwrap()).unwrap();
        let (csr, pem) = (folder.path().join("node.csr"), folder.path().join("node.pem"));
        let refusal = || install(&settings, &pem, SystemClock).unwrap_err().to_string();
        assert!(refusal().contains("is not the data directory of a node"));
        assert!(!data.exists(), "looking makes nothing");

        let now_ms = SystemClock.utc_ms();
        let outside = SigningAuthority::create(CLUSTER, now_ms).unwrap();
        let store = Store::open(layout::pki(&data), raft::DirectoryCipher::PLAIN).unwrap();
        let (key, request_pem) = authority::request().unwrap();
        store.save_node(&key, &outside.sign_node(&request_pem, CLUSTER, 1, now_ms - 86_400_000).unwrap().pem).unwrap();
        store.save_authorities(outside.certificates_pem()).unwrap();
        let identity = NodeIdentity::new(CLUSTER, 1, Name::new("n1").unwrap(), Origin::Init, Vec::new());
        identity.save(&layout::identity(&data)).unwrap();
        let error = request(&settings, None, &csr).unwrap_err().to_string();
        assert!(error.contains("renew themselves"), "{error}");
        identity.with_certificates_from_outside().save(&layout::identity(&data)).unwrap();

        let before = fs::read(layout::pki(&data).join("node.pem")).unwrap();
        request(&settings, None, &csr).unwrap();
        request(&settings, None, &csr).unwrap();
        let request_pem = fs::read_to_string(&csr).unwrap();
        let sign = |authority: &SigningAuthority, request: &str, id| {
            authority.sign_node(request, CLUSTER, id, now_ms).unwrap().pem
        };
        fs::write(&pem, sign(&outside, &request_pem, 2)).unwrap();
        assert!(refusal().contains("node.pem: it must be for CN=node-1"));
        fs::write(&pem, sign(&outside, &authority::request().unwrap().1, 1)).unwrap();
        assert!(refusal().contains("it is for another key"));
        fs::write(&pem, sign(&SigningAuthority::create(CLUSTER, now_ms).unwrap(), &request_pem, 1)).unwrap();
        assert!(refusal().contains("the cluster's CA did not sign it"));
        assert_eq!(fs::read(layout::pki(&data).join("node.pem")).unwrap(), before);

        fs::write(&pem, sign(&outside, &request_pem, 1)).unwrap();
        install(&settings, &pem, SystemClock).unwrap();
        let trust = Trust::load(store.clone()).unwrap();
        let shown = validity(&store.node().unwrap().unwrap().leaf).unwrap();
        assert_eq!(trust.shown().unwrap().not_after_ms, shown.not_after_ms);
        assert!(shown.not_after_ms > now_ms + 29 * 86_400_000, "it is the new one");
        assert_eq!(*store.node_key_pem().unwrap(), *key, "a node keeps its key");
        install(&settings, &pem, SystemClock).unwrap();
    }
}
