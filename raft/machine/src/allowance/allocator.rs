//! The buckets that one log entry touches: each is looked up once, changed in memory, and stored once.
//!
//! Requests refer to buckets by name. This module resolves names to indexes into the lists of [`Allocator`], so that no
//! later step compares names: with 10,000 buckets and three nodes in one log entry, that took most of the time.

use super::{Acquire, BucketId, Buckets, Grant, Recall, Tenancies, insert_shared, tenancy::Tenant};
use crate::{
    bucket::{ASK_AGAIN_US, AllowanceUse, Bucket, BucketReport, CrowdReport, Limit, QuotaReport, Terms},
    cap::{
        ACQUIRES_PER_ENTRY_MAX, LIMIT_TOKENS_MAX, NO_ROOM_DUE_US, RECALLS_PER_ENTRY_MAX, REPORTS_PER_ACQUIRE_MAX,
        WAITING_MAX, WANTS_PER_ACQUIRE_MAX,
    },
    limit::{Rule, Window},
    member::NodeId,
    name::Name,
    plan::{LimitSource, SubjectLimit, TokenPlan},
    time::{At, Wall},
    usage::{UsageBook, WindowUsage},
    usage_ledger::QuotaStanding,
};
use imbl::OrdMap;
use std::{collections::BTreeSet, ops::Range, sync::Arc};

/// The retry delay for a deleted consumer. Its denial must not outlast the sign-up of a namesake.
const NO_PAYER_DUE_US: u64 = 10_000;

/// The working set of one log entry. Its parts refer to each other by index.
pub(super) struct Allocator<'a> {
    /// The requests being served.
    pub(super) acquires: &'a [Acquire],
    /// Each bucket once, sorted by id.
    pub(super) entries: Vec<BucketEntry<'a>>,
    /// One allotment per request and wanted bucket, sorted by bucket.
    pub(super) allotments: Vec<Allotment>,
    /// The demands, in request order.
    pub(super) demands: Vec<Demand>,
    /// The parts of all demands.
    pub(super) parts: Vec<DemandPart>,
    reports: Vec<SpendReport>,
    /// Whether quotas keep tallies.
    tallies: bool,
}

/// A bucket, stored or absent.
pub(super) struct BucketEntry<'a> {
    pub(super) id: &'a BucketId,
    /// The bucket's limit, if it exists and has tokens.
    limit: Option<SubjectLimit>,
    /// The plan of the newest token that the entry's requests name.
    token_plan: Option<TokenPlan>,
    /// The window that this entry has closed.
    closed: Option<(WindowUsage, Window)>,
    /// The lowest cost that found too few tokens, if that can reach a threshold.
    denied: Option<u64>,
    pub(super) bucket: Option<Arc<Bucket>>,
    was_there: bool,
    /// The number of shares in the stored bucket.
    stored_shares: usize,
    is_wanted: bool,
    /// Whether the bucket must be stored: more has changed than the passage of time.
    is_changed: bool,
    /// The bucket is absent and cannot be created, because the cap on buckets is reached.
    is_over_bucket_cap: bool,
    /// Whether the bucket is of a quota that keeps a tally.
    tallies: bool,
    /// See [`LimitSource::allows_reserves`].
    allows_reserves: bool,
}

/// The tokens that one request gets from one bucket.
pub(super) struct Allotment {
    pub(super) entry: usize,
    pub(super) acquire: usize,
    pub(super) granted: u64,
    /// Tokens recently granted to the node from this bucket.
    pub(super) served: u64,
    /// The lowest cost among waiting requests that found too few tokens here; `None` if none did.
    pub(super) short: Option<u64>,
    /// The node reported that it holds no share of this bucket, so it may be granted one.
    pub(super) is_light: bool,
    /// The tokens left in a share that the same request closed.
    pub(super) returned: Option<u64>,
    /// The `target` and `call` of the node's [`QuotaReport::WantsShare`].
    pub(super) quota_share: Option<(u64, u64)>,
}

/// A node's demand for one combination of limits.
pub(super) struct Demand {
    pub(super) acquire: usize,
    pub(super) node: NodeId,
    /// Waiting client requests not yet served.
    pub(super) unmet: u64,
    /// Expected client requests.
    pub(super) ahead: u64,
    /// Its range in [`Allocator::parts`].
    pub(super) parts: Range<usize>,
}

/// One bucket of a demand.
#[derive(Clone, Copy)]
pub(super) struct DemandPart {
    pub(super) allotment: usize,
    pub(super) entry: usize,
    /// Tokens per request; 0 if an earlier part of the demand names the same bucket.
    pub(super) cost: u64,
}

struct SpendReport {
    entry: usize,
    acquire: usize,
    content: BucketReport,
}

impl SpendReport {
    /// The allotment of the same request and bucket, if the request also wants tokens.
    fn allotment<'a>(&self, allotments: &'a mut [Allotment]) -> Option<&'a mut Allotment> {
        let place = allotments.binary_search_by_key(&(self.entry, self.acquire), |it| (it.entry, it.acquire));
        allotments.get_mut(place.ok()?)
    }
}

/// One reference to a bucket in a request.
struct Mention<'a> {
    id: &'a BucketId,
    acquire: usize,
    place: MentionSource,
}

enum MentionSource {
    Report(usize),
    Part(usize),
}

impl<'a> Allocator<'a> {
    /// Reads the requests, ignoring anything beyond their caps, and looks up the buckets they name. At most `most`
    /// buckets may be stored.
    pub(super) fn load(
        buckets: &Buckets,
        (limits, now): (&impl LimitSource, Wall),
        acquires: &'a [Acquire],
        most: usize,
        tallies: bool,
    ) -> Self {
        let mut allocator = Self {
            acquires: acquires.get(..ACQUIRES_PER_ENTRY_MAX).unwrap_or(acquires),
            entries: Vec::new(),
            allotments: Vec::new(),
            demands: Vec::new(),
            parts: Vec::new(),
            reports: Vec::new(),
            tallies,
        };
        let mut mentions = allocator.read();
        // Nodes send buckets sorted, so this only merges a few long runs. The sort is stable.
        mentions.sort_by(|one, other| one.id.cmp(other.id));
        for mention in &mentions {
            allocator.resolve(mention);
        }
        allocator.merge_parts();
        allocator.fetch(buckets, limits, now, most);
        allocator.refuse_reserves();
        allocator
    }

    fn read(&mut self) -> Vec<Mention<'a>> {
        let mut mentions = Vec::new();
        for (acquire, asked) in self.acquires.iter().enumerate() {
            for (id, report) in asked.reports.iter().take(REPORTS_PER_ACQUIRE_MAX) {
                mentions.push(Mention { id, acquire, place: MentionSource::Report(self.reports.len()) });
                self.reports.push(SpendReport { entry: 0, acquire, content: *report });
            }
            for want in asked.wants.iter().take(WANTS_PER_ACQUIRE_MAX).filter(|want| want.is_sound()) {
                let first = self.parts.len();
                for part in &want.parts {
                    mentions.push(Mention { id: &part.bucket, acquire, place: MentionSource::Part(self.parts.len()) });
                    self.parts.push(DemandPart { allotment: 0, entry: 0, cost: part.cost.max(1) });
                }
                self.demands.push(Demand {
                    acquire,
                    node: asked.node,
                    unmet: want.waiting.min(WAITING_MAX),
                    ahead: want.ahead.min(LIMIT_TOKENS_MAX),
                    parts: first..self.parts.len(),
                });
            }
        }
        mentions
    }

    /// Resolves the next mention to a bucket index. Mentions must come sorted by bucket id.
    fn resolve(&mut self, mention: &Mention<'a>) {
        if self.entries.last().is_none_or(|last| last.id != mention.id) {
            self.entries.push(BucketEntry {
                id: mention.id,
                limit: None,
                token_plan: None,
                closed: None,
                denied: None,
                bucket: None,
                was_there: false,
                stored_shares: 0,
                is_wanted: false,
                is_changed: false,
                is_over_bucket_cap: false,
                tallies: false,
                allows_reserves: true,
            });
        }
        let entry = self.entries.len().saturating_sub(1);
        match mention.place {
            MentionSource::Report(place) => {
                if let Some(report) = self.reports.get_mut(place) {
                    report.entry = entry;
                    match (report.content, self.entries.last_mut()) {
                        (BucketReport::Plan(plan), Some(entry)) => {
                            entry.token_plan = TokenPlan::newest(entry.token_plan, Some(plan));
                        }
                        // A charge needs a stored bucket, as a want does.
                        (BucketReport::Quota(QuotaReport::Charge { .. }), Some(entry)) => {
                            entry.is_wanted |= self.tallies;
                        }
                        _ => {}
                    }
                }
            }
            MentionSource::Part(place) => {
                if self.allotments.last().is_none_or(|last| (last.entry, last.acquire) != (entry, mention.acquire)) {
                    self.allotments.push(Allotment {
                        entry,
                        acquire: mention.acquire,
                        granted: 0,
                        served: 0,
                        short: None,
                        is_light: false,
                        returned: None,
                        quota_share: None,
                    });
                }
                let allotment = self.allotments.len().saturating_sub(1);
                if let Some(part) = self.parts.get_mut(place) {
                    *part = DemandPart { allotment, entry, ..*part };
                }
                if let Some(entry) = self.entries.last_mut() {
                    entry.is_wanted = true;
                }
            }
        }
    }

    /// Sums the costs of a bucket that one demand names twice. Checked separately, each part would see all remaining
    /// tokens.
    fn merge_parts(&mut self) {
        for demand in &self.demands {
            let mut rest = self.parts.get_mut(demand.parts.clone()).unwrap_or_default();
            while let Some((first, others)) = rest.split_first_mut() {
                for other in others.iter_mut().filter(|other| other.entry == first.entry) {
                    first.cost = first.cost.saturating_add(std::mem::take(&mut other.cost));
                }
                rest = others;
            }
        }
    }

    fn fetch(&mut self, all @ Buckets { buckets, .. }: &Buckets, limits: &impl LimitSource, now: Wall, most: usize) {
        let mut room = most.saturating_sub(buckets.len());
        let mut limit: Option<(Name, Limit)> = None;
        let mut allows_reserves = true;
        for entry in &mut self.entries {
            // The buckets of one limit are adjacent.
            if limit.as_ref().is_none_or(|(name, _)| *name != entry.id.limit) {
                let own = limits.rules().get_key_value(&entry.id.limit).filter(|(_, it)| !it.rule.is_in_flight());
                limit = own.map(|(name, limit)| (name.clone(), *limit));
                allows_reserves = limits.allows_reserves(&entry.id.limit);
            }
            entry.allows_reserves = allows_reserves;
            entry.tallies = self.tallies && limit.as_ref().is_some_and(|(_, it)| matches!(it.rule, Rule::Quota(_)));
            entry.bucket = buckets.get(entry.id).map(Arc::clone);
            let stored = (entry.id, entry.bucket.as_deref());
            entry.limit = limit.as_ref().map(|(_, limit)| all.tailor((limits, *limit), now, stored, entry.token_plan));
            entry.was_there = entry.bucket.is_some();
            entry.stored_shares = entry.bucket.as_ref().map_or(0, |bucket| bucket.shares().len());
            entry.is_wanted |= entry.standing().is_some();
            if entry.is_wanted && !entry.was_there && entry.limit.is_some() {
                entry.is_over_bucket_cap = room == 0;
                room = room.saturating_sub(1);
            }
        }
    }

    /// Drops what demands ask in advance of buckets that allow no reserves.
    fn refuse_reserves(&mut self) {
        let allows = |part: &DemandPart| self.entries.get(part.entry).is_none_or(|entry| entry.allows_reserves);
        for demand in self.demands.iter_mut().filter(|demand| demand.ahead > 0) {
            if !self.parts.get(demand.parts.clone()).unwrap_or_default().iter().all(allows) {
                demand.ahead = 0;
            }
        }
    }

    /// Steps 1 and 2: refill, then expire. An absent bucket stays absent until something is granted from it. A bucket
    /// whose limit was deleted is left to the sweep.
    pub(super) fn refill_and_expire(&mut self, at: At, tenancies: &Tenancies) {
        for entry in &mut self.entries {
            // An absent bucket is not full if its book says otherwise, and a denial of credit may have to be announced.
            let is_needed =
                |it: &SubjectLimit| it.standing.is_some() || (it.is_booked && it.credit > 0 && it.thresholds != 0);
            if !entry.was_there
                && entry.is_wanted
                && !entry.is_over_bucket_cap
                && entry.limit.as_ref().is_some_and(is_needed)
            {
                entry.open(at);
            }
            let (Some(limit), Some(bucket)) = (&entry.limit, &mut entry.bucket) else { continue };
            let mut now = Bucket::clone(bucket);
            entry.closed = now.advance(limit, at, tenancies, entry.tallies).zip(bucket.rule().window());
            let is_same = now.allowances() == bucket.allowances()
                && now.shares() == bucket.shares()
                && now.generation() == bucket.generation()
                && now.rule() == bucket.rule()
                && now.billing() == bucket.billing()
                && entry.closed.is_none()
                && (limit.standing.is_none() || now.quota_use() == bucket.quota_use());
            entry.is_changed = !is_same || now.is_absent();
            *bucket = Arc::new(now);
        }
    }

    /// Step 3: records the spend reports. `tenants` says what each request may do with its node's shares.
    pub(super) fn book(&mut self, tenants: &[Tenant], at: At, terms: Terms, has_fractions: bool) {
        for report in &self.reports {
            let Some(asked) = self.acquires.get(report.acquire) else { continue };
            let Some(entry) = self.entries.get_mut(report.entry) else { continue };
            let tenant = tenants.get(report.acquire).copied().unwrap_or_default();
            let (allotment, limit) = (report.allotment(&mut self.allotments), entry.limit.as_ref());
            let has_ledger = limit.is_some_and(|limit| limit.has_ledger());
            let is_earlier = |allowance| entry.bucket.as_ref().is_some_and(|it| !it.is_of_this_window(allowance));
            match report.content {
                // Only its close tells whether an earlier window's share was spent in this one.
                BucketReport::Used { allowance, .. } if has_ledger && is_earlier(allowance) => {}
                BucketReport::Stopped { allowance, ago_us } if has_ledger => {
                    let Some(bucket) = entry.bucket.as_mut().map(Arc::make_mut) else { continue };
                    entry.is_changed |= bucket.release(asked, allowance, ago_us, at.wall);
                }
                BucketReport::Used { allowance, spent } | BucketReport::Closed { allowance, spent } => {
                    let Some(bucket) = entry.bucket.as_mut().map(Arc::make_mut) else { continue };
                    let used = AllowanceUse {
                        allowance,
                        spent,
                        is_closed: matches!(report.content, BucketReport::Closed { .. }),
                    };
                    let (close, fraction) = if has_fractions { used.split_fraction() } else { (used, 0) };
                    if let Some(share) = bucket.shares().iter().find(|share| share.id == allowance)
                        && let Some(allotment) = allotment
                    {
                        allotment.returned = Some(u64::from(share.burst).saturating_sub(close.spent));
                    }
                    entry.is_changed |= bucket.book(asked.node, asked.incarnation, used)
                        || (tenant.holds
                            && bucket.end_share(limit, |it| it.close_share_exactly(asked.node, close, fraction)));
                }
                BucketReport::Held { allowance, kept } => {
                    let Some(bucket) = entry.bucket.as_mut().map(Arc::make_mut) else { continue };
                    entry.is_changed |= bucket.hold((asked.node, asked.incarnation), allowance, kept, at, terms);
                }
                BucketReport::NoShare if tenant.may_disown => {
                    // A book would never learn the use of a rate's kind of share.
                    let may_share = entry.allows_reserves && !limit.is_some_and(|it| it.is_booked);
                    if let Some(allotment) = allotment.filter(|_| may_share) {
                        (allotment.is_light, allotment.quota_share) = (true, None);
                    }
                    let Some(bucket) = entry.bucket.as_mut().map(Arc::make_mut) else { continue };
                    entry.is_changed |= bucket.end_share(limit, |it| it.disown_share(asked.node));
                }
                BucketReport::Crowd(of_crowd) => {
                    let (ids, missing) = match (of_crowd, tenant.last_named) {
                        (CrowdReport::Close { share, missing }, _) if tenant.holds => (share..=share, missing),
                        (CrowdReport::Named { seat, missing }, Some(last)) => (seat..=last, missing),
                        _ => continue,
                    };
                    let Some(bucket) = entry.bucket.as_mut().map(Arc::make_mut) else { continue };
                    entry.is_changed |= bucket.end_share(limit, |it| it.close_implicit(asked.node, ids, missing));
                }
                // The book has the overrun from the report on its allowance.
                BucketReport::Quota(QuotaReport::Charge { .. }) if limit.is_some_and(|it| it.is_booked) => {}
                BucketReport::Quota(of_quota) if entry.tallies => {
                    if let QuotaReport::WantsShare { target, call } = of_quota
                        && let Some(allotment) = allotment.filter(|_| tenant.may_disown)
                    {
                        (allotment.is_light, allotment.quota_share) = (true, Some((target, call)));
                    }
                    entry.book_quota(asked, of_quota, at);
                }
                // A plan was read when its bucket was loaded. Use is the ledger's business.
                BucketReport::NoShare
                | BucketReport::Quota(_)
                | BucketReport::Plan(_)
                | BucketReport::Use(_)
                | BucketReport::Places(_)
                | BucketReport::Stopped { .. } => {}
            }
        }
        for entry in self.entries.iter_mut().filter(|entry| entry.limit.as_ref().is_some_and(|it| it.has_ledger())) {
            if let Some((bucket, limit)) =
                entry.bucket.as_mut().zip(entry.limit.as_ref().filter(|it| it.standing.is_some()))
            {
                entry.is_changed |= Arc::make_mut(bucket).show(limit, at.wall);
            } else if let Some(bucket) = entry.bucket.as_mut().filter(|bucket| bucket.nears_false_ceiling()) {
                entry.is_changed |= entry.limit.as_ref().is_some_and(|it| Arc::make_mut(bucket).lift_ceiling(it));
            }
        }
    }

    /// Pauses new shares of buckets that could not serve all waiting requests, and recalls their existing shares.
    /// The same goes for a quota that a charge has overdrawn.
    pub(super) fn recall(&mut self, at: At) -> Vec<Recall> {
        let mut recalls = Vec::new();
        // A cost above the burst could never be served, so it does not indicate contention.
        let fits = |entry: usize, cost| {
            self.entries.get(entry).and_then(BucketEntry::burst).is_some_and(|burst| cost <= burst)
        };
        let short = self.allotments.iter().filter(|it| it.short.is_some_and(|cost| fits(it.entry, cost)));
        let is_overdrawn =
            |entry: &BucketEntry<'_>| entry.tallies && entry.bucket.as_ref().is_some_and(|it| it.is_overdrawn());
        let overdrawn = self.entries.iter().enumerate().filter(|(_, entry)| is_overdrawn(entry));
        let places: BTreeSet<usize> = short.map(|it| it.entry).chain(overdrawn.map(|(place, _)| place)).collect();
        for place in places {
            let Some(entry) = self.entries.get_mut(place) else { continue };
            let Some(bucket) = &mut entry.bucket else { continue };
            entry.is_changed |= Arc::make_mut(bucket).pause_shares(at.tick);
            let recall = |(node, share)| Recall { node, bucket: entry.id.clone(), share };
            let room = RECALLS_PER_ENTRY_MAX.saturating_sub(recalls.len());
            recalls.extend(bucket.recallable_shares().take(room).map(recall));
        }
        recalls
    }

    /// Recalls the large shares of subjects that are no longer sticky. The buckets keep granting shares.
    pub(super) fn oversized_shares(&self, members: u32) -> impl Iterator<Item = Recall> {
        let light = self.allotments.iter().filter(|allotment| allotment.is_light && allotment.granted > 0);
        let recalls = light.filter_map(move |allotment| {
            let (entry, node) = (self.entries.get(allotment.entry)?, self.acquires.get(allotment.acquire)?.node);
            let shares = entry.bucket.as_ref()?.oversized_shares(node, members);
            Some(shares.map(|(node, share)| Recall { node, bucket: entry.id.clone(), share }))
        });
        recalls.flatten()
    }

    /// The current remainder for each report on a standing share of a quota, with the index of its request.
    pub(super) fn remainders(&self) -> impl Iterator<Item = (usize, Grant)> {
        self.reports.iter().filter_map(|report| {
            let (entry, allowance) = (self.entries.get(report.entry)?, report.content.allowance_use()?.allowance);
            let asker = self.acquires.get(report.acquire)?;
            Some((report.acquire, entry.bucket.as_ref()?.remainder(entry.id, asker, allowance)?))
        })
    }

    /// Stores the changed buckets, and updates `shares`, the count of shares in all buckets. Closed windows and notices
    /// go to `usage`.
    pub(super) fn store(
        self,
        buckets: &mut OrdMap<BucketId, Arc<Bucket>>,
        shares: &mut usize,
        usage: &mut UsageBook,
        (limits, now): (&impl LimitSource, Wall),
    ) {
        let mut entries = self.entries;
        for (cost, entry) in self.allotments.iter().filter_map(|it| it.short.map(|cost| (cost, it.entry))) {
            let is_announced =
                |it: &&mut BucketEntry<'_>| it.limit.as_ref().is_some_and(|it| it.has_ledger() && it.thresholds != 0);
            if let Some(entry) = entries.get_mut(entry).filter(is_announced) {
                (entry.denied, entry.is_changed) = (Some(entry.denied.map_or(cost, |other| other.min(cost))), true);
            }
        }
        for entry in entries.into_iter().filter(|entry| entry.is_changed) {
            let Some(mut bucket) = entry.bucket else { continue };
            if let Some(limit) = &entry.limit {
                if let Some((closed, window)) = entry.closed {
                    usage.add(&limits.shared_id(entry.id), closed, window, limit.retention());
                }
                if limit.thresholds != 0 {
                    usage.notify(entry.id, Arc::make_mut(&mut bucket), limit, entry.denied, now);
                }
            }
            *shares = shares.saturating_sub(entry.stored_shares).saturating_add(bucket.shares().len());
            if bucket.is_absent() {
                buckets.remove(entry.id);
            } else if entry.was_there
                && let Some(there) = buckets.get_mut(entry.id)
            {
                *there = bucket;
            } else {
                insert_shared(buckets, limits, entry.id, bucket);
            }
        }
    }
}

impl BucketEntry<'_> {
    fn standing(&self) -> Option<&QuotaStanding> {
        self.limit.as_ref()?.standing.as_deref()
    }

    fn lacks_payer(&self) -> bool {
        self.standing().is_some_and(|standing| standing.lacks_payer)
    }

    fn book_quota(&mut self, asker: &Acquire, report: QuotaReport, at: At) {
        match report {
            QuotaReport::Void { first, last } => {
                self.is_changed |= self.bucket.as_mut().is_some_and(|it| Arc::make_mut(it).void(asker, first, last));
            }
            QuotaReport::Charge { number, tokens } if !self.is_over_bucket_cap && self.id.is_sound() => {
                if let Some(bucket) = self.open(at) {
                    bucket.charge(asker, number, tokens, at.wall);
                }
            }
            QuotaReport::Charge { .. } | QuotaReport::WantsShare { .. } => {}
        }
    }

    /// Whether a quota's window has ended, and the next waits for its last allowances.
    pub(super) fn is_between_windows(&self, at: At) -> bool {
        self.limit.as_ref().is_some_and(|it| it.has_ledger())
            && self.bucket.as_ref().is_some_and(|it| it.window_end() <= at.wall)
    }

    /// The bucket's capacity; `None` if its limit does not exist.
    fn burst(&self) -> Option<u64> {
        self.limit.as_ref().map(|subject| subject.limit.rule.burst())
    }

    /// Tokens that can be granted.
    pub(super) fn grantable(&self, at: At, terms: Terms) -> u64 {
        match (&self.limit, &self.bucket) {
            _ if self.lacks_payer() => 0,
            (Some(_), Some(bucket)) => bucket.grantable(at, terms),
            (Some(limit), None) if !self.is_over_bucket_cap => Bucket::full(&limit.limit, at).grantable(at, terms),
            (Some(_) | None, None) | (None, Some(_)) => 0,
        }
    }

    /// Microseconds until the node should ask again for `tokens`. A limit that does not exist is denied too: a node
    /// that has not yet seen the deletion must neither wait for tokens nor ask in every cycle.
    pub(super) fn due_us(&self, tokens: u64, at: At) -> u64 {
        let is_too_small =
            |it: &SubjectLimit| it.has_ledger() && it.limit.rule.window().is_some() && it.limit.rule.burst() < tokens;
        match (&self.limit, &self.bucket) {
            _ if self.lacks_payer() => NO_PAYER_DUE_US,
            // Only the next window or an adjustment can help, as for a quota of 0 without credit.
            (Some(limit), Some(bucket)) if is_too_small(limit) => bucket.until_window_end_us(at).max(1_000),
            (Some(limit), None) if is_too_small(limit) => Bucket::full(&limit.limit, at).until_window_end_us(at),
            (Some(_), Some(bucket)) if self.standing().is_some_and(|it| it.claimed(bucket) > 0) => {
                bucket.due_us(tokens, at).min(ASK_AGAIN_US)
            }
            (Some(_), Some(bucket)) => bucket.due_us(tokens, at),
            (Some(limit), None) if !self.is_over_bucket_cap => Bucket::full(&limit.limit, at).due_us(tokens, at),
            (Some(_) | None, None) | (None, Some(_)) => NO_ROOM_DUE_US,
        }
    }

    /// The bucket to grant from, created if absent and marked as changed. `None` if its limit does not exist.
    pub(super) fn open(&mut self, at: At) -> Option<&mut Bucket> {
        let limit = self.limit.as_ref()?;
        self.is_changed = true;
        let absent = if self.tallies { Bucket::tallied } else { Bucket::full };
        Some(Arc::make_mut(self.bucket.get_or_insert_with(|| {
            let mut bucket = absent(&limit.limit, at);
            bucket.note_subject(limit, at.wall);
            Arc::new(bucket)
        })))
    }
}
