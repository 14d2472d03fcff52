//! One node's tokens against the real buckets: how the share of a quota follows demand over minutes.

use crate::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings, Reservation, TokenResult, admit},
};
use machine::{
    At, Name, State, Tick, Wall,
    allowance::{Acquire, BucketId, Recall, Sharing},
    bucket::{Limit, QuotaUse, Terms},
    limit::{Quota, Rate, Rule, Window},
};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;
const AMOUNT: u64 = 1_000_000;
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: 2 * SECOND_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};

struct OneNode {
    tokens: LocalTokens,
    state: State,
    now_us: u64,
    entries: u64,
    waits: u64,
}

fn id(caller: u64) -> BucketId {
    BucketId { limit: Name::new("plan").unwrap(), subject: caller.to_be_bytes().as_slice().into() }
}

impl OneNode {
    fn new() -> Self {
        let (mut state, rule) = (State::default(), Rule::Quota(Quota { amount: AMOUNT, window: Window::Month }));
        state
            .registry
            .limits
            .insert(id(0).limit, Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) });
        let mut tokens = LocalTokens::new(1, 1, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
        tokens.enforce_tenancy(0, 0);
        tokens.enable_tallies(&state.registry.limits, 0);
        Self { tokens, state, now_us: 0, entries: 0, waits: 0 }
    }

    /// Runs the refresher for a while. The cluster replies at once.
    fn pass(&mut self, span_us: u64) {
        let until_us = self.now_us + span_us;
        while let Some(next_us) = self.tokens.next_us().filter(|next_us| *next_us <= until_us) {
            self.now_us = next_us.max(self.now_us + 1);
            let Some(acquire) = self.tokens.collect(self.now_us) else { continue };
            self.serve(acquire);
        }
        self.now_us = self.now_us.max(until_us);
    }

    fn serve(&mut self, acquire: Acquire) {
        let (request, at) = (acquire.request, At { tick: Tick(self.now_us), wall: Wall(self.now_us / 1_000) });
        let (terms, sharing) =
            (Terms { ttl_us: 2 * SECOND_US, margin_us: 0 }, Sharing::at_level(machine::FEATURE_LEVEL_MAX, 3));
        let served = self.state.buckets.serve(&self.state.registry.limits, at, terms, sharing, &[acquire]);
        self.tokens.accept(request, &served.answers[0], self.now_us);
        self.entries += 1;
    }

    /// A node whose callers have each sent two requests, of which the second is not reported yet.
    fn with_rows(callers: u64) -> Self {
        let mut node = Self::new();
        for pause_us in [5 * SECOND_US + SECOND_US / 2, SECOND_US / 2] {
            (0..callers).for_each(|caller| _ = node.request(caller));
            node.pass(pause_us);
        }
        assert_eq!((node.tokens.len(), node.tokens.rows().1), (0, 30 * callers));
        assert_eq!((node.counts(0).used, node.tokens.unreported(&id(0))), (1, 1));
        node
    }

    /// Admits a request, and returns the remainder that its response shows.
    fn request(&mut self, caller: u64) -> u64 {
        let parts = [(self.tokens.slot(&id(caller), AMOUNT, self.now_us), 1)];
        if admit(&parts, self.now_us) == TokenResult::Dry {
            self.waits += 1;
            self.tokens.wait(&parts);
            self.pass(1);
            self.tokens.done_waiting(&parts);
            assert!(matches!(admit(&parts, self.now_us), TokenResult::Admitted { .. }));
        }
        parts[0].0.outlook(self.now_us)
    }

    /// Decides requests that arrive at once, and returns the tokens that they spent.
    fn request_together(&mut self, costs: &[u64]) -> u64 {
        let slot = self.tokens.slot(&id(0), AMOUNT, self.now_us);
        let (mut waiting, mut spent) = (Vec::from_iter(costs.iter().map(|cost| [(Arc::clone(&slot), *cost)])), 0);
        for _ in 0..100 {
            waiting.retain(|parts| {
                let result = admit(parts, self.now_us);
                spent += if matches!(result, TokenResult::Admitted { .. }) { parts[0].1 } else { 0 };
                result == TokenResult::Dry
            });
            if waiting.is_empty() {
                return spent;
            }
            for parts in &waiting {
                self.tokens.wait(parts);
            }
            self.pass(PACE.cycle_us);
            for parts in &waiting {
                self.tokens.done_waiting(parts);
            }
        }
        panic!("requests of {costs:?} are never decided");
    }

    fn counts(&self, caller: u64) -> QuotaUse {
        self.state.buckets.buckets[&id(caller)].quota_use()
    }
}

#[test]
fn a_share_grows_with_demand_and_shrinks_within_a_minute() {
    let mut node = OneNode::new();
    for sent in 1..=6_000 {
        assert_eq!(node.request(0), AMOUNT - sent);
        node.pass(10_000);
    }
    assert_eq!(node.waits, 1, "top-ups arrive before the share runs out");
    assert!((500..=3_000).contains(&node.counts(0).held), "{:?}", node.counts(0));
    node.pass(5 * SECOND_US);
    assert_eq!(node.counts(0).used, 6_000);
    node.pass(55 * SECOND_US);
    assert_eq!(node.counts(0).held, 32);
    let entries = node.entries;
    node.pass(400 * SECOND_US);
    assert_eq!((node.counts(0).held, node.entries - entries, node.tokens.is_empty()), (0, 1, true));
}

#[test]
fn light_callers_share_their_reports_and_top_ups() {
    let (mut node, callers, requests) = (OneNode::new(), 500, 20_000);
    for sent in 0..requests {
        node.request(sent % callers);
        node.pass(10_000);
    }
    assert_eq!(node.waits, callers);
    assert!(node.entries - callers < requests / 100, "{} entries", node.entries);
    node.pass(5 * SECOND_US);
    assert!((0..callers).map(|caller| node.counts(caller)).all(|it| it.used == 40 && it.held <= 32));
}

#[test]
fn a_debt_is_charged_at_once_and_lets_the_refresher_sleep_under_a_rate() {
    let mut node = OneNode::new();
    node.request(0);
    let slot = node.tokens.find(&id(0)).unwrap();
    let [first, second] = [1, 1].map(|tokens| Reservation::of(&slot, tokens, node.now_us).unwrap());
    first.settle(500, node.now_us);
    node.pass(PACE.cycle_us);
    assert_eq!(node.counts(0).used, 501);

    let rule = Rule::Rate(Rate { tokens: 1, period_us: SECOND_US, burst: 1 });
    let rate = Limit { rule, generation: 2, changed: Tick(0), spent_until: Wall(0) };
    node.tokens.limit_changed(&id(0).limit, Some(&rate), node.now_us);
    second.settle(500, node.now_us);
    node.pass(4 * PACE.cycle_us);
    assert_eq!(slot.owed(), 499);
    assert!(node.tokens.next_us().unwrap() > node.now_us + SECOND_US);
}

/// The denial of a quota lasts until its window ends, so it must not cover a cost that still fits.
#[test]
fn the_rest_of_a_quota_serves_cheap_requests_after_a_costly_one_is_denied() {
    let mut stranded = Vec::new();
    for costs in [&[222_000][..], &[70_000], &[3_000], &[600_000, 1_000], &[222_000, 1_000], &[70_000, 1_000]] {
        for gap_us in [1_000, 30_000, 300_000, 3 * SECOND_US] {
            let mut node = OneNode::new();
            let mut spent = 0;
            for together in [costs, &[1_000]] {
                loop {
                    let admitted = node.request_together(together);
                    spent += admitted;
                    node.pass(gap_us);
                    if admitted < together.iter().sum() {
                        break;
                    }
                }
            }
            if spent != AMOUNT {
                stranded.push((costs, gap_us, spent));
            }
        }
    }
    assert_eq!(stranded, []);
}

#[test]
fn a_resting_share_is_not_checked_until_it_is_spent_or_idle() {
    let mut node = OneNode::new();
    for caller in 0..3 {
        node.request(caller);
    }
    node.pass(11 * SECOND_US);
    assert_eq!(node.tokens.next_us(), Some(305 * SECOND_US), "the instant at which the idle shares are closed");

    // After a quiet interval the first use is reported at once. Later ones share the next report.
    node.pass(100 * SECOND_US);
    node.request(0);
    node.pass(SECOND_US);
    assert_eq!(node.counts(0).used, 2);
    let entries = node.entries;
    for caller in [1, 2] {
        node.request(caller);
        node.pass(SECOND_US);
    }
    assert_eq!((node.counts(1).used, node.entries), (1, entries));
    node.pass(2 * SECOND_US);
    assert_eq!((node.counts(1).used, node.counts(2).used, node.entries), (2, 2, entries + 1));

    node.pass(400 * SECOND_US);
    assert_eq!((node.counts(0).held, node.tokens.is_empty()), (0, true));
}

#[test]
fn a_burst_after_a_rest_is_topped_up_in_time() {
    let mut node = OneNode::new();
    node.request(0);
    node.pass(61 * SECOND_US);
    for _ in 0..500 {
        node.request(0);
        node.pass(50_000);
    }
    assert_eq!(node.waits, 1);
}

#[test]
fn a_light_caller_has_a_slot_only_for_a_moment() {
    let mut node = OneNode::new();
    for sent in 1..=100 {
        assert_eq!(node.request(0), AMOUNT - sent);
        node.pass(7 * SECOND_US);
        assert_eq!((node.tokens.len(), node.tokens.rows().0, node.counts(0).used), (0, 1, sent));
        assert_eq!(node.tokens.rows().1, node.counts(0).held);
    }
    assert_eq!(node.waits, 1);
}

#[test]
fn a_slot_becomes_a_row_once_no_worker_or_call_refers_to_it() {
    let mut node = OneNode::new();
    node.request(0);
    let cached = node.tokens.find(&id(0)).unwrap();
    node.pass(10 * SECOND_US);
    let call = Reservation::of(&cached, 1, node.now_us).unwrap();
    drop(cached);
    node.pass(20 * SECOND_US);
    assert_eq!((node.tokens.len(), node.tokens.rows().0), (1, 0));
    call.settle(1, node.now_us);
    node.pass(6 * SECOND_US);
    assert_eq!((node.tokens.len(), node.tokens.rows(), node.counts(0).used), (0, (1, 30), 2));
}

#[test]
fn every_end_of_a_share_reaches_its_row() {
    fn recall(node: &OneNode) -> Recall {
        Recall { node: 1, bucket: id(0), share: node.tokens.peek(&id(0)).unwrap().held_standing()[0].share }
    }
    type End = fn(&mut OneNode);
    let ends: [(&str, End); 6] = [
        ("a recall", |node| node.tokens.recall([&recall(node)], node.now_us)),
        ("a denial elsewhere", |node| node.tokens.recall_allowances(&[recall(node)], node.now_us)),
        ("an edit", |node| {
            let limit = node.state.registry.limits.get_mut(&id(0).limit).unwrap();
            limit.generation += 1;
            node.tokens.limit_changed(&id(0).limit, Some(limit), node.now_us);
        }),
        ("the end of the tenancy", |node| node.tokens.enforce_tenancy(1, node.now_us)),
        ("the cap", |node| node.tokens.rows_max = 0),
        ("a stop", |node| {
            while let Some(acquire) = node.tokens.close_all(node.now_us) {
                node.serve(acquire);
            }
        }),
    ];
    for (name, end) in ends {
        let mut node = OneNode::with_rows(1);
        end(&mut node);
        node.pass(10_000);
        assert_eq!((node.counts(0).used, node.counts(0).held, node.tokens.rows()), (2, 0, (0, 0)), "{name}");
    }
}

#[test]
fn a_row_that_has_ended_admits_nothing_before_its_close() {
    let mut node = OneNode::with_rows(1);
    node.tokens.enforce_tenancy(1, node.now_us);
    assert_eq!(admit(&[(node.tokens.slot(&id(0), AMOUNT, node.now_us), 1)], node.now_us), TokenResult::Dry);
}

#[test]
fn a_row_is_closed_before_its_window_ends() {
    let mut node = OneNode::new();
    let end_us = Window::Month.end(Wall(0)).0 * 1_000;
    node.pass(end_us - 100 * SECOND_US);
    node.request(0);
    node.pass(90 * SECOND_US);
    assert_eq!(node.tokens.rows(), (1, 31));
    node.pass(9 * SECOND_US);
    assert_eq!((node.counts(0).used, node.counts(0).held), (1, 0));
}

#[test]
fn at_the_cap_the_rows_that_have_rested_longest_yield() {
    let mut node = OneNode::with_rows(4);
    node.tokens.rows_max = 4;
    node.pass(20 * SECOND_US);
    for caller in [0, 2, 4, 5] {
        node.request(caller);
    }
    node.pass(SECOND_US);
    assert_eq!([0, 1, 2, 3, 4, 5].map(|caller| node.counts(caller).held > 0), [true, false, true, false, true, true]);
}

#[test]
fn the_lost_report_of_a_row_is_repeated() {
    let mut node = OneNode::with_rows(1);
    node.now_us = 10 * SECOND_US;
    assert_eq!(node.tokens.collect(node.now_us).unwrap().reports.len(), 1);
    node.pass(PACE.patience_us + 10_000);
    assert_eq!(node.counts(0).used, 2);
}
