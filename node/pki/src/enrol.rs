//! Enrolment: joining nodes are admitted and get certificates, members renew theirs, and voters share the CA key.
//!
//! Any member accepts a request. Only members that hold the private key of the active CA can sign, so the others
//! forward the request to one of those. The key travels from voter to voter over mutual TLS and is never in the log.
//!
//! - `service`: the gRPC service, called by joining nodes and by members.
//! - `endorse`: how members certify that another one may vote.
//! - `vouch`: how a voter proves to operators that it is one.
//! - `sealing`: how the keys that decrypt secrets reach all nodes.
//! - `newcomer`: the joining node's side of a join.
//! - `registrar` (here): signing, and finding a member that can sign.

pub mod endorse;
pub mod newcomer;
pub mod sealing;
pub mod service;
pub mod vouch;

use crate::{
    OperatorLife, PkiError,
    authority::{Signed, SigningAuthority},
    identity::NodeIdentity,
    sealing::SealingKeys,
    trust::{Trust, authorities_from_pem},
};
use clock::SystemClock;
use futures::future::BoxFuture;
use machine::{
    Name, View,
    authority::Phase,
    member::{Member, MemberStanding, NodeId},
};
use parking_lot::Mutex;
use proto::peer::{
    AuthorityKeyRequest, HoldAuthorityRequest, PrepareAuthorityRequest, RenewRequest, SignOperatorRequest,
    enrol_client::EnrolClient,
};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tonic::{Status, transport::Channel};
use zeroize::Zeroizing;

/// A smaller step of the date cannot have ended a certificate, which is renewed ten days before its end.
const MISSED_STEP_MS_MIN: u64 = 24 * 60 * 60 * 1000;
/// Timeout for a call to one member, after which the next member is tried.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a prepared CA may be reused. A rotation registers the CA right after preparing it, so one that is not
/// registered by then never will be.
const PREPARED_CA_REUSE_MS: u64 = 60_000;
/// Maximum size of a message, enough for a few certificates.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// Signs certificates on this node, or finds a member that can. Clones share their state.
#[derive(Clone)]
pub struct Registrar {
    /// This node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: [u8; 16],
    /// Whether certificates are signed by an external CA. If so, no node can sign them.
    pub signed_outside: bool,
    raft: raft::Handle,
    trust: Trust,
    dial: raft::Dial,
    clock: SystemClock,
    /// Cache of the CAs whose keys this node holds, by fingerprint. Each is read from disk once.
    held: Arc<Mutex<HashMap<[u8; 32], Arc<SigningAuthority>>>>,
    sealing: SealingKeys,
}

/// Why signing failed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The request is invalid.
    #[error("{0}")]
    Request(String),
    /// No member that holds the CA key could be reached.
    #[error("no reachable node holds the key of the cluster's CA: {0}")]
    Unreachable(String),
    /// Certificates are signed by an external CA, so no node can sign.
    #[error("the certificates of this cluster are signed by an external CA: no node holds its key")]
    SignedOutside {
        /// A hint on what to do instead.
        instead: String,
    },
    /// This node's own keys cannot be used.
    #[error(transparent)]
    Pki(PkiError),
}

impl From<PkiError> for SignError {
    fn from(error: PkiError) -> Self {
        match error {
            PkiError::Request(_) => Self::Request(error.to_string()),
            error => Self::Pki(error),
        }
    }
}

impl Registrar {
    /// The registrar of a running node.
    ///
    /// # Errors
    /// A sealing key cannot be read.
    pub fn new(
        identity: &NodeIdentity,
        raft: raft::Handle,
        trust: Trust,
        dial: raft::Dial,
        clock: SystemClock,
    ) -> Result<Self, PkiError> {
        let NodeIdentity { node, cluster, signed_outside, .. } = *identity;
        let sealing = SealingKeys::open(trust.store().clone())?;
        Ok(Self { node, cluster, signed_outside, raft, trust, dial, clock, held: Arc::default(), sealing })
    }

    /// The Raft handle through which the registry is read.
    #[must_use]
    pub const fn raft(&self) -> &raft::Handle {
        &self.raft
    }

    /// The certificates in use.
    #[must_use]
    pub const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Milliseconds since the Unix epoch, for certificates. Uses the cluster's time as soon as the node knows it,
    /// because other nodes would reject a certificate dated by a wrong local clock.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.raft.heard_wall().map_or_else(|| self.clock.utc_ms(), |wall| wall.0)
    }

    /// Like [`Self::now_ms`], with the pending step of the date.
    #[must_use]
    pub fn issue_date(&self) -> crate::authority::IssueDate {
        let date = self.raft.date();
        match date.step {
            Some(step) => crate::authority::IssueDate { now_ms: date.at.wall.0, step_ms: step.ahead_ms },
            None => self.now_ms().into(),
        }
    }

    /// Like [`Self::issue_date`], for this node's own certificate. A node without a leader may have missed a step, as
    /// after a long pause, and cannot learn of it with an expired certificate. Its own clock then stands in for the step.
    pub(crate) fn own_issue_date(&self) -> crate::authority::IssueDate {
        let date = self.issue_date();
        let ahead_ms = self.clock.utc_ms().saturating_sub(date.now_ms);
        let is_alone = self.raft.local().session == raft::SessionStatus::Seeking;
        let has_missed_step = is_alone && ahead_ms > date.step_ms.saturating_add(MISSED_STEP_MS_MIN);
        if has_missed_step { crate::authority::IssueDate { step_ms: ahead_ms, ..date } } else { date }
    }

    /// The CA with this fingerprint, if this node holds its key.
    ///
    /// # Errors
    /// The CA's file is damaged.
    pub fn held(&self, sha256: &[u8; 32]) -> Result<Option<Arc<SigningAuthority>>, PkiError> {
        let mut held = self.held.lock();
        if let Some(authority) = held.get(sha256) {
            return Ok(Some(Arc::clone(authority)));
        }
        let authority = self.trust.store().authority(sha256)?;
        if let Some(authority) = &authority {
            held.insert(*sha256, Arc::clone(authority));
        }
        Ok(authority)
    }

    /// The active CA, if this node holds its key.
    ///
    /// # Errors
    /// The CA's file is damaged.
    pub fn active(&self, view: &View) -> Result<Option<Arc<SigningAuthority>>, PkiError> {
        active_sha256(view).map_or(Ok(None), |sha256| self.held(&sha256))
    }

    /// Stores a CA with its key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn hold(&self, authority: SigningAuthority) -> Result<Arc<SigningAuthority>, PkiError> {
        // The lock keeps the cache and the file in agreement.
        let mut held = self.held.lock();
        self.trust.store().save_authority(&authority)?;
        let authority = Arc::new(authority);
        held.insert(authority.sha256(), Arc::clone(&authority));
        Ok(authority)
    }

    /// Deletes this node's copy of a CA key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn give_up(&self, sha256: &[u8; 32]) -> Result<(), PkiError> {
        let mut held = self.held.lock();
        held.remove(sha256);
        self.trust.store().forget_authority(sha256)
    }

    /// A connection to another member.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be reached.
    pub async fn dial(&self, member: &Member) -> Result<Channel, Status> {
        let dialed = (self.dial)(member.id, member.address.clone());
        dialed.await.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Gets this node's CSR signed, locally or by a member that holds the CA key. Returns the certificate in PEM.
    ///
    /// # Errors
    /// [`SignError`].
    pub async fn renew(&self, request_pem: &str) -> Result<String, SignError> {
        let view = self.raft.view();
        if let Some(authority) = self.active(&view)? {
            let address = view.registry.members.get(&self.node).map_or("", |member| &member.address);
            return Ok(authority
                .sign_node_at(request_pem, self.cluster, self.node, address, self.own_issue_date())?
                .pem);
        }
        let request = RenewRequest { certificate_request_pem: request_pem.to_owned() };
        self.ask_signers(self.voters(&view), move |mut client| {
            let request = request.clone();
            Box::pin(async move { Ok(client.renew(request).await?.into_inner().certificate_pem) })
        })
        .await
    }

    /// Gets an operator's CSR signed, locally or by a member that holds the CA key.
    ///
    /// # Errors
    /// [`SignError`].
    pub async fn sign_operator(&self, request_pem: &str, name: &Name, life: OperatorLife) -> Result<Signed, SignError> {
        if self.signed_outside {
            let instead = format!(
                "have that CA sign a certificate for CN={name}, OU=operator, and pass it with `quoratectl operators \
                 create {name} --certificate FILE`"
            );
            return Err(SignError::SignedOutside { instead });
        }
        // A fixed end counts from the new date during a step. A renewable life does not: every renewal would repeat it.
        let step = std::time::Duration::from_millis(self.issue_date().step_ms);
        let life =
            if let OperatorLife::Fixed(life) = life { OperatorLife::Fixed(life.saturating_add(step)) } else { life };
        let view = self.raft.view();
        if let Some(authority) = self.active(&view)? {
            return Ok(authority.sign_operator(request_pem, name, life, self.now_ms())?);
        }
        let request = SignOperatorRequest {
            name: name.to_string(),
            certificate_request_pem: request_pem.to_owned(),
            ttl_ms: u64::try_from(life.duration().as_millis()).unwrap_or(u64::MAX),
            has_fixed_end: matches!(life, OperatorLife::Fixed(_)),
        };
        let pem = self
            .ask_signers(self.voters(&view), move |mut client| {
                let request = request.clone();
                Box::pin(async move { Ok(client.sign_operator(request).await?.into_inner().certificate_pem) })
            })
            .await?;
        Ok(Signed::from_pem(&pem)?)
    }

    /// Creates the successor of the active CA and stores it locally with its key. At most one prepared CA exists at a
    /// time, however often this is called. A recently prepared CA is reused, because another rotation may be about to
    /// register it. An older one is deleted, because its key may have been copied since.
    ///
    /// # Errors
    /// Key files cannot be read or written.
    pub fn prepare(&self, view: &View, active: &SigningAuthority) -> Result<Arc<SigningAuthority>, PkiError> {
        let (mut held, store) = (self.held.lock(), self.trust.store());
        let now_ms = self.now_ms();
        for prepared in store.authorities_held()? {
            if view.registry.authorities.contains_key(&prepared.sha256()) {
                continue;
            }
            if prepared.is_certified_by(active) && now_ms.saturating_sub(prepared.made_at_ms()) < PREPARED_CA_REUSE_MS {
                return Ok(Arc::new(prepared));
            }
            held.remove(&prepared.sha256());
            store.forget_authority(&prepared.sha256())?;
        }
        let next = Arc::new(active.create_next(self.cluster, now_ms)?);
        store.save_authority(&next)?;
        held.insert(next.sha256(), Arc::clone(&next));
        Ok(next)
    }

    /// Prepares the successor of the active CA, locally or on a voter that holds the active CA's key. Returns the
    /// successor's certificates in PEM.
    ///
    /// # Errors
    /// [`SignError`].
    pub async fn prepare_authority(&self) -> Result<String, SignError> {
        self.refuse_if_signed_outside()?;
        let view = self.raft.view();
        if let Some(active) = self.active(&view)? {
            return Ok(self.prepare(&view, &active)?.certificates_pem().to_owned());
        }
        self.ask_signers(self.voters(&view), |mut client| {
            Box::pin(async move {
                Ok(client.prepare_authority(PrepareAuthorityRequest {}).await?.into_inner().certificate_pem)
            })
        })
        .await
    }

    /// Rejects operations that need the CA key if the cluster uses an external CA.
    ///
    /// # Errors
    /// [`SignError::SignedOutside`].
    pub fn refuse_if_signed_outside(&self) -> Result<(), SignError> {
        if !self.signed_outside {
            return Ok(());
        }
        let instead = "there is no CA key to rotate; a node's certificate is renewed on the node, with `quorate \
            certificate request` and `quorate certificate install`";
        Err(SignError::SignedOutside { instead: instead.to_owned() })
    }

    /// Fetches a CA key from a member that holds it, unless this node already has it. A damaged file is replaced once
    /// the key has arrived, and not before, because it may be the last copy.
    ///
    /// # Errors
    /// [`SignError`].
    pub async fn fetch(&self, sha256: &[u8; 32]) -> Result<Arc<SigningAuthority>, SignError> {
        match self.held(sha256) {
            Ok(Some(authority)) => return Ok(authority),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "the CA key cannot be read: fetching it from another voter"),
        }
        let view = self.raft.view();
        let registered = view
            .registry
            .authorities
            .get(sha256)
            .ok_or_else(|| SignError::Request("the cluster does not know this CA".to_owned()))?;
        // Voters first. If all votes moved at once, only a former voter has the key, and it may be leaving.
        let voters = self.raft.voters();
        let mut members: Vec<_> = view.registry.members.values().filter(|one| one.id != self.node).cloned().collect();
        members.sort_by_key(|member| !voters.contains(&member.id));
        // Every failure moves on to the next member. Otherwise one damaged or hostile member could block the handover.
        let mut why = "there is no other member".to_owned();
        for member in members {
            match self.ask_for_key(&member, sha256).await {
                Ok(key) => match SigningAuthority::from_pem(&registered.certificate_pem, &key) {
                    Ok(authority) => return Ok(self.hold(authority)?),
                    Err(error) => {
                        tracing::warn!(node = member.id, %error, "the CA key that a member sent is rejected");
                        why = format!("{}: {error}", member.name);
                    }
                },
                Err(status) => why = format!("{}: {}", member.name, status.message()),
            }
        }
        Err(SignError::Unreachable(why))
    }

    /// Asks one member for a CA key. Returns its answer in PEM, which the caller must check.
    async fn ask_for_key(&self, member: &Member, sha256: &[u8; 32]) -> Result<Zeroizing<String>, Status> {
        let request = AuthorityKeyRequest { sha256: sha256.to_vec().into() };
        let asked = async {
            let mut client = EnrolClient::new(self.dial(member).await?).max_decoding_message_size(MESSAGE_BYTES_MAX);
            Ok::<_, Status>(Zeroizing::new(client.authority_key(request).await?.into_inner().key_pem))
        };
        tokio::time::timeout(PATIENCE, asked).await.map_err(|_| Status::deadline_exceeded("no response in time"))?
    }

    /// Asks these members to fetch a CA key if they lack it. Returns whether each one reports that it holds the key.
    pub async fn ask_to_hold(&self, sha256: &[u8; 32], members: Vec<Arc<Member>>) -> Vec<(NodeId, bool)> {
        let request = HoldAuthorityRequest { sha256: sha256.to_vec().into() };
        let asking = members.into_iter().map(|member| {
            let dialed = (self.dial)(member.id, member.address.clone());
            let request = request.clone();
            async move {
                let asked = async {
                    let mut client = EnrolClient::new(dialed.await.ok()?);
                    Some(client.hold_authority(request).await.ok()?.into_inner().holds)
                };
                let holds = tokio::time::timeout(PATIENCE, asked).await;
                (member.id, holds == Ok(Some(true)))
            }
        });
        futures::future::join_all(asking).await
    }

    /// The trust anchors for clients: the CAs that the cluster trusts, in PEM and without bridges.
    ///
    /// # Errors
    /// The registry's certificates cannot be read.
    pub fn anchors_pem(view: &View) -> Result<String, PkiError> {
        let pem = authorities_pem(view);
        Ok(authorities_from_pem(&pem)?
            .iter()
            .map(|authority| crate::certificate::to_pem(&authority.certificate))
            .collect())
    }

    /// The other voters. Only voters hold the CA key.
    #[must_use]
    pub fn voters(&self, view: &View) -> Vec<Arc<Member>> {
        let voters = self.raft.voters();
        others(view, self.node).filter(|member| voters.contains(&member.id)).cloned().collect()
    }

    /// Tries these members in turn until one succeeds or rejects the request as invalid.
    async fn ask_signers<T>(
        &self,
        members: Vec<Arc<Member>>,
        ask: impl Fn(EnrolClient<Channel>) -> BoxFuture<'static, Result<T, Status>> + Send,
    ) -> Result<T, SignError> {
        let mut why = "there is no other voter".to_owned();
        for member in members {
            let dialed = (self.dial)(member.id, member.address.clone());
            let asked = async {
                let channel = dialed.await.map_err(|error| Status::unavailable(error.to_string()))?;
                ask(EnrolClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)).await
            };
            match tokio::time::timeout(PATIENCE, asked).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(status)) if status.code() == tonic::Code::InvalidArgument => {
                    return Err(SignError::Request(status.message().to_owned()));
                }
                Ok(Err(status)) => why = format!("{}: {}", member.name, status.message()),
                Err(_) => why = format!("{} did not respond in time", member.name),
            }
        }
        Err(SignError::Unreachable(why))
    }
}

/// The fingerprint of the active CA, which signs new certificates.
#[must_use]
pub fn active_sha256(view: &View) -> Option<[u8; 32]> {
    view.registry
        .authorities
        .values()
        .find(|authority| authority.phase == Phase::Active)
        .map(|authority| authority.sha256)
}

/// Every CA that the cluster trusts, with bridges, in PEM.
#[must_use]
pub fn authorities_pem(view: &View) -> String {
    view.registry.authorities.values().map(|authority| authority.certificate_pem.as_str()).collect()
}

/// All members except `node` and those that are leaving.
pub fn others(view: &View, node: NodeId) -> impl Iterator<Item = &Arc<Member>> {
    view.registry.members.values().filter(move |member| member.id != node && !member.is_leaving())
}

/// The members other than `node` that are eligible to vote, whether or not they currently do.
#[must_use]
pub fn eligible(view: &View, node: NodeId) -> Vec<Arc<Member>> {
    others(view, node).filter(|member| member.standing == MemberStanding::Eligible).cloned().collect()
}
