//! One route's page, in the order of an investigation: whether it fails and why, what was changed, where its requests
//! go, what limits and policies apply, and last its resource file.

use super::{
    PageContent, Visit, attention, history, requests, resource, slow,
    traffic::{self, GraphOf},
    upstreams,
};
use crate::{
    ApplicablePolicy,
    api::{ApiFailure, ReadAt},
    graph::latency,
    history::PERCENTILES,
    html::{Html, html},
    parts::{ago, badge, code, count, facts, link, section, span, table, table_with_caption},
};
use futures::future::join_all;
use proto::admin::{ResourceChange, ResourceInfo, RevisionInfo};
use serde_json::Value;
use std::sync::Arc;

/// Maximum policies on the page. Those that name the route come first.
const POLICIES_MAX: usize = 20;
/// Longer policies are cut. Their own page has the whole text.
const POLICY_CHARS_MAX: usize = 400;
/// Maximum revisions in the table of the latest changes.
const CHANGES_MAX: usize = 6;
/// The owner of the routes from Kubernetes, which inherit no limits.
const CONTROLLER_OWNER: &str = "kubernetes";

/// A route's document.
pub(super) struct RouteSpec(Value);

pub(super) async fn show(visit: &Visit, name: &str) -> Result<PageContent, ApiFailure> {
    let info = resource::get(visit, ReadAt::Here, "route", name).await?;
    let mut route = RouteSpec::of(&info);
    route.resolve_limits(visit, &info.owner).await;
    let names = route.all_upstreams();
    let (limits, targets, policies, failures, revisions) = futures::join!(
        each(visit, "limit", [route.texts("limits"), route.texts("anonymous_limits")].concat()),
        upstreams::targets(visit, |upstream, _| names.contains(&upstream)),
        applicable_policies(visit, name, &route),
        requests::recent(visit, name, ""),
        traffic::revisions_of(visit, name),
    );
    let (changes, policies) = (changes(visit, &revisions), policy_table(visit, &route, &policies).await);
    let targets = if names.is_empty() { Html::default() } else { section("health", "Targets", &targets) };
    let content = html!(
        "{}{}{}{}{}{}{}{}{}",
        harm(visit, name),
        section("about", "Route", &about(&info, &route)),
        measured(visit, name, &revisions),
        section("changes", "Latest changes", &changes),
        targets,
        failures,
        section("limits", "Limits", &limit_table(&route, &limits)),
        section("policies", "Policies that can apply", &policies),
        resource::file_alone(visit, &info)?,
    );
    Ok(PageContent::titled(format!("Route {name}"), content))
}

impl RouteSpec {
    pub(super) fn of(info: &ResourceInfo) -> Self {
        Self(serde_json::from_str(&info.json).unwrap_or_default())
    }

    /// Whether callers need no credential.
    pub(super) fn is_open(&self) -> bool {
        self.texts("authenticate") == ["none"]
    }

    /// The upstream, or those of the split.
    pub(super) fn upstreams(&self) -> Vec<&str> {
        let split = self.0.get("split").and_then(Value::as_object).into_iter().flat_map(|split| split.keys());
        self.texts("upstream").into_iter().chain(split.map(String::as_str)).collect()
    }

    /// Also the upstreams of the authorization service and the mirror.
    pub(super) fn all_upstreams(&self) -> Vec<&str> {
        let mut all = self.upstreams();
        for pointer in ["/forward_auth/upstream", "/mirror/upstream"] {
            let more = self.0.pointer(pointer).and_then(Value::as_str).filter(|name| !all.contains(name));
            all.extend(more);
        }
        all
    }

    /// Whether the route accepts this issuer's tokens, issues them, or publishes its keys.
    pub(super) fn uses_issuer(&self, issuer: &str) -> bool {
        let is_meant =
            |named: &str| named.strip_suffix('*').map_or(named == issuer, |prefix| issuer.starts_with(prefix));
        self.methods().any(|method| method == "token") || self.issuers().into_iter().any(is_meant)
    }

    /// The authentication methods, without the places of their credentials.
    fn methods(&self) -> impl Iterator<Item = &str> {
        self.texts("authenticate").into_iter().filter_map(|method| method.split(" in ").next())
    }

    /// The issuers that the route names.
    fn issuers(&self) -> Vec<&str> {
        let accepted = self.methods().filter_map(|method| method.strip_prefix("token:"));
        let own = ["/exchange/issuer", "/key_set"].map(|pointer| self.0.pointer(pointer).and_then(Value::as_str));
        accepted.chain(own.into_iter().flatten()).collect()
    }

    /// Replaces `limits` by those that apply: none for `off`, and those of the defaults if the route lists none.
    async fn resolve_limits(&mut self, visit: &Visit, owner: &str) {
        let limits = match self.0.get("limits") {
            Some(Value::Array(_)) => return,
            None if owner != CONTROLLER_OWNER => {
                let defaults = resource::get(visit, ReadAt::Here, "defaults", "defaults").await;
                defaults.ok().and_then(|defaults| Self::of(&defaults).0.get("limits").cloned())
            }
            _ => None,
        };
        if let Some(fields) = self.0.as_object_mut() {
            fields.insert("limits".to_owned(), limits.unwrap_or_default());
        }
    }

    /// The strings in a field, at any depth.
    pub(super) fn texts(&self, field: &str) -> Vec<&str> {
        fn within(value: &Value) -> Vec<&str> {
            match value {
                Value::String(text) => vec![text],
                Value::Array(items) => items.iter().flat_map(within).collect(),
                Value::Object(fields) => fields.values().flat_map(within).collect(),
                _ => Vec::new(),
            }
        }
        self.0.get(field).map(within).unwrap_or_default()
    }

    fn has_policies(&self) -> bool {
        let setting = self.0.get("policies");
        !self.is_open() && setting.is_none_or(|setting| *setting != false && *setting != "off")
    }

    /// The marker of a route that needs no credential. Empty for other routes.
    pub(super) fn open_badge(&self) -> Html {
        if self.is_open() {
            badge("warn", "Open to anyone")
        } else if self.methods().any(|method| method == "anonymous") {
            badge("warn", "Anonymous callers")
        } else {
            Html::default()
        }
    }

    /// Links to the upstreams, or what the route does instead of forwarding.
    pub(super) fn destination(&self) -> Html {
        let own = [
            ("respond", "a fixed response"),
            ("redirect", "a redirect"),
            ("exchange", "a token exchange"),
            ("key_set", "the cluster's public keys"),
            ("usage", "the caller's usage"),
            ("decide_only", "a decision for another proxy"),
        ];
        if let Some((_, what)) = own.iter().find(|(field, _)| self.0.get(field).is_some()) {
            return html!("<span class=\"quiet\">{}</span>", what);
        }
        let one = |name: &str| {
            let weight = self.0.get("split").and_then(|split| split.get(name));
            let weight = weight.map(|weight| format!(" (weight {weight})"));
            html!("{}{} ", link("/upstreams", &[("name", name)], name), weight)
        };
        self.upstreams().into_iter().map(one).collect()
    }
}

/// The resources of these names that exist.
async fn each(visit: &Visit, kind: &str, names: Vec<&str>) -> Vec<ResourceInfo> {
    let found = join_all(names.into_iter().map(|name| resource::get(visit, ReadAt::Here, kind, name))).await;
    found.into_iter().flatten().collect()
}

fn harm(visit: &Visit, name: &str) -> Html {
    let harm = visit.traffic().harmed.iter().find(|harm| harm.route == name).cloned();
    let links =
        html!("<a href=\"#changes\">What was changed</a>{}", link("/requests", &[("route", name)], "Recent errors"));
    let notice = harm.map(|harm| attention::harm_notice(visit, &harm, &links));
    let slow: Html = slow::notices(&slow::findings(visit, |found| found.route == name), true).into_iter().collect();
    // The element is there even if it is empty, so that the script can fill it.
    html!("<div id=\"harm\" data-live>{}{}</div>", notice, slow)
}

fn about(info: &ResourceInfo, route: &RouteSpec) -> Html {
    let access = match resource::field(info, "authenticate").as_str() {
        _ if route.is_open() => route.open_badge(),
        "" => code("api_key"),
        methods => code(methods),
    };
    facts(&[
        ("Paths", route.texts("paths").into_iter().map(|path| html!("{} ", code(path))).collect()),
        ("Listeners", html!("{}", route.texts("listeners").join(", "))),
        ("Hosts", html!("{}", route.texts("hosts").join(", "))),
        ("Methods", html!("{}", route.texts("methods").join(", "))),
        ("Conditions", html!("{}", resource::field(info, "match"))),
        ("Authentication", access),
        ("Served by", route.destination()),
        ("Owner", html!("{}", info.owner)),
    ])
}

/// The graphs, and the errors by reason.
fn measured(visit: &Visit, name: &str, revisions: &[RevisionInfo]) -> Html {
    let (lately, since) = {
        let counted = visit.traffic();
        (counted.routes.get(name).map(|series| series.lately()).unwrap_or_default(), span(counted.lately_ms()))
    };
    let latencies = PERCENTILES.map(|(name, share)| format!("{name} {}", latency(lately.percentile(share))));
    let summary = match lately.requests() {
        0 => "No requests.".to_owned(),
        requests => format!("{}. Latency: {}.", count(requests, "request"), latencies.join(", ")),
    };
    let errors = html!("{}<p>{}</p>", traffic::errors(&lately), summary);
    html!(
        "{}{}",
        section("traffic", "Traffic", &traffic::graphs(visit, GraphOf::Route(name), revisions)),
        section("errors", &format!("Errors by reason, last {since}"), &errors)
    )
}

fn changes(visit: &Visit, revisions: &[RevisionInfo]) -> Html {
    let resource = |ResourceChange { kind, name, .. }: &ResourceChange| {
        html!("<div>{}</div>", link("/history", &[("kind", kind), ("name", name)], &format!("{kind} {name}")))
    };
    let row = |info: &RevisionInfo| {
        vec![
            info.changes.iter().map(resource).collect(),
            link(&history::path(info.revision), &[], &format!("Revision {}", info.revision)),
            ago(info.at_ms, visit.here.now_ms),
            html!("{}", history::actor(info)),
        ]
    };
    let rows: Vec<Vec<Html>> = revisions.iter().take(CHANGES_MAX).map(row).collect();
    let caption = "The route and what applied to it, newest first. A revision shows its diff and can be rolled back.";
    let none = html!("<p class=\"quiet\">The history has no change of it.</p>");
    table_with_caption(caption, &["Resources", "Change", "When", "By"], &rows, &none)
}

fn limit_table(route: &RouteSpec, limits: &[ResourceInfo]) -> Html {
    let row = |info: &ResourceInfo| {
        let field = |name| resource::field(info, name);
        let mut amount = format!("{}{}", field("rate"), field("quota"));
        if !field("in_flight").is_empty() {
            amount = format!("{}{}", field("in_flight"), super::limits::IN_FLIGHT);
        }
        if !field("burst").is_empty() {
            amount.push_str(&format!(", burst {}", field("burst")));
        }
        if !field("plans").is_empty() {
            amount.push_str(", or by plan");
        }
        let mode = if field("mode") == "shadow" { badge("idle", "Shadow") } else { html!("Enforced") };
        vec![link("/limits", &[("name", &info.name)], &info.name), html!("{}", amount), html!("{}", field("per")), mode]
    };
    let mut rows: Vec<Vec<Html>> = limits.iter().map(row).collect();
    // A team cannot read the limits of others that its routes use.
    let unread = route.texts("limits").into_iter().filter(|name| limits.iter().all(|limit| limit.name != *name));
    rows.extend(unread.map(|name| [name, "set by its owner", "", ""].map(|text| html!("{}", text)).to_vec()));
    let none = html!("<p class=\"quiet\">No limit counts this route's requests.</p>");
    table("Limits", &["Limit", "Amount", "Per", "Mode"], &rows, &none)
}

async fn applicable_policies(visit: &Visit, name: &str, route: &RouteSpec) -> Vec<ApplicablePolicy> {
    if !route.has_policies() {
        return Vec::new();
    }
    let (console, name) = (Arc::clone(&visit.console), name.to_owned());
    let mut policies = tokio::task::spawn_blocking(move || console.host.policies(&name)).await.unwrap_or_default();
    policies.retain(|policy| visit.team().is_none() || policy.team.as_deref() == visit.team());
    policies.sort_by_key(|policy| !policy.names_route);
    policies
}

async fn policy_table(visit: &Visit, route: &RouteSpec, policies: &[ApplicablePolicy]) -> Html {
    if route.is_open() {
        return html!("<p>{} Callers need no credential, so only a forbid can deny them.</p>", route.open_badge());
    }
    if !route.has_policies() && route.methods().any(|method| method == "anonymous") {
        return html!(
            "<p>Policies are off: every caller is admitted, unless its credential is invalid or a forbid denies it.</p>"
        );
    }
    if !route.has_policies() {
        return html!(
            "<p>Policies are off: every caller with a valid credential is admitted, unless a forbid or its environment denies it.</p>"
        );
    }
    let mut rows = Vec::new();
    for policy in policies.iter().take(POLICIES_MAX) {
        let info = resource::get(visit, ReadAt::Here, "policy", &policy.name).await.unwrap_or_default();
        let mut text: String = serde_json::from_str(&info.json).unwrap_or_default();
        if let Some((end, _)) = text.char_indices().nth(POLICY_CHARS_MAX) {
            text.replace_range(end.., "…");
        }
        let effect = match (policy.permits, policy.forbids) {
            (true, true) => "Permit and forbid",
            (true, false) => "Permit",
            (false, _) => "Forbid",
        };
        rows.push(vec![
            link("/policies", &[("name", &policy.name)], &policy.name),
            html!("{}", effect),
            html!("{}", if policy.names_route { "This route" } else { "Any route" }),
            code(&text),
        ]);
    }
    let warning = match policies.iter().any(|policy| policy.permits) {
        _ if visit.team().is_some() => {
            html!("<p class=\"about\">These are the team's own. Policies without a team can apply too.</p>")
        }
        true => Html::default(),
        false => html!(
            "<p>{} No policy permits a request to this route, so every caller gets 403.</p>",
            badge("warn", "Closed")
        ),
    };
    let more = (policies.len() > POLICIES_MAX).then(|| format!("{} more can apply. ", policies.len() - POLICIES_MAX));
    html!(
        "{}{}<p>{}{} shows which of them decide for one caller.</p>",
        warning,
        table("Policies", &["Policy", "Effect", "Scope", "Text"], &rows, &Html::default()),
        more,
        link("/explain", &[], "Explain a request")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_routes_dependencies_are_found_in_every_field_that_names_one() {
        let route = RouteSpec(json!({
            "split": { "next": 5, "orders": 95 },
            "mirror": { "upstream": "next" },
            "forward_auth": { "upstream": "checker" },
            "authenticate": ["api_key", { "all_of": ["token:corp", "client_certificate"] }],
        }));
        assert_eq!(route.all_upstreams(), ["next", "orders", "checker"]);
        assert!(route.uses_issuer("corp") && !route.uses_issuer("other") && route.has_policies() && !route.is_open());
        assert!(RouteSpec(json!({ "authenticate": ["none"] })).is_open());
        assert!(!RouteSpec(json!({ "policies": "off" })).has_policies());
    }
}
