//! Measures what encryption adds to the writes and the start of a node's storage.
//!
//!     cargo run --release -p storage --example encryption_cost -- [RECORDS] [ROUNDS]
//!
//! Each round does the same work in a plain and an encrypted directory below `TMPDIR`, in alternating order. The table
//! has the median times, and the median of the rounds' ratios. Files are read from the page cache. A node also decodes
//! and indexes its records when it starts, so encryption is a smaller part of a whole start than of these reads.
#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::indexing_slicing)]

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use storage::encryption::KeyRing;
use storage::snapshot::Snapshots;
use storage::{Checkpoint, DataDir, KeyValue, Log, LogRecord, LogSettings};

const VALUE_BYTES: usize = 150;
const ENTRY_BYTES: usize = 500;
const SYNCED_APPENDS: u64 = 300;

fn main() {
    let argument = |at, default| std::env::args().nth(at).map_or(default, |text| text.parse().unwrap());
    let (records, rounds) = (argument(1, 1_000_000), argument(2, 5));
    let keys = KeyRing::parse("42".repeat(32).as_bytes()).unwrap();
    let times: Vec<_> = (0..rounds)
        .map(|round| {
            let plain_first = (round % 2 == 0).then(|| measure(None, records));
            let encrypted = measure(Some(&keys), records);
            (plain_first.unwrap_or_else(|| measure(None, records)), encrypted)
        })
        .collect();
    println!("{records} records of {VALUE_BYTES} bytes, {} log entries of {ENTRY_BYTES} bytes", records / 10);
    println!("{:<36}{:>12}{:>12}{:>8}", "", "plain", "encrypted", "ratio");
    for (row, (name, _)) in times[0].0.iter().enumerate() {
        let median = |of: fn(f64, f64) -> f64| {
            let mut values: Vec<f64> = times.iter().map(|(plain, other)| of(plain[row].1, other[row].1)).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        let (plain, encrypted) = (median(|plain, _| plain), median(|_, encrypted| encrypted));
        println!("{name:<36}{plain:>9.1} ms{encrypted:>9.1} ms{:>8.2}", median(|plain, encrypted| encrypted / plain));
    }
}

/// The milliseconds of each step.
fn measure(keys: Option<&KeyRing>, records: u64) -> Vec<(&'static str, f64)> {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open_with(dir.path(), keys).unwrap();
    let mut times = Vec::new();
    let mut timed = |name, work: &mut dyn FnMut()| {
        let began = Instant::now();
        work();
        times.push((name, began.elapsed().as_secs_f64() * 1000.0));
    };

    let open_log =
        || Log::open(&data.log(), LogSettings { key: data.key().cloned(), ..LogSettings::default() }).unwrap();
    let (log, entry) = (open_log(), Bytes::from(vec![7; ENTRY_BYTES]));
    let append = |first: u64, count: u64| {
        let entries = (first..first + count).map(|index| LogRecord { index, bytes: entry.clone() });
        let (done, wait) = std::sync::mpsc::channel();
        log.append(entries.collect(), move |result| done.send(result).unwrap());
        wait.recv().unwrap().unwrap();
    };
    timed("write: 300 entries, a sync for each", &mut || (0..SYNCED_APPENDS).for_each(|index| append(index, 1)));
    let batches = (SYNCED_APPENDS..SYNCED_APPENDS + records / 10).step_by(16);
    timed("write: the log, a sync for 16", &mut || batches.clone().for_each(|first| append(first, 16)));
    drop(log);

    let snapshots = Snapshots::open(&data.snapshots()).unwrap().with_key(data.key());
    timed("write: a snapshot", &mut || {
        let mut writer = snapshots.write(1, Bytes::new()).unwrap();
        (0..records).map(record).for_each(|(key, value)| writer.put(&key, &value).unwrap());
        writer.finish().unwrap();
    });

    let open_checkpoint = || Checkpoint::open_with(&data.checkpoint(), data.key()).unwrap();
    let mut checkpoint = open_checkpoint();
    timed("write: a whole checkpoint", &mut || checkpoint.replace((0..records).map(record), Bytes::new()).unwrap());
    timed("write: a checkpoint of 1 % changes", &mut || {
        let changes = (0..records).step_by(100).map(record).map(|(key, value)| (key, Some(value)));
        checkpoint.commit(changes.collect::<Vec<_>>(), Bytes::new()).unwrap();
    });
    drop(checkpoint);

    let mut opened = (None, None);
    timed("start: open and read the log", &mut || {
        let log = opened.0.insert(open_log());
        let mut next = 0;
        while let Some(last) = log.read(next..u64::MAX, 1 << 20).unwrap().last() {
            next = last.index + 1;
        }
    });
    timed("start: load the checkpoint", &mut || {
        let loaded = opened.1.insert(open_checkpoint()).load(|loading| loading.records.by_ref().map(black_box).count());
        assert_eq!(loaded.unwrap(), Some(records as usize));
    });
    timed("start: read the snapshot", &mut || {
        assert_eq!(snapshots.read(&snapshots.latest().unwrap().unwrap()).unwrap().verify().unwrap(), records);
    });
    times
}

fn record(number: u64) -> KeyValue {
    (format!("\x01customer-{number:09}").into_bytes(), vec![number as u8; VALUE_BYTES])
}
