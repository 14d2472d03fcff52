//! `limits` in `defaults`, and a route's `limits: off`.
//!
//! Stored routes and exports never contain inherited limits. The index and the planner add them to their parsed routes,
//! so that the compiler and every check see a route as it runs.

use crate::{
    document::Route,
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Fields, Path},
    tree::{Value, YamlNode},
};
use machine::Name;

/// The owner of what the Kubernetes controller writes. Its routes have only the limits that their policies name.
const CONTROLLER_OWNER: &str = "kubernetes";
/// Maximum limits per route. All or none of them admit a request, in one log entry.
const ROUTE_LIMITS_MAX: usize = machine::cap::PARTS_PER_WANT_MAX;
const OFF: &str = "off";

pub(super) const OF_ROUTE: FieldSpec = FieldSpec::new(
    "limits",
    Is::Either(&[Is::List(&Is::Name), Is::Choice(&[OFF])]),
    "At most 8 limits, all of which must admit a request, or `off` for none.",
)
.or("those of `defaults`");
pub(crate) const OF_DEFAULTS: FieldSpec =
    FieldSpec::new("limits", Is::List(&Is::Name), "The limits of routes that list none, except those from Kubernetes.");

/// Where a route's `limits` come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitOrigin {
    /// The route lists them. If it lists none, it can inherit some.
    Own,
    /// The route has `limits: off`.
    Off,
    /// The route has inherited them.
    Defaults,
}

impl LimitOrigin {
    pub(super) fn is_unwritten(&self) -> bool {
        *self != Self::Off
    }
}

impl serde::Serialize for LimitOrigin {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(OFF)
    }
}

impl Route {
    /// Gives the route the limits of the defaults, if it takes them.
    pub(crate) fn inherit_limits(&mut self, defaults: &[Name], owner: Option<&Name>) {
        let takes_them = self.limits.is_empty() && self.limit_origin == LimitOrigin::Own;
        if takes_them && !defaults.is_empty() && owner.is_none_or(|owner| owner.as_str() != CONTROLLER_OWNER) {
            self.limits = defaults.to_vec();
            self.limit_origin = LimitOrigin::Defaults;
        }
    }

    /// Whether a field, such as `limits[0]`, holds an inherited limit.
    pub(crate) fn inherits(&self, field: &str) -> bool {
        self.limit_origin == LimitOrigin::Defaults && field.starts_with("limits[")
    }
}

impl DocumentReader<'_> {
    /// Reads a route's `limits`.
    pub(super) fn own_limits(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> (Vec<Name>, LimitOrigin) {
        // YAML 1.1 reads `off` as false, YAML 1.2 as text.
        let is_off = |node: &YamlNode| match &node.value {
            Value::Text(text) => text == OFF,
            other => matches!(other, Value::Bool(false)),
        };
        if fields.get("limits").is_some_and(is_off) {
            return (Vec::new(), LimitOrigin::Off);
        }
        (self.field(fields, path, "limits", Self::route_limits).unwrap_or_default(), LimitOrigin::Own)
    }

    /// Reads a list of limits that are charged together.
    pub(crate) fn route_limits(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Name>> {
        let limits = self.limit_names(node, path)?;
        self.reject_duplicates(node, path, &limits, |name| format!("the limit {name:?}"));
        if limits.len() > ROUTE_LIMITS_MAX {
            let count = limits.len();
            self.wrong(node.position, path, format!("too many limits: {count} (maximum {ROUTE_LIMITS_MAX})"));
        }
        Some(limits)
    }
}
