//! The guarantees of a node's tokens, one scenario each.

use super::*;
use machine::bucket::Limit;
use machine::{
    Name, Tick, Wall,
    allowance::{AcquireReply, DeniedBucket, Grant},
    limit::{Rate, Rule},
};
use std::sync::atomic::AtomicU64;

const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: 1_000_000,
    election_us: 500_000,
    idle_us: 500_000,
    patience_us: 2_000_000,
    return_us: 200_000,
    share_idle_us: 300_000_000,
};

fn id(limit: &str) -> BucketId {
    BucketId { limit: Name::new(limit).unwrap(), subject: b"anna".as_slice().into() }
}

fn limit(generation: u64) -> Limit {
    let rule = Rule::Rate(Rate { tokens: 100, period_us: 1_000_000, burst: 500 });
    Limit { rule, generation, changed: Tick(0), spent_until: Wall(0) }
}

fn grant(limit: &str, allowance: u64, amount: u64) -> Grant {
    Grant { bucket: id(limit), allowance, amount, ttl_us: 2_000_000, left: 0 }
}

fn slots(tokens: &mut LocalTokens, limits: &[&str]) -> Vec<(Arc<Slot>, u64)> {
    limits.iter().map(|limit| (tokens.slot(&id(limit), 100, 0), 1)).collect()
}

fn answer(grants: Vec<Grant>) -> AcquireReply {
    AcquireReply { grants, ..AcquireReply::default() }
}

#[test]
fn a_cold_bucket_asks_at_once_and_the_ttl_counts_from_the_request() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    assert_eq!(admit(&parts, 1_000), TokenResult::Dry);
    tokens.wait(&parts);
    let asked = tokens.collect(1_000).unwrap();
    assert_eq!((asked.request, asked.wants[0].waiting), (1, 1));
    assert!(tokens.accept(1, &answer(vec![grant("l", 5, 2)]), 900_000));
    assert_eq!(admit(&parts, 2_000_999), TokenResult::Admitted { at_us: 2_000_999 });
    assert_eq!(admit(&parts, 2_001_000), TokenResult::Dry, "counted from the request, not from the answer");
}

#[test]
fn a_duplicate_reply_is_ignored() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    let granted = answer(vec![grant("l", 5, 1)]);
    assert!(tokens.accept(1, &granted, 10));
    assert!(!tokens.accept(1, &granted, 20));
    assert_eq!(admit(&parts, 30), TokenResult::Admitted { at_us: 30 });
    assert_eq!(admit(&parts, 30), TokenResult::Dry);
}

/// A worker is paused after reading the clock. An allowance that arrives meanwhile has expired by the time it resumes.
#[test]
fn a_request_spends_only_what_arrived_before_it_read_the_clock() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    assert!(tokens.accept(1, &answer(vec![grant("l", 5, 2)]), 2_500_000));
    assert_eq!(admit(&parts, 1_000), TokenResult::Dry);
    assert_eq!(
        admit_arrived(&parts, 1_000, u64::MAX),
        TokenResult::Admitted { at_us: 1_000 },
        "what it would have spent"
    );
}

#[test]
fn a_refused_request_spends_from_none_of_its_limits() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["a", "b"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    let denied = DeniedBucket { bucket: id("b"), due_us: 700 };
    tokens.accept(
        1,
        &AcquireReply { grants: vec![grant("a", 5, 3)], denied: vec![denied], ..AcquireReply::default() },
        10,
    );
    assert_eq!(admit(&parts, 100), TokenResult::Refused { retry_us: 610 });
    assert_eq!(parts[0].0.remaining(100), 3);
    tokens.done_waiting(&parts);
    let reported = tokens.collect(600_000).unwrap();
    assert_eq!(reported.reports, [(id("a"), BucketReport::Closed { allowance: 5, spent: 0 })]);
}

#[test]
fn denying_an_expensive_request_does_not_reject_cheaper_ones() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let small = slots(&mut tokens, &["l"]);
    let large = [(Arc::clone(&small[0].0), 70)];
    tokens.wait(&large);
    tokens.collect(0).unwrap();
    let denied = DeniedBucket { bucket: id("l"), due_us: 1_000_000_000 };
    tokens.accept(1, &AcquireReply { denied: vec![denied], ..AcquireReply::default() }, 10);
    tokens.done_waiting(&large);
    assert_eq!(admit(&large, 20), TokenResult::Refused { retry_us: 999_999_990 });
    assert_eq!(admit(&small, 20), TokenResult::Dry, "the cluster may have as much as that");
    tokens.wait(&small);
    assert_eq!(tokens.collect(10_000).unwrap().wants[0].parts[0].cost, 1);
}

/// A request can cost more than any single allowance that the node holds.
#[test]
fn too_small_allowances_are_returned_with_the_next_acquire() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let small = slots(&mut tokens, &["l"]);
    let large = [(Arc::clone(&small[0].0), 3)];
    let denied = DeniedBucket { bucket: id("l"), due_us: 1_000_000_000 };
    for (request, allowance, denied) in [(1, 5, Vec::new()), (2, 6, vec![denied])] {
        tokens.wait(&small);
        tokens.collect(request * 10_000).unwrap();
        tokens.done_waiting(&small);
        let granted = AcquireReply { grants: vec![grant("l", allowance, 2)], denied, ..AcquireReply::default() };
        assert!(tokens.accept(request, &granted, request * 10_000));
    }
    assert_eq!(admit(&large, 30_000), TokenResult::Dry, "two and two");
    tokens.wait(&large);
    let asked = tokens.collect(30_000).unwrap();
    assert!(
        asked.reports.iter().all(|(_, it)| matches!(it, BucketReport::Closed { .. })) && asked.reports.len() == 2,
        "{asked:?}"
    );
    assert_eq!((asked.wants[0].parts[0].cost, asked.wants[0].waiting), (3, 1));
    tokens.done_waiting(&large);
    tokens.accept(asked.request, &answer(vec![grant("l", 7, 4)]), 30_000);
    assert_eq!(admit(&large, 30_000), TokenResult::Admitted { at_us: 30_000 });
    // A request that costs more than the bucket can ever hold does not make the node return anything.
    let too_large = [(Arc::clone(&small[0].0), 101)];
    tokens.wait(&too_large);
    tokens.collect(40_000);
    assert_eq!(small[0].0.remaining(40_000), 1);
}

#[test]
fn reports_are_cumulative_and_repeated_until_they_are_answered() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    tokens.accept(1, &answer(vec![grant("l", 5, 50)]), 10);
    tokens.done_waiting(&parts);
    for _ in 0..10 {
        assert_eq!(admit(&parts, 100), TokenResult::Admitted { at_us: 100 });
    }
    let spent = |acquire: &Acquire| acquire.reports[0].1.allowance_use().unwrap().spent;
    let first = tokens.collect(60_000).unwrap();
    assert_eq!(spent(&first), 10);
    assert_eq!(tokens.collect(70_000), None, "one at a time");
    assert_eq!(tokens.under_way(), Some(&first));
    assert_eq!(admit(&parts, 70_000), TokenResult::Admitted { at_us: 70_000 });
    assert!(tokens.accept(first.request, &AcquireReply::default(), 80_000));
    let second_us = 60_000 + PACE.renew_us;
    assert_eq!(spent(&tokens.collect(second_us).unwrap()), 11, "the ten acknowledged tokens are included");
    assert_eq!(tokens.collect(second_us + PACE.patience_us - 1), None);
    // No reply comes, and meanwhile the allowance expires.
    let closed = [(id("l"), BucketReport::Closed { allowance: 5, spent: 11 })];
    assert_eq!(tokens.collect(second_us + PACE.patience_us).unwrap().reports, closed);
    let last_us = second_us + 2 * PACE.patience_us;
    let last = tokens.collect(last_us).unwrap();
    assert_eq!(last.reports, closed);
    assert!(tokens.accept(last.request, &AcquireReply::default(), last_us));
    assert_eq!(tokens.collect(last_us + PACE.patience_us), None);
}

#[test]
fn an_idle_slot_returns_its_tokens_and_is_removed() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    tokens.accept(1, &answer(vec![grant("l", 5, 9)]), 10);
    tokens.done_waiting(&parts);
    assert_eq!(admit(&parts, 10), TokenResult::Admitted { at_us: 10 });
    assert_eq!(tokens.collect(60_000), None, "one request says nothing of those to come");
    let closing = tokens.collect(700_000).unwrap();
    assert_eq!(closing.reports, [(id("l"), BucketReport::Closed { allowance: 5, spent: 1 })]);
    assert_eq!(admit(&parts, 700_000), TokenResult::Dry);
    tokens.accept(closing.request, &AcquireReply::default(), 701_000);
    drop(parts);
    assert_eq!(tokens.collect(3_000_000), None);
    assert!(tokens.is_empty());
}

#[test]
fn a_warm_slot_asks_ahead_before_it_runs_dry_and_about_once_a_second() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = vec![(tokens.slot(&id("l"), 100_000, 0), 1)];
    tokens.wait(&parts);
    let first = tokens.collect(0).unwrap();
    tokens.accept(first.request, &answer(vec![grant("l", 1, 1)]), 0);
    tokens.done_waiting(&parts);
    let (mut asked, mut dry) = (0, 0);
    for step in 1..10_000_u64 {
        let now = step * 1_000;
        if !matches!(admit(&parts, now), TokenResult::Admitted { .. }) {
            dry += 1;
            tokens.wait(&parts);
        }
        if let Some(acquire) = tokens.collect(now) {
            asked += 1;
            let amount = acquire.wants.iter().map(|want| want.waiting + want.ahead).sum();
            if amount > 0 {
                tokens.accept(acquire.request, &answer(vec![grant("l", step, amount)]), now);
            } else {
                tokens.accept(acquire.request, &AcquireReply::default(), now);
            }
            if tokens.waiting.len() == 1 {
                tokens.done_waiting(&parts);
            }
        }
    }
    assert!(asked < 40, "{asked} requests in ten seconds");
    assert!(dry < 60, "{dry} requests of ten thousand found nothing");
}

fn id_of(number: usize) -> BucketId {
    BucketId { limit: Name::new("l").unwrap(), subject: number.to_be_bytes().as_slice().into() }
}

/// Grants everything that was requested.
fn grant_all(asked: &Acquire, first: u64) -> AcquireReply {
    let parts = asked.wants.iter().flat_map(|want| want.parts.iter().map(move |part| (part, want)));
    let grants = parts.zip(first..).map(|((part, want), allowance)| Grant {
        bucket: part.bucket.clone(),
        allowance,
        amount: part.cost * (want.waiting + want.ahead),
        ttl_us: 2_000_000,
        left: 0,
    });
    answer(grants.collect())
}

#[test]
fn acquires_are_bounded_and_every_bucket_gets_a_turn() {
    const COUNT: usize = 20_000;
    let mut tokens = LocalTokens::new(1, 77, PACE).without_budget();
    let slots: Vec<_> = (0..COUNT).map(|number| vec![(tokens.slot(&id_of(number), 1_000, 0), 1)]).collect();
    slots.iter().for_each(|parts| tokens.wait(parts));
    let mut asked = BTreeSet::new();
    for cycle in 0..3 {
        let now = cycle * 10_000;
        let acquire = tokens.collect(now).unwrap();
        assert!(acquire.wants.len() <= WANTS_PER_ACQUIRE_MAX);
        asked.extend(acquire.wants.iter().map(|want| want.parts[0].bucket.clone()));
        assert!(tokens.accept(acquire.request, &AcquireReply::default(), now + 1));
    }
    assert_eq!(asked.len(), COUNT, "no bucket is asked for twice before all were asked for");
}

#[test]
fn a_flood_under_one_limit_delays_neither_the_wants_nor_the_reports_of_another() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let recall = |bucket| machine::allowance::Recall { node: 1, bucket, share: 1 };
    let quiet = slots(&mut tokens, &["quiet"]);
    tokens.wait(&quiet);
    // The flood's requests are newer, its queues longer, and its reports more overdue.
    for number in 0..3_000 {
        let parts = [(tokens.slot(&id_of(number), 100, 0), 1)];
        tokens.wait(&parts);
        tokens.wait(&parts);
        tokens.recall(&[recall(id_of(number))], 0);
    }
    tokens.recall(&[recall(id("recalled"))], 1);
    let asked = tokens.collect(1).unwrap();
    assert!(tokens.budget.leaves_waiting && tokens.budget.leaves_due);
    assert!(asked.wants.iter().any(|want| want.parts[0].bucket == id("quiet")));
    assert!(asked.reports.iter().any(|(bucket, _)| *bucket == id("recalled")));
}

#[test]
#[ignore = "in-process"]
fn reports_that_do_not_fit_an_acquire_are_sent_later() {
    const COUNT: usize = 40_000;
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let slots: Vec<_> = (0..COUNT).map(|number| vec![(tokens.slot(&id_of(number), 1, 0), 1)]).collect();
    slots.iter().for_each(|parts| tokens.wait(parts));
    let (mut granted, mut now, mut closed) = (0, 0, BTreeMap::new());
    while closed.len() < COUNT {
        now += 10_000;
        assert!(now < 10_000_000, "{} of {COUNT} were reported", closed.len());
        let Some(acquire) = tokens.collect(now) else { continue };
        assert!(acquire.reports.len() <= REPORTS_PER_ACQUIRE_MAX);
        for (_, report) in &acquire.reports {
            let spent = report.allowance_use().unwrap();
            let known = closed.insert(spent.allowance, spent.spent);
            assert_eq!(
                (known, spent.is_closed, spent.spent),
                (None, true, 1),
                "each close once, for each was answered"
            );
        }
        tokens.accept(acquire.request, &grant_all(&acquire, granted), now);
        granted += acquire.wants.len() as u64;
        for parts in &slots {
            if matches!(admit(parts, now), TokenResult::Admitted { .. }) {
                tokens.done_waiting(parts);
            }
        }
    }
}

#[test]
#[ignore = "in-process"]
fn closing_takes_as_many_requests_as_it_needs() {
    const COUNT: usize = 40_000;
    let mut tokens = LocalTokens::new(1, 77, PACE).without_budget();
    let slots: Vec<_> = (0..COUNT).map(|number| vec![(tokens.slot(&id_of(number), 1, 0), 1)]).collect();
    slots.iter().for_each(|parts| tokens.wait(parts));
    let mut granted = 0;
    for cycle in 0..4 {
        let Some(acquire) = tokens.collect(cycle * 10_000) else { break };
        tokens.accept(acquire.request, &grant_all(&acquire, granted), cycle * 10_000);
        granted += acquire.wants.len() as u64;
    }
    let mut closed = BTreeSet::new();
    while let Some(acquire) = tokens.close_all(50_000) {
        assert!(acquire.wants.is_empty() && acquire.reports.len() <= REPORTS_PER_ACQUIRE_MAX);
        closed.extend(acquire.reports.iter().map(|(_, report)| report.allowance_use().unwrap().allowance));
        tokens.accept(acquire.request, &AcquireReply::default(), 50_000);
    }
    assert_eq!(closed.len() as u64, granted);
}

#[test]
fn a_limit_change_clears_its_cached_denials() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let (parts, others) = (slots(&mut tokens, &["l"]), slots(&mut tokens, &["m"]));
    let denied = |limit| DeniedBucket { bucket: id(limit), due_us: 1_000_000_000 };
    let no = AcquireReply { grants: Vec::new(), denied: vec![denied("l"), denied("m")], ..AcquireReply::default() };
    tokens.wait(&parts);
    tokens.wait(&others);
    tokens.collect(0).unwrap();
    tokens.accept(1, &no, 10);
    assert!(matches!(admit(&parts, 20), TokenResult::Refused { .. }));
    assert_eq!(tokens.collect(10_000), None, "who is refused from memory is not asked for");
    tokens.limit_changed(&Name::new("l").unwrap(), Some(&limit(2)), 20_000);
    assert_eq!(admit(&parts, 20_000), TokenResult::Dry);
    assert!(matches!(admit(&others, 20_000), TokenResult::Refused { .. }), "another limit has not changed");
    let asked = tokens.collect(20_000).unwrap();
    assert_eq!(asked.wants.len(), 1);
    // The limit changes again while this request is in flight, so the reply may be based on the old rule.
    tokens.limit_changed(&Name::new("l").unwrap(), Some(&limit(3)), 20_000);
    tokens.accept(asked.request, &no, 20_010);
    assert_eq!(admit(&parts, 20_020), TokenResult::Dry);
    let asked = tokens.collect(30_000).unwrap();
    tokens.accept(asked.request, &no, 30_010);
    assert!(matches!(admit(&parts, 30_020), TokenResult::Refused { .. }), "now it counts");
}

#[test]
fn an_exhausted_limit_rejects_even_if_another_is_found_dry_first() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["a", "b"]);
    tokens.wait(&parts);
    tokens.collect(0).unwrap();
    tokens.accept(
        1,
        &AcquireReply {
            grants: Vec::new(),
            denied: vec![DeniedBucket { bucket: id("b"), due_us: 900 }],
            ..AcquireReply::default()
        },
        10,
    );
    assert_eq!(admit(&parts, 110), TokenResult::Refused { retry_us: 800 });
}

#[test]
fn a_grant_that_arrives_after_its_request_timed_out_is_returned() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    let first = tokens.collect(0).unwrap();
    let second = tokens.collect(PACE.patience_us).unwrap();
    let late = answer(vec![grant("l", 5, 9)]);
    assert!(!tokens.accept(first.request, &late, PACE.patience_us + 1));
    assert!(!tokens.accept(first.request, &late, PACE.patience_us + 2));
    assert_eq!(admit(&parts, PACE.patience_us + 3), TokenResult::Dry);
    tokens.accept(second.request, &AcquireReply::default(), PACE.patience_us + 4);
    let closing = tokens.collect(PACE.patience_us + 10_000).unwrap();
    assert_eq!(closing.reports, [(id("l"), BucketReport::Closed { allowance: 5, spent: 0 })]);
}

#[test]
fn the_refresher_sleeps_while_nothing_is_in_use() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    assert_eq!(tokens.next_us(), None);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    assert!(tokens.next_us().unwrap() <= 7, "at once");
    tokens.collect(7).unwrap();
    assert_eq!(tokens.next_us(), Some(7 + PACE.patience_us), "it waits for the answer");
    tokens.accept(1, &answer(vec![grant("l", 5, 9)]), 10);
    tokens.done_waiting(&parts);
    drop(parts);
    let mut looks = 0;
    while let Some(next) = tokens.next_us() {
        looks += 1;
        assert!(looks < 100 && next < 10_000_000, "{looks} looks until {next}");
        if let Some(acquire) = tokens.collect(next) {
            tokens.accept(acquire.request, &AcquireReply::default(), next);
        }
    }
    assert!(tokens.is_empty());
}

#[test]
fn a_single_request_triggers_no_prefetch() {
    let mut tokens = LocalTokens::new(1, 77, PACE);
    let parts = slots(&mut tokens, &["l"]);
    tokens.wait(&parts);
    let (mut asked, mut ahead) = (0, 0);
    for now in (0..3_000_000).step_by(1_000) {
        let Some(acquire) = tokens.collect(now) else { continue };
        asked += 1;
        ahead += acquire.wants.iter().map(|want| want.ahead).sum::<u64>();
        tokens.accept(acquire.request, &grant_all(&acquire, 5), now);
        if asked == 1 {
            assert!(matches!(admit(&parts, now), TokenResult::Admitted { .. }));
            tokens.done_waiting(&parts);
        }
    }
    assert_eq!((asked, ahead), (2, 0), "one to ask, one to give back");
}

/// Runs against the real replicated buckets: a limit that refills slowly must not lose unspent tokens.
#[test]
#[ignore = "in-process"]
fn unspent_tokens_return_to_the_bucket_after_any_burst() {
    use machine::{
        At, Tick, Wall,
        allowance::Buckets,
        bucket::{Limit, Terms},
        limit::{Rate, Rule},
    };
    let pace = RefreshSettings { election_us: 900_000, idle_us: 1_500_000, ..PACE };
    let rule = Rule::Rate(Rate { tokens: 1, period_us: 3_600_000_000, burst: 40 });
    for requests in 1..=30_u64 {
        for gap_us in [100, 9_000, 70_000, 300_000] {
            let mut limits = machine::Registry::default().limits;
            limits
                .insert(Name::new("l").unwrap(), Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) });
            let mut buckets = Buckets::default();
            let mut tokens = LocalTokens::new(1, 77, pace);
            let parts = vec![(tokens.slot(&id("l"), 40, 0), 1)];
            let (mut admitted, mut waits, mut under_way) = (0, false, None);
            let mut now = 0;
            while now < requests * gap_us + 5_000_000 {
                now += 100;
                let at = At { tick: Tick(now), wall: Wall(1_795_347_000_000 + now / 1_000) };
                if waits || (admitted < requests && now >= admitted * gap_us) {
                    match admit(&parts, now) {
                        TokenResult::Admitted { .. } => {
                            admitted += 1;
                            if std::mem::take(&mut waits) {
                                tokens.done_waiting(&parts);
                            }
                        }
                        _ if !waits => {
                            tokens.wait(&parts);
                            waits = true;
                        }
                        _ => {}
                    }
                }
                if let Some(acquire) = tokens.collect(now) {
                    under_way = Some((now + 3_000, acquire));
                }
                if let Some((_, acquire)) = under_way.take_if(|(arrives, _)| *arrives <= now) {
                    let terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
                    let answers = buckets.acquire(&limits, at, terms, std::slice::from_ref(&acquire));
                    tokens.accept(acquire.request, &answers[0], now);
                }
            }
            assert_eq!(admitted, requests);
            let at = At { tick: Tick(now), wall: Wall(1_795_347_000_000 + now / 1_000) };
            let left = buckets.peek(&limits, at, &id("l")).unwrap();
            assert_eq!((left.available(), left.outstanding()), (40 - requests, 0), "{requests} every {gap_us} us");
        }
    }
}

/// Workers spend as fast as they can while the refresher closes idle or expired allowances and fetches new ones. The
/// admitted tokens never exceed the granted tokens, nor the tokens reported as spent at close.
#[test]
fn concurrent_workers_never_spend_more_than_granted_or_reported() {
    use std::sync::atomic::AtomicBool;
    let pace = RefreshSettings {
        cycle_us: 1,
        renew_us: 20,
        election_us: 10,
        idle_us: 1_000,
        patience_us: 1_000_000,
        return_us: 2,
        ..PACE
    };
    let mut tokens = LocalTokens::new(1, 77, pace);
    let names = ["a", "b", "c"];
    let slots: Vec<Arc<Slot>> = names.iter().map(|name| tokens.slot(&id(name), 100, 0)).collect();
    let (now, stop, attempts) = (AtomicU64::new(1), AtomicBool::new(false), AtomicU64::new(0));
    let mut closed: BTreeMap<u64, (BucketId, u64)> = BTreeMap::new();
    let mut granted: BTreeMap<u64, (BucketId, u64)> = BTreeMap::new();
    let note = |acquire: &Acquire, closed: &mut BTreeMap<u64, (BucketId, u64)>| {
        for (id, report) in &acquire.reports {
            let Some(spent) = report.allowance_use().filter(|it| it.is_closed) else { continue };
            closed.insert(spent.allowance, (id.clone(), spent.spent));
        }
    };
    let admitted = std::thread::scope(|scope| {
        let worker = |seed: u64| {
            let (slots, now, stop, attempts) = (&slots, &now, &stop, &attempts);
            move || {
                let (mut admitted, mut random) = ([0_u64; 3], seed);
                while !stop.load(Ordering::Relaxed) {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    let mut parts = Vec::new();
                    let mut places = Vec::new();
                    for (place, slot) in slots.iter().enumerate() {
                        let cost = random >> (20 + 4 * place) & 7;
                        if cost > 0 {
                            parts.push((Arc::clone(slot), cost));
                            places.push((place, cost));
                        }
                    }
                    if matches!(admit(&parts, now.load(Ordering::Relaxed)), TokenResult::Admitted { .. }) {
                        places.iter().for_each(|(place, cost)| admitted[*place] += cost);
                    }
                    attempts.fetch_add(1, Ordering::Relaxed);
                }
                admitted
            }
        };
        let workers: Vec<_> = (1..=3).map(|seed| scope.spawn(worker(seed))).collect();
        let parts: Vec<_> = slots.iter().map(|slot| (Arc::clone(slot), 7)).collect();
        let mut allowance = 0;
        for step in 1..500_u64 {
            let time = step * 20;
            // On a busy machine, yielding alone does not let the workers run.
            let due = attempts.load(Ordering::Relaxed) + 16;
            while attempts.load(Ordering::Relaxed) < due
                && !workers.iter().any(std::thread::ScopedJoinHandle::is_finished)
            {
                std::thread::yield_now();
            }
            now.store(time, Ordering::Relaxed);
            if step % 3 == 0 {
                tokens.wait(&parts);
            }
            if step % 7 == 0 {
                // Close every allowance while the workers are spending.
                for state in tokens.states.values_mut() {
                    state.close(|_| true);
                }
            }
            if let Some(acquire) = tokens.collect(time) {
                note(&acquire, &mut closed);
                let mut grants = Vec::new();
                for (place, name) in names.iter().enumerate().filter(|_| !acquire.wants.is_empty()) {
                    allowance += 1;
                    let amount = 200 + (allowance * 7 + place as u64) % 500;
                    granted.insert(allowance, (id(name), amount));
                    grants.push(Grant { bucket: id(name), allowance, amount, ttl_us: 400, left: 0 });
                }
                tokens.accept(acquire.request, &answer(grants), time);
            }
            if step % 3 == 0 {
                tokens.done_waiting(&parts);
            }
        }
        while let Some(acquire) = tokens.close_all(1_000_000) {
            note(&acquire, &mut closed);
            tokens.accept(acquire.request, &AcquireReply::default(), 1_000_000);
        }
        // No tokens can be spent any more, however long the workers keep running.
        std::thread::yield_now();
        stop.store(true, Ordering::Relaxed);
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap())
            .fold([0; 3], |sum: [u64; 3], one| std::array::from_fn(|place| sum[place] + one[place]))
    });
    assert_eq!(closed.len(), granted.len(), "each allowance is closed once");
    for (place, name) in names.iter().enumerate() {
        let sum = |of: &BTreeMap<u64, (BucketId, u64)>| {
            of.values().filter(|(bucket, _)| *bucket == id(name)).map(|(_, amount)| amount).sum::<u64>()
        };
        let (granted, closed, admitted) = (sum(&granted), sum(&closed), admitted[place]);
        assert!(admitted > 500, "only {admitted} of {name} were put to the test");
        assert!(admitted <= closed && closed <= granted, "{name}: {admitted} admitted, {closed} closed, {granted}");
    }
}
