//! Writes a response to an HTTP/1 client: the head, and the body in a framing that the client understands.

use super::{client::ClientGone, send_buffer::SendBuffer, splice::SPLICED_BYTES_MIN};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::{Body, Frame};
use hyper::ext::ReasonPhrase;
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};
use strict_http::http1::write::{LAST_CHUNK, write_chunk_size, write_field, write_trailers};
use tokio::io::AsyncWrite;

/// The properties of a request that constrain its response.
pub(super) struct ResponseRules {
    /// `HEAD`: there is no body, whatever the head says.
    pub(super) is_head: bool,
    pub(super) is_http_1_0: bool,
    /// Whether another request may follow.
    pub(super) keeps_alive: bool,
    pub(super) takes_trailers: bool,
}

impl ResponseRules {
    pub(super) fn new<B>(request: &Request<B>, keeps_alive: bool, takes_trailers: bool) -> Self {
        let is_http_1_0 = request.version() == Version::HTTP_10;
        Self { is_head: request.method() == Method::HEAD, is_http_1_0, keeps_alive, takes_trailers }
    }
}

pub(super) struct ResponseWriter<B> {
    /// `None` once the whole body has been consumed.
    body: Option<B>,
    frame: BodyFrame,
    /// The names of the trailers that may be sent.
    trailers: Vec<HeaderName>,
    /// Whether the body broke off, or does not match the declared length.
    is_broken: bool,
    /// Whether the connection closes after this response.
    pub(super) is_last: bool,
}

/// How the client finds the end of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyFrame {
    /// This many bytes remain.
    Length(u64),
    Chunked,
    /// By the end of the connection.
    UntilClose,
}

/// Why no more of the body is consumed for now.
enum Pause {
    /// The body has ended.
    Over,
    Broken,
    /// The send buffer is full, or the shortcut should get its turn.
    Full,
    Waiting,
}

impl<B: Body<Data = Bytes> + Unpin> ResponseWriter<B> {
    /// Writes the head. `write_rest` adds the headers that are not in the response's map; it is told whether the map
    /// had `Date`.
    pub(super) fn begin(
        response: Response<B>,
        rules: &ResponseRules,
        out: &mut Vec<u8>,
        write_rest: impl FnOnce(&mut Vec<u8>, bool),
    ) -> Self {
        let (parts, body) = response.into_parts();
        let (status, is_empty) = (parts.status, body.is_end_stream());
        let may_have_length = !status.is_informational() && status != StatusCode::NO_CONTENT;
        let has_body = !rules.is_head && may_have_length && status != StatusCode::NOT_MODIFIED;
        let is_chunkable = has_body && !rules.is_http_1_0;

        write_status_line(out, status, parts.extensions.get(), rules.is_http_1_0);
        let mut answer =
            Self { body: None, frame: BodyFrame::UntilClose, trailers: Vec::new(), is_broken: false, is_last: false };
        let (mut length, mut has_date) = (None, false);
        for (name, value) in &parts.headers {
            match *name {
                // The body framing is written below.
                header::TRANSFER_ENCODING => continue,
                header::CONTENT_LENGTH => {
                    // A response to HEAD states the length that GET would have.
                    if length.is_some() || (is_empty && !rules.is_head) {
                        continue;
                    }
                    length = value.to_str().ok().and_then(|value| value.parse::<u64>().ok());
                    if length.is_none() {
                        continue;
                    }
                }
                header::TRAILER if !is_chunkable => continue,
                header::TRAILER if rules.takes_trailers => answer.trailers.extend(names(value)),
                header::CONNECTION => answer.is_last |= names(value).any(|name| name == "close"),
                header::DATE => has_date = true,
                _ => {}
            }
            write_field(out, name, value);
        }
        write_rest(out, has_date);
        if length.is_none() && may_have_length && status != StatusCode::NOT_MODIFIED {
            length = if is_empty { (!rules.is_head).then_some(0) } else { body.size_hint().exact() };
            if let Some(length) = length {
                write_length(out, length);
            } else if is_chunkable {
                out.extend_from_slice(b"transfer-encoding: chunked\r\n");
            }
        }
        answer.frame = match length {
            Some(length) => BodyFrame::Length(length),
            None if is_chunkable => BodyFrame::Chunked,
            None => BodyFrame::UntilClose,
        };
        let says_close = answer.is_last;
        answer.is_last |= !rules.keeps_alive || (has_body && answer.frame == BodyFrame::UntilClose);
        // Send `Connection` only if the behaviour differs from the version's default.
        match (rules.is_http_1_0, answer.is_last) {
            (false, true) if !says_close => out.extend_from_slice(b"connection: close\r\n"),
            (true, false) => out.extend_from_slice(b"connection: keep-alive\r\n"),
            _ => {}
        }
        out.extend_from_slice(b"\r\n");
        answer.body = (has_body && !is_empty).then_some(body);
        answer
    }

    /// Buffers the available part of the body after the head, without sending anything yet.
    pub(super) fn prepare(&mut self, out: &mut SendBuffer) -> impl Future<Output = ()> {
        std::future::poll_fn(move |cx| {
            self.take(out, cx);
            Poll::Ready(())
        })
    }

    /// Whether nothing remains to be taken from the body.
    pub(super) const fn is_buffered(&self) -> bool {
        self.body.is_none() && !self.is_broken
    }

    /// Writes whatever is available. Ready when the whole response has been written.
    ///
    /// If the body has a length, `shortcut` may pass on some of the bytes that are left. It returns how many.
    ///
    /// # Errors
    /// If writing to the client fails, or the response broke off.
    pub(super) fn poll_send<W: AsyncWrite + Unpin>(
        &mut self,
        out: &mut SendBuffer,
        wire: &mut W,
        cx: &mut Context<'_>,
        mut shortcut: impl FnMut(&mut B, u64, &mut SendBuffer, &mut W, &mut Context<'_>) -> Result<u64, ClientGone>,
    ) -> Poll<Result<(), ClientGone>> {
        loop {
            while let (Some(body), BodyFrame::Length(left)) = (&mut self.body, &mut self.frame)
                && let passed @ 1.. = shortcut(body, *left, out, wire, cx)?
            {
                *left = left.saturating_sub(passed);
                if body.is_end_stream() {
                    (self.is_broken, self.body) = (*left > 0, None);
                }
            }
            let pause = self.take(out, cx);
            let flushed = out.poll_flush(wire, cx);
            if matches!(pause, Pause::Broken) {
                return Poll::Ready(Err(ClientGone));
            }
            ready!(flushed).map_err(|_| ClientGone)?;
            match pause {
                Pause::Over | Pause::Broken => return Poll::Ready(Ok(())),
                Pause::Waiting => return Poll::Pending,
                Pause::Full => {}
            }
        }
    }

    /// Moves available body frames into the send buffer until it is full.
    fn take(&mut self, out: &mut SendBuffer, cx: &mut Context<'_>) -> Pause {
        while let Some(body) = &mut self.body {
            if !out.has_room() {
                return Pause::Full;
            }
            let frame = match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Pending => return Pause::Waiting,
                Poll::Ready(frame) => frame.transpose(),
            };
            let is_last = matches!(&frame, Ok(frame) if frame.as_ref().is_none_or(Frame::is_trailers));
            let is_last = is_last || body.is_end_stream();
            let is_sound = frame.is_ok_and(|frame| self.write(frame, is_last, out));
            if is_last || !is_sound {
                self.body = None;
            }
            self.is_broken = !is_sound;
            if self.body.is_some() && matches!(self.frame, BodyFrame::Length(SPLICED_BYTES_MIN..)) {
                return Pause::Full;
            }
        }
        if self.is_broken { Pause::Broken } else { Pause::Over }
    }

    /// Buffers one body frame. Returns false if the body does not match the declared length.
    fn write(&mut self, part: Option<Frame<Bytes>>, is_last: bool, out: &mut SendBuffer) -> bool {
        let (data, trailers) = match part.map(Frame::into_data) {
            Some(Ok(data)) => (data, None),
            Some(Err(trailers)) => (Bytes::new(), trailers.into_trailers().ok()),
            None => (Bytes::new(), None),
        };
        match &mut self.frame {
            BodyFrame::Length(left) => {
                let Some(behind) = left.checked_sub(data.len() as u64) else { return false };
                *left = behind;
                out.push(data, b"");
                !is_last || behind == 0
            }
            BodyFrame::UntilClose => {
                out.push(data, b"");
                true
            }
            BodyFrame::Chunked => {
                if !data.is_empty() {
                    write_chunk_size(out.copied(), data.len());
                    out.push(data, if is_last { b"\r\n0\r\n\r\n" } else { b"\r\n" });
                } else if let Some(trailers) = trailers {
                    write_trailers(out.copied(), &self.announced(trailers));
                } else if is_last {
                    out.copied().extend_from_slice(LAST_CHUNK);
                }
                true
            }
        }
    }

    /// Keeps only the trailers that the head announced.
    fn announced(&self, trailers: HeaderMap) -> HeaderMap {
        let mut announced = HeaderMap::new();
        let mut last = None;
        for (name, value) in trailers {
            // The iterator yields a name only with the first of its values.
            last = name.or(last);
            if let Some(name) = last.as_ref().filter(|name| self.trailers.contains(name)) {
                announced.append(name.clone(), value);
            }
        }
        announced
    }
}

fn write_status_line(out: &mut Vec<u8>, status: StatusCode, reason: Option<&ReasonPhrase>, is_http_1_0: bool) {
    if status == StatusCode::OK && reason.is_none() && !is_http_1_0 {
        return out.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
    }
    out.extend_from_slice(if is_http_1_0 { b"HTTP/1.0 " } else { b"HTTP/1.1 " });
    out.extend_from_slice(status.as_str().as_bytes());
    out.push(b' ');
    let usual = status.canonical_reason().unwrap_or("<none>").as_bytes();
    out.extend_from_slice(reason.map_or(usual, ReasonPhrase::as_bytes));
    out.extend_from_slice(b"\r\n");
}

fn write_length(out: &mut Vec<u8>, length: u64) {
    out.extend_from_slice(b"content-length: ");
    out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Parses a comma-separated list of names.
fn names(value: &HeaderValue) -> impl Iterator<Item = HeaderName> {
    value.as_bytes().split(|byte| *byte == b',').filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::BoxFuture;
    use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
    use hyper::{server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use proptest::prelude::*;
    use std::{
        convert::Infallible,
        sync::atomic::{AtomicUsize, Ordering},
    };
    use strict_http::http1::{Bounds, RequestReader};

    /// A template for a response, so that hyper can write it repeatedly.
    #[derive(Clone, Debug)]
    struct Sample {
        status: u16,
        fields: Vec<(&'static str, &'static str)>,
        /// The body: streamed in pieces with a length unknown to hyper, or sent as a whole.
        pieces: Vec<&'static str>,
        is_stream: bool,
        says_length: bool,
        has_trailers: bool,
    }

    impl Sample {
        fn response(&self) -> Response<BoxBody<Bytes, Infallible>> {
            let whole = self.pieces.concat();
            let mut response = Response::builder().status(self.status);
            for (name, value) in &self.fields {
                response = response.header(*name, *value);
            }
            if self.says_length {
                response = response.header("content-length", whole.len());
            }
            if !self.is_stream {
                return response.body(Full::new(whole.into()).boxed()).unwrap();
            }
            let mut frames: Vec<_> = self.pieces.iter().map(|piece| Ok(Frame::data(Bytes::from(*piece)))).collect();
            if self.has_trailers {
                let trailers = [("x-sum", "1"), ("x-sum", "2"), ("x-other", "3")];
                let trailers = trailers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
                frames.push(Ok(Frame::trailers(trailers.into_iter().collect())));
            }
            response.body(BodyExt::boxed(StreamBody::new(futures::stream::iter(frames)))).unwrap()
        }
    }

    /// Our writer's output, and whether the connection closes after it.
    async fn ours(request: &str, sample: &Sample) -> (Vec<u8>, bool) {
        let bounds = Bounds { head_bytes_max: 4096, fields_max: 100 };
        let request = RequestReader::new(bounds).read(&mut request.as_bytes().into()).unwrap().unwrap();
        let rules = ResponseRules::new(&request.head, request.keeps_alive, request.takes_trailers);
        let (mut out, mut wire) = (SendBuffer::default(), Vec::new());
        let mut answer = ResponseWriter::begin(sample.response(), &rules, out.copied(), |_, _| {});
        let sending = std::future::poll_fn(|cx| answer.poll_send(&mut out, &mut wire, cx, |_, _, _, _, _| Ok(0)));
        sending.await.map_err(|_| "broken").unwrap();
        (wire, answer.is_last)
    }

    /// hyper's output for two such requests, and how many of them it responds to.
    fn hypers<'a>(request: &'a str, sample: &'a Sample) -> BoxFuture<'a, (Vec<u8>, usize)> {
        Box::pin(async move {
            let answered = AtomicUsize::new(0);
            let service = service_fn(|_| {
                answered.fetch_add(1, Ordering::Relaxed);
                std::future::ready(Ok::<_, Infallible>(sample.response()))
            });
            let requests = request.repeat(2);
            let stream = TokioIo::new(tokio::io::join(requests.as_bytes(), Vec::new()));
            let mut served =
                http1::Builder::new().half_close(true).auto_date_header(false).serve_connection(stream, service);
            let _ = (&mut served).await;
            let (_, written) = served.into_parts().io.into_inner().into_inner();
            (written, answered.into_inner())
        })
    }

    /// The sorted lines of the head, and the unchanged body.
    fn parts(answer: &[u8]) -> (Vec<String>, String) {
        let text = String::from_utf8_lossy(answer).into_owned();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let mut lines: Vec<String> = head.lines().map(str::to_owned).collect();
        lines.sort_unstable();
        (lines, body.to_owned())
    }

    fn samples() -> impl Strategy<Value = Sample> {
        let field = prop::sample::select(vec![
            ("x-a", "1"),
            ("x-a", "2"),
            ("date", "Sun, 06 Nov 1994 08:49:37 GMT"),
            ("trailer", "x-sum"),
            ("trailer", "X-Other, x-sum"),
            ("connection", "close"),
        ]);
        let piece = prop::sample::select(vec!["", "a", "hello", "0\r\n\r\n"]);
        let status = prop::sample::select(vec![200_u16, 201, 204, 304, 404, 500, 599]);
        let (fields, pieces) = (prop::collection::vec(field, 0..4), prop::collection::vec(piece, 0..4));
        (status, fields, pieces, any::<[bool; 3]>()).prop_map(
            |(status, mut fields, pieces, [is_stream, length, trailers])| {
                // hyper joins these headers if they are repeated, which never happens after `clean_answer`.
                for once in ["trailer", "connection"] {
                    let mut seen = 0;
                    fields.retain(|(name, _)| *name != once || std::mem::replace(&mut seen, 1) == 0);
                }
                let says_length = length && !matches!(status, 204 | 304);
                Sample { status, fields, pieces, is_stream, says_length, has_trailers: trailers }
            },
        )
    }

    proptest! {
        #[test]
        fn responses_are_framed_as_hyper_frames_them(
            mut sample in samples(),
            method in prop::sample::select(vec!["GET", "HEAD", "POST"]),
            version in prop::sample::select(vec!["1.0", "1.1"]),
            field in prop::sample::select(vec!["", "connection: close\r\n", "connection: keep-alive\r\n", "te: trailers\r\n"]),
        ) {
            if version == "1.0" {
                // In this case hyper sends both `close` and `keep-alive`, even if closing the connection ends the body.
                sample.fields.retain(|(name, _)| *name != "connection");
                sample.is_stream &= field != "connection: keep-alive\r\n";
            }
            let request = format!("{method} / HTTP/{version}\r\nhost: a\r\n{field}\r\n");
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let ((ours, is_last), (hypers, answered)) =
                runtime.block_on(async { (ours(&request, &sample).await, hypers(&request, &sample).await) });
            prop_assert_eq!(answered, if is_last { 1 } else { 2 });
            prop_assert_eq!(parts(&ours), parts(&hypers[..hypers.len() / answered]));
        }
    }
}
