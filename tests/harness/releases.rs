//! Past releases. The changelog names the commit of each. Their programs are built once from the git history, into
//! `target/releases` or the folder in `QUORATE_RELEASES_DIR`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
};

/// A release that the changelog names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The version, such as `0.1.0`.
    pub version: String,
    /// The commit that it was built from.
    pub commit: String,
}

/// One build at a time.
static BUILDING: Mutex<()> = Mutex::new(());

impl Release {
    /// The newest release whose commit is in the changelog.
    pub fn last() -> Self {
        let text = fs::read_to_string(root().join("CHANGELOG.md")).expect("a changelog");
        Self::first_of(&text).expect("the changelog names the commit of a release")
    }

    /// The first release listed in a changelog, which is the newest.
    fn first_of(changelog: &str) -> Option<Self> {
        let mut version = "";
        changelog.lines().find_map(|line| {
            if let Some(heading) = line.strip_prefix("## [") {
                version = heading.split(']').next()?;
            }
            let commit = line.strip_prefix("Commit `")?.split('`').next()?;
            Some(Self { version: version.to_owned(), commit: commit.to_owned() })
        })
    }

    /// The release's gateway binary. It is built on first use, which takes minutes.
    pub fn quorate(&self) -> PathBuf {
        let _building = BUILDING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let folder = std::env::var_os("QUORATE_RELEASES_DIR").map_or_else(target, PathBuf::from).join(&self.version);
        let program = folder.join("quorate");
        if !program.is_file() {
            self.build(&folder);
        }
        program
    }

    fn build(&self, folder: &Path) {
        let source = folder.join("source");
        fs::create_dir_all(&source).expect("a folder for the source");
        let mut archive = Command::new("git")
            .args(["archive", &self.commit])
            .current_dir(root())
            .stdout(Stdio::piped())
            .spawn()
            .expect("git runs");
        let unpacked = Command::new("tar")
            .arg("-xC")
            .arg(&source)
            .stdin(archive.stdout.take().expect("piped"))
            .status()
            .expect("tar runs");
        assert!(archive.wait().expect("git ends").success() && unpacked.success(), "no source of {self:?}");
        let built = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--quiet", "--locked", "--package", "quorate"])
            .current_dir(&source)
            .env("CARGO_TARGET_DIR", folder.join("build"))
            .status()
            .expect("cargo runs");
        assert!(built.success(), "cargo could not build {self:?}");
        // Rename into place, so that the binary is complete if it exists.
        fs::rename(folder.join("build/debug/quorate"), folder.join("quorate")).expect("a program was built");
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The default releases folder, next to this build's profile directories.
fn target() -> PathBuf {
    let this = std::env::current_exe().expect("the path of this program");
    let profile = this.ancestors().skip(1).find(|folder| !folder.ends_with("deps")).expect("target/<profile>");
    profile.parent().expect("target").join("releases")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_release_is_the_newest_one_with_a_commit() {
        let text = "## [Unreleased]\n\n## [0.3.0] - 2027-02-01\n\n## [0.2.0] - 2027-01-01\n\nCommit `abc`.\n\n## [0.1.0]\n\nCommit `def`.\n";
        let last = Release { version: "0.2.0".to_owned(), commit: "abc".to_owned() };
        assert_eq!(Release::first_of(text), Some(last));
        assert_eq!(Release::first_of("## [0.2.0]\n"), None);
        assert_eq!(Release::last().commit.len(), 40);
    }
}
