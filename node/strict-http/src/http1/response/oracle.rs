//! Compares our response parser with hyper's client. For tests and fuzzing only.

use super::{ResponseBodyReader, ResponseHead, ResponsePiece, ResponseReader};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, StatusCode, Version};
use http_body_util::{BodyExt, Empty};
use hyper::{client::conn::http1, ext::ReasonPhrase};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker},
};

/// The response to one request, as a parser understood it.
#[derive(Debug, PartialEq, Eq)]
pub struct UnderstoodResponse {
    /// HTTP/1.1 or HTTP/1.0.
    pub version: Version,
    /// The status code. Never 1xx, except for 101.
    pub status: StatusCode,
    /// The reason phrase, if it is not the standard one.
    pub reason: Option<Vec<u8>>,
    /// The headers, in their original order.
    pub headers: HeaderMap,
    /// The body and its trailers. `None` if the body is incomplete.
    pub body: Option<(Vec<u8>, Option<HeaderMap>)>,
}

/// Parses `bytes` with our parser. They arrive in `pieces` of these lengths, followed by the rest and then EOF. `None`
/// if the parser accepts no response.
pub fn read(bytes: &[u8], is_bare: bool, pieces: &[usize]) -> Option<UnderstoodResponse> {
    let mut lengths = pieces.iter().copied().filter(|length| *length > 0);
    let mut rest = bytes;
    let mut come = Bytes::new();
    let mut more = |come: &mut Bytes| {
        let (piece, behind) = rest.split_at(lengths.next().unwrap_or(usize::MAX).min(rest.len()));
        rest = behind;
        let mut joined = BytesMut::from(std::mem::take(come));
        joined.extend_from_slice(piece);
        *come = joined.freeze();
        !piece.is_empty()
    };
    let mut reader = ResponseReader::default();
    let ResponseHead { version, status, reason, fields, mut body, .. } = loop {
        match reader.read(&mut come, is_bare).ok()? {
            Some(head) => break head,
            None if more(&mut come) => {}
            None => return None,
        }
    };
    let mut headers = HeaderMap::new();
    fields.read(&mut headers);
    assert_eq!(headers.len(), fields.iter().count(), "every field that passes is read");
    let body = read_body(&mut body, &mut come, more);
    Some(UnderstoodResponse { version, status, reason: reason.map(Vec::from), headers, body })
}

fn read_body(
    body: &mut ResponseBodyReader,
    come: &mut Bytes,
    mut more: impl FnMut(&mut Bytes) -> bool,
) -> Option<(Vec<u8>, Option<HeaderMap>)> {
    let (mut data, mut trailers) = (Vec::new(), None);
    while !body.is_over() {
        match body.read(come).ok()? {
            Some(ResponsePiece::Data(piece)) => {
                assert!(!piece.is_empty(), "no piece is empty");
                data.extend_from_slice(&piece);
            }
            Some(ResponsePiece::Trailers(fields)) => trailers = Some(fields),
            None if body.is_over() => {}
            None if more(come) => {}
            None if body.close() => {}
            None => return None,
        }
    }
    Some((data, trailers))
}

/// Parses the same bytes with hyper's client.
pub async fn understood(bytes: &[u8], is_bare: bool) -> Option<UnderstoodResponse> {
    let io =
        hyper_util::rt::TokioIo::new(ReplayedResponse { bytes: bytes.to_vec().into(), is_asked: false, reader: None });
    let mut builder = http1::Builder::new();
    builder.allow_spaces_after_header_name_in_responses(true).max_headers(1000);
    let (mut sender, connection) = builder.handshake(io).await.ok()?;
    let method = if is_bare { "HEAD" } else { "GET" };
    let request = Request::builder().method(method).uri("/").body(Empty::<Bytes>::new()).ok()?;
    let asking = async {
        let (parts, body) = sender.send_request(request).await.ok()?.into_parts();
        let body = body.collect().await.ok().map(|body| {
            let trailers = body.trailers().cloned();
            (body.to_bytes().to_vec(), trailers)
        });
        let reason = parts.extensions.get::<ReasonPhrase>().map(|reason| reason.as_bytes().to_vec());
        let (version, status, headers) = (parts.version, parts.status, parts.headers);
        Some(UnderstoodResponse { version, status, reason, headers, body })
    };
    // Without upgrades, the connection ends with its response.
    let (answer, _) = tokio::join!(asking, connection);
    answer
}

/// A transport that replays `bytes` after the first write, and then reports EOF.
struct ReplayedResponse {
    bytes: Bytes,
    is_asked: bool,
    reader: Option<Waker>,
}

impl tokio::io::AsyncRead for ReplayedResponse {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_asked {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = self.bytes.len().min(buf.remaining());
        buf.put_slice(&self.bytes.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl tokio::io::AsyncWrite for ReplayedResponse {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.is_asked = true;
        self.reader.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Asserts the properties that must hold for any input, however it is split.
pub async fn check(bytes: &[u8], is_bare: bool, pieces: &[usize]) {
    let whole = read(bytes, is_bare, &[]);
    assert_eq!(whole, read(bytes, is_bare, pieces), "what is read does not depend on how the bytes come");
    let Some(mut answer) = whole else { return };
    // Both parsers ignore a length beside `Transfer-Encoding`, but only hyper's removes the header itself.
    if answer.headers.contains_key("transfer-encoding") {
        answer.headers.remove("content-length");
    }
    let other = understood(bytes, is_bare).await;
    assert!(other.is_some(), "hyper takes nothing for an answer where we read {answer:?}");
    let Some(other) = other else { return };
    assert_eq!(
        (answer.version, answer.status, &answer.reason, &answer.headers),
        (other.version, other.status, &other.reason, &other.headers)
    );
    // Our parser is stricter, so hyper may accept a body that we reject.
    if answer.body.is_some() && answer.status != StatusCode::SWITCHING_PROTOCOLS {
        assert_eq!(answer.body, other.body);
    }
}
