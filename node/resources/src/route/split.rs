//! `split`, `split_by` and `rollback`: weighted upstreams, and when to fall back to one of them.

use crate::{
    document::{Destination, Per},
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::limit::part,
    read::{DocumentReader, Fields, Path},
    route::CompiledRoute,
    suggestion,
    tree::YamlNode,
};
use machine::Name;
use serde::{Serialize, Serializer};
use std::{collections::BTreeMap, fmt, slice};
use units::Span;

/// Maximum weight in a split, which sets its finest granularity.
pub(super) const SPLIT_WEIGHT_MAX: u32 = 10_000;
/// Maximum upstreams in a split.
const SPLIT_MAX: usize = 16;

pub(crate) const ROLLBACK: FieldTable = FieldTable::new(
    "rollback",
    &[
        FieldSpec::new("to", Is::Name, "The upstream of the split that gets all requests after a rollback.").required(),
        FieldSpec::new("errors", Is::Text, "The share of errors in a minute that triggers the rollback, such as `5%`."),
        FieldSpec::new(
            "latency",
            Is::Duration,
            "Triggers the rollback if more than 5 % of responses take longer to start.",
        ),
    ],
);

/// The request attribute that selects an upstream of a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitBy(pub Per);

impl SplitBy {
    /// The attribute in the form that limits use.
    #[must_use]
    pub fn per(&self) -> &[Per] {
        slice::from_ref(&self.0)
    }
}

impl Serialize for SplitBy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// The conditions under which all requests of a split fall back to one of its upstreams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SplitReturn {
    /// The upstream to fall back to.
    pub to: Name,
    /// Fall back if more than this share of the requests to another upstream fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<RequestShare>,
    /// Fall back if more than one in twenty responses of another upstream take longer than this to begin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<Span>,
}

/// A share of requests, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestShare(pub u32);

impl RequestShare {
    /// Parses `5%` or `0.5%`.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn read(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a percentage from 0.1 to 99.9: write 5% or 0.5%");
        let number = text.strip_suffix('%').ok_or_else(wrong)?;
        let (whole, tenths) = number.split_once('.').unwrap_or((number, "0"));
        let digits = |text: &str, most: usize| {
            let is_number = !text.is_empty() && text.len() <= most && text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse::<u32>().ok().filter(|_| is_number).ok_or_else(wrong)
        };
        let share = digits(whole, 3)? * 10 + digits(tenths, 1)?;
        if (1..1_000).contains(&share) { Ok(Self(share)) } else { Err(wrong()) }
    }
}

impl fmt::Display for RequestShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 10, self.0 % 10) {
            (whole, 0) => write!(f, "{whole}%"),
            (whole, tenths) => write!(f, "{whole}.{tenths}%"),
        }
    }
}

impl Serialize for RequestShare {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl DocumentReader<'_> {
    pub(crate) fn split(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<BTreeMap<Name, u32>> {
        let mut parts = BTreeMap::new();
        let entries = self.entries(node, path)?;
        for entry in entries {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            let Ok(name) = Name::new(&entry.key) else {
                let remedy = suggestion::server_of(&entry.key).map(|url| suggestion::address_remedy("api", &url));
                self.wrong(entry.key_position, &path, remedy.unwrap_or_else(|| machine::name::InvalidName.to_string()));
                continue;
            };
            // Weight 0 keeps an upstream ready without sending it requests.
            if let Some(weight) = self.number(&entry.value, &path, 0, SPLIT_WEIGHT_MAX) {
                parts.insert(name, weight);
            }
        }
        if parts.len() < entries.len() {
            return None;
        }
        if parts.len() > SPLIT_MAX || parts.values().all(|weight| *weight == 0) {
            self.wrong(
                node.position,
                path,
                format!("must name 1 to {SPLIT_MAX} upstreams, at least one with a weight above 0"),
            );
            return None;
        }
        Some(parts)
    }

    pub(crate) fn split_by(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<SplitBy> {
        if let (Some(by), None) = (fields.get("split_by"), fields.get("split")) {
            self.wrong(by.position, &Path::Key(path, "split_by"), "applies only to a route with a split");
        }
        self.field(fields, path, "split_by", |reader, node, path| {
            reader.parsed(node, path, |text| match part(text)? {
                Per::Route => {
                    Err("all requests of a split share one route: use key, consumer, ip, header:NAME or claim:NAME"
                        .to_owned())
                }
                per => Ok(SplitBy(per)),
            })
        })
    }

    /// `rollback: { to: orders, errors: 5%, latency: 500ms }`
    pub(crate) fn split_return(
        &mut self,
        fields: &Fields<'_>,
        path: &Path<'_>,
        destination: Option<&Destination>,
    ) -> Option<SplitReturn> {
        let node = fields.get("rollback")?;
        let place = Path::Key(path, fields.spelling("rollback"));
        let parts = match destination? {
            Destination::Split(parts) => parts,
            _ => {
                self.wrong(node.position, &place, "applies only to a route with a split");
                return None;
            }
        };
        self.field(fields, path, "rollback", |reader, node, path| {
            let fields = reader.fields(node, path, &ROLLBACK)?;
            let to = reader.required(&fields, node, path, "to", |reader, node, path| {
                let name = reader.name(node, path)?;
                if !parts.contains_key(&name) {
                    reader.wrong(node.position, path, format!("{name} is not part of the split"));
                }
                Some(name)
            });
            let errors = reader
                .field(&fields, path, "errors", |reader, node, path| reader.parsed(node, path, RequestShare::read));
            let latency = reader.field(&fields, path, "latency", Self::timeout);
            if fields.get("errors").is_none() && fields.get("latency").is_none() {
                reader.wrong(
                    node.position,
                    path,
                    "needs a threshold for the other upstreams: errors: 5%, latency: 500ms, or both",
                );
            }
            Some(SplitReturn { to: to?, errors, latency })
        })
    }
}

impl CompiledRoute {
    /// The request attribute that selects an upstream of a split. With `None`, the choice is random.
    pub fn split_by(&self) -> Option<&SplitBy> {
        self.source.1.split_by.as_ref()
    }

    /// The conditions under which all requests fall back to one upstream of the split.
    pub fn split_return(&self) -> Option<&SplitReturn> {
        self.source.1.split_return.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_shares_are_parsed_as_percentages() {
        for text in ["5%", "0.5%", "99.9%"] {
            assert_eq!(RequestShare::read(text).unwrap().to_string(), text);
        }
        for text in ["", "5", "%", "0%", "100%", "5.55%", "-5%", "5.%", "1e1%"] {
            assert!(RequestShare::read(text).is_err(), "{text}");
        }
    }
}
