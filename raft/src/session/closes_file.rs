//! The file `closes` in the data directory: what a stopping node could not report, because it reached no leader. Its next
//! process sends that, and then removes the file. The rules are in the crate `session`.
//!
//! The file is a sequence of checksummed records, each after its length in four bytes, least significant first.
//! In an encrypted directory, it is sealed as a whole.

use crate::{
    cipher::DirectoryCipher,
    codec,
    environment::{Blocking, Environment},
    start::Folders,
    types::lock,
};
use machine::{allowance::Acquire, member::NodeId};
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};
use storage::fs::{Fs, Real};

const FILE: &str = "closes";
const UNFINISHED_FILE: &str = "closes.new";

/// The layouts of a record. A changed layout is a new variant.
#[derive(Serialize, Deserialize)]
enum ClosesLayout {
    First { cluster: [u8; 16], acquire: Acquire },
}

/// The owner of the file.
pub(crate) struct ClosesFile {
    files: Arc<dyn Fs>,
    folder: PathBuf,
    cipher: DirectoryCipher,
    blocking: Blocking,
    /// What the file had at the start, until it is taken. `None` if there was no file.
    found: Mutex<Option<Vec<ClosesLayout>>>,
    /// Whether this process has written the file, which must then stay. Locked while the file changes.
    is_own: Mutex<bool>,
}

impl ClosesFile {
    /// Reads the file, if there is one. A damaged file must not keep the node from serving. Blocks.
    pub(crate) fn open(folders: &Folders, environment: &Environment) -> Self {
        let files: Arc<dyn Fs> = match environment {
            Environment::System => Arc::new(Real),
            Environment::Simulated(environment) => Arc::clone(&environment.files),
        };
        let folder = folders.log.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let file = folder.join(FILE);
        let found = match read(&*files, &file, &folders.cipher) {
            Ok(records) => Some(records),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::error!(
                    file = %file.display(),
                    %error,
                    "the use that this node stored at its last stop cannot be read: its tokens stay unconfirmed"
                );
                Some(Vec::new())
            }
        };
        let (folder, cipher, blocking) = (folder.to_owned(), folders.cipher.clone(), environment.blocking());
        Self { files, folder, cipher, blocking, found: Mutex::new(found), is_own: Mutex::new(false) }
    }

    /// Whether there was a file at the start, which has not been taken.
    pub(crate) fn is_found(&self) -> bool {
        lock(&self.found).is_some()
    }

    /// Takes the closes that were found. Those that an earlier node left in this directory are dropped.
    pub(crate) fn take(&self, own_cluster: [u8; 16], node: NodeId) -> Vec<Acquire> {
        let records = lock(&self.found).take().into_iter().flatten();
        let own = |ClosesLayout::First { cluster, acquire }| {
            (cluster == own_cluster && acquire.node == node).then_some(acquire)
        };
        records.filter_map(own).collect()
    }

    /// Replaces the file atomically.
    pub(crate) async fn store(self: &Arc<Self>, cluster: [u8; 16], closes: Vec<Acquire>) -> io::Result<()> {
        let this = Arc::clone(self);
        self.blocking.run(move || this.write(cluster, closes)).await?
    }

    /// Removes the file that was found. If it returns after a power cut, its closes are sent again, which is harmless.
    pub(crate) async fn remove(self: &Arc<Self>) -> io::Result<()> {
        let this = Arc::clone(self);
        let remove = move || {
            let is_own = lock(&this.is_own);
            if *is_own { Ok(()) } else { this.files.remove(&this.folder.join(FILE)) }
        };
        self.blocking.run(remove).await?
    }

    fn write(&self, cluster: [u8; 16], closes: Vec<Acquire>) -> io::Result<()> {
        let mut is_own = lock(&self.is_own);
        *is_own = true;
        let mut bytes = Vec::new();
        for acquire in closes {
            let record = codec::encode(&ClosesLayout::First { cluster, acquire }).map_err(io::Error::other)?;
            bytes.extend(u32::try_from(record.len()).map_err(io::Error::other)?.to_le_bytes());
            bytes.extend_from_slice(&record);
        }
        let bytes = self.cipher.seal(FILE, &bytes).map_err(io::Error::other)?;
        let unfinished = self.folder.join(UNFINISHED_FILE);
        let file = self.files.create(&unfinished)?;
        file.write_at(&bytes, 0)?;
        file.sync()?;
        self.files.rename(&unfinished, &self.folder.join(FILE))?;
        self.files.sync_dir(&self.folder)
    }
}

fn read(files: &dyn Fs, path: &Path, cipher: &DirectoryCipher) -> io::Result<Vec<ClosesLayout>> {
    let file = files.open(path)?;
    let mut stored = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut stored, 0)?;
    let bytes = cipher.unseal(FILE, path, stored).map_err(io::Error::other)?;
    let (mut records, mut rest) = (Vec::new(), bytes.as_slice());
    while !rest.is_empty() {
        let split = rest
            .split_first_chunk()
            .and_then(|(length, after)| after.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?));
        let (record, after) = split.ok_or(io::ErrorKind::UnexpectedEof)?;
        records.push(codec::decode(record).map_err(io::Error::other)?);
        rest = after;
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::SimulatedEnvironment;
    use machine::{Name, allowance::BucketId, bucket::BucketReport};
    use std::time::Duration;
    use storage::{
        encryption::{DataKey, KeyRing},
        fs::{Loss, SimulatedDisk},
    };

    /// The first layout. Never change it.
    const FROZEN: &str = "22000000012fc8d4a0000101010101010101010101010101010102090301016c016105060100\
                          220000000156d30842000101010101010101010101010101010102090401016c016105060100";

    fn open(disk: &SimulatedDisk) -> Arc<ClosesFile> {
        open_with(disk, DirectoryCipher::PLAIN)
    }

    fn open_with(disk: &SimulatedDisk, cipher: DirectoryCipher) -> Arc<ClosesFile> {
        let folders = Folders { log: "/d/log".into(), checkpoint: "/d/c".into(), snapshots: "/d/s".into(), cipher };
        let (files, pause) = (Arc::new(disk.clone()), Arc::new(|| Duration::ZERO));
        let environment = SimulatedEnvironment { bug: None, files, pause, free_bytes: Arc::default() };
        Arc::new(ClosesFile::open(&folders, &Environment::Simulated(environment)))
    }

    fn closes() -> Vec<Acquire> {
        let bucket = BucketId { limit: Name::new("l").unwrap(), subject: b"a".as_slice().into() };
        let reports = vec![(bucket, BucketReport::Closed { allowance: 5, spent: 6 })];
        let acquire = |request| Acquire { node: 2, incarnation: 9, request, reports: reports.clone(), wants: vec![] };
        vec![acquire(3), acquire(4)]
    }

    fn bytes_of(disk: &SimulatedDisk) -> Vec<u8> {
        let file = disk.open(Path::new("/d/closes")).unwrap();
        let mut bytes = vec![0; file.len().unwrap().try_into().unwrap()];
        file.read_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[tokio::test]
    async fn stored_closes_survive_a_power_cut_and_reach_only_their_own_node() {
        let disk = SimulatedDisk::default();
        let first = open(&disk);
        assert!(!first.is_found());
        first.store([1; 16], closes()).await.unwrap();
        first.remove().await.unwrap();
        let disk = disk.power_cut(Loss::All);
        assert_eq!(open(&disk).take([1; 16], 2), closes());
        assert_eq!(open(&disk).take([1; 16], 3), []);
        assert_eq!(open(&disk).take([7; 16], 2), []);
        assert_eq!(bytes_of(&disk).iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}")), FROZEN);
        open(&disk).remove().await.unwrap();
        assert!(!open(&disk).is_found());
    }

    #[tokio::test]
    async fn closes_are_sealed_in_an_encrypted_directory() {
        let disk = SimulatedDisk::default();
        let cipher = DirectoryCipher::new(DataKey::from_bytes(&[7; 32]), KeyRing::parse(&[b'a'; 64]).unwrap());
        open_with(&disk, cipher.clone()).store([1; 16], closes()).await.unwrap();
        assert!(!bytes_of(&disk).windows(16).any(|part| part == [1; 16]));
        assert_eq!(open_with(&disk, cipher).take([1; 16], 2), closes());
    }

    #[tokio::test]
    async fn a_damaged_file_yields_nothing() {
        let disk = SimulatedDisk::default();
        open(&disk).store([1; 16], closes()).await.unwrap();
        let (bytes, file) = (bytes_of(&disk), disk.open(Path::new("/d/closes")).unwrap());
        for (offset, byte) in (0..).zip(bytes) {
            file.write_at(&[byte ^ 0x80], offset).unwrap();
            assert_eq!(open(&disk).take([1; 16], 2), [], "byte {offset}");
            file.write_at(&[byte], offset).unwrap();
        }
    }
}
