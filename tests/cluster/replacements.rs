//! A new machine takes the name and the address of one that has died.

use std::fs;
use tests::{
    Cluster,
    cluster::Node,
    eventually,
    json::{list, text},
    partition::Links,
};

fn names(cluster: &Cluster) -> Vec<String> {
    let members = cluster.ctl().json_soon(&["members", "list"]);
    let staying = list(&members, "").iter().filter(|member| member["standing"] != "leaving");
    staying.map(|member| text(member, "name").to_owned()).collect()
}

#[test]
fn a_dead_pool_member_yields_its_name_and_its_place_and_a_running_one_does_not() {
    let cluster = Cluster::start(1);
    let token = cluster.ctl().json(["cluster", "join-token", "--nodes", "2"]);
    let (peer, token) = (cluster.peer(), text(&token, "token"));
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let machine = |folder: usize, name: &str| Node::prepare(folders[folder].path(), name, "");
    let join = |node: &Node| node.quorate("join", &["--peer", &peer, "--token", token]);
    let start = |node: &mut Node| {
        let joined = join(node);
        assert_eq!(joined.code, 0, "{joined}");
        node.run();
        node.wait_ready();
    };
    let is_rejected = |node: &Node, why: &str| {
        let joined = join(node);
        assert!(joined.code != 0 && joined.stderr.contains(why), "{joined}");
    };

    let (mut first, mut namesake, mut third) = (machine(0, "a"), machine(1, "a"), machine(0, "c"));
    start(&mut first);
    is_rejected(&namesake, "already exists");
    // The successor arrives while the lease still runs.
    first.kill();
    start(&mut namesake);

    // A member that has just joined keeps its place, although it has no lease yet.
    assert_eq!(join(&machine(0, "b")).code, 0);
    is_rejected(&third, "is full");
    namesake.kill();
    start(&mut third);
    assert_eq!(names(&cluster), ["n1", "b", "c"]);
}

#[test]
#[ignore = "nodes"]
fn a_replacement_logs_its_progress_and_no_false_alarm() {
    let (mut cluster, links) = (Cluster::start(1), Links::default());
    cluster.add_changed(&["--learner"], |node| links.attach(node));
    cluster.node_mut(2).kill();
    let ctl = cluster.ctl();
    // The log is sent in parts of 2 MiB, so the new node sees its predecessor as a member for some time.
    ctl.json(["--no-wait", "consumers", "create", "acme"]);
    let keys = (0..60_000).fold("sha256,consumer\n".to_owned(), |keys, key| keys + &format!("{key:064x},acme\n"));
    ctl.run_with_input(["-o", "json", "--timeout", "60s", "keys", "import", "-"], &keys).done();
    let replaced = ctl.json_soon(&["members", "replace", "n2"]);
    let (peer, node) = (cluster.peer(), cluster.node_mut(2));
    fs::remove_dir_all(node.data_dir()).unwrap();
    let joined = node.quorate("join", &["--peer", &peer, "--token", text(&replaced, "token")]);
    assert_eq!(joined.code, 0, "{joined}");
    // The keys take several seconds at this speed, however fast the machine is.
    links.throttle(node, 1 << 20);
    fs::remove_file(node.directory.join("run.err")).unwrap();
    node.run();
    let log = eventually("it has caught up", || {
        let log = node.process.as_ref().unwrap().stderr();
        if log.contains("the routes are compiled") { Ok(log) } else { Err(log) }
    });
    for alarm in ["BadCertificate", "no leader"] {
        assert!(!log.contains(alarm), "{log}");
    }
    assert!(log.contains("catching up with the leader"), "{log}");
}
