//! Guarantees 1 and 6 while amounts change: the real state machine and three real ledgers, with plan changes, overrides,
//! grants and resets, late and lost messages, nodes that enforce late, crashes, and windows that end. A write is
//! acknowledged once every node enforces it. The checker computes the amounts from the writes, not from the state.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use machine::{
    Actor, At, Command, Entry, Feature, Name, Outcome, Proposal, RequestId, State, Tick, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::{Acquire, AcquireReply, BucketId, Recall},
    bucket::Terms,
    command::Initialize,
    consumer::ConsumerSpec,
    limit::{Quota, Rate, Rule, Window},
    member::MemberSpec,
    plan::{ConsumerPart, LimitPlans},
    resource::Change,
    settings::Settings,
    token::TokenSpec,
    usage::{ReportedWindow, WindowUsage},
};
use session::{
    lease::Lease,
    ledger::{Ledger, RefreshSettings, Slot, TokenResult, admit},
};
use sim::{levels::RunLevels, random::Random};
use std::{collections::BTreeMap, sync::Arc};

const SECOND_US: u64 = 1_000_000;
const STEP_US: u64 = 10_000;
/// The start of a minute.
pub(crate) const START_MS: u64 = 1_800_000_000_000;
/// Requests and faults last for this time, which spans three windows.
const BUSY_US: u64 = 130 * SECOND_US;
const SEEDS: u64 = 24;
pub(crate) const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: 2 * SECOND_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};
/// Each plan with its quota per minute, and its rate per second, which is also its burst.
const PLANS: [(&str, u64, u64); 3] = [("free", 40, 3), ("pro", 400, 12), ("top", 4_000, 90)];

#[test]
fn changing_amounts_are_never_exceeded_and_all_use_is_reported() {
    for seed in 0..SEEDS {
        assert_eq!(PlanRun::new(seed, true).run(), Ok(()), "seed {seed}");
    }
}

#[test]
fn nodes_that_keep_their_tokens_and_denials_fail_the_checks() {
    let failures: Vec<String> = (0..SEEDS).filter_map(|seed| PlanRun::new(seed, false).run().err()).take(8).collect();
    assert!(failures.iter().any(|failure| failure.starts_with("G1")), "{failures:?}");
    assert!(failures.iter().any(|failure| failure.starts_with("G5")), "{failures:?}");
}

#[test]
fn edits_of_the_kind_of_a_limit_neither_add_nor_remove_reported_use() {
    let level = Feature::LastingUsage.level();
    let run = |seed, level| PlanRun::with_levels(seed, RunLevels::only(level)).edit_kinds();
    for seed in 0..SEEDS {
        assert_eq!(run(seed, level), Ok(()), "seed {seed}");
    }
    let before = (0..SEEDS).find_map(|seed| run(seed, level - 1).err());
    assert!(before.as_ref().is_some_and(|failure| failure.starts_with("G6")), "{before:?}");
}

struct PlanRun {
    random: Random,
    /// Off for the mutation check.
    retires: bool,
    /// Whether this run has crashes and lost messages.
    has_faults: bool,
    /// Whether the quota's kind changes, so that its amount is not checked.
    edits_kinds: bool,
    levels: RunLevels,
    now_us: u64,
    state: State,
    nodes: Vec<PlanNode>,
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
    proposals: u128,
}

#[derive(Clone, Copy, Default)]
struct WrittenAmounts {
    plan: usize,
    overridden: Option<u64>,
    granted: u64,
    is_resetting: bool,
}

type RequestParts = [(Arc<Slot>, u64); 1];

struct PlanNode {
    ledger: Ledger,
    enforced: State,
    enforces_us: u64,
    /// The waiting request, with its start.
    waiting: Option<(RequestParts, u64)>,
    sent: Vec<(u64, Acquire)>,
    replies: Vec<(u64, u64, AcquireReply)>,
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn bucket(limit: &str) -> BucketId {
    BucketId { limit: name(limit), subject: b"acme".as_slice().into() }
}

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

pub(crate) fn member(number: u8) -> MemberSpec {
    MemberSpec {
        name: name(&format!("n{number}")),
        address: format!("n{number}:7400"),
        gateway_address: String::new(),
        gateway_tls_address: String::new(),
        ops_address: String::new(),
        zone: None,
        version: String::new(),
        feature_level_max: machine::FEATURE_LEVEL_MAX,
    }
}

pub(crate) const fn token(number: u8) -> TokenSpec {
    TokenSpec { public_key: [number; 32], reply_key: [0; 32], learner: false, not_after: Wall(START_MS + 3_600_000) }
}

pub(crate) fn initialize(level: u32) -> Command {
    let first = Initialize {
        cluster: [1; 16],
        feature_level: level,
        settings: Settings::default(),
        authority_sha256: [2; 32],
        authority_pem: String::new(),
        member: member(1),
        public_key: Vec::new(),
        operator: name("root"),
        operator_certificate_sha256: [3; 32],
        operator_not_after: Wall(u64::MAX),
        join_token: token(1),
    };
    Command::Initialize(Box::new(first))
}

impl WrittenAmounts {
    fn quota(&self) -> u64 {
        self.overridden.unwrap_or(PLANS[self.plan].1) + self.granted
    }
}

impl PlanNode {
    fn new(node: u64, process: u64) -> Self {
        let ledger = Ledger::new(node, process, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
        Self {
            ledger,
            enforced: State::default(),
            enforces_us: 0,
            waiting: None,
            sent: Vec::new(),
            replies: Vec::new(),
        }
    }
}

impl PlanRun {
    fn new(seed: u64, retires: bool) -> Self {
        Self { retires, ..Self::with_levels(seed, RunLevels::of(seed / 2, Feature::Plans.level())) }
    }

    fn with_levels(seed: u64, levels: RunLevels) -> Self {
        let mut run = Self {
            random: Random::new(seed),
            retires: true,
            has_faults: seed % 2 == 1,
            edits_kinds: false,
            levels,
            now_us: 0,
            state: State::default(),
            nodes: (1..=3).map(|node| PlanNode::new(node, node)).collect(),
            written: WrittenAmounts::default(),
            before: None,
            admitted: BTreeMap::new(),
            cleared: 0,
            rate_admits_us: Vec::new(),
            acknowledged_us: 0,
            proposals: 0,
        };
        run.propose(Actor::Bootstrap, initialize(run.levels.first));
        for number in [2, 3] {
            run.write(Command::CreateJoinToken(token(number)));
            let (token, spec) = ([number; 32], member(number));
            run.propose(Actor::Node(1), Command::AdmitMember { token, spec, public_key: vec![number], learner: false });
        }
        let rate = |plan: usize| Rule::Rate(Rate { tokens: PLANS[plan].2, period_us: SECOND_US, burst: PLANS[plan].2 });
        run.apply_resources(vec![limit("quota", |plan| quota(PLANS[plan].1)), limit("rate", rate), consumer(0)]);
        run
    }

    fn run(mut self) -> Result<(), String> {
        while self.now_us < BUSY_US + 12 * SECOND_US {
            self.now_us += STEP_US;
            if self.now_us >= BUSY_US / 2 && self.state.registry.feature_level < self.levels.last {
                self.write(Command::RaiseFeatureLevel { level: self.levels.last });
            }
            if self.now_us.is_multiple_of(60 * SECOND_US) {
                self.cleared = 0;
                self.before.iter_mut().chain([&mut self.written]).for_each(|amounts| amounts.granted = 0);
            }
            for node in 0..3 {
                self.enforce(node);
                self.exchange(node);
                self.serve(node)?;
            }
            self.operate();
            if self.now_us.is_multiple_of(SECOND_US / 2) {
                self.check_accounts(false)?;
            }
        }
        machine::invariant::check(&self.state)?;
        self.check_accounts(!self.has_faults)
    }

    /// G6, while the quota becomes a rate or gets another window about every three seconds.
    fn edit_kinds(mut self) -> Result<(), String> {
        let day = Rate { tokens: 4_000, period_us: 86_400 * SECOND_US, burst: 4_000 };
        let rules = [quota(4_000), Rule::Quota(Quota { amount: 4_000, window: Window::Month }), Rule::Rate(day)];
        let mut reported = 0;
        self.edits_kinds = true;
        while self.now_us < BUSY_US {
            self.now_us += STEP_US;
            for node in 0..3 {
                self.enforce(node);
                self.exchange(node);
                self.serve(node)?;
            }
            if self.random.chance(3) {
                let rule = *self.random.pick(&rules).unwrap();
                self.apply_resources(vec![limit("quota", |_| rule)]);
            } else if self.has_faults && self.random.chance(1) {
                self.crash();
            }
            if self.now_us.is_multiple_of(SECOND_US / 2) {
                let rows = self.state.usage_report(&name("quota"), ReportedWindow::All, None, 999, self.at()).rows;
                let (used, admitted) = (rows.iter().map(|(_, it)| it.used).sum(), self.admitted.values().sum::<u64>());
                if !(reported..=admitted).contains(&used) {
                    return Err(format!("G6: {used} of {admitted} are reported, after {reported}: {rows:?}"));
                }
                reported = used;
            }
        }
        machine::invariant::check(&self.state)?;
        if reported > 0 { Ok(()) } else { Err("no use was reported".to_owned()) }
    }

    fn at(&self) -> At {
        At { tick: Tick(self.now_us), wall: Wall(START_MS + self.now_us / 1_000) }
    }

    fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> machine::Effects {
        let terms = Terms { ttl_us: 2 * SECOND_US, margin_us: 1_000 };
        self.state.apply_entry(1, &Entry { at: self.at(), terms, proposals, acquires })
    }

    fn propose(&mut self, actor: Actor, command: Command) {
        self.proposals += 1;
        let request = RequestId { issued: self.at().wall, random: self.proposals };
        let outcome = self.enter(vec![Proposal { request, actor, command }], Vec::new()).applied.remove(0).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn write(&mut self, command: Command) {
        self.propose(Actor::Operator(name("root")), command);
    }

    fn apply_resources(&mut self, changes: Vec<Change>) {
        self.write(Command::ApplyResources { validated_against: self.state.registry.resources_revision, changes });
    }

    /// Acknowledges the last write, or sometimes makes the next one or crashes a node.
    fn operate(&mut self) {
        if self.before.is_some() {
            if self.nodes.iter().all(|node| node.enforced.registry.revision == self.state.registry.revision) {
                if std::mem::take(&mut self.written.is_resetting) {
                    self.cleared = self.admitted_now();
                }
                (self.before, self.acknowledged_us) = (None, self.now_us);
                self.rate_admits_us.clear();
            }
            return;
        }
        // A write near the end of a window would leave open which window it belongs to.
        if self.now_us >= BUSY_US || self.now_us % (60 * SECOND_US) > 58 * SECOND_US || !self.random.chance(4) {
            return;
        }
        self.before = Some(self.written);
        let action = match self.random.between(0, 9) {
            0 if self.has_faults => return self.crash(),
            0..=4 => {
                self.written.plan = usize::try_from(self.random.between(0, 2)).unwrap();
                return self.apply_resources(vec![consumer(self.written.plan)]);
            }
            5 => {
                let amount = self.random.between(1, 2_000);
                self.written.overridden = Some(amount);
                AdjustmentAction::Override { rule: quota(amount), text: String::new(), lasts_ms: None }
            }
            6 | 7 => {
                self.written.overridden = None;
                AdjustmentAction::RemoveOverride
            }
            8 => {
                let amount = self.random.between(1, 100);
                self.written.granted += amount;
                AdjustmentAction::Grant { amount, id: Some(self.now_us.to_string()) }
            }
            _ => {
                self.written.is_resetting = true;
                AdjustmentAction::Reset
            }
        };
        let is_grant = matches!(action, AdjustmentAction::Grant { .. });
        let adjustment = LimitAdjustment { bucket: bucket("quota"), subject: String::new(), consumer: None, action };
        for _ in 0..=u8::from(is_grant) {
            self.write(Command::AdjustLimit(Box::new(adjustment.clone())));
        }
    }

    fn crash(&mut self) {
        let node = self.random.between(1, 3);
        self.nodes[usize::try_from(node - 1).unwrap()] = PlanNode::new(node, self.now_us);
        let number = self.state.buckets.tenancies.get(&node).map_or(0, |tenancy| tenancy.number);
        self.propose(Actor::Node(1), Command::EndTenancy { node, number });
    }

    /// Enforces the newest state after a random delay, and so skips the states in between.
    fn enforce(&mut self, place: usize) {
        let (node, state, now_us) = (&mut self.nodes[place], &self.state, self.now_us);
        if now_us < node.enforces_us {
            return;
        }
        node.enforces_us = now_us + self.random.between(0, 300_000);
        if self.retires {
            node.ledger.enforce_subjects(&state.registry, state.at.wall, now_us);
        }
        let tenancy = state.buckets.tenancies.get(&(place as u64 + 1)).map_or(0, |tenancy| tenancy.number);
        node.ledger.enforce_level(state.registry.feature_level, &state.registry.limits, tenancy, now_us);
        node.enforced = state.clone();
    }

    /// Moves a node's requests to the leader, and the replies and recalls back.
    fn exchange(&mut self, place: usize) {
        let now_us = self.now_us;
        if let Some(acquire) = self.nodes[place].ledger.collect(now_us) {
            let due_us = self.arrival_us();
            self.nodes[place].sent.push((due_us, acquire));
        }
        let arrived: Vec<_> = self.nodes[place].sent.extract_if(.., |(due_us, _)| *due_us <= now_us).collect();
        for (_, acquire) in arrived {
            let (request, mut effects) = (acquire.request, self.enter(Vec::new(), vec![acquire]));
            for recall @ Recall { node, .. } in &effects.recalls {
                self.nodes[usize::try_from(node - 1).unwrap()].ledger.recall([recall], now_us);
            }
            let due_us = self.arrival_us();
            self.nodes[place].replies.push((due_us, request, effects.answers.remove(0)));
        }
        let node = &mut self.nodes[place];
        for (_, request, reply) in node.replies.extract_if(.., |(due_us, ..)| *due_us <= now_us) {
            node.ledger.accept(request, &reply, now_us);
        }
    }

    fn arrival_us(&mut self) -> u64 {
        match self.has_faults && self.now_us < BUSY_US && self.random.chance(20) {
            true if self.random.chance(300) => u64::MAX,
            true => self.now_us + self.random.between(0, 3 * SECOND_US),
            false => self.now_us + self.random.between(0, 30_000),
        }
    }

    /// Retries the node's waiting request, or sometimes starts one.
    fn serve(&mut self, place: usize) -> Result<(), String> {
        let (node, now_us) = (&mut self.nodes[place], self.now_us);
        let (parts, began_us) = match node.waiting.take() {
            Some((parts, began_us)) => {
                node.ledger.done_waiting(&parts);
                (parts, began_us)
            }
            None if now_us < BUSY_US && self.random.chance(150) => {
                let (limit, burst) = if self.random.chance(500) { ("quota", PLANS[0].1) } else { ("rate", PLANS[0].2) };
                ([(node.ledger.slot(&bucket(limit), burst, now_us), 1)], now_us)
            }
            None => return Ok(()),
        };
        match (admit(&parts, now_us), parts[0].0.id().limit.as_str() == "quota") {
            (TokenResult::Dry, _) => {
                node.ledger.wait(&parts);
                node.waiting = Some((parts, began_us));
                Ok(())
            }
            (TokenResult::Admitted { .. }, true) => self.quota_admitted(),
            (TokenResult::Admitted { .. }, false) => self.rate_admitted(),
            (TokenResult::Refused { .. }, true) => self.quota_refused(began_us),
            (TokenResult::Refused { .. }, false) => Ok(()),
        }
    }

    fn admitted_now(&self) -> u64 {
        self.admitted.get(&(self.now_us / SECOND_US / 60)).copied().unwrap_or(0)
    }

    /// G1: until a write is acknowledged, either amount may apply.
    fn quota_admitted(&mut self) -> Result<(), String> {
        *self.admitted.entry(self.now_us / SECOND_US / 60).or_default() += 1;
        let most = self.written.quota().max(self.before.map_or(0, |before| before.quota()));
        let count = self.admitted_now() - self.cleared;
        if count > most && !self.written.is_resetting && !self.edits_kinds {
            return Err(format!("G1: {count} were admitted of a quota of {most} at {} µs", self.now_us));
        }
        Ok(())
    }

    /// G1: every interval since the last acknowledgement is within the rate.
    fn rate_admitted(&mut self) -> Result<(), String> {
        if self.before.is_some() {
            return Ok(());
        }
        self.rate_admits_us.push(self.now_us);
        let rate = PLANS[self.written.plan].2;
        for (count, from_us) in (1..).zip(self.rate_admits_us.iter().rev()) {
            if count * SECOND_US > rate * (SECOND_US + self.now_us - from_us) {
                return Err(format!("G1: {count} were admitted at {rate}/s from {from_us} to {} µs", self.now_us));
            }
        }
        Ok(())
    }

    /// G5: without faults, a caller with most of its quota left is not rejected.
    fn quota_refused(&self, began_us: u64) -> Result<(), String> {
        let is_settled =
            !self.has_faults && !self.edits_kinds && self.before.is_none() && began_us > self.acknowledged_us;
        let is_inside_window = (3..57).contains(&(self.now_us / SECOND_US % 60));
        let (count, amount) = (self.admitted_now() - self.cleared, self.written.quota());
        if is_settled && is_inside_window && count + 100 < amount / 2 {
            return Err(format!("G5: rejected after {count} of {amount} at {} µs", self.now_us));
        }
        Ok(())
    }

    /// G6: the report of every window brackets its admissions. Without faults it ends exact.
    fn check_accounts(&self, is_exact: bool) -> Result<(), String> {
        for (minute, admitted) in &self.admitted {
            let window = ReportedWindow::Containing(Wall(START_MS + minute * 60_000));
            let rows = self.state.usage_report(&name("quota"), window, None, 9, self.at()).rows;
            let sum = |of: fn(&WindowUsage) -> u64| rows.iter().map(|(_, usage)| of(usage)).sum::<u64>();
            let (used, doubtful) = (sum(|it| it.used), sum(|it| it.held + it.unconfirmed + it.forgiven));
            if rows.len() > 1 || !(used..=used + doubtful).contains(admitted) || (is_exact && used != *admitted) {
                return Err(format!(
                    "G6: {admitted} were admitted in minute {minute}, at {} µs: {rows:?}",
                    self.now_us
                ));
            }
        }
        Ok(())
    }
}
