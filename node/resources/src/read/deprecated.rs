//! The grammar of `deprecated`.

use super::{DocumentReader, Path};
use crate::{
    document::{Deprecated, Moment},
    tree::YamlNode,
};

impl DocumentReader<'_> {
    /// `deprecated: { since: 2026-03-31, sunset: 2026-12-31, link: "https://example.com/v2" }`
    pub(super) fn deprecated(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Deprecated> {
        let fields = self.fields(node, path, &["since", "sunset", "link"])?;
        let since =
            self.required(&fields, node, path, "since", |reader, node, path| reader.parsed(node, path, Moment::new));
        let sunset = self.field(&fields, path, "sunset", |reader, node, path| {
            let sunset = reader.parsed(node, path, Moment::new)?;
            if since.is_some_and(|since| sunset < since) {
                reader.wrong(node.position, path, "comes before since (RFC 9745, section 4)");
            }
            Some(sunset)
        });
        let link = self.field(&fields, path, "link", |reader, node, path| reader.parsed(node, path, link));
        Some(Deprecated { since: since?, sunset, link })
    }
}

/// Validates a URL for use between `<` and `>` in a header.
fn link(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'<' | b'>' | b'"' | b'\\'));
    let is_page = url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    if is_plain && is_page {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not the URL of a page: write https://example.com/v2"))
    }
}
