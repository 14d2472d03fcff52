//! `forward_auth`: what the authorization service gets, and what follows from each of its responses.

use crate::{
    harness::*,
    header_rules::{is_hit, public_echo, with_headers},
};
use access::{
    Presented,
    explain::{HypotheticalRequest, explain},
};
use bytes::Bytes;
use gateway::{AccessLogTarget, GatewayOptions};
use http::{Method, Request, Response, request::Parts};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use machine::{Registry, Tick, Wall};
use std::sync::atomic::Ordering;
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    sync::{mpsc, oneshot},
};

const CHECKED: &str =
    "forward_auth: { upstream: checker, path: '/check?group=a', copy_headers: [X-Tenant, X-Forwarded-User] }";

type Verdict = oneshot::Sender<Response<AnyBody>>;

/// A gateway whose authorization service responds as the test tells it.
struct CheckedGateway {
    cluster: Cluster,
    upstream: Upstream,
    checker: Upstream,
    checks: mpsc::Receiver<(Parts, Verdict)>,
    key: String,
    folder: tempfile::TempDir,
}

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: ['/{{*rest}}'], policies: off, {options} }} }}")
}

fn verdict(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Response<AnyBody> {
    let response =
        headers.iter().fold(Response::builder().status(status), |all, (name, value)| all.header(*name, *value));
    response.body(full(body)).unwrap()
}

impl CheckedGateway {
    async fn start(options: &str) -> Self {
        let (report, checks) = mpsc::channel(256);
        let checker = Upstream::start(move |request: Request<Incoming>| {
            let (verdict, decided) = oneshot::channel();
            report.try_send((request.into_parts().0, verdict)).unwrap();
            async move { decided.await.unwrap_or_else(|_| Response::new(full(""))) }
        })
        .await;
        let (upstream, folder) = (Upstream::start(public_echo).await, tempfile::tempdir().unwrap());
        let text = format!(
            "upstreams: {{ u: {{ targets: ['{}'] }}, checker: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
limits: {{ once: {{ rate: 1/hour, burst: 1, per: ip, scope: node }} }}
{}",
            upstream.url(),
            checker.url(),
            route(&format!("{CHECKED}, {options}"))
        );
        let with =
            GatewayOptions { workers: 1, access_log: AccessLogTarget::File(folder.path().join("log")), ..settings() };
        let mut cluster = Cluster::start_with(with, &text).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        Self { cluster, upstream, checker, checks, key, folder }
    }

    fn get(&self) -> Request<AnyBody> {
        get("/x", &self.key)
    }

    async fn next_check(&mut self) -> (Parts, Verdict) {
        soon("a check", self.checks.recv()).await.unwrap()
    }

    /// Sends a request for which the service gives this response. Returns what the service and the client got.
    async fn decide(&mut self, request: Request<AnyBody>, response: Response<AnyBody>) -> (Parts, Reply) {
        let reply = tokio::spawn(ask(self.cluster.address(), request));
        let (check, verdict) = self.next_check().await;
        verdict.send(response).unwrap();
        (check, reply.await.unwrap())
    }

    /// The status, decision, stage and reason in the access log.
    async fn logged(&self, reply: &Reply) -> String {
        let id = reply.headers["x-request-id"].to_str().unwrap();
        let line = || {
            let log = std::fs::read_to_string(self.folder.path().join("log")).ok()?;
            serde_json::from_str::<serde_json::Value>(log.lines().find(|line| line.contains(id))?).ok()
        };
        until("a log line", || line().is_some()).await;
        let line = line().unwrap();
        ["status", "decision", "stage", "reason"].map(|field| line[field].to_string()).join(" ").replace('"', "")
    }

    fn has_forwarded(&self) -> bool {
        self.upstream.accepted.load(Ordering::SeqCst) > 0
    }
}

#[tokio::test]
async fn the_service_sees_the_request_and_supplies_headers() {
    let mut gateway = CheckedGateway::start("upstream: u, forward_key: true").await;
    let sent = [
        ("cookie", "session=1"),
        ("authorization", "Bearer other"),
        ("if-none-match", "*"),
        ("x-forwarded-uri", "/public"),
        ("x-tenant", "forged"),
        ("x_tenant", "forged"),
    ];
    for tenant in [Some("blue"), None, Some("red")] {
        let mut request = with_headers("/a/%62?c=d", &gateway.key, &sent).map(|_| full("12345"));
        *request.method_mut() = Method::PUT;
        let mut headers = vec![("x-other", "1"), ("x-forwarded-user", "ann")];
        headers.extend(tenant.map(|tenant| ("x-tenant", tenant)));
        let (check, reply) = gateway.decide(request, verdict(200, &headers, "fine")).await;
        assert_eq!(format!("{} {}", check.method, check.uri), "GET /check?group=a");
        for (name, value) in [
            ("x-forwarded-method", "PUT"),
            ("x-forwarded-proto", "http"),
            ("x-forwarded-host", "api.test"),
            ("x-forwarded-uri", "/a/b?c=d"),
            ("x-forwarded-for", "127.0.0.1"),
            ("x-original-method", "PUT"),
            ("x-original-uri", "/a/b?c=d"),
            ("x-quorate-consumer", "acme"),
            ("cookie", "session=1"),
            ("authorization", "Bearer other"),
        ] {
            assert_eq!(check.headers[name], value);
        }
        for name in ["x-api-key", "content-length", "if-none-match", "x-tenant", "x_tenant"] {
            assert_eq!(check.headers.get(name), None, "{name}");
        }
        assert_eq!(reply.json()["body_length"], 5);
        assert_eq!(reply.received("x-tenant").as_deref(), tenant);
        assert_eq!(reply.received("x-forwarded-user").as_deref(), Some("ann"));
        assert_eq!(["x_tenant", "x-other", "x-forwarded-uri"].map(|name| reply.received(name)), [None, None, None]);
        assert_eq!(gateway.logged(&reply).await, "200 allowed forward null");
    }
    assert_eq!(gateway.checker.accepted.load(Ordering::SeqCst), 1, "the connection is reused");
}

#[tokio::test]
async fn refusals_are_relayed() {
    let mut gateway = CheckedGateway::start("upstream: u, cors: { origins: ['https://a.test'] }").await;
    let headers = [
        ("location", "https://login.test/"),
        ("www-authenticate", "Basic"),
        ("set-cookie", "a=1"),
        ("set-cookie", "b=2"),
        ("x-internal", "1"),
    ];
    for (status, bytes, relayed) in [(302, 0, 0), (401, 2, 2), (403, 65_536, 65_536), (404, 65_537, 0)] {
        let request = with_headers("/x", &gateway.key, &[("origin", "https://a.test")]);
        let (_, reply) = gateway.decide(request, verdict(status, &headers, "a".repeat(bytes))).await;
        assert_eq!((reply.status.as_u16(), reply.body.len()), (status, relayed));
        let names = ["location", "www-authenticate", "access-control-allow-origin"];
        assert_eq!(names.map(|name| &reply.headers[name]), ["https://login.test/", "Basic", "https://a.test"]);
        assert_eq!((reply.headers.get_all("set-cookie").iter().count(), reply.headers.get("x-internal")), (2, None));
        assert_eq!(gateway.logged(&reply).await, format!("{status} refused forward_auth forward-auth-denied"));
    }

    let mut preflight =
        with_headers("/x", "", &[("origin", "https://a.test"), ("access-control-request-method", "GET")]);
    *preflight.method_mut() = Method::OPTIONS;
    assert!(ask(gateway.cluster.address(), preflight).await.status.is_success());
    assert!(gateway.checks.is_empty() && !gateway.has_forwarded());
}

#[tokio::test]
async fn without_a_verdict_the_request_is_rejected() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let failed = |reason: &str| format!("503 refused forward_auth forward-auth-{reason}");
    for status in [500, 304] {
        let (_, reply) = gateway.decide(gateway.get(), verdict(status, &[], "")).await;
        assert_eq!(reply.problem(), "503 upstream-unavailable");
        assert_eq!(gateway.logged(&reply).await, failed("status"));
    }

    // The service sends no head, and then a head without the end of the body.
    let checker = |url: &str| format!("upstreams: {{ checker: {{ targets: ['{url}'], response_timeout: 100ms }} }}");
    gateway.cluster.apply(&checker(&gateway.checker.url())).await;
    let reply = ask(gateway.cluster.address(), gateway.get()).await;
    assert_eq!(gateway.logged(&reply).await, failed("timeout"));
    let endless = Upstream::start(|_| async {
        let frames = futures::stream::iter([Ok(Frame::data(Bytes::from("a")))]);
        Response::new(StreamBody::new(futures::StreamExt::chain(frames, futures::stream::pending())).boxed())
    })
    .await;
    gateway.cluster.apply(&checker(&endless.url())).await;
    let reply = ask(gateway.cluster.address(), gateway.get()).await;
    assert_eq!(gateway.logged(&reply).await, failed("timeout"));

    // A socket that is bound and does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    gateway.cluster.apply(&checker(&format!("http://{}", closed.local_addr().unwrap()))).await;
    let reply = ask(gateway.cluster.address(), gateway.get()).await;
    assert_eq!(gateway.logged(&reply).await, failed("unreachable"));
    assert!(!gateway.has_forwarded());
}

#[tokio::test]
async fn requests_that_the_gateway_rejects_do_not_reach_the_service() {
    let mut gateway = CheckedGateway::start("respond: { body: secret }, limits: [once]").await;
    assert_eq!(ask(gateway.cluster.address(), get("/x", "")).await.problem(), "401 unauthenticated");
    let (_, reply) = gateway.decide(gateway.get(), verdict(403, &[], "no")).await;
    assert_eq!((reply.status.as_u16(), &*reply.body), (403, b"no".as_slice()));
    assert_eq!(ask(gateway.cluster.address(), gateway.get()).await.problem(), "429 rate-limited");
    assert!(gateway.checks.is_empty());
}

#[tokio::test]
async fn cached_responses_are_checked_and_kept_apart_by_copied_headers() {
    let mut gateway = CheckedGateway::start("upstream: u, cache: { shared: true }").await;
    for (tenant, is_stored) in [("blue", false), ("red", false), ("blue", true)] {
        let (_, reply) = gateway.decide(gateway.get(), verdict(204, &[("x-tenant", tenant)], "")).await;
        assert_eq!((reply.received("x-tenant").as_deref(), is_hit(&reply)), (Some(tenant), is_stored));
    }
    assert_eq!(gateway.decide(gateway.get(), verdict(403, &[("x-tenant", "blue")], "")).await.1.status, 403);
}

#[tokio::test]
async fn callers_that_only_the_service_knows_share_no_cached_response() {
    let upstream = Upstream::start(echo).await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}\n{}",
        upstream.url(),
        route("upstream: u, authenticate: [none], cache: { ttl: 60s }, forward_auth: { upstream: u }")
    );
    let cluster = Cluster::start_with(GatewayOptions { workers: 1, ..settings() }, &text).await;
    for (client, agent, is_stored) in [("a", "one", false), ("b", "one", false), ("a", "two", true)] {
        let request = with_headers("/x", "", &[("x-client-id", client), ("user-agent", agent)]);
        let reply = ask(cluster.address(), request).await;
        assert_eq!((reply.received("x-client-id").as_deref(), is_hit(&reply)), (Some(client), is_stored));
    }
}

#[tokio::test]
async fn the_service_must_admit_every_reading_of_a_path() {
    let mut gateway = CheckedGateway::start("upstream: u, allow_in_path: [encoded-slash, empty-segment]").await;
    for path in ["//admin/x?a=b", "/admin%2Fx?a=b"] {
        let (check, reply) = gateway.decide(get(path, &gateway.key), verdict(403, &[], "")).await;
        assert_eq!((check.headers["x-forwarded-uri"].to_str().unwrap(), reply.status.as_u16()), ("/admin/x?a=b", 403));
    }
    assert!(!gateway.has_forwarded());

    let reply = tokio::spawn(ask(gateway.cluster.address(), get("//a", &gateway.key)));
    for path in ["/a", "//a"] {
        let (check, decision) = gateway.next_check().await;
        assert_eq!(check.headers["x-forwarded-uri"], path);
        decision.send(verdict(204, &[("x-tenant", path)], "")).unwrap();
    }
    assert_eq!(reply.await.unwrap().received("x-tenant").as_deref(), Some("//a"));
}

#[tokio::test]
async fn websocket_handshakes_and_grpc_calls_are_checked() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let upgrade = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
    ];
    let (check, reply) = gateway.decide(with_headers("/x", &gateway.key, &upgrade), verdict(403, &[], "")).await;
    assert_eq!((check.headers.get("upgrade"), reply.status.as_u16()), (None, 403));

    let mut client = Client::http2(TcpStream::connect(gateway.cluster.address()).await.unwrap()).await;
    for (status, code) in [(401, "16"), (302, "7"), (500, "14")] {
        let mut call =
            with_headers("/a.B/C", &gateway.key, &[("content-type", "application/grpc"), ("te", "trailers")]);
        *call.method_mut() = Method::POST;
        let deciding = async { gateway.next_check().await.1.send(verdict(status, &[], "")).unwrap() };
        let (reply, ()) = tokio::join!(client.ask(call), deciding);
        assert_eq!(reply.headers["grpc-status"], code);
    }
    assert!(!gateway.has_forwarded());

    let (_, reply) = gateway.decide(with_headers("/x", &gateway.key, &upgrade), verdict(200, &[], "")).await;
    assert_eq!(reply.received("upgrade").as_deref(), Some("websocket"));
}

#[tokio::test]
async fn a_key_that_is_revoked_during_the_wait_is_not_admitted() {
    for on_revoke in ["cut", "finish"] {
        let mut gateway = CheckedGateway::start(&format!("upstream: u, on_revoke: {on_revoke}")).await;
        let key = gateway.cluster.create_key("acme", None, &[]).await;
        let reply = tokio::spawn(ask(gateway.cluster.address(), get("/x", &key.text())));
        let (_, mut waiting) = gateway.next_check().await;
        gateway.cluster.revoke_key(key.id()).await;
        if on_revoke == "cut" {
            soon("the end of the check", waiting.closed()).await;
        }
        drop(waiting.send(verdict(200, &[], "")));
        assert_eq!(reply.await.unwrap().problem(), "401 unauthenticated", "{on_revoke}");
        assert!(!gateway.has_forwarded());
    }
}

#[tokio::test]
async fn a_client_that_disconnects_ends_its_check() {
    let mut gateway = CheckedGateway::start("upstream: u, authenticate: [none]").await;
    let mut stream = TcpStream::connect(gateway.cluster.address()).await.unwrap();
    stream.write_all(b"GET /x HTTP/1.1\r\nHost: api.test\r\n\r\n").await.unwrap();
    let (_, mut waiting) = gateway.next_check().await;
    drop(stream);
    soon("the end of the check", waiting.closed()).await;
    assert!(!gateway.has_forwarded());
}

#[tokio::test]
async fn header_rules_apply_to_the_check_and_to_copied_headers() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let options = "upstream: u, headers: { request: { set: { X-Org: { from: 'header:X-Tenant' } }, remove: [X-Tenant] } }, \
        forward_auth: { upstream: checker, copy_headers: [X-Tenant], headers: { set: { X-Real-IP: { from: ip } }, remove: [Cookie] } }";
    gateway.cluster.apply(&route(options)).await;
    let request = with_headers("/x", &gateway.key, &[("cookie", "a=1")]);
    let (check, reply) = gateway.decide(request, verdict(200, &[("x-tenant", "blue")], "")).await;
    assert_eq!((check.uri.path(), check.headers.get("cookie")), ("/", None));
    assert_eq!(check.headers["x-real-ip"], "127.0.0.1");
    let received = ["x-org", "x-tenant", "x-real-ip", "cookie"].map(|name| reply.received(name).unwrap_or_default());
    assert_eq!(received, ["blue", "", "", "a=1"]);
}

#[test]
fn explain_and_diff_show_the_service() {
    let applied = |registry: &Registry, text: &str| {
        let plan = resources::plan(registry, &resources::parse("f", text).unwrap(), false);
        plan.map(|plan| registry.preview(&plan.changes, Tick(0)).unwrap()).map_err(|errors| format!("{errors:?}"))
    };
    let with = |options: &str| route(&format!("upstream: u, methods: [GET], authenticate: [none], {options}"));
    let base = "upstreams: { u: { targets: ['http://a'] } }\nconsumers: { acme: {} }\n";
    let plain = applied(&Registry::default(), &format!("{base}{}", with(""))).unwrap();
    assert!(applied(&plain, &with(CHECKED)).err().unwrap().contains("forward_auth.upstream"));
    let checked =
        applied(&plain, &format!("upstreams: {{ checker: {{ targets: ['http://b'] }} }}\n{}", with(CHECKED))).unwrap();

    let request = HypotheticalRequest {
        credential: Presented::Nothing,
        certificate: None,
        method: "GET",
        url: "/x",
        client: None,
    };
    let reason = explain(&checked, Wall(NOW_MS), &request).reason;
    assert_eq!(reason, "the route is open; the upstream checker must also admit the request (forward_auth)");

    let access_impact = |before, after| {
        access::access_impact(&resources::compile::Compiled::new(before, &Default::default()), before, after, || false)
    };
    let added = access_impact(&plain, &checked);
    assert_eq!((&added.differences[0].depends, added.notes.len()), (&vec!["GET".to_owned()], 0));
    let removed = access_impact(&checked, &plain);
    assert_eq!(removed.differences[0].gains, ["GET"]);
    assert_eq!(
        removed.notes,
        ["the route r loses forward_auth: it admits the requests that the upstream checker refuses"]
    );
    let same = applied(&checked, &with(&format!("{CHECKED}, priority: low"))).unwrap();
    assert_eq!(access_impact(&checked, &same), access::AccessImpact::default());
}

#[tokio::test]
async fn a_renewed_cookie_reaches_the_client_and_no_cache() {
    let public = "headers: { always: { set: { Cache-Control: 'public, max-age=9' } } }";
    let mut gateway = CheckedGateway::start(&format!("upstream: u, cache: {{}}, {public}")).await;
    let renewed = [("set-cookie", "a=1"), ("set-cookie", "b=2"), ("x-debug", "internal")];
    let (_, reply) = gateway.decide(gateway.get(), verdict(202, &renewed, "")).await;
    assert_eq!(Vec::from_iter(reply.headers.get_all("set-cookie")), ["a=1", "b=2"]);
    assert!(reply.headers["cache-control"].to_str().unwrap().starts_with("private, max-age"), "{reply:?}");
    assert!(!reply.headers.contains_key("x-debug"));
    let (_, reply) = gateway.decide(gateway.get(), verdict(202, &[], "")).await;
    assert!(is_hit(&reply) && !reply.headers.contains_key("set-cookie"), "{reply:?}");

    // The service has used up the old cookie, even if the upstream then fails.
    let down = format!("upstreams: {{ u: {{ targets: ['http://{}'] }} }}", refusing_address());
    gateway.cluster.apply(&format!("{down}\n{}", route(&format!("{CHECKED}, upstream: u")))).await;
    let (_, reply) = gateway.decide(gateway.get(), verdict(202, &renewed, "")).await;
    assert!(reply.status.is_server_error() && reply.headers["set-cookie"] == "a=1", "{reply:?}");
}

#[tokio::test]
async fn the_client_gets_the_headers_that_protect_a_refusal_and_those_that_are_listed() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let sent = [
        ("content-security-policy", "frame-ancestors 'none'"),
        ("allow", "GET"),
        ("access-control-allow-origin", "https://service.test"),
        ("x-error-code", "expired"),
    ];
    let listed = "forward_auth: { upstream: checker, client_headers: ['X-Error-*'] }";
    for (options, status, expected) in [
        (CHECKED.to_owned(), 401, [true, true, true, false]),
        (listed.to_owned(), 401, [true; 4]),
        (listed.to_owned(), 200, [false, false, false, true]),
        (format!("{CHECKED}, cors: {{ origins: ['https://app.test'] }}"), 401, [true, true, false, false]),
    ] {
        gateway.cluster.apply(&route(&format!("upstream: u, {options}"))).await;
        let (_, reply) = gateway.decide(gateway.get(), verdict(status, &sent, "")).await;
        assert_eq!(sent.map(|(name, _)| reply.headers.contains_key(name)), expected, "{options} {status}");
    }
}

#[tokio::test]
async fn a_limit_counts_by_what_the_service_says_and_plain_rates_still_protect_it() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let limits = "limits:
  user: { quota: 1/day, per: 'forward_auth:X-Tenant', scope: node }
  all: { quota: 3/day, per: route, scope: node }
  guard: { rate: 1/hour, burst: 5, per: ip, scope: node }
";
    let options = format!("{CHECKED}, upstream: u, limits: [user, all, guard]");
    gateway.cluster.apply(&format!("{limits}{}", route(&options))).await;
    let mut seen = Vec::new();
    for (status, user) in [(200, "ann"), (200, "ann"), (401, "bob"), (200, "bob"), (200, "eve")] {
        let request = with_headers("/x", &gateway.key, &[("x-tenant", &format!("chosen-{}", seen.len()))]);
        let (_, reply) = gateway.decide(request, verdict(status, &[("x-tenant", user)], "")).await;
        seen.push(gateway.logged(&reply).await);
    }
    let admitted = "200 allowed forward null";
    assert_eq!(
        seen,
        [admitted, "429 refused limit used-up", "401 refused forward_auth forward-auth-denied", admitted, admitted]
    );
    assert_eq!(ask(gateway.cluster.address(), gateway.get()).await.status, 429);
    assert!(gateway.checks.try_recv().is_err());

    let uncopied = route("upstream: u, forward_auth: { upstream: checker }, limits: [user]");
    assert!(crate::anonymous::objection(&gateway.cluster, &uncopied).contains("add x-tenant to the `copy_headers`"));
}

#[tokio::test]
async fn errors_apply_to_refusals_if_the_route_asks() {
    let errors = "upstream: u, errors: { unauthenticated: { body: '{status} {type}', headers: { X-Own: a } }, \
        forbidden: { status: 404 }, default: { body: 'wait {retry_after}' } }";
    let mut gateway = CheckedGateway::start(errors).await;
    let headers = [("www-authenticate", "Basic"), ("retry-after", "7"), ("content-encoding", "br")];
    assert_eq!(gateway.decide(gateway.get(), verdict(401, &headers, "page")).await.1.body, "page");
    gateway.cluster.apply(&route(&format!("{errors}, forward_auth: {{ upstream: checker, use_errors: true }}"))).await;
    for (refused, status, body) in [
        (401, 401, "401 unauthenticated"),
        (403, 404, "page"),
        (429, 429, "wait 7"),
        (402, 402, "wait 7"),
        (302, 302, "page"),
    ] {
        let (_, reply) = gateway.decide(gateway.get(), verdict(refused, &headers, "page")).await;
        assert_eq!((reply.status.as_u16(), &*reply.body), (status, body.as_bytes()));
        let has = ["www-authenticate", "content-encoding", "x-own"].map(|name| reply.headers.contains_key(name));
        assert_eq!(has, [true, body == "page", refused == 401], "{reply:?}");
        assert!(gateway.logged(&reply).await.ends_with("forward-auth-denied"));
    }
    assert!(!gateway.has_forwarded());
}

#[tokio::test]
async fn a_status_of_a_service_or_an_upstream_keeps_its_required_header() {
    let mut gateway = CheckedGateway::start("upstream: u").await;
    let required = [
        (401, "www-authenticate", "Basic"),
        (405, "allow", "PUT"),
        (407, "proxy-authenticate", "Basic"),
        (416, "content-range", "bytes */7"),
        (426, "upgrade", "websocket"),
    ];
    let headers = required.map(|(_, name, value)| (name, value));
    for options in ["upstream: u, forward_auth: { upstream: checker }", "upstream: checker"] {
        gateway.cluster.apply(&route(options)).await;
        for (status, name, value) in required {
            let (_, reply) = gateway.decide(gateway.get(), verdict(status, &headers, "")).await;
            assert_eq!(reply.headers[name], value, "{options}");
            let has = ["proxy-authenticate", "upgrade", "connection"].map(|name| reply.headers.contains_key(name));
            assert_eq!(has, [status == 407, status == 426, status == 426], "{reply:?}");
        }
        // HTTP/2 forbids `Upgrade`.
        let (mut client, request) =
            (Client::http2(TcpStream::connect(gateway.cluster.address()).await.unwrap()).await, gateway.get());
        let refusing = async { gateway.next_check().await.1.send(verdict(426, &headers, "")).unwrap() };
        let (reply, ()) = tokio::join!(client.ask(request), refusing);
        assert_eq!((reply.status.as_u16(), reply.headers.get("upgrade")), (426, None));
    }
}
