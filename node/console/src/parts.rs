//! The components that pages are built from. Status is given in words as well as in colour. Every table has a caption
//! and row headers. On a phone, each cell is labelled with its column.

use crate::html::{Html, Show, html};
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Escapes all but the unreserved characters, since every other one is special somewhere in a URL.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A message box. `kind` is `good`, `warn`, `bad` or `idle`.
pub(crate) fn notice(kind: &'static str, title: &str, text: &dyn Show) -> Html {
    let role = if kind == "bad" { "alert" } else { "status" };
    html!("<div class=\"notice {}\" role=\"{}\"><strong>{}</strong><div>{}</div></div>", kind, role, title, text)
}

/// `a, b and c`
pub(crate) fn list(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A short status label.
pub(crate) fn badge(kind: &'static str, word: &str) -> Html {
    html!("<span class=\"badge {}\">{}</span>", kind, word)
}

/// A link to another page of the console.
pub(crate) fn link(path: &str, query: &[(&str, &str)], text: &str) -> Html {
    html!("<a href=\"{}\">{}</a>", url(path, query), text)
}

/// A link styled as a button, leading to a form.
pub(crate) fn button(path: &str, query: &[(&str, &str)], text: &str) -> Html {
    html!("<a class=\"button\" href=\"{}\">{}</a>", url(path, query), text)
}

pub(crate) fn url(path: &str, query: &[(&str, &str)]) -> String {
    let mut url = path.to_owned();
    for (place, (name, value)) in query.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        url.push(if place == 0 { '?' } else { '&' });
        url.push_str(&format!("{name}={}", utf8_percent_encode(value, QUERY)));
    }
    url
}

/// Code or an identifier, in monospace.
pub(crate) fn code(text: &str) -> Html {
    html!("<code>{}</code>", text)
}

/// A service's text, in which backticks enclose code.
pub(crate) fn with_code(text: &str) -> Html {
    let part = |(place, part): (usize, &str)| if place % 2 == 0 { html!("{}", part) } else { code(part) };
    text.split('`').enumerate().map(part).collect()
}

/// An empty-state message, with advice on what to do.
pub(crate) fn empty(title: &str, text: &dyn Show) -> Html {
    html!("<div class=\"empty\"><strong>{}</strong><p>{}</p></div>", title, text)
}

/// A table that the section heading already describes, so its caption is only for screen readers. The first cell of
/// each row is the row header.
pub(crate) fn table(caption: &str, columns: &[&'static str], rows: &[Vec<Html>], none: &Html) -> Html {
    captioned("unseen", caption, columns, rows, none)
}

/// A table with a visible caption.
pub(crate) fn table_with_caption(caption: &str, columns: &[&'static str], rows: &[Vec<Html>], none: &Html) -> Html {
    captioned("told", caption, columns, rows, none)
}

fn captioned(kind: &'static str, caption: &str, columns: &[&'static str], rows: &[Vec<Html>], none: &Html) -> Html {
    if rows.is_empty() {
        return none.clone();
    }
    let heads: Html = columns.iter().map(|column| html!("<th scope=\"col\">{}</th>", column)).collect();
    let row = |cells: &Vec<Html>| {
        let cells = cells.iter().zip(columns).enumerate().map(|(place, (cell, column))| match place {
            0 => html!("<th scope=\"row\">{}</th>", cell),
            _ => html!("<td data-label=\"{}\">{}</td>", column, cell),
        });
        html!("<tr>{}</tr>", cells.collect::<Html>())
    };
    let rows: Html = rows.iter().map(row).collect();
    html!(
        "<table><caption><span class=\"{}\">{}</span></caption><thead><tr>{}</tr></thead><tbody>{}</tbody></table>",
        kind,
        caption,
        heads,
        rows
    )
}

/// A list of names and values. Empty values are left out.
pub(crate) fn facts(facts: &[(&str, Html)]) -> Html {
    let each = facts.iter().filter(|(_, value)| !value.is_empty());
    let each: Html = each.map(|(name, value)| html!("<div><dt>{}</dt><dd>{}</dd></div>", name, value)).collect();
    html!("<dl class=\"facts\">{}</dl>", each)
}

/// A section with a heading. The script finds it by its id and keeps it up to date.
pub(crate) fn section(id: &'static str, title: &str, content: &dyn Show) -> Html {
    html!(
        "<section id=\"{}\" data-live aria-labelledby=\"{}-title\"><h2 id=\"{}-title\">{}</h2>{}</section>",
        id,
        id,
        id,
        title,
        content
    )
}

/// A section that the script does not refresh. For forms, which must not change while the operator types.
pub(crate) fn still(id: &'static str, title: &str, content: &dyn Show) -> Html {
    html!("<section aria-labelledby=\"{}-title\"><h2 id=\"{}-title\">{}</h2>{}</section>", id, id, title, content)
}

/// A field of a form, with its label.
pub(crate) fn input(label: &str, name: &'static str, value: &str, hint: &str) -> Html {
    html!(
        "<label>{}<input name=\"{}\" value=\"{}\" placeholder=\"{}\" autocomplete=\"off\" spellcheck=\"false\"></label>",
        label,
        name,
        value,
        hint
    )
}

/// A drop-down list. `options` are pairs of value and label.
pub(crate) fn choice(label: &str, name: &'static str, chosen: &str, options: &[(&str, &str)]) -> Html {
    let option = |(value, text): &(&str, &str)| match *value == chosen {
        true => html!("<option value=\"{}\" selected>{}</option>", value, text),
        false => html!("<option value=\"{}\">{}</option>", value, text),
    };
    let options: Html = options.iter().map(option).collect();
    html!("<label>{}<select name=\"{}\">{}</select></label>", label, name, options)
}

/// Links to the views of one page: the URL, the text, and whether it is the current one.
pub(crate) fn tabs(views: &[(String, &str, bool)]) -> Html {
    let tab = |(url, text, is_current): &(String, &str, bool)| {
        html!("<a href=\"{}\"{}>{}</a>", url, is_current.then(|| html!(" aria-current=\"true\"")), text)
    };
    html!("<p class=\"tabs\">{}</p>", views.iter().map(tab).collect::<Html>())
}

/// A hidden form field.
pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html!("<input type=\"hidden\" name=\"{}\" value=\"{}\">", name, value)
}

/// A unified diff. Added and removed lines are marked by sign as well as by colour.
pub(crate) fn diff(text: &str) -> Html {
    // Drop the file names and the first hunk header, which add nothing here.
    let lines =
        text.lines().filter(|line| !["---", "+++", "@@ -1,", "@@ -0,"].iter().any(|noise| line.starts_with(noise)));
    let lines = lines.map(|line| match line.chars().next() {
        Some('+') => html!("<ins>{}</ins>\n", line),
        Some('-') => html!("<del>{}</del>\n", line),
        Some('@') => html!("<i>{}</i>\n", line),
        _ => html!("<span>{}</span>\n", line),
    });
    html!("<pre class=\"diff\" tabindex=\"0\">{}</pre>", lines.collect::<Html>())
}

/// A relative time, with the exact time as a tooltip. Empty for 0.
pub(crate) fn ago(then_ms: u64, now_ms: u64) -> Html {
    if then_ms == 0 {
        return Html::default();
    }
    let text = match now_ms.checked_sub(then_ms) {
        Some(passed) if passed < 5_000 => "just now".to_owned(),
        Some(passed) => format!("{} ago", span(passed)),
        None => format!("in {}", span(then_ms - now_ms)),
    };
    let exact = exact(then_ms);
    html!("<time datetime=\"{}\" title=\"{}\">{}</time>", exact, exact, text)
}

/// In UTC, to the second: `2026-12-22 20:31:05 UTC`.
pub(crate) fn moment(at_ms: u64) -> Html {
    let exact = exact(at_ms);
    let text = exact.replace('T', " ").replace('Z', " UTC");
    html!("<time datetime=\"{}\">{}</time>", exact, text)
}

/// The day in UTC: `2026-12-22`.
pub(crate) fn day(at_ms: u64) -> Html {
    let day: String = exact(at_ms).chars().take_while(|letter| *letter != 'T').collect();
    html!("<time datetime=\"{}\">{}</time>", day, day)
}

fn exact(at_ms: u64) -> String {
    let time = i64::try_from(at_ms / 1_000).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// Formats a duration in the largest unit that gives at least 2: `90 s`, `3 min`, `5 days`.
pub(crate) fn span(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0 => format!("{ms} ms"),
        1..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// `1 key`, `2 keys`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_encode_values_and_omit_empty_ones() {
        assert_eq!(url("/keys", &[("consumer", "a&b c"), ("state", "")]), "/keys?consumer=a%26b%20c");
    }

    #[test]
    fn durations_and_times_are_human_readable() {
        assert_eq!(
            [400, 90_000, 200_000, 8_000_000, 400_000_000].map(span),
            ["400 ms", "90 s", "3 min", "2 h", "4 days"]
        );
        assert_eq!(ago(0, 5), Html::default());
        assert!(ago(1_000, 61_000).into_string().contains(">60 s ago<"));
        assert!(ago(61_000, 1_000).into_string().contains(">in 60 s<"));
        assert!(moment(0).into_string().contains(">1970-01-01 00:00:00 UTC<"));
    }

    #[test]
    fn a_diff_shows_signs_and_no_file_names() {
        let shown = diff("--- a\n+++ b\n@@ -1 +1 @@\n-old\n+<new>\n").into_string();
        assert!(
            shown.contains("<del>-old</del>") && shown.contains("<ins>+&lt;new&gt;</ins>") && !shown.contains("+++")
        );
    }
}
