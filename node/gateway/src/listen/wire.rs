//! A client's byte stream. Reads and writes are counted so that the connection can detect stalls. `http1` and `http2`
//! interpret the bytes.

use crate::{
    io::{
        client_socket::{ClientSocket, ClientTransport},
        pipe::SplicePipe,
    },
    request::connection::Connection,
};
use bytes::{Buf, BytesMut};
use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The read size when the amount of incoming data is unknown.
const PIECE_BYTES: usize = 8 * 1024;

/// A client's stream, with a read-ahead buffer.
pub(super) struct Wire<S> {
    stream: S,
    connection: Arc<Connection>,
    /// Bytes received and not yet consumed.
    pub(super) come: BytesMut,
}

/// The bytes that a new connection has already received.
pub(super) fn read_arrived(socket: &ClientSocket) -> BytesMut {
    socket.read_arrived(&mut [MaybeUninit::uninit(); PIECE_BYTES]).into()
}

/// Waits for data, appends it to `come` and returns its length. Allocates only as much as has arrived.
#[inline]
pub(super) fn poll_append<S: AsyncRead + Unpin>(
    stream: &mut S,
    come: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let mut room = [MaybeUninit::uninit(); PIECE_BYTES];
    let mut room = ReadBuf::uninit(&mut room);
    let read = ready!(Pin::new(stream).poll_read(cx, &mut room));
    if come.capacity() == 0 {
        *come = room.filled().into();
    } else {
        come.extend_from_slice(room.filled());
    }
    Poll::Ready(read.map(|()| room.filled().len()))
}

impl<S> Wire<S> {
    /// `prefix` has been read already.
    pub(crate) fn new(stream: S, prefix: BytesMut, connection: Arc<Connection>) -> Self {
        Self { stream, connection, come: prefix }
    }

    fn has_read(&self, result: io::Result<usize>) -> io::Result<bool> {
        let bytes = result?;
        if bytes > 0 {
            self.connection.moved(true);
        }
        Ok(bytes > 0)
    }

    fn wrote(&self, result: &Poll<io::Result<usize>>) {
        self.connection.write_waits(result.is_pending());
        if result.is_ready() {
            self.connection.moved(false);
        }
    }
}

impl<S: ClientTransport> Wire<S> {
    /// Makes closing abort the connection, so that the client notices a truncated response that it could not otherwise
    /// detect.
    pub(super) fn abort_on_close(&self) {
        self.stream.abort_on_close();
    }

    pub(super) fn socket(&mut self) -> &mut ClientSocket {
        self.stream.socket()
    }

    /// Whether the connection has no TLS.
    pub(super) fn is_plain(&self) -> bool {
        self.stream.plain().is_some()
    }

    /// Sends as much from a pipe as the client takes at once: nothing over TLS.
    pub(super) fn drain(&self, pipe: &mut SplicePipe) {
        if self.stream.plain().is_some_and(|socket| pipe.drain(socket) > 0) {
            self.connection.moved(false);
        }
    }
}

impl<S: AsyncRead + Unpin> Wire<S> {
    /// Waits for more data. Returns false at EOF.
    ///
    /// No buffer is allocated until data arrives, since most connections are idle most of the time.
    pub(super) fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let read = ready!(poll_append(&mut self.stream, &mut self.come, cx));
        Poll::Ready(self.has_read(read))
    }

    /// Like `poll_more`, but for a body: reads directly into the buffer. Reserves `room` bytes if little capacity is
    /// left.
    pub(super) fn poll_more_body(&mut self, room: usize, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.come.capacity() - self.come.len() < room.min(PIECE_BYTES / 2) {
            self.come.reserve(room);
        }
        let read = ready!(pin!(self.stream.read_buf(&mut self.come)).poll(cx));
        Poll::Ready(self.has_read(read))
    }

    /// Reads and discards up to `bytes_max` bytes, or until EOF.
    pub(super) async fn discard(&mut self, bytes_max: usize) {
        self.come = BytesMut::new();
        let mut left = bytes_max;
        std::future::poll_fn(|cx| {
            while left > 0 {
                let mut room = [MaybeUninit::uninit(); PIECE_BYTES];
                let mut room = ReadBuf::uninit(&mut room);
                match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut room)) {
                    Ok(()) if !room.filled().is_empty() => left = left.saturating_sub(room.filled().len()),
                    _ => break,
                }
            }
            Poll::Ready(())
        })
        .await;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Wire<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.come.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            let count = self.come.len().min(buf.remaining());
            buf.put_slice(self.come.get(..count).unwrap_or_default());
            self.come.advance(count);
            if self.come.is_empty() {
                // Free the buffer: most connections need none.
                self.come = BytesMut::new();
            }
        }
        Poll::Ready(self.has_read(Ok(buf.filled().len() - before)).map(drop))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Wire<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.wrote(&result);
        result
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.wrote(&result);
        result
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        // TLS may have buffered data that the socket has not accepted.
        self.connection.write_waits(result.is_pending());
        result
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
