//! The node processes. Each has a pipe from dev as its standard input. If dev dies for any reason, the pipe closes and
//! the nodes stop.

use super::{
    DevError,
    home::{DevDirectory, Layout},
};
use std::{collections::BTreeMap, path::PathBuf, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, ChildStdin, Command},
    sync::mpsc,
};

/// How long nodes get to stop gracefully.
const STOP_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The delay between readiness checks.
const CHECK_PAUSE: Duration = Duration::from_millis(50);
/// Timeout for one readiness check.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines shown from the end of a failed node's log.
const LOG_LINES_SHOWN: usize = 15;
/// Maximum bytes taken from the end of the log for those lines.
const LOG_BYTES_SHOWN: usize = 16 * 1024;

/// The node processes.
pub(super) struct Children {
    program: PathBuf,
    folders: BTreeMap<u64, Folder>,
    running: BTreeMap<u64, RunningChild>,
    ends: mpsc::Receiver<ChildExit>,
    tell_end: mpsc::Sender<ChildExit>,
}

struct Folder {
    settings: PathBuf,
    log: PathBuf,
}

struct RunningChild {
    pid: u32,
    /// Dropping this closes the pipe, which stops the node.
    _stdin: Option<ChildStdin>,
    kill: tokio::sync::oneshot::Sender<()>,
    waiting: tokio::task::JoinHandle<()>,
}

/// The exit of a node's process.
pub(super) struct ChildExit {
    pub node: u64,
    /// The exit status, as text.
    pub status: String,
}

impl Children {
    pub(super) fn new(home: &DevDirectory) -> Result<Self, DevError> {
        let program = std::env::current_exe()
            .map_err(|source| DevError::System { what: "locating the quorate executable", source })?;
        let (tell_end, ends) = mpsc::channel(16);
        let folders =
            (1..=9).map(|id| (id, Folder { settings: home.settings_file(id), log: home.log_file(id) })).collect();
        Ok(Self { program, folders, running: BTreeMap::new(), ends, tell_end })
    }

    /// The process id of a running node.
    pub(super) fn pid(&self, node: u64) -> Option<u32> {
        self.running.get(&node).map(|running| running.pid)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Runs a command for a node and waits for it to finish. Returns its output.
    pub(super) async fn perform(&self, node: u64, arguments: &[&str]) -> Result<String, DevError> {
        let folder = self.folder(node)?;
        let output = self
            .command(folder, arguments)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .map_err(|source| DevError::System { what: "starting a node's process", source })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(DevError::Node { node, message })
    }

    /// Starts a node.
    pub(super) fn start(&mut self, node: u64) -> Result<(), DevError> {
        let folder = self.folder(node)?;
        let failed = |source| DevError::File { file: folder.log.clone(), source };
        let log = std::fs::OpenOptions::new().create(true).append(true).open(&folder.log).map_err(failed)?;
        let also_log = log.try_clone().map_err(failed)?;
        let mut child = self
            .command(folder, &["run", "--stop-with-stdin"])
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(also_log)
            // A separate process group, so that Ctrl-C only reaches dev, which then stops the nodes itself.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| DevError::System { what: "starting a node's process", source })?;
        let stdin = child.stdin.take();
        let pid = child.id().unwrap_or_default();
        let (kill, killed) = tokio::sync::oneshot::channel();
        let waiting = tokio::spawn(wait(node, child, killed, self.tell_end.clone()));
        self.running.insert(node, RunningChild { pid, _stdin: stdin, kill, waiting });
        Ok(())
    }

    /// Waits until any node's process exits.
    pub(super) async fn next_end(&mut self) -> ChildExit {
        match self.ends.recv().await {
            Some(event) => {
                self.running.remove(&event.node);
                event
            }
            // `self` holds a sender, so the channel cannot close.
            None => std::future::pending().await,
        }
    }

    /// Waits until a node reports that it is ready.
    pub(super) async fn wait_ready(&mut self, layout: &Layout, node: u64, timeout: Duration) -> Result<(), DevError> {
        let ops = layout
            .nodes
            .iter()
            .find(|known| known.id == node)
            .map(|known| known.ops)
            .ok_or_else(|| DevError::Options(format!("there is no node {node}")))?;
        let deadline = tokio::time::Instant::now() + timeout;
        let mut last = String::from("the node does not respond");
        while tokio::time::Instant::now() < deadline {
            if let Ok(event) = self.ends.try_recv() {
                self.running.remove(&event.node);
                let message = format!("the process exited ({})\n{}", event.status, self.end_of_log(event.node));
                return Err(DevError::Node { node: event.node, message });
            }
            match tokio::time::timeout(ANSWER_TIMEOUT, ask_ready(ops)).await {
                Ok(Ok(Readiness::Ready)) => return Ok(()),
                Ok(Ok(Readiness::NotReady(why))) => last = why,
                Ok(Err(_)) | Err(_) => {}
            }
            tokio::time::sleep(CHECK_PAUSE).await;
        }
        let message = format!("it was not ready in {} s: {last}\n{}", timeout.as_secs(), self.end_of_log(node));
        Err(DevError::Node { node, message })
    }

    /// Stops all nodes.
    pub(super) async fn stop(mut self) {
        let mut waiting = Vec::new();
        let mut kills = Vec::new();
        for running in std::mem::take(&mut self.running).into_values() {
            waiting.push(running.waiting);
            kills.push(running.kill);
        }
        // Their standard inputs are now closed, which makes them stop.
        self.ends.close();
        let all = futures::future::join_all(waiting);
        let mut all = std::pin::pin!(all);
        if tokio::time::timeout(STOP_TIMEOUT, &mut all).await.is_err() {
            for kill in kills {
                let _ = kill.send(());
            }
            all.await;
        }
    }

    fn folder(&self, node: u64) -> Result<&Folder, DevError> {
        self.folders.get(&node).ok_or_else(|| DevError::Options(format!("there is no node {node}")))
    }

    fn command(&self, folder: &Folder, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        // Settings meant for a real node on this machine must not apply to these nodes.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        if let Some(file) = crate::faults::file() {
            command.arg("--unsafe-test-faults").arg(file);
        }
        if let Some((verb, rest)) = arguments.split_first() {
            command.arg(verb).arg("--config").arg(&folder.settings).args(rest);
        }
        command
    }

    fn end_of_log(&self, node: u64) -> String {
        let Some(folder) = self.folders.get(&node) else { return String::new() };
        let bytes = std::fs::read(&folder.log).unwrap_or_default();
        let end = bytes.get(bytes.len().saturating_sub(LOG_BYTES_SHOWN)..).unwrap_or_default();
        let text = String::from_utf8_lossy(end);
        let lines: Vec<&str> = text.lines().collect();
        let shown = lines.get(lines.len().saturating_sub(LOG_LINES_SHOWN)..).unwrap_or_default();
        format!("The end of {}:\n  {}", folder.log.display(), shown.join("\n  "))
    }
}

/// Waits for a process to exit, or kills it on request.
async fn wait(
    node: u64,
    mut child: Child,
    killed: tokio::sync::oneshot::Receiver<()>,
    tell_end: mpsc::Sender<ChildExit>,
) {
    let ended = tokio::select! {
        ended = child.wait() => ended,
        Ok(()) = killed => {
            let _ = child.start_kill();
            child.wait().await
        }
    };
    let status = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
    let _ = tell_end.send(ChildExit { node, status }).await;
}

enum Readiness {
    Ready,
    NotReady(String),
}

/// Requests `/readyz` with minimal HTTP.
async fn ask_ready(ops: std::net::SocketAddr) -> std::io::Result<Readiness> {
    const ANSWER_BYTES_MAX: u64 = 4096;
    let mut stream = TcpStream::connect(ops).await?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
    let status = answer.split_whitespace().nth(1);
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body).trim();
    Ok(if status == Some("200") { Readiness::Ready } else { Readiness::NotReady(body.to_owned()) })
}
