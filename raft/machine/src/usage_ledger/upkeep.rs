//! What ends periods without a report: edits of limits and consumers, restores, and the passage of time.
//!
//! A limit can have a million subjects, so an edit only leaves a mark. Each account follows it when it is next used, or
//! when the following entries reach it.

use super::{
    Bookkeeper, first_of,
    keeper::kept_ms_of,
    period::{PeriodEnd, UsageAccount, WindowCounts},
};
use crate::{
    Feature,
    allowance::BucketId,
    name::Name,
    plan::{ConsumerPart, attribute_part},
    registry::Registry,
    resource::Kind,
    state::State,
    team::{TeamItem, deletion},
    time::Wall,
};
use imbl::ordmap::DiffItem;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// For this time after an edit that shortens the life of a limit's records, new ones get the longer life. An edit that is
/// a mistake is undone by then, and the use in between is still there for the next invoice.
const SECOND_THOUGHTS_MS: u64 = 24 * 3_600_000;

impl Bookkeeper<'_> {
    /// Ends the periods that a change of the registry has ended.
    pub(crate) fn follow(&mut self, before: &Registry) {
        if !before.has(Feature::UsageLedger) {
            self.begin_import();
            return;
        }
        let limits = self.registry.limits.clone();
        for difference in before.limits.diff(&limits) {
            if let DiffItem::Update { new: (name, _), .. } | DiffItem::Remove(name, _) = difference {
                self.follow_limit(name, before);
            }
        }
        let consumers = self.registry.consumers.clone();
        let changed = before.consumers.diff(&consumers).filter(|_| !self.buckets.ledger.accounts.is_empty());
        for difference in changed.collect::<Vec<_>>() {
            match difference {
                DiffItem::Update { old: (name, old), new: (_, new) } if old.attributes != new.attributes => {
                    self.accounts_of(name, before).iter().for_each(|id| self.follow_plan(id));
                }
                DiffItem::Remove(name, _) => self.follow_deletion(name, before),
                DiffItem::Add(name, _) => self.follow_sign_up(name),
                DiffItem::Update { .. } => {}
            }
        }
    }

    fn follow_limit(&mut self, name: &Name, before: &Registry) {
        let counts = |registry: &Registry| {
            let terms = registry.terms_of(name);
            (registry.limits.get(name).map(|limit| limit.rule.window()), terms.unit.clone(), terms.is_per_node)
        };
        let (ledger, now) = (&mut self.buckets.ledger, self.at.wall);
        if !ledger.knows(name) {
            return;
        }
        let marks = ledger.marks.entry(name.clone()).or_default();
        let kept = kept_ms_of(before, name);
        if kept > kept_ms_of(self.registry, name) && (kept >= marks.earlier_kept.0 || marks.earlier_kept.1 <= now) {
            marks.earlier_kept = (kept, now.plus_ms(SECOND_THOUGHTS_MS));
        }
        if counts(before) == counts(self.registry) {
            return;
        }
        (marks.edits, marks.edited_at) = (marks.edits.saturating_add(1), now);
        if !self.registry.limits.contains_key(name) {
            marks.deleted = marks.edits;
        }
        ledger.counters.reviewing.retain(|next| next.limit != *name);
        ledger.counters.reviewing.push(first_of(name));
    }

    fn follow_plan(&mut self, id: &BucketId) {
        self.edit(id, |keeper, account| {
            let plan = keeper.terms(id, account).map(|terms| terms.labels.plan.clone());
            if let Some(open) = account.open_mut().filter(|open| plan.is_some_and(|it| it != open.terms.labels.plan)) {
                open.end(keeper.at.wall, PeriodEnd::Regular);
            }
        });
    }

    /// Ends a deleted consumer's periods, and clears its counts, so that a namesake starts afresh.
    fn follow_deletion(&mut self, name: &Name, before: &Registry) {
        for id in self.accounts_of(name, before) {
            let is_own = self.edit(&id, |keeper, account| {
                let is_named = matches!(keeper.registry.terms_of(&id.limit).consumer_part, Some(ConsumerPart::Name(_)));
                let is_own = account.consumer() == Some(name) || (account.periods.is_empty() && is_named);
                if is_own {
                    account.end_with_consumer(keeper.at.wall);
                }
                is_own
            });
            if is_own {
                self.buckets.restart(&*self.registry, self.at, &id);
            } else {
                self.follow_plan(&id);
            }
        }
    }

    /// Gives a namesake its own billing day, and clears what nodes have obtained since the deletion. A new member
    /// can change the plan of a shared account.
    fn follow_sign_up(&mut self, name: &Name) {
        for id in self.accounts_of(name, self.registry) {
            if self.buckets.ledger.accounts.get(&id).is_some_and(|account| account.consumer() == Some(name)) {
                self.buckets.restart(&*self.registry, self.at, &id);
            } else if self.registry.has(crate::Feature::PlansOfNewMembers) {
                self.follow_plan(&id);
            }
        }
    }

    /// The accounts that a consumer has, or shares with others.
    fn accounts_of(&self, name: &Name, before: &Registry) -> BTreeSet<BucketId> {
        let ledger = &self.buckets.ledger;
        let indexed = ledger.by_consumer.range((name.clone(), Arc::new(first_of(&Name::least())))..);
        let mut ids: BTreeSet<BucketId> =
            indexed.take_while(|(of, _)| of == name).map(|(_, id)| BucketId::clone(id)).collect();
        // Steps from one limit that has accounts to the next.
        let mut next = ledger.accounts.get_min().map(|(id, _)| id.limit.clone());
        while let Some(limit) = next {
            let id = |subject: &[u8]| BucketId { limit: limit.clone(), subject: subject.into() };
            let mut subjects = vec![id(name.as_str().as_bytes())];
            if let Some(ConsumerPart::Attribute(_, attribute)) = &self.registry.terms_of(&limit).consumer_part {
                let versions =
                    [before, &*self.registry].into_iter().filter_map(|registry| registry.consumers.get(name));
                subjects.extend(versions.map(|consumer| id(attribute_part(consumer, attribute).as_bytes())));
            }
            ids.extend(subjects.into_iter().filter(|id| ledger.accounts.contains_key(id)));
            // Subjects are UTF-8, so none starts with this byte.
            next = ledger.accounts.range(id(&[0xff])..).map(|(id, _)| id.limit.clone()).find(|other| *other != limit);
        }
        ids
    }

    /// Sees to up to `most` accounts of each kind of waiting work.
    pub(crate) fn sweep(&mut self, most: usize) {
        let now = self.at.wall;
        let due = self.buckets.ledger.by_due.iter().take_while(|(due, _)| *due <= now).take(most);
        let mut ids: Vec<BucketId> = due.map(|(_, id)| BucketId::clone(id)).collect();
        let ledger = &mut self.buckets.ledger;
        if let Some(next) = ledger.counters.reviewing.pop() {
            let accounts = ledger.accounts.range(next.clone()..).map(|(id, _)| BucketId::clone(id));
            let mut unseen = accounts.take_while(|id| id.limit == next.limit);
            ids.extend(unseen.by_ref().take(most));
            ledger.counters.reviewing.extend(unseen.next());
        }
        ids.iter().for_each(|id| self.edit(id, |_, _| ()));
        self.continue_import(most);
        self.buckets.ledger.expire_records(now, most);
    }

    /// Follows a restore. No node of the old cluster can report any more, and later use is unknown.
    pub(crate) fn restored(&mut self, old_cluster: [u8; 16]) {
        let ledger = &mut self.buckets.ledger;
        ledger.counters.earlier_clusters.push((old_cluster, ledger.counters.next_record));
        for (id, before) in ledger.accounts.clone() {
            let mut account = (*before).clone();
            for period in &mut account.periods {
                period.write_off(usize::MAX);
                period.restored_at = Some(self.at.wall).filter(|_| period.record.is_none());
            }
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
            });
        }
    }
}

impl UsageAccount {
    /// Ends all periods, because their consumer no longer exists.
    fn end_with_consumer(&mut self, now: Wall) {
        for period in &mut self.periods {
            period.end(period.until().min(now), PeriodEnd::Deletion);
        }
        self.month_end = Wall::default();
    }
}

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
        let first = own.counters.next_record;
        let with_credit = self.registry.adjustments.iter().filter(|(_, it)| it.credit > 0).map(|(id, _)| id);
        let mut with_credit: BTreeSet<BucketId> = with_credit.collect();
        let consumers = self.registry.consumers.clone();
        let is_lost = |name: &Name| deleted.contains_key(name) || !consumers.contains_key(name);
        for (id, adjustment) in
            later.registry.adjustments.iter().filter(|(_, it)| !it.consumer.as_ref().is_some_and(is_lost))
        {
            let (revision, registry) = (self.registry.revision, &mut self.registry);
            let unit = registry.limit_terms.get(&id.limit).map(|terms| &terms.unit);
            if unit == Some(&later.registry.terms_of(&id.limit).unit)
                && registry.adjustments.take_credit(&id, adjustment, revision)
            {
                with_credit.remove(&id);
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
                periods.map(|it| taken(it.unwritten).saturating_sub(super::record::figure(it.counts.credit))).sum()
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
        self.buckets.ledger = theirs.clone();
        self.buckets.ledger.counters.earlier_clusters = clusters;
        self.buckets.usage.histories.clear();
        for (id, before) in theirs.accounts.iter().filter(|(_, it)| it.consumer().is_some_and(is_lost)) {
            let mut account = UsageAccount::clone(before);
            account.end_with_consumer(later.at.wall);
            // The balance that this was taken from is not restored.
            account.periods.iter_mut().for_each(|period| period.counts.credit = 0);
            self.buckets.ledger.put(id, Some(before), Some(account.into()));
        }
        self.take_teams_of_records(&later.registry);
        true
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
            accounts.filter(|(_, it)| it.periods.iter().any(|period| period.counts != WindowCounts::default()));
        let ids: Vec<BucketId> = counted.map(|(id, _)| BucketId::clone(id)).collect();
        if let Some(mut keeper) = Bookkeeper::of(&mut self.registry, &mut self.buckets, self.at) {
            ids.iter().for_each(|id| keeper.reset(id));
        }
    }
}
