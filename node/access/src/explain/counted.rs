//! The limits that would count a hypothetical request, and against which subjects. Only the cluster knows their
//! remaining capacity, which changes every millisecond; the admin service adds it.

use crate::{billed_consumer, identify::Identity, select_limits, target::RequestTarget};
use machine::{Name, Registry, View, allowance::BucketId, limit::Rule, plan::AmountSource, resource::Kind};
use resources::{
    compile::{CompiledLimit, CompiledRoute},
    document::{LimitDocument, MeteredCost, Per, Resource, Route, Scope},
    resource_set,
    subject::{self, AmbiguousParameter, CountedParameters, SubjectPart},
};
use std::net::IpAddr;

/// A limit that would count a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedLimit {
    /// The limit's name.
    pub limit: Name,
    /// The subject that is counted, with its parts in the order of `per`. Parts that only a real request has appear in
    /// `<>`.
    pub subject: String,
    /// The limit's `per`, such as `consumer,route`.
    pub per: String,
    /// The rule that applies to the caller, such as `100/s, burst 200`.
    pub rule: String,
    /// Where that rule comes from.
    pub source: AmountSource,
    /// The plan, if the rule comes from it.
    pub plan: Option<Name>,
    /// The capacity under that rule, if it depends on the token: the cluster may not have seen this token yet.
    pub token_capacity: Option<u64>,
    /// The tokens that the request costs. For a metered cost, the minimum that is reserved.
    pub cost: u64,
    /// The tokens that refill within the limit's `delay_max`.
    pub delayable: u64,
    /// Whether the limit counts requests in flight. The request then takes one place.
    pub is_in_flight: bool,
    /// Whether the limit is a quota that the caller can use up.
    pub is_finite_quota: bool,
    /// `enforce`, or `shadow` (counts but never rejects).
    pub mode: &'static str,
    /// `cluster`, or `node` (each node counts separately).
    pub scope: &'static str,
    /// The cluster's bucket, if there is one and the whole subject is known.
    pub bucket: Option<BucketId>,
}

/// The limits of a route, in the route's order.
pub(super) fn counted(
    view: &View,
    compiled: &CompiledRoute,
    caller: Option<&Identity>,
    client: Option<IpAddr>,
    target: &RequestTarget<'_>,
) -> Result<Vec<AppliedLimit>, AmbiguousParameter> {
    let (registry, route_name) = (&view.registry, &compiled.name);
    let Some(route) = route_of(registry, route_name) else { return Ok(Vec::new()) };
    let selection = select_limits(compiled, caller);
    let selection = client.map_or(selection, |client| selection.exempting(compiled, client));
    let limits = || selection.of_request(compiled).map(|limit| &**limit);
    let parameters = CountedParameters::read(compiled, limits(), &std::iter::once(&*target.path), target.query)?;
    let counts = |ready: &CompiledLimit| {
        let name = &ready.name;
        let limit = limit_of(registry, name)?;
        let is_in_flight = limit.rule.is_in_flight();
        let part = |per| part(per, (route_name, &parameters), caller, client, registry);
        let text = |per| part(per).map_or_else(|| format!("<{per}>"), |part| part.to_string());
        let parts: Vec<String> = limit.per.iter().map(text).collect();
        let known: Option<Vec<_>> = limit.per.iter().map(part).collect();
        let bucket = known.map(|known| {
            let mut subject = Vec::new();
            subject::encode_parts(known.into_iter(), &mut subject);
            BucketId { limit: name.clone(), subject: subject.into() }
        });
        let adjustment = bucket.as_ref().and_then(|id| registry.adjustments.get(name, &id.subject));
        let token = ready.token_plan(caller.and_then(Identity::token).map(|known| &known.token));
        let consumer = caller.and_then(|caller| billed_consumer(ready, caller, registry));
        let amount = ready.amount(registry, consumer, token, adjustment.map(|it| (&**it, view.at.wall)));
        let cost = route.cost.of(name).map_or(route.cost.fixed(), MeteredCost::least);
        let delayable = match (amount.rule, ready.delay_max) {
            (Rule::Rate(rate), Some(delay)) => {
                (delay.as_micros() * u128::from(rate.tokens)).checked_div(rate.period_us.into())
            }
            _ => None,
        };
        Some(AppliedLimit {
            limit: name.clone(),
            subject: parts.join(","),
            per: limit.per_text(),
            rule: amount.text(),
            source: amount.source,
            plan: ready.plan_name(&amount).filter(|_| amount.source == AmountSource::Plan).cloned(),
            token_capacity: token.map(|_| amount.rule.burst()),
            cost: if is_in_flight { 1 } else { cost },
            delayable: delayable.map_or(0, |tokens| u64::try_from(tokens).unwrap_or(u64::MAX)),
            is_in_flight,
            is_finite_quota: amount.rule.window().is_some() && !amount.is_unlimited(),
            mode: limit.mode.as_str(),
            scope: limit.scope.as_str(),
            bucket: bucket.filter(|_| limit.scope == Scope::Cluster),
        })
    };
    Ok(limits().filter_map(counts).collect())
}

/// The settings of a route and its limits that give up a guarantee during an outage.
pub(super) fn opt_outs(route: &CompiledRoute, caller: Option<&Identity>) -> Vec<String> {
    let serves = route.serves_isolated.then(|| match route.isolated_max {
        Some(max) => format!("when_isolated: serve (isolated_max: {}s)", max.as_secs_f64()),
        None => "when_isolated: serve".to_owned(),
    });
    let limits = select_limits(route, caller).of_request(route);
    let local = limits.filter(|limit| limit.admits_locally && limit.is_enforced);
    serves.into_iter().chain(local.map(|limit| format!("when_unavailable: local (limit {})", limit.name))).collect()
}

fn part<'a>(
    per: &'a Per,
    (route, parameters): (&'a Name, &'a CountedParameters),
    caller: Option<&'a Identity>,
    client: Option<IpAddr>,
    registry: &'a Registry,
) -> Option<SubjectPart<'a>> {
    match per {
        Per::Key => caller.and_then(|caller| match caller.key_id() {
            Some(id) => Some(SubjectPart::Key(id)),
            None => caller.token()?.counted_subject().map(|subject| SubjectPart::Subject(subject)),
        }),
        Per::Consumer => caller.map(|caller| match caller.counted_consumer() {
            Some(consumer) => SubjectPart::Name(consumer),
            None => caller
                .token()
                .and_then(|known| known.counted_subject())
                .map_or(SubjectPart::Absent, |subject| SubjectPart::Subject(subject)),
        }),
        Per::Route => Some(SubjectPart::Name(route)),
        Per::All => Some(SubjectPart::ALL),
        Per::Claim(path) => caller.and_then(|caller| caller.token()?.token.claim(path)).map(SubjectPart::Claim),
        Per::Ip => client.map(SubjectPart::Ip),
        Per::Param(_) | Per::Query(_) => Some(parameters.get(per).map_or(SubjectPart::Absent, SubjectPart::Header)),
        Per::Header(_) | Per::Service(_) => None,
        Per::Issuer => caller.map(|caller| {
            caller.token().and_then(|known| known.counted_issuer()).map_or(SubjectPart::Absent, SubjectPart::Name)
        }),
        Per::Attribute(name) => caller.map(|caller| {
            let subject = caller.token().and_then(|known| known.counted_subject()).map(|subject| &**subject);
            SubjectPart::attribute(name, caller.counted_consumer(), subject, registry)
        }),
    }
}

// An unreadable document makes its route unavailable, which is reported before this point.
fn route_of(registry: &Registry, name: &Name) -> Option<Route> {
    match resource_set::stored(Kind::Route, name, registry.document(Kind::Route, name)?) {
        Ok(Resource::Route(route)) => Some(*route),
        _ => None,
    }
}

fn limit_of(registry: &Registry, name: &Name) -> Option<LimitDocument> {
    match resource_set::stored(Kind::Limit, name, registry.document(Kind::Limit, name)?) {
        Ok(Resource::Limit(limit)) => Some(limit),
        _ => None,
    }
}
