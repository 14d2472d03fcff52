//! Black-box tests: they run the real programs on real ports and use no private module.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod admin;
mod billing;
mod cluster;
mod dated;
mod docs;
mod identity;
mod shared;
mod tools;
mod traffic;
