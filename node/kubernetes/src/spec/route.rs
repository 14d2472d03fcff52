//! HTTPRoutes and GRPCRoutes. A route is decoded in parts, so that an error closes only its own rule.

use super::{ObjectReference, decode, field, items, whole};
use crate::{KubeKind, names};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};

/// The filters that reject no request. Any other one may protect its rule.
const HARMLESS_FILTERS: [&str; 6] =
    ["RequestHeaderModifier", "ResponseHeaderModifier", "RequestMirror", "RequestRedirect", "URLRewrite", "CORS"];

/// An HTTPRoute or a GRPCRoute.
pub(crate) struct KubeRouteSpec {
    /// The parents that are Gateways.
    pub parents: Vec<ObjectReference>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RuleSpec>,
    /// What is not understood outside the rules. The parents and hostnames may then be wider than they were meant.
    pub problem: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct KubeRouteOutline {
    parent_refs: Vec<ObjectReference>,
    hostnames: Vec<String>,
    #[serde(rename = "rules")]
    _rules: IgnoredAny,
    /// No Gateway of this controller is a default one.
    #[serde(rename = "useDefaultGateways")]
    _default_gateways: IgnoredAny,
}

pub(crate) struct RuleSpec {
    /// Never empty.
    pub matches: Vec<Result<MatchSpec, String>>,
    pub body: Result<RuleBody, String>,
    /// Whether the rule may exist to keep requests out. Its requests must then never go to another rule.
    pub protects: bool,
}

impl KubeRouteSpec {
    pub(crate) fn new(kind: KubeKind, object: &Value) -> Self {
        let rules = match field(object, "/spec/rules") {
            Value::Null if kind == KubeKind::GrpcRoute => Vec::new(),
            Value::Array(rules) => rules.iter().map(RuleSpec::new).collect(),
            other => vec![RuleSpec::new(other)],
        };
        let parent = |parent: &Value| {
            let named = ["group", "kind", "namespace", "name"].map(|name| (name.to_owned(), parent.get(name).cloned()));
            let named = Map::from_iter(named.map(|(name, value)| (name, value.unwrap_or_default())));
            decode::<ObjectReference>(parent).or_else(|_| decode(&named.into())).ok()
        };
        let parents = items(object, "/spec/parentRefs").iter().filter_map(parent);
        let hostnames = decode::<Vec<String>>(field(object, "/spec/hostnames")).ok();
        Self {
            parents: parents.filter(|parent| parent.is_to(KubeKind::Gateway)).collect(),
            hostnames: hostnames.filter(|all| all.iter().all(|host| names::is_hostname(host))).unwrap_or_default(),
            rules,
            problem: whole(object).map_or_else(Some, KubeRouteOutline::problem),
        }
    }
}

impl KubeRouteOutline {
    fn problem(self) -> Option<String> {
        if self.parent_refs.iter().any(|parent| !parent.filters.is_empty()) {
            return Some("a parent can have no `filters`: move them to a rule".to_owned());
        }
        let wrong = self.hostnames.iter().find(|host| !names::is_hostname(host))?;
        Some(format!("the hostname {wrong:?} is not a DNS name in lower case"))
    }
}

impl RuleSpec {
    fn new(rule: &Value) -> Self {
        let body = decode::<RuleBody>(rule);
        let matches = match field(rule, "/matches") {
            Value::Array(matches) if !matches.is_empty() => matches.iter().map(decode).collect(),
            // What is not understood may have been meant as its matches.
            Value::Array(_) | Value::Null => vec![body.as_ref().map(|_| MatchSpec::default()).map_err(String::clone)],
            _ => vec![Err("`matches` must be a list".to_owned())],
        };
        let is_harmless = |body: &RuleBody| {
            let mut filters = body.filters.iter().chain(body.backend_refs.iter().flat_map(|backend| &backend.filters));
            !(body.filters.is_empty() && body.backend_refs.is_empty())
                && filters.all(|filter| HARMLESS_FILTERS.contains(&filter.kind.as_str()) && filter.settings() <= 1)
        };
        let protects = !body.as_ref().is_ok_and(is_harmless) || matches.iter().any(Result::is_err);
        Self { matches, body, protects }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct MatchSpec {
    pub path: ValueMatch,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    pub method: Option<MethodMatch>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ValueMatch {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub name: String,
    pub value: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(crate) enum MethodMatch {
    Http(String),
    Grpc {
        #[serde(rename = "type")]
        kind: Option<String>,
        service: Option<String>,
        method: Option<String>,
    },
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RuleBody {
    #[serde(rename = "name")]
    _name: IgnoredAny,
    #[serde(rename = "matches")]
    _matches: IgnoredAny,
    pub filters: Vec<FilterSpec>,
    pub backend_refs: Vec<ObjectReference>,
    pub timeouts: TimeoutsSpec,
    pub retry: Option<RetrySpec>,
    pub session_persistence: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RetrySpec {
    pub codes: Vec<u16>,
    pub attempts: Option<u64>,
    pub backoff: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TimeoutsSpec {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FilterSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: Option<HeaderFilter>,
    pub response_header_modifier: Option<HeaderFilter>,
    pub request_mirror: Option<MirrorFilter>,
    pub request_redirect: Option<RedirectFilter>,
    pub url_rewrite: Option<RewriteFilter>,
    pub cors: Option<CorsFilter>,
    pub extension_ref: Option<ObjectReference>,
}

impl FilterSpec {
    /// For how many types of filter it has settings.
    pub(crate) fn settings(&self) -> usize {
        let headers = [&self.request_header_modifier, &self.response_header_modifier].map(Option::is_some);
        let paths = [self.request_redirect.is_some(), self.url_rewrite.is_some()];
        let others = [self.request_mirror.is_some(), self.cors.is_some(), self.extension_ref.is_some()];
        headers.into_iter().chain(paths).chain(others).map(usize::from).sum()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CorsFilter {
    pub allow_origins: Vec<String>,
    pub allow_credentials: bool,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub max_age: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HeaderFilter {
    pub set: Vec<HeaderSpec>,
    pub add: Vec<HeaderSpec>,
    pub remove: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HeaderSpec {
    pub name: String,
    pub value: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct MirrorFilter {
    pub backend_ref: ObjectReference,
    pub percent: Option<u32>,
    pub fraction: Option<MirrorFraction>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MirrorFraction {
    pub numerator: u32,
    pub denominator: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RedirectFilter {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathModifier>,
    pub status_code: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RewriteFilter {
    pub hostname: Option<String>,
    pub path: Option<PathModifier>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PathModifier {
    #[serde(rename = "type")]
    pub kind: String,
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}
