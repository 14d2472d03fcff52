//! A hint for autoscalers: how many nodes like this one its load needs. Each node measures its own CPU time, and the
//! sum over all nodes is the number that the cluster needs. Nothing here starts or stops a node.

use clock::SystemClock;
use std::{collections::VecDeque, time::Duration};

/// How often CPU time is sampled.
const EVERY: Duration = Duration::from_secs(5);
/// Samples in the averaging window. They span 30 s, so that a burst of a few seconds does not start a node.
const SAMPLES: usize = 7;
/// The target CPU utilization of a node. The rest is headroom for bursts and for the load of a failed node.
const TARGET_PERCENT: f64 = 60.0;

/// The time of a sample and the process's CPU time at that point, both in microseconds.
type CpuSample = (u64, u64);

/// Measures until the node stops. Counts at most one CPU for each data plane worker.
pub(crate) async fn measure(workers: usize, clock: SystemClock) {
    let processors = std::thread::available_parallelism().map_or(1, usize::from).min(workers);
    let mut samples = VecDeque::from([(clock.boot_us(), clock.processor_us())]);
    loop {
        tokio::time::sleep(EVERY).await;
        samples.push_back((clock.boot_us(), clock.processor_us()));
        while samples.len() > SAMPLES {
            samples.pop_front();
        }
        if let (Some(first), Some(last)) = (samples.front(), samples.back()) {
            metrics::gauge!(metric_names::NODES_WANTED).set(nodes_wanted(*first, *last, processors));
        }
    }
}

/// How many nodes with this many CPUs would carry this node's load at [`TARGET_PERCENT`] utilization.
#[expect(clippy::cast_precision_loss, reason = "half a minute in microseconds is far below 2^53")]
fn nodes_wanted((from_us, used_before_us): CpuSample, (to_us, used_us): CpuSample, processors: usize) -> f64 {
    let there_us = to_us.saturating_sub(from_us).max(1) as f64 * processors as f64;
    let used_percent = 100.0 * used_us.saturating_sub(used_before_us) as f64 / there_us;
    used_percent / TARGET_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_wanted_is_one_at_the_target_utilization() {
        const SECOND: u64 = 1_000_000;
        let wanted = |used_s: u64, processors| {
            let samples = ((5 * SECOND, SECOND), (35 * SECOND, (1 + used_s) * SECOND));
            (nodes_wanted(samples.0, samples.1, processors) * 100.0).round() / 100.0
        };
        assert_eq!(wanted(0, 2), 0.0);
        assert_eq!(wanted(36, 2), 1.0, "36 of 60 seconds");
        assert_eq!(wanted(60, 2), 1.67, "it can do no more, and wants help");
        assert_eq!(wanted(36, 8), 0.25);
    }
}
