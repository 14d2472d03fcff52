//! Turns a revision into the resource file that undoes it. The planner then treats that file like any other.
//!
//! INVARIANT: a rollback writes only what a resource file can write. Keys, secrets and whether a consumer is enabled
//! are out of its reach, so it cannot revive a credential. Watched by `a_rollback_revives_no_credential`.

use super::{
    ResourceId, ResourceVersion, StoredResource, Timeline, UnknownRevision, VersionChange, later::LaterChanges,
};
use crate::{
    Diagnostic, OwnerClaim, Removal, ResourceFile, ResourceKind,
    document::{CertificateDocument, Resource},
    parse::path_of,
    plan::counts,
    resource_set::ResourceSet,
};
use machine::{Name, owner::API, resource::Kind};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum later revisions that one warning names.
const NAMED_REVISIONS_MAX: usize = 8;

/// What the planner needs to undo a revision.
#[derive(Debug)]
pub struct RollbackDraft {
    /// The earlier versions, with their owners.
    pub file: ResourceFile,
    /// The resources that the revision created.
    pub removal: Removal,
    /// What may give access back, what is not restored, and what may undo the rollback, in that order.
    pub warnings: Vec<Diagnostic>,
}

/// Why a revision cannot be undone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollbackError {
    /// The history has no change of resources for it.
    Unknown(UnknownRevision),
    /// These resources have changed since.
    Changed(Vec<Diagnostic>),
    /// These resources belong to other owners than the one that asks.
    Owned(Vec<Diagnostic>),
    /// This release cannot read the earlier version of this resource.
    Unreadable(Diagnostic),
    /// The revision enabled or disabled a consumer.
    ConsumerState {
        /// The consumer.
        name: Name,
        /// Whether it was disabled before the revision.
        was_disabled: bool,
    },
    /// The revision did nothing but delete these consumers, and they were disabled then or at a later deletion.
    DeletedDisabled(Vec<Diagnostic>),
}

impl RollbackDraft {
    /// The claim under which each resource gets exactly the owner that the file lists for it, or none.
    pub const CLAIM: OwnerClaim = OwnerClaim::As { owner: None, take_over: true };
}

impl Timeline<'_> {
    /// Drafts the rollback of a revision. With `acting`, it may change only that owner's resources and those without
    /// an owner.
    ///
    /// Resources are compared by content and owner, not by revision. So several revisions can be undone from the newest
    /// backwards, and a rollback that is repeated changes nothing. A change that was undone, even in part, and then
    /// made again belongs to the later revision. Any other later change of a resource gets a warning. `undone_by` gives
    /// the revision that a revision rolled back, if it is a rollback.
    ///
    /// # Errors
    /// [`RollbackError`].
    pub fn rollback(
        &self,
        revision: u64,
        acting: Option<&Name>,
        undone_by: impl Fn(u64) -> Option<u64>,
    ) -> Result<RollbackDraft, RollbackError> {
        let changes = self.revision(revision, 0, usize::MAX).map_err(RollbackError::Unknown)?.changes;
        let (mut pending, mut disabled, mut repeated) = (Vec::new(), Vec::new(), Vec::new());
        // These come first, because a response has room for a limited number of warnings.
        let mut regained = Vec::new();
        for (change, later) in self.later_changes(revision, self.still_in_force(revision, &changes, acting)?, undone_by)
        {
            let LaterChanges { changed_in, repeated_in, deleted_disabled_in } = later;
            // A file creates consumers enabled, which would admit their certificates and tokens again.
            let deleted_in = deleted_disabled_in.or(change.before.is_disabled().then_some(revision));
            match (deleted_in.filter(|_| change.after.value.is_none()), repeated_in) {
                (Some(deleted_in), _) => disabled.push(stays_deleted(revision, deleted_in, &change.id)),
                (None, Some(later)) => repeated.push(changed_again(revision, later, &change.id)),
                (None, None) => {
                    regained.extend(changed_since(&changed_in).map(|message| place(revision, &change.id, message)));
                    pending.push(change);
                }
            }
        }
        if !repeated.is_empty() {
            return Err(RollbackError::Changed(repeated));
        }
        let (mut resources, mut owners, mut created) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        if disabled.len() == changes.len() {
            return Err(RollbackError::DeletedDisabled(disabled));
        }
        let mut warnings = disabled;
        warnings.extend(self.owner_warnings(revision, &pending));
        for change @ VersionChange { id, before, .. } in pending {
            let Some(resource) = before.resource(id) else {
                regained.extend(self.lifted(id).map(|message| place(revision, id, message)));
                created.insert(id.clone());
                continue;
            };
            let resource = resource.map_err(|reason| RollbackError::Unreadable(place(revision, id, reason)))?;
            warnings.extend(lost(change, &resource).map(|message| place(revision, id, message)));
            regained.extend(restored_certificates(change).map(|message| place(revision, id, message)));
            owners.extend(before.owner.clone().map(|owner| (id.clone(), owner)));
            resources.insert(id.clone(), resource);
        }
        warnings.extend(self.newer_secrets(revision, &resources));
        warnings.splice(..0, regained);
        let removal = if created.is_empty() { Removal::Nothing } else { Removal::These(created) };
        Ok(RollbackDraft { file: ResourceFile::of(file_name(revision), resources, owners), removal, warnings })
    }

    /// The changes that are not undone yet.
    fn still_in_force<'c>(
        &self,
        revision: u64,
        changes: &'c [VersionChange],
        acting: Option<&Name>,
    ) -> Result<Vec<&'c VersionChange>, RollbackError> {
        let (mut pending, mut changed, mut owned) = (Vec::new(), BTreeSet::new(), Vec::new());
        for change @ VersionChange { id, before, after } in changes {
            if before.value.is_some() && after.value.is_some() && before.is_disabled() != after.is_disabled() {
                return Err(RollbackError::ConsumerState { name: id.1.clone(), was_disabled: before.is_disabled() });
            }
            let now = self.current(id);
            if now.is_like(before, id) {
                continue;
            }
            if !now.is_like(after, id) {
                changed.insert(id.clone());
            }
            if let Some(other) = now.owner.filter(|owner| acting.is_some_and(|acting| acting != owner)) {
                owned.push(place(revision, id, format!("belongs to {other}")));
            }
            pending.push(change);
        }
        if !changed.is_empty() {
            return Err(RollbackError::Changed(self.last_changes(revision, changed)));
        }
        if owned.is_empty() { Ok(pending) } else { Err(RollbackError::Owned(owned)) }
    }

    /// Names the revision that last changed each of these resources.
    fn last_changes(&self, revision: u64, mut ids: BTreeSet<ResourceId>) -> Vec<Diagnostic> {
        let mut places = Vec::new();
        for (later, change) in self.newest_first().take_while(|(later, _)| *later > revision) {
            let touched = super::HistoryFilter::default().select(change).into_iter().filter(|id| ids.remove(id));
            places.extend(touched.map(|id| changed_again(revision, later, &id)));
        }
        places
    }

    /// The block that is deleted with a resource, although no revision of that resource imposed it.
    fn lifted(&self, id: &ResourceId) -> Option<String> {
        if self.current(id).is_disabled() {
            return Some(
                "is disabled, and that is deleted with it: a file that defines it creates it enabled".to_owned(),
            );
        }
        let is_rule = id.0 == ResourceKind::Document(Kind::Suspension);
        (is_rule && self.registry.suspensions.values().any(|one| one.rule == id.1))
            .then(|| "is deleted, which lifts the suspensions that it has imposed".to_owned())
    }

    /// Warns once for each owner whose files still have the change.
    fn owner_warnings(&self, revision: u64, pending: &[&VersionChange]) -> Vec<Diagnostic> {
        let owners = pending.iter().filter_map(|change| change.after.owner.as_ref().or(change.before.owner.as_ref()));
        let owners: BTreeSet<&Name> = owners.filter(|owner| owner.as_str() != API).collect();
        let warning = |owner| Diagnostic {
            file: file_name(revision),
            line: 0,
            column: 0,
            field: String::new(),
            message: format!("also revert the files of {owner}, or their next apply repeats the change"),
        };
        owners.into_iter().map(warning).collect()
    }

    /// Warns about the secrets that the earlier versions refer to, and that were set since the revision.
    fn newer_secrets(&self, revision: u64, resources: &BTreeMap<ResourceId, Resource>) -> Vec<Diagnostic> {
        let mut documents = ResourceSet::default();
        for ((resource_kind, name), resource) in resources {
            if let ResourceKind::Document(kind) = resource_kind {
                documents.put(*kind, name.clone(), resource.clone());
            }
        }
        let newer = documents.sealed_secrets().filter_map(|(kind, name, _, secret)| {
            let set_in = self.registry.secrets.get(secret).map(|it| it.revision).filter(|set_in| *set_in > revision)?;
            let message = format!("the secret {secret} keeps the value that was set in revision {set_in}");
            Some(place(revision, &(ResourceKind::Document(kind), name.clone()), message))
        });
        newer.collect()
    }
}

impl ResourceVersion {
    /// Whether a resource file describes both versions alike.
    pub(super) fn is_like(&self, other: &Self, id: &ResourceId) -> bool {
        let is_alike = match (&self.value, &other.value) {
            (Some(StoredResource::Document(one)), Some(StoredResource::Document(two))) if one.bytes == two.bytes => {
                true
            }
            // Another release may have stored the same document in other bytes.
            _ => match (self.resource(id), other.resource(id)) {
                (Some(Ok(one)), Some(Ok(two))) => one == two,
                (one, two) => one.is_none() && two.is_none(),
            },
        };
        is_alike && self.owner == other.owner
    }
}

/// What a deletion destroyed, and the earlier version `restored` does not bring back. The planner warns about updates.
fn lost(VersionChange { id: (_, name), after, .. }: &VersionChange, restored: &Resource) -> Option<String> {
    if after.value.is_some() {
        return None;
    }
    Some(match restored {
        Resource::Consumer(_) => format!(
            "is created again with no keys, overrides or grants: `quoratectl keys create --consumer {name}` issues a key"
        ),
        Resource::Limit(limit) => {
            format!("is created again with full buckets and no overrides or grants{}", counts::remedy(name, &[limit]))
        }
        Resource::Suspension(_) => "is created again without the suspensions that it had imposed".to_owned(),
        Resource::Certificate(CertificateDocument::Ordered(_)) => {
            "is ordered again, because its private key was deleted".to_owned()
        }
        _ => return None,
    })
}

/// Says why a consumer that was deleted while disabled is not restored, and how to restore it by hand.
fn stays_deleted(revision: u64, deleted_in: u64, id: &ResourceId) -> Diagnostic {
    let (earlier, name) = (deleted_in.saturating_sub(1), &id.1);
    let message = format!(
        "is not created again, because it was disabled and would return enabled: apply its entry from \
         `quoratectl export --revision {earlier}`, then run `quoratectl consumers disable {name}`"
    );
    place(revision, id, message)
}

fn changed_again(revision: u64, later: u64, id: &ResourceId) -> Diagnostic {
    place(revision, id, format!("was changed again in revision {later}"))
}

/// Names the later revisions, newest first, whose result the rollback replaces. One may have taken access away on purpose.
fn changed_since(later: &[u64]) -> Option<String> {
    let named: Vec<_> = later.iter().take(NAMED_REVISIONS_MAX).map(u64::to_string).collect();
    let more = if later.len() > named.len() { " and earlier ones" } else { "" };
    (!later.is_empty()).then(|| {
        format!(
            "was also changed in revisions {}{more}: check that the rollback gives back nothing that they took away",
            named.join(", ")
        )
    })
}

/// The client certificates that identify a consumer again. They may have been removed to lock their holder out.
fn restored_certificates(VersionChange { before, after, .. }: &VersionChange) -> impl Iterator<Item = String> {
    let certificates = |version: &ResourceVersion| match &version.value {
        Some(StoredResource::Consumer(consumer)) => consumer.certificates.clone(),
        _ => BTreeSet::new(),
    };
    let restored = &certificates(before) - &certificates(after);
    restored.into_iter().map(|one| format!("the certificate {one:?} identifies it again, unless it is revoked"))
}

/// What messages call the file.
fn file_name(revision: u64) -> String {
    format!("revision {revision}")
}

fn place(revision: u64, (resource_kind, name): &ResourceId, message: impl Into<String>) -> Diagnostic {
    let field = path_of(*resource_kind, name, "");
    Diagnostic { file: file_name(revision), line: 0, column: 0, field, message: message.into() }
}
