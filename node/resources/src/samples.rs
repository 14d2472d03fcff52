//! Derives sample requests from the patterns of routes, for every prediction of a change. It decides nothing.
//!
//! A request that moves between two routes matches a pattern of each. The sample for two patterns is the most general
//! request that matches both: it has a filler wherever neither has a literal. A third pattern that matches this sample
//! matches all their common requests, so pairs suffice. `/{tenant}/admin` and `/shop/{*rest}` give `/shop/admin`, and
//! the spellings `/shop/ADMIN`, `/SHOP/admin` and `/shop/admin/`.

use crate::{
    document::{ListenerName, Route},
    pattern::PathPattern,
    table::RouteHost,
};
use http::Method;
use std::{collections::BTreeSet, fmt};

/// How the shape of a path writes a parameter and a catch-all. No literal segment equals either.
pub(crate) const PARAMETER: &str = "{p}";
pub(crate) const CATCH_ALL: &str = "{*r}";
/// The methods that are tried whether or not a route or a policy names them.
pub const COMMON_METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
/// Stands for every method that no route and no policy names.
pub const OTHER_METHOD: &str = "OTHER";

/// A request that is made up.
#[derive(Clone, Copy, Debug)]
pub struct SampleRequest<'s> {
    /// The listener and the host.
    pub host: RouteHost<'s>,
    /// The canonical path.
    pub path: &'s str,
    /// The method.
    pub method: &'s Method,
}

impl fmt::Display for SampleRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}{}", self.method, self.host.name, self.path, self.host.listener.suffix())
    }
}

/// What stands for the wildcards of some overlapping routes.
pub struct SampleFiller {
    /// A segment or label that none of the routes names.
    word: String,
    /// What follows a catch-all. One is deeper than any of the patterns.
    rests: Vec<String>,
}

impl SampleFiller {
    /// A filler that none of these routes names.
    pub fn new<'r>(routes: impl Iterator<Item = &'r Route>) -> Self {
        let (mut named, mut depth, mut takes_deep) = (BTreeSet::new(), 0, false);
        for route in routes {
            for shape in route.paths.iter().map(|path| path.shape()) {
                depth = depth.max(shape.matches('/').count());
                takes_deep |= shape.ends_with("{p}/{*r}");
                named.extend(shape.split('/').map(|it| it.trim_end_matches(CATCH_ALL).to_ascii_lowercase()));
            }
            named.extend(route.hosts.iter().filter_map(|host| Some(host.to_string().split_once('.')?.0.to_owned())));
        }
        let is_free = |word: &String| (1..=word.len()).all(|end| word.get(..end).is_none_or(|it| !named.contains(it)));
        let words =
            (0..=named.len()).flat_map(|more| ["x", "q", "z", "_"].map(|first| first.to_owned() + &"0".repeat(more)));
        let word = words.take(64).find(is_free).unwrap_or_else(|| "-".to_owned());
        let deep = |segments| vec![word.as_str(); segments].join("/");
        let mut rests = vec![deep(1), deep(0), deep(depth + 1)];
        // Such a pattern can take the deepest sample, and leave shorter requests.
        rests.extend((1..=depth).filter(|_| takes_deep).flat_map(|segments| [deep(segments), deep(segments) + "/"]));
        Self { word, rests }
    }

    /// Visits the samples of two routes, until `visit` returns `None`.
    pub fn each(
        &self,
        [one, other]: [&Route; 2],
        visit: &mut dyn FnMut(SampleRequest<'_>) -> Option<()>,
    ) -> Option<()> {
        let hosts = self.hosts(one, other);
        let methods = methods(one.methods.iter().chain(&other.methods));
        let listeners = Vec::from_iter(one.listeners.shared_with(&other.listeners));
        for path in shared_shapes(one, other).flat_map(|(own, theirs)| self.paths(own, theirs)) {
            for &listener in &listeners {
                for (name, method) in hosts.iter().flat_map(|name| methods.iter().map(move |it| (name, it))) {
                    visit(SampleRequest { host: RouteHost { listener, name }, path: &path, method })?;
                }
            }
        }
        Some(())
    }

    /// The most general hosts that both routes match. The empty host stands for those that no route names.
    fn hosts(&self, one: &Route, other: &Route) -> BTreeSet<String> {
        let within = |own: &Route, wider: &Route| {
            let hosts = own.hosts.iter();
            let hosts = hosts.filter(|host| wider.hosts.is_empty() || wider.hosts.iter().any(|it| it.covers(host)));
            Vec::from_iter(hosts.map(|host| host.to_string().replace('*', &self.word)))
        };
        let any = (one.hosts.is_empty() && other.hosts.is_empty()).then(String::new);
        within(one, other).into_iter().chain(within(other, one)).chain(any).collect()
    }

    /// The paths that match one shape, and the other in some spelling. Those that match both come first.
    fn paths(&self, one: &str, other: &str) -> Vec<String> {
        let mut paths = Vec::new();
        for respells in [false, true] {
            for (own, guard) in [(one, other), (other, one)] {
                let guards = [Some(guard.to_owned()), respells.then(|| other_ending(guard))].into_iter().flatten();
                let merged = guards.flat_map(|guard| [false, respells].map(|flips| self.merged(own, &guard, flips)));
                for shape in merged.flatten() {
                    for path in self.rests.iter().map(|rest| shape.replace(CATCH_ALL, rest)) {
                        if path.starts_with('/') && !paths.contains(&path) {
                            paths.push(path);
                        }
                    }
                }
            }
        }
        paths
    }

    /// The shape of the paths that match `own`, and `guard` in some letter case. It has no parameters. With `flips`, the
    /// literals that only `guard` has get the other case.
    fn merged(&self, own: &str, guard: &str, flips: bool) -> Option<String> {
        let filled = |shape: &str| shape.replace(PARAMETER, &self.word);
        let of_guard = |shape: &str| if flips { filled(&flipped(shape)) } else { filled(shape) };
        let (mut own, mut guard, mut merged) = (own.strip_prefix('/')?, guard.strip_prefix('/')?, String::new());
        loop {
            let [(first, own_rest), (second, guard_rest)] =
                [own, guard].map(|it| it.split_once('/').map_or((it, None), |(head, rest)| (head, Some(rest))));
            merged.push('/');
            match (first.strip_suffix(CATCH_ALL), second.strip_suffix(CATCH_ALL)) {
                (Some(prefix), _) if second == PARAMETER && !prefix.is_empty() => {
                    return Some(merged + prefix + &of_guard(guard));
                }
                (Some(prefix), _) if begins_with(second, prefix) => {
                    return Some(merged + prefix + &of_guard(guard.get(prefix.len()..)?));
                }
                (_, Some(prefix)) if first == PARAMETER => return Some(merged + &of_guard(prefix) + &filled(own)),
                (_, Some(prefix)) if begins_with(first, prefix) => return Some(merged + &filled(own)),
                (None, None) if first == PARAMETER && !second.is_empty() => merged.push_str(&of_guard(second)),
                (None, None) if first.eq_ignore_ascii_case(second) || (second == PARAMETER && !first.is_empty()) => {
                    merged.push_str(first);
                }
                _ => return None,
            }
            match (own_rest, guard_rest) {
                (Some(one), Some(other)) => (own, guard) = (one, other),
                (None, None) => return Some(merged),
                _ => return None,
            }
        }
    }
}

/// The least specific path that both patterns may match. It keeps their wildcards.
pub(crate) fn common_path(one: &PathPattern, other: &PathPattern) -> Option<String> {
    let filler = || SampleFiller { word: PARAMETER.to_owned(), rests: Vec::new() };
    may_share_path(one.shape(), other.shape()).then(|| filler().merged(one.shape(), other.shape(), false))?
}

/// The common methods, the `listed` ones, and one for all others.
pub(crate) fn methods<'m>(listed: impl Iterator<Item = &'m Method>) -> Vec<Method> {
    let further = BTreeSet::from_iter(listed.map(Method::as_str).filter(|it| !COMMON_METHODS.contains(it)));
    COMMON_METHODS.into_iter().chain(further).chain([OTHER_METHOD]).filter_map(|it| it.parse().ok()).collect()
}

/// A sample of one route, with the pattern that it stands for.
pub(crate) struct OwnSample<'r> {
    pub pattern: &'r PathPattern,
    pub method: &'r Method,
    pub listener: &'r ListenerName,
    pub host: String,
    pub path: String,
}

/// The samples of one route. They keep the wildcards, which equal no literal, so they match only
/// their own pattern and less specific ones.
pub(crate) fn of_route<'r>(route: &'r Route, methods: &'r [Method]) -> impl Iterator<Item = OwnSample<'r>> {
    let requests = route.paths.iter().flat_map(move |pattern| methods.iter().map(move |method| (pattern, method)));
    requests.flat_map(move |(pattern, method)| {
        route.sample_hosts().flat_map(move |(listener, host)| {
            // Only a catch-all matches both one segment and two.
            let rests = ["{p}", "{p}/{p}"].into_iter().take(1 + usize::from(pattern.shape().ends_with(CATCH_ALL)));
            rests.map(move |rest| OwnSample {
                pattern,
                method,
                listener,
                host: host.clone(),
                path: pattern.shape().replace(CATCH_ALL, rest),
            })
        })
    })
}

impl Route {
    /// The place of the first pattern that matches a canonical path.
    #[must_use]
    pub fn pattern_of(&self, path: &str) -> Option<usize> {
        self.paths.iter().position(|pattern| pattern.matches(path))
    }

    /// Whether a request with this path meets the route's conditions. `None` if that depends on more than its path.
    #[must_use]
    pub fn is_met_by_path(&self, path: &str) -> Option<bool> {
        let Some(conditions) = &self.conditions else { return Some(true) };
        let mut patterns = self.paths.iter().filter(|pattern| pattern.matches(path));
        let holds = patterns.any(|pattern| conditions.unmet_by_path(pattern, path).is_none());
        (conditions.read_path() && !(holds && conditions.are_optional_for_callers())).then_some(holds)
    }
}

/// A cheap test that is false only if no request matches both routes, in any spelling.
#[must_use]
pub fn may_overlap(one: &Route, other: &Route) -> bool {
    let shares_host = one.hosts.is_empty()
        || other.hosts.is_empty()
        || one.hosts.iter().any(|own| other.hosts.iter().any(|it| own.covers(it) || it.covers(own)));
    shares_host
        && one.listeners.shared_with(&other.listeners).next().is_some()
        && shared_shapes(one, other).next().is_some()
}

/// The pairs of shapes that may match a common path.
pub fn shared_shapes<'r>(one: &'r Route, other: &'r Route) -> impl Iterator<Item = (&'r str, &'r str)> {
    let shapes = one.paths.iter().flat_map(|own| other.paths.iter().map(move |it| (own.shape(), it.shape())));
    shapes.filter(|(own, theirs)| may_share_path(own, theirs))
}

/// Compares two shapes up to the first wildcard.
fn may_share_path(one: &str, other: &str) -> bool {
    let literals = one.bytes().zip(other.bytes()).take_while(|pair| pair.0 != b'{' && pair.1 != b'{');
    literals.into_iter().all(|(own, theirs)| own.eq_ignore_ascii_case(&theirs))
}

fn begins_with(segment: &str, prefix: &str) -> bool {
    segment.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

/// The shape of the paths that differ from those of `shape` by a final slash.
fn other_ending(shape: &str) -> String {
    let shorter = shape.strip_suffix(CATCH_ALL).unwrap_or(shape).strip_suffix('/');
    match shorter {
        Some(shorter) => shorter.to_owned(),
        None if shape.ends_with(CATCH_ALL) => shape.to_owned(),
        None => format!("{shape}/"),
    }
}

/// A shape with the other letter case in its literals.
fn flipped(shape: &str) -> String {
    let flip = |it: char| if it.is_ascii_lowercase() { it.to_ascii_uppercase() } else { it.to_ascii_lowercase() };
    String::from_iter(shape.chars().map(flip)).replace("{P}", PARAMETER).replace("{*R}", CATCH_ALL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_match_both_shapes_in_some_spelling() {
        let filler = SampleFiller::new([].into_iter());
        for (one, other, expected) in [
            ("/{p}/admin", "/shop/{*r}", "/shop/admin /SHOP/admin /shop/ADMIN /shop/admin/ /shop/ADMIN/"),
            ("/{p}", "/admin/{*r}", "/admin /ADMIN /admin/"),
            ("/a/{p}", "/a/pre{*r}", "/a/prex /a/PREx /a/prex/"),
            ("/a", "/A", "/a /A"),
            ("/a/{p}", "/b/{p}", ""),
        ] {
            assert_eq!(filler.paths(one, other).join(" "), expected, "{one} {other}");
        }
    }
}
