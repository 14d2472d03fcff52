//! Finds the types and attributes in rules that no resource has. Such a rule matches nothing, so it always passes.

use super::{ComplianceRules, PolicyTextError, READING_STACK_BYTES};
use serde_json::Value;

/// The types of resources, each with its attributes.
type AuditedKinds<'k> = &'k [(&'k str, &'k [&'k str])];

impl ComplianceRules {
    /// One error for each rule that names something outside `kinds`.
    #[must_use]
    pub fn unknown_names(&self, kinds: AuditedKinds<'_>) -> Vec<PolicyTextError> {
        let error = |policy: &cedar_policy::Policy| {
            let (json, rule) = (policy.to_json().ok()?, self.rules.get(&policy.id().to_string())?);
            let message = format!("{}: {}", rule.id, unknown_in_rule(&json, kinds)?);
            Some(PolicyTextError { offset: None, message })
        };
        stacker::grow(READING_STACK_BYTES, || self.set.policies().filter_map(error).collect())
    }
}

fn unknown_in_rule(rule: &Value, kinds: AuditedKinds<'_>) -> Option<String> {
    if type_in(rule.get("principal")?).is_some_and(|kind| kind != "Audit") {
        return Some("a rule has no caller: write `principal` alone, and test `resource`".to_owned());
    }
    if names_other_action(rule) {
        return Some("a rule has no request: write `action` alone, and test `resource.methods`".to_owned());
    }
    let scope = type_in(rule.get("resource")?);
    scope.and_then(|kind| unknown_type(kind, kinds)).or_else(|| unknown_in(rule.get("conditions")?, scope, kinds))
}

/// Every audit has the action `keep`.
fn names_other_action(node: &Value) -> bool {
    let fields = node.as_object().into_iter().flat_map(|fields| fields.values());
    node.get("type").zip(node.get("id")).is_some_and(|(kind, id)| kind == "Action" && id != "keep")
        || fields.chain(node.as_array().into_iter().flatten()).any(names_other_action)
}

/// The type that a scope, an `is` or an entity names.
fn type_in(node: &Value) -> Option<&str> {
    ["/entity_type", "/entity/type", "/__entity/type"].iter().find_map(|path| node.pointer(path)?.as_str())
}

fn unknown_type(kind: &str, kinds: AuditedKinds<'_>) -> Option<String> {
    let known: Vec<&str> = kinds.iter().map(|(known, _)| *known).collect();
    (!known.contains(&kind)).then(|| format!("unknown type {kind}; expected one of: {}", known.join(", ")))
}

fn unknown_in(node: &Value, scope: Option<&str>, kinds: AuditedKinds<'_>) -> Option<String> {
    if let Some(kind) = type_in(node).filter(|kind| !["Audit", "Action"].contains(kind)) {
        return unknown_type(kind, kinds);
    }
    // Reading a missing attribute without `has` fails the audit by itself.
    if node.pointer("/has/left/Var").is_some_and(|left| left == "resource") {
        let tested = node.pointer("/has/attr/0").or_else(|| node.pointer("/has/attr"))?.as_str()?;
        let of_scope = kinds.iter().filter(|(kind, _)| scope.is_none_or(|scope| scope == *kind));
        let known: Vec<&str> = of_scope.flat_map(|(_, attributes)| *attributes).copied().collect();
        let message = || format!("unknown attribute {tested:?}; expected one of: {}", known.join(", "));
        return (!known.contains(&tested)).then(message);
    }
    let fields = node.as_object().into_iter().flat_map(|fields| fields.values());
    fields.chain(node.as_array().into_iter().flatten()).find_map(|part| unknown_in(part, scope, kinds))
}
