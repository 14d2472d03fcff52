//! The simulated state machine: the real buckets, with a minimal wrapper.

use super::{levels::RunLevels, mutation::Mutation, unsound::Memory};
use imbl::{OrdMap, OrdSet};
use machine::{
    At, Name, Tick,
    allowance::{Acquire, BucketId, Buckets, Served, Sharing},
    bucket::{AllowanceId, BucketReport, Limit, Terms},
    feature::FeatureLevel,
    limit::Rule,
    member::NodeId,
    plan::LimitSource,
    time::Wall,
};
use session::local_tokens::CrowdSettings;
use std::sync::Arc;

/// The payload of a log entry.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The first entry of a term.
    Nothing,
    /// The requests of many nodes.
    Acquires { at: At, acquires: Arc<Vec<Acquire>> },
    /// Ends a node's tenancy, because its process can no longer hold a lease.
    End { at: At, node: NodeId, number: u32 },
    /// An admin write, by its number.
    Write { at: At, write: u64, change: Change },
}

/// The effect of an admin write.
#[derive(Clone, Debug)]
pub enum Change {
    /// A revocation. Only the index at which it is enforced matters.
    Revoke,
    /// Changes a limit's rule.
    SetLimit(Name, Rule),
    /// Marks a member as leaving.
    Remove(NodeId),
    /// Forgets a member that can no longer hold a lease.
    Forget(NodeId),
    /// Makes a quota's unconfirmed tokens available.
    Forgive(BucketId),
}

/// The replicated state of the simulation. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The latest time that was applied.
    pub at: At,
    /// Entries applied.
    pub applied: usize,
    /// The limits.
    pub limits: OrdMap<Name, Limit>,
    /// Their buckets.
    pub buckets: Buckets,
    /// Members, leaving ones included.
    pub members: OrdSet<NodeId>,
    /// Members that are leaving.
    pub leaving: OrdSet<NodeId>,
    /// The cluster's feature levels. `None` runs the bare meter, which grants only allowances.
    pub levels: Option<RunLevels>,
    /// The nodes' thresholds, in a run with a crowd.
    pub(super) crowd: Option<CrowdSettings>,
    /// Where its sweep resumes. Other runs have few buckets.
    swept: Option<BucketId>,
    /// Only with injected share bugs: see [`super::unsound`].
    pub(super) memory: Memory,
    /// Only with [`Mutation::DeltaReports`]: the sums that this bug adds up.
    sums: OrdMap<AllowanceId, u64>,
    /// Only with [`Mutation::QuotaReturnsIntoNextWindow`]: the amounts of past windows' allowances.
    past: OrdMap<AllowanceId, u64>,
}

/// Bare rules, under which the meter behaves as it does at a feature level.
struct RulesAtLevel<'a>(&'a OrdMap<Name, Limit>, u32);

impl LimitSource for RulesAtLevel<'_> {
    fn rules(&self) -> &OrdMap<Name, Limit> {
        self.0
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel(self.1)
    }
}

/// The entry that finalizes an upgrade.
const UPGRADE_ENTRY: usize = 100;

/// How long allowances last in the simulation.
pub const TERMS: Terms = Terms { ttl_us: 2_000_000, margin_us: 1_000 };

impl Replica {
    /// The state before the first entry.
    pub fn new(limits: &[(Name, Rule)], members: &[NodeId], wall: Wall) -> Self {
        let limit = |rule: &Rule| Limit { rule: *rule, generation: 1, changed: Tick(0), spent_until: Wall(0) };
        Self {
            at: At { tick: Tick(0), wall },
            applied: 0,
            limits: limits.iter().map(|(name, rule)| (name.clone(), limit(rule))).collect(),
            buckets: Buckets::default(),
            members: members.iter().copied().collect(),
            leaving: OrdSet::new(),
            levels: None,
            crowd: None,
            swept: None,
            memory: Memory::default(),
            sums: OrdMap::new(),
            past: OrdMap::new(),
        }
    }

    /// The feature level after the entries applied so far; 0 for the bare meter.
    pub const fn level(&self) -> u32 {
        let Some(levels) = self.levels else { return 0 };
        if self.applied < UPGRADE_ENTRY { levels.first } else { levels.last }
    }

    /// Applies the next entry.
    pub fn apply(&mut self, payload: &Payload, mutation: Option<Mutation>) -> Served {
        self.applied += 1;
        match payload {
            Payload::Nothing => Served::default(),
            Payload::Acquires { at, acquires } => {
                self.at = self.at.max(*at);
                let served = self.serve(acquires, mutation);
                let limits = RulesAtLevel(&self.limits, self.level());
                let swept = match self.limits.values().all(|limit| matches!(limit.rule, Rule::Rate(_))) {
                    true => self.buckets.sweep(&limits, self.at, self.swept.as_ref(), 8),
                    // At a level, the sweep would file the windows of quotas, which the simulation does not model.
                    false => self.buckets.sweep(&self.limits, self.at, self.swept.as_ref(), 8),
                };
                self.swept = swept.filter(|_| self.crowd.is_some());
                self.buckets.sweep_divisions(&limits, self.at.tick);
                self.buckets.sweep_places(self.at, 8);
                served
            }
            Payload::Write { at, change, .. } => {
                self.at = self.at.max(*at);
                self.change(change, mutation);
                self.buckets.sweep_divisions(&RulesAtLevel(&self.limits, self.level()), self.at.tick);
                Served::default()
            }
            Payload::End { at, node, number } => {
                self.at = self.at.max(*at);
                self.buckets.end_tenancy(*node, *number, self.at.tick);
                if mutation == Some(Mutation::CrashLeavesFullShare) {
                    self.fill_vacant_seats(|_, _| true);
                }
                Served::default()
            }
        }
    }

    fn change(&mut self, change: &Change, mutation: Option<Mutation>) {
        match change {
            Change::Revoke => {}
            Change::Forgive(id) => {
                self.buckets.forgive(&self.limits, self.at, id);
            }
            Change::SetLimit(name, rule) => {
                if let Some(limit) = self.limits.get_mut(name) {
                    *limit = Limit {
                        rule: *rule,
                        generation: limit.generation + 1,
                        changed: self.at.tick,
                        spent_until: Wall(0),
                    };
                }
            }
            Change::Remove(node) => {
                self.leaving.insert(*node);
                if mutation == Some(Mutation::RemovedForgottenAtOnce) {
                    self.members.remove(node);
                }
            }
            Change::Forget(node) => {
                self.members.remove(node);
                self.buckets.forget(*node, self.at.tick);
            }
        }
    }

    fn serve(&mut self, acquires: &[Acquire], mutation: Option<Mutation>) -> Served {
        match mutation {
            _ if self.crowd.is_some() => self.serve_crowd(acquires, mutation),
            Some(Mutation::ExpiryBeforeRefill | Mutation::ReportsBeforeRefill) => {
                self.before_refill(acquires, mutation == Some(Mutation::ExpiryBeforeRefill));
                self.serve_soundly(acquires)
            }
            Some(Mutation::DeltaReports) => {
                let mut acquires = acquires.to_vec();
                for (_, report) in acquires.iter_mut().flat_map(|acquire| &mut acquire.reports) {
                    let (BucketReport::Used { allowance, spent } | BucketReport::Closed { allowance, spent }) = report
                    else {
                        continue;
                    };
                    let sum = self.sums.entry(*allowance).or_default();
                    *sum += *spent;
                    *spent = *sum;
                }
                self.serve_soundly(&acquires)
            }
            Some(Mutation::OldReportReturnsPlaces) => {
                // Numbered by their position in the log, late requests look new.
                let mut acquires = acquires.to_vec();
                let of_places = acquires.iter_mut().filter(|acquire| acquire.wants.is_empty());
                of_places.for_each(|acquire| acquire.request = self.applied as u64);
                self.serve_soundly(&acquires)
            }
            Some(Mutation::QuotaReturnsIntoNextWindow) => self.returning_into_any_window(acquires),
            Some(mutation) if self.levels.is_some() => self.serve_shares(acquires, mutation),
            _ => self.serve_soundly(acquires),
        }
    }

    /// The number of members among which buckets are shared.
    pub(super) fn sharers(&self) -> u32 {
        let stays = |node: &&NodeId| !self.leaving.contains(*node);
        u32::try_from(self.members.iter().filter(stays).count()).unwrap_or(u32::MAX)
    }

    pub(super) fn serve_soundly(&mut self, acquires: &[Acquire]) -> Served {
        let sharing = Sharing::at_level(self.level(), self.sharers());
        let limits = RulesAtLevel(&self.limits, self.level());
        self.buckets.serve(&limits, self.at, TERMS, sharing, acquires)
    }

    /// The injected bug: processes expiries or reports before the refill instead of after it.
    fn before_refill(&mut self, acquires: &[Acquire], expires: bool) {
        if expires {
            for (id, bucket) in self.buckets.buckets.clone() {
                let mut bucket = Arc::unwrap_or_clone(bucket);
                bucket.expire(self.at, &self.buckets.tenancies);
                self.buckets.buckets.insert(id, Arc::new(bucket));
            }
            return;
        }
        for acquire in acquires {
            for (id, report) in &acquire.reports {
                if let Some((bucket, used)) = self.buckets.buckets.get_mut(id).zip(report.allowance_use()) {
                    let bucket = Arc::make_mut(bucket);
                    bucket.book(acquire.node, acquire.incarnation, used);
                    bucket.close_share(acquire.node, used);
                }
            }
        }
    }

    fn returning_into_any_window(&mut self, acquires: &[Acquire]) -> Served {
        for (id, report) in acquires.iter().flat_map(|acquire| &acquire.reports) {
            let Some(spent) = report.allowance_use() else { continue };
            let Some(granted) = self.past.get(&spent.allowance).copied() else { continue };
            let gone =
                self.buckets.buckets.get(id).is_none_or(|bucket| !bucket.allowances().contains_key(&spent.allowance));
            if gone && spent.is_closed && granted > spent.spent {
                // The bug returns the tokens by raising the quota's amount.
                if let Some(limit) = self.limits.get_mut(&id.limit)
                    && let Rule::Quota(quota) = &mut limit.rule
                {
                    quota.amount += granted - spent.spent;
                    limit.generation += 1;
                }
                self.past.remove(&spent.allowance);
            }
        }
        let served = self.serve_soundly(acquires);
        for grant in served.answers.iter().flat_map(|answer| &answer.grants) {
            if matches!(self.limits.get(&grant.bucket.limit).map(|limit| limit.rule), Some(Rule::Quota(_))) {
                self.past.insert(grant.allowance, grant.amount);
            }
        }
        served
    }
}
