//! A worker's background task. It cancels in-flight requests whose credential is no longer valid: immediately on
//! request, and once a second for expired credentials and a lost lease. It also evicts unused limit state.

use crate::{
    admission::{
        standing::{self, CHECK_INTERVAL},
        suspension,
    },
    state::{
        anomalies,
        resolve::TokenRechecks,
        worker::{RevocationCheck, Worker},
    },
};
use access::RunningCheck;
use connections::ConnectionState;
use machine::Name;
use metrics::gauge;
use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

/// Checks between evictions of unused slots. A slot is evicted five to ten seconds after its last use.
const CHECKS_PER_AGE: u64 = 5;
/// Checks between evictions of unused tokens. A verified token is evicted five to ten minutes after its last use.
const CHECKS_PER_TOKEN_AGE: u64 = 300;
/// Checks between recording in-flight requests as key uses again, because a WebSocket can last for days.
const CHECKS_PER_USE: u64 = 30;
/// Maximum entries that are dropped on the worker thread. Dropping more there would delay requests.
const DROPPED_MAX: usize = 4_096;
/// How long a cancelled request has to end by itself. If its client reads nothing, the request is never polled.
const CANCEL_TIMEOUT: Duration = Duration::from_millis(100);
/// How long to wait for the connection of a cancelled request to close, which only takes one poll.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the worker ends.
pub(crate) async fn run(worker: Arc<Worker>, mut asked: mpsc::Receiver<RevocationCheck>) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut count: u64 = 0;
    let mut rechecks = TokenRechecks::default();
    let mut issuers: Arc<[_]> = Arc::default();
    let mut consumers = worker.shared.published.load().view.registry.consumers.clone();
    let mut revision = 0;
    loop {
        let settings = &worker.shared.settings;
        // This is when the node is cut off, or earlier if its places are in doubt.
        let places_end_us = settings.allowances.place_cover().ends_us();
        let of_places = Duration::from_micros(places_end_us.saturating_sub(worker.shared.clock.boot_us()));
        let of_lease = settings.allowances.outage().patience_left(&settings.lease);
        let patience = [of_places, of_lease].into_iter().filter(|left| !left.is_zero()).min().unwrap_or_default();
        tokio::select! {
            check = asked.recv() => {
                let Some(done) = check else { return };
                let published = worker.shared.published.load_full();
                let compiled = &*published.compiled;
                let is_same = issuers.iter().map(Arc::as_ptr).eq(compiled.issuers.iter().map(Arc::as_ptr));
                issuers.clone_from(&compiled.issuers);
                let changed = (!is_same).then_some(compiled);
                let (resolved, now) = (&worker.shared.resolver.known, worker.shared.clock.presumed());
                worker.in_flight.check(&published.view, changed, resolved, now);
                worker.in_flight.check_teams(compiled);
                worker.in_flight.check_suspensions(&published.view, now);
                let current = &published.view.registry.consumers;
                let is_other = |name: &Name| consumers.get(name).map(Arc::as_ptr) != current.get(name).map(Arc::as_ptr);
                // A `forbid` can test a scope that a key has gained.
                let is_edited = |credential: &access::CredentialRef| {
                    credential.counted_consumer().is_some_and(is_other)
                        || credential.keys().any(|(key, _)| key.revision > revision)
                };
                worker.in_flight.check_policies(&RunningCheck::new(&published.view, compiled, resolved), is_edited);
                consumers = current.clone();
                revision = published.view.registry.revision;
                end(&worker).await;
                let _ = done.send(());
            }
            // The node is about to be cut off, which must not wait for the next tick.
            () = sleep(patience), if !patience.is_zero() && patience < CHECK_INTERVAL => {
                standing::check_running(&worker);
                end(&worker).await;
            }
            _ = ticks.tick() => {
                rechecks.start(&worker.shared, standing::check_running(&worker));
                end(&worker).await;
                count = count.wrapping_add(1);
                if count.is_multiple_of(CHECKS_PER_USE) {
                    worker.in_flight.note_uses(&worker.shared.key_uses, worker.shared.clock.boot_us());
                }
                let_go(&worker, count);
            }
        }
    }
}

/// Periodic cleanup, including eviction of unused limit state. Worker 0 also handles the state that all workers share.
fn let_go(worker: &Worker, count: u64) {
    anomalies::check(worker);
    let now_us = worker.shared.clock.boot_us();
    let plan = &worker.snapshot().plan;
    plan.limits.flush_costs();
    if worker.shared.connections.lacks_files() {
        plan.pools.iter().for_each(|pool| pool.close_all_idle(now_us));
    }
    for pool in plan.pools.iter() {
        pool.show_in_flight();
        pool.close_idle(now_us);
    }
    if worker.index == 0 {
        let in_flight = worker.shared.in_flight.load(Ordering::Relaxed);
        gauge!(metric_names::REQUESTS_IN_FLIGHT).set(u32::try_from(in_flight).unwrap_or(u32::MAX));
        let published = worker.shared.published.load();
        published.limits.sweep(worker);
        published.targets.iter().for_each(|targets| targets.review_errors(now_us));
        // Gets the current plan, building it if no request has needed it yet.
        let snapshot = worker.snapshot();
        if snapshot.plan.has_cache {
            worker.shared.cache.sweep(&snapshot.view.registry, worker.shared.clock.time().wall.0);
        }
        if count.is_multiple_of(CHECKS_PER_AGE) {
            suspension::show(&published.view.registry, worker.shared.clock.time().wall);
        }
    }
    if count.is_multiple_of(CHECKS_PER_AGE) {
        // Gets the current plan, building it if no request has needed it yet, so that the previous plan can be freed.
        let dropped = worker.snapshot().plan.limits.age();
        if dropped.iter().map(HashMap::len).sum::<usize>() > DROPPED_MAX {
            drop(tokio::task::spawn_blocking(move || drop(dropped)));
        }
    }
    if count.is_multiple_of(CHECKS_PER_TOKEN_AGE) {
        let unused = worker.tokens.lock().age();
        if unused.is_some() {
            drop(tokio::task::spawn_blocking(move || drop(unused)));
        }
    }
}

/// Waits for cancelled requests to end, and closes the connections of those that do not end in time.
async fn end(worker: &Worker) {
    if !worker.in_flight.has_cancelled() {
        return;
    }
    if timeout(CANCEL_TIMEOUT, worker.in_flight.gone()).await.is_ok() {
        return;
    }
    let connections: Vec<Arc<ConnectionState>> = {
        let known = worker.connections.lock();
        worker.in_flight.lingering().iter().filter_map(|id| known.get(id).cloned()).collect()
    };
    connections.iter().for_each(|connection| connection.end());
    if timeout(END_TIMEOUT, worker.in_flight.gone()).await.is_err() {
        tracing::error!("a cancelled request or tunnel has not released its connection");
    }
}
