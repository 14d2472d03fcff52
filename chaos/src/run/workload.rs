//! The workload during faults. Clients on every node use keys under several limits, while administrators create, rotate
//! and revoke keys and edit resources through any node. Everything is recorded; nothing is checked here.

pub mod administrator;
mod amounts;
pub mod attempt;
pub mod client;
pub mod credentials;
pub mod crowd;
pub mod rules;
mod streams;

use super::{
    cluster::{Cluster, Seats},
    operator::Operator,
};
use crate::history::Recorder;
use anyhow::{Context as _, ensure};
use attempt::{Asker, timed};
use credentials::Credentials;
use proto::admin::{ApplyRequest, ResourceFile, resources_client::ResourcesClient};
use sim::random::Random;
use std::{
    collections::BTreeMap,
    net::TcpListener,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

/// Clients per node.
const CLIENTS: usize = 4;
/// The number of administrators.
const ADMINISTRATORS: u32 = 3;
/// The number of initial keys.
const KEYS: usize = 16;
/// The mean interval between a client's requests.
const PACE_MS: u64 = 40;

/// A running workload.
#[derive(Debug)]
pub struct Workload {
    /// The state shared by its threads.
    pub shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// The state shared by clients and administrators.
#[derive(Debug)]
pub struct Shared {
    /// The keys.
    pub credentials: Credentials,
    /// The nodes' addresses.
    pub seats: Arc<Seats>,
    /// The history recorder.
    pub recorder: Recorder,
    counts: Mutex<BTreeMap<String, u64>>,
    stop: AtomicBool,
    next_request: AtomicU64,
    next_key: AtomicU64,
    pace_ms: u64,
}

impl Shared {
    /// Increments a named counter.
    pub fn count(&self, what: &str) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        match counts.get_mut(what) {
            Some(count) => *count += 1,
            None => drop(counts.insert(what.to_owned(), 1)),
        }
    }

    /// All counters.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Workload {
    /// Applies the resources, creates the initial keys, and starts clients and administrators.
    ///
    /// # Errors
    /// If the cluster rejects the resources or keys. No fault is active yet.
    pub fn start(cluster: &Cluster, upstream: &str, seed: u64, has_streams: bool) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            credentials: Credentials::default(),
            seats: Arc::clone(&cluster.seats),
            recorder: cluster.recorder.clone(),
            counts: Mutex::default(),
            stop: AtomicBool::new(false),
            next_request: AtomicU64::new(1),
            next_key: AtomicU64::new(0),
            pace_ms: PACE_MS,
        });
        let began_us = shared.recorder.now_us();
        apply(cluster, rules::file(upstream))?;
        let listener = TcpListener::bind((cluster.network.own(), 0)).context("the streams' upstream")?;
        apply(cluster, streams::file(&listener)?)?;
        rules::record(&shared.recorder, began_us);
        super::finale::read_quotas(cluster).map_err(anyhow::Error::msg)?;
        let mut random = Random::new(seed ^ 0x1dad);
        let mut first = shared.asker(u32::MAX, cluster, &mut random);
        for _ in 0..KEYS {
            first.create_key();
        }
        ensure!(shared.credentials.keys().len() == KEYS, "the first keys cannot be made");

        let mut threads = Vec::new();
        for place in 0..shared.seats.0.len() {
            for _ in 0..CLIENTS {
                let (shared, random) = (Arc::clone(&shared), Random::new(random.next()));
                let work = move || client::work(&shared, place, random);
                threads
                    .push(std::thread::Builder::new().name(format!("client {place}")).spawn(work).context("a thread")?);
            }
        }
        for number in 0..ADMINISTRATORS {
            let shared = Arc::clone(&shared);
            let addresses: Vec<String> = shared.seats.0.iter().map(|seat| seat.cluster.clone()).collect();
            let (operator, random) = (cluster.operator.again(&addresses), Random::new(random.next()));
            let work = move || Asker { shared: &shared, number, operator, random }.work();
            threads.push(std::thread::Builder::new().name(format!("admin {number}")).spawn(work).context("a thread")?);
        }
        let mut workload = Self { shared, threads };
        if has_streams {
            workload.start_streams(listener)?;
        }
        Ok(workload)
    }

    /// Applies the resources of the crowd, and starts its clients on each node.
    ///
    /// # Errors
    /// If the cluster rejects the resources.
    pub fn start_crowd(&mut self, cluster: &Cluster, seed: u64) -> anyhow::Result<()> {
        let (began_us, mut random) = (self.shared.recorder.now_us(), Random::new(seed ^ 0xc0d));
        apply(cluster, crowd::file())?;
        crowd::record(&self.shared.recorder, began_us);
        let thread = |name: String| std::thread::Builder::new().name(name);
        for place in 0..self.shared.seats.0.len() {
            for _ in 0..crowd::VISITORS {
                let (shared, random) = (Arc::clone(&self.shared), Random::new(random.next()));
                self.threads
                    .push(thread(format!("visits {place}")).spawn(move || crowd::visit(&shared, place, random))?);
            }
            let shared = Arc::clone(&self.shared);
            self.threads.push(thread(format!("overruns {place}")).spawn(move || crowd::overrun(&shared, place))?);
        }
        let (shared, operator) = (Arc::clone(&self.shared), self.shared.asker(0, cluster, &mut random).operator);
        self.threads.push(thread("seats".to_owned()).spawn(move || crowd::watch(&shared, &operator))?);
        Ok(())
    }

    /// Starts the upstream of event streams, and their client on each node.
    fn start_streams(&mut self, listener: TcpListener) -> anyhow::Result<()> {
        listener.set_nonblocking(true)?;
        let (shared, thread) = (Arc::clone(&self.shared), |name: String| std::thread::Builder::new().name(name));
        self.threads.push(thread("events".to_owned()).spawn(move || streams::serve(&shared, &listener))?);
        for place in 0..self.shared.seats.0.len() {
            let shared = Arc::clone(&self.shared);
            self.threads.push(thread(format!("streams {place}")).spawn(move || streams::work(&shared, place))?);
        }
        Ok(())
    }

    /// Stops the workload, waiting until each request in flight has completed or is lost.
    pub fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A client's panic is already on standard error, and its recorded events remain valid.
            let _ = thread.join();
        }
    }
}

/// Applies a resource file through the first node.
fn apply(cluster: &Cluster, text: String) -> anyhow::Result<()> {
    let applied = cluster.operator.ask(0, Duration::from_secs(30), async |channel| {
        let files = vec![ResourceFile { name: "chaos.yaml".to_owned(), text: text.clone(), ..ResourceFile::default() }];
        let write = Some(tests::admin::write_options());
        let message = ApplyRequest { write, files, ..ApplyRequest::default() };
        ResourcesClient::new(channel).apply(timed(message)).await
    });
    applied.map(drop).map_err(|failure| anyhow::anyhow!("the resources: {failure}"))
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    /// A client of the admin API, with connections of its own.
    #[must_use]
    pub(crate) fn asker(&self, number: u32, cluster: &Cluster, random: &mut Random) -> Asker<'_> {
        let addresses: Vec<String> = self.seats.0.iter().map(|seat| seat.cluster.clone()).collect();
        let operator: Operator = cluster.operator.again(&addresses);
        Asker { shared: self, number, operator, random: Random::new(random.next()) }
    }
}
