//! Short rounds of requests, and their statistics. A shared machine's speed varies within a second, so two kinds of
//! requests are compared round by round, and the result is the median of those comparisons.

use futures::future::join_all;
use tests::{
    client::{Call, Connection},
    process::thread_seconds,
    runtime::runtime,
};

/// The number of rounds: `default`, unless `QUORATE_BENCH_ROUNDS` sets a lower one for a quick run.
pub fn count(default: usize) -> usize {
    let Ok(asked) = std::env::var("QUORATE_BENCH_ROUNDS") else { return default };
    // Fewer rounds have no confidence interval.
    let asked = asked.parse().ok().filter(|asked| *asked >= 10);
    default.min(asked.expect("QUORATE_BENCH_ROUNDS is a number of at least 10"))
}

/// Sends the calls over all connections concurrently. Returns the CPU time of the node's workers, in µs per request.
pub fn worker_us(process: u32, connections: &mut [Connection], mut calls: Vec<Call>) -> f64 {
    let (count, before) = (calls.len(), thread_seconds(process, "worker-"));
    while !calls.is_empty() {
        let next = calls.split_off(calls.len().saturating_sub(connections.len()));
        let sent = connections.iter_mut().zip(next).map(|(connection, call)| connection.exchange(call));
        for answer in runtime().block_on(join_all(sent)) {
            answer.expect("an answer").ok();
        }
    }
    // The kernel updates a thread's CPU time when the thread goes to sleep.
    std::thread::sleep(std::time::Duration::from_micros(200));
    (thread_seconds(process, "worker-") - before) * 1e6 / count as f64
}

/// The median and its 95 % confidence interval, by order statistics: `1.20 (1.17 to 1.24)`.
pub fn median(values: impl Iterator<Item = f64>, places: usize) -> String {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let (middle, margin) = (values.len() / 2, values.len().isqrt());
    let [low, median, high] = [middle - margin, middle, middle + margin].map(|rank| values[rank]);
    format!("{median:.places$} ({low:.places$} to {high:.places$})")
}
