//! The backend of the Gateway API tests: `echo-backend NAME=PORT...` describes each request as JSON, over HTTP/1.1, h2c or gRPC.
//! Each port reports its own name, so that one pod can stand for several backends.

use anyhow::{Context, Result};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use serde_json::json;
use std::{convert::Infallible, future::ready, sync::Arc};
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// After SIGTERM, the program finishes the requests that it has, as a well-behaved backend does in a rollout.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (stop, _) = watch::channel(());
    for argument in std::env::args().skip(1) {
        let (name, port) = argument.split_once('=').context("usage: echo-backend NAME=PORT...")?;
        let listener = TcpListener::bind(("0.0.0.0", port.parse::<u16>()?)).await?;
        tokio::spawn(accept(listener, name.into(), stop.subscribe()));
    }
    terminate.recv().await;
    stop.send(())?;
    stop.closed().await;
    Ok(())
}

async fn accept(listener: TcpListener, name: Arc<str>, mut stop: watch::Receiver<()>) {
    loop {
        let stream = tokio::select! {
            Ok((stream, _)) = listener.accept() => stream,
            _ = stop.changed() => return,
        };
        tokio::spawn(serve(stream, Arc::clone(&name), stop.clone()));
    }
}

async fn serve(stream: TcpStream, name: Arc<str>, mut stop: watch::Receiver<()>) {
    let _ = stream.set_nodelay(true);
    let builder = auto::Builder::new(TokioExecutor::new());
    let service = service_fn(move |request| respond(request, Arc::clone(&name)));
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stop.changed() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}

async fn respond(request: Request<Incoming>, name: Arc<str>) -> Result<Response<BoxBody<Bytes, Infallible>>> {
    let (head, body) = request.into_parts();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let response = Response::builder();
    body.collect().await?;
    let headers: Vec<_> =
        head.headers.iter().map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes()))).collect();
    let description = json!({
        "backend": &*name,
        "pod": std::env::var("HOSTNAME").unwrap_or_default(),
        "version": format!("{:?}", head.version),
        "method": head.method.as_str(),
        "host": head.uri.authority().map(http::uri::Authority::as_str).or(header("host")),
        "path": head.uri.path_and_query().map(http::uri::PathAndQuery::as_str),
        "headers": headers,
    })
    .to_string();
    if !header("content-type").is_some_and(|kind| kind.starts_with("application/grpc")) {
        return Ok(response.header("content-type", "application/json").body(Full::from(description).boxed())?);
    }
    let message = [&[0u8][..], &u32::try_from(description.len())?.to_be_bytes(), description.as_bytes()].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(0));
    let body = Full::from(message).with_trailers(ready(Some(Ok::<_, Infallible>(trailers))));
    Ok(response.header("content-type", "application/grpc").body(body.boxed())?)
}
