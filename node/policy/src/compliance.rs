//! Compliance rules for a configuration, written in Cedar. Each `forbid` describes a violation in terms of a resource
//! and its attributes. The `resources` crate defines those attributes.

mod names;

use super::{PolicyTextError, READING_STACK_BYTES, STACK_BYTES, evaluate::expression, fault, gather, nesting};
use cedar_policy::{
    Authorizer, Context, Effect, Entities, Entity, EntityId, EntityTypeName, EntityUid, PolicySet, Request,
    ffi::DetailedError,
};
use serde_json::{Map, Value};
use std::{
    collections::{HashMap, HashSet},
    str::FromStr,
};

/// Maximum rules in one audit. People could not review more.
const RULES_MAX: usize = 1_000;
/// Maximum [`nesting::copied_bytes`]. Each rule is evaluated for each resource.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// A parsed set of rules.
#[derive(Debug)]
pub struct ComplianceRules {
    set: PolicySet,
    /// Keyed by Cedar's policy id.
    rules: HashMap<String, ComplianceRule>,
}

/// One rule, as its annotations describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComplianceRule {
    /// `@id`.
    pub id: String,
    /// `@message`: what is wrong, and what to do.
    pub message: String,
    /// Whether a violation fails the audit. True unless the rule has `@severity("warning")`.
    pub is_error: bool,
}

/// A resource of the configuration, with the attributes that rules can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditedResource {
    /// The entity type in rules, such as `Route`.
    pub kind: &'static str,
    /// The resource's name.
    pub name: String,
    /// Attributes such as `resource.open`.
    pub attributes: Map<String, Value>,
}

/// The result of evaluating the rules for one resource.
#[derive(Debug, Default)]
pub struct ComplianceResult<'r> {
    /// The violated rules, sorted by id.
    pub broken: Vec<&'r ComplianceRule>,
    /// Rules that could not be evaluated, and why. The usual cause is a missing attribute.
    pub errors: Vec<String>,
}

impl ComplianceRules {
    /// Parses rules.
    ///
    /// # Errors
    /// The errors in the text, with their offsets where known.
    pub fn read(text: &str) -> Result<Self, Vec<PolicyTextError>> {
        if let Some(offset) = nesting::too_deep(text) {
            let message = "expressions are nested too deeply: split the rule".to_owned();
            return Err(vec![PolicyTextError { offset: Some(offset), message }]);
        }
        if nesting::copied_bytes(text) > COPIED_BYTES_MAX {
            return Err(fault(
                "each `is` in the left operand of another doubles the work: test them one after another",
            ));
        }
        stacker::grow(READING_STACK_BYTES, || Self::parse(text))
    }

    fn parse(text: &str) -> Result<Self, Vec<PolicyTextError>> {
        let set = PolicySet::from_str(text).map_err(|errors| {
            let mut faults = Vec::new();
            gather(&DetailedError::from(&errors), &mut faults);
            faults
        })?;
        if set.is_empty() || set.num_of_policies() > RULES_MAX || set.templates().next().is_some() {
            return Err(fault(&format!("there must be 1 to {RULES_MAX} rules, and no templates")));
        }
        let mut rules = HashMap::new();
        for policy in set.policies() {
            let id = policy.annotation("id").unwrap_or_else(|| policy.id().as_ref()).to_owned();
            if policy.effect() != Effect::Forbid {
                return Err(fault(&format!("{id} is a permit: write forbid, because a rule describes a violation")));
            }
            let is_error = match policy.annotation("severity") {
                None | Some("error") => true,
                Some("warning") => false,
                Some(other) => {
                    return Err(fault(&format!("{id}: the severity must be error or warning, not {other:?}")));
                }
            };
            let message = policy.annotation("message").unwrap_or_default().to_owned();
            rules.insert(policy.id().to_string(), ComplianceRule { id, message, is_error });
        }
        Ok(Self { set, rules })
    }

    /// The number of rules.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rules.len()
    }

    /// Whether there are no rules. [`ComplianceRules::read`] rejects an empty set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Evaluates the rules and returns one result per resource, in order. Stops early when `is_over` returns true.
    pub fn judge<'r>(&'r self, resources: &[AuditedResource], is_over: impl Fn() -> bool) -> Vec<ComplianceResult<'r>> {
        // If Cedar runs out of stack it skips the rule.
        stacker::grow(STACK_BYTES, || {
            resources.iter().take_while(|_| !is_over()).map(|resource| self.judge_one(resource)).collect()
        })
    }

    fn judge_one(&self, resource: &AuditedResource) -> ComplianceResult<'_> {
        let failed = |message: String| ComplianceResult { broken: Vec::new(), errors: vec![message] };
        let Some((entities, request)) = question(resource) else {
            return failed("its attributes cannot be represented in Cedar".to_owned());
        };
        let response = Authorizer::new().is_authorized(&request, &self.set, &entities);
        let diagnostics = response.diagnostics();
        let mut broken: Vec<&ComplianceRule> =
            diagnostics.reason().filter_map(|id| self.rules.get(&id.to_string())).collect();
        broken.sort_by(|one, other| one.id.cmp(&other.id));
        ComplianceResult { broken, errors: diagnostics.errors().map(ToString::to_string).collect() }
    }
}

/// Builds the Cedar request: principal `Audit::"configuration"`, action `Action::"keep"`, and the resource.
fn question(resource: &AuditedResource) -> Option<(Entities, Request)> {
    let uid = |kind: &str, id: &str| {
        Some(EntityUid::from_type_name_and_id(EntityTypeName::from_str(kind).ok()?, EntityId::new(id)))
    };
    let id = uid(resource.kind, &resource.name)?;
    let attributes = resource.attributes.iter();
    let attributes = attributes.filter_map(|(name, value)| Some((name.clone(), expression(value)?))).collect();
    let entity = Entity::new(id.clone(), attributes, HashSet::new()).ok()?;
    let entities = Entities::from_entities([entity], None).ok()?;
    let (principal, action) = (uid("Audit", "configuration")?, uid("Action", "keep")?);
    Some((entities, Request::new(principal, action, id, Context::empty(), None).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn route(attributes: &Value) -> AuditedResource {
        AuditedResource { kind: "Route", name: "r".to_owned(), attributes: attributes.as_object().unwrap().clone() }
    }

    #[test]
    fn each_broken_rule_is_named() {
        let rules = ComplianceRules::read(
            r#"
@id("open") @message("identify callers") forbid(principal, action, resource is Route) when { resource.open };
@id("few") @severity("warning") forbid(principal, action, resource is Route) when { resource.limits.isEmpty() };
@id("other") forbid(principal, action, resource is Upstream);
"#,
        )
        .unwrap();
        let resources =
            [json!({"open": true, "limits": []}), json!({"open": false, "limits": ["a"]}), json!({"open": true})];
        let resources: Vec<AuditedResource> = resources.iter().map(route).collect();
        let verdicts = rules.judge(&resources, || false);
        let broken = |place: usize| verdicts[place].broken.iter().map(|rule| rule.id.as_str()).collect::<Vec<_>>();
        assert_eq!((broken(0), broken(1), broken(2)), (vec!["few", "open"], vec![], vec!["open"]));
        assert!(verdicts[0].broken[1].is_error && !verdicts[0].broken[0].is_error);
        assert_eq!([0, 1, 2].map(|place: usize| verdicts[place].errors.len()), [0, 0, 1], "an attribute is missing");
        assert!(rules.judge(&resources, || true).is_empty());
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (text, message) in [
            ("", "there must be"),
            ("permit(principal, action, resource);", "write forbid"),
            ("@severity(\"fatal\") forbid(principal, action, resource);", "error or warning"),
            ("forbid(principal, action, resource", "unexpected"),
            (&*format!("{}resource{}", "(".repeat(30), " is Route in resource)".repeat(30)), "doubles the work"),
        ] {
            let errors = ComplianceRules::read(text).unwrap_err();
            assert!(errors.iter().any(|error| error.message.contains(message)), "{text}: {errors:?}");
        }
    }
}
