//! The previous release. Its programs are built once from the git history, into `quorate-releases` in cargo's home or the
//! folder in `QUORATE_RELEASES_DIR`. All releases share its folder `build`, because they share most dependencies.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A past release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The commit that it was built from.
    pub commit: String,
}

impl Release {
    /// The release whose commit is in `QUORATE_RELEASE`, or else [`Self::frozen`].
    pub fn last() -> Self {
        std::env::var("QUORATE_RELEASE").map_or_else(|_| Self::frozen(), |commit| Self::of(&commit))
    }

    /// The newest release in `tests/releases`. Only that has a list of its interface.
    pub fn frozen() -> Self {
        let mut lists = fs::read_dir(root().join("tests/releases/interfaces")).expect("the frozen releases");
        let list = lists.next().and_then(Result::ok).expect("a frozen interface").path();
        Self::of(&list.file_stem().expect("a commit").to_string_lossy())
    }

    /// The release of a commit.
    pub fn of(commit: &str) -> Self {
        Self { commit: commit.to_owned() }
    }

    /// The release's gateway binary. It is built on first use, which takes minutes.
    pub fn quorate(&self) -> PathBuf {
        let releases = std::env::var_os("QUORATE_RELEASES_DIR")
            .map_or_else(|| prerequisites::cargo_home().join("quorate-releases"), PathBuf::from);
        let folder = releases.join(&self.commit);
        let program = folder.join("quorate");
        if !program.is_file() {
            fs::create_dir_all(&releases).expect("a folder for the releases");
            // One build at a time, also across processes.
            let lock = fs::File::create(releases.join("lock")).expect("a lock file");
            lock.lock().expect("the lock");
            if !program.is_file() {
                self.build(&folder, &releases.join("build"));
            }
        }
        program
    }

    fn build(&self, folder: &Path, build: &Path) {
        let source = folder.join("source");
        fs::create_dir_all(&source).expect("a folder for the source");
        let mut archive = Command::new("git")
            .args(["archive", &self.commit])
            .current_dir(root())
            .stdout(Stdio::piped())
            .spawn()
            .expect("git runs");
        // With their own times, cargo could take these files for those of the last build.
        let unpacked = Command::new("tar")
            .args(["--touch", "-xC"])
            .arg(&source)
            .stdin(archive.stdout.take().expect("piped"))
            .status()
            .expect("tar runs");
        assert!(archive.wait().expect("git ends").success() && unpacked.success(), "no source of {self:?}");
        let built = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--quiet", "--locked", "--package", "quorate", "--package", "quoratectl"])
            .current_dir(&source)
            .env("CARGO_TARGET_DIR", build)
            .env("CARGO_INCREMENTAL", "0")
            .status()
            .expect("cargo runs");
        assert!(built.success(), "cargo could not build {self:?}");
        // Rename into place, and the gateway last, so that both are complete if it exists.
        for program in ["quoratectl", "quorate"] {
            fs::rename(build.join("debug").join(program), folder.join(program)).expect("a program was built");
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
