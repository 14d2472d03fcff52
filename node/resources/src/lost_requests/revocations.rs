//! Tells whether a change withdraws access by name, claim or address, which `apply --watch` never rolls back. A change
//! has two halves: *access* says who callers are and what they may do, and *routing* is the rest. In doubt, a change
//! withdraws. The crate `access` decides from this what a rollback may restore.

use super::touched::{changed_keys, moved};
use crate::{
    Removal, ResourceKind,
    compile::{Compiled, CompiledRoute},
    document::IssuerChoice,
    document::{Issuer, Method, Resource, Route},
    history::RollbackDraft,
    resource_set,
    route::is_judged,
};
use machine::{Name, Registry, resource::Kind};
use policy::{NamedCaller, Policy, StatementCallers};
use std::collections::BTreeSet;

impl RollbackDraft {
    /// This draft without the access half.
    #[must_use]
    pub fn routing_half(&self) -> Self {
        let (mut file, mut removal, mut warnings) = (self.file.clone(), self.removal.clone(), self.warnings.clone());
        file.resources.retain(|id, _| !is_of_access(id.0));
        file.owners.retain(|id, _| !is_of_access(id.0));
        if let Removal::These(created) = &mut removal {
            created.retain(|id| !is_of_access(id.0));
        }
        warnings.retain(|one| !one.field.split('.').next().and_then(|it| it.parse().ok()).is_some_and(is_of_access));
        Self { file, removal, warnings }
    }
}

const fn is_of_access(kind: ResourceKind) -> bool {
    let ResourceKind::Document(kind) = kind else { return true };
    match kind {
        Kind::Policy | Kind::Issuer | Kind::Team | Kind::Suspension => true,
        Kind::Route
        | Kind::Defaults
        | Kind::Upstream
        | Kind::Limit
        | Kind::Schema
        | Kind::Api
        | Kind::Certificate
        | Kind::Listener => false,
    }
}

/// Whether the access half of a change may withdraw access by name, claim or address.
#[must_use]
pub fn withdraws_by_name(before: &Registry, after: &Registry) -> bool {
    let tokens_name_consumers = issuers(after).any(|(_, issuer)| issuer.consumer.is_some());
    // A new consumer restricts the credentials that it takes over, unless none can stand for it.
    let of_consumer = |name: &Name| {
        let has_certificate = after.consumers.get(name).is_some_and(|new| !new.certificates.is_empty());
        before.consumers.contains_key(name)
            || tokens_name_consumers
            || has_certificate
            || after.keys_of(name).next().is_some()
    };
    let of_document = |(kind, name): &(Kind, Name)| match kind {
        Kind::Policy => false,
        Kind::Issuer => revokes_tokens(before, after, name) || may_revoke_tokens(before, after, name),
        other => is_of_access(ResourceKind::Document(*other)),
    };
    changed_keys(&before.consumers, &after.consumers).any(of_consumer)
        || changed_keys(&before.documents, &after.documents).any(of_document)
        || moved(before, after).next().is_some()
        || StatementChange::of_policies(before, after).withdraws_by_name()
}

/// Whether an issuer loses an audience, or lets its tokens stand for other consumers. That can be a typo too, so it is
/// kept, but its rejections count.
fn may_revoke_tokens(before: &Registry, after: &Registry, name: &Name) -> bool {
    let versions = [before, after].map(|registry| read(registry, Kind::Issuer, name));
    let [Some(Resource::Issuer(old)), Some(Resource::Issuer(new))] = versions else { return false };
    (&old.consumer, &old.as_consumer) != (&new.consumer, &new.as_consumer)
        || (!new.any_audience && (old.any_audience || old.audiences.iter().any(|one| !new.audiences.contains(one))))
}

/// Whether an issuer is deleted, or loses a key or one of several audiences. These rejections are meant.
pub(super) fn revokes_tokens(before: &Registry, after: &Registry, name: &Name) -> bool {
    let Some(Resource::Issuer(new)) = read(after, Kind::Issuer, name) else { return true };
    let Some(Resource::Issuer(old)) = read(before, Kind::Issuer, name) else { return false };
    #[rustfmt::skip]
    let Issuer {
        jwks_url, shared_secret, saml, introspection, public_keys, audiences,
        // Compared in `may_revoke_tokens`.
        consumer: _, as_consumer: _, any_audience: _,
        // These apply to all its tokens alike.
        issuer: _, issuer_claim: _, any_lifetime: _, algorithms: _, profile: _, bound_tokens: _,
        roles: _, scopes: _, clock_skew: _, ca: _, allow_id_tokens: _, trust_addresses: _, allow_http: _,
        allowed_roles: _,
    } = &old;
    (jwks_url, shared_secret, saml) != (&new.jwks_url, &new.shared_secret, &new.saml)
        || (old.has_stored_keys() && (!new.has_stored_keys() || old.key_source() != new.key_source()))
        || introspection.is_some() != new.introspection.is_some()
        || public_keys.iter().any(|key| !new.public_keys.contains(key))
        || (1..audiences.len()).contains(&audiences.iter().filter(|one| new.audiences.contains(one)).count())
}

/// Whether an issuer gets its keys from another place. That can be a typo too, so it is kept, but its rejections count.
pub(super) fn replaces_keys(before: &Registry, after: &Registry, name: &Name) -> bool {
    let versions = [before, after].map(|registry| read(registry, Kind::Issuer, name));
    let [Some(Resource::Issuer(old)), Some(Resource::Issuer(new))] = versions else { return false };
    (&old.jwks_url, &old.shared_secret, &old.saml) != (&new.jwks_url, &new.shared_secret, &new.saml)
        || new.public_keys.iter().any(|key| !old.public_keys.contains(key))
}

/// The issuers that this release can read.
pub fn issuers(registry: &Registry) -> impl Iterator<Item = (&Name, Issuer)> {
    registry.documents_of(Kind::Issuer).filter_map(|(name, _)| match read(registry, Kind::Issuer, name)? {
        Resource::Issuer(issuer) => Some((name, issuer)),
        _ => None,
    })
}

pub(super) fn read(registry: &Registry, kind: Kind, name: &Name) -> Option<Resource> {
    resource_set::stored(kind, name, registry.document(kind, name)?).ok()
}

/// The statements that a change removes and adds. An edited one is in both lists, and one that only moves is in neither.
pub struct StatementChange {
    /// Those that exist only before.
    pub removed: Vec<StatementCallers>,
    /// Those that exist only afterwards.
    pub added: Vec<StatementCallers>,
}

impl StatementChange {
    /// Compares all policies. The same statement in another team's policy applies to other routes.
    #[must_use]
    pub fn of_policies(before: &Registry, after: &Registry) -> Self {
        Self::between([before, after].map(|registry| {
            let mut all = BTreeSet::new();
            for (kind, name) in changed_keys(&before.documents, &after.documents).filter(|key| key.0 == Kind::Policy) {
                let Some(Resource::Policy(text)) = read(registry, *kind, name) else { continue };
                let statements = Policy::read(name, &text).map(|it| it.named_callers()).unwrap_or_default();
                all.extend(statements.into_iter().map(|one| (one, registry.team_of_document(*kind, name))));
            }
            all
        }))
    }

    /// Compares the statements that apply to two routes. One that reads the route differs with the route.
    #[must_use]
    pub fn of_routes(old: &CompiledRoute, new: &CompiledRoute) -> Self {
        Self::between([old, new].map(|route| {
            let all = route.policies.iter().flat_map(|policies| policies.named_callers());
            let read = |one: &StatementCallers| one.reads_route.then_some((&route.name, &route.source.1.attributes));
            all.map(|one| (read(&one), one)).map(|(read, one)| (one, read)).collect()
        }))
    }

    fn between<Scope: Ord>([old, new]: [BTreeSet<(StatementCallers, Scope)>; 2]) -> Self {
        let [removed, added] =
            [old.difference(&new), new.difference(&old)].map(|only| only.map(|it| it.0.clone()).collect());
        Self { removed, added }
    }

    /// Whether a request may pass only afterwards.
    #[must_use]
    pub fn widens(&self) -> bool {
        self.added.iter().any(|one| one.permits) || self.removed.iter().any(|one| !one.permits)
    }

    /// Access ends only where a `forbid` is added or a `permit` is removed. An added `permit` can be its narrower form.
    fn withdraws_by_name(&self) -> bool {
        self.removed.iter().any(|one| one.permits && !one.mentions.is_empty()) || self.adds_names(false)
    }

    fn adds_names(&self, was_open: bool) -> bool {
        let narrows = was_open || self.removed.iter().any(|one| one.permits);
        self.added.iter().any(|one| !one.mentions.is_empty() && (narrows || !one.permits))
    }

    /// The callers whose rejections are meant: those named against, and those no longer named in favour. If the change
    /// begins to favour a consumer that does not exist, one of the latter may only be mistyped.
    #[must_use]
    pub fn excluded_callers(&self, registry: &Registry) -> BTreeSet<NamedCaller> {
        let named = |statements: &[StatementCallers], favours: bool| -> BTreeSet<NamedCaller> {
            statements
                .iter()
                .flat_map(|one| &one.mentions)
                .filter(|it| it.1 == favours)
                .map(|it| it.0.clone())
                .collect()
        };
        let (was, is) = (named(&self.removed, true), named(&self.added, true));
        let is_mistyped = is
            .difference(&was)
            .any(|one| matches!(one, NamedCaller::Consumer(name) if !registry.consumers.contains_key(name.as_str())));
        was.difference(&is).filter(|_| !is_mistyped).cloned().chain(named(&self.added, false)).collect()
    }
}

impl CompiledRoute {
    /// The route's fields, with all that it inherits.
    #[must_use]
    pub fn written(&self) -> &Route {
        &self.source.1
    }

    /// Whether the route takes only tokens with certain claims.
    #[must_use]
    pub fn matches_claims(&self) -> bool {
        self.conditions().is_some_and(|own| own.read_claims())
    }

    /// Whether two versions of a route admit the same callers, given the same access half.
    #[must_use]
    pub fn is_guarded_like(&self, other: &Self) -> bool {
        let (one, two) = (self.written(), other.written());
        (&self.name, &self.authenticate, &one.conditions) == (&other.name, &other.authenticate, &two.conditions)
            && (&one.policies, &one.attributes, &one.forward_auth) == (&two.policies, &two.attributes, &two.forward_auth)
            && self.accepts_teams_like(other)
            // A key that is not read makes its caller anonymous.
            && (self.key_headers == other.key_headers || !self.authenticate.admits_anonymous())
    }

    /// Whether this route of `state` shuts out a team, an issuer, or a caller by name, claim or address, and `old` does not.
    /// A condition on a role or an attribute counts only with `is_named`: it can enforce the edit of a consumer.
    #[must_use]
    pub fn excludes_more_than(&self, old: &Self, state: &Compiled, is_named: bool) -> bool {
        let drops_issuer = |name: &Name| {
            let is_listed =
                old.authenticate.methods().iter().flat_map(Method::each).any(|it| {
                    it.issuers().is_some_and(|issuers| *issuers != IssuerChoice::Any && issuers.includes(name))
                });
            (is_listed || (self.authenticate.takes_tokens() && old.authenticate.takes_tokens_of(name)))
                && !self.authenticate.takes_tokens_of(name)
        };
        let tests_caller = self.conditions().filter(|own| own.read_claims() || (is_named && own.read_caller()));
        let was_open = !is_judged(old.written());
        old.written().accept_teams.iter().chain(&old.team).any(|team| !self.accepts_team(Some(team)))
            || state.issuers.iter().any(|issuer| drops_issuer(&issuer.settings.name))
            || tests_caller.is_some_and(|own| old.conditions().is_none_or(|earlier| !earlier.imply(own)))
            || StatementChange::of_routes(old, self).adds_names(was_open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = "permit(principal, action, resource)";

    fn change(before: &str, after: &str) -> StatementChange {
        let read = |text| Policy::read(&Name::new("p").unwrap(), text).unwrap().named_callers();
        StatementChange::between([before, after].map(|text| read(text).into_iter().map(|one| (one, ())).collect()))
    }

    #[test]
    fn a_possible_typo_in_a_name_is_kept_but_its_rejections_count() {
        let rule =
            |effect: &str, name: &str| format!(r#"{effect}(principal == Consumer::"{name}", action, resource);"#);
        let (acme, beta, barred) = (rule("permit", "acme"), rule("permit", "beta"), rule("forbid", "acme"));
        for (before, after, withdraws, is_meant) in [
            (format!("{acme}{beta}"), beta.clone(), true, true),
            (format!("{ALL};"), barred.clone(), true, true),
            (barred.replace("action", r#"action == Action::"PUT""#), barred.clone(), true, true),
            (beta.clone(), format!("{beta}{barred}{}", rule("permit", "new")), true, true),
            (acme.clone(), rule("permit", "acne"), true, false),
            (acme.clone(), acme.replace("resource", r#"resource == Route::"typo""#), true, false),
            (barred.clone(), format!("// A comment.\n{barred}{ALL};"), false, false),
            (barred.clone(), acme.clone(), false, false),
            (format!("{ALL};"), "forbid(principal, action, resource);".to_owned(), false, false),
        ] {
            let change = change(&before, &after);
            let excluded = BTreeSet::from_iter(is_meant.then(|| NamedCaller::Consumer("acme".to_owned())));
            let found = (change.withdraws_by_name(), change.excluded_callers(&Registry::default()));
            assert_eq!(found, (withdraws, excluded), "{before} -> {after}");
        }
    }

    #[test]
    fn every_way_to_name_a_caller_excludes_it_in_every_form() {
        for (test, is_named) in [
            (r#"principal == Consumer::"a""#, true),
            (r#"!(Subject::"id/a" != principal)"#, true),
            (r#"principal in [Subject::"id/a"]"#, true),
            (r#"[Consumer::"a"].contains(principal)"#, true),
            (r#"principal.subject like "a*""#, true),
            (r#"context.claims["email"] == "a@example.com""#, true),
            ("context has claims.banned", true),
            (r#"context.key_id == "a""#, true),
            (r#"context.client.isInRange(ip("192.0.2.0/24"))"#, true),
            (r#"principal in Role::"a""#, false),
            (r#"context.path == "/Consumer::""#, false),
        ] {
            for form in [
                "forbid(principal, action, resource) when { TEST }",
                "forbid(principal, action, resource) unless { !(TEST) }",
                "forbid(principal, action, resource) unless { TEST }",
                "ALL when { TEST }",
                "ALL unless { false || TEST }",
                "ALL when { true && !(TEST) }",
                "ALL when { (TEST) == false }",
                "ALL when { if TEST then false else true }",
            ] {
                let (open, closed) = (format!("{ALL};"), form.replace("ALL", ALL).replace("TEST", test) + ";");
                assert_eq!(change(&open, &closed).withdraws_by_name(), is_named, "{closed}");
            }
        }
    }
}
