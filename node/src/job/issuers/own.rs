//! The keys with which the cluster signs its own tokens. The leader creates and rotates them. The private keys are a
//! sealed secret in the replicated state. The public keys are the key set of each issuer with `jwks_url: cluster`.

use super::IssuerKeys;
use machine::{Command, Name, View, command::Precondition};
use raft::Fence;
use resources::SIGNING_SECRET;
use std::sync::Arc;
use tokens::{Import, KeySet, SigningKeys};

impl IssuerKeys {
    /// The cluster's own keys, as an issuer would publish them now.
    pub(super) async fn own_keys(&self, view: &Arc<View>) -> Result<Import, String> {
        let name = Name::new(SIGNING_SECRET).map_err(|error| error.to_string())?;
        let sealing = self.registrar.key_to_seal_with(view).await.map_err(|error| error.to_string())?;
        let before = self.open(view, &name).await?;
        let now_ms = self.registrar.raft().time().wall.0;
        let due = SigningKeys::due(before.as_ref(), &hex::encode(sealing.id()), now_ms);
        let keys = match (due.map_err(|error| error.to_string())?, before) {
            (None, Some(before)) => before,
            (None, None) => return Err("there are no signing keys yet".to_owned()),
            (Some(keys), _) => {
                let sealed = sealing.seal(&name, &keys.to_secret()).map_err(|error| error.to_string())?;
                let revision = view.registry.secrets.get(&name).map_or(0, |secret| secret.revision);
                let precondition = Precondition::Revision(revision);
                self.propose(Command::SetSecret { name, key: sealing.id(), sealed, precondition }).await?;
                tracing::info!("the cluster has a new key for signing tokens");
                keys
            }
        };
        KeySet::import(keys.published().as_bytes()).map_err(|error| error.to_string())
    }

    /// The stored signing keys. `None` if there are none, or if no node can unseal them any more.
    async fn open(&self, view: &View, name: &Name) -> Result<Option<SigningKeys>, String> {
        let Some(secret) = view.registry.secrets.get(name) else { return Ok(None) };
        let key = self.registrar.fetch_sealing_key(view, &secret.key, None).await.map_err(|error| error.to_string())?;
        let value = key.and_then(|key| key.open(name, &secret.sealed));
        Ok(value.and_then(|value| SigningKeys::read(&value).ok()))
    }

    /// Proposes a command with this node as the actor.
    pub(super) async fn propose(&self, command: Command) -> Result<(), String> {
        crate::job::propose(&self.registrar, command, Fence::None).await.map(drop).map_err(|error| error.to_string())
    }
}
