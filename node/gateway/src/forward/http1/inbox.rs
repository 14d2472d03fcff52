//! Bytes received from an upstream and not yet parsed. Most responses are short: they are read into a stack buffer and
//! copied out, so only their actual size stays allocated, however long the client takes. Long bodies are read into a
//! heap buffer.

use crate::io::LONG_PIECE_BYTES;
use bytes::{Bytes, BytesMut};
use std::{
    io,
    mem::MaybeUninit,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// The normal read size. A read that fills it suggests that more follows.
const SHORT_BYTES: usize = 16 * 1024;
/// The first read size for a response whose body will probably be spliced: enough for most heads.
const HEAD_BYTES: usize = 2 * 1024;

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) come: Bytes,
    /// The heap buffer, while a long body is arriving.
    long: Option<BytesMut>,
    /// Whether the next read should leave most of a body in the socket.
    pub(super) wants_head_only: bool,
}

impl Inbox {
    /// Reads more. False if the connection has ended.
    pub(super) fn poll_fill<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<bool>> {
        let more = match &mut self.long {
            Some(room) => {
                room.reserve(LONG_PIECE_BYTES);
                let count = ready!(pin!(stream.read_buf(room)).poll(cx))?;
                let more = room.split().freeze();
                if count < SHORT_BYTES {
                    self.long = None;
                }
                more
            }
            None => {
                let mut room = [const { MaybeUninit::uninit() }; SHORT_BYTES];
                let bytes_max = if self.wants_head_only { HEAD_BYTES } else { SHORT_BYTES };
                let mut room = ReadBuf::uninit(room.get_mut(..bytes_max).unwrap_or_default());
                ready!(Pin::new(stream).poll_read(cx, &mut room))?;
                self.wants_head_only = false;
                if room.filled().len() == SHORT_BYTES {
                    self.long = Some(BytesMut::new());
                }
                Bytes::copy_from_slice(room.filled())
            }
        };
        let has_come = !more.is_empty();
        if self.come.is_empty() {
            self.come = more;
        } else {
            // The leftover is part of a head, since bodies are consumed as they arrive.
            let mut joined = BytesMut::from(std::mem::take(&mut self.come));
            joined.extend_from_slice(&more);
            self.come = joined.freeze();
        }
        Poll::Ready(Ok(has_come))
    }
}
