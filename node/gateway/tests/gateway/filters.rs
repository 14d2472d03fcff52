//! Filters together on one route, and on responses that are not plain UTF-8.

use crate::harness::*;
use bytes::Bytes;
use compression_codecs::{
    self as codecs, EncodeV2,
    core::{
        Level,
        util::{PartialBuffer, WriteBuffer},
    },
};
use firewall::{FirewallRules, RuleFiles};
use gateway::GatewayOptions;
use http::{Request, Response};
use http_body_util::BodyExt;
use std::sync::Arc;

/// [`NOW_MS`], so that the cache takes a response as fresh.
pub const NOW_DATE: &str = "Fri, 15 Jan 2027 08:00:00 GMT";
pub const JSON: &str = "application/json";
pub const FORM: &str = "application/x-www-form-urlencoded";
const MASK: &str = "mask: [{ fields: [pin, clé] }]";
const FIREWALL: &str = "firewall: { responses: true }";
const VALIDATE: &str = "validate: { api: a, responses: block }";

/// Settings with rules that deny the word `attack` in requests and `traceback` in responses.
pub fn with_rules() -> GatewayOptions {
    let mut files = RuleFiles::default();
    let rules = "SecRule ARGS \"@contains attack\" \"id:10,phase:2,deny,t:none\"\n\
        SecRule RESPONSE_BODY \"@contains traceback\" \"id:11,phase:4,deny,t:none\"\n";
    files.insert("rules/a.conf", rules.to_owned());
    let firewall = Some(Arc::new(FirewallRules::compile(&files).unwrap()));
    let (address, clients) = ("127.0.0.1:0".parse().unwrap(), vec!["127.0.0.1/32".parse().unwrap()]);
    let decisions = Some(gateway::DecisionOptions { address, clients, tls: None });
    GatewayOptions { firewall, decisions, workers: 1, ..settings() }
}

/// A gateway whose route `/x` has these options.
async fn gateway(options: &[&str], upstream: &Upstream) -> Cluster {
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
apis:
  a:
    openapi: 3.1.0
    paths: {{ /x: {{ get: {{ responses: {{ '200': {{ content: {{ {JSON}: {{ schema: {{ required: [pin] }} }} }} }} }} }} }} }}
routes: {{ x: {{ paths: [/x], upstream: u, authenticate: [none], {} }} }}",
        upstream.url(),
        options.join(", ")
    );
    Cluster::start_with(with_rules(), &text).await
}

/// What a client gets of this response: the status and the body, the problem type, or `aborted`.
async fn delivered(options: &[&str], headers: &[(&'static str, &'static str)], body: impl Into<Bytes>) -> String {
    let (headers, body) = (headers.to_vec(), body.into());
    let upstream = Upstream::start(move |_| {
        let response =
            headers.iter().fold(Response::builder(), |response, (name, value)| response.header(*name, *value));
        std::future::ready(response.body(full(body.clone())).unwrap())
    })
    .await;
    let cluster = gateway(options, &upstream).await;
    let Ok(response) = Client::connect(cluster.address()).await.send(get("/x", "")).await else {
        return "aborted".to_owned();
    };
    let (head, body) = response.into_parts();
    let Ok(body) = body.collect().await else { return "aborted".to_owned() };
    let reply = Reply { status: head.status, headers: head.headers, body: body.to_bytes() };
    if reply.status == 502 {
        return reply.problem();
    }
    let coding = reply.headers.get("content-encoding").map(|coding| format!("{coding:?} ")).unwrap_or_default();
    format!("{} {coding}{}", reply.status.as_u16(), String::from_utf8_lossy(&reply.body))
}

#[tokio::test]
async fn a_body_that_one_filter_has_buffered_is_read_by_the_next() {
    let (json, form) = ([("content-type", JSON)], [("content-type", FORM)]);
    assert_eq!(delivered(&[MASK, FIREWALL], &json, r#"{"pin":1}"#).await, r#"200 {"pin":"***"}"#);
    assert_eq!(delivered(&[MASK, VALIDATE, "translate: form"], &form, "pin=1").await, r#"200 {"pin":"***"}"#);
    assert_eq!(delivered(&[FIREWALL, VALIDATE], &json, r#"{"pin":"traceback"}"#).await, "502 upstream-unavailable");
}

fn post(media: &str, body: impl Into<Bytes>) -> Request<AnyBody> {
    Request::post("/x").header("content-type", media).body(full(body)).unwrap()
}

#[tokio::test]
async fn a_request_whose_translation_would_be_far_longer_is_rejected() {
    let cluster = gateway(&["translate: form"], &Upstream::echo().await).await;
    let body = format!(r#"{{"{}":[{}1]}}"#, "k".repeat(3000), "1,".repeat(3000));
    assert_eq!(ask(cluster.address(), post(JSON, body)).await.problem(), "413 request-too-large");
}

/// Compresses a text. `raw` is deflate without the zlib header.
pub fn compressed(coding: &str, text: &[u8]) -> Vec<u8> {
    let mut encoder: Box<dyn EncodeV2> = match coding {
        "gzip" => Box::new(codecs::GzipEncoder::new(Level::Fastest.into())),
        "deflate" => Box::new(codecs::ZlibEncoder::new(Level::Fastest.into())),
        "raw" => Box::new(codecs::DeflateEncoder::new(Level::Fastest.into())),
        "br" => Box::new(codecs::BrotliEncoder::new(
            codecs::brotli::params::EncoderParams::default().quality(Level::Fastest),
        )),
        _ => Box::new(codecs::ZstdEncoder::new(1)),
    };
    let mut buffer = vec![0; text.len() + 1024];
    let (mut input, mut output) = (PartialBuffer::new(text), WriteBuffer::new_initialized(&mut buffer));
    while !input.unwritten().is_empty() {
        encoder.encode(&mut input, &mut output).unwrap();
    }
    while !encoder.finish(&mut output).unwrap() {}
    output.written().to_vec()
}

#[tokio::test]
async fn a_compressed_response_is_decoded_for_every_filter() {
    for (format, coding) in
        [("gzip", "GZIP"), ("deflate", "deflate"), ("raw", "deflate"), ("br", "br"), ("zstd", "zstd")]
    {
        let headers = [("content-type", JSON), ("content-encoding", "identity"), ("content-encoding", coding)];
        // Longer than one decoding step.
        let text = |pin: &str| format!(r#"{{"text":"{}","pin":"{pin}"}}"#, "a".repeat(70_000));
        let body = compressed(format, text("1").as_bytes());
        for options in [&[MASK][..], &[MASK, FIREWALL, VALIDATE]] {
            assert!(delivered(options, &headers, body.clone()).await == format!("200 {}", text("***")), "{format}");
        }
        let leak = compressed(format, text("traceback").as_bytes());
        let (cut, extended) = (body[..body.len() - 2].to_vec(), [&body[..], b"traceback"].concat());
        for body in [leak, cut.clone(), extended] {
            assert_eq!(delivered(&[FIREWALL], &headers, body).await, "502 upstream-unavailable", "{format}");
        }
        assert_eq!(delivered(&[MASK], &headers, cut).await, "aborted", "{format}");
    }
    let headers = [("content-type", JSON), ("content-encoding", "gzip")];
    let members = [compressed("gzip", br#"{"pin""#), compressed("gzip", b":1}"), vec![0; 9]].concat();
    assert_eq!(delivered(&[MASK], &headers, members).await, r#"200 {"pin":"***"}"#);
    let image = [("content-type", "image/png"), ("content-encoding", "gzip")];
    assert_eq!(delivered(&[FIREWALL], &image, "as sent").await, r#"200 "gzip" as sent"#);
}

#[tokio::test]
async fn a_response_that_expands_beyond_the_bound_is_aborted() {
    let headers = [("content-type", "text/plain"), ("content-encoding", "zstd")];
    let mebibyte = compressed("zstd", &vec![b' '; 1 << 20]);
    assert_eq!(delivered(&[FIREWALL], &headers, mebibyte.repeat(16)).await.len(), (16 << 20) + "200 ".len());
    assert!(delivered(&[FIREWALL], &headers, mebibyte.repeat(18)).await == "aborted");
}

#[tokio::test]
async fn what_cannot_be_decoded_passes_only_in_report_mode() {
    for headers in [
        [("content-type", JSON), ("content-encoding", "compress")],
        [("content-type", JSON), ("content-encoding", "gzip, br")],
        [("content-type", "application/json; charset=ibm037"), ("x", "")],
        [("content-type", JSON), ("content-type", "application/json; charset=utf-7")],
    ] {
        for option in [MASK, FIREWALL, VALIDATE] {
            assert_eq!(delivered(&[option], &headers, r#"{"pin":1}"#).await, "502 upstream-unavailable", "{headers:?}");
        }
        assert!(delivered(&["firewall: { responses: true, mode: report }"], &headers, "{}").await.ends_with(" {}"));
    }
    let form = [("content-type", FORM)];
    assert_eq!(delivered(&[MASK, "translate: form"], &form, r#"{"pin":1}"#).await, "502 upstream-unavailable");
}

#[tokio::test]
async fn other_character_sets_are_read() {
    let latin = [("content-type", "application/json;charset=\"ISO-8859-1\"")];
    assert_eq!(delivered(&[MASK], &latin, &b"{\"cl\xe9\":1,\"a\":\"\xe9\"}"[..]).await, r#"200 {"clé":"***","a":"é"}"#);
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let utf_16 = [("content-type", "application/json; charset=utf-16")];
    assert_eq!(delivered(&[MASK, FIREWALL], &utf_16, wide(r#"{"pin":1}"#)).await, r#"200 {"pin":"***"}"#);
    let undeclared = [("content-type", "text/plain")];
    for (headers, body) in
        [(utf_16, wide("traceback")), (utf_16, "traceback".into()), (undeclared, wide("\u{feff}traceback"))]
    {
        assert_eq!(delivered(&[FIREWALL], &headers, body).await, "502 upstream-unavailable");
    }
}

#[tokio::test]
async fn the_firewall_rejects_a_request_body_that_its_rules_cannot_read() {
    let cluster = gateway(&["firewall: {}"], &Upstream::echo().await).await;
    let mut coded = post(FORM, "a=1");
    coded.headers_mut().insert("content-encoding", "gzip".parse().unwrap());
    for request in
        [coded, post(&format!("{FORM}; charset=ibm037"), "a=1"), post(&format!("{FORM}; charset=utf-16"), "a=1")]
    {
        assert_eq!(ask(cluster.address(), request).await.problem(), "415 unsupported-media-type");
    }
    assert_eq!(ask(cluster.address(), post(&format!("{FORM}; charset=iso-8859-1"), "a=1")).await.status, 200);
}

#[tokio::test]
async fn the_response_firewall_allows_ranges_of_items_but_not_of_bytes() {
    let upstream = Upstream::start(|request: Request<_>| async move {
        let response = match request.headers().get("range").or(request.headers().get("x-range")) {
            Some(range) => Response::builder().status(206).header("content-range", range).body(full("trace")),
            None => Response::builder().body(full("whole")),
        };
        response.unwrap()
    })
    .await;
    let cluster = gateway(&[FIREWALL], &upstream).await;
    for (name, range, status) in
        [("range", "Bytes=0-4", 200), ("range", "items=0-4", 206), ("x-range", "bytes=0-4", 502)]
    {
        let request = Request::get("/x").header(name, range).body(full("")).unwrap();
        assert_eq!(ask(cluster.address(), request).await.status, status, "{name}: {range}");
    }
}

#[tokio::test]
async fn filters_apply_to_each_origin_of_a_response() {
    let upstream = Upstream::start(|request: Request<_>| async move {
        let response = Response::builder().header("x-server", "db").header("x-pin", "1");
        let response = match request.headers().get("upgrade") {
            Some(to) => response.status(101).header("upgrade", to).header("connection", "upgrade"),
            None => response.header("cache-control", "max-age=60").header("date", NOW_DATE),
        };
        response.body(full("")).unwrap()
    })
    .await;
    let all = "authenticate: [none], headers: { response: { set: { X-Env: prod }, remove: [X-Server] } }, \
        cors: { origins: ['*'] }, deprecated: { since: 2026-01-01 }";
    let masked = format!("{all}, upstream: u, mask: [{{ headers: [X-Pin] }}]");
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
routes:
  a: {{ paths: [/cache], {masked}, cache: {{}} }}
  b: {{ paths: [/firewall], {masked}, {FIREWALL} }}
  c: {{ paths: [/fixed], {all}, respond: {{ headers: {{ X-Server: db }} }} }}",
        upstream.url()
    );
    let cluster = Cluster::start_with(with_rules(), &text).await;
    let upgrade = Request::get("/firewall").header("upgrade", "websocket").header("connection", "upgrade");
    for (origin, request, expected) in [
        ("proxied", Request::get("/cache"), "200 prod - *** * @1767225600"),
        ("cached", Request::get("/cache").header("cache-control", "only-if-cached"), "200 prod - *** * @1767225600"),
        ("upgraded", upgrade.header("sec-websocket-key", "a"), "101 prod - *** * @1767225600"),
        ("fixed", Request::get("/fixed"), "200 prod - - * @1767225600"),
        ("rejected", Request::get("/firewall?attack=attack"), "403 - - - * @1767225600"),
    ] {
        let reply = ask(cluster.address(), request.body(full("")).unwrap()).await;
        let values = ["x-env", "x-server", "x-pin", "access-control-allow-origin", "deprecation"]
            .map(|name| reply.headers.get(name).map_or("-", |value| value.to_str().unwrap()));
        assert_eq!(format!("{} {}", reply.status.as_u16(), values.join(" ")), expected, "{origin}");
    }
}
