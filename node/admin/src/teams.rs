//! What an operator of a team may read. The cluster port admits such an operator only to the methods that confine it,
//! which most do by reading from [`Admin::read_as`]. The replicated state checks writes again.

use super::{Admin, CallingOperator};
use machine::{Name, Registry, View, resource::Kind};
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
    /// Whether the caller may see something that belongs to the team `of`, or to none.
    #[must_use]
    pub fn sees(&self, of: Option<&Name>) -> bool {
        self.team.is_none() || self.team.as_ref() == of
    }

    /// Whether the caller may see what is recorded under the name of a document.
    #[must_use]
    pub fn sees_document(&self, registry: &Registry, kind: Kind, name: &str) -> bool {
        self.team.is_none() || Name::new(name).is_ok_and(|name| self.sees(registry.team_of_document(kind, &name)))
    }

    /// Checks that the caller may act on a limit and its usage. A team is not told that a deleted limit of others has
    /// left records.
    pub(super) fn check_limit(&self, registry: &Registry, name: &Name) -> Result<(), Problem> {
        let of = registry.team_of_limit(name);
        if !self.sees(of) && registry.document(Kind::Limit, name).is_none() {
            return Err(super::usage::missing(name));
        }
        self.check_team(of, || format!("the limit {name:?}"))
    }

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
