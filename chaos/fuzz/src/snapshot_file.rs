//! Raw snapshot files. Whatever lengths and counts a file claims, it is either read to the end or rejected. Optionally
//! the checksums are fixed first, to reach the code behind them.

use crate::pieces::choice;
use std::{path::Path, sync::Arc};
use storage::{
    encryption::{DataKey, EncryptedBackup, Encryptor, KeyRing},
    fs::{Fs, SimulatedDisk},
    snapshot::{Reader, Snapshots},
};

/// Reads the file from disk and receives it as if from a peer. Both must accept it, or both must reject it. The
/// second bit of the first byte makes the receiver encrypted, and also runs [`encrypted`].
pub fn run(bytes: &[u8]) {
    let (how, bytes) = choice(bytes);
    let mut bytes = bytes.to_vec();
    if how & 1 == 1 {
        put_right(&mut bytes);
    }
    let fs = SimulatedDisk::new();
    let path = Path::new("/there.snapshot");
    let file = fs.create(path).expect("a file");
    file.write_at(&bytes, 0).expect("bytes");
    let read = Reader::open_on(&fs, path).and_then(Reader::verify);
    let records = Reader::open_on(&fs, path).map(|reader| reader.filter_map(Result::ok).count() as u64);
    if let Ok(verified) = &read {
        assert_eq!(records.ok(), Some(*verified), "what was verified is what is read");
    }
    let snapshots = Snapshots::open_on(Arc::new(fs), Path::new("/snapshots")).expect("a folder");
    let key = (how & 2 == 2).then(|| DataKey::from_bytes(&[7; 32]));
    let snapshots = snapshots.with_key(key.as_ref());
    if let Some(key) = &key {
        encrypted(key, &bytes);
    }
    let mut incoming = snapshots.receive().expect("room");
    for piece in bytes.chunks(64 * (usize::from(how) + 1)) {
        incoming.append(piece).expect("bytes");
    }
    let stored = incoming.finish();
    assert_eq!(stored.is_ok(), read.is_ok(), "{stored:?}, {read:?}");
    if let Ok(stored) = stored {
        assert_eq!(snapshots.list().expect("a folder"), [stored]);
    }
}

/// Writes the bytes over the header of an encrypted backup, after the magic, and reads them as a small file. Nothing
/// that was changed may be accepted.
fn encrypted(key: &DataKey, bytes: &[u8]) {
    const MAGIC: usize = 8;
    let path = Path::new("/backup");
    assert!(key.unseal("name", path, &[b"QUOREFL\n", bytes].concat()).is_err());
    let keys = KeyRing::parse(&[b'7'; 64]).expect("a key");
    let mut intact = Vec::new();
    Encryptor::for_backup(&keys, b"public", b"private").and_then(|it| it.finish(&mut intact)).expect("a backup");
    let file = SimulatedDisk::new().create(path).expect("a file");
    file.write_at(&intact, 0).and_then(|()| file.write_at(bytes, MAGIC as u64)).expect("bytes");
    let is_accepted = EncryptedBackup::from_file(path, file).ok().flatten().is_some_and(|it| it.unlock(&keys).is_ok());
    assert_eq!(is_accepted, intact.get(MAGIC..).is_some_and(|rest| rest.starts_with(bytes)));
}

/// Fixes the checksums, following the format in `storage/src/snapshot.rs`.
fn put_right(bytes: &mut [u8]) {
    const HEADER: usize = 24;
    let Some(head) = number(bytes, 12) else { return };
    let Some(mut at) = HEADER.checked_add(head).filter(|end| *end <= bytes.len()) else { return };
    let crc = crc32fast::hash(bytes.get(..at).unwrap_or_default());
    put(bytes, at, crc);
    at += 4;
    while let Some(length) = number(bytes, at) {
        if length == 0 {
            let whole = crc32fast::hash(bytes.get(..at).unwrap_or_default());
            put(bytes, at + 12, whole);
            let trailer = bytes.get(at..at + 16).map(crc32fast::hash).unwrap_or_default();
            put(bytes, at + 16, trailer);
            return;
        }
        let Some(end) = at.checked_add(12 + length).filter(|end| *end <= bytes.len()) else { return };
        let mut crc = crc32fast::Hasher::new();
        crc.update(&(at as u64).to_le_bytes());
        crc.update(bytes.get(at..at + 8).unwrap_or_default());
        crc.update(bytes.get(at + 12..end).unwrap_or_default());
        put(bytes, at + 8, crc.finalize());
        at = end;
    }
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

fn put(bytes: &mut [u8], at: usize, crc: u32) {
    if let Some(place) = bytes.get_mut(at..at + 4) {
        place.copy_from_slice(&crc.to_le_bytes());
    }
}
