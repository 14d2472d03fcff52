//! Starts and stops the workers, publishes views to them, and runs their background tasks.

mod health_checks;
mod issuer_secrets;
pub(crate) mod maintenance;
mod name_lookups;
pub(crate) mod ports;
pub(crate) mod running;
#[cfg(target_os = "linux")]
mod time_slice;
