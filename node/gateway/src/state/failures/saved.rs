//! The record of failed requests between two processes of a node. The node stores the bytes.
//!
//! They are lines of JSON: a head, and then the entries, oldest first. The next process may be of another release, so it
//! skips each line that it cannot read. It also drops the requests of the consumers that were erased meanwhile.

use super::{AGE_MAX_US, FailureShelf, RequestFailure, WorkerFailures};
use access::Stage;
use machine::{State, Wall, lineage::HistoryId};
use reasons::Reason;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::sync::Arc;

/// The first line.
#[derive(Serialize, Deserialize)]
struct SavedFailuresHead {
    /// After a recovery, revisions and audit entries are numbered again, so erasures could be missed.
    history: HistoryId,
    /// The number of the first audit entry whose erasure has not been carried out.
    unread: u64,
    /// When the record was saved, by its own clock and by the date.
    saved: (u64, Wall),
    started_us: u64,
    /// When the last entry ended that a full list has dropped.
    dropped: Vec<(FailureShelf, u64)>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Stage")]
pub(super) enum SavedStage {
    Route,
    Identify,
    Authorize,
    Limit,
    ForwardAuth,
    Validate,
    Firewall,
    Log,
    Forward,
}

/// The records of all workers as bytes. `now` is a reading of the record's clock and of the date.
pub(crate) fn save(records: &[&WorkerFailures], state: &State, now: (u64, Wall)) -> serde_json::Result<Vec<u8>> {
    let history = state.registry.history_id();
    let mut head =
        SavedFailuresHead { history, unread: state.next_audit, saved: now, started_us: 0, dropped: Vec::new() };
    let mut entries = Vec::new();
    for (worker, record) in records.iter().enumerate() {
        record.forget_erased(state);
        let mut shelves = record.shelves.lock();
        head.started_us = head.started_us.max(shelves.started_us);
        for (shelf, lists) in &mut shelves.lists {
            lists.expire_all(now.0);
            head.dropped.push((shelf.clone(), lists.complete_since_us));
            entries.extend(lists.iter().map(|(_, failure)| (worker, Arc::clone(failure))));
        }
    }
    entries.sort_by_key(|(_, failure)| failure.ended_us);
    let mut bytes = serde_json::to_vec(&head)?;
    for entry in &entries {
        bytes.push(b'\n');
        serde_json::to_writer(&mut bytes, entry)?;
    }
    Ok(bytes)
}

/// Adds what [`save`] has returned to the workers' records, before any of them has looked for erasures.
pub(crate) fn restore(
    records: &[&WorkerFailures],
    bytes: &[u8],
    state: &State,
    (now_us, Wall(now_ms)): (u64, Wall),
) -> serde_json::Result<()> {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let head: SavedFailuresHead = serde_json::from_slice(lines.next().unwrap_or_default())?;
    if head.history != state.registry.history_id() {
        return Ok(());
    }
    // The machine may have booted since, so only the date says how long the node was down.
    let (saved_us, Wall(saved_ms)) = head.saved;
    let stopped_us = now_us.saturating_sub(now_ms.saturating_sub(saved_ms).saturating_mul(1000));
    let convert = |at_us: u64| at_us.saturating_add(stopped_us).saturating_sub(saved_us);
    let mut is_whole = true;
    for line in lines {
        let Ok((worker, failure)) = serde_json::from_slice::<(usize, RequestFailure)>(line) else {
            is_whole = false;
            continue;
        };
        let failure = failure.with_times(convert);
        let record = worker.checked_rem(records.len()).and_then(|worker| records.get(worker));
        if let Some(record) = record.filter(|_| now_us.saturating_sub(failure.ended_us) <= AGE_MAX_US) {
            record.add(failure);
        }
    }
    for record in records {
        let mut shelves = record.shelves.lock();
        shelves.erasures.unread = head.unread.min(state.next_audit);
        if is_whole {
            shelves.started_us = convert(head.started_us);
        }
        for (shelf, dropped_us) in &head.dropped {
            let lists = shelves.lists_of(shelf.clone(), record.slots);
            lists.complete_since_us = lists.complete_since_us.max(convert(*dropped_us));
        }
        drop(shelves);
        record.forget_erased(state);
    }
    Ok(())
}

/// Writes a reason as its code, and its place among the few reasons that share the code.
pub(super) fn write_reason<S: Serializer>(reason: &Reason, serializer: S) -> Result<S::Ok, S::Error> {
    let earlier = Reason::ALL.iter().filter(|one| *one < reason && one.code() == reason.code());
    (reason.code(), earlier.count()).serialize(serializer)
}

pub(super) fn read_reason<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Reason, D::Error> {
    let (code, place) = <(String, usize)>::deserialize(deserializer)?;
    let mut sharing = Reason::ALL.iter().copied().filter(|one| one.code() == code.as_str());
    sharing.nth(place).ok_or_else(|| D::Error::custom("unknown reason"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        forward::connect_cause::ConnectCause,
        state::failures::{
            FailureClue, LimitRejection, WORKER_SLOTS_MIN, record_us,
            tests::{failure, search},
        },
    };
    use machine::{
        Name,
        key::KeyId,
        limit::{Quota, Rule, Window},
    };
    use resources::compile::HandshakeFailure;
    use std::{hash::RandomState, net::Ipv4Addr};
    use strict_http::path::{PathError, ambiguity::Ambiguities};

    const HOUR_US: u64 = 3600 * 1_000_000;
    /// The first process starts 100 hours after the boot, and stops two hours later.
    const STARTED_US: u64 = record_us(100 * HOUR_US);
    const STOPPED_US: u64 = STARTED_US + 2 * HOUR_US;
    /// The second starts just after another boot.
    const RESTARTED_US: u64 = record_us(1);

    fn plain(id: &str, at_us: u64) -> RequestFailure {
        failure(id, None, Ipv4Addr::LOCALHOST.into(), at_us)
    }

    /// The bytes of a process with two workers, of which the second has these entries.
    fn saved(failures: impl IntoIterator<Item = RequestFailure>) -> Vec<u8> {
        let [idle, busy] = [(); 2].map(|()| WorkerFailures::new(64, RandomState::new(), STARTED_US));
        failures.into_iter().for_each(|one| busy.add(one));
        save(&[&idle, &busy], &State::default(), (STOPPED_US, Wall(0))).unwrap()
    }

    /// The record of a process with one worker.
    fn restored(bytes: &[u8], state: &State, down_us: u64) -> WorkerFailures {
        let record = WorkerFailures::new(64, RandomState::new(), RESTARTED_US);
        restore(&[&record], bytes, state, (RESTARTED_US, Wall(down_us / 1000))).unwrap();
        record
    }

    #[test]
    fn an_entry_keeps_its_details_and_its_age_across_a_boot() {
        let detailed = |at_us: u64| RequestFailure {
            answered_us: at_us + 5,
            key: Some(KeyId([7; 10])),
            problem: "rate-limited".into(),
            clue: Some(FailureClue::PathSyntax(PathError::Semicolon, Ambiguities::ALL)),
            connect_cause: Some(ConnectCause::Handshake(Arc::new(HandshakeFailure::NoTls))),
            limit: Some(Box::new(LimitRejection {
                name: Name::new("daily").unwrap(),
                subject: vec!["line\nbreak".to_owned()],
                is_by_address: false,
                is_overflow: false,
                rule: Rule::Quota(Quota { amount: 1, window: Window::Day }),
                credit: 2,
                overage: 3,
                is_prepaid: false,
                is_global: true,
                refills_us: Some(at_us + 9 * HOUR_US),
            })),
            ..plain("a", at_us)
        };
        let record = restored(&saved([detailed(STOPPED_US - HOUR_US)]), &State::default(), 3 * HOUR_US);
        let report = search(&record, "a", RESTARTED_US);
        assert_eq!(format!("{:?}", report.failures), format!("{:?}", [detailed(RESTARTED_US - 4 * HOUR_US)]));
        assert_eq!(report.complete_since_us, RESTARTED_US - 5 * HOUR_US);
    }

    #[test]
    fn every_reason_is_read_as_it_was_written() {
        for reason in Reason::ALL {
            let written = write_reason(reason, serde_json::value::Serializer).unwrap();
            assert_eq!(read_reason(written).unwrap(), *reason);
        }
    }

    #[test]
    fn the_time_that_the_node_was_down_counts_towards_the_expiry() {
        let bytes = saved([plain("a", STARTED_US), plain("a", STOPPED_US)]);
        let record = restored(&bytes, &State::default(), 23 * HOUR_US);
        assert_eq!(search(&record, "a", RESTARTED_US).failures.len(), 1);
        assert_eq!(search(&record, "a", RESTARTED_US + 2 * HOUR_US).failures.len(), 0);
    }

    #[test]
    fn a_record_is_complete_only_since_its_last_lost_entry() {
        let flood = (0..=WORKER_SLOTS_MIN).map(|_| plain("a", STOPPED_US - HOUR_US));
        let flooded = restored(&saved(flood), &State::default(), 0);
        assert_eq!(search(&flooded, "a", RESTARTED_US).complete_since_us, RESTARTED_US - HOUR_US);

        let mut bytes = saved([plain("a", STOPPED_US)]);
        bytes.extend(b"\n[0,{\"of\":\"another release\"}]");
        let report = search(&restored(&bytes, &State::default(), 0), "a", RESTARTED_US);
        assert_eq!(report.failures.len(), 1);
        assert_eq!(report.complete_since_us, RESTARTED_US);
    }

    #[test]
    fn the_record_of_another_history_is_dropped() {
        let mut state = State::default();
        state.registry.cluster = [1; 16];
        let record = restored(&saved([plain("a", STOPPED_US)]), &state, 0);
        assert_eq!(search(&record, "a", RESTARTED_US).failures.len(), 0);
    }
}
