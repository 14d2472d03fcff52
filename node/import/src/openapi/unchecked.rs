//! Removes the schema keywords that the gateway cannot check from a copy of a document, so that it checks all the rest.

use serde_json::Value;
use validation::CompileBudget;

/// Each removal compiles the document again. These bound the removals, and the bytes that are compiled for them.
const REMOVALS_MAX: usize = 256;
const COMPILED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Keywords that only name a schema, so requests are checked as before without them.
const NAMES: [&str; 5] = ["$anchor", "$dynamicAnchor", "$id", "$recursiveAnchor", "$vocabulary"];
/// Keywords whose members are schemas, under names that the document's author chose.
const MAPS: [&str; 4] = ["properties", "$defs", "definitions", "dependentSchemas"];
/// Keywords that list schemas.
const LISTS: [&str; 4] = ["allOf", "anyOf", "oneOf", "prefixItems"];
/// Keywords that hold one schema, and that accept more if it does. That is not so for `not` and `if`.
const NESTED: [&str; 7] =
    ["items", "additionalProperties", "unevaluatedItems", "unevaluatedProperties", "propertyNames", "then", "else"];

/// A keyword that was removed.
pub struct RemovedKeyword {
    /// Its JSON pointer.
    pub pointer: String,
    /// Whether it rejected any values.
    pub is_constraint: bool,
}

/// Removes keywords until the document compiles, or until the fault is not that of a keyword.
pub fn remove(document: &mut Value) -> Vec<RemovedKeyword> {
    let rounds = (COMPILED_BYTES_MAX / document.to_string().len().max(1)).min(REMOVALS_MAX);
    let next = |_| {
        let fault = CompileBudget::default().check_requests(document).err()?;
        remove_at(document, &fault.pointer)
    };
    (0..rounds).map_while(next).collect()
}

/// Removes the keyword that contains a place. `None` if the place is outside any schema, or is a whole schema.
fn remove_at(document: &mut Value, place: &str) -> Option<RemovedKeyword> {
    let steps: Vec<&str> = place.split('/').collect();
    let mut at = match steps.as_slice() {
        ["", "components", "schemas", ..] => 4,
        ["", super::bundle::PARTS, ..] if !steps.contains(&"schema") => 3,
        _ => steps.iter().position(|step| *step == "schema")? + 1,
    };
    let mut alternatives = Vec::new();
    loop {
        let keyword = *steps.get(at)?;
        let width = if NESTED.contains(&keyword) { 1 } else { 2 };
        if ![&MAPS[..], &LISTS[..], &NESTED[..]].concat().contains(&keyword) || at + width >= steps.len() {
            break;
        }
        alternatives.extend((keyword == "oneOf").then_some(at));
        at += width;
    }
    let keyword = steps.get(at)?.replace("~1", "/").replace("~0", "~");
    let schema = document.pointer_mut(&steps.get(..at)?.join("/"))?.as_object_mut()?;
    schema.remove(&keyword)?;
    if keyword == "patternProperties" {
        // These would now reject the members that the patterns described.
        schema.retain(|other, _| !matches!(other.as_str(), "additionalProperties" | "unevaluatedProperties"));
    }
    let is_constraint = !NAMES.contains(&keyword.as_str());
    // A value may now match two alternatives that only the keyword told apart.
    for outer in alternatives.into_iter().rev().filter(|_| is_constraint) {
        let schema = document.pointer_mut(&steps.get(..outer)?.join("/"))?.as_object_mut()?;
        let list = schema.remove("oneOf")?;
        schema.entry("anyOf").or_insert(list);
    }
    Some(RemovedKeyword { pointer: steps.get(..=at)?.join("/"), is_constraint })
}
