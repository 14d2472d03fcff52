//! `log`: whether a route's requests wait until their line of the access log is on disk.

use crate::{
    Diagnostic, ResourceFile,
    document::Resource,
    field::{FieldShape as Is, FieldSpec},
};
use machine::{
    Name,
    resource::{Change, Kind},
};
use serde::Serialize;
use std::collections::BTreeSet;

pub(super) const FIELD: FieldSpec = FieldSpec::new(
    "log",
    Is::Choice(&["best-effort", "required"]),
    "`required` serves a request only once [its line](logs.md#required-lines) of the access log is on disk.",
)
.or("`best-effort`");

/// Whether a request may be served without a line in the access log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RouteLog {
    /// The line is written after the request has ended, and may be dropped.
    #[default]
    BestEffort,
    /// A further line is synced before the request is served.
    Required,
}

impl RouteLog {
    pub(super) const NAMED: [(&str, Self); 2] = [("best-effort", Self::BestEffort), ("required", Self::Required)];

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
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
