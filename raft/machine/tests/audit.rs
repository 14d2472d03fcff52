//! The audit entries of a change to more resources than one entry can name.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::restore::{apply, at_level, name};
use machine::{Actor, Command, Feature, State, consumer::ConsumerSpec, resource::Change};

/// Creates consumers in one change. Returns the state, and the whole subject.
fn with_consumers(level: u32, count: usize) -> (State, String) {
    let mut state = at_level(level);
    let put = |number| Change::PutConsumer { name: name(&format!("customer-{number}")), spec: ConsumerSpec::default() };
    let changes: Vec<Change> = (0..count).map(put).collect();
    let whole = changes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    apply(&mut state, Actor::Operator(name("root")), Command::ApplyResources { validated_against: 0, changes });
    machine::invariant::check(&state).unwrap();
    assert_eq!(State::from_records(state.records()).unwrap(), state);
    (state, whole)
}

fn subjects(state: &State) -> Vec<&str> {
    state.audit.values().filter(|entry| entry.to_revision == 2).map(|entry| entry.subject.as_str()).collect()
}

#[test]
fn every_changed_resource_is_named_once() {
    for count in 1..100 {
        let (state, whole) = with_consumers(Feature::WholeSubjects.level(), count);
        assert_eq!(subjects(&state).join(", "), whole);
    }
}

#[test]
fn a_large_change_keeps_the_log_within_its_cap() {
    let (state, whole) = with_consumers(Feature::WholeSubjects.level(), 2000);
    assert_eq!(state.audit.len() as u64, state.registry.settings.audit_entries_max);
    assert!(whole.ends_with(&subjects(&state).join(", ")));
}

#[test]
fn earlier_levels_write_one_truncated_entry() {
    let (state, whole) = with_consumers(Feature::WholeSubjects.level() - 1, 100);
    assert_eq!(subjects(&state), [format!("{}…", whole.get(..509).unwrap())]);
}
