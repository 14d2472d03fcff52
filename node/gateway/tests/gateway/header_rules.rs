//! Header rules with values from the request and its caller, and `forward_key`.

use crate::{filters::NOW_DATE, harness::*};
use bytes::Bytes;
use gateway::GatewayOptions;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use std::sync::atomic::Ordering;
use tokio::{net::TcpStream, sync::mpsc};

fn file(url: &str, options: &str) -> String {
    format!(
        "upstreams: {{ u: {{ targets: ['{url}'] }} }}
consumers: {{ acme: {{ roles: [reader, writer], tier: gold }}, beta: {{}} }}
routes: {{ r: {{ paths: ['/a/{{id}}'], upstream: u, policies: off, {options} }} }}
"
    )
}

pub fn with_headers(path: &str, key: &str, headers: &[(&'static str, &str)]) -> Request<AnyBody> {
    let mut request = get(path, key);
    for (name, value) in headers {
        request.headers_mut().append(*name, value.parse().unwrap());
    }
    request
}

/// Echoes the request in a response that every cache may store and share.
pub async fn public_echo(request: Request<Incoming>) -> Response<AnyBody> {
    let mut response = echo(request).await;
    response.headers_mut().insert("cache-control", "public, max-age=60, stale-while-revalidate=60".parse().unwrap());
    response.headers_mut().insert("date", NOW_DATE.parse().unwrap());
    response
}

pub fn is_hit(reply: &Reply) -> bool {
    reply.headers["cache-status"].to_str().unwrap().contains("hit")
}

/// An upstream that also reports the headers of each request.
async fn reporting() -> (Upstream, mpsc::Receiver<HeaderMap>) {
    let (report, reports) = mpsc::channel(256);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        report.try_send(request.headers().clone()).unwrap();
        public_echo(request)
    });
    (upstream.await, reports)
}

#[tokio::test]
async fn every_variable_has_its_value() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&file(&upstream.url(), "")).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let (id, text) = (key.id().to_string(), key.text());
    for (value, expected) in [
        ("{ from: ip }", Some("127.0.0.1")),
        ("{ from: scheme }", Some("http")),
        ("{ from: host }", Some("api.test")),
        ("{ from: port }", Some("8080")),
        ("{ from: method }", Some("GET")),
        ("{ from: path }", Some("/a/b%20c")),
        ("{ from: query }", Some("x=1%0A&x=2&y")),
        ("{ from: uri }", Some("/a/b%20c?x=1%0A&x=2&y")),
        ("{ from: authority }", Some("API.test:8080")),
        ("{ from: url }", Some("http://API.test:8080/a/b%20c?x=1%0A&x=2&y")),
        ("{ from: route }", Some("r")),
        ("{ from: consumer }", Some("acme")),
        ("{ from: key_id }", Some(id.as_str())),
        ("{ from: roles }", Some("reader, writer")),
        ("{ from: 'header:X-In' }", Some("1, 2")),
        ("{ from: 'header:X-Forwarded-For' }", Some("127.0.0.1")),
        ("{ from: 'query:x' }", Some("1%0A")),
        ("{ from: 'param:id' }", Some("b%20c")),
        ("{ from: 'attribute:tier' }", Some("gold")),
        ("{ template: '{{{scheme}://{host}}}' }", Some("{http://api.test}")),
        ("'{ip}'", Some("{ip}")),
        ("{ from: 'query:y' }", None),
        ("{ from: 'header:X-Api-Key' }", None),
        ("{ from: 'header:X-Real-IP' }", None),
        ("{ from: subject }", None),
        ("{ template: 'user={claim:sub}' }", None),
    ] {
        cluster.apply(&file(&upstream.url(), &format!("headers: {{ request: {{ set: {{ X-V: {value} }} }} }}"))).await;
        let sent =
            [("host", "API.test:8080"), ("x-in", "1"), ("x-in", "2"), ("x-v", "forged"), ("x-real-ip", "10.0.0.1")];
        let reply = ask(cluster.address(), with_headers("/a/%62%20c?x=1%0A&x=2&y", &text, &sent)).await;
        assert_eq!(reply.received("x-v").as_deref(), expected, "{value}");
    }
}

#[tokio::test]
async fn a_path_parameter_is_spelled_as_in_the_upstreams_path() {
    let upstream = Upstream::echo().await;
    let rules = "authenticate: [none], headers: { request: { set: { X-Id: { from: 'param:id' } } } }";
    let cluster = Cluster::start(&file(&upstream.url(), rules)).await;
    for id in ["ann%40example.com%3A1", "ann@example.com:1"] {
        let reply = ask(cluster.address(), get(&format!("/a/{id}"), "")).await;
        assert_eq!(reply.json()["target"], format!("/a/{id}"));
        assert_eq!(reply.received("x-id").as_deref(), Some(id));
    }
}

#[tokio::test]
async fn a_client_cannot_supply_a_computed_header_in_another_spelling_or_as_a_trailer() {
    let upstream = Upstream::start(|request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        Response::new(full(format!("{:?} {:?}", head.headers, body.collect().await.unwrap().trailers())))
    })
    .await;
    let rules = "authenticate: [none], headers: { request: { set: { X-User: { from: consumer } } } }";
    let cluster = Cluster::start(&file(&upstream.url(), rules)).await;
    let forged =
        [("x-user", "forged"), ("x_user", "forged"), ("x.user", "forged"), ("trailer", "x-user, x_user, x-sum")];
    let trailers =
        with_headers("/", "", &[("x-user", "forged"), ("x_user", "forged"), ("x-sum", "kept")]).headers().clone();
    let frames = [Ok(Frame::data(Bytes::from("a"))), Ok(Frame::trailers(trailers))];
    let mut request = with_headers("/a/1", "", &forged).map(|_| StreamBody::new(futures::stream::iter(frames)).boxed());
    *request.method_mut() = http::Method::POST;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let received = String::from_utf8(client.ask(request).await.body.to_vec()).unwrap();
    assert!(received.contains("kept") && !received.contains("forged"), "{received}");
}

#[tokio::test]
async fn rules_add_rename_and_replace_forwarded_headers() {
    let upstream = Upstream::echo().await;
    let rules = "authenticate: [none], attributes: { intended: client_header }, headers: {
      request: {
        set: { X-Forwarded-For: { from: ip }, X-Forwarded-Prefix: /shop, X-New: { from: 'header:X-Old' }, X-S: { template: '{scheme} {port}' } },
        set_if_absent: { X-Tier: free, X-Who: { from: ip }, X-None: { from: consumer } },
        remove: [X-Old, X-Forwarded-Host] },
      response: { set: { X-Call: { from: request_id }, X-Echo: { from: 'header:X-Old' } }, set_if_absent: { Content-Type: a/b, X-B: b } } }";
    let options = GatewayOptions { trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()], ..settings() };
    let cluster = Cluster::start_with(options, &file(&upstream.url(), &rules.replace('\n', " "))).await;
    let sent = [("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", "https"), ("x-old", "1"), ("x-tier", "own")];
    let reply = ask(cluster.address(), with_headers("/a/1", "", &sent)).await;
    for (name, expected) in [
        ("x-forwarded-for", Some("192.0.2.1")),
        ("x-forwarded-prefix", Some("/shop")),
        ("x-forwarded-host", None),
        ("x-s", Some("https 443")),
        ("x-new", Some("1")),
        ("x-old", None),
        ("x-tier", Some("own")),
        ("x-who", Some("192.0.2.1")),
        ("x-none", None),
    ] {
        assert_eq!(reply.received(name).as_deref(), expected, "{name}");
    }
    assert_eq!(reply.headers["x-call"], reply.headers["x-request-id"]);
    assert_eq!(["x-echo", "content-type", "x-b"].map(|name| &reply.headers[name]), ["1", "application/json", "b"]);
}

#[tokio::test]
async fn append_adds_a_line_after_those_of_the_message() {
    let upstream = Upstream::echo().await;
    let rules = "authenticate: [none], headers: {
      request: { append: { X-Tag: b, X-New: { from: ip }, X-Kept: { from: 'header:X-None' }, Cookie: b=2 } },
      response: { append: { Content-Type: a/b, Set-Cookie: a=1 } }, always: { append: { Set-Cookie: b=2 } } }";
    let cluster = Cluster::start(&file(&upstream.url(), &rules.replace('\n', " "))).await;
    let sent = [("x-tag", "a"), ("x-kept", "own"), ("cookie", "a=1")];
    let reply = ask(cluster.address(), with_headers("/a/1", "", &sent)).await;
    let received = ["x-tag", "x-new", "x-kept", "cookie"].map(|name| reply.received(name).unwrap());
    assert_eq!(received, ["a | b", "127.0.0.1", "own", "a=1; b=2"]);
    let lines = |name| Vec::from_iter(reply.headers.get_all(name));
    assert_eq!(lines("content-type"), ["application/json", "a/b"]);
    assert_eq!(lines("set-cookie"), ["a=1", "b=2"]);
}

#[tokio::test]
async fn values_that_are_too_long_reject_the_request() {
    let upstream = Upstream::echo().await;
    let template = "{header:X-In}".repeat(16);
    let rules =
        format!("authenticate: [none], headers: {{ request: {{ set: {{ X-V: {{ template: '{template}' }} }} }} }}");
    let cluster = Cluster::start(&file(&upstream.url(), &rules)).await;
    let sending = |bytes| ask(cluster.address(), with_headers("/a/1", "", &[("x-in", &"a".repeat(bytes))]));
    assert_eq!(sending(10).await.received("x-v").unwrap().len(), 160);
    assert_eq!(sending(4097).await.problem(), "431 headers-too-large");
}

#[tokio::test]
async fn computed_headers_separate_even_shared_responses() {
    let upstream = Upstream::start(public_echo).await;
    let rules = "cache: { shared: true }, headers: { response: { set: { X-For: { from: key_id } } }, \
                 request: { set: { X-C: { from: consumer }, X-Call: { from: request_id } } } }";
    let mut cluster = Cluster::start(&file(&upstream.url(), rules)).await;
    for (consumer, is_stored) in [("acme", false), ("beta", false), ("acme", true), ("beta", true)] {
        let key = cluster.create_key(consumer, None, &[]).await;
        let reply = ask(cluster.address(), get("/a/1", &key.text())).await;
        assert_eq!((reply.received("x-c").as_deref(), is_hit(&reply)), (Some(consumer), is_stored));
        assert_eq!(reply.headers["x-for"], key.id().to_string());
    }
}

#[tokio::test]
async fn a_forwarded_key_reaches_only_the_upstream() {
    let ((upstream, mut requests), (mirror, mut copies)) = (reporting().await, reporting().await);
    let options = "forward_key: true, cache: {}, mirror: { upstream: m },
        headers: { request: { set: { X-C: { from: consumer } }, remove: [X_Api_Key] } }";
    let text = file(&upstream.url(), options)
        .replace("upstreams: {", &format!("upstreams: {{ m: {{ targets: ['{}'] }},", mirror.url()));
    let mut cluster = Cluster::start(&text).await;
    let first = cluster.create_key("acme", None, &[]).await.text().to_string();
    let second = cluster.create_key("acme", None, &[]).await.text().to_string();
    let bearer = format!("Bearer {second}");

    // Only the accepted key is forwarded, and each key has its own cached response.
    for (sent, forwarded, withheld) in [
        (vec![("x-api-key", &*first), ("authorization", &*bearer)], "x-api-key", "authorization"),
        (vec![("authorization", &*bearer)], "authorization", "x-api-key"),
    ] {
        assert!(!is_hit(&ask(cluster.address(), with_headers("/a/1", "", &sent)).await));
        let (request, copy) =
            (soon("a request", requests.recv()).await.unwrap(), soon("a copy", copies.recv()).await.unwrap());
        assert_eq!((request[forwarded].to_str().unwrap(), request.get(withheld)), (sent[0].1, None));
        assert_eq!((copy.get(forwarded), copy.get(withheld)), (None, None));
        assert_eq!(copy["x-c"], "acme");
    }

    // A background revalidation needs the key too.
    cluster.clock.wall_ms.fetch_add(61_000, Ordering::SeqCst);
    assert!(is_hit(&ask(cluster.address(), get("/a/1", &first)).await));
    assert_eq!(soon("a revalidation", requests.recv()).await.unwrap()["x-api-key"], first);

    cluster.apply(&file(&upstream.url(), "forward_key: true, headers: { request: { remove: [X-Api-Key] } }")).await;
    assert_eq!(ask(cluster.address(), get("/a/1", &first)).await.received("x-api-key"), None);
}

#[test]
fn mistakes_are_reported_with_their_remedy() {
    let set = |value: &str| format!("headers: {{ request: {{ set: {{ X-A: {value} }} }} }}");
    for (options, message) in [
        (set("{ from: remote_addr }"), "unknown variable \"remote_addr\"; expected one of: ip, scheme,"),
        (set("{ from: 'header:' }"), "needs a valid name"),
        (set("{ from: 'param:other' }"), "reads param:other, but no path has {other}"),
        (set("{ from: ip, template: '{ip}' }"), "exactly one of `from` and `template`"),
        (set("{ template: '{ip' }"), "unmatched brace"),
        (set("{ template: plain }"), "write the value as a plain string"),
        (set("{ template: \"{ip}\\n\" }"), "must be printable ASCII"),
        ("headers: { request: { set: { X-A: a }, set_if_absent: { x-a: b } } }".into(), "duplicate header"),
        ("headers: { request: { set: { X-A: a }, append: { x-a: b } } }".into(), "duplicate header"),
        ("headers: { response: { set: { X-Forwarded-For: a } } }".into(), "reserved header"),
        ("forward_auth: { upstream: u, copy_headers: [X-Quorate-Consumer] }".into(), "reserved header"),
        ("forward_auth: { upstream: u, path: check }".into(), "is not a path"),
        ("forward_auth: { upstream: u, path: '/{id}' }".into(), "the path is literal"),
    ] {
        let errors = resources::parse("f", &file("http://a", &options)).err().unwrap();
        assert!(errors.len() == 1 && errors[0].message.contains(message), "{options}: {errors:?}");
    }
}

#[tokio::test]
async fn the_scheme_variable_is_the_scheme_that_conditions_test() {
    let upstream = Upstream::echo().await;
    let rules = "authenticate: [none], headers: { request: { set: { X-S: { from: scheme } } } }";
    let options = GatewayOptions { trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()], ..settings() };
    let cluster = Cluster::start_with(options, &file(&upstream.url(), rules)).await;
    for (reported, scheme) in [("https, https", "https"), ("wss", "https"), ("https, http", "http")] {
        let reply = ask(cluster.address(), with_headers("/a/1", "", &[("x-forwarded-proto", reported)])).await;
        assert_eq!(reply.received("x-s").as_deref(), Some(scheme), "{reported}");
    }
}

#[tokio::test]
async fn vary_names_the_headers_that_rules_copy() {
    let upstream =
        Upstream::start(|_| async { Response::builder().header("vary", "X-New").body(full("")).unwrap() }).await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
routes:
  r:
    paths: [/]
    upstream: u
    authenticate: [none]
    headers:
      request: {{ set: {{ X-New: {{ from: 'header:X-Old' }}, X-Unread: {{ from: 'header:X-Other' }} }} }}
      response: {{ set: {{ X-Echo: {{ from: 'header:X-Asked' }} }} }}",
        upstream.url()
    );
    let cluster = Cluster::start_with(settings(), &text).await;
    let reply = ask(cluster.address(), get("/", "")).await;
    assert_eq!(reply.headers.get_all("vary").iter().collect::<Vec<_>>(), ["X-New", "x-asked", "x-old"]);
}

#[tokio::test]
async fn a_condition_believes_a_header_of_proxies_only_from_a_trusted_one() {
    let text = "routes:
  outside: { paths: [/], authenticate: [none], respond: { status: 403 } }
  inside: { paths: [/], authenticate: [none], respond: { status: 200 }, match: { headers: { X-Real-IP: 10.0.0.1 } } }";
    for (proxies, listed, status) in
        [("10.9.9.0/24", "X-Real-IP", 403), ("127.0.0.0/8", "Remote-User", 403), ("127.0.0.0/8", "X-Real-IP", 200)]
    {
        let trusted_headers = gateway::TrustedHeaders::new(&[listed]).unwrap();
        let with = GatewayOptions { trusted_proxies: vec![proxies.parse().unwrap()], trusted_headers, ..settings() };
        let cluster = Cluster::start_with(with, text).await;
        assert_eq!(ask(cluster.address(), with_headers("/", "", &[("x-real-ip", "10.0.0.1")])).await.status, status);
    }
}

#[tokio::test]
async fn rules_under_always_reach_rejections_and_the_gateways_own_headers() {
    let upstream = Upstream::echo().await;
    let options = "limits: [one], headers: { response: { set: { X-Content: 'yes' } }, always: { \
                   set: { Strict-Transport-Security: max-age=1 }, remove: ['RateLimit*'] } }";
    let limits = "limits: { one: { rate: 1/hour, burst: 1, per: route, scope: node } }";
    let mut cluster = Cluster::start(&(file(&upstream.url(), options) + limits)).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    for (key, status) in [("", 401), (&key, 200), (&key, 429)] {
        let reply = ask(cluster.address(), get("/a/b", key)).await;
        let has = ["strict-transport-security", "ratelimit", "ratelimit-policy", "x-content", "retry-after"]
            .map(|name| reply.headers.contains_key(name));
        assert_eq!((reply.status.as_u16(), has), (status, [true, false, false, status == 200, status == 429]));
    }
    let variable = file(&upstream.url(), "headers: { always: { set: { X-Id: { from: request_id } } } }");
    assert!(crate::anonymous::objection(&cluster, &variable).contains("a rejection has no variables"));
}

#[tokio::test]
async fn a_route_can_keep_the_clients_request_id() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&file(&upstream.url(), "keep_request_id: true")).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    // An id that is not safe to log still reaches the upstream.
    for (id, is_adopted) in [("order-7", true), ("a/b+c: \"d\"", false)] {
        let reply = ask(cluster.address(), with_headers("/a/b", &key, &[("x-request-id", id)])).await;
        assert_eq!(reply.received("x-request-id").unwrap(), id);
        assert_eq!(reply.headers["x-request-id"] == id, is_adopted);
    }
    let reply = ask(cluster.address(), get("/a/b", &key)).await;
    assert_eq!(reply.headers["x-request-id"], reply.received("x-request-id").unwrap());
}

#[tokio::test]
async fn an_upstream_can_have_a_fixed_host() {
    let upstream = Upstream::echo().await;
    let text = file(&upstream.url(), "").replacen("'] }", "'], host: { fixed: 'shop.internal:81' } }", 1);
    let mut cluster = Cluster::start(&text).await;
    let key = cluster.create_key("acme", None, &[]).await.text();
    let reply = ask(cluster.address(), get("/a/b", &key)).await;
    assert_eq!(reply.received("host").unwrap(), "shop.internal:81");
}
