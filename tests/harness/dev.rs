//! Runs the real `quorate dev` as a new user would, and learns its addresses from its ready file.

use crate::{
    client::Client,
    ctl::Ctl,
    free_port::free_ports,
    json::Value,
    permit::Permit,
    process::{self, Process},
    programs,
    wait::eventually_within,
};
use rustix::process::Signal;
use serde::Deserialize;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// Five ports for each of nine nodes, and two for the echo upstream.
const PORTS_MAX: u16 = 47;
/// How many nodes dev starts without `--nodes`.
const NODES_DEFAULT: usize = 3;

/// A running `quorate dev`.
#[derive(Debug)]
pub struct Dev {
    ready: Ready,
    process: Process,
    /// Whether it is stopped instead of killed when it is dropped.
    stops_gracefully: bool,
    permit: Option<Permit>,
    _directory: TempDir,
}

/// Options for `quorate dev`.
#[derive(Clone, Debug, Default)]
pub struct DevOptions {
    /// `--data-dir`; without one dev uses a temporary folder of its own.
    pub data_dir: Option<PathBuf>,
    /// A resource file, given as text, for `--config`.
    pub config: Option<String>,
    /// More arguments.
    pub arguments: Vec<String>,
    /// The text of a file of faults for all nodes.
    pub faults: Option<&'static str>,
}

impl DevOptions {
    /// How many nodes these options start.
    fn node_count(&self) -> usize {
        let value = self.arguments.iter().skip_while(|argument| *argument != "--nodes").nth(1);
        value.map_or(NODES_DEFAULT, |count| count.parse().expect("a number of nodes"))
    }
}

/// The ready file.
#[derive(Clone, Debug, Deserialize)]
pub struct Ready {
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The certificate authority, a PEM file.
    pub ca: PathBuf,
    /// The operator's context file.
    pub context: PathBuf,
    /// A key that the example configuration accepts.
    pub api_key: String,
    /// `host:port` of the echo upstream.
    pub echo: Option<String>,
    /// `host:port` of the echo upstream's new release, which exits on request.
    pub echo_next: Option<String>,
}

/// A node in the ready file.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    /// The node id.
    pub id: u64,
    /// The process id.
    pub pid: u32,
    /// The gateway address.
    pub gateway: String,
    /// The gateway's TLS address.
    pub gateway_tls: String,
    /// Raft and administration.
    pub cluster: String,
    /// Health and metrics.
    pub ops: String,
    /// The web console.
    pub console: Option<String>,
    /// Its data directory.
    pub data_dir: PathBuf,
}

impl Node {
    /// Sends SIGKILL, after checking that the pid still belongs to this node, since the kernel reuses pids.
    fn kill(&self) {
        let command = fs::read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        let folder = self.data_dir.parent().expect("below dev's folder").to_string_lossy();
        if String::from_utf8_lossy(&command).contains(&*folder) {
            process::signal(self.pid, Signal::KILL);
        }
    }
}

impl Dev {
    /// Three nodes with the example configuration.
    pub fn start() -> Self {
        Self::start_with(DevOptions::default())
    }

    /// Waits for a permit, starts `quorate dev`, and waits for the ready file.
    pub fn start_with(options: DevOptions) -> Self {
        let permit = Permit::for_nodes(options.node_count());
        let mut dev = Self::start_beside(options);
        dev.permit = Some(permit);
        dev
    }

    /// Starts without a permit, for the one cluster that many tests share.
    pub fn start_beside(options: DevOptions) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ready_file = directory.path().join("ready.json");
        let mut command = Self::command(&options, directory.path());
        command.arg("--ready-file").arg(&ready_file);
        let keeps_data = command.get_args().any(|argument| argument == "--data-dir");
        // Only dev knows the nodes that it has restarted, and a killed program writes no coverage profile.
        let stops_gracefully = keeps_data
            || command.get_args().any(|argument| argument == "--restart")
            || std::env::var_os("LLVM_PROFILE_FILE").is_some();
        // Its own random choice could meet that of another test. A folder that is used again keeps its ports.
        if !keeps_data {
            command.args(["--base-port", &free_ports(PORTS_MAX).to_string()]);
        }
        // Keep its temporary files inside our directory, so that they are removed with it.
        command.env("TMPDIR", directory.path());
        let mut process = Process::start(command, &directory.path().join("dev"));
        let ready: Ready = eventually_within(Duration::from_secs(120), "the ready file of quorate dev", || {
            assert!(process.ended().is_none(), "quorate dev ended before it was ready\n{}", process.tail());
            let text = fs::read_to_string(&ready_file)?;
            // The file is written atomically, so it is complete if it exists.
            Ok::<_, std::io::Error>(serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}")))
        });
        Self { ready, process, stops_gracefully, permit: None, _directory: directory }
    }

    /// The command line for these options.
    pub fn command(options: &DevOptions, directory: &Path) -> Command {
        let mut command = Command::new(programs::quorate());
        if let Some(faults) = options.faults {
            let file = directory.join("faults.toml");
            fs::write(&file, faults).expect("a file of faults can be written");
            command.arg("--unsafe-test-faults").arg(file);
        }
        command.arg("dev");
        if let Some(data_dir) = &options.data_dir {
            command.arg("--data-dir").arg(data_dir);
        }
        if let Some(config) = &options.config {
            let file = directory.join("config.yaml");
            fs::write(&file, config).expect("a resource file can be written");
            command.arg("--config").arg(file);
        }
        command.args(&options.arguments);
        command
    }

    /// The contents of the ready file.
    pub fn ready(&self) -> &Ready {
        &self.ready
    }

    /// The process of `quorate dev` itself.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// A node by its id.
    pub fn node(&self, id: u64) -> &Node {
        self.ready.nodes.iter().find(|node| node.id == id).unwrap_or_else(|| panic!("no node {id}: {:?}", self.ready))
    }

    /// The operator's command line, with the context as dev wrote it.
    pub fn ctl(&self) -> Ctl {
        let ctl = Ctl::new(&self.ready.context);
        if self.permit.is_none() { ctl.shared() } else { ctl }
    }

    /// The operator's command line, talking to one node only.
    pub fn ctl_at(&self, id: u64) -> Ctl {
        self.ctl().at(&[&self.node(id).cluster])
    }

    /// A client of one node's gateway.
    pub fn client(&self, id: u64) -> Client {
        Client::new(&self.node(id).gateway)
    }

    /// A client of one node's gateway over TLS.
    pub fn tls_client(&self, id: u64) -> Client {
        Client::new(&self.node(id).gateway_tls).tls(&self.ready.ca)
    }

    /// A client of one node's ops listener.
    pub fn ops(&self, id: u64) -> Client {
        Client::new(&self.node(id).ops)
    }

    /// The key that the example configuration accepts.
    pub fn key(&self) -> &str {
        &self.ready.api_key
    }

    /// Waits for a leader and returns its id.
    pub fn leader(&self) -> u64 {
        leader(&self.ctl())
    }

    /// Kills a node's process with SIGKILL.
    pub fn kill_node(&self, id: u64) {
        self.node(id).kill();
    }

    /// Kills everything with SIGKILL, starting with dev itself so that it cannot clean up.
    pub fn kill_all(mut self) {
        self.process.kill();
        for node in &self.ready.nodes {
            node.kill();
        }
        for node in &self.ready.nodes {
            crate::eventually("the nodes are dead", || {
                if process::is_alive(node.pid) { Err(format!("node {} lives", node.id)) } else { Ok(()) }
            });
        }
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.process.tail());
        }
        if self.stops_gracefully {
            // SIGTERM lets the process stop its nodes by itself. Nodes that are left after that are killed.
            self.process.signal(Signal::TERM);
            wait_briefly(|| self.process.ended().is_some());
        } else {
            self.process.kill();
        }
        for node in &self.ready.nodes {
            node.kill();
        }
        // A node that still writes could keep its folder from being removed.
        wait_briefly(|| !self.ready.nodes.iter().any(|node| process::is_alive(node.pid)));
    }
}

/// Waits up to 3 s for the condition. It never panics, since the test may be panicking already.
fn wait_briefly(mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() && started.elapsed() < Duration::from_secs(3) {
        sleep(Duration::from_millis(20));
    }
}

/// Polls `cluster status` until there is a leader, and returns its id.
pub fn leader(ctl: &Ctl) -> u64 {
    crate::eventually("a leader", || {
        let ran = ctl.run_json(["cluster", "status"]);
        if ran.code != 0 {
            return Err(format!("{ran}"));
        }
        ran.done()["leader"].as_u64().ok_or_else(|| format!("none yet: {ran}"))
    })
}

/// The entry of a node in `cluster status`.
pub fn node_status(status: &Value, id: u64) -> Value {
    let nodes = crate::json::list(status, "nodes");
    crate::json::find(nodes, "id", id).unwrap_or_else(|| panic!("no node {id} in {status}")).clone()
}
