//! The JSON Schema of resource files. It accepts every file that the reader accepts.

use super::{FieldShape, FieldTable, tables};
use serde_json::{Map, Value, json};

/// The JSON Schema (draft 7, which editors support best) of resource files, as indented JSON.
#[must_use]
pub fn json_schema() -> String {
    let definitions: Map<String, Value> = tables().iter().map(|table| (table.name.to_owned(), object(table))).collect();
    let mut schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Quorate resource file",
        "allOf": [{ "$ref": "#/definitions/file" }],
        "definitions": definitions,
    });
    // The order of keys must not depend on the features of `serde_json` that other crates enable.
    schema.sort_all_objects();
    format!("{schema:#}\n")
}

fn object(table: &FieldTable) -> Value {
    let (mut properties, mut both_spellings) = (Map::new(), Map::new());
    for field in table.fields {
        let mut describe = |name: &str, description: String| {
            let mut schema = match of_shape(&field.shape) {
                // Draft 7 ignores the keywords beside a reference.
                Value::Object(schema) if !schema.contains_key("$ref") => schema,
                reference => Map::from_iter([("allOf".to_owned(), json!([reference]))]),
            };
            schema.insert("description".to_owned(), description.into());
            properties.insert(name.to_owned(), schema.into());
        };
        let default = if field.is_required { "" } else { field.default };
        let default = if default.is_empty() { String::new() } else { format!(" Default: {default}.") };
        describe(field.name, format!("{}{default}", field.description));
        if let Some(alias) = field.alias {
            describe(alias, format!("The older name of `{}`.", field.name));
            both_spellings.insert(alias.to_owned(), json!({ "not": { "required": [field.name] } }));
        }
    }
    let required: Vec<&str> = table.fields.iter().filter(|field| field.is_required).map(|field| field.name).collect();
    let mut schema = Map::from_iter([
        // The reader takes null for an empty map.
        ("type".to_owned(), if required.is_empty() { json!(["object", "null"]) } else { json!("object") }),
        ("properties".to_owned(), properties.into()),
        ("additionalProperties".to_owned(), table.others.as_ref().map_or(Value::Bool(false), of_shape)),
    ]);
    if !required.is_empty() {
        schema.insert("required".to_owned(), required.into());
    }
    if !both_spellings.is_empty() {
        schema.insert("dependencies".to_owned(), both_spellings.into());
    }
    schema.into()
}

fn of_shape(shape: &FieldShape) -> Value {
    match shape {
        FieldShape::Text | FieldShape::Name => json!({ "type": "string" }),
        FieldShape::Secret => json!({ "type": "string", "pattern": "^(secret|file|env):" }),
        FieldShape::Pem => json!({ "anyOf": [
            { "type": "string" },
            {
                "type": "object",
                "properties": { "file": { "type": "string" } },
                "required": ["file"],
                "additionalProperties": false,
            },
        ] }),
        FieldShape::Switch => json!({ "type": "boolean" }),
        FieldShape::Integer(min, max) => json!({ "type": "integer", "minimum": min, "maximum": max }),
        FieldShape::Duration => json!({ "type": "string" }),
        FieldShape::Size | FieldShape::Numeric => json!({ "type": ["string", "number"] }),
        FieldShape::Choice(values) => json!({ "enum": values }),
        FieldShape::Suggested(values) => json!({ "anyOf": [{ "enum": values }, { "type": "string" }] }),
        FieldShape::List(item) => json!({ "type": "array", "items": of_shape(item) }),
        FieldShape::Map(item) => json!({ "type": ["object", "null"], "additionalProperties": of_shape(item) }),
        FieldShape::Table(table) => json!({ "$ref": format!("#/definitions/{}", table.name) }),
        FieldShape::Either(shapes) => json!({ "anyOf": shapes.iter().map(of_shape).collect::<Vec<_>>() }),
        FieldShape::Embedded => json!({ "type": "object" }),
    }
}
