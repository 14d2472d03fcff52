//! Guarantee 1 for a crowd whose amounts change: the real state machine and three real nodes, with plans, overrides,
//! namesakes, edits, deletions, joins, crashes and stops. The scenario `crowds` has the leases and the elections.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::trio::{SECOND_US, START_MS, Trio, bucket, name};
use machine::{
    adjustment::AdjustmentAction,
    allowance::BucketId,
    consumer::ConsumerSpec,
    limit::{Rate, Rule},
    plan::{ConsumerPart, LimitPlans},
    resource::{Change, Kind},
};
use session::local_tokens::{CrowdSettings, Slot, TokenResult, admit};
use std::sync::Arc;

const STEP_US: u64 = 10_000;
const CONSUMERS: usize = 8;
const NODES_MAX: usize = 5;
/// The limit's own rule is the second. No two fill in the same time.
const PLANS: [(&str, Rate); 3] = [("free", rate(2, 14)), ("plain", rate(4, 12)), ("pro", rate(9, 50))];
const SETTINGS: CrowdSettings = CrowdSettings {
    newcomers: 2,
    window_us: SECOND_US,
    rush: 2,
    busy_takes: 2,
    lasts_us: 4 * SECOND_US,
    subjects_max: 9_999,
    named_max: 2,
    drain_max_us: u64::MAX,
};

#[test]
#[ignore = "simulations"]
fn changing_amounts_are_never_exceeded_in_a_crowd() {
    let seeds = std::env::var("QUORATE_CROWD_SEEDS").map_or(24, |seeds| seeds.parse().unwrap());
    let implicit: u64 = (0..seeds).map(|seed| CrowdRun::new(seed).run().map_err(|it| (seed, it)).unwrap()).sum();
    assert!(implicit > 500 * seeds, "only {implicit} requests used implicit shares");
}

#[test]
fn a_namesake_starts_with_full_shares_and_an_override_ends_them() {
    let mut run = CrowdRun::new(2);
    run.trio.lossy_us = 0;
    let (take, settle) = (
        |run: &mut CrowdRun| (0..3).map(|node| run.sip(node, 0)).sum::<u64>(),
        |run: &mut CrowdRun, steps| (0..steps).for_each(|_| run.step(false)),
    );
    settle(&mut run, 200);
    assert_eq!([take(&mut run), take(&mut run)], [9, 0]);
    for (change, tokens) in [(Change::DeleteConsumer { name: name("c0") }, 0), (consumer(0, 1), 9)] {
        run.trio.apply(vec![change]);
        (0..3).for_each(|node| run.trio.enforce(node));
        assert_eq!(take(&mut run), tokens);
    }
    settle(&mut run, 800);
    run.set_override(0, Some(rate(1, 1)));
    (0..3).for_each(|node| run.trio.enforce(node));
    assert_eq!(take(&mut run), 0);
}

struct CrowdRun {
    trio: Trio,
    callers: [CrowdCaller; CONSUMERS],
    /// Each node's waiting requests, with their consumer and their start.
    waiting: [Vec<(Arc<Slot>, usize, u64)>; NODES_MAX],
    visitors: u64,
    implicit: u64,
}

#[derive(Clone, Default)]
struct CrowdCaller {
    plan: usize,
    overridden: Option<Rate>,
    /// Whether its last change is not acknowledged yet.
    is_changing: bool,
    /// The admissions since then.
    admits_us: Vec<u64>,
    /// The amounts that it has had, each with the time at which a later one was acknowledged.
    earlier: Vec<(Rate, u64)>,
    /// All admissions of this consumer under this limit; `None` until both are acknowledged.
    history_us: Option<Vec<u64>>,
}

const fn rate(tokens: u64, burst: u64) -> Rate {
    Rate { tokens, period_us: SECOND_US, burst }
}

fn id(caller: usize) -> BucketId {
    bucket("rate", &format!("c{caller}"))
}

fn consumer(caller: usize, plan: usize) -> Change {
    let attributes = [(name("plan"), PLANS[plan].0.to_owned())].into();
    Change::PutConsumer { name: name(&format!("c{caller}")), spec: ConsumerSpec { attributes, ..<_>::default() } }
}

/// Another `edition` gives the limit a new generation with the same amounts.
fn limit(edition: u8) -> Change {
    let plans = LimitPlans {
        rules: [0, 2].map(|plan| (name(PLANS[plan].0), Rule::Rate(PLANS[plan].1))).into(),
        plan_attribute: Some(name("plan")),
        day_attribute: None,
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 0,
        windows_kept: edition,
    };
    let bytes = br#"{"per":["consumer"]}"#.as_slice().into();
    Change::PutPlannedLimit { name: name("rate"), bytes, rule: Rule::Rate(PLANS[1].1), plans: plans.into() }
}

impl CrowdRun {
    fn new(seed: u64) -> Self {
        let mut trio = Trio::new(seed, machine::FEATURE_LEVEL_MAX, START_MS);
        (trio.delay_us, trio.lossy_us) = (30_000, if seed % 2 == 1 { u64::MAX } else { 0 });
        trio.apply((0..CONSUMERS).map(|caller| consumer(caller, 0)).chain([limit(1)]).collect());
        Self { trio, callers: Default::default(), waiting: Default::default(), visitors: 0, implicit: 0 }
    }

    /// Returns the number of requests that used implicit shares.
    fn run(mut self) -> Result<u64, String> {
        while self.trio.now_us < 60 * SECOND_US {
            self.step(true);
            self.operate();
            self.callers.iter().enumerate().try_for_each(|(number, it)| it.check(number, self.trio.now_us))?;
            if self.trio.now_us.is_multiple_of(SECOND_US) {
                machine::invariant::check(&self.trio.state)?;
            }
        }
        Ok(self.implicit)
    }

    fn step(&mut self, has_consumers: bool) {
        self.trio.now_us += STEP_US;
        for node in 0..self.trio.nodes.len() {
            self.trio.nodes[node].tokens.set_crowd_settings(SETTINGS);
            self.trio.enforce_late(node);
            self.trio.exchange(node);
            for (slot, caller, began_us) in std::mem::take(&mut self.waiting[node]) {
                self.trio.nodes[node].tokens.done_waiting(&[(Arc::clone(&slot), 1)]);
                self.spend(node, slot, caller, began_us);
            }
            if self.trio.random.chance(80) {
                self.visitors += 1;
                self.request(node, &bucket("rate", &format!("v{}", self.visitors)), CONSUMERS);
            }
            let caller = usize::try_from(self.trio.random.between(0, CONSUMERS as u64 - 1)).unwrap();
            match self.trio.random.between(0, 999) {
                0..=150 if has_consumers => drop(self.sip(node, caller)),
                999 if has_consumers => (0..60).for_each(|_| self.request(node, &id(caller), caller)),
                _ => {}
            }
        }
    }

    /// Acknowledges the writes, and sometimes makes another or replaces a process.
    fn operate(&mut self) {
        if self.trio.is_enforced() {
            // The first caller tries its new amount at once.
            let changed = self.callers.iter().position(|caller| caller.is_changing).filter(|caller| *caller == 0);
            for caller in &mut self.callers {
                caller.is_changing = false;
                caller.earlier.iter_mut().for_each(|(_, until_us)| *until_us = self.trio.now_us.min(*until_us));
                caller.history_us.get_or_insert_default();
            }
            changed.into_iter().for_each(|caller| (0..60).for_each(|_| self.request(0, &id(caller), caller)));
        }
        if !self.trio.random.chance(8) {
            return;
        }
        let mut draw = |last: usize| usize::try_from(self.trio.random.between(0, last as u64)).unwrap();
        let (kind, caller, other) = (draw(13), draw(2 * CONSUMERS - 1).saturating_sub(CONSUMERS), draw(2));
        match kind {
            0 => self.waiting[self.trio.crash()].clear(),
            1 => {
                self.waiting[other].clear();
                self.trio.stop_unheard(other);
                if self.trio.random.chance(700) {
                    self.trio.end_tenancy(other);
                }
            }
            2 => self.trio.apply(vec![limit(u8::try_from(other).unwrap())]),
            3..=5 => self.set_override(caller, [None, Some(rate(1, 2)), Some(rate(20, 70))][other]),
            6 => self.set_override(caller, None),
            13 if self.trio.nodes.len() < NODES_MAX => self.trio.grow(),
            12 => self.create_the_limit_again(other == 0),
            _ => {
                if kind == 7 {
                    self.set_override(caller, None);
                    self.trio.apply(vec![Change::DeleteConsumer { name: name(&format!("c{caller}")) }]);
                    self.callers[caller].history_us = None;
                }
                self.trio.apply(vec![consumer(caller, other)]);
                self.callers[caller].begin_change();
                self.callers[caller].plan = other;
            }
        }
    }

    /// Nothing that was spent under a deleted limit is missing under its namesake.
    fn create_the_limit_again(&mut self, is_seen: bool) {
        self.trio.apply(vec![Change::DeleteDocument { kind: Kind::Limit, name: name("rate") }]);
        (0..3).filter(|_| is_seen).for_each(|node| self.trio.enforce(node));
        self.trio.apply(vec![limit(1)]);
        let (state, unused) = (&self.trio.state, bucket("rate", "unused"));
        let lacking = state.buckets.peek_divided(&state.registry, state.at, &unused);
        assert!(lacking.is_none_or(|it| it.available() == it.rule().burst()));
        for caller in &mut self.callers {
            *caller = CrowdCaller { plan: caller.plan, is_changing: true, ..CrowdCaller::default() };
        }
    }

    fn set_override(&mut self, caller: usize, overridden: Option<Rate>) {
        let set = |rate| AdjustmentAction::Override { rule: Rule::Rate(rate), text: String::new(), lasts_ms: None };
        self.trio.adjust(id(caller), None, overridden.map_or(AdjustmentAction::RemoveOverride, set));
        self.callers[caller].begin_change();
        self.callers[caller].overridden = overridden;
    }

    /// Spends a consumer's implicit share on one node, and returns its tokens.
    fn sip(&mut self, node: usize, caller: usize) -> u64 {
        std::iter::from_fn(|| self.take_implicit(node, &id(caller), caller).then_some(1)).sum()
    }

    fn take_implicit(&mut self, node: usize, id: &BucketId, caller: usize) -> bool {
        let shares = self.trio.nodes[node].tokens.implicit_shares();
        let is_taken = shares.take(&id.limit, &id.subject, 1, || self.trio.now_us).is_some();
        if is_taken {
            self.implicit += 1;
            self.admitted(caller);
        }
        is_taken
    }

    fn request(&mut self, node: usize, id: &BucketId, caller: usize) {
        if !self.take_implicit(node, id, caller) {
            let (tokens, now_us) = (&mut self.trio.nodes[node].tokens, self.trio.now_us);
            tokens.count_newcomer(&id.limit, 1, now_us);
            let slot = tokens.slot(id, PLANS[1].1.burst, now_us);
            self.spend(node, slot, caller, now_us);
        }
    }

    fn spend(&mut self, node: usize, slot: Arc<Slot>, caller: usize, began_us: u64) {
        let parts = [(Arc::clone(&slot), 1)];
        match admit(&parts, self.trio.now_us) {
            TokenResult::Admitted { .. } => self.admitted(caller),
            TokenResult::Dry if self.trio.now_us < began_us + SECOND_US => {
                self.trio.nodes[node].tokens.wait(&parts);
                self.waiting[node].push((slot, caller, began_us));
            }
            TokenResult::Dry | TokenResult::Refused { .. } => {}
        }
    }

    fn admitted(&mut self, caller: usize) {
        if let Some(caller) = self.callers.get_mut(caller) {
            caller.admits_us.extend((!caller.is_changing).then_some(self.trio.now_us));
            caller.history_us.iter_mut().for_each(|history| history.push(self.trio.now_us));
        }
    }
}

impl CrowdCaller {
    fn rate(&self) -> Rate {
        self.overridden.unwrap_or(PLANS[self.plan].1)
    }

    fn begin_change(&mut self) {
        self.earlier.push((self.rate(), u64::MAX));
        self.is_changing = true;
        self.admits_us.clear();
    }

    /// G1: every interval that ends now is within the largest burst and the fastest rate that it has had.
    fn check_across_changes(&self, number: usize, now_us: u64) -> Result<(), String> {
        let history = self.history_us.iter().filter(|history| history.last() == Some(&now_us)).flatten();
        for (count, from_us) in (1..).zip(history.rev()) {
            let rates = self.earlier.iter().filter(|(_, until_us)| until_us >= from_us).map(|(rate, _)| *rate);
            let Rate { tokens, burst, .. } =
                rates.fold(self.rate(), |most, it| rate(most.tokens.max(it.tokens), most.burst.max(it.burst)));
            if count * SECOND_US > burst * SECOND_US + tokens * (now_us - from_us) {
                return Err(format!(
                    "G1 across changes: c{number} got {count} of {burst} + {tokens}/s from {from_us} to {now_us} µs"
                ));
            }
        }
        Ok(())
    }

    /// G1: every interval that ends now is within the acknowledged amount.
    fn check(&self, number: usize, now_us: u64) -> Result<(), String> {
        let Rate { tokens, burst, .. } = self.rate();
        let has_news = self.admits_us.last() == Some(&now_us);
        for (count, from_us) in (1..).zip(self.admits_us.iter().rev().take_while(|_| has_news)) {
            if count * SECOND_US > burst * SECOND_US + tokens * (now_us - from_us) {
                return Err(format!("G1: c{number} got {count} of {burst} + {tokens}/s from {from_us} to {now_us} µs"));
            }
        }
        self.check_across_changes(number, now_us)
    }
}
