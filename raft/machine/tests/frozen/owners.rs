//! The values of the variants for owners and provisioners. Each list continues the one of the same name in `values.rs`.

use machine::{
    Command, Name, Record, RecordKey, Wall,
    command::Precondition,
    consumer::{ConsumerEdit, ConsumerPatch},
    history::ReplacedResources,
    operator::{OperatorCertificate, Role},
    owner::Ownable,
    resource::{Change, Kind},
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(super) fn commands() -> Vec<Command> {
    let certificate = OperatorCertificate { sha256: [0x78; 32], not_after: Wall(82) };
    let precondition = Precondition::Revision(83);
    vec![
        Command::EditConsumer { name: name("acme"), edit: ConsumerEdit::Delete { precondition } },
        Command::CreateProvisioner { name: name("signup"), certificate, roles: [name("customer")].into() },
        Command::AllowRoles { name: name("signup"), roles: [name("partner")].into(), precondition },
    ]
}

pub(super) fn consumer_edits() -> Vec<ConsumerEdit> {
    let patch = ConsumerPatch {
        set: [(name("plan"), "pro".to_owned())].into(),
        unset: [name("trial")].into(),
        add_roles: [name("writer")].into(),
        remove_roles: [name("reader")].into(),
    };
    vec![
        ConsumerEdit::Create { roles: [name("reader")].into(), attributes: [(name("plan"), "free".to_owned())].into() },
        ConsumerEdit::Update { patch, precondition: Precondition::Revision(84) },
        ConsumerEdit::Delete { precondition: Precondition::Any },
    ]
}

pub(super) fn ownables() -> Vec<Ownable> {
    vec![Ownable::Consumer(name("acme")), Ownable::Document(Kind::Route, name("orders"))]
}

pub(super) fn changes() -> Vec<Change> {
    vec![
        Change::SetOwner { resource: Ownable::Document(Kind::Route, name("orders")), owner: Some(name("shop")) },
        Change::MarkRollback { revision: 85 },
    ]
}

pub(super) fn roles() -> Vec<Role> {
    vec![Role::Provisioner]
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::Owner(Ownable::Consumer(name("acme"))), RecordKey::AllowedRoles(name("signup"))]
}

pub(super) fn records() -> Vec<Record> {
    let replaced = ReplacedResources { at: Wall(86), ..ReplacedResources::default() };
    let owners = ownables().into_iter().zip([Some(name("api")), None]).collect();
    vec![
        Record::Owner(name("api")),
        Record::AllowedRoles([name("customer")].into()),
        Record::ReplacedWithOwners(replaced.into(), owners),
    ]
}
