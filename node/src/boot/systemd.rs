//! Notifies systemd (`Type=notify`) of a node's startup, status, reloads and shutdown. Nothing is sent without
//! `NOTIFY_SOCKET` in the environment.

use crate::ops::{Condition, NotReady};
use sd_notify::NotifyState;
use std::{
    sync::{Arc, LazyLock, mpsc},
    time::Duration,
};
use tokio::time::Instant;

/// A node that has waited this long for a majority counts as started. Otherwise, when a cluster is started one machine
/// at a time, `systemctl start` would hang on the first machines and finally kill their nodes.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for the rest of a stop: handing over leadership, returning tokens, and closing the storage.
const STOP_MARGIN: Duration = Duration::from_secs(55);
/// How often the node's condition is polled.
const INTERVAL: Duration = Duration::from_millis(250);
/// Maximum notifications that wait for systemd. A node sends a few with each reload or change of its condition.
const WAITING_MAX: usize = 256;

/// The queue of the thread that sends notifications. A send blocks while systemd reads none. `None` without systemd.
static WAITING: LazyLock<Option<mpsc::SyncSender<String>>> = LazyLock::new(|| {
    std::env::var_os("NOTIFY_SOCKET")?;
    let (queue, waiting) = mpsc::sync_channel::<String>(WAITING_MAX);
    let send = |state: String| {
        if let Err(error) = sd_notify::notify(&[NotifyState::Custom(&state)]) {
            tracing::warn!(%error, state, "systemd could not be notified");
        }
    };
    let thread = std::thread::Builder::new().name("systemd".to_owned());
    let started = thread.spawn(move || waiting.into_iter().for_each(send));
    started.inspect_err(|error| tracing::error!(%error, "systemd cannot be notified")).ok().map(|_| queue)
});

/// Reports when the node has started, and every status change after that. Runs until aborted.
pub(super) async fn report(condition: Arc<Condition>) {
    if WAITING.is_none() {
        return;
    }
    let (mut has_started, mut waits_since, mut said) = (false, None, None);
    loop {
        let condition = condition.ready();
        let starts = !has_started && counts_as_started(condition, &mut waits_since, Instant::now());
        has_started |= starts;
        if has_started && said != Some(condition) {
            said = Some(condition);
            let status = condition.map_or_else(|why| why.to_string(), |()| "the node is ready".to_owned());
            let status = NotifyState::Status(&status);
            if starts { notify(&[NotifyState::Ready, status]) } else { notify(&[status]) }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether a node in this condition is serving, waits for an operator, or has waited long enough for the others.
fn counts_as_started(condition: Result<(), NotReady>, waits_since: &mut Option<Instant>, now: Instant) -> bool {
    match condition {
        Ok(()) | Err(NotReady::Migrating) => true,
        Err(NotReady::CatchingUp | NotReady::Isolated) => {
            now.duration_since(*waits_since.get_or_insert(now)) >= MAJORITY_TIMEOUT
        }
        Err(NotReady::Starting | NotReady::Removed | NotReady::Failed | NotReady::Draining) => false,
    }
}

/// Sets the text of `systemctl status` before [`report`] does.
pub(super) fn status(text: &str) {
    notify(&[NotifyState::Status(text)]);
}

/// Reports that a reload has begun. Must be followed by [`reloaded`].
pub(super) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => tracing::debug!(%error, "systemd could not be notified of a reload"),
    }
}

/// Reports that the reload has finished.
pub(super) fn reloaded() {
    notify(&[NotifyState::Ready]);
}

/// Reports that the node is stopping, and asks for enough time to drain, even beyond the unit's `TimeoutStopSec`.
pub(super) fn stopping(drain: Duration) {
    // The library's own variant ends at 71 minutes.
    let extension = format!("EXTEND_TIMEOUT_USEC={}", drain.saturating_add(STOP_MARGIN).as_micros());
    notify(&[NotifyState::Stopping, NotifyState::Custom(&extension)]);
}

fn notify(state: &[NotifyState<'_>]) {
    let lines: Vec<String> = state.iter().map(NotifyState::to_string).collect();
    if WAITING.as_ref().is_some_and(|queue| queue.try_send(lines.join("\n")).is_err()) {
        tracing::warn!("a notification is dropped, because systemd does not read them");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_majority_counts_as_started_after_the_timeout() {
        let (begin, mut since) = (Instant::now(), None);
        let long = MAJORITY_TIMEOUT * 10;
        assert!(counts_as_started(Ok(()), &mut None, begin));
        assert!(!counts_as_started(Err(NotReady::Starting), &mut since, begin));
        // Loading its data does not count as waiting.
        assert!(!counts_as_started(Err(NotReady::CatchingUp), &mut since, begin + long));
        assert!(!counts_as_started(Err(NotReady::Isolated), &mut since, begin + long + MAJORITY_TIMEOUT / 2));
        assert!(counts_as_started(Err(NotReady::CatchingUp), &mut since, begin + long + MAJORITY_TIMEOUT));
        assert!(!counts_as_started(Err(NotReady::Failed), &mut since, begin + long * 2));
    }
}
