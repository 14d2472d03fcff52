//! Consumers: the callers of an API. A consumer owns keys, and has roles and attributes that policies read.

mod labels;

pub use labels::{ConsumerAttributes, ConsumerRoles};

use crate::{
    apply::Effect,
    cap::{CONSUMERS_MAX, LABEL_BYTES_MAX, LABELS_MAX},
    command::Precondition,
    key::lifecycle,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A caller, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// Unique in the cluster.
    pub name: Name,
    /// The roles, which policies see as `Role::"…"`.
    pub roles: ConsumerRoles,
    /// Free-form text attributes (`env: prod`).
    pub attributes: ConsumerAttributes,
    /// Client certificates that identify the consumer: `uri:spiffe://prod/orders`, `dns:…`, `email:…`, `cn:…` or
    /// `sha256:…`.
    pub certificates: BTreeSet<String>,
    /// A disabled consumer's credentials are rejected, but nothing is deleted.
    pub enabled: bool,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// A consumer as a resource file defines it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerSpec {
    /// See [`Consumer::roles`].
    pub roles: BTreeSet<Name>,
    /// See [`Consumer::attributes`].
    pub attributes: BTreeMap<Name, String>,
    /// See [`Consumer::certificates`].
    pub certificates: BTreeSet<String>,
}

impl Consumer {
    /// The part of the consumer that a resource file defines.
    #[must_use]
    pub fn spec(&self) -> ConsumerSpec {
        let Self { roles, attributes, certificates, .. } = self;
        let attributes = attributes.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        ConsumerSpec { roles: roles.iter().cloned().collect(), attributes, certificates: certificates.clone() }
    }
}

impl ConsumerSpec {
    fn check(&self) -> Result<(), ProposalRejection> {
        ProposalRejection::check_at_most(Field::Labels, self.roles.len(), LABELS_MAX)?;
        ProposalRejection::check_at_most(Field::Labels, self.attributes.len(), LABELS_MAX)?;
        ProposalRejection::check_at_most(Field::Labels, self.certificates.len(), LABELS_MAX)?;
        let longest = self.attributes.values().chain(&self.certificates).map(String::len).max().unwrap_or(0);
        ProposalRejection::check_at_most(Field::LabelBytes, longest, LABEL_BYTES_MAX)
    }

    /// The total length of its strings, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let roles = self.roles.iter().map(|role| role.as_str().len());
        let attributes = self.attributes.iter().map(|(name, value)| name.as_str().len().saturating_add(value.len()));
        let certificates = self.certificates.iter().map(String::len);
        roles.chain(attributes).chain(certificates).fold(0, usize::saturating_add)
    }
}

/// Creates a consumer or replaces its spec. Returns `false` if nothing changed.
pub(crate) fn put(registry: &mut Registry, name: &Name, spec: &ConsumerSpec) -> Result<bool, ProposalRejection> {
    spec.check()?;
    let (name, enabled) = match registry.consumers.get(name) {
        Some(consumer) if consumer.spec() == *spec => return Ok(false),
        Some(consumer) => (consumer.name.clone(), consumer.enabled),
        None => {
            ProposalRejection::if_full(ObjectKind::Consumer, registry.consumers.len(), CONSUMERS_MAX)?;
            (name.clone(), true)
        }
    };
    let ConsumerSpec { roles, attributes, certificates } = spec.clone();
    let (roles, attributes, revision) = (roles.into(), attributes.into(), registry.revision);
    let consumer = Consumer { name: name.clone(), roles, attributes, certificates, enabled, revision };
    registry.consumers.insert(name, Arc::new(consumer));
    Ok(true)
}

/// Deletes a consumer and all its keys.
pub(crate) fn delete(registry: &mut Registry, name: &Name) -> Result<(), ProposalRejection> {
    registry.consumers.remove(name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Consumer, name))?;
    lifecycle::delete_all(registry, name);
    Ok(())
}

/// Enables or disables a consumer.
pub(crate) fn set_enabled(
    registry: &mut Registry,
    name: &Name,
    enabled: bool,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let consumer =
        registry.consumers.get(name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Consumer, name))?;
    precondition.check(ObjectKind::Consumer, consumer.revision)?;
    if consumer.enabled == enabled {
        return Ok(Effect::Unchanged);
    }
    let from = consumer.revision;
    let changed = Consumer { enabled, revision: registry.revision, ..Consumer::clone(consumer) };
    registry.resources_revision = registry.revision;
    registry.consumers.insert(changed.name.clone(), Arc::new(changed));
    Ok(Effect::changed(name, Some(from)))
}
