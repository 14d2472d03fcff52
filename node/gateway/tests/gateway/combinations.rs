//! Every pair of route options, and random larger sets: each option must give the result that it gives alone. A seed
//! picks the sets, and for each request the HTTP version and how the upstream frames and compresses its response.
//! `QUORATE_SEED` selects another seed.

mod decisions;
mod options;

use crate::{
    filters::{FORM, JSON, NOW_DATE, compressed, with_rules},
    harness::*,
    log_disk::{InstantDisk, logging_to},
    tokens::shared_secrets::{SECRET, signed},
};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use options::{GET, GuardProbe, OPTIONS, POST, RouteOption};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::net::TcpStream;

const LARGER_SETS: usize = 60;
const DESTINATIONS: [&str; 7] = ["upstream", "split", "respond", "redirect", "exchange", "key_set", "usage"];
/// The only reasons for which `apply` may refuse a combination.
const CONFLICTS: [&str; 6] = [
    "an MCP message is JSON in one request",
    "an exchange needs a credential in its form",
    "a metered cost needs an upstream",
    "this route has no upstream",
    "the cache streams them",
    "`cost` must be a fixed number",
];

type RouteFields = BTreeMap<&'static str, &'static str>;

/// The lines that define the team which these fields name, if any.
fn teams_for(fields: &RouteFields) -> &'static str {
    if fields.contains_key("accept_teams") { "teams: { shop: {} }\n" } else { "" }
}

#[test]
fn every_field_of_a_route_takes_part() {
    let errors = resources::parse("test", "routes: { a: { paths: [/], upstream: u, zzz: 1 } }").err().unwrap();
    let listed = errors[0].to_string();
    let known: Vec<&str> = listed.split_once("expected one of: ").unwrap().1.split(", ").collect();
    assert!(known.len() > 30, "{listed}");
    // The options use the older names of `allow_in_path` and `rollback`. `decisions.rs` crosses them with `decide_only`,
    // which `exact_paths` needs on a route.
    let exempt = ["paths", "allow_in_path", "rollback", "decide_only", "exact_paths"];
    for field in known.into_iter().filter(|field| !exempt.contains(field)) {
        assert!(OPTIONS.iter().any(|option| option.fields[0].0 == field), "add `{field}` to combinations/options.rs");
    }
}

#[tokio::test]
async fn each_probe_holds_only_with_its_option() {
    let mut rig = CombinationRig::start().await;
    for option in OPTIONS {
        let fields = merged(&[option]).unwrap();
        assert!(rig.apply(&fields).await, "{fields:?}");
        rig.check(&[option], &fields).await;
        let without = completed(option.fields[1..].iter().copied().collect());
        assert!(rig.apply(&without).await, "{without:?}");
        for probe in option.probes {
            assert!(rig.failure(probe, &fields).await.is_some(), "{:?} shows nothing: {}", option.fields, probe.target);
        }
    }
}

#[tokio::test]
#[ignore = "generated"]
async fn options_hold_in_every_pair() {
    let (mut rig, mut checked) = (CombinationRig::start().await, 0);
    for (index, first) in OPTIONS.iter().enumerate() {
        for second in &OPTIONS[..index] {
            if let Some(fields) = merged(&[first, second])
                && rig.apply(&fields).await
            {
                rig.check(&[first, second], &fields).await;
                checked += 1;
            }
        }
    }
    assert!(checked > 600, "{checked}");
}

#[tokio::test]
#[ignore = "generated"]
async fn options_hold_in_random_sets() {
    let mut rig = CombinationRig::start().await;
    for _ in 0..LARGER_SETS {
        let mut set = vec![];
        for _ in 0..4 + rig.random(30) {
            set.push(&OPTIONS[rig.random(OPTIONS.len())]);
            if merged(&set).and_then(|fields| rig.file(&fields)).is_none() {
                set.pop();
            }
        }
        let fields = merged(&set).unwrap();
        assert!(rig.apply(&fields).await);
        rig.check(&set, &fields).await;
    }
}

/// The fields of a route with these options. `None` if they are alternatives.
fn merged(options: &[&RouteOption]) -> Option<RouteFields> {
    let all = || options.iter().flat_map(|option| option.fields.iter().copied());
    let fields: RouteFields = all().collect();
    let destinations = DESTINATIONS.iter().filter(|field| fields.contains_key(*field)).count();
    (destinations < 2 && all().all(|(field, value)| fields[field] == value)).then(|| completed(fields))
}

fn completed(mut fields: RouteFields) -> RouteFields {
    if !DESTINATIONS.iter().any(|field| fields.contains_key(field)) {
        fields.insert("upstream", "u");
    }
    fields.entry("authenticate").or_insert("[none]");
    fields.entry("policies").or_insert("off");
    fields
}

/// A gateway with one route, which takes each combination in turn.
struct CombinationRig {
    cluster: Cluster,
    key: String,
    seed: u64,
    state: u64,
    _logs: tempfile::TempDir,
}

impl CombinationRig {
    async fn start() -> Self {
        let server = Upstream::start(respond).await;
        let upstream = json!({ "targets": [server.url()] });
        let content = json!({ "content": { JSON: { "schema": { "required": ["id"] } }, FORM: {} } });
        let operation = json!({
            "parameters": [
                { "name": "name", "in": "path", "required": true, "schema": { "type": "string" } },
                { "name": "size", "in": "query", "schema": { "type": "integer" } },
            ],
            "requestBody": content,
            "responses": { "200": content, "404": content },
        });
        let resources = json!({
            "upstreams": { "u": upstream, "v": upstream, "w": upstream },
            "consumers": { "acme": {} },
            // Its port is taken, so it stays closed.
            "listeners": { "side": { "port": server.address.port() } },
            "schemas": { "s": { "required": ["id"] } },
            "apis": { "a": { "openapi": "3.1.0", "paths": { "/{name}": { "get": operation, "post": operation } } } },
            "issuers": {
                "own": { "issuer": "https://api.test", "jwks_url": "cluster", "audiences": ["api"] },
                "app": { "issuer": "app", "shared_secret": format!("env:{SECRET}"), "audiences": ["api"] },
            },
            "limits": {
                "seen": { "quota": "5/day", "per": "ip", "max_subjects": 5 },
                "users": { "rate": "1/hour", "burst": 2, "per": "forward_auth:x-user", "scope": "node" },
                "calls": { "rate": "1/hour", "burst": 1, "per": "header:x-call", "scope": "node" },
                "places": { "in_flight": 1, "per": "header:x-client-format", "scope": "node" },
                "tokens": { "rate": "1/hour", "burst": 1000, "per": "header:x-budget", "scope": "node" },
            },
            "policies": { "p": r#"permit(principal, action, resource) unless { context.path == "/private" };
                permit(principal is Anonymous, action, resource);"# },
        });
        let logs = tempfile::tempdir().unwrap();
        let options = logging_to(logs.path(), std::sync::Arc::new(InstantDisk), with_rules());
        let mut cluster = Cluster::start_with(options, &resources.to_string()).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().unwrap());
        Self { cluster, key, seed, state: seed, _logs: logs }
    }

    fn random(&mut self, below: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.state >> 33).unwrap() % below
    }

    /// The resource file of the route, or `None` if its fields conflict.
    fn file(&self, fields: &RouteFields) -> Option<String> {
        let teams = teams_for(fields);
        let fields: Vec<String> = fields.iter().map(|(field, value)| format!("{field}: {value}")).collect();
        let text = format!("{teams}routes: {{ r: {{ paths: ['/{{*rest}}'], {} }} }}", fields.join(", "));
        let planned = resources::parse("test", &text)
            .and_then(|file| resources::plan(&self.cluster.state.registry, &file, false));
        let Err(errors) = planned else { return Some(text) };
        let errors = format!("{errors:?}");
        assert!(CONFLICTS.iter().any(|conflict| errors.contains(conflict)), "{text}: {errors}");
        None
    }

    async fn apply(&mut self, fields: &RouteFields) -> bool {
        let Some(text) = self.file(fields) else { return false };
        self.cluster.apply(&text).await;
        true
    }

    async fn check(&mut self, options: &[&RouteOption], fields: &RouteFields) {
        // This cluster has no signing keys and no buckets, so these routes end with 503 after all their guards.
        let is_unsigned = ["exchange", "key_set", "usage"].iter().any(|field| fields.contains_key(field));
        let holds: fn(&Reply) -> bool = if is_unsigned { |r| r.status == 503 } else { |r| r.status.as_u16() < 400 };
        let ordinary = [GuardProbe { holds, ..GET }, GuardProbe { holds, ..POST }];
        for probe in ordinary.iter().chain(options.iter().flat_map(|option| option.probes)) {
            if let Some(reply) = self.failure(probe, fields).await {
                let GuardProbe { method, target, header, body, .. } = probe;
                panic!("QUORATE_SEED={} {fields:?}\n{method} {target} {header:?} {body}\n{reply:?}", self.seed);
            }
        }
    }

    /// The first response that fails a probe. With a cache, the second response is a stored one.
    async fn failure(&mut self, probe: &GuardProbe, fields: &RouteFields) -> Option<Reply> {
        let id = self.random(usize::MAX);
        let first = self.send(probe, fields, id).await;
        if !probe.is_repeated && (!(probe.holds)(&first) || !fields.contains_key("cache")) {
            return Some(first).filter(|reply| !(probe.holds)(reply));
        }
        Some(self.send(probe, fields, id).await).filter(|reply| !(probe.holds)(reply))
    }

    async fn send(&mut self, probe: &GuardProbe, fields: &RouteFields, id: usize) -> Reply {
        let (ours, theirs) = match fields.get("translate") {
            Some(&"json") => (FORM, JSON),
            Some(_) => (JSON, FORM),
            None if fields.contains_key("exchange") => (FORM, JSON),
            None => (JSON, JSON),
        };
        let unique = self.random(usize::MAX).to_string();
        let value = probe.header.1.replace("PROBE", &id.to_string()).replace("KEY", &self.key);
        let token = signed(SECRET, &json!({ "iss": "app", "aud": "api", "sub": "ann", "exp": NOW_MS / 1000 + 60 }));
        // The cache keeps users apart, so a repeated probe comes from the same one.
        let person = id.to_string();
        let mut headers = BTreeMap::from([
            ("x-person", person.as_str()),
            ("x-app", if fields["authenticate"].contains("X-App") { token.as_str() } else { "" }),
            ("host", "api.test"),
            ("accept-encoding", "gzip, zstd"),
            ("x-coding", ["", "", "gzip", "zstd"][self.random(4)]),
            ("x-chunked", ["", "yes"][self.random(2)]),
            ("x-format", theirs),
            ("x-client-format", ours),
            ("x-call", &unique),
            ("x-budget", &unique),
        ]);
        let is_http2 = self.random(2) == 0;
        headers.extend([("x-api-key", &*self.key), (probe.header.0, &value)]);
        let mut body: Option<Value> = serde_json::from_str(&probe.body.replace("LONG", &"a".repeat(2000))).ok();
        if fields.contains_key("exchange") {
            let form = body.get_or_insert_default();
            form["grant_type"] = "urn:ietf:params:oauth:grant-type:token-exchange".into();
            form["subject_token_type"] = "urn:quorate:token-type:api-key".into();
            form["subject_token"] = headers.remove("x-api-key").into();
        }
        let body = body.map(|body| written(&body, ours));
        headers.extend(body.is_some().then_some(("content-type", ours)));
        let origin = if is_http2 { format!("http://{}", headers["host"]) } else { String::new() };
        let separator = if probe.target.contains('?') { '&' } else { '?' };
        // The headers above differ between requests. If only the service identifies callers, they share a public response.
        let is_anonymous = fields.contains_key("forward_auth") && fields["authenticate"] == "[none]";
        let public = if is_anonymous { "&public" } else { "" };
        let target = probe.target.replace("KEY", &self.key);
        let mut request =
            Request::builder().method(probe.method).uri(format!("{origin}/{target}{separator}{id}{public}"));
        for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
            request = request.header(name, value);
        }
        let stream = TcpStream::connect(self.cluster.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = if is_http2 { Client::http2(stream).await } else { Client::http1(stream).await };
        let mut reply = client.ask(request.body(full(body.unwrap_or_default())).unwrap()).await;
        if fields.contains_key("compress") {
            reply.body = crate::compression::decoded(&reply.headers, &reply.body).0;
        }
        reply
    }
}

/// Writes a flat object whose values need no escaping.
fn written(object: &Value, media: &str) -> String {
    let pairs = object.as_object().unwrap().iter().map(|(name, value)| format!("{name}={value}").replace('"', ""));
    if media == FORM { pairs.collect::<Vec<_>>().join("&") } else { object.to_string() }
}

/// The upstream. It compresses whether or not it was asked to, and describes the request in `X-Got`.
async fn respond(request: Request<Incoming>) -> Response<AnyBody> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let header = |name: &str| head.headers.get(name).map_or("", |value| value.to_str().unwrap());
    let says = |word: &str| head.uri.query().unwrap().contains(word);
    let content = json!({
        if says("invalid") { "no-id" } else { "id" }: "visible",
        "pin": "tulip",
        "card": "4111111111111111",
        "note": if says("leak") { "traceback" } else { "none" },
        "used": if says("costly") { 5000 } else { 1 },
    });
    // An API description checks only the status and media type of a form.
    let is_undescribed = says("invalid") && header("x-client-format") == FORM;
    let mut response = Response::builder()
        .status(if says("error") {
            404
        } else if says("check") && header("x-deny") == "yes" {
            403
        } else if is_undescribed {
            203
        } else {
            200
        })
        .header("content-type", header("x-format"))
        .header("cache-control", if says("public") { "public, max-age=60" } else { "max-age=60" })
        .header("date", NOW_DATE)
        .header("access-control-allow-origin", "*")
        .header("x-server", "db")
        .header("x-user", header("x-person"))
        .header(if says("check") { "x-checked" } else { "x-fetched" }, "yes")
        .header("x-pin", "tulip")
        .header("x-got", format!("{} {:?} {}", head.uri, head.headers, String::from_utf8_lossy(&body)));
    let mut bytes = written(&content, header("x-format")).into_bytes();
    if let coding @ ("gzip" | "zstd") = header("x-coding") {
        (response, bytes) = (response.header("content-encoding", coding), compressed(coding, &bytes));
    }
    if header("x-chunked").is_empty() {
        return response.body(full(bytes)).unwrap();
    }
    let frames: Vec<_> = bytes.chunks(40).map(|chunk| Ok(Frame::data(Bytes::copy_from_slice(chunk)))).collect();
    response.body(StreamBody::new(futures::stream::iter(frames)).boxed()).unwrap()
}
