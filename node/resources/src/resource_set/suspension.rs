//! Checks the names and references of suspension rules.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{Resource, SuspensionDocument},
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
        }
    }
}
