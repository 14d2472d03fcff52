//! The credential that the gateway presents to an upstream. Its value is resolved when resources, secrets or files
//! change, never while a request waits. If the value is missing, requests to that upstream are rejected.

use crate::io::secret::{SecretSource, one_line};
use access::problem::{ProblemType, Rejection};
use arc_swap::ArcSwapOption;
use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue};
use machine::{Name, Registry};
use parking_lot::Mutex;
use reasons::Reason;
use resources::{compile::ClientIdentity, document::Credentials};
use rustls::{ClientConfig, client::ResolvesClientCert, sign::SingleCertAndKey};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The credential of one upstream.
pub(crate) struct UpstreamCredential {
    credentials: Credentials,
    header: HeaderName,
    pub(crate) value: ArcSwapOption<HeaderValue>,
    /// The logged reason why there is no value, kept so that it is logged once and not at each check.
    missing: Mutex<Option<String>>,
}

impl UpstreamCredential {
    pub(crate) fn new(credentials: &Credentials) -> Self {
        let (credentials, header) = (credentials.clone(), credentials.header());
        Self { credentials, header, value: ArcSwapOption::empty(), missing: Mutex::default() }
    }

    /// Adds the credential to a request, replacing any existing value of the header in any spelling.
    pub(crate) fn write(&self, headers: &mut HeaderMap) -> Result<(), Rejection> {
        let value = self.value.load();
        let unavailable =
            || Rejection::new(ProblemType::UpstreamUnavailable { sent: false }, Reason::NoUpstreamCredential);
        if matches!(self.credentials, Credentials::Header { .. }) {
            super::headers::remove_respelled(headers, std::slice::from_ref(&self.header));
        }
        headers.insert(self.header.clone(), HeaderValue::clone(value.as_ref().ok_or_else(unavailable)?));
        Ok(())
    }

    /// Resolves the value. If that fails, the previous value is dropped.
    pub(crate) fn find(&self, upstream: &Name, registry: &Registry, source: &dyn SecretSource) {
        let reference = self.credentials.secret().0;
        let found = source.value(registry, reference).and_then(|secret| header_value(&self.credentials, &secret));
        let mut missing = self.missing.lock();
        match found {
            Ok(value) => {
                if self.value.load().as_deref() != Some(&value) {
                    self.value.store(Some(Arc::new(value)));
                }
                if missing.take().is_some() {
                    tracing::info!(%upstream, %reference, "the credential of an upstream is available");
                }
            }
            Err(reason) => {
                self.value.store(None);
                if missing.as_ref() != Some(&reason) {
                    tracing::error!(
                        %upstream,
                        %reference,
                        %reason,
                        "cannot load the credential of an upstream: its requests are rejected"
                    );
                    *missing = Some(reason);
                }
            }
        }
    }
}

/// The client certificate that the gateway presents to one upstream.
pub(crate) struct UpstreamCertificate {
    identity: Arc<ClientIdentity>,
    /// Replaced when the certificate changes, and only then. A resumed TLS session keeps the certificate that began it,
    /// and rustls resumes a session only with the resolver that began it.
    resolver: ArcSwapOption<SingleCertAndKey>,
}

impl UpstreamCertificate {
    pub(super) fn new(identity: &Arc<ClientIdentity>) -> Self {
        Self { identity: Arc::clone(identity), resolver: ArcSwapOption::empty() }
    }

    /// Whether a certificate is available.
    pub(super) fn is_known(&self) -> bool {
        self.resolver.load().is_some()
    }

    /// The configuration for a connection that presents the current certificate.
    pub(super) fn present(&self, config: &Arc<ClientConfig>) -> Arc<ClientConfig> {
        let Some(resolver) = self.resolver.load_full() else { return Arc::clone(config) };
        let mut config = ClientConfig::clone(config);
        config.client_auth_cert_resolver = resolver;
        Arc::new(config)
    }

    /// Resolves the certificate. If that fails, the previous one is dropped.
    pub(super) fn find(&self, upstream: &Name, registry: &Registry, source: &dyn SecretSource) {
        let reference = &self.identity.reference;
        let found = source.value(registry, reference);
        match self.identity.set(found.as_ref().map(|secret| secret.as_slice()).map_err(Clone::clone)) {
            None => {}
            Some(Ok(())) => {
                tracing::info!(%upstream, %reference, "the client certificate for an upstream is available");
            }
            Some(Err(reason)) => {
                tracing::error!(
                    %upstream,
                    %reference,
                    %reason,
                    "cannot load the client certificate for an upstream: no connections to it are opened"
                );
            }
        }
        let now = self.identity.resolve(&[], &[]);
        let before = self.resolver.load().as_ref().and_then(|resolver| resolver.resolve(&[], &[]));
        if now.as_ref().map(|key| &key.cert) != before.as_ref().map(|key| &key.cert) {
            self.resolver.store(now.map(|key| Arc::new(SingleCertAndKey::from(key))));
        }
    }
}

/// Builds the header value. It is marked sensitive, so it is never logged or kept in HTTP/2's header compression
/// tables.
fn header_value(credentials: &Credentials, secret: &[u8]) -> Result<HeaderValue, String> {
    let secret = one_line(secret)?;
    let text = match credentials {
        Credentials::Header { .. } => Zeroizing::new(secret.to_vec()),
        Credentials::Bearer(_) => Zeroizing::new([b"Bearer ", secret].concat()),
        Credentials::Basic { user, .. } => {
            let pair = Zeroizing::new([user.as_bytes(), b":", secret].concat());
            Zeroizing::new(format!("Basic {}", *Zeroizing::new(STANDARD.encode(&*pair))).into_bytes())
        }
    };
    let mut value = HeaderValue::from_bytes(&text).map_err(|_| "it is not a valid header value".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::cap::SECRET_BYTES_MAX;
    use resources::document::SecretReference;

    #[test]
    fn a_credential_is_one_line_and_sensitive() {
        let reference = SecretReference::Environment("A".to_owned());
        let value = |credentials: &Credentials, secret: &[u8]| header_value(credentials, secret);
        let header = Credentials::Header { name: "x-api-key".parse().unwrap(), value: reference.clone() };
        let basic = Credentials::Basic { user: "gateway".to_owned(), password: reference.clone() };
        let bearer = Credentials::Bearer(reference);
        assert_eq!(value(&header, b"s3cr3t\n").unwrap(), "s3cr3t");
        assert_eq!(value(&bearer, b"s3cr3t\r\n").unwrap(), "Bearer s3cr3t");
        assert_eq!(value(&basic, b"s3cr3t").unwrap(), "Basic Z2F0ZXdheTpzM2NyM3Q=");
        assert!(!format!("{:?}", value(&bearer, b"s3cr3t")).contains("s3cr3t"));
        for credentials in [header, basic, bearer] {
            for wrong in [&b""[..], b"\n", b"-----BEGIN PRIVATE KEY-----\nMIG", &[b'x'; SECRET_BYTES_MAX + 1]] {
                let error = value(&credentials, wrong).unwrap_err();
                assert!(!error.contains("BEGIN"), "{error}");
            }
        }
    }
}
