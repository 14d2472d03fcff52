//! The grammar of `introspection`, below an issuer.

use super::{DocumentReader, Path, issuer::http_url};
use crate::{document::Introspection, tree::YamlNode};
use units::Span;

/// The longest configurable cache time: about as long as most sessions last.
const CACHE_MAX: Span = Span::from_ms(24 * 60 * 60 * 1000);
/// Maximum bytes of the gateway's client id at an issuer.
const CLIENT_ID_BYTES_MAX: usize = 256;

impl DocumentReader<'_> {
    pub(super) fn introspection(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Introspection> {
        let fields = self.fields(node, path, &["url", "client_id", "client_secret", "cache"])?;
        let url = self.required(&fields, node, path, "url", |reader, node, path| reader.parsed(node, path, http_url));
        let client_id = self.required(&fields, node, path, "client_id", |reader, node, path| {
            reader.parsed(node, path, |text| {
                let is_named =
                    !text.is_empty() && text.len() <= CLIENT_ID_BYTES_MAX && !text.chars().any(char::is_control);
                is_named
                    .then(|| text.to_owned())
                    .ok_or_else(|| "must be this gateway's client id at the issuer".to_owned())
            })
        });
        let client_secret = self.required(&fields, node, path, "client_secret", Self::secret);
        let cache = self.field(&fields, path, "cache", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1000), CACHE_MAX)
        });
        Some(Introspection { url: url?, client_id: client_id?, client_secret: client_secret?, cache })
    }
}
