//! What an operator of a team may read. The cluster port admits such an operator only to the methods that confine it,
//! which most do by reading from [`Admin::read_as`]. The replicated state checks writes again.

use super::{Admin, CallingOperator};
use machine::{Name, View};
use pki::problem::Problem;
use std::sync::Arc;
use tonic::Code;

impl Admin {
    /// Like [`Admin::read`], with only what the caller may see.
    pub(super) async fn read_as(&self, caller: &CallingOperator) -> Result<Arc<View>, Problem> {
        self.seen_by(caller, self.read().await?).await
    }

    /// The part of a view that the caller may see.
    pub(super) async fn seen_by(&self, caller: &CallingOperator, view: Arc<View>) -> Result<Arc<View>, Problem> {
        let Some(team) = caller.team.clone() else { return Ok(view) };
        let seen = move |_: &_| {
            let registry = resources::team::seen_by(&view.registry, &team, false);
            Arc::new(View { index: view.index, at: view.at, registry })
        };
        self.jobs.run(caller, seen).await
    }
}

impl CallingOperator {
    /// Checks that something that exists belongs to the caller's team, if the caller has one. `of` is the team that has
    /// it, and `what` names it: `the route "orders"`.
    pub(super) fn check_team(&self, of: Option<&Name>, what: impl FnOnce() -> String) -> Result<(), Problem> {
        match &self.team {
            Some(team) if of != Some(team) => Err(outside(format!("{} is outside the team {team}", what()))),
            _ => Ok(()),
        }
    }
}

/// The error for an operator that asks for something outside its team.
pub(super) fn outside(message: String) -> Problem {
    Problem::new(Code::PermissionDenied, "not_permitted", message)
        .hint("`quoratectl teams list` shows the team's territory, which an admin can change")
}
