//! What changes do to overrides, grants and credit. These are not resources, so no rollback brings them back.

use crate::{
    Diagnostic, ResourceFile, ResourceKind,
    document::{LimitDocument, Resource, Scope},
    resource_set,
};
use machine::{
    Name, Registry,
    adjustment::Adjustment,
    allowance::BucketId,
    resource::{Change, Document, Kind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The subjects whose credit `changes` delete: with its limit, with its consumer, or by a change of the unit.
#[must_use]
pub fn deleted_credit(registry: &Registry, changes: &[Change]) -> BTreeSet<BucketId> {
    let loses_credit = |edit: &LimitEdit<'_>| edit.after.as_ref().is_none_or(|after| after.unit != edit.before.unit);
    let of_limits =
        limit_edits(registry, changes).filter(loses_credit).flat_map(|edit| adjustments_of(registry, edit.name));
    let deleted = of_limits.chain(of_deleted_consumers(registry, changes)).filter(|(.., it)| it.credit > 0);
    deleted.map(|(limit, subject, _)| BucketId { limit: limit.clone(), subject: Arc::clone(subject) }).collect()
}

/// The subjects whose override or grant `changes` delete: with its limit, with its consumer, or by a change of the kind or
/// window.
#[must_use]
pub fn deleted_overrides(registry: &Registry, changes: &[Change]) -> BTreeSet<BucketId> {
    let loses = |edit: &LimitEdit<'_>| edit.after.as_ref().is_none_or(|after| !edit.before.rule.is_like(&after.rule));
    let of_limits = limit_edits(registry, changes).filter(loses).flat_map(|edit| adjustments_of(registry, edit.name));
    let all = of_limits.chain(of_deleted_consumers(registry, changes));
    let deleted = all.filter(|(.., it)| it.rule.is_some() || it.granted > 0);
    deleted.map(|(limit, subject, _)| BucketId { limit: limit.clone(), subject: Arc::clone(subject) }).collect()
}

/// Warns about deleted overrides and grants, and about those that stay and no longer apply. The admin service warns
/// about deleted credit, because a balance also depends on its bucket.
pub(super) fn warnings(registry: &Registry, file: &ResourceFile, changes: &[Change]) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for edit in limit_edits(registry, changes) {
        let counts = AdjustmentCounts::of(adjustments_of(registry, edit.name).map(|(.., adjustment)| adjustment));
        let place = |(field, message)| file.place(ResourceKind::Document(Kind::Limit), edit.name, field, None, message);
        warnings.extend(edit.warnings(counts).into_iter().map(place));
    }
    let mut by_consumer: BTreeMap<&Name, Vec<&Adjustment>> = BTreeMap::new();
    for (limit, subject, adjustment) in of_deleted_consumers(registry, changes) {
        if let Some(consumer) = registry.payer_of(limit, subject, adjustment) {
            by_consumer.entry(consumer).or_default().push(adjustment);
        }
    }
    for (consumer, adjustments) in by_consumer {
        let deleted = AdjustmentCounts::of(adjustments.into_iter()).overrides_and_grants();
        let message = deleted.map(|counts| format!("its overrides and grants are deleted with it ({counts})"));
        warnings.extend(message.map(|message| file.place(ResourceKind::Consumer, consumer, "", None, message)));
    }
    warnings
}

/// A change of a limit that has adjustments.
struct LimitEdit<'c> {
    name: &'c Name,
    before: LimitDocument,
    /// `None` if the limit is deleted.
    after: Option<LimitDocument>,
}

impl LimitEdit<'_> {
    /// The warnings, each with the field that causes it.
    fn warnings(&self, mut counts: AdjustmentCounts) -> Vec<(&'static str, String)> {
        let (before, deleted) = (&self.before, counts.overrides_and_grants());
        let Some(after) = &self.after else {
            let message = |counts| ("", format!("its overrides and grants are deleted with it ({counts})"));
            return deleted.map(message).into_iter().collect();
        };
        let (mut warnings, is_quota) = (Vec::new(), |limit: &LimitDocument| limit.rule.window().is_some());
        if !before.rule.is_like(&after.rule) {
            let message =
                |counts| format!("a change of the kind or window deletes the limit's overrides and grants ({counts})");
            warnings.extend(deleted.map(|counts| (after.amount_field(), message(counts))));
            (counts.overrides, counts.grants) = (0, 0);
        }
        if before.unit != after.unit {
            counts.credits = 0;
        }
        let AdjustmentCounts { overrides, grants, credits } = counts;
        let spends_credit = |limit: &LimitDocument| is_quota(limit) && limit.scope == Scope::Cluster;
        if before.per != after.per && overrides + grants + credits > 0 {
            let message = format!(
                "overrides, grants and credit stay with the old subjects, and apply again only if per is changed back \
                 (subjects with an override: {overrides}, with a grant: {grants}, with credit: {credits})"
            );
            warnings.push(("per", message));
        } else if spends_credit(before) && !spends_credit(after) && credits > 0 {
            let message = format!(
                "only a quota with scope: cluster spends credit, so the balances are kept but cannot be used (subjects \
                 with credit: {credits})"
            );
            warnings.push((if is_quota(after) { "scope" } else { after.amount_field() }, message));
        }
        warnings
    }
}

/// How many subjects have each kind of adjustment.
#[derive(Clone, Copy, Default)]
struct AdjustmentCounts {
    overrides: usize,
    grants: usize,
    credits: usize,
}

impl AdjustmentCounts {
    fn of<'a>(adjustments: impl Iterator<Item = &'a Adjustment>) -> Self {
        adjustments.fold(Self::default(), |counts, one| Self {
            overrides: counts.overrides + usize::from(one.rule.is_some()),
            grants: counts.grants + usize::from(one.granted > 0),
            credits: counts.credits + usize::from(one.credit > 0),
        })
    }

    /// `None` if no subject has either.
    fn overrides_and_grants(self) -> Option<String> {
        let Self { overrides, grants, .. } = self;
        (overrides + grants > 0).then(|| format!("subjects with an override: {overrides}, with a grant: {grants}"))
    }
}

/// A limit's name, a subject and its adjustment.
type Adjusted<'r> = (&'r Name, &'r Arc<[u8]>, &'r Adjustment);

fn adjustments_of<'r>(registry: &'r Registry, limit: &'r Name) -> impl Iterator<Item = Adjusted<'r>> {
    registry.adjustments.of_limit(limit).into_iter().flatten().map(move |(subject, it)| (limit, subject, &**it))
}

fn limit_edits<'c>(registry: &'c Registry, changes: &'c [Change]) -> impl Iterator<Item = LimitEdit<'c>> {
    changes.iter().filter_map(move |change| {
        let (name, bytes) = match change {
            Change::PutLimit { name, bytes, .. } | Change::PutPlannedLimit { name, bytes, .. } => (name, Some(bytes)),
            Change::DeleteDocument { kind: Kind::Limit, name } => (name, None),
            _ => return None,
        };
        registry.adjustments.of_limit(name)?;
        let read = |document: &Document| match resource_set::stored(Kind::Limit, name, document) {
            Ok(Resource::Limit(limit)) => Some(limit),
            _ => None,
        };
        let after = bytes.and_then(|bytes| read(&Document { bytes: Arc::clone(bytes), revision: 0 }));
        Some(LimitEdit { name, before: read(registry.document(Kind::Limit, name)?)?, after })
    })
}

/// Scans all adjustments, but only if a consumer is deleted.
fn of_deleted_consumers<'r>(registry: &'r Registry, changes: &'r [Change]) -> impl Iterator<Item = Adjusted<'r>> {
    let deleted = changes.iter().filter_map(|change| match change {
        Change::DeleteConsumer { name } => Some(name),
        _ => None,
    });
    let deleted: BTreeSet<&Name> = deleted.collect();
    let limits = (!deleted.is_empty()).then(|| registry.limits.keys()).into_iter().flatten();
    let all = limits.flat_map(move |limit| adjustments_of(registry, limit));
    all.filter(move |(limit, subject, it)| {
        registry.payer_of(limit, subject, it).is_some_and(|name| deleted.contains(name))
    })
}
