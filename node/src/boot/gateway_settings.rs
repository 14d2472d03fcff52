//! The settings and clocks that are passed to the data plane.

use crate::{
    config::{self, NodeConfig},
    faults,
    job::issuers::Introspector,
    secrets::NodeSecrets,
};
use clock::SystemClock;
use gateway::listen::Certificates;
use machine::At;
use std::{sync::Arc, time::Duration};
use tokio::sync::Notify;

/// The time needed to learn a caller's usual behaviour.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The clocks of the data plane: this machine's for durations, the cluster's for times that nodes must agree on.
pub(super) struct NodeClock {
    system: SystemClock,
    raft: raft::Handle,
}

impl NodeClock {
    pub(super) const fn new(system: SystemClock, raft: raft::Handle) -> Self {
        Self { system, raft }
    }
}

impl gateway::GatewayClock for NodeClock {
    fn boot_us(&self) -> u64 {
        self.system.boot_us()
    }
    fn time(&self) -> At {
        self.raft.time()
    }
    fn presumed(&self) -> machine::Wall {
        self.presumed_time().wall
    }
    fn presumed_time(&self) -> At {
        let date = self.raft.date();
        At { wall: presumed_date(date, || self.system.utc_ms()), ..date.at }
    }
}

/// The date by which things expire. After all nodes were down, the cluster's date is that of its last write until the
/// leader has heard a majority's clocks. This machine's clock stands in until then, as it does without a leader.
fn presumed_date(date: raft::ClusterDate, own_ms: impl FnOnce() -> u64) -> machine::Wall {
    if date.is_continuous { date.presumed() } else { date.presumed().max(machine::Wall(own_ms())) }
}

pub(super) fn gateway_settings(
    settings: &NodeConfig,
    certificates: Option<Certificates>,
    raft: &raft::Handle,
    unknown_key: Arc<Notify>,
    secrets: NodeSecrets,
    firewall: Option<Arc<firewall::FirewallRules>>,
) -> gateway::GatewayOptions {
    let of = &settings.gateway;
    let mut access_log_writer = gateway::LogWriterOptions::new(crate::logging::process_id());
    access_log_writer.space = Some(Arc::new(crate::logging::LogReserve::new(settings)));
    if faults::at_start().is_some() {
        access_log_writer.disk = Arc::new(faults::DelayedLogDisk);
    }
    gateway::GatewayOptions {
        plain: of.plain.as_ref().map(|listener| listener.bind),
        decisions: of.decisions.as_ref().map(|decisions| gateway::DecisionOptions {
            address: decisions.bind,
            clients: decisions.clients.clone(),
            tls: certificates.clone().filter(|_| decisions.uses_tls),
        }),
        tls: of.tls.as_ref().and_then(|tls| Some(tls.listener.as_ref()?.bind)).zip(certificates.clone()),
        listeners: of.listeners_bind.map(|address| gateway::ListenerOptions {
            address,
            reserved: config::fixed_binds(settings).map(|(setting, bind)| (setting, bind.port())).collect(),
            tls: certificates,
        }),
        workers: of.workers,
        drain_delay: settings.drain_delay,
        trusted_proxies: of.trusted_proxies.clone(),
        trusted_headers: of.trusted_headers.clone(),
        proxy_protocol: of.proxy_protocol,
        https_redirect: of.https_redirect,
        names_node: of.node_header,
        link_local_upstreams: of.link_local_upstreams,
        node_ports: Arc::clone(&crate::outbound::NODE_PORTS),
        dns_servers: of.dns_servers.clone(),
        firewall,
        access_log: match &settings.access_log {
            config::value::AccessLog::Off => gateway::AccessLogTarget::Off,
            config::value::AccessLog::Stdout => gateway::AccessLogTarget::Stdout,
            config::value::AccessLog::File(path) => gateway::AccessLogTarget::File(path.clone()),
        },
        access_log_fields: settings.access_log_fields.clone(),
        access_log_writer,
        traces: None,
        caps: of.caps.clone(),
        lease: raft.lease(),
        allowances: raft.allowances(),
        key_notice: settings.key_notices.before,
        unknown_key,
        introspector: Arc::new(Introspector::new(of.link_local_upstreams)),
        secrets: Arc::new(secrets),
        consumer_metrics_max: settings.consumer_metrics_max,
        habits_after: faults::at_start().and_then(|faults| faults.habits_after_ms).map_or(DAY, Duration::from_millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Wall;

    #[test]
    fn the_own_clock_counts_only_until_the_cluster_knows_the_date() {
        let at = At { wall: Wall(50), ..At::default() };
        for (is_continuous, own_ms, expected) in [(false, 70, 70), (false, 30, 50), (true, 70, 50)] {
            let date = raft::ClusterDate { at, step: None, is_continuous };
            assert_eq!(presumed_date(date, || own_ms), Wall(expected), "{is_continuous} {own_ms}");
        }
    }
}
