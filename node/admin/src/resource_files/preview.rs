//! The response to a dry run: the plan, who gains or loses access, and what would make the cluster reject the change.

use super::{divide, reply, warnings};
use crate::{Admin, CallingOperator};
use access::{AccessDifference, AccessImpact};
use machine::{Actor, Command, Name, Outcome, Proposal, RequestId, View, operator::Role, resource::Change};
use pki::problem::Problem;
use proto::admin::{AccessChange, ApplyReply, Place, WriteResult};
use resources::{ChangePlan, Diagnostic, ResourceFile, ResourceKind, compliance::enforced::AddedViolation};
use std::sync::Arc;

impl Admin {
    pub(crate) async fn preview(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        plan: ChangePlan,
        compare_access: bool,
    ) -> Result<ApplyReply, Problem> {
        self.rehearse(caller, &view, &plan.changes).await?;
        let result = WriteResult { revision: view.registry.revision, ..WriteResult::default() };
        let violations = self.violations_by(caller, &view, &plan.changes).await?.into_iter();
        let violations = warnings(violations.filter(|one| one.is_error).map(|one| violation(None, one)).collect());
        let mut first = violations.clone();
        // Only a warning, because the key is often stored between the preview and the change.
        let mismatches = self.key_problems(&view.registry, &plan.changes).into_iter();
        first.extend(mismatches.map(|message| Place { message, ..Place::default() }));
        let impact = match compare_access {
            true => self.access_impact(caller, Arc::clone(&view), &plan.changes).await?,
            false => AccessImpact::default(),
        };
        // The requests of a deleted route lose their route, or go to another one. The plan warns of that.
        let is_deleted = |route: &Name| {
            let kind = machine::resource::Kind::Route;
            plan.changes.contains(&Change::DeleteDocument { kind, name: route.clone() })
        };
        let lost = self.lost_access_warnings(&view, &impact.differences).await.into_iter();
        let place = |(route, message)| Place { field: format!("routes.{route}"), message, ..Place::default() };
        first.extend(lost.filter(|(route, _)| !is_deleted(route)).map(place));
        let access = impact.differences.into_iter().map(access_change).collect();
        let mut preview = ApplyReply { access, access_notes: impact.notes, violations, ..reply(Some(plan), result) };
        preview.warnings.splice(..0, first);
        Ok(preview)
    }

    /// Applies the changes to a copy of the state, so that a preview fails for what only the state machine checks.
    async fn rehearse(&self, caller: &CallingOperator, view: &View, changes: &[Change]) -> Result<(), Problem> {
        if changes.is_empty() {
            return Ok(());
        }
        let (mut state, index, at) = (self.raft().state(), view.index.saturating_add(1), self.raft().time());
        state.registry = view.registry.clone();
        // A viewer sees what would happen to an operator of its team.
        if let Some(operator) = state.registry.operators.get_mut(&caller.name) {
            Arc::make_mut(operator).role = caller.role.max(Role::Operator);
        }
        state.staged = Default::default();
        let (stage, validated_against) = (0, view.registry.plan_revision());
        let staged =
            (0..).zip(divide(changes.to_vec())).map(|(part, changes)| Command::StageChanges { stage, part, changes });
        let mut commands: Vec<Command> = staged.collect();
        let parts = u32::try_from(commands.len()).unwrap_or(u32::MAX);
        commands.push(Command::ApplyStaged { validated_against, stage, parts });
        let actor = Actor::Operator(caller.name.clone());
        let apply = move |(random, command)| {
            let proposal = Proposal { request: RequestId { issued: at.wall, random }, actor: actor.clone(), command };
            match state.apply(index, at, &proposal).outcome {
                Outcome::Refused(rejection) => Err(rejection.into()),
                Outcome::Done { .. } | Outcome::Admitted { .. } => Ok(()),
            }
        };
        self.jobs.run(caller, move |_: &_| (0..).zip(commands).try_for_each(apply)).await?
    }
}

/// A violation at its resource, with its position if there is a file.
pub(super) fn violation(file: Option<&Arc<ResourceFile>>, violation: AddedViolation) -> Diagnostic {
    let AddedViolation { kind, name, message, .. } = violation;
    let kind = kind.to_lowercase().parse().unwrap_or(ResourceKind::Consumer);
    match (file, Name::new(&name)) {
        (Some(file), Ok(name)) => file.place(kind, &name, "", None, message),
        _ => {
            Diagnostic { file: String::new(), line: 0, column: 0, field: format!("{}.{name}", kind.section()), message }
        }
    }
}

fn access_change(difference: AccessDifference) -> AccessChange {
    let AccessDifference { consumer, is_anyone, route, gains, loses, depends, policies } = difference;
    let (consumer, route) = (consumer.to_string(), route.to_string());
    AccessChange { consumer, route, gains, loses, depends, policies, anyone: is_anyone }
}
