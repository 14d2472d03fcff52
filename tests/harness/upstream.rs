//! An upstream controlled by a test. A closure produces its responses, and it records the requests.

use crate::{
    json::{Value, json},
    runtime::runtime,
};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{net::TcpListener, task::AbortHandle};

/// Maximum bytes recorded per body, because some clients send endlessly.
pub const BODY_BYTES_KEPT: usize = 64 * 1024;

/// A running upstream, stopped when dropped.
#[derive(Debug)]
pub struct Upstream {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
    task: AbortHandle,
}

/// A request as it arrived.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The method.
    pub method: String,
    /// Path and query.
    pub target: String,
    /// The headers.
    pub headers: HeaderMap,
    /// How long the body was.
    pub body_length: usize,
    /// The body, or its first [`BODY_BYTES_KEPT`].
    pub body: Bytes,
}

/// The response to send.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// Headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Bytes,
    /// The delay before responding.
    pub after: Duration,
}

impl Default for Reply {
    fn default() -> Self {
        Self { status: 200, headers: Vec::new(), body: Bytes::new(), after: Duration::ZERO }
    }
}

impl Upstream {
    /// Echoes each request as JSON, like the echo upstream of `quorate dev`.
    pub fn echo() -> Self {
        Self::with(|seen| Reply {
            headers: vec![("content-type", "application/json".to_owned())],
            body: seen.to_json().to_string().into(),
            ..Reply::default()
        })
    }

    /// Responds with whatever the closure returns.
    pub fn with(reply: impl Fn(&Seen) -> Reply + Send + Sync + 'static) -> Self {
        Self::at(Ipv4Addr::LOCALHOST.into(), usize::MAX, reply)
    }

    /// Like `with`, on a given local address, and records at most `remembered_max` requests. For long runs that keep
    /// their own records.
    pub fn at(host: IpAddr, remembered_max: usize, reply: impl Fn(&Seen) -> Reply + Send + Sync + 'static) -> Self {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let reply = Arc::new(reply);
        let listener = runtime().block_on(TcpListener::bind((host, 0))).expect("a free port");
        let address = listener.local_addr().expect("an address");
        let log = Arc::clone(&seen);
        let task = runtime().spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (log, reply) = (Arc::clone(&log), Arc::clone(&reply));
                tokio::spawn(async move {
                    let service = service_fn(move |request: Request<Incoming>| {
                        let (log, reply) = (Arc::clone(&log), Arc::clone(&reply));
                        async move {
                            let Some(seen) = see(request).await else { return Ok(Response::new(Full::default())) };
                            let answer = reply(&seen);
                            {
                                let mut log = log.lock().expect("never poisoned");
                                if log.len() < remembered_max {
                                    log.push(seen);
                                }
                            }
                            tokio::time::sleep(answer.after).await;
                            let mut response = Response::builder().status(answer.status);
                            for (name, value) in answer.headers {
                                response = response.header(name, value);
                            }
                            Ok::<_, Infallible>(response.body(Full::new(answer.body)).expect("a valid answer"))
                        }
                    });
                    let _ =
                        auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        Self { address, seen, task: task.abort_handle() }
    }

    /// The URL for a resource file.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The requests received so far.
    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().expect("never poisoned").clone()
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Seen {
    fn to_json(&self) -> Value {
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let headers: Vec<Value> = self
            .headers
            .iter()
            .map(|(name, value)| json!([name.as_str(), String::from_utf8_lossy(value.as_bytes())]))
            .collect();
        json!({"method": self.method, "path": path, "query": query, "headers": headers, "body_length": self.body_length})
    }
}

async fn see(request: Request<Incoming>) -> Option<Seen> {
    let (head, mut incoming) = request.into_parts();
    let (mut body_length, mut body) = (0, Vec::new());
    while let Some(frame) = incoming.frame().await {
        let frame = frame.ok()?;
        let Some(data) = frame.data_ref() else { continue };
        body_length += data.len();
        body.extend_from_slice(&data[..data.len().min(BODY_BYTES_KEPT - body.len())]);
    }
    let (method, target) = (head.method.to_string(), head.uri.to_string());
    Some(Seen { method, target, headers: head.headers, body_length, body: body.into() })
}
