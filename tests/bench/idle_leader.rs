//! What learners cost the leader, while the cluster is idle and for each write. This is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench idle_leader              # 3, 12 and 30 nodes
//!     cargo bench -p tests --bench idle_leader -- 3 8
//!
//! Three nodes vote, and the cluster grows by learners. All run on this machine. `QUORATE_BIN_DIR` selects the programs
//! of another build.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a measurement fails by panicking and answers on standard output"
)]

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};
use tests::{Cluster, process::thread_seconds};

const VOTERS: u32 = 3;
/// Long enough for certificates, keys and leases to settle after a join.
const REST: Duration = Duration::from_secs(5);
/// A figure is the median of these windows, which leaves out the liveness check of each minute.
const WINDOWS: usize = 5;
const WINDOW: Duration = Duration::from_secs(2);
const WRITES_PER_WINDOW: u32 = 10;

fn main() {
    let mut sizes: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    if sizes.is_empty() {
        sizes = vec![12, 30];
    }
    sizes.retain(|nodes| *nodes > VOTERS);
    sizes.sort_unstable();
    let mut cluster = Cluster::start(VOTERS as usize);
    cluster.apply_example("http://127.0.0.1:1");
    println!("the leader's CPU time in ms, and in brackets what each learner adds");
    println!("{:>5}{:>20}{:>20}{:>20}", "nodes", "idle, a second", "wake-ups a second", "a fenced write");
    let alone = measure(&cluster);
    println!("{VOTERS:>5}{:>20.2}{:>20.2}{:>20.2}", alone[0], alone[1], alone[2]);
    for nodes in sizes {
        while cluster.nodes.len() < nodes as usize {
            cluster.add(&["--learner"]);
        }
        let figures = measure(&cluster);
        let each = |at: usize| (figures[at] - alone[at]) / f64::from(nodes - VOTERS);
        let cell = |at: usize| format!("{:.2} ({:.3})", figures[at], each(at));
        println!("{nodes:>5}{:>20}{:>20}{:>20}", cell(0), cell(1), cell(2));
    }
}

/// The leader's CPU milliseconds and wake-ups in an idle second, and its CPU milliseconds for one write.
fn measure(cluster: &Cluster) -> [f64; 3] {
    let leader = cluster.leader();
    let pid = cluster.node(leader).process.as_ref().expect("it runs").pid();
    sleep(REST);
    let idle: Vec<_> = (0..WINDOWS).map(|_| used(pid, || sleep(WINDOW))).collect();
    let idle_ms = median(idle.iter().map(|used| used.cpu_ms / used.seconds));
    let wake_ups = median(idle.iter().map(|used| used.wake_ups / used.seconds));
    let ctl = cluster.ctl_at(leader);
    let write = || (0..WRITES_PER_WINDOW).for_each(|_| drop(ctl.json(["keys", "create", "--consumer", "acme"])));
    let writes = (0..WINDOWS).map(|_| used(pid, write));
    let write_ms = median(writes.map(|used| (used.cpu_ms - idle_ms * used.seconds) / f64::from(WRITES_PER_WINDOW)));
    assert_eq!(cluster.leader(), leader, "the leader has changed during the measurement");
    [idle_ms, wake_ups, write_ms]
}

/// What a process used during an action.
struct LeaderUse {
    seconds: f64,
    cpu_ms: f64,
    wake_ups: f64,
}

fn used(pid: u32, action: impl FnOnce()) -> LeaderUse {
    let (began, cpu, sleeps) = (Instant::now(), thread_seconds(pid, ""), voluntary_switches(pid));
    action();
    LeaderUse {
        seconds: began.elapsed().as_secs_f64(),
        cpu_ms: (thread_seconds(pid, "") - cpu) * 1e3,
        wake_ups: voluntary_switches(pid) - sleeps,
    }
}

/// How often the threads of a process have gone to sleep.
fn voluntary_switches(pid: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the process is alive");
    let counts = threads.flatten().filter_map(|thread| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<f64>().ok())
    });
    counts.sum()
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
