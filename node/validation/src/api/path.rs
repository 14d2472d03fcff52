//! The paths of an API. A parameter can be a whole segment (`/orders/{id}`) or a part of one (`/orders/{id}:cancel`).

use std::collections::HashMap;

/// Maximum templates that differ only within segments, because each may be tried for a request.
const ALIKE_MAX: usize = 256;

/// `/orders/{id}`
#[derive(Clone, Debug)]
pub(super) struct ApiPathTemplate {
    text: String,
    segments: Vec<Vec<PathPiece>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PathPiece {
    Literal(String),
    /// A parameter.
    Name(String),
}

/// Maps paths to values, using a tree with one level per segment.
#[derive(Debug)]
pub(super) struct PathTable<T> {
    /// The first node is the root.
    nodes: Vec<PathNode<T>>,
}

#[derive(Debug)]
struct PathNode<T> {
    literals: HashMap<String, usize>,
    /// The child for any non-empty segment.
    any: Option<usize>,
    /// The templates that end here, most specific first. They differ only within segments.
    templates: Vec<(ApiPathTemplate, T)>,
}

impl<T> Default for PathNode<T> {
    fn default() -> Self {
        Self { literals: HashMap::new(), any: None, templates: Vec::new() }
    }
}

impl<T> Default for PathTable<T> {
    fn default() -> Self {
        Self { nodes: vec![PathNode::default()] }
    }
}

impl ApiPathTemplate {
    pub(super) fn new(text: &str) -> Result<Self, String> {
        let Some(inner) = text.strip_prefix('/') else { return Err("a path must begin with '/'".to_owned()) };
        // Normalized request paths contain all other bytes as upper-case percent escapes.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@%{}/".contains(&byte);
        if !text.bytes().all(is_plain) {
            return Err(
                "write letters, digits and -._~!$&'()*+,;=:@ unescaped, and percent-encode all other characters in \
                 upper case"
                    .to_owned(),
            );
        }
        let segments = inner.split('/').map(pieces).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { text: text.to_owned(), segments })
    }

    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// The names of its parameters.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.segments.iter().flatten().filter_map(|piece| match piece {
            PathPiece::Name(name) => Some(name.as_str()),
            PathPiece::Literal(_) => None,
        })
    }

    /// Its pieces, with `/` before each segment and `None` for each parameter.
    fn literals(&self) -> impl Iterator<Item = Option<&str>> {
        self.segments.iter().flat_map(|pieces| {
            let pieces = pieces.iter().map(|piece| match piece {
                PathPiece::Literal(text) => Some(text.as_str()),
                PathPiece::Name(_) => None,
            });
            std::iter::once(Some("/")).chain(pieces)
        })
    }

    /// Number of literal bytes. The template with more is the more specific one.
    fn literal_bytes(&self) -> usize {
        let bytes = |piece: &PathPiece| if let PathPiece::Literal(text) = piece { text.len() } else { 0 };
        self.segments.iter().flatten().map(bytes).sum()
    }

    /// Extracts the parameter values from a path with this template's shape.
    fn captures<'r>(&'r self, path: &'r str) -> Option<Vec<(&'r str, &'r str)>> {
        let mut found = Vec::new();
        for (pieces, segment) in self.segments.iter().zip(path.split('/').skip(1)) {
            match pieces.as_slice() {
                [] | [PathPiece::Literal(_)] => {}
                [PathPiece::Name(name)] => found.push((name.as_str(), segment)),
                pieces => capture(pieces, segment, &mut found)?,
            }
        }
        Some(found)
    }
}

/// Splits a segment such as `{id}:cancel` into its pieces.
fn pieces(segment: &str) -> Result<Vec<PathPiece>, String> {
    let wrong = || format!("{segment:?}: write a parameter as {{name}}, and separate two parameters with other text");
    let mut pieces = Vec::new();
    let mut rest = segment;
    while !rest.is_empty() {
        let (literal, behind) = rest.split_once('{').map_or((rest, None), |(literal, behind)| (literal, Some(behind)));
        if literal.contains('}') || (literal.is_empty() && !pieces.is_empty()) {
            return Err(wrong());
        }
        if !literal.is_empty() {
            pieces.push(PathPiece::Literal(literal.to_owned()));
        }
        let Some(behind) = behind else { break };
        let (name, behind) = behind.split_once('}').filter(|(name, _)| !name.is_empty()).ok_or_else(wrong)?;
        pieces.push(PathPiece::Name(name.to_owned()));
        rest = behind;
    }
    Ok(pieces)
}

/// Matches one segment. Each parameter captures up to the next literal, and the last captures the rest.
fn capture<'r>(pieces: &'r [PathPiece], segment: &'r str, found: &mut Vec<(&'r str, &'r str)>) -> Option<()> {
    let mut rest = segment;
    for (index, piece) in pieces.iter().enumerate() {
        match piece {
            PathPiece::Literal(text) => rest = rest.strip_prefix(text.as_str())?,
            PathPiece::Name(name) => {
                let end = match pieces.get(index + 1) {
                    Some(PathPiece::Literal(text)) if index + 2 == pieces.len() => {
                        rest.strip_suffix(text.as_str())?.len()
                    }
                    Some(PathPiece::Literal(text)) => rest.find(text.as_str())?,
                    _ => rest.len(),
                };
                let (value, behind) = rest.split_at_checked(end).filter(|(value, _)| !value.is_empty())?;
                found.push((name, value));
                rest = behind;
            }
        }
    }
    rest.is_empty().then_some(())
}

impl<T> PathTable<T> {
    /// Adds a path.
    pub(super) fn insert(&mut self, template: ApiPathTemplate, value: T) -> Result<(), String> {
        let mut at = 0;
        for segment in &template.segments {
            at = self.below(at, segment);
        }
        let Some(PathNode { templates, .. }) = self.nodes.get_mut(at) else { return Ok(()) };
        if templates.len() == ALIKE_MAX {
            return Err(format!("more than {ALIKE_MAX} paths differ only within segments"));
        }
        if let Some((other, _)) = templates.iter().find(|(other, _)| other.literals().eq(template.literals())) {
            return Err(format!("matches the same requests as {:?}", other.text));
        }
        let place = templates.partition_point(|(other, _)| other.literal_bytes() >= template.literal_bytes());
        templates.insert(place, (template, value));
        Ok(())
    }

    /// Finds or creates the child of node `at` for a segment. A segment with a parameter uses the `any` child.
    fn below(&mut self, at: usize, segment: &[PathPiece]) -> usize {
        let new = self.nodes.len();
        let Some(node) = self.nodes.get_mut(at) else { return at };
        let next = match segment {
            [] => *node.literals.entry(String::new()).or_insert(new),
            [PathPiece::Literal(text)] => *node.literals.entry(text.clone()).or_insert(new),
            _ => *node.any.get_or_insert(new),
        };
        if next == new {
            self.nodes.push(PathNode::default());
        }
        next
    }

    /// Finds a path's value and its parameter values. Literal segments take precedence over parameters, from left to
    /// right, with backtracking if no template matches. No node is visited twice.
    pub(super) fn find<'r>(&'r self, path: &'r str) -> Option<(&'r T, Vec<(&'r str, &'r str)>)> {
        let mut open = vec![(0, path.strip_prefix('/'))];
        while let Some((at, rest)) = open.pop() {
            let node = self.nodes.get(at)?;
            let Some(rest) = rest else {
                let found = node.templates.iter().find_map(|(template, value)| Some((value, template.captures(path)?)));
                if found.is_some() {
                    return found;
                }
                continue;
            };
            let (segment, behind) =
                rest.split_once('/').map_or((rest, None), |(segment, behind)| (segment, Some(behind)));
            // Push the literal child last, so that it is tried first.
            open.extend(node.any.filter(|_| !segment.is_empty()).map(|next| (next, behind)));
            open.extend(node.literals.get(segment).map(|next| (*next, behind)));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(table: &PathTable<usize>, path: &str) -> String {
        table.find(path).map_or("nothing".to_owned(), |(value, captures)| {
            captures.iter().fold(value.to_string(), |text, (name, value)| format!("{text} {name}={value}"))
        })
    }

    #[test]
    fn the_most_specific_path_is_found_with_its_parameters() {
        let mut table = PathTable::default();
        let texts = [
            "/",
            "/a/{id}",
            "/a/{id}:cancel",
            "/a/new",
            "/{x}/b",
            "/f/{name}.{ext}",
            "/f/v{n}",
            "/a/{id}/",
            "/c/{x}-{y}-z/d",
            "/g/{name}.{ext}",
            "/{x}/{y}",
        ];
        for (value, text) in texts.iter().enumerate() {
            table.insert(ApiPathTemplate::new(text).unwrap(), value).unwrap();
        }
        for (path, expected) in [
            ("/", "0"),
            ("/a/7", "1 id=7"),
            ("/a/7:cancel", "2 id=7"),
            ("/a/:cancel", "1 id=:cancel"),
            ("/a/new", "3"),
            ("/q/b", "4 x=q"),
            ("/f/a.tar.gz", "5 name=a ext=tar.gz"),
            ("/f/v2", "6 n=2"),
            ("/f/x", "10 x=f y=x"),
            ("/g/a.b", "9 name=a ext=b"),
            ("/g/a", "10 x=g y=a"),
            ("/g/", "nothing"),
            ("/a/7/", "7 id=7"),
            ("/c/1-2-z/d", "8 x=1 y=2"),
            ("/c/1-2-y/d", "nothing"),
            ("/a", "nothing"),
            ("/a/7/8", "nothing"),
        ] {
            assert_eq!(found(&table, path), expected, "{path}");
        }
        let twice = table.insert(ApiPathTemplate::new("/a/{other}").unwrap(), 11).unwrap_err();
        assert!(twice.contains("/a/{id}"), "{twice}");
        for text in ["a", "/{a}{b}", "/{a", "/a}", "/{}", "/é", "/a?b"] {
            assert!(ApiPathTemplate::new(text).is_err(), "{text}");
        }
    }
}
