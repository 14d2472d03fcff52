//! Variables whose values a `rewrite` changes, such as `$uri` and `$args`. A header or an address reads them after all
//! rewrites, but `set` copies the value that they have at its own line. In `set $p $uri; rewrite … break;`, `$p` thus
//! expands to `$original__uri`, which tells it from `$uri`.

use super::names;

/// Precedes the name of a variable that was read before any rewrite.
pub const ORIGINAL: &str = "original__";
/// Precedes the name of a variable that was read between two rewrites.
pub const UNKNOWN: &str = "unknown__";

/// What rewrites have done to some requests so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct RewriteHistory {
    changes_path: bool,
    changes_query: bool,
}

impl RewriteHistory {
    pub fn record(&mut self, changes_query: bool) {
        self.changes_path = true;
        self.changes_query |= changes_query;
    }

    /// Marks the variables in a value that the next rewrite changes.
    pub fn marked(self, value: &str, changes_query: bool) -> String {
        let next = Self { changes_path: true, changes_query };
        let mark = |name: &str| if self.changes(name) { UNKNOWN } else { ORIGINAL };
        names::renamed(value, |name| next.changes(name).then(|| format!("{}{name}", mark(name))))
    }

    pub fn changes_path(self) -> bool {
        self.changes_path
    }

    /// Whether a variable may no longer have the value that the client sent.
    pub fn changes(self, name: &str) -> bool {
        (is_of_path(name) && self.changes_path()) || (is_of_query(name) && self.changes_query)
    }
}

/// Whether a text has a variable that a rewrite can change.
pub fn is_read_by(text: &str) -> bool {
    names::in_text(text).any(|name| is_of_path(name) || is_of_query(name))
}

/// The value of a variable in a subrequest for `path`, which has no query. `None` if it is the request's own.
pub fn in_subrequest<'p>(name: &str, path: &'p str) -> Option<&'p str> {
    if is_of_path(name) { Some(path) } else { is_of_query(name).then_some("") }
}

fn is_of_path(name: &str) -> bool {
    matches!(name, "uri" | "document_uri")
}

pub fn is_of_query(name: &str) -> bool {
    matches!(name, "args" | "query_string" | "is_args") || name.starts_with("arg_")
}
