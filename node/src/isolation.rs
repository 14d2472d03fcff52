//! The task behind serving without the cluster. It keeps on disk what must survive a restart ([`journal`]), takes orders
//! from `quorate serve-isolated` ([`order`]), and reports both to the cluster once the node has a lease again. The rules
//! for limits are in the crate `session`, and those for requests in the gateway.

mod journal;
pub mod order;

use allowances::outage::{LocalLedger, OutageState};
use clock::SystemClock;
use journal::{IsolationJournal, OrderedPeriod};
use machine::{Actor, Command, Outcome, ProposalRejection, RequestId, Wall};
use metrics::{counter, gauge};
use order::OrderReply;
use parking_lot::Mutex;
use pki::{PkiError, identity::NodeIdentity, private_files::PrivateFiles};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How often the task looks for a new lease or order.
const INTERVAL: Duration = Duration::from_millis(200);
/// How often changed use is saved when no request waits for that.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping node tries to report.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum periods that wait for the audit log. A further one extends the last.
const PERIODS_MAX: usize = 256;

/// The owner of the journal.
pub(crate) struct IsolationKeeper {
    raft: raft::Handle,
    outage: Arc<OutageState>,
    files: PrivateFiles,
    /// Its local use is only filled in for writing.
    journal: Mutex<IsolationJournal>,
    /// Held from reading the state until it is on disk, so that an older state never replaces a newer one.
    writing: Mutex<()>,
}

impl IsolationKeeper {
    /// Restores what the previous process left. Call it before the gateway starts.
    pub(crate) fn open(
        files: PrivateFiles,
        identity: &NodeIdentity,
        raft: raft::Handle,
    ) -> Result<Arc<Self>, PkiError> {
        let mut journal = IsolationJournal::read(&files, identity.cluster, identity.node)?;
        let outage = Arc::clone(raft.allowances().outage());
        outage.with_ledger(|ledger, _| *ledger = LocalLedger::restored(journal.take_use(), SystemClock.boot_us()));
        outage.set_removed(journal.is_removed);
        let now = raft.time().wall;
        if let Some(period) = journal.open_period() {
            outage.order_serving(0, Duration::from_millis(period.ends.0.saturating_sub(now.max(period.began).0)));
        }
        // Register the counters at 0, or alerts would miss their first increment.
        for name in ["when_isolated", "when_unavailable", "serve_isolated"] {
            counter!(metric_names::OPT_OUT_REQUESTS_TOTAL, "opt_out" => name).increment(0);
        }
        Ok(Arc::new(Self { raft, outage, files, journal: Mutex::new(journal), writing: Mutex::default() }))
    }

    /// Runs until aborted.
    pub(crate) async fn keep(self: Arc<Self>) {
        let following = async {
            loop {
                self.follow().await;
                self.take_order().await;
                sleep(INTERVAL).await;
            }
        };
        let reporting = async {
            loop {
                self.report().await;
                sleep(INTERVAL).await;
            }
        };
        tokio::join!(self.keep_saved(), following, reporting);
    }

    /// Saves the exact use, and a removal. Call it after the gateway has drained, and while `keep` still reports.
    pub(crate) async fn finish(self: &Arc<Self>) {
        self.follow().await;
        let until = Instant::now() + LAST_REPORT_TIMEOUT;
        while self.may_report() && self.outage.with_ledger(|ledger, _| ledger.unbooked() > 0) && Instant::now() < until
        {
            sleep(INTERVAL).await;
        }
        self.outage.with_ledger(|ledger, _| ledger.return_credit());
        if self.outage.with_ledger(|ledger, _| ledger.has_changed()) {
            self.save().await;
        }
    }

    async fn keep_saved(self: &Arc<Self>) {
        let mut swept = Instant::now();
        loop {
            let _ = timeout(SAVE_INTERVAL, self.outage.must_save()).await;
            let is_due = swept.elapsed() >= SAVE_INTERVAL;
            if is_due {
                swept = Instant::now();
                let wall = self.raft.time().wall;
                let unbooked = self.outage.with_ledger(|ledger, state| {
                    ledger.sweep(state, wall, SystemClock.boot_us());
                    ledger.unbooked()
                });
                gauge!(metric_names::LIMIT_UNBOOKED_TOKENS).set(u32::try_from(unbooked).unwrap_or(u32::MAX));
            }
            if self.outage.with_ledger(|ledger, _| ledger.must_save() || (is_due && ledger.has_changed())) {
                let began = Instant::now();
                // Rest as long as the write took: it copies the ledger under the lock that requests need.
                sleep(if self.save().await { began.elapsed().min(INTERVAL) } else { SAVE_INTERVAL }).await;
            }
        }
    }

    /// Records the node's removal, and the end of an order.
    async fn follow(self: &Arc<Self>) {
        let local = self.raft.local();
        let has_changed = {
            let mut journal = self.journal.lock();
            let is_removed = match local.session {
                raft::SessionStatus::Removed => true,
                // `quorate recover` can make a removed node a member again.
                raft::SessionStatus::Open => false,
                raft::SessionStatus::Seeking => journal.is_removed,
            };
            self.outage.set_removed(is_removed);
            let lease = self.raft.lease();
            gauge!(metric_names::SERVE_ISOLATED).set(u8::from(self.outage.serves_all(&lease)));
            let is_over = self.outage.is_order_over(&lease);
            let has_ended = journal.open_period().filter(|_| is_over).is_some_and(|period| {
                (period.is_open, period.ends) = (false, period.ends.min(local.at.wall));
                tracing::info!("serve-isolated has ended");
                true
            });
            std::mem::replace(&mut journal.is_removed, is_removed) != is_removed || has_ended
        };
        if has_changed {
            self.save().await;
        }
    }

    async fn take_order(self: &Arc<Self>) {
        let folder = self.files.folder().to_owned();
        let Ok(Some(order)) = tokio::task::spawn_blocking(move || order::take(&folder)).await else { return };
        let (reply, folder) = (self.obey(order.duration()).await, self.files.folder().to_owned());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || order.reply(&folder, reply)).await {
            tracing::error!(%error, "the reply to serve-isolated could not be written");
        }
    }

    async fn obey(self: &Arc<Self>, duration: Duration) -> OrderReply {
        let expiry_us = self.raft.lease().expiry_us();
        if duration.is_zero() {
            self.outage.order_serving(expiry_us, duration);
            self.follow().await;
            return OrderReply::Done;
        }
        if self.outage.is_removed() || !self.raft.view().registry.is_initialized() {
            return OrderReply::NoMember;
        }
        if !self.raft.view().registry.is_servable() {
            return OrderReply::OldLevel;
        }
        if SystemClock.boot_us() < expiry_us {
            return OrderReply::HasLease;
        }
        let now = self.raft.time().wall;
        let ends = now.plus_ms(units::Span::from(duration).ms());
        let before = self.journal.lock().periods.clone();
        {
            let periods = &mut self.journal.lock().periods;
            let is_full = periods.len() >= PERIODS_MAX;
            let began = periods.pop_if(|last| last.is_open || is_full).map_or(now, |last| last.began);
            periods.push(OrderedPeriod { began, ends, is_open: true, request: None });
        }
        // The order takes effect only once it is certain to be audited.
        if !self.save().await {
            self.journal.lock().periods = before;
            return OrderReply::Unsaved;
        }
        self.outage.order_serving(expiry_us, duration);
        tracing::warn!(?duration, "serve-isolated: this node serves all routes without a lease");
        OrderReply::Done
    }

    fn may_report(&self) -> bool {
        self.raft.lease().is_valid(SystemClock.boot_us()) && self.raft.view().registry.is_servable()
    }

    /// Reports all local use and one ended period. Returns early if there is nothing to do now.
    async fn report(self: &Arc<Self>) -> Option<()> {
        loop {
            let request = self.request_id()?;
            let Some(booking) = self.outage.with_ledger(|ledger, _| ledger.booking(request)) else { break };
            let is_done = self.propose(booking.request, Command::BookLocalUse(booking.uses)).await?;
            self.outage.with_ledger(|ledger, _| if is_done { ledger.booked() } else { ledger.booking_expired() });
        }
        let request = self.request_id()?;
        let (request, began, ended) = {
            let mut journal = self.journal.lock();
            let period = journal.periods.first_mut().filter(|period| !period.is_open)?;
            (*period.request.get_or_insert(request), period.began, period.ends)
        };
        let is_done = self.propose(request, Command::RecordServeIsolated { began, ended }).await?;
        self.journal.lock().periods.retain_mut(|period| period.request.take().is_none() || !is_done);
        self.save().await.then_some(())
    }

    fn request_id(&self) -> Option<RequestId> {
        let issued: Wall = self.may_report().then(|| self.raft.time().wall)?;
        Some(RequestId { issued, random: u128::from_be_bytes(pki::random().ok()?) })
    }

    /// Saves the journal, which has `request`, and proposes. Returns `true` once this node durably enforces the command,
    /// `false` if the id has expired, and `None` if the attempt must be repeated.
    async fn propose(self: &Arc<Self>, request: RequestId, command: Command) -> Option<bool> {
        let actor = Actor::Node(self.raft.local().node);
        if self.save().await {
            let written = self.raft.propose(request, actor, command, raft::Fence::None).await;
            match written.map(|written| (written.outcome, written.index)) {
                Ok((Outcome::Done { .. }, index)) => {
                    while self.raft.local().enforced < index {
                        sleep(INTERVAL / 10).await;
                    }
                    return Some(true);
                }
                Ok((Outcome::Refused(ProposalRejection::RequestOutdated), _)) => return Some(false),
                failed => tracing::warn!(?failed, "usage from this node's isolation is not reported yet: retrying"),
            }
        }
        sleep(SAVE_INTERVAL).await;
        None
    }

    /// Writes the journal, and returns whether it is durable.
    async fn save(self: &Arc<Self>) -> bool {
        let keeper = Arc::clone(self);
        let write = move || {
            let _writing = keeper.writing.lock();
            let (version, local_use) = keeper.outage.with_ledger(|ledger, _| ledger.to_save());
            let journal = keeper.journal.lock().clone();
            let written = journal.with_use(local_use).write(&keeper.files);
            match &written {
                Ok(()) => keeper.outage.saved(version),
                Err(error) => tracing::error!(%error, "this node cannot record its usage while it is isolated"),
            }
            written.is_ok()
        };
        tokio::task::spawn_blocking(write).await.unwrap_or(false)
    }
}
