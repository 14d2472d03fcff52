//! The ways to a tool's result that do not pass its group, and the credentials that reach an MCP server.

use super::{MARKER, Marked, token};
use serde_json::{Value, json};
use tests::client::{Call, call, get};

impl Marked {
    /// Applies the base route `base` and the group `people`, which has the tool of that name.
    fn server(&self, base: &str, group: &str) -> Value {
        self.cluster.ctl().apply(&format!(
            "routes:
  base: {{ paths: [/mcp], upstream: up, {base} }}
  people: {{ paths: [/mcp], upstream: up, mcp: {{ tools: [people] }}, {group} }}"
        ))
    }
}

fn message(method: &str, params: &str) -> Call {
    call("POST", "/mcp").body(format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#))
}

fn tool_call() -> Call {
    message("tools/call", r#"{"name":"people"}"#)
}

fn ways_to_a_result() -> [Call; 5] {
    [
        get("/mcp").header("last-event-id", "1"),
        message("tasks/get", r#"{"taskId":"1"}"#),
        message("tasks/result", r#"{"taskId":"1"}"#),
        message("subscriptions/listen", r#"{"notifications":{"taskIds":["1"]},"notifications":{}}"#),
        message("Subscriptions/Listen", r#"{"t\u0061sk_ids":["1"]}"#),
    ]
}

#[test]
fn a_mask_covers_the_outcome_inside_a_task() {
    let site = Marked::start();
    let outcome = json!({ "data": { "ssn": MARKER } });
    let task = json!({ "result": outcome, "error": outcome, "other": { "data": { "ssn": "shown" } } });
    site.respond(200, json!({ "result": task, "params": task, "error": outcome }));
    for paths in ["result.data.ssn, error.data.ssn", "$.result.data.ssn, $.error.**", "'*.data.ssn'"] {
        let fields = format!("policies: off, mask: [{{ fields: [{paths}] }}]");
        site.server(&format!("mcp: {{}}, {fields}"), &fields);
        for request in ways_to_a_result().into_iter().chain([tool_call()]) {
            let text = site.send(request.key(&site.key)).ok().text();
            assert!(!text.contains(MARKER) && text.contains("shown"), "{paths}: {text}");
        }
    }
}

#[test]
fn a_base_route_without_the_mask_delivers_no_result() {
    let site = Marked::start();
    site.server("mcp: {}, policies: off", "policies: off, mask: [{ fields: [ssn] }]");
    assert_eq!(ways_to_a_result().map(|request| site.send(request.key(&site.key)).status), [403; 5]);
    let of_resources = r#"{"notifications":{"resourceSubscriptions":["file:\/\/\/a"]}}"#;
    site.send(message("subscriptions/listen", of_resources).key(&site.key)).ok();
}

#[test]
fn a_result_is_unmasked_only_if_its_group_lifts_the_mask() {
    let site = Marked::start();
    let fields = "policies: off, mask: [{ fields: [ssn], unless_permitted: SEE-SSN }]";
    site.server(&format!("mcp: {{}}, {fields}"), fields);
    for (lifted_on, expected) in
        [(r#"== Route::"base""#, (403, false)), (r#"== Route::"people""#, (200, false)), ("", (200, true))]
    {
        site.policy(&format!(r#"permit(principal, action == Action::"SEE-SSN", resource {lifted_on});"#));
        for request in ways_to_a_result() {
            let response = site.send(request.key(&site.key));
            assert_eq!((response.status, response.text().contains(MARKER)), expected, "{lifted_on}");
        }
    }
}

#[test]
fn a_token_for_another_service_calls_no_tool() {
    let (site, url) = (Marked::start(), "https://api.test/mcp");
    site.cluster.ctl().apply(&format!(
        "issuers:
  tools: {{ issuer: app, audiences: ['{url}', '{url}/', '{url}2'], shared_secret: 'env:APP_SECRET' }}
  plain: {{ issuer: plain, audiences: [client-id], shared_secret: 'env:APP_SECRET' }}"
    ));
    let both = "'token:tools', 'token:plain'";
    for base in ["none", both] {
        let fields = format!("mcp: {{ resource: '{url}' }}, policies: off, authenticate: [{base}]");
        let applied = site.server(&fields, &format!("policies: off, authenticate: [{both}]"));
        let audiences = [url, &format!("{url}/"), &format!("{url}2"), "api"];
        assert_eq!(audiences.map(|one| site.send(tool_call().bearer(&token("app", one))).status), [200, 200, 401, 401]);
        site.send(tool_call().bearer(&token("plain", "client-id"))).ok();
        assert_eq!(applied.to_string().contains("tokens for other services"), base == both, "{applied}");
    }
    let rejected = site.send(message("initialize", "{}").bearer(&token("app", "api")));
    assert!(rejected.header("www-authenticate").is_some_and(|it| it.contains("resource_metadata")), "{rejected}");
}

#[test]
fn an_open_base_route_forwards_no_credential_of_its_groups() {
    let (site, token) = (Marked::start(), token("app", "api"));
    let post = || call("POST", "/mcp");
    for (fields, request) in [
        ("authenticate: ['api_key in query:key']", call("POST", &format!("/mcp?key={}", site.key))),
        ("key_headers: [X-Key]", post().header("x-key", &site.key)),
        ("authenticate: ['token in query:t']", call("POST", &format!("/mcp?t={token}")).bearer(&token)),
        ("authenticate: [token]", post().bearer(&token)),
        ("authenticate: ['token in X-Token']", post().header("x-token", &token)),
    ] {
        site.server("mcp: {}, authenticate: [none]", &format!("policies: off, {fields}"));
        for body in [r#"{"method":"tools/call","params":{"name":"people"}}"#, r#"{"method":"initialize"}"#] {
            let forwarded = site.forwarded(request.clone().body(body));
            assert!(!forwarded.contains(&site.key) && !forwarded.contains(&token), "{fields}: {forwarded}");
        }
    }
}
