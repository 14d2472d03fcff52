//! The nodes' network. Each node gets its own network namespace on a shared bridge, so that traffic between any two can
//! be filtered per direction. Where namespaces are not permitted, all nodes use loopback and nothing can be filtered.
//!
//! All names start with `qch<pid>`. Leftovers of a killed harness are removed by the next run.

use anyhow::{Context as _, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::{
    fs::File,
    io::{ErrorKind, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::fd::AsFd as _,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

/// The prefix of all our names. It is followed by the harness's pid.
const TAG: &str = "qch";
/// The host part of the first node's address.
const FIRST_NODE: u8 = 11;
/// The host part of the first node's relay address, the source address of traffic relayed for that node.
const FIRST_FACE: u8 = 111;
/// A port at which no process listens.
const CLOSED_PORT: u16 = 9;
/// Maximum probes of a partition. Another fault may drop up to half of all packets.
const KNOCKS_MAX: u32 = 10;
/// Maximum number of node addresses.
pub const PLACES_MAX: usize = 9;

/// The nodes' network. Slots are numbered from 0.
#[derive(Debug)]
pub enum Network {
    /// Namespaces on a bridge.
    Bridge(Bridge),
    /// All nodes on loopback, with the reason.
    Loopback(String),
}

/// Namespaces on a bridge; removed when dropped.
#[derive(Debug)]
pub struct Bridge {
    tag: String,
    subnet: [u8; 3],
    places: usize,
}

/// The result of a connection probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Knock {
    /// A process listens.
    Open,
    /// The host is reachable, but no process listens.
    Refused,
    /// No response at all.
    Silence,
}

impl Network {
    /// Creates namespaces for `places` nodes, or falls back to loopback and records why.
    #[must_use]
    pub fn make(places: usize, loopback: bool) -> Self {
        if loopback {
            return Self::Loopback("--loopback".to_owned());
        }
        sweep();
        match Bridge::make(places) {
            Ok(bridge) => Self::Bridge(bridge),
            Err(error) => Self::Loopback(format!("{error:#}")),
        }
    }

    /// The bridge, or why there is none.
    ///
    /// # Errors
    /// Everything is on loopback.
    pub fn bridge(&self) -> Result<&Bridge, String> {
        match self {
            Self::Bridge(bridge) => Ok(bridge),
            Self::Loopback(why) => Err(format!("no network namespaces: {why}")),
        }
    }

    /// The address of a node.
    #[must_use]
    pub fn host(&self, place: usize) -> IpAddr {
        match self {
            Self::Bridge(bridge) => bridge.host(place),
            Self::Loopback(_) => Ipv4Addr::LOCALHOST.into(),
        }
    }

    /// The harness's address, used by its clients and by the upstream.
    #[must_use]
    pub fn own(&self) -> IpAddr {
        match self {
            Self::Bridge(bridge) => bridge.at(1),
            Self::Loopback(_) => Ipv4Addr::LOCALHOST.into(),
        }
    }

    /// A command that runs a program in a node's namespace.
    #[must_use]
    pub fn command(&self, place: usize, program: &Path) -> Command {
        match self {
            Self::Bridge(bridge) => {
                // `ip` execs the program, so the child's pid is the node's.
                let mut command = Command::new("ip");
                command.args(["netns", "exec", &bridge.namespace(place)]).arg(program);
                command
            }
            Self::Loopback(_) => Command::new(program),
        }
    }
}

impl Bridge {
    fn make(places: usize) -> anyhow::Result<Self> {
        ensure!(places <= PLACES_MAX, "at most {PLACES_MAX} nodes");
        let process = std::process::id();
        let made = Self { tag: format!("{TAG}{process}"), subnet: free_subnet(process)?, places };
        // If a step fails, dropping the bridge removes everything created so far.
        made.build()?;
        Ok(made)
    }

    fn build(&self) -> anyhow::Result<()> {
        let bridge = self.bridge();
        ip(&["link", "add", &bridge, "type", "bridge"])?;
        ip(&["addr", "add", &format!("{}/24", self.at(1)), "dev", &bridge])?;
        ip(&["link", "set", &bridge, "up"])?;
        for place in 0..self.places {
            let (namespace, outside) = (self.namespace(place), self.outside(place));
            ip(&["netns", "add", &namespace])?;
            ip(&["link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
            ip(&["link", "set", &outside, "master", &bridge])?;
            ip(&["link", "set", &outside, "up"])?;
            ip(&["-n", &namespace, "addr", "add", &format!("{}/24", self.host(place)), "dev", "eth0"])?;
            ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            // The source address of traffic relayed for this node.
            ip(&["addr", "add", &format!("{}/24", self.face(place)), "dev", &bridge])?;
        }
        for place in 0..self.places {
            self.check(place)?;
        }
        Ok(())
    }

    /// Verifies that packets pass and that a filter stops them. Otherwise no later network fault could be trusted.
    fn check(&self, place: usize) -> anyhow::Result<()> {
        let listener = TcpListener::bind((self.at(1), 0)).context("listening on the bridge")?;
        let target = listener.local_addr()?;
        let knock = self.knock(place, target, Duration::from_secs(2))?;
        ensure!(knock == Knock::Open, "no packets pass between a namespace and the bridge");
        let rules =
            format!("chain out {{ type filter hook output priority 0; ip daddr {} counter drop; }}", self.at(1));
        self.filter(place, "check", &rules)?;
        let knock = self.knock(place, target, Duration::from_millis(100))?;
        let dropped = self.dropped(place, "check")?;
        self.unfilter(place, "check")?;
        ensure!(knock == Knock::Silence && dropped > 0, "nftables does not stop packets here");
        Ok(())
    }

    fn at(&self, host: u8) -> IpAddr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, host).into()
    }

    /// The address of a node.
    #[must_use]
    pub fn host(&self, place: usize) -> IpAddr {
        self.at(FIRST_NODE.saturating_add(small(place)))
    }

    /// The source address of traffic relayed for a node. Filters that block the node block this address too.
    #[must_use]
    pub fn face(&self, place: usize) -> IpAddr {
        self.at(FIRST_FACE.saturating_add(small(place)))
    }

    /// The address of the harness.
    #[must_use]
    pub fn own(&self) -> IpAddr {
        self.at(1)
    }

    fn bridge(&self) -> String {
        format!("{}b", self.tag)
    }

    fn namespace(&self, place: usize) -> String {
        format!("{}n{place}", self.tag)
    }

    /// The bridge side of a node's veth pair.
    #[must_use]
    pub fn outside(&self, place: usize) -> String {
        format!("{}v{place}", self.tag)
    }

    /// Adds nftables chains to a node's namespace, in the named table. Rules with `counter` count their packets.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn filter(&self, place: usize, table: &str, chains: &str) -> anyhow::Result<()> {
        self.nft(place, &["-f", "-"], &format!("table inet {table} {{\n{chains}\n}}\n")).map(drop)
    }

    /// Drops what other nodes send to a node's port, in the named table.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn close_port(&self, place: usize, table: &str, port: u16) -> anyhow::Result<()> {
        let rule = format!("ip saddr != {} tcp dport {port} counter drop", self.own());
        self.filter(place, table, &format!("chain into {{ type filter hook input priority 0; {rule}; }}"))
    }

    /// Deletes a table.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn unfilter(&self, place: usize, table: &str) -> anyhow::Result<()> {
        self.nft(place, &["delete", "table", "inet", table], "").map(drop)
    }

    /// How many packets the counters of a table have seen.
    ///
    /// # Errors
    /// There is no such table.
    pub fn dropped(&self, place: usize, table: &str) -> anyhow::Result<u64> {
        let listed = self.nft(place, &["list", "table", "inet", table], "")?;
        let words: Vec<&str> = listed.split_whitespace().collect();
        let counts = words.windows(3).filter_map(|words| match words {
            ["counter", "packets", count] => count.parse::<u64>().ok(),
            _ => None,
        });
        Ok(counts.sum())
    }

    /// Tries to connect from a node's namespace.
    ///
    /// # Errors
    /// The namespace cannot be entered.
    pub fn knock(&self, from: usize, to: SocketAddr, patience: Duration) -> anyhow::Result<Knock> {
        let file = File::open(format!("/run/netns/{}", self.namespace(from)))?;
        // Only this short-lived thread enters the namespace.
        let thread = std::thread::spawn(move || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
            Ok(match TcpStream::connect_timeout(&to, patience) {
                Ok(_) => Knock::Open,
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => Knock::Refused,
                Err(_) => Knock::Silence,
            })
        });
        thread.join().map_err(|_| anyhow::anyhow!("a thread in a namespace panicked"))?
    }

    /// Proves that a table at the receiving node blocks traffic from another node, and returns how many packets it
    /// dropped during the probe. The probe connects to a closed port, which would refuse the connection if packets
    /// passed. The nodes' own ports are unsuitable: they may be redirected to relays, and the probe would then not
    /// reach the filter.
    ///
    /// # Errors
    /// If packets pass, or are dropped by something other than this table.
    pub fn prove_cut(&self, from: usize, to: usize, table: &str, patience: Duration) -> anyhow::Result<u64> {
        let before = self.dropped(to, table)?;
        // Retry, because another fault may drop the probe before it reaches this table.
        for _ in 0..KNOCKS_MAX {
            let knock = self.knock(from, SocketAddr::new(self.host(to), CLOSED_PORT), patience)?;
            ensure!(knock == Knock::Silence, "{from} still reaches {to}: {knock:?}");
            let dropped = self.dropped(to, table)? - before;
            if dropped > 0 {
                return Ok(dropped);
            }
        }
        bail!("nothing of {from} arrives at {to}, and it is not this that stops it")
    }

    fn nft(&self, place: usize, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let namespace = self.namespace(place);
        let all = [&["netns", "exec", &namespace, "nft"], arguments].concat();
        perform("ip", &all, input)
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        for place in 0..self.places {
            let _ = ip(&["netns", "delete", &self.namespace(place)]);
            let _ = ip(&["link", "delete", &self.outside(place)]);
        }
        let _ = ip(&["link", "delete", &self.bridge()]);
    }
}

/// Removes the leftovers of harness processes that no longer exist.
fn sweep() {
    let left = |name: &str| {
        let number: String = name.strip_prefix(TAG)?.chars().take_while(char::is_ascii_digit).collect();
        let dead = !Path::new("/proc").join(&number).exists();
        (dead && !number.is_empty()).then(|| name.to_owned())
    };
    let namespaces = ip(&["netns", "list"]).unwrap_or_default();
    for name in namespaces.lines().filter_map(|line| left(line.split_whitespace().next()?)) {
        for process in ip(&["netns", "pids", &name]).unwrap_or_default().split_whitespace() {
            if let Some(process) = process.parse().ok().and_then(rustix::process::Pid::from_raw) {
                let _ = rustix::process::kill_process(process, rustix::process::Signal::KILL);
            }
        }
        let _ = ip(&["netns", "delete", &name]);
    }
    let links = ip(&["-o", "link", "show"]).unwrap_or_default();
    let names = links.lines().filter_map(|line| line.split(": ").nth(1)?.split('@').next());
    for name in names.filter_map(left) {
        let _ = ip(&["link", "delete", &name]);
    }
}

/// A subnet that no interface of this machine uses. Concurrent harnesses start their search far apart.
fn free_subnet(process: u32) -> anyhow::Result<[u8; 3]> {
    let addresses = ip(&["-o", "-4", "addr", "show"])?;
    let [.., high, low] = process.to_be_bytes();
    for step in 0..=u8::MAX {
        let subnet = [10, 64 + high % 128, low.wrapping_add(step)];
        let [a, b, c] = subnet;
        if !addresses.contains(&format!(" {a}.{b}.{c}.")) {
            return Ok(subnet);
        }
    }
    bail!("no subnet is free")
}

/// Runs `ip` and returns its output.
///
/// # Errors
/// If it is missing or fails.
pub fn ip(arguments: &[&str]) -> anyhow::Result<String> {
    perform("ip", arguments, "")
}

/// Runs a system program and returns its output.
///
/// # Errors
/// If it is missing or fails.
pub fn perform(program: &str, arguments: &[&str], input: &str) -> anyhow::Result<String> {
    let text = || format!("{program} {}", arguments.join(" "));
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(text)?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that does not read its input has already reported an error.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().with_context(text)?;
    ensure!(output.status.success(), "{}: {}", text(), String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn small(place: usize) -> u8 {
    u8::try_from(place).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(300);

    /// The proof succeeds only for a real partition, even while the nodes' ports are redirected to relays.
    #[test]
    #[ignore = "tools"]
    fn a_partition_is_verified_even_behind_relays() {
        let network = Network::make(2, false);
        let bridge = match network.bridge() {
            Ok(bridge) => bridge,
            Err(why) => return ::tests::programs::skip(&format!("{why}: run as root, with iproute2 and nftables")),
        };
        // A relay that accepts the second node's traffic and never forwards it.
        let relay = TcpListener::bind((bridge.face(1), 0)).expect("an address of the bridge");
        let here = relay.local_addr().expect("an address");
        let door = SocketAddr::new(bridge.host(1), 7_400);
        let turn = format!(
            "chain out {{ type nat hook output priority -100; ip daddr {} tcp dport {} dnat ip to {here}; }}",
            door.ip(),
            door.port()
        );
        bridge.filter(0, "turn", &turn).expect("nft");
        assert_eq!(bridge.knock(0, door, SOON).expect("a namespace"), Knock::Open, "it is the relay that answers");

        let deaf = |from: usize| {
            let saddr = format!("ip saddr {{ {}, {} }} counter drop", bridge.host(from), bridge.face(from));
            format!("chain into {{ type filter hook input priority 0; {saddr}; }}")
        };
        bridge.filter(0, "cut", &deaf(1)).expect("nft");
        bridge
            .filter(1, "cut", "chain into { type filter hook input priority 0; ip saddr 192.0.2.1 counter drop; }")
            .expect("nft");
        assert!(bridge.prove_cut(0, 1, "cut", SOON).is_err(), "only the answers are stopped");
        bridge.unfilter(1, "cut").expect("nft");
        bridge.filter(1, "cut", &deaf(0)).expect("nft");
        assert!(bridge.prove_cut(0, 1, "cut", SOON).expect("cut") > 0);
        assert!(bridge.prove_cut(1, 0, "cut", SOON).expect("cut") > 0);
        bridge.unfilter(0, "cut").expect("nft");
        assert!(bridge.prove_cut(0, 1, "cut", SOON).expect("one direction is still cut") > 0);
        bridge.unfilter(1, "cut").expect("nft");
        bridge
            .filter(1, "cut", "chain into { type filter hook input priority 0; ip saddr 192.0.2.1 counter drop; }")
            .expect("nft");
        let error = bridge.prove_cut(0, 1, "cut", SOON).expect_err("nothing is cut").to_string();
        assert!(error.contains("Refused"), "{error}");
    }
}
