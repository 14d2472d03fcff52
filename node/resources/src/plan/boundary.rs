//! Keeps the resources of each team inside its territory, whichever operator applies them, and territories apart.
//!
//! INVARIANT: after any plan, every resource that a team owns passes these checks. So a plan that changes a team or an
//! owner checks all of them again. Watched by `tests/teams.rs`.

use super::{Removal, ownership::PlannedOwners};
use crate::{
    Diagnostic, ResourceKind,
    document::{
        CertificateDocument, Destination, Issuer, Resource, Route, SecretReference, SharedItem, TeamDocument,
        TeamPrefix, Upstream,
    },
    owner::{ownable, owner_of},
    pattern::HostPattern,
    resource_set::{ResourceSet, secrets_of},
    team::TeamTargets,
};
use machine::{Name, plan::ConsumerPart, resource::Kind};
use policy::{Policy, PolicyReference};
use std::{collections::BTreeMap, fmt};

/// Entries of a territory that a message lists.
const LISTED_MAX: usize = 8;
/// Owners that the cluster and its tools assign themselves.
const RESERVED: [&str; 2] = [machine::owner::API, super::ownership::TERRAFORM];
/// The search for the overlaps of one team ends after this many.
const OVERLAPS_MAX: usize = 2;

/// The hosts and prefixes of each team, each with its field.
type TeamAreas<'a> = BTreeMap<&'a Name, Vec<(String, TeamPrefix)>>;

/// The teams and owners as they will be after a plan.
pub(super) struct PlannedTeams<'a> {
    pub owners: &'a PlannedOwners<'a>,
    /// All documents of the cluster, not only those around the change.
    pub after: &'a ResourceSet,
    pub removal: &'a Removal,
}

/// The check of one resource of a team. It collects pairs of a field and a message.
struct TeamResource<'a> {
    all: &'a PlannedTeams<'a>,
    team: &'a Name,
    territory: &'a TeamDocument,
    /// Whether the file has the resource.
    is_written: bool,
    faults: Vec<(String, String)>,
}

impl PlannedTeams<'_> {
    /// Whether the cluster has teams before or after the plan.
    pub(super) fn are_in_use(PlannedOwners { registry, file, .. }: &PlannedOwners<'_>) -> bool {
        registry.has_teams() || file.resources.keys().any(|(kind, _)| *kind == ResourceKind::Document(Kind::Team))
    }

    /// One error for each field that would cross a team's boundary.
    pub(super) fn faults(&self) -> Vec<Diagnostic> {
        let PlannedOwners { registry, file, .. } = self.owners;
        let moves = |(kind, name): &(ResourceKind, Name)| match kind {
            ResourceKind::Document(Kind::Team | Kind::Issuer) => true,
            _ => owner_of(registry, *kind, name).is_some_and(|now| self.owners.after(*kind, name) != Some(now)),
        };
        let checks_all = *self.removal != Removal::Nothing || file.resources.keys().any(moves);
        let areas: TeamAreas<'_> = self.after.teams().map(|(name, team)| (name, team.areas().collect())).collect();
        let mut faults = Vec::new();
        for ((kind, name), resource) in &self.after.documents {
            let id = (ResourceKind::Document(*kind), name.clone());
            let Ok(resource) = resource else { continue };
            let mut found = match resource {
                Resource::Team(team) => self.check_team(name, team, &areas),
                _ => Vec::new(),
            };
            if let Some((team, territory)) =
                self.team_of(id.0, name).filter(|_| checks_all || file.resources.contains_key(&id))
            {
                let mut check = TeamResource {
                    all: self,
                    team,
                    territory,
                    is_written: file.resources.contains_key(&id),
                    faults: found,
                };
                check.resource(*kind, name, resource);
                found = check.faults;
            }
            let remedy =
                if file.resources.contains_key(&id) { "" } else { "; change, delete or take over this resource first" };
            faults.extend(found.into_iter().map(|(field, text)| file.place(id.0, name, &field, None, text + remedy)));
        }
        faults.extend(self.deleted_teams());
        faults
    }

    /// A warning for each policy, issuer and consumer that leaves its team, and with it that team's bounds. Also
    /// one for each move that takes more along than the resource.
    pub(super) fn warnings(&self) -> Vec<Diagnostic> {
        let PlannedOwners { registry, file, .. } = self.owners;
        let warning = |(kind, name): &(ResourceKind, Name)| {
            let team = registry.team_of(&ownable(*kind, name)).filter(|_| self.team_of(*kind, name).is_none())?;
            let reach = match kind {
                ResourceKind::Document(Kind::Policy) => "applies to every route",
                ResourceKind::Document(Kind::Issuer) | ResourceKind::Consumer => "is accepted on every route",
                ResourceKind::Document(Kind::Route) => "rejects that team's callers, unless it has `accept_teams`",
                ResourceKind::Document(_) => return None,
            };
            Some(file.place(*kind, name, "", None, format!("leaves the team {team}, and then {reach}")))
        };
        let moved = |(kind, name): &(ResourceKind, Name)| {
            Some(file.place(*kind, name, "", None, self.side_effect(*kind, name)?))
        };
        file.resources.keys().flat_map(|id| [warning(id), moved(id)]).flatten().collect()
    }

    /// What else changes if a limit or a consumer gets another team.
    fn side_effect(&self, kind: ResourceKind, name: &Name) -> Option<String> {
        let registry = self.owners.registry;
        let to = || self.team_of(kind, name).map(|(team, _)| team);
        match kind {
            ResourceKind::Document(Kind::Limit) => {
                let (from, to) = (registry.team_of_limit(name), to());
                let moves = match registry.document(Kind::Limit, name) {
                    Some(_) => owner_of(registry, kind, name) != self.owners.after(kind, name),
                    // The cluster does not let a team take the name of another's records.
                    None => to.is_none(),
                };
                let [old, new] =
                    [from, to].map(|team| team.map_or("no team".to_owned(), |it| format!("the team {it}")));
                (moves && from != to).then(|| {
                    format!(
                        "any past usage records of this name pass from {old} to {new}: \
                         to keep them apart, give the limit a new name"
                    )
                })
            }
            ResourceKind::Consumer => {
                let is_disabled = !registry.consumers.get(name)?.enabled && !registry.is_barred(name);
                let team = registry.team_of_consumer(name).filter(|team| is_disabled && to() != Some(*team))?;
                Some(format!(
                    "was disabled by the team {team}: outside it, tokens that name it are rejected on every route"
                ))
            }
            ResourceKind::Document(_) => None,
        }
    }

    fn team_of<'s>(&'s self, kind: ResourceKind, name: &Name) -> Option<(&'s Name, &'s TeamDocument)> {
        static NO_TERRITORY: TeamDocument =
            TeamDocument { hosts: Vec::new(), prefixes: Vec::new(), targets: Vec::new(), uses: Vec::new() };
        let owner = self.owners.after(kind, name)?;
        match self.after.documents.get(&(Kind::Team, owner.clone()))? {
            Ok(Resource::Team(team)) => Some((owner, team)),
            _ => Some((owner, &NO_TERRITORY)),
        }
    }

    fn document(&self, kind: Kind, name: &Name) -> Option<&Resource> {
        self.after.documents.get(&(kind, name.clone()))?.as_ref().ok()
    }

    fn check_team(&self, name: &Name, team: &TeamDocument, areas: &TeamAreas<'_>) -> Vec<(String, String)> {
        let is_written =
            |name: &Name| self.owners.file.resources.contains_key(&(ResourceKind::Document(Kind::Team), name.clone()));
        let mut faults = Vec::new();
        if RESERVED.contains(&name.as_str()) {
            faults.push((String::new(), format!("{name} is a built-in owner: choose another name")));
        }
        let others = areas.iter().take_while(|_| is_written(name)).filter(|(other, _)| **other != name);
        // Of two teams in the file, the later one is reported.
        for (other, theirs) in others.filter(|(other, _)| !is_written(other) || **other < name) {
            for (field, area) in areas.get(name).into_iter().flatten() {
                let overlap = theirs.iter().find(|(_, theirs)| theirs.overlaps(area));
                faults.extend(overlap.map(|(_, it)| (field.clone(), format!("overlaps {it} of the team {other}"))));
            }
            if faults.len() >= OVERLAPS_MAX {
                break;
            }
        }
        for (index, item) in team.uses.iter().enumerate() {
            let message = match item {
                SharedItem::Secret(secret) if crate::is_internal_secret(secret) => "is reserved for the cluster",
                SharedItem::Secret(secret) if !self.owners.registry.secrets.contains_key(secret) => "does not exist",
                SharedItem::Document(kind, name) if !self.after.has(*kind, name) => "does not exist",
                SharedItem::Document(Kind::Limit, limit) if self.counts_by_attribute(limit) => {
                    "counts by an attribute, so the team could put its consumers into the buckets of others"
                }
                _ => continue,
            };
            faults.push((format!("uses[{index}]"), format!("{item} {message}")));
        }
        faults
    }

    fn counts_by_attribute(&self, limit: &Name) -> bool {
        matches!(self.document(Kind::Limit, limit),
            Some(Resource::Limit(limit)) if matches!(limit.consumer_part(), Some(ConsumerPart::Attribute(..))))
    }

    /// Without its team, an owner's policies and callers would count on every route.
    fn deleted_teams(&self) -> Vec<Diagnostic> {
        let PlannedOwners { registry, file, .. } = self.owners;
        let deleted = registry.documents_of(Kind::Team).filter(|(team, _)| !self.after.has(Kind::Team, team));
        let fault = |(team, _): (&Name, _)| {
            let (kind, name) = super::ownership::resources_of(registry, Some(team)).find(|(kind, name)| {
                !self.removal.removes(file, *kind, name) && self.owners.after(*kind, name) == Some(team)
            })?;
            let message = format!("still has resources, such as the {kind} {name:?}: delete or take them over first");
            Some(file.place(ResourceKind::Document(Kind::Team), team, "", None, message))
        };
        deleted.filter_map(fault).collect()
    }
}

impl TeamResource<'_> {
    fn resource(&mut self, kind: Kind, name: &Name, resource: &Resource) {
        match resource {
            Resource::Route(route) => self.route(route),
            Resource::Upstream(upstream) => self.upstream(upstream),
            Resource::Issuer(issuer) => self.issuer(issuer),
            Resource::Certificate(certificate) => self.certificate(certificate),
            Resource::Policy(text) => self.policy(name, text),
            Resource::Consumer(_) | Resource::Limit(_) | Resource::Schema(_) | Resource::Api(_) => {}
            Resource::Defaults(_) | Resource::Suspension(_) | Resource::Team(_) | Resource::Listener(_) => {
                self.fault("", for_admins(kind, self.team))
            }
        }
        for (secret, field) in secrets_of(resource) {
            let team = self.team;
            match secret {
                SecretReference::Sealed(name) => {
                    let registry = self.all.owners.registry;
                    let is_foreign = registry.secrets.contains_key(name) && registry.team_of_secret(name) != Some(team);
                    self.check_use(&field, SharedItem::Secret(name.clone()), is_foreign);
                }
                SecretReference::File(_) | SecretReference::Environment(_) => {
                    let message =
                        format!("the team {team} may not read the files or the environment of nodes: use secret:NAME");
                    self.fault(&field, message);
                }
            }
        }
    }

    fn route(&mut self, route: &Route) {
        let areas = Vec::from_iter(self.territory.areas().map(|(_, area)| area));
        let territory = format!("the territory of the team {} ({})", self.team, listed(&areas));
        if route.hosts.is_empty() {
            self.fault("hosts", format!("a route without hosts serves every host: name one inside {territory}"));
        }
        for (index, host) in route.hosts.iter().enumerate() {
            let outside = route.paths.iter().enumerate().find(|(_, path)| !self.territory.has_requests(host, path));
            let Some((place, path)) = outside else { continue };
            match areas.iter().any(|area| area.host.covers(host)) {
                true => self.fault(&format!("paths[{place}]"), format!("{host}{path} is outside {territory}")),
                false => self.fault(&format!("hosts[{index}]"), format!("{host} is outside {territory}")),
            }
        }
        for (field, kind, name) in route.references().into_iter().filter(|(field, ..)| route.origin(field).is_none()) {
            self.refers_to(&field, kind, name);
        }
        if let Destination::Exchange(exchange) = &route.destination {
            self.signs_for("exchange.issuer", &exchange.issuer);
        }
    }

    fn upstream(&mut self, upstream: &Upstream) {
        for (field, target) in upstream.target_fields() {
            self.contacts(&field, &target.host);
        }
        if upstream.addresses.is_some() {
            self.fault(
                "addresses",
                "a team's operators cannot report addresses: use `dns://` or `srv://` targets".to_owned(),
            );
        }
        if let Some(issuer) = &upstream.identity_token {
            self.signs_for("identity_token", issuer);
        }
    }

    fn issuer(&mut self, issuer: &Issuer) {
        if let Some(introspection) = &issuer.introspection {
            self.contacts_url("introspection.url", &introspection.url);
        }
        if issuer.has_own_keys() {
            // The cluster signs all tokens with the same keys, so only `iss` tells whose they are.
            let is_foreign =
                |name: &Name| self.all.owners.after(ResourceKind::Document(Kind::Issuer), name) != Some(self.team);
            if self.all.after.issuers().any(|(name, other)| other.issuer == issuer.issuer && is_foreign(name)) {
                let message =
                    format!("{:?} is also the issuer of tokens outside the team {}", issuer.issuer, self.team);
                self.fault("issuer", message);
            }
        } else if issuer.has_stored_keys() {
            self.contacts_url(if issuer.jwks_url.is_some() { "jwks_url" } else { "issuer" }, issuer.key_source());
        }
        // A consumer can be deleted without a plan, which must not make the plans of others fail. The gateway checks too.
        if let Some(consumer) = issuer.as_consumer.as_ref().filter(|_| self.is_written)
            && self.all.owners.after(ResourceKind::Consumer, consumer) != Some(self.team)
        {
            self.fault("as_consumer", format!("the team {} has no consumer {consumer:?}", self.team));
        }
    }

    fn certificate(&mut self, certificate: &CertificateDocument) {
        let field = match certificate {
            CertificateDocument::Uploaded { .. } => "chain",
            CertificateDocument::Ordered(order) => {
                self.contacts_url("acme.directory", order.directory());
                "acme.domains"
            }
        };
        for (field, listener) in certificate.listeners().documents() {
            self.refers_to(&field, Kind::Listener, listener);
        }
        let is_own = |name: &String| HostPattern::new(name).is_ok_and(|host| self.territory.has_host(&host));
        let names = certificate.names();
        let outside = names.iter().find(|name| !is_own(name)).map(String::as_str);
        if let Some(name) = outside.or(names.is_empty().then_some("a certificate without names")) {
            let message =
                format!("{name} is outside the hosts of the team {} ({})", self.team, listed(&self.territory.hosts));
            self.fault(field, message);
        }
    }

    fn policy(&mut self, name: &Name, text: &str) {
        let documents = [(name, text)];
        // A text that does not parse has its own error.
        for policy in Policy::read_all(&documents).flatten() {
            for mention in policy.references() {
                let PolicyReference::Route(route) = mention else { continue };
                if Name::new(&route).is_ok_and(|route| self.is_foreign(Kind::Route, &route)) {
                    self.fault("", format!("the route {route:?} is outside the team {}", self.team));
                }
            }
        }
    }

    /// A document that does not exist has its own error.
    fn is_foreign(&self, kind: Kind, name: &Name) -> bool {
        self.all.after.has(kind, name) && self.all.owners.after(ResourceKind::Document(kind), name) != Some(self.team)
    }

    fn refers_to(&mut self, field: &str, kind: Kind, name: &Name) {
        self.check_use(field, SharedItem::Document(kind, name.clone()), self.is_foreign(kind, name));
    }

    fn check_use(&mut self, field: &str, item: SharedItem, is_foreign: bool) {
        if is_foreign && !self.territory.uses.contains(&item) {
            let uses = listed(&self.territory.uses);
            self.fault(field, format!("{item} is outside the team {}, and not among what it uses ({uses})", self.team));
        }
    }

    /// With the tokens of a shared issuer, a team could give its callers roles that others trust.
    fn signs_for(&mut self, field: &str, issuer: &Name) {
        if self.is_foreign(Kind::Issuer, issuer) {
            self.fault(field, format!("the team {} may have tokens signed only for its own issuers", self.team));
        }
    }

    fn contacts_url(&mut self, field: &str, url: &str) {
        let parsed = url.parse::<http::Uri>().ok();
        self.contacts(field, parsed.as_ref().and_then(http::Uri::host).unwrap_or("this URL"));
    }

    fn contacts(&mut self, field: &str, host: &str) {
        if let Err(message) = TeamTargets::new(self.team, self.territory).check_host(host) {
            self.fault(field, message);
        }
    }

    fn fault(&mut self, field: &str, message: String) {
        self.faults.push((field.to_owned(), message));
    }
}

/// The error for a kind of document that reaches the routes of all teams.
pub(super) fn for_admins(kind: Kind, team: &Name) -> String {
    format!(
        "`{}` apply to the whole cluster, so the team {team} cannot have any",
        ResourceKind::Document(kind).section()
    )
}

/// The first entries of a list, for a message.
pub(crate) fn listed(items: &[impl fmt::Display]) -> String {
    let first = Vec::from_iter(items.iter().take(LISTED_MAX).map(ToString::to_string)).join(", ");
    match items.len() {
        0 => "none".to_owned(),
        1..=LISTED_MAX => first,
        _ => first + ", …",
    }
}
