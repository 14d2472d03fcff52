//! The headers of an `error_page`. nginx sends those of the page's location, not those of the location that failed. Only
//! literal values are imported, because variables such as `$uri` have other values there.

use super::{BlockScope, headers, remark, remark_here, syntax::Directive};
use crate::{
    answer::ResponseDraft,
    draft::{Draft, HeaderDraft, RouteDraft},
    ordered::is_reserved_header,
    remark::RemarkKind,
};
use http::HeaderName;
use serde_json::{Map, Value, json};

/// The gateway's bounds for the headers of an entry of `errors`.
const HEADERS_MAX: usize = 16;
const HEADER_BYTES_MAX: usize = 1024;
/// The headers that the gateway decides for each rejection, and the beginnings of more.
const OWN_HEADERS: [&str; 6] =
    ["cache-control", "content-encoding", "date", "proxy-connection", "ratelimit", "retry-after"];
const OWN_PREFIXES: [&str; 2] = ["access-control-", "ratelimit-"];

/// Whether a page's location has other response headers than the location that failed.
pub fn differ(page: &BlockScope<'_>, failed: &BlockScope<'_>) -> bool {
    let last = |scope: &BlockScope<'_>, name| scope.nearest_one(name).map(|one| std::ptr::from_ref(one).addr());
    ["add_header", "expires"].into_iter().any(|name| last(page, name) != last(failed, name))
}

/// Gives a page's headers to a route that responds with the page.
pub fn of_response(draft: &mut Draft, page: &BlockScope<'_>, route: &mut RouteDraft) {
    let Some(ResponseDraft::Fixed { status, .. }) = route.answer else { return };
    let is_success = headers::ADDED_STATUSES.contains(&status);
    for (header, line) in lines(draft, page, is_success) {
        if let Some(text) = literal(draft, page, header, &line) {
            route.response_headers.set(header.word(0), HeaderDraft::Literal(text));
        }
    }
    if let Some(expires) = page.nearest_one("expires").filter(|one| is_success && one.word(0) != "off") {
        let message = "`expires` of an error_page is not imported: set Cache-Control in `headers`";
        draft.remark_once(remark(RemarkKind::Missing, expires, message));
    }
}

/// Gives a page's headers to a route's entry of `errors`. The rules of `own`, the route's location, apply there too.
pub fn of_error(draft: &mut Draft, page: &BlockScope<'_>, own: &BlockScope<'_>, problem: &str, route: &mut RouteDraft) {
    if !differ(page, own) {
        return;
    }
    let (wanted, always) = (lines(draft, page, false), lines(draft, own, false));
    if !draft.budget.spend(wanted.len(), always.len()) {
        return;
    }
    for (header, _) in always.iter().filter(|(one, _)| !wanted.iter().any(|(other, _)| is_same_name(one, other))) {
        let message = format!("add_header {}: error pages with other headers may now have it too", header.word(0));
        draft.remark_once(remark(RemarkKind::Changed, header, message));
    }
    let mut set = Map::new();
    for (header, line) in wanted {
        let Some(text) = literal(draft, page, header, &line) else { continue };
        match always.iter().find(|(other, _)| is_same_name(header, other)) {
            Some((_, other)) if *other == line => {}
            Some(_) => report(draft, header, "the route has another value for all responses: change it in `headers`"),
            None if header.word(0).to_ascii_lowercase().starts_with("access-control-") => {
                report(
                    draft,
                    header,
                    "`errors` cannot set CORS headers: set `cors` on the route, which covers rejections",
                );
            }
            None if !is_settable(header.word(0)) => report(draft, header, "the gateway decides this header itself"),
            None if set.len() >= HEADERS_MAX || text.len() > HEADER_BYTES_MAX || !text.is_ascii() => {
                report(draft, header, "`errors` takes 16 headers with up to 1 KiB of ASCII each");
            }
            None => set.extend([(header.word(0).to_owned(), json!(text))]),
        }
    }
    if let Some(Value::Object(error)) = route.errors.get_mut(problem).filter(|_| !set.is_empty()) {
        error.insert("headers".to_owned(), Value::Object(set));
    }
}

/// The first `add_header` for each name that a response gets, with all values of that name.
fn lines<'a>(draft: &mut Draft, scope: &BlockScope<'a>, is_success: bool) -> Vec<(&'a Directive, String)> {
    let mut lines: Vec<(&Directive, String)> = Vec::new();
    for header in scope.nearest(&["add_header"]).into_iter().filter(|one| is_success || one.word(2) == "always") {
        let name = header.word(0).to_ascii_lowercase();
        if matches!(name.as_str(), "content-type" | "content-length") || headers::is_always_sent(header) {
            continue;
        }
        if !draft.budget.spend(1, header.cost() + lines.len()) {
            break;
        }
        match lines.iter_mut().find(|(other, _)| is_same_name(header, other)) {
            Some(_) if name == "set-cookie" => report(draft, header, "only the first cookie is imported"),
            Some((_, line)) => line.extend([", ", header.word(1)]),
            None => lines.push((header, header.word(1).to_owned())),
        }
    }
    lines
}

/// A header's value. `None` if it is empty, or reported.
fn literal(draft: &mut Draft, page: &BlockScope<'_>, header: &Directive, line: &str) -> Option<String> {
    let reason = match headers::value(page, None, header.word(0), line) {
        Ok(Some(HeaderDraft::Literal(text))) => return Some(text),
        Ok(None) => return None,
        Err(reason) if !line.contains('$') => reason,
        _ => "its value has a variable: write a literal in `errors` or `headers`".to_owned(),
    };
    report(draft, header, &reason);
    None
}

fn is_same_name(one: &Directive, other: &Directive) -> bool {
    one.word(0).eq_ignore_ascii_case(other.word(0))
}

fn is_settable(name: &str) -> bool {
    HeaderName::from_bytes(name.as_bytes()).is_ok_and(|name| {
        let name = name.as_str();
        !is_reserved_header(name)
            && !OWN_HEADERS.contains(&name)
            && !OWN_PREFIXES.iter().any(|one| name.starts_with(one))
    })
}

fn report(draft: &mut Draft, header: &Directive, reason: &str) {
    let message = format!("add_header {} is not imported for an error_page: {reason}", header.word(0));
    remark_here(draft, RemarkKind::Missing, header, &message);
}
