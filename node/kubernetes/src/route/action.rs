//! What a rule does with its requests: its filters, backends and timeouts, as the fields of a route.

use super::{
    RuleContext,
    matching::{PathComparison, PathShape, RequestMatch, literal_path},
};
use crate::{
    KubeKind, ObjectKey,
    backend::ResolvedBackend,
    gateway::ServedPort,
    guard::ValidGuard,
    names,
    spec::{
        FilterSpec, HeaderFilter, HeaderSpec, MirrorFilter, ObjectReference, PathModifier, RedirectFilter,
        RewriteFilter, RuleBody, TimeoutsSpec,
    },
    status::{StatusFault, UNSUPPORTED_VALUE, fault},
};
use resources::document::PathTemplate;
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// A split's maximum of upstreams, less the one that `table` may add.
const BACKENDS_MAX: usize = 15;
/// A split's maximum weight.
const WEIGHT_MAX: u64 = 10_000;
/// The longest timeout, which stands for none.
const TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
const INCOMPATIBLE: &str = "IncompatibleFilters";

#[derive(Default)]
pub(crate) struct RuleEffect {
    /// The fields of a route that depend on neither its listener nor its path.
    pub fields: Map<String, Value>,
    pub guard: Option<Rc<ValidGuard>>,
    /// The namespaces of the Services that get its requests.
    pub reaches: BTreeSet<String>,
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

/// The filters of a rule. Each may be there once.
#[derive(Default)]
struct RuleFilters<'a> {
    request: Option<&'a HeaderFilter>,
    response: Option<&'a HeaderFilter>,
    mirror: Option<&'a MirrorFilter>,
    redirect: Option<&'a RedirectFilter>,
    rewrite: Option<&'a RewriteFilter>,
    extension: Option<&'a ObjectReference>,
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
        route: &ObjectKey,
        body: &RuleBody,
        unresolved: &mut Option<StatusFault>,
    ) -> Result<Self, StatusFault> {
        let mut note = |found: StatusFault| {
            unresolved.get_or_insert(found);
        };
        let resolve = |it: &ObjectReference| {
            (context.backends.resolve(route, it).map_err(&mut note).ok(), it.weight.unwrap_or(1))
        };
        let backends: Vec<(Option<ResolvedBackend>, u32)> = body.backend_refs.iter().map(resolve).collect();

        let filters = RuleFilters::new(body, route.kind)?;
        let guard = filters.extension.map(|reference| find_guard(context, route, reference).map_err(&mut note));
        let mirror =
            filters.mirror.and_then(|it| context.backends.resolve(route, &it.backend_ref).map_err(&mut note).ok());
        let percent = filters.mirror.map(mirrored_percent).transpose()?.unwrap_or(0);
        let mut action = Self::open();
        action.read_filters(&filters)?;
        action.read_timeouts(&body.timeouts)?;
        let mut piece = action.fields.clone();
        piece.extend([("paths".to_owned(), json!(["/"])), ("upstream".to_owned(), json!("u"))]);
        context.checks.file(&json!({ "routes": { "r": piece } })).map_err(unsupported)?;
        let Ok(guard) = guard.transpose() else { return Ok(Self::closed(route.kind)) };
        if action.redirect.is_none() {
            let host = filters.rewrite.and_then(|rewrite| rewrite.hostname.as_deref());
            let Some((field, destination)) = destination(context, route, &backends, host) else {
                return Ok(Self::closed(route.kind));
            };
            action.set(field, destination);
            let receivers = backends.iter().filter_map(|(backend, _)| backend.as_ref()).chain(&mirror);
            action.reaches = receivers.map(|backend| backend.service.namespace.clone()).collect();
            if let Some(mirror) = mirror.filter(|_| percent > 0) {
                action
                    .set("mirror", json!({ "upstream": context.backends.upstream(&mirror, host), "percent": percent }));
            }
        }
        let Some(guard) = guard else { return Ok(action.open_to_any_path()) };
        action.fields.extend(guard.fields.clone());
        Ok(Self { guard: Some(guard), ..action })
    }

    /// Whether it redirects to the request's own host, which a route without hosts must not do.
    pub(crate) fn repeats_host(&self) -> bool {
        self.redirect.as_ref().is_some_and(|it| it.hostname.is_none() && (it.is_tls.is_some() || it.port.is_some()))
    }

    /// Why the action cannot be combined with a match.
    pub(super) fn check(&self, request: &RequestMatch) -> Result<(), String> {
        if matches!(self.path, Some(PathChange::Prefix(_))) && request.test == PathComparison::Exact {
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
    pub(crate) fn field_for(&self, target: &str) -> (&'static str, Value) {
        match &self.redirect {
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

    fn read_timeouts(&mut self, timeouts: &TimeoutsSpec) -> Result<(), StatusFault> {
        let mut shortest = None;
        for text in [&timeouts.request, &timeouts.backend_request].into_iter().flatten() {
            let ms =
                milliseconds(text).ok_or_else(|| unsupported(format!("the timeout {text:?} is not a duration")))?;
            shortest = Some(shortest.unwrap_or(TIMEOUT_MS_MAX).min(if ms == 0 { TIMEOUT_MS_MAX } else { ms }));
        }
        if let Some(ms) = shortest.filter(|_| self.redirect.is_none()) {
            self.set("response_timeout", json!(format!("{ms}ms")));
        }
        Ok(())
    }
}

impl<'a> RuleFilters<'a> {
    fn new(body: &'a RuleBody, kind: KubeKind) -> Result<Self, StatusFault> {
        if body.retry.is_some() || body.session_persistence.is_some() {
            return Err(unsupported("retry and sessionPersistence are not supported"));
        }
        if body.backend_refs.len() > BACKENDS_MAX {
            return Err(unsupported(format!("too many backends (maximum {BACKENDS_MAX})")));
        }
        let of_backends = || body.backend_refs.iter().flat_map(|backend| &backend.filters);
        if body.backend_refs.len() > 1 && of_backends().next().is_some() {
            return Err(unsupported("a backend can have filters only if it is the rule's only one"));
        }
        let mut filters = Self::default();
        body.filters.iter().chain(of_backends()).try_for_each(|filter| filters.add(filter, kind))?;
        if filters.redirect.is_some()
            && (filters.rewrite.is_some() || filters.mirror.is_some() || !body.backend_refs.is_empty())
        {
            return Err(fault(INCOMPATIBLE, "a rule with RequestRedirect can have no URLRewrite, mirror or backend"));
        }
        Ok(filters)
    }

    fn add(&mut self, filter: &'a FilterSpec, kind: KubeKind) -> Result<(), StatusFault> {
        fn once<'a, T>(place: &mut Option<&'a T>, settings: Option<&'a T>, name: &str) -> Result<(), StatusFault> {
            match place.replace(settings.ok_or_else(|| unsupported(format!("the filter {name} lacks its settings")))?) {
                Some(_) => Err(fault(INCOMPATIBLE, format!("a rule can have only one filter of the type {name}"))),
                None => Ok(()),
            }
        }
        let (name, is_http) = (filter.kind.as_str(), kind == KubeKind::HttpRoute);
        match name {
            "RequestHeaderModifier" => once(&mut self.request, filter.request_header_modifier.as_ref(), name),
            "ResponseHeaderModifier" => once(&mut self.response, filter.response_header_modifier.as_ref(), name),
            "RequestMirror" => once(&mut self.mirror, filter.request_mirror.as_ref(), name),
            "RequestRedirect" if is_http => once(&mut self.redirect, filter.request_redirect.as_ref(), name),
            "URLRewrite" if is_http => once(&mut self.rewrite, filter.url_rewrite.as_ref(), name),
            "ExtensionRef" => once(&mut self.extension, filter.extension_ref.as_ref(), name),
            _ => Err(unsupported(format!("the filter {name:?} is not supported"))),
        }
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

fn unsupported(message: impl Into<String>) -> StatusFault {
    fault(UNSUPPORTED_VALUE, message)
}

fn find_guard(
    context: &RuleContext<'_, '_>,
    route: &ObjectKey,
    reference: &ObjectReference,
) -> Result<Rc<ValidGuard>, StatusFault> {
    if !reference.is_to(KubeKind::RouteGuard) || reference.namespace.is_some() {
        return Err(fault(
            "InvalidKind",
            "an ExtensionRef must name a RouteGuard of quorate.dev in the route's namespace",
        ));
    }
    let key = ObjectKey::new(KubeKind::RouteGuard, &route.namespace, &reference.name);
    match context.guards.get(&key) {
        Some(Ok(guard)) => Ok(Rc::clone(guard)),
        Some(Err(problem)) => {
            Err(fault("InvalidGuard", format!("{key} is invalid, so its rules are closed: {problem}")))
        }
        None => Err(fault("GuardNotFound", format!("{key} does not exist, so its rules are closed"))),
    }
}

/// The field `upstream` or `split`, or `None` if no request would reach a backend.
fn destination(
    context: &mut RuleContext<'_, '_>,
    route: &ObjectKey,
    backends: &[(Option<ResolvedBackend>, u32)],
    host: Option<&str>,
) -> Option<(&'static str, Value)> {
    let weighted = || backends.iter().filter(|(_, weight)| *weight > 0);
    weighted().find(|(backend, _)| backend.is_some())?;
    let mut weights: BTreeMap<String, u64> = BTreeMap::new();
    for (backend, weight) in weighted() {
        let upstream = match backend {
            Some(backend) => context.backends.upstream(backend, host),
            None => context.backends.failing_upstream(route),
        };
        *weights.entry(upstream).or_default() += u64::from(*weight);
    }
    if weights.len() == 1 {
        return Some(("upstream", json!(weights.keys().next())));
    }
    let largest = weights.values().copied().fold(WEIGHT_MAX, u64::max);
    weights.values_mut().for_each(|weight| *weight = (*weight * WEIGHT_MAX / largest).max(1));
    Some(("split", json!(weights)))
}

fn header_changes(filter: &HeaderFilter) -> Result<Value, StatusFault> {
    // Only the first entry of a name counts.
    let values = |headers: &[HeaderSpec]| -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        values.extend(headers.iter().rev().map(|header| (header.name.to_ascii_lowercase(), header.value.clone())));
        values
    };
    let removed: BTreeSet<String> = filter.remove.iter().map(|name| name.to_ascii_lowercase()).collect();
    if let Some(name) = removed.iter().find(|name| name.ends_with('*')) {
        return Err(unsupported(format!("the header {name:?} cannot be removed, because a final `*` makes a pattern")));
    }
    let changes =
        [("set", json!(values(&filter.set))), ("append", json!(values(&filter.add))), ("remove", json!(removed))];
    Ok(changes.into_iter().filter(|(_, value)| *value != json!({}) && *value != json!([])).collect())
}

fn mirrored_percent(mirror: &MirrorFilter) -> Result<u64, StatusFault> {
    let (part, whole) = match (mirror.percent, &mirror.fraction) {
        (_, Some(fraction)) => (fraction.numerator, fraction.denominator.unwrap_or(100)),
        (percent, None) => (percent.unwrap_or(100), 100),
    };
    let (hundreds, whole) = (u64::from(part) * 100, u64::from(whole));
    let percent = hundreds.checked_div(whole).filter(|percent| *percent <= 100 && percent * whole == hundreds);
    percent.ok_or_else(|| unsupported("a mirror's share must be a whole percentage"))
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
