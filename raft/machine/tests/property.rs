//! Properties of `apply` over random histories: the state depends only on the log, it can be rebuilt from its records,
//! and each request is applied once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

pub(crate) mod first;
pub(crate) mod generate;

use first::START;
use generate::histories;
use machine::{
    Actor, Applied, Command, Entry, Name, Outcome, Proposal, Record, RecordKey, RequestId, State,
    cap::REQUEST_AGE_MAX_MS,
    command::Precondition,
    consumer::ConsumerSpec,
    invariant,
    key::{ImportedKey, KeyId, SecretHash},
    resource::Change,
    time::{At, Tick, Wall},
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

fn run(entries: &[Entry]) -> State {
    let mut state = State::default();
    for (index, entry) in entries.iter().enumerate() {
        state.apply_entry(index as u64, entry);
    }
    state
}

/// The bytes of all records in order, which is what nodes compare.
fn digest(state: &State) -> Vec<u8> {
    let encode = |pair: (RecordKey, Record)| bincode::serde::encode_to_vec(pair, bincode::config::standard()).unwrap();
    state.records().flat_map(encode).collect()
}

/// The records of `earlier`, with the changes from `earlier` to `later` applied.
fn follow(earlier: &State, later: &State) -> Vec<(RecordKey, Record)> {
    let mut records: BTreeMap<_, _> = earlier.records().collect();
    for (key, record) in later.changes_since(earlier) {
        match record {
            Some(record) => assert_ne!(records.insert(key, record.clone()), Some(record), "not a change"),
            None => assert!(records.remove(&key).is_some(), "gone already"),
        }
    }
    records.into_iter().collect()
}

/// Few cases by default, to keep the tests fast. Set `PROPTEST_CASES` for more.
fn config() -> ProptestConfig {
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { ProptestConfig::default().cases } else { 128 };
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    /// The invariants hold after every entry, every change has one revision and is audited, and a rejected command
    /// changes nothing.
    #[test]
    #[ignore = "in-process"]
    fn every_entry_preserves_the_invariants(entries in histories()) {
        let mut state = State::default();
        for (index, entry) in entries.iter().enumerate() {
            for proposal in &entry.proposals {
                let before = state.clone();
                let Applied { outcome, .. } = state.apply(index as u64, entry.at, proposal);
                prop_assert_eq!(invariant::check(&state), Ok(()));
                let made = state.registry.revision - before.registry.revision;
                prop_assert_eq!((state.next_audit - before.next_audit).min(1), made);
                prop_assert!(made <= 1);
                let is_of_canary =
                    matches!(proposal.command, Command::IssueCanary { .. } | Command::RevokeCanary { .. });
                if is_of_canary && !matches!(outcome, Outcome::Refused(_)) {
                    let canary = state.registry.canary.clone();
                    prop_assert_eq!(&state.registry, &machine::Registry { canary, ..before.registry });
                } else if made == 0 {
                    prop_assert_eq!(&state.registry, &before.registry);
                } else {
                    prop_assert!(!matches!(outcome, Outcome::Refused(_)));
                }
            }
            let effects = state.apply_entry(index as u64, &Entry { proposals: Vec::new(), ..entry.clone() });
            prop_assert_eq!(invariant::check(&state), Ok(()));
            prop_assert_eq!(effects.answers.len(), entry.acquires.len());
        }
    }

    /// The resources at any past time are reconstructed exactly, if the history reaches back that far.
    #[test]
    #[ignore = "in-process"]
    fn past_resources_are_reconstructed_exactly(entries in histories()) {
        let mut state = State::default();
        let mut seen = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            state.apply_entry(index as u64, entry);
            seen.push((state.at.wall, state.registry.clone()));
        }
        let begins = state.history.begins();
        for (place, (at, registry)) in seen.iter().enumerate() {
            // If several states have the same timestamp, the last one counts.
            if seen.get(place + 1).is_some_and(|(next, _)| next == at) {
                continue;
            }
            match state.registry_at(*at) {
                Ok(past) => {
                    prop_assert!(begins.is_some_and(|begins| begins <= *at));
                    prop_assert_eq!(&past.registry.documents, &registry.documents);
                    prop_assert_eq!(&past.registry.consumers, &registry.consumers);
                    prop_assert!(past.registry.limits.keys().eq(registry.limits.keys()));
                }
                Err(known) => {
                    prop_assert_eq!(known, begins);
                    prop_assert!(begins.is_none_or(|begins| begins > *at));
                }
            }
        }
    }

    #[test]
    #[ignore = "in-process"]
    fn the_short_way_for_plain_reports_changes_no_record(entries in histories()) {
        let mut in_full = State::default();
        (0..).zip(&entries).for_each(|(index, entry)| drop(in_full.apply_entry_in_full(index, entry)));
        prop_assert_eq!(digest(&run(&entries)), digest(&in_full));
    }

    #[test]
    #[ignore = "in-process"]
    fn the_same_log_makes_the_same_state(entries in histories()) {
        let (one, other) = (run(&entries), run(&entries));
        prop_assert_eq!(&one, &other);
        prop_assert_eq!(digest(&one), digest(&other));
    }

    /// A node that starts from a snapshot reaches the same state as the others.
    #[test]
    #[ignore = "in-process"]
    fn a_snapshot_in_the_middle_makes_no_difference(entries in histories(), at in any::<prop::sample::Index>()) {
        let middle = at.index(entries.len() + 1);
        let snapshot: Vec<_> = run(&entries[..middle]).records().collect();
        let mut state = State::from_records(snapshot.into_iter().rev()).unwrap();
        let mut straight = run(&entries[..middle]);
        prop_assert_eq!(&state, &straight);
        for (index, entry) in entries.iter().enumerate().skip(middle) {
            let index = index as u64;
            prop_assert_eq!(state.apply_entry(index, entry), straight.apply_entry(index, entry));
        }
        prop_assert_eq!(digest(&state), digest(&straight));
    }

    #[test]
    #[ignore = "in-process"]
    fn a_diff_transforms_any_state_into_any_other(
        entries in histories(),
        from in any::<prop::sample::Index>(),
        to in any::<prop::sample::Index>(),
    ) {
        let (from, to) = (from.index(entries.len() + 1), to.index(entries.len() + 1));
        let earlier = run(&entries[..from.min(to)]);
        let mut later = earlier.clone();
        for (index, entry) in entries.iter().enumerate().take(from.max(to)).skip(from.min(to)) {
            later.apply_entry(index as u64, entry);
        }
        prop_assert_eq!(follow(&earlier, &later), later.records().collect::<Vec<_>>());
        prop_assert_eq!(follow(&later, &earlier), earlier.records().collect::<Vec<_>>());
        prop_assert!(later.changes_since(&later).is_empty());
    }

    /// A duplicate of any request, however late, gets the original outcome or is rejected, and changes nothing.
    #[test]
    #[ignore = "in-process"]
    fn a_duplicate_request_is_not_applied_again(entries in histories(), after_ms in 0..2 * REQUEST_AGE_MAX_MS) {
        let mut state = State::default();
        let mut first = BTreeMap::new();
        for (index, entry) in entries.iter().enumerate() {
            let applied = state.apply_entry(index as u64, entry).applied;
            for (proposal, applied) in entry.proposals.iter().zip(applied) {
                let changed = !matches!(applied.outcome, Outcome::Refused(_)) && proposal.command != Command::Nothing;
                if changed && applied.index == index as u64 {
                    // A duplicate in the same entry gets the same outcome.
                    let (_, answer) =
                        first.entry(proposal.request).or_insert_with(|| (proposal.clone(), applied.clone()));
                    prop_assert_eq!(&*answer, &applied);
                }
            }
        }
        let at = At { wall: state.at.wall.plus_ms(after_ms), ..state.at };
        for (proposal, applied) in first.values() {
            let before = state.registry.clone();
            let again = state.apply(999, at, proposal);
            prop_assert!(again == *applied || matches!(again.outcome, Outcome::Refused(_)), "{:?}", again);
            prop_assert_eq!(&state.registry, &before);
        }
    }
}

/// Uses maps with many tree nodes, so that the diff skips shared subtrees.
#[test]
fn diffs_of_a_large_state_are_correct_and_small() {
    let root = Actor::Operator(Name::new("root").unwrap());
    let acme = Name::new("acme").unwrap();
    let mut at = At { tick: Tick(0), wall: Wall(START) };
    let mut random = 0;
    let mut propose = |state: &mut State, actor: &Actor, command: Command| {
        random += 1;
        at.wall = at.wall.plus_ms(1);
        let request = RequestId { issued: at.wall, random };
        let proposal = Proposal { request, actor: actor.clone(), command };
        let applied = state.apply(1, at, &proposal);
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
    };
    let mut state = State::default();
    propose(&mut state, &Actor::Bootstrap, Command::Initialize(Box::new(first::first())));
    let spec = ConsumerSpec::default();
    let changes = vec![Change::PutConsumer { name: acme.clone(), spec }];
    propose(&mut state, &root, Command::ApplyResources { validated_against: 0, changes });
    let id = |number: u32| {
        let mut id = [0; 10];
        id[..4].copy_from_slice(&number.wrapping_mul(2_654_435_761).to_be_bytes());
        KeyId(id)
    };
    let imported = |number: u32| ImportedKey {
        id: id(number),
        consumer: acme.clone(),
        label: None,
        scopes: BTreeSet::new(),
        hash: SecretHash([number.to_be_bytes(); 8].concat().try_into().unwrap()),
        not_after: None,
    };
    propose(&mut state, &root, Command::ImportKeys((0..10_000).map(imported).collect()));
    let mut earlier = state.clone();
    for round in 0..200_u32 {
        propose(&mut state, &root, Command::RevokeKey { id: id(round * 37), precondition: Precondition::Any });
        propose(&mut state, &root, Command::ImportKeys(vec![imported(10_000 + round)]));
        if round % 20 == 0 {
            assert_eq!(follow(&earlier, &state), state.records().collect::<Vec<_>>());
            earlier = state.clone();
        }
    }
    assert_eq!(State::from_records(state.records()), Ok(state.clone()));
    // A change costs a few records, not the ten thousand that did not change.
    let before = state.clone();
    propose(&mut state, &root, Command::RevokeKey { id: id(1), precondition: Precondition::Any });
    assert!(state.changes_since(&before).len() < 10);
}
