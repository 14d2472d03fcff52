//! Parses a subject as operators write it, part by part.

use super::{SubjectPart, encode_parts};
use crate::document::{LimitDocument, Per};
use machine::{
    Name, Registry,
    consumer::Consumer,
    key::KeyId,
    plan::{ConsumerPart, OWN_PART_PREFIX, attribute_part},
    resource::Kind,
};
use std::{collections::BTreeSet, net::IpAddr};
use units::subject::WrittenSubject;

/// A parsed subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The encoded subject, which names the bucket.
    pub bytes: Vec<u8>,
    /// The parts in canonical form, separated by commas. A header's value appears as its hash.
    pub text: String,
}

/// Why a text names no subject.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WrongSubject {
    /// There are too few or too many parts.
    #[error("the limit counts by {per}: its subjects have {wanted} {}, not {given}", if *wanted == 1 { "part" } else { "parts" })]
    Count {
        /// What the limit counts by.
        per: String,
        /// The expected number of parts.
        wanted: usize,
        /// The given number of parts.
        given: usize,
    },
    /// A part is not a valid value for its attribute.
    #[error("{0}")]
    Part(String),
    /// A part names something that does not exist.
    #[error("unknown {what} {name:?}")]
    NotFound {
        /// `key`, `consumer`, `route`, `issuer` or `attribute value`.
        what: &'static str,
        /// The name as it was given.
        name: String,
    },
}

/// Parses a subject of a limit. Messages echo the text only if it cannot be a secret, because an operator may have
/// entered a whole key instead of its id.
pub fn read(
    name: &Name,
    limit: &LimitDocument,
    written: &[String],
    registry: &Registry,
) -> Result<Named, WrongSubject> {
    SubjectReader { limit, registry, must_exist_in: Some(name) }.read(written)
}

/// Like [`read`], but what the parts name need not exist any more. For reports on a customer who has left.
pub fn read_any(limit: &LimitDocument, written: &[String], registry: &Registry) -> Result<Named, WrongSubject> {
    SubjectReader { limit, registry, must_exist_in: None }.read(written)
}

/// A parsed part.
enum ParsedPart<'a> {
    Absent,
    Key(KeyId),
    Name(Name),
    Ip(IpAddr),
    Header(&'a str),
    Subject(&'a str),
    /// An attribute's value, as it is encoded.
    Value(String),
    /// A consumer's name or a token's subject, in place of an attribute.
    OwnSubject(&'a str),
}

impl ParsedPart<'_> {
    fn part(&self) -> SubjectPart<'_> {
        match self {
            Self::Absent => SubjectPart::Absent,
            Self::Key(id) => SubjectPart::Key(*id),
            Self::Name(name) => SubjectPart::Name(name),
            Self::Ip(address) => SubjectPart::Ip(*address),
            Self::Header(value) => SubjectPart::Header(value.as_bytes()),
            Self::Subject(subject) => SubjectPart::Subject(subject),
            Self::Value(value) => SubjectPart::Subject(value),
            Self::OwnSubject(own) => SubjectPart::OwnSubject(own),
        }
    }
}

struct SubjectReader<'r> {
    limit: &'r LimitDocument,
    registry: &'r Registry,
    /// The limit's name, unless the parts may name what has been deleted.
    must_exist_in: Option<&'r Name>,
}

impl SubjectReader<'_> {
    fn read(&self, written: &[String]) -> Result<Named, WrongSubject> {
        let per = &self.limit.per;
        if written.len() != per.len() {
            return Err(WrongSubject::Count { per: self.limit.per_text(), wanted: per.len(), given: written.len() });
        }
        let named = per.iter().zip(written).map(|(per, text)| self.part(per, text)).collect::<Result<Vec<_>, _>>()?;
        let parts = || named.iter().map(ParsedPart::part);
        let mut bytes = Vec::new();
        encode_parts(parts(), &mut bytes);
        // An organisation keeps its credit and overrides when its last consumer leaves, so they must stay in reach.
        if self.must_exist_in.is_some_and(|limit| self.registry.adjustments.get(limit, &bytes).is_none()) {
            per.iter().zip(&named).try_for_each(|(per, part)| self.check_in_use(per, part))?;
        }
        let texts: Vec<String> = parts().map(|part| part.to_string()).collect();
        Ok(Named { bytes, text: texts.join(",") })
    }

    fn part<'a>(&self, per: &Per, text: &'a str) -> Result<ParsedPart<'a>, WrongSubject> {
        let registry = self.registry;
        match per {
            // A token's subject. Key ids and consumer names contain no slash.
            Per::Key | Per::Consumer if text.contains('/') => self.token_subject(text).map(ParsedPart::Subject),
            Per::Key => {
                let id = text.parse::<KeyId>().map_err(|error| WrongSubject::Part(error.to_string()))?;
                self.require("key", &id.to_string(), registry.keys.contains_key(&id)).map(|()| ParsedPart::Key(id))
            }
            Per::Consumer => self.consumer(text).map(ParsedPart::Name),
            Per::All if text == crate::kind::limit::ALL => Ok(ParsedPart::Subject(text)),
            Per::All => Err(WrongSubject::Part("the limit has one bucket: write all".to_owned())),
            Per::Route => self.document("route", Kind::Route, text),
            // Empty text means requests without the header, claim or token. An empty header value is a different
            // subject, which clients do not send.
            Per::Header(_)
            | Per::Service(_)
            | Per::Claim(_)
            | Per::Issuer
            | Per::Attribute(_)
            | Per::Param(_)
            | Per::Query(_)
                if text.is_empty() =>
            {
                Ok(ParsedPart::Absent)
            }
            Per::Issuer => self.document("issuer", Kind::Issuer, text),
            Per::Attribute(attribute) => self.attribute(attribute, text),
            Per::Ip if text.parse::<ipnet::IpNet>().is_ok() && !text.ends_with("/64") => Err(WrongSubject::Part(
                "a subject is one address: to exempt a network, add it to the limit's exempt_networks".to_owned(),
            )),
            Per::Ip => {
                let wrong = || WrongSubject::Part("invalid IP address: write 192.0.2.1 or 2001:db8::1".to_owned());
                // Accept any address in the network, and also the network as it is displayed.
                text.strip_suffix("/64").unwrap_or(text).parse().map(ParsedPart::Ip).map_err(|_| wrong())
            }
            Per::Header(_) | Per::Service(_) | Per::Claim(_) | Per::Param(_) | Per::Query(_) => {
                Ok(WrittenSubject::hash_in(text).map_or(ParsedPart::Header(text), ParsedPart::Subject))
            }
        }
    }

    /// Reads an attribute's value, the part that reports show for it, or the own bucket of a caller without it.
    fn attribute<'a>(&self, attribute: &Name, text: &'a str) -> Result<ParsedPart<'a>, WrongSubject> {
        match text.strip_prefix(OWN_PART_PREFIX) {
            Some(own) if own.contains('/') => self.token_subject(own).map(ParsedPart::OwnSubject),
            Some(own) => self.consumer(own).map(|_| ParsedPart::OwnSubject(own)),
            None if text.strip_prefix("sha256:").is_some_and(|hash| is_hex(hash, 32)) => {
                Ok(ParsedPart::Value(text.to_owned()))
            }
            None => Ok(ParsedPart::Value(value_part(attribute, text))),
        }
    }

    /// Rejects a part for an attribute that no request has: an unknown value, or a member in place of its organisation.
    fn check_in_use(&self, per: &Per, part: &ParsedPart<'_>) -> Result<(), WrongSubject> {
        let Per::Attribute(attribute) = per else { return Ok(()) };
        match part {
            ParsedPart::Value(value) => {
                // The registry indexes only the attribute that leads to a subject's consumer.
                let is_indexed =
                    matches!(self.limit.consumer_part(), Some(ConsumerPart::Attribute(_, own)) if own == *attribute);
                let is_used = if is_indexed {
                    self.registry.sharers_of(attribute, value).next().is_some()
                } else {
                    self.registry
                        .consumers
                        .values()
                        .any(|consumer| attribute_part(consumer, attribute) == value.as_str())
                };
                self.require("attribute value", value, is_used)
            }
            ParsedPart::OwnSubject(own) => {
                let value = self.registry.consumers.get(*own).and_then(|it| it.attributes.get(attribute));
                if value.is_some_and(|value| !value.is_empty()) {
                    return Err(WrongSubject::Part(format!(
                        "{own} counts under its attribute {attribute}: write its value"
                    )));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn token_subject<'a>(&self, text: &'a str) -> Result<&'a str, WrongSubject> {
        let issuer = text.split_once('/').and_then(|(issuer, _)| Name::new(issuer).ok());
        let is_there = issuer.is_some_and(|issuer| {
            self.must_exist_in.is_none() || self.registry.document(Kind::Issuer, &issuer).is_some()
        });
        let wrong = "unknown issuer: write a token's subject as ISSUER/SUBJECT";
        is_there.then_some(text).ok_or_else(|| WrongSubject::Part(wrong.to_owned()))
    }

    fn consumer(&self, text: &str) -> Result<Name, WrongSubject> {
        let name = name_of("consumer", text)?;
        self.require("consumer", text, self.registry.consumers.contains_key(&name)).map(|()| name)
    }

    fn document<'a>(&self, what: &'static str, kind: Kind, text: &str) -> Result<ParsedPart<'a>, WrongSubject> {
        let name = name_of(what, text)?;
        self.require(what, text, self.registry.document(kind, &name).is_some()).map(|()| ParsedPart::Name(name))
    }

    fn require(&self, what: &'static str, name: &str, exists: bool) -> Result<(), WrongSubject> {
        if exists || self.must_exist_in.is_none() {
            Ok(())
        } else {
            Err(WrongSubject::NotFound { what, name: name.to_owned() })
        }
    }
}

fn is_hex(text: &str, bytes: usize) -> bool {
    text.len() == 2 * bytes && text.bytes().all(|byte| b"0123456789abcdef".contains(&byte))
}

fn name_of(what: &str, text: &str) -> Result<Name, WrongSubject> {
    Name::new(text).map_err(|error| WrongSubject::Part(format!("invalid {what} name: {error}")))
}

/// The part of the consumers whose `attribute` has `value`, which must not be empty.
pub(crate) fn value_part(attribute: &Name, value: &str) -> String {
    let consumer = Consumer {
        name: attribute.clone(),
        roles: [].into(),
        attributes: [(attribute.clone(), value.to_owned())].into(),
        certificates: BTreeSet::new(),
        enabled: true,
        revision: 0,
    };
    attribute_part(&consumer, attribute).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        document::{Resource, Scope},
        resource_set,
        subject::{SubjectInputs, encode},
    };
    use http::{HeaderMap, HeaderValue};
    use machine::resource::Document;
    use std::sync::Arc;

    fn limit(per: &str) -> LimitDocument {
        let json = format!(r#"{{"quota":"5/day","per":{per},"scope":"node"}}"#);
        let document = Document { bytes: json.into_bytes().into(), revision: 1 };
        match resource_set::stored(Kind::Limit, &Name::new("l").unwrap(), &document).unwrap() {
            Resource::Limit(limit) => limit,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_claim_can_be_named_by_the_hash_that_reports_show() {
        let named = |text: &str| {
            read(&Name::new("l").unwrap(), &limit(r#""claim:org""#), &[text.to_owned()], &registry()).unwrap()
        };
        assert_eq!(named("x").text, "2d711642b726b04401627ca9fbac32f5");
        assert_eq!(named("hash:2d711642b726b04401627ca9fbac32f5"), named("x"));
        assert_ne!(named("2d711642b726b04401627ca9fbac32f5"), named("x"));
    }

    #[test]
    fn a_printed_subject_of_every_kind_names_its_own_bucket() {
        let header = || http::HeaderName::from_static("x-tenant");
        for (per, value) in [
            (Per::Consumer, "acme"),
            (Per::Route, "orders"),
            (Per::Ip, "2001:db8::7"),
            (Per::Header(header()), "blue, and more"),
            (Per::Header(header()), ""),
            (Per::Service(header()), "blue"),
        ]
        .into_iter()
        .chain(
            ["claim:org", "param:id", "query:id", "attribute:org"]
                .map(|per| (limit(&format!("{per:?}")).per.remove(0), "blue")),
        ) {
            let limit = LimitDocument { per: vec![per, Per::Route], ..limit(r#""route""#) };
            let named = read_any(&limit, &[value.to_owned(), "orders".to_owned()], &registry()).unwrap();
            let printed = crate::subject::written(&limit.per, &named.bytes).unwrap();
            assert_eq!(read_any(&limit, &printed.parts, &registry()).unwrap(), named, "{printed}");
            assert_eq!(WrittenSubject::listed(&limit.per_text(), &named.text), Some(printed));
        }
    }

    fn registry() -> Registry {
        let mut registry = Registry::default();
        let acme = Name::new("acme").unwrap();
        let consumer = Consumer {
            name: acme.clone(),
            roles: [].into(),
            attributes: [].into(),
            certificates: BTreeSet::new(),
            enabled: true,
            revision: 1,
        };
        registry.consumers.insert(acme, Arc::new(consumer));
        let document = Document { bytes: Arc::from(*b"{}"), revision: 1 };
        registry.documents.insert((Kind::Route, Name::new("orders").unwrap()), document);
        registry
    }

    fn read_texts(per: &str, written: &[&str]) -> Result<Named, String> {
        let written: Vec<String> = written.iter().map(|text| (*text).to_owned()).collect();
        read(&Name::new("l").unwrap(), &limit(per), &written, &registry()).map_err(|error| error.to_string())
    }

    /// A subject written by an operator names the same bucket that the request is counted in.
    #[test]
    fn a_written_subject_names_the_same_bucket_as_a_request() {
        let per = r#"["consumer","route","ip","header:X-Tenant","header:x-absent"]"#;
        let named = read_texts(per, &["acme", "orders", "::ffff:192.0.2.7", "blue, and more", ""]).unwrap();
        let mut headers = HeaderMap::new();
        headers.insert("x-tenant", HeaderValue::from_static("blue, and more"));
        let (acme, orders) = (Name::new("acme").unwrap(), Name::new("orders").unwrap());
        let client = IpAddr::from([192, 0, 2, 7]);
        let traits = SubjectInputs {
            supplied: None,
            parameters: &Default::default(),
            key: None,
            consumer: Some(&acme),
            subject: None,
            token: None,
            issuer: None,
            registry: &registry(),
            route: &orders,
            client,
            headers: &headers,
        };
        let mut bytes = Vec::new();
        encode(&limit(per).per, &traits, &mut bytes);
        assert_eq!(named.bytes, bytes);
        assert_eq!(named.text, "acme,orders,192.0.2.7,1b596119749aaef66d04b827da6e92e4,");
        assert_eq!(limit(per).scope, Scope::Node);
    }

    #[test]
    fn only_read_any_accepts_what_was_deleted() {
        for (per, text) in [
            ("consumer", "gone"),
            ("consumer", "gone/alice"),
            ("key", "aaaaaaaaaaaaaaaa"),
            ("route", "gone"),
            ("issuer", "gone"),
            ("attribute:org", "gone"),
            ("attribute:org", "consumer:gone"),
        ] {
            let (limit, written) = (limit(&format!("{per:?}")), [text.to_owned()]);
            assert!(read(&Name::least(), &limit, &written, &registry()).is_err(), "{per} {text}");
            assert_eq!(read_any(&limit, &written, &registry()).unwrap().bytes, text.as_bytes());
        }
    }

    #[test]
    fn a_wrong_subject_is_reported_without_repeating_a_secret() {
        for (per, written, says) in [
            (r#""consumer""#, vec![], "counts by consumer: its subjects have 1 part, not 0"),
            (r#"["consumer","ip"]"#, vec!["acme"], "counts by consumer,ip: its subjects have 2 parts, not 1"),
            (r#""consumer""#, vec!["emca"], "unknown consumer \"emca\""),
            (r#""route""#, vec!["order"], "unknown route \"order\""),
            (r#""key""#, vec!["aaaaaaaaaaaaaaaa"], "unknown key \"aaaaaaaaaaaaaaaa\""),
            (r#""ip""#, vec!["localhost"], "invalid IP address"),
        ] {
            let said = read_texts(per, &written).unwrap_err();
            assert!(said.contains(says), "{said}");
        }
        for per in [r#""key""#, r#""consumer""#, r#""ip""#] {
            let said = read_texts(per, &["sesame, open"]).unwrap_err();
            assert!(!said.contains("sesame"), "{said}");
        }
    }
}
