//! Checks the names and references of suspension rules, and that their routes give them something to count.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{Destination, Resource, SuspensionDocument},
};
use machine::{Name, resource::Kind};

impl ResourceSet {
    /// All readable suspension rules.
    pub(super) fn suspensions(&self) -> impl Iterator<Item = (&Name, &SuspensionDocument)> {
        self.of_kind(Kind::Suspension).filter_map(|(name, resource)| match resource {
            Ok(Resource::Suspension(suspension)) => Some((name, suspension)),
            _ => None,
        })
    }

    pub(super) fn check_suspensions(&self, findings: &mut Findings) {
        for (name, suspension) in self.suspensions() {
            if self.has(Kind::Limit, name) {
                let message = "a limit has the same name, and the two would share their buckets: rename one of them";
                findings.errors.push(Finding {
                    other: Some((ResourceKind::Document(Kind::Limit), name.clone())),
                    ..finding(Kind::Suspension, name, "", message.to_owned())
                });
            }
            for (field, route) in suspension.named_routes() {
                if !self.has(Kind::Route, route) {
                    findings.missing(Kind::Suspension, name, &field, format!("unknown route {route:?}"));
                }
            }
            self.check_counted_routes(name, suspension, findings);
        }
    }

    /// The gateway never sees the response to a request that it only decides.
    fn check_counted_routes(&self, name: &Name, rule: &SuspensionDocument, findings: &mut Findings) {
        for (index, route) in rule.routes.iter().enumerate().filter(|_| rule.of.is_empty()) {
            if let Some(Ok(Resource::Route(found))) = self.documents.get(&(Kind::Route, route.clone()))
                && found.destination == Destination::DecideOnly
            {
                let message = format!(
                    "the route {route:?} has `decide_only`, so the gateway sees none of its statuses: give the route an \
                     upstream, or count the gateway's own rejections with `of`"
                );
                findings.unprotected.push(Finding {
                    other: Some((ResourceKind::Document(Kind::Route), route.clone())),
                    ..finding(Kind::Suspension, name, &format!("routes[{index}]"), message)
                });
            }
        }
    }
}
