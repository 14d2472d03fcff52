//! The signing keys of trusted token issuers. Only the leader fetches them, and every node gets them from the
//! replicated state. So a provider's outage does not affect the verification of tokens with known keys.
//!
//! Keys are fetched when an issuer is new or changed, every [`REFRESH_INTERVAL`], and when a token names an unknown
//! key. A client can forge any number of such tokens, so they trigger at most one fetch per [`UNKNOWN_KEY_INTERVAL`]
//! across all nodes.

pub(crate) mod errors;
mod fetch;
mod introspect;
mod own;

pub use introspect::Introspector;

use super::runner::LeaderJob;
use crate::http_client::OutboundClient;
use clock::SystemClock;
pub(crate) use fetch::fetch_keys;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use machine::{Command, Name, resource::Kind};
use metrics::{counter, gauge};
use pki::enrol::Registrar;
use proto::peer::{
    RefreshKeysReply, RefreshKeysRequest,
    issuers_client::IssuersClient,
    issuers_server::{Issuers, IssuersServer},
};
use raft::RaftRole;
use resources::{SIGNING_SECRET, document, document::Resource, resource_set, team::TeamTargets};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tonic::{Request, Response, Status};

/// The interval of periodic fetches. A key that its issuer withdraws is rejected within this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Minimum time after a fetch before an unknown key triggers another.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(10);
/// The base and the maximum of the backoff after a failed fetch.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the leader checks for due fetches.
const TICK: Duration = Duration::from_millis(500);
/// Timeout for reporting an unknown key to the leader.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the keys of all issuers up to date. Clones share state.
#[derive(Clone)]
pub struct IssuerKeys {
    registrar: Registrar,
    client: OutboundClient,
    /// Notified when a token names an unknown key.
    unknown_key: Arc<Notify>,
    /// Notified on the leader when any node has seen an unknown key.
    fetch_wanted: Arc<Notify>,
}

/// The fetches of this term. Dropping it resets their gauges.
#[derive(Default)]
struct TermFetches {
    last: HashMap<Name, Fetched>,
    /// They run side by side, so that a silent issuer delays no other.
    running: FuturesUnordered<BoxFuture<'static, EndedFetch>>,
    /// The issuers of `running`.
    busy: HashSet<Name>,
}

struct EndedFetch {
    issuer: Name,
    began: Instant,
    /// See [`Fetched::revision`].
    revision: u64,
    result: Result<(), String>,
}

impl Drop for TermFetches {
    fn drop(&mut self) {
        self.last.keys().for_each(|name| show_fetched(name, 0));
    }
}

/// The leader's record of the last fetch for one issuer.
struct Fetched {
    began: Instant,
    /// When it ended.
    at: Instant,
    /// The revision of the issuer's document, or of the cluster's signing keys if that is higher.
    revision: u64,
    /// Consecutive failed fetches.
    failures: u32,
}

impl LeaderJob for IssuerKeys {
    const NAME: &'static str = "issuer_keys";

    /// Fetches keys as they fall due.
    async fn lead(self) {
        let (mut fetches, mut wanted_at, mut ticks) = (TermFetches::default(), None::<Instant>, interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = self.fetch_wanted.notified() => wanted_at = Some(Instant::now()),
                _ = ticks.tick() => {}
                Some(ended) = fetches.running.next() => {
                    fetches.record(ended);
                    continue;
                }
            }
            self.begin_due(&mut fetches, wanted_at);
        }
    }

    /// Reports unknown keys to the leader.
    async fn on_every_node(self) {
        loop {
            self.unknown_key.notified().await;
            if self.registrar.raft().local().role == RaftRole::Leader {
                self.fetch_wanted.notify_one();
                sleep(TICK).await;
                continue;
            }
            let reported = timeout(ASK_TIMEOUT, self.tell_leader()).await;
            if let Err(error) = reported.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
                tracing::debug!(%error, "an unknown signing key could not be reported to the leader: retrying");
                self.unknown_key.notify_one();
            }
            sleep(UNKNOWN_KEY_INTERVAL).await;
        }
    }
}

impl IssuerKeys {
    /// `link_local` if this node's settings allow servers at link-local addresses.
    #[must_use]
    pub fn new(registrar: Registrar, link_local: bool) -> Self {
        Self {
            registrar,
            client: OutboundClient::new(link_local),
            unknown_key: Arc::default(),
            fetch_wanted: Arc::default(),
        }
    }

    /// The handle with which the gateway reports unknown keys.
    #[must_use]
    pub fn unknown_key(&self) -> Arc<Notify> {
        Arc::clone(&self.unknown_key)
    }

    /// The service through which other nodes report unknown keys.
    #[must_use]
    pub fn server(&self) -> IssuersServer<Self> {
        IssuersServer::new(self.clone())
    }

    async fn tell_leader(&self) -> Result<(), Status> {
        let raft = self.registrar.raft();
        let leader = raft.local().leader.and_then(|id| raft.view().registry.members.get(&id).cloned());
        let leader = leader.ok_or_else(|| Status::unavailable("there is no leader"))?;
        let channel = self.registrar.dial(&leader).await?;
        IssuersClient::new(channel).refresh_keys(RefreshKeysRequest {}).await.map(drop)
    }

    /// Begins a fetch for every issuer that is due.
    fn begin_due(&self, fetches: &mut TermFetches, wanted_at: Option<Instant>) {
        let view = self.registrar.raft().view();
        let registry = &view.registry;
        fetches.last.retain(|name, _| {
            registry.document(Kind::Issuer, name).is_some() || {
                show_fetched(name, 0);
                false
            }
        });
        // The cluster's own keys depend on the secret that holds them, which may have been resealed.
        let signing = registry.secrets.iter().find(|(name, _)| name.as_str() == SIGNING_SECRET);
        let of_signing = signing.map_or(0, |(_, secret)| secret.revision);
        for (name, document) in registry.documents_of(Kind::Issuer) {
            let revision = document.revision.max(of_signing);
            // Treat keys that a previous leader fetched as fresh, so that elections do not let unknown keys trigger
            // extra fetches.
            if let Some(keys) = registry.key_sets.get(name) {
                fetches.last.entry(name.clone()).or_insert_with(|| Fetched::inherited(revision, keys.revision));
            }
            let is_due = fetches.last.get(name).is_none_or(|last| last.is_due(revision, wanted_at));
            if !is_due || !fetches.busy.insert(name.clone()) {
                continue;
            }
            let client = self.client.within(TeamTargets::of(registry, Kind::Issuer, name));
            let (keys, name, document, began) = (self.clone(), name.clone(), document.clone(), Instant::now());
            let fetching = async move {
                let result = match resource_set::stored(Kind::Issuer, &name, &document) {
                    Ok(Resource::Issuer(issuer)) if !issuer.has_stored_keys() => Ok(()),
                    Ok(Resource::Issuer(issuer)) => keys.fetch(&client, &name, &issuer).await,
                    _ => Err("this release cannot read the issuer's document".to_owned()),
                };
                EndedFetch { issuer: name, began, revision, result }
            };
            fetches.running.push(fetching.boxed());
        }
    }

    /// Fetches an issuer's keys, and stores them if they have changed.
    async fn fetch(&self, client: &OutboundClient, name: &Name, issuer: &document::Issuer) -> Result<(), String> {
        let view = self.registrar.raft().view();
        let import =
            if issuer.has_own_keys() { self.own_keys(&view).await? } else { fetch_keys(client, issuer).await? };
        let keys = import.keys.to_json();
        let view = self.registrar.raft().view();
        let is_known = |there: &machine::key_set::StoredKeySet| {
            *there.source == *issuer.key_source() && *there.keys == *keys.as_bytes()
        };
        if view.registry.key_sets.get(name).is_some_and(|there| is_known(there)) {
            return Ok(());
        }
        for skipped in &import.skipped {
            tracing::info!(issuer = %name, key = skipped.index, reason = skipped.reason, "a key of an issuer is ignored");
        }
        let command = Command::PutKeySet {
            issuer: name.clone(),
            source: issuer.key_source().into(),
            keys: keys.into_bytes().into(),
        };
        self.propose(command).await?;
        tracing::info!(issuer = %name, keys = import.keys.key_ids().count(), "an issuer has new keys");
        Ok(())
    }
}

impl TermFetches {
    /// Logs and counts the result of a fetch.
    fn record(&mut self, EndedFetch { issuer: name, began, revision, result }: EndedFetch) {
        self.busy.remove(&name);
        let failed = result.is_err();
        let failures = self.last.get(&name).map_or(0, |last| last.failures);
        // Create both series on the first fetch, so that alerts see the first failure.
        for (label, is_so) in [("failed", failed), ("done", !failed)] {
            let fetches =
                counter!(metric_names::ISSUER_KEY_FETCHES_TOTAL, "issuer" => name.to_string(), "result" => label);
            fetches.increment(u64::from(is_so));
        }
        match &result {
            Ok(()) => show_fetched(&name, SystemClock.utc_ms() / 1000),
            Err(error) => errors::record(&name, error),
        }
        match result {
            Err(error) if failures == 0 => {
                tracing::warn!(
                    issuer = %name,
                    %error,
                    "the keys of an issuer cannot be fetched: the known keys stay in force"
                );
            }
            Ok(()) if failures > 0 => tracing::info!(issuer = %name, "the keys of an issuer can be fetched again"),
            _ => {}
        }
        let failures = if failed { failures.saturating_add(1) } else { 0 };
        self.last.insert(name, Fetched { began, at: Instant::now(), revision, failures });
    }
}

/// Sets the gauge for when this node last fetched an issuer's keys, in seconds since 1970. 0 if it has not fetched them
/// as the current leader.
fn show_fetched(issuer: &Name, at: u64) {
    errors::clear(issuer);
    gauge!(metric_names::ISSUER_KEYS_FETCHED_TIMESTAMP_SECONDS, "issuer" => issuer.to_string()).set(at as f64);
}

impl Fetched {
    /// The record for keys that a previous leader stored at the cluster revision `stored`. If the issuer has changed
    /// since then, that leader may have missed the change, so a fetch is due.
    fn inherited(revision: u64, stored: u64) -> Self {
        Self { began: Instant::now(), at: Instant::now(), revision: revision.min(stored), failures: 0 }
    }

    fn is_due(&self, revision: u64, wanted_at: Option<Instant>) -> bool {
        let age = self.at.elapsed();
        let interval = match self.failures {
            0 => REFRESH_INTERVAL,
            failures => RETRY.saturating_mul(1 << failures.min(10)).min(RETRY_MAX),
        };
        let is_wanted = wanted_at.is_some_and(|wanted_at| self.began < wanted_at) && age >= UNKNOWN_KEY_INTERVAL;
        revision != self.revision || age >= interval || is_wanted
    }
}

#[tonic::async_trait]
impl Issuers for IssuerKeys {
    async fn refresh_keys(&self, _: Request<RefreshKeysRequest>) -> Result<Response<RefreshKeysReply>, Status> {
        if self.registrar.raft().local().role != RaftRole::Leader {
            return Err(Status::failed_precondition("this node is not the leader"));
        }
        self.fetch_wanted.notify_one();
        Ok(Response::new(RefreshKeysReply {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_fetches_keys_when_their_issuer_changes() {
        let last = Fetched::inherited(5, 7);
        assert!(!last.is_due(5, None), "the keys were stored after the last change");
        assert!(last.is_due(9, None), "a change after the election");
        assert!(Fetched::inherited(9, 7).is_due(9, None), "a change just before the election");
    }
}
