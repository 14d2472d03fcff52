//! The current TLS settings of the cluster port: which CAs are trusted, and which certificate this node presents. Both
//! change at run time (CA rotation, renewal). Each new connection uses the settings of that moment.
//!
//! The trusted CAs are those in the registry. While the node replays entries from before its join or its restart,
//! it keeps the newer CAs that it has stored. An operator's certificate is recognized by its fingerprint in the registry, not by its issuer, so
//! operators keep their access when a CA is retired.

mod rejected;

pub use rejected::with_rejected_certificate;

use super::{
    PkiError,
    certificate::{is_signed_by, public_key, read_all, validity},
    endorsement, sha256,
    store::{NodeCertificate, Store},
};
use arc_swap::{ArcSwap, ArcSwapOption};
use clock::SystemClock;
use machine::View;
use parking_lot::Mutex;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::CryptoProvider,
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    time_provider::TimeProvider,
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The TLS settings of the cluster port. Clones share their state.
#[derive(Clone)]
pub struct Trust {
    shared: Arc<TrustState>,
    /// The registry revision of the CAs that were stored when this node started.
    stored_at: u64,
}

struct TrustState {
    store: Store,
    tls: ArcSwap<Tls>,
    /// The certificate and CAs from which `tls` was built.
    made_from: Mutex<TrustInputs>,
    view: Arc<ArcSwapOption<View>>,
    certificate: watch::Sender<raft::ShownCertificate>,
}

struct TrustInputs {
    node: NodeCertificate,
    authorities: Vec<TrustedAuthority>,
    /// The registry revision of each CA's last change, by fingerprint. Empty until CAs are taken from the registry.
    revisions: BTreeMap<[u8; 32], u64>,
}

/// TLS settings for one connection.
pub struct Tls {
    /// For inbound connections.
    pub server: Arc<ServerConfig>,
    /// For connections to peers.
    pub client: Arc<ClientConfig>,
    /// The CAs that both configurations trust.
    pub authorities: Vec<TrustedAuthority>,
}

/// A trusted CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedAuthority {
    /// SHA-256 of the DER of its certificate.
    pub sha256: [u8; 32],
    /// Its certificate.
    pub certificate: CertificateDer<'static>,
    /// Bridge certificates: the same key, cross-signed by earlier CAs.
    pub bridges: Vec<CertificateDer<'static>>,
}

/// The certificate that the node presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveCertificate {
    /// SHA-256 of the CA that signed it; all zero if that CA is no longer trusted.
    pub authority_sha256: [u8; 32],
    /// Start of validity, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// Expiry, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
    /// The newest revision at which a member endorses its key; 0 if none does.
    pub endorsed_at: u64,
}

impl TrustedAuthority {
    fn chain(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        // OpenSSL takes the first issuer that it finds. If that is the self-signed certificate, a client that knows
        // only the previous CA never tries the bridge.
        self.bridges.iter().chain([&self.certificate])
    }
}

/// Parses the CAs in a PEM text. Each CA certificate is followed by its bridges.
///
/// # Errors
/// The text cannot be parsed, or holds no certificate.
pub fn authorities_from_pem(pem: &str) -> Result<Vec<TrustedAuthority>, PkiError> {
    let mut authorities: Vec<TrustedAuthority> = Vec::new();
    for certificate in read_all(pem)? {
        let is_bridge = !is_signed_by(&certificate, &certificate);
        match authorities.last_mut() {
            Some(last) if is_bridge => last.bridges.push(certificate),
            _ => authorities.push(TrustedAuthority { sha256: sha256(&certificate), certificate, bridges: Vec::new() }),
        }
    }
    if authorities.is_empty() {
        return Err(PkiError::Certificate("no CA certificate found".to_owned()));
    }
    Ok(authorities)
}

impl Trust {
    /// Loads the settings from the files of a data directory.
    ///
    /// # Errors
    /// The files are missing, damaged or inconsistent.
    pub fn load(store: Store) -> Result<Self, PkiError> {
        let node = store
            .node()?
            .ok_or_else(|| PkiError::Certificate("the data directory has no node certificate".to_owned()))?;
        let authorities = store.trusted()?;
        let (stored_at, _) = store.dated_authorities()?;
        let view = Arc::new(ArcSwapOption::empty());
        // The CAs were validated above, so a failure here is due to the node's certificate or key.
        let tls = make(&node, &authorities, &view).map_err(|error| store.unusable_node(&error))?;
        let certificate = watch::Sender::new(raft::ShownCertificate::default());
        let made_from = Mutex::new(TrustInputs { node, authorities, revisions: BTreeMap::new() });
        let trust = Self {
            shared: Arc::new(TrustState { store, tls: ArcSwap::from_pointee(tls), made_from, view, certificate }),
            stored_at,
        };
        trust.publish_certificate();
        Ok(trust)
    }

    /// Keeps the stored CAs while the node replays the log before this revision, whose CAs may be retired.
    #[must_use]
    pub fn joined_at(self, revision: u64) -> Self {
        Self { stored_at: self.stored_at.max(revision), ..self }
    }

    /// The revision of the stored CAs. An older registry is being replayed, and its CAs are not adopted.
    #[must_use]
    pub const fn stored_at(&self) -> u64 {
        self.stored_at
    }

    /// The settings for the next connection.
    #[must_use]
    pub fn tls(&self) -> Arc<Tls> {
        self.shared.tls.load_full()
    }

    /// The newest View passed to [`Trust::follow`]; `None` until there is a View of an initialized cluster.
    #[must_use]
    pub fn view(&self) -> Option<Arc<View>> {
        self.shared.view.load_full()
    }

    /// The underlying key store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Watches the certificate that the node presents, in the form that is reported to the leader.
    #[must_use]
    pub fn certificate(&self) -> watch::Receiver<raft::ShownCertificate> {
        self.shared.certificate.subscribe()
    }

    /// The certificate that the node presents.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub fn shown(&self) -> Result<ActiveCertificate, PkiError> {
        let made_from = self.shared.made_from.lock();
        let validity = validity(&made_from.node.leaf)?;
        let signer = signer(&made_from.node.leaf, &made_from.authorities);
        let public_key = public_key(&made_from.node.leaf)?;
        let endorsements = made_from.node.endorsements.iter().filter_map(endorsement::read);
        let own = endorsements.filter(|endorsement| endorsement.public_key == public_key);
        Ok(ActiveCertificate {
            authority_sha256: signer.map_or([0; 32], |authority| authority.sha256),
            not_before_ms: validity.not_before_ms,
            not_after_ms: validity.not_after_ms,
            endorsed_at: own.map(|endorsement| endorsement.revision).max().unwrap_or(0),
        })
    }

    /// Whether the node's certificate has this name.
    pub(crate) fn shows_name(&self, name: &rustls_pki_types::ServerName<'_>) -> bool {
        crate::address_name::is_in(name, &self.shared.made_from.lock().node.leaf)
    }

    /// Adopts the CAs and operators of a new View. This runs before the View counts as enforced, so a fence on a CA
    /// change means that every node uses the new set of CAs.
    ///
    /// # Errors
    /// The new CAs cannot be used; the previous ones stay in force.
    pub fn follow(&self, view: &Arc<View>) -> Result<(), PkiError> {
        if !view.registry.is_initialized() {
            return Ok(());
        }
        self.shared.view.store(Some(Arc::clone(view)));
        if view.registry.revision < self.stored_at {
            return Ok(());
        }
        let mut made_from = self.shared.made_from.lock();
        let registered = &view.registry.authorities;
        let revisions = registered.iter().map(|(sha256, authority)| (*sha256, authority.revision)).collect();
        if made_from.revisions == revisions {
            return Ok(());
        }
        let pem: String = registered.values().map(|authority| authority.certificate_pem.as_str()).collect();
        let authorities = authorities_from_pem(&pem)?;
        let tls = make(&made_from.node, &authorities, &self.shared.view)?;
        self.shared.store.save_dated_authorities(view.registry.revision, &pem)?;
        made_from.authorities = authorities;
        made_from.revisions = revisions;
        self.shared.tls.store(Arc::new(tls));
        drop(made_from);
        self.publish_certificate();
        Ok(())
    }

    /// Stores a new certificate and presents it from now on.
    ///
    /// # Errors
    /// The certificate cannot be used or stored; the previous one stays in force.
    pub fn show(&self, key_pem: &str, certificate_pem: &str) -> Result<(), PkiError> {
        self.shared.store.save_node(key_pem, certificate_pem)?;
        self.reload(|_, _| Ok(()))
    }

    /// Stores these endorsements and presents them from now on.
    ///
    /// # Errors
    /// The endorsements cannot be used or stored; the previous ones stay in force.
    pub fn show_endorsements(&self, endorsements: &[CertificateDer<'static>]) -> Result<(), PkiError> {
        self.shared.store.save_endorsements(endorsements)?;
        self.reload(|_, _| Ok(()))
    }

    /// Reloads the node's certificate from its file, and adopts it if it passes `check`.
    ///
    /// # Errors
    /// The certificate cannot be used; the previous one stays in force.
    pub fn reload(
        &self,
        check: impl FnOnce(&NodeCertificate, &[TrustedAuthority]) -> Result<(), PkiError>,
    ) -> Result<(), PkiError> {
        let node = self
            .shared
            .store
            .node()?
            .ok_or_else(|| PkiError::Certificate("the data directory has no node certificate".to_owned()))?;
        let mut made_from = self.shared.made_from.lock();
        check(&node, &made_from.authorities)?;
        let tls = make(&node, &made_from.authorities, &self.shared.view)?;
        made_from.node = node;
        self.shared.tls.store(Arc::new(tls));
        drop(made_from);
        self.publish_certificate();
        Ok(())
    }

    fn publish_certificate(&self) {
        if let Ok(shown) = self.shown() {
            let certificate = raft::ShownCertificate {
                authority_sha256: shown.authority_sha256.to_vec(),
                not_after_ms: shown.not_after_ms,
                endorsed_at: shown.endorsed_at,
            };
            self.shared.certificate.send_if_modified(|known| {
                let differs = *known != certificate;
                *known = certificate;
                differs
            });
        }
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").finish_non_exhaustive()
    }
}

/// The CA that signed a certificate.
#[must_use]
fn signer<'a>(leaf: &CertificateDer<'_>, authorities: &'a [TrustedAuthority]) -> Option<&'a TrustedAuthority> {
    authorities.iter().find(|authority| is_signed_by(leaf, &authority.certificate))
}

/// The fingerprints of the CAs through which a leaf with these intermediates can be trusted: its issuer, whether or not
/// this node trusts it yet, and the trusted CAs that cross-signed the issuer. Callers check the list on every request,
/// because any of these CAs may be retired while the connection is open.
#[must_use]
pub fn sponsors(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[TrustedAuthority],
) -> Vec<[u8; 32]> {
    /// Maximum intermediates examined. Our chains hold a CA, its bridges and the other trusted CAs.
    const CHAIN_MAX: usize = 16;
    let mut sponsors: Vec<[u8; 32]> = signer(leaf, authorities).map(|authority| authority.sha256).into_iter().collect();
    for certificate in intermediates.iter().take(CHAIN_MAX).filter(|certificate| is_signed_by(leaf, certificate)) {
        if is_signed_by(certificate, certificate) {
            sponsors.push(sha256(certificate));
        }
        sponsors.extend(signer(certificate, authorities).map(|authority| authority.sha256));
    }
    sponsors
}

/// The cryptography provider, chosen in this one place.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// The time source for certificate validation, chosen in this one place: this machine's UTC, read through the same
/// clock as everything else.
pub(super) fn clock() -> Arc<dyn TimeProvider> {
    Arc::new(Calendar)
}

#[derive(Debug)]
struct Calendar;

impl TimeProvider for Calendar {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(SystemClock.utc_ms())))
    }
}

/// TLS settings for an operator's connection to the cluster port.
///
/// # Errors
/// The certificate and its key do not match, or a CA certificate cannot be parsed.
pub fn client_config(
    authorities: &[CertificateDer<'static>],
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, PkiError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    let mut client = ClientConfig::builder_with_details(provider(), clock())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok(client)
}

fn make(
    node: &NodeCertificate,
    authorities: &[TrustedAuthority],
    view: &Arc<ArcSwapOption<View>>,
) -> Result<Tls, PkiError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.certificate.clone())?;
    }
    let roots = Arc::new(roots);

    // The chain carries every trusted CA, the issuer first. A joining node finds the CA that its token names, and a
    // peer that knows only an earlier CA finds the bridge from it.
    let mut chain = vec![node.leaf.clone()];
    let signer = signer(&node.leaf, authorities).map(|authority| authority.sha256);
    let (first, rest): (Vec<_>, Vec<_>) = authorities.iter().partition(|authority| Some(authority.sha256) == signer);
    chain.extend(first.into_iter().chain(rest).flat_map(|authority| authority.chain().cloned()));

    let webpki = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| PkiError::Certificate(error.to_string()))?;
    let verifier = CallerVerifier { webpki, view: Arc::clone(view) };
    let mut server = ServerConfig::builder_with_details(provider(), clock())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain.clone(), node.key.clone_key())?;
    // Nodes and `quoratectl` speak HTTP/2, scripts may speak either.
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

    // Only the client chain carries endorsements: it is the called node that decides whether to follow this one.
    chain.extend(node.endorsements.iter().cloned());
    let mut client = ClientConfig::builder_with_details(provider(), clock())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, node.key.clone_key())?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Tls { server: Arc::new(server), client: Arc::new(client), authorities: authorities.to_vec() })
}

/// Accepts a client certificate that a trusted CA signed, or that is registered as an operator's.
struct CallerVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    view: Arc<ArcSwapOption<View>>,
}

impl fmt::Debug for CallerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallerVerifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for CallerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A hint would make some clients withhold an operator's certificate that an earlier CA signed.
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let (view, fingerprint) = (self.view.load(), sha256(end_entity));
        let registry = view.as_ref().map(|view| &view.registry);
        if registry.is_some_and(|registry| registry.operator_of_certificate(&fingerprint).is_some()) {
            // Expiry is checked against the cluster's clock when the certificate is used.
            return Ok(ClientCertVerified::assertion());
        }
        // A revoked operator learns that it is revoked, also if a retired CA signed its certificate.
        let is_revoked = registry.is_some_and(|registry| registry.operators_by_certificate.contains_key(&fingerprint));
        let verified = self.webpki.verify_client_cert(end_entity, intermediates, now);
        let verified = verified.inspect_err(|_| rejected::note(end_entity));
        verified.map_err(|error| if is_revoked { rustls::CertificateError::Revoked.into() } else { error })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
