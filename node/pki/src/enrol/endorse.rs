//! How members endorse each other: see [`crate::endorsement`]. Members that are eligible to vote ask each other for
//! endorsements, and ask again whenever their own record in the registry changes. The leader makes a node a voter only
//! after that node reports that it is endorsed, so every later leader has an endorsement to present.

use super::{MESSAGE_BYTES_MAX, PATIENCE, Registrar, SignError, eligible};
use crate::{
    PkiError,
    endorsement::{self, ENDORSEMENTS_MAX, Endorsement},
};
use machine::{View, member::NodeId};
use proto::peer::{EndorseRequest, enrol_client::EnrolClient};
use rustls_pki_types::CertificateDer;
use std::{cmp::Reverse, sync::Arc, time::Duration};
use tokio::task::JoinHandle;
use tonic::Status;

/// Initial backoff after a failure. Short, because other members may learn only a moment later that this node is
/// eligible, and its promotion to voter waits for the endorsement.
const RETRY: Duration = Duration::from_millis(200);
/// Maximum backoff: the other members may be down for hours.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Starts the task that keeps this node endorsed. It runs until aborted.
pub fn start(registrar: Registrar) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut views = registrar.raft().watch();
        let mut retry = RETRY;
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            let pause = match registrar.request_endorsements(&view).await {
                Ok(()) => {
                    retry = RETRY;
                    None
                }
                Err(error) => {
                    tracing::debug!(%error, "no other member endorses this node yet");
                    retry = (retry * 2).min(RETRY_MAX);
                    Some(retry)
                }
            };
            let changed = async {
                match pause {
                    // Ignore new Views during the backoff: most change nothing relevant, and there may be thousands a
                    // second.
                    Some(pause) => tokio::time::timeout(pause, std::future::pending::<()>()).await.is_err(),
                    None => views.changed().await.is_ok(),
                }
            };
            if !changed.await {
                return;
            }
        }
    })
}

impl Registrar {
    /// Signs an endorsement of another member, if that member is eligible to vote. This node's own endorsements are
    /// appended, so a follower that does not know this node, but knows one of its endorsers, can still verify the
    /// chain.
    ///
    /// # Errors
    /// This node's key cannot be used.
    pub fn endorse(&self, id: NodeId) -> Result<Option<Vec<CertificateDer<'static>>>, PkiError> {
        let view = self.raft.view();
        let (Some(raft::Endorsed(revision)), Some(member)) =
            (raft::Endorsed::by(&view, id), view.registry.members.get(&id))
        else {
            return Ok(None);
        };
        let store = self.trust.store();
        let endorsement = Endorsement { by: self.node, of: id, public_key: member.public_key.clone(), revision };
        let signed = endorsement::create(&store.node_key_pem()?, &endorsement, self.now_ms())?;
        Ok(Some(std::iter::once(signed).chain(store.endorsements()?).collect()))
    }

    /// Asks the other eligible members to endorse this node, unless it has been endorsed since its record last changed.
    async fn request_endorsements(&self, view: &View) -> Result<(), SignError> {
        let Some(member) = view.registry.members.get(&self.node) else { return Ok(()) };
        let others = eligible(view, self.node);
        let is_endorsed = self.trust.certificate().borrow().endorsed_at >= member.revision;
        if raft::Endorsed::by(view, self.node).is_none() || others.is_empty() || is_endorsed {
            return Ok(());
        }
        let asking = others.into_iter().map(|other| {
            let dialed = (self.dial)(other.id, other.address.clone());
            let asked = async {
                let channel = dialed.await.map_err(|error| Status::unavailable(error.to_string()))?;
                let mut client = EnrolClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
                Ok::<_, Status>(client.endorse(EndorseRequest {}).await?.into_inner().certificates)
            };
            async move {
                match tokio::time::timeout(PATIENCE, asked).await {
                    Ok(Ok(certificates)) => Ok(certificates),
                    Ok(Err(status)) => Err(format!("{}: {}", other.name, status.message())),
                    Err(_) => Err(format!("{} did not respond in time", other.name)),
                }
            }
        });
        let mut said: Vec<CertificateDer<'static>> = self.trust.store().endorsements()?;
        let mut why = String::new();
        for answer in futures::future::join_all(asking).await {
            match answer {
                Ok(certificates) => said.extend(
                    certificates.into_iter().take(ENDORSEMENTS_MAX).map(|der| CertificateDer::from(der.to_vec())),
                ),
                Err(error) => why = error,
            }
        }
        let mut known: Vec<_> = said.into_iter().filter_map(|der| Some((endorsement::read(&der)?, der))).collect();
        known.sort_by_key(|(endorsement, _)| (Reverse(endorsement.revision), endorsement.by, endorsement.of));
        // Keep only the newest endorsement for each pair of endorser and endorsed node.
        let mut pairs = std::collections::BTreeSet::new();
        known.retain(|(endorsement, _)| pairs.insert((endorsement.by, endorsement.of)));
        let is_new = |(endorsement, _): &(Endorsement, _)| {
            endorsement.of == self.node && endorsement.revision >= member.revision
        };
        if !known.iter().any(is_new) {
            return Err(SignError::Unreachable(why));
        }
        let certificates: Vec<_> = known.into_iter().take(ENDORSEMENTS_MAX).map(|(_, der)| der).collect();
        Ok(self.trust.show_endorsements(&certificates)?)
    }
}
