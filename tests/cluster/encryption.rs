//! Encryption at rest: what is on the disks (`plaintext`), keys that change or do not fit (`keys`), and `backups`.

mod backups;
mod keys;
mod plaintext;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::{Node, quorate},
    ctl::Ran,
    eventually,
    json::text,
};

const CONSUMER: &str = "planted-customer";
const EMAIL: &str = "planted@example.com";
const ADDRESS: &str = "203.0.113.77";
/// The hash of an imported API key.
const KEY_HASH: [u8; 32] = *b"the hash of the planted API key.";
const SECRET: &str = "planted-upstream-secret";

/// Gives the cluster a consumer, a secret, and a quota for each address. Returns the consumer's API key.
fn plant(cluster: &Cluster, upstream: &Upstream) -> String {
    let ctl = cluster.ctl();
    ctl.run_with_input(["-o", "json", "secrets", "set", "orders"], SECRET).done();
    ctl.apply(&format!(
        r#"
upstreams:
  orders: {{ targets: ["{url}"], credentials: {{ bearer: "secret:orders" }} }}
consumers:
  {CONSUMER}: {{ email: "{EMAIL}" }}
limits:
  visitors: {{ quota: 100000000/month, per: ip, max_subjects: 100, when_unavailable: local }}
routes:
  orders: {{ paths: [/orders], upstream: orders, policies: off, limits: [visitors], when_isolated: serve }}
"#,
        url = upstream.url()
    ));
    let import = format!("sha256,consumer\n{},{CONSUMER}\n", hex(&KEY_HASH));
    ctl.run_with_input(["-o", "json", "keys", "import", "-"], &import).done();
    text(&ctl.json(["keys", "create", "--consumer", CONSUMER]), "key").to_owned()
}

/// Waits until the node accepts the API key, and sends the secret to the upstream.
fn assert_serves(node: &Node, api_key: &str) {
    eventually("the upstream gets the secret", || {
        let response = node.client().try_send(get("/orders").key(api_key).header("x-forwarded-for", ADDRESS))?;
        if response.text().contains(SECRET) { Ok(()) } else { Err(response.to_string()) }
    });
}

/// Saves a backup beside the first node's settings. Returns the file.
fn save(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.node(1).directory.join(name);
    cluster.ctl().json(["snapshot", "save", utf8(&file)]);
    file
}

/// `quorate snapshot VERB FILE -o json` with a node's settings.
fn snapshot(node: &Node, verb: &str, file: &Path, more: &[&str]) -> Ran {
    quorate(&[&["snapshot", verb, utf8(file), "-o", "json", "--config", utf8(&node.config())], more].concat())
}

/// Asserts that a command failed, and said all of this.
fn assert_refused(ran: &Ran, words: &[&str]) {
    assert!(ran.code == 1 && words.iter().all(|word| ran.stderr.contains(word)), "expected {words:?}: {ran}");
}

/// The files below a folder, by their paths from it.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
        if path.is_dir() {
            found.extend(files(&path).into_iter().map(|(inner, bytes)| (name.join(inner), bytes)));
        } else {
            found.insert(name, fs::read(path).unwrap());
        }
    }
    found
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

fn utf8(path: &Path) -> &str {
    path.to_str().unwrap()
}
