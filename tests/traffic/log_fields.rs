//! The host, the named headers and the attempts in the access log.

use tests::{
    Cluster, Upstream,
    client::{Call, get},
    cluster::{Node, quorate},
    eventually,
    free_port::free_port,
    json::{Value, find, json, text},
    upstream::Reply,
};

const OPEN: &str = "respond: { status: 200 }, authenticate: [none], policies: off";

/// Sends a request, and returns its line.
fn logged(node: &Node, call: Call) -> Value {
    let response = node.client().send(call);
    let id = response.header("x-request-id").unwrap();
    eventually("the request is logged", || find(&node.access_log(), "request_id", id).cloned().ok_or("not yet"))
}

#[test]
fn a_line_has_the_host_and_the_headers_as_bounded_text_without_secrets() {
    let cluster = Cluster::single("access_log_host = true\naccess_log_headers = ['User-Agent', 'Referer', 'X-Note']");
    cluster.ctl().apply(&format!(
        "consumers: {{ acme: {{}} }}\nroutes: {{ shop: {{ hosts: ['*.shop.test'], paths: [/a], {OPEN} }} }}"
    ));
    let node = cluster.node(1);
    let agent = "Mozilla/5.0 (compatible; Bot/2.1; +http://bot.test/about; en)";
    let line = logged(node, get("/a").host("North.Shop.test:8080").header("user-agent", agent));
    assert_eq!([text(&line, "host"), text(&line, "route")], ["north.shop.test", "shop"]);
    assert_eq!(line["headers"], json!({ "user-agent": agent, "referer": null, "x-note": null }));
    assert_eq!(logged(node, get("/a").host("shop.tset"))["host"], "shop.tset");
    assert_eq!(logged(node, get("/a").host("[::1]:80"))["host"], "[::1]");

    let key = cluster.ctl().key("acme");
    let cut = format!("{}_…", key.rsplit_once('_').unwrap().0);
    for (name, sent, expected) in [
        ("referer", "https://ann:tulip@a.test/b;jsessionid=tulip/c?code=tulip", "https://REDACTED@a.test/b;…/c"),
        ("referer", "//ann:tulip@a.test/b", "//REDACTED@a.test/b"),
        ("referer", "a.test/b#access=tulip", "a.test/b"),
        ("x-note", "/original?code=tulip", "/original"),
        ("x-note", "from https://a.test/?code=tulip", "from https://a.test/"),
        ("x-note", "?0", "?0"),
        ("x-note", "Basic dHVsaXA=", "REDACTED"),
        ("x-note", &key, &cut),
        ("x-note", &key.replace('_', "%5F"), &cut),
        ("x-note", "\"},\"status\":1\\\t\u{202e}é", "\"},\"status\":1\\\t\u{202e}é"),
        ("x-note", &format!("a{}", "é".repeat(5_000)), &format!("a{}", "é".repeat(255))),
    ] {
        assert_eq!(logged(node, get("/a").header(name, sent))["headers"][name], expected, "{sent}");
    }
    assert!(!std::fs::read_to_string(node.directory.join("access.log")).unwrap().contains('\u{202e}'));
    assert_eq!(logged(node, get("/a").header("x-note", "1").header("x-note", "2"))["headers"]["x-note"], "1, 2");
}

#[test]
fn a_header_in_which_a_route_has_accepted_credentials_is_withheld_on_every_path() {
    let cluster = Cluster::single("access_log_headers = ['X-Partner', 'X_Ticket', 'X-Note']");
    let call = || get("/other").header("x-partner", "a").header("x_ticket", "b").header("x-note", "c");
    let line = logged(cluster.node(1), call());
    assert_eq!(line["headers"], json!({ "x-partner": "a", "x_ticket": "b", "x-note": "c" }));
    assert!(line.get("host").is_none(), "{line}");

    let ctl = cluster.ctl();
    ctl.run_with_input(["secrets", "set", "app"], "a shared secret of more than thirty-two bytes");
    ctl.apply(
        "issuers: { app: { issuer: app, audiences: [a], shared_secret: 'secret:app' } }\nroutes:\n  \
         guarded: { paths: [/a], respond: { status: 200 }, policies: off, key_headers: [X-Partner], \
         authenticate: [api_key, 'token in X-Ticket'] }",
    );
    let withheld = json!({ "x-partner": "REDACTED", "x_ticket": "REDACTED", "x-note": "c" });
    assert_eq!(logged(cluster.node(1), call())["headers"], withheld);
    ctl.json(["routes", "delete", "guarded", "--yes"]);
    assert_eq!(logged(cluster.node(1), call())["headers"], withheld);
}

#[test]
fn settings_that_would_log_a_credential_are_rejected_with_their_place() {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    let check = |text: String| {
        std::fs::write(&file, format!("name = 'a'\n{text}")).unwrap();
        quorate(&["check", file.path().to_str().unwrap()])
    };
    let names = "Authorization Proxy-Authorization Cookie X-Api-Key X_Api_Key X-Auth-Token DPoP Sec-WebSocket-Protocol \
        Mcp-Session-Id Cf-Access-Jwt-Assertion X-Amzn-Oidc-Data X-Hub-Signature-256 X-CSRF";
    let credentials = names.split(' ').map(|name| (format!("['Referer', '{name}']"), "can carry a credential"));
    for (list, words) in credentials.chain([
        ("['X-Note: tulip']".to_owned(), "entry 1 is not the name of a header"),
        ("['Referer', 'referer']".to_owned(), "is listed twice"),
        (format!("{:?}", Vec::from_iter((0..17).map(|number| format!("x-{number}")))), "at most 16"),
        ("['Referer']\naccess_log = 'off'".to_owned(), "has no effect"),
    ]) {
        let ran = check(format!("access_log_headers = {list}"));
        let has_place = ran.stderr.contains(":2:22: access_log_headers: ");
        assert!(ran.code == 1 && has_place && ran.stderr.contains(words) && !ran.stderr.contains("tulip"), "{ran}");
    }
    assert_eq!(check("access_log_headers = ['Idempotency-Key', 'X-Forwarded-For']".to_owned()).code, 0);
}

#[test]
fn a_line_counts_the_attempts_that_the_targets_received() {
    let targets = [(); 3].map(|()| {
        Upstream::with(|seen| Reply { status: if seen.target == "/busy" { 503 } else { 200 }, ..Reply::default() })
    });
    let urls = json!(targets.each_ref().map(Upstream::url));
    let cluster = Cluster::single("");
    cluster.ctl().apply(&format!(
        "upstreams:
  shop: {{ targets: {urls}, retries: 2, retry_on: [503] }}
  down: {{ targets: ['http://127.0.0.1:{}', 'http://127.0.0.1:{}'] }}
routes:
  shop: {{ paths: [/ok, /busy], upstream: shop, authenticate: [none] }}
  down: {{ paths: [/down], upstream: down, authenticate: [none] }}",
        free_port(),
        free_port()
    ));
    let node = cluster.node(1);
    assert_eq!(logged(node, get("/ok")).get("attempts"), None);
    assert_eq!(logged(node, get("/busy"))["attempts"], 3);
    assert_eq!(targets.iter().map(|target| target.seen().len()).sum::<usize>(), 1 + 3);
    assert_eq!(logged(node, get("/down"))["attempts"], 2, "the search for a third target is no attempt");
}
