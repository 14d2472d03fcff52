//! The listener documents. One that cannot be read stays closed.

use crate::{
    document::{ListenerDocument, Resource},
    resource_set,
};
use machine::{Name, Registry, resource::Kind};

/// All readable listeners, sorted by name.
pub(super) fn listeners(registry: &Registry, unreadable: &mut Vec<String>) -> Vec<(Name, ListenerDocument)> {
    let read = |(name, document): (&Name, _)| match resource_set::stored(Kind::Listener, name, document) {
        Ok(Resource::Listener(listener)) => Some((name.clone(), listener)),
        Ok(_) => None,
        Err(reason) => {
            unreadable.push(format!("listener {name}: {reason}"));
            None
        }
    };
    registry.documents_of(Kind::Listener).filter_map(read).collect()
}
