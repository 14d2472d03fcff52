//! The admin log of the real programs: in a file, and as part of the node's log. The node's own tests go through every
//! method, and `cluster/waits/admin_log.rs` makes the destination fail.

use rustix::process::Signal;
use serde_json::json;
use std::{collections::BTreeSet, fs, path::Path};
use tests::{
    Client, Cluster, Ctl,
    client::{call, get},
    eventually,
    json::{Value, number, text},
};

/// The complete JSON lines of a log.
fn lines(file: &Path) -> Vec<Value> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// Waits for a line that has these fields. `null` stands for an absent one.
pub fn wait_for_line(file: &Path, fields: &Value) -> Value {
    eventually(&format!("a line with {fields}"), || {
        let has_fields = |line: &Value| fields.as_object().unwrap().iter().all(|(name, value)| line[name] == *value);
        lines(file).into_iter().find(has_fields).ok_or_else(|| fs::read_to_string(file).unwrap_or_default())
    })
}

/// Checks that the lines are those of one whole run, and returns its `process`.
fn assert_complete(lines: &[Value]) -> &str {
    assert_eq!([&lines[0]["event"], &lines[lines.len() - 1]["event"]], ["start", "stop"]);
    assert!(lines.iter().zip(1..).all(|(line, sequence)| number(line, "sequence") == sequence), "{lines:?}");
    assert_eq!(BTreeSet::from_iter(lines.iter().map(|line| text(line, "process"))).len(), 1);
    text(&lines[0], "process")
}

#[test]
fn reads_writes_denials_and_disclosures_are_logged_without_their_content() {
    let mut cluster = Cluster::single("admin_log = './admin.log'\nlog_format = 'json'");
    let (ctl, folder) = (cluster.ctl(), cluster.node(1).directory.clone());
    let (log, path) = (folder.join("admin.log"), |name: &str| folder.join(name).display().to_string());
    ctl.apply("consumers: { acme: { note: planted } }");
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    let line = wait_for_line(&log, &json!({ "method": "Keys.Create", "via": "grpc", "role": "admin", "node": "n1" }));
    assert_eq!(number(&line, "revision"), number(&cluster.status(), "revision"));
    assert!(text(&line, "address").starts_with("127.0.0.1:") && text(&line, "time").ends_with('Z'), "{line}");
    ctl.run_file("apply", "consumers: { other: {} }", &["--dry-run"]).done();
    wait_for_line(&log, &json!({ "method": "Resources.Apply", "outcome": "ok", "revision": null }));

    ctl.json(["snapshot", "save", &path("backup")]);
    assert_eq!(ctl.run(["keys", "export"]).code, 0);
    for method in ["Snapshots.Save", "Keys.Export"] {
        let admitted = wait_for_line(&log, &json!({ "method": method, "event": "admitted" }));
        wait_for_line(&log, &json!({ "call": admitted["call"], "event": "call", "outcome": "ok" }));
    }

    ctl.json(["operators", "create", "ann", "--role", "viewer", "--out", &path("ann.toml"), "--pem-dir", &path("pem")]);
    let ann = Ctl::new(path("ann.toml")).at(&[&cluster.node(1).cluster]);
    assert_eq!(ann.run(["keys", "export"]).code, 4);
    wait_for_line(&log, &json!({ "operator": "ann", "method": "Keys.Export", "outcome": "permission_denied" }));

    assert_eq!(ann.run(["keys", "revoke", text(&key, "id")]).code, 4);
    let object = format!("id={}", text(&key, "id"));
    wait_for_line(&log, &json!({ "method": "Keys.Revoke", "object": object, "outcome": "permission_denied" }));

    let read = |name: &str| fs::read_to_string(folder.join("pem").join(name)).unwrap();
    fs::write(path("both.pem"), read("operator.pem") + &read("operator.key")).unwrap();
    let script = Client::new(&cluster.node(1).cluster)
        .tls_with_certificate(&folder.join("pem/ca.pem"), &folder.join("both.pem"))
        .asking_for("node.quorate.internal");
    script.send(get("/v1/consumers/get?name=acme")).ok();
    wait_for_line(&log, &json!({ "operator": "ann", "via": "json", "method": "Consumers.Get", "object": "name=acme" }));
    script.send(get("/v1/keys/show?id=planted-imported-key"));
    wait_for_line(&log, &json!({ "method": "Keys.Show", "object": null }));
    // No service sees these two.
    assert_eq!(script.send(call("DELETE", "/v1/keys/list?consumer=planted")).status, 405);
    assert_eq!(script.send(get(&format!("/{}", text(&key, "key")))).status, 404);
    wait_for_line(&log, &json!({ "operator": "ann", "path": "/v1/keys/list", "outcome": "invalid_argument" }));

    let rotated = folder.join("admin.log.1");
    fs::rename(&log, &rotated).unwrap();
    cluster.node_mut(1).process.as_mut().unwrap().signal(Signal::HUP);
    eventually("the file is reopened", || fs::metadata(&log).map_err(|error| error.to_string()));
    ctl.json(["operators", "revoke", "ann"]);
    assert_eq!(ann.run(["consumers", "list"]).code, 4);
    let reason = "the access of operator ann has been revoked";
    wait_for_line(&log, &json!({ "operator": "ann", "outcome": "unauthenticated", "reason": reason }));

    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    let (all, own) = ([lines(&rotated), lines(&log)].concat(), lines(&folder.join("run.err")));
    assert_eq!(assert_complete(&all), assert_complete(&own));
    assert!(own.iter().all(|line| line["message"] != "admin log"));
    let all = Value::from(all).to_string();
    assert!(!all.contains("planted") && !all.contains(text(&key, "key")), "{all}");
}

#[test]
fn a_deleted_file_is_created_again_before_secrets_leave() {
    let cluster = Cluster::single("admin_log = './admin.log'");
    let log = cluster.node(1).directory.join("admin.log");
    wait_for_line(&log, &json!({ "event": "start" }));
    fs::remove_file(&log).unwrap();
    assert_eq!(cluster.ctl().run(["keys", "export"]).code, 0);
    assert!(lines(&log).iter().any(|line| line["method"] == "Keys.Export" && line["event"] == "admitted"));
}

#[test]
fn by_default_the_lines_are_in_the_nodes_log_at_any_level_and_each_run_is_numbered() {
    let mut cluster = Cluster::single("log_level = 'off'\nlog_format = 'json'");
    let log = cluster.node(1).directory.join("run.err");
    for _ in 0..5 {
        assert_ne!(cluster.ctl().run(["keys", "revoke", "aaaaaaaaaaaaaaaa"]).code, 0);
    }
    assert_eq!(cluster.ctl().run(["keys", "export"]).code, 0);
    // `top` takes two samples. The stop writes the summaries that are not due yet.
    cluster.ctl().json(["top", "--once"]);
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    let first = lines(&log);
    let is_failed_revocation = |line: &&Value| line["method"] == "Keys.Revoke" && line["problem"] == "not_found";
    assert_eq!(first.iter().filter(is_failed_revocation).count(), 5, "{first:?}");
    wait_for_line(&log, &json!({ "message": "admin log", "event": "summary", "method": "Traffic.Count", "count": 1 }));

    cluster.node_mut(1).run();
    cluster.node_mut(1).wait_ready();
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    assert_ne!(assert_complete(&first), assert_complete(&lines(&log)[first.len()..]));

    for (target, message) in [("off", "write \"stderr\""), ("/missing/admin.log", "admin_log: cannot open /missing/")] {
        let ran = cluster.node(1).quorate("run", &["--admin-log", target]);
        assert!(ran.code != 0 && ran.stderr.contains(message), "{ran}");
    }
}
