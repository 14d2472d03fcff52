//! Keys that are passwords, for clients that only support HTTP Basic (RFC 7617). They are listed, rotated and revoked
//! like other keys: see [`super::keys`].

use super::{Admin, CallingOperator, provisioners::user_is_taken};
use access::{credential::Credential, password};
use machine::key::{KeyId, SecretHash};
use pki::problem::Problem;
use tonic::Code;
use zeroize::Zeroizing;

/// A key's new secret: a generated API key, or a password.
pub(super) enum NewSecret {
    /// The text of an API key.
    Key(Credential),
    /// A password.
    Password {
        /// The id of the password's key.
        id: KeyId,
        /// The password to show to the operator. Empty if the operator chose it.
        told: Zeroizing<String>,
        /// The password's hash, salted with the id.
        hash: SecretHash,
    },
}

impl NewSecret {
    /// The id of its key.
    pub(super) const fn id(&self) -> KeyId {
        match self {
            Self::Key(credential) => credential.id(),
            Self::Password { id, .. } => *id,
        }
    }

    /// The hash that the cluster stores.
    pub(super) fn hash(&self) -> SecretHash {
        match self {
            Self::Key(credential) => credential.hash(),
            Self::Password { hash, .. } => *hash,
        }
    }

    /// The text that is shown to the operator, once.
    pub(super) fn text(&self) -> Zeroizing<String> {
        match self {
            Self::Key(credential) => credential.text(),
            Self::Password { told, .. } => told.clone(),
        }
    }
}

impl Admin {
    /// Rejects an invalid or taken user name before the password is hashed. `id` is the id of the new key.
    pub(super) fn check_user(&self, caller: &CallingOperator, id: KeyId, user: &str) -> Result<(), Problem> {
        password::check_user(user).map_err(Problem::invalid)?;
        let view = self.raft().view();
        match view.registry.key_of_user(user) {
            Some(other) if other.id != id && caller.check_key(&view.registry, other.id).is_err() => {
                Err(user_is_taken())
            }
            Some(other) if other.id != id => {
                let message =
                    format!("the user {user:?} already has a password: key {} of {}", other.id, other.consumer());
                Err(Problem::new(Code::AlreadyExists, "already_exists", message)
                    .hint(format!("quoratectl keys rotate {} gives it a new one", other.id)))
            }
            _ => Ok(()),
        }
    }

    /// Hashes the password that the operator chose, or a generated one if `chosen` is empty.
    pub(super) async fn password(
        &self,
        caller: &CallingOperator,
        id: KeyId,
        chosen: Zeroizing<String>,
    ) -> Result<NewSecret, Problem> {
        let (told, password) = if chosen.is_empty() {
            let made = password::generate().map_err(|error| Problem::internal(error.to_string()))?;
            (made.clone(), made)
        } else {
            password::check_chosen(&chosen).map_err(Problem::invalid)?;
            (Zeroizing::default(), chosen)
        };
        let hash = self.jobs.run(caller, move |_| password::hash(id, password.as_bytes())).await?;
        let hash = hash.ok_or_else(|| Problem::internal("this node has too little memory to hash a password"))?;
        Ok(NewSecret::Password { id, told, hash })
    }
}
