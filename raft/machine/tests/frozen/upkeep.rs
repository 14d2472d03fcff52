//! The values of the variants for spares and for changes to operators. Each list continues the one of the same name in
//! `owners.rs` or `values.rs`.

use machine::{
    Command, Name, Record, RecordKey, Wall,
    command::Precondition,
    operator::{OperatorCertificate, Role},
    outcome::Field,
    settings::Settings,
    spare::Takeover,
};

pub(super) fn commands() -> Vec<Command> {
    let (name, precondition) = (Name::new("pipeline").unwrap(), Precondition::Revision(87));
    let settings = Settings { voters: 5, learner_expiry_ms: 88, audit_entries_max: 89 };
    let certificate = OperatorCertificate { sha256: [0x79; 32], not_after: Wall(90) };
    let allowed_roles = [Name::new("customer").unwrap()].into();
    vec![
        Command::PutSettingsWithTimeout { settings, voter_timeout_ms: 300_000, precondition },
        Command::MoveVote { from: 91, to: 92 },
        Command::ReissueOperator { name: name.clone(), certificate, revoke_earlier: true, precondition },
        Command::SetOperatorRole { name, role: Role::Provisioner, allowed_roles, precondition },
    ]
}

pub(super) fn fields() -> Vec<Field> {
    vec![Field::VoterTimeout]
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::Takeover]
}

pub(super) fn records() -> Vec<Record> {
    vec![Record::Takeover(Takeover { voter_timeout_ms: 60_000, former_voters: [93, 94].into() })]
}
