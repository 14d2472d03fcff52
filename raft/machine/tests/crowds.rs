//! The division of a rate with a crowd: seats, floors, and the buckets of subjects that need more than their share.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::{
    property::first::{START, first},
    restore::{apply, at_level, name},
};
use machine::{
    Actor, At, Command, Effects, Entry, Feature, Outcome, State, Tick, Wall,
    allowance::{Acquire, BucketId, Division, Part, Want},
    bucket::{BucketReport, CrowdReport, TOKEN_FRACTIONS, Terms},
    command::{Initialize, Restore},
    limit::{Rate, Rule},
    resource::Change,
    token::TokenSpec,
};

const SECOND_US: u64 = 1_000_000;

/// Two nodes, and a rate of one token a second with a burst of 30. A share holds 10 tokens.
struct Crowded {
    state: State,
    now_us: u64,
    requests: u64,
}

impl Crowded {
    fn at_level(level: u32) -> Self {
        let mut cluster = Self { state: at_level(level), now_us: 1, requests: 0 };
        cluster.admit("n2", [0; 32]);
        cluster.put_limit(1, 30);
        cluster
    }

    fn new() -> Self {
        Self::seated(Feature::Crowds.level())
    }

    fn seated(level: u32) -> Self {
        let mut cluster = Self::at_level(level);
        cluster.join(1);
        cluster.join(2);
        cluster
    }

    fn write(&mut self, actor: Actor, command: Command) {
        let outcome = apply(&mut self.state, actor, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn admit(&mut self, member: &str, token: [u8; 32]) {
        let mut spec = first().member;
        (spec.name, spec.feature_level_max) = (name(member), machine::FEATURE_LEVEL_MAX);
        self.write(Actor::Node(1), Command::AdmitMember { token, spec, public_key: vec![token[0]], learner: false });
    }

    fn put_limit(&mut self, tokens: u64, burst: u64) {
        let rule = Rule::Rate(Rate { tokens, period_us: SECOND_US, burst });
        let changes = vec![Change::PutLimit { name: name("rate"), bytes: b"{}".as_slice().into(), rule }];
        let validated_against = self.state.registry.resources_revision;
        self.write(Actor::Operator(name("root")), Command::ApplyResources { validated_against, changes });
    }

    fn request(&mut self, node: u64, reports: &[(&str, BucketReport)], wants: &[(&str, u64)]) -> Acquire {
        self.requests += 1;
        let want = |(subject, waiting): &(&str, u64)| Want {
            parts: vec![Part { bucket: id(subject), cost: 1 }],
            waiting: *waiting,
            ahead: 0,
        };
        let reports = reports.iter().map(|(subject, report)| (id(subject), *report)).collect();
        Acquire { node, incarnation: node, request: self.requests, reports, wants: wants.iter().map(want).collect() }
    }

    /// Applies an entry, and checks that the state survives a snapshot and a checkpoint.
    fn enter(&mut self, acquires: Vec<Acquire>) -> Effects {
        let (before, at) = (self.state.clone(), At { tick: Tick(self.now_us), wall: Wall(START) });
        let terms = Terms { ttl_us: 2 * SECOND_US, margin_us: 1_000 };
        let effects = self.state.apply_entry(9, &Entry { at, terms, proposals: Vec::new(), acquires });
        let mut records: std::collections::BTreeMap<_, _> = before.records().collect();
        for (key, record) in self.state.changes_since(&before) {
            match record {
                Some(record) => records.insert(key, record),
                None => records.remove(&key),
            };
        }
        assert!(records.clone().into_iter().eq(self.state.records()));
        assert_eq!(State::from_records(records).unwrap(), self.state);
        effects
    }

    fn send(&mut self, node: u64, reports: &[(&str, BucketReport)], wants: &[(&str, u64)]) -> Effects {
        let acquire = self.request(node, reports, wants);
        self.enter(vec![acquire])
    }

    fn join_report(&self) -> BucketReport {
        let generation = self.state.registry.limits[&name("rate")].generation;
        CrowdReport::Join { generation, lasts_us: 60 * SECOND_US }.into()
    }

    fn join(&mut self, node: u64) {
        self.send(node, &[("", self.join_report())], &[]);
    }

    fn give_up(&mut self, node: u64, floor: u64, named: &[(&str, u64)]) {
        let seat = self.division().seat_of(node).unwrap().0;
        let name = |tokens: u64| BucketReport::from(CrowdReport::Named { seat, missing: tokens * TOKEN_FRACTIONS });
        let mut reports = vec![("", CrowdReport::Return { seat, missing: floor * TOKEN_FRACTIONS }.into())];
        reports.extend(named.iter().map(|(subject, tokens)| (*subject, name(*tokens))));
        self.send(node, &reports, &[]);
    }

    /// The tokens that node 1 gets for a subject if it asks for all.
    fn drain(&mut self, subject: &str) -> u64 {
        self.send(1, &[], &[(subject, 99)]).answers[0].grants.iter().map(|grant| grant.amount).sum()
    }

    fn close(&self, node: u64, subject: &str, tokens: u64) -> BucketReport {
        let share = self.state.buckets.buckets[&id(subject)].shares().iter().find(|it| it.node == node).unwrap().id;
        CrowdReport::Close { share, missing: tokens * TOKEN_FRACTIONS }.into()
    }

    fn division(&self) -> &Division {
        &self.state.buckets.divisions[&name("rate")]
    }

    fn holders(&self) -> Vec<Option<u64>> {
        self.division().seats.iter().map(|seat| seat.holder.map(|(node, _)| node)).collect()
    }
}

fn id(subject: &str) -> BucketId {
    BucketId { limit: name("rate"), subject: subject.as_bytes().into() }
}

#[test]
fn a_new_bucket_withholds_each_share_until_its_node_closes_it() {
    let mut cluster = Crowded::new();
    assert_eq!(cluster.drain("anna"), 10);
    for (node, used) in [(1, 10), (2, 3)] {
        let close = cluster.close(node, "anna", used);
        cluster.send(node, &[("anna", close), ("anna", close)], &[]);
    }
    assert_eq!(cluster.drain("anna"), 7);
}

#[test]
fn a_burst_waits_one_lease_for_a_slow_node_s_share() {
    let mut cluster = Crowded::new();
    cluster.drain("anna");
    let denials = [1_900_000, 200_000].map(|later_us| {
        cluster.now_us += later_us;
        cluster.send(1, &[], &[("anna", 9)]).answers[0].denied.len()
    });
    assert_eq!(denials, [0, 1]);
}

#[test]
fn a_lowered_burst_keeps_the_level_that_the_floors_leave() {
    let drained = [30, 20, 10].map(|burst| {
        let mut cluster = Crowded::new();
        [1, 2].into_iter().for_each(|node| cluster.give_up(node, 8, &[]));
        cluster.put_limit(2, burst);
        cluster.drain("anna")
    });
    assert_eq!(drained, [14, 14, 10]);
}

#[test]
fn no_recall_and_no_other_report_ends_an_implicit_share() {
    let mut cluster = Crowded::new();
    assert!(cluster.send(1, &[("anna", BucketReport::NoShare)], &[("anna", 99)]).recalls.is_empty());
    let shares = cluster.state.buckets.buckets[&id("anna")].shares().clone();
    let (own, seat) = (shares.iter().next().unwrap().id, cluster.division().seat_of(1).unwrap().0);
    let named = CrowdReport::Named { seat, missing: 0 }.into();
    let reports = [BucketReport::share(own, 10, 10), BucketReport::NoShare, named, cluster.close(2, "anna", 0)];
    cluster.send(1, &reports.map(|report| ("anna", report)), &[("anna", 1)]);
    let other_process = Acquire { incarnation: 9, ..cluster.request(1, &[("anna", cluster.close(1, "anna", 0))], &[]) };
    cluster.enter(vec![other_process]);
    assert_eq!((shares.len(), cluster.state.buckets.buckets[&id("anna")].shares()), (2, &shares));
}

#[test]
fn a_light_caller_that_asks_gets_the_cluster_s_part_as_a_standing_share() {
    let mut cluster = Crowded::new();
    let shares = cluster.send(1, &[("anna", BucketReport::NoShare)], &[("anna", 1)]).answers.remove(0).shares;
    assert_eq!(shares.iter().map(|share| (share.burst, share.left)).collect::<Vec<_>>(), [(10, 0)]);
    cluster.send(1, &[("anna", cluster.close(1, "anna", 4))], &[]);
    assert_eq!((cluster.state.buckets.shares, cluster.drain("anna")), (2, 6));
}

#[test]
fn a_returned_seat_leaves_its_floor_and_the_buckets_of_named_subjects() {
    let mut cluster = Crowded::new();
    cluster.give_up(2, 2, &[("anna", 9)]);
    assert_eq!(cluster.holders(), [Some(1), None]);
    assert_eq!([cluster.drain("anna"), cluster.drain("ben")], [11, 18]);
    cluster.now_us += 6 * SECOND_US;
    assert_eq!(cluster.drain("carl"), 20);
}

#[test]
fn an_ended_tenancy_leaves_empty_shares() {
    let mut cluster = Crowded::new();
    cluster.write(Actor::Node(1), Command::EndTenancy { node: 2, number: 0 });
    assert_eq!((cluster.holders(), cluster.drain("anna")), (vec![Some(1), None], 10));
    cluster.now_us += 15 * SECOND_US;
    assert_eq!(cluster.drain("ben"), 15);
}

#[test]
fn a_late_request_takes_no_seat() {
    let mut cluster = Crowded::new();
    let late = cluster.request(2, &[("", cluster.join_report())], &[]);
    cluster.give_up(2, 0, &[]);
    let stranger = cluster.request(7, &[("", cluster.join_report())], &[]);
    cluster.enter(vec![late, stranger]);
    assert_eq!(cluster.holders(), [Some(1), None]);
}

#[test]
fn an_edited_rate_is_divided_again_once_all_seats_are_vacant_and_their_floors_fit() {
    let mut cluster = Crowded::new();
    cluster.put_limit(1, 9);
    cluster.give_up(1, 4, &[]);
    cluster.join(1);
    cluster.give_up(2, 4, &[]);
    cluster.join(1);
    assert_eq!((cluster.holders(), cluster.division().share_burst()), (vec![None, None], 10));
    cluster.now_us += 6 * SECOND_US;
    cluster.join(1);
    let (division, now) = (cluster.division(), Tick(cluster.now_us));
    assert_eq!((cluster.holders(), division.share_burst()), (vec![Some(1), None], 3));
    assert!(division.seats.iter().all(|seat| division.missing(seat.full_at, now) == 2 * TOKEN_FRACTIONS));
}

#[test]
fn a_new_member_makes_the_others_return_their_seats() {
    let mut cluster = Crowded::new();
    let token = TokenSpec { public_key: [3; 32], ..first().join_token };
    cluster.write(Actor::Operator(name("root")), Command::CreateJoinToken(token));
    cluster.admit("n3", [3; 32]);
    assert!(!cluster.division().is_outgrown);
    cluster.join(3);
    assert!(cluster.division().is_outgrown);
    [1, 2].into_iter().for_each(|node| cluster.give_up(node, 0, &[]));
    cluster.join(3);
    assert_eq!((cluster.holders(), cluster.division().share_burst()), (vec![Some(3), None, None], 7));
}

#[test]
fn a_new_member_gets_a_seat_once_all_others_have_shrunk_theirs() {
    let mut cluster = Crowded::seated(Feature::WholeRates.level());
    let token = TokenSpec { public_key: [3; 32], ..first().join_token };
    cluster.write(Actor::Operator(name("root")), Command::CreateJoinToken(token));
    cluster.admit("n3", [3; 32]);
    let promises =
        [1, 2].map(|node| CrowdReport::Shrunk { seat: cluster.division().seat_of(node).unwrap().0, one_of: 4 });
    cluster.send(1, &promises.map(|promise| ("", promise.into())), &[]);
    cluster.join(3);
    assert_eq!((cluster.holders(), cluster.division().is_outgrown), (vec![Some(1), Some(2)], false));
    cluster.send(2, &[("", promises[1].into())], &[]);
    cluster.join(3);
    assert_eq!((cluster.holders(), cluster.division().share_burst()), (vec![Some(1), Some(2), Some(3)], 7));
}

#[test]
fn a_raise_keeps_the_seats_and_what_the_floors_lack() {
    let mut cluster = Crowded::seated(Feature::WholeRates.level());
    cluster.give_up(2, 4, &[]);
    cluster.put_limit(2, 60);
    cluster.enter(Vec::new());
    assert!(cluster.division().fits(cluster.state.registry.limits[&name("rate")].generation));
    assert_eq!((cluster.holders(), cluster.division().share_burst()), (vec![Some(1), None], 20));
    assert_eq!(cluster.drain("anna"), 36);
}

#[test]
fn a_raise_returns_nothing_that_was_spent_from_seats_before_a_decrease() {
    let mut cluster = Crowded::seated(Feature::WholeRates.level());
    cluster.put_limit(1, 6);
    assert_eq!(cluster.drain("anna"), 0);
    for node in [1, 2] {
        cluster.send(node, &[("anna", cluster.close(node, "anna", 10))], &[]);
    }
    cluster.put_limit(1, 30);
    assert_eq!(cluster.drain("anna"), 10);
}

#[test]
fn a_division_ends_after_its_time_and_its_floors() {
    let mut cluster = Crowded::new();
    cluster.now_us += 60 * SECOND_US;
    [(1, 0), (2, 1)].into_iter().for_each(|(node, floor)| cluster.give_up(node, floor, &[]));
    assert_eq!(cluster.holders(), [None, None]);
    cluster.now_us += 3 * SECOND_US;
    cluster.enter(Vec::new());
    assert!(cluster.state.buckets.divisions.is_empty());
}

#[test]
fn slow_rates_small_bursts_and_lower_levels_are_not_divided() {
    let level = Feature::Crowds.level();
    for (level, burst, is_divided) in [(level, 60, true), (level, 63, false), (level, 2, false), (level - 1, 30, false)]
    {
        let mut cluster = Crowded::at_level(level);
        cluster.put_limit(1, burst);
        cluster.join(1);
        assert_eq!(!cluster.state.buckets.divisions.is_empty(), is_divided, "burst {burst} at level {level}");
    }
}

#[test]
fn a_restore_forgets_the_division() {
    let mut cluster = Crowded::new();
    let first = Initialize {
        cluster: [8; 16],
        authority_sha256: [1; 32],
        operator_certificate_sha256: [102; 32],
        join_token: TokenSpec { public_key: [1; 32], ..first().join_token },
        ..first()
    };
    let mut first = Initialize { feature_level: Feature::Crowds.level(), ..first };
    first.member.feature_level_max = first.feature_level;
    cluster.write(Actor::Bootstrap, Command::Restore(Box::new(Restore { first, quotas_are_spent: false })));
    cluster.enter(Vec::new());
    assert!(cluster.state.buckets.divisions.is_empty());
}
