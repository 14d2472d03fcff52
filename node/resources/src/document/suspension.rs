//! Rules that temporarily suspend callers after too many rejected requests.

use crate::rule;
use ipnet::IpNet;
use machine::{
    Name,
    limit::{Rate, Rule},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt;
use units::Span;

/// `{ after: 20/min, of: [unauthenticated], per: ip, for: 10min }`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuspensionDocument {
    /// The number of rejections that are tolerated, and the period in microseconds over which that number refills.
    pub after: (u64, u64),
    /// The kinds of rejection that count; at least one.
    pub of: Vec<RejectionKind>,
    /// What identifies the caller that is suspended.
    pub per: SuspendedBy,
    /// How long a suspension lasts.
    pub lasts: Span,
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
    /// The token bucket that counts rejections.
    #[must_use]
    pub const fn rule(&self) -> Rule {
        let (tokens, period_us) = self.after;
        Rule::Rate(Rate { tokens, period_us, burst: tokens })
    }
}

impl RejectionKind {
    /// All kinds, with their names in resource files.
    pub const ALL: [(&str, Self); 3] =
        [("unauthenticated", Self::Unauthenticated), ("forbidden", Self::Forbidden), ("firewall", Self::Firewall)];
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
        map.serialize_entry("of", &texts(&self.of))?;
        map.serialize_entry("per", &self.per.to_string())?;
        map.serialize_entry("for", &self.lasts)?;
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
