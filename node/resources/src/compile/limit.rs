//! Limits, ready to count.

use super::{Compiled, Read};
use crate::{
    document::{
        LimitDocument, LimitMode, Overage, Per, Resource, Route, Scope, UnbilledStatus, WhenUnavailable, amount_text,
    },
    kind::limit::{in_flight, plans::UNLIMITED},
    resource_set,
};
use ipnet::IpNet;
use machine::{
    Name, Registry, Wall,
    adjustment::Adjustment,
    consumer::Consumer,
    limit::Rule,
    plan::{AmountSource, ConsumerPart, TokenPlan, attribute_part, parse_day},
    resource::Kind,
};
use serde_json::Value;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokens::{ClaimPath, VerifiedToken};
use units::Span;

/// A limit, ready to count.
#[derive(Debug, PartialEq, Eq)]
pub struct CompiledLimit {
    /// The limit's name.
    pub name: Name,
    /// The revision of the limit's document.
    pub revision: u64,
    /// The kind and the amount.
    pub rule: Rule,
    /// The request attributes that select a bucket.
    pub per: Vec<Per>,
    /// Whether the limit is cluster-wide or per node.
    pub scope: Scope,
    /// Whether the limit rejects requests. A shadow limit only counts.
    pub is_enforced: bool,
    /// Maximum subjects with their own bucket, for limits where clients choose their subject.
    pub subjects_max: Option<u32>,
    /// The networks whose requests the limit neither counts nor rejects.
    pub exempt_networks: Vec<IpNet>,
    /// How long a rate may delay a request instead of rejecting it.
    pub delay_max: Option<Duration>,
    /// The statuses whose requests return to a quota.
    pub unbilled_statuses: Vec<UnbilledStatus>,
    /// The unit that is counted, or `None` for requests.
    pub unit: Option<Name>,
    /// Whether a node admits its part of the limit while it cannot reach the cluster.
    pub admits_locally: bool,
    /// Set if callers can have other amounts or windows than those of `rule`.
    pub plans: Option<Box<CompiledPlans>>,
}

/// The plans of a limit, ready to choose from.
#[derive(Debug, PartialEq, Eq)]
pub struct CompiledPlans {
    /// From the smallest amount to the largest.
    listed: Vec<ListedPlan>,
    /// The overage of callers without a listed plan.
    overage: Overage,
    /// The attribute by which consumers share a bucket, and so a plan.
    shared_part: Option<ConsumerPart>,
    attribute: Option<Name>,
    /// The claim that names a caller's plan, if one does.
    pub claim: Option<ClaimPath>,
    /// The attribute with the billing day. Only set for `scope: node`: otherwise the cluster keeps the windows.
    day_attribute: Option<Name>,
}

#[derive(Debug, PartialEq, Eq)]
struct ListedPlan {
    name: Name,
    rule: Rule,
    overage: Overage,
    /// See [`TokenPlan::id_of`].
    id: u64,
}

/// The amount of a limit that applies to one caller. The cluster arrives at the same: see [`machine::plan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallerAmount {
    /// The rule. A quota includes the grants for this window, the credit at its start, and the overage.
    pub rule: Rule,
    /// Where it comes from.
    pub source: AmountSource,
    /// The position of the caller's plan, if the limit lists it: see [`CompiledLimit::plan_name`].
    pub plan: Option<u16>,
    has_unlimited_overage: bool,
    /// The part of a quota that is credit.
    pub credit: u64,
    /// Whether the caller has only grants and credit, so that a new window brings it nothing.
    pub is_prepaid: bool,
    /// When the caller's window ends, if that was read from its bucket in the cluster. `rule` lacks its billing day.
    pub window_end: Option<Wall>,
}

impl CallerAmount {
    /// Whether a plan, an override or the overage lifts the limit for this caller.
    #[inline]
    pub fn is_unlimited(&self) -> bool {
        self.has_unlimited_overage || (self.source != AmountSource::Default && self.rule.is_unlimited())
    }

    /// `100/s, burst 200`, `10000/day`, `4 in flight` or `unlimited`.
    pub fn text(&self) -> String {
        if self.is_unlimited() { UNLIMITED.to_owned() } else { amount_text(&self.rule, self.source) }
    }
}

impl CompiledLimit {
    /// The limit's own amount, without its overage.
    #[inline]
    pub const fn own_amount(&self) -> CallerAmount {
        CallerAmount {
            rule: self.rule,
            source: AmountSource::Default,
            plan: None,
            has_unlimited_overage: false,
            credit: 0,
            is_prepaid: self.rule.burst() == 0,
            window_end: None,
        }
    }

    /// The amount for a request to which the limit no longer applies.
    pub const fn lifted_amount(&self) -> CallerAmount {
        CallerAmount {
            rule: self.rule.unlimited(),
            source: AmountSource::Override,
            is_prepaid: false,
            ..self.own_amount()
        }
    }

    /// The amount for a caller. `adjusted` is the adjustment of its subject, with the cluster's time.
    #[inline]
    pub fn amount(
        &self,
        registry: &Registry,
        consumer: Option<&Consumer>,
        token: Option<TokenPlan>,
        adjusted: Option<(&Adjustment, Wall)>,
    ) -> CallerAmount {
        let (mut amount, mut day, mut overage) = (self.own_amount(), None, Overage::default());
        if let Some(plans) = &self.plans {
            let attribute = |name: &Option<Name>| consumer?.attributes.get(name.as_ref()?);
            let mut listed = (0..=u16::MAX).zip(&plans.listed);
            let found = match (attribute(&plans.attribute), token) {
                (Some(named), _) => listed.find(|(_, plan)| plan.name.as_str() == named),
                (None, Some(token)) => listed.find(|(_, plan)| plan.id == token.id),
                (None, None) => None,
            };
            if let Some((place, plan)) = found {
                (amount.rule, amount.source, amount.plan) = (plan.rule, AmountSource::Plan, Some(place));
                amount.is_prepaid = plan.rule.burst() == 0;
            }
            overage = found.map_or(plans.overage, |(_, plan)| plan.overage);
            day = plans.day_attribute.as_ref().and_then(|term| self.billing_day(registry, consumer?, term));
        }
        if let Some((adjustment, now)) = adjusted {
            if let Some(rule) = adjustment.override_at(now) {
                (amount.rule, amount.source) = (rule, AmountSource::Override);
                amount.is_prepaid &= rule.burst() == 0;
            }
            // Only the cluster deducts credit. A node's bucket would get it again in every window.
            let credit = if self.scope == Scope::Cluster { adjustment.credit } else { 0 };
            amount.rule = amount.rule.plus(adjustment.granted_at(now).saturating_add(credit));
            amount.credit = credit;
        }
        if overage.tokens() > 0 {
            (amount.rule, amount.has_unlimited_overage) = (amount.rule.plus(overage.tokens()), overage.is_unlimited());
            amount.is_prepaid = false;
        }
        day.map_or(amount, |day| CallerAmount { rule: amount.rule.starting_on(day), ..amount })
    }

    /// The billing day of a consumer's bucket. In an organisation, it need not come from the member that has the plan.
    #[inline(never)]
    fn billing_day(&self, registry: &Registry, consumer: &Consumer, term: &Name) -> Option<u8> {
        let deciding = match self.shared_part() {
            Some(ConsumerPart::Attribute(_, attribute)) => {
                registry.deciding_sharer(&self.name, (attribute, &attribute_part(consumer, attribute)), Some(term))
            }
            _ => None,
        };
        parse_day(deciding.map_or(consumer, |first| &**first).attributes.get(term)?)
    }

    /// The attribute by which consumers share a bucket, if the amount depends on the first of them.
    #[inline]
    pub fn shared_part(&self) -> Option<&ConsumerPart> {
        self.plans.as_ref()?.shared_part.as_ref()
    }

    /// The plan that a token names, if this limit takes plans from tokens.
    #[inline]
    pub fn token_plan(&self, token: Option<&VerifiedToken>) -> Option<TokenPlan> {
        let (plans, token) = (self.plans.as_ref()?, token?);
        let claim = token.claim(plans.claim.as_ref()?);
        let number = claim.and_then(Value::as_u64).map(|number| number.to_string());
        let named = claim.and_then(Value::as_str).or(number.as_deref());
        let found = (1..).zip(&plans.listed).find(|(_, plan)| Some(plan.name.as_str()) == named);
        let (rank, id) = found.map_or((0, 0), |(rank, plan)| (rank, plan.id));
        // Tokens are dated in seconds. Within a second the larger plan wins, or a caller with two tokens would switch
        // plans with every request, and each switch is a log entry.
        Some(TokenPlan { id, issued: token.issued_at.unwrap_or(token.expires).plus_ms(rank) })
    }

    /// The part of a caller's quota that is overage.
    pub fn overage(&self, amount: &CallerAmount) -> u64 {
        let Some(plans) = &self.plans else { return 0 };
        let listed = amount.plan.and_then(|place| plans.listed.get(usize::from(place)));
        listed.map_or(plans.overage, |plan| plan.overage).tokens()
    }

    /// The name of the listed plan that a caller has.
    pub fn plan_name(&self, amount: &CallerAmount) -> Option<&Name> {
        self.plans.as_ref()?.listed.get(usize::from(amount.plan?)).map(|plan| &plan.name)
    }

    pub(super) fn new(name: &Name, revision: u64, limit: LimitDocument) -> Self {
        let listed = limit.plans.rules.iter().map(|(name, rule)| ListedPlan {
            name: name.clone(),
            rule: *rule,
            overage: limit.plans.overage_of(name),
            id: TokenPlan::id_of(name),
        });
        let mut listed: Vec<_> = listed.collect();
        listed.sort_by_key(|plan| plan.rule.burst());
        let day_attribute = limit.plans.window_start.clone().filter(|_| limit.scope == Scope::Node);
        let (attribute, claim) = (limit.plans.attribute(), limit.plans.claim().cloned());
        let reads_plans = !listed.is_empty() || day_attribute.is_some();
        let shared_part =
            limit.consumer_part().filter(|part| reads_plans && matches!(part, ConsumerPart::Attribute(..)));
        let overage = limit.plans.overage;
        // A change of the billing day gives one window a smaller amount.
        let has_plans = reads_plans || overage.tokens() > 0 || limit.plans.window_start.is_some();
        Self {
            plans: has_plans
                .then(|| Box::new(CompiledPlans { listed, overage, shared_part, attribute, claim, day_attribute })),
            name: name.clone(),
            revision,
            rule: limit.rule,
            per: limit.per,
            scope: limit.scope,
            is_enforced: limit.mode == LimitMode::Enforce,
            subjects_max: limit.max_subjects,
            exempt_networks: limit.exempt_networks,
            delay_max: limit.delay_max.map(Span::duration),
            unbilled_statuses: limit.unbilled_statuses,
            unit: if limit.rule.is_in_flight() { Name::new(in_flight::UNIT).ok() } else { limit.unit },
            admits_locally: limit.when_unavailable == WhenUnavailable::Local,
        }
    }
}

/// Compiles all limits, reusing unchanged ones from `before`.
pub(super) fn compile_all(
    registry: &Registry,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> Vec<(Name, Read<CompiledLimit>)> {
    let known: HashMap<&Name, &Arc<CompiledLimit>> = before.limits.iter().map(|limit| (&limit.name, limit)).collect();
    registry
        .documents_of(Kind::Limit)
        .map(|(name, document)| {
            if let Some(limit) = known.get(name).filter(|limit| limit.revision == document.revision) {
                return (name.clone(), Ok(Arc::clone(limit)));
            }
            let compiled = resource_set::stored(Kind::Limit, name, document).and_then(|resource| match resource {
                Resource::Limit(limit) => Ok(Arc::new(CompiledLimit::new(name, document.revision, limit))),
                _ => Err("it is not a limit".to_owned()),
            });
            let compiled = compiled.map_err(|reason| {
                unreadable.push(format!("limit {name}: {reason}"));
                format!("limit {name}: {reason}").into()
            });
            (name.clone(), compiled)
        })
        .collect()
}

type LimitList = Vec<Arc<CompiledLimit>>;

/// The limits of a route, and those of its anonymous callers. If one is missing or unreadable, returns the reason, and the route admits nothing.
pub(super) fn of_route(
    route: &Route,
    limits: &HashMap<&Name, &Read<CompiledLimit>>,
) -> Result<(LimitList, Option<LimitList>), Arc<str>> {
    let one = |name: &Name| match limits.get(name) {
        Some(limit) => (*limit).clone(),
        None => Err(format!("unknown limit {name:?}").into()),
    };
    let list = |names: &[Name]| names.iter().map(one).collect::<Result<LimitList, _>>();
    Ok((list(&route.limits)?, route.anonymous_limits.as_deref().map(list).transpose()?))
}
