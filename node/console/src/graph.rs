//! Graphs of request counts, rendered on the server as inline SVG. The numbers also appear as text, for readers who
//! cannot see the graph.

use crate::{
    history::INTERVAL,
    html::{Html, html},
};

const WIDTH: u64 = 600;
const HEIGHT: u64 = 96;

/// A graph of one count over time. `kind` selects its colour. `places` is the number of points in a full graph.
pub(crate) fn graph(title: &str, kind: &'static str, counts: &[u64], places: usize) -> Html {
    let now = counts.last().copied().unwrap_or(0);
    let most = counts.iter().copied().max().unwrap_or(0);
    let minutes = counts.len() as u64 * INTERVAL.as_secs() / 60;
    let summary = format!("{title}: {} a second now, {} at most in the last {minutes} min", rate(now), rate(most));
    // Leave headroom above the peak. The minimum scale keeps an idle node's line at the bottom.
    let scale = (most + most / 8).max(10);
    let x = |place: usize| (place + places.saturating_sub(counts.len())) as u64 * WIDTH / (places.max(2) - 1) as u64;
    let y = |count: u64| HEIGHT - 1 - count * (HEIGHT - 2) / scale;
    let line: String = counts.iter().enumerate().map(|(place, count)| format!("{},{} ", x(place), y(*count))).collect();
    let area = format!("{},{HEIGHT} {line}{WIDTH},{HEIGHT}", x(0));
    html!(
        "<figure class=\"graph {}\"><figcaption><span>{}</span> <b>{}<small>/s</small></b> <i>peak {}/s</i></figcaption>\
         <svg viewBox=\"0 0 600 96\" preserveAspectRatio=\"none\" role=\"img\" aria-label=\"{}\">\
         <path class=\"grid\" d=\"M0 24H600M0 48H600M0 72H600\"/><polygon points=\"{}\"/><polyline points=\"{}\"/></svg></figure>",
        kind,
        title,
        rate(now),
        rate(most),
        summary,
        area,
        line.trim_end(),
    )
}

/// A partly filled bar, for amounts that are left or used.
pub(crate) fn bar(parts: &[(&'static str, u64)], whole: u64) -> Html {
    let mut from = 0;
    let pieces: Html = parts
        .iter()
        .map(|(kind, part)| {
            let width = part.saturating_mul(WIDTH) / whole.max(1);
            let (at, width) = (from, width.min(WIDTH - from));
            from += width;
            html!("<rect class=\"{}\" x=\"{}\" width=\"{}\" height=\"10\"/>", kind, at.to_string(), width.to_string())
        })
        .collect();
    html!(
        "<svg class=\"bar\" viewBox=\"0 0 600 10\" preserveAspectRatio=\"none\" aria-hidden=\"true\">{}</svg>",
        pieces
    )
}

/// Formats one interval's count as a rate per second: `0.4`, `12`, `3100`.
pub(crate) fn rate(count: u64) -> String {
    let tenths = count * 10 / INTERVAL.as_secs();
    if tenths >= 100 || tenths.is_multiple_of(10) {
        (tenths / 10).to_string()
    } else {
        format!("{}.{}", tenths / 10, tenths % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_per_second() {
        assert_eq!([0, 2, 5, 49, 60, 15_500].map(rate), ["0", "0.4", "1", "9.8", "12", "3100"]);
    }

    #[test]
    fn points_stay_within_the_graph() {
        for counts in [vec![], vec![0], vec![0, u64::MAX / 1_000, 3]] {
            let drawn = graph("Requests", "good", &counts, 3).into_string();
            let points = drawn.split("polyline points=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
            for (x, y) in points.split_whitespace().map(|point| point.split_once(',').unwrap()) {
                assert!(x.parse::<u64>().unwrap() <= WIDTH && y.parse::<u64>().unwrap() < HEIGHT, "{points}");
            }
        }
        assert!(bar(&[("used", 7), ("held", 9)], 10).into_string().contains("x=\"420\" width=\"180\""));
    }
}
