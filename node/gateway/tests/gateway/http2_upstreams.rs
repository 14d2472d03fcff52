//! HTTP/2 upstreams: shared connections, bidirectional streaming, and gRPC.

use crate::harness::*;
use futures::{StreamExt, channel::mpsc, future::join_all};
use http::{Request, Response, Version};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    future::Future,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// An HTTP/2-only server that counts its accepted connections.
pub struct Http2Upstream {
    address: SocketAddr,
    accepted: Arc<AtomicUsize>,
    /// Aborting this task stops the server and closes its connections.
    task: JoinHandle<()>,
}

impl Http2Upstream {
    pub async fn start<F, R>(answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<AnyBody>> + Send + 'static,
    {
        Self::start_on(TcpListener::bind("127.0.0.1:0").await.unwrap(), None, answer)
    }

    /// `window` is the flow-control window of each request body, or `None` for the default.
    fn start_on<F, R>(listener: TcpListener, window: Option<u32>, answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<AnyBody>> + Send + 'static,
    {
        let address = listener.local_addr().unwrap();
        let accepted = Arc::new(AtomicUsize::new(0));
        let (counter, answer) = (Arc::clone(&accepted), Arc::new(answer));
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::SeqCst);
                let answer = Arc::clone(&answer);
                let service = service_fn(move |request| {
                    assert_eq!(request.version(), Version::HTTP_2);
                    let answer = Arc::clone(&answer);
                    async move { Ok::<_, Infallible>(answer(request).await) }
                });
                let mut builder = http2::Builder::new(TokioExecutor::new());
                builder.initial_stream_window_size(window);
                connections.spawn(builder.serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { address, accepted, task }
    }

    pub fn resources(&self) -> String {
        resources(&format!("http://{}", self.address)).replace("targets: [", "protocol: http2, targets: [")
    }
}

/// Echoes each chunk of the request body at once, then sends the trailer `grpc-status: 0`.
async fn echo_pieces(request: Request<Incoming>) -> Response<AnyBody> {
    let pieces = request.into_body().into_data_stream().filter_map(|piece| async { piece.ok() });
    let trailers = [("grpc-status".parse().unwrap(), "0".parse().unwrap())].into_iter().collect();
    let frames = pieces.map(Frame::data).chain(futures::stream::once(async { Frame::trailers(trailers) }));
    let body = StreamBody::new(frames.map(Ok::<_, Infallible>)).map_err(|never| match never {});
    Response::builder().header("content-type", "application/grpc").body(AnyBody::new(body)).unwrap()
}

async fn grpc_client(cluster: &Cluster) -> Client {
    Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await
}

#[tokio::test]
async fn requests_share_connections() {
    let upstream = Http2Upstream::start(echo).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let address = cluster.address();
    let asked = (0..60).map(|number| async move {
        let mut client = Client::connect(address).await;
        let body = if number % 2 == 0 { "" } else { "body" };
        let request = Request::post(format!("/open/{number}?x=1")).header("te", "trailers").body(full(body)).unwrap();
        (number, body, client.ask(request).await)
    });
    for (number, body, reply) in join_all(asked).await {
        assert_eq!(reply.json()["target"], format!("http://api.test/open/{number}?x=1"));
        assert_eq!(reply.json()["body_length"], body.len());
        assert_eq!(reply.received("te").as_deref(), Some("trailers"));
        for of_connection in ["host", "connection", "transfer-encoding"] {
            assert_eq!(reply.received(of_connection), None);
        }
    }
    // At most one connection per worker.
    assert!(upstream.accepted.load(Ordering::SeqCst) <= 2, "{:?}", upstream.accepted);
}

#[tokio::test]
async fn an_upstream_restart_fails_no_idempotent_request() {
    let upstream = Http2Upstream::start(echo).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let mut client = Client::connect(cluster.address()).await;
    assert_eq!(client.get("/open/x", "").await.status, 200);
    upstream.task.abort();
    let _ = upstream.task.await;
    let listener = soon("the port", async {
        loop {
            match TcpListener::bind(upstream.address).await {
                Ok(listener) => return listener,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    });
    let _back = Http2Upstream::start_on(listener.await, None, echo);
    for _ in 0..5 {
        assert_eq!(client.get("/open/x", "").await.status, 200);
    }
}

#[tokio::test]
async fn grpc_messages_stream_in_both_directions() {
    let upstream = Http2Upstream::start(echo_pieces).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let (mut messages, coming) = mpsc::unbounded::<&'static str>();
    let body = StreamBody::new(coming.map(|text| Ok::<_, Infallible>(Frame::data(text.into()))));
    let request = Request::post("/open/Chat/Talk")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(AnyBody::new(body.map_err(|never| match never {})))
        .unwrap();
    let mut client = grpc_client(&cluster).await;
    messages.start_send("one").unwrap();
    let mut answer = client.send(request).await.unwrap().into_body();
    for next in ["two", "three"] {
        let piece = soon("the answer to a message", answer.frame()).await.unwrap().unwrap().into_data().unwrap();
        assert!(!piece.is_empty());
        messages.start_send(next).unwrap();
    }
    messages.disconnect();
    let rest = soon("the end", answer.collect()).await.unwrap();
    assert_eq!(rest.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(rest.to_bytes(), "three");
}

/// Responds at once, and keeps the request open without reading its body. The response to `/endless` never ends.
async fn respond_without_reading(request: Request<Incoming>) -> Response<AnyBody> {
    let is_endless = request.uri().path() == "/endless";
    tokio::spawn(async move {
        std::future::pending::<()>().await;
        drop(request);
    });
    Response::new(if is_endless { AnyBody::new(StreamBody::new(futures::stream::pending())) } else { full("done") })
}

/// If a cancelled request does not end, the gateway closes the client's connection before the revocation counts as
/// enforced. So an open connection shows that the upload has ended.
#[tokio::test]
async fn revocation_ends_an_upload_that_gets_no_flow_control_window() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upstream = Http2Upstream::start_on(listener, Some(0), respond_without_reading);
    let mut cluster = Cluster::start(&upstream.resources()).await;
    let mut client = grpc_client(&cluster).await;
    // The gateway receives the upstream's window size before this response.
    assert_eq!(client.get("/open/x", "").await.status, 200);
    for path in ["/endless", "/complete"] {
        let key = cluster.create_key("acme", None, &[]).await;
        let request = Request::post(path).header("x-api-key", key.text().as_str()).body(full("stalled")).unwrap();
        let response = client.send(request).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        cluster.revoke_key(key.id()).await;
        assert_eq!(client.get("/open/x", "").await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn a_rejected_grpc_call_gets_a_grpc_status() {
    let upstream = Http2Upstream::start(|_| std::future::pending()).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let mut client = grpc_client(&cluster).await;
    let mut call = async |path: &str, timeout: &str| {
        let request = Request::post(path)
            .header("content-type", "application/grpc+proto")
            .header("te", "trailers")
            .header("grpc-timeout", timeout)
            .body(full("\0\0\0\0\0"))
            .unwrap();
        let reply = client.ask(request).await;
        assert_eq!((reply.status.as_u16(), reply.body.len()), (200, 0), "{reply:?}");
        assert_eq!(reply.headers["content-type"], "application/grpc");
        format!(
            "{} {}",
            reply.headers["grpc-status"].to_str().unwrap(),
            reply.headers["grpc-message"].to_str().unwrap()
        )
    };
    assert_eq!(call("/orders", "1H").await, "16 A valid credential is required");
    assert_eq!(call("/open/x", "50m").await, "4 The upstream did not respond in time");
}

#[tokio::test]
async fn a_rejected_grpc_call_keeps_its_codec() {
    let upstream = Http2Upstream::start(|_| std::future::pending()).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let mut client = grpc_client(&cluster).await;
    for (path, status) in [("/keyed", "16"), ("/open/slow", "4")] {
        let call = Request::post(path).header("content-type", "application/grpc+json; a=b");
        let reply = client.ask(call.header("grpc-timeout", "20m").body(full("\0\0\0\0\0")).unwrap()).await;
        assert_eq!(reply.headers["content-type"], "application/grpc+json");
        assert_eq!(reply.headers["grpc-status"], status);
    }
}

#[tokio::test]
async fn short_deadlines_of_a_caller_do_not_eject_a_target() {
    let upstream = Http2Upstream::start(|_| std::future::pending()).await;
    let cluster = Cluster::start(&upstream.resources()).await;
    let mut client = grpc_client(&cluster).await;
    for _ in 0..8 {
        let request = Request::post("/open/x")
            .header("content-type", "application/grpc")
            .header("grpc-timeout", "1n")
            .body(full("\0\0\0\0\0"))
            .unwrap();
        assert_eq!(client.ask(request).await.headers["grpc-status"], "4");
        assert_eq!(cluster.gateway.targets()[0].away, None);
    }
}

/// Resets the stream of a request for `/errors/reset`, as some gRPC servers do at a deadline. Never responds to others.
async fn reset_or_hang(request: Request<Incoming>) -> Response<AnyBody> {
    if request.uri().path() == "/errors/reset" {
        // Ends the stream's task without a panic message.
        std::panic::resume_unwind(Box::new(()));
    }
    std::future::pending().await
}

#[tokio::test]
async fn short_deadlines_of_a_caller_are_not_failures_of_a_split() {
    let upstream = Http2Upstream::start(reset_or_hang).await;
    let target = format!("{{ protocol: http2, targets: ['http://{}'] }}", upstream.address);
    let split = "split: { old: 50, new: 50 }, authenticate: [none]";
    let text = format!(
        "upstreams: {{ old: {target}, new: {target} }}
routes:
  errors: {{ paths: ['/errors/{{*rest}}'], {split}, split_return: {{ to: old, errors: 5% }} }}
  latency: {{ paths: ['/latency'], {split}, split_return: {{ to: old, latency: 1ms }} }}
  brief: {{ paths: ['/brief'], {split}, split_return: {{ to: old, errors: 5% }}, response_timeout: 50ms }}
"
    );
    let cluster = Cluster::start(&text).await;
    let mut client = grpc_client(&cluster).await;
    // Makes a call, and returns the route's totals: requests, failed, late.
    let mut call = async |route: &str, path: &str, timeout: &str| {
        let request = Request::post(path)
            .header("content-type", "application/grpc")
            .header("grpc-timeout", timeout)
            .body(full("\0\0\0\0\0"))
            .unwrap();
        client.ask(request).await;
        let parts = cluster.gateway.splits().into_iter().filter(|part| part.route.as_str() == route);
        parts.fold((0, 0, 0), |sum, part| (sum.0 + part.requests, sum.1 + part.failed, sum.2 + part.late))
    };
    assert_eq!(call("errors", "/errors/hang", "1n").await, (0, 0, 0));
    assert_eq!(call("errors", "/errors/reset", "1n").await, (0, 0, 0));
    assert_eq!(call("errors", "/errors/reset", "20S").await, (1, 1, 0), "a reset before the deadline is a failure");
    assert_eq!(call("latency", "/latency", "200m").await, (1, 0, 1), "the call has waited longer than `latency`");
    assert_eq!(call("brief", "/brief", "1H").await, (1, 1, 0), "the route's own timeout is a failure");
}

#[tokio::test]
async fn health_checks_use_the_grpc_health_service() {
    let serving = Arc::new(AtomicUsize::new(2));
    let said = Arc::clone(&serving);
    let upstream = Http2Upstream::start(move |request: Request<Incoming>| {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let status = u8::try_from(said.load(Ordering::SeqCst)).unwrap();
        async move { Response::new(full(vec![0, 0, 0, 0, 2, 8, status])) }
    })
    .await;
    let checked = "health: { grpc: true, interval: 100ms }, targets: [";
    let cluster = Cluster::start(&upstream.resources().replace("targets: [", checked)).await;
    let is_away = || cluster.gateway.targets().iter().all(|target| target.away.is_some());
    until("it says that it is not serving", is_away).await;
    serving.store(1, Ordering::SeqCst);
    until("it is back", || !is_away()).await;
}

#[tokio::test]
async fn the_firewall_exempts_only_bodies_with_grpc_framing() {
    let mut files = firewall::RuleFiles::default();
    files.insert("rules/a.conf", "SecRule ARGS \"@rx attack\" \"id:10,phase:2,deny,t:none\"\n".to_owned());
    let mut with = settings();
    with.firewall = Some(Arc::new(firewall::FirewallRules::compile(&files).unwrap()));
    let upstream = Http2Upstream::start(echo).await;
    let text = upstream
        .resources()
        .replace("authenticate: [none]", "authenticate: [none], firewall: { paranoia: 1, mode: block }");
    let cluster = Cluster::start_with(with, &text).await;
    let mut client = grpc_client(&cluster).await;
    let post = |body: &'static str| {
        Request::post("/open/x").header("content-type", "application/grpc+json").body(full(body)).unwrap()
    };
    assert_eq!(client.ask(post("\0\0\0\0\x02{}")).await.json()["body_length"], 7);
    let reply = client.ask(post(r#"{"q":"attack"}"#)).await;
    assert!(reply.headers.get("grpc-status").is_some_and(|status| status != "0"), "{reply:?}");
}

/// How [`raw_upstream`] treats a request that it has read to its end.
#[derive(Clone, Copy)]
enum Treatment {
    /// Responds with the body that it received.
    Echo,
    /// Resets the stream with this error code.
    Reset(u8),
    /// Sends a GOAWAY whose last stream id is this much below the request's, and closes.
    GoAway(u32),
}

const REFUSED_STREAM: Treatment = Treatment::Reset(7);
const INTERNAL_ERROR: Treatment = Treatment::Reset(2);

/// An HTTP/2 server that treats its requests as `script` says, and later ones like the last. Returns its resources and
/// its count of requests.
async fn raw_upstream(script: &'static [Treatment]) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
    let seen = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_raw(stream, script, Arc::clone(&count)));
        }
    });
    (text.replace("targets: [", "protocol: http2, targets: ["), seen)
}

async fn serve_raw(mut stream: TcpStream, script: &[Treatment], seen: Arc<AtomicUsize>) -> std::io::Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let frame = |kind: u8, flags: u8, id: u32, payload: &[u8]| {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
    };
    stream.read_exact(&mut [0; 24]).await?;
    // SETTINGS with a stream window of 2 MiB, and as much for the connection.
    stream.write_all(&[frame(4, 0, 0, &[0, 4, 0, 32, 0, 0]), frame(8, 0, 0, &[0, 32, 0, 0])].concat()).await?;
    let mut body = Vec::new();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await?;
        let (kind, is_last, id) = (head[3], head[4] & 1 == 1, u32::from_be_bytes(head[5..].try_into().unwrap()));
        match kind {
            0 => body.extend(payload),
            4 if !is_last => stream.write_all(&frame(4, 1, 0, &[])).await?,
            _ => {}
        }
        if kind > 1 || !is_last {
            continue;
        }
        let body = std::mem::take(&mut body);
        // The echo is one frame, so that of a long body is its length.
        let body = if body.len() > 16_384 { body.len().to_string().into_bytes() } else { body };
        match script[seen.fetch_add(1, Ordering::SeqCst).min(script.len() - 1)] {
            Treatment::Echo => stream.write_all(&[frame(1, 4, id, &[0x88]), frame(0, 1, id, &body)].concat()).await?,
            Treatment::Reset(code) => stream.write_all(&frame(3, 0, id, &[0, 0, 0, code])).await?,
            Treatment::GoAway(below) => {
                stream.write_all(&frame(7, 0, 0, &[id.saturating_sub(below).to_be_bytes(), [0; 4]].concat())).await?;
                stream.shutdown().await?;
            }
        }
    }
}

/// A POST whose body comes in these pieces.
fn post_of(content_type: &str, pieces: Vec<String>) -> Request<AnyBody> {
    let frames = futures::stream::iter(pieces).map(|piece| Ok::<_, Infallible>(Frame::data(piece.into())));
    let body = AnyBody::new(StreamBody::new(frames).map_err(|never| match never {}));
    Request::post("/open/x").header("content-type", content_type).body(body).unwrap()
}

#[tokio::test]
async fn a_post_that_the_upstream_did_not_process_is_resent_whole() {
    use Treatment::{Echo, GoAway};
    for script in [&[REFUSED_STREAM, Echo][..], &[GoAway(2), Echo], &[GoAway(2), REFUSED_STREAM, Echo]] {
        // The gateway buffers the first body before it sends it, and streams the second.
        for content_type in ["text/plain", "application/grpc"] {
            let (text, seen) = raw_upstream(script).await;
            let cluster = Cluster::start(&text).await;
            let pieces = ["one", "two", "three"].map(String::from).into();
            let reply = grpc_client(&cluster).await.ask(post_of(content_type, pieces)).await;
            assert_eq!((reply.status.as_u16(), &reply.body[..]), (200, &b"onetwothree"[..]), "{reply:?}");
            assert_eq!(seen.load(Ordering::SeqCst), script.len());
        }
    }
}

#[tokio::test]
async fn a_long_post_that_the_upstream_did_not_process_is_resent() {
    let (text, seen) = raw_upstream(&[Treatment::GoAway(2), Treatment::Echo]).await;
    let cluster = Cluster::start(&text).await;
    let reply = grpc_client(&cluster).await.ask(post_of("text/plain", vec!["x".repeat(1_000_000)])).await;
    assert_eq!((reply.status.as_u16(), &reply.body[..]), (200, &b"1000000"[..]), "{reply:?}");
    assert_eq!(seen.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_post_that_may_have_been_processed_or_was_not_kept_is_not_resent() {
    use Treatment::{Echo, GoAway};
    for (script, bytes) in
        [(&[INTERNAL_ERROR, Echo], 10), (&[GoAway(0), Echo], 10), (&[REFUSED_STREAM, Echo], 1_100_000)]
    {
        let (text, seen) = raw_upstream(script).await;
        let cluster = Cluster::start(&text).await;
        let reply = grpc_client(&cluster).await.ask(post_of("text/plain", vec!["x".repeat(bytes)])).await;
        assert_eq!((reply.status.as_u16(), seen.load(Ordering::SeqCst)), (502, 1), "{reply:?}");
    }
}

#[tokio::test]
async fn a_target_that_refuses_every_stream_gets_a_bounded_number_of_attempts() {
    let (text, seen) = raw_upstream(&[REFUSED_STREAM]).await;
    let cluster = Cluster::start(&text).await;
    let reply = grpc_client(&cluster).await.ask(post_of("text/plain", vec!["x".into()])).await;
    assert_eq!((reply.status.as_u16(), seen.load(Ordering::SeqCst)), (503, 6), "{reply:?}");
}

/// The gateway gives up the plain request because its body is quiet. The gRPC call began earlier, so it would be given
/// up first.
#[tokio::test]
async fn a_quiet_grpc_call_outlives_a_stalled_upload_which_is_reset_at_once() {
    let upstream = Http2Upstream::start(echo_pieces).await;
    let mut with = settings();
    with.caps.idle_timeout = Duration::from_secs(2);
    let cluster = Cluster::start_with(with, &upstream.resources()).await;
    let mut client = grpc_client(&cluster).await;
    let mut open = async |content_type: &str| {
        let (mut messages, coming) = mpsc::unbounded::<&'static str>();
        messages.start_send("first").unwrap();
        let body = StreamBody::new(coming.map(|text| Ok::<_, Infallible>(Frame::data(text.into()))));
        let body = AnyBody::new(body.map_err(|never| match never {}));
        let request = Request::post("/open/Chat/Talk").header("content-type", content_type).body(body).unwrap();
        let mut response = client.send(request).await.unwrap().into_body();
        assert_eq!(soon("the echo", response.frame()).await.unwrap().unwrap().into_data().unwrap(), "first");
        (messages, response)
    };
    let (mut messages, call) = open("application/grpc").await;
    // Twice, so that the call is quiet for well over the timeout.
    for _ in 0..2 {
        let (_open, mut upload) = open("text/plain").await;
        assert!(soon("the reset of the stalled upload", upload.frame()).await.unwrap().is_err());
    }
    messages.start_send("last").unwrap();
    messages.disconnect();
    let rest = soon("the end of the call", call.collect()).await.unwrap();
    assert_eq!(rest.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(rest.to_bytes(), "last");
}

/// A request whose body is what the test sends on the channel.
fn streamed(content_type: &str) -> (mpsc::UnboundedSender<Vec<u8>>, Request<AnyBody>) {
    let (sender, coming) = mpsc::unbounded::<Vec<u8>>();
    let body = StreamBody::new(coming.map(|bytes| Ok::<_, Infallible>(Frame::data(bytes.into()))));
    let body = AnyBody::new(body.map_err(|never| match never {}));
    (sender, Request::post("/open/x").header("content-type", content_type).body(body).unwrap())
}

fn message(length: u8) -> Vec<u8> {
    [vec![0, 0, 0, 0, length], vec![b'x'; length.into()]].concat()
}

#[tokio::test]
async fn the_size_limit_applies_to_each_grpc_message() {
    let upstream = Http2Upstream::start(echo).await;
    let mut with = settings();
    with.caps.body_bytes_max = 100;
    let cluster = Cluster::start_with(with, &without_prefix(&upstream.resources())).await;
    let mut client = grpc_client(&cluster).await;
    let mut send = async |content_type: &str, pieces: Vec<Vec<u8>>| {
        let (sender, mut request) = streamed(content_type);
        *request.uri_mut() = "/open/files.v1.Files/Upload".parse().unwrap();
        pieces.into_iter().for_each(|piece| sender.unbounded_send(piece).unwrap());
        drop(sender);
        client.ask(request).await
    };
    assert_eq!(send("application/grpc", vec![message(100); 9]).await.json()["body_length"], 945);
    assert_eq!(send("application/grpc", vec![message(1), message(101)]).await.headers["grpc-status"], "8");
    assert_eq!(send("application/grpc", vec![message(90), vec![b'{'; 90]]).await.headers["grpc-status"], "8");
    assert_eq!(send("text/plain", vec![message(90); 2]).await.status, 413);
}

/// Makes the open route forward `/open/x` as `/x`.
fn without_prefix(resources: &str) -> String {
    resources.replace("authenticate: [none]", "authenticate: [none], rewrite: { path: '/{rest}' }")
}

#[tokio::test]
async fn only_a_grpc_method_on_an_http2_connection_escapes_the_total_size_limit() {
    let (http2, http1) = (Http2Upstream::start(echo).await, Upstream::echo().await);
    let auto = resources(&http1.url()).replace("targets: [", "protocol: auto, targets: [");
    let mut with = settings();
    with.caps.body_bytes_max = 100;
    let to_http2 = Cluster::start_with(with.clone(), &without_prefix(&http2.resources())).await;
    let to_http1 = Cluster::start_with(with, &without_prefix(&auto)).await;
    for (cluster, method, path, is_call) in [
        (&to_http2, "POST", "/files.Files/upload", true),
        (&to_http2, "POST", "/Files/Upload", true),
        (&to_http2, "POST", "/files/Upload", true),
        (&to_http2, "PUT", "/files.Files/Upload", false),
        (&to_http2, "POST", "/files.Files/Upload?a", false),
        (&to_http2, "POST", "/api/files.Files/Upload", false),
        (&to_http2, "POST", "/files/upload", false),
        (&to_http2, "POST", "/v1.0/upload", false),
        (&to_http1, "POST", "/files.Files/Upload", false),
    ] {
        let (sender, mut request) = streamed("application/grpc");
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = format!("/open{path}").parse().unwrap();
        sender.unbounded_send(message(90).repeat(2)).unwrap();
        drop(sender);
        let reply = grpc_client(cluster).await.ask(request).await;
        if is_call {
            assert_eq!(reply.json()["body_length"], 190, "{path}");
        } else {
            assert!(reply.headers.get("grpc-status").is_some_and(|status| status == "8"), "{method} {path}: {reply:?}");
        }
    }
}

#[tokio::test]
async fn an_oversized_message_ends_an_open_call_with_a_status() {
    // The upstream keeps its response open when the request breaks off.
    let upstream = Http2Upstream::start(respond_without_reading).await;
    let mut with = settings();
    with.caps.body_bytes_max = 100;
    let text =
        upstream.resources().replace("authenticate: [none]", "authenticate: [none], rewrite: { path: /endless }");
    let cluster = Cluster::start_with(with, &text).await;
    let (sender, request) = streamed("application/grpc");
    let mut client = grpc_client(&cluster).await;
    let response = client.send(request).await.unwrap();
    sender.unbounded_send(message(101)).unwrap();
    let rest = soon("the end of the call", response.into_body().collect()).await.unwrap();
    assert_eq!(rest.trailers().unwrap()["grpc-status"], "8");
}

/// The upstream responds only after the last message. The plain uploads that stall meanwhile show that time has passed.
#[tokio::test]
async fn a_call_whose_upstream_stalls_ends_with_a_status() {
    let upstream = Http2Upstream::start(echo_pieces).await;
    let cluster = Cluster::start(&upstream.resources().replace("protocol:", "idle_timeout: 1s, protocol:")).await;
    let (sender, request) = streamed("application/grpc");
    sender.unbounded_send(message(1)).unwrap();
    let mut client = grpc_client(&cluster).await;
    let rest = soon("the end of the call", client.send(request).await.unwrap().into_body().collect()).await.unwrap();
    let trailers = rest.trailers().unwrap();
    assert_eq!(trailers["grpc-status"], "4");
    assert!(trailers["grpc-message"].to_str().unwrap().contains("idle_timeout"), "{trailers:?}");
    assert_eq!(rest.to_bytes(), message(1));
}

#[tokio::test]
async fn a_client_stream_may_pause_before_its_response_and_stalled_uploads_are_logged() {
    let upstream = Http2Upstream::start(echo).await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let mut with = settings();
    with.caps.idle_timeout = Duration::from_secs(1);
    with.access_log = gateway::AccessLogTarget::File(log.clone());
    let cluster = Cluster::start_with(with, &upstream.resources()).await;
    let (sender, request) = streamed("application/grpc");
    sender.unbounded_send(message(1)).unwrap();
    let mut client = grpc_client(&cluster).await;
    let call = tokio::spawn(async move { client.ask(request).await });
    let (_open, request) = streamed("text/plain");
    assert!(grpc_client(&cluster).await.send(request).await.is_err());
    assert_eq!(raw(cluster.address(), b"POST /open/x HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nx").await, "");
    sender.unbounded_send(message(1)).unwrap();
    drop(sender);
    assert_eq!(call.await.unwrap().json()["body_length"], 12);
    cluster.gateway.drain(PATIENCE).await;
    let lines = std::fs::read_to_string(log).unwrap();
    assert_eq!(lines.matches(r#""reason":"client-stalled""#).count(), 2, "{lines}");
}
