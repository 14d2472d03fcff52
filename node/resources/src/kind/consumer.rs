//! Consumers: named callers, with roles, attributes and client certificates.

use crate::{
    certificate_identity,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::{TreeEntry, Value, YamlNode},
};
use machine::{Name, cap, consumer::ConsumerSpec};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const CONSUMER: FieldTable = FieldTable {
    others: Some(Is::Either(&[Is::Text, Is::Integer(0, i64::MAX.unsigned_abs())])),
    ..FieldTable::new(
        "consumer",
        &[
            FieldSpec::new("roles", Is::List(&Is::Name), "The consumer's roles."),
            FieldSpec::new(
                "certificates",
                Is::List(&Is::Text),
                "Identities in its client certificates: `uri:`, `dns:`, `email:`, `cn:` or `sha256:`. A name can follow its CA: `ca:SHA256/dns:NAME`.",
            ),
        ],
    )
};

/// Attribute names that look like settings, and what has the intended effect.
const LOOKALIKES: [(&[&str], &str); 6] = [
    (&["disabled", "enabled", "suspended", "blocked", "active"], "use `quoratectl consumers disable` or `enable`"),
    (
        &["quota", "rate", "burst", "limit", "limits", "rate_limit"],
        "give the consumer a `plan` that the limit lists, or use `quoratectl limits override`",
    ),
    (&["key", "keys", "api_key", "password", "scopes"], "use `quoratectl keys create`"),
    (&["expires", "expires_at"], "give its keys an expiry with `quoratectl keys create --expires`"),
    (&["role"], "list roles under `roles`"),
    (&["certificate"], "list certificates under `certificates`"),
];

/// Whether a resource file uses this name for a field of a consumer, so that no attribute can have it.
#[must_use]
pub fn is_consumer_field(name: &Name) -> bool {
    CONSUMER.find(name.as_str()).is_some()
}

/// The error for a consumer's attribute that looks like a setting, if no document reads it.
pub(crate) fn lookalike(attribute: &str) -> Option<String> {
    let is_alike = |name: &&str| {
        let folded = |byte: u8| if byte == b'-' { b'_' } else { byte.to_ascii_lowercase() };
        name.len() == attribute.len() && name.bytes().eq(attribute.bytes().map(folded))
    };
    let (_, remedy) = LOOKALIKES.iter().find(|(names, _)| names.iter().any(is_alike))?;
    Some(format!(
        "is an attribute, not a setting, and has no effect unless a policy, route or limit reads it: {remedy}, or \
         rename the attribute"
    ))
}

/// The error for `Env`, on a consumer or a route.
pub(crate) fn misspelt_environment(attribute: &Name) -> Option<String> {
    let name = attribute.as_str();
    (name != policy::ENVIRONMENT && name.eq_ignore_ascii_case(policy::ENVIRONMENT))
        .then(|| format!("does not separate environments: write {} in lower case", policy::ENVIRONMENT))
}

/// Turns the whole numbers among consumers' attributes into text, so that `billing_day: 17` needs no quotes. A number
/// that `text` spells in another way (`007`, `0x1F`) stays one and is rejected, because its text would change unseen.
pub(crate) fn quote_whole_numbers(root: &mut YamlNode, text: &str) {
    fn entries(node: &mut YamlNode) -> &mut [TreeEntry] {
        if let Value::Map(entries) = &mut node.value { entries } else { &mut [] }
    }
    let sections = entries(root).iter_mut().filter(|section| section.key == "consumers");
    let consumers = sections.flat_map(|section| entries(&mut section.value));
    for TreeEntry { key, value: node, .. } in consumers.flat_map(|consumer| entries(&mut consumer.value)) {
        let Value::Integer(number @ 0..) = node.value else { continue };
        let digits = number.to_string();
        let rest = node.position.offset.and_then(|offset| text.get(offset..)?.strip_prefix(&digits));
        let ends = |rest: &str| !rest.starts_with(|next: char| next.is_ascii_alphanumeric() || "._".contains(next));
        if rest.is_some_and(ends) && CONSUMER.find(key).is_none() {
            node.value = Value::Text(digits);
        }
    }
}

/// A consumer in resource file form: `roles`, `certificates`, and one further field for each attribute.
pub struct ConsumerDocument<'a>(pub &'a ConsumerSpec);

impl Serialize for ConsumerDocument<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if !self.0.roles.is_empty() {
            map.serialize_entry("roles", &FlowSeq(&self.0.roles))?;
        }
        if !self.0.certificates.is_empty() {
            map.serialize_entry("certificates", &self.0.certificates)?;
        }
        for (name, value) in &self.0.attributes {
            map.serialize_entry(name.as_str(), value)?;
        }
        map.end()
    }
}

impl DocumentReader<'_> {
    pub(crate) fn consumer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ConsumerSpec> {
        let before = self.places.len();
        let mut spec =
            ConsumerSpec { roles: BTreeSet::new(), attributes: BTreeMap::new(), certificates: BTreeSet::new() };
        for entry in self.entries(node, path)? {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            if entry.key == "roles" {
                let roles = self.list(&entry.value, &path, Self::name).unwrap_or_default();
                let count = roles.len();
                spec.roles = roles.into_iter().collect();
                if spec.roles.len() < count {
                    self.wrong(entry.value.position, &path, "duplicate role");
                }
            } else if entry.key == "certificates" {
                let listed = self.list(&entry.value, &path, |reader, node, path| {
                    reader.parsed(node, path, certificate_identity::parse)
                });
                let listed = listed.unwrap_or_default();
                self.reject_duplicates(&entry.value, &path, &listed, |name| format!("{name:?}"));
                spec.certificates = listed.into_iter().collect();
            } else if let (Value::Bool(_), Some(message)) = (&entry.value.value, lookalike(&entry.key)) {
                // The usual advice, to add quotes, would hide the mistake.
                self.wrong(entry.value.position, &path, message);
            } else if let Some((name, value)) = self.attribute(entry, &path) {
                spec.attributes.insert(name, value);
            }
        }
        let counts = [
            ("roles", spec.roles.len()),
            ("attributes", spec.attributes.len()),
            ("certificates", spec.certificates.len()),
        ];
        for (what, count) in counts {
            if count > cap::LABELS_MAX {
                self.wrong(node.position, path, format!("too many {what}: {count} (maximum {})", cap::LABELS_MAX));
            }
        }
        (self.places.len() == before).then_some(spec)
    }

    pub(crate) fn attributes(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<BTreeMap<Name, String>> {
        let mut attributes = BTreeMap::new();
        for entry in self.entries(node, path)? {
            if let Some((name, value)) = self.attribute(entry, &Path::Key(path, &entry.key)) {
                attributes.insert(name, value);
            }
        }
        if attributes.len() > cap::LABELS_MAX {
            self.wrong(node.position, path, format!("too many attributes (maximum {})", cap::LABELS_MAX));
        }
        Some(attributes)
    }

    fn attribute(&mut self, entry: &TreeEntry, path: &Path<'_>) -> Option<(Name, String)> {
        let Ok(name) = Name::new(&entry.key) else {
            self.wrong(entry.key_position, path, machine::name::InvalidName.to_string());
            return None;
        };
        let value = self.text(&entry.value, path)?;
        if value.len() > cap::LABEL_BYTES_MAX {
            self.wrong(
                entry.value.position,
                path,
                format!("an attribute value must have at most {} bytes", cap::LABEL_BYTES_MAX),
            );
            return None;
        }
        Some((name, value.to_owned()))
    }
}
