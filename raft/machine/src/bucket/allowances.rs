//! The allowances of one bucket. A sorted list saves memory: each bucket has few, and there are millions of buckets.

use super::{Allowance, AllowanceId};
use serde::{Deserialize, Serialize};

/// Allowances, sorted by id. Spare capacity would take more memory than the rest of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowanceList(Box<[(AllowanceId, Allowance)]>);

impl AllowanceList {
    /// The number of allowances.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The allowance with this id.
    #[must_use]
    pub fn get(&self, id: AllowanceId) -> Option<&Allowance> {
        self.0.get(self.place(id).ok()?).map(|(_, allowance)| allowance)
    }

    /// Whether an allowance has this id.
    #[must_use]
    pub fn contains_key(&self, id: &AllowanceId) -> bool {
        self.place(*id).is_ok()
    }

    /// All allowances with their ids, in order.
    pub fn iter(&self) -> impl Iterator<Item = (AllowanceId, &Allowance)> {
        self.0.iter().map(|(id, allowance)| (*id, allowance))
    }

    /// All allowances.
    pub fn values(&self) -> impl Iterator<Item = &Allowance> {
        self.0.iter().map(|(_, allowance)| allowance)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Allowance> {
        self.0.iter_mut().map(|(_, allowance)| allowance)
    }

    pub(super) fn get_mut(&mut self, id: AllowanceId) -> Option<&mut Allowance> {
        let place = self.place(id).ok()?;
        self.0.get_mut(place).map(|(_, allowance)| allowance)
    }

    pub(super) fn insert(&mut self, id: AllowanceId, allowance: Allowance) {
        match self.place(id) {
            Ok(place) => {
                if let Some(there) = self.0.get_mut(place) {
                    there.1 = allowance;
                }
            }
            Err(place) => self.edit(|list| {
                list.reserve_exact(1);
                list.insert(place, (id, allowance));
            }),
        }
    }

    pub(super) fn remove(&mut self, id: AllowanceId) {
        if let Ok(place) = self.place(id) {
            self.edit(|list| list.remove(place));
        }
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&Allowance) -> bool) {
        self.edit(|list| list.retain(|(_, allowance)| keeps(allowance)));
    }

    /// Drops the oldest expired allowances until at most `most` expired ones remain.
    pub(super) fn forget_expired(&mut self, most: usize) {
        let expired = self.values().filter(|allowance| allowance.expired).count();
        let mut too_many = expired.saturating_sub(most);
        self.retain(|allowance| {
            let forget = allowance.expired && too_many > 0;
            too_many -= usize::from(forget);
            !forget
        });
    }

    /// Whether the ids are sorted, unique, and all below `next`.
    pub(super) fn are_in_order(&self, next: AllowanceId) -> bool {
        self.0.is_sorted_by(|(one, _), (other, _)| one < other) && self.0.last().is_none_or(|(last, _)| *last < next)
    }

    /// Allocates only if the length changes.
    fn edit<T>(&mut self, change: impl FnOnce(&mut Vec<(AllowanceId, Allowance)>) -> T) {
        let mut list = std::mem::take(&mut self.0).into_vec();
        change(&mut list);
        self.0 = list.into();
    }

    fn place(&self, id: AllowanceId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |(number, _)| *number)
    }
}
