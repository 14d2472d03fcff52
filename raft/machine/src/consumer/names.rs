//! A temporary index of the consumers' names, for a pass over all keys. Keys name their consumers in no order, so in a
//! map of a million names nearly every comparison would miss the processor's cache. This index compares hashes first.

use crate::{name::Name, registry::Registry};

/// The names, in the order of their hashes.
pub(crate) struct ConsumerNames(Vec<(u64, Name)>);

impl ConsumerNames {
    pub(crate) fn of(registry: &Registry) -> Self {
        let mut names: Vec<_> = registry.consumers.keys().map(|name| (hash(name), name.clone())).collect();
        names.sort_unstable();
        Self(names)
    }

    /// The consumer's own copy of its name.
    pub(crate) fn get(&self, name: &Name) -> Option<&Name> {
        let wanted = (hash(name), name);
        let place = self.0.binary_search_by(|(hash, name)| (*hash, name).cmp(&wanted)).ok()?;
        self.0.get(place).map(|(_, name)| name)
    }
}

/// FNV-1a. A collision costs only a comparison of the names.
pub(crate) fn hash(name: &Name) -> u64 {
    name.as_str()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}
