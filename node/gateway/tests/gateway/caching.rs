//! Cached responses: which callers get them, request coalescing, and invalidation.

use crate::harness::*;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use machine::{Command, Name, resource::Change, resource::Kind};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{net::TcpStream, sync::Semaphore};

/// An upstream that responds with the request's sequence number and consumer. The request header `X-Say` lists the
/// response headers: `cache-control: max-age=60 | vary: x-a`. Each request waits for one of the permits.
struct Counting {
    upstream: Upstream,
    asked: Arc<AtomicUsize>,
    permits: Arc<Semaphore>,
}

impl Counting {
    async fn start() -> Self {
        let (asked, permits) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(10_000)));
        let (counter, gate) = (Arc::clone(&asked), Arc::clone(&permits));
        let upstream = Upstream::start(move |request: Request<Incoming>| {
            let number = counter.fetch_add(1, SeqCst) + 1;
            let gate = Arc::clone(&gate);
            async move {
                gate.acquire().await.unwrap().forget();
                answer(number, &request)
            }
        })
        .await;
        Self { upstream, asked, permits }
    }

    fn asked(&self) -> usize {
        self.asked.load(SeqCst)
    }

    /// Starts a cluster. `routes` is appended to its resource file, after `routes:`.
    async fn cluster(&self, routes: &str) -> Cluster {
        let text = format!(
            "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ ann: {{ roles: [boss] }}, bob: {{}} }}
limits: {{ three: {{ quota: 3/day, per: consumer, scope: node }} }}
routes:
{routes}",
            self.upstream.url()
        );
        Cluster::start(&text).await
    }
}

fn answer(number: usize, request: &Request<Incoming>) -> Response<AnyBody> {
    let field = |name: &str| request.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
    let mut response = Response::builder().header("content-type", "application/json").header("etag", "\"a\"");
    // The gateway runs on a test clock, so the response must not carry the real date.
    response = response.header("date", "unknown");
    for said in field("x-say").split('|').filter(|said| !said.is_empty()) {
        let (name, value) = said.split_once(':').unwrap();
        response = match name.trim() {
            "status" => response.status(value.trim()),
            name => response.header(name, value.trim()),
        };
    }
    let knows = request.headers().get("if-none-match").is_some_and(|tag| tag == "\"a\"");
    if knows && field("x-say").contains("304") {
        return response.status(304).body(full("")).unwrap();
    }
    if let Ok(mebibytes) = field("x-break-after").parse::<usize>() {
        let pieces = [Ok(Frame::data(Bytes::from(vec![b' '; (mebibytes << 20) + 1]))), Err("broken".into())];
        // The pause lets the server send the first piece.
        let pieces = futures::StreamExt::then(futures::stream::iter(pieces), |piece| async {
            tokio::task::yield_now().await;
            piece
        });
        return response.body(StreamBody::new(pieces).boxed()).unwrap();
    }
    let who = field("x-quorate-consumer");
    response.body(full(format!("{{\"n\":{number},\"who\":\"{who}\",\"card\":\"4711\"}}"))).unwrap()
}

fn asks(path: &str, key: &str, fields: &[(&str, &str)]) -> Request<AnyBody> {
    let mut request = get(path, key);
    for (name, value) in fields {
        request.headers_mut().append(http::HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap());
    }
    request
}

/// Sends a request. Returns the sequence number of the upstream request that produced the response.
async fn number(address: SocketAddr, path: &str, key: &str, fields: &[(&str, &str)]) -> u64 {
    let reply = ask(address, asks(path, key, fields)).await;
    reply.json()["n"].as_u64().unwrap_or_else(|| panic!("{reply:?}"))
}

const FRESH: (&str, &str) = ("x-say", "cache-control: max-age=60");
const PUBLIC: (&str, &str) = ("x-say", "cache-control: public, max-age=60");

#[tokio::test]
async fn a_private_response_is_not_served_to_another_caller() {
    let upstream = Counting::start().await;
    let mut cluster = upstream
        .cluster(
            "  own: { paths: ['/own'], upstream: u, policies: off, cache: { ttl: 30s } }
  open: { paths: ['/open'], upstream: u, authenticate: [none], cache: { ttl: 30s } }
  shared: { paths: ['/shared'], upstream: u, policies: off, cache: { ttl: 30s, shared: true, vary: [X-A] } }
",
        )
        .await;
    let (ann, bob) =
        (cluster.create_key("ann", None, &[]).await.text(), cluster.create_key("bob", None, &[]).await.text());
    let second = cluster.create_key("ann", None, &[]).await.text();
    let at = cluster.address();

    for said in [[].as_slice(), &[FRESH]] {
        let first = number(at, "/own?1", &ann, said).await;
        assert_eq!(number(at, "/own?1", &second, said).await, first, "another key of the same consumer");
        let other = number(at, "/own?1", &bob, said).await;
        assert_ne!(other, first);
        assert_eq!(number(at, "/own?1", &bob, said).await, other);
        cluster.command(Command::PurgeCache { route: Name::new("own").unwrap(), path: None }).await;
    }
    let first = number(at, "/own?2", &ann, &[PUBLIC]).await;
    assert_eq!(number(at, "/own?2", &bob, &[PUBLIC]).await, first);
    // `Vary: Authorization` refers to the credential, which the gateway has removed.
    let by_key = ("x-say", "cache-control: public, max-age=60 | vary: authorization");
    assert_ne!(number(at, "/own?3", &ann, &[by_key]).await, number(at, "/own?3", &bob, &[by_key]).await);
    let cookie = ("x-say", "cache-control: public, max-age=60 | set-cookie: session=1");
    assert_ne!(number(at, "/own?4", &ann, &[cookie]).await, number(at, "/own?4", &ann, &[cookie]).await);

    // On an open route, the upstream may identify callers by their headers.
    let first = number(at, "/open", "", &[]).await;
    assert_eq!(number(at, "/open", "", &[("user-agent", "other")]).await, first);
    for own in [("cookie", "session=1"), ("authorization", "Bearer a"), ("x-session-id", "1"), ("x-tenant", "a")] {
        let one = number(at, "/open", "", &[own]).await;
        assert_ne!(one, first, "{own:?}");
        assert_eq!(number(at, "/open", "", &[own]).await, one, "{own:?}");
        assert_ne!(number(at, "/open", "", &[(own.0, "session=2")]).await, one, "{own:?}");
    }

    let first = number(at, "/shared", &ann, &[]).await;
    assert_eq!(number(at, "/shared", &bob, &[("cookie", "a=b")]).await, first);
    assert_ne!(number(at, "/shared", &bob, &[("x-a", "1")]).await, first);
    let private = ("x-say", "cache-control: private, max-age=60");
    assert_ne!(number(at, "/shared?2", &ann, &[private]).await, number(at, "/shared?2", &bob, &[private]).await);
}

#[tokio::test]
async fn a_cached_response_is_modified_and_masked_for_each_caller() {
    let upstream = Counting::start().await;
    let route = |value: &str| {
        format!(
            "  x: {{ paths: ['/x'], upstream: u, policies: off, cache: {{ shared: true }}, limits: [three],
    mask: [{{ fields: [card], unless_roles: [boss] }}], headers: {{ response: {{ set: {{ X-Env: {value} }} }} }} }}\n"
        )
    };
    let mut cluster = upstream.cluster(&route("prod")).await;
    let (ann, bob) =
        (cluster.create_key("ann", None, &[]).await.text(), cluster.create_key("bob", None, &[]).await.text());
    let at = cluster.address();
    for (key, card, number) in [(&ann, "4711", 1), (&bob, "***", 2), (&ann, "4711", 1), (&bob, "***", 2)] {
        let reply = ask(at, asks("/x", key, &[FRESH])).await;
        assert_eq!((reply.json()["card"].as_str(), reply.json()["n"].as_u64()), (Some(card), Some(number)));
        assert_eq!(reply.headers["x-env"], "prod");
        assert_eq!(reply.headers.contains_key("etag"), card == "4711");
    }
    // `Range` is ignored for a masked response, because it would select bytes of the unmasked body.
    let reply = ask(at, asks("/x", &bob, &[FRESH, ("range", "bytes=0-3"), ("if-none-match", "\"a\"")])).await;
    assert_eq!((reply.status.as_u16(), reply.json()["card"].as_str()), (200, Some("***")));
    // Cache hits are charged against limits too.
    assert_eq!(ask(at, asks("/x", &bob, &[FRESH])).await.problem(), "429 rate-limited");
    let file =
        format!("upstreams: {{ u: {{ targets: ['{}'] }} }}\nroutes:\n{}", upstream.upstream.url(), route("test"));
    cluster.apply(&file).await;
    let reply = ask(at, asks("/x", &ann, &[FRESH])).await;
    assert_eq!((reply.headers["x-env"].to_str().unwrap(), reply.json()["n"].as_u64()), ("test", Some(3)));
}

#[tokio::test]
async fn a_cached_response_is_not_served_after_access_is_lost() {
    let upstream = Counting::start().await;
    let mut cluster = upstream
        .cluster("  x: { paths: ['/x'], upstream: u, cache: { ttl: 1h, shared: true } }\npolicies: { all: 'permit(principal, action, resource);' }\n")
        .await;
    let (ann, bob) = (cluster.create_key("ann", None, &[]).await, cluster.create_key("bob", None, &[]).await);
    let at = cluster.address();
    assert_eq!((number(at, "/x", &ann.text(), &[]).await, number(at, "/x", &bob.text(), &[]).await), (1, 1));
    cluster.revoke_key(ann.id()).await;
    assert_eq!(ask(at, get("/x", &ann.text())).await.problem(), "401 unauthenticated");
    cluster.apply("policies: { all: 'permit(principal == Consumer::\"ann\", action, resource);' }").await;
    assert_eq!(ask(at, get("/x", &bob.text())).await.problem(), "403 forbidden");
    let change = Change::DeleteDocument { kind: Kind::Route, name: Name::new("x").unwrap() };
    let validated_against = cluster.state.registry.resources_revision;
    cluster.command(Command::ApplyResources { validated_against, changes: vec![change] }).await;
    assert_eq!(ask(at, get("/x", &bob.text())).await.problem(), "404 no-route");
    assert_eq!(upstream.asked(), 1);
}

#[tokio::test]
async fn a_purge_invalidates_cached_and_in_flight_responses() {
    let upstream = Counting::start().await;
    let mut cluster =
        upstream.cluster("  x: { paths: ['/{*rest}'], upstream: u, authenticate: [none], cache: { ttl: 1h } }\n").await;
    let at = cluster.address();
    let purge = |path: Option<&str>| Command::PurgeCache { route: Name::new("x").unwrap(), path: path.map(Into::into) };
    for path in ["/a", "/a/b", "/ab"] {
        number(at, path, "", &[]).await;
    }
    cluster.command(purge(Some("/a"))).await;
    let after = [number(at, "/a", "", &[]).await, number(at, "/a/b?", "", &[]).await, number(at, "/ab", "", &[]).await];
    assert_eq!(after, [4, 5, 3]);
    cluster.command(purge(None)).await;
    assert_eq!((number(at, "/a", "", &[]).await, number(at, "/ab", "", &[]).await), (6, 7));

    // A response that was requested before the purge goes only to its own client.
    upstream.permits.forget_permits(10_000);
    let early = tokio::spawn(number_of("/late", at));
    until("the first request", || upstream.asked() == 8).await;
    cluster.command(purge(None)).await;
    let late = tokio::spawn(number_of("/late", at));
    until("another one", || upstream.asked() == 9).await;
    upstream.permits.add_permits(10);
    assert_eq!((early.await.unwrap(), late.await.unwrap()), (8, 9));
    assert_eq!(number(at, "/late", "", &[]).await, 9);
}

async fn number_of(path: &'static str, at: SocketAddr) -> u64 {
    number(at, path, "", &[]).await
}

#[tokio::test]
async fn concurrent_misses_share_a_fetch_and_survive_a_disconnect() {
    let upstream = Counting::start().await;
    let cluster =
        upstream.cluster("  x: { paths: ['/{*rest}'], upstream: u, authenticate: [none], cache: { ttl: 1h } }\n").await;
    let at = cluster.address();
    upstream.permits.forget_permits(10_000);
    let all: Vec<_> = (0..40).map(|_| tokio::spawn(number_of("/a", at))).collect();
    until("the request", || upstream.asked() == 1).await;
    // Long enough for any request that was not coalesced to reach the upstream.
    tokio::time::sleep(Duration::from_millis(200)).await;
    upstream.permits.add_permits(1);
    for one in all {
        assert_eq!(soon("an answer", one).await.unwrap(), 1);
    }

    // If the fetching client disconnects before the response arrives, a waiting request takes over the fetch.
    let first = tokio::spawn(number_of("/b", at));
    until("the request", || upstream.asked() == 2).await;
    let others: Vec<_> = (0..10).map(|_| tokio::spawn(number_of("/b", at))).collect();
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(upstream.asked(), 2);
    first.abort();
    until("the next request", || upstream.asked() == 3).await;
    upstream.permits.add_permits(2);
    for one in others {
        assert_eq!(soon("an answer", one).await.unwrap(), 3);
    }

    // If responses cannot be cached, no request waits long for another.
    let private: Vec<_> = (0..10)
        .map(|_| tokio::spawn(async move { number(at, "/c", "", &[("x-say", "cache-control: no-store")]).await }))
        .collect();
    upstream.permits.add_permits(100);
    let mut numbers = Vec::new();
    for one in private {
        numbers.push(soon("an answer", one).await.unwrap());
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (4..14).collect::<Vec<u64>>());
}

#[tokio::test]
async fn a_client_that_reads_nothing_blocks_no_other() {
    const LENGTH: usize = 6 * 1024 * 1024;
    let asked = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&asked);
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        counter.fetch_add(1, SeqCst);
        let pieces = if request.uri().path() == "/long" { 2 } else { 1 };
        async move {
            let piece = Bytes::from(vec![b'a'; LENGTH]);
            let frames = (0..pieces).map(move |_| Ok::<_, std::convert::Infallible>(Frame::data(piece.clone())));
            let body = StreamBody::new(futures_stream(frames)).map_err(|never| match never {}).boxed();
            Response::builder().header("cache-control", "max-age=60").header("date", "unknown").body(body).unwrap()
        }
    })
    .await;
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}\nroutes: {{ x: {{ paths: ['/{{*rest}}'], upstream: u, authenticate: [none], cache: {{}} }} }}",
        upstream.url()
    );
    let cluster = Cluster::start(&text).await;
    let mut slow = Client::connect(cluster.address()).await;
    let answer = slow.send(get("/a", "")).await.unwrap();
    assert_eq!(answer.status(), 200);
    let reply = ask(cluster.address(), get("/a", "")).await;
    assert_eq!((reply.body.len(), asked.load(SeqCst)), (LENGTH, 1));
    // A client that disconnects during the response does not block others either.
    drop((answer, slow));
    let mut leaves = Client::connect(cluster.address()).await;
    drop((leaves.send(get("/b", "")).await.unwrap(), leaves));
    assert_eq!((ask(cluster.address(), get("/b", "")).await.body.len(), asked.load(SeqCst)), (LENGTH, 2));

    // A response that is too large to cache passes through unchanged.
    for count in [3, 4] {
        let reply = ask(cluster.address(), get("/long", "")).await;
        assert!(reply.body.len() == 2 * LENGTH && reply.body.iter().all(|byte| *byte == b'a'));
        assert_eq!(asked.load(SeqCst), count);
    }
}

fn futures_stream<T>(items: impl Iterator<Item = T>) -> tokio_stream::Iter<impl Iterator<Item = T>> {
    tokio_stream::iter(items)
}

#[tokio::test]
async fn a_stale_response_is_revalidated_or_replaces_an_error() {
    let upstream = Counting::start().await;
    let cluster = upstream
        .cluster("  x: { paths: ['/{*rest}'], upstream: u, authenticate: [none], cache: { stale_if_error: 1h, ignore_headers: [X-Say] } }\n")
        .await;
    let at = cluster.address();
    let pass = |seconds: u64| cluster.clock.wall_ms.fetch_add(seconds * 1000, SeqCst);
    let used = |reply: &Reply| reply.headers["cache-status"].to_str().unwrap().to_owned();

    let confirms = ("x-say", "cache-control: max-age=10 | x-status: 304");
    let first = ask(at, asks("/a", "", &[confirms])).await;
    assert_eq!(used(&first), "quorate; fwd=miss; stored");
    pass(4);
    let hit = ask(at, asks("/a", "", &[confirms])).await;
    assert_eq!((used(&hit).as_str(), hit.headers["age"].to_str().unwrap()), ("quorate; hit; ttl=6", "4"));
    pass(7);
    let validated = ask(at, asks("/a", "", &[confirms])).await;
    assert_eq!(used(&validated), "quorate; fwd=stale; fwd-status=304; stored");
    assert_eq!((validated.json()["n"].as_u64(), upstream.asked()), (Some(1), 2));
    assert_eq!(used(&ask(at, asks("/a", "", &[confirms])).await), "quorate; hit; ttl=10");

    pass(11);
    let fails = ("x-say", "status: 503");
    let replaced = ask(at, asks("/a", "", &[fails])).await;
    assert_eq!((replaced.status, replaced.json()["n"].as_u64()), (StatusCode::OK, Some(1)));
    assert_eq!(used(&replaced), "quorate; hit; ttl=-1; detail=error");
    assert_eq!(ask(at, asks("/b", "", &[fails])).await.status, StatusCode::SERVICE_UNAVAILABLE);

    // The stale response is served while a new one is fetched in the background.
    let swr = ("x-say", "cache-control: max-age=10, stale-while-revalidate=60");
    assert_eq!(number(at, "/c", "", &[swr]).await, 5);
    pass(11);
    assert_eq!(used(&ask(at, asks("/c", "", &[swr])).await), "quorate; hit; ttl=-1");
    until("the new answer", || upstream.asked() == 6).await;
    let mut latest = 5;
    while latest == 5 {
        latest = number(at, "/c", "", &[swr]).await;
    }
    assert_eq!((latest, upstream.asked()), (6, 6));
}

#[tokio::test]
async fn a_write_through_any_route_invalidates_cached_responses() {
    let upstream = Counting::start().await;
    let cluster = upstream
        .cluster(
            "  read: { paths: ['/{*rest}'], methods: [GET], upstream: u, authenticate: [none], cache: { ttl: 1h } }
  write: { paths: ['/{*rest}'], methods: [POST, DELETE], upstream: u, authenticate: [none] }
",
        )
        .await;
    let at = cluster.address();
    let write = async |method: &str, path: &str, say: &str| {
        let mut request = asks(path, "", &[("x-say", say)]);
        *request.method_mut() = method.parse().unwrap();
        ask(at, request).await.status.as_u16()
    };
    assert_eq!((number(at, "/a", "", &[]).await, number(at, "/b", "", &[]).await), (1, 2));
    assert_eq!(write("POST", "/a", "status: 500").await, 500);
    assert_eq!(number(at, "/a", "", &[]).await, 1);
    assert_eq!(write("POST", "/a", "status: 201 | location: b").await, 201);
    assert_eq!((number(at, "/a", "", &[]).await, number(at, "/b", "", &[]).await), (5, 6));
    assert_eq!(write("DELETE", "/a", "").await, 200);
    assert_eq!((number(at, "/a", "", &[]).await, number(at, "/b", "", &[]).await), (8, 6));
}

#[tokio::test]
async fn a_write_invalidates_an_uncoalesced_fetch_in_flight() {
    let (asked, permits) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    let (counter, gate) = (Arc::clone(&asked), Arc::clone(&permits));
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        let (count, gate) = (counter.fetch_add(1, SeqCst) + 1, Arc::clone(&gate));
        async move {
            if count == 1 {
                gate.acquire().await.unwrap().forget();
            }
            answer(count, &request)
        }
    })
    .await;
    let text = resources(&upstream.url()).replace("authenticate: [none]", "authenticate: [none], cache: { ttl: 1h }");
    let cluster = Cluster::start(&text).await;
    let at = cluster.address();
    // A request for a range is not coalesced. The upstream ignores the range and responds with 200.
    let early = tokio::spawn(async move { number(at, "/open/a", "", &[("range", "bytes=0-3")]).await });
    until("the first request", || asked.load(SeqCst) == 1).await;
    assert_eq!(ask(at, Request::post("/open/a").body(full("")).unwrap()).await.status, 200);
    permits.add_permits(1);
    assert_eq!(soon("a response", early).await.unwrap(), 1);
    assert_eq!(number(at, "/open/a", "", &[]).await, 3);
}

#[tokio::test]
async fn a_stale_response_outlasts_only_failed_fetches() {
    let upstream = Counting::start().await;
    let mut cluster = upstream
        .cluster("  r: { paths: [/r], upstream: u, policies: off, cache: { ttl: 30s, stale_if_error: 1h } }")
        .await;
    let (ann, bob) =
        (cluster.create_key("ann", None, &[]).await.text(), cluster.create_key("bob", None, &[]).await.text());
    let at = cluster.address();
    let endings = [
        (("x-say", "status: 429"), true),
        (("x-break-after", "0"), true),
        (("x-say", "status: 403"), false),
        (("x-say", "status: 404 | cache-control: max-age=60"), false),
        (("x-say", "status: 304 | cache-control: no-store"), false),
        // Too long to store, whatever follows.
        (("x-break-after", "40"), false),
    ];
    for (row, (ending, is_kept)) in endings.into_iter().enumerate() {
        // One connection keeps the requests on one worker, and so in order with its fetches.
        let (path, mut client) = (format!("/r?{row}"), Client::http2(TcpStream::connect(at).await.unwrap()).await);
        client.ask(asks(&path, &ann, &[PUBLIC])).await;
        cluster.clock.wall_ms.fetch_add(120_000, SeqCst);
        if let Ok(response) = client.send(asks(&path, &ann, &[ending])).await {
            let _ = soon("the body's end", response.into_body().collect()).await;
        }
        let reply = client.ask(asks(&path, &bob, &[("x-say", "status: 500")])).await;
        assert_eq!(reply.status, if is_kept { 200 } else { 500 }, "{ending:?}");
    }
}
