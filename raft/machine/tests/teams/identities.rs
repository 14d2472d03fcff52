//! Whose a disabled consumer, a certificate's key and an audit entry are, before and after the upgrade that records it.

use super::*;
use machine::{member::Member, revocation::Revoked, team::PastTeams};

fn finalize(state: &mut State) {
    let level = Feature::Lifetimes.level();
    let member = Member { feature_level_max: level, ..Member::clone(&state.registry.members[&1]) };
    state.registry.members.insert(1, member.into());
    run(state, "root", Command::RaiseFeatureLevel { level }).unwrap();
}

fn set_enabled(state: &mut State, operator: &str, consumer: &str, enabled: bool) -> bool {
    let command = Command::SetConsumerEnabled { name: name(consumer), enabled, precondition: Precondition::Any };
    run(state, operator, command).unwrap();
    state.registry.is_barred(&name(consumer))
}

fn move_operator(state: &mut State, operator: &str, team: Option<&str>) {
    let (role, team, precondition) = (Role::Operator, team.map(name), Precondition::Any);
    run(state, "root", Command::MoveOperator { name: name(operator), role, team, precondition }).unwrap();
}

fn remove(state: &mut State, kind: Kind, text: &str) {
    write(state, "root", vec![Change::DeleteDocument { kind, name: name(text) }]).unwrap();
}

fn certificate(state: &mut State, team: &str) {
    let resource = Ownable::Document(Kind::Certificate, name("www"));
    write(state, "root", vec![document(Kind::Certificate, "www"), owned(resource, team)]).unwrap();
}

#[test]
fn a_consumer_is_barred_unless_only_its_team_disabled_it() {
    let state = &mut two_teams();
    finalize(state);
    let steps = [("ci-shop", false), ("root", false), ("ci-shop", false), ("root", true), ("ci-shop", false)];
    assert_eq!(
        steps.map(|(by, enabled)| set_enabled(state, by, "of-shop", enabled)),
        [false, true, true, false, false]
    );
    for (team, is_barred) in [("bank", true), ("shop", false)] {
        write(state, "root", vec![owned(Ownable::Consumer(name("of-shop")), team)]).unwrap();
        assert_eq!(state.registry.is_barred(&name("of-shop")), is_barred);
    }
    run(state, "ci-shop", delete("of-shop")).unwrap();
}

#[test]
fn the_upgrade_reads_who_disabled_a_consumer_from_the_audit_log() {
    let state = &mut two_teams();
    move_operator(state, "ci-bank", None);
    assert!(!set_enabled(state, "ci-shop", "of-shop", false) && !set_enabled(state, "ci-bank", "of-bank", false));
    move_operator(state, "ci-shop", None);
    move_operator(state, "ci-bank", Some("bank"));
    let (teams, entries) = (PastTeams::of(state), state.audit.values().filter(|it| it.action == "consumer.disable"));
    assert_eq!(Vec::from_iter(entries.map(|entry| teams.of_actor(entry).cloned())), [Some(name("shop")), None]);
    let mut forgetful = state.clone();
    (forgetful.audit, forgetful.audit_notes) = Default::default();
    for (mut state, barred) in [(state.clone(), [false, true]), (forgetful, [false, false])] {
        finalize(&mut state);
        assert_eq!(["of-shop", "of-bank"].map(|it| state.registry.is_barred(&name(it))), barred);
    }
}

#[test]
fn the_key_of_a_certificate_belongs_to_its_team_and_ends_with_it() {
    const KEY: &str = "cluster.certificate.www";
    let state = &mut two_teams();
    certificate(state, "bank");
    run(state, "ci-bank", secret(KEY)).unwrap();
    // `run` also checks that the state can be loaded, although this level keeps the key's item.
    remove(state, Kind::Certificate, "www");
    finalize(state);
    certificate(state, "shop");
    let ordered = state.registry.revision;
    let may_set = |state: &mut State| ["root", "ci-shop", "ci-bank"].map(|by| run(state, by, secret(KEY)).is_ok());
    assert_eq!(may_set(state), [true, true, false]);
    certificate(state, "bank");
    assert_eq!(may_set(state), [true, false, true]);
    let edit = Change::PutDocument { kind: Kind::Certificate, name: name("www"), bytes: [].into() };
    write(state, "root", vec![edit]).unwrap();
    assert!(state.registry.is_same_certificate(&name("www"), ordered));

    remove(state, Kind::Certificate, "www");
    run(state, "root", secret(KEY)).unwrap();
    certificate(state, "shop");
    assert!(state.registry.secrets.is_empty() && !state.registry.is_same_certificate(&name("www"), ordered));
}

#[test]
fn a_deleted_team_gets_its_secrets_and_sign_ups_back_only_by_a_rollback() {
    let state = &mut two_teams();
    finalize(state);
    ["kept", "replaced"].into_iter().for_each(|text| run(state, "ci-shop", secret(text)).unwrap());
    run(state, "root", delete("of-shop")).unwrap();
    let pruned = Change::MarkRollback { revision: state.registry.revision };
    remove(state, Kind::Team, "shop");
    let deleted = Change::MarkRollback { revision: state.registry.revision };
    let (validated_against, precondition) = (state.registry.resources_revision, Precondition::Any);
    run(state, "root", Command::DeleteSecret { name: name("replaced"), validated_against, precondition }).unwrap();
    run(state, "root", secret("replaced")).unwrap();
    let has = |state: &State| ["kept", "replaced"].map(|text| state.registry.team_of_secret(&name(text)).is_some());

    let namesake = &mut state.clone();
    write(namesake, "root", vec![document(Kind::Team, "shop")]).unwrap();
    write(state, "root", vec![deleted, document(Kind::Team, "shop")]).unwrap();
    assert_eq!([has(namesake), has(state)], [[false, false], [true, false]]);
    write(state, "root", vec![pruned, put("of-shop"), owned(Ownable::Consumer(name("of-shop")), "shop")]).unwrap();
    assert!(state.registry.is_sign_up(&name("of-shop")));
}

#[test]
fn a_team_reads_what_others_did_to_its_tokens_and_operators() {
    let state = &mut two_teams();
    for (issuer, iss, team) in [("a", "own", "shop"), ("b", "both", "shop"), ("c", "both", "bank")] {
        let bytes = format!(r#"{{"issuer":"{iss}","audiences":[]}}"#).into_bytes().into();
        let put = Change::PutDocument { kind: Kind::Issuer, name: name(issuer), bytes };
        write(state, "root", vec![put, owned(Ownable::Document(Kind::Issuer, name(issuer)), team)]).unwrap();
    }
    let readers = |mut state: State| {
        let revoke = |iss: &str| Command::Revoke {
            what: Revoked::Issuer { issuer: iss.into() },
            issued_before: None,
            ends: None,
        };
        [revoke("own"), revoke("both"), Command::RevokeOperator { name: name("ci-bank") }].map(|command| {
            run(&mut state, "root", command).unwrap();
            state.audit_notes.get(&state.registry.revision)?.team.clone()
        })
    };
    assert_eq!(readers(state.clone()), [None, None, None]);
    finalize(state);
    assert_eq!(readers(state.clone()), [Some(name("shop")), None, Some(name("bank"))]);
}
