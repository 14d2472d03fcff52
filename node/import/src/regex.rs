//! Translates regular expressions for paths into patterns. Quorate routes by whole segments and has no regular
//! expressions. Most real expressions need no more than that (`^/users/\d+/orders`), and become patterns that match at
//! least the same paths. An expression has no equivalent if its patterns would match fewer paths, or all paths.

use crate::path::{self, PathRule};
use std::collections::BTreeSet;

/// Maximum patterns per expression.
const PATTERNS_MAX: usize = 64;
/// Maximum length of an expression.
const LENGTH_MAX: usize = 1024;
/// Maximum nesting of groups, which bounds stack use.
const DEPTH_MAX: usize = 8;

/// The patterns for one expression.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegexPaths {
    pub patterns: Vec<RegexPath>,
    /// Whether the patterns match more paths than the expression, such as any segment where it required digits.
    pub is_wider: bool,
}

/// One of the patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegexPath {
    pub pattern: String,
    /// The value of each capture group in a rewrite: `{p1}`, `{rest}` or literal text.
    groups: Vec<String>,
}

/// One element of a parsed expression.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RegexPiece {
    Text(String),
    /// A wildcard within one segment. Holds the capture group's index, if it is a group.
    Within(Option<usize>),
    /// A wildcard that can match across slashes.
    Across(Option<usize>),
    /// `$`
    End,
    /// A choice of literals. A `None` option stands for the end of the path.
    OneOf(Option<usize>, Vec<Option<String>>),
}

/// Translates an expression that is anchored at the start of the path. `None` if it has no equivalent.
pub fn translate(expression: &str) -> Option<RegexPaths> {
    translate_with(expression, false)
}

/// With `is_narrow`, a wildcard in the middle of a path matches one segment, even if it could match across slashes.
fn translate_with(expression: &str, is_narrow: bool) -> Option<RegexPaths> {
    if expression.len() > LENGTH_MAX {
        return None;
    }
    let mut found = RegexPaths::default();
    for alternative in top_level_alternatives(expression) {
        let rest = alternative.strip_prefix('^').unwrap_or(alternative);
        let mut reader = RegexReader { rest, groups: 0, depth: 0, is_wider: false };
        let pieces = reader.pieces()?;
        found.is_wider |= reader.is_wider;
        for choice in choices(&pieces, reader.groups)? {
            let choice = if is_narrow { choice.narrowed() } else { choice };
            let of_choice = choice.patterns(&mut found.is_wider)?;
            found.patterns.extend(of_choice);
        }
        if found.patterns.len() > PATTERNS_MAX {
            return None;
        }
    }
    let mut shapes = BTreeSet::new();
    found.patterns.retain(|path| shapes.insert(path::shape(&path.pattern)));
    Some(found)
}

/// Rewrites the upstream path for the paths that an expression matches. Returns false if there is no equivalent.
pub fn rewrite(rules: &mut Vec<PathRule>, expression: &str, replacement: &str) -> bool {
    let moved = with_slash_outside(expression, replacement);
    let (expression, replacement) =
        moved.as_ref().map_or((expression, replacement), |(one, other)| (one.as_str(), other.as_str()));
    let shapes: BTreeSet<String> = rules.iter().map(|rule| path::shape(&rule.pattern)).collect();
    // On a route for `/orders/{id}/details`, the wildcard in `^/orders/(.*)/details$` can only match one segment.
    let has_all = |found: &RegexPaths| found.patterns.iter().all(|one| shapes.contains(&path::shape(&one.pattern)));
    let found = translate(expression).or_else(|| translate_with(expression, true).filter(has_all));
    let found = found.filter(|_| expression.starts_with('^')).unwrap_or_default();
    if found.patterns.is_empty() {
        return false;
    }
    // `^/auth(.*)` to `$1` leaves no path for `/auth` itself, which matters only if the route has that path.
    let is_used = |one: &&RegexPath| rules.iter().any(|rule| path::intersection(&rule.pattern, &one.pattern).is_some());
    let filled: Option<Vec<(String, String)>> = found
        .patterns
        .iter()
        .filter(is_used)
        .map(|path| Some((path.pattern.clone(), path.fill(replacement)?)))
        .collect();
    let Some(filled) = filled else { return false };
    for (pattern, target) in filled {
        let new = path::exact(&pattern, Some(&target));
        if let Some(rule) = rules.iter_mut().find(|rule| path::shape(&rule.pattern) == path::shape(&pattern)) {
            *rule = new;
        } else if let Some(wider) = rules.iter().position(|rule| path::covers(&rule.pattern, &pattern)) {
            // Both have the rank of the route's path, so the first wins.
            rules.insert(wider, new);
        }
        // The expression may match more than the route: `^/(.*)` on a route for `/orders`.
        for rule in rules.iter_mut().filter(|rule| rule.rewrite.is_none() && path::covers(&pattern, &rule.pattern)) {
            *rule = path::exact(&rule.pattern, Some(&narrowed(&pattern, &target, &rule.target())));
        }
    }
    true
}

/// Turns `^/api(/.*)` and `$1` into `^/api/(.*)` and `/$1`, because a parameter cannot hold the slash before it.
fn with_slash_outside(expression: &str, replacement: &str) -> Option<(String, String)> {
    let start = expression.trim_end_matches('$').strip_suffix("(/.*)").filter(|start| !start.contains('|'))?;
    let expression = format!("{start}/(.*)");
    let group = translate(&expression)?.patterns.first()?.groups.len();
    Some((expression, replacement.replace(&format!("${group}"), &format!("/${group}"))))
}

/// Replaces the parameters of `pattern` in `target` by the segments of `path` that they match.
fn narrowed(pattern: &str, target: &str, path: &str) -> String {
    let matched: Vec<(&str, &str)> = pattern.split('/').zip(path.splitn(pattern.split('/').count(), '/')).collect();
    let filled = target.split('/').map(|segment| {
        let parameter = matched.iter().find(|(name, _)| name.starts_with('{') && name.replace("{*", "{") == segment);
        parameter.map_or(segment, |(_, value)| value)
    });
    filled.collect::<Vec<_>>().join("/")
}

impl RegexPath {
    /// Expands the `$1` references in a replacement into an upstream path. `None` if a group is not a whole segment.
    pub fn fill(&self, replacement: &str) -> Option<String> {
        if replacement.len() > LENGTH_MAX {
            return None;
        }
        let mut path = String::new();
        let mut rest = replacement;
        while let Some((before, after)) = rest.split_once('$') {
            path.push_str(before);
            let digits = after.len() - after.trim_start_matches(|letter: char| letter.is_ascii_digit()).len();
            let (number, after) = after.split_at_checked(digits.min(1))?;
            let group = number.parse::<usize>().ok()?.checked_sub(1)?;
            path.push_str(self.groups.get(group)?);
            rest = after;
        }
        path.push_str(rest);
        let path = path.split('?').next().unwrap_or_default().replace("//", "/");
        let whole = path.split('/').all(|segment| {
            !segment.contains('{')
                || (segment.starts_with('{') && segment.ends_with('}') && segment.matches('{').count() == 1)
        });
        (path.starts_with('/') && whole).then_some(path)
    }
}

/// Splits at each `|` outside groups and character classes.
fn top_level_alternatives(expression: &str) -> Vec<&str> {
    let (mut found, mut start, mut depth, mut in_class, mut is_escaped) = (Vec::new(), 0, 0_u32, false, false);
    for (at, letter) in expression.char_indices() {
        if std::mem::take(&mut is_escaped) {
            continue;
        }
        match letter {
            '\\' => is_escaped = true,
            '[' if !in_class => in_class = true,
            ']' => in_class = false,
            '(' if !in_class => depth += 1,
            ')' if !in_class => depth = depth.saturating_sub(1),
            '|' if !in_class && depth == 0 => {
                found.extend(expression.get(start..at));
                start = at + 1;
            }
            _ => {}
        }
    }
    found.extend(expression.get(start..));
    found
}

struct RegexReader<'a> {
    rest: &'a str,
    groups: usize,
    depth: usize,
    is_wider: bool,
}

impl RegexReader<'_> {
    fn pieces(&mut self) -> Option<Vec<RegexPiece>> {
        if self.depth > DEPTH_MAX {
            return None;
        }
        let mut pieces = Vec::new();
        while let Some(letter) = self.next() {
            let piece = match letter {
                '$' => RegexPiece::End,
                '^' | '*' | '+' | '?' | '{' | ')' => return None,
                '[' => self.class()?,
                '(' => self.group()?,
                // A dot without a quantifier is almost always meant literally.
                '.' if !self.rest.starts_with(['*', '+', '{', '?']) => RegexPiece::Text(".".to_owned()),
                '.' => RegexPiece::Across(None),
                '\\' => match self.next()? {
                    'd' | 'w' => {
                        self.is_wider = true;
                        RegexPiece::Within(None)
                    }
                    'S' | 'D' | 'W' => RegexPiece::Across(None),
                    plain if !plain.is_ascii_alphanumeric() => RegexPiece::Text(plain.to_string()),
                    _ => return None,
                },
                plain => RegexPiece::Text(plain.to_string()),
            };
            pieces.push(self.repeated(piece)?);
        }
        Some(pieces)
    }

    fn next(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let letter = letters.next()?;
        self.rest = letters.as_str();
        Some(letter)
    }

    /// Parses a character class such as `[^/]` or `[0-9a-f-]`.
    fn class(&mut self) -> Option<RegexPiece> {
        let is_negated = self.rest.starts_with('^');
        let inside = self.rest.strip_prefix('^').unwrap_or(self.rest);
        let mut is_escaped = false;
        let end = inside.char_indices().position(|(at, letter)| {
            let ends = letter == ']' && at > 0 && !is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            ends
        })?;
        let end = inside.char_indices().nth(end)?.0;
        let (class, rest) = inside.split_at_checked(end)?;
        self.rest = rest.get(1..)?;
        self.is_wider |= !is_negated || class != "/";
        let holds_slash = class.contains('/') || class.contains("+-") || class.contains("!-");
        Some(if holds_slash == is_negated { RegexPiece::Within(None) } else { RegexPiece::Across(None) })
    }

    /// Parses a group `(…)`, including the `(?…)` forms.
    fn group(&mut self) -> Option<RegexPiece> {
        let mut depth = 1_u32;
        let (mut is_escaped, mut in_class) = (false, false);
        let end = self.rest.char_indices().find_map(|(at, letter)| {
            if std::mem::take(&mut is_escaped) {
                return None;
            }
            match letter {
                '\\' => is_escaped = true,
                '[' => in_class = true,
                ']' => in_class = false,
                '(' if !in_class => depth += 1,
                ')' if !in_class => depth -= 1,
                _ => {}
            }
            (depth == 0).then_some(at)
        })?;
        let (inside, rest) = self.rest.split_at_checked(end)?;
        self.rest = rest.get(1..)?;
        let mut number = None;
        let inside = match inside.strip_prefix('?') {
            None => {
                number = Some(self.groups);
                inside
            }
            Some(special) => match special.strip_prefix(':') {
                Some(inside) => inside,
                // Named groups: `(?<name>…)` and `(?P<name>…)`. Other forms, such as look-around, are unsupported.
                None => {
                    let named = special.strip_prefix('P').unwrap_or(special).strip_prefix('<')?;
                    number = Some(self.groups);
                    named.split_once('>').filter(|(name, _)| !name.starts_with(['=', '!']))?.1
                }
            },
        };
        self.groups += usize::from(number.is_some());
        let mut options = Vec::new();
        for option in top_level_alternatives(inside) {
            // Nested groups are counted, but a rewrite cannot refer to them.
            let mut reader = RegexReader { rest: option, groups: self.groups, depth: self.depth + 1, is_wider: false };
            let pieces = reader.pieces()?;
            self.groups = reader.groups;
            self.is_wider |= reader.is_wider;
            match pieces.as_slice() {
                [RegexPiece::End] => options.push(None),
                pieces if pieces.iter().all(|piece| matches!(piece, RegexPiece::Text(_))) => {
                    let texts = pieces.iter().filter_map(|piece| {
                        if let RegexPiece::Text(text) = piece { Some(text.as_str()) } else { None }
                    });
                    options.push(Some(texts.collect()));
                }
                [RegexPiece::Within(_)] => return (!inside.contains('|')).then_some(RegexPiece::Within(number)),
                [RegexPiece::Across(_)] => return (!inside.contains('|')).then_some(RegexPiece::Across(number)),
                // `(/.*)?` matches everything below the path.
                [RegexPiece::Text(slash), RegexPiece::Across(_)] if slash == "/" && self.rest.starts_with('?') => {
                    return Some(RegexPiece::Across(number));
                }
                pieces
                    if pieces.iter().all(|piece| match piece {
                        RegexPiece::Text(text) => !text.contains('/'),
                        piece => matches!(piece, RegexPiece::Within(_)),
                    }) =>
                {
                    self.is_wider = true;
                    return Some(RegexPiece::Within(number));
                }
                _ => return None,
            }
        }
        Some(RegexPiece::OneOf(number, options))
    }

    /// Applies the quantifier that follows a piece, if any.
    fn repeated(&mut self, piece: RegexPiece) -> Option<RegexPiece> {
        let quantifier = match self.rest.chars().next() {
            Some(sign @ ('*' | '+' | '?')) => {
                self.next();
                sign
            }
            Some('{') => {
                self.rest = self.rest.split_once('}')?.1;
                self.is_wider = true;
                '+'
            }
            _ => return Some(piece),
        };
        // Lazy and possessive quantifiers match the same paths.
        self.rest = self.rest.strip_prefix(['?', '+']).unwrap_or(self.rest);
        match (piece, quantifier) {
            (RegexPiece::Text(text), '?') => Some(RegexPiece::OneOf(None, vec![Some(text), Some(String::new())])),
            (RegexPiece::OneOf(group, mut options), '?') => {
                options.push(Some(String::new()));
                Some(RegexPiece::OneOf(group, options))
            }
            (piece @ (RegexPiece::Within(_) | RegexPiece::Across(_)), _) => Some(piece),
            (RegexPiece::Text(text), _) if text != "/" => {
                self.is_wider = true;
                Some(RegexPiece::Within(None))
            }
            _ => None,
        }
    }
}

/// An expression with all its choices resolved.
struct RegexBranch {
    pieces: Vec<RegexPiece>,
    groups: Vec<String>,
}

/// Expands the choices into every combination.
fn choices(pieces: &[RegexPiece], groups: usize) -> Option<Vec<RegexBranch>> {
    let mut found = vec![RegexBranch { pieces: Vec::new(), groups: vec![String::new(); groups] }];
    for piece in pieces {
        let RegexPiece::OneOf(group, options) = piece else {
            found.iter_mut().for_each(|choice| choice.pieces.push(piece.clone()));
            continue;
        };
        let mut next = Vec::new();
        for choice in &found {
            for option in options {
                let (mut pieces, mut groups) = (choice.pieces.clone(), choice.groups.clone());
                pieces.push(option.clone().map_or(RegexPiece::End, RegexPiece::Text));
                if let Some(value) = group.and_then(|group| groups.get_mut(group)) {
                    *value = option.clone().unwrap_or_default();
                }
                next.push(RegexBranch { pieces, groups });
            }
        }
        if next.len() > PATTERNS_MAX {
            return None;
        }
        found = next;
    }
    Some(found)
}

impl RegexBranch {
    fn narrowed(mut self) -> Self {
        let last = self.pieces.iter().rposition(|piece| *piece != RegexPiece::End).unwrap_or_default();
        for piece in self.pieces.iter_mut().take(last) {
            if let RegexPiece::Across(group) = piece {
                *piece = RegexPiece::Within(*group);
            }
        }
        self
    }

    /// Builds one pattern, or two if the path may continue: the path itself and everything below it.
    fn patterns(mut self, is_wider: &mut bool) -> Option<Vec<RegexPath>> {
        let end = self.pieces.iter().position(|piece| *piece == RegexPiece::End);
        let mut is_open = end.is_none();
        self.pieces.truncate(end.unwrap_or(self.pieces.len()));
        // A wildcard that matches across slashes is only supported at the end of the path.
        let mut rest = None;
        if let Some(at) = self.pieces.iter().position(|piece| matches!(piece, RegexPiece::Across(_))) {
            if at + 1 < self.pieces.len() {
                return None;
            }
            if let Some(RegexPiece::Across(group)) = self.pieces.pop() {
                rest = group;
            }
            is_open = true;
        }
        let mut segments: Vec<(String, Vec<Option<usize>>)> = vec![(String::new(), Vec::new())];
        for piece in self.pieces {
            let segment = segments.last_mut()?;
            match piece {
                RegexPiece::Within(group) => segment.1.push(group),
                RegexPiece::Text(text) => {
                    for (index, part) in text.split('/').enumerate() {
                        if index > 0 {
                            segments.push((String::new(), Vec::new()));
                        }
                        segments.last_mut()?.0.push_str(part);
                    }
                }
                RegexPiece::Across(_) | RegexPiece::End | RegexPiece::OneOf(..) => return None,
            }
        }
        // The first entry is the text before the first slash, which must be empty.
        if segments.len() < 2 || segments.first().is_some_and(|first| !first.0.is_empty() || !first.1.is_empty()) {
            return None;
        }
        let mut pattern = String::new();
        for (place, (text, within)) in segments.iter().enumerate().skip(1) {
            pattern.push('/');
            if within.is_empty() {
                pattern.push_str(text);
                continue;
            }
            pattern.push_str(&format!("{{p{place}}}"));
            match within.as_slice() {
                [Some(group)] if text.is_empty() => *self.groups.get_mut(*group)? = format!("{{p{place}}}"),
                [None] if text.is_empty() => {}
                _ => {
                    *is_wider = true;
                    // A rewrite cannot refer to part of a segment. `fill` rejects any path that contains this marker.
                    for group in within.iter().flatten() {
                        *self.groups.get_mut(*group)? = "{".to_owned();
                    }
                }
            }
        }
        let mut rule = |pattern: String, value: &str| {
            if let Some(group) = rest.and_then(|group| self.groups.get_mut(group)) {
                value.clone_into(group);
            }
            RegexPath { pattern, groups: self.groups.clone() }
        };
        Some(match (is_open, pattern.ends_with('/')) {
            (false, _) => vec![rule(pattern, "")],
            (true, true) => vec![rule(format!("{pattern}{{*rest}}"), "{rest}")],
            (true, false) => vec![rule(pattern.clone(), ""), rule(format!("{pattern}/{{*rest}}"), "/{rest}")],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn patterns(expression: &str) -> String {
        let Some(found) = translate(expression) else { return "none".to_owned() };
        let list: Vec<&str> = found.patterns.iter().map(|path| path.pattern.as_str()).collect();
        format!("{}{}", if found.is_wider { "wider: " } else { "" }, list.join(" "))
    }

    #[test]
    fn common_expressions_become_path_patterns() {
        for (expression, expected) in [
            ("^/api", "/api /api/{*rest}"),
            ("^/api/", "/api/{*rest}"),
            ("^/api$", "/api"),
            ("^/api/?$", "/api/ /api"),
            ("^/api/(.*)$", "/api/{*rest}"),
            ("/api(/|$)(.*)", "/api/{*rest} /api"),
            ("^/api(/.*)?$", "/api /api/{*rest}"),
            (r"^/users/(\d+)/orders$", "wider: /users/{p2}/orders"),
            (r"^/users/[0-9]+", "wider: /users/{p2} /users/{p2}/{*rest}"),
            (r"^/v\d+/", "wider: /{p1}/{*rest}"),
            ("^/[^/]+/edit$", "/{p1}/edit"),
            ("^/(api|auth)/", "/api/{*rest} /auth/{*rest}"),
            ("^/(?:a/b|c)$", "/a/b /c"),
            ("^/a$|^/b$", "/a /b"),
            (r"^/robots\.txt$", "/robots.txt"),
            ("^/(?<id>[a-z-]{2,36})$", "wider: /{p1}"),
            ("^/status.html$", "/status.html"),
        ] {
            assert_eq!(patterns(expression), expected, "{expression}");
        }
    }

    #[test]
    fn expressions_without_an_equivalent_pattern_are_not_translated() {
        for expression in [
            r"\.php$",
            r"^/.*\.php$",
            "^/(.*)/edit$",
            "api",
            "^/(?!admin)",
            "^/a[",
            "^/a(",
            r"^/\bx",
            "",
            "^",
            "^/(a|b",
            "^/+",
            r"^/a\",
            "*",
            "^/a{2",
        ] {
            assert_eq!(patterns(expression), "none", "{expression}");
        }
    }

    #[test]
    fn capture_groups_are_substituted() {
        let fill = |expression: &str, replacement: &str| {
            let found = translate(expression).unwrap();
            found.patterns.iter().map(|path| path.fill(replacement).unwrap_or_default()).collect::<Vec<_>>()
        };
        assert_eq!(fill("^/api/(.*)$", "/$1"), ["/{rest}"]);
        assert_eq!(fill("^/api(/|$)(.*)", "/$2"), ["/{rest}", "/"]);
        assert_eq!(fill("^/api(/.*)?$", "/v2$1"), ["/v2", "/v2/{rest}"]);
        assert_eq!(fill(r"^/u/(\d+)/(\w+)$", "/$2/$1"), ["/{p3}/{p2}"]);
        assert_eq!(fill("^/(a|b)/x$", "/in-$1"), ["/in-a", "/in-b"]);
        assert_eq!(fill(r"^/u/(\d+)$", "/user-$1"), [""], "a part of a segment");
        assert_eq!(fill(r"^/u/v(\d+)$", "/$1"), [""], "a part of a segment");
        assert_eq!(fill(r"^/u/(\d+)$", "/$2"), [""], "no such group");
    }

    #[test]
    fn an_inner_wildcard_is_one_segment_if_the_route_has_that_shape() {
        let mut rules = vec![path::exact("/orders/{id}/details", None)];
        assert!(rewrite(&mut rules, "^/orders/(.*)/details$", "/details/$1"));
        assert_eq!(rules, [path::exact("/orders/{p2}/details", Some("/details/{p2}"))]);
        assert!(!rewrite(&mut path::below("/", None), "^/orders/(.*)/details$", "/details/$1"));
    }

    proptest! {
        #[test]
        fn arbitrary_text_yields_absolute_patterns_or_none(text in r"[\^/a.\[\]()|?*+$\\d{},:<>é-]{0,24}") {
            if let Some(found) = translate(&text) {
                prop_assert!(found.patterns.iter().all(|path| path.pattern.starts_with('/')));
                found.patterns.iter().for_each(|path| drop(path.fill("/x/$1/$2")));
            }
        }
    }
}
