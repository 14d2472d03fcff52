//! Why a node does not start or does not keep running, and whether another start can help.

use crate::{admin_log::AdminLogError, directory::DirectoryError};
use machine::{FEATURE_LEVEL_MIN, feature::RELEASES};
use pki::{PkiError, enrol::newcomer::JoinError};
use std::{net::SocketAddr, path::PathBuf};

/// Why a node failed to start or to keep running.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The data directory is new or has lost its data, and the operator did not say which cluster to join.
    #[error(
        "{}: is not the data directory of a node. If this machine was a member and has lost its data, run `quoratectl \
         members replace {name}`, and join again with the command that it prints. If no member is left, use `quorate \
         snapshot restore`. A new machine joins a cluster with `quorate join`, or with a join token and a peer. Only the \
         first node of a new, empty cluster needs `quorate init`",
        .folder.display()
    )]
    NotPrepared {
        /// The data directory.
        folder: PathBuf,
        /// The node's name in the settings.
        name: String,
    },
    /// Joining the cluster failed.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A key or certificate cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The HTTPS listener has no usable certificate configuration.
    #[error("HTTPS cannot be served:\n{}", .0.iter().map(|error| format!("  {error}")).collect::<Vec<_>>().join("\n"))]
    Certificates(Vec<PkiError>),
    /// The firewall's rules cannot be used.
    #[error("gateway.firewall_rules: {0}")]
    FirewallRules(#[from] firewall::RulesError),
    /// The files of the data directory do not belong together.
    #[error("{}: {message}", .folder.display())]
    Mixed {
        /// The data directory.
        folder: PathBuf,
        /// A description of the mismatch.
        message: String,
    },
    /// The data is below the levels at which this release serves, and is not migrated.
    #[error(
        "{}: the data is at feature level {level}, and this release serves only from level {FEATURE_LEVEL_MIN}. Nothing was \
         changed. To upgrade without downtime, reinstall the release that this node ran, and go through each release up to \
         {}, with `quoratectl cluster finalize-upgrade` after each. Otherwise stop all nodes, run `quorate migrate` on each, \
         and start them (see docs/upgrade.md)",
        .folder.display(),
        previous_version()
    )]
    OldLevel {
        /// The data directory.
        folder: PathBuf,
        /// The feature level of its data.
        level: u32,
    },
    /// An address cannot be bound.
    #[error("cannot listen on {address} (the setting {setting}): {source}")]
    Listen {
        /// The address to bind.
        address: SocketAddr,
        /// The setting that names the address.
        setting: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The admin log cannot be opened.
    #[error(transparent)]
    AdminLog(#[from] AdminLogError),
    /// The telemetry settings cannot be used.
    #[error("telemetry: {0}")]
    Telemetry(String),
    /// Consensus could not start.
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    /// The data plane could not start.
    #[error(transparent)]
    Gateway(#[from] gateway::GatewayStartError),
    /// The first log entry of a new cluster was rejected.
    #[error("the new cluster could not be initialized: {0}")]
    FirstEntry(String),
    /// Signals cannot be received.
    #[error("cannot receive signals: {0}")]
    Signals(std::io::Error),
    /// The node belongs to a pool, and was removed while it was down.
    #[error(
        "the cluster removed this node while it was down, and its data directory is now empty: start it again to join \
         as a new node"
    )]
    RemovedWhileAway,
    /// Consensus has failed while the node ran.
    #[error("consensus has failed, and the node must stop: {0}")]
    Failed(String),
}

impl BootError {
    /// Whether the node has no usable data. It then needs an operator, and each further start would fail in the same way.
    #[must_use]
    pub const fn lacks_data(&self) -> bool {
        matches!(
            self,
            Self::NotPrepared { .. }
                | Self::Mixed { .. }
                | Self::OldLevel { .. }
                | Self::Raft(raft::StartError::Damaged(_))
        )
    }
}

const fn previous_version() -> &'static str {
    let [.., previous, _] = RELEASES;
    previous.version
}
