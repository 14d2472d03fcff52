//! All documents of a cluster, current or planned, and the checks that need the whole set: references, overlapping
//! routes, limits and the routes that use them, and the entities that policies name.

mod conditions;
mod fallback;
mod forbids;
mod idle_forbids;
mod idle_guards;
mod in_flight;
mod index;
mod inheritance;
mod issuers;
mod limit;
mod listeners;
mod mcp;
mod offline;
mod option_needs;
mod overlaps;
mod parameters;
mod policy_text;
mod ports;
mod proxy_headers;
mod references;
mod shared_claims;
mod shared_roles;
mod statements;
mod supplied_headers;
mod surroundings;
mod suspension;
#[cfg(test)]
mod tests;
mod upstream_needs;
mod wildcards;

pub(crate) use conditions::is_open;
pub(crate) use fallback::is_displaced;
pub use index::{CertificateOwners, ResourceIndex};
pub(crate) use index::{IndexChanges, IndexedRoute};
pub(crate) use issuers::UNNAMED_ISSUERS;
pub(crate) use limit::named_by as limits_named_by;
pub use limit::plan_warnings;
pub use policy_text::PolicyTextChange;
pub(crate) use references::secrets_of;
pub(crate) use wildcards::check_wildcards;

use super::{
    Diagnostic, ResourceKind,
    budget::WorkBudget,
    document::IssuerChoice,
    document::{CertificateDocument, Issuer, OWN_KEYS, RequestValidation, Resource, Route, ValidationMode},
    is_internal_secret,
    parse::path_of,
    plan::for_team::NO_PERMIT,
    read::{DocumentReader, Path},
    route::{PartOrigin, RouteIntent},
    suggestion::policy_remedy,
    tree,
};
use machine::{
    Name, Registry,
    resource::{Document, Kind},
};
use policy::{ENTITY_TYPES, Policy, PolicyReference, RouteScope, nearest};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Checking stops after this many unparsable policies. Each costs milliseconds, and more would not be reported.
const WRONG_POLICIES_MAX: usize = 100;

/// Documents by kind and name. A document that this release cannot read is kept as the reason why.
#[derive(Debug, Default)]
pub struct ResourceSet {
    /// Keyed by kind and name. An error if this release cannot read the document.
    pub documents: BTreeMap<(Kind, Name), Result<Resource, String>>,
    /// The cluster's other documents, if the set holds only those around a change: see [`ResourceSet::around`].
    pub(crate) surroundings: Option<ResourceIndex>,
}

/// An error or warning about a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of the resource.
    pub resource_kind: ResourceKind,
    /// The resource's name.
    pub name: Name,
    /// `paths[1]`; empty for the whole resource.
    pub field: String,
    /// Bytes into the text of a policy.
    pub offset: Option<usize>,
    /// The other resource involved. The diagnostic points there if the file does not contain the first one.
    pub other: Option<(ResourceKind, Name)>,
    /// What is wrong, for the author of the file.
    pub message: String,
}

impl Finding {
    /// The diagnostic for a stored resource, which has no place in a file.
    pub(crate) fn without_file(self) -> Diagnostic {
        let field = path_of(self.resource_kind, &self.name, &self.field);
        Diagnostic { file: String::new(), line: 0, column: 0, field, message: self.message }
    }
}

/// The result of checking a resource set.
#[derive(Debug, Default)]
pub struct Findings {
    /// Errors, which block the change.
    pub errors: Vec<Finding>,
    /// Errors that a resource outside the set could cure, such as an unknown name. They block the change too, but a
    /// check without a cluster cannot report them.
    pub unresolved: Vec<Finding>,
    /// Protections that do not apply as they are written. Each blocks only the change that causes it, or that writes its
    /// resource or the other one involved, because an earlier release may have stored it.
    pub unprotected: Vec<Finding>,
    /// Like [`Self::unprotected`], but each blocks only the change that writes its resource. A deletion can make a right
    /// resource look mistaken.
    pub mistaken: Vec<Finding>,
    /// Warnings, which do not block the change.
    pub warnings: Vec<Finding>,
}

/// The facts about consumers and the change that are needed to check policies.
pub trait Callers {
    /// Whether there is a consumer of this name.
    fn has_consumer(&self, name: &str) -> bool;
    /// Whether any consumer has this role.
    fn has_role(&self, name: &str) -> bool;
    /// The attributes of all consumers; `None` if there is no consumer.
    fn attributes(&self) -> Option<BTreeSet<&Name>>;
    /// Whether the change names this document.
    fn names(&self, kind: Kind, name: &Name) -> bool;
    /// The team that owns a document after the change.
    fn team_of(&self, _kind: Kind, _name: &Name) -> Option<&Name> {
        None
    }
    /// Whether the change creates this issuer, moves it to another team, or gives it another introspection endpoint.
    fn adds_issuer(&self, _name: &Name, _issuer: &Issuer) -> bool {
        false
    }
    /// Whether the cluster may have other routes and consumers than these.
    fn is_offline(&self) -> bool {
        false
    }
    /// Whether the change deletes a route, or changes which requests one matches.
    fn displaces_routes(&self) -> bool {
        false
    }
    /// What the change does to the text of a policy.
    fn text_change(&self, policy: &Name, text: &str) -> PolicyTextChange;
}

/// Parses a stored document.
///
/// # Errors
/// Why this release cannot read it.
pub fn stored(kind: Kind, name: &Name, document: &Document) -> Result<Resource, String> {
    let json = serde_json::from_slice(&document.bytes).map_err(|error| error.to_string())?;
    let node = tree::from_json(json);
    let mut reader = DocumentReader::new("");
    let section = Path::Key(&Path::Root, kind.as_str());
    let resource = reader.resource(ResourceKind::Document(kind), &node, &Path::Key(&section, name.as_str()));
    match (resource, reader.places.first()) {
        (Some(resource), None) => Ok(resource),
        (_, Some(place)) => Err(format!("{}: {}", place.field, place.message)),
        (None, None) => Err("it cannot be read".to_owned()),
    }
}

impl ResourceSet {
    /// Everything that the registry holds.
    pub fn of(registry: &Registry) -> Self {
        let documents = registry
            .documents
            .iter()
            .map(|((kind, name), document)| ((*kind, name.clone()), stored(*kind, name, document)))
            .collect();
        Self { documents, surroundings: None }
    }

    /// Adds or replaces a resource.
    pub fn put(&mut self, kind: Kind, name: Name, resource: Resource) {
        self.documents.insert((kind, name), Ok(resource));
    }

    /// Removes a resource, if it is there.
    pub fn remove(&mut self, kind: Kind, name: &Name) {
        self.documents.remove(&(kind, name.clone()));
    }

    /// Whether there is such a resource.
    pub fn has(&self, kind: Kind, name: &Name) -> bool {
        let key = (kind, name.clone());
        self.documents.contains_key(&key)
            || self.surroundings.as_ref().is_some_and(|all| all.documents.contains_key(&key))
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&Name, &Result<Resource, String>)> {
        self.documents.iter().filter(move |((of, _), _)| *of == kind).map(|((_, name), resource)| (name, resource))
    }

    /// All readable routes.
    pub fn routes(&self) -> impl Iterator<Item = (&Name, &Route)> {
        self.of_kind(Kind::Route).filter_map(|(name, resource)| match resource {
            Ok(Resource::Route(route)) => Some((name, &**route)),
            _ => None,
        })
    }

    /// Checks the whole set.
    pub(crate) fn check(&self, callers: &impl Callers, budget: &mut WorkBudget) -> Findings {
        let mut findings = Findings::default();
        self.check_references(&mut findings);
        self.check_response_rules(callers, budget, &mut findings);
        self.check_issuers(callers, &mut findings);
        self.check_overlaps(callers, budget, &mut findings);
        self.check_limits(&mut findings);
        self.check_in_flight(callers, &mut findings);
        self.check_supplied_headers(&mut findings);
        self.check_undone_headers(&mut findings);
        self.check_upstream_needs(callers, &mut findings);
        self.check_suspensions(&mut findings);
        self.check_certificates(&mut findings);
        self.check_ports(callers, &mut findings);
        self.check_policies(callers, &mut findings);
        self.drop_inherited(&mut findings);
        findings
    }

    fn has_issuers(&self) -> bool {
        self.of_kind(Kind::Issuer).next().is_some()
    }

    fn check_certificates(&self, findings: &mut Findings) {
        let ordered = |resource: &_| matches!(resource, Ok(Resource::Certificate(CertificateDocument::Ordered(_))));
        for (name, _) in self.of_kind(Kind::Certificate).filter(|(_, resource)| ordered(resource)) {
            if machine::secret::of_certificate(name).is_none() {
                let message =
                    "the name is too long for the secret that stores the certificate's key (maximum 108 characters)";
                findings.error(Kind::Certificate, name, "", message.to_owned());
            }
        }
    }

    fn check_references(&self, findings: &mut Findings) {
        let has_issuers = self.has_issuers();
        for (name, resource) in self.of_kind(Kind::Upstream) {
            if let Ok(Resource::Upstream(upstream)) = resource
                && let Some(issuer) = &upstream.identity_token
            {
                self.check_own_issuer(issuer, (Kind::Upstream, name, "identity_token"), findings);
            }
        }
        for (name, route) in self.routes() {
            for (upstream, field) in route.upstreams() {
                if !self.has(Kind::Upstream, upstream) {
                    findings.missing(Kind::Route, name, &field, format!("unknown upstream {upstream:?}"));
                }
            }
            if let Some((issuer, field)) = route.destination.issuer() {
                self.check_own_issuer(issuer, (Kind::Route, name, field), findings);
            }
            if let Some(RequestValidation { description, .. }) = &route.validate {
                let (kind, document) = description.document();
                if !self.has(kind, document) {
                    findings.missing(Kind::Route, name, description.field(), format!("unknown {kind} {document:?}"));
                }
            }
            if !route.accept_teams.is_empty() && route.authenticate.is_open() {
                findings.error(Kind::Route, name, "accept_teams", "an open route identifies no callers".to_owned());
            }
            for (index, team) in route.accept_teams.iter().enumerate().filter(|(_, team)| !self.has(Kind::Team, team)) {
                findings.missing(
                    Kind::Route,
                    name,
                    &format!("accept_teams[{index}]"),
                    format!("unknown team {team:?}"),
                );
            }
            Self::check_answers(name, route, findings);
            Self::check_masks(name, route, findings);
            idle_guards::check(name, route, findings);
            let methods = route.authenticate.methods().iter().enumerate();
            for (index, method) in methods.flat_map(|(index, method)| method.each().iter().map(move |one| (index, one)))
            {
                let field = format!("authenticate[{index}]");
                match method.issuers() {
                    Some(IssuerChoice::Named(issuer)) if !self.has(Kind::Issuer, issuer) => {
                        findings.missing(Kind::Route, name, &field, format!("unknown issuer {issuer:?}"));
                    }
                    Some(IssuerChoice::Prefixed(prefix))
                        if !self.of_kind(Kind::Issuer).any(|(issuer, _)| method.takes_tokens_of(issuer)) =>
                    {
                        let message = format!("no issuer's name begins with {prefix:?}, so no token is accepted");
                        findings.warning(Kind::Route, name, &field, message);
                    }
                    Some(IssuerChoice::Any) if !has_issuers => {
                        let message = "no issuer is defined, so no token is accepted: add one under issuers".to_owned();
                        findings.warning(Kind::Route, name, &field, message);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Rejects a reference that would make the cluster sign tokens for an external issuer.
    fn check_own_issuer(&self, issuer: &Name, (kind, name, field): (Kind, &Name, &str), findings: &mut Findings) {
        let named = self.documents.get(&(Kind::Issuer, issuer.clone()));
        if !matches!(named, Some(Ok(Resource::Issuer(issuer))) if issuer.has_own_keys()) {
            let message = format!(
                "no issuer {issuer:?} has its tokens signed by the cluster: define one with jwks_url: {OWN_KEYS}"
            );
            let list = if named.is_some() { &mut findings.errors } else { &mut findings.unresolved };
            list.push(finding(kind, name, field, message));
        }
    }

    /// Rejects response validation against an API whose response descriptions do not compile.
    /// Each API is compiled once, and only if the change names it or a route that validates its responses.
    fn check_response_rules(&self, callers: &impl Callers, budget: &mut WorkBudget, findings: &mut Findings) {
        let mut checked = BTreeMap::new();
        for (name, route) in self.routes() {
            let Some(RequestValidation { description, responses: Some(_), .. }) = &route.validate else { continue };
            let (kind, document) = description.document();
            if (callers.names(Kind::Route, name) || callers.names(kind, document))
                && let Some(Ok(Resource::Api(api))) = self.documents.get(&(kind, document.clone()))
                && let Err(error) = checked.entry(document).or_insert_with(|| budget.descriptions.check_responses(api))
            {
                let place = error.pointer.replace('/', ".").replace("~1", "/");
                findings.error(Kind::Route, name, "validate.responses", format!("{kind} {document}{place}: {error}"));
            }
        }
    }

    /// Rejects paths that would silently mask nothing.
    fn check_masks(name: &Name, route: &Route, findings: &mut Findings) {
        for (index, mask) in route.mask.iter().enumerate() {
            for (field, path) in mask.rule.fields.iter().enumerate() {
                if let Some(message) = path.warning() {
                    let found = finding(Kind::Route, name, &format!("mask[{index}].fields[{field}]"), message);
                    findings.unless_intended(route, RouteIntent::Literal, found);
                }
            }
        }
    }

    /// Rejects options that buffer responses on a route with a cache.
    fn check_answers(name: &Name, route: &Route, findings: &mut Findings) {
        const VALIDATED: &str = "validate.responses";
        let mut held = route.firewall.as_ref().filter(|firewall| firewall.responses).map(|_| "firewall.responses");
        if let Some(RequestValidation { responses: Some(mode), .. }) = &route.validate {
            held = held.or((*mode == ValidationMode::Block).then_some(VALIDATED));
        }
        held = held.or(route.translate.map(|_| "translate"));
        if let Some(field) = held.filter(|_| route.cache.is_some()) {
            let message = "buffers whole responses, but the cache streams them: leave out one of the two";
            findings.error(Kind::Route, name, field, message.to_owned());
        }
    }

    /// Rejects references to secrets that are not set. Looks in the registry, because a file cannot contain secrets.
    pub fn check_secrets(&self, registry: &Registry, findings: &mut Findings) {
        for (kind, name, field, secret) in self.sealed_secrets() {
            if is_internal_secret(secret) {
                let message = format!("the secret {secret:?} is reserved for the cluster: use another one");
                findings.error(kind, name, &field, message);
            } else if !registry.secrets.contains_key(secret) {
                let message =
                    format!("unknown secret {secret:?}: set it first, with `quoratectl secrets set {secret}`");
                findings.missing(kind, name, &field, message);
            }
        }
    }

    fn check_policies(&self, callers: &impl Callers, findings: &mut Findings) {
        let (mut permits_all, mut permitted) = (self.has_indexed_permit(None, callers), BTreeSet::new());
        let (has_issuers, mut open_teams) = (self.has_issuers(), BTreeSet::new());
        let mut all_read = true;
        let mut documents: Vec<(&Name, &str)> = Vec::new();
        for (name, resource) in self.of_kind(Kind::Policy).filter(|(name, _)| !self.is_indexed(name, callers)) {
            match resource {
                Ok(Resource::Policy(text)) => documents.push((name, text)),
                _ => all_read = false,
            }
        }
        let mut wrong = 0;
        // The checker reads all consumers and routes, and only the policies of the file need it.
        let mut checker = None;
        let mut statements = statements::PlannedStatements::new(self, callers);
        let mut caller_attributes = None;
        for ((name, text), policy) in documents.iter().zip(Policy::read_all(&documents)) {
            let policy = match policy {
                Ok(policy) => policy,
                Err(faults) => {
                    all_read = false;
                    findings.errors.extend(faults.into_iter().map(|fault| Finding {
                        offset: fault.offset,
                        ..finding(Kind::Policy, name, "", fault.message)
                    }));
                    wrong += 1;
                    if wrong == WRONG_POLICIES_MAX {
                        break;
                    }
                    continue;
                }
            };
            self.check_mentions((name, text), &policy, callers, has_issuers, findings);
            idle_forbids::check_values((name, text), &policy, findings);
            parameters::check_selection((name, text), &policy, findings);
            idle_forbids::CallerAttributes::check(&mut caller_attributes, (name, text), &policy, callers, findings);
            policy.statements.iter().for_each(|statement| statements.add(name, statement));
            let change = callers.text_change(name, text);
            if change != PolicyTextChange::Absent {
                let checker = checker.get_or_insert_with(|| self.policy_checker(callers));
                policy_text::check_schema(checker, name, text, &policy, change, findings);
            }
            for statement in policy.statements.into_iter().filter(|one| one.permits()) {
                match statement.scope {
                    RouteScope::Any => match callers.team_of(Kind::Policy, name) {
                        Some(team) => drop(open_teams.insert(team)),
                        None => permits_all = true,
                    },
                    RouteScope::One(route) => drop(permitted.insert(route)),
                    RouteScope::Never => {}
                }
            }
        }
        statements.check_shared_roles(findings);
        if !all_read {
            return;
        }
        statements.check_route_attributes(findings);
        statements.check_open_paths(findings);
        statements.check_parameters(findings);
        for (name, route) in self.routes().filter(|_| !permits_all) {
            if route.needs_permit()
                && !permitted.contains(name.as_str())
                && !callers.team_of(Kind::Route, name).is_some_and(|team| open_teams.contains(team))
                && !self.has_indexed_permit(Some(name), callers)
            {
                findings.warning(
                    Kind::Route,
                    name,
                    "",
                    format!("{NO_PERMIT}: every request will be rejected (403); {}", policy_remedy(name)),
                );
            }
        }
    }

    fn check_mentions(
        &self,
        (name, text): (&Name, &str),
        policy: &Policy,
        callers: &impl Callers,
        has_issuers: bool,
        findings: &mut Findings,
    ) {
        // Each position takes a search of the text, and a response has room for few findings.
        const POSITIONS_MAX: usize = 200;
        let searches = std::cell::Cell::new(0);
        for mention in policy.references() {
            let found = |message: String| Finding {
                offset: (searches.replace(searches.get() + 1) < POSITIONS_MAX)
                    .then(|| text.find(&mention.literal()))
                    .flatten(),
                ..finding(Kind::Policy, name, "", message)
            };
            match &mention {
                PolicyReference::Route(id) => {
                    let is_there = Name::new(id).is_ok_and(|route| self.has(Kind::Route, &route));
                    if !is_there {
                        findings.unresolved.push(found(format!("unknown route {id:?}")));
                    }
                }
                PolicyReference::Action(id) => {
                    let is_method = !id.is_empty()
                        && id.bytes().all(|byte| byte.is_ascii_uppercase() || matches!(byte, b'-' | b'_'));
                    if !is_method {
                        findings.errors.push(found(format!("{id:?} is not a method: write Action::\"GET\"")));
                    }
                }
                PolicyReference::Unknown(literal) => {
                    let named = literal.split("::").next().unwrap_or_default();
                    let message = match nearest(named, ENTITY_TYPES) {
                        Some(policy::ANONYMOUS) => {
                            format!("{literal}: anonymous callers have no name: write `principal is Anonymous`")
                        }
                        Some(meant) => format!("{literal}: did you mean {meant}?"),
                        None => {
                            format!("{literal}: unknown entity type; expected Consumer, Subject, Role, Route or Action")
                        }
                    };
                    findings.errors.push(found(message));
                }
                PolicyReference::Consumer(id) if !callers.has_consumer(id) => {
                    findings.warnings.push(found(format!("consumer {id:?} does not exist yet")));
                }
                PolicyReference::Subject(id) => {
                    let issuer = id.split_once('/').and_then(|(issuer, _)| Name::new(issuer).ok());
                    if !issuer.is_some_and(|issuer| callers.is_offline() || self.has(Kind::Issuer, &issuer)) {
                        let message = format!(
                            "no token can have the subject {id:?}: write ISSUER/SUBJECT with the name of an \
                             existing issuer"
                        );
                        findings.unprotected.push(found(message));
                    }
                }
                // With issuers, any role may come from a token.
                PolicyReference::Role(id) if !has_issuers && !callers.has_role(id) => {
                    findings.warnings.push(found(format!("no consumer has the role {id:?} yet")));
                }
                PolicyReference::Consumer(_) | PolicyReference::Role(_) => {}
            }
        }
    }
}

impl Findings {
    fn error(&mut self, kind: Kind, name: &Name, field: &str, message: String) {
        self.errors.push(finding(kind, name, field, message));
    }

    fn missing(&mut self, kind: Kind, name: &Name, field: &str, message: String) {
        self.unresolved.push(finding(kind, name, field, message));
    }

    fn unprotected(&mut self, kind: Kind, name: &Name, field: &str, message: String) {
        self.unprotected.push(finding(kind, name, field, message));
    }

    /// Adds an unprotected finding about `route`, unless the route says that it is meant.
    fn unless_intended(&mut self, route: &Route, intent: RouteIntent, found: Finding) {
        let is_of_base = matches!(route.origin(&found.field), Some(PartOrigin::BaseRoute(_)));
        let is_intended = route.intends(intent) || (is_of_base && route.origins.intents.contains(&intent));
        if !is_intended {
            self.unprotected.push(Finding { message: found.message + &intent.offer(), ..found });
        }
    }

    fn warning(&mut self, kind: Kind, name: &Name, field: &str, message: String) {
        self.warnings.push(finding(kind, name, field, message));
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.resource_kind, self.name, self.message)
    }
}

fn finding(kind: Kind, name: &Name, field: &str, message: String) -> Finding {
    let (resource_kind, name, field) = (ResourceKind::Document(kind), name.clone(), field.to_owned());
    Finding { resource_kind, name, field, offset: None, other: None, message }
}
