//! How much a bucket may admit in an interval, across all edits of its limit: the tokens it may hold at the start, the
//! refill during the interval, and an extra burst for each edit in the interval.

use crate::history::Limit;

/// How much a bucket of a limit may admit.
#[derive(Clone, Debug)]
pub(super) struct Allowed {
    /// The window length of a quota; `None` for a rate.
    pub window_us: Option<u64>,
    burst: Steps,
    income: Steps,
    given_until: Steps,
    given_before: Steps,
}

/// A piecewise linear function of time, as (start, value at the start, slope per microsecond).
#[derive(Clone, Debug, Default)]
struct Steps(Vec<(u64, f64, f64)>);

/// One version of the limit that was, or may have been, in force.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    /// The first instant at which it may be in force.
    from_us: u64,
    /// The first instant at which it is definitely in force; `u64::MAX` if the edit's outcome is unknown.
    sure_us: u64,
    /// The first instant at which it is definitely no longer in force.
    until_us: u64,
    /// The first instant at which all allowances granted under it have expired.
    settled_us: u64,
    burst: f64,
    rate: f64,
}

impl Allowed {
    /// Builds the bound from a limit's edits, each with its event time. `None` if the edits change the limit's kind,
    /// window or `per`.
    pub(super) fn of(edits: &[(u64, &Limit)], lease_us: u64) -> Option<Self> {
        let (_, first) = edits.first()?;
        let window_us = first.rule.window_us();
        if edits.iter().any(|(_, edit)| edit.per != first.per || edit.rule.window_us() != window_us) {
            return None;
        }
        let epochs = epochs(edits, lease_us);
        let given = epochs.get(1..).unwrap_or_default();
        let of_those_at = |at_us: u64, span: fn(&Epoch) -> (u64, u64), of: fn(&Epoch) -> f64| {
            let there = epochs.iter().filter(|epoch| (span(epoch).0..span(epoch).1).contains(&at_us));
            there.map(of).fold(0.0, f64::max)
        };
        let burst_at = |at_us| of_those_at(at_us, |epoch| (epoch.from_us, epoch.settled_us), |epoch| epoch.burst);
        let rate_at = |at_us| of_those_at(at_us, |epoch| (epoch.from_us, epoch.until_us), |epoch| epoch.rate);
        let given_at = |at_us, mark: fn(&Epoch) -> u64| {
            given.iter().filter(|epoch| mark(epoch) <= at_us).map(|epoch| epoch.burst).sum::<f64>()
        };
        let mut income = Steps::default();
        for at_us in marks(&epochs) {
            income.0.push((at_us, income.at(at_us), rate_at(at_us)));
        }
        let level = |of: &dyn Fn(u64) -> f64| Steps(marks(&epochs).into_iter().map(|at| (at, of(at), 0.0)).collect());
        Some(Self {
            window_us,
            burst: level(&burst_at),
            income,
            given_until: level(&|at_us| given_at(at_us, |epoch| epoch.from_us)),
            given_before: level(&|at_us| given_at(at_us, |epoch| epoch.sure_us.saturating_add(1))),
        })
    }

    /// The most tokens that the bucket may hold at an instant.
    pub(super) fn burst_at(&self, at_us: u64) -> f64 {
        self.burst.at(at_us)
    }

    /// The tokens that edits may have granted up to an instant, at one full burst each. Subtract [`Self::given_before`]
    /// at an interval's start to get the tokens granted within the interval.
    pub(super) fn given_until(&self, at_us: u64) -> f64 {
        self.given_until.at(at_us)
    }

    /// The tokens granted by edits that definitely took effect before an instant.
    pub(super) fn given_before(&self, at_us: u64) -> f64 {
        self.given_before.at(at_us)
    }

    /// The cumulative refill up to an instant; the difference of two values is the refill between them. While two rules
    /// may be in force, the higher rate counts.
    pub(super) fn income(&self, at_us: u64) -> f64 {
        self.income.at(at_us)
    }
}

impl Steps {
    fn at(&self, at_us: u64) -> f64 {
        let count = self.0.partition_point(|(from_us, ..)| *from_us <= at_us);
        let step = count.checked_sub(1).and_then(|last| self.0.get(last));
        step.map_or(0.0, |(from_us, value, slope)| value + slope * at_us.saturating_sub(*from_us) as f64)
    }
}

/// The limit's versions, sorted by the start of their edits. The first one applies from time 0.
fn epochs(edits: &[(u64, &Limit)], lease_us: u64) -> Vec<Epoch> {
    let mut edits = edits.to_vec();
    edits.sort_by_key(|(at_us, edit)| (edit.began_us, *at_us));
    let settle_us = lease_us.saturating_add(lease_us / 50).saturating_add(100_000);
    let epoch_of = |(place, (at_us, edit)): (usize, &(u64, &Limit))| {
        // A version ends with the first edit that definitely followed it. An edit with an unknown outcome may take
        // effect at any time.
        let later = edits.get(place + 1..).unwrap_or_default().iter();
        let surely_later = later.filter(|(_, later)| later.known && edit.known && later.began_us >= *at_us);
        let until_us = surely_later.map(|(at_us, _)| *at_us).min().unwrap_or(u64::MAX);
        Epoch {
            from_us: if place == 0 { 0 } else { edit.began_us },
            sure_us: if edit.known { *at_us } else { u64::MAX },
            until_us,
            settled_us: until_us.saturating_add(settle_us),
            burst: edit.rule.burst() as f64,
            rate: edit.rule.rate(),
        }
    };
    edits.iter().enumerate().map(epoch_of).collect()
}

/// Every instant at which something changes.
fn marks(epochs: &[Epoch]) -> Vec<u64> {
    let of = |epoch: &Epoch| [epoch.from_us, epoch.sure_us.saturating_add(1), epoch.until_us, epoch.settled_us];
    let mut marks: Vec<u64> = epochs.iter().flat_map(of).filter(|mark| *mark < u64::MAX).collect();
    marks.sort_unstable();
    marks.dedup();
    marks
}
