//! The quota scenario: a light, a busy and a metered caller under one quota, with random faults and an operator who
//! sometimes forgives unconfirmed tokens. [`super::charged`] judges the accounts.

use super::{
    random::Random,
    replica::Change,
    world::{Event, FIRST_SUBJECT, SECOND_US, World},
};
use machine::limit::{Quota, Rule, Window};

const NARROW: usize = 1;
const METERED: usize = 2;
const LIGHT: usize = FIRST_SUBJECT;
const BUSY: usize = FIRST_SUBJECT + 1;

/// A quota that runs out or one that does not, in a window that ends during the run or one that does not.
pub(super) fn rule(random: &mut Random) -> Rule {
    let amount = if random.chance(300) { random.between(200, 3_000) } else { 1_000_000 };
    Rule::Quota(Quota { amount, window: if random.chance(300) { Window::Minute } else { Window::Month } })
}

impl World {
    /// Sends the next request. Requests go on for a second after the faults are healed.
    pub(super) fn next_quota_request(&mut self) {
        if self.real_us >= self.heals_us + SECOND_US {
            return;
        }
        let node = self.random.pick(&self.all()).copied().unwrap_or(1);
        match self.random.between(0, 999) {
            0..=1 => {
                let place = self.random.between(METERED as u64, BUSY as u64);
                if let Some(id) = usize::try_from(place).ok().and_then(|place| self.buckets.get(place)) {
                    self.write_change(Change::Forgive(id.clone()));
                }
            }
            2..=50 => self.request(node, &[LIGHT]),
            // The second limit often rejects these, and the quota's token must then go back.
            51..=300 => self.request(node, &[BUSY, NARROW]),
            _ => self.request(node, &[BUSY]),
        }
        let gap_us = self.random.between(1, 20_000);
        self.schedule(gap_us, Event::Quota);
    }

    /// G6 at the end of the run, six seconds after the last request.
    pub(super) fn quotas_are_settled(&self) -> Result<(), String> {
        let Some(replica) = self.nodes.values().map(|node| &node.replica).max_by_key(|it| it.applied) else {
            return Ok(());
        };
        for id in self.buckets.get(METERED..=BUSY).unwrap_or_default() {
            let Some(bucket) = replica.buckets.peek_quota(&replica.limits, replica.at, id) else { continue };
            for (number, it) in bucket.allowances().iter().filter(|(_, it)| it.expired && it.left() > 0) {
                if self.nodes.get(&it.node).is_some_and(|node| node.process == it.incarnation) {
                    return Err(format!("G6: a process that survived has lost allowance {number}: {it:?}"));
                }
            }
            if matches!(bucket.rule(), Rule::Quota(Quota { window: Window::Month, .. })) {
                self.trace.use_is_confirmed(id, bucket.quota_use())?;
            }
        }
        self.buckets.get(LIGHT..=BUSY).unwrap_or_default().iter().try_for_each(|id| self.trace.shares_follow_demand(id))
    }
}
