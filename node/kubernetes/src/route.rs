//! HTTPRoutes and GRPCRoutes: which listeners and hosts each gets, the matches of its rules, and its status.
//!
//! A rule that is not supported is closed: its requests get an error, and never go to another rule. If its match is not
//! supported either, a rule that may protect requests closes a wider match, and any other rule is left out.

mod action;
mod cors;
mod expression;
mod filters;
mod matching;

pub(crate) use action::RuleEffect;
pub(crate) use matching::{CONDITIONS_MAX, METHODS, PathComparison, PathShape, RequestMatch, RequiredValues};

use crate::{
    GatewayTranslation, KubeKind, ObjectKey, SECRET_PREFIX, TranslationInput,
    backend::BackendSet,
    certificate::BackendIdentity,
    check::PlannerChecks,
    gateway::{GatewaySet, GatewayState},
    guard::GuardSet,
    names,
    object::{KubeObject, ObjectContent},
    spec::{KubeRouteSpec, ObjectReference, RuleSpec, field, items},
    status::{
        ACCEPTED, ConditionList, PARTIALLY_INVALID, PROGRAMMED, RESOLVED_REFS, SHADOWED, StatusDraft, StatusFault,
        UNSUPPORTED_VALUE, fault,
    },
    table::TableFindings,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// Maximum rules of a route, and matches of a rule. Their numbers have two digits in names.
const ITEMS_MAX: usize = 64;
/// Maximum product of a route's matches, hosts and ports: the standard's 128 matches and 16 hosts, on four ports.
const PLACES_MAX: usize = 8_192;
/// Maximum bytes of the policies that a route's matches copy from their guards.
const POLICY_BYTES_MAX: usize = 256 * 1024;

/// What reading a rule needs.
pub(crate) struct RuleContext<'c, 'a> {
    pub input: &'c TranslationInput<'a>,
    pub guards: &'c GuardSet<'a>,
    pub backends: &'c mut BackendSet<'a>,
    pub checks: &'c mut PlannerChecks,
}

/// What a Gateway adds to the rules of its routes.
#[derive(Clone, Copy)]
struct GatewayTerms<'c> {
    guard: Option<&'c ObjectKey>,
    identity: Option<&'c Result<BackendIdentity, StatusFault>>,
}

/// The index of a port, and a host that the Gateway gives a route there. The empty host stands for all.
pub(crate) type RoutePlace = (usize, String);

/// One match of a rule, with its action.
pub(crate) struct RuleMatch<'a> {
    pub source: &'a ObjectKey,
    /// The name of its first route. Among matches with equally many conditions, the names sort by precedence.
    pub name: String,
    /// Among the matches of one host and shape, the lowest wins.
    pub precedence: String,
    pub request: RequestMatch,
    pub action: Rc<RuleEffect>,
    /// The namespaces whose backends its requests must not reach by another rule. Empty unless its rule protects.
    pub protected: BTreeSet<String>,
    /// Whether it only closes requests, of which its rule may not have been entitled to all.
    pub is_stand_in: bool,
    pub places: Rc<BTreeSet<RoutePlace>>,
}

/// All routes that name a Gateway of this controller.
pub(crate) struct RouteSet<'a> {
    /// The oldest route's first, each in the order of its text.
    pub matches: Vec<RuleMatch<'a>>,
    reports: Vec<RouteReport<'a>>,
}

struct RouteReport<'a> {
    key: &'a ObjectKey,
    object: &'a Arc<KubeObject>,
    parents: Vec<ParentReport>,
}

struct ParentReport {
    reference: Value,
    refusal: Option<StatusFault>,
    /// The listeners of Quorate that serve the route for this parent.
    listeners: Vec<String>,
    unresolved: Option<StatusFault>,
    /// Why some of its rules are invalid.
    dropped: Vec<StatusFault>,
}

/// A route's listener, by its index in the Gateway, and the hosts that both have.
struct RouteAttachment {
    listener: usize,
    hosts: BTreeSet<String>,
}

/// The matches of a route's rules.
#[derive(Default)]
struct RouteRules {
    matches: Vec<UnplacedMatch>,
    unresolved: Option<StatusFault>,
    dropped: Vec<StatusFault>,
    /// Why no rule is valid.
    refusal: Option<StatusFault>,
}

/// The part of a [`RuleMatch`] that does not depend on listeners.
struct UnplacedMatch {
    /// Of the rule and of the match.
    numbers: [usize; 2],
    request: RequestMatch,
    action: Rc<RuleEffect>,
    protected: BTreeSet<String>,
    is_stand_in: bool,
}

/// Attaches the routes to their listeners.
pub(crate) fn read<'a>(mut context: RuleContext<'_, 'a>, gateways: &mut GatewaySet<'a>) -> RouteSet<'a> {
    let mut set = RouteSet { matches: Vec::new(), reports: Vec::new() };
    for (key, object) in context.input.objects.by_age(&[KubeKind::HttpRoute, KubeKind::GrpcRoute]) {
        let ObjectContent::Route(spec) = &object.content else { continue };
        let is_own = |parent: &Value| field(parent, "/controllerName") == &context.input.settings.controller_name;
        // A route that has left our Gateways still needs our entries removed from its status.
        let was_own = items(&object.status, "/parents").iter().any(is_own);
        if was_own || spec.parents.iter().any(|parent| gateways.gateways.contains_key(&gateway_of(key, parent))) {
            set.add(&mut context, gateways, (key, object, spec));
        }
    }
    set
}

fn gateway_of(route: &ObjectKey, parent: &ObjectReference) -> ObjectKey {
    ObjectKey::new(KubeKind::Gateway, parent.namespace.as_deref().unwrap_or(&route.namespace), &parent.name)
}

impl<'a> RouteSet<'a> {
    fn add(
        &mut self,
        context: &mut RuleContext<'_, 'a>,
        gateways: &mut GatewaySet<'a>,
        (key, object, spec): (&'a ObjectKey, &'a Arc<KubeObject>, &KubeRouteSpec),
    ) {
        let input = context.input;
        let attach = |parent: &ObjectReference| {
            let (gateway, state) = gateways.gateways.get_key_value(&gateway_of(key, parent))?;
            Some((parent.as_parent(), *gateway, attachments(input, (key, spec), parent, (*gateway, state))))
        };
        let parents = Vec::from_iter(spec.parents.iter().filter_map(attach));
        let host_count = parents.iter().flat_map(|(.., all)| all.iter().flatten()).map(|it| it.hosts.len()).sum();
        // Gateways that add nothing to the rules share them.
        let mut groups: BTreeMap<Option<&ObjectKey>, (RouteRules, BTreeSet<RoutePlace>)> = BTreeMap::new();
        let (mut reports, mut attached) = (Vec::<ParentReport>::new(), BTreeSet::new());
        for (reference, gateway, attachments) in parents {
            let identity = gateways.gateways.get(gateway).and_then(|state| state.identity.as_ref());
            let terms = GatewayTerms { guard: context.guards.of_target(gateway), identity };
            let group = groups.entry((terms.guard.is_some() || identity.is_some()).then_some(gateway));
            let (rules, places) =
                group.or_insert_with(|| (RouteRules::new(context, (key, spec), terms, host_count), BTreeSet::new()));
            let refusal = attachments.as_ref().err().or(rules.refusal.as_ref()).cloned();
            let (unresolved, dropped) = (rules.unresolved.clone(), rules.dropped.clone());
            let mut report = ParentReport { reference, refusal, listeners: Vec::new(), unresolved, dropped };
            for RouteAttachment { listener, hosts } in attachments.unwrap_or_default() {
                context.backends.note_user(key, spec, gateway);
                if let Some((at, port)) = gateways.port_of(gateway, listener) {
                    let own = hosts.into_iter().filter(|host| gateways.is_host_of(gateway, listener, host));
                    places.extend(own.map(|host| (at, host)));
                    report.listeners.push(port.listener.clone());
                }
                attached.extend(report.refusal.is_none().then_some((gateway, listener)));
            }
            if reports.iter().all(|other| other.reference != report.reference) {
                reports.push(report);
            }
        }
        for (gateway, listener) in attached {
            let listener = gateways.gateways.get_mut(gateway).and_then(|state| state.listeners.get_mut(listener));
            listener.into_iter().for_each(|listener| listener.attached_routes += 1);
        }
        for (rules, places) in groups.into_values().filter(|_| !input.is_left_out(key)) {
            self.place((key, object.created), rules, &Rc::new(places));
        }
        self.reports.push(RouteReport { key, object, parents: reports });
    }

    fn place(&mut self, (key, created): (&'a ObjectKey, i64), rules: RouteRules, places: &Rc<BTreeSet<RoutePlace>>) {
        let kind = if key.kind == KubeKind::GrpcRoute { "grpc" } else { "http" };
        for UnplacedMatch { numbers: [rule, number], request, action, protected, is_stand_in } in rules.matches {
            let precedence = request.precedence(!protected.is_empty());
            // Quorate tries routes with equally many conditions in the order of their names.
            let order = match request.values.0.is_empty() {
                true => String::new(),
                false => format!("{precedence}-{:010}_", created.clamp(0, 9_999_999_999)),
            };
            let name = format!("{SECRET_PREFIX}{kind}_{order}{}+{rule:02}.{number:02}", names::object(key));
            let places = Rc::clone(places);
            self.matches.push(RuleMatch {
                source: key,
                name,
                precedence,
                request,
                action,
                protected,
                is_stand_in,
                places,
            });
        }
    }

    /// Writes the statuses.
    pub(crate) fn report(self, findings: &TableFindings<'_>, out: &mut GatewayTranslation) {
        for RouteReport { key, object, parents } in self.reports {
            let conditions = |parent: ParentReport| {
                let unserved = parent.listeners.is_empty().then(|| "its listeners are not valid".to_owned());
                let pending = parent.refusal.as_ref().map(|refusal| refusal.message.clone()).or(unserved);
                let hidden = || findings.hidden.get(key).map(|message| fault(SHADOWED, message));
                let mut conditions = ConditionList::default()
                    .unless(ACCEPTED, parent.refusal.as_ref())
                    .unless(RESOLVED_REFS, parent.unresolved.as_ref())
                    .unless(PROGRAMMED, pending.map(|message| fault("Invalid", message)).or_else(hidden).as_ref());
                let mut problems = Vec::from_iter(parent.dropped.iter().map(|it| it.message.as_str()));
                problems.extend(findings.limited.get(key).copied());
                if parent.refusal.is_none() && !problems.is_empty() {
                    // The standard prescribes the first two words.
                    let why = fault(UNSUPPORTED_VALUE, format!("Dropped Rule: {}", problems.join("; ")));
                    conditions = conditions.with(PARTIALLY_INVALID, true, why);
                }
                conditions.listeners = parent.listeners;
                conditions.notes_annotations = true;
                (parent.reference, conditions)
            };
            out.report(key, object, StatusDraft::Route(parents.into_iter().map(conditions).collect()));
        }
    }
}

/// The listeners that a parent reference selects and that accept the route.
fn attachments(
    input: &TranslationInput<'_>,
    (route, spec): (&ObjectKey, &KubeRouteSpec),
    parent: &ObjectReference,
    (gateway, state): (&ObjectKey, &GatewayState<'_>),
) -> Result<Vec<RouteAttachment>, StatusFault> {
    if state.refusal.is_some() {
        return Err(fault("NoMatchingParent", format!("{gateway} is not accepted")));
    }
    let mut listeners = Vec::from_iter(state.listeners.iter().enumerate());
    listeners.retain(|(_, it)| parent.section_name.as_ref().is_none_or(|name| *name == it.spec.name));
    listeners.retain(|(_, it)| parent.port.is_none_or(|port| port == it.spec.port));
    if listeners.is_empty() {
        return Err(fault("NoMatchingParent", format!("{gateway} has no listener with this name and port")));
    }
    listeners.retain(|(_, it)| it.allows(input, gateway, route));
    if listeners.is_empty() {
        return Err(fault("NotAllowedByListeners", "no listener's allowedRoutes has this kind and namespace"));
    }
    let mut found = Vec::new();
    for (listener, state) in listeners {
        let own = &state.spec.hostname;
        let narrower =
            |host| if names::covers(own, host) { Some(host) } else { names::covers(host, own).then_some(own.as_str()) };
        let hosts = spec.hostnames.iter().map(String::as_str).filter_map(narrower);
        let hosts = hosts.chain(spec.hostnames.is_empty().then_some(own.as_str()));
        let hosts: BTreeSet<String> = hosts.map(str::to_owned).collect();
        found.extend((!hosts.is_empty()).then_some(RouteAttachment { listener, hosts }));
    }
    match found.is_empty() {
        true => Err(fault("NoMatchingListenerHostname", "no listener has one of the route's hostnames")),
        false => Ok(found),
    }
}

/// The namespaces whose backends a rule protects. Any two Services of a namespace may lead to the same pods.
fn protected_by(context: &RuleContext<'_, '_>, route: &ObjectKey, rule: &RuleSpec) -> BTreeSet<String> {
    let references = rule.body.iter().flat_map(|body| &body.backend_refs);
    let services = references.filter_map(|reference| context.backends.service(route, reference).ok());
    services.map(|service| service.namespace).chain([route.namespace.clone()]).collect()
}

impl RouteRules {
    fn new(
        context: &mut RuleContext<'_, '_>,
        (key, spec): (&ObjectKey, &KubeRouteSpec),
        terms: GatewayTerms<'_>,
        host_count: usize,
    ) -> Self {
        let all_protect = spec.problem.is_some() || terms.guard.or_else(|| context.guards.of_target(key)).is_some();
        let of_rule = |rule: &RuleSpec| (all_protect || rule.protects).then(|| protected_by(context, key, rule));
        let protected = Vec::from_iter(spec.rules.iter().map(|rule| of_rule(rule).unwrap_or_default()));
        let count: usize = spec.rules.iter().map(|rule| rule.matches.len()).sum();
        let longest = spec.rules.iter().map(|rule| rule.matches.len()).fold(spec.rules.len(), usize::max);
        if longest > ITEMS_MAX || count.saturating_mul(host_count.max(1)) > PLACES_MAX {
            let bound = format!("matches times hostnames times listeners may be {PLACES_MAX}");
            return Self::too_large(key, protected, &bound);
        }
        let rejection = spec.problem.clone().or_else(|| context.input.rejection(key));
        let rejection = rejection.map(|message| fault(UNSUPPORTED_VALUE, message));
        let (mut rules, mut has_valid) = (Self::default(), spec.rules.is_empty());
        for (index, (rule, protected)) in spec.rules.iter().zip(&protected).enumerate() {
            let body = rule.body.as_ref().map_err(|problem| fault(UNSUPPORTED_VALUE, problem));
            let body = rejection.clone().map_or(body, Err);
            let action = body.and_then(|body| RuleEffect::new(context, (key, body), terms, &mut rules.unresolved));
            let (action, mut first_problem) = (action.map(Rc::new), None);
            for (number, one) in rule.matches.iter().enumerate() {
                let (request, problem) = RequestMatch::new(one, key.kind, context.checks);
                let is_stand_in = problem.is_some() || spec.problem.is_some();
                let checked = action.clone().and_then(|action| {
                    let checked = problem.map_or_else(|| action.check(&request), Err);
                    checked.map(|()| action).map_err(|problem| fault(UNSUPPORTED_VALUE, problem))
                });
                has_valid |= checked.is_ok();
                let action = checked.unwrap_or_else(|problem| {
                    first_problem.get_or_insert(problem);
                    Rc::new(RuleEffect::closed(key.kind))
                });
                if !is_stand_in || !protected.is_empty() {
                    let (numbers, protected) = ([index, number], protected.clone());
                    rules.matches.push(UnplacedMatch { numbers, request, action, protected, is_stand_in });
                }
            }
            rules.dropped.extend(first_problem.map(|it| fault(it.reason, format!("rules[{index}]: {}", it.message))));
        }
        let policies = rules.matches.iter().filter_map(|it| it.action.guard.as_ref()?.policy.as_ref());
        if policies.map(|policy| policy.bytes()).sum::<usize>() > POLICY_BYTES_MAX {
            return Self::too_large(key, protected, &format!("matches times policies may be {POLICY_BYTES_MAX} bytes"));
        }
        rules.refusal = rejection.or_else(|| rules.dropped.first().filter(|_| !has_valid).cloned());
        rules
    }

    fn too_large(key: &ObjectKey, of_rules: Vec<BTreeSet<String>>, bound: &str) -> Self {
        let protected: BTreeSet<String> = of_rules.into_iter().flatten().collect();
        let closed = (!protected.is_empty()).then(|| {
            let action = Rc::new(RuleEffect::closed(key.kind));
            UnplacedMatch { numbers: [0, 0], request: RequestMatch::any(), action, protected, is_stand_in: true }
        });
        let refusal = Some(fault(UNSUPPORTED_VALUE, format!("the route is too large, so split it: {bound}")));
        Self { matches: Vec::from_iter(closed), refusal, ..Self::default() }
    }
}
