//! The events that stop a node, and the SIGHUP that makes it reload its files.

use super::{
    certificate_watch::{self, CertificateWatch},
    firewall_rules, systemd,
};
use crate::key_file::KeyWatch;
use pki::{identity::NodeIdentity, trust::Trust};
use std::{io, path::PathBuf, time::Duration};
use tokio::{
    io::AsyncReadExt,
    signal::unix::{Signal, SignalKind, signal},
};
use tokio_util::task::AbortOnDropHandle;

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
    pub(super) hangup: Option<Hangups>,
    stop_with_stdin: bool,
}

/// Two receivers of each SIGHUP. A reload can be slow or hang, and the logs must not wait for it: a rotation deletes or
/// compresses the renamed file.
pub(super) struct Hangups {
    logs: Signal,
    files: Signal,
}

impl Signals {
    pub(super) fn receive(stop_with_stdin: bool) -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: Some(Hangups { logs: signal(SignalKind::hangup())?, files: signal(SignalKind::hangup())? }),
            stop_with_stdin,
        })
    }

    /// Resolves when the node must stop. `fatal` yields a reason why it cannot continue with its data.
    pub(super) async fn ending(&mut self, raft: &raft::Handle, fatal: impl Future<Output = String>) -> ShutdownReason {
        tokio::select! {
            told = self.told() => told,
            reason = raft.failed() => ShutdownReason::Failed(reason),
            reason = fatal => ShutdownReason::Failed(reason),
            () = removal(raft) => ShutdownReason::Removed,
        }
    }

    /// Resolves when the node is told to stop.
    pub(super) async fn told(&mut self) -> ShutdownReason {
        tokio::select! {
            _ = self.terminate.recv() => ShutdownReason::Told { in_a_hurry: false },
            _ = self.interrupt.recv() => ShutdownReason::Told { in_a_hurry: false },
            () = end_of_stdin(), if self.stop_with_stdin => ShutdownReason::Told { in_a_hurry: true },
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
    let (mut views, node) = (raft.watch(), raft.local().node);
    while raft.local().session != raft::SessionStatus::Removed {
        // The leader waits for a removed node's last report for only one lease.
        let is_leaving = views.wait_for(|view| view.registry.members.get(&node).is_some_and(|own| own.is_leaving()));
        let _ = tokio::time::timeout(Duration::from_millis(500), is_leaving).await.map(drop);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    tracing::warn!(
        "the cluster has removed this node: it stops; to bring it back, empty its data directory and join again"
    );
}

/// SIGHUP, and the files that it reloads.
pub(super) struct Reloaded {
    pub(super) hangup: Option<Hangups>,
    pub(super) certificates: Option<CertificateWatch>,
    pub(super) keys: Option<KeyWatch>,
    /// The folder of the firewall rules.
    pub(super) firewall_rules: Option<PathBuf>,
}

/// On each SIGHUP, reads certificates, encryption keys and firewall rules again and reopens the logs.
pub(super) async fn reload_on_hangup(
    mut files: Reloaded,
    identity: NodeIdentity,
    trust: Trust,
    gateway: gateway::GatewayHandle,
) {
    let Some(Hangups { logs, files: mut hangup }) = files.hangup.take() else { return };
    let _reopening = AbortOnDropHandle::new(tokio::spawn(reopen_logs(logs, gateway.clone())));
    while hangup.recv().await.is_some() {
        systemd::reloading();
        certificate_watch::reload_own(&identity, &trust);
        if let Some(certificates) = &files.certificates {
            certificates.reload().await;
        }
        if let Some(keys) = &files.keys {
            keys.reload().await;
        }
        if let Some(folder) = files.firewall_rules.clone() {
            reload_firewall(folder, &gateway).await;
        }
        systemd::reloaded();
    }
}

async fn reopen_logs(mut hangup: Signal, gateway: gateway::GatewayHandle) {
    while hangup.recv().await.is_some() {
        gateway.reopen_access_log();
        crate::admin_log::reopen();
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
