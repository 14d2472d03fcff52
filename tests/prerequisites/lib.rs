//! Finds the tools that tests need, and reports the tests that must be skipped. `tools.txt` lists the tools.
//!
//! A tool with a pinned version is taken only from the folder that `install.sh` fills. A program of the same name on
//! `PATH` may be another version, or a version manager's shim for a program that is not installed.

use std::{
    env,
    ffi::OsString,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

const TOOLS: &str = include_str!("tools.txt");
const RUN_INSTALLER: &str = "run tests/prerequisites/install.sh";

/// Reports that the current test, or a part of it, does not run. The reason should end with the remedy.
///
/// # Panics
/// If `QUORATE_TESTS_REQUIRE_ALL` is set, as in CI. Also under cargo-nextest, which hides all output of a passing test.
pub fn skip(reason: &str) {
    assert!(env::var_os("QUORATE_TESTS_REQUIRE_ALL").is_none(), "QUORATE_TESTS_REQUIRE_ALL is set, but {reason}");
    assert!(env::var_os("NEXTEST").is_none(), "{reason}; `cargo test` skips such tests");
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The test runner hides what a passing test prints with `eprintln!`, but not a direct write.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Finds a program, or an absolute path that `tools.txt` lists. Calls [`skip`] if it is missing.
pub fn installed(name: &str) -> Option<PathBuf> {
    assert_slow(name, env::args());
    let mut rows = TOOLS.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_whitespace().collect());
    let row: Vec<&str> = rows.find(|row: &Vec<&str>| row.get(1) == Some(&name)).unwrap_or_default();
    let (folders, remedy) = match row.as_slice() {
        ["debian", _, packages @ ..] => (system_folders(), format!("run apt-get install {}", packages.join(" "))),
        [] => (system_folders(), "add it to PATH".to_owned()),
        _ => (vec![pinned_folder()], RUN_INSTALLER.to_owned()),
    };
    let found = match Path::new(name) {
        path if path.is_absolute() => path.exists().then(|| path.to_owned()),
        _ => folders.iter().map(|folder| folder.join(name)).find(|path| is_executable(path)),
    };
    if found.is_none() {
        skip(&format!("{name} is not installed: {remedy}"));
    }
    found
}

/// The Python interpreter that has the pinned versions of these comma-separated modules. Calls [`skip`] if it lacks one.
pub fn python_with(modules: &str) -> Option<PathBuf> {
    assert_slow(modules, env::args());
    let python = pinned_folder().join("python3");
    let imported = Command::new(&python).args(["-c", &format!("import {modules}")]).output();
    if imported.is_ok_and(|output| output.status.success()) {
        return Some(python);
    }
    skip(&format!("Python cannot import {modules}: {RUN_INSTALLER}"));
    None
}

/// The folder of Debian's OWASP Core Rule Set. Calls [`skip`] if it is missing.
pub fn core_rule_set() -> Option<PathBuf> {
    installed("/usr/share/modsecurity-crs/rules")?.parent().map(Path::to_owned)
}

/// The `PATH` under which a script finds the same programs as [`installed`] and [`python_with`].
pub fn search_path() -> OsString {
    env::join_paths([pinned_folder()].into_iter().chain(system_folders())).unwrap_or_default()
}

/// The folder in which cargo keeps what outlasts a checkout.
pub fn cargo_home() -> PathBuf {
    folder_in("CARGO_HOME").unwrap_or_else(|| folder_in("HOME").unwrap_or_default().join(".cargo"))
}

/// The quick tests need no tool, also on a machine that has it.
fn assert_slow(tool: &str, arguments: impl IntoIterator<Item = String>) {
    let is_slow = arguments.into_iter().any(|one| ["--ignored", "--include-ignored", "--bench"].contains(&&*one));
    assert!(is_slow, "this test needs {tool}, so it belongs in a slow group: add #[ignore = \"tools\"]");
}

fn pinned_folder() -> PathBuf {
    folder_in("QUORATE_TEST_TOOLS").unwrap_or_else(|| cargo_home().join("quorate-tools")).join("bin")
}

fn folder_in(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// `PATH`, and the folders of servers, which Debian adds to it only for root.
fn system_folders() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).chain(["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from)).collect()
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    #[ignore = "by-hand: the child process of the other tests"]
    fn probe() {
        installed(&env::var("TOOL").unwrap_or_else(|_| "sh".to_owned()));
    }

    /// Looks for a tool in a new test runner, on a machine whose only file is `file`. Returns the runner's success and
    /// standard error.
    fn look_for(tool: &str, (file, mode): (&str, u32), variables: &[(&str, &str)]) -> (bool, String) {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "#!/bin/sh\nexit 127\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        let mut runner = Command::new(env::current_exe().unwrap());
        runner.args(["--ignored", "probe"]).env_clear().envs(variables.iter().copied());
        runner.env("TOOL", tool).env("HOME", home.path()).env("PATH", home.path().join("path"));
        let output = runner.output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    #[test]
    fn a_skip_is_visible_and_names_the_test_and_the_package() {
        let report = "SKIPPED tests::probe: xz is not installed: run apt-get install xz-utils\n";
        assert_eq!(look_for("xz", ("path/xz", 0o644), &[]), (true, report.to_owned()));
        assert_eq!(look_for("xz", ("path/xz", 0o755), &[]), (true, String::new()));
    }

    #[test]
    fn a_pinned_tool_is_never_taken_from_path() {
        let report = format!("SKIPPED tests::probe: helm is not installed: {RUN_INSTALLER}\n");
        assert_eq!(look_for("helm", ("path/helm", 0o755), &[]), (true, report));
        assert_eq!(look_for("helm", (".cargo/quorate-tools/bin/helm", 0o755), &[]), (true, String::new()));
    }

    #[test]
    #[should_panic = "this test needs sh, so it belongs in a slow group"]
    fn a_quick_test_cannot_ask_for_a_tool() {
        assert_slow("sh", ["--exact".to_owned()]);
    }

    #[test]
    fn a_skip_fails_if_all_tests_are_required() {
        let required = [("QUORATE_TESTS_REQUIRE_ALL", "1")];
        assert!(look_for("jq", ("path/jq", 0o755), &required).0);
        assert!(!look_for("helm", ("path/jq", 0o755), &required).0);
        assert!(!look_for("helm", ("path/jq", 0o755), &[("NEXTEST", "1")]).0);
    }
}
