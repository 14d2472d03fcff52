//! The clusters in `releases/clusters` open whole. In each, `n3` lags behind, `n2` was killed, and the leader `n1` was
//! stopped after it had lost its majority. The backup is from before `n3` fell behind.

use super::archive::{Archive, finalize, frozen, new_frozen_file, tar};
use machine::Feature;
use std::{fs, net::TcpStream, path::PathBuf};
use tests::{
    Cluster, Ctl, Upstream,
    client::get,
    cluster::{Node, PATIENT},
    eventually,
    json::{Value, find, json, list, number, text},
};

/// Resources with the fields that every release has. Port 1 has no listener.
const RESOURCES: &str = r#"
defaults: { when_isolated: deny, on_revoke: cut, body_bytes_max: 1MiB, response_timeout: 20s, allowance_wait: 10s }
upstreams:
  backend: { targets: ["http://127.0.0.1:1"] }
  tuned: { targets: ["https://127.0.0.1:1"], server_name: tuned.test, host: target, connect_timeout: 1s,
           response_timeout: 2min, idle_timeout: 1h, connections_max: 5 }
consumers:
  acme: { roles: [reader], env: prod, plan: gold }
  disabled: { roles: [reader] }
limits:
  plan: { quota: 20/month, per: consumer }
  pace: { rate: 1000/s, burst: 2000, per: key }
  tenant: { quota: 5000/day, per: [route, "header:X-Tenant"], max_subjects: 50, mode: shadow }
  flood: { rate: 500/min, burst: 500, per: ip, scope: node }
routes:
  guarded: { paths: ["/guarded/{*rest}"], upstream: backend, limits: [pace, tenant, flood], cost: 2, attributes: { paid: "yes" } }
  planned: { paths: [/planned], upstream: backend, limits: [plan] }
  tuned: { hosts: ["*.tuned.test"], paths: ["/t/{id}"], methods: [GET, POST], upstream: tuned, authenticate: [none],
           policies: off, when_isolated: serve, on_revoke: finish, body_bytes_max: 1KiB, response_timeout: 5s }
policies:
  readers: |
    permit(principal in Role::"reader", action == Action::"GET", resource) when { principal.plan == "gold" };
  hidden: |
    forbid(principal, action, resource) when { context.path == "/guarded/hidden" && !context.scopes.contains("all") };
"#;

/// What the archived requests have left of the quota `plan`.
const QUOTA_LEFT: u64 = 13;
const USAGE: [&str; 5] = ["limits", "usage", "plan", "--subject", "acme"];
/// Commands whose output is archived.
const LISTINGS: [&str; 5] = ["keys list", "consumers list", "operators list", "cluster settings", "audit"];
pub const ADMIN: &str = "n1/data/operator/context.toml";

#[test]
#[ignore = "tools"]
fn the_cluster_of_every_release_opens_whole() {
    for file in frozen("clusters") {
        let Some(archive) = Archive::unpack(&file) else { return };
        let mut nodes = nodes(&archive);
        // Today's code then replays the whole log on n2. That must give the state that the release left on n1.
        fs::remove_dir_all(nodes[1].data_dir().join("checkpoint")).unwrap();
        let certificates = certificates(&archive, &nodes);
        let is_old = archive.is_old();
        for node in &mut nodes {
            if is_old && !file.ends_with("8528e00.tar.xz") {
                archive.assert_does_not_start(node);
            }
            let ran = node.quorate("migrate", &["--certificates", certificates.to_str().unwrap()]);
            assert!(ran.code == 0 && !ran.stdout.contains("WARNING"), "{ran}");
            assert_eq!(ran.stdout.contains("needs no migration"), !is_old, "{ran}");
        }
        run(&archive, &mut nodes);
        let (ctl, facts) = (archive.ctl(ADMIN, &nodes[0]), &archive.facts);
        if is_old {
            assert_serve_nothing(&nodes, &ctl);
            wait_for_equal_states(&nodes);
            assert_listings(&ctl, facts);
            let history = Feature::History.is_at(archive.level()).then(|| ctl.json(["history"]));
            finalize(&ctl);
            if let Some(history) = history {
                assert_eq!(ctl.json(["history"]), history);
            }
        }
        wait_until_ready(&mut nodes);
        wait_for_equal_states(&nodes);

        assert_listings(&ctl, facts);
        let usage = ctl.json(USAGE);
        for figure in ["available", "used", "window_end"].iter().filter(|it| !facts["usage"][it].is_null()) {
            assert_eq!(usage[figure], facts["usage"][figure], "{figure}: {usage}");
        }
        let viewer = archive.ctl("viewer.toml", &nodes[2]);
        viewer.json(["keys", "list"]);
        viewer.run_json(["keys", "create", "--consumer", "acme"]).refused(4);
        archive.ctl("dismissed.toml", &nodes[2]).run_json(["keys", "list"]).refused(4);
        assert!(fs::read_to_string(viewer.context()).unwrap().contains("voters"), "the context pins the voters");

        let _upstream = connect_upstream(&ctl, facts);
        for node in &nodes {
            check_keys(node, facts);
            node.client().send(get("/guarded/x").key(text(facts, "created_late"))).ok();
        }
        assert_eq!(spend_quota(&nodes[2], facts), QUOTA_LEFT);
        finalize(&ctl);
        ctl.json(["keys", "create", "--consumer", "acme"]);
        ctl.json(["audit", "verify"]);
        eventually("the bill has the requests from before and after the upgrade", || {
            let report = ctl.json(["limits", "report", "plan"]);
            let used: u64 = list(&report, "").iter().map(|row| number(row, "used")).sum();
            if used == 20 { Ok(()) } else { Err(report.to_string()) }
        });
    }
}

#[test]
#[ignore = "tools"]
fn the_backup_of_every_release_is_restored_whole() {
    for file in frozen("clusters") {
        let Some(archive) = Archive::unpack(&file) else { return };
        let facts = &archive.facts;
        let (node, ctl) = archive.restore(&["--surviving", archive.path("data-n2").to_str().unwrap()]);
        assert_includes(&ctl.json(["audit"]), &facts["audit at the backup"], "audit");
        let operators = ctl.json(["operators", "list"]);
        for (name, is_revoked) in [("viewer", false), ("dismissed", true)] {
            let operator = find(list(&operators, ""), "name", name).unwrap();
            assert_eq!(operator["state"] == "revoked", is_revoked, "{operator}");
        }
        let _upstream = connect_upstream(&ctl, facts);
        check_keys(&node, facts);
        // A restore runs at today's date, and the quota begins again each month.
        let is_same_month = ctl.json(USAGE)["window_end"] == facts["usage"]["window_end"];
        assert_eq!(spend_quota(&node, facts), if is_same_month { QUOTA_LEFT } else { 20 });
    }
}

pub fn nodes(archive: &Archive) -> [Node; 3] {
    ["n1", "n2", "n3"].map(|name| archive.node(name, &format!("data-{name}")))
}

/// Collects the nodes' certificates in one file.
pub fn certificates(archive: &Archive, nodes: &[Node]) -> PathBuf {
    let pem: String = nodes.iter().map(|node| node.quorate("migrate", &["--print-certificate"]).stdout).collect();
    assert!(pem.contains("CERTIFICATE") && !pem.contains("KEY-----"), "{pem}");
    let file = archive.path(&format!("{}-nodes.pem", nodes.len()));
    fs::write(&file, pem).unwrap();
    file
}

/// Starts the nodes, and tells them each other's new addresses.
pub fn run(archive: &Archive, nodes: &mut [Node]) {
    let peers = nodes.iter().map(|node| node.cluster.as_str()).collect::<Vec<_>>().join(",");
    nodes.iter_mut().for_each(|node| archive.run(node, &["--peer", &peers]));
}

/// Starts all nodes of a migrated cluster, ends the migration, and waits until they are ready.
pub fn start(archive: &Archive, nodes: &mut [Node]) {
    run(archive, nodes);
    finalize(&archive.ctl(ADMIN, &nodes[0]));
    wait_until_ready(nodes);
}

pub fn wait_until_ready(nodes: &mut [Node]) {
    for node in nodes {
        node.wait_ready();
    }
}

/// Checks that the nodes have caught up, keep their gateways closed, and name the next step.
pub fn assert_serve_nothing(nodes: &[Node], ctl: &Ctl) {
    for node in nodes {
        eventually("the node waits for the end of the migration", || {
            let response = node.ops().try_send(get("/readyz"))?;
            if response.text().contains("migrating") { Ok(()) } else { Err(response.to_string()) }
        });
        assert_eq!(node.ops().send(get("/serving")).status, 503);
        assert!(TcpStream::connect(&node.gateway).is_err(), "{} listens", node.name);
    }
    eventually("health names the next step", || {
        let ran = ctl.run_json(["cluster", "health"]);
        let health: Value = ran.stdout.parse().map_err(|_| ran.to_string())?;
        let problem = find(list(&health, "problems"), "code", "migration_unfinished");
        problem.filter(|it| text(it, "remedy").contains("finalize-upgrade")).map(drop).ok_or_else(|| ran.to_string())
    });
}

fn assert_listings(ctl: &Ctl, facts: &Value) {
    for listing in LISTINGS {
        assert_includes(&ctl.json(listing.split(' ')), &facts[listing], listing);
    }
}

pub fn wait_for_equal_states(nodes: &[Node]) {
    eventually("all nodes have the same state", || {
        let newest =
            |node: &Node| list(&node.ops().send(get("/debug/state")).ok().json(), "state_digests").last().cloned();
        let digests: Vec<Option<Value>> = nodes.iter().map(newest).collect();
        if digests.iter().all(|one| one.is_some() && *one == digests[0]) { Ok(()) } else { Err(format!("{digests:?}")) }
    });
}

/// Checks that the resources are the archived ones, then gives them a running upstream.
pub fn connect_upstream(ctl: &Ctl, facts: &Value) -> Upstream {
    let diff = ctl.run_file("diff", text(facts, "resources"), &["--prune"]).done();
    assert!(list(&diff, "changes").is_empty(), "{diff}");
    let upstream = Upstream::echo();
    ctl.apply(&format!("upstreams: {{ backend: {{ targets: [\"{}\"] }} }}", upstream.url()));
    upstream
}

pub fn check_keys(node: &Node, facts: &Value) {
    let call = |path: &str, key: &str| node.client().send(get(path).key(text(facts, key)));
    for key in ["kept", "rotated"] {
        call("/guarded/x", key).ok();
    }
    for key in ["revoked", "revoked_late", "replaced", "of_disabled"] {
        assert_eq!(call("/guarded/x", key).status, 401, "{key} on {}", node.name);
    }
    call("/guarded/hidden", "kept").ok();
    assert_eq!(call("/guarded/hidden", "rotated").status, 403);
}

/// Returns how many requests the quota admits.
fn spend_quota(node: &Node, facts: &Value) -> u64 {
    let call = || node.client().send(get("/planned").key(text(facts, "kept")));
    let admitted = (0..100).find(|_| call().status != 200).unwrap();
    call().problem(429, "rate-limited");
    admitted
}

/// Asserts that `now` has everything in `then`. Objects may have more fields, and lists more items at their end.
pub fn assert_includes(now: &Value, then: &Value, place: &str) {
    match then {
        // The time of a key's last use is not stored.
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| !name.starts_with("last_used"))
            .for_each(|(name, then)| assert_includes(&now[name], then, &format!("{place}.{name}"))),
        Value::Array(items) => {
            // Releases up to 0.14.0 did not list the audit entry 0.
            let first = usize::from(now[0]["number"] == 0 && then[0]["number"] == 1);
            (first..).zip(items).for_each(|(at, then)| assert_includes(&now[at], then, &format!("{place}[{at}]")));
        }
        _ => assert_eq!(now, then, "{place}"),
    }
}

#[test]
#[ignore = "by-hand: writes a file of the repository"]
fn freeze_a_cluster() {
    let (archive, folder) = (new_frozen_file("clusters", "tar.xz"), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let mut cluster = Cluster::start_changed(3, |node| {
        // Unpacked nodes try their old addresses, where no node of another test must listen.
        let apart = node.cluster.replace("127.0.0.1", "127.0.85.28");
        fs::write(node.config(), fs::read_to_string(node.config()).unwrap().replace(&node.cluster, &apart)).unwrap();
        node.cluster = apart;
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    });
    cluster.nodes.iter().for_each(Node::wait_for_authority_key);
    let ctl = cluster.ctl_at(1);
    ctl.apply(RESOURCES);
    let create = |options: &[&str]| ctl.json([&["keys", "create", "--consumer"], options].concat());
    let kept = create(&["acme", "--name", "till", "--scopes", "all"]);
    let [revoked, revoked_late, replaced, of_disabled] = ["acme", "acme", "acme", "disabled"].map(|of| create(&[of]));
    let rotated = ctl.json(["keys", "rotate", text(&replaced, "id"), "--overlap", "0s"]);
    ctl.json(["keys", "revoke", text(&revoked, "id")]);
    ctl.json(["consumers", "disable", "disabled"]);
    for (name, role) in [("viewer", "viewer"), ("dismissed", "admin")] {
        ctl.json(["operators", "create", name, "--role", role, "--out", &path(&format!("{name}.toml"))]);
    }
    // A quota does not count requests that reach no upstream.
    let upstream = Upstream::echo();
    ctl.apply(&RESOURCES.replace("http://127.0.0.1:1", &upstream.url()));
    for _ in QUOTA_LEFT..20 {
        for (place, path) in [(3, "/planned"), (2, "/guarded/x"), (3, "/guarded/x")] {
            cluster.node(place).client().send(get(path).key(text(&kept, "key"))).ok();
        }
    }
    ctl.apply(RESOURCES);
    assert_eq!(cluster.node_mut(3).stop(), Some(0));
    let usage = ctl.json(USAGE);
    assert_eq!(number(&usage, "available"), QUOTA_LEFT, "{usage}");
    let audit = ctl.json(["audit"]);
    ctl.json(["snapshot", "save", &path("backup.quorate")]);

    ctl.json(["keys", "revoke", text(&revoked_late, "id")]);
    ctl.json(["operators", "revoke", "dismissed"]);
    let mut facts = json!({
        "kept": kept["key"], "revoked": revoked["key"], "revoked_late": revoked_late["key"], "rotated": rotated["key"],
        "replaced": replaced["key"], "of_disabled": of_disabled["key"], "created_late": create(&["acme"])["key"],
        "join_token": cluster.token(), "resources": RESOURCES, "usage": usage, "audit at the backup": audit,
    });
    for listing in LISTINGS {
        facts[listing] = ctl.json(listing.split(' '));
    }
    assert_eq!(cluster.leader(), 1);
    cluster.node_mut(2).kill();
    // The request for an allowance stays in the leader's log, uncommitted.
    assert_eq!(cluster.node(1).client().send(get("/guarded/x").key(text(&rotated, "key"))).status, 503);
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    let never_run = cluster.prepare("never-run");
    assert_eq!(never_run.quorate("init", &[]).code, 0);
    for node in cluster.nodes.iter().chain([&never_run]) {
        fs::rename(node.data_dir(), path(&format!("data-{}", node.name))).unwrap();
    }
    fs::write(path("facts.json"), facts.to_string()).unwrap();
    tar(&["--sparse", "--xz", "-c", "."], folder.path(), &archive);
}
