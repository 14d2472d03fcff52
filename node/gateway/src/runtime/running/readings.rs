//! Reads the workers' samples of latencies, and the free memory.

use super::GatewayHandle;
use crate::{
    io::{
        process_memory::{MemoryMeter, memory_default},
        random::Random,
    },
    state::latency::LatencyReading,
};
use machine::Name;

impl GatewayHandle {
    /// The bytes that the process can add before requests are rejected. Blocks.
    #[must_use]
    pub fn free_memory_bytes(&self) -> u64 {
        let caps = &self.running().shared.settings.caps;
        let most = if caps.follows_memory_limit { memory_default() } else { caps.memory_bytes_max };
        most.saturating_sub(MemoryMeter::open().and_then(|meter| meter.used()).unwrap_or(0))
    }

    /// Takes the latencies that were recorded since the last call. Blocks.
    #[must_use]
    pub fn take_latencies(&self) -> Vec<LatencyReading> {
        let (running, random, mut readings) = (self.running(), Random::default(), Vec::new());
        for worker in &running.workers {
            let (snapshot, now_us) = (worker.snapshot(), running.shared.clock.boot_us());
            for route in snapshot.plan.compiled.routes.iter() {
                if let Some(state) = snapshot.plan.route_states.get(route.index) {
                    state.latencies.read(&route.name, now_us, &random, &mut readings);
                }
            }
        }
        readings
    }

    /// Whether the route exists, and can send requests to `target`, if that is given as upstream and URL.
    #[must_use]
    pub fn serves(&self, route: &Name, target: Option<(&Name, &str)>) -> bool {
        let Some(snapshot) = self.running().workers.first().map(|worker| worker.snapshot()) else { return false };
        let plan = &snapshot.plan;
        let Some(state) = plan.compiled.route_named(route).and_then(|it| plan.route_states.get(it.index)) else {
            return false;
        };
        target.is_none_or(|(name, url)| {
            let mut upstreams = state.pools().map(|pool| pool.upstream()).filter(|upstream| upstream.name == *name);
            upstreams.any(|upstream| upstream.targets.iter().any(|target| &*target.text == url))
        })
    }
}
