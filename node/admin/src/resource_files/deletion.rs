//! Tells the author of a deletion who gains access by it. The commands that delete have no preview, so their result says
//! what `diff` would have said.

use crate::{Admin, CallingOperator};
use access::{AccessDifference, AccessImpact};
use machine::{
    Name, View,
    resource::{Change, Kind},
};
use pki::problem::Problem;
use resources::ResourceKind;
use std::sync::Arc;

/// Maximum gains of consumers that a result lists; the rest are only counted.
const LINES_MAX: usize = 20;

impl Admin {
    /// The notices for the `changes` that delete one resource.
    pub(super) async fn gains_of_deletion(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        (kind, name): (ResourceKind, &Name),
        changes: &[Change],
    ) -> Result<Vec<String>, Problem> {
        let ResourceKind::Document(kind) = kind else { return Ok(gains_of_deleted_consumer(view, name)) };
        match kind {
            Kind::Route | Kind::Policy | Kind::Issuer | Kind::Team | Kind::Defaults => {
                Ok(gains(self.access_impact(caller, Arc::clone(view), changes).await?))
            }
            // These cannot be deleted while a route uses them.
            Kind::Upstream | Kind::Limit | Kind::Schema | Kind::Api | Kind::Listener => Ok(Vec::new()),
            // `diff` does not compare these.
            Kind::Certificate | Kind::Suspension => Ok(Vec::new()),
        }
    }
}

/// The notices for the deletion of a consumer. It compares no route, so it needs no job.
pub(crate) fn gains_of_deleted_consumer(view: &View, name: &Name) -> Vec<String> {
    let after = view.registry.preview(&[Change::DeleteConsumer { name: name.clone() }], view.at.tick);
    // A deletion that the cluster rejects gets its error from the write.
    after.map(|after| AccessImpact::of_credentials(&view.registry, &after)).unwrap_or_default()
}

fn gains(AccessImpact { differences, notes, .. }: AccessImpact) -> Vec<String> {
    let mut lines =
        differences.iter().flat_map(|AccessDifference { consumer, is_anyone, route, gains, depends, .. }| {
            let who = if *is_anyone { "anyone, without a credential," } else { consumer.as_str() };
            let lists = [("gains", gains), ("may gain or lose", depends)].into_iter().filter(|(_, it)| !it.is_empty());
            lists.map(move |(verb, methods)| format!("{who} {verb} {route} {}", methods.join(", ")))
        });
    let mut notices = Vec::from_iter(lines.by_ref().take(LINES_MAX));
    notices.extend(Some(lines.count()).filter(|more| *more > 0).map(|more| format!("and {more} more such gains")));
    notices.extend(notes);
    notices
}
