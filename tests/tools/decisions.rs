//! Decisions for other proxies. Each route exists twice: the gateway proxies `proxied.test`, and decides `decided.test`
//! for real proxies. Both must treat every request alike.

mod claims;
mod listener;
mod proxies;
mod websockets;

use proxies::DecidingProxy;
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tests::{
    Answer, Client, Cluster, Upstream,
    client::{Call, call, get},
    cluster::Node,
    eventually,
    free_port::free_port,
    json::{Value, number, text},
};

const PROXIED: &str = "proxied.test";
const DECIDED: &str = "decided.test";
const QUOTA: u64 = 300;
const BIND: &str = "QUORATE_DECISIONS_BIND";

const ROUTES: [(&str, &str); 12] = [
    (
        "files",
        "paths: ['/files/{*rest}'], authenticate: [none], allow_in_path: [encoded-slash, empty-segment, encoded-backslash, encoded-percent]",
    ),
    ("page", "paths: [/page], policies: off, errors: { 401: { headers: { Location: /login } } }"),
    ("guarded", "paths: [/mode], policies: off, match: { headers: { X-Mode: admin } }"),
    ("unguarded", "paths: [/mode], authenticate: [none]"),
    ("orders", "paths: ['/orders/{*rest}'], methods: [GET, HEAD, POST], limits: [wide]"),
    ("open", "paths: ['/open/{*rest}'], authenticate: [none]"),
    ("office", "paths: [/office]"),
    ("secure", "paths: [/secure], authenticate: [none], match: { scheme: https }"),
    ("counted", "paths: [/counted], authenticate: [none], limits: [modes]"),
    ("beta", "paths: [/beta], authenticate: [none], match: { query: { v: '2' } }"),
    ("spent", "paths: [/spent], policies: off, limits: [once]"),
    ("metered", "paths: [/metered], policies: off, limits: [monthly]"),
];

/// Headers of every endpoint's form that claim an open route, HTTPS and the office's address, overrides of the method
/// and the URL, and identity headers.
const FORGED: [(&str, &str); 19] = [
    ("x-forwarded-method", "GET"),
    ("x-forwarded-proto", "https"),
    ("x-forwarded-host", DECIDED),
    ("x-forwarded-uri", "/open/x"),
    ("x-forwarded-for", "192.0.2.7"),
    ("x-forwarded-prefix", "/open"),
    ("forwarded", "for=192.0.2.7;proto=https"),
    ("x-real-ip", "192.0.2.7"),
    ("x-original-method", "GET"),
    ("x-original-url", "https://decided.test/open/x"),
    ("x-original-uri", "/open/x"),
    ("x-envoy-original-path", "/open/x"),
    ("x-rewrite-url", "/office"),
    ("x.quorate.consumer", "forged"),
    ("x~quorate~subject", "forged"),
    ("x-quorate-consumer", "forged"),
    ("x-quorate-subject", "forged"),
    ("x_quorate_consumer", "forged"),
    ("x-tenant", "forged"),
];
/// The upstream's headers that are compared, besides those with `quorate` in their name.
const SHOWN: [&str; 9] = [
    "sec-websocket-protocol",
    "upgrade",
    "x-tenant",
    "x-api-key",
    "authorization",
    "x-original-method",
    "x-original-url",
    "x-http-method-override",
    "x-rewrite-url",
];
const LISTED: (&str, &str) = ("connection", "x-quorate-consumer, x-tenant, x-forwarded-uri, x-original-url");

/// The method, the target, the header with a credential, and the gateway's status. `KEY` stands for acme's key, and
/// `GUEST` for one without roles.
const TABLE: [(&str, &str, (&str, &str), u16); 23] = [
    ("GET", "/orders/1?a=b", KEY, 200),
    ("HEAD", "/orders/1", KEY, 200),
    ("GET", "/orders/a%20b", ("authorization", "Bearer KEY"), 200),
    ("GET", "/orders/1", NO_KEY, 401),
    ("GET", "/orders/1", ("x-api-key", "wrong"), 401),
    ("GET", "/orders/1?/open/x", NO_KEY, 401),
    ("GET", "/orders/1", ("x-api-key", "GUEST"), 403),
    ("POST", "/orders/1", KEY, 403),
    ("DELETE", "/orders/1", KEY, 405),
    ("OPTIONS", "/orders/1", ("origin", "https://app.test"), 405),
    ("GET", "/open/x", NO_KEY, 200),
    ("POST", "/open/x", NO_KEY, 200),
    ("GET", "/office", KEY, 403),
    ("GET", "/secure", NO_KEY, 404),
    ("GET", "/beta?v=2", NO_KEY, 200),
    ("GET", "/beta?v=1", NO_KEY, 404),
    ("GET", "/spent", KEY, 429),
    ("GET", "/nowhere", KEY, 404),
    ("GET", "/open/../orders/1", NO_KEY, 400),
    ("GET", "/open/%2e%2e/orders/1", NO_KEY, 400),
    ("GET", "/open//x", NO_KEY, 400),
    ("GET", "/open/a%2Fb", NO_KEY, 400),
    ("GET", "/open/x;a=b", NO_KEY, 400),
];
const KEY: (&str, &str) = ("x-api-key", "KEY");
const NO_KEY: (&str, &str) = ("accept", "*/*");

/// What a client and the upstream see of one request.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    status: u16,
    /// Which of `Retry-After`, `WWW-Authenticate` and `Allow` the client gets.
    hints: Vec<&'static str>,
    /// The request line, and the identity, credential and override headers that have a value.
    forwarded: Vec<String>,
}

struct DecisionScene {
    cluster: Cluster,
    upstream: Upstream,
    /// The places of the nodes. The last is the leader.
    places: [usize; 3],
    proxies: [DecidingProxy; 4],
}

fn listens_for_decisions(node: &mut Node) {
    node.environment.extend([
        (BIND, format!("127.0.0.1:{}", free_port())),
        ("QUORATE_DECISIONS_CLIENTS", "127.0.0.1/32".to_owned()),
        // The tests' clients are on loopback, and must not be trusted.
        ("QUORATE_GATEWAY_TRUSTED_PROXIES", "198.51.100.1/32".to_owned()),
    ]);
}

/// The places of two followers and of the leader.
fn places(cluster: &Cluster) -> [usize; 3] {
    let leader = cluster.leader();
    [leader % 3 + 1, (leader + 1) % 3 + 1, leader]
}

fn decisions_address(node: &Node) -> &str {
    &node.environment.iter().find(|(name, _)| *name == BIND).unwrap().1
}

fn verify(method: &str, url: &str, headers: &Value) -> Call {
    let body = json!({ "method": method, "url": url, "headers": headers, "client": "192.0.2.1" });
    call("POST", "/verify").body(body.to_string())
}

impl DecisionScene {
    fn start() -> Self {
        let (cluster, upstream) = (Cluster::start_changed(3, listens_for_decisions), Upstream::echo());
        let rules = "headers: { request: { set: { X-Tenant: { from: 'attribute:tenant' } } } }";
        let routes = ROUTES.map(|(name, fields)| {
            format!(
                "  {name}: {{ hosts: [{PROXIED}], upstream: api, attributes: {{ kind: {name}, intended: fallback }}, {fields}, {rules} }}
  {name}-decided: {{ hosts: [{DECIDED}], decide_only: true, attributes: {{ kind: {name}, intended: fallback }}, {fields}, {rules} }}\n"
            )
        });
        cluster.ctl().apply(&format!(
            r#"upstreams: {{ api: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{ roles: [reader], tenant: north }}, guest: {{}} }}
limits:
  wide: {{ rate: 10000/s, per: consumer }}
  modes: {{ rate: 10000/s, per: 'header:x-mode', scope: node }}
  once: {{ quota: 1/month, per: consumer }}
  monthly: {{ quota: {QUOTA}/month, per: consumer }}
policies:
  readers: |
    permit(principal in Role::"reader", action in [Action::"GET", Action::"HEAD"], resource)
    when {{ resource.kind == "orders" || context.client.isInRange(ip("192.0.2.0/24")) }};
routes:
{}"#,
            upstream.url(),
            routes.concat()
        ));
        let places = places(&cluster);
        let [first, second, third] = places.map(|place| decisions_address(cluster.node(place)));
        let proxies = DecidingProxy::start_all([first, second, third, upstream.url().trim_start_matches("http://")]);
        Self { cluster, upstream, places, proxies }
    }

    fn create_key(&self, consumer: &str) -> Value {
        self.cluster.ctl().json(["keys", "create", "--consumer", consumer])
    }

    fn outcome(&self, client: &Client, call: Call) -> Outcome {
        let before = self.upstream.seen().len();
        let answer = client.send(call);
        let mut forwarded = Vec::new();
        for seen in &self.upstream.seen()[before..] {
            let is_shown = |name: &str| name.contains("quorate") || SHOWN.contains(&name);
            let shown = seen.headers.iter().filter(|(name, value)| is_shown(name.as_str()) && !value.is_empty());
            forwarded.extend(shown.map(|(name, value)| format!("{name}: {value:?}")));
            forwarded.push(format!("{} {} with {} bytes", seen.method, seen.target, seen.body_length));
        }
        forwarded.sort();
        let hints = ["retry-after", "www-authenticate", "allow"].into_iter();
        Outcome {
            status: answer.status,
            hints: hints.filter(|name| answer.headers.contains_key(*name)).collect(),
            forwarded,
        }
    }

    fn assert_table(&self, key: &str) {
        let guest = self.create_key("guest");
        let gateway = self.cluster.node(self.places[0]).client();
        gateway.send(get("/spent").host(PROXIED).key(key)).ok();
        let twice = [FORGED, FORGED].concat();
        let mut differences = Vec::new();
        for (method, target, (name, value), status) in TABLE {
            let value = value.replace("KEY", key).replace("GUEST", text(&guest, "key"));
            let body = if method == "POST" { "text" } else { "" };
            for forged in [&[][..], &FORGED, &twice, &[LISTED]] {
                let plain = call(method, target).header(name, &value).body(body);
                let request = forged.iter().fold(plain, |request, (name, value)| request.header(name, value));
                let own = self.outcome(&gateway, request.clone().host(PROXIED));
                assert_eq!(own.status, status, "{method} {target}");
                for proxy in &self.proxies {
                    let decided = self.outcome(&proxy.client(), request.clone().host(DECIDED));
                    if decided != own {
                        let count = forged.len();
                        differences.push(format!(
                            "{} {method} {target}, {count} forged: {decided:?}, not {own:?}",
                            proxy.name
                        ));
                    }
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    fn assert_alike(&self, what: &str, request: &Call, status: u16) {
        let own = self.outcome(&self.cluster.node(self.places[0]).client(), request.clone().host(PROXIED));
        assert_eq!(own.status, status, "{what}");
        for proxy in &self.proxies {
            assert_eq!(self.outcome(&proxy.client(), request.clone().host(DECIDED)), own, "{}: {what}", proxy.name);
        }
    }

    /// Requests that a proxy's defaults treat differently.
    fn assert_unusual_requests_are_alike(&self) {
        let repeated = |path: &str| get(path).header("x-mode", "admin").header("x-mode", "admin");
        for (what, request, status) in [
            ("h2c", get("/open/x").header("connection", "upgrade").header("upgrade", "h2c"), 200),
            ("escapes", get("/open/ann%40example.com/10%3A00%2C%C3%A9"), 200),
            ("a file name", get("/files/a%2Fb//c%5Cd%2520e"), 200),
            ("a hidden dot segment", get("/files/..%5Corders/1"), 400),
            ("an escaped route", get("/%6frders/1"), 401),
            ("a method override", call("POST", "/open/x").header("x-http-method-override", "DELETE"), 400),
            ("a matched header", get("/mode").header("x-mode", "admin"), 401),
            ("a repeated header", repeated("/mode"), 400),
            ("a long header", get("/open/x").header("cookie", &"c".repeat(10_000)), 200),
            ("a long body", call("POST", "/open/x").body(vec![b'b'; 2 << 20]), 200),
        ] {
            self.assert_alike(what, &request, status);
        }
        for proxy in &self.proxies {
            assert_eq!(proxy.client().send(repeated("/counted").host(DECIDED)).status, 400, "{}", proxy.name);
            let rejected = proxy.client().send(get("/page").host(DECIDED));
            assert_eq!(rejected.header("location"), (proxy.name != "nginx").then_some("/login"), "{}", proxy.name);
        }
    }

    fn assert_revocation_is_immediate(&self) {
        // Each proxy is once the first to be asked.
        for first in 0..self.proxies.len() {
            let created = self.create_key("acme");
            let statuses = || {
                let request = get("/orders/1").host(DECIDED).key(text(&created, "key"));
                [0, 1, 2, 3].map(|next| self.proxies[(first + next) % 4].client().send(request.clone()).status)
            };
            assert_eq!(statuses(), [200; 4]);
            self.cluster.ctl().json(["keys", "revoke", text(&created, "id")]);
            assert_eq!(statuses(), [401; 4]);
        }
    }

    /// Spends one quota through the gateway, the four proxies and `/verify` at once, and kills the leader on the way.
    /// Only the other nodes serve, because a node that crashes takes its share with it: see guarantee 6.
    fn assert_quota_is_exact_through_a_failover(&mut self, key: &str) {
        self.places = places(&self.cluster);
        let [first, second, leader] = self.places;
        let (one, other) = (decisions_address(self.cluster.node(first)), decisions_address(self.cluster.node(second)));
        self.proxies = DecidingProxy::start_all([one, other, other, self.upstream.url().trim_start_matches("http://")]);
        let request = get("/metered").key(key);
        let mut ways = Vec::from_iter(self.proxies.iter().map(|proxy| (proxy.client(), request.clone().host(DECIDED))));
        ways.push((self.cluster.node(second).client(), request.host(PROXIED)));
        ways.push((Client::new(other), verify("GET", "http://decided.test/metered", &json!({ "x-api-key": key }))));
        let admitted: [AtomicU64; 6] = Default::default();
        let send = |way: usize| {
            let Answer { status, .. } = ways[way].0.send(ways[way].1.clone());
            assert!([200, 429, 503].contains(&status), "{way}: {status}");
            admitted[way].fetch_add(u64::from(status == 200), Relaxed);
            status
        };
        let total = || admitted.iter().map(|count| count.load(Relaxed)).sum::<u64>();
        while total() < QUOTA / 3 {
            (0..ways.len()).for_each(|way| assert_ne!(send(way), 429));
        }
        std::thread::scope(|scope| {
            for way in 0..ways.len() {
                let send = &send;
                scope.spawn(move || while send(way) != 429 {});
            }
            self.cluster.node_mut(leader).kill();
        });
        eventually("the whole quota is admitted", || {
            let is_spent = (0..ways.len()).all(|way| send(way) == 429);
            if is_spent && total() >= QUOTA { Ok(()) } else { Err(total()) }
        });
        assert_eq!(total(), QUOTA, "{admitted:?}");
        let forwarded = self.upstream.seen().iter().filter(|seen| seen.target == "/metered").count();
        assert_eq!(forwarded as u64, QUOTA - admitted[5].load(Relaxed));
        eventually("the quota's account is exact", || {
            let report = self.cluster.ctl_at(first).json_soon(&["limits", "usage", "monthly", "--subject", "acme"]);
            if number(&report, "used") == QUOTA { Ok(()) } else { Err(report) }
        });
    }

    /// One node is already dead. Without a majority the last one rejects requests, and then it stops too.
    fn assert_nothing_passes_a_stopped_cluster(&mut self, key: &str) {
        let [first, second, _] = self.places;
        let request = get("/orders/1").key(key);
        self.cluster.node_mut(second).kill();
        let gateway = self.cluster.node(first).client();
        eventually("the last node is isolated", || match gateway.send(request.clone().host(PROXIED)) {
            answer if answer.status == 503 && answer.text().contains("isolated") => Ok(()),
            answer => Err(answer.to_string()),
        });
        let before = self.upstream.seen().len();
        for proxy in &self.proxies {
            assert_eq!(proxy.client().send(request.clone().host(DECIDED)).status, 503, "{}", proxy.name);
        }
        self.cluster.node_mut(first).kill();
        for proxy in &self.proxies {
            for request in [request.clone(), get("/open/x")] {
                let status = proxy.client().send(request.host(DECIDED)).status;
                assert!([500, 502, 503].contains(&status), "{}: {status}", proxy.name);
            }
        }
        assert_eq!(self.upstream.seen().len(), before);
    }
}

/// One test, because the cluster and the proxies take longer to start than any step takes.
#[test]
#[ignore = "tools"]
fn every_proxy_decides_like_the_gateway() {
    if !DecidingProxy::are_installed() {
        return;
    }
    let mut scene = DecisionScene::start();
    let created = scene.create_key("acme");
    let key = text(&created, "key");
    scene.assert_table(key);
    scene.assert_unusual_requests_are_alike();
    scene.assert_handshakes_are_alike();
    scene.assert_no_claim_is_forwarded();
    scene.assert_the_upstream_learns_the_true_origin();
    scene.assert_revocation_is_immediate();
    scene.assert_quota_is_exact_through_a_failover(key);
    scene.assert_nothing_passes_a_stopped_cluster(key);
}
