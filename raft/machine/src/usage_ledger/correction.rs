//! An operator's correction of a record. It is a further record; the corrected one stays as it is.

use super::{
    BookStep, Bookkeeper,
    record::{CorrectionNote, UsageFigures, UsageRecord, tokens},
};
use crate::{
    Feature,
    adjustment::{AdjustmentRejection, GRANT_ID_BYTES_MAX},
    allowance::Buckets,
    apply::Effect,
    outcome::{Field, ProposalRejection},
    registry::Registry,
    time::At,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Bytes of the reason for a correction.
pub const REASON_BYTES_MAX: usize = 256;

/// The payload of [`crate::Command::CorrectUsage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageCorrection {
    /// The number of the record, or of one of its corrections.
    pub record: u64,
    /// What is added to its `used`.
    pub by: i64,
    /// A correction with an id that the subject already had changes nothing.
    pub id: String,
    /// Why.
    pub reason: String,
}

/// Carries out [`crate::Command::CorrectUsage`]. Less use takes off overage first, then credit, which is refunded.
pub(crate) fn correct(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    UsageCorrection { record, by, id: order, reason }: &UsageCorrection,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::UsageLedger)?;
    ProposalRejection::check_at_most(Field::LabelBytes, order.len(), GRANT_ID_BYTES_MAX)?;
    ProposalRejection::check_at_most(Field::LabelBytes, reason.len(), REASON_BYTES_MAX)?;
    let records = &buckets.ledger.records;
    let (id, named) = records.get(*record).ok_or(AdjustmentRejection::UnknownRecord)?;
    let number = named.corrects.unwrap_or(named.number);
    if let Some(earlier) = records.of(&id).find(|it| it.note.as_ref().is_some_and(|note| note.id == *order)) {
        let is_same = (earlier.corrects, earlier.figures.used) == (Some(number), *by);
        return if is_same { Ok(Effect::Unchanged) } else { Err(AdjustmentRejection::CorrectionIdReused.into()) };
    }
    let chain = records.of(&id).filter(|it| it.corrects.unwrap_or(it.number) == number);
    let sum = chain.map(|it| it.figures).fold(UsageFigures::default(), UsageFigures::plus);
    if *by == 0 || sum.used.checked_add(*by).is_none_or(|used| used < 0) {
        return Err(AdjustmentRejection::NotCorrectable { used: tokens(sum.used) }.into());
    }
    // A correction first undoes the earlier ones of operators.
    let noted = records.of(&id).filter(|it| it.corrects == Some(number) && it.note.is_some()).map(|it| it.figures);
    let earlier = noted.fold(UsageFigures::default(), UsageFigures::plus);
    let added = earlier.used.saturating_sub(earlier.overage).saturating_sub(earlier.credit_used).max(0);
    let less = by.saturating_add(added).min(0);
    let overage =
        if *by > 0 { (*by).min(earlier.overage.saturating_neg().max(0)) } else { less.max(-sum.overage.max(0)) };
    let credit_used = less.saturating_sub(overage.min(0)).max(-sum.credit_used.max(0));
    let taken_at = named.until;
    let correction = UsageRecord {
        corrects: Some(number),
        figures: UsageFigures { used: *by, overage, credit_used, ..UsageFigures::default() },
        note: Some(Arc::new(CorrectionNote { id: order.clone(), reason: reason.clone() })),
        ..named
    };
    let correction = if registry.has(Feature::Accounts) { correction.lasting(at.wall) } else { correction };
    // On a copy, because a rejected command must change nothing.
    let mut ledger = buckets.ledger.clone();
    ledger.append(registry, &id, correction).ok_or(AdjustmentRejection::NoRoom)?;
    buckets.ledger = ledger;
    let refund = credit_used.unsigned_abs();
    if refund > 0 && registry.adjustments.get(&id.limit, &id.subject).is_some_and(|it| it.had_balance_by(taken_at)) {
        match Bookkeeper::with_accounts(registry, buckets, at) {
            Some(mut keeper) => keeper.edit(&id, |keeper, account| keeper.step(account, BookStep::Refund(refund))),
            None => registry.adjustments.refund_credit(&id, refund, taken_at, at.wall),
        }
    }
    let record = buckets.ledger.record_id(registry.cluster, number);
    Ok(Effect::changed(
        format_args!("record {record} of limit/{} by {by} with id {order:?}: {reason:?}", id.limit),
        None,
    ))
}
