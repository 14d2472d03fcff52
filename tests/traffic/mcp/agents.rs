//! What an agent needs of a server that it can use before it logs in: its sessions and tasks, its list of tools, and
//! rejections that it can read.

use super::{CHALLENGE, METADATA, McpRig, message, tool};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tests::{
    Answer, Upstream,
    client::{Call, call, get},
    json::text,
    upstream::Reply,
};

const RESOURCES: &str = r#"
issuers: { builds: { issuer: "https://builds.test", jwks_url: cluster, audiences: [jobs] } }
limits: { once: { quota: 1/month, per: consumer } }
policies:
  lazy: |
    forbid(principal, action, resource == Route::"lazy-erase") unless { principal in Role::"admin" };
routes:
  lazy: { OPEN, mcp: { resource: "https://api.test/mcp" } }
  lazy-others: { OPEN, mcp: { tools: ["*"] } }
  lazy-count: { CLOSED, mcp: { tools: [count] }, limits: [once], mask: [{ fields: ["**.n"] }] }
  lazy-write: { CLOSED, mcp: { tools: [write], scopes: [read, write] }, errors: { 403: { body: 'no' } } }
  lazy-erase: { CLOSED, mcp: { tools: [erase] } }
  lazy-audit: { CLOSED, mcp: { tools: [audit] }, match: { role: admin } }
"#;
const RELATED: &str = "io.modelcontextprotocol/related-task";
const TOOLS: [&str; 6] = ["free", "count", "write", "erase", "Erase", "audit"];

pub(super) fn run(rig: &McpRig) {
    let targets = ["a", "b", "c", "d"].map(server);
    let urls = targets.each_ref().map(Upstream::url);
    let apply = |destination: &str, own: &[String], more: &str| {
        let on = format!(
            "hosts: [lazy.test], paths: [/mcp], {destination}, authenticate: [api_key, 'token:corp', 'token:builds'"
        );
        let routes =
            RESOURCES.replace("OPEN", &format!("{on}, anonymous], policies: off")).replace("CLOSED", &format!("{on}]"));
        rig.dev.ctl().apply(&format!("{routes}upstreams: {{ lazy: {{ targets: {own:?}, {more} }} }}"));
    };
    apply("upstream: lazy", &urls[..1], "");
    a_list_has_the_tools_that_its_caller_may_call(rig);
    a_rejection_is_a_json_rpc_error(rig);
    a_client_learns_its_issuer_and_the_scopes_of_a_tool(rig);

    let session = send(rig, 1, message("initialize")).ok().header("mcp-session-id").unwrap().to_owned();
    let declared = json!({ "io.modelcontextprotocol/clientCapabilities": { "extensions": { "io.modelcontextprotocol/tasks": {} } } });
    let created = send(rig, 1, request("tools/call", json!({ "name": "free", "_meta": declared })));
    let task = text(&result(created), "taskId").to_owned();
    for (destination, more) in
        [("upstream: lazy", ""), ("split: { tools: 9, lazy: 1 }, split_by: ip", "balance: 'hash:ip'")]
    {
        apply(destination, &urls, more);
        ids_find_their_target_for_any_caller(rig, &session, &task);
    }
    assert!(targets[1..].iter().all(|target| target.seen().is_empty()));

    // On this status, a client begins a new session.
    apply("upstream: lazy", &urls[1..], "");
    assert_eq!(send(rig, 1, message("ping").header("mcp-session-id", &session)).status, 404);
    // A session from before an upgrade has no tag, and gets none.
    let session = send(rig, 1, message("initialize")).ok().header("mcp-session-id").unwrap()[..1].to_owned();
    assert_eq!(
        send(rig, 2, message("ping").header("mcp-session-id", &session)).ok().header("mcp-session-id"),
        Some(&*session)
    );
}

fn ids_find_their_target_for_any_caller(rig: &McpRig, session: &str, task: &str) {
    for number in 0..6 {
        let send = |request: Call| {
            let request = request.header("x-forwarded-for", &format!("198.51.100.{number}"));
            send(
                rig,
                1 + number % 3,
                if number % 2 == 0 { request.key(&rig.agent).header("x-events", "yes") } else { request },
            )
        };
        assert_eq!(send(tool("free").header("mcp-session-id", session)).ok().header("mcp-session-id"), Some(session));
        let update = request("tasks/update", json!({ "taskId": task })).header("mcp-name", task);
        assert_eq!(result(send(update))["taskId"], task);
        // Any method can name a task, whether or not it asks for another.
        for method in ["tools/call", "notifications/progress", "resources/read", "ping", "tasks/cancel", "x/new"] {
            let mut related = json!({ "name": "free", "_meta": { RELATED: { "taskId": task } } });
            if number < 3 {
                related["task"] = json!({});
            }
            assert_eq!(result(send(request(method, related)))["taskId"], task, "{method}");
        }
    }
}

fn a_list_has_the_tools_that_its_caller_may_call(rig: &McpRig) {
    let listed = |request: Call| {
        let list = result(send(rig, 1, request));
        assert_eq!([text(&list, "cacheScope"), text(&list, "nextCursor")], ["private", "2"]);
        let tools = list["tools"].as_array().unwrap();
        assert!(tools.iter().all(|tool| tool["outputSchema"].is_null() == (tool["name"] == "count")), "{list}");
        Vec::from_iter(tools.iter().map(|tool| text(tool, "name").to_owned()))
    };
    let mut lengths = BTreeSet::new();
    for key in [&rig.agent, &rig.key("admin")] {
        let served = Vec::from_iter(TOOLS.into_iter().filter(|name| send(rig, 1, tool(name).key(key)).status != 403));
        assert_eq!(listed(message("tools/list").key(key)), served);
        assert_eq!(listed(message("tools/list").key(key).header("x-events", "yes")), served);
        lengths.insert(served.len());
    }
    assert_eq!(lengths, [2, 4].into());
    // A login may open these.
    assert_eq!(listed(message("tools/list")), ["free", "count", "write", "erase"]);
    assert_eq!(listed(message("tools/list").bearer(&rig.token())), ["free", "count", "write"]);
}

fn a_rejection_is_a_json_rpc_error(rig: &McpRig) {
    let send = |request: Call| send(rig, 1, request.header("accept", "application/json, text/event-stream"));
    let spent = tests::eventually("the quota is spent", || {
        let answer = send(tool("count").key(&rig.agent));
        if answer.status == 429 { Ok(answer) } else { Err(answer.to_string()) }
    });
    assert!(spent.json()["error"]["data"]["retry_after"].is_u64(), "{spent}");
    for (answer, status, id, words) in [
        (spent, 429, json!(7), "quota"),
        (send(tool("Erase")), 403, json!(7), "no route serves this tool"),
        (send(tool("free").key("wrong")), 401, Value::Null, "credential"),
    ] {
        let body = answer.json();
        assert_eq!((answer.status, answer.header("content-type")), (status, Some("application/json")), "{answer}");
        assert!(body["id"] == id && body["error"]["code"] == status && body.get("status").is_none(), "{answer}");
        assert!(text(&body["error"], "message").contains(words), "{answer}");
    }
    assert_eq!(send(tool("write").key(&rig.agent)).text(), "no");
}

fn a_client_learns_its_issuer_and_the_scopes_of_a_tool(rig: &McpRig) {
    assert_eq!(send(rig, 1, get(METADATA)).json()["authorization_servers"], json!(["https://id.test"]));
    for (request, error) in
        [(tool("write"), ""), (tool("write").bearer(&rig.token()), r#", error="insufficient_scope""#)]
    {
        let expected = format!(r#"{CHALLENGE}{error}, scope="read write""#);
        assert_eq!(send(rig, 1, request).header("www-authenticate"), Some(&*expected));
    }
}

/// A target whose only session and task have its name.
fn server(name: &'static str) -> Upstream {
    Upstream::with(move |seen| {
        let sent: Value = serde_json::from_slice(seen.body.as_ref()).unwrap();
        let is_known =
            ["mcp-session-id", "mcp-name"].iter().all(|header| seen.headers.get(*header).is_none_or(|id| id == name))
                && [&sent["params"], &sent["params"]["_meta"][RELATED]]
                    .iter()
                    .all(|it| it["taskId"].as_str().is_none_or(|id| id == name));
        let tools = TOOLS.map(|name| json!({ "name": name, "outputSchema": {} }));
        let result = json!({ "result": { "taskId": name, "tools": tools, "cacheScope": "public", "nextCursor": "2" } });
        let (media, body) = match seen.headers.contains_key("x-events") {
            true => ("text/event-stream", format!("id: 1\r\ndata: \r\n\r\ndata: {result}\r\n\r\n")),
            false => ("application/json", result.to_string()),
        };
        let headers = vec![("content-type", media.to_owned()), ("mcp-session-id", name.to_owned())];
        Reply { status: if is_known { 200 } else { 404 }, headers, body: body.into(), ..Reply::default() }
    })
}

fn send(rig: &McpRig, node: u64, request: Call) -> Answer {
    rig.dev.client(node).send(request.host("lazy.test"))
}

fn request(method: &str, params: Value) -> Call {
    call("POST", "/mcp")
        .body(Value::from_iter([("id", 7.into()), ("method", method.into()), ("params", params)]).to_string())
}

fn result(answer: Answer) -> Value {
    serde_json::from_str::<Value>(answer.ok().text().rsplit("data: ").next().unwrap()).unwrap()["result"].take()
}
