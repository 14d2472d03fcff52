//! The one place that decides which writes need consent, for every client. A change of resources can be rolled back, or
//! else it is rejected unless the request agrees to its loss. What a command names, it may destroy.
//!
//! INVARIANT: without consent, no other write loses a key, an amount or a record (`chaos/tests/run/undo.rs`).

mod losses;

use super::{Admin, CallingOperator, cluster::now};
use losses::ChangeAtStake;
use machine::{Name, View, resource::Change};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::{ApplyRequest, Place, RollbackRequest};
use resources::{Action, ChangePlan, ResourceFile, RevertedSignUp};
use std::sync::Arc;

/// Fewer changes cannot outgrow the history, because no document has more than a quarter of its room.
const LARGE_CHANGES_MIN: usize = 4;

/// A write that can lose something, with the consent in its request.
#[derive(Clone, Copy)]
pub(super) enum RiskyWrite<'a> {
    /// Files that are applied for an owner.
    Apply {
        request: &'a ApplyRequest,
        plan: &'a ChangePlan,
        file: &'a ResourceFile,
        owner: Option<&'a Name>,
    },
    Rollback {
        request: &'a RollbackRequest,
        plan: &'a ChangePlan,
    },
    /// The deletion of the resource that the request names. A tool that acts for an owner does not know a consumer's keys.
    Delete {
        changes: &'a [Change],
        is_agreed: bool,
        is_by_tool: bool,
    },
    /// A new maximum of the audit log.
    TrimAudit {
        entries_max: u64,
        is_agreed: bool,
    },
}

/// The losses to which a request agrees.
#[derive(Clone, Copy)]
struct AgreedLosses {
    /// It has a field of its own, because programs that count deletions know nothing of it.
    credit: bool,
    /// The operator has seen as many deletions as there are.
    deletions: bool,
    /// The request agrees to more deletions than there are, as `--yes` does.
    others: bool,
}

impl AgreedLosses {
    fn of(plan: &ChangePlan, deletions_agreed: u64, credit: bool) -> Self {
        Self { credit, deletions: deletions_agreed >= plan.deletions(), others: deletions_agreed > plan.deletions() }
    }
}

impl Admin {
    /// Rejects a write with the error of the first loss to which it does not agree. Its message names the others too.
    pub(super) async fn check_consent(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        write: RiskyWrite<'_>,
    ) -> Result<(), Problem> {
        let missing = self.missing_consent(caller, view, write).await?;
        let all = Vec::from_iter(missing.iter().map(losses::predicate)).join("; it also ");
        missing.into_iter().next().map_or(Ok(()), |first| Err(first.message(format!("{}{all}", losses::SUBJECT))))
    }

    /// The losses to which a write does not agree. Fails if no consent would do.
    pub(super) async fn missing_consent(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        write: RiskyWrite<'_>,
    ) -> Result<Vec<Problem>, Problem> {
        let (changes, agreed) = match write {
            RiskyWrite::Apply { request, plan, .. } => {
                (&*plan.changes, AgreedLosses::of(plan, request.deletions_agreed, request.delete_credit))
            }
            RiskyWrite::Rollback { request, plan } => {
                (&*plan.changes, AgreedLosses::of(plan, request.deletions_agreed, request.delete_credit))
            }
            RiskyWrite::Delete { changes, is_agreed, .. } => {
                (changes, AgreedLosses { credit: is_agreed, deletions: is_agreed, others: is_agreed })
            }
            RiskyWrite::TrimAudit { entries_max, is_agreed } => {
                let is_lowered = entries_max < view.registry.settings.audit_entries_max;
                let surplus = (self.raft().state().audit.len() as u64).saturating_sub(entries_max);
                return Ok(Vec::from_iter(
                    (is_lowered && surplus > 0 && !is_agreed).then(|| losses::audit_entries(surplus)),
                ));
            }
        };
        let (stake, now) = (self.at_stake(caller, view, changes), now(view, self.raft()));
        let unless = |is_agreed: bool, loss: &dyn Fn() -> Option<Problem>| if is_agreed { None } else { loss() };
        let overrides = || unless(agreed.credit || agreed.others, &|| stake.overrides());
        let keys = || unless(agreed.deletions, &|| stake.keys(now));
        let deleted_counts = || unless(agreed.deletions, &|| stake.deleted_counts());
        let edited_counts = || unless(agreed.others, &|| stake.edited_counts());
        let found = match write {
            RiskyWrite::Apply { request, plan, file, owner } => {
                // A team's files and its sign-ups have the same owner.
                let named = owner.filter(|_| caller.team.is_none());
                let sign_ups = reverted_sign_ups(&stake, (request, plan, file), named)?.filter(|_| !agreed.others);
                let most = || unless(agreed.deletions, &|| losses::deletes_most(&view.registry, plan, owner));
                // Terraform agrees to the deletions that it names, unless their first loss is a key.
                let first = if request.prune { most().or_else(keys) } else { keys().or_else(most) };
                vec![first, deleted_counts(), overrides(), edited_counts(), sign_ups]
            }
            // A watch undoes its own edit within the window, which continues the earlier counts.
            RiskyWrite::Rollback { request, .. } if request.keep_revocations => vec![keys(), overrides()],
            RiskyWrite::Rollback { .. } => vec![keys(), deleted_counts(), overrides(), edited_counts()],
            RiskyWrite::Delete { is_by_tool: true, .. } => vec![keys(), overrides()],
            RiskyWrite::Delete { changes: [Change::DeleteConsumer { .. }], .. } | RiskyWrite::TrimAudit { .. } => {
                Vec::new()
            }
            RiskyWrite::Delete { .. } => vec![overrides()],
        };
        let mut missing = Vec::from_iter(unless(agreed.credit, &|| stake.credit().problem()));
        missing.extend(found.into_iter().flatten());
        if !agreed.others && changes.len() >= LARGE_CHANGES_MIN {
            let (view, changes) = (Arc::clone(view), changes.to_vec());
            let history = move |_: &_| losses::history(&view.registry, &changes, view.at.tick);
            missing.extend(self.jobs.run(caller, history).await?);
        }
        Ok(missing)
    }

    /// Rejects changes that delete unspent credit, for a preview that asks for that.
    pub(super) fn check_credit(
        &self,
        caller: &CallingOperator,
        view: &View,
        changes: &[Change],
    ) -> Result<(), Problem> {
        self.at_stake(caller, view, changes).credit().problem().map_or(Ok(()), Err)
    }

    /// The warning for changes that delete unspent credit.
    pub(super) fn credit_warning(&self, caller: &CallingOperator, view: &View, changes: &[Change]) -> Option<String> {
        self.at_stake(caller, view, changes).credit().sentence()
    }

    fn at_stake<'a>(&self, caller: &'a CallingOperator, view: &'a View, changes: &'a [Change]) -> ChangeAtStake<'a> {
        ChangeAtStake { registry: &view.registry, state: self.raft().state(), changes, team: caller.team.as_ref() }
    }
}

/// A preview's warning about a loss.
pub(super) fn warning(loss: &Problem) -> Place {
    Place { message: format!("this needs --yes, because it {}", losses::predicate(loss)), ..Place::default() }
}

/// Fails for an export that is outdated. Otherwise returns the loss of one that may be, because it states no revision.
fn reverted_sign_ups(
    stake: &ChangeAtStake<'_>,
    (request, plan, file): (&ApplyRequest, &ChangePlan, &ResourceFile),
    owner: Option<&Name>,
) -> Result<Option<Problem>, Problem> {
    let assumed = request.write.as_ref().and_then(|write| write.if_revision);
    let reverted = plan.reverted_sign_ups((stake.registry, &stake.state.history), file, assumed);
    let (outdated, unknown): (Vec<_>, Vec<_>) = reverted.into_iter().partition(|one| one.exported.is_some());
    let places = |all: Vec<RevertedSignUp<'_>>| {
        let place = |RevertedSignUp { listing, .. }| Place {
            field: format!("consumer {}", listing.name),
            message: if listing.action == Action::Create { "was deleted" } else { "has other values" }.to_owned(),
            ..Place::default()
        };
        all.into_iter().take(PLACES_MAX).map(place).collect()
    };
    if !outdated.is_empty() {
        let message = "nothing was changed: sign-ups have changed since this export, which would undo that";
        let hint = "export again and repeat your edit; to overwrite these consumers, as with another cluster's export, \
                    remove the file's first line and add --yes";
        return Err(Problem::refused("outdated_export", message).places(places(outdated)).hint(hint));
    }
    // A request that acts for the owner, or takes resources over, means the consumers that it lists.
    let is_meant = owner.is_some() || request.take_over || request.keep_owners;
    Ok((!is_meant && !unknown.is_empty()).then(|| losses::sign_ups(places(unknown))))
}
