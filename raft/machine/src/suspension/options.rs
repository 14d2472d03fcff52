//! The options of a rule that come with [`Feature::ResponseSuspensions`], and the cap on one rule's suspensions.

use super::Suspended;
use crate::{
    Feature,
    cap::SUSPENSIONS_MAX,
    name::Name,
    outcome::{Field, ProposalRejection},
    registry::Registry,
    resource::Kind,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A rule without a written `suspended_max` suspends one caller for this many consumers. The share is small because many
/// consumers may be idle, and the active ones must not all fit.
const CONSUMERS_PER_SUSPENSION: usize = 10;

/// What a rule does with a caller that exceeds it. By default it suspends every such caller, and sends no notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspensionOptions {
    /// Whether the rule only lists the callers that it would suspend.
    pub is_shadow: bool,
    /// Whether each suspension queues a notice.
    pub notifies: bool,
    /// Maximum callers that the rule suspends at a time, so that a broken upstream cannot suspend every customer.
    pub suspended_max: Option<u32>,
}

/// The number of unexpired suspensions of each rule. Rejected credentials are counted apart: any client can invent them,
/// and must not use up the room for keys.
#[derive(Default)]
pub(super) struct SuspensionCounts {
    counts: BTreeMap<CappedGroup, u32>,
    /// The caps that were needed so far. Finding one can parse the rule's document.
    caps: BTreeMap<CappedGroup, Option<u32>>,
}

/// The suspensions that share a cap: their rule, and whether they are of rejected credentials.
type CappedGroup = (Name, bool);

impl SuspensionOptions {
    pub(super) fn check(self, registry: &Registry) -> Result<(), ProposalRejection> {
        if self != Self::default() {
            registry.require(Feature::ResponseSuspensions)?;
        }
        match self.suspended_max.map(|most| most as usize) {
            None | Some(1..=SUSPENSIONS_MAX) => Ok(()),
            Some(_) => Err(ProposalRejection::OutOfBounds { what: Field::SuspendedMax, max: SUSPENSIONS_MAX as u64 }),
        }
    }
}

impl SuspensionCounts {
    pub(super) fn of(registry: &Registry, now: Wall) -> Self {
        let shadows = registry.shadow_suspensions.iter().map(|((_, who), one)| (who, one));
        let mut counts = Self::default();
        let enforced = registry.suspensions.iter().map(|((who, _), one)| (who, one));
        for (who, one) in enforced.chain(shadows).filter(|(_, one)| one.until > now) {
            counts.add(&one.rule, who);
        }
        counts
    }

    /// Whether the rule's cap allows it to suspend `who` too.
    pub(super) fn has_room(&mut self, registry: &Registry, rule: &Name, who: &Suspended) -> bool {
        let group = Self::key(rule, who);
        let count = self.counts.get(&group).copied().unwrap_or(0);
        self.caps.entry(group).or_insert_with_key(|group| registry.suspended_max(group)).is_none_or(|most| count < most)
    }

    pub(super) fn add(&mut self, rule: &Name, who: &Suspended) {
        let count = self.counts.entry(Self::key(rule, who)).or_default();
        *count = count.saturating_add(1);
    }

    fn key(rule: &Name, who: &Suspended) -> CappedGroup {
        (rule.clone(), matches!(who, Suspended::Credential(_)))
    }
}

impl Registry {
    /// The enforced rules that have reached their `suspended_max`, each with that number.
    #[must_use]
    pub fn capped_suspension_rules(&self, now: Wall) -> BTreeMap<Name, u32> {
        let capped = SuspensionCounts::of(self, now).counts.into_iter().filter_map(|(group, count)| {
            let is_shadow = self.suspension_rules.get(&group.0)?.options.is_shadow;
            let most = self.suspended_max(&group).filter(|most| count >= *most && !is_shadow)?;
            Some((group.0, most))
        });
        capped.collect()
    }

    /// The cap that applies now. The default for identified callers follows the number of consumers, because a fixed one
    /// would cover all customers of a small API. Only the document tells a default from a written number.
    fn suspended_max(&self, (rule, is_of_credentials): &CappedGroup) -> Option<u32> {
        let stored = self.suspension_rules.get(rule)?.options.suspended_max?;
        if *is_of_credentials || !self.has(Feature::SeveralSuspensions) {
            return Some(stored);
        }
        let document: Value = serde_json::from_slice(&self.document(Kind::Suspension, rule)?.bytes).unwrap_or_default();
        let is_of_identified = matches!(document.get("per").and_then(Value::as_str), Some("key" | "consumer"));
        if !is_of_identified || document.get("suspended_max").is_some() {
            return Some(stored);
        }
        let share = self.consumers.len().div_ceil(CONSUMERS_PER_SUSPENSION).max(1);
        Some(u32::try_from(share).map_or(stored, |share| share.min(stored)))
    }
}
