//! The day on which each key was last used. Kept with [`crate::Feature::LastUse`].
//!
//! A node reports a key once a day at most, so this costs the log little. It is no part of the registry, because the
//! data plane never reads it.

use crate::{
    Feature,
    cap::{KEYS_PER_USE_REPORT_MAX, SWEEP_PER_ENTRY_MAX},
    key::KeyId,
    outcome::{Field, ProposalRejection},
    record::{ChangeSink, Record, RecordKey, add_differences},
    state::State,
    time::Wall,
};
use imbl::OrdMap;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The last use of keys, in whole days since 1970 (UTC).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyUseDays {
    /// The day from which uses are recorded: that of the upgrade or the restore. `None` if all uses are.
    pub since: Option<u32>,
    /// The day of each key that was used. May include deleted keys that have not been swept yet.
    pub days: OrdMap<KeyId, u32>,
}

/// The day of an instant.
#[must_use]
pub fn day_of(at: Wall) -> u32 {
    u32::try_from(at.0 / DAY_MS).unwrap_or(u32::MAX)
}

impl KeyUseDays {
    pub(crate) fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> {
        let since = self.since.map(|day| (RecordKey::KeyUsesSince, Record::Day(day)));
        self.days.iter().map(record).chain(since)
    }

    pub(crate) fn changes_since(&self, earlier: &Self, each: ChangeSink<'_>) {
        add_differences(each, &earlier.days, &self.days, record);
        if earlier.since != self.since {
            each(RecordKey::KeyUsesSince, self.since.map(Record::Day));
        }
    }
}

fn record((id, day): (&KeyId, &u32)) -> (RecordKey, Record) {
    (RecordKey::KeyUse(*id), Record::Day(*day))
}

/// Records that each key was used on its day. A day never goes back, and never lies in the future.
pub(crate) fn report(state: &mut State, uses: &[(KeyId, u32)]) -> Result<(), ProposalRejection> {
    state.registry.require(Feature::LastUse)?;
    ProposalRejection::check_at_most(Field::ImportedKeys, uses.len(), KEYS_PER_USE_REPORT_MAX)?;
    let (today, keys, days) = (day_of(state.at.wall), &state.registry.keys, &mut state.key_uses.days);
    for (id, day) in uses.iter().filter(|(id, _)| keys.contains_key(id)) {
        let day = today.min(*day);
        if days.get(id).is_none_or(|known| *known < day) {
            days.insert(*id, day);
        }
    }
    // Ids are random, so the entries after a reported one are a fair sample of all. More are checked than were added.
    let Some((first, _)) = uses.first() else { return Ok(()) };
    let sample =
        days.range(*first..).chain(&*days).take(SWEEP_PER_ENTRY_MAX.saturating_add(uses.len().saturating_mul(2)));
    for id in sample.map(|(id, _)| *id).filter(|id| !keys.contains_key(id)).collect::<Vec<KeyId>>() {
        days.remove(&id);
    }
    Ok(())
}
