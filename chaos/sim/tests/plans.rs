//! Guarantees 1 and 6 while amounts change: the real state machine and three real nodes, with plan changes, overrides,
//! grants and resets, late and lost messages, nodes that enforce late, crashes, and windows that end. A write is
//! acknowledged once every node enforces it. The checker computes the amounts from the writes, not from the state.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::trio::{SECOND_US, START_MS, Trio, bucket, name};
use machine::{
    Command, Wall,
    adjustment::AdjustmentAction,
    consumer::ConsumerSpec,
    limit::{Quota, Rate, Rule, Window},
    plan::{ConsumerPart, LimitPlans},
    resource::Change,
    usage::{ReportedWindow, WindowUsage},
};
use session::local_tokens::{Slot, TokenResult, admit};
use sim::levels::RunLevels;
use std::{collections::BTreeMap, sync::Arc};

const STEP_US: u64 = 10_000;
/// Requests and faults last for this time, which spans three windows.
const BUSY_US: u64 = 130 * SECOND_US;
const SEEDS: u64 = 24;
/// Each plan with its quota per minute, and its rate per second, which is also its burst.
const PLANS: [(&str, u64, u64); 3] = [("free", 40, 3), ("pro", 400, 12), ("top", 4_000, 90)];

#[test]
#[ignore = "simulations"]
fn changing_amounts_are_never_exceeded_and_all_use_is_reported() {
    for seed in 0..SEEDS {
        assert_eq!(PlanRun::new(seed, true).run(), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "planted-bugs"]
fn nodes_that_keep_their_tokens_and_denials_fail_the_checks() {
    let failures: Vec<String> = (0..SEEDS).filter_map(|seed| PlanRun::new(seed, false).run().err()).take(8).collect();
    assert!(failures.iter().any(|failure| failure.starts_with("G1")), "{failures:?}");
    assert!(failures.iter().any(|failure| failure.starts_with("G5")), "{failures:?}");
}

#[test]
#[ignore = "simulations"]
fn edits_of_the_kind_of_a_limit_neither_add_nor_remove_reported_use() {
    for seed in 0..SEEDS {
        assert_eq!(
            PlanRun::with_levels(seed, RunLevels::only(machine::FEATURE_LEVEL_MAX)).edit_kinds(),
            Ok(()),
            "seed {seed}"
        );
    }
}

struct PlanRun {
    trio: Trio,
    /// Whether this run has crashes and lost messages.
    has_faults: bool,
    /// Whether the quota's kind changes, so that its amount is not checked.
    edits_kinds: bool,
    levels: RunLevels,
    /// Each node's waiting request, with its start.
    waiting: [Option<(RequestParts, u64)>; 3],
    /// What the operator has written, and what it was before the write that is not acknowledged yet.
    written: WrittenAmounts,
    before: Option<WrittenAmounts>,
    /// The admissions under the quota in each window.
    admitted: BTreeMap<u64, u64>,
    /// Admissions of this window that a reset has cleared.
    cleared: u64,
    /// The admissions under the rate since the last write was acknowledged.
    rate_admits_us: Vec<u64>,
    acknowledged_us: u64,
}

#[derive(Clone, Copy, Default)]
struct WrittenAmounts {
    plan: usize,
    overridden: Option<u64>,
    granted: u64,
    is_resetting: bool,
}

type RequestParts = [(Arc<Slot>, u64); 1];

const fn quota(amount: u64) -> Rule {
    Rule::Quota(Quota { amount, window: Window::Minute })
}

fn consumer(plan: usize) -> Change {
    let attributes = [(name("plan"), PLANS[plan].0.to_owned())].into();
    Change::PutConsumer { name: name("acme"), spec: ConsumerSpec { attributes, ..ConsumerSpec::default() } }
}

fn limit(limit: &str, rule: impl Fn(usize) -> Rule) -> Change {
    let plans = LimitPlans {
        rules: (1..PLANS.len()).map(|plan| (name(PLANS[plan].0), rule(plan))).collect(),
        plan_attribute: Some(name("plan")),
        day_attribute: None,
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 1 << 80,
        windows_kept: 13,
    };
    Change::PutPlannedLimit { name: name(limit), bytes: b"{}".as_slice().into(), rule: rule(0), plans: plans.into() }
}

impl WrittenAmounts {
    fn quota(&self) -> u64 {
        self.overridden.unwrap_or(PLANS[self.plan].1) + self.granted
    }
}

impl PlanRun {
    fn new(seed: u64, retires: bool) -> Self {
        let mut run = Self::with_levels(seed, RunLevels::of(seed / 2));
        run.trio.retires = retires;
        run
    }

    fn with_levels(seed: u64, levels: RunLevels) -> Self {
        let mut run = Self {
            trio: Trio::new(seed, levels.first, START_MS),
            has_faults: seed % 2 == 1,
            edits_kinds: false,
            levels,
            waiting: Default::default(),
            written: WrittenAmounts::default(),
            before: None,
            admitted: BTreeMap::new(),
            cleared: 0,
            rate_admits_us: Vec::new(),
            acknowledged_us: 0,
        };
        (run.trio.delay_us, run.trio.lossy_us) = (30_000, if run.has_faults { BUSY_US } else { 0 });
        let rate = |plan: usize| Rule::Rate(Rate { tokens: PLANS[plan].2, period_us: SECOND_US, burst: PLANS[plan].2 });
        run.trio.apply(vec![limit("quota", |plan| quota(PLANS[plan].1)), limit("rate", rate), consumer(0)]);
        run
    }

    fn run(mut self) -> Result<(), String> {
        while self.trio.now_us < BUSY_US + 12 * SECOND_US {
            self.trio.now_us += STEP_US;
            if self.trio.now_us >= BUSY_US / 2 && self.trio.state.registry.feature_level < self.levels.last {
                self.trio.write(Command::RaiseFeatureLevel { level: self.levels.last });
            }
            if self.trio.now_us.is_multiple_of(60 * SECOND_US) {
                self.cleared = 0;
                self.before.iter_mut().chain([&mut self.written]).for_each(|amounts| amounts.granted = 0);
            }
            for node in 0..3 {
                self.trio.enforce_late(node);
                self.trio.exchange(node);
                self.serve(node)?;
            }
            self.operate();
            if self.trio.now_us.is_multiple_of(SECOND_US / 2) {
                self.check_accounts(false)?;
            }
        }
        machine::invariant::check(&self.trio.state)?;
        self.check_accounts(!self.has_faults)
    }

    /// G6, while the quota becomes a rate or gets another window about every three seconds.
    fn edit_kinds(mut self) -> Result<(), String> {
        let day = Rate { tokens: 4_000, period_us: 86_400 * SECOND_US, burst: 4_000 };
        let rules = [quota(4_000), Rule::Quota(Quota { amount: 4_000, window: Window::Month }), Rule::Rate(day)];
        let mut reported = 0;
        self.edits_kinds = true;
        while self.trio.now_us < BUSY_US {
            self.trio.now_us += STEP_US;
            for node in 0..3 {
                self.trio.enforce_late(node);
                self.trio.exchange(node);
                self.serve(node)?;
            }
            if self.trio.random.chance(3) {
                let rule = *self.trio.random.pick(&rules).unwrap();
                self.trio.apply(vec![limit("quota", |_| rule)]);
            } else if self.has_faults && self.trio.random.chance(1) {
                self.crash();
            }
            if self.trio.now_us.is_multiple_of(SECOND_US / 2) {
                let rows =
                    self.trio.state.usage_report(&name("quota"), ReportedWindow::All, None, 999, self.trio.at()).rows;
                let (used, admitted) = (rows.iter().map(|(_, it)| it.used).sum(), self.admitted.values().sum::<u64>());
                if !(reported..=admitted).contains(&used) {
                    return Err(format!("G6: {used} of {admitted} are reported, after {reported}: {rows:?}"));
                }
                reported = used;
            }
        }
        machine::invariant::check(&self.trio.state)?;
        if reported > 0 { Ok(()) } else { Err("no use was reported".to_owned()) }
    }

    /// Acknowledges the last write, or sometimes makes the next one or crashes a node.
    fn operate(&mut self) {
        if self.before.is_some() {
            if self.trio.is_enforced() {
                if std::mem::take(&mut self.written.is_resetting) {
                    self.cleared = self.admitted_now();
                }
                (self.before, self.acknowledged_us) = (None, self.trio.now_us);
                self.rate_admits_us.clear();
            }
            return;
        }
        // A write near the end of a window would leave open which window it belongs to.
        if self.trio.now_us >= BUSY_US
            || self.trio.now_us % (60 * SECOND_US) > 58 * SECOND_US
            || !self.trio.random.chance(4)
        {
            return;
        }
        self.before = Some(self.written);
        let action = match self.trio.random.between(0, 9) {
            0 if self.has_faults => return self.crash(),
            0..=4 => {
                self.written.plan = usize::try_from(self.trio.random.between(0, 2)).unwrap();
                return self.trio.apply(vec![consumer(self.written.plan)]);
            }
            5 => {
                let amount = self.trio.random.between(1, 2_000);
                self.written.overridden = Some(amount);
                AdjustmentAction::Override { rule: quota(amount), text: String::new(), lasts_ms: None }
            }
            6 | 7 => {
                self.written.overridden = None;
                AdjustmentAction::RemoveOverride
            }
            8 => {
                let amount = self.trio.random.between(1, 100);
                self.written.granted += amount;
                AdjustmentAction::Grant { amount, id: Some(self.trio.now_us.to_string()) }
            }
            _ => {
                self.written.is_resetting = true;
                AdjustmentAction::Reset
            }
        };
        let is_grant = matches!(action, AdjustmentAction::Grant { .. });
        for _ in 0..=u8::from(is_grant) {
            self.trio.adjust(bucket("quota", "acme"), None, action.clone());
        }
    }

    fn crash(&mut self) {
        self.waiting[self.trio.crash()] = None;
    }

    /// Retries the node's waiting request, or sometimes starts one.
    fn serve(&mut self, place: usize) -> Result<(), String> {
        let (node, now_us) = (&mut self.trio.nodes[place], self.trio.now_us);
        let (parts, began_us) = match self.waiting[place].take() {
            Some((parts, began_us)) => {
                node.tokens.done_waiting(&parts);
                (parts, began_us)
            }
            None if now_us < BUSY_US && self.trio.random.chance(150) => {
                let (limit, burst) =
                    if self.trio.random.chance(500) { ("quota", PLANS[0].1) } else { ("rate", PLANS[0].2) };
                ([(node.tokens.slot(&bucket(limit, "acme"), burst, now_us), 1)], now_us)
            }
            None => return Ok(()),
        };
        match (admit(&parts, now_us), parts[0].0.id().limit.as_str() == "quota") {
            (TokenResult::Dry, _) => {
                node.tokens.wait(&parts);
                self.waiting[place] = Some((parts, began_us));
                Ok(())
            }
            (TokenResult::Admitted { .. }, true) => self.quota_admitted(),
            (TokenResult::Admitted { .. }, false) => self.rate_admitted(),
            (TokenResult::Refused { .. }, true) => self.quota_refused(began_us),
            (TokenResult::Refused { .. }, false) => Ok(()),
        }
    }

    fn admitted_now(&self) -> u64 {
        self.admitted.get(&(self.trio.now_us / SECOND_US / 60)).copied().unwrap_or(0)
    }

    /// G1: until a write is acknowledged, either amount may apply.
    fn quota_admitted(&mut self) -> Result<(), String> {
        *self.admitted.entry(self.trio.now_us / SECOND_US / 60).or_default() += 1;
        let most = self.written.quota().max(self.before.map_or(0, |before| before.quota()));
        let count = self.admitted_now() - self.cleared;
        if count > most && !self.written.is_resetting && !self.edits_kinds {
            return Err(format!("G1: {count} were admitted of a quota of {most} at {} µs", self.trio.now_us));
        }
        Ok(())
    }

    /// G1: every interval since the last acknowledgement is within the rate.
    fn rate_admitted(&mut self) -> Result<(), String> {
        if self.before.is_some() {
            return Ok(());
        }
        self.rate_admits_us.push(self.trio.now_us);
        let rate = PLANS[self.written.plan].2;
        for (count, from_us) in (1..).zip(self.rate_admits_us.iter().rev()) {
            if count * SECOND_US > rate * (SECOND_US + self.trio.now_us - from_us) {
                return Err(format!("G1: {count} were admitted at {rate}/s from {from_us} to {} µs", self.trio.now_us));
            }
        }
        Ok(())
    }

    /// G5: without faults, a caller with most of its quota left is not rejected. `accounts` has the exact law.
    fn quota_refused(&self, began_us: u64) -> Result<(), String> {
        let is_settled =
            !self.has_faults && !self.edits_kinds && self.before.is_none() && began_us > self.acknowledged_us;
        let is_inside_window = (3..57).contains(&(self.trio.now_us / SECOND_US % 60));
        let (count, amount) = (self.admitted_now() - self.cleared, self.written.quota());
        if is_settled && is_inside_window && count + 100 < amount / 2 {
            return Err(format!("G5: rejected after {count} of {amount} at {} µs", self.trio.now_us));
        }
        Ok(())
    }

    /// G6: the report of every window brackets its admissions. Without faults it ends exact.
    fn check_accounts(&self, is_exact: bool) -> Result<(), String> {
        for (minute, admitted) in &self.admitted {
            let window = ReportedWindow::Containing(Wall(START_MS + minute * 60_000));
            let rows = self.trio.state.usage_report(&name("quota"), window, None, 9, self.trio.at()).rows;
            let sum = |of: fn(&WindowUsage) -> u64| rows.iter().map(|(_, usage)| of(usage)).sum::<u64>();
            let (used, doubtful) = (sum(|it| it.used), sum(|it| it.held + it.unconfirmed + it.forgiven));
            if rows.len() > 1 || !(used..=used + doubtful).contains(admitted) || (is_exact && used != *admitted) {
                return Err(format!(
                    "G6: {admitted} were admitted in minute {minute}, at {} µs: {rows:?}",
                    self.trio.now_us
                ));
            }
        }
        Ok(())
    }
}
