//! The sizes of standing shares, by the nodes that a subject uses.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use imbl::OrdMap;
use machine::{
    At, Name, Tick, Wall,
    allowance::{Acquire, BucketId, Buckets, Part, Served, Sharing, Want},
    bucket::{AllowanceUse, Bucket, BucketReport, Limit, QuotaReport, TOKEN_FRACTIONS, Terms},
    limit::{Quota, Rate, Rule, Window},
};

const AT: At = At { tick: Tick(7), wall: Wall(1_795_348_800_000) };

/// One subject in a cluster of 30 nodes. No time passes.
struct Subject {
    buckets: Buckets,
    limits: OrdMap<Name, Limit>,
    id: BucketId,
    is_sticky: bool,
    requests: u64,
}

impl Subject {
    fn new(rule: Rule, is_sticky: bool) -> Self {
        let id = BucketId { limit: Name::new("plan").unwrap(), subject: b"anna".as_slice().into() };
        let limit = Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) };
        Self { buckets: Buckets::default(), limits: OrdMap::unit(id.limit.clone(), limit), id, is_sticky, requests: 0 }
    }

    fn with_burst(burst: u64, is_sticky: bool) -> Self {
        Self::new(Rule::Rate(Rate { tokens: 1, period_us: 1_000_000, burst }), is_sticky)
    }

    fn send(&mut self, node: u64, reports: &[BucketReport], waiting: u64) -> Served {
        self.requests += 1;
        let want = Want { parts: vec![Part { bucket: self.id.clone(), cost: 1 }], waiting, ahead: 0 };
        let reports = reports.iter().map(|report| (self.id.clone(), *report)).collect();
        let acquire = Acquire { node, incarnation: node, request: self.requests, reports, wants: vec![want] };
        let sharing = Sharing::at_level(machine::Feature::StickyShares.level() - u32::from(!self.is_sticky), 30);
        let terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
        let served = self.buckets.serve(&self.limits, AT, terms, sharing, &[acquire]);
        assert!(self.bucket().check(self.buckets.next_allowance, AT), "{:?}", self.bucket());
        served
    }

    fn ask(&mut self, node: u64) -> Served {
        self.send(node, &[BucketReport::NoShare], 1)
    }

    /// The close of a node's share with no whole token left.
    fn dry_close(&self, node: u64, fraction: u64) -> BucketReport {
        let share = *self.bucket().shares().iter().find(|share| share.node == node).unwrap();
        BucketReport::Closed { allowance: share.id, spent: BucketReport::less_fraction(share.burst.into(), fraction) }
    }

    fn exchange(&mut self, node: u64) -> Served {
        self.send(node, &[self.dry_close(node, 0), BucketReport::NoShare], 1)
    }

    fn bucket(&self) -> Bucket {
        self.buckets.peek(&self.limits, AT, &self.id).unwrap()
    }

    /// Each share's node, capacity and divisor of the rate.
    fn shares(&self) -> Vec<(u64, u32, u32)> {
        self.bucket().shares().iter().map(|share| (share.node, share.burst, share.one_of)).collect()
    }
}

#[test]
fn the_first_three_nodes_get_a_token_and_the_bucket_keeps_one() {
    for (burst, holders) in [(1, 0), (2, 1), (3, 2), (10, 3)] {
        let mut subject = Subject::with_burst(burst, true);
        for node in 1..=burst.min(5) {
            subject.ask(node);
        }
        assert_eq!(subject.shares(), (1..=holders).map(|node| (node, 1, 30)).collect::<Vec<_>>(), "burst {burst}");
    }
}

#[test]
fn a_dry_share_grows_until_a_third_node_asks() {
    let mut subject = Subject::with_burst(120, true);
    subject.ask(1);
    assert_eq!(subject.shares(), [(1, 4, 30)]);
    subject.exchange(1);
    assert!(subject.ask(2).recalls.is_empty() && subject.exchange(2).recalls.is_empty());
    assert_eq!(subject.shares(), [(1, 60, 2), (2, 40, 3)]);
    let recalled: Vec<u64> = subject.ask(3).recalls.iter().map(|recall| recall.node).collect();
    assert_eq!(recalled, [1, 2]);
    subject.exchange(1);
    assert_eq!(subject.shares(), [(2, 40, 3), (3, 4, 30), (1, 4, 30)]);
}

#[test]
fn fractions_of_a_token_add_up_and_return_once() {
    let mut subject = Subject::with_burst(10, true);
    subject.ask(1);
    subject.ask(2);
    let closes = [1, 2].map(|node| subject.dry_close(node, TOKEN_FRACTIONS / 2));
    for (node, close, available) in [(1, 0, 8), (1, 0, 8), (2, 1, 9)] {
        subject.send(node, &[closes[close]], 0);
        assert_eq!(subject.bucket().available(), available);
    }
}

#[test]
fn a_share_that_never_arrived_returns_no_fraction() {
    let mut subject = Subject::with_burst(10, true);
    for node in 1..=3 {
        subject.ask(node);
        subject.send(
            node,
            &[AllowanceUse { spent: BucketReport::NEVER_HELD, ..subject.dry_close(node, 0).allowance_use().unwrap() }
                .into()],
            0,
        );
    }
    assert_eq!((subject.shares(), subject.bucket().available()), (vec![], 7));
}

#[test]
fn the_first_two_nodes_get_a_quota_s_share_as_in_a_cluster_of_three() {
    for (is_sticky, sizes) in [(true, [20, 20, 2]), (false, [2, 2, 2])] {
        let mut subject = Subject::new(Rule::Quota(Quota { amount: 600, window: Window::Day }), is_sticky);
        let wanted = QuotaReport::WantsShare { target: 32, call: 0 }.into();
        assert_eq!([1, 2, 3].map(|node| subject.send(node, &[wanted], 1).answers[0].shares[0].burst), sizes);
    }
}

#[test]
fn below_the_feature_level_shares_follow_the_size_of_the_cluster() {
    let mut subject = Subject::with_burst(10, false);
    subject.ask(1);
    assert_eq!(subject.shares(), []);
    let mut subject = Subject::with_burst(120, false);
    subject.ask(1);
    subject.exchange(1);
    assert_eq!(subject.shares(), [(1, 4, 30)]);
}
