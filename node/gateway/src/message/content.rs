//! The body of a response, wherever it comes from. A reader cannot tell whether an earlier reader has buffered, decoded
//! or replaced it.

use crate::{
    forward::{UpstreamBody, upstream_body::ContentError},
    io::held::HeldBytes,
};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, Response, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use std::{
    pin::Pin,
    task::{Context, Poll},
};

/// A body in memory is passed on in chunks of this size. Other requests can run between two chunks.
const PIECE_BYTES: usize = 64 * 1024;
/// Headers that describe the exact bytes of a body.
const OF_BYTES: [HeaderName; 6] = [
    header::ACCEPT_RANGES,
    header::CONTENT_LENGTH,
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("content-md5"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("repr-digest"),
];

/// The body of a response. The default is empty.
pub(crate) struct ResponseContent(ContentSource);

enum ContentSource {
    Upstream(UpstreamBody),
    Whole(Bytes),
    Buffered(Box<BufferedContent>),
    Stream(Box<dyn Body<Data = Bytes, Error = ContentError> + Send + Unpin>),
}

/// The buffered start of a body, followed by the rest.
struct BufferedContent {
    start: Bytes,
    /// The trailers or the error that ended the buffering.
    last: Option<Result<Frame<Bytes>, ContentError>>,
    rest: ResponseContent,
    held: HeldBytes,
}

/// Reads or changes a body while it streams.
pub(crate) trait BodyTransform: Send {
    /// Takes the next chunk, and returns the output that is ready.
    fn push(&mut self, data: Bytes, is_last: bool) -> Result<Bytes, ContentError>;

    /// Whether the output can differ from the input. The body then loses its length and its trailers.
    fn changes_bytes(&self) -> bool {
        true
    }
}

/// Removes the headers that become wrong when the bytes of a body change.
pub(crate) fn remove_body_headers(headers: &mut HeaderMap) {
    for name in &OF_BYTES {
        headers.remove(name);
    }
}

/// Adds a request header to `Vary`, unless that covers it already.
pub(crate) fn add_vary(headers: &mut HeaderMap, request_header: HeaderName) {
    if !varies_on(headers, &request_header) {
        headers.append(header::VARY, request_header.into());
    }
}

/// Whether a response's `Vary` covers a request header.
fn varies_on(headers: &HeaderMap, request_header: &HeaderName) -> bool {
    let mut names = headers.get_all(header::VARY).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    names.any(|name| name.trim_ascii() == b"*" || name.trim_ascii().eq_ignore_ascii_case(request_header.as_ref()))
}

/// Drops a body and the headers that describe it, keeping the rest of the head.
pub(crate) fn drop_body<B: Default>(response: &mut Response<B>) {
    remove_body_headers(response.headers_mut());
    for name in [header::CONTENT_ENCODING, header::CONTENT_TYPE, header::ETAG, header::TRAILER] {
        response.headers_mut().remove(name);
    }
    *response.body_mut() = B::default();
}

/// Waits for the first byte of a body without a length, so that `is_end_stream` tells an empty one in every framing.
pub(crate) async fn find_empty_body(response: &mut Response<ResponseContent>, held: HeldBytes) {
    let is_known = response.body().is_end_stream() || response.headers().contains_key(header::CONTENT_LENGTH);
    if !is_known && matches!(response.body_mut().peek(0, held).await, Ok((_, true))) {
        *response.body_mut() = ResponseContent::default();
    }
}

impl ResponseContent {
    pub(crate) const fn upstream(body: UpstreamBody) -> Self {
        Self(ContentSource::Upstream(body))
    }

    pub(crate) const fn whole(bytes: Bytes) -> Self {
        Self(ContentSource::Whole(bytes))
    }

    /// A body that was made for this response, and so counts against the budget until it is sent.
    pub(crate) fn held(start: Bytes, mut held: HeldBytes) -> Result<Self, ContentError> {
        if !held.grow_to(start.len()) {
            return Err(ContentError::NoRoom);
        }
        Ok(Self(ContentSource::Buffered(Box::new(BufferedContent { start, last: None, rest: Self::default(), held }))))
    }

    pub(crate) fn stream(body: impl Body<Data = Bytes, Error = ContentError> + Send + Unpin + 'static) -> Self {
        Self(ContentSource::Stream(Box::new(body)))
    }

    /// Whether the content is these very bytes, and not only equal ones.
    pub(crate) fn is(&self, bytes: &Bytes) -> bool {
        matches!(&self.0, ContentSource::Whole(own) if std::ptr::eq::<[u8]>(&**own, &**bytes))
    }

    /// The upstream's body, if the content comes directly from it.
    pub(crate) const fn unbuffered(&mut self) -> Option<&mut UpstreamBody> {
        if let ContentSource::Upstream(body) = &mut self.0 { Some(body) } else { None }
    }

    /// Returns the first `bytes_max` bytes, and whether they are the whole body. Consumes nothing, even if it fails.
    pub(crate) async fn peek(&mut self, bytes_max: u64, held: HeldBytes) -> Result<(Bytes, bool), ContentError> {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let mut buffered = match std::mem::take(self) {
            Self(ContentSource::Buffered(buffered)) => buffered,
            rest => Box::new(BufferedContent { start: Bytes::new(), last: None, rest, held }),
        };
        let filled = buffered.fill(bytes_max).await;
        let start = buffered.start.clone();
        self.0 = ContentSource::Buffered(buffered);
        filled.map(|()| (start.slice(..start.len().min(bytes_max)), start.len() <= bytes_max))
    }
}

impl Default for ResponseContent {
    fn default() -> Self {
        Self::whole(Bytes::new())
    }
}

impl BufferedContent {
    /// Reads until the body ends or exceeds `bytes_max`.
    async fn fill(&mut self, bytes_max: usize) -> Result<(), ContentError> {
        // Frames are copied, because each would keep its whole read buffer alive.
        let mut start = BytesMut::from(std::mem::take(&mut self.start));
        while self.held.grow_to(start.len()) && start.len() <= bytes_max && !self.rest.is_end_stream() {
            match self.rest.frame().await {
                Some(Ok(frame)) if frame.is_data() => start.extend(frame.into_data().ok()),
                last => (self.last, self.rest) = (last, ResponseContent::default()),
            }
        }
        self.start = start.freeze();
        match self.last {
            Some(Err(error)) => Err(error),
            _ if !self.held.grow_to(self.start.len()) => Err(ContentError::NoRoom),
            _ => Ok(()),
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        if let Some(next) = next_piece(&mut self.start).or_else(|| self.last.take()) {
            return Poll::Ready(Some(next));
        }
        // The rest may stream for hours.
        self.held.release();
        Pin::new(&mut self.rest).poll_frame(cx)
    }

    #[inline(never)]
    fn is_end_stream(&self) -> bool {
        self.start.is_empty() && self.last.is_none() && self.rest.is_end_stream()
    }

    #[inline(never)]
    fn size_hint(&self) -> SizeHint {
        // A length would leave no place for trailers, and would make a broken body look complete.
        let rest = self.rest.size_hint().exact().filter(|_| self.last.is_none());
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest.saturating_add(self.start.len() as u64)))
    }
}

fn next_piece(bytes: &mut Bytes) -> Option<Result<Frame<Bytes>, ContentError>> {
    (!bytes.is_empty()).then(|| Ok(Frame::data(bytes.split_to(bytes.len().min(PIECE_BYTES)))))
}

impl Body for ResponseContent {
    type Data = Bytes;
    type Error = ContentError;

    #[inline]
    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        match &mut self.get_mut().0 {
            ContentSource::Upstream(body) => Pin::new(body).poll_frame(cx),
            ContentSource::Whole(bytes) => Poll::Ready(next_piece(bytes)),
            ContentSource::Buffered(buffered) => buffered.poll_frame(cx),
            ContentSource::Stream(body) => Pin::new(&mut **body).poll_frame(cx),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match &self.0 {
            ContentSource::Upstream(body) => body.is_end_stream(),
            ContentSource::Whole(bytes) => bytes.is_empty(),
            ContentSource::Buffered(buffered) => buffered.is_end_stream(),
            ContentSource::Stream(body) => body.is_end_stream(),
        }
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            ContentSource::Upstream(body) => body.size_hint(),
            ContentSource::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            ContentSource::Buffered(buffered) => buffered.size_hint(),
            ContentSource::Stream(body) => body.size_hint(),
        }
    }
}
