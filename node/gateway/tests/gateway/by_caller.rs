//! Routes that are chosen by the caller's role, plan, attributes or claims.

use crate::{
    anonymous::{start, token},
    harness::*,
    header_rules::with_headers,
};
use access::{
    Presented,
    explain::{HypotheticalRequest, explain},
};
use machine::Wall;
use serde_json::json;

const CONSUMERS: &str = "consumers:
  tester: { roles: [staff, beta] }
  payer: { plan: pro }
  european: { region: eu-west, plan: pro }
";

fn routes(all: &[(&str, &str)]) -> String {
    let one = |(name, options): &(&str, &str)| {
        format!("  {name}: {{ paths: [/x], respond: {{ body: {name} }}, {options} }}\n")
    };
    format!("routes:\n{}", all.iter().map(one).collect::<String>())
}

async fn served_by(cluster: &Cluster, headers: &[(&'static str, &str)]) -> String {
    let reply = ask(cluster.address(), with_headers("/x", "", headers)).await;
    if reply.status == 200 { String::from_utf8(reply.body.to_vec()).unwrap() } else { reply.problem() }
}

#[tokio::test]
async fn each_caller_reaches_its_route_whose_own_policies_decide() {
    let upstream = Upstream::echo().await;
    let text = routes(&[
        ("base", "authenticate: [none]"),
        ("beta", "match: { role: [alpha, beta] }"),
        ("paid", "match: { plan: pro }"),
        ("eu", "match: { plan: pro, attributes: { region: { regex: 'eu-.*' } } }"),
        ("gold", "authenticate: [token], match: { claims: { tiers: gold } }"),
    ]);
    let (mut cluster, acme) = start(&upstream, &format!("{CONSUMERS}{text}")).await;
    let mut keys = Vec::new();
    for (consumer, expected) in [("tester", "beta"), ("payer", "paid"), ("european", "eu")] {
        let key = cluster.create_key(consumer, None, &[]).await.text().to_string();
        assert_eq!(served_by(&cluster, &[("x-api-key", &key)]).await, expected);
        let credential = Presented::Text(&key);
        let request = HypotheticalRequest { credential, certificate: None, method: "GET", url: "/x", client: None };
        assert_eq!(explain(&cluster.state.registry, Wall(NOW_MS), &request).route.unwrap().as_str(), expected);
        keys.push(key);
    }
    let bearer = |tiers| format!("Bearer {}", token(&json!({ "tiers": tiers })));
    assert_eq!(served_by(&cluster, &[("authorization", &bearer(json!(["old", "gold"])))]).await, "gold");
    for headers in
        [&[][..], &[("x-api-key", &*acme)], &[("x-api-key", "wrong")], &[("authorization", &bearer(json!("tin")))]]
    {
        assert_eq!(served_by(&cluster, headers).await, "base", "{headers:?}");
    }
    let reply = ask(cluster.address(), get("/x", "")).await;
    assert_eq!(reply.headers["vary"], "authorization, x-api-key");

    cluster.apply("policies: { no: 'forbid(principal, action, resource == Route::\"beta\");' }").await;
    assert_eq!(served_by(&cluster, &[("x-api-key", &keys[0])]).await, "403 forbidden");
    cluster.apply("consumers: { tester: { roles: [staff], plan: pro } }").await;
    assert_eq!(served_by(&cluster, &[("x-api-key", &keys[0])]).await, "paid");
}

#[tokio::test]
async fn without_another_route_strangers_get_401_and_other_callers_404() {
    let upstream = Upstream::echo().await;
    let text = routes(&[("beta", "methods: [GET], match: { role: beta }")]);
    let (mut cluster, acme) = start(&upstream, &format!("{CONSUMERS}{text}")).await;
    let tester = cluster.create_key("tester", None, &[]).await.text().to_string();
    for (key, expected) in [(&*tester, "beta"), (&acme, "404 no-route"), ("wrong", "401 unauthenticated")] {
        assert_eq!(served_by(&cluster, &[("x-api-key", key)]).await, expected);
    }
    let mut post = get("/x", &tester);
    *post.method_mut() = http::Method::POST;
    assert_eq!(ask(cluster.address(), post).await.status, 405);
}

#[tokio::test]
async fn another_reading_of_a_path_meets_the_callers_own_route() {
    let upstream = Upstream::echo().await;
    let text = "routes:
  all: { paths: ['/{*rest}'], upstream: u, allow_in_path: [encoded-slash] }
  barred: { paths: ['/a/b'], respond: { status: 403 }, match: { role: beta }, allow_in_path: [encoded-slash] }";
    let (mut cluster, acme) = start(&upstream, &format!("{CONSUMERS}{text}")).await;
    let tester = cluster.create_key("tester", None, &[]).await.text().to_string();
    assert_eq!(ask(cluster.address(), get("/a%2Fb", &acme)).await.status, 200);
    assert_eq!(ask(cluster.address(), get("/a%2Fb", &tester)).await.problem(), "403 forbidden");
}

#[tokio::test]
async fn a_credential_for_a_route_that_was_tried_is_removed_and_never_anonymous_if_invalid() {
    let upstream = Upstream::echo().await;
    let text = "routes:
  base: { paths: [/x], upstream: u, authenticate: [api_key, anonymous], policies: off }
  beta: { paths: [/x], respond: {}, match: { role: beta }, authenticate: ['api_key in query:k', 'token in cookie:t'] }";
    let (cluster, acme) = start(&upstream, text).await;
    let cookie = format!("t={}; a=1", token(&json!({})));
    let reply = ask(cluster.address(), with_headers(&format!("/x?k={acme}&b"), "", &[("cookie", &cookie)])).await;
    assert_eq!((reply.json()["target"].as_str(), reply.received("cookie").as_deref()), (Some("/x?b"), Some("a=1")));
    assert_eq!(ask(cluster.address(), get("/x?k=wrong", "")).await.problem(), "401 unauthenticated");
    assert_eq!(ask(cluster.address(), get("/x?k=wrong", &acme)).await.json()["target"], "/x");
}
