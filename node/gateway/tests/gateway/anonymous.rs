//! Anonymous callers: who counts as one, which policies admit them, and their own limits and cached responses.

use crate::{
    bad_clients::from,
    harness::*,
    header_rules::{is_hit, public_echo, with_headers},
    tokens::shared_secrets::{SECRET, signed},
};
use access::{
    Presented,
    explain::{HypotheticalRequest, explain},
};
use machine::Wall;
use serde_json::json;

const GUESTS: &str = "policies: { guests: 'permit(principal is Anonymous, action == Action::\"GET\", resource);' }";

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: ['/{{*rest}}'], upstream: u, {options} }} }}")
}

/// A valid token of the issuer `app`, with these further claims.
pub fn token(more: &serde_json::Value) -> String {
    let mut claims = json!({ "iss": "app", "aud": "api", "sub": "ann", "exp": NOW_MS / 1000 + 60 });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    signed(SECRET, &claims)
}

/// A gateway with the upstream `u`, the issuer `app`, a policy that permits every identified caller, and a key.
pub async fn start(upstream: &Upstream, more: &str) -> (Cluster, String) {
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
issuers: {{ app: {{ issuer: app, shared_secret: 'env:{SECRET}', audiences: [api] }} }}
limits:
  plan: {{ rate: 1/hour, burst: 3, per: consumer, scope: node }}
  free: {{ rate: 1/hour, burst: 2, per: ip, scope: node }}
policies: {{ all: 'permit(principal, action, resource);' }}",
        upstream.url()
    );
    let mut cluster = Cluster::start(&text).await;
    cluster.apply(more).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    (cluster, key)
}

/// Why a file is rejected.
pub fn objection(cluster: &Cluster, text: &str) -> String {
    let planned = resources::parse("f", text).and_then(|file| resources::plan(&cluster.state.registry, &file, false));
    planned.err().unwrap_or_else(|| panic!("accepted: {text}")).iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn only_a_permit_for_anonymous_admits_and_every_forbid_applies() {
    let upstream = Upstream::echo().await;
    let (mut cluster, key) = start(&upstream, &route("authenticate: [api_key, anonymous]")).await;
    let address = cluster.address();
    let denied = ask(address, get("/x", "")).await;
    assert_eq!(denied.problem(), "401 unauthenticated");
    assert!(denied.headers.contains_key("www-authenticate"));
    cluster.apply("policies: { when: 'permit(principal, action, resource) when { principal is Anonymous };' }").await;
    assert_eq!(ask(address, get("/x", "")).await.status, 401);

    cluster.apply(GUESTS).await;
    let admitted = ask(address, with_headers("/x", "", &[("x-quorate-consumer", "acme")])).await;
    assert_eq!((admitted.status.as_u16(), admitted.received("x-quorate-consumer")), (200, None));
    assert_eq!(ask(address, get("/x", &key)).await.received("x-quorate-consumer").unwrap(), "acme");
    let mut post = get("/x", "");
    *post.method_mut() = http::Method::POST;
    assert_eq!(ask(address, post).await.status, 401);

    cluster.apply("policies: { no: 'forbid(principal, action, resource) when { context.path == \"/x\" };' }").await;
    assert_eq!(ask(address, get("/x", "")).await.status, 401);
    assert_eq!(ask(address, get("/y", "")).await.status, 200);
    // The permit alone changes, and the decision for it was cached.
    cluster.apply("policies: { no: 'forbid(principal is Subject, action, resource);' }").await;
    assert_eq!(ask(address, get("/y", "")).await.status, 200);
    cluster.apply(&GUESTS.replace("GET", "PUT")).await;
    assert_eq!(ask(address, get("/y", "")).await.status, 401);
}

#[tokio::test]
async fn a_request_with_any_credential_is_never_anonymous() {
    let upstream = Upstream::echo().await;
    let (mut cluster, key) = start(&upstream, GUESTS).await;
    let revoked = cluster.create_key("acme", None, &[]).await;
    cluster.revoke_key(revoked.id()).await;
    let (revoked, valid) = (revoked.text(), token(&json!({})));
    let expired = format!("Bearer {}", token(&json!({ "exp": 1 })));
    let websocket = [("sec-websocket-protocol", "bearer.wrong")];
    for (methods, path, headers, status) in [
        ("api_key", "/x", &[("x-api-key", "wrong")][..], 401),
        ("api_key", "/x", &[("x-api-key", &revoked)], 401),
        ("api_key", "/x", &[("x-api-key", ""), ("authorization", "Bearer wrong")], 401),
        ("api_key", "/x", &[("authorization", "Digest a")], 401),
        ("api_key", "/x", &[("x-api-key", "")], 200),
        ("token", "/x", &[("authorization", &expired)], 401),
        ("token", "/x", &[("authorization", "Bearer")], 401),
        ("token", "/x", &websocket, 401),
        ("token", "/x", &[("x-api-key", "for another route")], 200),
        ("basic", "/x", &[("authorization", "Basic !")], 401),
        ("'api_key in query:key'", "/x?key=wrong", &[], 401),
        ("'api_key in query:key'", "/x?key=&k%65y=wrong", &[], 401),
        ("'token in cookie:auth'", "/x", &[("cookie", "auth=wrong")], 401),
        ("'token in cookie:auth'", "/x", &[("cookie", "auth=; theme=dark")], 200),
        ("{ all: [api_key, 'token in X-App'] }", "/x", &[("x-api-key", &key)], 401),
        ("{ all: [api_key, 'token in X-App'] }", "/x", &[("x-app", &valid)], 401),
        ("{ all: [api_key, 'token in X-App'] }", "/x", &[], 200),
    ] {
        cluster.apply(&route(&format!("authenticate: [{methods}, anonymous]"))).await;
        let reply = ask(cluster.address(), with_headers(path, "", headers)).await;
        assert_eq!(reply.status, status, "{methods} {path} {headers:?}");
    }
}

#[tokio::test]
async fn an_office_needs_no_credential_and_explain_agrees() {
    let upstream = Upstream::echo().await;
    let office = "policies: { office: 'permit(principal is Anonymous, action, resource) \
                  when { context.client.isInRange(ip(\"127.0.0.2/32\")) };' }";
    let (mut cluster, _) = start(&upstream, office).await;
    for (methods, client, status, reason) in [
        ("anonymous", "127.0.0.2", 200, "permitted by office; the caller is anonymous"),
        ("anonymous", "127.0.0.3", 403, "403 forbidden: no policy permits it"),
        ("basic, anonymous", "127.0.0.2", 200, "permitted by office; the caller is anonymous"),
        ("basic, anonymous", "127.0.0.3", 401, "401 unauthenticated: no-credential, and no policy permits it for"),
    ] {
        cluster.apply(&route(&format!("authenticate: [{methods}]"))).await;
        let reply = Client::http1(from(client, cluster.address()).await).await.get("/x", "").await;
        assert_eq!(reply.status, status, "{methods} {client}");
        let (credential, client) = (Presented::Several(&[]), client.parse().ok());
        let request = HypotheticalRequest { credential, certificate: None, method: "GET", url: "/x", client };
        let explained = explain(&cluster.state.registry, Wall(NOW_MS), &request);
        assert!(explained.reason.starts_with(reason), "{explained:?}");
    }
}

#[tokio::test]
async fn anonymous_callers_have_their_own_limits_and_cached_responses() {
    let upstream = Upstream::start(public_echo).await;
    let options =
        "authenticate: [api_key, anonymous], limits: [plan], anonymous_limits: [free], cache: { shared: true }";
    let (cluster, key) = start(&upstream, &format!("{GUESTS}\n{}", route(options))).await;
    let mut seen = Vec::new();
    for key in [&key, "", "", "", &key, &key, &key] {
        let reply = ask(cluster.address(), get("/x", key)).await;
        let limit = reply.headers["ratelimit"].to_str().unwrap().split('"').nth(1).unwrap().to_owned();
        let is_cached = reply.status == 200 && is_hit(&reply);
        seen.push(format!("{} {limit}{}", reply.status.as_u16(), if is_cached { " hit" } else { "" }));
    }
    assert_eq!(seen, ["200 plan", "200 free", "200 free hit", "429 free", "200 plan hit", "200 plan hit", "429 plan"]);
}

#[tokio::test]
async fn another_reading_of_a_path_must_admit_anonymous_callers_too() {
    let upstream = Upstream::echo().await;
    let routes = "routes:
  r: { paths: ['/{*rest}'], upstream: u, authenticate: [api_key, anonymous], allow_in_path: [encoded-slash] }
  admin: { paths: ['/admin/{*rest}'], upstream: u, allow_in_path: [encoded-slash] }";
    let (cluster, key) = start(&upstream, &format!("{GUESTS}\n{routes}")).await;
    for (path, key, status) in [("/a%2Fb", "", 200), ("/admin%2Fb", "", 401), ("/admin%2Fb", &key, 200)] {
        assert_eq!(ask(cluster.address(), get(path, key)).await.status, status, "{path}");
    }
}

#[tokio::test]
async fn settings_that_cannot_work_for_anonymous_callers_are_rejected() {
    let upstream = Upstream::echo().await;
    let (cluster, _) = start(&upstream, GUESTS).await;
    for (options, expected) in [
        ("authenticate: [anonymous, api_key]", "anonymous must be the last entry"),
        ("authenticate: [api_key, none]", "write anonymous"),
        ("authenticate: { all: [api_key, anonymous] }", "anonymous cannot be combined"),
        ("anonymous_limits: [free]", "anonymous_limits: has no effect"),
        ("authenticate: [anonymous], anonymous_limits: [free]", "use `limits`"),
        ("authenticate: [api_key, anonymous], limits: [plan]", "list their limits in `anonymous_limits`"),
        ("authenticate: [api_key, anonymous], anonymous_limits: [plan]", "which anonymous callers do not have"),
        ("authenticate: [api_key, anonymous], anonymous_limits: [gone]", "unknown limit"),
        ("authenticate: [api_key, anonymous], match: { role: a }", "a condition on the caller needs a credential"),
    ] {
        let said = objection(&cluster, &route(options));
        assert!(said.contains(expected), "{options}: {said}");
    }
    let named = "policies: { p: 'permit(principal == Anonymous::\"a\", action, resource);' }";
    assert!(objection(&cluster, named).contains("write `principal is Anonymous`"));
}
