//! Builds responses: pages, static assets, and the security headers against other sites and injected markup.

use crate::html::Html;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{self, HeaderName},
};
use http_body_util::Full;
use std::sync::LazyLock;

/// A response of the console.
pub(crate) type PageResponse = Response<Full<Bytes>>;

/// The Content Security Policy: only same-origin scripts, styles, images and requests. No inline script or style.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; \
                      base-uri 'none'; frame-ancestors 'none'";

/// Headers sent with every response. The referrer policy is `same-origin` because with `no-referrer` browsers would
/// withhold the `Origin` that identifies the console's own forms.
const PROTECTION: [(HeaderName, &str); 6] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// A static file that pages refer to.
struct Asset {
    path: &'static str,
    kind: &'static str,
    bytes: &'static [u8],
}

const ASSETS: [Asset; 3] = [
    Asset { path: "/console.css", kind: "text/css; charset=utf-8", bytes: include_bytes!("../assets/console.css") },
    Asset {
        path: "/console.js",
        kind: "text/javascript; charset=utf-8",
        bytes: include_bytes!("../assets/console.js"),
    },
    Asset { path: "/icon.svg", kind: "image/svg+xml", bytes: include_bytes!("../assets/icon.svg") },
];

/// The `ETag` of each asset, in the same order. Browsers cache assets and revalidate them.
static ETAGS: LazyLock<[String; 3]> = LazyLock::new(|| {
    ASSETS.map(|asset| {
        format!("\"{}\"", hex::encode(digest(&SHA256, asset.bytes).as_ref().first_chunk::<8>().unwrap_or(&[0; 8])))
    })
});

/// An HTML response.
pub(crate) fn page(status: StatusCode, page: Html) -> PageResponse {
    let mut response = protected(status, "text/html; charset=utf-8", Bytes::from(page.into_string()));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// A table that the browser saves as a file.
pub(crate) fn csv(name: &str, text: String) -> PageResponse {
    let mut response = protected(StatusCode::OK, "text/csv; charset=utf-8", Bytes::from(text));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(saved) = HeaderValue::try_from(format!("attachment; filename=\"{name}.csv\"")) {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, saved);
    }
    response
}

/// A 303 redirect, optionally setting a cookie.
pub(crate) fn see_other(path: &'static str, cookie: Option<&str>) -> PageResponse {
    let mut response = page(StatusCode::SEE_OTHER, Html::default());
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(path));
    if let Some(cookie) = cookie.and_then(|cookie| HeaderValue::from_str(cookie).ok()) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// The response for the asset at `path`, if there is one.
pub(crate) fn asset(path: &str, known: Option<&str>) -> Option<PageResponse> {
    let (asset, etag) = ASSETS.iter().zip(ETAGS.iter()).find(|(asset, _)| asset.path == path)?;
    let mut response = if known == Some(etag) {
        protected(StatusCode::NOT_MODIFIED, asset.kind, Bytes::new())
    } else {
        protected(StatusCode::OK, asset.kind, Bytes::from_static(asset.bytes))
    };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Ok(etag) = HeaderValue::from_str(etag) {
        response.headers_mut().insert(header::ETAG, etag);
    }
    Some(response)
}

fn protected(status: StatusCode, kind: &'static str, body: Bytes) -> PageResponse {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in PROTECTION {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
