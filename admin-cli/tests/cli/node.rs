//! A fake node for the CLI tests: the admin API with canned responses over real mutual TLS, and a script of faults.

mod audit;
mod cache;
mod cluster;
mod io;
mod revocations;
mod upstreams;

use crate::pki::Authority;
use futures::stream::{self, BoxStream, StreamExt};
use io::Io;
use prost::Message;
use proto::admin::audit_server::AuditServer;
use proto::admin::ca_server::{Ca, CaServer};
use proto::admin::cluster_server::ClusterServer;
use proto::admin::keys_server::{Keys, KeysServer};
use proto::admin::members_server::{Members, MembersServer};
use proto::admin::operators_server::{Operators, OperatorsServer};
use proto::admin::resources_server::{Resources, ResourcesServer};
use proto::admin::revocations_server::RevocationsServer;
use proto::admin::snapshots_server::{Snapshots, SnapshotsServer};
use proto::admin::upstreams_server::UpstreamsServer;
use proto::admin::*;
use rcgen::KeyPair;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tonic::{Code, Request, Response, Status};

/// A fault to inject into one call.
pub enum Act {
    /// The call is rejected with this status.
    Refuse(Status),
    /// The call never completes.
    Hang,
    /// The response stream breaks off.
    BreakOff,
    WrongDigest,
    /// The node crashes, and every connection to it breaks.
    Die,
}

/// A call that the node received.
#[derive(Clone, Debug)]
pub struct Call {
    pub method: &'static str,
    pub write: Option<WriteOptions>,
    pub request: String,
}

/// A running node. Its tasks end with the test's runtime.
#[derive(Clone)]
pub struct Node {
    pub address: String,
    inner: Arc<Inner>,
}

struct Inner {
    authority: Arc<Authority>,
    script: Mutex<VecDeque<Act>>,
    calls: Mutex<Vec<Call>>,
    dead: watch::Sender<bool>,
    /// The fingerprint of the node's key.
    key: String,
    /// The key that signs the node's membership proof, and the voters that the proof lists.
    vouched: Mutex<Option<(KeyPair, Vec<String>)>>,
    /// The text that `export` returns.
    export: Mutex<String>,
    /// The state of node 3 in each fence.
    last_state: Mutex<&'static str>,
}

/// Creates a rejection with problem details.
pub fn problem(code: Code, kind: &str, message: &str) -> Refusal {
    Refusal(code, Problem { r#type: kind.into(), message: message.into(), ..Problem::default() })
}

/// A code and its problem details.
pub struct Refusal(Code, pub Problem);

impl From<Refusal> for Act {
    fn from(Refusal(code, problem): Refusal) -> Self {
        Act::Refuse(Status::with_details(code, "see the details", problem.encode_to_vec().into()))
    }
}

impl Node {
    /// Starts a node that applies `script` to its first calls and then responds normally.
    pub async fn start(authority: &Arc<Authority>, script: impl IntoIterator<Item = Act>) -> Self {
        let serving = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let back = serving.local_addr().unwrap();
        let (tls, key) = authority.node();
        let inner = Arc::new(Inner {
            key,
            vouched: Mutex::default(),
            export: Mutex::new(EXPORT.to_owned()),
            last_state: Mutex::new("serving_isolated"),
            authority: Arc::clone(authority),
            script: Mutex::new(script.into_iter().collect()),
            calls: Mutex::default(),
            dead: watch::Sender::new(false),
        });
        let node = Self { address: front.local_addr().unwrap().to_string(), inner };
        tokio::spawn(serve(node.clone(), serving, TlsAcceptor::from(tls)));
        // Connections go through a TCP relay, so that `Act::Die` can cut them.
        let dead = node.inner.dead.subscribe();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = front.accept().await {
                let mut dead = dead.clone();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(back).await.unwrap();
                    tokio::select! {
                        _ = copy_bidirectional(&mut client, &mut server) => {}
                        _ = dead.wait_for(|dead| *dead) => {}
                    }
                });
            }
        });
        node
    }

    /// Sets the key that signs the node's membership proofs. The proofs list this node and `others` as voters.
    pub fn vouched_by(&self, signer: KeyPair, others: &[String]) {
        let voters = others.iter().chain([&self.inner.key]).cloned().collect();
        *self.inner.vouched.lock().unwrap() = Some((signer, voters));
    }

    /// Sets the text that `export` returns.
    pub fn set_export(&self, text: String) {
        *self.inner.export.lock().unwrap() = text;
    }

    /// The fingerprint of the node's key.
    pub fn key(&self) -> &str {
        &self.inner.key
    }

    /// The calls that arrived, oldest first.
    pub fn calls(&self) -> Vec<Call> {
        self.inner.calls.lock().unwrap().clone()
    }

    async fn gate(
        &self,
        method: &'static str,
        write: Option<&WriteOptions>,
        request: &impl Debug,
    ) -> Result<(), Status> {
        let call = Call { method, write: write.cloned(), request: format!("{request:?}") };
        self.inner.calls.lock().unwrap().push(call);
        let act = self.inner.script.lock().unwrap().pop_front();
        match act {
            None | Some(Act::BreakOff | Act::WrongDigest) => Ok(()),
            Some(Act::Refuse(status)) => Err(status),
            Some(Act::Hang) => std::future::pending().await,
            Some(Act::Die) => {
                self.inner.dead.send_replace(true);
                std::future::pending().await
            }
        }
    }

    async fn write(
        &self,
        method: &'static str,
        write: &Option<WriteOptions>,
        request: &impl Debug,
    ) -> Result<WriteResult, Status> {
        let write = write.as_ref().ok_or_else(|| Status::invalid_argument("no write options"))?;
        self.gate(method, Some(write), request).await?;
        let last = *self.inner.last_state.lock().unwrap();
        let states: &[&str] = if write.no_wait { &[] } else { &["applied", "expired", last] };
        let fence = (1..)
            .zip(states)
            .map(|(node, state)| FenceNode { node, state: (*state).into(), name: format!("node-{node}") })
            .collect();
        Ok(WriteResult { revision: 12, fence, elapsed_ms: 4, ..WriteResult::default() })
    }
}

async fn serve(node: Node, listener: TcpListener, tls: TlsAcceptor) {
    let incoming = stream::unfold((listener, tls), |(listener, tls)| async move {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            if let Ok(stream) = tls.accept(tcp).await {
                return Some((Ok::<_, std::io::Error>(Io(stream)), (listener, tls)));
            }
        }
    });
    tonic::transport::Server::builder()
        .add_service(KeysServer::new(node.clone()))
        .add_service(ClusterServer::new(node.clone()))
        .add_service(MembersServer::new(node.clone()))
        .add_service(OperatorsServer::new(node.clone()))
        .add_service(CaServer::new(node.clone()))
        .add_service(SnapshotsServer::new(node.clone()))
        .add_service(ResourcesServer::new(node.clone()))
        .add_service(RevocationsServer::new(node.clone()))
        .add_service(UpstreamsServer::new(node.clone()))
        .add_service(cache_server::CacheServer::new(node.clone()))
        .add_service(AuditServer::new(node))
        .serve_with_incoming(incoming)
        .await
        .unwrap();
}

/// 2026-01-01T00:00:00Z.
pub const NOW_MS: u64 = 1_767_225_600_000;
const DAY_MS: u64 = 86_400_000;
/// The default response of `export`. Its names are sorted, as in the JSON that is derived from it.
pub const EXPORT: &str = "\
routes:
  health:
    paths: [/health]
    policies: off
upstreams:
  orders:
    targets: [\"http://10.0.0.5\"]
";

type Answer<T> = Result<Response<T>, Status>;

fn key(id: &str, state: &str) -> KeyInfo {
    KeyInfo {
        id: id.into(),
        consumer: "acme".into(),
        state: state.into(),
        name: "ci".into(),
        scopes: vec!["read".into(), "write".into()],
        created_at_ms: NOW_MS,
        expires_at_ms: if state == "active" { 0 } else { NOW_MS + DAY_MS },
        revoked_at_ms: if state == "revoked" { NOW_MS } else { 0 },
        revision: 7,
        ..KeyInfo::default()
    }
}

#[tonic::async_trait]
impl Keys for Node {
    async fn create(&self, request: Request<CreateKeyRequest>) -> Answer<CreateKeyReply> {
        let request = request.into_inner();
        let result = Some(self.write("keys.create", &request.write, &request).await?);
        let expires_at_ms = if request.ttl_ms == 0 { 0 } else { NOW_MS + request.ttl_ms };
        let (id, key, consumer) = ("k1".into(), "qk_k1_secret".into(), request.consumer);
        Ok(Response::new(CreateKeyReply { result, id, key, consumer, expires_at_ms, ..Default::default() }))
    }

    async fn list(&self, request: Request<ListKeysRequest>) -> Answer<ListKeysReply> {
        let request = request.into_inner();
        self.gate("keys.list", None, &request).await?;
        if request.consumer == "migrated" {
            let ending = |id: &str, imported: bool| KeyInfo { expires_at_ms: 1, imported, ..key(id, "active") };
            return Ok(Response::new(ListKeysReply {
                keys: vec![ending("i1", true), ending("k1", false)],
                ..ListKeysReply::default()
            }));
        }
        // Two pages.
        Ok(Response::new(match request.after.as_str() {
            "" => ListKeysReply { keys: vec![key("k1", "active")], more: true, ..ListKeysReply::default() },
            _ => ListKeysReply { keys: vec![key("k2", "revoked")], ..ListKeysReply::default() },
        }))
    }

    async fn show(&self, request: Request<ShowKeyRequest>) -> Answer<KeyInfo> {
        self.gate("keys.show", None, request.get_ref()).await?;
        Ok(Response::new(key(&request.get_ref().id, "revoked")))
    }

    async fn rotate(&self, request: Request<RotateKeyRequest>) -> Answer<CreateKeyReply> {
        let request = request.into_inner();
        let result = Some(self.write("keys.rotate", &request.write, &request).await?);
        let (id, key, consumer) = (request.id, "qk_k1_other".into(), "acme".into());
        Ok(Response::new(CreateKeyReply { result, id, key, consumer, ..Default::default() }))
    }

    async fn revoke(&self, request: Request<RevokeKeyRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("keys.revoke", &request.write, &request).await?))
    }

    async fn pause(&self, _: Request<proto::admin::PauseKeyRequest>) -> Answer<WriteResult> {
        Err(Status::unimplemented("tested on real nodes"))
    }

    async fn resume(&self, _: Request<proto::admin::ResumeKeyRequest>) -> Answer<WriteResult> {
        Err(Status::unimplemented("tested on real nodes"))
    }

    async fn update(&self, _: Request<proto::admin::UpdateKeyRequest>) -> Answer<WriteResult> {
        Err(Status::unimplemented("tested on real nodes"))
    }

    async fn uses(&self, request: Request<KeyUsesRequest>) -> Answer<KeyUsesReply> {
        self.gate("keys.uses", None, &request.into_inner()).await?;
        let node = |node, previous_ms| NodeKeyUses {
            node,
            name: format!("node-{node}"),
            known_since_ms: 1_700_000_000_000,
            current_ms: 1_700_000_060_000,
            previous_ms,
            ..NodeKeyUses::default()
        };
        Ok(Response::new(KeyUsesReply { nodes: vec![node(1, 0), node(2, 1_700_000_120_000)] }))
    }

    async fn finish_rotation(&self, request: Request<FinishRotationRequest>) -> Answer<FinishRotationReply> {
        let request = request.into_inner();
        let result = Some(self.write("keys.finish_rotation", &request.write, &request).await?);
        Ok(Response::new(FinishRotationReply { result, unused_since_ms: 1_700_000_120_000 }))
    }

    async fn export(&self, _: Request<proto::admin::ExportKeysRequest>) -> Answer<proto::admin::ExportKeysReply> {
        Err(Status::unimplemented("keys.export"))
    }

    async fn import(&self, request: Request<ImportKeysRequest>) -> Answer<ImportKeysReply> {
        let request = request.into_inner();
        let result = if request.dry_run {
            self.gate("keys.check", None, &request).await?;
            None
        } else {
            Some(self.write("keys.import", &request.write, &request).await?)
        };
        let ids = (1..=request.keys.len()).map(|number| format!("i{number}")).collect();
        Ok(Response::new(ImportKeysReply { result, ids, ..ImportKeysReply::default() }))
    }
}

#[tonic::async_trait]
impl Members for Node {
    async fn list(&self, request: Request<ListMembersRequest>) -> Answer<ListMembersReply> {
        self.gate("members.list", None, &request.into_inner()).await?;
        let member = MemberInfo {
            id: 1,
            name: "node-1".into(),
            role: "leader".into(),
            address: "10.0.0.1:7400".into(),
            gateway_address: "10.0.0.1:8080".into(),
            gateway_tls_address: String::new(),
            ops_address: "10.0.0.1:9400".into(),
            zone: "a".into(),
            version: "0.1.0".into(),
            standing: "eligible".into(),
            joined_at_ms: NOW_MS,
            revision: 1,
        };
        Ok(Response::new(ListMembersReply { members: vec![member] }))
    }

    async fn promote(&self, request: Request<MemberRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("members.promote", &request.write, &request).await?))
    }

    async fn demote(&self, request: Request<MemberRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("members.demote", &request.write, &request).await?))
    }

    async fn remove(&self, request: Request<MemberRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("members.remove", &request.write, &request).await?))
    }
}

#[tonic::async_trait]
impl Operators for Node {
    async fn create(&self, request: Request<CreateOperatorRequest>) -> Answer<CreateOperatorReply> {
        let request = request.into_inner();
        let result = Some(self.write("operators.create", &request.write, &request).await?);
        Ok(Response::new(CreateOperatorReply {
            result,
            certificate_pem: self.inner.authority.certify(&request.certificate_request_pem),
            authorities_pem: self.inner.authority.pem.clone(),
            addresses: vec![self.address.clone()],
            expires_at_ms: NOW_MS + request.ttl_ms,
            ..CreateOperatorReply::default()
        }))
    }

    async fn reissue(&self, _: Request<proto::admin::ReissueOperatorRequest>) -> Answer<CreateOperatorReply> {
        Err(Status::unimplemented("a node of an older release"))
    }

    async fn release(&self, _: Request<proto::admin::ReleaseOperatorRequest>) -> Answer<WriteResult> {
        Err(Status::unimplemented("a node of an older release"))
    }

    async fn list(&self, request: Request<ListOperatorsRequest>) -> Answer<ListOperatorsReply> {
        self.gate("operators.list", None, &request.into_inner()).await?;
        let operator = OperatorInfo {
            name: "admin".into(),
            role: "admin".into(),
            state: "active".into(),
            created_at_ms: NOW_MS,
            expires_at_ms: NOW_MS + 90 * DAY_MS,
            certificate_sha256: "ab".repeat(32),
            revision: 1,
            ..OperatorInfo::default()
        };
        Ok(Response::new(ListOperatorsReply { operators: vec![operator] }))
    }

    async fn leftovers(&self, _: Request<OperatorLeftoversRequest>) -> Answer<OperatorLeftoversReply> {
        Ok(Response::new(OperatorLeftoversReply::default()))
    }

    async fn update(&self, request: Request<proto::admin::UpdateOperatorRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("operators.update", &request.write, &request).await?))
    }

    async fn revoke(&self, request: Request<RevokeOperatorRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("operators.revoke", &request.write, &request).await?))
    }

    async fn renew(&self, request: Request<RenewOperatorRequest>) -> Answer<RenewOperatorReply> {
        let request = request.into_inner();
        let result = Some(self.write("operators.renew", &request.write, &request).await?);
        let certificate_pem = self.inner.authority.certify(&request.certificate_request_pem);
        Ok(Response::new(RenewOperatorReply {
            result,
            certificate_pem,
            expires_at_ms: NOW_MS + 90 * DAY_MS,
            was_superseded: false,
        }))
    }
}

fn authorities() -> CaStatusReply {
    let authority = |byte: &str, phase: &str| AuthorityInfo {
        sha256: byte.repeat(32),
        phase: phase.into(),
        added_at_ms: NOW_MS,
        expires_at_ms: NOW_MS + 3650 * DAY_MS,
    };
    let node = NodeCertificate {
        node: 1,
        reachable: true,
        authority_sha256: "aa".repeat(32),
        expires_at_ms: NOW_MS + 30 * DAY_MS,
    };
    CaStatusReply { authorities: vec![authority("aa", "retiring"), authority("bb", "active")], nodes: vec![node] }
}

#[tonic::async_trait]
impl Ca for Node {
    async fn status(&self, request: Request<CaStatusRequest>) -> Answer<CaStatusReply> {
        self.gate("ca.status", None, &request.into_inner()).await?;
        Ok(Response::new(authorities()))
    }

    async fn rotate(&self, request: Request<CaRotateRequest>) -> Answer<CaRotateReply> {
        let request = request.into_inner();
        let result = Some(self.write("ca.rotate", &request.write, &request).await?);
        let authorities_pem = format!("{}{}", self.inner.authority.pem, Authority::new("next").pem);
        Ok(Response::new(CaRotateReply { result, status: Some(authorities()), authorities_pem }))
    }

    async fn finish(&self, request: Request<CaFinishRequest>) -> Answer<CaRotateReply> {
        let request = request.into_inner();
        let result = Some(self.write("ca.finish", &request.write, &request).await?);
        let authorities_pem = self.inner.authority.pem.clone();
        Ok(Response::new(CaRotateReply { result, status: Some(authorities()), authorities_pem }))
    }
}

#[tonic::async_trait]
impl Snapshots for Node {
    type SaveStream = BoxStream<'static, Result<SnapshotPiece, Status>>;

    async fn save(&self, request: Request<SaveSnapshotRequest>) -> Answer<Self::SaveStream> {
        let breaks = matches!(self.inner.script.lock().unwrap().front(), Some(Act::BreakOff));
        let misdigests = matches!(self.inner.script.lock().unwrap().front(), Some(Act::WrongDigest));
        self.gate("snapshots.save", None, &request.into_inner()).await?;
        let piece = |text: &'static [u8]| Ok(SnapshotPiece { data: text.to_vec(), ..SnapshotPiece::default() });
        let end = breaks.then(|| Err(Status::unavailable("the node is stopping")));
        let end = end.or(misdigests.then(|| Ok(SnapshotPiece { data: Vec::new(), encrypted_sha256: vec![0; 32] })));
        Ok(Response::new(stream::iter([piece(b"first,"), piece(b"second")].into_iter().chain(end)).boxed()))
    }
}

#[tonic::async_trait]
impl Resources for Node {
    async fn apply(&self, request: Request<ApplyRequest>) -> Answer<ApplyReply> {
        let request = request.into_inner();
        let change = |action: &str, kind: &str, diff: &str| ResourceChange {
            kind: kind.into(),
            name: "orders".into(),
            action: action.into(),
            diff: diff.into(),
            keys: 0,
        };
        let mut changes = vec![
            change("create", "upstream", "+targets: [\"http://10.0.0.5\"]\n"),
            change("update", "route", "-paths: [/a]\n+paths: [/b]\n"),
        ];
        changes.extend(request.prune.then(|| change("delete", "limit", "-rate: 5/s\n")));
        let file = request.files.first().cloned().unwrap_or_default();
        let warnings = vec![Place {
            file: file.name,
            line: 3,
            column: 5,
            field: "routes.orders".into(),
            message: "no policy permits anything here".into(),
        }];
        let result = if request.dry_run {
            self.gate("resources.diff", None, &request).await?;
            WriteResult { revision: 11, ..WriteResult::default() }
        } else {
            self.write("resources.apply", &request.write, &request).await?
        };
        Ok(Response::new(ApplyReply { result: Some(result), changes, warnings, ..ApplyReply::default() }))
    }

    async fn watch(&self, _: Request<proto::admin::WatchRequest>) -> Answer<proto::admin::WatchReply> {
        Err(Status::unimplemented("watch"))
    }

    async fn validate(&self, request: Request<ValidateRequest>) -> Answer<ValidateReply> {
        self.gate("resources.validate", None, &request.into_inner()).await?;
        Ok(Response::new(ValidateReply { resources: 3, warnings: vec![] }))
    }

    async fn export(&self, request: Request<ExportRequest>) -> Answer<ExportReply> {
        self.gate("resources.export", None, &request.into_inner()).await?;
        let text = self.inner.export.lock().unwrap().clone();
        Ok(Response::new(ExportReply { text, revision: 11 }))
    }

    async fn list(&self, request: Request<ListResourcesRequest>) -> Answer<ListResourcesReply> {
        let request = request.into_inner();
        self.gate("resources.list", None, &request).await?;
        let names: &[&str] = if request.kind == "limit" { &["burst", "plan"] } else { &["orders"] };
        let resources = names.iter().map(|name| resource(&request.kind, name)).collect();
        Ok(Response::new(ListResourcesReply { resources }))
    }

    async fn get(&self, request: Request<GetResourceRequest>) -> Answer<ResourceInfo> {
        let request = request.into_inner();
        self.gate("resources.get", None, &request).await?;
        Ok(Response::new(resource(&request.kind, &request.name)))
    }

    async fn delete(&self, request: Request<DeleteResourceRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("resources.delete", &request.write, &request).await?))
    }

    async fn set_consumer_enabled(&self, request: Request<SetConsumerEnabledRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("resources.set_consumer_enabled", &request.write, &request).await?))
    }

    async fn test_policies(&self, request: Request<TestPoliciesRequest>) -> Answer<TestPoliciesReply> {
        let request = request.into_inner();
        self.gate("resources.test_policies", None, &request).await?;
        // Callers without a credential are rejected. All others are admitted.
        let decide = |case: &PolicyCase| ExplainReply {
            allowed: !case.consumer.is_empty(),
            stage: if case.consumer.is_empty() { "identify" } else { "forward" }.into(),
            reason: if case.consumer.is_empty() {
                "401 unauthenticated: no-credential"
            } else {
                "permitted by readers"
            }
            .into(),
            route: "orders".into(),
            consumer: case.consumer.clone(),
            policies: vec!["readers".into()],
            ..ExplainReply::default()
        };
        Ok(Response::new(TestPoliciesReply {
            knows_owner: true,
            results: request.cases.iter().map(decide).collect(),
            warnings: Vec::new(),
        }))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Answer<ExplainReply> {
        let request = request.into_inner();
        self.gate("resources.explain", None, &request).await?;
        if request.method == "POST" {
            let limit = |limit: &str, subject: &str, per: &str, rule: &str, mode: &str| LimitUse {
                limit: limit.into(),
                subject: subject.into(),
                per: per.into(),
                rule: rule.into(),
                cost: 3,
                mode: mode.into(),
                scope: "cluster".into(),
                remaining: (per == "key").then_some(9_000),
                ..LimitUse::default()
            };
            return Ok(Response::new(ExplainReply {
                allowed: true,
                stage: "forward".into(),
                reason: "permitted by writers".into(),
                opt_outs: vec!["when_isolated: serve".into()],
                route: "orders".into(),
                consumer: "acme".into(),
                policies: vec!["writers".into()],
                limits: vec![
                    limit("burst", "acme,<ip>", "consumer,ip", "100/s, burst 200", "enforce"),
                    limit("plan", "k1", "key", "10000/day", "shadow"),
                ],
                upstream: "orders".into(),
                ..ExplainReply::default()
            }));
        }
        Ok(Response::new(ExplainReply {
            allowed: false,
            stage: "authorize".into(),
            reason: "no policy permits it".into(),
            route: "orders".into(),
            consumer: "acme".into(),
            ..ExplainReply::default()
        }))
    }

    async fn reset_limit(&self, _: Request<proto::admin::ResetLimitRequest>) -> Answer<WriteResult> {
        Err(Status::unimplemented("tested on real nodes"))
    }

    async fn limit_usage(&self, request: Request<LimitUsageRequest>) -> Answer<LimitUsageReply> {
        let request = request.into_inner();
        self.gate("resources.limit_usage", None, &request).await?;
        let outstanding = vec![
            Outstanding { node: 1, amount: 20, reserved: 7, owed: 0, free_in_ms: None },
            Outstanding { node: 3, amount: 5, reserved: 0, owed: 12, free_in_ms: None },
        ];
        if request.name == "parallel" {
            let held = |node, amount, reserved, free_in_ms| Outstanding { node, amount, reserved, owed: 0, free_in_ms };
            return Ok(Response::new(LimitUsageReply {
                limit: request.name,
                subject: "(overflow)".into(),
                rule: "8 in flight".into(),
                mode: "enforce".into(),
                limit_value: 8,
                available: 2,
                outstanding: vec![held(1, 4, 3, None), held(3, 2, 2, Some(2_450))],
                in_use: Some(5),
                ..LimitUsageReply::default()
            }));
        }
        let is_quota = request.name == "plan";
        Ok(Response::new(LimitUsageReply {
            limit: request.name,
            subject: if request.overflow { "(overflow)".into() } else { request.subject.join(",") },
            rule: if is_quota { "10000/day" } else { "100/s, burst 200" }.into(),
            mode: "enforce".into(),
            limit_value: if is_quota { 10_000 } else { 200 },
            available: 150,
            outstanding: if is_quota { vec![] } else { outstanding },
            window_end_ms: is_quota.then_some(NOW_MS + DAY_MS),
            reset_ms: is_quota.then_some(DAY_MS),
            used: is_quota.then_some(9_818),
            unconfirmed: is_quota.then_some(32),
            carried: is_quota.then_some(0),
            ..LimitUsageReply::default()
        }))
    }
}

fn resource(kind: &str, name: &str) -> ResourceInfo {
    let json = match kind {
        "consumer" => "{\"roles\":[\"reader\"]}",
        "route" => "{\"methods\":[\"GET\"],\"paths\":[\"/orders/{*rest}\"],\"upstream\":\"orders\"}",
        "limit" if name == "plan" => "{\"quota\":\"10000/day\",\"per\":\"key\",\"mode\":\"shadow\"}",
        "limit" => {
            "{\"rate\":\"100/s\",\"burst\":200,\"per\":[\"consumer\",\"header:x-tenant\"],\"max_subjects\":1000}"
        }
        "policy" => "\"permit(principal, action, resource);\\n\"",
        _ => "{\"targets\":[\"http://10.0.0.5\"]}",
    };
    let (kind, name, json) = (kind.into(), name.into(), json.into());
    ResourceInfo { kind, name, revision: 9, json, enabled: true, keys: 2, ..ResourceInfo::default() }
}
