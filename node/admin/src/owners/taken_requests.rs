//! Warns when a new or changed route takes requests that a route of another owner serves now.

use crate::{Admin, CallingOperator};
use access::RequestMove;
use machine::{
    Name, View,
    resource::{Change, Kind},
};
use pki::problem::Problem;
use resources::{Diagnostic, ResourceFile, ResourceKind, compile::Compiled, owner_of};
use std::{collections::BTreeSet, sync::Arc};

const ROUTE: ResourceKind = ResourceKind::Document(Kind::Route);

impl Admin {
    /// A team gets none, because it may not learn of the routes of others.
    pub(crate) async fn taken_request_warnings(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        file: &Arc<ResourceFile>,
        changes: &[Change],
    ) -> Result<Vec<Diagnostic>, Problem> {
        let written = Vec::from_iter(changes.iter().filter_map(|change| match change {
            Change::PutDocument { kind: Kind::Route, name, .. } => Some(name.clone()),
            _ => None,
        }));
        let sets_owner = changes.iter().any(|change| matches!(change, Change::SetOwner { .. }));
        if written.is_empty() || caller.team.is_some() || (view.registry.owners.is_empty() && !sets_owner) {
            return Ok(Vec::new());
        }
        let view = Arc::clone(view);
        let file = Arc::clone(file);
        let latest = Arc::clone(&self.latest);
        let changes = changes.to_vec();
        let compare = move |_: &_| {
            // Changes that the cluster rejects get their error from the write.
            let after = view.registry.preview(&changes, view.at.tick).ok()?;
            let names = BTreeSet::from_iter(&written);
            let authors = BTreeSet::from_iter(written.iter().map(|name| owner_of(&after, ROUTE, name)));
            let is_of_another = |name: &Name| authors.iter().any(|author| *author != owner_of(&after, ROUTE, name));
            let routes = after.documents_of(Kind::Route).map(|(name, _)| name);
            let neighbours = Vec::from_iter(routes.filter(|name| !names.contains(name) && is_of_another(name)));
            if neighbours.is_empty() {
                return None;
            }
            let old = latest.compiled(&view.registry);
            let new = Compiled::new(&after, &old);
            let (moves, unsampled) =
                access::request_moves((&view.registry, &old), (&after, &new), &written, &neighbours);
            let warnings = moves.into_iter().filter_map(|RequestMove { from, to, example, path }| {
                let owner = owner_of(&after, ROUTE, &from);
                let to = Some(to).filter(|to| names.contains(to) && owner_of(&after, ROUTE, to) != owner)?;
                let field = format!("paths[{}]", new.route_named(&to)?.written().pattern_of(&path)?);
                let whose = owner.map_or("has no owner".to_owned(), |owner| format!("belongs to {owner}"));
                let message = format!("takes requests such as {example} from the route {from:?}, which {whose}");
                Some(file.place(ROUTE, &to, &field, None, message))
            });
            let message = "this route and later ones were not compared with the routes of other owners: apply fewer \
                           routes at a time";
            let bound = unsampled.map(|name| file.place(ROUTE, &name, "", None, message.to_owned()));
            Some(Vec::from_iter(warnings.chain(bound)))
        };
        Ok(self.jobs.run(caller, compare).await?.unwrap_or_default())
    }
}
