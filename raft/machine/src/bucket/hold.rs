//! Tokens reserved by calls in flight. Such a call's cost is known only when it ends, which may be long after its
//! allowance would expire. Until then its node repeatedly reports how many of the tokens it keeps.
//!
//! INVARIANT: kept tokens are outstanding, so their capacity in the bucket is not refilled. Unused tokens can therefore
//! be returned when the call ends, however late. If the node is silent for one allowance lifetime, they count as spent.

use super::{AllowanceId, Bucket, Incarnation, Spent, Terms};
use crate::{member::NodeId, time::At};

/// A flag bit in a report's allowance id, which marks the report as a hold. Ids count up from 0, one per grant, so no
/// real id reaches this bit.
const HOLD: AllowanceId = 1 << 63;

impl Spent {
    /// Reports that the holder has stopped spending an allowance but keeps `kept` tokens: those spent, plus those
    /// reserved by calls in flight. The rest is returned. Supported from [`crate::HOLDS_LEVEL`] on.
    #[must_use]
    pub const fn hold(allowance: AllowanceId, kept: u64) -> Self {
        Self { allowance: allowance | HOLD, spent: kept, close: false }
    }

    /// The allowance's id if this report is a hold, otherwise `None`.
    #[must_use]
    pub const fn held(&self) -> Option<AllowanceId> {
        if self.close || self.allowance & HOLD == 0 { None } else { Some(self.allowance & !HOLD) }
    }
}

impl Bucket {
    /// Step 3, for calls in flight. Shrinks an allowance to the kept tokens, returns the rest to the bucket, and
    /// extends it by the lifetime of a new allowance. Duplicated or reordered holds are harmless, because an allowance
    /// only shrinks. The result is whether the allowance was found.
    pub fn hold(&mut self, node: NodeId, incarnation: Incarnation, report: Spent, at: At, terms: Terms) -> bool {
        let expires = terms.end(at, self.ttl_us(at, terms));
        let allowance = report.held().and_then(|id| self.allowances.get_mut(id));
        let Some(allowance) = allowance.filter(|it| (it.node, it.incarnation) == (node, incarnation)) else {
            return false;
        };
        let kept = report.spent.max(allowance.spent).min(allowance.granted);
        let returned = allowance.granted.saturating_sub(kept);
        allowance.granted = kept;
        if !allowance.expired {
            allowance.expires = allowance.expires.max(expires);
        }
        self.meter.give_back(returned, self.held());
        true
    }
}
