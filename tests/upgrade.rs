//! Upgrades: data from older releases stays readable, and a mixed-version cluster works during upgrade and rollback.
//! The long test builds the previous release from git history, which takes minutes:
//!
//!     cargo test -p tests --test cluster upgrade -- --ignored

use base64::{Engine, engine::general_purpose::STANDARD};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Client, Cluster, Ctl, Upstream,
    balancer::Balancer,
    client::get,
    cluster::{Node, printed_context, quorate},
    eventually,
    json::{Value, json, list, number, text},
    load::Load,
    permit::Permit,
    releases::Release,
    streams::{Backend, PIECES, Talker},
    witness::Witness,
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

fn releases() -> PathBuf {
    root().join("tests/releases")
}

/// The data archives of past releases, one per release.
fn archives() -> Vec<PathBuf> {
    let mut found = files(&releases());
    found.sort();
    assert!(!found.is_empty(), "no release archive was found");
    found
}

fn tar(arguments: &[&str], folder: &Path, archive: &Path) {
    let ran = Command::new("tar").arg("-C").arg(folder).args(["-f"]).arg(archive).args(arguments).status();
    assert!(ran.expect("tar runs").success(), "tar {arguments:?} {}", archive.display());
}

/// Writes the archive that all later releases must be able to read: a data directory, a backup, and a description of
/// their contents. Run it once per release, after the changelog names the release's commit.
#[test]
#[ignore = "writes a file of the repository"]
fn write_the_data_archive_of_the_last_release() {
    let release = Release::last();
    let program = release.quorate();
    let mut cluster = Cluster::start_changed(1, |node| node.program.clone_from(&program));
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
        "version": release.version,
        "kept": kept["key"], "revoked": revoked["key"], "password": user["password"], "last": last["key"],
        "resources": RESOURCES,
    });
    fs::write(folder.path().join("facts.json"), facts.to_string()).unwrap();
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    fs::rename(cluster.node(1).data_dir(), folder.path().join("data")).unwrap();
    let formats = folder.path().join("formats.tar");
    let archived = Command::new("git")
        .args(["archive", "--prefix=formats/", "--output", formats.to_str().unwrap(), &release.commit])
        .args(FORMATS)
        .current_dir(root())
        .status();
    assert!(archived.unwrap().success());
    tar(&["-x"], folder.path(), &formats);
    let archive = releases().join(format!("{}.tar.xz", release.version));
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

#[test]
fn protocols_and_formats_stay_compatible_with_every_release() {
    for archive in archives() {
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
                    let gone: Vec<&String> = then.difference(&now).collect();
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

/// Creates an admin locally on the node, because the archived operator certificate will eventually expire.
fn admin(node: &Node) -> Ctl {
    let (config, folder) = (node.config(), node.directory.join("rescue"));
    let made = quorate(&[
        "operators",
        "create",
        "rescue",
        "--config",
        config.to_str().unwrap(),
        "--context-dir",
        folder.to_str().unwrap(),
    ]);
    assert_eq!(made.code, 0, "{made}");
    Ctl::new(printed_context(&made))
}

#[test]
fn data_written_by_every_release_can_be_opened() {
    let upstream = Upstream::echo();
    for archive in archives() {
        let _permit = Permit::take();
        let folder = tempfile::tempdir().unwrap();
        tar(&["-x"], folder.path(), &archive);
        let facts: Value = serde_json::from_slice(&fs::read(folder.path().join("facts.json")).unwrap()).unwrap();
        let mut node = Node::prepare(folder.path(), "n1", "");
        fs::rename(folder.path().join("data"), node.data_dir()).unwrap();
        node.run();
        node.wait_ready();
        let ctl = admin(&node);
        holds_everything(&node, &ctl, &facts, &upstream.url());
        node.client().send(get("/guarded/x").key(text(&facts, "last"))).ok();

        // Write data that needs the new feature level on top of the old data. The node must still restart.
        let raised = ctl.json(["cluster", "finalize-upgrade", "--yes"]);
        assert!(number(&raised, "feature_level") >= 8, "{raised}");
        ctl.json([
            "operators",
            "create",
            "eve",
            "--role",
            "security",
            "--out",
            folder.path().join("eve.toml").to_str().unwrap(),
        ]);
        assert_eq!(node.stop(), Some(0));
        node.run();
        node.wait_ready();
        node.client().send(get("/guarded/x").key(text(&facts, "kept"))).ok();
        assert_eq!(node.stop(), Some(0));

        let mut restored = Node::prepare(folder.path(), "n2", "");
        let (backup, config) = (folder.path().join("backup.quorate"), restored.config());
        let found = quorate(&["snapshot", "inspect", backup.to_str().unwrap(), "-o", "json"]).done();
        let ran = quorate(&[
            "snapshot",
            "restore",
            backup.to_str().unwrap(),
            "--config",
            config.to_str().unwrap(),
            "--surviving",
            node.data_dir().to_str().unwrap(),
            "--accept-loss-after",
            &number(&found, "revision").to_string(),
            // Without this flag, quotas count as exhausted after a restore.
            "--reset-quotas",
        ]);
        assert_eq!(ran.code, 0, "{ran}");
        restored.run();
        restored.wait_ready();
        holds_everything(&restored, &Ctl::new(printed_context(&ran)), &facts, &upstream.url());
        restored.client().send(get("/guarded/x").key(text(&facts, "last"))).problem(401, "unauthenticated");
    }
}

/// Gracefully restarts a node with `program`. Then checks that revocation works on all nodes and that traffic flows.
fn change(cluster: &mut Cluster, place: usize, program: &Path, loads: &[Load]) {
    assert_eq!(cluster.node_mut(place).stop(), Some(0));
    cluster.node_mut(place).program = program.to_owned();
    cluster.node_mut(place).run();
    cluster.node_mut(place).wait_ready();
    let made = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    let call = || get("/guarded/x").key(text(&made, "key"));
    cluster.nodes.iter().for_each(|node| drop(node.client().send(call()).ok()));
    cluster.ctl().json(["keys", "revoke", text(&made, "id")]);
    cluster.nodes.iter().for_each(|node| drop(node.client().send(call()).problem(401, "unauthenticated")));
    loads.iter().for_each(|load| load.wait_for_more(10));
}

#[test]
#[ignore = "builds the release before, which takes minutes"]
fn a_rolling_upgrade_and_its_rollback_fail_no_request() {
    let (release, today) = (Release::last(), tests::programs::quorate());
    let older = release.quorate();
    let mut cluster = Cluster::start_changed(3, |node| {
        node.program.clone_from(&older);
        // Longer timeouts, so that a busy machine does not isolate a node.
        node.environment.push(("QUORATE_TIMING", "wan".to_owned()));
    });
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    let (upstream, backend, witness) = (Upstream::echo(), Backend::start(), Witness::new());
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(&format!(
        r#"
upstreams: {{ slow: {{ targets: ["{}"] }}, witness: {{ targets: ["{}"] }} }}
limits:
  pace: {{ rate: 200/s, burst: 50, per: key }}
  plan: {{ quota: 300/month, per: key }}
routes:
  slow: {{ paths: ["/slow/{{*rest}}"], upstream: slow }}
  paced: {{ paths: [/paced], upstream: witness, limits: [pace] }}
  planned: {{ paths: [/planned], upstream: witness, limits: [plan] }}
policies:
  all: |
    permit(principal in Role::"reader", action, resource);
"#,
        backend.url(),
        witness.url()
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.address);
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });

    // First exhaust a quota. It must stay exhausted across leader changes.
    let direct: Vec<Client> = cluster.nodes.iter().map(Node::client).collect();
    let crowd = witness.crowd(direct.clone(), &get("/planned").key(&key));
    crowd.wait_until_refused(20);
    drop(crowd);
    assert_eq!(witness.admitted(), 300);
    witness.forget();
    let limited = witness.crowd(direct, &get("/paced").key(&key));
    let loads = [
        Load::start(2, |_| {
            let (client, key) = (client.clone(), key.clone());
            move || {
                let answer = client.try_send(get("/guarded/x").key(&key))?;
                if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
            }
        }),
        Load::start(2, |_| {
            let (client, key) = (client.clone(), key.clone());
            move || {
                let answer = client.try_send(get("/slow/stream").key(&key))?;
                if answer.body.len() == PIECES * 5 { Ok(()) } else { Err(answer.to_string()) }
            }
        }),
        Load::start(4, |_| {
            let mut talker = Talker::new(&balancer.address, "/slow/socket", &key);
            move || talker.talk()
        }),
    ];
    loads.iter().for_each(|load| load.wait_for_more(10));

    change(&mut cluster, 1, today, &loads);
    // The upgrade cannot be finalized yet: nodes of the previous release do not support the new feature level.
    let told = cluster.ctl_at(1).run(["cluster", "status"]);
    println!("{told}");
    assert!(told.stderr.contains(&format!("the upgrade waits for n2 ({0}), n3 ({0})", release.version)), "{told}");
    let early = cluster.ctl_at(1).run_json(["cluster", "finalize-upgrade", "--yes"]);
    assert!(early.code != 0 && early.stderr.contains("feature_level"), "{early}");
    change(&mut cluster, 2, today, &loads);
    change(&mut cluster, 3, today, &loads);
    // Roll all nodes back, then upgrade them again and finalize.
    for program in [older.as_path(), today] {
        for place in [3, 1, 2] {
            change(&mut cluster, place, program, &loads);
        }
    }
    let told = cluster.ctl().run(["cluster", "status"]);
    println!("{told}");
    assert!(told.stderr.contains("quoratectl cluster finalize-upgrade"), "{told}");
    println!("{}", cluster.ctl().run(["cluster", "finalize-upgrade", "--yes"]));
    let status = cluster.status();
    assert_eq!(status["feature_level"], status["feature_level_max"], "{status}");
    loads.iter().for_each(|load| load.wait_for_more(50));

    for (what, load) in ["requests", "streams", "WebSockets"].into_iter().zip(loads) {
        let report = load.stop();
        println!("{what}: {} in order, {} not", report.done, report.failures.len());
        assert!(report.failures.is_empty(), "{what}: {:#?}", report.failures);
    }
    println!("{:?} answers under a limit, {} admitted", limited.stop(), witness.admitted());
    witness.never_above(50, 200);
    for node in &cluster.nodes {
        node.client().send(get("/planned").key(&key)).problem(429, "rate-limited");
    }
}
