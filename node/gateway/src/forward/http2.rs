//! HTTP/2 to upstreams. Requests share connections, so the pool counts requests, not connections, and divides those
//! among clients. Every request is in HTTP/1.1 form until a target is chosen.
//!
//! One task reads and writes each connection. A request's own task queues its frames and takes those of its response,
//! so the requests that are ready together leave in one write.

mod upload;

use super::{UpstreamHead, body::UploadBody, http1::BrokenResponse, pool::SendFailure};
use crate::io::{
    gathered_writer::GatheredWriter,
    http2_stream::{Http2Receiver, Http2Sender, prepare_headers},
    silence,
};
use bytes::Bytes;
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use http::{Method, Request, Response, Uri, Version, header, uri::Scheme};
use http_body::{Body as _, Frame, SizeHint};
use reasons::Reason;
use resources::compile::CompiledTarget;
use std::{
    os::fd::RawFd,
    pin::{Pin, pin},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, SemaphorePermit, oneshot},
    task::AbortHandle,
    time::timeout,
};
use upload::Http2Upload;

/// Maximum concurrent requests per connection, unless the upstream allows fewer. More requests open another connection.
const STREAMS_MAX: usize = 100;
/// Flow-control window per response: what an upstream may send before the client has taken it.
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// Flow-control window per connection. It covers all streams, so that stalled clients cannot block the others.
const CONNECTION_WINDOW_BYTES: u32 = 100 * STREAM_WINDOW_BYTES;
/// Maximum size of a response head.
const HEAD_BYTES_MAX: u32 = 128 * 1024;
/// Maximum send buffer per request.
const SEND_BYTES_MAX: usize = 128 * 1024;

/// The connections of one worker to one target.
#[derive(Default)]
pub(super) struct SharedConnections(Vec<SharedConnection>);

struct SharedConnection {
    /// Has one reference per request in flight, plus this one.
    link: Arc<Http2Link>,
    used_us: u64,
    /// The time after which the connection takes no new requests.
    ends_us: u64,
}

/// What the users of a connection share. The connection closes when this is dropped and its streams have ended. Its
/// task updates `streams`, `is_closed` and `writes` after each poll.
struct Http2Link {
    /// Never sends a request itself: a handle that has taken the last free stream rejects the next request.
    requests: SendRequest<Bytes>,
    /// How many requests the connection may carry at once.
    streams: AtomicUsize,
    /// Whether the connection takes no more requests: it has ended, or the upstream has sent GOAWAY.
    is_closed: AtomicBool,
    /// See [`GatheredWriter::writes`].
    writes: AtomicU64,
    /// Whether a request has begun.
    is_used: AtomicBool,
    /// The TCP socket. The connection's task owns it, so it is valid only until `is_closed` is set.
    socket: Option<RawFd>,
}

impl Http2Link {
    fn is_silent(&self) -> bool {
        !self.is_closed.load(Relaxed) && self.socket.is_some_and(silence::is_silent)
    }
}

/// A handle to a shared connection, not yet paired with a pool permit.
pub(crate) struct SharedSender(Arc<Http2Link>);

/// Sends one request over a shared connection, and reads its response.
pub(crate) struct StreamSender {
    link: Arc<Http2Link>,
    stage: ExchangeStage,
    /// Whether the upstream has announced that the connection takes no more requests.
    is_going_away: bool,
    /// The first piece of the response body, if [`Self::take_whole`] found that more follows.
    first: Option<Bytes>,
}

enum ExchangeStage {
    /// The request has not begun, or has failed.
    Idle,
    /// The connection did not accept the request.
    Unsent(UploadBody),
    /// Waiting for the response head. `writes` is the connection's count when the request began.
    Asking { response: ResponseFuture, upload: Option<Http2Upload>, writes: u64 },
    /// Reading the response body. `upload` is the task that sends the rest of the request.
    Reading { body: Http2Receiver, upload: Option<AbortHandle> },
}

impl SharedConnections {
    /// Finds the busiest connection with a free stream, so that the others can go idle and close.
    pub(crate) fn find(&mut self, now_us: u64, idle_max_us: u64) -> Option<SharedSender> {
        self.close_idle(now_us, idle_max_us);
        let count = |shared: &&mut SharedConnection| Arc::strong_count(&shared.link);
        let with_room = self.0.iter_mut().filter(|shared| count(shared) <= shared.link.streams.load(Relaxed));
        let shared = with_room.max_by_key(count)?;
        shared.used_us = now_us;
        Some(SharedSender(Arc::clone(&shared.link)))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the connections that are closed, too old, or idle for too long.
    pub(super) fn close_idle(&mut self, now_us: u64, idle_max_us: u64) {
        self.0.retain(|shared| {
            let is_idle = Arc::strong_count(&shared.link) == 1;
            let is_old = is_idle && now_us.saturating_sub(shared.used_us) > idle_max_us;
            !shared.link.is_closed.load(Relaxed) && shared.ends_us > now_us && !is_old
        });
    }

    /// Drops the idle connections that have taken no request since `since_us`.
    pub(super) fn close_unused(&mut self, since_us: u64) {
        self.0.retain(|shared| Arc::strong_count(&shared.link) > 1 || shared.used_us > since_us);
    }

    /// Gives the connections that have gone silent no new requests. Returns whether there were any.
    pub(super) fn retire_silent(&mut self) -> bool {
        self.0.extract_if(.., |shared| shared.link.is_silent()).count() > 0
    }

    pub(super) fn add(&mut self, sender: &SharedSender, now_us: u64, ends_us: u64) {
        self.0.push(SharedConnection { link: Arc::clone(&sender.0), used_us: now_us, ends_us });
    }

    /// Gives a connection no new requests. Those in flight continue.
    pub(super) fn retire(&mut self, sender: &StreamSender) {
        self.0.retain(|shared| !Arc::ptr_eq(&shared.link, &sender.link));
    }
}

/// Limits how many connections to a target are opened at once, so that concurrent requests share them.
pub(super) struct Handshakes {
    turns: Semaphore,
    /// The permits of `turns`, including those in use.
    count: AtomicUsize,
}

impl Default for Handshakes {
    fn default() -> Self {
        Self { turns: Semaphore::new(1), count: AtomicUsize::new(1) }
    }
}

impl Handshakes {
    /// Waits for a turn to open a connection.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.acquire().await.ok()
    }

    /// Allows as many handshakes as provide [`STREAMS_MAX`] streams on connections like this one. If connections with
    /// few streams were opened one by one, a burst of requests would run into the connect timeout.
    pub(super) fn fit(&self, sender: &SharedSender) {
        let wanted = STREAMS_MAX / sender.0.streams.load(Relaxed).max(1);
        self.turns.add_permits(wanted.saturating_sub(self.count.fetch_max(wanted, Relaxed)));
    }
}

impl StreamSender {
    pub(crate) fn new(shared: SharedSender) -> Self {
        Self { link: shared.0, stage: ExchangeStage::Idle, is_going_away: false, first: None }
    }

    pub(super) const fn is_going_away(&self) -> bool {
        self.is_going_away
    }

    pub(super) fn is_closed(&self) -> bool {
        self.link.is_closed.load(Relaxed)
    }

    pub(super) fn is_silent(&self) -> bool {
        self.link.is_silent()
    }

    /// Queues the request head. [`Self::poll_answer`] sends the body.
    pub(crate) fn begin(&mut self, head: &UpstreamHead<'_>, body: UploadBody, target: Option<&CompiledTarget>) {
        let is_complete = body.is_end_stream();
        let is_first = !self.link.is_used.load(Relaxed);
        self.link.is_used.store(true, Relaxed);
        let request = request_of(head, body.size_hint().exact(), target, is_first);
        let mut requests = self.link.requests.clone();
        self.stage = match requests.send_request(request, is_complete) {
            Ok((response, stream)) => {
                let upload =
                    (!body.is_empty()).then(|| Http2Upload::new(Http2Sender::of_request(stream), body, is_complete));
                ExchangeStage::Asking { response, upload, writes: self.link.writes.load(Relaxed) }
            }
            Err(_) if has_failed(&mut requests) => {
                self.is_going_away = true;
                ExchangeStage::Unsent(body)
            }
            Err(_) => ExchangeStage::Idle,
        };
    }

    pub(super) fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<()>, SendFailure>> {
        let answered = match &mut self.stage {
            ExchangeStage::Asking { response, upload, .. } => {
                let is_intact = upload.as_mut().is_none_or(|upload| upload.advance(cx));
                match Pin::new(response).poll(cx) {
                    Poll::Pending if is_intact => return Poll::Pending,
                    Poll::Pending => None,
                    Poll::Ready(answered) => Some(answered),
                }
            }
            _ => None,
        };
        // Dropping the handles of an open stream resets it.
        Poll::Ready(match (std::mem::replace(&mut self.stage, ExchangeStage::Idle), answered) {
            (ExchangeStage::Asking { upload, .. }, Some(Ok(response))) => {
                let (head, body) = response.into_parts();
                let upload = upload.and_then(|upload| upload.release(&self.link));
                self.stage = ExchangeStage::Reading { body: Http2Receiver::new(body, &head.headers), upload };
                Ok(Response::from_parts(head, ()))
            }
            (ExchangeStage::Asking { upload, writes, .. }, Some(Err(error))) => {
                Err(self.failure(&error, upload, writes))
            }
            (ExchangeStage::Unsent(body), _) => Err(SendFailure::NotSent(body)),
            _ => Err(SendFailure::Broken),
        })
    }

    /// Decides whether the upstream may have processed a request that ended with this error.
    #[cold]
    fn failure(&mut self, error: &h2::Error, upload: Option<Http2Upload>, writes: u64) -> SendFailure {
        // The upstream did not process a stream that it refused, or one above the last id of its GOAWAY (RFC 9113,
        // 8.7). h2 reports a GOAWAY only to those streams.
        self.is_going_away = error.is_remote() && error.is_go_away();
        let is_refused = error.is_remote() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
        let is_unwritten = self.is_closed() && self.link.writes.load(Relaxed) == writes;
        if !(self.is_going_away || is_refused || is_unwritten) {
            return SendFailure::Broken;
        }
        upload
            .map_or(Some(UploadBody::empty()), Http2Upload::take_back)
            .map_or(SendFailure::Broken, SendFailure::NotSent)
    }

    /// Takes the response body, if it has a length and arrived with the head in one piece, without trailers.
    pub(super) fn take_whole(&mut self) -> Option<Bytes> {
        let ExchangeStage::Reading { body, .. } = &mut self.stage else { return None };
        // Trailers cannot be next, and an error is reported again by the next poll.
        if body.bytes_left()? > 0
            && let Poll::Ready(Some(Ok(frame))) = body.poll_frame(&mut Context::from_waker(Waker::noop()))
        {
            self.first = frame.into_data().ok();
        }
        body.is_over().then(|| self.first.take().unwrap_or_default())
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BrokenResponse>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        match &mut self.stage {
            ExchangeStage::Reading { body, .. } => body.poll_frame(cx).map_err(|_| BrokenResponse),
            _ => Poll::Ready(None),
        }
    }

    pub(super) const fn is_over(&self) -> bool {
        match &self.stage {
            ExchangeStage::Reading { body, .. } => body.is_over(),
            _ => true,
        }
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        let ExchangeStage::Reading { body, .. } = &self.stage else { return SizeHint::default() };
        let first = self.first.as_ref().map_or(0, |first| first.len() as u64);
        body.bytes_left().map_or_else(SizeHint::default, |left| SizeHint::with_exact(left.saturating_add(first)))
    }
}

impl Drop for StreamSender {
    /// An upload outlives only a complete response. Otherwise it would keep the stream from being reset.
    fn drop(&mut self) {
        if let ExchangeStage::Reading { body, upload: Some(upload) } = &self.stage
            && !body.is_over()
        {
            upload.abort();
        }
    }
}

/// Starts HTTP/2 on a connection, and waits up to `patience` for the upstream's stream limit. The connection closes when
/// its last sender is dropped.
pub(super) async fn handshake<S>(stream: S, socket: Option<RawFd>, patience: Duration) -> Result<SharedSender, Reason>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let stream = GatheredWriter::new(stream);
    let (requests, connection) = Builder::new()
        // No stream is opened until the upstream's SETTINGS arrive.
        .initial_max_send_streams(0)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .enable_push(false)
        .handshake(stream.share())
        .await
        .map_err(|_| Reason::ClosedAtOnce)?;
    let (streams, is_closed, writes) = (AtomicUsize::new(STREAMS_MAX), AtomicBool::new(false), AtomicU64::new(0));
    let link = Arc::new(Http2Link { requests, streams, is_closed, writes, is_used: AtomicBool::new(false), socket });
    let (tell, told) = oneshot::channel();
    tokio::spawn(drive(Box::new(connection), stream, Arc::downgrade(&link), tell));
    // A server that is slow to accept the connection has not failed: requests wait for it under their own timeout.
    if let Ok(Err(_)) = timeout(patience, told).await {
        return Err(Reason::ClosedAtOnce);
    }
    Ok(SharedSender(link))
}

/// Reads and writes a connection to its end. Sends on `tell` when the upstream first allows a stream.
///
/// The requests that a poll wakes run after it, on the same thread, so they find `link` up to date.
async fn drive<S>(
    mut connection: Box<Connection<GatheredWriter<S>, Bytes>>,
    stream: GatheredWriter<S>,
    link: Weak<Http2Link>,
    tell: oneshot::Sender<()>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut tell = Some(tell);
    let mut driving = pin!(stream.share().drive(Pin::new(&mut connection)));
    std::future::poll_fn(|cx| {
        let polled = driving.as_mut().poll(cx);
        let Some(link) = link.upgrade() else { return polled };
        link.writes.store(stream.writes(), Relaxed);
        if polled.is_ready() || has_failed(&mut link.requests.clone()) {
            link.is_closed.store(true, Relaxed);
            tell = None;
            return polled;
        }
        let allowed = link.requests.current_max_send_streams();
        if allowed > 0 || tell.is_none() {
            link.streams.store(allowed.min(STREAMS_MAX), Relaxed);
            let _ = tell.take().map(|tell| tell.send(()));
        }
        polled
    })
    .await;
}

/// Whether a connection can open no more streams: it has ended, has received GOAWAY, or has run out of stream ids.
fn has_failed(requests: &mut SendRequest<Bytes>) -> bool {
    matches!(requests.poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}

/// A request head in HTTP/2 form: the host moves into the URI, and hop-by-hop headers are removed (RFC 9113, 8.2.2 and
/// 8.3.1). `length` is that of the body, if it is known.
fn request_of(
    head: &UpstreamHead<'_>,
    length: Option<u64>,
    target: Option<&CompiledTarget>,
    is_first: bool,
) -> Request<()> {
    let mut headers = head.headers.clone();
    let host = headers.remove(header::HOST);
    let present = prepare_headers(&mut headers, is_first);
    let expects_body = !matches!(*head.method, Method::GET | Method::HEAD | Method::DELETE);
    if let Some(length) = length.filter(|length| !present.content_length && (*length > 0 || expects_body)) {
        headers.insert(header::CONTENT_LENGTH, length.into());
    }
    let mut uri = head.uri.clone().into_parts();
    uri.scheme = Some(if target.is_some_and(|target| target.tls.is_some()) { Scheme::HTTPS } else { Scheme::HTTP });
    let mut hosts = host.iter().chain(target.map(|target| &target.authority));
    uri.authority = hosts.find_map(|host| host.as_bytes().try_into().ok());
    let mut request = Request::new(());
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = headers;
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{client_body::ClientBody, uploads::ConnectionUploads};
    use resources::document::Target;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    fn target() -> CompiledTarget {
        CompiledTarget::with_ca(&Target::read("http://10.0.0.5:8080").unwrap(), None).unwrap()
    }

    #[test]
    fn host_becomes_the_authority_and_hop_by_hop_headers_are_removed() {
        let request = Request::get("/a?b=c").header("host", "api.example.com").header("te", "trailers");
        let request = request.header("connection", "te").header("transfer-encoding", "chunked");
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let request = request_of(&(&mut parts).into(), None, Some(&target()), false);
        assert_eq!(request.uri(), "http://api.example.com/a?b=c");
        assert_eq!(format!("{:?}", request.headers()), r#"{"te": "trailers"}"#);
    }

    #[test]
    fn a_known_length_is_declared_unless_the_method_expects_no_body() {
        let declared = |method: Method, length| {
            let (mut parts, ()) = Request::builder().method(method).body(()).unwrap().into_parts();
            let request = request_of(&(&mut parts).into(), length, Some(&target()), false);
            request.headers().get("content-length").map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(declared(Method::GET, Some(0)), None);
        assert_eq!(declared(Method::GET, Some(3)).unwrap(), "3");
        assert_eq!(declared(Method::POST, Some(0)).unwrap(), "0");
        assert_eq!(declared(Method::POST, None), None);
    }

    /// A connection whose handshake is over, and the upstream's end of it.
    async fn connected() -> (StreamSender, DuplexStream) {
        let (ours, mut upstream) = duplex(4096);
        upstream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let sender = StreamSender::new(handshake(ours, None, Duration::from_secs(30)).await.unwrap());
        assert!(upstream.read(&mut [0; 4096]).await.unwrap() > 0);
        (sender, upstream)
    }

    #[tokio::test]
    async fn a_short_request_leaves_in_one_write() {
        let (mut sender, mut upstream) = connected().await;
        let before = sender.link.writes.load(Relaxed);
        let client = (Arc::new(ConnectionUploads::new(Arc::default())), None);
        let body = UploadBody::new(ClientBody::Whole("message".into()), Arc::default(), 100, client, None, None);
        let (mut parts, ()) = Request::post("/").body(()).unwrap().into_parts();
        sender.begin(&(&mut parts).into(), body, Some(&target()));
        assert!(sender.poll_answer(&mut Context::from_waker(Waker::noop())).is_pending());
        let mut written = Vec::with_capacity(4096);
        upstream.read_buf(&mut written).await.unwrap();
        assert!(written.ends_with(b"message"), "{written:?}");
        assert_eq!(sender.link.writes.load(Relaxed), before + 1);
    }

    #[tokio::test]
    async fn a_request_counts_as_unsent_only_if_the_connection_closed_before_it_was_written() {
        for is_written in [false, true] {
            let (mut sender, mut upstream) = connected().await;
            let (mut parts, ()) = Request::post("/").body(()).unwrap().into_parts();
            sender.begin(&(&mut parts).into(), UploadBody::empty(), Some(&target()));
            if is_written {
                assert!(upstream.read(&mut [0; 4096]).await.unwrap() > 0);
            }
            drop(upstream);
            let failure = std::future::poll_fn(|cx| sender.poll_answer(cx)).await.err().unwrap();
            assert_eq!(matches!(failure, SendFailure::NotSent(_)), !is_written);
            assert!(sender.is_closed());
        }
    }
}
