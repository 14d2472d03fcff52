//! Keeps a copy of the objects that the translation reads. Of the Secrets and ConfigMaps it keeps only those that
//! a Gateway or a policy names.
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
use kubernetes::{EndpointTable, KubeKind, KubeObjects, ObjectKey};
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
/// The same for Secrets and ConfigMaps, each of which may have 1 MiB.
const PAGE_NAMED: u32 = 10;
/// The first pause before a kind is listed again. It doubles while failures follow each other.
const RELIST_PAUSE_FIRST: Duration = Duration::from_millis(250);
/// The longest such pause, and so the interval at which an absent CRD is looked for.
const RELIST_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Named objects that are read at once.
const READS_MAX: usize = 8;

/// The watched objects.
pub struct ObjectCache<'a> {
    api: &'a KubeApi,
    options: &'a ControllerOptions,
    health: &'a ControllerHealth,
    state: RefCell<CachedObjects>,
    /// Notified after every change that the translation reads.
    pub changed: Notify,
    /// Notified after every change of an EndpointSlice.
    pub pods_changed: Notify,
}

/// A complete copy of the objects.
pub struct ObjectSnapshot {
    pub objects: KubeObjects,
    /// The Services in the nodes' namespace, by name.
    pub services: BTreeMap<String, Value>,
    /// The GatewayClasses, by name.
    pub classes: BTreeMap<String, Value>,
    /// The API version by which each kind is read.
    pub versions: BTreeMap<KubeKind, String>,
}

#[derive(Default)]
struct CachedObjects {
    objects: KubeObjects,
    /// Only the kinds whose copy is current. The version is empty if the kind's CRD is absent.
    versions: BTreeMap<KubeKind, String>,
    services: BTreeMap<String, Value>,
    classes: BTreeMap<String, Value>,
    /// The Secrets and ConfigMaps that each Gateway or policy names.
    references: BTreeMap<ObjectKey, Vec<ObjectKey>>,
    /// Those of them that the watches keep current, and whether `objects` has their state yet.
    named: BTreeMap<ObjectKey, bool>,
    pods: EndpointTable,
    /// The Services whose pods have changed since they were last read. `None` for all.
    changed_pods: Option<BTreeSet<ObjectKey>>,
}

impl<'a> ObjectCache<'a> {
    pub fn new(api: &'a KubeApi, options: &'a ControllerOptions, health: &'a ControllerHealth) -> Self {
        Self { api, options, health, state: RefCell::default(), changed: Notify::new(), pods_changed: Notify::new() }
    }

    /// Lists and watches every kind.
    pub async fn follow(&self) -> Infallible {
        futures::future::select_all(KubeKind::ALL.map(|kind| Box::pin(self.follow_kind(kind)))).await.0
    }

    /// The objects, after reading those that are newly named. `None` while a kind is not current.
    pub async fn snapshot(&self) -> Result<Option<ObjectSnapshot>, String> {
        loop {
            let unread = {
                let mut state = self.state.borrow_mut();
                if KubeKind::ALL
                    .iter()
                    .any(|kind| *kind != KubeKind::EndpointSlice && !state.versions.contains_key(kind))
                {
                    return Ok(None);
                }
                let unread = state.unread();
                if unread.is_empty() {
                    return Ok(Some(ObjectSnapshot {
                        objects: state.objects.clone(),
                        services: state.services.clone(),
                        classes: state.classes.clone(),
                        versions: state.versions.clone(),
                    }));
                }
                unread
            };
            futures::stream::iter(unread)
                .map(Ok)
                .try_for_each_concurrent(READS_MAX, |key| self.read_named(key))
                .await?;
        }
    }

    /// Reads the pods, if they are current. `read` can ask whether a Service's have changed since the previous call.
    pub fn read_pods<T>(&self, read: impl FnOnce(&EndpointTable, &dyn Fn(&ObjectKey) -> bool) -> T) -> Option<T> {
        let state = &mut *self.state.borrow_mut();
        state.versions.get(&KubeKind::EndpointSlice)?;
        let changed = state.changed_pods.replace(BTreeSet::new());
        Some(read(&state.pods, &|service| changed.as_ref().is_none_or(|changed| changed.contains(service))))
    }

    async fn read_named(&self, key: ObjectKey) -> Result<(), String> {
        let path = format!("/api/v1/namespaces/{}/{}/{}", key.namespace, key.kind.plural(), key.name);
        let object = self.api.get(&path).await.map_err(|error| format!("cannot read {key}: {error}"))?;
        let state = &mut *self.state.borrow_mut();
        // If the watch has delivered the object meanwhile, it also delivers every later version.
        if let Some(is_read) = state.named.get_mut(&key).filter(|is_read| !**is_read) {
            *is_read = true;
            if let Some(object) = object {
                state.objects.insert(key.kind, &object);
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
            KubeKind::Secret => config.page_size(PAGE_NAMED).fields("type=kubernetes.io/tls"),
            KubeKind::ConfigMap => config.page_size(PAGE_NAMED),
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
        if kind.group().is_empty() || kind == KubeKind::EndpointSlice {
            return Ok(Some(kind.version().to_owned()));
        }
        let name = format!("{}.{}", kind.plural(), kind.group());
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
        let Some(definition) = self.api.get(&path).await? else {
            return match kind {
                KubeKind::GrpcRoute | KubeKind::ReferenceGrant | KubeKind::RouteGuard | KubeKind::BackendTlsPolicy => {
                    Ok(None)
                }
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
        if kind == KubeKind::EndpointSlice { &self.pods_changed } else { &self.changed }.notify_one();
    }

    fn update(&self, kind: KubeKind, object: &Value, exists: bool) {
        let (namespace, name) = (text(object, "/metadata/namespace"), text(object, "/metadata/name"));
        let key = ObjectKey { kind, namespace: namespace.to_owned(), name: name.to_owned() };
        let state = &mut *self.state.borrow_mut();
        match kind {
            KubeKind::Secret | KubeKind::ConfigMap => match state.named.get_mut(&key) {
                Some(is_read) => *is_read = true,
                None => return,
            },
            KubeKind::EndpointSlice => {
                let services = state.pods.update(object, exists);
                if let Some(changed) = &mut state.changed_pods {
                    changed.extend(services);
                }
                return self.pods_changed.notify_one();
            }
            KubeKind::Gateway | KubeKind::BackendTlsPolicy => {
                set(&mut state.references, key.clone(), exists.then(|| named_by(object)));
            }
            KubeKind::GatewayClass => set(&mut state.classes, name.to_owned(), exists.then(|| object.clone())),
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
            KubeKind::Service => self.services.clear(),
            KubeKind::GatewayClass => self.classes.clear(),
            KubeKind::EndpointSlice => (self.pods, self.changed_pods) = (EndpointTable::default(), None),
            _ => {}
        }
        self.references.retain(|key, _| key.kind != kind);
        self.named.iter_mut().filter(|(key, _)| key.kind == kind).for_each(|(_, is_read)| *is_read = false);
    }

    /// Makes `named` follow the references, and returns those whose state is unknown.
    fn unread(&mut self) -> Vec<ObjectKey> {
        let named: BTreeSet<&ObjectKey> = self.references.values().flatten().collect();
        for key in self.named.keys().filter(|key| !named.contains(key)) {
            self.objects.remove(key);
        }
        self.named = named.into_iter().map(|key| (key.clone(), self.named.get(key) == Some(&true))).collect();
        self.named.iter().filter(|(_, is_read)| !**is_read).map(|(key, _)| key.clone()).collect()
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// The Secrets and ConfigMaps that a Gateway or a policy names. The translation decides whether it may use them.
fn named_by(object: &Value) -> Vec<ObjectKey> {
    let key = |kind: KubeKind, reference: &Value| {
        let namespace = match text(reference, "/namespace") {
            "" => text(object, "/metadata/namespace"),
            namespace => namespace,
        };
        let name = text(reference, "/name");
        let key = ObjectKey { kind, namespace: namespace.to_owned(), name: name.to_owned() };
        (is_name(namespace) && is_name(name)).then_some(key)
    };
    let secrets = items(object, "/spec/listeners").iter().flat_map(|listener| items(listener, "/tls/certificateRefs"));
    let secrets = secrets.chain(object.pointer("/spec/tls/backend/clientCertificateRef"));
    let of_ports = items(object, "/spec/tls/frontend/perPort").iter().map(|port| port.get("tls"));
    let validating = of_ports.chain([object.pointer("/spec/tls/frontend/default"), object.get("spec")]).flatten();
    let authorities = validating.flat_map(|part| items(part, "/validation/caCertificateRefs"));
    let secrets = secrets.filter_map(|reference| key(KubeKind::Secret, reference));
    secrets.chain(authorities.filter_map(|reference| key(KubeKind::ConfigMap, reference))).collect()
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
        let secrets = named_by(&json!({ "metadata": { "namespace": "own" }, "spec": { "listeners": listeners } }));
        let names: Vec<_> = secrets.iter().map(|key| format!("{}/{}", key.namespace, key.name)).collect();
        assert_eq!(names, ["own/a", "x/b"]);
    }
}
