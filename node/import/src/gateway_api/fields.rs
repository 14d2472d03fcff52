//! Judges the policy of another gateway by its fields, and knows what to write for them. A field that is not listed as
//! harmless may keep requests out.

use super::{
    attached::{POD_FIELDS, TARGET_FIELDS},
    group_of, text_at,
};
use serde_json::Value;

/// For a group and a kind, the fields of `spec` that only tune traffic. Each includes all that is below it, and one with
/// `=` is harmless only with that value.
const HARMLESS_FIELDS: [(&str, &str, &str); 18] = [
    (
        "gateway.envoyproxy.io",
        "BackendTrafficPolicy",
        "admissionControl circuitBreaker compression compressor connection dns healthCheck http1 http2 http3 \
         httpUpgrade loadBalancer mergeType requestBuffer retry routingType tcpKeepalive telemetry timeout \
         useClientProtocol",
    ),
    (
        "gateway.envoyproxy.io",
        "ClientTrafficPolicy",
        "clientIPDetection connection enableProxyProtocol grpc headers.disableRateLimitHeaders \
         headers.disableRetryAfterHeader headers.enableEnvoyHeaders headers.lateResponseHeaders.add \
         headers.lateResponseHeaders.set headers.maxRequestHeaderLimit headers.preserveXRequestID headers.requestID \
         headers.withUnderscoresAction healthCheck http1 http2 http3 path.disableMergeSlashes \
         path.escapedSlashesAction=KeepUnchanged proxyProtocol scheme tcpKeepalive timeout tls.alpnProtocols \
         tls.ciphers tls.ecdhCurves tls.maxVersion tls.minVersion tls.session tls.signatureAlgorithms",
    ),
    ("gateway.envoyproxy.io", "SecurityPolicy", "cors mergeType"),
    (
        "gateway.kgateway.dev",
        "BackendConfigPolicy",
        "circuitBreakers commonHttpProtocolOptions connectTimeout dns healthCheck http1ProtocolOptions \
         http2ProtocolOptions loadBalancer outlierDetection perConnectionBufferLimitBytes sessionPersistence tcpKeepalive",
    ),
    (
        "gateway.kgateway.dev",
        "ListenerPolicy",
        "default.httpSettings.accessLog default.httpSettings.idleTimeout default.httpSettings.streamIdleTimeout \
         default.httpSettings.tracing default.perConnectionBufferLimitBytes default.proxyProtocol default.tcpKeepalive \
         default.transportSocketConnectTimeout",
    ),
    (
        "gateway.kgateway.dev",
        "TrafficPolicy",
        "buffer compression cors grpcWeb httpUpgrade retry statPrefix timeouts tracing",
    ),
    ("gateway.networking.x-k8s.io", "XBackendTrafficPolicy", "retryConstraint sessionPersistence"),
    ("gateway.nginx.org", "ClientSettingsPolicy", "body keepAlive"),
    ("gateway.nginx.org", "ObservabilityPolicy", "tracing"),
    ("gateway.nginx.org", "ProxySettingsPolicy", "buffering caching timeout"),
    (
        "gateway.nginx.org",
        "UpstreamSettingsPolicy",
        "hashMethodKey healthCheck keepAlive loadBalancingMethod useClusterIP zoneSize",
    ),
    ("kuadrant.io", "DNSPolicy", "delegate excludeAddresses healthCheck loadBalancing providerRefs"),
    (
        "networking.gke.io",
        "GCPBackendPolicy",
        "default.backendPreference default.balancingMode default.connectionDraining default.iap.enabled=false \
         default.logging default.maxConnectionsPerEndpoint default.maxRatePerEndpoint default.sessionAffinity \
         default.timeoutSec",
    ),
    ("networking.gke.io", "GCPGatewayPolicy", "default.allowGlobalAccess default.region default.sslPolicy"),
    ("networking.gke.io", "GCPSessionAffinityPolicy", "statefulGeneratedCookie"),
    (
        "networking.gke.io",
        "GCPTrafficDistributionPolicy",
        "default.autoCapacityDrain default.failoverConfig default.localityLbAlgorithm default.serviceLbAlgorithm",
    ),
    ("networking.gke.io", "HealthCheckPolicy", "default"),
    ("telemetry.istio.io", "Telemetry", "accessLogging metrics tracing"),
];

/// What to write instead of the kinds, fields and annotations with these names.
const REPLACEMENTS: [(&str, &str); 14] = [
    ("apiKeyAuth", "write a RouteGuard with `authenticate: [api_key]`"),
    ("basicAuth", "write a RouteGuard with `authenticate: [basic]`"),
    ("jwt jwtAuth RequestAuthentication", "write a RouteGuard with `authenticate: [token:ISSUER]`"),
    (
        "oidc oauth2 iap",
        "put a login proxy before the backend, or write a RouteGuard with `authenticate: [token:ISSUER]` for callers \
         that have a token",
    ),
    ("extAuth", "define the route in a resource file with `forward_auth`, or write a RouteGuard with `policies`"),
    (
        "acl authorization rbac AccessPolicy AuthorizationPolicy GCPAuthzPolicy",
        "write its rules as the `policies` of a RouteGuard",
    ),
    ("rateLimit RateLimitPolicy", "write a RouteGuard with `limits`"),
    ("clientValidation clientCertificateValidation", "name the clients' CAs in `tls.frontend` of the Gateway"),
    (
        "earlyRequestHeaders lateResponseHeaders headerModifiers",
        "write a RequestHeaderModifier or ResponseHeaderModifier filter",
    ),
    ("strip-path rewrite urlRewrite", "write a URLRewrite filter"),
    ("cors", "write a CORS filter"),
    ("timeout timeouts timeoutSec", "write `timeouts` in the rules"),
    ("clientIPDetection", "list your load balancers in gateway.trusted_proxies"),
    ("enableProxyProtocol proxyProtocol", "set gateway.proxy_protocol if your load balancer sends that protocol"),
];

/// The fields of a policy, with dots between their parts.
pub enum PolicyVerdict {
    /// It has only these fields, and they tune traffic.
    Tunes(Vec<String>),
    /// These fields may keep requests out. An unknown kind may do so even without a field.
    MayProtect(Vec<String>),
}

impl PolicyVerdict {
    pub fn of(policy: &Value) -> Self {
        let own = [group_of(policy), text_at(policy, "/kind")];
        let known = HARMLESS_FIELDS.iter().find(|(group, kind, _)| [*group, *kind] == own);
        let harmless = Vec::from_iter(known.into_iter().flat_map(|(.., fields)| fields.split(' ')));
        let is_target = |name: &str| TARGET_FIELDS.contains(&name) || POD_FIELDS.iter().any(|(it, _)| *it == name);
        let spec = policy.get("spec").and_then(Value::as_object).into_iter().flatten();
        let mut pending =
            Vec::from_iter(spec.filter(|(name, _)| !is_target(name)).map(|(name, it)| (name.clone(), it)));
        let mut tuning = Vec::new();
        let mut others = Vec::new();
        while let Some((path, value)) = pending.pop() {
            let with_value = format!("{path}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            let is_below = |field: &&str| field.strip_prefix(path.as_str()).is_some_and(|rest| rest.starts_with('.'));
            match value {
                _ if harmless.contains(&path.as_str()) || harmless.contains(&with_value.as_str()) => tuning.push(path),
                Value::Object(fields) if harmless.iter().any(is_below) => {
                    pending.extend(fields.iter().map(|(name, value)| (format!("{path}.{name}"), value)));
                }
                _ => others.push(path),
            }
        }
        tuning.sort();
        others.sort();
        if known.is_some() && others.is_empty() { Self::Tunes(tuning) } else { Self::MayProtect(others) }
    }
}

/// What to write instead of these kinds, fields or annotations. `None` if nothing is known for any of them.
pub fn replacement<'n>(names: impl Iterator<Item = &'n str>) -> Option<String> {
    let parts = Vec::from_iter(names.flat_map(|name| name.split(['.', '/'])));
    let found = REPLACEMENTS.iter().filter(|(known, _)| known.split(' ').any(|name| parts.contains(&name)));
    Some(Vec::from_iter(found.map(|(_, text)| *text)).join("; ")).filter(|text| !text.is_empty())
}
