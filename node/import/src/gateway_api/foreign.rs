//! The policies and annotations of other gateways. The controller would serve their routes without them, so the import
//! closes the routes that they may protect, and says why.

use super::{
    ManifestSet,
    attached::{ManifestIndex, PolicyReach},
    fields::{self, PolicyVerdict},
    namespace_of, text_at,
};
use crate::{RemarkKind, budget};
use kubernetes::KubeKind;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The RouteGuard that closed rules name. No object can have this name, so they respond 500 and keep their requests.
pub const MISSING_GUARD: &str = "(closed by the import)";

/// The beginnings of the annotations that configure a Service itself. They stay in effect behind any gateway.
const OF_SERVICES: [&str; 6] = [
    "config.linkerd.io/",
    "lbipam.cilium.io/",
    "networking.gke.io/internal-load-balancer-",
    "networking.gke.io/load-balancer-type",
    "networking.istio.io/",
    "service.cilium.io/",
];
const ANY_REPLACEMENT: &str = "write a RouteGuard or a filter that does the same";

/// A policy or an annotation that may keep requests out.
struct ForeignProtection<'v> {
    line: u32,
    label: String,
    replacement: String,
    reach: PolicyReach<'v>,
    has_closed: bool,
}

impl ManifestSet {
    /// Remarks on all policies and annotations of other gateways. Returns the indexes of the routes to close.
    pub(super) fn review_foreign(&mut self, manifests: &[(u32, Value)]) -> BTreeSet<usize> {
        let mut protections = Vec::new();
        for (line, manifest) in manifests {
            protections.extend(self.read_policy(*line, manifest));
            protections.extend(read_annotations(*line, manifest));
        }
        let index = ManifestIndex::new(manifests.iter().map(|(_, manifest)| manifest));
        let mut closed = BTreeSet::new();
        for (at, (line, route)) in manifests.iter().enumerate().filter(|(_, (_, manifest))| is_route(manifest)) {
            let stations = index.stations(route);
            if !self.draft.budget.spend(protections.len().saturating_mul(stations.len()), budget::ITEM_BYTES) {
                break;
            }
            for found in protections.iter_mut().filter(|it| stations.iter().any(|station| it.reach.may_cover(station)))
            {
                let message = format!("{} is closed for {}: {}", label(route), found.label, found.replacement);
                self.say(RemarkKind::Closed, *line, &message);
                found.has_closed = true;
                closed.insert(at);
            }
        }
        for ForeignProtection { line, label, reach, has_closed, .. } in protections {
            if has_closed {
                let message = format!(
                    "{label} is not imported, and the controller would serve its routes without it: replace it, and \
                     import again without it"
                );
                self.say(RemarkKind::Exposed, line, &message);
            } else if !matches!(reach, PolicyReach::Object(_)) {
                self.say(
                    RemarkKind::Missing,
                    line,
                    &format!("{label} is not imported, and covers no route of this file"),
                );
            }
        }
        closed
    }

    /// A policy that only tunes traffic gets its remark here.
    fn read_policy<'v>(&mut self, line: u32, manifest: &'v Value) -> Option<ForeignProtection<'v>> {
        let reach = PolicyReach::of(manifest)?;
        let verdict = PolicyVerdict::of(manifest);
        let (PolicyVerdict::Tunes(names) | PolicyVerdict::MayProtect(names)) = &verdict;
        let listed = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let label = label(manifest) + &listed;
        let replacement = fields::replacement(names.iter().map(String::as_str).chain([text_at(manifest, "/kind")]));
        if matches!(verdict, PolicyVerdict::Tunes(_)) {
            let advice = replacement.map(|text| format!(": {text}")).unwrap_or_default();
            self.say(RemarkKind::Changed, line, &format!("{label} only tunes traffic, and has no effect here{advice}"));
            return None;
        }
        let replacement = replacement.unwrap_or_else(|| ANY_REPLACEMENT.to_owned());
        Some(ForeignProtection { line, label, replacement, reach, has_closed: false })
    }
}

fn read_annotations(line: u32, manifest: &Value) -> Vec<ForeignProtection<'_>> {
    let is_read = |key: &&str| match KubeKind::of(manifest) {
        Some(KubeKind::Service) => !OF_SERVICES.iter().any(|start| key.starts_with(*start)),
        kind => matches!(kind, Some(KubeKind::Gateway | KubeKind::HttpRoute | KubeKind::GrpcRoute)),
    };
    let protection = |key: &str| {
        // The values of other annotations may be secrets.
        let plugins = text_at(manifest, "/metadata/annotations/konghq.com~1plugins");
        let value = if key == "konghq.com/plugins" { format!(" ({plugins})") } else { String::new() };
        ForeignProtection {
            line,
            label: format!("the annotation {key}{value} of {}", label(manifest)),
            replacement: fields::replacement(std::iter::once(key)).unwrap_or_else(|| ANY_REPLACEMENT.to_owned()),
            reach: PolicyReach::Object(manifest),
            has_closed: false,
        }
    };
    kubernetes::foreign_annotations(manifest).filter(is_read).map(protection).collect()
}

/// Closes all rules of a route. Its annotations have their remarks already, so the status need not name them.
pub fn close(route: &mut Value) {
    route.pointer_mut("/metadata/annotations").into_iter().for_each(|annotations| *annotations = json!({}));
    let guard = json!({ "group": "quorate.dev", "kind": "RouteGuard", "name": MISSING_GUARD });
    let filters = json!([{ "type": "ExtensionRef", "extensionRef": guard }]);
    let rules = route.pointer_mut("/spec/rules").and_then(Value::as_array_mut);
    for rule in rules.into_iter().flatten().filter_map(Value::as_object_mut) {
        rule.insert("filters".to_owned(), filters.clone());
    }
}

fn is_route(manifest: &Value) -> bool {
    matches!(KubeKind::of(manifest), Some(KubeKind::HttpRoute | KubeKind::GrpcRoute))
}

fn label(manifest: &Value) -> String {
    let kind = text_at(manifest, "/kind");
    let name = text_at(manifest, "/metadata/name");
    if kind.contains("Cluster") {
        format!("{kind} {name}")
    } else {
        format!("{kind} {}/{name}", namespace_of(manifest))
    }
}
