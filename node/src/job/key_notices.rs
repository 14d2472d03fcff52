//! Notifies a webhook of keys that expire soon, once for the whole cluster. The leader sends a message, retries until
//! it is accepted, and then records its progress in the replicated state. A message is only repeated if the leader is
//! lost between these two steps. The repeat has the same `webhook-id`, unless another key became due in between.

use super::{
    propose,
    runner::{LeaderJob, uncancelled},
    webhook::{DeliveryError, Webhook, quoted},
};
use crate::{config::KeyNoticeSettings, service::health::SharedFindings};
use jiff::Timestamp;
use machine::{
    Command, Name, Registry, Wall,
    command::Precondition,
    key::{Key, KeyId, KeyOrigin},
    tree::Tree,
};
use metrics::counter;
use pki::{enrol::Registrar, sha256};
use raft::Fence;
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How often the leader checks whether a notice is due.
const TICK: Duration = Duration::from_secs(1);
/// The pause after a scan of the keys is this many times its duration, which bounds its share of a CPU.
const SCAN_PART: u32 = 20;
/// Maximum keys in one message.
const KEYS_MAX: usize = 100;

/// Sends notices while this node is the leader.
#[derive(Clone)]
pub(super) struct KeyNotices {
    registrar: Registrar,
    webhook: Webhook,
    before_ms: u64,
    /// Consecutive failed attempts.
    failures: u32,
    findings: SharedFindings,
}

/// The progress of notices: the expiry and id of the last key reported. Stored in the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct NoticeCursor {
    end_ms: u64,
    key: Option<KeyId>,
}

/// The result of scanning all keys for those that expire soon.
#[derive(Debug, Default, PartialEq, Eq)]
struct ExpiringKeys {
    /// The keys that expire first, in order of expiry.
    keys: Vec<NoticeCursor>,
    /// When the next notice is due if no key changes. 0 means now.
    next_ms: u64,
}

#[derive(Serialize)]
struct Message<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    cluster: String,
    keys: Vec<EndingKey<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
}

#[derive(Serialize)]
struct EndingKey<'a> {
    id: String,
    consumer: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    kind: &'static str,
    expires_at: String,
}

impl LeaderJob for KeyNotices {
    const NAME: &'static str = "key_notices";

    async fn on_every_node(self) {
        // Start the counter at 0: Prometheus only detects an increase in a series that already exists.
        counter!(metric_names::KEY_NOTICES_TOTAL, "result" => "failed").increment(0);
    }

    /// Sends notices as they fall due.
    async fn lead(mut self) {
        self.findings.lock().key_notice_error = None;
        let mut pause = TICK;
        // The keys that were last scanned, and when the next notice is due. A whole view would keep old consumers alive.
        let mut checked: Option<(Tree<Key>, u64)> = None;
        loop {
            sleep(pause).await;
            pause = TICK;
            let raft = self.registrar.raft();
            let view = raft.view();
            let now_ms = raft.time().wall.0;
            if checked.as_ref().is_some_and(|(then, next_ms)| now_ms < *next_ms && then.ptr_eq(&view.registry.keys)) {
                continue;
            }
            let (began, before_ms) = (Instant::now(), self.before_ms);
            let Some((progress, revision)) = self.progress(&view.registry) else { continue };
            let scanned = Arc::clone(&view);
            let scanning = tokio::task::spawn_blocking(move || due(&scanned.registry, progress, before_ms, now_ms));
            let Ok(due) = scanning.await else { continue };
            pause = TICK.max(began.elapsed() * SCAN_PART);
            let Some(last) = due.keys.last().copied() else {
                self.findings.lock().key_notice_error = None;
                checked = Some((view.registry.keys.clone(), due.next_ms));
                continue;
            };
            // A message that was delivered but not recorded would be sent again by the next leader.
            let notices = self.clone();
            let delivery = uncancelled(async move {
                notices.send(&view.registry, &due.keys).await?;
                counter!(metric_names::KEY_NOTICES_TOTAL, "result" => "sent").increment(1);
                notices.note(last, revision).await;
                Ok::<(), DeliveryError>(())
            });
            match delivery.await {
                Ok(()) => self.succeeded(),
                Err(error) => pause = self.failed(&error),
            }
        }
    }
}

impl KeyNotices {
    pub(super) fn new(
        registrar: Registrar,
        settings: &KeyNoticeSettings,
        webhook: Webhook,
        findings: SharedFindings,
    ) -> Self {
        let before_ms = u64::try_from(settings.before.as_millis()).unwrap_or(u64::MAX);
        Self { registrar, webhook, before_ms, failures: 0, findings }
    }

    /// The stored cursor and its revision.
    fn progress(&self, registry: &Registry) -> Option<(NoticeCursor, u64)> {
        let Some(note) = registry.notes.get(&note_name()?) else { return Some((NoticeCursor::default(), 0)) };
        // If a newer release wrote a cursor that this one cannot parse, leave it alone.
        Some((serde_json::from_slice(&note.bytes).ok()?, note.revision))
    }

    async fn note(&self, progress: NoticeCursor, revision: u64) {
        let (Some(name), Ok(bytes)) = (note_name(), serde_json::to_vec(&progress)) else {
            return;
        };
        let command = Command::PutNote { name, bytes: bytes.into(), precondition: Precondition::Revision(revision) };
        if let Err(error) = propose(&self.registrar, command, Fence::None).await {
            tracing::info!(%error, "sent key expiry notices could not be recorded: they may be sent twice");
        }
    }

    async fn send(&self, registry: &Registry, due: &[NoticeCursor]) -> Result<(), DeliveryError> {
        let keys = due.iter().filter_map(|due| Some((registry.keys.get(&due.key?)?, due.end_ms)));
        let mut message = Message {
            kind: "key.ending",
            cluster: hex::encode(registry.cluster),
            keys: keys.map(|(key, end_ms)| EndingKey::of(key, end_ms)).collect(),
            text: None,
        };
        // The id leaves out `text`, so that a leader of an older release repeats the message with the same id.
        let named = serde_json::to_vec(&message).map_err(DeliveryError::new)?;
        let id = format!("key_ending_{}", hex::encode(sha256(&named).get(..16).unwrap_or_default()));
        message.text = summary(&message.keys);
        self.webhook.post(&id, serde_json::to_vec(&message).map_err(DeliveryError::new)?).await
    }

    fn succeeded(&mut self) {
        self.findings.lock().key_notice_error = None;
        if std::mem::take(&mut self.failures) > 0 {
            tracing::info!(host = self.webhook.host(), "key expiry notices are being delivered again");
        }
    }

    /// Counts a failure and returns the backoff. Only the first of consecutive failures is logged.
    fn failed(&mut self, error: &DeliveryError) -> Duration {
        counter!(metric_names::KEY_NOTICES_TOTAL, "result" => "failed").increment(1);
        self.findings.lock().key_notice_error = Some(error.to_string());
        if self.failures == 0 {
            tracing::warn!(host = self.webhook.host(), %error, "a key expiry notice could not be sent: retrying");
        }
        let backoff = error.backoff(self.failures);
        self.failures = self.failures.saturating_add(1);
        backoff
    }
}

/// The name of the note in the replicated state.
fn note_name() -> Option<Name> {
    Name::new("key-notices").ok()
}

/// The keys after the cursor `told` that expire within the notice period.
fn due(registry: &Registry, told: NoticeCursor, before_ms: u64, now_ms: u64) -> ExpiringKeys {
    let mut due = ExpiringKeys { keys: Vec::new(), next_ms: u64::MAX };
    for key in &registry.keys {
        let Some(Wall(end_ms)) = key.current().not_after else { continue };
        let ending = NoticeCursor { end_ms, key: Some(key.id) };
        if key.revoked_at().is_some() || end_ms <= now_ms || ending <= told {
            continue;
        }
        if key.is_ending(Wall(end_ms), before_ms, Wall(now_ms)) {
            due.keys.push(ending);
            if due.keys.len() >= 16 * KEYS_MAX {
                due.keys.select_nth_unstable(KEYS_MAX);
                due.keys.truncate(KEYS_MAX);
            }
        } else if end_ms - now_ms > before_ms {
            due.next_ms = due.next_ms.min(end_ms - before_ms);
        }
    }
    due.keys.sort_unstable();
    due.keys.truncate(KEYS_MAX);
    due
}

impl<'a> EndingKey<'a> {
    fn of(key: &'a Key, end_ms: u64) -> Self {
        let time = i64::try_from(end_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        Self {
            id: key.id.to_string(),
            consumer: key.consumer().as_str(),
            name: key.label(),
            kind: if key.origin == KeyOrigin::Password { "password" } else { "api_key" },
            expires_at: time.unwrap_or(Timestamp::MAX).to_string(),
        }
    }
}

/// One line about the keys of a message, for chat services.
fn summary(keys: &[EndingKey<'_>]) -> Option<String> {
    let (EndingKey { id, consumer, name, expires_at, .. }, others) = keys.split_first()?;
    let name = name.map(|name| format!(" ({})", quoted(name))).unwrap_or_default();
    let others = match others.len() {
        0 => String::new(),
        1 => " 1 more key expires soon.".to_owned(),
        count => format!(" {count} more keys expire soon."),
    };
    Some(format!("The key {}{name} of {} expires at {expires_at}.{others}", quoted(id), quoted(consumer)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::key::{KeyFields, Secret, SecretHash};

    const DAY: u64 = 86_400_000;

    fn registry(keys: &[(u8, u64, Option<u64>)]) -> Registry {
        let mut registry = Registry::default();
        for (id, created, end) in keys {
            let fields = KeyFields {
                id: KeyId([*id; 10]),
                consumer: Name::new("acme").unwrap(),
                label: None,
                scopes: None,
                origin: KeyOrigin::Issued,
                current: Secret { hash: SecretHash([*id; 32]), not_after: end.map(|day| Wall(day * DAY)) },
                previous: None,
                created_at: Wall(created * DAY),
                revoked_at: None,
                revision: 1,
            };
            registry.add_key(fields.into());
        }
        registry
    }

    #[test]
    fn each_key_is_due_once_in_order_of_expiry() {
        // Key 3 never expires, key 4 has a lifetime of only two days, key 5 has expired, and key 6 is not due yet.
        let keys = [
            (1, 0, Some(109)),
            (2, 0, Some(105)),
            (3, 0, None),
            (4, 99, Some(101)),
            (5, 0, Some(99)),
            (6, 0, Some(130)),
        ];
        let registry = registry(&keys);
        let told = |due: &ExpiringKeys| due.keys.iter().map(|one| one.key.unwrap().0[0]).collect::<Vec<u8>>();
        let first = due(&registry, NoticeCursor::default(), 10 * DAY, 100 * DAY);
        assert_eq!((told(&first), first.next_ms), (vec![2, 1], 120 * DAY));
        let after = due(&registry, first.keys[0], 10 * DAY, 100 * DAY);
        assert_eq!(told(&after), [1]);
        assert!(due(&registry, first.keys[1], 10 * DAY, 100 * DAY).keys.is_empty());
        assert_eq!(told(&due(&registry, first.keys[1], 10 * DAY, 120 * DAY)), [6]);
    }
}
