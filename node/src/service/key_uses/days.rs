//! Records the day of each key's last use in the replicated state. Every node does so for its own gateway.
//!
//! The gateway's table of uses cannot be listed, so a pass asks it about every key, and proposes the days that the state
//! lacks. A pass remembers nothing of its proposals: what a failed one leaves is found again by the next.

use crate::{job, service::local_gateway::LocalGateway};
use gateway::GatewayHandle;
use machine::{
    Command, Registry, State, Wall,
    cap::KEYS_PER_USE_REPORT_MAX,
    key::{Key, KeyId, SecretHash, last_use::day_of},
};
use raft::Fence;
use std::time::Duration;

/// The shortest pause between two passes.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause for each key, which keeps the passes to a small part of one core: 50 s for a million keys.
const PAUSE_PER_KEY: Duration = Duration::from_micros(50);
/// Keys that are examined before other tasks get their turn.
const EXAMINED_MAX: usize = 1024;
/// How long a stopping node waits for its last pass.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes passes for as long as the node runs.
pub(crate) async fn keep(local: LocalGateway) {
    let raft = local.registrar.raft();
    let mut earlier = raft.view();
    loop {
        let keys = u32::try_from(raft.view().registry.keys.len()).unwrap_or(u32::MAX);
        tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_KEY.saturating_mul(keys))).await;
        if raft.local().authority_ms == 0 {
            continue;
        }
        let view = raft.view();
        match record(&local, Some(&earlier.registry)).await {
            Ok(()) => earlier = view,
            Err(error) => tracing::debug!(%error, "the uses of keys are not recorded yet"),
        }
    }
}

/// Makes the last pass, after the gateway has drained.
pub(crate) async fn finish(local: &LocalGateway) {
    if local.registrar.raft().local().authority_ms > 0
        && !matches!(tokio::time::timeout(FINISH_TIMEOUT, record(local, None)).await, Ok(Ok(())))
    {
        tracing::info!("the latest uses of keys could not be recorded");
    }
}

/// Makes one pass. `earlier` is the registry of the last pass, which has the secrets that rotations have dropped since.
pub(super) async fn record(local: &LocalGateway, earlier: Option<&Registry>) -> anyhow::Result<()> {
    let (raft, mut uses, mut after) = (local.registrar.raft(), Vec::new(), None);
    let Some(gateway) = local.running() else { return Ok(()) };
    loop {
        // Other nodes report the same keys, so each step takes the newest state.
        after = examine(gateway, &raft.state(), earlier, after, || raft.time().wall, &mut uses);
        if !uses.is_empty() && (after.is_none() || uses.len() + EXAMINED_MAX > KEYS_PER_USE_REPORT_MAX) {
            job::propose(&local.registrar, Command::RecordKeyUses(std::mem::take(&mut uses)), Fence::None).await?;
        }
        if after.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// Adds the unrecorded uses of the keys that follow `after`. Returns the last key examined, if more may follow.
fn examine(
    gateway: &GatewayHandle,
    state: &State,
    earlier: Option<&Registry>,
    after: Option<KeyId>,
    now: impl FnOnce() -> Wall,
    uses: &mut Vec<(KeyId, u32)>,
) -> Option<KeyId> {
    let following = state.registry.keys.from(&after.unwrap_or(KeyId([0; 10]))).filter(|key| Some(key.id) != after);
    let keys: Vec<&Key> = following.take(EXAMINED_MAX).collect();
    let (mut holders, mut secrets): (Vec<&Key>, Vec<SecretHash>) = Default::default();
    for &key in &keys {
        let before = earlier.filter(|earlier| key.revision > earlier.revision).and_then(|it| it.keys.get(&key.id));
        for secret in key.secrets().chain(before.into_iter().flat_map(Key::secrets)) {
            holders.push(key);
            secrets.push(secret.hash);
        }
    }
    // The clock is read after the table, so that a use near midnight can only count for the later day.
    let (used, now) = (gateway.key_uses(&secrets).used, now());
    for (key, ago) in holders.into_iter().zip(used).filter_map(|(key, ago)| Some((key, ago?))) {
        let day = day_of(Wall(now.0.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))));
        // A use before the key's creation is that of another secret with the same cells.
        if day < day_of(key.created_at()) || state.key_uses.days.get(&key.id).is_some_and(|known| *known >= day) {
            continue;
        }
        match uses.last_mut().filter(|(id, _)| *id == key.id) {
            Some((_, latest)) => *latest = day.max(*latest),
            None => uses.push((key.id, day)),
        }
    }
    keys.last().filter(|_| keys.len() == EXAMINED_MAX).map(|key| key.id)
}
