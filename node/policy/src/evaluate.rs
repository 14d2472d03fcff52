//! Evaluates the policies that can apply to a route.
//!
//! Cedar skips a statement whose condition fails, for example on a missing attribute. Here a `forbid` that fails denies,
//! because otherwise one bad value would lift it. [`PolicyDecision::errors`] lists all failures.

use super::{
    ContextUse, ParameterUse, StatementGroup, action_uid, anonymous_uid, consumer_uid,
    group::{CallerMark, StatementSet},
    names_anonymous, role_uid, route_uid, subject_uid,
};
use cedar_policy::{
    AuthorizationError, Authorizer, Context, Decision, Effect, Entities, Entity, EntityUid, PolicyId, PolicySet,
    Request, RestrictedExpression, Schema,
};
use machine::Name;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    net::IpAddr,
    sync::Arc,
};

/// Stack size of every thread that evaluates policies. Must be large enough for the deepest accepted policy. If Cedar
/// runs out of stack, the statement fails. Unused stack costs only address space.
pub const STACK_BYTES: usize = 8 << 20;

/// The attribute that names the environment of a consumer or route.
pub const ENVIRONMENT: &str = "env";

/// The annotation that makes a `permit` also admit callers from other environments: `@from_environments("staging,
/// test")`, or `"any"`.
pub const FROM_ENVIRONMENTS: &str = "from_environments";

/// The policies that can apply to one route, and the route as a Cedar entity.
pub struct RoutePolicies {
    /// None is empty. They decide as one set would.
    pub(crate) sets: Vec<Arc<StatementSet>>,
    pub(crate) context: ContextUse,
    pub(crate) route: EntityUid,
    pub(crate) entity: Arc<Entity>,
    /// The environment that callers are restricted to, or `None` if the route accepts all environments.
    pub(crate) environment: Option<String>,
    /// False if only `forbid`s and the environment decide.
    pub(crate) needs_permit: bool,
    pub(crate) singles_out_subjects: bool,
    /// The statements that read parameters and have selected this route by their conditions.
    pub(crate) selected: Vec<Arc<StatementGroup>>,
    /// What all statements read of a path's parameters.
    pub(crate) parameters: Vec<Arc<ParameterUse>>,
}

/// The caller, as policies see it.
#[derive(Clone, Debug)]
pub struct Principal<'a> {
    /// The caller's entity id.
    pub id: PrincipalId<'a>,
    /// The caller's roles.
    pub roles: Vec<&'a str>,
    /// The caller's attributes.
    pub attributes: Vec<(&'a str, &'a str)>,
}

/// The entity type and id of a caller.
#[derive(Clone, Copy, Debug)]
pub enum PrincipalId<'a> {
    /// `Consumer::"acme"`
    Consumer(&'a Name),
    /// `Subject::"corp/alice"`: a token subject that is not a consumer.
    Subject(&'a str),
    /// A caller without a credential. Only a `permit` whose scope says `principal is Anonymous` admits it.
    Anonymous,
}

impl Principal<'_> {
    /// A caller without a credential. It has no roles and no attributes.
    pub const ANONYMOUS: Self = Self { id: PrincipalId::Anonymous, roles: Vec::new(), attributes: Vec::new() };

    /// The attributes of a token's subject, such as `corp/alice`.
    #[must_use]
    pub fn subject_attributes(name: &str) -> [(&str, &str); 2] {
        let (issuer, subject) = name.split_once('/').unwrap_or((name, ""));
        [("issuer", issuer), ("subject", subject)]
    }
}

/// The request attributes that policies can read as `context`.
#[derive(Clone, Copy)]
pub struct RequestAttributes<'a> {
    /// The scopes of the credential.
    pub scopes: &'a [&'a str],
    /// The claims, if the credential is a token.
    pub claims: Option<&'a Map<String, Value>>,
    /// The public part of the API key.
    pub key_id: &'a dyn fmt::Display,
    /// The host in lower case, without the port.
    pub host: &'a str,
    /// The canonical path.
    pub path: &'a str,
    /// The name and the decoded value of each of the path's parameters. Only [`ContextUse::Parameters`] reads them.
    pub params: &'a [(&'a str, String)],
    /// `http` or `https`.
    pub scheme: &'a str,
    /// The client's address.
    pub client: IpAddr,
}

/// The result of evaluating policies for a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyDecision {
    /// Whether a policy permits the request and none forbids it.
    pub allowed: bool,
    /// Whether a policy would permit the request, but the caller's environment differs from the route's.
    pub is_of_other_environment: bool,
    /// The policies that decided, by name.
    pub policies: Vec<String>,
    /// The first by name of the `forbid`s that deny the request because they could not be evaluated.
    pub failed_forbid: Option<String>,
    /// Policies that could not be evaluated, and why.
    pub errors: Vec<String>,
}

impl RoutePolicies {
    /// The policies that decide on a route's HTTP methods, from the groups of statements that can apply to it.
    ///
    /// # Errors
    /// Two statements have the same id. One would be lost, and it could be a `forbid`. Names are unique within a
    /// cluster, so this cannot happen with statements from one cluster.
    pub fn new(route: &Name, attributes: &BTreeMap<Name, String>, groups: &[&StatementGroup]) -> Result<Self, String> {
        let uid = route_uid(route.as_str());
        let selective = groups.iter().flat_map(|group| &group.selective);
        let selected = selective.filter(|(reads, _)| reads.selects(route.as_str(), attributes));
        let selected = selected.map(|(_, group)| Arc::clone(group)).collect();
        let attributes = attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Self::gather(uid.clone(), Arc::new(entity(uid, attributes, HashSet::new())), groups, selected, None)
    }

    /// The policies of the same route and groups that decide on an action other than a method, in any environment.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn about(&self, action: &str, groups: &[&StatementGroup]) -> Result<Self, String> {
        Self::gather(self.route.clone(), Arc::clone(&self.entity), groups, self.selected.clone(), Some(action))
    }

    fn gather(
        route: EntityUid,
        entity: Arc<Entity>,
        groups: &[&StatementGroup],
        selected: Vec<Arc<StatementGroup>>,
        action: Option<&str>,
    ) -> Result<Self, String> {
        let mut groups: Vec<&StatementGroup> = groups.to_vec();
        groups.extend(selected.iter().map(|group| &**group));
        let (mut sets, mut context) = (Vec::new(), ContextUse::Nothing);
        for group in &groups {
            let (set, reads) = group.about(action)?;
            context = context.max(reads);
            sets.extend((!set.cedar.is_empty()).then_some(set));
        }
        let singles_out_subjects = groups.iter().any(|group| group.singles_out_subjects);
        let parameters = groups.iter().flat_map(|group| &group.parameters).cloned().collect();
        Ok(Self {
            sets,
            context,
            route,
            entity,
            environment: None,
            needs_permit: true,
            singles_out_subjects,
            selected,
            parameters,
        })
    }

    /// Admits every request that no `forbid` and no environment denies.
    #[must_use]
    pub fn without_permits(self) -> Self {
        Self { needs_permit: false, ..self }
    }

    /// Whether a request is denied unless a `permit` applies.
    #[must_use]
    pub const fn needs_permit(&self) -> bool {
        self.needs_permit
    }

    /// Whether a `forbid` names a `Subject`, or reads the attributes of one.
    #[must_use]
    pub const fn singles_out_subjects(&self) -> bool {
        self.singles_out_subjects
    }

    /// Whether a caller can be denied because it has this role.
    #[must_use]
    pub fn may_deny_role(&self, role: &str) -> bool {
        self.sets.iter().any(|set| set.denying_roles.contains(role))
    }

    /// Denies callers from other environments, unless a policy with [`FROM_ENVIRONMENTS`] permits them. The environment
    /// is the `env` attribute of a route or consumer.
    #[must_use]
    pub fn within(self, environment: Option<&String>) -> Self {
        Self { environment: environment.cloned(), ..self }
    }

    /// How much of a request these policies read.
    #[must_use]
    pub const fn context(&self) -> ContextUse {
        self.context
    }

    /// The patterns of `context.path` whose match can lead to a denial. Each is a list of texts with a wildcard between
    /// each two, or is empty if the path is compared with something other than a literal.
    pub fn denied_paths(&self) -> impl Iterator<Item = &[String]> {
        self.sets.iter().flat_map(|set| &set.denied_paths).map(|pieces| &**pieces)
    }

    /// Like [`Self::denied_paths`], for the literals that `context.params` is compared with. Each has its parameter's name.
    pub fn denied_parameters(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.parameters.iter().flat_map(|reads| &reads.denied).map(|(name, pieces)| (name.as_str(), &**pieces))
    }

    /// Decides a request. Nothing is permitted by default.
    #[must_use]
    pub fn evaluate(&self, principal: &Principal<'_>, method: &str, request: &RequestAttributes<'_>) -> PolicyDecision {
        if self.sets.is_empty() && self.needs_permit {
            return PolicyDecision::default();
        }
        // Converting names and strings to entities cannot fail. If it did, the request would be denied.
        let Some((entities, request)) = self.question(principal, method, request, None) else {
            return PolicyDecision::default();
        };
        let other = self.other_environment(principal);
        let (mut permits, mut forbids, mut failed, mut errors) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut is_let_in = other.is_none();
        let marks = || {
            let uids = principal.roles.iter().map(|role| role_uid(role)).chain(request.principal().cloned());
            let attribute =
                |(name, value): &(&str, &str)| CallerMark::Attribute((*name).to_owned(), (*value).to_owned());
            uids.map(CallerMark::Entity).chain(principal.attributes.iter().map(attribute))
        };
        for set in self.sets.iter().flat_map(|set| set.parts_for(marks)) {
            let response = Authorizer::new().is_authorized(&request, set, &entities);
            // The reasons of a denial are the `forbid`s that apply. It has none if no statement applies.
            let reasons = || response.diagnostics().reason();
            if response.decision() == Decision::Allow {
                // A `permit` that was written for all identified callers must not open a route.
                let counts = |policy: &&PolicyId| {
                    !matches!(principal.id, PrincipalId::Anonymous) || set.policy(policy).is_some_and(names_anonymous)
                };
                permits.extend(reasons().filter(counts).map(ToString::to_string));
                is_let_in |= other.is_some_and(|other| reasons().any(|policy| lets_in(set, policy, other)));
            } else {
                forbids.extend(reasons().map(ToString::to_string));
            }
            for error in response.diagnostics().errors() {
                let AuthorizationError::PolicyEvaluationError(failure) = error;
                let is_permit = set.policy(failure.policy_id()).is_some_and(|it| it.effect() == Effect::Permit);
                failed.extend((!is_permit).then(|| failure.policy_id().to_string()));
                errors.push(error.to_string());
            }
        }
        let failed_forbid = failed.iter().min().cloned();
        forbids.append(&mut failed);
        let allowed = forbids.is_empty() && (!permits.is_empty() || !self.needs_permit);
        if allowed && !is_let_in {
            return PolicyDecision { is_of_other_environment: true, ..PolicyDecision::default() };
        }
        let mut policies = if allowed { permits } else { forbids };
        policies.sort();
        PolicyDecision { allowed, is_of_other_environment: false, policies, failed_forbid, errors }
    }

    /// The denial of a `caller` that [`Self::evaluate`] allows, by a `forbid` on the `subject` of its token, such as
    /// `corp/alice`. A `forbid` that would match any subject does not count: `principal is Subject` is meant for the
    /// tokens that name no consumer.
    #[must_use]
    pub fn deny_subject(
        &self,
        caller: &Principal<'_>,
        subject: &str,
        method: &str,
        request: &RequestAttributes<'_>,
    ) -> Option<PolicyDecision> {
        let denial = |id, subject: &str| {
            let attributes = caller.attributes.iter().copied().chain(Principal::subject_attributes(subject)).collect();
            let decision = self.evaluate(&Principal { id, roles: caller.roles.clone(), attributes }, method, request);
            (!decision.allowed && !decision.policies.is_empty()).then_some(decision)
        };
        denial(caller.id, subject).or_else(|| {
            let mut own = denial(PrincipalId::Subject(subject), subject)?;
            let of_any = denial(PrincipalId::Subject(""), "").unwrap_or_default().policies;
            own.policies.retain(|policy| !of_any.contains(policy));
            own.failed_forbid.take_if(|policy| of_any.contains(policy));
            (!own.policies.is_empty()).then_some(own)
        })
    }

    /// The name of each statement's document, and whether the statement is a `permit`.
    pub fn effects(&self) -> impl Iterator<Item = (&str, bool)> {
        self.statements().map(|it| (crate::document_of(it.id().as_ref()), it.effect() == Effect::Permit))
    }

    /// All statements.
    pub(crate) fn statements(&self) -> impl Iterator<Item = &cedar_policy::Policy> {
        self.sets.iter().flat_map(|set| set.cedar.policies())
    }

    /// The caller's environment, if it differs from the route's.
    fn other_environment<'p>(&self, principal: &Principal<'p>) -> Option<&'p str> {
        let own = self.environment.as_deref()?;
        let (_, of_caller) = principal.attributes.iter().find(|(name, _)| *name == ENVIRONMENT)?;
        (*of_caller != own).then_some(*of_caller)
    }

    /// Builds the entities and request for Cedar. With a schema, returns `None` unless they conform; tests use this to
    /// keep both in sync.
    pub(crate) fn question(
        &self,
        principal: &Principal<'_>,
        method: &str,
        request: &RequestAttributes<'_>,
        schema: Option<&Schema>,
    ) -> Option<(Entities, Request)> {
        let uid = match principal.id {
            PrincipalId::Consumer(name) => consumer_uid(name.as_str()),
            PrincipalId::Subject(subject) => subject_uid(subject),
            PrincipalId::Anonymous => anonymous_uid(),
        };
        let roles = principal.roles.iter().map(|role| role_uid(role)).collect();
        let entities = [entity(uid.clone(), principal.attributes.iter().copied(), roles), Entity::clone(&self.entity)];
        let entities = Entities::from_entities(entities, schema).ok()?;
        let context = self.context_of(request)?;
        let request = Request::new(uid, action_uid(method), self.route.clone(), context, schema).ok()?;
        Some((entities, request))
    }

    fn context_of(&self, request: &RequestAttributes<'_>) -> Option<Context> {
        let text = |value: &str| RestrictedExpression::new_string(value.to_owned());
        let scopes =
            || ("scopes".to_owned(), RestrictedExpression::new_set(request.scopes.iter().map(|name| text(name))));
        let claims = || {
            let claims = request.claims.into_iter().flatten();
            let claims = claims.filter_map(|(name, value)| Some((name.clone(), expression(value)?)));
            Some(("claims".to_owned(), RestrictedExpression::new_record(claims).ok()?))
        };
        let client = || ("client".to_owned(), RestrictedExpression::new_ip(request.client.to_string()));
        let of_request = || {
            Some([
                scopes(),
                claims()?,
                ("key_id".to_owned(), text(&request.key_id.to_string())),
                ("host".to_owned(), text(request.host)),
                ("path".to_owned(), text(request.path)),
                ("scheme".to_owned(), text(request.scheme)),
                client(),
            ])
        };
        match self.context {
            ContextUse::Nothing => Some(Context::empty()),
            ContextUse::Credential => Context::from_pairs([scopes(), claims()?]).ok(),
            ContextUse::Client => Context::from_pairs([scopes(), claims()?, client()]).ok(),
            ContextUse::Request => Context::from_pairs(of_request()?).ok(),
            ContextUse::Parameters => {
                let params = request.params.iter().map(|(name, value)| ((*name).to_owned(), text(value.as_str())));
                let params = ("params".to_owned(), RestrictedExpression::new_record(params).ok()?);
                Context::from_pairs(of_request()?.into_iter().chain([params])).ok()
            }
        }
    }
}

/// Whether a policy also admits callers from this environment.
fn lets_in(set: &PolicySet, policy: &PolicyId, environment: &str) -> bool {
    let named = set.policy(policy).and_then(|policy| policy.annotation(FROM_ENVIRONMENTS));
    named.is_some_and(|named| {
        named.split(',').any(|name| matches!(name.trim(), name if name == environment || name == "any"))
    })
}

impl fmt::Debug for RoutePolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Policies({}, {:?})", self.statements().count(), self.context)
    }
}

/// Converts a claim to a Cedar value. Cedar has no null and no fractions, so such claims are omitted.
pub(crate) fn expression(claim: &Value) -> Option<RestrictedExpression> {
    Some(match claim {
        Value::Null => return None,
        Value::Bool(value) => RestrictedExpression::new_bool(*value),
        Value::Number(number) => RestrictedExpression::new_long(number.as_i64()?),
        Value::String(text) => RestrictedExpression::new_string(text.clone()),
        Value::Array(items) => RestrictedExpression::new_set(items.iter().filter_map(expression)),
        Value::Object(members) => {
            let members = members.iter().filter_map(|(name, value)| Some((name.clone(), expression(value)?)));
            RestrictedExpression::new_record(members).ok()?
        }
    })
}

/// Builds a Cedar entity with string attributes.
fn entity<'a>(
    uid: EntityUid,
    attributes: impl Iterator<Item = (&'a str, &'a str)>,
    parents: HashSet<EntityUid>,
) -> Entity {
    let attributes =
        attributes.map(|(name, value)| (name.to_owned(), RestrictedExpression::new_string(value.to_owned()))).collect();
    // Strings cannot fail to evaluate. The fallback keeps the entity's name and drops its attributes.
    Entity::new(uid.clone(), attributes, parents.clone()).unwrap_or_else(|_| Entity::new_no_attrs(uid, parents))
}
