//! A TCP relay between two nodes that delays every byte by a fixed time, preserving order. For kernels that cannot
//! delay packets.
//!
//! It connects from the sending node's relay address, so a partition of that node also blocks the relay.

use super::network::Bridge;
use anyhow::Context as _;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tests::runtime::runtime;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    task::{JoinHandle, JoinSet},
    time::Instant,
};

/// The size of one read.
const PIECE_BYTES: usize = 16 * 1024;
/// Maximum chunks in flight per direction. A faster sender blocks, as it would on a full TCP window.
const PIECES_MAX: usize = 256;

/// A running relay. Dropping it breaks its connections.
#[derive(Debug)]
pub struct Relay {
    /// Where it listens.
    pub address: SocketAddr,
    carried: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Relay {
    /// Starts a relay for one node's traffic to another node's listener.
    ///
    /// # Errors
    /// It cannot listen.
    pub fn start(bridge: &Bridge, from: usize, to: usize, target: SocketAddr, delay: Duration) -> anyhow::Result<Self> {
        let (here, face) = (bridge.face(to), bridge.face(from));
        let listener = runtime().block_on(TcpListener::bind((here, 0))).context("a relay's listener")?;
        let address = listener.local_addr()?;
        let carried = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&carried);
        let task = runtime().spawn(async move {
            // Dropped with this task, which aborts all connections.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let count = Arc::clone(&count);
                connections.spawn(async move {
                    let _ = carry(stream, SocketAddr::new(face, 0), target, delay, &count).await;
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, carried, task })
    }

    /// The number of bytes relayed.
    #[must_use]
    pub fn carried(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn carry(
    stream: TcpStream,
    face: SocketAddr,
    target: SocketAddr,
    delay: Duration,
    count: &AtomicU64,
) -> std::io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(face)?;
    let onward = socket.connect(target).await?;
    stream.set_nodelay(true)?;
    onward.set_nodelay(true)?;
    let ((from, back), (from_target, to)) = (stream.into_split(), onward.into_split());
    // Close both directions when either ends. Half-closed connections are not needed here.
    tokio::select! {
        done = later(from, to, delay, count) => done,
        done = later(from_target, back, delay, count) => done,
    }
}

async fn later(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    count: &AtomicU64,
) -> std::io::Result<()> {
    let (sender, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let read = async {
        loop {
            let mut piece = vec![0; PIECE_BYTES];
            let length = from.read(&mut piece).await?;
            piece.truncate(length);
            if length == 0 || sender.send((Instant::now() + delay, piece)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, piece)) = pieces.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&piece).await?;
            count.fetch_add(piece.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    };
    tokio::select! { done = read => done, done = write => done }
}
