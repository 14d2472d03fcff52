//! Writes statuses and Services, beside the applies, which never wait for it. Each round's list of writes replaces the
//! previous one, and names a failed write again.

use crate::api::{KubeApi, KubeApiError, ObjectChange};
use crate::ops::{ControllerHealth, ControllerPart};
use kubernetes::{ObjectKey, ObjectStatus};
use serde_json::json;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

/// Writes in flight.
const WRITES_MAX: usize = 8;
/// How long a write is not repeated. Its result may not have come through the watch yet, and a write that keeps
/// failing must not hold up the others.
const REPEAT_PAUSE: Duration = Duration::from_secs(3);

/// A write to the API server.
#[derive(Debug)]
pub struct ObjectWrite {
    pub path: String,
    /// Equal for repetitions of one write.
    pub version: String,
    pub change: ObjectChange,
}

impl ObjectWrite {
    /// Replaces an object's status, unless the object has changed: another controller may have added its entry.
    pub fn status(status: ObjectStatus, api_version: &str) -> Self {
        let ObjectStatus { key: ObjectKey { kind, namespace, name }, resource_version, status } = status;
        let scope = if kind.is_namespaced() { format!("namespaces/{namespace}/") } else { String::new() };
        let path = format!("/apis/{}/{api_version}/{scope}{}/{name}/status", kind.group(), kind.plural());
        let patch = json!([
            { "op": "replace", "path": "/metadata/resourceVersion", "value": resource_version },
            { "op": "add", "path": "/status", "value": status },
        ]);
        Self { path, version: resource_version, change: ObjectChange::JsonPatch(patch) }
    }
}

/// Performs the newest list of writes, in its order.
pub async fn run(api: &KubeApi, mut queue: Receiver<Arc<Vec<ObjectWrite>>>, health: &ControllerHealth) -> Infallible {
    let mut recent: BTreeMap<String, (String, Instant)> = BTreeMap::new();
    while queue.changed().await.is_ok() {
        let writes = Arc::clone(&queue.borrow_and_update());
        recent.retain(|_, (_, at)| at.elapsed() < REPEAT_PAUSE);
        let is_new =
            |write: &&ObjectWrite| recent.get(&write.path).is_none_or(|(version, _)| *version != write.version);
        let due: Vec<&ObjectWrite> = writes.iter().filter(is_new).collect();
        if writes.is_empty() {
            health.report(ControllerPart::Writes, Ok(()));
        }
        for batch in due.chunks(WRITES_MAX) {
            let calls = batch.iter().map(|write| api.change(&write.path, &write.change));
            for (write, outcome) in batch.iter().zip(futures::future::join_all(calls).await) {
                recent.insert(write.path.clone(), (write.version.clone(), Instant::now()));
                tracing::debug!(path = write.path, error = ?outcome.as_ref().err(), "wrote to the API server");
                health.count(|counts| counts.writes += 1);
                // After a conflict or a deletion, the watch starts another round.
                if let Err(KubeApiError::Failed(error)) = outcome {
                    health.report(ControllerPart::Writes, Err(format!("cannot write {}: {error}", write.path)));
                }
            }
            if queue.has_changed().unwrap_or(true) {
                break;
            }
        }
    }
    std::future::pending().await
}
