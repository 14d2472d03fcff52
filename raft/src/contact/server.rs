//! Responds to greetings, and greets on behalf of the leader.

use crate::{electorate::AuthenticatedNode, node::Node, timing::micros, types::lock};
use futures::{FutureExt, future::pending};
use machine::{
    cap::{MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX},
    member::NodeId,
};
use proto::peer::{
    GreetReply, GreetRequest, PeerAddress, ReachReply, ReachRequest, ReachedNode,
    contact_server::{Contact, ContactServer},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use tonic::{Request, Response, Status};

/// Maximum greetings of one member at a time. Each makes this node open up to two connections.
const GREETINGS_MAX: usize = 4;
/// Upper limit on the timeout that a caller may request.
const PATIENCE_MAX: Duration = Duration::from_secs(5);

/// The gRPC service for greetings.
pub struct ContactService {
    node: Weak<Node>,
    greetings: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

impl ContactService {
    pub(crate) fn server(node: &Arc<Node>) -> ContactServer<Self> {
        ContactServer::new(Self { node: Arc::downgrade(node), greetings: Mutex::default() })
    }

    fn node(&self) -> Result<Arc<Node>, Status> {
        self.node
            .upgrade()
            .filter(|node| !node.is_stopping())
            .ok_or_else(|| Status::unavailable("this node has stopped"))
    }

    fn turns_of(&self, caller: NodeId) -> Arc<Semaphore> {
        let mut greetings = lock(&self.greetings);
        greetings.retain(|_, turns| Arc::strong_count(turns) > 1);
        Arc::clone(greetings.entry(caller).or_insert_with(|| Arc::new(Semaphore::new(GREETINGS_MAX))))
    }
}

#[tonic::async_trait]
impl Contact for ContactService {
    async fn greet(&self, request: Request<GreetRequest>) -> Result<Response<GreetReply>, Status> {
        let (node, caller) = (self.node()?, AuthenticatedNode::of(&request)?.node);
        let arrived = Instant::now();
        let GreetRequest { address, timeout_ms } = request.into_inner();
        if address.len() > MEMBER_TEXT_BYTES_MAX {
            return Err(Status::invalid_argument("the address is too long"));
        }
        let _turn = self
            .turns_of(caller)
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("too many greetings at once"))?;
        let reached_at = dial_back(&node, caller, address, patience(timeout_ms)).await.unwrap_or_default();
        let at =
            |id: &NodeId| Some(PeerAddress { node: *id, address: node.peers.address(*id)?, ..PeerAddress::default() });
        let status = node.raft_status();
        Ok(Response::new(GreetReply {
            reached_at,
            process: node.incarnation,
            voters: status.voters.iter().filter_map(at).collect(),
            wants_another_leader: node.wants_another_leader(),
            leader: status.leader.unwrap_or(0),
            last_index: status.last_index,
            held_us: Some(micros(arrived.elapsed())),
        }))
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachReply>, Status> {
        let node = self.node()?;
        if node.raft_status().leader != Some(AuthenticatedNode::of(&request)?.node) {
            return Err(Status::failed_precondition("the caller is not this node's leader"));
        }
        let ReachRequest { nodes, timeout_ms } = request.into_inner();
        let reached = node.reach(&nodes.into_iter().take(MEMBERS_MAX).collect(), patience(timeout_ms)).await;
        let reached = reached.into_iter().map(|(node, process)| ReachedNode { node, process }).collect();
        Ok(Response::new(ReachReply { reached }))
    }
}

/// Dials a member where it says, and where it was before. Returns the address that works.
pub(super) async fn dial_back(node: &Node, member: NodeId, advertised: String, within: Duration) -> Option<String> {
    let earlier = node.peers.address(member).filter(|earlier| *earlier != advertised);
    let at_earlier = async {
        let earlier = earlier?;
        timeout(within, node.peers.dial_once(member, &earlier)).await.ok()?.ok().map(|_| earlier)
    }
    .shared();
    let is_there = tokio::select! {
        dialed = timeout(within, node.peers.verify(member, &advertised)) => matches!(dialed, Ok(Some(_))),
        never = at_earlier.clone().then(|_| pending()) => never,
    };
    node.peers.judge(member, &advertised, is_there);
    if is_there { Some(advertised) } else { at_earlier.await }
}

fn patience(ms: u32) -> Duration {
    Duration::from_millis(ms.into()).min(PATIENCE_MAX)
}
