//! The build script of both programs: gives an optimised build a version that sorts, and names its commit.
//!
//! The commit with the tag `v0.3.0` builds `0.3.0`. Any other builds `0.3.0+TIME.gCOMMIT`, with the time of the commit
//! in UTC. Sources without a git directory get both from `QUORATE_COMMIT` and `QUORATE_COMMIT_TIME`. Builds that are not
//! optimised do not ask git, because they would be compiled again with each commit.

use std::{env, process::Command};

/// Fixed: git's own choice grows with the number of objects in a clone, and the same sources must make the same programs.
const LETTERS: usize = 12;
/// The letters of the commit in a version.
const VERSION_LETTERS: usize = 7;

#[allow(clippy::print_stdout, reason = "how a build script talks to cargo")]
fn main() -> Result<(), String> {
    let given = |name: &str| {
        println!("cargo::rerun-if-env-changed={name}");
        env::var(name).ok().filter(|text| !text.is_empty())
    };
    let (mut commit, mut time) = (given("QUORATE_COMMIT"), given("QUORATE_COMMIT_TIME"));
    let mut version = env::var("CARGO_PKG_VERSION").unwrap_or_default();
    let mut is_tagged = false;
    // Sources that were unpacked inside another repository must not take its commit.
    let is_clone = || git(&["rev-parse", "--show-cdup"]).is_some_and(|up| up == "../");
    if commit.is_none() && env::var("PROFILE").is_ok_and(|profile| profile == "release") && is_clone() {
        commit = git(&["rev-parse", "HEAD"]);
        time =
            git(&["log", "--first-parent", "--no-show-signature", "--format=%ct"]).and_then(|log| ordered_time(&log));
        is_tagged = git(&["tag", "--points-at", "HEAD", &format!("v{version}")]).is_some_and(|tags| !tags.is_empty());
        // Each commit and each checkout adds a line to the first.
        for path in ["logs/HEAD", "refs/tags"] {
            if let Some(path) = git(&["rev-parse", "--path-format=absolute", "--git-path", path]) {
                println!("cargo::rerun-if-changed={path}");
            }
        }
    }
    let commit: String = commit.unwrap_or_default().chars().take(LETTERS).collect();
    let time = time.unwrap_or_else(|| "0".to_owned());
    if !commit.bytes().all(|byte| byte.is_ascii_alphanumeric()) || !time.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("QUORATE_COMMIT must be a commit's hash, and QUORATE_COMMIT_TIME its time as YYYYMMDDhhmmss".into());
    }
    if !commit.is_empty() && !is_tagged {
        version = format!("{version}+{time}.g{commit:.VERSION_LETTERS$}");
    }
    let in_parentheses = if commit.is_empty() { String::new() } else { format!(" ({commit})") };
    println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=QUORATE_BUILD_VERSION={version}");
    println!("cargo::rustc-env=QUORATE_VERSION={version}{in_parentheses}");
    Ok(())
}

/// The time of the first commit in a log, moved forward until every commit is a second later than its parent. A rebase
/// gives many commits the same second, and a committer's clock can be wrong.
fn ordered_time(log: &str) -> Option<String> {
    let seconds = (0..).zip(log.lines()).filter_map(|(depth, time)| Some(time.parse::<u64>().ok()? + depth)).max()?;
    let (mut year, mut month, mut days) = (1970, 1, seconds / 86_400);
    loop {
        let length = match month {
            2 => 28 + u64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        let Some(left) = days.checked_sub(length) else { break };
        (year, month, days) = (year + month / 12, month % 12 + 1, left);
    }
    let (day, hour, minute, second) = (days + 1, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
    Some(format!("{year}{month:02}{day:02}{hour:02}{minute:02}{second:02}"))
}

/// What git says, if there is a git directory.
fn git(arguments: &[&str]) -> Option<String> {
    let said = Command::new("git").args(arguments).output().ok().filter(|said| said.status.success())?;
    Some(String::from_utf8(said.stdout).ok()?.trim().to_owned())
}
