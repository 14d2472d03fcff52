//! Finds who could call a route at a past time: each consumer with the keys that were valid then, and the token roles
//! that admitted callers who are not consumers. Uses the same policies as real requests. Decisions that depend on the
//! request are reported as such.

use crate::{RouteOutlook, authorize, identifying_methods};
use machine::{
    Name, Wall,
    history::PastRegistry,
    key::{Key, KeyId, KeyOrigin},
    resource::Kind,
};
use policy::{Outlook, Principal};
use resources::{
    compile::Compiled,
    document::{Method, RequiredCredential, Resource},
    resource_set,
};
use std::collections::BTreeSet;

/// Maximum consumers evaluated. Each costs on the order of 10 microseconds per method.
const CONSUMERS_MAX: usize = 100_000;
/// Maximum keys reported per consumer.
const KEYS_MAX: usize = 100;
/// Maximum callers reported.
const CALLERS_MAX: usize = 10_000;
/// Maximum token roles evaluated.
const ROLES_MAX: usize = 1_000;
/// Maximum token subjects evaluated for each role.
const SUBJECTS_MAX: usize = 100;

/// The callers that had access to a route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteAccess {
    /// Whether the route was open to everyone without a credential.
    pub is_open: bool,
    /// Consumers, sorted by name.
    pub callers: Vec<RouteCaller>,
    /// Token subjects that were not consumers, by role. `None` stands for those without a relevant role.
    pub tokens: Vec<(Option<Name>, MethodsAllowed)>,
    /// Notes on what was not evaluated, and why.
    pub notes: Vec<String>,
}

/// A consumer that could call a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteCaller {
    /// The consumer's name.
    pub consumer: Name,
    /// The HTTP methods that the consumer could use.
    pub methods: MethodsAllowed,
    /// The route's authentication methods that this consumer could satisfy: `api_key`, `client_certificate`…
    pub by: Vec<String>,
    /// The consumer's keys that were valid at the time.
    pub keys: Vec<KeyId>,
    /// Whether the consumer has since been deleted. Its keys were deleted with it, so they are unknown.
    pub is_deleted: bool,
}

/// The HTTP methods that a caller was permitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MethodsAllowed {
    /// Permitted for every request.
    pub always: Vec<String>,
    /// Permitted only for some requests or credentials.
    pub depends: Vec<String>,
}

/// Finds who could call this route, or `None` if it did not exist. `stop` is polled periodically and cancels the search
/// if it returns true. Only what differs from `current` is compiled. `paused` has the keys that were paused at that time.
#[must_use]
pub fn who_could(
    current: &Compiled,
    past: &PastRegistry,
    paused: &BTreeSet<KeyId>,
    at: Wall,
    route: &Name,
    stop: impl Fn() -> bool,
) -> Option<RouteAccess> {
    let registry = &past.registry;
    registry.document(Kind::Route, route)?;
    let compiled = Compiled::new(registry, current);
    let mut access = RouteAccess::default();
    let found = compiled.routes.iter().find(|compiled| compiled.name == *route);
    let Some((found, side)) = found.and_then(|found| Some((found, RouteOutlook::new(&compiled, found)?))) else {
        access.notes.push(format!(
            "the route {route} could not serve then: an upstream, or something else it needs, was missing"
        ));
        return Some(access);
    };
    if let Some(scopes @ [_, ..]) = found.mcp().map(|mcp| mcp.needed_scopes()) {
        access.notes.push(format!("a call also needed a token or a key with the scopes {}", scopes.join(", ")));
    }
    let authenticate = &found.authenticate;
    access.notes.extend(side.untested_methods());
    if authenticate.may_lack_caller() {
        let allowed = methods(&side, &Principal::ANONYMOUS);
        access.is_open = authenticate.is_open() && !allowed.is_none();
        let MethodsAllowed { always, depends } = allowed;
        if access.is_open && always.len() == side.methods().len() {
            return Some(access);
        }
        for (methods, extent) in [(always, ""), (depends, " for some requests")] {
            if !methods.is_empty() {
                access.notes.push(format!("anonymous callers could use {}{extent}", methods.join(", ")));
            }
        }
    }
    if authenticate.is_open() {
        return Some(access);
    }
    if registry.consumers.len() > CONSUMERS_MAX {
        access.notes.push(format!("only the first {CONSUMERS_MAX} consumers were evaluated, in name order"));
    }
    for consumer in registry.consumers.values().take(CONSUMERS_MAX) {
        if stop() {
            break;
        }
        let is_deleted = past.deleted.contains(&consumer.name);
        let keys: Vec<&Key> =
            registry.keys_of(&consumer.name).filter(|key| was_good(key, at) && !paused.contains(&key.id)).collect();
        let by = ways(identifying_methods(&compiled, found, consumer), &keys, is_deleted);
        if !consumer.enabled || by.is_empty() || !side.may_choose(consumer) {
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
        let accepts = |issuer: &Name| authenticate.takes_tokens_of(issuer) && compiled.accepts_issuer(found, issuer);
        access.tokens = tokens(&side, past, subjects(past, accepts), &mut access.notes, stop);
    }
    Some(access)
}

/// Whether a key was valid at this time. An expired key cannot be rotated, so its current expiry is enough to tell.
fn was_good(key: &Key, at: Wall) -> bool {
    key.created_at() <= at
        && key.revoked_at().is_none_or(|revoked| revoked > at)
        && key.secrets().any(|secret| !secret.has_ended(at))
}

/// The route's authentication methods that a consumer could satisfy. Assumes that a token can name the consumer.
fn ways<'m>(methods: impl Iterator<Item = &'m Method>, keys: &[&Key], is_deleted: bool) -> Vec<String> {
    let has = |method: &Method| match method.requires() {
        RequiredCredential::Key => is_deleted || keys.iter().any(|key| key.origin != KeyOrigin::Password),
        RequiredCredential::Password => is_deleted || keys.iter().any(|key| key.origin == KeyOrigin::Password),
        RequiredCredential::Certificate | RequiredCredential::Nothing => true,
    };
    methods.filter(|method| method.each().iter().all(has)).map(ToString::to_string).collect()
}

/// The access that token subjects who are not consumers had, by role.
fn tokens(
    side: &RouteOutlook<'_>,
    past: &PastRegistry,
    mut subjects: Vec<String>,
    notes: &mut Vec<String>,
    stop: impl Fn() -> bool,
) -> Vec<(Option<Name>, MethodsAllowed)> {
    if subjects.len() > SUBJECTS_MAX {
        notes.push(format!("only {SUBJECTS_MAX} of the issuers and of the subjects that policies name were evaluated"));
        subjects.truncate(SUBJECTS_MAX);
    }
    let judge = |role: Option<&Name>| {
        let roles: Vec<&str> = role.into_iter().map(Name::as_str).collect();
        let each = subjects.iter().map(|name| methods(side, &authorize::subject_principal(name, roles.clone())));
        merged(side, &each.collect::<Vec<_>>())
    };
    let without = judge(None);
    let roles = named(past, "Role").into_iter().filter_map(|role| Name::new(&role).ok());
    let roles = roles.take(ROLES_MAX).take_while(|_| !stop());
    // Omit roles that make no difference.
    let by_role = roles.map(|role| (judge(Some(&role)), role)).filter(|(methods, _)| *methods != without);
    let by_role: Vec<_> = by_role.map(|(methods, role)| (Some(role), methods)).collect();
    std::iter::once((None, without.clone())).chain(by_role).filter(|(_, methods)| !methods.is_none()).collect()
}

/// The subjects to evaluate: an unnamed one for each issuer that the route accepts (`corp/`), then the subjects of these
/// issuers that policies name.
fn subjects(past: &PastRegistry, accepts: impl Fn(&Name) -> bool) -> Vec<String> {
    let issuers = past.registry.documents_of(Kind::Issuer).filter(|(name, _)| accepts(name));
    let unnamed: Vec<String> = issuers.map(|(name, _)| format!("{name}/")).collect();
    let mut subjects = named(past, "Subject");
    subjects.retain(|subject| unnamed.iter().any(|issuer| subject.starts_with(issuer.as_str())));
    unnamed.into_iter().chain(subjects).collect()
}

/// The access of a group of callers. A method is unconditional only if it is so for each of them.
fn merged(side: &RouteOutlook<'_>, each: &[MethodsAllowed]) -> MethodsAllowed {
    let mut allowed = MethodsAllowed::default();
    for method in side.methods().into_iter().map(str::to_owned) {
        if each.iter().any(|one| one.always.contains(&method) || one.depends.contains(&method)) {
            let is_always = each.iter().all(|one| one.always.contains(&method));
            let list = if is_always { &mut allowed.always } else { &mut allowed.depends };
            list.push(method);
        }
    }
    allowed
}

/// The ids of the entities of this type that policies name.
fn named(past: &PastRegistry, entity_type: &str) -> BTreeSet<String> {
    let opening = format!("{entity_type}::\"");
    let mut ids = BTreeSet::new();
    for (name, document) in past.registry.documents_of(Kind::Policy) {
        if let Ok(Resource::Policy(text)) = resource_set::stored(Kind::Policy, name, document) {
            ids.extend(
                text.split(opening.as_str()).skip(1).filter_map(|rest| rest.split('"').next()).map(str::to_owned),
            );
        }
    }
    ids
}

fn methods(side: &RouteOutlook<'_>, principal: &Principal<'_>) -> MethodsAllowed {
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
        told_of(RESOURCES, route, at)
    }

    fn told_of(text: &str, route: &str, at: u64) -> Vec<String> {
        let file = resources::parse("f", text).unwrap();
        let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
        let plan = resources::plan(&empty, &file, false).unwrap_or_else(|places| panic!("{places:#?}"));
        let mut registry = empty.preview(&plan.changes, Tick(0)).unwrap();
        for key in
            [key(1, "acme", 10, Some(30), None), key(2, "acme", 20, None, Some(40)), key(3, "idle", 90, None, None)]
        {
            registry.add_key(key);
        }
        let past = PastRegistry { registry, deleted: BTreeSet::new() };
        let access =
            who_could(&Compiled::default(), &past, &BTreeSet::new(), Wall(at), &Name::new(route).unwrap(), || false)
                .unwrap();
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
    fn consumers_are_reported_with_the_credentials_valid_at_the_time() {
        assert_eq!(told("orders", 5), ["beta GET ?POST by client_certificate, 0 keys"]);
        assert_eq!(told("orders", 10)[0], "acme GET ? by api_key, 1 keys");
        assert_eq!(told("orders", 29)[0], "acme GET ? by api_key, 2 keys");
        assert_eq!(told("orders", 30)[0], "acme GET ? by api_key, 1 keys", "a revoked key is refused at once");
        assert_eq!(told("orders", 40).len(), 1, "a key that has ended opens nothing");
        assert_eq!(told("open", 5), ["everyone"]);
    }

    #[test]
    fn a_forbid_narrows_an_open_route() {
        let told = |scope: &str| told_of(&format!("{RESOURCES}  more: forbid(principal, {scope});\n"), "open", 5);
        assert_eq!(told(r#"action, resource == Route::"open""#), [""; 0]);
        let expected = ["everyone", "anonymous callers could use GET, POST, PUT, PATCH"];
        assert_eq!(told(r#"action == Action::"DELETE", resource"#), expected);
    }

    #[test]
    fn tokens_are_reported_by_role() {
        let told = told("staff", 5);
        assert_eq!(told[3..], ["role reader GET ?", "role writer  ?POST"], "{told:?}");
    }

    #[test]
    fn tokens_that_are_admitted_by_issuer_or_by_name_are_reported() {
        let any_role = |policy: &str| {
            let told = told_of(&format!("{RESOURCES}  more: {policy}\n"), "staff", 5);
            told.into_iter().find(|line| line.starts_with("role - "))
        };
        let by_issuer =
            r#"permit(principal, action, resource) when { principal has issuer && principal.issuer == "corp" };"#;
        assert_eq!(any_role(by_issuer).as_deref(), Some("role - GET,POST ?"));
        let by_name = r#"permit(principal == Subject::"corp/alice", action == Action::"GET", resource);"#;
        assert_eq!(any_role(by_name).as_deref(), Some("role -  ?GET"));
    }
}
