//! What a shaped run measures for sizing: rates of messages and log entries, and how long writes and requests waited.
//! Nothing here is a guarantee.

use super::record::Known;

/// The measurements of a run.
#[derive(Debug, Default)]
pub struct Measurements {
    /// Messages a second of the idle cluster: those that the leader sent, and the most that any learner sent.
    pub idle: Option<(u64, u64)>,
    /// The work phase.
    pub work: Option<WorkTotals>,
    /// The time from proposal to acknowledgement of each fenced write.
    pub fences_us: Vec<u64>,
    /// How long each request that found no token waited.
    pub waits_us: Vec<u64>,
}

/// The counts at the end of the work phase.
#[derive(Clone, Copy, Debug)]
pub struct WorkTotals {
    pub ms: u64,
    pub entries: u64,
    pub messages: u64,
    pub requests: u64,
    /// The number of waits in [`Measurements::waits_us`] that ended in this phase.
    pub waited: usize,
    pub isolated: u64,
    pub unavailable: u64,
}

/// The measurements as lines of text.
pub(super) fn lines(known: &Known) -> Vec<String> {
    let Measurements { idle, work, fences_us, waits_us } = &known.measurements;
    let mut lines = Vec::new();
    if let Some((leader, learner)) = idle {
        lines.push(format!("idle: the leader sends {leader} messages/s, a learner at most {learner}"));
    }
    if let Some(WorkTotals { ms, entries, messages, requests, waited, isolated, unavailable }) = *work {
        let rate = |count: u64| count * 1_000 / ms.max(1);
        lines.extend([
            format!("work: {} requests/s, {} entries/s, {} messages/s", rate(requests), rate(entries), rate(messages)),
            format!("fenced writes: {}", spread(fences_us)),
            format!("requests that waited for tokens: {}", spread(waits_us.get(..waited).unwrap_or_default())),
            format!("requests that failed: {isolated} without a lease, {unavailable} without tokens, of {requests}"),
        ]);
    }
    lines
}

fn spread(times_us: &[u64]) -> String {
    let mut sorted = times_us.to_vec();
    sorted.sort_unstable();
    match (sorted.get(sorted.len() / 2), sorted.last()) {
        (Some(median), Some(most)) => {
            format!("{}, median {} ms, at most {} ms", sorted.len(), median / 1_000, most / 1_000)
        }
        _ => "0".to_owned(),
    }
}
