//! Partitions on loopback, without root. Each node advertises a relay instead of its cluster port. The relays stop or
//! delay the connections to one node and those from its process. Clients still reach that node.

use crate::{cluster::Node, runtime::runtime};
use std::{fs, io, sync::Mutex, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, sleep_until},
};

/// The relays of one cluster, stopped when dropped.
#[derive(Debug, Default)]
pub struct Links {
    cut: watch::Sender<Option<CutNode>>,
    relays: Mutex<JoinSet<()>>,
}

#[derive(Clone, Debug)]
struct CutNode {
    cluster: String,
    /// Its process, if its own connections are cut too.
    process: Option<u32>,
    /// Whether only new connections are cut.
    spares_open: bool,
    /// Set if the connections are slow instead.
    slowness: Option<LinkSlowness>,
}

/// How slow each direction of a connection is.
#[derive(Clone, Copy, Debug, Default)]
struct LinkSlowness {
    delay: Duration,
    per_byte: Duration,
}

impl Links {
    /// Puts a relay in front of a node that has not joined yet.
    pub fn attach(&self, node: &Node) {
        let listener = runtime().block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port");
        let advertise = format!("[cluster]\nadvertise = \"{}\"\n", listener.local_addr().expect("an address"));
        let settings = fs::read_to_string(node.config()).expect("a settings file");
        fs::write(node.config(), settings.replace("[cluster]\n", &advertise)).expect("a settings file");
        let (target, cut) = (node.cluster.clone(), self.cut.subscribe());
        let relay = async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(carry(stream, target.clone(), cut.clone()));
            }
        };
        self.relays.lock().expect("never poisoned").spawn_on(relay, runtime().handle());
    }

    /// Cuts a running node off from the others. Its connections stay open and silent.
    pub fn cut(&self, node: &Node) {
        self.disturb(node, None);
    }

    /// Delays all traffic between a running node and the others, by this much in each direction.
    pub fn delay(&self, node: &Node, delay: Duration) {
        self.disturb(node, Some(LinkSlowness { delay, per_byte: Duration::ZERO }));
    }

    /// Limits the speed of each connection to a node's port. The node need not run yet.
    pub fn throttle(&self, node: &Node, bytes_per_second: u32) {
        let slowness =
            Some(LinkSlowness { delay: Duration::ZERO, per_byte: Duration::from_secs(1) / bytes_per_second });
        self.cut.send_replace(Some(CutNode {
            cluster: node.cluster.clone(),
            process: None,
            spares_open: false,
            slowness,
        }));
    }

    fn disturb(&self, node: &Node, slowness: Option<LinkSlowness>) {
        let process = node.process.as_ref().expect("it runs").pid();
        self.cut.send_replace(Some(CutNode {
            cluster: node.cluster.clone(),
            process: Some(process),
            spares_open: false,
            slowness,
        }));
    }

    /// Closes a node's port, as a firewall does. The node still connects to the others.
    pub fn close(&self, node: &Node, spares_open: bool) {
        self.cut.send_replace(Some(CutNode {
            cluster: node.cluster.clone(),
            process: None,
            spares_open,
            slowness: None,
        }));
    }

    /// Ends the partition, and closes the connections that it has silenced.
    pub fn heal(&self) {
        self.cut.send_replace(None);
    }
}

async fn carry(mut near: TcpStream, target: String, mut cut: watch::Receiver<Option<CutNode>>) -> io::Result<()> {
    let ports = (near.peer_addr()?.port(), near.local_addr()?.port());
    let mut far = TcpStream::connect(&target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((from_near, to_near), (from_far, to_far), slowness) = (near.split(), far.split(), watch::Sender::default());
    let copy = async { tokio::try_join!(forward(from_near, to_far, &slowness), forward(from_far, to_near, &slowness)) };
    tokio::pin!(copy);
    let mut is_open = false;
    loop {
        let node = cut.borrow_and_update().clone().filter(|node| !(is_open && node.spares_open));
        is_open = true;
        slowness.send_replace(LinkSlowness::default());
        if let Some(CutNode { cluster, process, slowness: wanted, .. }) = node
            && (cluster == target
                || spawn_blocking(move || process.is_some_and(|process| has_connection(process, ports))).await?)
        {
            let Some(wanted) = wanted else { return cut.changed().await.map_err(io::Error::other) };
            slowness.send_replace(wanted);
        }
        tokio::select! {
            copied = &mut copy => return copied.map(drop),
            changed = cut.changed() => changed.map_err(io::Error::other)?,
        }
    }
}

/// Copies one direction of a connection. Each piece is delayed from the moment it was read.
async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    slowness: &watch::Sender<LinkSlowness>,
) -> io::Result<()> {
    let (send, mut pieces) = mpsc::channel(256);
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let LinkSlowness { delay, per_byte } = *slowness.borrow();
            if !per_byte.is_zero() {
                sleep(per_byte * u32::try_from(length).expect("at most the buffer's length")).await;
            }
            let due = (!delay.is_zero()).then(|| Instant::now() + delay);
            send.send((due, buffer[..length].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let write = async {
        while let Some((due, piece)) = pieces.recv().await {
            if let Some(due) = due {
                sleep_until(due).await;
            }
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

/// Whether a process has the loopback connection with this source and destination port.
fn has_connection(process: u32, (from, to): (u16, u16)) -> bool {
    let sockets = fs::read_to_string("/proc/net/tcp").expect("Linux lists its sockets");
    let ends = format!(":{from:04X} 0100007F:{to:04X} 01 ");
    let inode = sockets.lines().find(|line| line.contains(&ends)).and_then(|line| line.split_whitespace().nth(9));
    // The list can miss a socket while others come and go. Silencing one too many only makes its node reconnect.
    let Some(inode) = inode else { return true };
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    files
        .filter_map(|file| fs::read_link(file.path()).ok())
        .any(|link| link.as_os_str() == &*format!("socket:[{inode}]"))
}
