//! What the forms for support staff share. They sign up a customer, change a plan and create a key, each in one step and
//! without a resource file. `change.rs` revokes keys, and `adjust.rs` grants credit.

pub(super) mod new_key;
pub(super) mod plan;
pub(super) mod sign_up;

use super::Visit;

/// The items of a field that separates them by commas.
pub(super) fn items(visit: &Visit, field: &str) -> Vec<String> {
    visit.fields.get(field).split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
