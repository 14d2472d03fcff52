//! What operators change for one subject of a limit: overrides, grants, credit and resets. Adjustments are part of the
//! registry, so a change is fenced like any other, and nodes see which subject it concerns.

mod credit;

use credit::GrantOrder;
pub use credit::GrantOrders;
pub(crate) use credit::{LostOrder, TakenBack};

use crate::{
    Feature,
    allowance::{BucketId, Buckets},
    apply::Effect,
    cap::{BUCKETS_MAX, LIMIT_TOKENS_MAX, SUBJECT_BYTES_MAX},
    command::Actor,
    limit::Rule,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    plan::{self},
    registry::Registry,
    resource::Kind,
    time::{At, Wall},
    usage_ledger,
};
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Adjusted subjects of all limits. Deleting consumers scans them, which takes some milliseconds at this size.
pub const ADJUSTMENTS_MAX: usize = 250_000;
/// Grant ids that one subject remembers: ten top-ups a day for [`GRANT_ID_KEPT_MS`].
pub const GRANT_IDS_MAX: usize = 1_000;
/// How long a grant's id is remembered: 100 days, which outlasts the retries of payment providers.
pub const GRANT_ID_KEPT_MS: u64 = 100 * 24 * 3_600_000;
/// Bytes of a grant's id.
pub const GRANT_ID_BYTES_MAX: usize = 128;
/// How long an adjustment without any effect stays. A node that skips states must still see that there was one.
const EMPTY_KEPT_MS: u64 = 3_600_000;

/// The payload of [`crate::Command::AdjustLimit`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitAdjustment {
    /// The limit and the subject.
    pub bucket: BucketId,
    /// The subject as text, for the audit log.
    pub subject: String,
    /// The consumer that the subject belongs to, if any. The adjustment is deleted with it.
    pub consumer: Option<Name>,
    /// What changes.
    pub action: AdjustmentAction,
}

/// One change for one subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdjustmentAction {
    /// Replaces the subject's amount.
    Override {
        /// The new amount. It must be [like](Rule::is_like) the limit's own.
        rule: Rule,
        /// The amount as text, for the audit log.
        text: String,
        /// How long it applies; `None` until it is removed.
        lasts_ms: Option<u64>,
    },
    /// Removes the override, if there is one.
    RemoveOverride,
    /// Adds to a quota for the current window.
    Grant {
        /// The tokens to add.
        amount: u64,
        /// A grant with an id that the subject already had changes nothing.
        id: Option<String>,
    },
    /// Makes a quota available again. The history keeps what was used.
    Reset,
    /// Adds to a balance that outlives windows. Only with [`crate::Feature::UsageLedger`].
    Credit {
        /// The tokens to add.
        amount: u64,
        /// As for a grant.
        id: Option<String>,
    },
    /// Takes back what is left of a grant or of credit. Only with [`crate::Feature::UsageLedger`].
    TakeBack {
        /// Its id, which stays used.
        id: String,
    },
}

/// Why an adjustment or a plan is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdjustmentRejection {
    /// A limit of another kind was to be granted tokens or reset.
    #[error("the limit {limit} is no quota, and frees its capacity by itself: only a quota takes grants and resets")]
    NotAQuota {
        /// The limit's name.
        limit: Name,
    },
    /// The amount is not like the limit's own.
    #[error(
        "the amount does not fit the limit {limit}: a rate needs a rate, in_flight needs in_flight, and a quota needs a quota of the same window"
    )]
    OtherKind {
        /// The limit's name.
        limit: Name,
    },
    /// The id belongs to a grant of another amount.
    #[error("this id was already used for a grant of {amount}: give each grant its own id")]
    IdReused {
        /// The amount of the earlier grant.
        amount: u64,
    },
    /// The subject has too many grants with ids.
    #[error("the subject has had {GRANT_IDS_MAX} grants with an id in 100 days, which is the maximum: use an override")]
    TooManyGrants,
    /// The cluster has too many adjustments or buckets.
    #[error("the cluster has no room for another adjusted subject: remove overrides, or use plans")]
    NoRoom,
    /// No grant of the subject has this id.
    #[error(
        "the subject has no grant with this id: only those of the last 100 days, since feature level 17, can be taken back"
    )]
    UnknownId,
    /// No such record is kept.
    #[error("there is no such usage record, or it has expired")]
    UnknownRecord,
    /// A correction is 0, or would make the use negative.
    #[error("by: must not be 0, or take the record's use of {used} below 0")]
    NotCorrectable {
        /// The record's use, with its earlier corrections.
        used: u64,
    },
    /// The id belongs to another correction.
    #[error("this id was already used for another correction of this subject: give each correction its own id")]
    CorrectionIdReused,
    /// The id belongs to a grant, and this is credit, or the reverse.
    #[error("a grant and credit cannot have the same id: take back the earlier order, and use a new id")]
    IdOfOtherKind,
}

impl From<AdjustmentRejection> for ProposalRejection {
    fn from(rejection: AdjustmentRejection) -> Self {
        Self::Adjustment(rejection)
    }
}

/// Everything that operators have changed for one subject of one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adjustment {
    /// See [`LimitAdjustment::consumer`].
    pub consumer: Option<Name>,
    /// The override.
    pub rule: Option<Rule>,
    /// When the override expires, if it does.
    pub rule_until: Option<Wall>,
    /// Tokens granted for the window that ends at `granted_until`.
    pub granted: u64,
    granted_until: Wall,
    /// The id, the amount and the expiry of recent grants, oldest first.
    receipts: Vec<(String, u64, Wall)>,
    kept_until: Wall,
    /// The cluster revision of the last change by an operator.
    pub revision: u64,
    /// The balance of credit, before what the current window has taken. Serialized separately,
    /// so that an adjustment without any keeps its original encoding.
    #[serde(skip)]
    pub credit: u64,
    /// More about the `receipts` of grants that can be taken back. Serialized with the credit.
    #[serde(skip)]
    orders: GrantOrders,
}

/// The adjustments of all limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adjustments {
    /// Nested, so that a request finds its subject without building a [`BucketId`]. No inner map is empty.
    by_limit: OrdMap<Name, SubjectAdjustments>,
    /// Every adjustment, by when a part of it next expires.
    by_end: OrdSet<(Wall, BucketId)>,
}

/// The adjustments of one limit, by subject.
pub type SubjectAdjustments = OrdMap<Arc<[u8]>, Arc<Adjustment>>;

impl LimitAdjustment {
    /// The subject of an audit entry that says `what` it has changed.
    pub(crate) fn audit_subject(&self, what: &str) -> String {
        format!("limit/{} for {}: {what}", self.bucket.limit, self.subject)
    }
}

impl AdjustmentAction {
    /// The action's name in the audit log and metrics.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Override { .. } | Self::RemoveOverride => "limit.override",
            Self::Grant { .. } | Self::Credit { .. } => "limit.grant",
            Self::TakeBack { .. } => "limit.take_back",
            Self::Reset => "limit.reset",
        }
    }
}

impl Adjustment {
    /// The override, unless it has expired.
    #[must_use]
    pub fn override_at(&self, now: Wall) -> Option<Rule> {
        self.rule.filter(|_| self.rule_until.is_none_or(|until| now < until))
    }

    /// The amount of the earlier grant with this id, for as long as the id counts once.
    #[must_use]
    pub fn receipt(&self, id: &str, now: Wall) -> Option<u64> {
        self.receipts.iter().find(|(known, _, until)| known == id && now < *until).map(|(_, amount, _)| *amount)
    }

    /// The tokens granted for the window that contains `now`.
    #[must_use]
    pub fn granted_at(&self, now: Wall) -> u64 {
        if now < self.granted_until { self.granted } else { 0 }
    }

    fn is_empty(&self) -> bool {
        self.rule.is_none() && self.granted == 0 && self.credit == 0 && self.receipts.is_empty()
    }

    fn next_end(&self) -> Wall {
        let receipt = self.receipts.first().map(|(.., until)| *until);
        let grant = (self.granted > 0).then_some(self.granted_until);
        let ends = [self.rule_until, grant, receipt, self.is_empty().then_some(self.kept_until)];
        ends.into_iter().flatten().min().unwrap_or(Wall(u64::MAX))
    }

    /// A copy for a change at `now`, without the parts that have expired.
    fn renewed(&self, now: Wall) -> Self {
        let rule = self.override_at(now);
        let receipts: Vec<_> = self.receipts.iter().filter(|(.., until)| now < *until).cloned().collect();
        // Both lists are in the order of the grants.
        let is_forgotten = |order: &&GrantOrder| receipts.iter().all(|(id, ..)| *id != order.id);
        Self {
            orders: GrantOrders {
                list: self.orders.list.iter().skip_while(is_forgotten).cloned().collect(),
                ..self.orders
            },
            rule,
            rule_until: rule.and(self.rule_until),
            granted: self.granted_at(now),
            receipts,
            kept_until: now.plus_ms(EMPTY_KEPT_MS).max(self.kept_until),
            consumer: self.consumer.clone(),
            ..*self
        }
    }

    /// Remembers a grant's id. Returns `false` if the grant has already counted.
    fn remember(&mut self, id: &str, amount: u64, now: Wall) -> Result<bool, ProposalRejection> {
        ProposalRejection::check_at_most(Field::LabelBytes, id.len(), GRANT_ID_BYTES_MAX)?;
        match self.receipts.iter().find(|(known, ..)| known == id) {
            Some((_, earlier, _)) if *earlier == amount => return Ok(false),
            Some((_, earlier, _)) => return Err(AdjustmentRejection::IdReused { amount: *earlier }.into()),
            None if self.receipts.len() >= GRANT_IDS_MAX => return Err(AdjustmentRejection::TooManyGrants.into()),
            None => self.receipts.push((id.to_owned(), amount, now.plus_ms(GRANT_ID_KEPT_MS))),
        }
        Ok(true)
    }

    /// Whether it could have been made for a limit with the rule `own`.
    pub(crate) fn fits(&self, limit: &Name, own: &Rule) -> bool {
        self.rule.is_none_or(|rule| plan::check_like(limit, &rule, own).is_ok())
            && self.receipts.len().max(self.orders.list.len()) <= GRANT_IDS_MAX
            && self.credit <= LIMIT_TOKENS_MAX
            && self.receipts.iter().all(|(id, ..)| id.len() <= GRANT_ID_BYTES_MAX)
    }
}

impl Adjustments {
    /// A copy with only the adjustments of some limits.
    #[must_use]
    pub fn of_limits(&self, is_kept: impl Fn(&Name) -> bool) -> Self {
        let by_limit = self.by_limit.iter().filter(|(limit, _)| is_kept(limit));
        Self {
            by_limit: by_limit.map(|(limit, subjects)| (limit.clone(), subjects.clone())).collect(),
            by_end: self.by_end.iter().filter(|(_, id)| is_kept(&id.limit)).cloned().collect(),
        }
    }

    /// Whether no subject of any limit is adjusted.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_limit.is_empty()
    }

    /// The number of adjusted subjects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_end.len()
    }

    /// The adjustments of a limit, if it has any.
    #[must_use]
    pub fn of_limit(&self, limit: &Name) -> Option<&SubjectAdjustments> {
        self.by_limit.get(limit)
    }

    /// The adjustment of one subject.
    #[must_use]
    pub fn get(&self, limit: &Name, subject: &[u8]) -> Option<&Arc<Adjustment>> {
        self.of_limit(limit)?.get(subject)
    }

    /// All adjustments, in the order of their buckets.
    pub fn iter(&self) -> impl Iterator<Item = (BucketId, &Arc<Adjustment>)> {
        self.by_limit.iter().flat_map(|(limit, of)| of.iter().map(move |(subject, it)| (bucket_id(limit, subject), it)))
    }

    /// When a part of any adjustment next expires. The first log entry after that removes it.
    #[must_use]
    pub fn next_end(&self) -> Option<Wall> {
        self.by_end.get_min().map(|(end, _)| *end)
    }

    /// The buckets whose adjustment differs from that in `earlier`, in order. The cost follows the number of changes.
    #[must_use]
    pub fn changed_since(&self, earlier: &Self) -> Vec<BucketId> {
        let (none, mut changed) = (SubjectAdjustments::new(), Vec::new());
        for difference in earlier.by_limit.diff(&self.by_limit) {
            let (limit, old, new) = match difference {
                DiffItem::Add(limit, new) => (limit, &none, new),
                DiffItem::Update { old: (_, old), new: (limit, new) } => (limit, old, new),
                DiffItem::Remove(limit, old) => (limit, old, &none),
            };
            changed.extend(old.diff(new).map(|difference| match difference {
                DiffItem::Add(subject, _)
                | DiffItem::Update { new: (subject, _), .. }
                | DiffItem::Remove(subject, _) => bucket_id(limit, subject),
            }));
        }
        changed
    }

    /// Stores an adjustment. Returns whether the subject had none.
    pub(crate) fn put(&mut self, id: &BucketId, adjustment: Arc<Adjustment>) -> bool {
        let is_new = self.remove(id).is_none();
        self.by_end.insert((adjustment.next_end(), id.clone()));
        self.by_limit.entry(id.limit.clone()).or_default().insert(Arc::clone(&id.subject), adjustment);
        is_new
    }

    fn remove(&mut self, id: &BucketId) -> Option<Arc<Adjustment>> {
        let subjects = self.by_limit.get_mut(&id.limit)?;
        let removed = subjects.remove(&id.subject)?;
        if subjects.is_empty() {
            self.by_limit.remove(&id.limit);
        }
        self.by_end.remove(&(removed.next_end(), id.clone()));
        Some(removed)
    }

    pub(crate) fn forget_limit(&mut self, limit: &Name) {
        for (subject, adjustment) in self.by_limit.remove(limit).unwrap_or_default() {
            self.by_end.remove(&(adjustment.next_end(), bucket_id(limit, &subject)));
        }
    }

    /// The subjects of whose adjustment a part has expired.
    pub(crate) fn ended(&self, now: Wall) -> impl Iterator<Item = &BucketId> {
        self.by_end.iter().take_while(move |(end, _)| *end <= now).map(|(_, id)| id)
    }

    /// Removes the expired parts of up to `most` adjustments.
    pub(crate) fn forget_ended(&mut self, now: Wall, most: usize) {
        for _ in 0..most {
            let Some((_, id)) = self.by_end.get_min().filter(|(end, _)| *end <= now).cloned() else { return };
            if let Some(ended) = self.remove(&id).filter(|ended| !ended.is_empty()) {
                self.put(&id, Arc::new(ended.renewed(now)));
            }
        }
    }
}

impl Registry {
    /// The consumer with which an adjustment is deleted.
    #[must_use]
    pub fn payer_of<'a>(&'a self, limit: &Name, subject: &[u8], adjustment: &'a Adjustment) -> Option<&'a Name> {
        let stored = adjustment.consumer.as_ref();
        if self.has(Feature::Accounts) { self.payer_or(limit, subject, stored) } else { stored }
    }

    /// The consumer that has a subject to itself under the limit's present `per`. If that does not tell, it is `last`.
    pub(crate) fn payer_or<'a>(&'a self, limit: &Name, subject: &[u8], last: Option<&'a Name>) -> Option<&'a Name> {
        match &self.terms_of(limit).consumer_part {
            Some(part) if part.is_shared(subject) => None,
            _ => last.or_else(|| self.sole_consumer(limit, subject)),
        }
    }
}

fn bucket_id(limit: &Name, subject: &Arc<[u8]>) -> BucketId {
    BucketId { limit: limit.clone(), subject: Arc::clone(subject) }
}

/// Removes the adjustments of the consumers that a change has deleted, so that a namesake does not inherit them.
pub(crate) fn forget_deleted_consumers(registry: &mut Registry, before: &Registry) {
    if registry.adjustments.is_empty()
        || !before.consumers.diff(&registry.consumers).any(|item| matches!(item, DiffItem::Remove(..)))
    {
        return;
    }
    let is_deleted = |name: &Name| !registry.consumers.contains_key(name);
    let orphans = registry
        .adjustments
        .iter()
        .filter(|(id, it)| before.payer_of(&id.limit, &id.subject, it).is_some_and(is_deleted));
    for id in orphans.map(|(id, _)| id).collect::<Vec<BucketId>>() {
        registry.adjustments.remove(&id);
    }
}

/// Carries out [`crate::Command::AdjustLimit`]. The buckets change only if it changes the registry.
pub(crate) fn adjust(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    (by, wanted): (&Actor, &LimitAdjustment),
) -> Result<Effect, ProposalRejection> {
    let id = &wanted.bucket;
    check(registry, buckets, id, wanted.consumer.as_ref(), &wanted.action)?;
    let mut changed = buckets.clone();
    let effect = usage_ledger::adjust(registry, &mut changed, at, (by, wanted))?;
    if matches!(effect, Effect::Changed { .. }) {
        *buckets = changed;
    }
    Ok(effect)
}

/// What a subject has left of its quota with its grants and of its credit, as far as nodes have reported.
#[derive(Clone, Copy, Default)]
pub(crate) struct QuotaRemainders {
    pub(crate) window_end: Wall,
    pub(crate) quota: u64,
    pub(crate) credit: u64,
    pub(crate) used: u64,
    /// What the book removes for a take-back, from [`Feature::AuditedTakeBacks`] on.
    pub(crate) taken: Option<TakenBack>,
}

/// The registry's part of [`adjust`].
pub(crate) fn change(
    registry: &mut Registry,
    now: Wall,
    wanted @ LimitAdjustment { bucket: id, consumer, action, .. }: &LimitAdjustment,
    left: QuotaRemainders,
) -> Result<Effect, ProposalRejection> {
    let has_ledger = registry.has(Feature::UsageLedger);
    let before = registry.adjustments.get(&id.limit, &id.subject).cloned();
    let mut after = before.as_deref().unwrap_or(&Adjustment::default()).renewed(now);
    let what = match action {
        AdjustmentAction::Override { rule, text, lasts_ms } => {
            rule.check_new(has_ledger)?;
            plan::check_like(&id.limit, rule, registry.limits.get(&id.limit).map_or(rule, |own| &own.rule))?;
            let wanted = (Some(*rule), lasts_ms.map(|ms| now.plus_ms(ms)));
            if (after.rule, after.rule_until) == wanted {
                return Ok(Effect::Unchanged);
            }
            (after.rule, after.rule_until) = wanted;
            lasts_ms.map_or_else(|| text.clone(), |ms| format!("{text} for {} s", ms.div_ceil(1000)))
        }
        AdjustmentAction::RemoveOverride if after.rule.is_none() => return Ok(Effect::Unchanged),
        AdjustmentAction::RemoveOverride => {
            (after.rule, after.rule_until) = (None, None);
            "removed".to_owned()
        }
        AdjustmentAction::Grant { amount, id: order } | AdjustmentAction::Credit { amount, id: order } => {
            let is_credit = matches!(action, AdjustmentAction::Credit { .. });
            if order.as_ref().is_some_and(|order| after.is_of_other_kind(order, is_credit)) {
                return Err(AdjustmentRejection::IdOfOtherKind.into());
            }
            if !order.as_ref().map_or(Ok(true), |order| after.remember(order, *amount, now))? {
                return Ok(Effect::Unchanged);
            }
            let sum = if is_credit { &mut after.credit } else { &mut after.granted };
            *sum = sum.saturating_add(*amount);
            if *amount == 0 || *sum > LIMIT_TOKENS_MAX {
                return Err(ProposalRejection::OutOfBounds { what: Field::LimitAmount, max: LIMIT_TOKENS_MAX });
            }
            after.granted_until = left.window_end;
            if has_ledger {
                after.note_order(order.clone(), *amount, (!is_credit).then_some(after.granted_until), now);
            }
            let what = format!("{amount} {}", if is_credit { "of credit" } else { "more" });
            order.as_ref().map_or_else(|| what.clone(), |order| format!("{what} with id {order:?}"))
        }
        AdjustmentAction::TakeBack { id: order } => {
            match after.take_back(order, left, registry.has(Feature::Accounts), now)? {
                Some(taken) => taken.text(order),
                None => return Ok(Effect::Unchanged),
            }
        }
        AdjustmentAction::Reset => format!("{} used", left.used),
    };
    (after.consumer, after.revision) = (consumer.clone(), registry.revision);
    registry.adjustments.put(id, Arc::new(after));
    Ok(Effect::changed(wanted.audit_subject(&what), before.map(|it| it.revision)))
}

/// Checks everything that does not depend on earlier adjustments.
fn check(
    registry: &Registry,
    buckets: &Buckets,
    id: &BucketId,
    consumer: Option<&Name>,
    action: &AdjustmentAction,
) -> Result<(), ProposalRejection> {
    let is_of_ledger = matches!(action, AdjustmentAction::Credit { .. } | AdjustmentAction::TakeBack { .. });
    registry.require(if is_of_ledger { Feature::UsageLedger } else { Feature::Plans })?;
    ProposalRejection::check_at_most(Field::LabelBytes, id.subject.len(), SUBJECT_BYTES_MAX)?;
    let limit = registry.document(Kind::Limit, &id.limit).and(registry.limits.get(&id.limit));
    let own = limit.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Document(Kind::Limit), &id.limit))?.rule;
    if let Some(deleted) = consumer.filter(|name| !registry.consumers.contains_key(*name)) {
        return Err(ProposalRejection::not_found(ObjectKind::Consumer, deleted));
    }
    let needs_bucket =
        matches!(action, AdjustmentAction::Grant { .. } | AdjustmentAction::Credit { .. } | AdjustmentAction::Reset);
    if needs_bucket && own.window().is_none() {
        return Err(AdjustmentRejection::NotAQuota { limit: id.limit.clone() }.into());
    }
    let lacks_bucket = needs_bucket && buckets.buckets.len() >= BUCKETS_MAX && !buckets.buckets.contains_key(id);
    let is_new =
        *action != AdjustmentAction::RemoveOverride && registry.adjustments.get(&id.limit, &id.subject).is_none();
    if lacks_bucket || (is_new && registry.adjustments.len() >= ADJUSTMENTS_MAX) {
        return Err(AdjustmentRejection::NoRoom.into());
    }
    Ok(())
}
