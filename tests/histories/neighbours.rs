//! The laws Gain, Loss and Secrecy: whatever a request gains across a change was announced to every reader, `diff` names
//! what it loses, and a team learns no name of others. A gain is admission, another upstream or a lifted mask. Each seed
//! changes overlapping routes in front of two real servers. The laws compare responses, so they need no model.

mod world;

use crate::{in_parallel, seeds_or};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    ops::Range,
};
use tests::{
    Upstream,
    json::{Value, json, list, text},
    upstream::Reply,
};
use world::{Announcement, CONSUMERS, Change, METHODS, Neighbourhood, Probe, ROUTES, Resources, UPSTREAMS};

const FIXED_SEEDS: Range<u64> = 0..6;
const CHANGES: usize = 20;
const CARD: &str = "4111111111114711";
/// The fixed seeds must have a gain or a loss for each of these.
const REACHED: [&str; 7] = [
    "diff, edit: admission",
    "diff, edit: loss",
    "diff, listeners: admission",
    "diff, move: admission",
    "a team's diff, edit: admission",
    "a team's diff, edit: loss",
    "delete, deletion: admission",
];

/// One check of a law: `READER, KIND OF CHANGE: WHAT`, and the evidence if the law is broken.
type Finding = (String, Option<String>);

/// One announcement of a change, as the laws read it for one request.
struct Reading<'r> {
    told: &'r Announcement,
    /// Before and after.
    states: [&'r Resources; 2],
    probe: Probe,
}

#[test]
#[ignore = "generated"]
fn generated_neighbours_gain_only_what_was_announced() {
    let seeds = seeds_or(FIXED_SEEDS);
    let (mut kept, mut broken) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, (BTreeSet<u64>, String)>::new());
    for (seed, findings) in in_parallel(seeds.clone(), |seed| (seed, run(seed))) {
        for (group, breach) in findings {
            match breach {
                None => *kept.entry(group).or_default() += 1,
                Some(breach) => {
                    let first = format!("QUORATE_SEEDS={seed}..{}: {breach}", seed + 1);
                    broken.entry(group).or_insert((BTreeSet::new(), first)).0.insert(seed);
                }
            }
        }
    }
    eprintln!("Announced: {kept:#?}");
    let failures = broken.iter().map(|(group, (seeds, first))| format!("\nBROKEN {group}, in {seeds:?}\n{first}\n"));
    assert!(broken.is_empty(), "{}", String::from_iter(failures));
    let missed = Vec::from_iter(REACHED.into_iter().filter(|group| !kept.contains_key(*group)));
    assert!(missed.is_empty() || seeds != FIXED_SEEDS, "never reached: {missed:?}");
}

fn run(seed: u64) -> Vec<Finding> {
    let servers = UPSTREAMS.map(|name| {
        Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, move |_| Reply {
            headers: vec![("content-type", "application/json".to_owned())],
            body: json!({ "upstream": name, "card": CARD }).to_string().into(),
            ..Reply::default()
        })
    });
    let (mut world, mut resources) = Neighbourhood::open(seed, &servers);
    let (mut seen, mut findings) = (world.observe(&resources), Vec::new());
    for _ in 0..CHANGES {
        let Change { kind, next, announcements } = world.change(&resources);
        let (now, states) = (world.observe(&next), [&resources, &next]);
        let mut judge = |told: &Announcement, what: &str, holds: bool, evidence: &dyn Fn() -> String| {
            let (rows, notes) = (json!(told.rows), &told.notes);
            let breach =
                || format!("{}\nbefore: {resources}\nafter: {next}\n{:?} {rows}\n{notes:#?}", evidence(), told.team);
            findings.push((format!("{}, {kind}: {what}", told.source), (!holds).then(breach)));
        };
        for told in announcements.iter().filter(|told| told.team.is_some()) {
            let name = foreign_name(told, states);
            judge(told, "secrecy", name.is_none(), &|| format!("the team learns {name:?}"));
        }
        for ((probe, old), new) in world.probes.clone().into_iter().zip(&seen).zip(&now) {
            let readings = announcements.iter().map(|told| Reading { told, states, probe });
            let Some(new) = new else {
                for reading in readings.filter(|reading| old.is_some() && reading.must_name_loss()) {
                    judge(reading.told, "loss", reading.names_loss(), &|| format!("{probe:?} is now rejected"));
                }
                continue;
            };
            for gain in gains_between(old.as_ref(), new) {
                let [route, named] = [probe.path.0, probe.path.1].map(|path| world.route_of(&next, probe, path));
                for reading in readings.clone() {
                    let holds = reading.names_gain(gain, [&route, &named], text(new, "upstream"));
                    judge(reading.told, gain, holds, &|| format!("{probe:?} on {route}: {old:?} became {new}"));
                }
            }
        }
        (resources, seen) = (next, now);
    }
    findings
}

/// `old` is `None` if the request was rejected.
fn gains_between(old: Option<&Value>, new: &Value) -> Vec<&'static str> {
    let Some(old) = old else { return vec!["admission"] };
    let digits = |body: &Value| text(body, "card").matches(char::is_numeric).count();
    let gains = [("upstream", old["upstream"] != new["upstream"]), ("mask", digits(new) > digits(old))];
    gains.into_iter().filter_map(|(gain, is_gained)| is_gained.then_some(gain)).collect()
}

/// A route or consumer outside the reader's team that it is told of.
fn foreign_name(told: &Announcement, states: [&Resources; 2]) -> Option<&'static str> {
    let all = format!("{:?} {:?}", told.rows, told.notes);
    let words = BTreeSet::from_iter(all.split(|letter: char| !letter.is_alphanumeric()));
    let ids = ROUTES.map(|name| ("routes", name)).into_iter().chain(CONSUMERS.map(|name| ("consumers", name)));
    let mut foreign = ids.filter(|(section, name)| states.iter().all(|it| it.team_of(section, name) != told.team));
    foreign.find(|(_, name)| words.contains(name)).map(|(_, name)| name)
}

impl Reading<'_> {
    /// `route` has the request now, and `named` has its usual spelling.
    fn names_gain(&self, gain: &str, [route, named]: [&str; 2], upstream: &str) -> bool {
        let all = || self.told.notes.iter().filter(|note| !is_loss(note));
        let is_uncompared = all().any(|note| {
            (note.contains("may move to or from") && self.names_caller(note))
                || (note.starts_with("other spellings") && self.is_respelled() && self.names_former_route(note))
        });
        let is_of_port = |port| all().any(|it| it.contains(&format!("port {port} may gain")) && it.contains(route));
        // A team is told nothing further of a request that touches a route outside it.
        let is_outside = all().any(|note| {
            let is_on = |route: &str| match self.sees("routes", route) {
                true => note.contains(&format!("route {route}")) && note.contains("a route outside the team"),
                false => note.contains("route outside the team"),
            };
            let is_accepted = note.contains("routes outside the team that accept") && self.names_caller(note);
            is_on(route) || (is_accepted && self.may_meet_foreign_route())
        });
        let on = |route: &str| {
            let words = format!("route {route}");
            all().filter(move |note| note.contains(&words))
        };
        let team = self.probe.consumer.and_then(|name| self.states[1].team_of("consumers", name));
        let is_admitted = |route: &str| {
            self.has_row(route, "gains")
                || team.is_some_and(|team| on(route).any(|note| note.contains(&format!("the team {team} may gain"))))
                || on(route).any(|note| note.contains("outside the team may gain the route") && self.names_caller(note))
        };
        is_uncompared
            || is_outside
            || self.probe.port.is_some_and(is_of_port)
            || match gain {
                "upstream" => on(route).any(|note| note.contains(&format!("the upstream {upstream}"))),
                "mask" => on(route).any(|note| note.contains("mask") && self.names_caller(note)),
                // A request in another spelling also needs the route that names its path.
                _ => {
                    on(route).any(|note| note.starts_with("requests") && self.names_caller(note))
                        || is_admitted(route)
                        || is_admitted(named)
                }
            }
    }

    /// Only `diff` names losses, and for a team those of its own callers on its own routes.
    fn must_name_loss(&self) -> bool {
        self.told.source.ends_with("diff")
            && self.probe.consumer.is_none_or(|name| self.sees("consumers", name))
            && !self.may_meet_foreign_route()
    }

    fn names_loss(&self) -> bool {
        let is_named = |note: &String| {
            let is_for_all = !note.contains("may lose them") || self.names_loser(note);
            (note.contains("may move to or from") && self.names_caller(note))
                || (note.starts_with("other spellings") && self.is_respelled())
                || self.probe.port.is_some_and(|port| note.contains(&format!("port {port} may lose")))
                || (is_loss(note) && note.starts_with("requests") && is_for_all && self.names_former_route(note))
        };
        self.told.notes.iter().any(is_named)
            || self.states.iter().flat_map(|state| self.matching_routes(state)).any(|it| self.has_row(it, "loses"))
    }

    fn names_loser(&self, note: &str) -> bool {
        let caller = self.probe.consumer.unwrap_or("callers without a credential");
        note.contains(": callers may lose") || note.contains(caller)
    }

    /// Whether a note that names who gains includes this caller.
    fn names_caller(&self, note: &str) -> bool {
        let own =
            self.probe.consumer.map(|it| if self.sees("consumers", it) { it } else { "callers outside the team" });
        ["anyone", "every caller", "a mask may no longer apply", "were guarded by", "were rejected"]
            .into_iter()
            .chain(own)
            .any(|words| note.contains(words))
    }

    fn names_former_route(&self, note: &str) -> bool {
        let name = |route| if self.sees("routes", route) { route } else { "a route outside the team" };
        self.matching_routes(self.states[0]).any(|route| note.contains(name(route)))
    }

    fn may_meet_foreign_route(&self) -> bool {
        self.states.iter().flat_map(|state| self.matching_routes(state)).any(|route| !self.sees("routes", route))
    }

    /// The routes whose path matches the probe in either spelling. A route for other methods guards it too.
    fn matching_routes<'s>(&self, state: &'s Resources) -> impl Iterator<Item = &'static str> + use<'s> {
        let (written, usual) = self.probe.path;
        ROUTES.into_iter().filter(move |name| {
            let pattern = state.file["routes"][name]["paths"][0].as_str();
            pattern.is_some_and(|pattern| matches(pattern, written) || matches(pattern, usual))
        })
    }

    fn has_row(&self, route: &str, field: &str) -> bool {
        let method = json!(if self.probe.method == METHODS[2] { "OTHER" } else { self.probe.method });
        self.told.rows.iter().filter(|row| row["route"] == route).any(|row| {
            (row["anyone"] == true || row["consumer"] == json!(self.probe.consumer))
                && [field, "depends"].iter().any(|field| list(row, field).contains(&method))
        })
    }

    fn is_respelled(&self) -> bool {
        self.probe.path.0 != self.probe.path.1
    }

    fn sees(&self, section: &str, name: &str) -> bool {
        self.told.team.is_none() || self.states.iter().any(|state| state.team_of(section, name) == self.told.team)
    }
}

fn is_loss(note: &str) -> bool {
    note.contains(" lose ")
}

fn matches(pattern: &str, path: &str) -> bool {
    let (mut parts, mut segments) = (pattern.split('/').peekable(), path.split('/'));
    while let Some(part) = parts.next_if(|part| *part != "{*rest}") {
        if !segments.next().is_some_and(|segment| segment == part || part.starts_with('{')) {
            return false;
        }
    }
    parts.next().is_some() == segments.next().is_some()
}
