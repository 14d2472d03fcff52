//! The history service: what each revision did to the resources, exports of earlier revisions, and rollbacks. The crate
//! `resources` reads the history. A rollback is planned and applied by `resource_files.rs`, like a file.

use super::{
    Admin, CallingOperator,
    audit::time_text,
    caller,
    consent::RiskyWrite,
    name, owners,
    resource_files::{check_revision, description, object, place, rendered_access, reply, resource_change},
    write::Write,
};
use access::{AccessImpact, affects_route};
use machine::{Name, View, audit::AuditEntry, resource::Change};
use pki::problem::Problem;
use proto::admin::{
    ApplyReply, ExportReply, ExportRevisionRequest, GetRevisionRequest, ListHistoryReply, ListHistoryRequest,
    RevisionInfo, RollbackRequest, history_server::History,
};
use resources::{
    ChangePlan, Diagnostic,
    compile::Compiled,
    history::{HistoryFilter, RevisionChanges, RollbackDraft, RollbackError, Timeline, UnknownRevision},
};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

/// Revisions on a page, unless the request names a number.
const REVISIONS_DEFAULT: usize = 20;
/// Maximum revisions on a page.
const REVISIONS_MAX: u32 = 200;
/// Maximum changes that a list has for one revision.
const LISTED_CHANGES_MAX: usize = 20;
/// Maximum changes in the response for one revision.
const CHANGES_MAX: usize = 1_000;
/// Maximum revisions that one page compares to find those of a route.
const SEARCHED_MAX: usize = 2_000;
/// A response ends once it has compared versions of this size. Bounds its size and the time that its diffs take.
const COMPARED_BYTES_MAX: usize = 1024 * 1024;

#[tonic::async_trait]
impl History for Admin {
    async fn list(&self, request: Request<ListHistoryRequest>) -> Result<Response<ListHistoryReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let filter = filter(&request)?;
        let limit = match request.limit {
            0 => REVISIONS_DEFAULT,
            limit @ 1..=REVISIONS_MAX => usize::try_from(limit).unwrap_or(REVISIONS_DEFAULT),
            _ => return Err(Problem::invalid(format!("limit: the maximum is {REVISIONS_MAX}")).into()),
        };
        let before = if request.before == 0 { u64::MAX } else { request.before };
        let view = self.read().await?;
        let trail = self.audit_trail(&caller);
        let route = (!request.route.is_empty()).then(|| name(&request.route)).transpose()?;
        let latest = caller.team.is_none().then(|| Arc::clone(&self.latest));
        let list = move |timeline: Timeline<'_>| {
            // One more than the page holds tells whether another page follows.
            let (found, unsearched_before) = match &route {
                Some(route) => {
                    // A team's part of the registry is compiled on its own.
                    let compiled = latest.map(|latest| latest.compiled(timeline.registry)).unwrap_or_default();
                    of_route(timeline, compiled, (route, &filter), before, limit + 1)
                }
                None => (timeline.list(&filter, before, limit + 1, LISTED_CHANGES_MAX), 0),
            };
            let mut writer = RevisionWriter { trail, is_brief: request.brief, bytes_left: COMPARED_BYTES_MAX };
            let page = found.iter().take(limit).map_while(|one| (writer.bytes_left > 0).then(|| writer.info(one)));
            let revisions: Vec<RevisionInfo> = page.collect();
            let last = revisions.last().filter(|_| revisions.len() < found.len());
            let next_before = last.map_or(unsearched_before, |last| last.revision);
            let (oldest_revision, oldest_at_ms) = timeline.begins().map_or((0, 0), |(revision, at)| (revision, at.0));
            Ok(ListHistoryReply { revisions, next_before, oldest_revision, oldest_at_ms })
        };
        Ok(Response::new(self.with_timeline(&caller, view, list).await?))
    }

    async fn get(&self, request: Request<GetRevisionRequest>) -> Result<Response<RevisionInfo>, Status> {
        let caller = caller(&request)?;
        let GetRevisionRequest { revision, skip, compare_access } = request.into_inner();
        let view = self.read().await?;
        let trail = self.audit_trail(&caller);
        let get = move |timeline: Timeline<'_>| {
            let found = timeline.revision(revision, usize::try_from(skip).unwrap_or(usize::MAX), CHANGES_MAX);
            let found = found.map_err(|why| unknown(&trail, timeline, revision, why))?;
            Ok(RevisionWriter { trail, is_brief: false, bytes_left: COMPARED_BYTES_MAX }.info(&found))
        };
        let info = self.with_timeline(&caller, Arc::clone(&view), get).await?;
        if !compare_access {
            return Ok(Response::new(info));
        }
        let history = self.raft().history();
        let latest = Arc::clone(&self.latest);
        let team = caller.team.clone();
        let compare = move |abandoned: &CancellationToken| {
            let timeline = Timeline { registry: &view.registry, history: &history };
            let [before, after] = [revision, revision.saturating_add(1)].map(|first| timeline.without(first..));
            let old = Compiled::new(&before, &latest.compiled(&view.registry));
            AccessImpact::for_team(team.as_ref(), &old, &before, &after, || abandoned.is_cancelled())
        };
        let (access, access_notes) = rendered_access(self.jobs.run(&caller, compare).await?);
        Ok(Response::new(RevisionInfo { access, access_notes, ..info }))
    }

    async fn export(&self, request: Request<ExportRevisionRequest>) -> Result<Response<ExportReply>, Status> {
        let caller = caller(&request)?;
        let view = self.read().await?;
        let (revision, trail) = (request.into_inner().revision, self.audit_trail(&caller));
        let export = move |timeline: Timeline<'_>| {
            let text = timeline.export(revision).map_err(|why| unknown(&trail, timeline, revision, why))?;
            Ok(ExportReply { text, revision })
        };
        Ok(Response::new(self.with_timeline(&caller, view, export).await?))
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Result<Response<ApplyReply>, Status> {
        let caller = caller(&request)?;
        let mut request = request.into_inner();
        if request.dry_run {
            let view = self.read().await?;
            check_revision(&view.registry, request.write.as_ref().and_then(|write| write.if_revision))?;
            let mut plan = self.plan_rollback(&caller, &view, &request).await?;
            description(&request.message, &plan.changes)?;
            let losses =
                self.missing_consent(&caller, &view, RiskyWrite::Rollback { request: &request, plan: &plan }).await?;
            plan.changes.splice(..0, rollback_mark(&plan.changes, request.revision));
            return Ok(Response::new(self.preview(&caller, view, (plan, losses), true).await?));
        }
        let write = Write::new(request.write.take())?;
        let (caller, request) = (&caller, &request);
        let plan = |view: Arc<View>| async move {
            let plan = self.plan_rollback(caller, &view, request).await?;
            self.check_consent(caller, &view, RiskyWrite::Rollback { request, plan: &plan }).await?;
            let mark = rollback_mark(&plan.changes, request.revision);
            let message = description(&request.message, &plan.changes)?;
            Ok((mark.into_iter().chain(plan.changes.iter().cloned()).chain(message).collect(), plan))
        };
        let (done, plan) = self.apply_planned(caller, write, plan).await?;
        Ok(Response::new(reply(plan, done.result())))
    }
}

/// The change that marks the others as a rollback.
fn rollback_mark(changes: &[Change], revision: u64) -> Option<Change> {
    (!changes.is_empty()).then_some(Change::MarkRollback { revision })
}

/// The audit log, as a caller may see it.
struct AuditTrail {
    state: machine::State,
    team: Option<Name>,
}

impl Admin {
    /// Call it after reading the view, so that it has the entries of all its revisions.
    fn audit_trail(&self, caller: &CallingOperator) -> AuditTrail {
        AuditTrail { state: self.raft().state(), team: caller.team.clone() }
    }

    /// Runs a job on the changes that led to `view`, as far as the caller may see them.
    async fn with_timeline<T: Send + 'static>(
        &self,
        caller: &CallingOperator,
        view: Arc<View>,
        work: impl FnOnce(Timeline<'_>) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let (history, team) = (self.raft().history(), caller.team.clone());
        let seen = self.seen_by(caller, Arc::clone(&view)).await?;
        let job = move |_: &_| {
            let own = team.map(|team| Timeline { registry: &view.registry, history: &history }.seen_by(&team));
            work(Timeline { registry: &seen.registry, history: own.as_ref().unwrap_or(&history) })
        };
        self.jobs.run(caller, job).await?
    }

    async fn plan_rollback(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        request: &RollbackRequest,
    ) -> Result<ChangePlan, Problem> {
        let (revision, acting, trail) = (request.revision, owners::owner(&request.owner)?, self.audit_trail(caller));
        owners::check_acting(caller, acting.as_ref())?;
        let draft = move |timeline: Timeline<'_>| {
            let undone_by = |later| undone(trail.entry(later)?);
            timeline
                .rollback(revision, acting.as_ref(), undone_by)
                .map_err(|error| rejected(&trail, timeline, revision, error))
        };
        let draft = self.with_timeline(caller, Arc::clone(view), draft).await?;
        match request.keep_revocations {
            true => self.plan_watched_rollback(caller, view, request, draft).await,
            false => self.plan_draft(caller, view, draft).await,
        }
    }

    pub(super) async fn plan_draft(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        RollbackDraft { file, removal, mut warnings }: RollbackDraft,
    ) -> Result<ChangePlan, Problem> {
        self.check_targets(&file)?;
        let planned = self.plan(caller, view, &Arc::new(file), &removal, &RollbackDraft::CLAIM).await;
        let mut plan = planned.map_err(|problem| problem.prefix("the rollback is not possible"))?;
        warnings.append(&mut plan.warnings);
        Ok(ChangePlan { warnings, ..plan })
    }
}

/// The newest `most` revisions below `before` that affect a route. Also returns the revision below which the search has
/// to continue, or 0.
fn of_route(
    timeline: Timeline<'_>,
    mut compiled: Compiled,
    (route, filter): (&Name, &HistoryFilter),
    before: u64,
    most: usize,
) -> (Vec<RevisionChanges>, u64) {
    let mut found = Vec::new();
    for (count, (revision, [was, is])) in timeline.edits().filter(|(revision, _)| *revision < before).enumerate() {
        if count == SEARCHED_MAX || found.len() == most {
            return (found, revision + 1);
        }
        let new = Compiled::new(&is, &compiled);
        compiled = Compiled::new(&was, &new);
        if affects_route(route, (&was, &compiled), (&is, &new)) {
            let listed = timeline.list(filter, revision + 1, 1, LISTED_CHANGES_MAX).into_iter();
            found.extend(listed.filter(|one| one.revision == revision));
            if compiled.route_named(route).is_none() {
                break;
            }
        }
    }
    (found, 0)
}

fn filter(request: &ListHistoryRequest) -> Result<HistoryFilter, Problem> {
    let resource_kind = (!request.kind.is_empty()).then(|| object(&request.kind)).transpose()?;
    let name = (!request.name.is_empty()).then(|| name(&request.name)).transpose()?;
    let ListHistoryRequest { without_consumers, without_sign_ups, .. } = *request;
    Ok(HistoryFilter { resource_kind, name, without_consumers, without_sign_ups })
}

/// Describes revisions for one response.
struct RevisionWriter {
    trail: AuditTrail,
    /// Whether the diffs are left out.
    is_brief: bool,
    /// What remains of [`COMPARED_BYTES_MAX`].
    bytes_left: usize,
}

impl RevisionWriter {
    fn info(&mut self, found: &RevisionChanges) -> RevisionInfo {
        let mut changes = Vec::new();
        for change in &found.changes {
            if self.is_brief {
                changes.push(resource_change(change.brief()));
            } else if self.bytes_left > 0 {
                self.bytes_left = self.bytes_left.saturating_sub(change.bytes());
                changes.push(resource_change(change.listing()));
            }
        }
        let entry = self.trail.entry(found.revision);
        let undone = entry.and_then(|entry| undone(entry));
        RevisionInfo {
            revision: found.revision,
            at_ms: found.at.0,
            actor: entry.map(|entry| entry.actor.to_string()).unwrap_or_default(),
            action: entry.map(|entry| entry.action.clone()).unwrap_or_default(),
            message: self.trail.message(found.revision).unwrap_or_default().to_owned(),
            rollback_of: undone.unwrap_or(0),
            changes,
            changes_count: u64::try_from(found.count).unwrap_or(u64::MAX),
            ..RevisionInfo::default()
        }
    }
}

/// The revision that an audit entry rolled back, if it is a rollback.
fn undone(entry: &AuditEntry) -> Option<u64> {
    units::audit::rolled_back(&entry.action, &entry.subject)
}

impl AuditTrail {
    /// The first entry of a revision, if the log still has one. The log is in order of revisions.
    fn entry(&self, revision: u64) -> Option<&Arc<AuditEntry>> {
        let log = &self.state.audit;
        let (mut low, mut high) = (log.get_min()?.0, self.state.next_audit);
        while low < high {
            let middle = low.midpoint(high);
            if log.get(&middle).is_some_and(|entry| entry.to_revision < revision) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        log.get(&low).filter(|entry| entry.to_revision == revision)
    }

    /// Whether the caller may read the revision's entry and message. Of a change that also touched the resources of
    /// others, a team learns only who made it.
    fn is_readable(&self, revision: u64) -> bool {
        self.team.is_none() || self.state.audit_notes.get(&revision).is_some_and(|note| note.team == self.team)
    }

    fn message(&self, revision: u64) -> Option<&str> {
        self.state.audit_notes.get(&revision).filter(|_| self.is_readable(revision))?.message.as_deref()
    }
}

/// The error for a revision that the history does not have. It says what the history has instead.
fn unknown(trail: &AuditTrail, timeline: Timeline<'_>, revision: u64, why: UnknownRevision) -> Problem {
    let missing =
        |message| Problem::new(Code::NotFound, "not_found", message).hint("`quoratectl history` lists the revisions");
    match (why, timeline.begins()) {
        (UnknownRevision::Future, _) => {
            missing(format!("there is no revision {revision}: the newest is {}", timeline.registry.revision))
        }
        (UnknownRevision::NoResources, _) => {
            let what = trail
                .entry(revision)
                .filter(|_| trail.is_readable(revision))
                .map(|entry| format!(": it is a {}", entry.action));
            missing(format!("revision {revision} changed no resource{}", what.unwrap_or_default()))
        }
        (UnknownRevision::Dropped, Some((first, at))) => {
            let (at, newest) = (time_text(at), timeline.registry.revision);
            let kept = format!("the history has the changes after revision {first} ({at}), up to revision {newest}");
            Problem::refused("unknown_past", format!("revision {revision} is not kept: {kept}"))
                .hint("an earlier backup may reach back further: restore it into an empty directory and export there")
        }
        (UnknownRevision::Dropped, None) => {
            Problem::refused("unknown_past", format!("revision {revision} is not kept: there is no history yet"))
                .hint("the cluster records it after `quoratectl cluster finalize-upgrade`")
        }
    }
}

/// The error for a revision that cannot be undone.
fn rejected(trail: &AuditTrail, timeline: Timeline<'_>, revision: u64, error: RollbackError) -> Problem {
    let listed = |kind, places: Vec<Diagnostic>| {
        let first = places.first().map(|first| format!("{} {}", first.field, first.message)).unwrap_or_default();
        let more = if places.len() > 1 { format!(" (and {} more)", places.len() - 1) } else { String::new() };
        Problem::new(Code::Aborted, kind, format!("revision {revision} cannot be rolled back: {first}{more}"))
            .places(places.into_iter().map(place).collect())
    };
    match error {
        RollbackError::Unknown(why) => unknown(trail, timeline, revision, why),
        RollbackError::Changed(places) => listed("conflict", places).hint(format!(
            "roll back the later revisions first, or edit and apply `quoratectl export --revision {}`",
            revision.saturating_sub(1)
        )),
        RollbackError::Owned(places) => listed("owned", places).hint("ask that owner, or leave out --owner"),
        RollbackError::Unreadable(Diagnostic { field, message, .. }) => {
            Problem::refused("unreadable", format!("this node cannot read the earlier version of {field}: {message}"))
                .hint("ask a node of the newer release with --endpoint")
        }
        RollbackError::DeletedDisabled(places) => {
            let what = if places.len() == 1 { "a disabled consumer" } else { "disabled consumers" };
            let message = format!("revision {revision} only deleted {what}, which a rollback does not undo");
            Problem::refused("not_undoable", message).places(places.into_iter().map(place).collect())
        }
        RollbackError::ConsumerState { name, was_disabled } => {
            let (did, undo) = if was_disabled { ("enabled", "disable") } else { ("disabled", "enable") };
            let message = format!("revision {revision} {did} the consumer {name}, which a rollback does not undo");
            Problem::refused("not_undoable", message).hint(format!("use `quoratectl consumers {undo} {name}`"))
        }
    }
}
