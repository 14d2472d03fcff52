//! Reports when keys were last used on any node, and finishes a key rotation based on that.

use super::{Admin, caller, cluster::now, keys::key_id, write::Write};
use futures::future::BoxFuture;
use machine::{
    Command, Feature, Name, Wall,
    command::Precondition,
    key::{
        Key, Secret, SecretHash,
        last_use::{KeyUseDays, day_of},
    },
    member::NodeId,
    outcome::ObjectKind,
};
use pki::problem::Problem;
use proto::admin::{FinishRotationReply, FinishRotationRequest, KeyInfo, KeyUsesReply, KeyUsesRequest, NodeKeyUses};
use std::{fmt::Debug, time::Duration};
use tonic::{Request, Response, Status};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Reports when key secrets were last presented to the gateways of all nodes.
pub trait KeyUseSource: Debug + Send + Sync + 'static {
    /// Asks each member about these secrets.
    fn ask(&self, secrets: Vec<SecretHash>) -> BoxFuture<'static, Vec<NodeKeyUse>>;

    /// Asks each member to record its uses so far in the replicated state. Returns those that did not confirm it.
    fn record(&self) -> BoxFuture<'static, Vec<Name>>;
}

/// The days of last use that the nodes have recorded. `None` below [`Feature::LastUse`].
pub(super) struct RecordedUses(Option<KeyUseDays>);

impl RecordedUses {
    /// The time after which the key has no recorded use: its creation, the end of the day of its last use, or the end of
    /// the day on which the record began.
    fn unused_since(&self, key: &Key) -> Option<Wall> {
        let uses = self.0.as_ref()?;
        let unrecorded = uses.since.filter(|since| *since >= day_of(key.created_at()));
        let day = uses.days.get(&key.id).copied().max(unrecorded);
        Some(key.created_at().max(day.map(end_of).unwrap_or_default()))
    }

    /// Whether the key has existed since `cutoff`, and has no recorded use after it.
    pub(super) fn is_unused(&self, key: &Key, cutoff: Wall) -> bool {
        self.unused_since(key).is_some_and(|since| since <= cutoff)
    }

    /// A notice, if the record begins too late to show that an older key is unused since `cutoff`.
    pub(super) fn too_short(&self, cutoff: Wall) -> Option<String> {
        let since = self.0.as_ref()?.since.filter(|since| end_of(*since) > cutoff)?;
        let day = jiff::Timestamp::from_second(i64::from(since) * 24 * 60 * 60).ok()?;
        let day = day.strftime("%Y-%m-%d");
        Some(format!("older keys do not count as unused yet: uses are recorded since an upgrade or a restore on {day}"))
    }

    /// Adds the last use to the description of a key.
    pub(super) fn describe(&self, key: &Key, info: KeyInfo) -> KeyInfo {
        let day = self.0.as_ref().and_then(|uses| uses.days.get(&key.id));
        KeyInfo {
            last_used_day_ms: day.map_or(0, |day| u64::from(*day) * DAY_MS),
            unused_since_ms: self.unused_since(key).map_or(0, |since| since.0),
            ..info
        }
    }
}

fn end_of(day: u32) -> Wall {
    Wall((u64::from(day) + 1) * DAY_MS)
}

/// One node's report on some secrets.
#[derive(Clone, Debug)]
pub struct NodeKeyUse {
    /// The reporting node.
    pub node: NodeId,
    /// The node's name.
    pub name: Name,
    /// How long ago the node began tracking uses, and how long ago each secret was last presented. `None` if the node
    /// did not respond.
    pub known: Option<(Duration, Vec<Option<Duration>>)>,
}

impl NodeKeyUse {
    /// How long the first secret is known to have been unused on this node. `None` if the node did not respond.
    fn unused(&self) -> Option<Duration> {
        self.known.as_ref().map(|(known, used)| used.first().copied().flatten().unwrap_or(*known))
    }
}

impl Admin {
    /// The recorded uses. Call it after reading the keys, so that it is no older.
    pub(super) fn recorded_uses(&self) -> RecordedUses {
        let state = self.raft().state();
        RecordedUses(state.registry.require(Feature::LastUse).is_ok().then_some(state.key_uses))
    }

    /// Waits until every node has recorded its uses so far.
    pub(super) async fn record_uses(&self) -> Result<(), Problem> {
        let silent = self.uses.record().await;
        if silent.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = silent.iter().map(Name::as_str).collect();
        let message = format!("these nodes may have seen uses that they have not reported: {}", names.join(", "));
        Err(Problem::refused("unknown_use", message)
            .hint("try again when they respond, or remove them; `quoratectl keys list` shows the reported uses"))
    }

    pub(super) async fn key_uses(&self, request: KeyUsesRequest) -> Result<KeyUsesReply, Problem> {
        let id = key_id(&request.id)?;
        let view = self.read().await?;
        let key = view.registry.keys.get(&id).ok_or_else(|| Problem::not_found(ObjectKind::Key, &request.id))?;
        let nodes = self.uses.ask(key.secrets().map(|secret| secret.hash).collect()).await;
        let now = now(&view, self.raft());
        let ago = |ago: Duration| now.0.saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
        let nodes = nodes.into_iter().map(|node| {
            let answer = NodeKeyUses {
                node: node.node,
                name: node.name.to_string(),
                unreachable: node.known.is_none(),
                ..NodeKeyUses::default()
            };
            let Some((known, used)) = node.known else { return answer };
            // Nodes know the minute of a use, and report its end. That can be after the secret's own end.
            let end = |secret: usize| {
                key.secrets().nth(secret).and_then(|it| it.not_after).into_iter().chain(key.revoked_at())
            };
            let at = |secret: usize| {
                used.get(secret)
                    .copied()
                    .flatten()
                    .map_or(0, |used| end(secret).map(|end| end.0).fold(ago(used), u64::min))
            };
            NodeKeyUses { known_since_ms: ago(known), current_ms: at(0), previous_ms: at(1), ..answer }
        });
        Ok(KeyUsesReply { nodes: nodes.collect() })
    }

    pub(super) async fn finish_rotation(
        &self,
        request: Request<FinishRotationRequest>,
    ) -> Result<Response<FinishRotationReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        let view = self.read().await?;
        let key = view.registry.keys.get(&id).ok_or_else(|| Problem::not_found(ObjectKind::Key, &request.id))?;
        let Some(previous) = previous(key, now(&view, self.raft())) else {
            // This also handles a retry whose first attempt finished the rotation: the outcome is remembered by request
            // id.
            let nothing = self.write(&caller, &write, Command::ImportKeys(Vec::new())).await?;
            return Ok(Response::new(FinishRotationReply { result: Some(nothing.result()), unused_since_ms: 0 }));
        };
        let nodes = self.uses.ask(vec![previous.hash]).await;
        if request.unused_ms > 0 {
            check_unused(&nodes, Duration::from_millis(request.unused_ms))?;
        }
        let unused = nodes.iter().map(NodeKeyUse::unused).min().flatten();
        let unused_ms = unused.map(|unused| u64::try_from(unused.as_millis()).unwrap_or(u64::MAX));
        let unused_since_ms = unused_ms.map_or(0, |ms| now(&view, self.raft()).0.saturating_sub(ms));
        // Rotating to the current secret with no overlap expires the previous one. The precondition fails if the key
        // was rotated in the meantime.
        let command = Command::RotateKey {
            id,
            hash: key.current().hash,
            overlap_ms: 0,
            not_after: None,
            precondition: Precondition::Revision(write.if_revision.unwrap_or(key.revision)),
        };
        let done = self.write(&caller, &write, command).await?;
        Ok(Response::new(FinishRotationReply { result: Some(done.result()), unused_since_ms }))
    }
}

/// The secret from before the last rotation, if it is still valid.
fn previous(key: &Key, now: Wall) -> Option<&Secret> {
    key.previous().filter(|previous| key.revoked_at().is_none() && !previous.has_ended(now))
}

/// Fails unless every node confirms that the secret has been unused for at least `wanted`.
fn check_unused(nodes: &[NodeKeyUse], wanted: Duration) -> Result<(), Problem> {
    const HINT: &str = "to invalidate the previous secret anyway: --unused-for 0s";
    for node in nodes {
        let minutes = |time: Duration| time.as_secs() / 60;
        let (name, unused) = (&node.name, node.unused());
        match (unused, &node.known) {
            (Some(unused), _) if unused >= wanted => {}
            (Some(unused), Some((known, _))) if unused < *known => {
                let message = format!(
                    "the previous secret is still in use: it was presented to the node {name} {} min ago",
                    minutes(unused)
                );
                return Err(Problem::refused("secret_in_use", message)
                    .hint(format!("give its clients the new secret first, or wait; {HINT}")));
            }
            (Some(known), _) => {
                let message =
                    format!("the node {name} started {} min ago and has no record of earlier uses", minutes(known));
                return Err(Problem::refused("unknown_use", message)
                    .hint(format!("wait, or pass a shorter --unused-for; {HINT}")));
            }
            (None, _) => {
                let message = format!("the node {name} did not report whether the previous secret is in use");
                return Err(Problem::refused("unknown_use", message).hint(HINT));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_unused_only_after_its_creation_its_last_day_and_the_start_of_the_record() {
        use machine::key::{KeyFields, KeyId, KeyOrigin};
        let key = Key::from(KeyFields {
            id: KeyId([1; 10]),
            consumer: Name::new("acme").unwrap(),
            label: None,
            scopes: None,
            origin: KeyOrigin::Issued,
            current: Secret { hash: SecretHash([1; 32]), not_after: None },
            previous: None,
            created_at: Wall(10 * DAY_MS + 5),
            revoked_at: None,
            revision: 1,
        });
        for (since, used, expected) in [
            (None, None, 10 * DAY_MS + 5),
            (Some(9), None, 10 * DAY_MS + 5),
            (Some(10), None, 11 * DAY_MS),
            (Some(20), Some(12), 21 * DAY_MS),
            (Some(20), Some(30), 31 * DAY_MS),
        ] {
            let uses = RecordedUses(Some(KeyUseDays {
                since,
                days: used.map(|day: u32| (key.id, day)).into_iter().collect(),
            }));
            assert!(uses.is_unused(&key, Wall(expected)) && !uses.is_unused(&key, Wall(expected - 1)), "{expected}");
        }
        assert!(!RecordedUses(None).is_unused(&key, Wall(u64::MAX)));
    }

    #[test]
    fn every_node_must_confirm_that_a_secret_is_unused() {
        let minutes = |minutes: u64| Duration::from_secs(minutes * 60);
        let node = |known: Option<(u64, Option<u64>)>| NodeKeyUse {
            node: 1,
            name: Name::new("n1").unwrap(),
            known: known.map(|(known, used)| (minutes(known), vec![used.map(minutes)])),
        };
        let check = |nodes: &[Option<(u64, Option<u64>)>]| {
            let nodes: Vec<NodeKeyUse> = nodes.iter().copied().map(node).collect();
            check_unused(&nodes, minutes(60)).map_err(|problem| Status::from(problem).message().to_owned())
        };
        assert_eq!(check(&[Some((90, None)), Some((90, Some(61)))]), Ok(()));
        assert!(check(&[Some((90, None)), Some((90, Some(59)))]).unwrap_err().contains("n1 59 min ago"));
        assert!(check(&[Some((20, None))]).unwrap_err().contains("started 20 min ago"));
        assert!(check(&[Some((90, None)), None]).unwrap_err().contains("did not report"));
    }
}
