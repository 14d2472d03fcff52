//! The one verdict on health: `cluster health`, `cluster status` and the metrics agree, name the cause, and return to
//! `ok` once it is gone.

use std::fs;
use tests::{
    Cluster,
    client::get,
    ctl::Ctl,
    eventually,
    json::{Value, find, list, number, text},
};

/// Also checks the exit code.
pub(super) fn health(ctl: &Ctl) -> Value {
    let ran = ctl.run_json(["cluster", "health"]);
    let health: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {ran}"));
    assert_eq!(ran.code, i32::from(health["state"] != "ok"), "{ran}");
    health
}

/// Waits for this state and exactly these problems, each as `code node`.
pub(super) fn becomes(ctl: &Ctl, state: &str, problems: &[&str]) -> Value {
    eventually(&format!("the cluster is {state} with {problems:?}"), || {
        let health = health(ctl);
        let found = list(&health, "problems").iter().map(|one| format!("{} {}", text(one, "code"), text(one, "node")));
        let found: Vec<String> = found.map(|one| one.trim().to_owned()).collect();
        if health["state"] == state && found == problems { Ok(health) } else { Err(health.to_string()) }
    })
}

fn exports(cluster: &Cluster, line: &str) {
    eventually(&format!("a node exports {line}"), || {
        let mut running = cluster.nodes.iter().filter(|node| node.process.is_some());
        let has_line = running.any(|node| node.ops().send(get("/metrics")).text().lines().any(|one| one == line));
        if has_line { Ok(()) } else { Err("no node does") }
    });
}

pub(super) fn restart(cluster: &mut Cluster, place: usize, environment: &[(&'static str, &str)]) {
    let node = cluster.node_mut(place);
    if node.process.is_some() {
        node.kill();
    }
    node.environment = environment.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    node.run();
}

#[test]
#[ignore = "nodes"]
fn faults_of_nodes_are_named_until_they_heal() {
    let mut cluster = Cluster::start(3);
    let ctl = cluster.ctl();
    becomes(&ctl, "ok", &[]);

    cluster.node_mut(3).kill();
    let down = becomes(&ctl, "degraded", &["node_down n3", "no_failure_tolerance n3"]);
    assert_eq!(cluster.status()["problems"], down["problems"]);
    assert!(ctl.run(["cluster", "status"]).stdout.contains("warning (node_down): n3 "));

    restart(&mut cluster, 3, &[("QUORATE_TIMING", "wan"), ("QUORATE_DISK_FREE_MIN", "1000000GiB")]);
    let unequal = becomes(&ctl, "degraded", &["disk_low n3", "settings_differ n3"]);
    assert!(text(&unequal["problems"][1], "message").contains("`timing` is wan on n3, but lan"), "{unequal}");
    exports(&cluster, "quorate_health_problems{code=\"disk_low\",severity=\"warning\"} 1");
    let refused = ctl.run_json(["members", "remove", "n2"]).refused(1);
    assert_eq!(refused["type"], "voter_down", "half of the remaining voters would have a low disk");
    restart(&mut cluster, 3, &[]);
    becomes(&ctl, "ok", &[]);

    (2..=3).for_each(|place| cluster.node_mut(place).kill());
    becomes(&ctl, "failing", &["no_leader", "node_down n2", "node_down n3"]);
    cluster.node_mut(1).kill();
    becomes(&ctl, "failing", &["no_response"]);
}

#[test]
fn a_cluster_that_cannot_write_or_sign_is_failing() {
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    assert_eq!(health(&ctl), serde_json::json!({ "state": "ok", "problems": [] }));
    let viewer = cluster.node(1).directory.join("viewer.toml");
    ctl.json(["operators", "create", "monitor", "--role", "viewer", "--out", viewer.to_str().unwrap()]);
    let viewer = Ctl::new(viewer);

    restart(&mut cluster, 1, &[("QUORATE_DISK_FREE_MIN", "1000000GiB")]);
    becomes(&viewer, "failing", &["writes_blocked n1", "disk_low n1"]);

    let mut files = fs::read_dir(cluster.node(1).data_dir().join("pki")).unwrap().map(|file| file.unwrap().path());
    let key = files.find(|file| file.file_name().unwrap().to_str().unwrap().starts_with("authority-")).unwrap();
    fs::remove_file(key).unwrap();
    restart(&mut cluster, 1, &[]);
    becomes(&viewer, "failing", &["ca_key_unavailable"]);
}

#[test]
fn a_context_that_is_no_longer_valid_says_nothing_about_the_cluster() {
    let cluster = Cluster::start(1);
    let file = cluster.node(1).directory.join("viewer.toml");
    cluster.ctl().json(["operators", "create", "monitor", "--role", "viewer", "--out", file.to_str().unwrap()]);
    cluster.ctl().json(["operators", "revoke", "monitor"]);
    let ran = Ctl::new(file).run_json(["cluster", "health"]);
    let health: Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, text(&health, "state"), text(&health["problems"][0], "code")), (4, "unknown", "no_response"));
}

#[test]
#[ignore = "nodes"]
fn without_a_leader_the_status_names_the_voters_and_gives_one_remedy() {
    let mut cluster = Cluster::start(4);
    (1..=2).for_each(|place| cluster.node_mut(place).kill());
    let shown = eventually("the survivor has no leader", || {
        let ran = cluster.ctl_at(3).run(["cluster", "status"]);
        if ran.stdout.contains("no_leader") { Ok(ran.stdout) } else { Err(ran) }
    });
    let rows: Vec<Vec<&str>> = shown.lines().map(|line| line.split_whitespace().take(5).collect()).collect();
    assert!(
        rows.contains(&vec!["4", "n4", "spare", "yes", "-"]) && rows.contains(&vec!["1", "n1", "voter", "no", "-"]),
        "{shown}"
    );
    assert_eq!(shown.matches("remedy:").count(), 1, "{shown}");
}

#[test]
#[ignore = "nodes"]
fn a_busy_path_that_loses_its_route_is_warned_of_and_reported() {
    let cluster = Cluster::start(2);
    // The traffic is on the node that is not asked.
    let (ctl, client) = (cluster.ctl_at(1), cluster.node(2).client());
    let routes = |routes: &[(&str, &str)]| {
        let open = "respond: { status: 200 }, authenticate: [none], policies: off";
        let lines = routes.iter().map(|(name, path)| format!("  {name}: {{ paths: ['{path}/{{*rest}}'], {open} }}\n"));
        format!("routes:\n{}", lines.collect::<String>())
    };
    let warnings = |reply: &Value| -> Vec<String> {
        let all = list(reply, "warnings").iter().map(|one| text(one, "message").to_owned());
        all.filter(|message| message.contains("lose their route")).collect()
    };
    let diff = |of: &[(&str, &str)], more: &[&str]| warnings(&ctl.run_file("diff", &routes(of), more).done());
    let call = |path: &str, status: u16| (0..10).for_each(|_| assert_eq!(client.send(get(path)).status, status));
    ctl.apply(&routes(&[("api", "/v1"), ("idle", "/idle")]));
    call("/v1/orders", 200);

    assert_eq!(diff(&[("idle", "/moved")], &[]), [""; 0]);
    assert_eq!(diff(&[("api", "/vl"), ("heir", "/v1")], &[]), [""; 0]);
    assert_eq!(diff(&[("idle", "/idle")], &["--prune"]).len(), 1);
    let typo = [("api", "/vl"), ("idle", "/moved")];
    let previewed = diff(&typo, &[]);
    assert!(previewed.concat().contains("GET /v1/{*rest}") && previewed.concat().contains("api had 10 requests"));
    let applied = ctl.apply(&routes(&typo));
    assert_eq!(warnings(&applied), previewed);

    // A client that tries the idle route's former path raises no alarm.
    call("/idle/x", 404);
    let revision = number(&applied, "revision");
    call("/v1/orders", 404);
    let lost = becomes(&ctl, "failing", &["route_lost", "too_few_voters"]);
    let message = text(find(list(&lost, "problems"), "code", "route_lost").unwrap(), "message");
    assert!(message.starts_with(&format!("revision {revision} took GET /v1/{{*rest}} from the route api")), "{lost}");
    exports(&cluster, &format!("quorate_route_lost_revision {revision}"));

    assert_eq!(diff(&[("api", "/v1")], &[]), [""; 0], "the mistyped path never had a request");
    ctl.json(["rollback", &revision.to_string()]);
    assert!(find(list(&health(&ctl), "problems"), "code", "route_lost").is_none());
}
