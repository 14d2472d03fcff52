//! The values for the reported addresses of upstreams.

use core::net::SocketAddr;
use machine::{
    Command, Name, Record, RecordKey, Wall,
    address_set::{AddressReport, AddressSet, AddressTerm},
};
use std::sync::Arc;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn addresses() -> Vec<SocketAddr> {
    vec!["10.1.2.3:8080".parse().unwrap(), "[fd00::7]:443".parse().unwrap()]
}

pub(super) fn commands() -> Vec<Command> {
    vec![Command::ReportAddresses(AddressReport { id: 181, follows: 182, sets: vec![(name("orders"), addresses())] })]
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::AddressSet(name("orders")), RecordKey::AddressTerm(name("controller"))]
}

pub(super) fn records() -> Vec<Record> {
    let set = AddressSet { operator: name("controller"), addresses: addresses() };
    vec![Record::AddressSet(Arc::new(set)), Record::AddressTerm(AddressTerm { report: 183, until: Wall(184) })]
}
