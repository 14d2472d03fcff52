//! Selects the limits of a request from its route and its caller. Charging, the `RateLimit` headers, settlement and
//! `explain` all use this result. Tokens are spent in the gateway, not here.

use crate::identify::{Caller, Identity};
use machine::{
    Name, Registry,
    consumer::Consumer,
    plan::{ConsumerPart, attribute_part},
};
use resources::{
    compile::{CompiledLimit, CompiledRoute},
    document::Per,
};
use std::sync::Arc;

/// One of the sets of limits that a route can apply. The gateway prepares every set when it compiles the route, so that
/// selecting one allocates nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitSelection(u16);

/// Selects the limits of a request. A route has one set, which applies to every caller.
#[inline]
#[must_use]
pub const fn select_limits(_route: &CompiledRoute, _caller: Option<&Identity>) -> LimitSelection {
    LimitSelection(0)
}

/// The consumer whose attributes give a caller its plan. It is the one that the cluster finds from the bucket's subject,
/// so a token has none under a limit that counts by key, and a shared bucket has its first consumer by name.
#[inline]
#[must_use]
pub fn billed_consumer<'a>(
    limit: &CompiledLimit,
    caller: &'a Identity,
    registry: &'a Registry,
) -> Option<&'a Consumer> {
    let names_it = |per: &Per| matches!(per, Per::Consumer) || (matches!(per, Per::Key) && caller.key_id().is_some());
    if limit.per.iter().any(names_it) {
        return own_consumer(caller, registry);
    }
    let ConsumerPart::Attribute(_, attribute) = limit.shared_part()? else { return None };
    first_sharer(own_consumer(caller, registry)?, attribute, registry)
}

#[inline(never)]
fn first_sharer<'a>(own: &'a Consumer, attribute: &Name, registry: &'a Registry) -> Option<&'a Consumer> {
    let part = attribute_part(own, attribute);
    let first = registry.sharers_of(attribute, &part).next();
    first.map_or(Some(own), |first| registry.consumers.get(&first.name).map(|first| &**first))
}

#[inline]
fn own_consumer<'a>(caller: &'a Identity, registry: &'a Registry) -> Option<&'a Consumer> {
    match &caller.caller {
        Caller::Consumer(consumer) => Some(consumer),
        Caller::Subject(_) => registry.consumers.get(caller.counted_consumer()?).map(|consumer| &**consumer),
    }
}

impl LimitSelection {
    /// Every selection that [`select_limits`] can return for a route, ordered by [`Self::index`].
    pub fn all(_route: &CompiledRoute) -> impl Iterator<Item = Self> {
        std::iter::once(Self(0))
    }

    /// The position in [`Self::all`].
    #[inline]
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The selected limits, in the route's order.
    #[must_use]
    pub fn limits(self, route: &CompiledRoute) -> &[Arc<CompiledLimit>] {
        &route.limits
    }
}
