//! Background maintenance: checkpoints, snapshot files (up to which openraft purges the log), free disk space checks,
//! and gauges. Writes run on blocking threads, one at a time.

mod quota_gauges;

use crate::{
    node::Node,
    state_store::StateStoreError,
    status::RaftRole,
    timing::{Delays, Maintenance},
};
use machine::At;
use quota_gauges::QuotaGauges;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Interval of the maintenance loop.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The gauges of limits read every bucket in use, while requests for new ones wait. With 200,000, that is every 10 s.
const LIMIT_GAUGES_PAUSE_PER_SLOT: Duration = Duration::from_micros(50);

/// Interval between checks of free disk space.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a snapshot did not fit on the disk, because measuring one reads the whole state. It ends early once
/// the disk is no longer low.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(60);

/// A checkpoint of a multiple of this many records spaces the next one by that multiple of the usual bytes and time.
/// Writing the records of many light callers costs more than applying their reports again.
const CHECKPOINT_RECORDS_USUAL: usize = 10_000;
/// At this multiple, a snapshot file bounds the replay at a start as well.
const CHECKPOINT_SPACING_MAX: u32 = 8;

/// The log's byte count at the last checkpoint and the last snapshot, and the time of the last checkpoint.
struct UnsavedChanges {
    checkpoint_bytes: u64,
    checkpoint_at: Instant,
    /// The multiple of the usual bytes and time after which the next checkpoint is due.
    checkpoint_spacing: u32,
    snapshot_bytes: u64,
    /// The applied index at the last checkpoint.
    checkpoint_index: u64,
    /// When a snapshot last did not fit on the disk.
    no_room_at: Option<Instant>,
}

/// Runs maintenance until the node stops.
pub(crate) async fn keep(node: Arc<Node>) {
    let mut stopping = node.watch_stopping();
    let mut gathered = UnsavedChanges {
        checkpoint_bytes: 0,
        checkpoint_at: Instant::now(),
        checkpoint_spacing: 1,
        snapshot_bytes: 0,
        checkpoint_index: 0,
        no_room_at: None,
    };
    let mut disk_at = Instant::now();
    let mut limit_gauges_at = Instant::now();
    let mut quotas = QuotaGauges::default();
    let mut divided = Vec::new();
    node.disk.check();
    while !*stopping.borrow_and_update() {
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            changed = stopping.changed() => if changed.is_err() { return },
        }
        if disk_at.elapsed() >= DISK_CHECK_INTERVAL {
            node.disk.check();
            disk_at = Instant::now();
        }
        if !node.disk_low() {
            checkpoint_if_due(&node, &mut gathered).await;
        }
        snapshot_if_due(&node, &mut gathered).await;
        gauge(&node);
        if limit_gauges_at <= Instant::now() {
            limit_gauges_at = Instant::now() + gauge_limits(&node);
        }
        divided = gauge_divisions(&node, divided);
        let applied = node.applied();
        quotas.step(&applied.state, applied.index(), node.time());
    }
}

async fn checkpoint_if_due(node: &Arc<Node>, gathered: &mut UnsavedChanges) {
    let appended = node.appended_bytes();
    let bytes = node.maintenance.checkpoint_bytes.saturating_mul(gathered.checkpoint_spacing.into());
    let much = appended.saturating_sub(gathered.checkpoint_bytes) >= bytes;
    // Without a checkpoint, an installed snapshot is the only copy of the state on this disk.
    let is_deleted = gathered.checkpoint_index < node.state_store.installed();
    let interval = node.maintenance.checkpoint_every.saturating_mul(gathered.checkpoint_spacing);
    if much || is_deleted || gathered.checkpoint_at.elapsed() >= interval {
        gathered.checkpoint_index = node.applied().index();
        gathered.checkpoint_bytes = appended;
        gathered.checkpoint_at = Instant::now();
        // A failure is harmless, because the log is the source of truth. The next checkpoint is written in full.
        let written =
            checkpoint(node).await.inspect_err(|error| tracing::warn!(%error, "no checkpoint could be written"));
        let multiple = u32::try_from(written.unwrap_or(0) / CHECKPOINT_RECORDS_USUAL).unwrap_or(u32::MAX);
        gathered.checkpoint_spacing = multiple.clamp(1, CHECKPOINT_SPACING_MAX);
    }
}

/// Writes the changes since the last checkpoint, and returns their number.
pub(crate) async fn checkpoint(node: &Arc<Node>) -> Result<usize, StateStoreError> {
    let (state_store, applied) = (Arc::clone(&node.state_store), node.applied());
    let began = Instant::now();
    let written = state_store.blocking().run(move || state_store.checkpoint(&applied)).await;
    let Ok(written) = written else { return Ok(0) };
    let records = written?;
    if records > 0 {
        metrics::histogram!(metric_names::RAFT_CHECKPOINT_SECONDS).record(began.elapsed().as_secs_f64());
        tracing::debug!(records, "checkpoint");
    }
    Ok(records)
}

async fn snapshot_if_due(node: &Arc<Node>, gathered: &mut UnsavedChanges) {
    let appended = node.appended_bytes();
    let held = node.state_store.newest();
    let (at, bytes) = held.map_or((0, 0), |held| (held.stored.index, held.stored.bytes));
    let applied = node.applied();
    let entries = applied.index().saturating_sub(at);
    let Maintenance { snapshot_bytes, snapshot_entries, .. } = node.maintenance;
    let much = appended.saturating_sub(gathered.snapshot_bytes) >= snapshot_bytes.max(bytes);
    let waits_for_room = node.disk_low() && gathered.no_room_at.is_some_and(|at| at.elapsed() < NO_ROOM_PAUSE);
    if entries == 0 || waits_for_room || !(much || entries >= snapshot_entries) {
        return;
    }
    let (state_store, disk) = (Arc::clone(&node.state_store), Arc::clone(&node.disk));
    let began = Instant::now();
    let written = state_store.blocking().run(move || state_store.order(&applied, &disk)).await;
    if matches!(written, Ok(Err(StateStoreError::NoRoom { .. }))) {
        gathered.no_room_at = Some(Instant::now());
    } else {
        gathered.snapshot_bytes = appended;
    }
    match written {
        Ok(Ok(held)) => {
            metrics::histogram!(metric_names::RAFT_SNAPSHOT_SECONDS).record(began.elapsed().as_secs_f64());
            tracing::debug!(index = held.stored.index, bytes = held.stored.bytes, "snapshot");
            if node.engine.snapshot().await.is_err() {
                tracing::debug!("raft has stopped: the log is not compacted");
            }
        }
        Ok(Err(error)) => tracing::warn!(%error, "no snapshot could be written: the log is not compacted"),
        Err(error) => tracing::warn!(%error, "no snapshot could be written: the log is not compacted"),
    }
}

#[expect(clippy::cast_precision_loss, reason = "gauges")]
fn gauge(node: &Node) {
    let local = node.local();
    for (role, label) in [
        (RaftRole::Leader, "leader"),
        (RaftRole::Follower, "follower"),
        (RaftRole::Candidate, "candidate"),
        (RaftRole::Learner, "learner"),
    ] {
        metrics::gauge!(metric_names::RAFT_ROLE, "role" => label).set(if local.role == role { 1.0 } else { 0.0 });
    }
    metrics::gauge!(metric_names::RAFT_VOTERS).set(node.raft_status().voters.len() as f64);
    metrics::gauge!(metric_names::RAFT_TERM).set(local.term as f64);
    metrics::gauge!(metric_names::RAFT_LAST_INDEX).set(local.last_index as f64);
    metrics::gauge!(metric_names::RAFT_COMMIT_INDEX).set(local.committed as f64);
    metrics::gauge!(metric_names::RAFT_APPLIED_INDEX).set(local.applied as f64);
    metrics::gauge!(metric_names::RAFT_ENFORCED_INDEX).set(local.enforced as f64);
    metrics::gauge!(metric_names::RAFT_LAG).set(local.last_index.saturating_sub(local.enforced) as f64);
    let Delays { round_trip, sync } = node.delays();
    metrics::gauge!(metric_names::RAFT_ROUND_TRIP_SECONDS).set(round_trip.unwrap_or_default().as_secs_f64());
    metrics::gauge!(metric_names::RAFT_SYNC_SECONDS).set(sync.unwrap_or_default().as_secs_f64());
    metrics::gauge!(metric_names::FEATURE_LEVEL).set(node.applied().state.registry.feature_level);
    metrics::gauge!(metric_names::RAFT_FAILED).set(if local.failed.is_some() { 1.0 } else { 0.0 });
    metrics::gauge!(metric_names::LEASE_REMAINING_SECONDS).set(local.authority_ms as f64 / 1000.0);
    let offset_ms = node.clock.utc_ms() as f64 - node.time().wall.0 as f64;
    metrics::gauge!(metric_names::CLOCK_OFFSET_SECONDS).set(if node.time() == At::default() {
        0.0
    } else {
        offset_ms / 1000.0
    });
    metrics::gauge!(metric_names::DISK_LOW).set(if local.disk_low { 1.0 } else { 0.0 });
}

/// Shows which rates are divided. Takes those of the last call, and returns the present ones.
fn gauge_divisions(node: &Node, before: Vec<machine::Name>) -> Vec<machine::Name> {
    let applied = node.applied();
    let divisions = &applied.state.buckets.divisions;
    for limit in before.iter().chain(divisions.keys()) {
        metrics::gauge!(metric_names::LIMIT_DIVIDED, "limit" => limit.to_string())
            .set(u8::from(divisions.contains_key(limit)));
    }
    divisions.keys().cloned().collect()
}

/// Sets the gauges of the node's limits, and returns how long to wait before the next time.
#[expect(clippy::cast_precision_loss, reason = "gauges are floats")]
fn gauge_limits(node: &Node) -> Duration {
    let holds = node.allowances().holds();
    metrics::gauge!(metric_names::LIMIT_SLOTS).set(holds.slots as f64);
    metrics::gauge!(metric_names::LIMIT_WAITING).set(holds.waiting as f64);
    metrics::gauge!(metric_names::LIMIT_STRANDED_TOKENS).set(holds.tokens as f64);
    metrics::gauge!(metric_names::LIMIT_SHARES).set(holds.shares as f64);
    metrics::gauge!(metric_names::LIMIT_PLACES_HELD).set(holds.places.unwrap_or(0) as f64);
    for (limit, in_use) in holds.places.map(|_| node.allowances().places_in_use()).unwrap_or_default() {
        metrics::gauge!(metric_names::LIMIT_PLACES_IN_USE, "limit" => limit.to_string(), "scope" => "cluster")
            .set(in_use as f64);
    }
    LIMIT_GAUGES_PAUSE_PER_SLOT.saturating_mul(u32::try_from(holds.slots).unwrap_or(u32::MAX))
}
