//! `rewrite`: the path that is sent to the upstream.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    pattern::{PathPattern, split_prefix},
    read::{DocumentReader, Path},
    route::CompiledRoute,
    tree::YamlNode,
};
use serde::{Serialize, Serializer};
use std::fmt;
use strict_http::path;

pub(crate) const REWRITE: FieldTable = FieldTable::new(
    "rewrite",
    &[
        FieldSpec::new("path", Is::Text, "The new path, which can use the route's path parameters: `/v2/{rest}`.")
            .required(),
        FieldSpec::new(
            "reverse",
            Is::Switch,
            "Whether to send `X-Forwarded-Prefix` and map URLs in response headers back.",
        )
        .or("`true`"),
        FieldSpec::new("cookies", Is::Switch, "Whether to map the `Path` of cookies back too.").or("`false`"),
    ],
);

/// How a request is rewritten for the upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rewrite {
    /// The path that the upstream sees.
    pub path: PathTemplate,
    /// Whether the upstream is told the removed prefix, and URLs in its response headers are mapped back. Defaults to
    /// true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverse: Option<bool>,
    /// Whether the `Path` of cookies is mapped back too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cookies: bool,
}

/// A path with parameters of the route's paths: `/v2/{rest}`, or `/v2{*rest}` to continue the last segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathTemplate(String);

impl PathTemplate {
    /// Parses a template.
    ///
    /// # Errors
    /// Why the text is invalid.
    pub fn new(text: &str) -> Result<Self, String> {
        let Some(inner) = text.strip_prefix('/') else { return Err("a path must begin with '/'".to_owned()) };
        if text.contains("//") {
            return Err("a path must not have empty segments".to_owned());
        }
        let mut segments = inner.split('/').peekable();
        while let Some(segment) = segments.next() {
            let (prefix, braced) = split_prefix(segment);
            let is_appended = !prefix.is_empty() && segments.peek().is_none();
            let name = parameter(braced).map(|name| name.strip_prefix('*').filter(|_| is_appended).unwrap_or(name));
            let is_parameter = name.is_some_and(|name| !name.is_empty() && !name.contains('*'));
            if (if is_parameter { prefix } else { segment }).contains(['{', '}', '?', '#', '*']) {
                return Err(format!("{segment:?}: a parameter must be a whole segment: /v2/{{rest}}"));
            }
        }
        let template = Self(text.to_owned());
        let literal = template.fill(|name| Some(if name.starts_with('*') { "" } else { "p" })).unwrap_or_default();
        match path::canonical(&literal) {
            Ok(canonical) if canonical.path == literal && canonical.holds.is_empty() => Ok(template),
            _ => Err("the path must be normalised: remove '..', '//' and unnecessary escapes".to_owned()),
        }
    }

    /// The template as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The names of the template's parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter_map(|segment| Some(parameter(split_prefix(segment).1)?.trim_start_matches('*')))
    }

    /// The path, if there is a value for every parameter. `value` is asked for `*rest` in `/v2{*rest}`.
    pub fn fill<'v>(&self, value: impl Fn(&str) -> Option<&'v str>) -> Option<String> {
        let mut path = String::with_capacity(self.0.len() + 32);
        let mut segments = self.0.split('/').skip(1).peekable();
        while let Some(segment) = segments.next() {
            let (prefix, braced) = split_prefix(segment);
            let filled = match parameter(braced) {
                Some(name) => value(name)?,
                None => segment,
            };
            // A catch-all can be empty. Skip it then, because `//` would be a different path.
            if !filled.is_empty() || segments.peek().is_none() {
                path.push('/');
                path.push_str(prefix);
                path.push_str(filled);
            }
        }
        Some(path)
    }
}

fn parameter(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

impl fmt::Display for PathTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for PathTemplate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl DocumentReader<'_> {
    pub(crate) fn rewrite(&mut self, node: &YamlNode, path: &Path<'_>, paths: &[PathPattern]) -> Option<Rewrite> {
        let fields = self.fields(node, path, &REWRITE)?;
        let template = self.required(&fields, node, path, "path", |reader, node, path| {
            let template = reader.parsed(node, path, PathTemplate::new)?;
            reader.check_parameters(node, path, template.parameters(), paths);
            Some(template)
        });
        let reverse = self.field(&fields, path, "reverse", Self::switch);
        let cookies = self.field(&fields, path, "cookies", Self::switch).unwrap_or_default();
        if cookies && reverse == Some(false) {
            self.wrong(node.position, &Path::Key(path, "cookies"), "has no effect with `reverse: false`");
        }
        Some(Rewrite { path: template?, reverse, cookies })
    }

    /// Rejects parameters that are missing from any of the route's paths.
    pub(crate) fn check_parameters<'p>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        parameters: impl Iterator<Item = &'p str>,
        paths: &[PathPattern],
    ) {
        for parameter in parameters {
            if let Some(without) = paths.iter().find(|pattern| pattern.parameters().all(|one| one != parameter)) {
                self.wrong(node.position, path, format!("{{{parameter}}} is not a parameter of the path {without}"));
            }
        }
    }
}

impl CompiledRoute {
    /// The path to send upstream, if the route rewrites it. `path` is canonical. Parameters are taken from `spelled`,
    /// which is the same path in any spelling.
    pub fn rewritten(&self, path: &str, spelled: &str) -> Option<String> {
        let template = &self.source.1.rewrite.as_ref()?.path;
        let pattern = self.pattern(path)?;
        template.fill(|name| pattern.filling(name, spelled))
    }

    /// The other path that the route's rewrite turns into the same one as this canonical path: `/api/admin` for
    /// `/apiadmin`, if `/api{*rest}` is rewritten to `/{rest}`.
    pub fn rewritten_alike(&self, path: &str) -> Option<String> {
        let template = &self.rewrite()?.path;
        if !self.source.1.paths.iter().any(PathPattern::splits_segment) {
            return None;
        }
        let pattern = self.pattern(path)?;
        let (prefix, rest) = pattern.split_at_rest(path)?;
        let is_segment = template.0.split('/').any(|segment| parameter(segment) == pattern.parameters().last());
        (is_segment && !rest.is_empty() && !rest.starts_with('/')).then(|| format!("{prefix}/{rest}"))
    }

    /// The route's `rewrite`, if it has one.
    pub fn rewrite(&self) -> Option<&Rewrite> {
        self.source.1.rewrite.as_ref()
    }

    /// The prefix that the route's rewrite removes from a canonical path, and the prefix that it adds. Neither ends
    /// with a slash. `None` if the rewrite does not replace a prefix.
    pub fn replaced_prefix(&self, path: &str) -> Option<(String, String)> {
        let (pattern, template) = (self.pattern(path)?, &self.rewrite()?.path);
        let (removed, added) = pattern.leading_segments(template.as_str())?;
        // A rest that continues a segment must still continue the same one.
        if pattern.split_at_rest(path).is_some_and(|(_, rest)| !rest.is_empty() && !rest.starts_with('/'))
            && !(template.0.contains("{*") && pattern.catch_all().is_some_and(|before| removed <= before))
        {
            return None;
        }
        let prefix = |path: &str, segments: usize| {
            let end = path.match_indices('/').nth(segments).map_or(path.len(), |(at, _)| at);
            path.get(..end).unwrap_or_default().trim_end_matches('/').to_owned()
        };
        Some((prefix(path, removed), prefix(&self.rewritten(path, path)?, added)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_has_whole_segments() {
        let fill = |text: &str| PathTemplate::new(text).unwrap().fill(|name| (name == "rest").then_some("a/b"));
        assert_eq!(fill("/v2/{rest}").unwrap(), "/v2/a/b");
        assert_eq!(fill("/v2").unwrap(), "/v2");
        assert_eq!(fill("/{other}"), None);
        for text in [
            "",
            "v2",
            "/v{rest}",
            "/..",
            "/../{rest}",
            "/{rest}/..",
            "//a",
            "/{}",
            "/{*rest}",
            "/a{*rest}/b",
            "/..{*rest}",
            "/a?{*rest}",
            "/a{*}",
            "/a?b",
            "/%61",
        ] {
            assert!(PathTemplate::new(text).is_err(), "{text}");
        }
    }
}
