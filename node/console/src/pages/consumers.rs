//! The consumers page: each consumer's state, plan and owner, the limits that apply to it, and its keys.

use super::{
    PageContent, Visit, audit,
    form::PageForm,
    history, keys,
    limits::CallerLimits,
    requests, resource,
    support::{new_key, plan, sign_up},
};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{badge, button, facts, link, section, still},
};
use proto::admin::ResourceInfo;
use std::collections::BTreeMap;

/// Rows of a consumer's recent changes.
const CHANGES_MAX: u32 = 8;
/// How long a suspension can last, in milliseconds.
const DURATIONS: [(&str, &str); 4] =
    [("3600000", "1 hour"), ("86400000", "1 day"), ("604800000", "7 days"), ("2592000000", "30 days")];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(html!("{}{}", actions(visit), resource::list(visit, "consumer").await?).into());
    }
    let info = resource::get(visit, ReadAt::Here, "consumer", name).await?;
    let (limits, keys, failures, changes) = futures::join!(
        CallerLimits::with_history(visit, name, ""),
        keys::of_consumer(visit, name),
        requests::recent(visit, "", name),
        changes(visit, name)
    );
    let (what, text) = if info.enabled { ("disable", "Disable…") } else { ("enable", "Enable…") };
    let or_none = |text: &str| html!("{}", if text.is_empty() { "none" } else { text });
    let about = html!(
        "{}<p class=\"actions\">{}</p>",
        facts(&[
            ("Requests", limits.verdict()),
            ("State", state(&info)),
            ("Plan", limits.plan_attribute().map_or_else(|| html!("unknown"), |plan| or_none(&info.field(plan)))),
            ("Roles", or_none(&info.field("roles"))),
            ("Owner", or_none(&info.owner)),
        ]),
        visit.operator.may_write.then(|| html!(
            "{}{}{}",
            button(plan::PATH, &[("name", name)], "Change the plan…"),
            button(new_key::PATH, &[("consumer", name)], "Create a key…"),
            button("/change", &[("do", what), ("name", name)], text)
        )),
    );
    let content = html!(
        "{}{}{}{}{}{}{}{}",
        limits.alerts(visit),
        section("about", "Access", &about),
        limits.sections(visit),
        keys,
        failures,
        visit.operator.may_write.then(|| suspend_form(visit, None)),
        section("recent-changes", "Recent changes", &changes.unwrap_or_else(|failure| failure.to_html())),
        resource::file_alone(visit, &info)?
    );
    Ok(PageContent::titled(format!("Consumer {name}"), content))
}

/// Never green, because only the verdict on its page knows whether a consumer's requests pass.
pub(super) fn state(info: &ResourceInfo) -> Html {
    let suspended = |by: &String| html!(" {} <small>by {}</small>", badge("bad", "Suspended"), by);
    let suspended: Html = info.shown().suspended_by.iter().map(suspended).collect();
    if info.enabled && suspended.is_empty() {
        return html!("Enabled");
    }
    html!("{}{}", (!info.enabled).then(|| badge("bad", "Disabled")), suspended)
}

pub(super) fn suspend_form(visit: &Visit, failure: Option<&ApiFailure>) -> Html {
    let form = PageForm::new(visit).hidden("do", "suspend").hidden("name", visit.fields.get("name"));
    let form = form.choice("Lasts", "lasts", &DURATIONS).text("Reason", "reason", "only operators see it");
    still("suspend", "Suspend for a time", &form.row("get", "/change", "Suspend…", failure))
}

/// The buttons that begin the daily tasks. `None` for a viewer.
pub(super) fn actions(visit: &Visit) -> Option<Html> {
    let buttons = [(sign_up::PATH, "Sign up a customer…"), (new_key::PATH, "Create a key…")];
    let buttons: Html = buttons.into_iter().map(|(path, text)| button(path, &[], text)).collect();
    visit.operator.may_write.then(|| html!("<p class=\"actions tasks\">{}</p>", buttons))
}

/// The history has the changes that resource files made, and the audit log those of its keys, limits and suspensions.
async fn changes(visit: &Visit, name: &str) -> Result<Html, ApiFailure> {
    let wanted = audit::AuditFilter { consumer: name.to_owned(), is_brief: true, ..audit::AuditFilter::default() };
    let (revisions, entries) = futures::join!(
        history::newest(visit, "consumer", name, CHANGES_MAX),
        audit::newest(visit, &wanted, CHANGES_MAX as usize)
    );
    let now_ms = visit.here.now_ms;
    let mut rows: BTreeMap<u64, Vec<Html>> = BTreeMap::new();
    rows.extend(revisions?.iter().map(|info| (info.revision, history::row(info, now_ms))));
    rows.extend(entries?.iter().map(|entry| (entry.to_revision, audit::row(entry, now_ms))));
    let rows: Vec<Vec<Html>> = rows.into_values().rev().take(CHANGES_MAX as usize).collect();
    Ok(html!(
        "{}<p class=\"links\">{}{}</p>",
        audit::changes(&rows, &html!("<p class=\"quiet\">No change of it is recorded.</p>")),
        link("/history", &[("kind", "consumer"), ("name", name)], "All changes"),
        link(
            "/audit",
            &[("since", "all"), ("object", &format!("consumer/{name}"))],
            "All events of its keys and limits"
        )
    ))
}
