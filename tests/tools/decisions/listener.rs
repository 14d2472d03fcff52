//! The decisions listener without a proxy: its endpoints, its peers, and the routes that it serves.

use super::{decisions_address, listens_for_decisions, verify};
use aws_lc_rs::digest::{SHA256, digest};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use serde_json::json;
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};
use tests::{
    Client, Cluster,
    client::{Call, call, get, raw},
    eventually,
    json::text,
};

const RESOURCES: &str = "
consumers: { acme: { roles: [reader] } }
limits:
  monthly: { quota: 1000/month, per: consumer }
  tenants: { rate: 1000/s, per: 'header:x-tenant', scope: node }
routes:
  orders: { paths: ['/orders/{*rest}'], methods: [GET, HEAD, POST], decide_only: true, policies: off, limits: [monthly] }
  open:
    paths: [/open]
    decide_only: true
    authenticate: [none]
    headers: { request: { set: { X-Url: { from: url }, X-Client: { from: ip }, X-Roles: { from: roles } } } }
  me: { paths: [/orders/@me], decide_only: true, authenticate: [none] }
  counted: { paths: [/counted], decide_only: true, authenticate: [none], limits: [tenants] }
  page: { paths: [/page], methods: [GET], respond: { body: ok }, authenticate: [none], cors: { origins: ['*'] } }
  private: { paths: [/private], respond: { body: ok } }
";

/// One request in the form of each endpoint.
fn questions(method: &str, target: &str, headers: &[(&str, &str)]) -> [Call; 4] {
    let url = format!("https://api.test{target}");
    let of_proxy = |call: Call| {
        let all = headers.iter().chain(&[("x-forwarded-for", "203.0.113.9, 192.0.2.1")]);
        all.fold(call, |call, (name, value)| call.header(name, value))
    };
    let forwarded = [("method", method), ("proto", "https"), ("host", "api.test"), ("uri", target)];
    let with = |call: Call, (part, value): (&str, &str)| call.header(&format!("x-forwarded-{part}"), value);
    [
        of_proxy(forwarded.into_iter().fold(get("/forward-auth?ignored"), with)),
        of_proxy(get("/auth-request").header("x-original-method", method).header("x-original-url", &url)),
        of_proxy(call(method, &format!("/ext-authz{target}")).host("api.test").header("x-forwarded-proto", "https")),
        verify(method, &url, &headers.iter().copied().collect()),
    ]
}

fn assert_statuses(client: &Client, questions: [Call; 4], status: u16) {
    for question in questions {
        assert_eq!(client.send(question.clone()).status, status, "{question:?}");
    }
}

#[test]
fn only_an_admission_is_a_success() {
    let cluster = Cluster::start_changed(1, |node| {
        listens_for_decisions(node);
        node.environment.push(("QUORATE_GATEWAY_HTTPS_REDIRECT", "443".to_owned()));
        node.environment.push(("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.1/32".to_owned()));
        node.environment.push(("QUORATE_GATEWAY_PROXY_PROTOCOL", "true".to_owned()));
    });
    cluster.ctl().apply(RESOURCES);
    let plain = Client::new(decisions_address(cluster.node(1)));
    for client in [plain.clone(), plain.http2()] {
        assert_statuses(&client, questions("GET", "/open", &[]), 200);
        assert_statuses(&client, questions("POST", "/orders/1", &[("content-type", "application/grpc")]), 401);
        let preflight = [("origin", "https://app.test"), ("access-control-request-method", "GET")];
        assert_statuses(&client, questions("OPTIONS", "/page", &preflight), 404);
        for target in ["/page", "/private", "/.well-known/acme-challenge/a"] {
            assert_statuses(&client, questions("GET", target, &[]), 404);
        }
        for target in ["/orders/a%5Cb", "/orders/%2541", "/orders/../open", "/orders//1"] {
            assert_statuses(&client, questions("GET", target, &[]), 400);
        }
        // An upstream that routes before it decodes takes the last two for an order.
        for (target, status) in
            [("/%6fpen", 200), ("/orders/@me", 200), ("/orders/%40me", 403), ("/%6frders/%40me", 403)]
        {
            assert_statuses(&client, questions("GET", target, &[]), status);
        }
        for name in ["x-http-method-override", "x.rewrite.url", "x-original-url", "x_original_method"] {
            assert_statuses(&client, questions("GET", "/open", &[(name, "forged")]), 400);
        }
        assert_statuses(&client, questions("GET", "/counted", &[("x-tenant", "a")]), 200);
        assert_statuses(&client, questions("GET", "/counted", &[("x-tenant", "a"), ("x_tenant", "b")]), 400);
    }
}

#[test]
fn each_endpoint_reads_its_own_form_and_names_the_caller() {
    let cluster = Cluster::start_changed(1, listens_for_decisions);
    cluster.ctl().apply(RESOURCES);
    let created = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let (node, key) = (cluster.node(1), text(&created, "key"));
    let plain = Client::new(decisions_address(node));
    for client in [plain.clone(), plain.clone().http2()] {
        for question in questions("HEAD", "/orders/1", &[("x-api-key", key)]) {
            let answer = client.send(question).ok();
            let shown = ["x-quorate-consumer", "x-quorate-subject", "cache-control"].map(|name| answer.header(name));
            assert_eq!(shown, [Some("acme"), Some(""), Some("no-store")]);
            assert!(answer.header("ratelimit").is_some() && answer.header("date").is_some(), "{answer}");
        }
        for question in questions("GET", "/open?a=b", &[("x-roles", "forged")]) {
            let answer = client.send(question).ok();
            let shown = ["x-quorate-consumer", "x-roles", "x-url", "x-client"].map(|name| answer.header(name));
            assert_eq!(shown, ["", "", "https://api.test/open?a=b", "192.0.2.1"].map(Some));
        }
        let body = client.send(verify("HEAD", "http://api.test/orders/1", &json!({ "X-Api-Key": [key] }))).json();
        let limits = json!([{ "name": "monthly", "limit": 1000, "remaining": body["limits"][0]["remaining"].as_u64().unwrap() }]);
        let expected = json!({ "consumer": "acme", "subject": null, "key_id": created["id"], "roles": ["reader"], "limits": limits });
        assert_eq!(body, expected);
    }

    let [forward_auth, auth_request, envoy, _] = questions("GET", "/open", &[]);
    let of_nginx = |call: Call, url: &str| call.header("x-original-method", "GET").header("x-original-url", url);
    let with_body = |body: &str| call("POST", "/verify").body(body.to_owned());
    for malformed in [
        forward_auth.header("x-forwarded-uri", "/open"),
        auth_request.header("x-original-method", "GET"),
        envoy.header("x-forwarded-proto", "https"),
        of_nginx(get("/forward-auth"), "https://api.test/open"),
        of_nginx(get("/auth-request"), "/open"),
        of_nginx(get("/auth-request"), "ftp://api.test/open"),
        of_nginx(get("/auth-request"), "https://user@api.test/open"),
        of_nginx(get("/auth-request"), "https://api.test/open#/../orders/1"),
        verify("get", "https://api.test/open", &json!({})),
        verify("GET", "https://api.test/open", &json!({ "host": "other.test" })),
        verify("GET", "https://api.test/open", &json!({ "x-a": "a\r\nb: c" })),
        with_body(r#"{"method":"GET","url":"http://a/open","headers":{}}"#),
        with_body(r#"{"method":"GET","url":"http://a/open","url":"http://a/open","headers":{},"client":"::1"}"#),
        verify("GET", "https://api.test/open", &json!({ "x-a": 1 })),
        verify("GET", "https://api.test/open", &json!({ "x-a": null })),
        verify("GET", "https://api.test/open", &json!({ "x-a": [["a"]] })),
        verify("GET", "https://api.test/counted", &json!({ "x-tenant": ["a", "b"] })),
        with_body(r#"["GET","http://a/open",{},"::1"]"#),
    ] {
        assert_eq!(plain.send(malformed.clone()).status, 400, "{malformed:?}");
    }
    plain.send(verify("GET", "https://api.test?a=1", &json!({}))).problem(404, "no-route");
    // PHP escapes slashes, and Python all that is not ASCII.
    let escaped = r#"{"method":"G\u0045T","url":"http:\/\/a\/orders\/1","client":"\u003a:1",
        "headers":{"x-\u0061pi-key":["\u0020KEY"],"x-a":"\u00e9","x-b":[]}}"#;
    let answer = plain.send(with_body(&escaped.replace("KEY", key))).ok();
    assert_eq!((answer.header("content-type"), text(&answer.json(), "consumer")), (Some("application/json"), "acme"));
    plain.send(get("/verify")).problem(405, "method-not-allowed");
    for target in ["/", "/open", "/ext-authz", "/ext-authzx/open"] {
        plain.send(get(target)).problem(404, "no-route");
    }
    for request in [get("/open"), get("/orders/1"), get("/orders/1").key(key), call("DELETE", "/orders/1")] {
        node.client().send(request).problem(404, "no-route");
    }

    eventually("the access log names the peer that asked", || {
        let lines = node.access_log();
        let admitted = lines.iter().find(|line| line["route"] == "open").ok_or("no line")?;
        let shown = ["asked_by", "client", "path", "decision"].map(|field| text(admitted, field));
        assert_eq!(shown, ["127.0.0.1", "192.0.2.1", "/open", "allowed"]);
        let proxied = lines.iter().find(|line| line["method"] == "DELETE").ok_or("no line")?;
        assert_eq!((proxied.get("asked_by"), text(proxied, "reason")), (None, "other-listener"));
        Ok::<_, &str>(())
    });

    for (fields, reason) in [
        ("cors: { origins: ['*'] }", "preflights"),
        ("authenticate: [client_certificate]", "identifies the proxy"),
        ("authenticate: ['api_key in query:key']", "in the query"),
        ("headers: { request: { set: { Cache-Control: public } } }", "own response"),
        ("limits: [places]", "in_flight"),
        ("mcp: {}", "mcp"),
    ] {
        let file = format!(
            "limits: {{ places: {{ in_flight: 1, per: consumer }} }}\nroutes: {{ r: {{ paths: [/r], decide_only: true, {fields} }} }}"
        );
        let ran = cluster.ctl().run_file("apply", &file, &[]);
        assert!(ran.code != 0 && ran.to_string().contains(reason), "{ran}");
    }
    // What is exported can be applied again.
    let exported = cluster.ctl().run(["export"]).stdout;
    assert!(exported.contains("decide_only: true"), "{exported}");
    cluster.ctl().apply(&exported);
}

#[test]
fn an_application_names_its_cost() {
    tests::calendar::avoid_midnight();
    let cluster = Cluster::start_changed(1, listens_for_decisions);
    cluster.ctl().apply(RESOURCES);
    let (key, client) = (cluster.ctl().key("acme"), Client::new(decisions_address(cluster.node(1))));
    let ask = |cost: &str| {
        let headers = json!({ "x-api-key": key });
        let body =
            format!(r#"{{"method":"GET","url":"http://a/orders/1","headers":{headers},"client":"::1","cost":{cost}}}"#);
        eventually("the cluster decides", || {
            let answer = client.send(call("POST", "/verify").body(body.clone()));
            if answer.status == 503 { Err(answer.to_string()) } else { Ok(answer) }
        })
    };
    for invalid in ["0", "-1", "1.5", "\"7\"", "1000001"] {
        ask(invalid).problem(400, "bad-request");
    }
    let above = ask("1001");
    assert_eq!((above.status, above.header("retry-after")), (429, None));
    assert_eq!(["700", "301"].map(|cost| ask(cost).status), [200, 429]);
    eventually("the cost is counted", || {
        let report = cluster.ctl().json_soon(&["limits", "usage", "monthly", "--subject", "acme"]);
        if report["used"] == 700 { Ok(()) } else { Err(report) }
    });
    // The manual's line for ingress-nginx.
    cluster.ctl().apply(&RESOURCES.replace("limits: [monthly]", "limits: [monthly], errors: { 429: { status: 403 } }"));
    assert_eq!(ask("301").status, 403);
}

#[test]
fn header_rules_read_no_credential_and_no_claim() {
    let cluster = Cluster::start_changed(1, listens_for_decisions);
    let expected = [
        ("x-api-key", ""),
        ("authorization", ""),
        ("remote-user", ""),
        ("x-quorate-consumer", "acme"),
        ("x-forwarded-for", "192.0.2.1"),
        ("x-forwarded-proto", "https"),
        ("x-plain", "sent"),
    ];
    let rules = expected.map(|(name, _)| format!("copy-{name}: {{ from: 'header:{name}' }}")).join(", ");
    let route =
        format!("paths: [/copy], decide_only: true, policies: off, headers: {{ request: {{ set: {{ {rules} }} }} }}");
    cluster.ctl().apply(&format!("{RESOURCES}  copy: {{ {route} }}"));
    let created = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let (client, key) = (Client::new(decisions_address(cluster.node(1))), text(&created, "key"));
    for credential in [("x-api-key", key), ("authorization", &format!("Bearer {key}"))] {
        let headers = [credential, ("remote-user", "sent"), ("x-quorate-consumer", "sent"), ("x-plain", "sent")];
        for question in questions("GET", "/copy", &headers) {
            let answer = client.send(question).ok();
            assert_eq!(expected.map(|(name, _)| (name, answer.header(&format!("copy-{name}")).unwrap())), expected);
        }
    }
}

#[test]
fn a_decision_accepts_the_queries_that_the_gateway_accepts() {
    let cluster = Cluster::start_changed(1, listens_for_decisions);
    cluster.ctl().apply(RESOURCES);
    let (gateway, decisions) = (&cluster.node(1).gateway, decisions_address(cluster.node(1)));
    for byte in b' '..=u8::MAX {
        let status = |address: &str, head: &str| {
            let head = format!("{head}\r\nhost: a\r\nconnection: close\r\n\r\n");
            let bytes = Vec::from_iter(head.bytes().map(|each| if each == b'*' { byte } else { each }));
            raw(address, &bytes)[9..12].parse::<u16>().unwrap()
        };
        let own = status(gateway, "GET /page?a=*b HTTP/1.1");
        assert_eq!(own == 200, !b" #\x7f".contains(&byte), "{byte:#x}");
        for head in [
            "GET /ext-authz/open?a=*b HTTP/1.1",
            "GET /auth-request HTTP/1.1\r\nx-original-method: GET\r\nx-original-url: http://a/open?a=*b",
            "GET /forward-auth HTTP/1.1\r\nx-forwarded-method: GET\r\nx-forwarded-proto: http\r\n\
             x-forwarded-host: a\r\nx-forwarded-uri: /open?a=*b",
        ] {
            assert_eq!(status(decisions, head), own, "{byte:#x} in {head}");
        }
        let url = format!("http://a/open?a={}b", char::from(byte));
        assert_eq!(Client::new(decisions).send(verify("GET", &url, &json!({}))).status, own, "{url}");
    }
}

#[test]
fn a_key_that_is_revoked_while_the_body_arrives_is_rejected() {
    let cluster = Cluster::start_changed(1, listens_for_decisions);
    cluster.ctl().apply(RESOURCES);
    let created = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let headers = json!({ "x-api-key": created["key"] });
    let body = json!({ "method": "GET", "url": "http://a/orders/1", "headers": headers, "client": "::1" }).to_string();
    for (is_revoked, status) in [(false, "HTTP/1.1 200"), (true, "HTTP/1.1 401")] {
        let mut stream = TcpStream::connect(decisions_address(cluster.node(1))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut exchange = |sent: &str, expected: &str| {
            stream.write_all(sent.as_bytes()).unwrap();
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received).unwrap();
            assert_eq!(String::from_utf8_lossy(&received), expected);
        };
        let head = "POST /verify HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length";
        exchange(&format!("{head}: {}\r\n\r\n", body.len()), "HTTP/1.1 100 Continue\r\n\r\n");
        if is_revoked {
            cluster.ctl().json(["keys", "revoke", text(&created, "id")]);
        }
        exchange(&body, status);
    }
}

#[test]
fn only_listed_peers_with_a_certificate_may_ask() {
    let mut cluster = Cluster::start_changed(1, listens_for_decisions);
    cluster.ctl().apply(RESOURCES);
    let node = cluster.node_mut(1);
    let pair = |name: &str| {
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        let file = node.directory.join(name);
        fs::write(&file, issued.cert.pem() + &issued.signing_key.serialize_pem()).unwrap();
        file
    };
    let (server, proxy) = (pair("server.pem"), pair("proxy.pem"));
    let plain = Client::new(decisions_address(node));
    let [question, ..] = questions("GET", "/open", &[]);

    node.kill();
    node.run_with(|command| {
        command.env("QUORATE_DECISIONS_CLIENTS", "192.0.2.0/24");
    });
    node.wait_ready();
    assert!(plain.try_send(question.clone()).is_err());

    node.kill();
    node.run_with(|command| {
        command.env("QUORATE_DECISIONS_TLS", "true").env("QUORATE_GATEWAY_TLS_BIND", "off");
        command.env("QUORATE_GATEWAY_TLS_CERTIFICATES", format!("{0}:{0}", server.display()));
        command.env("QUORATE_GATEWAY_TLS_CLIENT_CA", &proxy);
    });
    node.wait_ready();
    // The host of the original request is not the certificate's.
    let listed = plain.clone().tls_with_certificate(&server, &proxy);
    listed.send(question.clone()).ok();
    assert!(plain.clone().tls(&server).try_send(question.clone()).is_err());
    assert!(plain.try_send(question.clone()).is_err());

    let sha256 = digest(&SHA256, &CertificateDer::from_pem_file(&proxy).unwrap());
    let sha256: String = sha256.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    cluster.ctl().json_soon(&["certs", "revoke", "--sha256", &sha256]);
    listed.send(question).problem(401, "unauthenticated");
}
