//! Limits, ready to count.

use super::{Compiled, Read};
use crate::{
    document::{LimitDocument, LimitMode, Per, Resource, Route, Scope, WhenUnavailable},
    resource_set,
};
use machine::{
    Name, Registry, Wall,
    adjustment::Adjustment,
    consumer::Consumer,
    limit::Rule,
    plan::{AmountSource, TokenPlan, parse_day},
    resource::Kind,
};
use serde_json::Value;
use std::{collections::HashMap, sync::Arc};
use tokens::{ClaimPath, VerifiedToken};

/// A limit, ready to count.
#[derive(Debug, PartialEq, Eq)]
pub struct CompiledLimit {
    /// The limit's name.
    pub name: Name,
    /// The revision of the limit's document.
    pub revision: u64,
    /// Rate and burst.
    pub rule: Rule,
    /// The request attributes that select a bucket.
    pub per: Vec<Per>,
    /// Whether the limit is cluster-wide or per node.
    pub scope: Scope,
    /// Whether the limit rejects requests. A shadow limit only counts.
    pub is_enforced: bool,
    /// Maximum subjects with their own bucket, for limits where clients choose their subject.
    pub subjects_max: Option<u32>,
    /// The unit that is counted, or `None` for requests.
    pub unit: Option<Name>,
    /// Whether a node admits its part of the limit while it cannot reach the cluster.
    pub admits_locally: bool,
    /// Set if callers can have different amounts or windows.
    pub plans: Option<Box<CompiledPlans>>,
}

/// The plans of a limit, ready to choose from.
#[derive(Debug, PartialEq, Eq)]
pub struct CompiledPlans {
    /// Each plan with its rule and its [`TokenPlan::id_of`], from the smallest amount to the largest.
    listed: Vec<(Name, Rule, u64)>,
    attribute: Option<Name>,
    /// The claim that names a caller's plan, if one does.
    pub claim: Option<ClaimPath>,
    /// The attribute with the billing day. Only set for `scope: node`: otherwise the cluster keeps the windows.
    day_attribute: Option<Name>,
}

/// The amount of a limit that applies to one caller. The cluster arrives at the same: see [`machine::plan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallerAmount {
    /// The rule. A quota includes the tokens that were granted for this window.
    pub rule: Rule,
    /// Where it comes from.
    pub source: AmountSource,
    /// The position of the caller's plan, if the limit lists it: see [`CompiledLimit::plan_name`].
    pub plan: Option<u16>,
}

impl CallerAmount {
    /// Whether a plan or an override lifts the limit for this caller.
    #[inline]
    pub fn is_unlimited(&self) -> bool {
        self.source != AmountSource::Default && self.rule.is_unlimited()
    }
}

impl CompiledLimit {
    /// The limit's own amount.
    #[inline]
    pub const fn own_amount(&self) -> CallerAmount {
        CallerAmount { rule: self.rule, source: AmountSource::Default, plan: None }
    }

    /// The amount for a caller. `adjusted` is the adjustment of its subject, with the cluster's time.
    #[inline]
    pub fn amount(
        &self,
        consumer: Option<&Consumer>,
        token: Option<TokenPlan>,
        adjusted: Option<(&Adjustment, Wall)>,
    ) -> CallerAmount {
        let (mut amount, mut day) = (self.own_amount(), None);
        if let Some(plans) = &self.plans {
            let attribute = |name: &Option<Name>| consumer?.attributes.get(name.as_ref()?);
            let mut listed = (0..=u16::MAX).zip(&plans.listed);
            let found = match (attribute(&plans.attribute), token) {
                (Some(named), _) => listed.find(|(_, (name, ..))| name.as_str() == named),
                (None, Some(token)) => listed.find(|(_, (.., id))| *id == token.id),
                (None, None) => None,
            };
            if let Some((place, (_, rule, _))) = found {
                amount = CallerAmount { rule: *rule, source: AmountSource::Plan, plan: Some(place) };
            }
            day = attribute(&plans.day_attribute).and_then(|day| parse_day(day));
        }
        if let Some((adjustment, now)) = adjusted {
            if let Some(rule) = adjustment.override_at(now) {
                (amount.rule, amount.source) = (rule, AmountSource::Override);
            }
            amount.rule = amount.rule.plus(adjustment.granted_at(now));
        }
        day.map_or(amount, |day| CallerAmount { rule: amount.rule.starting_on(day), ..amount })
    }

    /// The plan that a token names, if this limit takes plans from tokens.
    #[inline]
    pub fn token_plan(&self, token: Option<&VerifiedToken>) -> Option<TokenPlan> {
        let (plans, token) = (self.plans.as_ref()?, token?);
        let claim = token.claim(plans.claim.as_ref()?);
        let number = claim.and_then(Value::as_u64).map(|number| number.to_string());
        let named = claim.and_then(Value::as_str).or(number.as_deref());
        let found = (1..).zip(&plans.listed).find(|(_, (name, ..))| Some(name.as_str()) == named);
        let (rank, id) = found.map_or((0, 0), |(rank, (.., id))| (rank, *id));
        // Tokens are dated in seconds. Within a second the larger plan wins, or a caller with two tokens could switch
        // plans with every request, and collect the larger burst each time.
        Some(TokenPlan { id, issued: token.issued_at.unwrap_or(token.expires).plus_ms(rank) })
    }

    /// The name of the listed plan that a caller has.
    pub fn plan_name(&self, amount: &CallerAmount) -> Option<&Name> {
        self.plans.as_ref()?.listed.get(usize::from(amount.plan?)).map(|(name, ..)| name)
    }

    pub(super) fn new(name: &Name, revision: u64, limit: LimitDocument) -> Self {
        let listed = limit.plans.rules.iter().map(|(name, rule)| (name.clone(), *rule, TokenPlan::id_of(name)));
        let mut listed: Vec<_> = listed.collect();
        listed.sort_by_key(|(_, rule, _)| rule.burst());
        let day_attribute = limit.plans.window_start.clone().filter(|_| limit.scope == Scope::Node);
        let (attribute, claim) = (limit.plans.attribute(), limit.plans.claim().cloned());
        let has_plans = !listed.is_empty() || day_attribute.is_some();
        Self {
            plans: has_plans.then(|| Box::new(CompiledPlans { listed, attribute, claim, day_attribute })),
            name: name.clone(),
            revision,
            rule: limit.rule,
            per: limit.per,
            scope: limit.scope,
            is_enforced: limit.mode == LimitMode::Enforce,
            subjects_max: limit.max_subjects,
            unit: limit.unit,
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

/// The limits of a route. If one is missing or unreadable, returns the reason, and the route admits nothing.
pub(super) fn of_route(
    route: &Route,
    limits: &HashMap<&Name, &Read<CompiledLimit>>,
) -> Result<Vec<Arc<CompiledLimit>>, Arc<str>> {
    let one = |name: &Name| match limits.get(name) {
        Some(limit) => (*limit).clone(),
        None => Err(format!("unknown limit {name:?}").into()),
    };
    route.limits.iter().map(one).collect()
}
