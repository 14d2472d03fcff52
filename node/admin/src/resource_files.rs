//! Consumers and documents. The crate `resources` defines their meaning. Here a file is planned against the registry
//! and applied as one command, which names the revision that it was planned against. If another write changed the
//! resources first, the file is planned again.

mod books;
mod deletion;
mod effective;
mod preview;
mod summary;
mod watch;

pub(super) use deletion::gains_of_deleted_consumer;
pub(super) use preview::{check_revision, rendered_access};

use super::{
    Admin, CallingOperator, NodeCapabilities, caller,
    cluster::crossed,
    consent::RiskyWrite,
    name, owners, teams,
    write::{CompletedWrite, Write},
};
use machine::{
    Command, Name, ProposalRejection, Registry, View, cap,
    operator::Role,
    outcome::ObjectKind,
    resource::{Change, Kind},
};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::{
    ApplyReply, ApplyRequest, DeleteResourceRequest, DescribedResource, ExplainReply, ExplainRequest, ExportReply,
    ExportRequest, FileVariable, GetResourceRequest, LimitUsageReply, LimitUsageRequest, ListResourcesReply,
    ListResourcesRequest, Place, ResetLimitRequest, ResourceChange, ResourceFile, ResourceInfo, ResourceName,
    SetConsumerEnabledRequest, TestPoliciesReply, TestPoliciesRequest, ValidateReply, ValidateRequest, WatchReply,
    WatchRequest, WriteResult, resources_server::Resources,
};
use resources::{AttachedFile, ChangePlan, DeleteError, Listing, OwnerClaim, PlanError, Removal, ResourceKind};
use std::sync::{Arc, atomic::Ordering};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};
use units::{credentials::redacted, variables::FileVariables};

/// Attempts for a resource change that conflicts with concurrent ones. One change wins each round, so this many
/// concurrent changes all succeed.
pub(super) const ATTEMPTS_MAX: usize = 32;
/// Maximum bytes of changes in one log entry. Larger sets are staged in parts. Half the entry limit leaves space for
/// their names.
const PART_BYTES_MAX: usize = cap::APPLY_BYTES_MAX / 2;
/// Maximum files per request: enough for one per team, with a wide margin.
const FILES_MAX: usize = 1_000;
/// Maximum length of a URL to explain.
pub(super) const URL_BYTES_MAX: usize = 64 * 1024;

#[tonic::async_trait]
impl Resources for Admin {
    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<ApplyReply>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        // The cluster port admits viewers, for the dry run.
        if !request.dry_run {
            caller.check(&self.raft().view().registry, self.raft().time().wall, Role::Operator)?;
        }
        let removal = removal(request.prune, &request.delete)?;
        let variables = variables(std::mem::take(&mut request.variables), request.fill_variables)?;
        let file = self.parse(&caller, std::mem::take(&mut request.files), variables).await?;
        let resources = if request.describe {
            let file = Arc::clone(&file);
            self.jobs.run(&caller, move |_| described(&file)).await?
        } else {
            Vec::new()
        };
        if request.dry_run {
            let preview = self.preview_apply(&caller, request, &file, &removal).await?;
            return Ok(Response::new(ApplyReply { resources, ..preview }));
        }
        let write = Write::new(request.write.clone())?;
        let (done, plan) = self
            .apply_planned(&caller, write, |view| {
                let (file, caller, removal, request) = (Arc::clone(&file), &caller, &removal, &request);
                async move {
                    let claim = owners::claim(caller, request)?;
                    let plan = self.plan(caller, &view, &file, removal, &claim).await?;
                    let risky = RiskyWrite::Apply { request, plan: &plan, file: &file, owner: claim.owner() };
                    self.check_consent(caller, &view, risky).await?;
                    let message = description(&request.message, &plan.changes)?;
                    Ok((plan.changes.iter().cloned().chain(message).collect(), plan))
                }
            })
            .await?;
        Ok(Response::new(ApplyReply { resources, ..reply(plan, done.result()) }))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<WatchReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.watch_revision(&caller, request.into_inner()).await?))
    }

    async fn validate(&self, request: Request<ValidateRequest>) -> Result<Response<ValidateReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let file = self.parse(&caller, request.files, variables(request.variables, request.fill_variables)?).await?;
        let plan = self.plan(&caller, &self.read().await?, &file, &Removal::Nothing, &OwnerClaim::Keep).await?;
        Ok(Response::new(ValidateReply {
            resources: u32::try_from(file.len()).unwrap_or(u32::MAX),
            warnings: warnings(plan.warnings),
        }))
    }

    async fn export(&self, request: Request<ExportRequest>) -> Result<Response<ExportReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read_as(&caller).await?;
        let export = move |_: &_| {
            // Use the revision of the last change, so that two exports are identical if no resource changed between them.
            let consumers = view.registry.consumers.values().map(|consumer| consumer.revision);
            let revision = consumers.fold(view.registry.resources_revision.max(view.registry.rules_revision), u64::max);
            ExportReply { text: resources::export(&view.registry), revision }
        };
        Ok(Response::new(self.jobs.run(&caller, export).await?))
    }

    async fn list(&self, request: Request<ListResourcesRequest>) -> Result<Response<ListResourcesReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let object = object(&request.kind)?;
        caller.check_kind(object)?;
        let whole = self.read().await?;
        let view = self.seen_by(&caller, Arc::clone(&whole)).await?;
        let (admin, is_provisioner) = (self.clone(), caller.is_provisioner());
        let state = Arc::clone(&whole);
        let listing = move |_: &_| {
            let mut resources = list(&view.registry, object);
            resources.retain(|resource| !is_provisioner || resource.owner == machine::owner::API);
            admin.add_certificate_state(&state.registry, &mut resources);
            resources
        };
        let mut resources = self.jobs.run(&caller, listing).await?;
        self.add_unserved(&mut resources).await;
        if request.effective {
            resources = self.summarize_list(&caller, whole, object, resources).await?;
        }
        Ok(Response::new(ListResourcesReply { resources }))
    }

    async fn get(&self, request: Request<GetResourceRequest>) -> Result<Response<ResourceInfo>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let object = object(&request.kind)?;
        caller.check_kind(object)?;
        let view = self.read().await?;
        if let Ok(name) = Name::new(&request.name) {
            if caller.is_provisioner() {
                caller.check_consumer(&view.registry, &name)?;
            }
            // A team may read its own territory.
            if object != ResourceKind::Document(Kind::Team) || caller.team.as_ref() != Some(&name) {
                owners::check_team(&caller, &view.registry, object, &name)?;
            }
        }
        let Some(mut info) = info(&view.registry, object, &request.name) else {
            let mut problem = Problem::not_found(subject(object), &request.name);
            if request.effective
                && let Some(similar) = self.similar_name(&caller, view, object, request.name).await?
            {
                problem = problem.hint(format!("did you mean {similar}?"));
            }
            return Err(problem.into());
        };
        self.add_certificate_state(&view.registry, std::slice::from_mut(&mut info));
        self.add_unserved(std::slice::from_mut(&mut info)).await;
        if request.effective {
            info = self.summarize_one(&caller, view, object, info).await?;
        }
        Ok(Response::new(info))
    }

    async fn delete(&self, request: Request<DeleteResourceRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let object = object(&request.kind)?;
        let name = name(&request.name)?;
        let write = Write::new(request.write)?;
        caller.check_kind(object)?;
        if caller.is_provisioner() {
            return Ok(Response::new(self.delete_consumer(&caller, &write, name, request.delete_credit).await?));
        }
        let owner = owners::owner(&request.owner)?;
        let expected = write.if_revision;
        // The precondition applies to this one resource. Concurrent changes to others are handled by planning again.
        let write = write.without_precondition();
        let (done, warnings) = self
            .apply_planned(&caller, write, |view| {
                let (name, caller, owner) = (name.clone(), &caller, &owner);
                async move {
                    owners::check_team(caller, &view.registry, object, &name)?;
                    if let Some(owner) = owner.as_ref().filter(|_| caller.team.is_none()) {
                        owners::check_own(&view.registry, object, &name, owner.as_str())?;
                    }
                    let described = resources::document_json(&view.registry, object, name.as_str());
                    if let (Some(expected), Some(described)) = (expected, described)
                        && described.revision != expected
                    {
                        let actual = described.revision;
                        return Err(ProposalRejection::Conflict { object: subject(object), expected, actual }.into());
                    }
                    // Runs as a job, because it scans every resource that could refer to this one.
                    let (whole, own) = (Arc::clone(&view), self.seen_by(caller, Arc::clone(&view)).await?);
                    let gone = name.clone();
                    let changes = self.jobs.run(caller, move |_| deleted_within(&whole, &own, object, &gone)).await??;
                    let (is_agreed, is_by_tool) = (request.delete_credit, owner.is_some());
                    let risky = RiskyWrite::Delete { changes: &changes, is_agreed, is_by_tool };
                    self.check_consent(caller, &view, risky).await?;
                    let busy = self.busy_route_warnings(caller, &view, &changes).await?;
                    let gains = self.gains_of_deletion(caller, &view, (object, &name), &changes).await?;
                    Ok((changes, Vec::from_iter(busy.into_iter().map(|(_, message)| message).chain(gains))))
                }
            })
            .await?;
        let mut result = done.result();
        result.notices.extend(warnings.into_iter().flatten());
        Ok(Response::new(result))
    }

    async fn set_consumer_enabled(
        &self,
        request: Request<SetConsumerEnabledRequest>,
    ) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let name = name(&request.name)?;
        self.check_consumer(&caller, &name).await?;
        let command =
            Command::SetConsumerEnabled { name, enabled: request.enabled, precondition: write.precondition() };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<ExplainReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.explain_request(&caller, request.into_inner()).await?))
    }

    async fn test_policies(
        &self,
        request: Request<TestPoliciesRequest>,
    ) -> Result<Response<TestPoliciesReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.decide_cases(&caller, request.into_inner()).await?))
    }

    async fn reset_limit(&self, request: Request<ResetLimitRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        let write = Write::new(request.write.take())?;
        if request.all_subjects {
            return Ok(Response::new(self.reset_all(&caller, &write, &request).await?.result()));
        }
        self.check_limit_subject(&caller, &request.name, &request.subject, request.overflow).await?;
        let command = self.reset_command(request).await?;
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn limit_usage(&self, request: Request<LimitUsageRequest>) -> Result<Response<LimitUsageReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        self.check_limit_subject(&caller, &request.name, &request.subject, request.overflow).await?;
        Ok(Response::new(self.usage(request).await?))
    }
}

impl Admin {
    /// Rejects targets that no node would connect to, and routes that need firewall rules which this node does not
    /// have.
    pub(super) fn check_targets(&self, file: &resources::ResourceFile) -> Result<(), Problem> {
        let NodeCapabilities { link_local_upstreams, firewall, .. } = self.settings;
        let mut refused = if link_local_upstreams { Vec::new() } else { resources::link_local::targets(file) };
        if !firewall {
            refused.extend(resources::firewall_rules::needing_routes(file));
        }
        if refused.is_empty() { Ok(()) } else { Err(wrong(refused)) }
    }

    /// Plans changes against the current state and applies them. Plans again if the resources changed in between.
    /// Returns no plan if an earlier attempt of the request was applied.
    pub(super) async fn apply_planned<T, F>(
        &self,
        caller: &CallingOperator,
        mut write: Write,
        plan: impl Fn(Arc<View>) -> F + Send,
    ) -> Result<(CompletedWrite, Option<T>), Problem>
    where
        F: Future<Output = Result<(Vec<Change>, T), Problem>> + Send,
    {
        for attempt in 0..ATTEMPTS_MAX {
            let view = self.read().await?;
            // A retry does not know what its first attempt has changed.
            let mut opens_ports = caller.team.is_none() && view.registry.documents_of(Kind::Listener).next().is_some();
            let (outcome, planned) = if self.is_retry(&write) {
                (self.first_outcome(caller, &write).await, None)
            } else {
                check_revision(&view.registry, write.if_revision)?;
                // An earlier revision also rejects changes to consumers that were edited one at a time since then.
                let against = view.registry.plan_revision().min(write.if_revision.unwrap_or(u64::MAX));
                let (changes, planned) = plan(Arc::clone(&view)).await?;
                opens_ports = super::closed_listeners::writes_listener(&changes);
                self.check_keys(&view.registry, &changes)?;
                books::check_records(self.raft(), &view, &changes)?;
                self.check_change_rules(caller, &view, &changes).await?;
                (self.apply_changes(caller, &write, against, changes).await, Some(planned))
            };
            match outcome {
                Err(problem) if problem.is_conflict() && write.if_revision.is_none() => {
                    write = write.step(&format!("apply {attempt}"));
                }
                Err(problem) => return Err(problem),
                Ok(mut done) => {
                    if opens_ports {
                        done.notices = self.closed_listener_notices().await;
                    }
                    return Ok((done, planned));
                }
            }
        }
        Err(crossed(ObjectKind::Resources))
    }

    /// Applies any number of changes atomically, in one revision.
    async fn apply_changes(
        &self,
        caller: &CallingOperator,
        write: &Write,
        validated_against: u64,
        changes: Vec<Change>,
    ) -> Result<CompletedWrite, Problem> {
        books::wait(self.raft(), &changes).await?;
        let mut parts = divide(changes);
        if parts.len() <= 1 {
            let changes = parts.pop().unwrap_or_default();
            return self.write(caller, write, Command::ApplyResources { validated_against, changes }).await;
        }
        // The stage id includes the revision: a retry may reuse staged parts only if it found the same resources, and
        // so produced the same plan.
        let name = |part: u32| format!("part {part} against {validated_against}");
        let stage = u128::from_be_bytes(write.derive(&name(0)));
        let mut count = 0;
        for changes in parts {
            let command = Command::StageChanges { stage, part: count, changes };
            self.write(caller, &write.step(&name(count)).without_fence(), command).await?;
            count += 1;
        }
        self.write(caller, write, Command::ApplyStaged { validated_against, stage, parts: count }).await
    }

    async fn parse(
        &self,
        caller: &CallingOperator,
        files: Vec<ResourceFile>,
        variables: Option<FileVariables>,
    ) -> Result<Arc<resources::ResourceFile>, Problem> {
        if files.is_empty() || files.len() > FILES_MAX {
            return Err(Problem::invalid(format!("{} files: there must be 1 to {FILES_MAX}", files.len())));
        }
        let attached = files.iter().flat_map(|file| &file.attached).map(|file| file.text.len());
        let bytes: usize = files.iter().map(|file| file.text.len()).chain(attached).sum();
        let most = resources::TEXT_BYTES_MAX;
        if bytes > most {
            return Err(Problem::invalid(format!("the files have {bytes} bytes: the maximum is {most}")));
        }
        let (health, claimed) = (Arc::clone(&self.health), Arc::clone(&self.claimed_bytes));
        let parse = move |abandoned: &CancellationToken| {
            let attached = |name: &str, path: &str| {
                let attached = files.iter().filter(|file| file.name == name).flat_map(|file| &file.attached);
                let found = attached.into_iter().find(|file| file.path == path);
                found.map(|file| AttachedFile { name: file.name.clone(), text: file.text.clone() }).ok_or_else(|| {
                    format!(
                        "{path} was not sent with the resource file: put its contents here, or use a quoratectl of the \
                         cluster's release"
                    )
                })
            };
            let whole = files.iter().take_while(|_| !abandoned.is_cancelled());
            let texts = whole.map(|file| (file.name.as_str(), file.text.as_str()));
            let memory = resources::MemoryClaim::new(health.free_memory_bytes(), Arc::clone(&claimed));
            let is_shared = || claimed.load(Ordering::Relaxed) > 0;
            let was_shared = is_shared();
            resources::ResourceFile::parse_claiming(texts, attached, variables.as_ref(), memory).map_err(|places| {
                if !(was_shared || is_shared()) || places.iter().all(|place| place.message != resources::NO_MEMORY) {
                    return wrong(places);
                }
                let message = "other calls hold the memory that these files need";
                Problem::new(Code::Unavailable, "overloaded", message).hint("wait until they are done")
            })
        };
        let file = self.jobs.run(caller, parse).await??;
        self.check_targets(&file)?;
        Ok(Arc::new(file))
    }

    /// The changes that applying `files` would make, and their warnings. Both are empty if there are no files.
    pub(super) async fn changes_by(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        files: Vec<ResourceFile>,
        (values, fills): (Vec<FileVariable>, bool),
    ) -> Result<(Vec<Change>, Vec<Place>), Problem> {
        if files.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        let file = self.parse(caller, files, variables(values, fills)?).await?;
        let plan = self.plan(caller, view, &file, &Removal::Nothing, &OwnerClaim::Keep).await?;
        Ok((plan.changes, warnings(plan.warnings)))
    }

    pub(super) async fn plan(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        file: &Arc<resources::ResourceFile>,
        removal: &Removal,
        claim: &OwnerClaim,
    ) -> Result<ChangePlan, Problem> {
        let plan = {
            let (view, file, removal, claim) = (Arc::clone(view), Arc::clone(file), removal.clone(), claim.clone());
            let (latest, team) = (Arc::clone(&self.latest), caller.team.clone());
            move |_: &_| {
                let index = latest.index(&view.registry);
                match &team {
                    Some(team) => resources::plan_for_team(Some(&index), &view.registry, &file, &removal, team),
                    None => resources::plan_indexed(Some(&index), &view.registry, &file, &removal, &claim),
                }
            }
        };
        let mut plan = self.jobs.run(caller, plan).await?.map_err(|error| match error {
            PlanError::Invalid(places) => wrong(places),
            PlanError::Owned(places) => owned(places),
            PlanError::Outside(places) if caller.team.is_some() => {
                teams::outside(summary(&places)).places(places.into_iter().map(place).collect())
            }
            PlanError::Outside(places) => wrong(places),
        })?;
        plan.warnings.extend(crate::upgrade::check_level(&view.registry, file, &plan.changes)?);
        plan.warnings.extend(file.unfilled.iter().cloned());
        if !self.settings.webhook {
            plan.warnings.extend(resources::webhook::needing_resources(file));
        }
        let unlogged = self.required_log_warnings(file, &plan.changes).await;
        plan.warnings.splice(..0, unlogged);
        let now = crate::cluster::now(view, self.raft());
        plan.warnings.extend(resources::suspension_warnings::of_file(file, &view.registry, now));
        let violations = self.violations_by(caller, view, &plan.changes).await?.into_iter();
        plan.warnings
            .splice(..0, violations.filter(|one| !one.is_error).map(|one| preview::violation(Some(file), one)));
        let taken = self.taken_request_warnings(caller, view, file, &plan.changes).await?;
        plan.warnings.extend(taken);
        let lost = self.admission_warnings(caller, view, file, &plan.changes).await?;
        plan.warnings.splice(..0, lost);
        let busy = self.busy_route_warnings(caller, view, &plan.changes).await?.into_iter();
        let route = ResourceKind::Document(Kind::Route);
        plan.warnings.splice(..0, busy.map(|(name, message)| file.place(route, &name, "", None, message)));
        if let Some(message) = self.credit_warning(caller, view, &plan.changes) {
            let (file, field) = (file.name(), String::new());
            plan.warnings.insert(0, resources::Diagnostic { file, line: 0, column: 0, field, message });
        }
        Ok(plan)
    }
}

/// The change that gives `changes` a message. `None` without a message, or if nothing changes.
pub(super) fn description(message: &str, changes: &[Change]) -> Result<Option<Change>, Problem> {
    let message = redacted(&message.trim().replace("\r\n", "\n"));
    if message.is_empty() {
        return Ok(None);
    }
    if message.len() > cap::LABEL_BYTES_MAX {
        let (bytes, most) = (message.len(), cap::LABEL_BYTES_MAX);
        return Err(Problem::invalid(format!("message: {bytes} bytes: the maximum is {most}"))
            .hint("give the commit's id and subject, without its body"));
    }
    let message = units::text::escaped(&message);
    Ok((!changes.is_empty()).then(|| Change::Describe { message: Arc::from(&*message) }))
}

/// `None` if `$` is text.
fn variables(variables: Vec<FileVariable>, fills: bool) -> Result<Option<FileVariables>, Problem> {
    let fills = fills || !variables.is_empty();
    let pairs = variables.into_iter().map(|one| (one.name, one.value));
    fills.then(|| FileVariables::new(pairs)).transpose().map_err(Problem::invalid)
}

/// The resources that a request deletes, in addition to the changes in its files.
fn removal(prune: bool, delete: &[ResourceName]) -> Result<Removal, Problem> {
    match (prune, delete) {
        (false, []) => Ok(Removal::Nothing),
        (true, []) => Ok(Removal::Unnamed),
        (true, _) => Err(Problem::invalid("give either `prune` or `delete`, not both")),
        (false, these) => {
            let these = these.iter().map(|one| Ok((object(&one.kind)?, name(&one.name)?)));
            Ok(Removal::These(these.collect::<Result<_, Problem>>()?))
        }
    }
}

/// The resources in the files, in the form that the cluster will store.
fn described(file: &resources::ResourceFile) -> Vec<DescribedResource> {
    let resources = file.resources.iter().map(|((resource_kind, name), resource)| DescribedResource {
        kind: resource_kind.as_str().to_owned(),
        name: name.to_string(),
        json: resource.json(),
    });
    resources.collect()
}

/// Like [`deleted`], for a caller that sees only `own`. It does not learn which other resources need this one.
fn deleted_within(
    whole: &Arc<View>,
    own: &Arc<View>,
    object: ResourceKind,
    name: &Name,
) -> Result<Vec<Change>, Problem> {
    let changes = deleted(&own.registry, object, name)?;
    if !Arc::ptr_eq(whole, own) && deleted(&whole.registry, object, name).is_err() {
        let message = format!("the {object} {:?} is needed by a resource outside the team", name.as_str());
        return Err(Problem::refused("referenced", message).hint("ask an admin"));
    }
    Ok(changes)
}

/// The changes that delete a resource. Fails if another resource refers to it.
fn deleted(registry: &Registry, object: ResourceKind, name: &Name) -> Result<Vec<Change>, Problem> {
    resources::delete(registry, object, name.as_str()).map_err(|error| match error {
        DeleteError::NotFound => Problem::not_found(subject(object), name.as_str()),
        DeleteError::Referenced(places) => {
            let first = places.first().map_or("", |place| &place.field);
            let more = match places.len().saturating_sub(1) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let message = format!("the {object} {:?} is needed by {first}{more}", name.as_str());
            Problem::refused("referenced", message)
                .places(places.into_iter().map(place).collect())
                .hint("delete or change these first")
        }
    })
}

/// Splits changes into parts that each fit in one log entry.
fn divide(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let mut parts: Vec<Vec<Change>> = Vec::new();
    let mut bytes = 0;
    for change in changes {
        bytes += change.bytes();
        match parts.last_mut() {
            Some(part) if bytes <= PART_BYTES_MAX && part.len() < cap::CHANGES_PER_APPLY_MAX => part.push(change),
            _ => {
                bytes = change.bytes();
                parts.push(vec![change]);
            }
        }
    }
    parts
}

fn wrong(places: Vec<resources::Diagnostic>) -> Problem {
    Problem::invalid_places(summary(&places), places.into_iter().map(place).collect())
}

fn summary(places: &[resources::Diagnostic]) -> String {
    match places {
        [] => "the file is not valid".to_owned(),
        [only] => only.to_string(),
        [first, rest @ ..] => format!("{first} (and {} more)", rest.len()),
    }
}

/// The error for files that change the resources of other owners.
fn owned(places: Vec<resources::Diagnostic>) -> Problem {
    let first = places.first().map_or("", |place| &place.message);
    let more = if places.len() > 1 { format!(" (and {} more)", places.len() - 1) } else { String::new() };
    owners::owned(format!("nothing was changed: {first}{more}"))
        .places(places.into_iter().map(place).collect())
        .hint("choose another name, apply with that --owner, or take the resource over with --take-over")
}

/// Warnings about files, truncated to `PLACES_MAX`.
pub(super) fn warnings(warnings: Vec<resources::Diagnostic>) -> Vec<Place> {
    let more = warnings.len().saturating_sub(PLACES_MAX);
    let rest = (more > 0).then(|| Place { message: format!("and {more} more"), ..Place::default() });
    warnings.into_iter().take(PLACES_MAX).map(place).chain(rest).collect()
}

pub(super) fn place(place: resources::Diagnostic) -> Place {
    let resources::Diagnostic { file, line, column, field, message } = place;
    let [field, message] = [field, message].map(|text| units::text::escaped_line(&redacted(&text)));
    Place { file, line, column, field, message }
}

/// The response for a plan. There is no plan if an earlier attempt of the request was applied.
pub(super) fn reply(plan: Option<ChangePlan>, mut result: WriteResult) -> ApplyReply {
    let Some(plan) = plan else {
        let notice = "an earlier attempt of this request was applied, so its changes are not listed here";
        result.notices.push(notice.to_owned());
        return ApplyReply { result: Some(result), is_repeated: true, ..ApplyReply::default() };
    };
    ApplyReply {
        result: Some(result),
        changes: plan.listing.into_iter().map(resource_change).collect(),
        warnings: warnings(plan.warnings),
        ..ApplyReply::default()
    }
}

pub(super) fn resource_change(listing: Listing) -> ResourceChange {
    let Listing { resource_kind, name, action, diff, keys } = listing;
    let (kind, action) = (resource_kind.as_str().to_owned(), action.as_str().to_owned());
    ResourceChange { kind, name: name.to_string(), action, diff, keys }
}

pub(super) fn object(text: &str) -> Result<ResourceKind, Problem> {
    text.parse().map_err(|error: resources::UnknownResourceKind| Problem::invalid(error.to_string()))
}

const fn subject(object: ResourceKind) -> ObjectKind {
    match object {
        ResourceKind::Consumer => ObjectKind::Consumer,
        ResourceKind::Document(kind) => ObjectKind::Document(kind),
    }
}

fn list(registry: &Registry, object: ResourceKind) -> Vec<ResourceInfo> {
    let names: Vec<String> = match object {
        ResourceKind::Consumer => registry.consumers.keys().map(ToString::to_string).collect(),
        ResourceKind::Document(kind) => registry.documents_of(kind).map(|(name, _)| name.to_string()).collect(),
    };
    names.iter().filter_map(|name| info(registry, object, name)).collect()
}

pub(super) fn info(registry: &Registry, object: ResourceKind, name: &str) -> Option<ResourceInfo> {
    let described = resources::document_json(registry, object, name)?;
    let consumer = match object {
        ResourceKind::Consumer => registry.consumers.get(name),
        ResourceKind::Document(_) => None,
    };
    let owner = resources::owner_of(registry, object, &Name::new(name).ok()?);
    Some(ResourceInfo {
        owner: owner.map(ToString::to_string).unwrap_or_default(),
        kind: object.as_str().to_owned(),
        name: name.to_owned(),
        revision: described.revision,
        json: described.json,
        enabled: consumer.is_some_and(|consumer| consumer.enabled),
        keys: consumer
            .map_or(0, |consumer| u64::try_from(registry.keys_of(&consumer.name).count()).unwrap_or(u64::MAX)),
        ..ResourceInfo::default()
    })
}
