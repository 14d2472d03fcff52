//! Completes `Vary` for header rules that copy a client's header. The upstream knows only the name of the copy, and the
//! caches of clients and CDNs only that of the original.

use crate::{message, state::header_rules::HeaderOrigin};
use http::HeaderMap;

pub(super) fn change(origins: &[HeaderOrigin], headers: &mut HeaderMap) {
    for HeaderOrigin { original, copy } in origins {
        if copy.as_ref().is_none_or(|copy| message::varies_on(headers, copy)) {
            message::add_vary(headers, original.clone());
        }
    }
}
