//! A request body on its way to an HTTP/2 upstream. The request's own task sends it until the response begins, which
//! covers a unary call. An upload that its response overtakes continues in a task of its own.

use super::Http2Link;
use crate::{
    forward::body::UploadBody,
    io::http2_stream::{Http2Sender, SentBody},
};
use h2::Reason;
use std::{
    sync::Arc,
    task::{Context, Poll},
};
use tokio::task::AbortHandle;

/// An upload whose response has not begun.
pub(super) struct Http2Upload {
    sender: Http2Sender,
    body: UploadBody,
    /// `None` while it is being sent.
    sent: Option<SentBody>,
}

impl Http2Upload {
    pub(super) fn new(sender: Http2Sender, mut body: UploadBody, is_complete: bool) -> Self {
        body.keep_sent();
        Self { sender, body, sent: is_complete.then_some(SentBody::Complete) }
    }

    /// Sends what can be sent. Returns `false` if the body has broken off.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> bool {
        if self.sent.is_none()
            && let Poll::Ready(sent) = self.sender.poll_body(&mut self.body, cx)
        {
            self.sent = Some(sent);
        }
        self.sent != Some(SentBody::Broken)
    }

    /// Takes back the whole body of a request that the upstream did not process. `None` if it has broken off, or more
    /// was sent than is kept.
    pub(super) fn take_back(self) -> Option<UploadBody> {
        self.body.rewind()
    }

    /// Called when the response has begun. Returns the task that sends the rest, if there is any. That task holds
    /// `link`, because the upload occupies a stream of the connection even after the response has ended.
    pub(super) fn release(self, link: &Arc<Http2Link>) -> Option<AbortHandle> {
        let Self { mut sender, mut body, sent } = self;
        match sent {
            Some(SentBody::Complete | SentBody::Unwanted) => return None,
            Some(SentBody::Broken) => {
                sender.reset(Reason::INTERNAL_ERROR);
                return None;
            }
            None => body.forget_sent(),
        }
        let link = Arc::clone(link);
        let task = tokio::spawn(async move {
            let reason = std::future::poll_fn(|cx| {
                // An upload that waits for its window does not poll its body, and a revocation would wait for it.
                if body.poll_cancelled(cx).is_ready() {
                    return Poll::Ready(Some(Reason::CANCEL));
                }
                sender.poll_body(&mut body, cx).map(|sent| (sent == SentBody::Broken).then_some(Reason::INTERNAL_ERROR))
            });
            if let Some(reason) = reason.await {
                sender.reset(reason);
            }
            drop(link);
        });
        Some(task.abort_handle())
    }
}
