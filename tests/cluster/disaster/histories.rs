//! Recoveries from any copy of a cluster, and the histories that they begin.

use super::twice::{accept, restore, save, start};
use std::{fs, path::Path};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::{Node, quorate},
    ctl::Ctl,
    eventually,
    json::{Value, json, list, number, text},
};

/// Recovers a stopped node, and starts it. Returns the command's output.
fn recover(node: &mut Node, surviving: &[&Path]) -> Value {
    let mut arguments = vec!["-o", "json"];
    arguments.extend(surviving.iter().flat_map(|path| ["--surviving", path.to_str().unwrap()]));
    let preview = node.quorate("recover", &arguments).done();
    arguments.push("--force-new-cluster");
    let done = node.quorate("recover", &arguments).done();
    assert_eq!((&preview["history"]["id"], &preview["index"]), (&Value::Null, &done["index"]), "{preview}");
    assert_eq!((&preview["new_ca"], &done["history"]["forked_at_index"]), (&done["new_ca"], &done["index"]));
    start(node);
    done
}

fn apply_shop(ctl: &Ctl, upstream: &Upstream) {
    ctl.apply(&format!(
        "defaults: {{ allowance_wait: 10s }}
consumers: {{ acme: {{}} }}
upstreams: {{ shop: {{ targets: ['{}'] }} }}
limits: {{ plan: {{ quota: 100/month, per: consumer }} }}
routes: {{ plan: {{ paths: [/plan], upstream: shop, limits: [plan], policies: 'off' }} }}
",
        upstream.url()
    ));
}

fn status(node: &Node, key: &Value) -> u16 {
    node.client().send(get("/plan").key(text(key, "key"))).status
}

fn consumers(ctl: &Ctl) -> String {
    ctl.json(["consumers", "list"]).to_string()
}

/// A new customer makes a call and is deleted. Waits for its record, and returns all records.
fn write_record(ctl: &Ctl, node: &Node, customer: &str) -> Value {
    ctl.json(["consumers", "create", customer]);
    assert_eq!(status(node, &ctl.json(["keys", "create", "--consumer", customer])), 200);
    ctl.json(["consumers", "delete", customer, "--yes"]);
    eventually("the record is written", || {
        let read = ctl.json(["usage", "records"]);
        if subjects(&read).contains(&customer) { Ok(read) } else { Err(read.to_string()) }
    })
}

fn subjects(read: &Value) -> Vec<&str> {
    list(read, "records").iter().map(|record| text(record, "subject")).collect()
}

/// Leaves node 2 as a learner without the consumer `late`, and both nodes stopped. Returns a key that was revoked
/// meanwhile, and one that was not.
fn lagging_learner(upstream: &Upstream) -> (Cluster, [Value; 2]) {
    let mut cluster = Cluster::first("");
    let ctl = cluster.ctl_at(1);
    apply_shop(&ctl, upstream);
    cluster.add(&["--learner"]);
    let keys = [(); 2].map(|()| ctl.json(["keys", "create", "--consumer", "acme"]));
    cluster.node_mut(2).stop();
    ctl.json(["keys", "revoke", text(&keys[0], "id")]);
    ctl.json(["consumers", "create", "late"]);
    (cluster, keys)
}

#[test]
#[ignore = "nodes"]
fn a_lagging_node_without_the_ca_key_continues_and_tells_the_billing_job() {
    let upstream = Upstream::echo();
    let (mut cluster, [_, kept]) = lagging_learner(&upstream);
    let billed = write_record(&cluster.ctl_at(1), cluster.node(1), "lost");
    cluster.node_mut(1).kill();
    let told = cluster.node(2).quorate("recover", &[]);
    assert!(told.stdout.contains("the CA, because no given directory has its key"), "{told}");
    let done = recover(cluster.node_mut(2), &[]);
    assert_eq!((&done["new_ca"], &done["history"]["parent"]), (&json!(true), &done["cluster"]), "{done}");
    assert_eq!(status(cluster.node(2), &kept), 200);

    let ctl = cluster.ctl_at(2);
    fs::copy(cluster.node(2).data_dir().join("pki/authorities.pem"), ctl.context().with_file_name("ca.pem")).unwrap();
    ctl.json_soon(&["cluster", "trust", "--yes"]);
    let all = write_record(&ctl, cluster.node(2), "next");
    assert_ne!(all["records"][0]["id"], billed["records"][0]["id"]);
    let error = ctl.run_json(["usage", "records", "--after", text(&billed, "cursor")]).refused(1);
    assert_eq!(error["type"], "cursor_restored");
    let resume = text(&error, "hint").rsplit(' ').next().unwrap();
    assert_eq!(subjects(&ctl.json(["usage", "records", "--after", resume])), ["next"]);
    ctl.json(["audit", "verify"]);
    assert!(!ctl.json(["operators", "list"]).to_string().contains("recovery-"));

    let (mut new, token) = (cluster.prepare("new"), ctl.json(["cluster", "join-token"]));
    let joined = new.quorate("join", &["--peer", &cluster.node(2).cluster, "--token", text(&token, "token")]);
    assert_eq!(joined.code, 0, "{joined}");
    start(&mut new);
}

#[test]
#[ignore = "nodes"]
fn a_recovery_takes_the_longest_log_and_the_ca_key_from_any_directory() {
    let upstream = Upstream::echo();
    let (mut cluster, keys) = lagging_learner(&upstream);
    cluster.node_mut(1).kill();
    let [voter, own] = [1, 2].map(|place| cluster.node(place).data_dir());
    let done = recover(cluster.node_mut(2), &[&voter, &own]);
    assert_eq!((&done["new_ca"], text(&done["backup"], "file")), (&json!(false), voter.to_str().unwrap()), "{done}");
    assert_eq!(keys.each_ref().map(|key| status(cluster.node(2), key)), [401, 200]);
    let ctl = cluster.ctl_at(2);
    ctl.json_soon(&["cluster", "trust", "--yes"]);
    assert!(consumers(&ctl).contains("late"));

    // The other node is recovered too, from the same parent. A further recovery keeps what it has revoked.
    cluster.node_mut(2).stop();
    let sibling = recover(cluster.node_mut(1), &[]);
    assert_eq!(sibling["history"]["parent"], done["history"]["parent"]);
    assert_ne!(sibling["history"]["id"], done["history"]["id"]);
    let ctl = cluster.ctl_at(1);
    ctl.json_soon(&["cluster", "trust", "--yes"]);
    ctl.json(["keys", "revoke", text(&keys[1], "id")]);
    ctl.json(["consumers", "create", "elsewhere"]);
    cluster.node_mut(1).kill();
    let again = recover(cluster.node_mut(2), &[&voter]);
    assert_eq!(again["history"]["parent"], done["history"]["id"]);
    assert_eq!(list(&again, "lost_changes"), ["consumer/elsewhere"]);
    assert!(again["warnings"].to_string().contains("cannot continue from"), "{again}");
    assert_eq!(status(cluster.node(2), &keys[1]), 401);
}

#[test]
#[ignore = "nodes"]
fn a_restore_takes_a_directory_as_its_backup_and_a_backup_as_a_survivor() {
    let (mut cluster, upstream, folder) = (Cluster::first(""), Upstream::echo(), tempfile::tempdir().unwrap());
    let (ctl, [earlier, later]) = (cluster.ctl(), ["earlier", "later"].map(|name| folder.path().join(name)));
    apply_shop(&ctl, &upstream);
    let keys = [(); 2].map(|()| ctl.json(["keys", "create", "--consumer", "acme"]));
    save(&ctl, &earlier);
    ctl.json(["keys", "revoke", text(&keys[0], "id")]);
    ctl.json(["consumers", "create", "late"]);
    save(&ctl, &later);
    cluster.node_mut(1).kill();

    let data = cluster.node(1).data_dir();
    for (from, more, has_late) in [(&data, &[][..], true), (&earlier, &["--surviving", later.to_str().unwrap()], false)]
    {
        let mut new = cluster.prepare(&format!("new-{has_late}"));
        accept(&new, from, more);
        // The command is interrupted before its last step, and repeated.
        fs::remove_file(new.data_dir().join("node.json")).unwrap();
        let (_, done) = accept(&new, from, more);
        assert_eq!(done["history"]["id"], done["cluster"]);
        start(&mut new);
        assert_eq!(keys.each_ref().map(|key| status(&new, key)), [401, 200]);
        assert_eq!(consumers(&Ctl::new(text(&done, "context"))).contains("late"), has_late);
    }
}

#[test]
fn the_backup_of_a_drill_is_never_chosen_in_silence() {
    let (mut cluster, folder) = (Cluster::first(""), tempfile::tempdir().unwrap());
    let (ctl, backups) = (cluster.ctl(), folder.path());
    let [mut drill, empty] = ["drill", "empty"].map(|name| cluster.prepare(name));
    save(&ctl, &backups.join("monday"));
    let (_, done) = accept(&drill, &backups.join("monday"), &[]);
    start(&mut drill);
    let (of_drill, aside) = (Ctl::new(text(&done, "context")), cluster.node(1).directory.join("tuesday"));
    ctl.json(["consumers", "create", "new"]);
    save(&ctl, &aside);
    of_drill.json(["consumers", "create", "test"]);
    save(&of_drill, &backups.join("drill"));
    let inspected = quorate(&["snapshot", "inspect", backups.join("drill").to_str().unwrap(), "-o", "json"]).done();
    assert_eq!(inspected["history"], done["history"]);
    assert!(number(&inspected, "index") > number(&done["history"], "forked_at_index"));
    eventually("the drill names production's node", || {
        let health = of_drill.run_json(["cluster", "health"]).stdout;
        if health.contains(&format!("n1 at {}", cluster.node(1).cluster)) { Ok(()) } else { Err(health) }
    });
    ctl.json(["consumers", "create", "newest"]);
    cluster.node_mut(1).kill();
    drill.kill();

    let [production, drilled] = [cluster.node(1), &drill].map(|node| node.data_dir().display().to_string());
    let told = |more: &[&str]| restore(&empty, backups, more).stderr;
    let chooses = |more: &[&str], name: &str, warning: &str| {
        let told = told(more);
        assert!(told.contains(&format!("/{name} holds the cluster")) && told.contains(warning), "{told}");
    };
    chooses(&[], "drill", "If that was a drill");
    chooses(&["--surviving", &production], "monday", "/drill: cluster");
    fs::copy(aside, backups.join("tuesday")).unwrap();
    chooses(&["--surviving", &production], "tuesday", "/drill: cluster");
    chooses(&["--surviving", &drilled], "drill", "/tuesday: cluster");
    let asked = told(&[]);
    assert!(["two histories", "/drill: cluster", "/tuesday: cluster"].iter().all(|it| asked.contains(it)), "{asked}");
}

/// Both histories have the cluster's id, and the abandoned one has the newer backup.
#[test]
#[ignore = "nodes"]
fn the_backup_of_an_old_majority_is_not_chosen_over_the_recovered_clusters() {
    let (mut cluster, folder) = (Cluster::first(""), tempfile::tempdir().unwrap());
    let (ctl, empty, [backups, copy]) =
        (cluster.ctl(), cluster.prepare("empty"), ["backups", "copy"].map(|name| folder.path().join(name)));
    fs::create_dir(&backups).unwrap();
    let node = cluster.node_mut(1);
    node.stop();
    assert!(std::process::Command::new("cp").arg("-a").arg(node.data_dir()).arg(&copy).status().unwrap().success());
    recover(node, &[]);
    ctl.json(["consumers", "create", "new"]);
    save(&ctl, &backups.join("recovered"));
    node.stop();
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(copy, node.data_dir()).unwrap();
    start(node);
    ctl.json(["consumers", "create", "old"]);
    save(&ctl, &backups.join("abandoned"));
    let asked = restore(&empty, &backups, &[]);
    assert!(asked.stderr.contains("two histories") && asked.stderr.contains(", recovered at "), "{asked}");
}
