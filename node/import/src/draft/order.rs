//! Makes Quorate choose the route that the old gateway chose.
//!
//! Kong and APISIX try routes in an order of their own, and go on to the next one if the method does not match. Quorate
//! takes the most specific host and path, and responds with 405 if no route on that path has the method. Where the two
//! would differ, the route that used to win is repeated on the more specific path. With `/api` for all methods and
//! `/api/orders` for GET, the first route also gets `/api/orders`, so that a POST still reaches it. The routes on each
//! path are then reduced to the methods and conditions for which they used to win.

use super::{ConditionsDraft, Draft, HeaderDraft, RouteDraft, TestDraft, lost::hosts_tried, route::cors_for_methods};
use crate::{
    answer::ResponseDraft,
    budget::{self, ITEM_BYTES},
    path::PathRule,
    remark::RemarkKind,
    shape,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Stands for "any method" where a route must give up some methods.
pub(super) const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "QUERY"];
const PREFIX_HEADER: &str = "X-Forwarded-Prefix";
/// From this many routes on one path, no combinations of conditions are added. The gateway accepts 256.
const COMBINATIONS_MAX: usize = 128;

/// A route whose paths each have a place in the old gateway's order. Its own `paths` are ignored.
#[derive(Clone, Debug)]
pub struct RankedRoute {
    pub route: RouteDraft,
    pub paths: Vec<RankedPath>,
}

/// One path of a route.
#[derive(Clone, Debug)]
pub struct RankedPath {
    pub rule: PathRule,
    /// Tests of the pattern's parameters, by name.
    pub params: BTreeMap<String, TestDraft>,
    /// The highest rank won, and then the first in the file.
    pub rank: [i64; 6],
    /// Whether the pattern matches more than the original did. It then takes no requests from other routes.
    pub is_wider: bool,
    /// The value of `X-Forwarded-Prefix`.
    pub prefix: Option<String>,
}

/// A route on one host and one path.
#[derive(Clone, Debug)]
struct OrderedRoute {
    route: usize,
    /// The specificity of the host if the old gateway compared that first, and the rank of the path.
    rank: (usize, [i64; 6]),
    /// The position in the file, which a copy shares with its original.
    sequence: usize,
    /// Empty for any host.
    host: String,
    shape: String,
    rule: PathRule,
    prefix: Option<String>,
    methods: Vec<String>,
    /// Parameters are keyed by the index of their segment, so that routes can be compared.
    conditions: ConditionsDraft,
    is_copy: bool,
}

struct RouteOrdering<'o> {
    draft: &'o Draft,
    routes: &'o [RankedRoute],
    /// Each remark with the index of its route.
    said: BTreeSet<(usize, RemarkKind, String)>,
}

impl RankedPath {
    pub const fn new(rule: PathRule, rank: [i64; 6]) -> Self {
        Self { rule, params: BTreeMap::new(), rank, is_wider: false, prefix: None }
    }
}

impl RankedRoute {
    /// Restricts the route to HTTPS. Returns the route that responds to its requests over HTTP: with a redirect of this
    /// status, or else with 426.
    pub fn require_https(&mut self, draft: &Draft, redirect: Option<u16>) -> Option<Self> {
        let own = &mut self.route;
        if own.conditions.scheme.is_some() {
            return None;
        }
        let mut remarks = Vec::new();
        if redirect.is_some() && own.hosts.is_empty() {
            let message = "a redirect to HTTPS needs a route with `hosts`, so plain HTTP gets 426: list the hosts, or \
                           set gateway.https_redirect on each node";
            remarks.push(draft.remark(RemarkKind::Changed, own.line, message));
        }
        let answer = match redirect.filter(|_| !own.hosts.is_empty()) {
            Some(status) => ResponseDraft::Redirect { origin: "https://{host}".to_owned(), query: None, status },
            None => ResponseDraft::Fixed { status: 426, content_type: None, body: "HTTPS is required".to_owned() },
        };
        let route = RouteDraft {
            name: format!("{}-http", own.name),
            line: own.line,
            hosts: own.hosts.clone(),
            methods: own.methods.clone(),
            conditions: ConditionsDraft { scheme: Some("http"), ..own.conditions.clone() },
            answer: Some(answer),
            remarks,
            ..RouteDraft::default()
        };
        own.conditions.scheme = Some("https");
        let mut paths = self.paths.clone();
        for path in &mut paths {
            (path.rule.rewrite, path.prefix) = (None, None);
        }
        Some(Self { route, paths })
    }
}

impl Draft {
    /// Adds all routes of a configuration.
    pub fn put_in_order(&mut self, mut routes: Vec<RankedRoute>) {
        // Both gateways run on nginx, which rejects CONNECT before it looks for a route. An empty list means any method.
        for methods in routes.iter_mut().map(|one| &mut one.route.methods) {
            if methods.iter().any(|method| method != "CONNECT") {
                methods.retain(|method| method != "CONNECT");
            }
        }
        let mut ordering = RouteOrdering { draft: self, routes: &routes, said: BTreeSet::new() };
        let mut slots: BTreeMap<(String, String), Vec<OrderedRoute>> = BTreeMap::new();
        for one in ordering.with_copies(ordering.originals()) {
            slots.entry((one.host.clone(), one.shape.clone())).or_default().push(one);
        }
        let mut of_routes = vec![Vec::new(); routes.len()];
        for one in slots.into_values().flat_map(|slot| ordering.winners(slot)) {
            if let Some(own) = of_routes.get_mut(one.route) {
                own.push(one);
            }
        }
        let said = ordering.said;
        for (index, kind, message) in said {
            if let Some(RankedRoute { route, .. }) = routes.get_mut(index) {
                route.remarks.push(self.remark(kind, route.line, format!("route {}: {message}", route.name)));
            }
        }
        let mut wider = Vec::new();
        for (RankedRoute { mut route, paths }, own) in routes.into_iter().zip(of_routes) {
            route.paths = paths.into_iter().filter(|path| path.is_wider).map(|path| path.rule).collect();
            let is_alone = own.is_empty();
            for (hosts, (methods, conditions, prefix), paths) in grouped(own) {
                let cors = route.cors.clone().and_then(|cors| cors_for_methods(cors, &methods));
                let mut part = RouteDraft { hosts, methods, conditions, paths, cors, ..route.clone() };
                if let Some(prefix) = prefix.filter(|_| !part.request_headers.has(PREFIX_HEADER)) {
                    part.request_headers.set(PREFIX_HEADER, HeaderDraft::Literal(prefix));
                }
                self.put_route(part);
                (route.remarks, route.has_lost_paths) = (Vec::new(), false);
            }
            if !route.paths.is_empty() {
                (route.matching.is_wider, route.matching.has_string_prefixes) = (true, true);
                // Its real order is unknown, so every weaker route that takes some of its requests is reported.
                route.matching.priority = 1;
                wider.push(route);
            } else if is_alone {
                self.put_route(route);
            }
        }
        for route in wider {
            self.put_route(route);
        }
    }
}

impl RouteOrdering<'_> {
    fn originals(&self) -> Vec<OrderedRoute> {
        let (mut all, any) = (Vec::new(), [String::new()]);
        for (index, RankedRoute { route, paths }) in self.routes.iter().enumerate() {
            let hosts = if route.hosts.is_empty() { &any[..] } else { &route.hosts };
            let paths = paths.iter().filter(|path| !path.is_wider);
            for (path, host) in paths.flat_map(|path| hosts.iter().map(move |host| (path, host))) {
                let mut conditions = route.conditions.clone();
                let place = |name: &str| shape::parameters(&path.rule.pattern).find(|(_, own)| *own == name);
                let tests = path.params.iter();
                conditions.params =
                    tests.filter_map(|(name, test)| Some((place(name)?.0.to_string(), test.clone()))).collect();
                let specificity = if host.starts_with('*') || host.is_empty() { host.len() } else { usize::MAX };
                let one = OrderedRoute {
                    route: index,
                    rank: (if self.draft.compares_hosts_first() { specificity } else { 0 }, path.rank),
                    sequence: all.len(),
                    host: host.to_ascii_lowercase(),
                    shape: shape::of(&path.rule.pattern),
                    rule: path.rule.clone(),
                    prefix: path.prefix.clone(),
                    methods: route.methods.clone(),
                    conditions,
                    is_copy: false,
                };
                if !self.draft.budget.spend(2, one.cost()) {
                    return Vec::new();
                }
                all.push(one);
            }
        }
        all
    }

    /// Repeats each route on the more specific hosts and paths where Quorate would not reach it.
    fn with_copies(&mut self, originals: Vec<OrderedRoute>) -> Vec<OrderedRoute> {
        // Two patterns overlap only if the literal start of one begins with that of the other.
        let mut index: BTreeMap<&str, BTreeMap<&str, Vec<&OrderedRoute>>> = BTreeMap::new();
        for one in &originals {
            index.entry(&one.host).or_default().entry(one.head()).or_default().push(one);
        }
        let (mut all, mut seen, mut next) = (originals.clone(), BTreeSet::new(), 0);
        while let Some(specific) = all.get(next).cloned() {
            next += 1;
            let head = specific.head();
            let mut others: Vec<&OrderedRoute> = Vec::new();
            for heads in
                hosts_tried(&specific.host).collect::<BTreeSet<_>>().iter().filter_map(|host| index.get(&**host))
            {
                let shorter = (0..head.len()).filter_map(|end| heads.get(head.get(..end)?));
                let longer = heads.range::<&str, _>(head..).take_while(|(other, _)| other.starts_with(head));
                others.extend(shorter.chain(longer.map(|(_, list)| list)).flatten());
            }
            if !self.draft.budget.spend(others.len() + 1, specific.shape.len() + specific.methods.len()) {
                break;
            }
            for other in others {
                let Some(copy) = self.copy(other, &specific) else { continue };
                if self.draft.budget.spend(2, copy.cost())
                    && seen.insert((copy.sequence, copy.host.clone(), copy.shape.clone()))
                {
                    all.push(copy);
                }
            }
        }
        all
    }

    /// The part of `other` that `specific` hides, if `other` used to get some of those requests.
    fn copy(&mut self, other: &OrderedRoute, specific: &OrderedRoute) -> Option<OrderedRoute> {
        if other.host == specific.host && shape::rank(&other.shape) <= shape::rank(&specific.shape) {
            return None;
        }
        let used_to_win = other.order() < specific.order() && other.may_share_requests(specific);
        let has_more_methods = !specific.methods.is_empty()
            && (other.methods.is_empty() || other.methods.iter().any(|method| !specific.methods.contains(method)));
        if !used_to_win && !has_more_methods {
            return None;
        }
        let common = shape::intersection(&other.shape, &specific.shape)?;
        if shape::splits_parameter(&other.shape, &specific.shape) && (used_to_win || !specific.is_copy) {
            let result =
                if used_to_win { format!("go to route {}", self.name(specific)) } else { "get 405".to_owned() };
            let message = format!(
                "some requests for {} may now {result}, because a prefix ends where another route has a parameter: check \
                 them with `quoratectl explain`",
                other.rule.pattern
            );
            self.say(other, specific, used_to_win, message);
        }
        let mut conditions = other.conditions.clone();
        let last = other.shape.matches('/').count();
        if other.shape.ends_with("{*}")
            && common != other.shape
            && let Some(test) = conditions.params.remove(&last.to_string())
        {
            // The test reads the whole rest of the path, which a longer pattern divides.
            let rest = common.splitn(last + 1, '/').last().unwrap_or_default();
            if rest.contains('{') {
                let result =
                    if used_to_win { format!("go to route {}", self.name(specific)) } else { "get 405".to_owned() };
                let message = format!(
                    "its requests that also match {} now {result}: add a route for them with `match.params`",
                    specific.rule.pattern
                );
                self.say(other, specific, used_to_win, message);
                return None;
            }
            if !test.accepts(rest) {
                return None;
            }
        }
        for (place, segment) in common.split('/').enumerate().filter(|(_, segment)| !segment.contains('{')) {
            if conditions.params.remove(&place.to_string()).is_some_and(|test| !test.accepts(segment)) {
                return None;
            }
        }
        let (host, rule) = (specific.host.clone(), shape::narrow(&other.rule, &common));
        Some(OrderedRoute { host, shape: common, rule, conditions, is_copy: true, ..other.clone() })
    }

    /// Reduces the routes on one host and path to what each of them used to get.
    fn winners(&mut self, mut slot: Vec<OrderedRoute>) -> Vec<OrderedRoute> {
        let mut tried = BTreeSet::new();
        loop {
            if !self.draft.budget.spend(slot.len(), slot.iter().map(OrderedRoute::cost).sum::<usize>() / 8) {
                return Vec::new();
            }
            slot.sort_by_key(|one| (one.order(), Reverse(one.conditions.weight())));
            let mut kept: Vec<OrderedRoute> = Vec::new();
            for one in slot {
                kept.extend(self.remainder(one, &kept));
            }
            // Quorate prefers the route with more conditions. The earlier route wins again if it has those of both.
            let mut added = Vec::new();
            for (at, later) in kept.iter().enumerate() {
                for earlier in kept.iter().take(at).filter(|earlier| earlier.may_lose_to(later)) {
                    let both = earlier.conditions.and(&later.conditions);
                    match both.filter(|_| kept.len() + added.len() < COMBINATIONS_MAX) {
                        Some(conditions) if tried.insert((earlier.sequence, conditions.clone())) => {
                            added.push(OrderedRoute { conditions, is_copy: true, ..earlier.clone() });
                        }
                        Some(_) => {}
                        None => {
                            let message = format!(
                                "a request that also meets the conditions of route {} may now go there: make the \
                                 conditions exclusive",
                                self.name(later)
                            );
                            self.say(earlier, later, true, message);
                        }
                    }
                }
            }
            if added.is_empty() {
                return kept;
            }
            slot = kept.into_iter().chain(added).collect();
        }
    }

    /// A route without the methods that earlier routes take from it. `None` if it never got a request.
    fn remainder(&mut self, mut one: OrderedRoute, earlier: &[OrderedRoute]) -> Option<OrderedRoute> {
        let hiding =
            earlier.iter().filter(|other| one.conditions.implies(&other.conditions) && other.shares_method(&one));
        let hiding: Vec<&OrderedRoute> = hiding.collect();
        if hiding.is_empty() {
            return Some(one);
        }
        if one.methods.is_empty() {
            one.methods = METHODS.map(str::to_owned).to_vec();
        }
        one.methods
            .retain(|method| !hiding.iter().any(|other| other.methods.is_empty() || other.methods.contains(method)));
        for other in hiding.iter().filter(|other| !one.is_copy && other.route != one.route) {
            // Between equal ranks the old gateway's choice is not defined.
            let is_tie = other.rank == one.rank;
            if is_tie || one.methods.is_empty() {
                let message = format!(
                    "route {} comes first for {}: if that is not intended, give them different hosts, paths or methods",
                    self.name(other),
                    one.rule.pattern
                );
                self.say(&one, other, is_tie, message);
            }
        }
        (!one.methods.is_empty()).then_some(one)
    }

    fn name(&self, one: &OrderedRoute) -> &str {
        self.routes.get(one.route).map_or("", |ranked| &ranked.route.name)
    }

    /// Adds a remark to a route. `is_moved` means that requests that it used to get may go to `heir`.
    fn say(&mut self, one: &OrderedRoute, heir: &OrderedRoute, is_moved: bool, message: String) {
        let guard = |one: &OrderedRoute| self.routes.get(one.route).map(|ranked| ranked.route.protection());
        let is_weaker = guard(heir).zip(guard(one)).is_some_and(|(heir, own)| heir.admits_more_than(&own));
        if one.route != heir.route && self.draft.budget.spend(1, message.len()) {
            let kind = if is_moved && is_weaker { RemarkKind::Exposed } else { RemarkKind::Changed };
            self.said.insert((one.route, kind, message));
        }
    }
}

impl OrderedRoute {
    /// The old gateway tried the lowest first.
    fn order(&self) -> impl Ord + use<> {
        (Reverse(self.rank), self.sequence)
    }

    fn head(&self) -> &str {
        self.shape.split('{').next().unwrap_or_default()
    }

    fn cost(&self) -> usize {
        let texts = self.host.len() + 2 * self.shape.len() + self.rule.rewrite.as_ref().map_or(0, String::len);
        4 * ITEM_BYTES + texts + budget::of_texts(&self.methods) + self.conditions.cost()
    }

    fn shares_method(&self, other: &Self) -> bool {
        self.methods.is_empty()
            || other.methods.is_empty()
            || self.methods.iter().any(|one| other.methods.contains(one))
    }

    fn may_share_requests(&self, other: &Self) -> bool {
        self.shares_method(other) && !self.conditions.excludes(&other.conditions)
    }

    /// Whether Quorate may give a request for this route to a later one on the same path.
    fn may_lose_to(&self, later: &Self) -> bool {
        self.sequence != later.sequence
            && self.conditions != later.conditions
            && self.conditions.weight() <= later.conditions.weight()
            && self.may_share_requests(later)
    }
}

/// Hosts, what all paths share (methods, conditions and the forwarded prefix), and the paths.
type RoutePart = (Vec<String>, (Vec<String>, ConditionsDraft, Option<String>), Vec<PathRule>);

/// Joins what is left of one route into as few routes as possible. Its own paths come first, and keep its name.
fn grouped(mut own: Vec<OrderedRoute>) -> Vec<RoutePart> {
    own.sort_by_key(|one| (one.is_copy, one.sequence));
    let mut of_hosts: BTreeMap<_, (usize, Vec<PathRule>)> = BTreeMap::new();
    for (at, OrderedRoute { host, rule, prefix, methods, mut conditions, .. }) in own.into_iter().enumerate() {
        let tests = std::mem::take(&mut conditions.params);
        let named = |(place, name): (usize, &str)| Some((name.to_owned(), tests.get(&place.to_string())?.clone()));
        conditions.params = shape::parameters(&rule.pattern).filter_map(named).collect();
        of_hosts.entry((host, (methods, conditions, prefix))).or_insert((at, Vec::new())).1.push(rule);
    }
    let mut of_hosts: Vec<_> = of_hosts.into_iter().collect();
    of_hosts.sort_by_key(|(_, (at, _))| *at);
    let (mut parts, mut places) = (Vec::<RoutePart>::new(), BTreeMap::new());
    for ((host, shared), (_, paths)) in of_hosts {
        let rules: Vec<_> = paths.iter().map(|rule| (rule.pattern.clone(), rule.rewrite.clone())).collect();
        let at = *places.entry((host.is_empty(), shared.clone(), rules)).or_insert(parts.len());
        if at == parts.len() {
            parts.push((Vec::new(), shared, paths));
        }
        if let Some((hosts, ..)) = parts.get_mut(at).filter(|_| !host.is_empty()) {
            hosts.push(host);
        }
    }
    parts
}
