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
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, ReadBuf},
    task::AbortHandle,
    time::sleep,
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
    pub(super) fn new(stream: UpstreamStream, mut request: RequestWriter<UploadBody>, idle_timeout: Duration) -> Self {
        let connection = OvertakenConnection { stream, is_broken: false, reader: None, permit: None };
        let connection = Arc::new(Mutex::new(connection));
        let shared = Arc::clone(&connection);
        let sending = tokio::spawn(async move {
            let sent = send(&shared, &mut request, idle_timeout).await;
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

/// Sends the rest of a request, unless its credential becomes invalid. Once the response is complete, its timeout no
/// longer covers the connection, so this also gives up if the upload stands still for `idle_timeout`.
async fn send(
    shared: &Mutex<OvertakenConnection>,
    request: &mut RequestWriter<UploadBody>,
    idle_timeout: Duration,
) -> Result<(), SendError> {
    let mut timer = pin!(sleep(idle_timeout));
    // Whether the response was complete when the timer was set.
    let mut is_answered = false;
    std::future::poll_fn(|cx| {
        if request.body().is_some_and(|body| body.poll_cancelled(cx).is_ready()) {
            return Poll::Ready(Err(SendError::Body));
        }
        if is_answered && timer.is_elapsed() {
            return Poll::Ready(Err(SendError::Upstream));
        }
        // Apart from the timer, only progress wakes this task: more of the body, or room in the socket.
        timer.set(sleep(idle_timeout));
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        let mut connection = shared.lock();
        is_answered = connection.permit.is_some();
        request.poll_send(&mut connection.stream, cx)
    })
    .await
}

impl Drop for OvertakenStream {
    fn drop(&mut self) {
        if let Some(sending) = &self.sending {
            sending.abort();
        }
    }
}
