//! Finds the cached responses that a write invalidates (RFC 9111, section 4.4).

use http::{HeaderMap, Method, StatusCode, header};
use url::Url;

/// A URL on the request's host whose cached responses are no longer valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidatedTarget {
    /// The path, in URL form.
    pub path: String,
    /// The query, if there is one.
    pub query: Option<String>,
}

/// The URLs that a request invalidates besides its own target: those in the response's `Location` and
/// `Content-Location`, if they are on the same host. `None` if the method is safe or the request failed.
///
/// `path_and_query` is the request target, against which these headers are resolved.
#[must_use]
pub fn invalidated_by(
    method: &Method,
    status: StatusCode,
    host: &str,
    path_and_query: &str,
    answer: &HeaderMap,
) -> Option<Vec<InvalidatedTarget>> {
    // A method that is not known to be safe may have changed something.
    if method.is_safe() || status.is_client_error() || status.is_server_error() {
        return None;
    }
    let Ok(base) = Url::parse(&format!("http://{host}{path_and_query}")) else { return Some(Vec::new()) };
    let named = [header::LOCATION, header::CONTENT_LOCATION].into_iter().filter_map(|name| {
        let url = base.join(answer.get(name)?.to_str().ok()?).ok()?;
        let is_here = url.host() == base.host() && matches!(url.scheme(), "http" | "https");
        is_here.then(|| InvalidatedTarget { path: url.path().to_owned(), query: url.query().map(str::to_owned) })
    });
    Some(named.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalidated(method: &str, status: u16, location: &str) -> Option<Vec<String>> {
        let answer = HeaderMap::from_iter([(header::LOCATION, location.parse().unwrap())]);
        let (method, status) = (method.parse().unwrap(), StatusCode::from_u16(status).unwrap());
        let targets = invalidated_by(&method, status, "api.example", "/orders/7?a=b", &answer)?;
        Some(targets.into_iter().map(|target| format!("{} {:?}", target.path, target.query)).collect())
    }

    #[test]
    fn a_successful_write_invalidates_its_location_on_the_same_host() {
        for (location, target) in [
            ("/orders/8", "/orders/8 None"),
            ("8?x=1", "/orders/8 Some(\"x=1\")"),
            ("https://API.example:8443/o", "/o None"),
        ] {
            assert_eq!(invalidated("POST", 201, location), Some(vec![target.to_owned()]), "{location}");
        }
        for elsewhere in ["http://other.example/orders/8", "ftp://api.example/a", "http://["] {
            assert_eq!(invalidated("M-SEARCH", 200, elsewhere), Some(Vec::new()), "{elsewhere}");
        }
        assert_eq!(invalidated("POST", 500, "/a"), None);
        assert_eq!(invalidated("DELETE", 404, "/a"), None);
        assert_eq!(invalidated("HEAD", 200, "/a"), None);
    }
}
