//! The history of resources: the list of revisions, the diff of one, and its rollback with a preview.

use super::{
    PageContent, Visit, audit,
    change::{done, request_random},
    edit,
    form::PageForm,
    list, owned, resource,
};
use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::{Html, html},
    parts::{ago, button, count, diff, empty, facts, hidden, link, moment, notice, section, still},
};
use proto::admin::{GetRevisionRequest, ListHistoryRequest, ResourceChange, RevisionInfo, RollbackRequest};

/// Revisions on a page.
const PAGE: u32 = 50;
/// Revisions in the section of a resource's own page.
const RECENT: u32 = 5;
/// Maximum resources named in a row; the rest are only counted.
const NAMED_MAX: usize = 5;
/// The kinds to choose from: value and label.
const KINDS: [(&str, &str); 14] = [
    ("", "all kinds"),
    ("route", "routes"),
    ("upstream", "upstreams"),
    ("policy", "policies"),
    ("limit", "limits"),
    ("consumer", "consumers"),
    ("issuer", "issuers"),
    ("certificate", "certificates"),
    ("listener", "listeners"),
    ("schema", "schemas"),
    ("api", "APIs"),
    ("suspension", "suspension rules"),
    ("defaults", "defaults"),
    ("team", "teams"),
];

/// `/history`: the revisions that changed resources, newest first.
pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let (kind, name) = (visit.fields.get("kind"), visit.fields.get("name"));
    let request = ListHistoryRequest { before: visit.fields.number("page").unwrap_or(0), ..listing(kind, name, PAGE) };
    let found = read(visit.admin.history(ReadAt::Here).list(request)).await.map(|reply| {
        let (next, end) = match (reply.next_before, reply.oldest_revision) {
            (0, 0) => (String::new(), html!("The cluster keeps a history once its upgrade is finalized.")),
            (0, oldest) => {
                (String::new(), html!("The history begins at revision {}, {}.", oldest, moment(reply.oldest_at_ms)))
            }
            (before, _) => (before.to_string(), Html::default()),
        };
        let none = empty("No change found", &"Changes of keys, secrets and members are in the audit log.");
        let content = html!("{}<p class=\"quiet\">{}</p>", revisions(visit, &reply.revisions, &none), end);
        section("revisions", "Changes, newest first", &list::continued(visit, &content, &next))
    });
    Ok(PageForm::new(visit).text("Name", "name", "the exact name").choice("Kind", "kind", &KINDS).search(found)?.into())
}

/// The section "Recent changes" for the page of a resource. A failure is shown in the section, not in place of the page.
pub(super) async fn recent(visit: &Visit, kind: &str, name: &str) -> Html {
    let content = match read(visit.admin.history(ReadAt::Here).list(listing(kind, name, RECENT))).await {
        Ok(reply) => {
            let none = html!("<p class=\"quiet\">The history has no change of it.</p>");
            let all = link("/history", &[("kind", kind), ("name", name)], "All changes");
            html!("{}<p>{}</p>", revisions(visit, &reply.revisions, &none), all)
        }
        Err(failure) => failure.to_html(),
    };
    section("recent-changes", "Recent changes", &content)
}

/// What a revision changed in its first resource, such as `from plan: free to plan: pro`.
pub(super) async fn changed_lines(visit: &Visit, revision: u64) -> Option<String> {
    let info =
        read(visit.admin.history(ReadAt::Here).get(GetRevisionRequest { revision, skip: 0, compare_access: false }))
            .await
            .ok()?;
    let lines = &info.changes.first()?.diff;
    // Fields are indented, unlike the headers of the diff.
    let [old, new] = ["- ", "+ "].map(|sign| {
        let changed = Vec::from_iter(lines.lines().filter_map(|line| line.strip_prefix(sign)).map(str::trim));
        if changed.is_empty() { "nothing".to_owned() } else { changed.join(", ") }
    });
    (old != new).then(|| format!("from {old} to {new}"))
}

/// The newest revisions of a resource or, if `kind` is empty, of all.
pub(super) async fn newest(visit: &Visit, kind: &str, name: &str, most: u32) -> Result<Vec<RevisionInfo>, ApiFailure> {
    Ok(read(visit.admin.history(ReadAt::Here).list(listing(kind, name, most))).await?.revisions)
}

/// The newest revisions that changed more than consumers, whose sign-ups would crowd out the others.
pub(super) async fn newest_of_documents(visit: &Visit, most: u32) -> Result<Vec<RevisionInfo>, ApiFailure> {
    let request = ListHistoryRequest { without_consumers: true, ..listing("", "", most) };
    Ok(read(visit.admin.history(ReadAt::Here).list(request)).await?.revisions)
}

/// The newest revisions that changed what the requests of a route get.
pub(super) async fn newest_of_route(visit: &Visit, route: &str, most: u32) -> Result<Vec<RevisionInfo>, ApiFailure> {
    let request = ListHistoryRequest { route: route.to_owned(), ..listing("", "", most) };
    Ok(read(visit.admin.history(ReadAt::Here).list(request)).await?.revisions)
}

fn listing(kind: &str, name: &str, limit: u32) -> ListHistoryRequest {
    ListHistoryRequest {
        kind: kind.to_owned(),
        name: name.to_owned(),
        before: 0,
        limit,
        brief: true,
        ..ListHistoryRequest::default()
    }
}

fn revisions(visit: &Visit, revisions: &[RevisionInfo], none: &Html) -> Html {
    audit::changes(&revisions.iter().map(|info| row(info, visit.here.now_ms)).collect::<Vec<_>>(), none)
}

pub(super) fn row(info: &RevisionInfo, now_ms: u64) -> Vec<Html> {
    vec![told(info), audit::when(info.at_ms, now_ms), link(&path(info.revision), &[], &info.revision.to_string())]
}

/// The revision as a sentence, followed by its message.
pub(super) fn told(info: &RevisionInfo) -> Html {
    let undone = (info.rollback_of > 0).then(|| html!(" (rollback of {})", to(info.rollback_of)));
    audit::by(actor(info), &html!("{}{}", did(info), undone), &info.message)
}

/// The revision as plain text, for a tooltip.
pub(super) fn summary(info: &RevisionInfo) -> String {
    let what = if info.message.is_empty() { did(info) } else { info.message.clone() };
    format!("Revision {} by {}: {what}", info.revision, actor(info))
}

/// `created route a, route b; deleted upstream c and 2 more`
fn did(info: &RevisionInfo) -> String {
    let (mut text, mut last_verb) = (String::new(), "");
    for change in info.changes.iter().take(NAMED_MAX) {
        let verb = past_tense(change);
        let start = match last_verb {
            "" => verb.to_owned(),
            same if same == verb => ",".to_owned(),
            _ => format!("; {verb}"),
        };
        text.push_str(&format!("{start} {} {}", change.kind, change.name));
        last_verb = verb;
    }
    match info.changes_count.saturating_sub(info.changes.len().min(NAMED_MAX) as u64) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

/// `/history/REVISION`: the diff of each resource that the revision changed.
pub(super) async fn revision(visit: &Visit, revision: &str) -> Result<PageContent, ApiFailure> {
    let revision = number(revision)?;
    let skip = visit.fields.number("page").unwrap_or(0);
    let info =
        read(visit.admin.history(ReadAt::Here).get(GetRevisionRequest { revision, skip, compare_access: false }))
            .await?;
    let about = facts(&[
        ("Time", html!("{}<br>{}", ago(info.at_ms, visit.here.now_ms), moment(info.at_ms))),
        ("Actor", html!("{}", actor(&info))),
        ("Message", html!("{}", info.message)),
        ("Changed", html!("{}", count(info.changes_count, "resource"))),
        ("Rollback of", html!("{}", (info.rollback_of > 0).then(|| to(info.rollback_of)))),
    ]);
    let undo = visit.operator.may_write.then(|| {
        let review = button("/change", &[("do", "rollback"), ("id", &revision.to_string())], "Roll back…");
        html!("<p class=\"actions\">{} <span class=\"quiet\">You review the effect first.</span></p>", review)
    });
    let change = |one: &ResourceChange| {
        let name = match resource::view(&one.kind) {
            Ok(view) if one.action != "delete" => link(view.path, &[("name", &one.name)], &one.name),
            _ => html!("{}", one.name),
        };
        html!("<h3>{}: {} {}</h3>{}", edit::heading(one), one.kind, name, diff(&one.diff))
    };
    let shown = skip.saturating_add(u64::try_from(info.changes.len()).unwrap_or(u64::MAX));
    let next = if shown < info.changes_count { shown.to_string() } else { String::new() };
    let changes = list::continued(visit, &info.changes.iter().map(change).collect::<Html>(), &next);
    Ok(PageContent::titled(
        format!("Revision {revision}"),
        html!(
            "{}{}",
            still("revision", "Summary", &html!("{}{}", about, undo)),
            still("changes", "What changed", &changes)
        ),
    ))
}

/// Previews the rollback of the revision in the field `id`.
pub(super) async fn review(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let revision = number(visit.fields.get("id"))?;
    let request = RollbackRequest { revision, dry_run: true, ..RollbackRequest::default() };
    let reply = read(visit.admin.history(ReadAt::Cluster).rollback(request)).await.map_err(|trouble| {
        // The operator may roll back, but this revision conflicts with the team's present boundary.
        let is_outside =
            trouble.status == http::StatusCode::FORBIDDEN && visit.operator.may_write && visit.team().is_some();
        if is_outside { ApiFailure { status: http::StatusCode::CONFLICT, ..trouble } } else { trouble }
    })?;
    let title = format!("Roll back revision {revision}");
    if reply.changes.is_empty() {
        let same = notice("idle", "This changes nothing", &html!("Nothing of {} is left to undo.", to(revision)));
        return Ok(PageContent::titled(title, html!("{}{}", same, edit::warnings(&reply))));
    }
    let deletions = reply.changes.iter().filter(|change| change.action == "delete").count();
    let form = html!(
        "<form method=\"post\" action=\"/change\">{}{}{}{}{}{}<p class=\"actions\"><button class=\"danger\">{}</button>{}</p></form>",
        hidden("do", "rollback"),
        hidden("id", &revision.to_string()),
        hidden("deletions", &deletions.to_string()),
        hidden("revision", &reply.result.as_ref().map_or(0, |result| result.revision).to_string()),
        hidden("request", &request_random()?),
        hidden("issued", &visit.here.now_ms.to_string()),
        title,
        link(&path(revision), &[], "Cancel"),
    );
    let access = edit::AccessEffect::Compared(reply.access.clone(), reply.access_notes.clone());
    let content = still("changes", "What changes", &html!("{}{}", edit::changes(&reply, &access), form));
    Ok(PageContent::titled(format!("{title}?"), html!("{}{}", owned::warning_for(visit, &reply).await, content)))
}

/// Applies a rollback that was previewed.
pub(super) async fn roll_back(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let fields = &visit.fields;
    let revision = number(fields.get("id"))?;
    let options = visit.write_options();
    let deletions_agreed = fields.number("deletions").unwrap_or(0);
    let request = RollbackRequest { write: Some(options), revision, deletions_agreed, ..RollbackRequest::default() };
    let reply = write(visit.admin.history(ReadAt::Cluster).rollback(request)).await?;
    let result = reply.result.clone().unwrap_or_default();
    let links = html!("<p>See {}, or {}.</p>", to(result.revision), link("/", &[], "the overview"));
    let (done, changed) = futures::join!(done(visit, &result), edit::applied(visit, &reply));
    let content = html!("{}{}{}", done, links, changed);
    Ok(PageContent::written(&visit.here, format!("Revision {revision} is rolled back"), &result, content))
}

fn number(revision: &str) -> Result<u64, ApiFailure> {
    revision.parse().map_err(|_| ApiFailure::new(http::StatusCode::NOT_FOUND, "There is no such revision", ""))
}

/// The path of a revision's page.
pub(super) fn path(revision: u64) -> String {
    format!("/history/{revision}")
}

/// A link to a revision's page.
fn to(revision: u64) -> Html {
    link(&path(revision), &[], &format!("revision {revision}"))
}

pub(super) fn actor(info: &RevisionInfo) -> &str {
    if info.actor.is_empty() { "unknown" } else { &info.actor }
}

fn past_tense(change: &ResourceChange) -> &'static str {
    match change.action.as_str() {
        "create" => "created",
        "delete" => "deleted",
        "adopt" => "changed the owner of",
        _ => "changed",
    }
}
