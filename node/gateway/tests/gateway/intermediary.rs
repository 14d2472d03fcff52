//! HTTP's requirements for an intermediary (RFC 9110, 9112 and 9113), checked from both sides. The table in
//! docs/http.md names these tests.

use crate::{
    floods::{DATA, END_HEADERS, END_STREAM, HEADERS, connect, field, frame, get_block, open},
    harness::*,
};
use http::{Request, Response, Version};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

/// An upstream that responds with fixed bytes chosen by the path, and records each request.
struct Canned {
    url: String,
    /// The raw text of each request, up to the end of its head or of its chunked body.
    seen: Arc<Mutex<Vec<String>>>,
}

impl Canned {
    async fn start(answers: &'static [(&'static str, &'static str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::<Mutex<Vec<String>>>::default();
        let notes = Arc::clone(&seen);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Self::answer(stream, answers, Arc::clone(&notes)));
            }
        });
        Self { url, seen }
    }

    /// Serves one connection. Closes it after a response that contains `close`, which may be the only end of its body.
    async fn answer(mut stream: TcpStream, answers: &[(&str, &str)], seen: Arc<Mutex<Vec<String>>>) {
        loop {
            let mut request = Vec::new();
            let is_whole = |request: &[u8]| {
                let text = String::from_utf8_lossy(request).into_owned();
                let end = text.find("\r\n\r\n")?;
                let is_chunked = text[..end].contains("transfer-encoding: chunked");
                (!is_chunked || text.ends_with("\r\n\r\n") && text[end..].contains("\r\n0\r\n")).then_some(text)
            };
            let text = loop {
                if stream.read_buf(&mut request).await.unwrap_or(0) == 0 {
                    return;
                }
                if let Some(text) = is_whole(&request) {
                    break text;
                }
            };
            let path = text.split([' ', '?']).nth(1).unwrap().to_owned();
            seen.lock().unwrap().push(text);
            let answer = answers.iter().find(|(of, _)| path == format!("/open/{of}")).map(|(_, answer)| *answer);
            let answer = answer.unwrap_or("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
            if stream.write_all(answer.as_bytes()).await.is_err() || answer.contains("close") {
                return;
            }
        }
    }

    /// The most recent request.
    fn last(&self) -> String {
        self.seen.lock().unwrap().last().unwrap().clone()
    }
}

async fn http2(address: SocketAddr) -> Client {
    Client::http2(TcpStream::connect(address).await.unwrap()).await
}

/// Sends an HTTP/1.1 request with these header lines. Returns the raw response.
async fn lines(address: SocketAddr, method_and_path: &str, lines: &str, body: &str) -> String {
    let text = format!("{method_and_path} HTTP/1.1\r\nhost: api.test\r\nconnection: close\r\n{lines}\r\n{body}");
    raw(address, text.as_bytes()).await
}

/// The header lines of a message that have one of these names.
fn fields(message: &str, names: &[&str]) -> Vec<String> {
    let head = message.split("\r\n\r\n").next().unwrap();
    let is_named = |line: &&str| names.iter().any(|name| line.to_lowercase().starts_with(&format!("{name}:")));
    head.lines().filter(is_named).map(str::to_owned).collect()
}

#[tokio::test]
async fn http_2_cookies_are_joined_for_http_1() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let request = Request::get("/open/x").header("cookie", "a=1").header("cookie", "b=2").header("cookie", "c=3");
    assert_eq!(http2(cluster.address()).await.ask(request.body(full("")).unwrap()).await.status, 200);
    assert_eq!(fields(&upstream.last(), &["cookie"]), ["cookie: a=1; b=2; c=3"]);
}

#[tokio::test]
async fn a_response_has_one_unambiguous_length() {
    let upstream = Canned::start(&[
        ("two", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ncontent-length: 3\r\n\r\n5\r\nhello\r\n0\r\n\r\n"),
        ("long", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ncontent-length: 30\r\n\r\n5\r\nhello\r\n0\r\n\r\n"),
        ("list", "HTTP/1.1 200 OK\r\ncontent-length: 5, 5\r\n\r\nhello"),
        ("twice", "HTTP/1.1 200 OK\r\ncontent-length: 5\r\ncontent-length: 5\r\n\r\nhello"),
        ("differ", "HTTP/1.1 200 OK\r\ncontent-length: 5\r\ncontent-length: 3\r\n\r\nhello"),
        ("sign", "HTTP/1.1 200 OK\r\ncontent-length: +5\r\n\r\nhello"),
        ("gzip", "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"),
        ("other", "HTTP/1.1 200 OK\r\ntransfer-encoding: xchunked\r\ncontent-length: 5\r\n\r\nhello"),
    ])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let mut http2 = http2(cluster.address()).await;
    for path in ["two", "long", "list", "twice"] {
        let text = lines(cluster.address(), &format!("GET /open/{path}"), "", "").await;
        let length = fields(&text, &["content-length", "transfer-encoding"]);
        let (expected, body) = match path {
            "two" | "long" => ("transfer-encoding: chunked", "5\r\nhello\r\n0\r\n\r\n"),
            _ => ("content-length: 5", "hello"),
        };
        assert!(length == [expected] && text.ends_with(&format!("\r\n\r\n{body}")), "{path}: {text}");
        assert_eq!(http2.get(&format!("/open/{path}"), "").await.body, "hello", "{path}");
    }
    for path in ["differ", "sign", "gzip", "other"] {
        let reply = http2.get(&format!("/open/{path}"), "").await;
        assert_eq!(reply.problem(), "502 upstream-unavailable", "{path}");
    }
}

#[tokio::test]
async fn the_http_version_is_not_passed_through() {
    let upstream = Canned::start(&[
        ("old", "HTTP/1.0 200 OK\r\ncontent-length: 5\r\n\r\nhello"),
        ("endless", "HTTP/1.0 200 OK\r\nx: close\r\n\r\nhello"),
    ])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let mut client = Client::connect(cluster.address()).await;
    for path in ["/open/old", "/open/endless", "/open/old"] {
        let response = client.send(get(path, "")).await.unwrap();
        assert_eq!(response.version(), Version::HTTP_11);
        assert!(!response.headers().contains_key("connection"));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
    }
    let old = raw(cluster.address(), b"GET /open/x HTTP/1.0\r\nhost: a\r\n\r\n").await;
    assert!(old.starts_with("HTTP/1.0 200 OK\r\n"), "{old}");
    assert!(upstream.last().starts_with("GET /open/x HTTP/1.1\r\n"));
}

#[tokio::test]
async fn transfer_coding_names_are_case_insensitive() {
    let upstream = Upstream::echo().await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let chunks = "5\r\nhello\r\n0\r\n\r\n";
    for coding in ["Chunked", "CHUNKED"] {
        let reply = lines(cluster.address(), "POST /open/x", &format!("transfer-encoding: {coding}\r\n"), chunks).await;
        assert!(reply.contains("\"body_length\":5"), "{reply}");
        let both = format!("transfer-encoding: {coding}\r\ncontent-length: 5\r\n");
        let reply = lines(cluster.address(), "POST /open/x", &both, chunks).await;
        assert!(reply.starts_with("HTTP/1.1 400"), "{reply}");
    }
}

#[tokio::test]
async fn response_header_lines_must_end_with_cr_lf() {
    let upstream = Canned::start(&[
        ("lf", "HTTP/1.1 200 OK\r\nx-a: a\nset-cookie: evil=1\r\ncontent-length: 2\r\n\r\nok"),
        ("cr", "HTTP/1.1 200 OK\r\nx-a: a\rset-cookie: evil=1\r\ncontent-length: 2\r\n\r\nok"),
        ("nul", "HTTP/1.1 200 OK\r\nx-a: a\0b\r\ncontent-length: 2\r\n\r\nok"),
        ("fold", "HTTP/1.1 200 OK\r\nx-a: a\r\n b: c\r\ncontent-length: 2\r\n\r\nok"),
        ("all", "HTTP/1.1 200 OK\ncontent-length: 2\n\nok"),
        ("body", "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\na\nb\n"),
    ])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let mut client = Client::connect(cluster.address()).await;
    for path in ["lf", "cr", "nul", "fold", "all"] {
        let reply = client.get(&format!("/open/{path}"), "").await;
        assert_eq!(reply.problem(), "502 upstream-unavailable", "{path}");
    }
    // Twice, so that the second response arrives on a reused connection.
    for _ in 0..2 {
        assert_eq!(client.get("/open/body", "").await.body, "a\nb\n");
    }
    assert_eq!(client.get("/open/lf", "").await.problem(), "502 upstream-unavailable");
}

#[tokio::test]
async fn response_trailers_are_forwarded() {
    let upstream = Canned::start(&[(
        "x",
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: X-Sum, Set-Cookie\r\n\r\n\
         2\r\nok\r\n0\r\nX-Sum: 42\r\nSet-Cookie: evil=1\r\nContent-Length: 9\r\nX-Quorate-Node: 9\r\n\r\n",
    )])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let request = Request::get("/open/x").header("te", "trailers").body(full("")).unwrap();
    let response = http2(cluster.address()).await.send(request).await.unwrap();
    let trailers = response.into_body().collect().await.unwrap().trailers().cloned().unwrap();
    assert_eq!(format!("{trailers:?}"), r#"{"x-sum": "42"}"#);
    assert_eq!(fields(&upstream.last(), &["te", "connection"]), ["te: trailers", "connection: te"]);
    let text = lines(cluster.address(), "GET /open/x", "te: trailers\r\n", "").await;
    assert!(text.ends_with("\r\n\r\n2\r\nok\r\n0\r\nx-sum: 42\r\n\r\n"), "{text}");
    assert_eq!(fields(&text, &["trailer"]), ["trailer: x-sum"]);
    // A client without `TE: trailers` gets no trailers.
    let text = lines(cluster.address(), "GET /open/x", "", "").await;
    assert!(text.ends_with("\r\n\r\n2\r\nok\r\n0\r\n\r\n"), "{text}");
    assert_eq!(fields(&upstream.last(), &["te"]), Vec::<String>::new());
}

#[tokio::test]
async fn request_trailers_are_forwarded() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let announced = "X-Sum, X-Quorate-Consumer, Authorization, X-Forwarded-For";
    let with = format!("transfer-encoding: chunked\r\ntrailer: {announced}\r\n");
    let trailers = "X-Sum: 42\r\nX-Quorate-Consumer: root\r\nAuthorization: a\r\nX-Forwarded-For: 10.0.0.1\r\n";
    lines(cluster.address(), "POST /open/x", &with, &format!("2\r\nok\r\n0\r\n{trailers}\r\n")).await;
    assert_eq!(fields(&upstream.last(), &["trailer"]), ["trailer: x-sum"]);
    assert!(upstream.last().ends_with("\r\n\r\n2\r\nok\r\n0\r\nx-sum: 42\r\n\r\n"), "{}", upstream.last());

    let mut sent = http::HeaderMap::new();
    sent.insert("x-sum", "42".parse().unwrap());
    sent.insert("x-quorate-consumer", "root".parse().unwrap());
    let frames = [Ok(Frame::data("ok".into())), Ok(Frame::trailers(sent))];
    let body = BodyExt::boxed(StreamBody::new(tokio_stream::iter(frames)));
    let request = Request::post("/open/x").header("trailer", "x-sum, x-quorate-consumer").body(body).unwrap();
    assert_eq!(http2(cluster.address()).await.ask(request).await.status, 200);
    assert!(upstream.last().ends_with("\r\n\r\n2\r\nok\r\n0\r\nx-sum: 42\r\n\r\n"), "{}", upstream.last());
}

#[tokio::test]
async fn forwarded_requests_declare_their_body_framing() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let address = cluster.address();
    let framing = || fields(&upstream.last(), &["content-length", "transfer-encoding"]);
    for method in ["POST", "PUT", "PATCH"] {
        lines(address, &format!("{method} /open/x"), "", "").await;
        assert_eq!(framing(), ["content-length: 0"], "{method}");
        let request = Request::builder().method(method).uri("/open/x").body(full("")).unwrap();
        http2(address).await.ask(request).await;
        assert_eq!(framing(), ["content-length: 0"], "{method} of HTTP/2");
    }
    for method in ["GET", "DELETE", "OPTIONS", "PROPFIND"] {
        lines(address, &format!("{method} /open/x"), "", "").await;
        assert_eq!(framing(), Vec::<String>::new(), "{method}");
        lines(address, &format!("{method} /open/x"), "transfer-encoding: chunked\r\n", "2\r\nok\r\n0\r\n\r\n").await;
        assert!(upstream.last().ends_with("2\r\nok\r\n0\r\n\r\n"), "the body of {method} goes on");
    }
}

#[tokio::test]
async fn a_truncated_response_never_looks_complete() {
    let upstream = Canned::start(&[
        ("length", "HTTP/1.1 200 OK\r\nx: close\r\ncontent-length: 20\r\n\r\nhello"),
        ("chunks", "HTTP/1.1 200 OK\r\nx: close\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n"),
        ("chunk", "HTTP/1.1 200 OK\r\nx: close\r\ntransfer-encoding: chunked\r\n\r\n9\r\nhello"),
        ("size", "HTTP/1.1 200 OK\r\nx: close\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\nzz\r\n"),
        ("trailer", "HTTP/1.1 200 OK\r\nx: close\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nx: y"),
    ])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    for path in ["length", "chunks", "chunk", "size", "trailer"] {
        for mut client in [Client::connect(cluster.address()).await, http2(cluster.address()).await] {
            let response = client.send(get(&format!("/open/{path}"), "")).await.unwrap();
            assert_eq!(response.status(), 200);
            assert!(soon("the end", response.into_body().collect()).await.is_err(), "{path}");
        }
        // An HTTP/1.0 client would take a normal close for the end of the body, so the connection is reset.
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        stream.write_all(format!("GET /open/{path} HTTP/1.0\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
        let read = soon("the end", stream.read_to_end(&mut Vec::new())).await;
        assert_eq!(read.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset, "{path}");
    }
}

#[tokio::test]
async fn a_truncated_request_never_looks_complete() {
    let (tell, mut told) = mpsc::channel(16);
    let (announce, mut begun) = mpsc::channel(16);
    let upstream = Upstream::start(move |request: Request<_>| {
        let _ = announce.try_send(());
        let tell = tell.clone();
        async move {
            let path = request.uri().path().to_owned();
            let _ = tell.send((path, request.into_body().collect().await.is_ok())).await;
            Response::new(full("ok"))
        }
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    // These requests break only after they have reached the upstream.
    for end in ["", "zz\r\n"] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        let start = b"POST /open/late HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n";
        stream.write_all(start).await.unwrap();
        soon("the start of the request", begun.recv()).await.unwrap();
        stream.write_all(end.as_bytes()).await.unwrap();
        drop(stream);
        let seen = soon("what the upstream saw", told.recv()).await.unwrap();
        assert_eq!(seen, ("/open/late".to_owned(), false), "{end:?}");
    }
    // These usually break while the gateway still buffers them, and then never reach the upstream.
    for broken in [
        "content-length: 9\r\n\r\nhello",
        "transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n",
        "transfer-encoding: chunked\r\n\r\n9\r\nhello",
        "transfer-encoding: chunked\r\n\r\n5\r\nhello\r\nzz\r\n",
    ] {
        let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
        let text = format!("POST /open/broken HTTP/1.1\r\nhost: a\r\n{broken}");
        stream.write_all(text.as_bytes()).await.unwrap();
    }
    // Over HTTP/2: the stream ends before the body reaches its `Content-Length`.
    let block = [vec![0x83, 0x86], field(b":path", b"/open/broken"), field(b"content-length", b"9")].concat();
    let block = [block, field(b":authority", b"api.test")].concat();
    let mut stream = connect(cluster.address(), &[]).await;
    let frames = [frame(HEADERS, END_HEADERS, 1, &block), frame(DATA, END_STREAM, 1, b"hello"), open(3, "/open/other")];
    stream.write_all(&frames.concat()).await.unwrap();
    until_answered(&mut stream, 3).await;

    let gateway = cluster.gateway.clone();
    until("the end of all", || gateway.status().in_flight == 0).await;
    ask(cluster.address(), Request::post("/open/whole").body(full("hello")).unwrap()).await;
    loop {
        match soon("what the upstream saw", told.recv()).await.unwrap() {
            (path, true) if path == "/open/whole" => return,
            (path, is_whole) => assert!(!is_whole || path == "/open/other", "{path}"),
        }
    }
}

/// `RST_STREAM(NO_ERROR)` for the first stream.
fn reset_without_error() -> Vec<u8> {
    frame(3, 0, 1, &[0; 4])
}

#[tokio::test]
async fn a_request_reset_with_no_error_never_looks_complete() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::start(&resources(&format!("http://{}", listener.local_addr().unwrap()))).await;
    let block = [vec![0x83, 0x86], field(b":path", b"/open/x"), field(b":authority", b"api.test")].concat();
    let mut client = connect(cluster.address(), &[]).await;
    client.write_all(&[frame(HEADERS, END_HEADERS, 1, &block), frame(DATA, 0, 1, b"hello")].concat()).await.unwrap();
    let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b"hello\r\n") {
        seen.push(soon("the first chunk", upstream.read_u8()).await.unwrap());
    }
    client.write_all(&reset_without_error()).await.unwrap();
    let mut rest = Vec::new();
    let _ = soon("the end", upstream.read_to_end(&mut rest)).await;
    assert_eq!(String::from_utf8(rest).unwrap(), "");
}

#[tokio::test]
async fn a_response_reset_with_no_error_is_complete_only_after_end_stream() {
    for (flags, is_whole) in [(0, false), (END_STREAM, true)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = resources(&format!("http://{}", listener.local_addr().unwrap()));
        let cluster = Cluster::start(&text.replace("targets: [", "protocol: http2, targets: [")).await;
        let mut client = Client::connect(cluster.address()).await;
        // The upload stays open, as in a call that the upstream ends early.
        let open_body = StreamBody::new(futures::stream::pending::<Result<Frame<bytes::Bytes>, _>>());
        let request = Request::post("/open/x").body(AnyBody::new(open_body)).unwrap();
        let answering = async {
            let (mut upstream, _) = soon("a connection", listener.accept()).await.unwrap();
            // The client's preface, and empty settings.
            soon("the preface", upstream.read_exact(&mut [0; 24])).await.unwrap();
            upstream.write_all(&frame(4, 0, 0, &[])).await.unwrap();
            until_answered(&mut upstream, 1).await;
            // `:status: 200` is in the static table.
            upstream.write_all(&frame(HEADERS, END_HEADERS, 1, &[0x88])).await.unwrap();
            upstream
        };
        let (response, mut upstream) = tokio::join!(client.send(request), answering);
        upstream.write_all(&[frame(DATA, flags, 1, b"hello"), reset_without_error()].concat()).await.unwrap();
        assert_eq!(soon("the end", response.unwrap().into_body().collect()).await.is_ok(), is_whole);
    }
}

/// Reads frames until a HEADERS frame arrives on stream `id`, or the connection closes.
async fn until_answered(stream: &mut TcpStream, id: u32) {
    let mut head = [0; 9];
    while soon("a frame", stream.read_exact(&mut head)).await.is_ok() {
        let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        if soon("a frame", stream.read_exact(&mut payload)).await.is_err() || (head[3], head[8]) == (HEADERS, id as u8)
        {
            return;
        }
    }
}

#[tokio::test]
async fn malformed_http_2_requests_are_not_forwarded() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let with = |name: &[u8], value: &[u8]| [get_block("/open/bad"), field(name, value)].concat();
    let (method, scheme) = (vec![0x82], vec![0x86]);
    let (path, authority) = (field(b":path", b"/open/bad"), field(b":authority", b"api.test"));
    let blocks = [
        // Connection-specific headers.
        with(b"connection", b"x-a"),
        with(b"transfer-encoding", b"chunked"),
        with(b"keep-alive", b"5"),
        with(b"proxy-connection", b"a"),
        with(b"upgrade", b"h2c"),
        with(b"te", b"gzip"),
        // Names and values that would mean something else in HTTP/1.1.
        with(b"X-Upper", b"a"),
        with(b"x a", b"a"),
        with(b"x:a", b"a"),
        with(b"", b"a"),
        with(b"x-a", b"a\r\nx-b: c"),
        with(b"x-a", b"a\nb"),
        with(b"x-a", b"a\0"),
        with(b"x-a", b" a"),
        with(b"x-a", b"a\t"),
        with(b"host", b"other.test"),
        // Pseudo-headers that are late, repeated, unknown, missing, empty, or valid only in a response.
        [method.clone(), scheme.clone(), field(b"x-a", b"a"), path.clone(), authority.clone()].concat(),
        with(b":path", b"/open/other"),
        with(b":status", b"200"),
        with(b":other", b"a"),
        [scheme.clone(), path.clone(), authority.clone()].concat(),
        [method.clone(), path, authority.clone()].concat(),
        [method.clone(), scheme.clone(), authority.clone()].concat(),
        [method, scheme, field(b":path", b""), authority].concat(),
    ];
    for block in &blocks {
        let mut stream = connect(cluster.address(), &[]).await;
        let bad = frame(HEADERS, END_STREAM | END_HEADERS, 1, block);
        stream.write_all(&[bad, open(3, "/open/good")].concat()).await.unwrap();
        until_answered(&mut stream, 3).await;
    }
    let seen = upstream.seen.lock().unwrap().clone();
    assert!(!seen.is_empty() && seen.iter().all(|request| request.starts_with("GET /open/good ")), "{seen:#?}");
}

#[tokio::test]
async fn white_space_before_a_colon_is_removed_from_responses() {
    let upstream = Canned::start(&[("x", "HTTP/1.1 200 OK\r\nx-a : 1\r\ncontent-length\t: 2\r\n\r\nok")]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let text = lines(cluster.address(), "GET /open/x", "", "").await;
    assert_eq!(fields(&text, &["x-a", "content-length"]), ["x-a: 1", "content-length: 2"]);
    assert!(text.ends_with("\r\n\r\nok"), "{text}");
}

#[tokio::test]
async fn interim_responses_are_not_mistaken_for_the_final_one() {
    let upstream = Canned::start(&[(
        "x",
        "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 102 P\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok",
    )])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    for _ in 0..2 {
        let text = lines(cluster.address(), "GET /open/x", "", "").await;
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with("\r\n\r\nok"), "{text}");
    }
}

#[tokio::test]
async fn bodiless_responses_keep_content_length_only_where_allowed() {
    let upstream = Canned::start(&[
        ("head", "HTTP/1.1 200 OK\r\ncontent-length: 9757\r\n\r\n"),
        ("chunked", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"),
        ("204", "HTTP/1.1 204 No Content\r\ncontent-length: 59\r\n\r\n"),
        ("304", "HTTP/1.1 304 Not Modified\r\netag: \"x\"\r\ncontent-length: 77\r\n\r\n"),
    ])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    for mut client in [Client::connect(cluster.address()).await, http2(cluster.address()).await] {
        for (method, path, expected) in [
            ("HEAD", "head", Some("9757")),
            ("HEAD", "chunked", None),
            ("GET", "204", None),
            ("HEAD", "204", None),
            ("GET", "304", None),
            ("GET", "x", Some("2")),
        ] {
            let uri = format!("/open/{path}");
            let reply = client.ask(Request::builder().method(method).uri(uri).body(full("")).unwrap()).await;
            let length = reply.headers.get("content-length").map(|length| length.to_str().unwrap());
            // A 304 may carry the `Content-Length` that a 200 would have.
            assert!(length == expected || (path == "304" && length == Some("77")), "{method} {path}: {reply:?}");
            assert!(!reply.headers.contains_key("transfer-encoding"), "{method} {path}");
        }
    }
}

#[tokio::test]
async fn via_is_appended_and_max_forwards_is_decremented() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let address = cluster.address();
    lines(address, "GET /open/x", "via: 1.0 fred, 1.1 p.example.net\r\n", "").await;
    assert_eq!(fields(&upstream.last(), &["via"]), ["via: 1.0 fred, 1.1 p.example.net", "via: 1.1 quorate"]);
    http2(address).await.get("/open/x", "").await;
    assert_eq!(fields(&upstream.last(), &["via", "max-forwards"]), ["via: 2.0 quorate"]);
    lines(address, "OPTIONS /open/x", "max-forwards: 3\r\n", "").await;
    assert_eq!(fields(&upstream.last(), &["max-forwards"]), ["max-forwards: 2"]);
    let quiet = resources(&upstream.url).replace("'] } }\nc", "'], remove_headers: [Via] } }\nc");
    let cluster = Cluster::start(&quiet).await;
    lines(cluster.address(), "GET /open/x", "", "").await;
    assert_eq!(fields(&upstream.last(), &["via"]), Vec::<String>::new());
    let before = upstream.seen.lock().unwrap().len();
    let last = lines(address, "OPTIONS /open/x", "max-forwards: 0\r\n", "").await;
    assert!(last.starts_with("HTTP/1.1 204 No Content\r\n"), "{last}");
    assert_eq!(upstream.seen.lock().unwrap().len(), before, "it has come to its last recipient");
    assert!(lines(address, "TRACE /open/x", "max-forwards: 0\r\n", "").await.starts_with("HTTP/1.1 405"));
}

#[tokio::test]
async fn unknown_methods_statuses_and_headers_pass_unchanged() {
    let upstream = Canned::start(&[(
        "x",
        "HTTP/1.1 299 Fine By Me\r\nx-new: a\r\nallow: NEW\r\nx-new: b\r\nwww-authenticate: New a=b\r\nvary: *\r\n\
         date: Tue, 15 Nov 1994 08:12:31 GMT\r\nx-new: c\r\ncontent-length: 0\r\n\r\n",
    )])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let sent =
        "x-new: 1\r\nauthorization: New a=\"b\"\r\nx-new: 2\r\nif-match: \"x\"\r\nrange: lines=1-2\r\nx-new: 3\r\n";
    let names = ["x-new", "authorization", "if-match", "range", "allow", "www-authenticate", "vary", "date"];
    let text = lines(cluster.address(), "NEW-METHOD /open/x?a=%2e%2E/", sent, "").await;
    let last = upstream.last();
    assert!(last.starts_with("NEW-METHOD /open/x?a=%2e%2E/ HTTP/1.1\r\n"), "{last}");
    let sorted = |mut lines: Vec<String>| {
        // The sort is stable: order matters among lines of one name, but not between names.
        lines.sort_by_key(|line| line.split(':').next().unwrap().to_owned());
        lines
    };
    assert_eq!(sorted(fields(&last, &names)), sorted(fields(&format!("{sent}\r\n"), &names)));
    assert!(text.starts_with("HTTP/1.1 299 Fine By Me\r\n"), "{text}");
    let answer =
        "allow: NEW|date: Tue, 15 Nov 1994 08:12:31 GMT|vary: *|www-authenticate: New a=b|x-new: a|x-new: b|x-new: c";
    assert_eq!(sorted(fields(&text, &names)).join("|"), answer);
}

#[tokio::test]
async fn a_response_without_a_date_gets_one() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    for mut client in [Client::connect(cluster.address()).await, http2(cluster.address()).await] {
        assert!(client.get("/open/x", "").await.headers.contains_key("date"));
    }
}

#[tokio::test]
async fn an_h2c_upgrade_is_not_forwarded() {
    let upstream =
        Canned::start(&[("x", "HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\nconnection: upgrade\r\n\r\n")]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let offer = "connection: upgrade, http2-settings\r\nupgrade: h2c\r\nhttp2-settings: AAEAAEAAAAIAAAABAAMAAABk\r\n";
    assert!(lines(cluster.address(), "GET /open/y", offer, "").await.starts_with("HTTP/1.1 200"));
    assert_eq!(fields(&upstream.last(), &["connection", "upgrade", "http2-settings"]), Vec::<String>::new());
    // A 101 is rejected, because the gateway did not offer the upstream an upgrade.
    assert!(lines(cluster.address(), "GET /open/x", offer, "").await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn extra_bytes_after_a_response_reach_no_client() {
    let upstream = Canned::start(&[(
        "x",
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nokHTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\npoison",
    )])
    .await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let mut client = Client::connect(cluster.address()).await;
    for _ in 0..20 {
        assert_eq!(client.get("/open/x", "").await.body, "ok");
        assert_eq!(client.get("/open/y", "").await.body, "ok");
    }
}

#[tokio::test]
async fn no_key_of_ours_reaches_an_upstream() {
    let upstream = Canned::start(&[]).await;
    let mut cluster = Cluster::start(&resources(&upstream.url)).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    let (plain, bearer) = (format!("x-api-key: {key}\r\n"), format!("authorization: Bearer {key}\r\n"));
    for (path, shown) in [
        ("/x", format!("{plain}{bearer}")),
        ("/open/x", format!("{plain}{plain}")),
        ("/open/x", format!("x-api-key: another\r\n{bearer}")),
        ("/open/x", format!("{bearer}{bearer}")),
        ("/open/x", format!("authorization: Token {key}\r\n")),
        ("/open/x", format!("authorization: Bearer another\r\n{bearer}")),
    ] {
        let text = lines(cluster.address(), &format!("GET {path}"), &shown, "").await;
        assert!(text.starts_with("HTTP/1.1 200"), "{shown}: {text}");
        assert!(!upstream.last().contains("qk_"), "{shown}: {}", upstream.last());
        assert_eq!(upstream.last().contains("another"), shown.contains("another"), "what is not ours goes on");
    }
}

#[tokio::test]
async fn claims_of_an_untrusted_client_are_dropped() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let claims = [
        "X-Real-IP",
        "X-Client-IP",
        "Forwarded",
        "X-Forwarded-For",
        "True-Client-IP",
        "CF-Connecting-IP",
        "X-Cluster-Client-IP",
        "Client-IP",
        "Fastly-Client-IP",
        "X-Original-Forwarded-For",
        "X-Remote-Addr",
        "X-Original-Method",
        "X-Original-URI",
        "X-Original-Host",
        "X-Host",
        "X-Envoy-Original-Path",
        "X-Envoy-Internal",
        "Remote-User",
        "X-Consumer-Username",
        "Client-Cert",
        "X-Middleware-Subrequest",
        "WL-Proxy-Client-IP",
        "HTTP_X_FORWARDED_FOR",
        "True_Client_IP",
    ];
    let sent: String = claims.iter().map(|name| format!("{name}: 6.6.6.6\r\n")).collect();
    lines(cluster.address(), "GET /open/x", &sent, "").await;
    assert!(!upstream.last().contains("6.6.6.6"), "{}", upstream.last());
}

#[tokio::test]
async fn a_response_may_have_200_headers_but_not_2000() {
    let upstream = Upstream::start(|request: Request<_>| async move {
        let count: usize = request.uri().path().rsplit('/').next().unwrap().parse().unwrap();
        let answer =
            (0..count).fold(Response::builder(), |answer, number| answer.header("set-cookie", format!("c{number}=1")));
        answer.body(full("ok")).unwrap()
    })
    .await;
    let cluster = Cluster::start(&resources(&upstream.url())).await;
    let mut client = http2(cluster.address()).await;
    let reply = client.get("/open/200", "").await;
    assert_eq!((reply.status.as_u16(), reply.headers.get_all("set-cookie").iter().count()), (200, 200));
    assert_eq!(client.get("/open/2000", "").await.problem(), "502 upstream-unavailable");
}

#[tokio::test]
async fn a_pseudo_header_in_trailers_is_a_stream_error() {
    let upstream = Canned::start(&[]).await;
    let cluster = Cluster::start(&resources(&upstream.url)).await;
    let mut client = connect(cluster.address(), &[]).await;
    // The last pseudo-header enters the compression table, where 0xbe finds it.
    let head =
        [vec![0x83, 0x86], field(b":path", b"/open/x"), b"\x41\x01a".to_vec(), field(b"trailer", b"x-sum")].concat();
    let good = [vec![0x20], field(b"x-sum", b"1")].concat();
    for (id, trailers) in [(1, vec![0x83]), (3, field(b":path", b"/a")), (5, vec![0xbe]), (7, good)] {
        let end = frame(HEADERS, END_HEADERS | END_STREAM, id, &trailers);
        client
            .write_all(&[frame(HEADERS, END_HEADERS, id, &head), frame(DATA, 0, id, b"a"), end].concat())
            .await
            .unwrap();
        let (mut header, mut payload) = ([0; 9], Vec::new());
        while u32::from(header[8]) != id {
            soon("a frame", client.read_exact(&mut header)).await.unwrap();
            payload.resize(usize::from(header[1]) << 8 | usize::from(header[2]), 0);
            soon("a frame", client.read_exact(&mut payload)).await.unwrap();
        }
        // RST_STREAM with PROTOCOL_ERROR.
        assert_eq!(header[3] == 3 && payload == [0, 0, 0, 1], id != 7, "{header:?}");
    }
    assert_eq!(upstream.seen.lock().unwrap().len(), 1);
    assert!(upstream.last().ends_with("\r\n0\r\nx-sum: 1\r\n\r\n"), "{}", upstream.last());
}
