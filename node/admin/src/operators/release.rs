//! Frees an operator's name for another user.

use crate::{Admin, CallingOperator, name, write::Write};
use machine::Command;
use pki::problem::Problem;
use proto::admin::{ReleaseOperatorRequest, WriteResult};

impl Admin {
    pub(super) async fn release_operator(
        &self,
        caller: &CallingOperator,
        request: ReleaseOperatorRequest,
    ) -> Result<WriteResult, Problem> {
        let name = name(&request.name)?;
        let write = Write::new(request.write)?.without_digest().step(&format!("release operator {name}"));
        let registry = &self.read().await?.registry;
        let operator = registry.operators.get(&name).filter(|_| !self.is_retry(&write));
        if operator.is_some_and(|operator| !operator.is_releasable()) {
            let message = format!("operator {name} is not revoked, and does not use single sign-on");
            return Err(Problem::refused("operator_in_use", message).hint("revoke it first"));
        }
        let is_unbound = operator.is_some_and(|it| it.revoked_at.is_some() && it.logs_in)
            && registry.subject_of_operator(&name).is_none();
        let notice = is_unbound.then(|| {
            format!("{name} was revoked by name alone: to keep that user out, take away its groups at the provider")
        });
        let mut result = self.write(caller, &write, Command::ReleaseOperator { name }).await?.result();
        result.notices.extend(notice);
        Ok(result)
    }
}
