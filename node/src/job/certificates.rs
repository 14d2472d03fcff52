//! Certificates for the HTTPS listener that the cluster orders itself (ACME). Only the leader orders and renews them,
//! one at a time. Every node gets them from the replicated state, and any node can respond to the CA's challenges.
//!
//! Challenge responses are replicated before the CA is asked to validate, and a certificate is only replaced once the
//! new one is issued. So nothing is lost if the leader dies mid-order or the CA rejects the order. The next leader
//! starts over.
//!
//! CAs limit how many certificates they issue. Each issuance is recorded in the replicated state, so the minimum time
//! until the next one also holds for the next leader.

mod issuance;
mod order;
mod renewal;

use super::runner::{LeaderJob, uncancelled};
use crate::{http_client::OutboundClient, secrets::NodeSecrets};
use instant_acme::Account;
use issuance::Issued;
use machine::{
    Command, Name, Registry, View,
    command::Precondition,
    resource::Kind,
    secret::{self, StoredSecret},
};
use metrics::{counter, gauge};
use order::{AcmeDirectory, OrderError, PendingOrder};
use pki::{enrol::Registrar, sha256};
use raft::Fence;
use renewal::{RenewalWindow, after};
use resources::{
    acme::{
        self, ACCOUNT_SECRETS, CHALLENGES_NOTE, ChallengeResponse, FAILURES_NOTE, FailedOrder, ISSUANCES_NOTE,
        IssuanceRecord, IssuedCertificate,
    },
    document::{CertificateDocument, CertificateOrder, Resource},
    resource_set,
    team::TeamTargets,
};
use rustls_pki_types::CertificateDer;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::{Path, PathBuf},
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
/// How long the last attempt at a CA is remembered. Long enough for many CAs to take their turns.
const TURN_MEMORY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long the nodes may take to apply the challenge responses. A slower node is not waited for, because it may be
/// down.
const ANSWERS_FENCE: Duration = Duration::from_secs(10);
/// How long the leader waits for the sealing key of a certificate that it cannot unseal, before it orders a new
/// certificate.
const SEALING_KEY_WAIT: Duration = Duration::from_secs(60);
/// Maximum challenge responses of all unfinished orders. They must fit in one note.
const ANSWERS_MAX: usize = 120;
/// Minimum and maximum interval between asking a CA for its renewal window, overriding the CA's own interval.
const SUGGESTION_INTERVAL: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(6 * 60 * 60));
/// Maximum failed orders remembered. With their errors, they must fit in one note.
const FAILURES_MAX: usize = 100;
/// Error messages are truncated to this many characters.
const ERROR_CHARS_MAX: usize = 300;

/// Orders certificates while this node is the leader.
#[derive(Clone)]
pub(crate) struct CertificateJob {
    registrar: Registrar,
    client: OutboundClient,
    secret_files: PathBuf,
}

/// The state of the job during one term.
struct CertificateOrders {
    job: CertificateJob,
    secrets: NodeSecrets,
    /// The stored certificates, by name.
    known: HashMap<Name, ManagedCertificate>,
    /// The last state in which nothing was due, and until when that result is valid.
    checked: Option<(Arc<View>, Instant)>,
    /// The failures of this leader's orders. Its backoff must hold even if the note is full or cannot be written.
    failed: BTreeMap<Name, FailedOrder>,
    /// The records of this leader's issuances, for the same reason.
    records: BTreeMap<Name, IssuanceRecord>,
    /// The orders that the CA has not finished, at most one for each certificate.
    unfinished: HashMap<Name, UnfinishedOrder>,
    /// When the last attempt at each CA ended, by its directory. CAs take turns, so that the many certificates of a slow
    /// or silent one do not hold back the others.
    attempted: HashMap<String, Instant>,
}

/// An order that is kept with its private key, so that the next attempt polls it instead of placing another.
struct UnfinishedOrder {
    /// The revision of the certificate's document.
    revision: u64,
    authority: AcmeDirectory,
    pending: Option<PendingOrder>,
}

/// The leader's record of a stored certificate.
struct ManagedCertificate {
    /// The revision of its secret.
    revision: u64,
    /// The certificate, or the time since when its secret could not be unsealed.
    issued: Result<Issued, Instant>,
}

/// A certificate that is to be ordered.
struct DueOrder {
    name: Name,
    /// The revision of the certificate's document.
    revision: u64,
    order: CertificateOrder,
    team: Option<OrderingTeam>,
    /// The certificate that this order renews.
    replaces: Option<CertificateDer<'static>>,
    /// The number of early renewals in a row, including this one.
    early: u32,
}

/// The team that has a certificate, and its targets when the order fell due.
struct OrderingTeam {
    name: Name,
    targets: TeamTargets,
}

impl OrderingTeam {
    fn of(registry: &Registry, certificate: &Name) -> Option<Self> {
        let name = registry.team_of_document(Kind::Certificate, certificate)?.clone();
        Some(Self { name, targets: TeamTargets::of(registry, Kind::Certificate, certificate)? })
    }
}

impl CertificateJob {
    /// `secret_files` is the folder from which resources may read secrets.
    pub(crate) fn new(registrar: Registrar, client: OutboundClient, secret_files: &Path) -> Self {
        Self { registrar, client, secret_files: secret_files.to_owned() }
    }
}

impl LeaderJob for CertificateJob {
    const NAME: &'static str = "certificates";

    /// Orders certificates as they fall due. After a cancelled order, the next leader starts over.
    async fn lead(self) {
        let (raft, mut orders) = (self.registrar.raft().clone(), CertificateOrders::new(self));
        loop {
            sleep(TICK).await;
            let view = raft.view();
            if orders.next_due(&view).await.is_none() {
                orders.clear_challenge_responses(&view.registry).await;
                continue;
            }
            // An order counts against the CA's rate limits, so confirm first that the state is current.
            let Ok(view) = raft.read().await else { continue };
            if let Some(due) = orders.next_due(&view).await {
                orders.attempt(&due).await;
            }
        }
    }

    /// Reports order failures in every node's metrics, so that an alert survives a leader change.
    async fn on_every_node(self) {
        // Start the counters at 0: Prometheus only detects an increase in a series that already exists.
        for result in ["issued", "failed"] {
            counter!(metric_names::CERTIFICATE_ORDERS_TOTAL, "result" => result).increment(0);
        }
        let mut shown = BTreeSet::new();
        loop {
            sleep(TICK).await;
            shown = show_failures(&self.registrar.raft().view().registry, &shown);
        }
    }
}

impl CertificateOrders {
    fn new(job: CertificateJob) -> Self {
        Self {
            secrets: NodeSecrets::new(job.registrar.sealing().clone(), job.secret_files.clone(), Arc::default()),
            job,
            known: HashMap::new(),
            checked: None,
            failed: BTreeMap::new(),
            records: BTreeMap::new(),
            unfinished: HashMap::new(),
            attempted: HashMap::new(),
        }
    }

    /// Places or resumes an order, and records the outcome.
    async fn attempt(&mut self, due: &DueOrder) {
        let mut order = self.unfinished.remove(&due.name).unwrap_or_else(|| UnfinishedOrder {
            revision: due.revision,
            authority: self.authority(&due.name, &due.order, due.team.as_ref()),
            pending: None,
        });
        let done = timeout(ORDER_TIMEOUT, self.order(due, &mut order)).await;
        self.attempted.retain(|_, ended| ended.elapsed() < TURN_MEMORY);
        self.attempted.insert(due.order.directory().to_owned(), Instant::now());
        let timed_out = || OrderError::new(format!("ACME order timed out after {} s", ORDER_TIMEOUT.as_secs()));
        let mut outcome = done.unwrap_or_else(|_| Err(timed_out()));
        if let Err(error) = &mut outcome {
            error.pause = error.pause.max(order.authority.take_pause());
            if !error.is_unusable && order.pending.as_ref().is_some_and(PendingOrder::is_resumable) {
                self.unfinished.insert(due.name.clone(), order);
            }
        }
        if self.is_wanted(&due.name, due.revision) {
            self.note_outcome(due, outcome).await;
        }
    }

    fn authority(&self, name: &Name, order: &CertificateOrder, team: Option<&OrderingTeam>) -> AcmeDirectory {
        let (job, name, first) = (self.job.clone(), name.clone(), team.map(|team| team.targets.clone()));
        // The order stays confined if its certificate is deleted: the team's CA still chooses the URLs.
        let began = job.registrar.raft().view().registry.revision;
        let client = move || {
            let view = job.registrar.raft().view();
            let current = TeamTargets::of(&view.registry, Kind::Certificate, &name)
                .filter(|_| !view.registry.was_created_after(Kind::Certificate, &name, began));
            job.client.within(current.or_else(|| first.clone()))
        };
        AcmeDirectory::new(Arc::new(client), order, self.now_ms())
    }

    fn now_ms(&self) -> u64 {
        self.job.registrar.raft().time().wall.0
    }

    /// Whether the certificate that was ordered at this revision still exists. During an order it may be deleted, and
    /// another may take its name.
    fn is_wanted(&self, name: &Name, revision: u64) -> bool {
        self.job.registrar.raft().view().registry.is_same_certificate(name, revision)
    }

    /// The next certificate that is missing, differs from its document, or is due for renewal.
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
        let now_ms = self.now_ms();
        let revision = |name: &Name| registry.document(Kind::Certificate, name).map(|document| document.revision);
        self.failed.retain(|name, failed| revision(name) == Some(failed.revision));
        self.unfinished.retain(|name, order| revision(name) == Some(order.revision));
        self.records.retain(|name, _| revision(name).is_some());
        let mut failed = acme::failed_orders(registry);
        failed.extend(self.failed.clone());
        self.known.retain(|name, _| registry.document(Kind::Certificate, name).is_some());
        let (mut has_asked, mut next_ms, mut due) = (false, u64::MAX, Vec::new());
        for (name, document) in registry.documents_of(Kind::Certificate) {
            let last = failed.get(name);
            if let Some(last) = last.filter(|last| !last.is_held && now_ms < last.retry_at_ms) {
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
            if !has_asked && due.is_empty() && self.issued(name).is_some_and(|issued| issued.ask_at <= Instant::now()) {
                self.fetch_renewal_window(view, name, &order).await;
                has_asked = true;
            }
            let is_newer = kept.is_some_and(|kept| document.revision > kept.revision);
            let (replaces, early) = match kept.and(self.known.get(name)).map(|known| &known.issued) {
                None => (None, 0),
                Some(Ok(issued)) if !issued.is_for(&order, is_newer) => (None, 0),
                Some(Ok(issued)) if now_ms < issued.renew_at() => {
                    next_ms = next_ms.min(issued.renew_at());
                    // The CA has moved its window, so no order is coming that would clear the failure.
                    if last.is_some() && issued.ask_at > Instant::now() {
                        self.note_failure(name, None).await;
                    }
                    continue;
                }
                Some(Ok(issued)) if now_ms < issued.held_until(document.revision) => {
                    let until_ms = issued.held_until(document.revision);
                    next_ms = next_ms.min(until_ms);
                    if last.is_none() {
                        self.note_held(name, document.revision, until_ms).await;
                    }
                    continue;
                }
                Some(Ok(issued)) => (Some(issued.leaf.clone()), issued.early_renewals()),
                Some(Err(since)) if since.elapsed() >= SEALING_KEY_WAIT => (None, 0),
                Some(Err(_)) => {
                    next_ms = 0;
                    continue;
                }
            };
            let team = OrderingTeam::of(registry, name);
            due.push(DueOrder { name: name.clone(), revision: document.revision, order, team, replaces, early });
        }
        if let Some(next) = due.into_iter().min_by_key(|due| self.attempted.get(due.order.directory()).copied()) {
            return Some(next);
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
                let noted = acme::issuances(&view.registry);
                let records = [self.records.get(name), noted.get(name)];
                let issued = opened.and_then(|secret| Issued::read(&IssuedCertificate::read(&secret)?, &records));
                let since = before.and_then(|known| known.issued.err()).unwrap_or_else(Instant::now);
                ManagedCertificate { revision: kept.revision, issued: issued.ok_or(since) }
            }
        };
        self.known.insert(name.clone(), known);
    }

    /// Asks the CA for its suggested renewal window (ARI).
    async fn fetch_renewal_window(&mut self, view: &Arc<View>, name: &Name, order: &CertificateOrder) {
        let Some(leaf) = self.issued(name).map(|issued| issued.leaf.clone()) else { return };
        let suggestion = self.suggestion(view, name, order, &leaf).await;
        if let Some(Ok(issued)) = self.known.get_mut(name).map(|known| known.issued.as_mut()) {
            let (least, most) = SUGGESTION_INTERVAL;
            let holds_for = suggestion.map_or(most, |(_, holds_for)| holds_for.clamp(least, most));
            issued.ask_at = Instant::now() + holds_for;
            // If the CA does not respond, keep its last suggestion.
            issued.suggested = suggestion.map(|(window, _)| window).or(issued.suggested);
        }
    }

    async fn suggestion(
        &self,
        view: &View,
        name: &Name,
        order: &CertificateOrder,
        leaf: &CertificateDer<'_>,
    ) -> Option<(RenewalWindow, Duration)> {
        let team = OrderingTeam::of(&view.registry, name);
        let credentials = self.open(view, &account_secret(order, team.as_ref())?).await?;
        let account = self.authority(name, order, team.as_ref()).account(&credentials).await.ok()?;
        order::suggested_window(&account, leaf).await
    }

    /// Orders a certificate and stores it. After an error, `order` holds the order if it is worth resuming.
    async fn order(&mut self, due: &DueOrder, order: &mut UnfinishedOrder) -> Result<(), OrderError> {
        let pending = match order.pending.take() {
            Some(pending) => pending,
            None => self.place(&order.authority, due).await?,
        };
        let pending = order.pending.insert(pending);
        if due.team.is_some() {
            // A team's CA must not have the nodes respond for the hosts of others.
            pending.answers.retain(|it| due.order.domains.iter().any(|domain| domain.eq_ignore_ascii_case(&it.domain)));
        }
        if !pending.answers.is_empty() {
            let answers: Vec<_> =
                pending.answers.iter().chain(self.open_answers()).take(ANSWERS_MAX).cloned().collect();
            self.write_challenge_responses(&answers, Fence::Within(ANSWERS_FENCE)).await.map_err(OrderError::new)?;
        }
        let certificate = pending.finish().await?;
        let now_ms = self.now_ms();
        let issued = Issued::usable(&certificate, &due.order.domains, now_ms).map_err(OrderError::unusable)?;
        let record = issued.new_record(&due.order, due.revision, due.early, now_ms);
        self.records.insert(due.name.clone(), record.clone());
        // The CA has counted this certificate, so it is stored even if another node leads by now.
        let (writer, name, revision) = (Self::new(self.job.clone()), due.name.clone(), due.revision);
        uncancelled(async move {
            // The record comes first, so that a leader that sees the certificate also sees its record.
            writer.note_issuance(&name, record).await;
            writer.store(&name, revision, &certificate).await.map_err(OrderError::new)
        })
        .await
    }

    /// The challenge responses that the CA may still request for unfinished orders.
    fn open_answers(&self) -> impl Iterator<Item = &ChallengeResponse> {
        self.unfinished.values().flat_map(|order| &order.pending).flat_map(|pending| &pending.answers)
    }

    async fn place(&self, authority: &AcmeDirectory, due: &DueOrder) -> Result<PendingOrder, OrderError> {
        let account = self.account(authority, due, false).await?;
        match PendingOrder::place(&account, &due.order, due.replaces.as_ref()).await {
            Err(error) if error.is_account_unknown => {
                let account = self.account(authority, due, true).await?;
                PendingOrder::place(&account, &due.order, None).await
            }
            placed => placed,
        }
    }

    /// The cluster's account at a CA. Registers a new one if there is none, or if `again` is set because the CA does
    /// not know it.
    async fn account(
        &self,
        authority: &AcmeDirectory,
        DueOrder { order, team, .. }: &DueOrder,
        again: bool,
    ) -> Result<Account, OrderError> {
        let failed = |error: &str| OrderError::new(format!("ACME account: {error}"));
        let secret = account_secret(order, team.as_ref()).ok_or_else(|| failed("its secret name is invalid"))?;
        let view = self.job.registrar.raft().view();
        if !again && let Some(credentials) = self.open(&view, &secret).await {
            return authority.account(&credentials).await;
        }
        let mut binding = None;
        if let Some(external) = &order.external_account {
            let key = self.secrets.current(&view.registry, &external.hmac_key).await;
            binding = Some(key.and_then(|key| order::external_account_key(&external.key_id, &key)));
        }
        let binding =
            binding.transpose().map_err(|error| OrderError::new(format!("external_account.hmac_key: {error}")))?;
        let (account, credentials) = authority.register(order, binding.as_ref()).await?;
        let command = self.sealed(secret, &credentials).await.map_err(|error| failed(&error))?;
        self.propose(command, Fence::None).await.map_err(|error| failed(&error))?;
        tracing::info!(directory = order.directory(), "registered an ACME account for the cluster");
        Ok(account)
    }

    /// Stores an issued certificate, unless its document was deleted during the order.
    async fn store(&self, name: &Name, revision: u64, issued: &IssuedCertificate) -> Result<(), String> {
        let secret = secret::of_certificate(name).ok_or("the certificate's name is too long")?;
        let command = self.sealed(secret, &issued.to_secret()).await?;
        // The private key must not outlive its certificate. Sealing can wait for other nodes, so this check follows it.
        if !self.is_wanted(name, revision) {
            return Err("the certificate was deleted during the order".to_owned());
        }
        self.propose(command, Fence::None).await
    }

    /// Records an issuance. If that fails, the certificate is stored all the same, because the CA has counted it.
    async fn note_issuance(&self, name: &Name, record: IssuanceRecord) {
        let view = self.job.registrar.raft().view();
        let mut records = acme::issuances(&view.registry);
        records.insert(name.clone(), record);
        records.retain(|name, _| view.registry.document(Kind::Certificate, name).is_some());
        if let Err(error) = self.note(ISSUANCES_NOTE, &issuance::newest(records), Fence::None).await {
            tracing::warn!(certificate = %name, %error, "the issuance of a certificate could not be recorded");
        }
    }

    /// Logs and counts the outcome of an order, and schedules the next attempt after a failure.
    async fn note_outcome(&mut self, due: &DueOrder, outcome: Result<(), OrderError>) {
        let name = &due.name;
        let result = if outcome.is_ok() { "issued" } else { "failed" };
        counter!(metric_names::CERTIFICATE_ORDERS_TOTAL, "result" => result).increment(1);
        let Err(error) = outcome else {
            tracing::info!(certificate = %name, renewed = due.replaces.is_some(), "a certificate has been issued");
            return self.note_failure(name, None).await;
        };
        let noted = acme::failed_orders(&self.job.registrar.raft().view().registry);
        let before = self.failed.get(name).or_else(|| noted.get(name));
        let before = before.filter(|before| before.revision == due.revision && !before.is_held);
        let failures = before.map_or(0, |before| before.failures).saturating_add(1);
        let backoff = if error.is_unusable { renewal::minimum_age(failures) } else { renewal::retry_after(failures) };
        let now_ms = self.now_ms();
        let left_ms = self.issued(name).map_or(0, |issued| issued.life.not_after_ms.saturating_sub(now_ms));
        let wait = renewal::before_expiry(backoff, left_ms).max(error.pause);
        let error: String = error.message.chars().take(ERROR_CHARS_MAX).collect();
        tracing::error!(
            certificate = %name,
            %error,
            again_in = ?wait,
            "a certificate could not be ordered: the previous one stays in use"
        );
        let retry_at_ms = after(now_ms, wait);
        let failure = FailedOrder { revision: due.revision, failures, retry_at_ms, error, is_held: false };
        self.note_failure(name, Some(failure)).await;
    }

    /// Reports as a failure that a certificate is due, but too new to be renewed.
    async fn note_held(&mut self, name: &Name, revision: u64, retry_at_ms: u64) {
        let error = "the certificate is new, but already due for renewal: the next order waits to stay within the CA's \
                     rate limits";
        let again_in = Duration::from_millis(retry_at_ms.saturating_sub(self.now_ms()));
        tracing::warn!(certificate = %name, ?again_in, "{error}");
        let failure = FailedOrder { revision, failures: 1, retry_at_ms, error: error.to_owned(), is_held: true };
        self.note_failure(name, Some(failure)).await;
    }

    /// Sets or clears a certificate's failure in the replicated state, so that the next leader knows it too.
    async fn note_failure(&mut self, name: &Name, failure: Option<FailedOrder>) {
        let view = self.job.registrar.raft().view();
        let mut failed = acme::failed_orders(&view.registry);
        self.failed.remove(name);
        if failed.remove(name).is_none() && failure.is_none() {
            return;
        }
        if let Some(failure) = failure {
            while failed.len() >= FAILURES_MAX {
                // Evict the entry with the earliest retry time.
                let first = failed.iter().min_by_key(|(_, failed)| failed.retry_at_ms).map(|(name, _)| name.clone());
                first.and_then(|first| failed.remove(&first));
            }
            self.failed.insert(name.clone(), failure.clone());
            failed.insert(name.clone(), failure);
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
        let is_validating = self.open_answers().next().is_some();
        if !is_validating
            && !acme::challenge_answers(registry).is_empty()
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
        let key = self.job.registrar.fetch_sealing_key(view, &secret.key, None).await.ok()??;
        key.open(name, &secret.sealed)
    }

    /// The command that stores a secret.
    async fn sealed(&self, name: Name, value: &[u8]) -> Result<Command, String> {
        let view = self.job.registrar.raft().view();
        let key = self.job.registrar.key_to_seal_with(&view).await.map_err(|error| error.to_string())?;
        let sealed = key.seal(&name, value).map_err(|error| error.to_string())?;
        Ok(Command::SetSecret { name, key: key.id(), sealed, precondition: Precondition::Any })
    }

    /// Proposes a command with this node as the actor.
    async fn propose(&self, command: Command, fence: Fence) -> Result<(), String> {
        super::propose(&self.job.registrar, command, fence).await.map(drop).map_err(|error| error.to_string())
    }
}

/// Sets the failure gauges, and clears those in `shown` that have ended. Returns the certificates that fail now.
fn show_failures(registry: &Registry, shown: &BTreeSet<Name>) -> BTreeSet<Name> {
    let show = |name: &Name, failures: u32| {
        gauge!(metric_names::CERTIFICATE_ORDER_FAILURES, "certificate" => name.to_string()).set(failures);
    };
    let failed = acme::failed_orders(registry);
    let ended = shown.iter().filter(|name| !failed.contains_key(*name));
    ended.for_each(|name| show(name, 0));
    failed.iter().for_each(|(name, failed)| show(name, failed.failures));
    failed.into_keys().collect()
}

/// The name of the secret that stores the account. There is one for each combination of CA, contact address,
/// external account and team. With a shared account, a team could use what the CA has authorized for others.
fn account_secret(order: &CertificateOrder, team: Option<&OrderingTeam>) -> Option<Name> {
    let mut whose = format!("{}\n{}", order.directory(), order.contact.as_deref().unwrap_or_default());
    if let Some(external) = &order.external_account {
        whose.extend(["\n", external.key_id.as_str()]);
    }
    let mut digest = sha256(whose.as_bytes());
    if let Some(team) = team {
        // Hashed twice, so that no choice of the fields gives the name of another account.
        digest = sha256(&[digest.as_slice(), team.name.as_str().as_bytes()].concat());
    }
    Name::new(&format!("{ACCOUNT_SECRETS}{}", hex::encode(digest.get(..16)?))).ok()
}
