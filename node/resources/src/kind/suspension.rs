//! Rules that temporarily suspend callers after too many rejected or failed requests.

use crate::{
    document::LimitMode,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    rule,
    tree::YamlNode,
};
use ipnet::IpNet;
use machine::{
    Name,
    cap::{SUSPENSION_MS_MAX, SUSPENSIONS_MAX},
    limit::{Rate, Rule},
    resource::Change,
    suspension::SuspensionOptions,
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::{fmt, net::IpAddr, sync::Arc};
use units::Span;

/// Maximum rejection threshold. A higher one would be meaningless.
const REFUSALS_MAX: u64 = 1_000_000;
/// The default `suspended_max` of a rule that counts what a broken upstream or a spent shared limit gives every caller.
/// The cluster lowers it while it has few keys or consumers.
const CALLERS_SUSPENDED_MAX: u32 = 20;
/// The same for addresses. It is higher because an attacker needs no key to use it up.
const ADDRESSES_SUSPENDED_MAX: u32 = 100;

pub(crate) const SUSPENSION: FieldTable = FieldTable::new(
    "suspension",
    &[
        FieldSpec::new("after", Is::Text, "The rate of rejections that is tolerated: `20/min`.").required(),
        FieldSpec::new(
            "of",
            Is::List(&Is::Choice(&["unauthenticated", "forbidden", "firewall", "rate-limited"])),
            "Which of the gateway's own rejections count. A rule needs this, `statuses` or both.",
        ),
        FieldSpec::new(
            "statuses",
            Is::List(&Is::Integer(400, 499)),
            "Which statuses count, in responses from the upstream or the cache.",
        ),
        FieldSpec::new("routes", Is::List(&Is::Name), "Only requests to these routes count.")
            .or("all"),
        FieldSpec::new("per", Is::Choice(&["ip", "key", "consumer"]), "What to suspend.").required(),
        FieldSpec::new("for", Is::Duration, "How long a suspension lasts, from `1s` to `31d`.").required(),
        FieldSpec::new(
            "suspended_max",
            Is::Integer(1, SUSPENSIONS_MAX as u64),
            "Maximum callers that the rule suspends at a time.",
        )
        .or("with `statuses` or `rate-limited`, a tenth of the keys or consumers up to `20`, `20` more for subjects, or `100` for `per: ip`"),
        FieldSpec::new("mode", Is::Choice(&["enforce", "shadow"]), "`shadow` lists callers but never rejects them.")
            .or("`enforce`"),
        FieldSpec::new("notify", Is::Switch, "Whether the webhook gets a notice of each suspension.")
            .or("`false`"),
        FieldSpec::new("except", Is::Table(&EXCEPT), "Exemptions."),
    ],
);

pub(crate) const EXCEPT: FieldTable = FieldTable::new(
    "except",
    &[
        FieldSpec::new(
            "routes",
            Is::List(&Is::Name),
            "Routes whose rejections do not count, and that suspended callers may use.",
        ),
        FieldSpec::new("consumers", Is::List(&Is::Name), "Consumers whose rejections do not count."),
        FieldSpec::new("networks", Is::List(&Is::Text), "Networks whose rejections do not count."),
    ],
);

/// `{ after: 20/min, of: [unauthenticated], per: ip, for: 10min }`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuspensionDocument {
    /// The number of rejections that are tolerated, and the period in microseconds over which that number refills.
    pub after: (u64, u64),
    /// The kinds of rejection that count. Empty only if `statuses` is not.
    pub of: Vec<RejectionKind>,
    /// The statuses that count in responses from the upstream or the cache.
    pub statuses: Vec<u16>,
    /// The routes whose requests count; empty for all.
    pub routes: Vec<Name>,
    /// What identifies the caller that is suspended.
    pub per: SuspendedBy,
    /// How long a suspension lasts.
    pub lasts: Span,
    /// Maximum callers that are suspended at a time, as written.
    pub suspended_max: Option<u32>,
    /// Whether the callers are rejected, or only listed.
    pub mode: LimitMode,
    /// Whether the webhook gets a notice of each suspension.
    pub notify: bool,
    /// The exempt routes, consumers and networks.
    pub except: SuspensionExceptions,
}

/// A kind of rejection that a suspension rule can count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    /// An invalid credential (401). A request without a credential does not count.
    Unauthenticated,
    /// A request that the caller is not permitted (403).
    Forbidden,
    /// A request that the firewall rejected.
    Firewall,
    /// A request that a limit rejected (429).
    RateLimited,
}

/// What identifies the caller that is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspendedBy {
    /// The client's address, or its /64 for IPv6.
    Ip,
    /// The API key, or a token's subject. For a rejected credential, that credential itself.
    Key,
    /// The consumer, or the subject of a token that names no consumer.
    Consumer,
}

/// How unusual caller behaviour is handled, such as calls from a new network or ten times the usual traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum UnusualCallers {
    /// Report it in the node's log and metrics.
    Report,
}

/// The exemptions from a suspension rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuspensionExceptions {
    /// Rejections on these routes do not count, and suspended callers may still use them.
    pub routes: Vec<Name>,
    /// Rejections of these consumers do not count.
    pub consumers: Vec<Name>,
    /// Rejections from these networks do not count, and their addresses are never suspended.
    pub networks: Vec<IpNet>,
}

impl SuspensionDocument {
    /// The routes that the rule names, each with its field.
    pub(crate) fn named_routes(&self) -> impl Iterator<Item = (String, &Name)> {
        let lists = [("routes", &self.routes), ("except.routes", &self.except.routes)];
        lists.into_iter().flat_map(|(field, routes)| {
            routes.iter().enumerate().map(move |(index, route)| (format!("{field}[{index}]"), route))
        })
    }

    /// The token bucket that counts rejections.
    #[must_use]
    pub const fn rule(&self) -> Rule {
        let (tokens, period_us) = self.after;
        Rule::Rate(Rate { tokens, period_us, burst: tokens })
    }

    /// Whether the rule counts what a broken upstream or a spent shared limit gives every caller.
    pub(crate) fn can_hit_everyone(&self) -> bool {
        !self.statuses.is_empty() || self.of.contains(&RejectionKind::RateLimited)
    }

    /// The change that stores the rule. One without options keeps the form that older releases read.
    pub(crate) fn change(&self, name: Name, bytes: Arc<[u8]>) -> Change {
        let default_max = if self.per == SuspendedBy::Ip { ADDRESSES_SUSPENDED_MAX } else { CALLERS_SUSPENDED_MAX };
        let options = SuspensionOptions {
            is_shadow: self.mode == LimitMode::Shadow,
            notifies: self.notify,
            suspended_max: self.suspended_max.or(self.can_hit_everyone().then_some(default_max)),
        };
        let (rule, lasts_ms) = (self.rule(), self.lasts.ms());
        match options == SuspensionOptions::default() {
            true => Change::PutSuspension { name, bytes, rule, lasts_ms },
            false => Change::PutSuspensionWithOptions { name, bytes, rule, lasts_ms, options },
        }
    }
}

impl RejectionKind {
    /// All kinds, with their names in resource files.
    pub const ALL: [(&str, Self); 4] = [
        ("unauthenticated", Self::Unauthenticated),
        ("forbidden", Self::Forbidden),
        ("firewall", Self::Firewall),
        ("rate-limited", Self::RateLimited),
    ];
}

impl fmt::Display for RejectionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.into_iter().find(|(_, kind)| kind == self).map_or("", |(name, _)| name);
        f.write_str(name)
    }
}

impl SuspendedBy {
    /// All variants, with their names in resource files.
    pub const ALL: [(&str, Self); 3] = [("ip", Self::Ip), ("key", Self::Key), ("consumer", Self::Consumer)];
}

impl fmt::Display for SuspendedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::ALL.into_iter().find(|(_, per)| per == self).map_or("", |(name, _)| name);
        f.write_str(name)
    }
}

impl Serialize for SuspensionDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (tokens, period_us) = self.after;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("after", &rule::rate_text(&Rate { tokens, period_us, burst: tokens }))?;
        if !self.of.is_empty() {
            map.serialize_entry("of", &texts(&self.of))?;
        }
        if !self.statuses.is_empty() {
            map.serialize_entry("statuses", &FlowSeq(&self.statuses))?;
        }
        if !self.routes.is_empty() {
            map.serialize_entry("routes", &texts(&self.routes))?;
        }
        map.serialize_entry("per", &self.per.to_string())?;
        map.serialize_entry("for", &self.lasts)?;
        if let Some(most) = &self.suspended_max {
            map.serialize_entry("suspended_max", most)?;
        }
        if self.mode != LimitMode::default() {
            map.serialize_entry("mode", &self.mode)?;
        }
        if self.notify {
            map.serialize_entry("notify", &true)?;
        }
        if self.except != SuspensionExceptions::default() {
            map.serialize_entry("except", &self.except)?;
        }
        map.end()
    }
}

impl Serialize for SuspensionExceptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if !self.routes.is_empty() {
            map.serialize_entry("routes", &texts(&self.routes))?;
        }
        if !self.consumers.is_empty() {
            map.serialize_entry("consumers", &texts(&self.consumers))?;
        }
        if !self.networks.is_empty() {
            map.serialize_entry("networks", &texts(&self.networks))?;
        }
        map.end()
    }
}

fn texts<T: fmt::Display>(items: &[T]) -> FlowSeq<Vec<String>> {
    FlowSeq(items.iter().map(ToString::to_string).collect())
}

impl DocumentReader<'_> {
    /// `{ after: 20/min, of: [unauthenticated], per: ip, for: 10min, except: { routes: [status] } }`
    pub(crate) fn suspension(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SuspensionDocument> {
        let fields = self.fields(node, path, &SUSPENSION)?;
        let before = self.places.len();
        let after = self.required(&fields, node, path, "after", |reader, node, path| {
            reader.written(node, path, |text| {
                let after = rule::read_rate(text)?;
                if after.0 > REFUSALS_MAX { Err(format!("is too large (maximum {REFUSALS_MAX})")) } else { Ok(after) }
            })
        });
        let of = self.field(&fields, path, "of", |reader, node, path| {
            let of = reader.list(node, path, |reader, node, path| reader.one_of(node, path, &RejectionKind::ALL))?;
            reader.reject_duplicates(node, path, &of, ToString::to_string);
            Some(of)
        });
        let statuses = self.field(&fields, path, "statuses", Self::counted_statuses);
        let is_empty = |key, length: Option<usize>| fields.get(key).is_none() || length == Some(0);
        if is_empty("of", of.as_ref().map(Vec::len)) && is_empty("statuses", statuses.as_ref().map(Vec::len)) {
            let key = if fields.get("statuses").is_some() { "statuses" } else { "of" };
            let message = "counts nothing: name the gateway's rejections in `of`, or the upstream's `statuses`";
            self.wrong(fields.get(key).unwrap_or(node).position, &Path::Key(path, key), message);
        }
        self.reject_empty(&fields, path, "routes", "all routes");
        let routes = self.field(&fields, path, "routes", |reader, node, path| {
            let routes = reader.list(node, path, Self::name)?;
            reader.reject_duplicates(node, path, &routes, ToString::to_string);
            Some(routes)
        });
        let per = self
            .required(&fields, node, path, "per", |reader, node, path| reader.one_of(node, path, &SuspendedBy::ALL));
        let lasts = self.required(&fields, node, path, "for", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1_000), Span::from_ms(SUSPENSION_MS_MAX))
        });
        let suspended_max = self.field(&fields, path, "suspended_max", |reader, node, path| {
            reader.number(node, path, 1, u32::try_from(SUSPENSIONS_MAX).unwrap_or(u32::MAX))
        });
        let modes = [("enforce", LimitMode::Enforce), ("shadow", LimitMode::Shadow)];
        let mode = self.field(&fields, path, "mode", |reader, node, path| reader.one_of(node, path, &modes));
        let notify = self.field(&fields, path, "notify", Self::switch);
        let except = self.field(&fields, path, "except", Self::suspension_exceptions);
        if self.places.len() > before {
            return None;
        }
        let rule = SuspensionDocument {
            after: after?,
            of: of.unwrap_or_default(),
            statuses: statuses.unwrap_or_default(),
            routes: routes.unwrap_or_default(),
            per: per?,
            lasts: lasts?,
            suspended_max,
            mode: mode.unwrap_or_default(),
            notify: notify.unwrap_or_default(),
            except: except.unwrap_or_default(),
        };
        let Some((key, message)) = contradiction(&rule) else { return Some(rule) };
        self.wrong(fields.get(key).unwrap_or(node).position, &Path::Key(path, key), message);
        None
    }

    /// A 5xx is not the caller's doing, so it cannot count.
    fn counted_statuses(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<u16>> {
        let statuses =
            self.list(node, path, |reader, node, path| u16::try_from(reader.number(node, path, 400, 499)?).ok())?;
        self.reject_duplicates(node, path, &statuses, ToString::to_string);
        Some(statuses)
    }

    fn suspension_exceptions(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SuspensionExceptions> {
        let fields = self.fields(node, path, &EXCEPT)?;
        let names = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.list(node, path, Self::name);
        let routes = self.field(&fields, path, "routes", names);
        let consumers = self.field(&fields, path, "consumers", names);
        let networks = self.field(&fields, path, "networks", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, network))
        });
        Some(SuspensionExceptions {
            routes: routes.unwrap_or_default(),
            consumers: consumers.unwrap_or_default(),
            networks: networks.unwrap_or_default(),
        })
    }
}

/// A field that the rule's other fields leave without effect, and why.
fn contradiction(rule: &SuspensionDocument) -> Option<(&'static str, String)> {
    if rule.per == SuspendedBy::Consumer && rule.of == [RejectionKind::Unauthenticated] && rule.statuses.is_empty() {
        return Some(("per", "an unauthenticated caller has no consumer: count by ip or key".to_owned()));
    }
    let route = rule.routes.iter().find(|route| rule.except.routes.contains(route))?;
    Some(("routes", format!("the route {route:?} is also in `except.routes`: remove it from one of the two")))
}

/// `10.0.0.0/8`, or one address.
pub(super) fn network(text: &str) -> Result<IpNet, String> {
    let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network
        .map(|network| network.trunc())
        .map_err(|_| format!("{text:?} is not a network: write 10.0.0.0/8 or 192.0.2.1"))
}
