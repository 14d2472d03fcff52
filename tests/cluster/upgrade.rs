//! Upgrades: what earlier releases stored opens, and their interface remains. This file checks the formats and the
//! single nodes in `releases/`, whose README tells how they are written.

mod archive;
mod clusters;
mod interface;
mod lenient;
mod migration;
mod notes;
mod old_levels;
mod rolling;

use archive::{Archive, finalize, frozen, name_to_freeze, new_frozen_file, tar};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Cluster, Ctl, Upstream,
    client::get,
    cluster::Node,
    eventually,
    json::{Value, json, list, text},
};

/// Resources of most kinds that the first release supported. Port 1 has no listener.
const RESOURCES: &str = r#"
upstreams:
  backend: { targets: ["http://127.0.0.1:1"], credentials: { header: { name: X-Upstream-Key, value: "secret:backend" } } }
schemas:
  order: { type: object, required: [id] }
suspensions:
  guessers: { after: 1000/min, of: [unauthenticated], per: ip, for: 10min }
consumers:
  acme: { roles: [reader] }
limits:
  plan: { quota: 1000000/month, per: consumer }
  pace: { rate: 1000/s, per: key }
routes:
  guarded: { paths: ["/guarded/{*rest}"], upstream: backend, limits: [plan, pace] }
  orders: { paths: [/orders], upstream: backend, validate: { body: order } }
  till: { paths: [/till], upstream: backend, authenticate: [basic], policies: off }
policies:
  readers: |
    permit(principal in Role::"reader", action == Action::"GET", resource == Route::"guarded");
"#;

const SECRET: &str = "sealed-by-an-older-release";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Writes the archive that all later releases must be able to read: a data directory, a backup, and a description of
/// their contents.
#[test]
#[ignore = "by-hand: writes a file of the repository"]
fn freeze_a_node() {
    let (commit, archive) = (name_to_freeze(), new_frozen_file("", "tar.xz"));
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.run_with_input(["-o", "json", "secrets", "set", "backend"], &format!("{SECRET}\n")).done();
    ctl.apply(RESOURCES);
    let create = ["keys", "create", "--consumer", "acme"];
    let kept = ctl.json(create);
    let revoked = ctl.json(create);
    let user = ctl.json(create.iter().chain(&["--basic-user", "ann"]));
    ctl.json(["keys", "revoke", text(&revoked, "id")]);
    ctl.json([
        "operators",
        "create",
        "bob",
        "--role",
        "viewer",
        "--out",
        cluster.node(1).directory.join("bob.toml").to_str().unwrap(),
    ]);
    ctl.json(["cache", "purge", "guarded"]);
    // A request makes the node ask for an allowance, so that the log and the state contain one.
    eventually("a request is admitted", || {
        let answer = cluster.node(1).client().try_send(get("/guarded/x").key(text(&kept, "key")))?;
        // The upstream is unreachable, but an upstream error proves that the request passed the limits.
        if answer.text().contains("upstream-") { Ok(()) } else { Err(answer.to_string()) }
    });
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.quorate");
    ctl.json(["snapshot", "save", backup.to_str().unwrap()]);
    // Create this key after the backup, so that only the data directory contains it.
    let last = ctl.json(create);
    let facts = json!({
        "commit": commit,
        "kept": kept["key"], "revoked": revoked["key"], "password": user["password"], "last": last["key"],
        "resources": RESOURCES,
    });
    fs::write(folder.path().join("facts.json"), facts.to_string()).unwrap();
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    fs::rename(cluster.node(1).data_dir(), folder.path().join("data")).unwrap();
    let formats = folder.path().join("formats.tar");
    let archived = Command::new("git")
        .args(["archive", "--prefix=formats/", "--output", formats.to_str().unwrap(), &commit])
        .args(FORMATS)
        .current_dir(root())
        .status();
    assert!(archived.unwrap().success());
    tar(&["-x"], folder.path(), &formats);
    tar(&["--sparse", "--xz", "-c", "data", "backup.quorate", "facts.json", "formats"], folder.path(), &archive);
}

/// The folders that define the on-disk and wire formats.
const FORMATS: [&str; 5] =
    ["proto/admin", "proto/peer", "raft/machine/tests/frozen", "raft/tests/frozen", "storage/tests/frozen"];

/// The files below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The fields and methods of a protocol file, each with the message or service that it belongs to.
fn protocol(text: &str) -> BTreeSet<String> {
    let (mut found, mut within) = (BTreeSet::new(), "");
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if line.starts_with("message ") || line.starts_with("service ") {
            within = line.trim_end_matches(['{', '}', ' ']);
        } else if line.starts_with("rpc ") || (line.contains(" = ") && !line.starts_with("option")) {
            found.insert(format!("{within}: {}", line.trim_end_matches(['{', ';', ' '])));
        }
    }
    found
}

/// What only releases before 0.3.0 use between nodes. They cannot run beside this one.
const RETIRED: [&str; 4] =
    ["service Targets:", "message LookRequest:", "message LookReply:", "message Fenced: FENCE_STATE_UNREACHABLE"];

/// The fields of the admin API that only 0.14.0 reads.
const RETIRED_FIELDS: [&str; 7] = [
    "message AuditPolicyReply: bool knows_variables = 10",
    "message FailuresReply: bool has_selection = 97",
    "message FailuresReply: bool has_slow = 4",
    "message ImportKeysReply: bool reads_ids = 5",
    "message ListHistoryReply: bool without_sign_ups = 95",
    "message NodeOutcomes: bool counts_all = 4",
    "message TestPoliciesReply: bool knows_variables = 3",
];

#[test]
#[ignore = "tools"]
fn protocols_and_formats_stay_compatible_with_every_release() {
    let Some(_) = tests::programs::installed("xz") else { return };
    for archive in frozen("") {
        let folder = tempfile::tempdir().unwrap();
        tar(&["-x", "formats"], folder.path(), &archive);
        let formats = folder.path().join("formats");
        let mut fields = 0;
        for file in files(&formats) {
            let name = file.strip_prefix(&formats).unwrap();
            let now = fs::read(root().join(name)).unwrap_or_else(|error| panic!("{}: {error}", name.display()));
            let then = fs::read(&file).unwrap();
            match name.extension().and_then(|extension| extension.to_str()) {
                Some("proto") => {
                    let [then, now] = [then, now].map(|text| protocol(std::str::from_utf8(&text).unwrap()));
                    let is_retired = |item: &str| {
                        RETIRED_FIELDS.contains(&item)
                            || (name.starts_with("proto/peer") && RETIRED.iter().any(|it| item.starts_with(it)))
                    };
                    assert!(!now.iter().any(|item| is_retired(item)), "{RETIRED:?} must not get a new meaning");
                    let gone: Vec<&String> = then.difference(&now).filter(|item| !is_retired(item)).collect();
                    assert!(gone.is_empty(), "{} of {}: {gone:#?}", name.display(), archive.display());
                    fields += then.len();
                }
                // Rust sources hold the expected values of the frozen fixtures, and grow with each release.
                Some("rs") => {}
                _ => assert!(then == now, "{} differs from its copy in {}", name.display(), archive.display()),
            }
        }
        assert!(fields > 300, "{fields} fields and methods in {}", archive.display());
    }
}

/// Checks that the node has the archived resources, keys, password and secret, using a live upstream.
fn holds_everything(node: &Node, ctl: &Ctl, facts: &Value, upstream: &str) {
    let resources = text(facts, "resources");
    let diff = ctl.run_file("diff", resources, &["--prune"]).done();
    assert!(list(&diff, "changes").is_empty(), "{diff}");
    ctl.apply(&resources.replace("http://127.0.0.1:1", upstream));
    ctl.apply("defaults: { allowance_wait: 10s }");
    let client = node.client();
    let answer = client.send(get("/guarded/x").key(text(facts, "kept"))).ok().text();
    assert!(answer.contains(SECRET), "{answer}");
    client.send(get("/guarded/x").key(text(facts, "revoked"))).problem(401, "unauthenticated");
    let basic = STANDARD.encode(format!("ann:{}", text(facts, "password")));
    client.send(get("/till").header("authorization", &format!("Basic {basic}"))).ok();
}

#[test]
#[ignore = "tools"]
fn data_written_by_every_release_can_be_opened() {
    let upstream = Upstream::echo();
    for file in frozen("") {
        let Some(archive) = Archive::unpack(&file) else { return };
        let facts = &archive.facts;
        let mut node = archive.node("n1", "data");
        let ctl = archive.ctl("n1/data/operator/context.toml", &node);
        let is_old = archive.is_old();
        if is_old {
            archive.assert_does_not_start(&mut node);
            assert_eq!(node.quorate("migrate", &[]).code, 0);
        }
        archive.run(&mut node, &[]);
        if is_old {
            finalize(&ctl);
        }
        node.wait_ready();
        holds_everything(&node, &ctl, facts, &upstream.url());
        node.client().send(get("/guarded/x").key(text(facts, "last"))).ok();

        // Write data that needs the new feature level on top of the old data. The node must still restart.
        finalize(&ctl);
        ctl.json([
            "operators",
            "create",
            "eve",
            "--role",
            "security",
            "--out",
            archive.path("eve.toml").to_str().unwrap(),
        ]);
        assert_eq!(node.stop(), Some(0));
        archive.run(&mut node, &[]);
        node.wait_ready();
        node.client().send(get("/guarded/x").key(text(facts, "kept"))).ok();
        assert_eq!(node.stop(), Some(0));

        let (restored, ctl) = archive.restore(&["--surviving", node.data_dir().to_str().unwrap(), "--reset-quotas"]);
        holds_everything(&restored, &ctl, facts, &upstream.url());
        restored.client().send(get("/guarded/x").key(text(facts, "last"))).problem(401, "unauthenticated");
    }
}
