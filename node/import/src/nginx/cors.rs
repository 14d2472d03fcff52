//! Turns hand-written CORS into the field `cors`: `add_header Access-Control-…`, and an `if` that answers preflight
//! requests. What that field cannot express is imported like other headers and conditions.

use super::{BlockScope, syntax::Directive};
use crate::{
    budget::ImportBudget,
    cors::{CorsDraft, words},
};

/// Whether an `if` only answers `OPTIONS` requests with success.
pub fn answers_preflight(condition: &Directive) -> bool {
    let succeeds = |one: &Directive| one.name == "return" && matches!(one.word(0), "200" | "204");
    condition.words.concat().replace(['(', ')'], "") == "$request_method=OPTIONS"
        && condition.inside().iter().any(succeeds)
        && condition.inside().iter().all(|one| succeeds(one) || one.name == "add_header")
}

/// A location's CORS settings. `None` if it has none, or if `cors` cannot express them.
pub fn read(scope: &BlockScope<'_>, budget: &ImportBudget) -> Option<CorsDraft> {
    let response = scope.nearest(&["add_header"]);
    let origin = header(&response, "origin")?;
    let preflight = preflight_headers(scope)?;
    if header(&preflight, "origin") != Some(origin) {
        return None;
    }
    // Without a list, browsers allow only these.
    let methods = header(&preflight, "methods").unwrap_or("GET, HEAD, POST");
    let headers = match header(&preflight, "headers").unwrap_or("Accept") {
        "$http_access_control_request_headers" => "*",
        listed => listed,
    };
    let expose = value(&response, "access-control-expose-headers").unwrap_or_default();
    if [methods, headers, expose].iter().any(|list| list.contains('$')) {
        return None;
    }
    Some(CorsDraft {
        origins: origins(scope, origin, budget)?,
        expressions: Vec::new(),
        methods: Some(words(methods)).filter(|list| !list.is_empty())?,
        headers: Some(words(headers)).filter(|list| !list.is_empty())?,
        expose: words(expose),
        // Browsers ignore credentials beside a literal `*`.
        credentials: origin != "*"
            && [&response, &preflight].iter().all(|all| header(all, "credentials") == Some("true")),
        max_age: value(&preflight, "access-control-max-age").and_then(|text| text.parse().ok()),
    })
}

/// The `add_header` directives that apply to a preflight response. The server's `if` runs before the location's.
/// `None` if the upstream gets preflight requests, which it would not with `cors`.
fn preflight_headers<'a>(scope: &BlockScope<'a>) -> Option<Vec<&'a Directive>> {
    let server = scope.server();
    let answering = [&server, scope]
        .into_iter()
        .find_map(|scope| Some((scope, scope.here("if").find(|condition| answers_preflight(condition))?)));
    let (scope, condition) = answering?;
    let own: Vec<&Directive> = condition.inside().iter().filter(|one| one.name == "add_header").collect();
    Some(if own.is_empty() { scope.nearest(&["add_header"]) } else { own })
}

/// The origins that a value of `Access-Control-Allow-Origin` allows.
fn origins(scope: &BlockScope<'_>, value: &str, budget: &ImportBudget) -> Option<Vec<String>> {
    if !value.contains('$') {
        return Some(vec![value.to_owned()]);
    }
    if value == "$http_origin" {
        return Some(vec!["*".to_owned()]);
    }
    let map = scope.map_of(value).filter(|map| map.word(0) == "$http_origin")?;
    if scope.may_assign(value) || !budget.spend(1, map.cost()) {
        return None;
    }
    let mut origins = Vec::new();
    for entry in map.inside().iter().filter(|entry| entry.name != "default" || !entry.word(0).is_empty()) {
        // Any other entry may be an exception to the entries after it.
        if entry.name == "default" || (entry.word(0) != "$http_origin" && entry.word(0) != entry.name) {
            return None;
        }
        origins.push(literal(&entry.name)?);
    }
    Some(origins).filter(|origins| !origins.is_empty())
}

/// The one origin that a key of a `map` matches: `https://a.example` or `~^https://a\.example$`.
fn literal(key: &str) -> Option<String> {
    let text = match key.strip_prefix('~') {
        Some(expression) => {
            expression.trim_start_matches('*').strip_prefix('^')?.strip_suffix('$')?.replace("\\.", ".")
        }
        None => key.to_owned(),
    };
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/.-".contains(&byte)).then_some(text)
}

/// The value of `Access-Control-Allow-NAME`.
pub fn header<'a>(headers: &[&'a Directive], name: &str) -> Option<&'a str> {
    value(headers, &format!("access-control-allow-{name}"))
}

fn value<'a>(headers: &[&'a Directive], name: &str) -> Option<&'a str> {
    headers.iter().find(|one| one.word(0).eq_ignore_ascii_case(name)).map(|one| one.word(1))
}
