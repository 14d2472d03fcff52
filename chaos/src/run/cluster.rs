//! The cluster under test: real `quorate` processes that the harness starts, stops, kills, pauses and replaces. Their
//! settings, data and logs are in the run's folder. Nothing here panics when the product misbehaves, since finding that
//! is the purpose of a run.

use super::{network::Network, operator::Operator};
use crate::history::{Recorder, Secret};
use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tests::{
    client::{Client, get},
    free_port::free_port,
    process::Process,
};

/// Initially empty slots, for nodes added during the run.
const SPARE_PLACES: usize = 2;
/// Timeout for a status request. A healthy node responds at once.
const STATUS_PATIENCE: Duration = Duration::from_secs(1);
/// Timeout for a node of a new cluster to become ready, on a busy machine.
const START_PATIENCE: Duration = Duration::from_secs(120);
/// Timeout for a graceful stop. A node drains for at most 5 s, then exits.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
/// Maximum duration of one join attempt.
const JOIN_PATIENCE_MAX: Duration = Duration::from_secs(20);
/// Test settings for every node: state digests, and a snapshot interval short enough that a run of a few minutes takes
/// many snapshots and compacts the log.
const ALWAYS: &str = "snapshot_entries = 400
digest_entries = 50
";

/// A cluster of real processes.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes' network.
    pub network: Network,
    /// The nodes by slot (called a place in the code). A slot may be empty.
    pub nodes: Vec<Node>,
    /// The workload's view of the nodes.
    pub seats: Arc<Seats>,
    /// The history recorder.
    pub recorder: Recorder,
    /// The admin API client.
    pub operator: Operator,
    /// How many nodes there were at the start.
    pub size: usize,
    /// Violations that the faults themselves detected.
    pub broken: Vec<String>,
    /// Names of nodes whose joins failed, and that may still be members.
    pub abandoned: Vec<String>,
    folder: PathBuf,
    quorate: PathBuf,
    /// The binary of an older release, if any.
    older: Option<PathBuf>,
    joined: u64,
}

/// A node slot and its current occupant.
#[derive(Debug)]
pub struct Node {
    /// The slot index, from 0.
    pub place: usize,
    /// The node id; 0 while the slot is empty.
    pub id: u64,
    /// The node name. A replacement node gets a new one.
    pub name: String,
    /// Its settings, data and logs.
    pub folder: PathBuf,
    /// The running program, also while it is paused.
    pub process: Option<Process>,
    /// The fault that holds the node's process or disk, if any. No other fault may touch them meanwhile.
    pub held_by: Option<String>,
    /// Whether the fault that holds the node may cause it to exit. Otherwise an exit is a finding.
    pub may_end: bool,
    /// Whether the node was removed from the cluster, and will therefore exit.
    pub removed: bool,
    /// Whether it runs the older release.
    pub is_older: bool,
    /// The injected wall clock offset.
    pub utc_ahead_ms: i64,
    /// The injected rate error of the monotonic clock, in parts per million.
    pub boot_rate_ppm: i64,
    /// The injected delay per sync.
    pub sync_delay_ms: u64,
    /// Whether its syncs fail.
    pub sync_fails: bool,
    address: [String; 3],
}

/// The clients' view of the nodes.
#[derive(Debug)]
pub struct Seats(pub Vec<Seat>);

/// A slot's addresses and its current node.
#[derive(Debug)]
pub struct Seat {
    /// The gateway.
    pub gateway: String,
    /// The cluster listener.
    pub cluster: String,
    /// The ops listener.
    pub ops: String,
    id: AtomicU64,
    incarnation: AtomicU64,
    is_wan: AtomicBool,
}

/// The parameters of a new cluster.
#[derive(Debug)]
pub struct Wanted<'a> {
    /// How many nodes.
    pub nodes: usize,
    /// The `quorate` binary.
    pub quorate: &'a Path,
    /// The binary of an older release, which all nodes start with.
    pub older: Option<&'a Path>,
    /// The run's folder.
    pub folder: &'a Path,
    /// Do not use network namespaces, even if they are permitted.
    pub loopback: bool,
}

impl Seat {
    /// The id of the node in this slot; 0 if empty.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id.load(Ordering::Relaxed)
    }

    /// The number of processes started in this slot so far.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::Relaxed)
    }

    /// Whether the slot's processes start with the timing `wan`.
    #[must_use]
    pub fn is_wan(&self) -> bool {
        self.is_wan.load(Ordering::Relaxed)
    }
}

impl Cluster {
    /// Starts a cluster and waits until all nodes are ready.
    ///
    /// # Errors
    /// If the cluster does not come up. Without faults, that means a machine failure or a product bug.
    pub fn start(wanted: &Wanted<'_>, recorder: Recorder) -> anyhow::Result<Self> {
        let places = wanted.nodes + SPARE_PLACES;
        let network = Network::make(places, wanted.loopback);
        let addresses: Vec<[String; 3]> = (0..places).map(|place| addresses(&network, place)).collect();
        let seats = addresses.iter().map(|[gateway, cluster, ops]| Seat {
            gateway: gateway.clone(),
            cluster: cluster.clone(),
            ops: ops.clone(),
            id: AtomicU64::new(0),
            incarnation: AtomicU64::new(0),
            is_wan: AtomicBool::new(false),
        });
        let seats = Arc::new(Seats(seats.collect()));
        let nodes = addresses.into_iter().enumerate().map(|(place, address)| Node::empty(place, address)).collect();
        let context = wanted.folder.join("operator");
        let mut cluster = Self {
            network,
            nodes,
            seats,
            recorder,
            operator: Operator::new(Path::new(""), &[]),
            size: wanted.nodes,
            broken: Vec::new(),
            abandoned: Vec::new(),
            folder: wanted.folder.to_owned(),
            quorate: wanted.quorate.to_owned(),
            older: wanted.older.map(Path::to_owned),
            joined: 0,
        };
        cluster.prepare(0, wanted.nodes)?;
        let made = cluster.quorate(0, "init", &["--context-dir", text(&context)?])?;
        let token = made["join_token"].as_str().context("init prints a join token")?;
        cluster.hide("the first join token", token, &[]);
        let file = made["context"].as_str().context("init prints the context")?;
        let addresses: Vec<String> = cluster.seats.0.iter().map(|seat| seat.cluster.clone()).collect();
        cluster.operator = Operator::new(Path::new(file), &addresses);
        cluster.is_there(0, made["node"].as_u64().context("init prints the node's number")?);
        cluster.run(0)?;
        cluster.wait_ready(0)?;
        for place in 1..wanted.nodes {
            cluster.join(place, START_PATIENCE)?;
            cluster.wait_ready(place)?;
        }
        cluster.wait_voting(wanted.nodes)?;
        Ok(cluster)
    }

    /// Writes a new node's settings to its own folder.
    fn prepare(&mut self, place: usize, voters: usize) -> anyhow::Result<()> {
        self.joined += 1;
        let name = format!("n{}", self.joined);
        let folder = self.folder.join(crate::history::WRITTEN_FOLDER).join(&name);
        fs::create_dir_all(&folder)?;
        let own = self.network.own();
        let node = self.nodes.get_mut(place).context("no such place")?;
        let [gateway, cluster, ops] = &node.address;
        let mut settings = format!("name = \"{name}\"\ndata_dir = \"data\"\naccess_log = \"./access.log\"\n");
        // Keep the number of voters odd: a fourth node is a learner.
        writeln!(settings, "voters = {}\ndrain_delay = \"500ms\"\ndrain_timeout = \"5s\"", voters - (voters + 1) % 2)?;
        writeln!(settings, "[gateway]\nbind = \"{gateway}\"\nworkers = 2\ntrusted_proxies = [\"{own}/32\"]")?;
        writeln!(settings, "[cluster]\nbind = \"{cluster}\"\n[ops]\nbind = \"{ops}\"")?;
        fs::write(folder.join("node.toml"), settings)?;
        fs::write(folder.join(FAULTS), ALWAYS)?;
        (node.name, node.folder, node.removed, node.may_end) = (name, folder, false, false);
        (node.utc_ahead_ms, node.boot_rate_ppm) = (0, 0);
        (node.sync_delay_ms, node.sync_fails) = (0, false);
        node.is_older = self.older.is_some();
        Ok(())
    }

    /// The program that a node runs.
    fn program(&self, place: usize) -> PathBuf {
        let is_older = self.nodes.get(place).is_some_and(|node| node.is_older);
        self.older.as_ref().filter(|_| is_older).unwrap_or(&self.quorate).clone()
    }

    /// The binary under test; the newer one if there are two releases.
    #[must_use]
    pub fn program_of_today(&self) -> &Path {
        &self.quorate
    }

    /// The run's folder, for files that are not checked.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Stops a node gracefully, restarts it with the other release, and waits until it responds. Returns its new
    /// version and binary.
    ///
    /// # Errors
    /// If the node does not stop cleanly or does not come back.
    pub fn change_release(&mut self, place: usize) -> anyhow::Result<String> {
        self.stop_gracefully(place)?;
        self.node_mut(place)?.is_older ^= true;
        self.run(place)?;
        // Include the path, because two builds of the same version also count as different releases.
        Ok(format!("{} of {}", self.answers(place)?["version"], self.program(place).display()))
    }

    /// Restarts a node with the timing `wan` or `lan`, and waits until it responds.
    ///
    /// # Errors
    /// If the node does not stop cleanly or does not come back.
    pub fn change_timing(&mut self, place: usize, is_wan: bool) -> anyhow::Result<()> {
        if self.node(place)?.process.is_some() {
            self.stop_gracefully(place)?;
        }
        self.seats.0.get(place).context("no such place")?.is_wan.store(is_wan, Ordering::Relaxed);
        self.run(place)?;
        self.answers(place).map(drop)
    }

    fn stop_gracefully(&mut self, place: usize) -> anyhow::Result<()> {
        // A process that has just started has no signal handlers yet, so SIGTERM would kill it.
        self.answers(place)?;
        let node = self.node_mut(place)?;
        let mut process = node.process.take().with_context(|| format!("{} does not run", node.name))?;
        process.signal(Signal::TERM);
        let began = Instant::now();
        let ended = loop {
            match process.ended() {
                Some(ended) => break ended,
                None if began.elapsed() > STOP_PATIENCE => {
                    process.kill();
                    bail!("{} was told to stop, and went on for {STOP_PATIENCE:?}\n{}", node.name, process.tail());
                }
                None => std::thread::sleep(Duration::from_millis(20)),
            }
        };
        let name = node.name.clone();
        if !ended.success() {
            self.broken.push(format!("{name} was told to stop and ended with {ended}\n{}", process.tail()));
        }
        Ok(())
    }

    /// Waits until a node reports its status.
    fn answers(&self, place: usize) -> anyhow::Result<Value> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.status(place) {
                return Ok(status);
            }
            ensure!(began.elapsed() < STOP_PATIENCE, "node {place} does not answer");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Runs `quorate VERB` for a node to completion, and returns its JSON output.
    fn quorate(&self, place: usize, verb: &str, arguments: &[&str]) -> anyhow::Result<Value> {
        let node = self.node(place)?;
        let output = Command::new("timeout")
            .args(["--signal=KILL", "60"])
            .args(self.network.command(place, &self.program(place)).get_program_and_arguments())
            .args([verb, "--config"])
            .arg(node.folder.join("node.toml"))
            .args(["--output", "json"])
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .context("timeout cannot be run")?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "quorate {verb} of {}: {}", node.name, stderr.trim());
        serde_json::from_slice(&output.stdout).with_context(|| format!("quorate {verb} prints JSON"))
    }

    /// Adds a node in an empty slot: creates a token, then runs `join` and `run`. Returns the node id.
    ///
    /// # Errors
    /// If the node has not joined within `patience`.
    pub fn join(&mut self, place: usize, patience: Duration) -> anyhow::Result<u64> {
        let size = self.size;
        self.prepare(place, size)?;
        let began = Instant::now();
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.try_join(place, attempt, patience) {
                Ok(id) => {
                    self.is_there(place, id);
                    self.run(place)?;
                    return Ok(id);
                }
                Err(error) if began.elapsed() > patience => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(300)),
            }
        }
    }

    fn try_join(&self, place: usize, attempt: usize, patience: Duration) -> anyhow::Result<u64> {
        let running: Vec<&Node> = self.nodes.iter().filter(|node| node.process.is_some() && node.id != 0).collect();
        ensure!(!running.is_empty(), "no node runs");
        let peer = running.get(attempt % running.len()).context("there is one")?;
        // The schedule is blocked meanwhile, so use short timeouts and retry later.
        let (patience, join_timeout) = (patience.min(Duration::from_secs(10)) / 2, patience.min(JOIN_PATIENCE_MAX));
        let made = self.operator.ask(peer.place, patience, async |channel| {
            let message = proto::admin::CreateJoinTokenRequest {
                write: Some(tests::admin::write_options()),
                ttl_ms: 600_000,
                learner: false,
                nodes: 0,
            };
            proto::admin::cluster_client::ClusterClient::new(channel)
                .create_join_token(super::operator::within(message, patience))
                .await
        });
        let made = made.map_err(|failure| anyhow::anyhow!("no join token: {failure}"))?;
        self.hide(&format!("join token of {}", self.node(place)?.name), &made.token, &[]);
        let peers: Vec<&str> = running.iter().map(|node| node.cluster()).collect();
        let join_timeout = format!("{}s", join_timeout.as_secs());
        let arguments = ["--peer", &peers.join(","), "--token", &made.token, "--join-timeout", &join_timeout];
        let joined = self.quorate(place, "join", &arguments)?;
        joined["node"].as_u64().context("join prints the node's number")
    }

    /// Records a secret, and the path fragments where it may appear.
    pub fn hide(&self, name: &str, text: &str, may_be_in: &[&str]) {
        let may_be_in = may_be_in.iter().map(|part| (*part).to_owned()).collect();
        self.recorder.secret(Secret { name: name.to_owned(), text: text.to_owned(), may_be_in });
    }

    fn is_there(&mut self, place: usize, id: u64) {
        if let Some(node) = self.nodes.get_mut(place) {
            node.id = id;
        }
        if let Some(seat) = self.seats.0.get(place) {
            seat.id.store(id, Ordering::Relaxed);
        }
    }

    /// Empties a slot whose node is permanently gone.
    pub fn empty(&mut self, place: usize) {
        self.is_there(place, 0);
        if let Some(node) = self.nodes.get_mut(place) {
            (node.held_by, node.removed) = (None, false);
        }
    }

    /// Restarts a member that has exited, unless a fault holds it.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn run_if_ended(&mut self, place: usize) -> anyhow::Result<()> {
        let node = self.node(place)?;
        if node.id != 0 && node.process.is_none() && node.held_by.is_none() {
            self.run(place)?;
        }
        Ok(())
    }

    /// The node in a slot.
    ///
    /// # Errors
    /// If there is no such slot.
    pub fn node(&self, place: usize) -> anyhow::Result<&Node> {
        self.nodes.get(place).context("no such place")
    }

    /// The node in a slot.
    ///
    /// # Errors
    /// If there is no such slot.
    pub fn node_mut(&mut self, place: usize) -> anyhow::Result<&mut Node> {
        self.nodes.get_mut(place).context("no such place")
    }

    /// Starts a node's process without waiting for it.
    ///
    /// # Errors
    /// If it is already running, or there is no such slot.
    pub fn run(&mut self, place: usize) -> anyhow::Result<()> {
        let mut command = self.network.command(place, &self.program(place));
        let node = self.nodes.get_mut(place).context("no such place")?;
        ensure!(node.process.is_none(), "{} runs already", node.name);
        command.args(["run", "--config"]).arg(node.folder.join("node.toml"));
        command.arg("--unsafe-test-faults").arg(node.folder.join(FAULTS));
        if let Some(seat) = self.seats.0.get(place) {
            seat.incarnation.fetch_add(1, Ordering::Relaxed);
            command.args(seat.is_wan().then_some("--timing=wan"));
        }
        node.process = Some(Process::start_and_keep(command, &node.folder.join("run")));
        Ok(())
    }

    /// Sends SIGKILL and verifies that the process is gone. Returns its pid.
    ///
    /// # Errors
    /// If there is no such slot, or the process survives.
    pub fn kill(&mut self, place: usize) -> anyhow::Result<u32> {
        let node = self.node_mut(place)?;
        let mut process = node.process.take().with_context(|| format!("{} does not run", node.name))?;
        let pid = process.pid();
        process.kill();
        ensure!(!tests::process::is_alive(pid), "process {pid} lives after SIGKILL");
        Ok(pid)
    }

    /// Sends SIGSTOP or SIGCONT, and waits until every thread of the process is in that state.
    ///
    /// # Errors
    /// If the threads do not reach that state.
    pub fn pause(&mut self, place: usize, paused: bool) -> anyhow::Result<()> {
        let node = self.node_mut(place)?;
        let process = node.process.as_mut().with_context(|| format!("{} does not run", node.name))?;
        process.signal(if paused { Signal::STOP } else { Signal::CONT });
        let pid = process.pid();
        let began = Instant::now();
        while threads_stopped(pid) != Some(paused) {
            ensure!(
                began.elapsed() < Duration::from_secs(5),
                "process {pid} does not become {}",
                if paused { "stopped" } else { "running" }
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    /// Updates the faults injected into a node.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn tell(&mut self, place: usize, change: impl FnOnce(&mut Node)) -> anyhow::Result<()> {
        let node = self.node_mut(place)?;
        change(node);
        let file = node.folder.join(FAULTS);
        // Write and rename, so that the node never reads a partial file.
        let beside = file.with_extension("new");
        let lines = format!(
            "{ALWAYS}utc_offset_ms = {}\nboot_rate_ppm = {}\nsync_delay_ms = {}\nsync_fails = {}\n",
            node.utc_ahead_ms, node.boot_rate_ppm, node.sync_delay_ms, node.sync_fails
        );
        fs::write(&beside, lines)?;
        Ok(fs::rename(beside, file)?)
    }

    /// The node's `/status`, if it responds.
    #[must_use]
    pub fn status(&self, place: usize) -> Option<Value> {
        let seat = self.seats.0.get(place)?;
        let answer = Client::new(&seat.ops).patience(STATUS_PATIENCE).try_send(get("/status")).ok()?;
        (answer.status == 200).then(|| serde_json::from_slice(&answer.body).ok()).flatten()
    }

    /// The slots of running members that no fault holds.
    #[must_use]
    pub fn free(&self) -> Vec<usize> {
        let free = |node: &&Node| node.id != 0 && node.process.is_some() && node.held_by.is_none() && !node.removed;
        self.nodes.iter().filter(free).map(|node| node.place).collect()
    }

    /// The slots of all members.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        self.nodes.iter().filter(|node| node.id != 0 && !node.removed).map(|node| node.place).collect()
    }

    /// The leader's slot. If several nodes claim to lead, the highest term wins.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let leading = self.members().into_iter().filter_map(|place| {
            let status = self.status(place)?;
            (status["raft"]["role"] == "leader").then(|| (status["raft"]["term"].as_u64().unwrap_or(0), place))
        });
        leading.max().map(|(_, place)| place)
    }

    /// The node ids of these slots.
    #[must_use]
    pub fn ids(&self, places: &[usize]) -> Vec<u64> {
        places.iter().filter_map(|place| self.nodes.get(*place)).map(|node| node.id).collect()
    }

    /// Processes that have exited since the last call: node id, whether the exit was expected, and a message with the
    /// exit status and last output.
    pub fn ended(&mut self) -> Vec<(u64, bool, String)> {
        let mut ended = Vec::new();
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            if let Some(status) = process.ended() {
                // At a wrong date the node's certificate may be invalid, and a restart then fails.
                let expected = node.may_end || node.removed || node.utc_ahead_ms != 0;
                ended.push((node.id, expected, format!("{} ended: {status}\n{}", node.name, process.tail())));
                node.process = None;
            }
        }
        ended
    }

    fn wait_ready(&mut self, place: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            if self.is_ready(place) {
                return Ok(());
            }
            if let Some((_, _, how)) = self.ended().pop() {
                bail!("before it was ready: {how}");
            }
            ensure!(began.elapsed() < START_PATIENCE, "node {place} is not ready: {:?}", self.status(place));
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Whether `/readyz` returns 200.
    #[must_use]
    pub fn is_ready(&self, place: usize) -> bool {
        let Some(seat) = self.seats.0.get(place) else { return false };
        let answer = Client::new(&seat.ops).patience(STATUS_PATIENCE).try_send(get("/readyz"));
        answer.is_ok_and(|answer| answer.status == 200)
    }

    fn wait_voting(&self, nodes: usize) -> anyhow::Result<()> {
        let wanted = nodes - (nodes + 1) % 2;
        let began = Instant::now();
        loop {
            let voting =
                (0..nodes).filter(|place| self.status(*place).is_some_and(|status| status["raft"]["voter"] == true));
            let count = voting.count();
            if count == wanted {
                return Ok(());
            }
            ensure!(began.elapsed() < START_PATIENCE, "{count} nodes vote, and {wanted} should");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// The file, next to the settings, from which a node reads its injected faults.
const FAULTS: &str = "faults.toml";

impl Node {
    fn empty(place: usize, address: [String; 3]) -> Self {
        Self {
            place,
            id: 0,
            name: String::new(),
            folder: PathBuf::new(),
            process: None,
            held_by: None,
            may_end: false,
            removed: false,
            is_older: false,
            utc_ahead_ms: 0,
            boot_rate_ppm: 0,
            sync_delay_ms: 0,
            sync_fails: false,
            address,
        }
    }

    /// `host:port` of its cluster listener.
    #[must_use]
    pub fn cluster(&self) -> &str {
        let [_, cluster, _] = &self.address;
        cluster
    }

    /// `host:port` of its gateway.
    #[must_use]
    pub fn gateway(&self) -> &str {
        let [gateway, ..] = &self.address;
        gateway
    }

    /// Its data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }
}

/// The gateway, cluster and ops addresses of a slot.
fn addresses(network: &Network, place: usize) -> [String; 3] {
    let host = network.host(place);
    match network {
        Network::Bridge(_) => [8080, 7400, 9400].map(|port| format!("{host}:{port}")),
        Network::Loopback(_) => [(); 3].map(|()| format!("{host}:{}", free_port())),
    }
}

/// `Some(true)` if all threads of a process are stopped, `Some(false)` if none is, otherwise `None`.
fn threads_stopped(process: u32) -> Option<bool> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?;
    let states: Vec<bool> = threads
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok())
        .filter_map(|stat| Some(stat.rsplit(')').next()?.trim_start().starts_with('T')))
        .collect();
    match (states.iter().all(|stopped| *stopped), states.iter().any(|stopped| *stopped)) {
        (true, true) => Some(true),
        (false, false) => Some(false),
        _ => None,
    }
}

fn text(path: &Path) -> anyhow::Result<&str> {
    path.to_str().context("a path is UTF-8")
}

trait Whole {
    fn get_program_and_arguments(&self) -> Vec<&std::ffi::OsStr>;
}

impl Whole for Command {
    fn get_program_and_arguments(&self) -> Vec<&std::ffi::OsStr> {
        std::iter::once(self.get_program()).chain(self.get_args()).collect()
    }
}
