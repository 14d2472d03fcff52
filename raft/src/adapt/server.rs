//! Raft calls from peers: the server side of `network`.

use crate::{
    adapt::{
        election_pace::ElectionPace,
        engine::LeaderTerm,
        lost_entries::{Acknowledgement, LostEntries},
        network::MESSAGE_BYTES_MAX,
        vote_guard::{SURVEY_HEADER, VoteGuard},
    },
    codec::{
        self, CodecError,
        form::{
            AppendForm, AppendedForm, LogIdForm, SnapshotHeadForm, TransferForm, TransferredForm, VoteForm,
            VoteReplyForm, VoteRequestForm,
        },
    },
    disk::Disk,
    electorate::{AuthenticatedNode, Electorate},
    environment::Blocking,
    lease_horizon::{HORIZON_HEADER, LeaseHorizon, leaders_lease_us, span_in},
    state_store::{IncomingSnapshot, StateStore},
    types::{Raft, TypeConfig, Vote},
};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use openraft::{
    Snapshot,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendResult, TransferLeaderError, TransferLeaderRequest},
};
use proto::peer::{Message, SnapshotPiece, raft_server};
use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};
use tokio::time::Instant;
use tonic::{Extensions, Request, Response, Status, Streaming};

/// The gRPC service for Raft calls from peers.
#[derive(Clone)]
pub struct RaftService {
    raft: Raft,
    state_store: Arc<StateStore>,
    disk: Arc<Disk>,
    electorate: Arc<Electorate>,
    horizon: Arc<LeaseHorizon>,
    vote_guard: Arc<VoteGuard>,
    pace: Arc<ElectionPace>,
    lost_entries: Arc<LostEntries>,
}

impl RaftService {
    pub(crate) fn new(
        raft: Raft,
        state_store: Arc<StateStore>,
        disk: Arc<Disk>,
        electorate: Arc<Electorate>,
        horizon: Arc<LeaseHorizon>,
        (vote_guard, pace): (Arc<VoteGuard>, Arc<ElectionPace>),
        lost_entries: Arc<LostEntries>,
    ) -> Self {
        Self { raft, state_store, disk, electorate, horizon, vote_guard, pace, lost_entries }
    }

    pub(crate) fn server(self) -> raft_server::RaftServer<Self> {
        raft_server::RaftServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Learns from the result of an append whether this node's log is complete. `acknowledged` is what the leader named
    /// when it opened the stream.
    fn review(&self, leader: LeaderTerm, acknowledged: Option<Acknowledgement>, result: &AppendResult<TypeConfig>) {
        self.pace.heard_leader();
        if let Some(lost) = acknowledged.filter(|acknowledged| acknowledged.is_contradicted_by(leader.term, result)) {
            self.lost_entries.stop(&self.raft, lost.index);
        } else if matches!(result, Ok(Some(matched)) if leader.made(matched.into())) {
            self.vote_guard.lift();
        }
    }
}

fn garbled(error: CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn invalid(error: std::io::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

/// The status for calls that arrive after Raft has stopped on this node.
fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft has stopped on this node: {error}"))
}

fn message(form: &impl serde::Serialize) -> Result<Message, Status> {
    Ok(Message { body: codec::encode(form).map_err(|error| Status::internal(error.to_string()))? })
}

fn append_request(
    electorate: &Electorate,
    caller: AuthenticatedNode,
    message: &Message,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let form: AppendForm = codec::decode(&message.body).map_err(garbled)?;
    electorate.check_call(caller, form.vote)?;
    form.try_into().map_err(invalid)
}

#[tonic::async_trait]
impl raft_server::Raft for RaftService {
    type AppendStream = BoxStream<'static, Result<Message, Status>>;

    async fn append(&self, request: Request<Streaming<Message>>) -> Result<Response<Self::AppendStream>, Status> {
        let caller = AuthenticatedNode::of(&request)?;
        self.electorate.check_caller(caller)?;
        let (horizon, lease_us) = (Arc::clone(&self.horizon), leaders_lease_us(request.metadata()));
        let earlier_us = span_in(request.metadata(), HORIZON_HEADER).unwrap_or(0);
        horizon.adopt(earlier_us.max(lease_us)).await.map_err(disk)?;
        let acknowledged = Acknowledgement::named_in(request.metadata());
        // A stream belongs to one leadership, so all its requests have the same term.
        let term = Arc::new(AtomicU64::new(0));
        let (this, requested_in) = (self.clone(), Arc::clone(&term));
        let refused = Arc::new(Mutex::new(None));
        let (noted, room, electorate) = (Arc::clone(&refused), Arc::clone(&self.disk), Arc::clone(&self.electorate));
        // openraft's request stream cannot carry errors. An invalid request ends the stream, and its error is sent
        // last.
        let requests = tokio_stream::StreamExt::map_while(request.into_inner(), move |received| {
            let decoded = received.and_then(|message| append_request(&electorate, caller, &message));
            // Reject entries while the disk is full: a failed append would stop the node. This way it lags but still
            // votes.
            let decoded = match decoded {
                Ok(request) if !request.entries.is_empty() && room.is_short() => Err(full()),
                // Any response can confirm a lease. The leader's next stream stores a length that is not on disk.
                Ok(_) if !horizon.extend(lease_us) => {
                    Err(Status::failed_precondition("this node must record the length of the leader's leases first"))
                }
                decoded => {
                    decoded.inspect(|request| requested_in.store(request.vote.leader_id().term, Ordering::Relaxed))
                }
            };
            decoded.map_err(|status| *noted.lock().unwrap_or_else(PoisonError::into_inner) = Some(status)).ok()
        });
        let answers = self.raft.stream_append(requests).map(move |answer| {
            let result = answer.map_err(stopped)?;
            this.review(LeaderTerm { term: term.load(Ordering::Relaxed), node: caller.node }, acknowledged, &result);
            message(&AppendedForm::from(&result))
        });
        let last = stream::once(async move { refused.lock().unwrap_or_else(PoisonError::into_inner).take() })
            .filter_map(async |status| status.map(Err));
        Ok(Response::new(answers.chain(last).boxed()))
    }

    async fn vote(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        let caller = AuthenticatedNode::of(&request)?;
        let form: VoteRequestForm = codec::decode(&request.get_ref().body).map_err(garbled)?;
        self.electorate.check_call(caller, form.vote)?;
        let preliminary = form.preliminary;
        if !(preliminary && request.metadata().contains_key(SURVEY_HEADER)) {
            self.vote_guard.check(form.last.map(Into::into)).await.map_err(Status::failed_precondition)?;
        }
        let request = form.into_request(self.raft.metrics().borrow_watched().vote.leader_id().node_id);
        let answer = if preliminary { self.raft.pre_vote(request).await } else { self.raft.vote(request).await };
        let reply = message(&VoteReplyForm::from(&answer.map_err(stopped)?))?;
        // Read after the vote, from which on this node confirms no lease of an earlier leader.
        Ok(Response::from_parts(self.horizon.metadata(), reply, Extensions::new()))
    }

    async fn transfer_leader(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        let caller = AuthenticatedNode::of(&request)?;
        let form: TransferForm = codec::decode(&request.into_inner().body).map_err(garbled)?;
        self.electorate.check_call(caller, form.from)?;
        let request: TransferLeaderRequest<_> = form.into();
        // openraft waits one election timeout for the last entries to be synced, which a slow disk exceeds.
        let deadline = Instant::now() + self.pace.vote_patience();
        let answer = loop {
            match self.raft.handle_transfer_leader(request.clone()).await.map_err(stopped)? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                answer => break answer,
            }
        };
        Ok(Response::new(message(&TransferredForm::from(&answer))?))
    }

    async fn snapshot(&self, request: Request<Streaming<SnapshotPiece>>) -> Result<Response<Message>, Status> {
        let caller = AuthenticatedNode::of(&request)?;
        self.electorate.check_caller(caller)?;
        let mut pieces = request.into_inner();
        let first = pieces.message().await?.ok_or_else(|| Status::invalid_argument("an empty snapshot"))?;
        let head: SnapshotHeadForm = codec::decode(&first.head).map_err(garbled)?;
        self.electorate.check_call(caller, head.vote)?;
        if !self.disk.fits(head.bytes) {
            return Err(full());
        }
        let (state_store, on) = (Arc::clone(&self.state_store), self.state_store.blocking());
        let mut incoming = blocking(on, move || state_store.receive()).await?.map_err(disk)?;
        let mut piece = Some(first);
        while let Some(SnapshotPiece { data, .. }) = piece {
            if incoming.received() > head.bytes {
                return Err(Status::data_loss("more bytes than were announced"));
            }
            incoming = blocking(on, move || incoming.append(&data).map(|()| incoming)).await?.map_err(disk)?;
            piece = pieces.message().await?;
        }
        if incoming.received() != head.bytes {
            let what = format!("{} of {} bytes of the snapshot have arrived", incoming.received(), head.bytes);
            return Err(Status::data_loss(what));
        }
        // Check again: the transfer may have taken minutes.
        self.electorate.check_call(caller, head.vote)?;
        let last = head.place.last.map(|last: LogIdForm| last.index);
        tracing::info!(leader = head.vote.node, last, "a snapshot has arrived");
        let vote: Vote = head.vote.into();
        let meta = head.place.try_into().map_err(invalid)?;
        let answer = self
            .raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot: IncomingSnapshot::Incoming(incoming) })
            .await;
        Ok(Response::new(message(&VoteForm::from(&answer.map_err(stopped)?.vote))?))
    }
}

async fn blocking<T: Send + 'static>(on: Blocking, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    on.run(work).await.map_err(|_| Status::internal("a blocking task has ended early"))
}

fn full() -> Status {
    disk("the remaining space is reserved for voting")
}

fn disk(error: impl std::fmt::Display) -> Status {
    Status::resource_exhausted(format!("this node cannot write to its disk: {error}"))
}
