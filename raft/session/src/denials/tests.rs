//! Three nodes, the real buckets and the review, with one subject of one quota. Messages take time, and none is lost.

use super::*;
use crate::{
    lease::Lease,
    local_tokens::{LocalTokens, NO_RETRY_US, RefreshSettings, Reservation, Slot, TokenResult, reserve},
};
use machine::{
    FEATURE_LEVEL_MAX, Name, State, Tick,
    allowance::Sharing,
    bucket::{Limit, Terms},
    limit::{Quota, Rule, Window},
};
use proptest::{prelude::*, test_runner::TestRunner};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;
const MINUTE_US: u64 = 60 * SECOND_US;
const LEASE_US: u64 = 2 * SECOND_US;
const AMOUNT: u64 = 100;
/// At this level the buckets take an overrun from its charge. Later it reaches them through the book, which is not here.
const CHARGING_LEVEL: u32 = 17;
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: LEASE_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};

/// Calls that arrive together, the pause after them, whether all running calls end, and whether they cost only 1.
type DrawnCalls = (Vec<(usize, u64)>, u64, bool, bool);

struct ThreeNodes {
    nodes: Vec<LocalTokens>,
    state: State,
    review: DenialReview,
    now_us: u64,
    /// How long a message takes.
    delay_us: u64,
    paused: Option<usize>,
    entries: u64,
}

fn id() -> BucketId {
    BucketId { limit: Name::new("plan").unwrap(), subject: b"anna".as_slice().into() }
}

impl ThreeNodes {
    fn at(now_us: u64) -> Self {
        let (mut state, rule) = (State::default(), Rule::Quota(Quota { amount: AMOUNT, window: Window::Minute }));
        state.registry.feature_level = FEATURE_LEVEL_MAX;
        state.registry.limits.insert(id().limit, Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) });
        let tokens = |node| {
            let mut tokens = LocalTokens::new(node, 1, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
            tokens.enforce_limits(&state.registry.limits, 0, now_us);
            tokens
        };
        let (nodes, review) = ((1..=3).map(tokens).collect(), DenialReview::new(LEASE_US));
        Self { nodes, state, review, now_us, delay_us: 1_000, paused: None, entries: 0 }
    }

    /// One round trip, with one entry for all nodes that have a request.
    fn exchange(&mut self) {
        let running = self.nodes.iter_mut().enumerate().filter(|(node, _)| self.paused != Some(*node));
        let acquires = &Vec::from_iter(running.filter_map(|(_, tokens)| tokens.collect(self.now_us)));
        self.now_us += self.delay_us;
        if acquires.is_empty() {
            return;
        }
        let at = At { tick: Tick(self.now_us), wall: Wall(self.now_us / 1_000) };
        let (limits, terms) = (&self.state.registry, Terms { ttl_us: LEASE_US, margin_us: 1_000 });
        let mut served =
            self.state.buckets.serve(limits, at, terms, Sharing::at_level(limits.feature_level, 3), acquires);
        let entry = ReviewedEntry { acquires, at, limits, buckets: &self.state.buckets, is_gone: &|_, _| false };
        let recalls = self.review.review(&entry, &mut served.answers, self.now_us);
        (self.now_us, self.entries) = (self.now_us + self.delay_us, self.entries + 1);
        for (node, tokens) in (1..).zip(&mut self.nodes) {
            tokens.recall(served.recalls.iter().filter(|it| it.node == node), self.now_us);
            tokens
                .recall_allowances(&Vec::from_iter(recalls.iter().filter(|it| it.node == node).cloned()), self.now_us);
            for (acquire, answer) in acquires.iter().zip(&served.answers).filter(|(it, _)| it.node == node) {
                assert!(tokens.accept(acquire.request, answer, self.now_us));
            }
        }
    }

    fn pass(&mut self, span_us: u64) {
        let until_us = self.now_us + span_us;
        while self.now_us < until_us {
            self.exchange();
            self.now_us = self.nodes.iter().filter_map(LocalTokens::next_us).fold(until_us, u64::min).max(self.now_us);
        }
    }

    fn wait(&mut self, node: usize, cost: u64) -> [(Arc<Slot>, u64); 1] {
        let parts = [(self.nodes[node].slot(&id(), AMOUNT, self.now_us), cost)];
        self.nodes[node].wait(&parts);
        parts
    }

    /// Decides calls that arrive at once, each with its node and cost. A rejected call has the wait that it is told.
    fn together(&mut self, calls: &[(usize, u64)]) -> Vec<Result<Reservation, u64>> {
        let mut calls = Vec::from_iter(calls.iter().map(|(node, cost)| (*node, self.wait(*node, *cost), None)));
        let until_us = self.now_us + LEASE_US;
        loop {
            for (node, parts, result) in calls.iter_mut().filter(|(.., result)| result.is_none()) {
                *result = match reserve(parts, self.now_us) {
                    Ok(mut reserved) => reserved.pop().map(Ok),
                    Err(TokenResult::Refused { retry_us }) => Some(Err(retry_us)),
                    Err(_) => continue,
                };
                self.nodes[*node].done_waiting(parts);
            }
            if calls.iter().all(|(.., result)| result.is_some()) {
                return calls.into_iter().filter_map(|(.., result)| result).collect();
            }
            assert!(self.now_us < until_us, "a call is not decided: {:?}", self.state.buckets.buckets);
            self.exchange();
        }
    }

    fn begin(&mut self, node: usize, cost: u64) -> Result<Reservation, u64> {
        self.together(&[(node, cost)]).remove(0)
    }

    fn call(&mut self, node: usize, cost: u64) -> Result<(), u64> {
        self.begin(node, cost)?.settle(cost, self.now_us);
        Ok(())
    }
}

#[test]
fn a_call_is_rejected_only_if_it_does_not_fit() {
    let calls = prop::collection::vec((0..3_usize, prop::sample::select(&[1_u64, 1, 2, 7, 7, 40, 90, 101][..])), 1..4);
    let pause = prop::sample::select(&[0, 0, 0, 60_000, 1_400_000][..]);
    let steps = prop::collection::vec((calls, pause, any::<bool>(), any::<bool>()), 1..25);
    let check = |steps: Vec<DrawnCalls>| {
        let (mut cluster, mut gone, mut running, mut rejected_us) = (ThreeNodes::at(MINUTE_US), 0, Vec::new(), [0; 3]);
        for (calls, pause_us, ends, is_cheap) in steps {
            let results = cluster.together(&calls);
            gone += results.iter().flatten().map(Reservation::tokens).sum::<u64>();
            prop_assert!(gone <= AMOUNT);
            for ((node, cost), result) in calls.into_iter().zip(results) {
                match result {
                    Ok(reservation) => running.push((node, reservation)),
                    Err(retry_us) => {
                        prop_assert!(gone + cost > AMOUNT, "{cost} is rejected after {gone}");
                        prop_assert_eq!(retry_us == NO_RETRY_US, cost > AMOUNT);
                        rejected_us[node] = cluster.now_us;
                    }
                }
            }
            for (node, reservation) in running.extract_if(.., |_| ends) {
                let (tokens, cost) = (reservation.tokens(), if is_cheap { 1 } else { reservation.tokens() });
                reservation.settle(cost, cluster.now_us);
                gone -= tokens - cost;
                // Another node that has rejected a call learns of returned tokens within half a second.
                for other in (0..3).filter(|other| *other != node && cost < tokens) {
                    cluster.pass((rejected_us[other] + SECOND_US / 2).saturating_sub(cluster.now_us));
                }
            }
            cluster.pass(pause_us);
        }
        Ok(())
    };
    TestRunner::deterministic().run(&steps, check).unwrap();
}

#[test]
fn a_minute_serves_its_whole_quota_wherever_the_caller_begins() {
    let begins_ms = (0..57_000).step_by(9_000).chain((57_000..60_000).step_by(130));
    for (begin_ms, stay) in begins_ms.flat_map(|ms| [(ms, 1), (ms, 10)]) {
        let (mut cluster, mut served) = (ThreeNodes::at(begin_ms * 1_000), [0; 2]);
        for sent in 0.. {
            let result = cluster.call(sent / stay % 3, 1);
            let minute = cluster.now_us / MINUTE_US;
            let Err(retry_us) = result else {
                served[usize::from(minute > 0)] += 1;
                continue;
            };
            assert_eq!(served[usize::from(minute > 0)], AMOUNT, "from {begin_ms} ms, {stay} at a time");
            assert_eq!((cluster.now_us + retry_us) / SECOND_US, (minute + 1) * 60);
            if minute > 0 {
                break;
            }
            cluster.pass(retry_us);
        }
    }
}

#[test]
fn a_flood_on_a_spent_quota_writes_one_entry_for_each_node() {
    let mut cluster = ThreeNodes::at(0);
    cluster.call(0, AMOUNT - 10).unwrap();
    cluster.pass(LEASE_US);
    cluster.entries = 0;
    let slots = Vec::from_iter(cluster.nodes.iter_mut().map(|it| it.slot(&id(), AMOUNT, cluster.now_us)));
    for (sent, cost) in (11..200).rev().enumerate() {
        assert!(cluster.call(sent % 3, cost).unwrap_err() > 10 * SECOND_US);
        cluster.pass(100_000);
    }
    assert_eq!(cluster.entries, 3);
    assert!(slots.iter().all(|slot| slot.outlook(cluster.now_us) == 10), "the headers show what is left");
}

#[test]
fn a_round_that_its_request_has_left_decides_nothing_for_the_next() {
    for (exchanges, pause_us) in (1..12).flat_map(|exchanges| [(exchanges, 600_000), (exchanges, 990_000)]) {
        let mut cluster = ThreeNodes::at(0);
        let running = cluster.begin(0, 90).unwrap();
        let left = cluster.wait(1, 90);
        (0..exchanges).for_each(|_| cluster.exchange());
        cluster.nodes[1].done_waiting(&left);
        cluster.pass(pause_us);
        // The next request overtakes the report of the call's end.
        running.settle(1, cluster.now_us);
        cluster.paused = Some(0);
        let next = cluster.wait(1, 90);
        cluster.pass(20_000);
        cluster.paused = None;
        cluster.nodes[1].done_waiting(&next);
        assert_eq!(cluster.call(1, 90), Ok(()), "{exchanges} exchanges, then {pause_us} µs");
    }
}

#[test]
fn a_silent_holder_is_waited_for_once() {
    let mut cluster = ThreeNodes::at(0);
    cluster.begin(0, 90).unwrap().settle(1, cluster.now_us);
    cluster.paused = Some(0);
    for node in [1, 2] {
        assert!(cluster.call(node, 90).unwrap_err() <= SECOND_US);
        assert_eq!(cluster.now_us / 100_000, 10);
    }
}

#[test]
fn a_denial_that_arrives_after_its_window_rejects_nothing() {
    let mut cluster = ThreeNodes::at(50 * SECOND_US);
    cluster.call(0, AMOUNT).unwrap();
    cluster.pass(9_850_000);
    cluster.delay_us = 100_000;
    assert_eq!(cluster.call(1, 1), Ok(()));
}

#[test]
fn an_overrun_recalls_the_allowances_that_it_has_used_up() {
    let mut cluster = ThreeNodes::at(0);
    cluster.state.registry.feature_level = CHARGING_LEVEL;
    cluster.begin(0, 40).unwrap().settle(1, cluster.now_us);
    cluster.begin(1, 40).unwrap().settle(90, cluster.now_us);
    cluster.pass(20_000);
    assert_eq!([10, 9].map(|cost| cluster.call(0, cost).is_ok()), [false, true]);
}
