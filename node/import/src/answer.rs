//! Responses that need no upstream: fixed responses and redirects.

use crate::{
    draft::RouteDraft,
    path::{self, PathRule},
};
use resources::document::RedirectTarget;
use serde_json::{Map, Value, json};

/// Why a redirect to the same host and path is left out.
pub const HTTPS_REDIRECT_REMARK: &str =
    "HTTP to HTTPS redirects are not imported as routes: set gateway.https_redirect on each node";
/// Variables that hold the request's path, with or without its query.
const OWN_PATH: [&str; 6] =
    ["$uri", "$document_uri", "$request_uri", "$uri$is_args$args", "$uri?$args", "$uri$is_args$query_string"];
/// Variables that hold the path without the query.
const PATH_ALONE: [&str; 2] = ["$uri", "$document_uri"];
/// Variables that hold the request's host.
const OWN_HOST: [&str; 2] = ["$http_host", "$host"];

/// The response that a route sends instead of calling an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseDraft {
    Fixed {
        status: u16,
        /// `None` means `text/plain`.
        content_type: Option<String>,
        body: String,
    },
    /// The target paths are the rewrites of the route's paths.
    Redirect {
        /// For example `https://www.example.com`. Empty for the request's own origin.
        origin: String,
        /// Replaces the request's query.
        query: Option<String>,
        status: u16,
    },
}

impl ResponseDraft {
    /// Creates a fixed response. `None` if the status is outside 200 to 599.
    pub fn fixed(status: u64, content_type: Option<String>, body: String) -> Option<Self> {
        let status = u16::try_from(status).ok().filter(|status| (200..600).contains(status))?;
        // These statuses have no body (RFC 9110, section 6.4.1).
        let body = if matches!(status, 204 | 205 | 304) { String::new() } else { body };
        Some(Self::Fixed { status, content_type: content_type.filter(|_| !body.is_empty()), body })
    }

    /// The route field for this response, as name and value. `path` is the target of a redirect.
    pub fn field(&self, path: &str) -> (&'static str, Value) {
        match self {
            Self::Fixed { status, content_type, body } => {
                let mut fields = Map::new();
                fields.insert("status".to_owned(), json!(status));
                if let Some(content_type) = content_type {
                    fields.insert("headers".to_owned(), json!({ "Content-Type": content_type }));
                }
                if !body.is_empty() {
                    fields.insert("body".to_owned(), json!(body));
                }
                ("respond", Value::Object(fields))
            }
            Self::Redirect { origin, query, status } => {
                let query = query.as_ref().map_or_else(String::new, |query| format!("?{query}"));
                ("redirect", json!({ "to": format!("{origin}{path}{query}"), "status": status }))
            }
        }
    }
}

/// Makes a route redirect to a URL, in which `$host`, `$uri` and `$request_uri` refer to the request. Returns a note if
/// the behaviour differs from the original.
///
/// # Errors
/// The reason why the redirect has no equivalent. The route is left unchanged.
pub fn redirect(route: &mut RouteDraft, url: &str, status: u64) -> Result<Option<&'static str>, String> {
    if url.len() > path::URL_BYTES_MAX {
        return Err(format!("redirect URL is too long (maximum {} bytes): shorten it", path::URL_BYTES_MAX));
    }
    let url = url.replace("${", "$").replace('}', "");
    let (origin, rest) = split_origin(&url);
    let own = OWN_PATH.iter().find_map(|own| Some((rest.strip_suffix(own)?, own)));
    let (before, query) = rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query.to_owned())));
    let (fixed, query) = own.map_or((before, query), |(prefix, _)| (prefix, None));
    if fixed.contains('$') || query.as_ref().is_some_and(|query| query.contains('$')) {
        return Err("variables in a redirect URL are not supported: write `redirect` with a fixed path or \
                    the route's path parameters"
            .to_owned());
    }
    let target = |rule: &PathRule| match own {
        Some(_) => format!("{}{}", fixed.trim_end_matches('/'), rule.own_path()),
        None if fixed.is_empty() => "/".to_owned(),
        None => fixed.to_owned(),
    };
    let paths = route.paths.iter().map(|rule| rule.to(target(rule))).collect();
    let drops_query = query.is_none() && own.is_none_or(|(_, own)| PATH_ALONE.contains(own));
    let note = redirect_to(route, paths, origin, query, status)?;
    Ok(note.or_else(|| {
        drops_query.then_some(
            "the redirect now keeps the request's query string: to replace it, add a query to \
                               `redirect.to`",
        )
    }))
}

/// Makes a route redirect to `origin`, using the rewrites of `paths` as the target paths. Hosts that would redirect to
/// themselves are removed from the route.
///
/// # Errors
/// The reason why the redirect has no equivalent. The route is left unchanged.
pub fn redirect_to(
    route: &mut RouteDraft,
    paths: Vec<PathRule>,
    origin: String,
    query: Option<String>,
    status: u64,
) -> Result<Option<&'static str>, String> {
    let status = u16::try_from(status).ok().filter(|status| matches!(status, 301 | 302 | 303 | 307 | 308));
    let status = status.ok_or("unsupported redirect status: use 301, 302, 303, 307 or 308")?;
    let answer = ResponseDraft::Redirect { origin, query, status };
    for rule in &paths {
        let (_, field) = answer.field(&rule.target());
        RedirectTarget::new(field.get("to").and_then(Value::as_str).unwrap_or_default())?;
    }
    let ResponseDraft::Redirect { origin, .. } = &answer else { return Ok(None) };
    let host = origin.split("://").nth(1).and_then(|authority| authority.split(':').next()).unwrap_or("{host}");
    let is_own = |own: &String| host == "{host}" || path::is_within(host, own);
    let mut hosts = route.hosts.clone();
    if paths.iter().any(|rule| rule.rewrite.is_none()) {
        hosts.retain(|own| !is_own(own));
        if hosts.is_empty() {
            return Err(HTTPS_REDIRECT_REMARK.to_owned());
        }
    }
    if hosts.is_empty() && origin.contains("{host}") {
        return Err("a redirect to the request's host requires a route with `hosts`: list the hosts".to_owned());
    }
    let note = (hosts.len() < route.hosts.len()).then_some(HTTPS_REDIRECT_REMARK);
    (route.hosts, route.paths, route.answer) = (hosts, paths, Some(answer));
    Ok(note)
}

/// Splits `https://$host/new` into `https://{host}` and `/new`. The origin is empty if it is the request's own.
pub fn split_origin(url: &str) -> (String, &str) {
    let Some((scheme, rest)) = url.split_once("://") else { return (String::new(), url) };
    let (host, rest) = match OWN_HOST.iter().find_map(|own| rest.strip_prefix(own)) {
        Some(rest) if scheme == "$scheme" => return (String::new(), rest),
        Some(rest) => ("{host}", rest),
        None => ("", rest),
    };
    let (authority, rest) = rest.split_at(rest.find(['/', '$', '?']).unwrap_or(rest.len()));
    (format!("{scheme}://{host}{authority}"), rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redirected(hosts: &[&str], url: &str) -> Result<String, String> {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut route = RouteDraft { hosts, paths: vec![PathRule::new("/old/{*rest}")], ..RouteDraft::default() };
        redirect(&mut route, url, 301)?;
        let to = |rule: &PathRule| {
            let (_, field) = route.answer.as_ref().unwrap().field(&rule.target());
            field["to"].as_str().unwrap().to_owned()
        };
        Ok(format!("{} {}", route.hosts.join(","), to(&route.paths[0])))
    }

    #[test]
    fn urls_with_variables_become_redirect_targets() {
        for (hosts, url, expected) in [
            (vec!["a.test"], "https://b.test$request_uri", "a.test https://b.test/old/{rest}"),
            (vec!["a.test"], "https://b.test/in$uri", "a.test https://b.test/in/old/{rest}"),
            (vec!["a.test"], "https://${host}/new/", "a.test https://{host}/new/"),
            (vec!["a.test", "b.test"], "https://b.test$request_uri", "a.test https://b.test/old/{rest}"),
            (vec![], "/new", " /new"),
            (vec![], "https://b.test", " https://b.test/"),
        ] {
            assert_eq!(redirected(&hosts, url), Ok(expected.to_owned()), "{url}");
        }
    }

    #[test]
    fn redirect_loops_and_unknown_hosts_are_rejected() {
        for (hosts, url) in [
            (vec!["a.test"], "https://$host$request_uri"),
            (vec!["a.test"], "https://a.test$request_uri"),
            (vec!["*.a.test"], "https://www.a.test$request_uri"),
            (vec![], "https://a.test$request_uri"),
            (vec![], "https://$host/new"),
            (vec!["a.test"], "https://b.test/$1"),
            (vec!["a.test"], "$scheme://b.test/"),
            (vec!["a.test"], "$scheme://$host:81/new?a=b"),
            (vec!["a.test"], "https://$http_x_host/"),
        ] {
            assert!(redirected(&hosts, url).is_err(), "{url}");
        }
    }
}
