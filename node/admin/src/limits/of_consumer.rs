//! Finds the limits that apply to one consumer, and its subjects in each. The cost follows the number of routes, and
//! never that of consumers or buckets.

use super::running_out::rank;
use crate::{CallingOperator, keys::key_id, lists::plan_attribute, name, usage::find};
use machine::{
    At, Name, State, allowance::BucketId, consumer::Consumer, outcome::ObjectKind, plan::SUBJECT_SEPARATOR,
    resource::Kind,
};
use pki::problem::Problem;
use policy::{Outlook, PolicyOutlook, Principal, PrincipalId};
use proto::admin::{ConsumerLimit, ConsumerLimitsReply, ConsumerLimitsRequest};
use resources::{
    compile::{Compiled, CompiledLimit, CompiledRoute},
    document::{Method, Per, RequiredCredential},
    subject,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Routes whose policies one call evaluates. The consumer is assumed to have access to further ones.
const ROUTES_EVALUATED_MAX: usize = 200;
/// Keys, combinations and subjects that are compared for one limit.
const COMPARED_MAX: usize = 1_000;
/// Subjects returned for one limit.
const SUBJECTS_MAX: usize = 5;

/// A team gets only its own limits, as its own routes use them.
pub(super) fn limits(
    caller: &CallingOperator,
    state: &State,
    compiled: &Compiled,
    at: At,
    request: &ConsumerLimitsRequest,
) -> Result<ConsumerLimitsReply, Problem> {
    let (registry, name) = (&state.registry, name(&request.consumer)?);
    caller.check_consumer(registry, &name)?;
    let consumer =
        registry.consumers.get(&name).ok_or_else(|| Problem::not_found(ObjectKind::Consumer, name.as_str()))?;
    let keys: Vec<String> = match request.key.as_str() {
        "" => registry.keys_of(&name).take(COMPARED_MAX + 1).map(|key| key.id.to_string()).collect(),
        text => {
            let key = registry.keys.get(&key_id(text)?).filter(|key| *key.consumer() == name);
            vec![key.ok_or_else(|| Problem::not_found(ObjectKind::Key, text))?.id.to_string()]
        }
    };
    let is_seen = |kind, name: &Name| caller.sees(registry.team_of_document(kind, name));
    let routes = routes_by_limit(compiled, consumer, |route| is_seen(Kind::Route, route));
    let mut reply = ConsumerLimitsReply {
        plan_attribute: plan_attribute(caller, registry)?.to_string(),
        calls_no_route: calls_no_route(compiled, consumer),
        ..ConsumerLimitsReply::default()
    };
    let (quotas, rates): (Vec<_>, Vec<_>) = compiled
        .limits
        .iter()
        .filter(|limit| is_seen(Kind::Limit, &limit.name))
        .partition(|limit| limit.rule.window().is_some());
    for limit in quotas.into_iter().chain(rates) {
        let callable = routes.get(&limit.name);
        let on_routes = callable.is_some_and(|routes| !routes.is_empty());
        if !limit.per.iter().any(|part| matches!(part, Per::Consumer | Per::Key)) {
            reply.shared.extend(on_routes.then(|| limit.name.to_string()));
            continue;
        }
        let (mut subjects, more_subjects) =
            emptiest(state, at, limit, &name, &keys, callable.map_or(&[], Vec::as_slice));
        let amount = limit.amount(Some(consumer), None, None);
        if !on_routes && subjects.is_empty() && (callable.is_some() || amount.plan.is_none()) {
            continue;
        }
        match limit.per.as_slice() {
            [Per::Consumer] => subjects = vec![name.to_string()],
            [Per::Key] if keys.len() == 1 => subjects.clone_from(&keys),
            _ => {}
        }
        reply.limits.push(ConsumerLimit {
            name: limit.name.to_string(),
            per: find(registry, &limit.name)?.per_text(),
            scope: limit.scope.as_str().to_owned(),
            rule: amount.text(),
            plan: limit.plan_name(&amount).map(ToString::to_string).unwrap_or_default(),
            on_routes,
            subjects,
            more_subjects,
        });
    }
    Ok(reply)
}

/// For each limit that a route uses, routes with it that the consumer may call. One is enough, unless the limit counts
/// by route.
fn routes_by_limit<'c>(
    compiled: &'c Compiled,
    consumer: &Consumer,
    is_seen: impl Fn(&Name) -> bool,
) -> BTreeMap<&'c Name, Vec<&'c Name>> {
    let (mut by_limit, mut evaluated) = (BTreeMap::<&Name, Vec<&Name>>::new(), 0);
    for route in compiled.routes.iter().filter(|route| is_seen(&route.name)) {
        let mut is_callable = None;
        for limit in &route.limits {
            let routes = by_limit.entry(&limit.name).or_default();
            let mut evaluate = || {
                evaluated += 1;
                evaluated > ROUTES_EVALUATED_MAX || may_call(compiled, route, consumer)
            };
            if (routes.is_empty() || limit.per.contains(&Per::Route)) && *is_callable.get_or_insert_with(&mut evaluate)
            {
                routes.push(&route.name);
            }
        }
    }
    by_limit
}

/// An open route does not count, because a key gives no access to it.
fn calls_no_route(compiled: &Compiled, consumer: &Consumer) -> bool {
    let routes = compiled
        .routes
        .iter()
        .filter(|route| compiled.accepts_consumer(route, &consumer.name) && identifies(compiled, route, consumer));
    routes.enumerate().all(|(place, route)| place < ROUTES_EVALUATED_MAX && !may_call(compiled, route, consumer))
}

/// Whether the route accepts a credential that can stand for the consumer, which may yet get a key or a password.
fn identifies(compiled: &Compiled, route: &CompiledRoute, consumer: &Consumer) -> bool {
    let has_token = |method: &Method| {
        compiled.issuers.iter().map(|issuer| &issuer.settings).any(|issuer| {
            (issuer.is_cluster || issuer.consumer.is_some() || issuer.as_consumer.as_ref() == Some(&consumer.name))
                && method.takes_tokens_of(&issuer.name)
                && compiled.may_stand_for(route, &issuer.name, &consumer.name)
        })
    };
    route.authenticate.methods().iter().filter_map(|method| method.each().first()).any(|method| {
        match method.requires() {
            RequiredCredential::Key | RequiredCredential::Password => true,
            RequiredCredential::Certificate => !consumer.certificates.is_empty(),
            RequiredCredential::Nothing => has_token(method),
        }
    })
}

/// Whether the route matches and permits some request of the consumer. It may be disabled at the moment.
fn may_call(compiled: &Compiled, route: &CompiledRoute, consumer: &Consumer) -> bool {
    let written = route.written();
    if written.conditions.as_ref().is_some_and(|conditions| !conditions.may_choose(consumer)) {
        return false;
    }
    let Some(policies) = &route.policies else { return true };
    let Ok(outlook) = PolicyOutlook::new(policies) else { return true };
    let principal = Principal {
        id: PrincipalId::Consumer(&consumer.name),
        roles: consumer.roles.iter().map(Name::as_str).collect(),
        attributes: consumer.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect(),
    };
    access::tested_methods(compiled, route).iter().any(|method| outlook.of(&principal, method).0 != Outlook::Denied)
}

/// The consumer's subjects that have a bucket or an adjustment, emptiest first, and whether there may be more.
fn emptiest(
    state: &State,
    at: At,
    limit: &CompiledLimit,
    consumer: &Name,
    keys: &[String],
    routes: &[&Name],
) -> (Vec<String>, bool) {
    let compared = keys.iter().take(COMPARED_MAX).cloned();
    let Some(prefixes) = subject_prefixes(&limit.per, consumer, compared, Some(routes), COMPARED_MAX) else {
        return (Vec::new(), true);
    };
    let adjustments = state.registry.adjustments.of_limit(&limit.name);
    let adjusted = |prefix: &'_ Vec<u8>| {
        let from = adjustments.into_iter().flat_map(|all| all.range(Arc::<[u8]>::from(prefix.as_slice())..));
        let own = from.map(|(subject, _)| subject).take_while(|subject| has_parts(subject, prefix));
        own.take(COMPARED_MAX).cloned().collect::<Vec<_>>()
    };
    let subjects =
        prefixes.iter().flat_map(|prefix| stored_subjects(state, &limit.name, prefix).chain(adjusted(prefix)));
    let ranked = subjects.take(COMPARED_MAX).filter_map(|subject| {
        let id = BucketId { limit: limit.name.clone(), subject };
        // The cluster does not know which places are in use, so such subjects keep their own order.
        let rank = if limit.rule.is_in_flight() { 0 } else { rank(&state.buckets.peek(&state.registry, at, &id)?) };
        Some((rank, id.subject))
    });
    let ranked: BTreeSet<_> = ranked.collect();
    let has_more = ranked.len() > SUBJECTS_MAX || (keys.len() > COMPARED_MAX && limit.per.contains(&Per::Key));
    (ranked.iter().take(SUBJECTS_MAX).map(|(_, subject)| subject::text(subject)).collect(), has_more)
}

/// The encoded first parts of all subjects of a consumer, up to the part that names it or its key. `None` if an unknown
/// part comes before that one, or if there are more than `most` combinations.
pub(super) fn subject_prefixes(
    per: &[Per],
    consumer: &Name,
    keys: impl Iterator<Item = String>,
    routes: Option<&[&Name]>,
    most: usize,
) -> Option<Vec<Vec<u8>>> {
    let own =
        per.iter().position(|part| *part == Per::Key).or_else(|| per.iter().position(|part| *part == Per::Consumer))?;
    let keys: Vec<String> = keys.take(if per.contains(&Per::Key) { most + 1 } else { 0 }).collect();
    let mut prefixes = vec![Vec::new()];
    for (place, part) in per.iter().enumerate().take(own + 1) {
        let values: Vec<&str> = match part {
            Per::Consumer => vec![consumer.as_str()],
            Per::Key => keys.iter().map(String::as_str).collect(),
            Per::Route => routes?.iter().map(|route| route.as_str()).collect(),
            _ => return None,
        };
        if prefixes.len().saturating_mul(values.len()) > most {
            return None;
        }
        let separator: &[u8] = if place == 0 { &[] } else { &[SUBJECT_SEPARATOR] };
        let extended = |prefix: &Vec<u8>| {
            values.iter().map(|value| [prefix.as_slice(), separator, value.as_bytes()].concat()).collect::<Vec<_>>()
        };
        prefixes = prefixes.iter().flat_map(extended).collect();
    }
    Some(prefixes)
}

/// The subjects with a bucket that begin with these parts.
pub(super) fn stored_subjects<'a>(
    state: &'a State,
    limit: &'a Name,
    prefix: &'a [u8],
) -> impl Iterator<Item = Arc<[u8]>> + 'a {
    let first = BucketId { limit: limit.clone(), subject: prefix.into() };
    let is_own = move |id: &&BucketId| id.limit == *limit && has_parts(&id.subject, prefix);
    let with_tokens = state.buckets.buckets.range(first.clone()..).map(|(id, _)| id).take_while(is_own);
    let with_places = state.buckets.places.buckets.range(first..).map(|(id, _)| id).take_while(is_own);
    with_tokens.chain(with_places).map(|id| Arc::clone(&id.subject))
}

/// The separator sorts before every character of a name, so the subjects with the same first parts are adjacent.
fn has_parts(subject: &[u8], prefix: &[u8]) -> bool {
    subject.strip_prefix(prefix).is_some_and(|rest| rest.first().is_none_or(|next| *next == SUBJECT_SEPARATOR))
}
