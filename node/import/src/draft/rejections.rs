//! The statuses of rejections. A route has one response for each kind of rejection, whereas the old gateway may have had
//! one for each rule. Importers record each rule's status, and the finished route reports those that it does not keep.

use super::{Draft, RouteDraft};
use crate::{ImportSource, answer::ResponseDraft, remark::RemarkKind};

impl RouteDraft {
    /// Records the status that the old gateway sent to some `requests`. `problem` is their entry in `errors`.
    pub fn rejected_with(&mut self, problem: &'static str, status: u64, requests: impl Into<String>) {
        self.rejections.insert((problem, status, requests.into()));
    }

    /// Records that the address rules so far ran before authentication, which comes first here.
    pub fn checked_address_first(&mut self, status: u64) {
        self.rejected_with("unauthenticated", status, "requests from a denied address without a valid credential");
    }

    /// Records that the old gateway did not know the users of other lists, whereas here they are only forbidden.
    pub fn checked_own_users(&mut self) {
        self.rejected_with("forbidden", 401, "requests with a password that only other routes accept");
    }

    /// The status with which the route responds to one kind of rejection.
    pub fn status_of(&self, problem: &str) -> u64 {
        let standard = match problem {
            "unauthenticated" => 401,
            "rate-limited" => 429,
            _ => 403,
        };
        self.errors.get(problem).and_then(|error| error.get("status")?.as_u64()).unwrap_or(standard)
    }
}

impl Draft {
    /// Reports the rejections of a finished route that get another status.
    pub(super) fn report_statuses(&mut self, route: &RouteDraft) {
        let has_444 = matches!(route.answer, Some(ResponseDraft::Fixed { status: 444, .. }))
            || route.errors.keys().any(|problem| route.status_of(problem) == 444);
        if has_444 && matches!(self.source, ImportSource::Nginx | ImportSource::Kong | ImportSource::Apisix) {
            let message = "clients get a response with the status 444, whereas the old gateway may have closed the \
                           connection: set a standard status in `errors` or `respond`";
            self.remark_on(route, RemarkKind::Changed, message);
        }
        for (problem, old, requests) in route.rejections.iter().filter(|_| !route.guard.is_closed) {
            let new = route.status_of(problem);
            if new != *old {
                let message = format!(
                    "{requests} now get {new} instead of {old}, because a route has one status in `errors.{problem}`"
                );
                self.remark_on(route, RemarkKind::Changed, &message);
            }
        }
    }
}
