//! Token introspection (RFC 7662): asks an issuer about an opaque token.

use super::fetch::{FORM, Fetcher};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::TokenIntrospector;
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use resources::compile::IntrospectionServer;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum size of a response, which holds the claims of one token.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Escapes slightly more than form encoding requires. The decoded value is the same.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Sends each introspection request over a new connection.
#[derive(Clone, Copy, Debug)]
pub struct Introspector {
    fetcher: Fetcher,
}

impl Introspector {
    /// `link_local` if this node's settings allow servers at link-local addresses.
    #[must_use]
    pub const fn new(link_local: bool) -> Self {
        Self { fetcher: Fetcher::new(link_local) }
    }
}

impl TokenIntrospector for Introspector {
    fn ask(
        &self,
        introspection: Arc<IntrospectionServer>,
        secret: Zeroizing<Vec<u8>>,
        token: Zeroizing<String>,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let fetcher = self.fetcher;
        Box::pin(async move {
            let request = request(&introspection, &secret, &token)?;
            fetcher.send(&introspection.server, request, ANSWER_BYTES_MAX).await
        })
    }
}

fn request(introspection: &IntrospectionServer, secret: &[u8], token: &str) -> Result<Request<Full<Bytes>>, String> {
    let secret = str::from_utf8(secret).map_err(|_| "the client secret is not text")?;
    let form = format!("token={}&token_type_hint=access_token", utf8_percent_encode(token, ENCODED));
    // RFC 6749, 2.3.1: both are form-encoded before they are joined.
    let [client, secret] = [introspection.client_id.as_str(), secret].map(|text| utf8_percent_encode(text, ENCODED));
    let pair = Zeroizing::new(format!("{client}:{secret}"));
    let shown = Zeroizing::new(format!("Basic {}", *Zeroizing::new(STANDARD.encode(pair.as_bytes()))));
    let mut shown = HeaderValue::from_str(&shown).map_err(|error| error.to_string())?;
    shown.set_sensitive(true);
    let path = introspection.url.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::builder()
        .method(Method::POST)
        .uri(path)
        .header(header::HOST, &introspection.server.authority)
        .header(header::CONTENT_TYPE, FORM)
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, "quorate")
        .header(header::AUTHORIZATION, shown);
    request.body(Full::from(form)).map_err(|error| error.to_string())
}
