//! Tests of how calls reserve, use, return and owe tokens.

use super::*;
use crate::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings},
};
use machine::{
    Name,
    allowance::{AcquireReply, BucketId, Grant, Refill, ShareGrant},
    bucket::BucketReport,
};
use proptest::prelude::*;

const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: 1_000_000,
    election_us: 500_000,
    idle_us: 500_000,
    patience_us: 2_000_000,
    return_us: 200_000,
    share_idle_us: 300_000_000,
};

fn id() -> BucketId {
    BucketId { limit: Name::new("tokens").unwrap(), subject: b"anna".as_slice().into() }
}

/// A node that holds an allowance of `amount` tokens, from time 0 until 2 s.
fn holding(amount: u64) -> (LocalTokens, Arc<Slot>) {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let slot = tokens.slot(&id(), 100, 0);
    grant(&mut tokens, &slot, 5, amount, 0);
    (tokens, slot)
}

fn grant(tokens: &mut LocalTokens, slot: &Arc<Slot>, allowance: u64, amount: u64, now_us: u64) -> u64 {
    let parts = [(Arc::clone(slot), 1)];
    tokens.wait(&parts);
    let asked = tokens.collect(now_us).unwrap();
    tokens.done_waiting(&parts);
    let grants = vec![Grant { bucket: id(), allowance, amount, ttl_us: 2_000_000, left: 0 }];
    assert!(tokens.accept(asked.request, &AcquireReply { grants, ..AcquireReply::default() }, now_us));
    asked.wants[0].parts[0].cost
}

fn reserved(slot: &Arc<Slot>, tokens: u64, now_us: u64) -> Result<Reservation, TokenResult> {
    reserve(&[(Arc::clone(slot), tokens)], now_us).map(|mut all| all.remove(0))
}

/// The reports in the node's next acquire request, which gets an empty reply at once.
fn said(tokens: &mut LocalTokens, now_us: u64) -> Vec<BucketReport> {
    let Some(asked) = tokens.collect(now_us) else { return Vec::new() };
    assert!(tokens.accept(asked.request, &AcquireReply::default(), now_us));
    asked.reports.into_iter().map(|(_, spent)| spent).collect()
}

#[test]
fn unused_reserved_tokens_are_available_again_at_once() {
    let (_tokens, slot) = holding(10);
    let call = reserved(&slot, 8, 10).unwrap();
    assert!(matches!(reserved(&slot, 3, 10), Err(TokenResult::Dry)));
    assert_eq!(call.settle(3, 20), 0);
    let next = reserved(&slot, 7, 30).unwrap();
    drop(next);
    assert!(matches!(reserved(&slot, 1, 40), Err(TokenResult::Dry)), "what is dropped counts as spent");
}

#[test]
fn a_request_with_a_fixed_cost_pays_debt_first() {
    let (_tokens, slot) = holding(10);
    let (long, short) = (reserved(&slot, 6, 10).unwrap(), reserved(&slot, 4, 10).unwrap());
    assert_eq!(short.settle(9, 20), 5);
    long.settle(0, 30);
    assert!(slot.take_one(2, 40).is_none(), "five of the six returned tokens are owed");
    assert!(slot.take_one(1, 40).is_some());
}

#[test]
fn a_call_that_outlives_its_allowance_holds_its_tokens_until_settled() {
    let (mut tokens, slot) = holding(10);
    let call = reserved(&slot, 6, 10).unwrap();
    let spent = BucketReport::Used { allowance: 5, spent: 0 };
    assert_eq!(
        said(&mut tokens, 600_000),
        [spent, BucketReport::Held { allowance: 5, kept: 6 }],
        "idle: four go back, six are kept"
    );
    for second in 2..9 {
        assert_eq!(
            said(&mut tokens, second * 1_000_000),
            [spent, BucketReport::Held { allowance: 5, kept: 6 }],
            "again and again: {second}"
        );
    }
    assert_eq!(call.settle(2, 9_000_000), 0);
    assert_eq!(said(&mut tokens, 9_300_000), [BucketReport::Closed { allowance: 5, spent: 2 }]);
    assert_eq!(said(&mut tokens, 20_000_000), []);
}

#[test]
fn cost_beyond_the_reservation_is_paid_from_the_next_grant() {
    let (mut tokens, slot) = holding(10);
    let call = reserved(&slot, 8, 10).unwrap();
    assert_eq!(call.settle(25, 20), 17);
    assert_eq!(slot.owed(), 15, "two were there");
    assert!(matches!(reserved(&slot, 1, 30), Err(TokenResult::Dry)));
    assert_eq!(grant(&mut tokens, &slot, 6, 16, 10_000), 16, "a request asks for what is owed as well");
    assert_eq!(slot.owed(), 0);
    assert!(reserved(&slot, 1, 10_000).is_ok());
    assert!(matches!(reserved(&slot, 1, 10_000), Err(TokenResult::Dry)));
}

#[test]
fn a_call_that_outlives_everything_else_of_its_bucket_still_owes() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let slot = tokens.slot(&id(), 100, 0);
    grant(&mut tokens, &slot, 5, 10, 0);
    let call = reserved(&slot, 4, 10).unwrap();
    drop(slot);
    for second in 1..=60 {
        said(&mut tokens, second * 1_000_000);
    }
    assert_eq!(call.settle(9, 60_000_000), 5);
    assert_eq!(tokens.calls(&id()), (0, 5));
}

#[test]
fn all_limits_are_reserved_or_none() {
    let (mut tokens, slot) = holding(10);
    let other = BucketId { limit: Name::new("money").unwrap(), subject: b"anna".as_slice().into() };
    let dry = tokens.slot(&other, 100, 0);
    assert!(reserve(&[(Arc::clone(&slot), 10), (dry, 1)], 10).is_err());
    assert!(reserved(&slot, 10, 10).is_ok());
}

/// A share of `burst` tokens that refills at `rate` tokens per second.
fn share(burst: u64, rate: u64) -> (LocalTokens, Arc<Slot>) {
    share_of(burst, burst, Refill::Rate { tokens: rate, period_us: 1_000_000 })
}

fn share_of(burst: u64, level: u64, refill: Refill) -> (LocalTokens, Arc<Slot>) {
    let mut tokens = LocalTokens::new(1, 77, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
    tokens.enforce_tenancy(3, 0);
    let slot = tokens.slot(&id(), burst, 0);
    let parts = [(Arc::clone(&slot), 1)];
    tokens.wait(&parts);
    let asked = tokens.collect(0).unwrap();
    tokens.done_waiting(&parts);
    let grant = ShareGrant { bucket: id(), share: 5, tenancy: 3, generation: 1, burst, level, refill, left: 0 };
    assert!(tokens.accept(asked.request, &AcquireReply { shares: vec![grant], ..AcquireReply::default() }, 0));
    (tokens, slot)
}

#[test]
fn unreported_quota_spending_is_tracked_locally() {
    let (mut tokens, slot) = holding(10);
    reserved(&slot, 8, 10).unwrap().settle(3, 20);
    let call = reserved(&slot, 4, 30).unwrap();
    assert_eq!(tokens.unreported(&id()), 3, "what is reserved is not spent");
    call.settle(1, 40);
    said(&mut tokens, 1_000_000);
    assert_eq!(tokens.unreported(&id()), 0, "the cluster has been told");

    let (tokens, slot) = share_of(10, 6, Refill::Never { ttl_us: u64::MAX });
    let call = reserved(&slot, 5, 0).unwrap();
    assert_eq!(tokens.unreported(&id()), 0);
    call.settle(2, 10);
    assert_eq!(tokens.unreported(&id()), 2, "and not the four that were missing from the beginning");
    let (tokens, slot) = share(10, 1);
    reserved(&slot, 5, 0).unwrap().settle(5, 10);
    assert_eq!(tokens.unreported(&id()), 0, "time replaces it");
}

#[test]
fn a_share_does_not_refill_reserved_tokens() {
    let (_tokens, slot) = share(10, 1);
    let call = reserved(&slot, 8, 0).unwrap();
    // The refill leaves capacity for the reserved tokens, which may be returned.
    assert_eq!(slot.held_share(60_000_000).unwrap().level, 2);
    call.settle(0, 60_000_000);
    assert_eq!(slot.held_share(60_000_000).unwrap().level, 10, "and not 18");
}

/// Calls as tuples: µs since the previous call began, tokens reserved, duration in µs, and cost.
fn calls() -> impl Strategy<Value = Vec<(u64, u64, u64, u64)>> {
    let call = (0..900_000_u64, 1..12_u64, prop_oneof![0..100_000_u64, 0..30_000_000_u64], 0..12_u64);
    prop::collection::vec(call, 1..80)
}

proptest! {
    /// The total cost of the calls admitted in any interval of length `d` is at most `burst + rate·d`.
    #[test]
    fn no_interval_costs_more_than_burst_and_rate(calls in calls(), burst in 5..30_u64, rate in 1..20_u64) {
        let (_tokens, slot) = share(burst, rate);
        let mut steps = Vec::new();
        let mut now_us = 0;
        for (number, (after_us, _, lasts_us, _)) in calls.iter().enumerate() {
            now_us += after_us;
            steps.push((now_us, number, true));
            steps.push((now_us + lasts_us, number, false));
        }
        steps.sort_unstable_by_key(|(at_us, _, begins)| (*at_us, !begins));
        let mut held: Vec<Option<Reservation>> = calls.iter().map(|_| None).collect();
        let mut admitted = Vec::new();
        for (at_us, number, begins) in steps {
            let (_, tokens, _, cost) = calls[number];
            if begins {
                held[number] = reserved(&slot, tokens, at_us).ok();
                if held[number].is_some() {
                    admitted.push((at_us, cost.min(tokens)));
                }
            } else if let Some(call) = held[number].take() {
                call.settle(cost.min(tokens), at_us);
            }
        }
        for (first, (from_us, _)) in admitted.iter().enumerate() {
            let mut sum = 0;
            for (to_us, cost) in &admitted[first..] {
                sum += cost * 1_000_000;
                prop_assert!(sum <= burst * 1_000_000 + rate * (to_us - from_us), "from {from_us} to {to_us}");
            }
        }
    }
}

/// Workers reserve and settle while the refresher closes their allowances. No allowance loses or gains a token.
#[test]
fn concurrent_calls_and_refresher_conserve_tokens() {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    let pace = RefreshSettings { cycle_us: 1, renew_us: 20, election_us: 10, idle_us: 1_000, return_us: 2, ..PACE };
    let mut tokens = LocalTokens::new(1, 77, pace);
    let slot = tokens.slot(&id(), 1_000, 0);
    let (now, used, stop) = (AtomicU64::new(1), AtomicU64::new(0), AtomicBool::new(false));
    let (mut granted, mut spent) = (0, 0);
    std::thread::scope(|scope| {
        let worker = |seed: u64| {
            let (slot, now, used, stop) = (&slot, &now, &used, &stop);
            move || {
                let (mut random, mut held) = (seed, Vec::new());
                while !stop.load(Ordering::Relaxed) {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    let now_us = now.load(Ordering::Relaxed);
                    held.extend(reserved(slot, 1 + (random >> 20 & 7), now_us));
                    if held.len() > (random >> 30 & 3) as usize {
                        let call: Reservation = held.remove(0);
                        let cost = (random >> 40 & 7).min(call.tokens());
                        used.fetch_add(cost, Ordering::Relaxed);
                        call.settle(cost, now_us);
                    }
                }
                held.into_iter().for_each(|call| drop(call.settle(0, now.load(Ordering::Relaxed)).to_string()));
            }
        };
        let workers: Vec<_> = (1..=3).map(|seed| scope.spawn(worker(seed))).collect();
        let is_running = || !workers.iter().any(std::thread::ScopedJoinHandle::is_finished);
        let parts = [(Arc::clone(&slot), 7)];
        let mut exchange = |tokens: &mut LocalTokens, now_us: u64, grants: bool| {
            tokens.wait(&parts);
            let asked = tokens.collect(now_us);
            tokens.done_waiting(&parts);
            let Some(asked) = asked else { return false };
            spent += asked
                .reports
                .iter()
                .filter_map(|(_, it)| it.allowance_use())
                .filter(|it| it.is_closed)
                .map(|it| it.spent)
                .sum::<u64>();
            granted += u64::from(grants);
            let grant = Grant { bucket: id(), allowance: granted, amount: 100, ttl_us: 60, left: 0 };
            let grants = if grants { vec![grant] } else { Vec::new() };
            tokens.accept(asked.request, &AcquireReply { grants, ..AcquireReply::default() }, now_us)
        };
        for step in 1..400_u64 {
            // Time stands still until the workers have used 10 more tokens. The new allowance alone has 100.
            let wanted = used.load(Ordering::Relaxed) + 10;
            now.store(step * 20, Ordering::Relaxed);
            let is_granted = exchange(&mut tokens, step * 20, true);
            while is_granted && used.load(Ordering::Relaxed) < wanted && is_running() {
                std::thread::yield_now();
            }
        }
        stop.store(true, Ordering::Relaxed);
        for worker in workers {
            worker.join().unwrap();
        }
        for step in 400..420_u64 {
            exchange(&mut tokens, step * 2_000, false);
        }
    });
    let used = used.into_inner();
    assert_eq!(spent, used, "of {granted} allowances");
    assert!(used > 1_000, "{used}");
}
