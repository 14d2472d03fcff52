//! Revocation of requests in flight. Once a revocation counts as enforced, no request with that credential is in
//! flight.

use crate::harness::*;
use access::credential::Credential;
use bytes::Bytes;
use clock::SystemClock;
use futures::FutureExt;
use gateway::{GatewayClock, GatewayOptions};
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use machine::{At, Command, Name, Tick, View, Wall, command::Precondition, key::KeyId, resource::Change};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use tokio::{io::AsyncWriteExt, net::TcpStream, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;

type Part = Result<Frame<Bytes>, Box<dyn std::error::Error + Send + Sync>>;

fn data(text: &'static str) -> Part {
    Ok(Frame::data(Bytes::from_static(text.as_bytes())))
}

fn fed() -> (mpsc::Sender<Part>, AnyBody) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, BodyExt::boxed(StreamBody::new(ReceiverStream::new(receiver))))
}

/// An upstream whose response bodies are fed by the test, after a first chunk that is sent at once. `begun` counts
/// requests, and `broken` counts requests whose body was aborted.
struct Feeding {
    upstream: Upstream,
    feeds: mpsc::Receiver<mpsc::Sender<Part>>,
    begun: Arc<AtomicUsize>,
    broken: Arc<AtomicUsize>,
}

impl Feeding {
    async fn start() -> Self {
        let (feed, feeds) = mpsc::channel::<mpsc::Sender<Part>>(16);
        let (begun, broken) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (requests, counter) = (Arc::clone(&begun), Arc::clone(&broken));
        let upstream = Upstream::start(move |request: Request<Incoming>| {
            requests.fetch_add(1, Ordering::SeqCst);
            let (feed, counter) = (feed.clone(), Arc::clone(&counter));
            async move {
                if request.into_body().collect().await.is_err() {
                    counter.fetch_add(1, Ordering::SeqCst);
                }
                let (sender, body) = fed();
                sender.send(data("begun")).await.unwrap();
                feed.send(sender).await.unwrap();
                Response::new(body)
            }
        })
        .await;
        Self { upstream, feeds, begun, broken }
    }

    async fn cluster(&self) -> Cluster {
        let text = format!(
            "{}  stays: {{ paths: ['/stays'], upstream: u, policies: off, on_revoke: finish }}
  goes: {{ paths: ['/goes'], upstream: u, policies: off, on_revoke: cut }}
",
            resources(&self.upstream.url())
                .replace("policies:\n", "")
                .replace("  readers: permit(principal in Role::\"reader\", action, resource);\n", "")
        );
        let text = text.replace(
            "all: { paths: ['/{*rest}'], upstream: u }",
            "all: { paths: ['/{*rest}'], upstream: u, policies: off }",
        );
        Cluster::start(&text).await
    }

    /// Starts a streaming response, and returns the client's end and the upstream's end of it.
    async fn stream(&mut self, client: &mut Client, path: &str, key: &Credential) -> (Incoming, mpsc::Sender<Part>) {
        let response = client.send(get(path, &key.text())).await.unwrap();
        assert_eq!(response.status(), 200);
        let mut body = response.into_body();
        assert_eq!(next(&mut body).await.as_deref(), Some("begun"));
        (body, soon("the upstream's end", self.feeds.recv()).await.unwrap())
    }
}

/// The next chunk of the body, or `None` if the stream was aborted.
async fn next(body: &mut Incoming) -> Option<String> {
    loop {
        let frame =
            soon("a frame", body.frame()).await.unwrap_or_else(|| panic!("it ended as if it were whole")).ok()?;
        let text = frame.into_data().unwrap_or_default();
        if !text.is_empty() {
            return Some(String::from_utf8(text.to_vec()).unwrap());
        }
    }
}

async fn disable(cluster: &mut Cluster, enabled: bool) {
    let name = Name::new("acme").unwrap();
    cluster.command(Command::SetConsumerEnabled { name, enabled, precondition: Precondition::Any }).await;
}

#[tokio::test]
async fn a_revoked_key_has_nothing_in_flight_once_that_is_enforced() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let (gone, kept) = (cluster.create_key("acme", None, &[]).await, cluster.create_key("acme", None, &[]).await);
    let mut streams = Vec::new();
    for path in ["/x", "/goes", "/x", "/x"] {
        let mut client = Client::connect(cluster.address()).await;
        let (body, feed) = feeding.stream(&mut client, path, &gone).await;
        streams.push((client, body, feed));
    }
    let mut client = Client::connect(cluster.address()).await;
    let (mut other, feed) = feeding.stream(&mut client, "/x", &kept).await;
    let mut open = Client::connect(cluster.address()).await;
    let (mut finishing, feed_finishing) = feeding.stream(&mut open, "/stays", &gone).await;
    assert_eq!(cluster.gateway.status().in_flight, 6);
    cluster.revoke_key(gone.id()).await;
    // No polling is needed: `revoke_key` has waited for enforcement.
    assert_eq!(cluster.gateway.status().in_flight, 2);
    for (_client, mut body, feed) in streams {
        assert_eq!(next(&mut body).await, None);
        soon("that the upstream is left alone", feed.closed()).await;
    }
    feed.send(data("more")).await.unwrap();
    assert_eq!(next(&mut other).await.as_deref(), Some("more"));
    feed_finishing.send(data("the rest")).await.unwrap();
    drop(feed_finishing);
    assert_eq!(next(&mut finishing).await.as_deref(), Some("the rest"));
    assert!(soon("the end", finishing.frame()).await.is_none());
    assert_eq!(open.get("/stays", &gone.text()).await.problem(), "401 unauthenticated");
}

#[tokio::test]
async fn a_stream_ends_with_a_pause_a_lost_scope_or_a_forbidden_scope() {
    // Without scopes, the edit is a pause.
    for (scopes, has_ended, status) in [
        (None, true, 401),
        (Some(&["read", "write"][..]), false, 200),
        (Some(&["more", "read", "write"]), false, 200),
        (Some(&["read"]), true, 200),
        (Some(&["write"]), true, 403),
        (Some(&["banned", "read", "write"]), true, 403),
    ] {
        let mut feeding = Feeding::start().await;
        let mut cluster = Cluster::start(&resources(&feeding.upstream.url())).await;
        let test = r#"context.scopes.contains("banned") || !context.scopes.contains("read")"#;
        let scope = r#"principal, action, resource == Route::"all""#;
        cluster.apply(&format!("policies: {{ no: 'forbid({scope}) when {{ {test} }};' }}")).await;
        let mut streams = Vec::new();
        for _ in 0..2 {
            let key = cluster.create_key("acme", None, &["read", "write"]).await;
            let mut client = Client::connect(cluster.address()).await;
            streams.push((feeding.stream(&mut client, "/a", &key).await, key, client));
        }
        let edited = streams[0].1.id();
        match scopes {
            None => cluster.pause_key(edited, true).await,
            Some(scopes) => cluster.set_scopes(edited, scopes).await,
        }
        for (((mut body, feed), key, _client), expected) in streams.into_iter().zip([(has_ended, status), (false, 200)])
        {
            let _ = feed.send(data("more")).await;
            let mut client = Client::connect(cluster.address()).await;
            let next_status = client.send(get("/a", &key.text())).await.unwrap().status().as_u16();
            assert_eq!((next(&mut body).await.is_none(), next_status), expected, "{scopes:?}");
        }
    }
}

#[tokio::test]
async fn a_stream_ends_when_the_policies_deny_it() {
    let forbid = |test: &str| format!("policies: {{ no: 'forbid(principal, action, resource) when {{ {test} }};' }}");
    let moved = "routes: { all: { paths: [/moved], upstream: u }, new: { paths: ['/{*rest}'], upstream: u } }";
    // The streams are those of `/a`, `/b`, `/off`, `/stays` and `/open/a`.
    for (changes, ended) in [
        (vec!["consumers: { acme: { roles: [reader, other] } }".to_owned()], [false; 5]),
        (vec!["consumers: { acme: {} }".to_owned()], [true, true, false, false, false]),
        (vec![moved.to_owned()], [false; 5]),
        (vec![moved.to_owned(), "consumers: { acme: {} }".to_owned()], [true, true, false, false, false]),
        (vec![forbid(r#"context.path == "/b""#)], [false, true, false, false, false]),
        (vec![forbid("context.client.isLoopback()")], [true, true, true, false, true]),
    ] {
        let mut feeding = Feeding::start().await;
        let mut cluster = Cluster::start(&resources(&feeding.upstream.url())).await;
        let routes = "routes:
  off: { paths: [/off], upstream: u, policies: off }
  stays: { paths: [/stays], upstream: u, on_revoke: finish }";
        cluster.apply(&format!("{routes}\n{}", forbid("context.client.isMulticast()"))).await;
        let (key, mut streams) = (cluster.create_key("acme", None, &[]).await, Vec::new());
        for path in ["/a", "/b", "/off", "/stays", "/open/a"] {
            let mut client = Client::connect(cluster.address()).await;
            streams.push((feeding.stream(&mut client, path, &key).await, client));
        }
        for change in &changes {
            cluster.apply(change).await;
        }
        for (((mut body, feed), _client), has_ended) in streams.into_iter().zip(ended) {
            let _ = feed.send(data("more")).await;
            assert_eq!(next(&mut body).await.is_none(), has_ended, "{changes:?}");
        }
    }
}

#[tokio::test]
async fn the_first_forbid_ends_a_response_without_a_credential() {
    for (accepted, condition, has_ended) in [
        ("text/event-stream", "context.client.isLoopback()", true),
        ("application/json", r#"context.path == "/open/a""#, true),
        ("application/json", r#"context.path == "/open/b""#, false),
    ] {
        let mut feeding = Feeding::start().await;
        let mut cluster = Cluster::start(&resources(&feeding.upstream.url())).await;
        let mut client = Client::connect(cluster.address()).await;
        let mut request = get("/open/a", "");
        request.headers_mut().insert("accept", accepted.parse().unwrap());
        let mut body = client.send(request).await.unwrap().into_body();
        assert_eq!(next(&mut body).await.as_deref(), Some("begun"));
        let feed = soon("the upstream's end", feeding.feeds.recv()).await.unwrap();
        cluster.apply(&forbidding(condition)).await;
        let _ = feed.send(data("more")).await;
        assert_eq!(next(&mut body).await.is_none(), has_ended, "{accepted}: {condition}");
    }
}

#[tokio::test]
async fn the_first_forbid_ends_a_stream_whose_response_had_not_begun() {
    for (condition, status) in [("context.client.isLoopback()", 502), (r#"context.path == "/open/b""#, 200)] {
        let gate = std::sync::Arc::new(tokio::sync::Barrier::new(2));
        let at_upstream = gate.clone();
        let upstream = Upstream::start(move |_| {
            let gate = at_upstream.clone();
            async move {
                gate.wait().await;
                gate.wait().await;
                http::Response::new(AnyBody::new(http_body_util::StreamBody::new(futures::stream::pending())))
            }
        })
        .await;
        let mut cluster = Cluster::start(&resources(&upstream.url())).await;
        let mut client = Client::connect(cluster.address()).await;
        let response = tokio::spawn(async move { client.send(get("/open/a", "")).await.unwrap().status() });
        soon("the request at the upstream", gate.wait()).await;
        cluster.apply(&forbidding(condition)).await;
        gate.wait().await;
        assert_eq!(response.await.unwrap(), status, "{condition}");
    }
}

fn forbidding(condition: &str) -> String {
    format!("policies: {{ no: 'forbid(principal, action, resource) when {{ {condition} }};' }}")
}

#[tokio::test]
async fn a_consumer_that_is_disabled_or_deleted_has_nothing_in_flight() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let key = cluster.create_key("acme", None, &[]).await;
    let mut client = Client::connect(cluster.address()).await;
    let (mut body, _feed) = feeding.stream(&mut client, "/x", &key).await;
    // Other changes to the consumer cancel nothing.
    cluster.apply("consumers: {acme: {roles: [other]}, beta: {}}").await;
    cluster.create_key("acme", None, &[]).await;
    assert_eq!(cluster.gateway.status().in_flight, 1);
    disable(&mut cluster, false).await;
    assert_eq!(cluster.gateway.status().in_flight, 0);
    assert_eq!(next(&mut body).await, None);
    disable(&mut cluster, true).await;
    let mut client = Client::connect(cluster.address()).await;
    let (mut body, _feed) = feeding.stream(&mut client, "/x", &key).await;
    let name = Name::new("acme").unwrap();
    let validated_against = cluster.state.registry.resources_revision;
    cluster
        .command(Command::ApplyResources { validated_against, changes: vec![Change::DeleteConsumer { name }] })
        .await;
    assert_eq!(cluster.gateway.status().in_flight, 0);
    assert_eq!(next(&mut body).await, None);
}

#[tokio::test]
async fn rotation_cancels_requests_of_the_old_secret_after_the_overlap() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let before = cluster.create_key("acme", None, &[]).await;
    let mut old = Client::connect(cluster.address()).await;
    let (mut by_old, _feed) = feeding.stream(&mut old, "/x", &before).await;
    let after = Credential::generate_for(before.id()).unwrap();
    rotate(&mut cluster, before.id(), &after, 60_000).await;
    let mut new = Client::connect(cluster.address()).await;
    let (mut by_new, feed) = feeding.stream(&mut new, "/x", &after).await;
    assert_eq!(cluster.gateway.status().in_flight, 2);
    cluster.clock.wall_ms.store(NOW_MS + 60_000, Ordering::SeqCst);
    // Expiry publishes no view. The next periodic check notices it.
    assert_eq!(next(&mut by_old).await, None);
    feed.send(data("more")).await.unwrap();
    assert_eq!(next(&mut by_new).await.as_deref(), Some("more"));
    // Without an overlap, the previous secret expires at once.
    rotate(&mut cluster, before.id(), &Credential::generate_for(before.id()).unwrap(), 0).await;
    assert_eq!(cluster.gateway.status().in_flight, 0);
    assert_eq!(next(&mut by_new).await, None);
}

async fn rotate(cluster: &mut Cluster, id: KeyId, to: &Credential, overlap_ms: u64) {
    let precondition = Precondition::Any;
    cluster.command(Command::RotateKey { id, hash: to.hash(), overlap_ms, not_after: None, precondition }).await;
}

#[tokio::test]
async fn key_expiry_cancels_requests_in_flight() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let key = cluster.create_key("acme", Some(Wall(NOW_MS + 1_000)), &[]).await;
    let mut client = Client::connect(cluster.address()).await;
    let (mut body, _feed) = feeding.stream(&mut client, "/x", &key).await;
    cluster.clock.wall_ms.store(NOW_MS + 1_000, Ordering::SeqCst);
    assert_eq!(next(&mut body).await, None);
}

#[tokio::test]
async fn revocation_cancels_an_upload_that_has_no_response_yet() {
    let feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let key = cluster.create_key("acme", None, &[]).await;
    let mut client = Client::connect(cluster.address()).await;
    let (feed, body) = fed();
    let request = Request::post("/x").header("x-api-key", key.text().as_str()).body(body).unwrap();
    let asked = tokio::spawn(async move { client.ask(request).await });
    feed.send(data("some of it")).await.unwrap();
    until("that it is under way", || feeding.begun.load(Ordering::SeqCst) == 1).await;
    cluster.revoke_key(key.id()).await;
    assert_eq!(soon("an answer", asked).await.unwrap().problem(), "502 upstream-unavailable");
    until("that the upload breaks off", || feeding.broken.load(Ordering::SeqCst) == 1).await;
    until("that it is over", || cluster.gateway.status().in_flight == 0).await;
}

/// The upstream has sent its whole response and keeps reading, so the upload is still in flight.
#[tokio::test]
async fn revocation_cancels_an_upload_that_outlives_its_response() {
    let broken = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&broken);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        let counter = Arc::clone(&counter);
        async move {
            tokio::spawn(async move {
                if request.into_body().collect().await.is_err() {
                    counter.fetch_add(1, Ordering::SeqCst);
                }
            });
            Response::new(full("done"))
        }
    })
    .await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let (feed, body) = fed();
    let request = Request::post("/x").header("x-api-key", key.text().as_str()).body(body).unwrap();
    feed.send(data("some of it")).await.unwrap();
    let reply = client.ask(request).await;
    assert_eq!(reply.body, "done");
    cluster.revoke_key(key.id()).await;
    // The upload must have stopped now, whether the end of the response or the revocation ended it.
    until("that the upload breaks off", || broken.load(Ordering::SeqCst) == 1).await;
    assert_eq!(cluster.gateway.status().in_flight, 0);
}

/// An endless body for a client that reads nothing. The body is no longer polled, and the gateway must still cancel it.
#[tokio::test]
async fn revocation_cancels_a_response_that_the_client_does_not_read() {
    let upstream = Upstream::start(|_| async {
        let chunk = Bytes::from(vec![b'x'; 64 * 1024]);
        let endless = tokio_stream::iter(std::iter::repeat_with(move || Ok(Frame::data(chunk.clone())) as Part));
        Response::new(BodyExt::boxed(StreamBody::new(endless)))
    })
    .await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let options = GatewayOptions { access_log: gateway::AccessLogTarget::File(log.path().into()), ..settings() };
    let mut cluster = Cluster::start_with(options, &resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let plain = Client::connect(cluster.address()).await;
    let multiplexed = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let mut held = Vec::new();
    for mut client in [plain, multiplexed] {
        held.push((client.send(get("/x", &key.text())).await.unwrap(), client));
    }
    assert_eq!(cluster.gateway.status().in_flight, 2);
    cluster.revoke_key(key.id()).await;
    assert_eq!(cluster.gateway.status().in_flight, 0);
    let read = || std::fs::read_to_string(log.path()).unwrap();
    until("the access log", || read().matches('\n').count() == 2).await;
    assert_eq!(read().matches("credential-ended").count(), 2, "{}", read());
}

#[tokio::test]
async fn revocation_cancels_only_the_affected_http2_stream() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let (gone, kept) = (cluster.create_key("acme", None, &[]).await, cluster.create_key("acme", None, &[]).await);
    let mut client = Client::http2(TcpStream::connect(cluster.address()).await.unwrap()).await;
    let (mut cut, _feed) = feeding.stream(&mut client, "/x", &gone).await;
    let (mut other, feed) = feeding.stream(&mut client, "/x", &kept).await;
    cluster.revoke_key(gone.id()).await;
    assert_eq!(cluster.gateway.status().in_flight, 1);
    assert_eq!(next(&mut cut).await, None);
    feed.send(data("more")).await.unwrap();
    assert_eq!(next(&mut other).await.as_deref(), Some("more"));
    let (mut again, _feed) = feeding.stream(&mut client, "/x", &kept).await;
    drop(feed);
    assert!(soon("the end", other.collect()).await.unwrap().to_bytes().is_empty());
    cluster.revoke_key(kept.id()).await;
    assert_eq!(next(&mut again).await, None);
}

/// A load balancer may carry the requests of several customers on one connection.
#[tokio::test]
async fn revoking_a_stalled_http2_stream_spares_its_connection() {
    let mut feeding = Feeding::start().await;
    let mut cluster = feeding.cluster().await;
    let (gone, kept) = (cluster.create_key("acme", None, &[]).await, cluster.create_key("acme", None, &[]).await);
    let stream = TcpStream::connect(cluster.address()).await.unwrap();
    let handshake = h2::client::Builder::new().initial_window_size(0).handshake::<_, Bytes>(stream);
    let (client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let mut begin = async |key: &Credential| {
        let request = Request::get("http://api.test/x").header("x-api-key", key.text().as_str());
        let (response, _) = client.clone().send_request(request.body(()).unwrap(), true).unwrap();
        (soon("a response", response).await.unwrap().into_body(), feeding.feeds.recv().await.unwrap())
    };
    let ((mut stalled, _feed), _other) = (begin(&gone).await, begin(&kept).await);
    cluster.revoke_key(gone.id()).await;
    assert_eq!(cluster.gateway.status().in_flight, 1);
    assert!(soon("the reset", stalled.data()).await.unwrap().unwrap_err().is_reset());
    drop(begin(&kept).await);
}

/// New requests start continuously while keys are revoked. None of them may stay in flight.
#[tokio::test]
async fn requests_that_start_during_a_revocation_are_cancelled() {
    let upstream = Upstream::start(|_| async {
        let (sender, body) = fed();
        sender.send(data("begun")).await.unwrap();
        tokio::spawn(async move { sender.closed().await });
        Response::new(body)
    })
    .await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    for _ in 0..10 {
        let key = cluster.create_key("acme", None, &[]).await;
        let (address, text) = (cluster.address(), key.text());
        let began = Arc::new(AtomicUsize::new(0));
        let clients: Vec<_> = (0..4)
            .map(|_| {
                let (text, began) = (text.clone(), Arc::clone(&began));
                tokio::spawn(async move {
                    let mut held = Vec::new();
                    loop {
                        let mut client = Client::connect(address).await;
                        match client.send(get("/x", &text)).await {
                            Ok(response) if response.status() == 200 => held.push((response, client)),
                            _ => return held,
                        }
                        began.fetch_add(1, Ordering::SeqCst);
                    }
                })
            })
            .collect();
        until("some streams", || began.load(Ordering::SeqCst) >= 8).await;
        cluster.revoke_key(key.id()).await;
        // The streams stay open on the client's side, so only the revocation can end them.
        let mut held = Vec::new();
        for client in clients {
            held.extend(soon("the end of a client", client).await.unwrap());
        }
        until("that nothing is in flight", || cluster.gateway.status().in_flight == 0).await;
        drop(held);
    }
}

/// A clock that pauses the worker at its 80th reading, until the test clears `is_paused`.
#[derive(Default)]
struct PausingClock {
    readings: AtomicUsize,
    is_paused: AtomicBool,
}

impl GatewayClock for PausingClock {
    fn boot_us(&self) -> u64 {
        let is_worker = std::thread::current().name() == Some("worker-0");
        if is_worker && self.readings.fetch_add(1, Ordering::SeqCst) == 79 {
            self.is_paused.store(true, Ordering::SeqCst);
            while self.is_paused.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
        }
        SystemClock.boot_us()
    }

    fn time(&self) -> At {
        At { tick: Tick(42), wall: Wall(NOW_MS) }
    }
}

/// The HTTP/2 preface, empty settings, and 120 requests for `/x`.
fn many_streams(key: &str) -> Vec<u8> {
    let mut head = b"\x82\x86\x04\x02/x\x01\x01a\x00\x09x-api-key".to_vec();
    head.push(u8::try_from(key.len()).unwrap());
    head.extend(key.as_bytes());
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (1..240_u8).step_by(2) {
        bytes.extend([0, 0, u8::try_from(head.len()).unwrap(), 1, 5, 0, 0, 0, stream]);
        bytes.extend(&head);
    }
    bytes
}

/// Each stream runs in its own task, so the revocation check can run after a stream was accepted and before it starts.
#[tokio::test]
async fn a_revocation_ends_http_2_streams_whose_tasks_have_not_started() {
    let endless = || BodyExt::boxed(StreamBody::new(futures::stream::pending::<Part>()));
    let upstream = Upstream::start(move |_| async move { Response::new(endless()) }).await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let view = |cluster: &Cluster| {
        Arc::new(View { index: cluster.index, at: cluster.state.at, registry: cluster.state.registry.clone() })
    };
    let before = view(&cluster);
    cluster.revoke_key(key.id()).await;

    let clock = Arc::new(PausingClock::default());
    let node = gateway::start(GatewayOptions { workers: 1, ..settings() }, 8, clock.clone(), before).unwrap();
    let mut client = TcpStream::connect(node.addresses().plain.unwrap()).await.unwrap();
    client.write_all(&many_streams(&key.text())).await.unwrap();
    until("the pause", || clock.is_paused.load(Ordering::SeqCst)).await;
    // The first poll stores the view and queues the worker's check.
    let mut publishing = node.publish(view(&cluster));
    let published = publishing.as_mut().now_or_never();
    clock.is_paused.store(false, Ordering::SeqCst);
    assert!(published.is_none(), "the revocation waits for the worker");
    soon("the revocation", publishing).await;
    until("the end of all streams", || node.status().in_flight == 0).await;
}
