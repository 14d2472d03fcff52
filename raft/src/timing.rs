//! All durations and sizes that consensus uses, in two profiles. Heartbeat, election and session timings depend on each
//! other, so they are set together.

use crate::start::StartError;
use ::session::local_tokens::RefreshSettings;
use machine::bucket::Terms;
use std::time::Duration;

/// The kind of network between the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// One site: round trips of a few milliseconds.
    #[default]
    Lan,
    /// Several sites: round trips up to some 200 milliseconds.
    Wan,
}

/// The intervals and timeouts of consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Interval between a leader's heartbeats. One is skipped for a follower that acknowledged another message within
    /// this time, so a follower can hear nothing for a little more than two intervals.
    pub heartbeat: Duration,
    /// Minimum election timeout: the silence after which a voter starts an election.
    pub election_min: Duration,
    /// Maximum election timeout.
    pub election_max: Duration,
    /// Maximum interval between a node's reports to the leader.
    pub report: Duration,
    /// Duration of a lease, and therefore how long a partitioned node can delay a write. It must outlast a change of
    /// leader, see [`Timing::check`].
    pub lease: Duration,
    /// A member that has not reported to the leader for longer than this is unreachable.
    pub silence: Duration,
    /// How long a proposal may take to commit, forwarding and retries included.
    pub propose: Duration,
    /// How long a read may take, forwarding and retries included.
    pub read: Duration,
    /// How long dialing a peer may take.
    pub dial: Duration,
}

impl Timing {
    /// The durations of a profile.
    #[must_use]
    pub const fn of(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(600),
                report: Duration::from_millis(200),
                lease: Duration::from_millis(2000),
                silence: Duration::from_secs(2),
                propose: Duration::from_secs(10),
                read: Duration::from_secs(5),
                dial: Duration::from_secs(2),
            },
            Profile::Wan => Self {
                heartbeat: Duration::from_millis(400),
                election_min: Duration::from_millis(1500),
                election_max: Duration::from_millis(3000),
                report: Duration::from_millis(500),
                lease: Duration::from_millis(9500),
                silence: Duration::from_secs(4),
                propose: Duration::from_secs(20),
                read: Duration::from_secs(10),
                dial: Duration::from_secs(5),
            },
        }
    }

    /// Checks that an ordinary change of leader isolates no node: a lease that was renewed as late as possible must
    /// outlast three elections.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let needed = self.report + self.election_max * 3;
        if self.lease < needed {
            return Err(StartError::Settings(format!(
                "the timing profile: a lease of {:?} does not outlast a report and three elections, {needed:?}",
                self.lease
            )));
        }
        Ok(())
    }

    /// The delays that a majority may have.
    ///
    /// A renewal takes up to three round trips, and a lease must outlast two renewals. An allowance takes three round
    /// trips and four syncs. These bounds leave a quarter of the lease for both.
    #[must_use]
    pub fn room(&self) -> Room {
        Room { round_trip: self.lease / 8, sync: self.lease * 3 / 16 }
    }

    /// Whether a round trip that was measured is beyond the room. The margin keeps leadership from moving between
    /// voters whose delays are all at its edge.
    pub(crate) fn is_too_far(&self, round_trip: Duration) -> bool {
        round_trip > self.room().round_trip * 11 / 10
    }

    /// The same for a sync.
    pub(crate) fn is_too_slow(&self, sync: Duration) -> bool {
        sync > self.room().sync * 11 / 10
    }

    /// Minimum interval between the quorum rounds that renew leases, while the log stands still.
    pub(crate) fn round_gap(&self) -> Duration {
        self.report / 40
    }

    pub(crate) fn lease_us(&self) -> u64 {
        micros(self.lease)
    }

    /// The terms of allowances. They last as long as a lease, so a partitioned node holds neither for longer than the
    /// other.
    pub(crate) fn terms(&self) -> Terms {
        // Cluster time is already slowed by the assumed drift, so the margin only has to cover rounding.
        Terms { ttl_us: self.lease_us(), margin_us: 1_000 }
    }

    /// The settings for requesting allowances.
    pub(crate) fn pace(&self) -> RefreshSettings {
        let lease_us = self.lease_us();
        RefreshSettings {
            cycle_us: 5_000,
            renew_us: 1_000_000.min(lease_us / 2),
            // Covers the election and then opening a session with the new leader.
            election_us: micros(self.election_max * 3 / 2),
            // Return an idle allowance before it expires: for a rate, tokens left at expiry count as spent.
            idle_us: lease_us / 4 * 3,
            // An allowance granted later than this would already have expired.
            patience_us: lease_us,
            return_us: lease_us / 10,
            share_idle_us: 300_000_000,
        }
    }
}

/// The longest round trip and the longest sync with which a majority serves. They share the room: half of one leaves
/// half of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// The longest round trip, if syncs take no time.
    pub round_trip: Duration,
    /// The longest sync, if round trips take no time.
    pub sync: Duration,
}

/// How long a node's link and disk take, as far as that is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// The round trip to the leader.
    pub round_trip: Option<Duration>,
    /// A sync of the log.
    pub sync: Option<Duration>,
}

impl Delays {
    pub(crate) fn from_micros(round_trip_us: Option<u64>, sync_us: Option<u64>) -> Self {
        Self { round_trip: round_trip_us.map(Duration::from_micros), sync: sync_us.map(Duration::from_micros) }
    }

    /// The round trip in microseconds.
    #[must_use]
    pub fn round_trip_us(self) -> Option<u64> {
        self.round_trip.map(micros)
    }

    /// The sync in microseconds.
    #[must_use]
    pub fn sync_us(self) -> Option<u64> {
        self.sync.map(micros)
    }
}

impl Room {
    /// How much of the room these delays take.
    #[must_use]
    pub fn percent_used(self, delays: Delays) -> u64 {
        let part = |delay: Option<Duration>, most| delay.map_or(0, micros).saturating_mul(100) / micros(most).max(1);
        part(delays.round_trip, self.round_trip).saturating_add(part(delays.sync, self.sync))
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl Default for Timing {
    fn default() -> Self {
        Self::of(Profile::Lan)
    }
}

/// Settings for when the state is written to disk and when the log is purged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// A checkpoint is written after this many bytes have been appended to the log.
    pub checkpoint_bytes: u64,
    /// A checkpoint is written this long after the last one, if anything has changed. After a large one,
    /// this and `checkpoint_bytes` are multiplied.
    pub checkpoint_every: Duration,
    /// A snapshot file is written after this many bytes have been appended to the log, or after the size of the last
    /// snapshot if that is larger. This avoids rewriting a large state for a small change.
    pub snapshot_bytes: u64,
    /// A snapshot file is written after this many applied entries, whatever their size. Bounds the replay at startup.
    pub snapshot_entries: u64,
    /// This many entries before the last snapshot stay in the log, so that a node that was briefly offline can catch up
    /// from the log.
    pub keep_entries: u64,
    /// The state is retained every this many entries, so that its digest can be queried; 0 for never.
    pub digest_entries: u64,
    /// The low watermark: only small writes are accepted while free disk space is below it.
    pub disk_low_bytes: u64,
}

impl Default for Maintenance {
    fn default() -> Self {
        Self {
            checkpoint_bytes: 8 * 1024 * 1024,
            checkpoint_every: Duration::from_secs(30),
            snapshot_bytes: 64 * 1024 * 1024,
            snapshot_entries: 200_000,
            keep_entries: 2_000,
            digest_entries: 0,
            disk_low_bytes: 128 * 1024 * 1024,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_outlast_elections() {
        for profile in [Profile::Lan, Profile::Wan] {
            Timing::of(profile).check().unwrap();
        }
        let short = Timing { lease: Duration::from_secs(1), ..Timing::default() };
        assert!(matches!(short.check(), Err(StartError::Settings(_))));
    }
}
