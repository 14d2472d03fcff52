//! Handles early responses: an upstream may begin or even finish its response before it has received the whole request
//! body. A separate task sends the rest, so that the upload continues even while the client reads nothing of the
//! response. Such a connection is not reused.

use super::{
    request_writer::{RequestWriter, SendError},
    stream::UpstreamStream,
};
use crate::forward::{body::UploadBody, pool::Permit};
use parking_lot::Mutex;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use tokio::{
    io::{AsyncRead, ReadBuf},
    task::AbortHandle,
};

/// The reading end of such a connection.
pub(crate) struct OvertakenStream {
    connection: Arc<Mutex<OvertakenConnection>>,
    /// Aborts the task that sends the request. `None` once that task may outlive the response.
    sending: Option<AbortHandle>,
}

/// State shared by the response reader and the task that sends the request.
struct OvertakenConnection {
    stream: UpstreamStream,
    /// The request body broke off, so the response is aborted too.
    is_broken: bool,
    /// The task waiting for more of the response.
    reader: Option<Waker>,
    /// The connection permit, held here once the response is complete.
    permit: Option<Permit>,
}

impl OvertakenStream {
    pub(super) fn new(stream: UpstreamStream, mut request: RequestWriter<UploadBody>) -> Self {
        let connection = OvertakenConnection { stream, is_broken: false, reader: None, permit: None };
        let connection = Arc::new(Mutex::new(connection));
        let shared = Arc::clone(&connection);
        let sending = tokio::spawn(async move {
            let sent = std::future::poll_fn(|cx| request.poll_send(&mut shared.lock().stream, cx)).await;
            if let Err(SendError::Body) = sent {
                let mut connection = shared.lock();
                connection.is_broken = true;
                let reader = connection.reader.take();
                drop(connection);
                reader.into_iter().for_each(Waker::wake);
            }
        });
        Self { connection, sending: Some(sending.abort_handle()) }
    }

    pub(super) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut connection = self.connection.lock();
        if connection.is_broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let polled = Pin::new(&mut connection.stream).poll_read(cx, buf);
        if polled.is_pending() {
            connection.reader = Some(cx.waker().clone());
        }
        polled
    }

    /// Called when the response is complete. The request continues, and holds the permit until it ends.
    pub(super) fn leave(&mut self, permit: Permit) {
        self.sending = None;
        self.connection.lock().permit = Some(permit);
    }
}

impl Drop for OvertakenStream {
    fn drop(&mut self) {
        if let Some(sending) = &self.sending {
            sending.abort();
        }
    }
}
