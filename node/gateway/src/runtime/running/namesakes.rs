//! Clears what this node has counted under the name of a deleted consumer or limit, so that a namesake starts without it.

use super::RunningGateway;
use crate::state::{limit::kept::NodeLimits, worker::Published};
use machine::{Name, Registry, resource::Kind, suspension::Suspended};
use std::collections::BTreeSet;

impl RunningGateway {
    /// Clears the counts of the names that were deleted and taken again in states that this node has skipped. Call it
    /// before `registry` is published.
    ///
    /// Returns the other deleted consumers. Their requests are counted until then, so they are cleared afterwards.
    pub(super) fn forget_replaced(&self, before: &Published, registry: &Registry) -> BTreeSet<Name> {
        let earlier = &before.view.registry;
        if registry.resources_revision == earlier.resources_revision {
            return BTreeSet::new();
        }
        let is_new = |limit: &Name| registry.was_created_after(Kind::Limit, limit, earlier.revision);
        before.limits.locals().filter(|(limit, _)| is_new(limit)).for_each(|(_, locals)| locals.restart(|_| true));
        let deleted = registry.consumers_deleted_since(earlier).into_iter();
        let (replaced, gone) = deleted.partition(|name| registry.consumers.contains_key(name));
        self.forget_consumers(&before.limits, earlier, &replaced);
        gone
    }

    /// Clears the counts of these consumers. `limits` are those of `registry`.
    pub(super) fn forget_consumers(&self, limits: &NodeLimits, registry: &Registry, names: &BTreeSet<Name>) {
        if names.is_empty() {
            return;
        }
        for (limit, locals) in limits.locals() {
            let Some(part) = &registry.terms_of(limit).consumer_part else { continue };
            locals.restart(|subject| subject.and_then(|it| part.named(it)).is_some_and(|name| names.contains(name)));
        }
        let is_deleted = |caller: &Suspended| matches!(caller, Suspended::Consumer(name) if names.contains(name));
        self.workers.iter().for_each(|worker| worker.seen.lock().forget(is_deleted));
        self.shared.habits.lock().forget(is_deleted);
        self.shared.rejections.lock().forget(is_deleted);
        self.shared.consumer_meters.iter().for_each(|meters| meters.forget(names));
    }
}
