//! The events that stop a node, and the SIGHUP that makes it reload its files.

use super::{firewall_rules, systemd};
use crate::certificate_files::CertificateStore;
use clock::SystemClock;
use console::ConsoleTls;
use pki::{PkiError, identity::NodeIdentity, outside::Holder, trust::Trust};
use std::{io, path::PathBuf, time::Duration};
use tokio::{
    io::AsyncReadExt,
    signal::unix::{Signal, SignalKind, signal},
};

/// Why a node stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ShutdownReason {
    /// A signal or the end of standard input requested the stop.
    Told {
        /// Whether to stop without waiting for load balancers.
        in_a_hurry: bool,
    },
    /// The cluster has removed the node.
    Removed,
    /// Consensus has failed on this machine.
    Failed(String),
}

/// The signals that a node handles. Their handlers are installed at startup, so that none is missed or ends the process.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// Moves into [`Reloaded`] when the gateway starts. A SIGHUP that arrives earlier is handled then.
    pub(super) hangup: Option<Signal>,
    stop_with_stdin: bool,
}

impl Signals {
    pub(super) fn receive(stop_with_stdin: bool) -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: Some(signal(SignalKind::hangup())?),
            stop_with_stdin,
        })
    }

    /// Resolves when the node must stop. `fatal` yields a reason why it cannot continue with its data.
    pub(super) async fn ending(&mut self, raft: &raft::Handle, fatal: impl Future<Output = String>) -> ShutdownReason {
        let stop_with_stdin = self.stop_with_stdin;
        tokio::select! {
            _ = self.terminate.recv() => ShutdownReason::Told { in_a_hurry: false },
            _ = self.interrupt.recv() => ShutdownReason::Told { in_a_hurry: false },
            () = end_of_stdin(), if stop_with_stdin => ShutdownReason::Told { in_a_hurry: true },
            reason = raft.failed() => ShutdownReason::Failed(reason),
            reason = fatal => ShutdownReason::Failed(reason),
            () = removal(raft) => ShutdownReason::Removed,
        }
    }

    /// Resolves on a second stop signal.
    pub(super) async fn again(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

async fn end_of_stdin() {
    let mut stdin = tokio::io::stdin();
    let mut bytes = [0; 64];
    while matches!(stdin.read(&mut bytes).await, Ok(read) if read > 0) {}
}

async fn removal(raft: &raft::Handle) {
    let mut every = tokio::time::interval(Duration::from_millis(500));
    loop {
        every.tick().await;
        if raft.local().session == raft::SessionStatus::Removed {
            tracing::warn!(
                "the cluster has removed this node: it stops; to bring it back, empty its data directory and join again"
            );
            return;
        }
    }
}

/// SIGHUP, and the files that it reloads.
pub(super) struct Reloaded {
    pub(super) hangup: Option<Signal>,
    pub(super) certificates: Option<CertificateStore>,
    /// The folder of the firewall rules.
    pub(super) firewall_rules: Option<PathBuf>,
}

/// On each SIGHUP, reads certificates and firewall rules again and reopens the access log.
pub(super) async fn reload_on_hangup(
    mut files: Reloaded,
    identity: NodeIdentity,
    trust: Trust,
    gateway: gateway::GatewayHandle,
    console: Option<ConsoleTls>,
    clock: SystemClock,
) {
    let Some(mut hangup) = files.hangup.take() else { return };
    while hangup.recv().await.is_some() {
        systemd::reloading();
        match reload_own(&identity, &trust, clock) {
            Ok(()) => tracing::info!("the node's certificate was reloaded"),
            Err(error) => {
                tracing::error!(%error, "the node's certificate could not be reloaded: the previous one stays in use")
            }
        }
        if let Some(certificates) = &mut files.certificates {
            reload_certificates(certificates, &gateway, console.as_ref(), clock);
        }
        if let Some(folder) = files.firewall_rules.clone() {
            reload_firewall(folder, &gateway).await;
        }
        gateway.reopen_access_log();
        systemd::reloaded();
    }
}

/// Reloads the files of the HTTPS listener, and serves those that are usable.
fn reload_certificates(
    store: &mut CertificateStore,
    gateway: &gateway::GatewayHandle,
    console: Option<&ConsoleTls>,
    clock: SystemClock,
) {
    let errors = store.read(clock.utc_ms());
    for error in &errors {
        tracing::error!(
            %error,
            "a file of the HTTPS listener cannot be used: its last working version stays in force; fix it and send \
             SIGHUP again"
        );
    }
    let Some(certificates) = store.certificates() else { return };
    if let (Some(console), Ok(config)) = (console, gateway::listen::server_config(&certificates)) {
        console.replace(config);
    }
    match gateway.reload_certificates(certificates) {
        Ok(()) => tracing::info!(unusable = errors.len(), "the certificate files were reloaded"),
        Err(error) => {
            tracing::error!(%error, "the gateway's certificates could not be reloaded: the previous ones stay in use")
        }
    }
}

/// Reloads the firewall rules atomically: either all new rules take effect, or none.
async fn reload_firewall(folder: PathBuf, gateway: &gateway::GatewayHandle) {
    // Compiling takes a few hundred milliseconds.
    let reading = tokio::task::spawn_blocking(move || firewall_rules(&folder).map_err(|error| error.to_string()));
    let rules = reading.await.unwrap_or_else(|error| Err(error.to_string()));
    if let Err(error) = &rules {
        tracing::error!(
            %error,
            "the firewall rules could not be reloaded, and the previous ones stay in use: fix the file and send \
             SIGHUP again"
        );
    }
    gateway.reload_firewall(rules).await;
}

/// Reloads the node's own certificate, and uses it only if peers would accept it.
fn reload_own(identity: &NodeIdentity, trust: &Trust, clock: SystemClock) -> Result<(), PkiError> {
    let holder = Holder::Node { cluster: &identity.cluster, id: identity.node };
    trust.reload(|node, authorities| {
        holder.check(&node.leaf, Some(&node.key), authorities, clock.utc_ms()).map(drop).map_err(|error| {
            PkiError::Certificate(format!("the certificate in the data directory cannot be used: {error}"))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The default action ends the process, and systemd does not restart a service that SIGHUP has ended.
    #[tokio::test]
    async fn sighup_is_caught_before_the_gateway_starts() {
        let _signals = Signals::receive(false).unwrap();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        // SIGHUP is the lowest bit of the mask.
        assert_eq!(u64::from_str_radix(caught.trim(), 16).unwrap() & 1, 1, "{caught}");
    }
}
