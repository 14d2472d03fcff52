//! How well the leader serves this node: whether its grants arrive in time, and how long a round trip to it takes. This
//! is the one measure by which voters replace a leader. A plain value: time is passed in.

use crate::timing::{Timing, micros};
use std::time::Duration;
use storage::log::RecentDurations;

/// How well a node is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceLevel {
    /// Its grants have run out, or its round trip has left no room for half a lease.
    Failing,
    /// One of those is about to happen.
    Strained,
    Good,
}

/// The grants and round trips of this node's sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseService {
    /// When the newest grant expires. Unlike the lease, this does not wait for the node's own workers, which another
    /// leader would not speed up.
    granted_until_us: u64,
    round_trips: RecentDurations,
    /// Since when the leader is too far away.
    far_since_us: Option<u64>,
}

impl LeaseService {
    pub(crate) fn granted(&mut self, until_us: u64) {
        self.granted_until_us = self.granted_until_us.max(until_us);
    }

    /// Records the time that a report and its reply were in transit.
    pub(crate) fn measured(&mut self, round_trip: Duration, timing: &Timing, now_us: u64) {
        self.round_trips.record(round_trip);
        let is_far = self.round_trip().is_some_and(|round_trip| timing.is_too_far(round_trip));
        self.far_since_us = is_far.then(|| self.far_since_us.unwrap_or(now_us));
    }

    /// Forgets the round trips, which were those to another leader.
    pub(crate) fn forget_leader(&mut self) {
        *self = Self { granted_until_us: self.granted_until_us, ..Self::default() };
    }

    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.median()
    }

    pub(crate) fn level(&self, timing: &Timing, now_us: u64) -> ServiceLevel {
        let (lease_us, left_us) = (micros(timing.lease), self.granted_until_us.saturating_sub(now_us));
        let far_us = self.far_since_us.map(|since_us| now_us.saturating_sub(since_us));
        if left_us == 0 || far_us.is_some_and(|far_us| far_us >= lease_us / 2) {
            ServiceLevel::Failing
        } else if left_us < lease_us / 4 || far_us.is_some() {
            ServiceLevel::Strained
        } else {
            ServiceLevel::Good
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ServiceLevel::{Failing, Good, Strained};

    const MS: u64 = 1_000;

    #[test]
    fn service_fails_when_the_last_grant_expires() {
        let (mut service, timing) = (LeaseService::default(), Timing::default());
        assert_eq!(service.level(&timing, 1), Failing);
        service.granted(2_000 * MS);
        assert_eq!([1_500, 1_501, 2_000].map(|ms| service.level(&timing, ms * MS)), [Good, Strained, Failing]);
    }

    #[test]
    fn only_a_lasting_delay_beyond_the_room_is_a_failure() {
        let (mut service, timing) = (LeaseService::default(), Timing::default());
        service.granted(u64::MAX);
        let mut now_us = 0;
        let mut measure = |ms| {
            now_us += 500 * MS;
            service.measured(Duration::from_millis(ms), &timing, now_us);
            service.level(&timing, now_us)
        };
        assert_eq!([250, 260, 270, 1_900, 1_900, 250, 250, 250].map(&mut measure), [Good; 8]);
        assert_eq!([300; 5].map(&mut measure), [Good, Good, Strained, Strained, Failing]);
        service.forget_leader();
        assert_eq!((service.level(&timing, now_us), service.round_trip()), (Good, None));
    }
}
