//! The controller's loop. A round takes a snapshot of the objects, translates it, applies the translation if the
//! cluster does not hold it, and queues the Services and statuses that follow. A round starts after every change of an
//! object, and on a timer, whose rounds also look for drift.

use crate::api::{KubeApi, ObjectChange, text};
use crate::classes;
use crate::cluster::{ApplyOutcome, ClusterWriter};
use crate::ops::{ControllerHealth, ControllerPart};
use crate::options::ControllerOptions;
use crate::pods::WantedPods;
use crate::services;
use crate::watch::{ObjectCache, ObjectSnapshot};
use crate::writer::ObjectWrite;
use kubernetes::{
    ClusterRejection, Enforcement, GatewayTranslation, GatewayTranslator, KubeObjects, ObjectKey, PortLedger,
    TranslationInput, TranslationSettings,
};
use parking_lot::Mutex;
use proto::admin::WriteResult;
use quoratectl::unattended::Failure;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio::time::{Instant, sleep, timeout_at};

/// The interval of the timer's rounds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The first interval while the translation is not enforced. It doubles up to `CHECK_INTERVAL`.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(250);
/// How long a round waits for the changes that come with the first, as from one `kubectl apply`.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// Rejected objects are offered to the cluster again this often, because the cause may lie outside them.
const REJECTION_LIFE: Duration = Duration::from_secs(30);
/// Rejected applies in one round. Each finds up to 100 objects, and the next round continues.
const REJECTIONS_MAX: usize = 20;
/// For the status. It names no cause, which may concern another namespace.
const NOT_APPLIED: &str = "The configuration is not applied yet. The controller's log says why.";

/// The state between rounds.
pub struct Reconciler<'a> {
    api: &'a KubeApi,
    cache: &'a ObjectCache<'a>,
    options: &'a ControllerOptions,
    health: &'a ControllerHealth,
    translator: Arc<Mutex<GatewayTranslator>>,
    settings: TranslationSettings,
    /// The backends of the translation that the cluster holds.
    backends: Sender<WantedPods>,
    /// Dropped after every failure, with what it knew about the cluster.
    cluster: Option<ClusterWriter>,
    /// The last apply, if every node has confirmed it and its listeners.
    confirmed: Option<WriteResult>,
    /// Of the translation that the cluster holds.
    enforcement: Arc<Enforcement>,
    /// As stored in the ConfigMap. `None` if that must be read.
    ports: Option<PortLedger>,
    rejected: BTreeMap<ObjectKey, ClusterRejection>,
    /// The resources that the objects ask for if none is rejected. A change ends all rejections, because the cause of one
    /// can be in another object, such as a route's guard.
    wanted: BTreeMap<(&'static str, String), Arc<str>>,
    rejections_expire: Instant,
    /// The secrets of all translations since no object was rejected. Deleting the secret of a rejected
    /// certificate would cost two revisions at every retry.
    secrets: BTreeSet<String>,
}

impl<'a> Reconciler<'a> {
    pub fn new(
        api: &'a KubeApi,
        cache: &'a ObjectCache<'a>,
        options: &'a ControllerOptions,
        health: &'a ControllerHealth,
        backends: Sender<WantedPods>,
    ) -> Self {
        Self {
            api,
            cache,
            options,
            health,
            translator: Arc::default(),
            settings: options.settings(),
            backends,
            cluster: None,
            confirmed: None,
            enforcement: Arc::new(Enforcement::Pending(NOT_APPLIED.to_owned())),
            ports: None,
            rejected: BTreeMap::new(),
            wanted: BTreeMap::new(),
            rejections_expire: Instant::now() + REJECTION_LIFE,
            secrets: BTreeSet::new(),
        }
    }

    /// Runs the rounds, and sends the writes of each to `queue`.
    pub async fn run(mut self, queue: Sender<Arc<Vec<ObjectWrite>>>) -> Infallible {
        let (mut pause, mut due) = (RETRY_PAUSE_FIRST, Instant::now());
        loop {
            if timeout_at(due, self.cache.changed.notified()).await.is_ok() {
                sleep(GATHER_TIME).await;
            }
            let is_due = due <= Instant::now();
            match self.round(is_due).await {
                Ok(Some(writes)) => drop(queue.send_replace(Arc::new(writes))),
                Ok(None) => {}
                Err(problem) => self.fail(problem),
            }
            let interval = if self.confirmed.is_some() { CHECK_INTERVAL } else { pause };
            due = if is_due { Instant::now() + interval } else { due.min(Instant::now() + interval) };
            if self.confirmed.is_some() {
                pause = RETRY_PAUSE_FIRST;
            } else if is_due {
                pause = (pause * 2).min(CHECK_INTERVAL);
            }
        }
    }

    /// `None` if there is no snapshot.
    async fn round(&mut self, is_due: bool) -> Result<Option<Vec<ObjectWrite>>, String> {
        let Some(ObjectSnapshot { objects, services, classes, versions }) = self.cache.snapshot().await? else {
            return Ok(None);
        };
        let ControllerOptions { namespace, service, .. } = self.options;
        let absent =
            || format!("the Service {namespace}/{service} does not exist: name the nodes' Service in --service");
        let nodes = services.get(service).ok_or_else(absent)?;
        if is_due && self.rejections_expire <= Instant::now() {
            self.rejected.clear();
            self.rejections_expire = Instant::now() + REJECTION_LIFE;
        }
        if self.rejected.is_empty() {
            self.secrets.clear();
        }
        let mut translation = self.translate_with(&objects, BTreeMap::new()).await?;
        if translation.resources != self.wanted {
            self.wanted.clone_from(&translation.resources);
            self.rejected.clear();
        } else if !self.rejected.is_empty() {
            translation = self.translate(&objects).await?;
        }
        let mut writes = match self.enforce(&objects, nodes, &mut translation, is_due).await {
            Ok(()) => {
                self.health.report(ControllerPart::Apply, Ok(()));
                let mut writes = services::writes(&translation.services, &services, nodes, self.options);
                writes.extend(classes::writes(&translation.classes, &classes));
                writes
            }
            Err(problem) => {
                self.fail(problem);
                Vec::new()
            }
        };
        let (resources, rejected) = (translation.resources.len(), self.rejected.len());
        self.health.count(|counts| (counts.resources, counts.rejected) = (resources, rejected));
        let enforcement = Arc::clone(&self.enforcement);
        for status in apart(move || translation.statuses(&enforcement)).await? {
            let version = versions.get(&status.key.kind).map(String::as_str).unwrap_or_default();
            writes.push(ObjectWrite::status(status, version));
        }
        Ok(Some(writes))
    }

    /// Makes the cluster hold the translation. If it rejects objects, the translation is replaced.
    async fn enforce(
        &mut self,
        objects: &KubeObjects,
        nodes: &Value,
        translation: &mut GatewayTranslation,
        is_due: bool,
    ) -> Result<(), String> {
        let mut cluster = match self.cluster.take().filter(|cluster| !cluster.is_outdated()) {
            Some(cluster) => cluster,
            None => ClusterWriter::open(&self.options.context).map_err(not_applied)?,
        };
        if cluster.describe(&mut self.settings, is_due).await.map_err(not_applied)? {
            *translation = self.translate(objects).await?;
        }
        if is_due {
            cluster.check(&self.secrets).await.map_err(not_applied)?;
        }
        for _ in 0..REJECTIONS_MAX {
            self.store_ports(&translation.ports, nodes).await?;
            let fenced = match (cluster.holds(translation), self.confirmed.clone()) {
                (true, _) if !is_due => None,
                (true, Some(fenced)) => Some(fenced),
                _ => {
                    let began = Instant::now();
                    let outcome = cluster.apply(translation).await.map_err(not_applied)?;
                    self.health.count(|counts| counts.apply_seconds += began.elapsed().as_secs_f64());
                    self.health.count(|counts| counts.applies += 1);
                    match outcome {
                        ApplyOutcome::Committed(fenced) => Some(fenced),
                        ApplyOutcome::Rejected(culprits) => {
                            self.reject(culprits);
                            *translation = self.translate(objects).await?;
                            continue;
                        }
                    }
                }
            };
            if *self.backends.borrow() != translation.pods {
                self.backends.send_replace(translation.pods.clone());
            }
            if let Some(fenced) = fenced {
                let enforcement = cluster.enforcement(translation, &fenced).await;
                let outcome = match &enforcement {
                    Enforcement::Enforced { .. } => Ok(()),
                    Enforcement::Pending(problem) => Err(problem.clone()),
                };
                (self.confirmed, self.enforcement) = (outcome.is_ok().then_some(fenced), Arc::new(enforcement));
                self.health.report(ControllerPart::Fence, outcome);
            }
            self.cluster = Some(cluster);
            return Ok(());
        }
        Err(format!("the cluster has rejected {REJECTIONS_MAX} translations in a row"))
    }

    fn reject(&mut self, culprits: BTreeMap<ObjectKey, String>) {
        for (key, message) in culprits {
            tracing::warn!(object = %key, reason = message, "the cluster rejects an object");
            let rejection = self.rejected.entry(key).and_modify(|rejection| rejection.is_repeated = true);
            rejection.or_insert(ClusterRejection { message, is_repeated: false });
        }
    }

    fn fail(&mut self, problem: String) {
        (self.confirmed, self.enforcement) = (None, Arc::new(Enforcement::Pending(NOT_APPLIED.to_owned())));
        self.cluster = None;
        self.health.report(ControllerPart::Apply, Err(problem));
    }

    async fn translate(&mut self, objects: &KubeObjects) -> Result<GatewayTranslation, String> {
        self.translate_with(objects, self.rejected.clone()).await
    }

    async fn translate_with(
        &mut self,
        objects: &KubeObjects,
        rejected: BTreeMap<ObjectKey, ClusterRejection>,
    ) -> Result<GatewayTranslation, String> {
        let (ports, settings) = (self.stored_ports().await?, self.settings.clone());
        let (translator, objects, now) = (Arc::clone(&self.translator), objects.clone(), jiff::Timestamp::now());
        let translation = apart(move || {
            let input =
                TranslationInput { objects: &objects, settings: &settings, ports: &ports, rejected: &rejected, now };
            translator.lock().translate(&input)
        });
        let translation = translation.await?;
        self.secrets.extend(translation.secrets.keys().cloned());
        Ok(translation)
    }

    async fn stored_ports(&mut self) -> Result<PortLedger, String> {
        if let Some(ports) = &self.ports {
            return Ok(ports.clone());
        }
        let path = self.ports_path();
        let stored = self.api.get(&path).await.map_err(|error| format!("cannot read {path}: {error}"))?;
        // Without a ledger, the translation takes the ports from the Services.
        let ports = stored.and_then(|stored| serde_json::from_str(text(&stored, "/data/ports")).ok());
        Ok(self.ports.insert(ports.unwrap_or_default()).clone())
    }

    /// Precedes the apply, so that a restart cannot give a port that is in use to another Gateway.
    async fn store_ports(&mut self, ports: &PortLedger, nodes: &Value) -> Result<(), String> {
        if self.ports.take().as_ref() != Some(ports) {
            let config_map = json!({
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": { "name": self.options.own_name(), "ownerReferences": owned_by(nodes) },
                "data": { "ports": json!(ports).to_string() },
            });
            let path = self.ports_path();
            let stored = self.api.change(&path, &ObjectChange::Apply(config_map)).await;
            stored.map_err(|error| format!("cannot write {path}: {error}"))?;
        }
        self.ports = Some(ports.clone());
        Ok(())
    }

    fn ports_path(&self) -> String {
        format!("/api/v1/namespaces/{}/configmaps/{}", self.options.namespace, self.options.own_name())
    }
}

/// The `ownerReferences` of an object that is deleted with the nodes' Service.
fn owned_by(nodes: &Value) -> Value {
    let (name, uid) = (text(nodes, "/metadata/name"), text(nodes, "/metadata/uid"));
    json!([{ "apiVersion": "v1", "kind": "Service", "name": name, "uid": uid }])
}

/// Runs work that grows with the number of objects on another thread, so that the watches and the Lease go on.
async fn apart<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| format!("the translation failed: {error}"))
}

fn not_applied(failure: Failure) -> String {
    described("nothing is applied", failure)
}

/// A failure of the cluster with its consequence, for the log.
pub fn described(consequence: &str, failure: Failure) -> String {
    let Failure { kind, message, hint, .. } = failure.redacted();
    format!("{consequence} ({kind}): {message}{}{hint}", if hint.is_empty() { "" } else { "; " })
}
