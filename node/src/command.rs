//! The commands of `quorate` that prepare, inspect or repair a node, and `quorate dev`. `boot` runs a node.

pub mod dev;
pub mod init;
pub mod inspect;
pub mod join;
pub mod migrate;
pub mod operators;
pub mod renew;
pub mod restore;
pub mod start_hint;
