//! Elects the one controller that writes, through a Kubernetes Lease. Each process times the Lease by its own monotonic
//! clock, so the hosts' dates do not matter.

use crate::api::{KubeApi, KubeApiError, ObjectChange, text};
use crate::ops::{ControllerHealth, ControllerPart};
use crate::options::ControllerOptions;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// How long a Lease must stay unchanged before another process takes it.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long after its last renewal the holder stops. The difference to `LEASE_DURATION` is for calls in flight.
const HOLD_MAX: Duration = Duration::from_secs(10);
/// The interval of renewals, and of attempts to take the Lease.
const LEASE_INTERVAL: Duration = Duration::from_secs(2);
/// The least pause after a renewal that was slow or has failed.
const RENEWAL_PAUSE_MIN: Duration = Duration::from_millis(500);

/// How long after a renewal the API server counts as reachable. It is well below the time after which a node takes a report
/// as the confirmation of a failed address, which is half of the term.
const CONTACT_MAX: Duration = Duration::from_secs(4);

/// When the Lease was last renewed, unless a renewal has failed since. A watch that is cut off only looks quiet.
#[derive(Default)]
pub struct ApiContact(Cell<Option<Instant>>);

impl ApiContact {
    /// Whether the API server has responded a moment ago.
    pub fn is_recent(&self) -> bool {
        self.0.get().is_some_and(|renewed| renewed.elapsed() < CONTACT_MAX)
    }
}

/// This process's side of the election.
pub struct LeaderLease<'a> {
    api: &'a KubeApi,
    health: &'a ControllerHealth,
    name: String,
    path: String,
    /// The same after a container's restart, which therefore need not wait.
    identity: String,
    /// The Lease's version, and when this process first saw it.
    seen: (String, Instant),
    /// The version that this process wrote last. With it, a renewal is one call.
    written: Option<String>,
}

impl<'a> LeaderLease<'a> {
    pub fn new(api: &'a KubeApi, options: &ControllerOptions, health: &'a ControllerHealth) -> Self {
        let name = options.own_name();
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{name}", options.namespace);
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let identity = format!("{}_{}", host.trim(), std::process::id());
        Self { api, health, name, path, identity, seen: (String::new(), Instant::now()), written: None }
    }

    /// Waits until this process holds the Lease. Returns the time from which it counts.
    pub async fn acquire(&mut self) -> Instant {
        loop {
            if let Ok(Some(began)) = self.attempt().await {
                tracing::info!(identity = self.identity, "this controller holds the Lease");
                self.health.set_leader(true);
                return began;
            }
            sleep(LEASE_INTERVAL).await;
        }
    }

    /// Renews the Lease, and returns when this process must stop writing.
    pub async fn keep(&mut self, mut renewed: Instant, contact: &ApiContact) {
        contact.0.set(Some(renewed));
        loop {
            let due = (renewed + LEASE_INTERVAL).max(Instant::now() + RENEWAL_PAUSE_MIN);
            let renewal = async {
                sleep_until(due).await;
                self.attempt().await
            };
            match timeout_at(renewed + HOLD_MAX, renewal).await {
                Ok(Ok(Some(began))) => {
                    renewed = began;
                    contact.0.set(Some(began));
                }
                Ok(Err(_)) => contact.0.set(None),
                Ok(Ok(None)) | Err(_) => break,
            }
        }
        self.health.set_leader(false);
        self.health.report(ControllerPart::Lease, Err("the Lease was not renewed in time".into()));
    }

    /// Lets the next process take the Lease at once. If this fails, the Lease expires.
    pub async fn release(&self) {
        let release = async {
            match self.api.get(&self.path).await? {
                Some(lease) if text(&lease, "/spec/holderIdentity") == self.identity => {
                    self.write(text(&lease, "/metadata/resourceVersion"), "").await.map(drop)
                }
                _ => Ok(()),
            }
        };
        let _ = timeout(LEASE_INTERVAL, release).await;
    }

    /// When this process began to write the Lease, before which no other can have seen it. `None` if another holds it.
    async fn attempt(&mut self) -> Result<Option<Instant>, KubeApiError> {
        let outcome = self.take().await;
        let problem = outcome.as_ref().map(drop).map_err(|error| format!("the Lease {}: {error}", self.name));
        self.health.report(ControllerPart::Lease, problem);
        outcome
    }

    async fn take(&mut self) -> Result<Option<Instant>, KubeApiError> {
        if let Some(version) = self.written.take()
            && let Some(began) = self.claim(&version).await?
        {
            return Ok(Some(began));
        }
        let lease = self.api.get(&self.path).await?.unwrap_or_default();
        let (version, holder) = (text(&lease, "/metadata/resourceVersion"), text(&lease, "/spec/holderIdentity"));
        if self.seen.0 != version {
            self.seen = (version.to_owned(), Instant::now());
        }
        if !holder.is_empty() && holder != self.identity && self.seen.1.elapsed() < LEASE_DURATION {
            return Ok(None);
        }
        self.claim(version).await
    }

    /// `None` if the Lease has another version.
    async fn claim(&mut self, version: &str) -> Result<Option<Instant>, KubeApiError> {
        let began = Instant::now();
        let stored = match self.write(version, &self.identity).await {
            Err(KubeApiError::Conflict) => return Ok(None),
            stored => serde_json::from_str::<Value>(&stored?).ok(),
        };
        self.written = stored.map(|lease| text(&lease, "/metadata/resourceVersion").to_owned());
        Ok(Some(began))
    }

    /// Replaces this version of the Lease. Without a version, it creates the Lease, and fails if one exists.
    async fn write(&self, version: &str, holder: &str) -> Result<String, KubeApiError> {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": self.name, "resourceVersion": version },
            "spec": {
                "holderIdentity": holder,
                "leaseDurationSeconds": LEASE_DURATION.as_secs(),
                "renewTime": format!("{:.6}", jiff::Timestamp::now()),
            },
        });
        self.api.change(&self.path, &ObjectChange::Put(lease)).await
    }
}
