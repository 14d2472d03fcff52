//! Warns about a setting of an upstream that can have no effect, with its servers or with any of its routes, and about a
//! route's `priority` that its upstreams ignore. Rejects a model's preset before an outside API that would get the
//! client's `Host`. `option_needs.rs` has the settings that depend on one route alone.

use super::{Callers, Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{Balance, Per, Priority, Resource, Route, Upstream, UpstreamProtocol, UpstreamTarget},
};
use machine::{Name, resource::Kind};
use std::{collections::BTreeMap, net::IpAddr};

/// What a setting can need of one of the upstream's routes.
#[derive(Clone, Copy)]
enum RouteNeed {
    Repeatable,
    /// Also excludes MCP, whose requests stay on their target.
    Movable,
    Caller,
    Token,
}

impl RouteNeed {
    fn is_met(self, upstream: &Name, route: &Route) -> bool {
        let serves = route.destination.parts().iter().any(|(part, _)| *part == upstream);
        // An authorization service is asked with `GET`, and a mirror's copy is sent once.
        let is_asked = route.forward_auth.as_ref().is_some_and(|service| service.upstream == *upstream);
        let takes_idempotent = route.methods.is_empty() || route.methods.iter().any(http::Method::is_idempotent);
        match self {
            Self::Repeatable => is_asked || (serves && takes_idempotent),
            Self::Movable => route.mcp.is_none() && Self::Repeatable.is_met(upstream, route),
            Self::Caller => route.authenticate.identifies(),
            Self::Token => route.authenticate.takes_tokens(),
        }
    }

    const fn lack(self) -> &'static str {
        match self {
            Self::Repeatable | Self::Movable => "sends it a request that may be repeated, such as a GET",
            Self::Caller => "identifies a caller",
            Self::Token => "takes a token",
        }
    }
}

impl ResourceSet {
    pub(super) fn check_upstream_needs(&self, callers: &impl Callers, findings: &mut Findings) {
        let mut users: BTreeMap<&Name, Vec<(&Name, &Route)>> = BTreeMap::new();
        for (name, route) in self.routes() {
            route.upstreams().for_each(|(upstream, _)| users.entry(upstream).or_default().push((name, route)));
            self.check_priority(name, route, callers, findings);
            self.check_provider_hosts(name, route, callers, findings);
        }
        for (name, resource) in self.of_kind(Kind::Upstream) {
            let Ok(Resource::Upstream(upstream)) = resource else { continue };
            check_servers(name, upstream, findings);
            let here = users.get(name).map_or(&[][..], Vec::as_slice);
            let routes = || here.iter().map(|(_, route)| *route).chain(self.users_elsewhere(name));
            // An upstream is often applied before its routes.
            for (field, need) in route_needs(upstream).filter(|_| routes().next().is_some()) {
                if !routes().any(|route| need.is_met(name, route)) {
                    let message = idle(field, &format!("no route of this upstream {}", need.lack()));
                    let other = first_named(Kind::Route, here.iter().map(|(route, _)| *route), callers);
                    findings.warnings.push(Finding { other, ..finding(Kind::Upstream, name, field, message) });
                }
            }
        }
    }

    /// A provider answers another site's `Host` with 421 or 404. Only a change that names the route or the upstream is
    /// rejected, because a stored upstream may be an internal server that needs the client's.
    fn check_provider_hosts(&self, name: &Name, route: &Route, callers: &impl Callers, findings: &mut Findings) {
        for (upstream, _) in route.cost.has_preset().then(|| route.destination.parts()).into_iter().flatten() {
            if self.upstream(upstream).is_some_and(may_need_host)
                && (callers.names(Kind::Route, name) || callers.names(Kind::Upstream, upstream))
            {
                let message = format!(
                    "the upstream {upstream:?} would send the client's `Host` to a model provider, which rejects it: \
                     give the upstream `host: target`, or `host: preserve` if its servers need the client's"
                );
                let other = Some((ResourceKind::Document(Kind::Upstream), upstream.clone()));
                findings.errors.push(Finding { other, ..finding(Kind::Route, name, "cost", message) });
            }
        }
    }

    fn check_priority(&self, name: &Name, route: &Route, callers: &impl Callers, findings: &mut Findings) {
        let upstreams = || route.upstreams().map(|(upstream, _)| upstream);
        let never_queues = |upstream| self.upstream(upstream).is_some_and(|it| it.requests_max.is_none());
        if has_priority(route) && upstreams().all(never_queues) {
            let message = idle("priority", "no upstream of this route has `requests_max`");
            let other = first_named(Kind::Upstream, upstreams(), callers);
            findings.warnings.push(Finding { other, ..finding(Kind::Route, name, "priority", message) });
        }
    }
}

/// The warnings that need only the upstream's own document.
pub(super) fn check_servers(name: &Name, upstream: &Upstream, findings: &mut Findings) {
    let is_one_server = |targets: &[UpstreamTarget]| matches!(targets, [] | [UpstreamTarget { lookup: None, .. }]);
    let has_no_choice =
        upstream.addresses.is_none() && is_one_server(&upstream.targets) && is_one_server(&upstream.backup_targets);
    let is_alone = has_no_choice && upstream.backup_targets.is_empty();
    let is_plain = upstream.all_targets().all(|one| !one.target.tls);
    let is_weighted = |targets: &[UpstreamTarget]| matches!(targets, [only] if only.weight != 1);
    // A cookie also keeps a request from moving to a backup target.
    let is_cookie = matches!(upstream.balance, Balance::Cookie(_));
    let is_balanced = upstream.balance != Balance::default() && (is_alone || !is_cookie);
    const NO_TLS: &str = "no target uses TLS";
    const ONE_WEIGHT: &str = "there is no other target to weigh it against";
    for (is_idle, field, cause) in [
        (has_no_choice && is_balanced, "balance", "there is only one server to choose"),
        (is_alone && !upstream.retry_on.is_empty(), "retry_on", "there is no other server to try"),
        (is_weighted(&upstream.targets), "targets[0].weight", ONE_WEIGHT),
        (is_weighted(&upstream.backup_targets), "backup_targets[0].weight", ONE_WEIGHT),
        (is_plain && upstream.ca.is_some(), "ca", NO_TLS),
        (is_plain && upstream.server_name.is_some(), "server_name", NO_TLS),
        (is_plain && upstream.protocol == UpstreamProtocol::Auto, "protocol", NO_TLS),
    ] {
        if is_idle {
            findings.warning(Kind::Upstream, name, field, idle(field, cause));
        }
    }
}

/// Whether the upstream has a setting whose effect depends on its routes.
pub(super) fn depends_on_routes(upstream: &Upstream) -> bool {
    route_needs(upstream).next().is_some()
}

/// Whether the upstream may be an outside API, and does not say which `Host` that gets.
pub(super) fn may_need_host(upstream: &Upstream) -> bool {
    let is_named = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    upstream.host.is_none() && upstream.all_targets().any(|one| one.target.tls && is_named(&one.target.host))
}

pub(super) fn has_priority(route: &Route) -> bool {
    route.priority != Priority::default()
}

/// What the settings that are set need of a route, each with its field.
fn route_needs(upstream: &Upstream) -> impl Iterator<Item = (&'static str, RouteNeed)> {
    // Every field is named, so that a new one does not compile until it is classified here.
    let Upstream {
        balance,
        retries,
        retry_on,
        identity_token,
        forward_caller,
        // In `check_servers`.
        targets: _,
        backup_targets: _,
        protocol: _,
        ca: _,
        server_name: _,
        // What these need is required when the upstream is read.
        cookie_domain: _,
        proxy_protocol: _,
        client_certificate: _,
        subject_alt_names: _,
        title_case_headers: _,
        health: _,
        // Also keeps the token cookies of the host's other routes.
        forward_token: _,
        // The default for routes without their own.
        response_timeout: _,
        // These apply to every request.
        host: _,
        exact_paths: _,
        credentials: _,
        remove_headers: _,
        request_headers: _,
        addresses: _,
        connect_timeout: _,
        total_timeout: _,
        idle_timeout: _,
        connections_max: _,
        connection_age_max: _,
        requests_max: _,
    } = upstream;
    let needs = [
        (retries.is_some_and(|retries| retries > 0), "retries", RouteNeed::Repeatable),
        (!retry_on.is_empty(), "retry_on", RouteNeed::Movable),
        (matches!(balance, Balance::Hash(Per::Key | Per::Consumer | Per::Attribute(_))), "balance", RouteNeed::Caller),
        (matches!(balance, Balance::Hash(Per::Claim(_) | Per::Issuer)), "balance", RouteNeed::Token),
        (identity_token.is_some(), "identity_token", RouteNeed::Caller),
        (*forward_caller == Some(true), "forward_caller", RouteNeed::Caller),
    ];
    needs.into_iter().filter_map(|(is_set, field, need)| is_set.then_some((field, need)))
}

fn idle(field: &str, cause: &str) -> String {
    format!("`{field}` has no effect, because {cause}: correct or remove it")
}

/// A change gets only the warnings that involve one of its own documents.
fn first_named<'n>(
    kind: Kind,
    mut names: impl Iterator<Item = &'n Name>,
    callers: &impl Callers,
) -> Option<(ResourceKind, Name)> {
    names.find(|name| callers.names(kind, name)).map(|name| (ResourceKind::Document(kind), name.clone()))
}

#[cfg(test)]
mod tests {
    use crate::{OwnerClaim, Removal, ResourceKind, plan_indexed, resource_set::ResourceIndex};
    use machine::{FEATURE_LEVEL_MAX, Registry, Tick, resource::Change};

    const ROUTE: &str = "routes: { chat: { paths: [/v1/responses], upstream: llm, policies: off, limits: [t], \
                         cost: { preset: openai } } }";
    const LIMIT: &str = "limits: { t: { quota: 1000000/day, per: consumer } }";

    /// The number of errors about `host` when `text` is applied to a cluster that has stored `before` unchecked.
    fn errors(before: &str, text: &str) -> usize {
        let documents = crate::parse("stored", before).unwrap().resources.into_iter();
        let changes = documents.filter_map(|((resource_kind, name), resource)| match resource_kind {
            ResourceKind::Document(kind) => {
                Some(Change::PutDocument { kind, name, bytes: resource.json().into_bytes().into() })
            }
            ResourceKind::Consumer => None,
        });
        let empty = Registry { feature_level: FEATURE_LEVEL_MAX, ..Registry::default() };
        let registry = empty.preview(&Vec::from_iter(changes), Tick(0)).unwrap();
        let file = crate::parse("f", &format!("{text}\n{LIMIT}")).unwrap();
        let index = ResourceIndex::default().following(&registry);
        let [part, whole] = [Some(&index), None]
            .map(|index| plan_indexed(index, &registry, &file, &Removal::Nothing, &OwnerClaim::NONE).err());
        assert_eq!(part, whole, "{text}");
        let places = Vec::from_iter(whole.into_iter().flat_map(|error| error.into_places()));
        assert!(places.iter().all(|place| place.message.contains("`host: target`")), "{places:?}");
        places.len()
    }

    #[test]
    fn a_preset_needs_the_host_of_a_named_https_target() {
        const BEFORE: &str = "upstreams: { llm: { targets: [http://a] } }";
        for (fields, expected) in [
            ("targets: [https://api.example.com]", 1),
            ("targets: ['dns+https://api.example.com:443']", 1),
            ("targets: [http://a], backup_targets: [https://api.example.com]", 1),
            ("targets: [https://api.example.com], host: target", 0),
            ("targets: [https://api.example.com], host: preserve", 0),
            ("targets: [https://api.example.com], host: { fixed: example.com }", 0),
            ("targets: [https://10.0.0.5, 'https://[::1]']", 0),
            ("targets: ['http://vllm:8000']", 0),
        ] {
            let upstream = format!("upstreams: {{ llm: {{ {fields} }} }}");
            assert_eq!(errors(BEFORE, &format!("{upstream}\n{ROUTE}")), expected, "both: {fields}");
            assert_eq!(errors(&upstream, ROUTE), expected, "the route: {fields}");
            assert_eq!(errors(&upstream, &ROUTE.replace("cost: { preset: openai }", "cost: 1")), 0, "{fields}");
            assert_eq!(errors(&format!("{BEFORE}\n{ROUTE}"), &upstream), expected, "the upstream: {fields}");
            assert_eq!(errors(&format!("{upstream}\n{ROUTE}"), ""), 0, "neither: {fields}");
        }
    }
}
