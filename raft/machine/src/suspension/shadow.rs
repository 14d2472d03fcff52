//! The callers that shadow rules would suspend. They have a map of their own, which the data plane never reads, so an
//! entry rejects no request and displaces no suspension. Each rule has its own entry for a caller.

use super::{Suspended, Suspension};
use crate::{
    apply::Effect,
    cap::SHADOW_SUSPENSIONS_MAX,
    name::Name,
    record::{Record, RecordKey},
    registry::Registry,
};

/// Adds an entry, unless the map is full.
pub(super) fn add(registry: &mut Registry, who: Suspended, entry: Suspension) {
    if has_room(registry) {
        registry.shadow_suspensions.insert((entry.rule.clone(), who), entry);
    }
}

/// A full map evicts nothing. An evicted caller would keep sending, and be added again by its next batch.
pub(super) fn has_room(registry: &Registry) -> bool {
    registry.shadow_suspensions.len() < SHADOW_SUSPENSIONS_MAX
}

/// Drops the entries for which `is_dropped` holds.
pub(crate) fn forget(registry: &mut Registry, is_dropped: impl Fn(&Suspended, &Suspension) -> bool) {
    let dropped = registry.shadow_suspensions.iter().filter(|((_, who), one)| is_dropped(who, one));
    for key in dropped.map(|(key, _)| key.clone()).collect::<Vec<(Name, Suspended)>>() {
        registry.shadow_suspensions.remove(&key);
    }
}

/// Drops the entry with this id, if there is one.
pub(super) fn lift(registry: &mut Registry, id: u64) -> Option<Effect> {
    let key = registry.shadow_suspensions.iter().find(|(_, one)| one.id == id)?.0.clone();
    registry.shadow_suspensions.remove(&key);
    let (_, who) = key;
    Some(Effect::changed(format_args!("{} (shadow)", super::audited(registry, &who)), Some(id)))
}

pub(crate) fn record(((rule, who), entry): (&(Name, Suspended), &Suspension)) -> (RecordKey, Record) {
    (RecordKey::ShadowSuspension(rule.clone(), who.clone()), Record::Suspension(entry.clone()))
}
