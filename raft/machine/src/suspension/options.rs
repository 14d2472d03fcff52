//! The options of a rule that come with [`Feature::ResponseSuspensions`], and the cap on one rule's suspensions.

use super::Suspended;
use crate::{
    Feature,
    cap::SUSPENSIONS_MAX,
    name::Name,
    outcome::{Field, ProposalRejection},
    registry::Registry,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
pub(super) struct SuspensionCounts(BTreeMap<(Name, bool), u32>);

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
        for (who, one) in registry.suspensions.iter().chain(shadows).filter(|(_, one)| one.until > now) {
            counts.add(&one.rule, who);
        }
        counts
    }

    /// The number of a rule's suspensions that share their cap with `who`.
    pub(super) fn get(&self, rule: &Name, who: &Suspended) -> u32 {
        self.0.get(&Self::key(rule, who)).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, rule: &Name, who: &Suspended) {
        let count = self.0.entry(Self::key(rule, who)).or_default();
        *count = count.saturating_add(1);
    }

    fn key(rule: &Name, who: &Suspended) -> (Name, bool) {
        (rule.clone(), matches!(who, Suspended::Credential(_)))
    }
}

impl Registry {
    /// The enforced rules that have reached their `suspended_max`, each with that number.
    #[must_use]
    pub fn capped_suspension_rules(&self, now: Wall) -> BTreeMap<Name, u32> {
        let capped = SuspensionCounts::of(self, now).0.into_iter().filter_map(|((name, _), count)| {
            let options = self.suspension_rules.get(&name)?.options;
            Some((name, options.suspended_max.filter(|most| count >= *most && !options.is_shadow)?))
        });
        capped.collect()
    }
}
