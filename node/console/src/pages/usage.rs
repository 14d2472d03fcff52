//! What the subjects of a quota have used: the records as they are billed, with the periods that are still open, and the
//! consumers that used the most. Both read many subjects, so they are not refreshed.

use super::{PageContent, Visit, form::PageForm, limits::LimitSubject, list, resource, routes};
use crate::{
    api::{ApiFailure, ReadAt, read, sentence},
    graph::{bar, percent},
    html::{Html, html},
    parts::{button, choice, code, count, empty, input, link, moment, notice, still, table_with_caption, tabs, url},
    respond::{self, PageResponse},
};
use http::StatusCode;
use jiff::Timestamp;
use proto::admin::{CallerUse, LimitReportReply, LimitReportRequest, UsageRecordInfo};
use units::text::csv_field;

const REPORT: &str = "/usage";
pub(super) const TOP: &str = "/usage/top";
pub(super) const FILE: &str = "/usage.csv";
/// The columns of the table. An open period has no `record`.
const FILE_HEADER: &str =
    "subject,consumer,plan,from,until,used,unit,amount,credit_used,overage,unconfirmed,record,corrects,reason\n";
const WINDOWS: [(&str, &str); 3] = [("current", "current"), ("previous", "previous"), ("all", "all that are kept")];
/// Subjects that one page of the report reads.
const PAGE_SUBJECTS: u32 = 100;
/// The service's largest page.
const SCAN_SUBJECTS: u32 = 5_000;
/// Pages of that size that one load reads at most.
const SCANS_MAX: u32 = 20;
/// Rows of the top consumers.
const TOP_ROWS: u32 = 25;

/// The quota and the window that a page shows.
struct UsageQuery {
    quotas: Vec<String>,
    quota: String,
    /// As the service takes it: a word, or a date within the window.
    window: String,
    /// The consumer or subject that is searched for; empty for all.
    customer: String,
    /// The customer's only subject, if it is known. Otherwise all subjects are searched.
    subject: Vec<String>,
}

/// `/usage`
pub(super) async fn report(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let Some(query) = UsageQuery::read(visit).await? else { return Ok(no_quotas()) };
    let token = visit.fields.get("page");
    let size = if query.customer.is_empty() { PAGE_SUBJECTS } else { SCAN_SUBJECTS };
    let mut reply = query.page(visit, token, size).await?;
    // A page may have no rows and still not be the last.
    for _ in 0..SCANS_MAX {
        if !reply.rows.is_empty() || reply.next_page_token.is_empty() {
            break;
        }
        reply = query.page(visit, &reply.next_page_token, size).await?;
    }
    let rows = periods(&reply).map(period_row).collect();
    let caption = "The records as they are billed. An open period has none yet, and its confirmed use still grows.";
    let is_whole = token.is_empty() && reply.next_page_token.is_empty();
    let none = if is_whole && reply.rows.is_empty() {
        query.no_use(visit).await
    } else {
        empty("No use on this page", &"Other pages may have some.")
    };
    let content = html!(
        "{}{}<p class=\"actions\">{}</p>",
        warnings(&reply.warnings),
        list::continued(visit, &list::table(caption, rows, &none), &reply.next_page_token),
        button(FILE, &query.fields(), "Download as CSV")
    );
    Ok(query.frame(visit, "Usage report", &content))
}

/// The rows of the table and of the file: each record, and the use that no record has yet.
fn periods(reply: &LimitReportReply) -> impl Iterator<Item = &UsageRecordInfo> {
    reply.rows.iter().flat_map(|usage| usage.records.iter().chain(&usage.open))
}

fn period_row(record: &UsageRecordInfo) -> Vec<(&'static str, Html)> {
    let signed = |number: i64| html!("{}{}", (number < 0).then_some("-"), number.unsigned_abs());
    let kind = match (record.id.as_str(), &record.corrects) {
        ("", _) => html!("Open"),
        (id, None) => code(id),
        (id, Some(_)) => html!("{} <small>Correction. {}</small>", code(id), record.reason),
    };
    let subject = match record.consumer.as_str() {
        "" => html!("{}", if record.subject.is_empty() { "(no value)" } else { &record.subject }),
        same if same == record.subject => link("/consumers", &[("name", same)], same),
        other => html!("{}<small>{}</small>", link("/consumers", &[("name", other)], other), record.subject),
    };
    vec![
        ("Subject", subject),
        ("Plan", html!("{}", if record.plan.is_empty() { "–" } else { &record.plan })),
        ("Period", html!("{}<br>{}", moment(record.from_ms), moment(record.until_ms))),
        ("Used", html!("{} {}", signed(record.used), record.unit)),
        ("Amount", record.amount.map_or_else(|| html!("–"), |amount| html!("{}", amount))),
        ("From credit", signed(record.credit_used)),
        ("Overage", signed(record.overage)),
        ("Unconfirmed", signed(record.unconfirmed)),
        ("Record", kind),
    ]
}

/// `/usage.csv`. A report with too many subjects fails, because a part of it could be taken for the whole.
pub(super) async fn file(visit: &Visit) -> Result<PageResponse, ApiFailure> {
    let query = UsageQuery::read(visit).await?.ok_or_else(|| ApiFailure::not_found("quota"))?;
    let (mut text, mut token) = (FILE_HEADER.to_owned(), String::new());
    for _ in 0..SCANS_MAX {
        let reply = query.page(visit, &token, SCAN_SUBJECTS).await?;
        text.extend(periods(&reply).map(file_row));
        token = reply.next_page_token;
        if token.is_empty() {
            return Ok(respond::csv(&format!("{}-{}", query.quota, query.window), text));
        }
    }
    let hint = format!("Run quoratectl usage records --limit {} --csv", query.quota);
    Err(ApiFailure::new(StatusCode::BAD_REQUEST, "The report is too large for the console", &hint))
}

fn file_row(record: &UsageRecordInfo) -> String {
    let UsageRecordInfo { used, credit_used, overage, unconfirmed, id, .. } = record;
    let [subject, consumer, plan, unit, reason] =
        [&record.subject, &record.consumer, &record.plan, &record.unit, &record.reason].map(|it| csv_field(it));
    let [from, until] = [record.from_ms, record.until_ms]
        .map(|ms| i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX));
    let amount = record.amount.map(|amount| amount.to_string()).unwrap_or_default();
    let corrects = record.corrects.as_deref().unwrap_or_default();
    format!(
        "{subject},{consumer},{plan},{from},{until},{used},{unit},{amount},{credit_used},{overage},{unconfirmed},{id},\
         {corrects},{reason}\n"
    )
}

/// `/usage/top`
pub(super) async fn top(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let Some(query) = UsageQuery::read(visit).await? else { return Ok(no_quotas()) };
    let reply = query.ask(visit, LimitReportRequest { top: TOP_ROWS, ..query.request() }).await?;
    let top = reply.top.unwrap_or_default();
    let none = if top.callers.is_empty() { query.no_use(visit).await } else { Html::default() };
    let row = |CallerUse { name, is_consumer, plan, used }: &CallerUse| {
        vec![
            if *is_consumer { link("/consumers", &[("name", name)], name) } else { html!("{}", name) },
            html!("{}", if plan.is_empty() { "–" } else { plan }),
            html!("{}", *used),
            html!("{}{}", percent(*used as f32 / top.used as f32), bar(&[("held", *used)], top.used)),
        ]
    };
    let rows: Vec<Vec<Html>> = top.callers.iter().map(row).collect();
    let caption = format!("{} of {}, by their confirmed use", rows.len(), count(top.callers_count, "caller"));
    let table = table_with_caption(&caption, &["Consumer", "Plan", "Used", "Share of all use"], &rows, &none);
    Ok(query.frame(visit, "Top consumers", &html!("{}{}", warnings(&reply.warnings), table)))
}

impl UsageQuery {
    /// `None` if there is no quota to show.
    async fn read(visit: &Visit) -> Result<Option<Self>, ApiFailure> {
        let mut limits = routes::all(visit, "limit").await?;
        limits.retain(|it| !resource::field(it, "quota").is_empty() && resource::field(it, "scope") != "node");
        // The quota with plans is the one that is billed.
        limits.sort_by_key(|limit| resource::field(limit, "plans").is_empty());
        let mut quotas: Vec<String> = limits.iter().map(|limit| limit.name.clone()).collect();
        let asked = visit.fields.get("quota").to_owned();
        // A deleted quota still has a report.
        if !asked.is_empty() && !quotas.contains(&asked) {
            quotas.push(asked.clone());
        }
        let Some(quota) = Some(asked).filter(|asked| !asked.is_empty()).or_else(|| quotas.first().cloned()) else {
            return Ok(None);
        };
        let window = ["date", "window"].into_iter().map(|field| visit.fields.get(field)).find(|it| !it.is_empty());
        let customer = visit.fields.get("customer").to_owned();
        let limit = limits.iter().find(|limit| limit.name == quota && !customer.is_empty());
        let subject = match limit {
            Some(limit) if matches!(limit.items("per"), [only] if only != "key") => {
                LimitSubject::searched(visit, limit, &customer).await.parts
            }
            _ => Vec::new(),
        };
        Ok(Some(Self { quotas, quota, window: window.unwrap_or("current").to_owned(), customer, subject }))
    }

    fn fields(&self) -> [(&str, &str); 3] {
        [("quota", &self.quota), ("window", &self.window), ("customer", &self.customer)]
    }

    fn request(&self) -> LimitReportRequest {
        LimitReportRequest {
            name: self.quota.clone(),
            window: self.window.clone(),
            subject: self.subject.clone(),
            customer: if self.subject.is_empty() { self.customer.clone() } else { String::new() },
            ..LimitReportRequest::default()
        }
    }

    /// One page of the records, for the table and the file.
    async fn page(&self, visit: &Visit, token: &str, page_size: u32) -> Result<LimitReportReply, ApiFailure> {
        let page_token = token.to_owned();
        self.ask(visit, LimitReportRequest { page_token, page_size, with_records: true, ..self.request() }).await
    }

    async fn ask(&self, visit: &Visit, request: LimitReportRequest) -> Result<LimitReportReply, ApiFailure> {
        read(visit.admin.limits(ReadAt::Here).report(request)).await.map_err(|failure| self.failed(visit, failure))
    }

    /// Says why the report is empty. A mistyped name must not pass for a customer without use.
    async fn no_use(&self, visit: &Visit) -> Html {
        if !self.customer.is_empty()
            && let Err(failure) = resource::get(visit, ReadAt::Here, "consumer", &self.customer).await
        {
            let text = html!("No other subject of this name has use in this window. {}", sentence(&failure.hint));
            return match failure.status.is_client_error() {
                true => empty("There is no such consumer", &text),
                false => failure.to_html(),
            };
        }
        empty("No use in this window", &"A subject appears once a node has reported its use.")
    }

    /// Shows a failure in the form. A wrong window can only be a day that was typed.
    fn failed(&self, visit: &Visit, failure: ApiFailure) -> ApiFailure {
        let failure = if failure.is_about("window") { failure.at("date") } else { failure };
        failure.on_page(|failure| self.form(visit, Some(failure)))
    }

    /// A day that is shown moves to the list of windows, so that it does not overrule the next choice there.
    fn form(&self, visit: &Visit, failure: Option<&ApiFailure>) -> Html {
        let quotas: Vec<(&str, &str)> = self.quotas.iter().map(|name| (name.as_str(), name.as_str())).collect();
        let mut windows: Vec<(&str, &str)> = WINDOWS.into();
        windows.extend((self.is_date() && failure.is_none()).then_some((self.window.as_str(), self.window.as_str())));
        let day = if self.is_date() && failure.is_some() { self.window.as_str() } else { "" };
        PageForm::new(visit)
            .field("quota", choice("Quota", "quota", &self.quota, &quotas))
            .text("Customer", "customer", "all")
            .field("window", choice("Window", "window", &self.window, &windows))
            .field("date", input("Or a day in it", "date", day, "such as 2026-01-31"))
            .row("get", if visit.path == TOP { TOP } else { REPORT }, "Show", failure)
    }

    fn is_date(&self) -> bool {
        WINDOWS.iter().all(|(word, _)| *word != self.window)
    }

    /// The page: the links to both pages, their form, and its content.
    fn frame(&self, visit: &Visit, title: &str, content: &Html) -> PageContent {
        let pages = [(REPORT, "Usage report"), (TOP, "Top consumers")]
            .map(|(to, text)| (url(to, &self.fields()), text, to == visit.path));
        let form = self.form(visit, None);
        let heading = match self.window.as_str() {
            "all" => format!("{} in all windows", self.quota),
            day if self.is_date() => format!("{} in the window of {day}", self.quota),
            word => format!("{} in the {word} window", self.quota),
        };
        PageContent::titled(title, html!("{}{}{}", tabs(&pages), form, still("usage", &heading, content)))
            .not_refreshed()
    }
}

fn warnings(warnings: &[String]) -> Html {
    warnings.iter().map(|text| notice("warn", "This may be incomplete", &sentence(text))).collect()
}

fn no_quotas() -> PageContent {
    let none = empty("No quotas", &"Use is counted by limits that have a quota, such as 10000/month.");
    still("usage", "Use of quotas", &none).into()
}
