//! What customers have in common is in memory once, both when they sign up and after a restart.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::restore::{apply, at_level, name};
use machine::{
    Actor, Command, FEATURE_LEVEL_MAX, Name, Outcome, Record, RecordKey, State,
    consumer::ConsumerEdit,
    key::{KeyId, SecretHash},
    owner::Ownable,
};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;

const CUSTOMERS: u8 = 200;

/// Customers in scattered order, each with a key. Every name is a new allocation, as when an entry is decoded.
fn signed_up(plan: fn(u8) -> String) -> State {
    let mut state = at_level(FEATURE_LEVEL_MAX);
    for number in (0..CUSTOMERS).map(|number| number.wrapping_mul(157)) {
        let customer = || name(&format!("customer-{number:03}"));
        let (roles, attributes) = ([name("customer")].into(), [(name("plan"), plan(number))].into());
        let create = Command::EditConsumer { name: customer(), edit: ConsumerEdit::Create { roles, attributes } };
        let (id, hash, scopes) = (KeyId([number; 10]), SecretHash([number; 32]), [name("read")].into());
        let key = Command::CreateKey { id, consumer: customer(), label: None, scopes, hash, not_after: None };
        for command in [create, key] {
            let outcome = apply(&mut state, Actor::Operator(name("root")), command);
            assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        }
    }
    state
}

fn decoded<T: Serialize + DeserializeOwned>(value: &T) -> T {
    let config = bincode::config::standard();
    bincode::serde::decode_from_slice(&bincode::serde::encode_to_vec(value, config).unwrap(), config).unwrap().0
}

/// The state, and the equal one that a restart reads.
fn before_and_after_a_restart(state: State) -> [State; 2] {
    let read = State::from_records(state.records().map(|record| decoded::<(RecordKey, Record)>(&record))).unwrap();
    assert_eq!(read, state);
    [state, read]
}

/// The number of allocations that hold these texts.
fn copies<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(str::as_ptr).collect::<BTreeSet<_>>().len()
}

#[test]
fn equal_roles_attributes_owners_and_scopes_are_stored_once() {
    for State { registry, .. } in before_and_after_a_restart(signed_up(|_| "free".to_owned())) {
        let consumers = || registry.consumers.values();
        let roles = copies(consumers().flat_map(|consumer| &consumer.roles).map(Name::as_str));
        let values = copies(consumers().flat_map(|consumer| consumer.attributes.values()).map(String::as_str));
        let owners = copies(registry.owners.values().map(Name::as_str));
        let scopes = copies(registry.keys.iter().flat_map(|key| key.scopes().unwrap().iter()).map(Name::as_str));
        assert_eq!([roles, values, owners, scopes], [1; 4]);
    }
}

#[test]
fn attributes_with_different_values_share_their_names() {
    for State { registry, .. } in before_and_after_a_restart(signed_up(|number| format!("plan-{number}"))) {
        let names = registry.consumers.values().flat_map(|consumer| consumer.attributes.keys());
        assert_eq!(copies(names.map(Name::as_str)), 1);
    }
}

#[test]
fn a_customers_name_is_stored_once() {
    for State { registry, .. } in before_and_after_a_restart(signed_up(|_| "free".to_owned())) {
        let of_consumers = registry.consumers.iter().flat_map(|(name, consumer)| [name, &consumer.name]);
        let of_owners = registry.owners.keys().map(|(Ownable::Consumer(name) | Ownable::Document(_, name))| name);
        let names = of_consumers.chain(of_owners).chain(registry.keys.iter().map(|key| key.consumer()));
        assert_eq!(copies(names.map(Name::as_str)), usize::from(CUSTOMERS));
    }
}
