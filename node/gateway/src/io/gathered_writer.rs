//! Buffers the writes of an HTTP/2 connection and sends them when the connection has nothing more to write. `h2`
//! flushes after each body frame, so eight streams that respond at the same time would otherwise cause eight writes.

use crate::io::memory::{PooledBuffer, SPARE_BYTES_MAX};
use parking_lot::Mutex;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum bytes buffered. Copying a frame of 16 KiB costs less than its own system call, and than the second TLS record
/// that its header would need. A write of more than half this size is sent without copying.
const GATHERED_BYTES_MAX: usize = 64 * 1024;

/// The transport of an HTTP/2 connection. `h2` holds one handle to it, [`Gathering`] the other.
pub(crate) struct GatheredWriter<S>(Arc<Mutex<GatherBuffer<S>>>);

struct GatherBuffer<S> {
    stream: S,
    bytes: PooledBuffer,
    /// How many of the buffered bytes have been sent.
    sent: usize,
    is_flushed: bool,
    /// How many writes the connection has made.
    writes: u64,
    /// Whether a read has found nothing during this poll of the connection. `h2` reads again for each stream that it
    /// accepts, and the waker is registered already.
    is_drained: bool,
}

/// Drives an HTTP/2 connection and sends its buffered writes after each poll.
pub(crate) struct Gathering<'c, F, S> {
    pub(crate) connection: Pin<&'c mut F>,
    writer: GatheredWriter<S>,
}

impl<S> GatheredWriter<S> {
    pub(crate) fn new(stream: S) -> Self {
        let bytes = PooledBuffer::default();
        let buffer = GatherBuffer { stream, bytes, sent: 0, is_flushed: true, writes: 0, is_drained: false };
        Self(Arc::new(Mutex::new(buffer)))
    }

    /// How many writes the connection has made. While the number stays the same, no further byte reaches the peer.
    pub(crate) fn writes(&self) -> u64 {
        self.0.lock().writes
    }

    /// Reads a value from the stream.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.0.lock().stream)
    }

    /// Another handle to the same stream.
    pub(crate) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    /// Drives the connection that writes to this stream.
    pub(crate) const fn drive<F>(self, connection: Pin<&mut F>) -> Gathering<'_, F, S> {
        Gathering { connection, writer: self }
    }
}

impl<F: Future, S: AsyncWrite + Unpin> Future for Gathering<'_, F, S> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { connection, writer } = self.get_mut();
        let polled = connection.as_mut().poll(cx);
        let mut gathered = writer.0.lock();
        gathered.is_drained = false;
        match gathered.poll_send(cx) {
            // The peer has disconnected.
            Poll::Ready(Err(_)) => Poll::Ready(()),
            // A finished connection has shut down its stream, so nothing is left to send.
            Poll::Ready(Ok(())) | Poll::Pending => polled.map(drop),
        }
    }
}

impl<S: AsyncWrite + Unpin> GatherBuffer<S> {
    /// Buffers these slices, or sends them immediately if they are long.
    fn poll_gather(&mut self, cx: &mut Context<'_>, pieces: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let length = pieces.iter().map(|piece| piece.len()).fold(0, usize::saturating_add);
        self.writes = self.writes.wrapping_add(1);
        let is_long = length > GATHERED_BYTES_MAX / 2;
        if is_long || self.bytes.len() + length > GATHERED_BYTES_MAX {
            ready!(self.poll_send(cx))?;
        }
        self.is_flushed = false;
        if is_long {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        }
        let bytes = self.bytes.allocated();
        // Growing in steps would copy the frames again.
        if bytes.len() + length > SPARE_BYTES_MAX {
            bytes.reserve_exact(GATHERED_BYTES_MAX - bytes.len());
        }
        for piece in pieces {
            bytes.extend_from_slice(piece);
        }
        Poll::Ready(Ok(length))
    }

    /// Sends all buffered bytes.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.bytes.get(self.sent..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
        }
        // Release the buffer, because most connections are idle most of the time.
        (self.bytes, self.sent) = Default::default();
        if !self.is_flushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GatheredWriter<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        if gathered.is_drained {
            return Poll::Pending;
        }
        let polled = Pin::new(&mut gathered.stream).poll_read(cx, buf);
        gathered.is_drained = polled.is_pending();
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GatheredWriter<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_gather(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_gather(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Sends nothing yet, because more may follow. [`Gathering`] sends the buffer.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        ready!(gathered.poll_send(cx))?;
        Pin::new(&mut gathered.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt as _;

    /// A writer that accepts `room` bytes per write.
    struct Taker {
        room: usize,
        taken: Vec<Vec<u8>>,
    }

    impl AsyncWrite for Taker {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let taken = bytes[..bytes.len().min(self.room)].to_vec();
            let count = taken.len();
            self.taken.push(taken);
            Poll::Ready(Ok(count))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes these chunks as `h2` does, with a flush after each.
    fn written(pieces: &[Vec<u8>], room: usize) -> Vec<Vec<u8>> {
        let writer = GatheredWriter::new(Taker { room, taken: Vec::new() });
        let mut handle = writer.share();
        let mut connection = std::pin::pin!(async {
            for piece in pieces {
                handle.write_all(piece).await.unwrap();
                handle.flush().await.unwrap();
            }
            std::future::pending::<()>().await;
        });
        let stream = writer.share();
        let waker = noop_waker();
        assert!(std::pin::pin!(writer.drive(connection.as_mut())).poll(&mut Context::from_waker(&waker)).is_pending());
        std::mem::take(&mut stream.0.lock().stream.taken)
    }

    #[test]
    fn responses_of_several_streams_take_one_write() {
        let answers = vec![vec![7; 1100]; 8];
        assert_eq!(written(&answers, usize::MAX), [answers.concat()]);
    }

    #[test]
    fn frames_of_a_long_body_share_writes() {
        let frames = vec![vec![7; 9 + 16 * 1024]; 6];
        assert_eq!(written(&frames, usize::MAX).len(), 2);
    }

    proptest! {
        #[test]
        fn everything_is_sent_in_order(
            pieces in prop::collection::vec((any::<u8>(), 1..GATHERED_BYTES_MAX * 5 / 4), 0..12),
            room in 1000..GATHERED_BYTES_MAX * 2,
        ) {
            let pieces: Vec<Vec<u8>> = pieces.iter().map(|(byte, length)| vec![*byte; *length]).collect();
            prop_assert!(written(&pieces, room).concat() == pieces.concat());
        }
    }
}
