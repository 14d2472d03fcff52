//! The warnings about guards for a file without a cluster. They compare only the resources of the file.

use super::{Findings, ResourceSet, check_wildcards, idle_guards, overlaps, upstream_needs};
use crate::{Diagnostic, ResourceFile, ResourceKind, document::Route};
use machine::{Name, resource::Kind};

impl ResourceFile {
    /// Warns about guards that do less than they say, as a plan would. The file must be within its compile budget.
    #[must_use]
    pub fn guard_warnings(&self) -> Vec<Diagnostic> {
        let mut set = ResourceSet::default();
        for ((resource_kind, name), resource) in &self.resources {
            if let ResourceKind::Document(kind @ (Kind::Limit | Kind::Route | Kind::Upstream)) = resource_kind {
                set.put(*kind, name.clone(), resource.clone());
            }
        }
        let mut findings = Findings::default();
        let routes: Vec<(&Name, &Route)> = set.routes().collect();
        for (name, route) in &routes {
            overlaps::check_tested_headers(name, route, &mut findings);
            idle_guards::check(name, route, &mut findings);
        }
        for (name, _) in set.of_kind(Kind::Upstream) {
            set.upstream(name).into_iter().for_each(|it| upstream_needs::check_servers(name, it, &mut findings));
        }
        set.check_supplied_headers(&mut findings);
        set.check_undone_headers(&mut findings);
        check_wildcards(self, &mut findings);
        let warnings = findings.warnings.into_iter();
        warnings.map(|one| self.place(one.resource_kind, &one.name, &one.field, None, one.message)).collect()
    }
}
