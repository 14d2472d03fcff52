//! Searches for a linearization (Wing and Gong, with Lowe's memoization). An operation may come next if no unplaced
//! operation ended before it started.
//!
//! An in-doubt operation stays a candidate until the end of the history, so trying every subset of them would take
//! exponential time. Three rules avoid that, and none changes the result:
//!
//! - In-doubt operations with the same deed are interchangeable once they have started. They are placed in the order of
//!   their starts, and only their number is recorded.
//! - A prefix is skipped if a visited one placed the same answered operations, spent no more in-doubt operations of any
//!   deed, and left a state that covers its state. Every continuation of the skipped prefix also fits the visited one.
//! - The search runs in rounds, each depth first. Round `n` visits the prefixes with `n` in-doubt operations, so a
//!   prefix that spends one needlessly comes after the prefix that makes it redundant.

use super::object::{Answer, Deed, Object};
use std::{collections::HashMap, fmt};

/// An operation and its interval.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timed<'a> {
    pub began_us: u64,
    /// `None` if the operation may have taken effect at any time after its start, or never.
    pub ended_us: Option<u64>,
    pub deed: Deed<'a>,
    pub answer: Answer<'a>,
    /// The number of attempts.
    pub attempts: u32,
    /// Whether the object's revisions are unreliable.
    pub loose: bool,
}

/// What the search found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// A valid order exists.
    Order,
    /// No valid order exists.
    None {
        /// The candidates for the next operation at the end of the longest partial order.
        stuck: Vec<usize>,
    },
    /// The step limit was reached.
    GaveUp,
}

/// The placed operations with a known end: the first `first` of them, plus `others`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Placed {
    first: u32,
    /// Sorted indexes of the later ones.
    others: Vec<u32>,
}

/// The beginning of an order.
#[derive(Clone)]
struct Prefix<'a> {
    placed: Placed,
    /// The number of placed operations from each group of [`in_doubt`].
    spent: Vec<usize>,
    object: Object<'a>,
}

impl Timed<'_> {
    /// Merges a retry of the same operation, which took effect once, before the first definite response.
    pub(super) fn merge(&mut self, other: Self) {
        self.began_us = self.began_us.min(other.began_us);
        self.attempts = self.attempts.saturating_add(other.attempts);
        match (self.ended_us, other.ended_us) {
            (None, Some(_)) => (self.ended_us, self.answer) = (other.ended_us, other.answer),
            (Some(mine), Some(its)) if its < mine => (self.ended_us, self.answer) = (other.ended_us, other.answer),
            _ => {}
        }
    }
}

impl fmt::Display for Timed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} from {} us", self.deed, self.began_us)?;
        match self.ended_us {
            Some(ended_us) => write!(f, " to {ended_us} us: {:?}", self.answer),
            None => f.write_str(", which may have been done"),
        }
    }
}

/// Searches for a valid order. `operations` must be sorted by start time.
pub(super) fn search(operations: &[Timed<'_>], steps_max: u64) -> Found {
    let known: Vec<u32> =
        (0_u32..).take(operations.len()).filter(|place| ended(operations, *place).is_some()).collect();
    let groups = in_doubt(operations);
    let mut visited: HashMap<Placed, Vec<Prefix<'_>>> = HashMap::new();
    let mut stack = vec![Prefix { placed: Placed::default(), spent: vec![0; groups.len()], object: Object::UNSEEN }];
    let mut steps = 0_u64;
    let mut longest = (0, Vec::new());
    while !stack.is_empty() {
        let mut round = Vec::new();
        while let Some(prefix) = stack.pop() {
            let rivals = visited.entry(prefix.placed.clone()).or_default();
            steps += rivals.len() as u64;
            if rivals.iter().any(|rival| rival.covers(&prefix)) {
                continue;
            }
            rivals.push(prefix.clone());
            let Some(open) = open(operations, &known, &prefix.placed) else { return Found::Order };
            let count = prefix.placed.first as usize + prefix.placed.others.len();
            if longest.1.is_empty() || count > longest.0 {
                longest = (count, open.iter().map(|place| *place as usize).collect());
            }
            steps += open.len() as u64;
            if steps > steps_max {
                return Found::GaveUp;
            }
            // The earliest operation is pushed last, so it is tried first.
            stack.extend(open.iter().rev().filter_map(|place| {
                let object = prefix.after(operations.get(*place as usize)?)?;
                Some(Prefix { placed: prefix.placed.with(*place, &known), spent: prefix.spent.clone(), object })
            }));
            let until_us = open.iter().filter_map(|place| ended(operations, *place)).min().unwrap_or(u64::MAX);
            round.push((prefix, until_us));
        }
        for (prefix, until_us) in round {
            let before = stack.len();
            stack.extend((0..groups.len()).filter_map(|group| prefix.spend(&groups, group, until_us)));
            steps += (stack.len() - before) as u64;
            if steps > steps_max {
                return Found::GaveUp;
            }
        }
    }
    Found::None { stuck: longest.1 }
}

/// The operations without a known end, grouped by deed. Each group is sorted by start time.
fn in_doubt<'a>(operations: &[Timed<'a>]) -> Vec<Vec<Timed<'a>>> {
    let mut groups: Vec<Vec<Timed<'a>>> = Vec::new();
    for operation in operations.iter().filter(|operation| operation.ended_us.is_none()) {
        match groups.iter_mut().find(|group| group.first().is_some_and(|first| first.deed == operation.deed)) {
            Some(group) => group.push(*operation),
            None => groups.push(vec![*operation]),
        }
    }
    groups
}

fn began(operations: &[Timed<'_>], place: u32) -> u64 {
    operations.get(place as usize).map_or(u64::MAX, |operation| operation.began_us)
}

fn ended(operations: &[Timed<'_>], place: u32) -> Option<u64> {
    operations.get(place as usize)?.ended_us
}

/// The operations with a known end that may come next; `None` if all of those are placed.
fn open(operations: &[Timed<'_>], known: &[u32], placed: &Placed) -> Option<Vec<u32>> {
    let mut open = Vec::new();
    let mut until_us = u64::MAX;
    let rest = known.get(placed.first as usize..).unwrap_or_default();
    for place in rest.iter().filter(|place| placed.others.binary_search(place).is_err()) {
        if began(operations, *place) > until_us {
            break;
        }
        until_us = until_us.min(ended(operations, *place).unwrap_or(u64::MAX));
        open.push(*place);
    }
    // An operation must still wait for any other that ended before it started.
    open.retain(|place| began(operations, *place) <= until_us);
    (!open.is_empty()).then_some(open)
}

impl<'a> Prefix<'a> {
    fn after(&self, operation: &Timed<'a>) -> Option<Object<'a>> {
        self.object.after(operation.deed, operation.answer, operation.loose)
    }

    /// This prefix plus the next operation of a group, if that started by `until_us` and can take effect.
    fn spend(&self, groups: &[Vec<Timed<'a>>], group: usize, until_us: u64) -> Option<Self> {
        let operation = groups.get(group)?.get(*self.spent.get(group)?).filter(|next| next.began_us <= until_us)?;
        let object = self.after(operation)?;
        let mut spent = self.spent.clone();
        *spent.get_mut(group)? += 1;
        Some(Self { placed: self.placed.clone(), spent, object })
    }

    /// Whether every continuation of `other`, which placed the same answered operations, also fits this prefix.
    fn covers(&self, other: &Self) -> bool {
        self.object.covers(other.object) && self.spent.iter().zip(&other.spent).all(|(mine, its)| mine <= its)
    }
}

impl Placed {
    /// This set plus one operation. `first` indexes into `known`, the operations with a known end.
    fn with(&self, place: u32, known: &[u32]) -> Self {
        let mut others = self.others.clone();
        if let Err(at) = others.binary_search(&place) {
            others.insert(at, place);
        }
        let mut first = self.first;
        while let Some(lowest) = known.get(first as usize)
            && let Ok(at) = others.binary_search(lowest)
        {
            others.remove(at);
            first += 1;
        }
        Self { first, others }
    }
}
