//! Statements that read `context.params`. Only some routes have a given parameter, so such a statement applies only to
//! the routes that it selects by name or attribute. Other routes never evaluate it, and keep their cached decisions.

use super::{
    ForbidReach,
    denied_paths::{self, DeniedPath},
    reach::{attribute, text},
    reads::children,
    schema::path,
};
use machine::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// What a statement reads of a path's parameters, and on which routes.
#[derive(Debug)]
pub struct ParameterUse {
    /// The parameters that it reads or tests for.
    pub names: BTreeSet<String>,
    /// Each literal or pattern whose match can lead to a denial, with its parameter.
    pub(crate) denied: Vec<(String, DeniedPath)>,
    reach: ForbidReach,
    forbids: bool,
}

impl ParameterUse {
    /// Reads Cedar's JSON form of a statement.
    pub(crate) fn of(statement: &Value, forbids: bool) -> Self {
        let mut names = BTreeSet::new();
        add_names(statement, &mut names);
        let mut denied = denied_paths::of_each(statement, parameter);
        denied.retain(|(_, pieces)| !pieces.is_empty());
        Self { names, denied, reach: ForbidReach::of(statement, BTreeSet::new()), forbids }
    }

    /// Whether the statement's conditions can hold on a route in its scope.
    #[must_use]
    pub fn selects(&self, route: &str, attributes: &BTreeMap<Name, String>) -> bool {
        // Reading a missing attribute fails. That skips a `permit`, but a `forbid` then denies.
        self.reach.selects(route, attributes, (!self.forbids).then_some(false))
    }

    /// Whether the conditions can hold on a route whatever its name and attributes, such as one that is added later.
    #[must_use]
    pub fn selects_any_route(&self) -> bool {
        self.selects("", &BTreeMap::new())
    }
}

fn add_names(json: &Value, names: &mut BTreeSet<String>) {
    if let Some(["context", "params", name, ..]) = path(json).as_deref() {
        names.insert((*name).to_owned());
    }
    children(json).for_each(|child| add_names(child, names));
}

/// The name in an expression such as `context.params.tenant`.
fn parameter(json: &Value) -> Option<&str> {
    text(json, "/./attr").filter(|_| json.pointer("/./left").and_then(attribute) == Some(("context", "params")))
}
