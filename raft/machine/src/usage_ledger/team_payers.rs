//! The upgrade to [`Feature::TeamPayers`], and a restore across it. Below its level, a team's consumer is not recorded as
//! the payer of its own subject in a limit of others that counts by an attribute.

use super::period::AccountPeriods;
use crate::{Feature, allowance::BucketId, name::Name, plan::ConsumerPart, registry::Registry};
use std::sync::Arc;

impl Registry {
    /// Names these payers in all adjustments.
    pub(super) fn name_team_payers(&mut self) {
        let adjustments = self.adjustments.clone();
        for (id, adjustment) in adjustments.iter().filter(|(_, it)| it.consumer.is_none()) {
            if let Some(payer) = self.team_payer(&id) {
                let mut named = Arc::clone(adjustment);
                Arc::make_mut(&mut named).consumer = Some(payer.clone());
                self.adjustments.put(&id, named);
            }
        }
    }

    pub(super) fn team_payer(&self, id: &BucketId) -> Option<&Name> {
        let Some(part @ ConsumerPart::Attribute(..)) = &self.terms_of(&id.limit).consumer_part else { return None };
        let name = &self.consumers.get(part.named(&id.subject)?)?.name;
        (!self.may_share_in(&id.limit, name)).then_some(name)
    }
}

impl AccountPeriods {
    /// Names such a payer in the open period.
    pub(super) fn name_team_payer(&mut self, registry: &Registry, id: &BucketId) {
        if registry.has(Feature::TeamPayers)
            && let Some(open) = self.open_mut().filter(|open| open.terms.labels.consumer.is_none())
            && let Some(payer) = registry.team_payer(id)
        {
            Arc::make_mut(&mut open.terms.labels).consumer = Some(payer.clone());
        }
    }

    /// A restored registry below the level does not see that such a payer is back, so the account must not wait for it.
    pub(super) fn forget_team_payer(&mut self, restored: &Registry, id: &BucketId) {
        if !restored.has(Feature::TeamPayers)
            && let Some(last) = self.list.last_mut().filter(|last| last.is_deleted())
            && restored.team_payer(id).is_some()
        {
            Arc::make_mut(&mut last.terms.labels).consumer = None;
        }
    }
}
