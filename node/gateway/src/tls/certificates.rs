//! The sources of the listeners' certificates: the node's own files, and the cluster, which stores uploaded and
//! ordered certificates. `shown.rs` selects the one to present to a client.

use super::{
    ClientVerifier, Expiry, ServerCertificate, WorkerTls, own_authorities::ListenerAuthorities,
    shown::CertificatesByName, verified::VerifierUpdates,
};
use crate::{
    io::secret::SecretSource,
    tls::{CertificateError, Certificates},
};
use arc_swap::ArcSwap;
use aws_lc_rs::digest::{self, SHA256};
use machine::{Name, Registry, Wall, resource::Kind, secret};
use metrics::gauge;
use parking_lot::Mutex;
use resources::{
    acme::IssuedCertificate,
    compile::Compiled,
    document::{CertificateDocument, ListenerHost, ListenerList, ListenerName, SecretReference},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::watch;

/// The listeners' current certificates, and their sources.
pub(crate) struct ListenerCertificates {
    /// The configuration for new connections to the ports of the node's settings, if one has TLS.
    pub(crate) of_settings: Option<Arc<ArcSwap<WorkerTls>>>,
    /// Those of the listeners of the resources that have TLS. Outside the lock, which is held while secrets are read.
    further: ArcSwap<BTreeMap<Name, Arc<ArcSwap<WorkerTls>>>>,
    sources: Mutex<Sources>,
    /// Outside the lock too. Open connections follow it.
    verifier: watch::Sender<Option<Arc<ClientVerifier>>>,
}

struct Sources {
    files: Certificates,
    /// Built from `files`, once for all listeners.
    verifier: Option<Arc<ClientVerifier>>,
    verifiers: VerifierUpdates,
    /// The cluster's certificates, by document name.
    kept: BTreeMap<Name, LastGoodCertificate>,
    /// The `client_ca` of the listeners that have one.
    authorities: BTreeMap<Name, ListenerAuthorities>,
    /// The `hosts` of the listeners with TLS.
    hosts: BTreeMap<Name, BTreeMap<ListenerHost, Vec<Name>>>,
}

/// The last working version of a certificate stored in the cluster.
#[derive(Default)]
struct LastGoodCertificate {
    /// A digest of the version last read.
    read: Vec<u8>,
    certificate: Option<Arc<ServerCertificate>>,
    /// The logged reason why the version last read is not presented, kept so that it is logged once and not at each
    /// check.
    problem: Option<String>,
    /// Whether a team has it. It is then never the default.
    is_of_team: bool,
    /// The listeners that present it.
    listeners: ListenerList,
    /// The cluster revision at the last check.
    revision: u64,
}

impl ListenerCertificates {
    /// `has_tls` says whether a port of the node's settings has TLS.
    pub(crate) fn new(files: Option<Certificates>, has_tls: bool) -> Result<Self, CertificateError> {
        let files = files.unwrap_or(Certificates { shown: Vec::new(), clients: None });
        let verifier = files.clients.as_ref().map(ClientVerifier::new).transpose()?;
        let (sender, verifiers) = watch::channel(verifier.clone());
        let sources = Sources {
            files,
            verifier,
            verifiers,
            kept: BTreeMap::new(),
            authorities: BTreeMap::new(),
            hosts: BTreeMap::new(),
        };
        let of_settings = has_tls.then(|| sources.new_tls(ListenerName::of_settings(), Wall(0))).transpose()?;
        let certificates =
            Self { of_settings, further: ArcSwap::default(), sources: Mutex::new(sources), verifier: sender };
        super::measure(&[], &certificates.expiries());
        Ok(certificates)
    }

    /// The configuration of a listener of the resources, if it had TLS at the last [`Self::find`].
    pub(crate) fn of_listener(&self, name: &Name) -> Option<Arc<ArcSwap<WorkerTls>>> {
        self.further.load().get(name).cloned()
    }

    /// See [`crate::GatewayHandle::client_verifier`].
    pub(crate) fn client_verifier(
        &self,
        own_ca: Option<&str>,
    ) -> Result<Option<Arc<ClientVerifier>>, CertificateError> {
        let Some(pem) = own_ca else { return Ok(self.verifier.borrow().clone()) };
        super::own_authorities::verifier(pem, self.sources.lock().files.clients.as_ref()).map(Some)
    }

    /// Whether any port has TLS.
    pub(crate) fn is_in_use(&self) -> bool {
        self.of_settings.is_some() || !self.further.load().is_empty()
    }

    /// Switches to new certificate files. Keeps the previous ones if the new ones are unusable.
    pub(crate) fn reload(&self, files: Certificates, now: Wall) -> Result<(), CertificateError> {
        let mut sources = self.sources.lock();
        if files.shown.is_empty() && !sources.files.shown.is_empty() {
            return Err(CertificateError::None);
        }
        let expiries = self.expiries();
        let is_same = files.clients == sources.files.clients;
        let verifier = if is_same {
            sources.verifier.clone()
        } else {
            files.clients.as_ref().map(ClientVerifier::new).transpose()?
        };
        let before = (std::mem::replace(&mut sources.files, files), std::mem::replace(&mut sources.verifier, verifier));
        if !is_same {
            sources.authorities.values().for_each(|own| own.rebuild(sources.files.clients.as_ref()));
        }
        let taken = self.show(&sources, now, true);
        if taken.is_err() {
            (sources.files, sources.verifier) = before;
        } else if !is_same {
            self.verifier.send_replace(sources.verifier.clone());
        }
        super::measure(&expiries, &self.expiries());
        taken
    }

    /// Whether there are cluster certificates, or listeners with TLS, to load or to drop.
    pub(crate) fn is_used_by(&self, compiled: &Compiled) -> bool {
        (self.of_settings.is_some() && !compiled.certificates.is_empty())
            || compiled.listeners.iter().any(|(_, listener)| listener.tls)
            || !self.further.load().is_empty()
            || !self.sources.lock().kept.is_empty()
    }

    /// Loads the cluster's certificates, and gives each listener its own. If one is unusable, its last working version
    /// is still presented.
    pub(crate) fn find(&self, compiled: &Compiled, registry: &Registry, source: &dyn SecretSource, now: Wall) {
        let mut sources = self.sources.lock();
        let expiries = self.expiries();
        let mut before = std::mem::take(&mut sources.kept);
        for (name, document) in compiled.certificates.iter() {
            if self.of_settings.is_none() && document.listeners().is_default() {
                continue;
            }
            let own =
                before.remove(name).filter(|it| !registry.was_created_after(Kind::Certificate, name, it.revision));
            let mut kept = LastGoodCertificate { revision: registry.revision, ..own.unwrap_or_default() };
            kept.check(name, document, registry, source, now);
            kept.listeners.clone_from(document.listeners());
            kept.is_of_team = registry.team_of_document(Kind::Certificate, name).is_some();
            if kept.is_of_team {
                kept.confine(document);
            }
            sources.kept.insert(name.clone(), kept);
        }
        let unusable = sources.kept.values().filter(|kept| kept.problem.is_some()).count();
        gauge!(metric_names::CLUSTER_CERTIFICATES_UNUSABLE).set(u32::try_from(unusable).unwrap_or(u32::MAX));
        let (known, mut further) = (self.further.load_full(), BTreeMap::new());
        let mut authorities = std::mem::take(&mut sources.authorities);
        sources.hosts.clear();
        for (name, listener) in compiled.listeners.iter().filter(|(_, listener)| listener.tls) {
            sources.hosts.insert(name.clone(), listener.hosts.clone());
            let own = authorities.remove(name);
            // With a new configuration, the listener ends the connections that were accepted under the other rule.
            let known = known.get(name).filter(|_| own.is_some() == listener.client_ca.is_some()).cloned();
            let tls = sources
                .keep_authorities(name, listener.client_ca.as_deref(), own)
                .and_then(|()| known.map_or_else(|| sources.new_tls(&ListenerName::new(name.clone()), now), Ok));
            match tls {
                Ok(tls) => drop(further.insert(name.clone(), tls)),
                Err(error) => tracing::error!(listener = %name, %error, "cannot set up TLS for a listener"),
            }
        }
        self.further.store(Arc::new(further));
        if let Err(error) = self.show(&sources, now, false) {
            tracing::error!(
                %error,
                "cannot update the certificates of the HTTPS listener: the previous ones stay in use"
            );
        }
        let current = self.expiries();
        if current != expiries {
            super::measure(&expiries, &current);
        }
    }

    /// See [`crate::GatewayHandle::stored_certificates`].
    pub(crate) fn stored(&self) -> Vec<(Name, Option<u64>, Option<String>)> {
        let status = |(name, kept): (&Name, &LastGoodCertificate)| {
            (name.clone(), kept.certificate.as_ref().map(|served| served.not_after_ms), kept.problem.clone())
        };
        self.sources.lock().kept.iter().map(status).collect()
    }

    /// When the certificates expire. Among those with the same first name, the first is the one that counts.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let further = self.further.load_full();
        if further.is_empty() {
            return self.of_settings.as_ref().map(|tls| tls.load().expiries()).unwrap_or_default();
        }
        // Listeners may present different certificates for one name. The one that expires first counts.
        let mut presented = Vec::new();
        for tls in self.of_settings.iter().chain(further.values()) {
            let mut names = BTreeSet::new();
            presented.extend(tls.load().expiries().into_iter().filter(|one| names.insert(one.certificate.clone())));
        }
        presented
            .sort_by(|one, other| (one.not_after_ms, &one.certificate).cmp(&(other.not_after_ms, &other.certificate)));
        presented.dedup();
        presented
    }

    /// Updates the listeners whose certificates have changed, or all if the files have. A failure changes none.
    fn show(&self, sources: &Sources, now: Wall, has_new_files: bool) -> Result<(), CertificateError> {
        let further = self.further.load_full();
        let further = further.iter().map(|(name, tls)| (ListenerName::new(name.clone()), tls));
        let mut updates = Vec::new();
        for (listener, tls) in self.of_settings.iter().map(|tls| (ListenerName::default(), tls)).chain(further) {
            let (before, chosen) = (tls.load_full(), sources.chosen(&listener, now));
            // If its own CAs are unusable, a listener rejects each client after the handshake.
            let Some((verifier, verifiers)) = sources.verifier_of(&listener) else { continue };
            if has_new_files || !before.has(&chosen, verifier.as_ref()) {
                updates.push((tls, WorkerTls::new(chosen, verifier, verifiers, Some(&before))?));
            }
        }
        updates.into_iter().for_each(|(tls, new)| tls.store(Arc::new(new)));
        Ok(())
    }
}

impl Sources {
    /// Each listener has its own keys for session tickets, so a session resumes only where it began.
    fn new_tls(&self, listener: &ListenerName, now: Wall) -> Result<Arc<ArcSwap<WorkerTls>>, CertificateError> {
        let (verifier, verifiers) =
            self.verifier_of(listener).ok_or_else(|| super::unusable(&"client_ca is invalid"))?;
        Ok(Arc::new(ArcSwap::from_pointee(WorkerTls::new(self.chosen(listener, now), verifier, verifiers, None)?)))
    }

    /// The listener's own verifier, or else the node's. `None` if its own CAs are unusable.
    fn verifier_of(&self, listener: &ListenerName) -> Option<(Option<Arc<ClientVerifier>>, VerifierUpdates)> {
        match listener.document().and_then(|name| self.authorities.get(name)) {
            Some(own) => own.current().map(|(verifier, verifiers)| (Some(verifier), verifiers)),
            None => Some((self.verifier.clone(), self.verifiers.clone())),
        }
    }

    /// Gives a listener the CAs of its document. `before` are its previous ones, which its open connections follow.
    fn keep_authorities(
        &mut self,
        listener: &Name,
        pem: Option<&str>,
        before: Option<ListenerAuthorities>,
    ) -> Result<(), CertificateError> {
        let (Some(pem), of_node) = (pem, self.files.clients.as_ref()) else { return Ok(()) };
        let mut own = before.map_or_else(|| ListenerAuthorities::new(pem, of_node), Ok)?;
        own.follow(pem, of_node);
        self.authorities.insert(listener.clone(), own);
        Ok(())
    }

    /// Orders a listener's certificates: the cluster's come before the node's own, unless they have expired. The default
    /// for unmatched names is the first that no team has, except that the ports of the settings prefer the node's own.
    fn chosen(&self, listener: &ListenerName, now: Wall) -> CertificatesByName {
        let bound = || self.kept.values().filter(|kept| kept.listeners.has(listener));
        let kept = bound().filter_map(|kept| kept.certificate.clone());
        let (mut entries, ended): (Vec<_>, Vec<_>) = kept.partition(|certificate| certificate.is_valid_at(now.0));
        let first_file = (!self.files.shown.is_empty() && listener.document().is_none()).then_some(entries.len());
        entries.extend(self.files.shown.iter().cloned());
        let valid = entries.len();
        entries.extend(ended);
        let of_teams = || bound().filter(|kept| kept.is_of_team).flat_map(|kept| &kept.certificate);
        let first_general = || entries.iter().position(|entry| !of_teams().any(|other| Arc::ptr_eq(entry, other)));
        let otherwise = first_file.or_else(first_general).unwrap_or(entries.len());
        let index_of = |name: &Name| {
            let own = self.kept.get(name)?.certificate.as_ref()?;
            entries.iter().take(valid).position(|entry| Arc::ptr_eq(entry, own))
        };
        let hosts = listener.document().and_then(|name| self.hosts.get(name)).into_iter().flatten();
        let hosts = hosts.map(|(host, own)| (host.clone(), own.iter().filter_map(index_of).collect())).collect();
        CertificatesByName::new(entries, otherwise).preferring(valid).separating(hosts)
    }
}

impl LastGoodCertificate {
    /// Presents the certificate only for the names of its document, which the planner has checked. A team's CA may have
    /// added others, and so may an earlier version.
    fn confine(&mut self, document: &CertificateDocument) {
        let Some(certificate) = &mut self.certificate else { return };
        let names = document.own_names(&certificate.names);
        if names != certificate.names {
            *certificate = Arc::new(ServerCertificate { names, key: Arc::clone(&certificate.key), ..**certificate });
        }
    }

    fn check(
        &mut self,
        name: &Name,
        document: &CertificateDocument,
        registry: &Registry,
        source: &dyn SecretSource,
        now: Wall,
    ) {
        let secret = match document {
            CertificateDocument::Uploaded { key, .. } => source.value(registry, key),
            CertificateDocument::Ordered(_) => match secret::of_certificate(name) {
                Some(secret) if registry.secrets.contains_key(&secret) => {
                    source.value(registry, &SecretReference::Sealed(secret))
                }
                // The leader has not obtained the certificate yet.
                _ => return,
            },
        };
        let read = secret.and_then(|secret| {
            let digest = digest_of(document, &secret);
            let is_new = self.read != digest;
            if !is_new && self.problem.is_none() {
                return Ok(None);
            }
            self.read = digest;
            read(document, &secret).map(|certificate| Some((certificate, is_new)))
        });
        let problem = match read {
            Ok(None) => return,
            Ok(Some((certificate, is_new))) => {
                let is_valid = certificate.is_valid_at(now.0);
                let has_valid = || self.certificate.as_ref().is_some_and(|there| there.is_valid_at(now.0));
                // Prefer a valid certificate, but an expired one is better than none.
                if is_valid || (is_new && !has_valid()) {
                    self.certificate = Some(Arc::new(certificate));
                }
                (!is_valid).then(|| "it has expired or is not valid yet: clients reject it".to_owned())
            }
            Err(reason) => {
                self.certificate =
                    self.certificate.take().or_else(|| with_previous_key(name, document, registry, source));
                Some(reason)
            }
        };
        match &problem {
            Some(reason) if self.problem != problem => {
                tracing::error!(
                    certificate = %name,
                    %reason,
                    "a certificate stored in the cluster cannot be used: its last working version is served"
                );
            }
            None => tracing::info!(certificate = %name, "serving a certificate stored in the cluster"),
            Some(_) => {}
        }
        self.problem = problem;
    }
}

/// An uploaded chain with the key that `secrets set` has replaced, for a node that starts in the middle of a renewal.
fn with_previous_key(
    name: &Name,
    document: &CertificateDocument,
    registry: &Registry,
    source: &dyn SecretSource,
) -> Option<Arc<ServerCertificate>> {
    let secret = secret::of_certificate(name).filter(|secret| registry.secrets.contains_key(secret))?;
    let key = source.value(registry, &SecretReference::Sealed(secret)).ok()?;
    read(document, &key).ok().map(Arc::new)
}

fn digest_of(document: &CertificateDocument, secret: &[u8]) -> Vec<u8> {
    let mut digest = digest::Context::new(&SHA256);
    if let CertificateDocument::Uploaded { chain, .. } = document {
        digest.update(chain.as_bytes());
    }
    digest.update(secret);
    digest.finish().as_ref().to_vec()
}

/// Parses a certificate and its key. Errors never contain any part of the secret.
fn read(document: &CertificateDocument, secret: &[u8]) -> Result<ServerCertificate, String> {
    let (chain, key) = match document {
        CertificateDocument::Uploaded { chain, .. } => {
            let chain = pem_blocks::all::<CertificateDer<'_>>(chain.as_bytes());
            let key =
                pem_blocks::first::<PrivateKeyDer<'_>>(secret).map_err(|_| "its secret holds no private key in PEM")?;
            (chain.map_err(|_| "its chain is not valid PEM")?, key)
        }
        CertificateDocument::Ordered(_) => {
            let issued = IssuedCertificate::read(secret).ok_or("a newer release has written it")?;
            let key = issued.private_key();
            (issued.chain, key)
        }
    };
    ServerCertificate::new(chain, key).map_err(|error| error.to_string())
}
