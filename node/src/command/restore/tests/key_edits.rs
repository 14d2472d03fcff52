//! Keys that were paused or given other scopes after the backup.

use super::*;
use machine::key::{ImportedKey, KeyPause, KeyScope};

fn paused(state: &State, pause: Option<KeyPause>) -> State {
    after(state, Command::SetKeyPause { id: KEY, pause, precondition: Precondition::Any })
}

fn scopes(texts: &[&str]) -> BTreeSet<KeyScope> {
    texts.iter().map(|text| KeyScope::new(text).unwrap()).collect()
}

fn scoped(state: &State, texts: &[&str]) -> State {
    after(
        state,
        Command::UpdateKey { id: KEY, label: None, scopes: Some(scopes(texts)), precondition: Precondition::Any },
    )
}

#[test]
fn a_pause_and_a_lost_scope_are_kept_and_their_opposites_are_named() {
    let backup = scoped(&with_key(&cluster()), &["read", "write"]);
    for pause in [KeyPause::Provisioner, KeyPause::Operator] {
        let survivor = paused(&scoped(&backup, &["read", "admin"]), Some(pause));
        let lost = lost_changes(&backup, std::slice::from_ref(&survivor));
        assert_eq!(lost, [format!("key/{KEY} of acme (given a scope)")]);
        let registry = restored(&backup, survivor);
        let key = registry.keys.get(&KEY).unwrap();
        assert_eq!((key.pause(), &**key.scopes().unwrap()), (Some(pause), &scopes(&["read"])));
    }
    let later = paused(&backup, Some(KeyPause::Operator));
    let resumed = paused(&later, None);
    assert_eq!(lost_changes(&later, std::slice::from_ref(&resumed)), [format!("key/{KEY} of acme (resumed)")]);
    assert_eq!(key_state(&restored(&later, resumed.clone())), KeyState::Paused);
    assert_eq!(key_state(&restored(&backup, resumed.clone())), KeyState::Active);
    assert_eq!(key_state(&restored(&resumed, later)), KeyState::Active, "the survivor missed the resumption");
}

#[test]
fn a_backup_from_before_pauses_has_the_key_revoked_and_listed() {
    let mut backup = scoped(&with_key(&cluster()), &["read"]);
    let survivors = [paused(&backup, Some(KeyPause::Operator)), scoped(&backup, &[])];
    backup.registry.feature_level = machine::Feature::KeyEdits.level() - 1;
    for survivor in survivors {
        let related = related(&backup, std::slice::from_ref(&survivor));
        assert_eq!(losses::lost_keys(&backup.registry, &related, START).len(), 1);
        assert_eq!(key_state(&restored(&backup, survivor)), KeyState::Revoked);
    }
}

#[test]
fn a_paused_imported_key_that_the_backup_lacks_comes_back_paused() {
    let consumer = name("acme");
    let hash = SecretHash([5; 32]);
    let key = ImportedKey { id: KEY, consumer, label: None, scopes: BTreeSet::new(), hash, not_after: None };
    let survivor = paused(&after(&cluster(), Command::ImportKeys(vec![key])), Some(KeyPause::Operator));
    let related = related(&cluster(), std::slice::from_ref(&survivor));
    assert_eq!(losses::lost_keys(&cluster().registry, &related, START), []);
    assert_eq!(key_state(&restored(&cluster(), survivor)), KeyState::Paused);
}
