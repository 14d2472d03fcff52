//! The leader's side of a simulated process: record, confirm, reply and fence, in the order that the real leader must
//! follow.

use super::{
    mutation::Mutation,
    node::{Context, LEASE_US, Node, Packet, send},
    replica::{Change, Payload},
};
use machine::At;
use machine::{
    allowance::{Acquire, Recall, Served},
    member::NodeId,
};
use session::{
    clock::ClusterClock,
    denials::{DenialReview, ReviewedEntry},
    lease_table::{LeaseTable, PendingFence, ProcessId},
};
use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc};

/// A leader's state for one term.
pub(super) struct Leading {
    pub(super) elected_us: u64,
    /// Set once the first entry of this term is applied.
    pub(super) clock: Option<ClusterClock>,
    pub(super) leases: LeaseTable,
    denials: DenialReview,
    pub(super) utc: BTreeMap<NodeId, (u64, u64)>,
    pub(super) unconfirmed: Vec<(u64, NodeId, Packet)>,
    pub(super) acquires: Vec<(NodeId, Acquire)>,
    pub(super) in_flight: Option<usize>,
    pub(super) fences: Vec<(u64, usize, PendingFence)>,
    pub(super) forgetting: Vec<NodeId>,
    /// Nodes whose tenancy is about to end, with the entry that ends it.
    pub(super) ending: BTreeMap<NodeId, usize>,
}

/// The age of an entry's timestamp with [`Mutation::StampedBeforeReports`].
const STALE_STAMP_US: u64 = 300_000;

/// The process id that the leader tracks. With [`Mutation::LeasesByNode`], all processes of a node share one id.
fn known_process(process: u64, mutation: Option<Mutation>) -> u64 {
    if mutation == Some(Mutation::LeasesByNode) { 0 } else { process }
}

/// Each simulated node has one disk, so all its processes have the same lock.
const fn process_id(incarnation: u64) -> ProcessId {
    ProcessId { incarnation, lock: Some(NonZeroU64::MIN) }
}

impl Node {
    pub(super) fn elected(&mut self, context: &mut Context<'_>) {
        let now_us = self.now(context);
        let members: Vec<NodeId> = match context.mutation {
            Some(Mutation::NoNewLeaderRule) => Vec::new(),
            _ => self.initial.members.iter().copied().collect(),
        };
        let mut leases = match context.mutation {
            Some(Mutation::NoLeaseMargin) => LeaseTable::with_wait(LEASE_US, LEASE_US, now_us, members),
            _ => LeaseTable::elected(LEASE_US, now_us, members),
        };
        // No disk is cloned here, so a node's own report accounts for the leases of earlier leaders.
        leases.inherit(&[], now_us);
        self.leading = Some(Leading {
            elected_us: now_us,
            clock: None,
            leases,
            denials: DenialReview::new(LEASE_US),
            utc: BTreeMap::new(),
            unconfirmed: Vec::new(),
            acquires: Vec::new(),
            in_flight: None,
            fences: Vec::new(),
            forgetting: Vec::new(),
            ending: BTreeMap::new(),
        });
        let mut out = Vec::new();
        self.consensus.propose(Payload::Nothing, &mut out);
        send(out, context);
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one packet")]
    pub(super) fn serve(
        &mut self,
        from: NodeId,
        sequence: u64,
        process: u64,
        enforced: u64,
        utc_ms: u64,
        acquire: Option<Acquire>,
        context: &mut Context<'_>,
    ) {
        let now_us = self.now(context);
        let before_own_term = context.mutation == Some(Mutation::AuthorityBeforeOwnTerm);
        let ready = self.consensus.leads() && (self.consensus.has_committed_in_term() || before_own_term);
        let is_member = self.replica.members.contains(&from) && !self.replica.leaving.contains(&from);
        let read_index = self.consensus.commit() as u64;
        let mut out = Vec::new();
        let Some(leading) = self.leading.as_mut().filter(|_| ready && is_member) else { return };
        leading.utc.insert(from, (utc_ms, now_us));
        leading.leases.report(from, process_id(process), enforced);
        leading.acquires.extend(acquire.map(|acquire| (from, acquire)));
        // Grant no lease until the tenancy has ended, so that the lease's read index includes the end.
        if leading.ending.contains_key(&from) && context.mutation != Some(Mutation::LeaseWhileEnding) {
            return self.lead(context);
        }
        // First record the grant, then take the read index, then confirm, then reply.
        if context.mutation != Some(Mutation::GrantBookedAfterReadIndex) {
            leading.leases.grant(from, process_id(known_process(process, context.mutation)), now_us);
        }
        let granted = Packet::Granted { sequence, process, ttl_us: leading.leases.ttl_us(), read_index };
        if context.mutation == Some(Mutation::NoQuorumRound) {
            context.out.push((from, granted));
        } else {
            let round = self.consensus.begin_round(&mut out);
            leading.unconfirmed.push((round, from, granted));
        }
        send(out, context);
        self.lead(context);
    }

    pub(super) fn applied_as_leader(
        &mut self,
        number: usize,
        payload: &Payload,
        mut served: Served,
        context: &mut Context<'_>,
    ) {
        let now_us = self.now(context);
        let last = self.replica.at;
        let members: Vec<NodeId> = self.replica.members.iter().copied().collect();
        let Some(leading) = self.leading.as_mut() else { return };
        match payload {
            Payload::Nothing => {
                let mut last = last;
                if context.mutation == Some(Mutation::TickJumpsForward) {
                    last.tick.0 += 1_500_000;
                }
                leading.clock = Some(match context.mutation {
                    Some(Mutation::TickUnscaled) => ClusterClock::with_drift_percent(last, now_us, 0),
                    _ => ClusterClock::anchor(last, now_us),
                });
            }
            Payload::Acquires { acquires, .. } => {
                leading.in_flight = leading.in_flight.filter(|in_flight| *in_flight != number);
                let is_gone = &|node, process| !members.contains(&node) || leading.leases.is_replaced(node, process);
                let entry = ReviewedEntry {
                    acquires,
                    at: last,
                    limits: &self.replica.limits,
                    buckets: &self.replica.buckets,
                    is_gone,
                };
                let allowances = leading.denials.review(&entry, &mut served.answers, now_us);
                for (acquire, answer) in acquires.iter().zip(served.answers) {
                    let process = acquire.incarnation;
                    context.out.push((acquire.node, Packet::Answered { request: acquire.request, process, answer }));
                }
                if context.mutation != Some(Mutation::NoRecalls) {
                    context.out.extend(allowances.into_iter().map(|it| (it.node, Packet::AllowanceRecalled(it))));
                    let mut recalls: BTreeMap<NodeId, Vec<Recall>> = BTreeMap::new();
                    for recall in served.recalls {
                        recalls.entry(recall.node).or_default().push(recall);
                    }
                    context.out.extend(recalls.into_iter().map(|(to, recalls)| (to, Packet::Recalled(recalls))));
                }
            }
            Payload::End { node, .. } => {
                leading.ending.retain(|ending, entry| ending != node || *entry != number);
            }
            Payload::Write { write, .. } => {
                let fence = leading.leases.fence(number as u64, members);
                leading.fences.push((*write, number, fence));
            }
        }
    }

    /// The leader's work on each tick and acknowledgement.
    pub(super) fn lead(&mut self, context: &mut Context<'_>) {
        if !self.consensus.leads() {
            self.leading = None;
            return;
        }
        self.follow(context);
        let now_us = self.now(context);
        let (confirmed, voters) = (self.consensus.confirmed_round(), self.voters);
        let Some(leading) = self.leading.as_mut() else { return };
        for (_, to, granted) in leading.unconfirmed.extract_if(.., |(round, _, _)| *round <= confirmed) {
            if context.mutation == Some(Mutation::GrantBookedAfterReadIndex)
                && let Packet::Granted { process, .. } = &granted
            {
                leading.leases.grant(to, process_id(*process), now_us);
            }
            context.out.push((to, granted));
        }
        for (write, number, _) in leading.fences.extract_if(.., |(_, _, fence)| fence.poll(&leading.leases, now_us)) {
            context.trace.acknowledged(write, number as u64, context.real_us);
        }
        let Some(clock) = leading.clock.as_mut() else { return };
        let utc: Vec<u64> = leading
            .utc
            .values()
            .filter(|(_, heard_us)| now_us.saturating_sub(*heard_us) < 2_000_000)
            .map(|(utc_ms, heard_us)| utc_ms + (now_us - heard_us) / 1_000)
            .collect();
        clock.steer(now_us, voters, &utc);
        let at = clock.now(now_us);
        let stale = clock.now(now_us.saturating_sub(STALE_STAMP_US));
        let mut out = Vec::new();
        self.end_tenancies(at, context);
        let Some(leading) = self.leading.as_mut() else { return };
        if leading.in_flight.is_none() && !leading.acquires.is_empty() {
            let acquires = std::mem::take(&mut leading.acquires).into_iter().map(|(_, acquire)| acquire).collect();
            let at = if context.mutation == Some(Mutation::StampedBeforeReports) { stale } else { at };
            leading.in_flight =
                Some(self.consensus.propose(Payload::Acquires { at, acquires: Arc::new(acquires) }, &mut out));
        }
        for node in self.replica.leaving.iter().filter(|node| self.replica.members.contains(*node)) {
            let over =
                leading.leases.over_us(*node).is_none_or(|over_us| now_us >= over_us) && now_us > leading.elected_us;
            if over && !leading.forgetting.contains(node) {
                leading.forgetting.push(*node);
                let change = Change::Forget(*node);
                self.consensus.propose(Payload::Write { at, write: u64::MAX, change }, &mut out);
            }
        }
        send(out, context);
    }

    /// Ends the tenancies of processes that can no longer hold a lease.
    fn end_tenancies(&mut self, at: At, context: &mut Context<'_>) {
        let now_us = self.now(context);
        let Some(leading) = self.leading.as_mut() else { return };
        let mut over: Vec<(NodeId, u32)> = Vec::new();
        for (node, tenancy) in &self.replica.buckets.tenancies {
            let Some(process) = tenancy.process else { continue };
            let process = known_process(process, context.mutation);
            let now_us =
                now_us + if context.mutation == Some(Mutation::SeatEndsBeforeLease) { LEASE_US / 2 } else { 0 };
            if !leading.ending.contains_key(node) && leading.leases.is_process_over(*node, process, now_us) {
                over.push((*node, tenancy.number));
            }
        }
        if context.mutation == Some(Mutation::EndInAnotherTerm) {
            // The bug: an end that was decided in one term is written when this node leads again.
            let term = self.consensus.term();
            let late = self.looked_over.iter().filter(|(_, looked)| **looked < term).map(|(of, _)| *of).collect();
            self.looked_over.retain(|_, looked| *looked >= term);
            self.looked_over.extend(std::mem::replace(&mut over, late).into_iter().map(|of| (of, term)));
        }
        let mut out = Vec::new();
        for (node, number) in over {
            leading.ending.insert(node, self.consensus.propose(Payload::End { at, node, number }, &mut out));
        }
        send(out, context);
    }

    /// An admin write arrives at the leader.
    pub fn write(&mut self, write: u64, change: Change, context: &mut Context<'_>) {
        let now_us = self.now(context);
        let Some(clock) = self.leading.as_ref().and_then(|leading| leading.clock.as_ref()) else { return };
        let at = clock.now(now_us);
        let mut out = Vec::new();
        self.consensus.propose(Payload::Write { at, write, change }, &mut out);
        send(out, context);
    }
}
