//! Owners, edits of single consumers, and provisioners.
#![allow(clippy::indexing_slicing, clippy::panic, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::{
    property::first::START,
    restore::{apply, at_level, name},
};
use machine::{
    Actor, Command, Feature, Outcome, ProposalRejection, State, Wall,
    command::Precondition,
    consumer::{ConsumerEdit, ConsumerPatch, ConsumerSpec},
    invariant,
    key::{KeyId, SecretHash},
    operator::{OperatorCertificate, Role},
    owner::Ownable,
    resource::{Change, Kind},
};

/// Runs a command, and checks that the state is valid, and that its records and their changes describe it.
pub(crate) fn run(state: &mut State, operator: &str, command: Command) -> Result<(), ProposalRejection> {
    let before = state.clone();
    let outcome = apply(state, Actor::Operator(name(operator)), command);
    invariant::check(state).unwrap();
    assert_eq!(State::from_records(state.records()).unwrap(), *state);
    assert!(state.records().is_sorted_by_key(|(key, _)| key));
    let mut records: std::collections::BTreeMap<_, _> = before.records().map(|(key, it)| (key, Some(it))).collect();
    records.extend(state.changes_since(&before));
    assert!(records.into_iter().filter_map(|(key, record)| Some((key, record?))).eq(state.records()));
    if let Outcome::Refused(rejection) = outcome { Err(rejection) } else { Ok(()) }
}

fn edit(consumer: &str, edit: ConsumerEdit) -> Command {
    Command::EditConsumer { name: name(consumer), edit }
}

pub(crate) fn create(consumer: &str, role: &str) -> Command {
    let attributes = [(name("plan"), "free".to_owned()), (name("trial"), "yes".to_owned())].into();
    edit(consumer, ConsumerEdit::Create { roles: [name(role)].into(), attributes })
}

fn update(consumer: &str, patch: ConsumerPatch) -> Command {
    edit(consumer, ConsumerEdit::Update { patch, precondition: Precondition::Any })
}

pub(crate) fn upgrade(consumer: &str) -> Command {
    update(consumer, ConsumerPatch { set: [(name("plan"), "pro".to_owned())].into(), ..ConsumerPatch::default() })
}

pub(crate) fn delete(consumer: &str) -> Command {
    edit(consumer, ConsumerEdit::Delete { precondition: Precondition::Any })
}

pub(crate) fn file(state: &State, changes: Vec<Change>) -> Command {
    Command::ApplyResources { validated_against: state.registry.plan_revision(), changes }
}

pub(crate) fn put(consumer: &str) -> Change {
    Change::PutConsumer { name: name(consumer), spec: ConsumerSpec::default() }
}

pub(crate) fn key(consumer: &str, number: u8) -> Command {
    let (id, hash) = (KeyId([number; 10]), SecretHash([number; 32]));
    Command::CreateKey { id, consumer: name(consumer), label: None, scopes: [].into(), hash, not_after: None }
}

pub(crate) fn provisioner() -> Command {
    let certificate = OperatorCertificate { sha256: [77; 32], not_after: Wall(START + 1_000_000) };
    Command::CreateProvisioner { name: name("signup"), certificate, roles: [name("customer")].into() }
}

#[test]
fn a_consumer_is_created_once_and_updated_in_part() {
    let state = &mut at_level(Feature::Owners.level());
    run(state, "root", create("acme", "customer")).unwrap();
    assert!(state.registry.is_api_consumer(&name("acme")));
    run(state, "root", upgrade("acme")).unwrap();
    assert!(matches!(run(state, "root", create("acme", "other")), Err(ProposalRejection::AlreadyExists { .. })));
    let acme = state.registry.consumers[&name("acme")].clone();
    assert_eq!(Vec::from_iter(acme.attributes.values()), ["pro", "yes"]);
    assert_eq!(acme.roles, [name("customer")].into());
    let (_, replaced) = state.history.changes.get_max().unwrap();
    assert_eq!(replaced.consumers[0].1.as_ref().unwrap().attributes.get("plan").unwrap(), "free");

    let stale = ConsumerEdit::Delete { precondition: Precondition::Revision(acme.revision - 1) };
    assert!(matches!(run(state, "root", edit("acme", stale)), Err(ProposalRejection::Conflict { .. })));
    run(state, "root", key("acme", 1)).unwrap();
    run(state, "root", delete("acme")).unwrap();
    assert!(state.registry.owners.is_empty() && state.registry.keys.is_empty());
    assert!(matches!(run(state, "root", upgrade("acme")), Err(ProposalRejection::NotFound { .. })));
}

#[test]
fn the_history_keeps_replaced_owners_and_the_audit_log_names_a_rollback() {
    let replaced_owners = |state: &State| state.history.changes.get_max().unwrap().1.owners.clone();
    let state = &mut at_level(Feature::Owners.level());
    run(state, "root", create("acme", "customer")).unwrap();
    assert_eq!(replaced_owners(state), []);
    let undo = vec![Change::MarkRollback { revision: 12 }, Change::DeleteConsumer { name: name("acme") }];
    run(state, "root", file(state, undo)).unwrap();
    assert_eq!(replaced_owners(state), [(Ownable::Consumer(name("acme")), Some(name("api")))]);
    let subject = &state.audit.get_max().unwrap().1.subject;
    assert_eq!(subject, "rollback of 12, -consumer/acme");

    let earlier = &mut at_level(Feature::Owners.level() - 1);
    let marked = file(earlier, vec![Change::MarkRollback { revision: 12 }, put("acme")]);
    assert_eq!(
        run(earlier, "root", marked),
        Err(ProposalRejection::NeedsFeatureLevel { needed: Feature::Owners.level() })
    );
}

#[test]
fn sign_ups_do_not_disturb_a_planned_file() {
    let state = &mut at_level(Feature::Owners.level());
    let (planned, resources_revision) = (file(state, vec![put("ours")]), state.registry.resources_revision);
    run(state, "root", create("acme", "customer")).unwrap();
    run(state, "root", upgrade("acme")).unwrap();
    assert_eq!(state.registry.resources_revision, resources_revision);
    run(state, "root", planned).unwrap();
}

#[test]
fn a_planned_file_never_overwrites_a_consumer_that_was_edited_since() {
    let state = &mut at_level(Feature::Owners.level());
    for between in [create("acme", "customer"), upgrade("acme"), delete("acme")] {
        let planned = file(state, vec![put("acme")]);
        run(state, "root", between).unwrap();
        assert!(matches!(run(state, "root", planned), Err(ProposalRejection::Conflict { .. })));
    }
    let ahead = Command::ApplyResources { validated_against: state.registry.revision + 1, changes: Vec::new() };
    assert!(matches!(run(state, "root", ahead), Err(ProposalRejection::Conflict { .. })));
}

#[test]
fn an_owner_lives_as_long_as_its_resource() {
    let state = &mut at_level(Feature::Owners.level());
    let (kind, route) = (Kind::Route, name("orders"));
    let own = Change::SetOwner { resource: Ownable::Document(kind, route.clone()), owner: Some(name("shop")) };
    let orphan = file(state, vec![own.clone()]);
    assert!(matches!(run(state, "root", orphan), Err(ProposalRejection::NotFound { .. })));
    let put = Change::PutDocument { kind, name: route.clone(), bytes: b"{}".as_slice().into() };
    let created = file(state, vec![put, own]);
    run(state, "root", created).unwrap();
    assert_eq!(state.registry.owners.len(), 1);
    let deleted = file(state, vec![Change::DeleteDocument { kind, name: route }]);
    run(state, "root", deleted).unwrap();
    assert!(state.registry.owners.is_empty());
}

#[test]
fn owners_and_provisioners_need_their_feature_level() {
    let state = &mut at_level(Feature::Owners.level() - 1);
    let own = Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name("shop")) };
    for command in [create("acme", "customer"), provisioner(), file(state, vec![put("acme"), own])] {
        assert_eq!(
            run(state, "root", command),
            Err(ProposalRejection::NeedsFeatureLevel { needed: Feature::Owners.level() })
        );
    }
    let later = Command::ApplyResources { validated_against: state.registry.revision, changes: Vec::new() };
    assert!(matches!(run(state, "root", later), Err(ProposalRejection::Conflict { .. })));
}

#[test]
fn a_provisioner_proposes_only_for_the_consumers_of_the_api() {
    let state = &mut at_level(Feature::Owners.level());
    for command in [file(state, vec![put("staff")]), key("staff", 1), provisioner()] {
        run(state, "root", command).unwrap();
    }
    let revoke = |number| Command::RevokeKey { id: KeyId([number; 10]), precondition: Precondition::Any };
    let disable = |consumer| Command::SetConsumerEnabled {
        name: name(consumer),
        enabled: false,
        precondition: Precondition::Any,
    };
    let promote = || update("acme", ConsumerPatch { add_roles: [name("staff")].into(), ..ConsumerPatch::default() });
    let allow =
        || Command::AllowRoles { name: name("signup"), roles: [name("staff")].into(), precondition: Precondition::Any };
    for command in [create("acme", "customer"), upgrade("acme"), key("acme", 2), revoke(2), disable("acme")] {
        run(state, "signup", command).unwrap();
    }
    let certificate_sha256 = [78; 32];
    let denied = [
        create("evil", "staff"),
        promote(),
        upgrade("staff"),
        delete("staff"),
        disable("staff"),
        key("staff", 3),
        revoke(1),
        allow(),
        file(state, vec![put("acme")]),
        Command::CreateOperator { name: name("x"), role: Role::Viewer, certificate_sha256, not_after: Wall(START) },
    ];
    for command in denied {
        let outcome = run(state, "signup", command.clone());
        assert!(matches!(outcome, Err(ProposalRejection::NotPermitted { .. })), "{command:?}: {outcome:?}");
    }
    run(state, "root", allow()).unwrap();
    run(state, "signup", promote()).unwrap();
    run(state, "signup", delete("acme")).unwrap();
}
