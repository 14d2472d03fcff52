//! Statements that are gathered once and shared. The statements for every route form one group, so a route costs only
//! its own statements, however many general ones there are.

use super::{
    ContextUse, ForbidReach, ParameterUse, RouteOutline, RouteScope, Statement, action_uid, denied_paths::DeniedPath,
};
use cedar_policy::{ActionConstraint, Effect, EntityUid, PolicyId, PolicySet, PrincipalConstraint};
use serde_json::Value;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, OnceLock},
};

/// Maximum steps that rule out a group's `forbid`s for one route. The remaining ones are evaluated with each request.
const REACH_STEPS_MAX: usize = 10_000;

/// A smaller set is evaluated whole, because each part has a fixed cost.
const DIVIDED_STATEMENTS_MIN: usize = 8;

type NeededAttributes = HashMap<PolicyId, (String, String)>;

/// The statements for every route, or those for one route.
#[derive(Debug, Default)]
pub struct StatementGroup {
    all: Arc<StatementSet>,
    context: ContextUse,
    /// How much of a request the statements read that name an action.
    context_by_action: HashMap<EntityUid, ContextUse>,
    /// The same for the `forbid`s for any action.
    context_of_forbids: ContextUse,
    /// All statements but the `permit`s for any action, gathered on first use.
    explicit: OnceLock<Result<Arc<StatementSet>, String>>,
    needed_attributes: NeededAttributes,
    forbids: Vec<Statement>,
    /// The `forbid`s for routes that need no `permit`, gathered on first use.
    forbid_groups: OnceLock<Box<ForbidGroups>>,
    /// Whether a `forbid` names a `Subject`, or reads the attributes of one.
    pub(crate) singles_out_subjects: bool,
    /// What its statements read of a path's parameters, apart from the selective ones.
    pub(crate) parameters: Vec<Arc<ParameterUse>>,
    /// The statements that read parameters and select their routes by conditions. Each stands alone, outside `all`.
    pub(crate) selective: Vec<(Arc<ParameterUse>, Arc<Self>)>,
    /// Why a statement is missing.
    error: Option<String>,
}

/// A group's `forbid`s, divided so that all routes can share the parts.
#[derive(Debug)]
struct ForbidGroups {
    /// Those that bind every route, even an open one.
    of_requests: StatementGroup,
    /// Those that bind every route that is not open.
    of_callers: StatementGroup,
    /// Each of the others alone.
    by_reach: Vec<(Arc<ForbidReach>, StatementGroup)>,
}

/// Statements that Cedar evaluates together.
#[derive(Debug, Default)]
pub(crate) struct StatementSet {
    pub(crate) cedar: PolicySet,
    /// The statements of a large set, by what a caller needs for them to apply. Empty for a small one.
    by_principal: HashMap<Option<CallerMark>, PolicySet>,
    /// Those of the whole group, without duplicates.
    pub(crate) denied_paths: Vec<DeniedPath>,
    /// The roles that can count against a caller in the whole group.
    pub(crate) denying_roles: BTreeSet<String>,
    /// The parts for a [`crate::PolicyOutlook`], made on first use.
    pub(crate) partition: OnceLock<Result<[Arc<Self>; 3], String>>,
    /// The actions that the statements name, found on first use.
    pub(crate) actions: OnceLock<BTreeSet<String>>,
}

/// What a caller is or has.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum CallerMark {
    /// The caller itself, or one of its roles.
    Entity(EntityUid),
    Attribute(String, String),
}

/// The attribute and value of a statement that begins with `when { principal has a && principal.a == "b"`.
pub(crate) fn needed_attribute(statement: &Value) -> Option<(String, String)> {
    let first = statement.pointer("/conditions/0").filter(|first| first.get("kind").is_some_and(|it| it == "when"))?;
    let both = std::iter::successors(first.pointer("/body/&&"), |both| both.pointer("/left/&&")).last()?;
    let (tested, value) = (both.pointer("/left/has")?, both.pointer("/right/==/right/Value")?.as_str()?);
    let is_same = tested.pointer("/left/Var")? == "principal" && both.pointer("/right/==/left/.")? == tested;
    is_same.then_some((tested.get("attr")?.as_str()?.to_owned(), value.to_owned()))
}

impl StatementSet {
    pub(crate) fn shared(cedar: PolicySet) -> Arc<Self> {
        Arc::new(Self { cedar, ..Self::default() })
    }

    /// A set that decides requests, so that each evaluates only the statements that can apply to its caller.
    fn divided(
        cedar: PolicySet,
        denied_paths: Vec<DeniedPath>,
        denying_roles: BTreeSet<String>,
        attributes: &NeededAttributes,
    ) -> Result<Arc<Self>, String> {
        let mut by_principal: HashMap<_, PolicySet> = HashMap::new();
        let is_large = cedar.num_of_policies() >= DIVIDED_STATEMENTS_MIN;
        for policy in cedar.policies().take_while(|_| is_large) {
            let named = match policy.principal_constraint() {
                PrincipalConstraint::Eq(uid) | PrincipalConstraint::In(uid) | PrincipalConstraint::IsIn(_, uid) => {
                    Some(CallerMark::Entity(uid))
                }
                PrincipalConstraint::Any | PrincipalConstraint::Is(_) => {
                    attributes.get(policy.id()).cloned().map(|(name, value)| CallerMark::Attribute(name, value))
                }
            };
            by_principal.entry(named).or_default().add(policy.clone()).map_err(|error| error.to_string())?;
        }
        Ok(Arc::new(Self { cedar, by_principal, denied_paths, denying_roles, ..Self::default() }))
    }

    /// Parts that decide as the whole set does for a caller. `marks` gives all that the caller has.
    ///
    /// INVARIANT: a role has no parents, so every other statement is false before any part of it can fail.
    /// `a_divided_set_decides_as_its_statements_do` watches this.
    pub(crate) fn parts_for<I: Iterator<Item = CallerMark>>(&self, marks: impl FnOnce() -> I) -> Vec<&PolicySet> {
        if self.by_principal.is_empty() {
            return vec![&self.cedar];
        }
        let named: HashSet<_> = marks().map(Some).chain([None]).collect();
        named.iter().filter_map(|mark| self.by_principal.get(mark)).collect()
    }
}

impl StatementGroup {
    /// Gathers statements.
    pub fn new<'s>(statements: impl Iterator<Item = &'s Statement>) -> Self {
        Self::gather(statements, true)
    }

    fn gather<'s>(statements: impl Iterator<Item = &'s Statement>, sets_apart: bool) -> Self {
        let (mut group, mut all) = (Self::default(), PolicySet::new());
        let mut denied_paths = BTreeSet::new();
        let mut denying_roles = BTreeSet::new();
        for statement in statements {
            group.forbids.extend((!statement.permits()).then(|| statement.clone()));
            if let Some(parameters) = statement.reads.parameters.clone() {
                if sets_apart && statement.scope == RouteScope::Any {
                    group.selective.push((parameters, Arc::new(Self::gather([statement].into_iter(), false))));
                    continue;
                }
                group.parameters.push(parameters);
            }
            denied_paths.extend(statement.denied_paths.iter().cloned());
            let raise = |context: &mut ContextUse| *context = statement.context.max(*context);
            raise(&mut group.context);
            group
                .needed_attributes
                .extend(statement.needed_attribute.clone().map(|it| (statement.cedar.id().clone(), it)));
            group.singles_out_subjects |= statement.singles_out_subjects;
            denying_roles.extend(statement.reads.denying_roles.iter().cloned());
            match statement.cedar.action_constraint() {
                ActionConstraint::Any if statement.permits() => {}
                ActionConstraint::Any => raise(&mut group.context_of_forbids),
                ActionConstraint::Eq(action) => raise(group.context_by_action.entry(action).or_default()),
                ActionConstraint::In(actions) => {
                    actions.into_iter().for_each(|action| raise(group.context_by_action.entry(action).or_default()));
                }
            }
            if let Err(error) = all.add(statement.cedar.clone()) {
                group.error = Some(error.to_string());
            }
        }
        match StatementSet::divided(all, Vec::from_iter(denied_paths), denying_roles, &group.needed_attributes) {
            Ok(all) => Self { all, ..group },
            Err(error) => Self { error: Some(error), ..group },
        }
    }

    /// The `forbid`s that [bind](ForbidReach::binds) a route which needs no `permit`. No group is empty.
    #[must_use]
    pub fn forbids_of(&self, route: &RouteOutline<'_>) -> Vec<&Self> {
        let groups = self.forbid_groups.get_or_init(|| {
            let all = || self.forbids.iter().filter_map(|one| Some((one.reach.as_ref()?, one)));
            let shared = |reads_caller| {
                let alike = all().filter(|(reach, _)| !reach.reads_route() && reach.reads_caller == reads_caller);
                Self::new(alike.map(|(_, one)| one))
            };
            let others = all().filter(|(reach, _)| reach.reads_route());
            let by_reach = others.map(|(reach, one)| (Arc::clone(reach), Self::new([one].into_iter()))).collect();
            Box::new(ForbidGroups { of_requests: shared(false), of_callers: shared(true), by_reach })
        });
        let mut steps_left = REACH_STEPS_MAX;
        let binding = groups.by_reach.iter().filter(|(reach, _)| reach.binds(route, &mut steps_left));
        let shared = [&groups.of_requests].into_iter().chain((!route.is_open).then_some(&groups.of_callers));
        shared.filter(|group| !group.forbids.is_empty()).chain(binding.map(|(_, group)| group)).collect()
    }

    /// The statements that decide on HTTP methods, or else on this other action, and how much of a request they read.
    /// A `permit` for any action covers only methods; it must name other actions explicitly.
    pub(crate) fn about(&self, action: Option<&str>) -> Result<(Arc<StatementSet>, ContextUse), String> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let Some(action) = action else { return Ok((Arc::clone(&self.all), self.context)) };
        // Statements that name other actions stay in the set. They fail on their scope, before they read the context.
        let explicit = self.explicit.get_or_init(|| {
            let explicit = self.all.cedar.policies().filter(|policy| {
                policy.effect() == Effect::Forbid || !matches!(policy.action_constraint(), ActionConstraint::Any)
            });
            let cedar = PolicySet::from_policies(explicit.cloned()).map_err(|error| error.to_string())?;
            StatementSet::divided(
                cedar,
                self.all.denied_paths.clone(),
                self.all.denying_roles.clone(),
                &self.needed_attributes,
            )
        });
        let named = self.context_by_action.get(&action_uid(action)).copied().unwrap_or_default();
        Ok((explicit.clone()?, named.max(self.context_of_forbids)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Policy, Principal, PrincipalId, RequestAttributes, RoutePolicies};
    use machine::Name;
    use std::collections::BTreeMap;

    #[test]
    fn statements_decide_alike_however_they_are_grouped() {
        let texts = [
            "permit(principal, action, resource);",
            r#"permit(principal, action in [Action::"GET", Action::"SEE"], resource);"#,
            r#"@from_environments("any") permit(principal, action == Action::"GET", resource) when { context.path == "/" };"#,
            r#"forbid(principal, action, resource) when { context.host == "bad" };"#,
            r#"forbid(principal, action == Action::"PUT", resource) when { principal.missing == "a" };"#,
        ];
        let name = |text: &str| Name::new(text).unwrap();
        let read = |(number, text)| Policy::read(&name(&format!("p{number}")), text).unwrap().statements;
        let statements: Vec<Statement> = texts.into_iter().enumerate().flat_map(read).collect();
        let group = |members: usize| {
            StatementGroup::new((0..).zip(&statements).filter(|(at, _)| members >> at & 1 == 1).map(|(_, one)| one))
        };
        let decide = |groups: &[&StatementGroup], action: &str, host: &str, environment: &str| {
            let policies = RoutePolicies::new(&name("r"), &BTreeMap::new(), groups).unwrap();
            let policies = if action == "SEE" { policies.about(action, groups).unwrap() } else { policies };
            let (id, client) = (PrincipalId::Subject("a/b"), [127, 0, 0, 1].into());
            let principal = Principal { id, roles: Vec::new(), attributes: vec![("env", environment)] };
            let request = RequestAttributes {
                scopes: &[],
                claims: None,
                key_id: &"",
                host,
                path: "/",
                params: &[],
                scheme: "http",
                client,
            };
            policies.within(Some(&"prod".to_owned())).evaluate(&principal, action, &request)
        };
        for (general, own) in (0..32).flat_map(|one| (0..one).map(move |other| (one, other))) {
            if general & own != 0 || (general | own) < 0b11100 {
                continue;
            }
            let (whole, general, own) = (group(general | own), group(general), group(own));
            for case in [("GET", "h", "prod"), ("GET", "h", "test"), ("GET", "bad", "prod"), ("PUT", "h", "prod")] {
                let (action, host, environment) = case;
                let expected = decide(&[&whole], action, host, environment);
                assert_eq!(decide(&[&general, &own], action, host, environment), expected, "{case:?}");
                assert_eq!(decide(&[&own, &general], action, host, environment), expected, "{case:?}");
            }
        }
        let failed = decide(&[&group(0b00001), &group(0b10000)], "PUT", "h", "prod");
        assert_eq!((failed.allowed, failed.failed_forbid.as_deref()), (false, Some("p4")));
        assert!(!decide(&[&group(0b00101)], "SEE", "h", "prod").allowed, "a permit for any action covers only methods");
        assert!(decide(&[&group(0b00010), &group(0b01000)], "SEE", "h", "prod").allowed);
        assert!(!decide(&[&group(0b00010), &group(0b01000)], "SEE", "bad", "prod").allowed);
    }
}
