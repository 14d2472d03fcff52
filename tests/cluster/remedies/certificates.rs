//! The remedies for certificates and keys: of the cluster, of its operators, and of the HTTPS listener.

use super::{Cured, Row};
use crate::cluster::{
    health::restart,
    wrong_date::{restart_all, run, tell_all},
};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;
use std::{fs, path::PathBuf, time::Duration};
use tests::{
    Cluster, acme_authority::AcmeAuthority, admin::now_ms, cluster::Node, ctl::Ctl, eventually, free_port::free_port,
    programs::installed,
};

const HOUR_MS: u64 = 60 * 60 * 1_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Restarts the nodes this many days from now, and returns the operator on that day.
fn days_later(cluster: &mut Cluster, ctl: Ctl, days: u64) -> Option<Ctl> {
    installed("faketime")?;
    restart_all(cluster, days * DAY_MS);
    let ctl = ctl.under(&["env", "FAKETIME_DONT_FAKE_MONOTONIC=1", "faketime", "-f", &format!("+{days}d")]);
    accept_date(&ctl, days);
    Some(ctl)
}

fn accept_date(ctl: &Ctl, days: u64) {
    eventually("the cluster follows the date", || {
        let accepted = ctl.run_json(["cluster", "accept-date", "--yes"]);
        let wall_ms = ctl.json_soon(&["cluster", "clock"])["wall_ms"].as_u64().unwrap();
        if wall_ms + HOUR_MS > now_ms() + days * DAY_MS { Ok(()) } else { Err(accepted) }
    });
}

/// Moves a node's key out of its data directory, and returns where it was.
fn lose_key(node: &Node, prefix: &str) -> PathBuf {
    let mut files = fs::read_dir(node.data_dir().join("pki")).unwrap().map(|file| file.unwrap().path());
    let key = files.find(|file| file.file_name().unwrap().to_str().unwrap().starts_with(prefix)).unwrap();
    fs::rename(&key, node.directory.join("lost")).unwrap();
    key
}

fn file(cluster: &Cluster, name: &str) -> String {
    cluster.node(1).directory.join(name).to_str().unwrap().to_owned()
}

fn create_admin(cluster: &Cluster, name: &str, life: &str) -> Ctl {
    let context = file(cluster, &format!("{name}.toml"));
    cluster.ctl().json(["operators", "create", name, "--role", "admin", "--expires", life, "--out", &context]);
    Ctl::new(context)
}

pub(super) fn ca_key_unavailable(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    cluster.nodes.iter().for_each(Node::wait_for_authority_key);
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[..2] {
        lose_key(node, "authority-");
        node.run();
    }
    row.cure(&cluster.ctl(), "start a node that was a voter and still has the key", || cluster.node_mut(3).run())
}

pub(super) fn node_certificate_expiring(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    let (key, ctl) = (lose_key(cluster.node(1), "authority-"), cluster.ctl());
    let ctl = days_later(&mut cluster, ctl, 26)?;
    row.cure(&ctl, "the failed renewal in the node's log", || {
        eventually("the log names the CA key", || {
            let log = cluster.node(1).process.as_ref().unwrap().stderr();
            if log.contains("the CA key could not be renewed") { Ok(()) } else { Err(log) }
        });
        fs::rename(file(&cluster, "lost"), key).unwrap();
    })
}

pub(super) fn ca_expiring(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    // No operator's certificate lasts as long as a CA.
    let (first, heir) = (create_admin(&cluster, "first", "1820d"), file(&cluster, "heir.toml"));
    days_later(&mut cluster, first, 1_800)?.json([
        "operators",
        "create",
        "heir",
        "--role",
        "admin",
        "--expires",
        "1820d",
        "--out",
        &heir,
    ]);
    let ctl = Ctl::new(heir);
    row.cure_by(&days_later(&mut cluster, ctl, 3_590)?, "ca rotate", &[])
}

pub(super) fn ca_rotation_stuck(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(3);
    restart_all(&mut cluster, 0);
    cluster.node_mut(3).kill();
    cluster.ctl().json_soon(&["ca", "rotate"]);
    tell_all(&cluster, HOUR_MS / 20);
    eventually("the step is accepted", || {
        // An attempt whose outcome was unknown may have accepted it, and the next one then finds no step.
        cluster.ctl().json_soon(&["cluster", "accept-date", "--yes"]);
        let clock = cluster.ctl().json_soon(&["cluster", "clock"]);
        if clock["wall_ms"].as_u64() > Some(now_ms() + HOUR_MS / 40) { Ok(()) } else { Err(clock) }
    });
    row.cure(&cluster.ctl(), "start or remove the nodes that are down", || run(cluster.node_mut(3)))
}

pub(super) fn admin_access_expiring(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(1);
    let ctl = create_admin(&cluster, "deputy", "10d");
    ctl.json(["operators", "revoke", "admin"]);
    row.cure_by(&ctl, "operators create", &["heir", "--role", "admin", "--out", &file(&cluster, "heir.toml")])
}

pub(super) fn operator_expiring(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    create_admin(&cluster, "deputy", "10d");
    restart_all(&mut cluster, 9 * DAY_MS);
    accept_date(&cluster.ctl(), 9);
    row.cure_by(&cluster.ctl(), "operators reissue", &["deputy", "--out", &file(&cluster, "reissued.toml")])
}

pub(super) fn secrets_unreadable(row: Row) -> Option<Cured> {
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let store = || ctl.run_with_input(["-o", "json", "secrets", "set", "password"], "a value").done();
    store();
    lose_key(cluster.node(1), "sealing-");
    restart(&mut cluster, 1, &[]);
    row.cure(&ctl, "store the secrets again with `quoratectl secrets set`", store)
}

fn with_https() -> Cluster {
    Cluster::start_changed(1, |node| {
        let files = node.directory.join("files");
        fs::create_dir(&files).unwrap();
        node.environment.push(("QUORATE_GATEWAY_TLS_BIND", format!("127.0.0.1:{}", free_port())));
        node.environment.push(("QUORATE_GATEWAY_SECRET_FILES", files.to_str().unwrap().to_owned()));
    })
}

/// Applies a certificate that is valid for this many days, and returns its key. The node gets `stored` or that key.
fn apply_certificate(cluster: &Cluster, days: u64, stored: Option<&KeyPair>) -> KeyPair {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::new(["a.test".to_owned()]).unwrap());
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms() + days * DAY_MS);
    let key_file = file(cluster, &format!("files/{days}.pem"));
    fs::write(&key_file, stored.unwrap_or(&key).serialize_pem()).unwrap();
    let site = json!({ "chain": params.self_signed(&key).unwrap().pem(), "key": format!("file:{key_file}") });
    cluster.ctl().apply(&json!({ "certificates": { "site": site } }).to_string());
    key
}

pub(super) fn certificate_expiring(row: Row) -> Option<Cured> {
    let cluster = with_https();
    apply_certificate(&cluster, 5, None);
    row.cure(&cluster.ctl(), "apply a new certificate", || apply_certificate(&cluster, 90, None))
}

pub(super) fn certificate_expired(row: Row) -> Option<Cured> {
    let mut cluster = with_https();
    apply_certificate(&cluster, 1, None);
    restart_all(&mut cluster, 2 * DAY_MS);
    accept_date(&cluster.ctl(), 2);
    row.cure(&cluster.ctl(), "apply a new certificate", || apply_certificate(&cluster, 90, None))
}

pub(super) fn certificate_not_served(row: Row) -> Option<Cured> {
    let cluster = with_https();
    let right = apply_certificate(&cluster, 90, Some(&KeyPair::generate().unwrap()));
    row.cure(&cluster.ctl(), "its matching key on every node", || {
        let listed = cluster.ctl().run(["certificates", "list"]);
        assert!(listed.stdout.contains("not served by n1"), "{listed}");
        fs::write(file(&cluster, "files/90.pem"), right.serialize_pem()).unwrap();
    })
}

pub(super) fn certificate_order_failed(row: Row) -> Option<Cured> {
    let port = free_port();
    let authority = AcmeAuthority::start(port, free_port(), Duration::from_millis(90 * DAY_MS))?;
    let mut cluster = with_https();
    cluster.ctl().apply(&format!("certificates: {{ site: {} }}", authority.order(&["a.test"], "http-01")));
    row.cure(&cluster.ctl(), "lead to the gateway", || {
        cluster.node_mut(1).environment.push(("QUORATE_GATEWAY_BIND", format!("127.0.0.1:{port}")));
        restart_all(&mut cluster, HOUR_MS / 2);
    })
}
