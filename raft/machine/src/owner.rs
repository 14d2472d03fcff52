//! Owners of resources: the team or tool that manages a document or a consumer. Kept with [`crate::Feature::Owners`].
//!
//! The core only stores them. The node that plans a change decides whether it may touch another owner's resource. The
//! one exception is the owner [`API`], which bounds what a [provisioner](crate::provisioner) may do.

use crate::{
    Feature,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    record::{Record, RecordKey},
    registry::Registry,
    resource::Kind,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The owner of the consumers that are created one at a time, without a resource file.
pub const API: &str = "api";
/// The owner of the Gateway API controller's resources.
pub const KUBERNETES: &str = "kubernetes";
/// The beginning of the names of that controller's routes and policies.
pub const KUBERNETES_PREFIX: &str = "k8s_";

/// A resource that can have an owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ownable {
    /// A consumer.
    Consumer(Name),
    /// A document.
    Document(Kind, Name),
}

impl fmt::Display for Ownable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Consumer(name) => write!(f, "consumer/{name}"),
            Self::Document(kind, name) => write!(f, "{kind}/{name}"),
        }
    }
}

impl Registry {
    /// The owner of a consumer, if it has one.
    #[must_use]
    pub fn owner_of_consumer(&self, name: &Name) -> Option<&Name> {
        self.owners.get(&Ownable::Consumer(name.clone()))
    }

    /// Whether this consumer exists and its owner is [`API`].
    #[must_use]
    pub fn is_api_consumer(&self, name: &Name) -> bool {
        self.owner_of_consumer(name).is_some_and(|owner| owner.as_str() == API)
    }

    /// Sets an owner and returns the previous one. Every customer that signs up has an entry, so the entry shares the
    /// consumer's name, and the owner's name with a neighbour.
    pub(crate) fn add_owner(&mut self, resource: &Ownable, owner: &Name) -> Option<Name> {
        let resource = match resource {
            Ownable::Consumer(name) => Ownable::Consumer(self.shared_consumer_name(name)),
            Ownable::Document(..) => resource.clone(),
        };
        let near = [self.owners.get_prev(&resource), self.owners.get_next(&resource)];
        let owner = near.into_iter().flatten().map(|(_, other)| other).find(|other| *other == owner).unwrap_or(owner);
        self.owners.insert(resource, owner.clone())
    }

    /// Whether the resource exists.
    #[must_use]
    pub fn has_resource(&self, resource: &Ownable) -> bool {
        match resource {
            Ownable::Consumer(name) => self.consumers.contains_key(name),
            Ownable::Document(kind, name) => self.document(*kind, name).is_some(),
        }
    }
}

/// Sets or removes the owner of an existing resource. Returns `false` if nothing changed. The resource keeps its
/// revision, so that nodes keep what they have compiled and cached for it.
pub(crate) fn set(
    registry: &mut Registry,
    resource: &Ownable,
    owner: Option<&Name>,
) -> Result<bool, ProposalRejection> {
    registry.require(Feature::Owners)?;
    if !registry.has_resource(resource) {
        return Err(match resource {
            Ownable::Consumer(name) => ProposalRejection::not_found(ObjectKind::Consumer, name),
            Ownable::Document(kind, name) => ProposalRejection::not_found(ObjectKind::Document(*kind), name),
        });
    }
    let before = match owner {
        Some(owner) => registry.add_owner(resource, owner),
        None => registry.owners.remove(resource),
    };
    Ok(before.as_ref() != owner)
}

pub(crate) fn record((resource, owner): (&Ownable, &Name)) -> (RecordKey, Record) {
    (RecordKey::Owner(resource.clone()), Record::Owner(owner.clone()))
}
