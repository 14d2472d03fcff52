//! Compares route patterns as the gateway does, including prefixes that end inside a segment (`/admin{*rest}`).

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

/// The host patterns that the gateway tries for a host, in order. The empty one matches any host.
pub fn hosts_tried(host: &str) -> Vec<String> {
    let mut all: Vec<String> =
        std::iter::once(host.to_owned()).chain(wildcards_of(host)).chain([String::new()]).collect();
    all.dedup();
    all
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
