//! Limits on requests in flight, on real nodes, judged by an upstream that records its own peak. This file has the
//! setup, and what callers see. Each test has a name for its limit, its route and its group at the upstream.

mod cache;
mod changes;
mod endings;
mod faults;

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
};
use tests::{
    Cluster,
    client::{Answer, Call, call, get},
    cluster::{Node, PATIENT},
    eventually,
    json::{Value, list, number, text},
    occupancy::{LARGE_BYTES, Occupancy, OpenRequest},
};

/// A cluster with the upstream `up`, and a key of the consumer `acme`.
struct Rig {
    cluster: Cluster,
    upstream: Occupancy,
    key: String,
}

impl Rig {
    fn new(cluster: Cluster) -> Self {
        let upstream = Occupancy::start(Ipv4Addr::LOCALHOST.into());
        cluster.ctl().apply(&format!(
            "upstreams: {{ up: {{ targets: ['{}'], idle_timeout: 10min }} }}\nconsumers: {{ acme: {{}} }}",
            upstream.url()
        ));
        let key = cluster.ctl().key("acme");
        Self { cluster, upstream, key }
    }

    /// Three nodes that keep their leases on a busy machine. Tests that overlap in time share them.
    fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Rig>> = Mutex::new(Weak::new());
        tests::calendar::avoid_midnight();
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let rig = shared.upgrade().unwrap_or_else(|| Arc::new(Self::new(Cluster::start_with(3, &[PATIENT]))));
        *shared = Arc::downgrade(&rig);
        rig
    }

    /// Applies a limit with these fields, and a route that has only this limit.
    fn limit(&self, name: &str, fields: &str) -> Value {
        let route = route(name, &format!("limits: [{name}]"));
        self.cluster.ctl().apply(&format!("limits: {{ {name}: {{ {fields} }} }}\nroutes: {{ {route} }}"))
    }

    /// The positions of the running nodes.
    fn nodes(&self) -> Vec<usize> {
        (1..=self.cluster.nodes.len()).filter(|node| self.cluster.node(*node).process.is_some()).collect()
    }

    fn get(&self, name: &str, kind: &str) -> Call {
        get(&format!("/{name}/{kind}")).key(&self.key)
    }

    fn send(&self, node: usize, name: &str, kind: &str) -> Answer {
        self.cluster.node(node).client().send(self.get(name, kind))
    }

    fn try_stream(&self, node: usize, name: &str) -> Result<OpenRequest, String> {
        let key = format!("x-api-key: {}\r\n", self.key);
        OpenRequest::send(&self.cluster.node(node).gateway, &format!("/{name}/stream"), &key)?.admitted()
    }

    /// Opens a stream on each of these nodes, as soon as a place is free.
    fn streams(&self, name: &str, nodes: impl IntoIterator<Item = usize>) -> Vec<OpenRequest> {
        let open = |node| eventually(&format!("{name} has a place on node {node}"), || self.try_stream(node, name));
        nodes.into_iter().map(open).collect()
    }

    fn wait_for_running(&self, name: &str, count: usize) {
        eventually(&format!("the upstream has {count} requests of {name}"), || match self.upstream.running(name) {
            running if running == count => Ok(()),
            running => Err(running),
        });
    }

    /// Every running node rejects a further request.
    fn assert_full(&self, name: &str) {
        for node in self.nodes() {
            self.send(node, name, "length").problem(429, "rate-limited");
        }
    }

    /// Each node in turn can use all places, and the upstream has seen no more than that since the last check.
    fn assert_free(&self, name: &str, places: usize) {
        self.wait_for_running(name, 0);
        for node in self.nodes() {
            // A node that loses its lease on a busy machine aborts its streams, and the round starts again.
            eventually(&format!("node {node} gets all {places} places of {name}"), || {
                let streams = (0..places).map(|_| self.try_stream(node, name)).collect::<Result<Vec<_>, _>>()?;
                let further: Vec<_> = self.nodes().into_iter().map(|other| self.try_stream(other, name)).collect();
                let peak = self.upstream.take_peak(name);
                assert!(peak <= places, "the upstream had {peak} requests of {name} at once, above {places}");
                let is_full = further.iter().all(|stream| stream.as_ref().is_err_and(|head| head.starts_with("429")));
                if is_full && streams.iter().all(OpenRequest::is_open) { Ok(()) } else { Err(format!("{further:?}")) }
            });
        }
        self.wait_for_running(name, 0);
        self.upstream.take_peak(name);
    }

    /// Waits for a line in a node's access log.
    fn wait_for_line(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let mut lines = self.cluster.nodes.iter().flat_map(Node::access_log);
            lines.find(&is_wanted).ok_or("no line of the access logs has it")
        })
    }
}

/// A route to `up` for the paths below `/name/`, with further fields.
fn route(name: &str, fields: &str) -> String {
    format!("{name}: {{ paths: ['/{name}/{{*rest}}'], upstream: up, policies: off, {fields} }}")
}

#[test]
fn a_request_without_a_place_gets_429_with_the_limits_headers() {
    let rig = Rig::shared();
    rig.limit("told", "in_flight: 2, per: key");
    let policy = Some(r#""told";q=2;qu="concurrent-requests""#);
    assert_eq!(rig.send(1, "told", "length").ok().header("ratelimit-policy"), policy);
    let _streams = rig.streams("told", [1, 1]);
    // The first node knows by itself that all places are in use. The second has to ask.
    for node in [1, 2] {
        let rejected = rig.send(node, "told", "length");
        rejected.problem(429, "rate-limited");
        assert_eq!([rejected.header("retry-after"), rejected.header("ratelimit-policy")], [Some("1"), policy]);
        assert_eq!(rejected.header("ratelimit"), Some(r#""told";r=0;t=1"#));
        let id = rejected.header("x-request-id").unwrap();
        let line = rig.wait_for_line("the rejection is logged", |line| line["request_id"] == id);
        assert_eq!([text(&line, "reason"), text(&line, "limit")], ["no-place", "told"]);
    }
    let other = rig.cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    rig.cluster.node(2).client().send(get("/told/length").key(text(&other, "key"))).ok();
}

#[test]
#[ignore = "nodes"]
fn the_place_of_a_client_that_leaves_is_free_only_once_the_upstream_has_lost_its_request() {
    let rig = Rig::new(Cluster::start_with(1, &[PATIENT, ("QUORATE_GATEWAY_WORKERS", "8")]));
    rig.limit("left", "in_flight: 1, per: route");
    thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| {
                while rig.upstream.arrived("left") < 500 {
                    drop(rig.try_stream(1, "left"));
                }
            });
        }
    });
    assert_eq!(rig.upstream.take_peak("left"), 1);
}

#[test]
#[ignore = "nodes"]
fn a_caller_that_sends_one_request_after_another_is_never_rejected() {
    let rig = Rig::shared();
    rig.limit("single", "in_flight: 1, per: consumer");
    let kinds = [
        ("GET", "length", 200, 4),
        ("GET", "chunked", 200, 5),
        ("GET", "empty", 204, 0),
        ("HEAD", "length", 200, 0),
        ("GET", "large", 200, LARGE_BYTES),
    ];
    let clients = rig.cluster.nodes.iter().flat_map(|node| [node.client(), node.client().http2()]);
    let mut connections: Vec<_> = clients.map(|client| client.connect().unwrap()).collect();
    for (method, kind, status, length) in kinds {
        // Each version is followed by the same connection, by the same node and by another node.
        for index in [0, 0, 1, 1, 0, 2, 3, 5, 4, 1, 3, 2, 4, 5] {
            let answer = connections[index].send(call(method, &format!("/single/{kind}")).key(&rig.key));
            assert_eq!((answer.status, answer.body.len()), (status, length), "{method} {kind} on connection {index}");
        }
    }
    rig.assert_free("single", 1);
}

#[test]
fn a_caller_with_as_many_loops_as_places_is_never_rejected() {
    const PLACES: usize = 4;
    let rig = Rig::shared();
    rig.limit("loops", &format!("in_flight: {PLACES}, per: consumer"));
    thread::scope(|scope| {
        for number in 0..PLACES {
            let rig = &rig;
            scope.spawn(move || {
                let mut connections = [1, 2, 3].map(|node| rig.cluster.node(node).client().connect().unwrap());
                // One loop stays on its node, and the others move in both directions.
                for step in 0..30 {
                    let kind = ["length", "slow", "chunked", "length"][(step + number) % 4];
                    connections[(step * number + number / 3 * (step / 2)) % 3].send(rig.get("loops", kind)).ok();
                }
            });
        }
    });
    rig.assert_free("loops", PLACES);
}

#[test]
fn routes_share_the_places_of_a_limit_that_counts_all_requests() {
    let rig = Rig::shared();
    let (ctl, routes) =
        (rig.cluster.ctl(), ["whole-a", "whole-b"].map(|name| route(name, "limits: [whole]")).join(", "));
    ctl.apply(&format!("limits: {{ whole: {{ in_flight: 2, per: all }} }}\nroutes: {{ {routes} }}"));
    let _streams = [rig.streams("whole-a", [1]), rig.streams("whole-b", [2])];
    rig.assert_full("whole-a");
    rig.assert_full("whole-b");
    ctl.json(["limits", "override", "whole", "--subject", "all", "--in-flight", "3"]);
    rig.send(3, "whole-a", "length").ok();
}

#[test]
fn a_request_takes_one_place_whatever_its_cost() {
    let rig = Rig::shared();
    let route = route("costly", "limits: [costly], cost: 5");
    rig.cluster.ctl().apply(&format!("limits: {{ costly: {{ in_flight: 2, per: route }} }}\nroutes: {{ {route} }}"));
    rig.assert_free("costly", 2);
}

#[test]
fn a_request_without_a_place_spends_no_tokens_and_one_without_tokens_keeps_no_place() {
    let rig = Rig::shared();
    rig.cluster.ctl().apply(&format!(
        "limits:
  mixed: {{ in_flight: 1, per: consumer }}
  mixed-rate: {{ rate: 1/day, burst: 3, per: consumer }}
  mixed-quota: {{ quota: 5/month, per: consumer }}
routes: {{ {}, {}, {} }}",
        route("mixed", "limits: [mixed-rate, mixed, mixed-quota]"),
        route("mixed-place", "limits: [mixed]"),
        route("mixed-quota", "limits: [mixed, mixed-quota]"),
    ));
    let stream = rig.streams("mixed-place", [1]);
    for _ in 0..3 {
        rig.assert_full("mixed");
    }
    drop(stream);
    for (name, nodes) in [("mixed", &[1, 2, 3][..]), ("mixed-quota", &[1, 2])] {
        nodes.iter().for_each(|node| drop(rig.streams(name, [*node])));
        rig.assert_free("mixed-place", 1);
        rig.assert_full(name);
        assert_eq!(rig.upstream.arrived(name), nodes.len() as u64);
    }
    rig.assert_free("mixed-place", 1);
}

#[test]
fn a_request_without_a_place_leaves_no_token_on_its_node() {
    let rig = Rig::shared();
    rig.cluster.ctl().apply(&format!(
        "limits: {{ scarce: {{ in_flight: 1, per: route }}, scarce-rate: {{ rate: 1/day, burst: 2, per: route }} }}
routes: {{ {} }}",
        route("scarce", "limits: [scarce, scarce-rate]"),
    ));
    let stream = rig.streams("scarce", [1]);
    rig.send(2, "scarce", "length").problem(429, "rate-limited");
    drop(stream);
    rig.wait_for_running("scarce", 0);
    rig.send(1, "scarce", "length").ok();
}

#[test]
fn a_request_takes_a_place_of_both_limits_or_of_neither() {
    let rig = Rig::shared();
    rig.cluster.ctl().apply(&format!(
        "limits: {{ wide: {{ in_flight: 3, per: consumer }}, narrow: {{ in_flight: 1, per: consumer }} }}
routes: {{ {}, {}, {} }}",
        route("both", "limits: [wide, narrow]"),
        route("wide", "limits: [wide]"),
        route("narrow", "limits: [narrow]"),
    ));
    let narrow = rig.streams("narrow", [1]);
    rig.assert_full("both");
    rig.assert_free("wide", 3);
    let wide = rig.streams("wide", [1, 2, 3]);
    drop(narrow);
    rig.assert_full("both");
    rig.assert_free("narrow", 1);
    drop(wide);
    rig.wait_for_running("wide", 0);
    assert_eq!(rig.upstream.take_peak("wide"), 3);
    let _both = rig.streams("both", [2]);
    rig.assert_full("narrow");
    rig.assert_free("wide", 2);
}

#[test]
fn a_shadow_limit_rejects_nothing_and_logs_what_it_would_reject() {
    let rig = Rig::shared();
    rig.limit("trial", "in_flight: 1, per: consumer, mode: shadow");
    let streams = [1, 2, 3, 1].map(|node| rig.try_stream(node, "trial").unwrap());
    eventually("the log names the shadow limit", || {
        assert_eq!(rig.send(1, "trial", "length").ok().header("ratelimit-policy"), None);
        let log = rig.cluster.node(1).access_log();
        let is_named = log.iter().any(|line| line["shadowed"].to_string().contains("trial"));
        is_named.then_some(()).ok_or_else(|| format!("{:?}", log.last()))
    });
    assert!(streams.iter().all(OpenRequest::is_open));
    assert_eq!(rig.upstream.take_peak("trial"), 5);
    drop(streams);
    rig.wait_for_running("trial", 0);
    rig.upstream.take_peak("trial");
    rig.limit("trial", "in_flight: 1, per: consumer");
    rig.assert_free("trial", 1);
}

#[test]
fn a_limit_with_node_scope_gives_each_node_all_its_places() {
    let rig = Rig::shared();
    rig.limit("each", "in_flight: 2, per: consumer, scope: node");
    for _ in 0..2 {
        let streams = rig.streams("each", [1, 1, 2, 2, 3, 3]);
        rig.assert_full("each");
        assert_eq!(rig.upstream.take_peak("each"), 6);
        drop(streams);
    }
}

#[test]
fn limits_usage_shows_the_places_of_each_node() {
    let rig = Rig::shared();
    rig.limit("shown", "in_flight: 3, per: consumer");
    let usage = || rig.cluster.ctl().json(["limits", "usage", "shown", "--subject", "acme"]);
    let unused = usage();
    assert_eq!((number(&unused, "available"), number(&unused, "limit_value")), (3, 3), "{unused}");
    let streams = rig.streams("shown", [1, 3, 3]);
    rig.assert_full("shown");
    let full = usage();
    let held = list(&full, "outstanding").iter().map(|node| (number(node, "node"), number(node, "amount")));
    let held: Vec<_> = held.filter(|(_, amount)| *amount > 0).collect();
    assert_eq!(held, [(rig.cluster.id("n1"), 1), (rig.cluster.id("n3"), 2)], "{full}");
    assert_eq!((number(&full, "available"), number(&full, "in_use")), (0, 3), "{full}");
    drop(streams);
    eventually("no place is in use", || Some(usage()).filter(|usage| usage["in_use"] == 0).ok_or_else(usage));
}

#[test]
#[ignore = "nodes"]
fn a_light_caller_and_a_long_stream_write_no_log_entries() {
    let rig = Rig::new(Cluster::start_with(3, &[PATIENT]));
    rig.limit("light", "in_flight: 32, per: consumer");
    let streams = rig.streams("light", [1, 2, 3]);
    let leader = rig.cluster.node(rig.cluster.leader()).ops();
    let entries = || {
        let metrics = leader.send(get("/metrics")).text();
        let value = metrics.lines().find_map(|line| line.strip_prefix("quorate_raft_last_index "));
        value.unwrap().parse::<u64>().unwrap()
    };
    let before_any = entries();
    rig.cluster.ctl().apply("consumers: { other: {} }");
    eventually("the metric follows the log", || (entries() > before_any).then_some(()).ok_or(before_any));
    // A round takes at least 2.7 s. The first may need places, and the cluster's own tasks write an entry now and then.
    let mut written = Vec::new();
    while written.last() != Some(&0) {
        assert!(written.len() < 5, "entries in each round of 90 requests: {written:?}");
        let before = entries();
        for node in (1..=3).cycle().take(90) {
            rig.send(node, "light", "slow").ok();
        }
        written.push(entries() - before);
    }
    assert!(streams.iter().all(OpenRequest::is_open));
}
