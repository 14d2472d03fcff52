//! Who could call a route at a time of the past: each consumer with the keys that were good then, and the roles with which a token of a
//! caller without a name here got in. Decided by the same policies as real requests; what depends on the request is said to.

use crate::{authorize, impact::RouteVersion};
use machine::{
    Name, Wall,
    consumer::Consumer,
    history::PastRegistry,
    key::{Key, KeyId, KeyOrigin},
    resource::Kind,
};
use policy::{Outlook, Principal, PrincipalId};
use resources::{
    compile::Compiled,
    document::{Authenticate, Method, Resource},
    resource_set,
};
use std::collections::BTreeSet;

/// Consumers that are judged: each costs some ten microseconds for each method.
const CONSUMERS_MAX: usize = 100_000;
/// Keys of one consumer that are told.
const KEYS_MAX: usize = 100;
/// Callers that are told.
const CALLERS_MAX: usize = 10_000;
/// Roles of tokens that are judged.
const ROLES_MAX: usize = 1_000;

/// Who could call a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteAccess {
    /// Everyone could, without a credential.
    pub is_open: bool,
    /// Consumers, by name.
    pub callers: Vec<RouteCaller>,
    /// Callers whom only a token named, by their role; `None` stands for those without one that counts.
    pub tokens: Vec<(Option<Name>, MethodsAllowed)>,
    /// What was not judged, and why.
    pub notes: Vec<String>,
}

/// A consumer that could call a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteCaller {
    /// Who.
    pub consumer: Name,
    /// How.
    pub methods: MethodsAllowed,
    /// What the route takes of those things that this consumer had: `api_key`, `client_certificate`…
    pub by: Vec<String>,
    /// Its keys that were good.
    pub keys: Vec<KeyId>,
    /// It was deleted since, and its keys with it: they are not known.
    pub is_deleted: bool,
}

/// With which methods a caller got in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MethodsAllowed {
    /// Whatever the rest of the request was.
    pub always: Vec<String>,
    /// With some requests, or with some credentials.
    pub depends: Vec<String>,
}

/// Who could call this route; `None` if there was no such route. `stop` is asked now and then whether the answer is still wanted.
#[must_use]
pub fn who_could(past: &PastRegistry, at: Wall, route: &Name, stop: impl Fn() -> bool) -> Option<RouteAccess> {
    let registry = &past.registry;
    registry.document(Kind::Route, route)?;
    let compiled = Compiled::new(registry, &Compiled::default());
    let mut access = RouteAccess::default();
    let side = compiled.routes.iter().find(|compiled| compiled.name == *route);
    let Some(side) = side.and_then(|compiled| RouteVersion::new(registry, compiled)) else {
        access.notes.push(format!(
            "the route {route} could not serve then: an upstream, or something else it needs, was missing"
        ));
        return Some(access);
    };
    let authenticate = side.authenticate();
    if authenticate.is_open() {
        access.is_open = true;
        return Some(access);
    }
    if registry.consumers.len() > CONSUMERS_MAX {
        access.notes.push(format!("only the first {CONSUMERS_MAX} consumers were judged, in the order of their names"));
    }
    for consumer in registry.consumers.values().take(CONSUMERS_MAX) {
        if stop() {
            break;
        }
        let is_deleted = past.deleted.contains(&consumer.name);
        let keys: Vec<&Key> = registry.keys_of(&consumer.name).filter(|key| was_good(key, at)).collect();
        let by = ways(authenticate, consumer, &keys, is_deleted);
        if !consumer.enabled || by.is_empty() {
            continue;
        }
        let methods = methods(&side, &authorize::principal_of(consumer));
        if methods.is_none() {
            continue;
        }
        if access.callers.len() == CALLERS_MAX {
            access.notes.push(format!("only the first {CALLERS_MAX} consumers are listed, up to {}", consumer.name));
            break;
        }
        let keys = keys.iter().take(KEYS_MAX).map(|key| key.id).collect();
        access.callers.push(RouteCaller { consumer: consumer.name.clone(), methods, by, keys, is_deleted });
    }
    if authenticate.takes_tokens() {
        access.tokens = tokens(&side, past);
    }
    Some(access)
}

/// Whether a key was accepted at this time. One that had ended could not be rotated, so its present end tells.
fn was_good(key: &Key, at: Wall) -> bool {
    key.created_at() <= at
        && key.revoked_at().is_none_or(|revoked| revoked > at)
        && key.secrets().any(|secret| !secret.has_ended(at))
}

/// The ways of a route by which a consumer could show who it is. That a token names it is assumed.
fn ways(authenticate: &Authenticate, consumer: &Consumer, keys: &[&Key], is_deleted: bool) -> Vec<String> {
    let has = |method: &Method| match method {
        Method::ApiKey => is_deleted || keys.iter().any(|key| key.origin != KeyOrigin::Password),
        Method::Basic => is_deleted || keys.iter().any(|key| key.origin == KeyOrigin::Password),
        Method::ClientCertificate => !consumer.certificates.is_empty(),
        _ => true,
    };
    let ways = authenticate.methods().iter().filter(|method| method.each().iter().all(has));
    ways.map(ToString::to_string).collect()
}

/// What tokens of callers who are no consumers could do, by role.
fn tokens(side: &RouteVersion, past: &PastRegistry) -> Vec<(Option<Name>, MethodsAllowed)> {
    let judge = |role: Option<&Name>| {
        let id = PrincipalId::Subject("");
        methods(side, &Principal { id, roles: role.into_iter().map(Name::as_str).collect(), attributes: Vec::new() })
    };
    let without = judge(None);
    let roles = roles(past).into_iter().take(ROLES_MAX);
    // A role that changes nothing needs no line.
    let by_role = roles.map(|role| (judge(Some(&role)), role)).filter(|(methods, _)| *methods != without);
    let by_role: Vec<_> = by_role.map(|(methods, role)| (Some(role), methods)).collect();
    std::iter::once((None, without.clone())).chain(by_role).filter(|(_, methods)| !methods.is_none()).collect()
}

/// The roles that policies name.
fn roles(past: &PastRegistry) -> BTreeSet<Name> {
    const ROLE: &str = "Role::\"";
    let mut roles = BTreeSet::new();
    for (name, document) in past.registry.documents_of(Kind::Policy) {
        if let Ok(Resource::Policy(text)) = resource_set::stored(Kind::Policy, name, document) {
            let named = text.split(ROLE).skip(1).filter_map(|rest| Name::new(rest.split('"').next()?).ok());
            roles.extend(named);
        }
    }
    roles
}

fn methods(side: &RouteVersion, principal: &Principal<'_>) -> MethodsAllowed {
    let mut allowed = MethodsAllowed::default();
    for method in side.methods() {
        match side.judge(principal, method).0 {
            Outlook::Allowed => allowed.always.push(method.to_owned()),
            Outlook::Depends => allowed.depends.push(method.to_owned()),
            Outlook::Denied => {}
        }
    }
    allowed
}

impl MethodsAllowed {
    fn is_none(&self) -> bool {
        self.always.is_empty() && self.depends.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        Registry, Tick,
        key::{KeyFields, Secret, SecretHash},
    };

    const RESOURCES: &str = r#"
upstreams: { u: { targets: [http://a] } }
issuers: { corp: { issuer: "https://id.example", audiences: [api], jwks_url: "https://id.example/keys" } }
consumers:
  acme: { roles: [reader] }
  beta: { roles: [reader, writer], certificates: ["cn:beta"] }
  idle: { roles: [reader] }
routes:
  orders: { paths: [/orders], upstream: u, methods: [GET, POST], authenticate: [api_key, client_certificate] }
  staff: { paths: [/staff], upstream: u, methods: [GET, POST], authenticate: [token] }
  open: { paths: [/open], upstream: u, authenticate: [none] }
policies:
  readers: permit(principal in Role::"reader", action == Action::"GET", resource);
  writers: permit(principal in Role::"writer", action == Action::"POST", resource) when { context.path like "/x*" };
"#;

    fn key(id: u8, consumer: &str, created: u64, revoked: Option<u64>, ends: Option<u64>) -> Key {
        Key::from(KeyFields {
            id: KeyId([id; 10]),
            consumer: Name::new(consumer).unwrap(),
            label: None,
            scopes: None,
            origin: KeyOrigin::Issued,
            current: Secret { hash: SecretHash([id; 32]), not_after: ends.map(Wall) },
            previous: None,
            created_at: Wall(created),
            revoked_at: revoked.map(Wall),
            revision: 1,
        })
    }

    fn told(route: &str, at: u64) -> Vec<String> {
        let file = resources::parse("f", RESOURCES).unwrap();
        let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
        let plan = resources::plan(&empty, &file, false).unwrap_or_else(|places| panic!("{places:#?}"));
        let mut registry = empty.preview(&plan.changes, Tick(0)).unwrap();
        for key in
            [key(1, "acme", 10, Some(30), None), key(2, "acme", 20, None, Some(40)), key(3, "idle", 90, None, None)]
        {
            registry.add_key(key);
        }
        let past = PastRegistry { registry, deleted: BTreeSet::new() };
        let access = who_could(&past, Wall(at), &Name::new(route).unwrap(), || false).unwrap();
        let allowed = |methods: &MethodsAllowed| format!("{} ?{}", methods.always.join(","), methods.depends.join(","));
        let callers = access.callers.iter().map(|caller| {
            format!(
                "{} {} by {}, {} keys",
                caller.consumer,
                allowed(&caller.methods),
                caller.by.join(","),
                caller.keys.len()
            )
        });
        let tokens = access
            .tokens
            .iter()
            .map(|(role, methods)| format!("role {} {}", role.as_ref().map_or("-", Name::as_str), allowed(methods)));
        let open = access.is_open.then(|| "everyone".to_owned());
        callers.chain(tokens).chain(open).chain(access.notes.clone()).collect()
    }

    #[test]
    fn consumers_are_told_with_what_they_had_then() {
        assert_eq!(told("orders", 5), ["beta GET ?POST by client_certificate, 0 keys"]);
        assert_eq!(told("orders", 10)[0], "acme GET ? by api_key, 1 keys");
        assert_eq!(told("orders", 29)[0], "acme GET ? by api_key, 2 keys");
        assert_eq!(told("orders", 30)[0], "acme GET ? by api_key, 1 keys", "a revoked key is refused at once");
        assert_eq!(told("orders", 40).len(), 1, "a key that has ended opens nothing");
        assert_eq!(told("open", 5), ["everyone"]);
    }

    #[test]
    fn tokens_are_told_by_role() {
        let told = told("staff", 5);
        assert_eq!(told[3..], ["role reader GET ?", "role writer  ?POST"], "{told:?}");
    }
}
