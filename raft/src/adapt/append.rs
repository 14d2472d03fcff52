//! One stream of appends to a peer: what is sent, what comes back, and how it ends.
//!
//! openraft gives the streams to a peer, one after the other, the same state, from which each takes its requests. So a
//! stream that was given up must stop taking: the connection can keep the body of a call long after the call has failed
//! (a peer that is cut off reads nothing), and the new stream lacks what the old body takes. openraft then sees a
//! stream that ends without having sent anything, and adopts the last order that it was given, even one that it
//! finished long ago. If the entries of that order have been purged, it finds none and sends the peer empty requests
//! without end, while newer orders wait. Hence three rules:
//!
//! - the requests are dropped together with the answers, even if the connection still holds the body;
//! - a stream ends without an error only when every request is answered;
//! - a stream whose requests stay hollow ends with an error: openraft then reads the peer's progress and orders again.

use crate::{
    adapt::followers::Followers,
    codec::{
        self, CodecError,
        form::{AppendForm, AppendedForm},
    },
    types::{LogId, TypeConfig, lock},
};
use futures::{Stream, StreamExt, stream};
use machine::member::NodeId;
use openraft::{
    OptionalSend,
    raft::{AppendEntriesRequest, StreamAppendResult},
};
use proto::peer::Message;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    task::{Poll, ready},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Status;

/// So many requests in a row that could carry entries and carry none, with the same entry before them, are not chance: a commit that
/// overtakes its entries in openraft's channels makes one, now and then.
const HOLLOW_REQUESTS: u32 = 3;

/// A peer is not silent while it may still be receiving: a link between sites, or a machine that is short of processor, takes in
/// at least so many bytes a second. Otherwise an entry of some megabytes would be begun again and again, and nothing behind it
/// would ever be committed.
const BYTES_PER_SECOND_MIN: u32 = 128 * 1024;

/// Why a stream has ended early.
#[derive(Debug)]
pub(super) enum StreamFailure {
    /// The call has failed.
    Failed(Status),
    /// Nothing was heard for too long, although something is unanswered.
    Silent,
    /// A message cannot be read or written.
    Garbled(CodecError),
    /// The peer has ended the stream and owes so many answers.
    Unanswered(usize),
    /// The requests carry nothing, although the peer lacks entries.
    Hollow,
}

/// Notices requests that carry nothing although there is something to carry.
#[derive(Default)]
struct EmptyAppendDetector {
    before: Option<LogId>,
    repeats: u32,
}

impl EmptyAppendDetector {
    /// Whether the requests are hollow, `request` included.
    fn see(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        if !request.entries.is_empty() || request.leader_commit <= request.prev_log_id {
            *self = Self::default();
            return false;
        }
        self.repeats = if self.before == request.prev_log_id { self.repeats.saturating_add(1) } else { 1 };
        self.before = request.prev_log_id;
        self.repeats >= HOLLOW_REQUESTS
    }
}

/// What both directions of the stream know.
struct AppendState<S> {
    /// `None` once the requests have ended, or once the stream of answers is dropped.
    requests: Mutex<Option<S>>,
    /// The requests that are not answered, in their order.
    unanswered: Mutex<VecDeque<SentAppend>>,
    /// Why no more requests are sent, if it is not that there are none.
    stopped: Mutex<Option<StreamFailure>>,
}

/// A request that was sent.
struct SentAppend {
    asked_at: Instant,
    bytes: u32,
}

/// The stream, seen from the answers. Its end is the end of the requests as well.
pub(super) struct Appends<S> {
    shared: Arc<AppendState<S>>,
    stall: Duration,
    peer: NodeId,
    followers: Followers,
}

impl<S> Drop for Appends<S> {
    fn drop(&mut self) {
        let requests = lock(&self.shared.requests).take();
        drop(requests);
    }
}

impl<S> Appends<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    /// The stream for `requests` to a peer, and the messages that they become. It ends when something is unanswered and nothing
    /// was heard for `stall`, once or twice, and for as long as receiving the requests may take.
    pub(super) fn new(
        requests: S,
        stall: Duration,
        peer: NodeId,
        followers: Followers,
    ) -> (Self, impl Stream<Item = Message> + Send + 'static) {
        let requests = Mutex::new(Some(requests));
        let shared = Arc::new(AppendState { requests, unanswered: Mutex::default(), stopped: Mutex::new(None) });
        let appends = Self { shared: Arc::clone(&shared), stall, peer, followers };
        let mut hollowness = EmptyAppendDetector::default();
        let messages = stream::poll_fn(move |context| {
            let mut requests = lock(&shared.requests);
            let Some(open) = requests.as_mut() else { return Poll::Ready(None) };
            // Before openraft makes it: what is read of its answer is true of a later time.
            let asked_at = Instant::now();
            let Some(request) = ready!(open.poll_next_unpin(context)) else {
                *requests = None;
                return Poll::Ready(None);
            };
            let message = if hollowness.see(&request) {
                Err(StreamFailure::Hollow)
            } else {
                codec::encode(&AppendForm::from(&request)).map_err(StreamFailure::Garbled)
            };
            Poll::Ready(match message {
                Ok(body) => {
                    let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
                    lock(&shared.unanswered).push_back(SentAppend { asked_at, bytes });
                    Some(Message { body })
                }
                Err(end) => {
                    *requests = None;
                    *lock(&shared.stopped) = Some(end);
                    None
                }
            })
        });
        (appends, messages)
    }

    /// The answers as openraft takes them; an early end as `error` makes it of its reason.
    pub(super) fn results<'a, A, E>(
        self,
        answers: A,
        error: impl Fn(StreamFailure) -> E + Send + 'a,
    ) -> impl Stream<Item = Result<StreamAppendResult<TypeConfig>, E>> + Send + 'a
    where
        A: Stream<Item = Result<Message, Status>> + Send + Unpin + 'a,
        E: Send + 'a,
    {
        stream::unfold(Some((self, answers, error)), |state| async move {
            let (appends, mut answers, error) = state?;
            match appends.next(&mut answers).await? {
                Ok(result) => Some((Ok(result), Some((appends, answers, error)))),
                Err(end) => Some((Err(error(end)), None)),
            }
        })
    }

    async fn next<A>(&self, answers: &mut A) -> Option<Result<StreamAppendResult<TypeConfig>, StreamFailure>>
    where
        A: Stream<Item = Result<Message, Status>> + Unpin,
    {
        let mut silence = Duration::ZERO;
        loop {
            return match tokio::time::timeout(self.stall, answers.next()).await {
                Ok(Some(Ok(answer))) => {
                    let asked_at = lock(&self.shared.unanswered).pop_front().map(|request| request.asked_at);
                    let form: AppendedForm = match codec::decode(&answer.body) {
                        Ok(form) => form,
                        Err(error) => return Some(Err(StreamFailure::Garbled(error))),
                    };
                    if let (Some(asked_at), false) = (asked_at, matches!(form, AppendedForm::HigherVote(_))) {
                        self.followers.followed(self.peer, asked_at);
                    }
                    Some(Ok(form.into()))
                }
                Ok(None) => self.end().map(Err),
                Ok(Some(Err(status))) => Some(Err(StreamFailure::Failed(status))),
                // Nothing to answer, or perhaps something that was only just sent.
                Err(_) if self.unanswered() == 0 => continue,
                Err(_) if silence <= self.receiving() => {
                    silence += self.stall;
                    continue;
                }
                Err(_) => Some(Err(StreamFailure::Silent)),
            };
        }
    }

    /// How long the peer may take to receive what is unanswered.
    fn receiving(&self) -> Duration {
        let bytes = lock(&self.shared.unanswered).iter().fold(0_u32, |sum, request| sum.saturating_add(request.bytes));
        Duration::from_secs(1) * bytes / BYTES_PER_SECOND_MIN
    }

    fn unanswered(&self) -> usize {
        lock(&self.shared.unanswered).len()
    }

    /// What is wrong with a stream that the peer has ended in order.
    fn end(&self) -> Option<StreamFailure> {
        let stopped = lock(&self.shared.stopped).take();
        stopped.or_else(|| match self.unanswered() {
            0 => None,
            count => Some(StreamFailure::Unanswered(count)),
        })
    }
}

#[cfg(test)]
mod tests;
