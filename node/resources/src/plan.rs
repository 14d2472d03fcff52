//! Turns a resource file into changes. The file is compared with the cluster's state, and the result is validated as a
//! whole before anything is proposed. The plan carries the cluster's revision, so it is applied only to the state that
//! it was validated against.

pub(crate) mod adjustments;
pub(crate) mod attributes;
pub(crate) mod boundary;
pub(crate) mod counts;
pub(crate) mod for_team;
mod offline;
pub(crate) mod outdated;
mod ownership;
mod renames;
pub(crate) mod sharing;
pub(crate) mod sign_ups;
mod unprotected;

use super::{
    Action, ChangePlan, DeleteError, Diagnostic, Listing, ResourceKind,
    budget::WorkBudget,
    document::{Issuer, Resource},
    export,
    owner::OwnerClaim,
    parse::{OFFSETS_MAX, ResourceFile, path_of},
    resource_set::{self, Callers, Finding, Findings, PolicyTextChange, ResourceIndex, ResourceSet},
};
use boundary::PlannedTeams;
use machine::{
    Name, Registry,
    consumer::{Consumer, ConsumerSpec},
    resource::{Change, Document, Kind},
};
use ownership::{PlannedOwners, resources_of};
use std::{
    cell::{Cell, OnceCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Compares a file with the cluster's state and validates the result: no dangling references, no ambiguous routes, and
/// policies that parse.
///
/// # Errors
/// Every error, with its position.
pub fn plan(registry: &Registry, file: &ResourceFile, prune: bool) -> Result<ChangePlan, Vec<Diagnostic>> {
    let removal = if prune { &Removal::Unnamed } else { &Removal::Nothing };
    plan_removing(registry, file, removal, &OwnerClaim::NONE).map_err(PlanError::into_places)
}

/// Why a file cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanError {
    /// The file has these errors.
    Invalid(Vec<Diagnostic>),
    /// The file changes or deletes these resources of other owners.
    Owned(Vec<Diagnostic>),
    /// These fields would cross the boundary of a team.
    Outside(Vec<Diagnostic>),
}

impl PlanError {
    /// The errors, whatever their kind.
    #[must_use]
    pub fn into_places(self) -> Vec<Diagnostic> {
        let (Self::Invalid(places) | Self::Owned(places) | Self::Outside(places)) = self;
        places
    }
}

/// The resources that a plan deletes. Resources in the file are never deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Nothing.
    Nothing,
    /// Every resource of the claimed owner that is not in the file.
    Unnamed,
    /// These resources, if they exist.
    These(BTreeSet<(ResourceKind, Name)>),
}

impl Removal {
    /// The consumers that this may remove. Named ones are looked up, because a cluster can have very many.
    fn consumers<'r>(&self, registry: &'r Registry) -> Vec<(&'r Name, &'r Arc<Consumer>)> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Unnamed => registry.consumers.iter().collect(),
            Self::These(these) => {
                let named = these.iter().filter(|(resource_kind, _)| *resource_kind == ResourceKind::Consumer);
                named.filter_map(|(_, name)| registry.consumers.get_key_value(name)).collect()
            }
        }
    }

    pub(crate) fn removes(&self, file: &ResourceFile, resource_kind: ResourceKind, name: &Name) -> bool {
        let resource = match self {
            Self::Nothing => return false,
            Self::Unnamed => (resource_kind, name.clone()),
            Self::These(these) => {
                let resource = (resource_kind, name.clone());
                if !these.contains(&resource) {
                    return false;
                }
                resource
            }
        };
        !file.resources.contains_key(&resource)
    }
}

/// Like [`plan()`], but on behalf of an owner, and deleting the resources that `removal` selects.
///
/// # Errors
/// Every error, with its position.
pub fn plan_removing(
    registry: &Registry,
    file: &ResourceFile,
    removal: &Removal,
    claim: &OwnerClaim,
) -> Result<ChangePlan, PlanError> {
    plan_indexed(None, registry, file, removal, claim)
}

/// Like [`plan_removing`]. With the index of `registry`, a plan that deletes nothing reads only what the file affects.
///
/// # Errors
/// Every error, with its position.
pub fn plan_indexed(
    index: Option<&ResourceIndex>,
    registry: &Registry,
    file: &ResourceFile,
    removal: &Removal,
    claim: &OwnerClaim,
) -> Result<ChangePlan, PlanError> {
    plan_with(index, registry, file, (removal, claim), RegistryPart::Whole)
}

/// What the registry of a plan holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RegistryPart {
    Whole,
    /// The [part that a team sees](crate::team::seen_by). Its shared documents can refer to what it lacks, so only the
    /// errors of the team's own resources count. What it lacks can also complete a protection, so those are errors only
    /// if the plan for the whole cluster `is_rejected`.
    OfTeam {
        is_rejected: bool,
    },
}

fn plan_with(
    index: Option<&ResourceIndex>,
    registry: &Registry,
    file: &ResourceFile,
    (removal, claim): (&Removal, &OwnerClaim),
    part: RegistryPart,
) -> Result<ChangePlan, PlanError> {
    let is_partial = part != RegistryPart::Whole;
    let owners = PlannedOwners { registry, file, claim };
    let has_teams = PlannedTeams::are_in_use(&owners);
    let removal = &owners.narrow(removal);
    let mut budget =
        WorkBudget::for_plan(index, registry, file, removal).map_err(|error| PlanError::Invalid(vec![error]))?;
    let is_local = |_: &_| *removal == Removal::Nothing && !has_teams;
    let mut resource_set = match index.filter(is_local) {
        Some(index) => ResourceSet::around(file, registry, index),
        None => ResourceSet::of(registry),
    };
    let mut draft = PlanBuilder::default();
    for ((resource_kind, name), resource) in &file.resources {
        match (resource_kind, resource) {
            (ResourceKind::Consumer, Resource::Consumer(spec)) => draft.put_consumer(registry, name, spec),
            (ResourceKind::Document(kind), _) => {
                draft.put_document(&resource_set, *kind, name, resource);
                resource_set.put(*kind, name.clone(), resource.clone());
            }
            _ => {}
        }
    }
    if *removal != Removal::Nothing {
        for (kind, name) in registry.documents.keys() {
            if removal.removes(file, ResourceKind::Document(*kind), name) {
                draft.delete_document(&resource_set, *kind, name);
                resource_set.remove(*kind, name);
            }
        }
        for (name, consumer) in removal.consumers(registry) {
            if removal.removes(file, ResourceKind::Consumer, name) {
                draft.delete_consumer(registry, name, consumer);
            }
        }
    }
    if let Some(error) = draft.too_many(registry, file).filter(|_| !is_partial) {
        return Err(PlanError::Invalid(vec![error]));
    }
    resource_set.inherit(|route| owners.after(ResourceKind::Document(Kind::Route), route));
    let conflicts = owners.conflicts(&draft.listing);
    if !conflicts.is_empty() {
        return Err(PlanError::Owned(conflicts));
    }
    let boundary =
        (has_teams && !is_partial).then_some(PlannedTeams { owners: &owners, after: &resource_set, removal });
    if let Some(faults) = boundary.as_ref().map(PlannedTeams::faults).filter(|faults| !faults.is_empty()) {
        return Err(PlanError::Outside(faults));
    }
    let teams = has_teams.then_some((&owners, &resource_set));
    let callers = PlannedCallers { registry, file, removal, teams, roles: OnceCell::new(), scope: CheckScope::Change };
    let mut findings = callers.check(&resource_set, index, &mut budget);
    findings.warnings.extend(sharing::findings(&callers, &resource_set, &draft.changes));
    let Findings { mut errors, unresolved, unprotected, mistaken, warnings: mut suspicions } = findings;
    errors.extend(unresolved);
    let (blocking, stored) = match part {
        RegistryPart::OfTeam { is_rejected: false } => (Vec::new(), [unprotected, mistaken].concat()),
        _ => unprotected::divide(registry, &draft.listing, unprotected, mistaken),
    };
    errors.extend(blocking);
    suspicions.extend(stored);
    if is_partial {
        // Other teams are missing too, so `accept_teams` is left to the plan for the whole cluster.
        errors.retain(|one| owners.after(one.resource_kind, &one.name) == claim.owner() && !is_of_accepted_team(one));
    }
    let offsets = Cell::new(0);
    let place = |finding: Finding| {
        let Finding { resource_kind, name, field, offset, other, message } = finding;
        let offset = offset.filter(|_| offsets.replace(offsets.get() + 1) < OFFSETS_MAX);
        let mut place = file.place(resource_kind, &name, &field, offset, message);
        let is_elsewhere = !file.resources.contains_key(&(resource_kind, name));
        if let (true, Some((resource_kind, name))) =
            (is_elsewhere, other.filter(|other| file.resources.contains_key(other)))
        {
            let here = file.place(resource_kind, &name, "", None, String::new());
            (place.line, place.column) = (here.line, here.column);
        }
        place
    };
    let mut errors: Vec<Diagnostic> = errors.into_iter().map(place).collect();
    errors.extend(draft.too_large(file));
    errors.sort_by_key(|place| (place.line, place.column));
    if !errors.is_empty() {
        return Err(PlanError::Invalid(errors));
    }
    let with_keys = draft.listing.iter().filter(|listing| listing.keys > 0);
    let mut warnings: Vec<Diagnostic> = with_keys
        .map(|listing| Diagnostic {
            file: file.name(),
            line: 0,
            column: 0,
            field: path_of(listing.resource_kind, &listing.name, ""),
            message: match listing.keys {
                1 => "its key is deleted with it".to_owned(),
                keys => format!("its {keys} keys are deleted with it"),
            },
        })
        .collect();
    let of_this_file = |one: &Finding| {
        file.resources.contains_key(&(one.resource_kind, one.name.clone()))
            || one.other.as_ref().is_some_and(|other| file.resources.contains_key(other))
    };
    warnings.extend(suspicions.into_iter().filter(of_this_file).map(place));
    // First, because a response has room for a limited number of warnings.
    let limit = ResourceKind::Document(Kind::Limit);
    let recounted = std::mem::take(&mut draft.recounted).into_iter();
    warnings.splice(..0, recounted.map(|(name, field, message)| file.place(limit, &name, field, None, message)));
    warnings.splice(..0, adjustments::warnings(registry, file, &draft.changes));
    warnings.splice(..0, boundary.iter().flat_map(PlannedTeams::warnings));
    if owners.are_in_use() {
        warnings.extend(owners.add_to(&mut draft));
    }
    Ok(ChangePlan {
        changes: draft.changes,
        listing: draft.listing,
        warnings,
        validated_against: registry.plan_revision(),
    })
}

fn is_of_accepted_team(finding: &Finding) -> bool {
    finding.field.starts_with("accept_teams[")
}

/// The changes that delete one resource.
///
/// # Errors
/// [`DeleteError`] if the resource does not exist, or others refer to it or need it for a protection.
pub fn delete(registry: &Registry, resource_kind: ResourceKind, name: &str) -> Result<Vec<Change>, DeleteError> {
    let name = Name::new(name).map_err(|_| DeleteError::NotFound)?;
    let kind = match resource_kind {
        ResourceKind::Consumer if registry.consumers.contains_key(&name) => {
            return Ok(vec![Change::DeleteConsumer { name }]);
        }
        ResourceKind::Document(kind) if registry.documents.contains_key(&(kind, name.clone())) => kind,
        _ => return Err(DeleteError::NotFound),
    };
    // Without its team, an owner's policies and callers would count on every route.
    let owned = resources_of(registry, Some(&name)).take_while(|_| kind == Kind::Team);
    let needed_by: Vec<Diagnostic> = ResourceSet::of(registry)
        .needing(kind, &name)
        .into_iter()
        .chain(owned.map(|(resource_kind, own)| (resource_kind, own.clone(), String::new())))
        .map(|(resource_kind, needs, field)| Diagnostic {
            file: String::new(),
            line: 0,
            column: 0,
            field: path_of(resource_kind, &needs, &field),
            message: format!("needs the {kind} {name:?}"),
        })
        .collect();
    if !needed_by.is_empty() {
        return Err(DeleteError::Referenced(needed_by));
    }
    let withdraws_permits = kind == Kind::Policy
        && registry.document(kind, &name).is_some_and(|stored| attributes::withdraws_permits(&name, stored, None));
    let changes = vec![Change::DeleteDocument { kind, name }];
    if withdraws_permits {
        return Ok(changes);
    }
    let exposed = unprotected::caused_by(registry, &changes).into_iter();
    let exposed = exposed.map(|one| Finding { message: format!("after the deletion: {}", one.message), ..one });
    let exposed = Vec::from_iter(exposed.map(Finding::without_file));
    if exposed.is_empty() { Ok(changes) } else { Err(DeleteError::Referenced(exposed)) }
}

/// The sealed secrets that resources refer to, each with the field: `upstreams.orders.credentials.bearer`.
#[must_use]
pub fn secrets_in_use(registry: &Registry) -> Vec<(Name, String)> {
    let documents =
        [Kind::Upstream, Kind::Issuer, Kind::Route, Kind::Certificate, Kind::Team].into_iter().flat_map(|kind| {
            let of_kind = registry.documents_of(kind);
            of_kind.map(move |(name, document)| ((kind, name.clone()), resource_set::stored(kind, name, document)))
        });
    let resource_set = ResourceSet { documents: documents.collect(), surroundings: None };
    let fields = resource_set.sealed_secrets();
    let path = |kind, name, field: &str| path_of(ResourceKind::Document(kind), name, field);
    fields.map(|(kind, name, field, secret)| (secret.clone(), path(kind, name, &field))).collect()
}

#[derive(Default)]
struct PlanBuilder {
    changes: Vec<Change>,
    listing: Vec<Listing>,
    oversized: Vec<(Kind, Name)>,
    /// Limits whose counts can restart, each with the changed field that causes it and the warning.
    recounted: Vec<(Name, &'static str, String)>,
}

impl PlanBuilder {
    fn put_consumer(&mut self, registry: &Registry, name: &Name, spec: &ConsumerSpec) {
        let before = registry.consumers.get(name).map(|consumer| consumer.spec());
        if before.as_ref() == Some(spec) {
            return;
        }
        self.list(
            ResourceKind::Consumer,
            name,
            before.map(Resource::Consumer),
            Some(&Resource::Consumer(spec.clone())),
        );
        self.changes.push(Change::PutConsumer { name: name.clone(), spec: spec.clone() });
    }

    fn put_document(&mut self, resource_set: &ResourceSet, kind: Kind, name: &Name, resource: &Resource) {
        let there = resource_set.documents.get(&(kind, name.clone()));
        let before = there.and_then(|document| document.as_ref().ok());
        if before == Some(resource) {
            return;
        }
        if let (Some(Resource::Limit(before)), Resource::Limit(after)) = (before, resource) {
            let warning = counts::warning(name, before, after);
            self.recounted.extend(warning.map(|(field, message)| (name.clone(), field, message)));
        }
        let json = resource.json();
        if json.len() > kind.bytes_max() {
            self.oversized.push((kind, name.clone()));
        }
        self.list(ResourceKind::Document(kind), name, before.cloned(), Some(resource));
        if let (Some(Err(_)), Some(listing)) = (there, self.listing.last_mut()) {
            listing.action = Action::Update;
        }
        let (name, bytes) = (name.clone(), json.into_bytes().into());
        self.changes.push(match resource {
            Resource::Limit(limit) => limit.change(name, bytes),
            Resource::Suspension(suspension) => suspension.change(name, bytes),
            _ => Change::PutDocument { kind, name, bytes },
        });
    }

    fn delete_document(&mut self, resource_set: &ResourceSet, kind: Kind, name: &Name) {
        let before = resource_set.documents.get(&(kind, name.clone())).and_then(|document| document.as_ref().ok());
        self.list(ResourceKind::Document(kind), name, before.cloned(), None);
        self.changes.push(Change::DeleteDocument { kind, name: name.clone() });
    }

    fn delete_consumer(&mut self, registry: &Registry, name: &Name, consumer: &Consumer) {
        self.list(ResourceKind::Consumer, name, Some(Resource::Consumer(consumer.spec())), None);
        if let Some(listing) = self.listing.last_mut() {
            listing.keys = count(registry.keys_of(name).count());
        }
        self.changes.push(Change::DeleteConsumer { name: name.clone() });
    }

    fn list(&mut self, resource_kind: ResourceKind, name: &Name, before: Option<Resource>, after: Option<&Resource>) {
        let action = match (&before, after) {
            (_, None) => Action::Delete,
            (Some(_), Some(_)) => Action::Update,
            (None, Some(_)) => Action::Create,
        };
        let text =
            |resource: Option<&Resource>| resource.map(|one| export::one(resource_kind, name, one)).unwrap_or_default();
        let diff = export::diff(&text(before.as_ref()), &text(after));
        self.listing.push(Listing { resource_kind, name: name.clone(), action, diff, keys: 0 });
    }

    /// The error if the cluster would have more resources of a kind than it can.
    fn too_many(&self, registry: &Registry, file: &ResourceFile) -> Option<Diagnostic> {
        let count =
            |kind, action| self.listing.iter().filter(|it| (it.resource_kind, it.action) == (kind, action)).count();
        let stored = |kind| match kind {
            ResourceKind::Consumer => registry.consumers.len(),
            // Counting one kind takes time, so it is done only near the maximum.
            _ if registry.documents.len() + self.listing.len() <= kind.count_max() => 0,
            ResourceKind::Document(kind) => registry.documents_of(kind).count(),
        };
        let mut seen = BTreeSet::new();
        let mut created = self.listing.iter().filter(|it| it.action == Action::Create && seen.insert(it.resource_kind));
        let Listing { resource_kind, name, .. } = created.find(|Listing { resource_kind: kind, .. }| {
            stored(*kind) + count(*kind, Action::Create) > kind.count_max() + count(*kind, Action::Delete)
        })?;
        let message = format!("the cluster would have {}", crate::tree::too_many(resource_kind.count_max()));
        Some(file.place(*resource_kind, name, "", None, message))
    }

    fn too_large<'a>(&'a self, file: &'a ResourceFile) -> impl Iterator<Item = Diagnostic> + 'a {
        self.oversized.iter().map(|(kind, name)| {
            file.place(
                ResourceKind::Document(*kind),
                name,
                "",
                None,
                format!("is too large (maximum {} bytes)", kind.bytes_max()),
            )
        })
    }
}

fn count(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// A plan deletes more than half of something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MassDeletion {
    /// What is counted, in the singular.
    pub noun: &'static str,
    /// How many the plan deletes.
    pub deleted: u64,
    /// How many the owner has.
    pub total: u64,
}

impl MassDeletion {
    /// The noun for keys.
    pub const KEY: &'static str = "key";
}

impl ChangePlan {
    /// The number of resources that the plan deletes.
    #[must_use]
    pub fn deletions(&self) -> u64 {
        count(self.deleted().count())
    }

    /// What the plan deletes more than half of: the resources, the routes, or the keys that `owner` has. Any of
    /// these is an outage, and suggests a template that rendered empty or files meant for another cluster. A resource
    /// that only gets another name does not count.
    #[must_use]
    pub fn deletes_most(&self, registry: &Registry, owner: Option<&Name>) -> Option<MassDeletion> {
        let route = ResourceKind::Document(Kind::Route);
        let lost = self.lost_resources(registry);
        let routes = count(lost.iter().filter(|listing| listing.resource_kind == route).count());
        let keys: u64 = self.deleted().map(|listing| listing.keys).sum();
        let own = |kind| resources_of(registry, owner).filter(move |(resource_kind, _)| *resource_kind == kind);
        let own_keys = || own(ResourceKind::Consumer).map(|(_, name)| registry.keys_of(name).count()).sum();
        let most = |noun, deleted: u64, there: &dyn Fn() -> usize| {
            let total = (deleted > 0).then(|| count(there()))?;
            (deleted.saturating_mul(2) > total).then_some(MassDeletion { noun, deleted, total })
        };
        most("resource", count(lost.len()), &|| resources_of(registry, owner).count())
            .or_else(|| most("route", routes, &|| own(route).count()))
            .or_else(|| most(MassDeletion::KEY, keys, &own_keys))
    }

    fn deleted(&self) -> impl Iterator<Item = &Listing> {
        self.listing.iter().filter(|listing| listing.action == Action::Delete)
    }
}

/// The consumers as they will be after the plan is applied.
struct PlannedCallers<'a> {
    registry: &'a Registry,
    file: &'a ResourceFile,
    removal: &'a Removal,
    /// The planned owners and documents, if there are teams.
    teams: Option<(&'a PlannedOwners<'a>, &'a ResourceSet)>,
    /// The roles of all consumers, gathered when a policy first names one.
    roles: OnceCell<BTreeSet<&'a str>>,
    scope: CheckScope,
}

/// What is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckScope {
    /// A change of the registry.
    Change,
    /// A file alone. The registry is empty, because there is no cluster to ask.
    Offline,
    /// The registry itself. The file repeats its documents.
    Stored,
}

impl PlannedCallers<'_> {
    /// The checks of the planned documents and consumers, for a plan and for a file without a cluster.
    fn check(&self, after: &ResourceSet, index: Option<&ResourceIndex>, budget: &mut WorkBudget) -> Findings {
        let mut findings = after.check(self, budget);
        after.check_secrets(self.registry, &mut findings);
        let all_inherit = self.is_offline() || self.registry.has(machine::Feature::InheritedGuards);
        after.check_inheritance(self.file, all_inherit, &mut findings);
        ResourceSet::check_rollbacks(self.file, self.registry, &mut findings);
        after.check_consumer_plans(self.file, &mut findings);
        after.check_shared_claims(self.file, &mut findings);
        findings.errors.extend(self.shared_certificates(index));
        self.check_attributes(&mut findings);
        resource_set::check_wildcards(self.file, &mut findings);
        findings
    }

    /// Whether the change writes or deletes a document.
    fn replaces(&self, kind: Kind, name: &Name) -> bool {
        self.names(kind, name) || self.removal.removes(self.file, ResourceKind::Document(kind), name)
    }

    /// The stored documents that the change writes or deletes.
    fn replaced(&self) -> impl Iterator<Item = (Kind, &Name, &Document)> {
        let written = self.file.resources.keys().filter_map(|(resource_kind, name)| match *resource_kind {
            ResourceKind::Document(kind) => Some((kind, name, self.registry.document(kind, name)?)),
            ResourceKind::Consumer => None,
        });
        let stored = self.registry.documents.iter().take_while(|_| *self.removal != Removal::Nothing);
        let deleted =
            stored.filter(|((kind, name), _)| self.removal.removes(self.file, ResourceKind::Document(*kind), name));
        written.chain(deleted.map(|((kind, name), document)| (*kind, name, document)))
    }

    fn team_after(&self, resource_kind: ResourceKind, name: &Name) -> Option<&Name> {
        let (owners, after) = self.teams?;
        owners.after(resource_kind, name).filter(|owner| after.has(Kind::Team, owner))
    }

    /// Whether a consumer in the registry is neither deleted nor redefined by the file.
    fn stays(&self, name: &Name) -> bool {
        !self.removal.removes(self.file, ResourceKind::Consumer, name)
            && !self.file.resources.contains_key(&(ResourceKind::Consumer, name.clone()))
    }

    /// Finds certificates that two consumers list, which would make the client's identity arbitrary.
    fn shared_certificates(&self, index: Option<&ResourceIndex>) -> Vec<Finding> {
        let mut owners: BTreeMap<&str, &Name> = BTreeMap::new();
        let scanned = self.registry.consumers.iter().take_while(|_| index.is_none());
        for (name, consumer) in scanned.filter(|(name, _)| self.stays(name)) {
            owners.extend(consumer.certificates.iter().map(|certificate| (certificate.as_str(), name)));
        }
        let mut findings = Vec::new();
        for ((resource_kind, name), resource) in &self.file.resources {
            let Resource::Consumer(spec) = resource else { continue };
            for certificate in &spec.certificates {
                let indexed = || index?.certificates.all(certificate).iter().rfind(|other| self.stays(other));
                let Some(other) = owners.insert(certificate, name).or_else(indexed) else { continue };
                findings.push(Finding {
                    resource_kind: *resource_kind,
                    name: name.clone(),
                    field: "certificates".to_owned(),
                    offset: None,
                    other: None,
                    message: format!("{certificate:?} is also a certificate of the consumer {other:?}"),
                });
            }
        }
        findings
    }
}

impl Callers for PlannedCallers<'_> {
    fn is_offline(&self) -> bool {
        self.scope == CheckScope::Offline
    }

    fn displaces_routes(&self) -> bool {
        self.replaced()
            .any(|(kind, name, document)| kind == Kind::Route && resource_set::is_displaced(self.file, name, document))
    }

    fn attributes(&self) -> Option<BTreeSet<&Name>> {
        let written = self.file.resources.values().filter_map(|resource| match resource {
            Resource::Consumer(spec) => Some(Vec::from_iter(spec.attributes.keys())),
            _ => None,
        });
        let kept = self.registry.consumers.iter().filter(|(name, _)| self.stays(name));
        let kept = kept.map(|(_, consumer)| Vec::from_iter(consumer.attributes.keys()));
        let mut all = written.chain(kept).peekable();
        all.peek()?;
        Some(all.flatten().collect())
    }

    fn names(&self, kind: Kind, name: &Name) -> bool {
        self.file.resources.contains_key(&(ResourceKind::Document(kind), name.clone()))
    }

    fn team_of(&self, kind: Kind, name: &Name) -> Option<&Name> {
        if self.is_offline() {
            let owner = self.file.owners.get(&(ResourceKind::Document(kind), name.clone()));
            return owner.filter(|owner| self.names(Kind::Team, owner));
        }
        self.team_after(ResourceKind::Document(kind), name)
    }

    fn adds_issuer(&self, name: &Name, issuer: &Issuer) -> bool {
        let endpoint = |issuer: &Issuer| issuer.introspection.as_ref().map(|it| it.url.clone());
        let is_kept = |document| {
            self.registry.team_of_document(Kind::Issuer, name) == self.team_of(Kind::Issuer, name)
                && matches!(resource_set::stored(Kind::Issuer, name, document),
                    Ok(Resource::Issuer(stored)) if endpoint(&stored) == endpoint(issuer))
        };
        self.names(Kind::Issuer, name) && !self.registry.document(Kind::Issuer, name).is_some_and(is_kept)
    }

    fn text_change(&self, policy: &Name, text: &str) -> PolicyTextChange {
        if self.scope == CheckScope::Stored || !self.names(Kind::Policy, policy) {
            return PolicyTextChange::Absent;
        }
        let stored = self.registry.document(Kind::Policy, policy);
        let is_stored = stored.is_some_and(|document| {
            serde_json::from_slice::<String>(&document.bytes).is_ok_and(|stored| stored == text)
        });
        if is_stored { PolicyTextChange::Unchanged } else { PolicyTextChange::Written }
    }

    fn has_consumer(&self, name: &str) -> bool {
        let Ok(name) = Name::new(name) else { return false };
        (self.registry.consumers.contains_key(&name) && self.stays(&name))
            || self.file.resources.contains_key(&(ResourceKind::Consumer, name))
    }

    fn has_role(&self, role: &str) -> bool {
        let roles = self.roles.get_or_init(|| {
            let written = self.file.resources.values().filter_map(|resource| match resource {
                Resource::Consumer(spec) => Some(&spec.roles),
                _ => None,
            });
            let mut roles: BTreeSet<&str> = written.flatten().map(Name::as_str).collect();
            for (name, consumer) in &self.registry.consumers {
                if consumer.roles.iter().any(|role| !roles.contains(role.as_str())) && self.stays(name) {
                    roles.extend(consumer.roles.iter().map(Name::as_str));
                }
            }
            roles
        });
        roles.contains(role)
    }
}

#[cfg(test)]
mod tests;
