//! Warnings about a file's suspension rules that depend on the cluster's state, and not only on its documents.

use super::{
    Diagnostic, ResourceFile,
    document::{LimitMode, Resource, SuspendedBy},
};
use machine::{Registry, Wall, resource::Kind};

/// Warns of suspensions that the file lifts, and of routes on which a rule cannot count.
pub fn of_file(file: &ResourceFile, registry: &Registry, now: Wall) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    for ((kind, name), resource) in &file.resources {
        let Resource::Suspension(rule) = resource else { continue };
        let lasting = registry.suspensions.values().filter(|one| one.rule == *name && one.until > now);
        if rule.mode == LimitMode::Shadow
            && let count @ 1.. = lasting.count()
        {
            let message = format!("a shadow rule rejects no caller, so this lifts the rule's suspensions ({count})");
            warnings.push(file.place(*kind, name, "mode", None, message));
        }
        for (index, route) in rule.routes.iter().enumerate().filter(|_| rule.per == SuspendedBy::Ip) {
            if let Some(team) = registry.team_of_document(Kind::Route, route) {
                let message = format!(
                    "the route belongs to the team {team}, so only wrong secrets of keys count against an address: \
                     count by key or consumer, or move the route out of the team"
                );
                warnings.push(file.place(*kind, name, &format!("routes[{index}]"), None, message));
            }
        }
    }
    warnings
}
