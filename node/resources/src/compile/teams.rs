//! What the request path asks about teams: whose callers a route accepts, and which addresses a target may have. In a
//! cluster without teams, each question is one comparison.

use super::{Compiled, CompiledRoute};
use crate::{
    document::{CertificateDocument, TeamDocument},
    pattern::HostPattern,
    team::TeamTargets,
};
use machine::{Name, resource::Kind};
use std::{net::IpAddr, sync::Arc};

/// The addresses that a server of a team may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetBoundary {
    targets: Arc<TeamTargets>,
    /// The host that the team wrote. For a server that was discovered, the name that was looked up.
    host: String,
}

impl Compiled {
    /// Whether the cluster has any team.
    #[inline]
    #[must_use]
    pub fn has_teams(&self) -> bool {
        !self.index.teams.is_empty()
    }

    /// The team of a consumer, if it has one.
    #[must_use]
    pub fn team_of_consumer(&self, consumer: &Name) -> Option<&Name> {
        self.index.teams.of_consumer(consumer)
    }

    /// The team of a document, if it has one.
    #[must_use]
    pub fn team_of_document(&self, kind: Kind, name: &Name) -> Option<&Name> {
        self.index.teams.of_document(kind, name)
    }

    /// Whether a route accepts a consumer, as far as teams decide.
    #[inline]
    #[must_use]
    pub fn accepts_consumer(&self, route: &CompiledRoute, consumer: &Name) -> bool {
        !self.has_teams() || route.accepts_team(self.team_of_consumer(consumer))
    }

    /// Whether a route accepts the tokens of an issuer, as far as teams decide.
    #[inline]
    #[must_use]
    pub fn accepts_issuer(&self, route: &CompiledRoute, issuer: &Name) -> bool {
        !self.has_teams() || route.accepts_team(self.team_of_document(Kind::Issuer, issuer))
    }

    /// Whether a token of `issuer` can stand for `consumer` on a route. A team's issuer can name only that team's
    /// consumers.
    #[inline]
    #[must_use]
    pub fn may_stand_for(&self, route: &CompiledRoute, issuer: &Name, consumer: &Name) -> bool {
        !self.has_teams() || {
            let team = self.team_of_consumer(consumer);
            route.accepts_team(team) && self.team_of_document(Kind::Issuer, issuer).is_none_or(|own| Some(own) == team)
        }
    }

    /// Whether a route may affect what is served for a URL. A team's route may do so only inside its territory.
    #[must_use]
    pub fn may_affect(&self, route: &CompiledRoute, host: &str, path: &str) -> bool {
        route.team.as_ref().is_none_or(|team| self.is_in_territory(team, host, path))
    }

    pub(super) fn is_in_territory(&self, team: &Name, host: &str, path: &str) -> bool {
        self.index.teams.territory(team).is_some_and(|territory| territory.has_url(host, path))
    }

    /// Whether a route may forward a consumer's key. A team could use the key of another caller on the routes of others.
    #[must_use]
    pub fn may_forward_key(&self, route: &CompiledRoute, consumer: &Name) -> bool {
        route.team.is_none() || route.team.as_ref() == self.team_of_consumer(consumer)
    }

    /// The route of this name.
    #[must_use]
    pub fn route_named(&self, name: &Name) -> Option<&Arc<CompiledRoute>> {
        self.routes.get(self.index.number_of(name)?)
    }
}

impl CompiledRoute {
    /// Whether the route accepts the callers of a team. Every route accepts those without one.
    #[must_use]
    pub fn accepts_team(&self, team: Option<&Name>) -> bool {
        team.is_none_or(|team| self.team.as_ref() == Some(team) || self.source.1.accept_teams.contains(team))
    }

    /// Whether a team is another than the route's own. Its consumers and issuers get only the credentials that fit no
    /// other, so that it cannot change who the route's own callers are.
    #[must_use]
    pub fn is_guest(&self, team: Option<&Name>) -> bool {
        team.is_some() && team != self.team.as_ref()
    }

    /// Whether the route accepts the callers of other teams.
    #[inline]
    #[must_use]
    pub fn has_guests(&self) -> bool {
        !self.source.1.accept_teams.is_empty()
    }

    /// Whether both routes accept the callers of the same teams.
    #[must_use]
    pub fn accepts_teams_like(&self, other: &Self) -> bool {
        self.team == other.team && self.source.1.accept_teams == other.source.1.accept_teams
    }
}

impl TargetBoundary {
    /// The boundary for a host that a resource of a team names.
    #[must_use]
    pub fn new(targets: &Arc<TeamTargets>, host: &str) -> Self {
        Self { targets: Arc::clone(targets), host: host.to_owned() }
    }

    /// Checks the host, before it is looked up.
    ///
    /// # Errors
    /// Why it is outside the team's targets, for an operator.
    pub fn check_host(&self) -> Result<(), String> {
        self.targets.check_host(&self.host)
    }

    /// Checks an address of the host.
    ///
    /// # Errors
    /// Why it is outside the team's targets, for an operator.
    pub fn check(&self, address: IpAddr) -> Result<(), String> {
        self.targets.check_resolved(&self.host, address)
    }
}

impl CertificateDocument {
    /// Those of `names` that this document has.
    #[must_use]
    pub fn own_names(&self, names: &[String]) -> Vec<String> {
        let own = self.names();
        names.iter().filter(|name| own.iter().any(|own| own.eq_ignore_ascii_case(name))).cloned().collect()
    }
}

impl TeamDocument {
    /// Whether a request is inside the territory. `host` is in lower case, and `path` is canonical.
    #[must_use]
    pub fn has_url(&self, host: &str, path: &str) -> bool {
        let host = HostPattern::Exact(host.to_owned());
        self.has_host(&host) || self.prefixes.iter().any(|prefix| prefix.host.covers(&host) && prefix.has_path(path))
    }
}
