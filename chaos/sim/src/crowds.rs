//! Tests the division of a rate. A crowd of light callers makes the nodes take seats, under thresholds so small that
//! divisions begin and end within a run. An adversary empties implicit shares, disturbs a node, and then asks the cluster
//! for the same subjects' whole burst. After the faults, the run checks that the crowd avoids the log, and that neither
//! a heavy nor a rested caller lacks tokens.

use super::{
    node::Packet,
    random::Random,
    replica::Change,
    worker::Request,
    world::{Event, Keyhole, SECOND_US, World},
};
use machine::{
    allowance::BucketId,
    bucket::{AllowanceId, BucketReport},
    limit::{Rate, Rule},
    member::NodeId,
};
use session::local_tokens::CrowdSettings;
use std::collections::{BTreeMap, BTreeSet};

/// How long a run lasts after its faults. The measurements begin when all floors have passed.
pub(super) const CALM_US: u64 = 18 * SECOND_US;
const HEAVY_FROM_US: u64 = 6 * SECOND_US;
const LIGHT_FROM_US: u64 = 10 * SECOND_US;
const RESTED_AT_US: u64 = 17 * SECOND_US;
/// The subjects that the adversary uses in turn, and how many in one attack. The heavy caller follows them.
const ATTACKED: u64 = 12;
const AT_ONCE: u64 = 4;
const HEAVY: u64 = ATTACKED;

/// A step of the crowd or of the adversary.
#[derive(Clone, Copy, Debug)]
pub(super) enum CrowdMove {
    /// The only request of a light caller.
    Light,
    /// A request of the caller that sends three times its rate.
    Heavy,
    /// Plans the steps on the next subjects.
    Attack { first: u64 },
    /// One request that uses a slot, as on a metered route.
    Touch { subject: u64 },
    /// All nodes spend the subject's implicit shares as they refill.
    Sip { subject: u64, until_us: u64 },
    /// A node asks for the whole burst, while old reports on the subject arrive again.
    Burst { subject: u64, times: u64 },
    /// Something happens to a node or to the limit.
    Disturb,
    /// Heals the network.
    Mend,
    /// The whole burst of a subject that has rested.
    Rested,
}

/// What a run has seen of its crowd.
#[derive(Debug, Default)]
pub(super) struct CrowdTrace {
    /// The tenancy of each seat that was taken.
    pub(super) seats: BTreeMap<AllowanceId, u32>,
    /// The spans in which a seat was too large for its limit: from the entry that lowered it, until a real time.
    pub(super) oversized: BTreeMap<AllowanceId, Vec<(usize, u64)>>,
    /// The subjects that the cluster was asked for, and the light callers that are measured.
    pub(super) logged: BTreeSet<BucketId>,
    measured: Vec<BucketId>,
    callers: u64,
    /// The requests with reports on divisions, with their senders.
    sent: Vec<(NodeId, Packet)>,
}

/// A rate whose shares take longer to fill than a tenancy takes to end.
pub(super) const fn rule(random: &mut Random) -> Rule {
    let tokens = random.between(4, 10);
    Rule::Rate(Rate { tokens, period_us: SECOND_US, burst: tokens * random.between(2, 6) + random.between(0, 3) })
}

pub(super) const fn settings(random: &mut Random) -> CrowdSettings {
    CrowdSettings {
        newcomers: random.between(1, 4),
        window_us: random.between(SECOND_US / 2, SECOND_US),
        rush: 2,
        busy_takes: u16::MAX,
        lasts_us: random.between(2 * SECOND_US, 6 * SECOND_US),
        subjects_max: if random.chance(100) { 1 } else { 100_000 },
        named_max: random.between(0, 3) as usize,
        // A seat that is returned early leaves a floor, as at a stop.
        drain_max_us: if random.chance(300) { 0 } else { u64::MAX },
    }
}

impl World {
    pub(super) fn begin_crowd(&mut self) {
        self.schedule(SECOND_US, Event::Crowd(CrowdMove::Light));
        self.schedule(2 * SECOND_US, Event::Crowd(CrowdMove::Attack { first: 0 }));
        self.schedule(self.heals_us + HEAVY_FROM_US / 2, Event::Crowd(CrowdMove::Heavy));
        self.schedule(self.heals_us + RESTED_AT_US, Event::Crowd(CrowdMove::Rested));
    }

    pub(super) fn crowd_move(&mut self, next: CrowdMove) {
        let (is_calm, rate) = (self.real_us >= self.heals_us, self.crowded_rate());
        let nodes = if is_calm { self.voters.clone() } else { self.all() };
        let node = self.random.pick(&nodes).copied().unwrap_or(1);
        match next {
            CrowdMove::Light => self.light_caller(node),
            CrowdMove::Heavy => {
                self.call(node, vec![self.subject(HEAVY)], false);
                self.after(0, 2 * SECOND_US / rate.tokens / 3, next);
            }
            CrowdMove::Rested => (0..rate.burst).for_each(|_| self.call(node, vec![self.subject(0)], false)),
            _ if is_calm => {}
            CrowdMove::Attack { first } => self.plan_attack(first),
            CrowdMove::Touch { subject } => self.call(node, vec![self.subject(subject)], true),
            CrowdMove::Sip { subject, until_us } => {
                let id = self.subject(subject);
                nodes.into_iter().for_each(|node| self.act(node, |node, context| node.sip(&id, context)));
                if self.real_us < until_us {
                    self.after(20_000, 120_000, next);
                }
            }
            CrowdMove::Burst { subject, times } => {
                (0..rate.burst).for_each(|_| self.call(node, vec![self.subject(subject)], false));
                self.repeat_old_reports(&self.subject(subject));
                if times > 1 {
                    self.after(50_000, 400_000, CrowdMove::Burst { subject, times: times - 1 });
                }
            }
            CrowdMove::Disturb => self.disturb(node, rate),
            CrowdMove::Mend => {
                self.cut.clear();
                self.keyhole = None;
            }
        }
    }

    /// Keeps the requests that report on divisions, to deliver them again much later.
    pub(super) fn remember_crowd(&mut self, from: NodeId, packet: &Packet) {
        if let Packet::Report { acquire: Some(acquire), .. } = packet
            && acquire.reports.iter().any(|(_, spent)| matches!(spent, BucketReport::Crowd(_)))
        {
            self.trace.crowd.sent.push((from, packet.clone()));
        }
    }

    /// Liveness after the faults.
    pub(super) fn crowd_is_served(&self, settings: CrowdSettings) -> Result<(), String> {
        let (rate, crowd) = (self.crowded_rate(), &self.trace.crowd);
        let admitted = |id: &BucketId, from_us: u64| {
            let late = self.trace.admits.iter().filter(|admit| admit.started_us >= self.heals_us + from_us);
            late.filter(|admit| admit.spent.iter().any(|(of, _)| of == id)).count() as u64
        };
        let heavy = admitted(&self.subject(HEAVY), HEAVY_FROM_US);
        let due = rate.tokens * (CALM_US - HEAVY_FROM_US) / SECOND_US;
        // Up to two tokens are on their way at the ends of the interval.
        if (heavy + 2) * 100 < due * 95 {
            return Err(format!("liveness: a heavy caller in a crowd got {heavy} of {due} tokens"));
        }
        let rested = admitted(&self.subject(0), RESTED_AT_US);
        if rested < rate.burst {
            return Err(format!("liveness: a rested caller got {rested} of a burst of {}", rate.burst));
        }
        let logged = crowd.measured.iter().filter(|id| crowd.logged.contains(*id)).count();
        if settings.subjects_max > 1 && logged * 100 > crowd.measured.len() {
            return Err(format!("crowds: {logged} of {} light callers needed the log", crowd.measured.len()));
        }
        Ok(())
    }

    fn light_caller(&mut self, node: NodeId) {
        self.trace.crowd.callers += 1;
        let id = self.subject(HEAVY + self.trace.crowd.callers);
        // The second limit has one busy subject, or a crowd too. It sometimes rejects, and the first one's token returns.
        let second = self.buckets.get(1).cloned().filter(|_| self.real_us < self.heals_us && self.random.chance(300));
        let second =
            second.map(|it| if self.random.chance(500) { it } else { BucketId { limit: it.limit, ..id.clone() } });
        if self.real_us >= self.heals_us + LIGHT_FROM_US {
            self.trace.crowd.measured.push(id.clone());
        }
        self.call(node, [id].into_iter().chain(second).collect(), false);
        // Sometimes the crowd leaves for long enough to end its division.
        let rests = self.real_us + 8 * SECOND_US < self.heals_us && self.random.chance(2);
        self.after(if rests { 5 * SECOND_US } else { 0 }, if rests { 8 * SECOND_US } else { 50_000 }, CrowdMove::Light);
    }

    fn plan_attack(&mut self, first: u64) {
        for subject in first..first + AT_ONCE {
            if self.random.chance(300) {
                self.after(0, 100_000, CrowdMove::Touch { subject });
            }
            let (from_us, until_us) = (SECOND_US, self.real_us + self.random.between(SECOND_US, 5 * SECOND_US));
            let latest_us = if self.random.chance(700) { from_us } else { 4 * SECOND_US };
            self.after(from_us, latest_us, CrowdMove::Sip { subject, until_us });
            let times = self.random.between(1, 3);
            self.after(from_us, 4 * SECOND_US, CrowdMove::Burst { subject, times });
        }
        self.after(SECOND_US, 3 * SECOND_US / 2, CrowdMove::Disturb);
        self.after(3 * SECOND_US, 5 * SECOND_US, CrowdMove::Attack { first: (first + AT_ONCE) % ATTACKED });
    }

    fn disturb(&mut self, node: NodeId, rate: Rate) {
        let lasts_us = self.random.between(SECOND_US / 10, 3 * SECOND_US);
        match self.random.between(0, 7) {
            0 => self.isolate(node),
            1 => self.keyhole = Some((node, if self.random.chance(500) { Keyhole::Log } else { Keyhole::Session })),
            2 => drop(self.paused.insert(node, self.real_us + lasts_us)),
            kind @ 3..=4 => {
                if kind == 4 {
                    self.act(node, |node, context| node.stop(context));
                }
                self.down.insert(node);
                self.schedule(lasts_us, Event::Restart(node));
            }
            5 | 6 => {
                // The checker allows the largest of all rules, so no edit exceeds the first.
                let first =
                    self.nodes.values().find_map(|node| node.initial.limits.get(&self.subject(0).limit).copied());
                let most = first.map_or(rate.burst, |limit| limit.rule.burst());
                let burst = if self.random.chance(500) { most } else { (rate.burst * 3 / 4).max(8) };
                self.write_change(Change::SetLimit(self.subject(0).limit, Rule::Rate(Rate { burst, ..rate })));
            }
            _ => {}
        }
        self.schedule(lasts_us, Event::Crowd(CrowdMove::Mend));
    }

    /// Delivers the last requests about a subject or about seats again, just after the burst has reached the leader.
    fn repeat_old_reports(&mut self, id: &BucketId) {
        let Some(to) = self.nodes.values().find(|node| node.is_ready_leader()).map(|node| node.id) else { return };
        let is_meant = |of: &BucketId| of == id || of.subject.is_empty();
        let concerns = |(_, packet): &&(NodeId, Packet)| matches!(packet, Packet::Report { acquire: Some(it), .. } if it.reports.iter().any(|(of, _)| is_meant(of)));
        let old: Vec<_> = self.trace.crowd.sent.iter().rev().filter(concerns).take(8).cloned().collect();
        for (from, packet) in old {
            let delay_us = self.random.between(500, 5_000);
            self.schedule(delay_us, Event::Packet { from, to, packet });
        }
    }

    fn call(&mut self, node: NodeId, combination: Vec<BucketId>, needs_slot: bool) {
        let started_us = self.real_us;
        self.act(node, |node, context| {
            let mut request = Request::new(node.process, started_us, combination, false);
            request.needs_slot = needs_slot;
            node.go_on(request, context);
        });
    }

    fn after(&mut self, least_us: u64, most_us: u64, next: CrowdMove) {
        let delay_us = self.random.between(least_us, most_us);
        self.schedule(delay_us, Event::Crowd(next));
    }

    fn subject(&self, number: u64) -> BucketId {
        let limit = self.buckets.first().map_or_else(machine::Name::least, |id| id.limit.clone());
        BucketId { limit, subject: number.to_string().as_bytes().into() }
    }

    /// The first limit's rule in the newest state.
    fn crowded_rate(&self) -> Rate {
        let newest = self.nodes.values().max_by_key(|node| node.replica.applied);
        match newest.and_then(|node| node.rule(self.buckets.first()?)) {
            Some(Rule::Rate(rate)) => rate,
            _ => Rate { tokens: 1, period_us: SECOND_US, burst: 1 },
        }
    }
}
