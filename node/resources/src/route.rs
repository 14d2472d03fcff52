//! Routes: their fields, how they are read, and their compiled form. Each option has a module with its type, its
//! fields, its reader and what the gateway asks of it.

pub(crate) mod allow_in_path;
pub(crate) mod anonymous;
pub(crate) mod authenticate;
pub(crate) mod cache;
pub(crate) mod compress;
pub mod conditions;
pub(crate) mod cors;
pub(crate) mod cost;
pub(crate) mod credential_place;
pub(crate) mod default_limits;
pub(crate) mod deprecated;
pub(crate) mod destination;
pub(crate) mod effective;
pub(crate) mod errors;
pub(crate) mod firewall;
pub(crate) mod forward_auth;
pub mod guards;
pub(crate) mod headers;
mod intent;
mod issuer_choice;
mod limit_headers;
pub mod log;
pub(crate) mod mask;
pub mod mcp;
mod method_override;
pub(crate) mod mirror;
mod parameters;
pub(crate) mod priority;
mod references;
pub(crate) mod respond;
pub(crate) mod rewrite;
pub mod spellings;
pub(crate) mod split;
pub mod stem;
pub(crate) mod translate;
pub(crate) mod validate;
pub(crate) mod variable;

pub use authenticate::{Authenticate, Method, RequiredCredential};
pub use cache::RouteCache;
pub use cors::{Cors, CorsPolicy, OriginPattern};
pub use cost::{Cost, MeteredCost, OnOverrun};
pub use credential_place::CredentialPlace;
pub use deprecated::{Deprecated, DeprecationHeaders, Moment};
pub use destination::Destination;
pub use effective::{PartOrigin, RouteOrigins};
pub use firewall::{FirewallExclusion, RequestFirewall};
pub use forward_auth::ForwardAuth;
pub use headers::{HeaderAction, HeaderChanges, HeaderRules};
pub use intent::RouteIntent;
pub use issuer_choice::IssuerChoice;
pub use limit_headers::LimitHeaders;
pub use log::RouteLog;
pub use mask::Mask;
pub use mirror::MirrorTo;
pub use priority::Priority;
pub use respond::{FixedResponse, Redirect, RedirectTarget, TokenExchange};
pub use rewrite::{PathTemplate, Rewrite};
pub use split::{RequestShare, SplitBy, SplitReturn};
pub use translate::BodyForm;
pub use validate::{RequestDescription, RequestValidation, ValidationMode};
pub use variable::{RequestVariable, RuleValue, VariableTemplate};

use crate::{
    compile::{CHECKED_BYTES_MAX, CompiledLimit, CompiledUpstream, RouteValidation},
    document::{Defaults, ListenerList, OnRevoke, WhenIsolated, as_texts},
    field::{FieldShape as Is, FieldSpec, FieldTable},
    key_header::KeyHeader,
    pattern::{HostPattern, PathPattern},
    read::{DocumentReader, Path},
    tree::{Value, YamlNode},
};
use ::cache::CacheRules;
use machine::Name;
use masking::MaskRules;
use policy::{RoutePolicies, StatementGroup};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use strict_http::path::ambiguity::Ambiguities;
use units::Span;

pub(crate) const ROUTE: FieldTable = FieldTable::new(
    "route",
    &[
        crate::kind::listener::LISTENERS_FIELD,
        FieldSpec::new(
            "hosts",
            Is::List(&Is::Text),
            "Host names, compared ignoring case and port. `*.example.com` matches every subdomain.",
        )
        .or("any"),
        FieldSpec::new(
            "paths",
            Is::List(&Is::Text),
            "Patterns. A segment is a literal, `{name}` (exactly one segment) or, at the end, `{*name}` (the \
         rest of the path; `/a/{*rest}` matches `/a/` but not `/a`). `/a{*rest}` matches \
         every path that begins with `/a`.",
        )
        .required(),
        FieldSpec::new(
            "methods",
            Is::List(&Is::Suggested(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"])),
            "If the path matches only for other methods, the response is 405 with `Allow`.",
        )
        .or("any"),
        method_override::FIELD,
        FieldSpec::new("match", Is::Table(&conditions::MATCH), "Further conditions that a request must meet."),
        mcp::FIELD,
        allow_in_path::FIELD,
        FieldSpec::new(
            "upstream",
            Is::Name,
            "The upstream to forward requests to. A route has exactly one of `upstream`, `split`, `respond`, \
         `redirect`, `exchange`, `key_set`, `usage` and `decide_only`.",
        ),
        FieldSpec::new(
            "split",
            Is::Map(&Is::Integer(0, split::SPLIT_WEIGHT_MAX as u64)),
            "Weighted upstreams, such as `{ orders: 95, orders-next: 5 }`. Weight 0 keeps an upstream ready \
         but sends it no requests.",
        ),
        FieldSpec::new(
            "split_by",
            Is::Suggested(&["consumer", "key", "ip"]),
            "Makes a split sticky: requests with the same `consumer`, `key`, `ip`, `header:NAME` or \
         `claim:NAME` go to the same upstream.",
        )
        .or("random"),
        FieldSpec::new("rollback", Is::Table(&split::ROLLBACK), "When to roll a split back automatically.")
            .stored_as("split_return"),
        FieldSpec::new("respond", Is::Table(&respond::RESPOND), "A fixed response."),
        FieldSpec::new("redirect", Is::Table(&respond::REDIRECT), "A redirect."),
        FieldSpec::new(
            "exchange",
            Is::Table(&respond::EXCHANGE),
            "Exchanges credentials for tokens that the cluster signs.",
        ),
        FieldSpec::new("key_set", Is::Name, "Publishes the cluster's public keys for this issuer."),
        FieldSpec::new("usage", Is::List(&Is::Name), "Responds with the caller's own use of these limits, as JSON."),
        destination::decide_only::FIELD,
        destination::decide_only::EXACT_PATHS,
        mirror::FIELD,
        FieldSpec::new(
            "rewrite",
            Is::Table(&rewrite::REWRITE),
            "The path sent to the upstream. Policies see the original path.",
        )
        .upstream_only(),
        FieldSpec::new("headers", Is::Table(&headers::HEADERS), "Request and response headers to set or remove."),
        FieldSpec::new("mask", Is::List(&Is::Table(&mask::MASK)), "Response data to hide from callers.")
            .upstream_only(),
        FieldSpec::new("cache", Is::Table(&cache::CACHE), "Response caching.").upstream_only(),
        compress::FIELD,
        errors::FIELD,
        FieldSpec::new("cors", Is::Table(&cors::CORS), "Which other origins may call the route from a browser."),
        FieldSpec::new("deprecated", Is::Table(&deprecated::DEPRECATED), "Tells callers that the route is deprecated."),
        FieldSpec::new(
            "validate",
            Is::Table(&validate::VALIDATE),
            "Validates requests against a schema or an OpenAPI document.",
        )
        .upstream_only(),
        FieldSpec::new("firewall", Is::Table(&firewall::FIREWALL), "Inspects requests with the OWASP Core Rule Set.")
            .upstream_only(),
        FieldSpec::new(
            "authenticate",
            Is::Either(&[
                Is::Table(&authenticate::ALL_OF),
                Is::List(&Is::Either(&[
                    Is::Suggested(&["api_key", "token", "client_certificate", "basic", "anonymous", "none"]),
                    Is::Table(&authenticate::ALL_OF),
                ])),
            ]),
            "How callers authenticate: `api_key`, `token`, `token:ISSUER`, `token:PREFIX*`, `client_certificate` or `basic`. \
         A key or token can be `in query:NAME`, and a token `in cookie:NAME`. The first method that identifies the \
         caller is used. A final `anonymous` lets policies decide about requests without a credential. `[none]` makes \
         an open route.",
        )
        .or("`[api_key]`"),
        references::ACCEPT_TEAMS,
        crate::kind::defaults::KEY_HEADERS,
        headers::FORWARD_KEY,
        headers::KEEP_REQUEST_ID,
        forward_auth::FIELD,
        FieldSpec::new(
            "policies",
            Is::Either(&[Is::Choice(&["on", "off"]), Is::Switch]),
            "`off` needs no `permit`. A `forbid` and `env` still apply.",
        )
        .or("`on`"),
        FieldSpec::new("attributes", Is::Map(&Is::Text), "Strings that policies read as `resource.NAME`."),
        crate::kind::defaults::WHEN_ISOLATED,
        crate::kind::defaults::ISOLATED_FOR,
        crate::kind::defaults::ON_REVOKE,
        log::FIELD,
        crate::kind::defaults::BODY_BYTES,
        FieldSpec::new("response_timeout", Is::Duration, "Overrides the upstream's setting for this route.")
            .or("the upstream's")
            .upstream_only(),
        default_limits::OF_ROUTE,
        anonymous::LIMITS,
        FieldSpec::new(
            "cost",
            Is::Either(&[
                Is::Integer(1, cost::COST_MAX.unsigned_abs()),
                Is::Table(&cost::COST),
                Is::List(&Is::Table(&cost::COST)),
            ]),
            "How much one request takes from each of the route's limits, or a metered cost.",
        )
        .or("1"),
        limit_headers::FIELD,
        FieldSpec::new(
            "limit_messages",
            Is::Switch,
            "Whether each WebSocket message counts against the limits like a request.",
        )
        .or("`false`")
        .upstream_only(),
        FieldSpec::new(
            "translate",
            Is::Choice(&["form", "json"]),
            "The body format that the upstream uses, if clients use the other.",
        )
        .upstream_only(),
        FieldSpec::new(
            "priority",
            Is::Choice(&["low", "normal", "high"]),
            "The priority of the route's requests when an upstream is overloaded.",
        )
        .or("`normal`")
        .upstream_only(),
    ],
);

/// A route: which requests it matches, where they go, and who may send them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Route {
    /// The listeners that serve the route.
    #[serde(skip_serializing_if = "ListenerList::is_default")]
    pub listeners: ListenerList,
    /// The hosts to match. Empty matches any host.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub hosts: Vec<HostPattern>,
    /// The paths to match; at least one.
    #[serde(serialize_with = "as_texts")]
    pub paths: Vec<PathPattern>,
    /// The methods to match. Empty matches any method.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub methods: Vec<http::Method>,
    /// Whether a `POST` may name its real method in a header.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub method_override: bool,
    /// The further conditions that a request must meet.
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    pub conditions: Option<conditions::RouteConditions>,
    /// The part of an MCP server that the route serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mcp: Option<Box<mcp::McpRoute>>,
    /// The path ambiguities that are permitted, although upstreams interpret them in different ways.
    #[serde(skip_serializing_if = "Ambiguities::is_empty")]
    pub paths_may_hold: Ambiguities,
    /// Whether the server behind a `decide_only` route tells paths apart by letter case and a final slash.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exact_paths: bool,
    /// Where requests go.
    #[serde(flatten)]
    pub destination: Destination,
    /// The request attribute that selects an upstream of a split. With `None`, the choice is random for each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_by: Option<SplitBy>,
    /// The conditions under which all requests fall back to one upstream of the split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_return: Option<SplitReturn>,
    /// Further upstreams that get copies of requests.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "mirror::serialize")]
    pub mirror: Vec<MirrorTo>,
    /// How requests are rewritten for the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// The changes to request and response headers.
    #[serde(skip_serializing_if = "HeaderRules::is_empty")]
    pub headers: HeaderRules,
    /// The response values to mask.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mask: Vec<Mask>,
    /// The settings for caching responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<RouteCache>,
    /// The settings for compressing responses.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "compress::serialize")]
    pub compress: Option<compress::ResponseCompression>,
    /// Custom responses for rejections.
    #[serde(skip_serializing_if = "errors::CustomErrors::is_empty")]
    pub errors: errors::CustomErrors,
    /// The CORS settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// Marks the route as deprecated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<Deprecated>,
    /// The settings for validating requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate: Option<RequestValidation>,
    /// The firewall settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firewall: Option<RequestFirewall>,
    /// How callers are identified.
    #[serde(skip_serializing_if = "Authenticate::is_default")]
    pub authenticate: Authenticate,
    /// The teams, besides the route's own, whose callers it accepts.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub accept_teams: Vec<Name>,
    /// The headers that may carry an API key. Empty inherits the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub key_headers: Vec<KeyHeader>,
    /// Whether the upstream gets the API key or password that identified the caller.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forward_key: bool,
    /// Whether the upstream gets the client's `X-Request-Id`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_request_id: bool,
    /// A service that must also admit each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    /// Whether policies authorize callers.
    #[serde(skip_serializing_if = "PolicyMode::is_default")]
    pub policies: PolicyMode,
    /// The route's attributes, which policies can read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<Name, String>,
    /// The route's limits. All of them must admit a request.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub limits: Vec<Name>,
    /// Where the parts come from that the route does not list.
    #[serde(rename = "limits", skip_serializing_if = "RouteOrigins::is_unwritten")]
    pub origins: RouteOrigins,
    /// The limits of anonymous callers, if they differ.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "anonymous::serialize")]
    pub anonymous_limits: Option<Vec<Name>>,
    /// The cost of one request in the route's limits.
    #[serde(skip_serializing_if = "Cost::is_default")]
    pub cost: Cost,
    /// The body format of the upstream, if clients use the other format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub translate: Option<BodyForm>,
    /// The additional forms in which responses report the limits.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub limit_headers: Vec<LimitHeaders>,
    /// Whether each WebSocket message costs as much as a request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub limit_messages: bool,
    /// What a node without a lease does with the route's requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_isolated: Option<WhenIsolated>,
    /// How long after its last lease a node follows `when_isolated: serve`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolated_max: Option<Span>,
    /// What a revocation does to the route's in-flight requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_revoke: Option<OnRevoke>,
    /// Whether requests wait until their line of the access log is on disk.
    #[serde(skip_serializing_if = "RouteLog::is_default")]
    pub log: RouteLog,
    /// Maximum bytes of a request body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// How long the upstream may take to begin its response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Span>,
    /// The priority of the route's requests when an upstream is overloaded.
    #[serde(skip_serializing_if = "Priority::is_default")]
    pub priority: Priority,
}

/// Whether policies authorize a route's callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PolicyMode {
    /// Requests that no policy permits are rejected.
    #[default]
    On,
    /// Every identified caller is admitted.
    Off,
}

impl PolicyMode {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl DocumentReader<'_> {
    pub(crate) fn route(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Route> {
        let fields = self.fields(node, path, &ROUTE)?;
        let before = self.places.len();
        let hosts = self.field(&fields, path, "hosts", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, HostPattern::new))
        });
        let paths = self.required(&fields, node, path, "paths", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, PathPattern::new))
        });
        let methods = self.field(&fields, path, "methods", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, method))
        });
        for (key, empty) in [
            ("hosts", hosts.as_ref().is_some_and(Vec::is_empty)),
            ("paths", paths.as_ref().is_some_and(Vec::is_empty)),
            ("methods", methods.as_ref().is_some_and(Vec::is_empty)),
        ] {
            if empty && self.places.len() == before {
                let position = fields.get(key).map_or(node.position, |node| node.position);
                self.wrong(position, &Path::Key(path, key), "the list is empty, so no request would match this route");
            }
        }
        let places = (hosts.as_deref().unwrap_or_default(), paths.as_deref().unwrap_or_default());
        let destination = self.destination(&fields, node, path, places);
        let rewrite = self.field(&fields, path, "rewrite", |reader, node, path| {
            reader.rewrite(node, path, paths.as_deref().unwrap_or_default())
        });
        let cors = self.field(&fields, path, "cors", |reader, node, path| {
            reader.cors(node, path, methods.as_deref().unwrap_or_default())
        });
        let (limits, origins) = self.own_limits(&fields, path);
        let route = Route {
            conditions: self
                .field(&fields, path, "match", |reader, node, path| reader.conditions(node, path, places.1)),
            mcp: self.field(&fields, path, "mcp", Self::mcp),
            listeners: self.field(&fields, path, "listeners", Self::listener_list).unwrap_or_default(),
            hosts: hosts.unwrap_or_default(),
            paths: paths.unwrap_or_default(),
            methods: methods.unwrap_or_default(),
            method_override: self.field(&fields, path, "method_override", Self::switch).unwrap_or_default(),
            paths_may_hold: self.field(&fields, path, "allow_in_path", Self::ambiguities).unwrap_or_default(),
            exact_paths: self.field(&fields, path, "exact_paths", Self::switch).unwrap_or_default(),
            authenticate: self.field(&fields, path, "authenticate", Self::authenticate).unwrap_or_default(),
            accept_teams: self.field(&fields, path, "accept_teams", Self::accepted_teams).unwrap_or_default(),
            key_headers: self.field(&fields, path, "key_headers", Self::key_headers).unwrap_or_default(),
            forward_key: self.field(&fields, path, "forward_key", Self::switch).unwrap_or_default(),
            keep_request_id: self.field(&fields, path, "keep_request_id", Self::switch).unwrap_or_default(),
            forward_auth: self.field(&fields, path, "forward_auth", Self::forward_auth),
            policies: self.field(&fields, path, "policies", Self::policy_mode).unwrap_or_default(),
            attributes: self.field(&fields, path, "attributes", Self::attributes).unwrap_or_default(),
            limits,
            origins,
            anonymous_limits: self.field(&fields, path, "anonymous_limits", Self::route_limits),
            cost: self.field(&fields, path, "cost", Self::cost).unwrap_or_default(),
            limit_headers: self.field(&fields, path, "limit_headers", Self::limit_headers).unwrap_or_default(),
            limit_messages: self.field(&fields, path, "limit_messages", Self::switch).unwrap_or_default(),
            translate: self
                .field(&fields, path, "translate", |reader, node, path| reader.one_of(node, path, &BodyForm::NAMED)),
            when_isolated: self.when_isolated(&fields, path),
            isolated_max: self.isolated_max(&fields, path),
            on_revoke: self.on_revoke(&fields, path),
            log: self
                .field(&fields, path, "log", |reader, node, path| reader.one_of(node, path, &RouteLog::NAMED))
                .unwrap_or_default(),
            body_bytes_max: self.field(&fields, path, "body_bytes_max", Self::bytes),
            response_timeout: self.field(&fields, path, "response_timeout", Self::timeout),
            priority: self
                .field(&fields, path, "priority", |reader, node, path| reader.one_of(node, path, &Priority::NAMED))
                .unwrap_or_default(),
            split_by: self.split_by(&fields, path),
            split_return: self.split_return(&fields, path, destination.as_ref()),
            mirror: self.field(&fields, path, "mirror", Self::mirrors).unwrap_or_default(),
            rewrite,
            headers: self.field(&fields, path, "headers", Self::header_rules).unwrap_or_default(),
            mask: self.field(&fields, path, "mask", Self::masks).unwrap_or_default(),
            cache: self.field(&fields, path, "cache", Self::cache),
            compress: self.field(&fields, path, "compress", Self::compression),
            errors: self.field(&fields, path, "errors", Self::custom_errors).unwrap_or_default(),
            cors,
            deprecated: self.field(&fields, path, "deprecated", Self::deprecated),
            validate: self.field(&fields, path, "validate", Self::request_validation),
            firewall: self.field(&fields, path, "firewall", Self::request_firewall),
            destination: destination?,
        }
        .with_literal_values();
        self.check_callers(&route, &fields, node, path);
        self.check_decide_only(&route, &fields, node, path);
        self.check_mcp(&route, &fields, node, path);
        self.check_header_parameters(&route, node, path);
        self.check_cost(&route, fields.get("cost").unwrap_or(node), path);
        if let Some(node) = fields.get("limit_headers")
            && !route.limit_headers.is_empty()
            && route.charged_limits().next().is_none()
        {
            self.wrong(node.position, &Path::Key(path, "limit_headers"), "has no effect: the route has no `limits`");
        }
        if route.limit_messages && (route.charged_limits().next().is_none() || !route.cost.told().is_empty()) {
            let message = match route.charged_limits().next() {
                None => "the route has no limits to count messages against",
                Some(_) => "a message costs the same as a request, so `cost` must be a fixed number",
            };
            let position = fields.get("limit_messages").map_or(node.position, |node| node.position);
            self.wrong(position, &Path::Key(path, "limit_messages"), message);
        }
        let is_checked = |validate: &RequestValidation| matches!(validate.description, RequestDescription::Body(_));
        if let Some(most) = route.body_bytes_max.filter(|most| *most > CHECKED_BYTES_MAX)
            && (route.firewall.is_some() || route.mcp.is_some() || route.validate.as_ref().is_some_and(is_checked))
        {
            let message =
                format!("a checked body is buffered in full: {most} bytes exceed the maximum of {CHECKED_BYTES_MAX}");
            let position = fields.get("body_bytes_max").map_or(node.position, |node| node.position);
            self.wrong(position, &Path::Key(path, "body_bytes_max"), message);
        }
        (self.places.len() == before).then_some(route)
    }

    fn policy_mode(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<PolicyMode> {
        // YAML 1.1 reads `off` as false, YAML 1.2 as text.
        match &node.value {
            Value::Bool(false) => Some(PolicyMode::Off),
            Value::Bool(true) => Some(PolicyMode::On),
            Value::Text(text) if text == "off" => Some(PolicyMode::Off),
            Value::Text(text) if text == "on" => Some(PolicyMode::On),
            other => {
                self.wrong(node.position, path, format!("must be off or on, not {}", other.describe()));
                None
            }
        }
    }
}

pub(crate) fn method(text: &str) -> Result<http::Method, String> {
    let wrong = || format!("{text:?} is not a method: write GET, POST, … in capitals");
    if !text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-' || byte == b'_') || text.len() > 32 {
        return Err(wrong());
    }
    if text == "CONNECT" {
        return Err("the CONNECT method is not supported".to_owned());
    }
    http::Method::from_bytes(text.as_bytes()).map_err(|_| wrong())
}

/// A route, ready to run.
#[derive(Clone, Debug)]
pub struct CompiledRoute {
    /// The route's name.
    pub name: Name,
    /// Index into [`Compiled::routes`].
    pub index: usize,
    /// The team that has the route.
    pub team: Option<Name>,
    /// How callers are identified.
    pub authenticate: Authenticate,
    /// The headers that may carry an API key, in search order.
    pub key_headers: Arc<[KeyHeader]>,
    /// The policies that authorize callers. With `None`, every identified caller is permitted.
    pub policies: Option<Arc<RoutePolicies>>,
    /// Maximum bytes of a request body. With `None`, the node's setting applies.
    pub body_bytes_max: Option<u64>,
    /// How long the upstream may take to begin its response. With `None`, the upstream's setting applies.
    pub response_timeout: Option<Duration>,
    /// Whether a node without a lease serves this route from its last known state.
    pub serves_isolated: bool,
    /// How long after its last lease a node does so. `None` means without a bound.
    pub isolated_max: Option<Duration>,
    /// Whether in-flight requests are cancelled when their credential becomes invalid.
    pub cuts_on_revoke: bool,
    /// Whether the route has `log: required`.
    pub requires_log: bool,
    /// The route's limits. All of them must admit a request.
    pub limits: Vec<Arc<CompiledLimit>>,
    /// The limits of anonymous callers, if they differ.
    pub anonymous_limits: Option<Vec<Arc<CompiledLimit>>>,
    /// The tokens that a request costs in each limit, unless [`CompiledRoute::metered_costs`] overrides this.
    pub cost: u64,
    /// The path ambiguities that the route permits.
    pub paths_may_hold: Ambiguities,
    /// Which other spellings of a request's path must be permitted too.
    pub respelling: spellings::Respelling,
    /// Whether any path may have another reading: by the route's `rewrite`, or for a mistaken guard in the table.
    pub rereads_paths: bool,
    /// How long a request may wait for the cluster. With `None`, it waits through a short fault.
    pub allowance_wait: Option<Duration>,
    /// The upstream, or why the route is unavailable. For a split, its first upstream. `Ok(None)` if the gateway
    /// responds itself.
    pub upstream: RouteUpstream,
    /// The upstreams of a split, with their weights. Empty if there is only one upstream.
    pub split: Vec<(Arc<CompiledUpstream>, u32)>,
    /// The upstreams that get copies of requests, each with its share out of [`mirror::MIRRORED_ALL`].
    pub mirror: Vec<(Arc<CompiledUpstream>, u32)>,
    /// The rules for masking responses, or `None` if nothing is masked.
    pub masks: Option<Arc<MaskRules>>,
    /// For each mask, the policies that can permit a caller to see the unmasked values, if it has any.
    pub(crate) mask_policies: Vec<Option<Arc<RoutePolicies>>>,
    /// The rules for caching responses, or `None` if nothing is cached.
    pub cache: Option<Arc<CacheRules>>,
    /// The CORS policy, or `None` if the route has none.
    pub cors: Option<Arc<CorsPolicy>>,
    /// The headers added to responses if the route is deprecated.
    pub deprecated: Option<Arc<DeprecationHeaders>>,
    /// The validation settings, or `None` if requests are not validated.
    pub validation: Option<Arc<RouteValidation>>,
    /// The source document and its revision.
    pub(crate) source: RouteSource,
}

/// The upstream of a route, if it has one, or why it cannot be used.
pub(crate) type RouteUpstream = Result<Option<Arc<CompiledUpstream>>, Arc<str>>;

/// The revision and contents of a route's document.
pub(crate) type RouteSource = (u64, Arc<Route>);

impl CompiledRoute {
    /// The route's path pattern that matches this path.
    pub fn pattern(&self, path: &str) -> Option<&PathPattern> {
        let Route { paths, conditions, .. } = &*self.source.1;
        let is_met =
            |pattern: &PathPattern| conditions.as_ref().is_none_or(|all| all.unmet_by_path(pattern, path).is_none());
        paths.iter().find(|pattern| pattern.captures(path).is_some() && is_met(pattern))
    }

    /// The revision of the route's document.
    pub fn revision(&self) -> u64 {
        self.source.0
    }
}

pub(crate) fn is_judged(route: &Route) -> bool {
    route.policies == PolicyMode::On && !route.authenticate.is_open()
}

pub(crate) fn compile_route(
    index: usize,
    name: &Name,
    source: &RouteSource,
    (defaults, key_headers): (&Defaults, &Arc<[KeyHeader]>),
    mut upstream: RouteUpstream,
    (statements, environment): (&[&StatementGroup], Option<&String>),
) -> CompiledRoute {
    let route = &*source.1;
    let settings = route.settings(defaults);
    let is_needed = is_judged(route) || route.mask.iter().any(|mask| mask.unless_permitted.is_some());
    let of_methods = is_needed.then(|| RoutePolicies::new(name, &route.attributes, statements));
    let mask_policies = route.mask_policies(of_methods.as_ref().and_then(|it| it.as_ref().ok()), statements);
    let policies = match of_methods.filter(|_| is_judged(route)) {
        Some(Ok(policies)) => Some(Arc::new(policies.within(environment))),
        Some(Err(reason)) => {
            upstream = Err(reason.into());
            None
        }
        None => None,
    };
    CompiledRoute {
        name: name.clone(),
        index,
        team: None,
        authenticate: route.authenticate.clone(),
        key_headers: if route.key_headers.is_empty() {
            Arc::clone(key_headers)
        } else {
            route.key_headers.as_slice().into()
        },
        policies,
        body_bytes_max: crate::compile::schema::body_bytes_max(route, settings.body_bytes_max),
        serves_isolated: settings.serves_isolated,
        isolated_max: settings.isolated_max.map(Span::duration),
        cuts_on_revoke: settings.cuts_on_revoke,
        requires_log: route.log == RouteLog::Required,
        response_timeout: settings.response_timeout.map(Span::duration),
        limits: Vec::new(),
        anonymous_limits: None,
        split: Vec::new(),
        mirror: Vec::new(),
        validation: None,
        masks: (!route.mask.is_empty()).then(|| Arc::new(route.mask_rules())),
        mask_policies,
        cache: route.cache.as_ref().map(|cache| Arc::new(cache::rules(cache))),
        cors: route.cors.as_ref().map(|cors| Arc::new(CorsPolicy::new(cors))),
        deprecated: route.deprecated.as_ref().map(|deprecated| Arc::new(DeprecationHeaders::new(deprecated))),
        cost: route.cost.fixed(),
        paths_may_hold: route.paths_may_hold,
        respelling: spellings::Respelling::None,
        rereads_paths: false,
        allowance_wait: defaults.allowance_wait.map(Span::duration),
        upstream,
        source: source.clone(),
    }
}
