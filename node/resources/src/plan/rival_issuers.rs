//! Warns if the names of two issuers decide which caller a token stands for.
//!
//! A route tries the issuers without a team, then those of its team, then those of the teams that it accepts. Within each
//! of these ranks it goes by name. Client certificates have no such tie: only one consumer can list each of their names.

use super::ownership::PlannedOwners;
use crate::{Diagnostic, ResourceKind, document::Method, resource_set::ResourceSet};
use machine::{Name, resource::Kind};
use std::collections::{BTreeMap, BTreeSet};

/// How each warning begins. The rest names resources, which may be those of another team.
pub(super) const TIED_ISSUERS: &str =
    "a route can accept one token through two issuers, and the first by name decides its caller";
/// The search ends after this many warnings.
const WARNINGS_MAX: usize = 20;

/// What two issuers have in common if one token can fit both. Their audiences do not matter: a token can have several.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum IssuerOverlap<'a> {
    Identifier {
        issuer: &'a str,
        is_saml: bool,
    },
    Endpoint(&'a str),
    /// Counts only if the issuers are recognised by different claims.
    Keys(String),
}

struct RivalIssuer<'a> {
    name: &'a Name,
    team: Option<&'a Name>,
    claim: Option<&'a str>,
    is_written: bool,
}

/// One warning for each tie of which the file has the route or an issuer.
pub(super) fn warnings(owners: &PlannedOwners<'_>, after: &ResourceSet) -> Vec<Diagnostic> {
    let (groups, file) = (overlapping(owners, after), owners.file);
    let has_written = groups.values().flatten().any(|issuer| issuer.is_written);
    let (mut seen, mut found) = (BTreeSet::new(), BTreeMap::new());
    for (name, route) in after.routes().take_while(|_| !groups.is_empty()) {
        let (team, is_written) = standing(owners, after, Kind::Route, name);
        let mut methods = route.authenticate.methods().iter().flat_map(Method::each);
        let takes_any = methods.any(|method| method.is_token() && method.issuer().is_none());
        if !takes_any || !(is_written || has_written) || !seen.insert((team, &route.accept_teams, is_written)) {
            continue;
        }
        let rank = |issuer: &RivalIssuer<'_>| match issuer.team {
            None => Some(0),
            own if own == team => Some(1),
            Some(guest) => route.accept_teams.contains(guest).then_some(2),
        };
        for (overlap, issuers) in &groups {
            let mut firsts = BTreeMap::new();
            for (rank, later) in issuers.iter().filter_map(|issuer| Some((rank(issuer)?, issuer))) {
                let first = *firsts.entry(rank).or_insert(later);
                if first.name == later.name || (matches!(overlap, IssuerOverlap::Keys(_)) && first.claim == later.claim)
                {
                    continue;
                }
                let (kind, at, field) = match [later, first].into_iter().find(|issuer| issuer.is_written) {
                    Some(issuer) => (Kind::Issuer, issuer.name, ""),
                    None if is_written => (Kind::Route, name, "authenticate"),
                    None => continue,
                };
                found.entry((first.name, later.name)).or_insert_with(|| {
                    let (first, later) = (first.name, later.name);
                    let message = format!(
                        "{TIED_ISSUERS}: the route {name:?} tries {first:?} before {later:?}; \
                         list token:NAME for each to choose the order"
                    );
                    file.place(ResourceKind::Document(kind), at, field, None, message)
                });
                if found.len() >= WARNINGS_MAX {
                    return found.into_values().collect();
                }
            }
        }
    }
    found.into_values().collect()
}

/// The issuers that have something in common with another, by name.
fn overlapping<'a>(
    owners: &'a PlannedOwners<'_>,
    after: &'a ResourceSet,
) -> BTreeMap<IssuerOverlap<'a>, Vec<RivalIssuer<'a>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, issuer) in after.issuers() {
        let (team, is_written) = standing(owners, after, Kind::Issuer, name);
        let secrets = issuer.shared_secret.iter().flat_map(|secret| secret.references()).map(|(it, _)| it.to_string());
        let keys = issuer.jwks_url.iter().chain(&issuer.public_keys).cloned().chain(secrets).map(IssuerOverlap::Keys);
        let endpoint = issuer.introspection.as_ref().map(|it| IssuerOverlap::Endpoint(&it.url));
        let identifier = IssuerOverlap::Identifier { issuer: &issuer.issuer, is_saml: issuer.saml.is_some() };
        for overlap in keys.chain(endpoint).chain([identifier]) {
            groups.entry(overlap).or_default().push(RivalIssuer {
                name,
                team,
                claim: issuer.issuer_claim.as_deref(),
                is_written,
            });
        }
    }
    groups.retain(|_, issuers| issuers.len() > 1);
    groups
}

/// The team of a document after the plan, and whether the file has the document.
fn standing<'a>(
    owners: &'a PlannedOwners<'_>,
    after: &ResourceSet,
    kind: Kind,
    name: &Name,
) -> (Option<&'a Name>, bool) {
    let kind = ResourceKind::Document(kind);
    let team = owners.after(kind, name).filter(|owner| after.has(Kind::Team, owner));
    (team, owners.file.resources.contains_key(&(kind, name.clone())))
}
