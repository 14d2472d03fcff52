//! Graphs of request counts, rendered on the server as inline SVG. The numbers also appear as text, for readers who
//! cannot see the graph. Each graph carries the text of its points, which the script shows under the pointer.

use crate::{
    history::{PERCENTILES, Sample},
    html::{Html, html},
    report::LATENCY_BOUNDS,
};
use jiff::Timestamp;
use std::{collections::VecDeque, fmt::Write as _};

const WIDTH: u64 = 600;
const HEIGHT: f32 = 96.0;
/// A graph spans at least this many intervals. It grows with the history.
const SPAN_MIN: u64 = 12;
/// The last latency bound. Slower requests are drawn at it.
const SLOWEST: f64 = {
    let [.., last] = LATENCY_BOUNDS;
    last
};
/// The least distance between two marks that both get a label, in units of `WIDTH`.
const LABEL_DISTANCE: u64 = 60;

/// The time axis that the graphs of a page share.
pub(crate) struct GraphAxis {
    /// The sampled intervals, oldest first.
    ticks: Vec<u64>,
    /// The intervals that were not sampled on every node.
    gaps: Vec<u64>,
    last: u64,
    /// The intervals between the left and the right edge.
    span: u64,
    interval_ms: u64,
    /// The time of the right edge.
    end_ms: u64,
    /// Newest first.
    marks: Vec<RevisionMark>,
}

/// A revision on the time axis.
struct RevisionMark {
    x: u64,
    revision: u64,
    /// Its tooltip.
    text: String,
}

/// The content of one graph.
struct DrawnSeries {
    lines: Html,
    /// The text of each point.
    values: Vec<String>,
    peak: String,
    /// The labels of the top and the middle.
    scale: [String; 2],
}

impl GraphAxis {
    /// `ticks` are the sampled intervals, each with whether every node is counted in it. `None` if there are none.
    /// The last one was sampled at `end_ms`.
    pub(crate) fn new(ticks: &VecDeque<(u64, bool)>, interval_ms: u64, end_ms: u64) -> Option<Self> {
        let (first, last) = (ticks.front()?.0, ticks.back()?.0);
        Some(Self {
            interval_ms,
            end_ms,
            marks: Vec::new(),
            ticks: ticks.iter().map(|(tick, _)| *tick).collect(),
            gaps: (first..=last).filter(|tick| !ticks.contains(&(*tick, true))).collect(),
            last,
            span: (last - first).max(1).next_multiple_of(SPAN_MIN),
        })
    }

    /// Marks a revision that is older than those marked so far. Returns `false` if it lies before the left edge.
    pub(crate) fn mark(&mut self, revision: u64, at_ms: u64, text: String) -> bool {
        let (age_ms, span_ms) = (self.end_ms.saturating_sub(at_ms), self.span * self.interval_ms);
        if age_ms <= span_ms {
            self.marks.push(RevisionMark { x: WIDTH - age_ms * WIDTH / span_ms, revision, text });
        }
        age_ms <= span_ms
    }

    pub(crate) const fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// For the script: `TICK X TIME` of each point, separated by `|`.
    pub(crate) fn times(&self) -> String {
        let format = if self.has_seconds() { "%H:%M:%S" } else { "%b %-d, %H:%M" };
        let point = |tick: &u64| {
            let at_ms = self.end_ms.saturating_sub(self.last.saturating_sub(*tick) * self.interval_ms);
            let incomplete = if self.gaps.binary_search(tick).is_ok() { ", incomplete" } else { "" };
            format!("{tick} {} {} UTC{incomplete}", self.x(*tick), clock(at_ms, format))
        };
        self.ticks.iter().map(point).collect::<Vec<_>>().join("|")
    }

    /// Whether times are shown to the second.
    const fn has_seconds(&self) -> bool {
        self.interval_ms < 60_000
    }

    /// The times at the left edge, in the middle and at the right edge.
    fn clock_labels(&self) -> Html {
        let span_ms = self.span * self.interval_ms;
        let format = match span_ms {
            _ if self.has_seconds() => "%H:%M:%S",
            ..43_200_000 => "%H:%M",
            _ => "%a %H:%M",
        };
        let [left, middle, right] = [span_ms, span_ms / 2, 0].map(|ms| clock(self.end_ms.saturating_sub(ms), format));
        html!("<span>{}</span><span>{}</span><span>{} UTC</span>", left, middle, right)
    }

    fn x(&self, tick: u64) -> u64 {
        WIDTH - self.last.saturating_sub(tick).min(self.span) * WIDTH / self.span
    }

    /// The sample of each interval. `None` for one without requests.
    fn align<'a>(&self, samples: &'a VecDeque<Sample>) -> Vec<(u64, Option<&'a Sample>)> {
        let at =
            |tick: &u64| samples.binary_search_by_key(tick, |sample| sample.tick).ok().and_then(|at| samples.get(at));
        self.ticks.iter().map(|tick| (self.x(*tick), at(tick))).collect()
    }

    /// The figure around what is drawn.
    fn figure(&self, kind: &str, caption: &Html, summary: &str, drawn: DrawnSeries) -> Html {
        let DrawnSeries { lines, values, peak, scale } = drawn;
        let step = WIDTH.div_ceil(self.span);
        let gaps: String = self.gaps.iter().map(|tick| format!("M{} 0h-{step}V96h{step}z", self.x(*tick))).collect();
        let span_s = self.span * self.interval_ms / 1_000;
        let ([top, middle], since) = (scale, duration(span_s));
        html!(
            "<figure class=\"graph {}\"><figcaption>{} <i>peak {}</i></figcaption>\
             <div class=\"scale\" aria-hidden=\"true\"><span>{}</span><span>{}</span><span>0</span></div>\
             <svg class=\"plot\" role=\"img\" tabindex=\"0\" data-values=\"{}\" aria-label=\"{}, peak {} in the last {}\">\
             <svg viewBox=\"0 0 600 96\" preserveAspectRatio=\"none\" width=\"100%\" height=\"100%\">\
             <path class=\"gap\" d=\"{}\"/><path class=\"grid\" d=\"M0 1H600M0 48H600M0 95H600\"/>{}</svg>{}\
             <line class=\"cursor\" y2=\"100%\"/></svg><div class=\"reading\"></div>\
             <div class=\"axis\" aria-hidden=\"true\">{}</div></figure>",
            kind,
            caption,
            peak,
            top,
            middle,
            values.join("|"),
            summary,
            peak,
            since,
            gaps,
            lines,
            self.drawn_marks(),
            self.clock_labels()
        )
    }

    /// The marks lie outside the stretched part of the graph, so that their labels keep their shape.
    fn drawn_marks(&self) -> Html {
        let mut labelled = u64::MAX;
        let mark = |RevisionMark { x, revision, text }: &RevisionMark| {
            let at = format!("{:.1}%", *x as f32 * 100.0 / WIDTH as f32);
            let label = (labelled.saturating_sub(*x) >= LABEL_DISTANCE).then(|| {
                labelled = *x;
                html!("<text x=\"{}\" y=\"-4\">{}</text>", at, revision.to_string())
            });
            let line = html!("x1=\"{}\" x2=\"{}\" y2=\"100%\"", at, at);
            html!(
                "<g class=\"mark\"><title>{}</title><line {}/><line class=\"reach\" {}/>{}</g>",
                text,
                line,
                line,
                label
            )
        };
        self.marks.iter().map(mark).collect()
    }
}

/// The least round number that is not below `peak`. Half of it is round too.
fn ceiling(peak: f32) -> f32 {
    let power = 10_f32.powf(peak.log10().floor());
    [1.0, 2.0, 3.0, 4.0, 6.0, 8.0]
        .map(|digit| digit * power)
        .into_iter()
        .find(|top| *top >= peak)
        .unwrap_or(power * 10.0)
}

/// Formats milliseconds since 1970 in UTC, like all times of the console.
pub(crate) fn clock(at_ms: u64, format: &str) -> String {
    let time = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).strftime(format).to_string()
}

/// Formats the length of the axis without rounding it: `30 s`, `7.5 min`, `12 h`.
fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        3_600.. if seconds.is_multiple_of(1_800) => format!("{} h", seconds as f64 / 3_600.0),
        _ => format!("{} min", seconds as f64 / 60.0),
    }
}

/// A graph of requests a second. `kind` selects its colour.
pub(crate) fn rate_graph(
    title: &str,
    kind: &'static str,
    axis: &GraphAxis,
    samples: &VecDeque<Sample>,
    of: fn(&Sample) -> f32,
) -> Html {
    let points: Vec<(u64, f32)> =
        axis.align(samples).into_iter().map(|(x, sample)| (x, sample.map_or(0.0, of))).collect();
    let now = rate(points.last().map_or(0.0, |(_, rate)| *rate));
    let peak = points.iter().map(|(_, rate)| *rate).fold(0.0, f32::max);
    // The minimum scale keeps a single request low.
    let top = ceiling(peak.max(1.0));
    let line = line(points.iter().map(|(x, rate)| (*x, Some(*rate))), top);
    let from = points.first().map_or(0, |(x, _)| *x).to_string();
    let lines = html!("<path class=\"area\" d=\"{}V96H{}z\"/><path class=\"line\" d=\"{}\"/>", line, from, line);
    let caption = html!("<span>{}</span> <b>{}<small>/s</small></b>", title, now);
    let [peak, top, middle] = [peak, top, top / 2.0].map(|value| format!("{}/s", rate(value)));
    let values = points.iter().map(|(_, value)| format!("{}/s", rate(*value))).collect();
    let drawn = DrawnSeries { lines, values, peak, scale: [top, middle] };
    axis.figure(kind, &caption, &format!("{title}: {now} a second now"), drawn)
}

/// A graph of the latency percentiles. Intervals without requests are left blank.
pub(crate) fn latency_graph(axis: &GraphAxis, samples: &VecDeque<Sample>) -> Html {
    let points = axis.align(samples);
    let peak = points.iter().filter_map(|(_, sample)| *sample).flat_map(|sample| sample.latency).reduce(f32::max);
    let scale = ceiling(peak.unwrap_or(0.0).clamp(0.001, SLOWEST as f32) * 1e3) / 1e3;
    let (mut lines, mut caption, mut summary) =
        (Html::default(), html!("<span>Latency</span>"), "Latency now:".to_owned());
    for (place, (name, _)) in PERCENTILES.iter().enumerate() {
        let of = |sample: Option<&Sample>| sample.and_then(|sample| sample.latency.get(place).copied());
        let line = line(points.iter().map(|(x, sample)| (*x, of(*sample))), scale);
        lines.push(&html!("<path class=\"line {}\" d=\"{}\"/>", name, line));
        let now = latency(points.last().and_then(|(_, sample)| of(*sample)).map(f64::from));
        caption.push(&html!(" <b class=\"key {}\"><small>{}</small> {}</b>", name, name, now));
        let _ = write!(summary, " {name} {now}");
    }
    let labels = [scale, scale / 2.0].map(|seconds| time_text(seconds.into()));
    let value = |sample: &Sample| {
        let each = PERCENTILES.iter().zip(sample.latency);
        each.map(|((name, _), seconds)| format!("{name} {}", latency(Some(seconds.into()))))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let values = points.iter().map(|(_, sample)| sample.map_or_else(|| "no requests".to_owned(), value)).collect();
    let drawn = DrawnSeries { lines, values, peak: latency(peak.map(f64::from)), scale: labels };
    axis.figure("latency", &caption, &summary, drawn)
}

/// An SVG path through the points, broken where a value is missing. `scale` is drawn at the top.
fn line(points: impl Iterator<Item = (u64, Option<f32>)>, scale: f32) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    for (x, value) in points {
        if let Some(value) = value {
            let y = HEIGHT - 1.0 - (value / scale).min(1.0) * (HEIGHT - 2.0);
            // A segment without length shows a single point as a dot.
            let _ = if is_drawing { write!(path, "L{x} {y:.1}") } else { write!(path, "M{x} {y:.1}h0") };
        }
        is_drawing = value.is_some();
    }
    path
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

/// Formats requests a second: `0.4`, `12`, `3100`.
pub(crate) fn rate(rate: f32) -> String {
    if rate > 0.0 && rate < 0.05 { "<0.1".to_owned() } else { short(f64::from(rate)) }
}

/// Formats a share between 0 and 1: `0.4%`, `12%`.
pub(crate) fn percent(share: f32) -> String {
    format!("{}%", rate(share * 100.0))
}

/// Formats a percentile, which is a bound in seconds, as its whole bucket: `25–50 ms`, `2.5–5 s`.
pub(crate) fn latency(bound: Option<f64>) -> String {
    let Some(bound) = bound else { return "–".to_owned() };
    // Samples round a bound to `f32`.
    let lower = LATENCY_BOUNDS.into_iter().rfind(|lower| *lower < bound * 0.99).unwrap_or(0.0);
    match bound {
        _ if bound > SLOWEST => format!(">{SLOWEST} s"),
        _ if lower < 0.001 => "<1 ms".to_owned(),
        _ => format!("{}–{}", short(if bound >= 1.0 { lower } else { lower * 1e3 }), time_text(bound)),
    }
}

/// Formats seconds: `0.4 ms`, `120 ms`, `2.5 s`.
fn time_text(seconds: f64) -> String {
    if seconds >= 1.0 { format!("{} s", short(seconds)) } else { format!("{} ms", rate((seconds * 1e3) as f32)) }
}

/// One decimal below 10, and none from there on.
fn short(number: f64) -> String {
    if number < 10.0 { format!("{}", (number.abs() * 10.0).round() / 10.0) } else { format!("{number:.0}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_never_round_to_nothing() {
        assert_eq!(
            [0.0, 0.01, 0.4, 1.0, 9.84, 12.3, 3_100.0].map(rate),
            ["0", "<0.1", "0.4", "1", "9.8", "12", "3100"]
        );
        let latencies = [None, Some(0.000_4), Some(0.25), Some(2.5), Some(f64::INFINITY)];
        assert_eq!(latencies.map(latency), ["–", "<1 ms", "100–250 ms", "1–2.5 s", ">10 s"]);
    }

    #[test]
    fn lines_stay_within_the_graph_and_break_where_a_value_is_missing() {
        let points = [(0, Some(0.0)), (5, Some(f32::INFINITY)), (10, None), (15, Some(1.0))];
        assert_eq!(line(points.into_iter(), 2.0), "M0 95.0h0L5 1.0M15 48.0h0");
        assert!(bar(&[("used", 7), ("held", 9)], 10).into_string().contains("x=\"420\" width=\"180\""));
    }

    #[test]
    fn scales_end_at_a_round_number_and_times_are_not_rounded() {
        assert_eq!([1.0, 1.1, 5.0, 81.0, 2_500.0].map(|peak| rate(ceiling(peak))), ["1", "2", "6", "100", "3000"]);
        assert_eq!([30, 450, 7_920, 41_400].map(duration), ["30 s", "7.5 min", "132 min", "11.5 h"]);
    }

    #[test]
    fn every_revision_in_view_is_marked_and_labels_do_not_overlap() {
        let mut axis = GraphAxis::new(&[(0, true), (12, true)].into(), 5_000, 100_000).unwrap();
        let marked = [(9, 101_000), (8, 99_000), (7, 70_000), (6, 39_000)];
        assert_eq!(
            marked.map(|(revision, at_ms)| axis.mark(revision, at_ms, String::new())),
            [true, true, true, false]
        );
        let drawn = axis.drawn_marks().into_string();
        assert_eq!((drawn.matches("<g ").count(), drawn.matches("<text ").count()), (3, 2), "{drawn}");
        assert!(drawn.contains("<text x=\"50.0%\" y=\"-4\">7<"), "{drawn}");
    }

    #[test]
    fn intervals_that_lack_a_node_or_were_skipped_are_gaps() {
        let axis = GraphAxis::new(&[(4, true), (5, false), (7, true)].into(), 5_000, 0).unwrap();
        assert_eq!((axis.gaps.as_slice(), axis.x(4), axis.x(7)), ([5, 6].as_slice(), 450, 600));
        let samples = [Sample { tick: 5, requests: 3.0, ..Sample::default() }].into();
        let drawn = rate_graph("Requests", "all", &axis, &samples, |sample| sample.requests).into_string();
        assert!(drawn.contains("Requests: 0 a second now, peak 3/s"), "{drawn}");
    }

    #[test]
    fn each_point_has_its_clock_time_and_its_value() {
        let axis = GraphAxis::new(&[(4, true), (5, false), (7, true)].into(), 5_000, 3_600_000).unwrap();
        assert_eq!(axis.times(), "4 450 00:59:45 UTC|5 500 00:59:50 UTC, incomplete|7 600 01:00:00 UTC");
        let samples = [Sample { tick: 5, latency: [0.0025, 0.5, 10.0], ..Sample::default() }].into();
        let drawn = latency_graph(&axis, &samples).into_string();
        assert!(drawn.contains("\"no requests|p50 1–2.5 ms, p95 250–500 ms, p99 5–10 s|no requests\""), "{drawn}");
        assert!(drawn.contains("<span>00:59:00</span><span>00:59:30</span><span>01:00:00 UTC</span>"), "{drawn}");
        let day = GraphAxis::new(&[(0, true), (287, true)].into(), 300_000, 90_000_000).unwrap();
        assert!(day.times().ends_with("|287 600 Jan 2, 01:00 UTC"), "{}", day.times());
        assert!(day.clock_labels().into_string().starts_with("<span>Thu 01:00</span>"));
    }
}
