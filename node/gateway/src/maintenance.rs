//! What a worker does beside requests: it ends what is in flight of a credential that holds no more, at once when it is
//! asked to and once a second for what has ended by time; and it lets go of what its limits have not used for a while.

use super::{Worker, habits, suspension, worker::RevocationCheck};
use crate::listen::connection::Connection;
use metrics::{counter, gauge};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, timeout},
};

/// How often it looks without being asked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After so many of them it lets go of slots that were not used: five seconds to ten after they were.
const CHECKS_PER_AGE: u64 = 5;
/// After so many of them what is in flight counts as a use of its key again: a WebSocket can last for days.
const CHECKS_PER_USE: u64 = 30;
/// Entries that are dropped on the spot; more would hold up requests.
const DROPPED_MAX: usize = 4_096;
/// How long what is cancelled may take to let go by itself. A client that takes nothing keeps it from being asked at all.
const LET_GO_TIMEOUT: Duration = Duration::from_millis(100);
/// How long its connection may take to end: it only has to be looked at.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the worker ends.
pub(crate) async fn run(worker: Arc<Worker>, mut asked: mpsc::Receiver<RevocationCheck>) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut count: u64 = 0;
    loop {
        tokio::select! {
            check = asked.recv() => {
                let Some(done) = check else { return };
                let view = Arc::clone(&worker.shared.published.load().view);
                let cancelled = worker.in_flight.check(&view, worker.shared.clock.time().wall);
                end(&worker, cancelled).await;
                let _ = done.send(());
            }
            _ = ticks.tick() => {
                let cancelled = worker.in_flight.check_expiry(worker.shared.clock.time().wall);
                end(&worker, cancelled).await;
                count = count.wrapping_add(1);
                if count.is_multiple_of(CHECKS_PER_USE) {
                    worker.in_flight.note_uses(&worker.shared.key_uses, worker.shared.clock.boot_us());
                }
                let_go(&worker, count);
            }
        }
    }
}

/// Lets go of what the limits have not used for a while. The first worker does it for what all of them share.
fn let_go(worker: &Worker, count: u64) {
    habits::look(worker);
    let now_us = worker.shared.clock.boot_us();
    for pool in &worker.snapshot().plan.pools {
        pool.show_in_flight();
        pool.close_idle(now_us);
    }
    if worker.index == 0 {
        let in_flight = worker.shared.in_flight.load(Ordering::Relaxed);
        gauge!("quorate_requests_in_flight").set(u32::try_from(in_flight).unwrap_or(u32::MAX));
        let published = worker.shared.published.load();
        published.limits.sweep(worker);
        // The plan in force: one that no request has asked for yet is made.
        let snapshot = worker.snapshot();
        if snapshot.plan.has_cache {
            worker.shared.cache.sweep(&snapshot.view.registry, worker.shared.clock.time().wall.0);
        }
        if count.is_multiple_of(CHECKS_PER_AGE) {
            suspension::show(&published.view.registry, worker.shared.clock.time().wall);
        }
    }
    if count.is_multiple_of(CHECKS_PER_AGE) {
        // The plan in force: one that no request has asked for yet is made, and the one before can go.
        let dropped = worker.snapshot().plan.limits.age();
        if dropped.iter().map(HashMap::len).sum::<usize>() > DROPPED_MAX {
            drop(tokio::task::spawn_blocking(move || drop(dropped)));
        }
    }
}

/// Waits until what was cancelled has let go, and ends the connections of what has not.
async fn end(worker: &Worker, cancelled: usize) {
    if cancelled == 0 {
        return;
    }
    counter!("quorate_requests_cut_total").increment(cancelled as u64);
    if timeout(LET_GO_TIMEOUT, worker.in_flight.gone()).await.is_ok() {
        return;
    }
    let connections: Vec<Arc<Connection>> = {
        let known = worker.connections.lock();
        worker.in_flight.lingering().iter().filter_map(|id| known.get(id).cloned()).collect()
    };
    connections.iter().for_each(|connection| connection.end());
    if timeout(END_TIMEOUT, worker.in_flight.gone()).await.is_err() {
        tracing::error!("something in flight of an ended credential does not let go of its connection");
    }
}
