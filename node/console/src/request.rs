//! Parses browser requests: path, fields and session. A POST must also prove that one of the console's own pages sent
//! it.

use formats::pairs;
use http::{HeaderMap, Method, Request, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use units::credentials;

/// Maximum size of a form, which may contain a resource file. Larger files need `quoratectl apply`.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum size of a form from a browser that is not signed in, which only needs to send a code.
const SIGN_IN_BYTES_MAX: usize = 4 * 1024;
/// Maximum fields in a form or query. Ours have only a few.
const FIELDS_MAX: usize = 64;

/// The fields of a query or form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormFields(Vec<(String, String)>);

/// A parsed browser request.
#[derive(Debug)]
pub(crate) struct PageRequest {
    pub path: String,
    pub fields: FormFields,
    /// The session token, if the browser sent one.
    pub session: Option<String>,
    /// Whether the request is a POST, and so may change something.
    pub is_post: bool,
    /// The `If-None-Match` header: the hash of the browser's cached copy of an asset.
    pub etag: Option<String>,
}

/// Why a request is rejected before it reaches a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadRequest {
    /// Only GET, HEAD and POST are served.
    Method,
    /// The body is too large or incomplete.
    Body,
    /// The request came from another site's page, or not from a browser.
    CrossSite,
}

impl PageRequest {
    /// Parses a request. `scheme` is the scheme that the browser used, `cookie` is the name of the session cookie, and
    /// `is_known` returns whether a session token is valid.
    pub(crate) async fn read(
        request: Request<Incoming>,
        scheme: &str,
        cookie: &str,
        is_known: impl Fn(&str) -> bool,
    ) -> Result<Self, BadRequest> {
        let (parts, body) = request.into_parts();
        let is_post = parts.method == Method::POST;
        let session = session(&parts.headers, cookie);
        let fields = if is_post {
            // Check the origin first, so that no memory is spent on a cross-site body.
            if !is_same_origin(&parts.headers, &parts.uri, scheme) {
                return Err(BadRequest::CrossSite);
            }
            let most = if session.as_deref().is_some_and(is_known) { BODY_BYTES_MAX } else { SIGN_IN_BYTES_MAX };
            let body = Limited::new(body, most).collect().await.map_err(|_| BadRequest::Body)?;
            FormFields::parse(&String::from_utf8_lossy(&body.to_bytes()))
        } else if matches!(parts.method, Method::GET | Method::HEAD) {
            FormFields::parse(parts.uri.query().unwrap_or_default()).without_credentials()
        } else {
            return Err(BadRequest::Method);
        };
        let etag = parts.headers.get(header::IF_NONE_MATCH).and_then(|value| value.to_str().ok()).map(str::to_owned);
        Ok(Self { path: parts.uri.path().to_owned(), fields, session, is_post, etag })
    }
}

/// Whether a page of this same origin sent the request. Browsers report that in headers that pages cannot set. A
/// request without `Origin` was not sent from the console's pages.
fn is_same_origin(headers: &HeaderMap, uri: &Uri, scheme: &str) -> bool {
    let text = |name| headers.get(name).and_then(|value: &http::HeaderValue| value.to_str().ok());
    let host = text(header::HOST).or_else(|| uri.authority().map(http::uri::Authority::as_str));
    let is_own = |origin: &str| origin.split_once("://").is_some_and(|(of, at)| of == scheme && Some(at) == host);
    let site = headers.get("sec-fetch-site").map(http::HeaderValue::as_bytes);
    text(header::ORIGIN).is_some_and(is_own) && site.is_none_or(|site| site == b"same-origin")
}

pub(crate) fn session(headers: &HeaderMap, cookie: &str) -> Option<String> {
    headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'))
        .filter_map(|pair| pair.trim().split_once('='))
        .find_map(|(name, value)| (name == cookie).then(|| value.to_owned()))
}

impl FormFields {
    fn parse(text: &str) -> Self {
        let decode = |text| pairs::decoded_lossy(text).into_owned();
        Self(pairs::of_form(text.as_bytes()).take(FIELDS_MAX).map(|(a, b)| (decode(a), decode(b))).collect())
    }

    /// Redacts the keys and tokens that were pasted into a search, because pages repeat a query in forms and links.
    fn without_credentials(mut self) -> Self {
        for (_, value) in self.0.iter_mut().filter(|(_, value)| credentials::whole(value).next().is_some()) {
            *value = credentials::redacted(value);
        }
        self
    }

    /// A field's value with surrounding whitespace trimmed. Empty if the field is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    /// A field's value, untrimmed.
    pub(crate) fn raw(&self, name: &str) -> &str {
        self.0.iter().find(|(of, _)| of == name).map_or("", |(_, value)| value)
    }

    /// All values of a field, such as those of checkboxes.
    pub(crate) fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        self.0.iter().filter(move |(of, _)| of == name).map(|(_, value)| value.as_str())
    }

    /// The names and values of all other fields.
    pub(crate) fn without(&self, names: &[&str]) -> Vec<(&str, &str)> {
        let all = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        all.filter(|(name, _)| names.iter().all(|other| other != name)).collect()
    }

    /// A field's value, parsed as a number.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_same_origin_requests_may_make_changes() {
        let sent = |pairs: &[(&'static str, &'static str)]| {
            let host = [("host", "node1:9500")];
            is_same_origin(&headers(&[&host, pairs].concat()), &Uri::from_static("/change"), "https")
        };
        assert!(sent(&[("origin", "https://node1:9500"), ("sec-fetch-site", "same-origin")]));
        assert!(sent(&[("origin", "https://node1:9500")]), "browsers before Sec-Fetch-Site");
        assert!(!sent(&[]), "no browser");
        assert!(!sent(&[("origin", "null")]));
        assert!(!sent(&[("origin", "http://node1:9500")]), "another scheme");
        assert!(!sent(&[("origin", "https://node1:9501")]), "another port");
        assert!(!sent(&[("origin", "https://node1:9500"), ("sec-fetch-site", "same-site")]));
        assert!(!sent(&[("origin", "https://evil.example"), ("sec-fetch-site", "cross-site")]));
    }

    #[test]
    fn fields_are_decoded() {
        let fields = FormFields::parse("a=b+c%26&empty=&d");
        assert_eq!((fields.get("a"), fields.get("empty"), fields.get("d"), fields.get("none")), ("b c&", "", "", ""));
        assert_eq!(FormFields::parse("n=12").number("n"), Some(12));
    }

    #[test]
    fn a_key_in_a_query_is_cut_after_its_id() {
        let query = format!("search=qk_{}_{}&name=qk_an_ordinary_long_name", "a".repeat(16), "b".repeat(58));
        let fields = FormFields::parse(&query).without_credentials();
        assert_eq!((fields.get("search"), fields.get("name")), ("qk_aaaaaaaaaaaaaaaa_…", "qk_an_ordinary_long_name"));
    }

    #[test]
    fn the_session_is_found_among_other_cookies() {
        let headers = headers(&[("cookie", "theme=dark; quorate-9500=abc"), ("cookie", "quorate-9501=def")]);
        assert_eq!(session(&headers, "quorate-9501").as_deref(), Some("def"));
        assert_eq!(session(&headers, "quorate"), None);
    }
}
