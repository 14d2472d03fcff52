//! Finds requests that a protected route of the old gateway received, and that a weaker route receives now: because the
//! route is left out, or because a dot in its expression is taken literally.

use super::{Draft, DraftBody, Guard, PathClaim, Reach, RouteOrigin, Section};
use crate::{path, remark::RemarkKind, shape};
use std::{cell::Cell, collections::BTreeSet};

/// Maximum comparisons of routes, whose number is quadratic. Beyond it, the report says that the search is incomplete.
const COMPARISONS_MAX: usize = 50_000_000;

/// A protected route that was omitted from the resource file.
#[derive(Clone, Debug)]
pub struct LostRoute {
    pub name: String,
    pub line: u32,
    /// Empty means any host.
    pub hosts: Vec<String>,
    /// The path patterns; empty if they are unknown.
    pub patterns: Vec<String>,
    pub guard: Guard,
    /// Its rate limits. They have no names, because they may be missing from the resource file.
    pub limits: Vec<DraftBody>,
}

/// A route of the old gateway.
#[derive(Debug)]
pub(super) struct OldRoute {
    pub guard: Guard,
    /// The names of its rate limits.
    pub limits: Vec<String>,
    pub origin: RouteOrigin,
}

/// A host, the shape of a path, and a route that takes both.
type Claimed<'d> = (&'d str, &'d str, &'d PathClaim);

struct ExposureSearch<'d> {
    draft: &'d Draft,
    claims: Vec<Claimed<'d>>,
    comparisons: Cell<usize>,
}

impl Draft {
    /// Records an omitted route. It is checked at the end, when all routes are known.
    pub fn lose(&mut self, route: LostRoute) {
        if route.guard != Guard::default() || !route.limits.is_empty() {
            self.lost.push(route);
        }
    }

    /// Records the patterns that a route no longer matches, because the dots of its expression are taken literally.
    pub fn lose_dotted(&mut self, route: LostRoute) {
        if route.guard != Guard::default() && !route.patterns.is_empty() {
            self.dotted.push(route);
        }
    }

    /// Reports protected routes whose requests a weaker route may now receive. All such routes are closed.
    pub fn find_exposed(&mut self) {
        let claims = self
            .taken
            .iter()
            .flat_map(|((host, shape), all)| all.iter().map(|one| (host.as_str(), shape.as_str(), one)));
        let search = ExposureSearch { draft: self, claims: claims.collect(), comparisons: Cell::new(0) };
        let reaches =
            |heirs: &[&PathClaim]| BTreeSet::from_iter(heirs.iter().map(|heir| Reach::Origin(heir.old.origin)));
        let mut remarks = Vec::new();
        for lost in &self.lost {
            let heirs = search.heirs_of(lost);
            if let Some(heir) = heirs.first() {
                let message = format!(
                    "{}: this protected route is not imported, and {} may receive its requests: add a protected route \
                     for its paths",
                    lost.name,
                    heir.described()
                );
                remarks.push((self.remark(RemarkKind::Exposed, lost.line, message), reaches(&heirs)));
            }
        }
        for lost in &self.dotted {
            let heirs = search.heirs_of(lost);
            if let Some((heir, example)) = heirs.first().zip(lost.patterns.first()) {
                let message = format!(
                    "{}: an unescaped dot matched any character, so the route also protected paths such as {}, which \
                     now go to {}: add any that exist to `paths`",
                    lost.name,
                    example.trim_end_matches("{*rest}"),
                    heir.described()
                );
                remarks.push((self.remark(RemarkKind::Exposed, lost.line, message), reaches(&heirs)));
            }
        }
        if !search.may_compare() {
            let message = "too many routes to compare, so this list may be incomplete: check the protected paths with \
                           `quoratectl explain`";
            remarks.push((self.remark(RemarkKind::Exposed, 0, message), BTreeSet::from([Reach::All])));
        }
        for (remark, reaches) in remarks {
            reaches.into_iter().for_each(|reach| self.set_reach(&remark, reach));
            self.remarks.push(remark);
        }
    }

    fn shapes_of(&self, host: &str) -> impl Iterator<Item = (&str, &[PathClaim])> + use<'_> {
        let host = host.to_owned();
        let all = self.taken.range((host.clone(), String::new())..).take_while(move |((other, _), _)| *other == host);
        all.map(|((_, shape), claims)| (shape.as_str(), claims.as_slice()))
    }
}

impl<'d> ExposureSearch<'d> {
    fn heirs_of(&self, lost: &LostRoute) -> Vec<&'d PathClaim> {
        let any = [String::new()];
        let hosts = if lost.hosts.is_empty() { &any[..] } else { &lost.hosts };
        let takes = |other: Claimed<'_>, host: &str| match lost.patterns.as_slice() {
            [] => common_host(host, other.0).is_some(),
            patterns => patterns
                .iter()
                .take_while(|_| self.may_compare())
                .any(|pattern| self.receives(other, host, &shape::of(pattern))),
        };
        let all = || self.draft.entries.get(&Section::Limits).into_iter().flatten().take_while(|_| self.may_compare());
        let alike = |body: &DraftBody| all().filter(|limit| limit.body == *body).map(|limit| &limit.name).collect();
        let needed: Vec<BTreeSet<&String>> = lost.limits.iter().map(alike).collect();
        let heirs = self.others().filter(|other| {
            let OldRoute { guard, limits, .. } = &*other.2.old;
            let lacks_limit =
                !guard.is_closed && needed.iter().any(|alike| !limits.iter().any(|it| alike.contains(it)));
            (lacks_limit || guard.admits_more_than(&lost.guard))
                && hosts.iter().take_while(|_| self.may_compare()).any(|host| takes(*other, &host.to_ascii_lowercase()))
        });
        heirs.map(|(_, _, heir)| heir).collect()
    }

    /// Whether a route receives some of the requests for this host and shape.
    fn receives(&self, (own_host, own_shape, claim): Claimed<'_>, host: &str, shape: &str) -> bool {
        let Some(host) = common_host(own_host, host).filter(|_| self.may_compare()) else { return false };
        shape::intersection(own_shape, shape)
            .is_some_and(|common| self.receivers(host, &common).iter().any(|one| std::ptr::eq(*one, claim)))
    }

    /// The routes that Quorate chooses from by method, for a typical path of this shape.
    /// A request that fails a route's conditions goes on, so the list ends with the first path that has a route without.
    fn receivers(&self, host: &str, shape: &str) -> Vec<&'d PathClaim> {
        let mut receivers = Vec::new();
        for host in shape::hosts_tried(host) {
            let all = self.draft.shapes_of(&host).take_while(|_| self.may_compare());
            let mut paths: Vec<_> = all.filter(|(other, _)| shape::covers(other, shape)).collect();
            paths.sort_by_cached_key(|(other, _)| shape::rank(other));
            for (_, claims) in paths {
                receivers.extend(claims);
                if claims.iter().any(|claim| claim.conditions.is_empty()) {
                    return receivers;
                }
            }
        }
        receivers
    }

    fn others(&self) -> impl Iterator<Item = Claimed<'d>> {
        self.claims.iter().copied().take_while(|_| self.may_compare())
    }

    fn may_compare(&self) -> bool {
        self.comparisons.replace(self.comparisons.get() + 1) < COMPARISONS_MAX
    }
}

impl PathClaim {
    fn described(&self) -> String {
        let kind = if self.old.guard == Guard::default() { "open" } else { "less protected" };
        format!("the {kind} route {}", self.route)
    }
}

/// The narrower of two host patterns, if one contains the other.
pub(super) fn common_host<'h>(one: &'h str, other: &'h str) -> Option<&'h str> {
    let mut orders = [(one, other), (other, one)].into_iter();
    orders.find(|(inner, outer)| outer.is_empty() || path::is_within(inner, outer)).map(|(inner, _)| inner)
}
