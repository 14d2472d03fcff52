//! Tests of a node's cluster port over the network, with real certificates: access control, and attacks on it.

mod admin_log;
mod admin_writes;

use super::{
    ClusterPort, Gate,
    access::{MethodAccess, access},
};
use crate::{
    admin_log::AdminLog,
    boot,
    config::value::AdminLogTarget,
    job::issuers::IssuerKeys,
    service::{
        cache_invalidation::CacheInvalidation, local_gateway::LocalGateway, logins::OperatorLogins, web_console,
    },
};
use bytes::{Buf, BufMut};
use clock::SystemClock;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use machine::{
    Actor, Command, Name, Outcome, RequestId, Wall,
    command::Initialize,
    member::{MemberSpec, MemberStanding, NodeId},
    operator::Role,
    settings::Settings,
    token::TokenSpec,
};
use pki::{
    OPERATOR_LIFE,
    authority::{self, SigningAuthority},
    certificate::read_all,
    dial::{dial_with, dialer},
    enrol::Registrar,
    identity::{NodeIdentity, Origin},
    members::MemberKeys,
    store::Store,
    trust::{Trust, client_config},
};
use proto::{
    Method,
    peer::{
        Message, ProposeRequest, leader_client::LeaderClient, raft_client::RaftClient,
        stored_answers_server::StoredAnswersServer,
    },
};
use raft::Fence;
use rustls::RootCertStore;
use rustls_pki_types::{PrivateKeyDer, pem::PemObject};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::net::TcpListener;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

const CLUSTER: [u8; 16] = [7; 16];
const PATIENCE: Duration = Duration::from_secs(60);
const FIRST: NodeId = 1;

/// A kind of caller, as `docs/security.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Stranger,
    Operator(Role),
    Learner,
    Voter,
    Removed,
    /// Has a certificate from the cluster's CA for a member's id, but not that member's key.
    Impostor,
}

const KINDS: [Kind; 10] = [
    Kind::Stranger,
    Kind::Operator(Role::Provisioner),
    Kind::Operator(Role::Viewer),
    Kind::Operator(Role::Operator),
    Kind::Operator(Role::Security),
    Kind::Operator(Role::Admin),
    Kind::Learner,
    Kind::Voter,
    Kind::Removed,
    Kind::Impostor,
];

/// The access table of `docs/security.md`: whether this kind of caller may call a method.
fn may(kind: Kind, access: MethodAccess) -> bool {
    match (access, kind) {
        (MethodAccess::Anyone, _) => true,
        (MethodAccess::Leader | MethodAccess::Voter, Kind::Voter) => true,
        (MethodAccess::Session | MethodAccess::Member, Kind::Voter | Kind::Learner) => true,
        (MethodAccess::Read(needed) | MethodAccess::Write(needed), Kind::Operator(role)) => role >= needed,
        _ => false,
    }
}

/// A cluster with one running node, which serves its cluster port. The other members have certificates but do not run.
struct Port {
    raft: raft::Handle,
    address: String,
    authority: SigningAuthority,
    /// Private key and certificate, in PEM.
    callers: BTreeMap<Kind, (String, String)>,
    ids: BTreeMap<Kind, NodeId>,
    log: AdminLog,
    _port: ClusterPort,
    _folder: tempfile::TempDir,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn spec(name: &str, address: &str) -> MemberSpec {
    MemberSpec {
        name: self::name(name),
        address: address.to_owned(),
        gateway_address: String::new(),
        gateway_tls_address: String::new(),
        ops_address: String::new(),
        zone: None,
        version: String::new(),
        feature_level_max: machine::FEATURE_LEVEL_MAX,
    }
}

fn token(public_key: [u8; 32]) -> TokenSpec {
    TokenSpec { public_key, reply_key: [0; 32], learner: false, not_after: Wall(u64::MAX / 2) }
}

fn request() -> RequestId {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    RequestId { issued: Wall(SystemClock.utc_ms()), random: COUNT.fetch_add(1, Ordering::Relaxed).into() }
}

async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let looking = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, looking).await.unwrap_or_else(|_| panic!("{what} did not happen"))
}

impl Port {
    async fn open() -> Self {
        Self::with_admin_log(&AdminLogTarget::File("/dev/null".into())).await
    }

    async fn with_admin_log(target: &AdminLogTarget) -> Self {
        let now_ms = SystemClock.utc_ms();
        let folder = tempfile::tempdir().unwrap();
        let authority = SigningAuthority::create(CLUSTER, now_ms).unwrap();
        let (key, csr) = authority::request().unwrap();
        let store = Store::open(folder.path().join("pki"), raft::DirectoryCipher::PLAIN).unwrap();
        store.save_node(&key, &authority.sign_node(&csr, CLUSTER, FIRST, now_ms).unwrap().pem).unwrap();
        store.save_authorities(authority.certificates_pem()).unwrap();
        let trust = Trust::load(store.clone()).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let identity = NodeIdentity::new(CLUSTER, FIRST, name("n1"), Origin::Init, Vec::new());
        let keys = MemberKeys::default();
        let dial = dialer(trust.clone(), keys.clone(), Duration::from_secs(5));
        let follow = trust.clone();
        let raft = raft::start(raft::Start {
            node: FIRST,
            spec: spec("n1", &address),
            folders: raft::Folders {
                log: folder.path().join("log"),
                checkpoint: folder.path().join("checkpoint"),
                snapshots: folder.path().join("snapshots"),
                cipher: raft::DirectoryCipher::PLAIN,
            },
            expect_data: false,
            level_min: 0,
            peers: Vec::new(),
            timing: raft::Timing::default(),
            maintenance: raft::Maintenance { disk_low_bytes: 0, ..raft::Maintenance::default() },
            dial: Arc::clone(&dial),
            clock: Arc::new(SystemClock),
            publish: Arc::new(move |view| {
                follow.follow(&view).unwrap();
                async {}.boxed()
            }),
            certificate: trust.certificate(),
            environment: raft::Environment::System,
        })
        .await
        .unwrap();
        let registrar = Registrar::new(&identity, raft.clone(), trust.clone(), dial, SystemClock).unwrap();
        let log = AdminLog::open(target, None, name("n1")).unwrap();
        let gate = Gate::new(raft.clone(), &identity, keys, log.clone());
        let issuers = IssuerKeys::new(registrar.clone(), false);
        let (targets, logins) =
            (LocalGateway::new(registrar.clone()), OperatorLogins::new(registrar.clone(), None, false));
        let services = boot::routes(&raft, &registrar, &issuers, &targets, logins, Default::default());
        let services = services
            .add_service(web_console::SignIn::server(None, name("n1")))
            .add_service(StoredAnswersServer::new(CacheInvalidation::default()));
        let port = ClusterPort::serve(listener, trust, gate, services).unwrap();

        let admin = operator(&authority, "admin");
        let first = Initialize {
            cluster: CLUSTER,
            feature_level: machine::FEATURE_LEVEL_MAX,
            settings: Settings::default(),
            authority_sha256: authority.sha256(),
            authority_pem: authority.certificates_pem().to_owned(),
            member: spec("n1", &address),
            public_key: authority::requested_key(&csr).unwrap(),
            operator: name("admin"),
            operator_certificate_sha256: admin.2,
            operator_not_after: Wall(now_ms + 3_600_000),
            join_token: token([3; 32]),
        };
        assert!(matches!(raft.bootstrap(first).await.unwrap(), Outcome::Admitted { id: FIRST, .. }));
        let callers = BTreeMap::from([(Kind::Operator(Role::Admin), (admin.0, admin.1))]);
        let mut this =
            Self { raft, address, authority, callers, ids: BTreeMap::new(), log, _port: port, _folder: folder };
        for (kind, role) in [
            ("viewer", Role::Viewer),
            ("operator", Role::Operator),
            ("security", Role::Security),
            ("provisioner", Role::Provisioner),
        ] {
            let (key, certificate, sha256) = operator(&this.authority, kind);
            let not_after = Wall(now_ms + 3_600_000);
            this.write(Command::CreateOperator { name: name(kind), role, certificate_sha256: sha256, not_after }).await;
            this.callers.insert(Kind::Operator(role), (key, certificate));
        }
        for kind in [Kind::Learner, Kind::Voter, Kind::Removed] {
            this.admit(kind).await;
        }
        let (key, csr) = authority::request().unwrap();
        let stolen = this.authority.sign_node(&csr, CLUSTER, this.ids[&Kind::Voter], now_ms).unwrap();
        this.callers.insert(Kind::Impostor, (key.to_string(), stolen.pem));
        this.remove(Kind::Removed).await;
        this
    }

    async fn write(&self, command: Command) -> Outcome {
        let actor = Actor::Operator(name("admin"));
        let outcome = self.raft.propose(request(), actor, command, Fence::None).await.unwrap().outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        outcome
    }

    async fn admit(&mut self, kind: Kind) {
        let token = [u8::try_from(self.ids.len()).unwrap() + 10; 32];
        self.write(Command::CreateJoinToken(self::token(token))).await;
        let (key, csr) = authority::request().unwrap();
        // Nothing listens there.
        let spec = spec(&format!("m{}", self.ids.len()), "127.0.0.1:1");
        let public_key = authority::requested_key(&csr).unwrap();
        let command = Command::AdmitMember { token, spec, public_key, learner: kind == Kind::Learner };
        let admitted = self.raft.propose(request(), Actor::Node(FIRST), command, Fence::None).await.unwrap();
        let Outcome::Admitted { id, .. } = admitted.outcome else { panic!("{admitted:?}") };
        let signed = self.authority.sign_node(&csr, CLUSTER, id, SystemClock.utc_ms()).unwrap();
        self.callers.insert(kind, (key.to_string(), signed.pem));
        self.ids.insert(kind, id);
    }

    async fn remove(&self, kind: Kind) {
        self.write(Command::SetStanding { id: self.ids[&kind], standing: MemberStanding::Leaving }).await;
    }

    /// Connects as this kind of caller.
    async fn channel(&self, kind: Kind) -> Channel {
        self.try_channel(kind).await.unwrap()
    }

    async fn try_channel(&self, kind: Kind) -> Result<Channel, String> {
        let authorities = read_all(self.authority.certificates_pem()).unwrap();
        let config = match self.callers.get(&kind) {
            Some((key, certificate)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                client_config(&authorities, read_all(certificate).unwrap(), key).unwrap()
            }
            None => {
                let mut roots = RootCertStore::empty();
                roots.add(authorities[0].clone()).unwrap();
                let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
                let builder = rustls::ClientConfig::builder_with_provider(provider);
                let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).unwrap();
                let mut config = builder.with_root_certificates(roots).with_no_client_auth();
                config.alpn_protocols = vec![b"h2".to_vec()];
                config
            }
        };
        dial_with(self.address.clone(), config, Duration::from_secs(5)).await
    }
}

/// Creates an operator's private key, certificate and certificate fingerprint.
fn operator(authority: &SigningAuthority, who: &str) -> (String, String, [u8; 32]) {
    let (key, csr) = authority::request().unwrap();
    let signed = authority.sign_operator(&csr, &name(who), OPERATOR_LIFE, SystemClock.utc_ms()).unwrap();
    (key.to_string(), signed.pem, signed.sha256)
}

/// A codec that sends bytes that no method can decode, so that no call has an effect.
#[derive(Clone, Copy, Default)]
struct Garbage;

impl Codec for Garbage {
    type Encode = ();
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;
    fn encoder(&mut self) -> Self {
        *self
    }
    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Garbage {
    type Item = ();
    type Error = Status;
    fn encode(&mut self, (): (), into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&[0xff; 12]);
        Ok(())
    }
}

impl Decoder for Garbage {
    type Item = ();
    type Error = Status;
    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        from.advance(from.remaining());
        Ok(Some(()))
    }
}

/// Calls a method with garbage and returns the resulting status.
async fn call(channel: Channel, method: Method) -> Status {
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let request = Request::new(stream::iter([()]));
    match client.streaming(request, method.path().parse().unwrap(), Garbage).await {
        Err(status) => status,
        Ok(answers) => match answers.into_inner().message().await {
            Err(status) => status,
            Ok(answer) => panic!("{method:?} answers garbage with {answer:?}"),
        },
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_admits_exactly_the_callers_in_the_access_table() {
    let port = Port::open().await;
    // Until it has left the Raft membership, a removed node may still report that it has stopped serving.
    let removed = port.ids[&Kind::Removed];
    until("the removed node's end", async || (!port.raft.view().registry.members.contains_key(&removed)).then_some(()))
        .await;
    for kind in KINDS {
        let channel = port.channel(kind).await;
        for method in Method::all() {
            let status = call(channel.clone(), method).await;
            let got_through = match status.code() {
                // The call passed the gate and failed at decoding.
                Code::Internal if status.message().contains("decode") => true,
                Code::InvalidArgument if status.message().contains("Protocol Buffers message") => true,
                Code::Unauthenticated | Code::PermissionDenied | Code::NotFound => false,
                code => panic!("{method:?} by {kind:?}: {code:?} {}", status.message()),
            };
            let is_listed = kind == Kind::Operator(Role::Provisioner) && super::access::admits_provisioners(method);
            assert_eq!(got_through, may(kind, access(method)) || is_listed, "{method:?} by {kind:?}: {status:?}");
        }
    }
}

/// Sends a proposal in its wire format and returns the status code.
async fn propose(port: &Port, kind: Kind, actor: Actor, command: Command) -> Code {
    let proposal = machine::Proposal { request: request(), actor, command };
    let proposal = raft::codec::encode(&proposal).unwrap();
    let mut client = LeaderClient::new(port.channel(kind).await);
    let proposed = client.propose(ProposeRequest { proposal, timeout_ms: 5_000, fence_timeout_ms: 0 }).await;
    proposed.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthorized_and_impersonating_proposals_are_rejected() {
    let port = Port::open().await;
    let (learner, voter) = (port.ids[&Kind::Learner], port.ids[&Kind::Voter]);
    let create = || Command::CreateOperator {
        name: name("mallory"),
        role: Role::Admin,
        certificate_sha256: [9; 32],
        not_after: Wall(u64::MAX / 2),
    };
    let promote = |id| Command::SetStanding { id, standing: MemberStanding::Eligible };
    let admin = || Actor::Operator(name("admin"));
    assert_eq!(propose(&port, Kind::Learner, admin(), create()).await, Code::PermissionDenied);
    assert_eq!(propose(&port, Kind::Learner, Actor::Node(learner), promote(learner)).await, Code::PermissionDenied);
    assert_eq!(propose(&port, Kind::Learner, Actor::Node(voter), promote(learner)).await, Code::PermissionDenied);
    assert_eq!(propose(&port, Kind::Voter, Actor::Node(voter), promote(learner)).await, Code::PermissionDenied);
    let report = Command::BookLocalUse(Vec::new());
    assert_eq!(propose(&port, Kind::Learner, Actor::Node(voter), report).await, Code::PermissionDenied);
    assert_eq!(propose(&port, Kind::Voter, Actor::Bootstrap, Command::Nothing).await, Code::PermissionDenied);
    let registry = &port.raft.view().registry;
    assert!(!registry.operators.contains_key(&name("mallory")));
    assert_eq!(registry.members[&learner].standing, MemberStanding::Learner);
    // A voter holds the CA's key and writes on behalf of the operators that call it. This member is not running, so it
    // does not vote yet.
    assert_eq!(propose(&port, Kind::Voter, admin(), create()).await, Code::PermissionDenied);
}

/// A leader's heartbeat in its wire format: vote, previous entry, committed entry, entries.
fn append(term: u64, node: NodeId) -> Message {
    let none = None::<u8>;
    let form = ((term, node, true), none, none, Vec::<u8>::new());
    Message { body: raft::codec::encode(&form).unwrap() }
}

/// Sends one heartbeat on an append stream. Returns the status code if the stream fails instead of responding.
async fn append_once(port: &Port, kind: Kind, term: u64) -> Result<(), Code> {
    let mut client = RaftClient::new(port.channel(kind).await);
    let requests = stream::iter([append(term, port.ids[&kind])]).chain(stream::pending());
    let mut answers = client.append(requests).await.map_err(|status| status.code())?.into_inner();
    answers.message().await.map(drop).map_err(|status| status.code())
}

async fn still_leads(port: &Port, term: u64) {
    port.write(Command::CreateJoinToken(token([99; 32]))).await;
    assert_eq!(port.raft.local().term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terms_from_a_learner_or_far_ahead_do_not_depose_the_leader() {
    let port = Port::open().await;
    let term = port.raft.local().term;
    assert_eq!(append_once(&port, Kind::Learner, u64::MAX).await, Err(Code::PermissionDenied));
    assert_eq!(append_once(&port, Kind::Learner, term + 1).await, Err(Code::PermissionDenied));
    assert_eq!(append_once(&port, Kind::Voter, u64::MAX).await, Err(Code::InvalidArgument));
    assert_eq!(append_once(&port, Kind::Voter, 0).await, Ok(()), "a late leader learns that there is another");
    still_leads(&port, term).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_is_rejected_on_its_open_streams() {
    let port = Port::open().await;
    let (term, voter) = (port.raft.local().term, port.ids[&Kind::Voter]);
    let mut client = RaftClient::new(port.channel(Kind::Voter).await);
    let (send, requests) = tokio::sync::mpsc::channel(1);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut answers = client.append(requests).await.unwrap().into_inner();

    port.remove(Kind::Voter).await;
    send.send(append(term + 1, voter)).await.unwrap();
    assert_eq!(answers.message().await.unwrap_err().code(), Code::NotFound);
    still_leads(&port, term).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_operator_stops_following_the_audit_log() {
    use proto::admin::{ReadAuditRequest, audit_client::AuditClient};
    let port = Port::open().await;
    let mut client = AuditClient::new(port.channel(Kind::Operator(Role::Viewer)).await);
    let wanted = ReadAuditRequest { follow: true, ..ReadAuditRequest::default() };
    let mut entries = client.read(wanted).await.unwrap().into_inner();
    assert!(entries.message().await.unwrap().is_some());
    port.write(Command::RevokeOperator { name: name("viewer") }).await;
    let ended: BoxFuture<'_, Status> = async {
        loop {
            match entries.message().await {
                Ok(Some(entry)) => assert_ne!(entry.action, "operator.revoke", "it is told nothing more"),
                Ok(None) => panic!("the stream ends without a reason"),
                Err(status) => return status,
            }
        }
    }
    .boxed();
    let status = tokio::time::timeout(PATIENCE, ended).await.unwrap();
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unauthenticated, "the access of operator viewer has been revoked")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_private_key_of_a_deleted_certificate_can_be_deleted() {
    use proto::admin::{DeleteSecretRequest, WriteOptions, secrets_client::SecretsClient};
    let port = Port::open().await;
    let mut client = SecretsClient::new(port.channel(Kind::Operator(Role::Admin)).await);
    for (random, secret, is_deleted) in [(1_u8, "cluster.certificate.gone", true), (2, "cluster.signing-keys", false)] {
        let (sealed, precondition) = (vec![0_u8; 64].into(), machine::command::Precondition::Any);
        port.write(Command::SetSecret { name: name(secret), key: [0; 16], sealed, precondition }).await;
        let write = WriteOptions {
            request_random: vec![random; 16],
            request_issued_ms: SystemClock.utc_ms(),
            no_wait: true,
            ..WriteOptions::default()
        };
        let reply = client.delete(DeleteSecretRequest { write: Some(write), name: secret.to_owned() }).await;
        assert_eq!(reply.is_ok(), is_deleted, "{secret}: {reply:?}");
    }
}
