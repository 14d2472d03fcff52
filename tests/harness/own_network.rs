//! Tests that drop packets. They run in a network namespace of their own, so their rules affect nothing else.

use crate::programs::skip;
use std::{fs, process::Command, thread};

const INSIDE: &str = "QUORATE_TEST_OWN_NETWORK";

/// An established TCP connection, as one of its ends sees it.
struct SocketRow {
    local: u16,
    remote: u16,
    is_retransmitting: bool,
}

/// Runs the calling test again in a network namespace of its own. Returns `true` there.
pub fn is_in_own_network() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    // The rule for local addresses moves back, so that others can precede it.
    let script = "ip link set lo up && ip rule add pref 100 lookup local && ip rule del pref 0 && exec \"$@\"";
    let unshared = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", script, "sh"]).env(INSIDE, "1");
        command
    };
    if !unshared().arg("true").output().is_ok_and(|ran| ran.status.success()) {
        skip("a network namespace needs root and iproute2");
        return false;
    }
    let (program, test) = (std::env::current_exe().unwrap(), thread::current());
    let ran = unshared().arg(program).args(["--ignored", "--exact", test.name().unwrap()]).output().unwrap();
    let output = String::from_utf8_lossy(&ran.stdout);
    assert!(output.contains("ok. 1 passed"), "{output}");
    false
}

/// Drops every further packet of the connections that are open to these ports, as a firewall does that has lost its
/// state. New connections work.
pub fn forget_connections(ports: &[u16]) {
    assert!(std::env::var_os(INSIDE).is_some(), "packets may be dropped only in a test's own network");
    let forgotten = sockets().into_iter().filter(|one| ports.contains(&one.local) || ports.contains(&one.remote));
    let rules: Vec<String> =
        forgotten.map(|one| format!("tcp sport {} tcp dport {} drop;", one.local, one.remote)).collect();
    assert!(!rules.is_empty(), "no connection is open to {ports:?}");
    let table =
        format!("table ip forgetful {{ chain input {{ type filter hook input priority 0; {} }}; }}", rules.join(" "));
    let ran = Command::new(prerequisites::installed("nft").expect("nft")).arg(table).output().expect("nft starts");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
}

/// Whether the kernel is retransmitting data on a connection to this port.
pub fn is_retransmitting(port: u16) -> bool {
    sockets().iter().any(|one| one.remote == port && one.is_retransmitting)
}

/// The port at the end of a URL or an address.
pub fn port_of(address: &str) -> u16 {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
}

fn sockets() -> Vec<SocketRow> {
    let table = fs::read_to_string("/proc/net/tcp").expect("the kernel's table of sockets");
    let port = |address: &str| u16::from_str_radix(&address[address.len() - 4..], 16).expect("a port");
    let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[3] == "01")
        .map(|row| SocketRow { local: port(row[1]), remote: port(row[2]), is_retransmitting: row[6] != "00000000" })
        .collect()
}
