//! Delays, parameters and default limits beside `explain`, enforced rules and a graceful stop.

use rustix::process::Signal;
use tests::{Cluster, client::get, eventually, json::text};

const FILE: &str = "
defaults: { limits: [paced] }
limits: { paced: { rate: 2/min, burst: 1, per: 'query:t', max_subjects: 10, delay_max: 50s } }
routes: { a: { paths: [/a], authenticate: [none], respond: { body: a } } }";

#[test]
fn explain_reads_a_counted_parameter_and_names_a_delay() {
    let cluster = Cluster::start(1);
    cluster.ctl().apply(FILE);
    let explain = |url: &str| {
        let explained: tests::json::Value = cluster.ctl().run_json(["explain", "GET", url]).stdout.parse().unwrap();
        (explained["allowed"] == true, text(&explained, "reason").contains("paced delays it"))
    };
    cluster.node(1).client().send(get("/a?t=1")).ok();
    eventually("the delay is named", || (explain("/a?t=1") == (true, true)).then_some(()).ok_or_else(String::new));
    assert_eq!([explain("/a?t=2"), explain("/a?t=1&t=2")], [(true, false), (false, false)]);
}

#[test]
fn an_edit_of_the_defaults_cannot_leave_a_route_against_an_enforced_rule() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(FILE);
    let rule = "@id(\"limited\") forbid(principal, action, resource is Route) when { resource.limits.isEmpty() };";
    assert_eq!(ctl.run_with_input("cluster settings set --enforce-rules -".split(' '), rule).code, 0);
    let refused = ctl.run_file("apply", "defaults: { response_timeout: 9s }", &[]);
    assert!(refused.code == 1 && refused.to_string().contains("violates the rule limited"), "{refused}");
    ctl.apply("defaults: { response_timeout: 9s, limits: [paced] }");
}

#[test]
#[ignore = "nodes"]
fn a_delayed_request_gets_a_response_before_its_node_stops() {
    let cluster = Cluster::start_with(1, &[("QUORATE_DRAIN_DELAY", "2s"), ("QUORATE_DRAIN_TIMEOUT", "5s")]);
    cluster.ctl().apply(&FILE.replace("max_subjects", "scope: node, max_subjects"));
    let mut connection = cluster.node(1).client().connect().unwrap();
    connection.send(get("/a")).ok();
    tests::process::signal(cluster.node(1).process.as_ref().unwrap().pid(), Signal::TERM);
    assert_eq!(connection.send(get("/a")).status, 429);
}
