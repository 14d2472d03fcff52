//! Tracks, to the minute, when each key secret was last presented to this node. An operator uses this to decide whether
//! the old secret of a rotation can expire.
//!
//! A request reads one cache line of a table that all workers share, and writes to it at most once a minute. The table
//! does not grow with the number of keys: each secret maps to three cells in its line, which other secrets may share,
//! and its last use is the *oldest* of the three. So collisions can make the reported time too recent, but never too
//! old.

use access::CredentialRef;
use machine::key::SecretHash;
use parking_lot::Mutex;
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

const MINUTE_US: u64 = 60 * 1_000_000;
/// Cells per line, which together fill one CPU cache line.
const PLACES: usize = 16;
/// Lines that are allocated together when a secret first needs one of them: 64 KiB.
const LINES: usize = 1024;
/// Fully allocated, the table takes 8 MiB. With 100,000 keys in use, 1 in 100 unused keys appears to be in use.
const PARTS: usize = 128;

/// A node's table of last uses.
pub(crate) struct KeyUses {
    parts: Vec<OnceLock<Box<[LastUseMinutes]>>>,
    since_us: u64,
}

/// Uses that a worker collects before it records them.
const BATCH: usize = 32;

/// One worker's latest uses. A line of the table is rarely in a CPU cache, and the misses of a batch overlap.
#[derive(Default)]
pub(crate) struct RecentKeyUses(Mutex<Vec<(SecretHash, u64)>>);

/// Boot clock minutes, counted from 1. 0 means never.
#[repr(align(64))]
#[derive(Default)]
struct LastUseMinutes([AtomicU32; PLACES]);

/// A node's report on the last use of some secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUseReport {
    /// How long the node has been tracking uses.
    pub known: Duration,
    /// For each secret, a lower bound on the time since it was last presented, or `None` if it was not presented.
    pub used: Vec<Option<Duration>>,
}

impl RecentKeyUses {
    /// Like [`KeyUses::note`], but the use reaches `table` only with a full batch or on [`Self::flush`].
    pub(crate) fn note(&self, table: &KeyUses, secret: &SecretHash, now_us: u64) {
        let mut uses = self.0.lock();
        uses.push((*secret, now_us));
        if uses.len() >= BATCH {
            drop(uses);
            self.flush(table);
        }
    }

    /// Records the collected uses in `table`. Must precede every report.
    pub(crate) fn flush(&self, table: &KeyUses) {
        self.0.lock().drain(..).for_each(|(secret, used_us)| table.note(&secret, used_us));
    }
}

impl KeyUses {
    pub(crate) fn new(now_us: u64) -> Self {
        Self { parts: (0..PARTS).map(|_| OnceLock::new()).collect(), since_us: now_us }
    }

    /// Records that a valid secret was presented.
    pub(crate) fn note(&self, secret: &SecretHash, now_us: u64) {
        let minute = minute(now_us);
        for place in self.places(secret, true).into_iter().flatten() {
            // Read first: a line that is not written to stays in the cache of every CPU.
            if place.load(Ordering::Relaxed) < minute {
                place.fetch_max(minute, Ordering::Relaxed);
            }
        }
    }

    /// Records a use of the key, if any, in the credential of a request in flight.
    pub(crate) fn note_all(&self, credential: &CredentialRef, now_us: u64) {
        for (_, shown) in credential.keys() {
            self.note(&shown.hash, now_us);
        }
    }

    pub(crate) fn report(&self, secrets: &[SecretHash], now_us: u64) -> KeyUseReport {
        let used = secrets.iter().map(|secret| {
            let places = self.places(secret, false).into_iter().flatten();
            let minute = places.map(|place| place.load(Ordering::Relaxed)).min().filter(|minute| *minute > 0)?;
            // Measured from the end of that minute.
            Some(Duration::from_micros(now_us.saturating_sub(u64::from(minute) * MINUTE_US)))
        });
        KeyUseReport { known: Duration::from_micros(now_us.saturating_sub(self.since_us)), used: used.collect() }
    }

    /// The three cells of a secret, chosen by its hash, which is effectively random. They are `None` if their part of
    /// the table is not allocated, unless `wanted` asks to allocate it.
    fn places(&self, secret: &SecretHash, wanted: bool) -> [Option<&AtomicU32>; 3] {
        let [a, b, c, d, e, f, ..] = secret.0;
        let part = self.parts.get(usize::from(a) % PARTS);
        let lines = part.and_then(|part| match wanted {
            true => Some(part.get_or_init(|| (0..LINES).map(|_| LastUseMinutes::default()).collect())),
            false => part.get(),
        });
        let line = lines.and_then(|lines| lines.get((usize::from(b) << 8 | usize::from(c)) % LINES));
        [d, e, f].map(|place| line?.0.get(usize::from(place) % PLACES))
    }
}

fn minute(now_us: u64) -> u32 {
    u32::try_from(now_us / MINUTE_US + 1).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pseudo-random hash that is the same in each run.
    fn secret(number: u64) -> SecretHash {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &number.to_be_bytes());
        SecretHash(digest.as_ref().try_into().unwrap())
    }

    #[test]
    fn the_last_use_is_known_to_the_minute_and_never_too_early() {
        let begin = 1_000 * MINUTE_US + 17;
        let uses = KeyUses::new(begin);
        let report = |now_us| uses.report(&[secret(1), secret(2)], now_us);
        assert_eq!(report(begin).used, [None, None]);
        uses.note(&secret(1), begin + MINUTE_US);
        uses.note(&secret(1), begin);
        let after = report(begin + 10 * MINUTE_US);
        assert_eq!(after.known, Duration::from_secs(600));
        let age = after.used[0].unwrap();
        assert!(age <= Duration::from_secs(540) && age > Duration::from_secs(480), "{age:?}");
        assert_eq!(after.used[1], None);
        assert_eq!(report(begin + MINUTE_US).used[0], Some(Duration::ZERO), "the minute is not over");
    }

    #[test]
    fn few_unused_secrets_are_reported_as_used() {
        let uses = KeyUses::new(0);
        (0..100_000).for_each(|number| uses.note(&secret(number), MINUTE_US));
        let all: Vec<SecretHash> = (0..110_000).map(secret).collect();
        let used = uses.report(&all, 2 * MINUTE_US).used;
        assert!(used[..100_000].iter().all(Option::is_some));
        let wrong = used[100_000..].iter().flatten().count();
        assert!(wrong < 150, "{wrong} of 10000");
    }
}
