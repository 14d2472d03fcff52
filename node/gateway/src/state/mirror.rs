//! A worker's state for the mirror of a route. `action/mirror.rs` sends the copies.

use crate::forward::pool::UpstreamPool;
use metrics::{Counter, counter};
use resources::compile::CompiledRoute;
use std::sync::Arc;

/// A mirror of a route.
pub(crate) struct Mirror {
    pub(crate) pool: Arc<UpstreamPool>,
    /// The share of requests to mirror, out of [`resources::compile::MIRRORED_ALL`].
    pub(crate) share: u32,
    pub(crate) answered: Counter,
    pub(crate) failed: Counter,
    pub(crate) left_out: Counter,
}

impl Mirror {
    pub(crate) fn new(route: &CompiledRoute, pool: Arc<UpstreamPool>, share: u32) -> Self {
        let route = route.name.to_string();
        let copies = |outcome: &'static str| counter!(metric_names::MIRRORED_REQUESTS_TOTAL, "route" => route.clone(), "outcome" => outcome);
        Self { pool, share, answered: copies("answered"), failed: copies("failed"), left_out: copies("left-out") }
    }

    pub(crate) const fn pool(&self) -> &Arc<UpstreamPool> {
        &self.pool
    }
}
