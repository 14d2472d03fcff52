//! The values of teams, erasure, manual suspensions, the cluster's profile and the last use of keys. Each list continues
//! the one of the same name in an earlier file.

use machine::{
    Command, Name, ProposalRejection, Record, RecordKey, Wall,
    audit::AuditNote,
    command::Precondition,
    key::KeyId,
    manual_suspension::{ManualSuspension, NewSuspension, SuspensionTarget},
    operator::{OperatorCertificate, Role},
    profile::ClusterProfile,
    resource::{Change, Kind},
    settings::Settings,
    team::{TeamItem, TeamOperator},
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn profile() -> ClusterProfile {
    ClusterProfile { name: Some(name("staging")), rules: Some("forbid".into()) }
}

pub(super) fn commands() -> Vec<Command> {
    let certificate = OperatorCertificate { sha256: [104; 32], not_after: Wall(105) };
    let operator = TeamOperator { name: name("ci"), role: Role::Operator, team: name("shop"), certificate };
    let settings = Settings { voters: 5, learner_expiry_ms: 106, audit_entries_max: 107 };
    let precondition = Precondition::Revision(108);
    vec![
        Command::CreateTeamOperator(operator.clone()),
        Command::LogInTeamOperator(operator),
        Command::MoveOperator { name: name("ci"), role: Role::Viewer, team: Some(name("shop")), precondition },
        Command::PutSettingsWithProfile { settings, voter_timeout_ms: 109, profile: profile(), precondition },
        Command::EraseConsumer { name: name("acme"), precondition },
        Command::Suspend(NewSuspension { who: targets().remove(0), lasts_ms: 110, reason: "abuse".to_owned() }),
        Command::RecordKeyUses(vec![(KeyId([111; 10]), 20_112)]),
    ]
}

pub(super) fn change() -> Change {
    Change::Describe { message: "commit 1a2b3c4".into() }
}

pub(super) fn rejections() -> Vec<ProposalRejection> {
    vec![
        ProposalRejection::OutsideTeam { team: name("shop") },
        ProposalRejection::RoleInTeam { team: name("shop") },
        ProposalRejection::LimitHasRecords { name: name("plan") },
        ProposalRejection::SuspendedByOthers { consumer: name("acme") },
    ]
}

pub(super) fn items() -> Vec<TeamItem> {
    [
        TeamItem::Operator,
        TeamItem::Secret,
        TeamItem::SignUp,
        |name| TeamItem::FormerSignUp(103, name),
        TeamItem::DeletedLimit,
        |name| TeamItem::FormerLimit(name, 121),
        |name| TeamItem::FormerSecret(name, 122),
        TeamItem::Disabled,
    ]
    .map(|item: fn(Name) -> TeamItem| item(name("a")))
    .into()
}

pub(super) fn targets() -> Vec<SuspensionTarget> {
    vec![SuspensionTarget::Consumer(name("acme")), SuspensionTarget::network([113; 16], 48)]
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![
        RecordKey::TeamItem(items().remove(0)),
        RecordKey::ManualSuspension(targets().remove(1)),
        RecordKey::Profile,
        RecordKey::AuditNote(114),
        RecordKey::KeyUse(KeyId([115; 10])),
        RecordKey::KeyUsesSince,
        RecordKey::Created(Kind::Limit, name("plan")),
        RecordKey::DeletedConsumer(123, name("acme")),
    ]
}

pub(super) fn records() -> Vec<Record> {
    let (since, until) = (Wall(117), Wall(118));
    let note = AuditNote { team: Some(name("shop")), consumer: Some(name("acme")), message: Some("why".into()) };
    vec![
        Record::ManualSuspension(ManualSuspension {
            id: 116,
            since,
            until,
            reason: "abuse".into(),
            by: name("ci"),
            team: Some(name("shop")),
        }),
        Record::Profile(profile(), 119),
        Record::AuditNote(note),
        Record::Day(20_120),
        Record::Revision(124),
    ]
}
