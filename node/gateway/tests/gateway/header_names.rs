//! Other spellings of the headers that a route or the gateway controls, and patterns such as `X-Auth-*`.

use crate::{
    harness::*,
    header_rules::{is_hit, public_echo, with_headers},
};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::{net::TcpStream, sync::mpsc};

/// A cluster with the route `r` to the upstream `u`. The service `s` admits every request, as the user in its cookie.
pub async fn start(upstream: &Upstream, settings: &str, options: &str) -> (Cluster, Upstream) {
    let service = Upstream::start(|request: Request<Incoming>| async move {
        let user = request.headers().get("cookie").map_or("ann", |user| user.to_str().unwrap());
        let echoed = request.headers().iter().filter(|(name, _)| name.as_str().contains("auth"));
        let response = echoed.fold(Response::builder(), |all, (name, value)| all.header(name, value));
        response.header("x-auth-user", user).header("x-other", "service").body(full("")).unwrap()
    })
    .await;
    let destination = if options.contains("split:") { "" } else { "upstream: u," };
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{0}'], {settings} }}, v: {{ targets: ['{0}'] }}, s: {{ targets: ['{1}'] }} }}
consumers: {{ acme: {{ tenant: blue }} }}
limits: {{ by-role: {{ rate: 100/s, per: 'header:X-Auth-Role', scope: node }},
  by-route: {{ rate: 100/s, per: route, scope: node }} }}
apis: {{ a: {{ openapi: 3.1.0, paths: {{ /: {{ post: {{ requestBody: {{ content: {{ '*/*': {{}} }} }},
  parameters: [{{ name: X-Role, in: header, schema: {{ enum: [reader] }} }}] }} }} }} }} }}
routes: {{ r: {{ paths: [/], policies: off, {destination} {options} }} }}",
        upstream.url(),
        service.url()
    );
    (Cluster::start(&text).await, service)
}

#[tokio::test]
async fn no_spelling_of_a_controlled_header_passes_as_a_header_or_trailer() {
    let (report, mut reports) = mpsc::channel(8);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        let report = report.clone();
        async move {
            let (head, body) = request.into_parts();
            let received = format!("{:?} {:?}", head.headers, body.collect().await.unwrap().trailers());
            report.try_send(received).unwrap();
            Response::new(full(""))
        }
    })
    .await;
    let twins = ["x_auth_role", "x.auth.role", "x-auth~role"];
    let all = ["x-auth-role", "x_auth_role", "x.auth.role", "x-auth~role"];
    let own = ["x.quorate.consumer", "x-forwarded.for", "x.request.id", "x.api.key", "x.real.ip"];
    for (settings, options, forged) in [
        ("", "headers: { request: { set: { X-Auth-Role: a } } }", all.as_slice()),
        ("", "headers: { request: { remove: [X-Auth-Role] } }", &all),
        ("", "headers: { request: { remove: ['X-Auth-*'] } }", &all),
        ("", "headers: { request: { remove: [X_Auth_Role, X_Sum] } }", &twins),
        ("", "headers: { request: { set_if_absent: { X-Auth-Role: a } } }", &twins),
        ("", "forward_auth: { upstream: s, copy_headers: ['X-Auth-*'] }", &all),
        ("remove_headers: [X-Auth-Role]", "", &all),
        ("remove_headers: ['X-Auth-*']", "", &all),
        ("credentials: { header: { name: X-Auth-Role, value: 'env:A' } }", "", &all),
        ("", "key_headers: [X-Api-Key, X-Auth-Role], forward_key: true", &twins),
        ("balance: 'hash:header:X-Auth-Role'", "", &twins),
        ("", "limits: [by-role]", &twins),
        ("", "limits: [by-route], cost: { reserve: 'header:X-Auth-Role or 1' }", &twins),
        ("", "", &own),
    ] {
        let (mut cluster, _service) = start(&upstream, settings, options).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        let mut sent: Vec<_> = forged.iter().map(|name| (*name, "forged")).chain([("x-sum", "kept")]).collect();
        let frames =
            [Ok(Frame::data(Bytes::from("a"))), Ok(Frame::trailers(with_headers("/", "", &sent).headers().clone()))];
        let announced = format!("x-sum, {}", forged.join(", "));
        sent.push(("trailer", &announced));
        let mut request =
            with_headers("/", &key, &sent).map(|_| StreamBody::new(futures::stream::iter(frames)).boxed());
        *request.method_mut() = Method::POST;
        let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
        assert_eq!(client.ask(request).await.status, 200, "{settings}{options}");
        let received = soon("a request", reports.recv()).await.unwrap();
        assert!(
            received.matches("kept").count() == 2 && !received.contains("forged"),
            "{settings}{options}: {received}"
        );
    }
}

#[tokio::test]
async fn a_pattern_yields_to_a_header_that_is_set_or_copied_by_name() {
    let upstream = Upstream::echo().await;
    let options = "authenticate: [none], forward_auth: { upstream: s, copy_headers: [X-Auth-User, 'X-Forwarded-*'] }, \
                   headers: { request: { remove: ['X-*'], set: { X-Env: prod }, set_if_absent: { X-Tier: free } } }";
    let (cluster, _service) = start(&upstream, "remove_headers: ['X-Auth-*']", options).await;
    let reply = ask(cluster.address(), with_headers("/", "", &[("x-tier", "gold"), ("x-debug", "1")])).await;
    let received = ["x-auth-user", "x-env", "x-tier", "x-forwarded-for", "x-debug"].map(|name| reply.received(name));
    assert_eq!(received.map(Option::unwrap_or_default), ["ann", "prod", "free", "127.0.0.1", ""]);
    assert!(reply.received("x-request-id").is_some());
}

#[tokio::test]
async fn headers_that_a_pattern_copies_are_part_of_the_cache_key() {
    let upstream = Upstream::start(public_echo).await;
    let options = "authenticate: [none], cache: {}, forward_auth: { upstream: s, copy_headers: ['X-Auth-*'] }";
    let (cluster, _service) = start(&upstream, "", options).await;
    for (user, is_stored) in [("ann", false), ("bob", false), ("ann", true)] {
        let reply = ask(cluster.address(), with_headers("/", "", &[("cookie", user), ("x-auth-user", "root")])).await;
        assert_eq!((reply.received("x-auth-user").as_deref(), is_hit(&reply)), (Some(user), is_stored));
        assert_eq!(reply.received("x-other"), None);
    }
}

#[tokio::test]
async fn patterns_remove_and_mask_response_headers() {
    let upstream = Upstream::start(|_| async {
        let names = ["x-debug-sql", "x-debug-id", "x-customer-email", "x-other"];
        names.iter().fold(Response::builder(), |all, name| all.header(*name, "a")).body(full("")).unwrap()
    })
    .await;
    let options = "authenticate: [none], mask: [{ headers: ['X-Customer-*'] }], \
                   headers: { response: { remove: ['X-Debug-*'], set: { X-Debug-Id: b } } }";
    let (cluster, _service) = start(&upstream, "", options).await;
    let reply = ask(cluster.address(), get("/", "")).await;
    assert_eq!(reply.headers.get("x-debug-sql"), None);
    assert_eq!(["x-debug-id", "x-customer-email", "x-other"].map(|name| &reply.headers[name]), ["b", "***", "a"]);
}

#[tokio::test]
async fn the_upstream_gets_a_counted_header_as_it_was_counted() {
    let upstream = Upstream::echo().await;
    let (cluster, _service) = start(&upstream, "", "authenticate: [none], limits: [by-role]").await;
    let sent = b"GET / HTTP/1.1\r\nhost: a\r\nx-auth-role: counted\r\nx-auth-role: forged\r\nx-other: forged\r\n\
                 connection: X-Auth-Role, x-other, close\r\n\r\n";
    let reply = raw(cluster.address(), sent).await;
    assert!(reply.contains("counted") && !reply.contains("forged"), "{reply}");
}

#[tokio::test]
async fn a_header_that_is_tested_or_set_does_not_pass_as_a_trailer() {
    let upstream = Upstream::start(|request: Request<Incoming>| async move {
        let trailers = request.into_body().collect().await.unwrap().trailers().cloned().unwrap();
        let frames = [Ok(Frame::data(Bytes::from("a"))), Ok(Frame::trailers(trailers))];
        let body = StreamBody::new(futures::stream::iter(frames)).boxed();
        Response::builder().header("trailer", "x-mode, x-role, x-set, x-sum").body(body).unwrap()
    })
    .await;
    let options = "authenticate: [none], match: { headers: { X-Mode: { present: false } } }, \
                   headers: { response: { set: { X-Set: a } } }, validate: { api: a }";
    let (cluster, _service) = start(&upstream, "", options).await;
    let sent = b"POST / HTTP/1.1\r\nhost: a\r\nte: trailers\r\ntrailer: x-mode, x-role, x-set, x-sum\r\nconnection: close\r\n\
                 content-type: text/plain\r\n\
                 transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nx-mode: forged\r\nx-role: forged\r\nx-set: forged\r\nx-sum: kept\r\n\r\n";
    let reply = raw(cluster.address(), sent).await;
    assert!(reply.contains("x-sum: kept") && !reply.contains("forged"), "{reply}");
}
