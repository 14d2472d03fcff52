//! Overrides, grants and credit for one subject of a limit: their forms, their preview and their writes. `change.rs` asks for
//! the confirmation, whose request id makes a repeated submission count once.

use super::{
    PageContent, Visit,
    change::Proposed,
    form::PageForm,
    limits::{self, LimitSubject},
    resource,
};
use crate::{
    api::{ApiFailure, ReadAt, write},
    html::{Html, html},
    parts::{button, choice, input, moment, span, still, url},
};
use http::StatusCode;
use proto::admin::{GrantLimitRequest, LimitUsageReply, OverrideLimitRequest, ResourceInfo, WriteOptions, WriteResult};

/// The fields that the confirmation carries, besides `name` and `id`.
pub(super) const FIELDS: [&str; 4] = ["subject", "amount", "burst", "lasts"];
/// How long an override can last, in milliseconds.
const DURATIONS: [(&str, &str); 5] = [
    ("", "until it is removed"),
    ("3600000", "1 hour"),
    ("86400000", "1 day"),
    ("604800000", "7 days"),
    ("2592000000", "30 days"),
];

/// Renders links to the forms for the subject that `usage` describes. Empty for an operator who may not use them.
pub(super) fn links(visit: &Visit, subject: &str, usage: &LimitUsageReply) -> Html {
    let to = |form, text| form_link(visit, &usage.limit, subject, form, text);
    let grants = takes_grants(usage).then(|| html!("{}{}", to("grant", "Grant…"), to("credit", "Grant credit…")));
    let help = grants.as_ref().filter(|links| !links.is_empty()).map(|_| html!("<small>A grant ends with this window. Credit lasts until it is spent. An override replaces the plan's amount.</small>"));
    html!("{}{}{}", grants, to("override", "Override…"), help)
}

/// Renders a link to the form `grant`, `credit` or `override`.
pub(super) fn form_link(visit: &Visit, limit: &str, subject: &str, form: &str, text: &str) -> Html {
    if !visit.operator.may_write || subject.is_empty() {
        return Html::default();
    }
    let page = url("/limits", &[("name", limit), ("subject", subject)]);
    html!("<a class=\"button\" href=\"{}#{}-title\">{}</a>", page, form, text)
}

/// Only a quota that the cluster counts has a window. The service rejects a grant that no request could spend.
fn takes_grants(usage: &LimitUsageReply) -> bool {
    usage.window_end_ms.is_some() && usage.rule != limits::UNLIMITED && usage.unspendable.is_empty()
}

fn is_in_flight(limit: &ResourceInfo) -> bool {
    !resource::field(limit, "in_flight").is_empty()
}

/// Renders the forms for the subject that `usage` describes. `subject` is as the operator wrote it.
/// A form that was sent keeps what was typed into it.
pub(super) fn forms(
    visit: &Visit,
    limit: &ResourceInfo,
    subject: &str,
    usage: &LimitUsageReply,
    failure: Option<&ApiFailure>,
) -> Html {
    let typed = |what: &str, field: &str| if visit.fields.get("do") == what { visit.fields.get(field) } else { "" };
    // Each field has its label, its name and its hint.
    let form = |what: &str, fields: &[(&str, &'static str, &str)], last: Html, button: &str| {
        let mut form = PageForm::new(visit).hidden("do", what).hidden("name", &limit.name).hidden("subject", subject);
        for &(label, name, hint) in fields {
            form = form.field(name, input(label, name, typed(what, name), hint));
        }
        form.field("lasts", last).row("get", "/change", button, failure.filter(|_| visit.fields.get("do") == what))
    };
    let grant = usage.window_end_ms.filter(|_| takes_grants(usage)).map(|end| {
        let fields = |label| [(label, "amount", "such as 1000"), ("Order id", "id", "optional: one id counts once")];
        let grant = html!(
            "<p class=\"about\">Adds to the quota until this window ends, at {}.</p>{}",
            moment(end),
            form("grant", &fields("More in this window"), Html::default(), "Grant…")
        );
        let credit = html!(
            "<p class=\"about\">Credit is spent after the quota is used up, and does not end with the window.</p>{}",
            form("credit", &fields("Amount of credit"), Html::default(), "Grant credit…")
        );
        html!("{}{}", still("grant", "Grant more", &grant), still("credit", "Grant credit", &credit))
    });
    let (label, rule) = match resource::field(limit, "quota").as_str() {
        "" if is_in_flight(limit) => ("Requests at once", "in_flight"),
        "" => ("Rate", "rate"),
        _ => ("Quota", "quota"),
    };
    let example = format!("such as {}, or unlimited", resource::field(limit, rule));
    let mut fields = vec![(label, "amount", example.as_str())];
    fields.extend((rule == "rate").then_some(("Burst", "burst", "one second's worth")));
    let mut replace = html!(
        "<p class=\"about\">Replaces the amount of the plan for this subject. What it has used still counts.</p>{}",
        form("override", &fields, choice("Lasts", "lasts", typed("override", "lasts"), &DURATIONS), "Override…")
    );
    if !usage.override_rule.is_empty() {
        let query = [("do", "remove-override"), ("name", limit.name.as_str()), ("subject", subject)];
        let remove = button("/change", &query, "Remove the override…");
        replace.push(&html!("<p class=\"actions\">{}<span>It is {} now.</span></p>", remove, usage.override_rule));
    }
    html!("<div id=\"adjust-title\">{}{}</div>", grant, still("override", "Override the amount", &replace))
}

/// Shows the forms again, with the failure of one of them. Passes on the failure of any other change.
pub(super) async fn correct(visit: &Visit, failure: ApiFailure) -> Result<PageContent, ApiFailure> {
    // After a server error, only the same confirmation is safe to repeat.
    if !["grant", "credit", "override"].contains(&visit.fields.get("do")) || failure.status.is_server_error() {
        return Err(failure);
    }
    let Ok((limit, usage)) = current(visit).await else { return Err(failure) };
    if visit.fields.get("do") != "override" && !takes_grants(&usage) {
        return Err(failure);
    }
    let forms = forms(visit, &limit, visit.fields.get("subject"), &usage, Some(&failure));
    let title = format!("Limit {} for {}", limit.name, usage.subject);
    Ok(PageContent::titled(title, forms).failed(Some(&failure)).not_refreshed())
}

/// The limit that a form names, and the use of its subject.
async fn current(visit: &Visit) -> Result<(ResourceInfo, LimitUsageReply), ApiFailure> {
    let limit = resource::get(visit, ReadAt::Cluster, "limit", visit.fields.get("name")).await?;
    let usage = LimitSubject::of(&limit, visit.fields.get("subject")).usage(visit, ReadAt::Cluster).await?;
    Ok((limit, usage))
}

/// Describes the change that one of the forms asks for.
pub(super) async fn propose(visit: &Visit) -> Result<Proposed, ApiFailure> {
    let (name, subject) = (visit.fields.get("name"), visit.fields.get("subject"));
    let (limit, now) = current(visit).await?;
    if matches!(checked(visit, &limit)?, AdjustingCall::Grant(_)) && !now.unspendable.is_empty() {
        let hint = format!("{}, so no request could spend it", now.unspendable);
        return Err(ApiFailure::new(StatusCode::BAD_REQUEST, "Nothing can be granted", &hint));
    }
    let who = &now.subject;
    let before = match now.override_rule.as_str() {
        "" => format!(" amount: {}\n", now.rule),
        rule => format!("-override: {rule}\n"),
    };
    let order = Some(visit.fields.get("id")).filter(|id| !id.is_empty()).map(|id| format!(" order id: {id}\n"));
    let (title, lines, consequence) = match visit.fields.get("do") {
        "grant" => {
            let (amount, left) = (required_amount(visit)?, now.left());
            (
                format!("Grant {who} {amount} more of {name}"),
                format!(" amount: {}\n left: {left}\n+granted: {amount}\n", now.rule),
                "The grant lasts for the current window, and cannot be undone. An order id counts once for 100 days.",
            )
        }
        "credit" => {
            let (amount, credit) = (required_amount(visit)?, now.credit_left.unwrap_or(0));
            (
                format!("Grant {who} {amount} credit of {name}"),
                format!(" amount: {}\n-credit: {credit}\n+credit: {}\n", now.rule, credit.saturating_add(amount)),
                "Credit lasts until it is spent. An order id counts once for 100 days.",
            )
        }
        "override" => {
            let burst = number(visit, "burst")?.map(|burst| format!(", burst {burst}")).unwrap_or_default();
            let lasts = number(visit, "lasts")?.map(|ms| format!(" for {}", span(ms))).unwrap_or_default();
            let (amount, consequence) = match amount(visit)? {
                text if text != limits::UNLIMITED && is_in_flight(&limit) => (
                    format!("{}{}", required_amount(visit)?, limits::IN_FLIGHT),
                    "Every node enforces this amount instead of the plan's. Requests in flight keep their places.",
                ),
                text => (
                    text.to_owned(),
                    "Every node enforces this amount instead of the plan's. What the subject has used still counts.",
                ),
            };
            (format!("Override {name} for {who}"), format!("{before}+override: {amount}{burst}{lasts}\n"), consequence)
        }
        _ => (
            format!("Remove the override of {name} for {who}"),
            before,
            "Every node enforces the amount of the subject's plan again, or else the limit's own.",
        ),
    };
    Ok(Proposed {
        title,
        diff: format!(" limit: {name}\n subject: {who}\n{}{lines}", order.unwrap_or_default()),
        consequence,
        remaining: Html::default(),
        revision: None,
        path: "/limits",
        query: vec![("name", name.to_owned()), ("subject", subject.to_owned())],
    })
}

/// Makes the confirmed change.
pub(super) async fn make(visit: &Visit, options: Option<WriteOptions>) -> Result<WriteResult, ApiFailure> {
    // Reading the subject as the operator checks that it may know of an earlier grant.
    let (limit, _) = current(visit).await?;
    let mut client = visit.admin.limits(ReadAt::Cluster);
    match checked(visit, &limit)? {
        AdjustingCall::Grant(request) => write(client.grant(GrantLimitRequest { write: options, ..request })).await,
        AdjustingCall::Override(request) => {
            write(client.r#override(OverrideLimitRequest { write: options, ..request })).await
        }
    }
}

/// The call that a form asks for.
enum AdjustingCall {
    Grant(GrantLimitRequest),
    Override(OverrideLimitRequest),
}

/// Fails if the call would be rejected for its amount, or would add nothing.
fn checked(visit: &Visit, limit: &ResourceInfo) -> Result<AdjustingCall, ApiFailure> {
    let (fields, host) = (&visit.fields, &visit.console.host);
    let LimitSubject { limit: name, parts: subject, overflow, .. } = LimitSubject::of(limit, fields.get("subject"));
    if let what @ ("grant" | "credit") = fields.get("do") {
        let (amount, id) = (required_amount(visit)?, fields.get("id").to_owned());
        let request = GrantLimitRequest { write: None, name, subject, overflow, amount, id, credit: what == "credit" };
        let Some(earlier) = host.earlier_grant(&request) else { return Ok(AdjustingCall::Grant(request)) };
        let hint = format!("The order {} added {earlier} earlier. It counts once, so nothing is added", request.id);
        return Err(ApiFailure::new(StatusCode::CONFLICT, "Already granted", &hint).at("id"));
    }
    let mut request = OverrideLimitRequest { name, subject, overflow, ..OverrideLimitRequest::default() };
    if fields.get("do") == "override" {
        match amount(visit)? {
            limits::UNLIMITED if is_in_flight(limit) => request.unlimited = true,
            _ if is_in_flight(limit) => request.in_flight = number(visit, "amount")?,
            rate if resource::field(limit, "quota").is_empty() => rate.clone_into(&mut request.rate),
            quota => quota.clone_into(&mut request.quota),
        }
        request.burst = number(visit, "burst")?.unwrap_or_default();
        request.lasts_ms = number(visit, "lasts")?.unwrap_or_default();
    } else {
        request.remove = true;
    }
    host.check_override(&request)
        .map_err(ApiFailure::from)
        .map_err(|it| if it.is_about("burst") { it } else { it.at("amount") })?;
    Ok(AdjustingCall::Override(request))
}

fn amount(visit: &Visit) -> Result<&str, ApiFailure> {
    Some(visit.fields.get("amount"))
        .filter(|amount| !amount.is_empty())
        .ok_or_else(|| invalid("amount", "The amount is missing"))
}

fn required_amount(visit: &Visit) -> Result<u64, ApiFailure> {
    number(visit, "amount")?.ok_or_else(|| invalid("amount", "The amount is missing"))
}

/// Reads an optional number. Other text is an error, so that a typing mistake does not become a default.
fn number(visit: &Visit, field: &'static str) -> Result<Option<u64>, ApiFailure> {
    match visit.fields.number(field) {
        Some(number @ 1..) => Ok(Some(number)),
        _ if visit.fields.get(field).is_empty() => Ok(None),
        _ => Err(invalid(field, "This must be a whole number from 1")),
    }
}

fn invalid(field: &'static str, title: &str) -> ApiFailure {
    ApiFailure::invalid(field, title, "Nothing was changed.")
}
