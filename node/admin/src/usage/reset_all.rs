//! Returns the unconfirmed tokens of all subjects of a quota, in as many log entries as that takes.

use super::{check_counted, find, not_a_quota};
use crate::{
    Admin, CallingOperator,
    limits::places,
    name,
    write::{CompletedWrite, Write},
};
use machine::{Command, cap::FORGIVEN_SUBJECTS_MAX, limit::Rule};
use pki::problem::Problem;
use proto::admin::ResetLimitRequest;

impl Admin {
    /// Resets the subjects in batches. A call that was interrupted can be repeated: it finds those that are left.
    pub(crate) async fn reset_all(
        &self,
        caller: &CallingOperator,
        write: &Write,
        request: &ResetLimitRequest,
    ) -> Result<CompletedWrite, Problem> {
        if caller.is_provisioner() {
            return Err(caller.not_managed("all subjects"));
        }
        if !request.unconfirmed || request.overflow || !request.subject.is_empty() {
            return Err(Problem::invalid("all_subjects needs unconfirmed, and excludes subject and overflow"));
        }
        let (limit, view) = (name(&request.name)?, self.read().await?);
        caller.check_limit(&view.registry, &limit)?;
        if self.is_retry(write) {
            return self.first_outcome(caller, write).await;
        }
        let document = find(&view.registry, &limit)?;
        check_counted(&limit, &document)?;
        match document.rule {
            Rule::Quota(_) => {}
            Rule::Rate(_) => return Err(not_a_quota(&limit)),
            Rule::InFlight(_) => return Err(places::no_reset(&limit)),
        }
        let (state, at, quota) = (self.raft().state(), self.raft().time(), limit.clone());
        let subjects = self.jobs.run(caller, move |_| state.unconfirmed_subjects(&quota, at)).await?;
        let command = |batch: &[_]| Command::ForgiveSubjects { limit: limit.clone(), subjects: batch.to_vec() };
        let mut batches = subjects.chunks(FORGIVEN_SUBJECTS_MAX);
        let last = batches.next_back().unwrap_or_default();
        for batch in batches {
            // A retry has other batches, so a step is named by its subjects. The last fence covers all steps.
            let step = write.step(&format!("{batch:?}")).without_fence();
            self.write(caller, &step, command(batch)).await?;
        }
        self.write(caller, write, command(last)).await
    }
}
