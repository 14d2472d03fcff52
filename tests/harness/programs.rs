//! The programs under test. Cargo builds them once, with the same profile as the tests.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

pub use prerequisites::{core_rule_set, installed, python_with, search_path, skip};

/// The gateway.
pub fn quorate() -> &'static Path {
    &programs().0
}

/// The admin command line.
pub fn quoratectl() -> &'static Path {
    &programs().1
}

fn programs() -> &'static (PathBuf, PathBuf) {
    static PROGRAMS: OnceLock<(PathBuf, PathBuf)> = OnceLock::new();
    PROGRAMS.get_or_init(|| {
        let directory = match std::env::var_os("QUORATE_BIN_DIR") {
            Some(directory) => PathBuf::from(directory),
            None => build(),
        };
        let both = (directory.join("quorate"), directory.join("quoratectl"));
        assert!(both.0.is_file() && both.1.is_file(), "no quorate and quoratectl in {}", directory.display());
        both
    })
}

/// Builds both programs in the target directory of the test binary (`target/<profile>/build/tests/…`).
///
/// The build selects the whole workspace and one test. Any other selection would unify the dependencies' features
/// differently and rebuild them all. After `cargo test --workspace` little is left to build.
fn build() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this program");
    let directory =
        test.ancestors().find(|folder| folder.join(".cargo-lock").exists()).expect("target/<profile>").to_path_buf();
    let profile = match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "test",
        Some(profile) => profile,
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = Command::new(cargo)
        .args(["build", "--workspace", "--bins", "--test", "tidy", "--quiet", "--profile", profile])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .env("CARGO_TARGET_DIR", directory.parent().expect("target"))
        .status()
        .expect("cargo runs");
    assert!(status.success(), "cargo could not build the programs under test");
    directory
}
