//! How often the cluster orders certificates, and what it sends to the CA.

use super::{Balancer, faulty_authority::FaultyAuthority};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::time::Duration;
use tests::{
    Cluster,
    acme_authority::AcmeAuthority,
    client::get,
    eventually,
    free_port::free_port,
    json::{find, list},
};

const LIFE: Duration = Duration::from_secs(24 * 60 * 60);

fn apply(cluster: &Cluster, name: &str, order: &Value) {
    cluster.ctl().apply(&json!({ "certificates": { name: { "acme": order } } }).to_string());
}

/// Waits until a field of a certificate's state contains `part`.
fn wait_for(cluster: &Cluster, name: &str, field: &str, part: &str) {
    eventually(&format!("{name} has {part} in {field}"), || {
        let listed = cluster.ctl().json_soon(&["certificates", "list"]);
        let state = &find(list(&listed, ""), "name", name).unwrap()["certificate"];
        if state[field].to_string().contains(part) { Ok(()) } else { Err(state.to_string()) }
    });
}

/// Waits until the CA has received this many orders for a domain, and returns the last.
fn wait_for_order(authority: &FaultyAuthority, domain: &str, count: usize) -> Value {
    eventually(&format!("order {count} for {domain} arrives"), || {
        authority.orders(domain).get(count - 1).cloned().ok_or("it has not")
    })
}

/// Waits for a line with both parts in a node's log.
fn wait_for_log(cluster: &Cluster, place: usize, parts: [&str; 2]) {
    eventually(&format!("the log has {parts:?}"), || {
        let log = cluster.node(place).process.as_ref().unwrap().stderr();
        if log.lines().any(|line| parts.iter().all(|part| line.contains(part))) { Ok(()) } else { Err(log) }
    });
}

#[test]
#[ignore = "tools"]
fn a_misbehaving_ca_causes_no_loop_of_orders_and_a_revoked_certificate_is_replaced() {
    let plain = Balancer::default();
    let Some(pebble) = AcmeAuthority::start(plain.start(), free_port(), LIFE) else { return };
    let authority = FaultyAuthority::start(&pebble);
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    plain.to(Some(&cluster.node(leader % 3 + 1).gateway));
    let names = ["added", "backdated", "limited", "overdue", "revoked"];
    let counts = || names.map(|name| authority.orders(&format!("{name}.test")).len());
    for name in names {
        apply(&cluster, name, &authority.order(&[&format!("{name}.test")]));
    }
    // The leader takes certificates in name order. When it reaches the last, it has found no other one due.
    let settle = |cluster: &Cluster, domains: &[&str]| {
        apply(cluster, "zulu", &authority.order(domains));
        wait_for(cluster, "zulu", "names", &json!(domains).to_string());
    };

    // The first early renewal may be a revocation, so it goes ahead. The second waits an hour.
    wait_for_order(&authority, "overdue.test", 2);
    wait_for(&cluster, "limited", "problem", "rateLimited");
    settle(&cluster, &["zulu.test", "more.test"]);
    wait_for(&cluster, "overdue", "problem", "already due");
    wait_for(&cluster, "added", "names", "www.added.test");
    assert_eq!(counts(), [1, 1, 2, 2, 1]);
    assert!(authority.orders("limited.test")[1]["replaces"].is_string());
    wait_for_log(&cluster, leader, ["rateLimited", "122400s"]);

    // Neither a reseal nor a new leader changes that. The new leader asks for the windows, and sees the revocation.
    cluster.ctl().json(["secrets", "reseal"]);
    authority.revoke("revoked.test");
    cluster.node_mut(leader).kill();
    assert!(wait_for_order(&authority, "revoked.test", 2)["replaces"].is_string());
    // Removing a name does not wait either.
    settle(&cluster, &["zulu.test"]);
    assert_eq!(counts(), [1, 1, 2, 2, 2]);
    wait_for(&cluster, "overdue", "problem", "already due");
}

#[test]
#[ignore = "tools"]
fn an_account_is_bound_to_an_external_one_and_orders_a_profile() {
    let plain = Balancer::default();
    let key = URL_SAFE_NO_PAD.encode([0xfb; 32]);
    let binding =
        [("externalAccountBindingRequired", json!(true)), ("externalAccountMACKeys", json!({ "kid-1": key }))];
    let Some(pebble) = AcmeAuthority::start_with(plain.start(), free_port(), LIFE, &binding) else { return };
    let authority = FaultyAuthority::start(&pebble);
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_TLS_BIND", &format!("127.0.0.1:{}", free_port()))]);
    plain.to(Some(&cluster.node(1).gateway));
    let ctl = cluster.ctl();
    let mut order = authority.order(&["shop.test"]);
    apply(&cluster, "shop", &order);
    wait_for(&cluster, "shop", "problem", "set external_account");

    let mut bind = |name: &str, value: &str, problem: &str| {
        ctl.run_with_input(["-o", "json", "secrets", "set", name], value).done();
        order["external_account"] = json!({ "key_id": "kid-1", "hmac_key": format!("secret:{name}") });
        order["profile"] = json!("brief");
        apply(&cluster, "shop", &order);
        wait_for(&cluster, "shop", "problem", problem);
    };
    bind("garbled", "not a key!", "external_account.hmac_key: the secret is not in base64url");
    bind("wrong", &URL_SAFE_NO_PAD.encode([1; 32]), "unauthorized");
    bind("right", &format!("{key}=\n"), "use classic or shortlived");
    assert!(ctl.run(["secrets", "delete", "right"]).stderr.contains("external_account.hmac_key"), "it is in use");

    for (count, profile) in [(1, "shortlived"), (2, "classic")] {
        order["profile"] = json!(profile);
        apply(&cluster, "shop", &order);
        assert_eq!(wait_for_order(&authority, "shop.test", count)["profile"], profile);
        wait_for(&cluster, "shop", "names", "shop.test");
    }
    eventually("the metric shows the lifetime", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).text();
        let lifetime = "quorate_gateway_certificate_lifetime_seconds{certificate=\"shop.test\"} 7779600\n";
        if metrics.contains(lifetime) { Ok(()) } else { Err(metrics) }
    });
    let (exported, log) = (ctl.run(["export"]).stdout, cluster.node(1).process.as_ref().unwrap().stderr());
    assert!(exported.contains("secret:right") && exported.contains("profile: classic"), "{exported}");
    assert!(!exported.contains(&key) && !log.contains(&key) && !log.contains("not a key!"));
}

#[test]
#[ignore = "tools"]
fn a_running_order_is_not_stored_for_a_namesake() {
    let plain = Balancer::default();
    let Some(pebble) = AcmeAuthority::start(plain.start(), free_port(), LIFE) else { return };
    let (authority, cluster) = (FaultyAuthority::start(&pebble), Cluster::start(1));
    // The balancer holds the CA's challenge until the certificate has been replaced.
    apply(&cluster, "www", &authority.order(&["shop.test"]));
    wait_for_order(&authority, "shop.test", 1);
    cluster.ctl().json(["certificates", "delete", "www", "--yes"]);
    let mut failing = authority.order(&["bank.test"]);
    failing["profile"] = json!("brief");
    apply(&cluster, "www", &failing);
    plain.to(Some(&cluster.node(1).gateway));
    wait_for(&cluster, "www", "problem", "use classic or shortlived");
    let secrets = cluster.ctl().json(["secrets", "list"]).to_string();
    assert!(secrets.contains("cluster.acme-account.") && !secrets.contains("cluster.certificate.www"), "{secrets}");
}
