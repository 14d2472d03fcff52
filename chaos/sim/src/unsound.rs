//! Injected standing-share bugs in the replicated state. Each serves requests with the real code, and before or after
//! that does what a missing rule would have allowed.

use super::{mutation::Mutation, replica::Replica};
use imbl::OrdMap;
use machine::{
    allowance::{Acquire, BucketId, Refill, Served, ShareGrant, Tenancy},
    bucket::{AllowanceId, AllowanceUse, Bucket, BucketReport, Share},
    limit::Rule,
    member::NodeId,
    time::{Tick, Wall},
};
use std::sync::Arc;

/// State that the injected bugs keep.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// Every share that was ever granted.
    granted: OrdMap<AllowanceId, Share>,
    /// The size and the window of each unconfirmed allowance that was not closed yet.
    pub(super) unconfirmed: OrdMap<AllowanceId, (u64, Wall)>,
}

/// Ids from here on are not real nodes. A share that is never disowned is recorded under such an id.
const NOT_A_NODE: NodeId = 1_000;

impl Replica {
    pub(super) fn serve_shares(&mut self, acquires: &[Acquire], mutation: Mutation) -> Served {
        let acquires = &self.mischarge(acquires, mutation);
        self.before(acquires, mutation);
        let before = self.buckets.buckets.clone();
        let mut served = self.serve_soundly(acquires);
        for (answer, acquire) in served.answers.iter_mut().zip(acquires) {
            if mutation == Mutation::ShareBeyondRoom {
                self.share_without_room(acquire, answer);
            }
            for grant in &mut answer.shares {
                self.after_grant(acquire.node, grant, mutation);
            }
        }
        if mutation == Mutation::NeverDisowned {
            for (id, node) in disowned(acquires) {
                let lost = before.get(id).and_then(|bucket| bucket.shares().iter().find(|share| share.node == node));
                self.leave_recorded(id, lost.copied());
            }
        }
        served
    }

    fn before(&mut self, acquires: &[Acquire], mutation: Mutation) {
        for acquire in acquires {
            let says_so = acquire.reports.iter().any(|(_, spent)| *spent == BucketReport::NoShare);
            let tenancy = self.buckets.tenancies.get(&acquire.node).copied().unwrap_or_default();
            let is_other = tenancy.process.is_some_and(|process| process != acquire.incarnation);
            let session = self.buckets.sessions.get(&acquire.node);
            let is_fresh =
                session.is_none_or(|last| last.incarnation != acquire.incarnation || acquire.request > last.request);
            let may = match mutation {
                Mutation::OldRequestDisowns => !is_other,
                Mutation::SessionDecides => is_fresh,
                Mutation::AnyProcessDisowns => is_other,
                _ => false,
            };
            if says_so && may {
                let (process, request) = (Some(acquire.incarnation), acquire.request - 1);
                self.buckets.tenancies.insert(acquire.node, Tenancy { process, request, ..tenancy });
            }
            if mutation == Mutation::NewProcessEndsShares && is_other {
                self.buckets.end_tenancy(acquire.node, tenancy.number, self.at.tick);
            }
            if mutation == Mutation::UnknownCloseReturns {
                for (id, report) in &acquire.reports {
                    let BucketReport::Closed { allowance, spent } = *report else { continue };
                    let lost = self.memory.granted.get(&allowance).copied();
                    let is_gone = |bucket: &Arc<Bucket>| bucket.shares().iter().all(|share| share.id != allowance);
                    if self.buckets.buckets.get(id).is_some_and(is_gone) {
                        self.return_to(id, lost.map_or(0, |lost| u64::from(lost.burst).saturating_sub(spent)));
                    }
                }
            }
        }
    }

    /// Adds tokens that the bucket never granted, by closing a fake share.
    pub(super) fn return_to(&mut self, id: &BucketId, tokens: u64) {
        let Some(bucket) = self.buckets.buckets.get_mut(id).filter(|_| tokens > 0) else { return };
        let share = Share {
            id: AllowanceId::MAX - 1,
            node: NOT_A_NODE,
            request: 0,
            generation: 0,
            ends: Tick(u64::MAX),
            tenancy: 0,
            burst: u32::try_from(tokens).unwrap_or(0),
            level: 0,
            one_of: 0,
        };
        let shares = bucket.shares().iter().copied().chain([share]).collect();
        let mut changed = Bucket::clone(bucket).with_shares(shares);
        changed.close_share(NOT_A_NODE, AllowanceUse { allowance: share.id, spent: 0, is_closed: true });
        *bucket = Arc::new(changed);
    }

    fn after_grant(&mut self, node: NodeId, grant: &mut ShareGrant, mutation: Mutation) {
        let recorded = self.buckets.buckets.get(&grant.bucket);
        let recorded =
            recorded.and_then(|bucket| bucket.shares().iter().find(|share| share.id == grant.share)).copied();
        if let Some(share) = recorded {
            self.memory.granted.insert(share.id, share);
        }
        match (mutation, &mut grant.refill) {
            (Mutation::BucketKeepsShareRate, _) => self.change_share(node, grant, |share| share.one_of = u32::MAX),
            (Mutation::BucketKeepsShareRoom, _) => self.change_share(node, grant, |share| share.burst = 0),
            (Mutation::ShareToWindowEnd, Refill::Never { ttl_us } | Refill::Reported { ttl_us }) => {
                *ttl_us = *ttl_us / 98 * 100
            }
            _ => {}
        }
    }

    /// Turns a light caller's allowance into a share, as if the bucket had capacity for one.
    fn share_without_room(&mut self, acquire: &Acquire, answer: &mut machine::allowance::AcquireReply) {
        let members = self.sharers().max(1);
        for (id, spent) in &acquire.reports {
            let Some(Rule::Rate(rate)) = self.limits.get(&id.limit).map(|limit| limit.rule) else { continue };
            let Some(place) = answer.grants.iter().position(|grant| grant.bucket == *id) else { continue };
            let burst = rate.burst / u64::from(members);
            if *spent != BucketReport::NoShare || burst == 0 {
                continue;
            }
            let tenancy = self.buckets.tenancies.get(&acquire.node).map_or(0, |tenancy| tenancy.number);
            let grant = answer.grants.remove(place);
            answer.shares.push(ShareGrant {
                bucket: id.clone(),
                share: grant.allowance,
                tenancy,
                generation: u64::MAX,
                burst,
                level: burst,
                refill: Refill::Rate { tokens: rate.tokens, period_us: rate.period_us * u64::from(members) },
                left: grant.left,
            });
        }
    }

    fn leave_recorded(&mut self, id: &BucketId, lost: Option<Share>) {
        let Some(lost) = lost else { return };
        let node = NOT_A_NODE + lost.node;
        self.buckets.tenancies.insert(node, Tenancy { number: lost.tenancy, process: None, request: 0 });
        self.change_shares(id, |shares| {
            if shares.iter().all(|share| share.node != node && share.id != lost.id) {
                shares.push(Share { node, ..lost });
            }
        });
    }

    fn change_share(&mut self, node: NodeId, grant: &ShareGrant, change: impl Fn(&mut Share)) {
        self.change_shares(&grant.bucket, |shares| {
            shares.iter_mut().filter(|share| share.node == node && share.id == grant.share).for_each(&change);
        });
    }

    fn change_shares(&mut self, id: &BucketId, change: impl FnOnce(&mut Vec<Share>)) {
        let Some(bucket) = self.buckets.buckets.get_mut(id) else { return };
        let mut shares: Vec<Share> = bucket.shares().iter().copied().collect();
        change(&mut shares);
        *bucket = Arc::new(Bucket::clone(bucket).with_shares(shares.into_iter().collect()));
    }
}

/// The (bucket, node) pairs for which a node declares that it holds no share.
fn disowned(acquires: &[Acquire]) -> impl Iterator<Item = (&BucketId, NodeId)> {
    let of = |acquire: &'_ Acquire| acquire.node;
    acquires.iter().flat_map(move |acquire| {
        let node = of(acquire);
        acquire.reports.iter().filter(|(_, spent)| *spent == BucketReport::NoShare).map(move |(id, _)| (id, node))
    })
}
