//! The routes of Kong and APISIX, which have names and several hosts and paths. Each path on each host is a rule, in the
//! order of its rank. The entries of a route are then joined again, so that its own paths keep its name.

use super::{
    OrderedAction, OrderedRoutes, OrderedRule, PathMap, RequestSet, cost,
    precedence::{RouteNames, RuleEntry, RulePrecedence},
    remark,
    requests::test_for,
};
use crate::{
    answer::ResponseDraft,
    draft::{ConditionsDraft, Draft, HeaderDraft, RouteDraft, cors_for_methods},
    path::PathRule,
    remark::RemarkKind,
    shape,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

const PREFIX_HEADER: &str = "X-Forwarded-Prefix";

/// Where a rule comes from.
struct RuleOrigin {
    route: usize,
    /// The specificity of the host if the old gateway compared that first, and the rank of the path.
    rank: (usize, [i64; 6]),
    /// The position in the file.
    sequence: usize,
    path: Rc<PathRule>,
}

/// What the paths of one written route share.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PartKey {
    methods: Vec<String>,
    conditions: ConditionsDraft,
    prefix: Option<String>,
    is_doubtful: bool,
}

/// Writes all routes of a configuration.
pub fn write_ranked(draft: &mut Draft, mut routes: Vec<RouteDraft>) {
    let Some((origins, rules)) = sorted_rules(draft, &mut routes) else { return };
    for route in &mut routes {
        draft.adopt(route);
    }
    let actions = routes.into_iter().map(|route| OrderedAction { route, maps_back: false, is_used: true }).collect();
    let all = OrderedRoutes { actions, ..OrderedRoutes::default() };
    let precedence = all.decide(draft, &rules, RouteNames::Given);
    let mut routes: Vec<RouteDraft> = all.actions.into_iter().map(|action| action.route).collect();
    report_hidden(draft, &mut routes, &origins, &precedence);
    let mut of_routes: BTreeMap<usize, Vec<_>> = BTreeMap::new();
    for (entry, origin) in precedence.entries.iter().filter_map(|entry| Some((entry, origins.get(entry.rule)?))) {
        of_routes.entry(origin.route).or_default().push((entry, origin));
    }
    for (index, mut route) in routes.into_iter().enumerate() {
        let Some(entries) = of_routes.remove(&index) else {
            draft.put_route(route);
            continue;
        };
        for (hosts, key, paths) in grouped(entries) {
            if !draft.budget.spend(1, cost(&route)) {
                return;
            }
            put(draft, RouteDraft { hosts, paths, ..route.clone() }, key);
            (route.remarks, route.has_lost_paths) = (Vec::new(), false);
        }
    }
}

/// Takes the paths out of the routes. `None` if the budget is spent.
fn sorted_rules(draft: &Draft, routes: &mut [RouteDraft]) -> Option<(Vec<RuleOrigin>, Vec<OrderedRule>)> {
    let (mut all, any) = (Vec::new(), [String::new()]);
    for (action, route) in routes.iter_mut().enumerate() {
        // Both gateways run on nginx, which rejects CONNECT before it looks for a route. An empty list means any method.
        if route.methods.iter().any(|method| method != "CONNECT") {
            route.methods.retain(|method| method != "CONNECT");
        }
        let mut requests = RequestSet::meeting(&route.conditions);
        requests.methods.clone_from(&route.methods);
        let hosts = if route.hosts.is_empty() { &any[..] } else { &route.hosts };
        for path in std::mem::take(&mut route.paths).into_iter().map(Rc::new) {
            requests.path = PathMap::of_rule(&path);
            for host in hosts {
                requests.host = host.to_ascii_lowercase();
                if !draft.budget.spend(2, requests.cost()) {
                    return None;
                }
                let specificity = if host.starts_with('*') || host.is_empty() { host.len() } else { usize::MAX };
                let rank = (if draft.compares_hosts_first() { specificity } else { 0 }, path.rank);
                let origin = RuleOrigin { route: action, rank, sequence: all.len(), path: Rc::clone(&path) };
                all.push((origin, OrderedRule { requests: requests.clone(), action }));
            }
        }
    }
    all.sort_by_key(|(origin, _)| Reverse(origin.rank));
    Some(all.into_iter().unzip())
}

/// Reports the paths that get no request, and those of equal rank, between which the old gateway's choice is undefined.
fn report_hidden(draft: &mut Draft, routes: &mut [RouteDraft], origins: &[RuleOrigin], precedence: &RulePrecedence) {
    let served: BTreeSet<usize> = precedence.entries.iter().map(|entry| entry.rule).collect();
    let remark = |(first, second): &(usize, usize)| {
        let (winner, loser) = (origins.get(*first)?, origins.get(*second)?);
        let (heir, own, is_tie) = (routes.get(winner.route)?, routes.get(loser.route)?, winner.rank == loser.rank);
        if winner.route == loser.route || (!is_tie && served.contains(second)) {
            return None;
        }
        let message = format!(
            "route {}: route {} comes first for {}: if that is not intended, give them different hosts, paths or methods",
            own.name, heir.name, loser.path.pattern
        );
        let is_exposed = is_tie && heir.protection().admits_more_than(&own.protection());
        let kind = if is_exposed { RemarkKind::Exposed } else { RemarkKind::Changed };
        Some((loser.route, draft.remark(kind, own.line, message), heir.reach(&loser.path.pattern)))
    };
    for (index, remark, reach) in precedence.hiding.iter().filter_map(remark).collect::<BTreeSet<_>>() {
        draft.set_reach(&remark, reach);
        if let Some(route) = routes.get_mut(index) {
            route.remarks.push(remark);
        }
    }
}

/// Joins the entries of one route into as few routes as possible, each with its hosts. Its own paths come first.
fn grouped(mut entries: Vec<(&RuleEntry, &RuleOrigin)>) -> Vec<(Vec<String>, PartKey, Vec<PathRule>)> {
    entries.sort_by_cached_key(|(RuleEntry { is_added, requests, .. }, origin)| {
        (*is_added, origin.sequence, requests.host.clone(), shape::of(&requests.path.pattern()), requests.rank())
    });
    let mut of_hosts: BTreeMap<_, (usize, Vec<PathRule>)> = BTreeMap::new();
    for (at, (RuleEntry { is_added, requests, .. }, origin)) in entries.into_iter().enumerate() {
        let rule = if *is_added { requests.path.part_of(&origin.path) } else { PathRule::clone(&origin.path) };
        let params = rule.params.iter().map(|(name, texts)| (name.clone(), test_for(texts))).collect();
        let key = PartKey {
            methods: requests.methods.clone(),
            conditions: ConditionsDraft { params, ..requests.conditions() },
            prefix: rule.prefix.clone(),
            is_doubtful: rule.is_doubtful,
        };
        of_hosts.entry((requests.host.clone(), key)).or_insert((at, Vec::new())).1.push(rule);
    }
    let mut of_hosts: Vec<_> = of_hosts.into_iter().collect();
    of_hosts.sort_by_key(|((_, key), (at, _))| (key.is_doubtful, *at));
    let (mut parts, mut places) = (Vec::new(), BTreeMap::new());
    for ((host, key), (_, paths)) in of_hosts {
        let rules: Vec<_> = paths.iter().map(|rule| (rule.pattern.clone(), rule.rewrite.clone())).collect();
        let at = *places.entry((host.is_empty(), key.clone(), rules)).or_insert(parts.len());
        if at == parts.len() {
            parts.push((Vec::new(), key, paths));
        }
        if let Some((hosts, ..)) = parts.get_mut(at).filter(|_| !host.is_empty()) {
            hosts.push(host);
        }
    }
    parts
}

fn put(draft: &mut Draft, mut route: RouteDraft, key: PartKey) {
    route.cors = route.cors.take().and_then(|cors| cors_for_methods(cors, &key.methods));
    (route.methods, route.conditions) = (key.methods, key.conditions);
    if let Some(prefix) = key.prefix.filter(|_| !route.request_headers.has(PREFIX_HEADER)) {
        route.request_headers.set(PREFIX_HEADER, HeaderDraft::Literal(prefix));
    }
    if key.is_doubtful && !matches!(route.answer, Some(ResponseDraft::Fixed { .. })) {
        let patterns: Vec<&str> = route.paths.iter().map(|rule| rule.pattern.as_str()).collect();
        let message = format!(
            "the new path for {} has no equivalent: set `rewrite` with the route's path parameters",
            patterns.join(", ")
        );
        route.remarks.push(remark(draft, &route, RemarkKind::Closed, &message));
        (route.guard.is_closed, route.answer) = (true, None);
    }
    draft.put_route(route);
}
