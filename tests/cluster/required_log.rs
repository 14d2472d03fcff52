//! `log: required` through kills and a full disk, and the manual's check for gaps in the access log.

use super::full_disk::{can_mount, fill};
use std::{
    collections::HashSet,
    fs,
    net::Ipv4Addr,
    path::PathBuf,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};
use tempfile::TempDir;
use tests::{
    Client, Cluster, Upstream,
    client::get,
    cluster::Node,
    eventually,
    json::{Value, text},
    load::Load,
    process::Process,
    programs::{self, skip},
    upstream::Reply,
};

/// One of each kind of round. `QUORATE_KILLS` sets another number.
const KILLS: usize = 4;
/// How long the upstream keeps a request, so that a kill finds some there. A failed client pauses as long.
const PAUSE: Duration = Duration::from_millis(10);

/// The required route `/required/…` and its neighbour `/usual/…`.
pub(super) fn routes(upstream: &Upstream) -> String {
    format!(
        "upstreams: {{ records: {{ targets: ['{}'] }} }}
routes:
  required: {{ paths: ['/required/{{id}}'], upstream: records, authenticate: [none], policies: off, log: required }}
  usual: {{ paths: ['/usual/{{id}}'], upstream: records, authenticate: [none], policies: off }}",
        upstream.url()
    )
}

/// A small file system for the access log, which outlasts the node's processes.
pub(super) struct LogVolume {
    /// Keeps the mount namespace.
    holder: Process,
    folder: TempDir,
}

impl LogVolume {
    /// `None` after a reported skip.
    pub(super) fn mount() -> Option<Self> {
        if !can_mount() {
            skip("mounting a small file system needs root");
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        let script =
            r#"mkdir "$0" && mount -t tmpfs -o size=64m tmpfs "$0" && touch "$0/ready" && exec sleep infinity"#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(folder.path().join("disk"));
        let volume = Self { holder: Process::start(command, &folder.path().join("holder")), folder };
        eventually("the file system is mounted", || fs::metadata(volume.file("ready")));
        Some(volume)
    }

    pub(super) fn take_log(&self, node: &mut Node) {
        node.under = vec!["nsenter".to_owned(), format!("--mount=/proc/{}/ns/mnt", self.holder.pid())];
        node.environment.push(("QUORATE_ACCESS_LOG", format!("{}/disk/access.log", self.folder.path().display())));
    }

    /// A file on it, as the test reaches it.
    fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/disk/{name}", self.holder.pid(), self.folder.path().display()).into()
    }

    pub(super) fn fill(&self) {
        fill(&self.file("filler"), 0);
    }

    pub(super) fn free(&self) {
        fs::remove_file(self.file("filler")).unwrap();
    }
}

#[test]
#[ignore = "tools"]
fn every_request_at_a_required_upstream_has_a_line_through_kills_and_a_full_disk() {
    let kills = std::env::var("QUORATE_KILLS").map_or(KILLS, |kills| kills.parse().expect("QUORATE_KILLS is a number"));
    let Some(volume) = LogVolume::mount() else { return };
    let arrived = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&arrived);
    let upstream = Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, move |request| {
        seen.lock().unwrap().push(request.target.clone());
        Reply { after: PAUSE, ..Reply::default() }
    });
    let mut cluster = Cluster::start_changed(1, |node| volume.take_log(node));
    cluster.ctl().apply(&routes(&upstream));
    let node = cluster.node_mut(1);
    let (required, usual) = (load(node.client(), "required", 8), load(node.client(), "usual", 2));
    let stops_only_required = |node: &Node| {
        eventually("the required route is rejected", || match node.client().try_send(get("/required/probe"))? {
            response if response.text().contains("log-unavailable") => Ok(()),
            response => Err(response.to_string()),
        });
        usual.wait_for_more(10);
    };
    let mut log = String::new();
    let mut collect = || {
        log += &(String::from_utf8_lossy(&fs::read(volume.file("access.log")).unwrap()) + "\n");
        fs::remove_file(volume.file("access.log")).unwrap();
    };
    for round in 0..kills {
        required.wait_for_more(20);
        // The disk fills up and recovers in one kind of round, and is full during the kill and the start in another.
        if round % 2 == 1 {
            volume.fill();
            stops_only_required(node);
        }
        if round % 4 == 1 {
            volume.free();
            required.wait_for_more(20);
        }
        node.kill();
        if round % 4 == 2 {
            collect();
        }
        node.run();
        node.wait_ready();
        if round % 4 == 3 {
            stops_only_required(node);
            volume.free();
        }
    }
    required.wait_for_more(20);
    node.kill();
    drop((required, usual));
    collect();

    let lines = Vec::from_iter(log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));
    let paths = |event: Value| -> HashSet<&str> {
        lines.iter().filter(|line| line["event"] == event).map(|line| text(line, "path")).collect()
    };
    let (admitted, ended, arrived) = (paths("admitted".into()), paths(Value::Null), arrived.lock().unwrap());
    let (guarded, others): (Vec<&str>, Vec<&str>) =
        arrived.iter().map(String::as_str).partition(|path| path.starts_with("/required/"));
    let lacking = |all: &[&str], logged: &HashSet<&str>| all.iter().filter(|path| !logged.contains(*path)).count();
    let (unlogged, unended, lost) = (lacking(&guarded, &admitted), lacking(&guarded, &ended), lacking(&others, &ended));
    println!(
        "{kills} kills: {} required requests arrived, {unlogged} without a line, {unended} with only the first; \
         {} others arrived, {lost} without a line",
        guarded.len(),
        others.len()
    );
    assert_eq!(unlogged, 0);
    assert!(unended > 0 && lost > 0, "the faults have cost no line, so the test shows nothing");
}

/// Sends requests with paths that never repeat.
fn load(client: Client, route: &'static str, threads: usize) -> Load {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    Load::start(threads, |_| {
        let (client, mut kept) = (client.clone(), None);
        move || {
            let call = get(&format!("/{route}/{}", NEXT.fetch_add(1, Ordering::Relaxed)));
            let sent = kept.take().map_or_else(|| client.connect(), Ok).and_then(|mut connection| {
                let status = connection.try_send(call)?.status;
                kept = Some(connection);
                if status == 200 { Ok(()) } else { Err(status.to_string()) }
            });
            sent.inspect_err(|_| thread::sleep(PAUSE))
        }
    })
}

#[test]
#[ignore = "tools"]
fn the_documented_check_finds_every_missing_line() {
    if programs::installed("jq").is_none() {
        return;
    }
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start_with(1, &[("QUORATE_LOG_FORMAT", "json")]);
    cluster.ctl().apply(&routes(&upstream));
    let node = cluster.node_mut(1);
    for run in 0..2 {
        if run > 0 {
            node.run();
            node.wait_ready();
        }
        // Each connection may reach another worker.
        (0..6).for_each(|_| drop(node.client().send(get("/usual/1"))));
        node.client().send(get("/required/1"));
        assert_eq!(node.stop(), Some(0));
    }
    let (lines, folder) = (node.access_log(), tempfile::tempdir().unwrap());
    assert_eq!(HashSet::<&str>::from_iter(lines.iter().map(|line| text(line, "process"))).len(), 2);
    fs::copy(node.directory.join("run.err"), folder.path().join("node.log")).unwrap();
    let page = include_str!("../../docs/logs.md").lines().skip_while(|line| !line.starts_with("    awk 1 "));
    let script = Vec::from_iter(page.take_while(|line| !line.is_empty())).join("\n");
    let check = |without: usize| {
        // A cut line counts as missing.
        let kept = lines.iter().enumerate().map(|(at, line)| match line.to_string() {
            line if at == without => line[..40].to_owned(),
            line => line,
        });
        fs::write(folder.path().join("access.log"), Vec::from_iter(kept).join("\n")).unwrap();
        let output = Command::new("sh").args(["-c", &script]).current_dir(folder.path()).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(check(usize::MAX), "");
    for (at, line) in lines.iter().enumerate() {
        let (process, worker, next) = (text(line, "process"), &line["worker"], line["sequence"].as_u64().unwrap() + 1);
        assert_eq!(check(at), format!("process {process}, worker {worker}: 1 missing before {next}\n"));
    }
}

#[test]
fn apply_warns_about_a_node_without_a_log_file_and_rules_can_demand_the_field() {
    let upstream = Upstream::echo();
    // The harness redirects standard output to a file.
    let cluster = Cluster::start_changed(2, |node| {
        node.environment.push(("QUORATE_ACCESS_LOG", if node.name == "n1" { "stdout" } else { "off" }.to_owned()));
    });
    let ctl = cluster.ctl_at(1);
    assert!(!ctl.run_json(["cluster", "health"]).stdout.contains("log_unavailable"), "no route needs the log");
    let warning = "requests will get 503, because the access log of n2 is off:";
    eventually("the preview warns", || {
        let ran = ctl.run_file("diff", &routes(&upstream), &[]);
        if ran.to_string().contains(warning) { Ok(()) } else { Err(ran) }
    });
    ctl.apply(&routes(&upstream));
    eventually("n1 serves", || match cluster.node(1).client().send(get("/required/1")) {
        response if response.status == 200 => Ok(()),
        response => Err(response.to_string()),
    });
    cluster.node(2).client().send(get("/required/1")).problem(503, "log-unavailable");

    let rules = cluster.node(1).directory.join("rules.cedar");
    let rule = r#"@id("logged") forbid (principal, action, resource is Route) unless { resource.log_required };"#;
    fs::write(&rules, rule).unwrap();
    let report: Value =
        serde_json::from_str(&ctl.run_json(["audit", "policy", "--rules", rules.to_str().unwrap()]).stdout).unwrap();
    assert_eq!(Vec::from_iter(report["findings"].as_array().unwrap().iter().map(|one| text(one, "name"))), ["usual"]);

    ctl.apply("routes: { probe: { paths: [/probe], respond: {}, authenticate: [none], log: failures } }");
    fs::write(&rules, rule.replace("log_required", "logs_successes")).unwrap();
    let report: Value =
        serde_json::from_str(&ctl.run_json(["audit", "policy", "--rules", rules.to_str().unwrap()]).stdout).unwrap();
    assert_eq!(Vec::from_iter(report["findings"].as_array().unwrap().iter().map(|one| text(one, "name"))), ["probe"]);
}
