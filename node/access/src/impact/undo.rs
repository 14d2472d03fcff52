//! Decides whether `apply --watch` may leave a state behind. There are only two: the one before the change, and the
//! earlier routing with the present access half. No revision had the second, so sampled requests are decided on it.

use super::RouteOutlook;
use machine::{Name, Registry, consumer::Consumer, resource::Kind};
use policy::Outlook;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::Destination,
    lost_requests::{
        admission::lost_plans,
        is_narrowed,
        revocations::{StatementChange, withdraws_by_name},
        takers,
        touched::{RouteExposure, changed_keys, recompiled, watched_routes},
    },
    samples,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum unchanged consumers that are sampled on one route.
const CONSUMERS_MAX: usize = 200;
/// The same for all routes together, so that a large change takes seconds.
const PAIRS_MAX: usize = 10_000;

const REOPENS: &str = "an earlier route would admit a caller that is now shut out by name, claim or address";

/// The resources before a watched change, now, and after a rollback.
pub struct RollbackStates {
    before: ResourceState,
    now: ResourceState,
    result: ResourceState,
}

struct ResourceState {
    registry: Registry,
    compiled: Compiled,
}

impl RollbackStates {
    /// `compiled` is of the second registry.
    #[must_use]
    pub fn new(registries: [Registry; 3], compiled: &Compiled) -> Self {
        let [before, now, result] =
            registries.map(|registry| ResourceState { compiled: Compiled::new(&registry, compiled), registry });
        Self { before, now, result }
    }

    /// The failures that the rollback can end.
    #[must_use]
    pub fn undone(&self) -> BTreeMap<Name, RouteExposure> {
        watched_routes((&self.result.registry, &self.result.compiled), (&self.now.registry, &self.now.compiled))
    }

    /// Whether the rollback changes a route that may guard other spellings of the paths of `route`.
    #[must_use]
    pub fn may_unguard(&self, undone: &BTreeMap<Name, RouteExposure>, route: &str) -> bool {
        let now = &self.now.compiled;
        let Some(own) = Name::new(route).ok().and_then(|name| now.route_named(&name)) else { return false };
        let mut guards = undone.keys().flat_map(|name| [now, &self.result.compiled].map(|it| it.route_named(name)));
        guards.any(|guard| guard.is_some_and(|guard| samples::may_overlap(own.written(), guard.written())))
    }

    /// Why the result must not be left behind, if there is a reason.
    #[must_use]
    pub fn objection(&self, keeps_access: bool, stop: &dyn Fn() -> bool) -> Option<&'static str> {
        let is_named = withdraws_by_name(&self.before.registry, &self.now.registry);
        if is_named && !keeps_access {
            return Some("the change may withdraw access by name, claim or address");
        }
        if self.reopens_deleted(is_named, stop) {
            return Some(REOPENS);
        }
        if keeps_access && self.strands_consumers() {
            return Some("the earlier routes and limits read plans or attributes that consumers no longer have");
        }
        let pairs = self.handovers();
        let consumers = self.sample(CONSUMERS_MAX.min(PAIRS_MAX / pairs.len().max(1)));
        pairs.into_iter().find_map(|(restored, current)| {
            if stop() || current.is_some_and(|current| self.reopens(restored, current, is_named)) {
                return Some(REOPENS);
            }
            (keeps_access && self.misfits(restored, current, &consumers))
                .then_some("the earlier routes do not fit the present policies and consumers")
        })
    }

    /// Each route that gets other guards or requests, with each route that has those requests now.
    fn handovers(&self) -> Vec<(&Arc<CompiledRoute>, Option<&Arc<CompiledRoute>>)> {
        let mut pairs = Vec::new();
        for [restored, current] in recompiled(&self.result.compiled, &self.now.compiled, false).into_values() {
            if let Some(restored) = restored {
                if has_more_requests(restored, current) {
                    pairs.push((restored, current));
                    pairs.extend(self.now.others(restored).map(|other| (restored, Some(other))));
                } else if current.is_some_and(|current| !current.is_guarded_like(restored)) {
                    pairs.push((restored, current));
                }
            }
            if let Some(current) = current.filter(|current| has_more_requests(current, restored)) {
                pairs.extend(self.result.others(current).map(|other| (other, Some(current))));
            }
        }
        pairs.retain(|(route, _)| !only_rejects(route));
        pairs
    }

    /// Whether the routing half withdraws access by name, or enforces what the access half withdraws.
    fn reopens(&self, restored: &CompiledRoute, current: &CompiledRoute, is_named: bool) -> bool {
        if restored.is_guarded_like(current) {
            return false;
        }
        let Some(earlier) = self.bystander(restored, current) else {
            // A token that stands for a team's forbidden consumer is a subject where that team is not accepted.
            let renames_callers = restored.authenticate.takes_tokens() && !restored.accepts_teams_like(current);
            return renames_callers
                || (is_named && restored.authenticate.may_lack_caller() && current.authenticate.identifies())
                || current.excludes_more_than(restored, &self.now.compiled, is_named);
        };
        [&**earlier, restored].iter().all(|old| current.excludes_more_than(old, &self.now.compiled, is_named))
    }

    /// Whether a deleted route served certain claims, or may have become a stricter one with another name and path.
    fn reopens_deleted(&self, is_named: bool, stop: &dyn Fn() -> bool) -> bool {
        let routes = recompiled(&self.result.compiled, &self.now.compiled, false);
        let created = Vec::from_iter(routes.values().filter_map(|[old, new]| new.filter(|_| old.is_none())));
        let mut compared = 0;
        routes.values().filter_map(|[old, new]| old.filter(|it| new.is_none() && !only_rejects(it))).any(|deleted| {
            if deleted.matches_claims() && !self.now.others(deleted).any(|heir| heir.matches_claims()) {
                return true;
            }
            // `handovers` has a route that is only renamed.
            if self.now.others(deleted).any(|heir| self.result.compiled.route_named(&heir.name).is_none()) {
                return false;
            }
            created.iter().filter(|new| new.destination() == deleted.destination()).any(|new| {
                compared += 1;
                compared > PAIRS_MAX || stop() || self.reopens(deleted, new, is_named)
            })
        })
    }

    /// Whether the change renames a plan or an attribute both in consumers and in the routing half.
    fn strands_consumers(&self) -> bool {
        let (now, result) = (&self.now.registry, &self.result.registry);
        let changed = changed_keys(&self.before.registry.consumers, &now.consumers);
        let edited = Vec::from_iter(changed.filter_map(|name| self.before.consumer(name).zip(self.now.consumer(name))));
        if edited.iter().all(|(old, new)| old.attributes == new.attributes) {
            return false;
        }
        let removed =
            edited.iter().flat_map(|(old, new)| old.attributes.keys().filter(|it| new.attributes.get(*it).is_none()));
        // A stored document is compact JSON. Its fields name an attribute in one of these two ways.
        let mentions =
            BTreeSet::from_iter(removed.flat_map(|name| [format!("attribute:{name}"), format!(":\"{name}\"")]));
        changed_keys(&now.documents, &result.documents).any(|(kind, name)| {
            let [is, will] =
                [now, result].map(|state| state.document(*kind, name).map(|it| String::from_utf8_lossy(&it.bytes)));
            is.zip(will).is_some_and(|(is, will)| {
                mentions.iter().any(|mention| will.contains(mention) && !is.contains(mention))
                    || (*kind == Kind::Limit && !lost_plans(now, result, std::slice::from_ref(name), None).is_empty())
            })
        })
    }

    /// Whether a route takes the tokens of an issuer that the change creates or edits.
    fn takes_changed_issuer(&self, route: &CompiledRoute) -> bool {
        self.now.registry.documents_of(Kind::Issuer).any(|(name, issuer)| {
            route.authenticate.takes_tokens_of(name)
                && self.result.compiled.accepts_issuer(route, name)
                && self.before.registry.document(Kind::Issuer, name).is_none_or(|old| old.bytes != issuer.bytes)
        })
    }

    /// The earlier version of a route that only gets the requests which another one has lost, as after a typo.
    fn bystander(&self, restored: &CompiledRoute, current: &CompiledRoute) -> Option<&Arc<CompiledRoute>> {
        let earlier = self.before.compiled.route_named(&current.name)?;
        (restored.name != current.name && earlier.revision() == current.revision()).then_some(earlier)
    }

    /// Whether a restored route would decide a request as neither revision did, or admit an edited consumer again.
    fn misfits(
        &self,
        restored: &Arc<CompiledRoute>,
        current: Option<&Arc<CompiledRoute>>,
        consumers: &BTreeSet<&Name>,
    ) -> bool {
        let Some(earlier) = self.before.compiled.route_named(&restored.name) else { return true };
        let bystander = current.and_then(|current| self.bystander(restored, current));
        // Tokens cannot be sampled. So a route must get its `forbid`s back. If the present access half was not written
        // for its guards or its requests, it must get all its statements and issuers back.
        let is_unforeseen = bystander.is_none()
            && current.is_none_or(|current| !current.is_guarded_like(restored) || has_shrunk(restored, current));
        let change = StatementChange::of_routes(earlier, restored);
        if change.removed.iter().any(|one| is_unforeseen || !one.permits)
            || (is_unforeseen && (change.widens() || self.takes_changed_issuer(restored)))
        {
            return true;
        }
        let sides = [
            (&self.before, Some(earlier)),
            (&self.before, bystander),
            (&self.now, current),
            (&self.result, Some(restored)),
        ];
        let [before, bystander, now, result] = sides.map(|(state, route)| RouteOutlook::new(&state.compiled, route?));
        let regains_requests = has_more_requests(restored, current);
        let callers = consumers.iter().map(|name| (self.before.consumer(name), self.now.consumer(name)));
        callers.chain([(None, None)]).any(|(old, new)| {
            result.iter().flat_map(RouteOutlook::methods).any(|method| {
                let on = |side: &Option<RouteOutlook<'_>>, consumer| openness(side.as_ref(), consumer, method);
                let (was, is, will) = (on(&before, old), on(&now, new), on(&result, new));
                let is_shut_out = old.is_some()
                    && old != new
                    && now.as_ref().is_some_and(|it| it.methods().contains(&method))
                    && (bystander.is_none() || is < on(&bystander, old));
                (will < was.min(is) && bystander.is_none())
                    || (will > was.max(on(&before, new)) && (will > is || regains_requests))
                    || (will > is && is_shut_out)
            })
        })
    }

    /// The consumers that the change touches, and about `count` others.
    fn sample(&self, count: usize) -> BTreeSet<&Name> {
        let (before, now) = (&self.before.registry.consumers, &self.now.registry.consumers);
        now.keys().step_by(now.len() / count.max(1) + 1).chain(changed_keys(before, now)).collect()
    }
}

impl ResourceState {
    fn consumer(&self, name: &Name) -> Option<&Consumer> {
        self.registry.consumers.get(name).map(Arc::as_ref)
    }

    /// The other routes that take requests of `route` here.
    fn others<'s>(&'s self, route: &'s CompiledRoute) -> impl Iterator<Item = &'s Arc<CompiledRoute>> {
        let found = takers(&self.compiled.table, route.written()).into_iter();
        found.filter_map(|index| self.compiled.routes.get(index)).filter(|other| other.name != route.name)
    }
}

/// A default route that only responds with an error admits no caller.
pub(super) fn only_rejects(route: &CompiledRoute) -> bool {
    matches!(route.destination(), Destination::Respond(fixed) if fixed.status.as_u16() >= 400)
}

/// Whether a route loses requests other than by a typo, which puts one host, path or tool in the place of another.
fn has_shrunk(old: &Arc<CompiledRoute>, new: &Arc<CompiledRoute>) -> bool {
    let [was, is] = [old, new]
        .map(|route| route.written())
        .map(|it| (&it.listeners, it.hosts.len(), it.paths.len(), it.tools().len(), &it.methods));
    has_more_requests(old, Some(new)) && (was != is || !has_more_requests(new, Some(old)))
}

fn has_more_requests(route: &CompiledRoute, other: Option<&Arc<CompiledRoute>>) -> bool {
    let other = other.map(|other| other.written());
    is_narrowed(route.written(), other) || other.is_some_and(|other| other.tools() != route.written().tools())
}

/// Orders decisions from denied to allowed. Without a consumer, the caller is anonymous.
fn openness(route: Option<&RouteOutlook<'_>>, consumer: Option<&Consumer>, method: &str) -> u8 {
    match route.map(|route| route.decide(consumer, consumer.is_none(), method).0) {
        None | Some(Outlook::Denied) => 0,
        Some(Outlook::Depends) => 1,
        Some(Outlook::Allowed) => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::changed, *};

    const ACCESS: &str = r#"
teams: { bank: { hosts: [bank.test] }, shop: { hosts: [shop.test] } }
issuers:
  a: { issuer: 'https://a.test', audiences: [x, y], allowed_roles: [user] }
  b: { issuer: 'https://b.test', any_audience: true, allowed_roles: [user] }
consumers: { ann: { roles: [user] }, bob: { roles: [user, staff], plan: gold, org: o } }
policies:
  users: permit(principal in Role::"user", action, resource);
  barred: forbid(principal == Subject::"a/eve", action, resource) when { resource has strict };
"#;
    const ROUTING: &str = "
defaults: { key_headers: [old] }
limits: { l: { quota: 1/day, per: consumer, plans: { gold: { quota: 9/day } } }, m: { rate: 1/s, per: 'attribute:org' } }
routes:
  api: { paths: ['/v1/{*r}'], respond: { status: 200 }, authenticate: [api_key, 'token:a', 'token:b'], accept_teams: [bank] }
  free: { paths: [/free], respond: { status: 200 }, policies: off }
  guest: { paths: [/guest], respond: { status: 200 }, authenticate: [api_key, anonymous] }
  staff: { paths: [/staff], respond: { status: 200 }, match: { role: staff } }
  two: { paths: [/a, /b], respond: { status: 201 }, authenticate: ['token:a'] }
  own: { paths: [/own], respond: { status: 202 }, authenticate: ['token:a'], match: { claims: { sub: joe } } }
  rest: { paths: ['/{*r}'], respond: { status: 404 }, authenticate: [none], policies: off }
";

    #[test]
    fn neither_half_is_restored_if_that_gives_back_what_was_closed_by_name() {
        let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
        let (typo, demoted) = (("/v1/", "/vl/"), ("[user] }", "[] }"));
        let broader = (r#"principal in Role::"user""#, "principal");
        let carved_out = "  new: { paths: [/v1/x], respond: { status: 200 }, attributes: { strict: a } }\n  rest:";
        // The edits, and whether the routing half alone and both halves may be restored.
        for (edits, expected) in [
            (&[typo][..], [true, true]),
            (&[typo, demoted], [true, false]),
            (&[typo, ("[user", "[client"), ("\"user", "\"client")], [true, false]),
            (&[typo, ("a/eve", "a/joe")], [false, false]),
            (
                &[typo, ("  users:", "  new: forbid(principal == Subject::\"a/joe\", action, resource);\n  users:")],
                [true, false],
            ),
            (&[typo, ("[x, y]", "[x]")], [true, false]),
            (&[typo, ("ann:", "new: {}, ann:")], [true, true]),
            (&[typo, ("ann:", "new: { certificates: ['dns:a.test'] }, ann:")], [true, false]),
            (&[typo, broader, ("ann:", "new: {}, ann:")], [false, true]),
            (&[(", accept_teams: [bank]", "")], [false, false]),
            (&[(", 'token:b'", "")], [false, false]),
            (&[("accept_teams", "match: { claims: { sub: ann } }, accept_teams")], [false, false]),
            (&[("accept_teams", "attributes: { strict: a }, accept_teams")], [false, false]),
            (&[("200 }, policies: off", "200 }")], [false, false]),
            (&[("  rest:", carved_out)], [false, false]),
            (&[("[bank]", "[bank, shop]")], [false, false]),
            (&[("[old]", "[new]")], [true, true]),
            (&[("[old]", "[new]"), demoted], [false, false]),
            (&[(", match: { role: staff }", ""), (", staff]", "]")], [false, false]),
            (&[("role: staff", "role: staf")], [true, true]),
            (&[typo, ("[x, y]", "[z]")], [true, false]),
            (&[typo, ("any_audience: true", "audiences: [x]")], [true, false]),
            (&[typo, ("gold", "premium")], [false, false]),
            (&[typo, ("org", "tenant")], [false, false]),
            (&[typo, ("plan: gold, org: o", "plan: free")], [true, false]),
            (&[("/a, /b", "/a"), broader], [false, true]),
            (&[("  two:", "#")], [true, true]),
            (&[("  two:", "#"), ("[x, y]", "[x, y, z]")], [false, true]),
            (&[("  own:", "#")], [false, false]),
            (&[("free", "gift")], [true, true]),
            (
                &[("free", "gift"), ("[/gift]", "[/gift], authenticate: ['token:a'], match: { claims: { sub: bob } }")],
                [false, false],
            ),
        ] {
            let text = format!("{ACCESS}{ROUTING}");
            let before = changed(&empty, &text);
            let edit = |text: &str| edits.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
            let plan = resources::plan(&before, &resources::parse("f", &edit(&text)).unwrap(), true).unwrap();
            let now = before.preview(&plan.changes, machine::Tick(0)).unwrap();
            let compiled = Compiled::new(&now, &Compiled::default());
            let found = [(changed(&before, &edit(ACCESS)), true), (before.clone(), false)].map(|(result, keeps)| {
                RollbackStates::new([before.clone(), now.clone(), result], &compiled).objection(keeps, &|| false)
            });
            assert_eq!(found.map(|objection| objection.is_none()), expected, "{edits:?}: {found:?}");
        }
    }
}
