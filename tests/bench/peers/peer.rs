//! The gateways under comparison. To add one, create a file in `peer/` and add a line to [`all`]. The file defines how
//! the gateway is found and installed, which stacks it supports with which configuration, and how it is started.

mod envoy;
mod haproxy;
mod nginx;
mod nginx_redis;
mod none;
mod quorate;
mod redis;
mod traefik;

pub use quorate::crowd_cluster;

use crate::{row::Stack, site::Site};
use std::{
    fmt::Write,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};
use tests::process::Process;

/// All peers, in table order.
pub fn all() -> Vec<Box<dyn Peer>> {
    vec![
        Box::new(none::None),
        Box::new(quorate::Quorate::Current),
        Box::new(quorate::Quorate::Apart),
        Box::new(quorate::Quorate::Single),
        Box::new(quorate::Quorate::Baseline),
        Box::new(nginx::Nginx::System),
        Box::new(nginx::Nginx::Current),
        Box::new(haproxy::Haproxy),
        Box::new(envoy::Envoy),
        Box::new(traefik::Traefik),
        Box::new(nginx_redis::NginxRedis::Window),
        Box::new(nginx_redis::NginxRedis::Bucket),
    ]
}

/// A gateway.
pub trait Peer {
    /// The name on the command line and in tables.
    fn name(&self) -> &'static str;

    /// Its version string; `None` if it is not installed.
    fn version(&self) -> Option<String>;

    /// The command that installs it.
    fn install(&self) -> &'static str;

    /// Whether it is measured only in the latency row.
    fn is_for_latency(&self) -> bool {
        false
    }

    /// Configures the gateway for a stack; `None` if it has nothing comparable.
    fn solve(&self, stack: Stack, site: &Site) -> Option<Box<dyn Solution>>;

    /// Starts several instances on a core that share one limit per key; `None` if the gateway does not support that.
    fn together(&self, _rule: &Rule, _site: &Site, _core: &str) -> Option<Result<Box<dyn Together>, String>> {
        None
    }
}

/// A limit shared by several gateways.
#[derive(Debug)]
pub struct Rule {
    /// How many gateways.
    pub gateways: usize,
    /// Requests per second for each key.
    pub rate: u64,
    /// The burst size.
    pub burst: u64,
    /// For a crowd: the limit of each caller, in Quorate's words. A request that cannot be counted is then rejected.
    pub for_each_caller: Option<&'static str>,
}

/// Running gateways that share a limit.
pub trait Together {
    /// Their listen addresses.
    fn gateways(&self) -> Vec<SocketAddr>;

    /// The ids of all processes.
    fn processes(&self) -> Vec<u32>;

    /// The process that stores the limit's state, if any.
    fn rests_on(&mut self) -> Option<&mut Process>;

    /// Restarts that process.
    fn repair(&mut self) -> Result<(), String>;
}

/// A gateway that is configured for a stack.
pub trait Solution: Send {
    /// A description of the features used, for the table.
    fn how(&self) -> String;

    /// Has the gateway validate its configuration, if it can.
    fn check(&self) -> Result<(), String>;

    /// Starts it on a core.
    fn start(self: Box<Self>, core: &str) -> Result<Running, String>;
}

/// A running gateway.
pub struct Running {
    /// Its listen address.
    pub address: SocketAddr,
    /// The processes whose CPU time is counted, including their descendants, as (name, pid).
    pub processes: Vec<(&'static str, u32)>,
    /// Whether it rejects a wrong key.
    pub checks_keys: bool,
    /// A guard that stops the gateway when dropped.
    pub _alive: Box<dyn std::any::Any + Send>,
}

/// The usual kind of solution: a list of programs, the last of which is the gateway.
pub struct Programs {
    /// See [`Solution::how`].
    pub how: String,
    /// The programs, in start order.
    pub programs: Vec<Program>,
    /// Whether it rejects a wrong key.
    pub checks_keys: bool,
    /// A command that checks the configuration.
    pub check: Option<Vec<String>>,
}

/// A program of a solution.
pub struct Program {
    /// The name in the table.
    pub name: &'static str,
    /// The command and its arguments.
    pub command: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(&'static str, String)>,
    /// Where it listens once it is ready.
    pub address: SocketAddr,
    /// Its working directory, which also receives its output.
    pub folder: PathBuf,
}

impl Solution for Programs {
    fn how(&self) -> String {
        self.how.clone()
    }

    fn check(&self) -> Result<(), String> {
        let Some(words) = &self.check else { return Ok(()) };
        let output = Command::new(&words[0]).args(&words[1..]).output().map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        let mut text = format!("{words:?}: {}", output.status);
        for part in [&output.stdout, &output.stderr] {
            write!(text, "\n{}", String::from_utf8_lossy(part)).expect("a String");
        }
        Err(text)
    }

    fn start(self: Box<Self>, core: &str) -> Result<Running, String> {
        let mut processes = Vec::new();
        let mut alive = Vec::new();
        for program in &self.programs {
            let process = program.start(core)?;
            processes.push((program.name, process.pid()));
            alive.push(process);
        }
        let address = self.programs.last().ok_or("no program")?.address;
        Ok(Running { address, processes, checks_keys: self.checks_keys, _alive: Box::new(alive) })
    }
}

impl Program {
    fn start(&self, core: &str) -> Result<Process, String> {
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", core]).args(&self.command).current_dir(&self.folder);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let mut process = Process::start(command, &self.folder.join(self.name));
        wait_for(self.address, &mut process)?;
        Ok(process)
    }
}

/// Gateways that are one program each, with an optional shared store.
struct Group {
    store: Option<(Program, Process)>,
    gateways: Vec<(SocketAddr, Process)>,
    core: String,
}

impl Group {
    fn start(store: Option<Program>, gateways: Vec<Program>, core: &str) -> Result<Box<dyn Together>, String> {
        let store = store.map(|store| store.start(core).map(|process| (store, process))).transpose()?;
        let started = gateways.iter().map(|gateway| Ok((gateway.address, gateway.start(core)?)));
        Ok(Box::new(Self { store, gateways: started.collect::<Result<_, String>>()?, core: core.to_owned() }))
    }
}

impl Together for Group {
    fn gateways(&self) -> Vec<SocketAddr> {
        self.gateways.iter().map(|gateway| gateway.0).collect()
    }

    fn processes(&self) -> Vec<u32> {
        let store = self.store.iter().map(|store| store.1.pid());
        store.chain(self.gateways.iter().map(|gateway| gateway.1.pid())).collect()
    }

    fn rests_on(&mut self) -> Option<&mut Process> {
        self.store.as_mut().map(|store| &mut store.1)
    }

    fn repair(&mut self) -> Result<(), String> {
        let Some((program, process)) = &mut self.store else { return Ok(()) };
        *process = program.start(&self.core)?;
        Ok(())
    }
}

fn wait_for(address: SocketAddr, process: &mut Process) -> Result<(), String> {
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        if process.ended().is_some() || began.elapsed() > Duration::from_secs(20) {
            return Err(format!("does not listen on {address}\n{}", process.tail()));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// An address that no process listens on.
fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], tests::free_port::free_port()))
}

/// Finds a program in the Python environment `PEERS_VENV` (at `in_package` or in its `bin`), or else on the system.
fn find(name: &str, in_package: Option<&str>) -> Option<PathBuf> {
    let environment = std::env::var_os("PEERS_VENV").map(PathBuf::from);
    if let Some(environment) = &environment {
        let packages = std::fs::read_dir(environment.join("lib")).into_iter().flatten().flatten();
        let packaged = packages.map(|python| python.path().join("site-packages").join(in_package.unwrap_or_default()));
        let candidates = packaged.chain([environment.join("bin").join(name)]);
        if let Some(found) = candidates.into_iter().find(|path| path.is_file()) {
            return Some(found);
        }
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    folders.map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// The first line that a program prints about its version.
fn version(program: &Path, argument: &str) -> Option<String> {
    let output = Command::new(program).arg(argument).output().ok()?;
    let both = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&both).into_owned();
    let line = text.lines().find(|line| !line.trim().is_empty())?;
    // One program starts the line with its own path, so drop paths.
    Some(line.split_whitespace().filter(|word| !word.starts_with('/')).collect::<Vec<_>>().join(" "))
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// A path as text. This program's paths are always UTF-8.
fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}
