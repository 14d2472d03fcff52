//! Repeated rotations of the cluster's CA: new nodes, other operators' contexts and clients with PEM files outlast them.

use std::{path::Path, process::Command};
use tests::{Cluster, ctl::Ctl, eventually, json::text, programs};

pub(super) fn rotate(ctl: &Ctl) {
    ctl.json(["--timeout", "60s", "ca", "rotate"]);
    eventually("the rotation finishes", || {
        let finished = ctl.run(["--timeout", "60s", "ca", "rotate", "--finish", "--yes"]);
        if finished.code == 0 { Ok(()) } else { Err(finished) }
    });
}

/// Whether curl accepts the node's certificate with the PEM files in `folder`.
fn curl_connects(folder: &Path, node: &str) -> bool {
    let mut curl = Command::new("curl");
    curl.current_dir(folder).args(["--silent", "--fail", "--noproxy", "*", "--max-time", "60"]);
    curl.args(["--cacert", "ca.pem", "--cert", "operator.pem", "--key", "operator.key"]);
    curl.arg(format!("https://{node}/v1/members/list")).output().unwrap().status.success()
}

#[test]
#[ignore = "nodes"]
fn a_node_joins_after_two_rotations() {
    let mut cluster = Cluster::first("");
    let ctl = cluster.ctl();
    // More than one append carries, so that the new node applies a state with the first CA alone.
    for batch in 0..2 {
        let file = cluster.node(1).directory.join("keys.csv");
        let name = "x".repeat(1000);
        let rows: String = (0..3_000).map(|row| format!("{:064x},acme,{name}\n", batch * 3_000 + row)).collect();
        std::fs::write(&file, format!("sha256,consumer,name\n{rows}")).unwrap();
        ctl.apply("consumers: {acme: {}}");
        ctl.json_soon(&["keys", "import", file.to_str().unwrap()]);
    }
    rotate(&ctl);
    rotate(&ctl);
    cluster.add(&[]);
    cluster.wait_until_voting(2);
}

#[test]
#[ignore = "tools"]
fn contexts_learn_each_ca_by_use_and_pem_files_last_for_one_rotation() {
    let Some(_) = programs::installed("curl") else { return };
    let cluster = Cluster::start(1);
    let (admin, node, folder) = (cluster.ctl(), cluster.peer(), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name).display().to_string();
    admin.json([
        "operators",
        "create",
        "shop",
        "--role",
        "viewer",
        "--out",
        &path("shop.toml"),
        "--pem-dir",
        &path(""),
    ]);
    let shop = Ctl::new(path("shop.toml"));
    rotate(&admin);
    assert!(curl_connects(folder.path(), &node));
    for _ in 0..2 {
        shop.json(["members", "list"]);
        rotate(&admin);
    }
    assert!(!curl_connects(folder.path(), &node));
    shop.json(["ca", "export", "--out", &path("ca.pem")]);
    assert!(curl_connects(folder.path(), &node));
    let context = std::fs::read_to_string(shop.context()).unwrap();
    assert_eq!(context.matches("BEGIN CERTIFICATE").count(), 2, "the operator's, and the one CA that is not retired");
    assert_eq!(shop.run(["ca", "export"]).stdout, std::fs::read_to_string(path("ca.pem")).unwrap());
}

#[test]
fn a_rotation_names_the_join_tokens_that_it_ends() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let pool = || text(&ctl.json(["cluster", "join-token", "--nodes", "2"]), "id").to_owned();
    let listed = || ctl.run(["cluster", "join-token", "list"]).stdout;
    let earlier = pool();
    let begun = ctl.json(["--timeout", "60s", "ca", "rotate"])["notices"].to_string();
    assert!(begun.contains(&earlier) && begun.contains("stop working"), "{begun}");
    let later = pool();
    assert!(listed().contains(&earlier));
    let finished =
        ctl.json_soon(&["--timeout", "60s", "ca", "rotate", "--finish", "--yes", "--force"])["notices"].to_string();
    assert!(finished.contains(&earlier) && !finished.contains(&later), "{finished}");
    assert_eq!([&earlier, &later].map(|id| listed().contains(id)), [false, true]);

    let second = ctl.json(["--timeout", "60s", "ca", "rotate"])["notices"].to_string();
    assert!(!second.contains(&earlier) && second.contains(&later), "{second}");
    assert_eq!([&earlier, &later].map(|id| listed().contains(id)), [false, true]);
}
