//! What stays with its caller or inside the gateway by default: responses, cookies, keys, ports, secrets and names.

use crate::{
    anonymous::{objection, start, token},
    filters::NOW_DATE,
    harness::*,
    header_rules::{is_hit, with_headers},
};
use http::Request;
use hyper::body::Incoming;
use machine::{Command, resource::Kind};
use serde_json::json;
use std::sync::atomic::Ordering;

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: ['/{{*rest}}'], upstream: u, {options} }} }}")
}

/// Echoes the request, with the `Cache-Control` and the lines of `Vary` that it asks for.
async fn instructing() -> Upstream {
    Upstream::start(|request: Request<Incoming>| async move {
        let asked = request.headers().clone();
        let mut response = echo(request).await;
        response.headers_mut().insert("date", NOW_DATE.parse().unwrap());
        for (from, to) in [("x-control", "cache-control"), ("x-vary", "vary"), ("x-cdn", "cdn-cache-control")] {
            for value in asked.get_all(from) {
                response.headers_mut().append(to, value.clone());
            }
        }
        response
    })
    .await
}

fn lines(reply: &Reply, name: &str) -> String {
    Vec::from_iter(reply.headers.get_all(name).iter().map(|value| value.to_str().unwrap())).join(" | ")
}

#[tokio::test]
async fn a_shared_cache_keeps_callers_apart_unless_the_response_is_public() {
    const KEYS: &str = "x-api-key, authorization";
    let upstream = instructing().await;
    let (mut cluster, key) = start(&upstream, &route("")).await;
    let (fresh, public) = (("x-control", "max-age=60"), ("x-control", "max-age=60, Public"));
    let varying = [fresh, ("x-vary", "Accept"), ("x-vary", "Origin, authorization")];
    for (options, asked, control, vary) in [
        ("", &[][..], "private", KEYS),
        ("", &[fresh], "private, max-age=60", KEYS),
        ("", &[("x-control", "Private"), fresh], "private, max-age=60", KEYS),
        ("", &[("x-control", "s-maxage=60")], "s-maxage=60", KEYS),
        ("", &varying, "private, max-age=60", "Accept, Origin, authorization, x-api-key"),
        ("", &[("x-vary", "*")], "private", "*"),
        ("", &[public], "max-age=60, Public", ""),
        ("authenticate: [none],", &[fresh], "max-age=60", ""),
        ("headers: { always: { set: { Cache-Control: public } } },", &[fresh], "public", ""),
        (
            "headers: { always: { set: { Cache-Control: max-age=5 }, remove: [Vary] } },",
            &[public],
            "private, max-age=5",
            KEYS,
        ),
        (
            "authenticate: [basic, 'token in X-App', 'token in cookie:a', anonymous], policies: off,",
            &[],
            "",
            "authorization, x-app, cookie",
        ),
        ("authenticate: [api_key, 'api_key in query:k'],", &[fresh], "private, max-age=60", ""),
        ("authenticate: [api_key, client_certificate],", &[], "private", ""),
        ("authenticate: [api_key, client_certificate],", &[public], "max-age=60, Public", ""),
        ("authenticate: [none], forward_auth: { upstream: u },", &[fresh], "private, max-age=60", ""),
    ] {
        // A filter takes the response off the path of raw lines.
        for filter in ["", "deprecated: { since: 2026-01-01 }"] {
            cluster.apply(&route(&format!("{options} {filter}"))).await;
            let key = if options.contains("anonymous") { "" } else { &key };
            let reply = ask(cluster.address(), with_headers("/x", key, asked)).await;
            let told = (reply.status.as_u16(), lines(&reply, "cache-control"), lines(&reply, "vary"));
            assert_eq!(told, (200, control.to_owned(), vary.to_owned()), "{options} {filter} {asked:?}");
        }
    }
}

#[tokio::test]
async fn instructions_for_a_cdn_stay_only_in_a_response_that_it_may_store() {
    let upstream = instructing().await;
    let (mut cluster, key) = start(&upstream, &route("")).await;
    for filter in ["", "deprecated: { since: 2026-01-01 }"] {
        cluster.apply(&route(&format!("authenticate: [api_key, anonymous], policies: off, {filter}"))).await;
        for (key, control, is_kept) in [
            (key.as_str(), None, false),
            (&key, Some("max-age=5"), false),
            (&key, Some("s-maxage=5"), true),
            (&key, Some("public"), true),
            ("", None, true),
        ] {
            let asked = Vec::from_iter(control.map(|it| ("x-control", it)).into_iter().chain([("x-cdn", "max-age=9")]));
            let reply = ask(cluster.address(), with_headers("/x", key, &asked)).await;
            assert_eq!(reply.headers.contains_key("cdn-cache-control"), is_kept, "{filter} {control:?}");
            assert_eq!(lines(&reply, "cache-control").contains("private"), !is_kept, "{filter} {control:?}");
        }
    }
}

#[tokio::test]
async fn the_cache_key_has_every_header_that_is_not_harmless() {
    let upstream = instructing().await;
    let options = "authenticate: [none], cache: { ttl: 1h, ignore_headers: [X-Edge-*] }, \
                   headers: { request: { set: { X-Call: { from: request_id } } } }";
    let (cluster, _) = start(&upstream, &route(options)).await;
    let hits = async |headers: &[_]| is_hit(&ask(cluster.address(), with_headers("/x", "", headers)).await);
    assert!(!hits(&[]).await);
    for name in ["x-org-id", "baggage", "x-sid", "x_request_start", "cookie", "sec-username", "x-requested-with"] {
        assert_eq!(
            [hits(&[(name, "a")]).await, hits(&[(name, "b")]).await, hits(&[(name, "a")]).await],
            [false, false, true],
            "{name}"
        );
    }
    assert!(!hits(&[("x-a", "1"), ("x-b", "2")]).await && hits(&[("x-b", "2"), ("x-a", "1")]).await);
    let of_browsers = "user-agent referer origin dnt sec-gpc priority upgrade-insecure-requests sec-ch-ua-platform \
                       sec-fetch-site sec-fetch-storage-access sec-purpose save-data alt-used pragma";
    let of_proxies = "traceparent sentry-trace x-b3-spanid x-amzn-trace-id cf-ray x-request-start x-edge-pop";
    for name in of_browsers.split(' ').chain(of_proxies.split(' ')) {
        assert!(hits(&[(name, "1")]).await, "{name}");
    }
    assert!(hits(&[("te", "trailers"), ("connection", "keep-alive"), ("cache-control", "max-age=0")]).await);

    for (cache, expected) in [
        ("ignore_headers: [Cookie]", "responses can depend on cookie"),
        ("ignore_headers: ['X-*']", "responses can depend on x-api-key"),
        ("ignore_headers: [X-A], vary: [X-A]", "responses can depend on x-a"),
        ("ignore_headers: [X-A], shared: true", "has no effect"),
    ] {
        let said = objection(&cluster, &route(&format!("cache: {{ {cache} }}")));
        assert!(said.contains(expected), "{cache}: {said}");
    }
}

#[tokio::test]
async fn a_token_in_a_cookie_is_removed_on_its_whole_host() {
    let upstream = Upstream::echo().await;
    let open = "authenticate: [none]";
    let text = format!(
        "upstreams: {{ login: {{ targets: ['{}'], forward_token: true }} }}
teams: {{ web: {{ prefixes: [a.test/web], uses: [upstream/u, upstream/login, issuer/app] }} }}
owners: {{ web: [route/pages, route/collector, route/shop] }}
routes:
  app: {{ hosts: [a.test, '*.b.test'], paths: [/app], upstream: u, authenticate: ['token in cookie:auth'] }}
  blog: {{ paths: [/blog], upstream: u, {open} }}
  login: {{ paths: [/login], upstream: login, {open} }}
  shop: {{ hosts: [a.test], paths: [/web/shop], upstream: u, authenticate: ['token in cookie:web'] }}
  pages: {{ hosts: [a.test], paths: [/web/pages], upstream: u, {open} }}
  collector: {{ hosts: [a.test], paths: [/web/login], upstream: login, {open} }}",
        upstream.url()
    );
    let (mut cluster, _) = start(&upstream, &text).await;
    let address = cluster.address();
    let token = token(&json!({}));
    let cookies = [format!("auth={token}; theme={token}"), format!("web={token}")];
    let received = async |host: &str, path: &str| {
        let mut request = with_headers(path, "", &[("cookie", &cookies[0]), ("cookie", &cookies[1])]);
        request.headers_mut().insert("host", host.parse().unwrap());
        ask(address, request).await.received("cookie").unwrap().replace(&format!("={token}"), "")
    };
    for (host, path, expected) in [
        ("a.test", "/blog", "theme; web"),
        ("A.test.:8080", "/blog", "theme; web"),
        ("x.y.b.test", "/blog", "theme; web"),
        ("b.test", "/blog", "auth; theme; web"),
        ("a.test", "/login", "auth; theme; web"),
        ("a.test", "/web/pages", "theme"),
        ("a.test", "/web/login", "theme; web"),
    ] {
        assert_eq!(received(host, path).await, expected, "{host}{path}");
    }
    cluster.apply("routes: { app: { paths: [/app], upstream: u, authenticate: ['token in cookie:theme'] } }").await;
    assert_eq!(received("a.test", "/blog").await, "auth; web");
}

#[tokio::test]
async fn a_cookie_that_cannot_be_a_token_of_its_route_stays_elsewhere() {
    let upstream = Upstream::echo().await;
    let opaque = "issuers: { opaque: { issuer: 'https://id.test', audiences: [api],
  introspection: { url: 'https://id.test/ask', client_id: gateway, client_secret: 'env:SECRET' } } }";
    let (mut cluster, _) = start(&upstream, opaque).await;
    let values = [token(&json!({})), token(&json!({ "iss": "wiki" })), "4f2a91c7".to_owned()];
    for (issuer, expected) in [("app", [false, true, true]), ("opaque", [true, true, false])] {
        let app = format!("paths: [/app], upstream: u, authenticate: ['token:{issuer} in cookie:session']");
        let wiki = "hosts: [api.test], paths: [/wiki], upstream: u, authenticate: [none]";
        cluster.apply(&format!("routes: {{ app: {{ {app} }}, wiki: {{ {wiki} }} }}")).await;
        for (value, is_kept) in values.iter().zip(expected) {
            let cookie = format!("session={value}");
            let reply = ask(cluster.address(), with_headers("/wiki", "", &[("cookie", &cookie)])).await;
            assert_eq!(reply.received("cookie"), is_kept.then_some(cookie), "{issuer}");
        }
    }
}

#[tokio::test]
async fn an_open_route_removes_an_imported_key_and_keeps_the_upstreams_own() {
    const OLD: &str = "key-of-the-old-gateway";
    let upstream = Upstream::echo().await;
    let (mut cluster, _) = start(&upstream, &route("authenticate: [none]")).await;
    let key = machine::key::ImportedKey {
        id: machine::key::KeyId([7; 10]),
        consumer: machine::Name::new("acme").unwrap(),
        label: None,
        scopes: [].into(),
        hash: access::credential::hash_of_text(OLD),
        not_after: None,
    };
    cluster.command(Command::ImportKeys(vec![key])).await;
    for (name, value, is_kept) in [
        ("x-api-key", OLD.to_owned(), false),
        ("authorization", format!("Bearer {OLD}"), false),
        ("x-api-key", format!("{OLD}2"), true),
        ("authorization", format!("Bearer {OLD}2"), true),
    ] {
        let reply = ask(cluster.address(), with_headers("/x", "", &[(name, &value)])).await;
        assert_eq!(reply.received(name), is_kept.then_some(value), "{name}");
    }
}

#[tokio::test]
async fn a_team_forwards_only_the_keys_of_its_own_consumers() {
    let upstream = Upstream::echo().await;
    let text = "teams: { web: { hosts: [a.test], uses: [upstream/u] }, bank: {} }
consumers: { own: {}, guest: {} }
owners: { web: [route/r, consumer/own], bank: [consumer/guest] }
routes: { r: { hosts: [a.test], paths: [/], upstream: u, forward_key: true, accept_teams: [bank],
  headers: { response: { set: { Location: { template: '/?{header:x-api-key}' } } } } } }";
    let (mut cluster, _) = start(&upstream, text).await;
    for (consumer, is_forwarded) in [("own", true), ("acme", false), ("guest", false)] {
        let key = cluster.create_key(consumer, None, &[]).await.text().to_string();
        let mut request = get("/", &key);
        request.headers_mut().insert("host", "a.test".parse().unwrap());
        let reply = ask(cluster.address(), request).await;
        assert_eq!(reply.received("x-api-key"), is_forwarded.then_some(key), "{consumer}");
        assert!(!reply.headers.contains_key("location"), "{consumer}");
    }
}

#[tokio::test]
async fn a_team_reaches_no_port_of_a_node() {
    let (site, ops, peer) = (Upstream::echo().await, Upstream::echo().await, Upstream::echo().await);
    let options = settings();
    options.node_ports.add(ops.address);
    let mut cluster =
        Cluster::start_with(options, "routes: { own: { paths: [/], respond: {}, authenticate: [none] } }").await;
    let mut member = machine::member::Member::clone(cluster.state.registry.members.values().next().unwrap());
    (member.id, member.ops_address) = (8, format!("localhost:{}", peer.address.port()));
    cluster.state.registry.members.insert(8, member.into());
    let by_name = format!("http://localhost:{}", ops.address.port());
    let own = format!("http://{}", cluster.address());
    for (target, status) in [(site.url(), 200), (ops.url(), 503), (by_name, 503), (peer.url(), 503), (own, 503)] {
        let text = format!(
            "teams: {{ web: {{ hosts: [a.test], targets: [127.0.0.1, localhost] }} }}
owners: {{ web: [route/r, upstream/u] }}
upstreams: {{ u: {{ targets: ['{target}'], host: target, health: {{ path: / }} }} }}
routes: {{ r: {{ hosts: [a.test], paths: [/], upstream: u, authenticate: [none] }} }}"
        );
        cluster.apply(&text).await;
        let mut request = get("/", "");
        request.headers_mut().insert("host", "a.test".parse().unwrap());
        assert_eq!(ask(cluster.address(), request).await.status, status, "{target}");
    }
    assert_eq!([&ops, &peer].map(|server| server.accepted.load(Ordering::SeqCst)), [0, 0]);

    let of_admin = format!("upstreams: {{ ops: {{ targets: ['{}'] }} }}", ops.url());
    cluster.apply(&(of_admin + "\nroutes: { own: { paths: [/], upstream: ops, authenticate: [none] } }")).await;
    assert_eq!(ask(cluster.address(), get("/", "")).await.status, 200);
}

#[tokio::test]
async fn a_reference_to_a_secret_is_never_sent_as_text() {
    let upstream = Upstream::echo().await;
    let (mut cluster, key) = start(&upstream, &route("")).await;
    for options in [
        "headers: { request: { set: { X-A: 'secret:erp' } } }",
        "headers: { request: { set_if_absent: { X-A: 'Bearer secret:erp' } } }",
        "headers: { response: { append: { X-A: 'key=secret:erp' } } }",
        "headers: { always: { set: { X-A: 'secret:erp' } } }",
        r#"headers: { always: { set: { X-A: "Token token='secret:erp'" } } }"#,
        "forward_auth: { upstream: u, headers: { set: { X-A: { template: 'secret:{consumer}' } } } }",
    ] {
        let said = objection(&cluster, &route(options));
        assert!(said.contains("a rule cannot read a secret"), "{options}: {said}");
    }
    let fixed = |more: &str| {
        format!("routes: {{ f: {{ paths: [/f], respond: {{ headers: {{ X-A: 'secret:erp' }} }}{more} }} }}")
    };
    assert!(objection(&cluster, &fixed("")).contains("a response cannot read a secret"));
    cluster.apply(&fixed(", attributes: { intended: literal }")).await;

    cluster
        .apply(&route("attributes: { intended: literal }, headers: { request: { set: { X-A: 'secret:read' } } }"))
        .await;
    assert_eq!(ask(cluster.address(), get("/x", &key)).await.received("x-a").as_deref(), Some("secret:read"));

    // An earlier release has stored such a rule.
    let text = route("headers: { request: { set: { X-A: 'secret-erp', X-B: 'topsecret:1' } } }");
    let plan = resources::plan(&cluster.state.registry, &resources::parse("f", &text).unwrap(), false).unwrap();
    cluster.command(Command::ApplyResources { validated_against: plan.validated_against, changes: plan.changes }).await;
    let id = (Kind::Route, machine::Name::new("r").unwrap());
    let mut stored = cluster.state.registry.documents[&id].clone();
    stored.bytes = String::from_utf8_lossy(&stored.bytes).replace("secret-erp", "secret:erp").into_bytes().into();
    stored.revision += 1;
    cluster.state.registry.documents.insert(id, stored);
    cluster.publish().await;
    let reply = ask(cluster.address(), with_headers("/x", &key, &[("x-a", "forged")])).await;
    assert_eq!(["x-a", "x-b"].map(|name| reply.received(name)), [None, Some("topsecret:1".to_owned())]);
}

#[tokio::test]
async fn the_callers_name_can_be_withheld_and_a_preset_withholds_it() {
    const PRESET: &str = "limits: [tokens], cost: { preset: openai }";
    let upstream = Upstream::echo().await;
    let tokens = "limits: { tokens: { quota: 1000000/day, per: route, scope: node } }";
    let (mut cluster, key) = start(&upstream, tokens).await;
    let bearer = format!("Bearer {}", token(&json!({})));
    let names = async |cluster: &Cluster| {
        let of_key = ask(cluster.address(), get("/v1/models", &key)).await;
        let of_token = ask(cluster.address(), with_headers("/v1/models", "", &[("authorization", &bearer)])).await;
        [of_key.received("x-quorate-consumer"), of_token.received("x-quorate-subject")].map(|name| name.is_some())
    };
    for (settings, options, expected) in [
        ("", "", [true, true]),
        ("remove_headers: ['X-*']", "", [true, true]),
        ("remove_headers: [X-Quorate-Consumer]", "", [false, true]),
        ("remove_headers: [x_quorate_subject]", "", [true, false]),
        ("forward_caller: false", "", [false, false]),
        ("forward_caller: true", PRESET, [true, true]),
        ("", PRESET, [false, false]),
    ] {
        let routes = route(&format!("authenticate: [api_key, token], {options}"));
        cluster
            .apply(&format!("upstreams: {{ u: {{ targets: ['{}'], {settings} }} }}\n{routes}", upstream.url()))
            .await;
        assert_eq!(names(&cluster).await, expected, "{settings} {options}");
    }
}
