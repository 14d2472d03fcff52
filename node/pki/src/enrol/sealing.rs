//! Distribution of sealing keys: each serving node fetches the keys it lacks from another member, over mutual TLS. This
//! one mechanism covers a cluster's first secret, a newly joined node and an upgrade.
//!
//! INVARIANT: a majority of the voters holds a key before the first secret is sealed with it. An acknowledged secret
//! can therefore be decrypted for as long as the cluster itself survives.

use super::{PATIENCE, Registrar, others};
use crate::{
    PkiError,
    sealing::{SealingKey, SealingKeys, secrets_with_values},
};
use futures::future::join_all;
use machine::{
    View,
    member::{Member, NodeId},
    secret::{SEALING_KEY_MARKER, SealingKeyId},
};
use proto::peer::{HoldSealingKeyRequest, SealingKeyRequest, enrol_client::EnrolClient};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::Notify;

/// Retry delay while a key is still missing.
const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// Why no secret can be sealed now.
#[derive(Debug, thiserror::Error)]
pub enum SealingKeyError {
    /// The key could not be distributed to a majority of the voters.
    #[error("the sealing key for secrets reached only {holding} of {voters} voters; a majority is needed")]
    TooFew {
        /// Number of voters that hold the key.
        holding: usize,
        /// Total number of voters.
        voters: usize,
    },
    /// This node's own key files cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

impl Registrar {
    /// The sealing keys that this node holds.
    #[must_use]
    pub const fn sealing(&self) -> &SealingKeys {
        &self.sealing
    }

    /// A backup. If it is encrypted, it has the keys of its secrets. One that has not reached this node within
    /// 5 s is left out: a backup without some secrets is better than none, and health reports the missing key.
    ///
    /// # Errors
    /// [`raft::ReadError`].
    pub async fn backup(&self) -> Result<raft::Backup, raft::ReadError> {
        if self.raft.is_encrypted() {
            let view = self.raft.read().await?;
            let _ = tokio::time::timeout(PATIENCE, self.fetch_sealing_keys(&view)).await;
        }
        self.raft.snapshot(|registry| self.sealing.for_backup(registry)).await
    }

    /// The key for sealing a secret: the key of the last reseal, or else that of the most recent secret, if it can be
    /// obtained. Otherwise the key that this node stored last, or a new one, which is first distributed to the other
    /// nodes.
    ///
    /// # Errors
    /// [`SealingKeyError`].
    pub async fn key_to_seal_with(&self, view: &View) -> Result<Arc<SealingKey>, SealingKeyError> {
        // The marker comes first: a write that raced the reseal can be the most recent secret, and have the old key.
        let marked = view.registry.secrets.get(SEALING_KEY_MARKER).map(|marker| marker.key);
        let latest = view.registry.secrets.values().max_by_key(|secret| secret.revision).map(|secret| secret.key);
        for id in [marked, latest.filter(|id| Some(*id) != marked)] {
            if let Some(id) = id
                && let Some(key) = self.fetch_sealing_key(view, &id, None).await?
            {
                return Ok(key);
            }
        }
        let key = match self.sealing.latest() {
            Some(key) => key,
            None => self.sealing.hold(SealingKey::create()?)?,
        };
        self.share_sealing_key(view, &key.id()).await?;
        Ok(key)
    }

    /// Creates a key and distributes it to the other nodes. A node that has left the cluster never gets it.
    ///
    /// # Errors
    /// [`SealingKeyError`].
    pub async fn new_sealing_key(&self, view: &View) -> Result<Arc<SealingKey>, SealingKeyError> {
        let key = self.sealing.hold(SealingKey::create()?)?;
        self.share_sealing_key(view, &key.id()).await?;
        Ok(key)
    }

    /// Asks the other nodes to fetch a key from this one. Fails unless a majority of the voters then holds it.
    async fn share_sealing_key(&self, view: &View, id: &SealingKeyId) -> Result<(), SealingKeyError> {
        let asking = others(view, self.node).map(|member| {
            let (member, id) = (Arc::clone(member), id.to_vec());
            async move {
                let asked = async {
                    let mut client = EnrolClient::new(self.dial(&member).await.ok()?);
                    Some(
                        client.hold_sealing_key(HoldSealingKeyRequest { id: id.into() }).await.ok()?.into_inner().holds,
                    )
                };
                let holds = tokio::time::timeout(PATIENCE, asked).await == Ok(Some(true));
                holds.then_some(member.id)
            }
        });
        let mut holders: BTreeSet<NodeId> = join_all(asking).await.into_iter().flatten().collect();
        holders.insert(self.node);
        let voters = self.raft.voters();
        let holding = voters.iter().filter(|voter| holders.contains(voter)).count();
        if holding * 2 > voters.len() {
            return Ok(());
        }
        Err(SealingKeyError::TooFew { holding, voters: voters.len() })
    }

    /// Returns a sealing key, fetching it from another member if this node lacks it. `first` is asked before the
    /// others. `None` if no member supplies the key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub async fn fetch_sealing_key(
        &self,
        view: &View,
        id: &SealingKeyId,
        first: Option<NodeId>,
    ) -> Result<Option<Arc<SealingKey>>, PkiError> {
        if let Some(key) = self.sealing.get(id) {
            return Ok(Some(key));
        }
        let mut members: Vec<&Arc<Member>> = others(view, self.node).collect();
        members.sort_by_key(|member| Some(member.id) != first);
        for member in members {
            let asked = async {
                let mut client = EnrolClient::new(self.dial(member).await.ok()?);
                let reply = client.sealing_key(SealingKeyRequest { id: id.to_vec().into() }).await.ok()?;
                SealingKey::from_bytes(&reply.into_inner().key)
            };
            let answered = tokio::time::timeout(PATIENCE, asked).await.ok().flatten();
            if let Some(key) = answered.filter(|key| key.id() == *id) {
                return self.sealing.hold(key).map(Some);
            }
        }
        Ok(None)
    }

    /// Fetches the keys of all secrets that this node cannot decrypt. Returns how many keys arrived, and whether any is
    /// still missing.
    pub async fn fetch_sealing_keys(&self, view: &View) -> (usize, bool) {
        let mut wanted: BTreeSet<_> = secrets_with_values(&view.registry).map(|(_, secret)| secret.key).collect();
        wanted.retain(|id| self.sealing.get(id).is_none());
        let (mut came, count) = (0, wanted.len());
        for id in wanted {
            match self.fetch_sealing_key(view, &id, None).await {
                Ok(Some(_)) => came += 1,
                Ok(None) => {}
                Err(error) => tracing::error!(%error, "a sealing key for secrets could not be stored"),
            }
        }
        (came, came < count)
    }
}

/// Keeps this node supplied with the keys of all secrets, and notifies `arrived` when a key has been fetched.
pub async fn keep(registrar: Registrar, arrived: Arc<Notify>) {
    let mut views = registrar.raft().watch();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let (came, is_missing) = registrar.fetch_sealing_keys(&view).await;
        // The wait can last for months, and a kept View holds an old version of every consumer and key.
        let secrets = view.registry.secrets.clone();
        drop(view);
        if came > 0 {
            arrived.notify_one();
        }
        if is_missing {
            tokio::time::sleep(AFTER_FAILURE).await;
        } else if views.wait_for(|later| !later.registry.secrets.ptr_eq(&secrets)).await.is_err() {
            return;
        }
    }
}
