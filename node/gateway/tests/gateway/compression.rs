//! Response compression: negotiation, headers, conditional requests, streams and the memory budget.

use crate::{
    filters::{JSON, NOW_DATE},
    harness::*,
};
use bytes::Bytes;
use compression_codecs::{
    self as codecs, DecodeV2,
    core::util::{PartialBuffer, WriteBuffer},
};
use futures::channel::mpsc;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use std::{
    process::Command,
    sync::{Arc, Mutex},
};
use tokio::net::TcpStream;

const CODINGS: [&str; 3] = ["gzip", "br", "zstd"];
const GZIP: (&str, &str) = ("accept-encoding", "gzip");

type FrameSender = mpsc::UnboundedSender<Result<Frame<Bytes>, Box<dyn std::error::Error + Send + Sync>>>;

/// Decodes as much as has arrived of a body. Also returns whether its coding has ended.
pub fn decoded(headers: &HeaderMap, body: &[u8]) -> (Bytes, bool) {
    let mut decoder: Box<dyn DecodeV2> = match headers.get("content-encoding").map(|coding| coding.as_bytes()) {
        None => return (Bytes::copy_from_slice(body), true),
        Some(b"gzip") => Box::new(codecs::GzipDecoder::new()),
        Some(b"br") => Box::new(codecs::BrotliDecoder::new()),
        Some(_) => Box::new(codecs::ZstdDecoder::new()),
    };
    let (mut input, mut buffer, mut plain) = (PartialBuffer::new(body), vec![0; 64 * 1024], Vec::new());
    loop {
        let (read, mut output) = (input.written_len(), WriteBuffer::new_initialized(&mut buffer));
        let has_ended = decoder.decode(&mut input, &mut output).unwrap_or(false);
        plain.extend_from_slice(output.written());
        if has_ended || (output.written_len() == 0 && input.written_len() == read) {
            return (plain.into(), has_ended);
        }
    }
}

/// A JSON document of about 25 bytes for each item.
fn document(items: u32) -> String {
    let items: Vec<_> =
        (0..items).map(|item| format!(r#"{{"id":{},"pin":7}}"#, item.wrapping_mul(2_654_435_761))).collect();
    format!("[{}]", items.join(","))
}

/// An upstream that sends [`document`]. A request header `set-NAME` sets the response's header `NAME`.
async fn respond(request: Request<Incoming>) -> Response<AnyBody> {
    let asked = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap());
    let status = match (asked("if-match"), asked("if-none-match")) {
        (Some(tags), _) if !tags.split(", ").any(|tag| tag == "\"v,1\"") => "412",
        (_, Some(tags)) if tags.split(", ").any(|tag| tag == "\"v,1\"") => "304",
        _ => asked("status").unwrap_or("200"),
    };
    let mut response = Response::builder()
        .status(status)
        .header("content-type", JSON)
        .header("date", NOW_DATE)
        .header("cache-control", "max-age=60")
        .header("etag", "\"v,1\"")
        .header("accept-ranges", "bytes")
        .header("content-digest", "sha-256=:AA==:")
        .body(full(document(asked("items").map_or(100, |items| items.parse().unwrap()))))
        .unwrap();
    for (name, value) in request.headers() {
        if let Some(name) = name.as_str().strip_prefix("set-") {
            response.headers_mut().insert(http::HeaderName::try_from(name).unwrap(), value.clone());
        }
    }
    response
}

async fn gateway(upstream: &Upstream) -> Cluster {
    let open = "upstream: u, authenticate: [none]";
    Cluster::start(&format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
routes:
  all: {{ paths: [/], {open}, compress: true }}
  off: {{ paths: [/off], {open} }}
  chosen: {{ paths: [/chosen], {open}, compress: {{ types: ['*/*'], bytes_min: 0, encodings: [gzip, br] }} }}
  events: {{ paths: [/events], {open}, compress: {{ types: [text/event-stream] }} }}
  masked: {{ paths: [/masked], {open}, compress: true, mask: [{{ fields: ['**.pin'] }}] }}
  cached: {{ paths: [/cached], {open}, compress: true, cache: {{}} }}
  both: {{ paths: [/both], {open}, compress: true, cache: {{}}, mask: [{{ fields: ['**.pin'] }}] }}
  fixed: {{ paths: [/fixed], authenticate: [none], compress: true, respond: {{ body: '{}' }} }}
  closed: {{ paths: [/closed], upstream: u, policies: off, compress: {{ bytes_min: 0 }} }}",
        upstream.url(),
        document(100)
    ))
    .await
}

fn request(method: &str, path: &str, headers: &[(&str, &str)]) -> Request<AnyBody> {
    let request = Request::builder().method(method).uri(path);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(full("")).unwrap()
}

async fn fetch(cluster: &Cluster, path: &str, headers: &[(&str, &str)]) -> Reply {
    ask(cluster.address(), request("GET", path, headers)).await
}

async fn both_versions(cluster: &Cluster) -> [Client; 2] {
    let address = cluster.address();
    [Client::connect(address).await, Client::http2(TcpStream::connect(address).await.unwrap()).await]
}

/// The values of a header, or `-`.
fn header(reply: &Reply, name: &str) -> String {
    let values: Vec<&str> = reply.headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect();
    if values.is_empty() { "-".to_owned() } else { values.join(", ") }
}

fn text(reply: &Reply) -> String {
    let (plain, has_ended) = decoded(&reply.headers, &reply.body);
    assert!(has_ended, "{:?}", reply.headers);
    String::from_utf8(plain.into()).unwrap()
}

#[tokio::test]
async fn the_coding_follows_the_clients_weights_and_then_the_routes_order() {
    let cluster = gateway(&Upstream::start(respond).await).await;
    for (path, accepted, expected) in [
        ("/", "gzip, deflate, br, zstd", "zstd"),
        ("/chosen", "zstd, br, gzip", "gzip"),
        ("/chosen", "zstd", "-"),
        ("/", "zstd;q=0.5, GZIP ; Q=0.501, br;q=0", "gzip"),
        ("/", "x-gzip", "gzip"),
        ("/", "*", "zstd"),
        ("/", "*;q=0.1, zstd;q=0.000", "br"),
        ("/", "*;q=0, br;q=1.0", "br"),
        ("/", "gzip;q=0.5, identity", "-"),
        ("/", "gzip, identity", "gzip"),
        ("/", "gzip;q=0, br;q=high, zstd;q=", "-"),
        ("/", "deflate, identity;q=0", "-"),
        ("/", "", "-"),
    ] {
        let reply = fetch(&cluster, path, &[("accept-encoding", accepted)]).await;
        assert_eq!(header(&reply, "content-encoding"), expected, "{accepted}");
        assert_eq!((header(&reply, "vary"), text(&reply)), ("accept-encoding".to_owned(), document(100)));
    }
}

#[tokio::test]
async fn headers_describe_the_compressed_body_for_get_and_head() {
    let cluster = gateway(&Upstream::start(respond).await).await;
    for mut client in both_versions(&cluster).await {
        for (path, tag) in [("/", r#"W/"v,1+gzip""#), ("/cached", r#"W/"v,1+gzip""#), ("/fixed", "-")] {
            for method in ["GET", "HEAD"] {
                let reply = client.ask(request(method, path, &[GZIP])).await;
                let names = ["content-encoding", "vary", "etag", "content-length", "accept-ranges", "content-digest"];
                let expected = ["gzip", "accept-encoding", tag, "-", "-", "-"];
                assert_eq!(names.map(|name| header(&reply, name)), expected, "{method} {path}");
                assert!(if method == "GET" { text(&reply) == document(100) } else { reply.body.is_empty() });
            }
        }
    }
    for (vary, expected) in [("Accept", "Accept, accept-encoding"), ("Accept-Encoding", "Accept-Encoding"), ("*", "*")]
    {
        assert_eq!(header(&fetch(&cluster, "/", &[GZIP, ("set-vary", vary)]).await, "vary"), expected);
    }
}

#[tokio::test]
async fn some_responses_are_left_alone() {
    let cluster = gateway(&Upstream::start(respond).await).await;
    for (path, (name, value), vary) in [
        ("/off", ("status", "200"), "-"),
        ("/", ("items", "3"), "-"),
        ("/", ("set-content-type", "image/png"), "-"),
        ("/", ("set-cache-control", "public, No-Transform"), "-"),
        ("/", ("cache-control", "no-transform"), "accept-encoding"),
        ("/", ("status", "206"), "accept-encoding"),
        ("/chosen", ("status", "204"), "-"),
        ("/chosen", ("set-content-type", "text/event-stream"), "-"),
        ("/chosen", ("set-content-type", "application/grpc-web+json"), "-"),
    ] {
        let reply = fetch(&cluster, path, &[GZIP, (name, value)]).await;
        let headers = ["content-encoding", "vary", "etag", "accept-ranges"].map(|name| header(&reply, name));
        assert_eq!(headers, ["-", vary, "\"v,1\"", "bytes"], "{path} {name}: {value}");
    }
    let encoded = fetch(&cluster, "/", &[GZIP, ("set-content-encoding", "other")]).await;
    assert_eq!((header(&encoded, "content-encoding"), encoded.body), ("other".to_owned(), document(100).into()));
    assert_eq!(fetch(&cluster, "/closed", &[GZIP]).await.problem(), "401 unauthenticated");
    let old = raw(cluster.address(), b"GET / HTTP/1.0\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n").await;
    assert!(old.contains("content-length: ") && old.ends_with(&document(100)), "{old}");

    for (path, asked) in
        [("/chosen", ("items", "3")), ("/chosen", ("set-content-type", "image/png")), ("/", ("status", "500"))]
    {
        assert_eq!(header(&fetch(&cluster, path, &[GZIP, asked]).await, "content-encoding"), "gzip", "{asked:?}");
    }
}

#[tokio::test]
async fn a_changed_entity_tag_works_in_conditions() {
    let cluster = gateway(&Upstream::start(respond).await).await;
    let (plain, gzip) = ("\"v,1\"", r#"W/"v,1+gzip""#);
    for path in ["/", "/cached"] {
        for (accepted, known, expected) in [
            ("gzip", "\"old\"", ("200", gzip)),
            ("gzip", &format!("W/\"old+gzip\", {gzip}"), ("304", gzip)),
            ("gzip", plain, ("304", plain)),
            ("br", gzip, ("200", r#"W/"v,1+br""#)),
            ("identity", gzip, ("200", plain)),
        ] {
            let reply = fetch(&cluster, path, &[("accept-encoding", accepted), ("if-none-match", known)]).await;
            assert_eq!((reply.status.as_str(), &*header(&reply, "etag")), expected, "{path} {accepted} {known}");
            assert_eq!(header(&reply, "vary"), "accept-encoding");
        }
    }
    for (known, status) in [(gzip, 200), (r#"W/"old+gzip""#, 412), ("W/\"v,1\"", 412)] {
        assert_eq!(ask(cluster.address(), request("PUT", "/", &[("if-match", known)])).await.status, status, "{known}");
    }
    let resumed = fetch(&cluster, "/cached", &[GZIP, ("range", "bytes=5-"), ("if-range", gzip)]).await;
    assert_eq!((resumed.status.as_u16(), text(&resumed)), (200, document(100)), "no plain range of a gzip body");
    assert_eq!(header(&fetch(&cluster, "/", &[GZIP, ("set-etag", "W/\"a\"")]).await, "etag"), "W/\"a\"");
}

#[tokio::test]
async fn one_cached_response_is_compressed_for_each_client() {
    let cluster = gateway(&Upstream::start(respond).await).await;
    assert_eq!(text(&fetch(&cluster, "/cached", &[GZIP]).await), document(100));
    for coding in ["zstd", "-", "br", "gzip"] {
        let reply = fetch(&cluster, "/cached", &[("accept-encoding", coding)]).await;
        assert!(header(&reply, "cache-status").contains("hit"), "{:?}", reply.headers);
        assert_eq!((header(&reply, "content-encoding"), text(&reply)), (coding.to_owned(), document(100)));
        // Only a body that is not compressed again has a length.
        let again = fetch(&cluster, "/cached", &[("accept-encoding", coding)]).await;
        assert_eq!((header(&again, "content-length"), &again.body), (reply.body.len().to_string(), &reply.body));
        assert_eq!(
            [header(&again, "content-encoding"), header(&again, "etag")],
            [coding.to_owned(), header(&reply, "etag")]
        );
    }
    for _ in 0..3 {
        assert!(!text(&fetch(&cluster, "/both", &[GZIP]).await).contains(":7}"), "no copy from before the mask");
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn curl_decodes_a_long_masked_body() {
    let Some(program) = prerequisites::installed("curl") else { return };
    let cluster = gateway(&Upstream::start(respond).await).await;
    let expected = document(20_000).replace(":7}", ":\"***\"}");
    for (coding, version) in CODINGS.into_iter().zip(["--http1.1", "--http2-prior-knowledge", "--http1.1"]) {
        let mut curl = Command::new(&program);
        curl.args(["-q", "--silent", "--noproxy", "*", "--max-time", "30", "--compressed", version]);
        curl.args(["--header", "items: 20000", "--header", &format!("accept-encoding: {coding}")]);
        curl.args(["--write-out", "%{stderr}%{size_download}", &format!("http://{}/masked", cluster.address())]);
        let output = tokio::task::spawn_blocking(move || curl.output()).await.unwrap().unwrap();
        assert!(output.status.success() && output.stdout == expected.as_bytes(), "{coding}: {}", output.status);
        let sent: usize = String::from_utf8(output.stderr).unwrap().parse().unwrap();
        assert!(sent < expected.len() / 3, "{coding}: {sent} bytes");
    }
}

/// An upstream whose response bodies the test writes. The list has one sender for each request.
async fn streaming() -> (Upstream, Arc<Mutex<Vec<FrameSender>>>) {
    let senders = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&senders);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        let (sender, frames) = mpsc::unbounded();
        list.lock().unwrap().push(sender);
        let media = if request.uri() == "/events" { "text/event-stream" } else { "application/x-ndjson" };
        let response = Response::builder().header("content-type", media).header("trailer", "x-sum, content-digest");
        std::future::ready(response.body(StreamBody::new(frames).boxed()).unwrap())
    })
    .await;
    (upstream, senders)
}

#[tokio::test]
async fn each_event_arrives_before_the_next_is_sent_and_trailers_follow() {
    let (upstream, senders) = streaming().await;
    let cluster = gateway(&upstream).await;
    for mut client in both_versions(&cluster).await {
        for coding in CODINGS {
            let asked = request("GET", "/events", &[("accept-encoding", coding), ("te", "trailers")]);
            let (head, mut body) = client.send(asked).await.unwrap().into_parts();
            assert_eq!(head.headers["content-encoding"], coding);
            let (sender, mut sent, mut received) = (senders.lock().unwrap().pop().unwrap(), String::new(), Vec::new());
            for event in ["a".to_owned(), document(4000), "b".to_owned()] {
                sent.push_str(&event);
                sender.unbounded_send(Ok(Frame::data(event.into()))).unwrap();
                while decoded(&head.headers, &received).0 != sent {
                    received.extend(soon("an event", body.frame()).await.unwrap().unwrap().into_data().unwrap());
                }
            }
            let trailers = request("GET", "/", &[("x-sum", "1"), ("content-digest", "a")]).headers().clone();
            sender.unbounded_send(Ok(Frame::trailers(trailers))).unwrap();
            drop(sender);
            let rest = soon("the end", body.collect()).await.unwrap();
            assert_eq!(format!("{:?}", rest.trailers().unwrap()), r#"{"x-sum": "1"}"#);
            received.extend(rest.to_bytes());
            assert!(decoded(&head.headers, &received) == (sent.into(), true), "{coding}");
        }
    }
}

#[tokio::test]
async fn a_body_that_breaks_off_does_not_look_complete() {
    let (upstream, senders) = streaming().await;
    let cluster = gateway(&upstream).await;
    for mut client in both_versions(&cluster).await {
        let mut body = client.send(request("GET", "/", &[GZIP])).await.unwrap().into_body();
        let sender = senders.lock().unwrap().pop().unwrap();
        sender.unbounded_send(Ok(Frame::data("a".into()))).unwrap();
        soon("the first byte", body.frame()).await.unwrap().unwrap();
        sender.unbounded_send(Err("broken".into())).unwrap();
        assert!(soon("the end", body.collect()).await.is_err());
    }
}

#[tokio::test]
async fn a_client_whose_encoders_fill_its_budget_gets_plain_responses() {
    let (upstream, senders) = streaming().await;
    let cluster = gateway(&upstream).await;
    let [_, mut client] = both_versions(&cluster).await;
    let br = [("accept-encoding", "br")];
    let mut open = Vec::new();
    while open.last().is_none_or(|last: &Response<Incoming>| last.headers().contains_key("content-encoding")) {
        open.push(client.send(request("GET", "/", &br)).await.unwrap());
        assert!(open.len() < 20, "the encoders are not counted");
    }
    assert!(open.len() > 1);
    for sender in senders.lock().unwrap().drain(..) {
        sender.unbounded_send(Ok(Frame::data("a".into()))).unwrap();
    }
    for response in open {
        let (head, body) = response.into_parts();
        assert_eq!(head.headers["vary"], "accept-encoding");
        let body = soon("a body", body.collect()).await.unwrap().to_bytes();
        assert_eq!(decoded(&head.headers, &body), ("a".into(), true));
    }
    assert_eq!(client.send(request("GET", "/", &br)).await.unwrap().headers()["content-encoding"], "br");
}
