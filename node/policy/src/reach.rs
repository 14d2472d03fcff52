//! Whether a `forbid` can match a request of a route, as far as the route's settings tell. It is used for warnings, so
//! every expression that it does not understand may be true or false.

use super::{ContextUse, context_use};
use machine::Name;
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};

/// What is known of all requests of a route.
#[derive(Debug)]
pub struct RouteOutline<'r> {
    /// The route's name.
    pub name: &'r Name,
    /// The route's attributes.
    pub attributes: &'r BTreeMap<Name, String>,
    /// Empty for any method.
    pub methods: Vec<&'r str>,
    /// Every path begins with one of these.
    pub path_prefixes: Vec<&'r str>,
    /// Whether requests have no caller.
    pub is_open: bool,
}

/// The actions, principals and conditions of a `forbid`. Its resource is the statement's `scope`.
#[derive(Clone, Debug)]
pub struct ForbidReach(Arc<ReachTest>);

#[derive(Debug)]
enum ReachTest {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    /// A test of the caller or its credential, which a request without a caller fails.
    Caller,
    Action(String),
    Route(String),
    /// The route has this attribute, with this value if there is one.
    Attribute(String, Option<String>),
    /// Only a path with this beginning can pass.
    PathPrefix(String),
    Unknown,
}

impl ForbidReach {
    /// Reads Cedar's JSON form of a statement.
    pub(crate) fn of(json: &Value) -> Self {
        let mut tests = Vec::new();
        if text(json, "/principal/op") != Some("All") {
            tests.push(ReachTest::Caller);
        }
        if text(json, "/action/op") != Some("All") {
            let entities = items(json.pointer("/action/entities")).chain(json.pointer("/action/entity"));
            let ids = entities.filter_map(|entity| text(entity, "/id"));
            tests.push(ReachTest::Any(ids.map(|id| ReachTest::Action(id.to_owned())).collect()));
        }
        for condition in items(json.get("conditions")) {
            let test = condition.get("body").map_or(ReachTest::Unknown, ReachTest::of);
            tests.push(if text(condition, "/kind") == Some("unless") { ReachTest::Not(Box::new(test)) } else { test });
        }
        Self(Arc::new(ReachTest::All(tests)))
    }

    /// False only if the statement matches no request of the route. Once `steps_left` is 0, it is always true.
    #[must_use]
    pub fn may_match(&self, route: &RouteOutline<'_>, steps_left: &mut usize) -> bool {
        self.0.holds(route, steps_left) != Some(false)
    }
}

impl ReachTest {
    fn of(json: &Value) -> Self {
        let Some((operator, operands)) = json.as_object().and_then(|fields| fields.iter().next()) else {
            return Self::Unknown;
        };
        let part = |name| operands.get(name).map_or(Self::Unknown, Self::of);
        let (left, right) =
            (operands.get("left").unwrap_or(&Value::Null), operands.get("right").unwrap_or(&Value::Null));
        let known = match operator.as_str() {
            "&&" => Some(Self::All(vec![part("left"), part("right")])),
            "||" => Some(Self::Any(vec![part("left"), part("right")])),
            "!" => Some(Self::Not(Box::new(part("arg")))),
            "if-then-else" => Some(Self::Unknown),
            "!=" => Some(Self::Not(Box::new(Self::equal(left, right).unwrap_or_else(|| Self::opaque(json))))),
            "in" if right.get("Set").is_some() => Self::one_of(left, right),
            "==" | "in" => Self::equal(left, right),
            "contains" => Self::one_of(right, left),
            "has" if text(left, "/Var") == Some("resource") => {
                text(operands, "/attr").map(|name| Self::Attribute(name.to_owned(), None))
            }
            "like" if attribute(left) == Some(("context", "path")) => {
                let literals = items(operands.get("pattern")).map_while(|one| text(one, "/Literal"));
                Some(Self::PathPrefix(literals.collect()))
            }
            _ => None,
        };
        known.unwrap_or_else(|| Self::opaque(json))
    }

    fn opaque(json: &Value) -> Self {
        if reads_principal(json) || context_use(json) == ContextUse::Credential { Self::Caller } else { Self::Unknown }
    }

    fn one_of(value: &Value, set: &Value) -> Option<Self> {
        let tests = set.get("Set")?.as_array()?.iter().map(|item| Self::equal(value, item));
        tests.collect::<Option<_>>().map(Self::Any)
    }

    fn equal(left: &Value, right: &Value) -> Option<Self> {
        let (read, literal) = if left.get("Value").is_some() { (right, left) } else { (left, right) };
        let owned = |pointer| text(literal, pointer).map(str::to_owned);
        match (text(read, "/Var"), attribute(read)) {
            (Some("resource"), _) => owned("/Value/__entity/id").map(Self::Route),
            (Some("action"), _) => owned("/Value/__entity/id").map(Self::Action),
            (_, Some(("resource", name))) => Some(Self::Attribute(name.to_owned(), Some(owned("/Value")?))),
            (_, Some(("context", "path"))) => owned("/Value").map(Self::PathPrefix),
            _ => None,
        }
    }

    /// `None` if it depends on the request.
    fn holds(&self, route: &RouteOutline<'_>, steps_left: &mut usize) -> Option<bool> {
        let steps = match self {
            Self::Action(_) => route.methods.len(),
            Self::PathPrefix(_) => route.path_prefixes.len(),
            _ => 0,
        };
        *steps_left = steps_left.saturating_sub(steps + 1);
        if *steps_left == 0 {
            return None;
        }
        let unless_possible = |is_possible: bool| (!is_possible).then_some(false);
        match self {
            Self::All(tests) | Self::Any(tests) => {
                let deciding = matches!(self, Self::Any(_));
                let mut result = Some(!deciding);
                for test in tests {
                    match test.holds(route, steps_left) {
                        Some(holds) if holds == deciding => return Some(deciding),
                        Some(_) => {}
                        None => result = None,
                    }
                }
                result
            }
            Self::Not(test) => test.holds(route, steps_left).map(|holds| !holds),
            Self::Caller => unless_possible(!route.is_open),
            Self::Action(action) => match route.methods.as_slice() {
                // An action with a hyphen is one that a mask asks about.
                [] => unless_possible(!action.contains('-')),
                [only] => Some(only == action),
                methods => unless_possible(methods.contains(&action.as_str())),
            },
            Self::Route(name) => Some(name == route.name.as_str()),
            Self::Attribute(name, wanted) => {
                let value = route.attributes.get(name.as_str());
                Some(value.is_some_and(|value| wanted.as_ref().is_none_or(|wanted| wanted == value)))
            }
            Self::PathPrefix(prefix) => unless_possible(
                route.path_prefixes.iter().any(|own| own.starts_with(prefix.as_str()) || prefix.starts_with(own)),
            ),
            Self::Unknown => None,
        }
    }
}

pub(crate) fn text<'j>(json: &'j Value, pointer: &str) -> Option<&'j str> {
    json.pointer(pointer)?.as_str()
}

pub(crate) fn items(json: Option<&Value>) -> impl Iterator<Item = &Value> {
    json.and_then(Value::as_array).into_iter().flatten()
}

/// The variable and the attribute of an expression such as `context.path`.
pub(crate) fn attribute(json: &Value) -> Option<(&str, &str)> {
    text(json, "/./left/Var").zip(text(json, "/./attr"))
}

fn reads_principal(json: &Value) -> bool {
    match json {
        Value::Object(fields) => {
            fields.get("Var").is_some_and(|name| name == "principal") || fields.values().any(reads_principal)
        }
        Value::Array(items) => items.iter().any(reads_principal),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;

    #[test]
    fn a_forbid_may_match_unless_the_route_rules_it_out() {
        let name = |text: &str| Name::new(text).unwrap();
        let (route, attributes) = (name("r"), BTreeMap::from([(name("area"), "shop".to_owned())]));
        let all = |conditions: &str| format!("forbid(principal, action, resource) {conditions};");
        let address = "context.client.isInRange(ip(\"192.0.2.0/24\"))";
        for (text, when_open, otherwise) in [
            (all(""), true, true),
            (all(&format!("when {{ {address} }}")), true, true),
            (all(&format!("unless {{ {address} }}")), true, true),
            (all(&format!("when {{ {address} || principal has banned }}")), true, true),
            (all(&format!("when {{ {address} }} unless {{ resource == Route::\"r\" }}")), false, false),
            (all("unless { resource in [Route::\"q\", Route::\"r\"] }"), false, false),
            (all("when { resource != Route::\"q\" }"), true, true),
            (all("when { resource has area && resource.area == \"admin\" }"), false, false),
            (all("when { resource has area && [\"a\", \"shop\"].contains(resource.area) }"), true, true),
            (all("when { resource has other }"), false, false),
            (all("when { principal has banned }"), false, true),
            (all("when { context.scopes.contains(\"a\") }"), false, true),
            (all("unless { principal in Role::\"a\" }"), true, true),
            (all("when { context.path like \"/admin/*\" }"), false, false),
            (all("when { context.path like \"/shop/admin/*\" }"), true, true),
            (all("when { context.path like \"*/admin\" }"), true, true),
            (all("unless { context.path == \"/shop/a\" }"), true, true),
            ("forbid(principal in Role::\"a\", action, resource);".to_owned(), false, true),
            ("forbid(principal, action == Action::\"DELETE\", resource);".to_owned(), false, false),
            ("forbid(principal, action in [Action::\"PUT\", Action::\"POST\"], resource);".to_owned(), true, true),
        ] {
            let reach = Policy::read(&name("p"), &text).unwrap().statements.remove(0).reach.unwrap();
            let outline = |is_open| RouteOutline {
                name: &route,
                attributes: &attributes,
                methods: vec!["GET", "POST"],
                path_prefixes: vec!["/shop/"],
                is_open,
            };
            let found = [true, false].map(|is_open| reach.may_match(&outline(is_open), &mut 100));
            assert_eq!(found, [when_open, otherwise], "{text}");
            assert!(reach.may_match(&outline(true), &mut 0), "{text}");
        }
    }
}
