//! Backups: a snapshot file that includes every acknowledged write, streamed in chunks. A node whose data is encrypted
//! encrypts its backups too, for the keys of its key file. `docs/internals/encryption.md` has their layout.

use crate::{
    codec::{self, form::LogPositionForm},
    handle::{Backup, ReadError},
    node::Node,
    state_store::StateStoreError,
};
use bytes::Bytes;
use machine::{
    Name, Record, RecordKey, Registry, Wall,
    lineage::{HistoryId, LINEAGE_NOTE, Lineage},
};
use std::{fmt::Display, io, path::Path, sync::Arc};
use storage::{
    encryption::{EncryptedBackup, EncryptionKeyId, Encryptor, KeyRing},
    fs::File,
    snapshot::Reader,
};
use tokio::sync::mpsc;
use zeroize::Zeroizing;

/// Size of one chunk.
const PIECE_BYTES: usize = 256 * 1024;

/// Number of chunks read ahead of the receiver.
const PIECES_AHEAD: usize = 4;

/// The first byte of a [`BackupLabel`]. It also stands for the layout of the backup's private part.
const LABEL_FORMAT: u8 = 1;

type Pieces = mpsc::Sender<Result<Bytes, ReadError>>;

/// A backup file of either form, ready to be read.
pub(crate) struct OpenBackup {
    pub(crate) reader: Reader,
    /// The size of the file.
    pub(crate) bytes: u64,
    /// Empty for a plain backup, as `private` is.
    pub(crate) key_ids: Vec<EncryptionKeyId>,
    pub(crate) private: Zeroizing<Vec<u8>>,
}

/// The readable part of an encrypted backup, by which a restore chooses one.
struct BackupLabel {
    cluster: [u8; 16],
    history: HistoryId,
    at: Wall,
    index: u64,
}

impl Backup {
    /// The time, log index and history of a backup file, if those can be read. It builds no state, needs no key, and
    /// does not verify the whole file.
    #[must_use]
    pub fn head(file: &Path) -> Option<(Wall, u64, HistoryId)> {
        if let Some(encrypted) = EncryptedBackup::open(file).ok()? {
            return BackupLabel::read(encrypted.public()).map(|label| (label.at, label.index, label.history));
        }
        let reader = Reader::open(file).ok()?;
        let place: LogPositionForm = codec::decode(reader.head()).ok()?;
        let wanted = codec::encode_plain(&RecordKey::Note(Name::new(LINEAGE_NOTE).ok()?)).ok()?;
        let mut history = place.cluster;
        for record in reader {
            let (key, value) = record.ok()?;
            // The first byte is the kind of record, and kinds are in order. The usage records come later.
            if key.first() > wanted.first() {
                break;
            }
            if *key == *wanted
                && let Record::Note(note) = codec::decode(&value).ok()?
            {
                history = Lineage::read(&note).history(place.cluster);
            }
        }
        Some((place.at.wall, place.last.map_or(0, |last| last.index), history))
    }
}

impl Node {
    /// See [`crate::Handle::snapshot`].
    pub(crate) async fn snapshot(
        &self,
        private: impl FnOnce(&Registry) -> Zeroizing<Vec<u8>>,
    ) -> Result<Backup, ReadError> {
        self.read().await?;
        let (state_store, applied) = (Arc::clone(&self.state_store), self.applied());
        // Open the file immediately: a newer snapshot unlinks it, but an open handle stays readable.
        let write = move || -> Result<_, StateStoreError> {
            let held = state_store.snapshot(&applied)?;
            let file = state_store.file(&held)?;
            Ok((held, file, applied))
        };
        let (held, file, applied) = tokio::task::spawn_blocking(write).await.map_err(failed)?.map_err(failed)?;
        let (index, at, registry) =
            (held.place.last.map_or(0, |last| last.index), held.place.at, &applied.state.registry);
        let keys = self.state_store.cipher.backup_keys();
        let encryptor = keys.as_ref().map(|keys| {
            let label = BackupLabel { cluster: registry.cluster, history: registry.history_id(), at: at.wall, index };
            Encryptor::for_backup(keys, &label.bytes(), &private(registry))
        });
        let encryptor = encryptor.transpose().map_err(failed)?;
        let bytes = encryptor.as_ref().map_or(held.stored.bytes, |encryptor| encryptor.file_bytes(held.stored.bytes));
        let (send, pieces) = mpsc::channel(PIECES_AHEAD);
        // This task ends at the end of the file, or when the receiver is dropped.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = stream(&*file, encryptor, &send) {
                // Tells the receiver, if it is still there, that the backup cannot be used.
                let _: Result<_, _> = send.blocking_send(Err(failed(error)));
            }
        });
        Ok(Backup { index, revision: held.place.revision, at, bytes, keys, pieces })
    }
}

impl OpenBackup {
    /// Fails with [`storage::Error::Key`] if the backup is encrypted, and none of `keys` decrypts it.
    pub(crate) fn open(path: &Path, keys: Option<&KeyRing>) -> Result<Self, storage::Error> {
        let Some((encrypted, keys)) = EncryptedBackup::open(path)?.zip(keys) else {
            let reader = Reader::open(path)?;
            return Ok(Self {
                bytes: reader.file_bytes()?,
                reader,
                key_ids: Vec::new(),
                private: Zeroizing::default(),
            });
        };
        let key_ids = encrypted.key_ids();
        let unlocked = encrypted.unlock(keys)?;
        if let Some(&format) = unlocked.public.first().filter(|format| **format != LABEL_FORMAT) {
            let (found, supported) = (format.into(), LABEL_FORMAT.into());
            return Err(storage::Error::Newer { file: path.to_owned(), found, supported });
        }
        let unreadable = |error| storage::Error::Io { file: path.to_owned(), action: "read", source: Arc::new(error) };
        let bytes = path.metadata().map_err(unreadable)?.len();
        Ok(Self { reader: Reader::from_file(path, unlocked.contents)?, bytes, key_ids, private: unlocked.private })
    }
}

impl BackupLabel {
    fn bytes(&self) -> Vec<u8> {
        [&[LABEL_FORMAT][..], &self.cluster, &self.history, &self.at.0.to_le_bytes(), &self.index.to_le_bytes()]
            .concat()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (cluster, rest) = bytes.strip_prefix(&[LABEL_FORMAT])?.split_first_chunk()?;
        let (history, rest) = rest.split_first_chunk()?;
        let (at, index) = rest.split_first_chunk()?;
        let (at, index) = (Wall(u64::from_le_bytes(*at)), u64::from_le_bytes(index.try_into().ok()?));
        Some(Self { cluster: *cluster, history: *history, at, index })
    }
}

fn stream(file: &dyn File, mut encryptor: Option<Encryptor>, send: &Pieces) -> io::Result<()> {
    let mut offset = 0;
    loop {
        let mut piece = vec![0; PIECE_BYTES];
        let length = file.read_at(&mut piece, offset)?;
        piece.truncate(length);
        offset += length as u64;
        let is_last = length < PIECE_BYTES;
        if let Some(encryptor) = &mut encryptor {
            let contents = std::mem::take(&mut piece);
            encryptor.push(&contents, &mut piece).map_err(io::Error::other)?;
        }
        if let Some(encryptor) = encryptor.take_if(|_| is_last) {
            encryptor.finish(&mut piece).map_err(io::Error::other)?;
        }
        let is_dropped = !piece.is_empty() && send.blocking_send(Ok(Bytes::from(piece))).is_err();
        if is_last || is_dropped {
            return Ok(());
        }
    }
}

fn failed(error: impl Display) -> ReadError {
    ReadError::Snapshot(error.to_string())
}
