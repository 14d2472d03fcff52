//! The callers that used the most of a quota. A consumer's use is the sum of all its subjects, which can lie on any page
//! of the report.

use super::PAGE_SUBJECTS_MAX;
use pki::problem::Problem;
use proto::admin::{CallerUse, LimitReportReply, LimitReportRequest, TopCallers};
use std::{cmp::Reverse, collections::BTreeMap};

/// Pages of the largest size that one call reads at most: about 400 ms.
const PAGES_MAX: u32 = 20;

/// Sums the report that `request` asks for. `page` reads one of its pages.
pub(super) fn report(
    request: LimitReportRequest,
    page: impl Fn(&LimitReportRequest) -> Result<LimitReportReply, Problem>,
) -> Result<LimitReportReply, Problem> {
    if request.top > PAGE_SUBJECTS_MAX {
        return Err(Problem::invalid(format!("top: must be at most {PAGE_SUBJECTS_MAX}")));
    }
    let mut request =
        LimitReportRequest { page_token: String::new(), page_size: PAGE_SUBJECTS_MAX, with_records: false, ..request };
    let mut reply = LimitReportReply::default();
    let mut callers: BTreeMap<(String, bool), CallerUse> = BTreeMap::new();
    for _ in 0..PAGES_MAX {
        let read = page(&request)?;
        for row in read.rows.into_iter().filter(|row| row.used > 0) {
            let is_consumer = !row.consumer.is_empty();
            let name = if is_consumer { row.consumer } else { row.subject };
            let key = (name.clone(), is_consumer);
            let used = callers.get(&key).map_or(row.used, |caller| caller.used.saturating_add(row.used));
            callers.insert(key, CallerUse { name, is_consumer, plan: row.plan, used });
        }
        reply.per = read.per;
        reply.warnings.extend(read.warnings);
        request.page_token = read.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    if !request.page_token.is_empty() {
        reply.warnings.push(format!("only the first {} subjects were read", PAGES_MAX * PAGE_SUBJECTS_MAX));
    }
    let mut callers = Vec::from_iter(callers.into_values());
    let used = callers.iter().map(|caller| caller.used).fold(0, u64::saturating_add);
    let callers_count = callers.len() as u64;
    callers.sort_by_key(|caller| Reverse(caller.used));
    callers.truncate(request.top as usize);
    reply.top = Some(TopCallers { callers, callers_count, used });
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::SubjectUsage;

    fn row(subject: &str, consumer: &str, used: u64) -> SubjectUsage {
        SubjectUsage { subject: subject.to_owned(), consumer: consumer.to_owned(), used, ..SubjectUsage::default() }
    }

    #[test]
    fn a_consumer_is_summed_over_all_pages_and_the_first_warning_is_kept() {
        let page = |request: &LimitReportRequest| {
            Ok(match request.page_token.as_str() {
                "" => LimitReportReply {
                    rows: vec![row("k1", "acme", 3), row("k2", "globex", 5), row("k3", "idle", 0)],
                    next_page_token: "k3".to_owned(),
                    warnings: vec!["dropped".to_owned()],
                    ..LimitReportReply::default()
                },
                _ => LimitReportReply {
                    rows: vec![row("k4", "acme", 4), row("acme", "", 1)],
                    ..LimitReportReply::default()
                },
            })
        };
        let reply = report(LimitReportRequest { top: 2, ..LimitReportRequest::default() }, page).unwrap();
        let top = reply.top.unwrap();
        let callers = Vec::from_iter(top.callers.iter().map(|caller| (caller.name.as_str(), caller.used)));
        assert_eq!(callers, [("acme", 7), ("globex", 5)]);
        assert_eq!((top.callers_count, top.used), (3, 13));
        assert_eq!(reply.warnings, ["dropped"]);
    }

    #[test]
    fn a_sum_that_lacks_subjects_says_so() {
        let endless = |_: &LimitReportRequest| {
            Ok(LimitReportReply { next_page_token: "k".to_owned(), ..LimitReportReply::default() })
        };
        let reply = report(LimitReportRequest { top: 1, ..LimitReportRequest::default() }, endless).unwrap();
        assert_eq!(reply.warnings, ["only the first 100000 subjects were read"]);
    }
}
