//! Warnings about a file's suspension rules that depend on the cluster's state, and not only on its documents.

use super::{
    Diagnostic, ResourceFile,
    document::{LimitMode, Resource},
};
use machine::{Registry, Wall};

/// Warns of suspensions that the file lifts.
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
    }
    warnings
}
