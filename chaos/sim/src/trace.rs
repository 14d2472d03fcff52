//! The externally observed trace of a run, and the checks on it.

use super::{
    charged::WindowAccounts,
    crowds::CrowdTrace,
    places::PlaceTrace,
    replica::{Change, Payload},
    worker::{Source, Spending},
};
use machine::{
    Name,
    allowance::{BucketId, Tenancies},
    bucket::{AllowanceId, Bucket},
    limit::Rule,
    member::NodeId,
    time::Wall,
};
use std::collections::BTreeMap;

/// A request that was admitted.
#[derive(Clone, Debug)]
pub struct Admit {
    /// The real time of the decision.
    pub real_us: u64,
    /// When it started.
    pub started_us: u64,
    /// The node that admitted it.
    pub node: NodeId,
    /// The index of the View that decided.
    pub view: u64,
    /// Whether it required a lease. A route that serves without one has opted out of G2.
    pub leased: bool,
    /// The allowances and shares that it spent a token from.
    pub spent: Spending,
}

/// A quota window that the cluster has started.
#[derive(Debug)]
struct Window {
    begun_us: u64,
    end: Wall,
    /// Shares from earlier windows that this one counts as spent.
    shares: Vec<AllowanceId>,
}

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    /// Admitted requests, in decision order.
    pub admits: Vec<Admit>,
    /// Requests refused by a limit.
    pub refused: u64,
    /// Requests that found no lease.
    pub isolated: u64,
    /// Requests that waited for an allowance and got none.
    pub unavailable: u64,
    /// Allowance requests from nodes.
    pub asked: u64,
    /// Acknowledged writes: index and real time.
    pub acknowledged: Vec<(u64, u64)>,
    /// Log entries that some node applied.
    pub entries: usize,
    pub(super) allowances: BTreeMap<AllowanceId, (BucketId, u64, Wall)>,
    rules: BTreeMap<Name, Vec<Rule>>,
    /// When each tenancy ended: real time at which the first node applied that.
    ended: BTreeMap<(NodeId, u32), u64>,
    windows: BTreeMap<BucketId, Vec<Window>>,
    /// Shares that were granted.
    pub shares: u64,
    /// The entry that granted each share.
    granted_by: BTreeMap<AllowanceId, usize>,
    /// The entries that changed a limit.
    changed_by: Vec<(Name, usize)>,
    /// Per bucket: the tokens that calls cost beyond their reservations, and the part of that debt left unpaid when a
    /// process or the run ended.
    pub(super) owed: BTreeMap<BucketId, (u64, u64)>,
    /// The accounts of each quota with a tally, by the end of their window.
    pub(super) accounts: BTreeMap<(BucketId, Wall), WindowAccounts>,
    /// Whether quotas have tallies, so that G6 applies.
    pub(super) is_tallied: bool,
    /// What became of the requests under a limit on requests in flight.
    pub(super) places: PlaceTrace,
    pub(super) crowd: CrowdTrace,
}

impl Trace {
    /// Creates a trace with the initial rules.
    pub fn new(limits: &[(Name, Rule)]) -> Self {
        let rules = limits.iter().map(|(name, rule)| (name.clone(), vec![*rule])).collect();
        Self { rules, ..Self::default() }
    }

    /// Records a granted allowance or share. A share's total is not known in advance, so its `amount` is `u64::MAX`.
    pub fn granted(&mut self, id: AllowanceId, bucket: &BucketId, amount: u64, window: Wall) {
        let is_share = amount == u64::MAX;
        let count = &mut self.shares;
        self.allowances.entry(id).or_insert_with(|| {
            *count += u64::from(is_share);
            (bucket.clone(), amount, window)
        });
    }

    /// Records the entry that granted a share. Replayed entries and repeated replies are ignored.
    pub fn shared(&mut self, share: AllowanceId, number: usize) {
        self.granted_by.entry(share).or_insert(number);
    }

    /// Records a bucket's state after an entry, which other nodes may have applied before.
    pub fn bucket(&mut self, id: &BucketId, bucket: &Bucket, real_us: u64) {
        let windows = self.windows.entry(id.clone()).or_default();
        if windows.last().is_none_or(|last| last.end < bucket.window_end()) {
            let shares = bucket.share_holders().map(|(_, share)| share).collect();
            windows.push(Window { begun_us: real_us, end: bucket.window_end(), shares });
        }
    }

    /// The number of windows that the cluster has started for a quota.
    pub fn windows(&self, id: Option<&BucketId>) -> usize {
        id.and_then(|id| self.windows.get(id)).map_or(0, Vec::len)
    }

    /// Records an applied entry. Only its first application counts.
    pub fn entry(&mut self, number: usize, payload: &Payload) {
        if number > self.entries {
            self.entries = number;
            if let Payload::Write { change: Change::SetLimit(name, rule), .. } = payload {
                self.rules.entry(name.clone()).or_default().push(*rule);
                self.changed_by.push((name.clone(), number));
            }
        }
    }

    /// The rules of a limit from its last acknowledged edit on, oldest first.
    pub(super) fn rules_in_force(&self, limit: &Name) -> &[Rule] {
        let newest = self.acknowledged.iter().map(|(index, _)| *index).max().unwrap_or(0);
        let replaced =
            self.changed_by.iter().filter(|(name, number)| name == limit && *number as u64 <= newest).count();
        self.rules.get(limit).and_then(|rules| rules.get(replaced..)).unwrap_or_default()
    }

    /// Records the nodes' tenancies after an entry, which implies that the previous ones have ended.
    pub fn tenancies(&mut self, tenancies: &Tenancies, real_us: u64) {
        for (node, tenancy) in tenancies {
            if let Some(before) = tenancy.number.checked_sub(1) {
                self.ended.entry((*node, before)).or_insert(real_us);
            }
        }
    }

    /// A write was acknowledged.
    pub fn acknowledged(&mut self, write: u64, index: u64, real_us: u64) {
        if write != u64::MAX {
            self.acknowledged.push((index, real_us));
        }
    }

    /// Records a call's cost beyond its reservation.
    pub fn overran(&mut self, id: &BucketId, tokens: u64) {
        if tokens > 0 {
            self.owed.entry(id.clone()).or_default().0 += tokens;
        }
    }

    /// Records the unpaid debt of a process when it ends, or when the run does.
    pub fn forgave(&mut self, id: &BucketId, tokens: u64) {
        if tokens > 0 {
            self.owed.entry(id.clone()).or_default().1 += tokens;
        }
    }

    /// The number of requests that spent a token from a share.
    pub fn by_share(&self) -> u64 {
        let spends = |admit: &&Admit| admit.spent.iter().any(|(_, source)| matches!(source, Source::Share(..)));
        self.admits.iter().filter(spends).count() as u64
    }

    /// Checks all invariants.
    ///
    /// # Errors
    /// A description of the first violation.
    pub fn check(&self) -> Result<(), String> {
        self.no_limit_is_exceeded()?;
        if self.is_tallied {
            self.accounts_bracket_the_use()?;
        }
        self.no_window_is_exceeded()?;
        self.no_allowance_is_exceeded()?;
        self.no_share_is_spent_after_its_end()?;
        self.no_share_outlives_its_rule()?;
        self.no_seat_is_oversized()?;
        self.no_quota_is_spent_after_its_window()?;
        self.acknowledged_is_enforced()
    }

    /// G1 for token buckets: at most `burst + rate·d` in every interval. All intervals are checked at once by feeding
    /// the admits into a leaky bucket that drains at the rate and must not exceed the burst. If a limit was changed,
    /// its largest rate and burst apply.
    fn no_limit_is_exceeded(&self) -> Result<(), String> {
        let mut by_bucket: BTreeMap<&BucketId, Vec<(u64, NodeId)>> = BTreeMap::new();
        for admit in &self.admits {
            for (id, _) in &admit.spent {
                by_bucket.entry(id).or_default().push((admit.real_us, admit.node));
            }
        }
        for (id, mut admits) in by_bucket {
            let rules = self.rules.get(&id.limit).map(Vec::as_slice).unwrap_or_default();
            let rates: Vec<_> = rules
                .iter()
                .filter_map(|rule| match rule {
                    Rule::Rate(rate) => Some(*rate),
                    Rule::Quota(_) | Rule::InFlight(_) => None,
                })
                .collect();
            let Some(period_us) = rates.first().map(|rate| rate.period_us) else { continue };
            let tokens = rates.iter().map(|rate| rate.tokens).max().unwrap_or(0);
            let burst = u128::from(rates.iter().map(|rate| rate.burst).max().unwrap_or(0)) * u128::from(period_us);
            admits.sort_unstable();
            let (mut level, mut last_us) = (0_u128, 0_u64);
            for (at_us, node) in admits {
                level = level.saturating_sub(u128::from(at_us - last_us) * u128::from(tokens)) + u128::from(period_us);
                last_us = at_us;
                if level > burst {
                    let over = (level - burst).div_ceil(u128::from(period_us));
                    return Err(format!(
                        "G1: {} over {tokens}/s, burst {}: node {node} admitted at {at_us} µs what is {over} too many",
                        id.limit,
                        burst / u128::from(period_us),
                    ));
                }
            }
        }
        Ok(())
    }

    /// G1 for quotas: at most the amount in each window of the cluster's calendar.
    fn no_window_is_exceeded(&self) -> Result<(), String> {
        let mut by_window: BTreeMap<(&BucketId, Wall), u64> = BTreeMap::new();
        for (id, source) in self.admits.iter().flat_map(|admit| &admit.spent) {
            let (Source::Allowance(number) | Source::Share(number, _)) = source;
            if let Some((_, _, window)) = self.allowances.get(number) {
                *by_window.entry((id, *window)).or_default() += 1;
            }
        }
        for ((id, window), admitted) in by_window {
            let rules = self.rules.get(&id.limit).map(Vec::as_slice).unwrap_or_default();
            let amount = rules
                .iter()
                .filter_map(|rule| match rule {
                    Rule::Quota(quota) => Some(quota.amount),
                    Rule::Rate(_) | Rule::InFlight(_) => None,
                })
                .max();
            if amount.is_some_and(|amount| admitted > amount + self.forgiven(id, window)) {
                return Err(format!("G1: {} admitted {admitted} in the window that ends at {window:?}", id.limit));
            }
        }
        Ok(())
    }

    /// Conservation: no allowance is overspent.
    fn no_allowance_is_exceeded(&self) -> Result<(), String> {
        let mut spent: BTreeMap<AllowanceId, u64> = BTreeMap::new();
        for (_, source) in self.admits.iter().flat_map(|admit| &admit.spent) {
            if let Source::Allowance(allowance) = source {
                *spent.entry(*allowance).or_default() += 1;
            }
        }
        for (allowance, spent) in spent {
            let granted = self.allowances.get(&allowance).map_or(0, |(_, granted, _)| *granted);
            if spent > granted {
                return Err(format!("conservation: {spent} were spent of allowance {allowance}, which had {granted}"));
            }
        }
        Ok(())
    }

    /// A tenancy ends only once its node can no longer spend its shares. The interval check alone would catch a late
    /// spend only if other nodes had already taken those tokens.
    fn no_share_is_spent_after_its_end(&self) -> Result<(), String> {
        for admit in &self.admits {
            for (id, source) in &admit.spent {
                let Source::Share(share, tenancy) = source else { continue };
                if let Some(ended_us) = self.ended.get(&(admit.node, *tenancy)).filter(|ended| **ended <= admit.real_us)
                {
                    return Err(format!(
                        "shares: node {} spent share {share} of {} at {} µs, whose tenancy {tenancy} had ended at {ended_us} µs",
                        admit.node, id.limit, admit.real_us
                    ));
                }
            }
        }
        Ok(())
    }

    /// Once a limit change is acknowledged, no node spends from a share granted under the old rule.
    fn no_share_outlives_its_rule(&self) -> Result<(), String> {
        for (limit, changed) in &self.changed_by {
            let acknowledged = self.acknowledged.iter().filter(|(index, _)| *index == *changed as u64);
            let Some(acknowledged_us) = acknowledged.map(|(_, real_us)| *real_us).min() else { continue };
            for admit in self.admits.iter().filter(|admit| admit.started_us > acknowledged_us) {
                let is_old = |source: &Source| matches!(source, Source::Share(share, _) if self.granted_by.get(share).is_some_and(|by| by < changed));
                if let Some((_, source)) = admit.spent.iter().find(|(id, source)| id.limit == *limit && is_old(source))
                {
                    return Err(format!(
                        "shares: node {} spent {source:?} of {limit} at {} µs, by a rule whose change was acknowledged at {acknowledged_us} µs",
                        admit.node, admit.real_us
                    ));
                }
            }
        }
        Ok(())
    }

    /// Tokens granted in one quota window are not spent in the next, unless the next has counted them.
    fn no_quota_is_spent_after_its_window(&self) -> Result<(), String> {
        for admit in &self.admits {
            for (id, source) in &admit.spent {
                let (Source::Allowance(number) | Source::Share(number, _)) = source;
                let (Some(windows), Some((_, _, granted_in))) = (self.windows.get(id), self.allowances.get(number))
                else {
                    continue;
                };
                let begun = windows.partition_point(|window| window.begun_us <= admit.real_us);
                let now = begun.checked_sub(1).and_then(|last| windows.get(last));
                if let Some(window) = now.filter(|now| now.end > *granted_in && !now.shares.contains(number)) {
                    return Err(format!(
                        "G1: node {} spent {source:?} of {} at {} µs, of the window before the one that began at {} µs",
                        admit.node, id.limit, admit.real_us, window.begun_us
                    ));
                }
            }
        }
        Ok(())
    }

    /// G2: no request that started after a write was acknowledged was decided by the state before it.
    fn acknowledged_is_enforced(&self) -> Result<(), String> {
        let mut admits: Vec<&Admit> = self.admits.iter().filter(|admit| admit.leased).collect();
        admits.sort_unstable_by_key(|admit| admit.started_us);
        let mut acknowledged = self.acknowledged.clone();
        acknowledged.sort_unstable_by_key(|(_, real_us)| *real_us);
        let mut acknowledged = acknowledged.into_iter().peekable();
        let mut newest = 0;
        for admit in admits {
            while let Some((index, _)) = acknowledged.next_if(|(_, real_us)| *real_us < admit.started_us) {
                newest = newest.max(index);
            }
            if admit.view < newest {
                return Err(format!(
                    "G2: node {} decided a request that started at {} µs by state {}, after write {newest} was acknowledged",
                    admit.node, admit.started_us, admit.view
                ));
            }
        }
        Ok(())
    }
}
