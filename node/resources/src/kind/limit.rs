//! Rate limits, quotas and limits on requests in flight.

pub(crate) mod in_flight;
mod leniency;
pub(crate) mod overage;
pub(crate) mod plans;
pub(crate) mod unbilled;

use crate::{
    document::RequestVariable,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::{consumer::is_consumer_field, issuer::claim_path},
    read::{DocumentReader, Fields, Path},
    rule,
    tree::{Value, YamlNode},
};
use http::HeaderName;
use ipnet::IpNet;
use machine::{
    Name,
    cap::LIMIT_TOKENS_MAX,
    limit::{Rate, Rule},
    plan::WINDOWS_KEPT_MAX,
};
use plans::PlanSettings;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt;
use tokens::ClaimPath;
use unbilled::UnbilledStatus;
use units::Span;

/// Maximum parts in a subject. More would be unreadable.
const PARTS_MAX: usize = 8;
/// Upper bound for `max_subjects`. With more, one limit could use up the cluster's buckets.
const SUBJECTS_MAX: i64 = 1_000_000;
const WHAT_PER: &str = "key, consumer, route, all, ip, issuer, attribute:NAME, header:NAME, param:NAME, query:NAME, \
    claim:NAME or forward_auth:NAME";
/// What `split_by` and `balance` share with `per`.
const WHAT_PART: &str = "key, consumer, route, ip, header:NAME or claim:NAME";
const ISSUER: &str = "issuer";
/// The value of `per` that gives all requests one bucket, and the subject of that bucket.
pub(crate) const ALL: &str = "all";
const ATTRIBUTE_PREFIX: &str = "attribute:";
const SERVICE_PREFIX: &str = "forward_auth:";
const PARAM_PREFIX: &str = "param:";
const QUERY_PREFIX: &str = "query:";

pub(crate) const LIMIT: FieldTable = FieldTable::new(
    "limit",
    &[
        FieldSpec::new(
            "rate",
            Is::Text,
            "A token bucket that refills evenly by this many tokens per `/s`, `/min`, `/hour` or `/day`. Set \
         this, `quota` or `in_flight`.",
        ),
        FieldSpec::new(
            "burst",
            Is::Integer(1, LIMIT_TOKENS_MAX),
            "The bucket size of a rate: the maximum admitted at once.",
        )
        .or("one second's worth, at least 1"),
        FieldSpec::new(
            "quota",
            Is::Text,
            "An amount per UTC calendar window: `/min`, `/hour`, `/day`, `/week` (from Monday) or `/month`. \
         With 0, a subject has only its credit.",
        ),
        FieldSpec::new(
            "in_flight",
            in_flight::SHAPE,
            "The maximum number of requests at once. Each takes one place until it ends, whatever its `cost`.",
        ),
        FieldSpec::new(
            "overage",
            overage::SHAPE,
            "For a quota: how much more is admitted in each window, or `unlimited`. Records show it apart.",
        )
        .or("0"),
        FieldSpec::new(
            "per",
            Is::Either(&[
                Is::Suggested(&["key", "consumer", "route", ALL, "ip", ISSUER]),
                Is::List(&Is::Suggested(&["key", "consumer", "route", "ip", ISSUER])),
            ]),
            "What to count by: `key`, `consumer`, `route`, `ip`, `issuer`, `attribute:NAME`, `header:NAME`, \
         `param:NAME`, `query:NAME`, `claim:NAME` or `forward_auth:NAME`. With a list, each combination is counted \
         separately. `all` is one count for all routes with the limit.",
        )
        .required(),
        FieldSpec::new("scope", Is::Choice(&["cluster", "node"]), "One count across all nodes, or one on each node.")
            .or("`cluster`"),
        FieldSpec::new("mode", Is::Choice(&["enforce", "shadow"]), "`shadow` counts but never rejects.")
            .or("`enforce`"),
        FieldSpec::new(
            "max_subjects",
            Is::Integer(1, SUBJECTS_MAX.unsigned_abs()),
            "How many subjects get their own bucket. Required for `ip`, `header:`, `param:` and `query:` at \
         `scope: cluster`, where it counts for each consumer if `per` names one.",
        ),
        leniency::EXEMPT_NETWORKS,
        leniency::DELAY_MAX,
        unbilled::STATUSES,
        FieldSpec::new(
            "unit",
            Is::Name,
            "What the limit counts, such as `tokens`. Clients see it in `RateLimit-Policy`.",
        )
        .or("requests"),
        FieldSpec::new(
            "when_unavailable",
            Is::Choice(&["deny", "local"]),
            "`local`: a node that cannot reach the cluster admits its part of the limit, which can then be \
         exceeded.",
        )
        .or("`deny`"),
        FieldSpec::new(
            "plans",
            Is::Map(&Is::Either(&[Is::Choice(&[plans::UNLIMITED]), Is::Table(&plans::PLAN)])),
            "The amount of each plan, or `unlimited`. Callers without a listed plan get the limit's own amount.",
        ),
        FieldSpec::new("plan_by", Is::Text, "What names a caller's plan: a consumer's attribute, or `claim:NAME`.")
            .or("`plan`"),
        FieldSpec::new(
            "window_start",
            Is::Name,
            "For a monthly quota: the consumer's attribute that holds the day on which its months start.",
        )
        .or("the 1st"),
        FieldSpec::new(
            "notify_at",
            Is::List(&Is::Text),
            "For a quota: the percentages, such as `80%`, at which the webhook is notified.",
        ),
        FieldSpec::new(
            "keep_windows",
            Is::Integer(0, WINDOWS_KEPT_MAX as u64),
            "For a quota: how many closed windows of each subject are kept for reports and as billing records. From 13 on, those of customers last at least 62 days. 0 writes none.",
        )
        .or("13"),
    ],
);

/// A rate limit, a quota, or a limit on requests in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitDocument {
    /// The kind and the amount.
    pub rule: Rule,
    /// The attributes that select a bucket; at least one. Each combination of values has its own bucket.
    pub per: Vec<Per>,
    /// Whether the limit is cluster-wide or per node.
    pub scope: Scope,
    /// Whether the limit rejects requests or only counts them.
    pub mode: LimitMode,
    /// Maximum subjects with their own bucket. All further subjects share one.
    pub max_subjects: Option<u32>,
    /// The networks whose requests the limit neither counts nor rejects.
    pub exempt_networks: Vec<IpNet>,
    /// How long a rate may delay a request instead of rejecting it.
    pub delay_max: Option<Span>,
    /// The statuses whose requests return to a quota.
    pub unbilled_statuses: Vec<UnbilledStatus>,
    /// The unit that is counted, such as `tokens`. `None` means requests.
    pub unit: Option<Name>,
    /// What a node does when it cannot get tokens from the cluster.
    pub when_unavailable: WhenUnavailable,
    /// Amounts by plan, and the other settings for billing.
    pub plans: PlanSettings,
}

/// What a node does when it cannot get a limit's tokens from the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenUnavailable {
    /// The node rejects requests.
    #[default]
    Deny,
    /// The node admits its part of the limit.
    Local,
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
    /// The token's issuer.
    Issuer,
    /// An attribute of the consumer. Consumers with the same value share a bucket.
    Attribute(Name),
    /// The value of a header that the route's authorization service supplies.
    Service(HeaderName),
    /// Nothing: all requests share one bucket.
    All,
    /// A parameter of the route's paths.
    Param(String),
    /// A parameter of the query.
    Query(String),
}

/// Where a limit counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Across all nodes.
    #[default]
    Cluster,
    /// On each node separately.
    Node,
}

/// Whether a limit is enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LimitMode {
    /// Rejects requests over the limit.
    #[default]
    Enforce,
    /// Counts but never rejects.
    Shadow,
}

impl Serialize for LimitDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        plans::write_rule(&mut map, &self.rule)?;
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
        if !self.exempt_networks.is_empty() {
            let networks = Vec::from_iter(self.exempt_networks.iter().map(ToString::to_string));
            map.serialize_entry("exempt_networks", &FlowSeq(networks))?;
        }
        if let Some(delay_max) = &self.delay_max {
            map.serialize_entry("delay_max", delay_max)?;
        }
        if !self.unbilled_statuses.is_empty() {
            map.serialize_entry("unbilled_statuses", &FlowSeq(&self.unbilled_statuses))?;
        }
        if let Some(unit) = &self.unit {
            map.serialize_entry("unit", unit)?;
        }
        if self.when_unavailable != WhenUnavailable::default() {
            map.serialize_entry("when_unavailable", &self.when_unavailable)?;
        }
        self.plans.write(&mut map)?;
        map.end()
    }
}

impl LimitDocument {
    /// `100/s, burst 200`, `10000/day` or `4 in flight`.
    pub fn rule_text(&self) -> String {
        plans::rule_text(&self.rule)
    }

    /// The field that holds the amount, and so gives the limit its kind.
    pub(crate) const fn amount_field(&self) -> &'static str {
        match self.rule {
            Rule::Rate(_) => "rate",
            Rule::Quota(_) => "quota",
            Rule::InFlight(_) => "in_flight",
        }
    }

    /// `consumer,route`.
    pub fn per_text(&self) -> String {
        let parts: Vec<String> = self.per.iter().map(ToString::to_string).collect();
        parts.join(",")
    }
}

impl Scope {
    /// The name used in resource files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
        }
    }
}

impl LimitMode {
    /// The name used in resource files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Shadow => "shadow",
        }
    }
}

impl Per {
    /// Whether this attribute requires an identified caller.
    pub const fn needs_caller(&self) -> bool {
        matches!(self, Self::Key | Self::Consumer | Self::Claim(_) | Self::Issuer | Self::Attribute(_))
    }

    /// Whether clients choose the value, so that the number of distinct values is unbounded.
    pub const fn is_unbounded(&self) -> bool {
        matches!(self, Self::Ip | Self::Header(_) | Self::Param(_) | Self::Query(_))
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
            Self::Param(name) => write!(f, "{PARAM_PREFIX}{name}"),
            Self::Query(name) => write!(f, "{QUERY_PREFIX}{name}"),
            Self::All => f.write_str(ALL),
            Self::Issuer => f.write_str(ISSUER),
            Self::Attribute(name) => write!(f, "{ATTRIBUTE_PREFIX}{name}"),
            Self::Service(name) => write!(f, "{SERVICE_PREFIX}{name}"),
        }
    }
}

impl DocumentReader<'_> {
    pub(crate) fn limit(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<LimitDocument> {
        let fields = self.fields(node, path, &LIMIT)?;
        let before = self.places.len();
        let rule = self.rule(&fields, node, path);
        if fields.get("per").is_none() {
            let message = format!("is missing: add `per: consumer`; a limit counts by {WHAT_PER}, or a list of them");
            self.wrong(node.position, &Path::Key(path, "per"), message);
        }
        let per = self.field(&fields, path, "per", Self::per);
        let scope = self.field(&fields, path, "scope", |reader, node, path| {
            reader.one_of(node, path, &[("cluster", Scope::Cluster), ("node", Scope::Node)])
        });
        let mode = self.field(&fields, path, "mode", |reader, node, path| {
            reader.one_of(node, path, &[("enforce", LimitMode::Enforce), ("shadow", LimitMode::Shadow)])
        });
        let max_subjects = self.field(&fields, path, "max_subjects", |reader, node, path| {
            let number = reader.integer(node, path)?;
            let number = u32::try_from(number).ok().filter(|_| (1..=SUBJECTS_MAX).contains(&number));
            if number.is_none() {
                reader.wrong(node.position, path, format!("must be from 1 to {SUBJECTS_MAX}"));
            }
            number
        });
        let exempt_networks = self.exempt_networks(&fields, path, rule);
        let delay_max = self.delay_max(&fields, path, rule, mode);
        let unbilled_statuses = self.unbilled_statuses(&fields, path, rule, scope);
        let unit = self.field(&fields, path, "unit", Self::name);
        let when_unavailable = self.field(&fields, path, "when_unavailable", |reader, node, path| {
            if scope == Some(Scope::Node) {
                reader.wrong(node.position, path, "does not apply with scope: node, which needs no cluster: remove it");
            }
            reader.one_of(node, path, &[("deny", WhenUnavailable::Deny), ("local", WhenUnavailable::Local)])
        });
        let when_unavailable = when_unavailable.unwrap_or_default();
        let overage_misfit = overage::misfit(rule, scope.unwrap_or_default(), mode.unwrap_or_default());
        let plans = self.plan_settings(&fields, path, rule, overage_misfit);
        if self.places.len() > before {
            return None;
        }
        let (scope, mode) = (scope.unwrap_or_default(), mode.unwrap_or_default());
        let limit = LimitDocument {
            rule: rule?,
            per: per?,
            scope,
            mode,
            max_subjects,
            exempt_networks,
            delay_max,
            unbilled_statuses,
            unit,
            when_unavailable,
            plans,
        };
        self.check_subjects(&limit, &fields, node, path);
        self.check_plan_settings(&limit, &fields, path);
        self.check_in_flight_settings(&limit, &fields, path);
        (self.places.len() == before).then_some(limit)
    }

    pub(crate) fn rule(&mut self, fields: &Fields<'_>, resource_set: &YamlNode, path: &Path<'_>) -> Option<Rule> {
        if fields.get("in_flight").is_some() {
            return self.in_flight_rule(fields, path);
        }
        let quota =
            self.field(fields, path, "quota", |reader, node, path| reader.written(node, path, rule::read_quota));
        let rate = self.field(fields, path, "rate", |reader, node, path| reader.written(node, path, rule::read_rate));
        let burst = self.field(fields, path, "burst", Self::capacity);
        let position_of = |key: &str| fields.get(key).map(|node| node.position);
        match (position_of("rate"), position_of("quota"), position_of("burst")) {
            (None, None, _) => {
                let message = "needs a rate (rate: 100/s), a quota (quota: 10000/day) or a number of requests at once (in_flight: 4)";
                self.wrong(resource_set.position, path, message);
                None
            }
            (Some(_), Some(position), _) => {
                let message = "cannot be combined with rate: define two limits, and name both on the route";
                self.wrong(position, &Path::Key(path, "quota"), message);
                None
            }
            (None, Some(_), Some(position)) => {
                let message = "applies only to a rate: any part of a quota may be used at once";
                self.wrong(position, &Path::Key(path, "burst"), message);
                None
            }
            (None, Some(_), None) => quota.map(Rule::Quota),
            (Some(_), None, position) => {
                let (tokens, period_us) = rate?;
                let burst = if position.is_some() { burst? } else { rule::default_burst(tokens, period_us) };
                Some(Rule::Rate(Rate { tokens, period_us, burst }))
            }
        }
    }

    /// Reads the size of a bucket: a burst, or a number of places.
    fn capacity(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<u64> {
        let capacity = self.integer(node, path)?;
        let capacity = u64::try_from(capacity).ok().filter(|capacity| (1..=LIMIT_TOKENS_MAX).contains(capacity));
        if capacity.is_none() {
            self.wrong(node.position, path, format!("must be from 1 to {LIMIT_TOKENS_MAX}"));
        }
        capacity
    }

    /// Reads one attribute or a list of them.
    pub(crate) fn per(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Per>> {
        let part = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.parsed(node, path, limit_part);
        if !matches!(node.value, Value::List(_)) {
            return part(self, node, path).map(|only| vec![only]);
        }
        let parts = self.list(node, path, part)?;
        if parts.is_empty() {
            self.wrong(node.position, path, format!("the list is empty: name {WHAT_PER}"));
        }
        if parts.len() > PARTS_MAX {
            self.wrong(node.position, path, format!("too many items: {} (maximum {PARTS_MAX})", parts.len()));
        }
        if parts.len() > 1 && parts.contains(&Per::All) {
            self.wrong(node.position, path, "all is one count for every request, so it cannot be combined: remove it");
        }
        self.reject_duplicates(node, path, &parts, ToString::to_string);
        Some(parts)
    }

    /// Checks `max_subjects`. Clients can invent any number of addresses and header values, and the cluster stores a
    /// bucket for each.
    fn check_subjects(&mut self, limit: &LimitDocument, fields: &Fields<'_>, node: &YamlNode, path: &Path<'_>) {
        let unbounded = limit.per.iter().find(|part| part.is_unbounded());
        let path = Path::Key(path, "max_subjects");
        match (unbounded, limit.max_subjects, limit.scope) {
            (Some(part), None, Scope::Cluster) => {
                let message = format!(
                    "is missing: `per: {part}` has an unbounded number of subjects, so say how many get a bucket of \
                     their own (1 to {SUBJECTS_MAX}; the others share one), or count on each node by itself with \
                     scope: node"
                );
                self.wrong(node.position, &path, message);
            }
            (None, Some(_), Scope::Cluster) => {
                let position = fields.get("max_subjects").map_or(node.position, |node| node.position);
                let message = "applies only to ip, header, param and query: other subjects are bounded by what you or \
                    your trusted issuers create";
                self.wrong(position, &path, message);
            }
            _ => {}
        }
    }
}

/// Parses one part of a limit's `per`.
fn limit_part(text: &str) -> Result<Per, String> {
    if let Some(name) = text.strip_prefix(SERVICE_PREFIX) {
        let header = name.parse().ok().filter(|_| !name.contains('*')).map(Per::Service);
        return header.ok_or_else(|| format!("{name:?} is not a valid header name: write forward_auth:X-User"));
    }
    if text.starts_with(PARAM_PREFIX) || text.starts_with(QUERY_PREFIX) {
        return match RequestVariable::parse(text) {
            Ok(RequestVariable::PathParameter(name)) => Ok(Per::Param(name)),
            Ok(RequestVariable::QueryParameter(name)) => Ok(Per::Query(name)),
            _ => Err(format!("{text:?} does not name a parameter: write param:id or query:tenant")),
        };
    }
    match text.strip_prefix(ATTRIBUTE_PREFIX).map(Name::new) {
        Some(Ok(name)) if is_consumer_field(&name) => Err(format!("{name} is a field of a consumer, not an attribute")),
        Some(Ok(name)) => Ok(Per::Attribute(name)),
        Some(Err(_)) => Err(format!("{text:?} does not name an attribute: write attribute:org")),
        None if text == ALL => Ok(Per::All),
        None if text == ISSUER => Ok(Per::Issuer),
        None => request_part(text, WHAT_PER),
    }
}

/// Parses what `split_by` or `balance` hashes.
pub(crate) fn part(text: &str) -> Result<Per, String> {
    request_part(text, WHAT_PART)
}

fn request_part(text: &str, choices: &str) -> Result<Per, String> {
    match text {
        "key" => return Ok(Per::Key),
        "consumer" => return Ok(Per::Consumer),
        "route" => return Ok(Per::Route),
        "ip" => return Ok(Per::Ip),
        _ => {}
    }
    if let Some(name) = text.strip_prefix("header:") {
        return HeaderName::from_bytes(name.as_bytes())
            .map(Per::Header)
            .map_err(|_| format!("{name:?} is not a valid header name: write header:X-Tenant"));
    }
    if let Some(path) = text.strip_prefix("claim:") {
        return claim_path(path).map(Per::Claim);
    }
    Err(format!("unknown value {text:?}: use {choices}"))
}
