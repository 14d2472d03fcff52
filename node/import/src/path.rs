//! The paths of a route as its fields spell them. [`crate::ordered`] compares them.

use crate::ordered::TextSet;
use std::collections::BTreeMap;

/// Maximum length of a URL that is expanded from variables, or repeated for each path.
pub const URL_BYTES_MAX: usize = 8 * 1024;

/// A route pattern and the path that the upstream sees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathRule {
    pub pattern: String,
    /// The values of the parameters that do not accept every value.
    pub params: BTreeMap<String, TextSet>,
    /// `None` if the path is unchanged.
    pub rewrite: Option<String>,
    /// Whether no rewrite describes the path that the upstream saw. These paths are closed.
    pub is_doubtful: bool,
    /// In Kong and APISIX the highest rank won, and then the first in the file.
    pub rank: [i64; 6],
    /// The value of `X-Forwarded-Prefix`.
    pub prefix: Option<String>,
}

impl PathRule {
    pub fn new(pattern: &str) -> Self {
        Self { pattern: pattern.to_owned(), ..Self::default() }
    }

    /// The same paths with another target.
    pub fn to(&self, target: String) -> Self {
        Self { rewrite: (target != self.own_path()).then_some(target), is_doubtful: false, ..self.clone() }
    }

    /// The rewrite that changes nothing: `/{rest}` for `/{*rest}`.
    pub fn own_path(&self) -> String {
        self.pattern.replace("/{*", "/{")
    }

    /// The path that the upstream sees, or the target of a redirect.
    pub fn target(&self) -> String {
        self.rewrite.clone().unwrap_or_else(|| self.own_path())
    }
}

/// The cost of copying or comparing these rules, for the import's budget.
pub fn cost(rules: &[PathRule]) -> usize {
    let texts = |rule: &PathRule| rule.pattern.len() + rule.rewrite.as_ref().map_or(0, String::len);
    rules.iter().map(|rule| size_of::<PathRule>() + texts(rule)).sum()
}

/// Whether a host matches a host pattern.
pub fn is_within(host: &str, pattern: &str) -> bool {
    let host = host.to_ascii_lowercase();
    host == pattern || pattern.strip_prefix('*').is_some_and(|domain| host.ends_with(domain))
}

/// Replaces each dot of an expression that is neither escaped nor repeated. It is almost always meant literally.
pub fn with_dots_as(expression: &str, replacement: &str) -> String {
    let (mut letters, mut replaced, mut in_class) = (expression.chars().peekable(), String::new(), false);
    while let Some(letter) = letters.next() {
        in_class = letter == '[' || (in_class && letter != ']');
        if letter == '.' && !in_class && letters.peek().is_none_or(|next| !"*+?{".contains(*next)) {
            replaced.push_str(replacement);
        } else {
            replaced.push(letter);
            replaced.extend(letters.next_if(|_| letter == '\\'));
        }
    }
    replaced
}

/// The remark for an expression that [`with_dots_as`] changes.
pub const LITERAL_DOTS: &str = "a single dot in the expression matched any character, and now matches only a dot";
