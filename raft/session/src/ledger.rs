//! A node's ledger: the allowances that it holds and spends without asking the cluster.
//!
//! Workers share [`Slot`]s, one for each bucket that is in use, and spend with [`admit`]: a few loads and atomic
//! additions, no lock, no allocation. One task, the refresher, owns the [`Ledger`]: it reports what was spent, asks for more before
//! a slot runs dry, and closes what is idle. At most one request is under way at a time, so that what is asked for
//! meanwhile travels together.
//!
//! What keeps the limit:
//! - an allowance is spent only before `sent + ttl`, counted from *before* its request was sent, and only by a request
//!   that has read the clock after it arrived;
//! - an answer is taken once, and only by the process that asked;
//! - reports are cumulative and count admitted requests only, never tokens that were taken and put back;
//! - a closed allowance can be spent no more before its close is reported.
//!
//! Beside allowances, which end after seconds, a node can hold one **standing share** of a bucket: a small token bucket of its
//! own, for as long as it keeps its lease. More rules keep the limit there:
//! - a share is spent only under a valid lease, which is looked at between the clock and the share;
//! - it refills from when it *arrived*, and a little slower than its part of the rate;
//! - when the node enforces a state in which its tenancy has ended, or the limit has changed, the share is gone before a
//!   lease that asks for that state comes into force ([`Ledger::enforce_tenancy`], [`Ledger::limit_changed`]);
//! - a node says that it holds none only in a request of which no earlier one can still bring it.
//!
//! What keeps it cheap: a slot is looked at when it is due, not in every cycle, so that the cost follows what is in
//! use, not what was used lately.

mod account;
mod reservation;
mod share;
mod slot;

pub use reservation::{Reservation, Reservations, reserve};
pub use slot::{HeldAllowance, HeldShare, Slot, TakenTokens, TokenResult, admit, admit_arrived};

use crate::lease::Lease;
use account::{Account, least_costs};
use machine::{
    Name,
    allowance::{Acquire, AcquireReply, BucketId, Part, Recall, ShareGrant, Want},
    bucket::{AllowanceId, Incarnation, Limit, Spent},
    cap::{REPORTS_PER_ACQUIRE_MAX, WANTS_PER_ACQUIRE_MAX},
    member::NodeId,
};
use share::LocalShare;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

/// Of the wants of one request, how many at the most are for requests that wait: the rest is kept for slots that are
/// about to run dry, or a flood of new buckets would let all others run dry as well.
const WAITING_WANTS_MAX: usize = WANTS_PER_ACQUIRE_MAX / 4 * 3;
/// Of the reports of one request, how many at the most are of buckets that are waited for.
const WAITING_REPORTS_MAX: usize = REPORTS_PER_ACQUIRE_MAX / 2;
/// Bytes of one request, as far as buckets with long names count: well below what a message between nodes may have.
const ACQUIRE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Of these, how many at the most are for what is waited for.
const WAITING_BYTES_MAX: usize = ACQUIRE_BYTES_MAX / 4 * 3;
/// Requests that were given up and may be answered yet.
const GIVEN_UP_MAX: usize = 8;
/// With more buckets in use than this, a node asks for no more standing shares: a share keeps its slot in use for minutes, and
/// other buckets need some of the 200,000 that a node has.
const SLOTS_WITH_SHARES_MAX: usize = 100_000;
/// Shares that were recalled before they arrived: a recall is repeated, so what goes over is not lost.
const EARLY_RECALLS_MAX: usize = 1_024;

/// How the refresher behaves. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct RefreshSettings {
    /// The least time between two requests, but for a bucket that nothing is known of: what arrives within it travels
    /// together.
    pub cycle_us: u64,
    /// A slot in use asks again at the latest after this.
    pub renew_us: u64,
    /// How long a request may take with an election in between: what is asked ahead covers it.
    pub election_us: u64,
    /// A slot that was not used for this long gives back what it holds.
    pub idle_us: u64,
    /// A request that was not answered for this long is given up.
    pub patience_us: u64,
    /// How long before its end, at the latest, what is held is given back.
    pub return_us: u64,
    /// A standing share that was not used for this long is closed.
    pub share_idle_us: u64,
}

/// The refresher's side of a node's ledger.
#[derive(Debug)]
pub struct Ledger {
    node: NodeId,
    incarnation: Incarnation,
    pace: RefreshSettings,
    numbers: BTreeMap<BucketId, u64>,
    accounts: BTreeMap<u64, Account>,
    next_number: u64,
    /// Which account is to be looked at when: each once.
    due: BTreeSet<(u64, u64)>,
    /// Combinations under which requests wait, as numbers of accounts with what a request costs there.
    waiting: BTreeMap<Vec<(u64, u64)>, WaitingDemand>,
    requests: u64,
    under_way: Option<PendingAcquire>,
    /// Requests that were not answered in time: what an answer grants after all goes back at once.
    given_up: Vec<u64>,
    last_sent_us: Option<u64>,
    lease: Arc<Lease>,
    /// The node's tenancy in the state that it enforces; `None` while the cluster knows no shares.
    tenancy: Option<u32>,
    /// The definitions of limits that have changed since the process began.
    generations: BTreeMap<Name, u64>,
    /// Recalled shares that are not here, or not yet.
    early_recalls: Vec<(BucketId, AllowanceId)>,
    /// The cluster keeps tokens for calls in flight beyond the end of an allowance.
    may_hold: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct WaitingDemand {
    requests: u64,
    /// The request that asked for it last; 0 if none has. Who was not asked for the longest comes first.
    asked: u64,
    /// There was nothing to ask for: look again then.
    not_before_us: u64,
}

/// A request that is not answered yet.
#[derive(Debug)]
struct PendingAcquire {
    acquire: Acquire,
    /// When it was first sent.
    sent_us: u64,
    /// The accounts that it asks something for.
    asked: Vec<u64>,
}

/// What is about to be sent.
#[derive(Default)]
struct AcquireBuilder {
    reports: Vec<(BucketId, Spent)>,
    wants: Vec<Want>,
    asked: Vec<u64>,
    /// What the buckets that it names take, about.
    bytes: usize,
}

/// What naming a bucket with a few numbers takes in a request, about.
fn bytes_of(bucket: &BucketId) -> usize {
    bucket.limit.as_str().len().saturating_add(bucket.subject.len()).saturating_add(48)
}

impl Ledger {
    /// An empty ledger: a process that starts holds nothing. `incarnation` is random.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation, pace: RefreshSettings) -> Self {
        Self {
            node,
            incarnation,
            pace,
            numbers: BTreeMap::new(),
            accounts: BTreeMap::new(),
            next_number: 0,
            due: BTreeSet::new(),
            waiting: BTreeMap::new(),
            requests: 0,
            under_way: None,
            given_up: Vec::new(),
            last_sent_us: None,
            lease: Arc::default(),
            tenancy: None,
            generations: BTreeMap::new(),
            early_recalls: Vec::new(),
            may_hold: false,
        }
    }

    /// The same, with the node's lease, under which it spends standing shares.
    #[must_use]
    pub fn with_lease(self, lease: Arc<Lease>) -> Self {
        Self { lease, ..self }
    }

    /// The same, of another process of the node: for simulations of a restart.
    #[must_use]
    pub fn of_process(self, incarnation: Incarnation) -> Self {
        Self { incarnation, ..self }
    }

    /// The slot of a bucket: made when it is first asked for. `burst` is the most that the bucket can hold.
    pub fn slot(&mut self, id: &BucketId, burst: u64, now_us: u64) -> Arc<Slot> {
        if let Some(account) = self.numbers.get(id).and_then(|number| self.accounts.get(number)) {
            account.slot.burst.store(burst, Ordering::Relaxed);
            return Arc::clone(&account.slot);
        }
        let number = self.next_number;
        self.next_number = self.next_number.saturating_add(1);
        let slot = Arc::new(Slot::new(number, id.clone(), burst, Arc::clone(&self.lease)));
        self.numbers.insert(id.clone(), number);
        let mut account = Account::new(Arc::clone(&slot), now_us);
        account.may_hold = self.may_hold;
        self.accounts.insert(number, account);
        self.look_again(number, now_us);
        slot
    }

    /// The slot of a bucket, if it is in use.
    #[must_use]
    pub fn find(&self, id: &BucketId) -> Option<Arc<Slot>> {
        self.numbers.get(id).and_then(|number| self.accounts.get(number)).map(|account| Arc::clone(&account.slot))
    }

    /// All slots in use.
    pub fn slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.accounts.values().map(|account| &account.slot)
    }

    /// How many buckets are in use.
    #[must_use]
    pub fn len(&self) -> usize {
        self.accounts.len()
    }

    /// Whether no bucket is in use.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// A request waits for tokens of this combination; call it for each, and [`Ledger::done_waiting`] when it ends.
    pub fn wait(&mut self, parts: &[(Arc<Slot>, u64)]) {
        for (slot, cost) in parts {
            if let Some(account) = self.accounts.get_mut(&slot.number) {
                account.one_request = account.one_request.max(*cost);
            }
        }
        let waiting = self.waiting.entry(combination(parts)).or_default();
        waiting.requests = waiting.requests.saturating_add(1);
    }

    /// A waiting request was admitted, refused or gave up.
    pub fn done_waiting(&mut self, parts: &[(Arc<Slot>, u64)]) {
        let combination = combination(parts);
        if let Some(waiting) = self.waiting.get_mut(&combination) {
            waiting.requests = waiting.requests.saturating_sub(1);
            if waiting.requests == 0 {
                self.waiting.remove(&combination);
            }
        }
    }

    /// A limit has another rule, or is gone (`None`): what its buckets were refused counts no more, neither what is
    /// remembered nor what an answer on the way may say. Standing shares by the rule before are closed.
    ///
    /// Call it before a lease that asks for the state with the change comes into force.
    pub fn limit_changed(&mut self, limit: &Name, now: Option<&Limit>, now_us: u64) {
        let burst = now.map(|limit| limit.rule.burst());
        let generation = now.map_or(u64::MAX, |limit| limit.generation);
        self.generations.insert(limit.clone(), generation);
        let first = BucketId { limit: limit.clone(), subject: [].as_slice().into() };
        let numbers: Vec<u64> =
            self.numbers.range(&first..).take_while(|(id, _)| id.limit == *limit).map(|(_, number)| *number).collect();
        for number in numbers {
            let Some(account) = self.accounts.get_mut(&number) else { continue };
            if account.slot.share.load().as_ref().is_some_and(|share| share.generation < generation) {
                account.close_share(now_us);
                self.look_again(number, now_us);
            }
            let Some(account) = self.accounts.get_mut(&number) else { continue };
            account.slot.refused_until_us.store(0, Ordering::Release);
            account.outdated_request = self.requests;
            if now.is_none() {
                account.slot.forgive();
            }
            if let Some(burst) = burst {
                account.slot.burst.store(burst, Ordering::Relaxed);
            }
        }
    }

    /// The node enforces a state in which it has this tenancy. Shares of earlier ones are gone: the cluster has written them
    /// off, for it took their process for dead or without a lease.
    ///
    /// Call it before a lease that asks for that state comes into force, and once the cluster knows standing shares: until
    /// then none is asked for.
    pub fn enforce_tenancy(&mut self, number: u32, now_us: u64) {
        if self.tenancy.replace(number).is_none_or(|before| before == number) {
            return;
        }
        for account in self.accounts.values_mut() {
            let is_over = |share: &LocalShare| share.tenancy < number;
            if account.slot.share.load().as_ref().is_some_and(|share| is_over(share)) {
                account.drop_share(now_us);
            }
        }
    }

    /// The cluster wants shares back, for requests that wait elsewhere.
    pub fn recall<'a>(&mut self, recalls: impl IntoIterator<Item = &'a Recall>, now_us: u64) {
        for recall in recalls {
            if self.early_recalls.len() < EARLY_RECALLS_MAX {
                self.early_recalls.push((recall.bucket.clone(), recall.share));
            }
        }
        self.answer_recalls(now_us);
    }

    /// Closes what was recalled, also what is not here: it was never received, or is lost. But while a request is under way
    /// that may still bring it, nothing is known.
    fn answer_recalls(&mut self, now_us: u64) {
        for (id, share) in std::mem::take(&mut self.early_recalls) {
            let is_here =
                self.find(&id).is_some_and(|slot| slot.share.load().as_ref().is_some_and(|it| it.id == share));
            if !is_here && self.under_way.is_some() {
                self.early_recalls.push((id, share));
                continue;
            }
            self.slot_to_close(&id, now_us);
            let Some(&number) = self.numbers.get(&id) else { continue };
            if let Some(account) = self.accounts.get_mut(&number) {
                if account.share_id() == Some(share) {
                    account.recall(now_us);
                } else if account.closes.iter().all(|(closed, _)| *closed != share) {
                    account.closes.push((share, u64::MAX));
                }
            }
            self.look_again(number, now_us);
        }
    }

    /// When [`Ledger::collect`] has something to do next, as far as is known now: never, if nothing is in use. A call of
    /// [`Ledger::wait`], [`Ledger::accept`] or [`Ledger::slot`] may bring it nearer.
    #[must_use]
    pub fn next_us(&self) -> Option<u64> {
        if let Some(under_way) = &self.under_way {
            return Some(under_way.sent_us.saturating_add(self.pace.patience_us));
        }
        let looks_us = self.due.first().map(|(due_us, _)| *due_us);
        if self.waiting.is_empty() {
            return looks_us.map(|due_us| due_us.max(self.next_cycle_us()));
        }
        let next_us =
            self.waiting.iter().map(|(parts, waiting)| self.may_ask_us(parts).max(waiting.not_before_us)).min();
        next_us.into_iter().chain(looks_us.map(|due_us| due_us.max(self.next_cycle_us()))).min()
    }

    /// When what is known may be sent: after a cycle.
    fn next_cycle_us(&self) -> u64 {
        self.last_sent_us.map_or(0, |sent_us| sent_us.saturating_add(self.pace.cycle_us))
    }

    /// When a combination may be asked for: at once if a bucket of it was not asked for within the last cycle, and not
    /// while one of its limits is known to be used up.
    fn may_ask_us(&self, combination: &[(u64, u64)]) -> u64 {
        let (mut cycle_us, mut refused_us) = (u64::MAX, 0);
        for (number, cost) in combination {
            let Some(account) = self.accounts.get(number) else { continue };
            cycle_us = cycle_us.min(account.asked_us.map_or(0, |us| us.saturating_add(self.pace.cycle_us)));
            if account.slot.remaining(0) < *cost {
                refused_us = refused_us.max(account.slot.used_up_until_us(*cost));
            }
        }
        cycle_us.max(refused_us)
    }

    /// What to send to the leader now, if anything. The time of the first call that returned a request is the time
    /// from which its allowances count.
    ///
    /// A request keeps within what the cluster looks at in one. What does not fit goes with the next, the oldest first,
    /// so that every bucket gets its turn.
    pub fn collect(&mut self, now_us: u64) -> Option<Acquire> {
        if let Some(under_way) = &self.under_way {
            if now_us.saturating_sub(under_way.sent_us) < self.pace.patience_us {
                return None;
            }
            self.give_up();
        }
        if self.next_us().is_none_or(|next_us| next_us > now_us) {
            return None;
        }
        let mut draft = AcquireBuilder::default();
        self.ask_for_waiting(now_us, &mut draft);
        self.look_at_due(now_us, &mut draft);
        self.send(draft, now_us)
    }

    /// Asks for what requests wait for, and says what was spent of the same buckets.
    fn ask_for_waiting(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        for (number, cost) in self.waiting.keys().flatten() {
            if let Some(account) = self.accounts.get_mut(number) {
                account.close_if_too_small(*cost, now_us);
                account.close_share_if_too_small(*cost, now_us);
            }
        }
        let request = self.requests.saturating_add(1);
        let mut turns: Vec<(u64, &Vec<(u64, u64)>)> =
            self.waiting.iter().map(|(combination, waiting)| (waiting.asked, combination)).collect();
        if turns.len() > WAITING_WANTS_MAX {
            turns.sort_unstable();
        }
        let (mut asked, mut not_asked) = (Vec::new(), Vec::new());
        for (_, combination) in turns {
            if draft.wants.len() >= WAITING_WANTS_MAX || draft.bytes >= WAITING_BYTES_MAX {
                break;
            }
            match self.want(combination, now_us) {
                Some(want) => {
                    // Each bucket of it is likely to be reported, too.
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
            waiting.asked = request;
            for (number, cost) in combination {
                if let Some(account) = self.accounts.get_mut(&number) {
                    account.asked = account.asked.saturating_add(cost.saturating_mul(waiting.requests));
                    account.asked_us = Some(now_us);
                    numbers.push(number);
                }
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        for number in &numbers {
            self.look(*number, now_us, true, WAITING_REPORTS_MAX, draft);
            // After what is closed: what was closed and is not answered yet goes back by that.
            if self.wants_share(*number) && draft.reports.len() < WAITING_REPORTS_MAX {
                let Some(account) = self.accounts.get(number) else { continue };
                draft.reports.push((account.slot.id().clone(), Spent::NO_SHARE));
            }
        }
        // In order, and each once: those that were looked at.
        draft.asked = numbers;
    }

    /// Whether a standing share may take the place of an allowance that is asked for. Of a single token there is no part.
    fn wants_share(&self, number: u64) -> bool {
        let Some(account) = self.accounts.get(&number) else { return false };
        let has_room = self.tenancy.is_some() && self.accounts.len() <= SLOTS_WITH_SHARES_MAX;
        has_room && account.share_id().is_none() && account.slot.burst.load(Ordering::Relaxed) > 1
    }

    /// What to ask for a combination: nothing while one of its limits is known to be used up. One that is used up but
    /// of which the node holds enough is left out, or the others would be asked for without use.
    fn want(&self, combination: &[(u64, u64)], now_us: u64) -> Option<Want> {
        let mut parts = Vec::with_capacity(combination.len());
        for (number, cost) in combination {
            let slot = &self.accounts.get(number)?.slot;
            if slot.refused_us(*cost, now_us).is_some() {
                return None;
            }
            if slot.used_up_until_us(*cost) <= now_us {
                parts.push(Part { bucket: slot.id().clone(), cost: slot.needed(*cost) });
            }
        }
        let waiting = self.waiting.get(combination)?.requests;
        (!parts.is_empty()).then_some(Want { parts, waiting, ahead: 0 })
    }

    fn look_at_due(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        let due: Vec<u64> =
            self.due.range(..=(now_us, u64::MAX)).map(|(_, number)| *number).take(REPORTS_PER_ACQUIRE_MAX).collect();
        for number in due {
            self.look(number, now_us, false, REPORTS_PER_ACQUIRE_MAX, draft);
        }
    }

    /// Looks at an account: adds to the draft what is to be said and asked, as far as there is room, and says when to
    /// look again. One that is over is forgotten.
    fn look(&mut self, number: u64, now_us: u64, is_waited_for: bool, reports_max: usize, draft: &mut AcquireBuilder) {
        let Some(account) = self.accounts.get_mut(&number) else { return };
        account.look(now_us, self.pace);
        if account.is_over(now_us, self.pace) {
            let (id, due_us) = (account.slot.id().clone(), account.due_us);
            self.due.remove(&(due_us, number));
            self.numbers.remove(&id);
            self.accounts.remove(&number);
            return;
        }
        let mut has_room = true;
        let ahead = account.ahead(now_us, self.pace);
        if is_waited_for || ahead > 0 || account.is_due(now_us, self.pace) {
            let id = account.slot.id().clone();
            if ahead > 0 {
                has_room = draft.wants.len() < WANTS_PER_ACQUIRE_MAX && draft.bytes < ACQUIRE_BYTES_MAX;
                if has_room {
                    draft.bytes = draft.bytes.saturating_add(bytes_of(&id));
                    let part = Part { bucket: id.clone(), cost: 1 };
                    draft.wants.push(Want { parts: vec![part], waiting: 0, ahead });
                    draft.asked.push(number);
                    account.asked = account.asked.saturating_add(ahead);
                }
            }
            let reports = account.reports(now_us);
            let room = reports_max.saturating_sub(draft.reports.len());
            let bytes = bytes_of(&id).saturating_mul(reports.len());
            let room = if is_waited_for || draft.bytes < ACQUIRE_BYTES_MAX { room } else { 0 };
            draft.bytes = draft.bytes.saturating_add(if is_waited_for { 0 } else { bytes });
            has_room &= reports.len() <= room;
            draft.reports.extend(reports.into_iter().take(room).map(|spent| (id.clone(), spent)));
            if has_room {
                account.asked_us = Some(now_us);
            }
        }
        // What found no room keeps its place in the queue.
        let due_us = if has_room { account.next_look_us(now_us, self.pace) } else { account.due_us };
        self.look_again(number, due_us);
    }

    fn look_again(&mut self, number: u64, due_us: u64) {
        if let Some(account) = self.accounts.get_mut(&number) {
            self.due.remove(&(account.due_us, number));
            account.due_us = due_us;
            self.due.insert((due_us, number));
        }
    }

    fn send(&mut self, mut draft: AcquireBuilder, now_us: u64) -> Option<Acquire> {
        if draft.reports.is_empty() && draft.wants.is_empty() {
            return None;
        }
        // In order of buckets: who serves many requests at once merges long runs.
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

    /// The request under way, to send again when the stream to the leader was cut: it is answered again, and what it
    /// grants still counts from when it was first sent.
    #[must_use]
    pub fn under_way(&self) -> Option<&Acquire> {
        self.under_way.as_ref().map(|under_way| &under_way.acquire)
    }

    fn give_up(&mut self) {
        let Some(under_way) = self.under_way.take() else { return };
        if self.given_up.len() >= GIVEN_UP_MAX {
            self.given_up.remove(0);
        }
        self.given_up.push(under_way.acquire.request);
        for number in under_way.asked {
            if let Some(account) = self.accounts.get_mut(&number) {
                (account.asked, account.received) = (0, 0);
            }
        }
    }

    /// Takes the answer to the request under way; any other is ignored, a second one to the same request included.
    /// Returns whether it was taken.
    ///
    /// What a request that was given up is granted after all goes back unspent: of a quota it would be lost for the
    /// rest of the window.
    pub fn accept(&mut self, request: u64, answer: &AcquireReply, now_us: u64) -> bool {
        let Some(under_way) = self.under_way.take_if(|under_way| under_way.acquire.request == request) else {
            if let Some(place) = self.given_up.iter().position(|given_up| *given_up == request) {
                self.given_up.remove(place);
                self.give_back(answer, now_us);
            }
            return false;
        };
        for (id, spent) in &under_way.acquire.reports {
            if let Some(account) = self.account_mut(id) {
                account.was_reported(spent);
            }
        }
        let mut granted = Vec::with_capacity(answer.grants.len());
        for grant in &answer.grants {
            let Some(&number) = self.numbers.get(&grant.bucket) else { continue };
            if let Some(account) = self.accounts.get_mut(&number) {
                account.slot.left.store(grant.left, Ordering::Relaxed);
                account.hold(grant.allowance, grant.amount, under_way.sent_us.saturating_add(grant.ttl_us), now_us);
                granted.push(number);
            }
        }
        for grant in &answer.shares {
            self.slot_to_close(&grant.bucket, now_us);
            let Some(&number) = self.numbers.get(&grant.bucket) else { continue };
            self.take_share(number, grant, under_way.sent_us, now_us);
            granted.push(number);
        }
        let costs = if answer.denied.is_empty() { BTreeMap::new() } else { least_costs(&under_way.acquire.wants) };
        for denied in &answer.denied {
            let cost = costs.get(&denied.bucket).copied().unwrap_or(0);
            if let Some(account) = self.account_mut(&denied.bucket)
                && request > account.outdated_request
            {
                account.slot.left.store(0, Ordering::Relaxed);
                account.slot.refuse(cost, now_us.saturating_add(denied.due_us));
            }
        }
        let pace = self.pace;
        for number in &under_way.asked {
            if let Some(account) = self.accounts.get_mut(number) {
                account.was_answered(now_us, pace);
                account.received = 0;
            }
        }
        for number in granted {
            let Some(due_us) = self.accounts.get(&number).map(|account| account.next_look_us(now_us, pace)) else {
                continue;
            };
            self.look_again(number, due_us);
        }
        self.answer_recalls(now_us);
        true
    }

    /// Takes over a standing share that has arrived. One of a tenancy that has ended is nothing any more; one by a rule that
    /// has changed since is closed.
    fn take_share(&mut self, number: u64, grant: &ShareGrant, sent_us: u64, now_us: u64) {
        if self.tenancy.is_some_and(|tenancy| grant.tenancy < tenancy) {
            return;
        }
        let is_outdated =
            self.generations.get(&grant.bucket.limit).is_some_and(|generation| grant.generation < *generation);
        let Some(account) = self.accounts.get_mut(&number) else { return };
        // There is none, for the node asks only then; if there were, it would be lost here, and never spent twice.
        account.close_share(now_us);
        account.slot.left.store(grant.left, Ordering::Relaxed);
        account.hold_share(LocalShare::new(grant, sent_us, now_us), now_us);
        if is_outdated {
            account.close_share(now_us);
        }
    }

    fn give_back(&mut self, answer: &AcquireReply, now_us: u64) {
        let allowances = answer.grants.iter().map(|grant| (&grant.bucket, grant.allowance, 0));
        let unspent = |grant: &ShareGrant| grant.burst.saturating_sub(grant.level);
        let shares = answer.shares.iter().map(|grant| (&grant.bucket, grant.share, unspent(grant)));
        for (bucket, id, spent) in allowances.chain(shares) {
            // Its slot may be forgotten: then one is made for the time it takes.
            self.slot_to_close(bucket, now_us);
            let Some(&number) = self.numbers.get(bucket) else { continue };
            if let Some(account) = self.accounts.get_mut(&number) {
                account.closes.push((id, spent));
            }
            self.look_again(number, now_us);
        }
    }

    fn slot_to_close(&mut self, id: &BucketId, now_us: u64) {
        if !self.numbers.contains_key(id) {
            self.slot(id, 0, now_us);
        }
    }

    fn account_mut(&mut self, id: &BucketId) -> Option<&mut Account> {
        self.accounts.get_mut(self.numbers.get(id)?)
    }

    /// Gives everything back, as a node that stops does: the last requests of the process. Call it until it returns
    /// nothing, each time after the answer to the one before was taken: one request does not hold everything of a node
    /// that holds very much. An answer to what was under way may still come; what it grants goes back with the next.
    pub fn close_all(&mut self, now_us: u64) -> Option<Acquire> {
        self.give_up();
        self.waiting.clear();
        let mut draft = AcquireBuilder::default();
        for account in self.accounts.values_mut() {
            account.may_hold = false;
            account.close(|_| true);
            account.end_in_flight(true);
            account.close_share(now_us);
            let room = REPORTS_PER_ACQUIRE_MAX.saturating_sub(draft.reports.len());
            let reports = account.reports(now_us).into_iter().take(room);
            let id = account.slot.id().clone();
            draft.reports.extend(reports.map(|spent| (id.clone(), spent)));
        }
        self.send(draft, now_us)
    }
}

fn combination(parts: &[(Arc<Slot>, u64)]) -> Vec<(u64, u64)> {
    parts.iter().map(|(slot, cost)| (slot.number, *cost)).collect()
}

#[cfg(test)]
mod tests;
