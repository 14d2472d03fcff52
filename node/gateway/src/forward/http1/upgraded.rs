//! An upstream connection after a protocol upgrade: raw bytes, no HTTP.

use super::UpstreamStream;
use crate::forward::pool::Permit;
use bytes::Bytes;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) struct UpgradedConnection {
    stream: UpstreamStream,
    /// Bytes that arrived together with the response head.
    come: Bytes,
    /// The connection still counts towards its target's connections.
    _permit: Permit,
}

impl UpgradedConnection {
    pub(super) const fn new(stream: UpstreamStream, come: Bytes, permit: Permit) -> Self {
        Self { stream, come, _permit: permit }
    }
}

impl AsyncRead for UpgradedConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.come.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let count = self.come.len().min(buf.remaining());
        buf.put_slice(&self.come.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for UpgradedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
