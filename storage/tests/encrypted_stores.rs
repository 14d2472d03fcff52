//! What only the encrypted form promises: no file shows its contents, and a change is detected even if the checksums
//! were corrected. The other test files run in both forms.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use storage::encryption::{CHUNK_BYTES, DataKey, EncryptedBackup, Encryptor, KeyProblem, KeyRing};
use storage::fs::{Fs, Real, SimulatedDisk};
use storage::snapshot::{Reader, Snapshots};
use storage::{Checkpoint, Error, Log, LogRecord, LogSettings};

use crate::form::Form;
use crate::keys::{files, ring};

const SEGMENT: &str = "0000000000000001.log";
const STORED_CHUNK: usize = CHUNK_BYTES + 16;

/// The plain form is the control: it shows that the search finds each text.
#[test]
fn no_planted_text_appears_in_any_file() {
    let places = [
        "entry",
        "vote",
        "committed",
        "purged",
        "key",
        "value",
        "later-key",
        "later-value",
        "marker",
        "head",
        "name",
        "record",
        "received",
    ];
    let planted = |place: &str| Bytes::from(format!("<planted {place}>"));
    let many = |place: &str| planted(place).repeat(400);
    for form in [Form::Plain, Form::Encrypted] {
        let dir = tempfile::tempdir().unwrap();
        let data = form.data_dir(dir.path()).unwrap();
        let settings =
            LogSettings { segment_bytes: 512, reserve_bytes: 0, key: data.key().cloned(), ..LogSettings::default() };
        let log = Log::open(&data.log(), settings).unwrap();
        log.save_vote(planted("vote"), Result::unwrap);
        log.save_committed(planted("committed"));
        log.purge_to(1, planted("purged"), Result::unwrap);
        log.append((2..20).map(|index| LogRecord { index, bytes: planted("entry") }).collect(), Result::unwrap);
        log.sync().unwrap();

        // Enough records for several ranges, whose first keys are stored too.
        let mut checkpoint = Checkpoint::open_with(&data.checkpoint(), data.key()).unwrap();
        let records = (0..100_u8).map(|n| ([&[n], &planted("key")[..]].concat(), many("value")));
        checkpoint.replace(records, planted("marker")).unwrap();
        checkpoint.commit(vec![(planted("later-key").to_vec(), Some(many("later-value")))], planted("marker")).unwrap();

        // Both stay unfinished, so that their temporary files are searched.
        let snapshots = Snapshots::open(&data.snapshots()).unwrap().with_key(data.key());
        let (mut unfinished, mut incoming) = (snapshots.write(2, Bytes::new()).unwrap(), snapshots.receive().unwrap());
        incoming.restart().unwrap();
        for _ in 0..40 {
            unfinished.put(b"", &many("record")).unwrap();
            incoming.append(&many("received")).unwrap();
        }
        let mut writer = snapshots.write(1, planted("head")).unwrap();
        writer.put(&planted("name"), b"").unwrap();
        writer.finish().unwrap();

        let files = files(dir.path());
        assert_eq!(files.keys().filter(|path| path.extension().is_some_and(|it| it == "partial")).count(), 2);
        let all = String::from_utf8_lossy(&files.into_values().collect::<Vec<_>>().concat()).into_owned();
        match form {
            Form::Plain => {
                places.iter().for_each(|place| assert!(all.contains(&format!("planted {place}>")), "{place}"))
            }
            Form::Encrypted => assert!(!all.contains("planted")),
        }
    }
}

fn open_log(dir: &Path, key: Option<DataKey>) -> Result<Log, Error> {
    Log::open(dir, LogSettings { key, reserve_bytes: 0, ..LogSettings::default() })
}

/// A segment with two votes and two entries of equal size, and the places of these four records. The second entry is
/// the last record, so only its tag distinguishes a change from a torn tail.
fn segment(dir: &Path) -> (Vec<u8>, [Range<usize>; 4]) {
    let settings = LogSettings { key: Form::Encrypted.key(), reserve_bytes: 0, ..LogSettings::default() };
    let (log, mut stepper) = Log::open_stepped(std::sync::Arc::new(Real), dir, settings).unwrap();
    log.save_vote(Bytes::from("old!"), Result::unwrap);
    log.save_vote(Bytes::from("new!"), Result::unwrap);
    log.append([1, 2].map(|index| LogRecord { index, bytes: Bytes::from("same") }).into(), Result::unwrap);
    assert!(stepper.step());
    let bytes = std::fs::read(dir.join(SEGMENT)).unwrap();
    assert_eq!(bytes.len(), 6 * 64);
    (bytes, [2, 3, 4, 5].map(|at| at * 64..(at + 1) * 64))
}

/// Corrects both checksums of a record.
fn correct(bytes: &mut [u8], record: &Range<usize>) {
    let at = record.start;
    let crc = crc32fast::hash(&bytes[at + 32..record.end]);
    bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
    let crc = crc32fast::hash(&[&bytes[24..32], &(at as u64).to_le_bytes(), &bytes[at + 4..at + 32]].concat());
    bytes[at..at + 4].copy_from_slice(&crc.to_le_bytes());
}

#[test]
fn a_record_with_valid_checksums_and_an_invalid_tag_is_damage_and_never_a_torn_tail() {
    let dir = tempfile::tempdir().unwrap();
    let (intact, records) = segment(dir.path());
    let [old_vote, new_vote, first, last] = &records;
    let nonces: BTreeSet<_> = records.iter().map(|record| &intact[record.start + 32..][..12]).collect();
    assert_eq!(nonces.len(), 4);
    type Change<'a> = &'a dyn Fn(&mut [u8]);
    let changes: [(&str, &Range<usize>, Change<'_>); 8] = [
        ("nonce", last, &|bytes| bytes[last.start + 32] ^= 1),
        ("ciphertext", last, &|bytes| bytes[last.start + 44] ^= 1),
        ("tag", last, &|bytes| bytes[last.end - 1] ^= 1),
        ("an entry becomes a truncation", last, &|bytes| bytes[last.start + 12] = 4),
        ("index", first, &|bytes| bytes[first.start + 16] = 7),
        ("shortened body", last, &|bytes| bytes[last.start + 8] = 27),
        ("the body of another entry", last, &|bytes| bytes.copy_within(first.start + 32..first.end, last.start + 32)),
        ("an earlier vote again", new_vote, &|bytes| bytes.copy_within(old_vote.clone(), new_vote.start)),
    ];
    for (name, record, change) in changes {
        let mut bytes = intact.clone();
        change(&mut bytes);
        correct(&mut bytes, record);
        std::fs::write(dir.path().join(SEGMENT), &bytes).unwrap();
        let result = open_log(dir.path(), Form::Encrypted.key());
        let is_reported = |offset: &u64, what: &str| *offset == record.start as u64 && what.contains("authentication");
        assert!(
            matches!(&result, Err(Error::Corrupt { offset, what, .. }) if is_reported(offset, what)),
            "{name}: {result:?}"
        );
        assert!(std::fs::read(dir.path().join(SEGMENT)).unwrap() == bytes, "{name}");
    }

    // Without corrected checksums, the last record is a torn tail.
    std::fs::write(dir.path().join(SEGMENT), &intact[..last.end - 1]).unwrap();
    let log = open_log(dir.path(), Form::Encrypted.key()).unwrap();
    assert_eq!((log.torn_bytes(), log.last_index()), (63, Some(1)));

    // A change under an open log is found by the read.
    let mut bytes = intact.clone();
    bytes[first.start + 44] ^= 1;
    correct(&mut bytes, first);
    Real.open(&dir.path().join(SEGMENT)).unwrap().write_at(&bytes[first.clone()], first.start as u64).unwrap();
    assert!(matches!(log.read(1..2, usize::MAX), Err(Error::Corrupt { what, .. }) if what.contains("authentication")));
}

#[test]
fn a_log_is_not_changed_by_a_key_that_does_not_fit() {
    let other = || Some(DataKey::generate().unwrap());
    for (written, opened) in [(other(), None), (other(), other()), (None, other())] {
        let dir = tempfile::tempdir().unwrap();
        drop(open_log(dir.path(), written).unwrap());
        // Opening would remove both.
        std::fs::write(dir.path().join("0000000000000002.new"), "unfinished").unwrap();
        let segment = Real.open(&dir.path().join(SEGMENT)).unwrap();
        segment.write_at(b"torn", segment.len().unwrap()).unwrap();
        let before = files(dir.path());
        match open_log(dir.path(), opened.clone()) {
            Err(Error::Key { problem: KeyProblem::NoDataKey, .. }) => assert!(opened.is_none()),
            other => assert!(opened.is_some() && matches!(other, Err(Error::Corrupt { .. })), "{other:?}"),
        }
        assert_eq!(files(dir.path()), before);
    }
}

#[test]
fn a_checkpoint_or_snapshot_of_another_directory_is_never_read() {
    let other = || Some(DataKey::generate().unwrap());
    for (written, opened) in [(other(), None), (other(), other()), (None, other())] {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap().with_key(written.as_ref());
        let stored = snapshots.write(1, Bytes::new()).unwrap().finish().unwrap();
        match snapshots.with_key(opened.as_ref()).read(&stored) {
            Err(Error::Key { problem: KeyProblem::NoDataKey, .. }) => assert!(opened.is_none()),
            other => assert!(opened.is_some() && matches!(other, Err(Error::Corrupt { .. })), "{other:?}"),
        }
        let path = dir.path().join("checkpoint");
        Checkpoint::open_with(&path, written.as_ref()).unwrap().replace([], Bytes::from("marker")).unwrap();
        let mut checkpoint = Checkpoint::open_with(&path, opened.as_ref()).unwrap();
        assert!(checkpoint.load(|_| ()).unwrap().is_none() && checkpoint.discarded().is_some());
    }
}

#[test]
fn a_restarted_transfer_gets_a_new_key() {
    let dir = tempfile::tempdir().unwrap();
    let mut incoming = Form::Encrypted.snapshots(Real, dir.path()).unwrap().receive().unwrap();
    let [first, second] = [(); 2].map(|()| {
        incoming.restart().unwrap();
        incoming.append(&[0; CHUNK_BYTES + 1]).unwrap();
        files(dir.path()).pop_first().unwrap().1
    });
    assert_ne!(first[1000..1032], second[1000..1032]);
}

fn contents(length: usize) -> Vec<u8> {
    (0..=250).collect::<Vec<u8>>().repeat(length / 251 + 1)[..length].to_vec()
}

fn backup(contents: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut encryptor = Encryptor::for_backup(&ring(&[1, 2]), b"readable", b"sealing keys").unwrap();
    let (announced, mut file) = (encryptor.file_bytes(contents.len() as u64), Vec::new());
    contents.chunks(piece_bytes).for_each(|piece| encryptor.push(piece, &mut file).unwrap());
    encryptor.finish(&mut file).unwrap();
    assert_eq!(file.len() as u64, announced);
    file
}

fn decrypted(bytes: &[u8], keys: &KeyRing) -> Result<Vec<u8>, String> {
    let path = Path::new("/backup");
    let file = SimulatedDisk::new().create(path).unwrap();
    file.write_at(bytes, 0).unwrap();
    let backup = EncryptedBackup::from_file(path, file).map_err(|error| error.to_string())?.ok_or("not a backup")?;
    let unlocked = backup.unlock(keys).map_err(|error| error.to_string())?;
    assert_eq!((&unlocked.public[..], &unlocked.private[..]), (&b"readable"[..], &b"sealing keys"[..]));
    let mut contents = vec![0; unlocked.contents.len().unwrap() as usize];
    for (piece, at) in contents.chunks_mut(50_000).zip((0..).step_by(50_000)) {
        assert_eq!(unlocked.contents.read_at(piece, at).map_err(|error| error.to_string())?, piece.len());
    }
    Ok(contents)
}

#[test]
fn a_backup_of_any_length_opens_with_each_listed_key() {
    for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
        for (piece_bytes, keys) in [(999, ring(&[1])), (CHUNK_BYTES, ring(&[3, 2])), (usize::MAX, ring(&[2, 1]))] {
            let contents = contents(length);
            assert!(decrypted(&backup(&contents, piece_bytes), &keys) == Ok(contents), "{length} {piece_bytes}");
        }
    }
}

#[test]
fn a_backup_without_its_key_shows_only_its_public_part_and_the_ids() {
    let dir = tempfile::tempdir().unwrap();
    let (path, wanted) = (dir.path().join("backup"), ring(&[1, 2]).ids());
    let bytes = backup(b"customers", 100);
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("readable") && !text.contains("sealing") && !text.contains("customers"));
    std::fs::write(&path, &bytes).unwrap();
    let opened = EncryptedBackup::open(&path).unwrap().unwrap();
    assert_eq!((opened.public(), opened.key_ids()), (&b"readable"[..], wanted.clone()));
    let wrong = KeyProblem::Wrong { wanted: wanted.clone(), present: ring(&[3]).ids() };
    assert!(matches!(opened.unlock(&ring(&[3])), Err(Error::Key { problem, .. }) if problem == wrong));
    let missing = KeyProblem::Missing { wanted };
    assert!(matches!(Reader::open(&path), Err(Error::Key { problem, .. }) if problem == missing));
    std::fs::write(&path, "QUORSNP\n").unwrap();
    assert!(EncryptedBackup::open(&path).unwrap().is_none());
}

#[test]
fn swapped_repeated_missing_and_foreign_chunks_are_rejected() {
    let contents = contents(3 * CHUNK_BYTES);
    let (file, other) = (backup(&contents, 5000), backup(&contents, 5000));
    let (header, chunks) = file.split_at(file.len() - 3 * STORED_CHUNK);
    let [one, two, three] = [0, 1, 2].map(|at| &chunks[at * STORED_CHUNK..][..STORED_CHUNK]);
    let read = |parts: &[&[u8]]| decrypted(&parts.concat(), &ring(&[1]));
    assert!(read(&[header, one, two, three]) == Ok(contents));
    let changed: [&[&[u8]]; 11] = [
        &[header, two, one, three],
        &[header, one, one, three],
        &[header, one, three],
        &[header, one, two],
        &[header, one, two, &three[..16]],
        &[header, one, two, &three[..17]],
        &[header, &one[..16]],
        &[header],
        &[header, one, two, three, three],
        &[header, one, two, &other[other.len() - STORED_CHUNK..]],
        &[&other[..header.len()], one, two, three],
    ];
    for (case, parts) in changed.into_iter().enumerate() {
        assert!(read(parts).is_err_and(|error| error.contains("/backup: damaged at byte")), "case {case}");
    }
}

#[test]
fn every_byte_of_a_header_is_authenticated() {
    let (intact, keys) = (backup(b"", 1), ring(&[1]));
    let crc_at = intact.len() - 16 - 4;
    for at in 0..crc_at {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        let crc = crc32fast::hash(&bytes[..crc_at]);
        bytes[crc_at..crc_at + 4].copy_from_slice(&crc.to_le_bytes());
        assert!(decrypted(&bytes, &keys).is_err(), "byte {at}");
    }
    let mut newer = intact;
    newer[8] = 2;
    let crc = crc32fast::hash(&newer[..crc_at]);
    newer[crc_at..crc_at + 4].copy_from_slice(&crc.to_le_bytes());
    assert!(decrypted(&newer, &keys).unwrap_err().contains("format 2 is newer"));
}
