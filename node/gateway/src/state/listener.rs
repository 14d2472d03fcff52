//! A listener of the resources, as its connections see it. `runtime/ports.rs` opens and closes it.

use super::draining::Draining;
use crate::tls::WorkerTls;
use arc_swap::ArcSwap;
use machine::Name;
use std::sync::{Arc, atomic::AtomicBool};

/// One listener, for as long as its port and its `tls` stay the same.
pub(crate) struct NamedListener {
    pub(crate) name: Name,
    /// The current TLS configuration, if the listener has TLS.
    pub(crate) tls: Option<Arc<ArcSwap<WorkerTls>>>,
    /// Follows the node's stages, and reaches the last one by itself if the listener is changed or deleted.
    pub(crate) draining: Draining,
    /// Whether its port now requires a certificate that its connections were not asked for.
    pub(crate) is_superseded: AtomicBool,
}
