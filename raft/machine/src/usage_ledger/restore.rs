//! The ledger in a restore: it is taken whole from one state, and then learns that no old node can report any more.

use super::{
    AccountSpans, BookStep, Bookkeeper,
    before_accounts::WindowCounts,
    first_of,
    period::{PeriodEnd, UsageAccount},
};
use crate::{
    Feature,
    adjustment::{GRANT_ID_KEPT_MS, LostOrder},
    allowance::BucketId,
    bucket::AllowanceId,
    cap::LIMIT_TOKENS_MAX,
    name::Name,
    registry::Registry,
    resource::Kind,
    state::State,
    team::{TeamItem, deletion},
    time::Wall,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl State {
    /// For a restore: takes over the ledger of a later state of the same cluster, with its balances and
    /// orders of credit. Call it before the restore is applied. Returns `false`, and changes nothing, if that ledger does not
    /// continue this one.
    ///
    /// `deleted` says when the later state deleted consumers of this one. What their namesakes have is not theirs.
    pub fn take_ledger(&mut self, later: &Self, deleted: &BTreeMap<Name, Wall>) -> bool {
        let (own, theirs) = (&self.buckets.ledger, &later.buckets.ledger);
        let has_ledger = |state: &Self| state.registry.has(Feature::UsageLedger);
        let continues = later.registry.cluster == self.registry.cluster
            || theirs.counters.earlier_clusters.iter().any(|(cluster, _)| *cluster == self.registry.cluster);
        if !has_ledger(self) || !has_ledger(later) || !continues || theirs.is_importing() {
            return false;
        }
        if later.registry.has(Feature::TeamPayers) {
            self.registry.name_team_payers();
        }
        let first = own.counters.next_record;
        let with_credit = self.registry.adjustments.iter().filter(|(_, it)| it.credit > 0).map(|(id, _)| id);
        let mut with_credit: BTreeSet<BucketId> = with_credit.collect();
        let consumers = self.registry.consumers.clone();
        let is_lost = |name: &Name| deleted.contains_key(name) || !consumers.contains_key(name);
        let mut lost = Vec::new();
        for (id, adjustment) in later.registry.adjustments.iter() {
            let (revision, registry) = (self.registry.revision, &mut self.registry);
            let unit = registry.limit_terms.get(&id.limit).map(|terms| &terms.unit);
            if unit == Some(&later.registry.terms_of(&id.limit).unit)
                && !later.registry.payer_of(&id.limit, &id.subject, adjustment).is_some_and(is_lost)
                && registry.adjustments.take_credit(&id, adjustment, revision)
            {
                with_credit.remove(&id);
            } else if registry.has(Feature::Accounts) {
                lost.push((adjustment.spent_orders(later.credit_left(&id)), id));
            }
        }
        // The later state has deleted these balances.
        for id in with_credit {
            // Credit that is taken is in a new record or in an open period, or was in one at the backup.
            let taken = |figures: super::UsageFigures| figures.credit_used.saturating_add(figures.credit_estimated);
            let consumer = self.registry.adjustments.get(&id.limit, &id.subject).and_then(|it| it.consumer.as_ref());
            let end = consumer.and_then(|name| deleted.get(name)).copied().unwrap_or(Wall(u64::MAX));
            let undeducted = |ledger: &super::UsageLedger, end: Wall| -> i64 {
                let periods = ledger.accounts.get(&id).into_iter().flat_map(|account| &account.periods);
                let periods = periods.filter(|period| period.until() <= end);
                let spans = ledger.accounts.get(&id).and_then(|it| it.spans.as_ref()).filter(|_| end == Wall(u64::MAX));
                let of_book = super::record::figure(spans.map_or(0, |spans| spans.book().credit));
                periods
                    .map(|it| taken(it.unwritten).saturating_sub(super::record::figure(it.counts.credit)))
                    .fold(-of_book, i64::saturating_add)
            };
            let records = theirs.records.of(&id).filter(|it| it.number >= first && it.until <= end);
            let recorded: i64 = records.map(|it| taken(it.figures)).sum();
            let spent =
                recorded.saturating_add(undeducted(theirs, end)).saturating_sub(undeducted(own, Wall(u64::MAX)));
            self.registry.adjustments.spend_credit(&id, super::record::tokens(spent), self.at.wall);
        }
        let clusters = theirs.counters.earlier_clusters.iter().copied();
        let last = (later.registry.cluster, theirs.counters.next_record);
        let clusters: Vec<_> = clusters.chain((last.0 != self.registry.cluster).then_some(last)).collect();
        self.take_late_use_of_grants(later, deleted);
        self.buckets.ledger = theirs.clone();
        self.buckets.ledger.counters.earlier_clusters = clusters;
        self.buckets.usage.histories.clear();
        self.take_accounts(later, deleted);
        self.note_lost_orders(lost, later.at.wall);
        self.take_teams_of_records(&later.registry);
        true
    }

    /// A take-back leaves what was spent of a grant. Reports that arrived after the backup can show that this was more.
    fn take_late_use_of_grants(&mut self, later: &Self, deleted: &BTreeMap<Name, Wall>) {
        let now = later.at.wall;
        for (id, theirs) in later.registry.adjustments.iter() {
            let Some(own) = self.registry.adjustments.get(&id.limit, &id.subject) else { continue };
            let void = own.void_grants(now);
            let is_namesake = own.consumer.as_ref().is_some_and(|name| deleted.contains_key(name));
            if is_namesake || void.is_empty() || void != theirs.void_grants(now) {
                continue;
            }
            let spent = |state: &Self| {
                let spans = state.buckets.ledger.accounts.get(&id)?.spans.as_ref()?;
                let book = spans.book();
                Some((book.granted.saturating_sub(book.renewable), spans.open.terms.end))
            };
            if let (Some((known, end)), Some((all, their_end))) = (spent(self), spent(later))
                && end == their_end
                && known < all
            {
                let (credit, granted) = (own.credit, own.granted_at(now).saturating_add(all - known));
                self.registry.adjustments.restate(&id, credit, (granted, end), self.at.wall);
            }
        }
    }

    /// Ends the accounts of namesakes. With books, a consumer that this state lacks keeps its counts, because its
    /// sign-up will be repeated.
    fn take_accounts(&mut self, later: &Self, deleted: &BTreeMap<Name, Wall>) {
        for (id, before) in &later.buckets.ledger.accounts {
            let keeps_book = before.spans.is_some() && self.registry.has(Feature::Accounts);
            let has_ended =
                |name: &Name| deleted.contains_key(name) || !(keeps_book || self.registry.consumers.contains_key(name));
            let mut account = UsageAccount::clone(before);
            if !keeps_book {
                account.close_book();
            }
            if before.consumer().is_some_and(has_ended) {
                account.end_with_consumer(later.at.wall);
                // The balance that this was taken from is not restored.
                account
                    .periods
                    .iter_mut()
                    .filter(|it| it.counts.credit > 0)
                    .for_each(|period| period.counts.credit = 0);
                account.post(|spans| spans.step(BookStep::Deletion, later.buckets.next_allowance, later.at.wall));
            }
            account.forget_team_payer(&self.registry, id);
            if account != **before {
                self.buckets.ledger.put(id, Some(before), Some(account.into()));
            }
        }
    }

    /// Remembers the orders whose consumer, limit or unit this state lacks. A repeated order then adds what was unspent,
    /// and another customer of the same name gets nothing.
    fn note_lost_orders(&mut self, lost: Vec<(Vec<LostOrder>, BucketId)>, now: Wall) {
        let ledger = &mut self.buckets.ledger;
        for (orders, id) in lost.into_iter().filter(|(orders, _)| !orders.is_empty()) {
            let before = ledger.accounts.get(&id).cloned();
            let new = || UsageAccount { spans: Some(Box::<AccountSpans>::default()), ..UsageAccount::default() };
            let mut account = before.as_deref().cloned().unwrap_or_else(new);
            account.post(|spans| spans.past.lost_orders = orders);
            account.kept_until = account.kept_until.max(now.plus_ms(GRANT_ID_KEPT_MS));
            ledger.put(&ledger.known_id(&id).unwrap_or_else(|| Arc::new(id)), before.as_deref(), Some(account.into()));
        }
    }

    /// For a restore that continues a quota: the subject's book has at least these counts. They can come from another
    /// state than the ledger. `withheld` includes what is carried.
    pub fn resume_account(&mut self, id: &BucketId, used: u64, withheld: u64) {
        if let Some(mut keeper) = Bookkeeper::with_accounts(&mut self.registry, &mut self.buckets, self.at) {
            keeper.edit(id, |keeper, account| {
                let carried = account.spans.as_ref().map_or(0, |spans| spans.book().carried);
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
        let counted = accounts.filter(|(_, it)| {
            it.spans.is_some() || it.periods.iter().any(|period| *period.counts != WindowCounts::default())
        });
        let ids: Vec<BucketId> = counted.map(|(id, _)| BucketId::clone(id)).collect();
        if let Some(mut keeper) = Bookkeeper::of(&mut self.registry, &mut self.buckets, self.at) {
            for id in &ids {
                if keeper.keeps_books() {
                    keeper.edit(id, |keeper, account| keeper.step(account, BookStep::Reset));
                } else {
                    keeper.reset(id);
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
            let mut account = (*before).clone();
            for period in &mut account.periods {
                period.write_off(usize::MAX, &mut account.spans);
                period.restored_at = Some(self.at.wall).filter(|_| period.record.is_none());
            }
            account.fold(self.at.wall);
            // This cluster may grant the ids of a survivor's allowances again.
            account.spans.iter_mut().for_each(|spans| spans.forget_below(AllowanceId::MAX));
            self.buckets.ledger.put(&id, Some(&before), Some(account.into()));
            self.edit(&id, |keeper, account| {
                // The backup's limit may differ from the one under which a surviving node kept this account.
                let terms = keeper.terms(&id, account);
                let is_alike = |it: &super::period::PeriodTerms, open: &super::period::PeriodTerms| {
                    (it.labels.window, &it.labels.unit) == (open.labels.window, &open.labels.unit)
                };
                if let Some(open) =
                    account.open_mut().filter(|open| !terms.is_some_and(|it| is_alike(&it, &open.terms)))
                {
                    open.end(keeper.at.wall, PeriodEnd::Edit);
                }
                if let Some(spans) =
                    account.spans.as_ref().filter(|it| quotas_are_spent && it.open.terms.window.is_some())
                {
                    let room = spans.book().room(&spans.open.terms).min(LIMIT_TOKENS_MAX);
                    keeper.step(account, BookStep::Inherit(0, room));
                }
            });
        }
    }
}
