//! Schema validation of requests: which are accepted, rejected or only reported, on every node of a cluster.

use crate::shared::{ctl, dev};
use std::process::Command;
use tests::{
    Answer, Upstream,
    client::{call, get},
    eventually, programs,
    upstream::Reply,
};

/// A sensitive value that error responses must never echo.
const PRIVATE: &str = "4111-1111";

/// An upstream that echoes the request body.
fn mirror() -> Upstream {
    Upstream::with(|seen| Reply {
        headers: vec![("content-type", "application/json".into())],
        body: seen.body.clone(),
        ..Reply::default()
    })
}

fn post(node: u64, path: &str, media: &str, body: &str) -> Answer {
    let call = call("POST", path).host("validated.test").header("content-type", media);
    dev().client(node).send(call.body(body.to_owned()))
}

fn resources(upstream: &Upstream) -> String {
    format!(
        r#"
upstreams: {{ validated: {{ targets: ["{}"] }} }}
schemas:
  validated:
    type: object
    required: [id]
    properties: {{ id: {{ type: integer }}, card: {{ type: string, maxLength: 4 }}, tags: {{ type: array, items: {{ type: string }} }} }}
routes:
  validated: {{ hosts: [validated.test], paths: ["/strict"], upstream: validated, authenticate: [none], validate: {{ body: validated }} }}
  reported:
    {{ hosts: [validated.test], paths: ["/reported"], upstream: validated, authenticate: [none], validate: {{ body: validated, mode: report }} }}
"#,
        upstream.url()
    )
}

#[test]
fn only_bodies_that_the_schema_permits_reach_the_upstream() {
    let upstream = mirror();
    ctl().apply(&resources(&upstream));
    let json = "application/json";
    for node in 1..=3 {
        // Small bodies are validated on the worker thread, large ones on a separate thread.
        for padding in [0, 40_000] {
            let body = format!("{{ \"id\" :7.0e0,\"tags\":[ \"\\u00e9\"{} ] }}\n", " ".repeat(padding));
            assert_eq!(post(node, "/strict", json, &body).ok().text(), body, "node {node}");
        }
        let wrong = format!("{{\"id\": 7, \"card\": \"{PRIVATE}\"}}");
        let refused = post(node, "/strict", json, &wrong);
        let problem = refused.problem(400, "invalid-body");
        assert_eq!(problem["errors"][0]["pointer"], "/card", "{problem}");
        assert!(!refused.text().contains(PRIVATE), "{refused}");
    }
    let seen = upstream.seen().len();

    // Duplicate JSON keys are rejected, because two parsers could pick different values.
    let rule = |body: &str| post(1, "/strict", json, body).problem(400, "invalid-body")["errors"][0]["rule"].clone();
    assert_eq!(rule(r#"{"id": 7, "\u0069d": 8}"#), "duplicate");
    assert_eq!(rule(&format!("{{\"id\": 7, \"tags\": {}", "[".repeat(500_000))), "depth");
    assert_eq!(rule(&format!("{{\"id\": 7, \"tags\": [{}1]}}", "1,".repeat(500_000))), "type");
    post(1, "/strict", json, &format!("{{\"id\": 7{}}}", " ".repeat(1 << 20))).problem(413, "request-too-large");
    post(1, "/strict", "text/plain", r#"{"id": 7}"#).problem(415, "unsupported-media-type");
    post(1, "/strict", json, "").problem(400, "invalid-body");
    assert_eq!(upstream.seen().len(), seen, "invalid bodies must not reach the upstream");
    dev().client(1).send(get("/strict").host("validated.test")).ok();
}

#[test]
fn a_route_in_report_mode_forwards_invalid_requests_and_counts_them() {
    let upstream = mirror();
    let file = resources(&upstream).replace("validated", "counted");
    ctl().apply(&file.replace("reported", "counted-report"));
    let call = call("POST", "/counted-report").host("counted.test").header("content-type", "application/json");
    assert_eq!(dev().client(2).send(call.body("{\"id\": \"x\"}")).ok().text(), "{\"id\": \"x\"}");
    eventually("the metrics count the violation", || {
        let metrics = dev().ops(2).send(get("/metrics")).ok().text();
        let mut counts = metrics.lines().filter(|line| line.starts_with("quorate_invalid_requests_total{"));
        let is_counted = |line: &str| {
            ["route=\"counted-report\"", "mode=\"report\"", "reason=\"schema\""]
                .iter()
                .all(|label| line.contains(label))
                && line.ends_with(" 1")
        };
        if counts.any(is_counted) { Ok(()) } else { Err(metrics) }
    });
}

#[test]
fn schemas_are_applied_listed_and_deleted_like_other_resources() {
    let ctl = ctl();
    let route =
        r#"{ hosts: [listed.test], paths: [/x], upstream: listed, authenticate: [none], validate: { body: listed } }"#;
    let file = |schema: &str| {
        format!(
            "upstreams: {{ listed: {{ targets: ['http://127.0.0.1:1'] }} }}\nschemas: {{ listed: {schema} }}\nroutes: {{ listed: {route} }}\n"
        )
    };
    let refused =
        ctl.run_file("apply", &file("{ properties: { id: { $ref: 'https://elsewhere.test/id.json' } } }"), &[]);
    assert!(refused.code == 1 && refused.to_string().contains("nothing is fetched"), "{refused}");

    ctl.apply(&file("{ title: A listed thing, type: object }"));
    let listed = ctl.run(["schemas", "list"]);
    assert!(listed.code == 0 && listed.stdout.contains("A listed thing"), "{listed}");
    assert_eq!(ctl.json(["schemas", "get", "listed"])["spec"]["type"], "object");
    let refused = ctl.run_json(["schemas", "delete", "listed"]).refused(1);
    assert!(refused.to_string().contains("routes.listed.validate.body"), "{refused}");
    ctl.json(["routes", "delete", "listed"]);
    ctl.json(["schemas", "delete", "listed"]);
}

const API: &str = r##"
openapi: 3.0.3
info: { title: Shop, version: "1" }
servers: [ { url: "https://api.example.com/v1" } ]
paths:
  /orders/{id}:
    parameters: [ { name: id, in: path, required: true, schema: { type: integer } } ]
    get:
      parameters: [ { name: size, in: query, schema: { type: integer, maximum: 100 } } ]
      responses: { 200: { description: the order } }
    put:
      requestBody: { required: true, content: { application/json: { schema: { $ref: "#/components/schemas/Order" } } } }
      responses: { 204: { description: done } }
  /orders/{id}/note:
    put:
      requestBody: { required: true, content: { application/json: { schema: { type: object } } } }
      responses:
        2XX: { description: the note, content: { application/json: { schema: { required: [text], properties: { text: { type: string } } } } } }
components:
  schemas:
    Order:
      type: object
      required: [id, note]
      properties: { id: { type: integer, readOnly: true }, note: { type: string, nullable: true, maxLength: 4 } }
"##;

#[test]
#[ignore = "nodes"]
fn requests_that_an_api_does_not_describe_are_refused() {
    let upstream = mirror();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("openapi.yaml"), API).unwrap();
    let file = folder.path().join("shop.yaml");
    let resources = format!(
        r#"
upstreams: {{ described: {{ targets: ["{}"] }} }}
apis: {{ described: {{ file: openapi.yaml }} }}
routes:
  described: {{ hosts: [described.test], paths: ["/v1/{{*rest}}"], upstream: described, authenticate: [none], validate: {{ api: described }} }}
"#,
        upstream.url()
    );
    std::fs::write(&file, resources).unwrap();
    ctl().json(["apply", "-f", file.to_str().unwrap()]);
    for node in 1..=3 {
        let send = |method: &str, target: &str, body: &str| {
            let call = call(method, target).host("described.test").header("content-type", "application/json");
            dev().client(node).send(call.body(body.to_owned()))
        };
        send("GET", "/v1/orders/7?size=10&other=1", "").ok();
        assert_eq!(send("PUT", "/v1/orders/7", r#"{"note": null}"#).ok().text(), r#"{"note": null}"#);

        let problem = send("GET", "/v1/orders/7?size=1000", "").problem(400, "invalid-parameter");
        let told =
            r#"[{"in":"query","parameter":"size","pointer":"","rule":"maximum","detail":"must be at most 100"}]"#;
        assert_eq!(problem["errors"].to_string(), told);
        send("GET", "/v1/orders/seven", "").problem(400, "invalid-parameter");
        let refused = send("PUT", "/v1/orders/7", &format!("{{\"note\": \"{PRIVATE}\"}}"));
        let problem = refused.problem(400, "invalid-body");
        assert!(problem["errors"][0]["pointer"] == "/note" && !refused.text().contains(PRIVATE), "{refused}");
        send("GET", "/v1/customers", "").problem(404, "no-route");
        assert_eq!(send("DELETE", "/v1/orders/7", "").header("allow"), Some("GET, PUT"));
    }
    // The upstream echoes the request body, so the test can produce both valid and invalid responses.
    let described = |responses: &str| {
        let text = std::fs::read_to_string(&file).unwrap();
        let text =
            text.replace("validate: { api: described", &format!("validate: {{ api: described, responses: {responses}"));
        let checked = folder.path().join(format!("{responses}.yaml"));
        std::fs::write(&checked, text.replace("apis:", "#apis:")).unwrap();
        ctl().json(["apply", "-f", checked.to_str().unwrap()]);
    };
    let put = |node: u64, body: &str| {
        let call = call("PUT", "/v1/orders/7/note").host("described.test").header("content-type", "application/json");
        dev().client(node).send(call.body(body.to_owned()))
    };
    described("report");
    assert_eq!(put(1, r#"{"text": 7}"#).ok().text(), r#"{"text": 7}"#);
    eventually("the metrics count the violation", || {
        let metrics = dev().ops(1).send(get("/metrics")).ok().text();
        let counted = r#"quorate_invalid_responses_total{route="described",mode="report",reason="schema"} 1"#;
        if metrics.contains(counted) { Ok(()) } else { Err(metrics) }
    });
    described("block");
    for padding in [0, 40_000] {
        let good = format!(r#"{{"text": "good"{}}}"#, " ".repeat(padding));
        assert_eq!(put(2, &good).ok().text(), good);
        let refused = put(2, &good.replace("\"good\"", "7"));
        refused.problem(502, "upstream-unavailable");
        assert!(!refused.text().contains("text"), "{refused}");
    }

    // The stored resource contains the OpenAPI document itself, not the file name.
    let exported = ctl().run(["apis", "get", "described"]);
    assert!(exported.stdout.contains("maximum: 100"), "{exported}");

    std::fs::write(folder.path().join("openapi.yaml"), API.replace("schemas/Order\"", "schemas/None\"")).unwrap();
    let refused = ctl().run(["apply", "-f", file.to_str().unwrap()]);
    assert!(refused.code == 1 && refused.stderr.contains("openapi.yaml:12:"), "{refused}");
}

/// The API for schemathesis: it has path, query, header and body inputs, and uses most schema keywords.
const CATALOGUE: &str = r##"
openapi: 3.1.0
info: { title: Catalogue, version: "1" }
servers: [ { url: /catalogue } ]
paths:
  /items:
    get:
      parameters:
        - { name: page, in: query, schema: { type: integer, minimum: 1, maximum: 1000 } }
        - { name: sort, in: query, schema: { enum: [price, name] } }
        - { name: ids, in: query, explode: false, schema: { type: array, items: { type: integer }, maxItems: 5 } }
        - { name: X-Shard, in: header, required: true, schema: { type: integer, minimum: 0 } }
      responses: { "200": { description: found } }
    post:
      requestBody: { required: true, content: { application/json: { schema: { $ref: "#/components/schemas/Item" } } } }
      responses: { "201": { description: made } }
  /items/{id}:
    parameters: [ { name: id, in: path, required: true, schema: { type: integer, minimum: 1 } } ]
    get: { responses: { "200": { description: found } } }
    patch:
      requestBody: { required: true, content: { application/merge-patch+json: { schema: { $ref: "#/components/schemas/Part" } } } }
      responses: { "200": { description: changed } }
components:
  schemas:
    Item:
      type: object
      additionalProperties: false
      required: [name, price]
      properties:
        name: { type: string, minLength: 1, maxLength: 20, pattern: "^[a-z ]+$" }
        price: { type: number, exclusiveMinimum: 0 }
        tags: { type: array, uniqueItems: true, maxItems: 3, items: { type: string } }
        made: { type: string, format: date }
        size: { oneOf: [ { type: integer }, { type: object, required: [width], properties: { width: { type: integer } } } ] }
    Part: { type: object, minProperties: 1, additionalProperties: false, properties: { price: { type: [number, "null"] } } }
"##;

/// Schemathesis, a third-party tool, generates valid and invalid requests from the same OpenAPI document.
#[test]
#[ignore = "tools"]
fn schemathesis_finds_no_wrongly_accepted_or_refused_request() {
    let Some(program) = programs::installed("schemathesis") else { return };
    let upstream = mirror();
    let folder = tempfile::tempdir().unwrap();
    let document = folder.path().join("catalogue.yaml");
    std::fs::write(&document, CATALOGUE).unwrap();
    let file = folder.path().join("resources.yaml");
    let resources = format!(
        r#"
upstreams: {{ catalogue: {{ targets: ["{}"] }} }}
apis: {{ catalogue: {{ file: catalogue.yaml }} }}
routes:
  catalogue: {{ hosts: [127.0.0.1], paths: ["/catalogue/{{*rest}}"], upstream: catalogue, authenticate: [none], validate: {{ api: catalogue }} }}
"#,
        upstream.url()
    );
    std::fs::write(&file, resources).unwrap();
    ctl().json(["apply", "-f", file.to_str().unwrap()]);
    let ran = Command::new(&program)
        .args(["run", "--url", &format!("http://{}/catalogue", dev().ready().nodes[0].gateway)])
        .args(["--checks", "not_a_server_error,negative_data_rejection,positive_data_acceptance,missing_required_header,unsupported_method"])
        .args(["--phases", "coverage,fuzzing", "--max-examples", "25", "--seed", "1", "--workers", "1"])
        .arg(&document)
        .current_dir(&folder)
        .output()
        .expect("schemathesis runs");
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{said}\n{}", String::from_utf8_lossy(&ran.stderr));
    assert!(upstream.seen().len() > 50, "{said}");
}
