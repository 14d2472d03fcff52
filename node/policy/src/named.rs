//! The callers that a policy singles out, and whether it does so for or against them. It reads Cedar's syntax tree, so
//! the layout and the comments of the text do not matter. Roles and attributes describe groups, and are not listed.

use super::{Policy, READING_STACK_BYTES, RoutePolicies};
use cedar_policy::Effect;
use serde_json::Value;
use std::collections::BTreeSet;

/// The attributes that tell one caller from another, each with its variable.
const IDENTIFYING: [(&str, &str); 5] = [
    ("context", "claims"),
    ("context", "client"),
    ("context", "key_id"),
    ("principal", "issuer"),
    ("principal", "subject"),
];

/// A caller that a statement singles out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NamedCaller {
    /// `Consumer::"acme"`
    Consumer(String),
    /// `Subject::"corp/alice"`
    Subject(String),
    /// The callers that pass a test of a claim, an address or a key.
    Tested,
}

/// The callers that one statement singles out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatementCallers {
    /// Whether the statement is a `permit`.
    pub permits: bool,
    /// The statement in Cedar's JSON form.
    form: String,
    /// Whether a condition reads the route, so that it can decide differently on another one.
    pub reads_route: bool,
    /// The consumer of `principal == Consumer::"acme"` in its head. Such a statement applies to no other caller.
    pub only_consumer: Option<String>,
    /// Each mention, and whether it is in the caller's favour. One that could be either counts against it.
    pub mentions: Vec<(NamedCaller, bool)>,
}

impl Policy {
    /// The callers that each statement singles out.
    #[must_use]
    pub fn named_callers(&self) -> BTreeSet<StatementCallers> {
        let all = self.statements.iter().filter_map(|statement| StatementCallers::of(&statement.cedar));
        stacker::grow(READING_STACK_BYTES, || all.collect())
    }
}

impl RoutePolicies {
    /// The callers that each statement singles out.
    #[must_use]
    pub fn named_callers(&self) -> BTreeSet<StatementCallers> {
        stacker::grow(READING_STACK_BYTES, || self.statements().filter_map(StatementCallers::of).collect())
    }
}

impl StatementCallers {
    fn of(statement: &cedar_policy::Policy) -> Option<Self> {
        let (json, permits) = (statement.to_json().ok()?, statement.effect() == Effect::Permit);
        let head = |pointer: &str| json.get("principal")?.pointer(pointer)?.as_str();
        let is_for_one = (head("/op"), head("/entity/type")) == (Some("=="), Some("Consumer"));
        let only_consumer = head("/entity/id").filter(|_| is_for_one).map(str::to_owned);
        let (form, reads_route) = (json.to_string(), reads_route(&json));
        let mut found = Self { permits, form, reads_route, only_consumer, mentions: Vec::new() };
        found.add_entities(json.get("principal")?, permits);
        for condition in json.get("conditions")?.as_array()? {
            found.add_test(condition.get("body")?, Some(permits == (condition.get("kind")? == "when")));
        }
        Some(found)
    }

    /// `favours` says whether passing the test helps a caller, if that is certain.
    fn add_test(&mut self, test: &Value, favours: Option<bool>) {
        let Some((operator, operands)) = test.as_object().and_then(|fields| fields.iter().next()) else { return };
        let opposite = favours.map(|favours| !favours);
        let parts = operands.as_object().into_iter().flatten();
        match operator.as_str() {
            "&&" | "||" => parts.for_each(|(_, part)| self.add_test(part, favours)),
            "!" => parts.for_each(|(_, part)| self.add_test(part, opposite)),
            "if-then-else" => parts.for_each(|(name, part)| self.add_test(part, favours.filter(|_| name != "if"))),
            _ => {
                // In `(principal == Consumer::"a") == false`, the operator does not tell.
                let compares_tests = parts.clone().any(|(_, part)| part.get("Value").is_some_and(Value::is_boolean));
                let favours = !compares_tests && if operator == "!=" { opposite } else { favours } == Some(true);
                self.add_entities(operands, favours);
                if identifies(test) {
                    self.mentions.push((NamedCaller::Tested, favours));
                }
            }
        }
    }

    fn add_entities(&mut self, json: &Value, favours: bool) {
        let text = |name: &str| json.get(name).and_then(Value::as_str);
        match text("type").zip(text("id")) {
            Some(("Consumer", id)) => self.mentions.push((NamedCaller::Consumer(id.to_owned()), favours)),
            Some(("Subject", id)) => self.mentions.push((NamedCaller::Subject(id.to_owned()), favours)),
            _ => children(json).for_each(|child| self.add_entities(child, favours)),
        }
    }
}

fn identifies(json: &Value) -> bool {
    // `context has claims.banned` tests a claim without reading it.
    let text = |pointer| json.pointer(pointer).and_then(Value::as_str);
    let read = super::reach::attribute(json).or_else(|| text("/has/left/Var").zip(text("/has/attr/0")));
    read.is_some_and(|read| IDENTIFYING.contains(&read)) || children(json).any(identifies)
}

/// Whether a statement names a `Subject`, or reads an attribute that only subjects have.
pub(crate) fn singles_out_subjects(json: &Value) -> bool {
    (json.get("type").is_some_and(|name| name == "Subject") && json.get("id").is_some())
        || matches!(super::reach::attribute(json), Some(("principal", "issuer" | "subject")))
        || children(json).any(singles_out_subjects)
}

fn reads_route(json: &Value) -> bool {
    json.get("Var").is_some_and(|name| name == "resource") || children(json).any(reads_route)
}

fn children(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_object().into_iter().flat_map(|fields| fields.values()).chain(json.as_array().into_iter().flatten())
}
