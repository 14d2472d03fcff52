//! The node of one seed, the changes that are drawn for it, and what its requests get and were predicted to get.

use crate::{
    generate::below,
    run::applying,
    site::{FIRST_ADMIN, Site},
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::{collections::BTreeMap, fs, net::Ipv4Addr};
use tests::{
    Client, Upstream,
    client::call,
    eventually,
    free_port::free_port,
    json::{Value, json, text},
    upstream::Reply,
};

/// The first two have certificates, each from a CA of its own. The plan of the last has no quota, so that no response
/// depends on a count.
pub const CONSUMERS: [&str; 3] = ["abe", "zed", "poor"];
pub const QUOTA: &str = "monthly";
/// Every request claims to be of this tenant.
pub const FORGED: &str = "forged";
pub const BASE: &str = "server";
pub const GROUP: &str = "lookup";
const ROUTES: [&str; 6] = ["site", "orders", "notes", "canary", BASE, GROUP];
const UPSTREAMS: [&str; 2] = ["blue", "green"];
const HOST: &str = "api.test";
/// The method, the path, whether it asks for the canary, and the tool.
const REQUESTS: [(&str, &str, bool, Option<&str>); 8] = [
    ("GET", "/x", false, None),
    ("GET", "/a/7", false, None),
    ("POST", "/a/7", false, None),
    ("GET", "/a/7", true, None),
    ("GET", "/a/notes", false, None),
    ("GET", "/a/notes", true, None),
    ("POST", "/mcp", false, Some("search")),
    ("POST", "/mcp", false, Some("fetch")),
];

#[derive(Clone, Copy, Debug)]
pub struct Probe {
    /// The consumer whose key it has.
    pub key: Option<&'static str>,
    /// The consumer whose certificate it has.
    pub certificate: Option<&'static str>,
    /// Whether it goes to the listener with TLS, instead of the node's own port.
    pub is_on_side: bool,
    pub method: &'static str,
    pub path: &'static str,
    pub is_canary: bool,
    pub tool: Option<&'static str>,
}

/// The response to a probe, and its explanation.
#[derive(Debug)]
pub struct Observation {
    /// 0 if the handshake fails.
    pub status: u16,
    /// Whether `RateLimit` names [`QUOTA`].
    pub is_counted: bool,
    /// What the upstream says: its name, and the `route`, `consumer` and `tenant` that it was told.
    pub arrived: Value,
    /// The reply of `explain`, or its error.
    pub explained: Value,
}

pub struct PredictedSite {
    random: u64,
    site: Site,
    _servers: [Upstream; 2],
    /// The PEM of the CA of each consumer that has one.
    authorities: Vec<String>,
    keys: BTreeMap<&'static str, String>,
    /// Each consumer's certificate as PEM, and a client of the listener that presents it.
    certificates: BTreeMap<Option<&'static str>, (String, Client)>,
    pub port: u16,
    pub file: Value,
}

pub fn probes() -> Vec<Probe> {
    let [abe, zed, poor] = CONSUMERS.map(Some);
    let own = [None, abe, zed, poor].map(|key| (key, None, false));
    let side = [(abe, None, true), (None, abe, true), (None, zed, true)];
    let each = |(key, certificate, is_on_side)| {
        REQUESTS.map(|(method, path, is_canary, tool)| Probe {
            key,
            certificate,
            is_on_side,
            method,
            path,
            is_canary,
            tool,
        })
    };
    own.into_iter().chain(side).flat_map(each).collect()
}

impl PredictedSite {
    pub fn open(seed: u64) -> Self {
        let servers = UPSTREAMS.map(server);
        let port = free_port();
        let folder = tempfile::tempdir().unwrap();
        let write = |text: &str| {
            let path = folder.path().join(fingerprint(text.as_bytes()));
            fs::write(&path, text).unwrap();
            path
        };
        let own = authority("gateway");
        let [chain, key] = issue(&own, HOST);
        let mut file = first_file(port, &chain, &servers);
        let trusted = write(&own.pem());
        let client = || Client::new(&format!("127.0.0.1:{port}"));
        let mut certificates = BTreeMap::from([(None, (String::new(), client().tls(&trusted).asking_for(HOST)))]);
        let mut authorities = Vec::new();
        for name in CONSUMERS.into_iter().take(2) {
            let issuer = authority(name);
            let [chain, key] = issue(&issuer, &format!("{name}.test"));
            file["consumers"][name]["certificates"] =
                json!([format!("ca:{}/dns:{name}.test", fingerprint(issuer.der()))]);
            let client = client().tls_with_certificate(&trusted, &write(&format!("{chain}{key}"))).asking_for(HOST);
            certificates.insert(Some(name), (chain, client));
            authorities.push(issuer.pem());
        }
        let site = Site::start();
        let keys = BTreeMap::new();
        let mut world = Self { random: seed, site, _servers: servers, authorities, keys, certificates, port, file };
        world.must("secrets/set", json!({ "name": "side", "value": STANDARD.encode(key) }));
        world.must("resources/apply", applying(&world.file.to_string()));
        for name in CONSUMERS {
            let created = world.must("keys/create", json!({ "consumer": name }));
            world.keys.insert(name, text(&created, "key").to_owned());
        }
        world
    }

    /// Makes the first change that the node accepts, and returns its preview.
    pub fn change(&mut self) -> Value {
        loop {
            let mut next = self.file.clone();
            (0..=self.pick(&[0, 1, 2])).for_each(|_| self.edit(&mut next));
            let mut body = applying(&next.to_string());
            (body["compare_access"], body["dry_run"]) = (true.into(), true.into());
            let (status, preview) = self.site.call(FIRST_ADMIN, "resources/apply", &body);
            assert!(status < 500, "{preview}");
            if status == 200 && next != self.file {
                self.must("resources/apply", applying(&next.to_string()));
                self.file = next;
                return preview;
            }
        }
    }

    /// Sets one field, or removes it if the draw is null.
    fn edit(&mut self, file: &mut Value) {
        let route = self.pick(&ROUTES);
        let upstream = self.pick(&UPSTREAMS);
        let route = format!("/routes/{route}");
        let upstream = format!("/upstreams/{upstream}");
        let [abe, zed] = [&self.authorities[0], &self.authorities[1]];
        let paths = ["/a/notes.*", "/a/[0-9]+", "/a/.*"].map(|regex| json!({ "path": { "regex": regex } }));
        let key = "api_key";
        let certificate = "client_certificate";
        let logins = json!([null, [key], [certificate], [key, certificate], [key, certificate], ["none"]]);
        let rules = json!([null, { "set": { "X-Tenant": "fixed" } }, { "remove": ["X-Tenant"] }]);
        let permits = ["is Consumer", "is Consumer", r#"in Role::"staff""#, r#"== Consumer::"zed""#].map(permit);
        let choices = [
            ("/listeners/side", "client_ca", json!([null, abe, zed, format!("{abe}{zed}")])),
            ("/listeners/side", "client_ca", json!([abe, zed])),
            ("/defaults", "limits", json!([null, [QUOTA]])),
            (upstream.as_str(), "request_headers", rules),
            ("/routes/notes", "match", json!(paths)),
            ("/routes/lookup/mcp", "tools", json!([["search"], ["fetch"], ["fetch", "search"]])),
            ("/policies", "callers", json!(permits)),
            ("/consumers/zed", "roles", json!([null, ["staff"]])),
            (route.as_str(), "authenticate", logins.clone()),
            (route.as_str(), "authenticate", logins),
            (route.as_str(), "limits", json!([null, "off", [QUOTA]])),
            (route.as_str(), "listeners", json!([null, ["default", "side"], ["side"]])),
            (route.as_str(), "methods", json!([null, ["GET"], ["POST"]])),
            (route.as_str(), "upstream", json!(UPSTREAMS)),
        ];
        let (place, field, values) = self.pick(&choices);
        let fields = file.pointer_mut(place).and_then(Value::as_object_mut).unwrap();
        fields.insert(field.to_owned(), self.pick(values.as_array().unwrap()));
        fields.retain(|_, value| !value.is_null());
    }

    pub fn observe(&mut self, probe: Probe) -> Observation {
        let Probe { method, path, tool, .. } = probe;
        let key = probe.key.map(|name| self.keys[name].clone());
        let mut headers = vec![("x-tenant", FORGED)];
        headers.extend(probe.is_canary.then_some(("x-canary", "1")));
        headers.extend(tool.map(|_| ("content-type", "application/json")));
        let (chain, side) = &self.certificates[&probe.certificate];
        let url = if probe.is_on_side { format!("https://{HOST}:{}", self.port) } else { format!("http://{HOST}") };
        let question = json!({
            "method": method, "url": format!("{url}{path}"), "key": key.as_deref().unwrap_or_default(),
            "certificate": chain, "tool": tool.unwrap_or_default(),
            "headers": Vec::from_iter(headers.iter().map(|(name, value)| format!("{name}: {value}"))),
        });
        headers.extend(key.as_deref().map(|key| ("x-api-key", key)));
        let message =
            tool.map(|name| json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": name } }));
        let own = Client::new(&self.site.node.gateway);
        let client = if probe.is_on_side { side } else { &own };
        let response = eventually("the limits are confirmed", || {
            let request =
                call(method, path).host(HOST).body(message.as_ref().map(Value::to_string).unwrap_or_default());
            match client.try_send(headers.iter().fold(request, |request, (name, value)| request.header(name, value))) {
                Ok(response) if response.status == 503 => Err(response.text()),
                other => Ok(other.ok()),
            }
        });
        Observation {
            status: response.as_ref().map_or(0, |it| it.status),
            is_counted: response.as_ref().and_then(|it| it.header("ratelimit")).is_some_and(|it| it.contains(QUOTA)),
            arrived: response.filter(|it| it.status == 200).map(|it| it.json()).unwrap_or_default(),
            explained: self.site.call(FIRST_ADMIN, "resources/explain", &question).1,
        }
    }

    /// What `consumers get` shows.
    pub fn view_of(&mut self, consumer: &str) -> Value {
        self.site.read(&format!("limits/of-consumer?consumer={consumer}"))
    }

    fn must(&mut self, method: &str, mut body: Value) -> Value {
        body["write"] = self.site.request_id();
        let (status, response) = self.site.call(FIRST_ADMIN, method, &body);
        assert_eq!(status, 200, "{response}");
        response
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[below(&mut self.random, items.len())].clone()
    }
}

fn first_file(port: u16, chain: &str, servers: &[Upstream; 2]) -> Value {
    let mut file = json!({
        "defaults": {},
        "listeners": { "side": { "port": port, "tls": true } },
        "certificates": { "side": { "chain": chain, "key": "secret:side", "listeners": ["side"] } },
        "upstreams": { "blue": { "targets": [servers[0].url()] }, "green": { "targets": [servers[1].url()] } },
        "limits": { "monthly": { "quota": "1000000/month", "per": "consumer", "plans": { "prepaid": { "quota": "0/month" } } } },
        "consumers": { "abe": { "roles": ["staff"] }, "zed": {}, "poor": { "roles": ["staff"], "plan": "prepaid" } },
        "policies": { "callers": permit("is Consumer") },
        "routes": {
            "site": { "paths": ["/{*rest}"] },
            "orders": { "paths": ["/a/{*rest}"] },
            "notes": { "paths": ["/a/{*rest}"], "match": { "path": { "regex": "/a/notes.*" } } },
            "canary": { "paths": ["/a/{*rest}"], "match": { "headers": { "X-Canary": "1" } } },
            "server": { "paths": ["/mcp"], "mcp": {}, "attributes": { "intended": "fallback" }, "limits": [QUOTA] },
            "lookup": { "paths": ["/mcp"], "mcp": { "tools": ["search"] } },
        },
    });
    for name in ROUTES {
        let route = &mut file["routes"][name];
        route["upstream"] = UPSTREAMS[0].into();
        route["listeners"] = json!(["default", "side"]);
        route["authenticate"] = json!(["api_key", "client_certificate"]);
        route["headers"] = json!({ "request": { "set": { "X-Route": name } } });
    }
    file
}

fn permit(principal: &str) -> String {
    format!("permit(principal {principal}, action, resource);")
}

fn server(name: &'static str) -> Upstream {
    Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, move |seen| {
        let [route, consumer, tenant] = ["x-route", "x-quorate-consumer", "x-tenant"]
            .map(|header| seen.headers.get(header).map_or("", |value| value.to_str().unwrap()));
        let body = json!({ "upstream": name, "route": route, "consumer": consumer, "tenant": tenant });
        let headers = vec![("content-type", "application/json".to_owned())];
        Reply { headers, body: body.to_string().into(), ..Reply::default() }
    })
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A certificate for a DNS name, and its key.
fn issue(issuer: &CertifiedIssuer<'static, KeyPair>, name: &str) -> [String; 2] {
    let params = CertificateParams::new([name.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    [params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem()]
}

/// The SHA-256 hash, in hexadecimal digits.
fn fingerprint(bytes: &[u8]) -> String {
    Vec::from_iter(digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}"))).concat()
}
