//! Charges the parts of compiling a schema that follow its references more than once.
//!
//! The validator compiles a subschema again for each chain of `$id`s that leads to it. For a list of alternatives, it also
//! expands every `$ref` and `allOf` of each one, in search of a property that tells them apart. Either can double with each
//! reference. This takes the same ways first, with the validator's own resolver, and stops when the budget is spent.

use crate::{SchemaError, budget::CompileMeter, listing::children};
use jsonschema::{Draft, Registry};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    ptr,
};

/// A schema without `$id`s compiles a subschema at most this often.
const FREE_COPIES: usize = 2;
/// Memory of a compiled subschema, without the values of its keywords.
const COPY_BYTES: usize = 1024;
/// The validator tries all alternatives of a shorter list.
const SEARCHED_ALTERNATIVES_MIN: usize = 3;
/// The validator expands an alternative to this depth.
const EXPANDED_DEPTH_MAX: usize = 16;
/// The charge for the time of expanding one subschema.
const EXPANSION_BYTES: usize = 512;
/// The charge for a name or a listed value of an alternative.
const ENTRY_BYTES: usize = 16;
/// What each alternative may take free of charge: enough for a deep hierarchy of `allOf`.
const ALTERNATIVE_FREE_BYTES: usize = 32 * 1024;

const COPIES_REMEDY: &str = "a part is compiled again for each chain of $id that leads to it, so remove $id from the \
                             subschemas and refer to them as \"#/$defs/NAME\"";
const ALTERNATIVES_REMEDY: &str = "each alternative of anyOf and oneOf is expanded, so move what they share out of the list, and repeat no $ref in allOf";

/// A step of the walk through a schema.
enum ReferenceVisit<'s, R> {
    Enter(&'s Value, R, Draft),
    /// All that a subschema leads to has been visited.
    Leave(*const Value),
}

/// Charges a schema. The validator reports references that do not resolve, with their location.
pub(crate) fn charge(schema: &Value, meter: &CompileMeter) -> Result<(), SchemaError> {
    let draft = Draft::default().detect(schema);
    let resource = draft.create_resource_ref(schema);
    let Ok(base) = jsonschema::uri::from_str(resource.id().unwrap_or("json-schema:///")) else { return Ok(()) };
    let registry = Registry::new().add(base.as_str(), resource).and_then(|builder| {
        builder.draft(draft).retrieve_known_draft_meta_schemas(true).skip_ignored_conditionals().prepare()
    });
    let Ok(registry) = registry else { return Ok(()) };
    let mut open = vec![ReferenceVisit::Enter(schema, registry.resolver(base), draft)];
    let (mut seen, mut copies) = (HashSet::new(), HashMap::<_, usize>::new());
    let mut entered = HashMap::<_, Vec<_>>::new();
    while let Some(visit) = open.pop() {
        let (node, resolver, draft) = match visit {
            ReferenceVisit::Enter(node, resolver, draft) => (node, resolver, draft),
            ReferenceVisit::Leave(address) => {
                entered.entry(address).or_default().pop();
                continue;
            }
        };
        let address = ptr::from_ref(node);
        let outer = entered.entry(address).or_default();
        let is_cycle = outer.iter().any(|scope| resolver.binds_dynamic_anchors_like(scope));
        if is_cycle || !seen.insert((address, resolver.dynamic_scope())) {
            continue;
        }
        outer.push(resolver.dynamic_scope());
        open.push(ReferenceVisit::Leave(address));
        let count = copies.entry(address).or_default();
        *count += 1;
        let is_copy = *count > FREE_COPIES;
        meter.spend_with(if is_copy { COPY_BYTES } else { 0 }, COPIES_REMEDY)?;
        // Members are visited in their order, which decides where a cycle closes.
        for (name, value) in node.as_object().into_iter().flatten().rev() {
            let parts = subschemas(name, value);
            if is_copy && parts.is_empty() && !matches!(name.as_str(), "$defs" | "definitions") {
                meter.spend_with(name.len() + value.to_string().len() * ENTRY_BYTES, COPIES_REMEDY)?;
            }
            let target = match (name.as_str(), value.as_str()) {
                ("$ref", Some(reference)) => resolver.lookup(reference).ok(),
                ("$dynamicRef", Some(reference)) => resolver.lookup_dynamic_ref(reference).ok(),
                ("$recursiveRef", _) => resolver.lookup_recursive_ref().ok(),
                _ => None,
            };
            open.extend(
                target.map(|target| target.into_inner()).map(|(to, at, draft)| ReferenceVisit::Enter(to, at, draft)),
            );
            if matches!(name.as_str(), "anyOf" | "oneOf") && parts.len() >= SEARCHED_ALTERNATIVES_MIN {
                let free = parts.len() * ALTERNATIVE_FREE_BYTES;
                AlternativeSearch { meter, free, maps: 0, names: HashMap::new() }.charge(
                    &parts,
                    &resolver,
                    |at, part| at.in_subresource(draft.create_resource_ref(part)).ok(),
                    |at, reference| at.lookup(reference).ok().map(|to| (to.contents(), to.resolver().clone())),
                )?;
            }
            for part in parts.into_iter().rev() {
                let inner = resolver.descend_into(draft.create_resource_ref(part));
                open.extend(inner.ok().map(|inner| ReferenceVisit::Enter(part, inner, draft.detect(part))));
            }
        }
    }
    Ok(())
}

/// The subschemas that a keyword applies.
fn subschemas<'s>(keyword: &str, value: &'s Value) -> Vec<&'s Value> {
    match keyword {
        "properties" | "patternProperties" | "dependentSchemas" | "dependencies" | "allOf" | "anyOf" | "oneOf"
        | "prefixItems" => children(value).collect(),
        "items" if value.is_array() => children(value).collect(),
        "items"
        | "additionalItems"
        | "unevaluatedItems"
        | "contains"
        | "additionalProperties"
        | "unevaluatedProperties"
        | "propertyNames"
        | "not"
        | "if"
        | "then"
        | "else" => vec![value],
        _ => Vec::new(),
    }
}

/// The search for a property that tells the alternatives of one list apart.
struct AlternativeSearch<'s, 'm> {
    meter: &'m CompileMeter,
    /// What may still be taken free of charge.
    free: usize,
    /// The number of `properties` in all alternatives.
    maps: usize,
    names: HashMap<&'s str, NameUse>,
}

/// What the alternatives say about one property.
#[derive(Default)]
struct NameUse {
    mentions: usize,
    /// The alternatives that list its values.
    lists: HashSet<usize>,
    /// The lengths of the distinct lists.
    lengths: HashMap<*const Value, usize>,
    /// The values that are listed under `not`.
    excluded: usize,
}

impl<'s> AlternativeSearch<'s, '_> {
    /// `R` is the validator's resolver, whose type has no public name.
    fn charge<R>(
        mut self,
        alternatives: &[&'s Value],
        resolver: &R,
        enter: impl Fn(&R, &Value) -> Option<R>,
        follow: impl Fn(&R, &str) -> Option<(&'s Value, R)>,
    ) -> Result<(), SchemaError> {
        for (number, alternative) in alternatives.iter().enumerate() {
            // Each entry has its depth, the property that it describes, and whether it is under `not`.
            let mut open = Vec::from_iter(enter(resolver, alternative).map(|at| (*alternative, at, 0, None, false)));
            while let Some((node, at, depth, property, is_excluded)) = open.pop() {
                let reference = node.get("$ref").and_then(Value::as_str);
                let bytes = if property.is_none() { EXPANSION_BYTES } else { ENTRY_BYTES };
                self.spend(bytes + reference.map_or(0, |reference| EXPANSION_BYTES / 4 + reference.len()))?;
                if depth > EXPANDED_DEPTH_MAX {
                    continue;
                }
                let target = reference.and_then(|reference| follow(&at, reference));
                open.extend(target.map(|(to, at)| (to, at, depth + 1, property, is_excluded)));
                let inner = |part: &'s Value, depth, property, is_excluded| {
                    enter(&at, part).map(|at| (part, at, depth, property, is_excluded))
                };
                if let Some(name) = property {
                    open.extend(node.get("not").and_then(|part| inner(part, depth + 1, property, true)));
                    self.note_values(name, node, (!is_excluded).then_some(number))?;
                    continue;
                }
                let member = |keyword| node.get(keyword).into_iter().flat_map(children);
                open.extend(member("allOf").filter_map(|part| inner(part, depth + 1, None, false)));
                let properties = node.get("properties").and_then(Value::as_object);
                self.maps += usize::from(properties.is_some());
                let properties = properties.into_iter().flatten().map(|(name, part)| (name.as_str(), part));
                open.extend(properties.clone().filter_map(|(name, part)| inner(part, 0, Some(name), false)));
                for name in properties.map(|(name, _)| name).chain(member("required").filter_map(Value::as_str)) {
                    self.spend(ENTRY_BYTES + name.len())?;
                    self.names.entry(name).or_default().mentions += 1;
                }
            }
        }
        // Each shared name is looked up in every map. For the chosen one, each value gets all alternatives without a list.
        let shared = self.names.values().filter(|name| name.mentions > 1);
        let table = |name: &NameUse| {
            let (values, open) = (name.lengths.values().sum::<usize>(), alternatives.len() - name.lists.len());
            values.saturating_mul(open).saturating_mul(size_of::<usize>() + name.excluded)
        };
        let largest = shared.clone().filter(|name| name.lists.len() > 1).map(table).max().unwrap_or(0);
        let lookups = shared.count().saturating_mul(self.maps + alternatives.len());
        self.spend(largest.saturating_add(lookups.saturating_mul(ENTRY_BYTES / 4)))
    }

    /// Notes the values that `node` lists for a property. `alternative` is `None` if they are excluded.
    fn note_values(&mut self, name: &'s str, node: &Value, alternative: Option<usize>) -> Result<(), SchemaError> {
        let listed = node.get("enum").and_then(Value::as_array).map(Vec::len);
        let Some(length) = listed.or(node.get("const").map(|_| 1)) else { return Ok(()) };
        let uses = self.names.entry(name).or_default();
        uses.lengths.insert(ptr::from_ref(node), length);
        uses.lists.extend(alternative);
        uses.excluded += if alternative.is_none() { length } else { 0 };
        self.spend(length * ENTRY_BYTES)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), SchemaError> {
        let charged = bytes.saturating_sub(self.free);
        self.free = self.free.saturating_sub(bytes);
        self.meter.spend_with(charged, ALTERNATIVES_REMEDY)
    }
}
