//! Finds the callers that a change stops admitting although no policy decides differently: their credential is no
//! longer read, a default bound shrinks, or their plan is no longer listed.

use super::touched::recompiled;
use crate::{
    compile::{Compiled, CompiledRoute},
    document::{Defaults, Method, Resource},
    resource_set,
};
use machine::{
    Name, Registry,
    resource::{Change, Kind},
};
use std::collections::BTreeMap;
use units::Span;

/// Maximum consumers that a warning names; the rest are only counted.
const NAMED_MAX: usize = 3;

/// Requests that a route stops admitting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAdmission {
    /// The route.
    pub route: Name,
    /// The field of the defaults that causes it; `None` if the route itself changes.
    pub default: Option<&'static str>,
    /// Which requests: `requests with a key in x-api-key`.
    pub requests: String,
}

/// Whether these changes can cause a [`LostAdmission`]. It saves compiling the result.
#[must_use]
pub fn may_lose_admission(registry: &Registry, changes: &[Change]) -> bool {
    changes.iter().any(|change| match change {
        Change::PutDocument { kind: Kind::Defaults, .. } | Change::DeleteDocument { kind: Kind::Defaults, .. } => true,
        Change::PutDocument { kind: Kind::Route, name, bytes } => {
            let fields = |bytes: &[u8]| {
                let json: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
                ["authenticate", "key_headers"].map(|field| json.get(field).cloned())
            };
            registry.document(Kind::Route, name).is_some_and(|before| fields(&before.bytes) != fields(bytes))
        }
        _ => false,
    })
}

/// The losses of the routes that exist on both sides. `new` is compiled from `old`.
#[must_use]
pub fn lost_admissions(
    (before, old): (&Registry, &Compiled),
    (after, new): (&Registry, &Compiled),
) -> Vec<LostAdmission> {
    let (was, is) = (defaults(before), defaults(after));
    let mut losses = Vec::new();
    for (name, versions) in recompiled(old, new, false) {
        let [Some(old), Some(new)] = versions else { continue };
        let mut lose = |default, requests| losses.push(LostAdmission { route: name.clone(), default, requests });
        let (old_document, document) = (&old.source.1, &new.source.1);
        let inherits = old_document.key_headers.is_empty() && document.key_headers.is_empty();
        let lost_headers = old.key_headers.iter().filter(|header| !new.key_headers.contains(header));
        let lost_headers: Vec<String> = lost_headers.map(|header| format!("`{header}`")).collect();
        if reads_key_headers(old) && reads_key_headers(new) && !lost_headers.is_empty() {
            lose(inherits.then_some("key_headers"), format!("requests with a key in {}", lost_headers.join(" or ")));
        }
        let (old_methods, methods) = (old.authenticate.methods(), new.authenticate.methods());
        let covers =
            |new: &Method, old: &Method| new == old || matches!((new, old), (Method::Token(None), Method::Token(_)));
        let is_kept = |old: &&Method| {
            methods.iter().any(|new| new.each().iter().all(|part| old.each().iter().any(|one| covers(part, one))))
        };
        for method in old_methods.iter().filter(|old| !is_kept(old) && !new.authenticate.is_open()) {
            lose(None, format!("requests that authenticate with `{method}`"));
        }
        if let Some(most) = is.body_bytes_max.filter(|most| was.body_bytes_max.is_none_or(|was| *most < was))
            && document.body_bytes_max.is_none()
        {
            lose(Some("body_bytes_max"), format!("requests with a body above {most} bytes"));
        }
        let is_shorter = |most: &Span| was.response_timeout.is_none_or(|was| *most < was);
        if let Some(most) = is.response_timeout.filter(is_shorter).filter(|_| document.response_timeout.is_none()) {
            lose(Some("response_timeout"), format!("requests whose response takes more than {most}"));
        }
    }
    losses
}

/// For each limit that stops listing a plan which callers have: its name and a warning. `after` is the registry with
/// the changes. With a team, no consumer outside it is named or counted.
#[must_use]
pub fn lost_plans(before: &Registry, after: &Registry, limits: &[Name], team: Option<&Name>) -> Vec<(Name, String)> {
    let mut warnings = Vec::new();
    for limit in limits {
        let Some(old) = before.limit_plans.get(limit) else { continue };
        let new = after.limit_plans.get(limit);
        let is_listed = |plan: &str| new.is_some_and(|new| new.rules.contains_key(plan));
        let mut warn = |plan: &str, who: &str| {
            let message = format!("the plan {plan:?} no longer applies to {who}: they get the limit's default amount");
            warnings.push((limit.clone(), message));
        };
        let Some(attribute) = &old.plan_attribute else {
            let lost = old.rules.keys().filter(|plan| !is_listed(plan.as_str()));
            lost.for_each(|plan| warn(plan.as_str(), "tokens that name it"));
            continue;
        };
        // For each plan, its consumers, and whether it has some that the team does not see.
        let mut stranded: BTreeMap<&str, (Vec<&Name>, bool)> = BTreeMap::new();
        for (name, consumer) in &after.consumers {
            let plan = before.consumers.get(name).and_then(|was| was.attributes.get(attribute));
            let Some(plan) = plan.filter(|plan| old.rules.contains_key(plan.as_str())) else { continue };
            let now = new.and_then(|new| consumer.attributes.get(new.plan_attribute.as_ref()?));
            if now.is_some_and(|now| is_listed(now)) || consumer.attributes.get(attribute) != Some(plan) {
                continue;
            }
            match after.team_of_consumer(name) {
                of if team.is_none() || of == team => stranded.entry(plan).or_default().0.push(name),
                None => stranded.entry(plan).or_default().1 = true,
                Some(_) => {}
            }
        }
        for (plan, (consumers, has_hidden)) in stranded {
            let mut who: Vec<String> = consumers.iter().take(NAMED_MAX).map(ToString::to_string).collect();
            who.extend((consumers.len() > NAMED_MAX).then(|| format!("{} more", consumers.len() - NAMED_MAX)));
            who.extend(has_hidden.then(|| "some outside the team".to_owned()));
            warn(plan, &format!("the consumers that have it ({})", who.join(", ")));
        }
    }
    warnings
}

/// The limits of these changes that stop listing a plan, or read plans from elsewhere.
#[must_use]
pub fn replanned_limits(registry: &Registry, changes: &[Change]) -> Vec<Name> {
    let replanned = changes.iter().filter_map(|change| {
        let (name, new) = match change {
            Change::PutLimit { name, .. } => (name, None),
            Change::PutPlannedLimit { name, plans, .. } => (name, Some(plans)),
            _ => return None,
        };
        let old = registry.limit_plans.get(name)?;
        let keeps = |plan: &Name| {
            new.is_some_and(|new| new.plan_attribute == old.plan_attribute && new.rules.contains_key(plan))
        };
        (!old.rules.keys().all(keeps)).then(|| name.clone())
    });
    replanned.collect()
}

fn reads_key_headers(route: &CompiledRoute) -> bool {
    route.authenticate.methods().iter().flat_map(Method::each).any(|method| *method == Method::ApiKey)
}

fn defaults(registry: &Registry) -> Defaults {
    let stored = registry.documents_of(Kind::Defaults).next();
    match stored.map(|(name, document)| resource_set::stored(Kind::Defaults, name, document)) {
        Some(Ok(Resource::Defaults(defaults))) => defaults,
        _ => Defaults::default(),
    }
}
