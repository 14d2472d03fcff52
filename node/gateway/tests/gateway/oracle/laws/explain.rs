//! `explain` predicts the real response: its status, route, caller and quotas.

use super::{
    super::{case::*, files::quota},
    Breach, Judged,
};

/// The reasons for which the gateway rejects the spelling of a path.
const OF_PATHS: [&str; 4] = ["path", "no-match", "guarded-as-read", "not-permitted-as-read"];

impl Judged<'_> {
    pub(super) fn explained(&self) -> Result<(), Breach> {
        let told = &self.seen.explained;
        let logged = &self.seen.logged;
        let status = self.status();
        // `explain` takes a URL, headers and a tool's name, so it cannot be told of other spellings or entries.
        let is_told =
            self.step.twists.iter().all(|twist| {
                matches!(twist, (Mention::Path | Mention::Version, _) | (Mention::Framing, Twist::Chunks))
            });
        let decides = |route: &RouteSketch| route.goal == Goal::Decide;
        if !is_told
            || self.step.intent.via > Via::Http2
            || self.seen.released_into.is_some()
            || self.seen.state.routes.iter().any(decides)
        {
            return Ok(());
        }
        require!("explain: rejection", told.allowed || !self.is_admitted(), "it was admitted: {told:?}");
        if !told.allowed {
            let is_same = !self.is_plain() || told.reason.starts_with(&status.to_string());
            require!("explain: status", is_same, "{status} instead: {told:?}");
            return Ok(());
        }
        require!("explain: admission", !self.is_rejected_for_access(), "{status} instead: {told:?}");
        if logged.is_null() || !self.is_admitted() {
            return Ok(());
        }
        let route = told.route.as_ref().map(ToString::to_string);
        let caller = told.consumer.as_ref().map(ToString::to_string).or_else(|| told.subject.clone());
        let named = logged["consumer"].as_str().or(logged["subject"].as_str());
        require!("explain: route", logged["route"].as_str() == route.as_deref(), "{told:?}");
        require!("explain: caller", named == caller.as_deref(), "{told:?}");
        if status == 200 && self.step.habit < Habit::Fails && self.is_plain() {
            for (name, _) in [Opt::TenantQuota, Opt::CallerQuota, Opt::CostInHeader, Opt::CostInBody].map(quota) {
                let is_counted = self.seen.heard.header("ratelimit").contains(&name);
                let is_listed = told.limits.iter().any(|it| it.limit.as_str() == name);
                require!("explain: limits", is_counted == is_listed, "{name}: {told:?}");
            }
        }
        Ok(())
    }

    /// Whether the gateway rejected the request for a cause that `explain` knows. It knows no body, no quota's count, and
    /// no verdict of a guard.
    fn is_rejected_for_access(&self) -> bool {
        let intent = &self.step.intent;
        let status = self.status();
        if !self.is_plain() {
            return status == 401 || OF_PATHS.iter().any(|reason| self.seen.logged["reason"] == *reason);
        }
        let is_for_content = self.served.as_ref().is_some_and(|served| {
            let reads_message = served.route.is_mcp && intent.method == "POST";
            served.objection(intent).is_some()
                || served.route.lacks_operation()
                || (reads_message && matches!(intent.content, Content::Empty | Content::Task | Content::Listen))
        });
        (400..500).contains(&status) && status != 429 && !is_for_content
    }
}
