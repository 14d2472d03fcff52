//! Migrates the cluster of an old release, with the commands that an operator would run.

use super::{
    DevError, START_TIMEOUT,
    children::Children,
    home::{DevDirectory, Layout},
    operator::DevOperator,
    say,
};
use crate::directory::MIGRATED;
use machine::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use pki::identity::NodeIdentity;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The delay between two checks of the members' releases.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs `quorate migrate` on the stopped nodes. Returns whether one of them has ever needed it.
pub(super) async fn prepare(home: &DevDirectory, layout: &Layout, children: &Children) -> Result<bool, DevError> {
    let mut folders = layout.nodes.iter().map(|node| home.data_folder(node.id));
    let file = home.node_folder(1).join("nodes.pem");
    let file_argument = file.display().to_string();
    let mut arguments = vec!["migrate"];
    if folders.clone().any(|folder| NodeIdentity::of_first_layout(&storage::layout::identity(&folder)).is_some()) {
        let mut certificates = String::new();
        for node in &layout.nodes {
            certificates += &children.perform(node.id, &["migrate", "--print-certificate"]).await?;
        }
        std::fs::write(&file, certificates).map_err(|source| DevError::File { file, source })?;
        arguments.extend(["--certificates", file_argument.as_str()]);
    }
    for node in &layout.nodes {
        children.perform(node.id, &arguments).await?;
    }
    Ok(folders.any(|folder| folder.join(MIGRATED).exists()))
}

/// Finalizes the upgrade if the running nodes wait for that.
pub(super) async fn finish(operator: &DevOperator) -> Result<(), DevError> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        let status = operator.status().await?;
        if status.feature_level >= FEATURE_LEVEL_MIN {
            return Ok(());
        }
        if status.leader != 0 && status.feature_level_max >= FEATURE_LEVEL_MAX {
            let level = operator.finalize_upgrade().await?;
            say(&format!("Migrated the cluster from feature level {} to {level}.\n", status.feature_level));
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    let seconds = START_TIMEOUT.as_secs();
    Err(DevError::Cluster(format!(
        "the cluster cannot be migrated: not all of its members have started in {seconds} s"
    )))
}
