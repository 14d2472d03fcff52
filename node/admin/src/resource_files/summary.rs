//! Resources in words, so that a client which shows them interprets no stored document.

use super::effective::EffectiveRoutes;
use crate::{
    Admin, CallingOperator, cluster::now, consumers::organisation_plans, latest::LatestResources, usage::find,
};
use machine::{
    Name, View, Wall, limit::Rule, manual_suspension::SuspensionTarget, plan::AmountSource, resource::Kind,
    suspension::Suspended,
};
use pki::problem::Problem;
use proto::admin::{PlanAmount, ResourceInfo, ResourceSummary, RouteOverview, ShownField};
use resources::{
    ResourceKind,
    compile::CompiledRoute,
    document::{Destination, LimitDocument, Overage, Route, amount_text},
};
use serde_json::Value;
use std::{collections::BTreeSet, sync::Arc};

/// Describes resources of one kind to one operator.
struct Summarizer {
    caller: CallingOperator,
    view: Arc<View>,
    now: Wall,
    latest: Arc<LatestResources>,
    kind: ResourceKind,
}

impl Admin {
    /// Adds `summary`, and `effective` to routes. `view` is the whole cluster's.
    pub(crate) async fn summarize_list(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        kind: ResourceKind,
        mut resources: Vec<ResourceInfo>,
    ) -> Result<Vec<ResourceInfo>, Problem> {
        let summarizer = self.summarizer(caller, view, kind);
        let summarize = move |_: &_| {
            summarizer.add_to(&mut resources, false);
            resources
        };
        self.jobs.run(caller, summarize).await
    }

    /// The same for one resource, with the parts that are too large for a list.
    pub(super) async fn summarize_one(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        kind: ResourceKind,
        mut info: ResourceInfo,
    ) -> Result<ResourceInfo, Problem> {
        let summarizer = self.summarizer(caller, view, kind);
        let summarize = move || {
            summarizer.add_to(std::slice::from_mut(&mut info), true);
            info
        };
        match kind {
            // These are small and need nothing compiled. One page reads more of them than an operator can have jobs.
            ResourceKind::Consumer | ResourceKind::Document(Kind::Limit | Kind::Policy) => Ok(summarize()),
            ResourceKind::Document(_) => self.jobs.run(caller, move |_| summarize()).await,
        }
    }

    /// The name that a mistyped one may stand for, among those that the operator may read.
    pub(super) async fn similar_name(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        kind: ResourceKind,
        typed: String,
    ) -> Result<Option<String>, Problem> {
        if caller.is_provisioner() {
            return Ok(None);
        }
        let view = self.seen_by(caller, view).await?;
        let search = move |_: &_| {
            let registry = &view.registry;
            let similar = match kind {
                ResourceKind::Consumer => policy::nearest(&typed, registry.consumers.keys().map(Name::as_str)),
                ResourceKind::Document(kind) => {
                    policy::nearest(&typed, registry.documents_of(kind).map(|(name, _)| name.as_str()))
                }
            };
            similar.map(str::to_owned)
        };
        self.jobs.run(caller, search).await
    }

    fn summarizer(&self, caller: &CallingOperator, view: Arc<View>, kind: ResourceKind) -> Summarizer {
        let now = now(&view, self.raft());
        Summarizer { caller: caller.clone(), view, now, latest: Arc::clone(&self.latest), kind }
    }
}

impl Summarizer {
    fn add_to(&self, resources: &mut [ResourceInfo], is_single: bool) {
        // A provisioner serves customers, who must not learn why they are suspended.
        if self.caller.is_provisioner() {
            return;
        }
        let registry = &self.view.registry;
        let team = self.caller.team.as_ref();
        let routes = (self.kind == ResourceKind::Document(Kind::Route)).then(|| EffectiveRoutes {
            registry,
            compiled: self.latest.compiled(registry),
            team,
        });
        let policies =
            (self.kind == ResourceKind::Document(Kind::Policy) && !is_single).then(|| self.latest.index(registry));
        for info in resources {
            let Ok(name) = Name::new(&info.name) else { continue };
            info.effective = routes.as_ref().and_then(|routes| routes.of(&info.name, is_single));
            let route = routes.as_ref().and_then(|routes| routes.compiled.route_named(&name));
            let file = is_single.then(|| resources::document_file(registry, self.kind, &name));
            info.summary = Some(ResourceSummary {
                fields: fields(info.effective.as_ref().map_or(&info.json, |route| &route.json)),
                file: file.flatten().unwrap_or_default(),
                route: route.map(|route| overview(route)),
                roles: policies.iter().flat_map(|index| index.granting_roles(&name)).collect(),
                ..self.by_kind(&name, is_single)
            });
        }
    }

    fn by_kind(&self, name: &Name, is_single: bool) -> ResourceSummary {
        let registry = &self.view.registry;
        match self.kind {
            ResourceKind::Consumer => ResourceSummary {
                suspended_by: self.suspended_by(name),
                organisations: if is_single { organisation_plans(&self.caller, registry, name) } else { Vec::new() },
                ..ResourceSummary::default()
            },
            ResourceKind::Document(Kind::Limit) => find(registry, name).map(|it| amounts(&it)).unwrap_or_default(),
            ResourceKind::Document(Kind::Upstream) if is_single => {
                self.used_by(|route| route.upstreams().any(|(upstream, _)| upstream == name))
            }
            ResourceKind::Document(Kind::Issuer) if is_single => self.used_by(|route| {
                route.authenticate.takes_tokens_of(name)
                    || route.destination.issuer().is_some_and(|(issuer, _)| issuer == name)
            }),
            ResourceKind::Document(_) => ResourceSummary::default(),
        }
    }

    fn used_by(&self, uses: impl Fn(&Route) -> bool) -> ResourceSummary {
        let compiled = self.latest.compiled(&self.view.registry);
        let seen = compiled.routes.iter().filter(|route| self.caller.sees(route.team.as_ref()));
        let mut used_by = Vec::from_iter(seen.filter(|route| uses(route.written())).map(|route| overview(route)));
        used_by.sort_by(|a, b| a.name.cmp(&b.name));
        ResourceSummary { used_by, ..ResourceSummary::default() }
    }

    fn suspended_by(&self, consumer: &Name) -> Vec<String> {
        let registry = &self.view.registry;
        let manual = registry.manual_suspensions.get(&SuspensionTarget::Consumer(consumer.clone()));
        let manual = manual.filter(|one| one.until > self.now).map(|one| match &*one.reason {
            "" => one.by.to_string(),
            reason => format!("{}: {reason}", one.by),
        });
        let who = Suspended::Consumer(consumer.clone());
        // Rules belong to no team.
        let by_rules = registry
            .suspensions_of(&who)
            .filter(|one| one.until > self.now)
            .map(|one| if self.caller.team.is_none() { format!("the rule {}", one.rule) } else { "a rule".to_owned() });
        manual.into_iter().chain(by_rules).collect()
    }
}

fn overview(route: &CompiledRoute) -> RouteOverview {
    let written = route.written();
    let own_response = match written.destination {
        Destination::Upstream(_) | Destination::Split(_) => "",
        Destination::Respond(_) => "a fixed response",
        Destination::Redirect(_) => "a redirect",
        Destination::Exchange(_) => "a token exchange",
        Destination::KeySet(_) => "the cluster's public keys",
        Destination::Usage(_) => "the caller's usage",
        Destination::DecideOnly => "a decision for another proxy",
    };
    let limits = BTreeSet::from_iter(written.limits.iter().chain(written.anonymous_limits.iter().flatten()));
    RouteOverview {
        name: route.name.to_string(),
        is_open: written.authenticate.is_open(),
        admits_anonymous: written.authenticate.admits_anonymous(),
        upstreams: written.destination.parts().into_iter().map(|(name, _)| name.to_string()).collect(),
        own_response: own_response.to_owned(),
        limits: limits.into_iter().map(ToString::to_string).collect(),
    }
}

fn amounts(limit: &LimitDocument) -> ResourceSummary {
    let plans = &limit.plans;
    let listed = plans.rules.iter().map(|(plan, rule)| PlanAmount {
        plan: plan.to_string(),
        amount: amount(rule, AmountSource::Plan, plans.overage_of(plan)),
    });
    let by = plans.by.as_ref().map(ToString::to_string).or_else(|| Some(plans.attribute()?.to_string()));
    ResourceSummary {
        amount: amount(&limit.rule, AmountSource::Default, plans.overage),
        plans: listed.collect(),
        plan_by: by.filter(|_| !plans.rules.is_empty()).unwrap_or_default(),
        ..ResourceSummary::default()
    }
}

fn amount(rule: &Rule, source: AmountSource, overage: Overage) -> String {
    let amount = amount_text(rule, source);
    match overage.tokens() {
        0 => amount,
        _ if rule.is_unlimited() => amount,
        _ if overage.is_unlimited() => format!("{amount} and unlimited overage"),
        tokens => format!("{amount} and {tokens} of overage"),
    }
}

fn fields(json: &str) -> Vec<ShownField> {
    let shown = |(name, value): (String, Value)| match value {
        Value::Array(items) => ShownField { name, items: items.iter().map(text).collect() },
        other => ShownField { name, items: vec![text(&other)] },
    };
    match serde_json::from_str::<Value>(json) {
        Ok(Value::Object(fields)) => fields.into_iter().map(shown).collect(),
        Ok(whole) => vec![shown((String::new(), whole))],
        Err(_) => Vec::new(),
    }
}

/// A target is shown by its URL alone.
fn text(value: &Value) -> String {
    match value {
        Value::String(whole) => whole.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(", "),
        Value::Object(fields) => fields.get("url").map_or_else(
            || Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}: {}", text(value)))).join(", "),
            text,
        ),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_a_text_for_each_item_and_a_policy_one_field() {
        let items = |json: &str| Vec::from_iter(fields(json).into_iter().map(|field| (field.name, field.items)));
        let targets = items(r#"{"targets":["a",{"url":"http://b","weight":3}]}"#);
        assert_eq!(targets, [("targets".to_owned(), vec!["a".to_owned(), "http://b".to_owned()])]);
        assert_eq!(items(r#""permit();""#), [(String::new(), vec!["permit();".to_owned()])]);
    }
}
