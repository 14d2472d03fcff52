//! The table of this release's breaks, in three parts. The next release replaces its rows.
//!
//! The changelog's *Upgrade notes* follow from it:
//!
//! ```sh
//! UPDATE_EXPECTED=1 cargo test --workspace --lib upgrade::tests
//! ```

mod access;
mod commands;
mod requests;

pub use commands::COMMAND_NOTES;
pub use requests::TEXT_SECRETS;

use super::UpgradeNote;
use machine::resource::Kind;

/// The release that the notes compare this one with.
pub const PREVIOUS_VERSION: &str = "0.15.0";

/// The new fields that a step needs before the upgrade is finalized.
pub(super) const OPT_OUTS: [(Kind, &str); 1] = [(Kind::Issuer, "allowed_roles")];

/// The notes that can change what a request gets. An error belongs to the first that it fits.
pub(super) fn request_notes() -> impl Iterator<Item = &'static UpgradeNote> {
    access::ACCESS_NOTES.iter().chain(requests::REQUEST_NOTES)
}
