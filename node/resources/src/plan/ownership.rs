//! What a plan may do to the resources of other owners, and which owners it sets. A resource without an owner may be
//! changed by every file.

use super::{PlanBuilder, Removal};
use crate::{
    Action, Diagnostic, Listing, ResourceFile, ResourceKind,
    owner::{OwnerClaim, ownable, owner_of},
};
use machine::{Name, Registry, resource::Change};
use std::collections::BTreeMap;

/// The Terraform provider's default owner. The provider sets it unasked, so a file without an owner may still change its
/// resources, as in a cluster without owners. They keep their owner, and are not pruned.
pub(super) const TERRAFORM: &str = "terraform";

/// The owners before and after a file is applied.
pub(super) struct PlannedOwners<'a> {
    pub registry: &'a Registry,
    pub file: &'a ResourceFile,
    pub claim: &'a OwnerClaim,
}

impl PlannedOwners<'_> {
    /// Whether the cluster, the file or the request names any owner.
    pub(super) fn are_in_use(&self) -> bool {
        !self.registry.owners.is_empty()
            || self.registry.has_teams()
            || !self.file.owners.is_empty()
            || self.claim.owner().is_some()
    }

    /// The resources that `removal` deletes. A prune spares those of other owners, every sign-up, and teams.
    pub(super) fn narrow(&self, removal: &Removal) -> Removal {
        if *removal != Removal::Unnamed || !self.are_in_use() {
            return removal.clone();
        }
        let is_spared = |(resource_kind, name): &(ResourceKind, &Name)| match resource_kind {
            ResourceKind::Consumer => self.registry.is_sign_up(name),
            ResourceKind::Document(kind) => *kind == machine::resource::Kind::Team,
        };
        let own = resources_of(self.registry, self.claim.owner()).filter(|resource| !is_spared(resource));
        Removal::These(own.map(|(resource_kind, name)| (resource_kind, name.clone())).collect())
    }

    /// The owner of a resource after the file is applied.
    pub(super) fn after(&self, resource_kind: ResourceKind, name: &Name) -> Option<&Name> {
        let (now, resource) = (owner_of(self.registry, resource_kind, name), (resource_kind, name.clone()));
        if !self.file.resources.contains_key(&resource) || self.protector(resource_kind, name).is_some() {
            return now;
        }
        let listed = self.file.owners.get(&resource);
        match self.claim {
            OwnerClaim::Keep => now.or(listed),
            OwnerClaim::As { owner: Some(owner), take_over: true } => Some(owner),
            OwnerClaim::As { owner, .. } => listed.or(owner.as_ref()),
        }
    }

    /// The owner of a resource, if the file must leave it alone. Without an owner in the request, the file acts for the
    /// owners that it lists, so that an export can be edited and applied.
    fn protector(&self, resource_kind: ResourceKind, name: &Name) -> Option<&Name> {
        let OwnerClaim::As { owner, take_over: false } = self.claim else { return None };
        let acting = owner.as_ref().or_else(|| self.file.owners.get(&(resource_kind, name.clone())));
        owner_of(self.registry, resource_kind, name).filter(|now| Some(*now) != acting)
    }

    /// One error for each resource of another owner that the plan changes or deletes.
    pub(super) fn conflicts(&self, listing: &[Listing]) -> Vec<Diagnostic> {
        let conflict = |Listing { resource_kind, name, .. }: &Listing| {
            let other = self.protector(*resource_kind, name);
            let other = other.filter(|other| other.as_str() != TERRAFORM || self.claim.owner().is_some())?;
            let message = format!("the {resource_kind} {name:?} belongs to {other}");
            Some(self.file.place(*resource_kind, name, "", None, message))
        };
        listing.iter().filter_map(conflict).collect()
    }

    /// Adds the changes of owners to a plan without conflicts. Returns a warning for each resource of the file that
    /// keeps another owner.
    pub(super) fn add_to(&self, draft: &mut PlanBuilder) -> Vec<Diagnostic> {
        let listed = draft.listing.iter().enumerate();
        let listed: BTreeMap<_, _> =
            listed.map(|(index, one)| ((one.resource_kind, one.name.clone()), index)).collect();
        let mut warnings = Vec::new();
        for resource @ (resource_kind, name) in self.file.resources.keys() {
            let other = self.protector(*resource_kind, name);
            if let Some(other) = other.filter(|other| self.file.owners.get(resource) != Some(*other)) {
                let message = match listed.contains_key(resource) {
                    true => format!("belongs to {other}, whose next run undoes this change"),
                    false => format!("belongs to {other}, with the same definition: it keeps that owner"),
                };
                warnings.push(self.file.place(*resource_kind, name, "", None, message));
            }
            let (now, after) = (owner_of(self.registry, *resource_kind, name), self.after(*resource_kind, name));
            if now == after {
                continue;
            }
            draft.changes.push(Change::SetOwner { resource: ownable(*resource_kind, name), owner: after.cloned() });
            let line = |sign, owner: Option<&Name>| owner.map(|owner| format!("{sign}# owner: {owner}\n"));
            let diff: String = line('-', now).into_iter().chain(line('+', after)).collect();
            match listed.get(resource).and_then(|index| draft.listing.get_mut(*index)) {
                Some(listing) => listing.diff.push_str(&diff),
                None => {
                    let (resource_kind, name) = resource.clone();
                    draft.listing.push(Listing { resource_kind, name, action: Action::Adopt, diff, keys: 0 });
                }
            }
        }
        warnings
    }
}

/// The resources of an owner, or those that have none.
pub(super) fn resources_of<'r>(
    registry: &'r Registry,
    owner: Option<&'r Name>,
) -> impl Iterator<Item = (ResourceKind, &'r Name)> {
    let documents = registry.documents.keys().map(|(kind, name)| (ResourceKind::Document(*kind), name));
    let consumers = registry.consumers.keys().map(|name| (ResourceKind::Consumer, name));
    documents.chain(consumers).filter(move |(resource_kind, name)| owner_of(registry, *resource_kind, name) == owner)
}
