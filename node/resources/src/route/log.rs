//! `log`: which of a route's requests get a line of the access log, and whether they wait until it is on disk.

use super::CompiledRoute;
use crate::{
    Diagnostic, ResourceFile,
    document::Resource,
    field::{FieldShape as Is, FieldSpec},
};
use machine::{
    Feature, Name,
    resource::{Change, Kind},
};
use serde::Serialize;
use std::collections::BTreeSet;

pub(super) const FIELD: FieldSpec = FieldSpec::new(
    "log",
    Is::Choice(&["failures", "best-effort", "required"]),
    "`failures` [leaves successful requests out](logs.md#leaving-out-successful-requests) of the access log. \
     `required` serves a request only once [its line](logs.md#required-lines) is on disk.",
)
.or("`best-effort`");

/// Whether a request may be served without a line in the access log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RouteLog {
    /// Like `BestEffort`, but a successful request has no line.
    Failures,
    /// The line is written after the request has ended, and may be dropped.
    #[default]
    BestEffort,
    /// A further line is synced before the request is served.
    Required,
}

impl RouteLog {
    pub(super) const NAMED: [(&str, Self); 3] =
        [("failures", Self::Failures), ("best-effort", Self::BestEffort), ("required", Self::Required)];

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl CompiledRoute {
    /// False if the route has `log: failures`.
    #[must_use]
    pub fn logs_successes(&self) -> bool {
        self.source.1.log != RouteLog::Failures
    }
}

/// The feature level that the `log` of a stored document needs.
pub(crate) fn level(document: &serde_json::Value) -> u32 {
    if document.get(FIELD.name).is_some_and(|log| log == "failures") { Feature::FailureLogs.level() } else { 0 }
}

/// The routes of a file that have `log: required`, and that `changes` create or edit.
#[must_use]
pub fn changed_routes<'f>(file: &'f ResourceFile, changes: &[Change]) -> Vec<&'f Name> {
    let changed = BTreeSet::from_iter(changes.iter().filter_map(|change| match change {
        Change::PutDocument { kind: Kind::Route, name, .. } => Some(name),
        _ => None,
    }));
    let is_required = |resource: &Resource| matches!(resource, Resource::Route(it) if it.log == RouteLog::Required);
    let routes = file.resources.iter().filter(|((_, name), resource)| is_required(resource) && changed.contains(name));
    routes.map(|((_, name), _)| name).collect()
}

/// A message at the field `log` of a route.
#[must_use]
pub fn warning(file: &ResourceFile, route: &Name, message: String) -> Diagnostic {
    file.place(crate::ResourceKind::Document(Kind::Route), route, FIELD.name, None, message)
}
