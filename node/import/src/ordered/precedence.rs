//! Makes the gateway, which prefers the most specific route, choose the first rule that matches.
//!
//! Take the rules `\.php$` and then `/shop/`. The gateway prefers the second for `/shop/a.php`, because its prefix is
//! longer. So the first gets another entry for the requests that both match: `/shop/{*rest}` with a condition on `rest`.
//! That entry is more specific than the second rule, and may in turn take requests from a still earlier rule. Entries are
//! added until none does. Entries that the gateway ranks equally are put in order by their names.

use super::{
    OrderedRule,
    requests::{METHODS, RequestSet, RouteRank},
};
use crate::{budget::ImportBudget, draft::ConditionsDraft};
use std::collections::{BTreeMap, BTreeSet};

/// Requests of one rule that one route matches.
#[derive(Clone, Debug)]
pub struct RuleEntry {
    /// The rule's place in the list.
    pub rule: usize,
    pub requests: RequestSet,
    /// If only the name of its route puts it before or after another entry, the number that the name must begin with.
    pub tie: Option<usize>,
    /// Whether it lists the usual methods, although its rule took all.
    pub lists_methods: bool,
    rank: RouteRank,
}

/// The entries for a list of rules.
#[derive(Debug, Default)]
pub struct RulePrecedence {
    pub entries: Vec<RuleEntry>,
    /// Pairs of rules of which the second takes requests of the first, because no route can match just those.
    /// The third item is the pattern that takes them.
    pub conflicts: BTreeSet<(usize, usize, String)>,
    /// The rules' own entries, by the text that their paths begin with.
    by_lead: BTreeMap<Vec<u8>, Vec<usize>>,
    /// The added entries of each rule.
    added: BTreeMap<usize, Vec<usize>>,
}

impl RulePrecedence {
    pub fn of(rules: &[OrderedRule], budget: &ImportBudget) -> Self {
        let mut all = Self::default();
        for (rule, OrderedRule { requests, .. }) in rules.iter().enumerate() {
            if budget.spend(1, requests.cost()) && !all.is_hidden(rule, requests, budget) {
                all.by_lead.entry(requests.path.lead()).or_default().push(all.entries.len());
                all.entries.push(RuleEntry::new(rule, requests.clone()));
            }
        }
        let mut next = 0;
        while let Some(entry) = all.entries.get(next).filter(|_| !budget.is_spent()).cloned() {
            all.give_back(&entry, budget);
            next += 1;
        }
        all.entries.sort_by_key(|entry| entry.rule);
        all.separate_methods();
        all.mark_ties(budget);
        all
    }

    /// The rules' own entries whose paths may overlap with these.
    fn near(&self, requests: &RequestSet, budget: &ImportBudget) -> Vec<&RuleEntry> {
        let lead = requests.path.lead();
        let shorter = (0..lead.len()).filter_map(|length| self.by_lead.get(lead.get(..length)?));
        let longer = self.by_lead.range(lead.clone()..).take_while(|(other, _)| other.starts_with(&lead));
        let all = shorter.chain(longer.map(|(_, all)| all)).flatten().take_while(|_| budget.spend(1, 2));
        all.filter_map(|index| self.entries.get(*index)).collect()
    }

    /// Whether an earlier rule takes all of these requests.
    fn is_hidden(&self, rule: usize, requests: &RequestSet, budget: &ImportBudget) -> bool {
        self.near(requests, budget).iter().any(|other| other.rule < rule && requests.is_within(&other.requests, budget))
    }

    /// Adds entries for the requests that this one would take from other rules.
    fn give_back(&mut self, entry: &RuleEntry, budget: &ImportBudget) {
        let loses = |other: &&RuleEntry| {
            let is_overtaken =
                other.rule < entry.rule && entry.rank < other.rank && entry.requests.shares_method(&other.requests);
            // The gateway responds 405 instead of trying a less specific path.
            let is_blocked = entry.rank.place < other.rank.place && !entry.requests.has_methods_of(&other.requests);
            (is_overtaken || is_blocked) && other.requests.overlaps(&entry.requests, budget)
        };
        let losers: Vec<RuleEntry> = self.near(&entry.requests, budget).into_iter().filter(loses).cloned().collect();
        for loser in losers {
            let Some(mut shared) = loser.requests.and_for_own_methods(&entry.requests, budget) else { continue };
            shared.is_wider = loser.requests.is_wider;
            let new = RuleEntry::new(loser.rule, shared);
            let suffices = |one: &RuleEntry| {
                if loser.rule < entry.rule { one.rank <= entry.rank } else { one.rank.place <= entry.rank.place }
            };
            if !suffices(&new) || !new.requests.is_within(&loser.requests, budget) {
                self.conflicts.insert((loser.rule, entry.rule, entry.requests.path.pattern()));
                continue;
            }
            let mut added = self.added.get(&loser.rule).into_iter().flatten().filter_map(|at| self.entries.get(*at));
            let is_known =
                added.any(|one| budget.spend(1, 8) && suffices(one) && new.requests.is_within(&one.requests, budget));
            if !is_known && !self.is_hidden(new.rule, &new.requests, budget) {
                self.added.entry(new.rule).or_default().push(self.entries.len());
                self.entries.push(new);
            }
        }
    }

    /// Leaves each method to the first of the entries that differ in nothing else. The gateway rejects overlaps.
    fn separate_methods(&mut self) {
        let named = self.entries.iter().flat_map(|entry| &entry.requests.methods);
        let unusual: BTreeSet<&String> = named.filter(|method| !METHODS.contains(&method.as_str())).collect();
        let every: Vec<String> = METHODS.map(str::to_owned).into_iter().chain(unusual.into_iter().cloned()).collect();
        let mut taken: BTreeMap<(String, String, ConditionsDraft), BTreeSet<String>> = BTreeMap::new();
        self.entries.retain_mut(|RuleEntry { requests, lists_methods, .. }| {
            let taken =
                taken.entry((requests.host.clone(), requests.path.pattern(), requests.conditions())).or_default();
            if requests.methods.is_empty() {
                if taken.is_empty() {
                    taken.extend(every.iter().cloned());
                    return true;
                }
                (requests.methods, *lists_methods) = (every.clone(), true);
            }
            requests.methods.retain(|method| taken.insert(method.clone()));
            !requests.methods.is_empty()
        });
    }

    fn mark_ties(&mut self, budget: &ImportBudget) {
        let mut equals: BTreeMap<(String, String, RouteRank), Vec<usize>> = BTreeMap::new();
        let mut numbers: BTreeMap<usize, usize> = BTreeMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let key = (entry.requests.host.clone(), entry.requests.path.pattern(), entry.rank.clone());
            let earlier = equals.entry(key).or_default();
            for (at, other) in earlier.iter().filter_map(|at| Some((*at, self.entries.get(*at)?))) {
                let (own, theirs) = (&entry.requests, &other.requests);
                if budget.spend(1, 8)
                    && other.rule != entry.rule
                    && own.shares_method(theirs)
                    && own.overlaps(theirs, budget)
                {
                    let after = *numbers.entry(at).or_insert(1) + 1;
                    numbers.entry(index).and_modify(|own| *own = after.max(*own)).or_insert(after);
                }
            }
            earlier.push(index);
        }
        self.entries.iter_mut().enumerate().for_each(|(index, entry)| entry.tie = numbers.get(&index).copied());
    }
}

impl RuleEntry {
    fn new(rule: usize, requests: RequestSet) -> Self {
        Self { rule, rank: requests.rank(), requests, tie: None, lists_methods: false }
    }
}
