//! Limits and the routes that name them.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{CredentialPlace, Defaults, LimitDocument, LimitMode, MeteredCost, Per, Resource, Route, Scope},
    parse::ResourceFile,
    route::conditions::is_alike,
    rule,
};
use machine::{
    Name,
    consumer::ConsumerSpec,
    limit::{Rate, Rule},
    plan::parse_day,
    resource::Kind,
};
use std::collections::{BTreeMap, BTreeSet};

/// The time's worth of its rate that a burst should cover. A smaller bucket runs empty between two grants and admits
/// less than the rate, because nodes report every 10 ms and the reply takes time too.
const BURST_COVERS_US: u128 = 20_000;
/// What a long prompt to a language model reserves. A default burst below it is probably an oversight.
const LARGE_RESERVATION: u64 = 200_000;

/// The limits that a route charges or reports, each with the field that names it.
pub(crate) fn named_by(route: &Route) -> impl Iterator<Item = (String, &Name)> {
    let lists = [
        ("limits", route.limits.as_slice()),
        ("anonymous_limits", route.anonymous_limits.as_deref().unwrap_or_default()),
        ("usage", route.destination.reported_limits()),
    ];
    lists
        .into_iter()
        .flat_map(|(field, names)| (0..).zip(names).map(move |(index, name)| (format!("{field}[{index}]"), name)))
}

/// The attributes of a consumer that `limits` read and cannot use, each with its warning: a plan that none of them
/// lists, and a billing day that is not one.
pub fn plan_warnings(limits: &[&LimitDocument], consumer: &ConsumerSpec) -> Vec<(Name, String)> {
    PlanAttributes::of(limits).warnings(consumer)
}

/// The usual names for the default amounts. They are no typos, although no limit lists them.
const DEFAULT_PLAN_NAMES: [&str; 2] = ["free", "default"];

/// The attributes of consumers that limits read.
#[derive(Default)]
struct PlanAttributes<'l> {
    /// The plans that any limit lists, by the attribute that selects them.
    plans: BTreeMap<Name, BTreeSet<&'l str>>,
    /// The attributes that name the first day of a month.
    window_starts: BTreeSet<&'l Name>,
}

impl<'l> PlanAttributes<'l> {
    fn of(limits: &[&'l LimitDocument]) -> Self {
        let mut all = Self::default();
        for plans in limits.iter().map(|limit| &limit.plans) {
            if let Some(attribute) = plans.attribute().filter(|_| !plans.rules.is_empty()) {
                all.plans.entry(attribute).or_default().extend(plans.rules.keys().map(Name::as_str));
            }
            all.window_starts.extend(&plans.window_start);
        }
        all
    }

    fn warnings(&self, consumer: &ConsumerSpec) -> Vec<(Name, String)> {
        let mut warnings = Vec::new();
        for (attribute, value) in &consumer.attributes {
            if let Some(listed) = self.plans.get(attribute).filter(|listed| !listed.contains(value.as_str()))
                && !DEFAULT_PLAN_NAMES.contains(&value.as_str())
            {
                let listed = listed.iter().copied().take(10).collect::<Vec<_>>().join(", ");
                let message = format!(
                    "no limit lists the plan {value:?}, so the consumer gets the default amounts; listed plans: {listed}"
                );
                warnings.push((attribute.clone(), message));
            }
            if parse_day(value).is_none() && self.window_starts.contains(attribute) {
                let message = format!("{value:?} is not a day from 1 to 31, so the consumer's months start on the 1st");
                warnings.push((attribute.clone(), message));
            }
        }
        warnings
    }
}

impl ResourceSet {
    pub(super) fn defaults(&self) -> Option<(&Name, &Defaults)> {
        self.of_kind(Kind::Defaults).find_map(|(name, resource)| match resource {
            Ok(Resource::Defaults(defaults)) => Some((name, defaults)),
            _ => None,
        })
    }

    /// Adds the [`plan_warnings`] of the consumers that a file defines.
    pub(crate) fn check_consumer_plans(&self, file: &ResourceFile, findings: &mut Findings) {
        let limits = self.of_kind(Kind::Limit).filter_map(|(_, resource)| match resource {
            Ok(Resource::Limit(limit)) if !limit.plans.rules.is_empty() || limit.plans.window_start.is_some() => {
                Some(limit)
            }
            _ => None,
        });
        let limits: Vec<&LimitDocument> = limits.collect();
        let attributes = PlanAttributes::of(&limits);
        for ((_, name), resource) in file.resources.iter().filter(|_| !limits.is_empty()) {
            let Resource::Consumer(consumer) = resource else { continue };
            findings.warnings.extend(attributes.warnings(consumer).into_iter().map(|(attribute, message)| Finding {
                resource_kind: ResourceKind::Consumer,
                ..finding(Kind::Limit, name, attribute.as_str(), message)
            }));
        }
    }

    pub(super) fn check_limits(&self, findings: &mut Findings) {
        let mut used: BTreeSet<&Name> = BTreeSet::new();
        if let Some((name, defaults)) = self.defaults() {
            used.extend(&defaults.limits);
            for (index, limit) in defaults.limits.iter().enumerate().filter(|(_, it)| !self.has(Kind::Limit, it)) {
                findings.missing(Kind::Defaults, name, &format!("limits[{index}]"), format!("unknown limit {limit:?}"));
            }
        }
        for (name, route) in self.routes() {
            used.extend(route.charged_limits());
            self.check_limits_of(name, route, findings);
        }
        for (name, resource) in self.of_kind(Kind::Limit) {
            let Ok(Resource::Limit(limit)) = resource else { continue };
            if !used.contains(name) {
                findings.warning(Kind::Limit, name, "", "no route uses this limit, so it has no effect".to_owned());
            }
            if let Some(message) = thin_burst(limit) {
                findings.warning(Kind::Limit, name, "burst", message);
            }
        }
    }

    fn check_limits_of(&self, name: &Name, route: &Route, findings: &mut Findings) {
        for (field, limit_name) in named_by(route) {
            let origin = route.remark_on(&field);
            let about = |message: String| Finding {
                other: Some((ResourceKind::Document(Kind::Limit), limit_name.clone())),
                ..finding(Kind::Route, name, &field, message + &origin)
            };
            let Some(limit) = self.documents.get(&(Kind::Limit, limit_name.clone())) else {
                // The defaults or the base route have this error once for all routes.
                findings.unresolved.extend(origin.is_empty().then(|| about(format!("unknown limit {limit_name:?}"))));
                continue;
            };
            let mut wrong = |message: String| findings.errors.push(about(message));
            let Ok(Resource::Limit(limit)) = limit else { continue };
            uncountable(limit_name, limit, route, &field).into_iter().for_each(&mut wrong);
            if field.starts_with("usage") {
                unreportable(limit_name, limit, route).into_iter().for_each(wrong);
                continue;
            }
            misfit(limit_name, limit, route).into_iter().for_each(&mut wrong);
            if limit.rule.is_in_flight() {
                continue;
            }
            // A route may be meant for the larger plans only.
            let of_plan = |(plan, rule): (&Name, &Rule)| rule.plus(limit.plans.overage_of(plan).tokens()).burst();
            let most = limit.plans.rules.iter().map(of_plan).fold(own_capacity(limit), u64::max);
            let cost = route.cost.of(limit_name).map_or(route.cost.fixed(), MeteredCost::least);
            if cost > most && !is_prepaid(limit) {
                let what = if matches!(limit.rule, Rule::Rate(_)) { "burst" } else { "quota" };
                wrong(format!(
                    "a request costs {cost}, and the {what} of the limit {limit_name:?} is {most}: no request would be admitted"
                ));
            } else if let Some(message) = route.cost.of(limit_name).and_then(|cost| too_small(limit_name, limit, cost))
            {
                findings.warnings.push(about(message));
            }
        }
        if route.cost.fixed() > 1 && route.charged_limits().next().is_none() {
            findings.warning(Kind::Route, name, "cost", "it has no effect on a route without limits".to_owned());
        }
    }
}

/// Says why some requests of a route lack what a limit counts by. `field` is where the route names the limit.
fn uncountable(name: &Name, limit: &LimitDocument, route: &Route, field: &str) -> Option<String> {
    let authenticate = &route.authenticate;
    let has_own_list = field.starts_with("limits") && route.anonymous_limits.is_some();
    limit.per.iter().find_map(|part| {
        let problem = match part {
            Per::Service(header) if !route.forward_auth.as_ref().is_some_and(|service| service.copies(header)) => {
                format!("which the route does not get: add {header} to the `copy_headers` of its `forward_auth`")
            }
            Per::Param(_) | Per::Query(_) if field.starts_with("usage") => {
                "which belongs to the requests of other routes: remove it here".to_owned()
            }
            Per::Param(wanted) => {
                let lacking = route.paths.iter().find(|path| path.parameters().all(|name| name != wanted))?;
                format!("but the path {lacking} has no {{{wanted}}}: add it, or give that path a route of its own")
            }
            Per::Query(wanted) if authenticate.places().any(|place| is_in_query(place, wanted)) => {
                "which carries the route's credential: count by key or consumer".to_owned()
            }
            _ if part.needs_caller() && authenticate.admits_anonymous() && !has_own_list => {
                let remedy = match field {
                    _ if field.starts_with("limits") && authenticate.identifies() => {
                        "list their limits in `anonymous_limits`, or write [] there for none"
                    }
                    _ if field.starts_with("usage") => "report only limits that count by ip or a header",
                    _ => "count by route, ip or a header",
                };
                format!("which anonymous callers do not have: {remedy}")
            }
            Per::Claim(_) if !authenticate.takes_tokens() => {
                "which only tokens have, and the route takes none: add token to its authenticate".to_owned()
            }
            _ if part.needs_caller() && authenticate.is_open() => {
                "but an open route identifies no caller: count by route, ip or a header, or let the route authenticate"
                    .to_owned()
            }
            _ => return None,
        };
        Some(format!("the limit {name:?} counts by {part}, {problem}"))
    })
}

fn is_in_query(place: &CredentialPlace, name: &str) -> bool {
    matches!(place, CredentialPlace::Query(own) if is_alike(own.as_bytes(), name.as_bytes()))
}

/// Says why a setting of a limit cannot work on a route.
fn misfit(name: &Name, limit: &LimitDocument, route: &Route) -> Option<String> {
    if limit.delay_max.is_some() && route.limit_messages {
        Some(format!("the limit {name:?} has delay_max, but messages are never delayed: remove it or `limit_messages`"))
    } else if !limit.exempt_networks.is_empty() && route.cost.of(name).is_some() {
        Some(format!(
            "the limit {name:?} has exempt_networks, whose requests would skip the checks of `cost`: meter another limit"
        ))
    } else {
        None
    }
}

/// The most that the limit admits at once for a caller without a plan or credit.
fn own_capacity(limit: &LimitDocument) -> u64 {
    limit.rule.plus(limit.plans.overage.tokens()).burst()
}

/// Whether the limit is a quota of 0, whose subjects spend credit of any size.
fn is_prepaid(limit: &LimitDocument) -> bool {
    limit.rule.burst() == 0 && limit.scope == Scope::Cluster
}

/// Says why a `usage` route cannot report a limit.
fn unreportable(name: &Name, limit: &LimitDocument, route: &Route) -> Option<String> {
    if limit.rule.is_in_flight() {
        Some(format!("the limit {name:?} has in_flight, so each node knows only its own requests: remove it here"))
    } else if limit.scope == Scope::Node {
        Some(format!("the limit {name:?} has scope: node, so each node knows only its own count: remove it here"))
    } else if limit.per.contains(&Per::Route) {
        Some(format!("the limit {name:?} counts by route, so this route would report only on itself: remove it here"))
    } else if route.charged_limits().any(|it| it == name) && limit.rule.window().is_some() {
        Some(format!(
            "the route also charges the quota {name:?}, so it would fail once that is spent: remove it from `limits`"
        ))
    } else {
        None
    }
}

/// Says why a limit will reject ordinary calls even when it is unused.
fn too_small(name: &Name, limit: &LimitDocument, cost: &MeteredCost) -> Option<String> {
    let (most, reserved) = (own_capacity(limit), cost.default_reservation());
    let lower = if cost.preset.is_some() { "`default_max_tokens`" } else { "`reserve`" };
    let reads_body = cost.preset.is_some() || cost.reserve.fields().next().is_some();
    match limit.rule {
        _ if limit.mode == LimitMode::Shadow || is_prepaid(limit) => None,
        Rule::Quota(_) if reserved > most => Some(format!(
            "a call reserves up to {reserved} by default, but the quota of the limit {name:?} is {most}, so such a \
             call always gets 429: raise the quota, or lower {lower}"
        )),
        Rule::Rate(Rate { tokens, .. }) if reserved > most => Some(format!(
            "a call reserves up to {reserved} by default, but the burst of the limit {name:?} is {most}, so such a \
             call always gets 429: set the limit's `burst` to {} or more, or lower {lower}",
            tokens.max(reserved.saturating_mul(2))
        )),
        Rule::Rate(Rate { tokens, period_us, .. })
            if reads_body && most < tokens.min(LARGE_RESERVATION) && most == rule::default_burst(tokens, period_us) =>
        {
            Some(format!(
                "the burst of the limit {name:?} is {most}, one second of its rate, so a call that reserves more \
                 always gets 429: set the limit's `burst`, for example to {tokens}"
            ))
        }
        _ => None,
    }
}

fn thin_burst(limit: &LimitDocument) -> Option<String> {
    let (Rule::Rate(Rate { tokens, period_us, burst }), Scope::Cluster) = (&limit.rule, limit.scope) else {
        return None;
    };
    let enough = (u128::from(*tokens) * BURST_COVERS_US).div_ceil(u128::from(*period_us).max(1));
    let share = (100 * u128::from(*burst)).checked_div(enough).filter(|share| *share < 100)?;
    Some(format!(
        "a burst of {burst} is less than 20 ms of the rate: under full demand only about {share} % of the rate gets \
         through; with a burst of {enough} or more, all of it"
    ))
}
