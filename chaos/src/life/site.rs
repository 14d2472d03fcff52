//! The machines: their processes, disks, links and clocks. Nothing here knows what the cluster should do.

use super::{
    Options,
    coverage::CHANGES,
    programs::{self, Need, Programs},
};
use crate::run::{
    fault::disk,
    network::{Network, perform},
};
use anyhow::Context as _;
use rustix::{fs::FallocateFlags, process::Signal};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tests::{Client, Ran, client::get, free_port::free_port, process::Process};

/// The most members between probes. One more machine is kept free for the probes.
pub const MEMBERS_MAX: usize = 5;
/// A machine's disk. It is in memory, and only what is written takes space.
const DISK_SIZE: &str = "size=320m";
/// Below every `disk_free_min` that the test sets.
const LOW_DISK_BYTES: u64 = 16 << 20;
/// After this time a command is killed. Each has a shorter timeout of its own.
pub const COMMAND_LIMIT: Duration = Duration::from_secs(120);
const STATUS_PATIENCE: Duration = Duration::from_secs(5);

/// What is wrong with a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Killed,
    Paused,
    /// It reaches no other node. Clients and operators still reach it.
    Cut,
    /// Other nodes cannot connect to it. It still connects to them.
    ClosedPort,
    /// It advertises an address that leads nowhere.
    WrongAddress,
    LowDisk,
    FullDisk,
    /// Its clock is ahead by this many milliseconds.
    WrongClock(i64),
}

/// One machine, and the node on it if there is one.
#[derive(Debug, Default)]
pub struct Machine {
    /// The node's name; empty while the machine is free.
    pub name: String,
    pub is_member: bool,
    /// Whether the operator expects its process to exit.
    pub may_end: bool,
    pub is_older: bool,
    /// The rows of [`CHANGES`] that it starts with.
    pub changes: BTreeSet<usize>,
    pub fault: Option<Fault>,
    /// Whether there is an earlier copy of this node's data directory.
    pub has_copy: bool,
    /// The date that the calendar does not pass while the node is killed or paused.
    pub wakes_before_ms: i64,
    pub process: Option<Process>,
    pub gateway: String,
    pub gateway_tls: String,
    pub cluster: String,
    ops: String,
    pub folder: PathBuf,
}

/// All machines. Dropping it kills the nodes and removes the disks.
#[derive(Debug)]
pub struct Site {
    pub machines: Vec<Machine>,
    pub folder: PathBuf,
    pub network: Network,
    pub newer: Programs,
    /// The release that the cluster started with, until the upgrade is finalized.
    pub older: Option<Programs>,
    /// How far every clock is ahead of this machine's.
    pub ahead_ms: i64,
    /// The URL of a server that accepts every request, for settings that name one.
    pub receiver: String,
    /// The lines of the nodes' key file; empty if they do not encrypt their data.
    pub keys: Vec<String>,
    /// Whether nodes compact their logs. Otherwise a new node replays the cluster's whole life.
    compacts: bool,
    without_disks: Option<String>,
    faketime: String,
    names: u64,
}

impl Machine {
    pub fn data(&self) -> PathBuf {
        self.folder.join("disk/data")
    }

    /// The node's `/status`, or null.
    pub fn status(&self) -> Value {
        let answer = Client::new(&self.ops).patience(STATUS_PATIENCE).try_send(get("/status"));
        answer.ok().and_then(|answer| serde_json::from_slice(&answer.body).ok()).unwrap_or_default()
    }

    /// When the node's certificate expires; 0 if the node does not say.
    pub fn certificate_end_ms(&self) -> i64 {
        self.status()["certificate"]["not_after_ms"].as_i64().unwrap_or(0)
    }

    /// Whether it has a process that can respond.
    pub fn is_awake(&self) -> bool {
        self.process.is_some() && self.fault != Some(Fault::Paused)
    }

    pub fn signal(&mut self, signal: Signal) {
        if let Some(process) = &mut self.process {
            process.signal(signal);
        }
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Deletes the data directory.
    pub fn wipe(&self) {
        let _ = fs::remove_dir_all(self.data());
    }
}

impl Site {
    pub fn new(options: &Options, folder: &Path) -> anyhow::Result<Self> {
        let quorate = match &options.quorate {
            Some(quorate) => quorate.clone(),
            None => crate::run::build(&["quorate", "quoratectl"])?,
        };
        disk::sweep();
        let mut site = Self {
            newer: Programs::new(&quorate)?,
            older: options.from.as_deref().map(Programs::new).transpose()?,
            faketime: programs::faketime_library()?,
            network: Network::make(MEMBERS_MAX + 1, false),
            machines: Vec::new(),
            folder: folder.to_owned(),
            ahead_ms: 0,
            receiver: String::new(),
            keys: Vec::new(),
            compacts: options.seed.is_multiple_of(2),
            without_disks: None,
            names: 0,
        };
        for name in ["logs", "backups", "files"] {
            fs::create_dir_all(folder.join(name))?;
        }
        let can_encrypt =
            site.older.iter().chain([&site.newer]).all(|it| it.has_setting("QUORATE_ENCRYPTION_KEY_FILE"));
        // The seed's lowest bit decides on compaction.
        if options.encrypted.unwrap_or(can_encrypt && options.seed & 2 != 0) {
            anyhow::ensure!(can_encrypt, "--encrypted true needs programs that have the setting encryption.key_file");
            site.write_keys(vec![tests::key_file::new_key()])?;
        }
        for place in 0..=MEMBERS_MAX {
            let folder = folder.join(format!("machine{place}"));
            let disk = folder.join("disk");
            fs::create_dir_all(&disk)?;
            site.machines.push(Machine { folder, ..Machine::default() });
            if let Err(error) = perform("mount", &["-t", "tmpfs", "-o", DISK_SIZE, "tmpfs", &text(&disk)], "") {
                site.without_disks = Some(format!("{error:#}"));
            }
        }
        Ok(site)
    }

    /// Why a need is not met, if it is not.
    pub fn lacks(&self, need: Need) -> Option<String> {
        match need {
            Need::Nothing => None,
            Need::Help(command, word) => {
                (!self.newer.lists(command, word)).then(|| format!("there is no `quoratectl {command} {word}`"))
            }
            Need::DatedCommands => (!self.newer.has_dated_commands)
                .then(|| "only `quorate run` of these programs follows the calendar".to_owned()),
            Need::Namespaces => self.network.bridge().err(),
            Need::Disks => self.without_disks.clone(),
            Need::OlderRelease => self.older.is_none().then(|| "no --from".to_owned()),
            Need::Encryption => self.keys.is_empty().then(|| "the nodes do not encrypt their data".to_owned()),
        }
    }

    /// Whether a need is met now. During an upgrade, both releases must meet it.
    pub fn meets(&self, need: Need) -> bool {
        self.lacks(need).is_none()
            && self.older.as_ref().is_none_or(|older| match need {
                Need::Help(command, word) => older.lists(command, word),
                Need::DatedCommands => older.has_dated_commands,
                Need::Nothing | Need::Namespaces | Need::Disks | Need::OlderRelease | Need::Encryption => true,
            })
    }

    pub fn places(&self, condition: impl Fn(&Machine) -> bool) -> Vec<usize> {
        self.machines.iter().enumerate().filter(|(_, machine)| condition(machine)).map(|(place, _)| place).collect()
    }

    pub fn members(&self) -> Vec<usize> {
        self.places(|machine| machine.is_member)
    }

    /// The running members without a fault.
    pub fn healthy(&self) -> Vec<usize> {
        self.places(|machine| machine.is_member && machine.fault.is_none() && machine.process.is_some())
    }

    pub fn has_older_member(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_member && machine.is_older)
    }

    pub fn faulty(&self) -> Vec<usize> {
        self.places(|machine| machine.fault.is_some())
    }

    /// Gives a free machine a name, addresses and settings.
    pub fn provision(&mut self) -> anyhow::Result<usize> {
        let place = *self.places(|machine| machine.name.is_empty()).first().context("no machine is free")?;
        self.names += 1;
        let has_older = self.has_older_member();
        let machine = &mut self.machines[place];
        machine.name = format!("n{}", self.names);
        machine.is_older = self.older.is_some() && (has_older || self.names == 1);
        self.renumber(place)?;
        self.write_clock(place)?;
        Ok(place)
    }

    /// Writes a settings file with new ports.
    pub fn renumber(&mut self, place: usize) -> anyhow::Result<()> {
        let (host, own) = (self.network.host(place), self.network.own());
        let authority = text(&self.folder.join("files/ca.pem"));
        let encryption = if self.keys.is_empty() { "" } else { "[encryption]\nkey_file = \"../keys\"\n" };
        let machine = &mut self.machines[place];
        let [gateway, gateway_tls, cluster, ops] = [(); 4].map(|()| format!("{host}:{}", free_port()));
        let settings = format!(
            "name = \"{}\"\ndata_dir = \"disk/data\"\naccess_log = \"off\"\ndisk_free_min = \"32MiB\"\n\
             drain_delay = \"20ms\"\ndrain_timeout = \"2s\"\n\
             [gateway]\nbind = \"{gateway}\"\nworkers = 1\ntrusted_proxies = [\"{own}/32\"]\n\
             [gateway_tls]\nbind = \"{gateway_tls}\"\nclient_ca = \"{authority}\"\nclient_certificates = \"optional\"\n\
             [cluster]\nbind = \"{cluster}\"\n[ops]\nbind = \"{ops}\"\n{encryption}",
            machine.name
        );
        (machine.gateway, machine.gateway_tls, machine.cluster, machine.ops) = (gateway, gateway_tls, cluster, ops);
        Ok(fs::write(machine.folder.join("node.toml"), settings)?)
    }

    /// Replaces the key file that all machines share.
    pub fn write_keys(&mut self, keys: Vec<String>) -> anyhow::Result<()> {
        let beside = self.folder.join("keys.new");
        fs::write(&beside, keys.join("\n"))?;
        self.keys = keys;
        Ok(fs::rename(beside, self.folder.join("keys"))?)
    }

    /// Gives two stopped nodes each other's addresses, by exchanging their disks.
    pub fn exchange(&mut self, one: usize, other: usize) -> anyhow::Result<()> {
        let [first, second] = self.machines.get_disjoint_mut([one, other])?;
        let mut settings = Vec::new();
        for (from, to) in [(&*first, &*second), (&*second, &*first)] {
            let text = fs::read_to_string(from.folder.join("node.toml"))?;
            settings.push((
                to.folder.join("node.toml"),
                text.replacen(&format!("{:?}", from.name), &format!("{:?}", to.name), 1),
            ));
        }
        settings.into_iter().try_for_each(|(file, text)| fs::write(file, text))?;
        std::mem::swap(&mut first.name, &mut second.name);
        std::mem::swap(&mut first.folder, &mut second.folder);
        std::mem::swap(&mut first.has_copy, &mut second.has_copy);
        Ok(())
    }

    /// Kills a machine's node, deletes its data, and frees the machine.
    pub fn vacate(&mut self, place: usize) -> anyhow::Result<()> {
        self.machines[place].kill();
        self.mend(place)?;
        let machine = &mut self.machines[place];
        machine.wipe();
        *machine = Machine { folder: machine.folder.clone(), ..Machine::default() };
        Ok(())
    }

    pub fn programs(&self, place: usize) -> &Programs {
        self.older.as_ref().filter(|_| self.machines[place].is_older).unwrap_or(&self.newer)
    }

    /// `quorate` on a machine, with the machine's settings.
    fn command(&self, place: usize) -> Command {
        let machine = &self.machines[place];
        let mut command = self.network.command(place, &self.programs(place).quorate);
        command.env("QUORATE_CONFIG", machine.folder.join("node.toml"));
        // A backtrace would push a panic's message out of the lines that a report shows.
        command.env("RUST_BACKTRACE", "0");
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        let host: IpAddr = self.network.host(place);
        for (variable, value) in machine.changes.iter().flat_map(|change| CHANGES[*change]) {
            let value = value
                .replace("{folder}", &text(&self.folder))
                .replace("{receiver}", &self.receiver)
                .replace("{name}", &machine.name)
                .replace("{host}", &host.to_string())
                .replace("{own}", &self.network.own().to_string())
                .replace("{zone}", &(place % 3).to_string())
                .replace("{cluster_port}", &port(&machine.cluster))
                .replace("{free_port}", &free_port().to_string());
            command.env(variable, value);
        }
        if machine.fault == Some(Fault::WrongAddress) {
            command.env("QUORATE_CLUSTER_ADVERTISE", format!("{host}:{}", free_port()));
        }
        command
    }

    /// Starts `quorate run` with further arguments, and does not wait.
    pub fn start(&mut self, place: usize, more: &str) {
        let mut command = self.command(place);
        let machine = &mut self.machines[place];
        command.args(["run", "--unsafe-test-faults"]).arg(machine.folder.join("faults.toml"));
        command.args(more.split_whitespace());
        machine.process = Some(Process::start_and_keep(command, &self.folder.join("logs").join(&machine.name)));
    }

    /// Runs another command of `quorate` on a machine. Paths are relative to the run's folder.
    pub fn quorate(&self, place: usize, line: &str, limit: Duration) -> anyhow::Result<Ran> {
        let mut command = self.command(place);
        if self.programs(place).has_dated_commands {
            command.arg("--unsafe-test-faults").arg(self.machines[place].folder.join("faults.toml"));
        }
        command.args(line.split_whitespace());
        programs::complete(&command, &self.folder, "", limit, &format!("quorate {line}"))
    }

    /// Runs `quoratectl` at the calendar's date. Without `endpoints`, it uses those that the context has learned.
    pub fn quoratectl(
        &self,
        context: &str,
        endpoints: &[usize],
        line: &str,
        input: &str,
        limit: Duration,
    ) -> anyhow::Result<Ran> {
        let mut command = Command::new(&self.newer.quoratectl);
        command.env("LD_PRELOAD", &self.faketime).env("FAKETIME", format!("{:+}", self.ahead_ms / 1_000));
        command.envs(["FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"].map(|name| (name, "1")));
        command.args(["--context", context, "-o", "json", "--yes", "--timeout", "20s"]);
        for place in endpoints {
            command.args(["--endpoint", &self.machines[*place].cluster]);
        }
        command.args(line.split_whitespace());
        programs::complete(&command, &self.folder, input, limit, &format!("quoratectl {line}"))
    }

    /// How far a machine's clock is ahead of this machine's.
    pub fn clock_ahead_ms(&self, place: usize) -> i64 {
        self.ahead_ms + if let Some(Fault::WrongClock(wrong_ms)) = self.machines[place].fault { wrong_ms } else { 0 }
    }

    /// Writes the file from which a node reads its date.
    pub fn write_clock(&self, place: usize) -> anyhow::Result<()> {
        let file = self.machines[place].folder.join("faults.toml");
        let compaction = if self.compacts { "snapshot_entries = 200\n" } else { "" };
        // Write and rename, so that the node never reads a partial file.
        let beside = file.with_extension("new");
        fs::write(&beside, format!("{compaction}utc_offset_ms = {}\n", self.clock_ahead_ms(place)))?;
        Ok(fs::rename(beside, file)?)
    }

    /// Injects a fault.
    pub fn harm(&mut self, place: usize, fault: Fault) -> anyhow::Result<()> {
        let machine = &mut self.machines[place];
        // A voter that starts with an expired certificate signs a new one. A paused one keeps the date that it had, and
        // a real cluster would have removed a learner long before.
        let may_expire = fault == Fault::Killed && machine.status()["raft"]["voter"] == true;
        machine.wakes_before_ms = if may_expire { i64::MAX } else { machine.certificate_end_ms() };
        machine.fault = Some(fault);
        match fault {
            Fault::Killed => self.machines[place].kill(),
            Fault::Paused => self.machines[place].signal(Signal::STOP),
            Fault::Cut => {
                let bridge = self.network.bridge().map_err(anyhow::Error::msg)?;
                let others = (0..self.machines.len()).filter(|other| *other != place);
                let others = others.map(|other| bridge.host(other).to_string()).collect::<Vec<_>>().join(", ");
                let chains = format!(
                    "chain into {{ type filter hook input priority 0; ip saddr {{ {others} }} drop; }}\n\
                     chain out {{ type filter hook output priority 0; ip daddr {{ {others} }} drop; }}"
                );
                bridge.filter(place, "cut", &chains)?;
            }
            Fault::ClosedPort => {
                let address: SocketAddr = self.machines[place].cluster.parse()?;
                self.network.bridge().map_err(anyhow::Error::msg)?.close_port(place, "cut", address.port())?;
            }
            Fault::WrongAddress => {
                self.machines[place].kill();
                self.start(place, "");
            }
            Fault::LowDisk => self.fill(place, LOW_DISK_BYTES)?,
            Fault::FullDisk => self.fill(place, 0)?,
            Fault::WrongClock(_) => self.write_clock(place)?,
        }
        Ok(())
    }

    fn fill(&self, place: usize, left: u64) -> anyhow::Result<()> {
        let filler = fs::File::create(self.machines[place].folder.join("disk/filler"))?;
        let mut outcome = Ok(());
        // The node writes meanwhile, so the space that was free may be gone.
        for _ in 0..10 {
            let room = rustix::fs::fstatvfs(&filler)?;
            let bytes = (room.f_bavail * room.f_frsize).saturating_sub(left).max(1);
            outcome = rustix::fs::fallocate(&filler, FallocateFlags::empty(), 0, bytes);
            if outcome.is_ok() {
                break;
            }
        }
        outcome.context("filling a disk")
    }

    /// Ends a machine's fault. It starts no process.
    pub fn mend(&mut self, place: usize) -> anyhow::Result<()> {
        match self.machines[place].fault.take() {
            None | Some(Fault::Killed) => {}
            Some(Fault::Paused) => self.machines[place].signal(Signal::CONT),
            Some(Fault::WrongAddress) => self.machines[place].kill(),
            Some(Fault::Cut | Fault::ClosedPort) => {
                self.network.bridge().map_err(anyhow::Error::msg)?.unfilter(place, "cut")?
            }
            Some(Fault::LowDisk | Fault::FullDisk) => fs::remove_file(self.machines[place].folder.join("disk/filler"))?,
            Some(Fault::WrongClock(_)) => self.write_clock(place)?,
        }
        Ok(())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for machine in &mut self.machines {
            machine.kill();
            let _ = perform("umount", &["-l", &text(&machine.folder.join("disk"))], "");
        }
    }
}

/// Replaces the folder `to` with a copy of `from`.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let _ = fs::remove_dir_all(to);
    perform("cp", &["-a", &text(from), &text(to)], "").map(drop)
}

pub fn text(path: &Path) -> String {
    path.display().to_string()
}
