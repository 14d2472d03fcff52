//! A real cluster: nodes with settings files and data directories, started with `init`, `join` and `run`. Each node
//! keeps its ports across restarts.

use crate::{
    client::{Client, get},
    ctl::{Ctl, Ran},
    dev,
    free_port::free_port,
    json::{Value, find, list, text},
    permit::Permit,
    process::Process,
    programs,
    wait::eventually,
};
use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// The `wan` timing profile, for tests that need every node to keep its lease. With `lan`, an election must end within
/// the lease of 2 s, which a busy machine does not guarantee. With `wan`, the lease is 9.5 s.
pub const PATIENT: (&str, &str) = ("QUORATE_TIMING", "wan");

/// Nodes on this machine, and the first operator's context. Dropping it stops the nodes.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order in which they joined.
    pub nodes: Vec<Node>,
    context: PathBuf,
    /// Environment variables, which override the settings files.
    environment: Vec<(&'static str, String)>,
    directory: TempDir,
    _permit: Option<Permit>,
}

/// A node, running or not.
#[derive(Debug)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// `host:port` of its listeners.
    pub gateway: String,
    /// See `gateway`.
    pub cluster: String,
    /// See `gateway`.
    pub ops: String,
    /// The directory with its settings file, data and logs.
    pub directory: PathBuf,
    /// The gateway binary: the current one, or that of an older release.
    pub program: PathBuf,
    /// A wrapper command that execs the program, such as `taskset`, with its arguments.
    pub under: Vec<String>,
    /// Its environment variables.
    pub environment: Vec<(&'static str, String)>,
    /// The running program.
    pub process: Option<Process>,
}

impl Cluster {
    /// Starts `count` nodes, and waits until all are ready and the cluster has its target number of voters.
    pub fn start(count: usize) -> Self {
        Self::start_with(count, &[])
    }

    /// Like `start`, with these environment variables on every node.
    pub fn start_with(count: usize, environment: &[(&'static str, &str)]) -> Self {
        let environment: Vec<_> = environment.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self::several(count, environment, None, |_| {})
    }

    /// Like `start`, applying `change` to each node before it runs.
    pub fn start_changed(count: usize, change: impl Fn(&mut Node)) -> Self {
        Self::several(count, Vec::new(), None, change)
    }

    /// Like `start_changed`, at an older feature level, as after an upgrade that is not finalized.
    pub fn start_at_level(count: usize, level: u32, change: impl Fn(&mut Node)) -> Self {
        Self::several(count, Vec::new(), Some(level), change)
    }

    fn several(
        count: usize,
        environment: Vec<(&'static str, String)>,
        level: Option<u32>,
        change: impl Fn(&mut Node),
    ) -> Self {
        let permit = Permit::for_nodes(count);
        let mut cluster = Self { _permit: Some(permit), ..Self::begin("", environment, level, &change) };
        for _ in 1..count {
            cluster.join_next(&[], &change);
        }
        // The first node votes from its start.
        if count > 1 {
            cluster.wait_until_voting(count.min(3));
        }
        cluster
    }

    /// Starts a node that stays alone, with these lines at the top of its settings file.
    pub fn single(settings: &str) -> Self {
        let permit = Permit::for_nodes(1);
        Self { _permit: Some(permit), ..Self::first_beside(settings) }
    }

    /// Like `single`, with a permit for the nodes that the test adds.
    pub fn first(settings: &str) -> Self {
        let permit = Permit::take();
        Self { _permit: Some(permit), ..Self::first_beside(settings) }
    }

    /// Like `first`, without a permit: for a second cluster in a test that already holds one.
    pub fn first_beside(settings: &str) -> Self {
        Self::begin(settings, Vec::new(), None, |_| {})
    }

    fn begin(
        settings: &str,
        environment: Vec<(&'static str, String)>,
        level: Option<u32>,
        change: impl Fn(&mut Node),
    ) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut node = Node::prepare(directory.path(), "n1", settings);
        node.environment.clone_from(&environment);
        change(&mut node);
        // An encrypted data directory takes no operator's key.
        let folder = directory.path().join("operator");
        let outside = ["--context-dir", folder.to_str().expect("UTF-8")];
        let init = node.quorate("init", if node.key_file().exists() { &outside } else { &[] });
        assert_eq!(init.code, 0, "{init}");
        let context = printed_context(&init);
        if let Some(level) = level {
            set_first_level(&node.data_dir(), level);
        }
        node.run();
        node.wait_ready();
        Self { nodes: vec![node], context, environment, directory, _permit: None }
    }

    /// Adds a node: creates a token, runs `join` with these extra arguments, then `run`. Waits until it is ready and
    /// returns its id.
    pub fn add(&mut self, arguments: &[&str]) -> u64 {
        self.add_changed(arguments, |_| {})
    }

    /// Like `add`, with a change of the node before it joins.
    pub fn add_changed(&mut self, arguments: &[&str], change: impl Fn(&mut Node)) -> u64 {
        self.join_next(arguments, change);
        self.id(&self.node(self.nodes.len()).name)
    }

    fn join_next(&mut self, arguments: &[&str], change: impl Fn(&mut Node)) {
        let mut node = self.prepare(&format!("n{}", self.nodes.len() + 1));
        change(&mut node);
        let token = self.token();
        let peer = self.peer();
        let join = node.quorate("join", &[&["--peer", &peer, "--token", &token], arguments].concat());
        assert_eq!(join.code, 0, "{join}");
        node.run();
        node.wait_ready();
        self.nodes.push(node);
    }

    /// Creates the settings and directories for another node, without joining or starting it.
    pub fn prepare(&self, name: &str) -> Node {
        let mut node = Node::prepare(self.directory.path(), name, "");
        node.environment.clone_from(&self.environment);
        node
    }

    /// A fresh join token.
    pub fn token(&self) -> String {
        let made = self.ctl().json_soon(&["cluster", "join-token"]);
        text(&made, "token").to_owned()
    }

    /// The cluster address of a running node.
    pub fn peer(&self) -> String {
        self.nodes.iter().find(|node| node.process.is_some()).expect("a node runs").cluster.clone()
    }

    /// A node by its position, from 1.
    pub fn node(&self, place: usize) -> &Node {
        &self.nodes[place - 1]
    }

    /// A node by its position, from 1.
    pub fn node_mut(&mut self, place: usize) -> &mut Node {
        &mut self.nodes[place - 1]
    }

    /// The operator's CLI, with all nodes as endpoints.
    pub fn ctl(&self) -> Ctl {
        let endpoints: Vec<&str> = self.nodes.iter().map(|node| node.cluster.as_str()).collect();
        Ctl::new(&self.context).at(&endpoints)
    }

    /// The operator's command line, talking to one node only.
    pub fn ctl_at(&self, place: usize) -> Ctl {
        Ctl::new(&self.context).at(&[&self.node(place).cluster])
    }

    /// The output of `cluster status`.
    pub fn status(&self) -> Value {
        self.ctl().json_soon(&["cluster", "status"])
    }

    /// The id of the named node.
    pub fn id(&self, name: &str) -> u64 {
        let members = self.ctl().json_soon(&["members", "list"]);
        let member = find(list(&members, ""), "name", name).unwrap_or_else(|| panic!("no {name} in {members}"));
        member["id"].as_u64().expect("a number")
    }

    /// Waits for a leader and returns its position, from 1.
    pub fn leader(&self) -> usize {
        let id = dev::leader(&self.ctl());
        let status = self.status();
        let name = text(&dev::node_status(&status, id), "name").to_owned();
        self.nodes.iter().position(|node| node.name == name).expect("the leader is one of the nodes") + 1
    }

    /// Waits until there are `count` voters, including the leader.
    pub fn wait_until_voting(&self, count: usize) {
        eventually(&format!("{count} voters"), || {
            let status = self.status();
            let voting = list(&status, "nodes").iter().filter(|node| node["role"] != "learner").count();
            if voting == count { Ok(()) } else { Err(status.to_string()) }
        });
    }

    /// Applies a resource file with one open and one guarded route to this upstream, and a consumer `acme` that may use
    /// them.
    pub fn apply_example(&self, upstream: &str) {
        self.ctl().apply(&example(upstream));
    }
}

/// Makes the cluster that `quorate init` has prepared in a data directory begin at this feature level.
pub fn set_first_level(data_dir: &Path, level: u32) {
    let file = data_dir.join("first-entry.json");
    let mut first: Value = fs::read_to_string(&file).expect("a first entry").parse().expect("JSON");
    first["feature_level"] = level.into();
    fs::write(file, first.to_string()).expect("a first entry");
}

/// One open route, one guarded route, and a consumer `acme` that may use it.
pub fn example(upstream: &str) -> String {
    format!(
        r#"
upstreams:
  backend: {{ targets: ["{upstream}"] }}
consumers:
  acme: {{ roles: [reader] }}
routes:
  guarded: {{ paths: ["/guarded/{{*rest}}"], upstream: backend }}
  open: {{ paths: ["/open/{{*rest}}"], upstream: backend, authenticate: [none], policies: off }}
policies:
  readers: |
    permit(principal in Role::"reader", action == Action::"GET", resource == Route::"guarded");
"#
    )
}

impl Node {
    /// Writes the settings file of a node with its own ports. `settings` goes at the top of the file.
    pub fn prepare(parent: &Path, name: &str, settings: &str) -> Self {
        let directory = parent.join(name);
        fs::create_dir_all(&directory).expect("a folder for the node");
        let address = || format!("127.0.0.1:{}", free_port());
        let (gateway, cluster, ops) = (address(), address(), address());
        let text = format!(
            "{settings}\nname = \"{name}\"\ndata_dir = \"data\"\naccess_log = \"./access.log\"\ndrain_delay = \"500ms\"\n\
             [gateway]\nbind = \"{gateway}\"\nworkers = 2\ntrusted_proxies = [\"127.0.0.1/32\"]\n\
             [cluster]\nbind = \"{cluster}\"\n[ops]\nbind = \"{ops}\"\n",
        );
        fs::write(directory.join("node.toml"), text).expect("a settings file");
        Self {
            name: name.to_owned(),
            gateway,
            cluster,
            ops,
            directory,
            program: programs::quorate().to_owned(),
            under: Vec::new(),
            environment: Vec::new(),
            process: None,
        }
    }

    /// Moves the cluster listener to a new address in the settings file.
    pub fn renumber(&mut self) {
        let new = format!("127.0.0.1:{}", free_port());
        let text = fs::read_to_string(self.config()).expect("a settings file");
        fs::write(self.config(), text.replace(&self.cluster, &new)).expect("a settings file");
        self.cluster = new;
    }

    /// The settings file.
    pub fn config(&self) -> PathBuf {
        self.directory.join("node.toml")
    }

    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Runs `quorate VERB --config …` to completion.
    pub fn quorate(&self, verb: &str, arguments: &[&str]) -> Ran {
        let config = self.config();
        let mut all = vec![verb, "--config", config.to_str().expect("UTF-8")];
        all.extend(arguments);
        run_to_its_end(&self.program, &all)
    }

    /// Starts `quorate run`.
    pub fn run(&mut self) {
        self.run_with(|_| {});
    }

    /// Starts `quorate run`, after applying `change` to the command.
    pub fn run_with(&mut self, change: impl FnOnce(&mut Command)) {
        let mut words = self.under.iter().map(OsStr::new).chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("the program at least"));
        command.args(words).args(["run", "--config"]).arg(self.config());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        change(&mut command);
        self.process = Some(Process::start(command, &self.directory.join("run")));
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&mut self) {
        self.process.take().expect("it runs").kill();
    }

    /// Stops the node with SIGTERM and returns its exit code.
    pub fn stop(&mut self) -> Option<i32> {
        self.process.take().expect("it runs").stop()
    }

    /// Waits until `/readyz` returns 200; panics at once if the process has exited.
    pub fn wait_ready(&mut self) -> &Self {
        let ops = self.ops();
        let name = self.name.clone();
        let process = self.process.as_mut().expect("it runs");
        eventually(&format!("{name} is ready"), || {
            assert!(process.ended().is_none(), "{name} ended before it was ready\n{}", process.tail());
            let answer = ops.try_send(get("/readyz"))?;
            if answer.status == 200 { Ok(()) } else { Err(format!("{answer}")) }
        });
        self
    }

    /// Waits until the node has the cluster CA's key. A node fetches it when it becomes a voter.
    pub fn wait_for_authority_key(&self) {
        eventually("the authority's key", || if self.has_authority_key() { Ok(()) } else { Err("it is not there") });
    }

    /// Whether the node has the cluster CA's key. A file that is still being written does not count.
    pub fn has_authority_key(&self) -> bool {
        let files = fs::read_dir(self.data_dir().join("pki")).into_iter().flatten();
        let mut names = files.filter_map(|file| Some(file.ok()?.file_name().to_string_lossy().into_owned()));
        names.any(|name| name.starts_with("authority-") && name.ends_with(".pem"))
    }

    /// A client of its gateway.
    pub fn client(&self) -> Client {
        Client::new(&self.gateway)
    }

    /// A client of its ops listener.
    pub fn ops(&self) -> Client {
        Client::new(&self.ops)
    }

    /// The complete lines of its access log so far. The node may be in the middle of writing another.
    pub fn access_log(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.directory.join("access.log")).unwrap_or_default();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
    }
}

/// Runs `quorate` with these arguments to completion, for commands that exit by themselves.
pub fn quorate(arguments: &[&str]) -> Ran {
    run_to_its_end(programs::quorate(), arguments)
}

/// Like [`quorate`], with the program of any release.
pub fn run_to_its_end(program: &Path, arguments: &[&str]) -> Ran {
    let output = Command::new("timeout")
        .args(["--signal=KILL", "60"])
        .arg(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("quorate starts");
    Ran {
        arguments: format!("quorate {}", arguments.join(" ")),
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// The join token that `quorate init` printed.
pub fn printed_token(ran: &Ran) -> String {
    let word = ran.stdout.split_whitespace().find(|word| word.starts_with("qj_"));
    word.unwrap_or_else(|| panic!("no join token was printed: {ran}")).to_owned()
}

/// The operator's context file that `quorate init` printed.
pub fn printed_context(ran: &Ran) -> PathBuf {
    let paths = ran.stdout.split_whitespace().map(|word| PathBuf::from(word.trim_matches(['"', '\'', '`', ',', '.'])));
    let is_context = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "toml")
            && fs::read_to_string(path).is_ok_and(|text| text.contains("endpoints"))
    };
    paths.into_iter().find(is_context).unwrap_or_else(|| panic!("no context file was printed: {ran}"))
}
