//! The deletions that need an operator's consent: most of the configuration, and keys that are still valid. A request
//! gives its consent as the number of deletions that the operator has seen.

use super::{Admin, cluster::now};
use machine::{Name, View, key::KeyState};
use pki::problem::Problem;
use proto::admin::{ApplyRequest, Place};
use resources::{Action, ChangePlan, Diagnostic, Listing, MassDeletion};

impl Admin {
    /// Rejects the plan of an `apply` for `owner` if it needs more consent than the request gives.
    pub(super) fn check_consent(
        &self,
        view: &View,
        plan: &mut ChangePlan,
        request: &ApplyRequest,
        owner: Option<&Name>,
    ) -> Result<(), Problem> {
        if plan.deletions() <= request.deletions_agreed {
            return Ok(());
        }
        if let Some(most) = plan.deletes_most(&view.registry, owner) {
            let whose = match owner {
                Some(owner) => format!(" of the owner {owner}"),
                None if view.registry.owners.is_empty() => String::new(),
                None => " without an owner".to_owned(),
            };
            return Err(deletes_most(plan, most, &whose));
        }
        if !request.prune {
            return Ok(());
        }
        let Err(deletes_keys) = self.check_keeps_keys(view, plan) else { return Ok(()) };
        if owner.is_some() {
            return Err(deletes_keys);
        }
        // Scripts of earlier releases prune without an owner and without consent, and must keep working.
        let message =
            "this prune deleted valid keys without asking: apply with --owner, whose prunes need --yes for that";
        let file = plan.warnings.first().map(|warning| warning.file.clone()).unwrap_or_default();
        plan.warnings.insert(0, Diagnostic { file, line: 0, column: 0, field: String::new(), message: message.into() });
        Ok(())
    }

    /// Rejects a plan that deletes a consumer with a key that is neither revoked nor expired.
    pub(super) fn check_keeps_keys(&self, view: &View, plan: &ChangePlan) -> Result<(), Problem> {
        let now = now(view, self.raft());
        let has_valid_key = |listing: &&Listing| {
            let mut states = view.registry.keys_of(&listing.name).map(|key| key.state(now));
            listing.keys > 0 && states.any(|state| matches!(state, KeyState::Active | KeyState::Rotating))
        };
        let consumers: Vec<&Listing> = plan.listing.iter().filter(has_valid_key).collect();
        let whose = match consumers.as_slice() {
            [] => return Ok(()),
            [only] => format!("the consumer {}", only.name),
            several => format!("{} consumers", several.len()),
        };
        let message = format!("nothing was changed: this deletes {whose} with valid keys, which cannot be restored");
        Err(Problem::refused("deletes_keys", message)
            .places(consumers.into_iter().map(deletion).collect())
            .hint("if that is intended, repeat it with --yes; --dry-run shows everything that changes"))
    }
}

/// The error for a prune that deletes most of the resources, routes or keys, and more resources than the client agreed
/// to. `whose` says among which they were counted.
fn deletes_most(plan: &ChangePlan, MassDeletion { noun, deleted, total }: MassDeletion, whose: &str) -> Problem {
    let gone = plan.listing.iter().filter(|listing| listing.action == Action::Delete);
    let what = match (deleted, total) {
        (1, 1) => format!("the only {noun}{whose}"),
        _ if deleted == total => format!("all {total} {noun}s{whose}"),
        _ if deleted < total => format!("{deleted} of the {total} {noun}s{whose}"),
        // A request that names its deletions can reach beyond the owner.
        (1, _) => format!("1 {noun}"),
        _ => format!("{deleted} {noun}s"),
    };
    let keys = match plan.listing.iter().map(|listing| listing.keys).sum::<u64>() {
        0 => String::new(),
        _ if noun == MassDeletion::KEY => ", and keys cannot be restored".to_owned(),
        1 => ", and a key, which cannot be restored".to_owned(),
        keys => format!(", and {keys} keys, which cannot be restored"),
    };
    let hint =
        "if the files are complete, repeat it with --yes; `quoratectl diff --prune` shows everything that changes";
    Problem::refused("deletes_most", format!("nothing was changed: this deletes {what}{keys}"))
        .places(gone.map(deletion).collect())
        .hint(hint)
}

fn deletion(listing: &Listing) -> Place {
    Place {
        field: format!("{} {}", listing.resource_kind, listing.name),
        message: match listing.keys {
            0 => "is deleted".to_owned(),
            1 => "is deleted, together with its key".to_owned(),
            keys => format!("is deleted, together with its {keys} keys"),
        },
        ..Place::default()
    }
}
