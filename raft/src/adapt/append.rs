//! One stream of append requests to a peer: its requests, its responses, and how it ends.
//!
//! - The request stream is dropped together with the response stream. The connection can keep the body of a call long
//!   after the call has failed, because a partitioned peer reads nothing.
//! - A stream ends without an error only when every request has a response.

use crate::{
    adapt::{followers::Followers, lost_entries::Acknowledgement},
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
    raft::{AppendEntriesRequest, AppendError, AppendResult},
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

/// The lowest rate at which a peer is assumed to receive, even over a link between sites or when short of CPU. A peer
/// does not count as silent while it may still be receiving. Otherwise an entry of several megabytes would be resent
/// again and again, and no later entry would ever be committed.
const BYTES_PER_SECOND_MIN: u32 = 128 * 1024;

/// Why a stream ended early.
#[derive(Debug)]
pub(super) enum StreamFailure {
    /// The gRPC call failed.
    Failed(Status),
    /// The peer sent no response for too long while a request was outstanding.
    Silent,
    /// A message cannot be encoded or decoded.
    Garbled(CodecError),
    /// The peer closed the stream with this many responses outstanding.
    Unanswered(usize),
    /// A response has no request, or names an entry that its request does not.
    Unasked,
    /// The peer is a voter, and lacks an entry that it has acknowledged.
    LostEntries,
}

/// State shared by both directions of the stream.
struct AppendState<S> {
    /// `None` once the requests have ended, or once the response stream is dropped.
    requests: Mutex<Option<S>>,
    /// The requests that await a response, oldest first.
    unanswered: Mutex<VecDeque<SentAppend>>,
    /// The failure that stopped the sending of requests, if any.
    stopped: Mutex<Option<StreamFailure>>,
}

/// A request that was sent.
pub(super) struct SentAppend {
    asked_at: Instant,
    bytes: u32,
    /// The entry before the request's entries.
    previous: Option<LogId>,
    /// The request's last entry; `previous` if it has none.
    last: Option<LogId>,
    /// The term in which this node sent it.
    term: u64,
    /// What the peer had acknowledged before the request was sent.
    acknowledged: Option<Acknowledgement>,
}

impl SentAppend {
    /// Encodes `request`. Its response will confirm that the peer followed this leader at `asked_at` or later.
    pub(super) fn encode(
        request: &AppendEntriesRequest<TypeConfig>,
        asked_at: Instant,
        acknowledged: Option<Acknowledgement>,
    ) -> Result<(Self, Message), StreamFailure> {
        let body = codec::encode(&AppendForm::from(request)).map_err(StreamFailure::Garbled)?;
        let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let term = request.vote.leader_id().term;
        Ok((Self { asked_at, bytes, previous, last, term, acknowledged }, Message { body }))
    }

    /// Decodes and checks the response to this request, and records whether `peer` follows this leader.
    pub(super) fn accept(
        self,
        response: &Message,
        peer: NodeId,
        followers: &Followers,
    ) -> Result<AppendResult<TypeConfig>, StreamFailure> {
        let form: AppendedForm = codec::decode(&response.body).map_err(StreamFailure::Garbled)?;
        let result: AppendResult<TypeConfig> = form.into();
        if !self.fits(&result) {
            return Err(StreamFailure::Unasked);
        }
        if self.acknowledged.is_some_and(|acknowledged| acknowledged.is_contradicted_by(self.term, &result)) {
            followers.report_loss(peer);
            return Err(StreamFailure::LostEntries);
        }
        if let Ok(Some(matched)) = &result {
            followers.acknowledge(peer, Acknowledgement { term: self.term, index: matched.index() });
        }
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            followers.followed(peer, self.asked_at);
        }
        Ok(result)
    }

    /// Whether `result` can be the response to this request. openraft does not check that, and may panic or stop on an
    /// entry that it never sent.
    fn fits(&self, result: &AppendResult<TypeConfig>) -> bool {
        match result {
            Ok(matched) => *matched == self.last || *matched == self.previous,
            Err(AppendError::Conflict { log_id, .. }) => Some(*log_id) == self.previous,
            Err(AppendError::HigherVote(_)) => true,
        }
    }
}

/// The response side of the stream. Dropping it also ends the requests.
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
    /// Returns the response side for `requests` to a peer, and the encoded messages to send. The stream fails if a
    /// request is outstanding and the peer stays silent for one to two `stall` periods, plus the time that receiving
    /// the requests may take.
    pub(super) fn new(
        requests: S,
        stall: Duration,
        peer: NodeId,
        followers: Followers,
    ) -> (Self, impl Stream<Item = Message> + Send + 'static) {
        let requests = Mutex::new(Some(requests));
        let shared = Arc::new(AppendState { requests, unanswered: Mutex::default(), stopped: Mutex::new(None) });
        let appends = Self { shared: Arc::clone(&shared), stall, peer, followers: followers.clone() };
        let messages = stream::poll_fn(move |context| {
            let mut requests = lock(&shared.requests);
            let Some(open) = requests.as_mut() else { return Poll::Ready(None) };
            // Read before openraft creates the request, so the response proves something about a time after `asked_at`.
            let asked_at = Instant::now();
            let Some(request) = ready!(open.poll_next_unpin(context)) else {
                *requests = None;
                return Poll::Ready(None);
            };
            Poll::Ready(match SentAppend::encode(&request, asked_at, followers.acknowledged(peer)) {
                Ok((sent, message)) => {
                    lock(&shared.unanswered).push_back(sent);
                    Some(message)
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

    /// The responses as openraft's results. If the stream ends early, `error` converts the reason.
    pub(super) fn results<'a, A, E>(
        self,
        answers: A,
        error: impl Fn(StreamFailure) -> E + Send + 'a,
    ) -> impl Stream<Item = Result<AppendResult<TypeConfig>, E>> + Send + 'a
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

    async fn next<A>(&self, answers: &mut A) -> Option<Result<AppendResult<TypeConfig>, StreamFailure>>
    where
        A: Stream<Item = Result<Message, Status>> + Unpin,
    {
        let mut silence = Duration::ZERO;
        loop {
            return match tokio::time::timeout(self.stall, answers.next()).await {
                Ok(Some(Ok(answer))) => {
                    let request = lock(&self.shared.unanswered).pop_front();
                    let request = request.ok_or(StreamFailure::Unasked);
                    Some(request.and_then(|request| request.accept(&answer, self.peer, &self.followers)))
                }
                Ok(None) => self.end().map(Err),
                Ok(Some(Err(status))) => Some(Err(StreamFailure::Failed(status))),
                // openraft waits for the end of a stream that it has stopped, and a partitioned peer never closes it.
                Err(_) if self.unanswered() == 0 && lock(&self.shared.requests).is_none() => self.end().map(Err),
                // Nothing is outstanding, or (next arm) a request may have been sent only just now.
                Err(_) if self.unanswered() == 0 => continue,
                Err(_) if silence <= self.receiving() => {
                    silence += self.stall;
                    continue;
                }
                Err(_) => Some(Err(StreamFailure::Silent)),
            };
        }
    }

    /// How long the peer may take to receive the outstanding requests.
    fn receiving(&self) -> Duration {
        let bytes = lock(&self.shared.unanswered).iter().fold(0_u32, |sum, request| sum.saturating_add(request.bytes));
        Duration::from_secs(1) * bytes / BYTES_PER_SECOND_MIN
    }

    fn unanswered(&self) -> usize {
        lock(&self.shared.unanswered).len()
    }

    /// The failure, if any, of a stream that the peer closed cleanly.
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
