//! Tests of the request writer: the bytes that it writes, and how hyper's server parses them.

use super::*;
use futures::task::noop_waker;
use http_body::Frame as BodyFrame;
use http_body_util::BodyExt;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::{collections::VecDeque, convert::Infallible, sync::Arc};
use tokio::io::AsyncWriteExt;

/// A body that returns `Pending` once before each frame.
struct Slow {
    frames: VecDeque<BodyFrame<Bytes>>,
    is_asked: bool,
    /// Whether `is_end_stream` reports the end right after the last frame.
    tells: bool,
}

impl Slow {
    fn new(pieces: &[Vec<u8>], trailers: Option<HeaderMap>, tells: bool) -> Self {
        let data = pieces.iter().map(|piece| BodyFrame::data(Bytes::copy_from_slice(piece)));
        Self { frames: data.chain(trailers.map(BodyFrame::trailers)).collect(), is_asked: false, tells }
    }
}

impl Body for Slow {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, Infallible>>> {
        self.is_asked = !self.is_asked;
        if self.is_asked {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(self.frames.pop_front().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.tells && self.frames.is_empty()
    }
}

/// A writer that accepts at most `room` bytes per write.
struct Taker {
    room: usize,
    taken: Vec<u8>,
    writes: usize,
}

impl AsyncWrite for Taker {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = bytes.len().min(self.room);
        self.taken.extend_from_slice(&bytes[..count]);
        self.writes += 1;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn send<B: Body<Data = Bytes> + Unpin>(
    writer: &mut RequestWriter<B>,
    request: Request<B>,
    room: usize,
) -> Result<(String, usize), SendError> {
    let mut taker = Taker { room, taken: Vec::new(), writes: 0 };
    let (mut head, body) = request.into_parts();
    writer.begin(&(&mut head).into(), body);
    let waker = noop_waker();
    loop {
        if let Poll::Ready(sent) = writer.poll_send(&mut taker, &mut Context::from_waker(&waker)) {
            return sent.map(|()| (String::from_utf8_lossy(&taker.taken).into_owned(), taker.writes));
        }
    }
}

fn full(text: &'static str) -> http_body_util::Full<Bytes> {
    http_body_util::Full::new(Bytes::from_static(text.as_bytes()))
}

#[test]
fn a_head_and_a_short_body_take_one_write() {
    let mut writer = RequestWriter::new(false);
    let request = || Request::post("/a?b").header("host", "c");
    let text = "POST /a?b HTTP/1.1\r\nhost: c\r\ncontent-length: 5\r\n\r\nhello".to_owned();
    let length = request().header("content-length", "5").body(full("hello")).unwrap();
    assert_eq!(send(&mut writer, length, usize::MAX), Ok((text, 1)));
    let text = "POST /a?b HTTP/1.1\r\nhost: c\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n".to_owned();
    assert_eq!(send(&mut writer, request().body(full("hello")).unwrap(), usize::MAX), Ok((text, 1)));
    let mut writer = RequestWriter::new(true);
    let text = "POST /a?b HTTP/1.1\r\nHost: c\r\nX-A-B: d\r\n\r\n".to_owned();
    assert_eq!(send(&mut writer, request().header("x-a-b", "d").body(full("")).unwrap(), usize::MAX), Ok((text, 1)));
}

#[test]
fn framing_headers_match_the_body() {
    let mut writer = RequestWriter::new(false);
    let mut framing = |fields: &[(&str, &str)], body| {
        let request = fields.iter().fold(Request::post("/"), |request, (name, value)| request.header(*name, *value));
        let (text, _) = send(&mut writer, request.body(full(body)).unwrap(), usize::MAX)?;
        Ok::<_, SendError>(text.strip_prefix("POST / HTTP/1.1\r\n").unwrap().to_owned())
    };
    let chunked = "transfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n".to_owned();
    assert_eq!(framing(&[("transfer-encoding", "gzip")], "ok"), Ok(chunked.clone()));
    assert_eq!(framing(&[("content-length", "+2")], "ok"), Ok(chunked));
    let both = [("content-length", "2"), ("transfer-encoding", "chunked")];
    assert_eq!(framing(&both, "ok"), Ok("content-length: 2\r\n\r\nok".to_owned()));
    assert_eq!(framing(&both, ""), Ok("\r\n".to_owned()));
    assert_eq!(framing(&[("content-length", "0")], ""), Ok("content-length: 0\r\n\r\n".to_owned()));
    assert_eq!(framing(&[("content-length", "3")], "ok"), Err(SendError::Body));
    assert_eq!(framing(&[("content-length", "1")], "ok"), Err(SendError::Body));
}

#[test]
fn a_reused_writer_sends_nothing_of_the_previous_request() {
    let mut writer = RequestWriter::new(false);
    for path in ["/one", "/two"] {
        let (sent, _) = send(&mut writer, Request::get(path).header("x-a", "b").body(full("")).unwrap(), 7).unwrap();
        assert_eq!(sent, format!("GET {path} HTTP/1.1\r\nx-a: b\r\n\r\n"));
    }
}

/// A socket whose buffer is full after every write.
struct Congested {
    taker: Taker,
    is_full: bool,
}

impl AsyncWrite for Congested {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.is_full = !self.is_full;
        if self.is_full { Pin::new(&mut self.taker).poll_write(cx, bytes) } else { Poll::Pending }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[test]
fn a_chunk_is_closed_before_the_next_begins_when_the_socket_is_full() {
    let long = "a".repeat(0x2000);
    let frames = [long.clone(), "hello".to_owned()].map(|text| Ok::<_, Infallible>(BodyFrame::data(Bytes::from(text))));
    let body = http_body_util::StreamBody::new(futures::stream::iter(frames));
    let (mut head, body) = Request::post("/").body(body).unwrap().into_parts();
    let mut writer = RequestWriter::new(false);
    writer.begin(&(&mut head).into(), body);
    let mut socket = Congested { taker: Taker { room: usize::MAX, taken: Vec::new(), writes: 0 }, is_full: false };
    let waker = noop_waker();
    while writer.poll_send(&mut socket, &mut Context::from_waker(&waker)).is_pending() {}
    assert_eq!(
        String::from_utf8(socket.taker.taken).unwrap().replace(&long, "LONG"),
        "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n2000\r\nLONG\r\n5\r\nhello\r\n0\r\n\r\n"
    );
}

/// The body and trailers of each request that hyper's server parses from these bytes.
async fn received(bytes: Vec<u8>) -> Vec<(Bytes, Option<HeaderMap>)> {
    let found = Arc::new(Mutex::new(Vec::new()));
    let service = service_fn(|request: Request<Incoming>| {
        let found = Arc::clone(&found);
        async move {
            let body = request.into_body().collect().await.unwrap();
            let trailers = body.trailers().cloned();
            found.lock().push((body.to_bytes(), trailers));
            Ok::<_, Infallible>(Response::new(full("")))
        }
    });
    let (near, mut far) = tokio::io::duplex(bytes.len() + 4096);
    far.write_all(&bytes).await.unwrap();
    far.shutdown().await.unwrap();
    let _ = http1::Builder::new().half_close(true).serve_connection(TokioIo::new(near), service).await;
    std::mem::take(&mut found.lock())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn hyper_reads_what_was_sent(
        pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..6000), 0..5),
        has_trailers in any::<bool>(),
        tells in any::<bool>(),
        has_length in any::<bool>(),
        room in prop_oneof![1..50_usize, 1000..9000_usize],
    ) {
        let whole = pieces.concat();
        let trailers: HeaderMap = [("x-sum", "1"), ("x-other", "2")]
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .into_iter()
            .collect();
        let has_trailers = has_trailers && !has_length;
        let body = Slow::new(&pieces, has_trailers.then_some(trailers), tells);
        let mut request = Request::post("/").header("trailer", "X-Sum");
        if has_length {
            request = request.header("content-length", whole.len());
        }
        let mut taker = Taker { room, taken: Vec::new(), writes: 0 };
        let mut writer = RequestWriter::new(false);
        writer.begin(&(&mut request.body(()).unwrap().into_parts().0).into(), body);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let sent = runtime.block_on(std::future::poll_fn(|cx| writer.poll_send(&mut taker, cx)));
        prop_assert_eq!(sent, Ok(()));
        prop_assert!(writer.keeps_alive());
        let read = runtime.block_on(received(taker.taken));
        prop_assert_eq!(read.len(), 1);
        prop_assert_eq!(&read[0].0, &whole);
        let trailers = read[0].1.as_ref().map_or(0, |trailers| trailers.len());
        prop_assert_eq!(trailers, usize::from(has_trailers), "only what was announced");
    }
}
