//! `proxy_set_header`, `add_header`, `proxy_hide_header` and `expires`, with the variables in their values.

use super::{
    BlockScope, assignments, auth_request, condition, cors, defaults, forwarded,
    location::{self, ActionSource},
    names, remark, remark_here,
    rewritten::{self, ORIGINAL, UNKNOWN},
    syntax::Directive,
    target,
};
use crate::{
    answer::ResponseDraft,
    budget::ImportBudget,
    draft::{Draft, HeaderDraft, HeaderEdits, RouteDraft},
    header,
    ordered::{RequestSet, SearchExpression, TextSet, is_reserved_header},
    path::URL_BYTES_MAX,
    remark::RemarkKind,
};

/// Maximum entries of a `map` whose variable a header uses. Each may become a route.
const MAP_ENTRIES_MAX: usize = 32;
/// The statuses to which `add_header` applies without `always`.
pub const ADDED_STATUSES: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];
/// Variables of nginx, and the template for each.
const VARIABLES: [(&str, &str); 15] = [
    ("remote_addr", "{ip}"),
    ("proxy_add_x_forwarded_for", "{header:X-Forwarded-For}"),
    ("scheme", "{scheme}"),
    ("host", "{host}"),
    ("http_host", "{authority}"),
    ("server_port", "{port}"),
    ("request_method", "{method}"),
    ("uri", "{path}"),
    ("document_uri", "{path}"),
    ("request_uri", "{uri}"),
    ("args", "{query}"),
    ("query_string", "{query}"),
    ("request_id", "{request_id}"),
    ("content_type", "{header:Content-Type}"),
    ("http_x_request_id", "{request_id}"),
];

/// The value that a `map` gives its variable for some requests.
#[derive(Clone, Copy, Debug)]
pub struct MappedValue<'a> {
    /// The text that the `map` looks up.
    source: &'a str,
    variable: &'a str,
    value: &'a str,
    /// Whether the entry takes almost any value, as `default` does.
    takes_any: bool,
}

/// If the headers use a `map` of something that routes can test, its values in order, each with its requests.
pub fn mapped_values<'a>(
    scope: &BlockScope<'a>,
    forwards: bool,
    budget: &ImportBudget,
) -> Vec<(RequestSet, MappedValue<'a>)> {
    let has_cors = cors::read(scope, budget).is_some();
    let set = scope.nearest(&["proxy_set_header"]).into_iter().filter(|one| forwards && !is_managed(one));
    let set = set.filter(|one| forwarded::of_map(scope, one).is_none());
    let added = scope.nearest(&["add_header"]).into_iter().filter(|one| !(has_cors && is_cors(one)));
    let used: Vec<&Directive> = set.chain(added).filter(|one| one.word(1).contains('$')).collect();
    let all = || scope.levels.iter().flat_map(|level| level.iter().copied());
    let is_used =
        |map: &&Directive| budget.spend(used.len(), 8) && used.iter().any(|one| one.word(1).contains(map.word(1)));
    let map = all().filter(|one| one.name == "map").find(is_used).filter(|map| !scope.may_assign(map.word(1)));
    map.and_then(|map| entries(scope.map_of(map.word(1))?, budget)).unwrap_or_default()
}

/// Whether the headers or the address can differ between requests that were rewritten and others.
pub fn depends_on_rewrites(scope: &BlockScope<'_>, mapped: Option<MappedValue<'_>>) -> bool {
    let all = scope.levels.iter().flat_map(|level| level.iter());
    let values = all.filter(|one| one.name == "set" || one.name.ends_with("_header")).map(|one| one.word(1));
    values.chain(mapped.into_iter().flat_map(|one| [one.source, one.value])).any(rewritten::is_read_by)
}

fn entries<'a>(map: &'a Directive, budget: &ImportBudget) -> Option<Vec<(RequestSet, MappedValue<'a>)>> {
    let (default, mut keys): (Vec<&Directive>, Vec<&Directive>) =
        map.inside().iter().partition(|one| one.name == "default");
    if keys.len() > MAP_ENTRIES_MAX || keys.iter().any(|one| one.words.len() != 1) {
        return None;
    }
    // Plain keys win over expressions, and ignore case.
    keys.sort_by_key(|one| one.name.starts_with('~'));
    let texts = |entry: &&Directive| match entry.name.strip_prefix('~') {
        Some(text) => SearchExpression::new(text.trim_start_matches('*'), text.starts_with('*'))?.texts(),
        None => SearchExpression::new(&format!("^{}$", regex_syntax::escape(&entry.name)), true)?.texts(),
    };
    let mut found = Vec::new();
    for same in keys.chunk_by(|one, other| one.word(0) == other.word(0)) {
        let values = TextSet::either(same.iter().map(texts).collect::<Option<Vec<_>>>()?);
        let takes_any = values.after(b"https://any.invalid", budget)?.has_empty_text();
        let value = MappedValue { source: map.word(0), variable: map.word(1), value: same.first()?.word(0), takes_any };
        let written = same.iter().map(|one| &one.name).find(|key| header::to_set("", key, false).is_err());
        let requests =
            condition::with_value(map.word(0), values, written.unwrap_or(&same.first()?.name), budget).ok()?;
        found.extend(requests.into_iter().map(|requests| (requests, value)));
    }
    let value = default.last().map_or("", |one| one.word(0));
    found.push((RequestSet::all(), MappedValue { source: map.word(0), variable: map.word(1), value, takes_any: true }));
    Some(found)
}

pub fn of_request(draft: &mut Draft, source: &ActionSource<'_, '_>, route: &mut RouteDraft) {
    let all = defaults::of_module(source.scope, location::pass(source.state), "set_header");
    // Each edit is compared with the earlier ones.
    if !draft.budget.spend(all.len(), all.len()) {
        return;
    }
    for header in all {
        let (name, written) = (header.word(0), header.word(1));
        route.keeps_request_id |= name.eq_ignore_ascii_case("X-Request-Id") && written == "$http_x_request_id";
        let is_switch = matches!(written, "true" | "false") || !written.contains(char::is_alphanumeric);
        if let Some(secret) = (!is_switch && !is_managed(header)).then(|| draft.header_secret(name, written)).flatten()
        {
            route.request_headers.set(name, secret);
        } else if auth_request::is_unanswered(source, header) {
            route.request_headers.remove(name);
        } else if written == "$remote_user" && route.guard.methods == ["basic"] && !is_reserved_header(name) {
            route.request_headers.set(name, crate::htpasswd::user_header());
        } else if !auth_request::copy(source.scope, header, route) {
            set_on_request(draft, source.scope, source.mapped, header, &mut route.request_headers);
        }
    }
    withhold(draft, source.scope, &mut route.request_headers);
}

/// Translates `proxy_pass_request_headers off` as far as rules can, which remove headers only by name.
pub fn withhold(draft: &mut Draft, scope: &BlockScope<'_>, edits: &mut HeaderEdits) {
    let Some(off) = scope.nearest_one("proxy_pass_request_headers").filter(|one| one.word(0) == "off") else { return };
    let set = scope.nearest(&["proxy_set_header"]);
    for name in ["Authorization", "Cookie"] {
        if !set.iter().any(|one| one.word(0).eq_ignore_ascii_case(name)) {
            edits.remove(name);
        }
    }
    let message = "proxy_pass_request_headers off: only Authorization and Cookie are still withheld, so the service now \
                   gets the client's other headers: add those that it must not trust to `remove`";
    remark_here(draft, RemarkKind::Exposed, off, message);
}

/// Translates one `proxy_set_header`. If its value is not imported, the client's own copy is still removed.
/// Returns whether the recipient gets what nginx sent.
pub fn set_on_request(
    draft: &mut Draft,
    scope: &BlockScope<'_>,
    mapped: Option<MappedValue<'_>>,
    header: &Directive,
    edits: &mut HeaderEdits,
) -> bool {
    let (name, written) = (header.word(0), header.word(1));
    let is_own = written.strip_prefix("$http_").is_some_and(|own| own.replace('_', "-").eq_ignore_ascii_case(name));
    // `set` can give that variable another value.
    let is_own = is_own && scope.variables.expand(written).as_deref() == Some(written);
    if is_managed(header) || is_own {
        return true;
    }
    if let Some(known) = forwarded::of_map(scope, header) {
        if let Some(variable) = known.variable {
            edits.set(name, HeaderDraft::From(variable.to_owned()));
        }
        draft.remark_once(remark(RemarkKind::Changed, header, format!("{} {name}: {}", header.name, known.remark)));
        return true;
    }
    if is_reserved_header(name) {
        let message = format!("{} {name}: routes cannot change this header", header.name);
        draft.remark_once(remark(RemarkKind::Missing, header, message));
        return written.is_empty();
    }
    match value(scope, mapped, name, written) {
        Ok(Some(value)) => edits.set(name, value),
        Ok(None) => edits.remove(name),
        Err(reason) => {
            edits.remove(name);
            draft.remark_once(remark(RemarkKind::Missing, header, format!("{} {name}: {reason}", header.name)));
            return false;
        }
    }
    true
}

pub fn of_response(draft: &mut Draft, source: &ActionSource<'_, '_>, route: &mut RouteDraft) {
    let status = route
        .answer
        .as_ref()
        .map(|(ResponseDraft::Fixed { status, .. } | ResponseDraft::Redirect { status, .. })| *status);
    let is_added = status.is_none_or(|status| ADDED_STATUSES.contains(&status));
    let mut added = source.scope.nearest(&["add_header"]);
    added.retain(|one| (is_added || one.word(2) == "always") && !one.word(0).eq_ignore_ascii_case("content-length"));
    // A fixed response has its own field for this.
    added.retain(|one| status.is_none() || !one.word(0).eq_ignore_ascii_case("content-type"));
    added.retain(|one| !auth_request::is_unanswered(source, one));
    added.retain(|one| !is_always_sent(one) && !auth_request::return_to_client(source.scope, one, route));
    cors_of(draft, source, &mut added, route);
    let mut lines: Vec<(&Directive, String)> = Vec::new();
    if let Some(expires) = source.scope.nearest_one("expires").filter(|one| is_added && one.word(0) != "off") {
        match (expires.word(0), target::duration(expires.word(0))) {
            ("-1" | "epoch", _) => lines.push((expires, "no-cache".to_owned())),
            ("0" | "0s", _) => lines.push((expires, "max-age=0".to_owned())),
            ("max", _) => lines.push((expires, "max-age=315360000".to_owned())),
            (_, Some(time)) => lines.push((expires, format!("max-age={}", time.duration().as_secs()))),
            _ => draft.remark_once(remark(
                RemarkKind::Missing,
                expires,
                "this `expires` is not imported: set Cache-Control in `headers`",
            )),
        }
    }
    let name = |one: &Directive| if one.name == "expires" { "Cache-Control" } else { one.word(0) }.to_owned();
    for header in added {
        if status.is_none() && header.word(2) != "always" {
            let message = "add_header: headers are now added to the upstream's error responses too";
            draft.remark_once(remark(RemarkKind::Changed, header, message));
        }
        let is_same = |(other, _): &&mut (&Directive, String)| name(other).eq_ignore_ascii_case(header.word(0));
        match lines.iter_mut().take_while(|_| draft.budget.spend(1, 32)).find(is_same) {
            Some(_) if header.word(0).eq_ignore_ascii_case("set-cookie") => {
                let message =
                    "add_header Set-Cookie: only the first cookie is imported: set the others in the upstream";
                draft.remark_once(remark(RemarkKind::Missing, header, message));
            }
            Some((_, line)) => line.extend([", ", header.word(1)]),
            None => lines.push((header, header.word(1).to_owned())),
        }
    }
    for (header, line) in lines {
        match value(source.scope, source.mapped, &name(header), &line) {
            Ok(Some(value)) => {
                if status.is_none() && header.word(2) == "always" && !matches!(value, HeaderDraft::Literal(_)) {
                    let message = "add_header: the gateway's own errors lack a header with variables, despite `always`";
                    draft.remark_once(remark(RemarkKind::Changed, header, message));
                }
                // `expires` replaces the upstream's header, and `proxy_hide_header` has removed it.
                let is_added = status.is_none() && header.name == "add_header";
                if is_added && !route.response_headers.removes(&name(header)) {
                    route.response_headers.append(&name(header), value);
                } else {
                    route.response_headers.set(&name(header), value);
                }
                if status.is_none() && header.word(2) == "always" {
                    route.response_headers.keep_on_rejections(&name(header));
                }
            }
            Ok(None) => {}
            Err(reason) => {
                draft.remark_once(remark(RemarkKind::Missing, header, format!("add_header {}: {reason}", name(header))))
            }
        }
    }
}

/// Moves the CORS headers to the field `cors` if it can express them. No origin gets credentials unless it is listed.
fn cors_of(draft: &mut Draft, source: &ActionSource<'_, '_>, added: &mut Vec<&Directive>, route: &mut RouteDraft) {
    let Some(first) = added.iter().copied().find(|one| is_cors(one)) else { return };
    if let Some(cors) = cors::read(source.scope, &draft.budget) {
        added.retain(|one| !is_cors(one));
        for (kind, note) in cors.apply(route) {
            draft.remark_once(remark(kind, first, format!("add_header: {note}")));
        }
        return;
    }
    let written = cors::header(added, "origin").and_then(|origin| source.scope.variables.expand(origin));
    let origin = match source.mapped.filter(|mapped| written.as_deref() == Some(mapped.variable)) {
        Some(mapped) => {
            if mapped.takes_any {
                mapped.value
            } else {
                ""
            }
        }
        None => written.as_deref().unwrap_or_default(),
    };
    if origin.contains("$http_origin") && cors::header(added, "credentials").is_some() {
        added.retain(|one| !one.word(0).eq_ignore_ascii_case("access-control-allow-credentials"));
        let message = "add_header: CORS credentials are not allowed for every origin, so browsers no longer send cookies: \
                       to allow them, list `cors.origins` and set `cors.credentials`";
        draft.remark_once(remark(RemarkKind::Missing, first, message));
    }
}

/// A header's value; `None` if it is empty.
pub fn value(
    scope: &BlockScope<'_>,
    mapped: Option<MappedValue<'_>>,
    name: &str,
    written: &str,
) -> Result<Option<HeaderDraft>, String> {
    let in_subrequest = |text: String| match scope.subrequest {
        Some(path) => names::replaced(&text, URL_BYTES_MAX, |name| rewritten::in_subrequest(name, path)),
        None => Some(text),
    };
    let text = scope.variables.expand(written).and_then(in_subrequest);
    let text = text.ok_or("the value is too long, so the header is not set")?;
    let (mut template, mut literal) = (String::new(), String::new());
    let text = as_received(scope, &text)?;
    let text =
        text.strip_suffix("$uri$is_args$args").map_or_else(|| text.clone(), |start| format!("{start}$request_uri"));
    fill(scope, &text, mapped, &mut template, &mut literal)?;
    // Separators, schemes and switches are no secrets, whatever the header is called.
    if literal.contains(char::is_alphanumeric) && !matches!(literal.as_str(), "Bearer " | "Basic " | "true" | "false") {
        header::to_set(name, &literal, false)?;
    }
    let inner = template.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).filter(|_| literal.is_empty());
    Ok(match inner.filter(|inner| !inner.contains('{')) {
        _ if template.is_empty() => None,
        Some(variable) => Some(HeaderDraft::From(variable.to_owned())),
        None if template == doubled(&literal) => Some(HeaderDraft::Literal(literal)),
        None => Some(HeaderDraft::Template(template)),
    })
}

/// A text whose variables all describe the request as it arrived, as those of routes do.
fn as_received(scope: &BlockScope<'_>, text: &str) -> Result<String, &'static str> {
    if assignments::is_uncertain(text) {
        return Err("the import cannot tell which value a variable had, because an `if`, `auth_request`, a regular \
                    expression or a module may have changed it, so the header is not set: add it to `headers`");
    }
    if names::in_text(text).any(|name| scope.rewrites.changes(name) || name.starts_with(UNKNOWN)) {
        return Err(
            "a `rewrite` changed the path or query in the value, and routes see only the client's, so the header \
                    is not set: let the upstream read its own request line",
        );
    }
    Ok(names::renamed(text, |name| name.strip_prefix(ORIGINAL).map(str::to_owned)))
}

/// Appends a text to a template, and what is literal in it to `literal`.
fn fill(
    scope: &BlockScope<'_>,
    text: &str,
    mapped: Option<MappedValue<'_>>,
    template: &mut String,
    literal: &mut String,
) -> Result<(), String> {
    for (place, part) in text.split('$').enumerate() {
        let end = part.find(|one: char| !one.is_ascii_alphanumeric() && one != '_').unwrap_or(part.len());
        let (name, rest) = match part.strip_prefix('{').and_then(|braced| braced.split_once('}')) {
            _ if place == 0 => ("", part),
            Some(found) => found,
            None => part.split_at(end),
        };
        let known = VARIABLES.iter().find(|(own, _)| *own == name);
        match (known, name.strip_prefix("http_"), name.strip_prefix("arg_"), mapped) {
            _ if place == 0 => {}
            (.., Some(mapped)) if mapped.variable.get(1..) == Some(name) => {
                as_received(scope, mapped.source)?;
                fill(scope, &as_received(scope, mapped.value)?, None, template, literal)?
            }
            _ if name == "server_name" => {
                let own = server_name(scope).ok_or("the server has no plain name, so the header is not set")?;
                template.push_str(&doubled(&own));
                literal.push_str(&own);
            }
            (Some((_, known)), ..) => template.push_str(known),
            (_, Some(header), ..) => template.push_str(&format!("{{header:{}}}", header.replace('_', "-"))),
            (_, _, Some(parameter), _) => template.push_str(&format!("{{query:{parameter}}}")),
            _ => {
                return Err(
                    "the value has a variable that routes lack, so the header is not set: use one of those in \
                            docs/headers.md"
                        .to_owned(),
                );
            }
        }
        template.push_str(&doubled(rest));
        literal.push_str(rest);
    }
    Ok(())
}

/// The value of `$server_name`: the server's first name, whichever the request has.
fn server_name(scope: &BlockScope<'_>) -> Option<String> {
    let name = scope.nearest(&["server_name"]).first().map_or("", |one| one.word(0));
    (!name.contains(['~', '$'])).then(|| name.trim_start_matches('.').to_ascii_lowercase())
}

fn doubled(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}")
}

/// Whether the gateway sends the same without a rule, or needs the header for its own connections.
fn is_managed(header: &Directive) -> bool {
    matches!(
        (header.word(0).to_ascii_lowercase().as_str(), header.word(1)),
        ("host" | "connection" | "upgrade" | "x-request-id" | "content-length", _)
            | ("x-forwarded-for", "$proxy_add_x_forwarded_for" | "$remote_addr")
            | ("expect" | "keep-alive" | "te" | "transfer-encoding", "")
            | ("x-forwarded-proto", "$scheme")
            | ("x-forwarded-host", "$host" | "$http_host")
    )
}

/// Whether an `add_header` says what the gateway's responses say without a rule.
pub fn is_always_sent(header: &Directive) -> bool {
    matches!(
        (header.word(0).to_ascii_lowercase().as_str(), header.word(1).to_ascii_lowercase().as_str()),
        ("x-request-id", "$request_id") | ("connection", "keep-alive")
    )
}

fn is_cors(header: &Directive) -> bool {
    header.word(0).to_ascii_lowercase().starts_with("access-control-")
}
