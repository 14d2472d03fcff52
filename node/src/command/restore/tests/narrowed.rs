//! Access that was narrowed after the backup without a revocation: the restore keeps it narrow, or names it.

use super::*;
use machine::{
    key::ImportedKey,
    operator::OperatorCertificate,
    owner::Ownable,
    suspension::{Suspended, Suspension},
};

fn names(texts: &[&str]) -> BTreeSet<Name> {
    texts.iter().copied().map(name).collect()
}

fn logged_in(state: &State, role: Role, seed: u8) -> State {
    let (name, not_after) = (name("eve"), START.plus_ms(HOUR_MS));
    after_by(state, Actor::Node(1), Command::LogInOperator { name, role, certificate_sha256: [seed; 32], not_after })
}

#[test]
fn a_provisioner_regains_no_role() {
    let certificate = OperatorCertificate { sha256: [7; 32], not_after: START.plus_ms(HOUR_MS) };
    let create = Command::CreateProvisioner { name: name("signup"), certificate, roles: names(&["reader", "staff"]) };
    let backup = after(&cluster(), create);
    let roles = names(&["reader", "writer"]);
    let survivor = after(&backup, Command::AllowRoles { name: name("signup"), roles, precondition: Precondition::Any });
    let lost = lost_changes(&backup, std::slice::from_ref(&survivor));
    assert_eq!(lost, ["operator/signup (last could give the roles [reader, writer])"]);
    assert_eq!(restored(&survivor, backup.clone()).allowed_roles[&name("signup")], names(&["reader", "writer"]));
    let once = restored_as(3, &backup, &[survivor]);
    assert_eq!(once.registry.allowed_roles[&name("signup")], names(&["reader"]));
    assert_eq!(restored(&backup, once).allowed_roles[&name("signup")], names(&["reader"]), "restored twice");
}

#[test]
fn a_provisioner_regains_no_consumer() {
    let owned = |state: &State, owner: &str| {
        changed(state, Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name(owner)) })
    };
    let backup = owned(&cluster(), "api");
    let survivor = owned(&backup, "team");
    assert_eq!(lost_changes(&backup, std::slice::from_ref(&survivor)), ["owner/consumer/acme (last team)"]);
    assert_eq!(restored(&backup, survivor).owner_of_consumer(&name("acme")), Some(&name("team")));
    assert!(restored(&backup, cluster()).is_api_consumer(&name("acme")), "the survivor is older");
    assert!(lost_changes(&backup, &[cluster()]).is_empty());
}

#[test]
fn a_consumer_that_was_created_and_disabled_after_the_backup_stays_disabled() {
    let (late, owner) = (name("late"), Some(name("api")));
    let created = with_consumer(&with_consumer(&cluster(), "late"), "other");
    let owned = changed(&created, Change::SetOwner { resource: Ownable::Consumer(late.clone()), owner });
    let disable = Command::SetConsumerEnabled { name: late.clone(), enabled: false, precondition: Precondition::Any };
    let once = restored_as(3, &cluster(), &[after(&owned, disable)]);
    for registry in [once.registry.clone(), restored(&cluster(), once)] {
        assert!(!registry.consumers[&late].enabled && registry.is_api_consumer(&late));
        assert!(!registry.consumers.contains_key(&name("other")));
    }
}

#[test]
fn an_operator_with_a_lower_role_or_a_withdrawn_certificate_is_named() {
    let backup = logged_in(&cluster(), Role::Admin, 10);
    let demoted = logged_in(&backup, Role::Viewer, 11);
    assert_eq!(lost_changes(&backup, &[demoted]), ["operator/eve (last had the role viewer)"]);
    assert!(lost_changes(&backup, &[logged_in(&backup, Role::Admin, 11)]).is_empty());
    let displaced = (11..99).fold(backup.clone(), |state, seed| logged_in(&state, Role::Admin, seed));
    assert_eq!(lost_changes(&backup, &[displaced]), ["operator/eve (a replaced certificate is accepted again)"]);
}

#[test]
fn an_operator_does_not_regain_a_role_or_a_leaked_certificate() {
    let (ci, not_after, precondition) = (name("ci"), machine::Wall(u64::MAX / 2), Precondition::Any);
    let create =
        Command::CreateOperator { name: ci.clone(), role: Role::Admin, certificate_sha256: [71; 32], not_after };
    let backup = after(&cluster(), create);
    let certificate = machine::operator::OperatorCertificate { sha256: [72; 32], not_after };
    let reissue = Command::ReissueOperator { name: ci.clone(), certificate, revoke_earlier: true, precondition };
    let demote =
        Command::SetOperatorRole { name: ci.clone(), role: Role::Viewer, allowed_roles: [].into(), precondition };
    let survivor = after(&after(&backup, reissue), demote);
    assert!(lost_changes(&backup, std::slice::from_ref(&survivor)).is_empty());
    let registry = restored(&backup, survivor.clone());
    assert!(registry.operator_of_certificate(&[71; 32]).is_none());
    assert_eq!(registry.operator_of_certificate(&[72; 32]).unwrap().role, Role::Viewer);
    let revoked = after(&survivor, Command::RevokeOperator { name: ci.clone() });
    assert!(restored(&backup, revoked).operators[&ci].revoked_at.is_some());
}

#[test]
fn a_revoked_login_stays_revoked_after_a_second_restore() {
    let survivor = after(&logged_in(&cluster(), Role::Admin, 10), Command::RevokeOperator { name: name("eve") });
    let twice = restored(&cluster(), restored_as(3, &cluster(), &[survivor]));
    assert!(twice.operators[&name("eve")].revoked_at.is_some());
}

#[test]
fn a_revoked_imported_key_cannot_be_imported_again_or_is_named() {
    let hash = SecretHash([5; 32]);
    let imported = |state: &State, id: KeyId, consumer: &str| {
        let (consumer, scopes) = (name(consumer), [machine::key::KeyScope::new("read").unwrap()].into());
        after(
            state,
            Command::ImportKeys(vec![ImportedKey { id, consumer, label: None, scopes, hash, not_after: None }]),
        )
    };
    let revoked = |state: &State| after(state, Command::RevokeKey { id: KEY, precondition: Precondition::Any });
    let survivor = revoked(&imported(&cluster(), KEY, "acme"));
    assert!(lost_changes(&cluster(), std::slice::from_ref(&survivor)).is_empty());
    for backup in [cluster(), imported(&cluster(), KeyId([2; 10]), "acme")] {
        assert!(restored(&backup, survivor.clone()).key_of_hash(&hash).unwrap().revoked_at().is_some());
    }
    let survivor = revoked(&imported(&with_consumer(&cluster(), "late"), KEY, "late"));
    let expected = ["consumer/late".to_owned(), format!("key/{KEY} of late (revoked, but can be imported again)")];
    assert_eq!(lost_changes(&cluster(), &[survivor]), expected);
}

#[test]
fn a_key_whose_rotation_was_finished_is_listed_as_lost() {
    let backup = rotated(&with_key(&cluster()));
    let (hash, precondition) = (SecretHash([2; 32]), Precondition::Any);
    let survivor = after(&backup, Command::RotateKey { id: KEY, hash, overlap_ms: 0, not_after: None, precondition });
    assert_eq!(losses::lost_keys(&backup.registry, &related(&backup, std::slice::from_ref(&survivor)), START).len(), 1);
    assert_eq!(key_state(&restored(&backup, survivor)), KeyState::Revoked);
}

#[test]
fn suspensions_issuer_keys_and_settings_are_named() {
    let backup = with_issuer(&cluster(), "corp", "https://id.example");
    let keys = Command::PutKeySet { issuer: name("corp"), source: "https://id.example".into(), keys: [1].into() };
    let settings = Settings { voters: 5, ..Settings::default() };
    let survivor = after_by(&backup, Actor::Node(1), keys);
    let mut survivor = after(&survivor, Command::PutSettings { settings, precondition: Precondition::Any });
    for (consumer, until) in [("acme", START.plus_ms(HOUR_MS)), ("ended", START)] {
        let suspension =
            Suspension { id: survivor.registry.revision, rule: name("abuse"), since: START, until, node: 1 };
        survivor.registry.suspensions.insert((Suspended::Consumer(name(consumer)), None), suspension);
    }
    let lost = lost_changes(&backup, &[survivor]);
    let subjects: Vec<&str> = lost.iter().map(|line| line.split(" (").next().unwrap()).collect();
    assert_eq!(subjects, ["issuer-keys/corp", "settings/cluster", "suspended/consumer acme"]);
}
