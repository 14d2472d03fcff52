//! The one door to an account. It chooses how the account counts, and converts it after an upgrade.
//!
//! INVARIANT: only this file and `restore` know `legacy` (`tests/tidy`). All others can assume a book.

pub use super::legacy::AccountLayout;

use super::{
    AccountNotes, Bookkeeper, UsageLedger,
    booked::BookedAccount,
    keeper::KEPT_MIN_MS,
    legacy::{self, CountedAccount},
    period::{AccountPeriods, BookedAllowance, Period, PeriodTerms},
};
use crate::{
    Feature,
    adjustment::LimitAdjustment,
    allowance::{BucketId, Buckets},
    apply::Effect,
    billing_record::BillingRecord,
    bucket::{AllowanceId, Bucket},
    command::Actor,
    name::Name,
    outcome::ProposalRejection,
    plan::{LimitSource, SubjectLimit},
    registry::Registry,
    time::{At, Wall},
};
use std::sync::Arc;

/// What can still change of one subject's use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UsageAccount {
    Booked(Arc<BookedAccount>),
    /// Below [`Feature::Accounts`], and until its first change after the upgrade.
    Counted(Arc<CountedAccount>),
}

/// What the nodes' reports need of an account. Which period a report belongs to is the same for both kinds.
pub(super) trait Counting {
    fn periods(&mut self) -> &mut AccountPeriods;

    /// What applies to the subject now; `None` unless its limit is a quota.
    fn terms(&self, keeper: &Bookkeeper<'_>, id: &BucketId) -> Option<PeriodTerms>;

    /// The index of the period to which new use belongs, which this opens if needed. `None` unless the limit is a quota.
    fn open(&mut self, keeper: &mut Bookkeeper<'_>, id: &BucketId) -> Option<usize>;

    /// Adds a period that has ended, before all others.
    fn add_past(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, period: Period);

    /// Adds a new allowance to the period at `place`.
    fn add_allowance(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, place: usize, allowance: BookedAllowance);

    /// Books the measured and the estimated use that are `new` in a report on an allowance of the period at `place`.
    fn add_reported(
        &mut self,
        keeper: &mut Bookkeeper<'_>,
        id: &BucketId,
        from: (usize, BookedAllowance),
        new: (u64, u64),
    );

    /// Notes that calls in flight still have tokens of an allowance.
    fn hold(&mut self, _: &Bookkeeper<'_>, _: AllowanceId) {}

    /// Books measured use and unconfirmed tokens that no allowance covers, for the period at `place`.
    fn add_uncovered(&mut self, keeper: &Bookkeeper<'_>, id: &BucketId, place: usize, new: (u64, u64));
}

impl Bookkeeper<'_> {
    /// Changes an account with a book. Only with [`Feature::Accounts`].
    pub(super) fn edit<T>(&mut self, id: &BucketId, change: impl FnOnce(&mut Self, &mut BookedAccount) -> T) -> T {
        let (id, before) = self.find(id);
        let mut account = match &before {
            Some(UsageAccount::Booked(account)) => {
                let mut account = BookedAccount::clone(account);
                self.end_periods(&id, &mut account.periods);
                account.periods.name_team_payer(self.registry, &id);
                account
            }
            Some(UsageAccount::Counted(account)) => legacy::convert(self, &id, Some(account)),
            None if self.buckets.ledger.awaits_import(&id) => legacy::convert(self, &id, None),
            None => self.new_account(&id),
        };
        let result = self.change_book(&id, &mut account, change);
        self.mark_imported(&id, &mut account.periods);
        self.store(&id, before.as_ref(), account);
        result
    }

    /// Changes an account at any feature level.
    pub(super) fn edit_any(&mut self, id: &BucketId, change: impl FnOnce(&mut Self, &mut dyn Counting)) {
        if self.keeps_books() {
            self.edit(id, |keeper, account| change(keeper, account));
        } else {
            legacy::edit(self, id, |keeper, account| change(keeper, account));
        }
    }

    /// Brings an account up to date.
    pub(super) fn touch(&mut self, id: &BucketId) {
        self.edit_any(id, |_, _| ());
    }

    /// Must precede a grant. A book needs nothing, because the bucket reads it as if it were up to date.
    pub(super) fn prepare_grant(&mut self, id: &BucketId) {
        let ledger = &self.buckets.ledger;
        if !self.keeps_books() {
            legacy::prepare(self, id);
        } else if (ledger.without_book > 0 || ledger.is_importing())
            && ledger.account_without_use(id).map_or_else(|| ledger.awaits_import(id), |it| it.booked().is_none())
        {
            self.touch(id);
        }
    }

    /// Follows the creation or the deletion of a consumer.
    pub(super) fn follow_consumer(&mut self, name: &Name, before: &Registry) {
        match (self.keeps_books(), self.registry.consumers.contains_key(name)) {
            // A new member can change the plan of a shared account.
            (true, true) => self.accounts_of(name, before).iter().for_each(|id| self.follow_plan(id)),
            (true, false) => self.end_payer(name, before),
            (false, true) => legacy::follow_sign_up(self, name),
            (false, false) => legacy::follow_deletion(self, name, before),
        }
    }

    /// Starts to turn the usage history into records.
    pub(super) fn begin_import(&mut self) {
        self.buckets.ledger.counters.importing = Some(super::first_of(&Name::least()));
        self.continue_import(crate::cap::CROWDED_SWEEP_PER_ENTRY_MAX);
    }

    /// Imports up to `most` subjects.
    pub(crate) fn continue_import(&mut self, most: usize) {
        legacy::import_next(self, most);
    }

    /// The ledger's copy of an id, and the stored account.
    pub(super) fn find(&self, id: &BucketId) -> (Arc<BucketId>, Option<UsageAccount>) {
        let ledger = &self.buckets.ledger;
        match ledger.accounts.get_key_value(id) {
            Some((id, account)) => (Arc::clone(id), Some(account.read().into_owned())),
            None => {
                let known = ledger.records.subjects.get_key_value(id).map(|(id, _)| Arc::clone(id));
                (known.unwrap_or_else(|| Arc::new(self.registry.shared_id(id))), None)
            }
        }
    }

    /// Keeps an account that the import has not reached. It is the only sign that its subject is imported.
    pub(super) fn mark_imported(&self, id: &BucketId, periods: &mut AccountPeriods) {
        if self.buckets.ledger.counters.importing.as_ref().is_some_and(|next| next <= id) {
            periods.kept_until = periods.kept_until.max(self.at.wall.plus_ms(KEPT_MIN_MS));
        }
    }
}

/// Carries out an operator's change for one subject.
pub(crate) fn adjust(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    (by, wanted): (&Actor, &LimitAdjustment),
) -> Result<Effect, ProposalRejection> {
    match Bookkeeper::with_accounts(registry, buckets, at) {
        Some(mut keeper) => keeper.adjust(by, wanted),
        None => legacy::adjust(registry, buckets, at, wanted),
    }
}

/// Makes a subject's unconfirmed tokens available, and returns their number.
pub(crate) fn forgive(registry: &mut Registry, buckets: &mut Buckets, at: At, id: &BucketId) -> u64 {
    match Bookkeeper::with_accounts(registry, buckets, at) {
        Some(mut keeper) => keeper.forgive(id),
        None => legacy::forgive(registry, buckets, at, id),
    }
}

impl Buckets {
    /// Adjusts a subject's amount by what only the ledger knows. `bucket` is its stored bucket.
    pub(crate) fn consult_ledger(
        &self,
        limits: &impl LimitSource,
        (id, bucket): (&BucketId, Option<&Bucket>),
        subject: &mut SubjectLimit,
        now: Wall,
    ) {
        match subject.limit.rule.window().and_then(|_| self.ledger.account(id)).as_deref() {
            Some(UsageAccount::Booked(account)) => {
                let Some(registry) = limits.with_accounts() else { return };
                self.consult_book(registry, (id, bucket, account), subject, now);
            }
            Some(UsageAccount::Counted(account)) => account.adapt(bucket, subject, now),
            None => {}
        }
    }
}

impl UsageLedger {
    /// A subject's measured and estimated use of the window that ends at `end`, since its last reset.
    #[must_use]
    pub fn counted(&self, id: &BucketId, end: Wall) -> Option<u64> {
        match self.account(id).as_deref() {
            Some(UsageAccount::Booked(it)) => {
                Some(if it.spans.open.terms.end == end { it.spans.book().count.used } else { 0 })
            }
            Some(UsageAccount::Counted(it)) => Some(it.total(end)),
            None => (!self.awaits_import(id)).then_some(0),
        }
    }

    /// The credit that a subject has taken, but that is not yet deducted in the registry.
    pub(crate) fn credit_taken(&self, id: &BucketId) -> u64 {
        self.account(id).map_or(0, |account| match &*account {
            UsageAccount::Booked(it) => it.spans.book().credit,
            UsageAccount::Counted(it) => it.credit_taken(),
        })
    }

    /// Whether accounts of a limit still wait for their book after an upgrade. A book is opened under the limit's present
    /// terms, so an edit of the limit must wait. Can iterate over all of its accounts, while they are being reviewed.
    #[must_use]
    pub fn is_opening_books(&self, registry: &Registry, limit: &Name) -> bool {
        let next = self.counters.reviewing.iter().find(|next| next.limit == *limit && registry.has(Feature::Accounts));
        next.is_some_and(|next| {
            let mut unseen = self.accounts.range(next.clone()..).take_while(|(id, _)| id.limit == *limit);
            unseen.any(|(_, account)| account.without_use().booked().is_none())
        })
    }
}

impl UsageAccount {
    pub(super) fn booked(&self) -> Option<&BookedAccount> {
        match self {
            Self::Booked(account) => Some(account),
            Self::Counted(_) => None,
        }
    }

    pub(super) fn periods(&self) -> &AccountPeriods {
        match self {
            Self::Booked(account) => &account.periods,
            Self::Counted(account) => &account.periods,
        }
    }

    pub(super) fn periods_mut(&mut self) -> &mut AccountPeriods {
        match self {
            Self::Booked(account) => &mut Arc::make_mut(account).periods,
            Self::Counted(account) => &mut Arc::make_mut(account).periods,
        }
    }

    /// When the account next changes by itself.
    pub(super) fn due(&self) -> Wall {
        match self {
            Self::Booked(account) => account.spans.due,
            Self::Counted(account) => account.due(),
        }
    }

    pub(super) fn to_record(&self) -> BillingRecord {
        match self {
            Self::Booked(it) => {
                let (layout, spans) = (Box::new(AccountLayout::from(&it.periods)), Box::new(it.spans.clone()));
                if *it.notes == AccountNotes::default() {
                    BillingRecord::BookedAccount(layout, spans)
                } else {
                    BillingRecord::NotedAccount(layout, spans, Box::new(AccountNotes::clone(&it.notes)))
                }
            }
            Self::Counted(it) => BillingRecord::Account(Box::new(AccountLayout::from(&**it))),
        }
    }

    /// `None` if the record is not that of an account.
    pub(super) fn of_record(record: BillingRecord) -> Option<Self> {
        Some(match record {
            BillingRecord::Account(layout) => Self::Counted(Arc::new((*layout).into())),
            BillingRecord::BookedAccount(layout, spans) => {
                BookedAccount { periods: (*layout).into(), spans: *spans, ..BookedAccount::default() }.into()
            }
            BillingRecord::NotedAccount(layout, spans, notes) => {
                BookedAccount { periods: (*layout).into(), spans: *spans, notes: (*notes).into() }.into()
            }
            _ => return None,
        })
    }
}

impl From<BookedAccount> for UsageAccount {
    fn from(account: BookedAccount) -> Self {
        Self::Booked(Arc::new(account))
    }
}
