//! The stream that carries a leader's heartbeats to one peer, including the quorum rounds of leases and reads.
//!
//! openraft asks for a new stream for each heartbeat. Opening and closing a gRPC call takes more time than the
//! heartbeat itself, so the call stays open for the next one.
//!
//! A response confirms leadership, so it must never be attributed to a later request. Therefore only one heartbeat is
//! in flight, and [`HeartbeatStream::exchange`] consumes the stream: after a timeout, the stream is dropped
//! together with the late response.

use super::{
    append::{SentAppend, StreamFailure},
    followers::Followers,
};
use crate::types::TypeConfig;
use futures::{StreamExt, TryFutureExt, stream::BoxStream};
use machine::member::NodeId;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use proto::peer::{Message, raft_client::RaftClient};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Extensions, Request, Status, metadata::MetadataMap, transport::Channel};

/// An append call without a request in flight.
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<Message>,
    responses: BoxStream<'static, Result<Message, Status>>,
}

impl HeartbeatStream {
    /// Prepares the call. It starts with the first heartbeat, which therefore needs no additional round trip.
    pub(super) fn new(mut client: RaftClient<Channel>, metadata: MetadataMap) -> Self {
        let (requests, queued) = mpsc::channel(1);
        let request = Request::from_parts(metadata, Extensions::new(), ReceiverStream::new(queued));
        let call = async move { client.append(request).await.map(tonic::Response::into_inner) };
        Self { requests, responses: call.try_flatten_stream().boxed() }
    }

    /// Sends one heartbeat to `peer` and waits for its result. Also returns the stream if it can carry another one.
    ///
    /// # Errors
    /// The call failed or ended, or the response does not fit the request.
    pub(super) async fn exchange(
        mut self,
        request: &AppendEntriesRequest<TypeConfig>,
        peer: NodeId,
        followers: &Followers,
    ) -> Result<(AppendResult<TypeConfig>, Option<Self>), StreamFailure> {
        let (sent, message) = SentAppend::encode(request, Instant::now(), followers.acknowledged(peer))?;
        // If the call has ended, the responses say why.
        let _: Result<_, _> = self.requests.try_send(message);
        let response = self.responses.next().await.ok_or(StreamFailure::Unanswered(1))?;
        let result = sent.accept(&response.map_err(StreamFailure::Failed)?, peer, followers)?;
        // The peer ends the call after a conflict or a higher vote.
        let reusable = result.is_ok().then_some(self);
        Ok((result, reusable))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        codec::{
            self,
            form::{AppendedForm, LogIdForm},
        },
        types::{LeaderId, LogId, Vote},
    };
    use futures::{FutureExt, stream};
    use std::collections::BTreeSet;

    const MATCHED: LogIdForm = LogIdForm { term: 1, node: 1, index: 4 };

    /// A heartbeat to a follower that lags behind the commit index.
    fn heartbeat() -> AppendEntriesRequest<TypeConfig> {
        let id = |index| Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: id(4),
            leader_commit: id(9),
            entries: vec![],
        }
    }

    /// A stream on which the peer sends these responses and then ends the call.
    fn responding(forms: Vec<AppendedForm>) -> HeartbeatStream {
        let responses = stream::iter(forms).map(|form| Ok(Message { body: codec::encode(&form).unwrap() }));
        HeartbeatStream { requests: mpsc::channel(1).0, responses: responses.boxed() }
    }

    fn confirms(followers: &Followers, since: Instant) -> bool {
        followers.confirm(1, &[BTreeSet::from([1, 2, 3])], since).now_or_never().is_some()
    }

    #[tokio::test]
    async fn each_heartbeat_on_a_stream_confirms_the_leader_again() {
        let followers = Followers::default();
        let mut stream = responding((0..5).map(|_| AppendedForm::Matched(Some(MATCHED))).collect());
        for _ in 0..5 {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            let asked = Instant::now();
            assert!(!confirms(&followers, asked));
            stream = stream.exchange(&heartbeat(), 2, &followers).await.unwrap().1.unwrap();
            assert!(confirms(&followers, asked));
        }
        let ended = stream.exchange(&heartbeat(), 2, &followers).await;
        assert!(matches!(ended, Err(StreamFailure::Unanswered(1))));
    }

    #[tokio::test]
    async fn a_voter_that_has_lost_an_acknowledged_entry_confirms_nothing_but_a_learner_may_catch_up() {
        let followers = Followers::default();
        let respond = async |form| responding(vec![form]).exchange(&heartbeat(), 2, &followers).await.map(drop);
        respond(AppendedForm::Matched(Some(MATCHED))).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        let asked = Instant::now();
        assert!(matches!(respond(AppendedForm::Conflict(MATCHED)).await, Err(StreamFailure::LostEntries)));
        assert!(!confirms(&followers, asked));
        followers.quiet.set_learners(Some(1), &[2].into());
        respond(AppendedForm::Conflict(MATCHED)).await.unwrap();
    }

    #[tokio::test]
    async fn a_stream_is_not_reused_after_a_rejection() {
        let higher = AppendedForm::HigherVote((&Vote::new_committed(2, 3)).into());
        for (form, follows) in [(AppendedForm::Conflict(MATCHED), true), (higher, false)] {
            let (followers, asked) = (Followers::default(), Instant::now());
            let (result, reusable) = responding(vec![form]).exchange(&heartbeat(), 2, &followers).await.unwrap();
            assert!(result.is_err() && reusable.is_none());
            assert_eq!(confirms(&followers, asked), follows);
        }
    }
}
