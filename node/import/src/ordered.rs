//! Turns rules of which the first match wins, as in all four gateways, into routes that make the same choice. An
//! importer describes each rule as a [`RequestSet`] and an action: a route without hosts, paths, methods or conditions.
//! Where no route can match exactly the requests of a rule, the route is closed or the difference is reported.

mod expression;
mod language;
mod paths;
mod precedence;
mod ranked;
mod requests;

pub use expression::{MatchEnd, ReplacementStyle, SearchExpression};
pub use language::{SettledComparisons, TextSet};
pub use paths::{PathMap, PathTarget, decoded};
pub use ranked::write_ranked;
pub use requests::{METHODS, RequestSet, TestedValue, is_reserved_header};

use crate::{
    ImportSource,
    answer::ResponseDraft,
    budget::ITEM_BYTES,
    draft::{ConditionsDraft, Draft, Guard, RouteDraft, Section},
    remark::{Remark, RemarkKind},
};
use precedence::{RouteNames, RuleEntry, RulePrecedence};
use resources::document::PathTemplate;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The gateway's bounds for a path pattern.
const PATTERN_BYTES_MAX: usize = 1024;
const SEGMENTS_MAX: usize = 32;
/// The gateway's bound for the hosts and for the paths of a route.
const LIST_MAX: usize = 256;
/// Maximum rewrites that are compared with all earlier rules. With more, their remark is made in any case.
const JOINED_MAX: usize = 256;

/// Some requests, and what is done with those that no earlier rule takes.
#[derive(Clone, Debug)]
pub struct OrderedRule {
    pub requests: RequestSet,
    /// From [`OrderedRoutes::action`].
    pub action: usize,
}

/// The actions of a configuration, which are written as the rules need them.
#[derive(Debug, Default)]
pub struct OrderedRoutes {
    actions: Vec<OrderedAction>,
    /// A remark is written above the first route that has it.
    written: BTreeSet<Remark>,
    /// The listener for which [`Self::write`] writes. `None` means the ports of the node's settings.
    pub listener: Option<String>,
}

#[derive(Debug)]
struct OrderedAction {
    route: RouteDraft,
    maps_back: bool,
    is_used: bool,
}

/// Entries that agree in all of this share a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RouteKey {
    action: usize,
    /// The number that the route's name must begin with.
    tie: Option<usize>,
    is_doubtful: bool,
    conditions: ConditionsDraft,
    methods: Reverse<Vec<String>>,
    target: Option<String>,
}

impl OrderedRoutes {
    /// Adds an action. `maps_back` says whether URLs in responses are mapped back if the path is rewritten.
    pub fn action(&mut self, draft: &mut Draft, mut route: RouteDraft, maps_back: bool) -> usize {
        if let Some(reason) = route.guard.inexpressible_reason() {
            route.guard.is_closed = true;
            route.remarks.push(remark(draft, &route, RemarkKind::Closed, reason));
        }
        draft.adopt(&mut route);
        draft.budget.spend(1, cost(&route));
        self.actions.push(OrderedAction { route, maps_back, is_used: false });
        self.actions.len() - 1
    }

    /// Writes the routes for a list of rules. A rule without a host applies to `hosts`, or to all if there are none.
    pub fn write(&mut self, draft: &mut Draft, hosts: &[String], mut rules: Vec<OrderedRule>) {
        rules.retain(|rule| self.is_reachable(draft, rule));
        let precedence = self.decide(draft, &rules, RouteNames::Numbered);
        let mut hosts_of: BTreeMap<(RouteKey, String), Vec<String>> = BTreeMap::new();
        for entry in precedence.entries.iter().take_while(|_| !draft.budget.is_spent()).collect::<Vec<_>>() {
            let Some(key) = rules.get(entry.rule).and_then(|rule| self.key(draft, rule.action, entry)) else {
                continue;
            };
            hosts_of.entry((key, entry.requests.path.pattern())).or_default().push(entry.requests.host.clone());
        }
        let mut patterns_of: BTreeMap<(RouteKey, Vec<String>), Vec<String>> = BTreeMap::new();
        for ((key, pattern), own) in hosts_of {
            // A route without hosts does not replace one with hosts, which is more specific.
            let (any, mut named): (Vec<String>, Vec<String>) = own.into_iter().partition(String::is_empty);
            named.sort();
            named.dedup();
            for own in
                [(!any.is_empty()).then(Vec::new), Some(named).filter(|named| !named.is_empty())].into_iter().flatten()
            {
                patterns_of.entry((key.clone(), own)).or_default().push(pattern.clone());
            }
        }
        let width = patterns_of.keys().filter_map(|(key, _)| key.tie).max().unwrap_or_default().to_string().len();
        let mut routes: Vec<_> = patterns_of.into_iter().collect();
        routes.sort_by_cached_key(|((key, _), _)| {
            self.actions.get(key.action).map(|action| (action.route.file.clone(), action.route.line))
        });
        for ((key, own), patterns) in routes {
            let number = key.tie.map(|number| format!("{number:0width$}-")).unwrap_or_default();
            let hosts = if own.is_empty() { hosts } else { &own };
            for hosts in hosts.chunks(LIST_MAX).chain(hosts.is_empty().then_some(hosts)) {
                patterns.chunks(LIST_MAX).for_each(|patterns| self.put(draft, key.clone(), &number, hosts, patterns));
            }
        }
    }

    /// Keeps the remarks of actions that no request reaches. Some of them are made only once.
    pub fn finish(mut self, draft: &mut Draft) {
        let used: BTreeSet<_> = self.actions.iter().filter(|one| one.is_used).map(|one| place(&one.route)).collect();
        for OrderedAction { mut route, .. } in self.actions.into_iter().filter(|action| !action.is_used) {
            route.remarks.retain(|remark| remark.kind != RemarkKind::Closed);
            if !used.contains(&place(&route)) && !refuses(&route) {
                let message = "no route is written, because earlier rules take all of its requests";
                route.remarks.push(remark(draft, &route, RemarkKind::Changed, message));
            }
            route.remarks.retain(|remark| self.written.insert(remark.clone()));
            if !route.remarks.is_empty() {
                draft.leave_out(Section::Routes, &route.name, route.remarks);
            }
        }
    }

    /// Finds the entries for a list of rules, and reports where the gateway's choice still differs.
    fn decide(&self, draft: &mut Draft, rules: &[OrderedRule], names: RouteNames) -> RulePrecedence {
        let precedence = RulePrecedence::of(rules, names, &draft.budget);
        let route = |rule: &usize| Some(&self.actions.get(rules.get(*rule)?.action)?.route);
        let outcome = |rule: &usize| rules.get(*rule).map(|rule| (rule.action, rule.requests.path.template()));
        for (first, second, pattern) in &precedence.conflicts {
            let differs = names == RouteNames::Numbered || outcome(first) != outcome(second);
            let Some((loser, heir)) = route(first).zip(route(second)).filter(|_| differs) else { continue };
            match names {
                RouteNames::Numbered => report_conflict(draft, loser, heir, pattern, RemarkKind::Missing),
                RouteNames::Given if first < second => {
                    report_conflict(draft, loser, heir, pattern, RemarkKind::Changed)
                }
                RouteNames::Given => {
                    let message = format!(
                        "some of its requests for {pattern} may now get 405: check them with `quoratectl explain`"
                    );
                    draft.remark_once(remark(draft, loser, RemarkKind::Changed, &message));
                }
            }
        }
        self.report_joined(draft, rules, &precedence.entries);
        // Beside a rule for all requests, every method has a route.
        let takes_all = |scheme: &Option<&'static str>| {
            let mut all = RequestSet::all();
            all.scheme = *scheme;
            rules.iter().any(|rule| all.is_within(&rule.requests, &draft.budget))
        };
        let has_gaps = ![Some("http"), Some("https")].iter().all(takes_all);
        for (entry, route) in precedence.entries.iter().filter_map(|entry| Some((entry, route(&entry.rule)?))) {
            if (has_gaps || !precedence.conflicts.is_empty()) && !entry.requests.methods.is_empty() {
                say_once(
                    draft,
                    route,
                    "a request whose path has routes only for other methods now gets 405 instead of 404",
                );
            }
            if entry.lists_methods && !refuses(route) {
                let message = "routes that differ only by method list their methods, so others, such as PROPFIND, now get \
                               405: add any that clients use to `methods`";
                say_once(draft, route, message);
            }
        }
        precedence
    }

    /// If `/apix` is rewritten like `/api/x`, the gateway requires the guards of the route for `/api/x` too.
    fn report_joined(&self, draft: &mut Draft, rules: &[OrderedRule], entries: &[RuleEntry]) {
        let action = |entry: &RuleEntry| rules.get(entry.rule).map(|rule| rule.action);
        let is_affected = |entry: &&RuleEntry| {
            let below = entry.requests.with(PathMap::prefix(&[entry.requests.path.lead().as_slice(), b"/"].concat()));
            let mut others = entries.iter().take_while(|other| other.rule < entry.rule && draft.budget.spend(1, 2));
            others.any(|other| action(other) != action(entry) && other.requests.overlaps(&below, &draft.budget))
        };
        let mut joined = entries.iter().filter(|entry| entry.requests.path.joins_paths());
        let first = joined.by_ref().take(JOINED_MAX).find(is_affected).or_else(|| joined.next());
        if let Some(OrderedAction { route, .. }) = first.and_then(action).and_then(|action| self.actions.get(action)) {
            let message = "where a rewrite sends /apix and /api/x to the same place, /apix now gets 403 if /api/x has \
                           another route with other guards, and can get 400 if the routes for /api/x list methods \
                           (docs/routes.md)";
            draft.remark_once(remark(draft, route, RemarkKind::Changed, message));
        }
    }

    /// The gateway rejects some paths before it routes them, such as those with `//`. No route can name them.
    fn is_reachable(&self, draft: &mut Draft, rule: &OrderedRule) -> bool {
        let pattern = rule.requests.path.pattern();
        let is_long = pattern.len() > PATTERN_BYTES_MAX || pattern.matches('/').count() > SEGMENTS_MAX;
        if !is_long && PathTemplate::new(&pattern.replace("{*rest}", "r").replace('*', "r")).is_ok() {
            return true;
        }
        if let Some(OrderedAction { route, .. }) = self.actions.get(rule.action) {
            let (kind, reason) = match is_long {
                true if is_protected(route) => {
                    (RemarkKind::Exposed, "it is too long, so other routes get its requests")
                }
                true => (RemarkKind::Missing, "it is too long, so other routes get its requests"),
                false if refuses(route) => return false,
                false => (RemarkKind::Missing, "the gateway rejects such paths with 400 (docs/http.md)"),
            };
            draft.remark_once(remark(draft, route, kind, &format!("a path is not imported, because {reason}")));
        }
        false
    }

    /// Also reports how an entry differs from its rule.
    fn key(&mut self, draft: &mut Draft, action: usize, entry: &RuleEntry) -> Option<RouteKey> {
        let (route, requests) = (&self.actions.get(action)?.route, &entry.requests);
        let has_target = match &route.answer {
            Some(answer) => matches!(answer, ResponseDraft::Redirect { .. }),
            None => !requests.path.is_unchanged() && (!route.upstream.is_empty() || !route.split.is_empty()),
        };
        let target = requests.path.template().filter(|_| has_target);
        if target.is_some() && requests.path.merges_slashes && draft.source == ImportSource::Nginx {
            say_once(draft, route, "where a rewritten path had two slashes in a row, it now has one");
        }
        Some(RouteKey {
            action,
            tie: entry.tie,
            is_doubtful: requests.is_wider || (has_target && target.is_none()),
            conditions: requests.conditions(),
            methods: Reverse(requests.methods.clone()),
            target,
        })
    }

    fn put(&mut self, draft: &mut Draft, key: RouteKey, number: &str, hosts: &[String], patterns: &[String]) {
        let Some(action) = self.actions.get_mut(key.action).filter(|one| draft.budget.spend(1, cost(&one.route)))
        else {
            return;
        };
        action.is_used = true;
        let mut route = RouteDraft {
            listener: self.listener.clone(),
            hosts: hosts.to_vec(),
            methods: key.methods.0,
            conditions: key.conditions,
            ..action.route.clone()
        };
        let mut target = key.target;
        if key.is_doubtful {
            let message = format!(
                "{} has a rewrite or a combination of expressions that a route cannot express: correct its `match`, \
                 and its `rewrite` or `redirect`, whose parameters must be whole segments or the rest of the path",
                patterns.join(", ")
            );
            route.remarks.push(remark(draft, &route, RemarkKind::Closed, &message));
            (route.guard.is_closed, route.answer, target) = (true, None, None);
        }
        if matches!(&route.answer, Some(ResponseDraft::Redirect { origin, .. }) if origin.contains("{host}"))
            && hosts.is_empty()
        {
            let message = "a redirect to the request's own host needs a list of hosts, so unlisted hosts get 404: set \
                           `hosts` and `redirect`, or for a redirect to HTTPS set gateway.https_redirect on each node";
            route.remarks.push(remark(draft, &route, RemarkKind::Missing, message));
            route.answer = ResponseDraft::fixed(404, None, String::new());
        }
        // The gateway would report a removed prefix, which nginx does not. Traefik's importer sets the header itself.
        let is_rewritten = target.is_some() && route.answer.is_none() && action.maps_back;
        if is_rewritten && draft.source == ImportSource::Nginx {
            if !route.request_headers.has("X-Forwarded-Prefix") {
                route.request_headers.remove("X-Forwarded-Prefix");
            }
            let message = "proxy_redirect: paths in the upstream's Location header are now mapped back also if they \
                           name no host: to keep them as they are, set `rewrite.reverse: false`";
            if draft.is_news(message) {
                route.remarks.push(remark(draft, &route, RemarkKind::Changed, message));
            }
        }
        let is_at = |path: &str, prefix: &str| {
            path.strip_prefix(prefix).is_some_and(|rest| matches!(rest.trim_start_matches('/'), "{rest}" | "{*rest}"))
        };
        let undoes_rewrite = |[from, to]: &[String; 2]| {
            is_rewritten && target.iter().all(|path| is_at(path, from)) && patterns.iter().all(|path| is_at(path, to))
        };
        if !route.cookie_paths.iter().all(undoes_rewrite) {
            route.cookie_paths.clear();
            let message = "proxy_cookie_path is imported only if it undoes the route's rewrite and proxy_redirect is on, \
                           so cookies keep their Path";
            route.remarks.push(remark(draft, &route, RemarkKind::Missing, message));
        }
        route.remarks.retain(|remark| self.written.insert(remark.clone()));
        route.name =
            format!("{number}{}", route.name.trim_start_matches(|letter: char| !letter.is_ascii_alphanumeric()));
        draft.put_decided(route, patterns, target, action.maps_back);
    }
}

/// Whether an action rejects some requests.
pub fn is_protected(route: &RouteDraft) -> bool {
    refuses(route) || route.guard != Guard::default()
}

fn refuses(route: &RouteDraft) -> bool {
    matches!(route.answer, Some(ResponseDraft::Fixed { status: 400.., .. }))
}

fn report_conflict(draft: &mut Draft, first: &RouteDraft, second: &RouteDraft, pattern: &str, least: RemarkKind) {
    let is_open = !refuses(second) && !second.guard.is_closed;
    let is_exposed = is_open && (first.answer.is_some() || second.guard.admits_more_than(&first.guard));
    let message = format!(
        "some of its requests for {pattern} now go to {}, because no route can match just the requests that both rules \
         match: narrow that route's `match`",
        second.name
    );
    let remark = remark(draft, first, if is_exposed { RemarkKind::Exposed } else { least }, &message);
    draft.confining(&second.reach(pattern), |draft| draft.remark_once(remark));
}

/// Reports a difference at the first route that has it.
fn say_once(draft: &mut Draft, route: &RouteDraft, message: &str) {
    if draft.is_news(message) {
        draft.remarks.push(remark(draft, route, RemarkKind::Changed, message));
    }
}

fn remark(draft: &Draft, route: &RouteDraft, kind: RemarkKind, message: &str) -> Remark {
    let mut remark = draft.remark(kind, route.line, format!("{}: {message}", route.name));
    remark.file = route.file.clone().unwrap_or(remark.file);
    remark
}

/// What the actions of one location or router have in common.
fn place(route: &RouteDraft) -> (Option<Arc<str>>, u32, String) {
    (route.file.clone(), route.line, route.name.clone())
}

/// The cost of copying an action, for the import's budget.
pub fn cost(route: &RouteDraft) -> usize {
    let headers = [&route.request_headers, &route.response_headers].into_iter().filter_map(|edits| edits.fields());
    let remarks = route.remarks.iter().map(|remark| ITEM_BYTES + remark.message.len());
    size_of::<RouteDraft>() + headers.map(|fields| fields.to_string().len()).chain(remarks).sum::<usize>()
}
