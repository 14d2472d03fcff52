//! Nodes are replaced, readdressed, added and removed under load, until no original machine is left. No request may
//! fail and no limit may be exceeded. docs/scale.md shows the same steps.

use std::{collections::BTreeSet, path::Path, sync::Arc, thread::sleep, time::Duration};
use tests::{
    Client, Cluster, Upstream,
    balancer::Balancer,
    client::get,
    cluster::Node,
    eventually,
    json::{Value, find, list, text},
    load::Load,
    witness::Witness,
};

/// The rate (per second) and the burst of the limit under test.
const RATE: u64 = 10;
const BURST: u64 = 5;

/// Longer timeouts, so that load from other tests does not isolate a node.
const PATIENT: (&str, &str) = ("QUORATE_TIMING", "wan");

/// Prepares an additional node with the given name and zone.
fn machine(folder: &Path, name: &str, zone: &str) -> Node {
    let mut node = Node::prepare(folder, name, "");
    node.environment = environment(zone);
    node
}

fn environment(zone: &str) -> Vec<(&'static str, String)> {
    vec![("QUORATE_ZONE", zone.to_owned()), (PATIENT.0, PATIENT.1.to_owned())]
}

/// Joins the node to the cluster with `token` and starts it.
fn join(cluster: &Cluster, node: &mut Node, token: &str) {
    let join = node.quorate("join", &["--peer", &cluster.peer(), "--token", token]);
    assert_eq!(join.code, 0, "{join}");
    node.run();
}

/// Waits until exactly these nodes are voters and no node is leaving.
fn wait_for_voters(cluster: &Cluster, names: &[&str]) {
    let wanted: BTreeSet<&str> = names.iter().copied().collect();
    eventually("exactly the expected nodes are voters", || {
        let status = cluster.status();
        let nodes = list(&status, "nodes");
        let votes = nodes.iter().filter(|node| ["leader", "voter"].contains(&text(node, "role")));
        let voters: BTreeSet<&str> = votes.map(|node| text(node, "name")).collect();
        let is_settled = nodes.iter().all(|node| text(node, "role") != "leaving");
        if voters == wanted && is_settled { Ok(()) } else { Err(status.to_string()) }
    });
}

fn member(cluster: &Cluster, name: &str) -> Option<Value> {
    let members = cluster.ctl().json_soon(&["members", "list"]);
    find(list(&members, ""), "name", name).cloned()
}

fn wait_until_forgotten(cluster: &Cluster, name: &str) {
    eventually("the removed node leaves the member list", || {
        member(cluster, name).map_or(Ok(()), |member| Err(member.to_string()))
    });
}

#[test]
#[ignore = "tools"]
fn every_machine_of_a_cluster_is_replaced_under_load() {
    let zones = [("n1", "east"), ("n2", "east"), ("n3", "west")];
    let mut cluster = Cluster::start_changed(3, |node| {
        let zone = zones.iter().find(|(name, _)| *name == node.name).expect("a zone for each initial node").1;
        node.environment = environment(zone);
    });
    let folder = tempfile::tempdir().unwrap();
    let machines = [("n3", "west"), ("n4", "east"), ("n5", "west"), ("n6", "north"), ("p1", "east"), ("p2", "west")];
    let [mut third, mut fourth, mut fifth, mut sixth, mut first_of_pool, mut second_of_pool] =
        machines.map(|(name, zone)| machine(folder.path(), name, zone));
    // The load balancer is configured with all machines up front, and routes to those that are ready.
    let spare = [&third, &fourth, &fifth, &sixth, &first_of_pool, &second_of_pool];
    let nodes: Vec<&Node> = cluster.nodes.iter().chain(spare).collect();
    let Some(balancer) = Balancer::haproxy_before(&nodes) else { return };

    let (upstream, witness) = (Upstream::echo(), Arc::new(Witness::new()));
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(&format!(
        r#"
upstreams: {{ witness: {{ targets: ["{}"] }} }}
limits:
  pace: {{ rate: {RATE}/s, burst: {BURST}, per: key }}
  plan: {{ quota: 1000000/month, per: consumer }}
routes:
  paced: {{ paths: [/paced], upstream: witness, limits: [pace, plan] }}
policies:
  all: |
    permit(principal in Role::"reader", action, resource == Route::"paced");
"#,
        witness.url()
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.address);
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    let load = Load::start(2, |_| {
        let (client, key, witness) = (client.clone(), key.clone(), Arc::clone(&witness));
        move || {
            // Throttle the load to leave CPU for other tests.
            sleep(Duration::from_millis(50));
            // The load exceeds the rate limit, so 429 is expected. Without a leader, `limit-unavailable` is too.
            let limited = witness.try_send(&client, get("/paced").key(&key))?;
            let is_told = matches!(limited.status, 200 | 429) || limited.text().contains("limit-unavailable");
            let answer = client.try_send(get("/guarded/x").key(&key))?;
            if is_told && answer.status == 200 { Ok(()) } else { Err(format!("{limited}\n{answer}")) }
        }
    });
    load.wait_for_more(10);

    // `status` and `whatif` report the impact of losing a zone or a node before it happens.
    let status = cluster.ctl().run(["cluster", "status"]);
    assert!(status.stderr.contains("2 of 3 votes are in the zone east"), "{status}");
    let told = cluster.ctl().json(["cluster", "whatif", "--lose", "zone:east"]);
    assert!(told["writes"] == false && told["voters_left"] == 1, "{told}");
    let told = cluster.ctl().json(["cluster", "whatif", "--lose", "n3"]);
    assert!(told["writes"] == true && told["voters_left"] == 2 && list(&told, "isolated").is_empty(), "{told}");
    eventually("n3 holds tokens of the shared limit", || {
        let told = cluster.ctl().json(["cluster", "whatif", "--lose", "n3"]);
        if find(list(&told, "limits"), "limit", "plan").is_some() { Ok(()) } else { Err(told.to_string()) }
    });

    // Replacing a running node is refused. A dead node can be replaced, and the new node keeps its name.
    cluster.ctl().run_json(["members", "replace", "n3"]).refused(1);
    let before = cluster.id("n3");
    cluster.node_mut(3).kill();
    let replaced = cluster.ctl().json_soon(&["members", "replace", "n3"]);
    join(&cluster, &mut third, text(&replaced, "token"));
    third.wait_ready();
    cluster.nodes[2] = third;
    wait_for_voters(&cluster, &["n1", "n2", "n3"]);
    assert_ne!(cluster.id("n3"), before, "the replacement must have a new node id");
    load.wait_for_more(10);

    // Every node gets another address, one after the other.
    for place in 1..=3 {
        let node = cluster.node_mut(place);
        assert_eq!(node.stop(), Some(0));
        node.renumber();
        node.run();
        node.wait_ready();
        let (name, address) = (node.name.clone(), node.cluster.clone());
        eventually("the cluster knows the address", || {
            let known = member(&cluster, &name).ok_or("it is gone")?;
            if text(&known, "address") == address { Ok(()) } else { Err("the one before") }
        });
    }
    load.wait_for_more(10);

    // Three voters become five.
    cluster.ctl().json(["cluster", "settings", "set", "--voters", "5"]);
    for node in [&mut fourth, &mut fifth, &mut sixth] {
        join(&cluster, node, &cluster.token());
    }
    for mut node in [fourth, fifth, sixth] {
        node.wait_ready();
        cluster.nodes.push(node);
    }
    eventually("five voters", || {
        let status = cluster.status();
        let voters = list(&status, "nodes").iter().filter(|node| text(node, "role") != "learner").count();
        if voters == 5 { Ok(()) } else { Err(status.to_string()) }
    });

    // Shrink to three voters, all on new machines. The original nodes serve until they are stopped.
    cluster.ctl().json(["cluster", "transfer-leader", "n6"]);
    for name in ["n1", "n2", "n3"] {
        cluster.ctl().json_soon(&["members", "demote", name]);
    }
    wait_for_voters(&cluster, &["n4", "n5", "n6"]);
    cluster.nodes[3..].iter().for_each(Node::wait_for_authority_key);
    cluster.ctl().json(["cluster", "settings", "set", "--voters", "3"]);
    let mut old: Vec<Node> = cluster.nodes.drain(..3).collect();
    old.iter_mut().for_each(|node| node.process.as_mut().unwrap().signal(rustix::process::Signal::TERM));
    for node in &mut old {
        // Only wait here: a second signal would make the node exit without draining its requests.
        assert_eq!(node.process.as_mut().unwrap().exit_code(), Some(0));
        cluster.ctl().json_soon(&["members", "remove", &node.name]);
        wait_until_forgotten(&cluster, &node.name);
    }
    load.wait_for_more(10);

    // Pool nodes share one join token. Each leaves the cluster and deletes its identity when it stops.
    let made = cluster.ctl().json(["cluster", "join-token", "--nodes", "2"]);
    for node in [&mut first_of_pool, &mut second_of_pool] {
        node.environment.push(("QUORATE_JOIN_TOKEN", text(&made, "token").to_owned()));
        node.environment.push(("QUORATE_JOIN_PEER", cluster.peer()));
        node.run();
    }
    first_of_pool.wait_ready();
    second_of_pool.wait_ready();
    assert_eq!(text(&member(&cluster, "p1").unwrap(), "role"), "learner");
    load.wait_for_more(10);
    assert_eq!(first_of_pool.stop(), Some(0));
    wait_until_forgotten(&cluster, "p1");
    assert!(
        !first_of_pool.data_dir().join("node.json").exists(),
        "node.json must be deleted, or the node would restart with a removed id"
    );

    // A killed pool node is removed after the learner expiry. Its next start fails, and the one after that joins as a
    // new node.
    let before = cluster.id("p2");
    second_of_pool.kill();
    cluster.ctl().json(["cluster", "settings", "set", "--learner-expiry", "1s"]);
    wait_until_forgotten(&cluster, "p2");
    cluster.ctl().json(["cluster", "settings", "set", "--learner-expiry", "1d"]);
    second_of_pool.run();
    assert_eq!(second_of_pool.process.as_mut().unwrap().exit_code(), Some(1));
    second_of_pool.run();
    second_of_pool.wait_ready();
    assert_ne!(cluster.id("p2"), before);
    // After the token is revoked, no further node can join with it.
    cluster.ctl().json(["cluster", "join-token", "revoke", text(&made, "id")]);
    let late = first_of_pool.quorate("join", &["--peer", &cluster.peer(), "--token", text(&made, "token")]);
    assert!(late.code != 0 && late.stderr.contains("join token"), "{late}");

    eventually("quorate_nodes_wanted is above 0", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).ok().text();
        let wanted = metrics.lines().find_map(|line| line.strip_prefix("quorate_nodes_wanted ")?.parse::<f64>().ok());
        if wanted.is_some_and(|wanted| wanted > 0.0) { Ok(()) } else { Err(format!("{wanted:?}")) }
    });

    load.wait_for_more(10);
    eventually("the rate has been refilled several times", || match witness.admitted() {
        admitted if admitted > 5 * BURST => Ok(()),
        admitted => Err(admitted.to_string()),
    });
    let report = load.stop();
    assert!(report.failures.is_empty(), "{} answered, these failed: {:#?}", report.done, report.failures);
    witness.never_above(BURST, RATE);
}
