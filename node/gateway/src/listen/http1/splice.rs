//! Passes a long response body from the upstream's socket to the client's without copying it.
//!
//! This is a shortcut for the bytes that have arrived and that the client takes at once. Waiting, timeouts and errors
//! are left to the ordinary path in `answer`, which takes over whenever the shortcut moves nothing.

use super::{client::ClientGone, send_buffer::SendBuffer};
use crate::{
    io::{
        client_socket::ClientTransport,
        pipe::{PIPE_BYTES, SplicePipe},
    },
    listen::wire::Wire,
    request::response_body::ResponseBody,
};
use std::task::{Context, Poll};

/// A shorter rest of a body is copied, which costs less.
pub(super) const SPLICED_BYTES_MIN: u64 = 16 * 1024;
/// The first piece, and the next after one that the client did not take whole. What it does not take stays in memory,
/// so only clients that keep up get longer pieces.
const PIECE_BYTES_MIN: usize = 64 * 1024;

/// The shortcut's state for one response.
pub(super) struct Splicer {
    piece_bytes_max: usize,
    /// Whether the send buffer has been offered to the client. From then on, bytes in it mean that the client is slow.
    has_begun: bool,
    lacks_pipe: bool,
}

impl Splicer {
    pub(super) const fn new() -> Self {
        Self { piece_bytes_max: PIECE_BYTES_MIN, has_begun: false, lacks_pipe: false }
    }

    /// Takes the next piece of a body of which `bytes_left` remain, and returns its length. The piece is sent after the
    /// bytes in `out`, or added to them. Returns 0 if the ordinary path must go on.
    ///
    /// # Errors
    /// If the piece is lost.
    pub(super) fn pass<S: ClientTransport>(
        &mut self,
        body: &mut ResponseBody,
        bytes_left: u64,
        out: &mut SendBuffer,
        wire: &mut Wire<S>,
        cx: &mut Context<'_>,
    ) -> Result<u64, ClientGone> {
        let is_client_slow = std::mem::replace(&mut self.has_begun, true) && !out.is_empty();
        if is_client_slow || bytes_left < SPLICED_BYTES_MIN || self.lacks_pipe || !wire.is_plain() {
            return Ok(0);
        }
        let Some(mut pipe) = SplicePipe::take() else {
            self.lacks_pipe = true;
            return Ok(0);
        };
        let bytes_max = usize::try_from(bytes_left).map_or(self.piece_bytes_max, |left| left.min(self.piece_bytes_max));
        let bytes = body.splice_into(&mut pipe, bytes_max, cx);
        if bytes > 0 {
            // The head and the start of the body share their segments with the piece.
            wire.socket().hold_back(true);
            let flushed = out.poll_flush(wire, cx);
            wire.socket().hold_back(false);
            if let Poll::Ready(Ok(())) = flushed {
                wire.drain(&mut pipe);
            }
        }
        let rest = pipe.finish().map_err(|_| ClientGone)?;
        if !rest.is_empty() {
            self.piece_bytes_max = PIECE_BYTES_MIN;
            out.append(rest);
        } else if bytes == self.piece_bytes_max {
            self.piece_bytes_max = (2 * bytes).min(PIPE_BYTES);
        }
        Ok(bytes as u64)
    }
}
