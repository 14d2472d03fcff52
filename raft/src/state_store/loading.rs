//! Turns stored records into a state. One thread reads them, one decodes them, and one files them in the state's maps.

use super::StateStoreError;
use crate::codec;
use machine::{FEATURE_LEVEL_MAX, Record, RecordKey, State};
use std::{
    iter,
    sync::mpsc::{SyncSender, sync_channel},
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};
use storage::KeyValue;

/// Records that one thread hands to the next at a time.
const BATCH_RECORDS: usize = 1024;

/// Maximum batches that wait for a thread.
const BATCHES_WAITING: usize = 8;

/// Decodes the value of a record in one layout.
pub(super) type RecordDecoder<'a> = &'a (dyn Fn(&[u8]) -> Result<Record, codec::CodecError> + Sync);

/// Builds a state, and logs the time of each phase. The first three overlap, and their times leave out the waits for
/// each other.
pub(super) fn build_state(
    source: &'static str,
    mut stored: impl Iterator<Item = Result<KeyValue, storage::Error>>,
    layout: RecordDecoder<'_>,
) -> Result<State, StateStoreError> {
    let began = Instant::now();
    let (to_decoder, encoded) = sync_channel::<Vec<KeyValue>>(BATCHES_WAITING);
    let (to_builder, decoded) = sync_channel(BATCHES_WAITING);
    thread::scope(|scope| {
        let decode_all =
            move |batch: Vec<KeyValue>| batch.into_iter().map(|(key, value)| decode(&key, &value, layout)).collect();
        let decoder = scope.spawn(move || pass_on(encoded, decode_all, to_builder));
        let builder = scope.spawn(move || build(decoded.into_iter()));
        let read = |()| Ok(stored.by_ref().take(BATCH_RECORDS).collect::<Result<_, _>>()?);
        // A phase that fails leaves the later ones with a part of the records, so the earliest error is the cause.
        let reading = pass_on(iter::repeat(()), read, to_decoder)?;
        let decoding = join(decoder)?;
        let (state, [filing, indexing, checking]) = join(builder)?;
        let [total_ms, reading_ms, decoding_ms, filing_ms, indexing_ms, checking_ms] =
            [began.elapsed(), reading, decoding, filing, indexing, checking].map(ms);
        tracing::info!(
            source,
            total_ms,
            reading_ms,
            decoding_ms,
            filing_ms,
            indexing_ms,
            checking_ms,
            "the state is loaded"
        );
        Ok(state)
    })
}

/// Sends a batch for each input, until one is empty or the receiver has failed. Returns the time spent in `work`.
fn pass_on<I, T>(
    inputs: impl IntoIterator<Item = I>,
    mut work: impl FnMut(I) -> Result<Vec<T>, StateStoreError>,
    next: SyncSender<Vec<T>>,
) -> Result<Duration, StateStoreError> {
    let mut spent = Duration::ZERO;
    for input in inputs {
        let batch = timed(&mut spent, || work(input))?;
        if batch.is_empty() || next.send(batch).is_err() {
            break;
        }
    }
    drop(next);
    Ok(spent)
}

/// The state, and the times of filing, indexing and checking.
fn build(
    mut batches: impl Iterator<Item = Vec<(RecordKey, Record)>>,
) -> Result<(State, [Duration; 3]), StateStoreError> {
    let [mut waiting, mut filing, mut indexing, mut checking] = [Duration::ZERO; 4];
    let records = iter::from_fn(|| timed(&mut waiting, || batches.next())).flatten();
    let filed = timed(&mut filing, || State::file_records(records))?;
    let indexed = timed(&mut indexing, || filed.index())?;
    let state = timed(&mut checking, || indexed.check())?;
    Ok((state, [filing.saturating_sub(waiting), indexing, checking]))
}

/// Decodes a record. The cluster record comes first, so its feature level is checked before any record that a newer
/// release may have made unreadable.
fn decode(key: &[u8], value: &[u8], layout: RecordDecoder<'_>) -> Result<(RecordKey, Record), StateStoreError> {
    match (codec::decode_plain(key)?, layout(value)?) {
        (_, Record::Cluster(cluster)) if cluster.feature_level > FEATURE_LEVEL_MAX => {
            Err(StateStoreError::NewerRelease { level: cluster.feature_level })
        }
        record => Ok(record),
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn timed<T>(spent: &mut Duration, work: impl FnOnce() -> T) -> T {
    let (began, result) = (Instant::now(), work());
    *spent = spent.saturating_add(began.elapsed());
    result
}

pub(super) fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_in_any_phase_ends_all_and_is_reported() {
        let encode = |(key, record)| (codec::encode_plain(&key).unwrap(), super::super::value(&record).unwrap());
        let whole: Vec<KeyValue> = State::default().records().map(encode).collect();
        let load = |more: &mut dyn Iterator<Item = _>| {
            build_state("test", whole.iter().cloned().map(Ok).chain(more), &codec::decode)
        };
        assert_eq!(load(&mut iter::empty()).unwrap(), State::default());
        let unreadable = load(&mut iter::once(Err(storage::Error::Locked { dir: "data".into(), pid: None })));
        assert!(matches!(unreadable, Err(StateStoreError::Storage(_))), "{unreadable:?}");
        let garbled = load(&mut iter::repeat_with(|| Ok((vec![0], vec![0]))));
        assert!(matches!(garbled, Err(StateStoreError::Codec(_))), "{garbled:?}");
        let repeated = load(&mut whole.iter().cycle().cloned().map(Ok));
        assert!(matches!(repeated, Err(StateStoreError::Records(_))), "{repeated:?}");
    }
}
