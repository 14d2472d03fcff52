//! The credentials of callers and operators, and their revocation.

mod browser_login;
mod client_authorities;
mod client_certificates;
mod key_life;
mod operator_changes;
pub mod operator_login;
mod passwords;
mod revocation;
mod suspended_responses;
mod suspension_defaults;
mod suspensions;
mod tokens;
