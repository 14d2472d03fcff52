//! The task that starts the checks of upstream targets when they are due. `forward/health/probe.rs` has the checks.

use crate::{
    forward::health::{NOT_DUE, check},
    state::worker::Shared,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::sleep;

/// Maximum concurrent checks; the others wait.
const CHECKS_MAX: usize = 64;

/// Minimum pause between scans for due checks. With thousands of targets, one is always due.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(20);

/// Runs checks when they are due, until the worker that runs it stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let running = Arc::new(AtomicUsize::new(0));
    loop {
        let published = shared.published.load_full();
        let now_us = shared.clock.boot_us();
        let mut next_us = NOT_DUE;
        for of in published.targets.iter() {
            for (index, health) in of.targets.iter().enumerate() {
                if of.upstream.health.is_none() && !health.fails_requests.load(Relaxed) {
                    continue;
                }
                let due_us = health.next_check_us.load(Relaxed);
                if due_us > now_us || running.load(Relaxed) >= CHECKS_MAX {
                    next_us = next_us.min(due_us);
                    continue;
                }
                health.next_check_us.store(NOT_DUE, Relaxed);
                running.fetch_add(1, Relaxed);
                let (shared, of, running) = (Arc::clone(&shared), Arc::clone(of), Arc::clone(&running));
                tokio::spawn(async move {
                    let outcome = check(&of, index, &shared.settings).await;
                    of.checked(index, outcome, shared.clock.boot_us());
                    running.fetch_sub(1, Relaxed);
                    shared.target_checks.notify_one();
                });
            }
        }
        drop(published);
        let wait = Duration::from_micros(next_us.saturating_sub(now_us));
        tokio::select! {
            () = sleep(wait), if next_us != NOT_DUE => {}
            () = shared.target_checks.notified() => {}
        }
        sleep(CHECK_PAUSE_MIN).await;
    }
}
