//! A node's simulated disk, which has latency and loses unsynced data.

use super::{Mutation, seat::lock};
use raft::{DiskPause, Environment, SimulatedEnvironment as Stands};
use sim::random::Random;
use std::{
    io,
    ops::RangeInclusive,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::fs::{File, Fs, Loss, SimulatedDisk};

/// A node's disk.
#[derive(Debug)]
pub struct Disk {
    files: Mutex<SimulatedDisk>,
    /// An older image of the disk.
    image: Mutex<Option<SimulatedDisk>>,
    is_restored: AtomicBool,
    latency_us: Arc<Mutex<RangeInclusive<u64>>>,
    free_bytes: Arc<AtomicU64>,
    random: Arc<Mutex<Random>>,
    mutation: Option<Mutation>,
}

impl Disk {
    pub(super) fn new(seed: u64, slowest_us: u64, mutation: Option<Mutation>) -> Self {
        Self {
            files: Mutex::default(),
            image: Mutex::default(),
            is_restored: AtomicBool::new(false),
            latency_us: Arc::new(Mutex::new(slowest_us / 10..=slowest_us)),
            free_bytes: Arc::new(AtomicU64::new(u64::MAX)),
            random: Arc::new(Mutex::new(Random::new(seed))),
            mutation,
        }
    }

    /// The storage environment for a process that starts now.
    pub(super) fn environment(&self) -> Environment {
        let files = lock(&self.files).clone();
        if self.mutation == Some(Mutation::LeaseLengthForgotten) {
            // Everything else is in folders.
            let root = Path::new("/");
            files.list(root).into_iter().flatten().for_each(|name| drop(files.remove(&root.join(name))));
        }
        let files: Arc<dyn Fs> = match self.mutation {
            Some(Mutation::SyncLeftOut) => Arc::new(Lying(files)),
            _ => Arc::new(files),
        };
        let bug = match self.mutation {
            Some(Mutation::UnreachableLeaderStays) => Some(raft::SimulatedBug::NeverHandsOver),
            Some(Mutation::PromotedAtOnce) => Some(raft::SimulatedBug::PromotesAtOnce),

            Some(Mutation::RecalledAllowanceKept) => Some(raft::SimulatedBug::KeepsRecalledAllowances),
            _ => None,
        };
        let (random, latency_us) = (Arc::clone(&self.random), Arc::clone(&self.latency_us));
        let pause: DiskPause = Arc::new(move || {
            let (least, most) = lock(&latency_us).clone().into_inner();
            Duration::from_micros(lock(&random).between(least, most))
        });
        Environment::Simulated(Stands { bug, files, pause, free_bytes: Arc::clone(&self.free_bytes) })
    }

    /// Sets how long writes take from now on, in microseconds.
    pub(super) fn take(&self, latency_us: RangeInclusive<u64>) {
        *lock(&self.latency_us) = latency_us;
    }

    /// Makes the disk report no free space, or plenty. Writes still succeed.
    pub(super) fn run_low(&self, is_low: bool) {
        self.free_bytes.store(if is_low { 0 } else { u64::MAX }, Ordering::Relaxed);
    }

    /// Cuts the disk's power after `steps` more operations, in the middle of whatever is running.
    pub(super) fn dies_after(&self, steps: u64) {
        lock(&self.files).power_ends_after(steps);
    }

    /// Makes a sync fail after `steps` more operations.
    pub(super) fn sync_fails(&self, steps: u64) {
        lock(&self.files).sync_fails_after(steps);
    }

    /// Simulates a process exit: the next process finds everything that was written.
    pub(super) fn killed(&self) {
        let mut files = lock(&self.files);
        let next = files.killed();
        *files = self.or_older(next);
    }

    /// Simulates a power cut: the next process finds the synced data, and as much of the rest as `loss` leaves.
    pub(super) fn power_cut(&self, loss: Loss) {
        let mut files = lock(&self.files);
        let next = files.power_cut(loss);
        *files = self.or_older(next);
    }

    /// Saves an image of the disk, which replaces it when the process ends.
    pub(super) fn keep_image(&self) {
        *lock(&self.image) = Some(lock(&self.files).copy());
    }

    /// Whether an image has ever replaced the disk.
    pub(super) fn is_restored(&self) -> bool {
        self.is_restored.load(Ordering::Relaxed)
    }

    fn or_older(&self, next: SimulatedDisk) -> SimulatedDisk {
        let image = lock(&self.image).take();
        self.is_restored.fetch_or(image.is_some(), Ordering::Relaxed);
        image.unwrap_or(next)
    }
}

/// A disk that reports file syncs as successful without performing them.
#[derive(Debug)]
struct Lying(SimulatedDisk);

#[derive(Debug)]
struct LyingFile(Box<dyn File>);

impl Fs for Lying {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.create_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(LyingFile(self.0.create(path)?)))
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(LyingFile(self.0.open(path)?)))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
}

impl File for LyingFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(into, offset)
    }
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
    fn forget(&self) -> io::Result<()> {
        self.0.forget()
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.truncate(len)
    }
    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.0.reserve(offset, bytes)
    }
    fn release(&self) -> io::Result<()> {
        self.0.release()
    }
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.0.is_at(path)
    }
}
