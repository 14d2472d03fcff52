//! The refresher's part in keeping a quota's accounts exact: which limits are quotas, and how workers tell the refresher
//! that a share is running low or a debt must be charged.

use super::{LocalTokens, SlotState, slot_state::next_report_us};
use machine::{Name, bucket::Limit, limit::Rule};
use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

/// The slots that workers want checked before they are due.
#[derive(Default)]
pub(super) struct CheckRequests {
    numbers: Mutex<BTreeSet<u64>>,
    /// The slots whose rest has ended. They wait for the next reports. Each is added once for each rest.
    rested: Mutex<Vec<u64>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl LocalTokens {
    /// Sets the function that wakes the refresher when a worker has made [`LocalTokens::next_us`] earlier.
    #[must_use]
    pub fn with_wake(self, wake: impl Fn() + Send + Sync + 'static) -> Self {
        self.check_requests.wake.get_or_init(|| Box::new(wake));
        self
    }

    /// Learns the quotas among the limits of the first state that the node enforces.
    /// Later calls do nothing: [`LocalTokens::limit_changed`] follows the limits.
    pub(super) fn enable_tallies<'a>(&mut self, limits: impl IntoIterator<Item = (&'a Name, &'a Limit)>, now_us: u64) {
        if self.quotas.is_none() {
            self.quotas = Some(BTreeSet::new());
            for (name, limit) in limits.into_iter().filter(|(_, limit)| matches!(limit.rule, Rule::Quota(_))) {
                self.limit_changed(name, Some(limit), now_us);
            }
            self.check_requests.wake();
        }
    }

    /// Records the kind of a limit, and returns whether it is a quota with a tally.
    pub(super) fn note_kind(&mut self, name: &Name, limit: Option<&Limit>) -> bool {
        let Some(quotas) = &mut self.quotas else { return false };
        if limit.is_some_and(|limit| matches!(limit.rule, Rule::Quota(_))) {
            quotas.insert(name.clone());
            return true;
        }
        quotas.remove(name);
        false
    }

    pub(super) fn is_quota(&self, limit: &Name) -> bool {
        self.quotas.as_ref().is_some_and(|quotas| quotas.contains(limit))
    }

    pub(super) fn schedule_requested_checks(&mut self, now_us: u64) {
        let numbers = std::mem::take(&mut *self.check_requests.numbers());
        numbers.into_iter().for_each(|number| self.schedule_check(number, now_us));
        if self.reports_us <= now_us {
            self.reports_us = next_report_us(now_us, self.pace);
            let rested = std::mem::take(&mut *self.check_requests.rested());
            rested.into_iter().for_each(|number| self.schedule_check(number, now_us));
            self.rows.begin_reports();
        }
    }

    /// When the next slot or row is due, or must be scheduled.
    pub(super) fn next_check_us(&self) -> Option<u64> {
        if !self.check_requests.is_empty() {
            return Some(0);
        }
        let reports_us = (!self.check_requests.rested().is_empty()).then_some(self.reports_us);
        self.due.first_us().into_iter().chain(reports_us).chain(self.rows.next_us(self.rows_max, self.reports_us)).min()
    }
}

impl CheckRequests {
    /// Sets whether a slot is a quota's. The slot of a quota may request checks.
    pub(super) fn attach(self: &Arc<Self>, state: &mut SlotState, is_quota: bool, now_us: u64) {
        state.set_quota(is_quota, now_us);
        if is_quota {
            state.slot().check_requests.get_or_init(|| Arc::clone(self));
        }
    }

    pub(super) fn add(&self, number: u64) {
        let is_new = self.numbers().insert(number);
        if is_new {
            self.wake();
        }
    }

    pub(super) fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.numbers().is_empty()
    }

    /// Has a slot checked with the next reports. Only the first of an interval wakes the refresher.
    pub(super) fn add_to_reports(&self, number: u64) {
        let mut rested = self.rested();
        rested.push(number);
        let is_first = rested.len() == 1;
        drop(rested);
        if is_first {
            self.wake();
        }
    }

    fn rested(&self) -> MutexGuard<'_, Vec<u64>> {
        self.rested.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn numbers(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for CheckRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckRequests").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
