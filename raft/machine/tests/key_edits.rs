//! Pauses of keys, and changes of their labels and scopes.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::{
    owners::{create, key, provisioner, run},
    property::first::START,
    restore::{at_level, name},
};
use machine::{
    Command, Feature, ProposalRejection, State, Wall,
    command::Precondition::Any,
    key::{Key, KeyId, KeyPause, KeyScope, KeyState, SecretHash},
    operator::Role,
};

const ID: KeyId = KeyId([1; 10]);

/// A cluster with the provisioner `signup`, and a key of one of its consumers.
fn cluster(level: u32) -> State {
    let mut state = at_level(level);
    for command in [provisioner(), create("acme", "customer"), key("acme", 1)] {
        run(&mut state, "root", command).unwrap();
    }
    state
}

const fn pause(pause: Option<KeyPause>) -> Command {
    Command::SetKeyPause { id: ID, pause, precondition: Any }
}

fn update(label: Option<&str>, scopes: Option<&[&str]>) -> Command {
    let scopes = scopes.map(|texts| texts.iter().map(|text| KeyScope::new(text).unwrap()).collect());
    Command::UpdateKey { id: ID, label: label.map(str::to_owned), scopes, precondition: Any }
}

fn stored(state: &State) -> &Key {
    state.registry.keys.get(&ID).unwrap()
}

#[test]
fn no_command_of_a_provisioner_ends_an_operators_pause() {
    let state = &mut cluster(Feature::KeyEdits.level());
    let denied = Err(ProposalRejection::NotPermitted { needed: Role::Operator });
    run(state, "signup", pause(Some(KeyPause::Provisioner))).unwrap();
    run(state, "signup", pause(None)).unwrap();
    assert_eq!(run(state, "signup", pause(Some(KeyPause::Operator))), denied);
    run(state, "signup", pause(Some(KeyPause::Provisioner))).unwrap();
    run(state, "root", pause(Some(KeyPause::Operator))).unwrap();
    let hash = SecretHash([9; 32]);
    let rotation = Command::RotateKey { id: ID, hash, overlap_ms: 5, not_after: None, precondition: Any };
    for command in [pause(Some(KeyPause::Provisioner)), rotation, update(Some("new"), Some(&["read"]))] {
        run(state, "signup", command).unwrap();
        assert_eq!(run(state, "signup", pause(None)), denied);
        assert_eq!(stored(state).state(Wall(START)), KeyState::Paused);
    }
    run(state, "root", pause(None)).unwrap();
    assert_eq!(stored(state).state(Wall(START)), KeyState::Rotating);
}

#[test]
fn a_revoked_key_and_an_older_level_take_no_edit() {
    let level = Feature::KeyEdits.level();
    let mut revoked = cluster(level);
    run(&mut revoked, "root", pause(Some(KeyPause::Operator))).unwrap();
    run(&mut revoked, "root", Command::RevokeKey { id: ID, precondition: Any }).unwrap();
    let too_old = ProposalRejection::NeedsFeatureLevel { needed: level };
    for (mut state, rejection) in [(revoked, ProposalRejection::KeyRevoked), (cluster(level - 1), too_old)] {
        for command in [pause(None), pause(Some(KeyPause::Operator)), update(Some("new"), None)] {
            assert_eq!(run(&mut state, "root", command), Err(rejection.clone()));
        }
    }
}

#[test]
fn an_update_changes_and_audits_only_what_it_names() {
    let state = &mut cluster(Feature::KeyEdits.level());
    run(state, "root", key("acme", 2)).unwrap();
    for (command, label, scopes, audited) in [
        (update(Some("ci"), Some(&["read", "write"])), Some("ci"), 2, "renamed, +scope/read, +scope/write"),
        (update(None, Some(&["read"])), Some("ci"), 1, "-scope/write"),
        (update(Some(""), None), None, 1, "renamed"),
        (update(None, Some(&[])), None, 0, "-scope/read"),
    ] {
        run(state, "root", command.clone()).unwrap();
        let revision = state.registry.revision;
        run(state, "root", command).unwrap();
        assert_eq!(stored(state).revision, revision);
        assert_eq!(stored(state).label(), label);
        assert_eq!(stored(state).scopes().map_or(0, |all| all.len()), scopes);
        assert_eq!(state.audit.get_max().unwrap().1.subject, format!("{ID}, {audited}"));
        assert_eq!(state.registry.keys.get(&KeyId([2; 10])).unwrap().scopes(), None);
    }
}

#[test]
fn a_password_takes_other_scopes_but_keeps_its_user_name() {
    let state = &mut at_level(Feature::KeyEdits.level());
    run(state, "root", create("acme", "customer")).unwrap();
    let password = Command::CreatePassword {
        id: ID,
        consumer: name("acme"),
        user: "till".to_owned(),
        scopes: [].into(),
        hash: SecretHash([1; 32]),
        not_after: None,
    };
    run(state, "root", password).unwrap();
    run(state, "root", update(Some("till"), Some(&["read"]))).unwrap();
    assert_eq!(run(state, "root", update(Some("desk"), None)), Err(ProposalRejection::PasswordRenamed));
}
