//! What light callers of a monthly quota cost: the real state machine and three real nodes, on simulated time and
//! without faults. A run is deterministic, so its bytes and instructions can be compared between commits:
//! `cargo test -p sim --test quota_cost measure -- --ignored --nocapture`, under callgrind for the instructions.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, clippy::print_stdout, reason = "a test that measures")]

use machine::{
    Actor, At, Command, Effects, Entry, FEATURE_LEVEL_MAX, Name, Outcome, Proposal, RequestId, State, Tick, Wall,
    allowance::{Acquire, BucketId},
    bucket::Terms,
    command::Initialize,
    limit::{Quota, Rule, Window},
    member::MemberSpec,
    resource::Change,
    settings::Settings,
    token::TokenSpec,
};
use session::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings, Slot, TokenResult, admit},
    pacing::entry_pause_us,
};
use sim::random::Random;
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

const SECOND_US: u64 = 1_000_000;
const START_MS: u64 = 1_800_000_000_000;
const AMOUNT: u64 = 100_000;
/// The requests of all callers in a second.
const PER_SECOND: u64 = 8_000;
/// The timing of a node with the `lan` profile.
const TERMS: Terms = Terms { ttl_us: 2 * SECOND_US, margin_us: 1_000 };
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: 2 * SECOND_US,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};

#[test]
fn a_subject_takes_little_memory_and_only_its_account_outlasts_its_use() {
    const CALLERS: u64 = 2_000;
    let after = |rest_s: u64| {
        let mut cluster = QuotaCluster::new();
        cluster.call((0..CALLERS).map(|caller| (caller, caller % 3)));
        cluster.rest(rest_s);
        assert_eq!(cluster.used(CALLERS), CALLERS);
        cluster.bytes().map(|bytes| bytes / CALLERS)
    };
    let ([state, nodes], [idle_state, idle_nodes]) = (after(10), after(320));
    println!("present: {state} + {nodes}; gone: {idle_state} + {idle_nodes}");
    assert!(state <= 1_150 && nodes - idle_nodes <= 200, "with a share: {state} in the state, {nodes} on its node");
    assert!(idle_state <= 850 && idle_nodes <= 20, "without: {idle_state} in the state, {idle_nodes} on its node");
}

#[test]
fn a_plain_report_copies_its_bucket_but_not_its_account() {
    const CALLERS: u64 = 2_000;
    let mut cluster = QuotaCluster::new();
    let everywhere = || (0..3 * CALLERS).map(|call| (call / 3, call % 3));
    cluster.call(everywhere());
    cluster.rest(10);
    let earlier = cluster.state.clone();
    cluster.call(everywhere());
    cluster.rest(10);
    assert_eq!(cluster.used(CALLERS), 6 * CALLERS);
    let copied = allocation_counter::measure(|| drop(earlier));
    let (allocations, bytes) = (copied.count_current.unsigned_abs(), copied.bytes_current.unsigned_abs() / CALLERS);
    println!("{allocations} allocations, {bytes} bytes a subject");
    assert!(allocations < 4 * CALLERS && bytes <= 600, "{allocations} allocations, {bytes} bytes a subject");
}

#[test]
fn a_customer_that_returns_within_an_hour_does_not_wait() {
    for (per, rest_s, waits) in [("consumer", 3_500, false), ("consumer", 3_700, true), ("ip", 320, true)] {
        let mut cluster = QuotaCluster::per(per);
        cluster.call([(0, 0)].into_iter());
        cluster.rest(rest_s);
        cluster.call([(0, 0)].into_iter());
        assert_eq!(!cluster.waiting.is_empty(), waits, "per {per}, after {rest_s} s");
    }
}

#[test]
fn a_stop_returns_the_shares_of_all_resting_customers() {
    const CALLERS: u64 = 10_000;
    let mut cluster = QuotaCluster::per("consumer");
    cluster.call((0..CALLERS).map(|caller| (caller, 0)));
    cluster.rest(1);
    while let Some(acquire) = cluster.nodes[0].close_all(cluster.now_us) {
        assert!(acquire.reports.len() < 5_000 && cluster.nodes[0].len() < 5_000);
        let (request, answers) = (acquire.request, cluster.enter(Vec::new(), vec![acquire]).answers);
        cluster.nodes[0].accept(request, &answers[0], cluster.now_us);
    }
    let held: u64 = cluster.state.buckets.buckets.values().map(|bucket| bucket.quota_use().held).sum();
    assert_eq!((cluster.used(CALLERS), held), (CALLERS, 0));
}

/// `QUORATE_CALLERS` callers send one and a half requests each, to random nodes. All use is then reported.
#[test]
#[ignore = "by-hand: a measurement"]
fn measure_a_crowd() {
    let callers = std::env::var("QUORATE_CALLERS").map_or(20_000, |text| text.parse().unwrap());
    let (mut cluster, mut random, requests) = (QuotaCluster::new(), Random::new(1), callers * 3 / 2);
    cluster.call((0..requests).map(|_| (random.between(0, callers - 1), random.between(0, 2))));
    cluster.rest(10);
    assert_eq!(cluster.used(callers), requests);
    let (subjects, shares) = (
        cluster.state.buckets.buckets.len(),
        cluster.nodes.iter().map(|node| node.len() + node.rows().0).sum::<usize>(),
    );
    let QuotaCluster { index, items, .. } = cluster;
    println!("{requests} requests, {index} entries, {items} wants and reports, {subjects} subjects, {shares} shares");
    println!("digest {:016x}", cluster.digest());
    let [state, nodes] = cluster.bytes();
    println!("{} bytes of state a subject, {} bytes a share", state / subjects as u64, nodes / shares as u64);
}

type OneCharge = [(Arc<Slot>, u64); 1];

struct QuotaCluster {
    state: State,
    /// A node publishes its state after each entry, so the next entry copies what it changes.
    published: State,
    nodes: Vec<LocalTokens>,
    waiting: Vec<(usize, OneCharge)>,
    limit: Name,
    now_us: u64,
    index: u64,
    items: usize,
}

impl QuotaCluster {
    fn new() -> Self {
        Self::per("ip")
    }

    fn per(part: &str) -> Self {
        let (state, published, nodes, waiting) = Default::default();
        let mut cluster =
            Self { state, published, nodes, waiting, limit: name("quota"), now_us: 0, index: 0, items: 0 };
        let root = || Actor::Operator(name("root"));
        cluster.propose(Actor::Bootstrap, Command::Initialize(Box::new(first_entry())));
        for number in [2, 3] {
            cluster.propose(root(), Command::CreateJoinToken(token(number)));
            let (token, spec, public_key) = ([number; 32], member(number), vec![number]);
            cluster.propose(Actor::Node(1), Command::AdmitMember { token, spec, public_key, learner: false });
        }
        let rule = Rule::Quota(Quota { amount: AMOUNT, window: Window::Month });
        let changes = vec![Change::PutLimit {
            name: name("quota"),
            bytes: format!(r#"{{"per":"{part}"}}"#).as_bytes().into(),
            rule,
        }];
        let validated_against = cluster.state.registry.resources_revision;
        cluster.propose(root(), Command::ApplyResources { validated_against, changes });
        for node in 1..=3 {
            let mut tokens = LocalTokens::new(node, node, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
            tokens.enforce_subjects(&cluster.state.registry, cluster.state.at.wall, 0);
            tokens.enforce_limits(&cluster.state.registry.limits, 0, 0);
            cluster.nodes.push(tokens);
        }
        cluster
    }

    /// Sends each caller's request to its node.
    fn call(&mut self, requests: impl Iterator<Item = (u64, u64)>) {
        let began_us = self.now_us;
        for (number, (caller, node)) in (0..).zip(requests) {
            while self.now_us < began_us + number * SECOND_US / PER_SECOND {
                self.step();
            }
            let (id, node) = (self.id(caller), usize::try_from(node).unwrap());
            let parts = [(self.nodes[node].slot(&id, AMOUNT, self.now_us), 1)];
            if admit(&parts, self.now_us) == TokenResult::Dry {
                self.nodes[node].wait(&parts);
                self.waiting.push((node, parts));
            }
        }
    }

    fn rest(&mut self, seconds: u64) {
        let until_us = self.now_us + seconds * SECOND_US;
        while self.now_us < until_us {
            self.step();
        }
    }

    /// Serves the requests of all nodes in one entry, and lets the pause between two entries pass.
    fn step(&mut self) {
        let now_us = self.now_us;
        let acquires: Vec<Acquire> = self.nodes.iter_mut().filter_map(|it| it.collect(now_us)).map(decoded).collect();
        if !acquires.is_empty() {
            self.items += acquires.iter().map(|it| it.wants.len() + it.reports.len()).sum::<usize>();
            let asked: Vec<(u64, u64)> = acquires.iter().map(|it| (it.node, it.request)).collect();
            for ((node, request), answer) in asked.into_iter().zip(self.enter(Vec::new(), acquires).answers) {
                self.nodes[usize::try_from(node - 1).unwrap()].accept(request, &answer, now_us);
            }
            self.waiting.retain(|(node, parts)| {
                let waits = admit(parts, now_us) == TokenResult::Dry;
                if !waits {
                    self.nodes[*node].done_waiting(parts);
                }
                waits
            });
        }
        self.now_us += entry_pause_us(self.nodes.len());
    }

    /// The work that every node does for an entry.
    #[inline(never)]
    fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Effects {
        self.index += 1;
        let at = At { tick: Tick(self.now_us), wall: Wall(START_MS + self.now_us / 1_000) };
        let effects = self.state.apply_entry(self.index, &Entry { at, terms: TERMS, proposals, acquires });
        self.published = self.state.clone();
        effects
    }

    fn propose(&mut self, actor: Actor, command: Command) {
        let request = RequestId { issued: Wall(START_MS), random: self.index.into() };
        let outcome = self.enter(vec![Proposal { request, actor, command }], Vec::new()).applied.remove(0).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    /// A subject of 16 bytes.
    fn id(&self, caller: u64) -> BucketId {
        let subject = format!("{:016x}", caller.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        BucketId { limit: self.limit.clone(), subject: subject.as_bytes().into() }
    }

    /// The use that the accounts of the first `callers` show.
    fn used(&self, callers: u64) -> u64 {
        let end = Window::Month.end(Wall(START_MS));
        (0..callers).map(|caller| self.state.buckets.ledger.counted(&self.id(caller), end).unwrap()).sum()
    }

    /// A digest of every 64th record. Work that only saves time leaves it unchanged.
    fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.state.records().step_by(64).for_each(|record| format!("{record:?}").hash(&mut hasher));
        hasher.finish()
    }

    /// The bytes of the replicated state, and of all nodes.
    fn bytes(self) -> [u64; 2] {
        let Self { state, published, nodes, .. } = self;
        let in_nodes = allocation_counter::measure(|| drop(nodes));
        let in_state = allocation_counter::measure(|| drop((state, published)));
        [in_state, in_nodes].map(|freed| freed.bytes_current.unsigned_abs())
    }
}

/// A request as it is read from the log, where no two ids share their memory.
fn decoded(mut acquire: Acquire) -> Acquire {
    let parts = acquire.wants.iter_mut().flat_map(|want| &mut want.parts).map(|part| &mut part.bucket);
    for id in acquire.reports.iter_mut().map(|(id, _)| id).chain(parts) {
        *id = BucketId { limit: name(id.limit.as_str()), subject: Arc::from(&*id.subject) };
    }
    acquire
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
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
        feature_level_max: FEATURE_LEVEL_MAX,
    }
}

const fn token(number: u8) -> TokenSpec {
    TokenSpec { public_key: [number; 32], reply_key: [0; 32], learner: false, not_after: Wall(START_MS + 3_600_000) }
}

fn first_entry() -> Initialize {
    Initialize {
        cluster: [1; 16],
        feature_level: FEATURE_LEVEL_MAX,
        settings: Settings::default(),
        authority_sha256: [2; 32],
        authority_pem: String::new(),
        member: member(1),
        public_key: Vec::new(),
        operator: name("root"),
        operator_certificate_sha256: [3; 32],
        operator_not_after: Wall(u64::MAX),
        join_token: token(1),
    }
}
