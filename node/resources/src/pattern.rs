//! The host and path patterns that routes match, and how their specificity is compared.

mod mistaken;

pub(crate) use mistaken::is_foreign_parameter;

use percent_encoding::percent_decode_str;
use std::fmt;
use strict_http::path::{self, spelling::folded};

/// Maximum bytes of a pattern. People do not write longer ones.
const PATTERN_BYTES_MAX: usize = 1024;
/// Maximum segments of a pattern. Bounds the number of tables that a lookup tries.
const SEGMENTS_MAX: usize = 32;

/// A path pattern. A segment is a literal, `{name}` (exactly one segment) or, at the end, `{*name}` (the rest of the
/// path, possibly empty: `/a/{*rest}` matches `/a/` but not `/a`). A literal may precede the catch-all in its
/// segment: `/a{*rest}` matches `/a`, `/a.json` and `/as/b`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPattern {
    text: String,
    /// The pattern without parameter names. Patterns with the same shape match the same paths.
    shape: String,
    /// Segments before a catch-all.
    catch_all: Option<usize>,
    /// Bytes of the literal that precedes the catch-all in its segment.
    prefix_bytes: usize,
}

impl PathPattern {
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("a path must have at most {PATTERN_BYTES_MAX} bytes"));
        }
        let Some(inner) = text.strip_prefix('/') else {
            return Err("a path must begin with '/'".to_owned());
        };
        let segments: Vec<&str> = inner.split('/').collect();
        if segments.len() > SEGMENTS_MAX {
            return Err(format!("a path must have at most {SEGMENTS_MAX} segments"));
        }
        let mut shape = String::with_capacity(text.len());
        let (mut catch_all, mut prefix_bytes) = (None, 0);
        let mut names: Vec<&str> = Vec::new();
        for (place, segment) in segments.iter().enumerate() {
            let last = place + 1 == segments.len();
            shape.push('/');
            let (prefix, braced) = split_prefix(segment);
            if prefix.contains(['?', '#']) || (!braced.contains(['{', '}']) && braced.contains(['?', '#'])) {
                return Err("a path must not contain '?' or '#': use `match.query` to match the query".to_owned());
            }
            shape.push_str(prefix);
            if let Some(parameter) = braced.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
                let name = parameter.strip_prefix('*').unwrap_or(parameter);
                if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                    return Err(format!(
                        "{segment:?} is not a parameter: write {{name}} for one segment, {{*name}} for the rest"
                    ));
                }
                if names.contains(&name) {
                    return Err(format!("duplicate parameter {name:?}"));
                }
                names.push(name);
                if parameter.starts_with('*') {
                    if !last {
                        return Err(format!(
                            "{segment:?} matches the rest of the path, so it must be the last segment"
                        ));
                    }
                    (catch_all, prefix_bytes) = (Some(place), prefix.len());
                    shape.push_str("{*r}");
                } else {
                    shape.push_str("{p}");
                }
            } else if segment.contains(['{', '}']) {
                return Err(format!("{segment:?}: a parameter must be a whole segment"));
            } else {
                shape.push_str(segment);
            }
        }
        let literal = shape.replace("{p}", "p").replace("{*r}", "r");
        match path::canonical(&literal) {
            Ok(canonical) if !canonical.holds.is_empty() => {
                return Err("a pattern cannot contain %2F, %5C, %25XX, ';' or '//': if the route permits them (allow_in_path), \
                    {name} and {*name} match them"
                    .to_owned());
            }
            Ok(canonical) if canonical.path == literal => {}
            Ok(_) => {
                return Err("write letters, digits and -._~!$&'()*,=:@ unescaped, and percent-encode other characters in upper case"
                    .to_owned());
            }
            Err(error) => return Err(format!("no request can have this path: {error}")),
        }
        Ok(Self { text: text.to_owned(), shape, catch_all, prefix_bytes })
    }

    /// The names of the pattern's parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.text.split('/').filter_map(parameter)
    }

    /// The values of the pattern's parameters in a path, or `None` if the path does not match.
    pub fn captures<'p>(&'p self, path: &'p str) -> Option<Vec<(&'p str, &'p str)>> {
        let mut found = Vec::new();
        let mut left = path.strip_prefix('/');
        for segment in self.text.split('/').skip(1) {
            let rest = left?;
            if let Some(name) = parameter(segment).filter(|_| segment.contains("{*")) {
                found.push((name, rest.strip_prefix(split_prefix(segment).0)?));
                return Some(found);
            }
            let (first, behind) = rest.split_once('/').map_or((rest, None), |(first, behind)| (first, Some(behind)));
            match parameter(segment) {
                Some(name) if !first.is_empty() => found.push((name, first)),
                None if segment == first => {}
                _ => return None,
            }
            left = behind;
        }
        left.is_none().then_some(found)
    }

    pub(crate) fn matches(&self, path: &str) -> bool {
        fits(&self.shape, path)
    }

    /// Like [`Self::matches`], without regard to letter case.
    pub(crate) fn matches_folded(&self, path: &str) -> bool {
        fits(&folded(&self.shape), &folded(path))
    }

    /// A path that matches but for letter case, with its literals spelled as in the pattern.
    pub(crate) fn respelled(&self, path: &str) -> String {
        let mut out = String::with_capacity(path.len());
        let count = self.catch_all.map_or(usize::MAX, |before| before + 2);
        for (wanted, segment) in self.shape.split('/').zip(path.splitn(count, '/')).skip(1) {
            out.push('/');
            let Some(prefix) = wanted.strip_suffix("{*r}") else {
                out.push_str(if wanted == "{p}" { segment } else { wanted });
                continue;
            };
            out.push_str(prefix);
            match segment.split_at_checked(prefix.len()) {
                Some((start, rest)) if folded(start) == folded(prefix) => out.push_str(rest),
                // The two cases of a letter can differ in length.
                _ => out.push_str(folded(segment).get(folded(prefix).len()..).unwrap_or_default()),
            }
        }
        out
    }

    /// The value of a parameter in any spelling of a path that matches. All spellings have the same segments.
    pub fn value<'p>(&self, name: &str, spelled: &'p str) -> Option<&'p str> {
        let count = self.catch_all.map_or(usize::MAX, |before| before + 2);
        let mut segments = self.text.split('/').zip(spelled.splitn(count, '/'));
        let (segment, mut value) = segments.find(|(segment, _)| parameter(segment) == Some(name))?;
        // Each spelling may escape other characters of the prefix.
        let behind = |text: &str| if text.starts_with('%') { 3 } else { 1 };
        let mut prefix = split_prefix(segment).0;
        while !prefix.is_empty() {
            (prefix, value) = (prefix.get(behind(prefix)..)?, value.get(behind(value)..)?);
        }
        Some(value)
    }

    /// The value of a parameter as limits and policies read it: decoded, and without a final slash, which many upstreams
    /// ignore.
    pub(crate) fn decoded(&self, name: &str, path: &str) -> Option<Vec<u8>> {
        Some(percent_decode_str(self.value(name, path)?.trim_end_matches('/')).collect())
    }

    /// Whether two paths have the same segments before a parameter, so that it begins at the same place in both.
    pub(crate) fn begin_alike(&self, name: &str, one: &str, other: &str) -> bool {
        let before = self.text.split('/').take_while(|segment| parameter(segment) != Some(name)).count();
        one.split('/').take(before).eq(other.split('/').take(before))
    }

    /// What a template's `{name}` stands for. `{*name}` is the value as it is. `{name}` follows a slash of the template,
    /// so it omits the slash that the rest may begin with if the catch-all begins inside a segment.
    pub fn filling<'p>(&self, name: &str, spelled: &'p str) -> Option<&'p str> {
        let value = self.value(name.trim_start_matches('*'), spelled)?;
        let is_rest = self.splits_segment() && self.parameters().last() == Some(name);
        Some(value.strip_prefix('/').filter(|_| is_rest).unwrap_or(value))
    }

    /// Whether the catch-all begins inside a segment.
    pub const fn splits_segment(&self) -> bool {
        self.prefix_bytes > 0
    }

    /// Splits a canonical path where the catch-all begins, if that is inside a segment of the pattern.
    pub fn split_at_rest<'p>(&self, path: &'p str) -> Option<(&'p str, &'p str)> {
        let (slash, _) = path.match_indices('/').nth(self.catch_all.filter(|_| self.splits_segment())?)?;
        path.split_at_checked(slash + 1 + self.prefix_bytes)
    }

    /// How many segments of this pattern and of a template come before the ending that they share. `None` if the
    /// catch-all is not part of that ending. `/a{*rest}` counts as `/a/{*rest}`.
    pub fn leading_segments(&self, template: &str) -> Option<(usize, usize)> {
        let as_folder = |text: &str, opening: &str| {
            let (start, name) = self.splits_segment().then(|| text.rsplit_once("{*"))??;
            Some(format!("{start}/{opening}{name}"))
        };
        let (text, folder) = (as_folder(&self.text, "{*"), as_folder(template, "{"));
        let (text, template) = (text.as_deref().unwrap_or(&self.text), folder.as_deref().unwrap_or(template));
        let ours = text.split('/').skip(1).count();
        let theirs = template.split('/').skip(1).count();
        let is_same = |(one, other): &(&str, &str)| match parameter(one) {
            Some(name) => parameter(other) == Some(name) && other.starts_with('{'),
            None => one == other,
        };
        let pairs = text.rsplit('/').zip(template.rsplit('/')).take(ours.min(theirs));
        let shared = pairs.take_while(is_same).count();
        (shared > 0 || self.catch_all.is_none()).then_some((ours - shared, theirs - shared))
    }

    pub fn shape(&self) -> &str {
        &self.shape
    }

    /// How many segments come before the catch-all, if there is one.
    pub const fn catch_all(&self) -> Option<usize> {
        self.catch_all
    }
}

/// Whether a route table matches a path by a pattern of this shape.
pub(crate) fn fits(shape: &str, path: &str) -> bool {
    let mut left = Some(path);
    for wanted in shape.split('/') {
        let Some(rest) = left else { return false };
        if let Some(prefix) = wanted.strip_suffix("{*r}") {
            return rest.starts_with(prefix);
        }
        let (segment, behind) = rest.split_once('/').map_or((rest, None), |(segment, behind)| (segment, Some(behind)));
        // A parameter matches the empty segment of `//`, but not the end of `/a/`.
        let is_matched = if wanted == "{p}" { !rest.is_empty() } else { wanted == segment };
        if !is_matched {
            return false;
        }
        left = behind;
    }
    left.is_none()
}

/// The name in a parameter segment: `id` for `{id}`, `{*id}` and `a{*id}`.
fn parameter(segment: &str) -> Option<&str> {
    let name = split_prefix(segment).1.strip_prefix('{')?.strip_suffix('}')?;
    Some(name.strip_prefix('*').unwrap_or(name))
}

/// Splits `a{*rest}` into the literal and the catch-all. The literal is empty for every other kind of segment.
pub(crate) fn split_prefix(segment: &str) -> (&str, &str) {
    let split = segment.find(['{', '}']).and_then(|at| segment.split_at_checked(at));
    split.filter(|(_, braced)| braced.starts_with("{*")).unwrap_or(("", segment))
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A host pattern: an exact name, or `*.` and a domain to match all its subdomains.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPattern {
    Exact(String),
    /// The domain without `*.`.
    Below(String),
}

impl HostPattern {
    /// Whether this matches every host that `other` matches.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let (Self::Exact(name) | Self::Below(name)) = other;
        let is_below = |domain: &str| name.strip_suffix(domain).is_some_and(|labels| labels.ends_with('.'));
        self == other || matches!(self, Self::Below(domain) if is_below(domain))
    }

    pub fn new(text: &str) -> Result<Self, String> {
        let lower = text.to_ascii_lowercase();
        let (domain, below) = lower.strip_prefix("*.").map_or((lower.as_str(), false), |domain| (domain, true));
        if domain.contains('*') {
            return Err("a wildcard must be the whole first label: *.example.com".to_owned());
        }
        let is_name = !domain.is_empty()
            && domain.len() <= 253
            && domain.split('.').all(|label| {
                !label.is_empty()
                    && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
            });
        let is_v6 = !below
            && domain
                .strip_prefix('[')
                .and_then(|rest| rest.strip_suffix(']'))
                .is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok());
        match (is_name || is_v6, below) {
            (true, false) => Ok(Self::Exact(lower)),
            (true, true) => Ok(Self::Below(domain.to_owned())),
            (false, _) => {
                Err("a host must be a name or address without a port: api.example.com, *.example.com".to_owned())
            }
        }
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => f.write_str(name),
            Self::Below(domain) => write!(f, "*.{domain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_no_request_can_match_are_rejected() {
        for text in [
            "",
            "a",
            "*",
            "/a//b",
            "/../a",
            "/a/%2e",
            "/%61",
            "/a%2f",
            "/a b",
            "/{",
            "/{}",
            "/{*}",
            "/{a}{b}",
            "/a{b}",
            "/{a}.json",
            "/{*a}/b",
            "/a{*b}/c",
            "/a{*b}c",
            "/{a}{*b}",
            "/a%2{*b}",
            "/a;{*b}",
            "/a?{*b}",
            "/{a}/{a}",
            "/{a b}",
            "/a?b",
            "/a#b",
            "/ü",
        ] {
            assert!(PathPattern::new(text).is_err(), "{text}");
        }
        assert!(PathPattern::new(&"/a".repeat(SEGMENTS_MAX + 1)).is_err());
    }

    #[test]
    fn parameters_capture_what_the_route_table_would_match() {
        let pattern = PathPattern::new("/a/{id}/{*rest}").unwrap();
        assert_eq!(pattern.captures("/a/7/b/c").unwrap(), [("id", "7"), ("rest", "b/c")]);
        assert_eq!(pattern.captures("/a/7/").unwrap(), [("id", "7"), ("rest", "")]);
        for other in ["/a/7", "/a//b", "/b/7/c", "/"] {
            assert_eq!(pattern.captures(other), None, "{other}");
        }
        assert_eq!(PathPattern::new("/a").unwrap().captures("/a").unwrap(), []);
        assert_eq!(PathPattern::new("/a").unwrap().captures("/a/"), None);
    }

    #[test]
    fn parameter_names_do_not_affect_the_shape() {
        let shape = |text| PathPattern::new(text).unwrap().shape().to_owned();
        assert_eq!(shape("/a/{id}/b/{*rest}"), shape("/a/{x}/b/{*y}"));
        assert_ne!(shape("/a/{id}"), shape("/a/{*id}"));
    }

    #[test]
    fn hosts() {
        for text in ["a.b", "*.a.b", "LOCALHOST", "10.0.0.1", "[::1]", "a_b"] {
            assert_eq!(HostPattern::new(text).unwrap().to_string(), text.to_ascii_lowercase());
        }
        for text in ["", "*", "*.", "a.*.b", "a b", "a:80", "http://a", ".a", "a.", "[::1", "*.[::1]"] {
            assert!(HostPattern::new(text).is_err(), "{text}");
        }
    }
}
