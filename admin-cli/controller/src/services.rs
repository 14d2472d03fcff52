//! The Service of each Gateway. It lives beside the nodes' pods, because a selector cannot leave its namespace. It has
//! no owner, so that its address survives a new installation. The controller deletes it after its Gateway.

use crate::api::{ObjectChange, text};
use crate::options::ControllerOptions;
use crate::writer::ObjectWrite;
use kubernetes::{GATEWAY_LABEL, GatewayService};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Holds a digest of the other fields, so that a field which is no longer wanted is a difference too.
const DIGEST_ANNOTATION: &str = "quorate.dev/digest";
/// Both say whether a load balancer of AWS is internal, and the first wins. So a Gateway's own replaces either of the chart's.
const SCHEME_ANNOTATIONS: [&str; 2] =
    ["service.beta.kubernetes.io/aws-load-balancer-scheme", "service.beta.kubernetes.io/aws-load-balancer-internal"];

/// The writes that turn the `present` Services into the `wanted` ones. `nodes` is the nodes' own Service.
pub fn writes(
    wanted: &[GatewayService],
    present: &BTreeMap<String, Value>,
    nodes: &Value,
    options: &ControllerOptions,
) -> Vec<ObjectWrite> {
    let path = |name: &str| format!("/api/v1/namespaces/{}/services/{name}", options.namespace);
    let mut writes = Vec::new();
    for service in wanted.iter().filter(|service| !service.is_frozen) {
        let (object, version) = manifest(service, nodes, options);
        if !present.get(&service.name).is_some_and(|present| contains(present, &object)) {
            writes.push(ObjectWrite { path: path(&service.name), version, change: ObjectChange::Apply(object) });
        }
    }
    for (name, service) in present {
        let is_own = service.pointer("/metadata/labels").is_some_and(|labels| labels.get(GATEWAY_LABEL).is_some())
            && service.pointer("/spec/selector") == nodes.pointer("/spec/selector");
        let is_deleted = service.pointer("/metadata/deletionTimestamp").is_some();
        if is_own && !is_deleted && wanted.iter().all(|wanted| wanted.name != *name) {
            let version = text(service, "/metadata/uid").to_owned();
            writes.push(ObjectWrite { path: path(name), version, change: ObjectChange::Delete });
        }
    }
    writes
}

/// A Service, and its digest.
fn manifest(service: &GatewayService, nodes: &Value, options: &ControllerOptions) -> (Value, String) {
    let ports = service.ports.iter();
    let ports: Vec<Value> = ports
        .map(|port| json!({ "name": port.name, "protocol": "TCP", "port": port.port, "targetPort": port.pod_port }))
        .collect();
    let mut spec = Map::new();
    spec.insert("type".into(), options.service_type.as_str().into());
    spec.insert("selector".into(), nodes.pointer("/spec/selector").cloned().unwrap_or_default());
    spec.insert("ports".into(), ports.into());
    if let Some(policy) = &options.external_traffic_policy {
        spec.insert("externalTrafficPolicy".into(), policy.as_str().into());
    }
    let addresses = Vec::from_iter(service.addresses.iter().map(ToString::to_string));
    match (addresses.first(), options.service_type.as_str()) {
        (None, _) => None,
        (Some(only), "LoadBalancer") => spec.insert("loadBalancerIP".into(), json!(only)),
        (Some(_), _) => spec.insert("externalIPs".into(), json!(addresses)),
    };
    let mut annotations = merged(options.service_annotations.iter().cloned().collect(), &service.annotations);
    let mut hasher = DefaultHasher::new();
    json!([service.name, spec, service.labels, annotations]).to_string().hash(&mut hasher);
    let digest = format!("{:016x}", hasher.finish());
    annotations.insert(DIGEST_ANNOTATION.into(), digest.clone());
    let metadata = json!({ "name": service.name, "labels": service.labels, "annotations": annotations });
    (json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }), digest)
}

/// The chart's annotations, as far as a Gateway's `own` do not replace them, and those.
fn merged(mut of_chart: BTreeMap<String, String>, own: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    if SCHEME_ANNOTATIONS.iter().any(|key| own.contains_key(*key)) {
        of_chart.retain(|key, _| !SCHEME_ANNOTATIONS.contains(&key.as_str()));
    }
    of_chart.extend(own.clone());
    of_chart
}

/// Whether `present` has everything of `wanted`. The API server and other controllers add fields and items.
fn contains(present: &Value, wanted: &Value) -> bool {
    match (present, wanted) {
        (Value::Object(present), Value::Object(wanted)) => wanted.iter().all(|(key, wanted)| match present.get(key) {
            Some(present) => contains(present, wanted),
            // The items of a list have no type.
            None => key == "apiVersion" || key == "kind",
        }),
        (Value::Array(present), Value::Array(wanted)) => {
            wanted.iter().all(|wanted| present.iter().any(|present| contains(present, wanted)))
        }
        _ => present == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_way_to_be_internal_replaces_the_scheme_of_the_chart() {
        let one = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let [scheme, internal] = SCHEME_ANNOTATIONS;
        assert_eq!(merged(one(scheme, "internet-facing"), &one(internal, "true")), one(internal, "true"));
        assert_eq!(merged(one(scheme, "internal"), &one("other", "x"))[scheme], "internal");
    }
}
