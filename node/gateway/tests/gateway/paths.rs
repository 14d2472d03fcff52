//! Paths and headers as the upstream sees them: it gets exactly what the gateway checked, or nothing.

use crate::harness::*;
use http::{Request, Response};

/// Starts a cluster whose policies deny `acme` the route `admin` and all DELETE requests, and permit everything else.
async fn scene() -> (Cluster, Upstream, String) {
    let upstream = Upstream::echo().await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [reader] }} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u }}
  admin: {{ paths: ['/admin', '/admin/{{*rest}}', '/@me'], upstream: u }}
policies:
  readers: permit(principal in Role::\"reader\", action, resource == Route::\"all\");
  writers: forbid(principal, action == Action::\"DELETE\", resource);
",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    (cluster, upstream, key)
}

/// Requests a target verbatim over HTTP/1.1. Returns the status, and the target that the upstream received.
async fn over_http1(cluster: &Cluster, key: &str, target: &str) -> (u16, Option<String>) {
    let text = format!("GET {target} HTTP/1.1\r\nhost: api.test\r\nx-api-key: {key}\r\nconnection: close\r\n\r\n");
    let reply = raw(cluster.address(), text.as_bytes()).await;
    let status = reply.get(9..12).and_then(|status| status.parse().ok()).unwrap_or(0);
    let body = reply.split("\r\n\r\n").nth(1).unwrap_or_default();
    let json: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    (status, json["target"].as_str().map(str::to_owned))
}

#[tokio::test]
async fn routing_and_the_upstream_see_the_same_normalized_path() {
    let (cluster, _upstream, key) = scene().await;
    let stream = tokio::net::TcpStream::connect(cluster.address()).await.unwrap();
    let mut http2 = Client::http2(stream).await;
    for (target, status, seen) in [
        ("/a/b?c=d", 200, "/a/b?c=d"),
        ("/a/", 200, "/a/"),
        ("/a%62c", 200, "/abc"),
        ("/%7euser/%41", 200, "/~user/A"),
        ("/a%2bb+c", 200, "/a%2bb+c"),
        ("/a%20b%3bc", 200, "/a%20b%3bc"),
        ("/%c3%bc", 200, "/%c3%bc"),
        ("/a|b", 200, "/a|b"),
        ("/v1%3A0/%40%2c%3D:@", 200, "/v1%3A0/%40%2c%3D:@"),
        ("/a?/../%2f//;%00\\{}", 200, "/a?/../%2f//;%00\\{}"),
        // Every spelling matches the forbidden route.
        ("/admin", 403, ""),
        ("/%61dmin", 403, ""),
        ("/admin/x", 403, ""),
        ("/%61%64%6D%69%6e/%78", 403, ""),
        ("/@me", 403, ""),
        ("/%40me", 403, ""),
        // Paths that an upstream could interpret as the forbidden one are rejected too.
        ("//admin", 400, ""),
        ("/a/../admin", 400, ""),
        ("/a/..%2fadmin", 400, ""),
        ("/a/%2e%2e/admin", 400, ""),
        ("/a/%2E./admin", 400, ""),
        ("/./admin", 400, ""),
        ("/admin;x=1", 400, ""),
        ("/admin;/x", 400, ""),
        ("/a/..;/admin", 400, ""),
        ("/a/..%3b/admin", 400, ""),
        ("/a%2fadmin", 400, ""),
        ("/a%5cadmin", 400, ""),
        ("/a\\admin", 400, ""),
        ("/a%c0%afadmin", 400, ""),
        ("/%c0%ae%c0%ae/admin", 400, ""),
        ("/a%252fadmin", 400, ""),
        ("/%2561dmin", 400, ""),
        ("/admin%00", 400, ""),
        ("/admin%0a", 400, ""),
        ("/admin%", 400, ""),
        ("/admin%zz", 400, ""),
        ("/\u{e4}", 400, ""),
    ] {
        let (answered, saw) = over_http1(&cluster, &key, target).await;
        assert_eq!((answered, saw.as_deref().unwrap_or_default()), (status, seen), "{target} over HTTP/1.1");
        let reply = http2.get(target, &key).await;
        let saw = reply.json()["target"].as_str().map(str::to_owned);
        assert_eq!((reply.status.as_u16(), saw.as_deref().unwrap_or_default()), (status, seen), "{target} over HTTP/2");
    }
    // Targets in absolute form, as sent to a proxy.
    assert_eq!(over_http1(&cluster, &key, "http://api.test/a?b").await, (200, Some("/a?b".into())));
    assert_eq!(over_http1(&cluster, &key, "http://API.TEST/admin").await.0, 403);
    assert_eq!(over_http1(&cluster, &key, "http://other.test/a").await.0, 400);
    assert_eq!(over_http1(&cluster, &key, "http://u@api.test/a").await.0, 400);
    assert_eq!(over_http1(&cluster, &key, "*").await.0, 400);
}

/// Upstreams interpret `%2F`, `;` and `//` differently. A request is forwarded only if the route and policies for every
/// possible reading of its path allow it.
#[tokio::test]
async fn paths_may_hold_cannot_bypass_another_route() {
    let upstream = Upstream::echo().await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [reader] }} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u, paths_may_hold: [encoded-slash, semicolon, empty-segment] }}
  one: {{ paths: ['/one/{{name}}'], upstream: u, paths_may_hold: [encoded-slash] }}
  open: {{ paths: ['/open/{{*rest}}'], upstream: u, authenticate: [none], paths_may_hold: [encoded-slash] }}
  admin: {{ paths: ['/admin', '/admin/{{*rest}}', '/open/admin/{{*rest}}'], upstream: u }}
  other: {{ paths: ['/other/{{*rest}}'], upstream: u, paths_may_hold: [encoded-slash] }}
  keyed: {{ paths: ['/open/keyed/{{*rest}}'], upstream: u, paths_may_hold: [encoded-slash] }}
  written: {{ paths: ['/written/x'], methods: [POST], upstream: u, paths_may_hold: [encoded-slash] }}
policies:
  all: permit(principal, action, resource) when {{ [Route::\"all\", Route::\"one\", Route::\"admin\"].contains(resource) }};
  secret: forbid(principal, action, resource) when {{ context.path like \"/secret/*\" }};
",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    let mut http2 = Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await;
    for (target, status, seen) in [
        ("/projects/group%2Fname/issues?a=%2F", 200, "/projects/group%2Fname/issues?a=%2F"),
        ("/projects/group%2fname", 200, "/projects/group%2fname"),
        ("/a;v=1/%62", 200, "/a;v=1/b"),
        ("/a//b//", 200, "/a//b//"),
        ("//a", 200, "//a"),
        ("/one/group%2Fname", 200, "/one/group%2Fname"),
        ("/one/a%2F%2Fb", 200, "/one/a%2F%2Fb"),
        ("/open/a%2Fb", 200, "/open/a%2Fb"),
        // The route does not permit this syntax, in the path as written or in any reading of it.
        ("/one/a;b", 400, ""),
        // Never permitted, however it is encoded.
        ("/a/..%2Fadmin", 400, ""),
        ("/a%2F..%2Fadmin", 400, ""),
        ("/a%2F%2e%2e%2Fadmin", 400, ""),
        ("/a/..;/admin", 400, ""),
        ("/a;%2F../admin", 400, ""),
        ("/a;b%2F..%2Fadmin", 400, ""),
        ("/a/%2E%2E;x=1/admin", 400, ""),
        ("/a%252Fadmin", 400, ""),
        ("/a%5Cadmin", 400, ""),
        // One reading matches another route, which does not permit this syntax.
        ("/admin%2Fx", 400, ""),
        ("/%2Fadmin", 400, ""),
        ("//admin/x", 400, ""),
        ("/admin//x", 400, ""),
        ("/admin;x/y", 400, ""),
        ("/;/admin", 400, ""),
        ("/;a//admin;b%2Fx", 400, ""),
        ("/open/admin%2Fx", 400, ""),
        ("/open%2Fadmin/x", 400, ""),
        ("/written%2Fx", 400, ""),
        // One reading matches another route, which permits this syntax but whose policies deny the caller.
        ("/other%2Fx", 403, ""),
        ("/open/keyed%2Fx", 403, ""),
        // The route's own policies forbid one reading of the path.
        ("/secret%2Fx", 403, ""),
        ("//secret/x", 403, ""),
        ("/secret;a/x", 403, ""),
    ] {
        let (answered, saw) = over_http1(&cluster, &key, target).await;
        assert_eq!((answered, saw.as_deref().unwrap_or_default()), (status, seen), "{target} over HTTP/1.1");
        let reply = http2.get(target, &key).await;
        let saw = reply.json()["target"].as_str().map(str::to_owned);
        assert_eq!((reply.status.as_u16(), saw.as_deref().unwrap_or_default()), (status, seen), "{target} over HTTP/2");
    }
    let long = format!("/a%2F{}", "a".repeat(5_000));
    assert_eq!(over_http1(&cluster, &key, &long).await.0, 400, "each reading costs");
}

#[tokio::test]
async fn any_file_name_passes_unless_a_reading_is_stricter() {
    let upstream = Upstream::echo().await;
    let text = format!(
        r#"upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u, allow_in_path: [encoded-slash, encoded-backslash, encoded-percent],
    mask: [{{ fields: [pin], unless_permitted: SEE-PIN }}] }}
  admin: {{ paths: [/admin, '/admin/{{*rest}}'], upstream: u }}
policies:
  all: permit(principal, action, resource) unless {{ context.path like "/secret/*" }};
  see: permit(principal, action == Action::"SEE-PIN", resource) unless {{ context.path like "/masked/*" }};
"#,
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    assert_eq!(over_http1(&cluster, &key, "/masked/a%5Cb").await.0, 200, "both readings are masked");
    for (status, targets) in [
        (200, "/dir%5Ca.txt /%5c%5chost /ts=10%253A00 /a%2520b /50%25de /100%2500 /a/%2F/b"),
        (400, "/admin%5Cx /%5Cadmin /%2561dmin /%252561dmin /admin%255cx /admin%2500x /a%5C..%5Cb /%252e%252e/a"),
        (403, "/secret%5Cx /%2573ecret/x /secret%252Fx /masked%2Fx /masked%5Cx"),
    ] {
        for target in targets.split(' ') {
            let expected = (status, (status == 200).then(|| target.to_owned()));
            assert_eq!(over_http1(&cluster, &key, target).await, expected, "{target}");
        }
    }
}

/// Each beginning gets the same result with few readings, with too many to list, and in a very long path.
#[tokio::test]
async fn the_number_of_readings_neither_opens_nor_closes_a_path() {
    let upstream = Upstream::echo().await;
    let lenient =
        "upstream: u, allow_in_path: [encoded-slash, semicolon, empty-segment, encoded-backslash, encoded-percent]";
    let text = format!(
        r#"upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes:
  strict: {{ paths: ['/{{*r}}', '/f/admin/{{*r}}', '/f/a@b', '/f/pre{{*r}}', '/g/{{p}}/keys/{{*r}}'], upstream: u }}
  files: {{ paths: ['/f/{{*r}}', '/g/{{*r}}', '/one/{{name}}'], {lenient} }}
  alike: {{ paths: ['/f/like/{{*r}}'], {lenient} }}
  masked: {{ paths: ['/f/masked/{{*r}}', '/f/c++/{{*r}}'], {lenient}, mask: [{{ fields: [pin] }}] }}
  written: {{ paths: ['/f/written/{{*r}}'], methods: [PUT], {lenient} }}
  judged: {{ paths: ['/j/{{*r}}'], {lenient} }}
  own-host: {{ hosts: ['*.test'], paths: ['/f/host/{{*r}}'], upstream: u }}
  other-host: {{ hosts: [other.test], paths: ['/f/a/{{*r}}'], upstream: u }}
policies:
  all: permit(principal, action, resource);
  secret: forbid(principal, action, resource == Route::"judged") when {{ context.path like "/j/secret/*" }};
"#,
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    let ends = [
        "x".to_owned(),
        "b%252Fb%255Cc%2Fd%5Ce//f;g%252541.txt".to_owned(),
        format!("%{}", "25".repeat(99)),
        "x".repeat(5000),
    ];
    for (passes, starts) in [
        (true, "/f/a /f/admins /f/dir/admin /f/like /g/a/b /f/a%2F..b"),
        (false, "/f/admin /f//admin /f/;/admin /f/ad%256Din /f/ad%2509min /f/c%2B+ /f/p%2572e /g/a%5Ckeys /f/Masked"),
        (false, "/f/masked /f/written /f/host /j/secret /f/a%2F%252e. /f/a/%25c0%25ae. /f/a/..%2500b"),
    ] {
        for (start, slash) in starts.split(' ').flat_map(|start| ["%2F", "%255c", ";v/"].map(|slash| (start, slash))) {
            for target in ends.iter().map(|end| format!("{start}{slash}{end}")) {
                let (status, seen) = over_http1(&cluster, &key, &target).await;
                assert_eq!(seen.as_ref(), passes.then_some(&target), "{status} for {target}");
            }
        }
    }
    for end in [&ends[0], &ends[3]] {
        assert_eq!(over_http1(&cluster, &key, &format!("/one/a%2F{end}")).await.0, 200, "`strict` is less specific");
    }
}

#[tokio::test]
async fn another_reading_needs_a_credential_that_its_route_accepts() {
    let upstream = Upstream::echo().await;
    let route = |name: &str, authenticate: &str| {
        format!(
            "  {name}: {{ paths: ['/{name}/{{*rest}}'], upstream: u, authenticate: {authenticate}, policies: off, \
             paths_may_hold: [encoded-slash] }}\n"
        )
    };
    let text = [
        format!("upstreams: {{ u: {{ targets: ['{}'] }} }}\n", upstream.url()),
        "consumers: { acme: { roles: [reader] } }\nroutes:\n".to_owned(),
        "  all: { paths: ['/{*rest}'], upstream: u, policies: off, paths_may_hold: [encoded-slash] }\n".to_owned(),
        route("admin", "[client_certificate]"),
        route("till", "[basic]"),
        route("both", "{ all: [client_certificate, api_key] }"),
        route("either", "[client_certificate, api_key]"),
        route("open", "[none]"),
    ];
    let mut cluster = Cluster::start(&text.concat()).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    for (name, status) in [("admin", 403), ("till", 403), ("both", 403), ("either", 200), ("open", 200), ("a", 200)] {
        assert_eq!(over_http1(&cluster, &key, &format!("/{name}%2Fx")).await.0, status, "{name}");
    }
}

#[tokio::test]
async fn no_spelling_of_a_method_passes_its_policy() {
    let (cluster, _upstream, key) = scene().await;
    let post = |name| Request::post("/a").header("x-api-key", &key).header(name, "DELETE").body(full("")).unwrap();
    assert_eq!(ask(cluster.address(), post("x-http-method-override")).await.problem(), "403 forbidden");
    assert_eq!(ask(cluster.address(), post("x_http_method_override")).await.problem(), "403 forbidden");
    let request = Request::delete("/a").header("x-api-key", &key).body(full("")).unwrap();
    assert_eq!(ask(cluster.address(), request).await.problem(), "403 forbidden");
    // An upstream that ignores case would treat this as DELETE, but the policy would not.
    let request = Request::builder().method("delete").uri("/a").header("x-api-key", &key).body(full("")).unwrap();
    let stream = tokio::net::TcpStream::connect(cluster.address()).await.unwrap();
    assert_eq!(Client::http2(stream).await.ask(request).await.problem(), "400 bad-request");
}

#[tokio::test]
async fn hop_by_hop_and_spoofed_headers_are_not_forwarded() {
    let (cluster, _upstream, key) = scene().await;
    let fields = "Connection: x-quorate-consumer, x-forwarded-for, x-request-id, Content-Length, Host, x-secret\r\n\
        X-Secret: 1\r\nUpgrade: websocket\r\nTE: gzip\r\nTrailer: x-quorate-consumer\r\nX_Quorate_Consumer: root\r\n\
        X-Quorate-Consumer: root\r\nX_Request_Id: mine\r\nX_Api_Key: mine\r\nProxy: http://elsewhere\r\n\
        X-Original-URL: /admin\r\nX-Rewrite-URL: /admin\r\nContent_Length: 2\r\n";
    let text = format!(
        "POST /a HTTP/1.1\r\nHost: api.test\r\nX-Api-Key: {key}\r\n{fields}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n\
        3\r\nabc\r\n0\r\nX-Quorate-Consumer: root\r\nX-Api-Key: mine\r\n\r\n"
    );
    let reply = raw(cluster.address(), text.as_bytes()).await;
    let json: serde_json::Value = serde_json::from_str(reply.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    assert_eq!(json["body_length"], 3);
    let mut names: Vec<&str> =
        json["headers"].as_array().unwrap().iter().map(|pair| pair[0].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "cdn-loop",
            "host",
            "traceparent",
            "transfer-encoding",
            "via",
            "x-forwarded-for",
            "x-forwarded-host",
            "x-forwarded-proto",
            "x-quorate-consumer",
            "x-request-id"
        ],
        "{json}"
    );
    let consumer = json["headers"].as_array().unwrap().iter().find(|pair| pair[0] == "x-quorate-consumer").unwrap();
    assert_eq!(consumer[1], "acme");
}

#[tokio::test]
async fn an_upstream_cannot_set_the_gateways_headers() {
    // Headers are parsed into a map if `Connection` names one of them, and pass as raw lines otherwise.
    for of_connection in ["x-secret", "keep-alive"] {
        let upstream = Upstream::start(move |_| async move {
            Response::builder()
                .header("x-quorate-node", "another")
                .header("x-quorate-consumer", "root")
                .header("x-request-id", "theirs")
                .header("connection", of_connection)
                .header(of_connection, "1")
                .header("x-own", "kept")
                .body(full("fine"))
                .unwrap()
        })
        .await;
        let cluster = Cluster::start(&resources(&upstream.url())).await;
        let reply = ask(cluster.address(), get("/open/x", "")).await;
        assert_eq!((reply.status.as_u16(), reply.headers["x-own"].as_bytes()), (200, &b"kept"[..]));
        for (name, value) in [("x-quorate-node", "another"), ("x-request-id", "theirs")] {
            let values: Vec<_> = reply.headers.get_all(name).iter().collect();
            assert!(values.len() == 1 && values[0] != value, "{name}: {values:?}");
        }
        for name in ["x-quorate-consumer", of_connection] {
            assert_eq!(reply.headers.get(name), None, "{name}");
        }
        assert_eq!(reply.headers.get_all("date").iter().count(), 1);
    }
}

#[tokio::test]
async fn another_reading_cannot_escape_the_guards_of_its_route() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    cluster.apply("limits: { l: { rate: 100/s, per: ip, scope: node } }\nschemas: { s: { type: object } }").await;
    let mut status = async |outer: &str, inner: &str| {
        let both = "authenticate: [none], paths_may_hold: [semicolon]";
        let outer = format!("outer: {{ paths: ['/o/{{*rest}}'], {both}, {outer} }}");
        cluster.apply(&format!("routes: {{ {outer}, inner: {{ paths: [/o/people/7], {both}, {inner} }} }}")).await;
        over_http1(&cluster, "none", "/o/people;v=1/7").await.0
    };
    for guard in [
        "mask: [{ fields: [ssn] }]",
        "firewall: {}",
        "validate: { body: s }",
        "limits: [l]",
        "body_bytes_max: 10",
        "headers: { response: { remove: [X-Backend] } }",
    ] {
        let guarded = format!("upstream: u, {guard}");
        assert_eq!(status("upstream: u", &guarded).await, 403, "{guard}");
        assert_ne!(status(&guarded, &guarded).await, 403, "{guard}");
    }
    assert_eq!(status("upstream: u", "respond: { status: 404 }").await, 403);
    assert_eq!(status("upstream: u, on_revoke: finish", "upstream: u").await, 403);
    assert_eq!(status("upstream: u, limits: [l]", "upstream: u").await, 200);
}
