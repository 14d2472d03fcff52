//! Whether a `forbid` binds a route that needs no `permit`: one that is open, or has `policies: off`.
//!
//! INVARIANT: a statement is ruled out only if it can match no request of the route, in any reading of its path. So every
//! expression that is not understood may be true or false (`a_forbid_binds_unless_the_route_rules_it_out`).

use super::denied_paths;
use machine::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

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
    /// Whether the route is exempt from the `forbid`s that read the caller, but neither its name nor one of its attributes.
    pub is_open: bool,
}

/// The actions, principals and conditions of a `forbid`. Its resource is the statement's `scope`.
#[derive(Debug)]
pub struct ForbidReach {
    test: ReachTest,
    /// The routes that its scope and its conditions name.
    named: BTreeSet<String>,
    /// Whether it reads the principal or its credential.
    pub(crate) reads_caller: bool,
}

#[derive(Debug)]
enum ReachTest {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Action(String),
    Route(String),
    /// The route has this attribute, with this value if there is one.
    Attribute(String, Option<String>),
    /// Only a path with this beginning can pass.
    PathPrefix(String),
    /// Only this host can pass, where a `*` stands for any text. It never exempts a route.
    Host(String),
    Unknown,
}

impl ForbidReach {
    /// Reads Cedar's JSON form of a statement.
    pub(crate) fn of(json: &Value, named: BTreeSet<String>) -> Self {
        let mut tests = Vec::new();
        if text(json, "/action/op") != Some("All") {
            let entities = items(json.pointer("/action/entities")).chain(json.pointer("/action/entity"));
            let ids = entities.filter_map(|entity| text(entity, "/id"));
            tests.push(ReachTest::Any(ids.map(|id| ReachTest::Action(id.to_owned())).collect()));
        }
        for condition in items(json.get("conditions")) {
            let test = condition.get("body").map_or(ReachTest::Unknown, ReachTest::of);
            tests.push(if text(condition, "/kind") == Some("unless") { ReachTest::Not(Box::new(test)) } else { test });
        }
        let reads_caller =
            text(json, "/principal/op") != Some("All") || items(json.get("conditions")).any(reads_caller);
        Self { test: ReachTest::All(tests), named, reads_caller }
    }

    /// Whether the statement binds a route in its scope. Once `steps_left` is 0, it is assumed to match some request.
    #[must_use]
    pub fn binds(&self, route: &RouteOutline<'_>, steps_left: &mut usize) -> bool {
        let selects = || self.named.contains(route.name.as_str()) || self.test.reads_attribute_of(route);
        (!route.is_open || !self.reads_caller || selects()) && self.test.holds(route, steps_left) != Some(false)
    }

    /// Whether the route's name and attributes alone do not rule the statement out. `if_missing` is the result of comparing
    /// an attribute that the route lacks.
    pub(crate) fn selects(&self, route: &str, attributes: &BTreeMap<Name, String>, if_missing: Option<bool>) -> bool {
        self.test.holds_for(route, attributes, if_missing) != Some(false)
    }

    /// The hosts to which the statement is confined, if that is known.
    pub(crate) fn hosts(&self) -> Option<Vec<&str>> {
        self.test.hosts()
    }

    /// Whether [`Self::binds`] reads more of a route than whether it is open.
    pub(crate) fn reads_route(&self) -> bool {
        !self.named.is_empty() || self.test.reads_route()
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
            "!=" => Self::equal(left, right).map(|test| Self::Not(Box::new(test))),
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
            "like" if attribute(left) == Some(("context", "host")) => {
                operands.get("pattern").map(|pattern| Self::Host(denied_paths::pieces(pattern).join("*")))
            }
            _ => None,
        };
        known.unwrap_or(Self::Unknown)
    }

    fn reads_route(&self) -> bool {
        match self {
            Self::All(tests) | Self::Any(tests) => tests.iter().any(Self::reads_route),
            Self::Not(test) => test.reads_route(),
            Self::Action(_) | Self::Route(_) | Self::Attribute(..) | Self::PathPrefix(_) => true,
            Self::Host(_) | Self::Unknown => false,
        }
    }

    fn hosts(&self) -> Option<Vec<&str>> {
        match self {
            Self::All(tests) => tests.iter().find_map(Self::hosts),
            Self::Any(tests) => tests.iter().map(Self::hosts).collect::<Option<Vec<_>>>().map(|all| all.concat()),
            Self::Host(host) => Some(vec![host.as_str()]),
            _ => None,
        }
    }

    fn reads_attribute_of(&self, route: &RouteOutline<'_>) -> bool {
        match self {
            Self::All(tests) | Self::Any(tests) => tests.iter().any(|test| test.reads_attribute_of(route)),
            Self::Not(test) => test.reads_attribute_of(route),
            Self::Attribute(name, _) => route.attributes.contains_key(name.as_str()),
            Self::Action(_) | Self::Route(_) | Self::PathPrefix(_) | Self::Host(_) | Self::Unknown => false,
        }
    }

    fn one_of(value: &Value, set: &Value) -> Option<Self> {
        let tests = set.get("Set")?.as_array()?.iter().map(|item| Self::equal(value, item));
        tests.collect::<Option<_>>().map(Self::Any)
    }

    fn equal(left: &Value, right: &Value) -> Option<Self> {
        let (read, literal) = if left.get("Value").is_some() { (right, left) } else { (left, right) };
        let owned = |pointer| text(literal, pointer).map(str::to_owned);
        let id = |kind| owned("/Value/__entity/id").filter(|_| text(literal, "/Value/__entity/type") == Some(kind));
        match (text(read, "/Var"), attribute(read)) {
            (Some("resource"), _) => id("Route").map(Self::Route),
            (Some("action"), _) => id("Action").map(Self::Action),
            (_, Some(("resource", name))) => Some(Self::Attribute(name.to_owned(), Some(owned("/Value")?))),
            (_, Some(("context", "path"))) => owned("/Value").map(Self::PathPrefix),
            (_, Some(("context", "host"))) => owned("/Value").map(Self::Host),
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
            Self::All(tests) | Self::Any(tests) => self.joined(tests.iter().map(|test| test.holds(route, steps_left))),
            Self::Not(test) => test.holds(route, steps_left).map(|holds| !holds),
            // A `POST` can name another method in its body.
            Self::Action(action) => unless_possible(
                route.methods.is_empty() || route.methods.iter().any(|own| own == action || *own == "POST"),
            ),
            // Reading a missing attribute fails, which denies.
            Self::Route(_) | Self::Attribute(..) => self.holds_for(route.name.as_str(), route.attributes, None),
            Self::PathPrefix(prefix) => unless_possible(route.path_prefixes.iter().any(|own| may_overlap(own, prefix))),
            Self::Host(_) | Self::Unknown => None,
        }
    }

    /// `None` if it depends on more than the route's name and attributes.
    fn holds_for(&self, route: &str, attributes: &BTreeMap<Name, String>, if_missing: Option<bool>) -> Option<bool> {
        let of_part = |test: &Self| test.holds_for(route, attributes, if_missing);
        match self {
            Self::All(tests) | Self::Any(tests) => self.joined(tests.iter().map(of_part)),
            Self::Not(test) => of_part(test).map(|holds| !holds),
            Self::Route(name) => Some(name == route),
            Self::Attribute(name, None) => Some(attributes.contains_key(name.as_str())),
            Self::Attribute(name, Some(wanted)) => {
                attributes.get(name.as_str()).map(|value| value == wanted).or(if_missing)
            }
            Self::Action(_) | Self::PathPrefix(_) | Self::Host(_) | Self::Unknown => None,
        }
    }

    /// The result of `All` or `Any`, from those of its parts.
    fn joined(&self, parts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
        let deciding = matches!(self, Self::Any(_));
        let mut result = Some(!deciding);
        for part in parts {
            match part {
                Some(holds) if holds == deciding => return Some(deciding),
                Some(_) => {}
                None => result = None,
            }
        }
        result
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

/// Whether one path can be read as having both beginnings. Other readings ignore letter case, and decode or drop
/// punctuation, so only the plain characters before it are compared.
fn may_overlap(one: &str, other: &str) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/-_".contains(byte);
    let mut pairs = one.bytes().take_while(is_plain).zip(other.bytes().take_while(is_plain));
    pairs.all(|(one, other)| one.eq_ignore_ascii_case(&other))
}

fn reads_caller(json: &Value) -> bool {
    let read = attribute(json).or_else(|| text(json, "/has/left/Var").zip(text(json, "/has/attr")));
    match json {
        _ if matches!(read, Some(("context", "client" | "host" | "params" | "path" | "scheme"))) => false,
        Value::Object(fields) => {
            matches!(text(json, "/Var"), Some("principal" | "context")) || fields.values().any(reads_caller)
        }
        Value::Array(items) => items.iter().any(reads_caller),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;

    #[test]
    fn a_forbid_binds_unless_the_route_rules_it_out() {
        let name = |text: &str| Name::new(text).unwrap();
        let (route, attributes) = (name("r"), BTreeMap::from([(name("area"), "shop".to_owned())]));
        let all = |conditions: &str| format!("forbid(principal, action, resource) {conditions};");
        let address = "context.client.isInRange(ip(\"192.0.2.0/24\"))";
        for (text, when_open, otherwise) in [
            (all(""), true, true),
            (all(&format!("when {{ {address} }}")), true, true),
            (all(&format!("unless {{ {address} }}")), true, true),
            (all(&format!("when {{ {address} || principal has banned }}")), false, true),
            (all(&format!("when {{ {address} }} unless {{ resource == Route::\"r\" }}")), false, false),
            (all("unless { resource in [Route::\"q\", Route::\"r\"] }"), false, false),
            (all("when { resource != Route::\"q\" }"), true, true),
            (all("when { resource has area && resource.area == \"admin\" }"), false, false),
            (all("when { resource has area && [\"a\", \"shop\"].contains(resource.area) }"), true, true),
            (all("when { resource has other }"), false, false),
            (all("when { principal has banned }"), false, true),
            (all("when { context.scopes.contains(\"a\") }"), false, true),
            (all("unless { principal in Role::\"a\" }"), false, true),
            (all("when { resource == Route::\"r\" } unless { principal in Role::\"a\" }"), true, true),
            (
                all("when { resource has area && resource.area == \"shop\" } unless { principal in Role::\"a\" }"),
                true,
                true,
            ),
            (
                all("when { resource has area && resource.area == \"a\" } unless { principal in Role::\"a\" }"),
                false,
                false,
            ),
            (all("unless { resource has other || principal in Role::\"a\" }"), false, true),
            (all("when { context.key_id == \"a\" }"), false, true),
            (all("when { context has host }"), true, true),
            (all("when { resource.other == \"a\" }"), true, true),
            (all("unless { resource == Role::\"r\" }"), true, true),
            (all("when { context.path like \"/Shop/a*\" }"), true, true),
            (all("when { context.path like \"/admin/*\" }"), false, false),
            (all("when { context.path like \"/shop/admin/*\" }"), true, true),
            (all("when { context.path like \"*/admin\" }"), true, true),
            (all("unless { context.path == \"/shop/a\" }"), true, true),
            ("forbid(principal in Role::\"a\", action, resource);".to_owned(), false, true),
            ("forbid(principal, action == Action::\"DELETE\", resource);".to_owned(), false, false),
            ("forbid(principal is Anonymous, action, resource == Route::\"r\");".to_owned(), true, true),
            ("forbid(principal, action in [Action::\"PUT\", Action::\"PATCH\"], resource);".to_owned(), true, true),
        ] {
            let reach = Policy::read(&name("p"), &text).unwrap().statements.remove(0).reach.unwrap();
            let outline = |is_open| RouteOutline {
                name: &route,
                attributes: &attributes,
                methods: vec!["GET", "PUT"],
                path_prefixes: vec!["/shop/"],
                is_open,
            };
            let found = [true, false].map(|is_open| reach.binds(&outline(is_open), &mut 100));
            assert_eq!(found, [when_open, otherwise], "{text}");
            assert!(reach.binds(&outline(false), &mut 0), "{text}");
        }
    }
}
