//! The programs of one release: what they can do, by their `--help`, and how one is run to its end.

use anyhow::{Context as _, ensure};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};
use tests::Ran;

/// What a step or a probe needs beyond the oldest programs on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It runs everywhere.
    Nothing,
    /// The help of this `quoratectl` command lists this subcommand or option.
    Help(&'static str, &'static str),
    /// Commands of `quorate` other than `run` follow the calendar.
    DatedCommands,
    /// Network namespaces.
    Namespaces,
    /// The right to mount.
    Disks,
    /// An older release.
    OlderRelease,
    /// The nodes encrypt their data.
    Encryption,
}

/// `quorate`, and the `quoratectl` beside it.
#[derive(Debug)]
pub struct Programs {
    pub quorate: PathBuf,
    pub quoratectl: PathBuf,
    /// Whether every command takes a faults file. `faketime` does not reach `quorate`, which reads clocks without libc.
    pub has_dated_commands: bool,
    run_help: String,
    helps: RefCell<BTreeMap<&'static str, String>>,
}

impl Programs {
    pub fn new(quorate: &Path) -> anyhow::Result<Self> {
        let quorate = std::path::absolute(quorate)?;
        let quoratectl = quorate.with_file_name("quoratectl");
        ensure!(quorate.is_file(), "there is no program {}", quorate.display());
        ensure!(quoratectl.is_file(), "there is no quoratectl beside {}", quorate.display());
        Ok(Self {
            has_dated_commands: !help(&quorate, "--unsafe-test-faults /dev/null").is_empty(),
            run_help: help(&quorate, "run"),
            helps: RefCell::default(),
            quorate,
            quoratectl,
        })
    }

    /// Whether the help of a `quoratectl` command lists a subcommand or an option.
    pub fn lists(&self, command: &'static str, word: &str) -> bool {
        let mut helps = self.helps.borrow_mut();
        let help = helps.entry(command).or_insert_with(|| help(&self.quoratectl, command));
        help.lines().any(|line| line.split_whitespace().next() == Some(word))
    }

    /// Whether nodes read this environment variable.
    pub fn has_setting(&self, variable: &str) -> bool {
        self.run_help.contains(&format!("{variable}="))
    }
}

/// The help of a command; empty if the program lacks the command.
fn help(program: &Path, command: &str) -> String {
    let output = Command::new(program).args(command.split_whitespace()).arg("--help").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The library that `faketime` preloads. Its wrapper is not used, because a kill would not reach the wrapper's child.
pub fn faketime_library() -> anyhow::Result<String> {
    let found = crate::run::network::perform("faketime", &["-m", "-f", "+0", "printenv", "LD_PRELOAD"], "");
    Ok(found.context("the calendar needs faketime: run tests/prerequisites/install.sh")?.trim().to_owned())
}

/// Runs a command in a folder, and kills it after `limit`. `shown` stands for it in messages.
pub fn complete(command: &Command, folder: &Path, input: &str, limit: Duration, shown: &str) -> anyhow::Result<Ran> {
    let mut limited = Command::new("timeout");
    limited.args(["--signal=KILL", &format!("{:.3}", limit.as_secs_f64())]);
    limited.args(["sh", "-c", "echo $$ > command.pid; exec env \"$@\"", "sh"]);
    // Through `env`, so that `timeout` itself keeps the true time.
    for (name, value) in command.get_envs() {
        limited.arg(format!("{}={}", name.display(), value.unwrap_or_default().display()));
    }
    limited.arg(command.get_program()).args(command.get_args()).current_dir(folder);
    let mut child = limited.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that does not read its input reports why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.code().is_none() {
        // A killed process leaves faketime's shared memory behind, which fails a later one with the same id.
        let pid = fs::read_to_string(folder.join("command.pid")).unwrap_or_default();
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _ = fs::remove_file(format!("/dev/shm/{name}_{}", pid.trim()));
        }
    }
    Ok(Ran {
        arguments: shown.to_owned(),
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}
