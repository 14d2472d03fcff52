//! The upstream: a single thread that responds with 1 KiB to every request. Requests must have no body.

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

const BODY_BYTES: usize = 1024;

/// Starts the HTTP/1.1 upstream, which runs until the program exits.
pub fn start() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("a socket");
    std::thread::Builder::new().name("upstream".to_owned()).spawn(move || serve(listener)).expect("a thread");
    address
}

fn serve(listener: std::net::TcpListener) {
    let answer: &'static [u8] = Box::leak(
        format!(
            "HTTP/1.1 200 OK\r\nServer: upstream\r\nContent-Type: text/plain\r\nContent-Length: {BODY_BYTES}\r\n\r\n{}",
            "x".repeat(BODY_BYTES)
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
    // How many bytes of the head's terminating CRLF CRLF have been matched so far.
    let mut matched = 0;
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        for byte in &buffer[..count] {
            matched = match (byte, matched) {
                (b'\r', 0 | 2) | (b'\n', 1) => matched + 1,
                (b'\n', 3) => {
                    if stream.write_all(answer).await.is_err() {
                        return;
                    }
                    0
                }
                (b'\r', _) => 1,
                _ => 0,
            };
        }
    }
}
