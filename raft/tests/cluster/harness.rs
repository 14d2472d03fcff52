//! Nodes in one process, each with its own directory and its own port, over links that can be cut.

pub(crate) mod link;

use allowances::Clock;
use futures::FutureExt;
use link::Links;
use machine::{
    Actor, Command, Name, Outcome, RequestId, View, Wall,
    command::Initialize,
    member::{MemberSpec, NodeId},
    settings::Settings,
};
use raft::{
    CommittedWrite, Endorsed, Fence, Folders, Handle, Maintenance, PeerIdentity, ShownCertificate, Start, Timing,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::{oneshot, watch},
    task::JoinHandle,
};
use tonic::{service::InterceptorLayer, transport::server::TcpIncoming};

/// The timeout for any wait in a test. It is generous because test machines are slow.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) const CLUSTER: [u8; 16] = [7; 16];

/// This machine's clocks.
pub(crate) struct Real;

impl Clock for Real {
    fn boot_us(&self) -> u64 {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
    }

    fn utc_ms(&self) -> u64 {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
        now.tv_sec as u64 * 1_000 + now.tv_nsec as u64 / 1_000_000
    }
}

/// This machine's clocks, with an adjustable error in the wall time.
#[derive(Default)]
pub(crate) struct Dated {
    pub(crate) ahead_ms: AtomicI64,
}

impl Clock for Dated {
    fn boot_us(&self) -> u64 {
        Real.boot_us()
    }

    fn utc_ms(&self) -> u64 {
        Real.utc_ms().saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed))
    }
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn operator() -> Actor {
    Actor::Operator(name("root"))
}

/// A request id that was not used before.
pub(crate) fn request() -> RequestId {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    let random = u128::from(std::process::id()) << 64 | u128::from(COUNT.fetch_add(1, Ordering::Relaxed));
    RequestId { issued: Wall(Real.utc_ms()), random }
}

/// A command that changes something each time: a new join token.
pub(crate) fn token() -> ([u8; 32], Command) {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&COUNT.fetch_add(1, Ordering::Relaxed).to_le_bytes());
    (
        hash,
        Command::CreateJoinToken(machine::token::TokenSpec {
            public_key: hash,
            reply_key: [0; 32],
            learner: false,
            not_after: Wall(Real.utc_ms() + 3_600_000),
        }),
    )
}

/// Polls until `holds` returns a value. On timeout, panics with a message that names `what`.
pub(crate) async fn until<T>(what: &str, mut holds: impl AsyncFnMut() -> Option<T>) -> T {
    let found = tokio::time::timeout(PATIENCE, async {
        loop {
            if let Some(found) = holds().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    match found.await {
        Ok(found) => found,
        Err(_) => panic!("timed out waiting for {what}"),
    }
}

/// Identifies the caller by the user agent that [`link::Links::dial`] sets. The product uses a certificate instead.
fn proved(links: &Links, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
    links.calls.fetch_add(1, Ordering::Relaxed);
    let agent = request.metadata().get("user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let node = agent.split(' ').next().and_then(|agent| agent.strip_prefix("node-")?.parse().ok());
    if let Some(node) = node {
        request.extensions_mut().insert(PeerIdentity(node));
        if let Some(endorsed) = links.endorsed(node) {
            request.extensions_mut().insert(endorsed);
        }
    }
    Ok(request)
}

/// A running node.
pub(crate) struct Running {
    pub(crate) handle: Handle,
    /// The views that the node's workers enforce.
    pub(crate) enforced: watch::Receiver<Arc<View>>,
    /// Publishing of views is blocked while this is false.
    pub(crate) gate: watch::Sender<bool>,
    server: JoinHandle<()>,
    stop_server: oneshot::Sender<()>,
}

/// A node, running or not.
pub(crate) struct Seat {
    pub(crate) dir: PathBuf,
    pub(crate) address: String,
    pub(crate) running: Option<Running>,
    pub(crate) clock: Arc<Dated>,
}

/// A cluster in one process.
pub(crate) struct Cluster {
    root: tempfile::TempDir,
    pub(crate) links: Links,
    pub(crate) seats: BTreeMap<NodeId, Seat>,
    pub(crate) maintenance: Maintenance,
    pub(crate) timing: Timing,
}

impl Cluster {
    /// A cluster of one, initialized.
    pub(crate) async fn of_one() -> Self {
        Self::of_one_with(Maintenance { disk_low_bytes: 0, ..Maintenance::default() }).await
    }

    pub(crate) async fn of_one_with(maintenance: Maintenance) -> Self {
        let _ = tracing_subscriber_from_env();
        let timing = Timing::default();
        let root = tempfile::tempdir().unwrap();
        let mut cluster = Self { root, links: Links::default(), seats: BTreeMap::new(), maintenance, timing };
        cluster.seat(1).await;
        cluster.start(1).await;
        let outcome = cluster.node(1).bootstrap(cluster.initialize()).await.unwrap();
        assert!(matches!(outcome, Outcome::Admitted { id: 1, .. }), "{outcome:?}");
        cluster
    }

    /// A cluster of `count` nodes, of which up to three vote.
    pub(crate) async fn of(count: u64) -> Self {
        Self::of_with(count, Maintenance { disk_low_bytes: 0, ..Maintenance::default() }).await
    }

    pub(crate) async fn of_with(count: u64, maintenance: Maintenance) -> Self {
        let mut cluster = Self::of_one_with(maintenance).await;
        for _ in 1..count {
            cluster.join().await;
        }
        cluster.all_vote(usize::try_from(count.min(3)).unwrap()).await;
        cluster
    }

    pub(crate) fn initialize(&self) -> Initialize {
        Initialize {
            cluster: CLUSTER,
            feature_level: machine::FEATURE_LEVEL_MAX,
            settings: Settings::default(),
            authority_sha256: [1; 32],
            authority_pem: "authority".into(),
            member: self.spec(1),
            public_key: Vec::new(),
            operator: name("root"),
            operator_certificate_sha256: [2; 32],
            operator_not_after: Wall(u64::MAX / 2),
            join_token: machine::token::TokenSpec {
                public_key: [3; 32],
                reply_key: [0; 32],
                learner: false,
                not_after: Wall(u64::MAX / 2),
            },
        }
    }

    pub(crate) fn spec(&self, id: NodeId) -> MemberSpec {
        MemberSpec {
            name: name(&format!("n{id}")),
            address: self.seats[&id].address.clone(),
            gateway_address: String::new(),
            gateway_tls_address: String::new(),
            ops_address: String::new(),
            zone: None,
            version: "0.1.0".into(),
            feature_level_max: machine::FEATURE_LEVEL_MAX,
        }
    }

    /// Sets up a directory and a port for a node.
    pub(crate) async fn seat(&mut self, id: NodeId) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dir = self.root.path().join(format!("n{id}"));
        self.seats.insert(id, Seat { dir, address, running: None, clock: Arc::default() });
    }

    /// Starts a node on its directory and its port.
    pub(crate) async fn start(&mut self, id: NodeId) {
        let peers = self.seats.iter().map(|(id, seat)| (*id, seat.address.clone())).collect();
        self.start_with_peers(id, peers).await;
    }

    pub(crate) async fn start_with_peers(&mut self, id: NodeId, peers: Vec<(NodeId, String)>) {
        let start = self.ingredients(id, peers);
        let (start, enforced, gate) = start;
        let address = self.seats[&id].address.clone();
        let listener = until("the port", async || TcpListener::bind(&address).await.ok()).await;
        let handle = raft::start(start).await.unwrap();
        let services = handle.services();
        let (stop_server, stopped) = oneshot::channel::<()>();
        let links = self.links.clone();
        let server = tokio::spawn(async move {
            tonic::transport::Server::builder()
                .layer(InterceptorLayer::new(move |request| proved(&links, request)))
                .add_service(services.raft)
                .add_service(services.leader)
                .add_service(services.contact)
                .serve_with_incoming_shutdown(TcpIncoming::from(listener).with_nodelay(Some(true)), stopped.map(drop))
                .await
                .unwrap();
        });
        let running = Running { handle, enforced, gate, server, stop_server };
        self.seats.get_mut(&id).unwrap().running = Some(running);
    }

    /// The arguments that [`raft::start`] needs for this node.
    pub(crate) fn ingredients(
        &self,
        id: NodeId,
        peers: Vec<(NodeId, String)>,
    ) -> (Start, watch::Receiver<Arc<View>>, watch::Sender<bool>) {
        let (published, enforced) = watch::channel(Arc::new(View::default()));
        let gate = watch::Sender::new(true);
        let opens = gate.clone();
        let certificate =
            watch::Sender::new(ShownCertificate { authority_sha256: vec![1; 32], not_after_ms: 99, endorsed_at: 0 });
        let (certificates, links) = (certificate.subscribe(), self.links.clone());
        let start = Start {
            node: id,
            spec: self.spec(id),
            folders: folders(&self.seats[&id].dir),
            expect_data: false,
            level_min: 0,
            peers,
            timing: self.timing.clone(),
            maintenance: self.maintenance.clone(),
            dial: self.links.dial(id),
            clock: Arc::<Dated>::clone(&self.seats[&id].clock),
            publish: Arc::new(move |view| {
                let (published, mut opens) = (published.clone(), opens.subscribe());
                // In the product, the node requests this endorsement from the other members.
                if let Some(Endorsed(revision)) = links.endorse(id, &view) {
                    certificate.send_modify(|certificate| certificate.endorsed_at = revision);
                }
                async move {
                    let _ = opens.wait_for(|open| *open).await;
                    published.send_replace(view);
                }
                .boxed()
            }),
            certificate: certificates,
            environment: raft::Environment::System,
        };
        (start, enforced, gate)
    }

    /// Admits a new node through any node, and starts it.
    pub(crate) async fn join(&mut self) -> NodeId {
        let id = self.admit(false).await;
        self.start(id).await;
        id
    }

    /// Admits a new node without starting it: assigns its directory, port and id.
    pub(crate) async fn admit(&mut self, learner: bool) -> NodeId {
        let id = self.seats.keys().max().unwrap() + 1;
        self.seat(id).await;
        let (hash, command) = token();
        let through = self.any_node();
        done(through.propose(request(), operator(), command, Fence::None).await.unwrap());
        let command = Command::AdmitMember { token: hash, spec: self.spec(id), public_key: Vec::new(), learner };
        let local = through.local().node;
        let admitted = through.propose(request(), Actor::Node(local), command, Fence::None).await.unwrap();
        match admitted.outcome {
            Outcome::Admitted { id: given, .. } => assert_eq!(given, id),
            other => panic!("{other:?}"),
        }
        id
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (NodeId, &Running)> {
        self.seats.iter().filter_map(|(id, seat)| Some((*id, seat.running.as_ref()?)))
    }

    pub(crate) fn node(&self, id: NodeId) -> Handle {
        self.seats[&id].running.as_ref().unwrap().handle.clone()
    }

    pub(crate) fn any_node(&self) -> Handle {
        self.running().next().unwrap().1.handle.clone()
    }

    /// Waits until all running nodes name the same running node as leader, and returns its id.
    pub(crate) async fn leader(&self) -> NodeId {
        until("one leader", async || {
            let mut said = self.running().map(|(_, running)| running.handle.local().leader);
            let first = said.next()??;
            (said.all(|leader| leader == Some(first)) && self.running().any(|(id, _)| id == first)).then_some(first)
        })
        .await
    }

    /// Waits until the cluster has this many voters, all members are reachable and the membership has settled.
    pub(crate) async fn all_vote(&self, voters: usize) {
        until(&format!("{voters} voters"), async || {
            let observed = self.any_node().observe().await.ok()?;
            let votes = observed.members.iter().filter(|member| member.voter).count();
            let heard = observed.members.iter().all(|member| member.reachable);
            (votes == voters && heard && observed.settled).then_some(())
        })
        .await;
    }

    /// Proposes a change through this node, fenced.
    pub(crate) async fn write(&self, through: NodeId) -> CommittedWrite {
        let (_, command) = token();
        let fence = Fence::Within(Duration::from_secs(20));
        done(self.node(through).propose(request(), operator(), command, fence).await.unwrap())
    }

    /// Waits until this node may admit requests.
    pub(crate) async fn has_lease(&self, id: NodeId) {
        until("a lease", async || self.is_authorized(id).then_some(())).await;
    }

    /// Whether this node may admit requests now.
    pub(crate) fn is_authorized(&self, id: NodeId) -> bool {
        self.node(id).lease().is_valid(Real.boot_us())
    }

    /// Waits until all running nodes hold the same state.
    pub(crate) async fn agree(&self) {
        let read = until("a read", async || self.any_node().read().await.ok()).await;
        until("all to agree", async || {
            self.running()
                .all(|(_, running)| {
                    let view = running.handle.view();
                    view.index >= read.index && view.registry.revision >= read.registry.revision
                })
                .then_some(())
        })
        .await;
    }

    /// Stops a node cleanly.
    pub(crate) async fn stop(&mut self, id: NodeId) {
        let running = self.seats.get_mut(&id).unwrap().running.take().unwrap();
        running.handle.stop().await;
        drop(running.stop_server);
        running.server.abort();
        let _ = running.server.await;
    }

    /// Isolates a node and then stops it, so that no other node is notified.
    pub(crate) async fn crash(&mut self, id: NodeId) {
        self.links.isolate(id, true);
        self.stop(id).await;
        self.links.isolate(id, false);
    }

    pub(crate) async fn stop_all(&mut self) {
        let ids: Vec<_> = self.running().map(|(id, _)| id).collect();
        for id in ids {
            self.stop(id).await;
        }
    }
}

pub(crate) fn folders(dir: &Path) -> Folders {
    std::fs::create_dir_all(dir).unwrap();
    Folders {
        log: dir.join("log"),
        checkpoint: dir.join("checkpoint"),
        snapshots: dir.join("snapshots"),
        cipher: raft::DirectoryCipher::PLAIN,
    }
}

pub(crate) fn done(written: CommittedWrite) -> CommittedWrite {
    assert!(matches!(written.outcome, Outcome::Done { .. }), "{written:?}");
    written
}

/// Shows the nodes' logs if `RUST_LOG` is set.
fn tracing_subscriber_from_env() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    if std::env::var_os("RUST_LOG").is_none() {
        return Ok(());
    }
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init()
}
