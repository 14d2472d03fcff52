//! The values for barred names and for the subjects of operators.

use machine::{
    Command, Name, Record, RecordKey, Wall,
    consumer::barred::NameMark,
    operator::{
        OperatorCertificate, Role,
        subjects::{LoginSubject, SubjectLogin},
    },
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Computed, so that the digest is frozen too.
fn subject() -> LoginSubject {
    LoginSubject::new("https://id.example.com", "170")
}

pub(super) fn commands() -> Vec<Command> {
    let certificate = OperatorCertificate { sha256: [171; 32], not_after: Wall(172) };
    let (role, team) = (Role::Operator, Some(name("shop")));
    vec![
        Command::ReleaseConsumer { name: name("acme") },
        Command::LogInSubject(SubjectLogin { subject: subject(), name: name("ada"), role, team, certificate }),
        Command::ReleaseOperator { name: name("ada") },
    ]
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::BarredName([173; 16], Some(name("shop"))), RecordKey::OperatorSubject(subject())]
}

pub(super) fn records() -> Vec<Record> {
    let mark = NameMark { is_everywhere: true, is_lifted: false, revision: 174 };
    vec![Record::NameMark(mark), Record::OperatorOfSubject(Some(name("ada")))]
}
