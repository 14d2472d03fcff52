//! The errors of a file without a cluster: those of a plan for an empty one, less those that other resources could cure.

use super::{CheckScope, PlanBuilder, PlannedCallers, Removal};
use crate::{
    Diagnostic, ResourceFile, ResourceKind, budget::WorkBudget, parse::OFFSETS_MAX, resource_set::ResourceSet,
};
use machine::{Registry, resource::Kind};
use std::cell::OnceCell;

impl ResourceFile {
    /// The errors for which every cluster would reject the file.
    #[must_use]
    pub fn offline_errors(&self) -> Vec<Diagnostic> {
        let (registry, removal) = (&Registry::default(), &Removal::Nothing);
        let mut budget = match WorkBudget::for_plan(None, registry, self, removal) {
            Ok(budget) => budget,
            Err(error) => return vec![error],
        };
        let (mut set, mut draft) = (ResourceSet::default(), PlanBuilder::default());
        for ((resource_kind, name), resource) in &self.resources {
            if let ResourceKind::Document(kind) = *resource_kind {
                draft.put_document(&set, kind, name, resource);
                set.put(kind, name.clone(), resource.clone());
            }
        }
        set.inherit(|route| self.owners.get(&(ResourceKind::Document(Kind::Route), route.clone())));
        let callers = PlannedCallers {
            registry,
            file: self,
            removal,
            teams: None,
            roles: OnceCell::new(),
            scope: CheckScope::Offline,
        };
        let findings = callers.check(&set, None, &mut budget);
        let found = findings.errors.into_iter().chain(findings.unprotected).chain(findings.mistaken).enumerate();
        let placed = found.map(|(index, one)| {
            let offset = one.offset.filter(|_| index < OFFSETS_MAX);
            self.place(one.resource_kind, &one.name, &one.field, offset, one.message)
        });
        let mut errors: Vec<Diagnostic> = placed.chain(draft.too_large(self)).collect();
        errors.sort_by_key(|place| (place.line, place.column));
        errors
    }
}

#[cfg(test)]
mod tests {
    use machine::Registry;

    #[test]
    fn a_whole_file_has_the_errors_of_its_plan() {
        let route = |name: &str, more: &str| format!("{name}: {{ paths: [/a], upstream: u, {more} }}");
        let groups = Vec::from_iter((0..257).map(|n| route(&format!("g{n}"), &format!("mcp: {{ tools: [t{n}] }}"))));
        for wrong in [
            // Only its escapes make it too large.
            format!("schemas: {{ s: {{ description: '{}' }} }}", "\"".repeat(150_000)),
            format!("routes: {{ {}, {} }}", route("base", "mcp: {}"), groups.join(", ")),
            format!("routes: {{ {}, {} }}", route("a", ""), route("b", "")),
            format!("routes: {{ {} }}", route("a", "cache: {}, translate: json")),
            format!(
                "limits: {{ l: {{ quota: 1/day, per: route }} }}\nroutes: {{ {} }}",
                route("a", "limits: [l], cost: 2")
            ),
            "consumers: { a: { certificates: ['dns:a'] }, b: { certificates: ['dns:a'] } }".to_owned(),
            r#"policies: { p: 'permit(principal, action == Action::"get", resource);' }"#.to_owned(),
            "policies: { p: 'permit(principal, action, resource) when { context.paht == 1 };' }".to_owned(),
        ] {
            let file = crate::parse("f", &format!("upstreams: {{ u: {{ targets: [http://a] }} }}\n{wrong}")).unwrap();
            assert_eq!(file.offline_errors(), crate::plan(&Registry::default(), &file, false).unwrap_err());
        }
    }

    #[test]
    fn what_the_cluster_may_have_is_no_error() {
        let text = r#"
upstreams: { own: { targets: [http://a], identity_token: signer, credentials: { bearer: 'secret:s' } } }
consumers: { c: { tier: a } }
routes:
  a: { paths: [/a], upstream: u, limits: [l], validate: { body: s }, authenticate: ['token:i'], accept_teams: [t] }
  b: { paths: [/b], upstream: u, mcp: { tools: [t] }, attributes: { tier: a } }
policies:
  p: permit(principal, action == Action::"PUTS", resource == Route::"r") when { principal has x && principal.x == resource.y };
"#;
        assert_eq!(crate::parse("f", text).unwrap().offline_errors(), []);
    }
}
