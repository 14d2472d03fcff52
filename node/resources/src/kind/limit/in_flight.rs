//! `in_flight`: the maximum number of requests at once, and the settings of other limits that it rejects. What a route
//! may do with such a limit is in `resource_set/in_flight.rs`.

use super::{LimitDocument, WhenUnavailable};
use crate::{
    field::FieldShape as Is,
    read::{DocumentReader, Fields, Path},
};
use machine::{cap::LIMIT_TOKENS_MAX, limit::Rule};

pub(super) const SHAPE: Is = Is::Integer(1, LIMIT_TOKENS_MAX);
/// The unit of such a limit in `RateLimit-Policy`. It is never stored.
pub(crate) const UNIT: &str = "concurrent-requests";

const TWO_KINDS: &str = "cannot be combined with in_flight: define two limits, and name both on the route";
/// The fields of other kinds of amount, each with its error.
const OTHER_AMOUNTS: [(&str, &str); 3] = [
    ("rate", TWO_KINDS),
    ("quota", TWO_KINDS),
    ("burst", "applies only to a rate: in_flight is already the maximum at once, so remove it"),
];

impl DocumentReader<'_> {
    /// Reads the rule of a limit or a plan that has the field `in_flight`.
    pub(super) fn in_flight_rule(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<Rule> {
        for (key, message) in OTHER_AMOUNTS {
            if let Some(node) = fields.get(key) {
                self.wrong(node.position, &Path::Key(path, key), message);
            }
        }
        self.field(fields, path, "in_flight", Self::capacity).map(Rule::InFlight)
    }

    /// Rejects the settings that every other kind of limit may have.
    pub(super) fn check_in_flight_settings(&mut self, limit: &LimitDocument, fields: &Fields<'_>, path: &Path<'_>) {
        let mut wrong_if = |is_wrong: bool, key: &str, message: &str| {
            if let Some(node) = fields.get(key).filter(|_| is_wrong && limit.rule.is_in_flight()) {
                self.wrong(node.position, &Path::Key(path, key), message);
            }
        };
        wrong_if(limit.unit.is_some(), "unit", "does not apply to in_flight, which always counts requests: remove it");
        wrong_if(
            limit.when_unavailable == WhenUnavailable::Local,
            "when_unavailable",
            "cannot be local with in_flight, because other nodes get the places of a node that is cut off: remove it, \
             or count on each node by itself with scope: node",
        );
    }
}
