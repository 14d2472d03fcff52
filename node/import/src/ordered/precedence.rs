//! Makes the gateway, which prefers the most specific route, choose the first rule that matches.
//!
//! Take the rules `\.php$` and then `/shop/`. The gateway prefers the second for `/shop/a.php`, because its prefix is
//! longer. So the first gets another entry for the requests that both match: `/shop/{*rest}` with a condition on `rest`.
//! That entry is more specific than the second rule, and may in turn take requests from a still earlier rule. Entries are
//! added until none does. Entries that the gateway ranks equally are put in order as [`RouteNames`] allows.

use super::{
    OrderedRule,
    requests::{METHODS, RequestSet, RouteRank},
};
use crate::{budget::ImportBudget, draft::ConditionsDraft, shape};
use std::collections::{BTreeMap, BTreeSet};

/// From this many added entries on one path, no combinations of conditions are added. The gateway accepts 256 routes.
const COMBINATIONS_MAX: usize = 128;

/// Who chooses the names of routes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RouteNames {
    /// A number before the name orders entries of equal rank.
    #[default]
    Numbered,
    /// The configuration does, so a tie needs an entry with the conditions of both. Other added entries keep their rule's
    /// conditions if they can, because they then share its route and its name.
    Given,
}

/// Indexes of entries, by the text that their paths begin with and by their hosts.
type EntryIndex = BTreeMap<Vec<u8>, BTreeMap<String, Vec<usize>>>;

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
    pub is_added: bool,
    rank: RouteRank,
}

/// The entries for a list of rules.
#[derive(Debug, Default)]
pub struct RulePrecedence {
    pub entries: Vec<RuleEntry>,
    /// Pairs of rules of which the second takes requests of the first, because no route can match just those.
    /// The third item is the pattern that takes them.
    pub conflicts: BTreeSet<(usize, usize, String)>,
    /// Pairs of rules of which the first takes all requests of the second, for at least one method.
    pub hiding: BTreeSet<(usize, usize)>,
    names: RouteNames,
    /// The rules' own entries.
    own: EntryIndex,
    /// The added entries of each rule.
    added: BTreeMap<usize, EntryIndex>,
    /// The number of added entries for each host and pattern.
    crowds: BTreeMap<(String, String), usize>,
}

impl RulePrecedence {
    pub fn of(rules: &[OrderedRule], names: RouteNames, budget: &ImportBudget) -> Self {
        let mut all = Self { names, ..Self::default() };
        for (rule, OrderedRule { requests, .. }) in rules.iter().enumerate() {
            if !budget.spend(1, requests.cost()) {
                break;
            }
            let mut hiding = all.near(&all.own, requests, budget);
            hiding.retain(|other| {
                requests.shares_method(&other.requests) && requests.is_within_but_for_methods(&other.requests, budget)
            });
            let is_hidden = hiding.iter().any(|other| other.requests.has_methods_of(requests));
            let pairs: Vec<_> = hiding.iter().map(|other| (other.rule, rule)).collect();
            all.hiding.extend(pairs);
            if !is_hidden {
                all.push(RuleEntry::new(rule, requests.clone()));
            }
        }
        let mut next = 0;
        while let Some(entry) = all.entries.get(next).filter(|_| !budget.is_spent()).cloned() {
            all.give_back(&entry, budget);
            next += 1;
        }
        all.entries.sort_by_key(|entry| entry.rule);
        all.separate_methods();
        match names {
            RouteNames::Numbered => all.mark_ties(budget),
            RouteNames::Given => all.remove_needless(budget),
        }
        all
    }

    fn push(&mut self, entry: RuleEntry) {
        let index = if entry.is_added { self.added.entry(entry.rule).or_default() } else { &mut self.own };
        let hosts = index.entry(entry.requests.path.lead()).or_default();
        hosts.entry(entry.requests.host.clone()).or_default().push(self.entries.len());
        self.entries.push(entry);
    }

    /// The entries whose paths may overlap with these, on the same host or a wider one.
    fn near(&self, index: &EntryIndex, requests: &RequestSet, budget: &ImportBudget) -> Vec<&RuleEntry> {
        let (lead, hosts) = (requests.path.lead(), shape::hosts_tried(&requests.host));
        let shorter = (0..lead.len()).filter_map(|length| index.get(lead.get(..length)?));
        let longer = index.range(lead.clone()..).take_while(|(other, _)| other.starts_with(&lead));
        let leads = shorter.chain(longer.map(|(_, all)| all)).take_while(|_| budget.spend(1, 1));
        let all =
            leads.flat_map(|all| hosts.iter().filter_map(|host| all.get(host)).flatten().collect::<BTreeSet<_>>());
        all.take_while(|_| budget.spend(1, 1)).filter_map(|index| self.entries.get(*index)).collect()
    }

    /// Adds entries for the requests that this one would take from other rules.
    fn give_back(&mut self, entry: &RuleEntry, budget: &ImportBudget) {
        let is_numbered = self.names == RouteNames::Numbered;
        // Of two entries with equal conditions, `separate_methods` prefers the first.
        let precedes = |one: &RuleEntry| {
            one.rank < entry.rank
                || (one.rank == entry.rank && (is_numbered || one.requests.conditions() == entry.requests.conditions()))
        };
        let is_due = |one: &RuleEntry| one.rule < entry.rule && entry.requests.shares_method(&one.requests);
        let is_beside = |one: &RuleEntry| one.rank.place <= entry.rank.place;
        let loses = |other: &&RuleEntry| {
            // The gateway responds 405 instead of trying a less specific path.
            let is_blocked = !is_beside(other) && !entry.requests.has_methods_of(&other.requests);
            ((is_due(other) && !precedes(other)) || is_blocked) && other.requests.overlaps(&entry.requests, budget)
        };
        let losers: Vec<RuleEntry> =
            self.near(&self.own, &entry.requests, budget).into_iter().filter(loses).cloned().collect();
        for loser in losers {
            let must_precede = if is_numbered { loser.rule < entry.rule } else { is_due(&loser) };
            let suffices = |one: &RuleEntry| if must_precede { precedes(one) } else { is_beside(one) };
            let (own, theirs) = (&loser.requests.path, &entry.requests.path);
            // Where a prefix ends in a parameter, only its own text keeps the rewrite and needs no condition.
            let literal = (!is_numbered).then(|| own.with_end_of(theirs).or_else(|| theirs.with_end_of(own))).flatten();
            let fits = |new: &RuleEntry| {
                new.requests.is_within(&loser.requests, budget)
                    && (literal.is_none() || new.requests.path.is_unchanged() || new.requests.path.template().is_some())
            };
            if let Some(path) = literal.clone()
                && let Some(new) = loser.narrowed(&entry.requests.untested().with(path), budget).filter(fits)
            {
                let place = new.rank.place.clone();
                self.add(new, |one| one.rank.place <= place, budget);
            }
            if !is_numbered
                && !is_beside(&loser)
                && let Some(new) = loser.narrowed(&entry.requests.untested(), budget)
                && is_beside(&new)
                && fits(&new)
            {
                let is_done = suffices(&new);
                self.add(new, |one| if is_done { suffices(one) } else { is_beside(one) }, budget);
                if is_done {
                    continue;
                }
            }
            let Some(new) = loser.narrowed(&entry.requests, budget) else { continue };
            let has_room = is_numbered || self.crowds.get(&new.slot()).is_none_or(|count| *count < COMBINATIONS_MAX);
            if has_room && suffices(&new) && fits(&new) {
                self.add(new, suffices, budget);
            } else {
                self.conflicts.insert((loser.rule, entry.rule, entry.requests.path.pattern()));
            }
        }
    }

    /// Adds an entry, unless an earlier rule or a sufficient entry of its own rule has all of its requests.
    fn add(&mut self, new: RuleEntry, suffices: impl Fn(&RuleEntry) -> bool, budget: &ImportBudget) {
        let added = self.added.get(&new.rule).into_iter().flat_map(|index| self.near(index, &new.requests, budget));
        let earlier = self.near(&self.own, &new.requests, budget).into_iter().filter(|one| one.rule < new.rule);
        let is_known = added
            .filter(|one| budget.spend(1, 8) && suffices(one))
            .chain(earlier)
            .any(|one| new.requests.is_within(&one.requests, budget));
        if !is_known {
            *self.crowds.entry(new.slot()).or_default() += 1;
            self.push(new);
        }
    }

    /// Removes the added entries whose requests reach a wider entry of their rule, now that methods are separated.
    fn remove_needless(&mut self, budget: &ImportBudget) {
        let mut slots: BTreeMap<_, Vec<RuleEntry>> = BTreeMap::new();
        for entry in std::mem::take(&mut self.entries) {
            slots.entry(entry.slot()).or_default().push(entry);
        }
        for mut slot in slots.into_values() {
            for at in (0..slot.len()).rev() {
                let Some(entry) = slot.get(at).filter(|one| one.is_added && budget.spend(slot.len(), 8)) else {
                    continue;
                };
                let own = &entry.requests;
                let replaces = |wider: &RuleEntry| {
                    let mut rivals = slot.iter().filter(|one| one.rule > entry.rule && one.rank <= wider.rank);
                    own.is_within(&wider.requests, budget)
                        && !rivals.any(|one| own.shares_method(&one.requests) && own.overlaps(&one.requests, budget))
                };
                if slot.iter().filter(|one| one.rule == entry.rule && one.rank > entry.rank).any(replaces) {
                    slot.remove(at);
                }
            }
            self.entries.extend(slot);
        }
        self.entries.sort_by_key(|entry| entry.rule);
    }

    /// Leaves each method to the first of the entries that differ in nothing else. The gateway rejects overlaps.
    fn separate_methods(&mut self) {
        let named = self.entries.iter().flat_map(|entry| &entry.requests.methods);
        let mut usual = METHODS.to_vec();
        usual.extend(["TRACE", "QUERY"].into_iter().filter(|_| self.names == RouteNames::Given));
        let unusual: BTreeSet<&str> = named.map(String::as_str).filter(|method| !usual.contains(method)).collect();
        let every: Vec<String> = usual.into_iter().chain(unusual).map(str::to_owned).collect();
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
        Self { rule, rank: requests.rank(), requests, tie: None, lists_methods: false, is_added: false }
    }

    /// An entry for those of its requests that are in `other`, whatever their methods. It may have more requests.
    fn narrowed(&self, other: &RequestSet, budget: &ImportBudget) -> Option<Self> {
        let mut shared = self.requests.and_for_own_methods(other, budget)?;
        shared.is_wider = self.requests.is_wider;
        Some(Self { is_added: true, ..Self::new(self.rule, shared) })
    }

    fn slot(&self) -> (String, String) {
        (self.requests.host.clone(), self.requests.path.pattern())
    }
}
