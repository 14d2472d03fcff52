//! When a node fails, the others keep serving requests and accepting admin writes, and the node can rejoin.

use tests::{
    Cluster, Dev, Upstream,
    client::get,
    dev::node_status,
    eventually,
    json::{number, text},
    load::Load,
};

#[test]
fn killing_the_leader_of_dev_fails_no_request_on_other_nodes() {
    let dev = Dev::start();
    let echo = format!("http://{}", dev.ready().echo.as_deref().unwrap());
    dev.ctl().apply(&crate::shared::Corner::resources("survivor", &echo));
    let made = dev.ctl().json(["keys", "create", "--consumer", "survivor"]);
    let key = text(&made, "key").to_owned();
    let call = |key: &str| get("/guarded/x").host("survivor.test").key(key);
    let leader = dev.leader();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();

    // The surviving nodes must answer every request throughout the failover.
    let load = Load::start(2, |place| {
        let (client, key) = (dev.client(others[place]), key.clone());
        move || {
            let answer = client.try_send(get("/guarded/x").host("survivor.test").key(&key))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    load.wait_for_more(50);
    dev.kill_node(leader);

    // Writes resume without intervention, through either surviving node.
    for other in &others {
        let made = dev.ctl_at(*other).json_soon(&["keys", "create", "--consumer", "survivor"]);
        for node in &others {
            dev.client(*node).send(call(text(&made, "key"))).ok();
        }
        dev.ctl_at(*other).json(["keys", "revoke", text(&made, "id")]);
        for node in &others {
            dev.client(*node).send(call(text(&made, "key"))).problem(401, "unauthenticated");
        }
    }
    load.wait_for_more(50);
    let report = load.stop();
    assert!(report.failures.is_empty(), "{} answered, these failed: {:#?}", report.done, report.failures);

    let status = eventually("there is a leader, and the dead node shows as unreachable", || {
        let status = dev.ctl_at(others[0]).json(["cluster", "status"]);
        let is_settled = !status["leader"].is_null() && node_status(&status, leader)["reachable"] == false;
        if is_settled { Ok(status) } else { Err(status.to_string()) }
    });
    assert!(others.contains(&number(&status, "leader")), "{status}");
}

#[test]
#[ignore = "nodes"]
fn dev_restarts_a_killed_node_if_configured_to() {
    let dev = Dev::start_with(tests::DevOptions { arguments: vec!["--restart".into()], ..Default::default() });
    let leader = dev.leader();
    dev.kill_node(leader);
    eventually("the node is back", || {
        let answer = dev.ops(leader).try_send(get("/readyz"))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    eventually("the restarted node is reachable", || {
        let status = dev.ctl().json_soon(&["cluster", "status"]);
        if node_status(&status, leader)["reachable"] == true { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
#[ignore = "nodes"]
fn a_killed_leader_comes_back_and_catches_up() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    let made = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    cluster.node_mut(leader).run();
    cluster.node_mut(leader).wait_ready();
    // A ready node has caught up: it has the writes that were acknowledged while it was down.
    let client = cluster.node(leader).client();
    client.send(get("/guarded/x").key(text(&made, "key"))).ok();
    let revoked = cluster.ctl_at(leader).json_soon(&["keys", "revoke", text(&made, "id")]);
    assert!(number(&revoked, "revision") > number(&made, "revision"));
    client.send(get("/guarded/x").key(text(&made, "key"))).problem(401, "unauthenticated");
}

#[test]
#[ignore = "nodes"]
fn without_a_majority_admin_commands_fail_fast_and_name_the_missing_nodes() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    cluster.node_mut(1).kill();
    cluster.node_mut(2).kill();
    eventually("the survivor knows that there is no leader", || {
        let status = cluster.ctl_at(3).run_json(["cluster", "status"]).done();
        if status["leader"].is_null() { Ok(()) } else { Err(status.to_string()) }
    });
    // Every command that needs a leader fails at once and names the missing nodes. It does not wait for its timeout.
    for command in
        [["keys", "create", "--consumer", "acme"].as_slice(), &["keys", "list"], &["members", "remove", "n1"]]
    {
        let refused = cluster.ctl().run_json(["--timeout", "600s"].iter().chain(command)).refused(3);
        assert_eq!(text(&refused, "type"), "no_majority", "{refused}");
        for missing in [&cluster.node(1).name, &cluster.node(2).name] {
            assert!(text(&refused, "message").contains(missing.as_str()), "{refused}");
        }
    }
    cluster.node_mut(1).run();
    cluster.node_mut(2).run();
    cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    cluster.node(3).client().send(get("/guarded/x").key(&key)).ok();
}

#[test]
#[ignore = "nodes"]
fn leadership_moves_on_request_and_on_stop() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let to = cluster.id(&cluster.node(leader % 3 + 1).name.clone());
    let moved = cluster.ctl().json(["cluster", "transfer-leader", &to.to_string()]);
    assert_eq!(number(&moved, "leader"), to, "{moved}");
    assert_eq!(tests::dev::leader(&cluster.ctl()), to);

    let leader = cluster.leader();
    assert_eq!(cluster.node_mut(leader).stop(), Some(0), "the leader must exit with 0 on SIGTERM");
    let ctl = cluster.ctl();
    let next = eventually("another node is the leader", || {
        let id = tests::dev::leader(&ctl);
        if id == to { Err(format!("still {id}")) } else { Ok(id) }
    });
    assert_ne!(next, to);
    cluster.node_mut(leader).run();
    cluster.node_mut(leader).wait_ready();
}
