//! The table of this release's breaks, in two parts. The next release replaces its rows.
//!
//! The changelog's *Upgrade notes* follow from it:
//!
//! ```sh
//! UPDATE_EXPECTED=1 cargo test --workspace --lib upgrade::tests
//! ```

mod commands;
mod requests;

pub use commands::COMMAND_NOTES;
pub(super) use requests::REQUEST_NOTES;
pub use requests::TEXT_SECRETS;

use machine::resource::Kind;

/// The release that the notes compare this one with.
pub const PREVIOUS_VERSION: &str = "0.15.0";

/// The new fields that a step needs before the upgrade is finalized.
pub(super) const OPT_OUTS: [(Kind, &str); 1] = [(Kind::Issuer, "allowed_roles")];
