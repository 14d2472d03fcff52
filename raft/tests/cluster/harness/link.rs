//! TCP links between nodes that can be cut while in use.

use futures::FutureExt;
use hyper_util::rt::TokioIo;
use machine::{View, member::NodeId};
use raft::{Dial, DialError, Endorsed};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    pin::Pin,
    sync::{Arc, Mutex, atomic::AtomicUsize},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::watch,
};
use tonic::transport::Endpoint;

/// All links of a cluster: which nodes are isolated, and which traffic is paused.
#[derive(Clone, Default)]
pub(crate) struct Links {
    cut: Arc<watch::Sender<BTreeSet<NodeId>>>,
    held: Arc<watch::Sender<BTreeSet<Held>>>,
    endorsed: Arc<Mutex<BTreeMap<NodeId, Endorsed>>>,
    dials: Arc<Mutex<BTreeMap<(NodeId, NodeId), usize>>>,
    /// The number of gRPC calls that have arrived at any node.
    pub(crate) calls: Arc<AtomicUsize>,
}

/// Traffic that is paused in transit, and later resumes without loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Held {
    /// The requests that this node sends.
    CallsOf(NodeId),
    /// The responses that this node sends.
    AnswersOf(NodeId),
}

impl Links {
    /// Isolates a node from all others, or reconnects it.
    pub(crate) fn isolate(&self, node: NodeId, isolated: bool) {
        self.cut.send_modify(|cut| {
            if isolated {
                cut.insert(node);
            } else {
                cut.remove(&node);
            }
        });
    }

    /// Pauses this traffic, and resumes all other traffic.
    pub(crate) fn hold(&self, held: impl IntoIterator<Item = Held>) {
        self.held.send_replace(held.into_iter().collect());
    }

    /// How often one node has dialed another.
    pub(crate) fn dials(&self, from: NodeId, to: NodeId) -> usize {
        self.dials.lock().unwrap().get(&(from, to)).copied().unwrap_or(0)
    }

    /// The members' endorsement of a calling node, if it has one.
    pub(crate) fn endorsed(&self, node: NodeId) -> Option<Endorsed> {
        self.endorsed.lock().unwrap().get(&node).copied()
    }

    /// Records the endorsement that this view gives the node, if any.
    pub(crate) fn endorse(&self, node: NodeId, view: &View) -> Option<Endorsed> {
        let endorsed = Endorsed::by(view, node)?;
        self.endorsed.lock().unwrap().insert(node, endorsed);
        Some(endorsed)
    }

    /// The dialer with which `from` connects to other nodes.
    pub(crate) fn dial(&self, from: NodeId) -> Dial {
        let (cut, held) = (Arc::clone(&self.cut), Arc::clone(&self.held));
        let dials = Arc::clone(&self.dials);
        Arc::new(move |to, address| {
            *dials.lock().unwrap().entry((from, to)).or_default() += 1;
            let (cut, held) = (Arc::clone(&cut), Arc::clone(&held));
            async move {
                let endpoint = Endpoint::from_shared(format!("http://{address}"))
                    .and_then(|endpoint| endpoint.user_agent(format!("node-{from}")))
                    .map_err(|error| DialError(error.to_string()))?
                    .connect_timeout(Duration::from_secs(2));
                let connector = tower::service_fn(move |_| {
                    let (cut, held, address) = (cut.subscribe(), held.subscribe(), address.clone());
                    async move { Link::connect(cut, held, from, to, &address).await.map(TokioIo::new) }
                });
                endpoint.connect_with_connector(connector).await.map_err(|error| DialError(format!("{error:?}")))
            }
            .boxed()
        })
    }
}

/// A TCP stream that breaks when one of its ends is isolated.
struct Link {
    stream: TcpStream,
    from: NodeId,
    to: NodeId,
    held: watch::Receiver<BTreeSet<Held>>,
    broken: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Link {
    async fn connect(
        mut cut: watch::Receiver<BTreeSet<NodeId>>,
        held: watch::Receiver<BTreeSet<Held>>,
        from: NodeId,
        to: NodeId,
        address: &str,
    ) -> io::Result<Self> {
        let is_cut = move |cut: &BTreeSet<NodeId>| cut.contains(&from) || cut.contains(&to);
        if is_cut(&cut.borrow()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let broken = async move {
            let _ = cut.wait_for(|cut| is_cut(cut)).await;
        };
        Ok(Self { stream, from, to, held, broken: Box::pin(broken) })
    }

    /// Whether this traffic is paused. If so, the task is woken after 1 ms to check again.
    fn is_held(&self, what: Held, context: &Context<'_>) -> bool {
        let is_held = self.held.borrow().contains(&what);
        if is_held {
            let waker = context.waker().clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                waker.wake();
            });
        }
        is_held
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.broken.poll_unpin(context) {
            Poll::Ready(()) => {
                self.broken = Box::pin(async {});
                Err(io::ErrorKind::ConnectionReset.into())
            }
            Poll::Pending => Ok(()),
        }
    }
}

impl AsyncRead for Link {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        if self.is_held(Held::AnswersOf(self.to), context) {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, buf)
    }
}

impl AsyncWrite for Link {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check(context)?;
        if self.is_held(Held::CallsOf(self.from), context) {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_write(context, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
