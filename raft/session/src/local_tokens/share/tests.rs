//! Standing shares from the node's side: when a share is requested, spent, suspended and closed.

use super::*;
use crate::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings, Slot, TokenResult, admit},
};
use machine::{
    Name, Tick, Wall,
    allowance::{Acquire, AcquireReply, BucketId, Grant, Recall},
    bucket::{BucketReport, Limit},
    limit::{Rate, Rule},
};
use proptest::prelude::*;
use std::sync::Arc;

const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: 1_000_000,
    election_us: 500_000,
    idle_us: 500_000,
    patience_us: 2_000_000,
    return_us: 200_000,
    share_idle_us: 300_000_000,
};
const SECOND_US: u64 = 1_000_000;

fn id(limit: &str) -> BucketId {
    BucketId { limit: Name::new(limit).unwrap(), subject: b"anna".as_slice().into() }
}

/// A share with a burst of ten tokens that refills at one token per second.
fn share(limit: &str, number: AllowanceId, level: u64) -> ShareGrant {
    ShareGrant {
        bucket: id(limit),
        share: number,
        tenancy: 3,
        generation: 1,
        burst: 10,
        level,
        refill: Refill::Rate { tokens: 1, period_us: SECOND_US },
        left: 20,
    }
}

fn answer(shares: Vec<ShareGrant>) -> AcquireReply {
    AcquireReply { shares, ..AcquireReply::default() }
}

/// A node in its node's tenancy 3, under a lease that lasts an hour.
fn tokens() -> LocalTokens {
    let mut tokens = LocalTokens::new(1, 77, PACE).with_lease(Arc::new(Lease::until(3_600 * SECOND_US)));
    tokens.enforce_tenancy(3, 0);
    tokens
}

#[test]
fn a_close_rounds_the_refilled_fraction_down() {
    let close_after = |us: u64| LocalShare::new(&share("l", 1, 2), 0, 0).close(us);
    // The refill is 1 % slow, so a second brings 0.99 tokens: 1,013.76 parts of 1,024.
    assert_eq!([0, SECOND_US, 60 * SECOND_US].map(close_after), [(2, 0), (2, 1_013), (10, 0)]);
}

fn one(tokens: &mut LocalTokens, limit: &str) -> Vec<(Arc<Slot>, u64)> {
    vec![(tokens.slot(&id(limit), 30, 0), 1)]
}

/// The acquire request that the node sends for one waiting client request.
fn ask(tokens: &mut LocalTokens, parts: &[(Arc<Slot>, u64)], now_us: u64) -> Acquire {
    tokens.wait(parts);
    let asked = tokens.collect(now_us).unwrap();
    tokens.done_waiting(parts);
    asked
}

/// A node that received a share of ten tokens at 1 s.
fn holding() -> (LocalTokens, Vec<(Arc<Slot>, u64)>) {
    let mut tokens = tokens();
    let parts = one(&mut tokens, "l");
    let asked = ask(&mut tokens, &parts, 0);
    assert!(tokens.accept(asked.request, &answer(vec![share("l", 5, 10)]), SECOND_US));
    (tokens, parts)
}

fn admitted(parts: &[(Arc<Slot>, u64)], now_us: u64) -> usize {
    std::iter::repeat_with(|| admit(parts, now_us))
        .take_while(|verdict| matches!(verdict, TokenResult::Admitted { .. }))
        .count()
}

/// The reports in the node's next acquire request, which gets an empty reply at once.
fn closes(tokens: &mut LocalTokens, now_us: u64) -> Vec<BucketReport> {
    let Some(asked) = tokens.collect(now_us) else { return Vec::new() };
    assert!(tokens.accept(asked.request, &AcquireReply::default(), now_us));
    asked.reports.into_iter().map(|(_, spent)| spent).collect()
}

#[test]
fn a_node_reports_no_share_only_once_it_knows_its_tenancy() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = one(&mut tokens, "l");
    let asked = ask(&mut tokens, &parts, 0);
    assert_eq!(asked.reports, []);
    tokens.accept(asked.request, &AcquireReply::default(), 10);
    tokens.enforce_tenancy(0, 10);
    assert_eq!(ask(&mut tokens, &parts, 10_000).reports, [(id("l"), BucketReport::NoShare)]);
}

#[test]
fn a_share_whose_reply_was_lost_is_disowned_although_its_caller_has_gone() {
    let mut tokens = tokens();
    let parts = one(&mut tokens, "l");
    ask(&mut tokens, &parts, 0);
    drop(parts);
    assert_eq!([2, 3].map(|seconds| tokens.collect(seconds * SECOND_US)), [None, None]);
    let lost_too = tokens.collect(4 * SECOND_US).unwrap();
    assert_eq!((lost_too.wants[0].waiting, lost_too.wants[0].ahead), (0, 0));
    assert_eq!(
        [7, 8, 9].map(|seconds| closes(&mut tokens, seconds * SECOND_US)),
        [vec![], vec![BucketReport::NoShare], vec![]]
    );
    assert!(tokens.is_empty());
}

#[test]
fn a_share_that_follows_a_lost_reply_is_not_disowned() {
    let mut tokens = tokens();
    let parts = one(&mut tokens, "l");
    ask(&mut tokens, &parts, 0);
    let again = ask(&mut tokens, &parts, 2 * SECOND_US);
    tokens.accept(again.request, &answer(vec![share("l", 5, 10)]), 2 * SECOND_US);
    assert_eq!(closes(&mut tokens, 60 * SECOND_US), []);
}

#[test]
fn a_share_is_spent_and_refills_from_when_it_arrived() {
    let (_tokens, parts) = holding();
    assert_eq!(admit(&parts, SECOND_US - 1), TokenResult::Dry, "it came after the clock was read");
    assert_eq!(admitted(&parts, SECOND_US), 10);
    assert_eq!(admitted(&parts, 2 * SECOND_US), 0, "a second of this clock may be less than one of the cluster's");
    assert_eq!(admitted(&parts, 2 * SECOND_US + 11_000), 1);
    assert_eq!(admitted(&parts, 600 * SECOND_US), 10, "never more than it can hold");
}

#[test]
fn a_share_can_be_spent_only_under_a_valid_lease() {
    let mut tokens = LocalTokens::new(1, 77, PACE).with_lease(Arc::new(Lease::until(3 * SECOND_US)));
    tokens.enforce_tenancy(3, 0);
    let parts = one(&mut tokens, "l");
    let asked = ask(&mut tokens, &parts, 0);
    tokens.accept(asked.request, &answer(vec![share("l", 5, 10)]), SECOND_US);
    assert!(matches!(admit(&parts, 3 * SECOND_US - 1), TokenResult::Admitted { .. }));
    assert_eq!(admit(&parts, 3 * SECOND_US), TokenResult::Dry);
}

#[test]
fn a_recalled_share_stops_admitting_and_returns_its_tokens() {
    let (mut tokens, parts) = holding();
    assert!(matches!(admit(&parts, SECOND_US), TokenResult::Admitted { .. }));
    let recall = Recall { node: 1, bucket: id("l"), share: 5 };
    tokens.recall([&recall], SECOND_US + 10);
    assert_eq!(admit(&parts, SECOND_US + 10), TokenResult::Dry);
    assert_eq!(closes(&mut tokens, SECOND_US + 10_000), [BucketReport::share(5, 10, 9)]);
}

#[test]
fn an_unknown_recalled_share_is_closed_unless_it_may_still_arrive() {
    let mut tokens = tokens();
    let parts = one(&mut tokens, "l");
    let asked = ask(&mut tokens, &parts, 0);
    let recall = |share| Recall { node: 1, bucket: id("l"), share };
    tokens.recall([&recall(5)], 100);
    assert!(tokens.accept(asked.request, &answer(vec![share("l", 5, 10)]), 200));
    assert_eq!(admit(&parts, 300), TokenResult::Dry, "it was wanted back before it arrived");
    assert_eq!(closes(&mut tokens, 10_000), [BucketReport::share(5, 10, 10)]);
    tokens.recall([&recall(4)], 20_000);
    let unknown = closes(&mut tokens, 30_000);
    assert_eq!(unknown.len(), 1);
    assert!(matches!(unknown[0], BucketReport::Closed { allowance: 4, spent: 10.. }), "nothing of it comes back");
}

#[test]
fn ending_a_tenancy_drops_its_shares_without_a_report() {
    let (mut tokens, parts) = holding();
    tokens.enforce_tenancy(4, 2 * SECOND_US);
    assert_eq!(admit(&parts, 2 * SECOND_US), TokenResult::Dry);
    assert_eq!(closes(&mut tokens, 3 * SECOND_US), []);
    // A share of the old tenancy that arrives only now cannot be spent either.
    let asked = ask(&mut tokens, &parts, 4 * SECOND_US);
    tokens.accept(asked.request, &answer(vec![share("l", 6, 10)]), 4 * SECOND_US);
    assert_eq!(admit(&parts, 4 * SECOND_US), TokenResult::Dry);
}

#[test]
fn a_limit_change_closes_shares_of_the_old_rule_even_late_ones() {
    let (mut tokens, parts) = holding();
    let rule = Rule::Rate(Rate { tokens: 3, period_us: SECOND_US, burst: 9 });
    let limit = Limit { rule, generation: 2, changed: Tick(0), spent_until: Wall(0) };
    tokens.limit_changed(&id("l").limit, Some(&limit), 2 * SECOND_US);
    assert_eq!(admit(&parts, 2 * SECOND_US), TokenResult::Dry);
    assert_eq!(closes(&mut tokens, 3 * SECOND_US), [BucketReport::share(5, 10, 10)]);
    let asked = ask(&mut tokens, &parts, 4 * SECOND_US);
    tokens.accept(asked.request, &answer(vec![share("l", 6, 4)]), 4 * SECOND_US);
    assert_eq!(admit(&parts, 4 * SECOND_US), TokenResult::Dry);
    assert_eq!(closes(&mut tokens, 5 * SECOND_US), [BucketReport::share(6, 10, 4)]);
}

#[test]
fn an_idle_share_is_closed_and_one_in_use_is_not() {
    let (mut tokens, parts) = holding();
    for minute in 1..=6 {
        let now_us = minute * 60 * SECOND_US;
        assert!(matches!(admit(&parts, now_us), TokenResult::Admitted { .. }));
        assert_eq!(closes(&mut tokens, now_us), [], "minute {minute}");
    }
    let said: Vec<BucketReport> = (7..=13).flat_map(|minute| closes(&mut tokens, minute * 60 * SECOND_US)).collect();
    assert_eq!(said, [BucketReport::share(5, 10, 10)]);
}

#[test]
fn a_share_that_arrives_after_its_request_timed_out_is_returned() {
    let mut tokens = tokens();
    let parts = one(&mut tokens, "l");
    let old = ask(&mut tokens, &parts, 0).request;
    let late_us = PACE.patience_us + 10_000;
    let asked = ask(&mut tokens, &parts, late_us).request;
    assert!(!tokens.accept(old, &answer(vec![share("l", 5, 4)]), late_us));
    assert_eq!(admit(&parts, late_us), TokenResult::Dry);
    tokens.accept(asked, &AcquireReply::default(), late_us + 10);
    assert_eq!(closes(&mut tokens, late_us + 10_000), [BucketReport::share(5, 10, 4)]);
}

#[test]
fn a_request_that_another_limit_refuses_leaves_the_share_as_it_was() {
    let (mut tokens, parts) = holding();
    let both = [parts.clone(), one(&mut tokens, "other")].concat();
    assert_eq!(admit(&both, SECOND_US), TokenResult::Dry);
    assert_eq!(admitted(&parts, SECOND_US), 10);
}

#[test]
fn a_share_too_small_for_a_request_is_closed_and_an_allowance_asked_for() {
    let (mut tokens, parts) = holding();
    let dear = [(Arc::clone(&parts[0].0), 11)];
    assert_eq!(admit(&dear, SECOND_US), TokenResult::Dry);
    let asked = ask(&mut tokens, &dear, 2 * SECOND_US);
    assert!(asked.reports.contains(&(id("l"), BucketReport::share(5, 10, 10))), "{asked:?}");
    let grant = Grant { bucket: id("l"), allowance: 6, amount: 11, ttl_us: 2_000_000, left: 0 };
    tokens.accept(asked.request, &AcquireReply { grants: vec![grant], ..AcquireReply::default() }, 2 * SECOND_US);
    assert!(matches!(admit(&dear, 2 * SECOND_US), TokenResult::Admitted { .. }));
}

#[test]
fn a_stopping_node_closes_its_shares() {
    let (mut tokens, parts) = holding();
    assert!(matches!(admit(&parts, SECOND_US), TokenResult::Admitted { .. }));
    let asked = tokens.close_all(SECOND_US).unwrap();
    assert_eq!(asked.reports, [(id("l"), BucketReport::share(5, 10, 9))]);
    assert_eq!(admit(&parts, SECOND_US), TokenResult::Dry);
}

/// Tokens reported as left were not spent, even if workers spend concurrently while the share is being closed.
#[test]
fn closing_a_share_under_concurrent_spending_conserves_tokens() {
    for _ in 0..200 {
        let grant = ShareGrant { burst: 1_000, refill: Refill::Never { ttl_us: u64::MAX }, ..share("l", 1, 1_000) };
        let share = LocalShare::new(&grant, 0, 0);
        let (spent, left) = std::thread::scope(|scope| {
            let worker = || (0..400).filter(|_| share.take(1, 1).is_some()).count() as u64;
            let workers = [scope.spawn(worker), scope.spawn(worker)];
            let closer = scope.spawn(|| share.close(1).0);
            (workers.map(|worker| worker.join().unwrap()).iter().sum::<u64>(), closer.join().unwrap())
        });
        assert_eq!(spent + left, 1_000);
    }
}

proptest! {
    /// For any sequence of requests, some of them undone, no interval admits more than the initial level and the rate
    /// allow.
    #[test]
    fn a_share_admits_no_more_than_its_level_and_rate_allow(
        steps in proptest::collection::vec((0..3_000_000_u64, 1..4_u64, prop::bool::weighted(0.2)), 0..200),
        level in 0..=10_u64,
    ) {
        let share = LocalShare::new(&share("l", 1, level), 0, 0);
        let mut now_us = 0;
        // The model is a leaky bucket that drains at the rate. It must never rise above the burst.
        let (mut filled, mut last_us) = ((10 - level) * SECOND_US, 0);
        for (pause_us, cost, undone) in steps {
            now_us += pause_us;
            let Some(step) = share.take(cost, now_us) else { continue };
            if undone {
                share.put_back(step);
                continue;
            }
            filled = filled.saturating_sub(now_us - last_us) + cost * SECOND_US;
            last_us = now_us;
            prop_assert!(filled <= 10 * SECOND_US, "{} µs above the burst", filled - 10 * SECOND_US);
        }
    }
}
