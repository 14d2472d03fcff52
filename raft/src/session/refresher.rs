//! Refreshes this node's allowances. It asks the leader in time for buckets that are in use or have waiting requests,
//! and returns unused allowances. At most one request is in flight, and new demand accumulates meanwhile. With no
//! bucket in use, the task sleeps.
//!
//! This module only puts the request into the [`RequestQueue`]. The session sends it to the leader, resends it if the
//! leader changes, and delivers the reply.

use crate::{codec, node::Node};
use ::session::pacing::return_time_us;
use allowances::{Allowances, Clock};
use bytes::Bytes;
use machine::{
    allowance::{Acquire, AcquireReply},
    bucket::BucketReport,
    cap::LIMIT_TOKENS_MAX,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Minimum interval between two passes that find nothing to request.
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(1);

/// After each pass the refresher rests for this multiple of the pass's duration. A pass takes longer with more buckets
/// in use, and blocks workers that encounter a new bucket.
const REST: u32 = 4;

/// How long a stopping node waits for the reply in flight, and then again for the reply to its last request. Allowances
/// that it fails to return are unavailable to all nodes until it starts again.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a stopping node checks for the reply.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A request to the leader.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub(crate) acquire: Acquire,
    /// `acquire`, encoded for the wire.
    pub(crate) record: Bytes,
    written: Instant,
}

/// Holds the pending request for the task that runs the session with the leader.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    pending: watch::Sender<Option<Arc<PendingRequest>>>,
    answered: Notify,
    closing: CancellationToken,
}

impl Default for RequestQueue {
    fn default() -> Self {
        Self { pending: watch::Sender::new(None), answered: Notify::new(), closing: CancellationToken::new() }
    }
}

impl RequestQueue {
    /// Watches the pending request. A new session sends the current one.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<PendingRequest>>> {
        self.pending.subscribe()
    }

    fn put(&self, mut acquire: Acquire) {
        allowances::inject_bug!(ClosesAsSpent, {
            for (_, report) in &mut acquire.reports {
                if let BucketReport::Closed { spent, .. } = report {
                    *spent = LIMIT_TOKENS_MAX;
                }
            }
        });
        match codec::encode(&acquire) {
            Ok(record) => {
                self.pending.send_replace(Some(Arc::new(PendingRequest { acquire, record, written: Instant::now() })));
            }
            // The request's parts are bounded, so it always fits. If it did not, it would time out like a lost request.
            Err(error) => tracing::error!(%error, "a request for allowances could not be written"),
        }
    }

    /// Delivers the leader's reply.
    pub(crate) fn answered(&self, allowances: &Allowances, clock: &dyn Clock, request: u64, answer: &AcquireReply) {
        let taken = allowances.accept(request, answer, clock.boot_us());
        // Wake the refresher in any case: a reply that arrives too late leaves allowances to return.
        self.answered.notify_one();
        if !taken {
            return;
        }
        self.pending.send_if_modified(|pending| {
            let of_it = pending.take_if(|pending| pending.acquire.request == request);
            if let Some(pending) = &of_it {
                metrics::histogram!(metric_names::LIMIT_ACQUIRE_SECONDS)
                    .record(pending.written.elapsed().as_secs_f64());
            }
            of_it.is_some()
        });
    }
}

/// Requests allowances until the node starts returning them at shutdown.
pub(crate) async fn ask(node: Arc<Node>) {
    let (allowances, request_queue) = (node.allowances(), node.request_queue());
    let mut has_file = inherit(&node).await;
    while !request_queue.closing.is_cancelled() {
        let began = Instant::now();
        // Read the clock before building the request: the lifetime of the granted allowances counts from here.
        let now_us = node.clock.boot_us();
        let acquire = allowances.collect(now_us);
        let took = began.elapsed();
        let rested = Instant::now() + took * REST;
        if let Some(acquire) = acquire {
            node.batcher.work.collected(&acquire, took, took * REST);
            request_queue.put(acquire);
        }
        if has_file && !allowances.has_inherited() {
            has_file = false;
            if let Err(error) = node.closes.remove().await {
                tracing::warn!(%error, "the file `closes` has been reported, but could not be removed");
            }
        }
        let (next_us, asking) = (allowances.next_us(), allowances.is_asking());
        let pause = Duration::from_micros(next_us.unwrap_or(0).saturating_sub(now_us)).max(CHECK_PAUSE_MIN);
        tokio::select! {
            () = tokio::time::sleep(pause), if next_us.is_some() => {}
            // Demand that arises while a request is in flight goes into the next request.
            () = allowances.wanted(), if !asking => {}
            () = request_queue.answered.notified() => {}
            () = request_queue.closing.cancelled() => {}
        }
        tokio::time::sleep_until(rested).await;
    }
}

/// Hands the last closes of the previous process to the refresher. Returns whether there was a file of them.
async fn inherit(node: &Node) -> bool {
    if !node.closes.is_found() {
        return false;
    }
    let cluster = node.watch().wait_for(|view| view.registry.is_initialized()).await.map(|view| view.registry.cluster);
    cluster.is_ok_and(|cluster| {
        node.allowances().inherit(node.closes.take(cluster, node.id));
        true
    })
}

/// Returns all allowances when the node stops. What the leader does not confirm in time is stored for the next process.
/// A node that `departs` or was removed has none, so it waits for up to a lease for each reply.
pub(crate) async fn give_back(node: &Node, departs: bool) {
    let (allowances, request_queue) = (node.allowances(), node.request_queue());
    request_queue.closing.cancel();
    let is_last = departs || node.is_dismissed();
    let patience = if is_last { Duration::from_micros(node.timing.lease_us()) } else { CLOSE_TIMEOUT };
    // Wait for the request in flight first: its reply may grant allowances that must be returned too.
    answered(&allowances, Instant::now() + CLOSE_TIMEOUT).await;
    let until = Instant::now() + patience + Duration::from_micros(return_time_us(allowances.buckets()));
    while let Some(acquire) = allowances.close_all(node.clock.boot_us()) {
        request_queue.put(acquire);
        let reply_by = Instant::now() + patience;
        if !answered(&allowances, if is_last { reply_by } else { reply_by.min(until) }).await {
            return store_closes(node).await;
        }
    }
}

async fn store_closes(node: &Node) {
    let view = node.view();
    let closes = node.allowances().take_closes(node.clock.boot_us());
    match node.closes.store(view.registry.cluster, closes).await {
        Ok(()) => tracing::info!("no leader has confirmed this node's last use: it is reported after the next start"),
        Err(error) => tracing::error!(%error, "this node's last use could not be stored: its tokens stay unconfirmed"),
    }
}

async fn answered(allowances: &Allowances, until: Instant) -> bool {
    while allowances.is_asking() && Instant::now() < until {
        tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
    }
    !allowances.is_asking()
}
