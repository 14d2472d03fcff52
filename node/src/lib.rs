//! The gateway node: the library behind the program `quorate`. The data plane serves requests from an immutable view of
//! the replicated state. The control plane keeps that view up to date.

// Only its features are needed.
use shared_features as _;

pub mod admin_log;
mod attached;
pub mod boot;
pub mod certificate_files;
pub mod cluster_port;
pub mod command;
pub mod command_line;
pub mod config;
pub mod directory;
pub mod faults;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod http_client;
pub mod isolation;
pub mod job;
pub mod key_file;
mod load;
pub mod logging;
pub mod ops;
mod outbound;
mod outside_file;
pub mod ownership;
pub mod secrets;
pub mod service;
