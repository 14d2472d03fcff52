//! `policies test` and `explain` report only what the gateway would decide, and fail for a request that tests nothing.

use std::fs;
use tests::{
    Cluster,
    client::{call, get},
    json::text,
};

const RESOURCES: &str = "
consumers: { acme: {}, paused: {} }
routes:
  open: { paths: [/open], authenticate: [none], respond: { body: hello } }
  page: { paths: [/page], methods: [GET], respond: { body: hello }, cors: { origins: ['https://app.test'] } }
policies: { none: 'forbid(principal, action, resource == Route::\"page\");' }";

#[test]
fn only_a_decision_satisfies_a_case() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (ctl, file) = (cluster.ctl(), folder.path().join("cases.yaml"));
    ctl.apply(RESOURCES);
    ctl.json(["suspensions", "add", "--consumer", "paused", "--for", "1h", "--reason", "Unpaid"]);
    let test = |case: &str| {
        fs::write(&file, format!("cases: [{{ url: /open, expect: allow }}, {{ {case}, expect: deny }}]")).unwrap();
        ctl.run(["policies", "test", "-f", file.to_str().unwrap()])
    };
    for decided in ["url: /page", "url: /page, consumer: acme"] {
        let ran = test(decided);
        assert!(ran.code == 0 && ran.stderr.is_empty(), "{decided}: {ran}");
    }
    for unrouted in ["url: /pgae", "url: /page, method: PUT"] {
        let ran = test(unrouted);
        assert!(ran.code == 0 && ran.stderr.contains("case 2: tests no authentication"), "{ran}");
    }
    for (mistake, cause) in [
        ("url: /page, consumer: Acme", "no consumer"),
        ("url: /page, token: { issuer: corp }", "no issuer"),
        ("url: /page, scopes: [read]", "add `consumer`"),
        ("url: /page, consumer: paused", "suspended"),
        ("url: localhost/page", "not a URL"),
        ("url: page", "not a URL"),
        ("url: 'ftp://localhost/page'", "not a URL"),
        ("url: /a/../page", "400"),
        ("url: /page, method: get", "400"),
        ("url: /page, method: TRACE", "405"),
        ("url: /page, tool: find", "POST"),
        ("url: /page, headers: { 'a b': c }", "header 1"),
    ] {
        let ran = test(mistake);
        assert!(ran.code == 1 && ran.stderr.contains("case 2") && ran.stderr.contains(cause), "{mistake}: {ran}");
    }
}

#[test]
fn explain_agrees_with_the_gateway_on_the_head_of_a_request() {
    let cluster = Cluster::start(1);
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    ctl.apply(RESOURCES);
    client.send(get("/open")).ok();
    let preflight = ["origin: https://app.test", "access-control-request-method: GET"];
    for (method, path, headers) in [
        ("GET", "/open", [].as_slice()),
        ("get", "/open", &[]),
        ("TRACE", "/open", &[]),
        ("GET", "/open", &["expect: nothing"]),
        ("GET", "/open", &["x-http-method-override: PUT"]),
        ("POST", "/open", &["x-http-method-override: PUT"]),
        ("OPTIONS", "/page", &preflight),
        ("OPTIONS", "/page", &preflight[..1]),
    ] {
        let fields = headers.iter().map(|line| line.split_once(": ").unwrap());
        let status =
            client.send(fields.fold(call(method, path), |call, (name, value)| call.header(name, value))).status;
        let said =
            ctl.json(["explain", method, path].into_iter().chain(headers.iter().flat_map(|it| ["--header", it])));
        assert_eq!(said["allowed"], status < 300, "{method} {headers:?}: {status} {said}");
        assert!(status < 300 || text(&said, "reason").starts_with(&status.to_string()), "{status} {said}");
    }
    assert_eq!(ctl.json(["explain", "CONNECT", "/open"])["allowed"], false);
    ctl.run_json(["explain", "GET", "localhost/open"]).refused(1);
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    ctl.run_file("apply", &RESOURCES.replace("acme: {}, ", ""), &["--prune", "--yes"]).done();
    assert_ne!(ctl.run(["explain", "--key-id", text(&key, "id"), "GET", "/page"]).code, 0);
}
