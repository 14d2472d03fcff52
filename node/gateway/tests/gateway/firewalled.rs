//! Which request bodies and trailers the firewall inspects.

use crate::harness::*;
use firewall::{FirewallRules, RuleFiles};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{convert::Infallible, sync::Arc};
use tokio::net::{TcpListener, TcpStream};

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

#[tokio::test]
async fn a_grpc_call_with_a_length_is_not_a_body_without_a_type() {
    let mut files = RuleFiles::default();
    let rule = "SecRule REQUEST_HEADERS:Content-Length \"@gt 0\" \"id:10,phase:1,deny,chain\"\n\
                SecRule &REQUEST_HEADERS:Content-Type \"@eq 0\"\n";
    files.insert("rules/a.conf", rule.to_owned());
    let mut with = settings();
    with.firewall = Some(Arc::new(FirewallRules::compile(&files).unwrap()));
    let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", upstream.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = upstream.accept().await {
            let service = service_fn(|request| async { Ok::<_, Infallible>(echo(request).await) });
            tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
        }
    });
    let text = resources(&url)
        .replace("targets:", "protocol: http2, targets:")
        .replace("authenticate: [none]", "authenticate: [none], firewall: { paranoia: 1 }");
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let call = Request::post("/open/x").header("content-type", "application/grpc").header("content-length", "5");
    let reply = client.ask(call.body(full(vec![0; 5])).unwrap()).await;
    assert_eq!(reply.received("content-type").as_deref(), Some("application/grpc"), "{reply:?}");
}

#[tokio::test]
async fn a_trailer_is_searched_like_a_header() {
    let mut files = RuleFiles::default();
    files.insert("rules/a.conf", "SecRule REQUEST_HEADERS \"@rx attack\" \"id:10,phase:1,deny,t:none\"\n".to_owned());
    let mut with = settings();
    with.firewall = Some(Arc::new(FirewallRules::compile(&files).unwrap()));
    let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", upstream.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = upstream.accept().await {
            let service = service_fn(|request: Request<Incoming>| async {
                let trailers = request.into_body().collect().await.unwrap().trailers().cloned().unwrap_or_default();
                Ok::<_, Infallible>(Response::new(full(format!("{trailers:?}"))))
            });
            tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
        }
    });
    let text = resources(&url)
        .replace("targets:", "protocol: http2, targets:")
        .replace("authenticate: [none]", "authenticate: [none], firewall: { paranoia: 1 }");
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    for (media, note, status, arrives) in [
        ("text/plain", "fine", 200, true),
        ("text/plain", "attack", 403, false),
        ("application/grpc", "attack", 200, false),
    ] {
        let trailers = HeaderMap::from_iter([("x-note".parse().unwrap(), note.parse().unwrap())]);
        let frames = [Frame::data(vec![0; 5].into()), Frame::trailers(trailers)];
        let body = BodyExt::boxed(StreamBody::new(futures::stream::iter(frames.map(Ok))));
        let reply = client.ask(Request::post("/open/x").header("content-type", media).body(body).unwrap()).await;
        let has_note = String::from_utf8_lossy(&reply.body).contains(note);
        assert_eq!((reply.status.as_u16(), has_note), (status, arrives), "{media} {note}");
    }
}
