//! The quota counts with which a restored cluster starts. Rates are not carried over: their buckets start full.
//!
//! Counts are copied, not buckets: a survivor's buckets follow rules, nodes and a clock that the backup does not know.

use super::{ledger::has_ledger, survivor::Survivor};
use machine::{
    Feature, Name, State, Wall,
    allowance::BucketId,
    bucket::Bucket,
    cap::{BUCKETS_MAX, LIMIT_TOKENS_MAX},
    limit::{Quota, Rule},
    plan::LimitSource,
    resource::Kind,
};
use resources::{
    document::{LimitDocument, Overage, Resource, Scope},
    resource_set,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

/// What quotas start from after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaRestore {
    /// The newest known counts. Later use may be admitted a second time.
    Continue,
    /// Nothing is left until the current window ends, so the quota is never exceeded.
    Exhaust,
    /// Nothing is used.
    Reset,
}

/// How one quota is restored.
#[derive(Debug)]
pub(super) struct RestoredQuota {
    pub(super) name: Name,
    pub(super) rule: String,
    pub(super) amount: u64,
    /// The most that a plan, an override, a grant, credit and overage allow one subject, and at least `amount`.
    pub(super) amount_max: u64,
    pub(super) window_end: Wall,
    /// Whether subjects can have months of their own, which do not end at `window_end`.
    pub(super) has_billing_days: bool,
    pub(super) start: QuotaRestore,
    /// The file or directory with the newest counts, and their time.
    pub(super) source: PathBuf,
    pub(super) counted_at: Wall,
    pub(super) counts: Vec<SubjectCount>,
    /// The source's state, whose closed windows are taken over below feature level 17.
    source_state: State,
}

/// What one subject is charged in the current window.
#[derive(Debug)]
pub(super) struct SubjectCount {
    bucket: BucketId,
    pub(super) used: u64,
    /// Unavailable, but not known to be used in this window: mostly what nodes of the old cluster held.
    pub(super) unconfirmed: u64,
    /// The old cluster's bucket, which knows the subject's billing day and what resets have cleared.
    earlier: Bucket,
}

/// Decides how each cluster-wide quota of the backup is restored.
pub(super) fn plan(
    wanted: QuotaRestore,
    backup: (&Path, &State),
    survivors: &[Survivor],
    now: Wall,
) -> Vec<RestoredQuota> {
    let restored = |name: &Name| {
        let (quota, document) = quota_of(backup.1, name)?;
        // The source is chosen for each limit: the change that is being undone may have deleted or redefined one.
        let counts_alike = |state: &State| {
            quota_of(state, name).is_some_and(|(other, its)| {
                (other.window, &its.per, &its.unit) == (quota.window, &document.per, &document.unit)
            })
        };
        // After a restore that exhausted the quota, buckets say nothing about real use.
        let has_counts = |state: &State| state.registry.limits.get(name).is_some_and(|limit| limit.spent_until <= now);
        let sources = survivors.iter().map(|survivor| (survivor.folder.as_path(), &survivor.state)).chain([backup]);
        let (source, state) = sources
            .filter(|(_, state)| counts_alike(state))
            .max_by_key(|(_, state)| (has_counts(state), state.at.wall, state.at.tick))?;
        let start = if wanted == QuotaRestore::Continue && !has_counts(state) { QuotaRestore::Exhaust } else { wanted };
        // Operators repeat the plans, overrides and grants that are lost, so those count too.
        let newer = survivors.iter().filter(|survivor| !survivor.is_stale).map(|survivor| &survivor.state);
        let states: Vec<&State> = newer.filter(|state| counts_alike(state)).chain([backup.1]).collect();
        let plans = backup.1.registry.limit_plans.get(name);
        let mut counts = if start == QuotaRestore::Continue { counts(state, name, now) } else { Vec::new() };
        if let Some(survivor) = survivors.iter().find(|survivor| survivor.folder == source) {
            counts.retain(|count| !survivor.is_of_namesake(&count.bucket));
        }
        Some(RestoredQuota {
            name: name.clone(),
            rule: document.rule_text(),
            amount: quota.amount,
            amount_max: amount_max(&states, name, quota.amount, now),
            window_end: quota.window.end(now),
            has_billing_days: plans.is_some_and(|plans| plans.day_attribute.is_some()),
            start,
            source: source.to_owned(),
            counted_at: state.at.wall,
            counts,
            source_state: state.clone(),
        })
    };
    backup.1.registry.limits.keys().filter_map(restored).collect()
}

/// An upper bound of one subject's amount in the current window, by the plans, adjustments and overages of these
/// states.
fn amount_max(states: &[&State], name: &Name, own: u64, now: Wall) -> u64 {
    let plans = states.iter().filter_map(|state| state.registry.limit_plans.get(name));
    let planned = plans.flat_map(|plans| plans.rules.values()).map(Rule::burst).fold(own, u64::max);
    let adjustments = states.iter().filter_map(|state| state.registry.adjustments.of_limit(name));
    let adjusted = adjustments.flat_map(|subjects| subjects.values()).map(|adjustment| {
        // An override can end within the window, and the plan then applies again.
        let amount = adjustment.override_at(now).map_or(planned, |rule| rule.burst().max(planned));
        amount.saturating_add(adjustment.granted_at(now)).saturating_add(adjustment.credit)
    });
    let settings = states.iter().filter_map(|state| Some(quota_of(state, name)?.1.plans));
    let overages = settings.flat_map(|plans| plans.plan_overages.into_values().chain([plans.overage]));
    let overage = overages.map(Overage::tokens).max().unwrap_or(0);
    adjusted.fold(planned, u64::max).saturating_add(overage).min(LIMIT_TOKENS_MAX)
}

/// Warns about the quotas whose use a survivor knows better than the restored cluster will.
pub(super) fn warnings(quotas: &[RestoredQuota], backup: &State, survivors: &[Survivor]) -> Vec<String> {
    if has_ledger(backup) {
        // The newest ledger is taken whole, with the records of every quota.
        return Vec::new();
    }
    let mut ignored = BTreeMap::new();
    for Survivor { folder, state, .. } in survivors.iter().filter(|survivor| survivor.state.registry.keeps_usage()) {
        for name in backup.registry.limits.keys().chain(state.registry.limits.keys()) {
            let has_history =
                |quota: &&RestoredQuota| backup.registry.keeps_usage() && !has_ledger(&quota.source_state);
            let taken = quotas.iter().find(|quota| quota.name == *name).filter(has_history);
            if taken.map_or(backup.at.wall, |quota| quota.counted_at) < state.at.wall && state.has_usage(name) {
                ignored.insert(name, folder);
            }
        }
    }
    let warning = |(name, folder): (&Name, &PathBuf)| {
        format!(
            "{} has later use of the quota {name}, which reports will lack: the quota or the feature level there \
             differs from the backup's. Check reports against your invoices before you bill from them.",
            folder.display()
        )
    };
    ignored.into_iter().map(warning).collect()
}

/// Writes the counts and the closed windows into the restored state, which has no buckets yet.
pub(super) fn install(quotas: &[RestoredQuota], state: &mut State) {
    for quota in quotas {
        state.take_closed_windows(&quota.source_state, &quota.name);
        if quota.start == QuotaRestore::Reset {
            state.restart_windows(&quota.name);
        }
    }
    for quota in quotas.iter().filter(|quota| quota.start != QuotaRestore::Exhaust) {
        let Some(limit) = state.registry.limits.get_mut(&quota.name) else { continue };
        limit.spent_until = Wall(0);
        for count in quota.counts.iter().take(BUCKETS_MAX.saturating_sub(state.buckets.buckets.len())) {
            let subject = state.registry.subject_limit(&count.bucket, state.at.wall, count.earlier.token_plan());
            let Some(subject) = subject.filter(|_| state.at.wall < count.earlier.window_end()) else { continue };
            let level = state.registry.feature_level;
            let bucket = Bucket::resumed(&subject.limit, state.at, count.used, count.unconfirmed, level);
            let bucket = if Feature::Plans.is_at(level) { bucket.continuing(&count.earlier, &subject) } else { bucket };
            state.buckets.buckets.insert(count.bucket.clone(), Arc::new(bucket));
            state.resume_account(&count.bucket, count.used, count.unconfirmed);
        }
    }
}

fn quota_of(state: &State, name: &Name) -> Option<(Quota, LimitDocument)> {
    let Rule::Quota(quota) = state.registry.limits.get(name)?.rule else { return None };
    match resource_set::stored(Kind::Limit, name, state.registry.document(Kind::Limit, name)?) {
        Ok(Resource::Limit(document)) if document.scope != Scope::Node => Some((quota, document)),
        _ => None,
    }
}

fn counts(state: &State, name: &Name, now: Wall) -> Vec<SubjectCount> {
    let first = BucketId { limit: name.clone(), subject: Vec::new().into() };
    let count = |id: &BucketId| {
        let bucket =
            state.buckets.peek_quota(&state.registry, state.at, id).filter(|bucket| bucket.window_end() > now)?;
        let known = bucket.quota_use();
        let (used, unconfirmed) =
            (known.used, known.held.saturating_add(known.unconfirmed).saturating_add(known.carried));
        let has_use = used > 0 || unconfirmed > 0 || bucket.usage().is_some_and(|usage| usage.has_use());
        has_use.then(|| SubjectCount { bucket: id.clone(), used, unconfirmed, earlier: bucket })
    };
    state
        .buckets
        .buckets
        .range(first..)
        .map(|(id, _)| id)
        .take_while(|id| id.limit == *name)
        .filter_map(count)
        .collect()
}
