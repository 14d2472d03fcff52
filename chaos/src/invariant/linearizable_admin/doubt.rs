//! Prunes in-doubt operations (those with an unknown outcome), each of which would double the search space. One is
//! resolved if other responses show whether and when it took effect, and dropped if no response could depend on it.
//! Those that remain are made equal where no response can tell them apart.

use super::{
    object::{Answer, Deed, UNREAD},
    search::Timed,
};
use crate::history::{REVOKED, Refused};
use std::collections::{BTreeSet, HashMap};

/// Marks an object's revisions as unreliable if its creation was retried. A retried key creation may return the
/// revision of a rotation that the retry caused, and reads may see either revision.
pub(super) fn loosen(operations: &mut [Timed<'_>]) {
    let tried_again = |operation: &Timed<'_>| matches!(operation.deed, Deed::Create { .. }) && operation.attempts > 1;
    if operations.iter().any(tried_again) {
        operations.iter_mut().for_each(|operation| operation.loose = true);
    }
}

/// Resolves in-doubt writes. A write took effect before the end of the first read that saw its value, provided that no
/// other operation wrote that value and the value is known not to be the initial one.
pub(super) fn settle(operations: &mut [Timed<'_>]) {
    let mut writers: HashMap<&str, u32> = HashMap::new();
    // Per value: the end and revision of the read that finished first, and the earliest start of any read.
    let mut seen: HashMap<&str, (u64, u64, u64)> = HashMap::new();
    // The first time the object's state is known. A value first read after that is not the initial one.
    let mut known_us = u64::MAX;
    for operation in operations.iter() {
        if let Some(value) = operation.deed.value() {
            *writers.entry(value).or_default() += 1;
        }
        let ended_us = operation.ended_us.unwrap_or(u64::MAX);
        if matches!(operation.answer, Answer::Done(_) | Answer::Found(_)) {
            known_us = known_us.min(ended_us);
        }
        if let Answer::Found(Some(version)) = operation.answer {
            let (ended, revision, began) = seen.entry(&version.value).or_insert((u64::MAX, 0, u64::MAX));
            if ended_us <= *ended {
                (*ended, *revision) = (ended_us, version.revision);
            }
            *began = operation.began_us.min(*began);
        }
    }
    for operation in operations.iter_mut().filter(|operation| operation.answer == Answer::Unknown) {
        let Some((value, (ended_us, revision, first_us))) =
            operation.deed.value().and_then(|value| Some((value, *seen.get(value)?)))
        else {
            continue;
        };
        let alone = writers.get(value) == Some(&1);
        let is_new = known_us < operation.began_us.min(first_us);
        if alone && is_new && ended_us >= operation.began_us && !operation.loose {
            (operation.ended_us, operation.answer) = (Some(ended_us), Answer::Done(revision));
        }
    }
}

/// Drops in-doubt writes whose value appears in no read and no acknowledged write, provided that no response needs an
/// unknown revision. A valid order stays valid without such a write. A `Put` is kept if it may have created the object
/// that a later change found. All are kept if one of them may be the reason a later write was not a no-op.
pub(super) fn forget(operations: &mut Vec<Timed<'_>>) {
    let perhaps = perhaps_no_change(operations);
    let known: BTreeSet<u64> = operations
        .iter()
        .filter_map(version_of)
        .map(|(_, revision)| revision)
        .filter(|revision| !perhaps.contains(revision))
        .collect();
    let is_explained = |operation: &Timed<'_>| match (operation.answer, operation.deed) {
        (Answer::Refused(Refused::Conflict { actual: Some(actual) }), _) => known.contains(&actual),
        (Answer::Refused(_), _) => false,
        // An in-doubt write may be needed in the order, and then its precondition must have held.
        (Answer::Done(_) | Answer::Unknown, deed) => deed.expected().is_none_or(|expected| known.contains(&expected)),
        (Answer::Found(Some(version)), _) => known.contains(&version.revision),
        (Answer::Found(None), _) => true,
    };
    if !operations.iter().all(is_explained) {
        return;
    }
    let seen: BTreeSet<&str> = operations.iter().filter_map(version_of).map(|(value, _)| value).collect();
    let was_absent = operations.iter().any(|operation| match operation.deed {
        Deed::Read => operation.answer == Answer::Found(None),
        Deed::Create { .. } | Deed::Delete { .. } => true,
        Deed::Put { .. } | Deed::Change { .. } => false,
    });
    let was_there = operations.iter().any(|operation| {
        matches!((operation.deed, operation.answer), (Deed::Change { .. } | Deed::Delete { .. }, Answer::Done(_)))
    });
    let may_have_made = was_absent && was_there;
    operations.retain(|operation| {
        let replaces = match operation.deed {
            Deed::Put { .. } => !may_have_made,
            Deed::Change { .. } => true,
            _ => false,
        };
        let in_doubt = operation.answer == Answer::Unknown && replaces;
        !in_doubt || operation.deed.value().is_some_and(|value| seen.contains(value))
    });
}

/// Replaces the value of an in-doubt write with [`UNREAD`] if no other operation reads or writes that value. Such
/// writes then differ only in their start, so the search need not try each of them.
pub(super) fn anonymize(operations: &mut [Timed<'_>]) {
    let mut mentions: HashMap<&str, u32> = HashMap::new();
    for operation in operations.iter() {
        if let Some(value) = version_of(operation).map(|(value, _)| value).or_else(|| operation.deed.value()) {
            *mentions.entry(value).or_default() += 1;
        }
    }
    for operation in operations.iter_mut().filter(|operation| operation.answer == Answer::Unknown) {
        if let Deed::Create { value } | Deed::Put { value, .. } | Deed::Change { value, .. } = &mut operation.deed
            && *value != REVOKED
            && mentions.get(*value) == Some(&1)
        {
            *value = UNREAD;
        }
    }
}

/// The value and revision that an operation shows. For a no-op write, the revision is not the object's.
fn version_of<'a>(operation: &Timed<'a>) -> Option<(&'a str, u64)> {
    match operation.answer {
        Answer::Found(version) => version.map(|version| (version.value.as_str(), version.revision)),
        Answer::Done(revision) => operation.deed.value().map(|value| (value, revision)),
        _ => None,
    }
}

/// The revisions of values for which some write may have been a no-op, because the value was already there. Unless
/// another write came in between, the object never had some of these revisions.
fn perhaps_no_change(operations: &[Timed<'_>]) -> BTreeSet<u64> {
    let versions: BTreeSet<(&str, u64)> = operations.iter().filter_map(version_of).collect();
    let of = |value| versions.iter().filter(move |(held, _)| *held == value).map(|(_, revision)| *revision);
    let is_doubtful = |operation: &Timed<'_>, value| {
        let found_another = operation
            .deed
            .expected()
            .is_some_and(|expected| versions.iter().any(|(held, at)| *at == expected && *held != value));
        let writers = operations.iter().filter(|other| other.deed.value() == Some(value)).count();
        !found_another && (writers > 1 || of(value).count() > 1)
    };
    operations
        .iter()
        .filter_map(|operation| match (operation.answer, operation.deed) {
            (Answer::Done(_) | Answer::Unknown, Deed::Put { value, .. } | Deed::Change { value, .. }) => {
                is_doubtful(operation, value).then_some(value)
            }
            _ => None,
        })
        .flat_map(of)
        .collect()
}
