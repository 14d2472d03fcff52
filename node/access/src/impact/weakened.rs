//! Notes on protection that a change removes without changing any consumer's decision: a second credential, a path that
//! falls to an open route, and an issuer whose tokens become a consumer.

use super::ComparedScope;
use machine::{Name, Registry, resource::Kind};
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{Issuer, Resource},
    resource_set,
    table::RouteMatch,
};

/// Tells of a credential that was accepted only together with another, and is now enough.
pub(super) fn credentials(old: &CompiledRoute, new: &CompiledRoute) -> Option<String> {
    let before = old.authenticate.methods();
    let was_part = |method: &&_| before.iter().any(|all| all.each().contains(method)) && !before.contains(method);
    let alone = new.authenticate.methods().iter().find(was_part)?;
    Some(format!("the route {} no longer needs two credentials: {alone} is enough", new.name))
}

/// Tells of a request that a protected route took, and an open route takes now. `route` is the route before the change.
pub(super) fn requests(
    scope: ComparedScope<'_>,
    route: &CompiledRoute,
    old: &Compiled,
    new: &Compiled,
) -> Option<String> {
    let stored = scope.before.document(Kind::Route, &route.name).filter(|_| !route.authenticate.is_open())?;
    let Ok(Resource::Route(document)) = resource_set::stored(Kind::Route, &route.name, stored) else { return None };
    let hosts = document.hosts.iter().map(|host| host.to_string().replace('*', "x"));
    let hosts: Vec<String> = hosts.chain(document.hosts.is_empty().then(String::new)).collect();
    let any = [http::Method::GET, http::Method::POST];
    let methods = if document.methods.is_empty() { any.as_slice() } else { &document.methods };
    let shapes = document.paths.iter().map(|path| path.shape().replace("{p}", "x"));
    shapes.flat_map(|shape| ["", "x"].map(|rest| shape.replace("{*r}", rest))).find_map(|path| {
        hosts.iter().flat_map(|host| methods.iter().map(move |method| (host, method))).find_map(|(host, method)| {
            route_of(old, host, &path, method).filter(|taken| taken.name == route.name)?;
            let open = route_of(new, host, &path, method).filter(|taken| taken.name != route.name)?;
            let kind = if open.authenticate.is_open() { "open" } else { "anonymous" };
            let heir = match scope.has(Kind::Route, &open.name) {
                true => format!("the {kind} route {}", open.name),
                false => format!("an {kind} route outside the team"),
            };
            let note = format!("requests such as {method} {host}{path} move from {} to {heir}", route.name);
            open.authenticate.may_lack_caller().then_some(note)
        })
    })
}

/// Tells of issuers whose tokens begin to stand for a consumer.
pub(super) fn issuers<'r>(before: &'r Registry, after: &'r Registry) -> impl Iterator<Item = String> {
    after.documents_of(Kind::Issuer).filter_map(|(name, document)| {
        if before.document(Kind::Issuer, name).is_some_and(|old| old.bytes == document.bytes) {
            return None;
        }
        let was = issuer(before, name).and_then(|old| old.as_consumer);
        let consumer = issuer(after, name)?.as_consumer.filter(|consumer| Some(consumer) != was.as_ref())?;
        Some(format!("every token of the issuer {name} gains the access of the consumer {consumer}"))
    })
}

fn route_of<'c>(compiled: &'c Compiled, host: &str, path: &str, method: &http::Method) -> Option<&'c CompiledRoute> {
    let RouteMatch::Route(index) = compiled.table.find(host, path, method) else { return None };
    compiled.routes.get(index).map(|route| &**route)
}

fn issuer(registry: &Registry, name: &Name) -> Option<Issuer> {
    match resource_set::stored(Kind::Issuer, name, registry.document(Kind::Issuer, name)?) {
        Ok(Resource::Issuer(issuer)) => Some(issuer),
        _ => None,
    }
}
