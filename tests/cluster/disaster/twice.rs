//! Several recoveries in a row, from a folder of backups and a folder of old data directories.

use std::{fs, path::Path};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::{Node, quorate},
    ctl::{Ctl, Ran},
    json::{Value, json, list, number, text},
};

pub(super) fn restore(node: &Node, from: &Path, more: &[&str]) -> Ran {
    let config = node.config();
    quorate(&[&["snapshot", "restore", from.to_str().unwrap(), "--config", config.to_str().unwrap()], more].concat())
}

/// Restores in two steps, as an operator does. Returns the text of the first, and the JSON of the second.
pub(super) fn accept(node: &Node, from: &Path, more: &[&str]) -> (String, Value) {
    let asked = restore(node, from, more);
    assert_eq!(asked.code, 1, "{asked}");
    let revision = asked.stderr.split_whitespace().last().unwrap();
    let done = restore(node, from, &[more, &["--accept-loss-after", revision, "-o", "json"]].concat());
    assert_eq!(done.code, 0, "{asked}\n{done}");
    assert_eq!(asked.stderr.matches("WARNING").count(), done.stderr.matches("WARNING").count(), "{done}");
    (asked.stderr, done.done())
}

pub(super) fn start(node: &mut Node) {
    node.run();
    node.wait_ready();
}

fn statuses(node: &Node, key: &Value, requests: usize) -> Vec<u16> {
    (0..requests).map(|_| node.client().send(get("/plan").key(text(key, "key"))).status).collect()
}

pub(super) fn save(ctl: &Ctl, file: &Path) {
    ctl.json(["snapshot", "save", file.to_str().unwrap()]);
}

fn apply_plan(ctl: &Ctl, upstream: &Upstream) {
    ctl.apply(&format!(
        "defaults: {{ allowance_wait: 10s }}
consumers: {{ acme: {{}}, idle: {{}} }}
upstreams: {{ shop: {{ targets: ['{}'] }} }}
limits: {{ plan: {{ quota: 8/month, per: consumer }} }}
routes: {{ plan: {{ paths: [/plan], upstream: shop, limits: [plan], policies: 'off' }} }}
",
        upstream.url()
    ));
}

#[test]
fn quotas_and_revocations_survive_a_recovery_and_two_restores() {
    let (mut cluster, upstream, folder) = (Cluster::first(""), Upstream::echo(), tempfile::tempdir().unwrap());
    let [backups, old] = ["backups", "old"].map(|name| folder.path().join(name));
    fs::create_dir(&backups).unwrap();
    let ctl = cluster.ctl();
    let create = |ctl: &Ctl, consumer| ctl.json(["keys", "create", "--consumer", consumer]);
    apply_plan(&ctl, &upstream);
    let [kept, first, second, idle] = ["acme", "acme", "acme", "idle"].map(|consumer| create(&ctl, consumer));
    let spare = cluster.prepare("spare");
    let node = cluster.node_mut(1);
    assert_eq!(statuses(node, &kept, 2), [200; 2]);
    node.stop();
    assert!(std::process::Command::new("cp").arg("-a").arg(node.data_dir()).arg(&old).status().unwrap().success());
    assert_eq!(node.quorate("recover", &["--force-new-cluster"]).code, 0);
    start(node);
    assert_eq!(statuses(node, &kept, 1), [200]);
    save(&ctl, &backups.join("nightly.quorate"));
    assert_eq!(statuses(node, &kept, 2), [200; 2]);
    ctl.json(["keys", "revoke", text(&first, "id")]);
    let late = create(&ctl, "acme");
    node.stop();

    let surviving = ["--surviving", old.to_str().unwrap()];
    let (told, done) = accept(&spare, &backups, &surviving);
    assert!(told.contains("OLDER than the backup, so it proves nothing") && told.contains("ACCEPTED AGAIN"), "{told}");
    assert_eq!(done["surviving"][0]["older_than_backup"], true, "{done}");
    assert_eq!(done["quotas"][0]["source"], done["backup"]["file"], "{done}");

    // This is where `mv` puts the directory, because its target exists.
    fs::rename(node.data_dir(), old.join("data")).unwrap();
    let (told, done) = accept(node, &backups, &surviving);
    assert!(told.contains(&format!("data: revision {},", number(&late, "revision"))), "{told}");
    assert!(
        told.contains(text(&late, "id")) && told.contains("given away") && !told.contains("ACCEPTED AGAIN"),
        "{told}"
    );
    assert_eq!(done["lost_keys"], json!([{ "id": late["id"], "consumer": "acme", "name": null, "cause": "created" }]));
    assert_eq!(done["quotas"][0]["used"], 5, "{done}");
    start(node);
    assert_eq!([&kept, &idle, &first, &late].map(|key| statuses(node, key, 1)[0]), [200, 200, 401, 401]);
    Ctl::new(text(&done, "context")).json(["keys", "revoke", text(&second, "id")]);
    node.stop();

    // This directory has another cluster id than the backup.
    fs::rename(node.data_dir(), old.join("data.2")).unwrap();
    let (_, done) = accept(node, &backups, &surviving);
    start(node);
    assert_eq!([&first, &second].map(|key| statuses(node, key, 1)[0]), [401, 401]);
    assert_eq!(statuses(node, &kept, 3), [200, 200, 429]);
    let ctl = Ctl::new(text(&done, "context"));
    save(&ctl, &backups.join("after.quorate"));
    ctl.json(["audit", "verify"]);
    node.stop();

    for (flag, status) in [("--exhaust-quotas", 429), ("--reset-quotas", 200)] {
        fs::remove_dir_all(node.data_dir()).unwrap();
        let (_, done) = accept(node, &backups, &[flag]);
        assert!(text(&done["backup"], "file").ends_with("after.quorate"), "{done}");
        start(node);
        assert_eq!([&kept, &idle].map(|key| statuses(node, key, 1)[0]), [status; 2], "{flag}");
        node.kill();
    }
}

#[test]
#[ignore = "nodes"]
fn the_newest_intact_backup_of_the_right_cluster_is_chosen() {
    let (mut cluster, folder) = (Cluster::first(""), tempfile::tempdir().unwrap());
    let (new, backups) = (cluster.prepare("new"), folder.path());
    assert!(restore(&new, backups, &[]).stderr.contains("contains no backup"));
    for name in ["z", "chosen", "cut"] {
        cluster.ctl().apply(&format!("consumers: {{ {name}: {{}} }}"));
        save(&cluster.ctl(), &backups.join(name));
    }
    let whole = fs::read(backups.join("cut")).unwrap();
    fs::write(backups.join("cut"), &whole[..whole.len() - 10]).unwrap();
    fs::write(backups.join("empty.quorate"), "").unwrap();
    fs::copy(backups.join("z"), backups.join("zz")).unwrap();
    let asked = restore(&new, backups, &[]);
    assert!(asked.stderr.contains("/chosen holds the cluster"), "{asked}");
    assert_eq!(asked.stderr.matches("file is skipped").count(), 2, "{asked}");

    save(&Cluster::first_beside("").ctl(), &backups.join("staging"));
    let asked = restore(&new, backups, &[]);
    assert!(asked.stderr.contains("unrelated clusters") && asked.stderr.contains("/staging: cluster"), "{asked}");
    cluster.node_mut(1).kill();
    let (_, done) = accept(&new, backups, &["--surviving", cluster.node(1).data_dir().to_str().unwrap()]);
    assert!(text(&done["backup"], "file").ends_with("/chosen"), "{done}");
    assert_eq!(list(&done, "lost_changes"), ["consumer/cut"]);
}
