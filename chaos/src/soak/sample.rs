//! Sampling: each node's memory, open files and disk use, measured from outside, and the clients' responses.

use super::{bad::Ended, load::Happened};
use serde::Serialize;
use std::{collections::BTreeMap, fs, os::unix::fs::MetadataExt as _, path::Path, path::PathBuf, time::Duration};
use tests::{Client, Cluster, client::get, process::resident_bytes};

/// One sample of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Sample {
    /// The time since sampling started.
    pub at_ms: u64,
    /// Each node.
    pub nodes: Vec<Node>,
    /// The median latency since the previous sample.
    pub p50_us: u32,
    /// The 99th percentile of the latency since the previous sample.
    pub p99_us: u32,
    /// Responses since the previous sample, by status; status 0 counts lost ones.
    pub answers: BTreeMap<u16, u64>,
    /// Good connections that are open.
    pub open: usize,
    /// Good connections that broke since the previous sample.
    pub broken: u64,
    /// Bad clients since the start.
    pub bad: BTreeMap<&'static str, Ended>,
}

/// One sample of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Node {
    /// Resident memory, private and shared.
    pub resident_bytes: u64,
    /// Open files, connections included.
    pub files: u64,
    /// The log's disk use.
    pub log_bytes: u64,
    /// The disk use of the checkpoint and the snapshots.
    pub state_bytes: u64,
    /// The last index in its newest snapshot. It advances when the log is compacted.
    pub snapshot: u64,
}

/// The processes, folders and addresses to sample.
#[derive(Debug)]
pub struct Sampler {
    nodes: Vec<(u32, PathBuf, String)>,
}

impl Sampler {
    /// Creates a sampler for the currently running nodes.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        let node =
            |node: &tests::cluster::Node| Some((node.process.as_ref()?.pid(), node.data_dir(), node.ops.clone()));
        Self { nodes: cluster.nodes.iter().filter_map(node).collect() }
    }

    /// Takes a sample.
    pub fn sample(&mut self, at: Duration, happened: &Happened, bad: BTreeMap<&'static str, Ended>) -> Sample {
        let mut latencies = happened.latencies_us.clone();
        latencies.sort_unstable();
        let rank = |per_mille: usize| latencies.get(latencies.len() * per_mille / 1_000).copied().unwrap_or_default();
        Sample {
            at_ms: u64::try_from(at.as_millis()).unwrap_or(u64::MAX),
            nodes: self.nodes.iter().map(|(process, data, ops)| look(*process, data, ops)).collect(),
            p50_us: rank(500),
            p99_us: rank(990),
            answers: happened.answers.clone(),
            open: happened.open,
            broken: happened.broken,
            bad,
        }
    }
}

fn look(process: u32, data: &Path, ops: &str) -> Node {
    let files = fs::read_dir(format!("/proc/{process}/fd")).map_or(0, |files| files.count() as u64);
    let status = Client::new(ops).patience(Duration::from_secs(5)).try_send(get("/status")).ok();
    let status = status.and_then(|answer| serde_json::from_slice::<serde_json::Value>(&answer.body).ok());
    Node {
        resident_bytes: if tests::process::is_alive(process) { resident_bytes(process) } else { 0 },
        files,
        log_bytes: disk_bytes(&data.join("log")),
        state_bytes: disk_bytes(&data.join("checkpoint")) + disk_bytes(&data.join("snapshots")),
        snapshot: status.and_then(|status| status.pointer("/raft/snapshot")?.as_u64()).unwrap_or_default(),
    }
}

/// The disk use of the files under a folder, excluding holes. Files may appear and vanish meanwhile.
fn disk_bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}
