//! Routes in the draft. One source route can become several, because a route has a single rewrite whose parameters must
//! exist in all its paths.

use super::{
    ConditionsDraft, Draft, DraftBody, DraftEntry, Guard, HeaderEdits, LostRoute, PathClaim, Reach, RouteOrigin,
    Section, lost::OldRoute,
};
use crate::{
    answer::ResponseDraft,
    budget::{self, BYTES_PER_OUTPUT_BYTE, ITEM_BYTES},
    path::{self, PathRule},
    remark::{Remark, RemarkKind},
    shape,
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// The most paths that the gateway accepts for one route.
const PATHS_MAX: usize = 256;
const REMEDY: &str = "correct it, or import again with --env";

/// A route as the source gateway defines it.
#[derive(Clone, Debug, Default)]
pub struct RouteDraft {
    /// The preferred name.
    pub name: String,
    /// The route's line in the configuration.
    pub line: u32,
    /// The included file that defines the route; `None` for the main file.
    pub file: Option<Arc<str>>,
    /// The only listener that serves the route. `None` means the ports of the node's settings.
    pub listener: Option<String>,
    /// Empty means any host.
    pub hosts: Vec<String>,
    /// Empty means any method.
    pub methods: Vec<String>,
    pub paths: Vec<PathRule>,
    /// The paths as an OpenAPI document spells them, for remarks.
    pub written_paths: Option<String>,
    pub conditions: ConditionsDraft,
    /// Whether some of the route's paths have no equivalent and were dropped.
    pub has_lost_paths: bool,
    /// Empty if the route has no upstream.
    pub upstream: String,
    /// Weighted upstreams, used instead of `upstream`.
    pub split: BTreeMap<String, u64>,
    /// A response that is sent instead of calling an upstream.
    pub answer: Option<ResponseDraft>,
    /// The field `cors`.
    pub cors: Option<Value>,
    /// The field `validate`.
    pub validate: Option<Value>,
    pub guard: Guard,
    /// The consumer that stood for callers without a credential, with the line that names it.
    pub guest_consumer: Option<(String, u32)>,
    /// The limits for guests, if they differ from `limits`.
    pub anonymous_limits: Option<Vec<String>>,
    /// The field `host` of the upstream, for this route alone.
    pub fixed_host: Option<Value>,
    /// Whether the upstream gets the client's `X-Request-Id`.
    pub keeps_request_id: bool,
    /// Whether the upstream gets the API key or password that identified the caller.
    pub forward_key: bool,
    /// Whether the old gateway removed a token after checking it.
    pub hides_token: bool,
    /// Whether `rewrite` gets `reverse: false`, because the old gateway left `Location` as it was.
    pub keeps_locations: bool,
    /// Prefixes of the `Path` of cookies, each with its replacement. Neither ends in a slash.
    pub cookie_paths: Vec<[String; 2]>,
    /// The field `compress`.
    pub compress: Option<Value>,
    /// The field `errors`.
    pub errors: Map<String, Value>,
    /// What the old gateway rejected: the entry of `errors`, its status, and a description of the requests.
    pub rejections: BTreeSet<(&'static str, u64, String)>,
    pub limits: Vec<String>,
    /// The entry of `limit_headers` for the headers that the old gateway sent.
    pub limit_headers: Option<&'static str>,
    /// The value of nginx's `$server_name`, by which a limit may have counted.
    pub server_name: String,
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
    /// `10MiB`
    pub body_bytes_max: Option<String>,
    /// `60s`
    pub response_timeout: Option<String>,
    pub remarks: Vec<Remark>,
    /// What the route is made from. If one of these has lost a protection, the route is closed.
    pub origins: Vec<RouteOrigin>,
}

impl Draft {
    /// Whether `apply` protects a route.
    pub fn would_protect(&self, apply: impl FnOnce(&mut Self, &mut RouteDraft)) -> bool {
        self.scratch_route(apply).0 != Guard::default()
    }

    /// The guard and the limits that `apply` gives a route. It runs on a scratch draft, so it leaves no resources or remarks behind.
    pub fn scratch_route(&self, apply: impl FnOnce(&mut Self, &mut RouteDraft)) -> (Guard, Vec<DraftBody>) {
        let mut route = RouteDraft { paths: vec![PathRule::new("/{*rest}")], ..RouteDraft::default() };
        let mut scratch = Self { budget: Rc::clone(&self.budget), ..Self::new(self.source, &self.file) };
        apply(&mut scratch, &mut route);
        let mut limits = scratch.limits_of(&route);
        // A guard without an equivalent counts as a limit that no other route has.
        let has_lost =
            self.is_exposed(&route.origins) || route.remarks.iter().any(|one| one.kind == RemarkKind::Exposed);
        limits.extend(has_lost.then_some(DraftBody::LeftOut));
        (route.protection(), limits)
    }

    /// The limits of a route, without their names.
    pub fn limits_of(&self, route: &RouteDraft) -> Vec<DraftBody> {
        let named = |name: &String| self.entries.get(&Section::Limits)?.iter().rfind(|limit| limit.name == *name);
        route.limits.iter().filter_map(named).map(|limit| limit.body.clone()).collect()
    }

    /// Closes a route if a value that was read for it has the wrong type, because the default may admit more.
    pub fn close_if_unreadable(&self, route: &mut RouteDraft) {
        for (line, fault) in self.budget.take_unreadable() {
            route.guard.is_closed = true;
            route.remarks.push(self.remark(
                RemarkKind::Closed,
                line,
                format!("route {}: {fault}: {REMEDY}", route.name),
            ));
        }
    }

    /// Reports the values of the wrong type that belong to no route.
    pub fn report_unreadable(&mut self) {
        for (line, fault) in self.budget.take_unreadable() {
            let message = format!("{fault}, so any restriction that it made may not apply: {REMEDY}");
            self.confining(&Reach::All, |draft| draft.remark_at_line(RemarkKind::Exposed, line, message));
        }
    }

    /// Adds a route, or records why it is omitted.
    pub fn put_route(&mut self, mut route: RouteDraft) {
        if !self.can_claim(&route) {
            return;
        }
        let origin = self.adopt(&mut route);
        if let Some(reason) = route.guard.inexpressible_reason() {
            route.guard.is_closed = true;
            self.say(&mut route, RemarkKind::Closed, reason);
        }
        self.reject_starred_rewrites(&mut route);
        if route.has_lost_paths {
            let (name, hosts) = (route.name.clone(), route.hosts.clone());
            let (guard, limits) = (route.protection(), self.limits_of(&route));
            self.lose(LostRoute { name, line: route.line, hosts, patterns: Vec::new(), guard, limits });
        }
        let name = self.name(Section::Routes, &route.name);
        if let Some(methods) = self.yield_taken_methods(&mut route) {
            // Fewer methods are left each time, so the recursion ends.
            if !methods.is_empty() {
                self.put_route(RouteDraft { methods, remarks: Vec::new(), ..route.clone() });
            }
            route.paths.clear();
        }
        self.claim(&route, &name, origin);
        if route.paths.is_empty() {
            self.leave_out(Section::Routes, &name, route.remarks);
            return;
        }
        self.finish(&mut route);
        let goes_nowhere = route.upstream.is_empty() && route.split.is_empty() && route.answer.is_none();
        if goes_nowhere {
            route.upstream = self.nowhere();
        }
        // The order of the paths decides which part keeps the name.
        let mut parts: Vec<(_, Vec<String>)> = Vec::new();
        for rule in &route.paths {
            let rewrite = match &route.answer {
                Some(ResponseDraft::Redirect { .. }) => Some(rule.target()),
                Some(ResponseDraft::Fixed { .. }) => None,
                None => rule.rewrite.clone().filter(|_| !goes_nowhere),
            };
            let part = (rewrite, route.conditions.for_path(&rule.pattern));
            match parts.iter_mut().find(|(of, patterns)| *of == part && patterns.len() < PATHS_MAX) {
                Some((_, patterns)) => patterns.push(rule.pattern.clone()),
                None => parts.push((part, vec![rule.pattern.clone()])),
            }
        }
        // The part that matches subpaths matters more than the exact path, so it comes first.
        parts.sort_by_key(|(_, patterns)| !patterns.iter().any(|pattern| pattern.contains("{*")));
        let suffix = |patterns: &[String]| if patterns.iter().any(|one| one.contains("{*")) { "" } else { "-root" };
        let mut remarks = std::mem::take(&mut route.remarks);
        for (index, ((rewrite, conditions), patterns)) in parts.into_iter().enumerate() {
            let name = if index == 0 {
                name.clone()
            } else {
                self.name(Section::Routes, &format!("{name}{}", suffix(&patterns)))
            };
            let fields = route.fields(&patterns, rewrite, &conditions);
            let policy = route.guard.policy(&name);
            let bytes = json!(fields).to_string().len() + policy.as_ref().map_or(0, String::len);
            if !self.budget.spend(bytes, BYTES_PER_OUTPUT_BYTE) {
                return;
            }
            let entry = DraftEntry {
                name: name.clone(),
                body: DraftBody::Fields(fields),
                remarks: std::mem::take(&mut remarks),
            };
            self.entries.entry(Section::Routes).or_default().push(entry);
            self.record_origins(&name, &route);
            if route.guard.is_closed {
                self.closed.push(name.clone());
            }
            if let Some(text) = policy {
                let policy = self.name(Section::Policies, &name);
                let entry = DraftEntry { name: policy, body: DraftBody::Policy(text), remarks: Vec::new() };
                self.entries.entry(Section::Policies).or_default().push(entry);
            }
        }
    }

    /// Responds 404 on the paths whose rewrite has a literal star. The gateway would reject the whole route for it.
    fn reject_starred_rewrites(&mut self, route: &mut RouteDraft) {
        let has_star =
            |rule: &mut PathRule| rule.rewrite.as_ref().is_some_and(|path| path.replace("{*", "").contains('*'));
        let paths: Vec<PathRule> =
            route.paths.extract_if(.., has_star).map(|rule| PathRule::new(&rule.pattern)).collect();
        let Some(first) = paths.first() else { return };
        let message = format!("requests for {} get 404, because a `rewrite` cannot have a literal star", first.pattern);
        let mut rejecting = RouteDraft {
            name: format!("{}-not-found", route.name),
            line: route.line,
            hosts: route.hosts.clone(),
            methods: route.methods.clone(),
            conditions: route.conditions.clone(),
            answer: ResponseDraft::fixed(404, None, String::new()),
            paths,
            ..RouteDraft::default()
        };
        self.say(&mut rejecting, RemarkKind::Changed, &message);
        self.put_route(rejecting);
    }

    /// The last steps before a route's fields are written.
    pub(super) fn finish(&mut self, route: &mut RouteDraft) {
        let own = Reach::Origin(self.adopt(route));
        self.confining(&own, |draft| draft.report_header_keys(route));
        self.report_copied_credentials(route);
        self.report_statuses(route);
        self.report_server_counts(route);
        self.copy_upstreams(route);
        if route.guard.reads_address() && !route.guard.is_closed {
            let message = "address rules test the address that connects to the gateway: list any load balancer in \
                           gateway.trusted_proxies, or its own address decides for all of its clients";
            self.remark_on(route, RemarkKind::Changed, message);
        }
    }

    /// Counts a route's remarks, and its claims: one for each path on each host.
    fn can_claim(&self, route: &RouteDraft) -> bool {
        let (hosts, paths) = (route.hosts.len().max(1), route.paths.len());
        let claim = 6 * ITEM_BYTES + budget::of_texts(&route.methods) + 4 * route.conditions.cost();
        self.budget.spend(hosts, path::cost(&route.paths) + paths * claim)
            && self.budget.spend(paths + 1, budget::of_texts(&route.hosts) + paths)
            && route.remarks.iter().all(|remark| self.budget.spend(remark.message.len(), BYTES_PER_OUTPUT_BYTE))
    }

    /// Records what a route matches, for the search for lost protection.
    fn claim(&mut self, route: &RouteDraft, name: &str, origin: RouteOrigin) {
        let old = Rc::new(OldRoute { guard: route.protection(), limits: route.limits.clone(), origin });
        let any = [String::new()];
        for host in if route.hosts.is_empty() { &any[..] } else { &route.hosts } {
            for rule in &route.paths {
                let (methods, conditions) = (route.methods.clone(), route.conditions.for_path(&rule.pattern));
                let claim = PathClaim { methods, conditions, route: name.to_owned(), old: Rc::clone(&old) };
                self.taken.entry((host.to_ascii_lowercase(), shape::of(&rule.pattern))).or_default().push(claim);
            }
        }
    }

    /// Reports an OpenAPI path that has the pattern and a method of an earlier one, and returns its other methods.
    fn yield_taken_methods(&mut self, route: &mut RouteDraft) -> Option<Vec<String>> {
        let (written, pattern) = (route.written_paths.as_ref()?, &route.paths.first()?.pattern);
        let (conditions, guard) = (route.conditions.for_path(pattern), route.protection());
        let overlaps = |other: &&PathClaim| {
            self.budget.spend(other.methods.len() + 1, route.methods.len() + 1)
                && other.conditions == conditions
                && other.methods.iter().any(|method| route.methods.contains(method))
        };
        let others: Vec<_> = self.taken.get(&(String::new(), shape::of(pattern)))?.iter().filter(overlaps).collect();
        let has_lost = self.is_exposed(&route.origins);
        let is_weaker = |other: &PathClaim| has_lost || other.old.guard.admits_more_than(&guard);
        let other = others.iter().min_by_key(|other| !is_weaker(other))?;
        let (kind, result) = match is_weaker(other) {
            true if other.old.guard == Guard::default() => (RemarkKind::Exposed, "is now open"),
            true => (RemarkKind::Exposed, "is now less protected"),
            false => (RemarkKind::Missing, "is not imported"),
        };
        let message = format!(
            "path {written} {result}, because parameters match whole segments and route {} gets its requests: add a \
             route for it with `match.params` (docs/routes.md)",
            other.route
        );
        let remark = self.remark(kind, route.line, message);
        let is_free = |method: &&String| !others.iter().any(|other| other.methods.contains(method));
        let free = route.methods.iter().filter(is_free).cloned().collect();
        let heirs: Vec<RouteOrigin> =
            others.iter().filter(|other| is_weaker(other)).map(|other| other.old.origin).collect();
        heirs.into_iter().for_each(|heir| self.set_reach(&remark, Reach::Origin(heir)));
        route.remarks.push(remark);
        Some(free)
    }

    /// Adds a remark about the whole route.
    fn say(&self, route: &mut RouteDraft, kind: RemarkKind, message: &str) {
        let mut remark = self.remark(kind, route.line, format!("{}: {message}", route.name));
        if let Some(file) = &route.file {
            remark.file = Arc::clone(file);
        }
        route.remarks.push(remark);
    }
}

/// Narrows the field `cors` to a route's methods, as validation requires. `None` if it allows none of them.
pub fn cors_for_methods(mut cors: Value, methods: &[String]) -> Option<Value> {
    if !methods.is_empty()
        && let Some(allowed) = cors.get_mut("methods").and_then(Value::as_array_mut)
    {
        allowed.retain(|one| methods.iter().any(|method| one.as_str() == Some(method.as_str())));
        if allowed.is_empty() {
            return None;
        }
    }
    Some(cors)
}

impl RouteDraft {
    /// Restricts the route to HTTPS. Returns the route that responds to its requests over HTTP: with a redirect of this
    /// status, or else with 426.
    pub fn require_https(&mut self, draft: &Draft, redirect: Option<u16>) -> Option<Self> {
        if self.conditions.scheme.is_some() {
            return None;
        }
        let mut remarks = Vec::new();
        if redirect.is_some() && self.hosts.is_empty() {
            let message = "a redirect to HTTPS needs a route with `hosts`, so plain HTTP gets 426: list the hosts, or \
                           set gateway.https_redirect on each node";
            remarks.push(draft.remark(RemarkKind::Changed, self.line, message));
        }
        let answer = match redirect.filter(|_| !self.hosts.is_empty()) {
            Some(status) => ResponseDraft::Redirect { origin: "https://{host}".to_owned(), query: None, status },
            None => ResponseDraft::Fixed { status: 426, content_type: None, body: "HTTPS is required".to_owned() },
        };
        self.conditions.scheme = Some("https");
        Some(Self {
            name: format!("{}-http", self.name),
            line: self.line,
            hosts: self.hosts.clone(),
            methods: self.methods.clone(),
            paths: self.paths.iter().map(|rule| PathRule { prefix: None, ..rule.to(rule.own_path()) }).collect(),
            conditions: ConditionsDraft { scheme: Some("http"), ..self.conditions.clone() },
            answer: Some(answer),
            remarks,
            ..Self::default()
        })
    }

    /// The route's access rules. A fixed error response counts as closed.
    pub fn protection(&self) -> Guard {
        let refuses = matches!(self.answer, Some(ResponseDraft::Fixed { status: 400.., .. }));
        Guard { is_closed: self.guard.is_closed || refuses, ..self.guard.clone() }
    }

    pub(super) fn fields(
        &self,
        patterns: &[String],
        rewrite: Option<String>,
        conditions: &ConditionsDraft,
    ) -> Map<String, Value> {
        let mut fields = Map::new();
        let mut put = |key: &str, value: Value| drop(fields.insert(key.to_owned(), value));
        if let Some(listener) = &self.listener {
            put("listeners", json!([listener]));
        }
        if !self.hosts.is_empty() {
            put("hosts", json!(self.hosts));
        }
        put("paths", json!(patterns));
        if !self.methods.is_empty() {
            put("methods", json!(self.methods));
        }
        if let Some(conditions) = conditions.field() {
            put("match", conditions);
        }
        if let Some(answer) = &self.answer {
            let (key, value) = answer.field(&rewrite.unwrap_or_default());
            put(key, value);
        } else {
            if self.split.is_empty() {
                put("upstream", json!(self.upstream));
            } else {
                put("split", json!(self.split));
            }
            if let Some(path) = rewrite {
                let one_way = json!({ "path": path, "reverse": false });
                put("rewrite", if self.keeps_locations { one_way } else { json!({ "path": path }) });
            }
        }
        let [response, always] = self.response_headers.by_reach();
        let headers: Map<String, Value> =
            [("request", &self.request_headers), ("response", &response), ("always", &always)]
                .into_iter()
                // Without an upstream there is no request to change.
                .filter(|(way, _)| *way != "request" || self.answer.is_none())
                .filter_map(|(way, edits)| Some((way.to_owned(), edits.fields()?)))
                .collect();
        if !headers.is_empty() {
            put("headers", Value::Object(headers));
        }
        for (key, value) in [("cors", &self.cors), ("validate", &self.validate), ("compress", &self.compress)] {
            if let Some(value) = value {
                put(key, value.clone());
            }
        }
        if !self.errors.is_empty() {
            put("errors", Value::Object(self.errors.clone()));
        }
        self.guard.write(&mut fields);
        let has_key = self.guard.methods.iter().any(|method| method.starts_with("api_key") || method == "basic");
        if self.forward_key && has_key && self.answer.is_none() {
            fields.insert("forward_key".to_owned(), json!(true));
        }
        if !self.limits.is_empty() {
            fields.insert("limits".to_owned(), json!(self.limits));
            fields.extend(self.limit_headers.map(|form| ("limit_headers".to_owned(), json!([form]))));
        }
        if let Some(limits) = self.anonymous_limits.as_ref().filter(|_| self.guard.admits_guests()) {
            fields.insert("anonymous_limits".to_owned(), json!(limits));
        }
        if self.keeps_request_id && self.answer.is_none() {
            fields.insert("keep_request_id".to_owned(), json!(true));
        }
        let times = [("body_bytes_max", &self.body_bytes_max), ("response_timeout", &self.response_timeout)];
        for (key, value) in times {
            if let Some(value) = value.as_ref().filter(|_| self.answer.is_none()) {
                fields.insert(key.to_owned(), json!(value));
            }
        }
        fields
    }
}
