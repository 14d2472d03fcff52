//! Places through kills, partitions and elections.

use super::{Rig, route};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use tests::{Cluster, cluster::PATIENT, eventually, occupancy::OpenRequest, partition::Links};

/// Clients on every node that compete for the places until this is dropped.
struct Competitors {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Competitors {
    fn start(rig: &Rig, name: &str, each: usize) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let nodes = rig.cluster.nodes.iter().flat_map(|node| std::iter::repeat_n(node, each));
        let threads = nodes.map(|node| {
            let (client, call, is_over) = (node.client(), rig.get(name, "slow"), Arc::clone(&is_over));
            thread::spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    // Any outcome is valid during a fault. Without a pause, a node would never give up its part.
                    let _ = client.try_send(call.clone());
                    thread::sleep(Duration::from_millis(50));
                }
            })
        });
        Self { threads: threads.collect(), is_over }
    }
}

impl Drop for Competitors {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::SeqCst);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn with_links() -> (Rig, Links) {
    let links = Links::default();
    (Rig::new(Cluster::start_changed(3, |node| links.attach(node))), links)
}

fn wait_until_closed(streams: &[OpenRequest]) {
    eventually("the node aborts its streams", || match streams.iter().filter(|stream| stream.is_open()).count() {
        0 => Ok(()),
        open => Err(format!("{open} are open")),
    });
}

#[test]
#[ignore = "nodes"]
fn the_upstream_never_sees_more_than_the_limit_through_a_kill_and_a_partition() {
    const PLACES: usize = 4;
    let (mut rig, links) = with_links();
    rig.limit("gpus", &format!("in_flight: {PLACES}, per: route"));
    let competitors = Competitors::start(&rig, "gpus", 2);

    // The leader is cut off while it relays streams. A follower gets all places only after they have ended.
    let leader = rig.cluster.leader();
    let lost = rig.streams("gpus", [leader; 2]);
    links.cut(rig.cluster.node(leader));
    let survivor = leader % 3 + 1;
    let mut taken_over = rig.streams("gpus", [survivor; PLACES]);
    wait_until_closed(&lost);
    links.heal();
    rig.cluster.node_mut(leader).wait_ready();

    taken_over.truncate(2);
    rig.cluster.node_mut(survivor).kill();
    let taken_back = rig.streams("gpus", [leader; PLACES]);
    rig.cluster.node_mut(survivor).run();
    rig.cluster.node_mut(survivor).wait_ready();
    drop((taken_back, competitors));
    assert_eq!(rig.upstream.take_peak("gpus"), PLACES);
    rig.assert_free("gpus", PLACES);

    // A process that returns before its tenancy has ended finds the places of its predecessor.
    let _lost = rig.streams("gpus", [survivor; 2]);
    rig.cluster.node_mut(survivor).kill();
    rig.cluster.node_mut(survivor).run();
    rig.cluster.node_mut(survivor).wait_ready();
    rig.assert_free("gpus", PLACES);
}

#[test]
#[ignore = "nodes"]
fn a_partitioned_node_aborts_every_request_that_holds_a_place_before_another_gets_it() {
    let (mut rig, links) = with_links();
    let holders = [
        ("keyed", "authenticate: [api_key]"),
        ("open", "authenticate: [none]"),
        ("finishing", "on_revoke: finish"),
        ("serving", "when_isolated: serve"),
    ];
    let routes = holders.map(|(name, field)| route(name, &format!("limits: [one], {field}"))).join(", ");
    rig.cluster.ctl().apply(&format!(
        "limits:
  one: {{ in_flight: 1, per: route }}
  trial: {{ in_flight: 1, per: route, mode: shadow }}
  own: {{ in_flight: 1, per: route, scope: node }}
  seven: {{ in_flight: 7, per: route }}
routes: {{ {routes}, {}, {}, {} }}",
        route("trial", "limits: [trial], authenticate: [none]"),
        route("own", "limits: [own], authenticate: [none]"),
        route("seven", "limits: [seven]"),
    ));
    let leader = rig.cluster.leader();
    let follower = leader % 3 + 1;
    let aborted: Vec<_> = holders.iter().flat_map(|(name, _)| rig.streams(name, [follower])).collect();
    let spared: Vec<_> = ["trial", "own"].iter().flat_map(|name| rig.streams(name, [follower])).collect();
    links.cut(rig.cluster.node(follower));
    let taken_over = thread::scope(|scope| {
        holders
            .map(|(name, _)| (name, &rig))
            .map(|(name, rig)| scope.spawn(move || rig.streams(name, [leader])))
            .map(|thread| thread.join().unwrap())
    });
    wait_until_closed(&aborted);
    assert_eq!(holders.map(|(name, _)| rig.upstream.take_peak(name)), [1; 4]);
    assert!(spared.iter().all(OpenRequest::is_open), "a shadow limit or a node's own limit has aborted a request");
    rig.send(follower, "serving", "length").problem(503, "limit-unavailable");
    drop(taken_over);

    // On an operator's order, the node admits its part of the places, and at least one request.
    let ordered = rig.cluster.node(follower).quorate("serve-isolated", &["--for", "1h"]);
    assert_eq!(ordered.code, 0, "{ordered}");
    for (name, part) in [("seven", 2), ("keyed", 1)] {
        for _ in 0..2 {
            let _streams = rig.streams(name, vec![follower; part]);
            rig.send(follower, name, "length").problem(429, "rate-limited");
        }
    }
    links.heal();
    // The order lasts until the node has a lease.
    rig.cluster.node_mut(follower).wait_ready();
    rig.assert_free("seven", 7);
    rig.assert_free("keyed", 1);
}

#[test]
#[ignore = "nodes"]
fn a_restarted_node_is_ready_only_once_it_can_get_places() {
    let mut rig = Rig::new(Cluster::start_with(1, &[PATIENT]));
    // The wait is much shorter than the lease of the previous process.
    rig.cluster.ctl().apply("defaults: { allowance_wait: 6s }");
    rig.limit("again", "in_flight: 2, per: consumer");
    rig.send(1, "again", "length").ok();
    for probe in ["/readyz", "/serving"] {
        assert_eq!(rig.cluster.node_mut(1).stop(), Some(0));
        rig.cluster.node_mut(1).run();
        eventually(probe, || {
            let answer = rig.cluster.node(1).ops().try_send(tests::client::get(probe))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
        rig.send(1, "again", "length").ok();
    }
}

#[test]
#[ignore = "nodes"]
fn streams_survive_an_election_and_keep_their_places() {
    let mut rig = Rig::new(Cluster::start_with(3, &[PATIENT]));
    rig.limit("kept", "in_flight: 2, per: consumer");
    let leader = rig.cluster.leader();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let mut streams = rig.streams("kept", followers);
    rig.cluster.node_mut(leader).kill();
    // This write returns once a new leader has waited for the lease of the old one.
    rig.cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    rig.assert_full("kept");
    assert!(streams.iter().all(OpenRequest::is_open));
    streams.pop();
    streams.extend(rig.streams("kept", [followers[0]]));
    rig.assert_full("kept");
    drop(streams);
    rig.assert_free("kept", 2);
}
