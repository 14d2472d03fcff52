//! Listeners on real nodes: what `apply`, `listeners status` and `explain` report, and restarts and rollbacks.

use std::net::TcpListener;
use tests::{
    Client, Cluster,
    client::get,
    eventually,
    free_port::free_port,
    json::{json, list, text},
};

fn file(port: u16) -> String {
    format!(
        "listeners: {{ side: {{ port: {port} }} }}
routes:
  own: {{ paths: [/], respond: {{ body: own }}, authenticate: [none] }}
  side: {{ listeners: [side], paths: [/], respond: {{ body: side }}, authenticate: [none] }}"
    )
}

#[test]
#[ignore = "nodes"]
fn a_listener_is_reported_as_open_only_if_every_node_has_opened_it() {
    let mut cluster = Cluster::start_changed(3, |node| {
        node.environment.push(("QUORATE_GATEWAY_LISTENERS_BIND", format!("127.0.0.{}", &node.name[1..])));
    });
    let (ctl, port) = (cluster.ctl(), free_port());
    let states = || {
        let status = &ctl.json(["listeners", "status"])[0];
        let nodes = list(status, "nodes").iter().map(|node| text(node, "state").to_owned());
        (status["open"] == true, Vec::from_iter(nodes).join(" "))
    };
    let becomes = |open: bool, nodes: &str| {
        eventually(nodes, || Some(states()).filter(|it| *it == (open, nodes.to_owned())).ok_or_else(|| states().1));
    };
    let body_at = |node: u8| Client::new(&format!("127.0.0.{node}:{port}")).send(get("/")).text();

    let other = TcpListener::bind(("127.0.0.2", port)).unwrap();
    let applied = ctl.run_file("apply", &file(port), &[]).to_string();
    assert!(applied.contains("on n2, the listener side is closed: cannot listen on"), "{applied}");
    assert_eq!(states(), (false, "open failed open".to_owned()));
    assert_eq!([body_at(1), cluster.node(2).client().send(get("/")).text()], ["side", "own"]);
    drop(other);
    becomes(true, "open open open");
    assert_eq!(body_at(2), "side");

    cluster.node_mut(2).kill();
    becomes(false, "open unreachable open");
    cluster.node_mut(2).run();
    cluster.node_mut(2).wait_ready();
    assert_eq!(body_at(2), "side");
}

#[test]
fn listeners_are_explained_exported_and_rolled_back() {
    let (cluster, port) = (Cluster::start(1), free_port());
    let (ctl, client) = (cluster.ctl(), Client::new(&format!("127.0.0.1:{port}")));
    ctl.apply(&file(port));
    assert_eq!(ctl.json(["explain", "GET", "/"])["route"], "own");
    assert_eq!(ctl.json(["explain", "--listener", "side", "GET", "/"])["route"], "side");
    let says = |ran: tests::ctl::Ran, words: &str| assert!(ran.to_string().contains(words), "{ran}");
    says(ctl.run(["explain", "--listener", "sdie", "GET", "/"]), "there is no listener \"sdie\"");
    says(ctl.run(["listeners", "delete", "side", "--yes"]), "routes.side.listeners[0]");
    let case = "cases: [{ url: /, listener: side, expect: allow }]";
    says(ctl.run_with_input(["policies", "test", "-f", "-"], case), "1 ");
    assert_eq!(ctl.apply(&ctl.run(["export"]).stdout)["changes"], json!([]));

    let guarded = "routes: { keyed: { listeners: [side], paths: ['/a/{b}'], respond: { body: a }, policies: off },
      wide: { paths: ['/a/b'], respond: { body: b }, authenticate: [none] } }";
    ctl.apply(guarded);
    let widened = guarded.replace("wide: {", "wide: { listeners: [default, side],");
    says(ctl.run_file("diff", &widened, &[]), "on the listener side move from keyed to the open route wide");

    let moved = ctl.apply(&file(free_port()));
    assert!(client.connect().is_err());
    ctl.json(["rollback", &moved["revision"].to_string(), "--yes"]);
    assert_eq!(client.send(get("/")).text(), "side");
}
