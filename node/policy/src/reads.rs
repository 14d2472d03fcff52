//! What a statement reads by name: roles, attributes, paths and values of the request. `resources` compares these with
//! the routes and issuers of a cluster. Unlike a [`Statement`](crate::Statement), this holds nothing of Cedar's.

use super::{
    CONTEXT_ATTRIBUTES, ContextUse, ForbidReach, ParameterUse, RouteOutline,
    denied_paths::{self, DeniedPath},
    reach::{attribute, items, text},
};
use machine::key::KeyId;
use serde_json::Value;
use std::{collections::BTreeSet, slice, sync::Arc};

/// The names and values in one statement.
#[derive(Debug, Default)]
pub struct StatementReads {
    /// Whether the statement is a `forbid`.
    pub forbids: bool,
    /// The roles that can help a caller.
    pub granting_roles: BTreeSet<String>,
    /// The roles that can count against a caller. A role whose effect is not certain is in both sets.
    pub(crate) denying_roles: BTreeSet<String>,
    /// The attributes of `resource`.
    pub route_attributes: BTreeSet<String>,
    /// The attributes of `principal`.
    pub caller_attributes: BTreeSet<String>,
    /// The beginnings of the paths that a `forbid` singles out.
    pub denied_prefixes: BTreeSet<String>,
    /// Each text for which a `forbid` tests and that no request has, with the rule that it breaks.
    pub impossible: Vec<(String, &'static str)>,
    /// `None` unless it reads `context.params`.
    pub parameters: Option<Arc<ParameterUse>>,
    /// `None` for a `permit` that no role helps.
    reach: Option<Arc<ForbidReach>>,
}

impl StatementReads {
    /// Reads Cedar's JSON form of a statement. Only a `forbid` comes with its `reach`.
    pub(crate) fn of(json: &Value, reach: Option<Arc<ForbidReach>>, context: ContextUse) -> Self {
        let forbids = reach.is_some();
        let parameters = (context == ContextUse::Parameters).then(|| Arc::new(ParameterUse::of(json, forbids)));
        let mut reads = Self { forbids, parameters, reach, ..Self::default() };
        json.get("principal").into_iter().for_each(|scope| reads.add_roles(scope, Some(!forbids)));
        for condition in items(json.get("conditions")) {
            let Some(body) = condition.get("body") else { continue };
            reads.add_role_tests(body, Some(forbids == (text(condition, "/kind") == Some("unless"))));
            reads.add_names(body);
        }
        if forbids {
            reads.denied_prefixes = denied_paths::of(json).iter().filter_map(|path| path.first().cloned()).collect();
        } else if !reads.granting_roles.is_empty() {
            reads.reach = Some(Arc::new(ForbidReach::of(json, BTreeSet::new())));
        }
        reads
    }

    /// Whether a `forbid`, or a `permit` that a role helps, can apply to a route in its scope. See [`ForbidReach::binds`].
    #[must_use]
    pub fn reaches(&self, route: &RouteOutline<'_>, steps_left: &mut usize) -> bool {
        self.reach.as_ref().is_some_and(|reach| reach.binds(route, steps_left))
    }

    /// The hosts to which a `forbid` is confined, if that is known. A `*` stands for any text.
    #[must_use]
    pub fn hosts(&self) -> Option<Vec<&str>> {
        self.reach.as_ref()?.hosts()
    }

    /// `favours` says whether passing the test helps a caller, if that is certain.
    fn add_role_tests(&mut self, test: &Value, favours: Option<bool>) {
        let Some((operator, operands)) = test.as_object().and_then(|fields| fields.iter().next()) else { return };
        let opposite = favours.map(|favours| !favours);
        match operator.as_str() {
            "&&" | "||" => children(operands).for_each(|part| self.add_role_tests(part, favours)),
            "!" => children(operands).for_each(|part| self.add_role_tests(part, opposite)),
            "if-then-else" => {
                for (name, part) in operands.as_object().into_iter().flatten() {
                    self.add_role_tests(part, favours.filter(|_| name != "if"));
                }
            }
            "in" | "is" => {
                let is_plain = text(operands, "/left/Var") == Some("principal") && !has_branches(operands);
                self.add_roles(operands, favours.filter(|_| is_plain));
            }
            _ => self.add_roles(operands, None),
        }
    }

    fn add_roles(&mut self, json: &Value, favours: Option<bool>) {
        match text(json, "/type").zip(text(json, "/id")) {
            Some(("Role", role)) => {
                self.granting_roles.extend((favours != Some(false)).then(|| role.to_owned()));
                self.denying_roles.extend((favours != Some(true)).then(|| role.to_owned()));
            }
            _ => children(json).for_each(|child| self.add_roles(child, favours)),
        }
    }

    fn add_names(&mut self, json: &Value) {
        let tested = || text(json, "/has/left/Var").zip(text(json, "/has/attr").or_else(|| text(json, "/has/attr/0")));
        match attribute(json).or_else(tested) {
            Some(("resource", name)) => drop(self.route_attributes.insert(name.to_owned())),
            Some(("principal", name)) => drop(self.caller_attributes.insert(name.to_owned())),
            // The schema check finds an unknown name that is read, but not one that is only tested for.
            Some(("context", name))
                if self.forbids && attribute(json).is_none() && !CONTEXT_ATTRIBUTES.contains(&name) =>
            {
                let rule = "`context` has only claims, client, host, key_id, params, path, scheme and scopes";
                self.impossible.push((name.to_owned(), rule));
            }
            _ => {}
        }
        if self.forbids {
            for (name, pieces) in comparisons(json) {
                let written = || pieces.iter().max_by_key(|piece| piece.len()).cloned().unwrap_or_default();
                self.impossible.extend(broken_rule(name, &pieces).map(|rule| (written(), rule)));
            }
        }
        children(json).for_each(|child| self.add_names(child));
    }
}

/// The attribute of `context` that an expression compares, with each literal or pattern.
fn comparisons(json: &Value) -> Vec<(&str, DeniedPath)> {
    let Some((operator, operands)) = json.as_object().and_then(|fields| fields.iter().next()) else {
        return Vec::new();
    };
    let (Some(left), right) = (operands.get("left"), operands.get("right").unwrap_or(&Value::Null)) else {
        return Vec::new();
    };
    let name = |side| attribute(side).filter(|(variable, _)| *variable == "context").map(|(_, name)| name);
    let (name, other) = match (name(left), name(right)) {
        (Some(name), _) => (name, right),
        (None, Some(name)) => (name, left),
        (None, None) => return Vec::new(),
    };
    if operator == "like" {
        return operands.get("pattern").map(|pattern| (name, denied_paths::pieces(pattern))).into_iter().collect();
    }
    let values = other.get("Set").and_then(Value::as_array).map_or(slice::from_ref(other), Vec::as_slice);
    let literals = values.iter().filter_map(|value| text(value, "/Value"));
    literals.map(|literal| (name, DeniedPath::from([literal.to_owned()]))).collect()
}

/// Why an attribute of `context` never consists of these texts, with a wildcard between each two.
fn broken_rule(name: &str, pieces: &[String]) -> Option<&'static str> {
    let first = pieces.first()?.as_str();
    let last = pieces.last()?;
    let is_whole = pieces.len() == 1;
    let letters = || pieces.iter().flat_map(|piece| piece.chars());
    let (is_possible, rule) = match name {
        _ if is_whole && first.is_empty() => return None,
        "host" => (
            letters().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '-' | '_' | '[' | ']' | ':'))
                && !last.ends_with('.')
                && (!is_whole || first.starts_with('[') || !first.contains(':')),
            "`context.host` is in lower case, without a scheme, a port or a final dot, and only `like` takes wildcards",
        ),
        "path" => (
            (first.starts_with('/') || matches!(first, "" | "*")) && letters().all(|letter| letter != '?'),
            "`context.path` begins with a slash, and has no query",
        ),
        "scheme" if is_whole => (matches!(first, "http" | "https"), "`context.scheme` is http or https"),
        "key_id" if is_whole => (
            first.parse::<KeyId>().is_ok_and(|id| id.to_string() == first),
            "`context.key_id` is the id that `quoratectl keys list` shows",
        ),
        "scopes" => (!first.contains(' '), "a scope has no space"),
        _ => return None,
    };
    (!is_possible).then_some(rule)
}

fn has_branches(json: &Value) -> bool {
    json.get("if-then-else").is_some() || children(json).any(has_branches)
}

pub(crate) fn children(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_object().into_iter().flat_map(|fields| fields.values()).chain(items(Some(json)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;
    use machine::Name;

    fn reads(text: &str) -> Arc<StatementReads> {
        Policy::read(&Name::new("p").unwrap(), text).unwrap().statements.remove(0).reads
    }

    #[test]
    fn a_role_grants_or_denies_by_its_place_in_the_statement() {
        let granting = [true, false];
        let denying = [false, true];
        let both = [true, true];
        for (scope, conditions, in_a_permit) in [
            ("principal in ROLE", "", granting),
            ("principal is Subject in ROLE", "", granting),
            ("principal", "when { principal in [ROLE] || principal has a }", granting),
            ("principal", "when { principal is Subject in ROLE }", granting),
            ("principal", "when { if principal has a then principal in ROLE else false }", granting),
            ("principal", "unless { !(principal in ROLE) }", granting),
            ("principal", "unless { principal in ROLE }", denying),
            ("principal", "when { principal has a && !(principal in ROLE) }", denying),
            ("principal", "when { (principal in ROLE) == false }", both),
            ("principal", "when { if principal in ROLE then false else true }", both),
            ("principal", "when { principal in (if principal in ROLE then [] else [principal]) }", both),
        ] {
            let [grants, denies] = in_a_permit;
            for (effect, expected) in [("permit", [grants, denies]), ("forbid", [denies, grants])] {
                let text = format!("{effect}({scope}, action, resource) {conditions};").replace("ROLE", "Role::\"r\"");
                let found = reads(&text);
                assert_eq!(
                    [&found.granting_roles, &found.denying_roles].map(|it| it.contains("r")),
                    expected,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn values_that_no_request_has_are_told_from_their_neighbours() {
        for (never, possible) in [
            (r#"context.host == "Shop.test""#, r#"context.host == "shop.test""#),
            (r#""shop.test:8443" != context.host"#, r#""[2001:db8::1]" != context.host"#),
            (r#"context.host == "shop.test.""#, r#"context.host like "shop.*""#),
            (r#"context.host == "*.shop.test""#, r#"context.host like "*.shop.test""#),
            (r#"["a", "https://b"].contains(context.host)"#, r#"["a", "b_1"].contains(context.host)"#),
            (r#"context.host like "*.Shop.test""#, r#"context.host like "*:*""#),
            (r#"context.path like "admin/*""#, r#"context.path like "*admin/*""#),
            (r#"context.path == "/a?debug=1""#, r#"context.path == "/Admin""#),
            (r#"context.scheme == "HTTP""#, r#"context.scheme == "http""#),
            (r#"context.key_id == "laptop""#, r#"context.key_id == "aaaaaaaaaaaaaaaa" || context.key_id != """#),
            (r#"context.scopes.containsAny(["a b"])"#, r#"context.scopes.containsAny(["a", "B"])"#),
            ("context has hots", r#"context has claims.hots && context.claims.host == "A B""#),
        ] {
            let count = |effect, condition| {
                reads(&format!("{effect}(principal, action, resource) when {{ {condition} }};")).impossible.len()
            };
            assert_eq!(
                [count("forbid", never), count("forbid", possible), count("permit", never)],
                [1, 0, 0],
                "{never}"
            );
        }
    }
}
