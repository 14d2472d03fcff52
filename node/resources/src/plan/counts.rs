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
        let field = if after.rule.window().is_some() { "quota" } else { "rate" };
        (field, format!("the change from {} to {}", before.rule_text(), after.rule_text()))
    } else {
        return None;
    };
    if before.rule.window().is_none() && after.rule.window().is_none() {
        return Some((field, format!("{change} resets the limit: its buckets start full")));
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
