//! What marks a setting as that of another gateway. Many tools annotate objects, so only these domains count. The
//! controller reports such annotations, and the importer closes their routes.

use serde_json::Value;

/// The domains of other gateways' annotations and API groups. Each includes its subdomains.
pub const FOREIGN_DOMAINS: [&str; 27] = [
    "agentgateway.dev",
    "airlock.com",
    "alb.networking.azure.io",
    "apisix.apache.org",
    "application-networking.k8s.aws",
    "cilium.io",
    "consul.hashicorp.com",
    "envoyproxy.io",
    "gateway.k8s.aws",
    "getambassador.io",
    "haproxy-ingress.github.io",
    "haproxy.org",
    "higress.io",
    "ingress.kubernetes.io",
    "istio.io",
    "kgateway.dev",
    "konghq.com",
    "kuadrant.io",
    "kuma.io",
    "linkerd.io",
    "networking.gke.io",
    "nginx.com",
    "nginx.org",
    "projectcontour.io",
    "solo.io",
    "traefik.containo.us",
    "traefik.io",
];

/// The annotations in those domains that decide nothing about a request. Most are a controller's own records.
const HARMLESS_ANNOTATIONS: [&str; 19] = [
    "gateway.istio.io/controller-version",
    "konghq.com/gateway-unmanaged",
    "konghq.com/publish-service",
    "konghq.com/tags",
    "linkerd.io/created-by",
    "linkerd.io/inject",
    "networking.gke.io/addresses",
    "networking.gke.io/backend-services",
    "networking.gke.io/firewalls",
    "networking.gke.io/forwarding-rules",
    "networking.gke.io/health-checks",
    "networking.gke.io/last-reconcile-time",
    "networking.gke.io/lb-route-extensions",
    "networking.gke.io/lb-traffic-extensions",
    "networking.gke.io/ssl-certificates",
    "networking.gke.io/target-http-proxies",
    "networking.gke.io/target-https-proxies",
    "networking.gke.io/target-proxies",
    "networking.gke.io/url-maps",
];

/// Whether an API group, or the part of an annotation's key before its `/`, belongs to another gateway.
#[must_use]
pub fn is_foreign_domain(domain: &str) -> bool {
    let is_within =
        |known: &&str| domain.strip_suffix(*known).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    FOREIGN_DOMAINS.iter().any(is_within)
}

/// The keys of an object's annotations that configure another gateway, and have no effect here.
pub fn foreign_annotations(object: &Value) -> impl Iterator<Item = &str> {
    let annotations = object.pointer("/metadata/annotations").and_then(Value::as_object);
    let keys = annotations.into_iter().flat_map(|all| all.keys().map(String::as_str));
    keys.filter(|key| key.split_once('/').is_some_and(|(domain, _)| is_foreign_domain(domain)))
        .filter(|key| !HARMLESS_ANNOTATIONS.contains(key))
}
