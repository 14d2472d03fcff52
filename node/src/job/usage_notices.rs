//! Delivers the notices of quotas (`notify_at`) and of suspensions (`notify`) to the webhook. The replicated state queues
//! a notice in the entry that causes it, and keeps it until a leader records its delivery. A delivered notice is repeated
//! only if the leader is lost in between, and then has the same `webhook-id`. `queue` decides the order of attempts.

mod queue;
mod suspensions;

use super::{
    propose,
    runner::LeaderJob,
    webhook::{DeliveryError, Webhook, quoted},
};
use crate::service::health::SharedFindings;
use jiff::Timestamp;
use machine::{Command, Name, Registry, Wall, usage::UsageNotice};
use metrics::counter;
use pki::{enrol::Registrar, sha256};
use queue::{DeliveryAttempt, DeliveryQueue};
use raft::Fence;
use serde_json::json;
use std::{collections::BTreeSet, panic::resume_unwind, time::Duration};
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

/// How often the leader checks for notices and retries, and records deliveries.
const TICK: Duration = Duration::from_millis(250);
/// A failed attempt stays in flight for at least this long. That bounds the attempts per second on a webhook that is
/// down, without slowing one that works.
const FAILED_ATTEMPT_TIME: Duration = Duration::from_secs(1);
/// Maximum numbers in one [`Command::ForgetNotices`].
const FORGOTTEN_MAX: usize = 4096;

/// Sends notices while this node is the leader.
#[derive(Clone)]
pub(super) struct UsageNotices {
    registrar: Registrar,
    webhook: Webhook,
    findings: SharedFindings,
}

/// What one leader knows about deliveries. The next leader starts again from the replicated state.
#[derive(Default)]
struct DeliveryProgress {
    queue: DeliveryQueue,
    /// The notices below this number have been added to the queue.
    queued_below: u64,
    in_flight: JoinSet<(DeliveryAttempt, Result<(), FailedDelivery>)>,
    /// The delivered notices that the replicated state still holds.
    delivered: BTreeSet<u64>,
}

struct FailedDelivery {
    error: DeliveryError,
    at: Instant,
}

impl LeaderJob for UsageNotices {
    const NAME: &'static str = "usage_notices";

    async fn on_every_node(self) {
        // Start the counter at 0: Prometheus only detects an increase in a series that already exists.
        counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "failed").increment(0);
    }

    async fn lead(self) {
        self.findings.lock().usage_notice_error = None;
        let (mut progress, mut ticks) = (DeliveryProgress::default(), interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.record(&mut progress.delivered).await,
                Some(ended) = progress.in_flight.join_next() => match ended.map_err(JoinError::try_into_panic) {
                    Ok((attempt, result)) => self.finish_attempt(&mut progress, attempt, result),
                    Err(Ok(panic)) => resume_unwind(panic),
                    // The runtime is shutting down.
                    Err(Err(_)) => {}
                },
            }
            self.start_attempts(&mut progress);
        }
    }
}

impl UsageNotices {
    pub(super) const fn new(registrar: Registrar, webhook: Webhook, findings: SharedFindings) -> Self {
        Self { registrar, webhook, findings }
    }

    /// Queues the new notices, and starts the attempts that are due.
    fn start_attempts(&self, progress: &mut DeliveryProgress) {
        let state = self.registrar.raft().state();
        let (notices, of_suspensions) = (&state.buckets.usage.notices, &state.suspension_notices.queued);
        if (notices.is_empty() && of_suspensions.is_empty()) || !progress.queue.is_retrying() {
            self.findings.lock().usage_notice_error = None;
        }
        // Both kinds are numbered by one counter.
        let from = std::mem::replace(&mut progress.queued_below, state.buckets.usage.counters.next_notice);
        for (number, notice) in notices.range(from..) {
            progress.queue.add(*number, &notice.bucket);
        }
        for (number, notice) in of_suspensions.range(from..) {
            progress.queue.add(*number, &suspensions::sequence(notice));
        }
        let now = Instant::now();
        while let Some(attempt) = progress.queue.start(now) {
            let (registry, number) = (&state.registry, attempt.number);
            let of_suspension = || Some(suspensions::message(registry, number, of_suspensions.get(&number)?));
            let of_quota = notices.get(&number).map(|notice| message(registry, number, notice));
            let Some((id, body)) = of_quota.or_else(of_suspension) else {
                progress.queue.finish(attempt, None);
                continue;
            };
            let webhook = self.webhook.clone();
            progress.in_flight.spawn(async move {
                let result = webhook.post(&id, body).await;
                let result = result.map_err(|error| FailedDelivery { error, at: Instant::now() });
                if result.is_err() {
                    sleep_until(now + FAILED_ATTEMPT_TIME).await;
                }
                (attempt, result)
            });
        }
    }

    fn finish_attempt(
        &self,
        progress: &mut DeliveryProgress,
        attempt: DeliveryAttempt,
        result: Result<(), FailedDelivery>,
    ) {
        let retry_at = match result {
            Ok(()) => {
                counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "sent").increment(1);
                progress.delivered.insert(attempt.number);
                None
            }
            Err(FailedDelivery { error, at }) => {
                counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "failed").increment(1);
                if !progress.queue.is_retrying() {
                    let host = self.webhook.host();
                    tracing::warn!(host, %error, "a usage notice could not be delivered: retrying");
                }
                self.findings.lock().usage_notice_error = Some(error.to_string());
                Some(at + error.backoff(attempt.earlier_failures))
            }
        };
        progress.queue.finish(attempt, retry_at);
    }

    /// Removes delivered notices from the replicated state. After a failure, the next tick tries again.
    async fn record(&self, delivered: &mut BTreeSet<u64>) {
        let Some((command, last)) = forgetting(delivered) else { return };
        match propose(&self.registrar, command, Fence::None).await {
            Ok(_) => *delivered = delivered.split_off(&last.saturating_add(1)),
            Err(error) => tracing::debug!(%error, "delivered usage notices could not be recorded: retrying"),
        }
    }
}

/// The command that forgets the delivered notices up to some number, and that number.
fn forgetting(delivered: &BTreeSet<u64>) -> Option<(Command, u64)> {
    let numbers: Vec<u64> = delivered.iter().copied().take(FORGOTTEN_MAX).collect();
    let last = *numbers.last()?;
    Some((Command::ForgetNotices(numbers), last))
}

/// The id and the body of a notice.
fn message(registry: &Registry, number: u64, notice: &UsageNotice) -> (String, Vec<u8>) {
    let UsageNotice { bucket, percent, used, amount, plan, window_end, at } = notice;
    let (id, subject) = (notice_id(registry, number, notice), resources::subject::text(&bucket.subject));
    let of_subject = if subject.is_empty() { String::new() } else { format!(" for {}", quoted(&subject)) };
    let text = format!(
        "The quota {} has reached {percent}%{of_subject}: {used} of {amount} used. Its window ends at {}.",
        quoted(bucket.limit.as_str()),
        time(*window_end)
    );
    let body = json!({
        "type": "quota.threshold",
        "id": id,
        "cluster": hex::encode(registry.cluster),
        "limit": bucket.limit.as_str(),
        "subject": subject,
        "plan": plan.as_ref().map(Name::as_str),
        "percent": percent,
        "used": used,
        "amount": amount,
        "window_end": time(*window_end),
        "reached_at": time(*at),
        "text": text,
    });
    (id, body.to_string().into_bytes())
}

fn time(wall: Wall) -> String {
    let time = i64::try_from(wall.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// Receivers drop an id that they have seen, so it must differ between clusters, and when a threshold is reached again
/// after a top-up. A restore can reuse a number, but not its time.
fn notice_id(registry: &Registry, number: u64, notice: &UsageNotice) -> String {
    let UsageNotice { bucket, percent, window_end, at, .. } = notice;
    let subject = hex::encode(&bucket.subject);
    let cluster = hex::encode(registry.cluster);
    let named = format!("{} {} {percent} {subject} {cluster} {number} {}", bucket.limit, window_end.0, at.0);
    format!("quota_threshold_{}", hex::encode(sha256(named.as_bytes()).get(..16).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::allowance::BucketId;

    fn notice(at: u64) -> UsageNotice {
        let bucket = BucketId { limit: Name::new("monthly").unwrap(), subject: b"acme".as_slice().into() };
        UsageNotice { bucket, percent: 80, used: 8, amount: 10, plan: None, window_end: Wall(60_000), at: Wall(at) }
    }

    #[test]
    fn the_id_depends_on_the_cluster_the_number_and_the_time() {
        let id = |(cluster, number, at)| {
            notice_id(&Registry { cluster: [cluster; 16], ..Registry::default() }, number, &notice(at))
        };
        assert_eq!(BTreeSet::from([(1, 1, 1), (2, 1, 1), (1, 2, 1), (1, 1, 2)].map(id)).len(), 4);
    }

    #[test]
    fn delivered_notices_are_forgotten_by_number() {
        assert_eq!(forgetting(&[4, 6].into()), Some((Command::ForgetNotices(vec![4, 6]), 6)));
        assert_eq!(forgetting(&BTreeSet::new()), None);
    }
}
