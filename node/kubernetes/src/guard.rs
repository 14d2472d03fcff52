//! `RouteGuard`: the authentication, policies and limits of the rules that name it, and of its targets.
//!
//! Its limits exist whether or not a rule uses them. While the guard is invalid, those of its status stay in the file,
//! because deleting a limit would reset its counts. Its status also has its targets. They stay guarded while the guard is
//! invalid or names a missing object, because that may be a mistake in one of their names.

mod policies;

pub(crate) use policies::PolicyTemplate;

use crate::{
    GatewayTranslation, KubeKind, ObjectKey, TranslationInput,
    check::PlannerChecks,
    names,
    object::{GATEWAY_GROUP, KubeObject, OWN_GROUP, ObjectContent},
    spec::{PolicyTarget, decode, items},
    status::{ACCEPTED, ConditionList, PROGRAMMED, RESOLVED_REFS, SHADOWED, StatusDraft, StatusFault, fault},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// The kinds that `targetRefs` can name.
pub(crate) const GUARDED_KINDS: [KubeKind; 3] = [KubeKind::Gateway, KubeKind::HttpRoute, KubeKind::GrpcRoute];
/// A route's maximum of limits.
const LIMITS_MAX: usize = 8;
/// Maximum bytes of a limit's name, which ends the name of its resource.
const LIMIT_NAME_BYTES_MAX: usize = 32;
/// Maximum other namespaces whose consumers a guard accepts. Each makes its policy one level deeper.
const NAMESPACES_MAX: usize = 16;

/// The fields of `deploy/helm/quorate/files/routeguards.yaml`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GuardSpec {
    authenticate: Option<Vec<String>>,
    consumer_namespaces: Vec<String>,
    policies: Vec<String>,
    limits: Vec<GuardLimit>,
    when_isolated: Option<String>,
    target_refs: Vec<GuardTarget>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GuardTarget {
    group: Option<String>,
    kind: String,
    name: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GuardLimit {
    name: String,
    rate: Option<String>,
    burst: Option<u64>,
    quota: Option<String>,
    in_flight: Option<u64>,
    per: Vec<String>,
    scope: Option<String>,
    mode: Option<String>,
    max_subjects: Option<u64>,
    when_unavailable: Option<String>,
}

/// A guard that the planner accepts.
pub(crate) struct ValidGuard {
    pub key: ObjectKey,
    /// The fields that it gives a route.
    pub fields: Map<String, Value>,
    /// `None` with `authenticate: [none]`.
    pub policy: Option<PolicyTemplate>,
}

/// Every guard.
#[derive(Default)]
pub(crate) struct GuardSet<'a> {
    guards: BTreeMap<&'a ObjectKey, GuardState<'a>>,
    /// The oldest guard of each target.
    targets: BTreeMap<ObjectKey, &'a ObjectKey>,
}

struct GuardState<'a> {
    object: &'a Arc<KubeObject>,
    guard: Result<Rc<ValidGuard>, String>,
    unresolved: Option<StatusFault>,
    /// Why it does not apply to one of its targets.
    hidden: Option<StatusFault>,
    limits: Value,
    /// The targets that it has found, and those that it keeps.
    targets: BTreeSet<ObjectKey>,
}

/// Checks the guards, and writes their limits.
pub(crate) fn read<'a>(
    input: &TranslationInput<'a>,
    checks: &mut PlannerChecks,
    out: &mut GatewayTranslation,
) -> GuardSet<'a> {
    let mut set = GuardSet::default();
    for (key, object) in input.objects.by_age(&[KubeKind::RouteGuard]) {
        let ObjectContent::Guard { targets, spec } = &object.content else { continue };
        let spec = input.rejection(key).map_or(spec.as_ref().map_err(String::clone), Err);
        let guard = spec.clone().and_then(|spec| spec.check(input, checks, key));
        let kept: Vec<GuardLimit>;
        let limits = match (&spec, &guard) {
            (Ok(spec), Ok(_)) => &spec.limits,
            _ => {
                let stored = items(&object.status, "/limits").iter().take(LIMITS_MAX);
                let stored = stored.filter_map(|limit| decode::<GuardLimit>(limit).ok());
                kept = stored.filter(|limit| limit.check(checks).is_ok()).collect();
                &kept
            }
        };
        for limit in limits.iter().filter(|_| !input.is_left_out(key)) {
            out.put("limits", limit.resource_name(key), &limit.resource(), key);
        }
        let others = spec.map(|spec| spec.consumer_namespaces.as_slice()).unwrap_or_default();
        let lacking = others.iter().find(|namespace| policies::consumers_of(input, key, namespace).is_none());
        let lacking = lacking.map(|namespace| {
            fault(
                "RefNotPermitted",
                format!("no ReferenceGrant in {namespace:?} allows its consumers, so they get 403"),
            )
        });
        let absent = targets.iter().find(|target| guard.is_ok() && input.objects.content(&target.key).is_none());
        let mut guarded =
            if guard.is_err() || absent.is_some() { stored_targets(key, object) } else { BTreeSet::new() };
        let is_named = |kept: &&ObjectKey| targets.iter().any(|target| target.key == **kept);
        let kept_one = guarded.iter().find(|kept| !is_named(kept)).map(|kept| format!(", so {kept} stays guarded"));
        let mut hidden =
            absent.map(|it| fault("TargetNotFound", format!("there is no {}{}", it.key, kept_one.unwrap_or_default())));
        guarded.extend(targets.iter().map(|it| it.key.clone()).filter(|it| input.objects.content(it).is_some()));
        let unresolved = lacking.or_else(|| hidden.clone());
        for PolicyTarget { key: target, .. } in targets {
            let older = *set.targets.entry(target.clone()).or_insert(key);
            hidden =
                hidden.or_else(|| (older != key).then(|| fault(SHADOWED, format!("{target} has the older {older}"))));
        }
        let limits = limits.iter().map(|limit| without_nulls(json!(limit))).collect();
        let guard = guard.map(Rc::new);
        set.guards.insert(key, GuardState { object, guard, unresolved, hidden, limits, targets: guarded });
    }
    // Last, because a kept target yields to a guard that names it.
    for (key, state) in &set.guards {
        for target in &state.targets {
            set.targets.entry(target.clone()).or_insert(*key);
        }
    }
    set
}

fn stored_targets(guard: &ObjectKey, object: &KubeObject) -> BTreeSet<ObjectKey> {
    let read = |target: &Value| {
        let GuardTarget { kind, name, .. } = decode(target).ok()?;
        let kind = GUARDED_KINDS.into_iter().find(|known| known.kind() == kind)?;
        Some(ObjectKey::new(kind, &guard.namespace, &name))
    };
    items(&object.status, "/targets").iter().filter_map(read).collect()
}

impl<'a> GuardSet<'a> {
    /// The guard that has this route or Gateway among its targets.
    pub(crate) fn of_target(&self, target: &ObjectKey) -> Option<&'a ObjectKey> {
        self.targets.get(target).or_else(|| self.targets.get(&target.without_name())).copied()
    }

    pub(crate) fn valid(&self, key: &ObjectKey) -> Result<Rc<ValidGuard>, StatusFault> {
        let absent = || fault("GuardNotFound", format!("{key} does not exist, so its rules are closed"));
        let invalid = |problem| fault("InvalidGuard", format!("{key} is invalid, so its rules are closed: {problem}"));
        self.guards.get(key).ok_or_else(absent)?.guard.clone().map_err(invalid)
    }

    /// Writes the statuses. `hidden` has the guards with a match that gets no requests, each with the message.
    pub(crate) fn report(self, hidden: &BTreeMap<ObjectKey, String>, out: &mut GatewayTranslation) {
        for (key, state) in self.guards {
            let refusal = state.guard.err().map(|problem| fault("Invalid", problem));
            let hidden = state.hidden.or_else(|| hidden.get(key).map(|message| fault(SHADOWED, message)));
            let conditions = ConditionList::default()
                .unless(ACCEPTED, refusal.as_ref())
                .unless(RESOLVED_REFS, state.unresolved.as_ref())
                .unless(PROGRAMMED, refusal.or(hidden).as_ref());
            let targets = state.targets.iter().map(|it| json!({ "kind": it.kind.kind(), "name": it.name })).collect();
            out.report(key, state.object, StatusDraft::Guard { conditions, limits: state.limits, targets });
        }
    }
}

impl GuardSpec {
    fn check(
        &self,
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        key: &ObjectKey,
    ) -> Result<ValidGuard, String> {
        let default = ["api_key".to_owned()];
        let methods = self.authenticate.as_deref().unwrap_or(&default).iter().map(|text| method(input, key, text));
        let methods = methods.collect::<Result<Vec<_>, _>>()?;
        let is_known = |target: &GuardTarget| {
            GUARDED_KINDS.iter().any(|kind| kind.kind() == target.kind)
                && !target.name.is_empty()
                && target.group.as_deref().is_none_or(|group| group == GATEWAY_GROUP)
        };
        if !self.target_refs.iter().all(is_known) {
            return Err(format!("targetRefs must name Gateways, HTTPRoutes or GRPCRoutes of {GATEWAY_GROUP}"));
        }
        if self.limits.len() > LIMITS_MAX {
            return Err(format!("too many limits (maximum {LIMITS_MAX})"));
        }
        if self.consumer_namespaces.len() > NAMESPACES_MAX
            || !self.consumer_namespaces.iter().all(|it| names::is_label(it))
        {
            return Err(format!("consumerNamespaces must list at most {NAMESPACES_MAX} namespaces"));
        }
        self.limits.iter().try_for_each(|limit| limit.check(checks))?;
        let counts_callers = |part: &String| part != "all" && part != "ip" && !part.starts_with("header:");
        if methods.iter().any(|method| method == "anonymous" || method == "none")
            && self.limits.iter().flat_map(|limit| &limit.per).any(counts_callers)
        {
            return Err(
                "with `anonymous` or `none`, a request may have no caller: count by ip, header:NAME or all".to_owned()
            );
        }
        let policy = if methods != ["none"] {
            Some(PolicyTemplate::new(input, checks, key, &self.consumer_namespaces, &self.policies)?)
        } else if self.policies.is_empty() && self.consumer_namespaces.is_empty() {
            None
        } else {
            return Err("policies and consumerNamespaces have no effect with `none`: use `anonymous`".to_owned());
        };
        let when_isolated = self.when_isolated.as_deref().unwrap_or("deny");
        let own = Vec::from_iter(self.limits.iter().map(|limit| &limit.name));
        let route = json!({
            "paths": ["/"], "respond": {}, "authenticate": methods, "when_isolated": when_isolated, "limits": own,
        });
        let limits: Map<String, Value> =
            self.limits.iter().map(|limit| (limit.name.clone(), limit.resource())).collect();
        checks.file(&json!({ "limits": limits, "routes": { "r": route } }))?;
        let limits = Vec::from_iter(self.limits.iter().map(|limit| limit.resource_name(key)));
        let fields =
            [("authenticate", json!(methods)), ("when_isolated", json!(when_isolated)), ("limits", json!(limits))];
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Ok(ValidGuard { key: key.clone(), fields, policy })
    }
}

/// An item of a route's `authenticate`. The issuer `NAME` of a namespace is the cluster's issuer `NAMESPACE.NAME`.
fn method(input: &TranslationInput<'_>, guard: &ObjectKey, text: &str) -> Result<String, String> {
    if ["api_key", "basic", "client_certificate", "anonymous", "none"].contains(&text) {
        return Ok(text.to_owned());
    }
    let issuer = text.strip_prefix("token:").map(|name| name.split_once('/').unwrap_or((&guard.namespace, name)));
    let Some((namespace, name)) =
        issuer.filter(|(namespace, name)| names::is_label(namespace) && names::is_label(name))
    else {
        return Err(format!(
            "authenticate: {text:?} must be api_key, basic, client_certificate, token:ISSUER, token:NAMESPACE/ISSUER, \
             anonymous or none"
        ));
    };
    match input.objects.may_refer(guard, (OWN_GROUP, "Issuer"), namespace, name) {
        true => Ok(format!("token:{namespace}.{name}")),
        false => Err(format!("authenticate: no ReferenceGrant in {namespace} allows the issuer {name}")),
    }
}

impl GuardLimit {
    fn check(&self, checks: &mut PlannerChecks) -> Result<(), String> {
        let checked = if !names::is_label(&self.name) || self.name.len() > LIMIT_NAME_BYTES_MAX {
            Err(format!("the name must be a DNS label of at most {LIMIT_NAME_BYTES_MAX} characters"))
        } else if self.per.iter().any(|part| part == "route") {
            Err("one rule can become several routes, so `per` cannot have `route`: use a guard for each rule"
                .to_owned())
        } else {
            checks.file(&json!({ "limits": { "l": self.resource() } }))
        };
        checked.map_err(|problem| format!("the limit {:?}: {problem}", self.name))
    }

    fn resource_name(&self, guard: &ObjectKey) -> String {
        format!("{}+{}", names::resource(guard), self.name)
    }

    fn resource(&self) -> Value {
        let Self { name: _, rate, burst, quota, in_flight, per, scope, mode, max_subjects, when_unavailable } = self;
        let per = if let [only] = per.as_slice() { json!(only) } else { json!(per) };
        without_nulls(json!({
            "rate": rate, "burst": burst, "quota": quota, "in_flight": in_flight, "per": per, "scope": scope,
            "mode": mode, "max_subjects": max_subjects, "when_unavailable": when_unavailable,
        }))
    }
}

fn without_nulls(mut value: Value) -> Value {
    value.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
    value
}
