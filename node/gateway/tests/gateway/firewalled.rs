//! Which request bodies the firewall inspects.

use crate::harness::*;
use firewall::{FirewallRules, RuleFiles};
use http::Request;
use std::sync::Arc;
use tokio::net::TcpStream;

#[tokio::test]
async fn a_grpc_content_type_does_not_hide_a_body_for_an_http1_upstream() {
    let mut files = RuleFiles::default();
    files.insert("rules/a.conf", "SecRule REQUEST_BODY|ARGS \"@rx attack\" \"id:10,phase:2,deny,t:none\"\n".to_owned());
    let mut with = settings();
    with.firewall = Some(Arc::new(FirewallRules::compile(&files).unwrap()));
    let upstream = Upstream::echo().await;
    let text = resources(&upstream.url())
        .replace("authenticate: [none]", "authenticate: [none], firewall: { paranoia: 1, mode: block }");
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let post =
        |media: &str| Request::post("/open/x").header("content-type", media).body(full(r#"{"q":"attack"}"#)).unwrap();
    assert_eq!(client.ask(post("text/plain")).await.problem(), "403 forbidden");
    let reply = client.ask(post("application/grpc+json")).await;
    assert!(reply.headers.get("grpc-status").is_some_and(|status| status == "7"), "{reply:?}");
}
