//! The upstream: a single thread that gives every request the same response. Over HTTP/1.1, a POST must have a body of
//! [`POST_BYTES`], and other requests none.

use crate::load::POST_BYTES;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Collected, Full, combinators::BoxBody};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{convert::Infallible, net::SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// The response body over HTTP/2.
const BODY_BYTES: usize = 1024;

/// Starts the HTTP/1.1 upstream, which runs until the program exits.
pub fn start(body_bytes: usize) -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("a socket");
    std::thread::Builder::new()
        .name("upstream".to_owned())
        .spawn(move || serve(listener, body_bytes))
        .expect("a thread");
    address
}

fn serve(listener: std::net::TcpListener, body_bytes: usize) {
    let answer: &'static [u8] = Box::leak(
        format!(
            "HTTP/1.1 200 OK\r\nServer: upstream\r\nContent-Type: text/plain\r\nContent-Length: {body_bytes}\r\n\r\n{}",
            "x".repeat(body_bytes)
        )
        .into_bytes()
        .into_boxed_slice(),
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("a runtime");
    runtime.block_on(async {
        let listener = TcpListener::from_std(listener).expect("a listener");
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer_all(stream, answer));
        }
    });
}

/// Starts the same upstream for HTTP/2 without TLS. gRPC calls get gRPC responses.
pub fn start_http2() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("a socket");
    let serve = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("a runtime");
        runtime.block_on(async {
            let listener = TcpListener::from_std(listener).expect("a listener");
            while let Ok((stream, _)) = listener.accept().await {
                let _ = stream.set_nodelay(true);
                let served = http2::Builder::new(TokioExecutor::new())
                    .max_concurrent_streams(1_000)
                    .serve_connection(TokioIo::new(stream), service_fn(answer));
                tokio::spawn(served);
            }
        });
    };
    std::thread::Builder::new().name("upstream-h2".to_owned()).spawn(serve).expect("a thread");
    address
}

async fn answer(request: Request<Incoming>) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
    let is_call = request.headers().get("content-type").is_some_and(|value| value == "application/grpc");
    if !is_call {
        static BODY: [u8; BODY_BYTES] = [b'x'; BODY_BYTES];
        let response = Response::builder().header("content-type", "text/plain");
        return Ok(response.body(Full::new(Bytes::from_static(&BODY)).boxed()).expect("an answer"));
    }
    // Echo the message.
    let message = request.into_body().collect().await.map(Collected::to_bytes).unwrap_or_default();
    let trailers = HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from_static("0"))]);
    let body = Full::new(message).with_trailers(async move { Some(Ok(trailers)) });
    Ok(Response::builder().header("content-type", "application/grpc").body(body.boxed()).expect("an answer"))
}

async fn answer_all(mut stream: TcpStream, answer: &'static [u8]) {
    let _ = stream.set_nodelay(true);
    let mut buffer = vec![0; 16 * 1024];
    let mut filled = 0;
    while let Ok(count @ 1..) = stream.read(&mut buffer[filled..]).await {
        filled += count;
        // No gateway pipelines, so the buffer holds at most one request.
        let body_bytes = if buffer[0] == b'P' { POST_BYTES } else { 0 };
        if buffer[..filled.saturating_sub(body_bytes)].ends_with(b"\r\n\r\n") {
            filled = 0;
            if stream.write_all(answer).await.is_err() {
                return;
            }
        }
    }
}
