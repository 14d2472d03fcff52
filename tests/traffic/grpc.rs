//! gRPC through the gateway, with a standard tonic client and server and all four kinds of calls. The test reuses two
//! of the product's service definitions, because they are already available, and gives them its own implementations.

use crate::shared::{ctl, dev};
use futures::{
    FutureExt, StreamExt,
    channel::{mpsc, oneshot},
    stream,
};
use proto::{
    admin::{
        AuditEntry, ReadAuditRequest,
        audit_client::AuditClient,
        audit_server::{Audit, AuditServer},
    },
    peer::{
        Message, SnapshotPiece,
        raft_client::RaftClient,
        raft_server::{Raft, RaftServer},
    },
};
use std::{net::SocketAddr, time::Duration};
use tests::{eventually, json::text, runtime::runtime};
use tokio::{task::JoinHandle, time::timeout};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint, Server, server::TcpIncoming},
};

type Answers<T> = stream::BoxStream<'static, Result<T, Status>>;

struct Backend;

#[tonic::async_trait]
impl Raft for Backend {
    type AppendStream = Answers<Message>;

    /// Echoes each message immediately.
    async fn append(&self, request: Request<Streaming<Message>>) -> Result<Response<Self::AppendStream>, Status> {
        Ok(Response::new(request.into_inner().boxed()))
    }

    async fn vote(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        assert!(request.metadata().get("authorization").is_none(), "the key must not reach the upstream");
        Ok(Response::new(request.into_inner()))
    }

    async fn transfer_leader(&self, _: Request<Message>) -> Result<Response<Message>, Status> {
        Err(Status::with_details(Code::DataLoss, "gone, 100 % of it", "details".into()))
    }

    /// Returns the total number of bytes received.
    async fn snapshot(&self, request: Request<Streaming<SnapshotPiece>>) -> Result<Response<Message>, Status> {
        let mut pieces = request.into_inner();
        let mut bytes = 0;
        while let Some(piece) = pieces.message().await? {
            bytes += piece.data.len();
        }
        Ok(Response::new(Message { body: bytes.to_string().into() }))
    }
}

#[tonic::async_trait]
impl Audit for Backend {
    type ReadStream = Answers<AuditEntry>;

    /// Streams as many entries as the request's `after` field says.
    async fn read(&self, request: Request<ReadAuditRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let numbers = 1..=request.into_inner().after;
        let entries = numbers.map(|number| Ok(AuditEntry { number, actor: "x".repeat(1000), ..AuditEntry::default() }));
        Ok(Response::new(stream::iter(entries).boxed()))
    }

    async fn policy(
        &self,
        _: Request<proto::admin::AuditPolicyRequest>,
    ) -> Result<Response<proto::admin::AuditPolicyReply>, Status> {
        Err(Status::unimplemented("only entries are read here"))
    }

    async fn who_could(
        &self,
        _: Request<proto::admin::WhoCouldRequest>,
    ) -> Result<Response<proto::admin::WhoCouldReply>, Status> {
        Err(Status::unimplemented("only entries are read here"))
    }
}

/// The gRPC backend on its own port. When dropped, it accepts no new streams and exits once the open ones have ended.
pub struct Service {
    address: SocketAddr,
    /// Dropping this sender shuts the server down.
    stop: Option<oneshot::Sender<()>>,
    served: Option<JoinHandle<()>>,
}

impl Service {
    pub fn start() -> Self {
        Self::at("127.0.0.1:0".parse().unwrap())
    }

    fn at(address: SocketAddr) -> Self {
        let _runtime = runtime().enter();
        let incoming = eventually("the port is free", || TcpIncoming::bind(address));
        let address = incoming.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let services = Server::builder().add_service(RaftServer::new(Backend)).add_service(AuditServer::new(Backend));
        let served = runtime().spawn(async move {
            services.serve_with_incoming_shutdown(incoming, stopped.map(drop)).await.unwrap();
        });
        Self { address, stop: Some(stop), served: Some(served) }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Shuts down gracefully and starts again at the same address.
    pub fn restart(&mut self) {
        drop(self.stop.take());
        runtime().block_on(self.served.take().unwrap()).unwrap();
        *self = Self::at(self.address);
    }
}

/// A client that keeps its connection.
pub struct Caller(RaftClient<InterceptedService<Channel, WithKey>>);

/// Adds an API key to each call.
#[derive(Clone)]
struct WithKey(MetadataValue<Ascii>);

impl Interceptor for WithKey {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

impl Caller {
    /// A client of a gateway or balancer. It connects with its first call.
    pub fn new(address: &str, key: &str) -> Self {
        let _runtime = runtime().enter();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = endpoint.origin("http://grpc.test".parse().unwrap()).connect_lazy();
        Self(RaftClient::with_interceptor(channel, WithKey(format!("Bearer {key}").parse().unwrap())))
    }

    /// Sends ten messages 50 ms apart and checks each echo, then checks that the stream ends cleanly.
    pub fn converse(&mut self) -> Result<(), String> {
        let conversation = async {
            let (mut messages, coming) = mpsc::unbounded();
            let text = |status: Status| status.to_string();
            let mut answers = self.0.append(coming).await.map_err(text)?.into_inner();
            for number in 1..=10 {
                let body = number.to_string();
                messages.start_send(Message { body: body.clone().into() }).unwrap();
                let answer = answers.message().await.map_err(text)?.ok_or("the stream has ended")?;
                if answer.body != body {
                    return Err(format!("{answer:?} for {number}"));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            drop(messages);
            match answers.message().await.map_err(text)? {
                None => Ok(()),
                Some(answer) => Err(format!("{answer:?} after the end")),
            }
        };
        runtime()
            .block_on(async { timeout(Duration::from_secs(30), conversation).await.map_err(|late| late.to_string())? })
    }
}

async fn channel(node: u64) -> Channel {
    let gateway = format!("http://{}", dev().node(node).gateway);
    let endpoint = Endpoint::from_shared(gateway).unwrap().origin("http://grpc.test".parse().unwrap());
    endpoint.connect().await.unwrap()
}

#[test]
fn all_grpc_call_types_are_proxied_and_streams_end_on_revocation() {
    let service = Service::start();
    let url = service.url();
    runtime().block_on(async {
        let key = tokio::task::spawn_blocking(move || {
            ctl().apply(&format!(
                r#"
upstreams: {{ grpc: {{ targets: ["{url}"], protocol: http2 }} }}
consumers: {{ grpc: {{}} }}
routes:
  grpc: {{ hosts: [grpc.test], paths: ["/{{service}}/{{method}}"], upstream: grpc, policies: off }}
"#
            ));
            ctl().json(["keys", "create", "--consumer", "grpc"])
        });
        let key = key.await.unwrap();
        let shown: MetadataValue<_> = format!("Bearer {}", text(&key, "key")).parse().unwrap();
        let with_key = WithKey(shown);
        let mut raft = RaftClient::with_interceptor(channel(1).await, with_key.clone());

        let said = raft.vote(Message { body: "hello".into() }).await.unwrap().into_inner();
        assert_eq!(said.body, "hello");

        let piece = SnapshotPiece { data: vec![0; 100_000].into(), ..SnapshotPiece::default() };
        let sum = raft.snapshot(stream::iter(vec![piece; 50])).await.unwrap().into_inner();
        assert_eq!(sum.body, "5000000");

        let mut audit = AuditClient::with_interceptor(channel(2).await, with_key);
        let asked = ReadAuditRequest { after: 3_000, ..ReadAuditRequest::default() };
        let entries = audit.read(asked).await.unwrap().into_inner();
        assert_eq!(
            entries.map(|entry| entry.unwrap().number).collect::<Vec<_>>().await,
            (1..=3_000).collect::<Vec<_>>()
        );

        // The backend's error status reaches the client unchanged.
        let status = raft.transfer_leader(Message::default()).await.unwrap_err();
        assert_eq!(
            (status.code(), status.message(), status.details()),
            (Code::DataLoss, "gone, 100 % of it", &b"details"[..])
        );

        // The gateway's own rejections also arrive as a gRPC status.
        let mut stranger = RaftClient::new(channel(3).await);
        let refused = stranger.vote(Message::default()).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::Unauthenticated, "A valid credential is required"));

        // A bidirectional stream stays open until its key is revoked.
        let (mut messages, coming) = mpsc::unbounded();
        messages.start_send(Message { body: "1".into() }).unwrap();
        let mut answers = raft.append(coming).await.unwrap().into_inner();
        for number in 1..=5 {
            assert_eq!(answers.message().await.unwrap().unwrap().body, number.to_string());
            messages.start_send(Message { body: (number + 1).to_string().into() }).unwrap();
        }
        assert_eq!(answers.message().await.unwrap().unwrap().body, "6");
        let id = text(&key, "id").to_owned();
        tokio::task::spawn_blocking(move || ctl().json(["keys", "revoke", &id])).await.unwrap();
        let end = timeout(Duration::from_secs(30), answers.message()).await.expect("the stream ends");
        assert!(end.is_err(), "{end:?}");
        assert_eq!(raft.vote(Message::default()).await.unwrap_err().code(), Code::Unauthenticated);
    });
}
