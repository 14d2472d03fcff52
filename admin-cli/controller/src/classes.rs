//! Keeps a GatewayClass from being deleted while Gateways name it. Their routes and Services would go with it.

use crate::api::{ObjectChange, items, text};
use crate::writer::ObjectWrite;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The standard prescribes it.
const FINALIZER: &str = "gateway-exists-finalizer.gateway.networking.k8s.io";

/// The writes that add and remove the finalizer. `own` says of each class of this controller whether it is in use.
pub fn writes(own: &BTreeMap<String, bool>, present: &BTreeMap<String, Value>) -> Vec<ObjectWrite> {
    let write = |(name, is_used): (&String, &bool)| {
        let class = present.get(name)?;
        let mut finalizers = items(class, "/metadata/finalizers").to_vec();
        match (is_used, finalizers.iter().position(|finalizer| finalizer == FINALIZER)) {
            (true, None) if class.pointer("/metadata/deletionTimestamp").is_none() => finalizers.push(FINALIZER.into()),
            (false, Some(at)) => drop(finalizers.remove(at)),
            _ => return None,
        }
        let version = text(class, "/metadata/resourceVersion").to_owned();
        let patch = json!([
            { "op": "replace", "path": "/metadata/resourceVersion", "value": version },
            { "op": "add", "path": "/metadata/finalizers", "value": finalizers },
        ]);
        let path = format!("/apis/gateway.networking.k8s.io/v1/gatewayclasses/{name}");
        Some(ObjectWrite { path, version, change: ObjectChange::JsonPatch(patch) })
    };
    own.iter().filter_map(write).collect()
}
