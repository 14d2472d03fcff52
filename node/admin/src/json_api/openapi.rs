//! Generates the OpenAPI 3.1 document of the JSON API from the proto files and their comments.

use machine::operator::Role;
use proto::{
    Method,
    describe::{FieldDescription, FieldKind, MessageDescription, MethodDescription, SERVICES},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The top-level description of the API.
const ABOUT: &str = "The admin API of a Quorate cluster, as JSON. Every node serves it on its cluster port, over \
    mutual TLS with an operator certificate. A write is a POST with a JSON body, and completes once the nodes enforce \
    it. Every other request is a GET. Times are milliseconds since the Unix epoch.";

/// The complete OpenAPI document for these paths.
pub(super) fn document(
    methods: &BTreeMap<String, &'static MethodDescription>,
    role: fn(Method) -> Option<(Role, bool)>,
) -> Value {
    let mut schemas = BTreeMap::new();
    let mut paths = Map::new();
    for (path, method) in methods {
        let verb = if method.is_safe { "get" } else { "post" };
        paths.insert(path.clone(), json!({ verb: operation(method, role(method.method), &mut schemas) }));
    }
    schemas.insert("Problem".to_owned(), problem());
    let tags = SERVICES.iter().map(|service| json!({ "name": service.name, "description": service.comment }));
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Quorate admin API", "version": "1", "description": ABOUT },
        "servers": [{ "url": "/" }],
        "security": [{ "certificate": [] }],
        "tags": tags.collect::<Vec<_>>(),
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "certificate": { "type": "mutualTLS", "description": "The certificate of an operator." }
            }
        }
    })
}

fn operation(method: &MethodDescription, role: Option<(Role, bool)>, schemas: &mut BTreeMap<String, Value>) -> Value {
    let service = SERVICES.iter().find(|service| service.methods.iter().any(|one| one.method == method.method));
    let service = service.map_or("", |service| service.name);
    let role = role.map_or(String::new(), |(role, admits_provisioners)| {
        let or = if admits_provisioners { " or provisioner" } else { "" };
        format!("Needs the role {}{or}.", role.as_str())
    });
    let description = [method.comment, &role].join(" ");
    let mut operation = json!({
        "operationId": format!("{service}{}", method.name),
        "tags": [service],
        "summary": format!("{service}: {}", words(method.name)),
        "description": description.trim(),
        "responses": {
            "200": { "description": "Done.", "content": content(method, schemas) },
            "default": {
                "description": "Refused.",
                "content": { "application/problem+json": { "schema": { "$ref": "#/components/schemas/Problem" } } }
            }
        }
    });
    if method.is_safe {
        let parameters = method.request.fields.iter().map(|field| {
            json!({
                "name": field.name, "in": "query", "description": field.comment,
                "schema": schema(field, SchemaDirection::Request, &mut BTreeMap::new())
            })
        });
        put(&mut operation, "parameters", parameters.collect::<Value>());
    } else {
        let schema = reference(method.request, SchemaDirection::Request, schemas);
        let body = json!({ "required": true, "content": { "application/json": { "schema": schema } } });
        put(&mut operation, "requestBody", body);
    }
    operation
}

fn put(object: &mut Value, name: &str, value: impl Into<Value>) {
    if let Value::Object(object) = object {
        object.insert(name.to_owned(), value.into());
    }
}

/// Splits a name into words: `SetConsumerEnabled` becomes "set consumer enabled".
fn words(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// Whether messages of this type are chunks of one file. Only gRPC clients get their further fields.
pub(super) fn is_octets(message: &MessageDescription) -> bool {
    matches!(message.fields, [FieldDescription { name: "data", kind: FieldKind::Bytes, .. }, ..])
}

fn content(method: &MethodDescription, schemas: &mut BTreeMap<String, Value>) -> Value {
    if !method.method.is_server_streaming() {
        return json!({ "application/json": { "schema": reference(method.response, SchemaDirection::Response, schemas) } });
    }
    if is_octets(method.response) {
        return json!({ "application/octet-stream": {} });
    }
    reference(method.response, SchemaDirection::Response, schemas);
    let each = format!("Each line is one {}.", method.response.name);
    json!({ "application/x-ndjson": { "schema": { "type": "string", "description": each } } })
}

/// Requests may not contain unknown fields. Responses contain every field that has a default, and may contain more.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaDirection {
    Request,
    Response,
}

/// Returns a `$ref` to a message's schema, and adds the schema to `schemas`. No message is used in both requests and
/// responses.
fn reference(message: &MessageDescription, direction: SchemaDirection, schemas: &mut BTreeMap<String, Value>) -> Value {
    if !schemas.contains_key(message.name) {
        schemas.insert(message.name.to_owned(), Value::Null);
        let properties: Map<String, Value> =
            message.fields.iter().map(|field| (field.name.to_owned(), schema(field, direction, schemas))).collect();
        let mut object = json!({ "type": "object", "description": message.comment, "properties": properties });
        match direction {
            SchemaDirection::Request => put(&mut object, "additionalProperties", false),
            SchemaDirection::Response => {
                let is_message = |field: &FieldDescription| matches!(field.kind, FieldKind::Message(_));
                let always = message
                    .fields
                    .iter()
                    .filter(|field| field.is_repeated || !(field.is_optional || is_message(field)));
                put(&mut object, "required", always.map(|field| field.name).collect::<Value>());
            }
        }
        schemas.insert(message.name.to_owned(), object);
    }
    json!({ "$ref": format!("#/components/schemas/{}", message.name) })
}

fn schema(field: &FieldDescription, direction: SchemaDirection, schemas: &mut BTreeMap<String, Value>) -> Value {
    let one = match field.kind {
        FieldKind::Text => json!({ "type": "string" }),
        FieldKind::Bytes => json!({
            "type": "string", "contentEncoding": "base64",
            "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
        }),
        FieldKind::Bool => json!({ "type": "boolean" }),
        FieldKind::U32 => json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
        FieldKind::U64 => json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }),
        FieldKind::I64 => json!({ "type": "integer", "minimum": i64::MIN, "maximum": i64::MAX }),
        FieldKind::TextMap => {
            let number = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
            let value = match direction {
                SchemaDirection::Request => json!({ "anyOf": [{ "type": "string" }, number] }),
                SchemaDirection::Response => json!({ "type": "string" }),
            };
            json!({ "type": "object", "additionalProperties": value })
        }
        FieldKind::Message(message) => reference(message, direction, schemas),
    };
    let mut whole = if field.is_repeated { json!({ "type": "array", "items": one }) } else { one };
    if !field.comment.is_empty() {
        put(&mut whole, "description", field.comment);
    }
    whole
}

/// The schema of the errors that `problem.rs` writes.
fn problem() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    json!({
        "type": "object",
        "description": "Problem details of a rejected request (RFC 9457).",
        "properties": {
            "type": text("Stable, for scripts: not_found, already_exists, conflict, invalid, not_permitted, no_leader…"),
            "title": text("The reason phrase of the HTTP status."),
            "status": { "type": "integer" },
            "detail": text("A description of the problem."),
            "hint": text("A suggested remedy."),
            "places": {
                "type": "array",
                "description": "The locations of errors in resource files.",
                "items": {
                    "type": "object",
                    "properties": {
                        "file": text("The file name, as the client sent it."),
                        "line": { "type": "integer" },
                        "column": { "type": "integer" },
                        "field": text("`routes.orders.upstream`"),
                        "message": text("The error at this location.")
                    },
                    "required": ["message"]
                }
            },
            "cluster_wall_ms": {
                "type": "integer",
                "description": "The cluster's time, for a client whose own clock is wrong."
            },
            "ask": {
                "type": "array",
                "items": { "type": "string" },
                "description": "Other nodes that can serve this request."
            }
        },
        "required": ["type", "title", "status", "detail"]
    })
}
