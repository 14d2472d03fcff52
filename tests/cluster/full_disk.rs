//! How a node behaves when its disk fills up.

use crate::dated::{faults, obey_faults};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tests::{
    Cluster, Ran, Upstream,
    admin::now_ms,
    client::get,
    cluster::Node,
    eventually,
    json::{find, json, list, number, text},
    process::Process,
    programs::{self, skip},
    token,
    upstream::Reply,
};

/// A node's data is on a small, dedicated file system. When it fills up, admin writes are rejected but the node keeps
/// serving reads and traffic. Writes resume once space is freed. The disk is filled first in steps, then all at once
/// during concurrent writes.
#[test]
#[ignore = "tools"]
fn a_full_disk_rejects_writes_until_space_is_freed() {
    if !can_mount() {
        return skip("mounting a small file system needs root");
    }
    let upstream = Upstream::echo();
    let mut cluster = Cluster::single("disk_free_min = \"32MiB\"\n");
    cluster.apply_example(&upstream.url());
    let filler = on_a_small_disk(cluster.node_mut(1));

    let ctl = cluster.ctl();
    let before = text(&ctl.json_soon(&["keys", "create", "--consumer", "acme"]), "key").to_owned();
    // Below `disk_free_min`, small writes are accepted while they leave room for revocations.
    fill(&filler, 24 * 1024 * 1024);
    let small = ctl.json(["keys", "create", "--consumer", "acme"]);
    fill(&filler, 7 * 1024 * 1024);
    ctl.json(["keys", "revoke", text(&small, "id")]);
    let refused = ctl.run_json(["keys", "create", "--consumer", "acme"]);
    assert_eq!(text(&refused.refused(1), "type"), "disk_full", "{refused}");
    // With no free space at all, traffic and reads still work.
    fill(&filler, 0);
    ctl.run_json(["keys", "create", "--consumer", "acme"]).refused(1);
    let client = cluster.node(1).client();
    client.send(get("/guarded/x").key(&before)).ok();
    ctl.json(["cluster", "status"]);
    fs::remove_file(&filler).unwrap();
    let after = ctl.json_soon(&["keys", "create", "--consumer", "acme"]);
    client.send(get("/guarded/x").key(text(&after, "key"))).ok();

    // Repeated, because the outcome depends on what the node is doing when the disk fills up.
    for _ in 0..3 {
        let made = fill_under_writes(&cluster, &filler);
        for key in &made {
            client.send(get("/guarded/x").key(key)).ok();
        }
        fs::remove_file(&filler).unwrap();
        ctl.json_soon(&["keys", "create", "--consumer", "acme"]);
    }
    assert!(cluster.node_mut(1).process.as_mut().unwrap().ended().is_none());
}

/// Fills the disk at full speed while three clients create keys, until a write is rejected. Returns the keys whose
/// creation was acknowledged.
fn fill_under_writes(cluster: &Cluster, filler: &Path) -> Vec<String> {
    let refused = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let write = || {
            let ctl = cluster.ctl();
            let mut made = Vec::new();
            let deadline = Instant::now() + Duration::from_secs(60);
            while !refused.load(Ordering::Relaxed) {
                assert!(Instant::now() < deadline, "no write was refused although the disk is full");
                let ran = ctl.run_json(["keys", "create", "--consumer", "acme"]);
                if ran.code == 0 {
                    made.push(text(&ran.done(), "key").to_owned());
                } else {
                    assert_eq!(text(&ran.refused(1), "type"), "disk_full", "{ran}");
                    refused.store(true, Ordering::Relaxed);
                }
            }
            made
        };
        let writers: Vec<_> = (0..3).map(|_| scope.spawn(write)).collect();
        fill(filler, 0);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer")).collect()
    })
}

#[test]
#[ignore = "tools"]
fn a_leader_with_a_low_disk_hands_over_so_that_a_key_can_be_revoked() {
    if !can_mount() {
        return skip("mounting a small file system needs root");
    }
    let mut cluster = Cluster::start(3);
    cluster.node_mut(1).stop();
    let config = cluster.node(1).config();
    fs::write(&config, format!("disk_free_min = \"32MiB\"\n{}", fs::read_to_string(&config).unwrap())).unwrap();
    let filler = on_a_small_disk(cluster.node_mut(1));
    let ctl = cluster.ctl();
    ctl.apply("consumers: {acme: {}}");
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    eventually("the first node leads", || {
        let moved = ctl.run(["cluster", "transfer-leader", "n1"]);
        if cluster.leader() == 1 { Ok(()) } else { Err(moved) }
    });
    fill(&filler, 16 * 1024 * 1024);
    ctl.json(["keys", "revoke", text(&key, "id")]);
    assert_ne!(cluster.leader(), 1);
}

#[test]
#[ignore = "nodes"]
fn access_can_be_withdrawn_while_most_disks_are_low() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let ctl = cluster.ctl();
    let keys = [(); 3].map(|()| ctl.json(["keys", "create", "--consumer", "acme"]));
    // Two low disks leave a leader with room, and three do not.
    for (low, key) in [(2..=3, &keys[0]), (1..=1, &keys[1])] {
        for place in low {
            super::health::restart(&mut cluster, place, &[("QUORATE_DISK_FREE_MIN", "1000000GiB")]);
            cluster.node_mut(place).wait_ready();
        }
        eventually("a large write is rejected with the names of the nodes", || {
            let ran = import(&cluster, 100);
            if ran.stderr.contains("disk_full") && ran.stderr.contains("n2, n3") { Ok(()) } else { Err(ran) }
        });
        ctl.json(["keys", "revoke", text(key, "id")]);
        for node in &cluster.nodes {
            assert_eq!(node.client().send(get("/guarded/x").key(text(key, "key"))).status, 401);
        }
    }
    ctl.json(["keys", "create", "--consumer", "acme"]);
    spend_the_reserve(&cluster);
    ctl.json(["consumers", "disable", "acme"]);
    assert_eq!(cluster.node(2).client().send(get("/guarded/x").key(text(&keys[2], "key"))).status, 401);
    cluster.add(&[]);
    ctl.json(["members", "demote", "n3"]);
}

/// Imports so many new keys of `acme`, each of which takes about 1 KiB.
fn import(cluster: &Cluster, count: u64) -> Ran {
    static IMPORTED: AtomicU64 = AtomicU64::new(0);
    let (file, name) = (cluster.node(1).directory.join("keys.csv"), "x".repeat(1000));
    let first = IMPORTED.fetch_add(count, Ordering::Relaxed);
    let rows: String = (first..first + count).map(|row| format!("{row:064x},acme,{name}\n")).collect();
    fs::write(&file, format!("sha256,consumer,name\n{rows}")).unwrap();
    cluster.ctl().run_json(["keys", "import", file.to_str().unwrap()])
}

/// Imports keys on low disks until not even one is accepted.
fn spend_the_reserve(cluster: &Cluster) {
    let mut kibibytes = 0;
    for count in [64, 8, 1] {
        let rejected = std::iter::repeat_with(|| import(cluster, count)).take(70).position(|ran| ran.code != 0);
        kibibytes += count * rejected.expect("the reserve has no end") as u64;
    }
    assert!((2_500..3_072).contains(&kibibytes), "{kibibytes} KiB were accepted");
    assert_eq!(import(cluster, 1).refused(1)["type"], "disk_full");
}

#[test]
#[ignore = "nodes"]
fn a_low_disk_stops_neither_the_keys_of_a_provider_nor_compaction() {
    let signing_key = Arc::new(Mutex::new(Ed25519KeyPair::generate().unwrap()));
    let published = Arc::clone(&signing_key);
    let provider = Upstream::with(move |_| {
        let x = URL_SAFE_NO_PAD.encode(published.lock().unwrap().public_key());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": x }] });
        Reply { body: keys.to_string().into(), ..Reply::default() }
    });
    let mut cluster = Cluster::start_changed(1, obey_faults);
    cluster.ctl().apply(&format!(
        "issuers: {{ corp: {{ issuer: corp, audiences: [api], algorithms: [EdDSA], jwks_url: '{}' }} }}
consumers: {{ acme: {{}} }}
routes: {{ api: {{ paths: [/api], respond: {{}}, policies: off, authenticate: [token] }} }}",
        provider.url()
    ));
    let wait_for_key = |cluster: &Cluster| {
        let claims = json!({ "iss": "corp", "aud": "api", "sub": "ann", "exp": now_ms() / 1000 + 900 });
        let token = token::signed("EdDSA", claims, |data| signing_key.lock().unwrap().sign(data).as_ref().to_vec());
        eventually("a token of the provider's key is accepted", || {
            let answer = cluster.node(1).client().send(get("/api").bearer(&token));
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
    };
    wait_for_key(&cluster);

    cluster.node_mut(1).kill();
    *signing_key.lock().unwrap() = Ed25519KeyPair::generate().unwrap();
    fs::write(faults(cluster.node(1)), "snapshot_entries = 5").unwrap();
    super::health::restart(&mut cluster, 1, &[("QUORATE_DISK_FREE_MIN", "1000000GiB")]);
    cluster.node_mut(1).wait_ready();
    wait_for_key(&cluster);

    let raft = |field| number(&cluster.node(1).ops().send(get("/status")).ok().json()["raft"], field);
    let last_index = raft("last_index");
    eventually("a snapshot covers later entries", || {
        cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
        if raft("snapshot") > last_index { Ok(()) } else { Err(raft("snapshot")) }
    });
}

/// A follower with a full disk stops appending log entries but keeps running. The other nodes make progress, and the
/// follower catches up once space is freed.
#[test]
#[ignore = "tools"]
fn a_follower_with_a_full_disk_keeps_running_and_catches_up_later() {
    if !can_mount() {
        return skip("mounting a small file system needs root");
    }
    let mut cluster = Cluster::start(3);
    let place = (1..=3).find(|place| *place != cluster.leader()).unwrap();
    let filler = on_a_small_disk(cluster.node_mut(place));
    fill(&filler, 0);
    let ctl = cluster.ctl();
    ctl.apply("consumers: {acme: {}}");
    let keys = cluster.node(1).directory.join("keys.csv");
    // Each round imports about 3 MiB of new keys. The total exceeds the node's reserved disk space.
    for round in 0..10 {
        let name = "x".repeat(1000);
        let rows: String = (0..3_000).map(|row| format!("{:064x},acme,{name}\n", round * 3_000 + row)).collect();
        fs::write(&keys, format!("sha256,consumer,name\n{rows}")).unwrap();
        // On an overloaded machine, so large an entry can delay heartbeats and cause an election. Retrying is safe
        // because imports are idempotent.
        ctl.json_soon(&["keys", "import", "--no-wait", keys.to_str().unwrap()]);
    }
    let name = cluster.node(place).name.clone();
    assert!(
        cluster.node_mut(place).process.as_mut().unwrap().ended().is_none(),
        "the follower exited when its disk was full"
    );
    let behind = || {
        let status = cluster.status();
        find(list(&status, "nodes"), "name", name.as_str()).expect("a member")["lag"].as_u64().unwrap_or(u64::MAX)
    };
    assert!(behind() > 0);
    fs::remove_file(&filler).unwrap();
    eventually("the follower catches up", || match behind() {
        0 => Ok(()),
        lag => Err(format!("{lag} entries behind")),
    });
}

/// Restarts the node with its data on a 240 MiB tmpfs in a private mount namespace, which ends with the process.
/// Returns the path through which the test can write a filler file on that tmpfs.
pub(super) fn on_a_small_disk(node: &mut Node) -> PathBuf {
    if node.process.is_some() {
        node.stop();
    }
    let data = node.data_dir();
    let script = "mount -t tmpfs -o size=240m tmpfs \"$0.small\" && cp -a \"$0/.\" \"$0.small/\" && \
                  mount --move \"$0.small\" \"$0\" && exec \"$@\"";
    fs::create_dir(data.with_extension("small")).unwrap();
    let mut inner = Command::new("unshare");
    inner.args(["--mount", "--propagation", "private", "sh", "-c", script]).arg(&data);
    inner.arg(programs::quorate()).args(["run", "--config"]).arg(node.config());
    node.process = Some(Process::start(inner, &node.directory.join("small")));
    node.wait_ready();
    let seen = PathBuf::from(format!("/proc/{}/root", node.process.as_ref().unwrap().pid()));
    seen.join(data.strip_prefix("/").unwrap()).join("filler")
}

pub(super) fn can_mount() -> bool {
    let mut command = Command::new("unshare");
    command.args(["--mount", "true"]).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Appends to `file` until the file system has at most `leave` bytes free.
pub(super) fn fill(file: &Path, leave: u64) {
    let mut file =
        fs::File::options().create(true).append(true).open(file).expect("the node's file system is accessible");
    let piece = vec![0_u8; 64 * 1024];
    loop {
        let room = rustix::fs::fstatvfs(&file).expect("a file system");
        if room.f_bavail * room.f_frsize <= leave || file.write_all(&piece).is_err() {
            return;
        }
    }
}
