//! Translates other gateways' paths into Quorate patterns. Other gateways match string prefixes, so `/api` also matches
//! `/apis`. Quorate matches whole segments, so a prefix becomes the path itself plus everything below it.

/// Maximum length of a URL that is expanded from variables, or repeated for each path.
pub const URL_BYTES_MAX: usize = 8 * 1024;

/// A route pattern and the path that the upstream sees. `rewrite` is `None` if the path is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathRule {
    pub pattern: String,
    pub rewrite: Option<String>,
}

impl PathRule {
    fn new(pattern: String, rewrite: Option<String>) -> Self {
        let rewrite = rewrite.filter(|rewrite| *rewrite != unchanged(&pattern));
        Self { pattern, rewrite }
    }

    /// The path that the upstream sees, or the target of a redirect.
    pub fn target(&self) -> String {
        self.rewrite.clone().unwrap_or_else(|| unchanged(&self.pattern))
    }
}

/// The cost of copying or comparing these rules, for the import's budget.
pub fn cost(rules: &[PathRule]) -> usize {
    rules
        .iter()
        .map(|rule| size_of::<PathRule>() + rule.pattern.len() + rule.rewrite.as_ref().map_or(0, String::len))
        .sum()
}

/// The identity rewrite for a pattern: `/{*rest}` becomes `/{rest}`.
fn unchanged(pattern: &str) -> String {
    pattern.replace("{*", "{")
}

/// Rules for a path and everything below it. `onto` replaces the prefix in the upstream path.
pub fn below(prefix: &str, onto: Option<&str>) -> Vec<PathRule> {
    let base = prefix.trim_end_matches('/');
    let onto_base = onto.map(|onto| onto.trim_end_matches('/'));
    let rest = PathRule::new(format!("{base}/{{*rest}}"), onto_base.map(|onto| format!("{onto}/{{rest}}")));
    if prefix.ends_with('/') {
        return vec![rest];
    }
    vec![exact(base, onto.map(|onto| if onto.is_empty() { "/" } else { onto })), rest]
}

/// A rule for exactly one path.
pub fn exact(path: &str, onto: Option<&str>) -> PathRule {
    PathRule::new(path.to_owned(), onto.map(str::to_owned))
}

/// Prepends a prefix to the upstream path.
pub fn add_prefix(rules: &mut [PathRule], prefix: &str) {
    let prefix = prefix.trim_end_matches('/');
    for rule in rules {
        let target = rule.target();
        *rule =
            PathRule::new(rule.pattern.clone(), Some(format!("{prefix}{}", if target == "/" { "" } else { &target })));
        if rule.rewrite.as_deref() == Some("") {
            rule.rewrite = Some("/".to_owned());
        }
    }
}

/// A pattern without its parameter names. Patterns of equal shape match the same paths.
pub fn shape(pattern: &str) -> String {
    let segments = pattern.split('/').map(|segment| match segment.strip_prefix('{') {
        Some(name) if name.starts_with('*') => "{*}",
        Some(_) => "{}",
        None => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Whether a host matches a host pattern.
pub fn is_within(host: &str, pattern: &str) -> bool {
    let host = host.to_ascii_lowercase();
    host == pattern || pattern.strip_prefix('*').is_some_and(|domain| host.ends_with(domain))
}

/// Whether `outer` matches every path that `inner` matches.
pub fn covers(outer: &str, inner: &str) -> bool {
    let mut inner = inner.split('/');
    for segment in outer.split('/') {
        let other = inner.next();
        match segment.strip_prefix('{') {
            Some(name) if name.starts_with('*') => return other.is_some(),
            Some(_) if other.is_some_and(|other| !other.is_empty() && !other.starts_with("{*")) => {}
            None if other == Some(segment) => {}
            _ => return false,
        }
    }
    inner.next().is_none()
}

/// The pattern for the paths that match both patterns, if there are any.
pub fn intersection(one: &str, other: &str) -> Option<String> {
    if !overlap(one, other) {
        return None;
    }
    let (mut one, mut other, mut common) = (one.split('/'), other.split('/'), Vec::new());
    while let (Some(left), Some(right)) = (one.next(), other.next()) {
        let is_left_wider = left.starts_with("{*") || (left.starts_with('{') && !right.starts_with('{'));
        common.push(if is_left_wider { right } else { left });
        if left.starts_with("{*") || right.starts_with("{*") {
            break;
        }
    }
    common.extend(one.chain(other));
    Some(common.join("/"))
}

/// Whether some path matches both patterns.
fn overlap(one: &str, other: &str) -> bool {
    let takes = |parameter: &str, segment: &str| parameter.starts_with('{') && !segment.is_empty();
    for (left, right) in one.split('/').zip(other.split('/')) {
        if left.starts_with("{*") || right.starts_with("{*") {
            return true;
        }
        if left != right && !takes(left, right) && !takes(right, left) {
            return false;
        }
    }
    one.split('/').count() == other.split('/').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_matches_itself_and_its_subpaths() {
        let of = |prefix: &str, onto: Option<&str>| {
            let rule = |rule: PathRule| match rule.rewrite {
                Some(rewrite) => format!("{} -> {rewrite}", rule.pattern),
                None => rule.pattern,
            };
            below(prefix, onto).into_iter().map(rule).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(of("/api", None), "/api, /api/{*rest}");
        assert_eq!(of("/api/", None), "/api/{*rest}");
        assert_eq!(of("/", None), "/{*rest}");
        assert_eq!(of("/api", Some("/")), "/api -> /, /api/{*rest} -> /{rest}");
        assert_eq!(of("/api", Some("/v2")), "/api -> /v2, /api/{*rest} -> /v2/{rest}");
        assert_eq!(of("/api/", Some("/v2/")), "/api/{*rest} -> /v2/{rest}");
        assert_eq!(of("/", Some("/v2")), "/{*rest} -> /v2/{rest}");
        assert_eq!(of("/api", Some("/api")), "/api, /api/{*rest}");
    }

    #[test]
    fn prefixes_are_added() {
        let show = |rules: &[PathRule]| {
            rules.iter().map(|rule| format!("{} -> {}", rule.pattern, rule.target())).collect::<Vec<_>>().join(", ")
        };
        let mut rules = below("/api", Some("/v1"));
        add_prefix(&mut rules, "/in/");
        assert_eq!(show(&rules), "/api -> /in/v1, /api/{*rest} -> /in/v1/{rest}");
    }

    #[test]
    fn a_pattern_covers_more_specific_patterns() {
        for (outer, inner, covers) in [
            ("/{*rest}", "/a/{b}", true),
            ("/a/{*rest}", "/a/b/{*rest}", true),
            ("/a/{*rest}", "/a", false),
            ("/a/{b}", "/a/c", true),
            ("/a/{b}", "/a/{*rest}", false),
            ("/a/b", "/a/{b}", false),
            ("/a", "/a/b", false),
        ] {
            assert_eq!(super::covers(outer, inner), covers, "{outer} {inner}");
        }
    }

    #[test]
    fn names_of_parameters_do_not_matter() {
        assert_eq!(shape("/a/{b}/{*c}"), shape("/a/{x}/{*y}"));
        assert_ne!(shape("/a/{b}"), shape("/a/b"));
    }
}
