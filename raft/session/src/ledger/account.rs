//! The refresher's state for one slot: its spending rate, its pending reports, and when to check it next.

mod book;
mod quota;

use super::{
    RefreshSettings,
    enforced::EnforcedLevel,
    share::LocalShare,
    slot::{Holding, Slot},
};
use book::BookReports;
use machine::{
    Feature,
    bucket::{AllowanceId, BucketReport, Spent},
};
use quota::QuotaAccount;
pub(super) use quota::next_report_us;
use std::sync::{Arc, atomic::Ordering};

/// The shortest interval over which demand is measured, and the longest between checks of a slot that holds allowances.
const CHECK_INTERVAL_US: u64 = 50_000;
/// How often to check whether a worker still refers to an unused slot.
const UNUSED_SLOT_CHECK_US: u64 = 5_000_000;

/// How long a node remembers the tokens owed to an unused bucket.
const OWED_US: u64 = 3_600_000_000;

/// How many times a standing share is checked per idle timeout. All shares are checked at the same instants, so that
/// idle ones are closed in batches.
const SHARE_CHECKS_PER_IDLE: u64 = 8;

/// A dry share is exchanged only if it has lasted this long for each request that it can hold. A busier subject gets
/// allowances in advance instead, so that its requests do not wait.
const EXCHANGE_US_PER_REQUEST: u64 = 250_000;

/// The refresher's state for one slot.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) slot: Arc<Slot>,
    /// When the account is next due for a check. Also its key in the ledger's schedule.
    pub(super) due_us: u64,
    /// When the bucket was last requested or reported.
    pub(super) asked_us: Option<u64>,
    /// Pending closes are urgent: unless they are reported soon, their tokens count as spent.
    hurries: bool,
    /// Tokens asked for in the request in flight; `received` is how many were granted.
    pub(super) asked: u64,
    pub(super) received: u64,
    /// Denials in replies up to this request number are ignored, because the limit has changed since.
    pub(super) outdated_request: u64,
    /// Tokens in replies up to this request number are returned unspent, because the subject's amount has changed since.
    pub(super) retired_request: u64,
    /// The largest cost of a request that has waited.
    pub(super) one_request: u64,
    /// Closed allowances with their spent tokens, kept until a request that reported them is answered.
    pub(super) closes: Vec<(AllowanceId, u64)>,
    /// Locally closed allowances from which calls in flight still have tokens reserved.
    in_flight: Vec<InFlight>,
    pub(super) level: EnforcedLevel,
    book: Option<Box<BookReports>>,
    /// When the account was last checked, or its share closed.
    seen_us: u64,
    /// Tokens spent from allowances that are no longer in the slot.
    spent_before: u64,
    /// The time of the last demand measurement, and the total spent by then.
    checked_us: u64,
    checked_spent: u64,
    /// Smoothed demand, in tokens per second.
    demand: u64,
    /// When spending was last seen, or tokens last arrived.
    used_us: u64,
    /// When spending was last seen, and the total spent by then.
    spent_us: u64,
    used_spent: u64,
    /// The cluster granted less than was requested, so the bucket is contended.
    is_tight: bool,
    /// The last reply granted or left at least a third of the burst.
    is_stocked: bool,
    /// Tokens held after the last reply that would outlast an election.
    topped_up: u64,
    /// The standing share's `used` counter when it was last seen to change, and the time of that.
    share_used: u64,
    share_used_us: u64,
    /// When to disown the share that an abandoned request may have been granted. It would otherwise keep its bucket for
    /// as long as the tenancy, and count as empty when it is recalled.
    pub(super) disown_us: Option<u64>,
    /// Set if the bucket is of a quota with a tally.
    quota: Option<Box<QuotaAccount>>,
}

/// A closed allowance from which calls in flight still have tokens reserved.
#[derive(Debug)]
struct InFlight {
    holding: Arc<Holding>,
    /// Tokens that were spent or reserved when the allowance was closed.
    gone: u64,
    /// Whether the cluster has acknowledged the hold.
    is_known: bool,
    /// The tokens that the last acknowledged hold has kept, or else `gone`.
    known_kept: u64,
    /// Whether the close also waits for workers that have taken tokens and may still put them back.
    is_exact: bool,
    /// Whether the close also waits until its spending is acknowledged: see [`Account::is_ending`].
    is_ending: bool,
    /// A time at which spending it had stopped.
    stopped_us: Option<u64>,
}

impl InFlight {
    /// Whether some of its tokens may still be returned.
    fn is_open(&self) -> bool {
        let is_taken = self.is_exact && self.holding.spent() < self.kept();
        self.holding.is_reserved() || is_taken || (self.is_ending && self.holding.unreported() > 0)
    }

    /// Tokens that are spent or reserved.
    fn kept(&self) -> u64 {
        self.gone.saturating_sub(self.holding.returned())
    }
}

impl Account {
    pub(super) const fn new(slot: Arc<Slot>, level: EnforcedLevel, now_us: u64) -> Self {
        Self {
            slot,
            due_us: 0,
            asked_us: None,
            hurries: false,
            asked: 0,
            received: 0,
            outdated_request: 0,
            retired_request: 0,
            one_request: 0,
            closes: Vec::new(),
            in_flight: Vec::new(),
            level,
            book: None,
            seen_us: now_us,
            spent_before: 0,
            checked_us: now_us,
            checked_spent: 0,
            demand: 0,
            used_us: now_us,
            spent_us: now_us,
            used_spent: 0,
            is_tight: false,
            is_stocked: false,
            topped_up: 0,
            share_used: 0,
            share_used_us: 0,
            disown_us: None,
            quota: None,
        }
    }

    /// Measures demand, and closes expired and idle allowances.
    pub(super) fn check(&mut self, now_us: u64, pace: RefreshSettings) {
        self.seen_us = now_us;
        self.check_share(now_us, pace);
        if self.slot.owed() > 0 {
            self.slot.pay(now_us, now_us);
        }
        let holdings = self.slot.holdings.load_full();
        let spent = holdings.iter().map(|holding| holding.spent()).fold(self.spent_before, u64::saturating_add);
        let elapsed_us = now_us.saturating_sub(self.checked_us);
        let new = spent.saturating_sub(self.checked_spent);
        if spent > self.used_spent {
            (self.used_us, self.spent_us, self.used_spent) = (now_us, now_us, spent);
        }
        // A few requests give a poor estimate of the rate, but new demand should be detected quickly.
        let telling = self.one_request.max(1).saturating_mul(if self.demand == 0 { 2 } else { 8 });
        if elapsed_us >= pace.idle_us || (elapsed_us >= CHECK_INTERVAL_US && new >= telling) {
            let rate = u128::from(new) * 1_000_000 / u128::from(elapsed_us.max(1));
            let rate = u64::try_from(rate).unwrap_or(u64::MAX);
            // A single request is not demand: with a million keys and one request each, no prefetched token would be
            // used.
            let is_lone = self.demand == 0 && new <= self.one_request;
            let rate = if is_lone { 0 } else { rate };
            self.demand = if rate > self.demand { rate } else { self.demand / 2 + rate / 2 };
            self.checked_us = now_us;
            self.checked_spent = spent;
        }
        self.answer_recall(now_us, pace);
        self.check_quota(now_us, pace);
        if holdings.iter().any(|holding| holding.deadline_us <= now_us) {
            // A quota takes back unspent tokens if its window is still open. A token bucket has counted them as spent.
            self.close(|holding| holding.deadline_us <= now_us);
        }
        self.close_expiring(now_us, pace);
        // Only spending counts here. If arriving tokens counted, they would keep a finished demand alive.
        if now_us.saturating_sub(self.spent_us) >= pace.idle_us {
            self.demand = 0;
        }
        if now_us.saturating_sub(self.used_us) >= pace.idle_us {
            self.close(|_| true);
        }
    }

    /// Closes the standing share if it is idle, or about to expire with its window.
    fn check_share(&mut self, now_us: u64, pace: RefreshSettings) {
        let share = self.slot.share.load_full();
        let Some(share) = share else { return };
        if share.used() != self.share_used {
            (self.share_used, self.share_used_us) = (share.used(), now_us);
        }
        let is_idle = now_us.saturating_sub(self.share_used_us) >= pace.share_idle_us && !share.is_reserved();
        if is_idle || share.deadline_us.saturating_sub(pace.return_us) <= now_us {
            self.close_share(now_us);
        }
    }

    /// Installs a standing share that has just arrived.
    pub(super) fn hold_share(&mut self, share: LocalShare, now_us: u64) {
        self.received = self.received.saturating_add(share.level(now_us));
        (self.share_used, self.share_used_us, self.used_us) = (share.used(), now_us, now_us);
        self.disown_us = None;
        self.slot.share.store(Some(Arc::new(share)));
    }

    /// Closes the standing share, if any. It becomes unspendable, and its remaining tokens are queued for return.
    pub(super) fn close_share(&mut self, now_us: u64) {
        self.seen_us = now_us;
        self.close_quota_share();
        if let Some(share) = self.slot.share.swap(None) {
            let (left, fraction) = share.close(now_us);
            let fraction = if self.level.has(Feature::StickyShares) { fraction } else { 0 };
            self.closes.push((share.id, Spent::less_fraction(share.burst.saturating_sub(left), fraction)));
        }
    }

    /// Drops a standing share that the cluster has already counted as spent.
    pub(super) fn drop_share(&mut self, now_us: u64) {
        if let Some(share) = self.slot.share.swap(None) {
            share.close(now_us);
        }
    }

    /// Closes the standing share if it can never cover a waiting request's cost: its capacity is too small, or it is a
    /// quota's share with too few tokens left. The node can then request another.
    ///
    /// A light subject's dry share is closed too, because its successor arrives full and may be larger.
    pub(super) fn close_share_if_too_small(&mut self, cost: u64, now_us: u64) {
        self.seen_us = now_us;
        let fits = cost <= self.slot.burst.load(Ordering::Relaxed);
        if fits && self.slot.standing.load().iter().all(|it| it.left() < cost || it.deadline_us <= now_us) {
            self.close_quota_share();
        }
        let share = self.slot.share.load_full();
        // Keep a share with reservations, or tokens that calls return would be lost. Allowances serve meanwhile.
        let is_used_up = |share: &LocalShare| share.level(now_us) < cost && !share.is_reserved();
        let is_light = |share: &LocalShare| {
            let lasted_us = (share.burst / cost.max(1)).saturating_mul(EXCHANGE_US_PER_REQUEST);
            self.level.has(Feature::StickyShares)
                && self.demand == 0
                && self.is_stocked
                && now_us.saturating_sub(share.received_us) >= lasted_us
        };
        let is_too_small = |share: &LocalShare| {
            cost > share.burst || (is_used_up(share) && (share.deadline_us < u64::MAX || is_light(share)))
        };
        if share.is_some_and(|share| is_too_small(&share)) {
            self.close_share(now_us);
        }
    }

    /// Closes the standing share urgently, because the cluster has recalled it for waiting requests.
    pub(super) fn recall(&mut self, now_us: u64) {
        self.close_share(now_us);
        self.hurries = true;
    }

    /// Closes allowances that are about to expire, since a rate counts the remainder of an expired allowance as spent.
    /// When a renewal is due, this closes all that would expire before the next renewal could return them, provided the
    /// rest lasts until the reply. Otherwise it closes them shortly before expiry. Nothing is closed while the leader
    /// does not reply, because slots are not checked then.
    fn close_expiring(&mut self, now_us: u64, pace: RefreshSettings) {
        let last_us = now_us.saturating_add(pace.return_us);
        let before_next_us = last_us.saturating_add(pace.renew_us);
        let holdings = self.slot.holdings.load_full();
        let left = |ends: &dyn Fn(u64) -> bool| -> u64 {
            holdings.iter().filter(|holding| ends(holding.deadline_us)).map(|holding| holding.left()).sum()
        };
        let kept = left(&|deadline_us| deadline_us > before_next_us);
        let lasts = kept >= self.demanded(pace.return_us);
        let ends_us = if self.is_late(now_us, pace) && lasts { before_next_us } else { last_us };
        let ends = |holding: &Holding| holding.deadline_us <= ends_us && holding.deadline_us > now_us;
        let is_reserved =
            self.level.has(Feature::Holds) && holdings.iter().any(|holding| ends(holding) && holding.is_reserved());
        // Do not return tokens that the demand will use up before they expire.
        let taken = self.demanded(pace.return_us);
        if !is_reserved && ends_us == last_us && left(&|deadline_us| deadline_us <= last_us) <= taken {
            return;
        }
        if is_reserved || holdings.iter().any(|holding| ends(holding) && holding.left() > 0) {
            self.close(ends);
            self.hurries = true;
        }
    }

    /// Closes the selected holdings and removes them from the slot. Their spent tokens stay counted.
    pub(super) fn close(&mut self, which: impl Fn(&Holding) -> bool) {
        let holdings = self.slot.holdings.load_full();
        let (dropped, kept): (Vec<_>, Vec<_>) = holdings.iter().cloned().partition(|holding| which(holding));
        if dropped.is_empty() {
            return;
        }
        self.slot.holdings.store(Arc::new(kept));
        for holding in dropped {
            let spent = self.close_holding(holding);
            self.spent_before = self.spent_before.saturating_add(spent);
        }
    }

    /// Makes a holding unspendable and queues its close. Returns the tokens that were spent or reserved.
    fn close_holding(&mut self, holding: Arc<Holding>) -> u64 {
        let gone = holding.close();
        if let Some(quota) = &mut self.quota {
            quota.spent_before = quota.spent_before.saturating_add(holding.spent());
        }
        self.count_returned(holding.granted.saturating_sub(gone));
        let (is_exact, is_ending) = (self.is_quota(), self.is_ending(&holding));
        let closed =
            InFlight { holding, gone, is_known: false, known_kept: gone, is_exact, is_ending, stopped_us: None };
        if self.level.has(Feature::Holds) && closed.is_open() {
            self.in_flight.push(closed);
            self.hurries = true;
        } else {
            // The last call may have settled since the close. Its unused tokens are not spent.
            self.finish(&closed);
        }
        gone
    }

    /// Tokens reserved by calls in flight.
    pub(super) fn reserved(&self) -> u64 {
        let kept: u64 = self.in_flight.iter().map(|it| it.holding.reserved()).sum();
        self.slot.reserved().saturating_add(kept)
    }

    /// Queues the final close of allowances kept for calls in flight: those whose calls have all ended, or `all` of
    /// them.
    pub(super) fn end_in_flight(&mut self, all: bool) {
        let mut returned: u64 = 0;
        for ended in self.in_flight.extract_if(.., |it| all || !it.is_open()).collect::<Vec<InFlight>>() {
            self.finish(&ended);
            returned = returned.saturating_add(ended.holding.returned());
        }
        self.count_returned(returned);
    }

    /// Closes the allowances if none of them alone covers a waiting request's cost. Merged with the bucket's own tokens
    /// they may be enough. Otherwise a quota's last tokens could be split between node and bucket, too few on either
    /// side. The close goes in the same request as the new want, and is applied first.
    pub(super) fn close_if_too_small(&mut self, cost: u64, now_us: u64) {
        let holdings = self.slot.holdings.load_full();
        let lasting = || holdings.iter().filter(|holding| holding.deadline_us > now_us).map(|holding| holding.left());
        let is_futile = cost > self.slot.burst.load(Ordering::Relaxed) || lasting().all(|left| left == 0);
        if is_futile || lasting().any(|left| left >= cost) {
            return;
        }
        self.close(|_| true);
        // Clear the cached denial: with the returned tokens the bucket may now have enough.
        self.slot.denial.clear();
    }

    /// Tokens to request in advance, beyond the waiting requests. Once the held tokens would not last through an
    /// election, this tops them up to last until the next renewal plus an election.
    pub(super) fn ahead(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        let wanted = self.demanded(pace.renew_us.saturating_add(pace.election_us)).max(1);
        if self.demand == 0 || self.slot.used_up_until_us(wanted) > now_us || !self.slot.standing.load().is_empty() {
            return 0;
        }
        if self.quota.as_ref().is_some_and(|quota| now_us < quota.scarce_until_us) {
            return 0;
        }
        // Back off after getting nothing, or the node would ask in every cycle.
        let got_nothing = self.is_tight && self.topped_up == 0;
        if got_nothing && self.asked_us.is_some_and(|asked_us| now_us < asked_us.saturating_add(CHECK_INTERVAL_US)) {
            return 0;
        }
        let lasting = self.slot.remaining(now_us.saturating_add(pace.election_us));
        // If a request is sent for a report anyway, top up too, or another request would follow soon.
        let is_enough = if self.hurries || self.is_late(now_us, pace) { wanted / 4 * 3 } else { self.enough(pace) };
        if lasting > is_enough { 0 } else { wanted.saturating_sub(lasting) }
    }

    /// Whether a renewal is due: the bucket was not requested or reported for `renew_us`.
    fn is_late(&self, now_us: u64, pace: RefreshSettings) -> bool {
        self.asked_us.is_none_or(|asked_us| now_us.saturating_sub(asked_us) >= pace.renew_us)
    }

    /// The level above which nothing is requested in advance. For a contended bucket, at most half of the last top-up.
    fn enough(&self, pace: RefreshSettings) -> u64 {
        let through_election = self.demanded(pace.election_us);
        if self.is_tight { through_election.min(self.topped_up / 2) } else { through_election }
    }

    /// Tokens that the current demand uses in `span_us`.
    fn demanded(&self, span_us: u64) -> u64 {
        let tokens = u128::from(self.demand) * u128::from(span_us) / 1_000_000;
        u64::try_from(tokens).unwrap_or(u64::MAX)
    }

    /// Whether the slot's spending must be reported now: to get more tokens, or because unreported spending would delay
    /// the refill of a small bucket.
    pub(super) fn is_due(&self, now_us: u64, pace: RefreshSettings) -> bool {
        let unreported = self.unreported();
        let late = self.is_late(now_us, pace);
        self.must_report_closes()
            || self.has_quota_news()
            || (late && !(self.closes.is_empty() && self.in_flight.is_empty()))
            || (unreported > 0 && (unreported >= self.much() || late))
    }

    fn has_quota_news(&self) -> bool {
        self.quota.as_ref().is_some_and(|quota| quota.has_news()) || self.has_book_news()
    }

    /// Whether closes must be reported at once, because other nodes are waiting or no renewal will follow. Otherwise
    /// they go with the next renewal.
    fn must_report_closes(&self) -> bool {
        self.has_unreported_closes() && (self.is_tight || self.hurries || self.slot.holdings.load().is_empty())
    }

    /// Whether there is a close, a hold or a finished call that the cluster does not know of yet.
    fn has_unreported_closes(&self) -> bool {
        let is_news = |it: &InFlight| !it.is_known || !it.is_open();
        !self.closes.is_empty() || self.in_flight.iter().any(is_news)
    }

    /// Whether calls have returned tokens to a closed allowance since its last report.
    pub(super) fn has_unreported_returns(&self) -> bool {
        self.in_flight.iter().any(|it| it.kept() < it.known_kept)
    }

    fn unreported(&self) -> u64 {
        self.slot.holdings.load().iter().map(|holding| holding.unreported()).fold(0, u64::saturating_add)
    }

    /// The unreported spending that triggers an immediate report, because other nodes may be waiting for its refill.
    fn much(&self) -> u64 {
        let burst = self.slot.burst.load(Ordering::Relaxed);
        if self.is_tight { burst / 16 } else { burst / 4 }.max(1)
    }

    /// The slot's pending reports, closes first. They are cumulative, and repeated until answered.
    pub(super) fn reports(&mut self, now_us: u64) -> Vec<Spent> {
        // Close used-up allowances now instead of waiting for their expiry.
        self.close(|holding| holding.spent() >= holding.granted);
        // Before a top-up, a remainder that is too small for a request goes back too.
        let least = if self.is_top_up_due(now_us) { self.one_request.max(1) } else { 1 };
        self.close_standing(|holding| holding.granted.saturating_sub(holding.spent()) < least);
        self.note_stops(now_us);
        self.end_in_flight(false);
        let in_flight = self.in_flight.iter().flat_map(|it| {
            let (allowance, spent) = (it.holding.allowance, it.holding.spent());
            [Spent { allowance, spent, close: false }, Spent::hold(allowance, it.kept())]
        });
        let closed =
            self.closes.iter().map(|(allowance, spent)| Spent { allowance: *allowance, spent: *spent, close: true });
        let open = self.slot.holdings.load_full();
        let standing = self.slot.standing.load_full();
        let open = open
            .iter()
            .chain(standing.iter())
            .filter(|holding| holding.deadline_us > now_us && holding.unreported() > 0)
            .map(|holding| Spent { allowance: holding.allowance, spent: holding.report(), close: false });
        let of_quota = self.quota.iter().flat_map(|quota| quota.reports());
        let spending: Vec<Spent> = closed.chain(of_quota).chain(in_flight).chain(open).collect();
        let first = self.book_reports(&spending, now_us);
        if first.is_empty() { spending } else { [first, spending].concat() }
    }

    pub(super) fn was_reported(&mut self, report: &Spent) {
        if let Some(quota) = &mut self.quota {
            quota.was_reported(report);
        }
        self.book_was_reported(report.meaning());
        match report.meaning() {
            BucketReport::Used { allowance, spent } => {
                let (holdings, standing) = (self.slot.holdings.load(), self.slot.standing.load());
                let closed = self.in_flight.iter().map(|it| &it.holding);
                if let Some(holding) =
                    holdings.iter().chain(standing.iter()).chain(closed).find(|it| it.allowance == allowance)
                {
                    holding.reported.fetch_max(spent, Ordering::Relaxed);
                }
                return;
            }
            BucketReport::Closed { allowance, .. } => self.closes.retain(|(closed, _)| *closed != allowance),
            BucketReport::Held { allowance, kept } => {
                let held = self.in_flight.iter_mut().filter(|it| it.holding.allowance == allowance);
                held.for_each(|it| (it.is_known, it.known_kept) = (true, kept));
            }
            BucketReport::NoShare => self.disown_us = None,
            BucketReport::Quota(_)
            | BucketReport::Plan(_)
            | BucketReport::Use(_)
            | BucketReport::Stopped { .. }
            | BucketReport::Crowd(_)
            | BucketReport::Places(_) => {
                return;
            }
        }
        self.hurries &= self.has_unreported_closes();
    }

    pub(super) fn hold(&mut self, allowance: AllowanceId, amount: u64, deadline_us: u64, now_us: u64) {
        let holding = Arc::new(Holding::new(Arc::downgrade(&self.slot), allowance, amount, now_us, deadline_us));
        self.slot.pay_from(&holding);
        let mut holdings = self.slot.holdings.load_full().as_ref().clone();
        let place = holdings.partition_point(|there| there.deadline_us <= deadline_us);
        holdings.insert(place, holding);
        self.slot.holdings.store(Arc::new(holdings));
        self.received = self.received.saturating_add(amount);
        self.used_us = now_us;
    }

    /// Records the reply to a request for this bucket. Call it after all the reply's grants are installed.
    pub(super) fn was_answered(&mut self, now_us: u64, pace: RefreshSettings) {
        if self.asked > 0 {
            self.is_tight = self.received < self.asked;
            let stock = self.received.saturating_add(self.slot.left.load(Ordering::Relaxed));
            self.is_stocked = stock.saturating_mul(3) > self.slot.burst.load(Ordering::Relaxed);
            self.topped_up = self.slot.remaining(now_us.saturating_add(pace.election_us));
        }
        self.asked = 0;
        self.plan_top_up(now_us);
    }

    /// Whether the account can be removed: it holds nothing, has nothing to report, and was not used recently.
    pub(super) fn is_over(&self, now_us: u64, pace: RefreshSettings) -> bool {
        let kept_us = if self.slot.owed() > 0 { OWED_US } else { pace.idle_us.saturating_mul(2) };
        let used = now_us.saturating_sub(self.used_us) < kept_us;
        // The slot has another owner: a worker that is about to spend, a request that waits, or a call in flight that
        // may come to owe tokens. Such a call refers to the slot weakly, through its holding.
        let held = Arc::weak_count(&self.slot) > 0 || Arc::strong_count(&self.slot) > 1;
        let holds =
            !self.slot.holdings.load().is_empty() || self.slot.has_share() || self.next_quota_check_us(pace).is_some();
        !used
            && !held
            && !holds
            && self.closes.is_empty()
            && self.in_flight.is_empty()
            && self.disown_us.is_none()
            && !self.has_book_news()
            && self.next_uncovered_us().is_none()
            && self.next_place_check_us(pace).is_none()
    }

    /// When to check the account next.
    pub(super) fn next_check_us(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        if self.must_report_closes() || self.has_book_news() {
            return now_us.saturating_add(1);
        }
        let next_us = match self.next_quota_check_us(pace).map(|due_us| due_us.max(now_us.saturating_add(1))) {
            Some(due_us) if self.slot.holdings.load().is_empty() => due_us,
            due_us => self.next_token_check_us(now_us, pace).min(due_us.unwrap_or(u64::MAX)),
        };
        let others_us =
            self.next_uncovered_us().into_iter().chain(self.next_place_check_us(pace)).chain(self.disown_us);
        let next_us = others_us.map(|due_us| due_us.max(now_us.saturating_add(1))).fold(next_us, u64::min);
        // Check again soon: calls in flight may have ended, and the holds of the others must be renewed.
        if self.in_flight.is_empty() { next_us } else { next_us.min(now_us.saturating_add(pace.return_us.max(1))) }
    }

    fn next_place_check_us(&self, pace: RefreshSettings) -> Option<u64> {
        self.slot.places.get()?.next_check_us(pace)
    }

    fn next_token_check_us(&self, now_us: u64, pace: RefreshSettings) -> u64 {
        let holdings = self.slot.holdings.load();
        if let Some(share) = self.slot.share.load().as_ref()
            && holdings.is_empty()
            && self.closes.is_empty()
        {
            let check_us = (pace.share_idle_us / SHARE_CHECKS_PER_IDLE).max(1);
            let together_us = now_us.saturating_add(1).next_multiple_of(check_us);
            return together_us.min(share.deadline_us.saturating_sub(pace.return_us)).max(now_us.saturating_add(1));
        }
        if holdings.is_empty() {
            let forgotten_us = self.used_us.saturating_add(pace.idle_us.saturating_mul(2));
            return if forgotten_us > now_us { forgotten_us } else { now_us.saturating_add(UNUSED_SLOT_CHECK_US) };
        }
        let mut next_us = now_us.saturating_add(CHECK_INTERVAL_US).min(self.used_us.saturating_add(pace.idle_us));
        if self.demand > 0 {
            // Assuming twice the measured demand, find when the slot must request more or report its spending.
            let lasting = self.slot.remaining(now_us.saturating_add(pace.election_us));
            let until_dry = lasting.saturating_sub(self.enough(pace));
            let until_much = self.much().saturating_sub(self.unreported());
            let tokens = u128::from(until_dry.min(until_much));
            let span_us = u64::try_from(tokens * 500_000 / u128::from(self.demand)).unwrap_or(u64::MAX);
            next_us = next_us.min(now_us.saturating_add(span_us));
        }
        let ends_us = holdings.first().map_or(u64::MAX, |one| one.deadline_us.saturating_sub(pace.return_us));
        next_us.min(ends_us).max(now_us.saturating_add(pace.cycle_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Name, allowance::BucketId};

    #[test]
    fn demand_expires_when_requests_stop_even_if_grants_arrive() {
        let pace = RefreshSettings {
            cycle_us: 5_000,
            renew_us: 1_000_000,
            election_us: 500_000,
            idle_us: 500_000,
            patience_us: 2_000_000,
            return_us: 200_000,
            share_idle_us: 300_000_000,
        };
        let bucket = BucketId { limit: Name::new("l").unwrap(), subject: b"anna".as_slice().into() };
        let slot = Arc::new(Slot::new(1, bucket, 100_000, Arc::default()));
        let mut account = Account::new(Arc::clone(&slot), EnforcedLevel::default(), 0);
        account.hold(1, 1_000, 2_000_000, 0);
        let parts = [(slot, 1)];
        for _ in 0..500 {
            super::super::admit(&parts, 10);
        }
        account.check(100_000, pace);
        assert!(account.ahead(100_000, pace) > 0);
        account.hold(2, 9_000, 2_000_000, 500_000);
        account.check(599_999, pace);
        assert!(account.demand > 0);
        account.check(600_000, pace);
        assert_eq!(account.ahead(600_000, pace), 0);
        assert_eq!(account.closes, [], "held a while yet");
        account.check(1_000_000, pace);
        assert_eq!(account.closes, [(1, 500), (2, 0)]);
    }
}
