//! When a node sends its next periodic report. All nodes aim at the same instants of the cluster's clock, so the leader
//! wakes once for many reports, and one quorum round renews their leases. A plain value: time is passed in.

use std::time::Duration;
use tokio::time::Instant;

/// The distance between the common instants, in percent of the report interval. Below 100, so that a node that has
/// fallen behind them catches up without ever exceeding the interval.
const PERIOD_PERCENT: u32 = 96;

/// The earliest next report, in percent of the report interval. The leader renews a lease only after half an interval.
const EARLIEST_PERCENT: u32 = 60;

/// The report schedule of one session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportSchedule {
    interval: Duration,
    sent: Instant,
    next: Instant,
}

impl ReportSchedule {
    /// A schedule whose first report is sent now.
    pub(crate) const fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, sent: now, next: now }
    }

    /// When the next periodic report is due.
    pub(crate) const fn next(&self) -> Instant {
        self.next
    }

    /// Records that a report is sent, periodic or not.
    pub(crate) const fn sent(&mut self, now: Instant) {
        self.sent = now;
    }

    /// Records the reply to the last report, with the cluster's time in it.
    pub(crate) fn answered(&mut self, now: Instant, tick_us: u64, has_renewed: bool) {
        // An early report that renewed nothing must not postpone the renewal.
        if self.sent < self.next && !has_renewed {
            return;
        }
        let period = self.interval * PERIOD_PERCENT / 100;
        // The cluster's clock is slowed by the assumed drift.
        let elapsed_us = u128::from(tick_us) * 100 / u128::from(100 - ::session::DRIFT_PERCENT);
        let phase_us = elapsed_us.checked_rem(period.as_micros()).and_then(|us| u64::try_from(us).ok()).unwrap_or(0);
        let mut common = now + period.saturating_sub(Duration::from_micros(phase_us));
        if common < self.sent + self.interval * EARLIEST_PERCENT / 100 {
            common += period;
        }
        self.next = common.min(self.sent + self.interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(200);

    fn tick_us(since: Duration) -> u64 {
        u64::try_from(since.as_micros()).unwrap() * 99 / 100
    }

    #[test]
    fn nodes_converge_on_the_same_instants_and_never_exceed_the_interval() {
        let start = Instant::now();
        for offset_ms in 0..200 {
            let mut schedule = ReportSchedule::new(INTERVAL, start + Duration::from_millis(offset_ms));
            for _ in 0..30 {
                // Timers fire late, and replies take time.
                let sent = schedule.next() + Duration::from_millis(1);
                let now = sent + Duration::from_millis(offset_ms % 7);
                schedule.sent(sent);
                schedule.answered(now, tick_us(now - start), true);
                assert!((sent + INTERVAL / 2..=sent + INTERVAL).contains(&schedule.next()), "{offset_ms}");
            }
            assert_eq!((schedule.next() - start).as_millis() % 192, 0, "{offset_ms}");
        }
    }

    #[test]
    fn an_early_report_postpones_the_next_one_only_if_it_renews_the_lease() {
        let start = Instant::now();
        let mut schedule = ReportSchedule::new(INTERVAL, start);
        schedule.answered(start, 0, false);
        let (due, early) = (schedule.next(), start + INTERVAL / 2);
        assert!(due > early, "a node without a lease keeps its pace");
        schedule.sent(early);
        schedule.answered(early, tick_us(early - start), false);
        assert_eq!(schedule.next(), due);
        schedule.answered(early, tick_us(early - start), true);
        assert_eq!(schedule.next(), early + INTERVAL);
    }
}
