//! The value of `process` in every log. With `sequence`, it lets a collector find missing lines.

use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};

/// Identifies this run of the program: 16 random hexadecimal digits. The system's process id would not do, because it
/// repeats with every start in a container.
#[must_use]
pub fn process_id() -> &'static str {
    static ID: LazyLock<String> = LazyLock::new(|| format!("{:016x}", RandomState::new().hash_one(std::process::id())));
    &ID
}
