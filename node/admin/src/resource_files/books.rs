//! Holds back the edit of a quota until all its accounts have their books, which takes a while after an upgrade.
//! Also keeps a new limit from taking the records of a team's deleted one.

use machine::{
    Name, ProposalRejection, View,
    owner::Ownable,
    resource::{Change, Kind},
};
use pki::problem::Problem;
use std::time::Duration;
use tonic::Code;

const PAUSE: Duration = Duration::from_millis(100);
/// Less than a client waits for a response. It repeats a call that ends with `overloaded`.
const PAUSES_MAX: u32 = 20;

/// Returns once no limit that the changes edit is opening books.
pub(super) async fn wait(raft: &raft::Handle, changes: &[Change]) -> Result<(), Problem> {
    let mut pauses = 0..PAUSES_MAX;
    for resource in changes.iter().filter_map(Change::resource) {
        let Ownable::Document(Kind::Limit, limit) = resource else { continue };
        while is_opening(raft, limit.clone()).await {
            if pauses.next().is_none() {
                let message = format!(
                    "nothing was changed, because the upgrade is still converting the accounts of limit/{limit}"
                );
                return Err(Problem::new(Code::Unavailable, "overloaded", message).hint("try again in a minute"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Rejects a limit without a team that has the name of a team's deleted limit, while its records are kept. The state
/// machine rejects only a limit of another team, and must go on applying old entries as it did.
pub(super) fn check_records(raft: &raft::Handle, view: &View, changes: &[Change]) -> Result<(), Problem> {
    let registry = &view.registry;
    let mut after = None;
    for resource in changes.iter().filter_map(Change::resource) {
        let Ownable::Document(Kind::Limit, name) = resource else { continue };
        let is_deleted = registry.document(Kind::Limit, &name).is_none() && registry.team_of_limit(&name).is_some();
        if !is_deleted || !raft.state().buckets.ledger.knows_limit(&name) {
            continue;
        }
        let after = match &mut after {
            Some(after) => after,
            none => none.insert(registry.preview(changes, view.at.tick)?),
        };
        if after.document(Kind::Limit, &name).is_some() && after.team_of_document(Kind::Limit, &name).is_none() {
            let hint = "give the limit another name, or create it for the team that had it";
            return Err(Problem::from(ProposalRejection::LimitHasRecords { name }).hint(hint));
        }
    }
    Ok(())
}

async fn is_opening(raft: &raft::Handle, limit: Name) -> bool {
    let state = raft.state();
    state.buckets.ledger.is_due(state.at.wall)
        && tokio::task::spawn_blocking(move || state.buckets.ledger.is_opening_books(&state.registry, &limit))
            .await
            .unwrap_or(true)
}
