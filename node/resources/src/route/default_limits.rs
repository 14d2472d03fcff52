//! `limits` in `defaults`, and a route's `limits: off`. `effective.rs` gives a route the default ones.

use crate::{
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Fields, Path},
    route::RouteOrigins,
    tree::{Value, YamlNode},
};
use machine::Name;

/// Maximum limits per route. All or none of them admit a request, in one log entry.
pub(super) const ROUTE_LIMITS_MAX: usize = machine::cap::PARTS_PER_WANT_MAX;
const OFF: &str = "off";

pub(super) const OF_ROUTE: FieldSpec = FieldSpec::new(
    "limits",
    Is::Either(&[Is::List(&Is::Name), Is::Choice(&[OFF])]),
    "At most 8 limits, all of which must admit a request, or `off` for none.",
)
.or("those of `defaults`");
pub(crate) const OF_DEFAULTS: FieldSpec =
    FieldSpec::new("limits", Is::List(&Is::Name), "The limits of routes that list none, except those from Kubernetes.");

impl RouteOrigins {
    pub(super) const fn is_unwritten(&self) -> bool {
        !self.has_limits_off
    }
}

impl serde::Serialize for RouteOrigins {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(OFF)
    }
}

impl DocumentReader<'_> {
    /// Reads a route's `limits`.
    pub(super) fn own_limits(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> (Vec<Name>, RouteOrigins) {
        // YAML 1.1 reads `off` as false, YAML 1.2 as text.
        let is_off = |node: &YamlNode| match &node.value {
            Value::Text(text) => text == OFF,
            other => matches!(other, Value::Bool(false)),
        };
        if fields.get("limits").is_some_and(is_off) {
            return (Vec::new(), RouteOrigins { has_limits_off: true, ..RouteOrigins::default() });
        }
        (self.field(fields, path, "limits", Self::route_limits).unwrap_or_default(), RouteOrigins::default())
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
