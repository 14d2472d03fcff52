//! Checks of issuers, and of the routes that accept their tokens: a new issuer must not open a route, and a provider must
//! not get the opaque tokens of another.
//!
//! INVARIANT: no finding on a route names the issuer of a guest team as its `other`. That team would be blocked by a route
//! that it cannot see. Watched by `a_team_is_not_blocked_by_the_routes_of_others`.

use super::{Callers, Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{Destination, Issuer, IssuerChoice, Method, Resource, Route},
    plan::boundary::listed,
    table::{RouteTable, SeenPaths},
};
use http::{Uri, uri::Scheme};
use machine::{Name, resource::Kind};
use std::{collections::BTreeMap, net::IpAddr};

/// How the findings about a plain `token` begin. On a team's route they name no other resource.
pub(crate) const UNNAMED_ISSUERS: &str = "plain `token` would accept";
/// Keycloak gives this audience to the tokens of every client of a realm.
const REALM_AUDIENCE: &str = "account";

type NamedIssuer<'s> = (&'s Name, &'s Issuer);

/// A provider to which a route sends opaque tokens.
struct RouteProvider<'s> {
    method: &'s Method,
    issuer: NamedIssuer<'s>,
    endpoint: &'s str,
}

impl ResourceSet {
    pub(super) fn check_issuers(&self, callers: &impl Callers, findings: &mut Findings) {
        let mut by_team: BTreeMap<Option<&Name>, TeamIssuers<'_>> = BTreeMap::new();
        for (name, issuer) in self.issuers() {
            check_issuer(name, issuer, findings);
            let of_team = by_team.entry(callers.team_of(Kind::Issuer, name)).or_default();
            of_team.names.push(name);
            of_team.added = of_team.added.or_else(|| callers.adds_issuer(name, issuer).then_some(name));
        }
        for (name, route) in self.routes().filter(|(_, route)| route.authenticate.takes_tokens()) {
            let team = callers.team_of(Kind::Route, name);
            let own = [by_team.get(&None), team.and_then(|team| by_team.get(&Some(team)))];
            check_plain_token((name, route), team.is_some(), own, findings);
            check_prefixes((name, route), team.is_some(), findings);
            self.check_providers((name, route), callers, findings);
        }
    }

    /// Rejects a route that reads the opaque tokens of two providers from one place.
    fn check_providers(&self, (name, route): (&Name, &Route), callers: &impl Callers, findings: &mut Findings) {
        let providers = self.providers_of(route);
        let is_exchange = matches!(route.destination, Destination::Exchange(_));
        let Some(rivals) = rivals(&providers, &providers, is_exchange) else { return };
        let team = callers.team_of(Kind::Route, name);
        let is_guest = |issuer: &Name| callers.team_of(Kind::Issuer, issuer).is_some_and(|own| Some(own) != team);
        let added = rivals.into_iter().find(|(name, issuer)| !is_guest(name) && callers.adds_issuer(name, issuer));
        let [(one, _), (other, _)] = rivals;
        let message = format!(
            "an opaque token does not show whether {one:?} or {other:?} issued it, so it is sent to neither: give each \
             issuer its own route, or outside an exchange its own header, as in \"token:{other} in X-Token\""
        );
        findings.unprotected.push(caused_by(added.map(|(issuer, _)| (Kind::Issuer, issuer)), name, message));
    }

    /// Rejects a route that tests its caller before a route of another provider gets the request. The test would send
    /// that route's opaque tokens to the wrong provider. `table` was built from `routes`.
    pub(super) fn check_tried_providers(
        &self,
        table: &RouteTable,
        routes: &[(&Name, &Route)],
        callers: &impl Callers,
        findings: &mut Findings,
    ) {
        for (name, route) in routes {
            let Some(conditions) = route.conditions.as_ref().filter(|it| it.read_caller()) else { continue };
            let own = self.providers_of(route);
            if own.is_empty() {
                continue;
            }
            let covering = table.covering(route, &mut SeenPaths::default()).into_iter().filter_map(|it| routes.get(it));
            for (other_name, other) in covering.filter(|(other, _)| other != name) {
                let is_apart = other.conditions.as_ref().is_some_and(|it| it.exclude_requests_of(conditions));
                let Some(rivals) = rivals(&own, &self.providers_of(other), false).filter(|_| !is_apart) else {
                    continue;
                };
                let message = format!(
                    "to test its caller, the route would send the opaque tokens of the route {other_name:?} to another \
                     provider: give one of them other hosts or paths, or its token another header"
                );
                let team = callers.team_of(Kind::Route, name);
                let is_own = |issuer: &Name| callers.team_of(Kind::Issuer, issuer).is_none_or(|own| Some(own) == team);
                let added = rivals.into_iter().find(|(name, issuer)| is_own(name) && callers.adds_issuer(name, issuer));
                let cause = added.map_or((Kind::Route, *other_name), |(issuer, _)| (Kind::Issuer, issuer));
                findings.unprotected.push(caused_by(Some(cause), name, message));
            }
        }
    }

    /// The introspecting issuers that a route names. A plain `token` beside two of them has its own finding.
    fn providers_of<'s>(&'s self, route: &'s Route) -> Vec<RouteProvider<'s>> {
        let providers = |method: &'s Method| {
            let first = match method.issuers()? {
                IssuerChoice::Any => return None,
                IssuerChoice::Named(name) | IssuerChoice::Prefixed(name) => name.clone(),
            };
            let from = self.documents.range((Kind::Issuer, first)..);
            let named = from.take_while(move |((kind, name), _)| *kind == Kind::Issuer && method.takes_tokens_of(name));
            Some(named.filter_map(move |((_, name), resource)| {
                let Ok(Resource::Issuer(issuer)) = resource else { return None };
                Some(RouteProvider { method, issuer: (name, issuer), endpoint: &issuer.introspection.as_ref()?.url })
            }))
        };
        route.authenticate.methods().iter().flat_map(Method::each).filter_map(providers).flatten().collect()
    }
}

/// The issuers of one team, or those without a team.
#[derive(Default)]
struct TeamIssuers<'s> {
    names: Vec<&'s Name>,
    /// One that the change adds.
    added: Option<&'s Name>,
}

/// Rejects a `token` without a name, if the route could accept several issuers.
fn check_plain_token(
    (name, route): (&Name, &Route),
    has_team: bool,
    own: [Option<&TeamIssuers<'_>>; 2],
    findings: &mut Findings,
) {
    let mut methods = route.authenticate.methods().iter().flat_map(Method::each);
    if !methods.any(|method| method.issuers() == Some(&IssuerChoice::Any)) {
        return;
    }
    let own = || own.into_iter().flatten();
    let are_several = own().map(|issuers| issuers.names.len()).sum::<usize>() > 1;
    let accepted = match own().next() {
        Some(shared) if are_several && !has_team => format!("several issuers ({})", listed(&shared.names)),
        _ if are_several => "several issuers".to_owned(),
        // Those teams can add an issuer at any time, and this route must not block them.
        _ if !route.accept_teams.is_empty() => "every issuer that a team in `accept_teams` adds".to_owned(),
        _ => return,
    };
    let uses = if has_team { "; an issuer outside the team must be in its `uses`" } else { "" };
    let message = format!("{UNNAMED_ISSUERS} {accepted}: write token:NAME for each issuer of this route{uses}");
    let added = own().find_map(|issuers| issuers.added).filter(|_| are_several);
    findings.unprotected.push(caused_by(added.map(|issuer| (Kind::Issuer, issuer)), name, message));
}

/// Rejects a prefix on a route that teams can reach. It would include issuers that the other side adds later.
fn check_prefixes((name, route): (&Name, &Route), has_team: bool, findings: &mut Findings) {
    let mut choices = route.authenticate.methods().iter().flat_map(Method::each).filter_map(Method::issuers);
    if let Some(choice) = choices.find(|choice| matches!(choice, IssuerChoice::Prefixed(_)))
        && (has_team || !route.accept_teams.is_empty())
    {
        let message = format!("`{choice}` needs a route without a team or `accept_teams`: name each issuer");
        findings.unprotected.push(caused_by(None, name, message));
    }
}

/// Two issuers, one of each list, that send the tokens of one place to different endpoints.
fn rivals<'s>(
    ones: &[RouteProvider<'s>],
    others: &[RouteProvider<'s>],
    is_exchange: bool,
) -> Option<[NamedIssuer<'s>; 2]> {
    ones.iter().find_map(|one| {
        let is_rival = |other: &&RouteProvider<'_>| {
            one.endpoint != other.endpoint && one.method.reads_like(other.method, is_exchange)
        };
        others.iter().find(is_rival).map(|other| [one.issuer, other.issuer])
    })
}

fn caused_by(cause: Option<(Kind, &Name)>, route: &Name, message: String) -> Finding {
    let other = cause.map(|(kind, name)| (ResourceKind::Document(kind), name.clone()));
    Finding { other, ..finding(Kind::Route, route, "authenticate", message) }
}

fn check_issuer(name: &Name, issuer: &Issuer, findings: &mut Findings) {
    issuer.warnings().for_each(|(field, text)| findings.warning(Kind::Issuer, name, field, text.to_owned()));
    let mut unprotected = |field, message: &str| findings.unprotected(Kind::Issuer, name, field, message.to_owned());
    if issuer.lacks_audiences() {
        let message = "needs `audiences`, because the provider also reports the tokens of other services as active: \
                       list this gateway's, or set `any_audience: true` if the provider returns no `aud`";
        unprotected("introspection", message);
    }
    if issuer.issuer.contains("/realms/") && issuer.audiences.iter().any(|one| one == REALM_AUDIENCE) {
        let message = "Keycloak gives the audience \"account\" to every client of the realm: add an Audience mapper \
                       for this API, and list its audience instead (docs/tokens.md#keycloak)";
        unprotected("audiences", message);
    }
    let (field, url, risk) = match &issuer.introspection {
        Some(introspection) => ("introspection.url", &*introspection.url, "read tokens and the client secret"),
        None if !issuer.has_stored_keys() => return,
        None if issuer.jwks_url.is_some() => ("jwks_url", issuer.key_source(), "replace the keys and sign tokens"),
        None => ("issuer", issuer.key_source(), "replace the keys and sign tokens"),
    };
    if !issuer.allow_http && is_exposed(url) {
        let message =
            format!("without TLS, an attacker on the network can {risk}: use https, or set `allow_http: true`");
        unprotected(field, &message);
    }
}

/// Whether requests to a URL leave the machine without TLS.
fn is_exposed(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    url.scheme() == Some(&Scheme::HTTP) && !is_loopback
}
