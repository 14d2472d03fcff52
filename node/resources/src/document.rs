//! The typed form of every resource. The stored form is its JSON, which has the same structure as a resource file.
//! Fields with default values are omitted, so equivalent spellings produce the same document.

pub use crate::route::{
    compress::{ResponseCoding, ResponseCompression},
    errors::{CustomError, CustomErrors, ErrorSelector, ErrorValues},
};
pub use crate::{
    kind::{
        certificate::{AcmeChallenge, CertificateDocument, CertificateOrder, ExternalAccount},
        consumer::ConsumerDocument,
        defaults::{Defaults, OnRevoke, WhenIsolated},
        issuer::{Issuer, OWN_KEYS, introspection::Introspection, keys::SharedSecret},
        limit::{
            LimitDocument, LimitMode, Per, Scope, WhenUnavailable,
            overage::Overage,
            plans::{PlanBy, PlanSettings, amount_text},
            unbilled::UnbilledStatus,
        },
        listener::{LISTENERS_MAX, ListenerDocument, ListenerHost, ListenerList, ListenerName},
        suspension::{RejectionKind, SuspendedBy, SuspensionDocument, SuspensionExceptions, UnusualCallers},
        team::{SharedItem, TeamDocument, TeamPrefix},
        upstream::{
            AffinityCookies, Balance, HealthCheck, HealthProbe, HostHeader, ProxyProtocol, RequestsMax, Target,
            TargetLookup, Upstream, UpstreamProtocol, UpstreamTarget,
            addresses::AddressReporter,
            credential::{Credentials, SecretReference},
        },
    },
    route::{
        Authenticate, BodyForm, Cors, Cost, Deprecated, Destination, FirewallExclusion, FixedResponse, HeaderChanges,
        HeaderRules, IssuerChoice, LimitHeaders, Mask, MeteredCost, Method, MirrorTo, Moment, OnOverrun, OriginPattern,
        PathTemplate, PolicyMode, Priority, Redirect, RedirectTarget, RequestDescription, RequestFirewall,
        RequestShare, RequestValidation, RequiredCredential, Rewrite, Route, RouteCache, RouteLog, SplitBy,
        SplitReturn, TokenExchange, ValidationMode,
    },
};

pub use crate::route::{CredentialPlace, ForwardAuth, HeaderAction, RequestVariable, RuleValue, VariableTemplate};

use machine::consumer::ConsumerSpec;
use serde::{Serialize, Serializer};
use serde_saphyr::FlowSeq;
use std::{fmt, sync::Arc};

/// One resource of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The default settings that routes inherit.
    Defaults(Defaults),
    /// A trusted token issuer.
    Issuer(Issuer),
    /// A group of servers that requests are forwarded to.
    Upstream(Upstream),
    /// A named caller.
    Consumer(ConsumerSpec),
    /// A rate limit or quota.
    Limit(LimitDocument),
    /// A JSON Schema for request bodies.
    Schema(serde_json::Value),
    /// An OpenAPI description of an API.
    Api(serde_json::Value),
    /// A route.
    Route(Box<Route>),
    /// The text of a policy.
    Policy(Arc<str>),
    /// A rule for temporarily suspending callers.
    Suspension(SuspensionDocument),
    /// A certificate for the HTTPS listener.
    Certificate(CertificateDocument),
    /// A team and its territory.
    Team(TeamDocument),
    /// A further port.
    Listener(ListenerDocument),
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
            Self::Team(team) => serde_json::to_string(team),
            Self::Listener(listener) => serde_json::to_string(listener),
        };
        // Cannot fail: documents hold only strings, numbers, lists and maps with string keys.
        json.unwrap_or_default()
    }
}

/// Serializes items as a list of strings, on one line in YAML.
pub(crate) fn as_texts<S: Serializer, T: fmt::Display>(items: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    FlowSeq(items.iter().map(ToString::to_string).collect::<Vec<String>>()).serialize(serializer)
}

pub(crate) fn as_text<S: Serializer, T: fmt::Display>(item: &Option<T>, serializer: S) -> Result<S::Ok, S::Error> {
    item.as_ref().map(ToString::to_string).serialize(serializer)
}
