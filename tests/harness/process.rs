//! A child process that never outlives the test program. The child leads its own process group. A small shell waits for
//! a pipe from the test program to close, then kills that group and removes its folder, however the test program ended.

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

/// A child process with its output in files.
#[derive(Debug)]
pub struct Process {
    child: Child,
    reaper: Child,
    stdout: PathBuf,
    stderr: PathBuf,
    ended: Option<ExitStatus>,
}

impl Process {
    /// Starts a program; its output goes to `<log>.out` and `<log>.err`, appended.
    pub fn start(command: Command, log: &Path) -> Self {
        Self::start_or_remove(command, log, log.parent().expect("logs lie in a folder of the test"))
    }

    /// Like `start`, but keeps the output folder, however the test program ends.
    pub fn start_and_keep(command: Command, log: &Path) -> Self {
        Self::start_or_remove(command, log, Path::new(""))
    }

    fn start_or_remove(mut command: Command, log: &Path, remove: &Path) -> Self {
        let (stdout, stderr) = (log.with_extension("out"), log.with_extension("err"));
        let child = command
            .stdin(Stdio::null())
            .stdout(append(&stdout))
            .stderr(append(&stderr))
            .process_group_leader()
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let reaper = Command::new("sh")
            .args([
                "-c",
                "cat >/dev/null; kill -s TERM -- \"-$1\" && sleep 2 && kill -s KILL -- \"-$1\"; [ -z \"$2\" ] || rm -rf -- \"$2\"",
                "sh",
            ])
            .arg(child.id().to_string())
            .arg(remove)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group_leader()
            .spawn()
            .expect("sh runs");
        Self { child, reaper, stdout, stderr, ended: None }
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if it has exited. Any processes left in its group are killed.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() && self.has_exited() {
            // Until the child is reaped its pid stays reserved, so no other group can have that id.
            kill_group(self.pid());
            self.ended = Some(self.child.wait().expect("a child can be waited for"));
        }
        self.ended
    }

    /// Whether the child has exited. Does not reap it.
    fn has_exited(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let child = pid(self.pid()).expect("a process has a number");
        rustix::process::waitid(WaitId::Pid(child), options).expect("a child can be asked for").is_some()
    }

    /// Sends SIGKILL to its whole group and waits for it to exit.
    pub fn kill(&mut self) {
        if self.ended().is_none() {
            kill_group(self.pid());
            self.ended = Some(self.child.wait().expect("a child can be waited for"));
        }
    }

    /// Sends a signal, unless it has ended.
    pub fn signal(&mut self, signal_: Signal) {
        if self.ended().is_none() {
            signal(self.pid(), signal_);
        }
    }

    /// Sends SIGTERM and returns the exit code. Kills it and panics if that takes longer than a minute.
    pub fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.exit_code()
    }

    /// Waits up to a minute for it to exit, and returns the exit code.
    pub fn exit_code(&mut self) -> Option<i32> {
        let started = Instant::now();
        loop {
            match self.ended() {
                Some(status) => return status.code(),
                None if started.elapsed() > Duration::from_secs(60) => {
                    self.kill();
                    panic!("did not end within a minute\n{}", self.tail());
                }
                None => sleep(Duration::from_millis(20)),
            }
        }
    }

    /// What it wrote to standard output so far.
    pub fn stdout(&self) -> String {
        read(&self.stdout)
    }

    /// What it wrote to standard error so far.
    pub fn stderr(&self) -> String {
        read(&self.stderr)
    }

    /// The last lines of its output.
    pub fn tail(&self) -> String {
        let last = |text: String| {
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(40)..].join("\n")
        };
        format!(
            "--- {}\n{}\n--- {}\n{}",
            self.stdout.display(),
            last(self.stdout()),
            self.stderr.display(),
            last(self.stderr())
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.tail());
        } else if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            // An instrumented program writes its profile only when it exits by itself.
            self.stop();
        }
        self.kill();
        let _ = self.reaper.kill();
        let _ = self.reaper.wait();
    }
}

/// Sends a signal to a process, which may be gone.
pub fn signal(process: u32, signal: Signal) {
    if let Some(process) = pid(process) {
        let _ = rustix::process::kill_process(process, signal);
    }
}

/// Whether a process exists and is not a zombie.
pub fn is_alive(process: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{process}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('Z')))
}

/// Resident memory of a process, in bytes.
pub fn resident_bytes(process: u32) -> u64 {
    memory_bytes(process, "VmRSS:")
}

/// The most resident memory that the process has had, in bytes.
pub fn peak_resident_bytes(process: u32) -> u64 {
    memory_bytes(process, "VmHWM:")
}

/// Anonymous resident memory in bytes. This excludes the binary, whose size depends on the build.
pub fn own_bytes(process: u32) -> u64 {
    memory_bytes(process, "RssAnon:")
}

fn memory_bytes(process: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("the process is alive");
    let line = status.lines().find(|line| line.starts_with(field)).expect("the kernel says so");
    line.split_whitespace().nth(1).and_then(|number| number.parse::<u64>().ok()).expect("a number of kB") * 1024
}

/// User and system time that a process has used, in seconds.
pub fn cpu_seconds(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("the process is alive");
    // Skip the name, which may contain anything. The state is the third field; user and system time are the 14th and
    // 15th.
    let fields: Vec<&str> = stat.rsplit(')').next().expect("a name in brackets").split_whitespace().collect();
    let ticks = |field: usize| fields[field - 3].parse::<f64>().expect("a number");
    // USER_HZ is 100 on every Linux system (proc_pid_stat(5)).
    (ticks(14) + ticks(15)) / 100.0
}

/// CPU seconds used by a process's threads whose names start with `name`. This reads the scheduler's statistics, which
/// have nanosecond resolution; [`cpu_seconds`] counts hundredths of a second.
pub fn thread_seconds(process: u32, name: &str) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("the process is alive");
    let used = threads.flatten().filter_map(|thread| {
        let read = |file: &str| std::fs::read_to_string(thread.path().join(file)).ok();
        let used = read("comm")?.starts_with(name).then(|| read("schedstat"))??;
        used.split(' ').next()?.parse::<f64>().ok()
    });
    used.sum::<f64>() / 1e9
}

/// Kills a process group. Its leader must not have been reaped, because the pid could then belong to another process.
fn kill_group(leader: u32) {
    if let Some(group) = pid(leader) {
        let _ = rustix::process::kill_process_group(group, Signal::KILL);
    }
}

fn pid(process: u32) -> Option<Pid> {
    i32::try_from(process).ok().and_then(Pid::from_raw)
}

fn append(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn read(path: &Path) -> String {
    let mut text = Vec::new();
    if let Ok(mut file) = File::open(path) {
        let _ = file.read_to_end(&mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

trait Group {
    fn process_group_leader(&mut self) -> &mut Self;
}

impl Group for Command {
    fn process_group_leader(&mut self) -> &mut Self {
        std::os::unix::process::CommandExt::process_group(self, 0)
    }
}
