//! Teams, erasure, manual suspensions, the cluster's profile and the last use of keys.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

mod identities;
mod names;

use crate::{
    owners::{create, delete, file, key, put, run, upgrade},
    property::first::START,
    restore::{apply, at_level, name},
};
use machine::{
    Actor, Command, Feature, Outcome, ProposalRejection, State, Wall,
    command::Precondition,
    key::{KeyId, last_use::day_of},
    manual_suspension::{NewSuspension, SuspensionTarget},
    operator::{OperatorCertificate, Role},
    owner::Ownable,
    profile::ClusterProfile,
    resource::{Change, Kind},
    team::TeamOperator,
};

fn document(kind: Kind, text: &str) -> Change {
    Change::PutDocument { kind, name: name(text), bytes: b"{}".as_slice().into() }
}

fn owned(resource: Ownable, owner: &str) -> Change {
    Change::SetOwner { resource, owner: Some(name(owner)) }
}

fn write(state: &mut State, operator: &str, changes: Vec<Change>) -> Result<(), ProposalRejection> {
    run(state, operator, file(state, changes))
}

fn operator_of(team: &str, number: u8) -> TeamOperator {
    let certificate = OperatorCertificate { sha256: [number; 32], not_after: Wall(START + 1_000_000) };
    TeamOperator { name: name(&format!("ci-{team}")), role: Role::Operator, team: name(team), certificate }
}

/// The teams `shop` and `bank`, each with an operator, and a consumer with a key.
fn two_teams() -> State {
    let mut state = at_level(Feature::Teams.level());
    for (number, team) in [(71, "shop"), (72, "bank")] {
        write(&mut state, "root", vec![document(Kind::Team, team)]).unwrap();
        run(&mut state, "root", Command::CreateTeamOperator(operator_of(team, number))).unwrap();
        run(&mut state, &format!("ci-{team}"), create(&format!("of-{team}"), "customer")).unwrap();
        run(&mut state, &format!("ci-{team}"), key(&format!("of-{team}"), number)).unwrap();
    }
    state
}

fn erase(consumer: &str) -> Command {
    Command::EraseConsumer { name: name(consumer), precondition: Precondition::Any }
}

fn suspend(who: SuspensionTarget) -> Command {
    Command::Suspend(NewSuspension { who, lasts_ms: 60_000, reason: "abuse".to_owned() })
}

fn secret(text: &str) -> Command {
    Command::SetSecret { name: name(text), key: [1; 16], sealed: [2].into(), precondition: Precondition::Any }
}

#[test]
fn a_team_changes_nothing_of_others() {
    let state = &mut two_teams();
    run(state, "ci-bank", secret("vault")).unwrap();
    let route = || Ownable::Document(Kind::Route, name("r"));
    write(state, "ci-bank", vec![document(Kind::Route, "r"), owned(route(), "bank")]).unwrap();
    let policy = Ownable::Document(Kind::Policy, name("p"));
    let defaults = Ownable::Document(Kind::Defaults, name("defaults"));
    let commands = [
        file(state, vec![Change::DeleteDocument { kind: Kind::Route, name: name("r") }]),
        file(state, vec![owned(route(), "shop")]),
        file(state, vec![document(Kind::Policy, "p")]),
        file(state, vec![document(Kind::Policy, "p"), owned(policy, "bank")]),
        file(state, vec![document(Kind::Defaults, "defaults"), owned(defaults, "shop")]),
        file(state, vec![Change::DeleteDocument { kind: Kind::Team, name: name("bank") }]),
        file(state, vec![put("of-bank")]),
        upgrade("of-bank"),
        delete("of-bank"),
        erase("of-bank"),
        key("of-bank", 1),
        Command::RevokeKey { id: KeyId([72; 10]), precondition: Precondition::Any },
        Command::PurgeCache { route: name("r"), path: None },
        secret("vault"),
        suspend(SuspensionTarget::Consumer(name("of-bank"))),
        suspend(SuspensionTarget::network([0; 16], 0)),
    ];
    let before = state.registry.clone();
    for command in commands {
        let outcome = run(state, "ci-shop", command.clone());
        assert_eq!(outcome, Err(ProposalRejection::OutsideTeam { team: name("shop") }), "{command:?}");
        assert_eq!(state.registry, before);
    }
}

#[test]
fn staged_changes_are_confined_too() {
    let state = &mut two_teams();
    run(state, "ci-shop", Command::StageChanges { stage: 1, part: 0, changes: vec![put("of-bank")] }).unwrap();
    let staged = Command::ApplyStaged { validated_against: state.registry.plan_revision(), stage: 1, parts: 1 };
    assert!(matches!(run(state, "ci-shop", staged), Err(ProposalRejection::OutsideTeam { .. })));
}

#[test]
fn only_admins_write_teams_and_a_new_territory_fences_older_plans() {
    let state = &mut two_teams();
    let precondition = Precondition::Any;
    let moved = Command::MoveOperator { name: name("ci-bank"), role: Role::Operator, team: None, precondition };
    run(state, "root", moved).unwrap();
    let denied = write(state, "ci-bank", vec![document(Kind::Team, "new")]);
    assert_eq!(denied, Err(ProposalRejection::NotPermitted { needed: Role::Admin }));

    let planned = file(state, vec![put("late"), owned(Ownable::Consumer(name("late")), "shop")]);
    let shrunk = Change::PutDocument { kind: Kind::Team, name: name("shop"), bytes: b"{ }".as_slice().into() };
    write(state, "root", vec![shrunk]).unwrap();
    assert!(matches!(run(state, "ci-shop", planned), Err(ProposalRejection::Conflict { .. })));
}

#[test]
fn an_operator_stays_confined_through_a_new_role_and_the_deletion_of_its_team() {
    let state = &mut two_teams();
    let (allowed_roles, precondition) = ([].into(), Precondition::Any);
    let promoted = Command::SetOperatorRole { name: name("ci-shop"), role: Role::Admin, allowed_roles, precondition };
    assert!(matches!(run(state, "root", promoted), Err(ProposalRejection::RoleInTeam { .. })));
    run(state, "ci-shop", secret("token")).unwrap();
    write(state, "root", vec![Change::DeleteDocument { kind: Kind::Team, name: name("shop") }]).unwrap();
    assert!(matches!(run(state, "ci-shop", create("new", "customer")), Err(ProposalRejection::OutsideTeam { .. })));
    assert_eq!(state.registry.team_of_secret(&name("token")), None);
}

#[test]
fn each_login_decides_the_team_again() {
    let state = &mut two_teams();
    let ada = TeamOperator { name: name("ada"), ..operator_of("shop", 80) };
    let (role, not_after) = (ada.role, ada.certificate.not_after);
    assert!(matches!(apply(state, Actor::Node(1), Command::LogInTeamOperator(ada)), Outcome::Done { .. }));
    assert_eq!(state.registry.team_of_operator(&name("ada")), Some(&name("shop")));
    apply(
        state,
        Actor::Node(1),
        Command::LogInOperator { name: name("ada"), role, certificate_sha256: [81; 32], not_after },
    );
    assert_eq!(state.registry.team_of_operator(&name("ada")), None);
}

#[test]
fn a_note_names_the_team_the_consumer_and_the_message() {
    let state = &mut two_teams();
    let newest = |state: &State| state.audit_notes.get(&state.registry.revision).cloned().unwrap_or_default();
    run(state, "root", Command::RevokeKey { id: KeyId([72; 10]), precondition: Precondition::Any }).unwrap();
    assert_eq!((newest(state).team, newest(state).consumer), (Some(name("bank")), Some(name("of-bank"))));
    let message = Change::Describe { message: "both".into() };
    write(state, "root", vec![message.clone(), put("of-shop"), put("of-bank")]).unwrap();
    assert_eq!((newest(state).team, newest(state).message), (None, Some("both".into())));
    let revision = state.registry.revision;
    write(state, "root", vec![message]).unwrap();
    assert_eq!(state.registry.revision, revision, "a message alone is no change");
}

#[test]
fn erasing_removes_attributes_from_the_versions_that_the_team_owned() {
    let state = &mut two_teams();
    let plans = |state: &State| {
        let versions = state.history.changes.values().flat_map(|change| &change.consumers);
        let versions = versions.filter(|(of, _)| *of == name("of-bank")).filter_map(|(_, it)| it.as_ref());
        versions.filter(|consumer| consumer.attributes.get("plan").is_some()).count()
    };
    run(state, "ci-bank", upgrade("of-bank")).unwrap();
    run(state, "ci-bank", delete("of-bank")).unwrap();
    assert!(matches!(run(state, "ci-shop", erase("of-bank")), Err(ProposalRejection::NotFound { .. })));
    run(state, "ci-shop", create("of-bank", "customer")).unwrap();
    run(state, "ci-shop", erase("of-bank")).unwrap();
    assert_eq!(plans(state), 2);
    run(state, "ci-bank", erase("of-bank")).unwrap();
    assert_eq!(plans(state), 0);
}

#[test]
fn a_team_neither_lifts_nor_replaces_an_admins_suspension() {
    let state = &mut two_teams();
    let own = || suspend(SuspensionTarget::Consumer(name("of-shop")));
    run(state, "ci-shop", own()).unwrap();
    run(state, "ci-shop", Command::LiftSuspension { id: state.registry.revision }).unwrap();
    run(state, "root", own()).unwrap();
    let id = state.registry.revision;
    let removed = file(state, vec![Change::DeleteConsumer { name: name("of-shop") }]);
    for command in [own(), Command::LiftSuspension { id }, delete("of-shop"), erase("of-shop"), removed] {
        assert!(matches!(run(state, "ci-shop", command), Err(ProposalRejection::SuspendedByOthers { .. })));
    }
    run(state, "root", Command::LiftSuspension { id }).unwrap();
    assert!(state.registry.manual_suspensions.is_empty());
}

#[test]
fn a_sign_up_ends_with_its_owner_and_returns_with_a_rollback() {
    let state = &mut two_teams();
    let consumer = || Ownable::Consumer(name("of-shop"));
    for leaves in [owned(consumer(), "platform"), Change::DeleteConsumer { name: name("of-shop") }] {
        write(state, "root", vec![leaves]).unwrap();
        assert!(!state.registry.is_sign_up(&name("of-shop")));
        let mark = Change::MarkRollback { revision: state.registry.revision };
        write(state, "root", vec![mark, put("of-shop"), owned(consumer(), "shop")]).unwrap();
        assert!(state.registry.is_sign_up(&name("of-shop")));
    }
    run(state, "ci-shop", delete("of-shop")).unwrap();
    write(state, "ci-shop", vec![put("of-shop"), owned(consumer(), "shop")]).unwrap();
    assert!(!state.registry.is_sign_up(&name("of-shop")), "a file has created it");
}

#[test]
fn networks_are_written_as_operators_write_them() {
    for (address, bits, text) in [
        ("::ffff:192.0.2.7", 128, "192.0.2.7"),
        ("::ffff:192.0.2.7", 120, "192.0.2.0/24"),
        ("2001:db8::1", 32, "2001:db8::/32"),
        ("2001:db8::1", 128, "2001:db8:0:0:0:0:0:1/128"),
        ("2001:db8::1", 0, "::/0"),
    ] {
        let address: std::net::Ipv6Addr = address.parse().unwrap();
        assert_eq!(SuspensionTarget::network(address.octets(), bits).to_string(), text);
    }
}

#[test]
fn new_rules_fence_older_plans_and_a_new_name_does_not() {
    let state = &mut two_teams();
    let set = |state: &State, profile| Command::PutSettingsWithProfile {
        settings: state.registry.settings.clone(),
        voter_timeout_ms: 0,
        profile,
        precondition: Precondition::Any,
    };
    let planned = file(state, vec![put("a")]);
    run(state, "root", set(state, ClusterProfile { name: Some(name("staging")), rules: None })).unwrap();
    run(state, "root", planned).unwrap();
    let planned = file(state, vec![put("b")]);
    run(state, "root", set(state, ClusterProfile { name: None, rules: Some("forbid".into()) })).unwrap();
    assert!(matches!(run(state, "root", planned), Err(ProposalRejection::Conflict { .. })));
    run(state, "root", set(state, ClusterProfile::default())).unwrap();
}

#[test]
fn a_last_use_only_moves_forward_and_leaves_with_its_key() {
    let state = &mut two_teams();
    let (shop, bank, today) = (KeyId([71; 10]), KeyId([72; 10]), day_of(state.at.wall));
    let revision = state.registry.revision;
    apply(
        state,
        Actor::Node(1),
        Command::RecordKeyUses(vec![(shop, today + 5), (bank, today), (KeyId([9; 10]), today)]),
    );
    apply(state, Actor::Node(1), Command::RecordKeyUses(vec![(shop, today - 1)]));
    assert_eq!(Vec::from_iter(state.key_uses.days.clone()), [(shop, today), (bank, today)]);
    assert_eq!((state.registry.revision, state.key_uses.since), (revision, None));
    run(state, "root", delete("of-bank")).unwrap();
    apply(state, Actor::Node(1), Command::RecordKeyUses(vec![(shop, today)]));
    assert_eq!(state.key_uses.days.len(), 1);
}

#[test]
fn all_of_it_waits_for_the_feature_level() {
    let state = &mut at_level(Feature::Teams.level() - 1);
    run(state, "root", create("acme", "customer")).unwrap();
    run(state, "root", key("acme", 1)).unwrap();
    for command in [
        file(state, vec![document(Kind::Team, "shop")]),
        file(state, vec![Change::Describe { message: "why".into() }]),
        Command::CreateTeamOperator(operator_of("shop", 71)),
        erase("acme"),
        suspend(SuspensionTarget::Consumer(name("acme"))),
    ] {
        assert!(matches!(run(state, "root", command), Err(ProposalRejection::NeedsFeatureLevel { .. })));
    }
    assert!(state.audit_notes.is_empty());
}
