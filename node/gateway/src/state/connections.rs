//! The limits on a node's client connections. `listen/admission.rs` applies them.

use crate::options::ClientCaps;
use connections::{ConnectionLimiter, FileBudget};
use parking_lot::Mutex;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long after a lack of file descriptors idle upstream connections are closed. Each worker checks once a second.
const LACK_REMEMBERED: Duration = Duration::from_secs(2);

/// The client connections of a node.
pub(crate) struct ClientConnections {
    pub(crate) open: Arc<ConnectionLimiter>,
    /// TLS connections whose handshake is not complete.
    pub(crate) handshakes: Arc<ConnectionLimiter>,
    /// When a client or a request was last rejected for lack of a file descriptor.
    lacked_files: Mutex<Option<Instant>>,
}

impl ClientConnections {
    pub(crate) fn new(caps: &ClientCaps) -> Self {
        let files = FileBudget::current();
        let room = usize::try_from(files.clients_below).unwrap_or(usize::MAX);
        if room < caps.connections_max {
            tracing::warn!(
                open_files = files.limit,
                "the open file limit allows fewer than {room} client connections, and gateway.connections_max is {}: \
                 raise it (`ulimit -Hn`, or `LimitNOFILE` in systemd)",
                caps.connections_max
            );
        }
        Self {
            lacked_files: Mutex::default(),
            open: ConnectionLimiter::new(caps.connections_max.min(room), caps.connections_per_address_max),
            handshakes: ConnectionLimiter::new(caps.handshakes_max, caps.handshakes_max),
        }
    }

    /// Records that a client or a request is rejected for lack of a file descriptor.
    #[cold]
    pub(crate) fn note_lack_of_files(&self) {
        *self.lacked_files.lock() = Some(Instant::now());
        tracing::warn!(
            open_files = FileBudget::current().limit,
            "clients are rejected, because connections hold all file descriptors that they may: raise the open file limit"
        );
    }

    /// Whether that has just happened.
    pub(crate) fn lacks_files(&self) -> bool {
        self.lacked_files.lock().is_some_and(|at| at.elapsed() < LACK_REMEMBERED)
    }

    /// Open client connections.
    pub(crate) fn open(&self) -> usize {
        self.open.open()
    }
}
