//! A majority serves beside a node that cannot be dialed, and nodes find each other at new addresses.

use super::health::{becomes, restart};
use tests::{
    Cluster,
    client::get,
    eventually,
    free_port::free_port,
    json::{find, list, text},
    partition::Links,
};

fn registered_address(cluster: &Cluster, name: &str) -> String {
    text(find(list(&cluster.status(), "nodes"), "name", name).unwrap(), "address").to_owned()
}

#[test]
#[ignore = "nodes"]
fn a_leader_behind_a_closed_port_hands_over() {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    cluster
        .ctl()
        .apply("consumers: { acme: {} }\nroutes: { a: { paths: [/a], respond: { body: ok }, policies: off } }");
    let key = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let leader = cluster.leader();
    links.close(cluster.node(leader), false);

    let ctl = cluster.ctl_at(leader % 3 + 1);
    ctl.json_soon(&["keys", "revoke", text(&key, "id")]);
    for place in 1..=3 {
        let status = cluster.node(place).client().send(get("/a").key(text(&key, "key"))).status;
        assert_eq!(status, if place == leader { 503 } else { 401 });
    }
    becomes(&ctl, "degraded", &[&format!("address_unreachable n{leader}"), &format!("no_failure_tolerance n{leader}")]);
    links.heal();
    becomes(&ctl, "ok", &[]);
}

#[test]
#[ignore = "nodes"]
fn a_mistyped_address_is_named_and_not_registered() {
    let mut cluster = Cluster::start(3);
    let typo = format!("127.0.0.1:{}", free_port());
    restart(&mut cluster, 3, &[("QUORATE_CLUSTER_ADVERTISE", &typo)]);
    cluster.node_mut(3).wait_ready();
    becomes(&cluster.ctl(), "degraded", &["address_unreachable n3"]);
    cluster.ctl().json_soon(&["cluster", "transfer-leader", "n3"]);
    eventually("the node logs its address", || {
        let log = cluster.node(3).process.as_ref().unwrap().stderr();
        if log.lines().any(|line| line.contains("cluster.advertise") && line.contains(&typo)) {
            Ok(())
        } else {
            Err(log)
        }
    });
    becomes(&cluster.ctl(), "degraded", &["address_unreachable n3"]);
    assert_eq!(registered_address(&cluster, "n3"), cluster.node(3).cluster);
}

#[test]
#[ignore = "nodes"]
fn a_node_that_missed_an_election_returns_at_a_new_address() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    cluster.ctl().json_soon(&["consumers", "create", "acme"]);
    let node = cluster.node_mut(leader);
    node.renumber();
    node.run();
    node.wait_ready();
    becomes(&cluster.ctl(), "ok", &[]);
    assert_eq!(registered_address(&cluster, &format!("n{leader}")), cluster.node(leader).cluster);
}

#[test]
#[ignore = "nodes"]
fn two_voters_exchange_their_addresses_while_the_third_is_down() {
    let mut cluster = Cluster::start(3);
    (1..=3).for_each(|place| cluster.node_mut(place).kill());
    for place in 1..=2 {
        let other = cluster.node(3 - place).cluster.clone();
        restart(&mut cluster, place, &[("QUORATE_CLUSTER_BIND", &other)]);
    }
    becomes(&cluster.ctl(), "degraded", &["node_down n3", "no_failure_tolerance n3"]);
}

#[test]
fn a_first_node_learns_of_its_wrong_address_from_the_second() {
    let mut cluster = Cluster::start(1);
    let typo = format!("127.0.0.1:{}", free_port());
    restart(&mut cluster, 1, &[("QUORATE_CLUSTER_ADVERTISE", &typo)]);
    cluster.node_mut(1).wait_ready();
    eventually("it is registered", || if registered_address(&cluster, "n1") == typo { Ok(()) } else { Err("not yet") });
    cluster.add(&[]);
    becomes(&cluster.ctl(), "degraded", &["address_unreachable n1", "too_few_voters"]);
    restart(&mut cluster, 1, &[]);
    becomes(&cluster.ctl(), "degraded", &["too_few_voters"]);
}

/// The vote of a restarted node becomes due without a write, which would show that the log does not reach it.
#[test]
#[ignore = "nodes"]
fn a_node_that_the_leader_cannot_dial_gets_no_vote() {
    let links = Links::default();
    let mut cluster = Cluster::start_changed(1, |node| links.attach(node));
    let (ctl, other) = (cluster.ctl(), 2);
    ctl.json(["cluster", "settings", "set", "--voters", "1"]);
    cluster.add_changed(&[], |node| links.attach(node));
    cluster.node_mut(other).kill();
    cluster.node_mut(other).run();
    cluster.node_mut(other).wait_ready();
    ctl.json(["cluster", "settings", "set", "--voters", "3"]);
    links.close(cluster.node(other), true);
    becomes(&ctl, "degraded", &[&format!("address_unreachable n{other}"), "too_few_voters"]);
    cluster.wait_until_voting(1);
    links.heal();
    cluster.wait_until_voting(2);
}

#[test]
#[ignore = "nodes"]
fn a_name_that_leads_elsewhere_is_first_blamed_on_dns_caches() {
    let links = Links::default();
    let mut cluster = Cluster::start_changed(3, |node| links.attach(node));
    let place = cluster.leader() % 3 + 1;
    let node = cluster.node_mut(place);
    node.kill();
    links.close(node, false);
    node.environment.push(("QUORATE_CLUSTER_ADVERTISE", format!("localhost:{}", free_port())));
    node.run();
    let log = eventually("the node explains its wait", || {
        let log = node.process.as_ref().unwrap().stderr();
        if log.contains("cannot connect to this node") { Ok(log) } else { Err(log) }
    });
    assert!(log.contains("DNS caches") && !log.contains("correct the setting"), "{log}");
}

/// Otherwise a rolling restart would stop the next voter while this one does not count towards the majority.
#[test]
#[ignore = "nodes"]
fn a_restarted_voter_passes_no_probe_until_the_leader_reaches_it() {
    let links = Links::default();
    let mut cluster = Cluster::start_changed(3, |node| links.attach(node));
    cluster.ctl().apply(
        "routes: { a: { paths: [/a], respond: { body: ok }, authenticate: [none], policies: off, when_isolated: serve } }",
    );
    let (leader, ctl) = (cluster.leader(), cluster.ctl_at(cluster.leader()));
    let node = cluster.node_mut(leader % 3 + 1);
    let status = |node: &tests::cluster::Node| node.ops().try_send(get("/status")).map(|answer| answer.json());
    eventually("a start that no write of the cluster's own has overtaken", || {
        links.heal();
        node.wait_ready();
        ctl.json(["cluster", "join-token"]);
        node.stop();
        links.close(node, false);
        node.run();
        let serves =
            || status(node).and_then(|it| if it["gateway"].is_object() { Ok(()) } else { Err(it.to_string()) });
        eventually("the gateway starts, or the node is behind", || match serves() {
            Ok(()) => Ok(Ok(())),
            Err(_) if node.process.as_ref().unwrap().stderr().contains("catching up with") => Ok(Err("it is behind")),
            Err(status) => Err(status),
        })
    });
    let probes = |node: &tests::cluster::Node| ["/readyz", "/serving"].map(|path| node.ops().send(get(path)).status);
    eventually("a lease", || {
        status(node).and_then(|it| if it["authority_ms"] != 0 { Ok(()) } else { Err(it.to_string()) })
    });
    assert_eq!(probes(node), [503; 2]);

    // The write ends its lease. It is not cut off from the majority, so the route's opt-out does not make it pass.
    ctl.json(["consumers", "create", "acme"]);
    assert_eq!(probes(node), [503; 2]);
    links.heal();
    node.wait_ready();
    assert_eq!(probes(node), [200; 2]);
}
