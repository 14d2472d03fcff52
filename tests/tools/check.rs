//! The scripts in `.ci`: the kept build folder never runs a stale program, and the quick check selects what has changed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};
use tempfile::TempDir;
use tests::programs;

/// A repository with our scripts and a program that prints one word. Each commit has another word of the same length.
struct Repository(TempDir);

impl Repository {
    fn create() -> Option<Self> {
        programs::installed("git").and(programs::installed("rsync"))?;
        let repository = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(repository.0.path().join("first/.ci")).unwrap();
        for script in [".ci/warm", ".ci/rustc", ".ci/steps.sh", ".ci/release"] {
            fs::copy(root().join(script), repository.0.path().join("first").join(script)).unwrap();
        }
        repository.done(
            r#"git init -q && git config user.name test && git config user.email test@example.com && mkdir src
            printf '[package]\nname = "word"\nedition = "2024"\n' >Cargo.toml
            echo 'fn main() { print!("{}", if cfg!(other) { "other" } else { include_str!("word") }); }' >src/main.rs
            cargo generate-lockfile -q
            for word in old new; do printf $word >src/word; git add .; git commit -qm $word; done"#,
        );
        Some(repository)
    }

    fn run(&self, script: &str) -> Output {
        let mut shell = Command::new("bash");
        shell.args(["-ec", script]).current_dir(self.0.path().join("first"));
        shell.env("QUORATE_CHECK_DIR", self.0.path().join("kept")).env("GIT_CONFIG_GLOBAL", "/dev/null");
        shell.output().unwrap()
    }

    /// The script's output, and whether it has compiled the program.
    #[track_caller]
    fn done(&self, script: &str) -> (String, bool) {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8_lossy(&output.stderr).contains("Compiling"))
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[test]
#[ignore = "tools"]
fn the_kept_build_follows_the_content_of_the_checkout() {
    let Some(repository) = Repository::create() else { return };
    for (change, word, compiles) in [
        (":", "new", true),
        ("git clone -q . ../second; cd ../second", "new", false),
        ("git revert --no-edit HEAD >&2; touch -d 2020-01-01 src/word", "old", true),
        ("cd ../second; touch -d 2020-01-01 src/word", "new", true),
        ("find ../kept/target -exec touch -d tomorrow {} +", "old", true),
        ("printf one >src/a; printf old >src/b; ln -sf a src/word", "one", true),
        ("ln -sf b src/word", "old", true),
        (".ci/warm --clean true", "old", true),
        (r#"sed -i 's/exec "$@"/& --cfg other/' .ci/rustc"#, "other", true),
    ] {
        assert_eq!(repository.done(&format!("{change}\n.ci/warm cargo run")), (word.to_owned(), compiles), "{change}");
    }
}

#[test]
#[ignore = "tools"]
fn what_the_checkout_lacks_cannot_pass() {
    let Some(repository) = Repository::create() else { return };
    let check = ".ci/warm sh -c 'cargo build && $CARGO_TARGET_DIR/debug/word'";
    for change in ["rm src/word", "git rm -q --cached src/word; echo word >.gitignore", "mv src/main.rs src/lib.rs"] {
        assert_eq!(repository.done(&format!("git reset -q --hard; git clean -fq; {check}")).0, "new");
        repository.done(change);
        assert!(!repository.run(check).status.success(), "{change}");
    }
}

#[test]
#[ignore = "tools"]
fn a_folder_with_other_files_is_not_used_for_the_copy() {
    let Some(repository) = Repository::create() else { return };
    let refused = repository.run("mkdir -p ../kept/source; touch ../kept/source/mine; .ci/warm true");
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(repository.0.path().join("kept/source/mine").exists());
}

#[test]
#[ignore = "tools"]
fn the_quick_check_selects_the_tests_of_a_change() {
    let Some(_) = programs::installed("python3").and(programs::installed("git")) else { return };
    for (path, selected, left_out) in [
        ("node/gateway/src/lib.rs", "rdeps(=gateway)", "rdeps(=quorate)"),
        ("raft/session/src/deleted.rs", "every_promise_holds", "rdeps(=raft)"),
        ("tests/admin/teams/interference/commands.txt", "admin::teams::interference", "docs::tours"),
        ("docs/mcp.md", "docs::tours", "rdeps"),
        ("docs/install.md", "tools::packages", "rdeps"),
        ("docs/policies.md", "rdeps(=access)", "rdeps(=raft)"),
        ("Cargo.lock", "rdeps(=units)", "docs::tours"),
    ] {
        let script = format!("echo {path} | python3 .ci/select_tests.py");
        let output = Command::new("sh").args(["-c", &script]).current_dir(root()).output().unwrap();
        let filter = String::from_utf8_lossy(&output.stdout);
        assert!(filter.contains(selected) && !filter.contains(left_out), "{path}: {output:?}");
    }
}

#[test]
#[ignore = "tools"]
fn every_file_of_the_black_box_tests_selects_a_module() {
    let Some(python) = programs::installed("python3") else { return };
    let script = "
import os
from select_tests import *
modules = black_box_modules()
for folder, below, files in os.walk('tests'):
    below[:] = set(below) - {'bench', 'features', 'groups', 'harness', 'histories', 'kubernetes', 'prerequisites', 'protections', 'tidy', 'upgrade_notes', 'node_modules', '__pycache__'}
    for path in (Path(folder, name) for name in files if name != 'Cargo.toml'):
        if (path.suffix != '.rs' or 'fn ' in read(path)) and not modules_for(path, modules):
            print(path)";
    let output =
        Command::new(python).args(["-Bc", script]).env("PYTHONPATH", ".ci").current_dir(root()).output().unwrap();
    assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
}

#[test]
#[ignore = "tools"]
fn a_killed_check_neither_passes_nor_frees_the_copy() {
    let Some(repository) = Repository::create() else { return };
    for signal in ["TERM", "HUP", "KILL"] {
        let killed = repository.run(&format!(". .ci/steps.sh; step tests; kill -{signal} $$"));
        let said = String::from_utf8_lossy(&killed.stdout);
        assert!(said.contains("== tests") && !said.contains("Passed"), "{signal}: {said}");
        let script = format!(
            "rm -f ../began ../ends; mkfifo ../began ../ends
            .ci/warm sh -c 'echo >../../began; read line <../../ends' &
            read line <../began; kill -{signal} $!; wait $! || true
            flock --nonblock ../kept/lock printf free || printf held; echo >../ends"
        );
        assert_eq!(repository.done(&script).0, "held", "{signal}");
    }
}

#[test]
#[ignore = "tools"]
fn the_release_check_resumes_and_lists_what_did_not_run() {
    let Some(repository) = Repository::create() else { return };
    repository.done(r"printf 'once product mkdir ../ran\nlate code test -e ../fixed; true\ncut all [ -e ../fixed ] || kill $PPID\n' >.ci/release-steps");
    let after =
        |file: &str| format!("install -D /dev/null {file}; git add {file}; git commit -qm next; .ci/release --list");
    for (script, code, listed) in [
        (".ci/release", 2, ""),
        ("git add .; git commit -qm steps; .ci/release typo", 2, ""),
        (".ci/release once", 1, "passed once NOT RUN late NOT RUN cut"),
        (".ci/release || .ci/release --list", 1, "passed once FAILED late INTERRUPTED cut"),
        ("touch ../fixed; .ci/release", 0, "passed once passed late passed cut"),
        (&after("page.md"), 1, "passed once passed late NOT RUN cut"),
        (&after("node/tests/new.rs"), 1, "passed once NOT RUN late NOT RUN cut"),
        (&after("node/new.rs"), 1, "NOT RUN once NOT RUN late NOT RUN cut"),
        ("echo own product,node/tests true >.ci/release-steps; git commit -qam own; .ci/release", 0, "passed own"),
        (&after("tests/other.rs"), 0, "passed own"),
        (&after("node/tests/own.rs"), 1, "NOT RUN own"),
        ("echo own product,typo true >.ci/release-steps; git commit -qam path; .ci/release --list", 2, ""),
        ("echo edit all touch edited >.ci/release-steps; git commit -qam edit; .ci/release", 2, ""),
        ("rm edited; .ci/release --list", 1, "INTERRUPTED edit"),
        ("echo edit all true >>.ci/release-steps; git commit -qam twice; .ci/release --list", 2, ""),
        ("echo edit typo true >.ci/release-steps; git commit -qam typo; .ci/release --list", 2, ""),
    ] {
        let output = repository.run(script);
        let words = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!((output.status.code(), words.as_str()), (Some(code), listed), "{script}: {output:?}");
    }
}
