//! The version that a build gets. The build script runs as cargo runs it, because the programs under test are not
//! optimised, and so name no commit.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

const FILES: [&str; 9] = [
    "Cargo.lock",
    "Cargo.toml",
    "admin-cli/src/main.rs",
    "deploy/systemd/quorate.service",
    "node/gateway/src/lib.rs",
    "proto/peer.proto",
    "raft/machine/src/lib.rs",
    "storage/src/lib.rs",
    "storage/src/log.rs",
];

/// A workspace of version 1.2.3 in a temporary folder, and the compiled build script.
struct Sources {
    folder: TempDir,
    root: PathBuf,
}

impl Sources {
    fn new(below: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/commit.rs");
        let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        output(rustc.args(["--edition", "2024", "-o"]).arg(folder.path().join("script")).arg(source));
        let sources = Self { root: folder.path().join(below), folder };
        for file in FILES {
            sources.write(file, file);
        }
        sources
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn script(&self, package: &str) -> Command {
        let mut script = Command::new(self.folder.path().join("script"));
        script.current_dir(self.root.join(package)).env("PROFILE", "release").env("CARGO_PKG_VERSION", "1.2.3");
        script.env_remove("QUORATE_COMMIT").env_remove("QUORATE_COMMIT_TIME");
        script
    }

    fn version(&self) -> String {
        version(&mut self.script("node"))
    }

    fn freeze(&self) {
        self.write("tests/releases/sources.txt", &output(self.script("node").arg("--digest")));
    }

    /// Commits in the temporary folder, and returns the commit.
    fn commit(&self, date: &str) -> String {
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            git.current_dir(self.folder.path()).env("GIT_COMMITTER_DATE", date);
            output(git.args(["-c", "user.name=a", "-c", "user.email=a@b.example"]).args(arguments))
        };
        git(&["init", "--quiet"]);
        git(&["commit", "--quiet", "--allow-empty", "--message", date]);
        git(&["rev-parse", "HEAD"])
    }
}

fn output(command: &mut Command) -> String {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap()
}

fn version(script: &mut Command) -> String {
    output(script).trim_end().split_once("cargo::rustc-env=QUORATE_VERSION=").expect("a version").1.to_owned()
}

#[test]
fn only_the_frozen_sources_build_the_plain_version() {
    let sources = Sources::new("");
    assert_eq!(sources.version(), "1.2.3+dev");
    sources.freeze();
    assert_eq!(sources.version(), "1.2.3");
    assert_eq!(version(&mut sources.script("admin-cli")), "1.2.3");
    for file in ["README.md", "docs/upgrade.md", "deploy/README.md", "node/tests/it.rs", "node/.lib.rs.swp"] {
        sources.write(file, "no build reads this");
        assert_eq!(sources.version(), "1.2.3", "{file}");
    }
    for file in FILES {
        sources.write(file, &file.to_uppercase());
        assert_eq!(sources.version(), "1.2.3+dev", "{file}");
        sources.write(file, file);
    }
    let (old, new) = (sources.root.join("storage/src/log.rs"), sources.root.join("storage/src/mog.rs"));
    fs::rename(&old, &new).unwrap();
    assert_eq!(sources.version(), "1.2.3+dev");
    fs::rename(new, old).unwrap();

    let commit = sources.commit("2027-01-02T03:04:05+01:00");
    assert_eq!(sources.version(), format!("1.2.3 ({commit:.12})"));
    sources.write("node/gateway/src/new.rs", "");
    assert_eq!(sources.version(), format!("1.2.3+20270102020405.g{commit:.7} ({commit:.12})"));
}

#[test]
fn an_optimised_build_follows_its_sources_and_no_other_does() {
    let sources = Sources::new("");
    sources.freeze();
    sources.commit("2027-01-02T03:04:05Z");
    let printed = output(&mut sources.script("node"));
    for path in FILES.map(|file| file.split('/').next().unwrap()).iter().chain(&["tests/releases/sources.txt"]) {
        assert!(printed.contains(&format!("rerun-if-changed=../{path}\n")), "{path}: {printed}");
    }
    assert!(printed.contains("logs/HEAD\n"), "{printed}");
    assert!(!output(sources.script("node").env("PROFILE", "debug")).contains("rerun-if-changed"));
    assert_eq!(version(sources.script("node").env("PROFILE", "debug")), "1.2.3+dev");
}

#[test]
fn a_later_commit_has_a_later_version() {
    let sources = Sources::new("");
    for (date, time) in [
        ("2027-01-02T03:04:05+01:00", "20270102020405"),
        ("2027-01-02T02:04:05Z", "20270102020406"),
        ("2027-01-02T02:04:05Z", "20270102020407"),
        ("2028-02-29T23:59:59Z", "20280229235959"),
        ("2028-12-31T00:00:00Z", "20281231000000"),
    ] {
        let commit = sources.commit(date);
        assert_eq!(sources.version(), format!("1.2.3+{time}.g{commit:.7} ({commit:.12})"));
    }
}

#[test]
fn sources_inside_another_repository_name_only_a_given_commit() {
    let sources = Sources::new("vendor/quorate");
    sources.commit("2027-01-02T03:04:05Z");
    assert_eq!(sources.version(), "1.2.3+dev");
    let given = version(sources.script("node").env("QUORATE_COMMIT", "0123456789abcdef"));
    assert_eq!(given, "1.2.3+0.g0123456 (0123456789ab)");
}
