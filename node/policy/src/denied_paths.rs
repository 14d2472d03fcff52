//! The paths that a statement singles out for denial. The gateway also evaluates a request in these spellings, so that
//! `forbid … when { context.path like "/secret/*" }` holds for `/Secret/x`. A path that a statement only permits is not
//! listed: its other spellings are denied anyway.

use super::reach::{attribute, items, text};
use serde_json::Value;
use std::sync::Arc;

/// The texts of a pattern, with a wildcard between each two. Empty if the path is compared with something unknown.
pub(crate) type DeniedPath = Arc<[String]>;

/// Returns the name of the text that an expression reads, if that text is of interest.
type TextName = fn(&Value) -> Option<&str>;

/// Reads Cedar's JSON form of a statement.
pub(crate) fn of(statement: &Value) -> Vec<DeniedPath> {
    of_each(statement, path).into_iter().map(|(_, pieces)| pieces).collect()
}

/// Like [`of`], for each text that has a name.
pub(crate) fn of_each(statement: &Value, name_of: TextName) -> Vec<(String, DeniedPath)> {
    let (mut found, forbids) = (Vec::new(), text(statement, "/effect") == Some("forbid"));
    for condition in items(statement.get("conditions")) {
        let denies = forbids != (text(condition, "/kind") == Some("unless"));
        condition.get("body").into_iter().for_each(|body| collect(body, name_of, Some(denies), &mut found));
    }
    found
}

/// `denying` is the value of the expression that leads to a denial, or `None` if either can.
fn collect(json: &Value, name_of: TextName, denying: Option<bool>, found: &mut Vec<(String, DeniedPath)>) {
    if let Some(name) = name_of(json) {
        return found.push((name.to_owned(), DeniedPath::default()));
    }
    let Some((operator, operands)) = json.as_object().and_then(|fields| fields.iter().next()) else { return };
    let part = |name: &str| operands.get(name).unwrap_or(&Value::Null);
    let (left, right) = (part("left"), part("right"));
    let whole = |value: &Value| text(value, "/Value").map(str::to_owned).into_iter().collect::<DeniedPath>();
    let (name, tested) = match (operator.as_str(), name_of(left), name_of(right)) {
        ("&&" | "||", ..) => return [left, right].into_iter().for_each(|side| collect(side, name_of, denying, found)),
        ("!", ..) => return collect(part("arg"), name_of, denying.map(|value| !value), found),
        ("if-then-else", ..) => {
            collect(part("if"), name_of, None, found);
            return ["then", "else"].into_iter().for_each(|branch| collect(part(branch), name_of, denying, found));
        }
        ("like", Some(name), _) => (name, vec![pieces(part("pattern"))]),
        ("==" | "!=", Some(name), _) => (name, vec![whole(right)]),
        ("==" | "!=", _, Some(name)) => (name, vec![whole(left)]),
        ("contains", _, Some(name)) if left.get("Set").is_some() => (name, items(left.get("Set")).map(whole).collect()),
        ("contains", _, Some(name)) => (name, vec![DeniedPath::default()]),
        _ => {
            let named = operands.as_object().into_iter().flat_map(|fields| fields.values());
            return named.chain(items(Some(operands))).for_each(|operand| collect(operand, name_of, None, found));
        }
    };
    let when_matched = operator != "!=";
    if denying.is_none_or(|value| value == when_matched) {
        found.extend(tested.into_iter().map(|pieces| (name.to_owned(), pieces)));
    }
}

fn path(json: &Value) -> Option<&str> {
    (attribute(json) == Some(("context", "path"))).then_some("path")
}

pub(crate) fn pieces(pattern: &Value) -> DeniedPath {
    let parts = pattern.as_array().map(Vec::as_slice).unwrap_or_default();
    let literal = |run: &[Value]| run.iter().filter_map(|one| text(one, "/Literal")).collect::<String>();
    parts.split(|part| part == "Wildcard").map(literal).collect()
}
