//! Edits resources as the text of a resource file. The text is compared with the cluster's resources, then applied as
//! one revision if they have not changed since the comparison.

use super::{
    PageContent, Visit,
    change::{done, request_random},
    owned, resource,
};
use crate::{
    api::{ApiFailure, ReadAt, read, sentence, write},
    html::{Html, html},
    parts::{diff, hidden, link, notice, still, table_with_caption},
};
use aws_lc_rs::digest::{SHA256, digest};
use proto::admin::{AccessChange, ApplyReply, ApplyRequest, GetRevisionRequest, Place, ResourceChange, ResourceFile};

/// The file name that error messages use for the text.
const FILE: &str = "the text";
const EXAMPLE: &str = "routes:\n  orders: { paths: [\"/orders/{*rest}\"], upstream: orders }\n";

/// Who gains and who loses access through a change. Only a comparison can say that access stays the same.
pub(super) enum AccessEffect {
    /// The differences, and the notes on what was left out.
    Compared(Vec<AccessChange>, Vec<String>),
    Unknown(ApiFailure),
}

pub(super) async fn edit(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    let (kind, name) = (visit.fields.get("kind"), visit.fields.get("name"));
    if name.is_empty() {
        let intro = "Resources in the file are created or updated. All others stay unchanged.";
        return Ok(PageContent::titled(
            "Apply a resource file",
            editor(visit, EXAMPLE, "", &html!("<p class=\"lead\">{}</p>", intro)),
        ));
    }
    // Read from the cluster, not the local state, because the edited text replaces the current resource.
    let info = resource::get(visit, ReadAt::Cluster, kind, name).await?;
    let text = resource::text(&info)?;
    Ok(PageContent::titled(
        format!("Edit {kind} {name}"),
        editor(visit, text, &info.revision.to_string(), &owned::warning(visit, std::slice::from_ref(&info))),
    ))
}

/// `before` is part of the form, so that the button of a preview sends the text as it is then.
fn editor(visit: &Visit, text: &str, seen: &str, before: &Html) -> Html {
    let rows = text.lines().count().clamp(12, 40).to_string();
    // After a comparison the primary action is to apply, not to compare again.
    let button = if visit.is_form { "again" } else { "primary" };
    let area = html!(
        "<label>Resource file (YAML or JSON)\
         <textarea name=\"text\" rows=\"{}\" spellcheck=\"false\" autocapitalize=\"off\">\n{}</textarea></label>\
         <p class=\"actions\"><button class=\"{}\">Review the change…</button> <span class=\"quiet\">Nothing is changed yet.</span></p>",
        rows,
        text,
        button
    );
    html!(
        "<form method=\"post\" action=\"/review\">{}{}{}{}{}</form>",
        hidden("kind", visit.fields.get("kind")),
        hidden("name", visit.fields.get("name")),
        hidden("seen", seen),
        before,
        still("editor", "Text", &area)
    )
}

/// The submitted text. Browsers submit CRLF line endings.
fn submitted(visit: &Visit) -> String {
    visit.fields.raw("text").replace("\r\n", "\n")
}

fn files(text: &str) -> Vec<ResourceFile> {
    vec![ResourceFile { name: FILE.to_owned(), text: text.to_owned(), attached: Vec::new() }]
}

fn digest_of(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}

pub(super) async fn review(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    Ok(match preview(visit, &submitted(visit)).await {
        Ok(Some(preview)) => again(visit, &preview).await.into(),
        Ok(None) => {
            let same = notice("idle", "This changes nothing", &"The cluster already has this configuration.");
            editor(visit, &submitted(visit), visit.fields.get("seen"), &same).into()
        }
        Err(trouble) => PageContent::titled("Not applied", again(visit, &trouble.to_html()).await),
    })
}

/// The editor with the submitted text, so that it is not lost.
async fn again(visit: &Visit, before: &Html) -> Html {
    let crossed = crossed(visit).await;
    editor(visit, &submitted(visit), visit.fields.get("seen"), &html!("{}{}", crossed, before))
}

/// What a resource file would change, with the button that applies it. It belongs in a form with the field `text`.
/// `None` if it changes nothing.
pub(super) async fn preview(visit: &Visit, text: &str) -> Result<Option<Html>, ApiFailure> {
    let files = files(text);
    let request =
        ApplyRequest { files, keep_owners: true, dry_run: true, compare_access: true, ..ApplyRequest::default() };
    let reply = read(visit.admin.resources(ReadAt::Cluster).apply(request)).await?;
    if reply.changes.is_empty() {
        return Ok(None);
    }
    let revision = reply.result.as_ref().map_or(0, |result| result.revision);
    let form = html!(
        "{}{}{}{}<p class=\"actions\"><button class=\"primary\" formaction=\"/apply\">Apply</button> <a href=\"/\">Cancel</a></p>",
        hidden("reviewed", &digest_of(text)),
        hidden("revision", &revision.to_string()),
        hidden("request", &request_random()?),
        hidden("issued", &visit.here.now_ms.to_string()),
    );
    let warning = owned::warning_for(visit, &reply).await;
    let changes = changes(&reply, &AccessEffect::Compared(reply.access.clone(), reply.access_notes.clone()));
    Ok(Some(html!("{}{}", warning, still("changes", "What changes", &html!("{}{}", changes, form)))))
}

/// Warns if the resource has changed since the editor was opened.
async fn crossed(visit: &Visit) -> Html {
    let (kind, name) = (visit.fields.get("kind"), visit.fields.get("name"));
    let Some(seen) = visit.fields.number("seen") else { return Html::default() };
    let what = match resource::get(visit, ReadAt::Cluster, kind, name).await {
        Ok(info) if info.revision != seen => "changed",
        Err(failure) if failure.status == http::StatusCode::NOT_FOUND => "been deleted",
        _ => return Html::default(),
    };
    let who = link("/history", &[("kind", kind), ("name", name)], "See who changed it");
    let title = format!("The {kind} {name} has {what} since you opened it");
    notice("warn", &title, &html!("Your text would undo that. {}.", who))
}

/// The warnings of a plan, if it has any.
pub(super) fn warnings(reply: &ApplyReply) -> Html {
    let place = |place: &Place| html!("<li><code>{}</code> {}</li>", place.field, place.message);
    let warnings: Html = reply.warnings.iter().map(place).collect();
    match warnings.is_empty() {
        true => warnings,
        false => notice("warn", "Warnings", &html!("<ul class=\"places\">{}</ul>", warnings)),
    }
}

/// What happens to a resource, as the heading of its diff.
pub(super) fn heading(change: &ResourceChange) -> &'static str {
    match change.action.as_str() {
        "create" => "New",
        "delete" => "Deleted",
        "adopt" => "Owner changed",
        _ => "Changed",
    }
}

/// The warnings and diffs of a plan, and who gains and loses access through it.
pub(super) fn changes(reply: &ApplyReply, access: &AccessEffect) -> Html {
    let changes = reply.changes.iter();
    let changes = changes.map(|one| html!("<h3>{}: {} {}</h3>{}", heading(one), one.kind, one.name, diff(&one.diff)));
    html!("{}{}{}", warnings(reply), changes.collect::<Html>(), access.to_html())
}

/// The same for a change that was applied. The response to a write compares no access, but the history does.
pub(super) async fn applied(visit: &Visit, reply: &ApplyReply) -> Html {
    let is_revision = reply.is_repeated || !reply.changes.is_empty();
    let Some(result) = reply.result.as_ref().filter(|_| is_revision) else { return warnings(reply) };
    let request = GetRevisionRequest { revision: result.revision, skip: 0, compare_access: true };
    let access = match read(visit.admin.history(ReadAt::Cluster).get(request)).await {
        Ok(info) => AccessEffect::Compared(info.access, info.access_notes),
        Err(failure) => AccessEffect::Unknown(failure),
    };
    still("changes", "What has changed", &changes(reply, &access))
}

impl AccessEffect {
    fn to_html(&self) -> Html {
        let (access, notes) = match self {
            Self::Compared(access, notes) => (access, notes),
            Self::Unknown(failure) => return notice("warn", "Access was not compared", &sentence(&failure.title)),
        };
        let row = |change: &AccessChange| {
            let methods = |methods: &[String]| html!("{}", methods.join(", "));
            vec![
                html!("{}", if change.anyone { "anyone, without a credential" } else { &change.consumer }),
                html!("{}", change.route),
                methods(&change.gains),
                methods(&change.loses),
                methods(&change.depends),
            ]
        };
        let rows: Vec<Vec<Html>> = access.iter().map(row).collect();
        let columns = ["Consumer", "Route", "Gains", "Loses", "Depends on the request"];
        // A note tells of a gain, or of something that was not compared.
        let none = match notes.is_empty() {
            true => html!("<p class=\"quiet\">No consumer gains or loses a route.</p>"),
            false => html!("<p class=\"quiet\">Access may change: read the notes below.</p>"),
        };
        let notes: Html = notes.iter().map(|note| html!("<p class=\"quiet\">{}</p>", sentence(note))).collect();
        html!("{}{}", table_with_caption("Who gains and who loses access", &columns, &rows, &none), notes)
    }
}

pub(super) async fn apply(visit: &Visit) -> Result<PageContent, ApiFailure> {
    if visit.fields.get("reviewed") != digest_of(&submitted(visit)) {
        let page = review(visit).await?;
        let changed = notice("warn", "The text has changed since its review", &"Nothing was applied. Review it again.");
        return Ok(PageContent::titled("Review the change", html!("{}{}", changed, page.content)));
    }
    let request = ApplyRequest {
        write: Some(visit.write_options()),
        files: files(&submitted(visit)),
        keep_owners: true,
        ..ApplyRequest::default()
    };
    match write(visit.admin.resources(ReadAt::Cluster).apply(request)).await {
        Ok(reply) => {
            let result = reply.result.clone().unwrap_or_default();
            let (done, changed) = futures::join!(done(visit, &result), applied(visit, &reply));
            Ok(PageContent::written(&visit.here, "Applied", &result, html!("{}{}", done, changed)))
        }
        Err(trouble) => {
            let trouble = match trouble.is_conflict {
                true => ApiFailure {
                    hint: "Other resources were changed since the comparison, so nothing was done. Review it again."
                        .to_owned(),
                    ..trouble
                },
                false => trouble,
            };
            Ok(PageContent::titled("Not applied", again(visit, &trouble.to_html()).await))
        }
    }
}
