//! MCP tools as routes: which route a body selects, the bodies that are refused, discovery, sessions and `apply`.

mod agents;
mod clients;

use serde_json::{Value, json};
use std::{
    cell::Cell,
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    time::Duration,
};
use tests::{
    Answer, Dev, Upstream,
    client::{Call, call, get},
    eventually,
    json::text,
    upstream::Reply,
};

const METADATA: &str = "/.well-known/oauth-protected-resource/mcp";
const CHALLENGE: &str = r#"Bearer resource_metadata="https://api.test/.well-known/oauth-protected-resource/mcp""#;
const RESOURCES: &str = r#"
issuers: { corp: { issuer: "https://id.test", jwks_url: cluster, audiences: ["https://api.test/mcp"] } }
upstreams: { tools: { targets: TARGETS, balance: round-robin } }
consumers: { agent: { plan: pro }, admin: { roles: [admin] }, stranger: {} }
limits:
  searches: { quota: 2/month, per: consumer, plans: { pro: { quota: 3/month } } }
  messages: { quota: 1000/month, per: consumer }
policies:
  users: permit(principal, action, resource) unless { resource == Route::"delete" };
  admins: permit(principal in Role::"admin", action, resource);
  strangers: forbid(principal == Consumer::"stranger", action, resource == Route::"mcp");
routes:
  login: { paths: [/login], exchange: { issuer: corp } }
  rest: { hosts: [api.test], paths: ["/{*rest}"], respond: { status: 418 }, authenticate: [none] }
  mcp:
    { ON, limits: [messages], body_bytes_max: 4096, cors: { origins: ["https://app.test"] },
      mcp: { resource: "https://api.test/mcp", scopes: [tools] } }
  search: { ON, mcp: { tools: [search, süß] }, limits: [searches] }
  delete: { ON, mcp: { tools: [delete] } }
  people: { ON, mcp: { tools: [people] }, mask: [{ fields: ["**.ssn"], find: [email] }] }
  reports: { ON, mcp: { tools: [report] }, match: { role: admin } }
"#;
const ON: &str = r#"hosts: [api.test], paths: [/mcp], upstream: tools, authenticate: [api_key, "token:corp"]"#;
const TEAM: &str = "teams: { web: { hosts: [web.test], targets: [127.0.0.1] } }";

/// A cluster in front of two targets of one server.
struct McpRig {
    dev: Dev,
    targets: [Upstream; 2],
    agent: String,
}

#[test]
fn tools_are_routes() {
    let rig = McpRig::start();
    bodies_that_a_server_could_read_differently_are_refused(&rig);
    headers_must_agree_with_the_body(&rig);
    each_group_has_its_own_policies_and_quota(&rig);
    masks_apply_to_json_and_to_events(&rig);
    clients_discover_the_issuer(&rig);
    a_session_stays_on_one_target(&rig);
    agents::run(&rig);
    explain_and_diff_know_the_tools(&rig);
    apply_checks_the_routes_of_a_server(&rig);
    a_group_for_all_others_takes_no_listed_tool(&rig);
    a_base_route_outlives_its_groups(&rig);
    a_suspension_exempts_a_call_only_on_both_routes(&rig);
    a_call_that_waits_is_decided_again(&rig);
}

fn bodies_that_a_server_could_read_differently_are_refused(rig: &McpRig) {
    let hostile: &[&[u8]] = &[
        b"",
        b"null",
        br#""tools/call""#,
        br#"[{"method":"tools/call","params":{"name":"delete"}}]"#,
        br#"{"method":"ping"}{"method":"tools/call","params":{"name":"delete"}}"#,
        b"{\"method\":\"ping\"}\n{\"method\":\"ping\"}",
        br#"{"method":"ping","method":"tools/call","params":{"name":"delete"}}"#,
        br#"{"method":"ping","m\u0065thod":"tools/call","params":{"name":"delete"}}"#,
        br#"{"method":"ping","Method":"tools/call","params":{"name":"delete"}}"#,
        br#"{"METHOD":"tools/call","params":{"name":"delete"}}"#,
        br#"{"method\u0000":"tools/call","params":{"name":"delete"}}"#,
        br#"{"method":"Tools/Call","params":{"name":"delete"}}"#,
        br#"{"method":"tools/call ","params":{"name":"delete"}}"#,
        br#"{"method":["tools/call"],"params":{"name":"delete"}}"#,
        br#"{"__proto__":{"method":"tools/call","params":{"name":"delete"}}}"#,
        br#"{"method":"tools/call","params":{"name":"people"},"params":{"name":"delete"}}"#,
        br#"{"method":"tools/call","params":{"name":"people"},"param\u017f":{"name":"delete"}}"#,
        br#"{"method":"tools/call","params":{"name":"people","name":"delete"}}"#,
        br#"{"method":"tools/call","params":{"name":"people","Name":"delete"}}"#,
        br#"{"method":"tools/call","params":{"name":"delete\u0000"}}"#,
        br#"{"method":"tools/call","params":{"name":"\ud800"}}"#,
        br#"{"method":"tools/call","params":{"name":["delete"]}}"#,
        br#"{"method":"tools/call","params":["delete"]}"#,
        br#"{"method":"tools/call"}"#,
        br#"{"method":"ping",}"#,
        br#"{"method":"ping"/*,"method":"tools/call"*/}"#,
        b"{\"method\":\"ping\",\"a\":\"\xff\"}",
        b"\xef\xbb\xbf\xef\xbb\xbf{\"method\":\"ping\"}",
        b"{\0}\0",
    ];
    for body in hostile {
        for media in ["application/json", "Application/JSON", "text/plain", "application/grpc"] {
            let answer = rig.send(call("POST", "/mcp").header("content-type", media).body(*body));
            assert_eq!(answer.status, 400, "{} as {media}: {answer}", body.escape_ascii());
        }
    }
    let websocket = get("/mcp").header("connection", "upgrade").header("upgrade", "websocket");
    for request in [
        message("ping").header("content-encoding", "gzip"),
        message("ping").header("content-type", "application/json; charset=utf-7"),
        call("PUT", "/mcp").body(r#"{"method":"tools/call","params":{"name":"delete"}}"#),
        websocket.header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ] {
        rig.send(request).problem(400, "bad-request");
    }
    rig.send(call("POST", "/mcp").body(vec![b' '; 5000])).problem(413, "request-too-large");
    rig.send(message("ping").header("origin", "https://evil.test")).problem(403, "forbidden");
    // The body of a rejected caller is not read.
    rig.send_as("wrong", call("POST", "/mcp").body("[")).problem(401, "unauthenticated");
    assert!(rig.targets.iter().all(|target| target.seen().is_empty()));

    rig.send(message("ping").header("origin", "https://app.test")).ok();
    let form = r#"{"method":"ping","a":"&method=tools/call&params[name]=delete&"}"#;
    rig.send(call("POST", "/mcp").header("content-type", "application/x-www-form-urlencoded").body(form)).ok();
    let seen = rig.targets.iter().flat_map(Upstream::seen).find(|seen| seen.body == form).unwrap();
    assert_eq!(seen.headers["content-type"], "application/json");
    let head = format!("POST /mcp HTTP/1.1\r\nHost: api.test\r\nX-Api-Key: {}\r\nConnection: close\r\n", rig.agent);
    let chunked = head + "Transfer-Encoding: chunked\r\n\r\n5\r\n{\"a\":\r\n2\r\n7}\r\n0\r\n\r\n";
    assert!(tests::client::raw(&rig.dev.node(1).gateway, chunked.as_bytes()).starts_with("HTTP/1.1 200"));
    assert!(rig.targets.iter().flat_map(Upstream::seen).any(|seen| seen.body == r#"{"a":7}"#));
}

fn headers_must_agree_with_the_body(rig: &McpRig) {
    for request in [
        tool("delete").header("mcp-name", "people"),
        tool("people").header("mcp_name", "delete"),
        tool("people").header("mcp-method", "ping"),
        tool("people").header("mcp-name", "people").header("mcp-name", "delete"),
        tool("people").header("mcp-name", "=?base64?ZGVsZXRl?="),
        tool("people").header("mcp-name", "=?base64?!?="),
        message("ping").header("mcp-method", "tools/call"),
    ] {
        let answer = rig.send(request);
        let error = answer.json();
        assert!(answer.status == 400 && error["error"]["code"] == -32020 && error["id"] == 7, "{answer}");
    }
    rig.send(tool("people").header("mcp-method", "tools/call").header("mcp-name", "=?base64?cGVvcGxl?=")).ok();
    let read = json!({ "method": "resources/read", "params": { "uri": "file:///a" } });
    rig.send(call("POST", "/mcp").header("mcp-name", "file:///a").body(read.to_string())).ok();
}

fn each_group_has_its_own_policies_and_quota(rig: &McpRig) {
    let (admin, stranger) = (rig.key("admin"), rig.key("stranger"));
    for (name, key, status) in [
        ("delete", &rig.agent, 403),
        ("delete", &admin, 200),
        ("report", &rig.agent, 403),
        ("report", &admin, 200),
        ("unlisted", &admin, 403),
        ("Search", &admin, 403),
        ("people", &stranger, 403),
    ] {
        assert_eq!(rig.send_as(key, tool(name)).status, status, "{name}");
    }
    for (node, request, status) in [
        (1, tool("search"), 200),
        (2, tool("süß").header("mcp-name", "=?base64?c8O8w58=?="), 200),
        (3, tool("search"), 200),
        (1, tool("search"), 429),
    ] {
        let answer = rig.dev.client(node).http2().send(request.host("api.test").key(&rig.agent));
        assert_eq!(answer.status, status, "{answer}");
        assert!(status != 200 || answer.header("ratelimit-policy").unwrap().contains("messages"), "{answer}");
    }
    eventually("the report has the calls", || {
        let report = rig.dev.ctl().run(["limits", "report", "searches", "--csv"]).stdout;
        if report.lines().any(|line| line.contains("agent") && line.contains("Z,3,")) { Ok(()) } else { Err(report) }
    });
    let line = eventually("the rejection is logged", || {
        let log = fs::read_to_string(rig.dev.node(1).data_dir.join("../access.log")).unwrap_or_default();
        assert!(!log.contains("confidential"));
        log.lines().find(|line| line.contains(r#""status":429"#)).map(str::to_owned).ok_or("not yet")
    });
    assert!(line.contains(r#""route":"search""#), "{line}");
    assert!(line.contains(r#""mcp_method":"tools/call","mcp_tool":"search""#), "{line}");
}

fn masks_apply_to_json_and_to_events(rig: &McpRig) {
    for request in [tool("people"), tool("people").header("x-events", "yes")] {
        assert!(rig.send(request.clone()).ok().text().contains(r#""ssn":"***""#));
        let large = rig.send(request.header("x-image", "yes")).ok().text();
        assert!(large.contains(&format!(r#""{} ***","ssn":"***""#, image())), "{large:.200}");
    }
    assert!(rig.send(message("ping")).ok().text().contains("078-05"));
    rig.send(get("/mcp")).ok();
    // These would deliver the tool's result through the base route.
    rig.send(get("/mcp").header("last-event-id", "1")).problem(403, "forbidden");
    rig.send(message("tasks/result")).problem(403, "forbidden");
}

fn clients_discover_the_issuer(rig: &McpRig) {
    let anonymous = |request: Call| rig.dev.client(1).send(request.host("api.test"));
    let expected = json!({
        "resource": "https://api.test/mcp",
        "authorization_servers": ["https://id.test"],
        "scopes_supported": ["tools"],
        "bearer_methods_supported": ["header"],
    });
    assert_eq!(anonymous(get(METADATA)).ok().json(), expected);
    assert_eq!(anonymous(get(&format!("{METADATA}/other"))).status, 418);
    assert_eq!(rig.dev.client(1).send(get(METADATA).host("other.test")).status, 404);
    assert_eq!(anonymous(tool("search")).header("www-authenticate"), Some(CHALLENGE));
    let invalid = format!(r#"{CHALLENGE}, error="invalid_token""#);
    assert_eq!(rig.send_as("wrong", get("/mcp")).header("www-authenticate"), Some(&*invalid));
    assert_eq!(rig.send(tool("people").header("x-refuse", "yes")).header("www-authenticate"), Some(CHALLENGE));

    let token = rig.token();
    let refused = anonymous(tool("delete").header("authorization", &format!("Bearer {token}")));
    let lacking = format!(r#"{CHALLENGE}, error="insufficient_scope", scope="tools""#);
    assert_eq!((refused.status, refused.header("www-authenticate")), (403, Some(&*lacking)));
}

fn a_session_stays_on_one_target(rig: &McpRig) {
    let target = |node: u64, request: Call| {
        let answer = rig.dev.client(node).send(request.host("api.test").key(&rig.agent)).ok();
        answer.header("mcp-session-id").unwrap().to_owned()
    };
    let session = target(1, message("initialize"));
    for node in [1, 2, 3, 1] {
        for request in [tool("people"), message("tools/list"), get("/mcp"), call("DELETE", "/mcp")] {
            assert_eq!(target(node, request.header("mcp-session-id", &session)), session);
        }
    }
    let without_session: BTreeSet<String> = (0..20).map(|_| target(1, tool("people"))).collect();
    assert_eq!(without_session.len(), 2);
}

fn explain_and_diff_know_the_tools(rig: &McpRig) {
    for (name, route, stage) in [
        ("people", "people", "forward"),
        ("delete", "delete", "authorize"),
        ("new", "mcp", "authorize"),
        ("search", "search", "limit"),
    ] {
        let explained =
            rig.dev.ctl().json(["explain", "--key", &rig.agent, "--tool", name, "POST", "http://api.test/mcp"]);
        assert!(explained["route"] == route && explained["stage"] == stage, "{explained}");
    }
    let diff = rig.dev.ctl().run_file("diff", &route("delete", "mcp: { tools: [erase] }"), &[]).to_string();
    assert!(diff.contains("now serves the tools") && diff.contains("no longer serves the tools"), "{diff}");
}

fn apply_checks_the_routes_of_a_server(rig: &McpRig) {
    for (file, problem) in [
        (route("twice", "mcp: { tools: [search] }"), "also lists the tool"),
        (route("plain", "match: { scheme: https }"), "would not check tool calls"),
        (route("second", "mcp: {}"), "ambiguous"),
        (route("mcp", "mcp: {}").replace("/mcp", "/moved"), "has no base route"),
        (route("alone", "mcp: { tools: [a] }").replace("api.test", "b.test"), "has no base route"),
        (route("open", "mcp: { tools: [a] }").replace(r#"api_key, "token:corp""#, "none"), "leave out `authenticate`"),
        (route("keyed", "mcp: { tools: [a] }, key_headers: [X-Token]"), "leave out `key_headers`"),
        (format!("{TEAM}\n{}", route("wider", "mcp: { tools: [a] }, accept_teams: [web]")), "leave out `accept_teams`"),
        (route("pattern", "mcp: { tools: ['get_*'] }"), "patterns are not supported"),
        (route("empty", "mcp: { tools: [] }"), "the list is empty"),
        (route("both", "mcp: { tools: [a], resource: 'https://api.test/mcp' }"), "belongs on the base route"),
        (route("mcp", "mcp: { resource: 'https://api.test/other' }"), "not among the route's"),
    ] {
        let refused = rig.dev.ctl().run_file("apply", &file, &[]);
        assert!(refused.code == 1 && refused.to_string().contains(problem), "{file}: {refused}");
    }
    for (file, warning) in [
        (
            route("mcp", "mcp: {}, limits: [few]") + "\nlimits: { few: { in_flight: 2, per: consumer } }",
            "each idle MCP client",
        ),
        (
            route("mcp", &format!("mcp: {{}} }}, more: {{ {ON}, mcp: {{ tools: [a], scopes: [b] }}")),
            "cannot ask for these scopes",
        ),
        (route("mcp", "mcp: { resource: 'https://b.test/mcp' }"), "among its `audiences`"),
        ("upstreams: { tools: { targets: ['http://127.0.0.1:1'], forward_token: true } }".to_owned(), "pass it on"),
    ] {
        let diff = rig.dev.ctl().run_file("diff", &file, &[]).to_string();
        assert!(diff.contains(warning), "{file}: {diff}");
    }
}

fn a_group_for_all_others_takes_no_listed_tool(rig: &McpRig) {
    rig.dev.ctl().apply(&route("others", "mcp: { tools: ['*'] }"));
    for (name, status) in [("unlisted", 200), ("search", 429), ("delete", 403), ("DELETE", 403), ("report", 403)] {
        assert_eq!(rig.send(tool(name)).status, status, "{name}");
    }
}

fn a_base_route_outlives_its_groups(rig: &McpRig) {
    let routes = [route("base", "mcp: {}"), route("group", "mcp: { tools: [a] }")];
    for file in routes {
        rig.dev.ctl().apply(&file.replace("api.test", "b.test"));
    }
    let delete = |name: &str| rig.dev.ctl().run_json(["routes", "delete", name]);
    let refused = delete("base");
    assert!(refused.code != 0 && refused.to_string().contains("routes.group.mcp.tools"), "{refused}");
    assert_eq!(["group", "base"].map(|name| delete(name).code), [0, 0]);
}

fn a_suspension_exempts_a_call_only_on_both_routes(rig: &McpRig) {
    rig.dev.ctl().apply("routes: { keyed: { hosts: [api.test], paths: [/keyed], respond: { status: 200 } } }");
    let (guesses, client) = (Cell::new(0), "192.0.2.7");
    for (except, status) in [("mcp", 429), ("people", 429), ("mcp, people", 200)] {
        let rule =
            format!("after: 2/min, of: [unauthenticated], per: ip, for: 10min, except: {{ routes: [{except}] }}");
        rig.dev.ctl().apply(&format!("suspensions: {{ guesses: {{ {rule} }} }}"));
        eventually("the address is suspended", || {
            guesses.set(guesses.get() + 1);
            let status =
                rig.send_as(&format!("guess{}", guesses.get()), get("/keyed").header("x-forwarded-for", client)).status;
            if status == 429 { Ok(()) } else { Err(status) }
        });
        assert_eq!(rig.send(tool("people").header("x-forwarded-for", client)).status, status, "{except}");
        let url = "http://api.test/mcp";
        let explained =
            rig.dev.ctl().json(["explain", "--key", &rig.agent, "--client", client, "--tool", "people", "POST", url]);
        assert_eq!(explained["allowed"], status == 200, "{except}: {explained}");
    }
}

fn a_call_that_waits_is_decided_again(rig: &McpRig) {
    let body = r#"{"method":"tools/call","params":{"name":"people"}}"#;
    let mut stream = TcpStream::connect(&rig.dev.node(1).gateway).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let head = format!("POST /mcp HTTP/1.1\r\nHost: api.test\r\nX-Api-Key: {}\r\nExpect: 100-continue", rig.agent);
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
    let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
    let mut statuses = lines.filter(|line| line.starts_with("HTTP/1.1"));
    assert_eq!(statuses.next().unwrap(), "HTTP/1.1 100 Continue");
    rig.dev.ctl().apply(r#"policies: { closed: 'forbid(principal, action, resource == Route::"mcp");' }"#);
    stream.write_all(body.as_bytes()).unwrap();
    assert_eq!(statuses.next().unwrap(), "HTTP/1.1 403 Forbidden");
}

impl McpRig {
    fn start() -> Self {
        let targets = ["one", "two"].map(|name| {
            Upstream::with(move |seen| {
                let result = r#"{"jsonrpc":"2.0","id":7,"result":{"structuredContent":{"ssn":"078-05-1120"}}}"#;
                let result = match seen.headers.contains_key("x-image") {
                    true => result.replace(r#""ssn""#, &format!(r#""data":"{} ann@example.com","ssn""#, image())),
                    false => result.to_owned(),
                };
                let (media, body) = match seen.headers.contains_key("x-events") {
                    true => ("text/event-stream", format!("id: 1\ndata: \n\nevent: message\ndata: {result}\n\n")),
                    false => ("application/json", result),
                };
                let mut headers = vec![("content-type", media.to_owned()), ("mcp-session-id", name.to_owned())];
                let refuses = seen.headers.contains_key("x-refuse");
                headers
                    .extend(refuses.then(|| ("www-authenticate", r#"Bearer resource_metadata="http://own""#.into())));
                Reply { status: if refuses { 401 } else { 200 }, headers, body: body.into(), ..Reply::default() }
            })
        });
        let mut rig = Self { dev: Dev::start(), targets, agent: String::new() };
        let urls = Value::from_iter(rig.targets.iter().map(Upstream::url));
        rig.dev.ctl().apply(&RESOURCES.replace("ON", ON).replace("TARGETS", &urls.to_string()));
        rig.agent = rig.key("agent");
        rig
    }

    fn key(&self, consumer: &str) -> String {
        self.dev.ctl().key(consumer)
    }

    /// A token of the agent, without scopes.
    fn token(&self) -> String {
        let form = format!(
            "grant_type=urn:ietf:params:oauth:grant-type:token-exchange\
             &subject_token_type=urn:quorate:token-type:api-key&subject_token={}",
            self.agent
        );
        eventually("the cluster signs tokens", || {
            let request = call("POST", "/login").header("content-type", "application/x-www-form-urlencoded");
            let answer = self.dev.client(1).send(request.body(form.clone()));
            if answer.status == 200 {
                Ok(text(&answer.json(), "access_token").to_owned())
            } else {
                Err(answer.to_string())
            }
        })
    }

    fn send(&self, request: Call) -> Answer {
        self.send_as(&self.agent, request)
    }

    fn send_as(&self, key: &str, request: Call) -> Answer {
        self.dev.client(1).send(request.host("api.test").key(key))
    }
}

/// Longer than the events and strings that masks buffer on other routes.
fn image() -> String {
    "iVBORw0K".repeat(40_000)
}

fn route(name: &str, fields: &str) -> String {
    format!("routes: {{ {name}: {{ {ON}, {fields} }} }}")
}

fn message(method: &str) -> Call {
    call("POST", "/mcp").body(json!({ "jsonrpc": "2.0", "id": 7, "method": method }).to_string())
}

fn tool(name: &str) -> Call {
    let params = json!({ "arguments": { "name": "confidential" }, "name": name });
    call("POST", "/mcp")
        .body(json!({ "jsonrpc": "2.0", "id": 7, "params": params, "method": "tools/call" }).to_string())
}
