//! The accounts of a quota in cases that the simulation does not reach: crash loops, excess across windows, restores.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use imbl::OrdMap;
use machine::{
    At, Name, Tick, Wall,
    allowance::{Acquire, BucketId, Buckets, Part, Served, Sharing, Want},
    bucket::{Bucket, BucketReport, Limit, QuotaReport, QuotaUse, Terms},
    cap::EXPIRED_ALLOWANCES_MAX,
    limit::{Quota, Rule, Window},
};

const WANTS_SHARE: QuotaReport = QuotaReport::WantsShare { target: 32, call: 0 };

/// One subject under a quota of 30,000 a minute, on the first of three nodes.
struct Plan {
    buckets: Buckets,
    limits: OrdMap<Name, Limit>,
    id: BucketId,
    at: At,
    requests: u64,
}

impl Plan {
    fn new() -> Self {
        let id = BucketId { limit: Name::new("plan").unwrap(), subject: b"anna".as_slice().into() };
        let rule = Rule::Quota(Quota { amount: 30_000, window: Window::Minute });
        let limit = Limit { rule, generation: 5, changed: Tick(0), spent_until: Wall(0) };
        let at = At { tick: Tick(7), wall: Wall(1_795_348_800_000) };
        Self { buckets: Buckets::default(), limits: OrdMap::unit(id.limit.clone(), limit), id, at, requests: 0 }
    }

    fn send(&mut self, incarnation: u64, report: impl Into<BucketReport>) -> Served {
        self.requests += 1;
        let report = report.into();
        let want = Want { parts: vec![Part { bucket: self.id.clone(), cost: 1 }], waiting: 1, ahead: 0 };
        let wants = if report == WANTS_SHARE.into() { vec![want] } else { Vec::new() };
        let acquire =
            Acquire { node: 1, incarnation, request: self.requests, reports: vec![(self.id.clone(), report)], wants };
        let terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
        let served = self.buckets.serve(
            &self.limits,
            self.at,
            terms,
            Sharing::at_level(machine::FEATURE_LEVEL_MAX, 3),
            &[acquire],
        );
        assert!(self.bucket().check(self.buckets.next_allowance, self.at), "{:?}", self.bucket());
        served
    }

    fn bucket(&self) -> Bucket {
        self.buckets.peek_quota(&self.limits, self.at, &self.id).unwrap()
    }

    fn next_window(&mut self) {
        self.at.wall = self.at.wall.plus_ms(60_000);
    }
}

/// A bucket whose tally has a different value in every field, for the frozen encoding.
pub(crate) fn eventful_bucket() -> Bucket {
    let mut plan = Plan::new();
    plan.send(301, WANTS_SHARE);
    plan.send(301, QuotaReport::Charge { number: 2, tokens: 30_302 });
    plan.next_window();
    plan.send(301, QuotaReport::Charge { number: 3, tokens: 303 });
    let end = plan.bucket().window_end();
    plan.buckets.book_local(&plan.limits, plan.at, &plan.id, end, 0, 304);
    plan.buckets.forgive(&plan.limits, plan.at, &plan.id);
    plan.buckets.book_local(&plan.limits, plan.at, &plan.id, end, 0, 305);
    plan.bucket()
}

#[test]
fn a_crash_loop_folds_old_shares_into_one_sum() {
    let mut plan = Plan::new();
    for process in 0..300 {
        plan.send(process.into(), WANTS_SHARE);
        plan.send(process.into(), QuotaReport::Charge { number: 1, tokens: 1 });
        plan.buckets.end_tenancy(1, process, machine::Tick(0));
    }
    assert_eq!(plan.bucket().allowances().len(), EXPIRED_ALLOWANCES_MAX);
    assert_eq!(plan.bucket().quota_use(), QuotaUse { used: 300, unconfirmed: 300 * 32, ..QuotaUse::default() });
    assert_eq!(plan.buckets.forgive(&plan.limits, plan.at, &plan.id), 300 * 32);
    assert_eq!(plan.bucket().available(), 30_000 - 300);
}

#[test]
fn an_excess_is_billed_once_and_deducted_from_later_windows() {
    let mut plan = Plan::new();
    let charge = QuotaReport::Charge { number: 1, tokens: 70_000 };
    plan.send(1, charge);
    assert_eq!(plan.bucket().quota_use().used, 70_000);
    plan.next_window();
    plan.send(1, charge);
    for carried in [40_000, 10_000, 0] {
        assert_eq!(plan.bucket().quota_use(), QuotaUse { carried, ..QuotaUse::default() });
        assert_eq!(plan.bucket().available(), 30_000_u64.saturating_sub(carried));
        plan.next_window();
    }
}

#[test]
fn a_charge_that_overdraws_the_quota_recalls_its_shares() {
    let mut plan = Plan::new();
    plan.send(1, WANTS_SHARE);
    assert_eq!(plan.send(1, QuotaReport::Charge { number: 1, tokens: 30_000 - 32 }).recalls, []);
    assert_eq!(plan.send(1, QuotaReport::Charge { number: 2, tokens: 1 }).recalls.len(), 1);
}

#[test]
fn a_share_that_outlives_its_window_is_deducted_but_not_billed_in_the_next() {
    let mut plan = Plan::new();
    let allowance = plan.send(1, WANTS_SHARE).answers[0].shares[0].share;
    plan.next_window();
    plan.send(1, BucketReport::Closed { allowance, spent: 5 });
    assert_eq!(plan.bucket().quota_use(), QuotaUse { carried: 5, ..QuotaUse::default() });
}

#[test]
fn a_quota_that_a_restore_marked_as_spent_can_be_forgiven() {
    let mut plan = Plan::new();
    plan.limits[&plan.id.limit].spent_until = Window::Minute.end(plan.at.wall);
    assert_eq!(plan.bucket().quota_use(), QuotaUse { unconfirmed: 30_000, ..QuotaUse::default() });
    plan.buckets.forgive(&plan.limits, plan.at, &plan.id);
    plan.buckets.sweep(&plan.limits, plan.at, None, 8);
    assert_eq!(plan.bucket().available(), 30_000);
}
