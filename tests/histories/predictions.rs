//! The part of the request oracle that needs a real node: `explain`, `diff` and the view of a customer must agree with
//! real responses. Each seed changes a listener's CAs, path conditions, an upstream's header rules, default limits and a
//! group of MCP tools. The laws compare responses with predictions, so they need no model.

mod world;

use crate::{in_parallel, seeds_or};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};
use tests::json::{Value, json, list, text};
use world::{BASE, CONSUMERS, FORGED, GROUP, Observation, PredictedSite, Probe, QUOTA};

const FIXED_SEEDS: Range<u64> = 0..3;
const CHANGES: usize = 16;
/// The fixed seeds must check each of these.
const REACHED: [&str; 11] = [
    "explain: 0",
    "explain: 401",
    "explain: 403",
    "explain: 429",
    "explain: admission by certificate",
    "view: admission",
    "view: quota",
    "diff: gain",
    "diff: loss",
    "diff: row",
    "diff: header",
];

/// How often each law was checked, and the first evidence against each.
#[derive(Default)]
struct Verdicts {
    checked: BTreeMap<String, usize>,
    broken: BTreeMap<String, String>,
}

/// What `diff` said of a change, as the laws read it for one request.
struct Preview<'p> {
    reply: &'p Value,
    port: u16,
    probe: Probe,
}

#[test]
#[ignore = "generated"]
fn generated_predictions_agree_with_responses() {
    let seeds = seeds_or(FIXED_SEEDS);
    let mut checked = BTreeMap::<_, usize>::new();
    let mut broken = BTreeMap::<_, (BTreeSet<u64>, String)>::new();
    for (seed, verdicts) in in_parallel(seeds.clone(), |seed| (seed, run(seed))) {
        verdicts.checked.into_iter().for_each(|(law, count)| *checked.entry(law).or_default() += count);
        for (law, evidence) in verdicts.broken {
            let first = format!("QUORATE_SEEDS={seed}..{}: {evidence}", seed + 1);
            broken.entry(law).or_insert((BTreeSet::new(), first)).0.insert(seed);
        }
    }
    eprintln!("Checked: {checked:#?}");
    let failures = broken.iter().map(|(law, (seeds, first))| format!("\nBROKEN {law}, in {seeds:?}\n{first}\n"));
    assert!(broken.is_empty(), "{}", String::from_iter(failures));
    let missed = Vec::from_iter(REACHED.into_iter().filter(|law| !checked.contains_key(*law)));
    assert!(missed.is_empty() || seeds != FIXED_SEEDS, "never reached: {missed:?}");
}

fn run(seed: u64) -> Verdicts {
    let (mut world, probes, mut verdicts) = (PredictedSite::open(seed), world::probes(), Verdicts::default());
    let mut earlier = Vec::from_iter(probes.iter().map(|probe| world.observe(*probe)));
    for _ in 0..CHANGES {
        let before = world.file.clone();
        let reply = world.change();
        let present = Vec::from_iter(probes.iter().map(|probe| world.observe(*probe)));
        let views = BTreeMap::from(CONSUMERS.map(|name| (name, world.view_of(name))));
        for ((&probe, old), new) in probes.iter().zip(&earlier).zip(&present) {
            let view = views.get(new.told("consumer"));
            let preview = Preview { reply: &reply, port: world.port, probe };
            let of_view = view.into_iter().flat_map(|view| viewed(view, new));
            for (law, holds) in explained(probe, new).into_iter().chain(of_view).chain(preview.judge(old, new)) {
                if !holds {
                    verdicts.broken.entry(law.clone()).or_insert_with(|| {
                        let rows = &reply["access"];
                        let notes = &reply["access_notes"];
                        let view = json!(view);
                        let files = format!("before: {before}\nafter: {}", world.file);
                        format!("{probe:?}\nwas: {old:?}\nis: {new:?}\ndiff: {rows} {notes}\nview: {view}\n{files}")
                    });
                }
                *verdicts.checked.entry(law).or_default() += 1;
            }
        }
        earlier = present;
    }
    verdicts
}

/// `explain` has the status of a request. For an admitted one it also has the route, upstream, consumer and quota.
fn explained(probe: Probe, seen: &Observation) -> Vec<(String, bool)> {
    let is_predicted = match seen.status {
        0 => seen.explained.to_string().contains("TLS handshake"),
        200 => seen.explained["allowed"] == true,
        status => seen.told("reason").starts_with(&status.to_string()),
    };
    let mut laws = vec![(format!("explain: {}", seen.status), is_predicted)];
    if seen.status == 200 && is_predicted {
        let is_same = ["route", "upstream", "consumer"].iter().all(|field| seen.arrived[*field] == seen.told(field));
        let has_quota = list(&seen.explained, "limits").iter().any(|it| it["limit"] == QUOTA);
        let is_certified = probe.certificate.is_some_and(|name| seen.arrived["consumer"] == name);
        let law = if is_certified { "explain: admission by certificate" } else { "explain: admission" };
        laws.push((law.to_owned(), is_same && has_quota == seen.is_counted));
    }
    laws
}

/// The view has an obstacle on a route exactly if the quota rejects there, and lists the quota if it counts a request.
fn viewed(view: &Value, seen: &Observation) -> Option<(String, bool)> {
    let route = json!(seen.told("route"));
    let covers = |one: &&Value| list(one, "routes").is_empty() || list(one, "routes").contains(&route);
    let obstacle = list(view, "obstacles").iter().find(covers);
    let has_quota = list(view, "limits").iter().any(|it| it["name"] == QUOTA && it["on_routes"] == true);
    let (law, holds) = match seen.status {
        200 => ("view: admission", obstacle.is_none() && view["passing"] != "none" && (has_quota || !seen.is_counted)),
        429 => ("view: quota", obstacle.is_some_and(|it| it["status"] == 429 && it["limit"] == QUOTA) && has_quota),
        _ => return None,
    };
    Some((law.to_owned(), holds))
}

impl Observation {
    /// A field of the explanation. An error has none.
    fn told(&self, field: &str) -> &str {
        self.explained[field].as_str().unwrap_or_default()
    }

    /// `diff` does not compare limits.
    const fn is_permitted(&self) -> bool {
        matches!(self.status, 200 | 429)
    }
}

impl Preview<'_> {
    /// Whatever changes for the request was announced, and no row promises what does not happen.
    fn judge(&self, old: &Observation, new: &Observation) -> Vec<(String, bool)> {
        let from = old.told("route");
        let to = new.told("route");
        let mut laws = Vec::new();
        match (old.is_permitted(), new.is_permitted()) {
            (false, true) => laws.push(("diff: gain", self.announces(to, "gains") || self.leaves_open(old))),
            (true, false) => laws.push(("diff: loss", self.announces(from, "loses") || self.leaves_open(new))),
            _ => {}
        }
        if (old.status, new.status) == (200, 200) {
            let has_moved = old.arrived["upstream"] != new.arrived["upstream"];
            if has_moved {
                let words = format!("the upstream {}", text(&new.arrived, "upstream"));
                laws.push(("diff: upstream", self.notes_on(to).any(|note| note.contains(&words))));
            } else if old.arrived["tenant"] != FORGED && new.arrived["tenant"] == FORGED {
                laws.push(("diff: header", self.notes_on(to).any(|note| note.contains("`headers`"))));
            }
        }
        // A row is about the requests that its route gets from its caller.
        for (seen, field) in [(old, "gains"), (new, "loses")] {
            let caller = self.probe.key.or(self.probe.certificate);
            let is_own = |row: &Value| caller.map_or(row["anyone"] == true, |name| row["consumer"] == name);
            if self.rows_on(seen.told("route"), field).any(is_own) {
                laws.push(("diff: row", !seen.is_permitted()));
            }
        }
        laws.into_iter().map(|(law, holds)| (law.to_owned(), holds)).collect()
    }

    /// `field` is `gains` or `loses`. A call of a tool needs its group and the base route.
    fn announces(&self, route: &str, field: &str) -> bool {
        let is_loss = field == "loses";
        let caller = json!(self.probe.key.or(self.probe.certificate));
        let is_own = |row: &Value| row["anyone"] == true || row["consumer"] == caller;
        let says_loss = |note: &str| note.contains(" lose ") || note.contains("no longer serves");
        let fits = |note: &str| if is_loss { says_loss(note) } else { !note.contains(" lose ") };
        let of_port = format!("port {} may {}", self.port, if is_loss { "lose" } else { "gain" });
        (self.probe.is_on_side && self.notes().any(|note| note.contains(&of_port)))
            || [route].into_iter().chain((route == GROUP).then_some(BASE)).any(|route| {
                [field, "depends"].into_iter().any(|field| self.rows_on(route, field).any(is_own))
                    || self.notes_on(route).any(|note| fits(note) || note.contains("was not compared"))
            })
    }

    /// Whether a guard rejects the request for another spelling of its path, and `diff` says that it did not compare those.
    fn leaves_open(&self, rejected: &Observation) -> bool {
        rejected.told("reason").contains("may interpret the path")
            && self.notes().any(|note| note.starts_with("other spellings") && note.contains("were not compared"))
    }

    fn rows_on(&self, route: &str, field: &str) -> impl Iterator<Item = &Value> {
        let rows = list(self.reply, "access").iter();
        rows.filter(move |row| row["route"] == route && list(row, field).contains(&json!(self.probe.method)))
    }

    fn notes_on(&self, route: &str) -> impl Iterator<Item = &str> {
        let words = format!("route {route}");
        self.notes().filter(move |note| note.contains(&words))
    }

    fn notes(&self) -> impl Iterator<Item = &str> {
        list(self.reply, "access_notes").iter().filter_map(Value::as_str)
    }
}
