//! Lays out the picture for a terminal of any size. The most urgent information comes first, and sections that do not
//! fit are omitted.

use super::columns::{self, ScreenColumn};
use super::picture::{NodePicture, Picture, SlowPicture};
use proto::slowness::latency_text;

/// A line of text and its tone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScreenLine {
    pub tone: LineTone,
    pub text: String,
}

/// Selects a line's colour and style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineTone {
    Plain,
    Title,
    Good,
    Bad,
}

/// A section with its title, columns and rows.
struct ScreenSection {
    title: &'static str,
    columns: Vec<ScreenColumn>,
    rows: Vec<(LineTone, Vec<String>)>,
    /// The text shown when there are no rows.
    empty: String,
}

/// More nodes are counted, not named.
const NODES_NAMED_MAX: usize = 2;
/// Minimum lines per section: a blank line, the title and one row.
const SECTION_MIN: usize = 3;

/// Builds a frame of the live view: the latest picture, and the error if the last poll failed.
pub fn live(picture: Option<&Picture>, trouble: Option<&str>, width: usize, height: usize) -> Vec<ScreenLine> {
    let mut all = Vec::new();
    if let Some(trouble) = trouble {
        let said = trouble.lines().next().unwrap_or_default();
        all.push(line(LineTone::Bad, &format!("no response, so the data shown is stale: {said}"), width));
    }
    let left = height.saturating_sub(all.len() + 1);
    match picture {
        Some(picture) => all.extend(lines(picture, width, left)),
        None if trouble.is_none() => all.push(line(LineTone::Plain, "querying the cluster…", width)),
        None => {}
    }
    all.truncate(height.saturating_sub(1));
    all.resize(height.saturating_sub(1), line(LineTone::Plain, "", width));
    all.push(line(LineTone::Title, "q quits", width));
    all.truncate(height);
    all
}

/// Lays out the picture in at most `height` lines of at most `width` characters.
pub fn lines(picture: &Picture, width: usize, height: usize) -> Vec<ScreenLine> {
    let leader = picture.nodes.iter().find(|node| Some(node.id) == picture.leader);
    let led = leader.map_or_else(|| "no leader".to_owned(), |node| format!("{} leads", node.name));
    let cluster = picture.cluster.get(..8).unwrap_or(&picture.cluster);
    let head = format!("cluster {cluster}  {led}  term {}  revision {}", picture.term, picture.revision);
    let mut all = vec![line(if leader.is_some() { LineTone::Good } else { LineTone::Bad }, &head, width)];
    for wait in &picture.writes_wait_for {
        all.push(line(LineTone::Bad, &format!("a write waits for {wait}"), width));
    }
    if !picture.slow.is_empty() && !picture.slow_unknown.is_empty() {
        // Otherwise a finding that only some nodes report would point at those nodes.
        all.push(line(
            LineTone::Plain,
            &format!("no report of latency from {}", picture.slow_unknown.join(", ")),
            width,
        ));
    }
    let sections = sections(picture);
    let mut left = height.saturating_sub(all.len());
    for (place, section) in sections.iter().enumerate() {
        if left < SECTION_MIN {
            break;
        }
        // Reserve the minimum height for each of the remaining sections.
        let behind = (sections.len() - place - 1).saturating_mul(SECTION_MIN);
        let room = left.saturating_sub(behind).max(SECTION_MIN);
        let shown = section.lines(width, room);
        left = left.saturating_sub(shown.len());
        all.extend(shown);
    }
    all.truncate(height);
    all
}

fn sections(picture: &Picture) -> [ScreenSection; 6] {
    let node = |node: &NodePicture| {
        let tone = if node.reachable { LineTone::Plain } else { LineTone::Bad };
        let row = vec![
            node.name.clone(),
            node.role.clone(),
            if node.reachable { "yes" } else { "no" }.to_owned(),
            release(&node.version),
            node.lag.to_string(),
            node.authority_ms.map_or("-".to_owned(), |ms| format!("{ms} ms")),
            node.requests_per_second.map_or("-".to_owned(), rate),
            node.refused_per_second.map_or("-".to_owned(), rate),
            node.in_flight.map_or("-".to_owned(), |count| count.to_string()),
        ];
        (tone, row)
    };
    let target = |target: &super::picture::TargetPicture| {
        let nodes: Vec<String> = target.nodes.iter().map(u64::to_string).collect();
        let row = vec![
            target.upstream.clone(),
            target.target.clone(),
            target.reason.clone(),
            nodes.join(","),
            format!("{} s", target.for_ms / 1000),
        ];
        (LineTone::Bad, row)
    };
    let route = |route: &super::picture::RoutePicture| {
        let tone = if route.failed_per_second > 0.0 { LineTone::Bad } else { LineTone::Plain };
        let name = if route.route.is_empty() { "(no route)" } else { &route.route };
        let rates = [route.per_second, route.refused_per_second, route.failed_per_second].map(rate);
        (tone, [vec![name.to_owned()], rates.to_vec()].concat())
    };
    let refusal = |refusal: &super::picture::RejectionPicture| {
        (LineTone::Plain, vec![refusal.problem.clone(), refusal.reason.clone(), rate(refusal.per_second)])
    };
    let limit = |used: &super::picture::LimitPicture| {
        let tone = if used.left == 0 { LineTone::Bad } else { LineTone::Plain };
        (tone, vec![used.limit.clone(), used.subject.clone(), format!("{} of {}", used.left, used.limit_value)])
    };
    let (name, text, number) = (ScreenColumn::name, ScreenColumn::text, ScreenColumn::number);
    let unknown = |error: &Option<String>| error.as_ref().map(|error| format!("unknown: {error}"));
    let without_rates = |none: &str| {
        unknown(&picture.traffic_error).unwrap_or_else(|| match picture.traffic_unknown.as_slice() {
            [] => none.to_owned(),
            all if all.len() == picture.nodes.len() => "unknown: no node has reported twice yet".to_owned(),
            some => format!("{none}, but no report from {}", some.join(", ")),
        })
    };
    [
        ScreenSection {
            title: "NODES",
            columns: vec![
                name("NODE", 0),
                text("ROLE", 1),
                text("RESPONDS", 0),
                text("VERSION", 5),
                number("LAG", 3),
                number("LEASE", 4),
                number("REQUESTS/s", 0),
                number("REJECTED/s", 1),
                number("IN FLIGHT", 2),
            ],
            rows: picture.nodes.iter().map(node).collect(),
            empty: "no nodes".to_owned(),
        },
        slow_section(picture),
        ScreenSection {
            title: "EJECTED TARGETS",
            columns: vec![
                name("UPSTREAM", 0),
                name("TARGET", 0),
                text("REASON", 0),
                text("SEEN BY", 2),
                number("FOR", 1),
            ],
            rows: picture.targets.iter().map(target).collect(),
            empty: unknown(&picture.targets_error).unwrap_or_else(|| "none".to_owned()),
        },
        ScreenSection {
            title: "BUSIEST ROUTES",
            columns: vec![name("ROUTE", 0), number("REQUESTS/s", 0), number("REJECTED/s", 1), number("FAILED/s", 0)],
            rows: picture.routes.iter().map(route).collect(),
            empty: without_rates("no requests"),
        },
        ScreenSection {
            title: "REJECTIONS",
            columns: vec![text("PROBLEM", 1), name("REASON", 0), number("REQUESTS/s", 0)],
            rows: picture.refusals.iter().map(refusal).collect(),
            empty: without_rates("none"),
        },
        ScreenSection {
            title: "NEARLY EXHAUSTED LIMITS",
            columns: vec![name("LIMIT", 0), name("SUBJECT", 0), number("LEFT", 0)],
            rows: picture.limits.iter().map(limit).collect(),
            empty: unknown(&picture.traffic_error).unwrap_or_else(|| "none".to_owned()),
        },
    ]
}

fn slow_section(picture: &Picture) -> ScreenSection {
    let (name, text, number) = (ScreenColumn::name, ScreenColumn::text, ScreenColumn::number);
    let nodes = |names: &[String]| match names.len() {
        ..=NODES_NAMED_MAX => names.join(","),
        count => format!("{count} nodes"),
    };
    let row = |slow: &SlowPicture| {
        let seconds = slow.for_ms / 1_000;
        let row = vec![
            slow.route.clone(),
            if slow.target.is_empty() { "-" } else { &slow.target }.to_owned(),
            slow.cause.to_owned(),
            latency_text(slow.slow_us),
            latency_text(slow.usual_us),
            format!("{}%", slow.percent),
            slow.waiting.to_string(),
            if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) },
            nodes(&slow.nodes),
        ];
        (LineTone::Bad, row)
    };
    ScreenSection {
        title: "SLOWER THAN USUAL",
        columns: vec![
            name("SLOW ROUTE", 0),
            name("TARGET", 0),
            text("CAUSE", 0),
            number("NOW", 0),
            number("USUAL", 0),
            number("SHARE", 3),
            number("WAITING", 4),
            number("FOR", 2),
            text("SEEN BY", 1),
        ],
        rows: picture.slow.iter().map(row).collect(),
        empty: match picture.slow_unknown.len() {
            0 => "none".to_owned(),
            all if all == picture.nodes.len() => "unknown: no node reports it; try another with --endpoint".to_owned(),
            _ => format!("none, but no report from {}", nodes(&picture.slow_unknown)),
        },
    }
}

/// A version without the commit and the date of a development build. `-o json` has them.
fn release(version: &str) -> String {
    version.split(['+', ' ']).next().unwrap_or_default().to_owned()
}

impl ScreenSection {
    /// Lays out the section in at most `room` lines. `room` is at least [`SECTION_MIN`].
    fn lines(&self, width: usize, room: usize) -> Vec<ScreenLine> {
        let mut all = vec![line(LineTone::Plain, "", width)];
        if self.rows.is_empty() {
            all.push(line(LineTone::Title, self.title, width));
            all.push(line(LineTone::Plain, &self.empty, width));
            return all;
        }
        let shown = room.saturating_sub(all.len() + 1);
        let (tones, rows): (Vec<LineTone>, Vec<&[String]>) =
            self.rows.iter().take(shown).map(|(tone, row)| (*tone, row.as_slice())).unzip();
        let laid_out = std::iter::once(LineTone::Title).chain(tones).zip(columns::lay_out(&self.columns, &rows, width));
        all.extend(laid_out.map(|(tone, text)| line(tone, &text, width)));
        let more = self.rows.len().saturating_sub(shown);
        if more > 0 && shown > 1 {
            all.pop();
            all.push(line(LineTone::Plain, &format!("and {} more", more + 1), width));
        }
        all
    }
}

/// Ends text after the last word that fits `width`, and replaces control characters, which a terminal would interpret.
fn line(tone: LineTone, text: &str, width: usize) -> ScreenLine {
    let shown =
        text.chars().map(|letter| if letter.is_control() || units::text::is_deceptive(letter) { ' ' } else { letter });
    let mut text: String = shown.take(width.saturating_add(1)).collect();
    if text.chars().count() > width {
        text.truncate(text.rfind(' ').unwrap_or(0));
    }
    ScreenLine { tone, text }
}

fn rate(per_second: f64) -> String {
    if per_second == 0.0 || per_second >= 10.0 { format!("{per_second:.0}") } else { format!("{per_second:.1}") }
}

#[cfg(test)]
mod tests {
    use super::super::picture::{LimitPicture, RoutePicture, TargetPicture};
    use super::*;

    fn picture() -> Picture {
        let node = |id: u64, reachable| NodePicture {
            id,
            name: format!("node{id}"),
            role: if id == 1 { "leader" } else { "voter" }.to_owned(),
            reachable,
            version: "0.1.0-dev+20270103.0123456789ab".to_owned(),
            requests_per_second: reachable.then_some(1234.4),
            ..NodePicture::default()
        };
        let route = |id: u64| RoutePicture { route: format!("route-{id}"), per_second: 0.5, ..RoutePicture::default() };
        Picture {
            cluster: "0123456789abcdef".to_owned(),
            leader: Some(1),
            nodes: vec![node(1, true), node(2, true), node(3, false)],
            writes_wait_for: vec!["node3".to_owned()],
            routes: (0..40).map(route).collect(),
            targets: vec![TargetPicture { target: "http://a\u{1b}[2J".to_owned(), ..TargetPicture::default() }],
            limits: vec![LimitPicture { limit: "burst".to_owned(), limit_value: 10, ..LimitPicture::default() }],
            slow: vec![SlowPicture {
                route: "orders".to_owned(),
                target: "http://orders-7.internal.example.com:18080".to_owned(),
                cause: "upstream",
                slow_us: 8_200_000,
                usual_us: 3_100,
                percent: 100,
                nodes: vec!["node1".to_owned()],
                ..SlowPicture::default()
            }],
            revision: 98_765,
            ..Picture::default()
        }
    }

    #[test]
    fn no_width_cuts_a_number() {
        let numbers = |width| {
            let text: String = lines(&picture(), width, usize::MAX).into_iter().map(|line| line.text + " ").collect();
            let all = text.split(|letter: char| !letter.is_ascii_digit()).filter(|digits| !digits.is_empty());
            all.map(str::to_owned).collect::<std::collections::BTreeSet<_>>()
        };
        let whole = numbers(400);
        for width in 0..200 {
            assert!(numbers(width).is_subset(&whole), "{width}: {:?}", numbers(width).difference(&whole));
        }
        assert!(numbers(80).contains("1234") && !whole.contains("20270103"));
    }

    #[test]
    fn a_frame_fits_every_terminal() {
        for (width, height) in [(80, 24), (200, 60), (40, 12), (20, 5), (1, 1), (0, 0)] {
            let lines = live(Some(&picture()), Some("n1: gone\nmore"), width, height);
            assert_eq!(lines.len(), height, "{width}x{height}");
            assert!(lines.iter().all(|line| line.text.chars().count() <= width), "{lines:#?}");
            assert!(lines.iter().all(|line| !line.text.contains(char::is_control)), "{lines:#?}");
        }
    }

    #[test]
    fn eighty_by_twenty_four_shows_every_section() {
        let lines = live(Some(&picture()), None, 80, 24);
        let text: String = lines.iter().map(|line| format!("{}\n", line.text.trim_end())).collect();
        for shown in [
            "node1 leads",
            "a write waits for node3",
            "node3",
            "1234",
            "http://a",
            "route-0",
            "upstream  8.2 s  3.1 ms",
            "more",
            "burst",
            "q quits",
        ] {
            assert!(text.contains(shown), "{shown}\n{text}");
        }
        let lost = lines.iter().find(|line| line.text.starts_with("node3")).unwrap();
        assert_eq!(lost.tone, LineTone::Bad);
    }

    #[test]
    fn missing_counters_are_not_shown_as_no_requests() {
        let idle = Picture { routes: Vec::new(), ..picture() };
        let has = |picture: &Picture, text: &str| lines(picture, 120, 99).iter().any(|line| line.text == text);
        assert!(has(&idle, "no requests"));
        let failed = Picture { traffic_error: Some("too large".to_owned()), ..idle.clone() };
        assert!(has(&failed, "unknown: too large") && !has(&failed, "no requests"));
        let partial = Picture { traffic_unknown: vec!["node3".to_owned()], ..idle };
        assert!(has(&partial, "no requests, but no report from node3"));
    }
}
