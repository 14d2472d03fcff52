//! Reads an account under the present registry and time, without changing it.
//!
//! A limit can have a million accounts, so they follow edits and the ends of windows later. A reader takes the missing
//! steps on a copy, with the same code, and so never sees the difference.

use super::{
    UsageLedger,
    book::{AccountBook, BookStep, BookTerms, IDLE_WINDOWS_MAX},
    booked::BookedAccount,
    period::{AccountPeriods, Period},
    spans::AccountSpans,
};
use crate::{
    Feature,
    allowance::{BucketId, Buckets},
    bucket::{AllowanceId, Bucket},
    cap::LIMIT_TOKENS_MAX,
    limit::{Quota, Rule, Window},
    plan::{LimitSource, SubjectLimit},
    registry::Registry,
    time::{At, Wall},
};
use std::{borrow::Cow, ops::Range, sync::Arc};

/// What a bucket shows of its account: see [`Bucket::show`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuotaStanding {
    /// Its amount is `used` and what is left, or less if nothing is.
    pub(crate) rule: Quota,
    pub(crate) end: Wall,
    pub(crate) used: u64,
    pub(crate) carried: u64,
    /// The first allowance of the count.
    pub(crate) first: AllowanceId,
    /// Whether the subject's consumer is deleted. It then gets no tokens, which a namesake could spend.
    pub(crate) lacks_payer: bool,
    lost: u64,
    balance: u64,
    debt: u64,
    /// See [`AccountSpans::claims`].
    claims: (Range<AllowanceId>, u64),
    account: Arc<BookedAccount>,
}

/// What a quota that has denied a cost can still admit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaOutlook {
    /// Credit that is withheld for the calls of an earlier window, which the bucket does not list.
    pub pending: u64,
    /// The start and the room of the next two windows, if nothing more is used.
    pub windows: [(Wall, u64); 2],
}

/// All that an account follows.
pub(super) struct AccountSight<'a> {
    pub(super) registry: &'a Registry,
    pub(super) ledger: &'a UsageLedger,
    pub(super) id: &'a BucketId,
    /// As the registry has it; `None` if the limit is deleted.
    pub(super) subject: Option<&'a SubjectLimit>,
    /// The stored bucket.
    pub(super) bucket: Option<&'a Bucket>,
    /// The first allowance that the account does not have yet.
    pub(super) next: AllowanceId,
    pub(super) now: Wall,
}

impl Buckets {
    /// `None` unless the limit is a quota. Below [`crate::Feature::Accounts`], the rooms are upper bounds.
    #[must_use]
    pub fn outlook(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<QuotaOutlook> {
        let current = self.current_quota(limits, at, id)?;
        let (bucket, standing) = (&current.bucket, current.subject.standing.as_deref());
        let balance = || current.subject.credit.saturating_sub(self.ledger.credit_taken(id));
        let (mut start, balance, mut debt) =
            standing.map_or_else(|| (bucket.window_end(), balance(), 0), |it| (it.end, it.balance, it.debt));
        let mut next = || {
            let mut subject = limits.subject_limit(id, start, bucket.token_plan())?;
            let window = subject.limit.rule.window()?;
            subject.included = subject.prorated(window, start, start);
            let left = subject.included.saturating_add(balance).saturating_add(subject.overage);
            let room = (start, left.saturating_sub(debt));
            (start, debt) = (window.end(start), debt.saturating_sub(left));
            Some(room)
        };
        Some(QuotaOutlook { pending: standing.map_or(0, |it| it.claimed(bucket)), windows: [next()?, next()?] })
    }

    /// The allowances whose report is awaited without a time limit, because they may have spent credit. Their node is a
    /// member, and no later process of it has asked for tokens. Otherwise the credit could be spent twice.
    pub(super) fn awaited(
        &self,
        registry: &Registry,
        periods: &AccountPeriods,
        spans: &AccountSpans,
    ) -> Vec<AllowanceId> {
        if spans.past.ended.is_empty() || !registry.has(Feature::AwaitedCredit) || spans.book().balance == 0 {
            return Vec::new();
        }
        let may_report = |(node, process)| {
            registry.members.contains_key(&node) && self.sessions.get(&node).is_some_and(|it| it.incarnation == process)
        };
        let open = periods.allowances().filter(|it| it.left() > 0 && may_report(it.process));
        open.map(|it| it.id).filter(|id| !spans.is_forgiven(*id)).collect()
    }

    /// Gives a subject the amount and the figures of its book. `bucket` is its stored bucket.
    pub(super) fn consult_book(
        &self,
        registry: &Registry,
        (id, bucket, account): (&BucketId, Option<&Bucket>, &Arc<BookedAccount>),
        subject: &mut SubjectLimit,
        now: Wall,
    ) {
        let (ledger, next) = (&self.ledger, self.next_allowance);
        let spans = AccountSight { registry, ledger, id, subject: Some(subject), bucket, next, now }.followed(account);
        self.adopt_book(registry, (id, account, &spans), subject, now);
    }

    /// The same, given the account's spans after the steps that it has missed.
    pub(super) fn adopt_book(
        &self,
        registry: &Registry,
        (id, account, spans): (&BucketId, &Arc<BookedAccount>, &AccountSpans),
        subject: &mut SubjectLimit,
        now: Wall,
    ) {
        let (book, terms) = (spans.book(), &spans.open.terms);
        let Some(window) = terms.window else { return };
        subject.included = terms.amount.saturating_add(book.granted).min(LIMIT_TOKENS_MAX);
        subject.set_amount(subject.included);
        // A meter cannot count beyond its maximum, which must not become the ceiling of a subject that has none.
        let has_ceiling = terms.amount.max(terms.overage) < u64::MAX;
        let used = if has_ceiling { book.count.used } else { book.count.used.min(LIMIT_TOKENS_MAX / 2) };
        let most = if book.room(terms) > 0 { LIMIT_TOKENS_MAX } else { subject.limit.rule.burst() };
        let rule = Quota { amount: used.saturating_add(book.left(terms)).min(most), window };
        subject.limit.rule = Rule::Quota(rule);
        subject.standing = Some(Box::new(QuotaStanding {
            rule,
            end: terms.end,
            used,
            carried: book.carried,
            first: book.count.first,
            lacks_payer: account.periods.lacks_payer(registry, id),
            lost: book.count.lost,
            balance: book.balance,
            debt: book.debt(terms),
            claims: spans.claims(&book, &self.awaited(registry, &account.periods, spans), now),
            account: Arc::clone(account),
        }));
    }
}

impl QuotaStanding {
    /// The unconfirmed tokens beyond those of the bucket's own allowances.
    pub(crate) fn unlisted(&self, bucket: &Bucket) -> u64 {
        self.doubt(&(self.first..AllowanceId::MAX), bucket)
            .saturating_add(self.lost)
            .saturating_add(self.claimed(bucket))
    }

    /// See [`QuotaOutlook::pending`].
    pub(crate) fn claimed(&self, bucket: &Bucket) -> u64 {
        let (ids, balance) = &self.claims;
        self.doubt(ids, bucket).min(*balance)
    }

    fn doubt(&self, ids: &Range<AllowanceId>, bucket: &Bucket) -> u64 {
        let is_forgiven = |id| self.account.spans.is_forgiven(id);
        let counts = |id| ids.contains(&id) && !bucket.allowances().contains_key(&id) && !is_forgiven(id);
        self.account.periods.allowances().filter(|it| counts(it.id)).map(|it| it.left()).fold(0, u64::saturating_add)
    }
}

impl AccountSight<'_> {
    /// The spans of an account after the steps that it has missed.
    pub(super) fn followed<'s>(
        &self,
        BookedAccount { periods, spans, .. }: &'s BookedAccount,
    ) -> Cow<'s, AccountSpans> {
        let (next, now, mut spans) = (self.next, self.now, Cow::Borrowed(spans));
        // Otherwise a recreated limit would continue the counts and debts of the deleted one.
        if let Some(marks) = self.ledger.marks.get(&self.id.limit).filter(|marks| spans.edits < marks.deleted) {
            spans.to_mut().step_to(BookTerms::default(), BookStep::Deletion, next, now);
            spans.to_mut().edits = marks.edits;
        }
        // The registry has a copy of both figures. If that differs, something other than a step has replaced it.
        // Otherwise credit in tokens would still be spent after an edit of the unit to cents.
        let (credit, granted) = self.subject.map_or((0, 0), |it| (it.credit, it.granted));
        let book = spans.book();
        if book.balance.saturating_add(book.credit) != credit {
            spans.to_mut().step(BookStep::Credit(credit), next, now);
        }
        let terms = self.terms(periods.month_ended(now), self.running_window(periods, &book, &spans.open.terms));
        if terms != spans.open.terms {
            self.follow_terms(periods, spans.to_mut(), terms);
        }
        if granted != if matches!(spans, Cow::Owned(_)) { spans.book().granted } else { book.granted } {
            self.regrant(&book, granted).for_each(|step| spans.to_mut().step(step, next, now));
        }
        spans
    }

    /// The steps that give a book the registry's grants, after an edit or a restore. The registry's figure includes what
    /// was spent of grants that were taken back, which must not become available again. Otherwise a grant of 100, of which
    /// 30 were spent before its take-back, would give those 30 once more after a reset.
    fn regrant(&self, before: &AccountBook, granted: u64) -> impl Iterator<Item = BookStep> {
        let void = granted.min(before.granted).saturating_sub(before.renewable);
        let (granted, then) = if void == 0 || !self.registry.has(Feature::LastingTakeBacks) {
            (granted, None)
        } else if granted == before.granted {
            // The count begins again in another unit.
            (before.renewable, None)
        } else {
            (granted, Some(BookStep::TakeGrant(void, u64::MAX)))
        };
        std::iter::once(BookStep::Granted(granted)).chain(then)
    }

    fn follow_terms(&self, periods: &AccountPeriods, spans: &mut AccountSpans, terms: BookTerms) {
        let (next, now, old) = (self.next, self.now, spans.open.terms.clone());
        if let Some(window) = old.window.filter(|_| old.end <= now) {
            let mut later =
                if old.is_like(&terms) { terms.clone() } else { BookTerms { end: window.end(now), ..old.clone() } };
            let ends = std::iter::successors(Some(old.end), |end| Some(later.window?.end(*end))).skip(1);
            let idle = (1..=IDLE_WINDOWS_MAX).zip(ends).take_while(|(_, end)| *end <= now).last().map_or(0, |it| it.0);
            // Other terms would have brought the account here, so the idle windows had the old ones, unless prorated.
            // Otherwise an upgrade to 1,000 a day would let three idle days of 10 pay off a debt of 3,000.
            let last = Wall(old.end.0.saturating_sub(1));
            let was_whole = |it: &SubjectLimit| it.prorated(window, periods.month_ended(last), last) == it.included;
            if idle > 0 && self.registry.has(Feature::IdleDebts) && self.subject.is_some_and(was_whole) {
                (later.amount, later.overage) = (old.amount, old.overage);
            }
            spans.step_to(later, BookStep::WindowEnd(idle), next, now);
        }
        if terms != spans.open.terms {
            let step = if terms.is_same_window(&spans.open.terms) { BookStep::Terms } else { BookStep::Edit };
            spans.step_to(terms, step, next, now);
        }
        // A rate that becomes a quota must not admit its burst a second time.
        let rate = self.bucket.filter(|bucket| old.window.is_none() && !bucket.is_quota());
        if let Some((mut rate, subject)) = rate.cloned().zip(self.subject.filter(|it| !it.has_leftover)) {
            rate.refill(&subject.limit, At { tick: subject.limit.changed, wall: now });
            spans.step(BookStep::Inherit(rate.quota_use().used, 0), next, now);
        }
    }

    /// The window of `terms`, if it has use. It then keeps its end when the billing day changes. Otherwise a customer who
    /// has spent a month's quota could start the next month by moving its billing day to today.
    fn running_window(&self, periods: &AccountPeriods, book: &AccountBook, terms: &BookTerms) -> Option<Window> {
        let has_use = |it: &Period| it.terms.window_end == terms.end && !it.is_deleted() && it.has_use();
        terms.window.filter(|_| self.now < terms.end && (book.has_counts() || periods.list.iter().any(has_use)))
    }

    /// The subject's terms, in the `running` window if that is of the limit's kind. Its last month with use has `ended`.
    pub(super) fn terms(&self, ended: Wall, running: Option<Window>) -> BookTerms {
        let Some((subject, own)) = self.subject.and_then(|it| Some((it, it.limit.rule.window()?))) else {
            return BookTerms::default();
        };
        let window = running.filter(|it| it.calendar() == own.calendar()).unwrap_or(own);
        let included = subject.prorated(window, ended, self.now);
        let of_limit = self.registry.terms_of(&self.id.limit);
        BookTerms {
            window: Some(window),
            end: window.end(self.now),
            unit: of_limit.unit.clone(),
            amount: if subject.is_unlimited() { u64::MAX } else { included.saturating_sub(subject.granted) },
            overage: if subject.overage == LIMIT_TOKENS_MAX { u64::MAX } else { subject.overage },
            is_shadow: of_limit.is_shadow,
        }
    }
}

impl AccountBook {
    /// Whether the end of the window would clear anything but a debt.
    pub(super) const fn has_counts(&self) -> bool {
        self.count.used > 0 || self.count.lost > 0 || self.granted > 0 || self.credit > 0
    }
}

impl AccountPeriods {
    /// Whether the account has ended with a consumer that has no namesake yet. Otherwise a node that does not know of the
    /// deletion would spend the quota with which the namesake starts.
    pub(super) fn lacks_payer(&self, registry: &Registry, id: &BucketId) -> bool {
        self.list.last().is_some_and(|last| last.is_deleted() && last.terms.labels.consumer.is_some())
            && registry.terms_of(&id.limit).consumer_part.as_ref().is_some_and(|part| {
                !part.is_shared(&id.subject) && registry.sole_consumer(&id.limit, &id.subject).is_none()
            })
    }
}

impl SubjectLimit {
    /// The room in the subject's book, including the tokens that nodes hold. `None` if it has no book.
    #[must_use]
    pub fn room(&self) -> Option<u64> {
        self.standing.as_ref().map(|it| it.rule.amount.saturating_sub(it.used).saturating_sub(it.carried))
    }

    /// `included` for the window at `now`, which is short if the last month `ended` within it. Otherwise moving the
    /// billing day daily would give a month's quota daily.
    pub(super) fn prorated(&self, window: Window, ended: Wall, now: Wall) -> u64 {
        if !self.has_billing_days || window.calendar() != Window::Month || ended <= window.start(now) {
            return self.included;
        }
        let (start, end) = (window.start(now), window.end(now));
        let whole = u128::from(self.included.saturating_sub(self.granted));
        let (part, of) = (end.0.saturating_sub(ended.0), end.0.saturating_sub(start.0).max(1));
        u64::try_from((whole * u128::from(part)).div_ceil(of.into())).unwrap_or(0).saturating_add(self.granted)
    }
}
