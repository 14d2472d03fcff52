//! Makes a disk read-only without warning, as the kernel does after an error. The node must stop rather than
//! acknowledge writes, and everything it acknowledged earlier must be present once the disk is repaired.

use super::{Disk, Harm, Harmed, run};
use crate::run::{cluster::Cluster, fault::Fault};
use anyhow::{Context as _, ensure};
use sim::random::Random;
use std::{fs, process::Command};

struct ReadOnly;

/// Creates the fault for a random node.
pub(in super::super) fn any(random: &mut Random) -> Box<dyn Fault> {
    Harmed::any(ReadOnly, random)
}

impl Harm for ReadOnly {
    const NAME: &'static str = "disk-read-only";
    const ABOUT: &'static str = "the disk of a node becomes read-only";
    const MAY_END: bool = true;

    fn harm(&self, cluster: &mut Cluster, disk: &mut Disk, _: &mut Random) -> anyhow::Result<String> {
        // No sync may be in progress. If ext4 aborts during one, `fdatasync` can report success for a write that is
        // lost, and a disk that lies is outside the guarantees.
        cluster.pause(disk.place, true)?;
        let aborted = abort(disk);
        cluster.pause(disk.place, false)?;
        aborted
    }

    fn mend(&self, disk: &mut Disk) -> anyhow::Result<()> {
        disk.unmount()?;
        repair(disk)?;
        disk.mount()
    }
}

/// Aborts the file system, as ext4 does after a journal error.
fn abort(disk: &Disk) -> anyhow::Result<String> {
    run("mount", &["-o".as_ref(), "remount,abort".as_ref(), disk.at.as_ref()])?;
    match fs::write(disk.at.join("probe"), b"x") {
        Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {
            Ok("the journal is aborted; a write meets EROFS".to_owned())
        }
        Err(error) => Err(error.into()),
        Ok(()) => anyhow::bail!("it can still be written to"),
    }
}

fn repair(disk: &Disk) -> anyhow::Result<()> {
    let code = Command::new("e2fsck").arg("-p").arg(&disk.image).output().context("e2fsck")?.status.code();
    // 1: errors were corrected.
    ensure!(matches!(code, Some(0 | 1)), "e2fsck ended with {code:?}");
    Ok(())
}
