//! Variables whose values a `rewrite` changes, such as `$uri` and `$args`. A header or an address reads them after all
//! rewrites, but `set` copies the value that they have at its own line. In `set $p $uri; rewrite … break;`, `$p` thus
//! expands to `$original__uri`, which tells it from `$uri`.

use super::{BlockScope, names, syntax::Directive};

/// Precedes the name of a variable that was read before any rewrite.
pub const ORIGINAL: &str = "original__";
/// Precedes the name of a variable that may have been read between two rewrites, or not at all.
pub const UNKNOWN: &str = "unknown__";

/// What rewrites have done to some requests so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct RewriteHistory {
    before_location: bool,
    in_location: bool,
    changes_query: bool,
}

impl RewriteHistory {
    pub fn record(&mut self, changes_query: bool) {
        self.in_location = true;
        self.changes_query |= changes_query;
    }

    /// The history at the start of the next location.
    pub fn entering(self) -> Self {
        Self { before_location: self.changes_path(), in_location: false, ..self }
    }

    pub fn changes_path(self) -> bool {
        self.before_location || self.in_location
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

/// The value of a `set`, in which the variables that changed afterwards are marked.
pub fn value_of(scope: &BlockScope<'_>, set: &Directive) -> String {
    let (history, value) = (scope.rewrites, set.word(1));
    if !names::in_text(value).any(|name| history.changes(name)) {
        return value.to_owned();
    }
    let is_set = |one: &&Directive| std::ptr::eq(*one, set);
    let is_of_server = scope.server().levels.iter().any(|level| level.iter().any(is_set));
    let before = scope.levels.iter().flat_map(|level| level.iter()).take_while(|one| !is_set(one));
    let is_first = !before.flat_map(|one| one.inside().iter().chain([*one])).any(|one| one.name == "rewrite");
    let mark = match (is_of_server, history.before_location, history.in_location) {
        (false, _, false) => "",
        (true, ..) | (_, false, _) if is_first => ORIGINAL,
        _ => UNKNOWN,
    };
    names::renamed(value, |name| history.changes(name).then(|| format!("{mark}{name}")))
}

fn is_of_path(name: &str) -> bool {
    matches!(name, "uri" | "document_uri")
}

pub fn is_of_query(name: &str) -> bool {
    matches!(name, "args" | "query_string" | "is_args") || name.starts_with("arg_")
}
