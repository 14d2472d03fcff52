//! The readers and disks of both logs, and systemd's socket.

use super::{Bystander, Outlived};
use crate::cluster::{
    full_disk::{can_mount, fill},
    log_reader::{FAST, LogReader, SLOW, STALLED},
};
use rustix::process::Signal;
use std::{fs, os::unix::net::UnixDatagram, path::PathBuf};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::Node,
    eventually,
    json::{Value, find, list, text},
    programs::skip,
};

const OWN_DROPPED: &str = "quorate_log_dropped_total";
const ACCESS_DROPPED: &str = "quorate_access_log_dropped_total";

pub(super) fn own_slow() -> Option<Outlived> {
    let (mut cluster, reader) = verbose_node();
    let bystander = Bystander::join(&cluster);
    reader.read(SLOW);
    overflow(cluster.node(1));
    wait_for_problem(&cluster, "the node's log has dropped");
    bystander.outlives(&mut cluster)
}

pub(super) fn own_silent() -> Option<Outlived> {
    let (mut cluster, reader) = verbose_node();
    let bystander = Bystander::join(&cluster);
    reader.read(STALLED);
    overflow(cluster.node(1));
    send_long_requests(cluster.node(1), 100);
    wait_for_problem(&cluster, "the node's log has waited");

    // Both logs now have more than the pipe holds, and compete for it.
    reader.read(FAST);
    reader.wait_for("lines of this log were dropped");
    cluster.node(1).client().send(get("/last"));
    let lines = reader.wait_for("\"/last\"");
    for line in &lines {
        let is_whole = match line.find("{\"time\":") {
            Some(_) => serde_json::from_str::<Value>(line).is_ok(),
            None => line.get(..27).is_some_and(|time| time.starts_with('2') && time.ends_with('Z')),
        };
        assert!(is_whole, "{line}");
    }
    reader.read(STALLED);
    send_long_requests(cluster.node(1), 50);
    bystander.outlives(&mut cluster)
}

pub(super) fn own_gone() -> Option<Outlived> {
    let reader = LogReader::start();
    let mut cluster = Cluster::start_changed(1, |node| reader.take_output(node));
    let bystander = Bystander::join(&cluster);
    reader.close();
    eventually("a dropped line is counted", || {
        hang_up(cluster.node_mut(1));
        (counted(cluster.node(1), OWN_DROPPED) > 0).then_some(()).ok_or("none yet")
    });
    wait_for_problem(&cluster, "the node's log cannot be written: Broken pipe");
    // An idle node finds the next reader by itself.
    reader.read(FAST);
    reader.wait_for("lines of this log were dropped");
    reader.close();
    bystander.outlives(&mut cluster)
}

pub(super) fn access_slow() -> Option<Outlived> {
    let reader = LogReader::start();
    let mut cluster = Cluster::start_with(1, &[("QUORATE_ACCESS_LOG", &reader.path())]);
    let bystander = Bystander::join(&cluster);
    reader.read(SLOW);
    eventually("health names the access log", || {
        send_long_requests(cluster.node(1), 100);
        problem(&cluster, "the access log has waited")
    });
    assert_eq!(counted(cluster.node(1), ACCESS_DROPPED), 0, "the buffer still has room");
    send_long_requests(cluster.node(1), 200);
    let log = cluster.node(1).directory.join("run.err");
    let outlived = bystander.outlives(&mut cluster);
    assert!(fs::read_to_string(log).unwrap().contains("the last lines of the access log are dropped"));
    outlived
}

/// The pipe has no reader at first, so even opening it blocks. A unit test of the buffer covers its bound.
pub(super) fn access_silent() -> Option<Outlived> {
    let reader = LogReader::absent();
    let mut cluster = Cluster::start_with(1, &[("QUORATE_ACCESS_LOG", &reader.path())]);
    let bystander = Bystander::join(&cluster);
    cluster.node(1).client().send(get("/early"));
    reader.read(FAST);
    reader.wait_for("/early");
    reader.read(STALLED);
    send_long_requests(cluster.node(1), 100);
    wait_for_problem(&cluster, "the access log has waited");
    bystander.outlives(&mut cluster)
}

pub(super) fn access_gone() -> Option<Outlived> {
    if !can_mount() {
        skip("mounting a small file system needs root");
        return None;
    }
    let disk = tempfile::tempdir().unwrap();
    let folder = disk.path().to_str().unwrap();
    let mut cluster = Cluster::start_changed(1, |node| {
        let script = r#"mount -t tmpfs -o size=256k tmpfs "$0" && exec "$@""#;
        node.under = ["unshare", "--mount", "sh", "-c", script, folder].map(str::to_owned).into();
        node.environment.push(("QUORATE_ACCESS_LOG", format!("{folder}/access.log")));
    });
    let bystander = Bystander::join(&cluster);
    let node = cluster.node(1);
    let seen = PathBuf::from(format!("/proc/{}/root{folder}", node.process.as_ref().unwrap().pid()));
    fill(&seen.join("filler"), 64 * 1024);
    send_long_requests(node, 100);
    wait_for_problem(&cluster, "the access log cannot be written: No space left");

    fs::remove_file(seen.join("filler")).unwrap();
    node.client().send(get("/later"));
    eventually("each request is either on a line of its own or counted", || {
        let text = fs::read_to_string(seen.join("access.log")).unwrap();
        let whole: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let all = whole.len() as u64 + counted(node, ACCESS_DROPPED);
        // The disk may have filled up just before a line break.
        (find(&whole, "path", "/later").is_some() && (101..=102).contains(&all)).then_some(()).ok_or(all)
    });
    fill(&seen.join("filler"), 0);
    send_long_requests(node, 10);
    bystander.outlives(&mut cluster)
}

#[test]
#[ignore = "nodes"]
fn a_fatal_error_overtakes_the_lines_that_a_slow_reader_has_left() {
    let (mut cluster, reader) = verbose_node();
    reader.read(SLOW);
    overflow(cluster.node(1));
    fs::remove_dir_all(cluster.node(1).data_dir().join("pki")).unwrap();
    assert_eq!(cluster.node_mut(1).process.as_mut().unwrap().exit_code(), Some(1));
    reader.read(FAST);
    reader.wait_for("\nquorate: ");
}

#[test]
fn repeated_warnings_are_summarized_and_none_is_lost() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(1);
    cluster.apply_example(&upstream.url().replace("http:", "https:"));
    for _ in 0..100 {
        cluster.node(1).client().send(get("/open/x"));
    }
    let attempts = counted(cluster.node(1), r#"quorate_upstream_connects_total{upstream="backend",outcome="failed"}"#);
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    let log = fs::read_to_string(cluster.node(1).directory.join("run.err")).unwrap();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("the TLS handshake with the target failed")));
    let events = |line: &&str| match line.split_once("repeated warnings were left out count=") {
        Some((_, rest)) => rest.split(' ').next().unwrap().parse().unwrap(),
        None => 1_u64,
    };
    assert!(lines.len() < 50 && attempts >= 50, "{attempts} attempts: {log}");
    assert!(lines.iter().map(events).sum::<u64>() >= attempts, "{attempts} attempts: {log}");
}

#[test]
#[ignore = "nodes"]
fn a_node_outlives_a_systemd_that_reads_no_notification() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let _systemd = UnixDatagram::bind(&path).unwrap();
    // A sender's own buffer may fill up before the socket's queue does.
    loop {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        if (0..).take_while(|_| sender.send_to(b"x", &path).is_ok()).count() == 0 {
            break;
        }
    }
    let mut cluster = Cluster::start_with(1, &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    let bystander = Bystander::join(&cluster);
    hang_up(cluster.node_mut(1));
    bystander.outlives(&mut cluster);
}

/// A node with both logs on one pipe, whose workers log many lines for each HTTP/2 request.
fn verbose_node() -> (Cluster, LogReader) {
    let reader = LogReader::start();
    let cluster = Cluster::start_changed(1, |node| {
        reader.take_output(node);
        node.environment.push(("QUORATE_LOG_LEVEL", "info,h2=trace".to_owned()));
    });
    (cluster, reader)
}

/// Sends requests to a [`verbose_node`] until it drops lines of its own log.
fn overflow(node: &Node) {
    let (before, mut connection) = (counted(node, OWN_DROPPED), node.client().http2().connect().unwrap());
    eventually("lines are dropped", || {
        (0..50).for_each(|_| drop(connection.send(get("/"))));
        (counted(node, OWN_DROPPED) > before).then_some(()).ok_or("none yet")
    });
}

fn long_path() -> String {
    format!("/{}", "x".repeat(2_000))
}

/// Each request adds over 2 KiB to the access log.
fn send_long_requests(node: &Node, count: usize) {
    let mut connection = node.client().connect().unwrap();
    (0..count).for_each(|_| drop(connection.send(get(&long_path()))));
}

fn hang_up(node: &mut Node) {
    node.process.as_mut().unwrap().signal(Signal::HUP);
}

fn counted(node: &Node, series: &str) -> u64 {
    let metrics = node.ops().send(get("/metrics")).text();
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {series}")).parse().unwrap()
}

fn problem(cluster: &Cluster, words: &str) -> Result<(), String> {
    let ran = cluster.ctl().run_json(["cluster", "health"]);
    let health: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
    let problem = find(list(&health, "problems"), "code", "log_stalled");
    problem.filter(|it| text(it, "message").contains(words)).map(drop).ok_or_else(|| health.to_string())
}

pub(super) fn wait_for_problem(cluster: &Cluster, words: &str) {
    eventually(&format!("health says that {words}"), || problem(cluster, words));
}
