//! Options that must agree on a request's caller, scheme, parameters and ending.

use std::{
    io::Write,
    net::TcpStream,
    sync::{Arc, Barrier},
};
use tests::{
    Cluster, Upstream,
    client::{call, get},
    eventually,
    json::text,
    upstream::Reply,
};

fn key(cluster: &Cluster, consumer: &str) -> String {
    text(&cluster.ctl().json(["keys", "create", "--consumer", consumer]), "key").to_owned()
}

fn apply(cluster: &Cluster, upstream: &Upstream, file: &str) {
    cluster.ctl().apply(&format!(
        "upstreams: {{ up: {{ targets: ['{}'] }} }}\nconsumers: {{ pro: {{ plan: pro }}, free: {{}} }}\n{file}",
        upstream.url()
    ));
}

#[test]
fn a_group_of_tools_tests_its_own_caller_behind_an_open_base_route() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let file = "routes:
  base: { paths: [/mcp], upstream: up, policies: off, authenticate: [none], mcp: {} }
  paid: { paths: [/mcp], upstream: up, policies: off, mcp: { tools: [search] }, match: { plan: pro } }";
    apply(&cluster, &upstream, file);
    let body = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search"}}"#;
    let search = || call("POST", "/mcp").header("content-type", "application/json").body(body);
    let calls =
        [search().key(&key(&cluster, "pro")), search().key(&key(&cluster, "free")), search().key("x"), search()];
    assert_eq!(calls.map(|call| cluster.node(1).client().send(call).status), [200, 403, 401, 401]);
}

#[test]
fn a_policy_reads_the_scheme_of_a_trusted_proxy_only() {
    let upstream = Upstream::echo();
    for (trusted, status) in [("127.0.0.0/8", 200), ("192.0.2.0/24", 403)] {
        let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_TRUSTED_PROXIES", trusted)]);
        let file = r#"routes: { a: { paths: [/], upstream: up } }
policies: { a: 'permit(principal, action, resource) when { context.scheme == "https" };' }"#;
        apply(&cluster, &upstream, file);
        let request = get("/").key(&key(&cluster, "pro"));
        let send = |scheme| cluster.node(1).client().send(request.clone().header("x-forwarded-proto", scheme)).status;
        assert_eq!(["https", "http"].map(send), [status, 403]);
    }
}

#[test]
fn an_api_may_require_the_key_in_its_query() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let file = "routes: { a: { paths: [/a], upstream: up, policies: off, authenticate: ['api_key in query:k'], validate: { api: a } } }
apis:
  a:
    openapi: 3.0.3
    info: { title: a, version: '1' }
    paths:
      /a:
        get:
          responses: { '200': { description: ok } }
          parameters:
            - { name: k, in: query, required: true, schema: { type: string } }
            - { name: page, in: query, schema: { type: integer } }";
    apply(&cluster, &upstream, file);
    let key = key(&cluster, "pro");
    let send = |page| cluster.node(1).client().send(get(&format!("/a?k={key}&page={page}"))).status;
    assert_eq!(["1", "x"].map(send), [200, 400]);
    assert_eq!(upstream.seen()[0].target, "/a?page=1");
}

#[test]
fn a_write_invalidates_its_url_although_its_client_has_left() {
    let (cluster, gate) = (Cluster::start(1), Arc::new(Barrier::new(2)));
    let held = Arc::clone(&gate);
    let upstream = Upstream::with(move |seen| {
        if seen.method == "PUT" {
            held.wait();
            held.wait();
        }
        Reply::default()
    });
    let file = "routes: { a: { paths: [/a], upstream: up, policies: off, authenticate: [none], cache: { ttl: 1h } } }";
    apply(&cluster, &upstream, file);
    let is_hit = || cluster.node(1).client().send(get("/a").host("a")).header("cache-status").unwrap().contains("hit");
    assert_eq!([is_hit(), is_hit()], [false, true]);
    let mut client = TcpStream::connect(&cluster.node(1).gateway).unwrap();
    client.write_all(b"PUT /a HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n").unwrap();
    gate.wait();
    drop(client);
    eventually("the write has ended", || {
        cluster.node(1).access_log().into_iter().find(|line| line["method"] == "PUT").ok_or("not yet")
    });
    gate.wait();
    assert!(!is_hit());
}
