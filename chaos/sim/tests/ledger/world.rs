//! The moves of a run, and what really happened in it.

use super::checks::{Bill, BillKey, BillingJob};
use crate::trio::{SECOND_US, START_MS, Trio, bucket, name};
use machine::{
    FEATURE_LEVEL_MAX, Wall,
    adjustment::AdjustmentAction,
    allowance::BucketId,
    bucket::{AllowanceId, BucketReport, UseReport},
    consumer::ConsumerSpec,
    limit::{Quota, Rate, Rule, Window},
    plan::{ConsumerPart, LimitPlans},
    resource::{Change, Kind},
};
use session::local_tokens::{Reservation, Slot, TokenResult, reserve};
use std::{collections::BTreeMap, sync::Arc};

const STEP_US: u64 = 10_000;
/// The run starts this long before a minute ends, and lasts through the end of the next.
const FIRST_END_US: u64 = 12 * SECOND_US;
const BUSY_US: u64 = 76 * SECOND_US;
const CALL_MAX_US: u64 = 75 * SECOND_US;
/// The quota, the overage and the size of an order of the limit `prepaid`.
pub(super) const PREPAID: (u64, u64, u64) = (60, 25, 40);
pub(super) const CUSTOMERS: [&str; 2] = ["acme", "initech"];
/// `edited` is monthly until an operator changes it, and `monthly` has billing days. The others are per minute.
pub(super) const LIMITS: [&str; 5] = ["edited", "monthly", "metered", "prepaid", "shadow"];

/// What is wrong in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BillingBug {
    OwnFailuresAreUse,
    NotItemized,
    ShadowStopsCounting,
    StopIsNotReported,
    TokensOutliveEdits,
}

pub(super) struct BillingRun {
    pub(super) trio: Trio,
    pub(super) bug: Option<BillingBug>,
    /// Whether the run has crashes and lost messages, and whether a node has crashed.
    pub(super) has_faults: bool,
    pub(super) has_crashed: bool,
    workers: [BillingWorker; 3],
    /// The rule and the unit of `edited` as the operator has written them; `None` while it is deleted.
    edited: Option<(Rule, &'static str)>,
    /// For each allowance of a quota: the bill that it belongs to, and the revision at its grant.
    grants: BTreeMap<AllowanceId, (BillKey, u64)>,
    /// For each bucket: the revisions that have ended its period.
    endings: BTreeMap<BucketId, Vec<u64>>,
    pub(super) truth: BTreeMap<BillKey, Bill>,
    pub(super) orders: u64,
    pub(super) job: BillingJob,
}

#[derive(Default)]
struct BillingWorker {
    waiting: Option<[(Arc<Slot>, u64); 1]>,
    calls: Vec<SimulatedCall>,
}

struct SimulatedCall {
    reservation: Reservation,
    bill: Option<BillKey>,
    ends_us: u64,
    /// `None` if the gateway fails it.
    cost: Option<u64>,
    is_estimate: bool,
}

const fn quota(amount: u64, window: Window) -> Rule {
    Rule::Quota(Quota { amount, window })
}

const MONTHLY: Rule = quota(1_000_000, Window::Month);

fn limit(limit: &str, rule: Rule, more: &str) -> Change {
    let plans = LimitPlans {
        rules: [(name("pro"), rule)].into(),
        plan_attribute: Some(name("plan")),
        day_attribute: (limit == "monthly").then(|| name("day")),
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 0,
        windows_kept: 13,
    };
    let bytes = format!(r#"{{"per":"consumer"{more}}}"#).as_bytes().into();
    Change::PutPlannedLimit { name: name(limit), bytes, rule, plans: plans.into() }
}

fn consumer(customer: &str, plan: &str) -> Change {
    let attributes = [(name("plan"), plan.to_owned()), (name("day"), "17".to_owned())].into();
    Change::PutConsumer { name: name(customer), spec: ConsumerSpec { attributes, ..ConsumerSpec::default() } }
}

impl BillingRun {
    pub(super) fn new(seed: u64, bug: Option<BillingBug>) -> Self {
        let mut run = Self {
            trio: Trio::new(seed, FEATURE_LEVEL_MAX, START_MS + 60_000 - FIRST_END_US / 1_000),
            bug,
            has_faults: seed % 2 == 1,
            has_crashed: false,
            workers: Default::default(),
            edited: Some((MONTHLY, "calls")),
            grants: BTreeMap::new(),
            endings: BTreeMap::new(),
            truth: BTreeMap::new(),
            orders: 0,
            job: BillingJob::default(),
        };
        run.trio.lossy_us = if run.has_faults { BUSY_US } else { 0 };
        run.trio.retires = bug != Some(BillingBug::TokensOutliveEdits);
        run.trio.omits = match bug {
            Some(BillingBug::ShadowStopsCounting) => {
                |it| matches!(it, BucketReport::Use(UseReport::UncoveredAt { .. }))
            }
            Some(BillingBug::NotItemized) => |it| matches!(it, BucketReport::Use(_)),
            Some(BillingBug::StopIsNotReported) => |it| matches!(it, BucketReport::Stopped { .. }),
            _ => |_| false,
        };
        run.trio.apply(vec![
            limit("edited", MONTHLY, r#","unit":"calls""#),
            limit("monthly", MONTHLY, ""),
            limit("metered", quota(1_000_000, Window::Minute), ""),
            limit("prepaid", quota(PREPAID.0, Window::Minute), &format!(r#","overage":{}"#, PREPAID.1)),
            limit("shadow", quota(20, Window::Minute), r#","mode":"shadow""#),
            consumer("acme", "free"),
            consumer("initech", "free"),
        ]);
        run
    }

    pub(super) fn run(mut self) -> Result<(), String> {
        let mut quiet_us = BUSY_US;
        while self.trio.now_us < quiet_us + 11 * SECOND_US {
            self.trio.now_us += if self.trio.now_us < BUSY_US { STEP_US } else { 10 * STEP_US };
            self.elect();
            for node in 0..3 {
                self.trio.enforce_late(node);
                self.exchange(node);
                self.end_calls(node);
                self.serve(node)?;
            }
            if self.workers.iter().any(|worker| !worker.calls.is_empty()) {
                quiet_us = quiet_us.max(self.trio.now_us);
            }
            if self.trio.now_us >= self.trio.elected_us {
                self.operate();
                if self.trio.now_us.is_multiple_of(SECOND_US) {
                    self.trio.enter(Vec::new(), Vec::new());
                    self.check()?;
                }
            }
        }
        self.check_settled()
    }

    /// Sometimes loses the leader, most often just before a window ends.
    fn elect(&mut self) {
        if self.trio.now_us < self.trio.elected_us {
            self.trio.stalled_us += STEP_US;
            return;
        }
        let is_before_end =
            (self.trio.now_us + 60 * SECOND_US - FIRST_END_US + SECOND_US) % (60 * SECOND_US) < SECOND_US;
        let chance = if is_before_end { 10 } else { u64::from(self.trio.now_us.is_multiple_of(100 * STEP_US)) * 20 };
        if self.trio.now_us < BUSY_US - 3 * SECOND_US && self.trio.random.chance(chance) {
            self.trio.elected_us = self.trio.now_us + self.trio.random.between(SECOND_US, 2 * SECOND_US);
        }
    }

    fn operate(&mut self) {
        if !(3 * SECOND_US..BUSY_US).contains(&self.trio.now_us) || !self.trio.random.chance(6) {
            return;
        }
        let customer = *self.trio.random.pick(&CUSTOMERS).unwrap();
        match self.trio.random.between(0, 11) {
            0..=4 => self.edit(),
            5 if self.trio.state.registry.consumers.contains_key("initech") => {
                self.trio.apply(vec![Change::DeleteConsumer { name: name("initech") }]);
                LIMITS.iter().for_each(|limit| self.note_ending(bucket(limit, "initech")));
            }
            6 | 7 => {
                let plan = *self.trio.random.pick(&["free", "pro"]).unwrap();
                self.trio.apply(vec![consumer(customer, plan)]);
            }
            8 => {
                self.orders += 1;
                let action = AdjustmentAction::Credit { amount: PREPAID.2, id: Some(self.orders.to_string()) };
                for _ in 0..2 {
                    self.trio.adjust(bucket("prepaid", "acme"), None, action.clone());
                }
            }
            9 => self.trio.adjust(bucket("monthly", customer), None, AdjustmentAction::Reset),
            10 if self.has_faults => self.crash(),
            _ => {}
        }
    }

    /// Makes a mistake in the limit `edited`, or rolls the last one back.
    fn edit(&mut self) {
        let rate = Rule::Rate(Rate { tokens: 4_000, period_us: 86_400 * SECOND_US, burst: 4_000 });
        let minute = quota(1_000_000, Window::Minute);
        let mistakes = [Some((rate, "calls")), Some((minute, "calls")), Some((MONTHLY, "cents")), None];
        let right = Some((MONTHLY, "calls"));
        self.edited = if self.edited == right { *self.trio.random.pick(&mistakes).unwrap() } else { right };
        self.trio.apply(vec![match self.edited {
            Some((rule, unit)) => limit("edited", rule, &format!(r#","unit":"{unit}""#)),
            None => Change::DeleteDocument { kind: Kind::Limit, name: name("edited") },
        }]);
        CUSTOMERS.iter().for_each(|customer| self.note_ending(bucket("edited", customer)));
    }

    fn note_ending(&mut self, id: BucketId) {
        self.endings.entry(id).or_default().push(self.trio.state.registry.revision);
    }

    fn crash(&mut self) {
        self.workers[self.trio.crash()] = BillingWorker::default();
        self.has_crashed = true;
    }

    /// Exchanges a node's messages, and notes the bill of each new allowance.
    fn exchange(&mut self, place: usize) {
        for reply in self.trio.exchange(place) {
            let grants = reply.grants.iter().filter(|it| it.amount > 0).map(|it| (&it.bucket, it.allowance));
            for (id, allowance) in grants.chain(reply.shares.iter().map(|it| (&it.bucket, it.share))) {
                if let Some(bill) = self.bill_of(id) {
                    self.grants.entry(allowance).or_insert((bill, self.trio.state.registry.revision));
                }
            }
        }
    }

    /// The bill to which use of a bucket belongs now, by what the operator has written. `None` for a rate.
    fn bill_of(&self, id: &BucketId) -> Option<BillKey> {
        let (window, unit) = match id.limit.as_str() {
            "edited" => self.edited.and_then(|(rule, unit)| Some((rule.window()?, Some(name(unit)))))?,
            "monthly" => (Window::Month, None),
            _ => (Window::Minute, None),
        };
        let is_of_minute = window == Window::Minute && id.limit.as_str() != "edited";
        let minute = is_of_minute.then(|| window.start(self.trio.at().wall));
        Some(BillKey { bucket: id.clone(), unit, minute })
    }

    /// Retries the node's waiting request, or sometimes starts one.
    fn serve(&mut self, place: usize) -> Result<(), String> {
        let (node, now_us) = (&mut self.trio.nodes[place], self.trio.now_us);
        let waited = self.workers[place].waiting.take().inspect(|parts| node.tokens.done_waiting(parts));
        let parts = match waited {
            Some(parts) => parts,
            None if now_us < BUSY_US && self.trio.random.chance(120) => {
                let limit = *self.trio.random.pick(&LIMITS).unwrap();
                let id = bucket(limit, self.trio.random.pick(&CUSTOMERS).unwrap());
                [(node.tokens.slot(&id, 1_000, now_us), if limit == "metered" { 10 } else { 1 })]
            }
            None => return Ok(()),
        };
        let (id, registry) = (parts[0].0.id().clone(), &node.enforced.registry);
        let is_known = registry.consumers.contains_key(str::from_utf8(&id.subject).unwrap());
        if !is_known || !registry.limits.contains_key(&id.limit) || now_us >= BUSY_US {
            return Ok(());
        }
        // A deleted consumer gets no tokens, even on a node that does not know yet.
        let is_deleted = self.endings.get(&id).into_iter().flatten().any(|ending| registry.revision < *ending);
        match (reserve(&parts, now_us), id.limit.as_str()) {
            (Ok(mut reservations), _) => return self.begin_call(place, &id, reservations.remove(0)),
            (Err(TokenResult::Dry), _) => {
                node.tokens.wait(&parts);
                self.workers[place].waiting = Some(parts);
            }
            (Err(_), "shadow") => {
                parts[0].0.count_uncovered(1, self.trio.at().wall);
                self.truth.entry(self.bill_of(&id).unwrap()).or_default().used += 1;
            }
            (Err(_), "metered" | "monthly") if !is_deleted => {
                return Err(format!("rejected far below its quota: {id:?} at {now_us} µs"));
            }
            (Err(_), _) => {}
        }
        Ok(())
    }

    fn begin_call(&mut self, place: usize, id: &BucketId, reservation: Reservation) -> Result<(), String> {
        let grant = reservation.allowance().and_then(|allowance| self.grants.get(&allowance)).cloned();
        if let Some((bill, granted)) = &grant {
            let enforced = self.trio.nodes[place].enforced.registry.revision;
            if self.endings.get(id).into_iter().flatten().any(|ending| (granted + 1..=enforced).contains(ending)) {
                return Err(format!("spent after an edit: a token of {bill:?} at {} µs", self.trio.now_us));
            }
            if bill.minute.is_some_and(|minute| minute != Window::Minute.start(self.trio.at().wall)) {
                return Err(format!("spent after its window: a token of {bill:?} at {} µs", self.trio.now_us));
            }
        }
        let is_metered = id.limit.as_str() == "metered";
        let is_long = is_metered && self.trio.random.chance(30);
        let lasts_us = self.trio.random.between(0, if is_long { CALL_MAX_US } else { 2 * STEP_US });
        let cost = if is_metered { self.trio.random.between(1, 14) } else { 1 };
        self.workers[place].calls.push(SimulatedCall {
            reservation,
            bill: grant.map(|(bill, _)| bill),
            ends_us: self.trio.now_us + lasts_us,
            cost: (!self.trio.random.chance(50)).then_some(cost),
            is_estimate: id.limit.as_str() != "shadow" && self.trio.random.chance(100),
        });
        Ok(())
    }

    fn end_calls(&mut self, place: usize) {
        let now_us = self.trio.now_us;
        for call in self.workers[place].calls.extract_if(.., |call| call.ends_us <= now_us) {
            let (tokens, cost) = (call.reservation.tokens(), call.cost.unwrap_or(0));
            let is_misbilled = call.cost.is_none() && self.bug == Some(BillingBug::OwnFailuresAreUse);
            call.reservation.settle_as(if is_misbilled { tokens } else { cost }, call.is_estimate, now_us);
            if let Some(bill) = call.bill {
                let bill = self.truth.entry(bill).or_default();
                *(if call.is_estimate { &mut bill.estimated } else { &mut bill.used }) += cost;
                bill.doubt += cost.saturating_sub(tokens);
            }
        }
    }

    /// Lets time pass without any request.
    pub(super) fn wait_until(&mut self, wall: Wall) {
        self.trio.now_us += (wall.0 - self.trio.at().wall.0) * 1_000;
        for _ in 0..3 {
            self.trio.enter(Vec::new(), Vec::new());
            self.trio.now_us += 5 * SECOND_US;
        }
    }
}
