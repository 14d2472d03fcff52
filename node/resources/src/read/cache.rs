//! The grammar of `cache`.

use super::{DocumentReader, Path, header::header_name};
use crate::{document::RouteCache, tree::YamlNode};
use units::Span;

/// One year, the lifetime for content that never expires (RFC 2616, section 14.21).
const KEPT_MAX: Span = Span::from_ms(365 * 24 * 60 * 60 * 1000);
/// Maximum headers in `vary`. Each is looked up on every request.
const FIELDS_MAX: usize = 16;

impl DocumentReader<'_> {
    /// `cache: { ttl: 30s, stale_while_revalidate: 10s, stale_if_error: 1h, shared: true, vary: [X-Tenant] }`
    pub(super) fn cache(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<RouteCache> {
        let fields = self.fields(node, path, &["ttl", "stale_while_revalidate", "stale_if_error", "shared", "vary"])?;
        let mut kept = |name, min| {
            self.field(&fields, path, name, |reader, node, path| reader.span(node, path, Span::from_ms(min), KEPT_MAX))
        };
        let (ttl, stale_while_revalidate, stale_if_error) =
            (kept("ttl", 1), kept("stale_while_revalidate", 0), kept("stale_if_error", 0));
        let shared = self.field(&fields, path, "shared", Self::switch).unwrap_or_default();
        let vary = self.field(&fields, path, "vary", |reader, node, path| {
            let names = reader.list(node, path, |reader, node, path| reader.parsed(node, path, header_name))?;
            reader.reject_duplicates(node, path, &names, |name| format!("the header {name:?}"));
            if names.len() > FIELDS_MAX {
                reader.wrong(
                    node.position,
                    path,
                    format!("{} headers are too many: the most is {FIELDS_MAX}", names.len()),
                );
            }
            Some(names)
        });
        Some(RouteCache { ttl, stale_while_revalidate, stale_if_error, shared, vary: vary.unwrap_or_default() })
    }
}
