//! The leader's batcher: proposals that arrive together share one log entry, one sync and one round of replication.
//!
//! At most two entries are in flight. Proposals that arrive meanwhile wait here and go into one entry, so the batch
//! size grows with the load. The queue, the entry size and the wait are bounded. A caller can withdraw a proposal until
//! it is taken into an entry, and then knows that it was not applied. After that, only the log determines the outcome.
//!
//! Allowance requests (acquires) travel in the same entries. At most one entry in flight contains acquires.

mod acquires;

pub(crate) use acquires::ACQUIRE_BYTES_MAX;

use crate::{
    adapt::engine::{Engine, RaftStatus, WriteError, WriteOutcome},
    applied::AppliedState,
    disk::Disk,
    limit_work::{EntryTimes, LimitWorkMeter},
    session::leader_state::{LeaderState, Recalls},
};
use acquires::{AcquireQueue, QueuedAcquire};
use futures::{StreamExt, future::BoxFuture, stream::FuturesOrdered};
use machine::{
    Entry, Outcome, Proposal,
    allowance::{Acquire, AcquireReply},
    bucket::Terms,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

/// Maximum queued proposals. More are rejected, so that a slow disk cannot exhaust memory.
pub(crate) const QUEUE_MAX: usize = 4096;

/// Maximum entries in flight.
const ENTRIES_MAX: usize = 2;

/// Maximum proposals in one entry. Bounds the duration of one apply.
const PROPOSALS_MAX: usize = 1024;

/// Maximum bytes of proposals in one entry, unless a single proposal is larger.
const ENTRY_BYTES: usize = 1024 * 1024;

/// Maximum size of a proposal, which then gets an entry to itself. Larger than anything the state's own caps allow.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How often a new leader checks whether it knows the cluster's time yet.
const TIME_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Why the leader has no outcome for a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchError {
    /// This node is not the leader. Not applied.
    NotLeader,
    /// Too many proposals are queued. Not applied.
    Overloaded,
    /// This node's disk is full. Not applied.
    DiskFull,
    /// The proposal may have been applied.
    Unknown,
    /// Raft has stopped on this node. Not applied.
    Stopped,
}

impl From<WriteError> for BatchError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotLeader => Self::NotLeader,
            WriteError::Unknown => Self::Unknown,
            WriteError::Stopped => Self::Stopped,
        }
    }
}

/// A queued proposal.
pub(crate) struct PendingProposal {
    proposal: Proposal,
    bytes: usize,
    /// Set by whichever comes first: the batcher taking the proposal, or the caller withdrawing it.
    decided: Arc<AtomicBool>,
    answer: oneshot::Sender<Result<(Outcome, u64), BatchError>>,
}

/// The sending side, for proposals and acquires.
#[derive(Clone)]
pub(crate) struct Batcher {
    queue: mpsc::Sender<PendingProposal>,
    asked: Arc<AcquireQueue>,
    /// This node's work for limits, as the leader and for its own requests.
    pub(crate) work: Arc<LimitWorkMeter>,
}

/// The receiving side, consumed by [`run`].
pub(crate) struct BatchReceiver {
    queue: mpsc::Receiver<PendingProposal>,
    asked: Arc<AcquireQueue>,
    work: Arc<LimitWorkMeter>,
}

impl Batcher {
    /// Creates the sending side and the receiver for [`run`].
    pub(crate) fn new() -> (Self, BatchReceiver) {
        let (queue, receive) = mpsc::channel(QUEUE_MAX);
        let (asked, work) = (Arc::<AcquireQueue>::default(), Arc::<LimitWorkMeter>::default());
        let batcher = Self { queue, asked: Arc::clone(&asked), work: Arc::clone(&work) };
        (batcher, BatchReceiver { queue: receive, asked, work })
    }

    /// Submits a node's allowance request on the leader. A request without a reply may still have been applied.
    /// Repeating it returns the same reply.
    pub(crate) async fn acquire(&self, acquire: Acquire, bytes: usize) -> Result<AcquireReply, BatchError> {
        self.asked.put(acquire, bytes).await.unwrap_or(Err(BatchError::Stopped))
    }

    /// Submits a proposal on the leader. After `within`, withdraws it if it is still queued.
    pub(crate) async fn propose(
        &self,
        proposal: Proposal,
        bytes: usize,
        within: Duration,
    ) -> Result<(Outcome, u64), BatchError> {
        let decided = Arc::new(AtomicBool::new(false));
        let (answer, wait) = oneshot::channel();
        let pending = PendingProposal { proposal, bytes, decided: Arc::clone(&decided), answer };
        self.queue.try_send(pending).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => BatchError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => BatchError::Stopped,
        })?;
        match tokio::time::timeout(within, wait).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) if decided.swap(true, Ordering::AcqRel) => Err(BatchError::Unknown),
            Ok(Err(_)) => Err(BatchError::Stopped),
            Err(_) => Err(BatchError::NotLeader),
        }
    }
}

type Answers = Vec<oneshot::Sender<Result<(Outcome, u64), BatchError>>>;

/// Batches and appends entries until the queue is closed or Raft stops.
pub(crate) async fn run(
    engine: Engine,
    BatchReceiver { mut queue, asked, work }: BatchReceiver,
    leader_state: watch::Receiver<Option<Arc<LeaderState>>>,
    raft_status: watch::Receiver<Arc<RaftStatus>>,
    applied: watch::Receiver<Arc<AppliedState>>,
    terms: Terms,
    disk: Arc<Disk>,
) {
    // One future for each entry in flight. Each yields whether its entry contained acquires.
    let mut on_the_way: FuturesOrdered<BoxFuture<'static, bool>> = FuturesOrdered::new();
    let mut left_over = None;
    // While an entry with acquires is in flight, new acquires accumulate. The number of entries therefore depends on
    // the commit latency, not on the number of requests.
    let mut serves = true;
    let mut serves_from = Instant::now();
    loop {
        let room = on_the_way.len() < ENTRIES_MAX;
        let asks = async {
            asked.arrived().await;
            tokio::time::sleep_until(serves_from).await;
        };
        let first = tokio::select! {
            biased;
            Some(acquires) = on_the_way.next(), if !on_the_way.is_empty() => {
                serves |= acquires;
                continue;
            }
            () = std::future::ready(()), if room && left_over.is_some() => left_over.take(),
            pending = queue.recv(), if room => match pending {
                Some(pending) => Some(pending),
                None => break,
            },
            () = asks, if room && serves => None,
        };
        let gathered = first.map(|first| gather(first, &mut queue, &mut left_over)).unwrap_or_default();
        let leads = leader_state.borrow().clone();
        let Some(leads) = leads else {
            decline(gathered.into_iter().map(|pending| pending.answer), BatchError::NotLeader);
            decline(asked.take().into_iter().map(|asking| asking.answer), BatchError::NotLeader);
            continue;
        };
        // Checked for every entry, because the disk can fill up between any two.
        if disk.is_short() {
            decline(gathered.into_iter().map(|pending| pending.answer), BatchError::DiskFull);
            decline(asked.take().into_iter().map(|asking| asking.answer), BatchError::DiskFull);
            continue;
        }
        knows_time(&leads, &raft_status).await;
        // Taken as late as possible, so that acquires that arrived meanwhile are included.
        let asking = if serves { asked.take() } else { Vec::new() };
        let acquires = !asking.is_empty();
        let began = Instant::now();
        let batch = (gathered, asking);
        if let Some(written) = append(&engine, &leads, &raft_status, applied.clone(), terms, batch, &work).await {
            if acquires {
                // Where commits are fast, the unsynchronized requests of many nodes would otherwise get one entry each.
                let pause_us = ::session::pacing::entry_pause_us(raft_status.borrow().peers.len());
                (serves, serves_from) = (false, began + Duration::from_micros(pause_us));
            }
            on_the_way.push_back(written);
        }
    }
    while on_the_way.next().await.is_some() {}
}

fn gather(
    first: PendingProposal,
    queue: &mut mpsc::Receiver<PendingProposal>,
    left_over: &mut Option<PendingProposal>,
) -> Vec<PendingProposal> {
    let mut bytes = first.bytes;
    let mut gathered = vec![first];
    while gathered.len() < PROPOSALS_MAX {
        let Ok(next) = queue.try_recv() else { break };
        if bytes.saturating_add(next.bytes) > ENTRY_BYTES {
            *left_over = Some(next);
            break;
        }
        bytes = bytes.saturating_add(next.bytes);
        gathered.push(next);
    }
    gathered
}

/// Waits until a new leader knows the cluster's time and may timestamp entries.
async fn knows_time(leads: &LeaderState, raft_status: &watch::Receiver<Arc<RaftStatus>>) {
    let voters = raft_status.borrow().voters.clone();
    while !leads.knows_time(&voters) {
        tokio::time::sleep(TIME_CHECK_INTERVAL).await;
    }
}

/// Timestamps the acquires and the proposals that were not withdrawn, and appends them as one entry.
async fn append(
    engine: &Engine,
    leads: &Arc<LeaderState>,
    raft_status: &watch::Receiver<Arc<RaftStatus>>,
    applied: watch::Receiver<Arc<AppliedState>>,
    terms: Terms,
    (gathered, asking): (Vec<PendingProposal>, Vec<QueuedAcquire>),
    work: &Arc<LimitWorkMeter>,
) -> Option<BoxFuture<'static, bool>> {
    let proposal_bytes: usize = gathered.iter().map(|pending| pending.bytes).sum();
    let acquire_bytes: usize = asking.iter().map(|asking| asking.bytes).sum();
    let mut proposals = Vec::with_capacity(gathered.len());
    let mut answers: Answers = Vec::with_capacity(gathered.len());
    for pending in gathered {
        if !pending.answer.is_closed() && !pending.decided.swap(true, Ordering::AcqRel) {
            proposals.push(pending.proposal);
            answers.push(pending.answer);
        }
    }
    let (acquires, askers): (Vec<_>, Vec<_>) = asking.into_iter().map(|asking| (asking.acquire, asking.answer)).unzip();
    if proposals.is_empty() && acquires.is_empty() {
        return None;
    }
    if !proposals.is_empty() {
        metrics::histogram!(metric_names::RAFT_ENTRY_PROPOSALS).record(count(proposals.len()));
    }
    if !acquires.is_empty() {
        metrics::histogram!(metric_names::RAFT_ENTRY_ACQUIRES).record(count(acquires.len()));
    }
    // The timestamp is taken after the last proposal and the last report have arrived. Entries are appended in
    // timestamp order.
    let voters = raft_status.borrow().voters.clone();
    let entry = Arc::new(Entry { at: leads.time(&voters), terms, proposals, acquires });
    let began = Instant::now();
    let written = engine.write(leads.leader_term, Arc::clone(&entry)).await;
    let (leads, work) = (Arc::clone(leads), Arc::clone(work));
    Some(Box::pin(async move {
        let served = !askers.is_empty();
        let mut written = written.await;
        if let Ok(done) = &mut written {
            let applied = Arc::clone(&applied.borrow());
            let allowances = leads.review(&entry, &applied.state, &mut done.answers);
            leads.recall(Recalls { shares: std::mem::take(&mut done.recalls), allowances });
            if served {
                let times = EntryTimes { total: began.elapsed(), applying: done.took, acquire_bytes, proposal_bytes };
                work.entry(&entry.acquires, times);
            }
        }
        answer(answers, askers, written);
        metrics::histogram!(metric_names::RAFT_COMMIT_SECONDS).record(began.elapsed().as_secs_f64());
        served
    }))
}

fn answer(answers: Answers, askers: Vec<oneshot::Sender<Result<AcquireReply, BatchError>>>, written: WriteOutcome) {
    match written {
        Ok(done) => {
            // A caller that has gone away can retry with the same request id to learn the outcome.
            for (answer, outcome) in answers.into_iter().zip(done.outcomes) {
                let _: Result<_, _> = answer.send(Ok(outcome));
            }
            for (asker, answer) in askers.into_iter().zip(done.answers) {
                let _: Result<_, _> = asker.send(Ok(answer));
            }
        }
        Err(error) => {
            decline(answers, error.into());
            decline(askers, error.into());
        }
    }
}

fn decline<T>(answers: impl IntoIterator<Item = oneshot::Sender<Result<T, BatchError>>>, declined: BatchError) {
    for answer in answers {
        let _: Result<_, _> = answer.send(Err(declined));
    }
}

#[expect(clippy::cast_precision_loss, reason = "a small count for a histogram")]
fn count(count: usize) -> f64 {
    count as f64
}
