//! Finds the suspension that an operator has imposed on a caller. It applies on every route.

use crate::CredentialRef;
use machine::{
    Name, Registry, Wall,
    manual_suspension::{ManualSuspension, SuspensionTarget},
};
use std::net::IpAddr;

/// A suspension, and the callers that it rejects.
pub type FoundSuspension<'r> = (&'r SuspensionTarget, &'r ManualSuspension);

/// The unexpired suspension of the consumer behind a credential. A team's own suspension reaches only the routes that
/// accept its consumer, because it could otherwise lock out the callers of others by taking their names.
#[must_use]
pub fn of_caller<'r>(registry: &'r Registry, credential: &CredentialRef, now: Wall) -> Option<FoundSuspension<'r>> {
    match credential.counted_consumer() {
        Some(consumer) => of_consumer(registry, consumer, now),
        None => of_consumer(registry, credential.hidden_consumer(registry)?, now).filter(|(_, one)| one.team.is_none()),
    }
}

fn of_consumer<'r>(registry: &'r Registry, consumer: &Name, now: Wall) -> Option<FoundSuspension<'r>> {
    let found = registry.manual_suspensions.get_key_value(&SuspensionTarget::Consumer(consumer.clone()));
    found.filter(|(_, suspension)| suspension.until > now)
}

/// The unexpired suspension of a network with this address. Of several, the one that expires last.
///
/// Networks are ordered by the length of their prefix, so this takes two lookups for each length in use.
#[must_use]
pub fn of_address(registry: &Registry, address: IpAddr, now: Wall) -> Option<FoundSuspension<'_>> {
    let all = &registry.manual_suspensions;
    let octets = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    let length_from = |bits: u8| match all.get_next(&SuspensionTarget::Network { bits, first: [0; 16] })? {
        (SuspensionTarget::Network { bits, .. }, _) => Some(*bits),
        (SuspensionTarget::Consumer(_), _) => None,
    };
    let lengths = std::iter::successors(length_from(0), |bits| length_from(bits.checked_add(1)?));
    let found = lengths.filter_map(|bits| all.get_key_value(&SuspensionTarget::network(octets, bits)));
    found.filter(|(_, suspension)| suspension.until > now).max_by_key(|(_, suspension)| suspension.until)
}
