//! The backend of the Gateway API tests: `echo-backend NAME=PORT...` describes each request as JSON, over HTTP/1.1, h2c or gRPC,
//! and returns WebSocket messages. Each port reports its own name, so that one pod can stand for several backends.
//!
//! | request header | effect |
//! | --- | --- |
//! | `echo-delay: MILLISECONDS` | Delays the response. |
//! | `echo-header: NAME:VALUE,...` | Adds these headers to the response. |
//! | `echo-count: ID` | Reports how many requests with this ID the port has received. This shows what a mirror got. |

use anyhow::{Context, Result};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{body::Incoming, service::service_fn, upgrade::OnUpgrade};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use serde_json::json;
use std::{collections::HashMap, convert::Infallible, future::ready, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
    sync::{Mutex, watch},
};

/// The constant of RFC 6455 that turns a client's key into the server's proof.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// One port.
struct EchoPort {
    name: String,
    counts: Mutex<HashMap<String, u64>>,
}

/// After SIGTERM, the program finishes the requests that it has, as a well-behaved backend does in a rollout.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (stop, _) = watch::channel(());
    for argument in std::env::args().skip(1) {
        let (name, port) = argument.split_once('=').context("usage: echo-backend NAME=PORT...")?;
        let listener = TcpListener::bind(("0.0.0.0", port.parse::<u16>()?)).await?;
        let port = Arc::new(EchoPort { name: name.to_owned(), counts: Mutex::default() });
        tokio::spawn(accept(listener, port, stop.subscribe()));
    }
    terminate.recv().await;
    stop.send(())?;
    stop.closed().await;
    Ok(())
}

async fn accept(listener: TcpListener, port: Arc<EchoPort>, mut stop: watch::Receiver<()>) {
    loop {
        let stream = tokio::select! {
            Ok((stream, _)) = listener.accept() => stream,
            _ = stop.changed() => return,
        };
        tokio::spawn(serve(stream, Arc::clone(&port), stop.clone()));
    }
}

async fn serve(stream: TcpStream, port: Arc<EchoPort>, mut stop: watch::Receiver<()>) {
    let _ = stream.set_nodelay(true);
    let builder = auto::Builder::new(TokioExecutor::new());
    let service = service_fn(move |request| respond(request, Arc::clone(&port)));
    let mut connection = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stop.changed() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}

async fn respond(mut request: Request<Incoming>, port: Arc<EchoPort>) -> Result<Response<BoxBody<Bytes, Infallible>>> {
    let upgrade = hyper::upgrade::on(&mut request);
    let (head, body) = request.into_parts();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let mut response = Response::builder();
    if let Some(key) = header("sec-websocket-key") {
        tokio::spawn(return_frames(upgrade));
        let proof = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_GUID}").as_bytes()));
        let response = response.status(101).header("connection", "upgrade").header("upgrade", "websocket");
        return Ok(response.header("sec-websocket-accept", proof).body(BoxBody::default())?);
    }
    body.collect().await?;
    if let Some(delay) = header("echo-delay") {
        tokio::time::sleep(Duration::from_millis(delay.parse()?)).await;
    }
    for (name, value) in header("echo-header").unwrap_or_default().split(',').filter_map(|pair| pair.split_once(':')) {
        response = response.header(name, value);
    }
    let count = match header("echo-count") {
        Some(id) => *port.counts.lock().await.entry(id.to_owned()).and_modify(|count| *count += 1).or_insert(1),
        None => 0,
    };
    let headers: Vec<_> =
        head.headers.iter().map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes()))).collect();
    let description = json!({
        "backend": port.name,
        "version": format!("{:?}", head.version),
        "method": head.method.as_str(),
        "host": head.uri.authority().map(http::uri::Authority::as_str).or(header("host")),
        "path": head.uri.path_and_query().map(http::uri::PathAndQuery::as_str),
        "headers": headers,
        "count": count,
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

/// Returns each frame without its mask. The tests send only frames whose length fits the second byte.
async fn return_frames(upgrade: OnUpgrade) -> Result<()> {
    let mut stream = TokioIo::new(upgrade.await?);
    loop {
        let mut head = [0u8; 6];
        stream.read_exact(&mut head).await?;
        let [kind, length, mask @ ..] = head;
        let length = length & 0x7f;
        anyhow::ensure!(length < 126, "the frame is too long");
        let mut payload = vec![0u8; length.into()];
        stream.read_exact(&mut payload).await?;
        let unmasked = payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        stream.write_all(&[kind, length].into_iter().chain(unmasked).collect::<Vec<u8>>()).await?;
    }
}
