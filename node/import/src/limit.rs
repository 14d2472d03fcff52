//! Translates limits of the forms "N requests in M seconds" and "N requests at once".

use crate::draft::{Draft, RouteDraft};
use serde_json::{Map, Value, json};

/// Why a route is closed whose limit is a variable, or too small to express.
pub const UNREADABLE: &str = "the limit is not a whole number of at least one request per day: add it under `limits`";

/// The same for a limit on requests in flight.
pub const UNREADABLE_IN_FLIGHT: &str = "the limit is not a whole number of at least one request: add it under `limits`";

/// The remark for a limit that the old gateway checked before a password.
pub const BEFORE_LOGIN: &str = "limits are checked after authentication, so wrong passwords no longer count against \
                                this one: see docs/suspensions.md";

/// The same before an address rule.
pub const BEFORE_ADDRESSES: &str =
    "limits are checked after access rules, so denied requests no longer count against them";

/// The quota windows and their lengths in seconds.
const WINDOWS: [(&str, u64); 4] = [("min", 60), ("hour", 3_600), ("day", 86_400), ("month", 2_592_000)];
/// The rate units and their lengths in seconds.
const UNITS: [(&str, u64); 4] = [("s", 1), ("min", 60), ("hour", 3_600), ("day", 86_400)];
/// `max_subjects` for limits whose subject the client controls.
const SUBJECTS: u64 = 100_000;

/// A number of requests in a number of seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowed {
    pub count: u64,
    pub seconds: u64,
}

impl Allowed {
    /// How [`Self::rule`] differs from a count in a window, which the calendar starts or else the first request.
    pub fn difference(self, follows_calendar: bool) -> Option<String> {
        let Self { count, seconds } = self;
        let result = match WINDOWS.iter().any(|(_, length)| *length == seconds) {
            true if follows_calendar => return None,
            true => "follows the calendar in UTC instead of beginning with the first request",
            false => {
                "is a rate with a burst, which admits up to twice as many in one window: lower `burst` if that is too much"
            }
        };
        Some(format!("the window of {count} in {seconds} s now {result}"))
    }

    /// Builds a quota if the window matches one, otherwise a rate with a burst of `count`. `None` if it would admit
    /// nothing.
    pub fn rule(self) -> Option<Map<String, Value>> {
        let Self { count, seconds } = self;
        if count == 0 || seconds == 0 {
            return None;
        }
        let field = |key: &str, value: Value| (key.to_owned(), value);
        if let Some((window, _)) = WINDOWS.iter().find(|(_, length)| *length == seconds) {
            return Some(std::iter::once(field("quota", json!(format!("{count}/{window}")))).collect());
        }
        let per = |length: u64| u128::from(count) * u128::from(length) / u128::from(seconds);
        let is_exact = |length: u64| (u128::from(count) * u128::from(length)).is_multiple_of(u128::from(seconds));
        // If no unit is exact, use the largest, which loses the least to rounding.
        let exact = UNITS.iter().find(|(_, length)| is_exact(*length) && per(*length) > 0);
        let (unit, length) = exact.or(UNITS.last()).filter(|(_, length)| per(*length) > 0)?;
        Some(
            [field("rate", json!(format!("{}/{unit}", per(*length)))), field("burst", json!(count))]
                .into_iter()
                .collect(),
        )
    }
}

/// The rule for a number of requests at once. `None` if it would admit nothing, or the gateway rejects the number.
pub fn in_flight(places: u64) -> Option<Map<String, Value>> {
    (1..=machine::cap::LIMIT_TOKENS_MAX)
        .contains(&places)
        .then(|| Map::from_iter([("in_flight".to_owned(), json!(places))]))
}

/// Adds a limit, or reuses an identical one for the same counter.
pub fn put(
    draft: &mut Draft,
    counter: &str,
    wanted: &str,
    rule: Map<String, Value>,
    per: &str,
    is_of_node: bool,
) -> String {
    let mut fields = rule;
    fields.insert("per".to_owned(), json!(per));
    if is_of_node {
        fields.insert("scope".to_owned(), json!("node"));
    } else {
        bound_subjects(&mut fields, per);
    }
    draft.limit_for(counter, wanted, fields)
}

/// Sets `max_subjects` on a cluster-wide limit that needs it.
pub fn bound_subjects(fields: &mut Map<String, Value>, per: &str) {
    if per == "ip" || per.starts_with("header:") {
        fields.insert("max_subjects".to_owned(), json!(SUBJECTS));
    }
}

/// Removes the headers that describe a route's limits from all of its responses.
pub fn hide_headers(route: &mut RouteDraft) {
    for name in ["RateLimit", "RateLimit-Policy"] {
        route.response_headers.remove(name);
        route.response_headers.keep_on_rejections(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_quotas_or_rates() {
        let rule = |count, seconds| {
            Allowed { count, seconds }.rule().map(|rule| Value::Object(rule).to_string()).unwrap_or_default()
        };
        assert_eq!(rule(100, 60), r#"{"quota":"100/min"}"#);
        assert_eq!(rule(100, 1), r#"{"rate":"100/s","burst":100}"#);
        assert_eq!(rule(100, 10), r#"{"rate":"10/s","burst":100}"#);
        assert_eq!(rule(5, 30), r#"{"rate":"10/min","burst":5}"#);
        assert_eq!(rule(100, 7), r#"{"rate":"1234285/day","burst":100}"#);
        assert_eq!(rule(1, 604_800), "");
        assert_eq!(rule(0, 60), "");
    }
}
