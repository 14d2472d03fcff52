//! Files from earlier releases still open with the same contents. `frozen/1` is a plain directory and `frozen/2` an
//! encrypted one, each from when its format was introduced.
//!
//! A release that changes a format adds a folder and a test, and leaves these alone.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail by panicking")]

use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;

use bytes::Bytes;
use storage::encryption::{CHUNK_BYTES, EncryptedBackup, Encryptor, KeyRing};
use storage::fs::{Fs, Real};
use storage::snapshot::{Reader, Snapshots};
use storage::{DataDir, Error, KeyValue, Log, LogRecord, LogSettings};

use crate::form::{Form, KEY_FILE, in_both_forms};

fn frozen(form: Form) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frozen").join(if form == Form::Plain { "1" } else { "2" })
}

/// A writable copy of the frozen files.
fn thawed(form: Form) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for part in ["", "log", "snapshots"] {
        std::fs::create_dir_all(dir.path().join(part)).unwrap();
        for name in Real.list(&frozen(form).join(part)).unwrap() {
            std::fs::copy(frozen(form).join(part).join(&name), dir.path().join(part).join(&name)).unwrap();
        }
    }
    dir
}

fn settings(data: &DataDir) -> LogSettings {
    LogSettings { segment_bytes: 2048, key: data.key().cloned(), ..LogSettings::default() }
}

fn record(index: u64) -> LogRecord {
    LogRecord { index, bytes: Bytes::from(format!("entry {index} {}", "é".repeat(index as usize % 30))) }
}

fn records() -> Vec<KeyValue> {
    (0..200u32).map(|n| (format!("key {n}").into_bytes(), vec![n as u8; n as usize * 3])).collect()
}

fn asked(call: impl FnOnce(Box<dyn FnOnce(Result<(), Error>) + Send>)) {
    let (done, wait) = channel();
    call(Box::new(move |result| done.send(result).unwrap()));
    wait.recv().unwrap().unwrap();
}

fn the_log_of_format_1_reads_the_same_and_accepts_appends(form: Form) {
    let dir = thawed(form);
    let data = form.data_dir(dir.path()).unwrap();
    let log = Log::open(&data.log(), settings(&data)).unwrap();
    assert_eq!(log.torn_bytes(), 21);
    assert_eq!(log.vote(), Some(Bytes::from_static(b"the second vote")));
    assert_eq!(log.committed(), Some(Bytes::from_static(b"committed")));
    assert_eq!(log.purged(), Some((40, Bytes::from_static(b"purged to 40"))));
    assert_eq!(log.read(0..1000, usize::MAX).unwrap(), (41..=120).map(record).collect::<Vec<_>>());
    asked(|done| log.append((121..140).map(record).collect(), done));
    drop(log);
    let log = Log::open(&data.log(), settings(&data)).unwrap();
    assert_eq!((log.torn_bytes(), log.first_index(), log.last_index()), (0, Some(41), Some(139)));
}

fn the_snapshot_of_format_1_reads_the_same(form: Form) {
    let dir = thawed(form);
    let data = form.data_dir(dir.path()).unwrap();
    let snapshots = Snapshots::open(&data.snapshots()).unwrap().with_key(data.key());
    let stored = snapshots.latest().unwrap().unwrap();
    assert_eq!(stored.index, 40);
    let reader = snapshots.read(&stored).unwrap();
    assert_eq!(&reader.head()[..], b"head");
    assert_eq!(reader.collect::<Result<Vec<_>, _>>().unwrap(), records());
}

/// Snapshots contain nothing random, so today's output must match the frozen file byte for byte.
#[test]
fn a_snapshot_of_format_1_is_still_written_byte_for_byte() {
    let dir = tempfile::tempdir().unwrap();
    let stored = write_snapshot(&DataDir::open(dir.path()).unwrap());
    let frozen = frozen(Form::Plain).join("snapshots").join(stored.file_name().unwrap());
    assert!(std::fs::read(stored).unwrap() == std::fs::read(frozen).unwrap());
}

#[test]
fn the_encrypted_backup_and_small_file_read_the_same() {
    let dir = frozen(Form::Encrypted);
    let keys = KeyRing::parse(KEY_FILE.as_bytes()).unwrap();
    let backup = EncryptedBackup::open(&dir.join("backup")).unwrap().unwrap().unlock(&keys).unwrap();
    assert_eq!((&backup.public[..], &backup.private[..]), (&b"public"[..], &b"private"[..]));
    // Two chunks, whose nonces differ in both the number and the flag.
    let mut contents = vec![0; CHUNK_BYTES + 1];
    backup.contents.read_at(&mut contents, 0).unwrap();
    assert!(contents == [7; CHUNK_BYTES + 1] && backup.contents.len().unwrap() == contents.len() as u64);
    let key = storage::layout::data_key(&dir, Some(&keys)).unwrap().unwrap();
    assert_eq!(*key.unseal("small", &dir, &std::fs::read(dir.join("small")).unwrap()).unwrap(), b"contents");
}

fn write_snapshot(data: &DataDir) -> PathBuf {
    let mut writer = Snapshots::open(&data.snapshots())
        .unwrap()
        .with_key(data.key())
        .write(40, Bytes::from_static(b"head"))
        .unwrap();
    for (key, value) in records() {
        writer.put(&key, &value).unwrap();
    }
    let stored = writer.finish().unwrap();
    assert_eq!(Reader::open_with(&stored.path, data.key()).unwrap().verify().unwrap(), 200);
    stored.path
}

/// Creates the frozen files of a new format. Never run it again for an old format.
#[test]
#[ignore = "by-hand: makes files to be committed"]
fn freeze() {
    let dir = PathBuf::from(std::env::var("QUORATE_FREEZE_TO").unwrap());
    let data = Form::Encrypted.data_dir(&dir).unwrap();
    let log = Log::open(&data.log(), settings(&data)).unwrap();
    asked(|done| log.save_vote(Bytes::from_static(b"the first vote"), done));
    asked(|done| log.append((1..=100).map(record).collect(), done));
    asked(|done| log.save_vote(Bytes::from_static(b"the second vote"), done));
    asked(|done| {
        log.append((101..=110).map(|index| LogRecord { index, bytes: Bytes::from_static(b"x") }).collect(), done)
    });
    asked(|done| log.truncate_from(101, done));
    asked(|done| log.purge_to(40, Bytes::from_static(b"purged to 40"), done));
    log.save_committed(Bytes::from_static(b"committed"));
    asked(|done| log.append((101..=120).map(record).collect(), done));
    drop(log);
    // A torn tail, as left by a crash.
    let newest = std::fs::read_dir(data.log()).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes.extend_from_slice(b"torn by a power cut..");
    std::fs::write(newest, bytes).unwrap();
    write_snapshot(&data);
    std::fs::write(dir.join("small"), data.key().unwrap().seal("small", b"contents").unwrap()).unwrap();
    let keys = KeyRing::parse(KEY_FILE.as_bytes()).unwrap();
    let (mut encryptor, mut backup) = (Encryptor::for_backup(&keys, b"public", b"private").unwrap(), Vec::new());
    encryptor.push(&[7; CHUNK_BYTES + 1], &mut backup).unwrap();
    encryptor.finish(&mut backup).unwrap();
    std::fs::write(dir.join("backup"), backup).unwrap();
    std::fs::remove_file(dir.join("LOCK")).unwrap();
}

in_both_forms!(the_log_of_format_1_reads_the_same_and_accepts_appends, the_snapshot_of_format_1_reads_the_same,);
