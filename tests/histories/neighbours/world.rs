//! The node of one seed, its requests, and the changes that are drawn for it.

use crate::{
    generate::below,
    run::applying,
    site::{FIRST_ADMIN, Site},
    step::Number,
    wire::Wire,
};
use std::collections::BTreeMap;
use tests::{
    Upstream,
    free_port::free_port,
    json::{Value, json, text},
};

pub const ROUTES: [&str; 4] = ["north", "east", "south", "west"];
pub const UPSTREAMS: [&str; 2] = ["blue", "green"];
pub const CONSUMERS: [&str; 2] = ["abe", "zed"];
const POLICIES: [&str; 3] = ["first", "second", "ban"];
const LISTENERS: [&str; 2] = ["front", "back"];
/// Each team, its host, and the certificate of its operator.
const TEAMS: [(&str, &str, Number); 2] = [("red", HOSTS[0], 1), ("gold", HOSTS[1], 2)];
const PATTERNS: [&str; 7] = ["/{*rest}", "/{*rest}", "/a/{*rest}", "/a/{id}", "/a/b", "/{area}/b", "/c"];
const HOST_PATTERNS: [&[&str]; 5] = [&[], &[], &[], &["www.example.com"], &["*.example.com"]];
const ACTIONS: [&[&str]; 5] =
    [&[], &["GET"], &["GET", "SEE-CARDS"], &["GET", "POST"], &["GET", "POST", "PUT", "PATCH", "DELETE"]];
const FIELDS: [&str; 11] = [
    "match",
    "hosts",
    "hosts",
    "paths",
    "paths",
    "methods",
    "upstream",
    "authenticate",
    "mask",
    "listeners",
    "accept_teams",
];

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
pub const METHODS: [&str; 3] = ["GET", "POST", "PROPFIND"];

type Team = Option<&'static str>;

#[derive(Clone, Copy, Debug)]
pub struct Probe {
    pub consumer: Option<&'static str>,
    pub method: &'static str,
    pub host: &'static str,
    pub path: (&'static str, &'static str),
    /// `None` for the node's own port.
    pub port: Option<u16>,
}

/// All resources, and the teams of those that have one.
#[derive(Clone, PartialEq)]
pub struct Resources {
    pub file: Value,
    teams: BTreeMap<(&'static str, &'static str), &'static str>,
}

/// What one reader was told of a change.
pub struct Announcement {
    /// `diff`, `a team's diff`, `delete` or `a team's delete`.
    pub source: &'static str,
    pub team: Team,
    pub rows: Vec<Value>,
    pub notes: Vec<String>,
}

pub struct Change {
    /// `edit`, `listeners`, `move` or `deletion`.
    pub kind: &'static str,
    pub next: Resources,
    pub announcements: Vec<Announcement>,
}

pub struct Neighbourhood {
    random: u64,
    site: Site,
    keys: BTreeMap<&'static str, String>,
    /// The teams that changes are drawn for. One seed in three has none.
    owners: &'static [Team],
    /// Two of them belong to the listeners.
    ports: [u16; 3],
    pub probes: Vec<Probe>,
}

impl Resources {
    pub fn team_of(&self, section: &str, name: &str) -> Team {
        self.teams.iter().find(|(id, _)| **id == (section, name)).map(|(_, team)| *team)
    }

    /// The body of an `apply --prune` of one owner's resources.
    fn applying(&self, team: Team) -> Value {
        let mut file = self.file.clone();
        for (section, resources) in file.as_object_mut().unwrap() {
            resources.as_object_mut().unwrap().retain(|name, _| self.team_of(section, name) == team);
        }
        let mut body = applying(&file.to_string());
        (body["prune"], body["owner"]) = (true.into(), team.unwrap_or_default().into());
        body
    }

    fn give(&mut self, id: (&'static str, &'static str), team: Team) {
        self.teams.remove(&id);
        self.teams.extend(team.map(|team| (id, team)));
    }

    fn remove(&mut self, id: (&'static str, &'static str)) {
        self.file[id.0].as_object_mut().unwrap().remove(id.1);
        self.give(id, None);
    }

    fn listener_at(&self, port: u16) -> Option<&'static str> {
        LISTENERS.into_iter().find(|name| self.file["listeners"][name]["port"] == port)
    }
}

impl std::fmt::Display for Resources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.file, self.teams)
    }
}

impl Neighbourhood {
    pub fn open(seed: u64, servers: &[Upstream; 2]) -> (Self, Resources) {
        let (mut probes, ports) = (Vec::new(), [(); 3].map(|()| free_port()));
        for consumer in CONSUMERS.map(Some).into_iter().chain([None]) {
            for (host, path) in HOSTS.into_iter().flat_map(|host| PATHS.map(|path| (host, path))) {
                let probe = Probe { consumer, method: METHODS[0], host, path, port: None };
                probes.extend(METHODS.map(|method| Probe { method, ..probe }));
                probes
                    .extend(ports.map(|port| Probe { port: Some(port), ..probe }).iter().filter(|_| host == HOSTS[0]));
            }
        }
        probes.sort_by_key(|probe| probe.port);
        let owners: &[Team] =
            if seed.is_multiple_of(3) { &[None] } else { &[None, Some("red"), Some("red"), Some("gold")] };
        let mut world = Self { random: seed, site: Site::start(), keys: BTreeMap::new(), owners, ports, probes };
        let mut file = json!({ "routes": {}, "consumers": { "abe": { "roles": ["staff"] }, "zed": {} } });
        for (name, server) in UPSTREAMS.into_iter().zip(servers) {
            file["upstreams"][name] = json!({ "targets": [server.url()] });
        }
        for (name, port) in LISTENERS.into_iter().zip(ports) {
            file["listeners"][name] = json!({ "port": port });
        }
        for (name, host, _) in TEAMS.into_iter().filter(|team| owners.contains(&Some(team.0))) {
            let uses = ["upstream/blue", "upstream/green", "listener/front", "listener/back"];
            file["teams"][name] = json!({ "hosts": [host], "uses": uses });
        }
        let mut resources = Resources { file, teams: BTreeMap::new() };
        world.must("resources/apply", applying(&resources.file.to_string()));
        TEAMS.into_iter().filter(|team| owners.contains(&Some(team.0))).for_each(|team| world.add_operator(team));
        for name in CONSUMERS {
            let created = world.must("keys/create", json!({ "consumer": name }));
            world.keys.insert(name, text(&created, "key").to_owned());
        }
        resources.file["policies"] = json!({});
        let ids = ROUTES.map(|name| ("routes", name)).into_iter().chain(POLICIES.map(|name| ("policies", name)));
        for id in ids.filter(|id| id.1 != "ban") {
            resources = std::iter::repeat_with(|| world.create(&resources, id)).flatten().next().unwrap();
        }
        (world, resources)
    }

    fn add_operator(&mut self, (team, _, number): (&str, &str, Number)) {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
        let body = json!({ "name": team, "role": "operator", "team": team, "certificate_request_pem": request });
        let created = self.must("operators/create", body);
        self.site.certificates.insert(number, format!("{}{}", text(&created, "certificate_pem"), key.serialize_pem()));
    }

    fn create(&mut self, resources: &Resources, id: (&'static str, &'static str)) -> Option<Resources> {
        let (mut next, team) = (resources.clone(), self.pick(self.owners));
        next.file[id.0][id.1] = if id.0 == "routes" { self.route(team) } else { self.policy(id.1) };
        next.give(id, team);
        self.apply(next.applying(team), None).map(|_| next)
    }

    /// Makes the first change that the node accepts: it rejects routes that it cannot tell apart.
    pub fn change(&mut self, resources: &Resources) -> Change {
        loop {
            let mut next = resources.clone();
            let (kind, announcements) = match below(&mut self.random, 12) {
                0 => ("listeners", self.edit_listeners(&mut next)),
                1 => ("deletion", self.delete(&mut next)),
                2 | 3 => ("move", self.hand_over(&mut next)),
                _ => {
                    let team = self.pick(self.owners);
                    (0..=self.pick(&[0, 0, 1])).for_each(|_| self.edit(&mut next, team));
                    ("edit", (next != *resources).then(|| self.apply(next.applying(team), team)).flatten())
                }
            };
            if let Some(announcements) = announcements {
                return Change { kind, next, announcements };
            }
        }
    }

    /// Gives a listener the free port, or exchanges the ports of both.
    fn edit_listeners(&mut self, next: &mut Resources) -> Option<Vec<Announcement>> {
        let (name, port) = (self.pick(&LISTENERS), self.pick(&self.ports.clone()));
        if let Some(other) = next.listener_at(port) {
            (other != name).then_some(())?;
            next.file["listeners"][other] = next.file["listeners"][name].clone();
        }
        next.file["listeners"][name] = json!({ "port": port });
        self.apply(next.applying(None), None)
    }

    /// Moves a route, a policy or a consumer into a team, out of it, or to the other one.
    fn hand_over(&mut self, next: &mut Resources) -> Option<Vec<Announcement>> {
        let ids =
            [("routes", self.pick(&ROUTES)), ("policies", self.pick(&POLICIES)), ("consumers", self.pick(&CONSUMERS))];
        let (id @ (section, name), team) = (self.pick(&ids), self.pick(self.owners));
        (!next.file[section][name].is_null() && next.team_of(section, name) != team).then_some(())?;
        if section == "routes" && team.is_some() {
            self.set(&mut next.file[section][name], "hosts", team);
        }
        next.give(id, team);
        let mut body = applying(&json!({ section: { name: next.file[section][name] } }).to_string());
        (body["owner"], body["take_over"]) = (team.unwrap_or_default().into(), true.into());
        self.apply(body, None)
    }

    /// Deletes a route or a policy as `quoratectl routes delete` does. The command's own notices are its announcement.
    fn delete(&mut self, next: &mut Resources) -> Option<Vec<Announcement>> {
        let ids = [("route", "routes", self.pick(&ROUTES)), ("policy", "policies", self.pick(&POLICIES))];
        let (kind, section, name) = self.pick(&ids);
        let team = next.team_of(section, name).filter(|_| self.pick(&[true, false]));
        let body = json!({ "kind": kind, "name": name, "write": self.site.request_id() });
        let (status, result) = self.site.call(certificate_of(team), "resources/delete", &body);
        assert!(status < 500, "{result}");
        (status == 200).then_some(())?;
        next.remove((section, name));
        let notes = texts(&result["notices"]);
        let source = if team.is_some() { "a team's delete" } else { "delete" };
        Some(vec![Announcement { source, team, rows: notes.iter().filter_map(|it| row_of(it)).collect(), notes }])
    }

    /// Edits a resource of `team`, if the draw finds one.
    fn edit(&mut self, next: &mut Resources, team: Team) {
        let (route, policy) = (("routes", self.pick(&ROUTES)), ("policies", self.pick(&POLICIES)));
        let (consumer, upstream) = (self.pick(&CONSUMERS), self.pick(&UPSTREAMS));
        let is_new = |next: &Resources, id: (&str, &str)| next.file[id.0][id.1].is_null();
        let is_own = |next: &Resources, id: (&str, &str)| is_new(next, id) || next.team_of(id.0, id.1) == team;
        match below(&mut self.random, 16) {
            _ if is_new(next, route) => {
                next.file[route.0][route.1] = self.route(team);
                next.give(route, team);
            }
            0 if is_own(next, route) => next.remove(route),
            1 if is_own(next, policy) => next.remove(policy),
            2..=5 if is_own(next, policy) => {
                next.file[policy.0][policy.1] = self.policy(policy.1);
                next.give(policy, team);
            }
            6 | 7 if is_own(next, ("consumers", consumer)) => {
                next.file["consumers"][consumer] = self.pick(&[json!({}), json!({ "roles": ["staff"] })]);
            }
            8 if team.is_none() => {
                let exact = &mut next.file["upstreams"][upstream]["exact_paths"];
                *exact = (*exact != true).into();
            }
            9.. if is_own(next, route) => {
                let field = self.pick(&FIELDS);
                self.set(&mut next.file[route.0][route.1], field, team);
            }
            _ => {}
        }
    }

    fn route(&mut self, team: Team) -> Value {
        let mut route = json!({});
        FIELDS.into_iter().for_each(|field| self.set(&mut route, field, team));
        route
    }

    fn set(&mut self, route: &mut Value, field: &str, team: Team) {
        let mask = |unless: &str, value: Value| json!([{ "fields": ["card"], unless: value }]);
        route[field] = match field {
            "hosts" => match TEAMS.iter().find(|it| Some(it.0) == team) {
                Some((_, host, _)) => json!([host]),
                None => json!(self.pick(&HOST_PATTERNS)),
            },
            "listeners" => json!(self.pick(&[&[][..], &[], &["default", "front"], &["default", "back"], &["back"]])),
            "accept_teams" => json!(self.pick(self.owners).filter(|other| Some(*other) != team).as_slice()),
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

    fn policy(&mut self, name: &str) -> Value {
        let actions = Vec::from_iter(self.pick(&ACTIONS).iter().map(|action| format!(r#"Action::"{action}""#)));
        let action = if actions.is_empty() { String::new() } else { format!(" in [{}]", actions.join(", ")) };
        let named = format!(r#" == Consumer::"{}""#, self.pick(&CONSUMERS));
        let principal = self.pick(&[named.as_str(), r#" in Role::"staff""#, " is Consumer"]);
        let effect = if name == "ban" { "forbid" } else { "permit" };
        format!("{effect}(principal{principal}, action{action}, resource);").into()
    }

    /// Returns the previews of the admin and of `team`, or `None` if the node rejects the files.
    fn apply(&mut self, mut body: Value, team: Team) -> Option<Vec<Announcement>> {
        (body["compare_access"], body["dry_run"]) = (true.into(), true.into());
        let mut previews = Vec::new();
        for (source, team) in [("diff", None)].into_iter().chain(team.map(|_| ("a team's diff", team))) {
            let (status, preview) = self.site.call(certificate_of(team), "resources/apply", &body);
            assert!(status < 500, "{preview}");
            (status == 200).then_some(())?;
            let (rows, notes) = (preview["access"].as_array().unwrap().clone(), texts(&preview["access_notes"]));
            previews.push(Announcement { source, team, rows, notes });
        }
        body["dry_run"] = false.into();
        let applied = self.must("resources/apply", body);
        assert!(!applied["result"]["notices"].to_string().contains("listener"), "a port is taken: {applied}");
        Some(previews)
    }

    fn must(&mut self, method: &str, mut body: Value) -> Value {
        body["write"] = self.site.request_id();
        let (status, response) = self.site.call(FIRST_ADMIN, method, &body);
        assert_eq!(status, 200, "{response}");
        response
    }

    /// The body of each probe that is admitted. A port without a listener is not tried, because it is not the node's.
    pub fn observe(&mut self, resources: &Resources) -> Vec<Option<Value>> {
        let mut bodies = Vec::new();
        for probes in self.probes.chunk_by(|one, other| one.port == other.port) {
            let requests = Vec::from_iter(probes.iter().map(|Probe { consumer, method, host, path, .. }| {
                let key = consumer.map_or(String::new(), |name| format!("x-api-key: {}\r\n", self.keys[name]));
                format!("{method} {} HTTP/1.1\r\nhost: {host}\r\n{key}\r\n", path.0)
            }));
            let responses = match probes[0].port {
                None => self.site.gateway.ask_all(&requests),
                // A connection keeps the listener that accepted it.
                Some(port) if resources.listener_at(port).is_some() => {
                    Wire::new(&format!("127.0.0.1:{port}"), None).ask_all(&requests)
                }
                Some(_) => {
                    bodies.extend(probes.iter().map(|_| None));
                    continue;
                }
            };
            let responses = responses.expect("the gateway responds");
            bodies.extend(responses.iter().map(|response| (response.status == 200).then(|| response.json())));
        }
        bodies
    }

    /// The route that a probe would have with this path.
    pub fn route_of(&mut self, resources: &Resources, probe: Probe, path: &str) -> String {
        let key = probe.consumer.map_or("", |name| &self.keys[name]);
        let listener = probe.port.and_then(|port| resources.listener_at(port)).unwrap_or_default();
        let url = format!("http://{}{path}", probe.host);
        let body = json!({ "method": probe.method, "url": url, "key": key, "listener": listener });
        text(&self.site.call(FIRST_ADMIN, "resources/explain", &body).1, "route").to_owned()
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[below(&mut self.random, items.len())].clone()
    }
}

fn certificate_of(team: Team) -> Number {
    TEAMS.iter().find(|it| Some(it.0) == team).map_or(FIRST_ADMIN, |it| it.2)
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|it| it.as_str().unwrap().to_owned()).collect()
}

/// Reads `abe gains north GET, POST` as a row of `diff`.
fn row_of(notice: &str) -> Option<Value> {
    let (who, rest) = notice.split_once(" gains ").or_else(|| notice.split_once(" may gain or lose "))?;
    let (route, methods) = rest.split_once(' ')?;
    let methods = Vec::from_iter(methods.split(", "));
    Some(
        json!({ "consumer": who, "anyone": who.starts_with("anyone"), "route": route, "gains": methods, "depends": [] }),
    )
}
