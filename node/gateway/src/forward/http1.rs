//! HTTP/1.1 to upstreams. A connection is a value: who sends a request writes it, reads the answer, and leaves the connection
//! to the next one. There is no task for a connection and no channel for a request, so a request that finds an idle connection
//! costs one system call to write it and one to read its answer.
//!
//! Both directions are looked at together ([`Http1Connection::poll_answer`]), because an upstream may answer before it has
//! the whole request. What is left of the request then goes on in a task of its own ([`overtaken`]). How an answer is
//! read is decided by the crate `strict-http`.

mod inbox;
mod overtaken;
mod request_writer;
mod stream;
mod upgraded;

pub(crate) use stream::UpstreamStream;
pub(crate) use upgraded::UpgradedConnection;

use super::{
    UpstreamHead,
    body::UploadBody,
    pool::{Permit, SendFailure},
};
use bytes::Bytes;
use http::{Method, Response};
use http_body::{Frame, SizeHint};
use hyper::ext::ReasonPhrase;
use inbox::Inbox;
use overtaken::OvertakenStream;
use request_writer::{RequestWriter, SendError};
use std::task::{Context, Poll, ready};
use strict_http::http1::answer::{AnswerBodyReader, AnswerHead, AnswerPiece, AnswerReader, FieldLines};

/// A connection to a target. It is closed when it is dropped.
pub(crate) struct Http1Connection {
    stream: UpstreamStream,
    request: RequestWriter<UploadBody>,
    /// Whether the answer has no body whatever it says.
    is_bare: bool,
    inbox: Inbox,
    answer: AnswerReader,
    body: AnswerBodyReader,
    /// Whether the last answer lets another request follow.
    keeps_alive: bool,
}

impl Http1Connection {
    /// Begins to use a connection; `title_case` says how the names of header fields are written.
    pub(super) fn new(stream: UpstreamStream, title_case: bool) -> Self {
        Self {
            stream,
            request: RequestWriter::new(title_case),
            is_bare: false,
            inbox: Inbox::default(),
            answer: AnswerReader::default(),
            body: AnswerBodyReader::default(),
            keeps_alive: false,
        }
    }

    /// Whether the upstream has closed it while it was idle, or sent what no request has asked for.
    pub(super) fn is_closed(&mut self) -> bool {
        !self.stream.is_quiet()
    }

    /// Begins a request. [`Self::poll_answer`] sends it.
    pub(super) fn begin(&mut self, head: &UpstreamHead<'_>, body: UploadBody) {
        self.is_bare = *head.method == Method::HEAD;
        self.request.begin(head, body);
    }

    /// Sends the request, and reads the head of its answer.
    pub(super) fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<FieldLines>, SendFailure>> {
        // An upstream that takes no more may have answered before, and then that is what the client gets (RFC 9112, 9.5).
        if let Poll::Ready(Err(SendError::Body)) = self.request.poll_send(&mut self.stream, cx) {
            return Poll::Ready(Err(SendFailure::Broken));
        }
        loop {
            match ready!(self.inbox.poll_fill(&mut self.stream, cx)) {
                Ok(true) => {}
                Ok(false) | Err(_) => return Poll::Ready(Err(SendFailure::Broken)),
            }
            match self.answer.read(&mut self.inbox.come, self.is_bare) {
                Ok(None) => {}
                Ok(Some(head)) => return Poll::Ready(Ok(self.answered(head))),
                Err(fault) => return Poll::Ready(Err(SendFailure::Malformed(fault.reason()))),
            }
        }
    }

    fn answered(&mut self, head: AnswerHead) -> Response<FieldLines> {
        let AnswerHead { version, status, reason, fields, body, keeps_alive } = head;
        self.body = body;
        self.keeps_alive = keeps_alive && self.request.keeps_alive();
        let mut response = Response::new(fields);
        *response.version_mut() = version;
        *response.status_mut() = status;
        if let Some(reason) = reason.and_then(|reason| ReasonPhrase::try_from(reason).ok()) {
            response.extensions_mut().insert(reason);
        }
        response
    }

    /// Lets what is left of the request go on by itself, if the answer has come before its end.
    pub(super) fn release_request(self: Box<Self>) -> Box<Self> {
        if self.request.is_over() {
            return self;
        }
        let Self { stream, request, .. } = *self;
        let stream = UpstreamStream::Overtaken(OvertakenStream::new(stream, request));
        Box::new(Self { stream, request: RequestWriter::new(false), ..*self })
    }

    /// The body of the answer, if it has a length and exactly that much has come.
    pub(super) fn take_whole(&mut self) -> Option<Bytes> {
        if self.body.is_over() {
            return Some(Bytes::new());
        }
        (self.body.bytes_left()? == self.inbox.come.len() as u64).then(|| {
            self.body = AnswerBodyReader::default();
            std::mem::take(&mut self.inbox.come)
        })
    }

    /// The next part of the answer's body.
    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BrokenAnswer>>> {
        loop {
            match self.body.read(&mut self.inbox.come) {
                Ok(Some(AnswerPiece::Data(data))) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Ok(Some(AnswerPiece::Trailers(trailers))) => return Poll::Ready(Some(Ok(Frame::trailers(trailers)))),
                Ok(None) if self.body.is_over() => return Poll::Ready(None),
                Ok(None) => {}
                Err(_) => return Poll::Ready(Some(Err(BrokenAnswer))),
            }
            match ready!(self.inbox.poll_fill(&mut self.stream, cx)) {
                Ok(true) => {}
                Ok(false) if self.body.close() => return Poll::Ready(None),
                Ok(false) | Err(_) => return Poll::Ready(Some(Err(BrokenAnswer))),
            }
        }
    }

    /// Whether the answer has been read to its end.
    pub(super) const fn is_over(&self) -> bool {
        self.body.is_over()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        self.body.bytes_left().map_or_else(SizeHint::default, SizeHint::with_exact)
    }

    /// The connection for the next request, if the last one and its answer are through and left nothing behind. If the request
    /// is not through it goes on, and keeps its place among the connections to the target.
    pub(super) fn settle(mut self: Box<Self>, permit: Permit) -> Option<(Box<Self>, Permit)> {
        if let UpstreamStream::Overtaken(stream) = &mut self.stream {
            if self.body.is_over() {
                stream.leave(permit);
            }
            return None;
        }
        let is_reusable = self.keeps_alive && self.body.is_over() && self.inbox.come.is_empty();
        // What it read a long body into is not kept while it is idle.
        self.inbox = Inbox::default();
        is_reusable.then_some((self, permit))
    }

    /// The connection behind an answer that has changed its protocol.
    pub(super) fn into_upgraded(self, permit: Permit) -> UpgradedConnection {
        UpgradedConnection::new(self.stream, self.inbox.come, permit)
    }
}

/// An answer that does not come to its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokenAnswer;
