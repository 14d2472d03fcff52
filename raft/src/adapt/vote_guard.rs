//! Keeps a node that has just started from electing a leader that lacks committed entries.
//!
//! Raft trusts a voter to refuse a candidate whose log is shorter than its own. A node that starts from an older disk
//! cannot know what it once held, but the voters with which it committed those entries still have them. So until a
//! node has caught up with a leader, it asks the other voters where their logs end before it votes or campaigns, and
//! supports only a log that is as long as theirs.
//!
//! Refusing a vote is always safe. To keep elections possible, a voter that does not respond is left out, and the
//! refusals end after a bounded time. A restart under a living leader asks nothing.

use super::network::MESSAGE_BYTES_MAX;
use crate::{
    codec::{
        self,
        form::{VoteForm, VoteReplyForm, VoteRequestForm},
    },
    electorate::Electorate,
    peers::Peers,
    types::{LogId, lock},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared, join_all},
};
use machine::member::NodeId;
use proto::peer::{Message, raft_client::RaftClient};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tonic::Request;

/// The metadata of a pre-vote that only asks where the receiver's log ends. The receiver responds without a survey of
/// its own. An older release responds to it as to any pre-vote.
pub const SURVEY_HEADER: &str = "quorate-survey";

/// A survey is used for this many election timeouts. A candidate whose request timed out during the survey must find
/// the result at its next attempt.
const SURVEY_ELECTIONS: u32 = 3;

/// Refusals end after this many election timeouts. The voter with the longest log wins much sooner, unless it cannot
/// lead or reach a majority.
const REFUSAL_ELECTIONS_MAX: u32 = 10;

/// The end of the longest log among the voters that responded, and its voter.
type Survey = Shared<BoxFuture<'static, Option<(LogId, NodeId)>>>;

/// Decides which logs this node may support in an election.
pub(crate) struct VoteGuard {
    node: NodeId,
    peers: Arc<Peers>,
    electorate: Arc<Electorate>,
    /// The peers from the join response, which stand in for the voters while the log is empty.
    told: BTreeSet<NodeId>,
    /// The maximum election timeout, which also limits the wait for a voter's response.
    election: Duration,
    /// `None` once the guard is lifted.
    doubt: Mutex<Option<LogDoubt>>,
    has_followed: AtomicBool,
}

#[derive(Default)]
struct LogDoubt {
    /// The newest survey, and when it began.
    survey: Option<(Instant, Survey)>,
    first_refusal: Option<Instant>,
}

impl VoteGuard {
    pub(crate) fn new(
        node: NodeId,
        peers: Arc<Peers>,
        electorate: Arc<Electorate>,
        told: BTreeSet<NodeId>,
        election: Duration,
    ) -> Self {
        Self {
            node,
            peers,
            electorate,
            told,
            election,
            doubt: Mutex::new(Some(LogDoubt::default())),
            has_followed: false.into(),
        }
    }

    /// Ends the guard: this node leads, or holds an entry of its leader's term and so all that was committed earlier.
    pub(super) fn lift(&self) {
        *lock(&self.doubt) = None;
        self.has_followed.store(true, Ordering::Relaxed);
    }

    /// Whether the guard was lifted on evidence, and not because its refusals ended.
    pub(crate) fn has_followed(&self) -> bool {
        self.has_followed.load(Ordering::Relaxed)
    }

    /// Checks whether this node may support a candidate, itself included, whose log ends at `last`. The error says why
    /// not.
    pub(super) async fn check(&self, last: Option<LogId>) -> Result<(), String> {
        let Some(survey) = self.survey() else { return Ok(()) };
        let Some((_, voter)) = survey.await.filter(|(longest, _)| Some(*longest) > last) else { return Ok(()) };
        let mut doubt = lock(&self.doubt);
        let Some(since) = doubt.as_mut().map(|doubt| *doubt.first_refusal.get_or_insert_with(Instant::now)) else {
            return Ok(());
        };
        if since.elapsed() < self.election * REFUSAL_ELECTIONS_MAX {
            return Err(format!("node {} has just started, and node {voter} has a longer log", self.node));
        }
        tracing::warn!(voter, "the voter with the longest log was not elected: this node votes by its own log now");
        *doubt = None;
        Ok(())
    }

    /// The current survey, which starts now if necessary. `None` once the guard is lifted.
    fn survey(&self) -> Option<Survey> {
        let mut doubt = lock(&self.doubt);
        let survey = &mut doubt.as_mut()?.survey;
        survey.take_if(|(began, _)| began.elapsed() >= self.election * SURVEY_ELECTIONS);
        Some(survey.get_or_insert_with(|| (Instant::now(), self.ask_voters())).1.clone())
    }

    fn ask_voters(&self) -> Survey {
        let voters = Some(self.electorate.voters()).filter(|voters| !voters.is_empty());
        let others = voters.unwrap_or_else(|| self.told.clone()).into_iter().filter(|voter| *voter != self.node);
        let ends = join_all(others.map(|voter| {
            let asked = timeout(self.election, end_of_log(Arc::clone(&self.peers), self.node, voter));
            async move { Some((asked.await.ok()??, voter)) }
        }));
        // A task of its own, so that it outlasts the request that started it.
        tokio::spawn(ends).map(|ends| ends.ok()?.into_iter().flatten().max()).boxed().shared()
    }
}

/// Asks a voter for its last entry, with a pre-vote that changes nothing there.
async fn end_of_log(peers: Arc<Peers>, node: NodeId, voter: NodeId) -> Option<LogId> {
    let vote = VoteForm { term: 0, node, committed: false };
    let body = codec::encode(&VoteRequestForm { preliminary: true, vote, last: None, transfer: false }).ok()?;
    let mut request = Request::new(Message { body });
    request.metadata_mut().insert(SURVEY_HEADER, 1_u64.into());
    let link = peers.link(voter).await.ok()?;
    let mut client = RaftClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let response = client.vote(request).await.inspect_err(|status| peers.blame(&link, status)).ok()?;
    codec::decode::<VoteReplyForm>(&response.get_ref().body).ok()?.last.map(Into::into)
}
