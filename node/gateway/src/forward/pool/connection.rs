//! A connection of the pool while it carries a request, and what is the same of both versions of HTTP: a request is begun, its
//! answer read, and the connection given back.

use super::{Idle, UpstreamPool};
use crate::{
    forward::{
        UpstreamHead,
        body::UploadBody,
        http1::{BrokenAnswer, Http1Connection, UpgradedConnection},
        http2::{SharedSender, StreamSender},
    },
    listen::connection::Connection,
};
use bytes::Bytes;
use http::Response;
use http_body::{Frame, SizeHint};
use resources::compile::CompiledTarget;
use std::{
    sync::Arc,
    task::{Context, Poll},
};
use strict_http::http1::answer::FieldLines;

/// A connection that is in use. It is closed when it is dropped; [`PooledConnection::give_back`] keeps it.
pub(crate) struct PooledConnection {
    permit: Permit,
    version: ConnectionVersion,
    is_reused: bool,
    /// From then on it takes no further request.
    ends_us: u64,
    /// The client connection that has logged it in. No other one may use it.
    owner: Option<Arc<Connection>>,
}

/// Boxed, because connections are moved and one is larger than the other.
enum ConnectionVersion {
    Http1(Box<Http1Connection>),
    /// One request's part in a connection.
    Http2(Box<StreamSender>),
}

/// The right to have one more connection to a target. It lives as long as the connection; of a shared one, as the request.
pub(crate) struct Permit {
    pool: Arc<UpstreamPool>,
    target: usize,
    /// Among the target's holders. None if an idle connection has it.
    place: Option<usize>,
}

/// Why a request has no answer.
pub(crate) enum SendFailure {
    /// Nothing of it was sent: here is its body again.
    NotSent(UploadBody),
    /// Some of it may have been sent.
    Broken,
    /// The answer cannot be read: why, in one word.
    Malformed(&'static str),
    TimedOut,
}

impl PooledConnection {
    /// One request's part in a connection of HTTP/2.
    pub(in crate::forward) fn sharing(permit: Permit, shared: SharedSender, is_reused: bool) -> Self {
        let version = ConnectionVersion::Http2(Box::new(StreamSender::new(shared)));
        Self { permit, version, is_reused, ends_us: 0, owner: None }
    }

    /// A new connection, which takes no further request after `ends_us`.
    pub(in crate::forward) fn new(permit: Permit, connection: Http1Connection, ends_us: u64) -> Self {
        let version = ConnectionVersion::Http1(Box::new(connection));
        Self { permit, version, is_reused: false, ends_us, owner: None }
    }

    /// One that was idle.
    pub(super) const fn reusing(permit: Permit, connection: Box<Http1Connection>, ends_us: u64) -> Self {
        Self { permit, version: ConnectionVersion::Http1(connection), is_reused: true, ends_us, owner: None }
    }

    pub(in crate::forward) const fn pool(&self) -> &Arc<UpstreamPool> {
        &self.permit.pool
    }

    pub(crate) const fn target(&self) -> usize {
        self.permit.target
    }

    /// Whether it has carried a request before.
    pub(crate) const fn is_reused(&self) -> bool {
        self.is_reused
    }

    /// The connection is about to be logged in, or has been: from now on only this client connection may use it. A
    /// trusted proxy sends requests of several clients over one connection, so for a proxy it closes after the answer.
    pub(in crate::forward) fn pin_to(&mut self, client: &Arc<Connection>) {
        if client.is_trusted {
            self.close_after_answer();
        } else {
            self.owner = Some(Arc::clone(client));
        }
    }

    /// Lets no other request use it.
    pub(in crate::forward) const fn close_after_answer(&mut self) {
        self.ends_us = 0;
    }

    /// Whether the upstream has closed it.
    pub(in crate::forward) fn is_closed(&mut self) -> bool {
        match &mut self.version {
            ConnectionVersion::Http1(connection) => connection.is_closed(),
            ConnectionVersion::Http2(stream) => stream.is_closed(),
        }
    }

    /// Whether a request that got no answer may have come too late: the upstream was about to close the connection.
    pub(in crate::forward) fn may_have_been_closed(&self) -> bool {
        self.is_reused
            && match &self.version {
                ConnectionVersion::Http1(_) => true,
                // The others that share it go on if only this request has failed.
                ConnectionVersion::Http2(stream) => stream.is_closed(),
            }
    }

    /// The target is silent: the next request is not to wait on the same connection.
    pub(in crate::forward) fn give_up(&self) {
        if let ConnectionVersion::Http2(stream) = &self.version
            && let Some(target) = self.permit.pool.state.lock().targets.get_mut(self.permit.target)
        {
            target.shared.retire(stream);
        }
    }

    /// Whether other requests share it. Then a task of its own writes what they send.
    pub(in crate::forward) const fn is_shared(&self) -> bool {
        matches!(self.version, ConnectionVersion::Http2(_))
    }

    /// Begins a request, in the way of the connection's version. [`Self::poll_answer`] sends it.
    pub(in crate::forward) fn begin(
        &mut self,
        head: &UpstreamHead<'_>,
        body: UploadBody,
        target: Option<&CompiledTarget>,
    ) {
        match &mut self.version {
            ConnectionVersion::Http1(connection) => connection.begin(head, body),
            ConnectionVersion::Http2(stream) => stream.begin(head, body, target),
        }
    }

    /// Sends the request, and reads the head of its answer. Over HTTP/1 its fields are lines, over HTTP/2 a map.
    pub(in crate::forward) fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Response<FieldLines>, SendFailure>> {
        match &mut self.version {
            ConnectionVersion::Http1(connection) => connection.poll_answer(cx),
            ConnectionVersion::Http2(stream) => {
                stream.poll_answer(cx).map_ok(|answer| answer.map(|()| FieldLines::none()))
            }
        }
    }

    /// The body of the answer, if all of it came with the head.
    pub(in crate::forward) fn take_whole(&mut self) -> Option<Bytes> {
        match &mut self.version {
            ConnectionVersion::Http1(connection) => connection.take_whole(),
            ConnectionVersion::Http2(stream) => stream.is_over().then(Bytes::new),
        }
    }

    /// The answer has begun. What is left of the request goes on beside it.
    pub(in crate::forward) fn release_request(self) -> Self {
        match self.version {
            ConnectionVersion::Http1(connection) => {
                Self { version: ConnectionVersion::Http1(connection.release_request()), ..self }
            }
            ConnectionVersion::Http2(_) => self,
        }
    }

    /// The next part of the answer's body.
    pub(in crate::forward) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenAnswer>>> {
        match &mut self.version {
            ConnectionVersion::Http1(connection) => connection.poll_frame(cx),
            ConnectionVersion::Http2(stream) => stream.poll_frame(cx),
        }
    }

    /// Whether the answer has been read to its end.
    pub(in crate::forward) fn is_over(&self) -> bool {
        match &self.version {
            ConnectionVersion::Http1(connection) => connection.is_over(),
            ConnectionVersion::Http2(stream) => stream.is_over(),
        }
    }

    pub(in crate::forward) fn size_hint(&self) -> SizeHint {
        match &self.version {
            ConnectionVersion::Http1(connection) => connection.size_hint(),
            ConnectionVersion::Http2(stream) => stream.size_hint(),
        }
    }

    /// Keeps the connection for the next request, if the last one and its answer are through.
    pub(in crate::forward) fn give_back(self, now_us: u64) {
        let Self { permit, version, ends_us, owner, .. } = self;
        let ConnectionVersion::Http1(connection) = version else { return };
        let Some((connection, permit)) = connection.settle(permit) else { return };
        if let Some(owner) = owner {
            return owner.pinned.put(Self::reusing(permit, connection, ends_us));
        }
        if ends_us > now_us {
            permit.keep(|place| Idle { connection, place, since_us: now_us, ends_us });
        }
    }

    /// The connection behind an answer that has changed its protocol. None over HTTP/2, which has no such answers.
    pub(in crate::forward) fn into_upgraded(self) -> Option<UpgradedConnection> {
        match self.version {
            ConnectionVersion::Http1(connection) => Some(connection.into_upgraded(self.permit)),
            ConnectionVersion::Http2(_) => None,
        }
    }
}

impl Permit {
    pub(super) const fn new(pool: Arc<UpstreamPool>, target: usize, place: usize) -> Self {
        Self { pool, target, place: Some(place) }
    }

    pub(crate) const fn target(&self) -> usize {
        self.target
    }

    pub(in crate::forward) const fn pool(&self) -> &Arc<UpstreamPool> {
        &self.pool
    }

    /// Leaves the place to an idle connection.
    fn keep(mut self, idle: impl FnOnce(usize) -> Idle) {
        let Some(place) = self.place.take() else { return };
        if let Some(target) = self.pool.state.lock().targets.get_mut(self.target) {
            target.hold(place, None);
            target.idle.push(idle(place));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(place) = self.place
            && let Some(target) = self.pool.state.lock().targets.get_mut(self.target)
        {
            target.release(place);
        }
    }
}
