//! G5 under lasting delays. Each link and disk of a healthy cluster gets a delay, from a millisecond to seconds, and the
//! leader may then stop or die. A majority whose delays fit [`raft::Timing::room`] must serve, and a cluster that is
//! equally slow everywhere must keep its leader.

use super::{LOOK_MS, World, liveness::LEASES_MAX};
use crate::{
    plan::Action,
    seat::{Order, Seat},
};
use raft::{Delays, Room};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// The longest delay is twice 2 to this power, in milliseconds: two leases of `lan`.
const DELAY_BITS_MAX: u64 = 11;
/// The voters must serve without a break for this many leases. A slow leader grants some leases in time.
const STEADY_LEASES: u64 = 2;

/// The delays of a cluster in milliseconds. Nodes are indexed from 0.
#[derive(Debug)]
struct Slowness {
    /// The round trips, with the lower node first.
    links: BTreeMap<(usize, usize), u64>,
    /// The syncs.
    disks: Vec<u64>,
}

impl World<'_> {
    pub(super) fn check_slowness(&mut self) -> Result<(), String> {
        let all: Vec<usize> = (0..self.seats.len()).collect();
        self.replace_failing(&all);
        self.heal(&all);
        self.until("every node to hold a lease before the delays", |world| {
            world.leader().is_some() && world.members().all(|seat| seat.has_lease.load(Ordering::Relaxed))
        })?;
        let leader = self.leader().unwrap_or(0);
        let kind = self.slow_random.between(0, 9);
        let slowness = match kind {
            0 => return self.check_leader_stays(),
            1..6 => self.with_one_slow_node(leader),
            6..8 => self.within_the_room(),
            _ => self.with_any_delays(),
        };
        self.slow_down(&slowness);
        if (6..8).contains(&kind) || self.slow_random.chance(200) {
            let pause_ms = self.slow_random.between(0, self.lease_ms());
            self.wait(pause_ms)?;
            let action = if self.slow_random.chance(500) { Action::Kill } else { Action::Stop };
            self.act(action(leader));
            // A supervisor would start it again, but the others must not need that.
            self.until("the leader to stop", |world| world.down.contains_key(&leader))?;
            self.down.insert(leader, None);
        }
        self.await_service_with(&slowness)
            .map_err(|what| format!("G5: with {slowness:?} after node {} led, {what}: {}", leader + 1, self.state()))
    }

    /// Gives a healed majority delays that leave it room, and any delays to the other nodes.
    pub(super) fn slow_down_beside_faults(&mut self, faulty: &[usize]) {
        let mut slowness = self.within_the_room();
        for node in faulty {
            if self.slow_random.chance(500) {
                self.make_slow(&mut slowness, *node);
            }
        }
        self.slow_down(&slowness);
    }

    /// Whether the run gets lasting delays. The room of mixed timings is not defined, and regions have delays of
    /// their own.
    pub(super) fn draws_delays(&self) -> bool {
        self.plan.checks_liveness && !self.plan.is_mixed && self.plan.shape.regions.is_none()
    }

    fn leader(&self) -> Option<usize> {
        let mut leaders = (0..).zip(&self.seats).filter(|(_, seat)| seat.leads.load(Ordering::Relaxed));
        leaders.next().filter(|_| leaders.next().is_none()).map(|(at, _)| at)
    }

    fn lease_ms(&self) -> u64 {
        millis(self.plan.timing.lease)
    }

    /// Any delay. Each order of magnitude is as likely as another, and those near the room come more often.
    fn any_delay_ms(&mut self) -> u64 {
        let lowest = if self.slow_random.chance(600) { DELAY_BITS_MAX - 3 } else { 0 };
        let least = 1 << self.slow_random.between(lowest, DELAY_BITS_MAX);
        self.slow_random.between(least, 2 * least) * self.lease_ms() / millis(raft::Timing::default().lease)
    }

    /// Delays that take up to all of the room, which links and disks share at random.
    fn within_the_room(&mut self) -> Slowness {
        let (Room { round_trip, sync }, random) = (self.plan.timing.room(), &mut self.slow_random);
        let used = *random.pick(&[2, 50, 100, 100]).unwrap_or(&100);
        let any = random.between(0, used);
        let for_links = *random.pick(&[0, any, used]).unwrap_or(&any);
        let mut draw = |most: u64| if random.chance(700) { most } else { random.between(0, most) }.max(1);
        let links = (0..self.seats.len()).flat_map(|b| (0..b).map(move |a| (a, b)));
        Slowness {
            links: links.map(|link| (link, draw(millis(round_trip) * for_links / 101))).collect(),
            disks: self.seats.iter().map(|_| draw(millis(sync) * (used - for_links) / 101)).collect(),
        }
    }

    fn with_one_slow_node(&mut self, leader: usize) -> Slowness {
        let mut slowness = self.within_the_room();
        let any = usize::try_from(self.slow_random.between(0, self.seats.len() as u64 - 1)).unwrap_or(0);
        let node = if self.slow_random.chance(750) { leader } else { any };
        self.make_slow(&mut slowness, node);
        slowness
    }

    /// Slows a node's links, its disk, or both.
    fn make_slow(&mut self, slowness: &mut Slowness, node: usize) {
        let (link_ms, disk_ms, parts) = (self.any_delay_ms(), self.any_delay_ms(), self.slow_random.between(0, 3));
        if parts != 0 {
            slowness.links.iter_mut().filter(|((a, b), _)| [*a, *b].contains(&node)).for_each(|(_, ms)| *ms = link_ms);
        }
        if let Some(ms) = slowness.disks.get_mut(node).filter(|_| parts <= 1) {
            *ms = disk_ms;
        }
    }

    fn with_any_delays(&mut self) -> Slowness {
        let mut slowness = self.within_the_room();
        for ms in slowness.links.values_mut().chain(&mut slowness.disks) {
            if self.slow_random.chance(250) {
                *ms = self.any_delay_ms();
            }
        }
        slowness
    }

    fn slow_down(&mut self, slowness: &Slowness) {
        for ((a, b), round_trip_ms) in &slowness.links {
            self.act(Action::SlowLink(*a, *b, *round_trip_ms));
        }
        for (node, sync_ms) in slowness.disks.iter().enumerate() {
            self.act(Action::SlowDisk(node, *sync_ms));
        }
    }

    /// Makes all links or all disks equally slow. No other voter would do better.
    fn check_leader_stays(&mut self) -> Result<(), String> {
        // Earlier faults may still cause a handover.
        self.wait(LEASES_MAX * self.lease_ms())?;
        let (delay_ms, is_for_links) = (self.any_delay_ms(), self.slow_random.chance(500));
        let slowness = Slowness {
            links: self.all_links().into_iter().map(|link| (link, if is_for_links { delay_ms } else { 1 })).collect(),
            disks: vec![if is_for_links { 1 } else { delay_ms }; self.seats.len()],
        };
        let (leader, voter_sets) = (self.leader(), self.voter_sets());
        self.slow_down(&slowness);
        for _ in 0..2 * LEASES_MAX * self.lease_ms() / LOOK_MS {
            self.wait(LOOK_MS)?;
            if self.leader() != leader && self.voter_sets() == voter_sets {
                return Err(format!("G5: with {slowness:?}, the leader has changed: {}", self.state()));
            }
        }
        Ok(())
    }

    /// Waits until as many voters serve as the largest majority with room has. If there are several, they may overlap
    /// without one voter that is near to all.
    fn await_service_with(&mut self, slowness: &Slowness) -> Result<(), String> {
        let voter_sets = self.voter_sets();
        let Some(majority) = self.largest_majority_with_room(slowness, &voter_sets) else {
            return self.wait(LEASES_MAX * self.lease_ms());
        };
        self.cluster.record.note(|known| known.figures.slow_majorities += 1);
        let votes = |seat: &&Arc<Seat>| voter_sets.iter().any(|set| set.contains(&seat.id));
        let voters: Vec<Arc<Seat>> = self.seats.iter().filter(votes).map(Arc::clone).collect();
        self.cluster.has_revoked.store(false, Ordering::Relaxed);
        voters.iter().for_each(|seat| seat.order(Order::Revoke));
        let (began_ms, lease_ms) = (self.now_ms, self.lease_ms());
        // The last time at which each voter did not serve.
        let mut failed_ms = vec![began_ms; voters.len()];
        // The premise ends with these voters.
        while self.voter_sets() == voter_sets {
            for (seat, failed_ms) in voters.iter().zip(&mut failed_ms) {
                if self.now_ms.is_multiple_of(10 * LOOK_MS) {
                    seat.order(Order::TakeToken);
                }
                if !seat.has_lease.load(Ordering::Relaxed) | seat.lacked_a_token.swap(false, Ordering::Relaxed) {
                    *failed_ms = self.now_ms;
                }
            }
            let serve_since =
                |ms: u64| failed_ms.iter().filter(|failed_ms| **failed_ms <= ms).count() >= majority.len();
            let has_revoked = self.cluster.has_revoked.load(Ordering::Relaxed);
            let settled_ms = began_ms + LEASES_MAX * lease_ms;
            if !serve_since(settled_ms) {
                return Err(format!("the voters {majority:?} do not serve"));
            } else if !has_revoked && self.now_ms > settled_ms {
                return Err(format!("the voters {majority:?} acknowledge no revocation"));
            }
            // Leases and tokens from before the delays prove nothing.
            let steady_from_ms = self.now_ms.saturating_sub(STEADY_LEASES * lease_ms);
            if has_revoked && steady_from_ms >= began_ms + 2 * lease_ms && serve_since(steady_from_ms) {
                break;
            }
            self.wait(LOOK_MS - self.now_ms % LOOK_MS)?;
        }
        Ok(())
    }

    fn largest_majority_with_room(
        &self,
        slowness: &Slowness,
        voter_sets: &BTreeSet<BTreeSet<u64>>,
    ) -> Option<BTreeSet<u64>> {
        let runs = |at: &usize| !self.down.contains_key(at);
        let votes = |at: &usize| voter_sets.iter().any(|set| set.contains(&(*at as u64 + 1)));
        let voters: Vec<usize> = (0..self.seats.len()).filter(runs).filter(votes).collect();
        let groups = (1..1_u32 << voters.len()).map(|bits| -> Vec<usize> {
            (0..).zip(&voters).filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, at)| *at).collect()
        });
        let has_room = |group: &Vec<usize>| {
            let links = slowness.links.iter().filter(|((a, b), _)| group.contains(a) && group.contains(b));
            let delays = Delays {
                round_trip: links.map(|(_, ms)| Duration::from_millis(*ms)).max(),
                sync: group.iter().filter_map(|at| slowness.disks.get(*at)).map(|ms| Duration::from_millis(*ms)).max(),
            };
            self.plan.timing.room().percent_used(delays) <= 100
        };
        let groups = groups.filter(has_room).map(|group| group.iter().map(|at| *at as u64 + 1).collect());
        groups
            .filter(|group: &BTreeSet<u64>| {
                voter_sets.iter().all(|set| set.intersection(group).count() * 2 > set.len())
            })
            .max_by_key(BTreeSet::len)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
