//! What a rule does with its requests: its filters, backends and timeouts, as the fields of a route.

use super::{
    GatewayTerms, RuleContext,
    cors::CorsRule,
    filters::{RuleFilters, header_changes, mirror_field, unsupported},
    matching::{PathComparison, PathShape, RequestMatch, literal_path},
};
use crate::{
    KubeKind, ObjectKey,
    gateway::ServedPort,
    guard::ValidGuard,
    names,
    spec::{ObjectReference, PathModifier, RedirectFilter, RetrySpec, RuleBody, TimeoutsSpec},
    status::{StatusFault, fault},
};
use machine::Feature;
use resources::document::PathTemplate;
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// A split's maximum weight.
const WEIGHT_MAX: u64 = 10_000;
/// The longest timeout, which stands for none.
const TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The default of an upstream's `idle_timeout`. A longer timeout raises it.
const IDLE_MS: u64 = 60_000;
/// An upstream's maximum of `retries`.
const RETRIES_MAX: u64 = 5;

#[derive(Default)]
pub(crate) struct RuleEffect {
    /// The fields of a route that depend on neither its listener nor its path.
    pub fields: Map<String, Value>,
    pub guard: Option<Rc<ValidGuard>>,
    /// The namespaces of the Services that get its requests.
    pub reaches: BTreeSet<String>,
    pub cors: Option<CorsRule>,
    /// The fields that it adds to each of its upstreams.
    of_upstreams: Map<String, Value>,
    path: Option<PathChange>,
    redirect: Option<RedirectAction>,
}

/// The paths are canonical.
enum PathChange {
    Whole(String),
    /// Without a final slash.
    Prefix(String),
}

struct RedirectAction {
    is_tls: Option<bool>,
    hostname: Option<String>,
    port: Option<u16>,
    status: u16,
}

impl RuleEffect {
    /// Responds with an error. A gRPC client reads 503 as `UNAVAILABLE`.
    pub(crate) fn closed(kind: KubeKind) -> Self {
        Self::respond(if kind == KubeKind::GrpcRoute { 503 } else { 500 })
    }

    pub(crate) fn respond(status: u16) -> Self {
        let mut action = Self::open();
        action.set("respond", json!({ "status": status }));
        action
    }

    fn open() -> Self {
        let mut action = Self::default();
        action.set("authenticate", json!(["none"]));
        action.set("when_isolated", json!("serve"));
        action
    }

    /// Accepts the syntax in paths that Quorate rejects by default.
    pub(crate) fn open_to_any_path(mut self) -> Self {
        let all = ["encoded-slash", "semicolon", "empty-segment", "encoded-backslash", "encoded-percent"];
        self.set("allow_in_path", json!(all));
        self
    }

    /// Reads a rule. An error means that the rule is not supported. The first reference that cannot be resolved goes to
    /// `unresolved`, and the requests that would need it get an error.
    pub(super) fn new(
        context: &mut RuleContext<'_, '_>,
        (route, body): (&ObjectKey, &RuleBody),
        terms: GatewayTerms<'_>,
        unresolved: &mut Option<StatusFault>,
    ) -> Result<Self, StatusFault> {
        let mut note = |found: StatusFault| {
            unresolved.get_or_insert(found);
        };
        let mut resolve = |it| context.backends.resolve(route, it, terms.identity).map_err(&mut note).ok();
        let backends = Vec::from_iter(body.backend_refs.iter().map(|it| (resolve(it), it.weight.unwrap_or(1))));
        let filters = RuleFilters::new(body, route.kind)?;
        let mirrors = Vec::from_iter(filters.mirrors.iter().map(|it| (resolve(&it.backend_ref), *it)));
        let guard = find_guard(context, route, filters.extension, terms).map_err(&mut note);
        let mut action = Self::open();
        action.read_filters(&filters)?;
        action.read_timeouts(&body.timeouts, context.input.settings.feature_level)?;
        body.retry.iter().try_for_each(|retry| action.read_retry(retry))?;
        context.checks.file(&action.piece(&filters)?).map_err(unsupported)?;
        let is_served = action.redirect.is_some() || backends.iter().any(|(it, weight)| it.is_some() && *weight > 0);
        let (Ok(guard), true) = (guard, is_served) else { return Ok(Self::closed(route.kind)) };
        if action.redirect.is_none() {
            let receivers = backends.iter().map(|(it, _)| it).chain(mirrors.iter().map(|(it, _)| it));
            action.reaches = receivers.flatten().map(|backend| backend.pods.service.namespace.clone()).collect();
            let mut upstreams = Vec::new();
            for ((backend, weight), headers) in backends.iter().zip(&filters.of_backends).filter(|((_, it), _)| *it > 0)
            {
                let mut fields = action.of_upstreams.clone();
                fields.extend(headers.clone().map(|changes| ("request_headers".to_owned(), changes)));
                let upstream = backend.as_ref().map(|backend| context.backends.upstream(route, backend, &fields));
                upstreams.push((upstream.unwrap_or_else(|| context.backends.failing_upstream(route)), *weight));
            }
            let (field, destination) = destination(upstreams);
            action.set(field, destination);
            let mirrors = mirrors.iter().filter_map(|(backend, filter)| Some((backend.as_ref()?, *filter)));
            let field =
                mirror_field(mirrors, |backend| context.backends.upstream(route, backend, &action.of_upstreams))?;
            action.fields.extend(field);
        }
        let Some(guard) = guard else { return Ok(action.open_to_any_path()) };
        action.fields.extend(guard.fields.clone());
        Ok(Self { guard: Some(guard), ..action })
    }

    /// A file with all that the filters ask of the planner.
    fn piece(&self, filters: &RuleFilters<'_>) -> Result<Value, StatusFault> {
        let mut route = self.fields.clone();
        let destination = match &self.redirect {
            Some(redirect) => self.field_for(if redirect.repeats_host() { "https://{host}/" } else { "/to" }, false),
            None => ("upstream", json!("u")),
        };
        let cors = self.cors.as_ref().and_then(|cors| cors.for_methods(&[])).map(|cors| ("cors", cors));
        let own = [("paths", json!(["/"])), destination].into_iter().chain(cors);
        route.extend(own.map(|(field, value)| (field.to_owned(), value)));
        route.extend(mirror_field(filters.mirrors.iter().copied().enumerate(), |at| format!("m{at}"))?);
        let of_backend =
            |(at, changes)| (format!("u{at}"), json!({ "targets": ["http://a"], "request_headers": changes }));
        let mut upstreams = Map::from_iter(filters.of_backends.iter().flatten().enumerate().map(of_backend));
        let retried = |codes| ("retried".to_owned(), json!({ "targets": ["http://a"], "retry_on": codes }));
        upstreams.extend(self.of_upstreams.get("retry_on").map(retried));
        Ok(json!({ "routes": { "r": route }, "upstreams": upstreams }))
    }

    /// Why the action cannot be combined with a match.
    pub(super) fn check(&self, request: &RequestMatch) -> Result<(), String> {
        if matches!(self.path, Some(PathChange::Prefix(_))) && request.test != PathComparison::Prefix {
            return Err("ReplacePrefixMatch needs a match of the type PathPrefix".to_owned());
        }
        request.shapes().try_for_each(|shape| self.new_path(request, &shape).map(drop))
    }

    /// The field `rewrite` or `redirect` for the paths of a shape that `request` matches, as its name and its target.
    pub(crate) fn target(
        &self,
        request: &RequestMatch,
        shape: &PathShape,
        port: &ServedPort<'_>,
    ) -> Result<Option<String>, String> {
        let path = self.new_path(request, shape)?;
        Ok(path.map(|path| self.redirect.as_ref().map(|redirect| redirect.origin(port)).unwrap_or_default() + &path))
    }

    /// The field of a route for a [`Self::target`].
    pub(crate) fn field_for(&self, target: &str, has_hosts: bool) -> (&'static str, Value) {
        match &self.redirect {
            Some(redirect) if redirect.repeats_host() && !has_hosts => {
                ("redirect", json!({ "to": target, "status": redirect.status, "any_host": true }))
            }
            Some(redirect) => ("redirect", json!({ "to": target, "status": redirect.status })),
            None => ("rewrite", json!({ "path": target, "reverse": false })),
        }
    }

    fn new_path(&self, request: &RequestMatch, shape: &PathShape) -> Result<Option<String>, String> {
        let rest = if shape.is_below { "/{rest}" } else { "" };
        let path = match &self.path {
            Some(PathChange::Whole(path)) => path.clone(),
            Some(PathChange::Prefix(new)) => {
                [new, shape.text.strip_prefix(&request.path).unwrap_or_default(), rest].concat()
            }
            None if self.redirect.is_some() => [&shape.text, rest].concat(),
            None => return Ok(None),
        };
        let path = if path.is_empty() { "/".to_owned() } else { path };
        PathTemplate::new(&path).map_err(|_| format!("the new path {path:?} must have no `*`"))?;
        Ok(Some(path))
    }

    fn set(&mut self, field: &str, value: Value) {
        self.fields.insert(field.to_owned(), value);
    }

    fn read_filters(&mut self, filters: &RuleFilters<'_>) -> Result<(), StatusFault> {
        // A redirect forwards no request whose headers could change.
        let request = filters.request.filter(|_| filters.redirect.is_none());
        let mut headers = Map::new();
        for (side, filter) in [("request", request), ("response", filters.response)] {
            headers.extend(filter.map(header_changes).transpose()?.map(|changes| (side.to_owned(), changes)));
        }
        if !headers.is_empty() {
            self.set("headers", Value::Object(headers));
        }
        self.cors = filters.cors.map(CorsRule::new);
        let host = filters.rewrite.and_then(|rewrite| rewrite.hostname.as_ref());
        self.of_upstreams.extend(host.map(|host| ("host".to_owned(), json!({ "fixed": host }))));
        let (hostname, path) = match (filters.redirect, filters.rewrite) {
            (Some(redirect), _) => (&redirect.hostname, &redirect.path),
            (_, Some(rewrite)) => (&rewrite.hostname, &rewrite.path),
            _ => return Ok(()),
        };
        if let Some(hostname) = hostname.as_ref().filter(|hostname| !names::is_domain(hostname)) {
            return Err(unsupported(format!("{hostname:?} is not a DNS name in lower case")));
        }
        self.path = path.as_ref().map(PathChange::new).transpose()?;
        self.redirect = filters.redirect.map(RedirectAction::new).transpose()?;
        Ok(())
    }

    fn read_timeouts(&mut self, timeouts: &TimeoutsSpec, level: u32) -> Result<(), StatusFault> {
        let mut shortest = None;
        for text in [&timeouts.request, &timeouts.backend_request].into_iter().flatten() {
            let ms =
                milliseconds(text).ok_or_else(|| unsupported(format!("the timeout {text:?} is not a duration")))?;
            shortest = Some(shortest.unwrap_or(TIMEOUT_MS_MAX).min(if ms == 0 { TIMEOUT_MS_MAX } else { ms }));
        }
        if let Some(ms) = shortest.filter(|_| self.redirect.is_none()) {
            self.set("response_timeout", json!(format!("{ms}ms")));
            self.of_upstreams.extend((ms > IDLE_MS).then(|| ("idle_timeout".to_owned(), json!(format!("{ms}ms")))));
        }
        let total = timeouts.request.as_deref().and_then(milliseconds).filter(|ms| (1..TIMEOUT_MS_MAX).contains(ms));
        let total = total.filter(|_| Feature::TotalTimeouts.is_at(level));
        self.of_upstreams.extend(total.map(|ms| ("total_timeout".to_owned(), json!(format!("{ms}ms")))));
        Ok(())
    }

    fn read_retry(&mut self, retry: &RetrySpec) -> Result<(), StatusFault> {
        // The standard demands this of a gateway that retries at once.
        if retry.backoff.as_deref().is_some_and(|backoff| milliseconds(backoff) != Some(0)) {
            return Err(unsupported(
                "retry.backoff is not supported, because a retry goes to another pod at once: remove it",
            ));
        }
        let retries = retry.attempts.unwrap_or(1).min(RETRIES_MAX);
        if retries > 0 {
            self.of_upstreams.insert("retries".to_owned(), json!(retries));
            self.of_upstreams.extend((!retry.codes.is_empty()).then(|| ("retry_on".to_owned(), json!(retry.codes))));
        }
        Ok(())
    }
}

impl PathChange {
    fn new(spec: &PathModifier) -> Result<Self, StatusFault> {
        let literal = |text: &str| {
            literal_path(if text.is_empty() { "/" } else { text })
                .ok_or_else(|| unsupported(format!("the new path {text:?} must be a plain path that begins with `/`")))
        };
        match (spec.kind.as_str(), &spec.replace_full_path, &spec.replace_prefix_match) {
            ("ReplaceFullPath", Some(path), None) => Ok(Self::Whole(literal(path)?)),
            ("ReplacePrefixMatch", None, Some(path)) => {
                Ok(Self::Prefix(literal(path)?.trim_end_matches('/').to_owned()))
            }
            _ => Err(unsupported("a path must have the type ReplaceFullPath or ReplacePrefixMatch, and that field")),
        }
    }
}

impl RedirectAction {
    fn new(spec: &RedirectFilter) -> Result<Self, StatusFault> {
        let (scheme, status) = (spec.scheme.as_deref(), spec.status_code.unwrap_or(302));
        if !matches!((scheme, status), (None | Some("http" | "https"), 301..=303 | 307 | 308)) || spec.port == Some(0) {
            return Err(unsupported(
                "a redirect needs the scheme http or https, a port above 0, and 301 to 303, 307 or 308",
            ));
        }
        let is_tls = scheme.map(|scheme| scheme == "https");
        Ok(Self { is_tls, hostname: spec.hostname.clone(), port: spec.port, status })
    }

    /// Whether the new URL has the request's own host.
    const fn repeats_host(&self) -> bool {
        self.hostname.is_none() && (self.is_tls.is_some() || self.port.is_some())
    }

    /// The beginning of the new URL. It is empty if only the path changes.
    fn origin(&self, listener: &ServedPort<'_>) -> String {
        if self.is_tls.is_none() && self.hostname.is_none() && self.port.is_none() {
            return String::new();
        }
        let (scheme, usual) = if self.is_tls.unwrap_or(listener.is_tls) { ("https", 443) } else { ("http", 80) };
        let host = self.hostname.as_deref().unwrap_or("{host}");
        match self.port.unwrap_or(if self.is_tls.is_some() { usual } else { listener.port }) {
            port if port == usual => format!("{scheme}://{host}"),
            port => format!("{scheme}://{host}:{port}"),
        }
    }
}

/// The guard of a rule: its own, its route's or its Gateway's.
fn find_guard(
    context: &RuleContext<'_, '_>,
    route: &ObjectKey,
    reference: Option<&ObjectReference>,
    terms: GatewayTerms<'_>,
) -> Result<Option<Rc<ValidGuard>>, StatusFault> {
    if let Some(other) = reference.filter(|it| !it.is_to(KubeKind::RouteGuard) || it.namespace.is_some()) {
        let message = format!(
            "an ExtensionRef must name a RouteGuard of quorate.dev in the route's namespace, not {} {:?}",
            other.kind.as_deref().unwrap_or("the object"),
            other.name
        );
        return Err(fault("InvalidKind", message));
    }
    let named = reference.map(|reference| ObjectKey::new(KubeKind::RouteGuard, &route.namespace, &reference.name));
    match (named.as_ref().or_else(|| context.guards.of_target(route)), terms.guard) {
        (Some(own), Some(of_gateway)) if own.namespace != of_gateway.namespace => {
            let message = format!("{own} cannot replace the guard of a Gateway in another namespace: remove it");
            Err(fault("RefNotPermitted", message))
        }
        (own, of_gateway) => own.or(of_gateway).map(|key| context.guards.valid(key)).transpose(),
    }
}

/// The field `upstream` or `split` for upstreams with their weights.
fn destination(upstreams: Vec<(String, u32)>) -> (&'static str, Value) {
    let mut weights: BTreeMap<String, u64> = BTreeMap::new();
    for (upstream, weight) in upstreams {
        *weights.entry(upstream).or_default() += u64::from(weight);
    }
    if weights.len() == 1 {
        return ("upstream", json!(weights.keys().next()));
    }
    let largest = weights.values().copied().fold(WEIGHT_MAX, u64::max);
    weights.values_mut().for_each(|weight| *weight = (*weight * WEIGHT_MAX / largest).max(1));
    ("split", json!(weights))
}

/// Parses a duration such as `1m30s`.
fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text, 0_u64);
    loop {
        let (number, after) = rest.split_at_checked(rest.find(|letter: char| !letter.is_ascii_digit())?)?;
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        let (after, unit) = units.into_iter().find_map(|(name, unit)| Some((after.strip_prefix(name)?, unit)))?;
        total = total.saturating_add(number.parse::<u64>().ok()?.saturating_mul(unit));
        if after.is_empty() {
            return Some(total);
        }
        rest = after;
    }
}
