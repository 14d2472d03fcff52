//! Decides whether the violations of a body can be listed within a fixed amount of memory.
//!
//! The validator collects all violations before it returns the first. Each has its own copy of its pointer and, below
//! `anyOf` or `oneOf`, of the value that it is about. The cost is therefore a product: the violations that the schema
//! can find in one value, times the size of all values and pointers. Whether a body is valid never depends on this.
//!
//! The estimate does not follow every recursion, so the listing also ends when it has taken what was estimated.

use crate::{COMPILE_STACK_BYTES, RED_ZONE_BYTES, metered::RunLimits, scan::Extent};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::HashMap;

/// Maximum memory for the violations of one body, if every value broke every rule.
const LISTING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum body depth for which the estimate follows recursion.
const MULTIPLIED_DEPTH_MAX: usize = 4;
/// Memory of a violation, without its pointer and value.
const VIOLATION_BYTES: usize = 320;
/// Memory of a copied value or member name, without its text.
const COPY_BYTES: usize = 80;
/// A level of a body is assumed to pass one reference with a location up to this length, and all longer ones.
const LOCATION_BYTES_MAX: usize = 256;
/// Copies of a part of the schema up to this length are not counted while violations are listed.
const SHORT_COPY_BYTES_MAX: usize = 4 * 1024;

/// The maximum number of violations that a schema finds in one value.
#[derive(Debug)]
pub(crate) struct ViolationsPerValue {
    /// By the depth of the body, because recursive alternatives multiply with each level.
    shallow: [usize; MULTIPLIED_DEPTH_MAX + 1],
    /// For deeper bodies. Recursion is not followed.
    deep: usize,
    /// The length of the locations of the references that one level of a body passes.
    reference_bytes: usize,
    /// The longest part of the schema that a violation may copy, unless it is short.
    copy_bytes: usize,
}

impl ViolationsPerValue {
    pub(crate) fn of(schema: &Value) -> Self {
        let mut counter = ViolationCounter { root: schema, unresolved: values_in(schema), known: HashMap::new() };
        let shallow = std::array::from_fn(|levels| counter.count(schema, Some(levels)));
        let mut lengths = Vec::new();
        reference_locations(schema, 0, &mut lengths);
        let (long, short): (Vec<usize>, Vec<usize>) = lengths.into_iter().partition(|it| *it > LOCATION_BYTES_MAX);
        let reference_bytes = long.into_iter().sum::<usize>() + short.into_iter().max().unwrap_or(0);
        let copy_bytes = longest_copy(schema).saturating_sub(SHORT_COPY_BYTES_MAX);
        Self { shallow, deep: counter.count(schema, None), reference_bytes, copy_bytes }
    }

    /// The memory that all violations of a body of `bytes` bytes may take, unless it exceeds [`LISTING_BYTES_MAX`].
    pub(crate) fn listing_bytes(&self, extent: Extent, bytes: usize, has_alternatives: bool) -> Option<usize> {
        let values = extent.values + 1;
        // A value is copied for its own violations, and for those of each value around it.
        let copies = if has_alternatives { (extent.depth + 1) * (bytes + values * COPY_BYTES) } else { bytes };
        // Escapes can double the length of a pointer.
        let fixed = values.saturating_mul(self.violation_bytes(extent)).saturating_add(copies);
        let once = extent.pointer_bytes.saturating_mul(2).saturating_add(fixed);
        let total = once.saturating_mul(*self.shallow.get(extent.depth).unwrap_or(&self.deep));
        (total <= LISTING_BYTES_MAX).then_some(total)
    }

    /// The limits for listing the violations of a body of `bytes` bytes in `reserved` bytes of memory.
    pub(crate) fn limits(
        &self,
        reserved: usize,
        (extent, bytes): (Extent, usize),
        has_alternatives: bool,
    ) -> RunLimits {
        // Without alternatives, a violation copies only the names of an object.
        let copy_factor = 1 + if has_alternatives { extent.values * COPY_BYTES / bytes.max(1) } else { 0 };
        let violation_bytes = self.violation_bytes(extent) + extent.longest_pointer + self.copy_bytes;
        RunLimits { bytes: reserved, violation_bytes, copy_factor }
    }

    /// A violation holds the locations of all references that led to it, and so do those references.
    const fn violation_bytes(&self, extent: Extent) -> usize {
        VIOLATION_BYTES + 2 * (extent.depth + 1) * self.reference_bytes
    }
}

/// Adds the length of each reference's location in a schema whose own location has `bytes` bytes.
fn reference_locations(schema: &Value, bytes: usize, lengths: &mut Vec<usize>) {
    schema.as_array().into_iter().flatten().for_each(|item| reference_locations(item, bytes + 2, lengths));
    for (name, value) in schema.as_object().into_iter().flatten() {
        let bytes = bytes + 1 + name.len() + name.matches(['~', '/']).count();
        if matches!(name.as_str(), "$ref" | "$dynamicRef" | "$recursiveRef") {
            lengths.push(bytes);
        }
        reference_locations(value, bytes, lengths);
    }
}

/// The length of the longest required name, pattern or `not`.
fn longest_copy(schema: &Value) -> usize {
    let length = |text: &Value| text.as_str().map_or(0, str::len);
    let own = schema.as_object().into_iter().flatten().map(|(name, value)| match name.as_str() {
        "required" => children(value).map(length).max().unwrap_or(0),
        "dependentRequired" | "dependencies" => children(value).flat_map(children).map(length).max().unwrap_or(0),
        "pattern" => length(value),
        "not" => value.to_string().len(),
        _ => 0,
    });
    own.chain(children(schema).map(longest_copy)).max().unwrap_or(0)
}

struct ViolationCounter<'s> {
    root: &'s Value,
    /// The count for a reference that is not a JSON pointer: it may lead to any part of the schema.
    unresolved: usize,
    /// The counts of the targets of references, by remaining levels.
    known: HashMap<(*const Value, Option<usize>), usize>,
}

impl<'s> ViolationCounter<'s> {
    /// The maximum for the value that `schema` applies to, and for the values up to `levels` below it.
    fn count(&mut self, schema: &'s Value, levels: Option<usize>) -> usize {
        let Value::Object(keywords) = schema else { return values_in(schema) };
        let below = levels.map(|levels| levels.saturating_sub(1));
        let (mut own, mut child, mut added) = (0_usize, 1, 0_usize);
        for (name, value) in keywords {
            match name.as_str() {
                "$ref" | "$dynamicRef" | "$recursiveRef" => added = added.saturating_add(self.follow(value, levels)),
                "then" | "else" => added = added.saturating_add(self.count(value, levels)),
                "allOf" | "anyOf" | "oneOf" | "dependentSchemas" | "dependencies" => {
                    added = children(value).map(|one| self.count(one, levels)).fold(added, usize::saturating_add);
                }
                "$defs" | "definitions" | "title" | "description" | "default" | "examples" => {}
                "required" | "dependentRequired" => own += values_in(value),
                // These violations hold a copy of the keyword's value.
                "not" | "pattern" => {
                    own += 1 + (value.to_string().len() + values_in(value) * COPY_BYTES) / VIOLATION_BYTES;
                }
                _ if levels == Some(0) => own += 1,
                "patternProperties" => {
                    added = children(value).map(|one| self.count(one, below)).fold(added, usize::saturating_add);
                }
                "items" | "additionalItems" | "additionalProperties" | "propertyNames" if value.is_object() => {
                    child = child.max(self.count(value, below));
                }
                "properties" | "prefixItems" | "items" => {
                    child = children(value).map(|one| self.count(one, below)).fold(child, usize::max);
                }
                _ => own += 1,
            }
        }
        added.saturating_add(own.max(child))
    }

    fn follow(&mut self, reference: &'s Value, levels: Option<usize>) -> usize {
        let reference = reference.as_str().unwrap_or_default();
        let pointer = reference.strip_prefix('#').map(|pointer| percent_decode_str(pointer).decode_utf8_lossy());
        let Some(target) = pointer.and_then(|pointer| self.root.pointer(&pointer)) else { return self.unresolved };
        let key = (std::ptr::from_ref(target), levels);
        if let Some(known) = self.known.get(&key) {
            return *known;
        }
        // Ends a cycle of references.
        self.known.insert(key, 0);
        let count = stacker::maybe_grow(RED_ZONE_BYTES, COMPILE_STACK_BYTES, || self.count(target, levels));
        self.known.insert(key, count);
        count
    }
}

/// The items of an array, or the member values of an object.
pub(crate) fn children(value: &Value) -> impl Iterator<Item = &Value> {
    let members = value.as_object().into_iter().flat_map(serde_json::Map::values);
    value.as_array().into_iter().flatten().chain(members)
}

fn values_in(value: &Value) -> usize {
    children(value).map(values_in).sum::<usize>().max(1)
}
