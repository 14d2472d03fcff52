//! Buffers output so that it goes out in one system call where possible. Short pieces are copied together; long ones
//! are not copied.

use crate::io::memory::PooledBuffer;
use bytes::{Buf, Bytes};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::AsyncWrite;

/// Body pieces up to this size are copied. Below a page, a vectored write costs more than the copy.
const COPIED_BYTES_MAX: usize = 4096;

/// Bytes in the order in which they are written.
#[derive(Default)]
pub(super) struct SendBuffer {
    copied: PooledBuffer,
    /// Bytes of `copied` already written.
    written: usize,
    shared: Bytes,
    /// The framing bytes that follow `shared`.
    tail: &'static [u8],
}

impl SendBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.written == self.copied.len() && self.shared.is_empty() && self.tail.is_empty()
    }

    /// Whether more may be added before flushing.
    pub(super) fn has_room(&self) -> bool {
        self.shared.is_empty() && self.tail.is_empty() && self.copied.len() < COPIED_BYTES_MAX
    }

    /// The buffer for short pieces. Append only while there is capacity.
    pub(super) fn copied(&mut self) -> &mut Vec<u8> {
        self.copied.allocated()
    }

    /// Adds a piece of a body and the framing after it. Call only while there is capacity.
    pub(super) fn push(&mut self, data: Bytes, tail: &'static [u8]) {
        if data.len() <= COPIED_BYTES_MAX {
            self.copied.extend_from_slice(&data);
            self.copied.extend_from_slice(tail);
        } else {
            (self.shared, self.tail) = (data, tail);
        }
    }

    /// Adds a piece of a body that has no framing, whether or not there is room.
    pub(super) fn append(&mut self, data: Bytes) {
        self.shared = if self.shared.is_empty() { data } else { [&*self.shared, &data].concat().into() };
    }

    /// Writes all buffered bytes.
    pub(super) fn poll_flush<W: AsyncWrite + Unpin>(
        &mut self,
        wire: &mut W,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let copied = self.copied.get(self.written..).unwrap_or_default();
            let wire = Pin::new(&mut *wire);
            let written = if self.shared.is_empty() && self.tail.is_empty() {
                ready!(wire.poll_write(cx, copied))?
            } else {
                let pieces = [copied, &self.shared, self.tail].map(IoSlice::new);
                ready!(wire.poll_write_vectored(cx, &pieces))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        Pin::new(wire).poll_flush(cx)
    }

    fn advance(&mut self, mut written: usize) {
        let copied = written.min(self.copied.len() - self.written);
        self.written += copied;
        written -= copied;
        if self.written == self.copied.len() {
            self.copied.clear();
            self.written = 0;
        }
        let shared = written.min(self.shared.len());
        self.shared.advance(shared);
        self.tail = self.tail.get(written - shared..).unwrap_or_default();
    }
}
