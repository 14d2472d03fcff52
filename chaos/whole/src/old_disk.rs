//! The checks for a node that stops because it has lost acknowledged entries: only a node with a faulty disk may stop
//! so, and it never starts again.

use super::{Mutation, seat::Seat};
use std::sync::atomic::Ordering;

/// Judges why a process has failed or does not start. Returns `false` if the reason is not a loss of entries.
pub(super) fn judge_stop(seat: &Seat, why: &str) -> bool {
    if !why.contains("that this node acknowledged are missing") {
        return false;
    }
    let record = &seat.cluster.record;
    if !seat.disk.is_restored() && !seat.cluster.is(Mutation::SyncLeftOut) {
        record.violated(format!("node {} has an intact disk, but stops: {why}", seat.id));
    }
    if !why.contains(&format!("members remove {}", seat.name())) {
        record.violated(format!("node {} stops without the remedy: {why}", seat.id));
    }
    seat.gone.store(true, Ordering::Relaxed);
    record.note(|known| known.figures.stopped_disks += u64::from(known.stopped.insert(seat.id)));
    true
}

/// Checks a process that has started.
pub(super) fn judge_start(seat: &Seat) {
    let record = &seat.cluster.record;
    // This bug restores a disk again and again, which also removes the mark.
    if record.note(|known| known.stopped.contains(&seat.id)) && !seat.cluster.is(Mutation::OldDisk) {
        record.violated(format!("node {} starts again after it has lost entries", seat.id));
    }
}
