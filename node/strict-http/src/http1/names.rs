//! Remembers the header names that a thread has parsed. Requests mostly repeat a few dozen names, and a name that is
//! not a standard one would otherwise be converted and allocated each time. Values are never remembered.

use http::HeaderName;
use std::cell::RefCell;

/// A name has one slot, and replaces the name that is in it.
const SLOTS: usize = 1 << SLOT_BITS;
const SLOT_BITS: u32 = 9;
/// Longer names are rare, and are not remembered. This keeps a thread's names below 128 KiB.
const REMEMBERED_BYTES_MAX: usize = 64;

thread_local! {
    static NAMES: RefCell<NameCache> = RefCell::new(NameCache(Box::new([const { None }; SLOTS])));
}

/// Names, each with the spelling that it was parsed from.
pub(super) struct NameCache(Box<[Option<SpelledName>; SLOTS]>);

struct SpelledName {
    spelling: Box<[u8]>,
    name: HeaderName,
}

impl NameCache {
    /// Runs `read` with the thread's cache.
    pub(super) fn with<T>(read: impl FnOnce(&mut Self) -> T) -> T {
        NAMES.with_borrow_mut(read)
    }

    /// Equals [`HeaderName::from_bytes`]: `a_remembered_name_equals_a_parsed_one`.
    #[inline]
    pub(super) fn parse(&mut self, spelling: &[u8]) -> Option<HeaderName> {
        let Some(slot) = slot_of(spelling).and_then(|slot| self.0.get_mut(slot)) else {
            return HeaderName::from_bytes(spelling).ok();
        };
        match slot {
            Some(known) if *known.spelling == *spelling => Some(known.name.clone()),
            _ => remember(slot, spelling),
        }
    }
}

#[cold]
fn remember(slot: &mut Option<SpelledName>, spelling: &[u8]) -> Option<HeaderName> {
    let name = HeaderName::from_bytes(spelling).ok()?;
    *slot = Some(SpelledName { spelling: spelling.into(), name: name.clone() });
    Some(name)
}

/// Hashes the length and both ends. `None` for a name below 8 bytes: most of those are standard, and quickly parsed.
/// A client that chooses colliding names only causes them to be parsed again.
#[inline]
fn slot_of(spelling: &[u8]) -> Option<usize> {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let (first, last) = (u64::from_le_bytes(*spelling.first_chunk()?), u64::from_le_bytes(*spelling.last_chunk()?));
    let hash = ((first ^ spelling.len() as u64).wrapping_mul(ODD).rotate_left(32) ^ last).wrapping_mul(ODD);
    (spelling.len() <= REMEMBERED_BYTES_MAX).then_some((hash >> (u64::BITS - SLOT_BITS)) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The names of the first pattern differ only in the middle, and so share a slot.
        #[test]
        fn a_remembered_name_equals_a_parsed_one(
            spellings in prop::collection::vec("X-Shared[aAb_ ]{2}-Ending1|[aA-]{0,9}|x{63,66}|Content-[Tt]ype", 1..40),
        ) {
            for spelling in spellings.iter().map(String::as_bytes) {
                prop_assert_eq!(NameCache::with(|names| names.parse(spelling)), HeaderName::from_bytes(spelling).ok());
            }
        }
    }
}
