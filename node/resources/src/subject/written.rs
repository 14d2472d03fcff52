//! Parses a subject as operators write it, part by part.

use super::{HASH_BYTES, SubjectPart, encode_parts};
use crate::document::{LimitDocument, Per};
use machine::{Name, Registry, key::KeyId, resource::Kind};
use std::net::IpAddr;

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
        /// `key`, `consumer` or `route`.
        what: &'static str,
        /// The name as it was given.
        name: String,
    },
}

/// Parses a subject of a limit. Messages echo the text only if it cannot be a secret, because an operator may have
/// entered a whole key instead of its id.
pub fn read(limit: &LimitDocument, written: &[String], registry: &Registry) -> Result<Named, WrongSubject> {
    if written.len() != limit.per.len() {
        let (wanted, given) = (limit.per.len(), written.len());
        return Err(WrongSubject::Count { per: limit.per_text(), wanted, given });
    }
    let named =
        limit.per.iter().zip(written).map(|(per, text)| known(per, text, registry)).collect::<Result<Vec<_>, _>>()?;
    let parts = || named.iter().map(ParsedPart::part);
    let mut bytes = Vec::new();
    encode_parts(parts(), &mut bytes);
    let texts: Vec<String> = parts().map(|part| part.to_string()).collect();
    Ok(Named { bytes, text: texts.join(",") })
}

/// A parsed part.
enum ParsedPart<'a> {
    Absent,
    Key(KeyId),
    Name(Name),
    Ip(IpAddr),
    Header(&'a str),
    Subject(&'a str),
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
        }
    }
}

fn known<'a>(per: &Per, text: &'a str, registry: &Registry) -> Result<ParsedPart<'a>, WrongSubject> {
    let named = |what: &'static str, is_there: &dyn Fn(&Name) -> bool| {
        let name = Name::new(text).map_err(|error| WrongSubject::Part(format!("invalid {what} name: {error}")))?;
        if is_there(&name) {
            Ok(ParsedPart::Name(name))
        } else {
            Err(WrongSubject::NotFound { what, name: name.to_string() })
        }
    };
    match per {
        // A token's subject. Key ids and consumer names contain no slash.
        Per::Key | Per::Consumer if text.contains('/') => {
            let issuer = text.split_once('/').and_then(|(issuer, _)| Name::new(issuer).ok());
            let is_there = issuer.is_some_and(|issuer| registry.document(Kind::Issuer, &issuer).is_some());
            let wrong = "unknown issuer: write a token's subject as ISSUER/SUBJECT";
            is_there.then_some(ParsedPart::Subject(text)).ok_or_else(|| WrongSubject::Part(wrong.to_owned()))
        }
        Per::Key => {
            let id: KeyId =
                text.parse().map_err(|error: machine::key::InvalidKeyId| WrongSubject::Part(error.to_string()))?;
            let not_found = || WrongSubject::NotFound { what: "key", name: id.to_string() };
            registry.keys.contains_key(&id).then_some(ParsedPart::Key(id)).ok_or_else(not_found)
        }
        Per::Consumer => named("consumer", &|name| registry.consumers.contains_key(name)),
        Per::Route => named("route", &|name| registry.document(Kind::Route, name).is_some()),
        Per::Ip => {
            let wrong = || WrongSubject::Part("invalid IP address: write 192.0.2.1 or 2001:db8::1".to_owned());
            // Accept any address in the network, and also the network as it is displayed.
            text.strip_suffix("/64").unwrap_or(text).parse().map(ParsedPart::Ip).map_err(|_| wrong())
        }
        // Empty text means requests without the header. An empty header value is a different subject, which clients do
        // not send.
        Per::Header(_) | Per::Claim(_) if text.is_empty() => Ok(ParsedPart::Absent),
        Per::Header(_) | Per::Claim(_) => {
            let is_hash = |hash: &&str| {
                hash.len() == 2 * HASH_BYTES && hash.bytes().all(|byte| b"0123456789abcdef".contains(&byte))
            };
            Ok(text.strip_prefix("hash:").filter(is_hash).map_or(ParsedPart::Header(text), ParsedPart::Subject))
        }
    }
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
    use machine::{consumer::Consumer, resource::Document};
    use std::{collections::BTreeSet, sync::Arc};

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
        let named = |text: &str| read(&limit(r#""claim:org""#), &[text.to_owned()], &registry()).unwrap();
        assert_eq!(named("x").text, "2d711642b726b04401627ca9fbac32f5");
        assert_eq!(named("hash:2d711642b726b04401627ca9fbac32f5"), named("x"));
        assert_ne!(named("2d711642b726b04401627ca9fbac32f5"), named("x"));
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
        read(&limit(per), &written, &registry()).map_err(|error| error.to_string())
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
            key: None,
            consumer: Some(&acme),
            subject: None,
            token: None,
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
