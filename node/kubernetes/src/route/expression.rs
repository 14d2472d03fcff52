//! What a regular expression for the path says about the paths that it matches.

use regex_syntax::{ParserBuilder, hir::literal::Extractor};

/// The text with which all paths of an expression begin.
#[derive(Clone, Debug)]
pub(crate) struct LiteralStart {
    text: String,
    ignores_case: bool,
    /// Whether the expression matches every path that begins so.
    takes_all: bool,
}

impl LiteralStart {
    /// Empty for an invalid expression.
    pub(super) fn new(expression: &str) -> Self {
        let rest = expression.trim_start_matches('^');
        let (ignores_case, rest) = rest.strip_prefix("(?i)").map_or((false, rest), |rest| (true, rest));
        let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(rest).ok();
        let starts = parsed.map(|parsed| Extractor::new().limit_literal_len(rest.len()).extract(&parsed));
        let common = starts.as_ref().and_then(|starts| starts.longest_common_prefix()).unwrap_or_default();
        let plain = common.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"/_-.~".contains(byte));
        let text = String::from_iter(plain.copied().map(char::from));
        let end = rest.trim_start_matches('^').trim_end_matches('$').replace('\\', "");
        let takes_all = end.strip_prefix(&text).is_some_and(|end| [".*", "(.*)", ".+"].contains(&end));
        Self { text, ignores_case, takes_all }
    }

    pub(super) const fn len(&self) -> usize {
        self.text.len()
    }

    /// The part that every path has in just this spelling.
    pub(super) fn exact(&self) -> &str {
        if self.ignores_case { "" } else { &self.text }
    }

    /// Whether all paths of the expression lie below a folder, in some letter case.
    pub(crate) fn is_below(&self, folder: &str) -> bool {
        let split = self.text.split_at_checked(folder.len());
        split.is_some_and(|(start, rest)| start.eq_ignore_ascii_case(folder) && rest.starts_with('/'))
    }

    /// Whether the expression matches all paths below a folder.
    pub(crate) fn takes_all_below(&self, folder: &str) -> bool {
        self.takes_all && format!("{folder}/").starts_with(&self.text)
    }
}
