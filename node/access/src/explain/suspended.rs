//! Checks whether the caller of a hypothetical request is suspended.

use super::Explanation;
use crate::{decide::Stage, identify::Identity, problem::ProblemType};
use machine::{Name, Registry, Wall, suspension::Suspended};
use resources::compile::{Compiled, suspended_address};
use std::net::IpAddr;

/// The known facts about a caller.
pub(super) struct ExplainedCaller<'c> {
    /// `None` if no address was given.
    pub(super) client: Option<IpAddr>,
    pub(super) identity: Option<&'c Identity>,
    /// The matched route.
    pub(super) route: Option<&'c Name>,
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
        let address = self.client.map(suspended_address);
        let key = self.identity.and_then(Identity::key_id).map(Suspended::Key);
        let consumer = self.identity.and_then(Identity::counted_consumer).cloned().map(Suspended::Consumer);
        let subject =
            self.identity.and_then(|identity| identity.token()?.counted_subject().cloned()).map(Suspended::Subject);
        let found = [address, key, consumer, subject].into_iter().flatten().find_map(|who| {
            let suspension = registry.suspension(&who).filter(|one| one.until > now)?;
            let rule = compiled.suspensions.rules.iter().find(|rule| rule.name == suspension.rule);
            let is_left_out =
                rule.zip(self.route).is_some_and(|(rule, route)| rule.document.except.routes.contains(route));
            (!is_left_out).then_some((who, suspension))
        });
        let Some((who, suspension)) = found else { return explanation };
        let problem = ProblemType::Suspended;
        let stage = if who.kind() == "ip" { Stage::Route } else { Stage::Authorize };
        let seconds = suspension.until.0.saturating_sub(now.0).div_ceil(1_000);
        let reason = format!(
            "{} {}: the {} {who} is suspended by {} for another {seconds} s: to lift it, \
             run `quoratectl suspensions lift {}`",
            problem.status().as_u16(),
            problem.name(),
            who.kind(),
            suspension.rule,
            suspension.id,
        );
        // A suspended address is rejected before its request has a route.
        let route = compiled.routes.iter().find(|route| who.kind() != "ip" && Some(&route.name) == self.route);
        let route = route.map(|route| route.index);
        let reason = reason + &super::customized::note(compiled, route, problem);
        Explanation { allowed: false, stage: stage.name(), reason, limits: Vec::new(), ..explanation }
    }
}
