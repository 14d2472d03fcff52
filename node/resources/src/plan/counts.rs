//! Warnings about changes of a limit that can lose or restart its counts. Any plan gets them, so `diff`, `apply` and
//! `rollback` say the same.

use crate::kind::limit::{LimitDocument, Scope};
use machine::Name;

/// The field whose change affects the counts, and the warning about it.
pub(super) fn warning(name: &Name, before: &LimitDocument, after: &LimitDocument) -> Option<(&'static str, String)> {
    let (field, change) = if before.scope != after.scope {
        ("scope", "a change of scope".to_owned())
    } else if before.per != after.per {
        ("per", "a change of per".to_owned())
    } else if !before.rule.is_like(&after.rule) {
        (after.amount_field(), format!("the change from {} to {}", before.rule_text(), after.rule_text()))
    } else {
        return None;
    };
    if before.rule.window().is_none() && after.rule.window().is_none() {
        let effect = match after.rule.is_in_flight() {
            true => "requests that are already in flight may not count, so the upstream can see more until they end",
            false => "its buckets start full",
        };
        return Some((field, format!("{change} resets the limit: {effect}")));
    }
    let remedy = remedy(name, &[before, after]);
    Some((field, format!("{change} can restart the quota's counts, so callers can get their amount again{remedy}")))
}

/// How to see and correct the earlier use, as the end of a warning. Empty if no version of the limit has reports.
pub(crate) fn remedy(name: &Name, versions: &[&LimitDocument]) -> String {
    if !versions.iter().any(|limit| limit.rule.window().is_some() && limit.scope == Scope::Cluster) {
        return String::new();
    }
    format!(
        ": see the earlier use with `quoratectl limits report {name} --window all`, and deduct it with \
         `quoratectl limits override`"
    )
}
