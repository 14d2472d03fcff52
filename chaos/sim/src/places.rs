//! Limits on requests in flight: the callers, an adversary, and the checks. `relay` is a node's part.
//!
//! The scenario `places` has faults and edits. After each admission, the running nodes together must relay at most the
//! limit. At the end, one node must get every place. The scenario `parallel-callers` has no faults. Callers that have
//! no more requests than places must never be rejected, and more callers must keep the places busy on every node.

mod relay;

pub(super) use relay::{PlaceEvent, Relay, misreport_places};

use super::{
    node::{LEASE_US, Packet},
    random::Random,
    replica::Change,
    scenario::Scenario,
    world::{Event, Keyhole, SECOND_US, World},
};
use machine::{
    Name,
    allowance::BucketId,
    limit::{Rate, Rule},
    member::NodeId,
};
use std::collections::BTreeMap;

/// When the first request arrives: after the first election.
pub(super) const START_US: u64 = 2_500_000;
/// How long after healing all places must be free: an election, a lease and the grace, with a margin.
pub(super) const RECOVERY_US: u64 = 8 * SECOND_US;
/// How long a request of a saturating caller lasts.
const SATURATING_US: u64 = 50_000;
/// The part of the places that saturating callers must keep in use, in percent.
const UTILISATION_MIN: u64 = 70;

/// A step of the callers or of the adversary.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlaceMove {
    /// Starts the scenario.
    Begin,
    /// A request that does not depend on any other.
    Arrival,
    /// The next request of a caller that sends one after another.
    Next,
    /// Chooses the next fault or edit.
    Attack,
    /// Lets a node's session with the leader work again.
    OpenSession,
    /// Ends the fault.
    Mend,
    /// Ends all requests.
    Drain,
    /// Asks one node for every place.
    Probe,
}

/// What the checks know of a run.
#[derive(Debug, Default)]
pub struct PlaceTrace {
    /// What nodes have done since the last check.
    pub(super) events: Vec<PlaceEvent>,
    /// The callers that send one request after another.
    callers: u64,
    /// The requests that each node has admitted.
    admitted: BTreeMap<NodeId, u64>,
    violation: Option<String>,
}

/// The limit of a run.
pub(super) fn limit(random: &mut Random) -> Option<(Name, Rule)> {
    let places = *random.pick(&[1, 1, 2, 3, 4, 4, 8, 32])?;
    Some((Name::new("places").ok()?, Rule::InFlight(places)))
}

impl World {
    pub(super) fn place_move(&mut self, next: PlaceMove) {
        let is_over = self.real_us >= self.heals_us;
        match next {
            PlaceMove::Begin => self.begin_places(),
            PlaceMove::Arrival if !is_over => {
                // Streams outlast every fault. Short requests make places change hands.
                let most_us = *self.random.pick(&[2_000, 50_000, 50_000, 500_000, 12 * SECOND_US]).unwrap_or(&1);
                let lasts_us = self.random.between(1, most_us);
                self.relay_anywhere(lasts_us);
                let gap_us = self.random.between(1, 30_000);
                self.schedule(gap_us, Event::Places(next));
            }
            PlaceMove::Next if !is_over => {
                let most_us = *self.random.pick(&[200, 5_000, 50_000]).unwrap_or(&1);
                let lasts_us = if self.is_saturated() { SATURATING_US } else { self.random.between(1, most_us) };
                self.relay_anywhere(lasts_us);
            }
            PlaceMove::Attack if !is_over => self.attack_places(),
            PlaceMove::OpenSession => self.keyhole = None,
            PlaceMove::Mend if !is_over => {
                self.cut.clear();
                (self.keyhole, self.slow, self.late_requests) = (None, None, None);
                let pause_us = self.random.between(1, SECOND_US);
                self.schedule(pause_us, Event::Places(PlaceMove::Attack));
            }
            PlaceMove::Drain => self.all().into_iter().for_each(|id| self.act(id, |node, _| node.relay.clear())),
            PlaceMove::Probe => {
                let (node, places) = (self.random.pick(&self.voters).copied().unwrap_or(1), self.final_places());
                // A request for each place, and one too many.
                (0..=places).for_each(|_| self.relay(node, 60 * SECOND_US));
            }
            PlaceMove::Arrival | PlaceMove::Next | PlaceMove::Attack | PlaceMove::Mend => {}
        }
    }

    fn begin_places(&mut self) {
        let left_us = self.heals_us - self.real_us;
        self.schedule(left_us + 1, Event::Places(PlaceMove::Drain));
        self.schedule(left_us + RECOVERY_US, Event::Places(PlaceMove::Probe));
        if self.scenario == Scenario::Places {
            self.schedule(1, Event::Places(PlaceMove::Arrival));
            return self.schedule(SECOND_US / 2, Event::Places(PlaceMove::Attack));
        }
        let places = self.final_places();
        self.trace.places.callers = if self.random.chance(300) { 3 * places.max(4) } else { places };
        for _ in 0..self.trace.places.callers {
            self.schedule(1, Event::Places(PlaceMove::Next));
        }
    }

    fn attack_places(&mut self) {
        let holds = |id: &NodeId| self.nodes.get(id).is_some_and(|node| node.relay.is_busy());
        let holders: Vec<NodeId> = self.all().into_iter().filter(holds).collect();
        let victim = self.random.pick(&holders).copied().unwrap_or(1);
        let mut lasts_us = self.random.between(LEASE_US / 2, 3 * LEASE_US);
        match self.random.between(0, 5) {
            0 => self.isolate(victim),
            // The tenancy ends. The victim then gets a lease in time to keep its requests, but its reports are late.
            1 => {
                (self.keyhole, self.late_requests) = (Some((victim, Keyhole::Log)), Some(victim));
                let closed_us = LEASE_US + self.random.between(0, SECOND_US);
                self.schedule(closed_us, Event::Places(PlaceMove::OpenSession));
                lasts_us += LEASE_US;
            }
            2 => self.late_requests = Some(victim),
            3 => self.slow = Some(victim),
            4 => drop(self.paused.insert(victim, self.real_us + lasts_us)),
            _ => {
                let rate = Rule::Rate(Rate { tokens: 1, period_us: SECOND_US, burst: 1 });
                let Some((name, rule)) = limit(&mut self.random) else { return };
                if self.random.chance(250) {
                    self.write_change(Change::SetLimit(name.clone(), rate));
                }
                self.write_change(Change::SetLimit(name, rule));
                lasts_us /= 8;
            }
        }
        self.schedule(lasts_us, Event::Places(PlaceMove::Mend));
    }

    /// The delay of a victim's requests and replies, which is often beyond its reply timeout.
    pub(super) fn held_up_by_places_us(&mut self, from: NodeId, to: NodeId, packet: &Packet) -> Option<u64> {
        let is_late = match packet {
            Packet::Answered { .. } => self.slow == Some(to),
            Packet::Report { acquire: Some(_), .. } => self.late_requests == Some(from),
            _ => false,
        };
        let is_late = is_late && (self.keyhole.is_some() || self.random.chance(900));
        is_late.then(|| self.random.between(1_000, 2 * LEASE_US))
    }

    fn relay_anywhere(&mut self, lasts_us: u64) {
        let node = self.random.pick(&self.all()).copied().unwrap_or(1);
        self.relay(node, lasts_us);
    }

    fn relay(&mut self, node: NodeId, lasts_us: u64) {
        let Some(id) = self.place_bucket() else { return };
        self.act(node, |node, context| node.relay(&id, lasts_us, context));
    }

    /// Checks what nodes have just done, and lets each caller whose request has ended send its next.
    pub(super) fn check_places(&mut self) {
        for event in std::mem::take(&mut self.trace.places.events) {
            let is_loop = self.scenario == Scenario::ParallelCallers && self.real_us < self.heals_us;
            let violation = match event {
                PlaceEvent::Admitted(node) => {
                    *self.trace.places.admitted.entry(node).or_default() += 1;
                    let (relayed, most) = (self.relayed(), self.most_places());
                    (relayed > most).then(|| format!("G1: node {node} admitted one of {relayed} requests of {most}"))
                }
                PlaceEvent::Rejected(node) if is_loop && !self.is_saturated() => {
                    Some(format!("G5: node {node} rejected one of {} callers with as many places", self.final_places()))
                }
                PlaceEvent::Rejected(_) | PlaceEvent::Ended => {
                    if is_loop {
                        let pause_us = self.random.between(20, 2_000);
                        self.schedule(pause_us, Event::Places(PlaceMove::Next));
                    }
                    None
                }
            };
            let violation = violation.map(|what| format!("{what} at {} µs", self.real_us));
            self.trace.places.violation = self.trace.places.violation.take().or(violation);
        }
    }

    /// The verdict at the end of a run.
    pub(super) fn places_are_kept(&self) -> Result<(), String> {
        let trace = &self.trace.places;
        trace.violation.clone().map_or(Ok(()), Err)?;
        let (relayed, places) = (self.relayed(), self.final_places());
        if relayed != places {
            return Err(format!("liveness: {relayed} of {places} places could be taken after healing"));
        }
        if self.is_saturated() {
            let admitted = trace.admitted.values().sum::<u64>() - places;
            let percent = admitted * SATURATING_US * 100 / places / (self.heals_us - START_US);
            let least = self.voters.iter().map(|id| trace.admitted.get(id).copied().unwrap_or(0)).min().unwrap_or(0);
            if percent < UTILISATION_MIN || least * 10 < admitted {
                return Err(format!("liveness: {percent} % of {places} places were in use: {:?}", trace.admitted));
            }
        }
        Ok(())
    }

    /// The requests that have been admitted under the limit.
    pub(super) fn place_admits(&self) -> u64 {
        self.trace.places.admitted.values().sum()
    }

    fn relayed(&self) -> u64 {
        self.nodes.values().filter(|node| !self.down.contains(&node.id)).map(|node| node.relayed(self.real_us)).sum()
    }

    fn is_saturated(&self) -> bool {
        self.trace.places.callers > self.final_places()
    }

    /// The largest number of places since the last acknowledged edit.
    fn most_places(&self) -> u64 {
        let rules = self.place_bucket().map(|id| self.trace.rules_in_force(&id.limit).to_vec()).unwrap_or_default();
        // An edit to a rate may be acknowledged while the one that undoes it is not.
        rules.iter().filter(|rule| rule.is_in_flight()).map(Rule::burst).max().unwrap_or(u64::MAX)
    }

    /// The number of places after the last edit; 0 if that has made the limit a rate.
    fn final_places(&self) -> u64 {
        let rule = self.place_bucket().and_then(|id| self.trace.rules_in_force(&id.limit).last().copied());
        rule.filter(Rule::is_in_flight).map_or(0, |rule| rule.burst())
    }

    fn place_bucket(&self) -> Option<BucketId> {
        self.buckets.iter().find(|id| id.limit.as_str() == "places").cloned()
    }
}
