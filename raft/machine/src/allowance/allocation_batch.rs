//! Divides the available tokens among the requests of one log entry.
//!
//! Waiting requests come first. A bucket with enough tokens serves all of them. A scarce bucket is divided among the
//! nodes waiting for it, least-served node first, so that exactly the permitted number is admitted and no token sits
//! idle on the wrong node. Up to half of the remainder is then granted in advance, in proportion to expected demand.

use super::allocator::{Allocator, Demand, DemandPart};
use crate::{bucket::Terms, time::At};

/// The division of tokens for one log entry.
pub(super) struct AllocationBatch<'r, 'a> {
    allocator: &'r mut Allocator<'a>,
    /// Tokens left in each bucket.
    left: Vec<u64>,
    /// Rotates which of a node's demands is served first.
    turn: u64,
}

/// One node's demands on a scarce bucket.
struct DemandQueue {
    demands: Vec<usize>,
}

impl<'r, 'a> AllocationBatch<'r, 'a> {
    /// Starts with each bucket's grantable tokens. `turn` is any number that advances over time.
    pub(super) fn new(allocator: &'r mut Allocator<'a>, at: At, terms: Terms, turn: u64) -> Self {
        let left = allocator.entries.iter().map(|entry| entry.grantable(at, terms)).collect();
        for allotment in &mut allocator.allotments {
            let bucket = allocator.entries.get(allotment.entry).and_then(|entry| entry.bucket.as_ref());
            let node = allocator.acquires.get(allotment.acquire).map(|acquire| acquire.node);
            allotment.served = bucket.zip(node).map_or(0, |(bucket, node)| bucket.served(node));
        }
        Self { allocator, left, turn }
    }

    /// Fills in the allocator's allotments: the tokens each request gets, and which buckets fell short.
    pub(super) fn divide(mut self) {
        self.serve_waiting();
        self.record_shortfalls();
        self.serve_ahead();
    }

    fn serve_waiting(&mut self) {
        let asked = self.sums(|demand| demand.unmet);
        let is_short = |part: &DemandPart| at(&asked, part.entry) > at(&self.left, part.entry);
        let mut served: Vec<(usize, u64)> = Vec::new();
        let mut contested: Vec<(usize, u64, usize)> = Vec::new();
        for (number, demand) in self.allocator.demands.iter().enumerate().filter(|(_, demand)| demand.unmet > 0) {
            match self.parts(demand).iter().find(|part| is_short(part)) {
                Some(part) => contested.push((part.entry, demand.node, number)),
                None => served.push((number, demand.unmet)),
            }
        }
        for (number, requests) in served {
            self.give(number, requests);
        }
        contested.sort_unstable();
        for group in contested.chunk_by(|(one, ..), (other, ..)| one == other) {
            self.divide_one(group);
        }
    }

    /// Divides one scarce bucket among the demands it blocks. `group` holds (bucket index, node, demand index).
    fn divide_one(&mut self, group: &[(usize, u64, usize)]) {
        let mut queues: Vec<DemandQueue> =
            group.chunk_by(|(_, one, _), (_, other, _)| one == other).map(|of_node| self.queue(of_node)).collect();
        let Some((entry, ..)) = group.first() else { return };
        while let Some(turn) = self.least_served(*entry, &queues) {
            let open = queues.len() as u64;
            let Some(queue) = queues.get_mut(turn) else { return };
            let Some(&number) = queue.demands.last() else {
                queues.swap_remove(turn);
                continue;
            };
            let Some(demand) = self.allocator.demands.get(number) else { return };
            let (feasible, unmet) = (self.feasible(demand), demand.unmet);
            // Large portions first and single requests last. This is fair, and the number of steps grows only with the
            // logarithm of the amount granted and with the number of nodes and demands.
            let portion = if open == 1 { feasible } else { (feasible / (4 * open)).max(1) };
            let requests = portion.min(unmet).min(feasible);
            self.give(number, requests);
            if requests == unmet || feasible <= requests {
                // The demand is met, or can get no more: the remaining tokens only shrink.
                queue.demands.pop();
            }
        }
    }

    /// A node's demands, in reverse order. The starting demand rotates; otherwise, under a limit they all share,
    /// demands whose names sort late would starve.
    fn queue(&self, of_node: &[(usize, u64, usize)]) -> DemandQueue {
        let mut demands: Vec<usize> = of_node.iter().map(|(.., number)| *number).collect();
        let turn = self.turn % demands.len().max(1) as u64;
        demands.rotate_left(usize::try_from(turn).unwrap_or(0));
        demands.reverse();
        DemandQueue { demands }
    }

    /// The index of the queue whose node was served least from a bucket. The first wins a tie.
    fn least_served(&self, entry: usize, queues: &[DemandQueue]) -> Option<usize> {
        let served = |queue: &DemandQueue| {
            let demand = self.allocator.demands.get(*queue.demands.last()?)?;
            let part = self.parts(demand).iter().find(|part| part.entry == entry)?;
            Some(self.allocator.allotments.get(part.allotment)?.served)
        };
        queues.iter().enumerate().min_by_key(|(_, queue)| served(queue).unwrap_or(0)).map(|(number, _)| number)
    }

    /// Records, for each unmet demand, which buckets fell short.
    fn record_shortfalls(&mut self) {
        for demand in self.allocator.demands.iter().filter(|demand| demand.unmet > 0) {
            for part in self.allocator.parts.get(demand.parts.clone()).unwrap_or_default() {
                if at(&self.left, part.entry) < part.cost
                    && let Some(allotment) = self.allocator.allotments.get_mut(part.allotment)
                {
                    allotment.short = Some(allotment.short.map_or(part.cost, |cost| cost.min(part.cost)));
                }
            }
        }
    }

    /// Grants tokens for expected requests, in proportion to demand. Uses at most half of what is left, so that a node
    /// whose requests arrive a moment later still finds tokens.
    fn serve_ahead(&mut self) {
        let expects = |demand: &Demand| if demand.unmet == 0 { demand.ahead } else { 0 };
        let asked = self.sums(expects);
        let portions: Vec<(usize, u64)> = self
            .allocator
            .demands
            .iter()
            .enumerate()
            .filter(|(_, demand)| expects(demand) > 0)
            .map(|(number, demand)| {
                let wanted = u128::from(demand.ahead);
                let portion = self.parts(demand).iter().filter(|part| part.cost > 0).map(|part| {
                    let spare = u128::from(at(&self.left, part.entry) / 2);
                    let asked = u128::from(at(&asked, part.entry)).max(1);
                    // This demand's proportional part of the spare tokens, in requests.
                    u64::try_from((spare * wanted / asked).min(wanted)).unwrap_or(0)
                });
                (number, portion.min().unwrap_or(0))
            })
            .collect();
        for (number, requests) in portions {
            self.give(number, requests);
        }
    }

    /// The total tokens that all demands ask of each bucket.
    fn sums(&self, requests: impl Fn(&Demand) -> u64) -> Vec<u64> {
        let mut sums = vec![0_u64; self.left.len()];
        for demand in &self.allocator.demands {
            for part in self.parts(demand) {
                if let Some(sum) = sums.get_mut(part.entry) {
                    *sum = sum.saturating_add(requests(demand).saturating_mul(part.cost));
                }
            }
        }
        sums
    }

    fn parts(&self, demand: &Demand) -> &[DemandPart] {
        self.allocator.parts.get(demand.parts.clone()).unwrap_or_default()
    }

    /// How many of a demand's requests the remaining tokens could serve.
    fn feasible(&self, demand: &Demand) -> u64 {
        let parts = self.parts(demand).iter().filter(|part| part.cost > 0);
        parts.map(|part| at(&self.left, part.entry) / part.cost).min().unwrap_or(0)
    }

    fn give(&mut self, number: usize, requests: u64) {
        let Some(demand) = self.allocator.demands.get_mut(number) else { return };
        demand.unmet = demand.unmet.saturating_sub(requests);
        for part in self.allocator.parts.get(demand.parts.clone()).unwrap_or_default() {
            let amount = requests.saturating_mul(part.cost);
            if let Some(left) = self.left.get_mut(part.entry) {
                *left = left.saturating_sub(amount);
            }
            if let Some(allotment) = self.allocator.allotments.get_mut(part.allotment) {
                allotment.granted = allotment.granted.saturating_add(amount);
                allotment.served = allotment.served.saturating_add(amount);
            }
        }
    }
}

/// The number at an index, or 0 if the index is out of range.
fn at(numbers: &[u64], place: usize) -> u64 {
    numbers.get(place).copied().unwrap_or(0)
}
