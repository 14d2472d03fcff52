//! The refresher's part in plans and adjustments. When a subject's amount changes, the node *retires* its bucket: it
//! returns all tokens that it holds or that are on their way, and forgets denials. Its next request follows the change
//! in the log, so it is served under the new amount.
//!
//! INVARIANT: once a node enforces a change, it spends no token that was granted before it
//! (`chaos/sim/tests/plans.rs`).

use super::{AcquireBuilder, LocalTokens, Slot};
use machine::{
    Feature, Name, Registry, Wall,
    allowance::BucketId,
    cap::REPORTS_PER_ACQUIRE_MAX,
    plan::{ConsumerPart, LimitSource, OWN_PART_PREFIX, SUBJECT_SEPARATOR, TokenPlan, attribute_part},
};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

/// A denial outlasts its window by at most this gain of the date over local time.
const DATE_GAIN_MAX_MS: i128 = 100;
/// After a larger gain, a share of a quota may outlast its window.
const DATE_JUMP_MIN_MS: i128 = 1_000;
/// A smaller loss may only be a delay in applying the log.
const DATE_LOSS_MIN_MS: i128 = 10_000;

/// A [`TokenPlan`] that workers read without a lock. Only the refresher changes the plan.
#[derive(Debug, Default)]
pub(super) struct TokenPlanCell {
    /// The plan's id plus one; 0 while no token was seen.
    id: AtomicU64,
    issued: AtomicU64,
}

/// The two words of a [`TokenPlanCell`].
pub(super) type SavedTokenPlan = [u64; 2];

impl TokenPlanCell {
    pub(super) fn save(&self) -> SavedTokenPlan {
        [self.id.load(Ordering::Acquire), self.issued.load(Ordering::Relaxed)]
    }

    pub(super) fn restore(&self, [id, issued]: SavedTokenPlan) {
        self.issued.store(issued, Ordering::Relaxed);
        self.id.store(id, Ordering::Release);
    }

    fn get(&self) -> Option<TokenPlan> {
        let id = self.id.load(Ordering::Acquire).checked_sub(1)?;
        Some(TokenPlan { id, issued: Wall(self.issued.load(Ordering::Relaxed)) })
    }
}

impl Slot {
    /// Whether the slot has the plan of this token, or of a newer one. If not, call [`LocalTokens::follow_token`].
    #[inline]
    #[must_use]
    pub fn follows_token(&self, token: TokenPlan) -> bool {
        let Some(known) = self.token_plan.get() else { return false };
        if known.id == token.id && known.issued < token.issued {
            self.token_plan.issued.fetch_max(token.issued.0, Ordering::Relaxed);
        }
        known.id == token.id || token.issued < known.issued
    }
}

impl LocalTokens {
    /// Switches a slot to the plan of a token, unless it has that of a newer one.
    pub fn follow_token(&mut self, slot: &Slot, token: TokenPlan, now_us: u64) {
        if !slot.follows_token(token) {
            slot.token_plan.issued.fetch_max(token.issued.0, Ordering::Relaxed);
            slot.token_plan.id.store(token.id.saturating_add(1), Ordering::Release);
            self.retire(slot.number, now_us);
        }
    }

    /// Retires the buckets whose subject has another plan or adjustment in `registry` than in the last one.
    ///
    /// Call it before [`LocalTokens::limit_changed`], and before a lease that requires this state takes effect.
    pub fn enforce_subjects(&mut self, registry: &Registry, wall: Wall, now_us: u64) {
        self.follow_date(wall, now_us);
        self.enforced.1 = wall;
        let adjusted = registry.adjustments.changed_since(&self.enforced.0.adjustments);
        if adjusted.is_empty() && registry.revision == self.enforced.0.revision {
            return;
        }
        let before = std::mem::replace(&mut self.enforced.0, registry.clone());
        let changed = adjusted.into_iter().chain(self.of_changed_consumers(&before));
        let mut numbers: BTreeSet<u64> = changed.filter_map(|id| self.number_of(&id, now_us)).collect();
        for id in self.of_namesakes(&before) {
            // A quota's debt is use, and is still charged.
            if let Some(state) = self.state_mut(&id).filter(|state| !state.is_quota()) {
                state.slot().take_debt();
            }
            numbers.extend(self.number_of(&id, now_us));
        }
        numbers.into_iter().for_each(|number| self.retire(number, now_us));
    }

    /// Forgets the denials of quotas if the cluster's date has gained on local time, by a jump or by drift. Such a denial
    /// lasts until the end of its window by local time, so it would outlast the window. After a jump, the same goes for
    /// the node's tokens.
    fn follow_date(&mut self, wall: Wall, now_us: u64) {
        let offset_ms = i128::from(wall.0) - i128::from(now_us / 1_000);
        let gain_ms = offset_ms - self.wall_offset_ms;
        if !(-DATE_LOSS_MIN_MS..=DATE_GAIN_MAX_MS).contains(&gain_ms) {
            self.wall_offset_ms = offset_ms;
        }
        if gain_ms > DATE_GAIN_MAX_MS {
            let knows_quotas = self.quotas.is_some();
            for state in self.states.values_mut().filter(|state| state.is_quota() || !knows_quotas) {
                state.slot().denial.clear();
                state.requests_mut().outdate(self.requests);
            }
        }
        if gain_ms > DATE_JUMP_MIN_MS {
            let quotas = self.states.iter().filter(|(_, state)| state.is_quota()).map(|(number, _)| *number);
            quotas.collect::<Vec<u64>>().into_iter().for_each(|number| self.retire(number, now_us));
            self.rows.end(|_, _| true);
            self.check_requests.wake();
        }
    }

    /// The buckets whose consumer has changed in any way, if that can change their amount or end their period.
    /// Comparing plans would not do: the node may have skipped a state, and hold tokens that were granted under it.
    fn of_changed_consumers(&self, before: &Registry) -> Vec<BucketId> {
        let registry = &self.enforced.0;
        let is_upgraded = registry.has(Feature::OrganisationTerms) && !before.has(Feature::OrganisationTerms);
        if self.is_empty() || (registry.consumers.ptr_eq(&before.consumers) && !is_upgraded) {
            return Vec::new();
        }
        let planned = registry.limit_plans.iter().filter(|(_, plans)| plans.reads_consumers());
        let planned = planned.filter_map(|(limit, plans)| Some((limit, plans.consumer_part.as_ref()?, true)));
        let booked = self.quotas.iter().flatten();
        let booked = booked.filter_map(|limit| Some((limit, registry.terms_of(limit).consumer_part.as_ref()?, false)));
        let limits: Vec<(&Name, &ConsumerPart, bool)> = planned.chain(booked).collect();
        let changed = if limits.is_empty() { BTreeSet::new() } else { registry.consumers_changed_since(before) };
        // A sign-up ends no period.
        let has_old = changed.iter().any(|name| before.consumers.contains_key(name));
        let mut ids = Vec::new();
        // The upgrade can give an organisation the terms of another member.
        for (limit, ..) in
            limits.iter().filter(|(_, part, _)| is_upgraded && matches!(part, ConsumerPart::Attribute(..)))
        {
            ids.extend(self.buckets_of(limit, None));
        }
        for (limit, part, _) in limits.into_iter().filter(|(.., has_plans)| *has_plans || has_old) {
            let versions = || [before, registry].into_iter().flat_map(|it| changed.iter().map(move |name| (it, name)));
            let firsts: BTreeSet<String> = match part {
                ConsumerPart::Name(0) => changed.iter().map(Name::to_string).collect(),
                ConsumerPart::Key(0) => {
                    versions().flat_map(|(it, name)| it.keys_of(name)).map(|key| key.id.to_string()).collect()
                }
                ConsumerPart::Attribute(0, attribute) => {
                    let consumers = versions().filter_map(|(it, name)| it.consumers.get(name));
                    consumers.map(|consumer| attribute_part(consumer, attribute).into_owned()).collect()
                }
                _ => {
                    let is_changed = |id: &BucketId| {
                        let deciders = [before, registry].into_iter().flat_map(|it| {
                            [it.consumer_of(limit, part, &id.subject), it.day_consumer_of(limit, part, &id.subject)]
                        });
                        deciders.flatten().any(|consumer| changed.contains(&consumer.name))
                    };
                    ids.extend(self.buckets_of(limit, None).filter(is_changed));
                    continue;
                }
            };
            firsts.iter().for_each(|first| ids.extend(self.beginning_with(limit, first)));
        }
        ids
    }

    /// The buckets under the name of a consumer that was deleted or created. Requests from before a deletion can still
    /// get tokens or denials after it.
    fn of_namesakes(&self, before: &Registry) -> Vec<BucketId> {
        let registry = &self.enforced.0;
        if self.is_empty() || registry.consumers.ptr_eq(&before.consumers) {
            return Vec::new();
        }
        let (mut names, mut ids) = (registry.consumers_deleted_since(before), Vec::new());
        names.extend(
            registry.consumers_changed_since(before).into_iter().filter(|name| !before.consumers.contains_key(name)),
        );
        let is_used = |limit: &&Name| self.len_of(limit) > 0 || self.rows.has_limit(limit);
        for limit in registry.limits.keys().filter(|limit| !names.is_empty() && is_used(limit)) {
            match &registry.terms_of(limit).consumer_part {
                None | Some(ConsumerPart::Key(_)) => {}
                Some(ConsumerPart::Name(0)) => {
                    ids.extend(names.iter().flat_map(|name| self.beginning_with(limit, name.as_str())))
                }
                Some(ConsumerPart::Attribute(0, _)) => {
                    for name in &names {
                        ids.extend(self.beginning_with(limit, &format!("{OWN_PART_PREFIX}{name}")));
                    }
                }
                Some(part) => {
                    let is_named = |id: &BucketId| part.named(&id.subject).is_some_and(|name| names.contains(name));
                    ids.extend(self.buckets_of(limit, None).filter(is_named));
                }
            }
        }
        ids
    }

    /// The buckets of a limit whose subject has this first part.
    fn beginning_with<'a>(&'a self, limit: &'a Name, part: &'a str) -> impl Iterator<Item = BucketId> {
        self.buckets_of(limit, Some(part.as_bytes()))
    }

    /// The buckets of a limit that have a slot or a row: all, or those whose subject has this first part.
    fn buckets_of<'a>(&'a self, limit: &'a Name, first: Option<&'a [u8]>) -> impl Iterator<Item = BucketId> {
        let is_meant =
            move |subject: &[u8]| first.is_none() || subject.split(|byte| *byte == SUBJECT_SEPARATOR).next() == first;
        let id = |subject| BucketId { limit: limit.clone(), subject };
        // The separator sorts before every character of a name or an id, so these subjects are adjacent.
        let slots = self.numbers.range(id(first.unwrap_or_default().into())..).map(|(id, _)| id);
        let rows = self.rows.subjects(limit, first).filter(move |subject| is_meant(subject));
        slots.take_while(move |id| id.limit == *limit && is_meant(&id.subject)).cloned().chain(rows.cloned().map(id))
    }

    pub(super) fn retire(&mut self, number: u64, now_us: u64) {
        let Some(state) = self.states.get_mut(&number) else { return };
        state.recall(now_us);
        state.close(|_| true);
        state.slot().places.get().into_iter().for_each(|cell| cell.retire());
        state.requests_mut().retire(self.requests);
        let ((registry, wall), slot) = (&self.enforced, state.slot());
        slot.denial.clear();
        slot.uncovered.divide(*wall);
        if let Some(subject) = registry.subject_limit(slot.id(), *wall, slot.token_plan.get()) {
            slot.burst.store(subject.limit.rule.burst(), Ordering::Relaxed);
        }
        // This also wakes the refresher.
        self.check_requests.add(number);
    }

    /// The capacity of a bucket whose limit has plans, adjustments or overage; `None` for any other.
    pub(super) fn own_burst(&self, slot: &Slot) -> Option<u64> {
        let ((registry, wall), id) = (&self.enforced, slot.id());
        let has_overage = || registry.terms_of(&id.limit).overage > 0;
        if !registry.limit_plans.contains_key(&id.limit)
            && registry.adjustments.of_limit(&id.limit).is_none()
            && !has_overage()
        {
            return None;
        }
        Some(registry.subject_limit(id, *wall, slot.token_plan.get())?.limit.rule.burst())
    }

    /// Adds the plan of each wanted bucket that has one from a token. The cluster forgets it with a full bucket.
    pub(super) fn name_token_plans(&self, draft: &mut AcquireBuilder) {
        let slots = draft.asked.iter().filter_map(|number| Some(self.states.get(number)?.slot()));
        let reports = slots.filter_map(|slot| slot.token_plan.get().map(|plan| (slot.id().clone(), plan.report())));
        let room = REPORTS_PER_ACQUIRE_MAX.saturating_sub(draft.reports.len());
        draft.reports.extend(reports.take(room));
    }
}
