//! The logs as files: where they are under systemd, their rotation, and the space that they leave on a disk.

use super::full_disk::{can_mount, fill};
use rustix::process::Signal;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, client::get, cluster::Node, eventually, key_file::new_key, programs::skip};

const MIB: u64 = 1024 * 1024;
const ROUTES: &str = "routes:
  usual: { paths: ['/usual/{id}'], authenticate: [none], respond: { status: 200 } }
  required: { paths: ['/required/{id}'], authenticate: [none], respond: { status: 200 }, log: required }";

fn wait_for_text(file: &Path, text: &str) {
    eventually("the file has the line", || match fs::read_to_string(file) {
        Ok(found) if found.contains(text) => Ok(()),
        _ => Err(format!("no {text} in {}", file.display())),
    });
}

fn counted(node: &Node, series: &str) -> u64 {
    let metrics = node.ops().send(get("/metrics")).text();
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok()).unwrap_or(0)
}

fn without_access_log(node: &Node) {
    let settings = fs::read_to_string(node.config()).unwrap();
    fs::write(node.config(), settings.replace("access_log = \"./access.log\"\n", "")).unwrap();
}

#[test]
fn logs_default_to_the_folder_that_systemd_names_unless_a_setting_says_otherwise() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(1, &[("LOGS_DIRECTORY", folder.path().to_str().unwrap())]);
    cluster.status();
    wait_for_text(&folder.path().join("admin.log"), "Cluster.Status");
    assert!(!folder.path().join("access.log").exists());
    let node = cluster.node_mut(1);
    node.kill();
    without_access_log(node);
    node.run();
    node.wait_ready().client().send(get("/first"));
    wait_for_text(&folder.path().join("access.log"), "/first");
}

#[test]
fn a_reload_that_hangs_does_not_delay_the_next_rotation() {
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&new_key()]));
    let node = cluster.node_mut(1);
    fs::remove_file(node.key_file()).unwrap();
    assert!(Command::new("mkfifo").arg(node.key_file()).status().unwrap().success());
    let log = node.directory.join("access.log");
    for round in 0..3 {
        fs::rename(&log, log.with_extension(round.to_string())).unwrap();
        node.process.as_mut().unwrap().signal(Signal::HUP);
        eventually("the log is reopened", || fs::metadata(&log));
    }
    // A silent file ends the reload only after 10 s.
    assert!(!node.process.as_ref().unwrap().stderr().contains("has not responded within"));
}

/// Restarts a node with both logs on a file system of this size, and with its data too if `has_data`. Returns the
/// file system's path as the test reaches it.
fn on_one_disk(node: &mut Node, mib: u64, has_data: bool) -> PathBuf {
    node.stop();
    without_access_log(node);
    let disk = node.directory.join("disk");
    fs::create_dir(&disk).unwrap();
    let data = if has_data { r#"cp -a "$0/../data" "$0" && mount --bind "$0/data" "$0/../data" &&"# } else { "" };
    let script = format!(r#"mount -t tmpfs -o size={mib}m tmpfs "$0" && {data} exec "$@""#);
    node.under = ["unshare", "--mount", "sh", "-c", &script, disk.to_str().unwrap()].map(str::to_owned).into();
    node.environment.push(("LOGS_DIRECTORY", disk.display().to_string()));
    node.environment.push(("QUORATE_DISK_FREE_MIN", "32MiB".to_owned()));
    node.run();
    node.wait_ready();
    format!("/proc/{}/root{}", node.process.as_ref().unwrap().pid(), disk.display()).into()
}

/// Sends ordinary requests until one of their lines is dropped, and returns their number.
fn until_lines_are_dropped(node: &Node) -> u64 {
    let mut sent = 0;
    eventually("lines are dropped", || {
        node.client().send(get("/usual/flood")).ok();
        sent += 1;
        if counted(node, "quorate_access_log_dropped_total") > 0 { Ok(()) } else { Err(sent) }
    });
    sent
}

#[test]
#[ignore = "tools"]
fn on_the_disk_of_the_data_ordinary_lines_stop_first_then_required_lines_then_admin_lines() {
    if !can_mount() {
        return skip("mounting a small file system needs root");
    }
    let mut cluster = Cluster::start(1);
    cluster.ctl().apply(ROUTES);
    let disk = on_one_disk(cluster.node_mut(1), 640, true);
    let (node, filler) = (cluster.node(1), disk.join("filler"));
    let (access, admin) = (disk.join("access.log"), disk.join("admin.log"));

    fill(&filler, 400 * MIB);
    let sent = until_lines_are_dropped(node);
    node.client().send(get("/required/1")).ok();
    let written = fs::read_to_string(&access).unwrap();
    assert!(written.contains("/required/1"), "{written}");
    let kept = written.matches("/usual/").count() as u64;
    eventually("each missing line is counted", || {
        let dropped = counted(node, "quorate_access_log_dropped_total");
        if kept + dropped == sent { Ok(()) } else { Err(format!("{kept} and {dropped} of {sent}")) }
    });
    eventually("health names the cause", || {
        let health = cluster.ctl().run_json(["cluster", "health"]);
        if health.stdout.contains("its disk is almost full") { Ok(()) } else { Err(health) }
    });

    fill(&filler, 200 * MIB);
    node.client().send(get("/required/2")).problem(503, "log-unavailable");
    cluster.ctl().json(["consumers", "create", "acme"]);
    cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    wait_for_text(&admin, "Keys.Create");

    fill(&filler, 64 * MIB);
    cluster.ctl().json(["keys", "list"]);
    eventually("admin lines are counted", || (counted(node, "quorate_log_dropped_total") > 0).then_some(()).ok_or(0));
    cluster.ctl().json(["snapshot", "save", node.directory.join("backup").to_str().unwrap()]);

    fs::remove_file(&filler).unwrap();
    node.client().send(get("/required/3")).ok();
    node.client().send(get("/usual/later")).ok();
    wait_for_text(&access, "/usual/later");
}

#[test]
#[ignore = "tools"]
fn on_a_disk_of_logs_the_access_log_leaves_room_for_the_admin_log() {
    if !can_mount() {
        return skip("mounting a small file system needs root");
    }
    let mut cluster = Cluster::start(1);
    cluster.ctl().apply(ROUTES);
    let disk = on_one_disk(cluster.node_mut(1), 16, false);
    cluster.node(1).client().send(get("/usual/first")).ok();
    wait_for_text(&disk.join("access.log"), "/usual/first");
    fill(&disk.join("filler"), MIB);
    until_lines_are_dropped(cluster.node(1));
    cluster.ctl().json(["keys", "list"]);
    wait_for_text(&disk.join("admin.log"), "Keys.List");
}
