//! Compiled suspension rules, and the identifiers that callers are counted by.

use crate::{
    document::{CredentialPlace, LimitMode, Resource, SuspensionDocument},
    resource_set,
    route::CompiledRoute,
};
use connections::client_network::client_network;
use http::{HeaderMap, HeaderName};
use machine::{Name, Registry, resource::Kind, suspension::Suspended};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

/// A node reports a caller's rejections to the cluster in batches of the rule's threshold divided by this number. A
/// caller that is rejected once or twice then costs the cluster nothing.
const LOTS: u64 = 10;

/// A compiled suspension rule.
#[derive(Debug, PartialEq, Eq)]
pub struct CompiledSuspension {
    /// The rule's name.
    pub name: Name,
    /// The revision of the rule's document.
    pub revision: u64,
    /// The rule's settings.
    pub document: SuspensionDocument,
    /// The number of rejections of one caller that a node reports to the cluster in one batch.
    pub lot: u64,
}

/// All rules.
#[derive(Clone, Debug, Default)]
pub struct Suspensions {
    /// Sorted by name.
    pub rules: Vec<Arc<CompiledSuspension>>,
    /// The routes that rules with `statuses` name.
    status_routes: BTreeSet<Name>,
    /// Whether a rule with `statuses` names no routes, and so counts on all.
    has_statuses_everywhere: bool,
    /// The headers that can carry credentials. Empty if there are no rules.
    credential_headers: Vec<HeaderName>,
    /// The query parameters and cookies that can.
    credential_places: Vec<CredentialPlace>,
}

impl CompiledSuspension {
    /// Whether the rule counts and rejects on the route `own` all that it does on `other`. A shadow rule rejects nothing.
    pub(crate) fn binds_as_strictly(&self, own: &CompiledRoute, other: &CompiledRoute) -> bool {
        let SuspensionDocument { routes, except, mode, .. } = &self.document;
        let is_exempt = |route: &CompiledRoute| except.routes.contains(&route.name);
        let counts_alike = match routes.is_empty() {
            // On a team's route, such a rule counts only the team's callers.
            true => own.team.is_none() || own.team == other.team,
            false => routes.contains(&own.name) || !routes.contains(&other.name),
        };
        *mode == LimitMode::Shadow || is_exempt(other) || (counts_alike && !is_exempt(own))
    }
}

impl Suspensions {
    /// Whether there are no rules.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether the suspensions of a rule do not apply on a route.
    #[must_use]
    pub fn exempts(&self, rule: &Name, route: &Name) -> bool {
        self.rules.iter().any(|one| one.name == *rule && one.document.except.routes.contains(route))
    }

    /// Whether any rule may count the statuses of a route's responses.
    #[must_use]
    pub fn counts_statuses(&self, route: &Name) -> bool {
        self.has_statuses_everywhere || self.status_routes.contains(route)
    }

    /// Compiles all rules, reusing unchanged ones from `before`.
    pub(super) fn compile(
        registry: &Registry,
        before: &Self,
        (of_routes, credential_places): (Vec<HeaderName>, Vec<CredentialPlace>),
        unreadable: &mut Vec<String>,
    ) -> Self {
        let known: HashMap<&Name, &Arc<CompiledSuspension>> = before.rules.iter().map(|one| (&one.name, one)).collect();
        let mut rules = Vec::new();
        for (name, document) in registry.documents_of(Kind::Suspension) {
            if let Some(rule) = known.get(name).filter(|rule| rule.revision == document.revision) {
                rules.push(Arc::clone(rule));
                continue;
            }
            match resource_set::stored(Kind::Suspension, name, document) {
                Ok(Resource::Suspension(read)) => {
                    let lot = (read.after.0 / LOTS).max(1);
                    let (name, revision) = (name.clone(), document.revision);
                    rules.push(Arc::new(CompiledSuspension { name, revision, document: read, lot }));
                }
                Ok(_) => {}
                Err(reason) => unreadable.push(format!("suspension {name}: {reason}")),
            }
        }
        let mut credential_headers = Vec::new();
        if !rules.is_empty() {
            credential_headers.push(http::header::AUTHORIZATION);
            credential_headers.extend(of_routes);
            credential_headers.sort_by(|one, other| one.as_str().cmp(other.as_str()));
            credential_headers.dedup();
        }
        let with_statuses = || rules.iter().map(|rule| &rule.document).filter(|rule| !rule.statuses.is_empty());
        let status_routes = with_statuses().flat_map(|rule| &rule.routes).cloned().collect();
        let has_statuses_everywhere = with_statuses().any(|rule| rule.routes.is_empty());
        Self { rules, status_routes, has_statuses_everywhere, credential_headers, credential_places }
    }

    /// Whether a request presents a password. Its [digest](Self::credential) must not leave the node: the cluster stores
    /// passwords only as slow hashes.
    #[must_use]
    pub fn has_password(&self, headers: &HeaderMap) -> bool {
        let mut values = self.credential_headers.iter().flat_map(|name| headers.get_all(name));
        values.any(|value| value.as_bytes().get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic")))
    }

    /// A digest of the credential that a request presents, of any kind, or `None` if it presents none. The digest is
    /// the same on every node. It can confirm a guess, so it is never shown.
    #[must_use]
    pub fn credential(&self, query: Option<&str>, headers: &HeaderMap) -> Option<[u8; 16]> {
        let mut hash = Sha256::new();
        let mut is_shown = false;
        for name in &self.credential_headers {
            for value in headers.get_all(name) {
                is_shown = true;
                hash.update(name.as_str());
                hash.update([0]);
                hash.update(value.as_bytes());
                hash.update([0]);
            }
        }
        for place in &self.credential_places {
            for value in place.values(query, headers) {
                is_shown = true;
                hash.update(format!("{place} {}\0", value.len()));
                hash.update(value);
            }
        }
        let hash = hash.finalize();
        hash.first_chunk().copied().filter(|_| is_shown)
    }
}

/// The suspension subject for a client address. For IPv6 this is the /64 network.
#[must_use]
pub fn suspended_address(client: IpAddr) -> Suspended {
    match client_network(client) {
        IpAddr::V4(address) => Suspended::Ipv4(address.octets()),
        IpAddr::V6(network) => {
            let octets = network.octets();
            Suspended::Ipv6Network(octets.first_chunk().copied().unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_are_suspended_by_their_64_bit_prefix() {
        for (address, text) in [
            ("192.0.2.1", "192.0.2.1"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("2001:db8:1:2:ffff::1", "2001:db8:1:2::/64"),
            ("2001:db8::1", "2001:db8::/64"),
        ] {
            assert_eq!(suspended_address(address.parse().unwrap()).to_string(), text);
        }
    }

    #[test]
    fn a_credential_is_identified_by_its_header_name_and_value() {
        let credential_headers = vec![http::header::AUTHORIZATION, HeaderName::from_static("x-api-key")];
        let suspensions = Suspensions { credential_headers, ..Suspensions::default() };
        let name = |fields: &[(&'static str, &'static str)]| {
            let field = |(name, value): &(&'static str, &'static str)| {
                (HeaderName::from_static(name), http::HeaderValue::from_static(value))
            };
            suspensions.credential(None, &fields.iter().map(field).collect())
        };
        assert_eq!(name(&[("accept", "a")]), None);
        let one = name(&[("x-api-key", "a"), ("accept", "a")]);
        assert!(one.is_some());
        assert_eq!(one, name(&[("accept", "b"), ("x-api-key", "a")]));
        assert_ne!(one, name(&[("x-api-key", "b")]));
        assert_ne!(one, name(&[("authorization", "a")]));
    }
}
