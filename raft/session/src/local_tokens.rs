//! A node's tokens: what it holds of the cluster's buckets, and spends without asking.
//!
//! # One caller's minute
//!
//! Anna's rate is 600 a minute with a burst of 60, and the cluster has three nodes. She calls only this one.
//!
//! | second | Anna | this node | log entries |
//! | --- | --- | --- | --- |
//! | 0 | sends 1 request | Has no *slot* for her, so it makes one and asks the leader. It gets a *standing share*: 20 tokens, refilled at 3.3 a second. | 1 |
//! | 1 to 29 | sends 1 a second | Takes each token from the share. | 0 |
//! | 30 | sends 30 at once | Takes 20 from the share. The other 10 requests wait, and the node asks for them together. | 1 or 2 |
//! | 31 to 50 | sends 8 a second | The share alone is too slow. The node measures her *demand*, and gets *allowances* in advance: a few tokens each, valid for one lease. It reports what she has spent of them, so that the bucket refills. | about 1 a second |
//! | 51 | stops | *Closes* the allowances within 2 s, which returns their unspent tokens. | 1 |
//! | 60 | | Still has the share, and closes it after 5 idle minutes. | 0 |
//!
//! # The parts
//!
//! Workers share [`Slot`]s, one per bucket in use, and spend with [`admit`]: a few loads and atomic additions, no lock,
//! no allocation. One task, the *refresher*, owns the [`LocalTokens`], with a `SlotState` for each slot. It reports
//! spending, requests more before a slot runs dry, and closes idle allowances. At most one request to the leader is in
//! flight, so new demand is batched. `docs/internals/limits.md` has a table of all terms.
//!
//! These rules keep a limit from being exceeded:
//! - an allowance is spent only before `sent + ttl`, counted from *before* its request was sent, and only by a client
//!   request that read the clock after the allowance arrived;
//! - a reply is accepted once, and only by the process that sent the request;
//! - reports are cumulative and count only admitted requests, never tokens that were taken and put back;
//! - a closed allowance becomes unspendable before its close is reported.
//!
//! Allowances expire after seconds. A node can also hold one **standing share** per bucket: a small local token bucket
//! that lasts as long as the node keeps its lease. Shares need further rules:
//! - a share is spent only under a valid lease, checked after reading the clock and before loading the share;
//! - a share refills from when it *arrived*, slightly slower than its part of the rate;
//! - when the node enforces a state that ends its tenancy or changes the limit, the share is removed before a lease
//!   that requires that state takes effect ([`LocalTokens::enforce_limits`], [`LocalTokens::limit_changed`]);
//! - a node reports that it holds no share only when no earlier request can still deliver one.
//!
//! A slot of a limit on requests in flight holds **places** instead of tokens: see `places`.
//!
//! The light callers of a rate with a crowd need no slot: see `crowds` and `implicit`.
//!
//! The light callers of a quota have a slot only during their requests, and a **row** in between: see `lending`.
//!
//! A slot is checked only when due, not in every cycle, so the cost follows current use rather than recent use.

mod crowds;
mod denials;
mod enforced;
mod implicit;
mod lending;
mod places;
mod plans;
mod quotas;
mod recalls;
mod replies;
mod reservation;
mod rest;
mod rows;
mod served;
mod share;
mod slot;
mod slot_state;
mod stopping;
mod turns;

pub use crowds::CrowdSettings;
pub use denials::NO_RETRY_US;
pub use implicit::{ImplicitShares, ImplicitTokens};
pub use lending::SlotOrigin;
pub use places::{PlaceCounts, PlaceCover, PlaceTicket, TakenPlace};
pub use reservation::{Reservation, Reservations, reserve};
pub use rows::ROWS_MAX;
pub use slot::{HeldAllowance, HeldShare, Slot, TakenTokens, TokenResult, admit, admit_arrived};

use crate::{lease::Lease, pacing::RequestBudget};
use crowds::Crowds;
use machine::{
    Name, Registry, Wall,
    allowance::{Acquire, BucketId, Part, Want},
    bucket::{AllowanceId, BucketReport, Incarnation},
    cap::{REPORTS_PER_ACQUIRE_MAX, WANTS_PER_ACQUIRE_MAX},
    member::NodeId,
};
use quotas::CheckRequests;
use rows::ShareRows;
use slot_state::SlotState;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering},
};
use turns::CheckSchedule;

/// Maximum wants for waiting client requests in one `Acquire`. The rest is reserved for slots about to run dry, or a
/// flood of new buckets would starve all others.
const WAITING_WANTS_MAX: usize = WANTS_PER_ACQUIRE_MAX / 4 * 3;
/// Maximum reports in one `Acquire` for buckets that client requests are waiting on.
const WAITING_REPORTS_MAX: usize = REPORTS_PER_ACQUIRE_MAX / 2;
/// The size budget of one `Acquire`, which matters with long bucket names. Well below the message limit between nodes.
const ACQUIRE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The part of that budget available for waiting client requests.
const WAITING_BYTES_MAX: usize = ACQUIRE_BYTES_MAX / 4 * 3;
/// Maximum abandoned requests remembered in case their replies still arrive.
const GIVEN_UP_MAX: usize = 8;
/// With more buckets in use than this, a node requests no more standing shares. A share keeps its slot in use for
/// minutes, and other buckets need some of the node's 200,000 slots.
const SLOTS_WITH_SHARES_MAX: usize = 100_000;

/// The refresher's timing. All values are in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct RefreshSettings {
    /// The minimum interval between requests, which batches demand. A new bucket is requested at once.
    pub cycle_us: u64,
    /// The longest interval between requests for a slot in use.
    pub renew_us: u64,
    /// How long a request may take if an election intervenes. Tokens requested in advance cover this time.
    pub election_us: u64,
    /// A slot that is unused for this long returns its tokens.
    pub idle_us: u64,
    /// The timeout after which an unanswered request is abandoned.
    pub patience_us: u64,
    /// Unspent tokens are returned at least this long before they expire.
    pub return_us: u64,
    /// A standing share that is unused for this long is closed.
    pub share_idle_us: u64,
}

/// The refresher's side of a node's tokens.
#[derive(Debug)]
pub struct LocalTokens {
    node: NodeId,
    incarnation: Incarnation,
    pace: RefreshSettings,
    numbers: BTreeMap<BucketId, u64>,
    /// Boxed, because numbers only grow, which leaves the map's nodes half empty.
    states: BTreeMap<u64, Box<SlotState>>,
    next_number: u64,
    rows: ShareRows,
    rows_max: usize,
    /// When the slots that were last restored from rows are checked.
    lent_until_us: u64,
    due: CheckSchedule,
    /// Waiting client requests, by combination of (slot number, cost per request).
    waiting: BTreeMap<Vec<(u64, u64)>, WaitingDemand>,
    /// The number of client requests that have waited.
    arrivals: u64,
    budget: RequestBudget,
    requests: u64,
    under_way: Option<PendingAcquire>,
    /// Requests that timed out. Anything that a late reply grants is returned at once.
    given_up: Vec<u64>,
    last_sent_us: Option<u64>,
    lease: Arc<Lease>,
    /// The node's tenancy in the state it enforces; `None` until the cluster supports shares.
    tenancy: Option<u32>,
    /// The generations of limits that have changed since the process started.
    generations: BTreeMap<Name, u64>,
    /// Recalled shares that the node does not hold, or not yet.
    early_recalls: Vec<(BucketId, AllowanceId)>,
    /// The limits that are quotas; `None` until the node enforces a state.
    quotas: Option<BTreeSet<Name>>,
    check_requests: Arc<CheckRequests>,
    /// When quotas next report. A time in the past after a quiet interval.
    reports_us: u64,
    /// The last request whose reply was accepted.
    accepted: u64,
    /// The registry that the node enforces, and its time.
    enforced: (Registry, Wall),
    /// How far the wall clock of that state was ahead of local time, in milliseconds.
    wall_offset_ms: i128,
    cover: Arc<PlaceCover>,
    /// The slots with places in use whose tenancy has ended, until the cluster confirms them.
    doubted: BTreeSet<u64>,
    /// The last closes of earlier processes that the cluster has not acknowledged, oldest first.
    inherited: VecDeque<Acquire>,
    crowds: Crowds,
}

#[derive(Clone, Copy, Debug, Default)]
struct WaitingDemand {
    /// See [`turns::group_of`].
    group: u64,
    requests: u64,
    /// The number of the newest client request; 0 once it was asked for. The newest goes first, because under overload
    /// the oldest would give up before its tokens arrive.
    arrival: u64,
    /// The last request that asked for this combination; 0 if none has. The least recently asked goes next.
    asked: u64,
    /// When to check again after there was nothing to request.
    not_before_us: u64,
}

/// A request awaiting its reply.
#[derive(Debug)]
struct PendingAcquire {
    acquire: Acquire,
    /// When it was first sent.
    sent_us: u64,
    /// The slots for which it requests tokens.
    asked: Vec<u64>,
}

impl PendingAcquire {
    const fn items(&self) -> usize {
        self.acquire.wants.len().saturating_add(self.acquire.reports.len())
    }
}

/// The request being assembled.
#[derive(Default)]
struct AcquireBuilder {
    reports: Vec<(BucketId, BucketReport)>,
    wants: Vec<Want>,
    asked: Vec<u64>,
    /// The approximate encoded size so far.
    bytes: usize,
}

impl AcquireBuilder {
    const fn items(&self) -> usize {
        self.wants.len().saturating_add(self.reports.len())
    }
}

/// The approximate bytes that a bucket's id and a few numbers take in a request.
fn bytes_of(bucket: &BucketId) -> usize {
    bucket.limit.as_str().len().saturating_add(bucket.subject.len()).saturating_add(48)
}

impl LocalTokens {
    /// A new process holds no tokens. `incarnation` is random.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation, pace: RefreshSettings) -> Self {
        Self {
            node,
            incarnation,
            pace,
            numbers: BTreeMap::new(),
            states: BTreeMap::new(),
            next_number: 0,
            rows: ShareRows::default(),
            rows_max: ROWS_MAX,
            lent_until_us: 0,
            due: CheckSchedule::default(),
            waiting: BTreeMap::new(),
            arrivals: 0,
            budget: RequestBudget::new(pace.patience_us),
            requests: 0,
            under_way: None,
            given_up: Vec::new(),
            last_sent_us: None,
            lease: Arc::default(),
            tenancy: None,
            generations: BTreeMap::new(),
            early_recalls: Vec::new(),
            quotas: None,
            check_requests: Arc::default(),
            reports_us: 0,
            accepted: 0,
            enforced: Default::default(),
            wall_offset_ms: 0,
            cover: Arc::new(PlaceCover::new(Arc::default(), pace.patience_us)),
            doubted: BTreeSet::new(),
            inherited: VecDeque::new(),
            crowds: Crowds::new(Arc::default(), CrowdSettings::default(), pace.return_us),
        }
    }

    /// Sets the node's lease, which must be valid for standing shares to be spent and places to be taken.
    #[must_use]
    pub fn with_lease(self, lease: Arc<Lease>) -> Self {
        let crowds = Crowds::new(Arc::clone(&lease), self.crowds.settings, self.pace.return_us);
        Self { cover: Arc::new(PlaceCover::new(Arc::clone(&lease), self.pace.patience_us)), lease, crowds, ..self }
    }

    /// Changes the incarnation, for simulations of a restart.
    #[must_use]
    pub fn of_process(self, incarnation: Incarnation) -> Self {
        Self { incarnation, ..self }
    }

    /// Lets requests grow to the cluster's caps however slow the replies are, for simulations that show why that is
    /// wrong.
    #[must_use]
    pub fn without_budget(self) -> Self {
        Self { budget: RequestBudget::unlimited(), ..self }
    }

    /// Returns the slot of a bucket, creating it on first use. `burst` is the capacity under the limit's own rule.
    pub fn slot(&mut self, id: &BucketId, burst: u64, now_us: u64) -> Arc<Slot> {
        self.lend(id, burst, now_us).0
    }

    /// The slot of a bucket, if it is in use.
    #[must_use]
    pub fn find(&self, id: &BucketId) -> Option<Arc<Slot>> {
        self.numbers.get(id).and_then(|number| self.states.get(number)).map(|state| Arc::clone(state.slot()))
    }

    /// All slots in use.
    pub fn slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.states.values().map(|state| state.slot())
    }

    /// How many buckets have a slot.
    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// How many buckets of one limit have a slot.
    #[must_use]
    pub fn len_of(&self, limit: &Name) -> usize {
        self.due.len_of(limit)
    }

    /// Whether no bucket has a slot or a row.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty() && self.rows.len() == 0
    }

    /// Registers one client request as waiting for this combination. Call [`LocalTokens::done_waiting`] when it stops.
    pub fn wait(&mut self, parts: &[(Arc<Slot>, u64)]) {
        for (slot, cost) in parts {
            if let Some(state) = self.states.get_mut(&slot.number) {
                state.note_waiting(*cost);
            }
        }
        let new = || WaitingDemand { group: turns::group_of(parts), ..WaitingDemand::default() };
        let waiting = self.waiting.entry(combination(parts)).or_insert_with(new);
        self.arrivals = self.arrivals.saturating_add(1);
        (waiting.requests, waiting.arrival) = (waiting.requests.saturating_add(1), self.arrivals);
    }

    /// Whether any client request is registered as waiting.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Unregisters a waiting request that was admitted, was rejected or gave up.
    pub fn done_waiting(&mut self, parts: &[(Arc<Slot>, u64)]) {
        let combination = combination(parts);
        if let Some(waiting) = self.waiting.get_mut(&combination) {
            waiting.requests = waiting.requests.saturating_sub(1);
            if waiting.requests == 0 {
                self.waiting.remove(&combination);
            }
        }
    }

    /// When [`LocalTokens::collect`] next has work, as far as is known now; `None` if no bucket is in use. Calling
    /// [`LocalTokens::wait`], [`LocalTokens::accept`] or [`LocalTokens::slot`] may make it earlier.
    #[must_use]
    pub fn next_us(&self) -> Option<u64> {
        let doubt_ends_us = (!self.doubted.is_empty()).then(|| self.cover.doubt_ends_us());
        self.next_request_us().into_iter().chain(doubt_ends_us).chain(self.crowds.next_check_us()).min()
    }

    fn next_request_us(&self) -> Option<u64> {
        if let Some(under_way) = &self.under_way {
            return Some(under_way.sent_us.saturating_add(self.pace.patience_us));
        }
        if self.has_inherited() {
            return Some(0);
        }
        let checks_us = self.next_check_us().into_iter().chain(self.crowds.next_report_us()).min();
        if self.waiting.is_empty() {
            return checks_us.map(|due_us| due_us.max(self.next_cycle_us()));
        }
        let next_us =
            self.waiting.iter().map(|(parts, waiting)| self.may_ask_us(parts).max(waiting.not_before_us)).min();
        next_us.into_iter().chain(checks_us.map(|due_us| due_us.max(self.next_cycle_us()))).min()
    }

    /// The earliest time for the next regular request: one cycle after the last.
    fn next_cycle_us(&self) -> u64 {
        self.last_sent_us.map_or(0, |sent_us| sent_us.saturating_add(self.pace.cycle_us))
    }

    /// When a combination may be requested: at once if any of its buckets was not requested within the last cycle, but
    /// never while one of its limits is known to be exhausted.
    fn may_ask_us(&self, combination: &[(u64, u64)]) -> u64 {
        let (mut cycle_us, mut refused_us) = (u64::MAX, 0);
        for (number, cost) in combination {
            let Some(state) = self.states.get(number) else { continue };
            cycle_us = cycle_us.min(state.requests().next_cycle_us(self.pace));
            if state.slot().remaining(0) < *cost {
                refused_us = refused_us.max(state.slot().used_up_until_us(*cost));
            }
        }
        cycle_us.max(refused_us)
    }

    /// Returns the request to send to the leader now, if any. The lifetime of its allowances counts from `now_us`, even
    /// if the request is later resent.
    ///
    /// A request stays within the node's budget and the cluster's caps. Whatever does not fit goes in a later one.
    pub fn collect(&mut self, now_us: u64) -> Option<Acquire> {
        self.check_cover(now_us);
        self.crowds.check(now_us);
        if let Some(under_way) = &self.under_way {
            if now_us.saturating_sub(under_way.sent_us) < self.pace.patience_us {
                return None;
            }
            self.budget.measure(under_way.items(), self.pace.patience_us, now_us);
            self.give_up();
        }
        if self.has_inherited() {
            return self.send_inherited(now_us);
        }
        self.schedule_requested_checks(now_us);
        if self.next_request_us().is_none_or(|next_us| next_us > now_us) {
            return None;
        }
        let mut draft = AcquireBuilder::default();
        self.crowds.report(now_us, &mut draft);
        self.ask_for_waiting(now_us, &mut draft);
        self.restore_due_rows((self.budget.full_at(0) / 4).min(REPORTS_PER_ACQUIRE_MAX), now_us);
        self.check_due_slots(now_us, &mut draft);
        self.report_rows(&mut draft);
        self.send(draft, now_us)
    }

    /// Adds wants for waiting client requests, and spend reports for the same buckets.
    fn ask_for_waiting(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        for (number, cost) in self.waiting.keys().flatten() {
            if let Some(state) = self.states.get_mut(number) {
                state.charge_debt(self.requests.saturating_add(1), now_us);
                state.close_if_too_small(*cost, now_us);
                state.close_share_if_too_small(*cost, now_us);
            }
        }
        let request = self.requests.saturating_add(1);
        let wants_max = self.budget.waiting_wants().min(WAITING_WANTS_MAX);
        self.budget.leaves_waiting = self.waiting.len() > wants_max;
        let (mut asked, mut not_asked) = (Vec::new(), Vec::new());
        for combination in turns::of_waiting(&self.waiting, wants_max) {
            if draft.wants.len() >= wants_max || draft.bytes >= WAITING_BYTES_MAX {
                break;
            }
            match self.want(combination, now_us) {
                Some(want) => {
                    // Count double, because each of its buckets will probably be reported too.
                    let bytes: usize = want.parts.iter().map(|part| bytes_of(&part.bucket)).sum();
                    draft.bytes = draft.bytes.saturating_add(bytes.saturating_mul(2));
                    draft.wants.push(want);
                    asked.push(combination.clone());
                }
                None => not_asked.push(combination.clone()),
            }
        }
        for combination in not_asked {
            if let Some(waiting) = self.waiting.get_mut(&combination) {
                waiting.not_before_us = now_us.saturating_add(self.pace.cycle_us);
            }
        }
        let mut numbers = Vec::new();
        for combination in asked {
            let Some(waiting) = self.waiting.get_mut(&combination) else { continue };
            (waiting.arrival, waiting.asked) = (0, request);
            for (number, cost) in combination {
                if let Some(state) = self.states.get_mut(&number) {
                    state.requests_mut().note_asked(cost.saturating_mul(waiting.requests));
                    state.requests_mut().note_sent(now_us);
                    numbers.push(number);
                }
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        for number in &numbers {
            self.check(*number, now_us, true, WAITING_REPORTS_MAX, draft);
            // `NO_SHARE` goes after the closes, so that a share with an unacknowledged close returns its tokens.
            if self.wants_share(*number) && draft.reports.len() < WAITING_REPORTS_MAX {
                let Some(state) = self.states.get(number) else { continue };
                draft.reports.push((state.slot().id().clone(), state.share_request().unwrap_or(BucketReport::NoShare)));
            }
        }
        // The slots that were checked, sorted and without duplicates.
        draft.asked = numbers;
    }

    /// Whether to accept a standing share instead of an allowance. A burst of one token cannot be divided.
    fn wants_share(&self, number: u64) -> bool {
        let Some(state) = self.states.get(&number) else { return false };
        let has_room = self.tenancy.is_some() && self.states.len() <= SLOTS_WITH_SHARES_MAX;
        has_room && !state.slot().has_share() && state.slot().burst.load(Ordering::Relaxed) > 1
    }

    /// The want for a combination; `None` while one of its limits is known to be exhausted. An exhausted limit of which
    /// the node holds enough is left out, because its denial would block the grant of the others.
    fn want(&self, combination: &[(u64, u64)], now_us: u64) -> Option<Want> {
        let mut parts = Vec::with_capacity(combination.len());
        for (number, cost) in combination {
            let slot = self.states.get(number)?.slot();
            if slot.refused_us(*cost, now_us).is_some() {
                return None;
            }
            if *cost > 0 && slot.used_up_until_us(*cost) <= now_us {
                parts.push(Part { bucket: slot.id().clone(), cost: slot.needed(*cost) });
            }
        }
        let waiting = self.waiting.get(combination)?.requests;
        // While some combinations must wait for their turn, a queue's length is the best estimate of what follows it.
        let ahead = if self.budget.leaves_waiting { waiting.saturating_sub(1).saturating_mul(3) } else { 0 };
        (!parts.is_empty()).then_some(Want { parts, waiting, ahead })
    }

    fn check_due_slots(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        let due = self.due.in_turns(now_us, REPORTS_PER_ACQUIRE_MAX);
        let full_at = self.budget.full_at(draft.items());
        self.budget.leaves_due = false;
        for number in due {
            if draft.items() >= full_at {
                self.budget.leaves_due = true;
                break;
            }
            self.check(number, now_us, false, REPORTS_PER_ACQUIRE_MAX, draft);
        }
    }

    /// Checks a slot: adds its reports and wants to the draft as far as they fit, and schedules the next check.
    /// Removes the slot if it is no longer needed, or if a row will do.
    fn check(&mut self, number: u64, now_us: u64, is_waited_for: bool, reports_max: usize, draft: &mut AcquireBuilder) {
        // Places are reported when the slot is due, which is later in the same request.
        if !is_waited_for && (self.fold(number, now_us) || !self.report_places(number, now_us, draft)) {
            return;
        }
        let Some(state) = self.states.get_mut(&number) else { return };
        state.charge_debt(self.requests.saturating_add(1), now_us);
        state.report_uncovered(self.requests.saturating_add(1), now_us);
        state.check(now_us, self.pace);
        if state.is_over(now_us, self.pace) {
            return self.remove_slot(number);
        }
        let mut has_room = true;
        let ahead = state.ahead(now_us, self.pace);
        let tops_up = !is_waited_for && state.is_top_up_due(now_us);
        let disowns = !is_waited_for && state.disown_us().is_some_and(|due_us| due_us <= now_us);
        // The cluster takes a report on a missing share only along with a want.
        let asks = ahead > 0 || tops_up || disowns;
        if is_waited_for || asks || state.is_due(now_us, self.pace) {
            let id = state.slot().id().clone();
            if asks {
                has_room = draft.wants.len() < WANTS_PER_ACQUIRE_MAX && draft.bytes < ACQUIRE_BYTES_MAX;
                if has_room {
                    draft.bytes = draft.bytes.saturating_add(bytes_of(&id));
                    let part = Part { bucket: id.clone(), cost: 1 };
                    draft.wants.push(Want { parts: vec![part], waiting: 0, ahead });
                    draft.asked.push(number);
                    state.requests_mut().note_asked(ahead);
                }
            }
            let mut reports = state.reports(now_us);
            reports.extend(tops_up.then(|| state.share_request()).flatten());
            reports.extend(disowns.then_some(BucketReport::NoShare));
            let room = reports_max.saturating_sub(draft.reports.len());
            let bytes = bytes_of(&id).saturating_mul(reports.len());
            let room = if is_waited_for || draft.bytes < ACQUIRE_BYTES_MAX { room } else { 0 };
            draft.bytes = draft.bytes.saturating_add(if is_waited_for { 0 } else { bytes });
            has_room &= reports.len() <= room;
            draft.reports.extend(reports.into_iter().take(room).map(|spent| (id.clone(), spent)));
            if has_room {
                state.requests_mut().note_sent(now_us);
            }
        }
        // A slot that did not fit keeps its position in the schedule.
        let due_us = if has_room { state.next_check_us(now_us, self.pace) } else { state.due_us() };
        self.schedule_check(number, due_us);
    }

    fn schedule_check(&mut self, number: u64, due_us: u64) {
        if let Some(state) = self.states.get_mut(&number) {
            self.due.set(&state.slot().id().limit, number, state.due_us(), due_us);
            state.set_due_us(due_us);
        }
    }

    fn send(&mut self, mut draft: AcquireBuilder, now_us: u64) -> Option<Acquire> {
        if draft.reports.is_empty() && draft.wants.is_empty() {
            return None;
        }
        self.name_token_plans(&mut draft);
        draft.reports.iter_mut().for_each(|(_, report)| *report = report.as_decoded());
        // Sort by bucket, so that the state machine only has to merge long runs when it serves a batch.
        draft.reports.sort_by(|(one, _), (other, _)| one.cmp(other));
        let bucket = |want: &Want| want.parts.first().map(|part| part.bucket.clone());
        draft.wants.sort_by_cached_key(bucket);
        self.requests = self.requests.saturating_add(1);
        let acquire = Acquire {
            node: self.node,
            incarnation: self.incarnation,
            request: self.requests,
            reports: draft.reports,
            wants: draft.wants,
        };
        self.under_way = Some(PendingAcquire { acquire: acquire.clone(), sent_us: now_us, asked: draft.asked });
        self.last_sent_us = Some(now_us);
        Some(acquire)
    }

    /// The request in flight, for resending after the stream to the leader broke. It is answered again, and its grants
    /// still count from when it was first sent.
    #[must_use]
    pub fn under_way(&self) -> Option<&Acquire> {
        self.under_way.as_ref().map(|under_way| &under_way.acquire)
    }

    /// The number of a bucket's slot, which this restores or creates if needed.
    fn ensure_slot(&mut self, id: &BucketId, now_us: u64) -> u64 {
        self.number_of(id, now_us).unwrap_or_else(|| self.slot(id, 0, now_us).number)
    }

    /// Creates the slot of a bucket of which the node has nothing.
    fn add_slot(&mut self, id: &BucketId, now_us: u64) -> Arc<Slot> {
        let slot = self.new_slot(id);
        let mut state = SlotState::new(Arc::clone(&slot), now_us);
        self.check_requests.attach(&mut state, self.is_quota(&id.limit), now_us);
        self.insert_slot(state, now_us);
        slot
    }

    fn new_slot(&mut self, id: &BucketId) -> Arc<Slot> {
        let number = self.next_number;
        self.next_number = number.saturating_add(1);
        Arc::new(Slot::new(number, id.clone(), 0, Arc::clone(&self.lease)))
    }

    fn insert_slot(&mut self, state: SlotState, due_us: u64) {
        let number = state.slot().number;
        self.numbers.insert(state.slot().id().clone(), number);
        self.states.insert(number, Box::new(state));
        self.schedule_check(number, due_us);
    }

    fn remove_slot(&mut self, number: u64) {
        if let Some(state) = self.states.remove(&number) {
            self.due.remove(&state.slot().id().limit, number, state.due_us());
            self.numbers.remove(state.slot().id());
        }
    }

    fn state_mut(&mut self, id: &BucketId) -> Option<&mut SlotState> {
        self.states.get_mut(self.numbers.get(id)?).map(Box::as_mut)
    }
}

fn combination(parts: &[(Arc<Slot>, u64)]) -> Vec<(u64, u64)> {
    parts.iter().map(|(slot, cost)| (slot.number, *cost)).collect()
}

#[cfg(test)]
mod tests;
