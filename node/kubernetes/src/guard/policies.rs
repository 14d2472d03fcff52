//! The Cedar policy that a guard gives each of its routes: a `forbid` for the consumers of other namespaces, and the
//! guard's own statements. Each statement names the route in its scope, so it can neither decide nor slow another one.

use crate::{ObjectKey, TranslationInput, check::PlannerChecks, names, object::OWN_GROUP};
use machine::Name;
use policy::{Policy, PolicyReference, RouteScope};
use serde_json::json;
use std::collections::BTreeSet;

/// Maximum bytes of a guard's statements, of which each route has a copy.
const TEXT_BYTES_MAX: usize = 8 * 1024;
/// Maximum consumers of one namespace that grants name singly. The namespace cannot make a guard invalid by more.
const NAMED_CONSUMERS_MAX: usize = 16;
/// Stands for the route while the text is checked.
const ROUTE: &str = "k8s_checked";

/// The text of a policy, split after each `resource` of a scope.
pub(crate) struct PolicyTemplate(Vec<String>);

impl PolicyTemplate {
    pub(super) fn new(
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        guard: &ObjectKey,
        other_namespaces: &[String],
        statements: &[String],
    ) -> Result<Self, String> {
        let own = statements.join("\n");
        if own.len().saturating_add(policy::copied_bytes(&own)) > TEXT_BYTES_MAX {
            return Err(format!("policies: too large (maximum {TEXT_BYTES_MAX} bytes)"));
        }
        let namespaces = std::iter::once(&guard.namespace).chain(other_namespaces);
        let allowed = Vec::from_iter(namespaces.filter_map(|namespace| consumers_of(input, guard, namespace)));
        // The `forbid` comes first, so that nothing which the guard leaves open can swallow it.
        let template = Self::split(&format!(
            "forbid(principal is Consumer, action, resource) unless {{ principal has namespace && ({}) }};\n{own}",
            allowed.join(" || ")
        ));
        let (text, scopes) = (template.fill(ROUTE), template.0.len() - 1);
        let checked = checks.cached(format!("{scopes} {text}"), |_| is_confined(&text, scopes));
        checked
            .and_then(|()| checks.file(&json!({ "policies": { "p": text } })))
            .map_err(|problem| format!("policies: {problem}"))?;
        Ok(template)
    }

    /// The policy of a route.
    pub(crate) fn fill(&self, route: &str) -> String {
        self.0.join(&format!(" == Route::\"{route}\""))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    /// Splits after each `resource` that is alone in its place of a scope.
    fn split(text: &str) -> Self {
        let (tokens, mut parts, mut start, mut braces) = (tokens(text), Vec::new(), 0, 0_usize);
        for window in tokens.windows(3) {
            match window {
                [_, ("{", _), _] => braces += 1,
                [_, ("}", _), _] => braces = braces.saturating_sub(1),
                [(",", _), ("resource", end), (")" | ",", _)] if braces == 0 => {
                    parts.extend(text.get(start..*end).map(str::to_owned));
                    start = *end;
                }
                _ => {}
            }
        }
        parts.extend(text.get(start..).map(str::to_owned));
        Self(parts)
    }
}

/// The condition for the consumers of a namespace that a guard may accept, or `None` if it may accept none.
pub(super) fn consumers_of(input: &TranslationInput<'_>, guard: &ObjectKey, namespace: &str) -> Option<String> {
    let of_namespace = names::is_label(namespace).then(|| format!("principal.namespace == \"{namespace}\""))?;
    let granted: BTreeSet<Option<&str>> = input.objects.granted(guard, (OWN_GROUP, "Consumer"), namespace).collect();
    if namespace == guard.namespace || granted.contains(&None) {
        return Some(of_namespace);
    }
    let named = granted.into_iter().flatten().filter(|name| Name::new(name).is_ok()).take(NAMED_CONSUMERS_MAX);
    let named = Vec::from_iter(named.map(|name| format!("Consumer::\"{name}\"")));
    (!named.is_empty()).then(|| format!("({of_namespace} && [{}].contains(principal))", named.join(", ")))
}

/// Asks Cedar's parser whether every statement got its route, so that nothing depends on [`tokens`] being right.
fn is_confined(text: &str, scopes: usize) -> Result<(), String> {
    let name = Name::new(ROUTE).map_err(|error| error.to_string())?;
    let first =
        |errors: Vec<policy::PolicyTextError>| errors.into_iter().next().map(|it| it.message).unwrap_or_default();
    let policy = Policy::read(&name, text).map_err(first)?;
    let is_foreign = |reference: &PolicyReference| matches!(reference, PolicyReference::Route(route) if route != ROUTE);
    let is_confined = policy.statements.len() == scopes
        && policy.statements.iter().all(|statement| statement.scope == RouteScope::One(ROUTE.to_owned()))
        && text.matches(ROUTE).count() == scopes
        && !policy.references().iter().any(is_foreign);
    is_confined.then_some(()).ok_or_else(|| {
        "a statement applies to the rules that name this guard: write `resource` alone, and name no Route".to_owned()
    })
}

/// The words, strings and signs of a policy, each with its end. Comments are skipped.
fn tokens(text: &str) -> Vec<(&str, usize)> {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let mut is_escaped = true;
        let ends_string = |letter: char| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && letter == '\\';
            !was_escaped && letter == '"'
        };
        let length = match first {
            '/' if rest.starts_with("//") => rest.find(['\n', '\r']),
            '"' => rest.find(ends_string).map(|at| at + 1),
            _ if is_word(first) => rest.find(|letter| !is_word(letter)),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = length.and_then(|length| rest.split_at_checked(length)).unwrap_or((rest, ""));
        tokens.extend((!token.starts_with("//")).then_some((token, text.len() - after.len())));
        rest = after.trim_start();
    }
    tokens
}
