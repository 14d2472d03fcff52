//! What a name stands for after its holder has left: the marks of deleted consumers, and the users behind operators.

use super::*;
use machine::{
    RecordKey,
    member::Member,
    operator::subjects::{LoginSubject, SubjectLogin},
};

fn finalize(state: &mut State) {
    let level = Feature::BarredNames.level();
    let member = Member { feature_level_max: level, ..Member::clone(&state.registry.members[&1]) };
    state.registry.members.insert(1, member.into());
    run(state, "root", Command::RaiseFeatureLevel { level }).unwrap();
}

fn finalized() -> State {
    let mut state = two_teams();
    finalize(&mut state);
    state
}

/// Where a name is barred.
fn reach(state: &State, consumer: &str) -> Vec<String> {
    let marks = state.registry.barred_names.of(&name(consumer));
    marks
        .map(|(team, mark)| if mark.is_everywhere { "everywhere".to_owned() } else { team.unwrap().to_string() })
        .collect()
}

fn pruned(consumer: &str) -> Change {
    Change::DeleteConsumer { name: name(consumer) }
}

fn disable(consumer: &str) -> Command {
    Command::SetConsumerEnabled { name: name(consumer), enabled: false, precondition: Precondition::Any }
}

#[test]
fn a_deletion_bars_a_name_where_disabling_would_have() {
    let start = finalized();
    for deletion in [delete("of-shop"), erase("of-shop"), file(&start, vec![pruned("of-shop")])] {
        for (by, expected) in [("root", "everywhere"), ("ci-shop", "shop")] {
            let state = &mut start.clone();
            run(state, by, deletion.clone()).unwrap();
            assert_eq!(reach(state, "of-shop"), [expected], "{by}: {deletion:?}");
        }
    }
    let state = &mut start.clone();
    run(state, "root", disable("of-shop")).unwrap();
    run(state, "ci-shop", delete("of-shop")).unwrap();
    assert_eq!(reach(state, "of-shop"), ["everywhere"], "a team's deletion narrows no block");
    let (key, _) = state.records().find(|(key, _)| matches!(key, RecordKey::BarredName(..))).unwrap();
    let digest = 0xef2d_ab73_2ab3_5f12_1595_d6b3_3748_7222_u128.to_be_bytes();
    assert_eq!(key, RecordKey::BarredName(digest, Some(name("shop"))), "the digest is stored, so it must not change");
}

#[test]
fn a_mark_ends_with_a_release_or_a_creation_in_the_same_team() {
    let state = &mut finalized();
    let release = || Command::ReleaseConsumer { name: name("of-shop") };
    run(state, "root", delete("of-shop")).unwrap();
    run(state, "ci-bank", create("of-shop", "customer")).unwrap();
    run(state, "ci-bank", delete("of-shop")).unwrap();
    assert_eq!(reach(state, "of-shop"), ["bank", "everywhere"]);
    assert!(matches!(run(state, "ci-bank", release()), Err(ProposalRejection::OutsideTeam { .. })));
    run(state, "ci-shop", create("of-shop", "customer")).unwrap();
    assert_eq!(reach(state, "of-shop"), ["bank"]);
    run(state, "root", release()).unwrap();
    assert_eq!(reach(state, "of-shop"), [""; 0]);
    assert!(matches!(run(state, "root", release()), Err(ProposalRejection::NotFound { .. })));
}

#[test]
fn rolling_back_a_creation_leaves_the_name_as_it_was() {
    let state = &mut finalized();
    let mut undo_creation = |between: Vec<Command>| {
        run(state, "root", create("acme", "customer")).unwrap();
        between.into_iter().for_each(|command| run(state, "root", command).unwrap());
        write(state, "root", vec![Change::MarkRollback { revision: 9 }, pruned("acme")]).unwrap();
        reach(state, "acme").len()
    };
    assert_eq!(undo_creation(vec![]), 0);
    assert_eq!(undo_creation(vec![disable("acme")]), 1, "the rollback ends no block");
    assert_eq!(undo_creation(vec![]), 1, "the name was barred before");
}

#[test]
fn below_its_level_a_deletion_leaves_no_mark() {
    let state = &mut at_level(Feature::BarredNames.level() - 1);
    run(state, "root", create("acme", "customer")).unwrap();
    run(state, "root", delete("acme")).unwrap();
    assert!(state.registry.barred_names.is_empty());
    assert!(!log_in(state, "1", "ada", 1));
}

/// Whether the user `subject` gets the certificate `[number; 32]` under a name.
fn log_in(state: &mut State, subject: &str, operator: &str, number: u8) -> bool {
    let certificate = OperatorCertificate { sha256: [number + 100; 32], not_after: Wall(START + 1_000_000) };
    let subject = LoginSubject::new("https://id.test", subject);
    let login = SubjectLogin { subject, name: name(operator), role: Role::Admin, team: None, certificate };
    let outcome = apply(state, Actor::Node(1), Command::LogInSubject(login));
    assert_eq!(State::from_records(state.records()).unwrap(), *state);
    matches!(outcome, Outcome::Done { .. })
}

fn log_in_by_name(state: &mut State, operator: &str, number: u8) -> bool {
    let (role, certificate_sha256, not_after) = (Role::Viewer, [number + 100; 32], Wall(START + 1_000_000));
    let command = Command::LogInOperator { name: name(operator), role, certificate_sha256, not_after };
    matches!(apply(state, Actor::Node(1), command), Outcome::Done { .. })
}

fn release(state: &mut State, operator: &str) -> bool {
    run(state, "root", Command::ReleaseOperator { name: name(operator) }).is_ok()
}

#[test]
fn a_revoked_user_stays_out_under_any_name_and_after_a_release() {
    let state = &mut finalized();
    assert!(log_in(state, "1", "ada", 1) && log_in(state, "1", "ada", 2));
    assert_eq!(state.registry.operators[&name("ada")].certificates().count(), 2);
    assert!(!log_in(state, "1", "ada2", 3), "a user has one operator");
    assert!(!log_in(state, "2", "ada", 3) && !log_in_by_name(state, "ada", 3), "an operator has one user");
    run(state, "root", Command::RevokeOperator { name: name("ada") }).unwrap();
    assert!(!log_in(state, "1", "ada", 3) && !log_in(state, "1", "ada2", 3) && !log_in(state, "2", "ada", 3));
    assert!(release(state, "ada"));
    assert!(!log_in(state, "1", "ada", 3) && !log_in(state, "1", "ada2", 3) && log_in(state, "2", "ada", 3));
    assert!(release(state, "ada") && log_in(state, "2", "lovelace", 4), "a user that is not revoked starts again");
    assert!(!release(state, "root") && !release(state, "ci-shop"), "they are neither revoked nor log in");
}

#[test]
fn an_older_operator_is_bound_at_its_next_login_and_loses_its_certificates() {
    let state = &mut two_teams();
    assert!(log_in_by_name(state, "ada", 1) && log_in_by_name(state, "eve", 2));
    run(state, "root", Command::RevokeOperator { name: name("eve") }).unwrap();
    finalize(state);
    assert!(log_in(state, "1", "ada", 3) && !log_in(state, "2", "ada", 4) && !log_in(state, "3", "eve", 4));
    assert!(state.registry.operator_of_certificate(&[101; 32]).is_none());
    assert!(!log_in(state, "4", "ci-shop", 4), "an admin created that name");
}
