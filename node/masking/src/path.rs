//! Paths of fields, in our own notation (`items.ssn`) and as JSONPath (`$.items[*].ssn`).
//!
//! `$` and `items[]` are valid member names too. A path that can be read in both ways masks the fields of both readings.

use std::{fmt, str::FromStr};

/// Maximum names in a path.
const NAMES_MAX: usize = 32;
/// Maximum length of a name.
const NAME_BYTES_MAX: usize = 256;

/// The path of a value: `customer.card`. `*` matches any one name or array element, and `**` zero or more names. A
/// path may leave out the elements of an array.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath {
    /// Always valid in our own notation, which every release reads.
    text: String,
    /// The path in our own notation, then as JSONPath if that differs, then [each nested](Self::also_nested).
    /// INVARIANT: at most four, because a pattern id has two bits for them.
    pub(crate) readings: Vec<Vec<PathSegment>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathSegment {
    Name(String),
    OneOf(&'static [&'static str]),
    Any,
    Deep,
    /// `[]`: the elements of an array. If the value is an object instead, that object and its members.
    Each,
}

impl FieldPath {
    /// Also matches where a member of the root holds the root's `members` in its turn: `result.ssn` then includes
    /// `params.result.ssn`.
    #[must_use]
    pub fn also_nested(mut self, members: &'static [&'static str]) -> Self {
        let nested = |reading: &Vec<PathSegment>| {
            let (first, rest) = reading.strip_prefix(&[PathSegment::Each]).unwrap_or(reading).split_first()?;
            let first = match first {
                PathSegment::Name(name) if members.contains(&name.as_str()) => first.clone(),
                PathSegment::Any => PathSegment::OneOf(members),
                PathSegment::Name(_) | PathSegment::OneOf(_) | PathSegment::Deep | PathSegment::Each => return None,
            };
            Some([&[PathSegment::Any, first], rest].concat())
        };
        let nested: Vec<Vec<PathSegment>> = self.readings.iter().filter_map(nested).collect();
        self.readings.extend(nested);
        self
    }

    /// Why the path probably does not mask what its author meant, if there is a reason.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.readings.last()?.iter().find_map(|segment| {
            let PathSegment::Name(name) = segment else { return None };
            if ['\'', '"'].iter().any(|quote| self.text.contains(&format!("[{quote}{name}{quote}]"))) {
                return None;
            }
            let remedy = if self.text == "$" {
                "write ** for all fields"
            } else if name.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit()) {
                "array elements have the path of their array, so leave out the index"
            } else if is_placeholder(name) && !name.contains(',') {
                "write * for any name or array element"
            } else if name.contains(['[', ']']) {
                "filters and slices are not supported, so write items.ssn for all elements"
            } else if name.contains(['/', '>']) || name.contains("::") || name.ends_with('?') {
                "separate names with dots, as in customer.card, and write a name with such characters as ['a/b']"
            } else if name.contains([',', '|']) || name.trim() != name {
                "write each path as an item of the list, without spaces around its names"
            } else if name.contains(['\\', '"']) || name.starts_with(['\'', '`']) {
                "write a name that contains a dot as ['a.b']"
            } else if name.starts_with(['^', '(']) || (name.ends_with('$') && name.len() > 1) {
                "regular expressions are not supported, so list each name"
            } else {
                return None;
            };
            Some(format!("{name:?} matches only a member of exactly this name: {remedy}"))
        })
    }
}

impl FromStr for FieldPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let other = json_path(text).filter(|segments| is_valid(segments));
        let wrong = || format!("invalid field path {text:?}: write customer.card, *.card or **.card");
        if let Some(own) = dotted(text) {
            let other = other.filter(|other| *other != own);
            return Ok(Self { text: text.to_owned(), readings: std::iter::once(own).chain(other).collect() });
        }
        // Only JSONPath reads it, so it is stored in our own notation.
        let other = other.ok_or_else(wrong)?;
        let mut text = String::new();
        for segment in &other {
            let name = match segment {
                PathSegment::Name(name) => name,
                PathSegment::Any | PathSegment::OneOf(_) => "*",
                PathSegment::Deep => "**",
                PathSegment::Each => "[]",
            };
            let is_attached = text.is_empty() || (*segment == PathSegment::Each && !text.ends_with('*'));
            text.extend([if is_attached { "" } else { "." }, name]);
        }
        let is_kept = |own| own == other || json_path(&text).as_ref() == Some(&other);
        if dotted(&text).is_some_and(is_kept) { text.parse() } else { Err(wrong()) }
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Whether other tools write this for any name or element, as in `items.$.ssn` or `users.{id}.ssn`.
fn is_placeholder(name: &str) -> bool {
    matches!(name, "#" | "$" | "@" | "@each" | "%" | "+" | "?") || name.starts_with(['{', '<', ':'])
}

fn dotted(text: &str) -> Option<Vec<PathSegment>> {
    let segments: Vec<PathSegment> = text.split('.').take(NAMES_MAX + 1).map(segment).collect();
    is_valid(&segments).then_some(segments)
}

/// Reads the part of JSONPath (RFC 9535) that selects by name. An index selects all elements.
fn json_path(text: &str) -> Option<Vec<PathSegment>> {
    let after_root = text.strip_prefix('$').filter(|rest| rest.starts_with(['.', '[']));
    let mut rest = after_root.unwrap_or(text);
    let mut segments = Vec::new();
    while !rest.is_empty() && segments.len() <= NAMES_MAX {
        if let Some(after) = rest.strip_prefix("..").filter(|_| after_root.is_some()) {
            segments.push(PathSegment::Deep);
            rest = after;
        } else if rest.len() < text.len() {
            rest = rest.strip_prefix('.').unwrap_or(rest);
        }
        if let Some(after) = rest.strip_prefix('[') {
            let (selector, after) = after.split_once(']')?;
            let quoted = |quote| selector.strip_prefix(quote)?.strip_suffix(quote).filter(|name| !name.contains(quote));
            if let Some(name) = ['\'', '"'].into_iter().find_map(|quote: char| quoted(quote)) {
                segments.push(PathSegment::Name(name.to_owned()));
            } else if matches!(selector, "" | "*") {
                segments.push(PathSegment::Each);
            } else if selector.parse::<i64>().is_err() {
                return None;
            }
            rest = after;
        } else {
            let (name, after) = rest.split_at_checked(rest.find(['.', '[']).unwrap_or(rest.len()))?;
            segments.push(segment(name));
            rest = after;
        }
    }
    // An array whose elements are all masked is replaced as a whole.
    while segments.pop_if(|last| *last == PathSegment::Each).is_some() {}
    Some(segments)
}

fn segment(name: &str) -> PathSegment {
    match name {
        "*" => PathSegment::Any,
        "**" => PathSegment::Deep,
        name => PathSegment::Name(name.to_owned()),
    }
}

fn is_valid(segments: &[PathSegment]) -> bool {
    let is_name = |segment: &PathSegment| match segment {
        PathSegment::Name(name) => !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains('*'),
        PathSegment::OneOf(_) | PathSegment::Any | PathSegment::Deep | PathSegment::Each => true,
    };
    let is_some = segments.len() == 1 || segments.iter().any(|segment| *segment != PathSegment::Deep);
    is_some && segments.len() <= NAMES_MAX && segments.iter().all(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_stored_in_a_form_that_every_release_reads() {
        for (written, stored) in [
            ("$.ssn", "$.ssn"),
            ("$..ssn", "**.ssn"),
            ("$.items[*].ssn", "items[].ssn"),
            ("$[*].*[*].a", "[].*.[].a"),
            ("a[*]", "a"),
        ] {
            let path: FieldPath = written.parse().unwrap();
            assert_eq!(path.to_string(), stored);
            assert_eq!(stored.parse(), Ok(path));
        }
        for wrong in ["", "a..b", ".a", "a.", "$..", "$[*]", "a*", "**.**", "$..['a.b']"] {
            assert!(wrong.parse::<FieldPath>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn paths_in_other_notations_get_a_warning() {
        let warning = |text: &str| text.parse::<FieldPath>().unwrap().warning();
        for text in ["items.0.ssn", "/customer/ssn", "a[?(@.b)].c", "a[0:2]", "$['a','b']", "a, b", r"a\.b", "$"] {
            assert!(warning(text).is_some(), "{text}");
        }
        for text in "a/b a->b a::b a?.b a.-1.b a.$.b a.$[].b @.a a.@each.b a.{id}.b a.:id.b a.<id>.b 'a' ^a$".split(' ')
        {
            assert!(warning(text).is_some(), "{text}");
        }
        for text in ["$.ssn", "items[].ssn", "first name", "$ref", "**", "['a.b']", "['a/b']", "@type", "dc:creator"] {
            assert_eq!(warning(text), None, "{text}");
        }
    }
}
