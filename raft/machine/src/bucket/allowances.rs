//! The allowances of one bucket. A sorted list saves memory: each bucket has few, and there are millions of buckets.

use super::{Allowance, AllowanceId, free_if_empty};
use serde::{Deserialize, Serialize};

/// Allowances, sorted by id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowanceList(Vec<(AllowanceId, Allowance)>);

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
        // Most buckets have one allowance at a time. Spare capacity would take more memory than the rest of the bucket.
        self.0.reserve_exact(1);
        match self.place(id) {
            Ok(place) => {
                if let Some(there) = self.0.get_mut(place) {
                    there.1 = allowance;
                }
            }
            Err(place) => self.0.insert(place, (id, allowance)),
        }
    }

    pub(super) fn remove(&mut self, id: AllowanceId) {
        if let Ok(place) = self.place(id) {
            self.0.remove(place);
            free_if_empty(&mut self.0);
        }
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Allowance) -> bool) {
        self.0.retain(|(_, allowance)| keeps(allowance));
        free_if_empty(&mut self.0);
    }

    /// Drops the oldest expired allowances until at most `most` expired ones remain.
    pub(super) fn forget_expired(&mut self, most: usize) {
        let expired = self.values().filter(|allowance| allowance.expired).count();
        let mut too_many = expired.saturating_sub(most);
        self.0.retain(|(_, allowance)| {
            let forget = allowance.expired && too_many > 0;
            too_many -= usize::from(forget);
            !forget
        });
    }

    /// Whether the ids are sorted, unique, and all below `next`.
    pub(super) fn are_in_order(&self, next: AllowanceId) -> bool {
        self.0.is_sorted_by(|(one, _), (other, _)| one < other) && self.0.last().is_none_or(|(last, _)| *last < next)
    }

    fn place(&self, id: AllowanceId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |(number, _)| *number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Tick;

    #[test]
    fn a_list_holds_no_memory_after_its_last_allowance() {
        let (expires, expired) = (Tick(1), false);
        let one = Allowance { node: 1, incarnation: 1, request: 1, granted: 1, spent: 0, ttl_us: 1, expires, expired };
        let mut list = AllowanceList::default();
        list.insert(1, one.clone());
        list.remove(1);
        assert_eq!(list.0.capacity(), 0);
        list.insert(2, one);
        list.retain(|_| false);
        assert_eq!(list.0.capacity(), 0);
    }
}
