//! The ops listener: plain HTTP for load balancers, metrics and people. It reports the state of this node and changes
//! nothing. There is no authentication: every client that can connect may read it.

mod condition;
mod help;
mod histograms;
mod metrics;
mod process;
mod resource_series;
pub(crate) mod samples;
pub mod telemetry;

pub use condition::{Condition, NotReady};
pub use metrics::{Metrics, start as start_metrics};
pub(crate) use resource_series::{SeriesOwner, SeriesRetention};

use bytes::Bytes;
use connections::{ClientKey, ConnectionLimiter, ConnectionMeter, ConnectionPhase, ConnectionState, FileBudget};
use gateway::listen::skip_proxy_header;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, join},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// Maximum concurrent connections. Health checks and a scraper or two need only a few and send their requests at once,
/// so a flood of idle connections does not evict them: see `ConnectionLimiter`.
const CONNECTIONS_MAX: usize = 256;
/// How long a client may take to send a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves on a bound listener until the task is aborted. With `proxy_protocol`, a connection may start with a PROXY
/// header: some load balancers send one with their health checks, while scrapers and probes send none.
pub fn serve(listener: TcpListener, condition: Arc<Condition>, proxy_protocol: bool) -> JoinHandle<()> {
    tokio::spawn(async move {
        let connections = ConnectionLimiter::new(FileBudget::current().fit(CONNECTIONS_MAX), CONNECTIONS_MAX);
        let meter = ConnectionMeter::new("ops", reasons::Reason::Connections);
        loop {
            let (stream, client) = match listener.accept().await {
                Ok((stream, peer)) => (stream, ClientKey::at(peer.ip())),
                Err(error) => {
                    tracing::warn!(%error, "the ops listener could not accept a connection");
                    connections.make_room(None);
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let state = Arc::<ConnectionState>::default();
            let Some(permit) = connections.admit(Some(client), &state, &meter) else { continue };
            let condition = Arc::clone(&condition);
            tokio::spawn(async move {
                tokio::select! {
                    () = serve_connection(stream, &state, &condition, proxy_protocol) => {}
                    () = state.ended() => {}
                }
                drop(permit);
            });
        }
    })
}

async fn serve_connection(
    mut stream: TcpStream,
    state: &ConnectionState,
    condition: &Arc<Condition>,
    proxy_protocol: bool,
) {
    let start = if proxy_protocol { skip_proxy_header(&mut stream).await } else { Some(Vec::new()) };
    let Some(start) = start else { return };
    let (reader, writer) = stream.split();
    let stream = join(start.as_slice().chain(reader), writer);
    let service = service_fn(|request: Request<Incoming>| async move {
        state.set(ConnectionPhase::Active);
        let answer = match request.uri().path() {
            "/debug/state" => debug_state(condition).await,
            "/metrics" if matches!(*request.method(), Method::GET | Method::HEAD) => scrape(condition).await,
            _ => answer(&request, condition),
        };
        // From here on the connection waits for the client to read the response or send another request.
        state.set(ConnectionPhase::Idle);
        Ok::<_, Infallible>(answer)
    });
    // Connection errors, such as a client disconnecting, are ignored.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

async fn scrape(condition: &Arc<Condition>) -> Response<Full<Bytes>> {
    let condition = Arc::clone(condition);
    match render_apart(move || condition.metrics()).await {
        Some(text) => respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text),
        None => json(StatusCode::INTERNAL_SERVER_ERROR, &json!({ "error": "the metrics could not be rendered" })),
    }
}

/// Runs work that renders every metric on a blocking thread, one rendering at a time. With thousands of routes the
/// text has many megabytes, and rendering it on a control thread would delay heartbeats. `None` if the work panicked.
pub(crate) async fn render_apart<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = TURN.lock().await;
    // The thread keeps the turn, because it runs on after its caller has left.
    let rendering = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    rendering.await.ok()
}

fn answer(request: &Request<Incoming>, condition: &Condition) -> Response<Full<Bytes>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return json(StatusCode::METHOD_NOT_ALLOWED, &json!({ "error": "method not allowed: use GET" }));
    }
    match request.uri().path() {
        "/livez" => json(StatusCode::OK, &json!({ "live": true })),
        "/readyz" => match condition.ready() {
            Ok(()) => json(StatusCode::OK, &json!({ "ready": true })),
            Err(why) => json(
                StatusCode::SERVICE_UNAVAILABLE,
                &json!({ "ready": false, "reason": why.as_str(), "message": why.to_string() }),
            ),
        },
        "/serving" => {
            let serving = condition.is_serving();
            let status = if serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            json(status, &json!({ "serving": serving }))
        }
        "/status" => json(StatusCode::OK, &condition.status()),
        _ => json(
            StatusCode::NOT_FOUND,
            &json!({ "error": "not found: use /livez, /readyz, /serving, /metrics or /status" }),
        ),
    }
}

/// The state digests that tests compare across nodes. Computing them reads whole states, so a test must enable this.
async fn debug_state(condition: &Arc<Condition>) -> Response<Full<Bytes>> {
    let condition = Arc::clone(condition);
    match tokio::task::spawn_blocking(move || condition.debug_state()).await.ok().flatten() {
        Some(state) => json(StatusCode::OK, &state),
        None => json(StatusCode::NOT_FOUND, &json!({ "error": "this node keeps no digests" })),
    }
}

fn json(status: StatusCode, value: &serde_json::Value) -> Response<Full<Bytes>> {
    respond(status, "application/json", format!("{value}\n"))
}

fn respond(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    response.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    /// The runtime has one thread, so the sender runs only if the rendering leaves that thread free.
    #[tokio::test]
    async fn other_tasks_run_during_a_rendering() {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send("heartbeat") });
        let rendering = super::render_apart(move || receiver.recv_timeout(std::time::Duration::from_secs(60)));
        assert_eq!(rendering.await, Some(Ok("heartbeat")));
    }
}
