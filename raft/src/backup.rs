//! Backups: a snapshot file that includes every acknowledged write, streamed in chunks.

use crate::{
    codec::{self, form::LogPositionForm},
    handle::{Backup, ReadError},
    node::Node,
    state_store::StateStoreError,
};
use bytes::Bytes;
use machine::Wall;
use std::{fs::File, io::Read, path::Path, sync::Arc};
use storage::snapshot::Reader;
use tokio::sync::mpsc;

/// Size of one chunk.
const PIECE_BYTES: usize = 256 * 1024;

/// Number of chunks read ahead of the receiver.
const PIECES_AHEAD: usize = 4;

type Pieces = mpsc::Sender<Result<Bytes, ReadError>>;

impl Backup {
    /// The time, log index and cluster id in the head of a backup file, if that can be read. The rest is not verified.
    #[must_use]
    pub fn head(file: &Path) -> Option<(Wall, u64, [u8; 16])> {
        let place: LogPositionForm = codec::decode(Reader::open(file).ok()?.head()).ok()?;
        Some((place.at.wall, place.last.map_or(0, |last| last.index), place.cluster))
    }
}

impl Node {
    /// See [`crate::Handle::snapshot`].
    pub(crate) async fn snapshot(&self) -> Result<Backup, ReadError> {
        self.read().await?;
        let (state_store, applied) = (Arc::clone(&self.state_store), self.applied());
        // Open the file immediately: a newer snapshot unlinks it, but an open handle stays readable.
        let write = move || -> Result<_, StateStoreError> {
            let held = state_store.snapshot(&applied)?;
            let file = File::open(&held.stored.path).map_err(|error| StateStoreError::Gone(error.to_string()))?;
            Ok((held, file))
        };
        let (held, file) = match tokio::task::spawn_blocking(write).await {
            Ok(Ok(written)) => written,
            Ok(Err(error)) => return Err(ReadError::Snapshot(error.to_string())),
            Err(error) => return Err(ReadError::Snapshot(error.to_string())),
        };
        let (send, pieces) = mpsc::channel(PIECES_AHEAD);
        // This task ends at the end of the file, or when the receiver is dropped.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = read(file, &send) {
                // Tells the receiver, if it is still there, that the backup cannot be used.
                let _: Result<_, _> = send.blocking_send(Err(ReadError::Snapshot(error.to_string())));
            }
        });
        let index = held.place.last.map_or(0, |last| last.index);
        Ok(Backup { index, revision: held.place.revision, at: held.place.at, bytes: held.stored.bytes, pieces })
    }
}

fn read(mut file: File, send: &Pieces) -> std::io::Result<()> {
    loop {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        if file.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece)? == 0 {
            return Ok(());
        }
        if send.blocking_send(Ok(Bytes::from(piece))).is_err() {
            return Ok(());
        }
    }
}
