//! The responses of `return`, and the URLs of `return` and `rewrite`.

use super::{BlockScope, remark, syntax::Directive};
use crate::{
    answer::{ResponseDraft, split_origin},
    draft::Draft,
    ordered::{PathMap, PathTarget},
    remark::RemarkKind,
};
use resources::document::RedirectTarget;

/// The statuses for which nginx closes the connection without a response, unless `return` has a body.
pub const CLOSING: [u16; 3] = [408, 444, 499];

/// Endings of a URL that stand for the request's query.
const QUERY: [&str; 4] = ["$is_args$args", "$is_args$query_string", "?$args", "?$query_string"];

const KEEPS_QUERY: &str =
    "the redirect now keeps the request's query string: to replace it, add a query to `redirect.to`";

/// A redirect with a note on how it differs, or the reason why it has no equivalent. Its origin may begin with `$scheme`.
pub type RedirectResult = Result<(ResponseDraft, Option<&'static str>), &'static str>;

/// The replacement of a `rewrite`.
pub struct RewriteUrl {
    origin: String,
    /// May have groups of the expression.
    pub path: String,
    /// The text before `$request_uri`, if the URL ends with that.
    pub before_original: Option<String>,
    query: Option<String>,
    /// Without a final `?`, nginx appends the request's query.
    keeps_query: bool,
}

/// The URL of a `return`.
pub struct ReturnUrl {
    origin: String,
    pub path: PathMap,
    /// The path, if it has variables that may be groups of the location's expression.
    pub groups: Option<String>,
    query: Option<String>,
    keeps_query: bool,
}

impl RewriteUrl {
    /// `server` is the server's first name.
    pub fn of(rewrite: &Directive, server: &str) -> Self {
        let url = plain_variables(rewrite.word(1), server);
        let (origin, rest) = split_origin(&url);
        let (rest, keeps_query) = rest.strip_suffix('?').map_or((rest, true), |rest| (rest, false));
        let (path, query) = rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query.to_owned())));
        let before_original = path.strip_suffix("$request_uri").map(str::to_owned).filter(|_| redirects(rewrite));
        let path = if before_original.is_some() { "/" } else { path }.to_owned();
        Self { origin, path, keeps_query: keeps_query || before_original.is_some(), before_original, query }
    }

    pub fn redirect(&self, status: u16) -> RedirectResult {
        let note = match (&self.query, self.keeps_query) {
            (Some(_), true) => Some("the redirect no longer appends the request's query string to its own"),
            (None, false) => Some(KEEPS_QUERY),
            _ => None,
        };
        Ok((redirect(&self.origin, self.query.as_deref(), status)?, note))
    }

    pub fn changes_query(&self) -> bool {
        self.query.is_some() || !self.keeps_query
    }

    /// Reports a rewrite that changes the query.
    pub fn report_query(&self, draft: &mut Draft, rewrite: &Directive) {
        if self.changes_query() {
            let message = format!(
                "rewrite {}: routes do not change the query string, so the upstream gets the client's",
                rewrite.word(0)
            );
            draft.remark_once(remark(RemarkKind::Missing, rewrite, message));
        }
    }
}

impl ReturnUrl {
    /// `paths` are those of the requests, with their rewrites so far.
    pub fn of(text: &str, server: &str, paths: &PathMap) -> Self {
        let url = plain_variables(text, server);
        let (origin, rest) = split_origin(&url);
        let without_query = QUERY.iter().find_map(|end| rest.strip_suffix(end));
        let rest = without_query.unwrap_or(rest);
        let (path, query) = rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query.to_owned())));
        let original = path.strip_suffix("$request_uri");
        let (path, groups) = match (original, ["$uri", "$document_uri"].iter().find_map(|end| path.strip_suffix(end))) {
            (Some(prefix), _) => (paths.to(PathTarget::Same).prefixed(prefix), None),
            (_, Some(prefix)) => (paths.prefixed(prefix), None),
            _ if !path.is_empty() && !path.starts_with(['/', '$']) => (paths.to(PathTarget::Unknown), None),
            _ => (paths.to_fixed(path), path.contains('$').then(|| path.to_owned())),
        };
        Self { origin, path, groups, query, keeps_query: original.is_some() || without_query.is_some() }
    }

    pub fn redirect(&self, status: u16) -> RedirectResult {
        let note = (self.query.is_none() && !self.keeps_query).then_some(KEEPS_QUERY);
        Ok((redirect(&self.origin, self.query.as_deref(), status)?, note))
    }
}

/// The response of a `return` with a body.
///
/// # Errors
/// The reason why it has no equivalent.
pub fn fixed(scope: &BlockScope<'_>, status: u16, body: &str) -> Result<ResponseDraft, &'static str> {
    if body.contains('$') {
        return Err("variables in the body are not supported: set `respond` with a fixed body");
    }
    let added =
        scope.nearest(&["add_header"]).into_iter().rfind(|one| one.word(0).eq_ignore_ascii_case("content-type"));
    let content_type = added.map(|one| one.word(1)).or_else(|| Some(scope.nearest_one("default_type")?.word(0)));
    // A stock nginx sets `application/octet-stream` for files with unknown extensions. That default is not meant for
    // `return`.
    let content_type = content_type.filter(|one| !["text/plain", "application/octet-stream"].contains(one));
    ResponseDraft::fixed(status.into(), content_type.map(str::to_owned), body.to_owned())
        .ok_or("the status is invalid: use 200 to 599")
}

/// Whether a `rewrite` redirects.
pub fn redirects(rewrite: &Directive) -> bool {
    ["http://", "https://", "$scheme"].iter().any(|begin| rewrite.word(1).starts_with(begin))
        || matches!(rewrite.word(2), "redirect" | "permanent")
}

fn redirect(origin: &str, query: Option<&str>, status: u16) -> Result<ResponseDraft, &'static str> {
    let example = format!("{}/?{}", origin.replace("$scheme", "http"), query.unwrap_or_default());
    if example.contains('$') || RedirectTarget::new(&example).is_err() {
        return Err("the URL has variables or characters that a redirect does not support: write `redirect` with a \
                    fixed URL or the route's path parameters");
    }
    Ok(ResponseDraft::Redirect { origin: origin.to_owned(), query: query.map(str::to_owned), status })
}

fn plain_variables(url: &str, server: &str) -> String {
    let names = ["scheme", "host", "http_host", "server_name", "uri", "request_uri", "is_args", "args"];
    let url = names.iter().fold(url.to_owned(), |url, name| url.replace(&format!("${{{name}}}"), &format!("${name}")));
    url.replacen("$server_name", server, 1)
}
