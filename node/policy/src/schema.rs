//! The schema for policies: the attributes of callers, routes and requests. A policy is checked against it when it is
//! applied, never when stored policies are loaded, because a stricter schema in a later release must not make routes
//! unavailable.
//!
//! Cedar's strict validator does the work. Two kinds of errors are filtered from its result:
//!
//! - *Token claims are open-ended*, but a Cedar record is not. A policy's schema therefore contains the claims that the
//!   policy itself reads. Errors in expressions that contain `context.claims` are ignored, because a claim can have any
//!   type.
//! - *Attributes are optional.* Reading one without testing `has` first is accepted: if it is missing, the statement
//!   fails. For a `forbid` this is a warning, because it then denies the request.

use super::{ANONYMOUS, Policy, PolicyReference, PolicyTextError, READING_STACK_BYTES, nearest::nearest};
use cedar_policy::{Effect, PolicySet, Schema, ValidationError, ValidationMode, Validator, ffi::DetailedError};
use serde_json::{Map, Value, json};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

/// The attributes of a request's `context`.
pub const CONTEXT_ATTRIBUTES: [&str; 8] = ["claims", "client", "host", "key_id", "params", "path", "scheme", "scopes"];

/// The known entity types.
pub const ENTITY_TYPES: [&str; 6] = ["Action", ANONYMOUS, "Consumer", "Role", "Route", "Subject"];

/// Attributes of a token subject that is not a consumer.
const SUBJECT: [&str; 2] = ["issuer", "subject"];

/// Candidates for correcting a misspelt method, in addition to the methods that routes list.
const METHODS: [&str; 7] = ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];

/// Stands for every method that a policy does not name.
const OTHER_METHOD: &str = "*";

/// Maximum actions of a policy that is checked. Cedar checks every statement once for each action.
const ACTIONS_MAX: usize = 64;

/// Maximum known names that one checker compares with unknown ones. Later errors get no suggestion.
const COMPARISONS_MAX: usize = 500_000;

/// The attributes and methods that the resources of a cluster define.
#[derive(Clone, Debug, Default)]
pub struct Vocabulary {
    /// The attributes of all consumers. `None` if there is no consumer yet: then any name is accepted.
    pub consumer_attributes: Option<BTreeSet<String>>,
    /// The attributes of all routes. `None` if there is no route yet.
    pub route_attributes: Option<BTreeSet<String>>,
    /// Methods that routes list.
    pub methods: BTreeSet<String>,
}

/// The result of checking a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaReport {
    /// Definite mistakes.
    pub errors: Vec<PolicyTextError>,
    /// Possible mistakes. The policy is still accepted.
    pub warnings: Vec<PolicyTextError>,
}

/// Checks policies against the schema of one cluster.
#[derive(Debug)]
pub struct PolicyChecker {
    vocabulary: Vocabulary,
    /// The most recently built schema, with its key. Most policies read the same attributes, and building a schema costs more than
    /// the check.
    last: Option<(Value, Validator)>,
    comparisons: ComparisonBudget,
}

/// What is left of [`COMPARISONS_MAX`].
#[derive(Debug)]
struct ComparisonBudget(Cell<usize>);

impl ComparisonBudget {
    /// These names, or none if too few comparisons are left.
    fn take<'n>(&self, names: &'n BTreeSet<String>) -> impl Iterator<Item = &'n str> + use<'n> {
        let left = self.0.get().checked_sub(names.len()).inspect(|left| self.0.set(*left));
        left.map(|_| names).into_iter().flatten().map(String::as_str)
    }
}

/// A tree of the attributes that a policy reads.
#[derive(Debug, Default)]
struct Reads(BTreeMap<String, Self>);

impl PolicyChecker {
    /// Creates a checker for a cluster with this vocabulary.
    #[must_use]
    pub const fn new(vocabulary: Vocabulary) -> Self {
        Self { vocabulary, last: None, comparisons: ComparisonBudget(Cell::new(COMPARISONS_MAX)) }
    }

    /// Checks a policy. `text` is its source.
    pub fn check(&mut self, policy: &Policy, text: &str) -> SchemaReport {
        stacker::grow(READING_STACK_BYTES, || self.validate(policy, text))
    }

    fn validate(&mut self, policy: &Policy, text: &str) -> SchemaReport {
        let mut report = SchemaReport::default();
        let references = policy.references();
        if references.iter().any(|reference| matches!(reference, PolicyReference::Unknown(_))) {
            // The unknown type already gets the policy rejected, whatever else it contains.
            return report;
        }
        if references.iter().filter(|reference| matches!(reference, PolicyReference::Action(_))).count() > ACTIONS_MAX {
            let message = format!("names more than {ACTIONS_MAX} actions, so it is not checked for mistakes: split it");
            report.warnings.push(PolicyTextError { offset: None, message });
            return report;
        }
        let mut methods = vec![OTHER_METHOD];
        for reference in &references {
            let PolicyReference::Action(method) = reference else { continue };
            methods.push(method);
            if let Some(message) = self.vocabulary.misspelt_method(method, &self.comparisons) {
                report.errors.push(PolicyTextError { offset: text.find(&reference.literal()), message });
            }
        }
        // A third type of principal makes the check half as slow again.
        let principals = ["Consumer", "Subject", ANONYMOUS];
        let principals = principals.get(..2 + usize::from(text.contains(ANONYMOUS))).unwrap_or_default();
        if principals.contains(&ANONYMOUS) {
            report.warnings.extend(anonymous_outside_scope(policy));
        }
        let cedar = policy.statements.iter().map(|statement| statement.cedar.clone());
        // Neither step should fail: ids are unique in a document, and the schema consists only of names. If one did,
        // the policy would still be evaluated as written.
        let Ok(set) = PolicySet::from_policies(cedar) else { return report };
        let (reads, words) = (Reads::of(policy), self.vocabulary.is_large().then(|| words_of(policy)));
        // The key omits the attributes that every schema of this checker has.
        let key =
            self.vocabulary.schema(&reads, (principals, &methods), Some(words.as_ref().unwrap_or(&BTreeSet::new())));
        if self.last.as_ref().is_none_or(|(known, _)| *known != key) {
            let schema = self.vocabulary.schema(&reads, (principals, &methods), words.as_ref());
            let Ok(built) = Schema::from_json_value(schema) else { return report };
            self.last = Some((key, Validator::new(built)));
        }
        let Some((_, validator)) = &self.last else { return report };
        let result = validator.validate(&set, ValidationMode::Strict);
        for error in result.validation_errors() {
            let forbids = set.policy(error.policy_id()).is_some_and(|policy| policy.effect() == Effect::Forbid);
            let found = SchemaFault::new(&DetailedError::from(error), policy.start, text);
            match self.judge(error, &found) {
                FaultSeverity::Wrong(message) => report.errors.push(found.saying(message)),
                FaultSeverity::MayBeMissing if forbids => {
                    let message = format!(
                        "{} may be missing, and then this forbid denies the request: check for it first with `has`",
                        found.code
                    );
                    report.warnings.push(found.saying(message));
                }
                FaultSeverity::MayBeMissing | FaultSeverity::Fine => {}
            }
        }
        // Skip warnings if there are errors: that a misspelt condition never holds adds nothing.
        let is_sound = report.errors.is_empty();
        for warning in result.validation_warnings().filter(|_| is_sound) {
            let found = SchemaFault::new(&DetailedError::from(warning), policy.start, text);
            let message = if found.message.starts_with("policy is impossible") {
                "currently applies to no request: it tests with `has` for an attribute that does not exist, or its \
                 conditions exclude each other"
                    .to_owned()
            } else {
                found.message.clone()
            };
            report.warnings.push(found.saying(message));
        }
        for list in [&mut report.errors, &mut report.warnings] {
            list.sort_by(|one, other| (one.offset, &one.message).cmp(&(other.offset, &other.message)));
            // Each position is checked twice, once for consumers and once for subjects.
            list.dedup();
        }
        report
    }

    fn judge(&self, error: &ValidationError, found: &SchemaFault) -> FaultSeverity {
        match error {
            // Both evaluate correctly: `ip(principal.network)`, `[].contains(…)`.
            ValidationError::NonLitExtConstructor(_) | ValidationError::EmptySetForbidden(_) => FaultSeverity::Fine,
            // Methods are checked above. A route without a method list accepts any.
            ValidationError::UnrecognizedActionId(_) => FaultSeverity::Fine,
            ValidationError::UnsafeOptionalAttributeAccess(_) => FaultSeverity::MayBeMissing,
            // The error's span extends past the attribute, so only its start is examined.
            ValidationError::UnsafeAttributeAccess(_)
                if !matches!(first_attribute(&found.code), ("context", "claims")) =>
            {
                FaultSeverity::Wrong(self.vocabulary.no_attribute(&found.code, &self.comparisons))
            }
            _ if found.reads_claims() => FaultSeverity::Fine,
            // `[Consumer::"a", Subject::"corp/b"].contains(principal)` mixes entity types, which the validator rejects,
            // but it works as intended.
            ValidationError::IncompatibleTypes(_) if found.message.contains(ENTITY_TYPES_DIFFER) => FaultSeverity::Fine,
            ValidationError::UnrecognizedEntityType(_) => {
                let named = found.message.split('`').nth(1).unwrap_or_default();
                FaultSeverity::Wrong(format!("unknown type {named}{}", instead(named, ENTITY_TYPES)))
            }
            _ => FaultSeverity::Wrong(found.message.clone()),
        }
    }
}

/// Warns about a `permit` that tests for an anonymous caller only in its conditions.
fn anonymous_outside_scope(policy: &Policy) -> Option<PolicyTextError> {
    let tests_type = |json: Value| json.to_string().contains(&format!(r#""entity_type":"{ANONYMOUS}""#));
    let mut permits = policy.statements.iter().filter(|statement| statement.permits() && !statement.names_anonymous());
    permits.find(|statement| statement.cedar.to_json().is_ok_and(tests_type))?;
    let message = "a `permit` admits anonymous callers only if its scope is `principal is Anonymous`: a condition \
                   does not";
    Some(PolicyTextError { offset: None, message: message.to_owned() })
}

/// The validator's message for mixed entity types. There is no other way to detect this error.
const ENTITY_TYPES_DIFFER: &str = "Different entity types are never compatible";

/// How a validator error is treated.
enum FaultSeverity {
    Wrong(String),
    MayBeMissing,
    Fine,
}

/// A validator error and the expression that it refers to.
struct SchemaFault {
    offset: Option<usize>,
    code: String,
    message: String,
}

impl SchemaFault {
    fn new(error: &DetailedError, start: usize, text: &str) -> Self {
        let place = error.source_locations.first().map(|label| (label.loc.start, label.loc.end));
        // The source can hold several documents.
        let range = place.and_then(|(from, to)| Some((from.checked_sub(start)?, to.checked_sub(start)?)));
        let code = range.and_then(|(from, to)| text.get(from..to)).unwrap_or_default().to_owned();
        let message = match &error.help {
            Some(help) => format!("{} ({})", without_name(&error.message), without_name(help)),
            None => without_name(&error.message).to_owned(),
        };
        Self { offset: range.map(|(from, _)| from), code, message }
    }

    fn reads_claims(&self) -> bool {
        let code: String = self.code.split_whitespace().collect();
        code.contains("context.claims") || code.contains("context[\"claims\"]")
    }

    fn saying(&self, message: String) -> PolicyTextError {
        PolicyTextError { offset: self.offset, message }
    }
}

/// Every name and string of a policy, among them all attributes that it can read.
fn words_of(policy: &Policy) -> BTreeSet<String> {
    let forms = policy.statements.iter().filter_map(|statement| statement.cedar.to_json().ok());
    forms.flat_map(|json| Vec::from_iter(json.to_string().split('"').map(str::to_owned))).collect()
}

impl Vocabulary {
    /// Whether a schema with all attributes costs too much to build for each policy.
    fn is_large(&self) -> bool {
        // Cedar also compares each unknown name with all names in the schema, letter by letter.
        const NAMES_BYTES_MAX: usize = 1_024;
        let is_long = |known: &BTreeSet<String>| {
            known.len() > NAMES_BYTES_MAX || known.iter().map(String::len).sum::<usize>() > NAMES_BYTES_MAX
        };
        self.consumer_attributes.iter().chain(&self.route_attributes).any(is_long)
    }

    /// Builds the schema, in Cedar's JSON form, for a policy that reads `reads` and names `methods`. It has all known
    /// attributes, or `only` these.
    fn schema(
        &self,
        reads: &Reads,
        (principals, methods): (&[&str], &[&str]),
        only: Option<&BTreeSet<String>>,
    ) -> Value {
        let text = || json!({"type": "String", "required": false});
        let attributes = |known: Option<&BTreeSet<String>>, variable: &str| -> Map<String, Value> {
            match known {
                Some(known) => only
                    .unwrap_or(known)
                    .iter()
                    .filter(|name| known.contains(*name))
                    .map(|name| (name.clone(), text()))
                    .collect(),
                None => reads
                    .below(&[variable])
                    .into_iter()
                    .flat_map(|read| read.0.keys())
                    .map(|name| (name.clone(), text()))
                    .collect(),
            }
        };
        // Policies rarely specify the caller's type, so all types get the attributes of any.
        let mut caller = attributes(self.consumer_attributes.as_ref(), "principal");
        caller.extend(SUBJECT.map(|name| (name.to_owned(), text())));
        let caller = json!({"memberOfTypes": ["Role"], "shape": {"type": "Record", "attributes": caller}});
        let route =
            json!({"shape": {"type": "Record", "attributes": attributes(self.route_attributes.as_ref(), "resource")}});
        let of_type = |name: &str| match name {
            "claims" => reads.below(&["context", "claims"]).map_or_else(|| Reads::default().record(), Reads::record),
            "client" => json!({"type": "Extension", "name": "ipaddr"}),
            // `resources` checks that the policy's routes have each parameter that it reads.
            "params" => {
                let names = reads.below(&["context", "params"]).into_iter().flat_map(|read| read.0.keys());
                let strings = Map::from_iter(names.map(|name| (name.clone(), json!({"type": "String"}))));
                json!({"type": "Record", "attributes": strings})
            }
            "scopes" => json!({"type": "Set", "element": {"type": "String"}}),
            _ => json!({"type": "String"}),
        };
        let context: Map<String, Value> =
            CONTEXT_ATTRIBUTES.iter().map(|name| ((*name).to_owned(), of_type(name))).collect();
        let action = json!({"appliesTo": {
            "principalTypes": principals,
            "resourceTypes": ["Route"],
            "context": {"type": "RequestContext"},
        }});
        let actions: Map<String, Value> = methods.iter().map(|method| ((*method).to_owned(), action.clone())).collect();
        let callers = principals.iter().map(|name| (*name, caller.clone()));
        let types = callers.chain([("Role", json!({})), ("Route", route)]);
        let types: Map<String, Value> = types.map(|(name, shape)| (name.to_owned(), shape)).collect();
        json!({"": {
            "commonTypes": {"RequestContext": {"type": "Record", "attributes": context}},
            "entityTypes": types,
            "actions": actions,
        }})
    }

    fn misspelt_method(&self, method: &str, comparisons: &ComparisonBudget) -> Option<String> {
        let is_known = self.methods.contains(method) || METHODS.contains(&method);
        // Methods with lower-case letters are rejected by another check.
        if is_known || method.bytes().any(|byte| byte.is_ascii_lowercase()) {
            return None;
        }
        let meant = nearest(method, comparisons.take(&self.methods).chain(METHODS))?;
        Some(format!("{method:?} is not a method: did you mean Action::{meant:?}?"))
    }

    /// The message for an unknown attribute, such as `principal.evn`.
    fn no_attribute(&self, code: &str, comparisons: &ComparisonBudget) -> String {
        let (owner, name) = first_attribute(code);
        let names = |known: &Option<BTreeSet<String>>| {
            known.iter().flat_map(|known| comparisons.take(known)).map(str::to_owned).collect::<BTreeSet<String>>()
        };
        let (whose, known) = match owner {
            "context" => ("no request has", CONTEXT_ATTRIBUTES.map(str::to_owned).into()),
            "resource" => ("no route has", names(&self.route_attributes)),
            "principal" if name == "roles" || name == "role" => {
                return "roles are not an attribute: write `principal in Role::\"…\"`".to_owned();
            }
            "principal" => {
                let mut known = names(&self.consumer_attributes);
                known.extend(SUBJECT.map(str::to_owned));
                ("no caller has", known)
            }
            _ => return format!("there is no {code}"),
        };
        let ask = if owner == "context" || nearest(name, known.iter().map(String::as_str)).is_some() {
            String::new()
        } else {
            format!("; if it will be added later, check for it first: `{owner} has {name} && …`")
        };
        format!("{whose} the attribute {name:?}{}{ask}", instead(name, known.iter().map(String::as_str)))
    }
}

/// The variable and attribute that an expression starts with. More may follow, as in `principal.tags.contains(…)`.
fn first_attribute(code: &str) -> (&str, &str) {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let word_of = |text: &'_ str| text.find(|letter| !is_word(letter)).unwrap_or(text.len());
    let (owner, rest) = code.split_at(word_of(code));
    let rest = rest.trim_start();
    let name = match (rest.strip_prefix("[\""), rest.strip_prefix('.')) {
        (Some(quoted), _) => quoted.split('"').next().unwrap_or_default(),
        (None, Some(rest)) => {
            let rest = rest.trim_start();
            rest.split_at(word_of(rest)).0
        }
        (None, None) => "",
    };
    (owner, name)
}

/// Strips the policy's name from a message, because the name is already printed before it.
fn without_name(message: &str) -> &str {
    let named = message.strip_prefix("for policy `").and_then(|rest| rest.split_once("`, "));
    named.map_or(message, |(_, message)| message)
}

/// A hint for an unknown name: the nearest known name, or a list of known names.
fn instead<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    /// Maximum names listed in a message.
    const NAMED_MAX: usize = 12;
    let known: Vec<&str> = known.into_iter().collect();
    if let Some(meant) = nearest(name, known.iter().copied()) {
        return format!(": did you mean {meant}?");
    }
    let more = if known.len() > NAMED_MAX { ", …" } else { "" };
    match known.as_slice() {
        [] => String::new(),
        [only] => format!(": there is {only}"),
        several => {
            format!(": there are {}{more}", several.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", "))
        }
    }
}

impl Reads {
    fn of(policy: &Policy) -> Self {
        let mut reads = Self::default();
        for json in policy.statements.iter().filter_map(|statement| statement.cedar.to_json().ok()) {
            reads.gather(&json);
        }
        reads
    }

    /// Walks the policy's JSON form.
    fn gather(&mut self, json: &Value) {
        match json {
            Value::Object(fields) => {
                if let Some(path) = path(json) {
                    let mut reads = &mut *self;
                    for name in path {
                        reads = reads.0.entry(name.to_owned()).or_default();
                    }
                }
                fields.values().for_each(|value| self.gather(value));
            }
            Value::Array(items) => items.iter().for_each(|item| self.gather(item)),
            _ => {}
        }
    }

    fn below(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |reads, name| reads.0.get(*name))
    }

    fn record(&self) -> Value {
        let attribute = |(name, reads): (&String, &Self)| {
            let mut kind = if reads.0.is_empty() { json!({"type": "String"}) } else { reads.record() };
            if let Value::Object(kind) = &mut kind {
                kind.insert("required".to_owned(), false.into());
            }
            (name.clone(), kind)
        };
        json!({"type": "Record", "attributes": self.0.iter().map(attribute).collect::<Map<_, _>>()})
    }
}

/// Splits an access such as `context.claims.tenant`, or a `has` test, into its names.
pub(crate) fn path(json: &Value) -> Option<Vec<&str>> {
    if let Some(variable) = json.get("Var") {
        return Some(vec![variable.as_str()?]);
    }
    let access = json.get(".").or_else(|| json.get("has"))?;
    let mut names = path(access.get("left")?)?;
    match access.get("attr")? {
        Value::Array(several) => names.extend(several.iter().filter_map(Value::as_str)),
        one => names.push(one.as_str()?),
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContextUse, Principal, PrincipalId, RequestAttributes, RoutePolicies};
    use machine::Name;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn vocabulary() -> Vocabulary {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        Vocabulary {
            consumer_attributes: Some(set(&["env", "plan", "network"])),
            route_attributes: Some(set(&["team", "tenant"])),
            methods: set(&["PURGE"]),
        }
    }

    /// The errors of a policy, then its warnings (marked `?`). Each starts with the policy text at its offset.
    fn judged(text: &str) -> Vec<String> {
        let policy = Policy::read(&name("p"), text).unwrap();
        let report = PolicyChecker::new(vocabulary()).check(&policy, text);
        let shown = |mark: &str, found: &PolicyTextError| {
            let place: String = text[found.offset.unwrap_or(text.len())..].chars().take(14).collect();
            format!("{mark}{place}: {}", found.message)
        };
        let warnings = report.warnings.iter().map(|found| shown("? ", found));
        report.errors.iter().map(|found| shown("", found)).chain(warnings).collect()
    }

    fn when(condition: &str) -> Vec<String> {
        judged(&format!("permit(principal, action, resource) when {{ {condition} }};"))
    }

    #[test]
    fn known_attributes_types_and_methods_are_accepted() {
        for condition in [
            "principal.env == \"prod\" && resource.team == principal.plan",
            "principal has env && principal.env like \"p*\"",
            "principal.issuer == \"corp\" && principal.subject != \"x\"",
            "principal is Subject && principal in Role::\"a\"",
            "principal == Consumer::\"a\" || principal == Subject::\"corp/a\"",
            "context.scopes.contains(\"a\") && context.scopes.containsAny([\"a\", \"b\"])",
            "context.client.isInRange(ip(\"10.0.0.0/8\")) || context.client.isLoopback()",
            "context.client.isInRange(ip(principal.network))",
            "context.host == \"a\" && context.path like \"/*\" && context.scheme == \"https\" && context.key_id != \"\"",
            "action == Action::\"PURGE\" || action in [Action::\"GET\", Action::\"PROPFIND\"]",
            "[\"trial\", \"free\"].contains(principal.plan)",
            "[Consumer::\"a\", Consumer::\"b\"].contains(principal)",
            "[Consumer::\"a\", Subject::\"corp/b\"].contains(principal) && principal in [Role::\"a\", Role::\"b\"]",
        ] {
            assert_eq!(when(condition), [""; 0], "{condition}");
        }
    }

    #[test]
    fn claims_are_open_ended() {
        for condition in [
            "context.claims has tenant && context.claims.tenant == resource.tenant",
            "context.claims.level > 3 && 3 < context.claims.level",
            "context.claims.groups.contains(\"a\") && context.claims.admin",
            "context.claims has realm_access.roles && context.claims.realm_access.roles.contains(\"a\")",
            "context.claims.realm_access has roles",
            "context.claims[\"https://example.com/x y\"] == 5",
            "ip(context.claims.address).isIpv4()",
            "context.claims == {}",
        ] {
            assert_eq!(when(condition), [""; 0], "{condition}");
            let with_fault = when(&format!("{condition} && principal.evn == \"a\""));
            assert_eq!(with_fault.len(), 1, "{condition}: {with_fault:?}");
        }
    }

    #[test]
    fn unknown_names_are_rejected_with_suggestions() {
        for (condition, expected) in [
            ("principal.evn == \"a\"", "principal.evn : no caller has the attribute \"evn\": did you mean env?"),
            ("resource[\"taem\"] == \"a\"", "resource[\"taem: no route has the attribute \"taem\": did you mean team?"),
            (
                "resource.colour == \"a\"",
                "resource.colou: no route has the attribute \"colour\": there are team, tenant; \
                 if it will be added later, check for it first: `resource has colour && …`",
            ),
            (
                "context.ip == ip(\"::1\")",
                "context.ip == : no request has the attribute \"ip\": there are claims, client, host, key_id, params, path, scheme, scopes",
            ),
            (
                "principal.roles.contains(\"a\")",
                "principal.role: roles are not an attribute: write `principal in Role::\"…\"`",
            ),
            (
                "[\"a\"].contains(principal.evn) && context.claims.a",
                "principal.evn): no caller has the attribute \"evn\": did you mean env?",
            ),
            ("principal is Consmuer", "Consmuer };: unknown type Consmuer: did you mean Consumer?"),
            ("action == Action::\"GTE\"", "Action::\"GTE\" : \"GTE\" is not a method: did you mean Action::\"GET\"?"),
        ] {
            assert_eq!(when(condition), [expected], "{condition}");
        }
    }

    #[test]
    fn the_work_of_a_check_is_bounded() {
        let actions = Vec::from_iter((0..=ACTIONS_MAX).map(|number| format!("Action::\"M{number}\""))).join(", ");
        let found = judged(&format!("permit(principal, action in [{actions}], resource);"));
        assert!(found.len() == 1 && found[0].starts_with("? ") && found[0].contains("split it"), "{found:?}");

        let text = "permit(principal, action, resource) when { principal.evn == \"a\" };";
        let checker = PolicyChecker::new(vocabulary());
        let mut checker = PolicyChecker { comparisons: ComparisonBudget(Cell::new(0)), ..checker };
        let errors = checker.check(&Policy::read(&name("p"), text).unwrap(), text).errors;
        assert!(errors.len() == 1 && !errors[0].message.contains("did you mean"), "{errors:?}");
    }

    #[test]
    fn type_mismatches_are_errors() {
        for condition in [
            "principal.env == 5",
            "context.client == \"10.0.0.1\"",
            "context.scopes == \"a\"",
            "context.path.contains(\"a\")",
        ] {
            let found = when(condition);
            assert_eq!(found.len(), 1, "{condition}: {found:?}");
            assert!(!found[0].contains("for policy") && !found[0].starts_with('?'), "{found:?}");
        }
    }

    #[test]
    fn an_unguarded_optional_attribute_in_a_forbid_is_a_warning() {
        let found = judged("forbid(principal, action, resource) unless { principal.env == \"prod\" };");
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("? principal.env : principal.env may be missing"), "{found:?}");
        let asked = "forbid(principal, action, resource) unless { principal has env && principal.env == \"prod\" };";
        assert_eq!(judged(asked), [""; 0]);
    }

    #[test]
    fn a_policy_that_applies_to_no_request_is_a_warning() {
        let found = when("resource has paid && resource.paid == \"yes\"");
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("? permit(princip: currently applies to no request"), "{found:?}");
    }

    #[test]
    fn without_consumers_and_routes_any_attribute_is_accepted() {
        let text = "permit(principal, action, resource) when { principal.a == resource.b };";
        let policy = Policy::read(&name("p"), text).unwrap();
        assert_eq!(PolicyChecker::new(Vocabulary::default()).check(&policy, text), SchemaReport::default());
    }

    #[test]
    fn error_offsets_are_correct_after_batch_parsing() {
        let good = "permit(principal, action, resource);";
        let wrong = "// é\npermit(principal, action, resource) when { principal.evn == \"a\" };";
        let names = [name("a"), name("b"), name("c")];
        let documents: Vec<(&Name, &str)> = names.iter().zip([good, wrong, wrong]).collect();
        let mut checker = PolicyChecker::new(vocabulary());
        for ((_, text), policy) in documents.iter().zip(Policy::read_all(&documents)).skip(1) {
            let errors = checker.check(&policy.unwrap(), text).errors;
            assert_eq!(errors[0].offset, text.find("principal.evn"), "{errors:?}");
        }
    }

    /// The data that evaluation passes to Cedar matches the schema. Otherwise Cedar would refuse to build the request.
    #[test]
    fn requests_fit_the_schema() {
        let all = CONTEXT_ATTRIBUTES.map(|name| format!("context has {name}")).join(" && ");
        let text = format!("permit(principal, action, resource) when {{ {all} && context.claims has a }};");
        let policy = Policy::read(&name("p"), &text).unwrap();
        let schema = |vocabulary: &Vocabulary| {
            Schema::from_json_value(vocabulary.schema(&Reads::of(&policy), (&["Consumer", "Subject"], &["GET"]), None))
                .unwrap()
        };
        let attributes = [(name("team"), "orders".to_owned())].into();
        let policies =
            RoutePolicies::new(&name("r"), &attributes, &[&crate::StatementGroup::new(policy.statements.iter())])
                .unwrap();
        assert_eq!(policies.context(), ContextUse::Parameters);
        let claims = json!({"a": "text"});
        let request = RequestAttributes {
            scopes: &["read"],
            claims: claims.as_object(),
            key_id: &"k",
            host: "h",
            path: "/",
            params: &[],
            scheme: "http",
            client: [127, 0, 0, 1].into(),
        };
        let consumer = name("acme");
        for (id, attributes) in [
            (PrincipalId::Consumer(&consumer), vec![("env", "prod")]),
            (PrincipalId::Subject("corp/alice"), SUBJECT.map(|name| (name, "x")).to_vec()),
        ] {
            let caller = Principal { id, roles: vec!["reader"], attributes };
            let fits = |vocabulary: &Vocabulary| {
                policies.question(&caller, "GET", &request, Some(&schema(vocabulary))).is_some()
            };
            assert!(fits(&vocabulary()), "{caller:?}");
            // A schema without these route attributes must fail, which shows that the check detects unknown attributes.
            assert!(!fits(&Vocabulary { route_attributes: Some(BTreeSet::new()), ..vocabulary() }));
            assert!(policies.evaluate(&caller, "GET", &request).allowed);
        }
    }

    #[test]
    fn a_large_vocabulary_gives_the_same_reports() {
        let errors = |attributes: usize, condition: &str| {
            let known = Some((0..attributes).map(|number| format!("a{number}")).collect());
            let text = format!("permit(principal, action, resource) when {{ {condition} }};");
            let policy = Policy::read(&Name::new("p").unwrap(), &text).unwrap();
            let vocabulary = Vocabulary { consumer_attributes: known, ..Vocabulary::default() };
            PolicyChecker::new(vocabulary).check(&policy, &text).errors.len()
        };
        for (condition, expected) in [(r#"principal["a1"] == "x""#, 0), (r#"principal.other == "x""#, 1)] {
            assert_eq!([errors(2, condition), errors(300, condition)], [expected; 2], "{condition}");
        }
    }
}
