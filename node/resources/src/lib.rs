//! Resource documents: the configuration that operators write, in the form that the data plane uses. A file is parsed
//! into typed resources ([`parse()`]), resources are compared with the cluster's state to produce changes ([`plan()`]),
//! and that state is compiled into tables that serve requests ([`compile`]). The core stores documents as opaque bytes.
//!
//! Everything here is a pure function of the text and the registry; nothing is proposed or published from here.

pub mod acme;
mod budget;
pub mod certificate_identity;
pub mod compile;
pub mod compliance;
pub mod document;
mod export;
mod field;
pub mod firewall_rules;
pub mod header_pattern;
pub mod history;
pub mod key_header;
mod kind;
pub mod link_local;
pub mod lost_requests;
mod owner;
mod parse;
mod pattern;
mod plan;
mod read;
pub mod resource_set;
pub mod route;
mod rule;
pub mod samples;
pub mod subject;
pub mod suggestion;
pub mod suspension_warnings;
pub mod table;
pub mod team;
pub mod tree;
pub mod upgrade;
pub mod webhook;

pub use budget::{MemoryClaim, NO_MEMORY};
pub use export::{document_file, document_json, export};
pub use field::{field_reference, json_schema};
pub use kind::consumer::is_consumer_field;
pub use owner::{OwnerClaim, owner_of};
pub use parse::{AttachedFile, ResourceFile, parse, parse_all};
pub use plan::{
    MassDeletion, PlanError, Removal,
    adjustments::{deleted_credit, deleted_overrides},
    attributes::attribute_error,
    counts::restarted_quotas,
    delete,
    for_team::plan_for_team,
    outdated::ExportContext,
    plan, plan_indexed, plan_removing, secrets_in_use,
    sharing::sharing_warning,
};
pub use tree::TEXT_BYTES_MAX;

use field::FieldShape;
use machine::{Name, Registry, resource::Kind, secret::SEALING_KEY_MARKER};
use std::{fmt, str::FromStr};
use units::text::escaped_line;

/// The secret that holds the cluster's token signing keys. Operators cannot set it.
pub const SIGNING_SECRET: &str = "cluster.signing-keys";

/// Whether a secret is internal to the cluster: token signing keys, ordered certificates, CA accounts or the marker of
/// the sealing key. Operators cannot set such a secret. Resources cannot refer to it, because the author of a resource
/// decides where its secrets are sent.
#[must_use]
pub fn is_internal_secret(secret: &Name) -> bool {
    let name = secret.as_str();
    [SIGNING_SECRET, SEALING_KEY_MARKER].contains(&name)
        || [CERTIFICATE_SECRETS, acme::ACCOUNT_SECRETS].iter().any(|own| name.starts_with(own))
}

/// Whether a secret belongs to an ordered certificate that does not exist. Such a secret is left behind if the
/// certificate is deleted while the leader is storing it.
#[must_use]
pub fn is_of_deleted_certificate(registry: &Registry, secret: &Name) -> bool {
    let certificate = secret.as_str().strip_prefix(CERTIFICATE_SECRETS).and_then(|name| Name::new(name).ok());
    certificate.is_some_and(|name| registry.document(Kind::Certificate, &name).is_none())
}

/// Name prefix of the secrets that hold ordered certificates: [`machine::secret::of_certificate`].
const CERTIFICATE_SECRETS: &str = "cluster.certificate.";

/// A kind of resource that a resource file can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResourceKind {
    /// A caller.
    Consumer,
    /// A document.
    Document(Kind),
}

impl ResourceKind {
    /// The singular, as messages and JSON name it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Document(kind) => kind.as_str(),
        }
    }

    /// How many of them a cluster can have.
    pub(crate) const fn count_max(self) -> usize {
        match self {
            Self::Consumer => machine::cap::CONSUMERS_MAX,
            Self::Document(_) => machine::cap::DOCUMENTS_PER_KIND_MAX,
        }
    }

    /// The section of a resource file.
    #[must_use]
    pub const fn section(self) -> &'static str {
        match self {
            Self::Consumer => "consumers",
            Self::Document(Kind::Defaults) => "defaults",
            Self::Document(Kind::Upstream) => "upstreams",
            Self::Document(Kind::Route) => "routes",
            Self::Document(Kind::Policy) => "policies",
            Self::Document(Kind::Limit) => "limits",
            Self::Document(Kind::Issuer) => "issuers",
            Self::Document(Kind::Schema) => "schemas",
            Self::Document(Kind::Api) => "apis",
            Self::Document(Kind::Suspension) => "suspensions",
            Self::Document(Kind::Certificate) => "certificates",
            Self::Document(Kind::Team) => "teams",
            Self::Document(Kind::Listener) => "listeners",
        }
    }
}

impl fmt::Display for ResourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ResourceKind {
    type Err = UnknownResourceKind;
    /// Parses the singular or the plural.
    fn from_str(text: &str) -> Result<Self, UnknownResourceKind> {
        std::iter::once(Self::Consumer)
            .chain(Kind::ALL.map(Self::Document))
            .find(|resource_kind| resource_kind.as_str() == text || resource_kind.section() == text)
            .ok_or_else(|| UnknownResourceKind(text.to_owned()))
    }
}

/// Whether a node without a lease serves at least one route from its last known state.
#[must_use]
pub fn serves_isolated(registry: &Registry) -> bool {
    let defaults = lost_requests::admission::stored_defaults(registry);
    let mut routes = registry.documents_of(Kind::Route).filter_map(|(name, it)| lost_requests::stored_route(name, it));
    routes.any(|route| route.settings(&defaults).serves_isolated)
}

/// The feature level that the fields of a stored document need. An older release could not read the document, and
/// would stop serving the routes that depend on it.
#[must_use]
pub fn fields_level(kind: Kind, bytes: &[u8]) -> u32 {
    if kind == Kind::Policy {
        return policy_level(bytes);
    }
    let section = kind::FILE.find(ResourceKind::Document(kind).section()).map(|section| section.shape);
    let shape = match section {
        Some(FieldShape::Map(shape)) => *shape,
        Some(shape) => shape,
        None => return 0,
    };
    if !matches!(shape, FieldShape::Table(_)) {
        return 0;
    }
    serde_json::from_slice(bytes)
        .map_or(0, |json| shape.level(&json).max(patterns_level(&json)).max(route::log::level(&json)))
}

/// An older release has no `context.params`, so it would deny the requests that a policy permits by them.
fn policy_level(bytes: &[u8]) -> u32 {
    let text: String = serde_json::from_slice(bytes).unwrap_or_default();
    // Parsing takes a millisecond. Only an escape can spell the name in another way.
    let name = machine::Name::new("policy").ok().filter(|_| text.contains("params") || text.contains('\\'));
    let parsed = name.and_then(|name| policy::Policy::read(&name, &text).ok());
    let is_new = parsed.is_some_and(|it| it.statements.iter().any(|statement| statement.reads.parameters.is_some()));
    if is_new { machine::Feature::PolicyParameters.level() } else { 0 }
}

/// The field tables cannot see a new form of value in an old field.
fn patterns_level(document: &serde_json::Value) -> u32 {
    let texts = |path| {
        let items = document.pointer(path).and_then(serde_json::Value::as_array).into_iter().flatten();
        items.filter_map(serde_json::Value::as_str)
    };
    let has_any_host = |text: &str| text != "*" && route::OriginPattern::new(text).is_ok_and(|it| it.has_any_host());
    let is_new = texts("/cors/origins").any(has_any_host) || texts("/subject_alt_names").any(|it| it.starts_with('*'));
    if is_new { machine::Feature::AnyHostPatterns.level() } else { 0 }
}

/// A kind of resource that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown resource kind {0:?}: expected one of consumer, route, upstream, policy, limit, issuer, schema, api, suspension, certificate, listener, team, defaults"
)]
pub struct UnknownResourceKind(pub String);

/// An error or warning, with its position in a resource file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The file name, as the client gave it.
    pub file: String,
    /// Starts at 1; 0 if unknown.
    pub line: u32,
    /// Starts at 1, in characters; 0 if unknown.
    pub column: u32,
    /// `routes.orders.upstream`; empty for the file as a whole.
    pub field: String,
    /// What is wrong and what would be right.
    pub message: String,
}

/// One line, whatever the file has in its names and values.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escaped_line(&self.file))?;
        if self.line > 0 {
            write!(f, ":{}:{}", self.line, self.column)?;
        }
        f.write_str(": ")?;
        if !self.field.is_empty() {
            write!(f, "{}: ", escaped_line(&self.field))?;
        }
        f.write_str(&escaped_line(&self.message))
    }
}

/// What a plan does with one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The resource is created.
    Create,
    /// The resource is replaced.
    Update,
    /// The resource is deleted.
    Delete,
    /// Only the resource's owner changes.
    Adopt,
}

impl Action {
    /// The name used in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Adopt => "adopt",
        }
    }
}

/// One human-readable entry of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The resource's kind.
    pub resource_kind: ResourceKind,
    /// The resource's name.
    pub name: Name,
    /// What happens to the resource.
    pub action: Action,
    /// A unified diff of the resource's YAML.
    pub diff: String,
    /// For a deleted consumer, the number of keys deleted with it.
    pub keys: u64,
}

/// The changes that a resource file makes to a cluster.
#[derive(Clone, Debug)]
pub struct ChangePlan {
    /// The changes to propose, in this order, as one command.
    pub changes: Vec<machine::resource::Change>,
    /// The same changes in human-readable form.
    pub listing: Vec<Listing>,
    /// Possible mistakes that do not block the plan.
    pub warnings: Vec<Diagnostic>,
    /// The revision that the plan was made against.
    pub validated_against: u64,
}

/// Why a resource cannot be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeleteError {
    /// No resource has that name.
    NotFound,
    /// Other resources refer to it, or would lose a protection. The diagnostics name them, with an empty file name.
    Referenced(Vec<Diagnostic>),
}

/// One resource, as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Canonical JSON, with the structure of a resource file.
    pub json: String,
    /// The cluster revision of the last change.
    pub revision: u64,
}
