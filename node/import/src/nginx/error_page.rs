//! Translates `error_page` if its location returns a fixed body. Like nginx, the gateway replaces only its own errors.

use super::{
    BlockScope, answer, flow, page_headers, remark,
    search::{LocationKind, NginxLocation},
    server::NginxServer,
    syntax::Directive,
};
use crate::{
    answer::ResponseDraft,
    draft::{Draft, RouteDraft},
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};

/// The error pages that come with nginx or its Fedora and RHEL packages, and the folders in which they are.
const STOCK_PAGES: [&str; 2] = ["/50x.html", "/404.html"];
const STOCK_ROOTS: [&str; 2] = ["html", "/usr/share/nginx/html"];

/// Directives that change a page although its location begins with `return`, and that nothing else reads or reports.
const UNREAD: [&str; 3] = ["charset", "limit_except", "types"];

/// The response that replaces an error of nginx, after its location. Reports a page that cannot be imported.
pub fn find<'s, 'a>(
    draft: &mut Draft,
    server: &'s NginxServer<'a>,
    scope: &BlockScope<'_>,
    status: u16,
) -> Option<(&'s NginxLocation<'a>, ResponseDraft)> {
    let page = page_for(scope, status)?;
    let target = page.words.last()?;
    let found = server.search.find(draft, target).and_then(|location| {
        let step = flow::steps_of(location.directive).into_iter().next().filter(|step| step.name == "return")?;
        let own: u16 = step.word(0).parse().ok().filter(|own| !(300..400).contains(own) && !step.word(1).is_empty())?;
        let status = match page.words.iter().find_map(|word| word.strip_prefix('=')) {
            Some("") => own,
            Some(written) => written.parse().ok()?,
            None => status,
        };
        Some((location, answer::fixed(&location.scope, status, step.word(1)).ok()?))
    });
    let inside = found.iter().flat_map(|(location, _)| location.directive.inside());
    for unread in inside.filter(|one| UNREAD.contains(&one.name.as_str()) && !is_default_charset(one)) {
        let message = format!(
            "`{}` in the location of an error_page is not imported: check the page in `errors` or `respond`",
            unread.name
        );
        draft.remark_once(remark(RemarkKind::Missing, unread, message));
    }
    if found.is_none() && is_stock(draft, server, page) {
        let message = format!(
            "error_page: clients get the gateway's standard error instead of nginx's stock {}: if you changed that file, \
             write it in `errors` (docs/responses.md)",
            target.trim_start_matches('/')
        );
        draft.remark_once(remark(RemarkKind::Changed, page, message));
    } else if found.is_none() {
        report(draft, page);
    }
    found
}

/// Sets `errors` on a route that forwards. `limited` is the status of its limits, with the blocks that checked them.
pub fn apply(
    draft: &mut Draft,
    server: &NginxServer<'_>,
    scope: &BlockScope<'_>,
    limited: Option<(u16, &BlockScope<'_>)>,
    route: &mut RouteDraft,
) {
    let problems = [("request-too-large", 413), ("upstream-unavailable", 502), ("upstream-timeout", 504)];
    let guard = &route.guard;
    let asks_password = guard.methods == ["basic"];
    let refusals =
        [(asks_password, "unauthenticated", 401), (guard.reads_address() && guard.guests.is_none(), "forbidden", 403)];
    let refusals = refusals.into_iter().filter(|(applies, ..)| *applies).map(|(_, problem, status)| (problem, status));
    // A check of keys has set its status, and its body if `return` had one.
    let of_keys =
        route.errors.iter().filter(|(_, error)| error.get("body").is_none()).filter_map(|(problem, error)| {
            let problem = ["unauthenticated", "forbidden"].into_iter().find(|own| own == problem)?;
            Some((problem, u16::try_from(error.get("status")?.as_u64()?).ok()?))
        });
    let errors = problems.into_iter().chain(limited.map(|(status, _)| ("rate-limited", status))).chain(refusals);
    let of_service = [("401", 401), ("403", 403)];
    let errors = errors.chain(of_service.into_iter().filter(|_| guard.forward_auth.is_some()));
    let own = scope;
    for (problem, status) in errors.chain(of_keys).collect::<Vec<_>>() {
        let scope = limited.filter(|_| problem == "rate-limited").map_or(scope, |(_, scope)| scope);
        match (find(draft, server, scope, status), page_for(scope, status)) {
            (Some((page, response @ ResponseDraft::Fixed { status: 400.., .. })), _) => {
                replace(route, problem, &response);
                page_headers::of_error(draft, &page.scope, own, problem, route);
            }
            (Some(_), Some(page)) => report(draft, page),
            _ => {}
        }
        if problem == "rate-limited" && !matches!(status, 429 | 444) {
            route.errors.entry(problem).or_insert_with(|| json!({ "status": status }));
        }
    }
    let intercepts = ["proxy_intercept_errors", "grpc_intercept_errors"].map(|name| scope.nearest_one(name));
    for intercept in intercepts.into_iter().flatten().filter(|one| one.word(0) != "off") {
        // Without a page, nginx passes the upstream's errors on too.
        if scope.nearest_one("error_page").is_some() {
            let message = format!("`{}` is not supported, so clients get the upstream's own errors", intercept.name);
            draft.remark_once(remark(RemarkKind::Missing, intercept, message));
        }
    }
    if let Some(Value::Object(service)) = &mut route.guard.forward_auth
        && of_service.iter().any(|(key, _)| route.errors.contains_key(*key))
    {
        service.insert("use_errors".to_owned(), json!(true));
    }
}

/// Whether a location exists only for a page that comes with nginx.
pub fn serves_only_stock_page(location: &NginxLocation<'_>) -> bool {
    let (kind, path) = location.kind();
    kind == LocationKind::Exact && STOCK_PAGES.contains(&path) && has_only_stock_files(location)
}

/// Makes a route respond to one kind of rejection with a fixed response.
pub fn replace(route: &mut RouteDraft, problem: &str, response: &ResponseDraft) {
    let ResponseDraft::Fixed { status, content_type, body } = response else { return };
    let mut fields = Map::from_iter([("status".to_owned(), json!(status))]);
    fields.extend(content_type.as_ref().map(|one| ("content_type".to_owned(), json!(one))));
    fields.extend((!body.is_empty()).then(|| ("body".to_owned(), json!(without_placeholders(body)))));
    route.errors.insert(problem.to_owned(), Value::Object(fields));
}

fn page_for<'a>(scope: &BlockScope<'a>, status: u16) -> Option<&'a Directive> {
    let page = scope.nearest(&["error_page"]).into_iter().find(|page| page.words.contains(&status.to_string()));
    page.filter(|_| !answer::CLOSING.contains(&status))
}

fn is_default_charset(directive: &Directive) -> bool {
    directive.name == "charset" && ["utf-8", "off"].iter().any(|one| directive.word(0).eq_ignore_ascii_case(one))
}

/// Whether a page is the file that comes with nginx, and keeps the error's status.
fn is_stock(draft: &mut Draft, server: &NginxServer<'_>, page: &Directive) -> bool {
    let Some(target) = page.words.last().filter(|target| STOCK_PAGES.contains(&target.as_str())) else { return false };
    !page.words.iter().any(|word| word.starts_with('='))
        && server.search.find(draft, target).is_some_and(has_only_stock_files)
}

fn has_only_stock_files(location: &NginxLocation<'_>) -> bool {
    let root = location.scope.nearest_one("root").map_or("html", |one| one.word(0));
    STOCK_ROOTS.contains(&root.trim_end_matches('/'))
        && location.directive.inside().iter().all(|one| matches!(one.name.as_str(), "root" | "internal"))
}

fn report(draft: &mut Draft, page: &Directive) {
    let message = "error_page: only a location that returns a fixed body with an error status is imported, so the standard \
                   error is sent: write the page in `errors` or `respond` (docs/responses.md)";
    draft.remark_once(remark(RemarkKind::Missing, page, message));
}

/// Doubles the braces around lower-case words, which `errors` would read as placeholders.
fn without_placeholders(body: &str) -> String {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let escaped = |(place, part): (usize, &str)| match part.split_once('}') {
        Some((word, rest)) if place > 0 && is_word(word) => format!("{{{word}}}}}{rest}"),
        _ => part.to_owned(),
    };
    body.split('{').enumerate().map(escaped).collect::<Vec<_>>().join("{")
}
