//! A revoked key is rejected on every node, including a node that was paused during the revocation and resumes with
//! stale state.

use rustix::process::Signal;
use std::sync::{Arc, OnceLock};
use tests::{
    Cluster, Upstream,
    client::get,
    dev::node_status,
    eventually,
    json::{Value, find, list, text},
    load::Load,
};

/// Pauses a node, revokes a key through another node, then resumes the paused node with requests already queued.
fn revoke_while_paused(pick: impl FnOnce(&Cluster) -> usize) {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let key = text(&made, "key").to_owned();
    let call = || get("/guarded/x").key(&key);
    let paused = pick(&cluster);
    let through = paused % 3 + 1;
    let id = cluster.id(&cluster.node(paused).name);
    let mut connections: Vec<_> = (0..8).map(|_| cluster.node(paused).client().connect().unwrap()).collect();
    for connection in &mut connections {
        connection.send(call()).ok();
    }

    cluster.node_mut(paused).process.as_mut().unwrap().signal(Signal::STOP);
    let revoked = cluster.ctl_at(through).json_soon(&["keys", "revoke", text(&made, "id")]);
    assert_eq!(state(&revoked, id), "expired", "{revoked}");
    for place in (1..=3).filter(|place| *place != paused) {
        cluster.node(place).client().send(call()).problem(401, "unauthenticated");
    }

    // Send requests to the paused process on connections that are already open.
    let waiting: Vec<_> = connections
        .into_iter()
        .map(|mut connection| {
            let call = call();
            std::thread::spawn(move || connection.send(call))
        })
        .collect();
    cluster.node_mut(paused).process.as_mut().unwrap().signal(Signal::CONT);
    for answer in waiting {
        let answer = answer.join().unwrap();
        assert!(matches!(answer.status, 401 | 503), "the node used state from before the revocation: {answer}");
    }
    eventually("the resumed node catches up and responds with 401", || {
        let answer = cluster.node(paused).client().send(call());
        assert!(matches!(answer.status, 401 | 503), "the node used state from before the revocation: {answer}");
        if answer.status == 401 { Ok(()) } else { Err(answer.to_string()) }
    });
    let status = cluster.status();
    assert!(node_status(&status, id)["authority_ms"].is_u64(), "{status}");
}

fn state(written: &Value, node: u64) -> &str {
    text(find(list(written, "fence"), "node", node).unwrap_or_else(|| panic!("no node {node}: {written}")), "state")
}

#[test]
#[ignore = "nodes"]
fn no_node_admits_a_request_that_starts_after_a_revocation_is_acknowledged() {
    let upstream = Upstream::echo();
    let cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    // Revoke through each node in turn, with load on all nodes.
    for through in 1..=3 {
        let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
        let key = text(&made, "key").to_owned();
        let acknowledged: Arc<OnceLock<()>> = Arc::default();
        let load = Load::start(6, |place| {
            let (client, call) = (cluster.node(place % 3 + 1).client(), get("/guarded/x").key(&key));
            let (acknowledged, mut connection) = (Arc::clone(&acknowledged), None);
            move || {
                let mut open = match connection.take() {
                    Some(open) => open,
                    None => client.connect()?,
                };
                let revoked = acknowledged.get().is_some();
                let answer = open.try_send(call.clone())?;
                connection = Some(open);
                match answer.status {
                    200 if revoked => Err(format!("admitted after it was revoked: {answer}")),
                    401 if revoked => Ok(()),
                    // The revocation was not yet acknowledged, so it can also abort a forwarded request.
                    200 | 401 | 502 if !revoked => Ok(()),
                    _ => Err(answer.to_string()),
                }
            }
        });
        load.wait_for_more(300);
        let revoked = cluster.ctl_at(through).json(["keys", "revoke", text(&made, "id")]);
        acknowledged.set(()).unwrap();
        assert!(list(&revoked, "fence").iter().all(|node| node["state"] == "applied"), "{revoked}");
        load.wait_for_more(300);
        let report = load.stop();
        assert!(report.failures.is_empty(), "through node {through}: {:#?}", report.failures);
    }
}

#[test]
fn a_paused_follower_wakes_up_and_refuses_what_was_revoked() {
    revoke_while_paused(|cluster| cluster.leader() % 3 + 1);
}

#[test]
#[ignore = "nodes"]
fn a_paused_leader_wakes_up_and_refuses_what_was_revoked() {
    revoke_while_paused(Cluster::leader);
}

#[test]
#[ignore = "nodes"]
fn a_dead_node_delays_a_write_by_at_most_one_lease() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::start(3);
    cluster.apply_example(&upstream.url());
    let dead = cluster.leader() % 3 + 1;
    let id = cluster.id(&cluster.node(dead).name);
    cluster.node_mut(dead).kill();
    let written = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    assert_eq!(state(&written, id), "expired", "{written}");
    // If a route may be served without a lease, the fence reports that the dead node may still be serving.
    cluster.ctl().apply("routes: { open: { paths: ['/open/{*rest}'], upstream: backend, authenticate: [none], policies: off, when_isolated: serve } }");
    let written = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    assert_eq!(state(&written, id), "serving_isolated", "{written}");
}
