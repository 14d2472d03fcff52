//! Rejects a limit that counts by a claim of several issuers. Each issuer chooses its values freely, so the
//! customers of two issuers can share a bucket and a bill.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceFile, ResourceKind,
    document::{LimitDocument, Per, Resource, Route},
    route::RouteIntent,
};
use machine::{Name, resource::Kind};
use std::collections::BTreeSet;

/// Maximum issuers that a message names.
const NAMED_MAX: usize = 5;

impl ResourceSet {
    /// Adds a finding for each such limit, unless each of its routes intends it.
    pub(crate) fn check_shared_claims(&self, file: &ResourceFile, findings: &mut Findings) {
        for (name, resource) in self.of_kind(Kind::Limit) {
            let Ok(Resource::Limit(limit)) = resource else { continue };
            let Some(claim) = unqualified_claim(limit) else { continue };
            let routes = self.routes().map(|(_, route)| route).chain(self.routes_elsewhere());
            let routes = Vec::from_iter(routes.filter(|route| route.charged_limits().any(|it| it == name)));
            let of_routes = routes.iter().map(|route| self.issuers_of(route));
            let issuers: BTreeSet<&Name> = if limit.per.contains(&Per::Route) {
                of_routes.filter(|issuers| issuers.len() > 1).flatten().collect()
            } else {
                of_routes.flatten().collect()
            };
            if issuers.len() < 2 || routes.iter().all(|route| route.intends(RouteIntent::SharedClaim)) {
                continue;
            }
            let cause = file.resources.iter().find(|((resource_kind, written), resource)| match resource {
                Resource::Route(route) => route.charged_limits().any(|it| it == name),
                _ => *resource_kind == ResourceKind::Document(Kind::Issuer) && issuers.contains(written),
            });
            let named: Vec<&str> = issuers.iter().take(NAMED_MAX).map(|issuer| issuer.as_str()).collect();
            let message = format!(
                "the limit's routes accept tokens of several issuers ({}), so callers with the same {claim} share a \
                 bucket and a bill: add issuer to `per`; if the value means the same at each issuer, give each of these \
                 routes `attributes: {{ {}: {} }}`",
                named.join(", "),
                RouteIntent::ATTRIBUTE,
                RouteIntent::SharedClaim.as_str()
            );
            let other = cause.map(|(id, _)| id.clone());
            findings.unprotected.push(Finding { other, ..finding(Kind::Limit, name, "per", message) });
        }
    }

    /// The issuers whose claims can reach a route. A token that the cluster signs has the claims of its source.
    fn issuers_of(&self, route: &Route) -> BTreeSet<&Name> {
        let accepts = |issuer: &Name| route.authenticate.takes_tokens_of(issuer);
        let issuers = self.of_kind(Kind::Issuer).filter_map(|(name, resource)| match resource {
            Ok(Resource::Issuer(issuer)) => Some((name, issuer.has_own_keys())),
            _ => None,
        });
        let (own, foreign): (Vec<_>, Vec<_>) = issuers.partition(|(_, is_own)| *is_own);
        let takes_exchanged = own.iter().any(|(name, _)| accepts(name));
        foreign.into_iter().map(|(name, _)| name).filter(|name| takes_exchanged || accepts(name)).collect()
    }
}

/// The first claim in a limit's `per`, unless another part tells the issuers apart.
fn unqualified_claim(limit: &LimitDocument) -> Option<&Per> {
    let qualifies = |part: &Per| match part {
        Per::Claim(path) => path.as_str() == "iss",
        _ => part.needs_caller(),
    };
    limit.per.iter().find(|part| matches!(part, Per::Claim(_))).filter(|_| !limit.per.iter().any(qualifies))
}
