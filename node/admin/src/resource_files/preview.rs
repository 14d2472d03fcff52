//! The response to a dry run: the plan, who gains or loses access, and what would make the cluster reject the change.

use super::{description, divide, reply, warnings};
use crate::{Admin, CallingOperator, consent::RiskyWrite, owners, pasted};
use access::{AccessDifference, AccessImpact};
use machine::{
    Actor, Command, Name, Outcome, Proposal, ProposalRejection, Registry, RequestId, View, operator::Role,
    outcome::ObjectKind, resource::Change,
};
use pki::problem::Problem;
use proto::admin::{AccessChange, ApplyReply, ApplyRequest, Place, WriteResult};
use resources::{ChangePlan, Diagnostic, Removal, ResourceFile, ResourceKind, compliance::enforced::AddedViolation};
use std::sync::Arc;

impl Admin {
    pub(super) async fn preview_apply(
        &self,
        caller: &CallingOperator,
        request: ApplyRequest,
        file: &Arc<ResourceFile>,
        removal: &Removal,
    ) -> Result<ApplyReply, Problem> {
        let view = self.read().await?;
        check_revision(&view.registry, request.write.as_ref().and_then(|write| write.if_revision))?;
        let claim = owners::claim(caller, &request)?;
        let checks_credit = request.check_credit && !request.delete_credit;
        // Before the plan: Terraform asks about each deletion alone, while other resources still refer to it.
        if let Removal::These(named) = removal
            && checks_credit
        {
            let gone = named.iter().filter(|id| !file.resources.contains_key(*id));
            let own = gone.filter(|(kind, name)| owners::check_team(caller, &view.registry, *kind, name).is_ok());
            let deletions = own.cloned().map(|(kind, name)| match kind {
                ResourceKind::Consumer => Change::DeleteConsumer { name },
                ResourceKind::Document(kind) => Change::DeleteDocument { kind, name },
            });
            self.check_credit(caller, &view, &Vec::from_iter(deletions))?;
        }
        let plan = self.plan(caller, &view, file, removal, &claim).await?;
        if checks_credit {
            self.check_credit(caller, &view, &plan.changes)?;
        }
        description(&request.message, &plan.changes)?;
        let risky = RiskyWrite::Apply { request: &request, plan: &plan, file, owner: claim.owner() };
        let losses = self.missing_consent(caller, &view, risky).await?;
        self.preview(caller, view, (plan, losses), request.compare_access).await
    }

    /// Plans the files of `request` as an `apply` of them would.
    pub(crate) async fn plan_request(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        mut request: ApplyRequest,
    ) -> Result<(Vec<Change>, Vec<Place>), Problem> {
        let removal = super::removal(request.prune, &request.delete)?;
        let variables = super::variables(std::mem::take(&mut request.variables), request.fill_variables)?;
        let file = self.parse(caller, std::mem::take(&mut request.files), variables).await?;
        let claim = owners::claim(caller, &request)?;
        let plan = self.plan(caller, view, &file, &removal, &claim).await?;
        Ok((plan.changes, warnings(plan.warnings)))
    }

    /// `losses` are the errors for which the change needs consent.
    pub(crate) async fn preview(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        (plan, losses): (ChangePlan, Vec<Problem>),
        compare_access: bool,
    ) -> Result<ApplyReply, Problem> {
        // Terraform compares no access. It gets only a warning, because its run can store the key before the chain.
        if compare_access {
            self.check_keys(&view.registry, &plan.changes)?;
        }
        super::books::check_records(self.raft(), &view, &plan.changes)?;
        self.rehearse(caller, &view, commands(&view.registry, &plan.changes)).await?;
        let result = WriteResult { revision: view.registry.revision, ..WriteResult::default() };
        let violations = self.violations_by(caller, &view, &plan.changes).await?.into_iter();
        let violations = warnings(violations.filter(|one| one.is_error).map(|one| violation(None, one)).collect());
        let mut first = violations.clone();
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
        let lost = Vec::from_iter(lost.filter(|(route, _)| !is_deleted(route)).map(place));
        let needs_confirmation =
            !losses.is_empty() || !lost.is_empty() || (compare_access && self.warns_of_busy_route(&plan).await);
        first.extend(lost);
        let (access, access_notes) = rendered_access(impact);
        let mut preview =
            ApplyReply { access, access_notes, violations, needs_confirmation, ..reply(Some(plan), result) };
        preview.warnings.splice(..0, first);
        preview.warnings.extend(losses.iter().map(crate::consent::warning));
        Ok(preview)
    }

    /// Applies commands to a copy of the state, so that a preview fails for what only the state machine checks.
    pub(crate) async fn rehearse(
        &self,
        caller: &CallingOperator,
        view: &View,
        commands: Vec<Command>,
    ) -> Result<(), Problem> {
        commands.iter().try_for_each(|command| pasted::check(&view.registry, command))?;
        let (mut state, index, at) = (self.raft().state(), view.index.saturating_add(1), self.raft().time());
        state.registry = view.registry.clone();
        // A viewer sees what would happen to an operator of its team.
        if let Some(operator) = state.registry.operators.get_mut(&caller.name).filter(|_| caller.role == Role::Viewer) {
            Arc::make_mut(operator).role = Role::Operator;
        }
        state.staged = Default::default();
        let actor = Actor::Operator(caller.name.clone());
        let apply = move |(random, command)| {
            let proposal = Proposal { request: RequestId { issued: at.wall, random }, actor: actor.clone(), command };
            match state.apply(index, at, &proposal).outcome {
                Outcome::Refused(rejection) => Some(rejection),
                Outcome::Done { .. } | Outcome::Admitted { .. } => None,
            }
        };
        let rejection = self.jobs.run(caller, move |_: &_| (0..).zip(commands).find_map(apply)).await?;
        let Some(rejection) = rejection else { return Ok(()) };
        caller.check_outcome(&view.registry, &Outcome::Refused(rejection.clone()))?;
        Err(rejection.into())
    }
}

/// The commands with which a write applies these changes.
fn commands(registry: &Registry, changes: &[Change]) -> Vec<Command> {
    let (stage, validated_against, divided) = (0, registry.plan_revision(), divide(changes.to_vec()));
    let parts = u32::try_from(divided.len()).unwrap_or(u32::MAX);
    if parts <= 1 {
        return divided.into_iter().map(|changes| Command::ApplyResources { validated_against, changes }).collect();
    }
    let staged = (0..).zip(divided).map(|(part, changes)| Command::StageChanges { stage, part, changes });
    staged.chain([Command::ApplyStaged { validated_against, stage, parts }]).collect()
}

/// The client may name any revision since the resources last changed: new keys do not matter here.
pub(crate) fn check_revision(registry: &Registry, expected: Option<u64>) -> Result<(), Problem> {
    let actual = registry.resources_revision;
    match expected.filter(|expected| !(actual..=registry.revision).contains(expected)) {
        Some(expected) => Err(ProposalRejection::Conflict { object: ObjectKind::Resources, expected, actual }.into()),
        None => Ok(()),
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

/// The changes of access and the notes, as the admin API has them.
pub(crate) fn rendered_access(impact: AccessImpact) -> (Vec<AccessChange>, Vec<String>) {
    (impact.differences.into_iter().map(access_change).collect(), [impact.notes, impact.rejections].concat())
}

fn access_change(difference: AccessDifference) -> AccessChange {
    let AccessDifference { consumer, is_anyone, route, gains, loses, depends, policies } = difference;
    let (consumer, route) = (consumer.to_string(), route.to_string());
    AccessChange { consumer, route, gains, loses, depends, policies, anyone: is_anyone }
}
