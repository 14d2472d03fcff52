//! The subcommands common to all resources: `list`, `get NAME`, `delete NAME`. Changes go through `apply`
//! (`resource_file.rs`). Subcommands specific to consumers are in `consumers.rs`, those for limits in `limits.rs`.

mod effective;

use crate::client;
use crate::command_line::{ResourceVerb, RoutesVerb};
use crate::consumers::ConsumerView;
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use effective::EffectiveData;
use proto::admin::resources_client::ResourcesClient;
use proto::admin::{CertificateState, DeleteResourceRequest, GetResourceRequest, ListResourcesRequest, ResourceInfo};
use serde::Serialize;
use serde_json::Value;
use tonic::transport::Channel;

/// Longer table cells are truncated in a pipe.
const CELL_CHARS_MAX: usize = 60;
/// On a terminal, a cell wraps, and ends after the word or item that reaches this length.
const WRAPPED_CHARS_MAX: usize = 200;

/// A column's heading, and the function that makes its cell from a specification.
type WideColumn = (&'static str, fn(&Value) -> String);

/// The kinds of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindArg {
    /// A caller's identity.
    Consumer,
    /// Maps requests to an upstream.
    Route,
    /// A backend that receives requests.
    Upstream,
    /// A rate limit or quota.
    Limit,
    /// An authorization policy.
    Policy,
    /// A trusted token issuer.
    Issuer,
    /// A JSON Schema for request bodies.
    Schema,
    /// An OpenAPI document that describes an API's requests.
    Api,
    /// A rule that blocks callers temporarily.
    Suspension,
    /// A TLS certificate presented to clients.
    Certificate,
    /// A team's territory.
    Team,
    /// A further port.
    Listener,
}

impl KindArg {
    /// Every kind.
    pub const ALL: [Self; 12] = [
        Self::Consumer,
        Self::Route,
        Self::Upstream,
        Self::Limit,
        Self::Policy,
        Self::Issuer,
        Self::Schema,
        Self::Api,
        Self::Suspension,
        Self::Certificate,
        Self::Team,
        Self::Listener,
    ];

    /// The kind's name in the admin API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Route => "route",
            Self::Upstream => "upstream",
            Self::Limit => "limit",
            Self::Policy => "policy",
            Self::Issuer => "issuer",
            Self::Schema => "schema",
            Self::Api => "api",
            Self::Suspension => "suspension",
            Self::Certificate => "certificate",
            Self::Team => "team",
            Self::Listener => "listener",
        }
    }

    /// The kind's name in resource files and on the command line.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Consumer => "consumers",
            Self::Route => "routes",
            Self::Upstream => "upstreams",
            Self::Limit => "limits",
            Self::Policy => "policies",
            Self::Issuer => "issuers",
            Self::Schema => "schemas",
            Self::Api => "apis",
            Self::Suspension => "suspensions",
            Self::Certificate => "certificates",
            Self::Team => "teams",
            Self::Listener => "listeners",
        }
    }

    /// The columns of a list: heading, field name, and the value shown when the field is absent.
    fn columns(self) -> &'static [(&'static str, &'static str, &'static str)] {
        match self {
            Self::Consumer => &[("ROLES", "roles", "-")],
            Self::Route => &[
                ("HOSTS", "hosts", "-"),
                ("PATHS", "paths", "-"),
                ("METHODS", "methods", "-"),
                ("UPSTREAM", "upstream", "-"),
                ("LIMITS", "limits", "-"),
            ],
            Self::Upstream => &[("TARGETS", "targets", "-")],
            Self::Limit => &[
                ("RATE", "rate", "-"),
                ("BURST", "burst", "-"),
                ("QUOTA", "quota", "-"),
                ("PER", "per", "-"),
                ("SCOPE", "scope", "cluster"),
                ("MODE", "mode", "enforce"),
            ],
            Self::Policy => &[],
            Self::Schema => &[("TITLE", "title", "-")],
            Self::Api => &[("OPENAPI", "openapi", "-")],
            Self::Suspension => &[
                ("AFTER", "after", "-"),
                ("OF", "of", "-"),
                ("PER", "per", "-"),
                ("FOR", "for", "-"),
                ("STATUSES", "statuses", "-"),
                ("MODE", "mode", "enforce"),
            ],
            Self::Listener => &[("PORT", "port", "-"), ("TLS", "tls", "false")],
            Self::Issuer => &[("ISSUER", "issuer", "-")],
            Self::Team => &[
                ("HOSTS", "hosts", "-"),
                ("PREFIXES", "prefixes", "-"),
                ("TARGETS", "targets", "-"),
                ("USES", "uses", "-"),
            ],
            // See [`CertificateData`].
            Self::Certificate => &[],
        }
    }

    /// The columns that `--wide` adds. They follow all others, whose positions scripts rely on.
    fn wide_columns(self) -> &'static [WideColumn] {
        match self {
            Self::Consumer => &[("PLAN", |spec| cell(spec.get("plan"), "-")), ("ATTRIBUTES", other_attributes)],
            Self::Route => &[("AUTHENTICATE", authentication), ("SPLIT", split)],
            _ => &[],
        }
    }

    /// The last columns, each of which a list has only if a resource has its field: the field's name, and the column.
    fn rare_columns(self) -> &'static [(&'static str, WideColumn)] {
        match self {
            Self::Route => &[("anonymous_limits", ("ANONYMOUS LIMITS", anonymous_limits))],
            Self::Limit => {
                &[("in_flight", ("IN FLIGHT", |spec| cell(spec.get("in_flight"), "-"))), ("plans", ("PLANS", plans))]
            }
            _ => &[],
        }
    }
}

/// Creates the service's client with a raised response size limit.
pub fn resources(channel: Channel) -> ResourcesClient<Channel> {
    ResourcesClient::new(channel).max_decoding_message_size(client::ANSWER_BYTES_MAX)
}

/// Runs a `routes` subcommand.
pub async fn routes(session: &Session, verb: RoutesVerb) -> Result<CommandOutput, Failure> {
    match verb {
        RoutesVerb::List { wide } => list(session, KindArg::Route, wide).await,
        RoutesVerb::Get { name } => run(session, KindArg::Route, ResourceVerb::Get { name }).await,
        RoutesVerb::Delete { name } => run(session, KindArg::Route, ResourceVerb::Delete { name }).await,
    }
}

/// Runs a resource subcommand.
pub async fn run(session: &Session, kind: KindArg, verb: ResourceVerb) -> Result<CommandOutput, Failure> {
    match verb {
        ResourceVerb::List => list(session, kind, false).await,
        ResourceVerb::Get { name } => get(session, kind, name).await,
        ResourceVerb::Delete { name } => {
            if session.asks() {
                let keys = match find(session, kind, name.clone()).await?.keys {
                    None | Some(0) => String::new(),
                    Some(1) => " and its API key, which cannot be restored".into(),
                    Some(keys) => format!(" and its {keys} API keys, which cannot be restored"),
                };
                let warnings = crate::confirm::deletion_warnings(session, kind.name(), &name).await;
                session.confirm_after(warnings, &format!("Delete {} {name}{keys}?", kind.name()))?;
            }
            delete(session, kind, name).await
        }
    }
}

#[derive(Serialize)]
struct ResourceData {
    kind: &'static str,
    name: String,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<CertificateData>,
    spec: Value,
    /// A node of the previous release returns none.
    #[serde(skip_serializing_if = "Option::is_none")]
    effective: Option<EffectiveData>,
    #[serde(flatten)]
    view: Option<ConsumerView>,
}

/// A certificate's runtime state, as opposed to its specification.
#[derive(Serialize)]
struct CertificateData {
    names: Vec<String>,
    ordered: bool,
    /// `None` until a certificate has been issued.
    not_after: Option<String>,
    /// Why the last ACME order failed.
    problem: Option<String>,
    retry_at: Option<String>,
}

impl CertificateData {
    fn of(state: CertificateState) -> Self {
        let CertificateState { ordered, names, not_after_ms, problem, retry_at_ms, .. } = state;
        let problem = Some(problem).filter(|problem| !problem.is_empty());
        Self { names, ordered, not_after: moment::text(not_after_ms), problem, retry_at: moment::text(retry_at_ms) }
    }

    /// Label and value pairs for tables.
    fn pairs(&self, is_for_terminal: bool) -> Vec<(&'static str, String)> {
        let or_none = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        vec![
            ("names", shortened(self.names.join(","), is_for_terminal)),
            ("from", if self.ordered { "acme" } else { "upload" }.to_owned()),
            ("expires", or_none(&self.not_after)),
            ("problem", or_none(&self.problem)),
        ]
    }
}

impl ResourceData {
    /// The fields that people are shown: for a route, also those that it inherits.
    fn shown_spec(&self) -> &Value {
        self.effective.as_ref().map_or(&self.spec, |effective| &effective.spec)
    }

    fn new(kind: KindArg, info: ResourceInfo) -> Result<Self, Failure> {
        let consumer = kind == KindArg::Consumer;
        let spec = if info.json.is_empty() {
            Value::Null
        } else {
            serde_json::from_str(&info.json).map_err(|_| Failure::malformed("readable resource"))?
        };
        Ok(Self {
            kind: kind.name(),
            name: info.name,
            revision: info.revision,
            owner: Some(info.owner).filter(|owner| !owner.is_empty()),
            enabled: consumer.then_some(info.enabled),
            keys: consumer.then_some(info.keys),
            certificate: info.certificate.map(CertificateData::of),
            spec,
            effective: info.effective.map(EffectiveData::new).transpose()?,
            view: None,
        })
    }
}

/// Lists all resources of a kind.
pub async fn list(session: &Session, kind: KindArg, wide: bool) -> Result<CommandOutput, Failure> {
    let request = ListResourcesRequest { kind: kind.name().into(), effective: kind == KindArg::Route };
    let reply = session.client.read(async |channel| resources(channel).list(request.clone()).await).await?;
    listed(session, kind, reply.resources, wide)
}

/// The output of `list`. It has a column for owners only if a resource has one.
pub fn listed(
    session: &Session,
    kind: KindArg,
    resources: Vec<ResourceInfo>,
    wide: bool,
) -> Result<CommandOutput, Failure> {
    let found = resources
        .into_iter()
        .map(|info| ResourceData::new(kind, info))
        .collect::<Result<Vec<ResourceData>, Failure>>()?;
    let has_owners = found.iter().any(|resource| resource.owner.is_some());
    let added = added_columns(kind, found.iter().map(ResourceData::shown_spec), wide);
    let is_for_terminal = session.printer.is_for_terminal();
    let rows = found.iter().map(|resource| row(kind, resource, has_owners, &added, is_for_terminal)).collect();
    let mut columns = vec!["NAME"];
    if kind == KindArg::Consumer {
        columns.extend(["ENABLED", "KEYS"]);
    }
    if kind == KindArg::Certificate {
        columns.extend(["NAMES", "FROM", "EXPIRES", "PROBLEM"]);
    }
    columns.extend(kind.columns().iter().map(|(column, ..)| *column));
    columns.push("REVISION");
    columns.extend(has_owners.then_some("OWNER"));
    columns.extend(added.iter().map(|(column, _)| *column));
    let none = match kind {
        KindArg::Consumer => "no consumers",
        KindArg::Route => "no routes",
        KindArg::Upstream => "no upstreams",
        KindArg::Limit => "no limits",
        KindArg::Policy => "no policies",
        KindArg::Issuer => "no issuers",
        KindArg::Schema => "no schemas",
        KindArg::Api => "no APIs",
        KindArg::Team => "no teams",
        KindArg::Listener => "no listeners other than the ports of the nodes' settings",
        KindArg::Suspension => "no suspension rules",
        KindArg::Certificate => "no certificates other than the nodes' certificate files",
    };
    Ok(CommandOutput::new(found, vec![Block::Table(columns, rows, none)]))
}

/// The columns after those that every list of this kind has.
fn added_columns<'a>(kind: KindArg, specs: impl Iterator<Item = &'a Value> + Clone, wide: bool) -> Vec<WideColumn> {
    let rare = kind.rare_columns().iter().filter(|(field, _)| specs.clone().any(|spec| spec.get(field).is_some()));
    let wide = kind.wide_columns().iter().copied().filter(|_| wide);
    wide.chain(rare.map(|(_, column)| *column)).collect()
}

fn row(
    kind: KindArg,
    resource: &ResourceData,
    has_owners: bool,
    added: &[WideColumn],
    is_for_terminal: bool,
) -> Vec<String> {
    let short = |text| shortened(text, is_for_terminal);
    let marked = resource.effective.as_ref().map(EffectiveData::marked);
    let spec = marked.as_ref().unwrap_or(&resource.spec);
    let mut row = vec![resource.name.clone()];
    row.extend(resource.enabled.map(|enabled| if enabled { "yes".to_owned() } else { "no".to_owned() }));
    row.extend(resource.keys.map(|keys| keys.to_string()));
    let state = resource.certificate.iter().flat_map(|certificate| certificate.pairs(is_for_terminal));
    row.extend(state.map(|(_, text)| short(text)));
    row.extend(kind.columns().iter().map(|(_, field, default)| short(cell(spec.get(field), default))));
    row.push(resource.revision.to_string());
    row.extend(has_owners.then(|| resource.owner.as_deref().unwrap_or("-").to_owned()));
    row.extend(added.iter().map(|(_, cell)| short(cell(spec))));
    row
}

fn other_attributes(spec: &Value) -> String {
    pairs(Some(spec), |name| !["roles", "certificates", "plan"].contains(&name))
}

/// Without the field, anonymous callers have the route's `limits`. With an empty list, they have none.
fn anonymous_limits(spec: &Value) -> String {
    match spec.get("anonymous_limits") {
        Some(Value::Array(names)) if names.is_empty() => "none".to_owned(),
        names => cell(names, "-"),
    }
}

/// Each plan of a limit with its amount: `pro=5000/month`.
fn plans(spec: &Value) -> String {
    let amount =
        |plan: &Value| ["quota", "rate", "in_flight"].iter().find_map(|field| plan.get(field)).unwrap_or(plan).clone();
    let listed = spec.get("plans").and_then(Value::as_object).into_iter().flatten();
    pairs(Some(&listed.map(|(name, plan)| (name.clone(), amount(plan))).collect()), |_| true)
}

fn split(spec: &Value) -> String {
    pairs(spec.get("split"), |_| true)
}

/// Alternatives are separated by commas, and methods that must all succeed by `+`.
fn authentication(spec: &Value) -> String {
    let method = |method: &Value| match method.get("all") {
        Some(all) => cell(Some(all), "-").replace(',', "+"),
        None => cell(Some(method), "-"),
    };
    match spec.get("authenticate") {
        None => "api_key".to_owned(),
        Some(Value::Array(methods)) => cell(Some(&methods.iter().map(method).collect()), "-"),
        Some(one) => method(one),
    }
}

/// The entries of a map as `NAME=VALUE`.
fn pairs(map: Option<&Value>, is_shown: impl Fn(&str) -> bool) -> String {
    let entries = map.and_then(Value::as_object).into_iter().flatten().filter(|(name, _)| is_shown(name));
    let entries: Vec<String> = entries.map(|(name, value)| format!("{name}={}", cell(Some(value), "-"))).collect();
    if entries.is_empty() { "-".to_owned() } else { cell(Some(&entries.into()), "-") }
}

fn cell(value: Option<&Value>, default: &str) -> String {
    match value {
        None | Some(Value::Null) => default.into(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => {
            let items: Vec<String> = items.iter().map(|item| cell(Some(item), default)).collect();
            items.join(",")
        }
        Some(other) => other.to_string(),
    }
}

fn shortened(text: String, is_for_terminal: bool) -> String {
    if is_for_terminal {
        let end = text.char_indices().skip(WRAPPED_CHARS_MAX).find(|(_, letter)| [',', ' '].contains(letter));
        return end.and_then(|(at, _)| text.get(..=at)).map(|start| format!("{start}…")).unwrap_or(text);
    }
    if text.chars().count() <= CELL_CHARS_MAX {
        return text;
    }
    let start: String = text.chars().take(CELL_CHARS_MAX - 1).collect();
    format!("{start}…")
}

/// Fetches a resource's specification, as it would appear in a resource file.
pub async fn spec(session: &Session, kind: KindArg, name: &str) -> Result<Value, Failure> {
    Ok(find(session, kind, name.to_owned()).await?.spec)
}

async fn find(session: &Session, kind: KindArg, name: String) -> Result<ResourceData, Failure> {
    let request = GetResourceRequest { kind: kind.name().into(), name, effective: kind == KindArg::Route };
    let info = session.client.read(async |channel| resources(channel).get(request.clone()).await).await?;
    ResourceData::new(kind, info)
}

async fn get(session: &Session, kind: KindArg, name: String) -> Result<CommandOutput, Failure> {
    let mut resource = find(session, kind, name).await?;
    let mut notices = Vec::new();
    if kind == KindArg::Consumer {
        resource.view = ConsumerView::read(session, &resource.name).await.unwrap_or_else(|failure| {
            notices.push(format!("warning: it is unknown whether its requests pass: {}", failure.message));
            None
        });
    }
    let mut pairs = vec![("name", resource.name.clone()), ("revision", resource.revision.to_string())];
    pairs.extend(resource.owner.clone().map(|owner| ("owner", owner)));
    pairs.extend(resource.enabled.map(|enabled| ("enabled", if enabled { "yes" } else { "no" }.to_owned())));
    pairs.extend(resource.keys.map(|keys| ("keys", keys.to_string())));
    pairs.extend(resource.certificate.iter().flat_map(|one| one.pairs(session.printer.is_for_terminal())));
    let retry_at = resource.certificate.as_ref().and_then(|certificate| certificate.retry_at.clone());
    pairs.extend(retry_at.map(|at| ("retried", at)));
    let spec = match resource.shown_spec() {
        Value::String(text) => text.clone(),
        spec => serde_saphyr::to_string(spec).map_err(|error| Failure::local(error.to_string()))?,
    };
    pairs.extend(resource.view.as_ref().map(ConsumerView::verdict));
    let mut blocks = vec![Block::Pairs(pairs), Block::Text(spec)];
    blocks.extend(resource.effective.as_ref().and_then(EffectiveData::origins));
    blocks.extend(resource.view.iter().flat_map(ConsumerView::blocks));
    Ok(CommandOutput::new(resource, blocks).with_notices(notices))
}

async fn delete(session: &Session, kind: KindArg, name: String) -> Result<CommandOutput, Failure> {
    let result = session
        .client
        .write(&format!("quoratectl {} list", kind.plural()), async |channel, write| {
            let (kind, name, delete_credit) = (kind.name().into(), name.clone(), session.yes);
            let request = DeleteResourceRequest { write: Some(write), kind, name, owner: String::new(), delete_credit };
            resources(channel).delete(request).await
        })
        .await?;
    Ok(Written::from(result).answer(format!("The {} {name} is deleted.", kind.name())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_list_has_a_rare_column_only_if_a_resource_has_its_field() {
        let last_column = |kind: KindArg, specs: &[Value]| {
            let (heading, cell) = added_columns(kind, specs.iter(), false).pop()?;
            Some(format!("{heading}: {}", specs.iter().map(cell).collect::<Vec<_>>().join(" ")))
        };
        let routes = [json!({}), json!({ "anonymous_limits": ["a", "b"] }), json!({ "anonymous_limits": [] })];
        assert_eq!(last_column(KindArg::Route, &routes).unwrap(), "ANONYMOUS LIMITS: - a,b none");
        let limits = [json!({ "rate": "5/s" }), json!({ "in_flight": 4 })];
        assert_eq!(last_column(KindArg::Limit, &limits).unwrap(), "IN FLIGHT: - 4");
        assert_eq!(last_column(KindArg::Limit, &limits[..1]), None);
    }

    #[test]
    fn cells_are_short_and_readable() {
        assert_eq!(cell(None, "-"), "-");
        assert_eq!(cell(Some(&json!(["a", "b"])), "-"), "a,b");
        assert_eq!(cell(Some(&json!({"a": 1})), "-"), "{\"a\":1}");
        assert_eq!(shortened("é".repeat(99), false).chars().count(), CELL_CHARS_MAX);
        assert_eq!(shortened("10.0.0.1:8080,".repeat(99), true), format!("{}…", "10.0.0.1:8080,".repeat(15)));
    }
}
