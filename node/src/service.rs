//! The services on the cluster port that need this node's gateway or settings. The others are in the crate `admin`.

pub mod cache_invalidation;
pub(crate) mod failed_requests;
pub(crate) mod health;
pub mod key_uses;
mod listeners;
pub mod local_gateway;
pub mod logins;
pub(crate) mod traffic;
mod unreachable_target;
mod upstream_health;
pub(crate) mod web_console;
