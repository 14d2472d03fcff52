//! How the refresher follows the state that its node enforces: the limits and the node's tenancy.

use super::LocalTokens;
use machine::{Name, allowance::BucketId, bucket::Limit};
use std::sync::atomic::Ordering;

impl LocalTokens {
    /// Handles a limit whose rule changed or that was deleted (`None`). Discards its buckets' denials, both cached ones
    /// and any in a reply still in flight. Closes standing shares granted under the old rule.
    ///
    /// Call it before a lease that requires the changed state takes effect.
    pub fn limit_changed(&mut self, limit: &Name, now: Option<&Limit>, now_us: u64) {
        let burst = now.map(|limit| limit.rule.burst());
        let generation = now.map_or(u64::MAX, |limit| limit.generation);
        let is_new = self.generations.insert(limit.clone(), generation) != Some(generation);
        let is_quota = self.note_kind(limit, now);
        if is_new {
            self.rows.end(|of, _| of == limit);
        }
        let first = BucketId { limit: limit.clone(), subject: [].as_slice().into() };
        let numbers: Vec<u64> =
            self.numbers.range(&first..).take_while(|(id, _)| id.limit == *limit).map(|(_, number)| *number).collect();
        for number in numbers {
            // The edit may have ended the period in which the node's tokens were granted.
            if is_new && (is_quota || self.states.get(&number).is_some_and(|it| it.is_quota())) {
                self.retire(number, now_us);
            }
            let Some(state) = self.states.get_mut(&number) else { continue };
            state.slot().places.get().into_iter().for_each(|cell| cell.retire());
            if state.is_quota() != is_quota || state.slot().has_share_that(|_, _, granted| granted < generation) {
                state.close_share(now_us);
                self.check_requests.attach(state, is_quota, now_us);
                self.schedule_check(number, now_us);
            }
            let burst = self.states.get(&number).and_then(|state| self.own_burst(state.slot())).or(burst);
            let Some(state) = self.states.get_mut(&number) else { continue };
            state.slot().denial.clear();
            state.requests_mut().outdate(self.requests);
            if now.is_none() {
                state.slot().take_debt();
            }
            if let Some(burst) = burst {
                state.slot().burst.store(burst, Ordering::Relaxed);
            }
        }
    }

    /// Adopts the limits of the state that the node now enforces, and the number of the node's tenancy. Call it before a
    /// lease that requires that state takes effect.
    pub fn enforce_limits<'a>(
        &mut self,
        limits: impl IntoIterator<Item = (&'a Name, &'a Limit)>,
        tenancy: u32,
        now_us: u64,
    ) {
        self.enable_tallies(limits, now_us);
        self.enforce_tenancy(tenancy, now_us);
    }

    /// Records the node's tenancy in the state it now enforces, and drops shares of earlier tenancies. The cluster has
    /// counted those as spent, because it considered their process dead or without a lease. A quota's share is only
    /// unconfirmed, so it is closed: the cluster then books what was spent and takes back the rest.
    ///
    /// Call it before a lease that requires that state takes effect. No share is requested before the first call.
    pub(super) fn enforce_tenancy(&mut self, number: u32, now_us: u64) {
        if self.tenancy.replace(number).is_none_or(|before| before == number) {
            return;
        }
        self.doubt_places(number, now_us);
        self.rows.end(|_, tenancy| tenancy < number);
        for state in self.states.values_mut() {
            if state.slot().has_share_that(|_, tenancy, _| tenancy < number) {
                state.drop_share(now_us);
                if state.is_quota() {
                    state.recall(now_us);
                    self.check_requests.add(state.slot().number);
                }
            }
        }
        self.check_requests.wake();
    }
}
