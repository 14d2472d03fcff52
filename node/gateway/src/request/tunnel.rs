//! WebSockets (RFC 6455). Once the upstream accepts the upgrade, bytes are relayed both ways until one side closes, the
//! tunnel is idle for the upstream's `idle_timeout`, the request is cancelled, or the node drains. In the last two
//! cases each side gets a Close frame with the reason, if it is between frames.
//!
//! A WebSocket passes every request stage when it opens, and counts as a request in flight while it is open. It holds
//! no buffer while idle. It uses the whole connection over HTTP/1.1, and one stream over HTTP/2 ([`stream`]).

mod stream;

pub(crate) use stream::{StreamUpgrade, carry_stream};

use crate::{
    admission::limit::MessageLimits, client::in_flight::Cancellation, forward::UpgradedConnection,
    request::context::RequestContext, state::worker::Worker,
};
use bytes::{Buf, Bytes};
use h2::ext::Protocol;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Version, header, request::Parts};
use reasons::Reason;
use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

/// The read size.
const PIECE_BYTES: usize = 8 * 1024;
/// Timeout for sending the end of a stream.
const GRACEFUL_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Status codes of Close frames (RFC 6455, section 7.4.1): the node is going away, the caller is no longer allowed, and
/// the node cannot serve it now.
const GOING_AWAY: u16 = 1001;
const POLICY_VIOLATION: u16 = 1008;
const TRY_AGAIN_LATER: u16 = 1013;

/// Whether a request asks for a WebSocket. No other protocol is offered to upstreams.
pub(crate) fn is_wanted(parts: &Parts) -> bool {
    let says = |name: HeaderName, token: &str| {
        let values = parts.headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|one| one.trim().eq_ignore_ascii_case(token))
    };
    let is_of_stream = || parts.extensions.get::<Protocol>().is_some();
    (parts.version == Version::HTTP_11 || is_of_stream())
        && parts.method == Method::GET
        && parts.headers.contains_key(header::SEC_WEBSOCKET_KEY)
        && says(header::UPGRADE, "websocket")
        && says(header::CONNECTION, "upgrade")
}

/// Sets the upgrade headers. They are hop-by-hop, so they are otherwise never passed on.
pub(crate) fn write_upgrade(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

/// An upgrade that the upstream has accepted.
pub(crate) struct NegotiatedUpgrade {
    pub(crate) upstream: UpgradedConnection,
    pub(crate) idle_timeout: Duration,
}

/// An open WebSocket.
pub(crate) struct Tunnel {
    context: Box<RequestContext>,
    upstream: UpgradedConnection,
    to_client: TunnelDirection,
    to_upstream: TunnelDirection,
    idle_timeout: Duration,
    moved: u64,
    timer: Pin<Box<Sleep>>,
}

/// One direction of the tunnel.
#[derive(Default)]
struct TunnelDirection {
    /// Bytes that the receiver has not yet taken.
    left: Bytes,
    /// The messages that the limits have not admitted, each as the bytes from its start to the end of `left`.
    undecided: VecDeque<usize>,
    /// Whether a limit has rejected a message.
    is_refused: bool,
    frames: WebSocketFrames,
    bytes: u64,
}

impl Tunnel {
    pub(crate) fn new(context: Box<RequestContext>, agreed: NegotiatedUpgrade) -> Self {
        let NegotiatedUpgrade { upstream, idle_timeout } = agreed;
        Self {
            context,
            upstream,
            to_client: TunnelDirection::default(),
            to_upstream: TunnelDirection::default(),
            idle_timeout,
            moved: 0,
            timer: Box::pin(sleep(idle_timeout)),
        }
    }

    /// Relays bytes between the client and the upstream. Ready when the WebSocket has ended.
    pub(crate) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        mut client: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if let Poll::Ready(cancellation) = self.context.poll_cancelled(cx) {
            self.context.record.reason = Some(cancellation.rejection().reason);
            let code = match cancellation {
                Cancellation::CredentialEnded | Cancellation::Denied | Cancellation::Suspended { .. } => {
                    POLICY_VIOLATION
                }
                Cancellation::LeaseEnded => TRY_AGAIN_LATER,
            };
            self.close_gracefully(client, code, cx);
            return Poll::Ready(());
        }
        ready!(self.context.poll_checked(cx));
        let worker = &self.context.connection.worker;
        let limits = self.context.record.messages.as_deref_mut().map(|limits| (limits, &**worker));
        let came = poll_pass(&mut self.to_upstream, Pin::new(&mut client), Pin::new(&mut self.upstream), limits, cx);
        if self.to_upstream.is_refused && came.is_ready() {
            self.context.record.reason = Some(Reason::MessagesLimited);
            self.close_gracefully(client, POLICY_VIOLATION, cx);
            return Poll::Ready(());
        }
        let went = poll_pass(&mut self.to_client, Pin::new(&mut self.upstream), Pin::new(&mut client), None, cx);
        self.context.record.bytes_out = self.to_client.bytes;
        if came.is_ready() || went.is_ready() {
            self.context.record.finished = true;
            return Poll::Ready(());
        }
        if self.context.connection.draining().is_closing() && self.to_client.is_between_frames() {
            self.close_gracefully(client, GOING_AWAY, cx);
            self.context.record.finished = true;
            return Poll::Ready(());
        }
        let moved = self.to_client.bytes.wrapping_add(self.to_upstream.bytes);
        while self.timer.as_mut().poll(cx).is_ready() {
            if moved == self.moved {
                self.context.record.reason = Some(Reason::Idle);
                self.close_gracefully(client, GOING_AWAY, cx);
                return Poll::Ready(());
            }
            self.moved = moved;
            self.timer.as_mut().reset(Instant::now() + self.idle_timeout);
        }
        Poll::Pending
    }

    /// Sends a Close frame to both sides, if that is possible without waiting.
    fn close_gracefully<S: AsyncWrite + Unpin>(&mut self, client: &mut S, code: u16, cx: &mut Context<'_>) {
        let [high, low] = code.to_be_bytes();
        if self.to_client.is_between_frames() {
            let _ = Pin::new(&mut *client).poll_write(cx, &[0x88, 2, high, low]);
            let _ = Pin::new(client).poll_flush(cx);
        }
        if self.to_upstream.is_between_frames() {
            // Frames from a client must be masked; the mask here is all zeros (RFC 6455, section 5.3).
            let _ = Pin::new(&mut self.upstream).poll_write(cx, &[0x88, 0x82, 0, 0, 0, 0, high, low]);
            let _ = Pin::new(&mut self.upstream).poll_flush(cx);
        }
    }
}

impl TunnelDirection {
    fn is_between_frames(&self) -> bool {
        self.left.is_empty() && self.frames.is_between()
    }
}

/// Relays the available data, as far as `limits` admit its messages. Ready when the sender has closed and everything
/// was delivered, or when a message was rejected.
fn poll_pass<R: AsyncRead, W: AsyncWrite>(
    direction: &mut TunnelDirection,
    mut from: Pin<&mut R>,
    mut to: Pin<&mut W>,
    mut limits: Option<(&mut MessageLimits, &Worker)>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    loop {
        while let Some((limits, worker)) =
            limits.as_mut().filter(|_| !direction.undecided.is_empty() && !direction.is_refused)
        {
            if ready!(limits.poll_admit(worker, cx)) {
                direction.undecided.pop_front();
            } else {
                direction.is_refused = true;
            }
        }
        // The messages before a rejected one are paid for.
        let rejected = direction.undecided.front().copied().unwrap_or(0);
        while let Some(admitted @ [_, ..]) = direction.left.get(..direction.left.len().saturating_sub(rejected)) {
            match ready!(to.as_mut().poll_write(cx, admitted))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => direction.left.advance(written),
            }
        }
        if direction.is_refused {
            return to.as_mut().poll_flush(cx);
        }
        let mut room = [0; PIECE_BYTES];
        let mut room = ReadBuf::new(&mut room);
        if from.as_mut().poll_read(cx, &mut room)?.is_pending() {
            ready!(to.as_mut().poll_flush(cx))?;
            return Poll::Pending;
        }
        let come = room.filled();
        if come.is_empty() {
            return to.as_mut().poll_flush(cx);
        }
        direction.frames.pass(come, |rest| direction.undecided.extend(limits.is_some().then_some(rest)));
        direction.bytes = direction.bytes.saturating_add(come.len() as u64);
        if !direction.undecided.is_empty() {
            direction.left = Bytes::copy_from_slice(come);
            continue;
        }
        let written = match to.as_mut().poll_write(cx, come)? {
            Poll::Ready(written) => written,
            Poll::Pending => 0,
        };
        direction.left = Bytes::copy_from_slice(come.get(written..).unwrap_or_default());
    }
}

/// Tracks frame boundaries (RFC 6455, section 5.2).
#[derive(Default)]
struct WebSocketFrames {
    /// The part of the frame header received so far.
    head: [u8; 10],
    head_bytes: usize,
    /// The remaining bytes of the current frame, including the mask.
    left: u64,
}

impl WebSocketFrames {
    const fn is_between(&self) -> bool {
        self.head_bytes == 0 && self.left == 0
    }

    /// Advances over these bytes. Calls `begins` for each message, with the number of bytes from its start to their end.
    /// Control frames are no messages.
    fn pass(&mut self, mut bytes: &[u8], mut begins: impl FnMut(usize)) {
        while !bytes.is_empty() {
            if self.left > 0 {
                let count = bytes.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
                self.left -= count as u64;
                bytes = bytes.get(count..).unwrap_or_default();
                continue;
            }
            let Some((first, behind)) = bytes.split_first() else { return };
            if let Some(place) = self.head.get_mut(self.head_bytes) {
                *place = *first;
            }
            self.head_bytes += 1;
            bytes = behind;
            if let Some(left) = self.length() {
                let [first, ..] = self.head;
                if matches!(first & 0x0f, 1..8) {
                    begins(bytes.len() + self.head_bytes);
                }
                (self.left, self.head_bytes) = (left, 0);
            }
        }
    }

    /// The length of the mask and payload, or `None` if the frame header is incomplete.
    fn length(&self) -> Option<u64> {
        let [_, second, extended @ ..] = self.head;
        let mask = if second & 0x80 == 0 { 0 } else { 4 };
        let length = match (second & 0x7f, self.head_bytes) {
            (_, 0 | 1) | (126, ..4) | (127, ..10) => return None,
            (126, _) => u64::from_be_bytes(extended) >> 48,
            (127, _) => u64::from_be_bytes(extended),
            (length, _) => u64::from(length),
        };
        Some(length.saturating_add(mask))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(length: usize, is_masked: bool) -> Vec<u8> {
        let mask = if is_masked { 0x80 } else { 0 };
        let mut frame = vec![0x82];
        match length {
            0..126 => frame.push(mask | u8::try_from(length).unwrap()),
            126..65_536 => {
                frame.push(mask | 126);
                frame.extend(u16::try_from(length).unwrap().to_be_bytes());
            }
            _ => {
                frame.push(mask | 127);
                frame.extend((length as u64).to_be_bytes());
            }
        }
        frame.extend(vec![0xff; length + if is_masked { 4 } else { 0 }]);
        frame
    }

    proptest! {
        #[test]
        fn frame_boundaries_are_found_in_any_chunking(
            lengths in prop::collection::vec((prop_oneof![0..200_usize, Just(65_535), Just(65_536)], any::<bool>()), 1..5),
            piece in 1..70_000_usize,
        ) {
            let all: Vec<u8> = lengths.iter().flat_map(|(length, is_masked)| frame(*length, *is_masked)).collect();
            let ends: Vec<usize> = lengths.iter().scan(0, |end, (length, is_masked)| {
                *end += frame(*length, *is_masked).len();
                Some(*end)
            }).collect();
            let (mut frames, mut passed) = (WebSocketFrames::default(), 0);
            let mut starts = Vec::new();
            for bytes in all.chunks(piece) {
                passed += bytes.len();
                frames.pass(bytes, |rest| starts.push(passed - rest));
                prop_assert_eq!(frames.is_between(), ends.contains(&passed));
            }
            prop_assert_eq!([starts, vec![all.len()]].concat(), [vec![0], ends].concat());
        }
    }
}
