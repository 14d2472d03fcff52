//! Which callers are refused for a while, because too many of their requests were refused.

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
    /// How many refusals are let pass, and in how many microseconds as many more.
    pub after: (u64, u64),
    /// Which refusals count; at least one kind.
    pub of: Vec<RejectionKind>,
    /// Who is suspended.
    pub per: SuspendedBy,
    /// For how long.
    pub lasts: Span,
    /// Who and what is left out.
    pub except: SuspensionExceptions,
}

/// Refusals that a suspension can count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    /// A credential that is not accepted (401). A request without a credential does not count.
    Unauthenticated,
    /// What the caller may not do (403).
    Forbidden,
    /// What the firewall refused.
    Firewall,
}

/// Who is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspendedBy {
    /// The client's address; of IPv6 its /64.
    Ip,
    /// The API key; of a token its subject; of a credential that is not accepted, that credential.
    Key,
    /// The consumer, or the subject of a token that names no consumer.
    Consumer,
}

/// What is done when a caller does what it usually does not: calls from a new network, or sends ten times the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum UnusualCallers {
    /// It is told in the log and the metrics of the node.
    Report,
}

/// What a suspension leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuspensionExceptions {
    /// Their refusals do not count, and suspended callers may use them.
    pub routes: Vec<Name>,
    /// Their refusals do not count.
    pub consumers: Vec<Name>,
    /// Refusals from there do not count, and no address in them is suspended.
    pub networks: Vec<IpNet>,
}

impl SuspensionDocument {
    /// The token bucket that counts.
    #[must_use]
    pub const fn rule(&self) -> Rule {
        let (tokens, period_us) = self.after;
        Rule::Rate(Rate { tokens, period_us, burst: tokens })
    }
}

impl RejectionKind {
    /// All kinds, by the names in resource files.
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
    /// All of them, by the names in resource files.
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
