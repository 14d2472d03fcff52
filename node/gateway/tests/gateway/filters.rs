//! Filters together on one route, and on responses that are not plain UTF-8.

use crate::harness::*;
use bytes::Bytes;
use firewall::{FirewallRules, RuleFiles};
use gateway::GatewayOptions;
use http::{Request, Response};
use http_body_util::BodyExt;
use std::sync::Arc;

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
    GatewayOptions { firewall: Some(Arc::new(FirewallRules::compile(&files).unwrap())), ..with_one_worker() }
}

fn with_one_worker() -> GatewayOptions {
    GatewayOptions { workers: 1, ..settings() }
}

/// A gateway whose route `/x` has these options.
async fn gateway(options: &[&str], upstream: &Upstream) -> Cluster {
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
schemas: {{ s: {{ required: [id] }} }}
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
