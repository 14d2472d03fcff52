//! A state machine with many customers, for the examples that measure it.

use machine::{
    Actor, Command, Effects, Entry, FEATURE_LEVEL_MAX, Name, Outcome, Proposal, RequestId, State,
    allowance::Acquire,
    bucket::Terms,
    command::Initialize,
    consumer::ConsumerEdit,
    key::{KeyId, SecretHash},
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

pub(crate) struct Cluster {
    pub(crate) state: State,
    pub(crate) index: u64,
    /// The date of the first entry. Raising it lets time pass.
    pub(crate) start: u64,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let mut cluster = Self { state: State::default(), index: 0, start: START };
        cluster.ask(Actor::Bootstrap, Command::Initialize(Box::new(first())));
        cluster
    }

    pub(crate) fn add_consumers(&mut self, customers: u64) {
        for number in 0..customers {
            // Every name is a new allocation, as when an entry is decoded.
            let (roles, attributes) = ([name("customer")].into(), [(name("plan"), "free".to_owned())].into());
            let edit = ConsumerEdit::Create { roles, attributes };
            self.ask(root(), Command::EditConsumer { name: customer(number), edit });
        }
    }

    pub(crate) fn add_keys(&mut self, customers: u64) {
        for number in 0..customers {
            let (mut id, mut hash) = (KeyId([0; 10]), SecretHash([0; 32]));
            id.0[..8].copy_from_slice(&scattered(number).to_be_bytes());
            hash.0[..10].copy_from_slice(&id.0);
            let (consumer, scopes) = (customer(number), Default::default());
            self.ask(root(), Command::CreateKey { id, consumer, label: None, scopes, hash, not_after: None });
        }
    }

    pub(crate) fn ask(&mut self, actor: Actor, command: Command) {
        let request = RequestId { issued: Wall(self.start + self.index / 1_000), random: u128::from(self.index) };
        let effects = self.enter(vec![Proposal { request, actor, command }], Vec::new());
        assert!(!matches!(effects.applied[0].outcome, Outcome::Refused(_)), "{effects:?}");
    }

    pub(crate) fn change(&mut self, change: Change) {
        let validated_against = self.state.registry.resources_revision;
        self.ask(root(), Command::ApplyResources { validated_against, changes: vec![change] });
    }

    pub(crate) fn enter(&mut self, proposals: Vec<Proposal>, acquires: Vec<Acquire>) -> Effects {
        self.index += 1;
        let at = At { tick: Tick(self.index), wall: Wall(self.start + self.index / 1_000) };
        self.state.apply_entry(self.index, &Entry { at, terms: TERMS, proposals, acquires })
    }
}

fn scattered(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

pub(crate) fn customer(number: u64) -> Name {
    name(&format!("customer-{:016x}", scattered(number)))
}

pub(crate) fn name(text: &str) -> Name {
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
pub(crate) fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}
