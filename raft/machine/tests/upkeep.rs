//! The voter timeout, former voters, and an admin's changes to operators.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::{
    owners::run,
    property::first::{START, first},
    restore::{apply, at_level, name},
};
use machine::{
    Actor, Command, Feature, Outcome, ProposalRejection, State, Wall,
    cap::CERTIFICATES_PER_OPERATOR_MAX,
    command::{Precondition, Restore},
    member::{MemberSpec, MemberStanding},
    operator::{OperatorCertificate, Role},
    outcome::Field,
};

const LEVEL: u32 = Feature::Spares.level();

fn timeout(voter_timeout_ms: u64) -> Command {
    Command::PutSettingsWithTimeout { settings: first().settings, voter_timeout_ms, precondition: Precondition::Any }
}

fn reissue(operator: &str, byte: u8, life_ms: u64, revoke_earlier: bool) -> Command {
    let certificate = OperatorCertificate { sha256: [byte; 32], not_after: Wall(START + life_ms) };
    Command::ReissueOperator { name: name(operator), certificate, revoke_earlier, precondition: Precondition::Any }
}

fn role(operator: &str, role: Role) -> Command {
    let allowed_roles = [name("customer")].into();
    Command::SetOperatorRole { name: name(operator), role, allowed_roles, precondition: Precondition::Any }
}

/// A cluster with the operator `ci`, whose certificate 1 has this lifetime.
fn with_ci(life_ms: u64) -> State {
    let (mut state, not_after) = (at_level(LEVEL), Wall(START + life_ms));
    let create =
        Command::CreateOperator { name: name("ci"), role: Role::Admin, certificate_sha256: [1; 32], not_after };
    run(&mut state, "root", create).unwrap();
    state
}

fn certificates(state: &State) -> Vec<u8> {
    state.registry.operators[&name("ci")].certificates().map(|certificate| certificate.sha256[0]).collect()
}

#[test]
fn the_timeout_is_on_in_a_new_cluster_and_off_in_an_upgraded_one() {
    assert_eq!(at_level(LEVEL).registry.takeover.voter_timeout_ms, 300_000);
    let mut state = at_level(LEVEL - 1);
    for command in [timeout(30_000), reissue("root", 2, 1, false), role("root", Role::Admin)] {
        assert_eq!(run(&mut state, "root", command), Err(ProposalRejection::NeedsFeatureLevel { needed: LEVEL }));
    }
    let spec = MemberSpec { feature_level_max: LEVEL, ..first().member };
    run(&mut state, "root", Command::UpdateMember { id: 1, spec }).unwrap();
    run(&mut state, "root", Command::RaiseFeatureLevel { level: LEVEL }).unwrap();
    assert_eq!(state.registry.takeover.voter_timeout_ms, 0);
}

#[test]
fn the_timeout_is_bounded_and_outlasts_other_settings() {
    let mut state = at_level(LEVEL);
    let refused = run(&mut state, "root", timeout(29_999));
    assert!(matches!(refused, Err(ProposalRejection::OutOfBounds { what: Field::VoterTimeout, .. })));
    for timeout_ms in [0, 30_000] {
        run(&mut state, "root", timeout(timeout_ms)).unwrap();
        assert_eq!(state.registry.settings_revision, state.registry.revision);
    }
    run(&mut state, "root", Command::PutSettings { settings: <_>::default(), precondition: Precondition::Any })
        .unwrap();
    assert_eq!(state.registry.takeover.voter_timeout_ms, 30_000);
}

#[test]
fn leader_zones_need_their_level_are_bounded_and_outlast_other_settings() {
    let zones = |count: usize| Command::PutSettingsWithZones {
        settings: first().settings,
        voter_timeout_ms: 0,
        profile: <_>::default(),
        leader_zones: (0..count).map(|zone| zone.to_string()).collect(),
        precondition: Precondition::Any,
    };
    let needed = Feature::LeaderZones.level();
    assert_eq!(run(&mut at_level(needed - 1), "root", zones(1)), Err(ProposalRejection::NeedsFeatureLevel { needed }));
    let mut state = at_level(needed);
    let refused = run(&mut state, "root", zones(8));
    assert!(matches!(refused, Err(ProposalRejection::OutOfBounds { what: Field::LeaderZones, max: 7 })));
    run(&mut state, "root", zones(2)).unwrap();
    run(&mut state, "root", timeout(30_000)).unwrap();
    assert_eq!(State::from_records(state.records()).unwrap().registry.leader_zones, ["0".into(), "1".into()].into());
}

#[test]
fn a_former_voter_is_marked_until_it_is_forgotten_or_the_cluster_is_restored() {
    let mut state = at_level(LEVEL);
    let spec = MemberSpec { name: name("n2"), feature_level_max: LEVEL, ..first().member };
    run(&mut state, "root", Command::AdmitMember { token: [0; 32], spec, public_key: Vec::new(), learner: false })
        .unwrap();
    let moved = Command::MoveVote { from: 2, to: 1 };
    assert!(run(&mut state, "root", moved.clone()).is_err(), "only the leader knows that a voter is silent");
    assert!(matches!(apply(&mut state, Actor::Node(1), moved.clone()), Outcome::Done { .. }));
    assert_eq!(state.registry.takeover.former_voters, [2].into());

    let (mut restored, mut first) = (state.clone(), first());
    first.member.feature_level_max = LEVEL;
    let restore = Command::Restore(Box::new(Restore { first, quotas_are_spent: false }));
    assert!(matches!(apply(&mut restored, Actor::Bootstrap, restore), Outcome::Admitted { .. }));
    assert_eq!(restored.registry.takeover, at_level(LEVEL).registry.takeover);

    run(&mut state, "root", Command::SetStanding { id: 2, standing: MemberStanding::Leaving }).unwrap();
    assert!(matches!(apply(&mut state, Actor::Node(1), moved), Outcome::Refused(_)));
    run(&mut state, "root", Command::ForgetMember { id: 2 }).unwrap();
    assert!(state.registry.takeover.former_voters.is_empty());
}

#[test]
fn a_reissue_revives_an_expired_operator_but_not_a_revoked_one() {
    let mut state = with_ci(0);
    assert!(run(&mut state, "ci", Command::Nothing).is_err());
    run(&mut state, "root", reissue("ci", 2, 1000, false)).unwrap();
    run(&mut state, "ci", Command::Nothing).unwrap();
    assert_eq!(certificates(&state), [2]);
    run(&mut state, "root", Command::RevokeOperator { name: name("ci") }).unwrap();
    for command in [reissue("ci", 3, 1000, false), role("ci", Role::Viewer)] {
        assert!(matches!(run(&mut state, "root", command), Err(ProposalRejection::NotFound { .. })));
    }
}

#[test]
fn a_short_certificate_does_not_cut_a_long_one_short() {
    let mut state = with_ci(9000);
    run(&mut state, "root", reissue("ci", 2, 1000, false)).unwrap();
    let not_after = Wall(START + 2000);
    let renew = Command::RenewOperator { name: name("ci"), used: [2; 32], certificate_sha256: [3; 32], not_after };
    run(&mut state, "ci", renew).unwrap();
    assert_eq!(certificates(&state), [2, 3, 1]);
    assert_eq!(state.registry.operators[&name("ci")].not_after, Wall(START + 9000));
    for byte in 4..20 {
        run(&mut state, "root", reissue("ci", byte, 1000, false)).unwrap();
        assert!(certificates(&state).contains(&byte) && certificates(&state).contains(&1));
    }
    assert_eq!(certificates(&state).len(), CERTIFICATES_PER_OPERATOR_MAX);
    run(&mut state, "root", reissue("ci", 19, 1000, true)).unwrap();
    assert_eq!(certificates(&state), [19]);
    assert!(run(&mut state, "root", reissue("ci", 100, 1000, false)).is_err(), "that certificate is root's");
}

#[test]
fn the_last_admin_keeps_its_role_and_its_certificates() {
    let mut state = with_ci(1000);
    run(&mut state, "root", role("ci", Role::Provisioner)).unwrap();
    assert!(state.registry.may_give_role(&name("ci"), &name("customer")));
    run(&mut state, "root", role("ci", Role::Security)).unwrap();
    assert!(state.registry.allowed_roles.is_empty());
    for command in [role("ci", Role::Admin), reissue("root", 2, 1000, false)] {
        assert_eq!(run(&mut state, "ci", command), Err(ProposalRejection::NotPermitted { needed: Role::Admin }));
    }
    for command in [role("root", Role::Viewer), reissue("root", 2, 1000, true)] {
        assert_eq!(run(&mut state, "root", command), Err(ProposalRejection::LastAdmin { name: name("root") }));
    }
    run(&mut state, "root", reissue("root", 2, 1000, false)).unwrap();
}
