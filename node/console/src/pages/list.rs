//! The list of every page: its rows, its count, and the links to its other pages. A link repeats the page's query, and
//! leads to the list itself, so that a page can have several.

use super::{Visit, form::PageForm};
use crate::{
    html::{Html, html},
    parts::{empty, link, notice, table_with_caption, url},
};
use proto::admin::PageInfo;

/// The rows of a page, as in the lists of the admin services.
pub(super) const PAGE_ROWS: usize = 50;
/// The field that selects a page of a list that a service divides.
const PAGE: &str = "page";

/// The cells of a row, each with its column. All rows of a list have the same columns.
pub(super) type ListRow = Vec<(&'static str, Html)>;

pub(super) fn table(caption: &str, rows: Vec<ListRow>, none: &Html) -> Html {
    let columns: Vec<&'static str> = rows.first().into_iter().flatten().map(|(column, _)| *column).collect();
    let rows: Vec<Vec<Html>> = rows.into_iter().map(|row| row.into_iter().map(|(_, cell)| cell).collect()).collect();
    table_with_caption(caption, &columns, &rows, none)
}

/// The field `sort` as the services take it: a leading `-` means descending.
pub(super) fn sort(visit: &Visit) -> (String, bool) {
    let sort = visit.fields.get("sort");
    (sort.trim_start_matches('-').to_owned(), sort.starts_with('-'))
}

/// A page of a list that a service searches and divides. `content` lays out its `rows` rows with their caption.
pub(super) fn served(visit: &Visit, page: &PageInfo, rows: usize, content: impl FnOnce(&str) -> Html) -> Html {
    counted(visit, PAGE, page, rows, content)
}

/// A page of a list that can only be read onward. `next` is the token of the next page, or empty on the last.
pub(super) fn continued(visit: &Visit, content: &Html, next: &str) -> Html {
    linked(visit, PAGE, content, "", next)
}

/// Searches and divides a list that the console has whole. The search is in `field`, and looks in each item's `text`.
pub(super) fn whole<T>(
    visit: &Visit,
    field: &'static str,
    items: &[T],
    text: impl Fn(&T) -> String,
    row: impl Fn(&T) -> ListRow,
    none: &Html,
) -> Html {
    if items.is_empty() {
        return none.clone();
    }
    let wanted = visit.fields.get(field).to_lowercase();
    let found: Vec<&T> = items.iter().filter(|item| text(item).to_lowercase().contains(&wanted)).collect();
    let page_field = format!("{field}-{PAGE}");
    // The list may have become shorter since the link was shown.
    let last = found.len().saturating_sub(1) / PAGE_ROWS;
    let number = visit.fields.get(&page_field).parse::<usize>().unwrap_or(0).min(last);
    let page = PageInfo {
        next_page_token: if number < last { (number + 1).to_string() } else { String::new() },
        previous_page_token: number.checked_sub(1).map(|number| number.to_string()).unwrap_or_default(),
        total: items.len() as u64,
        matches: Some(found.len() as u64),
        ..PageInfo::default()
    };
    let rows: Vec<ListRow> = found.into_iter().skip(number * PAGE_ROWS).take(PAGE_ROWS).map(row).collect();
    let form = (items.len() > PAGE_ROWS || !wanted.is_empty()).then(|| {
        let kept = visit.fields.without(&[field, page_field.as_str()]);
        let form = kept.into_iter().fold(PageForm::new(visit), |form, (name, value)| form.hidden(name, value));
        let action = format!("{}#{page_field}", visit.path);
        form.text("Find in this list", field, "a part of a name").row("get", &action, "Find", None)
    });
    let shown = rows.len();
    html!("{}{}", form, counted(visit, &page_field, &page, shown, |caption| table(caption, rows, none)))
}

fn counted(visit: &Visit, field: &str, page: &PageInfo, rows: usize, content: impl FnOnce(&str) -> Html) -> Html {
    let caption = match page.matches {
        Some(matches) if matches == page.total => html!("{} in total", page.total),
        Some(matches) => html!("{} of {} match", matches, page.total),
        None => html!("Matches among {}", page.total),
    };
    let caption = if page.matches == Some(rows as u64) { caption } else { html!("{}; {} on this page", caption, rows) };
    let cut = if page.search_cut {
        let text = "It has more than 1,000 results, and only 1,000 were filtered and sorted. Type more of the name.";
        Some(notice("warn", "The search was cut short", &text))
    } else {
        let text = "Only a part of the list was read for this page. The neighbouring pages continue the scan.";
        page.scan_cut.then(|| notice("warn", "There may be more matches", &text))
    };
    let is_whole = cut.is_none() && visit.fields.get(field).is_empty();
    let all = link(&visit.path, &[("name", visit.fields.get("name")), ("view", visit.fields.get("view"))], "Show all");
    let none = empty(if is_whole { "Nothing matches" } else { "No matches on this page" }, &all);
    let table = if rows == 0 { none } else { content(&caption.into_string()) };
    linked(visit, field, &html!("{}{}", cut, table), &page.previous_page_token, &page.next_page_token)
}

fn linked(visit: &Visit, field: &str, content: &Html, previous: &str, next: &str) -> Html {
    let to = |(token, text): (&str, &str)| {
        let mut query = visit.fields.without(&[field]);
        query.push((field, token));
        html!("<a class=\"button\" href=\"{}#{}\">{}</a>", url(&visit.path, &query), field, text)
    };
    let first = (!visit.fields.get(field).is_empty()).then_some(("", "First page"));
    let others = [(previous, "Previous page"), (next, "Next page")].into_iter().filter(|(token, _)| !token.is_empty());
    let links: Html = first.into_iter().chain(others).map(to).collect();
    html!("<div class=\"paged\" id=\"{}\">{}<p class=\"actions\">{}</p></div>", field, content, links)
}
