//! Authorization: the policies that can apply to the route decide, and the default is to deny. A decision that reads
//! no more of the request than its address is cached until the route's policies, the consumer or an issuer changes.

use crate::{
    decide::AccessRequest,
    fingerprint::Fingerprint,
    identify::{Caller, CredentialRef, Identity},
};
use http::Method;
use machine::{Name, View, consumer::Consumer, key::KeyScope};
use parking_lot::Mutex;
use policy::{ContextUse, PolicyDecision, Principal, PrincipalId, RequestAttributes, RoutePolicies};
use resources::compile::{Compiled, CompiledRoute};
use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::{Arc, Weak},
};
use tokens::Claims;

/// Maximum decisions cached per worker. A full cache is cleared; each lost entry costs a few microseconds to evaluate
/// again.
const REMEMBERED_MAX: usize = 65_536;
/// Maximum decisions of one caller that depend on its address. They are searched in turn, and the oldest gives way.
const ADDRESSES_MAX: usize = 32;
/// An action that is neither a method nor that of a mask.
const UNNAMED_ACTION: &str = "";

/// The request attributes that policies can read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestFacts<'a> {
    pub(crate) method: &'a Method,
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    /// The request's own path, if `path` may be another reading of it.
    pub(crate) written_path: Option<&'a str>,
    pub(crate) scheme: &'a str,
    pub(crate) client: IpAddr,
}

/// Cached policy decisions. Each names the policies and the consumer revision that it was made for, so requests that are
/// decided by different views can share a cache: see [`DecisionCache::survives`].
#[derive(Default)]
pub struct DecisionCache {
    by_consumer: HashMap<Name, Vec<CachedDecision>>,
    /// Keyed by a fingerprint of the token data that the decision read: [`KnownToken::read_by`].
    by_token: foldhash::HashMap<Fingerprint, Vec<CachedDecision>>,
    count: usize,
    /// Keyed by the address of the policies, which the weak reference keeps from being reused.
    anonymous: HashMap<(usize, Method), (Weak<RoutePolicies>, bool)>,
}

struct CachedDecision {
    /// Keeps the address from being reused, but not the policies alive.
    policies: Weak<RoutePolicies>,
    /// See [`consumer_revision`].
    revision: Option<u64>,
    method: Method,
    /// The API key's scopes, if the decision depends on them.
    scopes: Option<Arc<BTreeSet<KeyScope>>>,
    /// The client's address, if the decision depends on it.
    client: Option<IpAddr>,
    is_permitted: bool,
}

/// Returns whether a caller may use a route, plus the policy decision if policies were evaluated for this call.
pub(crate) fn is_permitted(
    view: &View,
    compiled: &Compiled,
    cache: Option<&Mutex<DecisionCache>>,
    route: &CompiledRoute,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> (bool, Option<Box<PolicyDecision>>) {
    let Some(policies) = &route.policies else { return (true, None) };
    let Some(identity) = identity else { return is_anonymous_permitted(compiled, cache, route, policies, facts) };
    let scopes = match &identity.credential {
        CredentialRef::Key { key, .. } if policies.context() != ContextUse::Nothing => key.scopes(),
        _ => None,
    };
    let client = (policies.context() == ContextUse::Client).then_some(facts.client);
    // Combined credentials are not cached: the cache key would have to include each of them.
    let is_single = !matches!(identity.credential, CredentialRef::All(_));
    let cache = cache.filter(|_| is_single && policies.context() < ContextUse::Request);
    let of_token = identity.token().map(|known| match known.origin {
        // The exchanged tokens of one consumer can come from different subjects.
        Some(_) if policies.singles_out_subjects() => known.read_by(ContextUse::Credential),
        _ => known.read_by(policies.context()),
    });
    let revision = consumer_revision(view, identity);
    let recall = |cache: &Mutex<DecisionCache>| {
        cache.lock().recall(identity, of_token, (policies, revision), facts.method, (scopes, client))
    };
    if let Some(known) = cache.and_then(recall) {
        return (known, None);
    }
    let key_id = identity.key_id();
    let request = RequestAttributes {
        scopes: &identity.scopes(),
        claims: claims(identity, policies),
        key_id: key_id.as_ref().map_or(&"", |id| id),
        host: facts.host,
        path: facts.path,
        params: &[],
        scheme: facts.scheme,
        client: facts.client,
    };
    let decision = with_parameters(route, policies, &request, facts.written_path, &|request| {
        of_method(compiled, route, facts.method, &|action| evaluate(view, policies, identity, action, request))
    });
    // A method with a hyphen can become the action of a mask while the policies stay the same. A failed `forbid` is
    // reported with each request.
    if let Some(cache) = cache.filter(|_| !facts.method.as_str().contains('-') && decision.failed_forbid.is_none()) {
        let remembered = CachedDecision {
            policies: Arc::downgrade(policies),
            revision,
            method: facts.method.clone(),
            scopes: scopes.cloned(),
            client,
            is_permitted: decision.allowed,
        };
        cache.lock().remember(identity, of_token, remembered);
    }
    (decision.allowed, Some(Box::new(decision)))
}

#[inline(never)]
fn is_anonymous_permitted(
    compiled: &Compiled,
    cache: Option<&Mutex<DecisionCache>>,
    route: &CompiledRoute,
    policies: &Arc<RoutePolicies>,
    facts: &RequestFacts<'_>,
) -> (bool, Option<Box<PolicyDecision>>) {
    // Anyone can invent methods, and would fill the cache with them.
    let is_usual =
        [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE].contains(facts.method);
    let cache = cache.filter(|_| is_usual && policies.context() <= ContextUse::Credential);
    let key = (Arc::as_ptr(policies).addr(), facts.method.clone());
    if let Some(known) = cache.and_then(|cache| Some(cache.lock().anonymous.get(&key)?.1)) {
        return (known, None);
    }
    let RequestFacts { host, path, scheme, client, .. } = *facts;
    let request = RequestAttributes { scopes: &[], claims: None, key_id: &"", host, path, params: &[], scheme, client };
    let decision = with_parameters(route, policies, &request, facts.written_path, &|request| {
        of_method(compiled, route, facts.method, &|action| policies.evaluate(&Principal::ANONYMOUS, action, request))
    });
    if let Some(mut cache) = cache.filter(|_| decision.failed_forbid.is_none()).map(Mutex::lock) {
        if cache.anonymous.len() >= REMEMBERED_MAX {
            cache.anonymous.clear();
        }
        cache.anonymous.insert(key, (Arc::downgrade(policies), decision.allowed));
    }
    (decision.allowed, Some(Box::new(decision)))
}

/// Decides a request with the parameters of its path, if the policies read them. Each of their spellings must be allowed.
#[inline]
fn with_parameters(
    route: &CompiledRoute,
    policies: &RoutePolicies,
    request: &RequestAttributes<'_>,
    written_path: Option<&str>,
    decide: &dyn Fn(&RequestAttributes<'_>) -> PolicyDecision,
) -> PolicyDecision {
    if policies.context() != ContextUse::Parameters {
        return decide(request);
    }
    let spellings = route.parameter_spellings(policies, request.path, written_path.unwrap_or(request.path));
    let mut first = None;
    for params in spellings.iter().flatten() {
        let decision = decide(&RequestAttributes { params, ..*request });
        if !decision.allowed {
            return decision;
        }
        first.get_or_insert(decision);
    }
    first.unwrap_or_default()
}

/// Decides a method. Any name is a valid method, and a `permit` for the action of a mask must admit no request. So a
/// method of that name also needs a `permit` that does not name it.
#[inline(never)]
fn of_method(
    compiled: &Compiled,
    route: &CompiledRoute,
    method: &Method,
    evaluate: &dyn Fn(&str) -> PolicyDecision,
) -> PolicyDecision {
    let decision = evaluate(method.as_str());
    if decision.allowed && compiled.features.is_mask_action(route, method) {
        evaluate(UNNAMED_ACTION)
    } else {
        decision
    }
}

/// The revision of the consumer that a decision reads: the caller, or the one behind its exchanged token.
fn consumer_revision(view: &View, identity: &Identity) -> Option<u64> {
    match &identity.caller {
        Caller::Consumer(consumer) => Some(consumer.revision),
        Caller::Subject(_) => {
            let former = identity.token()?.origin.as_ref()?.consumer.as_ref()?;
            Some(view.registry.consumers.get(former)?.revision)
        }
    }
}

/// The masks of a route that apply to a caller, one bit for each.
#[must_use]
pub fn active_masks(
    view: &View,
    route: &CompiledRoute,
    identity: Option<&Identity>,
    request: &AccessRequest<'_>,
) -> u64 {
    masks_as_read(view, route, identity, request, &request.target.path)
}

/// Like [`active_masks`], for a reading of the request's path.
pub(crate) fn masks_as_read(
    view: &View,
    route: &CompiledRoute,
    identity: Option<&Identity>,
    request: &AccessRequest<'_>,
    path: &str,
) -> u64 {
    let roles = identity.map(Identity::roles).unwrap_or_default();
    route.masks_for(
        |role| roles.contains(&role.as_str()),
        |policies, action| identity.is_some_and(|it| may(view, (route, policies), it, action, (request, path))),
    )
}

/// Whether policies permit a caller an action other than an HTTP method, such as seeing masked values.
fn may(
    view: &View,
    (route, policies): (&CompiledRoute, &RoutePolicies),
    identity: &Identity,
    action: &str,
    (request, path): (&AccessRequest<'_>, &str),
) -> bool {
    let key_id = identity.key_id();
    let attributes = RequestAttributes {
        scopes: &identity.scopes(),
        claims: claims(identity, policies),
        key_id: key_id.as_ref().map_or(&"", |id| id),
        host: &request.target.host,
        path,
        params: &[],
        scheme: request.scheme,
        client: request.client,
    };
    let decision = with_parameters(route, policies, &attributes, Some(&*request.target.path), &|attributes| {
        evaluate(view, policies, identity, action, attributes)
    });
    decision.allowed
}

/// Evaluates the policies for a caller. It must also be allowed with the roles that its issuer may not give, or an
/// issuer's list would lift a `forbid`. Each is tried alone too, because one could exempt the caller from another's.
fn evaluate(
    view: &View,
    policies: &RoutePolicies,
    identity: &Identity,
    action: &str,
    request: &RequestAttributes<'_>,
) -> PolicyDecision {
    let with = |roles: &[&str]| evaluate_with(view, policies, (identity, roles), action, request);
    let decision = with(&[]);
    let mut withheld = Vec::from_iter(identity.withheld_roles().filter(|role| policies.may_deny_role(role)));
    if withheld.is_empty() || !decision.allowed {
        return decision;
    }
    withheld.sort_unstable();
    withheld.dedup();
    let all = Some(withheld.as_slice()).filter(|all| all.len() > 1);
    withheld.chunks(1).chain(all).map(with).find(|other| !other.allowed).unwrap_or(decision)
}

/// Evaluates the policies for a caller with further roles. An exchange gives a caller a new principal, which must not
/// escape a `forbid` or the environment of the principal that it had before. Nor may a subject escape one by naming a
/// consumer.
fn evaluate_with(
    view: &View,
    policies: &RoutePolicies,
    (identity, further_roles): (&Identity, &[&str]),
    action: &str,
    request: &RequestAttributes<'_>,
) -> PolicyDecision {
    let mut own = principal(identity);
    own.roles.extend(further_roles);
    let decision = policies.evaluate(&own, action, request);
    if !decision.allowed {
        return decision;
    }
    let former = former_principal(view, identity, &own.roles);
    let of_former = former.as_ref().map(|former| policies.evaluate(former, action, request));
    // A denial that names no policy only lacks a `permit`, and that may name the new principal alone.
    let denial = of_former.filter(|it| !it.allowed && (it.is_of_other_environment || !it.policies.is_empty()));
    let tokens = identity.credential.tokens().take_while(|_| policies.singles_out_subjects());
    let subjects = tokens.flat_map(|known| [known.subject(), known.origin.as_ref().and_then(|it| it.subject.as_ref())]);
    let mut subjects = subjects.flatten().filter(|subject| ***subject != *identity.caller.name());
    let caller = former.as_ref().unwrap_or(&own);
    denial.or_else(|| subjects.find_map(|it| policies.deny_subject(caller, it, action, request))).unwrap_or(decision)
}

/// The principal of the credential that the caller's token was exchanged for, if it differs from the token's.
fn former_principal<'i>(view: &'i View, identity: &'i Identity, roles: &[&'i str]) -> Option<Principal<'i>> {
    let origin = identity.token().filter(|_| identity.caller.consumer().is_none())?.origin.as_ref()?;
    Some(match &origin.consumer {
        Some(name) => Principal { roles: roles.to_vec(), ..principal_of(view.registry.consumers.get(name)?) },
        None => subject_principal(origin.subject.as_ref()?, roles.to_vec()),
    })
}

/// The token's claims, if the policies read the context.
fn claims<'i>(identity: &'i Identity, policies: &RoutePolicies) -> Option<&'i Claims> {
    let token = identity.token().filter(|_| policies.context() != ContextUse::Nothing)?;
    Some(token.token.claims.members())
}

/// The caller as a policy principal.
fn principal(identity: &Identity) -> Principal<'_> {
    match &identity.caller {
        Caller::Consumer(consumer) => Principal { roles: identity.roles(), ..principal_of(consumer) },
        Caller::Subject(name) => subject_principal(name, identity.roles()),
    }
}

/// A token subject (`corp/alice`) as a policy principal. It has the attributes `issuer` and `subject`.
pub(crate) fn subject_principal<'a>(name: &'a str, roles: Vec<&'a str>) -> Principal<'a> {
    Principal { id: PrincipalId::Subject(name), roles, attributes: Principal::subject_attributes(name).into() }
}

/// A consumer as a policy principal, independent of its credential.
pub(crate) fn principal_of(consumer: &Consumer) -> Principal<'_> {
    let attributes = consumer.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    Principal {
        id: PrincipalId::Consumer(&consumer.name),
        roles: consumer.roles.iter().map(Name::as_str).collect(),
        attributes: attributes.collect(),
    }
}

impl DecisionCache {
    /// Whether a cache that was filled under `before` may be used under `after`. Another issuer may read other roles
    /// from the same token.
    #[must_use]
    pub fn survives(before: &Compiled, after: &Compiled) -> bool {
        before.issuers.iter().map(Arc::as_ptr).eq(after.issuers.iter().map(Arc::as_ptr))
    }

    fn recall(
        &self,
        identity: &Identity,
        of_token: Option<Fingerprint>,
        (policies, revision): (&Arc<RoutePolicies>, Option<u64>),
        method: &Method,
        (scopes, client): (Option<&Arc<BTreeSet<KeyScope>>>, Option<IpAddr>),
    ) -> Option<bool> {
        let known = match of_token {
            Some(read) => self.by_token.get(&read),
            None => self.by_consumer.get(identity.caller.name()),
        };
        known?
            .iter()
            .find(|one| {
                one.policies.as_ptr() == Arc::as_ptr(policies)
                    && one.revision == revision
                    && one.client == client
                    && one.method == *method
                    && match (&one.scopes, scopes) {
                        (Some(one), Some(other)) => Arc::ptr_eq(one, other) || one == other,
                        (None, None) => true,
                        _ => false,
                    }
            })
            .map(|one| one.is_permitted)
    }

    fn remember(&mut self, identity: &Identity, of_token: Option<Fingerprint>, decision: CachedDecision) {
        if self.count >= REMEMBERED_MAX {
            *self = Self::default();
        }
        let known = match (of_token, identity.caller.consumer()) {
            (Some(read), _) => self.by_token.entry(read).or_default(),
            (None, Some(consumer)) => self.by_consumer.entry(consumer.clone()).or_default(),
            (None, None) => return,
        };
        let before = known.len();
        known.retain(|one| one.revision == decision.revision && one.policies.strong_count() > 0);
        let by_address = || known.iter().enumerate().filter(|(_, one)| one.client.is_some());
        if let Some((oldest, _)) = by_address().next().filter(|_| by_address().count() >= ADDRESSES_MAX) {
            known.remove(oldest);
        }
        known.push(decision);
        self.count = self.count + known.len() - before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        identify::KnownToken,
        pending::{ResolvedCredentials, TokenQuestion},
    };
    use machine::{
        Registry, Wall,
        key::{Key, KeyFields, KeyId, KeyOrigin, Secret, SecretHash},
        resource::{Change, Document},
    };
    use resources::{
        compile::{ClaimSource, Compiled, CompiledIntrospection},
        table::RouteMatch,
    };
    use serde_json::json;
    use std::time::Duration;
    use tokens::{IssuerSettings, KeySet, TrustedIssuer};

    fn compiled(policies: &str) -> Compiled {
        let text = format!(
            "upstreams: {{u: {{targets: [http://a]}}}}
routes:
  a: {{paths: ['/a'], upstream: u, attributes: {{team: orders}}}}
  off: {{paths: ['/off'], upstream: u, policies: off}}
policies:
  p: |
    {}
",
            policies.replace('\n', "\n    ")
        );
        let mut registry = Registry::default();
        let file = resources::parse("f", &text).unwrap();
        for change in resources::plan(&registry, &file, false).unwrap().changes {
            if let Change::PutDocument { kind, name, bytes } = change {
                registry.documents.insert((kind, name), Document { bytes, revision: 1 });
            }
        }
        Compiled::new(&registry, &Compiled::default())
    }

    fn identity(name: &str, roles: &[&str], env: &str, scopes: &[&str]) -> Identity {
        let name = Name::new(name).unwrap();
        let names = |texts: &[&str]| texts.iter().map(|text| Name::new(text).unwrap()).collect::<BTreeSet<_>>();
        Identity {
            caller: Caller::Consumer(Arc::new(Consumer {
                name: name.clone(),
                roles: names(roles).into(),
                attributes: [(Name::new("env").unwrap(), env.to_owned())].into(),
                certificates: BTreeSet::new(),
                enabled: true,
                revision: 1,
            })),
            credential: CredentialRef::Key {
                key: Key::from(KeyFields {
                    id: KeyId([0; 10]),
                    consumer: name,
                    label: None,
                    scopes: (!scopes.is_empty())
                        .then(|| Arc::new(scopes.iter().map(|scope| KeyScope::new(scope).unwrap()).collect())),
                    origin: KeyOrigin::Issued,
                    current: Secret { hash: SecretHash([0; 32]), not_after: None },
                    previous: None,
                    created_at: Wall(0),
                    revoked_at: None,
                    revision: 1,
                }),
                shown: Secret { hash: SecretHash([0; 32]), not_after: None },
            },
        }
    }

    /// The holder of a token with these claims.
    fn bearer(claims: serde_json::Value) -> Identity {
        let serde_json::Value::Object(claims) = claims else { panic!() };
        let settings = IssuerSettings::new(Name::new("corp").unwrap(), "https://id.test", Vec::new());
        let settings = IssuerSettings { any_audience: true, ..settings };
        let issuer = TrustedIssuer { settings, keys: KeySet::default() };
        let known = KnownToken::new(
            tokens::assume(claims.clone(), &issuer, Wall(0)).unwrap(),
            Fingerprint::of([json!(claims).to_string()]),
        );
        let subject = known.subject().unwrap().clone();
        Identity {
            caller: Caller::Subject(subject),
            credential: CredentialRef::Token { known: Arc::new(known), names_consumer: false },
        }
    }

    struct Gate(Compiled, Mutex<DecisionCache>);

    impl Gate {
        fn new(policies: &str) -> Self {
            Self(compiled(policies), Mutex::default())
        }

        fn may(&self, caller: &Identity, method: &str, path: &str, client: &str) -> bool {
            let method: Method = method.parse().unwrap();
            let RouteMatch::Route(index) = self.0.find("", path, &method) else { panic!() };
            let facts = RequestFacts {
                method: &method,
                host: "h",
                path,
                written_path: None,
                scheme: "http",
                client: client.parse().unwrap(),
            };
            is_permitted(&View::default(), &self.0, Some(&self.1), &self.0.routes[index], Some(caller), &facts).0
        }

        fn remembered(&self) -> usize {
            self.1.lock().count
        }
    }

    #[test]
    fn roles_actions_and_attributes_decide() {
        let gate = Gate::new(
            "permit(principal in Role::\"reader\", action == Action::\"GET\", resource == Route::\"a\");
permit(principal, action, resource) when { principal.env == resource.team };
forbid(principal == Consumer::\"evil\", action, resource);",
        );
        let ip = "192.0.2.1";
        let reader = identity("acme", &["reader", "other"], "prod", &[]);
        assert!(gate.may(&reader, "GET", "/a", ip));
        assert!(!gate.may(&reader, "POST", "/a", ip));
        assert!(!gate.may(&identity("b", &[], "prod", &[]), "GET", "/a", ip));
        assert!(gate.may(&identity("c", &[], "orders", &[]), "DELETE", "/a", ip));
        assert!(!gate.may(&identity("evil", &["reader"], "orders", &[]), "GET", "/a", ip));
        assert!(!gate.may(&identity("evil", &[], "", &[]), "GET", "/off", ip));
        assert_eq!(gate.remembered(), 6);
        assert!(gate.may(&reader, "GET", "/a", ip));
        assert!(!gate.may(&reader, "POST", "/a", ip));
        assert_eq!(gate.remembered(), 6);
    }

    #[test]
    fn nothing_is_permitted_by_default() {
        let gate = Gate::new("permit(principal, action, resource == Route::\"off\");");
        assert!(!gate.may(&identity("a", &["reader"], "x", &[]), "GET", "/a", "192.0.2.1"));
    }

    #[test]
    fn scopes_are_part_of_the_decision_cache_key() {
        let gate = Gate::new("permit(principal, action, resource) when { context.scopes.contains(\"write\") };");
        let ip = "192.0.2.1";
        assert!(gate.may(&identity("a", &[], "", &["write", "x"]), "GET", "/a", ip));
        assert!(!gate.may(&identity("a", &[], "", &["read"]), "GET", "/a", ip));
        assert!(!gate.may(&identity("a", &[], "", &[]), "GET", "/a", ip));
        assert!(gate.may(&identity("a", &[], "", &["write", "x"]), "GET", "/a", ip));
        assert_eq!(gate.remembered(), 3);
    }

    #[test]
    fn a_decision_by_address_is_cached_for_that_address_and_those_scopes() {
        let gate = Gate::new(
            "permit(principal, action, resource) when { context.scopes.contains(\"read\") };
forbid(principal, action, resource) when { context.client.isInRange(ip(\"192.0.2.128/25\")) };",
        );
        let (reader, other) = (identity("a", &[], "", &["read"]), identity("a", &[], "", &["x"]));
        for host in (0..2).flat_map(|_| 120..136) {
            let ip = format!("192.0.2.{host}");
            assert_eq!([&reader, &other].map(|caller| gate.may(caller, "GET", "/a", &ip)), [host < 128, false], "{ip}");
        }
        assert_eq!(gate.remembered(), ADDRESSES_MAX);
        assert!(gate.may(&reader, "GET", "/a", "192.0.2.1"));
        assert_eq!(gate.remembered(), ADDRESSES_MAX);
    }

    #[test]
    fn tokens_with_equal_policy_inputs_share_cached_decisions() {
        let ip = "192.0.2.1";
        let ann = |id: &str, role: &str| bearer(json!({ "sub": "ann", "jti": id, "roles": [role], "scope": id }));
        let gate = Gate::new("permit(principal in Role::\"reader\", action, resource);");
        assert!(gate.may(&ann("1", "reader"), "GET", "/a", ip) && gate.may(&ann("2", "reader"), "GET", "/a", ip));
        assert_eq!(gate.remembered(), 1);
        assert!(!gate.may(&ann("3", "other"), "GET", "/a", ip));
        assert!(gate.may(&bearer(json!({ "sub": "bob", "roles": ["reader"] })), "GET", "/a", ip));
        assert_eq!(gate.remembered(), 3);

        let gate = Gate::new("permit(principal, action, resource) when { context.scopes.contains(\"1\") };");
        assert!(gate.may(&ann("1", "reader"), "GET", "/a", ip) && !gate.may(&ann("2", "reader"), "GET", "/a", ip));
    }

    #[test]
    fn a_token_that_is_introspected_again_is_decided_by_the_new_response() {
        let settings = IssuerSettings::new(Name::new("corp").unwrap(), "https://id.test", Vec::new());
        let settings = IssuerSettings { any_audience: true, ..settings };
        let introspection = Arc::new(CompiledIntrospection {
            issuer: Arc::new(TrustedIssuer { settings, keys: KeySet::default() }),
            source: ClaimSource::Saml("".into()),
            cache: Duration::from_secs(60),
        });
        let (resolved, digest) = (ResolvedCredentials::default(), [7; 32]);
        let introspected = |scope: &str| {
            let answer = json!({ "active": true, "token_type": "Bearer", "sub": "ann", "scope": scope }).to_string();
            let question = TokenQuestion::new(&introspection, "opaque", digest);
            resolved.record_introspection(&question, answer.as_bytes(), Wall(0));
            let known = resolved.cached_introspection(&digest, &introspection, Wall(0)).unwrap().unwrap();
            Identity {
                caller: Caller::Subject("corp/ann".into()),
                credential: CredentialRef::Token { known, names_consumer: false },
            }
        };
        let gate = Gate::new("permit(principal, action, resource) when { context.scopes.contains(\"write\") };");
        assert!(gate.may(&introspected("read write"), "GET", "/a", "192.0.2.1"));
        assert!(!gate.may(&introspected("read"), "GET", "/a", "192.0.2.1"));
    }

    #[test]
    fn decisions_that_read_the_request_are_never_cached() {
        let gate = Gate::new(
            "permit(principal, action, resource) when { context.client.isInRange(ip(\"192.0.2.0/24\")) && context.path == \"/a\" };",
        );
        let acme = identity("a", &[], "", &[]);
        assert!(gate.may(&acme, "GET", "/a", "192.0.2.1"));
        assert!(!gate.may(&acme, "GET", "/a", "192.0.3.1"));
        assert_eq!(gate.remembered(), 0);
    }

    /// Every context attribute that the schema declares is present in a request.
    #[test]
    fn requests_have_every_context_attribute_of_the_schema() {
        let of = |attribute: &str| match attribute {
            "claims" => "context.claims == {}",
            "client" => "context.client == ip(\"192.0.2.1\")",
            "host" => "context.host == \"h\"",
            "key_id" => "context.key_id == \"aaaaaaaaaaaaaaaa\"",
            "params" => "resource == Route::\"a\" && context.params == {}",
            "path" => "context.path == \"/a\"",
            "scheme" => "context.scheme == \"http\"",
            "scopes" => "context.scopes == [\"read\"]",
            other => panic!("what is {other}?"),
        };
        for attribute in policy::CONTEXT_ATTRIBUTES {
            // Also read another request attribute, so that the full context is built.
            let condition = format!("{} && context.path != \"\"", of(attribute));
            let gate = Gate::new(&format!("permit(principal, action, resource) when {{ {condition} }};"));
            assert!(gate.may(&identity("a", &[], "", &["read"]), "GET", "/a", "192.0.2.1"), "{condition}");
        }
    }

    #[test]
    fn a_cached_decision_ends_with_its_consumer_revision_or_its_policies() {
        let mut gate = Gate::new("permit(principal in Role::\"reader\", action, resource);");
        let reader = identity("a", &["reader"], "", &[]);
        let mut demoted = identity("a", &[], "", &[]);
        let Caller::Consumer(consumer) = &mut demoted.caller else { panic!() };
        Arc::make_mut(consumer).revision += 1;
        // A request that is decided by an older view may come last.
        for (caller, expected) in
            [(&reader, true), (&demoted, false), (&reader, true), (&demoted, false), (&reader, true)]
        {
            assert_eq!(gate.may(caller, "GET", "/a", "192.0.2.1"), expected);
        }
        gate.0 = compiled("forbid(principal, action, resource);");
        assert!(!gate.may(&reader, "GET", "/a", "192.0.2.1"));
        assert_eq!(gate.remembered(), 1);
    }

    #[test]
    fn memory_is_bounded() {
        let mut decisions = DecisionCache::default();
        for number in 0..REMEMBERED_MAX + 10 {
            let decision = CachedDecision {
                policies: Weak::new(),
                revision: None,
                method: Method::GET,
                scopes: None,
                client: None,
                is_permitted: true,
            };
            decisions.remember(&identity(&format!("c{number}"), &[], "", &[]), None, decision);
        }
        assert!(decisions.count <= REMEMBERED_MAX && decisions.by_consumer.len() <= REMEMBERED_MAX);
    }
}
