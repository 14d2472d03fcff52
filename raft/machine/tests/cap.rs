//! Tests of the caps on whole collections: commands over a cap are rejected, and essential commands still succeed. The
//! golden scripts test the bounds of single values.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::property::first::{START, first};
use machine::{
    Actor, Command, Entry, Name, Outcome, Proposal, ProposalRejection, RequestId, State,
    bucket::Terms,
    cap,
    command::Precondition,
    consumer::ConsumerSpec,
    invariant,
    key::{ImportedKey, KeyId, SecretHash},
    member::{MemberSpec, MemberStanding},
    operator::Role,
    outcome::{Field, ObjectKind},
    request::Remembered,
    resource::{Change, Kind},
    revocation::Revoked,
    time::{At, Tick, Wall},
};
use std::collections::BTreeSet;

const MINUTE: u64 = 60_000;

/// A cluster with one consumer, `acme`.
struct Cluster {
    state: State,
    index: u64,
    now: u64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { state: State::default(), index: 0, now: START };
        cluster.done_as(Actor::Bootstrap, Command::Initialize(Box::new(first())));
        let spec = ConsumerSpec::default();
        cluster.apply(vec![Change::PutConsumer { name: name("acme"), spec }]).unwrap();
        cluster
    }

    fn propose(&mut self, actor: Actor, command: Command) -> Outcome {
        self.index += 1;
        let request = RequestId { issued: Wall(self.now), random: u128::from(self.index) << 64 };
        let at = At { tick: Tick(self.index), wall: Wall(self.now) };
        self.state.apply(self.index, at, &Proposal { request, actor, command }).outcome
    }

    fn ask(&mut self, command: Command) -> Result<(), ProposalRejection> {
        match self.propose(Actor::Operator(name("root")), command) {
            Outcome::Refused(refusal) => Err(refusal),
            Outcome::Done { .. } | Outcome::Admitted { .. } => Ok(()),
        }
    }

    fn done_as(&mut self, actor: Actor, command: Command) {
        let outcome = self.propose(actor, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn apply(&mut self, changes: Vec<Change>) -> Result<(), ProposalRejection> {
        let validated_against = self.state.registry.resources_revision;
        self.ask(Command::ApplyResources { validated_against, changes })
    }

    fn is_sound(&self) {
        assert_eq!(invariant::check(&self.state), Ok(()));
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn hash(number: usize) -> [u8; 32] {
    let mut hash = [0xff; 32];
    hash[..8].copy_from_slice(&number.to_be_bytes());
    hash
}

fn full<T>(object: ObjectKind, cap: usize) -> Result<T, ProposalRejection> {
    Err(ProposalRejection::CapReached { object, cap: cap as u64 })
}

fn too_much<T>(what: Field, max: usize) -> Result<T, ProposalRejection> {
    Err(ProposalRejection::OutOfBounds { what, max: max as u64 })
}

fn route(number: usize) -> Change {
    Change::PutDocument { kind: Kind::Route, name: name(&format!("r{number}")), bytes: [0].as_slice().into() }
}

fn imported(number: usize) -> ImportedKey {
    let mut id = [0; 10];
    id[..8].copy_from_slice(&number.to_be_bytes());
    let (id, hash) = (KeyId(id), SecretHash(hash(number)));
    ImportedKey { id, consumer: name("acme"), label: None, scopes: BTreeSet::new(), hash, not_after: None }
}

#[test]
fn documents_per_kind_are_capped() {
    let mut cluster = Cluster::new();
    let most = cap::CHANGES_PER_APPLY_MAX;
    assert_eq!(cluster.apply((0..=most).map(route).collect()), too_much(Field::Changes, most));
    for batch in (0..cap::DOCUMENTS_PER_KIND_MAX).step_by(most) {
        let end = cap::DOCUMENTS_PER_KIND_MAX.min(batch + most);
        assert_eq!(cluster.apply((batch..end).map(route).collect()), Ok(()));
    }
    let (one_more, cap) = (cap::DOCUMENTS_PER_KIND_MAX, cap::DOCUMENTS_PER_KIND_MAX);
    assert_eq!(cluster.apply(vec![route(one_more)]), full(ObjectKind::Document(Kind::Route), cap));
    // Other kinds still have capacity, and existing documents can be changed or replaced.
    let policy = Change::PutDocument { kind: Kind::Policy, name: name("p"), bytes: [0].as_slice().into() };
    assert_eq!(cluster.apply(vec![policy]), Ok(()));
    let delete = Change::DeleteDocument { kind: Kind::Route, name: name("r7") };
    assert_eq!(cluster.apply(vec![route(one_more), delete]), Ok(()));
    cluster.is_sound();
}

#[test]
fn staged_changes_are_applied_in_one_revision() {
    let mut cluster = Cluster::new();
    let stage = |stage, part, changes| Command::StageChanges { stage, part, changes };
    let apply = |validated_against, stage, parts| Command::ApplyStaged { validated_against, stage, parts };
    let conflict =
        |expected, actual| Err(ProposalRejection::Conflict { object: ObjectKind::Resources, expected, actual });
    let before = cluster.state.registry.clone();
    let against = before.resources_revision;

    // Staging a part changes nothing. A missing part, or a part of another stage, is a conflict.
    assert_eq!(cluster.ask(stage(1, 0, vec![route(0), route(1)])), Ok(()));
    assert_eq!(cluster.ask(stage(1, 2, vec![route(4)])), conflict(2, 1));
    assert_eq!(cluster.ask(stage(2, 1, vec![route(4)])), conflict(1, 0));
    assert_eq!(cluster.ask(stage(1, 1, vec![route(2)])), Ok(()));
    assert_eq!(cluster.ask(apply(against, 1, 3)), conflict(3, 2));
    assert_eq!(cluster.ask(apply(against, 2, 2)), conflict(2, 0));
    assert_eq!(cluster.state.registry, before);
    cluster.is_sound();

    // A snapshot taken at this point includes the staged parts.
    let again = State::from_records(cluster.state.records()).unwrap();
    assert_eq!(again, cluster.state);

    assert_eq!(cluster.ask(apply(against, 1, 2)), Ok(()));
    let registry = &cluster.state.registry;
    assert_eq!((registry.documents.len(), registry.revision), (3, before.revision + 1));
    assert!(registry.documents.values().all(|document| document.revision == registry.revision));
    assert!(cluster.state.staged.is_empty());

    // All or nothing: the second part deletes a document that does not exist.
    let (before, against) = (registry.clone(), registry.resources_revision);
    assert_eq!(cluster.ask(stage(3, 0, vec![route(7)])), Ok(()));
    let gone = Change::DeleteDocument { kind: Kind::Route, name: name("r9") };
    assert_eq!(cluster.ask(stage(3, 1, vec![gone])), Ok(()));
    assert!(matches!(cluster.ask(apply(against, 3, 2)), Err(ProposalRejection::NotFound { .. })));
    assert_eq!(cluster.state.registry, before);

    // A stage does not overwrite concurrent changes, and a stage that is not applied in time is dropped.
    assert_eq!(cluster.ask(stage(4, 0, vec![route(7)])), Ok(()));
    assert_eq!(cluster.ask(apply(against - 1, 4, 1)), conflict(against - 1, against));
    assert_eq!(cluster.ask(stage(5, 0, vec![route(7)])), Ok(()));
    cluster.now += cap::STAGED_KEPT_MS + MINUTE;
    let at = At { tick: Tick(cluster.index), wall: Wall(cluster.now) };
    cluster.state.apply_entry(
        cluster.index + 1,
        &Entry { at, terms: Terms::default(), proposals: Vec::new(), acquires: Vec::new() },
    );
    assert!(cluster.state.staged.is_empty());
}

#[test]
fn parts_per_stage_are_capped() {
    let mut cluster = Cluster::new();
    let most = cap::STAGED_PARTS_MAX;
    let part = |part| Command::StageChanges { stage: 1, part, changes: Vec::new() };
    for number in (0..).take(most) {
        assert_eq!(cluster.ask(part(number)), Ok(()));
    }
    assert_eq!(cluster.ask(part(u32::try_from(most).unwrap())), too_much(Field::ApplyBytes, most));
    cluster.is_sound();
}

#[test]
fn keys_per_import_are_capped() {
    let mut cluster = Cluster::new();
    let most = cap::KEYS_PER_IMPORT_MAX;
    assert_eq!(
        cluster.ask(Command::ImportKeys((0..=most).map(imported).collect())),
        too_much(Field::ImportedKeys, most)
    );
    assert_eq!(cluster.ask(Command::ImportKeys((0..most).map(imported).collect())), Ok(()));
    cluster.is_sound();
}

#[test]
fn operators() {
    let mut cluster = Cluster::new();
    let create = |number: usize| Command::CreateOperator {
        name: name(&format!("o{number}")),
        role: Role::Viewer,
        certificate_sha256: hash(number),
        not_after: Wall(u64::MAX),
    };
    for number in 1..cap::OPERATORS_MAX {
        assert_eq!(cluster.ask(create(number)), Ok(()));
    }
    assert_eq!(cluster.ask(create(0)), full(ObjectKind::Operator, cap::OPERATORS_MAX));
    // A revoked operator stays in the registry, so revoking frees no capacity.
    assert_eq!(cluster.ask(Command::RevokeOperator { name: name("o1") }), Ok(()));
    assert_eq!(cluster.ask(create(0)), full(ObjectKind::Operator, cap::OPERATORS_MAX));
    cluster.is_sound();
}

#[test]
fn members() {
    let mut cluster = Cluster::new();
    let admit = |cluster: &mut Cluster, number: usize| {
        let (token_hash, not_after) = (hash(number), Wall(u64::MAX));
        cluster
            .ask(Command::CreateJoinToken(machine::token::TokenSpec {
                public_key: token_hash,
                reply_key: [0; 32],
                learner: false,
                not_after,
            }))
            .unwrap();
        let spec = MemberSpec { name: name(&format!("m{number}")), ..first().member };
        cluster.ask(Command::AdmitMember { token: token_hash, spec, public_key: Vec::new(), learner: true })
    };
    for number in 1..cap::MEMBERS_MAX {
        assert_eq!(admit(&mut cluster, number), Ok(()));
    }
    assert_eq!(admit(&mut cluster, 1000), full(ObjectKind::Member, cap::MEMBERS_MAX));
    // A leaving member still counts until it is forgotten.
    assert_eq!(cluster.ask(Command::SetStanding { id: 50, standing: MemberStanding::Leaving }), Ok(()));
    assert_eq!(admit(&mut cluster, 1001), full(ObjectKind::Member, cap::MEMBERS_MAX));
    assert_eq!(cluster.ask(Command::ForgetMember { id: 50 }), Ok(()));
    assert_eq!(admit(&mut cluster, 1002), Ok(()));
    cluster.is_sound();
}

/// Expired tokens are evicted to free capacity for new ones.
#[test]
fn join_tokens() {
    let mut cluster = Cluster::new();
    let create = |number: usize, not_after: u64| {
        Command::CreateJoinToken(machine::token::TokenSpec {
            public_key: hash(number),
            reply_key: [0; 32],
            learner: false,
            not_after: Wall(START + not_after),
        })
    };
    for number in 1..cap::JOIN_TOKENS_MAX {
        assert_eq!(cluster.ask(create(number, 1000 * MINUTE - number as u64)), Ok(()));
    }
    assert_eq!(cluster.ask(create(5000, MINUTE)), full(ObjectKind::JoinToken, cap::JOIN_TOKENS_MAX));
    cluster.now += 1000 * MINUTE - 1;
    assert_eq!(cluster.ask(create(5000, 2000 * MINUTE)), Ok(()));
    assert!(cluster.state.registry.join_tokens.contains_key(&hash(1)));
    assert!(!cluster.state.registry.join_tokens.contains_key(&hash(cap::JOIN_TOKENS_MAX - 1)));
    cluster.is_sound();
}

/// A log entry with many proposals writes many audit entries and evicts as many old ones. A rejected proposal among
/// them does not affect the others.
#[test]
fn audit_entries_stay_capped_within_one_log_entry() {
    let mut cluster = Cluster::new();
    let most = first().settings.audit_entries_max;
    let proposals = (0..10 * most).map(|number| {
        let spec = MemberSpec { version: format!("0.1.{number}"), ..first().member };
        let command = Command::UpdateMember { id: if number % 10 == 0 { 77 } else { 1 }, spec };
        let request = RequestId { issued: Wall(START), random: 1 << 100 | u128::from(number) };
        Proposal { request, actor: Actor::Node(1), command }
    });
    let at = At { tick: Tick(0), wall: Wall(START) };
    let proposals = proposals.collect();
    let entry = Entry { at, terms: Terms::default(), proposals, acquires: Vec::new() };
    let applied = cluster.state.apply_entry(9, &entry).applied;
    for (number, applied) in applied.iter().enumerate() {
        assert_eq!(matches!(applied.outcome, Outcome::Refused(_)), number % 10 == 0, "{number}: {applied:?}");
    }
    assert_eq!(cluster.state.registry.revision, 2 + 9 * most);
    assert_eq!(cluster.state.audit.len() as u64, most);
    cluster.is_sound();
}

#[test]
fn revocations() {
    let mut cluster = Cluster::new();
    let revoke = |what| Command::Revoke { what, issued_before: None, ends: None };
    let single = |number: usize| revoke(Revoked::Certificate(hash(number)));
    let most = cap::REVOCATIONS_MAX - cap::REVOCATIONS_RESERVED;
    for number in 0..most {
        assert_eq!(cluster.ask(single(number)), Ok(()));
    }
    assert_eq!(cluster.ask(single(most)), full(ObjectKind::Revocation, most));
    // All tokens of an issuer can still be revoked.
    assert_eq!(cluster.ask(revoke(Revoked::Issuer { issuer: "https://id.example".into() })), Ok(()));
    cluster.is_sound();
}

/// When the table of remembered requests is full, admin writes are rejected, but revocations and the cluster's own
/// housekeeping still succeed. A day later all writes succeed again, however many requests there were.
#[test]
#[ignore = "long: remembers four million requests: ten seconds, and half a gigabyte"]
fn requests() {
    let mut cluster = Cluster::new();
    cluster.ask(Command::ImportKeys((0..10).map(imported).collect())).unwrap();
    let remembered = Remembered { outcome: Outcome::Done { revision: 1 }, index: 1 };
    let operators_max = cap::REQUESTS_MAX - cap::REQUESTS_RESERVED;
    let fill = |cluster: &mut Cluster, to: usize| {
        for random in cluster.state.requests.len()..to {
            let request = RequestId { issued: Wall(START), random: random as u128 };
            cluster.state.requests.insert(request, remembered.clone());
        }
    };
    let revoke = |number: usize| Command::RevokeKey { id: imported(number).id, precondition: Precondition::Any };
    let update = |version: &str| Command::UpdateMember {
        id: 1,
        spec: MemberSpec { version: version.to_owned(), ..first().member },
    };
    fill(&mut cluster, operators_max);
    assert_eq!(cluster.ask(Command::ImportKeys(vec![imported(20)])), full(ObjectKind::Request, operators_max));
    assert_eq!(cluster.ask(revoke(1)), Ok(()));
    cluster.done_as(Actor::Node(1), update("0.1.1"));
    fill(&mut cluster, cap::REQUESTS_MAX);
    let refused = cluster.propose(Actor::Node(1), update("0.1.2"));
    assert_eq!(refused, Outcome::Refused(full::<()>(ObjectKind::Request, cap::REQUESTS_MAX).unwrap_err()));
    assert_eq!(cluster.ask(revoke(2)), Ok(()));
    assert_eq!(cluster.state.requests.len(), cap::REQUESTS_MAX);
    cluster.is_sound();
    cluster.now += cap::REQUEST_AGE_MAX_MS + 1;
    // Each request evicts two expired ones, so one request per excess entry frees enough capacity.
    for _ in 0..cap::REQUESTS_RESERVED {
        cluster.ask(revoke(3)).unwrap();
    }
    assert_eq!(cluster.ask(Command::ImportKeys(vec![imported(20)])), Ok(()));
    cluster.is_sound();
}
