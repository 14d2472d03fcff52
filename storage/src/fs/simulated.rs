//! An in-memory disk that behaves as badly as a real one may. It forgets names and contents that were not synced, keeps
//! any subset of the unsynced writes in any order, and fills up. Its syncs can fail the way they do in kernels, which
//! then mark the lost pages as clean.
//!
//! It is deterministic: a seed decides what survives a power cut. Faults are scheduled in steps, and each operation
//! that changes the disk is one step.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{File, Fs};

/// Unsynced writes survive in pieces of this size, as sectors of a disk do.
const SECTOR_BYTES: usize = 512;

/// The simulated disk. Clones share the same disk.
#[derive(Debug, Clone, Default)]
pub struct SimulatedDisk {
    disk: Arc<Mutex<DiskState>>,
}

/// The effect of a power cut on unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Everything unsynced is gone.
    All,
    /// Everything unsynced survives.
    Nothing,
    /// A random subset survives, determined by this seed.
    Some(u64),
}

#[derive(Debug, Default)]
struct DiskState {
    /// Names as running programs see them.
    names: BTreeMap<PathBuf, usize>,
    /// Names that survive for certain.
    durable_names: BTreeMap<PathBuf, usize>,
    pending_names: Vec<NameChange>,
    contents: Vec<FileContents>,
    steps: u64,
    power_ends_at: Option<u64>,
    sync_fails_at: Option<u64>,
    capacity: Option<u64>,
}

#[derive(Debug, Clone)]
enum NameChange {
    Link(PathBuf, usize),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf, usize),
}

#[derive(Debug, Clone, Default)]
struct FileContents {
    now: Vec<u8>,
    durable: Vec<u8>,
    /// Writes since the last sync.
    pending: Vec<(usize, Vec<u8>)>,
    /// The offset up to which space is reserved. A power cut releases it.
    reserved: u64,
}

impl SimulatedDisk {
    /// An empty disk.
    pub fn new() -> SimulatedDisk {
        SimulatedDisk::default()
    }

    /// Steps taken so far: each operation that changes the disk, or syncs, is one.
    pub fn steps(&self) -> u64 {
        self.disk().steps
    }

    /// Cuts the power after this many more steps: from then on every operation fails and changes nothing.
    pub fn power_ends_after(&self, steps: u64) {
        let mut disk = self.disk();
        disk.power_ends_at = Some(disk.steps + steps);
    }

    /// Makes the first sync after this many more steps fail. The data it should have saved is lost, although later
    /// syncs succeed.
    pub fn sync_fails_after(&self, steps: u64) {
        let mut disk = self.disk();
        disk.sync_fails_at = Some(disk.steps + steps);
    }

    /// Limits the space for file contents; `None` removes the limit.
    pub fn limit(&self, bytes: Option<u64>) {
        self.disk().capacity = bytes;
    }

    /// Bytes in files that have a name.
    pub fn used(&self) -> u64 {
        self.disk().used()
    }

    /// Changes one byte of a file in place, durably, as a failing medium does.
    pub fn damage(&self, path: &Path, offset: u64, change: u8) -> io::Result<()> {
        let mut disk = self.disk();
        let id = disk.find(path)?;
        let contents = disk.contents(id)?;
        for bytes in [&mut contents.now, &mut contents.durable] {
            if let Some(byte) = bytes.get_mut(offset as usize) {
                *byte ^= change;
            }
        }
        Ok(())
    }

    /// Cuts the power, and returns the disk as the next boot finds it. The old disk is dead: all its open files fail.
    pub fn power_cut(&self, loss: Loss) -> SimulatedDisk {
        let mut disk = self.disk();
        disk.power_ends_at = Some(0);
        let mut chance = Chance::new(loss);
        let mut names = disk.durable_names.clone();
        for change in disk.pending_names.iter().filter(|_| chance.survives()) {
            change.apply(&mut names);
        }
        let contents: Vec<FileContents> = disk.contents.iter().map(|file| file.after_cut(&mut chance)).collect();
        drop(disk);
        let survivor = DiskState { durable_names: names.clone(), names, contents, ..DiskState::default() };
        SimulatedDisk { disk: Arc::new(Mutex::new(survivor)) }
    }

    /// Kills the process with the power on, and returns the disk as the next process finds it. Nothing is lost yet, and
    /// nothing more is synced. The old disk is dead: all its open files fail.
    pub fn killed(&self) -> SimulatedDisk {
        let mut disk = self.disk();
        // Under one lock, so that nothing is synced between copying the disk and killing it.
        let survivor = disk.copy();
        disk.power_ends_at = Some(0);
        survivor
    }

    /// A copy of the disk, without the faults scheduled for this one.
    pub fn copy(&self) -> SimulatedDisk {
        self.disk().copy()
    }

    fn disk(&self) -> MutexGuard<'_, DiskState> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskState {
    fn copy(&self) -> SimulatedDisk {
        let copy = DiskState {
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            pending_names: self.pending_names.clone(),
            contents: self.contents.clone(),
            capacity: self.capacity,
            ..DiskState::default()
        };
        SimulatedDisk { disk: Arc::new(Mutex::new(copy)) }
    }

    fn step(&mut self) -> io::Result<()> {
        self.powered()?;
        self.steps += 1;
        Ok(())
    }

    fn powered(&self) -> io::Result<()> {
        match self.power_ends_at {
            Some(end) if self.steps >= end => Err(io::Error::other("the power is off")),
            _ => Ok(()),
        }
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    fn contents(&mut self, id: usize) -> io::Result<&mut FileContents> {
        self.contents.get_mut(id).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    fn used(&self) -> u64 {
        self.names.values().filter_map(|id| self.contents.get(*id)).map(FileContents::takes).sum()
    }

    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    /// Whether this sync is the one that fails.
    fn sync_fails(&mut self) -> bool {
        let fails = self.sync_fails_at.is_some_and(|at| self.steps > at);
        if fails {
            self.sync_fails_at = None;
        }
        fails
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            NameChange::Link(path, id) => {
                names.insert(path.clone(), *id);
            }
            NameChange::Unlink(path) => {
                names.remove(path);
            }
            NameChange::Rename(from, to, id) => {
                names.remove(from);
                names.insert(to.clone(), *id);
            }
        }
    }

    fn dir(&self) -> Option<&Path> {
        match self {
            NameChange::Link(path, _) | NameChange::Unlink(path) | NameChange::Rename(_, path, _) => path.parent(),
        }
    }
}

impl FileContents {
    /// The disk space that the file uses, including its reservation.
    fn takes(&self) -> u64 {
        (self.now.len() as u64).max(self.reserved)
    }

    fn write(bytes: &mut Vec<u8>, offset: usize, written: &[u8]) {
        let end = offset + written.len();
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        if let Some(place) = bytes.get_mut(offset..end) {
            place.copy_from_slice(written);
        }
    }

    fn after_cut(&self, chance: &mut Chance) -> FileContents {
        let mut bytes = self.durable.clone();
        for (offset, written) in &self.pending {
            let mut at = *offset;
            // Pieces end at the file's sector boundaries, regardless of where the write starts.
            let mut rest = written.as_slice();
            while !rest.is_empty() {
                let piece = (SECTOR_BYTES - at % SECTOR_BYTES).min(rest.len());
                let (head, tail) = rest.split_at(piece);
                if chance.survives() {
                    FileContents::write(&mut bytes, at, head);
                }
                at += piece;
                rest = tail;
            }
        }
        FileContents { now: bytes.clone(), durable: bytes, ..FileContents::default() }
    }
}

impl Fs for SimulatedDisk {
    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        self.disk().powered()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let disk = self.disk();
        disk.powered()?;
        let inside = disk.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(inside.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let mut disk = self.disk();
        disk.step()?;
        let id = disk.contents.len();
        disk.contents.push(FileContents::default());
        disk.change_name(NameChange::Link(path.to_owned(), id));
        Ok(Box::new(SimulatedFile { disk: self.clone(), id }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let disk = self.disk();
        disk.powered()?;
        Ok(Box::new(SimulatedFile { disk: self.clone(), id: disk.find(path)? }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.disk();
        disk.step()?;
        let id = disk.find(from)?;
        disk.change_name(NameChange::Rename(from.to_owned(), to.to_owned(), id));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk();
        disk.step()?;
        disk.find(path)?;
        disk.change_name(NameChange::Unlink(path.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.disk();
        disk.step()?;
        if disk.sync_fails() {
            return Err(io::Error::other("sync failed (injected)"));
        }
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            std::mem::take(&mut disk.pending_names).into_iter().partition(|change| change.dir() == Some(dir));
        disk.pending_names = elsewhere;
        for change in here {
            change.apply(&mut disk.durable_names);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    id: usize,
}

impl File for SimulatedFile {
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk.disk().names.get(path) == Some(&self.id))
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.disk.disk();
        disk.powered()?;
        let contents = disk.contents(self.id)?;
        let rest = contents.now.get(offset as usize..).unwrap_or_default();
        let read = rest.len().min(into.len());
        if let (Some(to), Some(from)) = (into.get_mut(..read), rest.get(..read)) {
            to.copy_from_slice(from);
        }
        Ok(read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.step()?;
        let space = disk.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(disk.used()));
        let contents = disk.contents(self.id)?;
        // Only bytes beyond both the end of the file and its reservation take new space.
        let inside = contents.takes().saturating_sub(offset);
        let fits = bytes.len().min(inside.saturating_add(space).min(usize::MAX as u64) as usize);
        let written = bytes.get(..fits).unwrap_or_default();
        FileContents::write(&mut contents.now, offset as usize, written);
        contents.pending.push((offset as usize, written.to_vec()));
        if fits < bytes.len() { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.step()?;
        let fails = disk.sync_fails();
        let contents = disk.contents(self.id)?;
        let pending = std::mem::take(&mut contents.pending);
        if fails {
            return Err(io::Error::other("sync failed (injected)"));
        }
        for (offset, written) in pending {
            FileContents::write(&mut contents.durable, offset, &written);
        }
        Ok(())
    }

    fn forget(&self) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.powered()?;
        let contents = disk.contents(self.id)?;
        if contents.pending.is_empty() {
            contents.now = contents.durable.clone();
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let mut disk = self.disk.disk();
        disk.powered()?;
        Ok(disk.contents(self.id)?.now.len() as u64)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.step()?;
        let contents = disk.contents(self.id)?;
        contents.now.truncate(len as usize);
        contents.durable = contents.now.clone();
        contents.pending.clear();
        contents.reserved = 0;
        Ok(())
    }

    /// Not counted as a step: a power cut drops the reservation whenever it happens.
    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.powered()?;
        let space = disk.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(disk.used()));
        let contents = disk.contents(self.id)?;
        let end = offset.saturating_add(bytes);
        if end.saturating_sub(contents.takes()) > space {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        contents.reserved = contents.reserved.max(end);
        Ok(())
    }

    fn release(&self) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.powered()?;
        disk.contents(self.id)?.reserved = 0;
        Ok(())
    }
}

/// Decides at random whether each unsynced piece survives.
#[derive(Debug)]
struct Chance {
    loss: Loss,
    state: u64,
    /// The probability of survival, in 256ths: some power cuts lose nearly everything, some nearly nothing.
    odds: u64,
}

impl Chance {
    fn new(loss: Loss) -> Chance {
        let mut chance = Chance { loss, state: if let Loss::Some(seed) = loss { seed } else { 0 }, odds: 128 };
        chance.odds = chance.next() % 257;
        chance
    }

    fn survives(&mut self) -> bool {
        match self.loss {
            Loss::All => false,
            Loss::Nothing => true,
            Loss::Some(_) => self.next() % 256 < self.odds,
        }
    }

    /// SplitMix64: small, and the same everywhere.
    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
