//! How long the leases that are out may still last. A new leader waits for them, but its own `timing` does not say how
//! long they are: the previous leader may have had another one.
//!
//! Every lease is confirmed by a majority, and every leader is elected by one. So the knowledge takes this path:
//!
//! 1. A leader names the length of its leases on each append stream. A follower extends its horizon by that length
//!    *before* it acknowledges a message. The leader extends its own before each grant.
//! 2. A voter reads its horizon *after* it has voted, and sends it with the vote. The candidate adopts it.
//! 3. A leader also passes its horizon on with each append stream, so that it reaches the nodes that vote later.
//!
//! A restart must not lose the horizon. The longest span is therefore on disk before it counts, as the name of an empty
//! file, which cannot be torn and needs no free block. Every leader waits for at least a `lan` lease, so a cluster with
//! only that timing has no such file.

use crate::{
    environment::{Blocking, Environment},
    start::Folders,
    timing::{Profile, Timing},
    types::lock,
};
use ::session::DRIFT_PERCENT;
use allowances::{Clock, inject_bug};
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::fs::{Fs, Real};
use tonic::metadata::MetadataMap;

/// The metadata of an append stream that gives the length of its leader's leases, in microseconds.
pub const LEASE_HEADER: &str = "quorate-lease-us";

/// The metadata of an append stream or a vote's response that gives its sender's horizon, in microseconds from now.
pub const HORIZON_HEADER: &str = "quorate-horizon-us";

/// The file's name, before the span in microseconds.
const FILE_PREFIX: &str = "lease-us-";

/// How often a node checks whether it still needs the file. Keeping it only lengthens a wait after a restart.
const FORGET_INTERVAL: Duration = Duration::from_secs(1);

/// One node's knowledge of when all leases that it helped to confirm, or was told of, have expired.
///
/// Spans are in the time of a lease's holder. A leader that waits for one adds the margin for drift.
pub(crate) struct LeaseHorizon {
    clock: Arc<dyn Clock>,
    /// The length of this node's leases when it leads.
    own_us: u64,
    /// The length of the last lease that this node was granted; 0 before the first.
    granted_us: AtomicU64,
    span: Mutex<HorizonSpan>,
    /// Locked while files are created or removed, before `span`.
    files: Mutex<Arc<dyn Fs>>,
    folder: PathBuf,
    blocking: Blocking,
}

struct HorizonSpan {
    /// The horizon, on the clock of [`LeaseHorizon::slowed_us`].
    until_us: u64,
    /// The longest span that a restart would assume.
    durable_us: u64,
}

impl LeaseHorizon {
    /// Assumes that the previous process confirmed its longest lease just now. Blocks.
    pub(crate) fn open(
        folders: &Folders,
        environment: &Environment,
        timing: &Timing,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let files: Arc<dyn Fs> = match environment {
            Environment::System => Arc::new(Real),
            Environment::Simulated(environment) => Arc::clone(&environment.files),
        };
        let folder = folders.log.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let stored_us = stored(&*files, folder)?.into_iter().max().unwrap_or(0);
        let horizon = Self {
            clock,
            own_us: timing.lease_us(),
            granted_us: AtomicU64::new(0),
            span: Mutex::new(HorizonSpan { until_us: 0, durable_us: shortest_us() }),
            files: Mutex::new(files),
            folder: folder.to_owned(),
            blocking: environment.blocking(),
        };
        // The previous process may have ended before it synced its file, so that is stored again.
        horizon.store(horizon.own_us)?;
        horizon.extend_durably(stored_us)?;
        Ok(horizon)
    }

    /// The time until the horizon.
    pub(crate) fn left_us(&self) -> u64 {
        inject_bug!(ForgetsEarlierLeases, return 0);
        lock(&self.span).until_us.saturating_sub(self.slowed_us())
    }

    /// Records that a lease may last for `span_us` from now. Returns `false`, and records nothing, if a restart would
    /// forget that: call [`Self::adopt`] then.
    #[must_use]
    pub(crate) fn extend(&self, span_us: u64) -> bool {
        let mut span = lock(&self.span);
        let is_durable = span_us <= span.durable_us;
        if is_durable {
            span.until_us = span.until_us.max(self.slowed_us().saturating_add(span_us));
        }
        is_durable
    }

    /// Like [`Self::extend`], but first writes the span to disk if necessary.
    pub(crate) async fn adopt(self: &Arc<Self>, span_us: u64) -> io::Result<()> {
        if self.extend(span_us) {
            return Ok(());
        }
        let this = Arc::clone(self);
        self.blocking.run(move || this.extend_durably(span_us)).await?
    }

    /// The metadata for this node's append streams and votes.
    pub(crate) fn metadata(&self) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        metadata.insert(LEASE_HEADER, self.own_us.into());
        metadata.insert(HORIZON_HEADER, self.left_us().into());
        metadata
    }

    /// Records the length of a lease that this node was granted, and warns once if it shows another timing.
    pub(crate) fn granted(&self, ttl_us: u64) {
        if self.granted_us.swap(ttl_us, Ordering::Relaxed) != ttl_us && ttl_us != self.own_us {
            tracing::warn!(
                leader_lease_ms = ttl_us / 1000,
                own_lease_ms = self.own_us / 1000,
                "the leader has a different `timing` than this node, so an election can interrupt requests: set the \
                 same `timing` on all nodes"
            );
        }
    }

    /// Removes the files of leases that have expired. Runs until the node stops.
    pub(crate) async fn keep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(FORGET_INTERVAL).await;
            if lock(&self.span).durable_us > self.floor_us() && self.left_us() <= self.floor_us() {
                let this = Arc::clone(&self);
                if let Err(error) = self.blocking.run(move || this.forget()).await.and_then(|forgotten| forgotten) {
                    tracing::warn!(%error, "the record of expired leases was not removed");
                }
            }
        }
    }

    fn extend_durably(&self, span_us: u64) -> io::Result<()> {
        // Repeats only if the file is removed in between, which happens at most once in `FORGET_INTERVAL`.
        while !self.extend(span_us) {
            self.store(span_us)?;
        }
        Ok(())
    }

    fn store(&self, span_us: u64) -> io::Result<()> {
        let files = lock(&self.files);
        if span_us > lock(&self.span).durable_us {
            let file = self.file(span_us);
            let written = files.create(&file).and_then(|_| files.sync_dir(&self.folder));
            written.map_err(|error| located(&file, &error))?;
            lock(&self.span).durable_us = span_us;
        }
        Ok(())
    }

    fn forget(&self) -> io::Result<()> {
        let (files, floor_us) = (lock(&self.files), self.floor_us());
        {
            let mut span = lock(&self.span);
            if span.until_us.saturating_sub(self.slowed_us()) > floor_us {
                return Ok(());
            }
            span.durable_us = floor_us;
        }
        let longer = stored(&**files, &self.folder)?.into_iter().filter(|span_us| *span_us > floor_us);
        longer
            .map(|span_us| self.file(span_us))
            .try_for_each(|file| files.remove(&file).map_err(|e| located(&file, &e)))
    }

    /// The span that stays durable while this process runs.
    fn floor_us(&self) -> u64 {
        self.own_us.max(shortest_us())
    }

    fn file(&self, span_us: u64) -> PathBuf {
        self.folder.join(format!("{FILE_PREFIX}{span_us}"))
    }

    /// A clock that is no faster than that of any lease's holder.
    fn slowed_us(&self) -> u64 {
        let now_us = self.clock.boot_us();
        now_us.saturating_sub(now_us.saturating_mul(DRIFT_PERCENT) / 100)
    }
}

/// The length of the leases of an append stream's leader. If it names none, the longest is the safe assumption.
pub(crate) fn leaders_lease_us(metadata: &MetadataMap) -> u64 {
    span_in(metadata, LEASE_HEADER).unwrap_or_else(|| Timing::of(Profile::Wan).lease_us())
}

/// The span in one of the two headers.
pub(crate) fn span_in(metadata: &MetadataMap, header: &str) -> Option<u64> {
    metadata.get(header)?.to_str().ok()?.parse().ok()
}

/// The lease that every leader waits for, whatever it is told.
fn shortest_us() -> u64 {
    Timing::of(Profile::Lan).lease_us()
}

fn stored(files: &dyn Fs, folder: &Path) -> io::Result<Vec<u64>> {
    let names = files.list(folder).map_err(|error| located(folder, &error))?;
    Ok(names.iter().filter_map(|name| name.strip_prefix(FILE_PREFIX)?.parse().ok()).collect())
}

fn located(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::SimulatedEnvironment;
    use storage::fs::{Loss, SimulatedDisk};

    const LAN_US: u64 = 2_000_000;
    const WAN_US: u64 = 9_500_000;

    #[derive(Debug, Default)]
    struct SetClock(AtomicU64);

    impl Clock for SetClock {
        fn boot_us(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn utc_ms(&self) -> u64 {
            0
        }
    }

    fn open(disk: &SimulatedDisk, profile: Profile) -> (Arc<LeaseHorizon>, Arc<SetClock>) {
        let folders = Folders {
            log: "/d/log".into(),
            checkpoint: "/d/c".into(),
            snapshots: "/d/s".into(),
            cipher: crate::DirectoryCipher::PLAIN,
        };
        let environment = SimulatedEnvironment {
            bug: None,
            files: Arc::new(disk.clone()),
            pause: Arc::new(|| Duration::ZERO),
            free_bytes: Arc::default(),
        };
        let clock = Arc::<SetClock>::default();
        let environment = Environment::Simulated(environment);
        let horizon = LeaseHorizon::open(&folders, &environment, &Timing::of(profile), Arc::clone(&clock) as _);
        (Arc::new(horizon.unwrap()), clock)
    }

    #[test]
    fn lan_leases_need_no_file_and_no_longer_wait() {
        let disk = SimulatedDisk::default();
        assert!(open(&disk, Profile::Lan).0.extend(LAN_US));
        assert_eq!(disk.list(Path::new("/d")).unwrap(), [""; 0]);
        assert_eq!(open(&disk.killed(), Profile::Lan).0.left_us(), 0);
    }

    #[tokio::test]
    async fn a_longer_lease_survives_power_cuts_until_it_has_expired() {
        let disk = SimulatedDisk::default();
        let (horizon, _) = open(&disk, Profile::Lan);
        assert!(!horizon.extend(WAN_US), "it is not on disk yet");
        horizon.adopt(WAN_US).await.unwrap();
        let disk = disk.power_cut(Loss::All);
        open(&disk, Profile::Lan).0.forget().unwrap();

        let disk = disk.power_cut(Loss::Nothing);
        let (horizon, clock) = open(&disk, Profile::Lan);
        assert_eq!(horizon.left_us(), WAN_US);
        clock.0.store(WAN_US, Ordering::Relaxed);
        assert_eq!(horizon.left_us(), WAN_US / 100, "the holder's clock may be slower");
        horizon.forget().unwrap();
        assert!(!horizon.extend(WAN_US), "it must be written again");
        assert_eq!(open(&disk.killed(), Profile::Lan).0.left_us(), 0);
    }

    #[test]
    fn a_node_that_changes_to_lan_remembers_its_own_leases() {
        let disk = SimulatedDisk::default();
        open(&disk, Profile::Wan).0.forget().unwrap();
        assert_eq!(open(&disk.power_cut(Loss::All), Profile::Lan).0.left_us(), WAN_US);
    }

    #[tokio::test]
    async fn a_span_that_cannot_be_stored_is_an_error() {
        let disk = SimulatedDisk::default();
        let (horizon, _) = open(&disk, Profile::Lan);
        disk.sync_fails_after(0);
        let error = horizon.adopt(WAN_US).await.unwrap_err();
        assert!(error.to_string().starts_with("/d/lease-us-9500000: "), "{error}");
        assert!(!horizon.extend(WAN_US));
    }

    #[test]
    fn a_leader_that_names_no_lease_is_assumed_to_grant_the_longest() {
        let (horizon, _) = open(&SimulatedDisk::default(), Profile::Lan);
        assert_eq!(leaders_lease_us(&horizon.metadata()), LAN_US);
        assert_eq!(leaders_lease_us(&MetadataMap::new()), WAN_US);
    }
}
