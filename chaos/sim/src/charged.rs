//! G6: a caller is charged what it used. The accounts of every quota after every entry are compared with the requests
//! that were really admitted.

use super::{
    replica::{Payload, Replica},
    trace::Trace,
    worker::Source,
};
use machine::{
    Wall,
    allowance::BucketId,
    bucket::{AllowanceId, QuotaUse},
    member::NodeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// What a node may hold of a caller that has hardly used it, in requests.
const SHARE_REQUESTS: u64 = 32;

/// The accounts of one quota window over time.
#[derive(Debug, Default)]
pub(super) struct WindowAccounts {
    /// The real time of each change, and the accounts after it.
    states: Vec<(u64, QuotaUse)>,
    /// The allowances that were seen so far.
    sources: BTreeSet<AllowanceId>,
    /// For each grant of a share: the real time, the node, and its tokens in shares beyond its waiting requests.
    shares: Vec<(u64, NodeId, u64)>,
}

impl Trace {
    /// Records the accounts of all quotas after the first application of an entry.
    pub(super) fn record_accounts(&mut self, replica: &Replica, payload: &Payload, real_us: u64) {
        for (id, _) in replica.buckets.buckets.iter().filter(|(_, bucket)| bucket.tally().is_some()) {
            let Some(bucket) = replica.buckets.peek_quota(&replica.limits, replica.at, id) else { continue };
            let window = self.accounts.entry((id.clone(), bucket.window_end())).or_default();
            for (_, new) in bucket.standing().filter(|(mark, _)| !window.sources.contains(&mark.id)) {
                let held: u64 = bucket.standing().filter(|(_, it)| it.node == new.node).map(|(_, it)| it.left()).sum();
                window.shares.push((real_us, new.node, held.saturating_sub(waiting(payload, new.node, id))));
            }
            window.sources.extend(bucket.allowances().iter().map(|(number, _)| number));
            if window.states.last().is_none_or(|(_, last)| *last != bucket.quota_use()) {
                window.states.push((real_us, bucket.quota_use()));
            }
        }
    }

    /// The tokens that operators forgave in a window. They count as a higher limit.
    pub(super) fn forgiven(&self, id: &BucketId, window: Wall) -> u64 {
        let last = self.accounts.get(&(id.clone(), window)).and_then(|it| it.states.last());
        last.map_or(0, |(_, counts)| counts.forgiven)
    }

    /// Every token spent from a bucket: the real time, the node and the allowance.
    fn tokens<'a>(&'a self, id: &'a BucketId) -> impl Iterator<Item = (u64, NodeId, AllowanceId)> {
        self.admits.iter().flat_map(move |admit| {
            let spent = admit.spent.iter().filter(move |(of, _)| of == id);
            spent.map(|(_, Source::Allowance(number) | Source::Share(number, _))| (admit.real_us, admit.node, *number))
        })
    }

    /// At all times, `used <= admitted <= used + held + unconfirmed + forgiven`.
    pub(super) fn accounts_bracket_the_use(&self) -> Result<(), String> {
        for ((id, end), window) in &self.accounts {
            let is_of_window = |it| self.allowances.get(&it).is_some_and(|(.., granted_in)| granted_in == end);
            let mut times: Vec<u64> = self.tokens(id).filter(|(.., it)| is_of_window(*it)).map(|(us, ..)| us).collect();
            times.sort_unstable();
            let before = |end_us: u64| times.partition_point(|us| *us < end_us) as u64;
            let overrun = self.owed.get(id).map_or(0, |(overrun, _)| *overrun);
            let untils = window.states.iter().skip(1).map(|(us, _)| *us).chain([u64::MAX]);
            for ((from_us, counts), until_us) in window.states.iter().zip(untils) {
                let (most, least) = (before(from_us + 1) + overrun, before(until_us));
                if counts.used > most {
                    return Err(format!("G6: {id:?} had used at most {most} at {from_us} µs, but has {counts:?}"));
                }
                if least > counts.used + counts.held + counts.unconfirmed + counts.forgiven {
                    return Err(format!("G6: {id:?} had used {least} before {until_us} µs, but has {counts:?}"));
                }
            }
        }
        Ok(())
    }

    /// Once the nodes have had time to report, only crashes and forgiveness keep `used` below the true use.
    pub(super) fn use_is_confirmed(&self, id: &BucketId, counts: QuotaUse) -> Result<(), String> {
        let (overrun, lost_debt) = self.owed.get(id).copied().unwrap_or_default();
        let truth = self.tokens(id).count() as u64 + overrun;
        if (counts.used..=counts.used + counts.unconfirmed + counts.forgiven + lost_debt).contains(&truth) {
            return Ok(());
        }
        Err(format!("G6: {id:?} used {truth}, of which {lost_debt} was owed in a crash, but ends with {counts:?}"))
    }

    /// For requests that cost one token: no node holds more than 32, or than the caller has used there.
    pub(super) fn shares_follow_demand(&self, id: &BucketId) -> Result<(), String> {
        let mut by_node: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        self.tokens(id).for_each(|(us, node, _)| by_node.entry(node).or_default().push(us));
        for (at_us, node, held) in self.accounts.iter().filter(|((of, _), _)| of == id).flat_map(|(_, it)| &it.shares) {
            let used = by_node.get(node).into_iter().flatten().filter(|us| *us <= at_us).count() as u64;
            if *held > used.max(SHARE_REQUESTS) {
                return Err(format!("G6: node {node} held {held} of {id:?} at {at_us} µs, after {used} requests"));
            }
        }
        Ok(())
    }
}

/// The requests that waited on a node for a bucket. They spend their tokens as soon as the grant arrives.
fn waiting(payload: &Payload, node: NodeId, id: &BucketId) -> u64 {
    let Payload::Acquires { acquires, .. } = payload else { return 0 };
    let wants = acquires.iter().filter(|acquire| acquire.node == node).flat_map(|acquire| &acquire.wants);
    wants.filter(|want| want.parts.iter().any(|part| part.bucket == *id)).map(|want| want.waiting).sum()
}
