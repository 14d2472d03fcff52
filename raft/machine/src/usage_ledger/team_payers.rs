//! The upgrade to [`Feature::TeamPayers`]. Below its level, a team's consumer was not recorded as the payer of its own
//! subject in a limit of others that counts by an attribute.

use super::{Bookkeeper, period::UsageAccount};
use crate::{Feature, allowance::BucketId, name::Name, registry::Registry};
use std::sync::Arc;

impl Bookkeeper<'_> {
    /// Names these payers in all adjustments, and lets the next entries do so in the accounts.
    pub(super) fn name_team_payers(&mut self) {
        let registry = self.registry.clone();
        for (id, adjustment) in registry.adjustments.iter().filter(|(_, it)| it.consumer.is_none()) {
            if let Some(payer) = team_payer(&registry, &id) {
                let mut named = Arc::clone(adjustment);
                Arc::make_mut(&mut named).consumer = Some(payer.clone());
                self.registry.adjustments.put(&id, named);
            }
        }
        for limit in registry.limits.keys().filter(|limit| registry.terms_of(limit).attribute().is_some()) {
            self.review(limit);
        }
    }

    /// Names such a payer in the open period of an account.
    pub(super) fn name_team_payer(&self, id: &BucketId, account: &mut UsageAccount) {
        if self.registry.has(Feature::TeamPayers)
            && let Some(open) = account.open_mut().filter(|open| open.terms.labels.consumer.is_none())
            && let Some(payer) = team_payer(self.registry, id)
        {
            Arc::make_mut(&mut open.terms.labels).consumer = Some(payer.clone());
        }
    }
}

fn team_payer<'a>(registry: &'a Registry, id: &BucketId) -> Option<&'a Name> {
    registry.terms_of(&id.limit).attribute()?;
    registry.sole_consumer(&id.limit, &id.subject).filter(|name| !registry.may_share_in(&id.limit, name))
}
