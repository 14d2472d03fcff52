//! The TCP socket of a client, tuned for connections that carry one request.
//!
//! A socket is registered with the runtime only when it first has to wait. Usually the request has arrived by the time
//! the connection is accepted (`listen::deferral`), and the response fits into the send buffer. Such a connection never
//! waits.

use super::coalesced_writer::CoalescedWriter;
use socket2::{SockAddr, SockRef, Socket};
use std::{
    ffi::c_int,
    io::{self, ErrorKind, IoSlice},
    mem::MaybeUninit,
    net::{self, Shutdown, SocketAddr},
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;

/// The flag that keeps a partly filled segment in the kernel.
#[cfg(target_os = "linux")]
const HOLD_BACK: c_int = uapi::c::MSG_MORE;
#[cfg(not(target_os = "linux"))]
const HOLD_BACK: c_int = 0;

/// A listener that leaves the sockets that it accepts unregistered. Tokio's own listener registers them, and its
/// `AsyncFd` needs unsafe code. Its stream type can wait for any socket to become readable, so it serves here.
pub(crate) struct ClientListener(TcpStream);

/// An accepted, non-blocking socket.
pub(crate) struct ClientSocket {
    /// Set until the socket is registered.
    unregistered: Option<net::TcpStream>,
    /// Both are `None` if registering has failed, which closes the socket.
    registered: Option<TcpStream>,
    holds_back: bool,
}

/// A client's stream, with or without TLS.
pub(crate) trait ClientTransport: AsyncRead + AsyncWrite + Unpin {
    /// The socket beneath the stream.
    fn socket(&mut self) -> &mut ClientSocket;

    /// The socket, if it carries the stream's bytes unchanged.
    fn plain(&self) -> Option<BorrowedFd<'_>>;

    /// Makes the peer see an error when the connection is closed, so that it cannot mistake the close for the end of a
    /// message.
    fn abort_on_close(&self) {
        // With a linger time of zero, closing sends a reset. TLS needs none: `close_notify` is missing.
        if let Some(socket) = self.plain() {
            let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
        }
    }
}

impl ClientTransport for CoalescedWriter<ClientSocket> {
    fn socket(&mut self) -> &mut ClientSocket {
        &mut self.0
    }

    fn plain(&self) -> Option<BorrowedFd<'_>> {
        self.0.unregistered.as_ref().map(AsFd::as_fd).or_else(|| self.0.registered.as_ref().map(AsFd::as_fd))
    }
}

impl ClientTransport for Box<TlsStream<CoalescedWriter<ClientSocket>>> {
    fn socket(&mut self) -> &mut ClientSocket {
        self.get_mut().0.socket()
    }

    fn plain(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl ClientListener {
    /// Registers a listener, which must be non-blocking and have `TCP_NODELAY` set.
    pub(crate) fn new(listener: net::TcpListener) -> io::Result<Self> {
        TcpStream::from_std(OwnedFd::from(listener).into()).map(Self)
    }

    /// Waits for the next connection.
    pub(crate) async fn accept(&self) -> io::Result<(ClientSocket, SocketAddr)> {
        self.0.async_io(Interest::READABLE, || self.accept_queued()).await
    }

    /// Takes a connection from the kernel's queue. Fails if there is none.
    pub(crate) fn accept_queued(&self) -> io::Result<(ClientSocket, SocketAddr)> {
        let (socket, peer) = accept_nonblocking(&self.socket())?;
        let socket = ClientSocket { unregistered: Some(socket.into()), registered: None, holds_back: false };
        Ok((socket, peer.as_socket().ok_or(ErrorKind::InvalidData)?))
    }

    pub(crate) fn socket(&self) -> SockRef<'_> {
        SockRef::from(&self.0)
    }
}

impl ClientSocket {
    /// Reads what has already arrived, without registering the socket. Returns nothing if the socket is registered or
    /// the connection has ended, which the next read reports.
    pub(crate) fn read_arrived<'r>(&self, room: &'r mut [MaybeUninit<u8>]) -> &'r [u8] {
        self.unregistered.as_ref().and_then(|stream| uapi::recv(stream.as_raw_fd(), room, 0).ok()).unwrap_or_default()
    }

    /// The number of a socket that has just been accepted.
    pub(crate) fn descriptor(&self) -> RawFd {
        self.unregistered.as_ref().map_or(0, AsRawFd::as_raw_fd)
    }

    pub(crate) const fn is_registered(&self) -> bool {
        self.registered.is_some()
    }

    /// The socket as the runtime's stream. Registers it on the first call.
    #[inline]
    pub(crate) fn stream(&mut self) -> io::Result<&mut TcpStream> {
        if self.registered.is_none() {
            self.register()?;
        }
        self.registered.as_mut().ok_or_else(|| ErrorKind::NotConnected.into())
    }

    #[inline(never)]
    fn register(&mut self) -> io::Result<()> {
        self.registered = self.unregistered.take().map(TcpStream::from_std).transpose()?;
        Ok(())
    }

    /// While this is set, the end of each write stays in the kernel and shares a segment with what follows. The caller
    /// must follow up at once, with another write or a shutdown. Otherwise the client waits for 200 ms.
    pub(crate) const fn hold_back(&mut self, holds_back: bool) {
        self.holds_back = holds_back;
    }

    /// Writes in the cases that the runtime's stream does not cover.
    #[inline(never)]
    fn poll_send(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // Rust programs ignore SIGPIPE, which `writev` and `splice` raise too.
        let flags = if self.holds_back { HOLD_BACK } else { 0 };
        let send = |socket: SockRef<'_>| match slices {
            [alone] => socket.send_with_flags(alone, flags),
            _ => socket.send_vectored_with_flags(slices, flags),
        };
        let mut sent =
            self.unregistered.as_ref().map_or(Err(ErrorKind::WouldBlock.into()), |stream| send(stream.into()));
        while sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            let stream = &*self.stream()?;
            ready!(stream.poll_write_ready(cx))?;
            sent = stream.try_io(Interest::WRITABLE, || send(stream.into()));
        }
        Poll::Ready(sent)
    }
}

/// Linux copies `TCP_NODELAY` from the listener: `an_accepted_socket_sends_without_delay`.
#[cfg(target_os = "linux")]
fn accept_nonblocking(listener: &Socket) -> io::Result<(Socket, SockAddr)> {
    listener.accept4(uapi::c::SOCK_NONBLOCK | uapi::c::SOCK_CLOEXEC)
}

#[cfg(not(target_os = "linux"))]
fn accept_nonblocking(listener: &Socket) -> io::Result<(Socket, SockAddr)> {
    let (socket, peer) = listener.accept()?;
    socket.set_nonblocking(true)?;
    let _ = socket.set_tcp_nodelay(true);
    Ok((socket, peer))
}

impl AsyncRead for ClientSocket {
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.stream()?).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientSocket {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self { registered: Some(stream), holds_back: false, .. } => Pin::new(stream).poll_write(cx, bytes),
            socket => socket.poll_send(cx, &[IoSlice::new(bytes)]),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self { registered: Some(stream), holds_back: false, .. } => {
                Pin::new(stream).poll_write_vectored(cx, slices)
            }
            socket => socket.poll_send(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.unregistered {
            Some(stream) => Poll::Ready(stream.shutdown(Shutdown::Write)),
            None => Pin::new(self.stream()?).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_socket_is_registered_when_a_write_first_has_to_wait() {
        for holds_back in [false, true] {
            let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            listener.set_nonblocking(true).unwrap();
            let (mut socket, _) = ClientListener::new(listener).unwrap().accept().await.unwrap();
            socket.hold_back(holds_back);
            let (piece, mut sent) = (vec![0; 100_000], 0);
            while let Some(written) = socket.write(&piece).now_or_never() {
                assert!(!socket.is_registered());
                sent += written.unwrap();
            }
            assert!(sent > 0 && socket.is_registered());
            let mut received = Vec::new();
            let finishing = async {
                socket.write_all(b"end").await.unwrap();
                socket.shutdown().await.unwrap();
            };
            tokio::join!(finishing, client.read_to_end(&mut received)).1.unwrap();
            assert!(received.len() == sent + 3 && received.ends_with(b"end"));
        }
    }
}
