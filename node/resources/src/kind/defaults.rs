//! The settings that routes inherit.

use crate::{
    document::{CustomErrors, UnusualCallers, as_texts},
    field::{FieldShape as Is, FieldSpec, FieldTable},
    key_header::KeyHeader,
    read::{DocumentReader, Fields, Path},
    tree::YamlNode,
};
use machine::Name;
use serde::Serialize;
use units::Span;

/// The longest configurable wait for an allowance. Beyond it, rejecting the request is better.
const ALLOWANCE_WAIT_MAX: Span = Span::from_ms(10_000);
/// Upper bound for `isolated_max`: a year. Leaving the field out means no bound.
const ISOLATED_MAX: Span = Span::from_ms(365 * 24 * 3_600_000);

pub(crate) const WHEN_ISOLATED: FieldSpec = FieldSpec::new(
    "when_isolated",
    Is::Choice(&["deny", "serve"]),
    "What a node does when it has lost contact with the cluster.",
)
.or("`deny`");
pub(crate) const ISOLATED_FOR: FieldSpec = FieldSpec::new(
    "isolated_max",
    Is::Duration,
    "How long after its last lease a node follows `when_isolated: serve`, from `1s` to a year.",
)
.or("no bound");
pub(crate) const ON_REVOKE: FieldSpec = FieldSpec::new(
    "on_revoke",
    Is::Choice(&["cut", "finish"]),
    "What happens to requests in flight when their credential becomes invalid or the policies deny them: `cut` aborts them \
         before the revocation is acknowledged, `finish` lets them complete.",
)
.or("`cut`");
pub(crate) const KEY_HEADERS: FieldSpec = FieldSpec::new(
    "key_headers",
    Is::List(&Is::Either(&[Is::Text, Is::Map(&Is::Text)])),
    "The request headers that carry API keys, each optionally with the scheme before the key.",
)
.or("`[X-Api-Key, \"Authorization: Bearer\"]`");
pub(crate) const BODY_BYTES: FieldSpec = FieldSpec::new(
    "body_bytes_max",
    Is::Size,
    "Maximum size of a request body, or of each message of a gRPC call. It replaces the node's \
         setting, and may be larger.",
)
.or("the node's");
pub(crate) const DEFAULTS: FieldTable = FieldTable::new(
    "defaults",
    &[
        WHEN_ISOLATED,
        ISOLATED_FOR,
        ON_REVOKE,
        KEY_HEADERS,
        BODY_BYTES,
        FieldSpec::new("response_timeout", Is::Duration, "How long an upstream may take to start its response.")
            .or("the upstream's"),
        crate::route::default_limits::OF_DEFAULTS,
        FieldSpec::new(
            "allowance_wait",
            Is::Duration,
            "How long a request may wait for tokens of a cluster limit, from `0s` to `10s`.",
        )
        .or("through a short fault"),
        FieldSpec::new(
            "unusual_callers",
            Is::Choice(&["report"]),
            "Logs callers that deviate from their usual behaviour.",
        ),
        crate::route::errors::FIELD,
    ],
);

/// The default settings that routes inherit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Defaults {
    /// What a node without a lease does with requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_isolated: Option<WhenIsolated>,
    /// How long after its last lease a node follows `when_isolated: serve`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolated_max: Option<Span>,
    /// What a revocation does to requests in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_revoke: Option<OnRevoke>,
    /// Maximum bytes of a request body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// How long an upstream may take to begin its response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_timeout: Option<Span>,
    /// The headers that may carry an API key. Empty means [`KeyHeader::defaults`].
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub key_headers: Vec<KeyHeader>,
    /// The limits of routes that list none.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub limits: Vec<Name>,
    /// How long a request may wait for an allowance of a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowance_wait: Option<Span>,
    /// How unusual caller behaviour is handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unusual_callers: Option<UnusualCallers>,
    /// Custom responses for the rejections that the route, if there is one, has no entry for.
    #[serde(skip_serializing_if = "CustomErrors::is_empty")]
    pub errors: CustomErrors,
}

/// What an isolated node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenIsolated {
    /// The node rejects requests.
    Deny,
    /// The node keeps serving from its last known state.
    Serve,
}

/// What a revocation does to requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnRevoke {
    /// The requests are cancelled immediately.
    Cut,
    /// The requests run to completion.
    Finish,
}

impl DocumentReader<'_> {
    pub(crate) fn defaults(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Defaults> {
        let fields = self.fields(node, path, &DEFAULTS)?;
        let before = self.places.len();
        let defaults = Defaults {
            when_isolated: self.when_isolated(&fields, path),
            isolated_max: self.isolated_max(&fields, path),
            key_headers: self.field(&fields, path, "key_headers", Self::key_headers).unwrap_or_default(),
            on_revoke: self.on_revoke(&fields, path),
            body_bytes_max: self.field(&fields, path, "body_bytes_max", Self::bytes),
            response_timeout: self.field(&fields, path, "response_timeout", Self::timeout),
            limits: self.field(&fields, path, "limits", Self::route_limits).unwrap_or_default(),
            allowance_wait: self.field(&fields, path, "allowance_wait", |reader, node, path| {
                reader.span(node, path, Span::default(), ALLOWANCE_WAIT_MAX)
            }),
            unusual_callers: self.field(&fields, path, "unusual_callers", |reader, node, path| {
                reader.one_of(node, path, &[("report", UnusualCallers::Report)])
            }),
            errors: self.field(&fields, path, "errors", Self::custom_errors).unwrap_or_default(),
        };
        (self.places.len() == before).then_some(defaults)
    }

    pub(crate) fn isolated_max(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<Span> {
        self.field(fields, path, "isolated_max", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1_000), ISOLATED_MAX)
        })
    }

    pub(crate) fn when_isolated(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<WhenIsolated> {
        self.field(fields, path, "when_isolated", |reader, node, path| {
            reader.one_of(node, path, &[("deny", WhenIsolated::Deny), ("serve", WhenIsolated::Serve)])
        })
    }

    pub(crate) fn on_revoke(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<OnRevoke> {
        self.field(fields, path, "on_revoke", |reader, node, path| {
            reader.one_of(node, path, &[("cut", OnRevoke::Cut), ("finish", OnRevoke::Finish)])
        })
    }
}
