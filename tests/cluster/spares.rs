//! A spare takes over a dead voter's vote, so that a second failure in one night stops nothing.

use std::time::Duration;
use tests::{
    Client, Cluster,
    balancer::Balancer,
    client::get,
    eventually, eventually_within,
    json::{Value, find, list, text},
};

/// The voter timeout, an election, and time for a busy machine.
const TAKEOVER: Duration = Duration::from_secs(120);

fn node(cluster: &Cluster, name: &str) -> Value {
    find(list(&cluster.status(), "nodes"), "name", name).unwrap().clone()
}

#[test]
#[ignore = "tools"]
fn two_of_four_nodes_die_one_timeout_apart() {
    let mut cluster = Cluster::start(4);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    let ctl = cluster.ctl();
    assert_eq!(ctl.json(["cluster", "settings"])["voter_timeout_ms"], 300_000);
    let refused = ctl.run_json(["cluster", "settings", "set", "--voter-timeout", "29s"]).refused(1);
    assert!(text(&refused, "message").contains("30s"), "{refused}");
    ctl.json(["cluster", "settings", "set", "--voter-timeout", "30s", "--learner-expiry", "20s"]);
    ctl.apply("consumers: { acme: {} }\nroutes: { a: { paths: [/a], respond: { body: ok }, policies: off } }");
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    let served_with = |wanted: u16| {
        eventually("the balancer's response has the status", || {
            let response = Client::new(&balancer.address).try_send(get("/a").header("x-api-key", text(&key, "key")));
            let status = response.map(|response| response.status).map_err(|error| error.to_string())?;
            if status == wanted { Ok(()) } else { Err(status.to_string()) }
        });
    };
    assert_eq!((&node(&cluster, "n3")["spare"], &node(&cluster, "n4")["spare"]), (&false.into(), &true.into()));
    assert_eq!(
        ctl.json(["cluster", "whatif", "--lose", "n3"])["tolerance_returns_ms"].as_u64().map(|ms| ms / 10_000),
        Some(3)
    );
    assert_eq!(ctl.json(["cluster", "whatif", "--lose", "n3", "--lose", "n4"])["tolerance_returns_ms"], Value::Null);

    cluster.node_mut(3).kill();
    eventually_within(TAKEOVER, "the spare votes", || {
        let spare = node(&cluster, "n4");
        if spare["role"] == "learner" { Err(spare) } else { Ok(()) }
    });
    cluster.wait_until_voting(3);
    assert_eq!(node(&cluster, "n3")["role"], "learner", "a former voter outlasts the learner expiry");
    let audit = ctl.run(["audit"]).stdout;
    assert!(audit.contains("member.vote_moved") && audit.contains("3 n3 to 4 n4"), "{audit}");

    let problems = || ctl.run_json(["cluster", "health"]).stdout;
    assert!(problems().contains("vote_moved"), "{}", problems());

    cluster.node_mut(1).kill();
    served_with(200);
    cluster.ctl().json_soon(&["keys", "revoke", text(&key, "id")]);
    served_with(401);

    // The former voter still believes that it votes.
    let term = cluster.status()["term"].clone();
    cluster.node_mut(3).run();
    cluster.node_mut(3).wait_ready();
    assert_eq!((&cluster.status()["term"], &node(&cluster, "n3")["spare"]), (&term, &true.into()));

    // No vote moves if the repaired node stops again.
    cluster.node_mut(3).kill();
    let down = eventually("health names the node", || {
        Some(cluster.ctl().run_json(["cluster", "health"]).stdout)
            .filter(|it| it.contains("n3 has no contact"))
            .ok_or("no")
    });
    assert!(!down.contains("n3 was down for too long"), "{down}");
}

#[test]
#[ignore = "nodes"]
fn more_voters_do_not_include_a_spare_that_has_just_died() {
    let mut cluster = Cluster::start(4);
    let leader = cluster.leader();
    let (ctl, down) = (cluster.ctl_at(leader), leader % 3 + 1);
    cluster.node_mut(down).kill();
    eventually("the voter is unreachable", || {
        let voter = node(&cluster, &format!("n{down}"));
        if voter["reachable"] == false { Ok(()) } else { Err(voter) }
    });
    cluster.node_mut(4).kill();
    ctl.json_soon(&["cluster", "settings", "set", "--voters", "5"]);
    ctl.json_soon(&["consumers", "create", "acme"]);
    assert_eq!(node(&cluster, "n4")["role"], "learner");
}
