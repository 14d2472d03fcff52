//! The order in which nginx tries a server's locations. An exact location wins. Otherwise nginx takes the longest prefix,
//! searches the locations inside it, and then lets the first matching expression override it, unless it has `^~`.

use super::{BlockScope, guard, remark_here, syntax::Directive};
use crate::{
    draft::Draft,
    ordered::{PathMap, SearchExpression},
    remark::RemarkKind,
    variables::has_placeholder,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// A `location` block.
pub struct NginxLocation<'a> {
    pub directive: &'a Directive,
    pub scope: BlockScope<'a>,
    /// The name for its routes.
    pub name: String,
}

/// Some paths, and the location that gets those that no earlier entry has.
#[derive(Clone)]
pub struct SearchEntry {
    pub paths: PathMap,
    /// Whether `paths` has more than the location matched.
    pub is_wider: bool,
    pub location: usize,
    /// Whether nginx redirects these paths to the location's, which has a slash more.
    pub adds_slash: bool,
}

/// A server's locations, including nested and named ones.
#[derive(Default)]
pub struct LocationSearch<'a> {
    locations: Vec<NginxLocation<'a>>,
    pub entries: Vec<SearchEntry>,
}

/// How a location matches paths.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LocationKind {
    Exact,
    Prefix,
    /// `^~`
    FinalPrefix,
    Expression,
    /// `~*`
    CaselessExpression,
    Named,
}

impl NginxLocation<'_> {
    /// The kind and the path or expression. The space between them is optional, except after `^~`.
    pub fn kind(&self) -> (LocationKind, &str) {
        let signs = [
            ("=", LocationKind::Exact),
            ("^~", LocationKind::FinalPrefix),
            ("~*", LocationKind::CaselessExpression),
            ("~", LocationKind::Expression),
        ];
        let first = self.directive.word(0);
        match signs.into_iter().find_map(|(sign, kind)| Some((kind, first.strip_prefix(sign)?))) {
            Some((kind, "")) => (kind, self.directive.word(1)),
            Some(found) => found,
            None if first.starts_with('@') => (LocationKind::Named, first),
            None => (LocationKind::Prefix, first),
        }
    }

    pub fn expression(&self) -> Option<SearchExpression> {
        match self.kind() {
            (LocationKind::Expression, text) => SearchExpression::new(text, false),
            (LocationKind::CaselessExpression, text) => SearchExpression::new(text, true),
            _ => None,
        }
    }

    fn is_expression(&self) -> bool {
        matches!(self.kind().0, LocationKind::Expression | LocationKind::CaselessExpression)
    }
}

impl<'a> LocationSearch<'a> {
    /// Route names begin with the server's `label` if there are several servers.
    pub fn read(draft: &mut Draft, server: &BlockScope<'a>, label: &str, is_one_of_several: bool) -> Self {
        let name = |directive: &Directive| {
            let path = directive.words.last().map_or("", String::as_str).replace("\\d", "").replace("\\w", "");
            let words = path.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter));
            let words: Vec<&str> =
                words.filter(|word| word.contains(char::is_alphanumeric)).map(|word| word.trim_matches('.')).collect();
            let server = (is_one_of_several || words.is_empty()).then_some(label);
            server.into_iter().chain(words).collect::<Vec<_>>().join("-")
        };
        let mut search = Self::default();
        search.add_level(draft, server, &name, &PathMap::all(), &[]);
        search
    }

    pub fn location(&self, index: usize) -> Option<&NginxLocation<'a>> {
        self.locations.get(index)
    }

    /// The location for `@name`, or for one path.
    pub fn find(&self, draft: &Draft, target: &str) -> Option<&NginxLocation<'a>> {
        if !draft.budget.spend(self.locations.len() + self.entries.len(), 4) {
            return None;
        }
        if target.starts_with('@') {
            return self.locations.iter().find(|location| location.kind() == (LocationKind::Named, target));
        }
        let path = PathMap::exact(target.as_bytes());
        let entry = self.entries.iter().find(|entry| entry.paths.overlaps(&path, &draft.budget))?;
        self.location(entry.location).filter(|_| !entry.adds_slash && !entry.is_wider)
    }

    /// Adds the locations of one block, which has the paths of `area`. `outer` are the expressions of enclosing blocks
    /// that are tried after this block's.
    fn add_level(
        &mut self,
        draft: &mut Draft,
        scope: &BlockScope<'a>,
        name: &dyn Fn(&Directive) -> String,
        area: &PathMap,
        outer: &[SearchEntry],
    ) {
        let level = self.register(scope, name);
        let mut literals: Vec<(LocationKind, String, usize)> = Vec::new();
        let mut expressions = Vec::new();
        for index in level {
            if let Some(location) = self.location(index) {
                report_placeholder(draft, location);
            }
            match self.location(index).map(|location| (location.is_expression(), location.kind())) {
                Some((true, _)) => expressions.extend(self.expression_entries(draft, index, name)),
                Some((_, (kind, path))) if path.starts_with('/') => literals.push((kind, path.to_owned(), index)),
                _ => {}
            }
        }
        expressions.extend_from_slice(outer);
        let entry = |paths, location, adds_slash| SearchEntry { paths, is_wider: false, location, adds_slash };
        let paths: BTreeSet<&str> = literals.iter().map(|(_, path, _)| path.as_str()).collect();
        let exact = literals.iter().filter(|(kind, ..)| *kind == LocationKind::Exact);
        let exact: BTreeMap<&str, usize> = exact.map(|(_, path, index)| (path.as_str(), *index)).collect();
        for (kind, path, index) in &literals {
            if *kind == LocationKind::Exact {
                self.entries.push(entry(PathMap::exact(path.as_bytes()), *index, false));
            }
            let passes = self.location(*index).is_some_and(|one| one.directive.inside().iter().any(is_pass));
            if let Some(bare) =
                path.strip_suffix('/').filter(|bare| passes && !bare.is_empty() && !paths.contains(bare))
            {
                // The redirect has the settings of the exact location, if the path has both kinds.
                let location = exact.get(path.as_str()).unwrap_or(index);
                self.entries.push(entry(PathMap::exact(bare.as_bytes()), *location, true));
            }
        }
        literals.sort_by_key(|(_, path, _)| Reverse(path.len()));
        for (kind, path, index) in literals.into_iter().filter(|(kind, ..)| *kind != LocationKind::Exact) {
            let Some(inner) = self.location(index).map(|location| location.scope.clone()) else { continue };
            let prefix = PathMap::prefix(path.as_bytes());
            self.add_level(
                draft,
                &inner,
                name,
                &prefix,
                if kind == LocationKind::Prefix { &expressions } else { outer },
            );
            self.entries.push(entry(prefix, index, false));
        }
        self.entries.extend(within(draft, &expressions, area));
    }

    fn register(&mut self, scope: &BlockScope<'a>, name: &dyn Fn(&Directive) -> String) -> std::ops::Range<usize> {
        let start = self.locations.len();
        for directive in scope.locations() {
            self.locations.push(NginxLocation {
                directive,
                scope: scope.with(directive.inside()),
                name: name(directive),
            });
        }
        start..self.locations.len()
    }

    /// The entries of an expression, after those of the expressions inside it.
    fn expression_entries(
        &mut self,
        draft: &mut Draft,
        index: usize,
        name: &dyn Fn(&Directive) -> String,
    ) -> Vec<SearchEntry> {
        let Some(location) = self.location(index) else { return Vec::new() };
        let Some(all) = location.expression().and_then(|expression| expression.paths(&draft.budget)) else {
            // Other locations may admit what this one rejected, and may have fewer rules.
            let message = format!(
                "location {}: not imported, because its regular expression has a feature that routes lack, such as a \
                 back reference, so other routes receive its requests: add a route for its paths",
                location.kind().1
            );
            let kind = if may_refuse(draft, location) { RemarkKind::Exposed } else { RemarkKind::Missing };
            remark_here(draft, kind, location.directive, &message);
            return Vec::new();
        };
        let scope = location.scope.clone();
        let mut inner = Vec::new();
        for index in self.register(&scope, name) {
            if self.location(index).is_some_and(NginxLocation::is_expression) {
                inner.extend(self.expression_entries(draft, index, name));
            }
        }
        let mut entries: Vec<SearchEntry> = all.iter().flat_map(|paths| within(draft, &inner, paths)).collect();
        entries.extend(all.into_iter().map(|paths| SearchEntry {
            paths,
            is_wider: false,
            location: index,
            adds_slash: false,
        }));
        entries
    }
}

/// Reports a location whose path is empty, or has a variable that a script fills in before nginx starts.
fn report_placeholder(draft: &mut Draft, location: &NginxLocation<'_>) {
    let (_, path) = location.kind();
    if path.is_empty() || has_placeholder(path) || (path.starts_with('$') && !location.is_expression()) {
        let message = "location: its path is empty or has a variable, so other routes receive its requests: write the \
                       path, or import again with --env";
        let kind = if may_refuse(draft, location) { RemarkKind::Exposed } else { RemarkKind::Missing };
        remark_here(draft, kind, location.directive, message);
    }
}

fn within(draft: &Draft, entries: &[SearchEntry], area: &PathMap) -> Vec<SearchEntry> {
    let narrowed =
        entries.iter().take_while(|entry| draft.budget.spend(1, 16 + entry.paths.cost())).filter_map(|entry| {
            let (paths, is_wider) = area.and(&entry.paths, &draft.budget)?;
            Some(SearchEntry { paths, is_wider: is_wider || entry.is_wider, ..*entry })
        });
    narrowed.collect()
}

pub fn is_pass(directive: &Directive) -> bool {
    matches!(directive.name.as_str(), "proxy_pass" | "grpc_pass")
}

/// Whether a location does anything but forward every request.
fn may_refuse(draft: &Draft, location: &NginxLocation<'_>) -> bool {
    let rejects = |one: &&Directive| {
        guard::is_guard(&one.name)
            || one.name.starts_with("limit_")
            || ["deny", "if", "internal", "location"].contains(&one.name.as_str())
            || (one.name == "return" && !one.word(0).starts_with('2'))
    };
    draft.is_exposed(&location.scope.origins)
        || location.directive.inside().iter().any(|one| rejects(&one))
        || location.scope.levels.iter().flat_map(|level| level.iter()).any(rejects)
}
