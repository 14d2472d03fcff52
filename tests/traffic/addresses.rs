//! Reported addresses on real nodes: who may report which, what they replace, and their term.

use std::collections::BTreeSet;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{Value, json},
    json_api::JsonOperator,
    upstream::Reply,
};

fn server(name: &'static str) -> Upstream {
    Upstream::with(move |_| Reply { body: name.into(), ..Reply::default() })
}

/// A cluster whose upstream `app` has the target `fallback`, and takes addresses from the operator `discovery`.
fn start(nodes: usize, fallback: &Upstream) -> (Cluster, JsonOperator) {
    let cluster = Cluster::start(nodes);
    cluster.ctl().apply(&file(fallback, "127.0.0.0/31"));
    let operator = JsonOperator::create(&cluster.ctl(), &cluster.node(1).cluster, "discovery", &["--role", "operator"]);
    (cluster, operator)
}

fn file(fallback: &Upstream, network: &str) -> String {
    format!(
        "upstreams: {{ app: {{ targets: ['{}'], addresses: {{ operator: discovery, networks: [{network}] }} }} }}
routes: {{ app: {{ paths: [/], upstream: app, authenticate: [none] }} }}",
        fallback.url()
    )
}

fn report(operator: &mut JsonOperator, follows: &Value, servers: &[&Upstream]) -> (u16, Value) {
    let addresses = Vec::from_iter(servers.iter().map(|server| server.url().replace("http://", "")));
    let upstreams = json!([{ "upstream": "app", "addresses": addresses }]);
    operator.call("addresses/report", &json!({ "follows": follows, "upstreams": upstreams }))
}

/// Waits until each node sends its requests to exactly these servers. A failure counts as its status.
fn serves(cluster: &Cluster, nodes: usize, expected: &[&str]) {
    for node in 1..=nodes {
        eventually("the servers get the requests", || {
            let answers = (0..40).map(|_| cluster.node(node).client().send(get("/")));
            let found = answers.map(|it| if it.status == 200 { it.text() } else { it.status.to_string() });
            let found = BTreeSet::from_iter(found);
            if found.iter().eq(expected) { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
}

#[test]
#[ignore = "nodes"]
fn reported_addresses_replace_the_targets_without_a_revision_until_their_term_ends() {
    let [fallback, first, second] = ["fallback", "first", "second"].map(server);
    let (cluster, mut operator) = start(3, &fallback);
    let history = cluster.ctl().json(["history"]);
    serves(&cluster, 3, &["fallback"]);
    let mut follows = json!(0);
    for (servers, expected) in
        [(vec![&first, &second], vec!["first", "second"]), (vec![], vec!["503"]), (vec![&second], vec!["second"])]
    {
        let (status, reply) = report(&mut operator, &follows, &servers);
        assert_eq!(status, 200, "{reply}");
        follows = reply["report"].clone();
        serves(&cluster, 3, &expected);
    }
    assert_eq!(cluster.ctl().json(["history"]), history);
    serves(&cluster, 3, &["fallback"]);
    assert_eq!([(); 2].map(|()| report(&mut operator, &follows, &[&first]).0), [200, 409]);
}

#[test]
fn only_the_named_operator_reports_and_only_within_the_networks() {
    let [fallback, first] = ["fallback", "first"].map(server);
    let outside = Upstream::at([127, 0, 0, 2].into(), 1, |_| Reply::default());
    let (cluster, mut operator) = start(1, &fallback);
    let mut other = JsonOperator::create(&cluster.ctl(), &cluster.node(1).cluster, "other", &["--role", "admin"]);
    assert_eq!(report(&mut other, &json!(0), &[&first]).1["skipped"], json!(["app"]));
    let (status, problem) = report(&mut operator, &json!(0), &[&first, &outside]);
    assert!(status == 422 && problem.to_string().contains("addresses.networks"), "{status} {problem}");
    serves(&cluster, 1, &["fallback"]);

    assert_eq!(report(&mut operator, &json!(0), &[&first]).0, 200);
    serves(&cluster, 1, &["first"]);
    cluster.ctl().apply(&file(&fallback, "10.0.0.0/8"));
    assert_ne!(cluster.node(1).client().send(get("/")).text(), "first");
    assert!(outside.seen().is_empty());
}

#[test]
fn an_address_that_refuses_a_connection_is_left_for_the_targets() {
    let [fallback, first] = ["fallback", "first"].map(server);
    let (cluster, mut operator) = start(1, &fallback);
    assert_eq!(report(&mut operator, &json!(0), &[&first]).0, 200);
    serves(&cluster, 1, &["first"]);
    let upstreams =
        json!([{ "upstream": "app", "addresses": [format!("127.0.0.1:{}", tests::free_port::free_port())] }]);
    eventually("the request goes to the target", || {
        // The term is renewed, so only the failure can end the set.
        assert_eq!(operator.call("addresses/report", &json!({ "follows": 0, "upstreams": upstreams })).0, 200);
        let text = cluster.node(1).client().send(get("/")).text();
        if text == "fallback" { Ok(()) } else { Err(text) }
    });
}
