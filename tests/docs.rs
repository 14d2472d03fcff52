//! The manual is complete, and its commands print what it shows.

mod documented;
mod generated;
pub mod tours;
