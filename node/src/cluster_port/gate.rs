//! The gate that every request on the cluster port passes. It identifies the caller by its certificate, and authorizes
//! it by the table in `access`. Anything that the table does not allow is rejected. `recording` reports each call to the
//! admin log.

pub(super) mod recording;
mod revocable;

use super::{
    ConnectedPeer, PeerCertificate,
    accept::AnonymousRequest,
    access::{MethodAccess, TeamScope, access, admits_provisioners, team_scope, works_in_migration},
};
use crate::admin_log::{AdminLog, CallChannel, CallRecord};
use admin;
use console::GatedService;
use futures::future::BoxFuture;
use machine::{
    Name, Registry, View, Wall,
    member::{MemberStanding, NodeId},
    operator::{Operator, Role},
};
use pki::{
    OperatorLife,
    certificate::{CertificateSubject, Validity, has_fixed_end, validity},
    enrol::eligible,
    identity::NodeIdentity,
    members::{KeyCheck, MemberKeys},
    problem::Problem,
    trust::{authorities_from_pem, sponsors},
};
use proto::Method;
use recording::discloses_secrets;
use revocable::{AccessCheck, Revocable};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::watch;
use tonic::{Code, Status, body::Body, service::Routes};
use tower::{Layer, Service, util::BoxCloneSyncService};

/// Authenticates and authorizes every request on the cluster port.
#[derive(Clone, Debug)]
pub struct Gate {
    raft: raft::Handle,
    this: CalledNode,
    log: AdminLog,
}

/// The node that is called.
#[derive(Clone, Debug)]
struct CalledNode {
    cluster: [u8; 16],
    node: NodeId,
    keys: MemberKeys,
}

/// The identity under which a request is admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Admitted {
    Anonymous,
    Node(NodeId),
    Operator(admin::CallingOperator, Role),
}

impl Gate {
    /// The gate of this node.
    #[must_use]
    pub const fn new(raft: raft::Handle, identity: &NodeIdentity, keys: MemberKeys, log: AdminLog) -> Self {
        Self { raft, this: CalledNode { cluster: identity.cluster, node: identity.node, keys }, log }
    }

    /// The JSON API layer, which goes in front of the gate.
    pub(super) fn json_api(&self) -> admin::JsonApi {
        let role = |method| match access(method) {
            MethodAccess::Read(role) | MethodAccess::Write(role) => Some((role, admits_provisioners(method))),
            _ => None,
        };
        let has_certificate = |extensions: &http::Extensions| {
            extensions.get::<ConnectedPeer>().is_some_and(|peer| peer.certificate.is_some())
        };
        let gate = self.clone();
        let observer = move |extensions: &http::Extensions, path: &str, status| {
            if let Some(peer) = extensions.get::<ConnectedPeer>() {
                let mut record = gate.record(CallChannel::Json, peer.address, Some(peer));
                record.set_path(path);
                record.end_http(status);
            }
        };
        admin::JsonApi::new(self.raft.clone(), role, has_certificate, Box::new(observer))
    }

    pub(super) const fn into_layer(self) -> GateLayer {
        GateLayer(self)
    }

    /// Wraps these services in this gate, for in-process callers. As on the cluster port, each request identifies its
    /// caller by a [`ConnectedPeer`] in its extensions.
    #[must_use]
    pub fn guard(&self, routes: Routes) -> GatedService {
        BoxCloneSyncService::new(self.clone().into_layer().layer(routes.prepare()))
    }

    /// Identifies a peer as an operator with at least read access.
    ///
    /// # Errors
    /// The peer is not an operator, or its access was revoked or has expired.
    pub fn operator(&self, peer: &ConnectedPeer) -> Result<admin::CallingOperator, Problem> {
        let (view, now) = (self.view_for(Some(peer))?, self.raft.date().presumed());
        match decide(Some(Method::ClusterStatus), Some(peer), &self.this, &view, now)? {
            Admitted::Operator(caller, _) => Ok(caller),
            Admitted::Anonymous | Admitted::Node(_) => Err(not_permitted("only operators may call this")),
        }
    }

    /// The view to authorize against. A node that is behind may not know a newly created operator, so it reports that
    /// it is unavailable instead of denying access.
    fn view_for(&self, peer: Option<&ConnectedPeer>) -> Result<Arc<View>, Problem> {
        let view = self.raft.view();
        if knows(peer, &view.registry) {
            return Ok(view);
        }
        // Order matters: a view taken after checking the lease contains every write acknowledged before the check.
        match self.raft.local().authority_ms {
            0 => Err(Problem::new(
                Code::Unavailable,
                "behind",
                "this node has not caught up with the cluster, and does not know this operator certificate yet",
            )
            .hint("ask another node, or try again shortly")),
            _ => Ok(self.raft.view()),
        }
    }

    /// Fails while the cluster waits for the end of a migration. A node without a lease may only lag behind that end.
    fn refuse_in_migration(&self) -> Result<(), Problem> {
        let is_old = |view: Arc<View>| view.registry.is_initialized() && !view.registry.is_servable();
        if !is_old(self.raft.view()) {
            return Ok(());
        }
        if self.raft.local().authority_ms == 0 {
            return Err(Problem::new(Code::Unavailable, "behind", "this node has not caught up with the cluster")
                .hint("ask another node, or try again shortly"));
        }
        // As in `view_for`, only a view from after the check of the lease is current.
        if is_old(self.raft.view()) {
            return Err(Problem::refused(
                "feature_level",
                "the cluster takes no changes until its migration has ended",
            )
            .hint("an admin ends it with `quoratectl cluster finalize-upgrade`"));
        }
        Ok(())
    }

    /// Admits or rejects a request. For a response to an operator that is streamed or waits for the admin log, also
    /// returns a check to repeat before each part.
    fn admit(&self, method: Option<Method>, request: &mut http::Request<Body>) -> Result<Option<AccessCheck>, Status> {
        let peer = request.extensions().get::<ConnectedPeer>();
        let view = self.view_for(peer)?;
        let admitted = decide(method, peer, &self.this, &view, self.raft.date().presumed())?;
        if !method.is_some_and(works_in_migration) {
            self.refuse_in_migration()?;
        }
        match admitted {
            Admitted::Anonymous => Ok(None),
            Admitted::Node(id) => {
                let caller = raft::PeerIdentity(id);
                if method.is_some_and(|method| access(method) == MethodAccess::Leader) {
                    // Verify an endorsement only if it is needed, because signature checks are expensive.
                    let certificate = peer.and_then(|peer| peer.certificate.as_ref());
                    let certificate = certificate.filter(|_| self.raft.check_leader(caller, None).is_err());
                    let endorsed = certificate.and_then(|PeerCertificate { public_key, chain, .. }| {
                        self.this.keys.endorsed(&view.registry, id, public_key, chain).map(raft::Endorsed)
                    });
                    self.raft.check_leader(caller, endorsed)?;
                    endorsed.map(|endorsed| request.extensions_mut().insert(endorsed));
                }
                request.extensions_mut().insert(caller);
                Ok(None)
            }
            Admitted::Operator(caller, role) => {
                let changes = method.is_some_and(|method| matches!(access(method), MethodAccess::Write(_)));
                if changes && !self.raft.voters().contains(&self.this.node) {
                    return Err(ask_voters(&view, self.this.node).into());
                }
                if method == Some(Method::OperatorsRenew) {
                    let leaf = peer.and_then(|peer| peer.certificate.as_ref()?.chain.first());
                    let life = leaf.and_then(|leaf| validity(leaf).ok()).map(Validity::life).unwrap_or_default();
                    let is_fixed = leaf.is_none_or(|leaf| has_fixed_end(leaf));
                    let life = if is_fixed { OperatorLife::Fixed(life) } else { OperatorLife::Renewable(life) };
                    request.extensions_mut().insert(life);
                }
                request.extensions_mut().insert(caller.clone());
                if let Some(method) = method {
                    *request.body_mut() = admin::bounded_body(method, std::mem::take(request.body_mut()));
                }
                let raft = self.raft.clone();
                let check = move || Ok(caller.check(&raft.view().registry, raft.date().presumed(), role)?);
                let may_last = method.is_some_and(|method| method.is_server_streaming() || discloses_secrets(method));
                Ok(may_last.then(|| Box::new(check) as AccessCheck))
            }
        }
    }
}

fn decide(
    method: Option<Method>,
    peer: Option<&ConnectedPeer>,
    this: &CalledNode,
    view: &View,
    now: Wall,
) -> Result<Admitted, Problem> {
    let access = method.map(access);
    if access == Some(MethodAccess::Anyone) {
        return Ok(Admitted::Anonymous);
    }
    let certificate = peer.and_then(|peer| peer.certificate.as_ref()).ok_or_else(|| {
        Problem::new(Code::Unauthenticated, "unauthenticated", "this needs a client certificate of the cluster")
            .hint("use the context file that `quorate init` or `quoratectl operators create` wrote")
    })?;
    // CAs may have been added or removed since the handshake. A node has newer ones than a log that it replays.
    let replays = !view.registry.is_initialized() || this.keys.has_newer_authorities(&view.registry);
    let is_trusted =
        certificate.sponsors.iter().any(|authority| replays || view.registry.authorities.contains_key(authority))
            || chains_to_current_ca(certificate, &view.registry);
    match &certificate.speaker {
        Some(CertificateSubject::Node { cluster, id }) if *cluster == this.cluster && is_trusted => {
            check_node(access, *id, this.keys.check(&view.registry, *id, &certificate.public_key), &view.registry)?;
            Ok(Admitted::Node(*id))
        }
        Some(CertificateSubject::Operator { name }) => {
            let (Some(MethodAccess::Read(role)) | Some(MethodAccess::Write(role))) = access else {
                return Err(not_permitted("an operator's certificate may call only the admin services"));
            };
            let operator = holder(name, certificate, &view.registry)
                .ok_or_else(|| unknown("the cluster does not know this operator certificate"))?;
            let caller = admin::CallingOperator {
                name: name.clone(),
                role: operator.role,
                team: view.registry.team_of_operator(name).cloned(),
                certificate_sha256: certificate.sha256,
                written: admin::WrittenRevision::default(),
            };
            let is_admitted_provisioner = operator.role == Role::Provisioner && method.is_some_and(admits_provisioners);
            let role = if is_admitted_provisioner { Role::Provisioner } else { role };
            caller.check(&view.registry, now, role)?;
            check_team_scope(&caller, method)?;
            if matches!(access, Some(MethodAccess::Write(_))) {
                refuse_at_learner(view, this.node)?;
            }
            Ok(Admitted::Operator(caller, role))
        }
        _ => Err(unknown("the client certificate is neither a node's nor an operator's of this cluster")),
    }
}

/// Rejects an operator of a team, unless the method confines it.
fn check_team_scope(caller: &admin::CallingOperator, method: Option<Method>) -> Result<(), Problem> {
    match (&caller.team, method.map_or(TeamScope::Denied, team_scope)) {
        (Some(team), TeamScope::Denied) => {
            let message =
                format!("this concerns the whole cluster, and {} is confined to the team {team}", caller.name);
            Err(not_permitted(message).hint("ask an operator without a team"))
        }
        (None, _) | (_, TeamScope::Confined | TeamScope::Neutral) => Ok(()),
    }
}

/// The operator with this name, if the certificate is registered to it.
fn holder<'r>(name: &Name, certificate: &PeerCertificate, registry: &'r Registry) -> Option<&'r Arc<Operator>> {
    registry.operators.get(name).filter(|operator| operator.end_of(&certificate.sha256).is_some())
}

/// False only if the peer has an operator certificate that this registry does not know.
fn knows(peer: Option<&ConnectedPeer>, registry: &Registry) -> bool {
    let certificate = peer.and_then(|peer| peer.certificate.as_ref());
    certificate.is_none_or(|certificate| match &certificate.speaker {
        Some(CertificateSubject::Operator { name }) => holder(name, certificate, registry).is_some(),
        _ => true,
    })
}

/// Checks a node's call against the access table.
fn check_node(access: Option<MethodAccess>, id: NodeId, key: KeyCheck, registry: &Registry) -> Result<(), Problem> {
    // This status code tells the node to stop.
    let removed = || Err(Problem::new(Code::NotFound, "removed", format!("node {id} has been removed")));
    // Members known only from the response to this node's join count as eligible to vote.
    let told = (key == KeyCheck::Member).then_some(MemberStanding::Eligible);
    let standing = registry.members.get(&id).map(|member| member.standing).or(told);
    if key == KeyCheck::OtherKey {
        return Err(not_permitted(format!(
            "the certificate names node {id}, but does not match that node's registered key"
        )));
    }
    match (access, standing) {
        (None | Some(MethodAccess::Read(_) | MethodAccess::Write(_)), _) => {
            Err(not_permitted("a node certificate cannot administer the cluster: use an operator's context"))
        }
        (_, None) if key == KeyCheck::Removed => removed(),
        // Raft itself decides which nodes this one may follow.
        (Some(MethodAccess::Anyone | MethodAccess::Leader), _) => Ok(()),
        // The node has only just joined. This status code does not close the connection, which other calls share.
        (_, None) => Err(Problem::refused(
            "not_yet_known",
            format!("node {id} is not known to this node yet: try again shortly"),
        )),
        (Some(MethodAccess::Session), Some(_)) => Ok(()),
        (_, Some(MemberStanding::Leaving)) => removed(),
        (Some(MethodAccess::Voter), Some(MemberStanding::Learner)) => {
            Err(not_permitted(format!("node {id} has no vote")))
        }
        (Some(MethodAccess::Member | MethodAccess::Voter), Some(_)) => Ok(()),
    }
}

/// Rejects writes on a learner, because the leader does not trust a learner's proposals on behalf of an operator.
fn refuse_at_learner(view: &View, node: NodeId) -> Result<(), Problem> {
    if view.registry.members.get(&node).is_some_and(|member| member.standing == MemberStanding::Eligible) {
        return Ok(());
    }
    Err(ask_voters(view, node))
}

fn ask_voters(view: &View, node: NodeId) -> Problem {
    let voters: Vec<String> = eligible(view, node).iter().map(|member| member.address.clone()).collect();
    let name = view.registry.members.get(&node).map_or("this node", |member| member.name.as_str());
    Problem::new(Code::Unavailable, "learner", format!("{name} has no vote and cannot make changes"))
        .hint(format!("use a voter: {}", voters.join(", ")))
        .ask(voters)
}

/// Whether a certificate chains to the registry's CAs now, even if it did not at the handshake. This happens when a
/// restarted node replays its log across a CA rotation: it has stored the newest CA, temporarily knows only an
/// older one, and trusts the newest through the bridge certificate that leads to it.
fn chains_to_current_ca(certificate: &PeerCertificate, registry: &Registry) -> bool {
    let Some((leaf, others)) = certificate.chain.split_first() else { return false };
    let pem: String = registry.authorities.values().map(|authority| authority.certificate_pem.as_str()).collect();
    authorities_from_pem(&pem).is_ok_and(|authorities| {
        sponsors(leaf, others, &authorities).iter().any(|authority| registry.authorities.contains_key(authority))
    })
}

fn not_permitted(message: impl Into<String>) -> Problem {
    Problem::new(Code::PermissionDenied, "not_permitted", message)
}

fn unknown(message: impl Into<String>) -> Problem {
    Problem::new(Code::Unauthenticated, "unauthenticated", message).hint(
        "an admin can issue a new one with `quoratectl operators reissue`, or `operators create` for a new operator",
    )
}

/// The layer that puts the gate in front of the services.
#[derive(Clone, Debug)]
pub(super) struct GateLayer(Gate);

impl<S> Layer<S> for GateLayer {
    type Service = Gated<S>;
    fn layer(&self, inner: S) -> Gated<S> {
        Gated { gate: self.0.clone(), inner }
    }
}

/// Services behind the gate.
#[derive(Clone, Debug)]
pub(super) struct Gated<S> {
    gate: Gate,
    inner: S,
}

impl<S> Service<http::Request<Body>> for Gated<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = GateFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let method = Method::of(request.uri().path());
        let mut record = self.gate.record_call(method, &mut request);
        let admitted = self.gate.admit(method, &mut request).and_then(|check| {
            let progress = request.extensions().get().map_or(Ok(None), ConnectedPeer::begin_request)?;
            Ok((check, progress))
        });
        match admitted {
            Ok((check, progress)) => {
                let again = check.map(|check| (check, self.gate.raft.watch()));
                if let (Some(record), Some(caller)) =
                    (&mut record, request.extensions().get::<admin::CallingOperator>())
                {
                    record.written = caller.written.clone();
                }
                let mut logged = None;
                match (method, &mut record) {
                    (Some(method), Some(record)) if discloses_secrets(method) => logged = Some(record.confirm()),
                    (Some(method), Some(record)) if method.is_server_streaming() => record.announce(),
                    _ => {}
                }
                let future = Box::pin(self.inner.call(request));
                GateFuture::Served { logged, future, again, record: record.map(Box::new), _progress: progress }
            }
            Err(status) => GateFuture::Refused(recording::reject(record, request.into_body(), status)),
        }
    }
}

/// The service's response, or the gate's rejection.
pub(super) enum GateFuture<F> {
    Served {
        /// The wait for the line of a call that discloses secrets. Until it succeeds, the service does not run.
        logged: Option<BoxFuture<'static, Result<(), Status>>>,
        future: Pin<Box<F>>,
        /// Rechecks the caller's access during a streamed response.
        again: Option<(AccessCheck, watch::Receiver<Arc<View>>)>,
        record: Option<Box<CallRecord>>,
        _progress: Option<AnonymousRequest>,
    },
    Refused(BoxFuture<'static, http::Response<Body>>),
}

impl<F: Future<Output = Result<http::Response<Body>, Infallible>>> Future for GateFuture<F> {
    type Output = F::Output;
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Served { logged, future, again, record, .. } => {
                let confirmed = logged.as_mut().map_or(Poll::Ready(Ok(())), |logged| logged.as_mut().poll(cx));
                let confirmed = std::task::ready!(confirmed);
                *logged = None;
                let Ok(response) = match confirmed {
                    Ok(()) => std::task::ready!(future.as_mut().poll(cx)).map(|response| match again.take() {
                        Some((check, views)) => response.map(|body| Body::new(Revocable::new(body, check, views))),
                        None => response,
                    }),
                    Err(status) => Ok(status.into_http()),
                };
                Poll::Ready(Ok(match record.take() {
                    Some(record) => recording::follow(*record, response),
                    None => response,
                }))
            }
            Self::Refused(answer) => answer.as_mut().poll(cx).map(Ok),
        }
    }
}

#[cfg(test)]
mod tests;
