//! `limit_headers`: the forms in which a route reports its limits, besides `RateLimit` and `RateLimit-Policy`.

use crate::{
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Path},
    route::CompiledRoute,
    tree::YamlNode,
};
use std::fmt;

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "limit_headers",
    Is::List(&Is::Choice(&["x-ratelimit", "x-ratelimit-by-window", "draft-12"])),
    "[Other forms](rate-limit-headers.md#other-forms) in which responses report the route's limits.",
);

/// A form in which responses report limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitHeaders {
    /// `X-RateLimit-Limit`, `X-RateLimit-Remaining` and `X-RateLimit-Reset`.
    Plain,
    /// `X-RateLimit-Limit-Minute`, `X-RateLimit-Remaining-Minute` and so on.
    ByWindow,
    /// The parameters `a` and `w` in `RateLimit`.
    Draft12,
}

impl LimitHeaders {
    const ALL: [Self; 3] = [Self::Plain, Self::ByWindow, Self::Draft12];

    const fn name(self) -> &'static str {
        match self {
            Self::Plain => "x-ratelimit",
            Self::ByWindow => "x-ratelimit-by-window",
            Self::Draft12 => "draft-12",
        }
    }
}

impl fmt::Display for LimitHeaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl CompiledRoute {
    /// The additional forms in which the route's responses report its limits.
    pub fn limit_headers(&self) -> &[LimitHeaders] {
        &self.source.1.limit_headers
    }
}

impl DocumentReader<'_> {
    pub(crate) fn limit_headers(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<LimitHeaders>> {
        let known = LimitHeaders::ALL.map(|form| (form.name(), form));
        let mut forms = self.list(node, path, |reader, node, path| reader.one_of(node, path, &known))?;
        forms.sort_unstable();
        forms.dedup();
        Some(forms)
    }
}
