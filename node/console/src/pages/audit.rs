//! The audit log page, filtered by time, operator and object.

mod wording;

pub(super) use wording::by;

use super::{PageContent, Visit, form::PageForm, history, list};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, choice, empty, link, moment, section, table},
};
use futures::{Stream, StreamExt, TryStreamExt};
use http::StatusCode;
use proto::admin::{AuditEntry, NodeStatus, ReadAuditRequest};
use std::{collections::VecDeque, time::Duration};
use tonic::Status;
use wording::CONTINUED;

/// Maximum entries that are read for a page without a search.
const ENTRIES_MAX: u64 = 200;
/// Maximum updates of consumers whose changes a list reads from the history: the newest.
const DESCRIBED_MAX: usize = 10;
/// Maximum time spent searching the log.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const HOUR_MS: u64 = 60 * 60 * 1_000;
/// The time ranges on offer: name, label and hours.
const SINCE: [(&str, &str, u64); 5] = [
    ("hour", "the last hour", 1),
    ("day", "the last 24 hours", 24),
    ("yesterday", "yesterday and today", 48),
    ("month", "the last 30 days", 30 * 24),
    ("all", "all retained entries", u64::MAX),
];

/// A filter on audit entries.
#[derive(Clone, Debug, Default)]
pub(super) struct AuditFilter {
    pub since_ms: u64,
    pub actor: String,
    /// The consumer that the entry must name; empty for any.
    pub consumer: String,
    /// The resource that the entry must name exactly, as `KIND/NAME`; empty for any.
    pub object: String,
    /// Lower-case words that must all occur in the entry.
    pub about: String,
    /// Whether to show only the first entry of a change that has several.
    pub is_brief: bool,
    /// The number that the entry must be below; 0 for any.
    pub before: u64,
}

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let chosen = SINCE.iter().find(|(name, ..)| *name == visit.fields.get("since")).unwrap_or(&SINCE[2]);
    let (name, text, hours) = *chosen;
    let wanted = AuditFilter {
        since_ms: visit.here.now_ms.saturating_sub(hours.saturating_mul(HOUR_MS)),
        actor: visit.fields.get("actor").to_owned(),
        consumer: String::new(),
        object: visit.fields.get("object").to_owned(),
        about: visit.fields.get("about").to_lowercase(),
        is_brief: visit.fields.get("about").is_empty() && visit.fields.get("object").is_empty(),
        before: visit.fields.number("page").unwrap_or(0),
    };
    let found = page(visit, &wanted, list::PAGE_ROWS).await.map(|(found, has_more)| {
        let next = found.last().filter(|_| has_more).map(|entry| entry.number.to_string()).unwrap_or_default();
        let none = empty("No change found", &format!("No entry of {text} matches."));
        let content = if found.is_empty() { none } else { entries(&found, visit.here.now_ms) };
        section("entries", "Changes, newest first", &list::continued(visit, &content, &next))
    });
    let form = PageForm::new(visit)
        .text("What", "about", "route, key, a name")
        .field("since", choice("When", "since", name, &SINCE.map(|(name, text, _)| (name, text))))
        .text("Who", "actor", "an operator's name")
        .text("Resource", "object", "such as consumer/acme");
    Ok(form.search(found)?.into())
}

/// The newest matching entries, newest first.
pub(super) async fn newest(visit: &Visit, wanted: &AuditFilter, most: usize) -> Result<Vec<AuditEntry>, ApiFailure> {
    Ok(page(visit, wanted, most).await?.0)
}

/// Like [`newest`], and whether older entries may match.
async fn page(visit: &Visit, wanted: &AuditFilter, most: usize) -> Result<(Vec<AuditEntry>, bool), ApiFailure> {
    let mut client = visit.admin.audit(ReadAt::Here);
    // Without a search, older entries cannot be among the results. A change can have several entries, of which a brief
    // list shows one.
    let is_search = [&wanted.actor, &wanted.about, &wanted.consumer, &wanted.object].iter().any(|it| !it.is_empty());
    let (last, after) = match wanted.before {
        0 if !is_search => (ENTRIES_MAX, 0),
        // The numbers of a team's entries have gaps.
        before if !is_search && visit.team().is_none() => (0, before.saturating_sub(ENTRIES_MAX + 1)),
        _ => (0, 0),
    };
    let status = visit.console.recent.status(&visit.admin).await;
    let nodes = status.map(|status| status.answer.nodes.clone()).unwrap_or_default();
    let (stored, shown) = actor_filters(&wanted.actor, &nodes);
    let request = ReadAuditRequest {
        since_ms: wanted.since_ms,
        actor: stored,
        consumer: wanted.consumer.clone(),
        last,
        after,
        ..ReadAuditRequest::default()
    };
    let stream = read(client.read(request)).await?.map_ok(move |entry| wording::with_node_names(entry, &nodes));
    let stream = stream.try_filter(move |entry| std::future::ready(shown.is_empty() || entry.actor == shown));
    let before = if wanted.before == 0 { u64::MAX } else { wanted.before };
    let stream = stream.try_take_while(move |entry| std::future::ready(Ok(entry.number < before)));
    let mut seen = 0_u64;
    let mut found = newest_of(stream.inspect(|_| seen += 1), wanted, most + 1, SEARCH_TIMEOUT).await?;
    let has_more = found.len() > most || (last + after > 0 && seen >= ENTRIES_MAX);
    found.truncate(most);
    // The entry of an update names only the consumer.
    for entry in found.iter_mut().filter(|entry| entry.action == "consumer.update").take(DESCRIBED_MAX) {
        let lines = history::changed_lines(visit, entry.to_revision).await;
        entry.subject.extend(lines.map(|lines| format!(" {lines}")));
    }
    Ok((found, has_more))
}

/// The actor that an entry must have in the log, and on the page; empty for any. The log knows a member only by its id.
fn actor_filters(actor: &str, nodes: &[NodeStatus]) -> (String, String) {
    if nodes.iter().any(|node| node.name == actor) {
        (String::new(), actor.to_owned())
    } else {
        (actor.to_owned(), String::new())
    }
}

/// Searches a stream of entries, which arrive oldest first.
async fn newest_of(
    mut stream: impl Stream<Item = Result<AuditEntry, Status>> + Unpin,
    wanted: &AuditFilter,
    most: usize,
    timeout: Duration,
) -> Result<Vec<AuditEntry>, ApiFailure> {
    let mut found: VecDeque<AuditEntry> = VecDeque::new();
    let search = async {
        while let Some(entry) = stream.next().await.transpose()? {
            if wanted.is_brief
                && let Some(first) = found.front_mut().filter(|first| is_same_change(first, &entry))
            {
                if !first.subject.ends_with(CONTINUED) {
                    first.subject.push_str(CONTINUED);
                }
                continue;
            }
            let text = wording::searched(&entry);
            let is_named = wanted.object.is_empty() || wording::names(&entry, &wanted.object);
            if is_named && wanted.about.split_whitespace().all(|word| text.contains(word)) {
                found.push_front(entry);
                found.truncate(most);
            }
        }
        Ok::<_, ApiFailure>(())
    };
    // A partial result would lack the newest entries, so a timeout is a failure.
    tokio::time::timeout(timeout, search).await.map_err(|_| {
        let hint = "Choose a shorter time or one operator, or use quoratectl audit.";
        ApiFailure::new(StatusCode::GATEWAY_TIMEOUT, "The search of the audit log took too long", hint)
    })??;
    Ok(found.into())
}

fn is_same_change(one: &AuditEntry, other: &AuditEntry) -> bool {
    (one.to_revision, one.at_ms, &one.actor, &one.action)
        == (other.to_revision, other.at_ms, &other.actor, &other.action)
}

pub(super) fn entries(entries: &[AuditEntry], now_ms: u64) -> Html {
    changes(&entries.iter().map(|entry| row(entry, now_ms)).collect::<Vec<_>>(), &Html::default())
}

/// A table of rows from the audit log, from the history, or from both.
pub(super) fn changes(rows: &[Vec<Html>], none: &Html) -> Html {
    html!("<div class=\"changes\">{}</div>", table("Changes", &["Change", "Time", "Revision"], rows, none))
}

pub(super) fn row(entry: &AuditEntry, now_ms: u64) -> Vec<Html> {
    let revision = match entry.action.as_str() {
        "resources.apply" | "consumer.create" | "consumer.update" | "consumer.delete" => {
            link(&history::path(entry.to_revision), &[], &entry.to_revision.to_string())
        }
        _ => html!("{}", entry.to_revision),
    };
    vec![wording::told(entry), when(entry.at_ms, now_ms), revision]
}

/// The cell for the time of a change.
pub(super) fn when(at_ms: u64, now_ms: u64) -> Html {
    html!("{}<small>{}</small>", ago(at_ms.min(now_ms), now_ms), moment(at_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    #[test]
    fn a_member_is_searched_by_the_name_on_the_page() {
        let nodes = [NodeStatus { id: 7, name: "west".to_owned(), ..NodeStatus::default() }];
        assert_eq!(actor_filters("west", &nodes), (String::new(), "west".to_owned()));
        assert_eq!(actor_filters("node-7", &nodes), ("node-7".to_owned(), String::new()));
    }

    #[tokio::test]
    async fn a_change_with_several_entries_is_searched_whole_and_summarized_in_one() {
        let entry = |(to_revision, subject): (u64, &str)| AuditEntry {
            to_revision,
            subject: subject.to_owned(),
            ..AuditEntry::default()
        };
        let log = || stream::iter([(1, "a"), (2, "b"), (2, "c"), (2, "d")].map(entry)).map(Ok::<AuditEntry, Status>);
        let search = AuditFilter { about: "d".to_owned(), ..AuditFilter::default() };
        assert_eq!(newest_of(log(), &search, 2, SEARCH_TIMEOUT).await, Ok(vec![entry((2, "d"))]));
        let brief = AuditFilter { is_brief: true, ..AuditFilter::default() };
        assert_eq!(
            newest_of(log(), &brief, 2, SEARCH_TIMEOUT).await,
            Ok([(2, "b and more"), (1, "a")].map(entry).to_vec())
        );
    }

    #[tokio::test]
    async fn a_search_that_times_out_does_not_show_old_entries_as_the_newest() {
        let entry = |number| AuditEntry { number, ..AuditEntry::default() };
        let log = || stream::iter([1, 2, 3].map(entry)).map(Ok::<AuditEntry, Status>);
        let (wanted, timeout) = (AuditFilter::default(), Duration::from_millis(10));
        assert_eq!(newest_of(log(), &wanted, 2, timeout).await, Ok(vec![entry(3), entry(2)]));
        assert!(newest_of(log().chain(stream::pending()), &wanted, 2, timeout).await.is_err());
    }
}
