//! The conditions of `if` and the keys of `map`, as sets of requests.

use super::{BlockScope, answer, is_redirect, syntax::Directive};
use crate::{
    budget::ImportBudget,
    ordered::{METHODS, PathMap, RequestSet, SearchExpression, TestedValue, TextSet},
    variables::has_placeholder,
};
use std::collections::BTreeSet;

/// Variables that a client can change and still get the same resource. If a condition on them cannot be imported, it is
/// only reported. The method, path and query are not among them: they select the resource.
const CHOSEN: [&str; 6] =
    ["$http_user_agent", "$http_referer", "$host", "$http_host", "$http_upgrade", "$invalid_referer"];

/// Why routes cannot test a query parameter.
pub const AFTER_REWRITE: &str = "a `rewrite` had changed the query, and routes see only the client's";

/// The requests for which an `if` holds.
#[derive(Default)]
pub struct IfCondition {
    pub requests: Vec<RequestSet>,
    /// Paths after any rewrites, in addition to `requests`.
    pub paths: Vec<PathMap>,
    /// Whether it holds for all other requests instead.
    pub is_negated: bool,
    /// Whether it holds only if its variable has a value.
    needs_value: bool,
}

/// Reads the condition of an `if`, for a server that gets these hosts.
///
/// # Errors
/// Why routes cannot test it.
pub fn read(
    condition: &Directive,
    scope: &BlockScope<'_>,
    hosts: &[String],
    budget: &ImportBudget,
) -> Result<IfCondition, String> {
    let words = words(condition);
    let (variable, sign, written) = match words.as_slice() {
        [variable] => (*variable, "", ""),
        [variable, sign, written] => (*variable, *sign, *written),
        _ => return Err("routes cannot test files".to_owned()),
    };
    let is_negated = sign.starts_with('!') || sign.is_empty();
    let unreadable = || "its regular expression has a feature that routes lack".to_owned();
    let expression = |ignores_case| SearchExpression::new(written, ignores_case).ok_or_else(unreadable);
    let expression = match sign.trim_start_matches('!') {
        _ if has_placeholder(written) => return Err("it compares two variables".to_owned()),
        "~" => Some(expression(false)?),
        "~*" => Some(expression(true)?),
        "" | "=" if !written.contains('$') => None,
        _ => return Err("it compares two variables".to_owned()),
    };
    if matches!(variable, "$uri" | "$document_uri") && !sign.is_empty() {
        let paths = expression.map_or_else(|| Some(vec![PathMap::exact(written.as_bytes())]), |one| one.paths(budget));
        return Ok(IfCondition { paths: paths.ok_or_else(unreadable)?, is_negated, ..IfCondition::default() });
    }
    let values = match &expression {
        Some(expression) => expression.texts().ok_or_else(unreadable)?,
        // A variable alone is false if it is empty or 0.
        None if sign.is_empty() => TextSet::either([TextSet::literal(b""), TextSet::literal(b"0")]),
        None => TextSet::literal(written.as_bytes()),
    };
    let needs_value = values.has_empty_text() == is_negated;
    let requests = if is_on_host(condition) {
        // The hosts that `=` names have groups of their own, so a wildcard or the default group never has them.
        let holds = match hosts {
            [host] if !host.starts_with('*') => has(&values, host, budget),
            _ if expression.is_none() => false,
            _ => return Err("routes cannot match hosts by a regular expression".to_owned()),
        };
        holds.then(RequestSet::all).into_iter().collect()
    } else if is_set_later(scope, variable) {
        values.has_empty_text().then(RequestSet::all).into_iter().collect()
    } else {
        with_value(variable, values, written, budget)?
    };
    Ok(IfCondition { requests, is_negated, needs_value, ..IfCondition::default() })
}

/// Whether an `if` holds in a subrequest for `path`, which has no query. `None` if that depends on the client's request.
pub fn holds_in_subrequest(
    condition: &Directive,
    scope: &BlockScope<'_>,
    path: &PathMap,
    budget: &ImportBudget,
) -> Option<bool> {
    let found = read(condition, scope, &[], budget).ok()?;
    match subject(condition) {
        "$uri" | "$document_uri" => Some(found.paths.iter().any(|one| one.overlaps(path, budget)) != found.is_negated),
        variable => variable.starts_with("$arg_").then_some(!found.needs_value),
    }
}

/// The requests in which a variable has one of these values.
///
/// # Errors
/// Why routes cannot test it.
pub fn with_value(
    variable: &str,
    values: TextSet,
    written: &str,
    budget: &ImportBudget,
) -> Result<Vec<RequestSet>, String> {
    let subject = match variable {
        "$request_method" => {
            let named = written.split(|letter: char| !letter.is_ascii_alphabetic() && letter != '-');
            let unusual: BTreeSet<String> =
                named.map(str::to_ascii_uppercase).filter(|one| !METHODS.contains(&one.as_str())).collect();
            let all = METHODS.map(str::to_owned).into_iter().chain(unusual);
            let mut requests = RequestSet::all();
            requests.methods = all.filter(|one| has(&values, one, budget)).collect();
            // The gateway rejects these two itself.
            requests
                .methods
                .retain(|one| one.contains(char::is_uppercase) && !matches!(one.as_str(), "CONNECT" | "TRACE"));
            return Ok(Some(requests).filter(|one| !one.methods.is_empty()).into_iter().collect());
        }
        "$scheme" => {
            let schemes = ["http", "https"].into_iter().filter(|scheme| has(&values, scheme, budget));
            let with = |scheme| {
                let mut requests = RequestSet::all();
                requests.scheme = Some(scheme);
                requests
            };
            return Ok(schemes.map(with).collect());
        }
        "$content_type" => TestedValue::Header("content-type".to_owned()),
        _ => match (variable.strip_prefix("$http_"), variable.strip_prefix("$arg_")) {
            (Some(name), _) if !name.contains('$') => TestedValue::Header(name.to_ascii_lowercase().replace('_', "-")),
            (_, Some(name)) if !name.contains('$') => TestedValue::Query(name.to_owned()),
            _ => return Err("routes cannot test that variable".to_owned()),
        },
    };
    // A missing header or parameter is an empty variable.
    let absent = values.has_empty_text().then_some(None);
    std::iter::once(Some(values)).chain(absent).map(|one| RequestSet::testing(subject.clone(), one, written)).collect()
}

/// The remark for an `if` that closes its routes, because routes cannot test it.
pub fn why_closed(condition: &Directive, reason: &str) -> String {
    format!(
        "`if` on {} rejected or rewrote some requests, and is not imported, because {reason}: replace it with a policy",
        subject(condition)
    )
}

/// What can replace an `if` that is left out although it rejected or redirected requests.
pub fn replacement(condition: &Directive) -> &'static str {
    match subject(condition) {
        "$host" | "$http_host" => "list the intended names in `hosts`",
        "$http_upgrade" => "reject unwanted upgrades in the upstream",
        "$http_user_agent" | "$http_referer" | "$invalid_referer" => "write a route with `match`, or firewall rules",
        _ => "write a route with `redirect`, or for a redirect to HTTPS set gateway.https_redirect",
    }
}

/// How routes read the variable of an `if` differently, if they do.
pub fn difference(condition: &Directive) -> Option<&'static str> {
    match subject(condition) {
        "$http_host" => Some(
            "now ignores the port and the case of Host, so `a.example:81` is treated like `a.example`: check Host in \
             the upstream if that matters",
        ),
        variable if variable.starts_with("$arg_") => Some(
            "now tests the decoded value, so `%72ead` is treated like `read`: if it looked for encoded characters, \
             correct the route's `match`",
        ),
        _ => None,
    }
}

/// The remark for an `if` that rejected a header which a client can spell in a second way.
pub fn other_spelling(condition: &Directive, found: &IfCondition) -> Option<String> {
    let name = subject(condition).strip_prefix("$http_").filter(|name| name.contains('_'))?;
    (found.needs_value && may_refuse(condition)).then(|| {
        format!(
            "`if` on $http_{name} tests only the header {}, and the upstream may read {name}, with an underscore, as \
             the same: add that spelling to `headers.request.remove`",
            name.replace('_', "-")
        )
    })
}

/// The variable that an `if` tests.
pub fn subject(condition: &Directive) -> &str {
    words(condition).into_iter().find(|word| word.starts_with('$')).unwrap_or("a file")
}

pub fn is_on_host(directive: &Directive) -> bool {
    directive.name == "if" && matches!(subject(directive), "$host" | "$http_host")
}

/// Whether a client can change the subject of an `if` and still get the same resource.
pub fn is_chosen_by_client(condition: &Directive) -> bool {
    CHOSEN.contains(&subject(condition))
}

/// Adds the hosts that conditions in a block name with `=` or `!=`.
pub fn compared_hosts(block: &Directive, hosts: &mut Vec<String>) {
    for directive in block.inside() {
        if is_on_host(directive)
            && let [_, "=" | "!=", host] = words(directive).as_slice()
            && !host.is_empty()
            && host.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-'))
        {
            hosts.push((*host).to_owned());
        }
        compared_hosts(directive, hosts);
    }
}

/// Whether an `if` may keep a request from the upstream. A temporary redirect may lead to a login page.
pub fn may_refuse(condition: &Directive) -> bool {
    condition.inside().iter().any(|directive| match directive.name.as_str() {
        "return" if is_redirect(directive) => !matches!(directive.word(0), "301" | "308"),
        "return" => true,
        "rewrite" => !answer::redirects(directive) || directive.word(2) != "permanent",
        _ => false,
    })
}

/// Whether only `auth_request_set` sets a variable. That happens after every `if`, so they find it empty.
fn is_set_later(scope: &BlockScope<'_>, variable: &str) -> bool {
    let all = || scope.levels.iter().flat_map(|level| level.iter().copied());
    let inner = all().filter(|one| one.name == "if").flat_map(Directive::inside);
    let setters: Vec<&Directive> =
        all().chain(inner).filter(|one| one.name != "map" && one.word(0) == variable).collect();
    !scope.may_assign(variable) && !setters.is_empty() && setters.iter().all(|one| one.name == "auth_request_set")
}

fn has(values: &TextSet, text: &str, budget: &ImportBudget) -> bool {
    values.after(text.as_bytes(), budget).is_some_and(|rest| rest.has_empty_text())
}

/// The words between the parentheses.
pub fn words(condition: &Directive) -> Vec<&str> {
    let mut words: Vec<&str> = condition.words.iter().map(String::as_str).collect();
    if let Some(last) = words.pop().map(|last| last.strip_suffix(')').unwrap_or(last)) {
        words.extend(Some(last).filter(|last| !last.is_empty()));
    }
    match words.first_mut() {
        Some(&mut "(") => drop(words.remove(0)),
        Some(first) => *first = first.strip_prefix('(').unwrap_or(first),
        None => {}
    }
    words
}
