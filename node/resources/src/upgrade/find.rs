//! The fields that each upgrade note concerns. A function has the name of its note.

use super::reviewed::{AffectedFields, ReviewedResources};
use crate::{
    ResourceKind,
    document::{
        Balance, HeaderAction, Issuer, LimitMode, Method, Per, Resource, Route, RuleValue, SuspendedBy, Upstream,
        ValidationMode,
    },
    header_pattern::covers,
    route::{Destination, PartOrigin, RouteIntent},
    samples::may_overlap,
};
use http::{HeaderName, header::CACHE_CONTROL};
use machine::{
    Name,
    limit::Window,
    plan::{ConsumerPart, WINDOWS_KEPT, parse_day},
    resource::Kind,
};
use serde_json::Value;
use std::collections::BTreeMap;

/// The beginning of the names that the Kubernetes controller writes.
const CONTROLLER_PREFIX: &str = "k8s_";
/// The claims that name a client, and therefore hold no address.
const CLIENT_CLAIMS: [&str; 2] = ["azp", "client_id"];
/// The directives of `Cache-Control` that say whether a shared cache may store a response.
const SHARING_DIRECTIVES: [&str; 4] = ["public", "s-maxage", "private", "no-store"];
/// The media types whose schemas the previous release did not enforce for every type of JSON.
const NEW_JSON_TYPES: [&str; 4] = ["text/json", "application/x-amz-json-1.", "application/csp-report", "*/*"];
/// The days for which daily records now last.
const RECORD_DAYS: u8 = 62;

pub(super) fn two_consumers(all: &ReviewedResources<'_>) -> AffectedFields {
    let has_only_subjects =
        |issuer: &Issuer| issuer.consumer.is_none() && issuer.as_consumer.is_none() && !issuer.has_own_keys();
    let may_name_consumer =
        |method: &Method| !method.issuer().and_then(|name| all.issuer(name)).is_some_and(has_only_subjects);
    let may_name_two = |method: &Method| method.each().len() > 1 && method.each().iter().all(may_name_consumer);
    all.routes("authenticate", |route| {
        route.authenticate.methods().iter().any(may_name_two) && !route.intends(RouteIntent::TwoConsumers)
    })
}

pub(super) fn forwarded_token(all: &ReviewedResources<'_>) -> AffectedFields {
    let has_token = |method: &Method| method.each().iter().any(Method::is_token);
    all.routes("authenticate", |route| {
        // A password leaves no room for a token in `Authorization`.
        let has_room = |method: &Method| *method != Method::Basic || route.authenticate.token_headers().count() > 0;
        let methods = route.authenticate.methods().iter();
        let mut later = methods.skip_while(|method| has_token(method) || !has_room(method));
        later.any(has_token) && all.upstreams_of(route).iter().any(|upstream| upstream.forward_token)
    })
}

pub(super) fn address_case(all: &ReviewedResources<'_>) -> AffectedFields {
    let has_address = all.consumers("").iter().any(|(name, _)| name.as_str().contains('@'));
    all.documents("consumer", |_, resource| {
        let Resource::Issuer(issuer) = resource else { return false };
        has_address && issuer.consumer.as_ref().is_some_and(|claim| !CLIENT_CLAIMS.contains(&claim.as_str()))
    })
}

pub(super) fn namesake_tokens(all: &ReviewedResources<'_>) -> AffectedFields {
    let has_claim = all.set.issuers().any(|(_, issuer)| issuer.consumer.is_some());
    all.documents("", |_, resource| has_claim && matches!(resource, Resource::Team(_)))
}

pub(super) fn outranked_path(all: &ReviewedResources<'_>) -> AffectedFields {
    let guards = all.set.routes().filter(|(_, route)| !route.intends(RouteIntent::Fallback));
    let guards = guards.filter_map(|(_, route)| Some((route, route.conditions.as_ref().filter(|it| it.read_path())?)));
    let guards = Vec::from_iter(guards);
    all.routes("match", |route| {
        let Some(own) = &route.conditions else { return false };
        let has_shape = |shape: &str| route.paths.iter().any(|path| path.shape() == shape);
        guards.iter().any(|(guard, theirs)| {
            guard.paths.iter().any(|path| has_shape(path.shape()))
                && own.outrank_by_other_tests(theirs)
                && may_overlap(route, guard)
        })
    })
}

pub(super) fn path_capitals(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("match", |route| {
        route.conditions.as_ref().is_some_and(|conditions| conditions.name_capitals()) && {
            let upstreams = all.upstreams_of(route);
            if upstreams.is_empty() { !route.exact_paths } else { upstreams.iter().any(|it| !it.exact_paths) }
        }
    })
}

pub(super) fn private_responses(all: &ReviewedResources<'_>) -> AffectedFields {
    let settles_sharing = |action: &HeaderAction| {
        let Some(RuleValue::Literal(value)) = action.value() else { return false };
        let mut names = value.to_str().unwrap_or_default().split([',', '=']).map(str::trim);
        names.any(|name| SHARING_DIRECTIVES.iter().any(|directive| name.eq_ignore_ascii_case(directive)))
    };
    let instructs_caches =
        |name: &HeaderName| name.as_str().ends_with("cache-control") || name.as_str() == "surrogate-control";
    all.routes("headers", |route| {
        let rules = || route.headers.response.0.iter().chain(&route.headers.always.0);
        (route.authenticate.identifies() || route.forward_auth.is_some())
            && rules().any(|(name, action)| instructs_caches(name) && action.value().is_some())
            && !rules().any(|(name, action)| *name == CACHE_CONTROL && settles_sharing(action))
    })
}

pub(super) fn baggage(all: &ReviewedResources<'_>) -> AffectedFields {
    let baggage = HeaderName::from_static("baggage");
    all.routes("cache", |route| {
        let Some(cache) = &route.cache else { return false };
        let is_listed = cache.ignore_headers.iter().chain(&cache.vary).any(|it| covers(it.as_str(), &baggage));
        !(cache.shared || is_listed || route.headers.request.replaces(&baggage))
    })
}

pub(super) fn exchange_errors(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("exchange", |route| matches!(route.destination, Destination::Exchange(_)))
}

pub(super) fn preset_operations(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("paths", |route| route.cost.has_preset() && route.paths.iter().any(|path| path.shape().ends_with('}')))
}

pub(super) fn validated_forms(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("validate", |route| route.validate.as_ref().is_some_and(|it| it.mode == ValidationMode::Block))
}

pub(super) fn longer_records(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("keep_windows", |_, resource| {
        let Resource::Limit(limit) = resource else { return false };
        // Thirteen weeks or months were longer already.
        limit.rule.window() == Some(Window::Day)
            && (WINDOWS_KEPT..RECORD_DAYS).contains(&limit.plans.keep_windows.unwrap_or(WINDOWS_KEPT))
            && limit.per.iter().any(|per| matches!(per, Per::Header(_) | Per::Param(_) | Per::Query(_)))
            && !limit.per.contains(&Per::Ip)
            && limit.consumer_part().is_none()
    })
}

pub(super) fn multipart_costs(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("cost", |route| route.cost.told().iter().any(|cost| cost.reserve.fields().next().is_some()))
}

pub(super) fn masked_logprobs(all: &ReviewedResources<'_>) -> AffectedFields {
    all.routes("mask", |route| route.mask.iter().any(|mask| !mask.rule.find.is_empty()))
}

pub(super) fn escaped_commas(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("", |_, resource| matches!(resource, Resource::Api(api) if has_part(api, is_list_of_texts)))
}

pub(super) fn json_types(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("", |_, resource| matches!(resource, Resource::Api(api) if has_part(api, is_new_json_body)))
}

/// Names the first member of each organisation whose plan or billing day a later member will decide.
pub(super) fn organisation_terms(all: &ReviewedResources<'_>) -> AffectedFields {
    let mut found = AffectedFields::new();
    for ((_, name), resource) in &all.set.documents {
        let Ok(Resource::Limit(limit)) = resource else { continue };
        let Some(ConsumerPart::Attribute(_, attribute)) = limit.consumer_part() else { continue };
        let mut add = |term: &Name, has_effect: &dyn Fn(&str) -> bool| {
            let silent = silent_members(all, name, &attribute, term).into_iter().filter(|(_, value)| has_effect(value));
            found.extend(silent.map(|(first, _)| (ResourceKind::Consumer, first.clone(), term.to_string())));
        };
        if let Some(term) = limit.plans.attribute() {
            add(&term, &|plan: &str| limit.plans.rules.contains_key(plan));
        }
        if let Some(term) = &limit.plans.window_start {
            add(term, &|day: &str| parse_day(day).is_some_and(|day| day != 1));
        }
    }
    found
}

pub(super) fn suspension_caps(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("suspended_max", |_, resource| {
        let Resource::Suspension(rule) = resource else { return false };
        let has_default_cap = rule.suspended_max.is_none() && rule.can_hit_everyone();
        has_default_cap && rule.per != SuspendedBy::Ip && rule.mode != LimitMode::Shadow
    })
}

/// Groups had the masks of their base routes before.
pub(super) fn tool_groups(all: &ReviewedResources<'_>) -> AffectedFields {
    let mut found = AffectedFields::new();
    for (name, route) in all.set.routes() {
        let inherited = route.origins.parts.iter().filter(|(_, origin)| matches!(origin, PartOrigin::BaseRoute(_)));
        let fields = inherited.filter_map(|(part, _)| part.split(['.', '[']).next()).filter(|field| *field != "mask");
        found.extend(fields.map(|field| (ResourceKind::Document(Kind::Route), name.clone(), field.to_owned())));
    }
    found
}

pub(super) fn upstream_header_paths(all: &ReviewedResources<'_>) -> AffectedFields {
    let upstreams = all.set.documents.values().filter_map(|resource| match resource {
        Ok(Resource::Upstream(upstream)) => Some(upstream),
        _ => None,
    });
    let upstreams = Vec::from_iter(upstreams);
    all.documents("request_headers", |_, resource| {
        let Resource::Upstream(own) = resource else { return false };
        let lacks_rule =
            |other: &Upstream| own.request_headers.0.iter().any(|rule| !other.request_headers.0.contains(rule));
        let shares_server =
            |other: &Upstream| own.all_targets().any(|one| other.all_targets().any(|it| it.target == one.target));
        !own.request_headers.is_empty() && upstreams.iter().any(|other| lacks_rule(other) && shares_server(other))
    })
}

pub(super) fn error_ejection(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("", |_, resource| {
        let Resource::Upstream(upstream) = resource else { return false };
        let has_several = upstream.targets.len() > 1
            || upstream.addresses.is_some()
            || upstream.targets.iter().any(|target| target.lookup.is_some());
        has_several && !matches!(upstream.balance, Balance::Hash(_))
    })
}

/// The controller writes the shorter of a rule's two timeouts, so a route does not show which one it has.
pub(super) fn request_timeout(all: &ReviewedResources<'_>) -> AffectedFields {
    let has_timeout = |route: &Route| route.response_timeout.is_some();
    all.documents("response_timeout", |name, resource| {
        name.as_str().starts_with(CONTROLLER_PREFIX) && matches!(resource, Resource::Route(route) if has_timeout(route))
    })
}

pub(super) fn route_retries(all: &ReviewedResources<'_>) -> AffectedFields {
    all.documents("", |name, resource| {
        name.as_str().starts_with(CONTROLLER_PREFIX)
            && matches!(resource, Resource::Upstream(upstream) if upstream.retries.is_none())
    })
}

/// The first members of organisations that lack the attribute `term`, each with the first value of a later member.
fn silent_members<'r>(
    all: &ReviewedResources<'r>,
    limit: &Name,
    organisation: &Name,
    term: &Name,
) -> Vec<(&'r Name, &'r str)> {
    // For each organisation, its first member, until a member has stated the term.
    let mut undecided = BTreeMap::new();
    let mut silent = Vec::new();
    let members = all.consumers(organisation.as_str()).into_iter().zip(all.consumers(term.as_str()));
    for ((member, organisation), (_, value)) in members {
        if organisation.is_empty() || !all.may_share_in(limit, member) {
            continue;
        }
        let first: &mut Option<&'r Name> = undecided.entry(organisation).or_insert(value.is_empty().then_some(member));
        if !value.is_empty() {
            silent.extend(first.take().map(|first| (first, value)));
        }
    }
    silent
}

/// Whether an API document has such a part outside its responses. `is_wanted` also gets the part's name.
fn has_part(document: &Value, is_wanted: fn(&str, &Value) -> bool) -> bool {
    let has = |name: &str, part: &Value| name != "responses" && (is_wanted(name, part) || has_part(part, is_wanted));
    match document {
        Value::Object(parts) => parts.iter().any(|(name, part)| has(name, part)),
        Value::Array(parts) => parts.iter().any(|part| has("", part)),
        _ => false,
    }
}

/// Whether a part is a query parameter whose items commas separate, and can contain one. A reference can be such a list.
fn is_list_of_texts(_: &str, part: &Value) -> bool {
    let text = |path: &str| part.pointer(path).and_then(Value::as_str);
    part.get("explode") == Some(&Value::Bool(false))
        && text("/in") == Some("query")
        && text("/style").is_none_or(|style| style == "form")
        && text("/schema/type").is_none_or(|kind| kind == "array")
        && !matches!(text("/schema/items/type"), Some("integer" | "number" | "boolean"))
}

fn is_new_json_body(name: &str, part: &Value) -> bool {
    NEW_JSON_TYPES.iter().any(|media| name.starts_with(media)) && part.get("schema").is_some()
}
