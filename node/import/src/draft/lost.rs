//! Checks whether an open route now receives the requests of a protected route that could not be imported.

use super::{Draft, PathClaim};
use crate::{path, remark::RemarkKind};

/// Maximum omitted routes to check, because each is compared with every imported route.
const LOST_MAX: usize = 1_000;

/// A protected route that was omitted from the resource file.
#[derive(Clone, Debug)]
pub struct LostRoute {
    pub name: String,
    pub line: u32,
    /// Empty means any host.
    pub hosts: Vec<String>,
    /// The path patterns; empty if they are unknown.
    pub patterns: Vec<String>,
}

impl Draft {
    /// Records an omitted route. It is checked at the end, when all routes are known.
    pub fn lose(&mut self, route: LostRoute) {
        self.lost.push(route);
    }

    /// Reports omitted protected routes whose requests an open route may now receive.
    pub fn find_exposed(&mut self) {
        let lost = std::mem::take(&mut self.lost);
        if lost.len() > LOST_MAX {
            let message = format!("{} protected routes are left out: see who takes their requests", lost.len());
            self.remarks.push(self.remark(RemarkKind::Exposed, 0, message));
        }
        for lost in lost.into_iter().take(LOST_MAX) {
            if !self.budget.spend(self.taken.len(), lost.hosts.len() + 4 * lost.patterns.len()) {
                return;
            }
            let fits = |((host, shape), _): &(&(String, String), &Vec<PathClaim>)| {
                let same_host = host.is_empty() || lost.hosts.iter().any(|lost| path::is_within(lost, host));
                let covers = |pattern: &String| path::covers(shape, &path::shape(pattern));
                (same_host || lost.hosts.is_empty()) && (lost.patterns.is_empty() || lost.patterns.iter().any(covers))
            };
            let mut heirs: Vec<_> = self.taken.iter().filter(fits).collect();
            if !lost.patterns.is_empty() {
                // The most specific route receives the requests: by host, then by path.
                heirs
                    .sort_by_key(|((host, shape), _)| (host.is_empty(), std::cmp::Reverse(shape.matches('/').count())));
                heirs.truncate(1);
            }
            let open = heirs.into_iter().flat_map(|(_, takings)| takings).find(|taking| taking.is_open);
            if let Some(open) = open.map(|taking| &taking.route) {
                let message = format!(
                    "{}: it was protected and is left out, and the open route {open} may take its requests",
                    lost.name
                );
                self.remarks.push(self.remark(RemarkKind::Exposed, lost.line, message));
            }
        }
    }
}
