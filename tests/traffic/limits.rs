//! Cluster-wide limits, measured at the upstream: how many requests three nodes admit in total, including while nodes
//! are paused or killed.

use rustix::process::Signal;
use tests::{
    Cluster,
    client::{Call, Client, get},
    cluster::PATIENT,
    eventually,
    json::{list, number, text},
    witness::Witness,
};

/// Resources with one route per limit. Every route forwards to the witness and permits the consumer `acme`.
fn resources(upstream: &str, limits: &[(&str, &str)]) -> String {
    let mut text = format!(
        "upstreams: {{ witness: {{ targets: ['{upstream}'], connections_max: 256 }} }}\n\
         consumers: {{ acme: {{ roles: [caller] }} }}\n\
         policies:\n  callers: |\n    permit(principal in Role::\"caller\", action, resource);\n\
         limits:\n"
    );
    for (name, limit) in limits {
        text += &format!("  {name}: {{ {limit} }}\n");
    }
    text += "routes:\n";
    for (name, _) in limits {
        text += &format!("  {name}: {{ paths: ['/{name}'], upstream: witness, limits: [{name}] }}\n");
    }
    text
}

/// Starts three nodes with these limits and a witness as their upstream, and creates a key.
fn three(limits: &[(&str, &str)]) -> (Cluster, Witness, String) {
    with_limits(Cluster::start(3), limits)
}

fn with_limits(cluster: Cluster, limits: &[(&str, &str)]) -> (Cluster, Witness, String) {
    let witness = Witness::new();
    cluster.ctl().apply(&resources(&witness.url(), limits));
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let key = text(&made, "key").to_owned();
    (cluster, witness, key)
}

fn clients(cluster: &Cluster, each: usize) -> Vec<Client> {
    (0..each).flat_map(|_| 1..=cluster.nodes.len()).map(|place| cluster.node(place).client()).collect()
}

fn call(limit: &str, key: &str) -> Call {
    get(&format!("/{limit}")).key(key)
}

/// Rejections do not prove this: a node that stalls with the last tokens causes some before they are spent.
/// The deadline is for each further request, so that it does not depend on the machine's throughput.
fn wait_until_admitted(witness: &Witness, count: u64) {
    while let so_far = witness.admitted()
        && so_far < count
    {
        eventually("a further request is admitted", || if witness.admitted() > so_far { Ok(()) } else { Err(so_far) });
    }
}

#[test]
#[ignore = "nodes"]
fn a_quota_admits_exactly_its_number_over_all_nodes() {
    let limits = [
        ("ten", "quota: 10/month, per: key"),
        ("hundreds", "quota: 300/month, per: consumer"),
        ("thousands", "quota: 5000/month, per: [key, route]"),
    ];
    let (cluster, witness, key) = three(&limits);
    for (name, quota) in [("ten", 10), ("hundreds", 300), ("thousands", 5_000)] {
        witness.forget();
        let crowd = witness.crowd(clients(&cluster, 2), &call(name, &key));
        wait_until_admitted(&witness, quota);
        crowd.wait_until_refused(20);
        let answers = crowd.stop();
        assert_eq!(witness.admitted(), quota, "{name}: {answers:?}");
        assert_eq!(answers.get(&200), Some(&quota), "{name}: {answers:?}");
        let refused = witness.send(&cluster.node(1).client(), call(name, &key));
        refused.problem(429, "rate-limited");
        assert!(refused.header("retry-after").is_some_and(|seconds| seconds.parse::<u64>().unwrap() >= 1), "{refused}");
        assert!(refused.header("ratelimit-policy").is_some_and(|policy| policy.contains(name)), "{refused}");
    }
    let usage = cluster.ctl().json(["limits", "usage", "hundreds", "--subject", "acme"]);
    assert_eq!((number(&usage, "available"), number(&usage, "limit_value")), (0, 300), "{usage}");
}

#[test]
fn a_quota_that_is_used_up_stays_used_up_when_all_nodes_are_killed() {
    let (mut cluster, witness, key) = three(&[("plan", "quota: 50/month, per: key")]);
    let crowd = witness.crowd(clients(&cluster, 1), &call("plan", &key));
    wait_until_admitted(&witness, 50);
    crowd.wait_until_refused(5);
    crowd.stop();
    assert_eq!(witness.admitted(), 50);
    for place in 1..=3 {
        cluster.node_mut(place).kill();
    }
    for place in 1..=3 {
        cluster.node_mut(place).run();
    }
    for place in 1..=3 {
        cluster.node_mut(place).wait_ready();
    }
    let crowd = witness.crowd(clients(&cluster, 1), &call("plan", &key));
    crowd.wait_until_refused(20);
    crowd.stop();
    assert_eq!(witness.admitted(), 50);
}

#[test]
#[ignore = "nodes"]
fn a_killed_node_loses_at_most_the_tokens_it_held() {
    // The usage lists what a dead node holds for only one lease.
    let cluster = Cluster::start_changed(3, |node| node.environment.push((PATIENT.0, PATIENT.1.to_owned())));
    let (mut cluster, witness, key) = with_limits(cluster, &[("plan", "quota: 2000/month, per: key")]);
    let leader = cluster.leader();
    let dead = leader % 3 + 1;
    let id = cluster.id(&cluster.node(dead).name);
    let crowd = witness.crowd(clients(&cluster, 1), &call("plan", &key));
    wait_until_admitted(&witness, 600);
    // A request in flight could be reported as used, and yet never reach the witness.
    drop(crowd);
    cluster.node_mut(dead).kill();
    let living = clients(&cluster, 1).into_iter().enumerate().filter(|(place, _)| place + 1 != dead);
    let crowd = witness.crowd(living.map(|(_, client)| client).collect(), &call("plan", &key));
    let mut held = 0_u64;
    // Unspent tokens that a surviving node returns become available to the others a few seconds later.
    eventually("the quota is used up, except for the dead node's tokens", || {
        // Its last request for tokens may be granted after its death.
        let usage = cluster.ctl_at(leader).json_soon(&["limits", "usage", "plan", "--subject", key_id(&key)]);
        let listed = list(&usage, "outstanding").iter().find(|it| it["node"] == id);
        held = held.max(listed.map_or(0, |it| number(it, "amount")));
        let admitted = witness.admitted();
        if admitted + held >= 2_000 { Ok(()) } else { Err(format!("{admitted} admitted and {held} held")) }
    });
    crowd.wait_until_refused(50);
    let answers = crowd.stop();
    let admitted = witness.admitted();
    assert!(admitted <= 2_000, "{admitted}: {answers:?}");
}

#[test]
#[ignore = "nodes"]
fn a_rate_is_never_exceeded_while_nodes_are_killed_and_paused() {
    let limits = [
        ("slow", "rate: 50/s, burst: 20, per: key"),
        ("middle", "rate: 500/s, burst: 100, per: key"),
        ("fast", "rate: 5000/s, burst: 1000, per: key"),
    ];
    let (mut cluster, witness, key) = three(&limits);
    for (name, rate, burst) in [("slow", 50, 20), ("middle", 500, 100), ("fast", 5_000, 1_000)] {
        witness.forget();
        let crowd = witness.crowd(clients(&cluster, 2), &call(name, &key));
        let goes_on = |more: u64| {
            let before = witness.admitted();
            eventually(&format!("{name}: {more} more"), || {
                let now = witness.admitted() - before;
                if now >= more { Ok(()) } else { Err(format!("{now} more; answers: {:?}", crowd.answers())) }
            });
        };
        goes_on(rate.min(300));
        let follower = cluster.leader() % 3 + 1;
        cluster.node_mut(follower).process.as_mut().unwrap().signal(Signal::STOP);
        goes_on(rate.min(300) / 2);
        cluster.node_mut(follower).process.as_mut().unwrap().signal(Signal::CONT);
        goes_on(rate.min(300));
        let leader = cluster.leader();
        cluster.node_mut(leader).process.as_mut().unwrap().signal(Signal::STOP);
        goes_on(rate.min(300) / 2);
        cluster.node_mut(leader).process.as_mut().unwrap().signal(Signal::CONT);
        goes_on(rate.min(300));
        let leader = cluster.leader();
        cluster.node_mut(leader).kill();
        goes_on(rate.min(300));
        let answers = crowd.stop();
        witness.never_above(burst, rate);
        eprintln!("{name}: {answers:?}");
        cluster.node_mut(leader).run();
        cluster.node_mut(leader).wait_ready();
    }
}

#[test]
#[ignore = "nodes"]
fn many_infrequent_callers_cost_few_log_entries_and_a_bursting_caller_is_still_limited() {
    const CALLERS: u64 = 1_000;
    let limit = "rate: 50/s, burst: 60, per: 'header:x-caller', max_subjects: 10000";
    let (mut cluster, witness, key) = three(&[("tail", limit)]);
    // The first round must leave a share of each bucket on each node. If a request timed out after the default 250 ms,
    // its log entry could be written during the measured rounds.
    cluster.ctl().apply("defaults: { allowance_wait: 10s }");
    let of = |caller: u64| call("tail", &key).header("x-caller", &caller.to_string());
    let everybody_calls_every_node = || {
        std::thread::scope(|scope| {
            for client in clients(&cluster, 1) {
                let (witness, of) = (&witness, &of);
                scope.spawn(move || {
                    for caller in 0..CALLERS {
                        let answer = witness.send(&client, of(caller));
                        // A machine that is busy with other tests may not answer a first request in time.
                        assert!(matches!(answer.status, 200 | 503), "{answer}");
                    }
                });
            }
        });
    };
    let entries = || list(&cluster.status(), "nodes").iter().map(|node| number(node, "applied")).max().unwrap();
    everybody_calls_every_node();
    let before = entries();
    everybody_calls_every_node();
    everybody_calls_every_node();
    let written = entries() - before;
    assert!(written <= CALLERS * 6 / 50, "{written} log entries for {} requests", CALLERS * 6);

    // One caller floods all nodes, each of which holds a share of its bucket, and the leader is killed.
    witness.forget();
    let crowd = witness.crowd(clients(&cluster, 2), &of(0));
    let goes_on = |more: u64| {
        let before = witness.admitted();
        eventually(&format!("{more} more"), || {
            let now = witness.admitted() - before;
            if now >= more { Ok(()) } else { Err(format!("{now} more; answers: {:?}", crowd.answers())) }
        });
    };
    goes_on(150);
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    goes_on(150);
    crowd.stop();
    witness.never_above(60, 50);
}

#[test]
fn a_changed_quota_takes_effect_and_spent_tokens_still_count() {
    let (cluster, witness, key) = three(&[("plan", "quota: 100/month, per: key")]);
    let crowd = witness.crowd(clients(&cluster, 1), &call("plan", &key));
    wait_until_admitted(&witness, 100);
    crowd.wait_until_refused(5);
    assert_eq!(witness.admitted(), 100);
    // Raise the quota while the nodes reject requests from cached denials. The change must invalidate those denials.
    cluster.ctl().apply("limits: { plan: { quota: 150/month, per: key } }");
    eventually(
        "the raised quota is used up",
        || if witness.admitted() == 150 { Ok(()) } else { Err(witness.admitted()) },
    );
    cluster.ctl().apply("limits: { plan: { quota: 120/month, per: key } }");
    crowd.wait_until_refused(20);
    crowd.stop();
    assert_eq!(witness.admitted(), 150);
}

/// `qk_<id>_<secret>`.
fn key_id(key: &str) -> &str {
    key.split('_').nth(1).unwrap()
}
