//! The file `isolation` in the data directory: what this node has served without the cluster and not reported yet, and
//! whether it was removed. It is one checksummed record, replaced atomically, and exists only while it has content.

use allowances::outage::{LocalBooking, SavedLocalUse};
use machine::{Name, RequestId, Wall, isolation::LocalUse, member::NodeId};
use pki::{PkiError, private_files::PrivateFiles};
use serde::{Deserialize, Serialize};
use std::{io, mem};

const FILE: &str = "isolation";

/// The layouts of the file. A changed layout is a new variant.
#[derive(Serialize, Deserialize)]
enum JournalLayout {
    First(IsolationJournal),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IsolationJournal {
    cluster: [u8; 16],
    node: NodeId,
    /// A leader has said that the node is not a member. Its log may end before the removal.
    pub(super) is_removed: bool,
    /// Oldest first.
    pub(super) periods: Vec<OrderedPeriod>,
    quotas: Vec<LocalUse>,
    rate_limits: Vec<Name>,
    booking: Option<(RequestId, Vec<LocalUse>)>,
}

/// A period of `quorate serve-isolated` that the audit log does not have yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OrderedPeriod {
    pub(super) began: Wall,
    pub(super) ends: Wall,
    pub(super) is_open: bool,
    /// The id under which it may have been reported.
    pub(super) request: Option<RequestId>,
}

impl IsolationJournal {
    /// Reads the file. One that an earlier node left in this directory counts as empty.
    pub(super) fn read(files: &PrivateFiles, cluster: [u8; 16], node: NodeId) -> Result<Self, PkiError> {
        let empty = Self { cluster, node, ..Self::default() };
        let damaged = |what: String| PkiError::Damaged {
            file: files.folder().join(FILE),
            what: format!("{what}; delete it to start: usage from the node's isolation then stays unreported"),
        };
        let bytes = match files.read(FILE) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(empty),
            Err(PkiError::Damaged { what, .. }) => return Err(damaged(what)),
            Err(error) => return Err(error),
        };
        let JournalLayout::First(read) = raft::codec::decode(&bytes).map_err(|error| damaged(error.to_string()))?;
        Ok(if (read.cluster, read.node) == (cluster, node) { read } else { empty })
    }

    pub(super) fn write(self, files: &PrivateFiles) -> Result<(), PkiError> {
        if self == (Self { cluster: self.cluster, node: self.node, ..Self::default() }) {
            return files.remove(FILE);
        }
        match raft::codec::encode(&JournalLayout::First(self)) {
            Ok(bytes) => files.write(FILE, &bytes),
            Err(error) => Err(PkiError::File { file: files.folder().join(FILE), source: io::Error::other(error) }),
        }
    }

    pub(super) fn open_period(&mut self) -> Option<&mut OrderedPeriod> {
        self.periods.last_mut().filter(|period| period.is_open)
    }

    pub(super) fn take_use(&mut self) -> SavedLocalUse {
        let booking = self.booking.take().map(|(request, uses)| LocalBooking { request, uses });
        SavedLocalUse { quotas: mem::take(&mut self.quotas), rate_limits: mem::take(&mut self.rate_limits), booking }
    }

    pub(super) fn with_use(self, SavedLocalUse { quotas, rate_limits, booking }: SavedLocalUse) -> Self {
        Self { quotas, rate_limits, booking: booking.map(|booking| (booking.request, booking.uses)), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::allowance::BucketId;
    use std::fs;

    /// The first layout. Never change it.
    const FROZEN: &str =
        "0126903aef000101010101010101010101010101010102010108090001030401016c016105060701016c01030401016c0161050607";

    #[test]
    fn the_frozen_file_is_read_by_its_own_node_only_and_damage_is_named() {
        let (limit, request) = (Name::new("l").unwrap(), RequestId { issued: Wall(3), random: 4 });
        let bucket = BucketId { limit: limit.clone(), subject: b"a".as_slice().into() };
        let quotas = vec![LocalUse { bucket, window_end: Wall(5), used: 6, unconfirmed: 7 }];
        let journal = IsolationJournal {
            cluster: [1; 16],
            node: 2,
            is_removed: true,
            periods: vec![OrderedPeriod { began: Wall(8), ends: Wall(9), is_open: false, request: Some(request) }],
            booking: Some((request, quotas.clone())),
            quotas,
            rate_limits: vec![limit],
        };
        let folder = tempfile::tempdir().unwrap();
        let files = PrivateFiles::new(folder.path().to_owned(), raft::DirectoryCipher::PLAIN);
        let (file, read) = (folder.path().join(FILE), |node| IsolationJournal::read(&files, [1; 16], node));
        journal.clone().write(&files).unwrap();
        assert_eq!(hex::encode(fs::read(&file).unwrap()), FROZEN);
        assert_eq!(read(2).unwrap(), journal);
        assert!(!read(3).unwrap().is_removed);
        let mut bytes = hex::decode(FROZEN).unwrap();
        bytes[30] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert!(read(2).unwrap_err().to_string().contains(file.to_str().unwrap()));
    }
}
