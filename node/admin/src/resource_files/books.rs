//! Holds back the edit of a quota until all its accounts have their books, which takes a while after an upgrade.

use machine::{
    Name,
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

async fn is_opening(raft: &raft::Handle, limit: Name) -> bool {
    let state = raft.state();
    state.buckets.ledger.is_due(state.at.wall)
        && tokio::task::spawn_blocking(move || state.buckets.ledger.is_opening_books(&state.registry, &limit))
            .await
            .unwrap_or(true)
}
