//! The transport of an HTTP/1 connection to an upstream.

use super::overtaken::OvertakenStream;
use crate::io::coalesced_writer::CoalescedWriter;
use socket2::SockRef;
use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, Waker},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::client::TlsStream;

pub(crate) enum UpstreamStream {
    Plain(CoalescedWriter<TcpStream>),
    Tls(Box<TlsStream<CoalescedWriter<TcpStream>>>),
    /// Another task is still sending the request over this connection.
    Overtaken(OvertakenStream),
}

impl UpstreamStream {
    /// Whether nothing has arrived, not even EOF. Makes no system call unless something has.
    pub(super) fn is_quiet(&mut self) -> bool {
        let mut byte = [0];
        match self {
            Self::Plain(stream) => {
                matches!(stream.0.try_read(&mut byte), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
            }
            // Read through TLS, which has its own messages: a session ticket is not a response.
            Self::Tls(stream) => {
                let mut cx = Context::from_waker(Waker::noop());
                Pin::new(&mut **stream).poll_read(&mut cx, &mut ReadBuf::new(&mut byte)).is_pending()
            }
            Self::Overtaken(_) => false,
        }
    }

    /// Like [`Self::is_quiet`], but asks the kernel. The runtime only knows what had arrived when it last polled.
    pub(super) fn is_quiet_now(&self) -> bool {
        self.socket().is_some_and(|socket| {
            let peeked = SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]);
            peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        })
    }

    /// Ready when something has arrived, if only EOF.
    pub(super) fn poll_arrival(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.socket().map_or(Poll::Ready(()), |socket| socket.poll_peek(cx, &mut ReadBuf::new(&mut [0])).map(drop))
    }

    pub(super) fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Plain(stream) => Some(&stream.0),
            Self::Tls(stream) => Some(&stream.get_ref().0.0),
            Self::Overtaken(_) => None,
        }
    }
}

impl Drop for UpstreamStream {
    /// Sends TLS `close_notify` if that is possible without waiting. Otherwise the upstream could suspect an attack.
    fn drop(&mut self) {
        if let Self::Tls(stream) = self {
            let _ = Pin::new(&mut **stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}

impl AsyncRead for UpstreamStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_read(cx, buf),
            Self::Overtaken(stream) => stream.poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for UpstreamStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write(cx, bytes),
            Self::Overtaken(_) => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write_vectored(cx, slices),
            Self::Overtaken(_) => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_flush(cx),
            Self::Overtaken(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            Self::Overtaken(_) => Poll::Ready(Ok(())),
        }
    }
}
