//! Restoring a new cluster from the state of an old one.
#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::property::first::{START, first};
use machine::{
    Actor, At, Command, Name, Outcome, Proposal, RequestId, State, Tick, Wall,
    allowance::BucketId,
    command::{Initialize, Restore},
    limit::{Quota, Rate, Rule, Window},
    operator::Role,
    resource::Change,
    token::TokenSpec,
};

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn apply(state: &mut State, actor: Actor, command: Command) -> Outcome {
    let random = u128::try_from(state.requests.len()).unwrap();
    let proposal = Proposal { request: RequestId { issued: Wall(START), random }, actor, command };
    state.apply(1, At { tick: Tick(1), wall: Wall(START) }, &proposal).outcome
}

/// A cluster of one node at a feature level.
pub(crate) fn at_level(feature_level: u32) -> State {
    let (mut state, mut first) = (State::default(), Initialize { feature_level, ..first() });
    first.member.feature_level_max = feature_level;
    apply(&mut state, Actor::Bootstrap, Command::Initialize(Box::new(first)));
    state
}

/// A cluster of two nodes with two operators, a rate and a quota.
fn before() -> State {
    let mut state = State::default();
    let root = || Actor::Operator(name("root"));
    let done = |outcome: Outcome| assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    done(apply(&mut state, Actor::Bootstrap, Command::Initialize(Box::new(first()))));
    let mut spec = first().member;
    spec.name = name("n2");
    let admit = Command::AdmitMember { token: [0; 32], spec, public_key: Vec::new(), learner: false };
    done(apply(&mut state, Actor::Node(1), admit));
    let ada = Command::CreateOperator {
        name: name("ada"),
        role: Role::Viewer,
        certificate_sha256: [101; 32],
        not_after: Wall(START + 1_000_000),
    };
    done(apply(&mut state, root(), ada));
    let limit = |text: &str, rule| Change::PutLimit { name: name(text), bytes: b"{}".as_slice().into(), rule };
    let changes = vec![
        limit("plan", Rule::Quota(Quota { amount: 10, window: Window::Hour })),
        limit("rate", Rule::Rate(Rate { tokens: 1, period_us: 1_000_000, burst: 5 })),
    ];
    let validated_against = state.registry.resources_revision;
    done(apply(&mut state, root(), Command::ApplyResources { validated_against, changes }));
    state
}

fn restored(quotas_are_spent: bool) -> State {
    let mut state = before();
    let first = Initialize {
        cluster: [8; 16],
        authority_sha256: [1; 32],
        operator_certificate_sha256: [102; 32],
        join_token: TokenSpec { public_key: [1; 32], ..first().join_token },
        ..first()
    };
    let outcome = apply(&mut state, Actor::Bootstrap, Command::Restore(Box::new(Restore { first, quotas_are_spent })));
    assert!(matches!(outcome, Outcome::Admitted { id: 3, .. }), "{outcome:?}");
    state
}

fn available(state: &State, limit: &str, wall: Wall) -> u64 {
    let id = BucketId { limit: name(limit), subject: b"acme".as_slice().into() };
    let at = At { tick: Tick(2), wall };
    state.buckets.peek(&state.registry.limits, at, &id).unwrap().available()
}

#[test]
fn a_restored_cluster_has_one_new_member_and_trusts_only_its_own_ca() {
    let state = restored(true);
    let registry = &state.registry;
    assert_eq!(registry.cluster, [8; 16]);
    assert_eq!(registry.members.keys().copied().collect::<Vec<_>>(), [3], "numbers are not used again");
    assert_eq!(registry.authorities.keys().copied().collect::<Vec<_>>(), [[1; 32]]);
    assert_eq!(registry.join_tokens.keys().copied().collect::<Vec<_>>(), [[1; 32]]);
    assert!(registry.operator_of_certificate(&[100; 32]).is_none(), "the certificate before is worth nothing");
    assert_eq!(registry.operator_of_certificate(&[102; 32]).unwrap().name, name("root"));
    assert_eq!(registry.operators.len(), 2, "other operators are kept");
    assert_eq!(state.audit.values().next_back().unwrap().action, "cluster.restore");
    machine::invariant::check(&state).unwrap();
}

#[test]
fn quotas_count_as_used_until_their_windows_end() {
    let state = restored(true);
    assert_eq!(available(&state, "plan", Wall(START)), 0);
    assert_eq!(available(&state, "plan", Window::Hour.end(Wall(START))), 10);
    assert_eq!(available(&state, "rate", Wall(START)), 5);
    assert_eq!(available(&restored(false), "plan", Wall(START)), 10);
}
