//! The values for pauses and updates of keys.

use machine::{
    Command, Name, ProposalRejection, Wall,
    command::Precondition,
    key::{ImportedKey, KeyFields, KeyId, KeyOrigin, KeyPause, KeyScope, Secret, SecretHash},
    record::Record,
};

const ID: KeyId = KeyId([4; 10]);
const HASH: SecretHash = SecretHash([0x14; 32]);
pub(super) const PAUSES: [KeyPause; 2] = [KeyPause::Provisioner, KeyPause::Operator];
pub(super) const REJECTION: ProposalRejection = ProposalRejection::PasswordRenamed;

pub(super) fn commands() -> Vec<Command> {
    let consumer = Name::new("acme").unwrap();
    let imported = ImportedKey { id: ID, consumer, label: None, scopes: [].into(), hash: HASH, not_after: None };
    let scopes = Some([KeyScope::new("read").unwrap()].into());
    vec![
        Command::SetKeyPause { id: ID, pause: Some(KeyPause::Operator), precondition: Precondition::Any },
        Command::UpdateKey { id: ID, label: Some("ci".to_owned()), scopes, precondition: Precondition::Revision(43) },
        Command::ImportKeysWithPauses { keys: vec![imported], pauses: [(ID, KeyPause::Provisioner)].into() },
    ]
}

pub(super) fn record() -> Record {
    let fields = KeyFields {
        id: ID,
        consumer: Name::new("acme").unwrap(),
        label: None,
        scopes: None,
        origin: KeyOrigin::Issued,
        current: Secret { hash: HASH, not_after: None },
        previous: None,
        created_at: Wall(3),
        revoked_at: None,
        revision: 9,
    };
    Record::PausedKey(fields.into(), KeyPause::Operator)
}
