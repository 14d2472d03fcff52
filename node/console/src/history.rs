//! This node's request counts for the last minutes, so that a graph can show the time before the page was opened.

use crate::{Console, RequestCounts};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// 15 minutes of samples.
const SAMPLES_MAX: usize = 180;
/// Counts by route and reason start at the older of two marks, so they cover between one and two of these intervals.
const MARK_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Requests in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    /// Requests that were admitted.
    pub admitted: u64,
    /// Requests that the gateway rejected.
    pub refused: u64,
    /// Admitted requests that got a 5xx response.
    pub failed: u64,
}

/// The last samples.
#[derive(Default)]
pub(crate) struct History(Mutex<SampleHistory>);

#[derive(Default)]
struct SampleHistory {
    samples: VecDeque<Sample>,
    last: RequestCounts,
    /// Snapshots of the counters, oldest first.
    marks: VecDeque<(Instant, RequestCounts)>,
}

/// Request counts since the older mark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentCounts {
    pub since: Duration,
    /// By route.
    pub routes: BTreeMap<String, Sample>,
    /// Rejections by problem type and reason.
    pub refusals: BTreeMap<(String, String), u64>,
}

/// Takes samples until the task is aborted.
pub(crate) async fn keep(Console(console): Console) {
    let mut every = tokio::time::interval(INTERVAL);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        every.tick().await;
        let of = std::sync::Arc::clone(&console);
        // Blocking, because it renders every metric of the node.
        let Ok(counts) = tokio::task::spawn_blocking(move || of.host.counts()).await else { return };
        console.history.add(counts, Instant::now());
    }
}

impl History {
    fn add(&self, counts: RequestCounts, now: Instant) {
        let mut kept = self.0.lock();
        let is_first = kept.marks.is_empty();
        if !is_first {
            let sample = by_route(&counts, &kept.last).into_values().fold(Sample::default(), Sample::plus);
            kept.samples.push_back(sample);
            if kept.samples.len() > SAMPLES_MAX {
                kept.samples.pop_front();
            }
        }
        if kept.marks.back().is_none_or(|(at, _)| now.duration_since(*at) >= MARK_INTERVAL) {
            kept.marks.push_back((now, counts.clone()));
            if kept.marks.len() > 2 {
                kept.marks.pop_front();
            }
        }
        kept.last = counts;
    }

    /// The samples, oldest first.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        self.0.lock().samples.iter().copied().collect()
    }

    pub(crate) fn lately(&self, now: Instant) -> RecentCounts {
        let kept = self.0.lock();
        let Some((at, before)) = kept.marks.front() else { return RecentCounts::default() };
        let refused_before: BTreeMap<_, u64> = before.refusals.iter().map(|(a, b, count)| ((a, b), *count)).collect();
        let refusals = kept.last.refusals.iter().map(|(problem, reason, count)| {
            let before = refused_before.get(&(problem, reason)).copied().unwrap_or(0);
            ((problem.clone(), reason.clone()), count.saturating_sub(before))
        });
        let routes = by_route(&kept.last, before).into_iter().filter(|(_, sample)| *sample != Sample::default());
        RecentCounts {
            since: now.duration_since(*at),
            routes: routes.collect(),
            refusals: refusals.filter(|(_, count)| *count > 0).collect(),
        }
    }
}

impl Sample {
    fn plus(self, other: Self) -> Self {
        Self {
            admitted: self.admitted + other.admitted,
            refused: self.refused + other.refused,
            failed: self.failed + other.failed,
        }
    }

    pub(crate) const fn requests(self) -> u64 {
        self.admitted + self.refused
    }
}

fn by_route(counts: &RequestCounts, before: &RequestCounts) -> BTreeMap<String, Sample> {
    let counted: BTreeMap<_, u64> = before.requests.iter().map(|(a, b, c, count)| ((a, b, c), *count)).collect();
    let mut routes: BTreeMap<String, Sample> = BTreeMap::new();
    for (route, status, admitted, count) in &counts.requests {
        let count = count.saturating_sub(counted.get(&(route, status, admitted)).copied().unwrap_or(0));
        let sample = routes.entry(route.clone()).or_default();
        if *admitted {
            sample.admitted += count;
            sample.failed += if status.starts_with('5') { count } else { 0 };
        } else {
            sample.refused += count;
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(admitted: u64, failed: u64, refused: u64) -> RequestCounts {
        let row = |status: &str, admitted, count| ("a".to_owned(), status.to_owned(), admitted, count);
        RequestCounts {
            requests: vec![row("200", true, admitted), row("502", true, failed), row("403", false, refused)],
            refusals: vec![("forbidden".to_owned(), "policy".to_owned(), refused)],
        }
    }

    #[test]
    fn samples_are_differences_between_counter_readings() {
        let (history, now) = (History::default(), Instant::now());
        history.add(counts(100, 0, 5), now);
        assert_eq!(history.samples(), []);
        history.add(counts(110, 2, 8), now + INTERVAL);
        assert_eq!(history.samples(), [Sample { admitted: 12, refused: 3, failed: 2 }]);
        let lately = history.lately(now + INTERVAL);
        assert_eq!(lately.refusals.into_values().collect::<Vec<_>>(), [3]);
        assert_eq!(lately.routes.len(), 1);
    }

    #[test]
    fn old_counts_and_samples_are_dropped() {
        let (history, now) = (History::default(), Instant::now());
        for place in 0..3 {
            history.add(counts(0, 0, u64::from(place) * 10), now + MARK_INTERVAL * place);
        }
        let lately = history.lately(now + MARK_INTERVAL * 2);
        assert_eq!(lately.refusals.into_values().collect::<Vec<_>>(), [10]);
        (0..SAMPLES_MAX + 5).for_each(|_| history.add(counts(0, 0, 0), now + MARK_INTERVAL * 2));
        assert_eq!(history.samples().len(), SAMPLES_MAX);
    }
}
