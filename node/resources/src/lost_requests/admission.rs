//! Finds the callers that a change stops admitting although no policy decides differently: their credential is no
//! longer read, a default bound shrinks, or their plan is no longer listed.

use super::touched::recompiled;
use crate::{
    compile::{Compiled, CompiledRoute},
    document::{Defaults, Method, Resource},
    resource_set,
    route::PartOrigin,
};
use machine::{
    Name, Registry,
    owner::Ownable,
    resource::{Change, Kind},
};
use std::collections::BTreeMap;

/// Maximum consumers that a warning names; the rest are only counted.
const NAMED_MAX: usize = 3;

/// Requests that a route stops admitting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostAdmission {
    /// The route.
    pub route: Name,
    /// The field of the defaults that causes it; `None` if the route itself changes.
    pub default: Option<&'static str>,
    /// Whether the route has another owner than the defaults, and so does not see the change.
    pub is_of_other_owner: bool,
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
    // Every field is named, so that a new one does not compile until it is decided whether it restricts a route.
    #[rustfmt::skip]
    let Defaults {
        body_bytes_max, response_timeout, isolated_max, allowance_wait, limits,
        // Compared on the compiled routes.
        key_headers: _, when_isolated: _, on_revoke: _,
        // These reject no request.
        unusual_callers: _, errors: _,
    } = stored_defaults(after);
    let was = stored_defaults(before);
    let owner =
        |registry: &Registry, kind, name: &Name| registry.owners.get(&Ownable::Document(kind, name.clone())).cloned();
    let of_defaults =
        |registry: &Registry| Some(owner(registry, Kind::Defaults, registry.documents_of(Kind::Defaults).next()?.0));
    let author = of_defaults(after).or_else(|| of_defaults(before)).flatten();
    let mut losses = Vec::new();
    for (name, versions) in recompiled(old, new, false) {
        let [Some(old), Some(new)] = versions else { continue };
        let is_of_other_owner = owner(after, Kind::Route, name) != author;
        let mut lose = |default, requests| {
            losses.push(LostAdmission { route: name.clone(), default, is_of_other_owner, requests })
        };
        let (old_document, document) = (&old.source.1, &new.source.1);
        let inherits = old_document.key_headers.is_empty() && document.key_headers.is_empty();
        let lost_headers = old.key_headers.iter().filter(|header| !new.key_headers.contains(header));
        let lost_headers: Vec<String> = lost_headers.map(|header| format!("`{header}`")).collect();
        if reads_key_headers(old) && reads_key_headers(new) && !lost_headers.is_empty() {
            lose(inherits.then_some("key_headers"), format!("requests with a key in {}", lost_headers.join(" or ")));
        }
        for method in old.authenticate.lost_in(&new.authenticate) {
            lose(None, format!("requests that authenticate with `{method}`"));
        }
        if document.body_bytes_max.is_none() && may_shrink(was.body_bytes_max, body_bytes_max) {
            let most = body_bytes_max.map_or("the node's maximum".to_owned(), |most| format!("{most} bytes"));
            lose(Some("body_bytes_max"), format!("requests with a body above {most}"));
        }
        if document.response_timeout.is_none() && may_shrink(was.response_timeout, response_timeout) {
            let most = response_timeout.map_or("the upstream's timeout".to_owned(), |most| most.to_string());
            lose(Some("response_timeout"), format!("requests whose response takes more than {most}"));
        }
        for limit in limits.iter().filter(|limit| !was.limits.contains(limit) && !old_document.limits.contains(limit)) {
            if document.origin("limits[0]") == Some(&PartOrigin::Defaults) {
                lose(Some("limits"), format!("requests above the limit {limit}"));
            }
        }
        if let Some(most) = allowance_wait.filter(|_| may_shrink(was.allowance_wait, allowance_wait))
            && document.charged_limits().next().is_some()
        {
            lose(Some("allowance_wait"), format!("requests that wait more than {most} for a limit"));
        }
        if let Some(most) = isolated_max.filter(|_| may_shrink(was.isolated_max, isolated_max))
            && document.isolated_max.is_none()
            && new.serves_isolated
        {
            lose(Some("isolated_max"), format!("requests to a node that is isolated for more than {most}"));
        }
        if old.serves_isolated && !new.serves_isolated && old_document.when_isolated == document.when_isolated {
            lose(Some("when_isolated"), "requests to an isolated node".to_owned());
        }
        if !old.cuts_on_revoke && new.cuts_on_revoke && old_document.on_revoke == document.on_revoke {
            lose(Some("on_revoke"), "requests in flight whose credential is revoked".to_owned());
        }
    }
    losses
}

/// Without a default, a bound applies that is not known here.
fn may_shrink<T: PartialOrd>(was: Option<T>, is: Option<T>) -> bool {
    was != is && was.zip(is).is_none_or(|(was, is)| is < was)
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

/// The registry's defaults. Empty if it has none that this release can read.
pub(crate) fn stored_defaults(registry: &Registry) -> Defaults {
    let stored = registry.documents_of(Kind::Defaults).next();
    match stored.map(|(name, document)| resource_set::stored(Kind::Defaults, name, document)) {
        Some(Ok(Resource::Defaults(defaults))) => defaults,
        _ => Defaults::default(),
    }
}
