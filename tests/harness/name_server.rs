//! A name server that can be slow, silent or failing, and files that make a node use it.

use crate::{cluster::Node, programs::skip};
use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};
use tempfile::TempDir;

const TYPE_A: u8 = 1;
const TYPE_AAAA: u8 = 28;

/// How a name server treats queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameServerMode {
    /// It responds at once.
    #[default]
    Working,
    /// It responds after this time.
    Slow(Duration),
    /// It does not respond.
    Silent,
    /// It responds with SERVFAIL.
    Failing,
    /// It responds with SERVFAIL to queries for IPv4 addresses.
    FailingForIpv4,
}

/// A name server on port 53 of a loopback address of its own. It closes its socket when it is dropped.
#[derive(Debug)]
pub struct MockNameServer {
    /// Where it listens.
    pub address: SocketAddr,
    zone: Arc<Mutex<MockZone>>,
}

#[derive(Debug, Default)]
struct MockZone {
    mode: NameServerMode,
    records: BTreeMap<String, (Vec<IpAddr>, u32)>,
    /// The name in each query for IPv4 addresses.
    asked: Vec<String>,
}

impl MockNameServer {
    /// Starts a server that knows no names. Call [`NameFiles::new`] first, which checks for the privileges.
    pub fn start() -> Self {
        // No address is used twice, so a server that is gone stays gone.
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let bind = |_| {
            let number = std::process::id().wrapping_mul(64).wrapping_add(STARTED.fetch_add(1, Ordering::Relaxed));
            UdpSocket::bind((Ipv4Addr::from(0x7f40_0000 | (number & 0x003f_ffff)), 53)).ok()
        };
        let socket = (0..100).find_map(bind).expect("port 53 of a loopback address");
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
        let server = Self { address: socket.local_addr().expect("an address"), zone: Arc::default() };
        let (zone, socket) = (Arc::downgrade(&server.zone), Arc::new(socket));
        thread::spawn(move || {
            let mut query = [0; 1500];
            loop {
                let received = socket.recv_from(&mut query);
                let Some(zone) = zone.upgrade() else { return };
                let Ok((length, client)) = received else { continue };
                let mut zone = zone.lock().expect("never poisoned");
                let response = zone.respond(&query[..length]);
                match zone.mode {
                    NameServerMode::Silent => {}
                    NameServerMode::Slow(delay) => {
                        let socket = Arc::clone(&socket);
                        thread::spawn(move || {
                            thread::sleep(delay);
                            socket.send_to(&response, client)
                        });
                    }
                    _ => drop(socket.send_to(&response, client)),
                }
            }
        });
        server
    }

    /// Replaces the addresses of a name.
    pub fn set(&self, name: &str, addresses: &[&str], ttl_seconds: u32) {
        let addresses = addresses.iter().map(|address| address.parse().expect("an address")).collect();
        self.zone().records.insert(name.to_owned(), (addresses, ttl_seconds));
    }

    /// Makes it respond with NXDOMAIN for a name.
    pub fn remove(&self, name: &str) {
        self.zone().records.remove(name);
    }

    /// Changes how it treats further queries.
    pub fn turn(&self, mode: NameServerMode) {
        self.zone().mode = mode;
    }

    /// How often it has been asked for the IPv4 addresses of a name.
    pub fn asked(&self, name: &str) -> usize {
        self.zone().asked.iter().filter(|asked| *asked == name).count()
    }

    fn zone(&self) -> MutexGuard<'_, MockZone> {
        self.zone.lock().expect("never poisoned")
    }
}

impl MockZone {
    fn respond(&mut self, query: &[u8]) -> Vec<u8> {
        let (mut at, mut labels) = (12, Vec::new());
        while let length @ 1.. = usize::from(query[at]) {
            labels.push(String::from_utf8_lossy(&query[at + 1..=at + length]).to_lowercase());
            at += 1 + length;
        }
        let (name, kind) = (labels.join("."), query[at + 2]);
        self.asked.extend((kind == TYPE_A).then(|| name.clone()));
        let fails =
            self.mode == NameServerMode::Failing || (self.mode == NameServerMode::FailingForIpv4 && kind == TYPE_A);
        let mut response = query[..at + 5].to_vec();
        response[2..12].copy_from_slice(&[0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
        let Some((addresses, ttl)) = self.records.get(&name).filter(|_| !fails) else {
            // SERVFAIL or NXDOMAIN.
            response[3] |= if fails { 2 } else { 3 };
            return response;
        };
        for address in addresses {
            let data = match address {
                IpAddr::V4(address) if kind == TYPE_A => address.octets().to_vec(),
                IpAddr::V6(address) if kind == TYPE_AAAA => address.octets().to_vec(),
                _ => continue,
            };
            response[7] += 1;
            response.extend([0xc0, 12, 0, kind, 0, 1]);
            response.extend(ttl.to_be_bytes());
            response.extend([0, u8::try_from(data.len()).expect("at most 16")]);
            response.extend(data);
        }
        response
    }
}

/// The `resolv.conf`, `hosts` and `nsswitch.conf` that a node sees in a mount namespace of its own.
#[derive(Debug)]
pub struct NameFiles(TempDir);

impl NameFiles {
    /// Creates empty files. Reports a skip and returns `None` without the privileges to mount them.
    pub fn new() -> Option<Self> {
        let files = Self(tempfile::tempdir().expect("a temporary directory"));
        for (name, text) in [("resolv.conf", ""), ("hosts", ""), ("nsswitch.conf", "hosts: files dns\n")] {
            fs::write(files.0.path().join(name), text).expect("a file");
        }
        let words = files.wrapper();
        let ran = Command::new(&words[0]).args(&words[1..]).arg("true").stderr(Stdio::null()).status();
        if !ran.is_ok_and(|status| status.success()) {
            skip("a mount namespace needs root");
            return None;
        }
        Some(files)
    }

    /// Makes the node see these files from its next start on.
    pub fn show_to(&self, node: &mut Node) {
        node.under = self.wrapper();
    }

    /// Writes `resolv.conf`: these servers, then the lines in `more`.
    pub fn name_servers(&self, servers: &[&MockNameServer], more: &str) {
        let lines: Vec<_> = servers.iter().map(|server| format!("nameserver {}\n", server.address.ip())).collect();
        self.overwrite("resolv.conf", &(lines.concat() + more));
    }

    /// Writes `hosts`.
    pub fn hosts(&self, text: &str) {
        self.overwrite("hosts", text);
    }

    /// A mounted file cannot be replaced. It is padded instead of truncated, so that a node never sees it empty.
    fn overwrite(&self, name: &str, text: &str) {
        let mut file = fs::File::options().write(true).open(self.0.path().join(name)).expect("the file");
        std::io::Write::write_all(&mut file, format!("{text:\n<512}").as_bytes()).expect("room for the file");
    }

    fn wrapper(&self) -> Vec<String> {
        let script = "for file in resolv.conf hosts nsswitch.conf; do mount --bind \"$0/$file\" /etc/$file || exit; done; \
                      exec \"$@\"";
        let folder = self.0.path().to_str().expect("UTF-8");
        ["unshare", "--mount", "--propagation", "private", "sh", "-c", script, folder].map(str::to_owned).into()
    }
}
