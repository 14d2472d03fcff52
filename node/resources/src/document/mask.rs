//! Masks, which hide values in upstream responses from some clients.

use super::SecretReference;
use machine::Name;
use masking::{FieldPath, MaskRule, Replacement, ValueKind};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt::Display;

/// Values to mask, and the callers that are exempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mask {
    /// The values to mask and their replacement.
    pub rule: MaskRule,
    /// Callers in one of these roles see the values.
    pub unless_roles: Vec<Name>,
    /// Callers also see the values if policies permit them this action, such as `SEE-CARDS`.
    pub unless_permitted: Option<String>,
    /// The key for hashing values.
    pub key: Option<SecretReference>,
}

impl Mask {
    /// The default replacement for a masked value.
    pub const DEFAULT: &str = "***";
}

impl Serialize for Mask {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn texts<T: Display>(items: &[T]) -> FlowSeq<Vec<String>> {
            FlowSeq(items.iter().map(ToString::to_string).collect())
        }
        let MaskRule { fields, find, headers, with } = &self.rule;
        let mut map = serializer.serialize_map(None)?;
        if !fields.is_empty() {
            map.serialize_entry("fields", &texts::<FieldPath>(fields))?;
        }
        if !find.is_empty() {
            map.serialize_entry("find", &texts::<ValueKind>(find))?;
        }
        if !headers.is_empty() {
            map.serialize_entry("headers", &texts(headers))?;
        }
        if *with != Replacement::Text(Self::DEFAULT.to_owned()) {
            map.serialize_entry("with", &with.to_string())?;
        }
        if let Some(key) = &self.key {
            map.serialize_entry("key", key)?;
        }
        if !self.unless_roles.is_empty() {
            map.serialize_entry("unless_roles", &texts(&self.unless_roles))?;
        }
        if let Some(action) = &self.unless_permitted {
            map.serialize_entry("unless_permitted", action)?;
        }
        map.end()
    }
}
