//! The real state machine, the leader's review of denials and three real nodes, joined by late and lost
//! messages. There is no consensus, and leases never expire. `plans`, `ledger` and `accounts` make their moves on it.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use machine::{
    Actor, At, Command, Effects, Entry, Name, Outcome, Proposal, RequestId, State, Tick, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::{Acquire, AcquireReply, BucketId, Recall},
    bucket::{BucketReport, Terms, UseReport},
    command::Initialize,
    lineage::ForkOrigin,
    member::MemberSpec,
    resource::Change,
    settings::Settings,
    token::TokenSpec,
};
use session::{
    denials::{DenialReview, ReviewedEntry},
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings},
};
use sim::random::Random;
use std::sync::Arc;

pub(crate) const SECOND_US: u64 = 1_000_000;
/// The start of a minute.
pub(crate) const START_MS: u64 = 1_800_000_000_000;
const TERMS: Terms = Terms { ttl_us: 2 * SECOND_US, margin_us: 40_000 };
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: 2 * SECOND_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};

pub(crate) struct Trio {
    pub(crate) random: Random,
    pub(crate) state: State,
    pub(crate) nodes: Vec<TrioNode>,
    pub(crate) now_us: u64,
    /// The date when `now_us` was 0.
    pub(crate) start_ms: u64,
    /// How long ticks have stood still, and when the present election ends.
    pub(crate) stalled_us: u64,
    pub(crate) elected_us: u64,
    /// The longest usual delay of a message. Until `lossy_us`, some take seconds or are lost.
    pub(crate) delay_us: u64,
    pub(crate) lossy_us: u64,
    /// For injected bugs: whether nodes follow changes of subjects, and which reports they omit.
    pub(crate) retires: bool,
    pub(crate) omits: fn(BucketReport) -> bool,
    /// Another bug: seats know of no plans.
    pub(crate) hides_plans: bool,
    /// Whether a write leaves the review of accounts to later entries, as it does with many subjects.
    pub(crate) is_crowded: bool,
    pub(crate) entries: u64,
    review: DenialReview,
}

pub(crate) struct TrioNode {
    pub(crate) id: u64,
    process: u64,
    pub(crate) tokens: LocalTokens,
    pub(crate) enforced: State,
    enforces_us: u64,
    /// Until then, none of its requests arrives.
    pub(crate) muted_us: u64,
    sent: Vec<(u64, Acquire)>,
    mail: Vec<(u64, Mail)>,
}

enum Mail {
    Reply(u64, AcquireReply),
    ShareRecall(Recall),
    AllowanceRecall(Recall),
}

impl Trio {
    pub(crate) fn new(seed: u64, level: u32, start_ms: u64) -> Self {
        let mut trio = Self {
            random: Random::new(seed),
            state: State::default(),
            nodes: Vec::new(),
            now_us: 0,
            start_ms,
            stalled_us: 0,
            elected_us: 0,
            delay_us: 0,
            lossy_us: 0,
            retires: true,
            omits: |_| false,
            hides_plans: false,
            is_crowded: false,
            entries: 0,
            review: DenialReview::new(TERMS.ttl_us),
        };
        trio.found(Command::Initialize(Box::new(first_entry(level, Wall(start_ms)))));
        trio
    }

    /// Begins a new or a restored cluster.
    pub(crate) fn found(&mut self, first: Command) {
        self.propose(Actor::Bootstrap, first);
        let founder = self.state.registry.next_member - 1;
        for number in [2, 3] {
            self.write(Command::CreateJoinToken(token(number, self.at().wall)));
            let (token, spec, public_key) = ([number; 32], member(number), vec![number]);
            self.propose(Actor::Node(founder), Command::AdmitMember { token, spec, public_key, learner: false });
        }
        self.nodes = (founder..founder + 3).map(|id| TrioNode::new(id, id)).collect();
        self.review = DenialReview::new(TERMS.ttl_us);
    }

    /// Admits a further member to a cluster that has never lost one.
    pub(crate) fn grow(&mut self) {
        let number = u8::try_from(self.nodes.len() + 1).unwrap();
        self.write(Command::CreateJoinToken(token(number, self.at().wall)));
        let (token, spec, public_key) = ([number; 32], member(number), vec![number]);
        self.propose(Actor::Node(1), Command::AdmitMember { token, spec, public_key, learner: false });
        self.nodes.push(TrioNode::new(number.into(), number.into()));
    }

    /// The steps of `quorate recover` on one node, whose copy of the state this is. Two new nodes then join.
    pub(crate) fn recover(&mut self, place: usize, copy: State) {
        let (survivor, parent) = (self.nodes[place].id, copy.registry.clone());
        self.state = copy;
        for command in parent.commands_to_continue_alone(survivor) {
            self.propose(Actor::Node(survivor), command);
        }
        let random = (u128::from(self.random.next()) << 64).to_be_bytes();
        let origin = ForkOrigin { parent: &parent, index: self.entries, others: &[] };
        self.state.begin_history(origin, random, self.at().wall);
        self.state.registry.join_tokens.clear();
        let is_free = |number: &u8| member(*number).name != parent.members[&survivor].name;
        for (other, number) in (0..3).filter(|other| *other != place).zip((1..=3).filter(is_free)) {
            self.write(Command::CreateJoinToken(token(number, self.at().wall)));
            let (token, spec, public_key) = ([number; 32], member(number), vec![number]);
            self.propose(Actor::Node(survivor), Command::AdmitMember { token, spec, public_key, learner: false });
            let id = self.state.registry.next_member - 1;
            self.nodes[other] = TrioNode::new(id, id);
        }
        self.replace(place);
        self.review = DenialReview::new(TERMS.ttl_us);
    }

    pub(crate) const fn at(&self) -> At {
        At { tick: Tick(self.now_us - self.stalled_us), wall: Wall(self.start_ms + self.now_us / 1_000) }
    }

    pub(crate) fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Effects {
        self.entries += 1;
        let (entry, mut twin) = (Entry { at: self.at(), terms: TERMS, proposals, acquires }, self.state.clone());
        let effects = self.state.apply_entry(self.entries, &entry);
        let mut reports = entry.acquires.iter().flat_map(|acquire| &acquire.reports);
        if reports.any(|(_, report)| matches!(report, BucketReport::Used { .. })) {
            let in_full = twin.apply_entry_in_full(self.entries, &entry);
            assert_eq!(self.state.changes_since(&twin), [], "a plain report has left other records: {entry:?}");
            assert_eq!(in_order(effects.clone()), in_order(in_full), "a plain report got another reply: {entry:?}");
        }
        effects
    }

    pub(crate) fn propose(&mut self, actor: Actor, command: Command) {
        let request = RequestId { issued: self.at().wall, random: self.entries.into() };
        let proposal = Proposal { request, actor, command };
        let outcome = if self.is_crowded {
            self.entries += 1;
            self.state.apply(self.entries, self.at(), &proposal).outcome
        } else {
            self.enter(vec![proposal], Vec::new()).applied.remove(0).outcome
        };
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    pub(crate) fn write(&mut self, command: Command) {
        self.propose(Actor::Operator(name("root")), command);
    }

    pub(crate) fn apply(&mut self, changes: Vec<Change>) {
        self.write(Command::ApplyResources { validated_against: self.state.registry.resources_revision, changes });
    }

    pub(crate) fn adjust(&mut self, bucket: BucketId, consumer: Option<Name>, action: AdjustmentAction) {
        self.write(Command::AdjustLimit(Box::new(LimitAdjustment {
            bucket,
            subject: String::new(),
            consumer,
            action,
        })));
    }

    /// Replaces a random node's process, and returns its place.
    pub(crate) fn crash(&mut self) -> usize {
        let place = *self.random.pick(&[0, 1, 2]).unwrap();
        self.replace(place);
        place
    }

    pub(crate) fn replace(&mut self, place: usize) {
        let node = self.nodes[place].id;
        self.nodes[place] = TrioNode::new(node, self.nodes[place].process + 1);
        self.end_tenancy(place);
    }

    /// Stops a node that hears no reply any more, and starts it again. Its last request may still have been served.
    pub(crate) fn stop_unheard(&mut self, place: usize) {
        let (id, process, now_us) = (self.nodes[place].id, self.nodes[place].process, self.now_us);
        let last = self.nodes[place].tokens.close_all(now_us);
        let sent = self.nodes[place].sent.drain(..).map(|(_, acquire)| acquire).chain(last).collect::<Vec<_>>();
        for acquire in sent {
            if self.random.chance(300) {
                self.serve(acquire);
            }
        }
        let closes = self.nodes[place].tokens.take_closes(now_us);
        self.nodes[place] = TrioNode::new(id, process + 1);
        self.nodes[place].tokens.inherit(closes);
        if self.random.chance(500) {
            // The others have been running for a lease.
            self.end_tenancy(place);
        }
    }

    /// Ends the tenancy of a process that has been replaced.
    pub(crate) fn end_tenancy(&mut self, place: usize) {
        let node = self.nodes[place].id;
        self.propose(Actor::Node(node), Command::EndTenancy { node, number: self.tenancy(node) });
    }

    /// Whether the last write is acknowledged.
    pub(crate) fn is_enforced(&self) -> bool {
        self.nodes.iter().all(|node| node.enforced.registry.revision == self.state.registry.revision)
    }

    /// Enforces the newest state after a random delay, and so skips the states in between.
    pub(crate) fn enforce_late(&mut self, place: usize) {
        if self.nodes[place].enforces_us <= self.now_us {
            self.nodes[place].enforces_us = self.now_us + self.random.between(0, 300_000);
            self.enforce(place);
        }
    }

    pub(crate) fn enforce(&mut self, place: usize) {
        let tenancy = self.tenancy(self.nodes[place].id);
        let (node, registry, now_us) = (&mut self.nodes[place], &self.state.registry, self.now_us);
        if self.retires {
            node.tokens.enforce_subjects(registry, self.state.at.wall, now_us);
        }
        let (old, new) = (&node.enforced.registry.limits, &registry.limits);
        let limits = old.keys().filter(|limit| !new.contains_key(*limit)).chain(new.keys());
        for limit in limits.filter(|limit| old.get(*limit) != new.get(*limit)) {
            node.tokens.limit_changed(limit, new.get(limit), now_us);
        }
        node.tokens.enforce_limits(new, tenancy, now_us);
        node.enforced = self.state.clone();
        if self.hides_plans {
            node.enforced.registry.limit_plans.clear();
        }
        node.tokens.enforce_crowds(&node.enforced, now_us);
    }

    /// Moves a node's requests to the leader, and its mail to the node. Returns what the leader has replied.
    pub(crate) fn exchange(&mut self, place: usize) -> Vec<AcquireReply> {
        let now_us = self.now_us;
        if let Some(acquire) = self.nodes[place].tokens.collect(now_us) {
            let due_us = self.arrival_us();
            self.nodes[place].sent.push((due_us, acquire));
        }
        let is_heard = self.elected_us.max(self.nodes[place].muted_us) <= now_us;
        let arrived =
            Vec::from_iter(self.nodes[place].sent.extract_if(.., |(due_us, _)| is_heard && *due_us <= now_us));
        let replies = arrived.into_iter().map(|(_, acquire)| self.serve(acquire)).collect();
        let node = &mut self.nodes[place];
        for (_, mail) in node.mail.extract_if(.., |(due_us, _)| *due_us <= now_us) {
            match mail {
                Mail::Reply(request, reply) => drop(node.tokens.accept(request, &reply, now_us)),
                Mail::ShareRecall(recall) => node.tokens.recall([&recall], now_us),
                Mail::AllowanceRecall(recall) => node.tokens.recall_allowances(&[recall], now_us),
            }
        }
        replies
    }

    /// Whether no message is on its way.
    pub(crate) fn is_quiet(&self) -> bool {
        self.nodes.iter().all(|node| node.sent.is_empty() && node.mail.is_empty())
    }

    fn serve(&mut self, mut acquire: Acquire) -> AcquireReply {
        acquire.reports.retain(|(_, spent)| !(self.omits)(*spent));
        // The history that a migration finds was written by nodes that reported such use by the minute.
        for (_, report) in &mut acquire.reports {
            if let BucketReport::Use(UseReport::UncoveredAt { number, at, tokens }) = *report
                && !self.state.registry.is_servable()
            {
                *report = BucketReport::Use(UseReport::Uncovered { number, minute: at.0 / 60_000, tokens });
            }
        }
        let acquires = &[acquire];
        let Effects { mut answers, recalls, .. } = self.enter(Vec::new(), acquires.to_vec());
        let is_gone = &|id, process| !self.nodes.iter().any(|node| (node.id, node.process) == (id, process));
        let entry = ReviewedEntry {
            acquires,
            at: self.state.at,
            limits: &self.state.registry,
            buckets: &self.state.buckets,
            is_gone,
        };
        for recall in self.review.review(&entry, &mut answers, self.now_us) {
            self.post(recall.node, Mail::AllowanceRecall(recall));
        }
        recalls.into_iter().for_each(|recall| self.post(recall.node, Mail::ShareRecall(recall)));
        self.post(acquires[0].node, Mail::Reply(acquires[0].request, answers[0].clone()));
        answers.remove(0)
    }

    fn post(&mut self, to: u64, mail: Mail) {
        let due_us = self.arrival_us();
        self.nodes.iter_mut().find(|node| node.id == to).unwrap().mail.push((due_us, mail));
    }

    fn arrival_us(&mut self) -> u64 {
        match self.now_us < self.lossy_us && self.random.chance(20) {
            true if self.random.chance(300) => u64::MAX,
            true => self.now_us + self.random.between(0, 3 * SECOND_US),
            false => self.now_us + self.random.between(0, self.delay_us),
        }
    }

    fn tenancy(&self, node: u64) -> u32 {
        self.state.buckets.tenancies.get(&node).map_or(0, |tenancy| tenancy.number)
    }
}

impl TrioNode {
    fn new(id: u64, process: u64) -> Self {
        let tokens = LocalTokens::new(id, process, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
        // Some processes have too little room for their rows.
        let tokens = if process.is_multiple_of(4) { tokens.with_rows_max(1) } else { tokens };
        let (sent, mail) = Default::default();
        Self { id, process, tokens, enforced: State::default(), enforces_us: 0, muted_us: 0, sent, mail }
    }
}

/// The order of a reply's grants matters only within one bucket.
fn in_order(mut effects: Effects) -> Effects {
    effects.answers.iter_mut().for_each(|answer| answer.grants.sort_by(|one, other| one.bucket.cmp(&other.bucket)));
    effects
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn bucket(limit: &str, subject: &str) -> BucketId {
    BucketId { limit: name(limit), subject: subject.as_bytes().into() }
}

fn member(number: u8) -> MemberSpec {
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

const fn token(number: u8, now: Wall) -> TokenSpec {
    TokenSpec { public_key: [number; 32], reply_key: [0; 32], learner: false, not_after: Wall(now.0 + 3_600_000) }
}

pub(crate) fn first_entry(level: u32, now: Wall) -> Initialize {
    Initialize {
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
        join_token: token(1, now),
    }
}
