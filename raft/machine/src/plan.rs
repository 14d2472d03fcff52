//! Plans: which amount of a limit applies to one subject. An override goes before the plan, and the plan before the
//! limit's own rule.
//!
//! The amount is a function of the registry and the bucket's id, so it changes in the same log entry as the consumer.
//! Only a plan that comes from a token is unknown here: nodes send it with their requests, as a [`TokenPlan`].

use crate::{
    Feature,
    allowance::BucketId,
    bucket::{BucketReport, Limit, Spent, TAGGED_VALUE_MAX},
    consumer::Consumer,
    key::KeyId,
    limit::{Rule, Window},
    name::Name,
    outcome::{Field, ProposalRejection},
    registry::Registry,
    resource::{self, Kind},
    time::{Tick, Wall},
    usage::Retention,
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Plans of one limit. A price list has a handful; single customers get overrides.
pub const PLANS_MAX: usize = 256;
/// Closed windows that a quota keeps of each subject by default: a year, and the month to compare with.
pub const WINDOWS_KEPT: u8 = 13;
/// The most closed windows that a quota can keep of each subject. Each takes about 100 bytes.
pub const WINDOWS_KEPT_MAX: u8 = 120;
/// Separates the parts of a bucket's subject.
pub const SUBJECT_SEPARATOR: u8 = 0x1f;

/// What the core must know of a limit besides its rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitPlans {
    /// The rule of each plan. Each [is like](Rule::is_like) the limit's own.
    pub rules: BTreeMap<Name, Rule>,
    /// The consumer's attribute that names its plan; `None` if a token does.
    pub plan_attribute: Option<Name>,
    /// The consumer's attribute that holds the day on which its months start.
    pub day_attribute: Option<Name>,
    /// The part of a subject that leads to its consumer, if any does.
    pub consumer_part: Option<ConsumerPart>,
    /// The thresholds for notices: bit n stands for n %.
    pub thresholds: u128,
    /// Closed windows kept of each subject.
    pub windows_kept: u8,
}

/// The position of the part of a subject that leads to its consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsumerPart {
    /// The part is the consumer's name.
    Name(u8),
    /// The part is the id of one of its keys.
    Key(u8),
}

/// The plan that a token names. A subject may use several tokens at a time, and the newest one decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenPlan {
    /// See [`TokenPlan::id_of`]. 0 for a token without a listed plan.
    pub id: u64,
    /// When the token was issued.
    pub issued: Wall,
}

/// Where a subject's amount comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmountSource {
    /// The limit's own rule.
    Default,
    /// The subject's plan.
    Plan,
    /// An operator's override.
    Override,
}

/// A limit as it applies to one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectLimit {
    /// The limit, with the subject's rule. A quota's amount includes `granted`.
    pub limit: Limit,
    /// Where the rule comes from.
    pub source: AmountSource,
    /// The subject's plan, even if the limit does not list it.
    pub plan: Option<Name>,
    /// Tokens that operators have granted for the current window.
    pub granted: u64,
    /// Whether `plan` is certain. It is not if the consumer is deleted, or no token has been seen.
    pub(crate) knows_plan: bool,
    pub(crate) token_plan: Option<TokenPlan>,
    /// Whether the cluster has reached [`crate::Feature::Plans`].
    pub(crate) keeps_usage: bool,
    /// Whether it has reached [`crate::Feature::LastingUsage`].
    pub(crate) outlasts_edits: bool,
    pub(crate) thresholds: u128,
    pub(crate) windows_kept: u8,
}

/// The limits under which buckets are served: a [`Registry`], or bare rules that are the same for all subjects.
pub trait LimitSource {
    /// Each limit's own rule.
    fn rules(&self) -> &OrdMap<Name, Limit>;

    /// Whether closed windows go into the usage history.
    fn keeps_usage(&self) -> bool {
        false
    }

    /// Whether reports stay correct when a limit becomes another kind of limit.
    fn outlasts_edits(&self) -> bool {
        false
    }

    /// `limit` as it applies to the subject of `id`.
    fn tailor(&self, limit: Limit, _id: &BucketId, _now: Wall, _token: Option<TokenPlan>) -> SubjectLimit {
        SubjectLimit::plain(limit)
    }

    /// The limit of a bucket as it applies to its subject; `None` if the limit does not exist.
    fn subject_limit(&self, id: &BucketId, now: Wall, token: Option<TokenPlan>) -> Option<SubjectLimit> {
        Some(self.tailor(*self.rules().get(&id.limit)?, id, now, token))
    }

    /// The name of the consumer that is spelled like this subject, if there is one.
    fn consumer_name(&self, _subject: &[u8]) -> Option<&Name> {
        None
    }

    /// An equal id under which to store a new bucket. There may be millions, so it shares the limit's name. A quota's
    /// bucket stays for a whole window, so it also shares its consumer's name.
    fn shared_id(&self, id: &BucketId) -> BucketId {
        let Some((name, limit)) = self.rules().get_key_value(&id.limit) else { return id.clone() };
        let consumer = limit.rule.window().and_then(|_| self.consumer_name(&id.subject));
        BucketId { limit: name.clone(), subject: consumer.map_or_else(|| Arc::clone(&id.subject), Name::shared_bytes) }
    }
}

impl LimitSource for OrdMap<Name, Limit> {
    fn rules(&self) -> &OrdMap<Name, Limit> {
        self
    }
}

impl LimitSource for Registry {
    fn rules(&self) -> &OrdMap<Name, Limit> {
        &self.limits
    }

    fn keeps_usage(&self) -> bool {
        self.has(Feature::Plans)
    }

    fn outlasts_edits(&self) -> bool {
        self.has(Feature::LastingUsage)
    }

    fn consumer_name(&self, subject: &[u8]) -> Option<&Name> {
        self.consumers.get_key_value(std::str::from_utf8(subject).ok()?).map(|(name, _)| name)
    }

    fn tailor(&self, limit: Limit, id: &BucketId, now: Wall, token: Option<TokenPlan>) -> SubjectLimit {
        let (keeps_usage, outlasts_edits) = (self.keeps_usage(), self.outlasts_edits());
        let mut subject = SubjectLimit { keeps_usage, outlasts_edits, ..SubjectLimit::plain(limit) };
        let (mut rule, mut day) = (limit.rule, 1);
        if let Some(plans) = self.limit_plans.get(&id.limit) {
            let consumer = plans.consumer_part.and_then(|part| self.consumer_of(part, &id.subject));
            let listed = match &plans.plan_attribute {
                Some(attribute) => {
                    let named = consumer.and_then(|consumer| consumer.attributes.get(attribute));
                    let listed = named.and_then(|named| plans.rules.get_key_value(named.as_str()));
                    subject.plan = listed.map(|(name, _)| name.clone()).or_else(|| Name::new(named?).ok());
                    subject.knows_plan = consumer.is_some();
                    listed
                }
                None => {
                    let listed =
                        token.and_then(|token| plans.rules.iter().find(|(name, _)| TokenPlan::id_of(name) == token.id));
                    subject.plan = listed.map(|(name, _)| name.clone());
                    (subject.knows_plan, subject.token_plan) = (token.is_some(), token);
                    listed
                }
            };
            if let Some((_, of_plan)) = listed {
                (rule, subject.source) = (*of_plan, AmountSource::Plan);
            }
            day = consumer.and_then(|consumer| plans.billing_day(consumer)).unwrap_or(1);
            (subject.thresholds, subject.windows_kept) = (plans.thresholds, plans.windows_kept);
        }
        if let Some(adjustment) = self.adjustments.get(&id.limit, &id.subject) {
            if let Some(of_override) = adjustment.override_at(now) {
                (rule, subject.source) = (of_override, AmountSource::Override);
            }
            subject.granted = adjustment.granted_at(now);
        }
        subject.limit.rule = rule.plus(subject.granted).starting_on(day);
        if let (Some(window @ Window::MonthFrom(_)), 1..) = (subject.limit.rule.window(), limit.spent_until.0) {
            // The restore happened at some time in the calendar month that ends at `spent_until`.
            subject.limit.spent_until = window.end(Wall(limit.spent_until.0 - 1));
        }
        subject
    }
}

impl SubjectLimit {
    const fn plain(limit: Limit) -> Self {
        Self {
            limit,
            source: AmountSource::Default,
            plan: None,
            granted: 0,
            knows_plan: false,
            token_plan: None,
            keeps_usage: false,
            outlasts_edits: false,
            thresholds: 0,
            windows_kept: WINDOWS_KEPT,
        }
    }

    pub(crate) const fn retention(&self) -> Retention {
        Retention { windows: self.windows_kept, outlasts_edits: self.outlasts_edits }
    }

    /// Whether a plan or an override lifts the limit for this subject.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.source != AmountSource::Default && self.limit.rule.is_unlimited()
    }
}

impl AmountSource {
    /// The name in the admin API and the access log.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Plan => "plan",
            Self::Override => "override",
        }
    }
}

impl Registry {
    /// The consumers that were created, changed or deleted since `earlier`. The cost follows their number.
    #[must_use]
    pub fn consumers_changed_since(&self, earlier: &Self) -> BTreeSet<Name> {
        let names = earlier.consumers.diff(&self.consumers).map(|difference| match difference {
            DiffItem::Add(name, _) | DiffItem::Update { new: (name, _), .. } | DiffItem::Remove(name, _) => {
                name.clone()
            }
        });
        names.collect()
    }

    /// The consumer that a subject belongs to; `None` if it is deleted, or the subject is that of a token.
    #[must_use]
    pub fn consumer_of(&self, part: ConsumerPart, subject: &[u8]) -> Option<&Arc<Consumer>> {
        let (ConsumerPart::Name(place) | ConsumerPart::Key(place)) = part;
        let text = std::str::from_utf8(subject.split(|byte| *byte == SUBJECT_SEPARATOR).nth(place.into())?).ok()?;
        match part {
            ConsumerPart::Name(_) => self.consumers.get(text),
            ConsumerPart::Key(_) => self.consumers.get(self.keys.get(&text.parse::<KeyId>().ok()?)?.consumer()),
        }
    }
}

impl LimitPlans {
    /// The day on which a consumer's months start; `None` unless its attribute holds a valid day.
    #[must_use]
    pub fn billing_day(&self, consumer: &Consumer) -> Option<u8> {
        parse_day(consumer.attributes.get(self.day_attribute.as_ref()?)?)
    }

    /// Whether a change of a consumer can change its amount or its windows.
    #[must_use]
    pub fn reads_consumers(&self) -> bool {
        self.day_attribute.is_some() || (self.plan_attribute.is_some() && !self.rules.is_empty())
    }

    pub(crate) fn check(&self, name: &Name, own: &Rule) -> Result<(), ProposalRejection> {
        ProposalRejection::check_at_most(Field::Labels, self.rules.len(), PLANS_MAX)?;
        ProposalRejection::check_at_most(Field::Labels, self.windows_kept.into(), WINDOWS_KEPT_MAX.into())?;
        self.rules.values().chain([own]).try_for_each(|rule| check_like(name, rule, own))
    }
}

/// Parses a day of the month, from 1 to 31.
#[must_use]
pub fn parse_day(text: &str) -> Option<u8> {
    text.parse().ok().filter(|day| (1..=31).contains(day))
}

/// Checks a rule that stands in for the rule `own` of a limit.
pub(crate) fn check_like(name: &Name, rule: &Rule, own: &Rule) -> Result<(), ProposalRejection> {
    rule.check()?;
    if rule.is_like(own) && !matches!(rule.window(), Some(Window::MonthFrom(_))) {
        return Ok(());
    }
    Err(crate::adjustment::AdjustmentRejection::OtherKind { limit: name.clone() }.into())
}

impl TokenPlan {
    /// The id of a plan: 60 bits of the FNV-1a hash of its name. Unlike a position, it survives edits of the limit.
    #[must_use]
    pub fn id_of(plan: &Name) -> u64 {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        (plan.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, step) & TAGGED_VALUE_MAX).max(1)
    }

    /// The report that carries it.
    #[must_use]
    pub fn report(self) -> Spent {
        BucketReport::Plan(self).into()
    }

    /// The plan of the newer token. `later` wins a tie.
    #[must_use]
    pub fn newest(earlier: Option<Self>, later: Option<Self>) -> Option<Self> {
        earlier.into_iter().chain(later).max_by_key(|plan| plan.issued)
    }
}

/// Creates or replaces a limit with its plans. Returns `false` if nothing changed.
pub(crate) fn put_limit(
    registry: &mut Registry,
    now: Tick,
    name: &Name,
    bytes: &Arc<[u8]>,
    (rule, plans): (&Rule, Option<&Arc<LimitPlans>>),
) -> Result<bool, ProposalRejection> {
    let is_new_window = matches!(rule.window(), Some(Window::Week | Window::MonthFrom(_)));
    if (plans.is_some() || is_new_window) && !registry.has(Feature::Plans) {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: Feature::Plans.level() });
    }
    check_like(name, rule, rule)?;
    plans.map_or(Ok(()), |plans| plans.check(name, rule))?;
    let before = registry.limits.get(name).copied();
    let is_changed = resource::put_limit_rule(registry, now, Kind::Limit, name, bytes, rule)?;
    if before.is_some_and(|before| !before.rule.is_like(rule)) {
        registry.adjustments.forget_limit(name);
    }
    if registry.limit_plans.get(name) == plans {
        return Ok(is_changed);
    }
    match plans {
        Some(plans) => registry.limit_plans.insert(name.clone(), Arc::clone(plans)),
        None => registry.limit_plans.remove(name),
    };
    // A new generation makes nodes close the shares that were granted under the old plans.
    if let Some(limit) = registry.limits.get_mut(name).filter(|limit| Some(**limit) == before) {
        (limit.generation, limit.changed) = (limit.generation.saturating_add(1).min(registry.revision), now);
    }
    Ok(true)
}

/// Deletes a limit's rule, plans and adjustments. Its usage history stays.
pub(crate) fn forget_limit(registry: &mut Registry, name: &Name) {
    registry.limits.remove(name);
    registry.limit_plans.remove(name);
    registry.adjustments.forget_limit(name);
}
