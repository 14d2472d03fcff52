//! Measures the replicated state of customers that each have a role, an attribute, a key and a used monthly quota:
//! `cargo run --release -p machine --example customer_memory -- [CUSTOMERS [day|hour]]`. With a window, each customer
//! also uses a second quota in every such window of 62 days, which leaves its records.
//!
//! Consumers and keys are created one by one, as by a sign-up service, and all on one day. The state therefore also
//! holds two request ids for each customer, a full audit log and a full history. Each quota has one standing share.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "an example that measures"
)]

use machine::{
    Actor, Command, Effects, Entry, FEATURE_LEVEL_MAX, Name, Outcome, Proposal, RequestId, State,
    allowance::{Acquire, BucketId, Part, Want},
    bucket::{BucketReport, Terms},
    command::Initialize,
    consumer::ConsumerEdit,
    key::{KeyId, SecretHash},
    limit::{Quota, Rule, Window},
    member::MemberSpec,
    resource::Change,
    settings::Settings,
    time::{At, Tick, Wall},
    token::TokenSpec,
};

/// The same allocator as in the node, because memory depends on how the allocator rounds sizes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const START: u64 = 1_700_000_000_000;
const TERMS: Terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
/// Buckets that one entry asks for.
const AT_ONCE: usize = 1_000;

#[derive(Default)]
struct Cluster {
    state: State,
    index: u64,
    /// The time that has passed beside that of the entries.
    waited_ms: u64,
}

impl Cluster {
    fn ask(&mut self, actor: Actor, command: Command) {
        let request = RequestId { issued: Wall(START + self.index / 1_000), random: u128::from(self.index) };
        let effects = self.enter(vec![Proposal { request, actor, command }], Vec::new());
        assert!(!matches!(effects.applied[0].outcome, Outcome::Refused(_)), "{effects:?}");
    }

    fn change(&mut self, change: Change) {
        let validated_against = self.state.registry.resources_revision;
        self.ask(root(), Command::ApplyResources { validated_against, changes: vec![change] });
    }

    fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Effects {
        self.index += 1;
        let elapsed_us = self.index + self.waited_ms * 1_000;
        let at = At { tick: Tick(elapsed_us), wall: Wall(START + elapsed_us / 1_000) };
        self.state.apply_entry(self.index, &Entry { at, terms: TERMS, proposals, acquires })
    }

    /// Lets every customer spend 500 tokens of the quota `short`, and ends the window.
    fn use_window(&mut self, customers: u64, window: Window) {
        for first in (0..customers).step_by(AT_ONCE) {
            let bucket =
                |number| BucketId { limit: name("short"), subject: customer(number).as_str().as_bytes().into() };
            let want = |number| Want { parts: vec![Part { bucket: bucket(number), cost: 1 }], waiting: 500, ahead: 0 };
            let wants = (first..customers).take(AT_ONCE).map(want).collect();
            let acquire = Acquire { node: 1, incarnation: 2, request: self.index, reports: Vec::new(), wants };
            let grants = self.enter(Vec::new(), vec![acquire]).answers.remove(0).grants.into_iter();
            let reports =
                grants.map(|it| (it.bucket, BucketReport::Closed { allowance: it.allowance, spent: it.amount }));
            let (request, reports) = (self.index, reports.collect());
            self.enter(Vec::new(), vec![Acquire { node: 1, incarnation: 2, request, reports, wants: Vec::new() }]);
        }
        self.waited_ms += window.longest_ms();
        self.enter(Vec::new(), Vec::new());
        while self.state.buckets.ledger.is_due(self.state.at.wall) {
            self.enter(Vec::new(), Vec::new());
        }
    }
}

fn main() {
    let customers: u64 = std::env::args().nth(1).map_or(1_000_000, |count| count.parse().unwrap());
    let mut cluster = Cluster::default();
    cluster.ask(Actor::Bootstrap, Command::Initialize(Box::new(first())));
    let rule = Rule::Quota(Quota { amount: 100_000, window: Window::Month });
    cluster.change(Change::PutLimit { name: name("monthly"), bytes: b"{}".as_slice().into(), rule });
    let mut before = resident_bytes();
    let mut row = |what: &str| {
        let now = resident_bytes();
        println!("{what}: {} bytes each, {} MiB in all", now.saturating_sub(before) / customers, now >> 20);
        before = now;
    };

    for number in 0..customers {
        // Every name is a new allocation, as when an entry is decoded.
        let (roles, attributes) = ([name("customer")].into(), [(name("plan"), "free".to_owned())].into());
        let edit = ConsumerEdit::Create { roles, attributes };
        cluster.ask(root(), Command::EditConsumer { name: customer(number), edit });
    }
    row("consumers");
    for number in 0..customers {
        let (mut id, mut hash) = (KeyId([0; 10]), SecretHash([0; 32]));
        id.0[..8].copy_from_slice(&scattered(number).to_be_bytes());
        hash.0[..10].copy_from_slice(&id.0);
        let (consumer, scopes) = (customer(number), Default::default());
        cluster.ask(root(), Command::CreateKey { id, consumer, label: None, scopes, hash, not_after: None });
    }
    row("keys");
    let mut shares = 0;
    for first in (0..customers).step_by(AT_ONCE) {
        let bucket = |number| BucketId { limit: name("monthly"), subject: customer(number).as_str().as_bytes().into() };
        let buckets: Vec<BucketId> = (first..customers).take(AT_ONCE).map(bucket).collect();
        let want =
            |bucket: &BucketId| Want { parts: vec![Part { bucket: bucket.clone(), cost: 1 }], waiting: 1, ahead: 0 };
        // A node that reports holding no share is granted one.
        let reports = buckets.iter().map(|bucket| (bucket.clone(), BucketReport::NoShare)).collect();
        let wants = buckets.iter().map(want).collect();
        let acquire = Acquire { node: 1, incarnation: 1, request: first + 1, reports, wants };
        shares += cluster.enter(Vec::new(), vec![acquire]).answers[0].shares.len();
    }
    row("quotas");
    let State { registry, buckets, requests, .. } = &cluster.state;
    let counts = [registry.consumers.len(), registry.keys.len(), buckets.buckets.len()];
    assert_eq!(counts.map(|count| count as u64), [customers; 3]);
    println!("with {shares} shares and {} request ids", requests.len());

    let Some(window) = std::env::args().nth(2) else { return };
    let window = [("day", Window::Day), ("hour", Window::Hour)].into_iter().find(|it| it.0 == window).unwrap().1;
    let (bytes, rule) = (br#"{"per":"consumer"}"#.as_slice().into(), Rule::Quota(Quota { amount: 1_000, window }));
    cluster.change(Change::PutLimit { name: name("short"), bytes, rule });
    // Held, so that the records cannot take the memory of expired request ids.
    let _held = cluster.state.clone();
    for _ in 0..machine::plan::BILLED_DAYS * Window::Day.longest_ms() / window.longest_ms() {
        cluster.use_window(customers, window);
    }
    row("the second quota, with its records");
    println!("with {} records", cluster.state.buckets.ledger.records_kept());
}

fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn customer(number: u64) -> Name {
    name(&format!("customer-{:016x}", scattered(number)))
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn root() -> Actor {
    Actor::Operator(name("root"))
}

fn first() -> Initialize {
    Initialize {
        cluster: [1; 16],
        feature_level: FEATURE_LEVEL_MAX,
        settings: Settings::default(),
        authority_sha256: [1; 32],
        authority_pem: String::new(),
        member: MemberSpec {
            name: name("n1"),
            address: String::new(),
            gateway_address: String::new(),
            gateway_tls_address: String::new(),
            ops_address: String::new(),
            zone: None,
            version: String::new(),
            feature_level_max: FEATURE_LEVEL_MAX,
        },
        public_key: Vec::new(),
        operator: name("root"),
        operator_certificate_sha256: [1; 32],
        operator_not_after: Wall(u64::MAX),
        join_token: TokenSpec { public_key: [1; 32], reply_key: [0; 32], learner: false, not_after: Wall(START) },
    }
}

/// The resident memory of this process in bytes. Linux reports it in pages of 4 KiB.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}
