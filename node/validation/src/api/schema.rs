//! Converts the schemas of an OpenAPI document to JSON Schema 2020-12, each bundled with everything that it references.
//! Keywords specific to OpenAPI 3.0 (`nullable`, `exclusiveMinimum: true`) are translated.

use super::place::{DocumentNode, HOPS_MAX};
use crate::{APPLICATORS_MAX, BodySchema, SchemaError};
use serde_json::{Map, Value, json};
use std::{collections::HashMap, sync::Arc};

/// Maximum values across all schemas, each counted with everything that it references. A value takes a few hundred
/// bytes on every node.
const VALUES_MAX: usize = 200_000;
/// Maximum schemas that are searched for `readOnly` or `writeOnly`, among those that `allOf` combines.
const PARTS_MAX: usize = 16;

/// Annotation keywords, which do not affect validation.
const NOTES: [&str; 14] = [
    "$comment",
    "$schema",
    "contentEncoding",
    "contentMediaType",
    "default",
    "deprecated",
    "description",
    "discriminator",
    "example",
    "examples",
    "externalDocs",
    "title",
    "writeOnly",
    "xml",
];
/// Unsupported keywords that define or use other identifiers for parts of the document.
const NAMING: [&str; 7] =
    ["$anchor", "$dynamicAnchor", "$dynamicRef", "$id", "$recursiveAnchor", "$recursiveRef", "$vocabulary"];

/// The sender of the message that a schema describes. Some properties are sent by one side only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageSide {
    Client,
    Server,
}

impl MessageSide {
    /// The keyword that marks properties which this side does not send.
    const fn unsent(self) -> &'static str {
        match self {
            Self::Client => "readOnly",
            Self::Server => "writeOnly",
        }
    }
}

/// Compiles schemas, each of them once.
#[derive(Debug)]
pub(super) struct SchemaCompiler<'d> {
    is_3_0: bool,
    sender: MessageSide,
    /// Compiled schemas, by JSON pointer.
    compiled: HashMap<String, Arc<BodySchema>>,
    /// How many more values may be compiled.
    left: usize,
    /// The same for [`Self::apart`].
    left_apart: usize,
    /// Whether a search of [`Self::apart`] is running.
    is_apart: bool,
    /// The current schema, followed by the schemas that it references.
    definitions: Vec<DocumentNode<'d>>,
}

impl<'d> SchemaCompiler<'d> {
    pub(super) fn new(is_3_0: bool, sender: MessageSide) -> Self {
        Self {
            is_3_0,
            sender,
            compiled: HashMap::new(),
            left: VALUES_MAX,
            left_apart: VALUES_MAX,
            is_apart: false,
            definitions: Vec::new(),
        }
    }

    /// Compiles the schema at this node.
    pub(super) fn compile(&mut self, schema: &DocumentNode<'d>) -> Result<Arc<BodySchema>, SchemaError> {
        // Many bodies are just a reference, often to the same schema. Follow it so that the cache is used.
        let mut schema = schema.clone();
        for _ in 0..HOPS_MAX {
            let is_alone = self.is_3_0 || schema.object().is_some_and(|fields| fields.len() == 1);
            let Some(reference) = schema.text("$ref").filter(|_| is_alone) else { break };
            schema = schema.target(reference)?;
        }
        if let Some(compiled) = self.compiled.get(&schema.pointer) {
            return Ok(Arc::clone(compiled));
        }
        let (pointer, meter) = (schema.pointer.clone(), schema.meter);
        self.definitions = vec![schema];
        let mut definitions = Map::new();
        while let Some(next) = self.definitions.get(definitions.len()).cloned() {
            let translated = self.translate(&next)?;
            definitions.insert(definitions.len().to_string(), translated);
        }
        let bundle = json!({"$ref": "#/$defs/0", "$defs": definitions});
        let compiled = BodySchema::compile_within(&bundle, meter).map_err(|error| self.original(error))?;
        let compiled = Arc::new(compiled);
        self.compiled.insert(pointer, Arc::clone(&compiled));
        Ok(compiled)
    }

    /// Maps an error's location in the bundle back to the document.
    fn original(&self, error: SchemaError) -> SchemaError {
        let place = error.pointer.strip_prefix("/$defs/").and_then(|rest| {
            let (number, below) =
                rest.split_once('/').map_or((rest, String::new()), |(number, below)| (number, format!("/{below}")));
            let place = self.definitions.get(number.parse::<usize>().ok()?)?;
            Some(format!("{}{below}", place.pointer))
        });
        let whole = || self.definitions.first().map(|place| place.pointer.clone()).unwrap_or_default();
        SchemaError { pointer: place.unwrap_or_else(whole), message: error.message }
    }

    /// Adds a reference's target to the bundle and returns the rewritten reference.
    fn definition(&mut self, place: &DocumentNode<'d>, reference: &str) -> Result<Value, SchemaError> {
        let target = place.target(reference)?;
        let known = self.definitions.iter().position(|known| std::ptr::eq(known.value, target.value));
        // Each definition needs a reference, and a schema with more references than this would not compile.
        if known.is_none() && self.definitions.len() > APPLICATORS_MAX {
            return Err(place.wrong(format!("refers, directly or indirectly, to more than {APPLICATORS_MAX} schemas")));
        }
        let number = known.unwrap_or_else(|| {
            self.definitions.push(target);
            self.definitions.len() - 1
        });
        Ok(format!("#/$defs/{number}").into())
    }

    fn translate(&mut self, schema: &DocumentNode<'d>) -> Result<Value, SchemaError> {
        self.translate_part(schema, schema)
    }

    /// `whole` is the schema whose `allOf` contains this one, or else this one.
    fn translate_part(&mut self, schema: &DocumentNode<'d>, whole: &DocumentNode<'d>) -> Result<Value, SchemaError> {
        self.count(schema)?;
        let Some(fields) = schema.object() else {
            return if schema.value.is_boolean() {
                Ok(schema.value.clone())
            } else {
                Err(schema.wrong("must be a schema"))
            };
        };
        let mut translated = Map::new();
        if let Some(reference) = schema.text("$ref") {
            translated.insert("$ref".to_owned(), self.definition(schema, reference)?);
            if self.is_3_0 {
                // OpenAPI 3.0 ignores the siblings of a reference.
                return Ok(translated.into());
            }
        }
        for (name, value) in fields {
            let place = schema.below(name, value);
            let value = match name.as_str() {
                "$ref" | "readOnly" => continue,
                name if NOTES.contains(&name) || name.starts_with("x-") => continue,
                name if NAMING.contains(&name) => {
                    return Err(place.wrong(
                        "is not supported here: refer to schemas by JSON pointer, as \"#/components/schemas/NAME\"",
                    ));
                }
                "properties" | "patternProperties" | "$defs" | "definitions" | "dependentSchemas" => {
                    self.each_member(&place)?
                }
                "allOf" => self.each_item(&place, Some(whole))?,
                "anyOf" | "oneOf" | "prefixItems" => self.each_item(&place, None)?,
                "additionalProperties"
                | "unevaluatedProperties"
                | "propertyNames"
                | "items"
                | "unevaluatedItems"
                | "contains"
                | "not"
                | "if"
                | "then"
                | "else" => self.translate(&place)?,
                "required" => sent_by(self.sender, schema, whole, value)?,
                _ => {
                    self.left = self.left.saturating_sub(value.as_array().map_or(0, Vec::len));
                    value.clone()
                }
            };
            translated.insert(name.clone(), value);
        }
        if self.is_3_0 {
            translated = from_3_0(translated);
        }
        Ok(translated.into())
    }

    /// Counts one value against the size limit.
    pub(super) fn count(&mut self, place: &DocumentNode<'_>) -> Result<(), SchemaError> {
        self.left = self.left.checked_sub(1).ok_or_else(|| {
            place.wrong(format!(
                "the schemas of this document are too large: the maximum is {VALUES_MAX} values, \
                 including referenced schemas"
            ))
        })?;
        Ok(())
    }

    /// Runs a search that a stored document may never have passed, with a count that all such searches share. If that
    /// runs out, a new document is rejected, and a stored one loads without the result.
    pub(super) fn apart<T>(
        &mut self,
        place: &DocumentNode<'_>,
        search: impl FnOnce(&mut Self) -> Result<T, SchemaError>,
    ) -> Result<Option<T>, SchemaError> {
        if self.is_apart {
            return search(self).map(Some);
        }
        std::mem::swap(&mut self.left, &mut self.left_apart);
        self.is_apart = true;
        let found = search(self);
        self.is_apart = false;
        std::mem::swap(&mut self.left, &mut self.left_apart);
        if self.left_apart == 0 {
            place.meter.spend_with(crate::budget::DOCUMENT_BYTES_MAX, "simplify the schemas of parameters")?;
        }
        Ok(found.ok())
    }

    fn each_member(&mut self, schemas: &DocumentNode<'d>) -> Result<Value, SchemaError> {
        let members = schemas.clone().members().map(|(name, place)| Ok((name.clone(), self.translate(&place)?)));
        Ok(Value::Object(members.collect::<Result<_, _>>()?))
    }

    fn each_item(
        &mut self,
        schemas: &DocumentNode<'d>,
        whole: Option<&DocumentNode<'d>>,
    ) -> Result<Value, SchemaError> {
        let Some(items) = schemas.value.as_array() else { return Err(schemas.wrong("must be a list of schemas")) };
        let items = items.iter().enumerate().map(|(index, item)| {
            let item = schemas.below(&index.to_string(), item);
            self.translate_part(&item, whole.unwrap_or(&item))
        });
        Ok(Value::Array(items.collect::<Result<_, _>>()?))
    }
}

/// Filters `required` for one side: read-only properties are required only in responses, write-only properties only in
/// requests.
fn sent_by<'d>(
    sender: MessageSide,
    schema: &DocumentNode<'d>,
    whole: &DocumentNode<'d>,
    required: &Value,
) -> Result<Value, SchemaError> {
    let Some(names) = required.as_array() else { return Ok(required.clone()) };
    let properties = schema.written("properties");
    let of_parts = Vec::from_iter(combined(whole).iter().filter_map(|part| part.written("properties")));
    let is_marked = |node: &DocumentNode<'_>| node.flag(sender.unsent()) == Some(true);
    let is_unsent = |property: &DocumentNode<'_>| is_marked(property) || combined(property).iter().any(is_marked);
    let mut kept = Vec::with_capacity(names.len());
    for name in names {
        let find = |properties: &DocumentNode<'d>| properties.written(name.as_str()?);
        let is_own_unsent = match properties.as_ref().and_then(find) {
            Some(property) => is_marked(&property) || is_unsent(&property.resolved()?),
            None => false,
        };
        if !is_own_unsent && !of_parts.iter().filter_map(find).any(|property| is_unsent(&property)) {
            kept.push(name.clone());
        }
    }
    Ok(kept.into())
}

/// A schema and the first of those that it combines by `allOf` or `$ref`. Empty if it combines none.
fn combined<'d>(whole: &DocumentNode<'d>) -> Vec<DocumentNode<'d>> {
    let combines = ["allOf", "$ref"].iter().any(|keyword| whole.value.get(keyword).is_some());
    let (mut parts, mut done) = (Vec::from_iter(combines.then(|| whole.clone())), 0);
    while let Some(part) = parts.get(done).filter(|_| parts.len() < PARTS_MAX).cloned() {
        parts.extend(part.text("$ref").and_then(|reference| part.target(reference).ok()));
        if let Some(list) = part.written("allOf") {
            let items = list.value.as_array().into_iter().flatten().take(PARTS_MAX - parts.len());
            parts.extend(items.enumerate().map(|(index, item)| list.below(&index.to_string(), item)));
        }
        done += 1;
    }
    parts
}

/// Translates the keywords specific to OpenAPI 3.0.
fn from_3_0(mut schema: Map<String, Value>) -> Map<String, Value> {
    for (exclusive, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if let Some(Value::Bool(is_exclusive)) = schema.get(exclusive) {
            let bound = if *is_exclusive { schema.remove(bound) } else { None };
            schema.remove(exclusive);
            schema.extend(bound.map(|bound| (exclusive.to_owned(), bound)));
        }
    }
    if schema.remove("nullable") != Some(Value::Bool(true)) {
        return schema;
    }
    // Strictly, a schema's other constraints override `nullable`. But authors who write it next to `allOf` or `enum`
    // intend to allow null, and most tools read it that way.
    let is_combined = ["allOf", "anyOf", "oneOf", "not"].iter().any(|name| schema.contains_key(*name));
    match schema.get_mut("type") {
        Some(kind @ Value::String(_)) if !is_combined => {
            *kind = json!([kind.take(), "null"]);
            if let Some(Value::Array(values)) = schema.get_mut("enum") {
                values.push(Value::Null);
            }
            schema
        }
        _ => Map::from_iter([("anyOf".to_owned(), json!([{"type": "null"}, schema]))]),
    }
}
