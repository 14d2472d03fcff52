//! The head of a hypothetical request. The gateway's own checks, [`target::read`], accept or reject it.

use super::{HypotheticalRequest, routing};
use crate::{
    decide::AccessRequest,
    fields::FieldsSeen,
    problem::Rejection,
    target::{self, HeadLimits, RequestTarget},
};
use http::{Method, Request, Uri, Version, header, request::Parts};
use machine::Name;
use resources::{
    compile::Compiled,
    document::{ListenerDocument, ListenerName},
    table::RouteMatch,
};

/// Each node has its own bounds, and the size of a hypothetical request is bounded where it is read.
const ANY_SIZE: HeadLimits = HeadLimits { fields_max: usize::MAX, bytes_max: usize::MAX };

/// The head that a client would send.
///
/// # Errors
/// No client could send this URL, method or header.
pub(super) fn written(request: &HypotheticalRequest<'_>, headers: &[String]) -> Result<Parts, String> {
    let HypotheticalRequest { url, method, .. } = request;
    let no_url = |why: &str| format!("{url:?} is not a URL ({why}): write /PATH or https://HOST/PATH");
    let uri: Uri = url.parse().map_err(|error: http::uri::InvalidUri| no_url(&error.to_string()))?;
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.uri = match (uri.scheme_str(), uri.authority(), uri.query()) {
        // A client sends `/?query` for a URL without a path.
        (Some(scheme @ ("http" | "https")), Some(authority), Some(query)) => {
            format!("{scheme}://{authority}{}?{query}", uri.path()).parse().map_err(|_| no_url("invalid query"))?
        }
        (Some("http" | "https"), ..) => uri,
        (None, None, _) if url.starts_with('/') => uri,
        _ => return Err(no_url("no HTTP scheme")),
    };
    parts.method = method.parse().map_err(|_| format!("{method:?} is not a method"))?;
    parts.headers = routing::header_map(headers)?;
    // For this version, `target::read` also makes the checks of the HTTP/1 parser.
    parts.version = Version::HTTP_2;
    Ok(parts)
}

/// The listener on which a request arrives: the named one, or else the one whose port the URL has or implies. `None`
/// stands for the ports of a node's settings.
///
/// # Errors
/// No listener has this name.
pub fn listener_of<'c>(
    compiled: &'c Compiled,
    name: Option<&str>,
    url: &str,
) -> Result<Option<(&'c Name, &'c ListenerDocument)>, String> {
    let mut listeners = compiled.listeners.iter().map(|(name, document)| (name, document));
    let Some(name) = name else {
        let uri = url.parse::<Uri>().unwrap_or_default();
        return Ok(listeners.find(|(_, document)| match uri.port_u16() {
            Some(port) => document.port == port,
            None if document.tls => document.port == 443 && uri.scheme_str() == Some("https"),
            None => document.port == 80 && uri.scheme_str() == Some("http"),
        }));
    };
    let unknown = || format!("there is no listener {name:?}: `quoratectl listeners list` lists them");
    match ListenerName::new(Name::new(name).map_err(|_| unknown())?).document() {
        Some(name) => listeners.find(|(own, _)| *own == name).map(Some).ok_or_else(unknown),
        None => Ok(None),
    }
}

/// The host and path. A request without a host matches the routes that have no `hosts`.
///
/// # Errors
/// The gateway rejects the head.
pub(super) fn target<'r>(listener: &ListenerName, parts: &'r Parts) -> Result<RequestTarget<'r>, Rejection> {
    let seen = FieldsSeen::of(&parts.headers);
    if parts.uri.authority().is_some() || parts.headers.contains_key(header::HOST) {
        return target::read(listener, parts, seen, ANY_SIZE);
    }
    let mut with_host = parts.clone();
    with_host.headers.insert(header::HOST, http::HeaderValue::from_static("localhost"));
    let target = target::read(listener, &with_host, seen, ANY_SIZE)?.detached(&parts.uri);
    Ok(RequestTarget { authority: http::HeaderValue::from_static(""), host: "".into(), ..target })
}

/// The route whose `cors` responds, if the request is a preflight.
pub(super) fn preflight_route<'c>(compiled: &'c Compiled, request: &AccessRequest<'_>) -> Option<&'c Name> {
    let origin = request.headers.get(header::ORIGIN).filter(|_| request.method == Method::OPTIONS)?;
    let method = Method::from_bytes(request.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?.as_bytes()).ok()?;
    let announced = AccessRequest { method: &method, ..*request };
    let RouteMatch::Route(index) = announced.announced_route(compiled, origin) else { return None };
    compiled.routes.get(index).filter(|route| route.cors.is_some()).map(|route| &route.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Registry, Tick};

    #[test]
    fn a_scheme_implies_the_port_of_a_listener_that_speaks_it() {
        for (listeners, url, expected) in [
            ("{ a: { port: 80 }, b: { port: 443, tls: true } }", "http://x.test/", Some("a")),
            ("{ a: { port: 80 }, b: { port: 443, tls: true } }", "https://x.test/", Some("b")),
            ("{ a: { port: 80 }, b: { port: 443, tls: true } }", "https://x.test:8443/", None),
            ("{ a: { port: 80 } }", "/", None),
            ("{ a: { port: 443 } }", "https://x.test/", None),
        ] {
            let file = resources::parse("f", &format!("listeners: {listeners}")).unwrap();
            let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
            let plan = resources::plan(&empty, &file, false).unwrap();
            let compiled = Compiled::new(&empty.preview(&plan.changes, Tick(0)).unwrap(), &Compiled::default());
            let found = |name| listener_of(&compiled, name, url).unwrap().map(|(name, _)| name.to_string());
            assert_eq!(found(None).as_deref(), expected, "{url} on {listeners}");
            assert_eq!(found(Some("default")), None);
        }
    }
}
