//! The soak test: three real nodes with as many clients, keys and buckets as a busy gateway, including misbehaving
//! clients, for any length of time. Metrics that must stay flat are sampled, and the last third of the run is compared
//! with the first.
//!
//! This file has the overall sequence. `soak/` has the normal clients ([`load`]), the misbehaving ones ([`bad`]), the
//! sampling ([`sample`]) and the evaluation ([`verdict`]).

pub mod bad;
pub mod load;
pub mod sample;
pub mod verdict;

use crate::run::report::say;
use anyhow::{Context as _, ensure};
use load::{Load, Targets};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sample::Sampler;
use sha2::{Digest as _, Sha256};
use sim::random::Random;
use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tests::{Cluster, Ctl, Upstream, upstream::Reply};
use verdict::Verdict;

/// Options for a soak run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Determines the bad clients' behaviour and the timing of requests.
    pub seed: u64,
    /// How long samples are taken.
    pub length: Duration,
    /// The number of clients, each with one persistent connection.
    pub connections: usize,
    /// The number of keys in the cluster.
    pub keys: usize,
    /// The number of keys in use. Each has its own bucket of the global limit.
    pub buckets: usize,
    /// Requests per second, over all clients.
    pub rate: u64,
    /// The number of concurrent bad clients.
    pub bad: usize,
    /// The snapshot interval in log entries, so that a short run also compacts its log. 0 keeps the product's default.
    pub snapshot_entries: u64,
    /// A file for the samples, as JSON lines. If `None`, they are only evaluated.
    pub samples: Option<PathBuf>,
}

/// The interval for creating and revoking a key, which adds log entries other than those for limits.
const CHURN_EVERY: Duration = Duration::from_secs(1);
/// File descriptors that the harness needs beyond its clients' connections, for the nodes' connections to the upstream.
const FILES_BESIDE: usize = 4_000;
/// The minimum number of samples, however short the run.
const SAMPLES_MIN: u32 = 30;
/// The longest time between two samples.
const SAMPLE_EVERY_MAX: Duration = Duration::from_secs(10);
/// Time to open connections and warm the buckets before sampling starts. One millisecond per connection is added.
const WARM_UP: Duration = Duration::from_secs(10);

/// Runs once.
///
/// # Errors
/// If this machine does not permit the run, or the cluster did not come up. The run then has no result.
pub fn run(options: &Options) -> anyhow::Result<Vec<Verdict>> {
    ensure!(options.buckets <= options.keys && options.buckets > 0, "a bucket needs a key");
    ensure!(options.connections > 0 && options.rate > 0, "there must be connections and a rate");
    raise_file_limit(options.connections + options.bad + FILES_BESIDE)?;
    let upstream = Upstream::at([127, 0, 0, 1].into(), 0, |_| Reply { body: "fine\n".into(), ..Reply::default() });
    let period = Duration::from_secs_f64(options.connections as f64 / options.rate as f64);
    let idle_timeout = 4 * period + Duration::from_secs(10);
    let cluster = start(options, idle_timeout);
    let import = Instant::now();
    prepare(&cluster, options, &upstream.url())?;
    say(&format!("{} keys in {:.1} s", options.keys, import.elapsed().as_secs_f64()));

    let gateways: Vec<SocketAddr> =
        cluster.nodes.iter().map(|node| node.gateway.parse()).collect::<Result<_, _>>().context("an address")?;
    let targets = Targets { gateways: gateways.clone(), keys: (0..options.buckets).map(credential).collect(), period };
    let load = Load::start(&Arc::new(targets), options.connections, options.seed);
    let bad = bad::start(&gateways, options.bad, idle_timeout, options.seed);
    std::thread::sleep(WARM_UP + Duration::from_millis(options.connections as u64));

    let every = (options.length / SAMPLES_MIN).min(SAMPLE_EVERY_MAX);
    let mut sampler = Sampler::new(&cluster);
    let mut written = options.samples.as_ref().map(fs::File::create).transpose()?;
    let mut samples = Vec::new();
    drop(load.take());
    let (began, mut next) = (Instant::now(), every);
    let churn = Churn::start(cluster.ctl());
    while began.elapsed() < options.length {
        if began.elapsed() >= next {
            next += every;
            let sample = sampler.sample(began.elapsed(), &load.take(), bad.ended());
            if let Some(file) = &mut written {
                writeln!(file, "{}", serde_json::to_string(&sample)?)?;
            }
            samples.push(sample);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    load.stop();
    let churns = churn.stop();
    say(&format!(
        "{} samples in {} s, {churns} keys made and revoked meanwhile",
        samples.len(),
        began.elapsed().as_secs()
    ));
    Ok(verdict::judge(&samples, &verdict::Expected { connections: options.connections, bad: options.bad }))
}

/// Starts three nodes, with timeouts short enough to fire in short runs.
fn start(options: &Options, idle_timeout: Duration) -> Cluster {
    let seconds = |duration: Duration| format!("{}s", duration.as_secs());
    let connections = (options.connections + options.bad + 100).to_string();
    let environment = [
        ("QUORATE_GATEWAY_CONNECTIONS_MAX", connections.as_str()),
        ("QUORATE_GATEWAY_HEADER_TIMEOUT", "3s"),
        ("QUORATE_GATEWAY_IDLE_TIMEOUT", &seconds(idle_timeout)),
        // The log is still written, but hours of requests need not be kept.
        ("QUORATE_ACCESS_LOG", "/dev/null"),
        // Measure the node's own memory, without the kernel's rounding up to transparent huge pages.
        ("MIMALLOC_ALLOW_THP", "0"),
    ];
    let mut cluster = Cluster::start_with(3, &environment);
    if options.snapshot_entries > 0 {
        for node in &mut cluster.nodes {
            let faults = node.directory.join("faults.toml");
            let written = fs::write(&faults, format!("snapshot_entries = {}\n", options.snapshot_entries));
            if written.is_ok() && node.stop().is_some() {
                node.run_with(|command| {
                    command.arg("--unsafe-test-faults").arg(&faults);
                });
                node.wait_ready();
            }
        }
    }
    cluster
}

/// Creates the routes, limits and keys.
fn prepare(cluster: &Cluster, options: &Options, upstream: &str) -> anyhow::Result<()> {
    let folder = &cluster.node(1).directory;
    let resources = format!(
        "upstreams:\n  backend: {{ targets: [\"{upstream}\"] }}\n\
         consumers:\n  soak: {{}}\n\
         limits:\n  each: {{ rate: 50/s, burst: 100, per: key }}\n\
         routes:\n  soak: {{ paths: [\"/soak/{{*rest}}\"], upstream: backend, limits: [each], policies: off }}\n"
    );
    cluster.ctl().apply(&resources);
    let mut table = "sha256,consumer,name,scopes,expires\n".to_owned();
    for number in 0..options.keys {
        let hash = Sha256::digest(credential(number).as_bytes());
        table += &format!("{},soak,,,\n", data_encoding::HEXLOWER.encode(&hash));
    }
    let file = folder.join("keys.csv");
    fs::write(&file, table)?;
    let imported =
        cluster.ctl().run_json(["keys", "import", "--timeout", "120s", file.to_str().context("a path is UTF-8")?]);
    ensure!(imported.code == 0, "{imported}");
    Ok(())
}

/// The credential of the numbered key, in a foreign format as if imported from another gateway.
fn credential(number: usize) -> String {
    format!("soak-{number:08}-{:016x}", Random::new(number as u64).next())
}

/// Continuously creates and revokes keys, so that the log grows and must be compacted.
struct Churn {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl Churn {
    fn start(ctl: Ctl) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut churns = 0;
            while !told.load(Ordering::Relaxed) {
                let made = ctl.run_json(["keys", "create", "--consumer", "soak"]);
                let id = if made.code == 0 {
                    made.done().get("id").and_then(|id| id.as_str()).map(str::to_owned)
                } else {
                    None
                };
                if let Some(id) = id {
                    ctl.run_json(["keys", "revoke", &id, "--yes"]);
                    churns += 1;
                }
                std::thread::sleep(CHURN_EVERY);
            }
            churns
        });
        Self { stop, thread }
    }

    /// Stops, and returns the number of keys created and revoked.
    fn stop(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_default()
    }
}

/// Raises the open file limit for this process and the nodes that it starts.
fn raise_file_limit(files: usize) -> anyhow::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = files as u64;
    if current.is_none_or(|current| current >= wanted) {
        return Ok(());
    }
    let raised = Rlimit { current: Some(wanted), maximum: maximum.map(|maximum| maximum.max(wanted)) };
    setrlimit(Resource::Nofile, raised)
        .with_context(|| format!("{wanted} open files are needed, and {current:?} are permitted: ulimit -n"))
}
