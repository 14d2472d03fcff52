//! The build script of both programs: gives a build a version that sorts, and names its commit.
//!
//! Only the sources of the frozen release build its plain version, such as `0.3.0`. They are known by their digest, which
//! needs neither a tag nor git. Any other commit builds `0.3.0+TIME.gCOMMIT`, with the time of the commit in UTC. Sources
//! without a git directory get both from `QUORATE_COMMIT` and `QUORATE_COMMIT_TIME`, or build `0.3.0+dev`. So does every
//! build that is not optimised, because it would otherwise be compiled again with each commit and each edit.
//!
//! Run by hand in the folder `node` with `--digest`, it prints the digest for a freeze.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// Fixed: git's own choice grows with the number of objects in a clone, and the same sources must make the same programs.
const LETTERS: usize = 12;
/// The letters of the commit in a version.
const VERSION_LETTERS: usize = 7;
/// What the programs, the package, the images and the chart are built from. Paths are relative to the workspace.
const SOURCES: [&str; 8] = ["Cargo.lock", "Cargo.toml", "admin-cli", "deploy", "node", "proto", "raft", "storage"];
/// Folders among the sources that no build reads. Hidden files and Markdown are left out too.
const IGNORED: [&str; 5] = ["__pycache__", "benches", "proptest-regressions", "target", "tests"];
/// Holds the digest of the frozen release's sources.
const FROZEN: &str = "../tests/releases/sources.txt";

#[allow(clippy::print_stdout, reason = "how a build script talks to cargo")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    if env::args().any(|argument| argument == "--digest") {
        println!("{}", digest()?);
        return Ok(());
    }
    let given = |name: &str| {
        println!("cargo::rerun-if-env-changed={name}");
        env::var(name).ok().filter(|text| !text.is_empty())
    };
    let (mut commit, mut time) = (given("QUORATE_COMMIT"), given("QUORATE_COMMIT_TIME"));
    let mut is_frozen = false;
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        for path in SOURCES.map(|path| format!("../{path}")).iter().map(String::as_str).chain([FROZEN]) {
            println!("cargo::rerun-if-changed={path}");
        }
        let digest = digest()?;
        is_frozen = fs::read_to_string(FROZEN).is_ok_and(|frozen| frozen.trim() == digest);
        // Sources that were unpacked inside another repository must not take its commit.
        if commit.is_none() && git(&["rev-parse", "--show-cdup"]).is_some_and(|up| up == "../") {
            commit = git(&["rev-parse", "HEAD"]);
            let log = git(&["log", "--first-parent", "--no-show-signature", "--format=%ct"]);
            time = log.and_then(|log| ordered_time(&log));
            // Each commit and each checkout adds a line.
            if let Some(path) = git(&["rev-parse", "--path-format=absolute", "--git-path", "logs/HEAD"]) {
                println!("cargo::rerun-if-changed={path}");
            }
        }
    }
    let commit: String = commit.unwrap_or_default().chars().take(LETTERS).collect();
    let time = time.unwrap_or_else(|| "0".to_owned());
    if !commit.bytes().all(|byte| byte.is_ascii_alphanumeric()) || !time.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("QUORATE_COMMIT must be a commit's hash, and QUORATE_COMMIT_TIME its time as YYYYMMDDhhmmss".into());
    }
    let number = env::var("CARGO_PKG_VERSION")?;
    let version = match (is_frozen, commit.is_empty()) {
        (true, _) => number,
        (false, true) => format!("{number}+dev"),
        (false, false) => format!("{number}+{time}.g{commit:.VERSION_LETTERS$}"),
    };
    let in_parentheses = if commit.is_empty() { String::new() } else { format!(" ({commit})") };
    println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=QUORATE_BUILD_VERSION={version}");
    println!("cargo::rustc-env=QUORATE_VERSION={version}{in_parentheses}");
    Ok(())
}

/// The 128-bit FNV-1a hash of the sources' paths and contents. It detects edits, not forgeries. The standard library's
/// hasher may change with the compiler.
fn digest() -> io::Result<String> {
    let mut hash: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    let mut paths: Vec<PathBuf> = SOURCES.iter().map(|path| Path::new("..").join(path)).collect();
    while let Some(path) = paths.pop() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || IGNORED.contains(&&*name) || path.extension().is_some_and(|kind| kind == "md") {
            continue;
        }
        if path.is_dir() {
            let mut entries = fs::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            entries.sort();
            paths.append(&mut entries);
            continue;
        }
        let contents = fs::read(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        for byte in format!("{} {}\n", path.display(), contents.len()).bytes().chain(contents) {
            hash = (hash ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b);
        }
    }
    Ok(format!("{hash:032x}"))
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
