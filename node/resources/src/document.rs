//! The typed form of every resource. The stored form is its JSON, which says the same as a resource file would; fields
//! at their default are left out, so that two spellings of one meaning are one document.

mod answer;
mod body_form;
mod cache;
mod certificate;
mod cors;
mod cost;
mod credential;
mod deprecated;
mod firewall;
mod forwarding;
mod introspection;
mod mask;
mod priority;
mod suspension;
mod upstream;
mod validation;

pub use answer::{FixedAnswer, Redirect, RedirectTarget, TokenExchange};
pub use body_form::BodyForm;
pub use cache::RouteCache;
pub use certificate::{AcmeChallenge, CertificateDocument, CertificateOrder};
pub use cors::{Cors, OriginPattern};
pub(crate) use cost::is_of_request;
pub use cost::{Cost, MeteredCost, OnOverrun};
pub use credential::{Credentials, SecretReference};
pub use deprecated::{Deprecated, Moment};
pub use firewall::{FirewallExclusion, RequestFirewall};
pub use forwarding::{
    Destination, HeaderChanges, HeaderRules, MirrorTo, PathTemplate, RequestShare, Rewrite, SplitBy, SplitReturn,
};
pub use introspection::Introspection;
pub use mask::Mask;
pub use priority::Priority;
pub use suspension::{RejectionKind, SuspendedBy, SuspensionDocument, SuspensionExceptions, UnusualCallers};
pub use upstream::{
    Balance, HealthCheck, HealthProbe, HostHeader, ProxyProtocol, RequestsMax, Target, TargetLookup, Upstream,
    UpstreamProtocol, UpstreamTarget,
};
pub use validation::{RequestDescription, RequestValidation, ValidationMode};

use super::{
    key_header::KeyHeader,
    pattern::{HostPattern, PathPattern},
    rule,
};
use http::HeaderName;
use machine::{Name, consumer::ConsumerSpec, limit::Rule};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::{collections::BTreeMap, fmt, sync::Arc};
use strict_http::path::ambiguity::Ambiguities;
use tokens::{Algorithm, ClaimPath, TokenProfile};
use units::Span;

/// What routes inherit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Defaults {
    /// What a node without a lease does with requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_isolated: Option<WhenIsolated>,
    /// What a revocation does to requests in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_revoke: Option<OnRevoke>,
    /// The most bytes of a request's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// How long an upstream may take to begin its response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Span>,
    /// Where keys stand in requests; empty for [`KeyHeader::defaults`].
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub key_headers: Vec<KeyHeader>,
    /// How long a request may wait for its share of a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowance_wait: Option<Span>,
    /// What is done when a caller does what it usually does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unusual_callers: Option<UnusualCallers>,
}

/// Which requests go where, and who may.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Route {
    /// None for any.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub hosts: Vec<HostPattern>,
    /// At least one.
    #[serde(serialize_with = "as_texts")]
    pub paths: Vec<PathPattern>,
    /// None for any.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub methods: Vec<http::Method>,
    /// What its paths may hold although upstreams read it in different ways.
    #[serde(skip_serializing_if = "Ambiguities::is_empty")]
    pub paths_may_hold: Ambiguities,
    /// Where its requests go.
    #[serde(flatten)]
    pub destination: Destination,
    /// What requests have in common that go to the same part of a split. Without it, chance decides for each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_by: Option<SplitBy>,
    /// When all of them go back to one part of the split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split_return: Option<SplitReturn>,
    /// Which other upstream gets copies of its requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirrorTo>,
    /// What of its requests the upstream sees in another form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// What of the headers is changed.
    #[serde(skip_serializing_if = "HeaderRules::is_empty")]
    pub headers: HeaderRules,
    /// What of the answers is masked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mask: Vec<Mask>,
    /// Which answers are stored and used again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<RouteCache>,
    /// Which pages of other origins may use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// That its callers should leave it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<Deprecated>,
    /// What its requests must look like.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub validate: Option<RequestValidation>,
    /// What its requests are searched for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firewall: Option<RequestFirewall>,
    /// How its callers are identified.
    #[serde(skip_serializing_if = "Authenticate::is_default")]
    pub authenticate: Authenticate,
    /// Where keys stand in requests; empty for what the defaults say.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub key_headers: Vec<KeyHeader>,
    /// Whether policies decide who may use it.
    #[serde(skip_serializing_if = "PolicyMode::is_default")]
    pub policies: PolicyMode,
    /// What policies read as attributes of the route.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<Name, String>,
    /// All of them must admit a request.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub limits: Vec<Name>,
    /// What one request takes of its limits.
    #[serde(skip_serializing_if = "Cost::is_default")]
    pub cost: Cost,
    /// In which form its upstream has bodies, if its clients have them in the other one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub translate: Option<BodyForm>,
    /// Whether each message of a WebSocket takes as much as a request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub limit_messages: bool,
    /// What a node without a lease does with its requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_isolated: Option<WhenIsolated>,
    /// What a revocation does to its requests in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_revoke: Option<OnRevoke>,
    /// The most bytes of a request's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// How long the upstream may take to begin its response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Span>,
    /// Whether its requests go before those of others when an upstream cannot take all of them.
    #[serde(skip_serializing_if = "Priority::is_default")]
    pub priority: Priority,
}

/// How callers are identified: by the first of these that does it. By none of them on an open route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticate(Vec<Method>);

/// A way to authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Method {
    /// By an API key.
    ApiKey,
    /// By a token of this issuer, or of any.
    Token(Option<Name>),
    /// By the client certificate of the TLS connection.
    ClientCertificate,
    /// By a user name and a password.
    Basic,
    /// By all of these together. The first says who calls.
    All(Vec<Method>),
}

/// What `jwks_url` says of an issuer whose tokens the cluster signs itself.
pub const OWN_KEYS: &str = "cluster";

/// Whose tokens are trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Issuer {
    /// The `iss` of its tokens, to the letter.
    pub issuer: String,
    /// Where its keys are published, or [`OWN_KEYS`]; without it, OpenID Connect Discovery tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// Where it is asked about its tokens; without it, they are verified by its keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub introspection: Option<Introspection>,
    /// PEM certificates with which it signs SAML assertions; without it, its tokens are no assertions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saml: Option<String>,
    /// One of them must be in the `aud` of a token. Empty for any, if the issuer is asked about each token.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub audiences: Vec<String>,
    /// Which algorithms may sign; empty for all that are known.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub algorithms: Vec<Algorithm>,
    /// How tokens must show that they are access tokens.
    #[serde(skip_serializing_if = "profile::is_default", with = "profile")]
    pub profile: TokenProfile,
    /// Whether tokens must be bound to a key or a certificate of their client.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bound_tokens: bool,
    /// The claim that names the consumer.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub consumer: Option<ClaimPath>,
    /// The claim that lists roles; without it, `roles`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub roles: Option<ClaimPath>,
    /// The claim that lists scopes; without it, `scope` or `scp`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub scopes: Option<ClaimPath>,
    /// How far its clock and the cluster's may differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew: Option<Span>,
    /// PEM certificates that its server's must chain to; without it, the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Whether policies decide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PolicyMode {
    /// They do: what none permits is refused.
    #[default]
    On,
    /// They do not: every identified caller is admitted.
    Off,
}

/// What an isolated node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenIsolated {
    /// It refuses requests.
    Deny,
    /// It goes on by what it knew last.
    Serve,
}

/// What a revocation does to requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnRevoke {
    /// They end at once.
    Cut,
    /// They go on to their end.
    Finish,
}

/// How often requests may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitDocument {
    /// Rate and burst.
    pub rule: Rule,
    /// Each combination of these has a bucket of its own; at least one.
    pub per: Vec<Per>,
    /// Whether it counts over the cluster or on each node.
    pub scope: Scope,
    /// Whether it refuses or only counts.
    pub mode: LimitMode,
    /// Subjects with a bucket of their own: what overflows shares one.
    pub max_subjects: Option<u32>,
    /// What it counts: `tokens`. Requests if nothing is said.
    pub unit: Option<Name>,
}

/// What a limit counts by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Per {
    /// The API key.
    Key,
    /// The consumer.
    Consumer,
    /// The route.
    Route,
    /// The client's address.
    Ip,
    /// The value of a header of the request.
    Header(HeaderName),
    /// A claim of the token.
    Claim(ClaimPath),
}

/// Where a limit counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Over all nodes together.
    #[default]
    Cluster,
    /// On each node by itself.
    Node,
}

/// What a limit does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LimitMode {
    /// It refuses what is over the limit.
    #[default]
    Enforce,
    /// It counts and never refuses.
    Shadow,
}

/// One resource of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// What routes inherit.
    Defaults(Defaults),
    /// Whose tokens are trusted.
    Issuer(Issuer),
    /// Where requests go.
    Upstream(Upstream),
    /// Who may call.
    Consumer(ConsumerSpec),
    /// How often.
    Limit(LimitDocument),
    /// What the bodies of requests look like, as JSON Schema.
    Schema(serde_json::Value),
    /// What the requests of an API look like, as OpenAPI.
    Api(serde_json::Value),
    /// Which requests go where.
    Route(Box<Route>),
    /// The text of a policy.
    Policy(Arc<str>),
    /// Who is refused for a while.
    Suspension(SuspensionDocument),
    /// What clients are shown who connect with TLS.
    Certificate(CertificateDocument),
}

impl Resource {
    /// Canonical JSON.
    pub fn json(&self) -> String {
        let json = match self {
            Self::Defaults(defaults) => serde_json::to_string(defaults),
            Self::Issuer(issuer) => serde_json::to_string(issuer),
            Self::Upstream(upstream) => serde_json::to_string(upstream),
            Self::Consumer(spec) => serde_json::to_string(&ConsumerDocument(spec)),
            Self::Limit(limit) => serde_json::to_string(limit),
            Self::Schema(document) | Self::Api(document) => serde_json::to_string(document),
            Self::Route(route) => serde_json::to_string(route),
            Self::Policy(text) => serde_json::to_string(text),
            Self::Suspension(suspension) => serde_json::to_string(suspension),
            Self::Certificate(certificate) => serde_json::to_string(certificate),
        };
        // Text, numbers, lists and maps with text keys: there is nothing that JSON could not say.
        json.unwrap_or_default()
    }
}

/// A consumer as a resource file says it: roles and certificates, and every other field is an attribute.
pub struct ConsumerDocument<'a>(pub &'a ConsumerSpec);

impl Serialize for ConsumerDocument<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if !self.0.roles.is_empty() {
            map.serialize_entry("roles", &FlowSeq(&self.0.roles))?;
        }
        if !self.0.certificates.is_empty() {
            map.serialize_entry("certificates", &self.0.certificates)?;
        }
        for (name, value) in &self.0.attributes {
            map.serialize_entry(name.as_str(), value)?;
        }
        map.end()
    }
}

impl Serialize for LimitDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.rule {
            Rule::Rate(rate) => {
                map.serialize_entry("rate", &rule::rate_text(rate))?;
                if rate.burst != rule::default_burst(rate.tokens, rate.period_us) {
                    map.serialize_entry("burst", &rate.burst)?;
                }
            }
            Rule::Quota(quota) => map.serialize_entry("quota", &rule::quota_text(quota))?,
        }
        match self.per.as_slice() {
            [only] => map.serialize_entry("per", &only.to_string())?,
            several => {
                let texts: Vec<String> = several.iter().map(ToString::to_string).collect();
                map.serialize_entry("per", &FlowSeq(texts))?;
            }
        }
        if self.scope != Scope::default() {
            map.serialize_entry("scope", &self.scope)?;
        }
        if self.mode != LimitMode::default() {
            map.serialize_entry("mode", &self.mode)?;
        }
        if let Some(max_subjects) = self.max_subjects {
            map.serialize_entry("max_subjects", &max_subjects)?;
        }
        if let Some(unit) = &self.unit {
            map.serialize_entry("unit", unit)?;
        }
        map.end()
    }
}

impl LimitDocument {
    /// `100/s, burst 200` or `10000/day`.
    pub fn rule_text(&self) -> String {
        match &self.rule {
            Rule::Rate(rate) => format!("{}, burst {}", rule::rate_text(rate), rate.burst),
            Rule::Quota(quota) => rule::quota_text(quota),
        }
    }

    /// `consumer,route`.
    pub fn per_text(&self) -> String {
        let parts: Vec<String> = self.per.iter().map(ToString::to_string).collect();
        parts.join(",")
    }
}

impl Scope {
    /// As it is written.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
        }
    }
}

impl LimitMode {
    /// As it is written.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Shadow => "shadow",
        }
    }
}

impl Per {
    /// Whether only an identified caller has it.
    pub const fn needs_caller(&self) -> bool {
        matches!(self, Self::Key | Self::Consumer | Self::Claim(_))
    }

    /// Whether clients choose it, so that there is no end to how many there are.
    pub const fn is_unbounded(&self) -> bool {
        matches!(self, Self::Ip | Self::Header(_))
    }
}

impl fmt::Display for Per {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => f.write_str("key"),
            Self::Consumer => f.write_str("consumer"),
            Self::Route => f.write_str("route"),
            Self::Ip => f.write_str("ip"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Claim(path) => write!(f, "claim:{path}"),
        }
    }
}

impl PolicyMode {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Authenticate {
    /// By these methods, in their order.
    pub const fn by(methods: Vec<Method>) -> Self {
        Self(methods)
    }

    /// Whether callers are not identified.
    pub const fn is_open(&self) -> bool {
        self.0.is_empty()
    }

    /// The ways, in the order in which they are tried; none on an open route.
    pub fn methods(&self) -> &[Method] {
        &self.0
    }

    /// Whether some token is accepted.
    pub fn takes_tokens(&self) -> bool {
        self.0.iter().flat_map(Method::each).any(|method| matches!(method, Method::Token(_)))
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Authenticate {
    fn default() -> Self {
        Self(vec![Method::ApiKey])
    }
}

impl Serialize for Authenticate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_open() { FlowSeq(["none"]).serialize(serializer) } else { FlowSeq(&self.0).serialize(serializer) }
    }
}

impl Method {
    /// Itself, or those of which all are wanted.
    pub fn each(&self) -> &[Self] {
        match self {
            Self::All(methods) => methods,
            one => std::slice::from_ref(one),
        }
    }
}

impl Serialize for Method {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self::All(methods) = self else { return serializer.collect_str(self) };
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("all", &FlowSeq(methods))?;
        map.end()
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ApiKey => f.write_str("api_key"),
            Self::Token(None) => f.write_str("token"),
            Self::Token(Some(issuer)) => write!(f, "token:{issuer}"),
            Self::ClientCertificate => f.write_str("client_certificate"),
            Self::Basic => f.write_str("basic"),
            Self::All(methods) => {
                let methods: Vec<String> = methods.iter().map(ToString::to_string).collect();
                write!(f, "all of {}", methods.join(", "))
            }
        }
    }
}

impl Issuer {
    /// What says where its keys are: [`machine::key_set::StoredKeySet::source`].
    pub fn key_source(&self) -> &str {
        self.jwks_url.as_ref().unwrap_or(&self.issuer)
    }

    /// Whether the cluster signs its tokens.
    #[must_use]
    pub fn has_own_keys(&self) -> bool {
        self.jwks_url.as_deref() == Some(OWN_KEYS)
    }
}

/// The profile of an issuer's tokens as resource files name it.
mod profile {
    use super::TokenProfile;
    use serde::Serializer;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
    pub(super) fn is_default(profile: &TokenProfile) -> bool {
        *profile == TokenProfile::default()
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
    pub(super) fn serialize<S: Serializer>(profile: &TokenProfile, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(match profile {
            TokenProfile::Any => "any",
            TokenProfile::Rfc9068 => "rfc9068",
        })
    }
}

/// On one line where the form is YAML.
fn as_texts<S: Serializer, T: fmt::Display>(items: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    FlowSeq(items.iter().map(ToString::to_string).collect::<Vec<String>>()).serialize(serializer)
}

fn as_text<S: Serializer, T: fmt::Display>(item: &Option<T>, serializer: S) -> Result<S::Ok, S::Error> {
    item.as_ref().map(ToString::to_string).serialize(serializer)
}
