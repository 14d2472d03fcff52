//! The adapter to openraft. The rest of the crate sees only [`engine`], which uses this crate's own types.

pub(crate) mod append;
#[cfg(test)]
mod conformance;
pub(crate) mod engine;
pub(crate) mod followers;
mod heartbeat;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod quiet;
pub(crate) mod server;
