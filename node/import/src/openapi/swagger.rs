//! Converts what a Swagger 2.0 document says about requests to OpenAPI 3.0, so that they can be validated.

use super::{HOPS_MAX, METHODS, bundle};
use crate::budget::ImportBudget;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The members of a parameter that are not part of its schema.
const OWN: [&str; 6] = ["name", "in", "required", "collectionFormat", "allowEmptyValue", "description"];

/// The OpenAPI document. Its paths have no base path, and its responses are not described.
pub fn to_openapi(swagger: &Value, budget: &ImportBudget) -> Value {
    let (mut paths, mut first_of_shapes) = (Map::new(), BTreeMap::new());
    for (path, item) in members(swagger.get("paths")).filter(|(path, _)| path.starts_with('/')) {
        // OpenAPI 3 has no two paths that differ only in the names of their parameters.
        let pieces = || path.split(['{', '}']);
        let first: &String = first_of_shapes.entry(pieces().step_by(2).collect::<Vec<_>>()).or_insert(path);
        let names: BTreeMap<&str, &str> = pieces().zip(first.split(['{', '}'])).skip(1).step_by(2).collect();
        let item = resolved(swagger, item);
        let Value::Object(operations) = paths.entry(first).or_insert_with(|| json!({})) else { continue };
        for (method, one) in members(Some(item)).filter(|(method, _)| METHODS.contains(&method.as_str())) {
            operations.entry(method).or_insert_with(|| operation(swagger, item, one, &names, budget));
        }
    }
    let mut document = Map::from_iter([
        ("openapi".to_owned(), json!("3.0.3")),
        ("info".to_owned(), json!({ "title": "Converted from Swagger 2.0", "version": "1" })),
        ("paths".to_owned(), Value::Object(paths)),
    ]);
    // References to schemas stay valid.
    for key in ["definitions", "x-bundled"] {
        document.extend(swagger.get(key).map(|schemas| (key.to_owned(), schemas.clone())));
    }
    let mut document = Value::Object(document);
    let Ok(()) = bundle::each_object::<std::convert::Infallible>(&mut document, &mut |schema| {
        if schema.get("x-nullable") == Some(&json!(true)) {
            schema.insert("nullable".to_owned(), json!(true));
        }
        schema.retain(|key, value| key != "discriminator" && (key != "type" || value != "file"));
        Ok(())
    });
    document
}

/// `names` has the new name of each path parameter.
fn operation(
    swagger: &Value,
    item: &Value,
    operation: &Value,
    names: &BTreeMap<&str, &str>,
    budget: &ImportBudget,
) -> Value {
    let listed = [item, operation].into_iter().flat_map(|owner| items(owner.get("parameters")));
    let (mut parameters, mut body, mut has_form) = (Map::new(), None, false);
    for parameter in listed.map(|one| resolved(swagger, one)).take_while(|one| budget.spend(4, one.to_string().len())) {
        match parameter.get("in").and_then(Value::as_str).unwrap_or_default() {
            "body" => body = Some(parameter),
            "formData" => has_form = true,
            // An operation's parameter replaces that of its path.
            place => drop(
                parameters.insert(format!("{place} {:?}", parameter.get("name")), converted(parameter, place, names)),
            ),
        }
    }
    let mut fields = Map::new();
    fields.insert("parameters".to_owned(), parameters.into_values().collect());
    if body.is_some() || has_form {
        let mut types: Vec<&str> =
            items(operation.get("consumes").or_else(|| swagger.get("consumes"))).filter_map(Value::as_str).collect();
        if has_form {
            types.extend(["application/x-www-form-urlencoded", "multipart/form-data"]);
        } else if types.is_empty() {
            types.push("application/json");
        }
        let media =
            body.and_then(|body| body.get("schema")).map_or_else(|| json!({}), |schema| json!({ "schema": schema }));
        let types = types.into_iter().take_while(|name| budget.spend(4, name.len() + media.to_string().len()));
        let content: Value = types.map(|name| (name, media.clone())).collect();
        let is_required = body.is_some_and(|body| body.get("required") == Some(&json!(true)));
        fields.insert("requestBody".to_owned(), json!({ "required": is_required, "content": content }));
    }
    fields.insert("responses".to_owned(), json!({ "default": {} }));
    Value::Object(fields)
}

/// A parameter in the path, the query or a header.
fn converted(parameter: &Value, place: &str, names: &BTreeMap<&str, &str>) -> Value {
    let (own, schema): (Vec<_>, Vec<_>) = members(Some(parameter))
        .map(|(key, value)| (key.clone(), value.clone()))
        .partition(|(key, _)| OWN.contains(&key.as_str()));
    let mut fields: Map<String, Value> = own.into_iter().filter(|(key, _)| key != "collectionFormat").collect();
    let new = parameter.get("name").and_then(Value::as_str).and_then(|name| names.get(name));
    fields.extend(new.filter(|_| place == "path").map(|name| ("name".to_owned(), json!(name))));
    let is_list = parameter.get("type") == Some(&json!("array"));
    let format = parameter.get("collectionFormat").and_then(Value::as_str).unwrap_or("csv");
    let style = match (place, format) {
        ("query", "csv" | "multi") => Some("form"),
        ("query", "ssv") => Some("spaceDelimited"),
        ("query", "pipes") => Some("pipeDelimited"),
        (_, "csv") => Some("simple"),
        _ => None,
    };
    if let Some(style) = style.filter(|_| is_list) {
        fields.extend([("style".to_owned(), json!(style)), ("explode".to_owned(), json!(format == "multi"))]);
    }
    // OpenAPI 3 has no such list, so it counts as text.
    let schema = if is_list && style.is_none() { json!({ "type": "string" }) } else { schema.into_iter().collect() };
    fields.insert("schema".to_owned(), schema);
    Value::Object(fields)
}

fn resolved<'v>(root: &'v Value, value: &'v Value) -> &'v Value {
    let target = |value: &&'v Value| root.pointer(value.get("$ref")?.as_str()?.strip_prefix('#')?);
    std::iter::successors(Some(value), target).take(HOPS_MAX).last().unwrap_or(value)
}

fn members(value: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    value.and_then(Value::as_object).into_iter().flatten()
}

fn items(value: Option<&Value>) -> impl Iterator<Item = &Value> {
    value.and_then(Value::as_array).into_iter().flatten()
}
