//! The law Gain: whatever a request gains across a change, `diff` had announced. A gain is admission, another upstream
//! or a lifted mask. Each seed edits overlapping routes in front of two real servers. The law compares responses, so it
//! needs no model.

use crate::{
    generate::below,
    in_parallel,
    run::applying,
    seeds_or,
    site::{FIRST_ADMIN, Site},
};
use std::{collections::BTreeMap, net::Ipv4Addr, ops::Range};
use tests::{
    Upstream,
    json::{Value, json, list, text},
    upstream::Reply,
};

const FIXED_SEEDS: Range<u64> = 0..3;
const CHANGES: usize = 10;

const ROUTES: [&str; 4] = ["north", "east", "south", "west"];
const UPSTREAMS: [&str; 2] = ["blue", "green"];
const CONSUMERS: [&str; 2] = ["abe", "zed"];
const PATTERNS: [&str; 7] = ["/{*rest}", "/{*rest}", "/a/{*rest}", "/a/{id}", "/a/b", "/{area}/b", "/c"];
const HOST_PATTERNS: [&[&str]; 5] = [&[], &[], &[], &["www.example.com"], &["*.example.com"]];
const ACTIONS: [&[&str]; 5] =
    [&[], &["GET"], &["GET", "SEE-CARDS"], &["GET", "POST"], &["GET", "POST", "PUT", "PATCH", "DELETE"]];
const FIELDS: [&str; 9] = ["match", "hosts", "hosts", "paths", "paths", "methods", "upstream", "authenticate", "mask"];

const HOSTS: [&str; 3] = ["www.example.com", "api.example.com", "example.org"];
/// Each path, and the spelling that routes name.
const PATHS: [(&str, &str); 8] = [
    ("/a/b", "/a/b"),
    ("/a/7", "/a/7"),
    ("/a/7/8", "/a/7/8"),
    ("/c", "/c"),
    ("/d/b", "/d/b"),
    ("/d", "/d"),
    ("/A/7", "/a/7"),
    ("/c/", "/c"),
];
/// No route and no policy names the last.
const METHODS: [&str; 3] = ["GET", "POST", "PROPFIND"];
const CARD: &str = "4111111111114711";

#[derive(Clone, Copy, Debug)]
struct Probe {
    consumer: Option<&'static str>,
    method: &'static str,
    host: &'static str,
    path: (&'static str, &'static str),
}

struct Neighbourhood {
    random: u64,
    site: Site,
    keys: BTreeMap<&'static str, String>,
    probes: Vec<Probe>,
}

#[test]
fn generated_neighbours_gain_only_what_was_announced() {
    let results = in_parallel(seeds_or(FIXED_SEEDS), |seed| {
        run(seed).map_err(|failure| format!("QUORATE_SEEDS={seed}..{}: {failure}\n", seed + 1))
    });
    let failures: String = results.iter().filter_map(|result| result.clone().err()).collect();
    assert!(failures.is_empty(), "{failures}");
    let mut gains = BTreeMap::<_, usize>::new();
    results.into_iter().flatten().flatten().for_each(|gain| *gains.entry(gain).or_default() += 1);
    eprintln!("Announced: {gains:?}");
    assert!(!gains.is_empty() || seeds_or(FIXED_SEEDS) != FIXED_SEEDS, "no request gained anything");
}

/// Whether a probe is respelled, and a note names a route of its usual spelling. A route for other methods guards it too.
fn names_guard(note: &str, file: &Value, probe: Probe) -> bool {
    let (written, usual) = probe.path;
    let matches = |pattern: &Value| {
        let mut segments = usual.split('/');
        let mut parts = pattern.as_str().unwrap().split('/').peekable();
        while let Some(part) = parts.next_if(|part| *part != "{*rest}") {
            if !segments.next().is_some_and(|segment| segment == part || part.starts_with('{')) {
                return false;
            }
        }
        parts.next().is_some() == segments.next().is_some()
    };
    let paths_of = |name: &str| file["routes"][name]["paths"].as_array().into_iter().flatten();
    written != usual && ROUTES.iter().filter(|name| note.contains(**name)).any(|name| paths_of(name).any(matches))
}

/// Returns the kind of each gain.
fn run(seed: u64) -> Result<Vec<&'static str>, String> {
    let servers = UPSTREAMS.map(|name| {
        Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, move |_| Reply {
            headers: vec![("content-type", "application/json".to_owned())],
            body: json!({ "upstream": name, "card": CARD }).to_string().into(),
            ..Reply::default()
        })
    });
    let (mut world, mut file) = Neighbourhood::open(seed, &servers);
    let (mut seen, mut gains) = (world.observe(), Vec::new());
    for _ in 0..CHANGES {
        let (next, preview) = world.change(&file);
        let now = world.observe();
        let mut routes = BTreeMap::new();
        for ((probe, old), new) in world.probes.clone().into_iter().zip(&seen).zip(&now) {
            let Some(new) = new else { continue };
            for gain in gains_between(old.as_ref(), new) {
                let [route, named] = [probe.path.0, probe.path.1].map(|path| {
                    let key = (probe.method, probe.host, path, probe.consumer);
                    routes.entry(key).or_insert_with(|| world.route_of(key)).clone()
                });
                let notes = list(&preview, "access_notes").iter().filter_map(Value::as_str);
                let is_uncompared = notes.clone().any(|it| {
                    (it.contains("may move to or from") && names_caller(it, probe))
                        || (it.starts_with("other spellings") && names_guard(it, &file, probe))
                });
                let mut notes = notes.filter(|note| note.contains(&format!("route {route}")));
                let is_announced = match gain {
                    _ if is_uncompared => true,
                    "upstream" => notes.any(|it| it.contains(&format!("the upstream {}", text(new, "upstream")))),
                    "mask" => notes.any(|it| it.contains("mask") && names_caller(it, probe)),
                    // A request in another spelling also needs the route that names its path.
                    _ => {
                        notes.any(|it| it.starts_with("requests") && names_caller(it, probe))
                            || [&route, &named].iter().any(|route| has_row(&preview, route, probe))
                    }
                };
                if !is_announced {
                    let (rows, notes) = (&preview["access"], &preview["access_notes"]);
                    return Err(format!(
                        "a gain of {gain} is announced\n{probe:?} on {route}: {old:?} became {new}\n\
                         before: {file}\nafter: {next}\n{rows}\n{notes}"
                    ));
                }
                gains.push(gain);
            }
        }
        (file, seen) = (next, now);
    }
    Ok(gains)
}

/// `old` is `None` if the request was rejected.
fn gains_between(old: Option<&Value>, new: &Value) -> Vec<&'static str> {
    let Some(old) = old else { return vec!["admission"] };
    let digits = |body: &Value| text(body, "card").matches(char::is_numeric).count();
    let gains = [("upstream", old["upstream"] != new["upstream"]), ("mask", digits(new) > digits(old))];
    gains.into_iter().filter_map(|(gain, is_gained)| is_gained.then_some(gain)).collect()
}

/// Whether a note that names who gains includes this caller.
fn names_caller(note: &str, probe: Probe) -> bool {
    ["anyone", "every caller", "a mask may no longer apply", "were guarded by", "were rejected"]
        .into_iter()
        .chain(probe.consumer)
        .any(|words| note.contains(words))
}

fn has_row(preview: &Value, route: &str, probe: Probe) -> bool {
    let method = json!(if probe.method == METHODS[2] { "OTHER" } else { probe.method });
    let mut rows = list(preview, "access").iter().filter(|row| row["route"] == route);
    rows.any(|row| {
        (row["anyone"] == true || row["consumer"] == json!(probe.consumer))
            && ["gains", "depends"].iter().any(|field| list(row, field).contains(&method))
    })
}

impl Neighbourhood {
    fn open(seed: u64, servers: &[Upstream; 2]) -> (Self, Value) {
        let mut probes = Vec::new();
        for consumer in CONSUMERS.map(Some).into_iter().chain([None]) {
            for (host, path) in HOSTS.into_iter().flat_map(|host| PATHS.map(|path| (host, path))) {
                probes.extend(METHODS.map(|method| Probe { consumer, method, host, path }));
            }
        }
        let mut world = Self { random: seed, site: Site::start(), keys: BTreeMap::new(), probes };
        let mut file = json!({ "routes": {}, "consumers": { "abe": { "roles": ["staff"] }, "zed": {} } });
        for (name, server) in UPSTREAMS.into_iter().zip(servers) {
            file["upstreams"][name] = json!({ "targets": [server.url()] });
        }
        loop {
            ROUTES.into_iter().for_each(|name| file["routes"][name] = world.route());
            CONSUMERS.into_iter().for_each(|name| file["policies"][name] = world.permit(name));
            if world.apply(&file).is_some() {
                break;
            }
        }
        for name in CONSUMERS {
            let body = json!({ "consumer": name, "write": world.site.request_id() });
            let (_, created) = world.site.call(FIRST_ADMIN, "keys/create", &body);
            world.keys.insert(name, text(&created, "key").to_owned());
        }
        (world, file)
    }

    /// Applies the first edit that the node accepts: it rejects routes that it cannot tell apart. Returns the new file
    /// and its preview.
    fn change(&mut self, file: &Value) -> (Value, Value) {
        loop {
            let mut next = file.clone();
            (0..=self.pick(&[0, 0, 1])).for_each(|_| self.edit(&mut next));
            if let Some(preview) = (next != *file).then(|| self.apply(&next)).flatten() {
                return (next, preview);
            }
        }
    }

    fn edit(&mut self, file: &mut Value) {
        let (name, consumer, upstream) = (self.pick(&ROUTES), self.pick(&CONSUMERS), self.pick(&UPSTREAMS));
        match below(&mut self.random, 14) {
            _ if file["routes"][name].is_null() => file["routes"][name] = self.route(),
            0 => drop(file["routes"].as_object_mut().unwrap().remove(name)),
            1..=3 => file["policies"][consumer] = self.permit(consumer),
            4 | 6 => file["consumers"][consumer] = self.pick(&[json!({}), json!({ "roles": ["staff"] })]),
            5 => {
                file["upstreams"][upstream]["exact_paths"] = (file["upstreams"][upstream]["exact_paths"] != true).into()
            }
            _ => {
                let field = self.pick(&FIELDS);
                self.set(&mut file["routes"][name], field);
            }
        }
    }

    fn route(&mut self) -> Value {
        let mut route = json!({});
        FIELDS.into_iter().for_each(|field| self.set(&mut route, field));
        route
    }

    fn set(&mut self, route: &mut Value, field: &str) {
        let mask = |unless: &str, value: Value| json!([{ "fields": ["card"], unless: value }]);
        route[field] = match field {
            "hosts" => json!(self.pick(&HOST_PATTERNS)),
            "match" => self.pick(&[json!([]), json!([]), json!([]), json!({ "role": "staff" })]),
            "paths" => json!([self.pick(&PATTERNS)]),
            "methods" => self.pick(&[json!([]), json!([]), json!([]), json!(["GET"]), json!(["POST"])]),
            "upstream" => json!(self.pick(&[UPSTREAMS[0], UPSTREAMS[0], UPSTREAMS[1]])),
            "authenticate" => json!([self.pick(&["api_key", "api_key", "none"])]),
            _ => self.pick(&[
                json!([]),
                json!([]),
                json!([{ "fields": ["card"] }]),
                json!([{ "fields": ["card"], "with": "last4" }, { "fields": ["card"] }]),
                mask("unless_roles", json!(["staff"])),
                mask("unless_permitted", json!("SEE-CARDS")),
                mask("unless_permitted", json!("SEE-CARDS")),
            ]),
        };
        route.as_object_mut().unwrap().retain(|_, value| *value != json!([]));
    }

    fn permit(&mut self, consumer: &str) -> Value {
        let actions = Vec::from_iter(self.pick(&ACTIONS).iter().map(|action| format!(r#"Action::"{action}""#)));
        let action = if actions.is_empty() { String::new() } else { format!(" in [{}]", actions.join(", ")) };
        format!(r#"permit(principal == Consumer::"{consumer}", action{action}, resource);"#).into()
    }

    /// Returns the preview of a file, or `None` if the node rejects it.
    fn apply(&mut self, file: &Value) -> Option<Value> {
        let mut body = applying(&file.to_string());
        (body["prune"], body["compare_access"], body["dry_run"]) = (true.into(), true.into(), true.into());
        let (status, preview) = self.site.call(FIRST_ADMIN, "resources/apply", &body);
        assert!(status < 500, "{preview}");
        (status == 200).then_some(())?;
        (body["dry_run"], body["write"]) = (false.into(), self.site.request_id());
        let (status, response) = self.site.call(FIRST_ADMIN, "resources/apply", &body);
        assert_eq!(status, 200, "{response}");
        Some(preview)
    }

    /// The body of each probe that is admitted.
    fn observe(&mut self) -> Vec<Option<Value>> {
        let requests = Vec::from_iter(self.probes.iter().map(|Probe { consumer, method, host, path }| {
            let key = consumer.map_or(String::new(), |name| format!("x-api-key: {}\r\n", self.keys[name]));
            format!("{method} {} HTTP/1.1\r\nhost: {host}\r\n{key}\r\n", path.0)
        }));
        let responses = self.site.gateway.ask_all(&requests).expect("the gateway responds");
        responses.iter().map(|response| (response.status == 200).then(|| response.json())).collect()
    }

    fn route_of(&mut self, (method, host, path, consumer): (&str, &str, &str, Option<&str>)) -> String {
        let key = consumer.map_or("", |name| &self.keys[name]);
        let body = json!({ "method": method, "url": format!("http://{host}{path}"), "key": key });
        text(&self.site.call(FIRST_ADMIN, "resources/explain", &body).1, "route").to_owned()
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[below(&mut self.random, items.len())].clone()
    }
}
