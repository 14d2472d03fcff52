//! The buckets of all limits, and the fixed order of steps that serves a log entry's requests.

use super::{
    Acquire, AcquireReply, BucketId, DeniedBucket, Division, Grant, Places, Recall, Refill, ShareGrant, Tenancies,
    allocation_batch::AllocationBatch,
    allocator::{Allocator, Allotment},
    places::Occasion,
    tenancy::Tenant,
};
use crate::{
    Feature,
    bucket::{
        Allowance, AllowanceId, Bucket, BucketReport, Incarnation, QuotaReport, QuotaShareWanted, Share, ShareWanted,
        Terms,
    },
    cap::{ACQUIRES_PER_ENTRY_MAX, BUCKETS_MAX, RECALLS_PER_ENTRY_MAX, REPORTS_PER_ACQUIRE_MAX, SHARES_MAX},
    limit::Rule,
    member::NodeId,
    name::Name,
    plan::LimitSource,
    time::{At, Tick, Wall},
    usage::UsageBook,
    usage_ledger::UsageLedger,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How many buckets on each side of a new one are compared with it, to share what they keep for plans.
const NEIGHBOURS: usize = 4;

/// The buckets of all limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buckets {
    /// The buckets by limit and subject. An absent bucket is full, unless its limit has a division.
    pub buckets: OrdMap<BucketId, Arc<Bucket>>,
    /// The last request of each node's process.
    pub sessions: OrdMap<NodeId, AcquireSession>,
    /// Which process of each node may hold shares.
    pub tenancies: Tenancies,
    /// The id of the next allowance or share.
    pub next_allowance: AllowanceId,
    /// The number of shares in all buckets, including those whose tenancy has ended.
    pub shares: usize,
    /// The notices of thresholds and, below [`Feature::UsageLedger`], the closed windows of quotas.
    pub usage: UsageBook,
    /// What the subjects of quotas have used.
    pub ledger: UsageLedger,
    /// The buckets of limits on requests in flight.
    pub places: Places,
    /// The rates that have a crowd.
    pub divisions: OrdMap<Name, Arc<Division>>,
}

/// A node's latest request, for detecting duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquireSession {
    /// The process that sent it.
    pub incarnation: Incarnation,
    /// The number of that process's latest request with wants.
    pub request: u64,
}

/// The result of serving the requests of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// One reply per request, in request order.
    pub answers: Vec<AcquireReply>,
    /// Shares to recall.
    pub recalls: Vec<Recall>,
}

/// What the cluster's size and feature level mean for its buckets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sharing {
    /// The number of nodes among which a bucket is divided into standing shares; 0 disables shares.
    members: u32,
    /// Whether quotas keep tallies.
    tallies: bool,
    /// Whether shares are sized by the nodes in use.
    is_sticky: bool,
    /// Whether nodes may hold places.
    has_places: bool,
    /// Whether rates may be divided.
    has_crowds: bool,
}

impl Sharing {
    /// For a cluster at this feature level, with this many members that are not leaving.
    #[must_use]
    pub const fn at_level(level: u32, members: u32) -> Self {
        Self {
            members: if Feature::Shares.is_at(level) { members } else { 0 },
            tallies: Feature::Tallies.is_at(level),
            is_sticky: Feature::StickyShares.is_at(level),
            has_places: Feature::InFlight.is_at(level),
            has_crowds: Feature::Crowds.is_at(level),
        }
    }
}

impl Buckets {
    /// Serves the requests of many nodes at one instant, in exactly this order: refill, expire, book, grant. Each step
    /// finishes for all touched buckets before the next begins. See [`Bucket::refill`] for why the order matters.
    pub fn serve(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        terms: Terms,
        sharing @ Sharing { members, tallies, is_sticky, has_places, has_crowds }: Sharing,
        acquires: &[Acquire],
    ) -> Served {
        let mut tenants: Vec<Tenant> = match members {
            0 => Vec::new(),
            _ => acquires
                .iter()
                .take(ACQUIRES_PER_ENTRY_MAX)
                .map(|acquire| self.tenant(acquire, tallies, has_places, has_crowds))
                .collect(),
        };
        if has_crowds {
            self.serve_divisions(limits, (at, members), acquires, &mut tenants);
        }
        let mut allocator = Allocator::load(self, (limits, at.wall), acquires, BUCKETS_MAX, tallies);
        allocator.refill_and_expire(at, &self.tenancies);
        let terms = terms.clamped();
        allocator.book(&tenants, at, terms, is_sticky);
        if tallies {
            allocator.acquires.iter().for_each(|acquire| self.skip_void_requests(acquire));
        }
        let fresh: Vec<bool> = allocator.acquires.iter().map(|acquire| self.is_fresh(acquire)).collect();
        allocator.demands.retain(|demand| fresh.get(demand.acquire).copied().unwrap_or(false));
        for allotment in &mut allocator.allotments {
            allotment.quota_share.take_if(|_| fresh.get(allotment.acquire) != Some(&true));
        }
        AllocationBatch::new(&mut allocator, at, terms, self.next_allowance).divide();
        let mut recalls = if members == 0 { Vec::new() } else { allocator.recall(at) };
        self.record_grants(&mut allocator, &tenants, at, terms, sharing);
        if is_sticky {
            recalls
                .extend(allocator.oversized_shares(members).take(RECALLS_PER_ENTRY_MAX.saturating_sub(recalls.len())));
        }
        let answers = answers(&allocator, &tenants, acquires.len(), at, terms);
        let served = allocator.acquires;
        allocator.store(&mut self.buckets, &mut self.shares, &mut self.usage, (limits, at.wall));
        served.iter().for_each(|acquire| self.usage.book_late(acquire, REPORTS_PER_ACQUIRE_MAX, at.wall));
        let mut result = Served { answers, recalls };
        if has_places {
            self.serve_places(limits, Occasion { at, terms, members }, (served, &tenants), &mut result);
        }
        result
    }

    /// Like `serve`, without shares.
    pub fn acquire(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        terms: Terms,
        acquires: &[Acquire],
    ) -> Vec<AcquireReply> {
        self.serve(limits, at, terms, Sharing::default(), acquires).answers
    }

    /// Turns allotments into allowances and shares. Allowances come first, because a share also takes leftover tokens.
    fn record_grants(
        &mut self,
        allocator: &mut Allocator<'_>,
        tenants: &[Tenant],
        at: At,
        terms: Terms,
        Sharing { members, is_sticky, .. }: Sharing,
    ) {
        let allotments = std::mem::take(&mut allocator.allotments);
        let granted = || allotments.iter().filter(|allotment| allotment.granted > 0 || allotment.quota_share.is_some());
        for allotment in granted().filter(|allotment| !allotment.is_light) {
            self.record_allowance(allocator, allotment, at, terms);
        }
        let mut room = SHARES_MAX.saturating_sub(self.shares);
        // The allotments of one bucket are adjacent.
        let light: Vec<&Allotment> = granted().filter(|allotment| allotment.is_light).collect();
        for of_bucket in light.chunk_by(|one, other| one.entry == other.entry) {
            let mut promised: u64 = of_bucket.iter().map(|allotment| allotment.granted).fold(0, u64::saturating_add);
            for allotment in of_bucket {
                promised = promised.saturating_sub(allotment.granted);
                let tenancy = tenants.get(allotment.acquire).map_or(0, |tenant| tenant.number);
                let share = ShareWanted { tenancy, members, promised, ..self.share_wanted(allocator, allotment) };
                if let Some(((target, call), acquire)) =
                    allotment.quota_share.zip(allocator.acquires.get(allotment.acquire))
                {
                    let bucket = allocator.entries.get(allotment.entry).and_then(|entry| entry.bucket.as_deref());
                    let members = if is_sticky { Bucket::quota_sharers(bucket, share.node, members) } else { members };
                    let share = ShareWanted { members, ..share };
                    self.record_quota_share(
                        allocator,
                        allotment,
                        at,
                        terms,
                        &QuotaShareWanted { acquire, share, target, call },
                    );
                    continue;
                }
                let bucket = allocator.entries.get_mut(allotment.entry).filter(|_| room > 0);
                let has_run_dry = allotment.returned.is_some_and(|returned| returned < allotment.granted);
                let grant = |bucket: &mut Bucket| match is_sticky {
                    true => bucket.grant_sticky_share(at, terms, &share, has_run_dry),
                    false => bucket.grant_share(at, terms, &share),
                };
                if bucket.and_then(|entry| entry.open(at)).is_some_and(grant) {
                    self.next_allowance = self.next_allowance.saturating_add(1);
                    room = room.saturating_sub(1);
                } else {
                    self.record_allowance(allocator, allotment, at, terms);
                }
            }
        }
        allocator.allotments = allotments;
    }

    /// Grants a standing share of a quota, or else an allowance for the waiting requests.
    fn record_quota_share(
        &mut self,
        allocator: &mut Allocator<'_>,
        allotment: &Allotment,
        at: At,
        terms: Terms,
        wanted: &QuotaShareWanted<'_>,
    ) {
        let entry = allocator.entries.get_mut(allotment.entry).filter(|entry| entry.grantable(at, terms) > 0);
        if entry.and_then(|entry| entry.open(at)).is_some_and(|bucket| bucket.grant_standing(at, terms, wanted)) {
            self.next_allowance = self.next_allowance.saturating_add(1);
        } else if allotment.granted > 0 {
            self.record_allowance(allocator, allotment, at, terms);
        }
    }

    /// Marks abandoned requests as seen. One that is still on its way would otherwise get tokens that no process closes.
    fn skip_void_requests(&mut self, acquire: &Acquire) {
        let void = acquire.reports.iter().filter_map(|(_, spent)| match *spent {
            BucketReport::Quota(QuotaReport::Void { last, .. }) => Some(last),
            _ => None,
        });
        if let Some(last) = void.max() {
            let known = self.sessions.get(&acquire.node).filter(|it| it.incarnation == acquire.incarnation);
            let request = known.map_or(last, |session| session.request.max(last));
            self.sessions.insert(acquire.node, AcquireSession { incarnation: acquire.incarnation, request });
        }
    }

    /// Whether a request is new, in which case it is recorded. A request without wants returns `false`: it is granted
    /// nothing, so it needs no duplicate check.
    fn is_fresh(&mut self, acquire: &Acquire) -> bool {
        if acquire.wants.is_empty() {
            return false;
        }
        let known = self.sessions.get(&acquire.node);
        let repeated = known
            .is_some_and(|session| session.incarnation == acquire.incarnation && acquire.request <= session.request);
        if !repeated {
            self.sessions
                .insert(acquire.node, AcquireSession { incarnation: acquire.incarnation, request: acquire.request });
        }
        !repeated
    }

    fn share_wanted(&self, allocator: &Allocator<'_>, allotment: &Allotment) -> ShareWanted {
        let (node, request) =
            allocator.acquires.get(allotment.acquire).map_or((0, 0), |acquire| (acquire.node, acquire.request));
        let (id, least) = (self.next_allowance, allotment.granted);
        ShareWanted { id, node, tenancy: 0, request, members: 0, least, promised: 0 }
    }

    /// Turns granted tokens into an allowance.
    fn record_allowance(&mut self, allocator: &mut Allocator<'_>, allotment: &Allotment, at: At, terms: Terms) {
        let Some(acquire) = allocator.acquires.get(allotment.acquire) else { return };
        let Some(bucket) = allocator.entries.get_mut(allotment.entry).and_then(|entry| entry.open(at)) else { return };
        let ttl_us = bucket.ttl_us(at, terms);
        let allowance = Allowance {
            node: acquire.node,
            incarnation: acquire.incarnation,
            request: acquire.request,
            granted: allotment.granted,
            spent: 0,
            ttl_us,
            expires: terms.end(at, ttl_us),
            expired: false,
        };
        bucket.grant(self.next_allowance, allowance);
        self.next_allowance = self.next_allowance.saturating_add(1);
    }

    /// A copy of a bucket brought up to `at`, for display; `None` if its limit does not exist or has no tokens.
    #[must_use]
    pub fn peek(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Bucket> {
        let stored = self.buckets.get(id);
        let subject = self.token_limit(limits, at.wall, id, stored.map(|bucket| &**bucket))?;
        let Some(mut bucket) = stored.map(|bucket| Bucket::clone(bucket)) else {
            let mut absent = Bucket::full(&subject.limit, at);
            absent.show(&subject, at.wall);
            return Some(absent);
        };
        bucket.advance(&subject, at, &self.tenancies, false);
        Some(bucket)
    }

    /// Checks up to `most` buckets after `after` and removes those that are full again. Called for every entry, so that
    /// unused buckets disappear without making any entry slow. Returns where to resume, or `None` at the end.
    ///
    /// A remaining bucket is not rewritten merely because time has passed.
    pub fn sweep(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        after: Option<&BucketId>,
        most: usize,
    ) -> Option<BucketId> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, |id| Excluded(id.clone()));
        let (mut checked, mut last) = (Vec::new(), None);
        for (count, (id, bucket)) in (1..=most).zip(self.buckets.range((from, Unbounded))) {
            if !self.is_held_throughout(limits, at, id, bucket) {
                checked.push((id.clone(), Arc::clone(bucket)));
            }
            if count == most {
                last = Some(id.clone());
            }
        }
        for (id, bucket) in &checked {
            let (mut now, window) = (Bucket::clone(bucket), bucket.rule().window());
            let (closed, kept, is_over) = match self.token_limit(limits, at.wall, id, Some(bucket)) {
                Some(subject) => {
                    let closed = now.advance(&subject, at, &self.tenancies, false);
                    ([closed, None], subject.retention(), now.is_absent())
                }
                // The limit was deleted. Keep the bucket until no node holds its tokens, because a limit recreated
                // before then must count them.
                None => {
                    let billed = window.filter(|_| limits.keeps_usage());
                    let closed = billed.and_then(|window| now.turn(at, &self.tenancies, window));
                    now.expire(at, &self.tenancies);
                    let is_over = now.outstanding() == 0 && now.shares().is_empty();
                    let last = billed.filter(|_| is_over).and_then(|_| now.closed_usage(at.wall));
                    ([closed, last], self.usage.kept_without_limit(limits, id), is_over)
                }
            };
            let is_changed = closed.iter().any(Option::is_some) || now.billing() != bucket.billing();
            for (closed, window) in closed.into_iter().filter_map(|closed| closed.zip(window)) {
                self.usage.add(id, closed, window, kept);
            }
            let ended = bucket.shares().len().saturating_sub(now.shares().len());
            self.shares = self.shares.saturating_sub(ended);
            if is_over {
                self.buckets.remove(id);
            } else if is_changed || ended > 0 || now.allowances() != bucket.allowances() {
                // Store the expiry: the capacity it frees refills only from the time the expiry is applied.
                self.buckets.insert(id.clone(), Arc::new(now));
            }
        }
        last
    }

    /// Forgets a node that can no longer hold a lease. This ends its shares; its allowances expire on their own.
    pub fn forget(&mut self, node: NodeId, now: Tick) {
        self.places.end_tenancy(node, now);
        self.vacate_seats(node, now);
        self.sessions.remove(&node);
        self.tenancies.remove(&node);
    }

    /// Forgets all buckets, places, divisions, sessions and tenancies. Only the next allowance id and the usage are kept. Windows
    /// that cannot continue after `now` are added to the history first.
    pub(crate) fn forget_all(&mut self, limits: &impl LimitSource, now: Wall) {
        let mut usage = std::mem::take(&mut self.usage);
        for (id, bucket) in self.buckets.iter().filter(|_| limits.keeps_usage()) {
            let kept = match limits.subject_limit(id, now, None) {
                Some(_) if now < bucket.window_end() => continue,
                Some(subject) => subject.retention(),
                None => usage.kept_without_limit(limits, id),
            };
            if let Some((closed, window)) = bucket.closed_usage(now).zip(bucket.rule().window()) {
                usage.add(id, closed, window, kept);
            }
        }
        let ledger = std::mem::take(&mut self.ledger);
        *self = Self { next_allowance: self.next_allowance, usage, ledger, ..Self::default() };
    }
}

/// Stores a bucket, which shares memory with the registry and with its neighbours. Returns whether its id was new.
pub(crate) fn insert_shared(
    buckets: &mut OrdMap<BucketId, Arc<Bucket>>,
    limits: &impl LimitSource,
    id: &BucketId,
    mut bucket: Arc<Bucket>,
) -> bool {
    if let Some(own) = Arc::get_mut(&mut bucket).filter(|own| own.billing().is_some()) {
        let before = buckets.range::<_, BucketId>(..id).rev().take(NEIGHBOURS);
        let after = buckets.range::<_, BucketId>(id..).take(NEIGHBOURS);
        own.share_billing(before.chain(after).map(|(_, other)| &**other));
    }
    buckets.insert(limits.shared_id(id), bucket).is_none()
}

/// Builds the reply to each request. Remaining tokens and retry times are known only after all requests are served.
fn answers(allocator: &Allocator<'_>, tenants: &[Tenant], asked: usize, at: At, terms: Terms) -> Vec<AcquireReply> {
    let mut answers = vec![AcquireReply::default(); asked];
    for allotment in &allocator.allotments {
        let Some(answer) = answers.get_mut(allotment.acquire) else { continue };
        let Some(acquire) = allocator.acquires.get(allotment.acquire) else { continue };
        let Some(entry) = allocator.entries.get(allotment.entry) else { continue };
        let bucket = entry.bucket.as_deref();
        answer.grants.extend(bucket.into_iter().flat_map(|bucket| standing(bucket, entry.id, acquire)));
        answer.shares.extend(bucket.into_iter().flat_map(|bucket| quota_shares(bucket, entry.id, acquire)));
        if let Some(tenant) = tenants.get(allotment.acquire).filter(|tenant| tenant.holds) {
            let is_its = |share: &&Share| (share.tenancy, share.request) == (tenant.number, acquire.request);
            let its =
                |bucket: &Bucket| bucket.shares().iter().filter(is_its).find(|it| it.node == acquire.node).copied();
            answer.shares.extend(bucket.and_then(|bucket| Some(share_grant(bucket, entry.id, &its(bucket)?, at))));
        }
        // While recalled shares may still come back, or a window is about to begin, requests keep waiting.
        if let Some(cost) = allotment.short
            && !entry.is_between_windows(at)
            && !bucket.is_some_and(|bucket| bucket.is_recalling(at.tick, terms))
        {
            answer.denied.push(DeniedBucket { bucket: entry.id.clone(), due_us: entry.due_us(cost, at) });
        }
    }
    for (acquire, remainder) in allocator.remainders() {
        if let Some(answer) = answers.get_mut(acquire) {
            answer.grants.push(remainder);
        }
    }
    answers
}

/// The standing shares that a quota granted to a request, or to a duplicate of it.
fn quota_shares<'a>(bucket: &'a Bucket, id: &'a BucketId, acquire: &'a Acquire) -> impl Iterator<Item = ShareGrant> {
    let its = bucket.standing().filter(|(_, it)| it.is_of(acquire) && it.request == acquire.request);
    its.map(|(mark, allowance)| ShareGrant {
        bucket: id.clone(),
        share: mark.id,
        tenancy: mark.tenancy,
        generation: mark.generation,
        burst: allowance.granted,
        level: allowance.granted,
        refill: Refill::Reported { ttl_us: allowance.ttl_us },
        left: bucket.left_for(acquire),
    })
}

/// Describes a share to its node, for the request that obtained it or a duplicate of that request.
fn share_grant(bucket: &Bucket, id: &BucketId, share: &Share, at: At) -> ShareGrant {
    let refill = match bucket.rule() {
        Rule::Rate(rate) if share.one_of > 0 => {
            let period_us = rate.period_us.saturating_mul(share.one_of.into());
            Refill::Rate { tokens: rate.tokens, period_us }
        }
        // The limit has since changed from a quota to a rate. The node closes the share when it sees that.
        Rule::Rate(_) | Rule::InFlight(_) => Refill::Never { ttl_us: 0 },
        Rule::Quota(_) => Refill::Never { ttl_us: bucket.share_ttl_us(at) },
    };
    ShareGrant {
        bucket: id.clone(),
        share: share.id,
        tenancy: share.tenancy,
        generation: share.generation,
        burst: share.burst.into(),
        level: share.level.into(),
        refill,
        left: bucket.available(),
    }
}

/// The unexpired allowances that a bucket granted to a request. For a duplicate request this repeats the first reply,
/// which may have been lost with its leader. Repeating is safe: the holder accepts a reply only once, and counts the
/// lifetime from when it first sent the request.
///
/// A quota with a tally also repeats expired ones, without a lifetime, so that the process closes them.
fn standing<'a>(bucket: &'a Bucket, id: &'a BucketId, acquire: &'a Acquire) -> impl Iterator<Item = Grant> + 'a {
    let is_its = |(number, it): &(AllowanceId, &Allowance)| {
        it.is_of(acquire)
            && it.request == acquire.request
            && (!it.expired || bucket.tally().is_some())
            && !bucket.is_standing(*number)
    };
    bucket.allowances().iter().filter(is_its).map(|(number, allowance)| Grant {
        bucket: id.clone(),
        allowance: number,
        amount: allowance.granted,
        ttl_us: if allowance.expired { 0 } else { allowance.ttl_us },
        left: bucket.left_for(acquire),
    })
}
