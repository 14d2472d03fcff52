//! Tokens reserved by calls in flight. Such a call's cost is known only when it ends, which may be long after its
//! allowance would expire. Until then its node repeatedly reports how many of the tokens it keeps.
//!
//! INVARIANT: kept tokens are outstanding, so their capacity in the bucket is not refilled. Unused tokens can therefore
//! be returned when the call ends, however late. If the node is silent for one allowance lifetime, they count as spent.

use super::{AllowanceId, Bucket, Incarnation, Terms};
use crate::{member::NodeId, time::At};

impl Bucket {
    /// Step 3, for calls in flight. Shrinks an allowance to the kept tokens, returns the rest to the bucket, and
    /// extends it by the lifetime of a new allowance. Duplicated or reordered holds are harmless, because an allowance
    /// only shrinks. The result is whether the allowance was found.
    pub(crate) fn hold(
        &mut self,
        process: (NodeId, Incarnation),
        id: AllowanceId,
        kept: u64,
        at: At,
        terms: Terms,
    ) -> bool {
        let expires = terms.end(at, self.ttl_us(at, terms));
        let Some(allowance) = self.allowances.get_mut(id).filter(|it| (it.node, it.incarnation) == process) else {
            return false;
        };
        let kept = kept.max(allowance.spent).min(allowance.granted);
        let returned = allowance.granted.saturating_sub(kept);
        allowance.granted = kept;
        if !allowance.expired {
            allowance.expires = allowance.expires.max(expires);
        }
        self.meter.give_back(returned, self.held());
        true
    }
}
