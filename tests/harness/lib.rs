//! The harness for black-box tests: clusters of real processes, the admin CLI, an HTTP client, an upstream, and helpers
//! that wait for conditions. It uses only the product's external interfaces: programs, files and ports. A failure is a
//! panic whose message says what the product was expected to do.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "the harness is test code: it fails by panicking"
)]

pub mod acme_authority;
pub mod admin;
pub mod balancer;
pub mod calendar;
pub mod client;
pub mod cluster;
pub mod ctl;
pub mod dev;
pub mod flood;
pub mod free_port;
pub mod identity_provider;
pub mod json;
pub mod json_api;
pub mod key_file;
pub mod load;
pub mod name_server;
pub mod object_store;
pub mod occupancy;
pub mod openssl;
pub mod outside_server;
pub mod own_network;
pub mod partition;
pub mod permit;
pub mod process;
pub mod programs;
pub mod prometheus;
pub mod releases;
pub mod runtime;
pub mod saml_provider;
pub mod streams;
pub mod token;
pub mod upstream;
pub mod wait;
pub mod witness;

pub use client::{Answer, Client, Connection};
pub use cluster::Cluster;
pub use ctl::{Ctl, Ran};
pub use dev::{Dev, DevOptions};
pub use upstream::Upstream;
pub use wait::{eventually, eventually_within};
