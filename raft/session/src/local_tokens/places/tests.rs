//! Three nodes against the real buckets, without faults: what places cost the log, and how they follow the limit.
//! `chaos/sim` has the faults.

use crate::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings, TakenPlace},
};
use machine::{
    At, Name, State, Tick, Wall,
    allowance::{BucketId, Sharing},
    bucket::{Limit, Terms},
    limit::Rule,
};
use std::{
    sync::Arc,
    task::{Poll, Waker},
};

const SECOND_US: u64 = 1_000_000;
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: 2 * SECOND_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};

struct Cluster {
    nodes: Vec<LocalTokens>,
    state: State,
    limit: u64,
    now_us: u64,
    entries: u64,
}

fn id() -> BucketId {
    BucketId { limit: Name::new("parallel").unwrap(), subject: b"acme".as_slice().into() }
}

impl Cluster {
    fn new(limit: u64) -> Self {
        let tokens = |node| {
            let mut tokens = LocalTokens::new(node, node, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
            tokens.enforce_tenancy(0, 0);
            tokens
        };
        let nodes = (0..3).map(tokens).collect();
        let mut cluster = Self { nodes, state: State::default(), limit, now_us: 0, entries: 0 };
        cluster.set_limit(limit);
        cluster
    }

    fn set_limit(&mut self, places: u64) {
        let limit = Limit { rule: Rule::InFlight(places), generation: 1, changed: Tick(0), spent_until: Wall(0) };
        self.state.registry.limits.insert(id().limit, limit);
        self.nodes.iter_mut().for_each(|tokens| tokens.limit_changed(&id().limit, Some(&limit), self.now_us));
        self.limit = places;
    }

    /// Runs the refreshers for a while. The cluster replies at once.
    fn pass(&mut self, span_us: u64) {
        let until_us = self.now_us + span_us;
        while let Some(next_us) = self.nodes.iter().filter_map(LocalTokens::next_us).min().filter(|it| *it <= until_us)
        {
            self.now_us = next_us.max(self.now_us + 1);
            for node in 0..3 {
                let Some(acquire) = self.nodes[node].collect(self.now_us) else { continue };
                let (request, at) = (acquire.request, At { tick: Tick(self.now_us), wall: Wall(0) });
                let terms = Terms { ttl_us: 2 * SECOND_US, margin_us: 0 };
                let sharing = Sharing::at_level(machine::FEATURE_LEVEL_MAX, 3);
                let served = self.state.buckets.serve(&self.state.registry.limits, at, terms, sharing, &[acquire]);
                self.nodes[node].accept(request, &served.answers[0], self.now_us);
                served.recalls.iter().for_each(|it| self.nodes[it.node as usize].recall([it], self.now_us));
                self.entries += 1;
            }
        }
        self.now_us = self.now_us.max(until_us);
    }

    fn request(&mut self, node: usize) -> Option<TakenPlace> {
        let slot = self.nodes[node].slot(&id(), self.limit, self.now_us);
        self.nodes[node].open_places(&slot);
        if let Some(place) = slot.take_place(self.limit, self.now_us) {
            return Some(place);
        }
        let ticket = slot.wait_for_place(self.limit, self.now_us)?;
        for _ in 0..100 {
            self.pass(1_000);
            if let Poll::Ready(place) = ticket.poll(Waker::noop()) {
                return place;
            }
        }
        panic!("no result after 100 ms");
    }
}

#[test]
fn a_light_caller_and_a_long_stream_write_no_entries() {
    let mut cluster = Cluster::new(8);
    let stream = cluster.request(0).unwrap();
    for second in 0..3_600 {
        cluster.request(second % 3).unwrap();
        cluster.pass(SECOND_US);
    }
    assert_eq!(cluster.entries, 4, "one for each place");
    drop(stream);
    cluster.pass(400 * SECOND_US);
    assert!(cluster.state.buckets.places.buckets.is_empty() && cluster.nodes.iter().all(LocalTokens::is_empty));
}

#[test]
fn idle_places_go_to_the_node_that_needs_them() {
    let mut cluster = Cluster::new(32);
    for node in [0, 1, 2, 0] {
        let places: Vec<TakenPlace> = (0..32).map(|_| cluster.request(node).unwrap()).collect();
        assert!((0..3).all(|node| cluster.request(node).is_none()));
        drop(places);
        cluster.pass(3 * SECOND_US);
    }
}

#[test]
fn a_node_that_uses_every_place_rejects_without_the_cluster() {
    let mut cluster = Cluster::new(2);
    let _places = [cluster.request(0).unwrap(), cluster.request(0).unwrap()];
    let before = cluster.entries;
    assert!(cluster.request(0).is_none());
    cluster.pass(10 * SECOND_US);
    assert_eq!(cluster.entries, before);
}

#[test]
fn a_lowered_limit_admits_nothing_until_the_count_is_below_it() {
    let mut cluster = Cluster::new(6);
    let mut places: Vec<TakenPlace> = (0..6).map(|number| cluster.request(number % 3).unwrap()).collect();
    cluster.set_limit(3);
    for _ in 0..3 {
        places.pop();
        assert!((0..3).all(|node| cluster.request(node).is_none()), "{} are in use", places.len());
    }
    places.pop();
    places.extend(cluster.request(1));
    assert_eq!(places.len(), 3);
    cluster.set_limit(4);
    assert!(cluster.request(2).is_some());
}

#[test]
fn a_node_that_stops_returns_its_idle_places() {
    let mut cluster = Cluster::new(4);
    let (_kept, _) = (cluster.request(0).unwrap(), cluster.request(0).map(drop));
    let acquire = cluster.nodes[0].close_all(cluster.now_us).unwrap();
    let (request, sharing) = (acquire.request, Sharing::at_level(machine::FEATURE_LEVEL_MAX, 3));
    let State { buckets, registry, .. } = &mut cluster.state;
    let served = buckets.serve(&registry.limits, At::default(), Terms::default(), sharing, &[acquire]);
    assert_eq!(buckets.peek_places(At::default(), &id()).held(), 1);
    cluster.nodes[0].accept(request, &served.answers[0], cluster.now_us);
    assert!(cluster.nodes[0].close_all(cluster.now_us).is_none());
}
