//! Decides how much of the capacity for limits is in use, and when to warn. It is pure.
//!
//! The leader has one entry with allowance requests in flight, and each node one request. Under load both are always
//! busy, and a slow disk only makes them larger. So being busy says nothing: the measure is the time that grows with
//! the number of callers. When that fills a cycle, nodes ask for less than they need, and requests wait until they get
//! 503 `no-allowance`.

use machine::Name;
use raft::{LimitBatches, LimitWork};
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    time::Duration,
};

/// The figure is the median of this many samples, so a burst of up to seven changes nothing.
const SAMPLES: usize = 15;
/// A warning begins at the first figure, and ends below the second. Waits grow steeply in the upper half.
const WARNING_FROM: f64 = 0.5;
const WARNING_UNTIL: f64 = 0.4;
/// The same for buckets. Standing shares alone take up to half of their room.
const BUCKETS_WARNING_FROM: f64 = 0.8;
const BUCKETS_WARNING_UNTIL: f64 = 0.7;
/// The least share of its time that a leader has for limits. Commits that leave less are the problem `node_slow`.
const USABLE_MIN: f64 = 0.25;
/// A node's smallest budget. Smaller batches leave no caller out, and their time is a fixed cost or a wait for a core.
const BATCH_ITEMS_MIN: u64 = 32;

/// Something that many different callers can use up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CapacityPart {
    /// The leader's time for the requests of all nodes.
    Leader,
    /// This node's time for its own requests.
    Node,
    /// This node's room for buckets.
    Buckets,
}

impl CapacityPart {
    pub(super) const ALL: [Self; 3] = [Self::Leader, Self::Node, Self::Buckets];

    /// The value of the label `part`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Node => "node",
            Self::Buckets => "buckets",
        }
    }
}

/// The use of one part during about a second.
#[derive(Clone, Debug, Default)]
pub(super) struct CapacitySample {
    /// 1 is all of it.
    pub(super) used: f64,
    /// The weight of each limit in that use.
    pub(super) by_limit: BTreeMap<Name, u64>,
}

impl CapacitySample {
    /// The time in which the leader applied entries and served its own gateway, as a share of the time that commits
    /// leave for that.
    pub(super) fn of_leader(work: &LimitWork, elapsed: Duration, lease: Duration) -> Self {
        // Nodes accept a round trip of four times an unavoidable delay, from a twentieth to half of a lease
        // (`session::pacing`), and size their requests for five eighths of that. A round trip spans up to two entries.
        let commit = work.committing.checked_div(work.entries.count).unwrap_or_default();
        let longest_entry = commit.saturating_mul(4).clamp(lease / 40, lease / 4) * 5 / 8;
        let usable = (1.0 - commit.div_duration_f64(longest_entry)).max(USABLE_MIN);
        let spent = work.applying.saturating_add(work.collecting).saturating_add(work.accepting);
        Self::of_batches(&work.entries, spent, elapsed.mul_f64(usable))
    }

    /// The time in which this node could send no request, although the leader might have been idle.
    pub(super) fn of_node(work: &LimitWork, elapsed: Duration) -> Self {
        Self::of_batches(&work.requests, work.collecting.saturating_add(work.resting.max(work.accepting)), elapsed)
    }

    /// `fullest` is the limit with the most buckets, and the percentage of its room that it uses.
    pub(super) fn of_buckets(fullest: Option<(&Name, usize)>) -> Self {
        let Some((limit, percent)) = fullest else { return Self::default() };
        let used = f64::from(u8::try_from(percent).unwrap_or(u8::MAX)) / 100.0;
        Self { used, by_limit: BTreeMap::from([(limit.clone(), 1)]) }
    }

    /// Time that is spent on small batches counts only in proportion to their size: more callers would share it.
    #[expect(clippy::cast_precision_loss, reason = "counts of a second")]
    fn of_batches(batches: &LimitBatches, spent: Duration, available: Duration) -> Self {
        if batches.count == 0 || available.is_zero() {
            return Self::default();
        }
        let items = batches.items.values().sum::<u64>() as f64 / f64::from(batches.count);
        let used = spent.div_duration_f64(available).min(1.0) * (items / BATCH_ITEMS_MIN as f64).min(1.0);
        Self { used, by_limit: batches.items.clone() }
    }
}

/// The latest samples of one part.
#[derive(Debug)]
pub(super) struct CapacityWindow {
    pub(super) part: CapacityPart,
    samples: VecDeque<CapacitySample>,
}

/// A part that is nearly used up. Its text is the message of the health problem.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CapacityWarning {
    part: CapacityPart,
    used: f64,
    /// The limit that causes most of the use.
    pub(super) limit: Name,
}

impl CapacityWindow {
    pub(super) fn new(part: CapacityPart) -> Self {
        Self { part, samples: vec![CapacitySample::default(); SAMPLES].into() }
    }

    pub(super) fn add(&mut self, sample: CapacitySample) {
        self.samples.pop_front();
        self.samples.push_back(sample);
    }

    /// The share in use, from 0 to 1.
    pub(super) fn used(&self) -> f64 {
        let mut all: Vec<f64> = self.samples.iter().map(|sample| sample.used).collect();
        all.sort_by(f64::total_cmp);
        all.get(SAMPLES / 2).map_or(0.0, |used| used.min(1.0))
    }

    /// `named` is the limit of the warning that the previous sample left.
    pub(super) fn warning(&self, named: Option<&Name>) -> Option<CapacityWarning> {
        let threshold = match (self.part, named.is_some()) {
            (CapacityPart::Buckets, false) => BUCKETS_WARNING_FROM,
            (CapacityPart::Buckets, true) => BUCKETS_WARNING_UNTIL,
            (_, false) => WARNING_FROM,
            (_, true) => WARNING_UNTIL,
        };
        let used = Some(self.used()).filter(|used| *used >= threshold)?;
        let mut sums: BTreeMap<&Name, u64> = BTreeMap::new();
        for (limit, weight) in self.samples.iter().flat_map(|sample| &sample.by_limit) {
            let sum = sums.entry(limit).or_default();
            *sum = sum.saturating_add(*weight);
        }
        // The limits of one route have about the same load, and each change of name would be a new alert.
        let lead = |limit: &Name, sum: u64| if named == Some(limit) { sum / 4 } else { 0 };
        let (limit, _) = sums.into_iter().max_by_key(|(limit, sum)| sum.saturating_add(lead(limit, *sum)))?;
        Some(CapacityWarning { part: self.part, used, limit: limit.clone() })
    }
}

impl fmt::Display for CapacityWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.part {
            CapacityPart::Leader => "the leader's capacity for limits",
            CapacityPart::Node => "the node's capacity to ask for tokens",
            CapacityPart::Buckets => "the node's room for buckets",
        };
        write!(f, "{:.0} % of {what} is in use, mostly by the limit {}", self.used * 100.0, self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const LEASE: Duration = Duration::from_secs(2);

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    /// A leader's second in which an entry is always in flight. An item takes 100 µs, and the limit `crowd` has most.
    fn busy_second(items: u32, commit_ms: u32) -> CapacitySample {
        let (applying, commit) = (Duration::from_micros(100) * items, Duration::from_millis(1) * commit_ms);
        let count = ((1_000 - items / 10) / commit_ms).max(1);
        let items = BTreeMap::from([(name("crowd"), u64::from(items) - 10), (name("quiet"), 10)]);
        let entries = LimitBatches { count, items };
        let work = LimitWork { entries, applying, committing: commit * count, ..LimitWork::default() };
        CapacitySample::of_leader(&work, SECOND, LEASE)
    }

    fn after(part: CapacityPart, seconds: usize, sample: &CapacitySample) -> CapacityWindow {
        let mut window = CapacityWindow::new(part);
        (0..seconds).for_each(|_| window.add(sample.clone()));
        window
    }

    #[test]
    fn a_lasting_crowd_is_named_and_a_burst_is_not() {
        let crowd = busy_second(7_200, 5);
        assert_eq!(after(CapacityPart::Leader, 7, &crowd).warning(None), None);
        let warning = after(CapacityPart::Leader, 8, &crowd).warning(None).unwrap();
        assert_eq!(
            warning.to_string(),
            "86 % of the leader's capacity for limits is in use, mostly by the limit crowd"
        );
    }

    #[test]
    fn the_named_limit_stays_until_another_has_clearly_more() {
        let named = |quota_items| {
            let by_limit = BTreeMap::from([(name("rate"), 100), (name("quota"), quota_items)]);
            let window = after(CapacityPart::Leader, SAMPLES, &CapacitySample { used: 0.9, by_limit });
            window.warning(Some(&name("rate"))).unwrap().limit
        };
        assert_eq!([named(110), named(130)], [name("rate"), name("quota")]);
    }

    #[test]
    fn an_idle_node_uses_nothing() {
        for elapsed in [Duration::ZERO, SECOND] {
            let work = LimitWork::default();
            let samples = [CapacitySample::of_leader(&work, elapsed, LEASE), CapacitySample::of_node(&work, elapsed)];
            assert!(samples.iter().all(|sample| sample.used.abs() < f64::EPSILON), "{samples:?}");
        }
    }

    #[test]
    fn a_slow_disk_that_is_always_busy_only_lowers_the_capacity() {
        let used = |items, commit_ms| after(CapacityPart::Leader, SAMPLES, &busy_second(items, commit_ms)).used();
        assert!(used(1_000, 150) < 0.2);
        assert!(used(4_000, 4) < WARNING_FROM && used(4_000, 150) > WARNING_FROM);
        assert!(used(100, 3_000) < 0.15, "a disk that is beyond the room is the problem `node_slow`");
    }

    #[test]
    fn a_starved_machine_with_few_callers_raises_nothing() {
        let few = LimitBatches { count: 20, items: BTreeMap::from([(name("busy"), 200)]) };
        let (entries, requests) = (few.clone(), few);
        let work = LimitWork { entries, requests, applying: SECOND, resting: SECOND * 3, ..LimitWork::default() };
        for sample in [CapacitySample::of_leader(&work, SECOND, LEASE), CapacitySample::of_node(&work, SECOND)] {
            assert_eq!(after(CapacityPart::Leader, SAMPLES, &sample).warning(Some(&name("busy"))), None);
        }
    }

    #[test]
    fn a_node_that_rests_between_large_requests_warns_for_itself() {
        let requests = LimitBatches { count: 10, items: BTreeMap::from([(name("crowd"), 9_000)]) };
        let (collecting, resting) = (SECOND * 15 / 100, SECOND * 60 / 100);
        let work = LimitWork { requests, collecting, resting, accepting: SECOND / 10, ..LimitWork::default() };
        let warning = after(CapacityPart::Node, SAMPLES, &CapacitySample::of_node(&work, SECOND)).warning(None);
        assert!(warning.unwrap().to_string().starts_with("75 % of the node's capacity to ask"));
    }

    #[test]
    fn a_warning_ends_lower_than_it_begins() {
        let limit = name("crowd");
        let warns = |percent, has_warned: bool| {
            let sample = CapacitySample::of_buckets(Some((&limit, percent)));
            after(CapacityPart::Buckets, SAMPLES, &sample).warning(has_warned.then_some(&limit)).is_some()
        };
        assert_eq!([warns(75, false), warns(80, false), warns(75, true), warns(69, true)], [false, true, true, false]);
    }
}
