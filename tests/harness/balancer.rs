//! Runs the machine's load balancers with the configurations in `deploy/`, replacing only the addresses.

use crate::{cluster::Node, free_port::free_port, process::Process, programs};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// A running load balancer.
#[derive(Debug)]
pub struct Balancer {
    /// Its listen address.
    pub address: String,
    /// Its TLS listen address (HAProxy only).
    pub tls_address: String,
    /// The CA file for its certificate.
    pub authority: PathBuf,
    /// Its process.
    pub process: Process,
    _directory: TempDir,
}

/// The addresses that the files of `deploy/` name.
const PLACES: [&str; 3] = ["10.0.0.11:8080", "10.0.0.12:8080", "10.0.0.13:8080"];

impl Balancer {
    /// HAProxy, or `None` where it is not installed.
    pub fn haproxy(nodes: &[Node]) -> Option<Self> {
        Self::haproxy_before(&nodes.iter().collect::<Vec<_>>())
    }

    /// Like `haproxy`, for any number of nodes, some of which may not be running yet.
    pub fn haproxy_before(nodes: &[&Node]) -> Option<Self> {
        Self::haproxy_changed(nodes, |_| {})
    }

    /// HAProxy that retries only on connection failures, so it never sends a request twice.
    pub fn haproxy_that_repeats_connections_alone(nodes: &[Node]) -> Option<Self> {
        Self::haproxy_changed(&nodes.iter().collect::<Vec<_>>(), |text| {
            replace(text, "retry-on conn-failure empty-response", "retry-on conn-failure")
        })
    }

    /// HAProxy that uses HTTP/2 to the nodes, as gRPC requires.
    pub fn haproxy_speaking_http2(nodes: &[Node]) -> Option<Self> {
        Self::haproxy_changed(&nodes.iter().collect::<Vec<_>>(), |text| {
            PLACES.iter().for_each(|place| replace(text, place, &format!("{place} proto h2 check-proto h1")))
        })
    }

    fn haproxy_changed(nodes: &[&Node], change: impl FnOnce(&mut String)) -> Option<Self> {
        let program = programs::installed("haproxy")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let mut text = deployed("haproxy/haproxy.cfg");
        // These need root. `tests/packages/install.py` runs the file with them.
        replace(&mut text, "    user haproxy\n    group haproxy\n    chroot /var/lib/haproxy\n", "");
        replace(&mut text, "bind :80\n", &format!("bind {address}\n"));
        let tls_address = format!("127.0.0.1:{}", free_port());
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let authority = directory.path().join("ca.pem");
        fs::write(&authority, made.cert.pem()).expect("a certificate file");
        let both = directory.path().join("both.pem");
        fs::write(&both, made.cert.pem() + &made.signing_key.serialize_pem()).expect("a certificate file");
        replace(&mut text, "# For TLS: bind :443 ", &format!("bind {tls_address} "));
        replace(&mut text, "crt /etc/haproxy/certs/", &format!("crt {}", both.display()));
        change(&mut text);
        let served_at = |node: &Node| {
            let port = node.ops.rsplit(':').next().expect("host:port");
            format!("{} port {port}", node.gateway)
        };
        // Add extra nodes before the file's last server, in each of its server lists.
        let last = "    server node3 ";
        let more = (4..).zip(nodes.iter().skip(3));
        let more: String =
            more.map(|(number, node)| format!("    server node{number} {}\n", served_at(node))).collect();
        if !more.is_empty() {
            replace(&mut text, last, &(more + last));
        }
        for (place, node) in PLACES.iter().zip(nodes) {
            replace(&mut text, place, &served_at(node));
        }
        let file = directory.path().join("haproxy.cfg");
        fs::write(&file, text).expect("a configuration file");
        let mut command = Command::new(program);
        command.arg("-db").arg("-f").arg(file);
        Some(Self { tls_address, authority, ..Self::start(command, address, directory) })
    }

    /// HAProxy that forwards TCP to one address from 127.0.0.2. `option` selects how it passes on the client's address.
    /// `None` if it is not installed.
    pub fn haproxy_forwarding_tcp(to: &str, option: &str) -> Option<Self> {
        let program = programs::installed("haproxy")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let text = format!(
            "defaults\n mode tcp\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n\
             listen gateway\n bind {address}\n server node {to} check inter 200ms source 127.0.0.2 {option}\n"
        );
        let file = directory.path().join("haproxy.cfg");
        fs::write(&file, text).expect("a configuration file");
        let mut command = Command::new(program);
        command.arg("-db").arg("-f").arg(file);
        Some(Self::start(command, address, directory))
    }

    /// nginx, or `None` where it is not installed.
    pub fn nginx(nodes: &[Node]) -> Option<Self> {
        let program = programs::installed("nginx")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let mut text = deployed("nginx/quorate.conf");
        replace(&mut text, "listen 80;", &format!("listen {address};"));
        for (place, node) in PLACES.iter().zip(nodes) {
            replace(&mut text, place, &node.gateway);
        }
        fs::write(directory.path().join("quorate.conf"), text).expect("a configuration file");
        let folder = directory.path().display();
        let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {folder}/{name};\n"))
            .concat();
        let main = format!(
            "daemon off;\nmaster_process off;\npid {folder}/nginx.pid;\nerror_log stderr;\nevents {{}}\n\
             http {{\naccess_log off;\n{temporary}include {folder}/quorate.conf;\n}}\n"
        );
        let file = directory.path().join("nginx.conf");
        fs::write(&file, main).expect("a configuration file");
        let mut command = Command::new(program);
        command.arg("-c").arg(file).arg("-p").arg(directory.path());
        Some(Self::start(command, address, directory))
    }

    fn start(command: Command, address: String, directory: TempDir) -> Self {
        let mut process = Process::start(command, &directory.path().join("balancer"));
        crate::eventually("the load balancer listens", || {
            assert!(process.ended().is_none(), "the load balancer ended\n{}", process.tail());
            std::net::TcpStream::connect(&address)
        });
        Self { address, tls_address: String::new(), authority: PathBuf::new(), process, _directory: directory }
    }
}

/// The text of a file in `deploy/`.
pub(crate) fn deployed(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name);
    fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Replaces a string, and panics if it is missing.
pub(crate) fn replace(text: &mut String, from: &str, to: &str) {
    assert!(text.contains(from), "the deployed file does not name {from:?}");
    *text = text.replace(from, to);
}
