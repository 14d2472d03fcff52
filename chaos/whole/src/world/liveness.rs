//! G5: a majority that can talk serves. After the work, only a majority of the voters and some other members are healed.
//! The rest keep their faults and get new ones, and an admin may ask for more voters meanwhile.
//!
//! If links are cut between some pairs only, two majorities can overlap while no voter reaches both. The check therefore
//! also accepts that more voters and more members serve than it has healed.

use super::{LOOK_MS, World};
use crate::{
    plan::Action,
    seat::{Order, Phase, Seat, lock},
};
use machine::member::MemberStanding;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

/// The majority must serve, and acknowledge a revocation, within this many leases: 10 s with `lan`.
pub(super) const LEASES_MAX: u64 = 5;
/// The same for members without a vote, for which leadership moves less often.
const FOLLOWER_LEASES_MAX: u64 = 15;
/// How much longer than a lease the nodes must serve without a break: usually, and beside a crash loop.
const STEADY_MS: (u64, u64) = (1_500, 6_000);
/// The admin acts when the last messages of a killed node have arrived, and it still counts as reachable.
const ADMIN_DELAY_MS: u64 = 500;

impl World<'_> {
    pub(super) fn check_liveness(&mut self) -> Result<(), String> {
        let voter_sets = self.voter_sets();
        let voters: BTreeSet<u64> = voter_sets.iter().flatten().copied().collect();
        let faulty = self.choose_faulty(&voter_sets);
        let (left, healed): (Vec<usize>, Vec<usize>) =
            (0..self.seats.len()).partition(|at| faulty.contains(&(*at as u64 + 1)));
        tracing::debug!(?faulty, ?voter_sets, "a majority is healed");
        self.cluster.record.note(|known| known.figures.left_faulty += faulty.intersection(&voters).count() as u64);
        self.replace_failing(&healed);
        self.heal(&healed);
        if self.draws_delays() && self.slow_random.chance(300) {
            self.slow_down_beside_faults(&left);
        }
        for at in left {
            if self.random.chance(800) {
                let fault = self.plan.lasting_fault(&mut self.random, at);
                self.act(fault);
            }
        }
        // An idle cluster must notice its faults too.
        if self.random.chance(600) {
            self.phase(Phase::Idle);
        }
        let healed: Vec<Arc<Seat>> = self.members().filter(|seat| !faulty.contains(&seat.id)).map(Arc::clone).collect();
        self.await_service(&healed, &voters)
            .map_err(|what| format!("G5: beside the faulty nodes {faulty:?}, {what}: {}", self.state()))
    }

    /// Every set of voters that a member has in its log, or that a demotion may still bring about.
    pub(super) fn voter_sets(&self) -> BTreeSet<BTreeSet<u64>> {
        let mut sets: BTreeSet<_> = self.members().flat_map(|seat| lock(&seat.voter_sets).clone()).collect();
        let view = self.cluster.record.note(|known| Arc::clone(&known.latest));
        let demoted = view.registry.members.values().filter(|member| member.standing != MemberStanding::Eligible);
        for id in demoted.map(|member| member.id).chain(lock(&self.cluster.demotions).clone()) {
            sets.extend(sets.clone().into_iter().map(|set| &set - &BTreeSet::from([id])));
        }
        sets
    }

    /// As many voters as leave a majority of each set, often the leader first, and some of the other nodes.
    fn choose_faulty(&mut self, voter_sets: &BTreeSet<BTreeSet<u64>>) -> BTreeSet<u64> {
        let mut seats = self.seats.clone();
        let prefers_leader = self.random.chance(600);
        seats.sort_by_cached_key(|seat| (!(prefers_leader && seat.leads.load(Ordering::Relaxed)), self.random.next()));
        let mut faulty = BTreeSet::new();
        for seat in seats {
            faulty.insert(seat.id);
            let votes = voter_sets.iter().any(|set| set.contains(&seat.id));
            let ends_majority = voter_sets.iter().any(|set| set.intersection(&faulty).count() * 2 >= set.len());
            if ends_majority || (!votes && self.random.chance(300)) {
                faulty.remove(&seat.id);
            }
        }
        faulty
    }

    /// Ends the processes that are stopping, or whose disk is about to fail. They would be a later fault.
    pub(super) fn replace_failing(&mut self, nodes: &[usize]) {
        for at in nodes {
            if self.seats.get(*at).is_some_and(|seat| seat.may_end.load(Ordering::Relaxed)) {
                self.act(Action::Kill(*at));
            }
        }
    }

    fn await_service(&mut self, healed: &[Arc<Seat>], voters: &BTreeSet<u64>) -> Result<(), String> {
        let (began_ms, lease_ms) = (self.now_ms, u64::try_from(self.cluster.lease.as_millis()).unwrap_or(0));
        let steady_ms = lease_ms + if self.crashing.is_empty() { STEADY_MS.0 } else { STEADY_MS.1 };
        let majority: Vec<Arc<Seat>> = healed.iter().filter(|seat| voters.contains(&seat.id)).map(Arc::clone).collect();
        self.wait(ADMIN_DELAY_MS)?;
        let grows = self.random.chance(700);
        for seat in &majority {
            if grows {
                seat.order(Order::Voters(self.plan.voters.max(5)));
            }
            seat.order(Order::Revoke);
        }
        // The last times at which the majority, and any healed member, did not serve.
        let (mut majority_ms, mut members_ms) = (began_ms, began_ms);
        loop {
            let serves = |seat: &Arc<Seat>| seat.has_lease.load(Ordering::Relaxed);
            let serving = || self.members().filter(|seat| serves(seat));
            let are_more_voters = serving().filter(|seat| voters.contains(&seat.id)).count() > majority.len();
            let all_serve = |seats: &[Arc<Seat>]| seats.iter().all(|seat| serves(seat) || seat.is_gone());
            if !(all_serve(&majority) || are_more_voters) {
                (majority_ms, members_ms) = (self.now_ms, self.now_ms);
            } else if !(all_serve(healed) || (are_more_voters && serving().count() > healed.len())) {
                members_ms = self.now_ms;
            }
            let has_revoked = self.cluster.has_revoked.load(Ordering::Relaxed);
            if majority_ms > began_ms + LEASES_MAX * lease_ms {
                return Err("the majority does not serve".to_owned());
            } else if !has_revoked && self.now_ms > began_ms + LEASES_MAX * lease_ms {
                return Err("the majority acknowledges no revocation".to_owned());
            } else if members_ms > began_ms + FOLLOWER_LEASES_MAX * lease_ms {
                return Err("a healthy member does not follow".to_owned());
            } else if has_revoked && self.now_ms >= members_ms + steady_ms {
                return Ok(());
            }
            self.wait(LOOK_MS)?;
        }
    }
}
