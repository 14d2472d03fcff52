//! Keeps a copy of the objects that the translation reads. Of the Secrets it keeps only those that a Gateway names.
//!
//! INVARIANT: there is no snapshot unless every kind was listed to its end and has been watched since. A missing object
//! would otherwise be pruned. Watched by `tests/packages/controller.py`.

mod object;

use crate::api::{KubeApi, KubeApiError, is_name, items, text};
use crate::ops::{ControllerHealth, ControllerPart};
use crate::options::ControllerOptions;
use futures::{StreamExt, TryStreamExt};
use kube::api::{Api, ApiResource, GroupVersionKind};
use kube::runtime::watcher::{self, Event};
use kubernetes::{KubeKind, KubeObjects, ObjectKey};
use object::WatchedObject;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The server ends each watch after this time. kube replaces a watch that stays silent for 5 s longer.
const WATCH_SECONDS: u32 = 20;
/// Objects in one page of a list, which is in memory as a whole.
const PAGE_OBJECTS: u32 = 100;
/// The same for Secrets, each of which may have 1 MiB.
const PAGE_SECRETS: u32 = 10;
/// The first pause before a kind is listed again. It doubles while failures follow each other.
const RELIST_PAUSE_FIRST: Duration = Duration::from_millis(250);
/// The longest such pause, and so the interval at which an absent CRD is looked for.
const RELIST_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Secrets that are read at once.
const SECRET_READS_MAX: usize = 8;

/// The watched objects.
pub struct ObjectCache<'a> {
    api: &'a KubeApi,
    options: &'a ControllerOptions,
    health: &'a ControllerHealth,
    state: RefCell<CachedObjects>,
    /// Notified after every change.
    pub changed: Notify,
}

/// A complete copy of the objects.
pub struct ObjectSnapshot {
    pub objects: KubeObjects,
    /// The Services in the nodes' namespace, by name.
    pub services: BTreeMap<String, Value>,
    /// The API version by which each kind is read.
    pub versions: BTreeMap<KubeKind, String>,
}

#[derive(Default)]
struct CachedObjects {
    objects: KubeObjects,
    /// Only the kinds whose copy is current. The version is empty if the kind's CRD is absent.
    versions: BTreeMap<KubeKind, String>,
    services: BTreeMap<String, Value>,
    /// The Secrets that each Gateway names.
    references: BTreeMap<ObjectKey, Vec<ObjectKey>>,
    /// The Secrets that the watch keeps current, and whether `objects` has their state yet.
    secrets: BTreeMap<ObjectKey, bool>,
}

impl<'a> ObjectCache<'a> {
    pub fn new(api: &'a KubeApi, options: &'a ControllerOptions, health: &'a ControllerHealth) -> Self {
        Self { api, options, health, state: RefCell::default(), changed: Notify::new() }
    }

    /// Lists and watches every kind.
    pub async fn follow(&self) -> Infallible {
        futures::future::select_all(KubeKind::ALL.map(|kind| Box::pin(self.follow_kind(kind)))).await.0
    }

    /// The objects, after reading the Secrets that are newly named. `None` while a kind is not current.
    pub async fn snapshot(&self) -> Result<Option<ObjectSnapshot>, String> {
        loop {
            let unread = {
                let mut state = self.state.borrow_mut();
                if state.versions.len() < KubeKind::ALL.len() {
                    return Ok(None);
                }
                let unread = state.unread_secrets();
                if unread.is_empty() {
                    let CachedObjects { objects, services, versions, .. } = &*state;
                    let (objects, services, versions) = (objects.clone(), services.clone(), versions.clone());
                    return Ok(Some(ObjectSnapshot { objects, services, versions }));
                }
                unread
            };
            let reads = futures::stream::iter(unread).map(Ok);
            reads.try_for_each_concurrent(SECRET_READS_MAX, |key| self.read_secret(key)).await?;
        }
    }

    async fn read_secret(&self, key: ObjectKey) -> Result<(), String> {
        let path = format!("/api/v1/namespaces/{}/secrets/{}", key.namespace, key.name);
        let secret = self.api.get(&path).await.map_err(|error| format!("cannot read {key}: {error}"))?;
        let state = &mut *self.state.borrow_mut();
        // If the watch has delivered the Secret meanwhile, it also delivers every later version.
        if let Some(is_read) = state.secrets.get_mut(&key).filter(|is_read| !**is_read) {
            *is_read = true;
            if let Some(secret) = secret {
                state.objects.insert(KubeKind::Secret, &secret);
            }
        }
        Ok(())
    }

    async fn follow_kind(&self, kind: KubeKind) -> Infallible {
        let mut pause = RELIST_PAUSE_FIRST;
        loop {
            let began = Instant::now();
            if let Err(error) = self.list_and_watch(kind).await {
                self.state.borrow_mut().versions.remove(&kind);
                let problem = format!("cannot watch {}, so the routes stay as they are: {error}", kind.plural());
                self.health.report(ControllerPart::Watch(kind), Err(problem));
            }
            let has_worked = began.elapsed().as_secs() > u64::from(WATCH_SECONDS);
            pause = if has_worked { RELIST_PAUSE_FIRST } else { (pause * 2).min(RELIST_PAUSE_MAX) };
            sleep(pause).await;
        }
    }

    /// Succeeds only if the kind is optional and its CRD is absent.
    async fn list_and_watch(&self, kind: KubeKind) -> Result<(), KubeApiError> {
        let Some(version) = self.served_version(kind).await? else {
            self.state.borrow_mut().clear(kind);
            self.set_current(kind, "");
            return Ok(());
        };
        let name = GroupVersionKind::gvk(kind.group(), &version, kind.kind());
        let resource = ApiResource::from_gvk_with_plural(&name, kind.plural());
        let config = watcher::Config::default().timeout(WATCH_SECONDS);
        let config = match kind {
            KubeKind::Secret => config.page_size(PAGE_SECRETS).fields("type=kubernetes.io/tls"),
            _ => config.page_size(PAGE_OBJECTS),
        };
        let api = Api::<WatchedObject>::all_with(self.api.client.clone(), &resource);
        let mut events = std::pin::pin!(watcher::watcher(api, config));
        while let Some(event) = events.try_next().await.map_err(watch_error)? {
            match event {
                Event::Init => self.state.borrow_mut().clear(kind),
                Event::InitApply(object) | Event::Apply(object) => self.update(kind, &object.value, true),
                Event::Delete(object) => self.update(kind, &object.value, false),
                Event::InitDone => self.set_current(kind, &version),
            }
            // A long page must not delay the renewal of the Lease.
            tokio::task::coop::consume_budget().await;
        }
        Err(KubeApiError::Failed("the watch has ended".into()))
    }

    /// Asks the CRD itself, because an API server that is starting may omit a kind from discovery.
    async fn served_version(&self, kind: KubeKind) -> Result<Option<String>, KubeApiError> {
        if kind.group().is_empty() {
            return Ok(Some(kind.version().to_owned()));
        }
        let name = format!("{}.{}", kind.plural(), kind.group());
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
        let Some(definition) = self.api.get(&path).await? else {
            return match kind {
                KubeKind::GrpcRoute | KubeKind::ReferenceGrant | KubeKind::RouteGuard => Ok(None),
                _ => Err(KubeApiError::Failed(format!("the CRD {name} is absent: install Gateway API"))),
            };
        };
        let versions = items(&definition, "/spec/versions").iter();
        let served = versions.filter(|version| version.get("served") == Some(&Value::Bool(true)));
        let best = served.map(|version| text(version, "/name")).max_by_key(|name| (*name == kind.version(), *name));
        let none = || KubeApiError::Failed(format!("the CRD {name} serves no version"));
        Ok(Some(best.ok_or_else(none)?.to_owned()))
    }

    fn set_current(&self, kind: KubeKind, version: &str) {
        self.state.borrow_mut().versions.insert(kind, version.to_owned());
        self.health.report(ControllerPart::Watch(kind), Ok(()));
        self.changed.notify_one();
    }

    fn update(&self, kind: KubeKind, object: &Value, exists: bool) {
        let (namespace, name) = (text(object, "/metadata/namespace"), text(object, "/metadata/name"));
        let key = ObjectKey { kind, namespace: namespace.to_owned(), name: name.to_owned() };
        let state = &mut *self.state.borrow_mut();
        match kind {
            KubeKind::Secret => match state.secrets.get_mut(&key) {
                Some(is_read) => *is_read = true,
                None => return,
            },
            KubeKind::Gateway => set(&mut state.references, key.clone(), exists.then(|| secrets_of(object))),
            KubeKind::Service if namespace == self.options.namespace => {
                set(&mut state.services, name.to_owned(), exists.then(|| object.clone()));
            }
            _ => {}
        }
        if exists {
            state.objects.insert(kind, object);
        } else {
            state.objects.remove(&key);
        }
        self.changed.notify_one();
    }
}

impl CachedObjects {
    /// Forgets a kind before it is listed.
    fn clear(&mut self, kind: KubeKind) {
        self.versions.remove(&kind);
        self.objects.replace_kind(kind, KubeObjects::default());
        match kind {
            KubeKind::Gateway => self.references.clear(),
            KubeKind::Secret => self.secrets.values_mut().for_each(|is_read| *is_read = false),
            KubeKind::Service => self.services.clear(),
            _ => {}
        }
    }

    /// Makes `secrets` follow the references, and returns those whose state is unknown.
    fn unread_secrets(&mut self) -> Vec<ObjectKey> {
        let named: BTreeSet<&ObjectKey> = self.references.values().flatten().collect();
        for key in self.secrets.keys().filter(|key| !named.contains(key)) {
            self.objects.remove(key);
        }
        self.secrets = named.into_iter().map(|key| (key.clone(), self.secrets.get(key) == Some(&true))).collect();
        self.secrets.iter().filter(|(_, is_read)| !**is_read).map(|(key, _)| key.clone()).collect()
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// The Secrets that a Gateway names. The translation decides whether it may use them.
fn secrets_of(gateway: &Value) -> Vec<ObjectKey> {
    let listeners = items(gateway, "/spec/listeners").iter();
    let key = |reference: &Value| {
        let namespace = match text(reference, "/namespace") {
            "" => text(gateway, "/metadata/namespace"),
            namespace => namespace,
        };
        let name = text(reference, "/name");
        let key = ObjectKey { kind: KubeKind::Secret, namespace: namespace.to_owned(), name: name.to_owned() };
        (is_name(namespace) && is_name(name)).then_some(key)
    };
    listeners.flat_map(|listener| items(listener, "/tls/certificateRefs")).filter_map(key).collect()
}

fn watch_error(error: watcher::Error) -> KubeApiError {
    use watcher::Error::{InitialListFailed, NoResourceVersion, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => error.into(),
        WatchError(status) => kube::Error::Api(status).into(),
        NoResourceVersion => KubeApiError::Failed("the API server's response has no resourceVersion".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_valid_names_of_secrets_are_read() {
        let references =
            json!([{ "name": "a" }, { "name": "b", "namespace": "x" }, { "name": "../c" }, { "name": "d?" }]);
        let listeners = json!([{ "tls": { "certificateRefs": references } }, {}]);
        let secrets = secrets_of(&json!({ "metadata": { "namespace": "own" }, "spec": { "listeners": listeners } }));
        let names: Vec<_> = secrets.iter().map(|key| format!("{}/{}", key.namespace, key.name)).collect();
        assert_eq!(names, ["own/a", "x/b"]);
    }
}
