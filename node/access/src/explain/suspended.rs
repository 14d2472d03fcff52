//! Checks whether the caller of a hypothetical request is suspended.

use super::{Explanation, ExplanationBasis, team::FOREIGN_RULE};
use crate::{decide::Stage, identify::Identity, manual_suspension, problem::ProblemType};
use machine::{
    Name, Registry, Wall,
    suspension::{Suspended, Suspension},
};
use resources::compile::{Compiled, suspended_address};
use std::net::IpAddr;

/// The known facts about a caller.
pub(super) struct ExplainedCaller<'c> {
    /// `None` if no address was given.
    pub(super) client: Option<IpAddr>,
    pub(super) identity: Option<&'c Identity>,
    /// The matched route.
    pub(super) route: Option<&'c Name>,
    /// The base route, if the request calls an MCP tool.
    pub(super) base: Option<&'c Name>,
    /// The team of the operator that asks.
    pub(super) team: Option<&'c Name>,
}

/// A suspension, by a rule or by an operator.
struct ExplainedSuspension<'r> {
    kind: &'static str,
    who: String,
    by: &'r str,
    until: Wall,
    id: u64,
}

impl ExplainedCaller<'_> {
    /// Returns `explanation`, unless the caller is suspended. A suspension overrides every other result.
    pub(super) fn unless_suspended(
        &self,
        registry: &Registry,
        compiled: &Compiled,
        now: Wall,
        explanation: Explanation,
    ) -> Explanation {
        let found = self.by_operator(registry, now).into_iter().chain(self.by_rule(registry, compiled, now));
        // The gateway checks the address first.
        let found = found.min_by_key(|suspension| suspension.kind != "ip");
        let Some(ExplainedSuspension { kind, who, by, until, id }) = found else {
            return Explanation {
                reason: explanation.reason + &self.shadow_notes(registry, compiled, now),
                ..explanation
            };
        };
        let problem = ProblemType::Suspended;
        let stage = if kind == "ip" { Stage::Route } else { Stage::Authorize };
        let seconds = until.0.saturating_sub(now.0).div_ceil(1_000);
        let reason = format!(
            "{} {}: the {kind} {who} is suspended by {by} for another {seconds} s: to lift it, \
             run `quoratectl suspensions lift {id}`",
            problem.status().as_u16(),
            problem.name(),
        );
        // A suspended address is rejected before its request has a route.
        let route = compiled.routes.iter().find(|route| kind != "ip" && Some(&route.name) == self.route);
        let route = route.map(|route| route.index);
        let reason = reason + &super::customized::note(compiled, route, problem);
        let basis = ExplanationBasis::NoDecision;
        Explanation { basis, allowed: false, stage: stage.name(), reason, limits: Vec::new(), ..explanation }
    }

    fn by_operator<'r>(&self, registry: &'r Registry, now: Wall) -> Option<ExplainedSuspension<'r>> {
        let of_address = self.client.and_then(|client| manual_suspension::of_address(registry, client, now));
        let of_consumer = || manual_suspension::of_caller(registry, &self.identity?.credential, now);
        let (who, suspension) = of_address.or_else(of_consumer)?;
        let (until, id) = (suspension.until, suspension.id);
        Some(ExplainedSuspension { kind: who.kind(), who: who.to_string(), by: "an operator", until, id })
    }

    fn by_rule<'r>(&self, registry: &'r Registry, compiled: &Compiled, now: Wall) -> Option<ExplainedSuspension<'r>> {
        self.callers().find_map(|who| {
            let binding = registry.suspensions_of(&who).filter(|one| self.is_bound_by(one, compiled, now));
            let suspension = binding.max_by_key(|one| one.until)?;
            let by = if self.team.is_some() { FOREIGN_RULE } else { suspension.rule.as_str() };
            let (until, id) = (suspension.until, suspension.id);
            Some(ExplainedSuspension { kind: who.kind(), who: who.to_string(), by, until, id })
        })
    }

    /// Names the shadow rules that would reject the request. They belong to no team, so a team is not told.
    fn shadow_notes(&self, registry: &Registry, compiled: &Compiled, now: Wall) -> String {
        let callers = Vec::from_iter(self.callers().filter(|_| self.team.is_none()));
        let listed = registry.shadow_suspensions.iter();
        let listed = listed.filter(|((_, who), one)| callers.contains(who) && self.is_bound_by(one, compiled, now));
        let notes =
            listed.map(|((rule, who), _)| format!("; the shadow rule {rule} would suspend the {} {who}", who.kind()));
        Vec::from_iter(notes).concat()
    }

    /// Whether a suspension has not expired, and its rule does not exempt the route.
    fn is_bound_by(&self, suspension: &Suspension, compiled: &Compiled, now: Wall) -> bool {
        let exempts = |route: &Name| compiled.suspensions.exempts(&suspension.rule, route);
        let is_exempt = self.route.is_some_and(exempts) && self.base.is_none_or(exempts);
        suspension.until > now && !is_exempt
    }

    /// Everything that a rule can suspend to reject this caller.
    fn callers(&self) -> impl Iterator<Item = Suspended> {
        let address = self.client.map(suspended_address);
        let key = self.identity.and_then(Identity::key_id).map(Suspended::Key);
        let consumer = self.identity.and_then(Identity::counted_consumer).cloned().map(Suspended::Consumer);
        let subject =
            self.identity.and_then(|identity| identity.token()?.counted_subject().cloned()).map(Suspended::Subject);
        [address, key, consumer, subject].into_iter().flatten()
    }
}
