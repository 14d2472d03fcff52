//! Disaster recovery under load: a backup of the running cluster is restored into a second, separate cluster. Proved by
//! that cluster becoming ready, and by its own backup having the same object counts as the first.

use super::{Fault, Healing, Took};
use crate::run::{
    cluster::Cluster,
    operator::{Failure, Operator, within},
};
use anyhow::{Context as _, ensure};
use proto::admin::{SaveSnapshotRequest, snapshots_client::SnapshotsClient};
use serde_json::Value;
use sim::random::Random;
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};
use tests::{
    client::{Client, get},
    free_port::free_port,
    process::Process,
};

const SAVE_PATIENCE: Duration = Duration::from_secs(6);
/// Timeout for the restored cluster to become ready.
const START_PATIENCE: Duration = Duration::from_secs(20);
/// The object counts to compare: those that only an administrator changes.
const COMPARED: [&str; 6] = ["consumers", "keys", "upstreams", "limits", "routes", "policies"];

struct Restore {
    random: Random,
    /// The restored cluster's node and its folder.
    beside: Option<(Process, PathBuf)>,
}

/// Restores a backup into a second cluster.
pub(super) fn beside(random: &mut Random) -> Box<dyn Fault> {
    Box::new(Restore { random: random.clone(), beside: None })
}

impl Fault for Restore {
    fn about(&self) -> String {
        "a backup taken under load is restored into another cluster".to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let members = cluster.members();
        let Some(place) = self.random.pick(&members).copied() else {
            return Took::NotNow("the cluster has no members".to_owned());
        };
        let backup = match save(&cluster.operator, place) {
            Ok(backup) => backup,
            Err(failure) => return Took::NotNow(failure.to_string()),
        };
        match self.restore(cluster, &backup) {
            Ok(proof) => Took::Installed { nodes: Vec::new(), proof },
            Err(error) => {
                cluster.broken.push(format!("a backup cannot be restored: {error:#}"));
                Took::unknown(&error)
            }
        }
    }

    fn heal(&mut self, _: &mut Cluster) -> Healing {
        if let Some((mut process, folder)) = self.beside.take() {
            process.kill();
            let _ = fs::remove_dir_all(folder);
        }
        Healing::Healed
    }

    fn spares_others(&self) -> bool {
        true
    }
}

impl Restore {
    fn restore(&mut self, cluster: &Cluster, backup: &[u8]) -> anyhow::Result<String> {
        let folder = cluster.folder().join(format!("restored-{}", self.random.next()));
        fs::create_dir_all(&folder)?;
        let [gateway, listener, ops] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let settings = folder.join("node.toml");
        fs::write(
            &settings,
            format!(
                "name = \"restored\"\ndata_dir = \"data\"\n[gateway]\nbind = \"{gateway}\"\n[cluster]\nbind = \"{listener}\"\n\
                 [ops]\nbind = \"{ops}\"\n"
            ),
        )?;
        let before = inspect(cluster, &folder.join("before.quorate"), backup)?;
        let revision = before["revision"].to_string();
        let made = quorate(cluster, &["snapshot", "restore"], |command| {
            command.arg(folder.join("before.quorate")).arg("--config").arg(&settings);
            command.args(["--accept-loss-after", &revision]);
        })?;
        let mut command = Command::new(cluster.program_of_today());
        command.args(["run", "--config"]).arg(&settings);
        let process = Process::start(command, &folder.join("run"));
        let (process, _) = self.beside.insert((process, folder.clone()));
        let began = Instant::now();
        let ops = Client::new(&ops).patience(Duration::from_secs(1));
        while !ops.try_send(get("/readyz")).is_ok_and(|answer| answer.status == 200) {
            ensure!(
                process.ended().is_none() && began.elapsed() < START_PATIENCE,
                "it does not serve\n{}",
                process.tail()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        let context = made["context"].as_str().context("restore prints the context")?;
        let again =
            save(&Operator::new(Path::new(context), &[listener]), 0).map_err(|failure| anyhow::anyhow!("{failure}"))?;
        let after = inspect(cluster, &folder.join("after.quorate"), &again)?;
        for what in COMPARED {
            let [before, after] = [&before, &after].map(|backup| &backup["counts"][what]);
            ensure!(before == after, "{before} {what} were saved, and {after} are there");
        }
        Ok(format!("revision {revision} with {} keys is served by {}", after["counts"]["keys"], after["cluster"]))
    }
}

/// Takes a backup through the node in a slot.
fn save(operator: &Operator, place: usize) -> Result<Vec<u8>, Failure> {
    operator.ask(place, SAVE_PATIENCE, async |channel| {
        let request = within(SaveSnapshotRequest {}, SAVE_PATIENCE);
        let mut pieces = SnapshotsClient::new(channel).save(request).await?.into_inner();
        let mut backup = Vec::new();
        while let Some(piece) = pieces.message().await? {
            backup.extend_from_slice(&piece.data);
        }
        Ok(tonic::Response::new(backup))
    })
}

/// Writes a backup to a file and returns the output of `snapshot inspect` for it.
fn inspect(cluster: &Cluster, file: &Path, backup: &[u8]) -> anyhow::Result<Value> {
    fs::write(file, backup)?;
    quorate(cluster, &["snapshot", "inspect"], |command| {
        command.arg(file);
    })
}

/// Runs `quorate` to completion and returns its JSON output.
fn quorate(cluster: &Cluster, verbs: &[&str], add: impl FnOnce(&mut Command)) -> anyhow::Result<Value> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "30"]).arg(cluster.program_of_today()).args(verbs);
    add(&mut command);
    let output = command.args(["--output", "json"]).stdin(Stdio::null()).output().context("timeout cannot be run")?;
    ensure!(output.status.success(), "{}: {}", verbs.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    serde_json::from_slice(&output.stdout).with_context(|| format!("{} prints JSON", verbs.join(" ")))
}
