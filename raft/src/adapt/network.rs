//! openraft's calls to a peer, over the peer protocol. Appends are pipelined on one stream ([`super::append`]). The
//! stream is abandoned if entries are in flight and the peer is silent for an election timeout, so a hung peer is
//! dialed again. Heartbeats have a stream of their own ([`super::heartbeat`]), and most learners get none
//! ([`super::quiet`]).

use super::{
    append::{Appends, StreamFailure},
    election_pace::ElectionPace,
    followers::Followers,
    heartbeat::HeartbeatStream,
    vote_guard::VoteGuard,
};
use crate::{
    applied::AppliedState,
    codec::{
        self, CodecError,
        form::{SnapshotHeadForm, TransferForm, TransferredForm, VoteForm, VoteReplyForm, VoteRequestForm},
    },
    electorate::Electorate,
    lease_horizon::{HORIZON_HEADER, LeaseHorizon, span_in},
    peers::{Link, Peers},
    state_store::{CurrentSnapshot, IncomingSnapshot, StateStore},
    types::{LeaderId, Membership, Peer, TypeConfig, Vote, lock},
};
use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use machine::member::NodeId;
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, Snapshot,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use proto::peer::{Message, SnapshotPiece, raft_client::RaftClient};
use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::fs::File;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Extensions, Request, Response, Status, metadata::MetadataMap, transport::Channel};

/// Maximum message size of the peer protocol. Any single log entry fits, and a batch of several entries stays below it
/// too.
pub(crate) const MESSAGE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Bytes of a snapshot file sent at a time.
const PIECE_BYTES: usize = 256 * 1024;

/// Number of chunks read ahead of the network.
const PIECES_AHEAD: usize = 4;

/// A snapshot transfer is abandoned after this long without progress. The receiver must also install the snapshot,
/// after the last chunk, within this time.
const SNAPSHOT_STALL: Duration = Duration::from_secs(60);

/// Delay before the next append after a peer could not be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// A channel is dropped after this many heartbeats in a row have timed out on it, each after an election timeout.
const UNANSWERED_MAX: u32 = 5;

/// Creates the clients for all peers.
pub(crate) struct Network {
    pub(crate) node: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) state_store: Arc<StateStore>,
    pub(crate) applied: watch::Receiver<Arc<AppliedState>>,
    /// Decides which peers' responses may end this node's leadership.
    pub(crate) electorate: Arc<Electorate>,
    /// Tracks which peers accept this node as their leader.
    pub(crate) followers: Followers,
    /// Sent with append streams, and extended by votes.
    pub(crate) horizon: Arc<LeaseHorizon>,
    /// Decides whether this node may campaign.
    pub(crate) vote_guard: Arc<VoteGuard>,
    /// Decides when it may campaign.
    pub(crate) pace: Arc<ElectionPace>,
    /// An append stream fails if a request gets no response for this long.
    pub(crate) stall: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, _: &Peer) -> PeerClient {
        PeerClient {
            node: self.node,
            target,
            peers: Arc::clone(&self.peers),
            state_store: Arc::clone(&self.state_store),
            applied: self.applied.clone(),
            electorate: Arc::clone(&self.electorate),
            followers: self.followers.clone(),
            horizon: Arc::clone(&self.horizon),
            vote_guard: Arc::clone(&self.vote_guard),
            pace: Arc::clone(&self.pace),
            stall: self.stall,
            is_for_heartbeats: false,
            heartbeats: Mutex::new(None),
            unanswered: Mutex::new(None),
        }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, peer: &Peer) -> PeerClient {
        PeerClient { is_for_heartbeats: true, ..self.new_client(target, peer).await }
    }
}

/// The client to one peer.
pub(crate) struct PeerClient {
    node: NodeId,
    target: NodeId,
    peers: Arc<Peers>,
    state_store: Arc<StateStore>,
    applied: watch::Receiver<Arc<AppliedState>>,
    electorate: Arc<Electorate>,
    followers: Followers,
    horizon: Arc<LeaseHorizon>,
    vote_guard: Arc<VoteGuard>,
    pace: Arc<ElectionPace>,
    stall: Duration,
    /// Whether openraft sends only heartbeats through this client, one at a time.
    is_for_heartbeats: bool,
    /// The stream of the last heartbeat and the channel that it runs on, while it can carry another one.
    heartbeats: Mutex<Option<(HeartbeatStream, Link)>>,
    /// The channel on which the last heartbeats got no response, and their number.
    unanswered: Mutex<Option<(Link, u32)>>,
}

type RpcFailure = RPCError<TypeConfig>;

impl PeerClient {
    async fn link(&self) -> Result<(RaftClient<Channel>, Link), RpcFailure> {
        let link = self.peers.link(self.target).await.map_err(|error| Unreachable::new(&error))?;
        let client = RaftClient::new(link.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok((client, link))
    }

    /// The metadata of an append stream that opens now.
    fn metadata(&self) -> MetadataMap {
        let mut metadata = self.horizon.metadata();
        if let Some(acknowledged) = self.followers.acknowledged(self.target) {
            acknowledged.name_in(&mut metadata);
        }
        metadata
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> RpcFailure {
        RPCError::Timeout(Timeout { action, id: self.node, target: self.target, timeout })
    }

    /// A unary call, which may take `within` once the peer is dialed. openraft accepts a late response.
    async fn ask<F>(
        &self,
        action: RPCTypes,
        within: Duration,
        call: impl FnOnce(RaftClient<Channel>) -> F,
    ) -> Result<Response<Message>, RpcFailure>
    where
        F: Future<Output = Result<Response<Message>, Status>>,
    {
        let (client, link) = self.link().await?;
        match tokio::time::timeout(within, call(client)).await {
            Ok(answer) => answer.map_err(|status| failure(&self.peers, &link, &status)),
            Err(_) => Err(self.timed_out(action, within)),
        }
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        preliminary: bool,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        if preliminary && !self.pace.may_campaign() {
            return Err(Unreachable::from_string("this node waits for the outcome of the last election").into());
        }
        let within = if preliminary { self.pace.pre_vote_patience() } else { self.pace.vote_patience() };
        self.vote_guard.check(request.last_log_id).await.map_err(Unreachable::from_string)?;
        let body = codec::encode(&VoteRequestForm::new(request, preliminary)).map_err(garbled)?;
        let answer = self.ask(RPCTypes::Vote, within, |mut client| async move { client.vote(Message { body }).await });
        let answer = answer.await?;
        let form: VoteReplyForm = codec::decode(&answer.get_ref().body).map_err(garbled)?;
        self.check_answer(form.vote)?;
        // The vote counts only once this node knows of the leases that the voter has confirmed.
        if let Some(span_us) = span_in(answer.metadata(), HORIZON_HEADER).filter(|_| form.granted && !preliminary) {
            self.horizon.adopt(span_us).await.map_err(|error| Unreachable::new(&error))?;
        }
        Ok(form.into())
    }

    /// Rejects a response whose vote must not end this node's leadership.
    fn check_answer(&self, vote: VoteForm) -> Result<(), RpcFailure> {
        self.electorate.check_answer(self.target, vote).map_err(|why| {
            tracing::warn!(why, "a peer's response was rejected");
            Unreachable::from_string(why).into()
        })
    }

    /// Applies [`Self::check_answer`] to the result of an append.
    fn check_result(&self, result: AppendResult<TypeConfig>) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        if let Err(AppendError::HigherVote(vote)) = &result {
            self.check_answer(vote.into())?;
        }
        Ok(result)
    }

    /// Converts the reason why an append stream ended, and drops its channel if that may be at fault.
    fn stream_failure(&self, link: &Link, end: StreamFailure) -> RpcFailure {
        match end {
            StreamFailure::Failed(status) => failure(&self.peers, link, &status),
            StreamFailure::Silent => {
                self.peers.complain(link);
                self.timed_out(RPCTypes::AppendEntries, self.stall)
            }
            StreamFailure::Garbled(error) => garbled(error),
            StreamFailure::Unanswered(count) => {
                let what = format!("the peer has ended the stream with {count} appends unanswered");
                Unreachable::from_string(what).into()
            }
            StreamFailure::Unasked => Unreachable::from_string("the peer's response does not match the request").into(),
            StreamFailure::LostEntries => Unreachable::from_string("the peer has lost acknowledged entries").into(),
        }
    }

    /// Sends a heartbeat, on the stream of the previous one unless the peer has been dialed again since. openraft
    /// sends the peer no other heartbeat until this one ends.
    async fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let previous = lock(&self.heartbeats).take();
        let (client, link) = self.link().await?;
        self.count_heartbeat(&link)?;
        let stream = match previous {
            Some((stream, on)) if on.is_same(&link) => stream,
            _ => HeartbeatStream::new(client, self.metadata()),
        };
        let exchanged = stream.exchange(&request, self.target, &self.followers).await;
        *lock(&self.unanswered) = None;
        let (result, reusable) = exchanged.map_err(|end| self.stream_failure(&link, end))?;
        *lock(&self.heartbeats) = reusable.map(|stream| (stream, link));
        self.check_result(result)
    }

    /// Drops a channel whose heartbeats get no response. If they still arrive, they keep the peer from voting for a
    /// leader that can hear it.
    fn count_heartbeat(&self, link: &Link) -> Result<(), RpcFailure> {
        let mut unanswered = lock(&self.unanswered);
        let count = unanswered.take().filter(|(on, _)| on.is_same(link)).map_or(0, |(_, count)| count);
        if count >= UNANSWERED_MAX {
            return Err(self.stream_failure(link, StreamFailure::Silent));
        }
        *unanswered = Some((link.clone(), count + 1));
        Ok(())
    }

    async fn send_snapshot(&self, vote: Vote, held: &CurrentSnapshot) -> Result<Vote, RpcFailure> {
        self.verify(held).await?;
        let head = SnapshotHeadForm { vote: (&vote).into(), place: held.place.clone(), bytes: held.stored.bytes };
        let head = codec::encode(&head).map_err(garbled)?;
        let (mut client, link) = self.link().await?;
        let moved = Arc::new(AtomicU64::new(0));
        let pieces = pieces(head, Arc::clone(&self.state_store), held.clone(), Arc::clone(&moved));
        let call = client.snapshot(pieces);
        tokio::pin!(call);
        let mut before = 0;
        let answer = loop {
            tokio::select! {
                answer = &mut call => break answer,
                () = tokio::time::sleep(SNAPSHOT_STALL) => {
                    let now = moved.load(Ordering::Relaxed);
                    if now == before {
                        self.peers.complain(&link);
                        return Err(self.timed_out(RPCTypes::InstallSnapshot, SNAPSHOT_STALL));
                    }
                    before = now;
                }
            }
        };
        match answer {
            Ok(answer) => {
                let vote: VoteForm = codec::decode(&answer.into_inner().body).map_err(garbled)?;
                self.check_answer(vote)?;
                Ok(vote.into())
            }
            Err(status) => Err(failure(&self.peers, &link, &status)),
        }
    }

    /// Verifies the whole file before any byte is sent, so that damage on this disk does not block a new node. A
    /// damaged file is replaced, and the next attempt sends the new one.
    async fn verify(&self, held: &CurrentSnapshot) -> Result<(), RpcFailure> {
        let (state_store, held, applied) =
            (Arc::clone(&self.state_store), held.clone(), Arc::clone(&self.applied.borrow()));
        let verified = self.state_store.blocking().run(move || state_store.renew_if_damaged(&held, &applied)).await;
        match verified {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err(Unreachable::from_string("the snapshot file was damaged and was replaced").into()),
            Ok(Err(error)) => Err(Unreachable::new(&error).into()),
            Err(error) => Err(Unreachable::new(&error).into()),
        }
    }
}

/// Streams a snapshot file as messages, reading a few chunks ahead.
fn pieces(
    head: Bytes,
    state_store: Arc<StateStore>,
    held: CurrentSnapshot,
    moved: Arc<AtomicU64>,
) -> impl Stream<Item = SnapshotPiece> + Send + 'static {
    let (send, receive) = mpsc::channel(PIECES_AHEAD);
    tokio::spawn(async move {
        let path = held.stored.path.clone();
        // On failure the stream ends early, and the peer detects that the file is incomplete.
        if let Err(error) = send_pieces(head, &state_store, held, moved, &send).await {
            tracing::warn!(%error, file = %path.display(), "snapshot file");
        }
    });
    ReceiverStream::new(receive)
}

async fn send_pieces(
    mut head: Bytes,
    state_store: &Arc<StateStore>,
    held: CurrentSnapshot,
    moved: Arc<AtomicU64>,
    send: &mpsc::Sender<SnapshotPiece>,
) -> io::Result<()> {
    let on = state_store.blocking();
    let state_store = Arc::clone(state_store);
    let file: Arc<dyn File> = on.run(move || state_store.file(&held)).await??.into();
    let mut offset = 0_u64;
    loop {
        let from = Arc::clone(&file);
        let read = on.run(move || {
            let mut data = vec![0; PIECE_BYTES];
            let read = from.read_at(&mut data, offset)?;
            data.truncate(read);
            io::Result::Ok(data)
        });
        let data = read.await??;
        if data.is_empty() {
            return Ok(());
        }
        offset = offset.saturating_add(data.len() as u64);
        let piece = SnapshotPiece { head: std::mem::take(&mut head), data: data.into() };
        if send.send(piece).await.is_err() {
            return Ok(());
        }
        moved.fetch_add(1, Ordering::Relaxed);
    }
}

/// Converts a failed call into openraft's `Unreachable`, which makes it back off before the next call.
fn failure(peers: &Peers, link: &Link, status: &Status) -> RpcFailure {
    peers.blame(link, status);
    if status.code() == Code::NotFound {
        peers.says_removed(link, status);
    }
    RPCError::Unreachable(Unreachable::from_string(format!("{:?}: {}", status.code(), status.message())))
}

fn garbled(error: CodecError) -> RpcFailure {
    RPCError::Network(NetworkError::new(&error))
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            let this: &Self = self;
            let results = input.then(move |request| async move {
                if !this.followers.quiet.due(this.target).await {
                    return Err(Unreachable::from_string("the leadership of this heartbeat has ended").into());
                }
                let result = tokio::time::timeout(this.stall, this.heartbeat(request)).await;
                result.unwrap_or_else(|_| Err(this.timed_out(RPCTypes::AppendEntries, this.stall)))
            });
            return Box::pin(async { Ok(results.boxed()) });
        }
        self.vote_guard.lift();
        // The previous stream may have lost a commit index, which only a heartbeat repeats.
        self.followers.quiet.release(self.target, Instant::now() + self.stall);
        Box::pin(async move {
            let (appends, requests) = Appends::new(input, self.stall, self.target, self.followers.clone());
            let (mut client, link) = match self.link().await {
                Ok(linked) => linked,
                Err(error) => {
                    // openraft's own backoff starts only after it has handed out a request.
                    tokio::time::sleep(UNREACHABLE_PAUSE).await;
                    return Err(error);
                }
            };
            let requests = Request::from_parts(self.metadata(), Extensions::new(), requests);
            let answers = match tokio::time::timeout(self.stall, client.append(requests)).await {
                Ok(Ok(answers)) => answers.into_inner(),
                Ok(Err(status)) => return Err(failure(&self.peers, &link, &status)),
                Err(_) => {
                    self.peers.complain(&link);
                    return Err(self.timed_out(RPCTypes::AppendEntries, self.stall));
                }
            };
            let this: &Self = self;
            let results = appends.results(answers, move |end| this.stream_failure(&link, end));
            let results = results.map(|result| this.check_result(result?));
            Ok(results.boxed())
        })
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        self.request_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        self.request_vote(&request, true).await
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = IncomingSnapshot;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<LeaderId, Membership, IncomingSnapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let IncomingSnapshot::Held(held) = snapshot.snapshot else {
            let unreachable = Unreachable::from_string("the snapshot is still being received");
            return Err(StreamingError::Unreachable(unreachable));
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, &held) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(RPCError::Timeout(error)) => Err(StreamingError::Timeout(error)),
                Err(RPCError::Network(error)) => Err(StreamingError::Network(error)),
                Err(RPCError::Unreachable(error)) => Err(StreamingError::Unreachable(error)),
                Err(RPCError::RemoteError(error)) => match error.source {},
            },
        }
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcFailure> {
        let body = codec::encode(&TransferForm::from(&request)).map_err(garbled)?;
        let answer = self.ask(RPCTypes::TransferLeader, self.pace.vote_patience(), |mut client| async move {
            client.transfer_leader(Message { body }).await
        });
        let form: TransferredForm = codec::decode(&answer.await?.get_ref().body).map_err(garbled)?;
        Ok(form.into())
    }
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        let pauses = [50_u64, 100, 200, 400].map(Duration::from_millis).into_iter();
        Some(Backoff::new(pauses.chain(std::iter::repeat(Duration::from_millis(500)))))
    }
}
