//! Delivers the notices of `notify_at` to the webhook of key notices. The replicated state queues a notice in the entry
//! that reaches its threshold, and keeps it until a leader records its delivery. A notice is repeated only if the leader
//! is lost in between, and then has the same `webhook-id`.

use super::{
    key_notices::KeyNotices,
    propose,
    runner::{LeaderJob, uncancelled},
};
use jiff::Timestamp;
use machine::{Command, Feature, Name, Wall, usage::UsageNotice};
use metrics::counter;
use pki::{enrol::Registrar, sha256};
use raft::Fence;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks for notices, and the initial backoff.
const TICK: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10 * 60);
/// How long notices are sent before their delivery is recorded.
const BATCH_TIME: Duration = Duration::from_secs(1);

/// Sends notices while this node is the leader.
#[derive(Clone)]
pub(super) struct UsageNotices {
    registrar: Registrar,
    webhook: KeyNotices,
}

impl LeaderJob for UsageNotices {
    const NAME: &'static str = "usage_notices";
    const LEVEL: u32 = Feature::Plans.level();

    async fn on_every_node(self) {
        // Start the counter at 0: Prometheus only detects an increase in a series that already exists.
        counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "failed").increment(0);
    }

    async fn lead(self) {
        let mut backoff: Option<Duration> = None;
        loop {
            if self.registrar.raft().state().buckets.usage.notices.is_empty() {
                self.webhook.findings.lock().usage_notice_error = None;
                sleep(TICK).await;
                continue;
            }
            let notices = self.clone();
            let delivery = uncancelled(async move { notices.deliver().await }).await;
            self.webhook.findings.lock().usage_notice_error = delivery.clone().err();
            match delivery {
                Ok(()) => backoff = None,
                Err(error) => {
                    counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "failed").increment(1);
                    if backoff.is_none() {
                        tracing::warn!(%error, "a usage notice could not be delivered: retrying");
                    }
                    let pause = backoff.map_or(TICK, |last| last.saturating_mul(2).min(RETRY_MAX));
                    backoff = Some(pause);
                    sleep(pause).await;
                }
            }
        }
    }
}

impl UsageNotices {
    pub(super) const fn new(registrar: Registrar, webhook: KeyNotices) -> Self {
        Self { registrar, webhook }
    }

    /// Sends the oldest notices in order, and records those that the webhook accepted.
    async fn deliver(&self) -> Result<(), String> {
        let (cluster, notices) = {
            let state = self.registrar.raft().state();
            (state.registry.cluster, state.buckets.usage.notices)
        };
        let (until, mut below, mut sent) = (Instant::now() + BATCH_TIME, 0, Ok(()));
        while let Some((number, notice)) = notices.get_next(&below).filter(|_| sent.is_ok() && Instant::now() < until) {
            let (id, body) = message(&cluster, notice);
            sent = self.webhook.post(&id, body).await;
            if sent.is_ok() {
                counter!(metric_names::USAGE_NOTICES_TOTAL, "result" => "sent").increment(1);
                below = number.saturating_add(1);
            }
        }
        if below > 0 {
            let recorded = propose(&self.registrar, Command::ForgetUsageNotices { below }, Fence::None).await;
            recorded.map_err(|error| error.to_string())?;
            // The next batch must start from a state that has this entry.
            self.registrar.raft().read().await.map_err(|error| error.to_string())?;
        }
        sent
    }
}

/// The id and the body of a notice. The id depends only on the quota, the subject, the window and the threshold.
fn message(cluster: &[u8; 16], notice: &UsageNotice) -> (String, Vec<u8>) {
    let UsageNotice { bucket, percent, used, amount, plan, window_end, at } = notice;
    let named = format!("{} {} {percent} {}", bucket.limit, window_end.0, hex::encode(&bucket.subject));
    let id = format!("quota_threshold_{}", hex::encode(sha256(named.as_bytes()).get(..16).unwrap_or_default()));
    let time = |wall: &Wall| {
        let time = i64::try_from(wall.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        time.unwrap_or(Timestamp::MAX).to_string()
    };
    let body = json!({
        "type": "quota.threshold",
        "id": id,
        "cluster": hex::encode(cluster),
        "limit": bucket.limit.as_str(),
        "subject": resources::subject::text(&bucket.subject),
        "plan": plan.as_ref().map(Name::as_str),
        "percent": percent,
        "used": used,
        "amount": amount,
        "window_end": time(window_end),
        "reached_at": time(at),
    });
    (id, body.to_string().into_bytes())
}
