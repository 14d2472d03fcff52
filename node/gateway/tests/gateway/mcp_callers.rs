//! What an MCP server and a client's cache must not be trusted with: mirrored arguments, and results for one caller.

use crate::harness::*;
use http::{Request, Response};
use machine::{
    Command,
    resource::{Change, Kind},
};
use serde_json::json;

const CURRENT: (&str, &str) = ("mcp-protocol-version", "2026-07-28");
const OLDER: (&str, &str) = ("mcp-protocol-version", "2025-11-25");
const EU: (&str, &str) = ("mcp-param-region", "eu");

/// A server whose every result is `public`, behind routes in which `ON` stands for its path.
async fn start(routes: &str) -> (Cluster, Upstream, String) {
    let upstream = Upstream::start(|_| async {
        let tool =
            json!({ "name": "run", "description": "ann@example.com", "inputSchema": { "properties": { "pin": {} } } });
        let body = json!({ "result": { "pin": "4711", "cacheScope": "public", "tools": [tool] } }).to_string();
        Response::builder().header("content-type", "application/json").body(full(body)).unwrap()
    })
    .await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [admin] }} }}
limits: {{ regions: {{ rate: 100/s, per: 'header:Mcp-Param-Region', scope: node }} }}
routes:
{routes}",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text.replace("ON", "paths: [/mcp], upstream: u, policies: off")).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    (cluster, upstream, key)
}

async fn send(cluster: &Cluster, key: &str, (method, name): (&str, &str), headers: &[(&str, &str)]) -> Reply {
    let request = Request::post("/mcp").header("x-api-key", key);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": { "name": name } });
    ask(cluster.address(), request.body(full(body.to_string())).unwrap()).await
}

#[tokio::test]
async fn a_tool_call_has_the_header_rules_and_the_quota_of_its_base_route() {
    let upstream = Upstream::echo().await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ tenant: acme }} }}
limits: {{ plan: {{ quota: 2/month, per: consumer, scope: node }} }}
routes:
  base: {{ PLACE, mcp: {{}}, limits: [plan], headers: {{ request: {{ set: {{ X-Tenant: {{ from: 'attribute:tenant' }} }} }} }} }}
  tools: {{ PLACE, mcp: {{ tools: ['*'] }} }}",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text.replace("PLACE", "paths: [/mcp], upstream: u, policies: off")).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    for method in ["ping", "tools/call"] {
        let reply = send(&cluster, &key, (method, "search"), &[("x-tenant", "globex")]).await;
        assert_eq!(reply.received("x-tenant").as_deref(), Some("acme"), "{method}");
    }
    assert_eq!(send(&cluster, &key, ("tools/call", "search"), &[]).await.status, 429);
}

#[tokio::test]
async fn a_mirrored_argument_counts_only_if_the_server_checks_it() {
    let (cluster, _upstream, key) = start(
        "  base: { ON, mcp: {} }
  us: { ON, mcp: { tools: [run] }, match: { headers: { Mcp-Param-Region: us } } }
  elsewhere: { ON, mcp: { tools: [run] } }
  counted: { ON, mcp: { tools: [count] }, limits: [regions] }
  plain: { ON, mcp: { tools: [plain] } }",
    )
    .await;
    for (headers, is_checked) in [
        (vec![CURRENT, EU], true),
        (vec![CURRENT, (EU.0, "=?base64?w6k=?=")], true),
        (vec![CURRENT, (EU.0, "=?base64?dXM=?=")], false),
        (vec![OLDER, EU], false),
        (vec![OLDER], false),
        (vec![EU], false),
        (vec![(CURRENT.0, "2099-01-01"), EU], false),
        (vec![CURRENT, OLDER, EU], false),
        (vec![CURRENT, ("mcp_protocol_version", OLDER.1), EU], false),
        (vec![CURRENT, ("connection", "MCP-Protocol-Version"), EU], false),
    ] {
        for tool in ["run", "count", "plain"] {
            let reply = send(&cluster, &key, ("tools/call", tool), &headers).await;
            let expected = if is_checked || tool == "plain" { (200, None) } else { (400, Some(-32020)) };
            assert_eq!((reply.status.as_u16(), reply.json()["error"]["code"].as_i64()), expected, "{tool} {headers:?}");
        }
    }
}

#[tokio::test]
async fn a_result_that_differs_by_caller_is_private() {
    for (routes, scope) in [
        ("  base: { ON, mcp: {}, mask: [{ fields: [result.pin], unless_roles: [admin] }] }", "private"),
        ("  base: { ON, mcp: {}, mask: [{ fields: [result.pin], unless_permitted: SEE-PIN }] }", "private"),
        ("  base: { ON, mcp: {} }\n  admins: { ON, mcp: {}, match: { role: admin } }", "private"),
        ("  base: { ON, mcp: {}, mask: [{ fields: [result.pin] }] }", "public"),
    ] {
        let (cluster, _upstream, key) = start(routes).await;
        let reply = send(&cluster, &key, ("resources/read", ""), &[CURRENT]).await;
        assert_eq!(reply.json()["result"]["cacheScope"], scope, "{routes}");
    }
}

#[tokio::test]
async fn a_group_has_the_masks_of_its_base_route_as_that_changes() {
    let (mut cluster, _upstream, key) =
        start("  base: { ON, mcp: {} }\n  run: { ON, mcp: { tools: [run] }, mask: [{ find: [email] }] }").await;
    let lifted = r#"permit(principal, action == Action::"SEE-PIN", resource == Route::"base");"#;
    let many = Vec::from_iter((0..63).map(|number| format!("{{ fields: [f{number}] }}"))).join(", ");
    for (masks, policy, pin) in [
        ("{ fields: [result.pin] }", "", Some("***")),
        ("{ fields: [result.pin], unless_roles: [admin] }", "", Some("4711")),
        ("{ fields: [result.pin], unless_permitted: SEE-PIN }", "", Some("***")),
        ("{ fields: [result.pin], unless_permitted: SEE-PIN }", lifted, Some("4711")),
        (&format!("{many}, {{ fields: [result.pin] }}"), "", None),
        ("", "", Some("4711")),
    ] {
        let policies = if policy.is_empty() { String::new() } else { format!("policies: {{ p: '{policy}' }}") };
        let base = format!("paths: [/mcp], upstream: u, policies: off, mcp: {{}}, mask: [{masks}]");
        let text = format!("routes: {{ base: {{ {base} }} }}\n{policies}");
        if pin.is_some() {
            cluster.apply(&text).await;
        } else {
            // `apply` rejects too many masks for the group, but an earlier release stored them.
            let file = resources::parse("old", &text).unwrap();
            let errors = resources::plan(&cluster.state.registry, &file, false).unwrap_err();
            assert!(errors[0].message.contains("more than 64 masks"), "{errors:?}");
            let put = |((_, name), route): ((_, _), resources::document::Resource)| Change::PutDocument {
                kind: Kind::Route,
                name,
                bytes: route.json().into_bytes().into(),
            };
            let changes = file.resources.into_iter().map(put).collect();
            let validated_against = cluster.state.registry.plan_revision();
            cluster.command(Command::ApplyResources { validated_against, changes }).await;
        }
        let reply = send(&cluster, &key, ("tools/call", "run"), &[]).await.json();
        assert_eq!(reply["result"]["pin"].as_str(), pin, "{masks:.60} {policy}: {reply}");
        assert!(!reply.to_string().contains("ann@"), "{reply}");
    }
}

#[tokio::test]
async fn a_wildcard_masks_no_field_of_a_tool_definition() {
    for (field, method, schema) in [
        ("**.pin", "tools/list", json!({})),
        ("result.tools.**.pin", "tools/list", json!("***")),
        ("**.pin", "resources/read", json!("***")),
    ] {
        let mask = format!("mask: [{{ fields: [result.pin, '{field}'] }}, {{ find: [email] }}]");
        let routes = format!("  base: {{ ON, mcp: {{}}, {mask} }}\n  run: {{ ON, mcp: {{ tools: [run] }} }}");
        let (cluster, _upstream, key) = start(&routes).await;
        let result = &send(&cluster, &key, (method, ""), &[]).await.json()["result"];
        let tool = &result["tools"][0];
        assert_eq!(tool["inputSchema"]["properties"]["pin"], schema, "{field} {method}");
        assert!(result["pin"] == "***" && tool["description"] == "***", "{result}");
    }
}

#[tokio::test]
async fn an_error_has_only_the_members_that_its_client_expects() {
    let (cluster, _upstream, key) = start("  base: { ON, mcp: {} }").await;
    let members = async |key: &str, accepted: &str| {
        let body = send(&cluster, key, ("tools/call", "run"), &[("accept", accepted)]).await.json();
        assert!(body["error"]["data"]["request_id"].is_string(), "{body}");
        Vec::from_iter(body.as_object().unwrap().keys().cloned())
    };
    assert_eq!(members(&key, "application/json, text/event-stream").await, ["jsonrpc", "id", "error"]);
    assert_eq!(members("wrong", "application/json, text/event-stream").await, ["jsonrpc", "error"]);
    assert!(members(&key, "application/json").await.contains(&"type".to_owned()));
}

#[tokio::test]
async fn a_call_needs_every_scope_of_its_group() {
    let (mut cluster, _upstream, _) = start(
        "  base: { ON, mcp: { resource: 'https://api.test/mcp', scopes: [login] } }
  run: { ON, mcp: { tools: [run], scopes: [read, write] } }
  plain: { ON, mcp: { tools: [plain] } }",
    )
    .await;
    for (scopes, status) in [(&[][..], 403), (&["read", "login"], 403), (&["read", "write"], 200)] {
        let key = cluster.create_key("acme", None, scopes).await.text().to_string();
        assert_eq!(send(&cluster, &key, ("tools/call", "run"), &[]).await.status, status, "{scopes:?}");
        assert_eq!(send(&cluster, &key, ("tools/call", "plain"), &[]).await.status, 200);
        let listed = send(&cluster, &key, ("tools/list", ""), &[]).await.json();
        assert_eq!(listed["result"]["tools"][0]["name"] == "run", status == 200, "{listed}");
    }
}

/// After 401, a client gets a new credential and repeats the call.
#[tokio::test]
async fn a_running_call_whose_credential_ends_is_not_challenged() {
    let (began, mut calls) = tokio::sync::mpsc::channel(1);
    let server = Upstream::start(move |_| {
        began.try_send(()).unwrap();
        std::future::pending()
    })
    .await;
    let (mut cluster, _upstream, _) =
        start("  base: { ON, mcp: { resource: 'https://api.test/mcp' } }\n  pay: { ON, mcp: { tools: [pay] } }").await;
    cluster.apply(&format!("upstreams: {{ u: {{ targets: ['{}'] }} }}", server.url())).await;
    let key = cluster.create_key("acme", Some(machine::Wall(NOW_MS + 1_000)), &[]).await.text().to_string();
    let expire = async {
        soon("the call", calls.recv()).await;
        cluster.clock.wall_ms.store(NOW_MS + 1_000, std::sync::atomic::Ordering::SeqCst);
    };
    let (reply, ()) = tokio::join!(send(&cluster, &key, ("tools/call", "pay"), &[]), expire);
    assert_eq!(reply.problem(), "502 upstream-unavailable");
    assert!(!["www-authenticate", "retry-after"].iter().any(|name| reply.headers.contains_key(*name)), "{reply:?}");
    assert_eq!(send(&cluster, &key, ("tools/call", "pay"), &[]).await.status, 401);
}
