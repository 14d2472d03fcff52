//! Backups.

use super::Admin;
use futures::{Stream, StreamExt, stream::BoxStream};
use pki::problem::Problem;
use proto::admin::{SaveSnapshotRequest, SnapshotPiece, snapshots_server::Snapshots};
use raft::Backup;
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Snapshots for Admin {
    type SaveStream = BoxStream<'static, Result<SnapshotPiece, Status>>;

    async fn save(&self, _: Request<SaveSnapshotRequest>) -> Result<Response<Self::SaveStream>, Status> {
        Ok(Response::new(pieces(self.led(self.registrar.backup()).await?).boxed()))
    }
}

/// Counts the bytes, so that a truncated stream ends with an error. An encrypted backup ends with its digest.
fn pieces(backup: Backup) -> impl Stream<Item = Result<SnapshotPiece, Status>> {
    let digest = backup.keys.as_ref().map(|_| Sha256::new());
    futures::stream::unfold(Some((backup, 0_u64, digest)), |sending| async move {
        let (mut backup, sent, mut digest) = sending?;
        let last = match backup.pieces.recv().await {
            Some(Ok(data)) => {
                digest.iter_mut().for_each(|digest| digest.update(&data));
                let sent = sent.saturating_add(data.len() as u64);
                let piece = SnapshotPiece { data: data.to_vec(), ..SnapshotPiece::default() };
                return Some((Ok(piece), Some((backup, sent, digest))));
            }
            Some(Err(error)) => Err(Problem::from(error)),
            None if sent != backup.bytes => Err(Problem::internal(format!(
                "the snapshot has {sent} bytes instead of {}: it is unusable",
                backup.bytes
            ))),
            None => Ok(SnapshotPiece { data: Vec::new(), encrypted_sha256: digest?.finalize().to_vec() }),
        };
        Some((last.map_err(Status::from), None))
    })
}
