//! The values of the variants for leader zones. Each list continues the one of the same name in `accounts.rs`,
//! `teams.rs` or `upkeep.rs`.

use machine::{Command, Record, RecordKey, command::Precondition, outcome::Field, settings::Settings};

pub(super) const FIELD: Field = Field::LeaderZones;
pub(super) const RECORD_KEY: RecordKey = RecordKey::LeaderZones;

pub(super) fn command() -> Command {
    Command::PutSettingsWithZones {
        settings: Settings { voters: 5, learner_expiry_ms: 120, audit_entries_max: 121 },
        voter_timeout_ms: 122,
        profile: <_>::default(),
        leader_zones: ["a".into(), "b".into()].into(),
        precondition: Precondition::Any,
    }
}

pub(super) fn record() -> Record {
    Record::LeaderZones(["a".into(), "b".into()].into())
}
