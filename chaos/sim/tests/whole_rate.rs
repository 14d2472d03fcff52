//! Guarantee 6 for rates: the real state machine and real nodes without faults, while crowds come and go, amounts are
//! raised, plans are added and nodes join. Each subject is compared with one ideal bucket, which knows of no other subject.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::trio::{SECOND_US, START_MS, Trio, bucket, name};
use machine::{
    FEATURE_LEVEL_MAX,
    allowance::{Acquire, BucketId},
    bucket::CrowdReport,
    consumer::ConsumerSpec,
    limit::{Rate, Rule},
    plan::{ConsumerPart, LimitPlans},
    resource::Change,
};
use session::local_tokens::{CrowdSettings, Slot, TokenResult, admit};
use std::{collections::BTreeMap, sync::Arc};

const STEP_US: u64 = 10_000;
const CUSTOMERS: usize = 6;
const NODES_MAX: usize = 5;
/// How long the tokens of a visit may take to be reported or returned.
const SETTLE_US: u64 = 2 * SECOND_US;
const SETTINGS: CrowdSettings = CrowdSettings {
    newcomers: 5,
    window_us: SECOND_US,
    rush: 5,
    busy_takes: 99,
    lasts_us: 4 * SECOND_US,
    subjects_max: 9_999,
    named_max: 2,
    drain_max_us: u64::MAX,
};

/// `QUORATE_CROWD_SEEDS=2000` runs more seeds.
#[test]
#[ignore = "simulations"]
fn a_subject_lacks_only_what_it_has_used_itself() {
    let seeds = std::env::var("QUORATE_CROWD_SEEDS").map_or(16, |seeds| seeds.parse().unwrap());
    let run = |seed| RateRun::new(seed).run().map_err(|it| (seed, it)).unwrap();
    let implicit: u64 = (0..seeds).map(run).sum();
    assert!(implicit > 1_000 * seeds, "only {implicit} requests used implicit shares");
}

#[test]
#[ignore = "planted-bugs"]
fn finds_a_seat_that_is_returned_without_draining() {
    finds(|run| run.settings.drain_max_us = 0);
}

#[test]
#[ignore = "planted-bugs"]
fn finds_shares_that_refill_at_the_slowest_plan_s_rate() {
    finds(|run| run.trio.hides_plans = true);
}

#[test]
fn a_crowd_stays_out_of_the_log_through_a_raise_and_a_join() {
    let waits = |change: fn(&mut RateRun)| {
        let mut run = RateRun::seated(rate(4, 40));
        change(&mut run);
        run.waits = [0; NODES_MAX];
        run.pass_crowd(20 * SECOND_US);
        assert!(run.trio.nodes.iter().all(|node| node.tokens.implicit_shares().has_seat(&name("rate"))));
        run.waits[..3].iter().sum::<u64>()
    };
    for change in [|run: &mut RateRun| run.raise(0), |run: &mut RateRun| run.trio.grow()] {
        assert_eq!(waits(change), 0);
    }
}

#[test]
fn a_further_seat_waits_until_the_shares_of_the_others_fit() {
    let admitted = |is_promised_early: bool| {
        let mut run = RateRun::seated(rate(1, 40));
        let id = bucket("rate", "anna");
        let implicit = |run: &RateRun, node: usize| {
            let shares = run.trio.nodes[node].tokens.implicit_shares();
            std::iter::from_fn(|| shares.take(&id.limit, &id.subject, 1, || run.trio.now_us)).count() as u64
        };
        let first: u64 = (0..3).map(|node| implicit(&run, node)).sum();
        run.trio.grow();
        let holders =
            Vec::from_iter(run.trio.state.buckets.divisions[&id.limit].seats.iter().filter_map(|it| it.holder));
        for (node, seat) in holders.into_iter().filter(|_| is_promised_early) {
            let reports = vec![(id.clone(), CrowdReport::Shrunk { seat, one_of: 5 }.into())];
            run.trio
                .enter(Vec::new(), vec![Acquire { node, incarnation: node, request: 0, reports, wants: Vec::new() }]);
        }
        run.pass_crowd(SECOND_US);
        run.visit(None, id.clone(), 40, &[3]);
        run.pass_crowd(SECOND_US);
        first + run.admitted_of_anna
    };
    assert!((40..=42).contains(&admitted(false)));
    assert!(admitted(true) > 42);
}

fn finds(inject: fn(&mut RateRun)) {
    let fails = |seed| {
        let mut run = RateRun::new(seed);
        inject(&mut run);
        run.run().is_err_and(|what| what.starts_with("G6"))
    };
    assert!((0..40).any(fails));
}

struct RateRun {
    trio: Trio,
    settings: CrowdSettings,
    /// The limit's own rule, then `pro`, then the plans that were added.
    rules: Vec<Rate>,
    /// The same, as all nodes enforce them.
    acknowledged: Vec<Rate>,
    customers: [IdealBucket; CUSTOMERS],
    /// The visits that have requests without a result, by number.
    visits: BTreeMap<u64, RateVisit>,
    next_visit: u64,
    /// Each node's waiting requests, with their visit.
    waiting: [Vec<(Arc<Slot>, u64)>; NODES_MAX],
    waits: [u64; NODES_MAX],
    implicit: u64,
    admitted_of_anna: u64,
    /// The visits that got too little, each with the time by which the replies on their way have arrived.
    short: Vec<(u64, RateVisit)>,
}

/// Requests of one subject that arrive together.
struct RateVisit {
    id: BucketId,
    customer: Option<usize>,
    /// How many must be admitted.
    due: u64,
    admitted: u64,
    open: u64,
    began_us: u64,
}

/// What guarantee 6 promises a subject. Its tokens refill at no less than one share's part of its rate, and all are back
/// once it has rested for as long as its burst takes to refill.
#[derive(Clone, Copy, Default)]
struct IdealBucket {
    plan: usize,
    /// The plan that was written last.
    next_plan: usize,
    /// In millionths of a token, as of `at_us`.
    lacking: u64,
    at_us: u64,
    /// Tokens a second at the last visit.
    speed: u64,
    full_us: u64,
    next_visit_us: u64,
}

const fn rate(tokens: u64, burst: u64) -> Rate {
    Rate { tokens, period_us: SECOND_US, burst }
}

/// A node's shares refill 1 % too slowly.
const fn fill_us(rate: Rate) -> u64 {
    rate.burst * SECOND_US / rate.tokens * 102 / 100 + SETTLE_US
}

fn consumer(customer: usize, plan: usize) -> Change {
    let attributes = [(name("plan"), format!("p{plan}"))].into();
    Change::PutConsumer { name: name(&format!("c{customer}")), spec: ConsumerSpec { attributes, ..<_>::default() } }
}

impl IdealBucket {
    fn lacking_at(&self, now_us: u64) -> u64 {
        let refill = now_us.saturating_sub(self.at_us + SETTLE_US) * self.speed * 98 / 100 / (NODES_MAX as u64 + 1);
        if now_us >= self.full_us { 0 } else { self.lacking.saturating_sub(refill) }
    }
}

impl RateRun {
    fn new(seed: u64) -> Self {
        let mut trio = Trio::new(seed, FEATURE_LEVEL_MAX, START_MS);
        trio.delay_us = STEP_US;
        let customers = std::array::from_fn(|it| IdealBucket { plan: it % 2, next_plan: it % 2, ..<_>::default() });
        trio.apply((0..CUSTOMERS).map(|customer| consumer(customer, customer % 2)).collect());
        let rules = vec![rate(4, 40), rate(20, 40)];
        let mut run = Self {
            trio,
            settings: SETTINGS,
            acknowledged: rules.clone(),
            rules,
            customers,
            visits: BTreeMap::new(),
            next_visit: 0,
            waiting: Default::default(),
            waits: [0; NODES_MAX],
            implicit: 0,
            admitted_of_anna: 0,
            short: Vec::new(),
        };
        run.put_limit();
        run
    }

    /// A cluster whose nodes all have a seat.
    fn seated(rule: Rate) -> Self {
        let mut run = Self::new(1);
        run.rules = vec![rule];
        run.put_limit();
        run.pass_crowd(3 * SECOND_US);
        run
    }

    /// Returns the number of requests that used implicit shares.
    fn run(mut self) -> Result<u64, String> {
        let mut has_crowd = true;
        while self.trio.now_us < 90 * SECOND_US {
            // A few callers remain when the crowd has gone.
            has_crowd ^= self.trio.random.chance(1);
            self.step(if has_crowd { 100 } else { 5 }, 10);
            (0..CUSTOMERS).for_each(|customer| self.let_visit(customer));
            if self.trio.random.chance(15) {
                let (id, nodes) = (bucket("rate", &format!("new{}", self.next_visit)), self.some_nodes());
                self.visit(None, id, self.acknowledged[0].burst, &nodes);
            }
            self.operate();
            self.judge()?;
        }
        machine::invariant::check(&self.trio.state)?;
        Ok(self.implicit)
    }

    /// A caller that is spread over several nodes can lack the tokens that one of them holds in advance for it.
    fn judge(&mut self) -> Result<(), String> {
        let now_us = self.trio.now_us;
        for (_, RateVisit { id, due, admitted, began_us, .. }) in
            self.short.extract_if(.., |(at_us, _)| *at_us <= now_us)
        {
            let slots = self.trio.nodes.iter().filter_map(|node| node.tokens.find(&id));
            let held: u64 = slots.map(|slot| slot.remaining(now_us)).sum();
            if admitted + held < due {
                let (subject, left) = (String::from_utf8_lossy(&id.subject), self.trio.state.buckets.buckets.get(&id));
                return Err(format!(
                    "G6: {subject} got {admitted} and holds {held} of {due} at {began_us} µs: {left:?}"
                ));
            }
        }
        Ok(())
    }

    fn pass_crowd(&mut self, span_us: u64) {
        (0..span_us / STEP_US).for_each(|_| self.step(300, 1));
    }

    /// Each node gets a new caller with this chance in a thousand, who sends up to `requests_max`.
    fn step(&mut self, chance: u64, requests_max: u64) {
        self.trio.now_us += STEP_US;
        for node in 0..self.trio.nodes.len() {
            self.trio.nodes[node].tokens.set_crowd_settings(self.settings);
            self.trio.enforce_late(node);
            self.trio.exchange(node);
            for (slot, visit) in std::mem::take(&mut self.waiting[node]) {
                self.trio.nodes[node].tokens.done_waiting(&[(Arc::clone(&slot), 1)]);
                self.spend(node, slot, visit);
            }
            if self.trio.random.chance(chance) {
                let requests = self.trio.random.between(1, requests_max);
                self.visit(None, bucket("rate", &format!("v{}", self.next_visit)), requests, &[node]);
            }
        }
        if self.trio.is_enforced() {
            self.acknowledged.clone_from(&self.rules);
            for ideal in self.customers.iter_mut().filter(|ideal| ideal.plan != ideal.next_plan) {
                ideal.plan = ideal.next_plan;
                let burst = ideal.lacking.div_ceil(SECOND_US).max(self.rules[0].burst);
                ideal.full_us = ideal.full_us.min(self.trio.now_us + fill_us(Rate { burst, ..self.rules[ideal.plan] }));
            }
        }
    }

    /// Sometimes makes a change that lowers no caller's amount.
    fn operate(&mut self) {
        match self.trio.random.between(0, 3_000) {
            0..=1 => self.raise(0),
            2 => self.raise(1),
            3..=4 => (0..2).for_each(|_| self.raise(1)),
            5 => {
                self.rules.push(rate(self.trio.random.between(1, 9), self.trio.random.between(12, 50)));
                self.put_limit();
            }
            6 if self.trio.nodes.len() < NODES_MAX => self.trio.grow(),
            7 => {
                let customer = *self.trio.random.pick(&[0, 2]).unwrap();
                self.trio.apply(vec![consumer(customer, 1)]);
                self.customers[customer].next_plan = 1;
            }
            _ => {}
        }
    }

    /// `pro` stays at least as large as the limit's own rule.
    fn raise(&mut self, plan: usize) {
        let (tokens, burst) = (self.trio.random.between(0, 1), self.trio.random.between(1, 6));
        for rule in self.rules.iter_mut().take(2).skip(plan) {
            *rule = rate(rule.tokens + tokens, rule.burst + burst);
        }
        self.put_limit();
    }

    fn put_limit(&mut self) {
        let plans = self.rules.iter().enumerate().skip(1);
        let plans = LimitPlans {
            rules: plans.map(|(plan, rule)| (name(&format!("p{plan}")), Rule::Rate(*rule))).collect(),
            plan_attribute: Some(name("plan")),
            day_attribute: None,
            consumer_part: Some(ConsumerPart::Name(0)),
            thresholds: 0,
            windows_kept: 1,
        };
        let (bytes, rule) = (br#"{"per":["consumer"]}"#.as_slice().into(), Rule::Rate(self.rules[0]));
        self.trio.apply(vec![Change::PutPlannedLimit { name: name("rate"), bytes, rule, plans: plans.into() }]);
    }

    /// One node, or all.
    fn some_nodes(&mut self) -> Vec<usize> {
        let all = Vec::from_iter(0..self.trio.nodes.len());
        if self.trio.random.chance(500) { vec![*self.trio.random.pick(&all).unwrap()] } else { all }
    }

    fn let_visit(&mut self, customer: usize) {
        if self.customers[customer].next_visit_us <= self.trio.now_us {
            self.customers[customer].next_visit_us = u64::MAX;
            let burst = self.acknowledged[self.customers[customer].plan].burst;
            let requests =
                if self.trio.random.chance(500) { burst } else { self.trio.random.between(1, burst * 3 / 4) };
            let nodes = self.some_nodes();
            self.visit(Some(customer), bucket("rate", &format!("c{customer}")), requests, &nodes);
        }
    }

    /// Sends requests to the nodes in turn.
    fn visit(&mut self, customer: Option<usize>, id: BucketId, requests: u64, nodes: &[usize]) {
        let (number, now_us) = (self.next_visit, self.trio.now_us);
        self.next_visit += 1;
        let ideal = customer.map_or_else(IdealBucket::default, |customer| self.customers[customer]);
        let burst = self.acknowledged[ideal.plan].burst;
        // What is left when the burst is divided among the nodes does not refill while all of them hold their shares.
        let rounding = if ideal.at_us == 0 { 0 } else { self.trio.nodes.len() as u64 - 1 };
        let due = requests.min(burst.saturating_sub(ideal.lacking_at(now_us).div_ceil(SECOND_US) + rounding));
        self.visits
            .insert(number, RateVisit { id: id.clone(), customer, due, admitted: 0, open: requests, began_us: now_us });
        for (_, &node) in (0..requests).zip(nodes.iter().cycle()) {
            let tokens = &mut self.trio.nodes[node].tokens;
            if tokens.implicit_shares().take(&id.limit, &id.subject, 1, || now_us).is_some() {
                self.implicit += 1;
                self.decide(number, true);
                continue;
            }
            if tokens.find(&id).is_none() {
                tokens.count_newcomer(&id.limit, 1, now_us);
            }
            let slot = tokens.slot(&id, burst, now_us);
            self.waits[node] += 1;
            self.spend(node, slot, number);
        }
    }

    fn spend(&mut self, node: usize, slot: Arc<Slot>, visit: u64) {
        let parts = [(Arc::clone(&slot), 1)];
        match admit(&parts, self.trio.now_us) {
            TokenResult::Dry if self.trio.now_us < self.visits[&visit].began_us + 3 * SECOND_US => {
                self.trio.nodes[node].tokens.wait(&parts);
                self.waiting[node].push((slot, visit));
            }
            result => self.decide(visit, matches!(result, TokenResult::Admitted { .. })),
        }
    }

    /// Counts the result of a request, and judges its visit after the last one.
    fn decide(&mut self, number: u64, is_admitted: bool) {
        let visit = self.visits.get_mut(&number).unwrap();
        visit.admitted += u64::from(is_admitted);
        visit.open -= 1;
        self.admitted_of_anna += u64::from(is_admitted && *visit.id.subject == *b"anna");
        if visit.open > 0 {
            return;
        }
        let visit @ RateVisit { customer, admitted, began_us, .. } = self.visits.remove(&number).unwrap();
        if admitted < visit.due {
            self.short.push((self.trio.now_us + 3 * STEP_US, visit));
        }
        if let Some(ideal) = customer.map(|customer| &mut self.customers[customer]) {
            let (rule, now_us) = (self.acknowledged[ideal.plan], self.trio.now_us);
            // A raise may have reached some nodes already.
            let burst = self.rules[ideal.next_plan].burst;
            ideal.lacking = (ideal.lacking_at(began_us) + admitted * SECOND_US).min(burst * SECOND_US);
            (ideal.at_us, ideal.speed, ideal.full_us) = (now_us, rule.tokens, now_us + fill_us(Rate { burst, ..rule }));
            ideal.next_visit_us = now_us + SETTLE_US + self.trio.random.between(0, 3 * fill_us(rule) / 2);
        }
    }
}
