//! The ordinary use of features that no other quick test sends a request through: a request that works, and the nearest
//! one that does not. Special cases belong in the tests of each feature.

use std::{thread, time::Duration};
use tests::{
    Client, Cluster, Upstream,
    client::{Call, call, get, raw},
    eventually,
    upstream::{Reply, Seen},
};

const OPEN: &str = "authenticate: [none]";

#[test]
fn a_response_is_compressed_only_in_a_coding_that_the_client_accepts() {
    let report = "a line of the report\n".repeat(500);
    let upstream = replying(200, &[("content-type", "text/plain")], &report);
    let site = Site::before(&upstream, &format!("{OPEN}, compress: true"));
    for coding in ["gzip", "br", "zstd"] {
        let response = site.client.send(request().header("accept-encoding", coding)).ok();
        assert_eq!(response.header("content-encoding"), Some(coding));
        assert_eq!(response.header("vary"), Some("accept-encoding"));
        assert!((1..report.len() / 10).contains(&response.body.len()), "{response}");
    }
    let plain = site.client.send(request().header("accept-encoding", "identity")).ok();
    assert_eq!(plain.header("content-encoding"), None);
    assert_eq!(plain.text(), report);
}

#[test]
fn a_json_client_uses_an_upstream_that_reads_and_writes_forms() {
    let upstream = replying(200, &[("content-type", "application/x-www-form-urlencoded")], "state=paid");
    let site = Site::before(&upstream, &format!("{OPEN}, translate: form"));
    let post = |body: &'static str| call("POST", "/app/x").header("content-type", "application/json").body(body);
    let response = site.client.send(post(r#"{"id":7,"tags":["a","b c"]}"#)).ok();
    assert_eq!(response.text(), r#"{"state":"paid"}"#);
    assert_eq!(String::from_utf8_lossy(&only_request(&upstream).body), "id=7&tags=a&tags=b+c");
    site.client.send(post(r#"{"id":"#)).problem(400, "invalid-body");
}

#[test]
fn only_a_listed_origin_gets_cors_headers() {
    let upstream = replying(200, &[], "app");
    let site = Site::before(&upstream, &format!("{OPEN}, cors: {{ origins: ['https://app.test'] }}"));
    for (origin, allowed) in [("https://app.test", Some("https://app.test")), ("https://other.test", None)] {
        let preflight = call("OPTIONS", "/app/x").header("access-control-request-method", "GET");
        let preflight = site.client.send(preflight.header("origin", origin));
        assert_eq!(preflight.status, 204, "{preflight}");
        assert_eq!(preflight.header("access-control-allow-origin"), allowed);
        let response = site.client.send(request().header("origin", origin)).ok();
        assert_eq!(response.header("access-control-allow-origin"), allowed);
    }
    assert_eq!(upstream.seen().len(), 2, "the gateway responds to preflights itself");
}

#[test]
fn a_rewritten_path_is_mapped_back_in_a_redirect() {
    let upstream = replying(302, &[("location", "/login")], "");
    let site = Site::before(&upstream, &format!("{OPEN}, rewrite: {{ path: '/{{rest}}' }}"));
    assert_eq!(site.client.send(request()).header("location"), Some("/app/login"));
    assert_eq!(only_request(&upstream).target, "/x");
}

#[test]
fn a_deprecated_version_is_matched_by_its_header_and_announces_its_sunset() {
    let upstream = replying(200, &[], "app");
    let version = "match: { headers: { X-Version: '2' } }, deprecated: { since: 2026-03-31, sunset: 2026-12-31 }";
    let site = Site::before(&upstream, &format!("{OPEN}, {version}"));
    let response = site.client.send(request().header("x-version", "2")).ok();
    assert_eq!(response.header("deprecation"), Some("@1774915200"));
    assert_eq!(response.header("sunset"), Some("Thu, 31 Dec 2026 00:00:00 GMT"));
    site.client.send(request().header("x-version", "1")).problem(404, "no-route");
}

#[test]
fn a_request_needs_the_admission_of_the_external_service() {
    let checker = Upstream::with(|seen| {
        if seen.headers.contains_key("cookie") {
            Reply { headers: vec![("x-tenant", "acme".to_owned())], ..Reply::default() }
        } else {
            Reply { status: 403, body: "log in".into(), ..Reply::default() }
        }
    });
    let upstream = replying(200, &[], "app");
    let check = "forward_auth: { upstream: checker, path: /check, copy_headers: [X-Tenant] }";
    let site = Site::start(
        &format!("app: {{ targets: ['{}'] }}, checker: {{ targets: ['{}'] }}", upstream.url(), checker.url()),
        &format!("upstream: app, {OPEN}, {check}"),
    );
    site.client.send(request().header("cookie", "session=1")).ok();
    let rejected = site.client.send(request());
    assert_eq!(rejected.status, 403, "{rejected}");
    assert_eq!(rejected.text(), "log in");
    assert_eq!(only_request(&upstream).headers["x-tenant"], "acme");
}

#[test]
fn an_anonymous_caller_gets_only_what_a_policy_permits_it() {
    let upstream = replying(200, &[], "app");
    let site = Site::before(&upstream, "authenticate: [api_key, anonymous]");
    let guests = r#"policies: { guests: 'permit(principal is Anonymous, action == Action::"GET", resource);' }"#;
    site.cluster.ctl().apply(guests);
    site.client.send(request()).ok();
    site.client.send(call("POST", "/app/x")).problem(401, "unauthenticated");
    site.client.send(request().key("wrong")).problem(401, "unauthenticated");
}

#[test]
fn the_credential_of_an_upstream_replaces_that_of_the_client() {
    let upstream = replying(200, &[], "app");
    let site = Site::before(&upstream, OPEN);
    let ctl = site.cluster.ctl();
    ctl.run_with_input(["-o", "json", "secrets", "set", "app-token"], "token-of-the-gateway").done();
    let credentials = "credentials: { bearer: 'secret:app-token' }";
    ctl.apply(&format!("upstreams: {{ app: {{ targets: ['{}'], {credentials} }} }}", upstream.url()));
    site.client.send(request().bearer("own")).ok();
    assert_eq!(only_request(&upstream).headers["authorization"], "Bearer token-of-the-gateway");
}

#[test]
fn the_affinity_cookie_keeps_a_browser_on_one_target() {
    let first = replying(200, &[], "first");
    let second = replying(200, &[], "second");
    let site = Site::start(
        &format!("app: {{ targets: ['{}', '{}'], balance: 'hash:cookie:sid' }}", first.url(), second.url()),
        &format!("upstream: app, {OPEN}"),
    );
    let placed = site.client.send(request()).ok();
    let cookie = placed.header("set-cookie").unwrap().split(';').next().unwrap();
    for _ in 0..20 {
        assert_eq!(site.client.send(request().header("cookie", cookie)).ok().text(), placed.text());
    }
}

#[test]
fn a_failed_get_is_retried_on_the_backup_target_and_a_post_is_not() {
    let failing = replying(503, &[], "");
    let backup = replying(200, &[], "backup");
    let targets = format!("targets: ['{}'], backup_targets: ['{}']", failing.url(), backup.url());
    let site =
        Site::start(&format!("app: {{ {targets}, retries: 1, retry_on: [503] }}"), &format!("upstream: app, {OPEN}"));
    assert_eq!(site.client.send(request()).ok().text(), "backup");
    assert_eq!(site.client.send(call("POST", "/app/x")).status, 503);
    assert_eq!([failing.seen().len(), backup.seen().len()], [2, 1]);
}

#[test]
fn a_request_beyond_the_concurrency_limit_of_an_upstream_gets_503() {
    let slow = Upstream::with(|_| Reply { after: Duration::from_secs(3), ..Reply::default() });
    let site = Site::start(
        &format!("app: {{ targets: ['{}'], requests_max: 1, connect_timeout: 500ms }}", slow.url()),
        &format!("upstream: app, {OPEN}"),
    );
    let client = &site.client;
    let mut statuses = thread::scope(|scope| {
        let other = scope.spawn(|| client.send(request()).status);
        [client.send(request()).status, other.join().unwrap()]
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 503]);
}

#[test]
fn a_canary_release_that_fails_is_rolled_back() {
    let old = replying(200, &[], "old");
    let new = replying(500, &[], "");
    let site = Site::start(
        &format!("old: {{ targets: ['{}'] }}, new: {{ targets: ['{}'] }}", old.url(), new.url()),
        &format!("split: {{ old: 50, new: 50 }}, rollback: {{ to: old, errors: 10% }}, {OPEN}"),
    );
    eventually("40 requests in a row succeed", || {
        let failed = (0..40).filter(|_| site.client.send(request()).status != 200).count();
        if failed == 0 { Ok(()) } else { Err(failed) }
    });
    let audit = site.cluster.ctl().json(["audit"]).to_string();
    assert!(audit.contains("split.return"), "{audit}");
}

#[test]
fn a_proxy_header_names_the_client_and_is_required_of_a_trusted_proxy() {
    let upstream = replying(200, &[], "app");
    // The harness lists 127.0.0.1 in `trusted_proxies`.
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_PROXY_PROTOCOL", "true")]);
    let upstreams = format!("app: {{ targets: ['{}'] }}", upstream.url());
    cluster.ctl().apply(&resources(&upstreams, &format!("upstream: app, {OPEN}")));
    let send = |header: &str| {
        let text = format!("{header}GET /app/x HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        raw(&cluster.node(1).gateway, text.as_bytes())
    };
    let response = send("PROXY TCP4 192.0.2.1 192.0.2.2 12345 80\r\n");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(send(""), "");
    assert_eq!(only_request(&upstream).headers["x-forwarded-for"], "192.0.2.1");
}

/// One node with one route, which matches [`request`].
struct Site {
    cluster: Cluster,
    client: Client,
}

impl Site {
    /// The route leads to `upstream`, and has the further fields in `route`.
    fn before(upstream: &Upstream, route: &str) -> Self {
        Self::start(&format!("app: {{ targets: ['{}'] }}", upstream.url()), &format!("upstream: app, {route}"))
    }

    fn start(upstreams: &str, route: &str) -> Self {
        let cluster = Cluster::start(1);
        cluster.ctl().apply(&resources(upstreams, route));
        let client = cluster.node(1).client();
        Self { cluster, client }
    }
}

fn resources(upstreams: &str, route: &str) -> String {
    format!("upstreams: {{ {upstreams} }}\nroutes: {{ app: {{ paths: ['/app/{{*rest}}'], {route} }} }}\n")
}

fn request() -> Call {
    get("/app/x")
}

/// An upstream that always sends this response.
fn replying(status: u16, headers: &[(&'static str, &str)], body: &str) -> Upstream {
    let headers = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    let reply = Reply { status, headers, body: body.to_owned().into(), ..Reply::default() };
    Upstream::with(move |_| reply.clone())
}

/// The request that an upstream has received. Panics unless there is exactly one.
fn only_request(upstream: &Upstream) -> Seen {
    let mut seen = upstream.seen();
    assert_eq!(seen.len(), 1, "{seen:?}");
    seen.remove(0)
}
