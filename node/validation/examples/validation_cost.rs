//! Measures the cost of validating a request, in microseconds of CPU time.
//!
//!     cargo run --release -p validation --example validation_cost
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use serde_json::json;
use validation::{ApiRules, BodyRule, BodySchema};

/// The same allocator as in `quorate`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let order = json!({
        "type": "object", "required": ["id", "customer"], "additionalProperties": false,
        "properties": {
            "id": {"type": "integer", "minimum": 1},
            "customer": {"type": "object", "required": ["name"], "properties": {"name": {"type": "string", "maxLength": 100}, "email": {"type": "string", "format": "email"}}},
            "items": {"type": "array", "maxItems": 100, "items": {"type": "object", "properties": {"sku": {"type": "string", "pattern": "^[A-Z]-[0-9]+$"}, "count": {"type": "integer"}}}},
        },
    });
    let one = r#"{"id":4711,"customer":{"name":"Alice Miller","email":"alice@example.com"},"items":[{"sku":"A-100","count":2}]}"#;
    let list = |count: usize| format!("[{}]", vec![one; count].join(","));
    let schema = BodySchema::compile(&order).unwrap();
    let schema_of_list = BodySchema::compile(&json!({"type": "array", "items": order})).unwrap();
    for (name, schema, body) in [
        ("one order", &schema, one.to_owned()),
        ("a list of 100", &schema_of_list, list(100)),
        ("a list of 8,000", &schema_of_list, list(8_000)),
    ] {
        let taken = measured(body.len(), || schema.check(body.as_bytes()).unwrap());
        println!("{name:24} {:8} bytes {taken:10.2} µs {:6.0} MB/s", body.len(), body.len() as f64 / taken);
    }
    // The worst known inputs. All of them must be rejected.
    for (name, body) in [
        ("hostile: deep", "[".repeat(100_000)),
        ("hostile: wide", format!("[{}1]", "1,".repeat(50_000))),
        ("hostile: a long text", format!("\"{}\"", "a".repeat(100_000))),
        (
            "hostile: many members",
            format!("{{{}\"z\":1}}", (0..9_000).map(|name| format!("\"a{name}\":1,")).collect::<String>()),
        ),
    ] {
        let taken = measured(body.len(), || drop(schema.check(body.as_bytes()).unwrap_err()));
        println!("{name:24} {:8} bytes {taken:10.2} µs {:6.0} MB/s", body.len(), body.len() as f64 / taken);
    }
    let operation = json!({
        "parameters": [
            {"name": "id", "in": "path", "required": true, "schema": {"type": "integer"}},
            {"name": "page", "in": "query", "schema": {"type": "integer", "maximum": 100}},
            {"name": "sort", "in": "query", "schema": {"enum": ["price", "name"]}},
        ],
        "requestBody": {"content": {"application/json": {"schema": order}}},
    });
    let paths: serde_json::Map<_, _> = (0..500)
        .map(|number| (format!("/things{number}/{{id}}"), json!({"get": operation, "put": operation})))
        .collect();
    let api = ApiRules::compile(&json!({"openapi": "3.1.0", "paths": paths})).unwrap();
    let taken = measured(100, || {
        let request = api.find(None, "GET", "/things250/4711").unwrap();
        request.check_parameters("page=7&sort=name", |_| std::iter::empty()).unwrap();
    });
    println!("GET by an API of 500 paths, 3 parameters     {taken:6.2} µs");
    let taken = measured(100, || {
        let request = api.find(None, "PUT", "/things250/4711").unwrap();
        request.check_parameters("", |_| std::iter::empty()).unwrap();
        let BodyRule::Json(schema) = request.body("application/json") else { unreachable!() };
        schema.check(one.as_bytes()).unwrap();
    });
    println!("PUT with a body of {} bytes                 {taken:6.2} µs", one.len());
}

/// Microseconds of CPU time per round. Takes the best of seven runs, because the machine is shared.
fn measured(bytes: usize, round: impl Fn()) -> f64 {
    let rounds = (4_000_000 / bytes).clamp(4, 20_000);
    let runs = (0..7).map(|_| {
        let start = processor_time();
        (0..rounds).for_each(|_| round());
        (processor_time() - start) / rounds as f64
    });
    runs.fold(f64::MAX, f64::min)
}

/// The CPU time of this thread so far, in microseconds.
fn processor_time() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e3
}
