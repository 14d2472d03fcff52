//! The routes of the Gateway API controller, which a restore leaves out. Their source is in Kubernetes, where one may have been
//! guarded or deleted since the backup. Its limits stay, with their counts.

use machine::{
    Command, Registry,
    cap::CHANGES_PER_APPLY_MAX,
    owner::{KUBERNETES, KUBERNETES_PREFIX, Ownable},
    resource::{Change, Kind},
};

/// The commands that delete those routes and their policies. Each must be [`super::rebased`] before it is applied.
pub(super) fn deletions(backup: &Registry) -> Vec<Command> {
    let deletion = |resource: &Ownable| match resource {
        Ownable::Document(kind @ (Kind::Route | Kind::Policy), name)
            if name.as_str().starts_with(KUBERNETES_PREFIX) =>
        {
            Some(Change::DeleteDocument { kind: *kind, name: name.clone() })
        }
        _ => None,
    };
    let owned = backup.owners.iter().filter(|(_, owner)| owner.as_str() == KUBERNETES);
    let changes = Vec::from_iter(owned.filter_map(|(resource, _)| deletion(resource)));
    let validated_against = backup.resources_revision;
    let command = |changes: &[Change]| Command::ApplyResources { validated_against, changes: changes.to_vec() };
    changes.chunks(CHANGES_PER_APPLY_MAX).map(command).collect()
}

pub(super) fn warning(backup: &Registry) -> Option<String> {
    let text =
        "the routes of the Gateway API controller are left out, and get 404 until it has applied its objects again";
    (!deletions(backup).is_empty()).then(|| text.to_owned())
}
