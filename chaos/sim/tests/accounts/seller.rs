//! The trio as the judge's seller: its admin API, and its workers.

use super::{
    book::Bill,
    judge::{Figures, Judged, Record, Seller, Verdict},
    shop::{Cycle, Offer, Order, SIDE_CALLS, Write},
    story::Call,
};
use crate::trio::{SECOND_US, Trio, bucket, first_entry, name};
use machine::{
    Command, FEATURE_LEVEL_MAX, Name, State, Wall,
    adjustment::AdjustmentAction,
    bucket::Bucket,
    command::{Initialize, Restore},
    consumer::ConsumerSpec,
    limit::{Quota, Rule, Window},
    plan::{ConsumerPart, LimitPlans, LimitSource},
    resource::{Change, Kind},
    usage::ReportedWindow,
    usage_ledger::{UsageCorrection, UsageFigures, UsageRecord},
};
use session::local_tokens::{NO_RETRY_US, Reservations, Slot, TokenResult, reserve};
use std::{collections::BTreeMap, sync::Arc};

const STEP_US: u64 = 5_000;
const IDLE_STEP_US: u64 = 100_000;
/// The time for a report and the recalls that it causes, and the error of a `Retry-After`.
const ROUND_MS: u64 = 150;

pub struct TrioSeller {
    pub trio: Trio,
    /// No call begins earlier, because the nodes may not know yet how the last ones have ended.
    pub calm_us: u64,
    enforced_entries: u64,
    pub attributes: BTreeMap<Name, String>,
    backup: State,
    /// When the backup's consumer was deleted.
    deleted: BTreeMap<Name, Wall>,
}

/// An admitted call. Under a shadow quota, it may have no tokens.
pub struct RunningCall {
    pub call: Call,
    reservations: Reservations,
    uncovered: Option<Arc<Slot>>,
}

impl TrioSeller {
    pub fn new(mut trio: Trio) -> Self {
        let bytes = br#"{"per":"consumer"}"#.as_slice().into();
        trio.apply(vec![Change::PutLimit { name: name("side"), bytes, rule: quota(SIDE_CALLS, Cycle::Day) }]);
        Self {
            trio,
            calm_us: 0,
            enforced_entries: 0,
            attributes: BTreeMap::new(),
            backup: State::default(),
            deleted: BTreeMap::new(),
        }
    }

    pub fn wait(&mut self, us: u64) {
        let (end_us, mut step_us) = (self.trio.now_us + us, STEP_US);
        while self.trio.now_us < end_us {
            let entries = self.trio.entries;
            self.tick(step_us.min(end_us - self.trio.now_us));
            let is_idle = self.trio.is_quiet() && entries == self.trio.entries;
            step_us = if is_idle { IDLE_STEP_US.min(2 * step_us) } else { STEP_US };
        }
    }

    fn tick(&mut self, us: u64) {
        self.trio.now_us += us;
        let (state, now) = (&self.trio.state, self.trio.at().wall);
        if state.buckets.ledger.is_due(now) || state.registry.adjustments.next_end().is_some_and(|end| end <= now) {
            self.trio.enter(Vec::new(), Vec::new());
        }
        (0..3).for_each(|place| drop(self.trio.exchange(place)));
        self.fence();
    }

    pub fn fence(&mut self) {
        if std::mem::replace(&mut self.enforced_entries, self.trio.entries) != self.trio.entries {
            (0..3).for_each(|place| self.trio.enforce(place));
        }
    }

    /// Waits until the next `ms` lie within one minute, so that the window of a move is certain.
    pub fn make_time(&mut self, ms: u64) {
        let muted_ms = self.muted_us().saturating_sub(self.trio.now_us) / 1_000;
        let ms = ms + muted_ms;
        self.wait((ms + ROUND_MS).saturating_sub((self.now_ms() + ms) % 60_000) * 1_000);
    }

    pub fn muted_us(&self) -> u64 {
        self.trio.nodes.iter().map(|node| node.muted_us).fold(self.trio.now_us, u64::max)
    }

    pub fn begin(&mut self, calls: &[Call]) -> (Vec<Verdict>, Vec<RunningCall>) {
        self.wait(self.calm_us.saturating_sub(self.trio.now_us));
        self.make_time(3 * ROUND_MS);
        let (mut verdicts, mut running) = (vec![Verdict::Undecided; calls.len()], Vec::new());
        let is_shadow = self.trio.state.registry.terms_of(&name("bill")).is_shadow;
        let mut waiting = Vec::from_iter(calls.iter().enumerate().map(|(place, call)| (place, self.parts(call), None)));
        let end_us = self.trio.now_us + 2 * SECOND_US;
        while self.trio.now_us < end_us {
            let (now_us, now_ms) = (self.trio.now_us, self.now_ms());
            waiting.retain_mut(|(place, parts, uncovered)| {
                let call = calls[*place];
                let is_unfit = call.reserves > self.capacity("bill");
                if is_unfit && !is_shadow {
                    verdicts[*place] = Verdict::Rejected(None);
                    return false;
                }
                if is_shadow
                    && uncovered.is_none()
                    && (is_unfit || parts[0].0.refused_us(call.reserves, now_us).is_some())
                {
                    *uncovered = Some(parts.remove(0).0);
                }
                verdicts[*place] = match reserve(parts, now_us) {
                    Ok(reservations) => {
                        running.push(RunningCall { call, reservations, uncovered: uncovered.take() });
                        Verdict::Admitted
                    }
                    Err(TokenResult::Refused { retry_us }) => {
                        let due_ms = (retry_us != NO_RETRY_US).then_some(now_ms + retry_us / 1_000);
                        Verdict::Rejected(due_ms.map(|due_ms| due_ms - 1_000..=due_ms + 1_000))
                    }
                    Err(_) => return true,
                };
                false
            });
            if waiting.is_empty() {
                break;
            }
            waiting.iter().for_each(|(place, parts, _)| self.trio.nodes[calls[*place].node].tokens.wait(parts));
            self.tick(STEP_US);
            waiting.iter().for_each(|(place, parts, _)| self.trio.nodes[calls[*place].node].tokens.done_waiting(parts));
        }
        (verdicts, running)
    }

    pub fn end(&mut self, RunningCall { call, reservations, uncovered }: RunningCall) {
        let (cost, now_us) = (call.costs.unwrap_or(call.reserves), self.trio.now_us);
        let mut reservations = reservations.into_iter();
        match uncovered {
            Some(slot) => slot.count_uncovered(cost, self.trio.at().wall),
            None => drop(reservations.next().unwrap().settle_as(cost, call.costs.is_none(), now_us)),
        }
        for of_side in reservations {
            of_side.settle(1, now_us);
        }
        if cost > call.reserves {
            self.calm_us = self.calm_us.max(self.muted_us() + ROUND_MS * 1_000);
        }
    }

    fn parts(&mut self, call: &Call) -> Vec<(Arc<Slot>, u64)> {
        let costs = [("bill", call.reserves)].into_iter().chain(call.has_side.then_some(("side", 1)));
        let part = |(limit, cost)| {
            let id = bucket(limit, "acme");
            let burst = self.capacity(limit);
            (self.trio.nodes[call.node].tokens.slot(&id, burst, self.trio.now_us), cost)
        };
        costs.map(part).collect()
    }

    /// A node rejects a higher cost without asking.
    fn capacity(&self, limit: &str) -> u64 {
        let subject = self.trio.state.registry.subject_limit(&bucket(limit, "acme"), self.trio.at().wall, None);
        subject.unwrap().limit.rule.burst()
    }

    pub fn meter(&self, limit: &str) -> Bucket {
        let State { buckets, registry, .. } = &self.trio.state;
        buckets.peek_quota(registry, self.trio.at(), &bucket(limit, "acme")).unwrap()
    }

    fn figures(&self) -> Figures {
        let (state, id) = (&self.trio.state, bucket("bill", "acme"));
        let rows = state.usage_report(&id.limit, ReportedWindow::All, None, 999, self.trio.at()).rows;
        let [left, side_left] =
            ["bill", "side"].map(|it| self.meter(it)).map(|it| it.available() + it.quota_use().held);
        let records = state.usage_records(None, None, usize::MAX).unwrap().records;
        Figures {
            total: rows.iter().map(|(_, row)| (row.used + row.extra.estimated).cast_signed()).sum(),
            credit_used: rows.iter().map(|(_, row)| row.extra.credit_used).sum(),
            overage: rows.iter().map(|(_, row)| row.extra.overage).sum(),
            balance: state.credit_left(&id),
            left,
            side_left,
            records: records.iter().filter(|(of, _)| *of == id).map(|(_, it)| record(it)).collect(),
        }
    }

    /// Every node returns what it holds.
    fn stop(&mut self) {
        while !self.trio.is_quiet() {
            self.tick(STEP_US);
        }
        let closes = self.trio.nodes.iter_mut().filter_map(|node| node.tokens.close_all(self.trio.now_us)).collect();
        self.trio.enter(Vec::new(), closes);
    }

    fn put_consumer(&mut self, attributes: BTreeMap<Name, String>) {
        self.attributes.clone_from(&attributes);
        let spec = ConsumerSpec { attributes, ..ConsumerSpec::default() };
        self.trio.apply(vec![Change::PutConsumer { name: name("acme"), spec }]);
    }

    pub fn adjust(&mut self, action: AdjustmentAction) {
        let is_own = self.trio.state.registry.terms_of(&name("bill")).consumer_part == Some(ConsumerPart::Name(0));
        self.trio.adjust(bucket("bill", "acme"), is_own.then(|| name("acme")), action);
    }
}

impl Seller for TrioSeller {
    fn now_ms(&self) -> u64 {
        self.trio.at().wall.0
    }

    fn write(&mut self, write: Write) {
        // As the admin API does.
        while matches!(write, Write::PutLimit(_) | Write::DeleteLimit)
            && self.trio.state.buckets.ledger.is_opening_books(&self.trio.state.registry, &name("bill"))
        {
            self.tick(1_000);
        }

        match write {
            Write::PutLimit(offer) => self.trio.apply(vec![limit(offer)]),
            Write::DeleteLimit => {
                self.trio.apply(vec![Change::DeleteDocument { kind: Kind::Limit, name: name("bill") }])
            }
            Write::PutConsumer { is_pro, day } => {
                let given = [("plan", if is_pro { "pro" } else { "free" }), ("day", &day.to_string()), ("org", "acme")];
                self.put_consumer(given.map(|(key, value)| (name(key), value.to_owned())).into());
            }
            Write::DeleteConsumer => {
                self.trio.apply(vec![Change::DeleteConsumer { name: name("acme") }]);
                self.deleted.insert(name("acme"), self.trio.at().wall);
            }
            Write::Override(None, _) => self.adjust(AdjustmentAction::RemoveOverride),
            Write::Override(Some(amount), cycle) => {
                self.adjust(AdjustmentAction::Override {
                    rule: quota(amount, cycle),
                    text: String::new(),
                    lasts_ms: None,
                });
            }
            Write::Grant(Order { id, amount, is_credit }) => {
                let id = Some(id.to_string());
                self.adjust(if is_credit {
                    AdjustmentAction::Credit { amount, id }
                } else {
                    AdjustmentAction::Grant { amount, id }
                });
            }
            Write::TakeBack(order) => self.adjust(AdjustmentAction::TakeBack { id: order.id.to_string() }),
            Write::Reset => self.adjust(AdjustmentAction::Reset),
        }
        self.fence();
        if self.trio.is_crowded { self.trio.now_us += 1_000 } else { self.tick(1_000) }
    }

    fn correct(&mut self, record: &str, by: i64, id: usize) {
        let correction =
            UsageCorrection { record: record.parse().unwrap(), by, id: id.to_string(), reason: String::new() };
        self.trio.write(Command::CorrectUsage(Box::new(correction)));
        self.fence();
    }

    fn call(&mut self, calls: &[Call]) -> Vec<Verdict> {
        let (verdicts, running) = self.begin(calls);
        running.into_iter().for_each(|call| self.end(call));
        if calls.len() > 1 {
            self.calm_us = self.muted_us() + 600_000;
        }
        verdicts
    }

    fn jump_to(&mut self, wall_ms: u64) {
        self.trio.start_ms += wall_ms - self.now_ms();
        self.trio.enter(Vec::new(), Vec::new());
        self.fence();
    }

    fn settle(&mut self, check: &dyn Fn(&Figures) -> Judged) -> Result<Figures, String> {
        if self.trio.random.chance(500) {
            // An attribute that no limit reads makes the nodes report, but is no step.
            self.attributes.insert(name("note"), self.trio.entries.to_string());
            self.put_consumer(self.attributes.clone());
        }
        for _ in 0..11 {
            self.wait(SECOND_US);
            if check(&self.figures()).is_ok() {
                break;
            }
        }
        let (state, figures) = (&self.trio.state, self.figures());
        machine::invariant::check(state).map_err(|why| format!("Invariant: {why}"))?;
        if State::from_records(state.records()).as_ref() != Ok(state) {
            return Err("Storage: the state does not read back".to_owned());
        }
        check(&figures).map(|()| figures)
    }

    fn restart(&mut self) {
        self.stop();
        (0..3).for_each(|place| self.trio.replace(place));
        self.fence();
    }

    fn back_up(&mut self) {
        (self.backup, self.deleted) = (self.trio.state.clone(), BTreeMap::new());
    }

    /// The steps of `quorate snapshot restore`.
    fn restore(&mut self) {
        self.stop();
        let limits = ["bill", "side"].into_iter().filter(|it| self.trio.state.registry.limits.contains_key(&name(it)));
        let meters = Vec::from_iter(limits.map(|limit| (bucket(limit, "acme"), self.meter(limit))));
        let survivor = std::mem::replace(&mut self.trio.state, self.backup.clone());
        assert!(self.trio.state.take_ledger(&survivor, &self.deleted));
        let (level, at) = (survivor.registry.feature_level, self.trio.at());
        // Cursors name a cluster by the first half of its id.
        let cluster = (u128::from(self.trio.entries) << 64).to_be_bytes();
        let first = Initialize { cluster, ..first_entry(level, at.wall) };
        self.trio.found(Command::Restore(Box::new(Restore { first, quotas_are_spent: false })));
        let state = &mut self.trio.state;
        for (id, meter) in meters {
            let Some(subject) = state.registry.subject_limit(&id, at.wall, None) else { continue };
            let known = meter.quota_use();
            let doubt = known.held + known.unconfirmed + known.carried;
            let resumed = Bucket::resumed(&subject.limit, at, known.used, doubt, level);
            state.buckets.buckets.insert(id.clone(), Arc::new(resumed.continuing(&meter, &subject)));
            state.resume_account(&id, known.used, doubt);
        }
        self.fence();
    }

    fn finalize(&mut self) {
        self.trio.write(Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MAX });
        self.fence();
    }
}

pub const fn quota(amount: u64, cycle: Cycle) -> Rule {
    let window = match cycle {
        Cycle::Minute => Window::Minute,
        Cycle::Day => Window::Day,
        Cycle::Month => Window::Month,
    };
    Rule::Quota(Quota { amount, window })
}

fn limit(Offer { amount, pro_amount, overage, cycle, counts_cents, is_shared, is_shadow }: Offer) -> Change {
    let (per, part) = if is_shared {
        ("attribute:org", ConsumerPart::Attribute(0, name("org")))
    } else {
        ("consumer", ConsumerPart::Name(0))
    };
    let plans = LimitPlans {
        rules: [(name("pro"), quota(pro_amount, cycle))].into(),
        plan_attribute: Some(name("plan")),
        day_attribute: (cycle == Cycle::Month).then(|| name("day")),
        consumer_part: Some(part),
        thresholds: 0,
        windows_kept: 120,
    };
    let (unit, mode) = (if counts_cents { "cents" } else { "tokens" }, if is_shadow { "shadow" } else { "enforce" });
    let text = format!(
        r#"{{"quota":"{amount}/{cycle:?}","per":"{per}","unit":"{unit}","mode":"{mode}","overage":{overage}}}"#
    );
    Change::PutPlannedLimit {
        name: name("bill"),
        bytes: text.as_bytes().into(),
        rule: quota(amount, cycle),
        plans: plans.into(),
    }
}

fn record(record: &UsageRecord) -> Record {
    let UsageFigures { used, credit_used, overage, estimated, credit_estimated, .. } = record.figures;
    let (is_pro, amount, granted) = (record.labels.plan == Some(name("pro")), record.amount.unwrap(), record.granted);
    Record {
        period: record.corrects.unwrap_or(record.number).to_string(),
        until_ms: record.until.0,
        bill: Bill { is_pro, amount, granted, used, credit_used, overage, estimated, credit_estimated },
    }
}
