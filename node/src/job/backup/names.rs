//! The names of backups, in both folders and buckets.
//!
//! A name is `quorate-CLUSTER-TIME-rREVISION.quorate`, as in `quorate-2d385b48bd51-20261221T060000Z-r1234.quorate`: sorted by name,
//! the backups of a cluster are sorted by time. Files with other names are never touched.

use super::BackupError;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use machine::member::NodeId;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".quorate";
/// Hex digits of the cluster id in a name: enough to distinguish clusters that share a folder.
const CLUSTER_LETTERS: usize = 12;

/// The names of a cluster's backups.
#[derive(Debug)]
pub(super) struct BackupNames {
    /// The common prefix of all names.
    pub(super) prefix: String,
}

/// A backup, as described by its name. Ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupFile {
    /// When it was made, in seconds since 1970 by the cluster's clock.
    pub(super) made_s: i64,
    /// The cluster revision that it contains.
    pub(super) revision: u64,
    /// Its size.
    pub(super) bytes: u64,
}

impl BackupNames {
    pub(super) fn new(cluster: &[u8; 16]) -> Self {
        let cluster: String = hex::encode(cluster).chars().take(CLUSTER_LETTERS).collect();
        Self { prefix: format!("quorate-{cluster}-") }
    }

    /// The temporary name of a node's unfinished backup.
    pub(super) fn unfinished(&self, node: NodeId) -> String {
        format!(".{}node{node}.partial", self.prefix)
    }

    pub(super) fn write(&self, file: &BackupFile) -> Result<String, BackupError> {
        let time = Timestamp::from_second(file.made_s)
            .map_err(|error| BackupError::Broken(format!("the cluster's clock is wrong: {error}")))?;
        Ok(format!("{}{}-r{}{SUFFIX}", self.prefix, time.strftime(TIME_FORMAT), file.revision))
    }

    /// Parses a name. `None` unless it is exactly a name that this cluster's nodes would write.
    pub(super) fn read(&self, name: &str) -> Option<BackupFile> {
        let (time, revision) = name.strip_prefix(&self.prefix)?.strip_suffix(SUFFIX)?.split_once("-r")?;
        let made = DateTime::strptime(TIME_FORMAT, time).ok()?.to_zoned_datetime(TimeZone::UTC).ok()?;
        let made_s = made.timestamp().as_second();
        let file = BackupFile { made_s, revision: revision.parse().ok()?, bytes: 0 };
        (self.write(&file).ok()? == name).then_some(file)
    }
}

impl BackupFile {
    /// When it was made, in milliseconds since 1970.
    pub(super) fn made_ms(&self) -> u64 {
        u64::try_from(self.made_s).unwrap_or(0).saturating_mul(1000)
    }
}

/// The backups to remove: all but the newest `keep`, and never the one just made. `files` must be sorted by time.
pub(super) fn too_many<'f>(
    files: &'f [BackupFile],
    made: &'f BackupFile,
    keep: usize,
) -> impl Iterator<Item = &'f BackupFile> {
    files.iter().take(files.len().saturating_sub(keep)).filter(move |old| *old != made)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: i64 = 1_797_854_400;

    #[test]
    fn sorted_by_name_is_sorted_by_time() {
        let names = BackupNames::new(&[0x2d; 16]);
        let file = |made_s, revision| BackupFile { made_s, revision, bytes: 0 };
        let files = [file(NOON, 1234), file(NOON + 1, 99), file(NOON + 86_400, 100_000)];
        let written: Vec<String> = files.iter().map(|file| names.write(file).unwrap()).collect();
        assert_eq!(written[0], "quorate-2d2d2d2d2d2d-20261221T120000Z-r1234.quorate");
        assert!(written.is_sorted(), "{written:?}");
        for (name, file) in written.iter().zip(files) {
            assert_eq!(names.read(name), Some(file));
        }
    }

    #[test]
    fn foreign_file_names_are_not_parsed_as_backups() {
        let names = BackupNames::new(&[0x2d; 16]);
        for name in [
            "backup.quorate",
            "quorate-2e2e2e2e2e2e-20261221T120000Z-r1.quorate",
            "quorate-2d2d2d2d2d2d-20261221T120000Z-r01.quorate",
            "quorate-2d2d2d2d2d2d-20261321T120000Z-r1.quorate",
            "quorate-2d2d2d2d2d2d-20261221T120000Z-r1.quorate.gpg",
            "quorate-2d2d2d2d2d2d-20261221T120000Z.quorate",
            ".quorate-2d2d2d2d2d2d-node3.partial",
        ] {
            assert_eq!(names.read(name), None, "{name}");
        }
    }
}
