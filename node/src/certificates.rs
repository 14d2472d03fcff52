//! Certificates for the HTTPS listener that the cluster orders itself (ACME). Only the leader orders and renews them,
//! one at a time. Every node gets them from the replicated state, and any node can respond to the CA's challenges.
//!
//! Challenge responses are replicated before the CA is asked to validate, and a certificate is only replaced once the
//! new one is issued. So nothing is lost if the leader dies mid-order or the CA rejects the order. The next leader
//! starts over.

mod order;
mod renewal;

use crate::issuers::Fetcher;
use gateway::listen::ServerCertificate;
use instant_acme::Account;
use machine::{
    Actor, CERTIFICATES_LEVEL, Command, Name, Outcome, Registry, RequestId, View, Wall,
    cap::SECRET_BYTES_MAX,
    command::Precondition,
    resource::Kind,
    secret::{self, StoredSecret},
};
use metrics::{counter, gauge};
use order::{AcmeDirectory, OrderError, PendingOrder};
use pki::{certificate, enrol::Registrar, sha256};
use raft::{Fence, RaftRole};
use renewal::{CertificateLife, RenewalWindow};
use resources::{
    acme::{self, ACCOUNT_SECRETS, CHALLENGES_NOTE, ChallengeResponse, FAILURES_NOTE, FailedOrder, IssuedCertificate},
    document::{CertificateDocument, CertificateOrder, Resource},
    resource_set,
};
use rustls_pki_types::CertificateDer;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

/// How often the leader checks whether an order is due.
const TICK: Duration = Duration::from_secs(1);
/// Maximum time between full checks while the state is unchanged.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for an order. CAs validate from several locations, and some do so repeatedly.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long the nodes may take to apply the challenge responses. A slower node is not waited for, because it may be
/// down.
const ANSWERS_FENCE: Duration = Duration::from_secs(10);
/// How long the leader waits for the sealing key of a certificate that it cannot unseal, before it orders a new
/// certificate.
const SEALING_KEY_WAIT: Duration = Duration::from_secs(60);
/// Minimum and maximum interval between asking a CA for its renewal window, overriding the CA's own interval.
const SUGGESTION_INTERVAL: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(6 * 60 * 60));
/// Maximum failed orders remembered. With their errors, they must fit in one note.
const FAILURES_MAX: usize = 100;
/// Error messages are truncated to this many characters.
const ERROR_CHARS_MAX: usize = 300;

/// Orders certificates while this node is the leader.
pub(crate) struct CertificateOrders {
    registrar: Registrar,
    fetcher: Fetcher,
    /// The stored certificates, by name.
    known: HashMap<Name, ManagedCertificate>,
    /// The last state in which nothing was due, and until when that result is valid.
    checked: Option<(Arc<View>, Instant)>,
    /// The certificates whose failures this node currently reports in its metrics.
    shown: BTreeSet<Name>,
}

/// The leader's record of a stored certificate.
struct ManagedCertificate {
    /// The revision of its secret.
    revision: u64,
    /// The certificate, or the time since when its secret could not be unsealed.
    issued: Result<Issued, Instant>,
}

struct Issued {
    leaf: CertificateDer<'static>,
    names: BTreeSet<String>,
    life: CertificateLife,
    /// The renewal window that the CA suggests, and when to ask for it again.
    suggested: Option<RenewalWindow>,
    ask_at: Instant,
}

/// A certificate that is to be ordered.
struct DueOrder {
    name: Name,
    /// The revision of the certificate's document.
    revision: u64,
    order: CertificateOrder,
    /// The certificate that this order renews.
    replaces: Option<CertificateDer<'static>>,
}

impl CertificateOrders {
    /// `link_local` if this node's settings allow servers at link-local addresses.
    pub(crate) fn new(registrar: Registrar, link_local: bool) -> Self {
        Self {
            registrar,
            fetcher: Fetcher::new(link_local),
            known: HashMap::new(),
            checked: None,
            shown: BTreeSet::new(),
        }
    }

    /// Orders certificates as they fall due while this node is the leader. Runs until aborted.
    pub(crate) async fn keep(mut self) {
        // Start the counters at 0: Prometheus only detects an increase in a series that already exists.
        for result in ["issued", "failed"] {
            counter!("quorate_certificate_orders_total", "result" => result).increment(0);
        }
        loop {
            sleep(TICK).await;
            let view = self.registrar.raft().view();
            self.show_failures(&view.registry);
            if !self.leads() || view.registry.feature_level < CERTIFICATES_LEVEL {
                self.known.clear();
                self.checked = None;
                continue;
            }
            let Some(due) = self.next_due(&view).await else {
                self.clear_challenge_responses(&view.registry).await;
                continue;
            };
            // A newly elected leader may not have applied its predecessor's writes yet.
            let Ok(view) = self.registrar.raft().read().await else { continue };
            if view.registry.document(Kind::Certificate, &due.name).is_none_or(|there| there.revision != due.revision) {
                continue;
            }
            let ordering = timeout(ORDER_TIMEOUT, self.order(&due));
            let done = tokio::select! {
                done = ordering => done.unwrap_or_else(|_| Err((OrderError::new("it takes too long".to_owned()), Duration::ZERO))),
                // The next leader will order it.
                () = self.leadership_lost() => continue,
            };
            if self.exists(&due.name) {
                self.note_outcome(&due, done).await;
            }
        }
    }

    /// Whether the certificate's document exists. It may be deleted during an order.
    fn exists(&self, name: &Name) -> bool {
        self.registrar.raft().view().registry.document(Kind::Certificate, name).is_some()
    }

    fn leads(&self) -> bool {
        self.registrar.raft().local().role == RaftRole::Leader
    }

    async fn leadership_lost(&self) {
        while self.leads() {
            sleep(TICK).await;
        }
    }

    /// The first certificate that is missing, has different names than its document, or is due for renewal.
    async fn next_due(&mut self, view: &Arc<View>) -> Option<DueOrder> {
        let registry = &view.registry;
        let is_same = |then: &Registry| {
            then.resources_revision == registry.resources_revision
                && then.secrets.ptr_eq(&registry.secrets)
                && then.notes.ptr_eq(&registry.notes)
        };
        if self.checked.as_ref().is_some_and(|(then, until)| Instant::now() < *until && is_same(&then.registry)) {
            return None;
        }
        let now_ms = self.registrar.raft().time().wall.0;
        let failed = acme::failed_orders(registry);
        self.known.retain(|name, _| registry.document(Kind::Certificate, name).is_some());
        let (mut has_asked, mut next_ms) = (false, u64::MAX);
        for (name, document) in registry.documents_of(Kind::Certificate) {
            let last = failed.get(name).filter(|last| last.revision == document.revision);
            if let Some(last) = last.filter(|last| now_ms < last.retry_at_ms) {
                next_ms = next_ms.min(last.retry_at_ms);
                continue;
            }
            let document_read = resource_set::stored(Kind::Certificate, name, document);
            let Ok(Resource::Certificate(CertificateDocument::Ordered(order))) = document_read else { continue };
            let kept = secret::of_certificate(name).and_then(|secret| registry.secrets.get(&secret));
            if let Some(kept) = kept {
                self.check_certificate(view, name, kept).await;
            }
            // At most one query per round: an unresponsive CA must not delay orders that are due.
            if !has_asked && self.issued(name).is_some_and(|issued| issued.ask_at <= Instant::now()) {
                self.fetch_renewal_window(view, name, &order).await;
                has_asked = true;
            }
            let replaces = match (kept, self.known.get(name).map(|known| &known.issued)) {
                (Some(_), Some(Ok(issued))) if issued.names != order.domains.iter().cloned().collect() => None,
                (Some(_), Some(Ok(issued))) if issued.renew_at() <= now_ms => Some(issued.leaf.clone()),
                (Some(_), Some(Err(since))) if since.elapsed() >= SEALING_KEY_WAIT => None,
                (Some(_), known) => {
                    next_ms = next_ms.min(known.and_then(|issued| issued.as_ref().ok()).map_or(0, Issued::renew_at));
                    continue;
                }
                (None, _) => None,
            };
            return Some(DueOrder { name: name.clone(), revision: document.revision, order, replaces });
        }
        let pause = Duration::from_millis(next_ms.saturating_sub(now_ms)).min(CHECK_INTERVAL);
        self.checked = (!has_asked).then(|| (Arc::clone(view), Instant::now() + pause));
        None
    }

    fn issued(&self, name: &Name) -> Option<&Issued> {
        self.known.get(name)?.issued.as_ref().ok()
    }

    /// Unseals a certificate that is new or could not be unsealed before.
    async fn check_certificate(&mut self, view: &Arc<View>, name: &Name, kept: &StoredSecret) {
        let before = self.known.remove(name).filter(|known| known.revision == kept.revision);
        let known = match before {
            Some(known) if known.issued.is_ok() => known,
            before => {
                let opened = match secret::of_certificate(name) {
                    Some(secret) => self.open(view, &secret).await,
                    None => None,
                };
                let issued = opened.and_then(|secret| Issued::read(&IssuedCertificate::read(&secret)?));
                let since = before.and_then(|known| known.issued.err()).unwrap_or_else(Instant::now);
                ManagedCertificate { revision: kept.revision, issued: issued.ok_or(since) }
            }
        };
        self.known.insert(name.clone(), known);
    }

    /// Asks the CA for its suggested renewal window (ARI).
    async fn fetch_renewal_window(&mut self, view: &Arc<View>, name: &Name, order: &CertificateOrder) {
        let Some(leaf) = self.issued(name).map(|issued| issued.leaf.clone()) else { return };
        let suggestion = async {
            let credentials = self.open(view, &account_secret(order)?).await?;
            let account = AcmeDirectory::new(self.fetcher, order).account(&credentials).await.ok()?;
            order::suggested_window(&account, &leaf).await
        };
        let suggestion = suggestion.await;
        if let Some(Ok(issued)) = self.known.get_mut(name).map(|known| known.issued.as_mut()) {
            let (least, most) = SUGGESTION_INTERVAL;
            let holds_for = suggestion.map_or(most, |(_, holds_for)| holds_for.clamp(least, most));
            issued.ask_at = Instant::now() + holds_for;
            // If the CA does not respond, keep its last suggestion.
            issued.suggested = suggestion.map(|(window, _)| window).or(issued.suggested);
        }
    }

    /// Orders a certificate and stores it. An error comes with the CA's `Retry-After` delay.
    async fn order(&self, due: &DueOrder) -> Result<(), (OrderError, Duration)> {
        let authority = AcmeDirectory::new(self.fetcher, &due.order);
        let ordering = async {
            let account = self.account(&authority, &due.order, false).await?;
            let placed = PendingOrder::place(&account, &due.order, due.replaces.as_ref()).await;
            let placed = match placed {
                Err(error) if error.is_account_unknown => {
                    let account = self.account(&authority, &due.order, true).await?;
                    PendingOrder::place(&account, &due.order, None).await?
                }
                placed => placed?,
            };
            if !placed.answers.is_empty() {
                self.write_challenge_responses(&placed.answers, Fence::Within(ANSWERS_FENCE))
                    .await
                    .map_err(OrderError::new)?;
            }
            let issued = placed.finish().await?;
            self.store(&due.name, &issued).await.map_err(OrderError::new)
        };
        ordering.await.map_err(|error| (error, authority.pause()))
    }

    /// The cluster's account at a CA. Registers a new one if there is none, or if `again` is set because the CA does
    /// not know it.
    async fn account(
        &self,
        authority: &AcmeDirectory,
        order: &CertificateOrder,
        again: bool,
    ) -> Result<Account, OrderError> {
        let failed = |error: &str| OrderError::new(format!("the account at the authority: {error}"));
        let secret = account_secret(order).ok_or_else(|| failed("it has no name"))?;
        let view = self.registrar.raft().view();
        if !again && let Some(credentials) = self.open(&view, &secret).await {
            return authority.account(&credentials).await;
        }
        let (account, credentials) = authority.register(order).await?;
        self.seal(secret, &credentials).await.map_err(|error| failed(&error))?;
        tracing::info!(directory = order.directory(), "registered an ACME account for the cluster");
        Ok(account)
    }

    /// Stores an issued certificate, after checking that it can be served to clients.
    async fn store(&self, name: &Name, issued: &IssuedCertificate) -> Result<(), String> {
        ServerCertificate::new(issued.chain.clone(), issued.private_key())
            .map_err(|error| format!("the authority has issued something else: {error}"))?;
        let value = issued.to_secret();
        if value.len() > SECRET_BYTES_MAX {
            return Err(format!(
                "the certificate has {} bytes with its chain, and {SECRET_BYTES_MAX} can be kept: order it for fewer domains",
                value.len()
            ));
        }
        // The private key must not outlive its certificate.
        if !self.exists(name) {
            return Err("it was deleted during the order".to_owned());
        }
        let secret = secret::of_certificate(name).ok_or("its name is too long")?;
        self.seal(secret, &value).await
    }

    /// Records the outcome of an order in the replicated state, so that the next leader knows it too.
    async fn note_outcome(&self, due: &DueOrder, done: Result<(), (OrderError, Duration)>) {
        let name = &due.name;
        let result = if done.is_ok() { "issued" } else { "failed" };
        counter!("quorate_certificate_orders_total", "result" => result).increment(1);
        let registry = &self.registrar.raft().view().registry;
        let mut failed = acme::failed_orders(registry);
        let before = failed.remove(name);
        match done {
            Ok(()) => {
                tracing::info!(certificate = %name, renewed = due.replaces.is_some(), "a certificate has been issued");
                if before.is_none() {
                    return;
                }
            }
            Err((error, pause)) => {
                let before = before.filter(|before| before.revision == due.revision);
                let failures = before.map_or(0, |before| before.failures).saturating_add(1);
                let wait = renewal::retry_after(failures).max(pause.min(Duration::from_secs(24 * 60 * 60)));
                let error: String = error.message.chars().take(ERROR_CHARS_MAX).collect();
                tracing::error!(
                    certificate = %name,
                    %error,
                    again_in = ?wait,
                    "a certificate could not be ordered: the previous one stays in use"
                );
                failed.retain(|name, _| registry.document(Kind::Certificate, name).is_some());
                while failed.len() >= FAILURES_MAX {
                    // Evict the entry with the earliest retry time.
                    let first =
                        failed.iter().min_by_key(|(_, failed)| failed.retry_at_ms).map(|(name, _)| name.clone());
                    first.and_then(|first| failed.remove(&first));
                }
                let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
                let retry_at_ms = self.registrar.raft().time().wall.0.saturating_add(wait_ms);
                failed.insert(name.clone(), FailedOrder { revision: due.revision, failures, retry_at_ms, error });
            }
        }
        if let Err(error) = self.note(FAILURES_NOTE, &failed, Fence::None).await {
            tracing::warn!(%error, "the result of a certificate order could not be recorded");
        }
    }

    async fn write_challenge_responses(&self, answers: &[ChallengeResponse], fence: Fence) -> Result<(), String> {
        self.note(CHALLENGES_NOTE, answers, fence).await
    }

    /// Deletes the challenge responses of a finished order.
    async fn clear_challenge_responses(&self, registry: &Registry) {
        if !acme::challenge_answers(registry).is_empty()
            && let Err(error) = self.write_challenge_responses(&[], Fence::None).await
        {
            tracing::debug!(%error, "ACME challenge responses could not be removed");
        }
    }

    async fn note(&self, name: &str, content: &(impl serde::Serialize + ?Sized), fence: Fence) -> Result<(), String> {
        let name = Name::new(name).map_err(|error| error.to_string())?;
        let bytes = serde_json::to_vec(content).map_err(|error| error.to_string())?.into();
        self.propose(Command::PutNote { name, bytes, precondition: Precondition::Any }, fence).await
    }

    /// Unseals one of the cluster's secrets. `None` if it does not exist or no node has its key.
    async fn open(&self, view: &View, name: &Name) -> Option<Zeroizing<Vec<u8>>> {
        let secret = view.registry.secrets.get(name)?;
        let key = self.registrar.fetch_sealing_key(view, &secret.key, None).await.ok()??;
        key.open(name, &secret.sealed)
    }

    async fn seal(&self, name: Name, value: &[u8]) -> Result<(), String> {
        let view = self.registrar.raft().view();
        let key = self.registrar.key_to_seal_with(&view).await.map_err(|error| error.to_string())?;
        let sealed = key.seal(&name, value).map_err(|error| error.to_string())?;
        let command = Command::SetSecret { name, key: key.id(), sealed, precondition: Precondition::Any };
        self.propose(command, Fence::None).await
    }

    /// Proposes a command with this node as the actor.
    async fn propose(&self, command: Command, fence: Fence) -> Result<(), String> {
        let random = pki::random().map_err(|error| error.to_string())?;
        let request = RequestId { issued: Wall(self.registrar.now_ms()), random: u128::from_be_bytes(random) };
        let written = self.registrar.raft().propose(request, Actor::Node(self.registrar.node), command, fence).await;
        match written.map_err(|error| error.to_string())?.outcome {
            Outcome::Refused(refusal) => Err(refusal.to_string()),
            _ => Ok(()),
        }
    }

    /// Reports order failures in every node's metrics, so that an alert survives a leader change.
    fn show_failures(&mut self, registry: &Registry) {
        let show = |name: &Name, failures: u32| {
            gauge!("quorate_certificate_order_failures", "certificate" => name.to_string()).set(failures);
        };
        let mut failed = acme::failed_orders(registry);
        let is_current = |name: &Name, failed: &FailedOrder| {
            registry.document(Kind::Certificate, name).is_some_and(|document| document.revision == failed.revision)
        };
        failed.retain(|name, failed| is_current(name, failed));
        let ended = self.shown.iter().filter(|name| !failed.contains_key(*name));
        ended.for_each(|name| show(name, 0));
        failed.iter().for_each(|(name, failed)| show(name, failed.failures));
        self.shown = failed.into_keys().collect();
    }
}

impl Issued {
    fn read(issued: &IssuedCertificate) -> Option<Self> {
        let leaf = issued.chain.first()?.clone();
        let validity = certificate::validity(&leaf).ok()?;
        Some(Self {
            names: certificate::names(&leaf).into_iter().collect(),
            life: CertificateLife { not_before_ms: validity.not_before_ms, not_after_ms: validity.not_after_ms },
            leaf,
            suggested: None,
            ask_at: Instant::now(),
        })
    }

    fn renew_at(&self) -> u64 {
        let chance = sha256(&self.leaf).first_chunk().map_or(0, |first| u32::from_be_bytes(*first));
        renewal::renew_at(self.life, self.suggested, chance)
    }
}

/// The name of the secret that stores the account. There is one for each pair of CA and contact address.
fn account_secret(order: &CertificateOrder) -> Option<Name> {
    let whose = format!("{}\n{}", order.directory(), order.contact.as_deref().unwrap_or_default());
    let digest = sha256(whose.as_bytes());
    Name::new(&format!("{ACCOUNT_SECRETS}{}", hex::encode(digest.get(..16)?))).ok()
}
