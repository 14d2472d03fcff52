//! Reads the regular expressions of all gateways, which search a text: without `^` or `$`, anything may come before
//! or after the match. An expression for paths becomes a list of [`PathMap`], in the order in which it prefers them.

use super::{
    language::TextSet,
    paths::{PathMap, PathPart, PathTarget, TargetPiece},
};
use crate::{budget::ImportBudget, path::PathRule};
use regex_syntax::{
    ParserBuilder,
    hir::{Hir, HirKind, Look},
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum length of an expression.
const LENGTH_MAX: usize = 1024;
/// Maximum nesting of an expression, which bounds stack use.
const DEPTH_MAX: u32 = 100;
/// Maximum alternatives that an expression is split into.
const BRANCHES_MAX: usize = 64;
/// The group that holds the path after the match.
const TAIL: u32 = u32::MAX;

/// A parsed regular expression.
#[derive(Debug)]
pub struct SearchExpression(Hir);

/// What a replacement replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementStyle {
    /// nginx replaces the whole path, and its references have one digit.
    WholePath,
    /// Go replaces only the match, and its references extend over all following letters and digits.
    Match,
    /// APISIX replaces only the first match, and its references are numbers.
    FirstMatch,
}

/// Where a match from the start of a path ends in its pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MatchEnd {
    /// Whether `{*rest}` follows the match.
    pub has_remainder: bool,
    /// Whether the match may end inside the last parameter before any remainder.
    pub is_in_parameter: bool,
}

/// An element of one alternative.
#[derive(Clone, Debug, PartialEq, Eq)]
enum BranchToken {
    Byte(u8),
    /// The flag says whether it matches as much as it can.
    Wild(TextSet, bool),
    Open(u32),
    Close(u32),
    /// There are groups inside a wildcard.
    HiddenGroups,
    Start,
    End,
}

type Branch = Vec<BranchToken>;

/// Which alternatives get a branch of their own. Those with anchors always do.
#[derive(Clone, Copy, Default)]
struct BranchSplitting {
    at_literal_start: bool,
    at_groups: bool,
    at_slashes: bool,
}

enum ReplacementPiece {
    Byte(u8),
    Group(u32),
}

impl SearchExpression {
    /// `None` if the expression is too long, or uses a feature such as a back reference.
    pub fn new(text: &str, ignores_case: bool) -> Option<Self> {
        if text.len() > LENGTH_MAX {
            return None;
        }
        let mut parser = ParserBuilder::new();
        parser.unicode(false).utf8(false).dot_matches_new_line(true).nest_limit(DEPTH_MAX);
        let text = without_lookahead(text).unwrap_or_else(|| text.to_owned());
        let hir = parser.case_insensitive(ignores_case).build().parse(&text).ok()?;
        let is_anchor = |look| matches!(look, Look::Start | Look::End);
        hir.properties().look_set().iter().all(is_anchor).then_some(Self(hir))
    }

    /// The texts in which the expression finds a match.
    pub fn texts(&self) -> Option<TextSet> {
        let branches = self.branches(BranchSplitting::default())?;
        Some(TextSet::either(branches.iter().filter_map(|branch| {
            let (tokens, has_start, has_end) = anchored(branch)?;
            let ends = [has_start, has_end].map(|is_anchored| (!is_anchored).then(TextSet::any));
            let [before, after] = ends;
            Some(TextSet::sequence(before.into_iter().chain([texts_of(&tokens)]).chain(after)))
        })))
    }

    /// The paths in which the expression finds a match. They are not rewritten.
    pub fn paths(&self, budget: &ImportBudget) -> Option<Vec<PathMap>> {
        let mut found = Vec::new();
        for branch in self.shortest_branches(false)? {
            let Some((mut tokens, has_start, has_end)) = anchored(&branch) else { continue };
            tokens.splice(0..0, (!has_start).then(anything));
            tokens.extend((!has_end).then(anything));
            found.extend(shape(&tokens, false, budget)?.map(|(parts, _)| PathMap::new(parts, PathTarget::Same)));
        }
        Some(found)
    }

    /// The paths that begin with a match, as Kong reads an expression. A parameter that is a group has the group's name,
    /// or is called `g1`, `g2` and so on.
    pub fn beginnings(&self, budget: &ImportBudget) -> Option<Vec<(PathRule, MatchEnd)>> {
        let (mut names, mut found) = (BTreeMap::new(), Vec::new());
        group_names(&self.0, &mut names);
        for branch in self.branches(BranchSplitting { at_slashes: true, ..BranchSplitting::default() })? {
            let Some((mut tokens, _, has_end)) = anchored(&branch) else { continue };
            if !has_end && !tokens.iter().any(BranchToken::is_text) {
                tokens.push(BranchToken::Byte(b'/'));
            }
            let Some((mut parts, marks)) = shape(&tokens, true, budget)? else { continue };
            let is_greedy = !matches!(tokens.iter().rfind(|token| token.is_text()), Some(BranchToken::Wild(_, false)));
            let widen = |texts: &mut TextSet, tail| {
                let wider = TextSet::sequence([texts.clone(), tail]);
                let grows = !wider.is_within(texts, budget);
                if grows {
                    *texts = wider;
                }
                grows || !is_greedy
            };
            let rest = PathPart::Rest(TextSet::any());
            let (is_in_parameter, remainders) = match parts.last_mut()? {
                _ if has_end => (false, vec![Vec::new()]),
                PathPart::Byte(_) => (false, vec![vec![rest]]),
                PathPart::Segment(texts) => {
                    (widen(texts, TextSet::segment(0)), vec![Vec::new(), vec![PathPart::Byte(b'/'), rest]])
                }
                PathPart::Rest(texts) => (widen(texts, TextSet::any()), vec![Vec::new()]),
            };
            let name = |index: usize| {
                let spans = |group: &u32| {
                    marks.get(&(*group, true)) == Some(&index) && marks.get(&(*group, false)) == Some(&(index + 1))
                };
                let group = marks.keys().map(|(group, _)| *group).find(spans)?;
                let named = names.iter().find(|(_, own)| **own == group);
                Some(named.map_or_else(|| format!("g{group}"), |(name, _)| name.clone()))
            };
            for remainder in remainders {
                let end = MatchEnd { has_remainder: !remainder.is_empty(), is_in_parameter };
                let map = PathMap::new([parts.clone(), remainder].concat(), PathTarget::Same);
                found.extend(budget.spend(1, map.cost()).then(|| (map.rule(name), end)));
            }
        }
        Some(found)
    }

    /// The paths in which the expression finds a match, each with its replacement as the target.
    pub fn rewrites(&self, replacement: &str, style: ReplacementStyle, budget: &ImportBudget) -> Option<Vec<PathMap>> {
        let mut pieces = self.replacement(replacement, style);
        if let Some(pieces) = pieces.as_mut().filter(|_| style != ReplacementStyle::WholePath) {
            pieces.push(ReplacementPiece::Group(TAIL));
        }
        let has_groups = pieces.iter().flatten().any(|piece| matches!(piece, ReplacementPiece::Group(_)));
        let (mut found, mut elsewhere) = (Vec::new(), Vec::new());
        for branch in self.shortest_branches(has_groups)? {
            let Some((tokens, has_start, has_end)) = anchored(&branch) else { continue };
            let endings = if has_end { vec![tokens.clone()] } else { with_tails(&tokens, has_groups) };
            for ending in endings {
                // Go would replace further matches in the tail too.
                let repeats = style == ReplacementStyle::Match && !has_start && ending.len() > tokens.len();
                found.extend(rewritten(&ending, pieces.as_deref().filter(|_| !repeats), style, budget)?);
            }
            if !has_start {
                let tokens = [vec![anything()], tokens, (!has_end).then(anything).into_iter().collect()].concat();
                elsewhere.extend(rewritten(&tokens, pieces.as_deref().filter(|_| !has_groups), style, budget)?);
            }
        }
        // The match that begins first wins.
        found.extend(elsewhere);
        Some(found)
    }

    /// `None` if the replacement has a variable that is not a group, or an encoded slash.
    fn replacement(&self, text: &str, style: ReplacementStyle) -> Option<Vec<ReplacementPiece>> {
        if text.len() > LENGTH_MAX {
            return None;
        }
        let mut names = BTreeMap::new();
        group_names(&self.0, &mut names);
        let mut parts = text.split('$');
        let literal = |text: &str| Some(super::paths::decoded(text)?.into_iter().map(ReplacementPiece::Byte));
        let mut pieces: Vec<ReplacementPiece> = literal(parts.next()?)?.collect();
        for part in parts {
            let is_digit = style != ReplacementStyle::Match && part.starts_with(|one: char| one.is_ascii_digit());
            let end = part.find(|one: char| !one.is_ascii_alphanumeric() && one != '_').unwrap_or(part.len());
            let (name, rest) = match part.strip_prefix('{') {
                Some(braced) => braced.split_once('}')?,
                None => part.split_at_checked(if is_digit { 1 } else { end })?,
            };
            let group = name.parse::<u32>().ok().or_else(|| names.get(name).copied())?;
            if group == 0 || usize::try_from(group).ok()? > self.0.properties().explicit_captures_len() {
                return None;
            }
            pieces.push(ReplacementPiece::Group(group));
            pieces.extend(literal(rest)?);
        }
        Some(pieces)
    }

    /// Splits `^/(api|auth)/` into plain prefixes, unless that gives too many.
    fn shortest_branches(&self, at_groups: bool) -> Option<Vec<Branch>> {
        [true, false].into_iter().find_map(|at_literal_start| {
            self.branches(BranchSplitting { at_literal_start, at_groups, at_slashes: false })
        })
    }

    fn branches(&self, splitting: BranchSplitting) -> Option<Vec<Branch>> {
        expand(&self.0, Vec::new(), splitting)
    }
}

/// Replaces a final `(?!a|b)`, or `(?!a|b).*`, by an expression for the texts that begin with none of the literals.
fn without_lookahead(text: &str) -> Option<String> {
    fn beginning_with_none(literals: &[&str]) -> String {
        let firsts: BTreeSet<char> = literals.iter().filter_map(|literal| literal.chars().next()).collect();
        let escaped = |letter: &char| regex_syntax::escape(&letter.to_string());
        let mut options = format!("[^{}].*", firsts.iter().map(escaped).collect::<String>());
        for first in &firsts {
            let rests: Vec<&str> = literals.iter().filter_map(|literal| literal.strip_prefix(*first)).collect();
            if !rests.contains(&"") {
                options.push_str(&format!("|{}{}", escaped(first), beginning_with_none(&rests)));
            }
        }
        format!("(?:{options})?")
    }
    let (before, rest) = text.split_once("(?!")?;
    let (inside, after) = rest.split_once(')')?;
    let inside = inside.replace("\\.", "\0").replace("\\/", "/").replace("\\-", "-");
    let is_literal = inside.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_-|\0".contains(&byte));
    let inside = inside.replace('\0', ".");
    let literals: Vec<&str> = inside.split('|').collect();
    let fits = is_literal && !literals.contains(&"") && ["", ".*", ".*$"].contains(&after);
    fits.then(|| format!("{before}{}$", beginning_with_none(&literals)))
}

fn group_names(hir: &Hir, names: &mut BTreeMap<String, u32>) {
    if let HirKind::Capture(group) = hir.kind() {
        names.extend(group.name.as_deref().map(|name| (name.to_owned(), group.index)));
    }
    hir.kind().subs().iter().for_each(|inner| group_names(inner, names));
}

/// Appends an expression to a branch, and returns the branches that result.
fn expand(hir: &Hir, mut branch: Branch, splitting: BranchSplitting) -> Option<Vec<Branch>> {
    let has_groups = hir.properties().explicit_captures_len() > 0;
    let is_literal_start =
        || branch.contains(&BranchToken::Start) && !branch.iter().any(|token| matches!(token, BranchToken::Wild(..)));
    let splits = || {
        !hir.properties().look_set().is_empty()
            || (splitting.at_literal_start && is_literal_start())
            || (splitting.at_groups && has_groups)
            || (splitting.at_slashes && TextSet::of(hir).is_some_and(|texts| texts.uses(b'/')))
    };
    let found = match hir.kind() {
        HirKind::Concat(parts) => parts.iter().try_fold(vec![branch], |branches, part| {
            let next = branches.into_iter().map(|branch| expand(part, branch, splitting));
            Some(next.collect::<Option<Vec<_>>>()?.concat()).filter(|all| all.len() <= BRANCHES_MAX)
        })?,
        HirKind::Capture(group) => {
            branch.push(BranchToken::Open(group.index));
            let mut found = expand(&group.sub, branch, splitting)?;
            found.iter_mut().for_each(|branch| branch.push(BranchToken::Close(group.index)));
            found
        }
        HirKind::Alternation(options) if splits() => {
            options.iter().map(|option| expand(option, branch.clone(), splitting)).collect::<Option<Vec<_>>>()?.concat()
        }
        HirKind::Repetition(repeat) if repeat.min == 0 && repeat.max == Some(1) && splits() => {
            let mut found = expand(&repeat.sub, branch.clone(), splitting)?;
            found.insert(if repeat.greedy { found.len() } else { 0 }, branch);
            found
        }
        HirKind::Look(look) => {
            branch.push(if *look == Look::Start { BranchToken::Start } else { BranchToken::End });
            vec![branch]
        }
        kind => {
            let texts = TextSet::of(hir)?;
            let is_greedy = matches!(kind, HirKind::Repetition(repeat) if repeat.greedy);
            branch.extend(has_groups.then_some(BranchToken::HiddenGroups));
            match texts.only_text() {
                Some(text) => branch.extend(text.into_iter().map(BranchToken::Byte)),
                None => branch.push(BranchToken::Wild(texts, is_greedy)),
            }
            vec![branch]
        }
    };
    (found.len() <= BRANCHES_MAX).then_some(found)
}

/// Removes the anchors from a branch, and says which it had. `None` if it needs text outside them.
fn anchored(branch: &[BranchToken]) -> Option<(Branch, bool, bool)> {
    let start = branch.iter().rposition(|token| *token == BranchToken::Start);
    let end = branch.iter().position(|token| *token == BranchToken::End);
    let mut tokens = Vec::new();
    for (place, token) in branch.iter().enumerate() {
        let is_outside = start.is_some_and(|start| place < start) || end.is_some_and(|end| place > end);
        match token {
            BranchToken::Start | BranchToken::End => {}
            BranchToken::Wild(texts, _) if is_outside && texts.has_empty_text() => {}
            BranchToken::Wild(..) | BranchToken::Byte(_) if is_outside => return None,
            token => tokens.push(token.clone()),
        }
    }
    Some((tokens, start.is_some(), end.is_some()))
}

fn anything() -> BranchToken {
    BranchToken::Wild(TextSet::any(), true)
}

/// The ways in which a path can continue after a match that `$` does not end.
fn with_tails(tokens: &[BranchToken], has_groups: bool) -> Vec<Branch> {
    let with = |tail: &[BranchToken]| [tokens, &[BranchToken::Open(TAIL)], tail, &[BranchToken::Close(TAIL)]].concat();
    match tokens.iter().rfind(|token| token.is_text()) {
        Some(BranchToken::Wild(TextSet::Repeat(byte, _, None), true)) if byte.is_any_byte() => vec![tokens.to_vec()],
        // A final `(\d+)` is a whole segment if the path ends or a slash follows.
        Some(BranchToken::Wild(texts @ TextSet::Repeat(_, least, None), true)) if has_groups && !texts.uses(b'/') => {
            let mut found = vec![tokens.to_vec(), with(&[BranchToken::Byte(b'/'), anything()])];
            found.extend((*texts != TextSet::segment(*least)).then(|| with(&[anything()])));
            found
        }
        _ => vec![with(&[anything()])],
    }
}

fn texts_of(tokens: &[BranchToken]) -> TextSet {
    TextSet::sequence(tokens.iter().filter_map(|token| match token {
        BranchToken::Byte(byte) => Some(TextSet::literal(&[*byte])),
        BranchToken::Wild(texts, _) => Some(texts.clone()),
        _ => None,
    }))
}

/// A branch with a replacement. It gets parameters for single segments only if its groups need them. The outer `None`
/// means that the branch is too complex, and the inner one that it matches no path.
fn rewritten(
    tokens: &[BranchToken],
    pieces: Option<&[ReplacementPiece]>,
    style: ReplacementStyle,
    budget: &ImportBudget,
) -> Option<Option<PathMap>> {
    let mut unknown = None;
    // APISIX's routes have such parameters themselves.
    let prefers_parameters = style == ReplacementStyle::FirstMatch;
    for has_parameters in [prefers_parameters, !prefers_parameters] {
        let Some((parts, marks)) = shape(tokens, has_parameters, budget)? else { return Some(None) };
        let target = |piece: &ReplacementPiece| match piece {
            ReplacementPiece::Byte(byte) => Some(vec![TargetPiece::Byte(*byte)]),
            ReplacementPiece::Group(group) if tokens.contains(&BranchToken::Open(*group)) => {
                Some(TargetPiece::of(&parts, *marks.get(&(*group, true))?..*marks.get(&(*group, false))?))
            }
            // The group is in another branch.
            ReplacementPiece::Group(group) => {
                (*group == TAIL || !tokens.contains(&BranchToken::HiddenGroups)).then(Vec::new)
            }
        };
        match pieces.and_then(|pieces| pieces.iter().map(target).collect::<Option<Vec<_>>>()) {
            Some(target) => return Some(Some(PathMap::new(parts, PathTarget::Pieces(target.concat())))),
            None => unknown = unknown.or(Some(parts)),
        }
    }
    Some(unknown.map(|parts| PathMap::new(parts, PathTarget::Unknown)))
}

/// The parts of a path, and the index at which each group begins (`true`) or ends, unless that is inside a part.
type MarkedParts = (Vec<PathPart>, BTreeMap<(u32, bool), usize>);

/// Turns a branch into a pattern. The two `None` mean the same as for [`rewritten`].
fn shape(tokens: &[BranchToken], has_parameters: bool, budget: &ImportBudget) -> Option<Option<MarkedParts>> {
    let (mut parts, mut marks) = (Vec::new(), BTreeMap::new());
    let mut left = tokens;
    while let Some((token, after)) = left.split_first() {
        let mut taken = 1;
        match token {
            BranchToken::Open(group) => drop(marks.insert((*group, true), parts.len())),
            BranchToken::Close(group) => drop(marks.insert((*group, false), parts.len())),
            BranchToken::Byte(_) | BranchToken::Wild(..) => {
                let slash = left.iter().position(|token| *token == BranchToken::Byte(b'/')).unwrap_or(left.len());
                let through = |end: usize| left.iter().take(end).rposition(BranchToken::is_text).map_or(0, |at| at + 1);
                let begins_segment = has_parameters && parts.last() == Some(&PathPart::Byte(b'/'));
                let segment = begins_segment.then(|| texts_of(left.get(..slash).unwrap_or_default()));
                let is_parameter =
                    |one: &TextSet| one.only_text().is_none() && !one.uses(b'/') && !one.has_empty_text();
                match (token, segment.filter(is_parameter)) {
                    (_, Some(segment)) => {
                        parts.push(PathPart::Segment(segment));
                        taken = through(slash);
                    }
                    (BranchToken::Byte(byte), None) => parts.push(PathPart::Byte(*byte)),
                    _ if parts.is_empty() => {
                        parts.extend([PathPart::Byte(b'/'), PathPart::Rest(texts_of(left).after(b"/", budget)?)]);
                        taken = through(left.len());
                    }
                    _ => {
                        parts.push(PathPart::Rest(texts_of(left)));
                        taken = through(left.len());
                    }
                }
            }
            BranchToken::HiddenGroups | BranchToken::Start | BranchToken::End => {}
        }
        left = after.get(taken - 1..)?;
    }
    let is_empty = matches!(parts.last(), Some(PathPart::Rest(rest)) if !rest.overlaps(&TextSet::any(), budget));
    Some((parts.first() == Some(&PathPart::Byte(b'/')) && !is_empty).then_some((parts, marks)))
}

impl BranchToken {
    const fn is_text(&self) -> bool {
        matches!(self, Self::Byte(_) | Self::Wild(..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shown(maps: Option<Vec<PathMap>>) -> String {
        let one = |map: &PathMap| {
            let tests = map.tests().into_iter().map(|(name, texts)| format!(" {name}={}", texts.expression()));
            let target = map.template().unwrap_or_else(|| "?".to_owned());
            let target = if map.is_unchanged() { String::new() } else { format!(" -> {target}") };
            format!("{}{}{target}", map.pattern(), tests.collect::<String>())
        };
        maps.map_or_else(|| "none".to_owned(), |maps| maps.iter().map(one).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn expressions_become_prefixes_with_conditions() {
        for (expression, expected) in [
            ("^/api", "/api{*rest}"),
            ("^/api/?$", "/api/, /api"),
            ("^/api(/.*)?$", "/api/{*rest}, /api"),
            ("^/(api|shop)/", "/api/{*rest}, /shop/{*rest}"),
            (r"^/users/\d+/orders$", "/users/{*rest} rest=[0-9]+/orders"),
            (r"\.(php|asp)$", r"/{*rest} rest=.*\.(asp|php)"),
            ("(?i)^/admin", "/{*rest} rest=(?i)admin.*"),
            ("^/a(?!bc)", "/a{*rest} rest=[^b].*, /ab{*rest} rest=[^c].*, /ab, /a"),
            ("^api", ""),
            (r"^/\bx", "none"),
            (r"^/(a)\1", "none"),
            ("^/a(", "none"),
        ] {
            let paths = SearchExpression::new(expression, false).and_then(|one| one.paths(&ImportBudget::default()));
            assert_eq!(shown(paths), expected, "{expression}");
        }
    }

    #[test]
    fn groups_become_parameters() {
        use ReplacementStyle::{Match, WholePath};
        for (expression, replacement, style, expected) in [
            ("^/api/(.*)", "/v2/$1", WholePath, "/api/{*rest} -> /v2/{rest}"),
            ("^/api(.*)$", "/v2$1", WholePath, "/api{*rest} -> /v2{*rest}"),
            ("^(.*)$", "/v2$1", WholePath, "/{*rest} -> /v2/{rest}"),
            (r"^/u/(\d+)/x$", "/users/$1", WholePath, "/u/{p1}/x p1=[0-9]+ -> /users/{p1}"),
            ("^/old", "/new", WholePath, "/old{*rest} -> /new"),
            ("^/old", "/new", Match, "/old{*rest} -> /new{*rest}"),
            ("^/(?P<all>.*)", "/a/${all}", Match, "/{*rest} -> /a/{rest}"),
            (r"^/(.*)\.html$", "/$1", WholePath, r"/{*rest} rest=.*\.html -> ?"),
            ("^/a$", "/$host", WholePath, "/a -> ?"),
        ] {
            let parsed = SearchExpression::new(expression, false).unwrap();
            assert_eq!(shown(parsed.rewrites(replacement, style, &ImportBudget::default())), expected, "{expression}");
        }
    }

    #[test]
    fn beginnings_have_a_named_parameter_for_each_segment() {
        for (expression, expected) in [
            (r"/a/(?<id>\d+)$", "/a/{id} [0-9]+"),
            (r"^/a/\d+", "/a/{p2} [0-9]+[^/]*, /a/{p2}/{*rest} [0-9]+[^/]*"),
            ("/(ab|cd)/[^/]+/b", "/{g1}/{p2}/b{*rest} ab|cd"),
            ("/a/([^/]+)/(.*)", "/a/{g1}/{*g2}"),
            ("/a/.+/b$", "/a/{*rest} .+/b"),
            ("/a/?b$", "/a/b, /ab"),
        ] {
            let found = SearchExpression::new(expression, false).unwrap().beginnings(&ImportBudget::default()).unwrap();
            let shown = |(rule, _): (PathRule, _)| {
                rule.params.values().fold(rule.pattern, |text, test| format!("{text} {}", test.expression()))
            };
            assert_eq!(found.into_iter().map(shown).collect::<Vec<_>>().join(", "), expected, "{expression}");
        }
    }

    proptest! {
        #[test]
        fn a_written_expression_matches_the_same_texts(text in r"[\^/aA.\[\]()|?*+$\\d{},2-]{0,12}", is_blind: bool) {
            let budget = ImportBudget::default();
            if let Some(parsed) = SearchExpression::new(&text, is_blind) {
                drop((parsed.paths(&budget), parsed.rewrites("/x/$1", ReplacementStyle::Match, &budget)));
                if let Some(texts) = parsed.texts() {
                    let again = SearchExpression::new(&format!("^(?:{})$", texts.expression()), false);
                    let again = again.unwrap().texts().unwrap();
                    for probe in ["", "a", "A", "/", "/a", "a/", "aa", "2", "-", "/a.", "a2/"] {
                        let has = |set: &TextSet| set.after(probe.as_bytes(), &budget).map(|rest| rest.has_empty_text());
                        prop_assert_eq!(has(&again), has(&texts), "{}", probe);
                    }
                }
            }
        }
    }
}
