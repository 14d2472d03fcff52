//! Disk faults. A node's data is moved to a small ext4 image mounted at its data directory, so that the fault affects
//! no other node, and moved back afterwards. Slow and failing syncs are injected inside the node (`sync`), and file
//! corruption needs no separate disk (`damage`).
//!
//! A fault removes its mounts when dropped. Mounts left by a killed harness are removed by the next run.

pub(super) mod damage;
pub(super) mod full;
pub(super) mod power;
pub(super) mod read_only;
pub(super) mod sync;
pub(super) mod throttled;

use super::{Fault, Healing, Took, Whom};
use crate::run::cluster::Cluster;
use anyhow::{Context as _, bail, ensure};
use sim::random::Random;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

/// Enough for the log's reserve, a segment, snapshots and sled.
const DISK_BYTES: u64 = 512 << 20;
/// Timeout for a moved node to come back up on a busy machine. After that, the fault's result is unknown.
const UP_PATIENCE: Duration = Duration::from_secs(30);
/// Timeout for a killed node's files to be closed.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(10);

/// A separate file system mounted at a node's data directory.
struct Disk {
    /// The node's slot.
    place: usize,
    /// Where it is mounted.
    at: PathBuf,
    /// The image file.
    image: PathBuf,
    mounted: bool,
}

impl Disk {
    /// Stops a node and moves its data to a disk of its own. The node is not started again.
    fn under(cluster: &mut Cluster, place: usize) -> anyhow::Result<Self> {
        let folder = aside(cluster, place)?;
        let at = cluster.node(place)?.data();
        let image = folder.join("disk.img");
        fs::File::create(&image)?.set_len(DISK_BYTES)?;
        run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), image.as_ref()])?;
        stop(cluster, place)?;
        let plain = folder.join("plain");
        fs::rename(&at, &plain)?;
        fs::create_dir(&at)?;
        let mut disk = Self { place, at, image, mounted: false };
        // Sync the copy, so that the move cannot lose data that the node had already synced.
        let moved = disk.mount().and_then(|()| copy(&plain, &disk.at)).and_then(|()| flush(&disk.at));
        if let Err(error) = moved {
            disk.unmount()?;
            fs::remove_dir(&disk.at)?;
            fs::rename(&plain, &disk.at)?;
            return Err(error);
        }
        fs::remove_dir_all(plain)?;
        Ok(disk)
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        run(
            "mount",
            &["-t".as_ref(), "ext4".as_ref(), "-o".as_ref(), "loop".as_ref(), self.image.as_ref(), self.at.as_ref()],
        )?;
        self.mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.mounted {
            match run("umount", &[self.at.as_ref()]) {
                Ok(()) => self.mounted = false,
                Err(error) if began.elapsed() > UNMOUNT_PATIENCE => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
        Ok(())
    }

    /// Moves the stopped node's data back to the original file system.
    fn away(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let folder = aside(cluster, self.place)?;
        let plain = folder.join("plain");
        // Remove leftovers of an interrupted attempt.
        drop(fs::remove_dir_all(&plain));
        fs::create_dir(&plain)?;
        copy(&self.at, &plain)?;
        flush(&plain)?;
        drop(fs::remove_dir(plain.join("lost+found")));
        self.unmount()?;
        fs::remove_dir(&self.at)?;
        fs::rename(plain, &self.at)?;
        fs::remove_file(&self.image)?;
        Ok(())
    }

    /// Free bytes available to non-root users.
    fn free(&self) -> anyhow::Result<u64> {
        let room = rustix::fs::statvfs(&self.at)?;
        Ok(room.f_bavail.saturating_mul(room.f_frsize))
    }

    /// The kernel's counters for the device: writes, flushes, and requests in flight.
    fn activity(&self) -> anyhow::Result<[u64; 3]> {
        let mounts = fs::read_to_string("/proc/mounts")?;
        let at = self.at.to_str().context("a path is UTF-8")?;
        let line = mounts.lines().rfind(|line| line.split(' ').nth(1) == Some(at)).context("it is mounted")?;
        let device = line.split(' ').next().and_then(|device| device.strip_prefix("/dev/")).context("a device")?;
        let stat = fs::read_to_string(format!("/sys/block/{device}/stat"))?;
        let fields: Vec<u64> = stat.split_whitespace().filter_map(|field| field.parse().ok()).collect();
        let field = |at: usize| fields.get(at).copied().context("the device's statistics");
        Ok([field(4)?, field(15)?, field(8)?])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.mounted {
            drop(run("umount", &["-l".as_ref(), self.at.as_ref()]));
        }
    }
}

/// The effect of one fault on a node's disk.
trait Harm: Send {
    /// The name in [`super::ALL`].
    const NAME: &'static str;
    /// See [`Fault::about`].
    const ABOUT: &'static str;
    /// Whether the fault may cause the node to exit.
    const MAY_END: bool = false;
    /// See [`Fault::spares_others`].
    const SPARES_OTHERS: bool = false;

    /// Applies the fault and returns the evidence that it took effect.
    fn harm(&self, cluster: &mut Cluster, disk: &mut Disk, random: &mut Random) -> anyhow::Result<String>;

    /// Cleanup that must run before the node is stopped.
    fn ease(&self, _: &Disk) {}

    /// Makes the disk readable and writable again. The node is stopped.
    fn mend(&self, _: &mut Disk) -> anyhow::Result<()> {
        Ok(())
    }
}

/// A disk fault: moves a node to its own disk, applies `H` to that disk, and moves the data back when healed.
struct Harmed<H> {
    harm: H,
    random: Random,
    disk: Option<Disk>,
    place: Option<usize>,
}

impl<H: Harm + 'static> Harmed<H> {
    /// Creates the fault for a random node.
    fn any(harm: H, random: &Random) -> Box<dyn Fault> {
        Box::new(Self { harm, random: random.clone(), disk: None, place: None })
    }
}

impl<H: Harm> Fault for Harmed<H> {
    fn about(&self) -> String {
        H::ABOUT.to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let place = match take(cluster, &mut self.random, H::NAME) {
            Ok(place) => place,
            Err(took) => return took,
        };
        self.place = Some(place);
        let disk = match moved(cluster, place) {
            Ok(disk) => self.disk.insert(disk),
            Err(took) => return took,
        };
        if let Ok(node) = cluster.node_mut(place) {
            node.may_end = H::MAY_END;
        }
        match self.harm.harm(cluster, disk, &mut self.random) {
            Ok(proof) => Took::Installed { nodes: cluster.ids(&[place]), proof },
            Err(error) => Took::unknown(&error),
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        let Some(place) = self.place else { return Healing::Healed };
        let healed = (|| {
            if let Some(disk) = &mut self.disk {
                self.harm.ease(disk);
                stop(cluster, place)?;
                self.harm.mend(disk)?;
                disk.away(cluster)?;
            }
            self.disk = None;
            give_back(cluster, place)
        })();
        healed.map_or_else(|error| Healing::NotYet(format!("{error:#}")), |()| Healing::Healed)
    }

    fn spares_others(&self) -> bool {
        H::SPARES_OTHERS
    }
}

/// Picks a node and reserves it for a disk fault.
fn take(cluster: &mut Cluster, random: &mut Random, fault: &str) -> Result<usize, Took> {
    sweep();
    let place = Whom::Any.find(cluster, random).map_err(Took::NotNow)?;
    let node = cluster.node_mut(place).map_err(|error| Took::unknown(&error))?;
    node.held_by = Some(fault.to_owned());
    Ok(place)
}

/// Releases the node for other faults, and starts it if it is not running.
fn give_back(cluster: &mut Cluster, place: usize) -> anyhow::Result<()> {
    let node = cluster.node_mut(place)?;
    (node.held_by, node.may_end) = (None, false);
    if node.process.is_none() {
        cluster.run(place)?;
    }
    Ok(())
}

/// Moves a node to its own disk and waits until it is up. If mounting is not permitted, nothing changes.
fn moved(cluster: &mut Cluster, place: usize) -> Result<Disk, Took> {
    let unknown = |error: anyhow::Error| Took::unknown(&error);
    if let Err(error) = may_mount(cluster, place) {
        let kept = give_back(cluster, place);
        return Err(kept.map_or_else(|error| Took::unknown(&error), |()| Took::Skipped(format!("{error:#}"))));
    }
    let disk = Disk::under(cluster, place).map_err(unknown)?;
    cluster.run(place).map_err(unknown)?;
    wait_up(cluster, place).map_err(unknown)?;
    Ok(disk)
}

/// Tests mounting with an empty file system, before any node is touched.
fn may_mount(cluster: &Cluster, place: usize) -> anyhow::Result<()> {
    let folder = aside(cluster, place)?;
    let (image, at) = (folder.join("probe.img"), folder.join("probe"));
    fs::create_dir_all(&at)?;
    fs::File::create(&image)?.set_len(8 << 20)?;
    run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), image.as_ref()])?;
    let mut disk = Disk { place, at, image, mounted: false };
    disk.mount()?;
    disk.unmount()
}

/// Waits until the node reports its status. Readiness is not required, since it depends on other faults.
fn wait_up(cluster: &mut Cluster, place: usize) -> anyhow::Result<()> {
    let began = Instant::now();
    while !is_up(cluster, place) {
        let node = cluster.node_mut(place)?;
        if let Some(ended) = node.process.as_mut().and_then(tests::process::Process::ended) {
            bail!("{} ended instead of coming up: {ended}", node.name);
        }
        ensure!(began.elapsed() < UP_PATIENCE, "{} does not come up on its new disk", node.name);
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Whether a node has loaded its files and reports a Raft role.
fn is_up(cluster: &Cluster, place: usize) -> bool {
    cluster.status(place).is_some_and(|status| status["raft"]["role"].is_string())
}

/// Kills the node, unless it has already exited.
fn stop(cluster: &mut Cluster, place: usize) -> anyhow::Result<()> {
    if cluster.node(place)?.process.is_some() {
        cluster.kill(place)?;
    }
    Ok(())
}

/// A scratch folder for a node, outside the node output that is searched for secrets.
fn aside(cluster: &Cluster, place: usize) -> anyhow::Result<PathBuf> {
    let node = cluster.node(place)?;
    let run = node.folder.ancestors().nth(2).context("a node's folder lies in the run's")?;
    let folder = run.join("disks").join(&node.name);
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Copies a folder's contents into another folder.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    run("cp", &["-a".as_ref(), from.join(".").as_ref(), to.as_ref()])
}

/// Makes everything on this file system durable.
fn flush(at: &Path) -> anyhow::Result<()> {
    run("sync", &["-f".as_ref(), at.as_ref()])
}

fn run(program: &str, arguments: &[&std::ffi::OsStr]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).output().with_context(|| program.to_owned())?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Unmounts file systems left by harness processes that no longer exist.
pub(crate) fn sweep() {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    for at in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        let run_folder = at.split('/').find_map(|part| part.strip_prefix("quorate-chaos-"));
        let harness = run_folder.and_then(|part| part.rsplit('-').next()?.parse::<u32>().ok());
        if harness.is_some_and(|harness| !tests::process::is_alive(harness)) {
            drop(run("umount", &["-l".as_ref(), at.as_ref()]));
        }
    }
}
