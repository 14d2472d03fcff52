//! What happens to one HTTP/2 stream between a client and an upstream: resets, flow control, trailers and `CONNECT`.
//! Both ends use `h2` directly, so that a test decides when they read and what they reset.

use crate::{floods, harness::*};
use bytes::Bytes;
use h2::{
    Reason, RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
    server::SendResponse,
};
use http::{HeaderMap, Request, Response};
use std::{future::poll_fn, time::Duration};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

/// Far more than all windows and buffers between the two ends.
const LONG_BYTES: usize = 4 * 1024 * 1024;
/// The most that the gateway may take of a body that its receiver does not read.
const HELD_BYTES_MAX: usize = 1024 * 1024;

/// A gateway with a client on one side, and on the other an upstream whose requests the test handles.
struct BothEnds {
    cluster: Cluster,
    client: SendRequest<Bytes>,
    requests: mpsc::Receiver<(Request<RecvStream>, SendResponse<Bytes>)>,
}

impl BothEnds {
    async fn start() -> Self {
        Self::start_with(settings(), &h2::client::Builder::new()).await
    }

    async fn start_with(settings: gateway::GatewayOptions, client: &h2::client::Builder) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
        let (accepted, requests) = mpsc::channel(100);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let accepted = accepted.clone();
                stream.set_nodelay(true).unwrap();
                tokio::spawn(async move {
                    let mut builder = h2::server::Builder::new();
                    let handshake = builder.initial_connection_window_size(1 << 20).handshake(stream);
                    let mut connection = handshake.await.unwrap();
                    while let Some(Ok(request)) = connection.accept().await {
                        let _ = accepted.try_send(request);
                    }
                });
            }
        });
        let cluster = Cluster::start_with(settings, &text.replace("targets: [", "protocol: http2, targets: [")).await;
        let stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = client.clone();
        let (client, connection) = client.initial_connection_window_size(1 << 20).handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self { cluster, client, requests }
    }

    /// Begins a gRPC call, which is forwarded before its body arrives.
    fn call(&mut self) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post("http://api.test/open/x").header("content-type", "application/grpc");
        self.client.clone().send_request(request.body(()).unwrap(), false).unwrap()
    }

    async fn accept(&mut self) -> (RecvStream, SendResponse<Bytes>) {
        let (request, respond) = soon("a request", self.requests.recv()).await.unwrap();
        (request.into_body(), respond)
    }

    /// Makes another call from end to end, which every frame sent before it precedes.
    async fn round_trip(&mut self) {
        let (response, mut upload) = self.call();
        upload.send_data(Bytes::new(), true).unwrap();
        self.accept().await.1.send_response(Response::new(()), true).unwrap();
        soon("a response", response).await.unwrap();
    }

    /// Sends on a stream whose receiver reads nothing, until its window stays closed. Returns how many bytes fitted.
    async fn fill(&mut self, stream: &mut SendStream<Bytes>) -> usize {
        let (mut sent, mut closed_rounds) = (0, 0);
        while closed_rounds < 3 && sent < LONG_BYTES {
            stream.reserve_capacity(64 * 1024);
            let room = stream.capacity();
            if room > 0 {
                stream.send_data(vec![0; room].into(), false).unwrap();
            }
            (sent, closed_rounds) = (sent + room, if room > 0 { 0 } else { closed_rounds + 1 });
            self.round_trip().await;
        }
        sent
    }
}

/// Reads a body to its end, and returns its length and trailers.
async fn read_all(body: &mut RecvStream) -> Result<(usize, Option<HeaderMap>), h2::Error> {
    let mut bytes = 0;
    while let Some(data) = soon("more of a body", body.data()).await {
        let length = data?.len();
        body.flow_control().release_capacity(length)?;
        bytes += length;
    }
    Ok((bytes, body.trailers().await?))
}

#[tokio::test]
async fn a_request_that_is_reset_at_once_reaches_no_upstream() {
    let mut ends = BothEnds::start().await;
    let mut client = floods::connect(ends.cluster.address(), &[]).await;
    // Opens the connection to the upstream, so that the next request would not have to wait.
    client.write_all(&floods::open(1, "/open/first")).await.unwrap();
    let _first = ends.accept().await;
    let reset = floods::frame(3, 0, 3, &8_u32.to_be_bytes());
    client.write_all(&[floods::open(3, "/open/reset"), reset, floods::open(5, "/open/last")].concat()).await.unwrap();
    let (request, respond) = soon("a request", ends.requests.recv()).await.unwrap();
    assert_eq!((request.uri().path(), respond.stream_id().as_u32()), ("/open/last", 3));
}

#[tokio::test]
async fn a_clients_reset_reaches_the_upstream_at_every_stage() {
    let mut ends = BothEnds::start().await;
    for (has_response, is_window_full) in [(false, false), (false, true), (true, false), (true, true)] {
        let (response, mut upload) = ends.call();
        let (_unread, mut respond) = ends.accept().await;
        let mut download = has_response.then(|| respond.send_response(Response::new(()), false).unwrap());
        let _response = if has_response { Some(soon("a response", response).await.unwrap()) } else { None };
        if is_window_full {
            ends.fill(&mut upload).await;
        }
        upload.send_reset(Reason::CANCEL);
        let reset = poll_fn(|cx| match &mut download {
            Some(download) => download.poll_reset(cx),
            None => respond.poll_reset(cx),
        });
        soon("the reset", reset).await.unwrap();
        until("the end of the request", || ends.cluster.gateway.status().in_flight == 0).await;
    }
}

#[tokio::test]
async fn an_upstreams_reset_breaks_off_the_response() {
    let mut ends = BothEnds::start().await;
    let (response, _upload) = ends.call();
    let (_unread, mut respond) = ends.accept().await;
    let mut download = respond.send_response(Response::new(()), false).unwrap();
    let mut body = soon("a response", response).await.unwrap().into_body();
    download.send_reset(Reason::CANCEL);
    assert_eq!(read_all(&mut body).await.unwrap_err().reason(), Some(Reason::INTERNAL_ERROR));
}

#[tokio::test]
async fn a_receiver_that_does_not_read_holds_back_only_its_own_stream() {
    let mut ends = BothEnds::start().await;
    let (response, mut upload) = ends.call();
    let (mut uploaded, mut respond) = ends.accept().await;
    let mut download = respond.send_response(Response::new(()), false).unwrap();
    let mut downloaded = soon("a response", response).await.unwrap().into_body();
    let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), "1".parse().unwrap())]);
    for (sender, receiver) in [(&mut upload, &mut uploaded), (&mut download, &mut downloaded)] {
        let held = ends.fill(sender).await;
        assert!(held < HELD_BYTES_MAX, "{held}");
        sender.send_data(vec![0; HELD_BYTES_MAX].into(), false).unwrap();
        sender.send_trailers(trailers.clone()).unwrap();
        assert_eq!(read_all(receiver).await.unwrap(), (held + HELD_BYTES_MAX, Some(trailers.clone())));
    }
}

#[tokio::test]
async fn an_upload_continues_after_a_complete_response() {
    let mut ends = BothEnds::start().await;
    let (response, mut upload) = ends.call();
    let (mut uploaded, mut respond) = ends.accept().await;
    respond.send_response(Response::new(()), true).unwrap();
    assert!(soon("a response", response).await.unwrap().body().is_end_stream());
    upload.send_data(vec![0; 200_000].into(), true).unwrap();
    assert_eq!(read_all(&mut uploaded).await.unwrap(), (200_000, None));
}

#[tokio::test]
async fn a_body_that_differs_from_its_declared_length_never_ends_at_the_upstream() {
    let mut ends = BothEnds::start().await;
    for bytes in [9, 11] {
        let request = Request::post("http://api.test/open/x").header("content-type", "application/grpc");
        let request = request.header("content-length", "10").body(()).unwrap();
        let (_response, mut upload) = ends.client.clone().send_request(request, false).unwrap();
        let (mut uploaded, _respond) = ends.accept().await;
        upload.send_data(vec![0; bytes].into(), true).unwrap();
        assert!(read_all(&mut uploaded).await.is_err(), "{bytes}");
    }
}

#[tokio::test]
async fn a_short_response_that_gets_no_window_is_reset() {
    let mut with = settings();
    // A proxy's connection has a longer idle timeout, so it is not closed at the same moment as the stream.
    with.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    with.caps.idle_timeout = Duration::from_millis(500);
    let ends = BothEnds::start_with(with, h2::client::Builder::new().initial_window_size(0)).await;
    let request = Request::get("http://api.test/needs-a-key").body(()).unwrap();
    let (response, _) = ends.client.clone().send_request(request, true).unwrap();
    let mut body = soon("a response", response).await.unwrap().into_body();
    let error = read_all(&mut body).await.unwrap_err();
    assert!(error.is_reset() && error.reason() == Some(Reason::CANCEL), "{error:?}");
}

#[tokio::test]
async fn a_response_gets_a_date_and_a_length_if_it_has_none() {
    let mut ends = BothEnds::start().await;
    let mut client = Client::http2(TcpStream::connect(ends.cluster.address()).await.unwrap()).await;
    let rejected = client.get("/needs-a-key", "").await;
    assert_eq!(rejected.headers["date"], "Fri, 15 Jan 2027 08:00:00 GMT");
    assert_eq!(rejected.headers["content-length"], rejected.body.len().to_string());
    let (response, _upload) = ends.call();
    let dated = Response::builder().header("date", "the upstream's").body(()).unwrap();
    let (_unread, mut respond) = ends.accept().await;
    respond.send_response(dated, true).unwrap();
    let response = soon("a response", response).await.unwrap();
    assert_eq!(response.headers().get_all("date").iter().collect::<Vec<_>>(), ["the upstream's"]);
}

#[tokio::test]
async fn a_connect_that_opens_no_tunnel_never_succeeds() {
    // The upstream declines the upgrade with an ordinary 200.
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let (mut client, connection) =
        h2::client::handshake(TcpStream::connect(cluster.address()).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    for (length, reason) in [("5", Reason::PROTOCOL_ERROR), ("0", Reason::INTERNAL_ERROR)] {
        let request = Request::connect("http://api.test/open/chat").header("content-length", length);
        let request = request.extension(h2::ext::Protocol::from_static("websocket")).body(()).unwrap();
        let (response, _open) = client.send_request(request, false).unwrap();
        assert_eq!(soon("the reset", response).await.unwrap_err().reason(), Some(reason));
    }
}

#[tokio::test]
async fn a_client_that_leaves_after_the_declared_length_has_its_whole_response() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("access.log");
    let options = gateway::GatewayOptions { access_log: gateway::AccessLogTarget::File(log.clone()), ..settings() };
    let mut ends = BothEnds::start_with(options, &h2::client::Builder::new()).await;
    for length in [5, 6] {
        let request = Request::get("http://api.test/open/x").body(()).unwrap();
        let (response, mut upload) = ends.client.clone().send_request(request, true).unwrap();
        let head = Response::builder().header("content-length", length).body(()).unwrap();
        let mut download = ends.accept().await.1.send_response(head, false).unwrap();
        download.send_data("hello".into(), false).unwrap();
        let mut body = soon("a response", response).await.unwrap().into_body();
        assert_eq!(soon("its body", body.data()).await.unwrap().unwrap(), "hello");
        upload.send_reset(Reason::CANCEL);
        soon("the reset", poll_fn(|cx| download.poll_reset(cx))).await.unwrap();
    }
    ends.cluster.gateway.drain(PATIENCE).await;
    let lines = std::fs::read_to_string(log).unwrap();
    assert_eq!(lines.lines().map(|line| line.contains("incomplete")).collect::<Vec<_>>(), [false, true], "{lines}");
}

/// A frame that reaches a closed socket makes the kernel discard what it has not yet sent.
#[tokio::test]
async fn a_draining_node_reads_on_until_its_client_closes() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut socket = TcpStream::connect(cluster.address()).await.unwrap();
    let (near, far) = tokio::io::duplex(4096);
    let gateway = cluster.gateway.clone();
    let client = tokio::spawn(async move {
        let mut client = Client::http2(near).await;
        assert_eq!(client.get("/open/x", "").await.status, 200);
        gateway.drain(PATIENCE).await;
    });
    {
        let ((mut from_gateway, mut to_gateway), (mut from_client, mut to_client)) =
            (socket.split(), tokio::io::split(far));
        let requests = async {
            tokio::io::copy(&mut from_client, &mut to_gateway).await.unwrap();
            std::future::pending().await
        };
        let responses = async {
            let _ = tokio::io::copy(&mut from_gateway, &mut to_client).await;
            tokio::io::copy(&mut from_gateway, &mut tokio::io::sink()).await.unwrap();
        };
        soon("the end of the connection", async {
            tokio::select! { () = requests => {}, () = responses => {} }
        })
        .await;
    }
    for _ in 0..5 {
        let window_update = [0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        socket.write_all(&window_update).await.expect("the connection is not reset");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    drop(socket);
    soon("the end of the drain", client).await.unwrap();
}
