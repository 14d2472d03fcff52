//! API keys that a configuration checks itself: an `if` that rejects a request unless a header has one of some secret
//! values, written in the condition or in a `map`. Each value becomes the key of a consumer.

use super::{
    BlockScope, answer, condition, error_page, flow, location::close, remark, search::NginxLocation, syntax::Directive,
};
use crate::{
    budget::ImportBudget,
    credentials::is_reference,
    draft::{Draft, RouteDraft},
    remark::RemarkKind,
    secret,
};

/// The label of a key that has none of its own.
const UNNAMED: &str = "client";

/// An `if` that admits only some keys.
pub struct ApiKeyCheck<'a> {
    block: &'a Directive,
    /// The entry of `key_headers`.
    header: String,
    /// Each key, with a label for its consumer.
    keys: Vec<(&'a str, &'a str)>,
    refusal: &'a Directive,
    /// The `return` of an earlier `if` that rejects requests without a key.
    of_missing: Option<&'a Directive>,
}

impl<'a> ApiKeyCheck<'a> {
    /// `None` if the `if` does anything else.
    pub fn read(block: &'a Directive, scope: &BlockScope<'a>, budget: &ImportBudget) -> Option<Self> {
        let refusal = refusal(block)?;
        let (variable, sign, written) = match *condition::words(block).as_slice() {
            [variable] => (variable, "", ""),
            [variable, sign @ ("=" | "!="), written] if !written.contains('$') => (variable, sign, written),
            _ => return None,
        };
        let rejects = |value: &str| {
            if sign.is_empty() { !matches!(value, "" | "0") } else { (value == written) == (sign == "=") }
        };
        let (source, mut keys) = match scope.map_of(variable) {
            Some(map) if budget.spend(1, map.cost()) => (map.word(0), admitted(map, rejects)?),
            None if sign == "!=" => (variable, vec![(written, UNNAMED)]),
            _ => return None,
        };
        if scope.may_assign(variable) || scope.may_assign(source) {
            return None;
        }
        let is_name = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let mut header = source.strip_prefix("$http_").filter(is_name)?.to_ascii_lowercase().replace('_', "-");
        if !keys.iter().all(|(key, _)| secret::is_compared(&header, key)) {
            return None;
        }
        if header == "authorization" && keys.iter().all(|(key, _)| key.starts_with("Bearer ")) {
            keys.iter_mut().for_each(|(key, _)| *key = key.trim_start_matches("Bearer "));
            "Authorization: Bearer".clone_into(&mut header);
        }
        let is_key = |key: &str| !key.is_empty() && !is_reference(key) && !key.contains([' ', '$', '\\']);
        (!keys.is_empty() && keys.iter().all(|(key, _)| is_key(key))).then_some(Self {
            block,
            header,
            keys,
            refusal,
            of_missing: None,
        })
    }

    /// The check of a location that `auth_request` asks, if it only rejects unknown keys and returns success otherwise.
    pub fn of_location(location: &NginxLocation<'a>, budget: &ImportBudget) -> Option<Self> {
        let steps = flow::steps_of(location.directive);
        let (last, conditions) = steps.split_last()?;
        let (block, earlier) = conditions.split_last()?;
        let check = Self::read(block, &location.scope, budget)?;
        let own = format!("$http_{}", check.header.split(':').next()?.to_ascii_lowercase().replace('-', "_"));
        let rejects_missing =
            |one: &&Directive| refusal(one).is_some() && condition::words(one) == [own.as_str(), "=", ""];
        (last.name == "return" && matches!(last.word(0), "200" | "204") && earlier.iter().all(rejects_missing))
            .then_some(Self { of_missing: earlier.first().copied().and_then(refusal), ..check })
    }

    /// Makes a route require one of the keys.
    pub fn apply(&self, draft: &mut Draft, scope: &BlockScope<'_>, route: &mut RouteDraft) {
        if !route.guard.methods.is_empty() || route.guard.forward_auth.is_some() {
            let message = "a check of API keys is not imported beside other authentication: set `authenticate`";
            return close(route, self.block, message);
        }
        let consumers =
            self.keys.iter().map(|(key, name)| format!("Consumer::\"{}\"", draft.consumer_of_key(key, name)));
        route.guard.allowed = consumers.collect();
        route.guard.methods = vec!["api_key".to_owned()];
        route.guard.key_headers = vec![self.header.clone()];
        route.forward_key = true;
        let status_of = |refusal: &Directive| if refusal.word(0) == "401" { 401_u16 } else { 403 };
        let status = status_of(self.refusal);
        route.rejected_with("forbidden", status.into(), "requests with a key that only other routes accept");
        if let Some(refusal) = self.of_missing {
            route.rejected_with("unauthenticated", status_of(refusal).into(), "requests without a key");
        }
        if let Ok(response) = answer::fixed(scope, status, self.refusal.word(1)) {
            // A key that another location accepts is known to the gateway, and only forbidden here.
            for problem in ["unauthenticated", "forbidden"] {
                error_page::replace(route, problem, &response);
            }
        }
        let message = "the values that this `if` accepts are now API keys, each with a consumer of its own: they are \
                       compared with their case, and work once you import the file of --keys";
        draft.remark_once(remark(RemarkKind::Changed, self.block, message));
    }
}

/// The `return` of an `if` that does nothing but reject the request.
fn refusal(block: &Directive) -> Option<&Directive> {
    let [only] = block.inside() else { return None };
    (block.name == "if" && only.name == "return" && matches!(only.word(0), "401" | "403")).then_some(only)
}

/// The keys of a `map` whose values pass. `None` unless all other requests are rejected.
fn admitted(map: &Directive, rejects: impl Fn(&str) -> bool) -> Option<Vec<(&str, &str)>> {
    let entries = map.inside();
    let is_plain = |one: &Directive| one.words.len() == 1 && !one.name.starts_with('~') && !one.word(0).contains('$');
    let default = entries.iter().find(|one| one.name == "default").map_or("", |one| one.word(0));
    let passing = entries.iter().filter(|one| !rejects(one.word(0)));
    let named = passing.map(|one| {
        let value = one.word(0);
        let is_label = value.contains(char::is_alphabetic) && !matches!(value, "true" | "yes" | "ok" | "valid");
        (
            one.name.as_str(),
            if is_label && value != one.name && !secret::is_in_header("", value) { value } else { UNNAMED },
        )
    });
    (entries.iter().all(is_plain) && rejects(default)).then(|| named.collect())
}
