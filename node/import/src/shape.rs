//! Compares route patterns as the gateway does, including prefixes that end inside a segment (`/admin{*rest}`).

use crate::path::{self, PathRule};
use std::cmp::Reverse;

/// One segment of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShapeSegment<'p> {
    Literal(&'p str),
    Parameter,
    /// The catch-all, with the literal that precedes it in its segment.
    Rest(&'p str),
}

impl<'p> ShapeSegment<'p> {
    fn of(text: &'p str) -> Self {
        match text.split_once("{*") {
            Some((before, _)) => Self::Rest(before),
            None if text.starts_with('{') => Self::Parameter,
            None => Self::Literal(text),
        }
    }
}

/// The rule for every path that begins with `prefix`. `onto` replaces the prefix in the upstream path, character by
/// character: with `/api` and `/v2`, `/apix` becomes `/v2x`. If only `onto` ends in a slash, that slash is not doubled.
pub fn prefix_rule(prefix: &str, onto: Option<&str>) -> PathRule {
    let rest = |onto: &str| if onto.ends_with('/') { format!("{onto}{{rest}}") } else { format!("{onto}{{*rest}}") };
    let onto = onto.filter(|onto| *onto != prefix).map(|onto| rest(if onto.is_empty() { "/" } else { onto }));
    PathRule { rewrite: onto, ..path::exact(&format!("{prefix}{{*rest}}"), None) }
}

/// The rule that sends a pattern's paths to `target`.
pub fn rule(pattern: &str, target: String) -> PathRule {
    PathRule { rewrite: (target != pattern.replace("/{*", "/{")).then_some(target), ..path::exact(pattern, None) }
}

/// Percent-encodes the characters of a literal path that a pattern cannot hold.
pub fn literal(text: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'{' | b'}' | b' ' | b'"' | b'[' | b']' | b'^' | b'|' | 0x80.. => format!("%{byte:02X}"),
        _ => char::from(byte).to_string(),
    };
    text.bytes().map(encoded).collect()
}

/// The names of a pattern's parameters, each with the index of its segment.
pub fn parameters(pattern: &str) -> impl Iterator<Item = (usize, &str)> {
    pattern.split('/').enumerate().filter_map(|(place, segment)| {
        Some((place, segment.strip_suffix('}')?.split_once('{')?.1.trim_start_matches('*')))
    })
}

/// Restricts a rule to the paths of a shape that its pattern covers. They keep their upstream paths.
pub fn narrow(wide: &PathRule, shape: &str) -> PathRule {
    if of(&wide.pattern) == shape {
        return wide.clone();
    }
    let own: Vec<&str> = wide.pattern.split('/').collect();
    let named = |(place, segment): (usize, &str)| match (ShapeSegment::of(segment), own.get(place)) {
        (ShapeSegment::Literal(text), _) => text.to_owned(),
        (ShapeSegment::Parameter, Some(own)) if ShapeSegment::of(own) == ShapeSegment::Parameter => (*own).to_owned(),
        (ShapeSegment::Parameter, _) => format!("{{s{place}}}"),
        (ShapeSegment::Rest(before), _) => format!("{before}{{*rest}}"),
    };
    let segments: Vec<String> = shape.split('/').enumerate().map(named).collect();
    let filled = |piece: &str| {
        let (before, name) = piece.strip_suffix('}')?.split_once('{')?;
        let (place, _) = parameters(&wide.pattern).find(|(_, own)| *own == name.trim_start_matches('*'))?;
        let ShapeSegment::Rest(prefix) = ShapeSegment::of(own.get(place)?) else { return segments.get(place).cloned() };
        Some(format!("{before}{}", segments.get(place..)?.join("/").strip_prefix(prefix)?))
    };
    let pieces: Vec<String> =
        target(wide).split('/').map(|piece| filled(piece).unwrap_or_else(|| piece.to_owned())).collect();
    rule(&segments.join("/"), pieces.join("/").replace("//", "/").replace("/{*", "/{"))
}

/// Whether a parameter of one pattern meets a prefix of the other that ends inside that segment.
pub fn splits_parameter(one: &str, other: &str) -> bool {
    use ShapeSegment::{Parameter, Rest};
    let mut pairs = one.split('/').map(ShapeSegment::of).zip(other.split('/').map(ShapeSegment::of));
    pairs.any(|pair| matches!(pair, (Rest(before), Parameter) | (Parameter, Rest(before)) if !before.is_empty()))
}

/// The path that the upstream sees, or the target of a redirect.
pub fn target(rule: &PathRule) -> String {
    rule.rewrite.clone().unwrap_or_else(|| rule.pattern.replace("/{*", "/{"))
}

/// A pattern without its parameter names. Patterns of equal shape match the same paths.
pub fn of(pattern: &str) -> String {
    let segments = pattern.split('/').map(|segment| match ShapeSegment::of(segment) {
        ShapeSegment::Literal(text) => text.to_owned(),
        ShapeSegment::Parameter => "{}".to_owned(),
        ShapeSegment::Rest(before) => format!("{before}{{*}}"),
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Whether `outer` matches every path that `inner` matches.
pub fn covers(outer: &str, inner: &str) -> bool {
    use ShapeSegment::{Literal, Parameter, Rest};
    let mut inner = inner.split('/').map(ShapeSegment::of);
    for segment in outer.split('/').map(ShapeSegment::of) {
        match (segment, inner.next()) {
            (Rest(before), Some(Literal(text) | Rest(text))) => return text.starts_with(before),
            (Rest(before), Some(Parameter)) => return before.is_empty(),
            (Parameter, Some(Parameter)) => {}
            (Parameter, Some(Literal(text))) if !text.is_empty() => {}
            (Literal(own), Some(Literal(text))) if own == text => {}
            _ => return false,
        }
    }
    inner.next().is_none()
}

/// The order in which the gateway prefers the patterns that match a path.
pub fn rank(pattern: &str) -> impl Ord + use<> {
    let kinds = pattern.split('/').filter_map(|segment| match ShapeSegment::of(segment) {
        ShapeSegment::Literal(_) => Some((0, Reverse(0))),
        ShapeSegment::Rest("") => None,
        ShapeSegment::Rest(before) => Some((1, Reverse(before.len()))),
        ShapeSegment::Parameter => Some((2, Reverse(0))),
    });
    let kinds: Vec<(u8, Reverse<usize>)> = kinds.collect();
    (pattern.contains("{*"), Reverse(kinds.len()), kinds)
}

/// A pattern for the paths that match both patterns, if there are any. Where a parameter meets a prefix that ends
/// inside its segment, no pattern says exactly that, and the result has the prefix as a literal.
pub fn intersection(one: &str, other: &str) -> Option<String> {
    use ShapeSegment::{Literal, Parameter, Rest};
    let (mut one, mut other, mut common) = (one.split('/'), other.split('/'), Vec::new());
    loop {
        let (left, right) = match (one.next(), other.next()) {
            (Some(left), Some(right)) => (left, right),
            (None, None) => break,
            _ => return None,
        };
        let (segment, is_last) = match (ShapeSegment::of(left), ShapeSegment::of(right)) {
            (Rest(before), Literal(text) | Rest(text)) if text.starts_with(before) => (right, true),
            (Literal(text) | Rest(text), Rest(before)) if text.starts_with(before) => (left, true),
            (Rest(""), Parameter) => (right, true),
            (Parameter, Rest("")) => (left, true),
            (Rest(before), Parameter) | (Parameter, Rest(before)) => (before, true),
            (Parameter, Parameter) => (left, false),
            (Literal(own), Literal(text)) if own == text => (left, false),
            (Literal(text), Parameter) | (Parameter, Literal(text)) if !text.is_empty() => (text, false),
            _ => return None,
        };
        common.push(segment);
        if is_last {
            break;
        }
    }
    common.extend(one.chain(other));
    Some(common.join("/"))
}

/// The wildcard hosts that match a host, the longest first.
pub fn wildcards_of(host: &str) -> impl Iterator<Item = String> {
    /// DNS has no longer name.
    const HOST_BYTES_MAX: usize = 253;
    let domains = host.match_indices('.').filter_map(|(dot, _)| host.get(dot..));
    domains.filter(|domain| domain.len() <= HOST_BYTES_MAX).map(|domain| format!("*{domain}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_replaced_character_by_character() {
        for (prefix, onto, expected) in [
            ("/api", None, "/api{*rest}"),
            ("/api", Some("/"), "/{rest}"),
            ("/api", Some("/v2"), "/v2{*rest}"),
            ("/api/", Some("/v2/"), "/v2/{rest}"),
            ("/api/", None, "/api/{rest}"),
        ] {
            assert_eq!(target(&prefix_rule(prefix, onto)), expected, "{prefix} {onto:?}");
        }
    }

    #[test]
    fn a_narrowed_rule_keeps_its_upstream_paths() {
        for (pattern, onto, shape, expected) in [
            ("/api{*rest}", "/v2/{rest}", "/api/a{*}", "/api/a{*rest} /v2/a{*rest}"),
            ("/api{*rest}", "/v2/{rest}", "/apix/{}/{*}", "/apix/{s2}/{*rest} /v2/x/{s2}/{rest}"),
            ("/api{*rest}", "/v2{*rest}", "/apix", "/apix /v2x"),
            ("/{id}/{*all}", "/{all}/{id}", "/a/b/c", "/a/b/c /b/c/a"),
            ("/{*rest}", "/{rest}", "/a{*}", "/a{*rest} /a{*rest}"),
        ] {
            let narrowed = narrow(&rule(pattern, onto.to_owned()), shape);
            assert_eq!(format!("{} {}", narrowed.pattern, target(&narrowed)), expected);
        }
    }

    #[test]
    fn partial_segments_rank_between_literals_and_parameters() {
        let order = ["/admin", "/admin/{*r}", "/admin{*r}", "/adm{*r}", "/{tenant}/{*r}", "/{*r}"];
        assert!(order.is_sorted_by(|one, other| rank(one) < rank(other)));
    }

    #[test]
    fn partial_segments_are_compared_by_their_text() {
        for (one, other, common) in [
            ("/adm{*r}", "/admin/{id}", Some("/admin/{id}")),
            ("/adm{*r}", "/admin{*r}", Some("/admin{*r}")),
            ("/adm{*r}", "/ad/{*r}", None),
            ("/adm{*r}", "/{tenant}/x", Some("/adm/x")),
            ("/a/{*r}", "/a", None),
            ("/{a}/b", "/a/{b}", Some("/a/b")),
        ] {
            assert_eq!(intersection(one, other).as_deref(), common, "{one} {other}");
            assert_eq!(intersection(other, one).as_deref(), common, "{other} {one}");
            assert_eq!(covers(one, other), common == Some(other), "{one} {other}");
        }
    }
}
