//! The law Watch for every field of a route and of an upstream. A seed edits one field under `apply --watch`, beside
//! neighbours and routine failures that it also draws. The clients' own view of the traffic judges the verdict.

mod fields;

use crate::{
    in_parallel, seeds_or,
    site::Site,
    wire::{Response, Wire},
};
use fields::{EDITS, EditEffect, FieldEdit};
use std::{ops::Range, panic::catch_unwind, thread, time::Duration};
use tests::{
    Upstream, eventually,
    json::{Value, json},
    upstream::{Reply, Seen},
};

const FIXED_SEEDS: Range<u64> = 0..4;
const ORIGIN: &str = "https://app.example.com";
/// Every client makes up to 20 calls a second.
const PAUSE: Duration = Duration::from_millis(50);

/// What a seed draws.
#[derive(Debug)]
struct WatchScene {
    edit: &'static FieldEdit,
    /// Whether the change also edits a busy route without harm. Its traffic must not hide the other's.
    edits_neighbour: bool,
    /// Whether a default route responds with 404.
    has_default_route: bool,
    /// Whether a client without a key keeps calling the route.
    has_stranger: bool,
    /// Whether a quiet route to the same upstream gets one 404 after the change.
    has_stray_error: bool,
}

#[test]
#[ignore = "generated"]
fn generated_mistakes_never_pass_a_watch() {
    let failures = in_parallel(seeds_or(FIXED_SEEDS), |seed| {
        let scene = WatchScene::of(seed);
        let result = catch_unwind(|| scene.run()).unwrap_or_else(|_| Err("a command failed".to_owned()));
        result.err().map(|why| format!("QUORATE_SEEDS={seed}..{}: {why}\n    {scene:?}\n", seed + 1))
    });
    let failures: String = failures.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{failures}");
}

impl WatchScene {
    /// Consecutive seeds go through all edits, in an order that mixes their kinds.
    fn of(seed: u64) -> Self {
        let mix = |number: u64| (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23);
        let mut edits = Vec::from_iter((0..).zip(EDITS).filter(|(_, it)| !matches!(it.effect, EditEffect::Omitted(_))));
        edits.sort_by_key(|(place, _)| mix(*place));
        let [edits_neighbour, has_default_route, has_stranger, has_stray_error] =
            [20, 21, 22, 23].map(|bit| mix(seed) >> bit & 1 == 1);
        Self {
            edit: edits[seed as usize % edits.len()].1,
            edits_neighbour,
            has_default_route,
            has_stranger,
            has_stray_error,
        }
    }

    fn run(&self) -> Result<(), String> {
        let (site, server) = (Site::start(), Upstream::with(serve));
        let broken = Upstream::with(|_| Reply { status: 500, ..Reply::default() });
        let [before, after] = [false, true].map(|is_changed| {
            let text = self.file(is_changed).to_string();
            text.replace("SERVER", &server.url()["http://".len()..]).replace("BROKEN", &broken.url())
        });
        let ctl = site.ctl();
        assert_eq!(ctl.run_with_input(["secrets", "set", "shared"], "a-secret-of-the-upstream").code, 0);
        ctl.apply(&before);
        let key = ctl.key("acme");
        let mut wire = Wire::new(&site.node.gateway, None);
        let mut round = || {
            let stranger = self.has_stranger.then_some("GET /v1/x");
            for line in stranger.into_iter().chain(["GET /near"]) {
                wire.ask_once(request(line, "")).expect("a response");
            }
            self.call(&mut wire, &key)
        };
        for _ in 0..10 {
            eventually("the call succeeds before the change", &mut round);
        }
        // A mistake ends its watch early, so it can have the time that a loaded machine needs.
        let time = if matches!(self.edit.effect, EditEffect::Harmless) { "2s" } else { "10s" };
        let mut last_failure = None;
        let ran = thread::scope(|scope| {
            let watch = scope.spawn(|| ctl.run_file("apply", &after, &["--watch", time]));
            while !watch.is_finished() {
                let failure = round().err();
                if self.has_stray_error && failure.is_some() && last_failure.is_none() {
                    Wire::new(&site.node.gateway, None).ask_once(request("GET /favicon.ico", "")).expect("a response");
                }
                last_failure = failure.or(last_failure.take());
                thread::sleep(PAUSE);
            }
            watch.join().unwrap()
        });
        let output = serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>().flatten().next();
        let output = output.unwrap_or_default();
        let verdict = output["watch"]["verdict"].as_str().ok_or(format!("no verdict: {ran}"))?;
        let seen = format!("{verdict}, and the client saw {last_failure:?}: {}", output["watch"]["message"]);
        match self.edit.effect {
            EditEffect::Harmless if ran.code != 0 => Err(format!("a harmless edit must stay: {seen}")),
            EditEffect::Breaks if last_failure.is_none() => Err(format!("the edit is no mistake: {seen}")),
            EditEffect::Breaks if verdict != "rolled_back" => Err(format!("lost traffic must be rolled back: {seen}")),
            _ => {
                eventually("the call succeeds after the watch", &mut round);
                Ok(())
            }
        }
    }

    /// Makes the edit's call. As in a browser, a call with an origin is sent only if its preflight allows it.
    fn call(&self, wire: &mut Wire, key: &str) -> Result<(), String> {
        let mut ask = |request: String| wire.ask_once(request).map_err(|error| error.to_string());
        let (line, headers) = self.edit.call.split_once('\n').unwrap_or((self.edit.call, ""));
        let headers = headers.replace("ORIGIN", ORIGIN).replace("KEY", key);
        if headers.contains(ORIGIN) {
            let (method, path) = line.split_once(' ').unwrap();
            let asks = format!(
                "origin: {ORIGIN}\naccess-control-request-method: {method}\naccess-control-request-headers: x-api-key"
            );
            let Response { status, head, .. } = ask(request(&format!("OPTIONS {path}"), &asks))?;
            let allows = |what: &str, value: &str| {
                head.iter()
                    .any(|line| line.starts_with(&format!("access-control-allow-{what}:")) && line.contains(value))
            };
            if !(allows("origin", ORIGIN) && allows("methods", method) && allows("headers", "x-api-key")) {
                return Err(format!("a preflight with {status} that does not allow the call"));
            }
        }
        let response = ask(request(line, &format!("x-api-key: {key}\n{headers}")))?;
        if response.status == 200 { Ok(()) } else { Err(format!("{} {}", response.status, response.json())) }
    }

    fn file(&self, is_changed: bool) -> Value {
        let open = |path: &str, status: u16| json!({ "paths": [path], "respond": { "status": status }, "authenticate": ["none"], "policies": "off" });
        let mut file = json!({
            "consumers": { "acme": {} },
            "issuers": { "own": { "issuer": "own", "audiences": ["api"], "jwks_url": "cluster" } },
            "policies": { "open": "permit(principal, action, resource) when { resource has open };" },
            "limits": {
                "scarce": { "rate": "1/hour", "per": "ip", "scope": "node" },
                "ample": { "rate": "1000/s", "per": "ip", "scope": "node" },
                "hourly": { "rate": "100000/hour", "burst": 100_000, "per": "ip", "scope": "node" },
            },
            "schemas": { "order": { "type": "object", "required": ["missing"] } },
            "upstreams": {
                "api": { "targets": ["http://SERVER"] },
                "spare": { "targets": ["http://SERVER"] },
                "broken": { "targets": ["BROKEN"] },
            },
            "routes": {
                "api": { "hosts": ["api.example.com"], "paths": ["/v1/{*rest}"], "upstream": "api", "policies": "off" },
                "near": open("/near", 200),
            },
        });
        if self.has_default_route {
            file["routes"]["default"] = open("/{*rest}", 404);
        }
        if self.has_stray_error {
            file["routes"]["quiet"] = json!({ "paths": ["/favicon.ico"], "upstream": "api", "authenticate": ["none"] });
        }
        if is_changed && self.edits_neighbour {
            file["routes"]["near"]["respond"]["body"] = "edited".into();
        }
        let FieldEdit { field, setup, change, .. } = self.edit;
        let section = format!("{}s", field.split('.').next().unwrap());
        let patches = [("routes", *setup), (section.as_str(), if is_changed { change } else { "" })];
        for (section, patch) in patches {
            let patch: Value =
                serde_json::from_str(&format!("{{{}}}", patch.replace('\'', "\"").replace("ORIGIN", ORIGIN))).unwrap();
            let resource = file[section]["api"].as_object_mut().unwrap();
            resource.extend(patch.as_object().unwrap().clone());
            resource.retain(|_, value| !value.is_null());
        }
        file
    }
}

/// `headers` has one on each line. A `POST` has a body.
fn request(line: &str, headers: &str) -> String {
    let body = if line.starts_with("POST") { r#"{"id":{"of":"order"}}"# } else { "" };
    let framing = format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
    let headers: String = headers.lines().map(|line| format!("{line}\r\n")).collect();
    format!(
        "{line} HTTP/1.1\r\nhost: api.example.com\r\n{headers}{}\r\n{body}",
        if body.is_empty() { "" } else { &framing }
    )
}

/// An application below `/v1`. A call says what it depends on: `x-needs` names a header and its value, `x-rejects` a
/// header, and `x-slow` delays the response.
fn serve(seen: &Seen) -> Reply {
    let header = |name: &str| seen.headers.get(name).and_then(|value| value.to_str().ok());
    let is_met =
        header("x-needs").and_then(|it| it.split_once('=')).is_none_or(|(name, value)| header(name) == Some(value))
            && header("x-rejects").and_then(header).is_none();
    Reply {
        status: match (seen.target.contains("/v1/"), is_met) {
            (false, _) => 404,
            (_, false) => 400,
            _ => 200,
        },
        headers: vec![("content-type", "application/json".to_owned())],
        body: if seen.target.ends_with("/malformed") { "{,}" } else { "{}" }.into(),
        after: Duration::from_millis(if header("x-slow").is_some() { 100 } else { 0 }),
    }
}
