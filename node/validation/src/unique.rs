//! The keyword `uniqueItems` for long arrays. The validator gives `[[],[]]` and `[[[]]]` the same hash, so a body could make
//! it compare every item with every other.

use jsonschema::json::{Array, JsonTextNode, Node, Object};
use std::hash::{BuildHasher, RandomState};

/// The steps of hashing one value.
const HASH_STEPS: usize = 4;

/// Whether no two items are equal. Passes the steps for each value to `spend`.
pub(crate) fn are_distinct<'a>(items: impl Iterator<Item = JsonTextNode<'a>>, spend: fn(usize)) -> bool {
    let keys = RandomState::new();
    let mut hashed = Vec::from_iter(items.map(|item| (hash(item, &keys, spend), item)));
    hashed.sort_unstable_by_key(|(hash, _)| *hash);
    !hashed.windows(2).any(|pair| matches!(pair, [a, b] if a.0 == b.0 && a.1.equals_value(&b.1.to_value())))
}

/// Equal values have the same hash, whatever the order of their members and the notation of their numbers.
fn hash(value: JsonTextNode<'_>, keys: &RandomState, spend: fn(usize)) -> u64 {
    spend(HASH_STEPS);
    if let Some(array) = value.as_array() {
        array.elements().fold(0, |before, item| keys.hash_one((b'[', before, hash(item, keys, spend))))
    } else if let Some(object) = value.as_object() {
        let members = object.members().map(|(name, member)| keys.hash_one((b':', name, hash(member, keys, spend))));
        keys.hash_one((b'{', members.fold(0, u64::wrapping_add)))
    } else if let Some(number) = value.as_number() {
        let double = number.as_f64().unwrap_or_default();
        // Thousands of large integers round to the same double.
        let whole = number.as_i128().unwrap_or(double as i128);
        keys.hash_one((b'0', whole, if double == 0.0 { 0 } else { double.to_bits() }))
    } else {
        keys.hash_one((b'"', value.as_string(), value.as_boolean()))
    }
}
