//! Options in combination must not show a caller what is another's, or give an upstream a credential. The upstream's
//! responses carry a marker, and each test looks for it.

mod mcp;

use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tests::{
    Answer, Cluster, Upstream,
    admin::now_ms,
    client::{Call, call, get},
    eventually,
    token::hs256,
    upstream::Reply,
};

const MARKER: &str = "078-05-1120";
const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";
const ISSUER: &str = "issuers: { app: { issuer: app, audiences: [api], shared_secret: 'env:APP_SECRET' } }";

/// One node with the issuer `app`, a key of the consumer `acme`, and the upstream `up`.
struct Marked {
    cluster: Cluster,
    upstream: Upstream,
    response: Arc<Mutex<(u16, Value)>>,
    key: String,
}

impl Marked {
    fn start() -> Self {
        let response = Arc::new(Mutex::new((200, json!({ "ssn": MARKER }))));
        let shared = Arc::clone(&response);
        let upstream = Upstream::with(move |_| {
            let (status, body) = shared.lock().unwrap().clone();
            let headers = vec![("content-type", "application/json".to_owned())];
            Reply { status, headers, body: body.to_string().into(), ..Reply::default() }
        });
        let (cluster, url) = (Cluster::start_with(1, &[("APP_SECRET", SECRET)]), upstream.url());
        cluster.ctl().apply(&format!(
            "{ISSUER}\nupstreams: {{ up: {{ targets: ['{url}'] }} }}\nconsumers: {{ acme: {{ roles: [hr] }} }}"
        ));
        Self { key: cluster.ctl().key("acme"), cluster, upstream, response }
    }

    /// Applies the route `/NAME`.
    fn route(&self, name: &str, fields: &str) {
        self.cluster.ctl().apply(&format!("routes: {{ {name}: {{ paths: [/{name}], upstream: up, {fields} }} }}"));
    }

    fn policy(&self, text: &str) {
        self.cluster.ctl().apply(&format!("policies: {{ only: '{text}' }}"));
    }

    fn respond(&self, status: u16, body: Value) {
        *self.response.lock().unwrap() = (status, body);
    }

    fn send(&self, request: Call) -> Answer {
        self.cluster.node(1).client().send(request)
    }

    fn cache(&self, request: &Call) {
        eventually("the response is cached", || {
            let response = self.send(request.clone());
            response.header("cache-status").is_some_and(|it| it.contains("hit")).then_some(()).ok_or(response.status)
        });
    }

    /// The target and headers with which a request reaches the upstream.
    fn forwarded(&self, request: Call) -> String {
        self.send(request).ok();
        let seen = self.upstream.seen().pop().unwrap();
        format!("{} {:?}", seen.target, seen.headers)
    }
}

fn token(issuer: &str, audience: &str) -> String {
    hs256(SECRET, json!({ "iss": issuer, "aud": audience, "sub": "ann", "exp": now_ms() / 1000 + 900 }))
}

#[test]
fn a_namesake_gets_no_cached_response() {
    let site = Marked::start();
    let ctl = site.cluster.ctl();
    site.route("profile", "authenticate: [api_key, token], policies: off, cache: { ttl: 1h }");
    let [erased, deleted] = ["erased", "deleted"].map(|name| {
        ctl.json(["consumers", "create", name]);
        get("/profile").key(&ctl.key(name))
    });
    for request in [erased, deleted, get("/profile").bearer(&token("app", "api")), get("/profile").key(&site.key)] {
        site.cache(&request);
    }
    site.respond(200, json!("new"));
    for (verb, name) in [("erase", "erased"), ("delete", "deleted")] {
        ctl.json(["consumers", verb, name, "--yes"]);
        ctl.json(["consumers", "create", name]);
        assert_eq!(site.send(get("/profile").key(&ctl.key(name))).json(), "new", "{verb}");
    }
    ctl.apply(&ISSUER.replace("issuer: app", "issuer: another"));
    assert_eq!(site.send(get("/profile").bearer(&token("another", "api"))).json(), "new");
    assert_eq!(site.send(get("/profile").key(&ctl.key("acme"))).json()["ssn"], MARKER, "others keep their responses");
}

#[test]
fn a_stale_response_ends_when_the_upstream_denies_it() {
    let site = Marked::start();
    site.route("profile", "policies: off, cache: { ttl: 2s, stale_while_revalidate: 1h }");
    let request = get("/profile").key(&site.key);
    site.cache(&request);
    for temporary in [503, 429] {
        site.respond(temporary, json!({}));
        let before = site.upstream.seen().len();
        eventually("two more fetches", || {
            site.send(request.clone()).ok();
            (site.upstream.seen().len() > before + 1).then_some(()).ok_or("not yet")
        });
    }
    site.respond(403, json!({}));
    eventually("the denial", || (site.send(request.clone()).status == 403).then_some(()).ok_or("still served"));
}

#[test]
fn the_action_of_a_mask_admits_no_request() {
    let site = Marked::start();
    let status = |method: &str, path: &str| site.send(call(method, path).key(&site.key)).status;
    site.route("admin", "authenticate: [api_key, anonymous]");
    site.route("listed", "methods: [SEE-SSN]");
    site.route("any", "");
    site.policy(
        r#"permit(principal, action in [Action::"SEE-SSN", Action::"VERSION-CONTROL"], resource);
        permit(principal is Anonymous, action == Action::"SEE-SSN", resource);
        permit(principal, action, resource == Route::"any");"#,
    );
    assert_eq!(status("SEE-SSN", "/admin"), 200, "without a mask it is a method");
    site.route("people", "policies: off, mask: [{ fields: [ssn], unless_permitted: SEE-SSN }]");
    assert_eq!(site.send(get("/people").key(&site.key)).json()["ssn"], MARKER);
    assert_eq!(["/admin", "/listed", "/any"].map(|path| status("SEE-SSN", path)), [403, 200, 200]);
    assert_eq!(site.send(call("SEE-SSN", "/admin")).status, 401);
    site.cluster.ctl().apply("teams: { bank: { hosts: [bank.test], uses: [upstream/up] } }");
    let of_team = "routes: { bank: { hosts: [bank.test], paths: [/], upstream: up, mask: [{ fields: [a], unless_permitted: VERSION-CONTROL }] } }";
    site.cluster.ctl().run_file("apply", of_team, &["--owner", "bank"]).done();
    assert_eq!(site.send(call("VERSION-CONTROL", "/").host("bank.test").key(&site.key)).status, 403);
    assert_eq!(status("VERSION-CONTROL", "/admin"), 200);
}

#[test]
fn no_header_rule_lets_a_shared_cache_store_unmasked_values() {
    let site = Marked::start();
    for place in ["response", "always"] {
        for (option, header, expected) in [
            ("mask: [{ fields: [ssn], unless_permitted: SEE-SSN }]", "cache-control", "private"),
            ("mask: [{ fields: [ssn], unless_roles: [hr] }]", "vary", "x-api-key"),
            ("match: { role: hr }", "vary", "x-api-key"),
        ] {
            let rules = format!("headers: {{ {place}: {{ set: {{ Cache-Control: public, Vary: Accept }} }} }}");
            site.route("people", &format!("policies: off, {option}, {rules}"));
            let response = site.send(get("/people").key(&site.key)).ok();
            assert!(
                response.headers.get_all(header).iter().any(|value| value.to_str().unwrap().contains(expected)),
                "{place}: {response}"
            );
        }
    }
}

#[test]
fn a_credential_outside_the_headers_is_not_forwarded_in_one() {
    let (site, token) = (Marked::start(), token("app", "api"));
    for (place, request) in
        [("cookie:t", get("/x").header("cookie", &format!("t={token}"))), ("query:t", get(&format!("/x?t={token}")))]
    {
        for others in ["", ", api_key"] {
            site.route("x", &format!("policies: off, authenticate: ['token in {place}'{others}]"));
            assert!(!site.forwarded(request.clone().bearer(&token).key(&token)).contains(&token), "{place}{others}");
            assert!(site.forwarded(request.clone().bearer("of-the-upstream")).contains("of-the-upstream"));
        }
    }
}

#[test]
fn the_forwarded_key_is_the_accepted_one() {
    let site = Marked::start();
    site.route("x", "policies: off, authenticate: [api_key, 'api_key in query:key'], forward_key: true");
    let forwarded = site.forwarded(get(&format!("/x?key={}", site.key)).key("never-checked"));
    assert!(forwarded.contains(&site.key) && !forwarded.contains("never-checked"), "{forwarded}");
}
