//! What customers have in common is in memory once, both when they sign up and after a restart.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::restore::{apply, at_level, name};
use machine::{
    Actor, Command, Entry, FEATURE_LEVEL_MAX, Name, Outcome, Record, RecordKey, State,
    allowance::{Acquire, BucketId, Part, Want},
    bucket::Terms,
    consumer::ConsumerEdit,
    key::{KeyId, SecretHash},
    limit::{Quota, Rule, Window},
    owner::Ownable,
    plan::{ConsumerPart, LimitPlans},
    resource::Change,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, ptr, sync::Arc};

const CUSTOMERS: u8 = 200;

/// Customers in scattered order, each with a key. Every name is a new allocation, as when an entry is decoded.
fn signed_up(plan: fn(u8) -> String) -> State {
    let mut state = at_level(FEATURE_LEVEL_MAX);
    for number in (0..CUSTOMERS).map(|number| number.wrapping_mul(157)) {
        let customer = || name(&format!("customer-{number:03}"));
        let (roles, attributes) = ([name("customer")].into(), [(name("plan"), plan(number))].into());
        let create = Command::EditConsumer { name: customer(), edit: ConsumerEdit::Create { roles, attributes } };
        let (id, hash, scopes) =
            (KeyId([number; 10]), SecretHash([number; 32]), [machine::key::KeyScope::new("read").unwrap()].into());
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
        let scopes = copies(
            registry.keys.iter().flat_map(|key| key.scopes().unwrap().iter()).map(machine::key::KeyScope::as_str),
        );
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

#[test]
fn used_quotas_share_names_empty_tallies_and_plans() {
    let mut state = signed_up(|_| "free".to_owned());
    let rule = Rule::Quota(Quota { amount: 100, window: Window::Month });
    let plans = Arc::new(LimitPlans {
        rules: [(name("free"), rule)].into(),
        plan_attribute: Some(name("plan")),
        day_attribute: None,
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 0,
        windows_kept: 1,
    });
    let changes = vec![Change::PutPlannedLimit { name: name("monthly"), bytes: b"{}".as_slice().into(), rule, plans }];
    let command = Command::ApplyResources { validated_against: state.registry.resources_revision, changes };
    assert!(matches!(apply(&mut state, Actor::Operator(name("root")), command), Outcome::Done { .. }));
    let want = |customer: &Name| {
        let bucket = BucketId { limit: name("monthly"), subject: customer.as_str().as_bytes().into() };
        Want { parts: vec![Part { bucket, cost: 1 }], waiting: 1, ahead: 0 }
    };
    let wants = state.registry.consumers.keys().map(want).collect();
    let acquires = vec![Acquire { node: 1, incarnation: 1, request: 1, reports: Vec::new(), wants }];
    let terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };
    state.apply_entry(2, &Entry { at: state.at, terms, proposals: Vec::new(), acquires });

    for State { registry, buckets, .. } in before_and_after_a_restart(state) {
        let names = registry.consumers.keys().map(|name| name.as_str().as_ptr());
        assert!(buckets.buckets.keys().map(|id| id.subject.as_ptr()).eq(names));
        let limits = copies(buckets.buckets.keys().map(|id| id.limit.as_str()));
        let tallies = BTreeSet::from_iter(buckets.buckets.values().map(|it| ptr::from_ref(it.tally().unwrap())));
        let plans = BTreeSet::from_iter(buckets.buckets.values().map(|it| ptr::from_ref(it.billing().unwrap())));
        assert_eq!([limits, tallies.len(), plans.len()], [1; 3]);
    }
}
