//! The ledger in a restore: it is taken whole from one state, and then learns that no old node can report any more.

use super::{
    AccountNotes, BookStep, Bookkeeper, UsageLedger,
    account::{Counting, UsageAccount},
    booked::BookedAccount,
    first_of,
    legacy::{self, CountedAccount},
    notes::ClosedBalance,
    period::{PeriodEnd, PeriodTerms},
    record::{UsageFigures, figure, tokens},
};
use crate::{
    Feature,
    adjustment::{Adjustment, GRANT_ID_KEPT_MS, LostOrder},
    allowance::BucketId,
    bucket::AllowanceId,
    cap::LIMIT_TOKENS_MAX,
    lineage::Lineage,
    name::Name,
    registry::Registry,
    resource::Kind,
    state::State,
    team::{TeamItem, deletion},
    time::Wall,
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

type LostOrders = BTreeMap<BucketId, Vec<LostOrder>>;

impl State {
    /// For a restore: takes over the ledger of a later state of the same cluster, with its balances, grants and
    /// orders. Call it before the restore is applied. Returns `false`, and changes nothing, if that ledger does not
    /// continue this one.
    ///
    /// `deleted` says when the later state deleted consumers of this one. What their namesakes have is not theirs.
    pub fn take_ledger(&mut self, later: &Self, deleted: &BTreeMap<Name, Wall>) -> bool {
        let theirs = &later.buckets.ledger;
        let has_ledger = |state: &Self| state.registry.has(Feature::UsageLedger);
        if !has_ledger(self) || !has_ledger(later) || !later.continues_ledger_of(self) || theirs.is_importing() {
            return false;
        }
        if later.registry.has(Feature::TeamPayers) {
            self.registry.name_team_payers();
        }
        let clusters = theirs.counters.earlier_clusters.iter().copied();
        let last = (later.registry.cluster, theirs.counters.next_record);
        let clusters: Vec<_> = clusters.chain((last.0 != self.registry.cluster).then_some(last)).collect();
        let earlier = std::mem::replace(&mut self.buckets.ledger, theirs.clone());
        self.buckets.ledger.counters.earlier_clusters = clusters;
        self.buckets.usage.histories.clear();
        self.take_accounts(later, &earlier, deleted);
        let lost = self.take_orders(later, &earlier, deleted);
        if self.registry.has(Feature::Accounts) {
            self.note_lost_orders(lost, later.at.wall);
        }
        self.take_teams_of_records(&later.registry);
        true
    }

    /// A recovery keeps the cluster's id, so the id does not tell it from old nodes that have run on. Their ledger lacks
    /// everything since the recovery, and also the record numbers that it skipped.
    fn continues_ledger_of(&self, earlier: &Self) -> bool {
        let (cluster, clusters) = (earlier.registry.cluster, &self.buckets.ledger.counters.earlier_clusters);
        let [own, theirs] = [self, earlier].map(|state| Lineage::of(&state.registry).skipped_records);
        (self.registry.cluster == cluster || clusters.iter().any(|(known, _)| *known == cluster))
            && theirs.last().is_none_or(|skipped| own.contains(skipped))
    }

    /// Takes over the balances and grants of `later`. `earlier` is the ledger that this state had before. Returns the orders
    /// whose consumer, limit or unit this state lacks.
    fn take_orders(&mut self, later: &Self, earlier: &UsageLedger, deleted: &BTreeMap<Name, Wall>) -> LostOrders {
        let with_credit = self.registry.adjustments.iter().filter(|(_, it)| it.credit > 0).map(|(id, _)| id);
        let mut with_credit: BTreeSet<BucketId> = with_credit.collect();
        let (reopened, mut lost) = self.reopen_balances(later, earlier, deleted);
        let (revision, registry) = (self.registry.revision, &mut self.registry);
        for (id, adjustment) in later.registry.adjustments.iter() {
            if registry.takes_grants_of(&later.registry, &id, deleted) {
                registry.adjustments.take_grants(&id, adjustment, revision);
            }
            if registry.has_payer_of(&later.registry, (&id, adjustment), deleted)
                && !reopened.contains(&id)
                && registry.adjustments.take_credit(&id, adjustment, revision)
            {
                with_credit.remove(&id);
            } else {
                let orders = adjustment.spent_orders(later.credit_left(&id));
                lost.entry(id).or_default().extend(orders);
            }
        }
        // The later state has deleted these balances below `Feature::ClosedBalances`, or too long ago.
        for id in with_credit.difference(&reopened) {
            let consumer = registry.adjustments.get(&id.limit, &id.subject).and_then(|it| it.consumer.as_ref());
            let end = consumer.and_then(|name| deleted.get(name)).copied().unwrap_or(Wall(u64::MAX));
            let spent = later.buckets.ledger.credit_spent_since(earlier, id, end);
            registry.adjustments.spend_credit(id, spent, self.at.wall);
        }
        lost
    }

    /// Returns to each subject the first balance that `later` has deleted, as it was then. The result has these subjects,
    /// and the orders of the other deleted balances.
    fn reopen_balances(
        &mut self,
        later: &Self,
        earlier: &UsageLedger,
        deleted: &BTreeMap<Name, Wall>,
    ) -> (BTreeSet<BucketId>, LostOrders) {
        let (mut reopened, mut lost, registry) = (BTreeSet::new(), LostOrders::new(), &mut self.registry);
        for (id, account) in &later.buckets.ledger.accounts {
            let closed = account.without_use().booked().into_iter().flat_map(|it| &it.notes.closed);
            for closed in closed.filter(|closed| !earlier.has_closed(id, closed)) {
                let mut adjustment = closed.adjustment();
                // A balance that was closed after its consumer's deletion is a namesake's.
                let is_own = |name: &Name| {
                    registry.consumers.contains_key(name) && deleted.get(name).is_none_or(|at| closed.at.0 <= *at)
                };
                let fits = registry.has_unit(&id.limit, closed.unit.as_ref())
                    && adjustment.consumer.as_ref().is_none_or(is_own);
                adjustment.credit = closed.left.saturating_add(self.buckets.ledger.lasting_credit_taken(id));
                if fits
                    && !reopened.contains(&**id)
                    && registry.adjustments.take_credit(id, &adjustment, registry.revision)
                {
                    reopened.insert(BucketId::clone(id));
                } else {
                    lost.entry(BucketId::clone(id)).or_default().extend(adjustment.spent_orders(closed.left));
                }
            }
        }
        (reopened, lost)
    }

    /// Ends the accounts of namesakes. With books, a consumer that this state lacks keeps its counts, because its
    /// sign-up will be repeated.
    fn take_accounts(&mut self, later: &Self, earlier: &UsageLedger, deleted: &BTreeMap<Name, Wall>) {
        for (id, before) in &later.buckets.ledger.accounts {
            let before = &*before.read();
            let keeps_book = before.booked().is_some() && self.registry.has(Feature::Accounts);
            let has_ended =
                |name: &Name| deleted.contains_key(name) || !(keeps_book || self.registry.consumers.contains_key(name));
            let mut account = match before.booked().filter(|_| !keeps_book) {
                Some(booked) => UsageAccount::Counted(Arc::new(CountedAccount::without_book(booked))),
                None => before.clone(),
            };
            if before.periods().consumer().is_some_and(has_ended) {
                account.end_for_restore(later);
            }
            account.periods_mut().forget_team_payer(&self.registry, id);
            if let UsageAccount::Booked(account) = &mut account
                && *account.notes != AccountNotes::default()
            {
                let notes = &mut Arc::make_mut(account).notes;
                // The others are reopened, or become lost orders.
                notes.closed.retain(|closed| earlier.has_closed(id, closed));
                // Nodes of an older release may join the restored cluster, and could not read them.
                notes.take_backs.retain(|_| self.registry.has(Feature::AuditedTakeBacks));
            }
            if account != *before {
                self.buckets.ledger.put(id, Some(before), Some(account));
            }
        }
    }

    /// Remembers the orders whose consumer, limit or unit this state lacks. A repeated order then adds what was unspent,
    /// and another customer of the same name gets nothing.
    fn note_lost_orders(&mut self, lost: LostOrders, now: Wall) {
        let ledger = &mut self.buckets.ledger;
        for (id, orders) in lost.into_iter().filter(|(_, orders)| !orders.is_empty()) {
            let before = ledger.account(&id).map(Cow::into_owned);
            let mut account = before.clone().unwrap_or_else(|| BookedAccount::default().into());
            if let UsageAccount::Booked(account) = &mut account {
                Arc::make_mut(account).spans.past.lost_orders = orders;
            }
            let periods = account.periods_mut();
            periods.kept_until = periods.kept_until.max(now.plus_ms(GRANT_ID_KEPT_MS));
            ledger.put(&ledger.known_id(&id).unwrap_or_else(|| Arc::new(id)), before.as_ref(), Some(account));
        }
    }

    /// For a restore that continues a quota: the subject's book has at least these counts. They can come from another
    /// state than the ledger. `withheld` includes what is carried.
    pub fn resume_account(&mut self, id: &BucketId, used: u64, withheld: u64) {
        if let Some(mut keeper) = Bookkeeper::with_accounts(&mut self.registry, &mut self.buckets, self.at) {
            keeper.edit(id, |keeper, account| {
                let carried = account.spans.book().carried;
                keeper.step(account, BookStep::Inherit(used, withheld.saturating_sub(carried)));
            });
        }
    }

    /// Gives the records of the limits that this state lacks to the teams that have them in `later`.
    fn take_teams_of_records(&mut self, later: &Registry) {
        let deleted = later.team_items.keys().filter_map(|item| match item {
            TeamItem::DeletedLimit(name) => Some(name),
            _ => None,
        });
        let registry = &mut self.registry;
        for name in later.documents_of(Kind::Limit).map(|(name, _)| name).chain(deleted) {
            if registry.has(Feature::Teams)
                && registry.document(Kind::Limit, name).is_none()
                && self.buckets.ledger.knows_limit(name)
            {
                deletion::release(registry, TeamItem::FormerLimit, name);
                let item = TeamItem::DeletedLimit(name.clone());
                match later.team_of_limit(name) {
                    Some(team) => registry.team_items.insert(item, team.clone()),
                    None => registry.team_items.remove(&item),
                };
            }
        }
    }

    /// For a restore that resets a quota: its windows count from 0 again. Their use stays in the ledger.
    pub fn restart_windows(&mut self, limit: &Name) {
        let accounts = self.buckets.ledger.accounts.range(first_of(limit)..).take_while(|(id, _)| id.limit == *limit);
        let counted =
            accounts.filter(|(_, it)| !matches!(it.without_use(), UsageAccount::Counted(it) if !it.has_counts()));
        let ids: Vec<BucketId> = counted.map(|(id, _)| BucketId::clone(id)).collect();
        if let Some(mut keeper) = Bookkeeper::of(&mut self.registry, &mut self.buckets, self.at) {
            for id in &ids {
                if keeper.keeps_books() {
                    keeper.edit(id, |keeper, account| keeper.step(account, BookStep::Reset));
                } else {
                    legacy::reset(&mut keeper, id);
                }
            }
        }
    }
}

impl Bookkeeper<'_> {
    /// Follows a restore. No node of the old cluster can report any more, and later use is unknown.
    pub(crate) fn restored(&mut self, old_cluster: [u8; 16], quotas_are_spent: bool) {
        self.buckets.ledger.restored_at = self.keeps_books().then_some(self.at.wall);
        let ledger = &mut self.buckets.ledger;
        ledger.counters.earlier_clusters.push((old_cluster, ledger.counters.next_record));
        for (id, before) in ledger.accounts.clone() {
            let before = before.read().into_owned();
            let mut account = before.clone();
            let periods = account.periods_mut().list.iter_mut();
            let lost = Vec::from_iter(periods.flat_map(|period| {
                period.restored_at = period.record.is_none().then_some(self.at.wall);
                period.write_off(usize::MAX)
            }));
            if let UsageAccount::Booked(account) = &mut account {
                let account = Arc::make_mut(account);
                account.spans.lose_all(&lost);
                self.fold(account);
                // This cluster may grant the ids of a survivor's allowances again.
                account.spans.forget_below(AllowanceId::MAX);
                account.notes.closed.iter_mut().for_each(|closed| closed.spendable_below = 0);
                account.notes.shrink();
            }
            self.buckets.ledger.put(&id, Some(&before), Some(account));
            if !self.keeps_books() {
                legacy::edit(self, &id, |keeper, account| keeper.end_other_window(&id, account));
                continue;
            }
            self.edit(&id, |keeper, account| {
                keeper.end_other_window(&id, account);
                let spans = &account.spans;
                if quotas_are_spent && spans.open.terms.window.is_some() {
                    let room = spans.book().room(&spans.open.terms).min(LIMIT_TOKENS_MAX);
                    keeper.step(account, BookStep::Inherit(0, room));
                }
            });
        }
    }

    /// The backup's limit may differ from the one under which a surviving node kept an account.
    fn end_other_window(&self, id: &BucketId, account: &mut dyn Counting) {
        let terms = account.terms(self, id);
        let is_alike = |it: &PeriodTerms, open: &PeriodTerms| {
            (it.labels.window, &it.labels.unit) == (open.labels.window, &open.labels.unit)
        };
        if let Some(open) =
            account.periods().open_mut().filter(|open| !terms.is_some_and(|it| is_alike(&it, &open.terms)))
        {
            open.end(self.at.wall, PeriodEnd::Edit);
        }
    }
}

impl UsageAccount {
    /// Ends an account whose consumer's balance is not restored.
    fn end_for_restore(&mut self, later: &State) {
        match self {
            Self::Booked(account) => {
                let account = Arc::make_mut(account);
                account.periods.end_with_consumer(later.at.wall);
                account.post(|spans| spans.step(BookStep::Deletion, later.buckets.next_allowance, later.at.wall));
            }
            Self::Counted(account) => Arc::make_mut(account).end_without_balance(later.at.wall),
        }
    }
}

impl Registry {
    /// Whether a restore of this registry takes a subject's grants from `later`, if it takes that state's ledger. See
    /// [`State::take_ledger`] for `deleted`.
    #[must_use]
    pub fn takes_grants_of(&self, later: &Self, id: &BucketId, deleted: &BTreeMap<Name, Wall>) -> bool {
        let limits = self.limits.get(&id.limit).zip(later.limits.get(&id.limit));
        let theirs = later.adjustments.get(&id.limit, &id.subject).filter(|it| it.has_grants());
        self.has(Feature::Accounts)
            && limits.is_some_and(|(own, theirs)| own.rule.is_like(&theirs.rule))
            && theirs.is_some_and(|theirs| self.has_payer_of(later, (id, theirs), deleted))
    }

    /// Whether this registry has the limit, the unit and the consumer of an adjustment of `later`.
    fn has_payer_of(
        &self,
        later: &Self,
        (id, adjustment): (&BucketId, &Adjustment),
        deleted: &BTreeMap<Name, Wall>,
    ) -> bool {
        let is_kept = |name: &Name| self.consumers.contains_key(name) && !deleted.contains_key(name);
        self.has_unit(&id.limit, later.terms_of(&id.limit).unit.as_ref())
            && later.payer_of(&id.limit, &id.subject, adjustment).is_none_or(is_kept)
    }

    fn has_unit(&self, limit: &Name, unit: Option<&Name>) -> bool {
        self.limit_terms.get(limit).is_some_and(|terms| terms.unit.as_ref() == unit)
    }
}

impl UsageLedger {
    fn has_closed(&self, id: &BucketId, closed: &ClosedBalance) -> bool {
        let account = self.account_without_use(id).and_then(UsageAccount::booked);
        account.is_some_and(|it| it.notes.closed.iter().any(|known| known.at == closed.at))
    }

    /// Like [`Self::credit_taken`], once the account has followed a deletion of its limit.
    fn lasting_credit_taken(&self, id: &BucketId) -> u64 {
        let deleted = self.marks.get(&id.limit).map_or(0, |marks| marks.deleted);
        let is_deleted =
            self.account_without_use(id).and_then(UsageAccount::booked).is_some_and(|it| it.spans.edits < deleted);
        if is_deleted { 0 } else { self.credit_taken(id) }
    }

    /// The credit that a subject has spent up to `end`, beyond what the registry of the `earlier` ledger has deducted. It
    /// is in a new record or in an open period.
    fn credit_spent_since(&self, earlier: &Self, id: &BucketId, end: Wall) -> u64 {
        let records = self.records.of(id).filter(|it| it.number >= earlier.counters.next_record && it.until <= end);
        let recorded: i64 = records.map(|it| credit_in(it.figures)).sum();
        let before = earlier.deducted_unwritten(id, Wall(u64::MAX));
        tokens(recorded.saturating_add(self.deducted_unwritten(id, end)).saturating_sub(before))
    }

    /// The credit up to `end` that no record has yet, less what the registry has yet to deduct.
    fn deducted_unwritten(&self, id: &BucketId, end: Wall) -> i64 {
        let Some(account) = self.account(id) else { return 0 };
        let undeducted = match &*account {
            UsageAccount::Booked(it) if end == Wall(u64::MAX) => it.spans.book().credit,
            UsageAccount::Booked(_) => 0,
            UsageAccount::Counted(it) => {
                it.credit_by_period().filter(|(it, _)| it.until() <= end).map(|it| it.1).fold(0, u64::saturating_add)
            }
        };
        let periods = account.periods().list.iter().filter(|period| period.until() <= end);
        periods.map(|it| credit_in(it.unwritten)).fold(-figure(undeducted), i64::saturating_add)
    }
}

const fn credit_in(figures: UsageFigures) -> i64 {
    figures.credit_used.saturating_add(figures.credit_estimated)
}
