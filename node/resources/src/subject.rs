//! Encodes the subject that a limit counts: the bytes that `per:` derives from a request. These bytes name the
//! cluster's buckets, so every node and every release must encode the same caller identically. The encoding must never
//! change.
//!
//! The parts follow the order of `per`, separated by a byte that no part contains. A key is encoded as its id, a
//! consumer or route as its name, and a token as its issuer and subject (`corp/alice`). An address is its canonical
//! text; for IPv6 that of its network (`2001:db8::/64`, because every IPv6 client has a /64, see [`client_network`]). A
//! header, parameter or claim is a hexadecimal prefix of the SHA-256 of its value, because the value may be a secret and operators
//! can see buckets. An issuer is its name, and an attribute is its [`attribute_part`]. A missing value, such as an
//! absent header, is the empty part. A subject longer than the core accepts is replaced by its SHA-256.

mod parameters;
mod written;

pub use crate::kind::limit::plans::consumer_part;
pub(crate) use parameters::ParameterValue;
pub use parameters::{AmbiguousParameter, CountedParameters};
pub(crate) use written::value_part;
pub use written::{Named, WrongSubject, read, read_any};

use super::document::Per;
use connections::client_network::{IPV6_PREFIX_BITS, client_network};
use http::{HeaderMap, HeaderName};
use machine::{
    Name, Registry,
    cap::SUBJECT_BYTES_MAX,
    consumer::Consumer,
    key::KeyId,
    plan::{ConsumerPart, OWN_PART_PREFIX, attribute_part},
};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{fmt, io::Write as _, net::IpAddr};
use tokens::VerifiedToken;
use units::subject::WrittenSubject;

/// Separates two parts.
const SEPARATOR: u8 = machine::plan::SUBJECT_SEPARATOR;
/// The subject shared by all callers beyond `max_subjects`.
pub const OVERFLOW: &[u8] = &[0x1e];
/// Prefixes the hash of a subject that is too long.
const HASHED: u8 = 0x1d;
/// Bytes kept of a value's hash. Among a billion values, the probability of a collision is about 1 in 10^20.
const HASH_BYTES: usize = units::subject::HASH_DIGITS / 2;

/// The request attributes that limits can count by.
#[derive(Clone, Copy, Debug)]
pub struct SubjectInputs<'a> {
    /// The API key, if one identified the caller.
    pub key: Option<KeyId>,
    /// The consumer, if the caller is identified as one.
    pub consumer: Option<&'a Name>,
    /// The issuer and subject of a token, `corp/alice`.
    pub subject: Option<&'a str>,
    /// The caller's token, if one was presented.
    pub token: Option<&'a VerifiedToken>,
    /// The issuer of the token, or of the one that was exchanged for it.
    pub issuer: Option<&'a Name>,
    /// Where the consumer's attributes are looked up.
    pub registry: &'a Registry,
    /// The matched route.
    pub route: &'a Name,
    /// The client's address.
    pub client: IpAddr,
    /// The request's headers, as received.
    pub headers: &'a HeaderMap,
    /// The headers that the authorization service supplied, once it has admitted the request.
    pub supplied: Option<&'a HeaderMap>,
    /// The parameters of the path and the query.
    pub parameters: &'a CountedParameters,
}

/// One part of a subject.
#[derive(Clone, Copy, Debug)]
pub enum SubjectPart<'a> {
    /// The request lacks this attribute.
    Absent,
    /// An API key.
    Key(KeyId),
    /// The name of a consumer or route.
    Name(&'a Name),
    /// The client's address.
    Ip(IpAddr),
    /// The value of a header or a parameter.
    Header(&'a [u8]),
    /// The issuer and subject of a token, `corp/alice`.
    Subject(&'a str),
    /// A claim of a token.
    Claim(&'a Value),
    /// A consumer, and the name of an attribute that it may have.
    Attribute(&'a Consumer, &'a Name),
    /// Stands for an attribute if the caller is no consumer: the issuer and subject of its token.
    OwnSubject(&'a str),
}

impl SubjectPart<'static> {
    /// The only subject of a limit with `per: all`.
    pub const ALL: Self = Self::Subject(crate::kind::limit::ALL);
}

impl<'a> SubjectInputs<'a> {
    fn part(&self, per: &'a Per) -> SubjectPart<'a> {
        match per {
            Per::Key => self.key.map_or_else(|| self.subject(), SubjectPart::Key),
            Per::Consumer => self.consumer.map_or_else(|| self.subject(), SubjectPart::Name),
            Per::Route => SubjectPart::Name(self.route),
            Per::All => SubjectPart::ALL,
            Per::Ip => SubjectPart::Ip(self.client),
            Per::Header(name) => header(self.headers, name),
            Per::Service(name) => self.supplied.map_or(SubjectPart::Absent, |headers| header(headers, name)),
            Per::Param(_) | Per::Query(_) => self.parameters.get(per).map_or(SubjectPart::Absent, SubjectPart::Header),
            Per::Claim(path) => {
                self.token.and_then(|token| token.claim(path)).map_or(SubjectPart::Absent, SubjectPart::Claim)
            }
            Per::Issuer => self.issuer.map_or(SubjectPart::Absent, SubjectPart::Name),
            Per::Attribute(name) => SubjectPart::attribute(name, self.consumer, self.subject, self.registry),
        }
    }

    fn subject(&self) -> SubjectPart<'a> {
        self.subject.map_or(SubjectPart::Absent, SubjectPart::Subject)
    }
}

/// Uses the first value if the header occurs several times.
fn header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> SubjectPart<'a> {
    headers.get(name).map_or(SubjectPart::Absent, |value| SubjectPart::Header(value.as_bytes()))
}

/// Encodes a request's subject into `buffer`, replacing its contents. Does not allocate once the buffer is large
/// enough.
pub fn encode(per: &[Per], traits: &SubjectInputs<'_>, buffer: &mut Vec<u8>) {
    encode_parts(per.iter().map(|per| traits.part(per)), buffer);
}

/// Encodes a subject from these parts.
pub fn encode_parts<'a>(parts: impl Iterator<Item = SubjectPart<'a>>, buffer: &mut Vec<u8>) {
    buffer.clear();
    for (index, part) in parts.enumerate() {
        if index > 0 {
            buffer.push(SEPARATOR);
        }
        part.write(buffer);
    }
    if buffer.len() > SUBJECT_BYTES_MAX {
        let hash = Sha256::digest(buffer.as_slice());
        buffer.clear();
        buffer.push(HASHED);
        write_hex(&hash, buffer);
    }
}

/// An encoded subject as operators see it, with commas between its parts.
pub fn text(encoded: &[u8]) -> String {
    match encoded {
        OVERFLOW => units::subject::OVERFLOW.to_owned(),
        [HASHED, hash @ ..] => format!("sha256:{}", String::from_utf8_lossy(hash)),
        _ => String::from_utf8_lossy(encoded).replace(char::from(SEPARATOR), ","),
    }
}

/// An encoded subject as a command names it. `None` for the overflow bucket, and for a subject that is known only by its
/// hash.
pub fn written(per: &[Per], encoded: &[u8]) -> Option<WrittenSubject> {
    let parts = per.iter().zip(encoded.split(|byte| *byte == SEPARATOR));
    let parts = parts.map(|(per, part)| WrittenSubject::part(per, text(part)));
    (encoded != OVERFLOW && encoded.first() != Some(&HASHED)).then(|| WrittenSubject { parts: parts.collect() })
}

/// The consumer or organisation against whose `max_subjects` a subject counts. All keys of a consumer count together.
/// `None` for a subject that is known only by its hash.
pub fn owner<'a>(part: &ConsumerPart, subject: &'a [u8], registry: &'a Registry) -> Option<&'a [u8]> {
    let (ConsumerPart::Name(place) | ConsumerPart::Key(place) | ConsumerPart::Attribute(place, _)) = part;
    let is_whole = subject.first() != Some(&HASHED);
    let named = subject.split(|byte| *byte == SEPARATOR).nth((*place).into()).filter(|_| is_whole)?;
    let key = || registry.keys.get(&std::str::from_utf8(named).ok()?.parse().ok()?);
    let key = matches!(part, ConsumerPart::Key(_)).then(key).flatten();
    Some(key.map_or(named, |key| key.consumer().as_str().as_bytes()))
}

impl<'a> SubjectPart<'a> {
    /// The part for the attribute `name` of a caller, who is a consumer or else the subject of a token.
    // Not inlined, so that limits without an attribute keep their short path.
    #[inline(never)]
    pub fn attribute(
        name: &'a Name,
        consumer: Option<&Name>,
        subject: Option<&'a str>,
        registry: &'a Registry,
    ) -> Self {
        match consumer.and_then(|consumer| registry.consumers.get(consumer)) {
            Some(consumer) => Self::Attribute(consumer, name),
            None => subject.map_or(Self::Absent, Self::OwnSubject),
        }
    }

    fn write(self, buffer: &mut Vec<u8>) {
        // Writing to a buffer in memory cannot fail.
        match self {
            Self::Absent => {}
            Self::Key(id) => drop(write!(buffer, "{id}")),
            Self::Name(name) => buffer.extend_from_slice(name.as_str().as_bytes()),
            Self::Ip(address) => match client_network(address) {
                IpAddr::V4(address) => drop(write!(buffer, "{address}")),
                IpAddr::V6(network) => drop(write!(buffer, "{network}/{IPV6_PREFIX_BITS}")),
            },
            Self::Header(value) => write_hash(value, buffer),
            // An issuer's subject may contain the control bytes that this encoding reserves.
            Self::Subject(subject) if subject.bytes().any(|byte| byte < b' ') => write_hash(subject.as_bytes(), buffer),
            Self::Subject(subject) => buffer.extend_from_slice(subject.as_bytes()),
            Self::Claim(Value::String(text)) => write_hash(text.as_bytes(), buffer),
            Self::Claim(other) => write_hash(other.to_string().as_bytes(), buffer),
            Self::Attribute(consumer, name) => buffer.extend_from_slice(attribute_part(consumer, name).as_bytes()),
            Self::OwnSubject(subject) => write_own(subject, buffer),
        }
    }
}

/// The form that operators see. A header's value appears as its hash.
impl fmt::Display for SubjectPart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut buffer = Vec::new();
        self.write(&mut buffer);
        f.write_str(&text(&buffer))
    }
}

#[inline(never)]
fn write_own(subject: &str, buffer: &mut Vec<u8>) {
    buffer.extend_from_slice(OWN_PART_PREFIX.as_bytes());
    if subject.bytes().any(|byte| byte < b' ') {
        // The slash keeps the hash apart from every consumer's name.
        buffer.push(b'/');
        write_hash(subject.as_bytes(), buffer);
    } else {
        buffer.extend_from_slice(subject.as_bytes());
    }
}

/// Writes the hash of a value that may be secret or contain any byte.
fn write_hash(value: &[u8], buffer: &mut Vec<u8>) {
    let hash = Sha256::digest(value);
    write_hex(hash.get(..HASH_BYTES).unwrap_or_default(), buffer);
}

fn write_hex(bytes: &[u8], buffer: &mut Vec<u8>) {
    let start = buffer.len();
    buffer.resize(start + 2 * bytes.len(), 0);
    _ = hex::encode_to_slice(bytes, buffer.split_at_mut(start).1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;
    use proptest::prelude::*;
    use std::collections::HashMap;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn tenant() -> Per {
        Per::Header(HeaderName::from_static("x-tenant"))
    }

    fn encoded(per: &[Per], client: &str, tenant: Option<&'static str>) -> String {
        let (consumer, route) = (name("acme"), name("orders"));
        let mut headers = HeaderMap::new();
        headers.extend(tenant.map(|value| (HeaderName::from_static("x-tenant"), HeaderValue::from_static(value))));
        let traits = SubjectInputs {
            supplied: None,
            parameters: &Default::default(),
            key: Some(KeyId([0xff; 10])),
            consumer: Some(&consumer),
            subject: None,
            token: None,
            issuer: Some(&name("corp")),
            registry: &Registry::default(),
            route: &route,
            client: client.parse().unwrap(),
            headers: &headers,
        };
        let mut buffer = b"what was there before".to_vec();
        encode(per, &traits, &mut buffer);
        String::from_utf8(buffer).unwrap()
    }

    /// These bytes name buckets in the replicated state: another encoding would reset every count.
    #[test]
    fn the_subject_encoding_is_stable() {
        let ip = "2001:db8::1";
        for (per, expected) in [
            (vec![Per::Key], "7777777777777777"),
            (vec![Per::Consumer], "acme"),
            (vec![Per::Route, Per::Consumer], "orders\u{1f}acme"),
            (vec![Per::Ip], "2001:db8::/64"),
            (vec![Per::Issuer], "corp"),
            (vec![Per::All], "all"),
            (vec![tenant()], "16477688c0e00699c6cfa4497a3612d7"),
            (
                vec![Per::Key, tenant(), Per::Ip],
                "7777777777777777\u{1f}16477688c0e00699c6cfa4497a3612d7\u{1f}2001:db8::/64",
            ),
        ] {
            assert_eq!(encoded(&per, ip, Some("blue")), expected);
        }
    }

    #[test]
    fn client_addresses_have_one_canonical_encoding() {
        for (address, canonical) in [
            ("192.0.2.1", "192.0.2.1"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("2001:0DB8:0:0::0001", "2001:db8::/64"),
            ("2001:db8::ffff:1", "2001:db8::/64"),
            ("2001:db8:0:1::1", "2001:db8:0:1::/64"),
            ("::1", "::/64"),
        ] {
            assert_eq!(encoded(&[Per::Ip], address, None), canonical);
        }
    }

    #[test]
    fn absent_and_empty_headers_are_encoded_differently() {
        assert_eq!(encoded(&[Per::Consumer, tenant()], "::1", None), "acme\u{1f}");
        assert_ne!(encoded(&[tenant()], "::1", Some("")), "");
    }

    #[test]
    fn the_longest_names_fit_as_a_hash() {
        let (consumer, route) = (name(&"c".repeat(Name::BYTES_MAX)), name(&"r".repeat(Name::BYTES_MAX)));
        let traits = SubjectInputs {
            supplied: None,
            parameters: &Default::default(),
            key: None,
            consumer: Some(&consumer),
            subject: None,
            token: None,
            issuer: None,
            registry: &Registry::default(),
            route: &route,
            client: IpAddr::from([0; 16]),
            headers: &HeaderMap::new(),
        };
        let mut buffer = Vec::new();
        encode(&[Per::Consumer, Per::Route], &traits, &mut buffer);
        assert_eq!((buffer.len(), buffer.first()), (65, Some(&HASHED)));
        let first = buffer.clone();
        encode(&[Per::Route, Per::Consumer], &traits, &mut buffer);
        assert_ne!(first, buffer);
        encode(&[Per::Consumer], &traits, &mut buffer);
        assert_eq!(buffer.len(), Name::BYTES_MAX);
    }

    #[test]
    fn nothing_is_allocated_once_the_buffer_is_large_enough() {
        let mut buffer = Vec::with_capacity(SUBJECT_BYTES_MAX);
        let before = buffer.as_ptr();
        encode_parts(
            [SubjectPart::Ip(IpAddr::from([1; 16])), SubjectPart::Header(b"x"), SubjectPart::Absent].into_iter(),
            &mut buffer,
        );
        assert_eq!((buffer.as_ptr(), buffer.capacity()), (before, SUBJECT_BYTES_MAX));
    }

    proptest! {
        /// A client cannot use the bucket of another one by choosing a header or an address.
        #[test]
        fn different_callers_have_different_subjects(
            callers in prop::collection::vec(("[a-z]{1,3}", any::<[u8; 4]>(), prop::option::of("[ -~]{0,3}")), 2..40)
        ) {
            let mut seen: HashMap<Vec<u8>, (String, IpAddr, Option<String>)> = HashMap::new();
            for (consumer, address, header) in callers {
                let (named, client) = (name(&consumer), IpAddr::from(address));
                let value = header.as_ref().map_or(SubjectPart::Absent, |value| SubjectPart::Header(value.as_bytes()));
                let mut buffer = Vec::new();
                encode_parts([SubjectPart::Name(&named), SubjectPart::Ip(client), value].into_iter(), &mut buffer);
                prop_assert!(buffer != OVERFLOW && buffer.len() <= SUBJECT_BYTES_MAX);
                let whose = (consumer, client, header);
                if let Some(other) = seen.insert(buffer, whose.clone()) {
                    prop_assert_eq!(other, whose);
                }
            }
        }
    }
}
