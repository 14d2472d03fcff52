//! Tests of the guarantees for requests that wait for tokens, one scenario each.

use super::*;
use futures::FutureExt;
use machine::{
    allowance::{DeniedBucket, Grant},
    limit::{Rate, Rule},
};
use std::sync::atomic::{AtomicU64, Ordering};

const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: 1_000_000,
    election_us: 500_000,
    idle_us: 500_000,
    patience_us: 2_000_000,
    return_us: 200_000,
    share_idle_us: 300_000_000,
};

const LONG: Duration = Duration::from_secs(60);

/// A clock that the test sets.
#[derive(Default)]
struct Hand(AtomicU64);

impl Clock for Hand {
    fn boot_us(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn utc_ms(&self) -> u64 {
        0
    }
}

fn id(limit: &str) -> BucketId {
    BucketId { limit: Name::new(limit).unwrap(), subject: b"anna".as_slice().into() }
}

fn with(caps: AllowanceCaps) -> (Arc<Allowances>, Arc<Hand>) {
    let clock = Arc::new(Hand::default());
    (Arc::new(Allowances::new(1, 77, PACE, caps, clock.clone())), clock)
}

fn one(allowances: &Allowances, limit: &str) -> Vec<(Arc<Slot>, u64)> {
    vec![(allowances.slot(&id(limit), 100).unwrap(), 1)]
}

fn granted(limit: &str, allowance: u64, amount: u64) -> AcquireReply {
    let grant = Grant { bucket: id(limit), allowance, amount, ttl_us: 2_000_000, left: 0 };
    AcquireReply { grants: vec![grant], ..AcquireReply::default() }
}

fn denied(limit: &str, due_us: u64) -> AcquireReply {
    AcquireReply {
        grants: Vec::new(),
        denied: vec![DeniedBucket { bucket: id(limit), due_us }],
        ..AcquireReply::default()
    }
}

fn waiting(acquire: &Acquire) -> u64 {
    acquire.wants.iter().map(|want| want.waiting).sum()
}

#[tokio::test]
async fn waiters_are_served_in_order_and_the_rest_rejected_at_once() {
    let (allowances, clock) = with(AllowanceCaps::default());
    let parts = one(&allowances, "l");
    assert!(allowances.wanted().now_or_never().is_some(), "a new bucket is looked after");
    assert!(allowances.wanted().now_or_never().is_none());
    let mut waits: Vec<_> = (0..4).map(|_| allowances.wait(&parts, LONG).boxed()).collect();
    for wait in &mut waits {
        assert!(wait.now_or_never().is_none());
    }
    assert!(allowances.wanted().now_or_never().is_some(), "asked at once");
    let asked = allowances.collect(1_000).unwrap();
    assert_eq!((waiting(&asked), allowances.holds().waiting), (4, 4));
    clock.0.store(3_000, Ordering::Relaxed);
    let mut answer = granted("l", 5, 2);
    answer.denied = denied("l", 700).denied;
    assert!(allowances.accept(asked.request, &answer, 3_000));
    assert!(!allowances.accept(asked.request, &answer, 3_000), "once");
    let verdicts: Vec<_> = waits.iter_mut().map(|wait| wait.now_or_never().unwrap()).collect();
    let (yes, no) = (TokenResult::Admitted { at_us: 3_000 }, TokenResult::Refused { retry_us: 700 });
    assert_eq!(verdicts, [yes, yes, no, no]);
    assert_eq!(allowances.holds(), AllowanceStats { slots: 1, ..AllowanceStats::default() });
    assert_eq!(allowances.wait(&parts, LONG).now_or_never(), Some(no), "from memory");
}

#[tokio::test]
async fn queues_that_share_a_bucket_are_served_in_arrival_order() {
    let (allowances, _) = with(AllowanceCaps::default());
    let slot = allowances.slot(&id("l"), 100).unwrap();
    let calls = [2, 1, 2, 1, 1].map(|cost| vec![(Arc::clone(&slot), cost)]);
    let mut waits: Vec<_> = calls.iter().map(|parts| allowances.wait(parts, LONG).boxed()).collect();
    assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
    let asked = allowances.collect(0).unwrap();
    assert!(allowances.accept(asked.request, &granted("l", 5, 3), 0));
    let served: Vec<_> = waits.iter_mut().map(|wait| wait.now_or_never().is_some()).collect();
    assert_eq!(served, [true, true, false, false, false]);
}

#[tokio::test]
async fn a_timed_out_or_cancelled_wait_is_no_longer_counted() {
    let (allowances, clock) = with(AllowanceCaps::default());
    let parts = one(&allowances, "l");
    let mut gone = allowances.wait(&parts, LONG).boxed();
    assert!((&mut gone).now_or_never().is_none());
    let mut stays = allowances.wait(&parts, LONG).boxed();
    assert!((&mut stays).now_or_never().is_none());
    assert_eq!(allowances.wait(&parts, Duration::from_millis(1)).await, TokenResult::Dry);
    assert_eq!(allowances.holds().waiting, 2);
    drop(gone);
    assert_eq!(waiting(&allowances.collect(0).unwrap()), 1);
    clock.0.store(10, Ordering::Relaxed);
    assert!(allowances.accept(1, &granted("l", 5, 1), 10));
    assert_eq!(stays.await, TokenResult::Admitted { at_us: 10 });
}

#[tokio::test]
async fn floods_are_capped_and_leave_slots_and_waiting_room_to_other_limits() {
    let (allowances, _) = with(AllowanceCaps { slots: 16, waiting: 8 });
    let flood = |limit| -> Vec<_> {
        let ids = (0..40_u8).map(|subject| BucketId { subject: [subject].as_slice().into(), ..id(limit) });
        ids.filter_map(|id| Some([(allowances.slot(&id, 100)?, 1)])).collect()
    };
    let floods = ["a", "b", "c", "a"].map(flood);
    assert_eq!(floods.each_ref().map(Vec::len), [16, 8, 4, 16], "slots in use are found again");
    let waits = floods.each_ref().map(|flood| {
        let mut waits: Vec<_> = flood.iter().map(|parts| allowances.wait(parts, LONG).boxed()).collect();
        waits.retain_mut(|wait| wait.now_or_never().is_none());
        waits
    });
    assert_eq!(waits.each_ref().map(Vec::len), [8, 4, 2, 0]);
    drop(waits);
    assert_eq!(allowances.holds().waiting, 0);
    assert!(allowances.wait(&floods[0][0], LONG).now_or_never().is_none(), "there is room again");
}

#[tokio::test]
async fn one_bucket_cannot_use_up_the_waiting_capacity() {
    let (allowances, _) = with(AllowanceCaps { slots: 2, waiting: 8 });
    let (busy, other) = (one(&allowances, "a"), one(&allowances, "b"));
    let mut waits: Vec<_> = (0..8).map(|_| allowances.wait(&busy, LONG).boxed()).collect();
    let turned_away = waits.iter_mut().filter_map(|wait| wait.now_or_never()).count();
    assert_eq!((allowances.holds().waiting, turned_away), (2, 6));
    assert!(allowances.wait(&other, LONG).now_or_never().is_none());
}

#[tokio::test]
async fn a_grant_that_expired_during_a_pause_admits_no_waiter() {
    let (allowances, clock) = with(AllowanceCaps::default());
    let parts = one(&allowances, "l");
    let mut wait = allowances.wait(&parts, LONG).boxed();
    assert!((&mut wait).now_or_never().is_none());
    allowances.collect(1_000).unwrap();
    // The machine was suspended after the refresher read the clock.
    clock.0.store(2_001_000, Ordering::Relaxed);
    assert!(allowances.accept(1, &granted("l", 5, 1), 2_000));
    assert!((&mut wait).now_or_never().is_none());
}

#[tokio::test]
async fn changing_a_limit_clears_its_cached_denials() {
    let (allowances, _) = with(AllowanceCaps::default());
    let rate = |burst| Limit {
        rule: Rule::Rate(Rate { tokens: 1, period_us: 1_000_000, burst }),
        generation: burst,
        changed: machine::Tick(0),
        spent_until: machine::Wall(0),
    };
    let limits = |burst| OrdMap::unit(Name::new("l").unwrap(), rate(burst));
    let (parts, other) = (one(&allowances, "l"), one(&allowances, "other"));
    let mut waits = [allowances.wait(&parts, LONG).boxed(), allowances.wait(&other, LONG).boxed()];
    for wait in &mut waits {
        assert!(wait.now_or_never().is_none());
    }
    let refuses = |due_us| {
        let denied = [denied("l", due_us).denied, denied("other", due_us).denied].concat();
        AcquireReply { grants: Vec::new(), denied, ..AcquireReply::default() }
    };
    let asked = allowances.collect(0).unwrap();
    assert!(allowances.accept(asked.request, &refuses(9_000_000), 10));
    drop(waits);
    allowances.limits_changed(&limits(1), &limits(2));
    assert_eq!(admit(&parts, 10), TokenResult::Dry, "the refusal is forgotten");
    assert!(matches!(admit(&other, 10), TokenResult::Refused { .. }), "of this limit alone");

    // A denial that was decided before the limit changed does not apply to the new limit.
    let mut wait = allowances.wait(&parts, LONG).boxed();
    assert!((&mut wait).now_or_never().is_none());
    let asked = allowances.collect(10_000).unwrap();
    allowances.limits_changed(&limits(2), &OrdMap::new());
    assert!(allowances.accept(asked.request, &refuses(9_000_000), 10_010));
    assert_eq!(admit(&parts, 10_010), TokenResult::Dry);
    drop(wait);
}

#[tokio::test]
async fn closing_returns_all_allowances_and_rejects_waiters() {
    let (allowances, clock) = with(AllowanceCaps::default());
    let (parts, other) = (one(&allowances, "l"), one(&allowances, "other"));
    let mut wait = allowances.wait(&parts, LONG).boxed();
    assert!((&mut wait).now_or_never().is_none());
    let asked = allowances.collect(0).unwrap();
    clock.0.store(10, Ordering::Relaxed);
    allowances.accept(asked.request, &granted("l", 5, 9), 10);
    assert!(matches!(wait.await, TokenResult::Admitted { .. }));
    let mut waits = allowances.wait(&other, LONG).boxed();
    assert!((&mut waits).now_or_never().is_none());
    let closing = allowances.close_all(20).unwrap();
    let [(bucket, spent)] = &closing.reports[..] else { panic!("{closing:?}") };
    assert_eq!((bucket, spent.allowance_use().map(|it| (it.spent, it.is_closed))), (&id("l"), Some((1, true))));
    assert_eq!(waits.await, TokenResult::Dry);
    assert!(allowances.is_asking());
    assert_eq!(allowances.wait(&parts, LONG).await, TokenResult::Dry);
    assert_eq!(allowances.collect(9_000_000), None);
}

#[test]
fn only_time_or_a_newer_lease_ends_an_order_to_serve() {
    let (allowances, _) = with(AllowanceCaps::default());
    let outage = allowances.outage();
    outage.order_serving(500, LONG);
    let (expired, given_up, newer) = (Lease::until(500), Lease::default(), Lease::until(2_000));
    assert_eq!([&expired, &given_up, &newer].map(|lease| outage.is_order_over(lease)), [false, false, true]);
    outage.order_serving(500, Duration::ZERO);
    assert!(outage.is_order_over(&expired));
}
