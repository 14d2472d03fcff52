//! Snapshot files: written records read back, and a corrupted, truncated or unfinished file is never accepted.

#![expect(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

use std::path::Path;

use bytes::Bytes;
use proptest::prelude::*;
use storage::fs::{Fs, Loss, Real, SimulatedDisk};
use storage::snapshot::{Reader, Snapshots, Stored};
use storage::{Error, KeyValue};

use crate::form::{Form, in_both_forms};

fn records(count: u32) -> Vec<KeyValue> {
    (0..count).map(|n| (format!("key {n:06}").into_bytes(), vec![n as u8; n as usize % 300])).collect()
}

fn write(snapshots: &Snapshots, index: u64, records: &[KeyValue]) -> Result<Stored, Error> {
    let mut writer = snapshots.write(index, Bytes::from(format!("head {index}")))?;
    for (key, value) in records {
        writer.put(key, value)?;
    }
    writer.finish()
}

/// The bytes that a leader sends.
fn sent_bytes(snapshots: &Snapshots, stored: &Stored) -> Vec<u8> {
    let mut bytes = vec![0; stored.bytes as usize + 1];
    let read = snapshots.file(stored).unwrap().read_at(&mut bytes, 0).unwrap();
    bytes.truncate(read);
    bytes
}

fn read(reader: Reader) -> Result<Vec<KeyValue>, Error> {
    reader.collect()
}

fn written_records_read_back(form: Form) {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = form.snapshots(Real, dir.path()).unwrap();
    assert_eq!(snapshots.latest().unwrap(), None);
    for count in [0, 1, 5000] {
        let stored = write(&snapshots, u64::from(count), &records(count)).unwrap();
        assert_eq!(stored.bytes, sent_bytes(&snapshots, &stored).len() as u64);
        assert_eq!(stored.bytes == stored.path.metadata().unwrap().len(), form == Form::Plain);
        assert_eq!(snapshots.latest().unwrap(), Some(stored.clone()));
        let reader = snapshots.read(&stored).unwrap();
        assert_eq!((reader.index(), &reader.head()[..]), (u64::from(count), format!("head {count}").as_bytes()));
        assert_eq!(read(reader).unwrap(), records(count));
        assert_eq!(Reader::open_with(&stored.path, form.key().as_ref()).unwrap().verify().unwrap(), u64::from(count));
    }
}

fn a_record_larger_than_a_block_is_fine(form: Form) {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = form.snapshots(Real, dir.path()).unwrap();
    let large = vec![(b"large".to_vec(), vec![1; 3_000_000]), (Vec::new(), Vec::new())];
    let stored = write(&snapshots, 1, &large).unwrap();
    assert_eq!(read(snapshots.read(&stored).unwrap()).unwrap(), large);
}

fn flipped_bytes_are_reported_with_offsets_and_truncation_is_detected(form: Form) {
    let disk = SimulatedDisk::new();
    let snapshots = form.snapshots(disk.clone(), Path::new("/s")).unwrap();
    let on_disk = |stored: Stored| Stored { bytes: disk.open(&stored.path).unwrap().len().unwrap(), ..stored };
    let small = on_disk(write(&snapshots, 1, &records(40)).unwrap());
    for offset in 0..small.bytes {
        disk.damage(&small.path, offset, 0x40).unwrap();
        match snapshots.read(&small).and_then(Reader::verify) {
            Err(Error::Corrupt { file, offset: at, .. }) => {
                assert!(file == small.path && at <= offset, "{at} {offset}")
            }
            other => panic!("byte {offset}: {other:?}"),
        }
        disk.damage(&small.path, offset, 0x40).unwrap();
    }
    // With several blocks, the reported offset is that of the corrupted block.
    let large = on_disk(write(&snapshots, 2, &records(5000)).unwrap());
    for offset in [0, 10, 40, 200_000, 400_000, 600_000, large.bytes - 21, large.bytes - 20, large.bytes - 1] {
        disk.damage(&large.path, offset, 1).unwrap();
        match snapshots.read(&large).and_then(Reader::verify) {
            Err(Error::Corrupt { offset: at, .. }) => assert!(at <= offset && offset - at < 140_000, "{at} {offset}"),
            other => panic!("byte {offset}: {other:?}"),
        }
        disk.damage(&large.path, offset, 1).unwrap();
    }
    for length in (0..small.bytes).rev() {
        disk.open(&small.path).unwrap().truncate(length).unwrap();
        let result = snapshots.read(&small).and_then(Reader::verify);
        assert!(matches!(result, Err(Error::Corrupt { .. })), "{length}: {result:?}");
    }
    let end = disk.open(&large.path).unwrap();
    end.write_at(&[0], large.bytes).unwrap();
    let result = snapshots.read(&large).and_then(Reader::verify);
    // An encrypted file is verified chunk by chunk.
    let earliest = large.bytes - if form == Form::Plain { 0 } else { 66_000 };
    assert!(
        matches!(result, Err(Error::Corrupt { offset, .. }) if (earliest..=large.bytes).contains(&offset)),
        "{result:?}"
    );
}

fn old_snapshots_are_listed_and_removed(form: Form) {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = form.snapshots(Real, dir.path()).unwrap();
    for index in [7, 100, 20] {
        write(&snapshots, index, &records(3)).unwrap();
    }
    let indexes = |list: Vec<Stored>| list.into_iter().map(|stored| stored.index).collect::<Vec<_>>();
    assert_eq!(indexes(snapshots.list().unwrap()), [7, 20, 100]);
    let open = snapshots.read(&snapshots.list().unwrap()[0]).unwrap();
    assert_eq!(snapshots.remove_older_than(100).unwrap(), 2);
    assert_eq!(indexes(snapshots.list().unwrap()), [100]);
    assert_eq!(open.verify().unwrap(), 3);
}

fn unfinished_snapshots_are_deleted(form: Form) {
    let dir = tempfile::tempdir().unwrap();
    let snapshots = form.snapshots(Real, dir.path()).unwrap();
    let count = || std::fs::read_dir(dir.path()).unwrap().count();
    let mut writer = snapshots.write(5, Bytes::new()).unwrap();
    writer.put(b"key", b"value").unwrap();
    assert_eq!((count(), snapshots.latest().unwrap()), (1, None));
    drop(writer);
    assert_eq!(count(), 0);
    // A partial file, as left by a crash.
    std::fs::write(dir.path().join("0.partial"), b"QUOR").unwrap();
    form.snapshots(Real, dir.path()).unwrap();
    assert_eq!(count(), 0);
}

fn a_received_snapshot_is_verified_before_it_is_stored(form: Form) {
    let from = tempfile::tempdir().unwrap();
    let sent = write(&Form::Plain.snapshots(Real, from.path()).unwrap(), 9, &records(2000)).unwrap();
    let bytes = std::fs::read(&sent.path).unwrap();
    let to = tempfile::tempdir().unwrap();
    let snapshots = form.snapshots(Real, to.path()).unwrap();

    let mut damaged = bytes.clone();
    damaged[bytes.len() / 2] ^= 1;
    let mut incoming = snapshots.receive().unwrap();
    incoming.append(&damaged).unwrap();
    assert!(matches!(incoming.finish(), Err(Error::Corrupt { .. })));
    assert_eq!(std::fs::read_dir(to.path()).unwrap().count(), 0);

    let mut incoming = snapshots.receive().unwrap();
    incoming.append(b"an earlier attempt").unwrap();
    incoming.restart().unwrap();
    for piece in bytes.chunks(1000) {
        incoming.append(piece).unwrap();
    }
    assert_eq!(incoming.received(), sent.bytes);
    let stored = incoming.finish().unwrap();
    assert_eq!((stored.index, sent_bytes(&snapshots, &stored)), (9, bytes));
}

#[test]
fn a_newer_format_is_rejected_with_its_version() {
    let dir = tempfile::tempdir().unwrap();
    let stored = write(&Form::Plain.snapshots(Real, dir.path()).unwrap(), 1, &[]).unwrap();
    let mut bytes = std::fs::read(&stored.path).unwrap();
    let header = bytes.len() - 20;
    bytes[8] = 2;
    let crc = crc32fast::hash(&bytes[..header - 4]);
    bytes[header - 4..header].copy_from_slice(&crc.to_le_bytes());
    std::fs::write(&stored.path, bytes).unwrap();
    let error = Reader::open(&stored.path).unwrap_err();
    assert!(matches!(error, Error::Newer { found: 2, .. }), "{error}");
}

fn a_full_disk_is_reported_and_keeps_the_previous_snapshot(form: Form) {
    let disk = SimulatedDisk::new();
    let snapshots = form.snapshots(disk.clone(), Path::new("/s")).unwrap();
    let stored = write(&snapshots, 1, &records(100)).unwrap();
    disk.limit(Some(disk.used() + 1000));
    let error = write(&snapshots, 2, &records(100)).unwrap_err();
    assert!(error.is_full(), "{error}");
    assert_eq!(disk.used(), disk.open(&stored.path).unwrap().len().unwrap());
    assert_eq!(snapshots.list().unwrap(), [stored]);
}

/// Whenever the power fails, every file named as a snapshot is complete, and finished snapshots survive.
fn a_power_cut_leaves_whole_snapshots_only(form: Form) {
    let config = ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |(steps in 0u64..40, seed in any::<u64>())| {
        let disk = SimulatedDisk::new();
        let dir = Path::new("/s");
        let snapshots = form.snapshots(disk.clone(), dir).unwrap();
        disk.power_ends_after(steps);
        let mut finished = Vec::new();
        for index in 1..5 {
            match write(&snapshots, index, &records(700)) {
                Ok(stored) => finished.push(stored),
                Err(_) => break,
            }
        }
        let loss = if seed % 4 == 0 { Loss::All } else { Loss::Some(seed) };
        let snapshots = form.snapshots(disk.power_cut(loss), dir).unwrap();
        let found = snapshots.list().unwrap();
        for stored in &finished {
            prop_assert!(found.contains(stored));
        }
        for stored in found {
            prop_assert_eq!(read(snapshots.read(&stored).unwrap()).unwrap(), records(700));
        }
    });
}

fn a_snapshot_that_a_restart_finds_survives_a_power_cut(form: Form) {
    let (dir, mut unsynced) = (Path::new("/s"), 0);
    for steps in 0..40 {
        let disk = SimulatedDisk::new();
        let snapshots = form.snapshots(disk.clone(), dir).unwrap();
        disk.sync_fails_after(steps);
        let has_failed = write(&snapshots, 1, &records(700)).is_err();
        let restarted = disk.killed();
        let found = form.snapshots(restarted.clone(), dir).unwrap().list().unwrap();
        unsynced += usize::from(has_failed && !found.is_empty());
        assert_eq!(form.snapshots(restarted.power_cut(Loss::All), dir).unwrap().list().unwrap(), found, "{steps}");
    }
    assert!(unsynced > 0);
}

in_both_forms!(
    a_snapshot_that_a_restart_finds_survives_a_power_cut,
    written_records_read_back,
    a_record_larger_than_a_block_is_fine,
    flipped_bytes_are_reported_with_offsets_and_truncation_is_detected,
    old_snapshots_are_listed_and_removed,
    unfinished_snapshots_are_deleted,
    a_received_snapshot_is_verified_before_it_is_stored,
    a_full_disk_is_reported_and_keeps_the_previous_snapshot,
    a_power_cut_leaves_whole_snapshots_only,
);
