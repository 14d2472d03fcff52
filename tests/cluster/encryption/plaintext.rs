//! What a copy of the disks shows. The same cluster runs in both forms, so that the plain one proves the search.

use super::{ADDRESS, CONSUMER, EMAIL, KEY_HASH, SECRET, assert_serves, files, plant, save, utf8};
use std::{
    collections::BTreeMap,
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};
use tests::{Cluster, Upstream, client::get, cluster::Node, eventually, key_file::new_key};

/// The files of an encrypted directory that stay readable, by the start of their paths. The checkpoint's records are
/// encrypted inside sled's files.
const READABLE: [&str; 7] =
    ["LOCK", "VERSION", "node.json", "lease-us-", "pki/authorities.pem", "pki/endorsements.pem", "checkpoint/"];

/// Every file that a cluster has written, each time that its nodes were down.
struct Disks {
    files: Vec<(PathBuf, Vec<u8>)>,
    api_key: String,
}

#[test]
fn no_planted_value_is_in_any_file_of_an_encrypted_cluster_or_its_backups() {
    let key = new_key();
    let disks = live(Some(&key));
    assert_eq!(disks.findings(), BTreeMap::new());
    for (path, bytes) in &disks.files {
        assert!(!contains(bytes, key.as_bytes()), "{}", path.display());
        // A killed node may have created a file, and not written it yet.
        let is_encrypted = bytes.is_empty() || bytes.starts_with(b"QUORE") || bytes.starts_with(b"QUORKEY");
        assert!(is_encrypted || READABLE.iter().any(|name| utf8(path).starts_with(name)), "{}", path.display());
    }
}

#[test]
#[ignore = "nodes"]
fn the_planted_values_are_found_in_a_plain_cluster() {
    let found = live(None).findings();
    let is_in = |what: &str, place: &str| found.get(what).into_iter().flatten().any(|path| path.starts_with(place));
    for place in ["log/", "checkpoint/", "snapshots/", "saved", "quorate-"] {
        for what in ["name", "e-mail", "address", "API key"] {
            assert!(is_in(what, place), "no {what} in {place}: {found:#?}");
        }
    }
    for (what, place) in [
        ("address", "isolation"),
        ("private key", "pki/authority-"),
        ("private key", "pki/node"),
        ("sealing key", "pki/"),
    ] {
        assert!(is_in(what, place), "no {what} in {place}: {found:#?}");
    }
}

/// Takes a cluster through compaction, a snapshot transfer, backups, an outage and a recovery.
fn live(key: Option<&str>) -> Disks {
    let (upstream, backups) = (Upstream::echo(), tempfile::tempdir().unwrap());
    let configure = |node: &mut Node| {
        key.iter().for_each(|key| node.encrypt_with(&[key]));
        node.environment.push(("QUORATE_BACKUP_FOLDER", utf8(backups.path()).to_owned()));
        node.environment.push(("QUORATE_BACKUP_INTERVAL", "1s".to_owned()));
    };
    let mut cluster = Cluster::start_changed(1, configure);
    let mut disks = Disks { api_key: plant(&cluster, &upstream), files: Vec::new() };
    let node = cluster.node_mut(1);
    assert_serves(node, &disks.api_key);
    assert_eq!(node.stop(), Some(0));
    disks.copy(&node.data_dir());

    let faults = node.directory.join("faults.toml");
    fs::write(&faults, "snapshot_entries = 1").unwrap();
    node.run_with(|command| _ = command.arg("--unsafe-test-faults").arg(&faults));
    node.wait_ready();
    assert_serves(node, &disks.api_key);
    let planted_up_to = raft(node, "last_index");
    eventually("the log is compacted", || {
        cluster.ctl().key(CONSUMER);
        let snapshot = raft(cluster.node(1), "snapshot");
        if snapshot > planted_up_to + 5 { Ok(()) } else { Err(snapshot) }
    });
    cluster.add_changed(&["--learner"], configure);
    assert!(raft(cluster.node(2), "snapshot") > planted_up_to, "the new node did not get a snapshot");
    assert_serves(cluster.node(2), &disks.api_key);
    disks.files.push(("saved".into(), fs::read(save(&cluster, "saved")).unwrap()));

    cluster.node_mut(1).kill();
    let (lost, survivor) = (cluster.node(1).data_dir(), cluster.node_mut(2));
    eventually("the node counts by itself", || {
        assert_serves(survivor, &disks.api_key);
        fs::metadata(survivor.data_dir().join("isolation"))
    });
    survivor.stop();
    disks.copy(&lost);
    disks.copy(&survivor.data_dir());

    let recovered = survivor.quorate("recover", &["--force-new-cluster", "--surviving", utf8(&lost), "-o", "json"]);
    assert_eq!(recovered.done()["new_ca"], false, "the CA key comes from the other directory");
    let count = || fs::read_dir(backups.path()).unwrap().count();
    let before = count();
    survivor.run();
    survivor.wait_ready();
    assert_serves(survivor, &disks.api_key);
    eventually("scheduled backups", || if count() > before + 1 { Ok(()) } else { Err(count()) });
    survivor.stop();
    disks.copy(&survivor.data_dir());
    disks.copy(backups.path());
    disks
}

impl Disks {
    fn copy(&mut self, folder: &Path) {
        self.files.extend(files(folder));
    }

    /// The files that have each planted value.
    fn findings(&self) -> BTreeMap<&'static str, Vec<String>> {
        let address = ADDRESS.parse::<Ipv4Addr>().unwrap().octets();
        let planted: [(&str, &[u8]); 9] = [
            ("name", CONSUMER.as_bytes()),
            ("e-mail", EMAIL.as_bytes()),
            ("address", ADDRESS.as_bytes()),
            ("address", &address),
            ("secret", SECRET.as_bytes()),
            ("API key", self.api_key.as_bytes()),
            ("API key", &KEY_HASH),
            ("private key", b"PRIVATE KEY"),
            ("sealing key", b"quorate sealing key"),
        ];
        let mut found: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (what, value) in planted {
            for (path, _) in self.files.iter().filter(|(_, bytes)| contains(bytes, value)) {
                found.entry(what).or_default().push(utf8(path).to_owned());
            }
        }
        found
    }
}

fn contains(bytes: &[u8], value: &[u8]) -> bool {
    bytes.windows(value.len()).any(|part| part == value)
}

fn raft(node: &Node, field: &str) -> u64 {
    node.ops().send(get("/status")).ok().json()["raft"][field].as_u64().unwrap_or(0)
}
