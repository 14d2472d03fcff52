//! The file `failures` in the data directory: the record of failed requests while the node is stopped.
//!
//! A start removes the file. So no erased consumer stays on the disk of a running node, and after a crash the node does
//! not take an old record for a complete one. A node starts and stops whatever happens to the file.

use crate::service::local_gateway::LocalGateway;
use gateway::GatewayHandle;
use machine::State;
use pki::private_files::PrivateFiles;

pub(crate) const FILE: &str = "failures";

/// Writes the record of a gateway that has drained. If the gateway never started, an earlier file stays.
pub(crate) async fn save(local: &LocalGateway, files: PrivateFiles) {
    let Some(gateway) = local.running().cloned() else { return };
    let state = local.registrar.raft().state();
    let write = move || -> anyhow::Result<()> { Ok(files.write(FILE, &gateway.save_failures(&state)?)?) };
    if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
        tracing::warn!(%error, "cannot save the record of failed requests: the next start begins a new one");
    }
}

/// Moves the file's entries into the record of a gateway that has just started.
pub(crate) async fn restore(gateway: GatewayHandle, state: State, files: PrivateFiles) {
    let read = move || -> anyhow::Result<()> {
        let Some(bytes) = files.read(FILE).transpose() else { return Ok(()) };
        files.remove(FILE)?;
        Ok(gateway.restore_failures(&bytes?, &state)?)
    };
    if let Ok(Err(error)) = tokio::task::spawn_blocking(read).await {
        tracing::warn!(%error, "cannot read the earlier record of failed requests: a new one begins");
    }
}
