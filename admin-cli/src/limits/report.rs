//! `quoratectl limits report`. JSON and CSV are printed page by page, so a million subjects need no more memory than a
//! thousand. A report that fails part of the way leaves its JSON array open, and exits with an error.

use crate::command_line::{LimitReport, LimitUsage};
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput, Format, one_line};
use crate::session::Session;
use proto::admin::limits_client::LimitsClient;
use proto::admin::{LimitReportRequest, SubjectUsage};
use serde::Serialize;
use units::subject::WrittenSubject;

const CSV_HEADER: &str = "subject,plan,window_start,window_end,used,unconfirmed,final,held,granted,forgiven,\
                          consumer,unit,amount,estimated,overage,credit_used\n";

#[derive(Serialize)]
struct PrintedUsage {
    subject: String,
    plan: Option<String>,
    window_start: String,
    window_end: String,
    used: u64,
    unconfirmed: u64,
    r#final: bool,
    held: u64,
    granted: u64,
    forgiven: u64,
    consumer: Option<String>,
    unit: Option<String>,
    amount: Option<u64>,
    estimated: u64,
    overage: u64,
    credit_used: u64,
}

/// Reads and prints all pages.
pub async fn run(session: &Session, asked: LimitReport) -> Result<CommandOutput, Failure> {
    let is_json = !asked.csv && session.printer.format() == Format::Json;
    let only = LimitUsage { name: asked.name.clone(), subject: asked.subject, overflow: false };
    let subject = if only.subject.is_empty() { Vec::new() } else { super::bucket(session, only).await?.subject };
    let mut request =
        LimitReportRequest { name: asked.name, window: asked.window, subject, ..LimitReportRequest::default() };
    let (mut kept, mut warnings, mut separator) = (Vec::new(), Vec::new(), "[\n");
    loop {
        let page =
            session.client.read(async |channel| LimitsClient::new(channel).report(request.clone()).await).await?;
        let mut text = String::from(if asked.csv && request.page_token.is_empty() { CSV_HEADER } else { "" });
        for row in page.rows.into_iter().map(PrintedUsage::from) {
            if asked.csv {
                text.push_str(&row.csv());
            } else if is_json {
                text.push_str(std::mem::replace(&mut separator, ",\n"));
                text.push_str(&serde_json::to_string(&row).map_err(|_| Failure::malformed("a row of the report"))?);
            } else {
                // People paste a subject into `--subject`. Programs expect the stored form.
                let written = WrittenSubject::listed(&page.per, &row.subject);
                kept.push(PrintedUsage { subject: written.map_or(row.subject, |it| it.to_string()), ..row });
            }
        }
        session.printer.raw(&text)?;
        warnings.extend(page.warnings.into_iter().map(|warning| format!("warning: {warning}")));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
        // Each page has the whole timeout.
        session.client.restart();
    }
    if is_json {
        session.printer.raw(if separator == ",\n" { "\n]\n" } else { "[]\n" })?;
    }
    if is_json || asked.csv {
        return Ok(CommandOutput::printed(warnings));
    }
    let mut columns = vec!["SUBJECT", "PLAN", "FROM", "UNTIL", "USED", "UNCONFIRMED", "GRANTED", "FINAL"];
    columns.extend(["CONSUMER", "UNIT", "AMOUNT", "ESTIMATED", "OVERAGE", "CREDIT"]);
    let mut rows: Vec<Vec<String>> = kept.iter().map(PrintedUsage::cells).collect();
    if session.printer.is_for_terminal() {
        narrow(&mut columns, &mut rows);
    }
    let table = Block::Table(columns, rows, "no subject had use in this window");
    Ok(CommandOutput::new(kept, vec![table]).with_notices(warnings))
}

/// Keeps a row on one line of a terminal. Midnight becomes its date, and a column after `USED` is left out if it has no
/// value or repeats the subject.
fn narrow(columns: &mut Vec<&'static str>, rows: &mut [Vec<String>]) {
    for (at, column) in columns.clone().into_iter().enumerate().rev() {
        let is_idle = |row: &Vec<String>| {
            row.get(at).is_none_or(|cell| ["0", "-", "no"].contains(&cell.as_str()) || Some(cell) == row.first())
        };
        if ["FROM", "UNTIL"].contains(&column) {
            rows.iter_mut().filter_map(|row| row.get_mut(at)).for_each(|cell| *cell = cell.replace("T00:00:00Z", ""));
        } else if !["SUBJECT", "PLAN", "USED"].contains(&column) && rows.iter().all(is_idle) {
            columns.remove(at);
            rows.iter_mut().for_each(|row| drop(row.remove(at)));
        }
    }
}

impl From<SubjectUsage> for PrintedUsage {
    fn from(usage: SubjectUsage) -> Self {
        Self {
            subject: usage.subject,
            plan: non_empty(usage.plan),
            window_start: moment::text_or(usage.window_start_ms, ""),
            window_end: moment::text_or(usage.window_end_ms, ""),
            used: usage.used,
            unconfirmed: usage.unconfirmed,
            r#final: usage.r#final,
            held: usage.held,
            granted: usage.granted,
            forgiven: usage.forgiven,
            consumer: non_empty(usage.consumer),
            unit: non_empty(usage.unit),
            amount: usage.amount,
            estimated: usage.estimated,
            overage: usage.overage,
            credit_used: usage.credit_used,
        }
    }
}

impl PrintedUsage {
    fn cells(&self) -> Vec<String> {
        let plan = self.plan.clone().unwrap_or_else(|| "-".to_owned());
        let texts = [self.subject.clone(), plan, self.window_start.clone(), self.window_end.clone()];
        let numbers = [self.used, self.unconfirmed, self.granted].map(|number| number.to_string());
        let is_final = if self.r#final { "yes" } else { "no" }.to_owned();
        let extras = self.extras().map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        texts.into_iter().chain(numbers).chain([is_final]).chain(extras).collect()
    }

    /// The fields from `consumer` on.
    fn extras(&self) -> [Option<String>; 6] {
        let [amount, estimated, overage, credit_used] =
            [self.amount, Some(self.estimated), Some(self.overage), Some(self.credit_used)]
                .map(|number| number.map(|number| number.to_string()));
        [self.consumer.clone(), self.unit.clone(), amount, estimated, overage, credit_used]
    }

    fn csv(&self) -> String {
        let Self { window_start, window_end, used, unconfirmed, r#final: is_final, held, granted, forgiven, .. } = self;
        let (subject, plan) = (csv_text(&self.subject), csv_text(self.plan.as_deref().unwrap_or_default()));
        let extras = self.extras().map(|field| csv_text(&field.unwrap_or_default())).join(",");
        format!(
            "{subject},{plan},{window_start},{window_end},{used},{unconfirmed},{is_final},{held},{granted},{forgiven},\
             {extras}\n"
        )
    }
}

/// `None` for the empty text, which stands for no value in the admin API.
pub fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// A CSV field on one line.
pub fn csv_text(text: &str) -> String {
    units::text::csv_field(&one_line(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_fields_stay_text() {
        for (text, field) in [
            ("acme", "acme"),
            ("acme,orders", "\"acme,orders\""),
            ("=1+1", "'=1+1"),
            ("@x,\"y\"", "\"'@x,\"\"y\"\"\""),
            ("corp/a;=1", "\"corp/a;=1\""),
        ] {
            assert_eq!(csv_text(text), field);
        }
        assert!(!csv_text("a\r\n=1").contains(['\r', '\n']));
    }
}
